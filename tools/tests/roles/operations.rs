//! Sends every operation and every kind of frame with each role's certificate, and checks that other
//! clients notice nothing. The test reads the tables of operations, so a new operation is checked too.

use std::io::{ErrorKind, Read, Write};
use std::mem::offset_of;
use std::net::TcpStream;

use engine::access::{allows, core_operations};
use engine::members::Target;
use engine::{Account, Durability, Freshness, NodeId, Transfer, TransferFlags};
use ledger::audit::Audit;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::*;
use ledger::operations::{Body, OPERATIONS, Operation};
use ledger::transaction::{OpenFilter, Reserve, Resolve};
use net::demand::Demand;
use net::frame::{Codec, Kind};
use net::handshake::{Hello, Role};
use net::inspect::{InspectHead, Topic};
use net::limits::FrameLimits;
use net::outbound::Outbound;
use net::refusal::Refusal;
use net::request::{CORE, Status};
use net::session::SessionError;
use net::tls::credentials::Protocol;
use net::tls::name::{Holder, Label};
use net::tls::stream::Wire;
use net::transport::Outgoing;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use self::core_operations::*;
use super::*;
use crate::caller::{Caller, batch};
use crate::processes::until;

const HOLDERS: [&str; 3] = ["client victim", "client other", "auditor a"];
/// The client id of the session that nobody else may affect.
const VICTIM: u128 = 77;
/// The latest valid timestamp.
const FUTURE: u64 = i64::MAX as u64;
/// The nanoseconds by which timestamps may be ahead of the clock. They can run ahead because each of the two groups may
/// assign only every other nanosecond.
const LEAD_NS: u64 = 1_000_000;

/// A view of everything that other clients would notice.
struct Observer(ClientConnection);

impl Observer {
    /// Gives the victim a session in both groups, and a pending transfer in each.
    fn of(bank: &Bank) -> Self {
        let client = bank.client("client-victim");
        for ledger in [1, 2] {
            let (first, second) = (u128::from(10 * ledger), u128::from(10 * ledger + 1));
            let accounts = [first, second].map(|id| Account::new(id, ledger, 1));
            let created = client.create_accounts(&accounts).expect("room").wait();
            created.expect("answered");
            let pending = Transfer::new(first, ledger, 1).between(first, second);
            let created = client.create_transfers(&[pending.with_amount(1).pending(300)]);
            assert!(created.expect("room").wait().expect("answered")[0].is_created());
        }
        let mut victim = Self(bank.connect(&bank.tls("client-victim")));
        let mut head = RequestHead {
            client: VICTIM,
            ..head(0, REGISTER)
        };
        let verdict = victim.request(&head, &[]).1;
        let session = u32::read_from_bytes(&verdict[16..20]).expect("a verdict");
        (head.group, head.number) = (1, u64::from(session) << 32 | 1);
        head.operation = engine::gateway::once::CREATE_ACCOUNTS_ONCE;
        victim.request(&head, &batch(&[], 128));
        Self(bank.connect(&bank.tls("node-1")))
    }

    fn request(&mut self, head: &RequestHead, body: &[u8]) -> (ReplyHead, Bytes) {
        send(&mut self.0, head, body);
        let reply = receive(&mut self.0).expect("an answer");
        assert_eq!(reply.0.status, Status::Ok);
        reply
    }

    /// Returns the cluster's members, and for each group its term, its pending transfers and the
    /// victim's session. Panics if a group's time is ahead of the clock.
    fn look(&mut self, after: &str) -> String {
        let mut seen = format!("{:?}", self.request(&head(CORE, NODES), &[]).1);
        for group in [0, 1] {
            let (reply, audit) = self.request(&head(group, AUDIT), &[]);
            let audit = Audit::read_from_bytes(&audit).expect("an audit");
            let ahead = audit.timestamp.get().saturating_sub(SystemClock.wall());
            assert!(ahead < LEAD_NS, "{after}: the time is {ahead} ns ahead");
            let session = self
                .request(&head(group, SESSION_OF), &VICTIM.to_le_bytes())
                .1;
            assert!(!session.is_empty(), "{after}: the session is gone");
            seen += &format!(" {} {} {session:?}", reply.term, audit.pendings_open);
        }
        seen
    }

    /// Returns the number of entries in the logs of both groups.
    fn entries(&mut self) -> u64 {
        let of = |group| self.request(&head(group, GET_LIMITS), &[]).0.index;
        [0, 1].map(of).iter().sum()
    }
}

