//! Tests that the ledger detects a corrupted account row.

use std::sync::Arc;

use ledger::account::Account;
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS, LOOKUP_ACCOUNTS};
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::transfer::Transfer;
use machine::state_machine::StateMachine;
use zerocopy::IntoBytes;

use crate::commands::{apply, attach_next, reply_to, scrub, take_snapshot};

/// The row that the tests damage, and the id of its account.
const ROW: usize = 70;
const ID: u128 = 71;

/// Returns a ledger with 100 accounts, of which two have had a transfer.
fn ledger(is_spilled: bool) -> Ledger {
    let limits = Limits {
        chapter_rows: 1024,
        ..Limits::default()
    };
    let mut ledger = Ledger::new(limits).expect("the limits are sound");
    if is_spilled {
        ledger.draw_accounts_from(Arc::new(|bytes| memmap2::MmapMut::map_anon(bytes).ok()));
    }
    let accounts = Vec::from_iter((1..=100).map(|id| Account::new(id, 1, 1)));
    apply(&mut ledger, 1, CREATE_ACCOUNTS, accounts.as_bytes());
    pay(&mut ledger, 1, ID);
    scrub(&mut ledger);
    take_snapshot(&mut ledger, 4096);
    assert!(!ledger.hooks().health.is_damaged());
    ledger
}

fn pay(ledger: &mut Ledger, id: u128, to: u128) {
    let transfer = Transfer::new(id, 1, 1).between(1, to).with_amount(5);
    apply(ledger, 2, CREATE_TRANSFERS, transfer.as_bytes());
}

#[test]
fn the_scrub_finds_any_flipped_bit_of_an_account_although_it_is_written_afterwards() {
    for bit in 0..1024 {
        let mut ledger = ledger(false);
        let digest = ledger.digest();
        ledger.flip_account_bit(ROW, bit);
        assert_eq!(ledger.digest(), digest);
        pay(&mut ledger, 2, ID);
        scrub(&mut ledger);
        assert!(ledger.hooks().health.is_damaged(), "bit {bit}");
    }
}

#[test]
fn the_scrub_keeps_to_its_budget() {
    let mut ledger = ledger(false);
    ledger.flip_account_bit(ROW, 300);
    let mut step = || {
        (
            ledger.hooks_mut().scrub(&mut (32 * 128)),
            ledger.hooks().health.is_damaged(),
        )
    };
    let steps = [step(), step(), step(), step()];
    assert_eq!(
        steps,
        [(false, false), (false, false), (false, true), (true, true)]
    );
}

#[test]
fn a_snapshot_finds_a_damaged_account() {
    for is_spilled in [false, true] {
        let mut ledger = ledger(is_spilled);
        ledger.flip_account_bit(ROW, 300);
        take_snapshot(&mut ledger, 4096);
        assert!(ledger.hooks().health.is_damaged());
    }
}

#[test]
fn an_account_in_a_spill_file_is_verified_at_each_use() {
    let uses: [fn(&mut Ledger); 3] = [
        |ledger| _ = reply_to(ledger, LOOKUP_ACCOUNTS, &ID.to_le_bytes()),
        |ledger| pay(ledger, 2, ID),
        |ledger| _ = ledger.audit(),
    ];
    // The bits are in the id, a balance and the timestamp.
    for bit in [3, 520, 900] {
        for using in uses {
            let mut ledger = ledger(true);
            ledger.flip_account_bit(ROW, bit);
            pay(&mut ledger, 3, 2);
            assert!(
                !ledger.hooks().health.is_damaged(),
                "other accounts are used"
            );
            using(&mut ledger);
            assert!(ledger.hooks().health.is_damaged(), "bit {bit}");
        }
    }
}

#[test]
fn a_replay_refuses_a_chapter_with_the_balances_of_a_damaged_account() {
    let [mut damaged, mut replayed] = [ledger(false), ledger(false)];
    damaged.flip_account_bit(ROW, 520);
    for id in 2..2_100 {
        pay(&mut damaged, id, ID);
        pay(&mut replayed, id, ID);
    }
    let chapter = attach_next(&mut damaged, 4096).expect("a chapter is due");
    assert_eq!(replayed.due_chapter(), Some(0));
    assert!(replayed.attach_chapter(0, Arc::new(chapter)).is_err());
}
