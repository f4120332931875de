//! Tests of TLS over real loopback sockets: which connections are accepted, why others are refused,
//! and that no plaintext is visible.

mod altered;
mod chains;
mod records;
mod renewed;
mod revoked;
mod wrong;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use bytes::Bytes;
use net::checksum::crc;
use net::client::{ClientConnection, ClientError, ClientOptions};
use net::connection::End;
use net::inspect::{InspectHead, Topic};
use net::limits::MIB;
use net::refusal::Refusal;
use net::request::RequestHead;
use net::tls::credentials::{Credentials, CredentialsError, Files};
use net::tls::fault::Fault;
use net::tls::name::{Holder, Label};
use net::tls::stream::Reception;
use net::transport::tcp::TcpTransport;
use net::transport::{Event, Transport};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use crate::authority::{Authorities, Wish};
use crate::sockets::{Nodes, TIMEOUT, clock, refusal_of, serve_on};
use crate::world::{CLUSTER, bulk, check_envelope, envelope};

/// The code of a read-only operation. `WRITES` is the code of one that changes state.
const READS: u8 = 1;
const WRITES: u8 = 2;

fn allows(holder: &Holder, operation: u8) -> bool {
    match holder {
        Holder::Node(_) | Holder::Client(_) => true,
        Holder::Auditor(_) => operation == READS,
        Holder::Operator(_) | Holder::Region(_) => false,
    }
}

fn secured(
    transport: TcpTransport,
    credentials: &Arc<Credentials>,
    takes_plain: bool,
) -> TcpTransport {
    let credentials = Arc::clone(credentials);
    let reception = Reception {
        credentials,
        takes_plain,
    };
    transport.secured(reception, allows)
}

/// Starts a single node with TLS and a valid certificate.
fn node(authorities: &Authorities, takes_plain: bool) -> Nodes {
    let credentials = authorities.credentials("node/1");
    Nodes::start_as(
        1,
        |_| (),
        |_, transport| secured(transport, &credentials, takes_plain),
    )
}

/// Starts a node for each of these credentials, and waits until the first two are connected.
fn connected_nodes(shown: &[Arc<Credentials>]) -> Nodes {
    let secure = |node: u32, transport| secured(transport, &shown[node as usize - 1], false);
    let mut nodes = Nodes::start_as(shown.len() as u32, |_| (), secure);
    nodes.until_pair_is_open();
    nodes
}

fn options() -> ClientOptions {
    ClientOptions {
        timeout: TIMEOUT,
        clock,
        ..ClientOptions::new(CLUSTER)
    }
}

fn echo_request(
    connection: &mut ClientConnection,
    operation: u8,
    body: Bytes,
) -> Result<Bytes, ClientError> {
    let head = RequestHead {
        id: 1,
        operation,
        ..RequestHead::default()
    };
    connection.send(&head, std::slice::from_ref(&body), crc(&body))?;
    Ok(connection.receive(TIMEOUT)?.bulk)
}

fn reasons(node: &mut TcpTransport) -> Vec<String> {
    std::iter::from_fn(|| node.next_ended())
        .map(|ended| ended.to_string())
        .collect()
}

#[test]
fn peers_speak_over_tls_and_a_node_has_one_certificate_alone() {
    let authorities = Authorities::new();
    // Node 3 has stolen the certificate of node 2.
    let shown = ["node/1", "node/2", "node/2"].map(|holder| authorities.credentials(holder));
    let mut nodes = connected_nodes(&shown);
    nodes.events.clear();
    let sizes = [0, 100, 5000, 65_400, 300_000, MIB, 3 * MIB];
    for (at, to) in [(0, 2), (1, 1)] {
        for (sequence, size) in (1..).zip(sizes) {
            let connection = nodes.peer(at, to).expect("open");
            let sent = nodes.transports[at].send(connection, envelope(sequence, size));
            assert_eq!(sent, Ok(()));
        }
    }
    let mut newest = [0; 3];
    nodes.until("all arrived", |nodes| {
        for (at, event) in std::mem::take(&mut nodes.events) {
            if let Event::Received(_, frame) = event {
                newest[at] += 1;
                assert_eq!(check_envelope(&frame), newest[at]);
            }
        }
        newest[..2] == [sizes.len() as u64; 2]
    });
    nodes.until("the thief is found out", |nodes| {
        let refused = |node: &TcpTransport| node.counters().refused_for(Refusal::NotThatNode(3));
        refused(&nodes.transports[0]) > 0
    });
    assert_eq!((nodes.peer(0, 3), nodes.peer(1, 3)), (None, None));
}

