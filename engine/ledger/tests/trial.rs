//! Tests the trial balance against the sums of the change stream, at any cut and in pages of any size.

use std::collections::BTreeMap;

use ledger::account::Account;
use ledger::change::{ChangeEvent, ChangeEventsFilter, ChangeKind};
use ledger::cut::{GroupCut, Span};
use ledger::instruction::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, GET_CHANGE_EVENTS, GET_TRIAL_BALANCE,
};
use ledger::transfer::Transfer;
use ledger::trial::{LINES_MAX, TrialBalance};
use zerocopy::{FromZeros, IntoBytes};

use crate::commands::{records, reply_to};
use crate::horizon::{Life, MIB, rising};
use crate::script::{ROOMY, World};

/// The debit and the credit balances by ledger, code and account.
type Lines = BTreeMap<(u32, u16, u128), [u128; 2]>;

/// Begins a trial balance of all ledgers.
pub(crate) fn at(time: u64, by_account: bool) -> TrialBalance {
    let late = Vec::new();
    TrialBalance::new(GroupCut { time, late }, 0, by_account)
}

fn read_pages(mut trial: TrialBalance, mut ask: impl FnMut(&[u8]) -> Vec<u8>) -> Lines {
    let mut all = Lines::new();
    while let Some(body) = trial.request() {
        let reply = ask(&body);
        let lines = trial.answered(&reply).expect("it is a page");
        assert!(lines.len() <= trial.limit as usize);
        for line in lines {
            let key = (line.ledger.get(), line.code.get(), line.account_id.get());
            let sums = all.entry(key).or_default();
            *sums = [sums[0] + line.debits.get(), sums[1] + line.credits.get()];
        }
    }
    all
}

fn postings(life: &mut Life) -> Vec<ChangeEvent> {
    let (mut filter, mut all) = (ChangeEventsFilter::new_zeroed(), Vec::new());
    filter.limit.set(1_000);
    loop {
        let reply = life.aged.read(GET_CHANGE_EVENTS, filter.as_bytes());
        let page: Vec<ChangeEvent> = records(&reply.expect("the store is there"));
        let Some(last) = page.last() else { return all };
        filter.timestamp_min.set(last.timestamp.get() + 1);
        let kinds = [Some(ChangeKind::SinglePhase), Some(ChangeKind::Posted)];
        all.extend(page.into_iter().filter(|one| kinds.contains(&one.kind())));
    }
}

fn expected(postings: &[ChangeEvent], trial: &TrialBalance) -> Lines {
    let mut balances = BTreeMap::<(u32, u16, u128), i128>::new();
    for one in (postings.iter()).filter(|one| trial.cut.has(one.timestamp.get())) {
        for (account, sign) in [(one.debit_account, 1), (one.credit_account, -1)] {
            let key = (one.ledger.get(), account.code.get(), account.id.get());
            *balances.entry(key).or_default() += sign * one.transfer_amount.get().cast_signed();
        }
    }
    let mut lines = Lines::new();
    for ((ledger, code, id), balance) in balances.into_iter().filter(|one| one.1 != 0) {
        let key = (ledger, code, if trial.by_account { id } else { 0 });
        lines.entry(key).or_default()[usize::from(balance < 0)] += balance.unsigned_abs();
    }
    lines
}

/// The balances at a recent time are computed by undoing rows, and those at an early time by searching old history.
#[test]
fn any_cut_has_the_balances_of_its_rows_wherever_they_are_stored() {
    let mut life = Life::new(rising, MIB, Some(0));
    life.live(2_000);
    let all = postings(&mut life);
    let time = |back: usize| all[all.len() - 1 - back].timestamp.get();
    for back in [0, 3, 12, 40, 120, 700, all.len() - 2] {
        for (by_account, limit) in [(true, LINES_MAX), (true, 3), (false, LINES_MAX), (false, 1)] {
            let mut trial = at(time(back), by_account);
            trial.limit = limit;
            if back >= 12 {
                let spans = [(back - 2, back - 4), (back - 9, back - 9)];
                trial.cut.late = (spans.map(|ends| Span::new(time(ends.0), time(ends.1)))).into();
            }
            let wanted = expected(&all, &trial);
            assert!(!wanted.is_empty());
            let ask = |body: &[u8]| {
                life.aged
                    .read(GET_TRIAL_BALANCE, body)
                    .expect("no store is away")
            };
            assert_eq!(
                read_pages(trial, ask),
                wanted,
                "{back} {by_account} {limit}"
            );
        }
    }
}

#[test]
fn later_pages_show_the_instant_of_the_first_and_only_the_ledger_that_is_asked_for() {
    let mut world = World::new(ROOMY);
    let accounts = [(1, 1), (2, 1), (3, 1), (4, 2), (5, 2)];
    let accounts = accounts.map(|(id, ledger)| Account::new(id, ledger, 7));
    world.apply(CREATE_ACCOUNTS, accounts.as_bytes());
    let payment = |id, ledger, debit| Transfer::new(id, ledger, 1).between(debit, debit + 1);
    let transfers = [payment(1, 1, 1), payment(2, 1, 2), payment(3, 2, 4)];
    world.apply(
        CREATE_TRANSFERS,
        transfers.map(|one| one.with_amount(9)).as_bytes(),
    );
    let (mut trial, mut id) = (at(u64::MAX, true), 10);
    (trial.ledger, trial.limit) = (1, 1);
    let lines = read_pages(trial, |body| {
        let reply = reply_to(&world.ledger, GET_TRIAL_BALANCE, body);
        id += 1;
        world.apply(
            CREATE_TRANSFERS,
            payment(id, 1, 2).with_amount(1).as_bytes(),
        );
        reply
    });
    assert_eq!(lines, [((1, 7, 1), [9, 0]), ((1, 7, 3), [0, 9])].into());
    assert_eq!(id, 12);
}
