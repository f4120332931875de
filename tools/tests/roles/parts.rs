//! Tests that single components keep senders apart: a state machine other than the ledger, the sessions
//! and the gateway's coordinator.

use std::sync::Arc;

use engine::coordinator::{ClientConnectionId, Coordinator, Effect};
use engine::gateway::once::CREATE_ACCOUNTS_ONCE;
use engine::{
    Account, Admission, Asker, Client, Command, FormatOptions, GroupId, Node, Refusal, StateMachine,
};
use ledger::instruction::operation::LOOKUP_ACCOUNTS;
use machine::ids::{Index, Time};
use machine::sender::Sender;
use net::request::Status;
use net::tigerbeetle::Release;
use net::tigerbeetle::message::{Announced, Envelope, Message, Ping, Request};
use net::tigerbeetle::operation::REGISTER;
use net::tigerbeetle::reader::Reader;
use zerocopy::IntoBytes;

use super::*;
use crate::caller::batch;

/// A state machine for which every operation is a write that counts up.
struct Counter(u8);

impl StateMachine for Counter {
    fn admit(&self, _: u8, _: &[u8]) -> Result<Admission, Refusal> {
        Ok(Admission::Write)
    }

    fn apply(&mut self, _: Command<'_>, reply: &mut Vec<u8>) {
        self.0 += 1;
        reply.push(self.0);
    }

    fn query(&self, _: u8, _: &[u8], _: &mut Vec<u8>) {}

    fn digest(&self) -> u128 {
        self.0.into()
    }
}

#[test]
fn an_auditor_cannot_write_to_another_state_machine_by_the_number_of_a_read() {
    let base = certificates(&["client a", "auditor a"]);
    let tls = |holder| Tls::open(&base.path().join("tls").join(holder)).expect("good files");
    let (dir, mut layout) = (
        base.path().join("n"),
        Layout::new(CLUSTER, free_nodes(1, 1), 1, 1),
    );
    layout.segment_bytes = 4 << 20;
    engine::format(&dir, &FormatOptions::new(layout.clone(), 1)).expect("a new folder");
    let node = Node::builder(dir).security(Security::default().with_tls(tls("node-1")));
    let _node = node.start(|_, _| Counter(0)).expect("it starts");
    let query = |holder| {
        let mut client = Client::new(layout.clone(), 1).with_tls(tls(holder));
        client.set_patience(TIMEOUT);
        client.request(GroupId(0), LOOKUP_ACCOUNTS, Vec::new()).ok()
    };
    let counts = ["client-a", "auditor-a", "client-a"].map(query);
    assert_eq!(
        counts.map(|count| Some(count?[0])),
        [Some(1), None, Some(2)]
    );
}

#[test]
fn a_ledger_client_with_a_certificate_is_still_told_of_a_full_table() {
    let limits = ledger::limits::Limits {
        accounts_max: 1,
        ..Default::default()
    };
    let ledger = ledger::Ledger::new(limits).expect("valid limits");
    let mut sessions = engine::gateway::with_sessions(GroupId(1), ledger);
    let accounts = [1, 2].map(|id| Account::new(id, 1, 1));
    let (sender, body) = (Sender::new(7, false, 0), batch(accounts.as_bytes(), 128));
    sessions.hooks_mut().raise(net::handshake::LEVEL_MAX);
    let confined = sessions
        .hooks()
        .admitting
        .confine(sender, CREATE_ACCOUNTS_ONCE, &body);
    let (operation, payload) = confined.expect("it gets an origin");
    assert_eq!(
        sessions
            .hooks()
            .admitting
            .confine(sender, operation, &payload),
        None
    );
    let requester = Asker {
        client: 1,
        number: 1 << 32 | 1,
    };
    let of_gateway = [&body, &0xF000_0007_u32.to_le_bytes()[..]].concat();
    assert_eq!(
        machine::hooks::admit_for(&sessions, requester, operation, &of_gateway),
        Err(Refusal::Full)
    );
    let command = Command {
        index: Index(1),
        time: 1,
        operation,
        payload: &payload,
    };
    sessions.apply_for(requester, command, &mut Vec::new());
    assert!(sessions.inner().account(1).is_some(), "it did not wait");
}

#[test]
fn a_reply_has_its_own_clients_spelling_of_the_cluster_number() {
    let wide = u128::MAX - 5;
    let narrow = engine::config::cluster_number(wide);
    let layout = Layout::new(narrow, free_nodes(1, 1), 1, 1);
    let (mut coordinator, mut effects) = (Coordinator::new(layout, 0, Arc::default()), Vec::new());
    let register = Message::Request(Request {
        parent: 0,
        client: 1,
        session: 0,
        timestamp: 0,
        number: 0,
        operation: REGISTER,
        latency: 0,
        checksum: 0,
    });
    let ping = Message::Ping(Ping {
        client: 2,
        sent_at: 0,
        session: 0,
    });
    for (position, cluster, message, body) in [
        (0, wide, register, &[0; 256][..]),
        (1, narrow.into(), ping, &[]),
    ] {
        let envelope = Envelope {
            cluster,
            view: 0,
            release: Release::MAX,
            replica: 0,
        };
        let bytes = [&message.encode(&envelope, body)[..], body].concat();
        let mut reader = Reader::default();
        reader.space()[..bytes.len()].copy_from_slice(&bytes);
        reader.filled(bytes.len());
        let frame = reader.next_frame().expect("valid").expect("complete");
        let (turn, origin) = (position.into(), 1);
        let connection = ClientConnectionId {
            place: position,
            turn,
            origin,
        };
        coordinator.message(connection, frame, Time(1), &mut effects);
    }
    let Effect::Ask { head, .. } = effects.remove(0) else {
        panic!("group 0 is not asked");
    };
    // The session's reply header has the index 1, the time 1, the session 1 and the outcome "done".
    let verdict = [1_u64; 3].as_bytes().to_vec().into();
    coordinator.answer(0, &head.reply(Status::Ok), verdict, Time(2), &mut effects);
    let cluster_of = |effect: &Effect| match effect {
        Effect::Say { header, .. } => Announced::parse(header).expect("valid").envelope.cluster,
        other => panic!("{other:?}"),
    };
    assert_eq!(
        Vec::from_iter(effects.iter().map(cluster_of)),
        [narrow.into(), wide]
    );
}
