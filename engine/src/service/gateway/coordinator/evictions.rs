//! Tests when a ledger client may repeat a write in a new session, after its group has forgotten the old
//! one.

use std::sync::Arc;

use ledger::Ledger;
use ledger::limits::Limits;
use ledger::transfer::Transfer;
use net::request::Status;
use net::tigerbeetle::message::{Envelope, Request};
use net::tigerbeetle::operation::CREATE_TRANSFERS;
use net::tigerbeetle::{Release, batches};
use raft::ids::{GroupId, Index, Time};
use raft::state_machine::{Asker, Command, StateMachine};
use zerocopy::IntoBytes;

use super::withdrawal::OF_LEDGER_CLIENT;
use super::{ClientConnectionId, Coordinator, Effect};
use crate::config::Layout;
use crate::service::gateway::{limits, with_sessions};

const CLIENT: u128 = 7;

/// Sends a write whose session is cached, and lets a group without that session answer it after this many
/// tries were lost. Returns whether the write counts as not executed.
fn is_untouched(lost_tries: usize) -> bool {
    let layout = Layout::single_node(1, ([127, 0, 0, 1], 4_000).into(), 1);
    let mut coordinator = Coordinator::of_client(layout, Arc::default());
    let (mut now, mut out) = (Time(1), Vec::new());
    coordinator.admit_reader(CLIENT, now);
    let mut body = Transfer::new(1, 1, 1).as_bytes().to_vec();
    batches::close(&mut body, 0, &[1], size_of::<Transfer>());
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
    while out.len() <= lost_tries {
        now = now.plus(limits::PATIENCE_NS);
        coordinator.sweep(now);
        coordinator.tick(false, now, &mut out);
    }
    let Some(Effect::Ask { head, body, .. }) = out.pop() else {
        panic!("the write is sent");
    };

    let limits = Limits {
        accounts_max: 10,
        transfers_max: 10,
        ..Limits::default()
    };
    let mut group = with_sessions(GroupId(0), Ledger::new(limits).expect("small limits"));
    group.raise(raft::levels::LEVEL_MAX);
    let sender = Asker {
        client: head.client,
        number: head.number,
    };
    let command = Command {
        index: Index(1),
        time: 1,
        operation: head.operation,
        payload: &body,
    };
    let mut reply = Vec::new();
    group.apply_for(sender, command, &mut reply);
    coordinator.answer(0, &head.reply(Status::Ok), reply.into(), now, &mut out);
    assert!(coordinator.requests.is_empty(), "the session has ended");
    coordinator.take_untouched(CLIENT)
}

#[test]
fn a_write_in_a_forgotten_session_is_repeated_only_if_no_other_copy_may_have_been_executed() {
    assert_eq!([0, 1].map(is_untouched), [true, false]);
}
