//! Tests that the reads about one account find all that a scan finds, and that their work does not grow with the
//! rows of other accounts.

use ledger::account::{Account, AccountFlags};
use ledger::change::{Change, ChangesFilter};
use ledger::credit_limit::CreditLimit;
use ledger::directory::{Directory, Step};
use ledger::filter::{AccountFilter, QueryFilter};
use ledger::instruction::operation as op;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::pieces::Events;
use ledger::transfer::Transfer;
use machine::ids::Index;
use machine::state_machine::{QuerySlice, StateMachine};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::commands::{apply, attach_due, records, restore_pieces, take_snapshot};
use crate::horizon::{Life, MIB, rising};

const ROWS: u128 = 8_000;

/// Returns a ledger with many accounts. Every thousandth account has the same user data.
fn bank() -> Ledger {
    let limits = Limits {
        chapter_rows: 1_024,
        ..Limits::default()
    };
    let mut ledger = Ledger::new(limits).expect("sound limits");
    ledger.raise(u8::MAX);
    let accounts = Vec::from_iter((1..=ROWS).map(account));
    apply(&mut ledger, 1_000, op::CREATE_ACCOUNTS, accounts.as_bytes());
    ledger
}

fn account(id: u128) -> Account {
    let flags = AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS;
    Account {
        user_data_64: (id as u64 % 1_000).into(),
        ..Account::new(id, 1, 1).with_flags(if id == 7 {
            flags
        } else {
            AccountFlags::HISTORY
        })
    }
}

/// Returns transfers. Every thousandth transfer debits account 7.
fn payments(first: u128) -> Vec<Transfer> {
    let payment = |id| Transfer::new(id, 1, 1).between(1 + id % 1_000, ROWS);
    Vec::from_iter((first..first + ROWS).map(|id| payment(id).with_amount(1)))
}

/// Returns a read's results and its cost.
fn read<T: FromBytes>(ledger: &mut Ledger, operation: u8, body: &[u8]) -> (Vec<T>, usize) {
    let (mut progress, mut reply, mut cost) = (None, Vec::new(), 0);
    let spend = &mut |more: usize| {
        cost += more;
        true
    };
    let slice = QuerySlice::new(
        Index(1),
        (operation, body),
        &mut progress,
        &mut reply,
        spend,
    );
    assert!(ledger.query_slice(slice).is_some());
    (records(&reply), cost)
}

#[test]
fn accounts_are_found_by_user_data_without_a_scan() {
    let (mut ledger, mut filter) = (bank(), QueryFilter::new_zeroed());
    (filter.user_data_64, filter.limit) = (7.into(), 100.into());
    let mut expected = Vec::from_iter((7..ROWS).step_by(1_000));
    for new in [9_007, 10_007] {
        let mut costs = Vec::new();
        for flags in [0, QueryFilter::REVERSED, 0] {
            filter.flags = flags.into();
            let (found, cost) = read::<Account>(&mut ledger, op::QUERY_ACCOUNTS, filter.as_bytes());
            let mut ids = Vec::from_iter(found.iter().map(|one| one.id.get()));
            if flags != 0 {
                ids.reverse();
            }
            assert_eq!(ids, expected);
            costs.push(cost);
        }
        assert!(costs[0] > 1_000 && costs[2] < 100, "{costs:?}");
        apply(
            &mut ledger,
            2_000,
            op::CREATE_ACCOUNTS,
            account(new).as_bytes(),
        );
        expected.push(new);
    }
}

#[test]
fn open_holds_are_found_without_a_scan_while_their_slots_are_reused() {
    let (mut ledger, mut filter) = (bank(), AccountFilter::new_zeroed());
    let holds = Vec::from_iter(payments(1).into_iter().map(|one| one.pending(0)));
    apply(&mut ledger, 2_000, op::CREATE_TRANSFERS, holds.as_bytes());
    (filter.account_id, filter.limit) = (7.into(), 3.into());
    let mut newest = |ledger: &mut Ledger| {
        filter.flags = (AccountFilter::DEBITS | AccountFilter::REVERSED).into();
        let (found, cost) = read::<Transfer>(ledger, op::GET_OPEN_HOLDS, filter.as_bytes());
        (Vec::from_iter(found.iter().map(|one| one.id.get())), cost)
    };
    assert_eq!(newest(&mut ledger).0, [7_006, 6_006, 5_006]);
    assert!(newest(&mut ledger).1 < 100);
    let changes = [
        Transfer::new(9_001, 0, 0).voiding(6_006),
        Transfer::new(9_002, 0, 0).voiding(1),
        Transfer::new(9_003, 1, 1)
            .between(7, 8)
            .with_amount(1)
            .pending(0),
    ];
    apply(&mut ledger, 3_000, op::CREATE_TRANSFERS, changes.as_bytes());
    for _ in 0..3 {
        assert_eq!(newest(&mut ledger).0, [9_003, 7_006, 5_006]);
    }
    assert!(newest(&mut ledger).1 < 100);
}

