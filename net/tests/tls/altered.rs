//! Tests of TLS streams whose bytes are altered or split in transit.
//!
//! Altered data must never be delivered, and nothing may panic.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::ErrorKind;

use net::tls::credentials::Protocol;
use net::tls::stream::{Socket, Wire};
use proptest::prelude::*;

use super::*;
use crate::world::cases;

/// A socket in memory.
#[derive(Default)]
pub(super) struct Pipe {
    pub(super) came: VecDeque<u8>,
    pub(super) left: Vec<u8>,
}

impl Read for Pipe {
    fn read(&mut self, space: &mut [u8]) -> std::io::Result<usize> {
        match self.came.read(space)? {
            0 => Err(ErrorKind::WouldBlock.into()),
            count => Ok(count),
        }
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.left.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Socket for Pipe {
    fn peek(&self, space: &mut [u8]) -> std::io::Result<usize> {
        let count = space.len().min(self.came.len());
        let there = self.came.iter();
        space
            .iter_mut()
            .zip(there)
            .for_each(|(to, from)| *to = *from);
        match count {
            0 => Err(ErrorKind::WouldBlock.into()),
            count => Ok(count),
        }
    }
}

/// Sends `bytes` bytes from a client to a node, and returns how many arrive. The stream is split
/// into pieces of `cut` bytes, and its byte at offset `at` is XORed with `flip`.
fn arrived(
    node: &Reception,
    client: &wrong::Shown,
    at: usize,
    flip: u8,
    cut: usize,
    bytes: usize,
) -> usize {
    let mut wire = Wire::accepted(Pipe::default(), Some(node), Protocol::Quorate);
    let mut tls = wrong::greeting(Some(client.clone()));
    let (mut passed, mut given, mut taken) = (0, false, 0);
    let mut space = vec![0; 10_000];
    loop {
        if !tls.is_handshaking() && !std::mem::replace(&mut given, true) {
            tls.writer()
                .write_all(&vec![7; bytes])
                .expect("there is room");
        }
        let mut flight = Vec::new();
        while tls.wants_write() {
            tls.write_tls(&mut flight).expect("memory takes it");
        }
        if flight.is_empty() {
            return taken;
        }
        for piece in flight.chunks_mut(cut) {
            if let Some(byte) = at.checked_sub(passed).and_then(|at| piece.get_mut(at)) {
                *byte ^= flip;
            }
            passed += piece.len();
            wire.socket_mut().came.extend(&*piece);
            loop {
                match wire.read(&mut space) {
                    Ok(0) => return taken,
                    Ok(count) => {
                        assert!(space[..count].iter().all(|byte| *byte == 7));
                        taken += count;
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(_) => return taken,
                }
            }
        }
        let answer = std::mem::take(&mut wire.socket_mut().left);
        let mut answer = &answer[..];
        while !answer.is_empty() {
            tls.read_tls(&mut answer).expect("memory gives it");
            if tls.process_new_packets().is_err() {
                return taken;
            }
        }
    }
}

#[test]
fn bytes_that_are_altered_on_the_way_never_arrive() {
    const BYTES: usize = 40_000;
    let authorities = Authorities::new();
    let node = Reception {
        credentials: authorities.credentials("node/1"),
        takes_plain: false,
    };
    let client = authorities.clients.sign(&Wish::holder("client/a"));
    let good = |cut| arrived(&node, &client, 0, 0, cut, BYTES);
    assert_eq!([1 << 20, 1000, 7].map(good), [BYTES; 3]);
    let config = cases(400);
    let (begun, whole) = (Cell::new(0), Cell::new(0));
    // Alter a byte of the handshake in half of the cases.
    let offsets = prop_oneof![0..1500_usize, 0..BYTES];
    let altered = (
        offsets,
        1..=255_u8,
        prop_oneof![1..100_usize, Just(1 << 20)],
    );
    proptest::test_runner::TestRunner::new(config)
        .run(&altered, |(at, flip, cut)| {
            let taken = arrived(&node, &client, at, flip, cut, BYTES);
            begun.set(begun.get() + usize::from(taken > 0));
            whole.set(whole.get() + usize::from(taken == BYTES));
            Ok(())
        })
        .expect("no case fails");
    assert!(begun.get() > 50, "some are altered behind good bytes");
    // A few alterations are harmless, because TLS does not check the version in the headers of the
    // first handshake records.
    assert!(whole.get() < 8, "{whole:?}");
}

/// Puts the client's pending bytes into the node's socket.
pub(super) fn deliver(wire: &mut Wire<Pipe>, tls: &mut rustls::ClientConnection) {
    while tls.wants_write() {
        let socket = &mut wire.socket_mut().came;
        tls.write_tls(socket).expect("memory takes it");
    }
}

/// Passes the client's pending bytes to the node and the node's answer back, and returns the result
/// of the node's read.
pub(super) fn carry(
    wire: &mut Wire<Pipe>,
    tls: &mut rustls::ClientConnection,
) -> std::io::Result<usize> {
    deliver(wire, tls);
    let read = wire.read(&mut [0; 100]);
    let answer = std::mem::take(&mut wire.socket_mut().left);
    let mut answer = &answer[..];
    while !answer.is_empty() {
        tls.read_tls(&mut answer).expect("memory gives it");
        tls.process_new_packets().expect("the node is sound");
    }
    read
}

pub(super) fn is_waiting(read: &std::io::Result<usize>) -> bool {
    matches!(read, Err(error) if error.kind() == ErrorKind::WouldBlock)
}

/// Returns the node's side and the client's side of a connection after the TLS handshake.
/// `change` adjusts the client's configuration.
pub(super) fn greeted(
    change: impl FnOnce(&mut rustls::ClientConfig),
) -> (Wire<Pipe>, rustls::ClientConnection) {
    let authorities = Authorities::new();
    let node = Reception {
        credentials: authorities.credentials("node/1"),
        takes_plain: false,
    };
    let client = authorities.clients.sign(&Wish::holder("client/a"));
    let mut wire = Wire::accepted(Pipe::default(), Some(&node), Protocol::Quorate);
    let mut config = wrong::config(Some(client));
    change(&mut config);
    let name = "any".try_into().expect("a name");
    let mut tls = rustls::ClientConnection::new(Arc::new(config), name).expect("a client");
    while tls.is_handshaking() || tls.wants_write() {
        assert!(is_waiting(&carry(&mut wire, &mut tls)));
    }
    (wire, tls)
}

#[test]
fn requests_for_new_keys_are_answered_once_and_cannot_go_on_for_ever() {
    let (mut wire, mut tls) = greeted(|_| ());
    let mut request_keys = |count: usize, wire: &mut Wire<Pipe>| {
        (0..count).for_each(|_| tls.refresh_traffic_keys().expect("TLS 1.3"));
        deliver(wire, &mut tls);
        wire.read(&mut [0; 100])
    };
    assert!(is_waiting(&request_keys(20, &mut wire)));
    assert_eq!(wire.write(b"x").expect("it is open"), 1);
    let answered = wire.socket_mut().left.len();
    assert!(answered < 100, "{answered} bytes: one answer and one byte");
    let read = request_keys(40, &mut wire);
    assert!(read.is_err() && !is_waiting(&read));
}

#[test]
fn a_goodbye_ends_the_connection_at_once() {
    let (mut wire, mut tls) = greeted(|_| ());
    tls.send_close_notify();
    assert_eq!(carry(&mut wire, &mut tls).expect("an end"), 0);
}

#[test]
fn who_sends_on_after_a_fault_does_not_keep_the_core() {
    let (mut wire, _) = greeted(|_| ());
    wire.socket_mut().came.extend(vec![1; 8 * MIB]);
    assert!(wire.read(&mut [0; 100]).is_err());
    assert_eq!(wire.read(&mut [0; 100]).expect("an end"), 0);
    assert!(wire.socket().came.len() > 4 * MIB);
}

#[test]
fn session_tickets_of_a_foreign_server_are_passed_over() {
    let authorities = Authorities::new();
    let files = authorities.files("node/1");
    let chain = vec![PemObject::from_pem_slice(&files.certificate).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_slice(&files.key).expect("a key");
    let provider = Arc::new(net::tls::crypto_provider());
    let config =
        rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config
        .expect("TLS 1.3")
        .with_no_client_auth()
        .with_single_cert(chain, key);
    let mut server =
        rustls::ServerConnection::new(Arc::new(config.expect("they fit"))).expect("a server");
    server
        .writer()
        .write_all(b"hello")
        .expect("memory takes it");
    let client = authorities.credentials("client/a");
    let mut wire = Wire::dialled(Pipe::default(), &client, Protocol::Quorate).expect("a client");
    while server.is_handshaking() {
        assert!(is_waiting(&wire.read(&mut [0; 100])));
        let flight = std::mem::take(&mut wire.socket_mut().left);
        assert!(server.read_tls(&mut &flight[..]).expect("memory gives it") > 0);
        server.process_new_packets().expect("the client is sound");
        while server.wants_write() {
            server
                .write_tls(&mut wire.socket_mut().came)
                .expect("memory takes it");
        }
    }
    assert!(
        wire.socket().came.len() > 100,
        "tickets come before the data"
    );
    assert_eq!(wire.read(&mut [0; 100]).expect("the data"), 5);
}
