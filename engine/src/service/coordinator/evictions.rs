//! Tests when a ledger client may repeat a write in a new session, after its group has forgotten the old
//! one.

use std::sync::Arc;

use ledger::Ledger;
use ledger::id_check::UniqueIds;
use ledger::limits::Limits;
use ledger::transfer::Transfer;
use machine::ids::{GroupId, Index, Time};
use machine::state_machine::{Asker, Command, StateMachine};
use net::request::{RequestHead, Status};
use net::tigerbeetle::message::{Envelope, Request};
use net::tigerbeetle::operation::CREATE_TRANSFERS;
use net::tigerbeetle::{Release, batches};
use zerocopy::IntoBytes;

use super::withdrawal::OF_LEDGER_CLIENT;
use super::{ClientConnectionId, Coordinator, Effect};
use crate::service::gateway::{limits, with_sessions};
use node::config::Layout;

const CLIENT: u128 = 7;

/// Sends a write to all groups in a cached session that the groups have forgotten. They answer after the given number
/// of tries were lost. Returns whether the write is known not to have been executed.
fn is_untouched(groups: u32, unique_ids: UniqueIds, lost_tries: u32) -> bool {
    let mut layout = Layout::single_node(1, ([127, 0, 0, 1], 4_000).into(), 1);
    layout.groups = groups.into();
    let mut coordinator = Coordinator::of_client(layout, Arc::default());
    coordinator.routing().unique_ids = unique_ids;
    let (mut now, mut out) = (Time(1), Vec::new());
    coordinator.admit_reader(CLIENT, now);
    let events = Vec::from_iter((1..=groups).map(|at| Transfer::new(at.into(), at, 1)));
    let mut body = events.as_bytes().to_vec();
    batches::close(&mut body, 0, &[groups as u16], size_of::<Transfer>());
    let from = ClientConnectionId {
        place: 0,
        turn: 0,
        origin: 0,
    };
    let envelope = Envelope {
        cluster: 1,
        view: 0,
        release: Release::MAX,
        replica: 0,
    };
    let request = Request {
        parent: OF_LEDGER_CLIENT,
        client: CLIENT,
        session: 0,
        timestamp: 0,
        number: 1,
        operation: CREATE_TRANSFERS,
        latency: 0,
        checksum: 0,
    };
    coordinator.request(from, envelope, request, body.into(), now, &mut out);
    while out.len() <= (lost_tries * groups) as usize {
        now = now.plus(limits::PATIENCE_NS);
        coordinator.sweep(now);
        coordinator.tick(false, now, &mut out);
    }
    for effect in out.split_off(out.len() - groups as usize) {
        let Effect::Ask { head, body, .. } = effect else {
            panic!("the write is sent");
        };
        let reply = refusal(&head, &body).into();
        coordinator.answer(0, &head.reply(Status::Ok), reply, now, &mut out);
    }
    assert!(coordinator.requests.is_empty(), "the session has ended");
    coordinator.take_untouched(CLIENT)
}

/// Returns the answer of a group that does not know the request's session.
fn refusal(head: &RequestHead, body: &[u8]) -> Vec<u8> {
    let limits = Limits {
        accounts_max: 10,
        transfers_max: 10,
        ..Limits::default()
    };
    let mut group = with_sessions(GroupId(0), Ledger::new(limits).expect("small limits"));
    group.hooks_mut().raise(machine::levels::LEVEL_MAX);
    let sender = Asker {
        client: head.client,
        number: head.number,
    };
    let command = Command {
        index: Index(1),
        time: 1,
        operation: head.operation,
        payload: body,
    };
    let mut reply = Vec::new();
    group.apply_for(sender, command, &mut reply);
    reply
}

#[test]
fn a_write_in_a_forgotten_session_is_repeated_only_if_no_other_copy_may_have_been_executed() {
    for (groups, unique_ids) in [(1, UniqueIds::All), (2, UniqueIds::Names)] {
        let untouched = [0, 1].map(|lost| is_untouched(groups, unique_ids, lost));
        assert_eq!(untouched, [true, false], "{groups} groups");
    }
}

#[test]
fn a_write_whose_claim_is_refused_is_always_repeated() {
    assert!(
        [0, 1]
            .into_iter()
            .all(|lost| is_untouched(2, UniqueIds::All, lost))
    );
}
