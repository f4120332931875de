//! Sends the same random changes of credit limits and the same transfers to one group and to four. The changes and
//! the transfers draw their ids from the same set.

use std::collections::BTreeSet;

use engine::{Account, AccountFlags, CreateResult, Transfer};
use ledger::credit_limit::CreditLimit;
use ledger::instruction::operation as op;
use ledger::status::CreditLimitStatus as S;

use super::cluster::Cluster;
use super::events::Events;
use super::ids::{pay, payment, with_accounts};

const IDS: u64 = 30;

/// Returns changes with different ids, of which some name a wrong ledger or a missing account, or are malformed.
fn changes(random: &mut Events) -> Vec<CreditLimit> {
    let ids = BTreeSet::from_iter((0..=random.below(6)).map(|_| random.below(IDS)));
    let change = |id: u64| {
        let own = 1 + (id + random.below(3) / 2) % 5;
        let named = [own, own, random.below(5)][random.below(3) as usize];
        CreditLimit {
            id: u128::from(id).into(),
            account_id: u128::from(10 * own).into(),
            amount: u128::from(random.below(2)).into(),
            ledger: (named as u32).into(),
            reserved: u32::from(random.below(20) == 0).into(),
            ..CreditLimit::default()
        }
    };
    ids.into_iter().map(change).collect()
}

fn statuses(results: &[CreateResult]) -> Vec<u32> {
    results.iter().map(|result| result.status.get()).collect()
}

#[test]
fn four_groups_judge_changes_of_credit_limits_as_one_does() {
    let limited = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS;
    let account = |id: u32| Account::new(id.into(), id / 10, 1).with_flags(limited);
    let accounts = [10, 11, 20, 21, 30, 31, 40, 41].map(account);
    let mut seen = BTreeSet::new();
    for seed in 0..20 {
        let (mut random, mut both) = (Events::new(seed), [1, 4].map(Cluster::new));
        for cluster in &mut both {
            cluster.call::<_, CreateResult>(op::CREATE_ACCOUNTS, &[&accounts]);
        }
        for _ in 0..20 {
            let (id, ledger) = (random.below(IDS), 1 + random.below(4) as u32);
            let transfer: Transfer = payment(id.into(), ledger).with_amount(1);
            let pay = |one: &mut Cluster| statuses(&one.call(op::CREATE_TRANSFERS, &[&[transfer]]));
            let [one, four] = both.each_mut().map(pay);
            assert_eq!(one, four, "seed {seed}: {transfer:?}");

            let changes = changes(&mut random);
            let set = |one: &mut Cluster| one.call(op::SET_CREDIT_LIMITS, &[&changes]);
            let [one, four]: [Vec<CreateResult>; 2] = both.each_mut().map(set);
            assert_eq!(statuses(&one), statuses(&four), "seed {seed}: {changes:?}");
            seen.extend(statuses(&one));
            let again = both[1].repeat(op::SET_CREDIT_LIMITS, &[&changes]);
            assert_eq!(again, Some(four), "seed {seed}: {changes:?}");
        }
    }
    for status in [
        S::Exists,
        S::IdAlreadyTaken,
        S::ExistsWithDifferentAccountId,
        S::ExistsWithDifferentAmount,
        S::MustHaveTheSameLedgerAsAccount,
        S::AccountNotFound,
    ] {
        assert!(seen.contains(&status.number()), "{status:?}");
    }
}

#[test]
fn a_client_that_has_not_heard_of_the_first_split_checks_the_id_of_its_change() {
    for (paid, limited) in [(2, 1_u32), (1, 2)] {
        let mut cluster = with_accounts(Cluster::new(1));
        let mut other = cluster.another_client(8);
        cluster.split_off(2);
        cluster.lend(&mut other, |other| pay(other, &[&[payment(1, paid)]]));
        let change = CreditLimit {
            id: 1_u128.into(),
            account_id: u128::from(10 * limited).into(),
            ledger: limited.into(),
            ..CreditLimit::default()
        };
        let results: Vec<CreateResult> = cluster.call(op::SET_CREDIT_LIMITS, &[&[change]]);
        assert_eq!(statuses(&results), [S::IdAlreadyTaken.number()], "{paid}");
    }
}
