//! Tests that the first timestamp of an entry is known before the entry is applied.

use backup::restorable::Restorable;
use engine::sessions::{Once, REGISTER, Sessions, number};
use ledger::Ledger;
use ledger::account::Account;
use ledger::instruction::operation as op;
use ledger::limits::Limits;
use machine::state_machine::{Asker, StateMachine};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use zerocopy::IntoBytes;

use crate::backups::commands::command;
use crate::backups::replay::LEDGERS;

const ONCE: &[Once] = &[Once {
    operation: 250,
    told: 252,
    inner: op::CREATE_ACCOUNTS,
    event_bytes: 128,
    result_bytes: 16,
}];

/// Returns the body of a request with two batches: an empty batch, and a batch with one account.
fn batches(account: &Account) -> Vec<u8> {
    let mut trailer = [0xff; 128];
    trailer[122..].copy_from_slice([1_u16, 0, 2].as_bytes());
    [account.as_bytes(), &trailer].concat()
}

#[test]
fn an_entry_begins_where_it_was_predicted_and_a_repeated_request_nowhere() {
    let (mut executed, mut skipped) = (0, 0);
    for seed in 0..20 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let ledger = Ledger::new(Limits::default()).expect("sound limits");
        let mut machine = Sessions::new(ledger, ONCE, seed % 2 == 0);
        machine.hooks_mut().assign_group(seed % 2, 2);
        machine.hooks_mut().raise(5);
        for index in 1..200 {
            let mut below = |bound: u32| random.next_u32() % bound;
            let account = Account::new(index.into(), 1, 1);
            let (operation, payload) = match below(6) {
                0 => (REGISTER, Vec::new()),
                1 => (op::PULSE, Vec::new()),
                2 => (op::CREATE_ACCOUNTS, account.as_bytes().to_vec()),
                3 => (252, [batches(&account), vec![0; 4]].concat()),
                _ => (250, batches(&account)),
            };
            let request_id = Asker {
                client: below(3).into(),
                number: number(below(3), index as u32 / 8 + below(3)),
            };
            // The leaders' clocks go back and forth.
            let time = 1_000 * index + u64::from(below(5_000));
            let command = command(index, time, operation, &payload);
            let predicted = LEDGERS.first_timestamp(&machine, request_id, command);
            machine.apply_for(request_id, command, &mut Vec::new());
            let created = machine.inner().account(account.id.get());
            let first = created.map_or(0, |account| account.timestamp.get());
            assert_eq!(predicted, first, "seed {seed}, entry {index}");
            executed += usize::from(operation >= 250 && first > 0);
            skipped += usize::from(operation >= 250 && first == 0);
        }
    }
    assert!(executed > 100 && skipped > 100, "{executed}, {skipped}");
}
