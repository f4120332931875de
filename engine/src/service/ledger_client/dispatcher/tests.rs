//! Tests of the dispatcher's use of its sessions.

use net::tigerbeetle::operation::{CREATE_TRANSFERS, LOOKUP_TRANSFERS};

use super::*;
use crate::service::coordinator::withdrawal::WITHOUT_SESSION;

const SLOW: Time = Time(SLOW_READ_NS);

fn with_sessions() -> Dispatcher {
    let mut dispatcher = Dispatcher::new(1, Way::Gateway);
    for sender in &mut dispatcher.batcher.senders {
        sender.session.open(1, 0);
    }
    dispatcher
}

fn look_up(dispatcher: &mut Dispatcher, id: u128) -> Pending<u8> {
    dispatcher.call(LOOKUP_TRANSFERS, id.to_le_bytes().to_vec())
}

/// Returns the operation of each request that is due, and whether it has a session.
fn sent(dispatcher: &mut Dispatcher, now: Time) -> Vec<(u8, bool)> {
    let requests = std::iter::from_fn(|| Some(dispatcher.next_request(now)?.request));
    Vec::from_iter(requests.map(|one| (one.operation, one.parent != WITHOUT_SESSION)))
}

#[test]
fn a_write_gets_a_session_although_slow_reads_had_them_all() {
    let (mut dispatcher, mut reads) = (with_sessions(), Vec::new());
    for id in 0..SESSIONS as u128 {
        reads.push(look_up(&mut dispatcher, id));
        assert_eq!(sent(&mut dispatcher, Time(0)), [(LOOKUP_TRANSFERS, true)]);
    }
    assert!(
        dispatcher.sweep(SLOW).is_empty(),
        "they hold up nobody so far"
    );
    let _write = dispatcher.call(CREATE_TRANSFERS, vec![1; 128]);
    assert!(dispatcher.sweep(Time(SLOW.0 - 1)).is_empty());
    assert_eq!(dispatcher.sweep(SLOW).len(), 1);
    assert_eq!(
        sent(&mut dispatcher, SLOW),
        [(LOOKUP_TRANSFERS, false), (CREATE_TRANSFERS, true)]
    );
}

#[test]
fn joined_reads_part_when_they_are_slow() {
    let mut dispatcher = with_sessions();
    let _reads = [1, 2].map(|id| look_up(&mut dispatcher, id));
    assert_eq!(sent(&mut dispatcher, Time(0)), [(LOOKUP_TRANSFERS, true)]);
    dispatcher.sweep(SLOW);
    assert_eq!(sent(&mut dispatcher, SLOW), [(LOOKUP_TRANSFERS, false); 2]);
}

#[test]
fn a_read_does_not_wait_behind_all_reads_of_another_caller() {
    let (mut dispatcher, mut reads) = (with_sessions(), Vec::new());
    let [busy, quiet] = ["client/busy", "client/quiet"].map(Caller::new);
    for (id, caller) in (0_u128..).zip([busy, busy, busy, busy, busy, quiet]) {
        let (mut call, read) = QueuedCall::new::<u8>(LOOKUP_TRANSFERS, id.to_le_bytes().to_vec());
        (call.caller, call.allowance.items_max) = (caller, 1);
        dispatcher.take(call);
        reads.push(read);
    }
    let requests = std::iter::from_fn(|| dispatcher.next_request(Time(0)));
    let callers = Vec::from_iter(requests.map(|request| request.caller));
    assert_eq!(callers, [busy, quiet, busy, busy]);
}

#[test]
fn a_new_session_is_registered_when_stalled_writes_have_all_others() {
    let (mut dispatcher, mut writes) = (with_sessions(), Vec::new());
    for id in 0..=SESSIONS as u8 {
        writes.push(dispatcher.call(CREATE_TRANSFERS, vec![id; 128]));
        sent(&mut dispatcher, Time(0));
    }
    for (now, expected) in [(STALLED_NS - 1, None), (STALLED_NS, Some(REGISTER))] {
        assert!(
            dispatcher.sweep(Time(now)).is_empty(),
            "no write is cancelled"
        );
        let next = dispatcher.next_request(Time(now));
        assert_eq!(next.map(|one| one.request.operation), expected);
    }
}

#[test]
fn a_session_whose_request_numbers_are_used_up_is_replaced() {
    let mut dispatcher = with_sessions();
    dispatcher.batcher.senders[0].session.open(1, u32::MAX - 1);
    let read = look_up(&mut dispatcher, 1);
    let last = dispatcher.next_request(Time(0)).expect("a call waits");
    assert_eq!(last.request.number, u32::MAX);
    drop(read);
    dispatcher.way = Way::Direct;
    assert_eq!(dispatcher.sweep(Time(0)), [last.request.client]);

    let _read = look_up(&mut dispatcher, 2);
    let next = dispatcher.next_request(Time(0)).expect("a call waits");
    assert_eq!(next.request.operation, REGISTER);
    assert_ne!(next.request.client, last.request.client);
}

#[test]
fn writes_to_a_silent_group_take_no_further_session_until_it_answers() {
    use zerocopy::IntoBytes;

    let mut dispatcher = with_sessions();
    dispatcher.silent_groups.directory = Some(ledger::directory::Directory::new(2).into());
    // Exempt numeric ids from the uniqueness check, because that check makes a transfer depend on all groups.
    dispatcher.silent_groups.unique_ids = ledger::id_check::UniqueIds::Names;
    let pay = |dispatcher: &mut Dispatcher, id, ledger| {
        let transfer = ledger::transfer::Transfer::new(id, ledger, 1);
        dispatcher.call(CREATE_TRANSFERS, transfer.as_bytes().to_vec())
    };
    let (_first, now) = (pay(&mut dispatcher, 1, 1), Time(OVERDUE_NS));
    sent(&mut dispatcher, Time(0));
    dispatcher.sweep(now);
    let probe = dispatcher
        .next_request(now)
        .expect("group 1 is probed")
        .request;
    assert_eq!((probe.parent, probe.latency), (WITHOUT_SESSION, 1));

    let _parked = pay(&mut dispatcher, 2, 3);
    assert_eq!(sent(&mut dispatcher, now), []);
    let _elsewhere = pay(&mut dispatcher, 3, 2);
    assert_eq!(sent(&mut dispatcher, now), [(CREATE_TRANSFERS, true)]);

    let answered = dispatcher
        .sessionless
        .take(probe.client)
        .expect("it is in flight");
    dispatcher.end(answered, Ok(Vec::new()));
    dispatcher
        .silent_groups
        .release(&mut dispatcher.batcher.queue);
    assert_eq!(sent(&mut dispatcher, now), [(CREATE_TRANSFERS, true)]);
}
