//! Tests that splitting a group divides the accounts, and leaves the old group's change stream as it
//! was.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ledger::account::{Account, AccountFlags};
use ledger::capacity::{Capacity, TableRows};
use ledger::change::{Change, ChangesFilter};
use ledger::credit_limit::CreditLimit;
use ledger::directory::{Directory, Step, StepStatus};
use ledger::filter::QueryFilter;
use ledger::instruction::operation as op;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::status::CreateResult;
use ledger::transaction::{Answer, Context, MOVED, RESTARTED, Reserve, Resolve, State};
use ledger::transfer::Transfer;
use machine::state_machine::{Admission, StateMachine};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::commands::{attach_due, command, execute, query, reply_to};

/// The number of accounts. Their ids count from 1, and they alternate between the ledgers 1 and 2.
const ACCOUNTS: u128 = 4_000;

const fn ledger_of(account: u128) -> u32 {
    2 - account as u32 % 2
}

fn empty(group: u64) -> Ledger {
    empty_at(group, u8::MAX)
}

fn empty_at(group: u64, level: u8) -> Ledger {
    let mut ledger = Ledger::new(Limits::default()).expect("valid limits");
    ledger.assign_group(group, 1);
    ledger.raise(level);
    ledger
}

fn apply(ledger: &mut Ledger, operation: u8, body: &[u8]) -> Vec<u8> {
    assert_eq!(ledger.admit(operation, body).ok(), Some(Admission::Write));
    execute(ledger, command(1, 1_000_000_000, operation, body))
}

fn is_created(ledger: &mut Ledger, operation: u8, event: &[u8]) -> bool {
    CreateResult::read_from_bytes(&apply(ledger, operation, event))
        .expect("one result")
        .is_created()
}

/// Completes the snapshot that `ledger` has begun, and loads it in a group.
fn loaded(ledger: &mut Ledger, group: u64) -> Ledger {
    let (mut bytes, mut copy) = (Vec::new(), empty(group));
    while !ledger.next_snapshot_piece(1 << 20, &mut bytes) {}
    copy.begin_restore();
    copy.restore_piece(&bytes)
        .and_then(|()| copy.end_restore())
        .expect("it is valid");
    copy
}

fn payment(id: u128, payer: u128, amount: u128) -> Transfer {
    Transfer::new(id, ledger_of(payer), 1)
        .between(payer, payer + 2)
        .with_amount(amount)
}

/// Returns a group in which the accounts 11 and 12 each have a credit limit of 10, and a pending
/// transfer of 4 whose id equals the account's.
fn before_the_split() -> Ledger {
    with_holds(empty(0))
}

fn with_holds(mut ledger: Ledger) -> Ledger {
    let account = |id: u128| Account {
        user_data_128: (7 * id).into(),
        ..Account::new(id, ledger_of(id), 3)
            .with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS)
    };
    apply(
        &mut ledger,
        op::CREATE_ACCOUNTS,
        Vec::from_iter((1..=ACCOUNTS).map(account)).as_bytes(),
    );
    for payer in [11, 12] {
        let limit = CreditLimit {
            id: (100 + payer).into(),
            account_id: payer.into(),
            amount: 10.into(),
            ledger: ledger_of(payer).into(),
            ..CreditLimit::default()
        };
        assert!(is_created(
            &mut ledger,
            op::SET_CREDIT_LIMITS,
            limit.as_bytes()
        ));
        assert!(is_created(
            &mut ledger,
            op::CREATE_TRANSFERS,
            payment(payer, payer, 4).pending(0).as_bytes()
        ));
    }
    ledger
}

/// Returns the first changes, and the id and the user data of each account that the group has created.
fn stream(ledger: &Ledger, flags: u32) -> (Vec<u8>, Vec<[u128; 2]>) {
    let (mut changes, mut accounts) = (ChangesFilter::new_zeroed(), QueryFilter::new_zeroed());
    (changes.limit, accounts.limit, accounts.flags) = (4.into(), 8_000.into(), flags.into());
    let accounts = reply_to(ledger, op::QUERY_ACCOUNTS, accounts.as_bytes());
    let accounts = <[Account]>::ref_from_bytes(&accounts)
        .expect("accounts")
        .iter();
    (
        reply_to(ledger, op::GET_CHANGES, changes.as_bytes()),
        accounts
            .map(|one| [one.id.get(), one.user_data_128.get()])
            .collect(),
    )
}