/// Returns valid bodies of a ledger operation, in which every timestamp lies far in the future.
pub(super) fn bodies(row: &Operation) -> Vec<Vec<u8>> {
    let (number, after) = ((1_u128 << 64).into(), FUTURE.into());
    let mut imported = Transfer::new(99, 1, 1).between(10, 11).with_amount(1);
    (imported.flags, imported.timestamp) = (TransferFlags::IMPORTED.0.into(), after);
    let reserve = Reserve {
        number,
        after,
        events: 1.into(),
        ..Reserve::default()
    };
    let resolve = Resolve {
        number,
        after,
        ..Resolve::default()
    };
    let special = match row.number {
        CREATE_TRANSFERS => Some(imported.as_bytes().to_vec()),
        RESERVE => Some([reserve.as_bytes(), imported.as_bytes()].concat()),
        RESOLVE | GET_TRANSACTION_STATES => Some(resolve.as_bytes().to_vec()),
        CLOSE_TIME | MARK_MOMENT => Some(FUTURE.to_le_bytes().to_vec()),
        ledger::instruction::operation::GET_POSTED_PAYMENTS => Some(vec![0; 16]),
        ledger::instruction::operation::LOOKUP_PAYMENTS => Some(number.as_bytes().to_vec()),
        ledger::instruction::operation::GET_CUT => Some(ledger::cut::candidates(FUTURE)),
        ledger::instruction::operation::GET_TRIAL_BALANCE => Some(vec![0; 32]),
        GET_RULES => Some(vec![0; 8]),
        GET_MARKED => Some(vec![0; size_of::<ledger::customers::MarkedFilter>()]),
        GET_TOTALS => Some(vec![0; size_of::<ledger::customers::TotalsFilter>()]),
        GET_TRAIL | GET_REFUSALS | ledger::instruction::operation::TRACE_PAYMENT => {
            Some(vec![0; 16])
        }
        GET_OPEN_TRANSACTIONS => Some(OpenFilter::default().as_bytes().to_vec()),
        _ => None,
    };
    let filled = match row.body {
        Body::Elements {
            elements_max: 0, ..
        } => Some(Vec::new()),
        Body::Elements { bytes, .. } | Body::Filter { bytes, .. } => Some(vec![0x7f; bytes]),
        // These operations are answered as busy while their field `after` is far in the future, so
        // clear that field.
        Body::Framed if matches!(row.number, RESERVE | RESOLVE) => {
            let mut body = special.clone().expect("listed above");
            body[offset_of!(Resolve, after)..][..8].fill(0);
            Some(body)
        }
        Body::Framed => None,
    };
    special.into_iter().chain(filled).collect()
}

/// Returns every operation's number with its bodies.
fn requests() -> Vec<(u8, Vec<Vec<u8>>)> {
    let mut all = Vec::new();
    for row in OPERATIONS {
        all.push((row.number, bodies(row)));
        if let (Some([once, reply]), Body::Elements { bytes, .. }) =
            (row.session_numbers(), row.body)
        {
            let batched = |body: &Vec<u8>| batch(body, bytes);
            let batches: Vec<Vec<u8>> = bodies(row).iter().map(batched).collect();
            let with_origin = batches.iter().map(|body| [body, &[9; 4][..]].concat());
            all.extend([(reply, with_origin.collect()), (once, batches)]);
        }
    }
    let target = Target {
        number: 9,
        level: net::handshake::LEVEL_MAX,
        voters: vec![NodeId(1), NodeId(2)],
        ..Target::default()
    };
    let mut command = u64::MAX.to_le_bytes().to_vec();
    target.encode(&mut command);
    for &number in RESERVED {
        let special = match number {
            SESSION_OF => VICTIM.to_le_bytes().to_vec(),
            ORDER => command.clone(),
            ENTRIES => 1_u128.to_le_bytes().to_vec(),
            _ => vec![9; 4],
        };
        all.push((number, vec![special, Vec::new()]));
    }
    all
}

/// Sends a request to each group, and with each freshness or durability option. Returns whether any
/// of them succeeded.
fn try_everywhere(bank: &Bank, tls: &Tls, operation: u8, body: &[u8]) -> bool {
    let demands = [
        Demand::Fresh(Freshness::Quorum),
        Demand::Fresh(Freshness::WithinMs(u32::MAX)),
        Demand::Durable(Durability::Copies(1)),
        Demand::Durable(Durability::CopyOn(u32::MAX)),
    ];
    let (mut connection, mut has_succeeded) = (bank.connect(tls), false);
    for group in [CORE, 0, 1]
        .into_iter()
        .chain(demands.map(|it| it.encode(1)))
    {
        let head = RequestHead {
            sent_at: FUTURE,
            client: VICTIM + 1,
            number: u64::MAX,
            ..head(group, operation)
        };
        send(&mut connection, &head, body);
        match receive(&mut connection) {
            Ok((reply, _)) => has_succeeded |= reply.status == Status::Ok,
            Err(ClientError::Session(SessionError::ToldOff(Refusal::NotAllowed(_)))) => break,
            Err(error) => panic!("operation {operation}: {error}"),
        }
    }
    has_succeeded
}

