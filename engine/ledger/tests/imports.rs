//! Tests imported accounts and transfers, which supply their own past timestamps.

use ledger::imported::witness_id;
use ledger::transfer::{Transfer, TransferFlags};

use crate::script::check;

#[test]
fn a_command_imports_as_a_whole() {
    check(
        "account 1 imported timestamp=10
         account 2 => imported_event_expected

         account 2
         account 3 imported timestamp=11 => imported_event_not_expected

         transfer 1 1->2 1 imported timestamp=2000000001 => imported_event_timestamp_must_not_advance
         transfer 2 1->2 1 => imported_event_expected

         transfer 2 1->2 1
         transfer 3 1->2 1 imported timestamp=20 => imported_event_not_expected",
    );
}

#[test]
fn imported_timestamps_are_of_the_past_and_rise() {
    check(
        "at 100
         account 1 imported timestamp=0   => imported_event_timestamp_out_of_range
         account 1 imported timestamp=9223372036854775808 => imported_event_timestamp_out_of_range
         account 1 imported timestamp=9223372036854775807 => imported_event_timestamp_must_not_advance
         account 1 imported timestamp=100000001000 => imported_event_timestamp_must_not_advance
         account 1 imported timestamp=10
         account 2 imported timestamp=10 => imported_event_timestamp_must_not_regress
         account 2 imported timestamp=9  => imported_event_timestamp_must_not_regress
         account 2 imported timestamp=20
         account 1 imported timestamp=5  => exists
         account 3 imported timestamp=30

         transfer 1 1->2 1 imported timestamp=20 => imported_event_timestamp_must_not_regress
         transfer 1 1->2 1 imported timestamp=10 => imported_event_timestamp_must_not_regress
         transfer 1 1->3 1 imported timestamp=25 => imported_event_timestamp_must_postdate_credit_account
         transfer 1 3->1 1 imported timestamp=25 => imported_event_timestamp_must_postdate_debit_account
         transfer 1 1->2 1 imported timestamp=25 pending timeout=1 => imported_event_timeout_must_be_zero
         transfer 1 1->2 1 imported timestamp=25 pending
         transfer 2 1->2 1 imported timestamp=25 => imported_event_timestamp_must_not_regress
         transfer 3 0->0 max post pending_id=1 imported timestamp=25 => imported_event_timestamp_must_not_regress
         transfer 3 0->0 max post pending_id=1 imported timestamp=26
         transfer 3 0->0 max post pending_id=1 imported timestamp=7 => exists
         transfer 4 1->2 1 imported timestamp=40

         account 4 imported timestamp=40 => imported_event_timestamp_must_not_regress
         account 4 imported timestamp=41
         balances 1: 0 2 / 0 0",
    );
}

#[test]
fn the_clock_of_the_command_is_the_present() {
    // The command has two events at 100 s. An imported timestamp must be earlier than the time of
    // the last event.
    check(
        "at 100
         account 1 imported timestamp=100000000001 => imported_event_timestamp_must_not_advance
         account 2 imported timestamp=100000000000",
    );
}

#[test]
fn a_broken_chain_gives_timestamps_back() {
    check(
        "at 100
         account 1 imported timestamp=10
         account 2 imported timestamp=11

         transfer 1 1->2 1 imported timestamp=20 linked => linked_event_failed
         transfer 2 1->2 1 imported timestamp=20        => imported_event_timestamp_must_not_regress

         transfer 1 1->2 1 imported timestamp=20 linked
         transfer 2 1->2 1 imported timestamp=21

         account 3 imported timestamp=30 linked => linked_event_failed
         account 4 imported timestamp=30        => imported_event_timestamp_must_not_regress

         account 3 imported timestamp=30",
    );
}

/// A script that creates accounts and transfers in the form in which an import stores them.
const IMPORTED: &str = "at 100
    account 1 imported timestamp=10
    account 2 imported timestamp=11 linked
    account 3 imported timestamp=12

    transfer 1 1->2 5 imported timestamp=20
    transfer 2 1->2 5 imported timestamp=21 pending
    transfer 3 1->2 5 imported timestamp=22 post pending_id=2
    transfer 4 2->3 5 imported timestamp=23 balancing_debit
    transfer 5 1->2 5 imported timestamp=24 linked
    transfer 6 1->2 5 imported timestamp=25