/// Relays bytes between one client and a node, and returns all bytes that passed in either
/// direction.
fn relay(listener: &TcpListener, to: SocketAddr) -> Vec<u8> {
    let (client, _) = listener.accept().expect("the client comes");
    let node = TcpStream::connect(to).expect("the node listens");
    let pass = |mut from: TcpStream, mut to: TcpStream| {
        let (mut seen, mut bytes) = (Vec::new(), vec![0; 1 << 16]);
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            seen.extend_from_slice(&bytes[..count]);
            if to.write_all(&bytes[..count]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(std::net::Shutdown::Write);
        seen
    };
    let clone = |stream: &TcpStream| stream.try_clone().expect("a descriptor");
    let (back, forth) = ((clone(&node), clone(&client)), (client, node));
    std::thread::scope(|scope| {
        let thread = scope.spawn(move || pass(back.0, back.1));
        let mut seen = pass(forth.0, forth.1);
        seen.extend(thread.join().expect("it only copies"));
        seen
    })
}

#[test]
fn known_bytes_do_not_show_on_the_wire() {
    let authorities = Authorities::new();
    let known = b"4900978 owes 1234567890";
    for is_secured in [true, false] {
        let credentials = authorities.credentials("client/payments");
        let (seen, node) = serve_on(node(&authorities, true), |address| {
            let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
            let at = listener.local_addr().expect("it listens");
            std::thread::scope(|scope| {
                let relay = scope.spawn(move || relay(&listener, address));
                let connection = match is_secured {
                    true => ClientConnection::connect_secured(at, options(), &credentials),
                    false => ClientConnection::connect_with(at, options()),
                };
                let mut connection = connection.expect("the node answers");
                for body in [Bytes::from_static(known), bulk(3, MIB)] {
                    let answer = echo_request(&mut connection, WRITES, body.clone());
                    assert_eq!(answer.expect("an echo"), body);
                }
                drop(connection);
                relay.join().expect("it only copies")
            })
        });
        let shows = seen.windows(known.len()).any(|window| window == known);
        assert_eq!(
            shows, !is_secured,
            "a plain wire shows them, so the test can see"
        );
        drop(node);
    }
}

#[test]
fn a_client_takes_no_wrong_node() {
    let (authorities, others) = (Authorities::new(), Authorities::new());
    let client = authorities.credentials("client/payments");
    let foreign = Files {
        clients: authorities.clients.pem(),
        ..others.files("node/1")
    };
    let (certificate, key) = authorities.nodes.sign(&Wish {
        years: (2020, 2021),
        ..Wish::holder("node/1")
    });
    let old = Files {
        certificate,
        key,
        ..authorities.files("node/1")
    };
    let node = Holder::Node(1);
    let posing = Holder::Client(Label::new("posing").expect("a name"));
    let cases = [
        (foreign, Fault::UnknownAuthority(node)),
        (old, Fault::Expired(node, 1_609_459_201)),
        (authorities.files("client/posing"), Fault::NotANode(posing)),
    ];
    for (files, expected) in cases {
        let shown = Arc::new(Credentials::new(&files).expect("they fit together"));
        let nodes = Nodes::start_as(1, |_| (), |_, transport| secured(transport, &shown, false));
        let (refused, _) = serve_on(nodes, |address| {
            ClientConnection::connect_secured(address, options(), &client).map(drop)
        });
        match refused {
            Err(ClientError::Io(error)) => assert_eq!(Fault::of(&error), Some(expected)),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_certificate_allows_what_its_role_may() {
    let authorities = Authorities::new();
    let status = InspectHead {
        id: 1,
        topic: Topic::Status,
        argument: 0,
    };
    let cases = [
        ("client/a", WRITES, None),
        ("node/1", WRITES, None),
        ("auditor/a", READS, None),
        ("auditor/a", WRITES, Some(Refusal::NotAllowed(2))),
        ("operator/a", READS, Some(Refusal::NotAllowed(3))),
    ];
    let ((), mut node) = serve_on(node(&authorities, false), |address| {
        let connect = |holder: &str| {
            let credentials = authorities.credentials(holder);
            ClientConnection::connect_secured(address, options(), &credentials)
                .expect("a good certificate")
        };
        for (holder, operation, refusal) in cases {
            let answer = echo_request(&mut connect(holder), operation, bulk(1, 100));
            assert_eq!(
                answer.err().map(refusal_of),
                refusal,
                "{holder} {operation}"
            );
        }
        let mut client = connect("client/a");
        client.ask(&status).expect("it leaves");
        let refused = client
            .receive(TIMEOUT)
            .expect_err("clients do not look into nodes");
        assert_eq!(refusal_of(refused), Refusal::NotAllowed(1));
    });
    let reasons = reasons(&mut node);
    assert_eq!(reasons.len(), 3);
    let first =
        "connection from 127.0.0.1 (auditor/a) refused: an auditor's certificate only reads";
    assert_eq!(reasons[0], first);
}

#[test]
fn who_does_not_speak_tls_is_told_and_taken_only_if_that_is_meant() {
    let authorities = Authorities::new();
    let connect = |address| ClientConnection::connect_with(address, options()).map(drop);
    let (refused, _) = serve_on(node(&authorities, false), connect);
    assert_eq!(refused.map_err(refusal_of), Err(Refusal::TlsNeeded));
    let (taken, _) = serve_on(node(&authorities, true), connect);
    taken.expect("both are taken during the change");
    let credentials = authorities.credentials("client/a");
    let plain = Nodes::start_as(1, |_| (), |_, transport| transport);
    let (refused, _) = serve_on(plain, |address| {
        ClientConnection::connect_secured(address, options(), &credentials).map(drop)
    });
    match refused {
        Err(ClientError::Io(error)) => assert_eq!(Fault::of(&error), Some(Fault::NotTls)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn nodes_change_over_one_by_one() {
    let authorities = Authorities::new();
    let shown = ["node/1", "node/2", "node/3"].map(|holder| authorities.credentials(holder));
    // Node 2 does not use TLS yet.
    let mut nodes = Nodes::start_as(
        3,
        |_| (),
        |node, transport| match node {
            2 => transport,
            _ => secured(transport, &shown[node as usize - 1], true),
        },
    );
    nodes.until("all open", |nodes| {
        let others = |at| {
            [1, 2, 3]
                .into_iter()
                .filter(move |&node| node != at as u32 + 1)
        };
        (0..3).all(|at| others(at).all(|node| nodes.peer(at, node).is_some()))
    });
    let tally = |node: usize| (shown[node].tally().secured(), shown[node].tally().plain());
    assert_eq!((tally(0), tally(2)), ((1, 1), (1, 1)));
}

#[test]
fn who_never_finishes_the_handshake_loses_its_place() {
    let authorities = Authorities::new();
    let credentials = authorities.credentials("node/1");
    let mut nodes = Nodes::start_as(
        1,
        |config| config.limits.handshake_timeout_ns = 1_000_000,
        |_, transport| secured(transport, &credentials, false),
    );
    let address = nodes.transports[0].local_addr();
    let mut stream = TcpStream::connect(address).expect("the node listens");
    // Send only the beginning of a ClientHello record.
    stream
        .write_all(&[22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3])
        .expect("it is taken");
    nodes.until("it is cut off", |nodes| {
        nodes.transports[0].is_quiet() && nodes.transports[0].counters().accepted == 1
    });
    let ended = nodes.transports[0].next_ended().map(|ended| ended.why);
    assert_eq!(ended, Some(End::Refused(Refusal::TooSlow)));
}

#[test]
fn no_secret_shows_in_debug_output() {
    let authorities = Authorities::new();
    let files = authorities.files("node/1");
    let key = String::from_utf8(files.key.clone()).expect("PEM");
    let line = key.lines().nth(1).expect("a key has a body");
    let bytes = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key");
    // Take part of the private key itself, which follows the algorithm identifiers in the encoding.
    let secret = &bytes.secret_der()[40..60];
    let credentials = Credentials::new(&files).expect("good files");
    let shown = format!("{files:?} {credentials:?}");
    let as_list = format!("{secret:?}");
    let as_list = as_list.trim_matches(['[', ']']);
    let as_hex = hex::encode(secret);
    for secret in [line, as_list, &as_hex] {
        assert!(!shown.contains(secret), "{shown}");
    }
}