#[test]
fn no_operation_of_a_reader_or_a_client_changes_what_others_notice() {
    let bank = Bank::open(&HOLDERS, Security::default());
    let mut witness = Observer::of(&bank);
    let (before, requests) = (witness.look("nothing"), requests());
    for name in ["auditor-a", "client-other"] {
        let tls = bank.tls(name);
        let (holder, only_reads) = (tls.certificate().name.holder, name != "client-other");
        for (operation, bodies) in &requests {
            let (what, entries) = (format!("{name}, operation {operation}"), witness.entries());
            let succeeds = |body: &&Vec<u8>| try_everywhere(&bank, &tls, *operation, body);
            let is_members = name == "auditor-a" && *operation == ORDER;
            assert_eq!(
                bodies.iter().filter(succeeds).count() > 0,
                allows(&holder, *operation) || is_members,
                "{what}; a new operation may need a valid body in this file"
            );
            assert_eq!(witness.look(&what), before, "{what}");
            if only_reads && *operation != CLOSE_TIME {
                assert_eq!(witness.entries(), entries, "{what} wrote to the log");
            }
        }
        let mut others = (0..=u8::MAX).filter(|it| requests.iter().all(|known| known.0 != *it));
        assert!(!only_reads || others.all(|number| !allows(&holder, number)));
    }
    let region = Holder::Region(Label::new("de").expect("a name"));
    assert!((0..=u8::MAX).all(|number| !allows(&region, number)));
    // The auditor can still do its work.
    let mut filter = QueryFilter::new_zeroed();
    filter.limit = 10.into();
    let auditor = bank.client("auditor-a");
    let found = auditor.query_transfers(&filter);
    assert_eq!(found.expect("room").wait().expect("answered").len(), 2);
    assert!(
        bank.run_as("auditor-a", "cluster members")
            .contains("voter")
    );
}

/// Sends `count` requests without waiting, and returns how many of them were refused as busy.
fn flood(
    connection: &mut ClientConnection,
    count: u32,
    request: impl Fn(u32) -> (RequestHead, Vec<u8>),
) -> usize {
    for (head, body) in (1..=count).map(request) {
        send(connection, &head, &body);
    }
    let replies = (0..count).map(|_| receive(connection).expect("an answer").0.status);
    let refused = replies.filter(|status| *status != Status::Ok);
    (refused.inspect(|status| assert_eq!(*status, Status::Busy))).count()
}

#[test]
fn floods_hurt_only_the_holder_that_sends_them() {
    use engine::gateway::once::{CREATE_ACCOUNTS_ONCE, CREATE_ACCOUNTS_TOLD};

    let bank = Bank::open(&HOLDERS, Security::default());
    let mut witness = Observer::of(&bank);
    let before = witness.look("nothing");
    let [mut auditor, mut other] =
        ["auditor-a", "client-other"].map(|it| bank.connect(&bank.tls(it)));
    // Each request claims a different client id and client identity, and the highest session number.
    let claiming = |group, operation, body: Vec<u8>, has_origin: bool| {
        move |at: u32| {
            let head = RequestHead {
                client: u128::from(operation) << 64 | u128::from(at),
                number: u64::MAX,
                ..head(group, operation)
            };
            let origin = &at.to_le_bytes()[..4 * usize::from(has_origin)];
            (head, [&body, origin].concat())
        }
    };
    let register = claiming(0, REGISTER, Vec::new(), true);
    let entries = witness.entries();
    assert_eq!(flood(&mut auditor, 300, &register), 0);
    assert_eq!(witness.entries(), entries);
    until("registrations are limited", || {
        flood(&mut other, 500, &register) > 0
    });
    let reply = claiming(1, CREATE_ACCOUNTS_TOLD, batch(&[], 128), true);
    flood(&mut other, 600, reply);
    let once = claiming(1, CREATE_ACCOUNTS_ONCE, batch(&[], 128), false);
    flood(&mut other, 300, once);
    let close = claiming(0, CLOSE_TIME, FUTURE.to_le_bytes().to_vec(), false);
    until("an auditor's entries are limited", || {
        flood(&mut auditor, 400, &close) > 0
    });
    assert_eq!(witness.look("floods"), before);
    let post = [Transfer::new(2, 1, 1).posting(10)];
    let victim = bank.client("client-victim");
    let posted = victim.create_transfers(&post);
    assert!(posted.expect("room").wait().expect("a new session works")[0].is_created());

    // A node's certificate may move a group's time one second ahead of the clock, but repeated
    // requests must not move it further.
    flood(&mut witness.0, 100, &close);
    for _ in 0..5 {
        let time = witness
            .request(&head(0, CLOSE_TIME), &FUTURE.to_le_bytes())
            .1;
        let time = u64::read_from_bytes(&time).expect("a timestamp");
        assert!(time < SystemClock.wall() + 1_000_000_000 + LEAD_NS);
    }
}