";

#[test]
fn below_level_5_an_imported_event_differs_from_the_one_that_was_sent() {
    check(&format!(
        "{IMPORTED}
         account 1 => exists_with_different_flags

         transfer 1 1->2 5 => exists_with_different_flags"
    ));
}

#[test]
fn an_event_that_is_repeated_after_its_import_exists() {
    check(&format!(
        "{IMPORTED}
         upgrade
         account 1        => exists
         account 1 linked => exists
         account 4        => linked_event_failed
         account 2 linked => exists
         account 3        => linked_event_failed

         transfer 1 1->2 5                     => exists
         transfer 2 1->2 5 pending timeout=60  => exists
         transfer 3 0->0 max post pending_id=2 => exists
         transfer 4 2->3 max balancing_debit   => exists
         transfer 5 1->2 5 linked              => exists
         transfer 6 1->2 5                     => linked_event_failed
         transfer 1 1->2 5 linked              => exists
         transfer 7 1->2 5                     => linked_event_failed
         balances 1: 0 20 / 0 0"
    ));
}

#[test]
fn differences_that_no_import_makes_are_still_reported() {
    check(&format!(
        "{IMPORTED}
         upgrade
         account 1 history => exists_with_different_flags
         account 2         => exists_with_different_flags
         account 1 code=2  => exists_with_different_code

         transfer 1 1->2 6           => exists_with_different_amount
         transfer 1 1->2 5 pending   => exists_with_different_flags
         transfer 1 1->2 5 timeout=1 => exists_with_different_timeout
         transfer 5 1->2 5           => exists_with_different_flags
         transfer 8 1->2 5 pending timeout=10
         transfer 8 1->2 5 pending timeout=60 => exists_with_different_timeout

         transfer 8 1->2 5 pending timeout=10 imported timestamp=30 => exists_with_different_flags"
    ));
}

#[test]
fn an_open_pending_transfer_exists_with_the_timeout_that_its_witness_records() {
    let witness = witness_id(&Transfer {
        id: 8.into(),
        timeout: 60.into(),
        flags: (TransferFlags::PENDING | TransferFlags::LINKED).0.into(),
        ..Transfer::default()
    });
    check(&format!(
        "{IMPORTED}
         transfer {witness} 0->0 0 void pending_id=99 => pending_transfer_not_found
         transfer 8 1->2 5 pending timeout=10
         upgrade
         transfer 8 1->2 5 pending timeout=60 linked => exists
         transfer 9 1->2 5                           => linked_event_failed
         transfer 8 1->2 5 pending timeout=61 linked => exists_with_different_flags
         transfer 9 1->2 5                           => linked_event_failed
         transfer 8 1->2 5 pending timeout=60        => exists_with_different_timeout"
    ));
}

#[test]
fn an_open_balancing_transfer_exists_although_it_was_stored_with_a_fixed_amount() {
    let witness = witness_id(&Transfer {
        id: 8.into(),
        timeout: 60.into(),
        flags: (TransferFlags::PENDING | TransferFlags::BALANCING_DEBIT)
            .0
            .into(),
        ..Transfer::default()
    });
    check(&format!(
        "{IMPORTED}
         transfer {witness} 0->0 0 void pending_id=99 => pending_transfer_not_found
         transfer 8 1->2 5 pending timeout=10
         upgrade
         transfer 8 1->2 5 pending timeout=60 balancing_debit  => exists
         transfer 8 1->2 9 pending timeout=60 balancing_debit  => exists
         transfer 8 1->2 4 pending timeout=60 balancing_debit  => exists_with_different_amount
         transfer 8 1->2 5 pending timeout=60 balancing_credit => exists_with_different_flags
         transfer 8 1->2 5 pending timeout=60                  => exists_with_different_timeout
         transfer 1 1->2 5 balancing_debit                     => exists_with_different_flags"
    ));
}
