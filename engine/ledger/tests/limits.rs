//! Tests the behaviour of a ledger whose tables are full, and the raising of its limits.

use ledger::capacity::{Capacity, TableRows};
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::limits::{Limits, LimitsError, ROWS_MAX};
use machine::state_machine::{Admission, Refusal, StateMachine};
use zerocopy::{FromBytes, IntoBytes};

use crate::commands::{apply, restore_pieces, take_snapshot};
use crate::script::{World, account, accounts_body, check_within, transfers_body};

const TIGHT: Limits = Limits {
    accounts_max: 3,
    transfers_max: 4,
    pendings_max: 2,
    chapter_rows: 16,
    unshelved_max: 100,
};

#[test]
fn a_full_table_says_so_and_still_knows_its_ids() {
    check_within(
        TIGHT,
        "account 1
         account 2
         account 3
         account 4 => accounts_full
         account 4 code=0 => accounts_full
         account 0 => id_must_not_be_zero
         account 3 => exists

         transfer 1 1->2 1
         transfer 2 1->2 1
         transfer 3 1->9 1 => credit_account_not_found
         transfer 4 1->2 1
         transfer 5 1->2 1 => transfers_full
         transfer 6 1->9 1 => transfers_full
         transfer 3 1->2 1 => id_already_failed
         transfer 1 1->2 1 => exists
         balances 1: 0 3 / 0 0",
    );
}

#[test]
fn a_broken_chain_gives_its_rows_back() {
    check_within(
        TIGHT,
        "account 1 linked => linked_event_failed
         account 2 linked => linked_event_failed
         account 3 linked => linked_event_failed
         account 4 linked => accounts_full
         account 5        => linked_event_failed

         account 1
         account 2

         transfer 1 1->2 1 linked => linked_event_failed
         transfer 2 1->2 1 linked => linked_event_failed
         transfer 3 1->2 1 linked => linked_event_failed
         transfer 4 1->2 1 linked => linked_event_failed
         transfer 5 1->9 1        => transfers_full

         transfer 1 1->2 1
         transfer 2 1->2 1
         transfer 3 1->2 1
         transfer 4 1->2 1
         balances 1: 0 4 / 0 0",
    );
}

#[test]
fn reservations_are_limited_while_they_are_open() {
    check_within(
        Limits {
            transfers_max: 100,
            ..TIGHT
        },
        "account 1
         account 2

         transfer 1 1->2 1 pending timeout=5
         transfer 2 1->2 1 pending
         transfer 3 1->2 1 pending => pendings_full
         transfer 4 1->2 1 pending code=0 => code_must_not_be_zero
         transfer 5 1->2 1
         transfer 6 0->0 max post pending_id=2
         transfer 3 1->2 1 pending
         transfer 7 1->2 1 pending => pendings_full
         at 60
         transfer 7 1->2 1 pending
         balances 1: 2 2 / 0 0",
    );
}

#[test]
fn admission_refuses_what_could_only_fail() {
    let mut world = World::new(TIGHT);
    world.create_accounts(&["account 1", "account 2", "account 3"]);
    let lines = [
        "transfer 1 1->2 1",
        "transfer 2 1->9 1",
        "transfer 3 1->2 1",
        "transfer 4 1->2 1",
    ];
    world.create_transfers(&lines);

    let admit = |operation, body: &[u8]| world.ledger.admit(operation, body);
    let new = accounts_body(&["account 4", "account 5"]);
    assert_eq!(admit(operation::CREATE_ACCOUNTS, &new), Err(Refusal::Full));
    let retry = accounts_body(&["account 4", "account 3"]);
    assert_eq!(
        admit(operation::CREATE_ACCOUNTS, &retry),
        Ok(Admission::Write)
    );
    let new = transfers_body(&["transfer 9 1->2 1"]);
    assert_eq!(admit(operation::CREATE_TRANSFERS, &new), Err(Refusal::Full));
    let retry = transfers_body(&["transfer 9 1->2 1", "transfer 2 1->9 1"]);
    assert_eq!(
        admit(operation::CREATE_TRANSFERS, &retry),
        Ok(Admission::Write)
    );
    assert_eq!(
        admit(operation::LOOKUP_ACCOUNTS, &[0; 16]),
        Ok(Admission::Read)
    );
}

#[test]
fn rows_must_be_countable() {
    let limits = Limits {
        transfers_max: ROWS_MAX + 1,
        ..TIGHT
    };
    assert_eq!(
        Ledger::new(limits).err(),
        Some(LimitsError::TooManyRows {
            asked: ROWS_MAX + 1
        })
    );
}

#[test]
fn limits_rise_from_level_2_on_and_outlast_a_snapshot() {
    let mut ledger = Ledger::new(TIGHT).expect("valid limits");
    let wanted = TableRows {
        accounts: 9.into(),
        transfers: 1.into(),
        pendings: u64::MAX.into(),
    };
    let (operation, payload) = (operation::RAISE_LIMITS, wanted.as_bytes());
    ledger.raise(1);
    assert_eq!(
        ledger.admit(operation, payload),
        Err(Refusal::UnknownOperation)
    );
    ledger.raise(2);
    let accounts: Vec<_> = (1..=10)
        .map(|id| account(&format!("account {id}")))
        .collect();
    let fit = |ledger: &Ledger, count: usize| {
        ledger
            .hooks()
            .waiting
            .has_room(operation::CREATE_ACCOUNTS, accounts[..count].as_bytes())
    };
    assert!(fit(&ledger, 3) && !fit(&ledger, 4));

    let reply = apply(&mut ledger, 1, operation, payload);
    let most = Capacity::read_from_bytes(&reply).expect("the limits").most;
    let most = [most.accounts, most.transfers, most.pendings].map(|rows| rows.get() as usize);
    assert_eq!(most, [9, TIGHT.transfers_max, ROWS_MAX]);
    let (operation, payload) = (operation::CREATE_ACCOUNTS, accounts[..8].as_bytes());
    apply(&mut ledger, 1, operation, payload);
    let snapshot = take_snapshot(&mut ledger, 1 << 20);
    let mut ledger = Ledger::new(TIGHT).expect("valid limits");
    assert_eq!(restore_pieces(&mut ledger, &[], [&snapshot[..]]), Ok(()));
    assert!(
        fit(&ledger, 9) && !fit(&ledger, 10),
        "what exists needs no room"
    );
}