#[test]
fn each_group_keeps_its_own_accounts_with_their_holds_and_limits() {
    let (mut parent, next) = (
        before_the_split(),
        Directory::new(1).with(&[2], None).expect("a split"),
    );
    let before = stream(&parent, 0);
    apply(
        &mut parent,
        op::PROPOSE_REASSIGNMENT,
        &next.encode(Step::Propose as u8),
    );
    apply(&mut parent, op::REASSIGN, &next.encode(Step::Release as u8));
    // The snapshot must be unaffected by the removal of accounts while it is written.
    parent.begin_snapshot();
    apply(&mut parent, op::PULSE, &[]);
    let mut child = loaded(&mut parent, 1);
    apply(&mut child, op::REASSIGN, &next.encode(Step::Adopt as u8));
    for (group, mut running, payer) in [(0, parent, 11), (1, child, 12)] {
        running.begin_snapshot();
        for mut ledger in [loaded(&mut running, group), running] {
            assert!(
                (2..=ACCOUNTS)
                    .all(|id| ledger.account(id).is_some() == (ledger_of(id) == ledger_of(payer)))
            );
            assert!(
                stream(&ledger, QueryFilter::CREATED_HERE)
                    == if group == 0 {
                        before.clone()
                    } else {
                        Default::default()
                    }
            );
            let transfers = [
                payment(21, payer, 4).posting(payer),
                payment(22, payer, 7),
                payment(23, payer, 6),
                payment(24, payer, 4).posting(23 - payer),
            ];
            assert_eq!(
                transfers.map(|one| is_created(&mut ledger, op::CREATE_TRANSFERS, one.as_bytes())),
                [true, false, true, false]
            );
            assert_eq!(
                ledger
                    .account(payer + 2)
                    .map(|one| one.credits_posted.get()),
                Some(10)
            );
            assert_eq!(u128::from(ledger.audit().accounts.get()), ACCOUNTS / 2);
        }
    }
}

#[test]
fn no_chain_is_validated_behind_one_that_may_get_another_attempt() {
    let (mut ledger, next) = (
        before_the_split(),
        Directory::new(1).with(&[2], None).expect("a split"),
    );
    apply(
        &mut ledger,
        op::PROPOSE_REASSIGNMENT,
        &next.encode(Step::Propose as u8),
    );
    apply(&mut ledger, op::REASSIGN, &next.encode(Step::Release as u8));
    let void = Resolve {
        number: (1 << 32).into(),
        status: RESTARTED.into(),
        ..Resolve::default()
    };
    apply(&mut ledger, op::RESOLVE, void.as_bytes());
    let part = |(chain, payer): (u128, u128)| {
        let mut context = Context::default();
        (context.fingerprint, context.flags) = (
            (chain as u64).into(),
            (Context::AT_HOME | Context::FOLLOWS).into(),
        );
        let head = Reserve {
            number: (chain << 32).into(),
            events: 1.into(),
            ..Reserve::default()
        };
        [
            head.with_context(context).as_bytes(),
            payment(20 + chain, payer, 1).as_bytes(),
        ]
        .concat()
    };
    // In each request, a different chain comes before chain 4. Chain 4 must wait behind a voided chain, and behind one
    // whose ledger has moved, but not behind a valid one.
    let states = [(1, 11), (2, 12), (3, 11)].map(|earlier| {
        let reply = apply(
            &mut ledger,
            op::RESERVE,
            &[earlier, (4, 11)].map(part).concat(),
        );
        State::from_number(
            <[Answer]>::ref_from_bytes(&reply).expect("answers")[1]
                .state
                .get(),
        )
    });
    assert_eq!(
        states,
        [State::Busy, State::Busy, State::Reserved].map(Some)
    );
}

#[test]
fn a_split_that_waits_for_a_transaction_stops_only_new_ones_and_only_until_it_stalls() {
    const SECOND: u64 = 1_000_000_000;
    let next = Directory::new(1).with(&[2], None).expect("a split");
    let release = |ledger: &mut Ledger, time| {
        let body = next.encode(Step::Release as u8);
        let reply = execute(ledger, command(1, time, op::REASSIGN, &body));
        assert_eq!(reply[0], StepStatus::Busy as u8);
    };
    let has_moved = |ledger: &mut Ledger, chain: u128| {
        let mut context = Context::default();
        (context.fingerprint, context.flags) = ((chain as u64).into(), Context::AT_HOME.into());
        let head = Reserve {
            number: (chain << 32).into(),
            events: 1.into(),
            ..Reserve::default()
        };
        let (head, event) = (head.with_context(context), payment(20 + chain, 12, 1));
        let reply = apply(
            ledger,
            op::RESERVE,
            &[head.as_bytes(), event.as_bytes()].concat(),
        );
        Answer::read_from_bytes(&reply).expect("an answer").status == MOVED
    };
    let mut running = before_the_split();
    assert!(!has_moved(&mut running, 1));
    release(&mut running, SECOND);
    running.begin_snapshot();
    for mut ledger in [loaded(&mut running, 0), running] {
        let plain = payment(30, 12, 1);
        assert!(
            !ledger
                .hooks()
                .placement
                .ownership()
                .is_some_and(|own| own.refuses(op::CREATE_TRANSFERS, plain.as_bytes()))
        );
        assert!(is_created(
            &mut ledger,
            op::CREATE_TRANSFERS,
            plain.as_bytes()
        ));
        assert!(has_moved(&mut ledger, 2));
        release(&mut ledger, 3 * SECOND);
        assert!(!has_moved(&mut ledger, 3));
        assert!(has_moved(&mut ledger, 2), "the answer to a chain is final");
    }
}