/// Sends bytes to a port over TLS, and returns the connection.
fn sent_to(address: SocketAddr, tls: &Tls, protocol: Protocol, bytes: &[u8]) -> Wire<TcpStream> {
    let stream = TcpStream::connect(address).expect("the port is open");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let mut wire = Wire::dialled(stream, tls.credentials(), protocol).expect("good certificates");
    while wire.is_greeting() {
        wire.greet().expect("the node is trusted");
    }
    // The node may have refused the certificate already.
    let _ = wire.write_all(bytes);
    wire
}

/// Waits until the node ends the connection, and returns what it sent.
fn until_closed(mut wire: Wire<TcpStream>) -> Vec<u8> {
    let mut received = Vec::new();
    let ended = wire
        .read_to_end(&mut received)
        .map_err(|error| error.kind());
    assert_ne!(ended, Err(ErrorKind::WouldBlock), "it stays open");
    received
}

fn encoded(frames: Vec<Outgoing>) -> Vec<u8> {
    let mut outbound = Outbound::new(CLUSTER, FrameLimits::CLIENT, 4 << 20, 16);
    let mut bytes = Vec::new();
    for frame in frames {
        outbound.push(frame).expect("the queue has room");
    }
    while !outbound.is_empty() {
        let chunk = outbound.next_chunk().to_vec();
        outbound.wrote(chunk.len());
        bytes.extend(chunk);
    }
    bytes
}

#[test]
fn no_other_frame_and_no_other_port_lets_a_role_do_more() {
    let bank = Bank::open(&HOLDERS, Security::default());
    let mut witness = Observer::of(&bank);
    let before = witness.look("nothing");
    let hello = Hello::from_client(CLUSTER, Codec::None);
    let as_peer = Hello {
        role: Role::Peer,
        cores: 1,
        expected: 1,
        node: 2,
        ..hello
    };
    // The sender's restrictions must apply to this request, although the node closes the connection
    // right after it.
    let close_time = Outgoing {
        bulk: vec![Bytes::copy_from_slice(&FUTURE.to_le_bytes())],
        bulk_crc: crc(&FUTURE.to_le_bytes()),
        ..Outgoing::bare(Kind::REQUEST, &head(0, CLOSE_TIME).encode())
    };
    let mut caller = Caller::connect(bank.gateway(), 5);
    caller.envelope.cluster = CLUSTER.into();
    let register = caller.bytes_of(0, net::tigerbeetle::operation::REGISTER, &[0; 256]);
    for name in ["auditor-a", "client-other", "operator-admin"] {
        let tls = bank.tls(name);
        let to_core = |frames| sent_to(bank.address(), &tls, Protocol::Quorate, &encoded(frames));
        for kind in Kind::HELLO..=Kind::PART + 1 {
            let frame = Outgoing::bare(kind, &[0x7f; 48]);
            until_closed(to_core(vec![hello.encode(), close_time.clone(), frame]));
        }
        until_closed(to_core(vec![as_peer.encode()]));
        for topic in [
            Topic::Status,
            Topic::Histograms,
            Topic::Layout,
            Topic::Digests,
            Topic::Busiest,
        ] {
            let (mut connection, id, argument) = (bank.connect(&tls), 1, u64::MAX);
            let requested = connection.ask(&InspectHead {
                id,
                topic,
                argument,
            });
            requested.expect("the connection is open");
            let is_allowed = match topic {
                Topic::Busiest => name == "auditor-a",
                _ => name != "client-other" || topic == Topic::Layout,
            };
            assert_eq!(connection.receive(TIMEOUT).is_ok(), is_allowed, "{name}");
        }
        let mut wire = sent_to(bank.gateway(), &tls, Protocol::TigerBeetle, &register);
        if name == "client-other" {
            wire.read_exact(&mut [0; 256]).expect("a reply");
            let session = witness
                .request(&head(0, SESSION_OF), &5_u128.to_le_bytes())
                .1;
            assert_eq!(session[11] >> 4, 0xF, "its origin is its certificate");
        } else {
            assert_eq!(until_closed(wire), [0; 0], "{name} at the gateway");
        }
        assert_eq!(witness.look(name), before, "{name}");
    }
}