/// Returns two filters for the changes from this sequence number on. One selects all changes, and the other only those
/// of one account.
fn filters(number: u64, id: u128) -> [ChangesFilter; 2] {
    let mut all = ChangesFilter::new_zeroed();
    (all.number_min, all.limit) = (number.into(), 2_000.into());
    let mut own = all;
    own.set_account(id);
    [all, own]
}

fn names(change: &Change, id: u128) -> bool {
    change.event.debit_account.id == id || change.event.credit_account.id == id
}

#[test]
fn the_changes_of_an_account_include_those_of_its_limit_and_its_attachment() {
    let (mut ledger, mut events) = (bank(), Events::default());
    apply(
        &mut ledger,
        2_000,
        op::CREATE_TRANSFERS,
        payments(1)[..20].as_bytes(),
    );
    events.replacement(7, 1, b"renamed", [1; 16], 0);
    apply(&mut ledger, 3_000, op::PUT_ATTACHMENTS, &events.bytes);
    for first in [10_000, 20_000] {
        apply(
            &mut ledger,
            4_000,
            op::CREATE_TRANSFERS,
            payments(first).as_bytes(),
        );
        let mut limit = CreditLimit::new_zeroed();
        (limit.id, limit.account_id) = ((first - 1).into(), 7.into());
        (limit.amount, limit.ledger) = (first.into(), 1.into());
        apply(&mut ledger, 4_000, op::SET_CREDIT_LIMITS, limit.as_bytes());
    }
    let mut erasure = Events::default();
    erasure.replacement(7, 1, b"", [0; 16], 0);
    apply(&mut ledger, 5_000, op::PUT_ATTACHMENTS, &erasure.bytes);
    attach_due(&mut ledger, 1 << 20);
    let mut expected = Vec::new();
    for number in (0..17_000).step_by(2_000) {
        let (page, _) = read::<Change>(
            &mut ledger,
            op::GET_CHANGES,
            filters(number, 7)[0].as_bytes(),
        );
        expected.extend(page.into_iter().filter(|one| names(one, 7)));
    }
    let (mut found, cost) =
        read::<Change>(&mut ledger, op::GET_CHANGES, filters(0, 7)[1].as_bytes());
    assert_eq!(found.remove(0).number, 0);
    found.retain(|one| !one.is_bookmark());
    assert_eq!((found.len(), found), (1 + 2 + 2 * (8 + 1), expected));
    assert!(cost < 4_000, "{cost}");
}

#[test]
fn the_changes_of_an_account_that_a_split_has_moved_are_found_without_a_scan() {
    let mut ledger = Ledger::new(Limits::default()).expect("sound limits");
    ledger.raise(u8::MAX);
    let mut accounts = Vec::from_iter((1..=ROWS).map(account));
    let (with_limit, without) = (7, 9);
    for id in [with_limit, without] {
        let flags = AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS;
        accounts[id as usize - 1] = Account::new(id, 2, 1).with_flags(flags);
    }
    apply(&mut ledger, 1_000, op::CREATE_ACCOUNTS, accounts.as_bytes());
    for first in [10_000, 20_000] {
        let others = payments(first).into_iter();
        let others = Vec::from_iter(others.map(|one| one.between(1, ROWS)));
        apply(&mut ledger, 2_000, op::CREATE_TRANSFERS, others.as_bytes());
        let mut limit = CreditLimit::new_zeroed();
        (limit.id, limit.account_id) = ((first - 1).into(), with_limit.into());
        (limit.amount, limit.ledger) = (first.into(), 2.into());
        apply(&mut ledger, 2_000, op::SET_CREDIT_LIMITS, limit.as_bytes());
    }
    let next = Directory::new(1).with(&[2], None).expect("a split");
    let release = next.encode(Step::Release as u8);
    apply(&mut ledger, 3_000, op::REASSIGN, &release);
    apply(&mut ledger, 3_000, op::PULSE, &[]);
    assert!(ledger.account(with_limit).is_none());
    let mut restored = Ledger::new(Limits::default()).expect("sound limits");
    let snapshot = take_snapshot(&mut ledger, 1 << 20);
    restore_pieces(&mut restored, &[], snapshot.chunks(1 << 16)).expect("it is intact");
    for mut ledger in [ledger, restored] {
        for (id, expected) in [(with_limit, 2), (without, 0)] {
            let filter = filters(0, id)[1];
            let (found, cost) = read::<Change>(&mut ledger, op::GET_CHANGES, filter.as_bytes());
            assert_eq!(found.iter().filter(|one| names(one, id)).count(), expected);
            assert!(cost < 4_000, "{cost}");
        }
    }
}

#[test]
fn the_changes_of_an_account_are_found_in_old_history() {
    let mut life = Life::new(rising, MIB, Some(0));
    life.live(1_500);
    for (number, id) in [(0, 3), (400, 11), (1_200, 20), (5, 77)] {
        let [all, own] = filters(number, id).map(|filter| {
            let reply = life.aged.read(op::GET_CHANGES, filter.as_bytes());
            records::<Change>(&reply.expect("the store is there"))
        });
        let named = all[1..].iter().filter(|one| names(one, id));
        assert_eq!(own, Vec::from_iter(all[..1].iter().chain(named).copied()));
    }
}