#[test]
fn the_rows_in_memory_are_divided_among_the_groups_down_to_two_chapters() {
    let (mut ledger, groups) = (empty(0), Arc::new(AtomicU64::new(0)));
    ledger.share_memory_among(Arc::clone(&groups));
    let limits = [1, 8, 4_000].map(|count| {
        groups.store(count, Ordering::Relaxed);
        ledger.backlog().1
    });
    assert_eq!(limits, [1 << 24, 1 << 21, 1 << 17]);
}

/// Splits ledger 2 off a group, and returns the new group.
fn split_off(parent: &mut Ledger) -> Ledger {
    let next = Directory::new(1).with(&[2], None).expect("a split");
    apply(parent, op::REASSIGN, &next.encode(Step::Release as u8));
    parent.begin_snapshot();
    apply(parent, op::PULSE, &[]);
    let mut child = loaded(parent, 1);
    apply(&mut child, op::REASSIGN, &next.encode(Step::Adopt as u8));
    child
}

fn capacity(ledger: &Ledger) -> Capacity {
    query(ledger, op::GET_LIMITS, &[]).remove(0)
}

#[test]
fn a_group_drops_the_other_groups_holds_also_if_it_was_split_at_an_earlier_level() {
    for level in [machine::levels::LEVEL_MIN, machine::levels::LEVEL_MAX] {
        let mut parent = with_holds(empty_at(0, level));
        let child = split_off(&mut parent);
        for (group, mut running, payer) in [(0, parent, 11), (1, child, 12)] {
            running.raise(u8::MAX);
            apply(&mut running, op::PULSE, &[]);
            running.begin_snapshot();
            for mut ledger in [loaded(&mut running, group), running] {
                let used = capacity(&ledger).used;
                assert_eq!(
                    [used.accounts.get(), used.pendings.get()],
                    [ACCOUNTS as u64 / 2, 1]
                );
                let post = |hold: u128| Transfer::new(30 + hold, 0, 0).posting(hold);
                let ownership = ledger.hooks().placement.ownership().expect("it was split");
                assert!(ownership.refuses(op::CREATE_TRANSFERS, post(23 - payer).as_bytes()));
                assert!(is_created(
                    &mut ledger,
                    op::CREATE_TRANSFERS,
                    post(payer).as_bytes()
                ));
                assert_eq!(
                    ledger.account(payer).map(|one| one.debits_pending.get()),
                    Some(0)
                );
            }
        }
    }
}

#[test]
fn the_two_groups_divide_the_limits_that_were_raised() {
    let mut parent = before_the_split();
    let most = TableRows {
        accounts: 40_010_000.into(),
        pendings: 9_000_000.into(),
        ..TableRows::default()
    };
    apply(&mut parent, op::RAISE_LIMITS, most.as_bytes());
    let child = split_off(&mut parent);
    let limits = [parent, child].map(|one| capacity(&one).most);
    assert_eq!(
        limits.map(|most| [most.accounts.get(), most.pendings.get()]),
        [[20_010_000, 6_000_000], [20_000_000, 3_000_000]]
    );
}

#[test]
fn a_new_group_keeps_no_inherited_transfer_in_memory_and_shows_no_padding() {
    let mut parent = before_the_split();
    let free = Vec::from_iter((1_000..9_000).map(|id| payment(id, 2, 0)));
    apply(&mut parent, op::CREATE_TRANSFERS, free.as_bytes());
    let mut child = split_off(&mut parent);
    assert!(is_created(
        &mut child,
        op::CREATE_TRANSFERS,
        payment(9_000, 2, 0).as_bytes()
    ));
    let before = child.bytes();
    assert_eq!(attach_due(&mut child, 1 << 20).len(), 1);
    assert_eq!(child.unattached(), 1);
    assert!(child.bytes() < before / 4, "{} of {before}", child.bytes());
    assert!(
        [1_000, 8_999, 9_000]
            .iter()
            .all(|id| child.transfer(*id).is_some())
    );
    assert!(!is_created(
        &mut child,
        op::CREATE_TRANSFERS,
        free[7].as_bytes()
    ));

    let ids = |option: u8| {
        let mut filter = ChangesFilter::new_zeroed();
        let last = parent.unattached() as u64 - 1;
        (filter.number_min, filter.limit, filter.reserved[0]) = (last.into(), 9.into(), option);
        let changes: Vec<Change> = query(&child, op::GET_CHANGES, filter.as_bytes());
        Vec::from_iter(changes.iter().map(|one| one.event.transfer_id.get()))
    };
    assert_eq!(ids(0), [9_000]);
    assert_eq!(ids(ChangesFilter::WITH_INHERITED_ROWS), [8_999, 9_000]);
}
