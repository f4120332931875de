//! Tests that credit limits bound an account's overdraft, and that their changes can be queried.

use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use machine::state_machine::{Admission, Refusal, StateMachine};
use zerocopy::IntoBytes;

use crate::commands::take_snapshot;
use crate::script::{ROOMY, World, account, check, limit};

/// A script that creates two customer accounts with balance limits, and the bank's unlimited
/// account.
const BANK: &str = "account 1 debits_limited\naccount 2 credits_limited\naccount 9\n\n";

#[track_caller]
fn check_bank(script: &str) {
    check(&format!("{BANK}{script}"));
}

fn changes(world: &World, account: u128, timestamp_max: u64, limit: u32) -> Vec<CreditLimit> {
    let filter = CreditLimitFilter {
        account_id: account.into(),
        timestamp_max: timestamp_max.into(),
        limit: limit.into(),
        reserved: 0.into(),
    };
    world.query(operation::GET_CREDIT_LIMITS, filter.as_bytes())
}

/// Checks that `get_credit_limits` returns every change of every account, newest first, and finds
/// each change by its timestamp.
pub(crate) fn check_world(world: &World) {
    for account in world.model.accounts() {
        let id = account.id.get();
        let mut expected: Vec<CreditLimit> = world.model.credit_limits(id).copied().collect();
        expected.reverse();
        assert_eq!(changes(world, id, 0, u32::MAX), expected);
        for (index, change) in expected.iter().enumerate() {
            let reported = changes(world, id, change.timestamp.get(), 1);
            assert_eq!(reported, expected[index..=index]);
        }
    }
}

#[test]
fn an_account_owes_up_to_its_limit_and_no_more() {
    check_bank(
        "transfer 1 1->9 1 => exceeds_credits
         limit 50 1 100
         transfer 2 1->9 60
         transfer 3 1->9 40 pending
         transfer 4 1->9 1 => exceeds_credits
         balances 1: 40 60 / 0 0

         transfer 5 9->2 1 => exceeds_debits
         limit 51 2 30
         transfer 6 9->2 30
         transfer 7 9->2 1 => exceeds_debits",
    );
}

#[test]
fn a_limit_that_is_lowered_takes_nothing_back() {
    check_bank(
        "limit 50 1 100
         transfer 1 1->9 80

         limit 51 1 50
         transfer 2 1->9 1 => exceeds_credits
         transfer 3 9->1 40
         transfer 4 1->9 10
         transfer 5 1->9 1 => exceeds_credits

         limit 52 1 0
         transfer 6 9->1 60
         transfer 7 1->9 10
         transfer 8 1->9 1 => exceeds_credits",
    );
}

#[test]
fn balancing_moves_an_accounts_own_money_only() {
    check_bank(
        "limit 50 1 100
         transfer 1 9->1 30
         transfer 2 1->9 1000 balancing_debit
         balances 1: 0 30 / 0 30",
    );
}

#[test]
fn a_change_that_breaks_a_rule_is_answered_with_the_first() {
    check_bank(
        "transfer 1 9->1 5
         limit 50 1 100
         limit 50 1 100               => exists
         limit 50 1 101               => exists_with_different_amount
         limit 50 2 100               => exists_with_different_account_id
         limit 1 1 100                => id_already_taken
         limit 0 1 100                => id_must_not_be_zero
         limit max 1 100              => id_must_not_be_int_max
         limit 51 1 100 timestamp=1   => timestamp_must_be_zero
         limit 51 1 100 reserved=1    => reserved_field
         limit 51 7 100               => account_not_found
         limit 51 1 100 ledger=2      => must_have_the_same_ledger_as_account
         limit 51 9 100               => account_is_unlimited
         transfer 50 9->1 5           => id_already_failed",
    );
}

#[test]
fn a_limit_is_not_admitted_at_level_0() {
    let mut ledger = Ledger::new(ROOMY).expect("limits of a test are sound");
    let change = limit("limit 50 1 100");
    let admit = |ledger: &Ledger| ledger.admit(operation::SET_CREDIT_LIMITS, change.as_bytes());
    assert_eq!(admit(&ledger), Err(Refusal::UnknownOperation));
    ledger.raise(1);
    assert_eq!(admit(&ledger), Ok(Admission::Write));
}

/// Returns the format version of a ledger's snapshot, which follows the first frame's header and
/// the magic bytes.
fn version(ledger: &mut Ledger) -> u8 {
    take_snapshot(ledger, 1_000)[24]
}

#[test]
fn a_snapshot_without_limits_keeps_the_first_format() {
    let mut world = World::new(ROOMY);
    let one = account("account 1 debits_limited");
    world.apply(operation::CREATE_ACCOUNTS, one.as_bytes());
    assert_eq!(version(&mut world.ledger), 1);
    let change = limit("limit 50 1 100");
    world.apply(operation::SET_CREDIT_LIMITS, change.as_bytes());
    assert_eq!(version(&mut world.ledger), 2);
}
