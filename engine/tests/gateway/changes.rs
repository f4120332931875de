//! Tests of change events through the gateway: every kind of event appears, with both accounts as
//! they were right after it.
//!
//! The official clients have no public call for change events, so the tests build the requests
//! themselves.

use engine::Io;
use ledger::change::{ChangeEvent, ChangeEventsFilter};
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::operation::GET_CHANGE_EVENTS;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::cluster::wait_until;
use crate::gateway::caller::{Caller, account, transfer};
use crate::gateway::{Bank, CREATED};

fn changes(caller: &mut Caller, timestamp_min: u64, limit: u32) -> Vec<ChangeEvent> {
    let mut filter = ChangeEventsFilter::new_zeroed();
    filter.timestamp_min = timestamp_min.into();
    filter.limit = limit.into();
    let body = caller.request(GET_CHANGE_EVENTS, filter.as_bytes());
    <[ChangeEvent]>::ref_from_bytes(&body)
        .expect("changes of 384 bytes")
        .to_vec()
}

fn resolve(id: u128, pending_id: u128, flags: TransferFlags, amount: u128) -> Transfer {
    Transfer {
        pending_id: pending_id.into(),
        ..Transfer::new(id, 0, 0)
            .with_amount(amount)
            .with_flags(flags)
    }
}

/// Starts a cluster with three groups on one core, and creates two accounts in each.
fn three_groups() -> (Bank, Caller) {
    let bank = Bank::open(Io::Threads, 3, 1, 3);
    let mut caller = Caller::registered(bank.gateway(0), 1);
    let accounts: Vec<_> = (1..=6)
        .map(|id| account(id, (id as u32).div_ceil(2)))
        .collect();
    assert_eq!(caller.create_accounts(&accounts), [CREATED; 6]);
    (bank, caller)
}

fn in_turn(number: u128) -> Transfer {
    let ledger = (number % 3) as u32 + 1;
    let debit = u128::from(ledger) * 2 - 1;
    transfer(number, ledger, debit, debit + 1)
}

/// The parts of one request reach their groups at the same time, so their timestamps interleave.
#[test]
fn pages_of_one_row_skip_nothing() {
    let (_bank, mut caller) = three_groups();
    let events: Vec<Transfer> = (1..=6_000).map(in_turn).collect();
    assert_eq!(caller.create_transfers(&events), [CREATED; 6_000]);
    let all = changes(&mut caller, 0, 2_000);
    assert!(all.is_sorted_by(|one, next| one.timestamp < next.timestamp));
    let mut next = all[1_900].timestamp.get();
    for expected in &all[1_900..] {
        let page = changes(&mut caller, next, 1);
        assert_eq!(page.as_bytes(), expected.as_bytes());
        next = page[0].timestamp.get() + 1;
    }
    for change in all {
        let group = u64::from(change.ledger.get()) % 3;
        assert_eq!(change.timestamp.get() % 3, group);
    }
}

/// A reader pages through all groups while several clients write, as change data capture does. It
/// must see each change exactly once.
#[test]
fn whoever_pages_through_several_groups_sees_every_change_once() {
    const WRITERS: u128 = 3;
    const EACH: u128 = 60;
    let (bank, mut caller) = three_groups();
    let mut seen = Vec::new();
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let gateway = bank.gateway(0);
            scope.spawn(move || {
                let mut caller = Caller::registered(gateway, 10 + writer);
                for number in 0..EACH {
                    let event = in_turn(1 + writer * EACH + number);
                    assert_eq!(caller.create_transfers(&[event]), [CREATED]);
                }
            });
        }
        let deadline = engine::clock::SystemClock.now().plus(100_000_000_000);
        let mut next = 0;
        while (seen.len() as u128) < WRITERS * EACH {
            assert!(
                engine::clock::SystemClock.now() < deadline,
                "{} were seen",
                seen.len()
            );
            for change in changes(&mut caller, next, 7) {
                next = change.timestamp.get() + 1;
                seen.push(change.transfer_id.get());
            }
        }
        assert!(changes(&mut caller, next, 7).is_empty());
    });
    seen.sort_unstable();
    assert!(seen.iter().copied().eq(1..=WRITERS * EACH), "{seen:?}");
}

#[test]
fn every_kind_of_change_is_told_in_order_with_the_balances_after_it() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let mut caller = Caller::registered(bank.gateway(0), 1);
    let accounts = [account(1, 1), account(2, 1)];
    assert_eq!(caller.create_accounts(&accounts), [CREATED; 2]);
    let reserve = |id, timeout: u32| {
        let mut event = transfer(id, 1, 1, 2);
        event.amount = 10.into();
        event.flags = TransferFlags::PENDING.0.into();
        event.timeout = timeout.into();
        event
    };
    let events = [
        transfer(1, 1, 1, 2),
        reserve(2, 0),
        reserve(3, 0),
        reserve(4, 1),
        resolve(5, 2, TransferFlags::POST_PENDING_TRANSFER, 7),
        resolve(6, 3, TransferFlags::VOID_PENDING_TRANSFER, 0),
    ];
    assert_eq!(caller.create_transfers(&events), [CREATED; 6]);
    // The last pending transfer must expire even though no further write arrives.
    wait_until("it expires", || changes(&mut caller, 0, 100).len() >= 7);
    let received = changes(&mut caller, 0, 100);
    let kinds: Vec<(u128, u8)> = received
        .iter()
        .map(|change| (change.transfer_id.get(), change.kind))
        .collect();
    let expected = [(1, 0), (2, 1), (3, 1), (4, 1), (5, 2), (6, 3), (4, 4)];
    assert_eq!(kinds, expected);
    let balances: Vec<(u128, u128)> = received
        .iter()
        .map(|change| {
            let debit = &change.debit_account;
            (debit.debits_pending.get(), debit.debits_posted.get())
        })
        .collect();
    let expected = [(0, 1), (10, 1), (20, 1), (30, 1), (20, 8), (10, 8), (0, 8)];
    assert_eq!(balances, expected);
    assert!(received.is_sorted_by_key(|change| change.timestamp.get()));
    // Reading page by page must give the same events.
    let mut paged = Vec::new();
    let mut from = 0;
    loop {
        let page = changes(&mut caller, from, 2);
        let Some(last) = page.last() else { break };
        from = last.timestamp.get() + 1;
        paged.extend(page);
    }
    assert_eq!(paged.as_bytes(), received.as_bytes());
}
