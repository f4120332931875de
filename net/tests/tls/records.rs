//! Tests of the record layer against RFC 8446, with records that no TLS library would send.
//!
//! The test derives the client's keys itself from the logged traffic secret (section 7), and rustls
//! reads the node's answers.

use std::sync::Mutex;

use net::tls::stream::Wire;
use ring::{aead, hkdf};
use rustls::AlertDescription;

use super::altered::{Pipe, greeted, is_waiting};
use super::*;
use crate::world::{bytes_of, client_hello, request_frame};

const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const DATA: u8 = 23;
const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];

#[derive(Debug, Default)]
struct Secret(Mutex<Vec<u8>>);

impl rustls::KeyLog for Secret {
    fn log(&self, label: &str, _: &[u8], secret: &[u8]) {
        if label == "CLIENT_TRAFFIC_SECRET_0" {
            *self.0.lock().expect("one thread") = secret.to_vec();
        }
    }
}

/// HKDF-Expand-Label with SHA-384 and no context, for at most 48 bytes.
fn expand(secret: &[u8], label: &str, length: u8) -> Vec<u8> {
    let label = format!("tls13 {label}");
    let info = [&[0, length, label.len() as u8][..], label.as_bytes(), &[0]];
    let secret = hkdf::Prk::new_less_safe(hkdf::HKDF_SHA384, secret);
    let mut block = [0; 48];
    let expanded = secret.expand(&info, hkdf::HKDF_SHA384);
    expanded
        .and_then(|it| it.fill(&mut block))
        .expect("one block");
    block[..length.into()].to_vec()
}

/// An open connection whose client encrypts its records by hand.
struct ByHand {
    node: Wire<Pipe>,
    client: rustls::ClientConnection,
    secret: Vec<u8>,
    number: u8,
}

impl ByHand {
    fn new() -> ByHand {
        let secret = Arc::new(Secret::default());
        let (node, client) = greeted(|config| config.key_log = secret.clone());
        let suite = client.negotiated_cipher_suite().map(|suite| suite.suite());
        assert_eq!(suite, Some(rustls::CipherSuite::TLS13_AES_256_GCM_SHA384));
        let secret = secret.0.lock().expect("one thread").clone();
        ByHand {
            node,
            client,
            secret,
            number: 0,
        }
    }

    fn send(&mut self, kind: u8, content: &[u8]) {
        let mut inner = [content, &[kind]].concat();
        let [high, low] = (inner.len() as u16 + 16).to_be_bytes();
        let header = [DATA, 3, 3, high, low];
        let key = aead::UnboundKey::new(&aead::AES_256_GCM, &expand(&self.secret, "key", 32));
        let mut nonce: [u8; 12] = expand(&self.secret, "iv", 12).try_into().expect("12 bytes");
        nonce[11] ^= self.number;
        self.number += 1;
        let nonce = aead::Nonce::assume_unique_for_key(nonce);
        aead::LessSafeKey::new(key.expect("32 bytes"))
            .seal_in_place_append_tag(nonce, aead::Aad::from(header), &mut inner)
            .expect("a short record");
        self.node
            .socket_mut()
            .came
            .extend(header.into_iter().chain(inner));
    }

    /// Passes the node's output to the client, and returns whether that output ended with `close_notify`.
    fn hear(&mut self) -> Result<bool, rustls::Error> {
        let sent = std::mem::take(&mut self.node.socket_mut().left);
        self.client
            .read_tls(&mut &sent[..])
            .expect("memory gives it");
        Ok(self.client.process_new_packets()?.peer_has_closed())
    }

    /// Expects the node to fail, and returns the alert that it has sent, if any.
    fn expect_failure(&mut self, case: &str) -> Option<AlertDescription> {
        let error = self.node.read(&mut [0; 100]).expect_err(case);
        assert_eq!(Fault::of(&error), Some(Fault::Broken), "{case}");
        let alert = match self.hear() {
            Ok(false) => None,
            Err(rustls::Error::AlertReceived(alert)) => Some(alert),
            other => panic!("{case}: {other:?}"),
        };
        self.node.finish().expect("memory takes it");
        assert!(
            self.node.socket().left.is_empty(),
            "nothing follows: {case}"
        );
        alert
    }
}

#[test]
fn a_key_update_may_be_split_over_records() {
    let mut pair = ByHand::new();
    for size in 1..=5 {
        for piece in KEY_UPDATE.chunks(size) {
            pair.send(HANDSHAKE, piece);
            assert!(is_waiting(&pair.node.read(&mut [0; 100])));
            assert_eq!(pair.node.write(b"x").expect("it is open"), 1);
        }
        (pair.secret, pair.number) = (expand(&pair.secret, "traffic upd", 48), 0);
        pair.send(DATA, b"next key");
        assert_eq!(pair.node.read(&mut [0; 100]).expect("the data"), 8);
    }
}

#[test]
fn each_invalid_record_ends_the_connection() {
    type Records<'a> = &'a [(u8, &'a [u8])];
    let long = vec![7; (16 << 10) + 1];
    let sealed: [(&str, Records<'_>); 11] = [
        ("too much plaintext", &[(DATA, &long)]),
        ("only padding", &[(0, &[0; 9])]),
        ("unknown content", &[(99, b"x")]),
        ("empty handshakes", &[(HANDSHAKE, &[][..]); 33]),
        ("empty alert", &[(ALERT, b"")]),
        ("long alert", &[(ALERT, &[2, 0, 0])]),
        ("ticket", &[(HANDSHAKE, &[4, 0, 0, 0])]),
        ("long update", &[(HANDSHAKE, &[24, 0, 0, 2, 0, 0])]),
        ("bad request", &[(HANDSHAKE, &[24, 0, 0, 1, 2])]),
        ("spans keys", &[(HANDSHAKE, &[24, 0, 0, 1, 0, 24])]),
        ("interleaved", &[(HANDSHAKE, &[24]), (DATA, b"x")]),
    ];
    for (case, records) in sealed {
        let mut pair = ByHand::new();
        records
            .iter()
            .for_each(|(kind, content)| pair.send(*kind, content));
        pair.expect_failure(case);
    }
    let forged = [&[DATA, 3, 3, 0, 20][..], &[0; 20]].concat();
    let too_long = [&[DATA, 3, 3, 0x50, 0][..], &[0; 0x5000]].concat();
    let raw: [(&str, &[u8]); 3] = [
        ("too long", &too_long),
        ("not encrypted", &[20, 3, 3, 0, 1, 1]),
        ("forged", &forged),
    ];
    for (case, bytes) in raw {
        let mut pair = ByHand::new();
        pair.node.socket_mut().came.extend(bytes);
        assert!(pair.expect_failure(case).is_some(), "{case}");
    }
}

#[test]
fn a_client_that_may_not_use_the_port_is_told_so() {
    let mut pair = ByHand::new();
    assert_eq!(pair.node.write(b"x").expect("it is open"), 1);
    pair.node.deny();
    let denied = rustls::Error::AlertReceived(AlertDescription::AccessDenied);
    assert_eq!(pair.hear(), Err(denied));
}

/// Starts a node whose connections never time out.
fn node_without_timeouts(authorities: &Authorities) -> Nodes {
    let credentials = authorities.credentials("node/1");
    Nodes::start_as(
        1,
        |config| config.limits.stall_timeout_ns = 10 * TIMEOUT.as_nanos() as u64,
        |_, transport| secured(transport, &credentials, false),
    )
}

#[test]
fn requests_before_close_notify_are_answered_and_the_node_ends_with_its_own() {
    let authorities = Authorities::new();
    let body = Bytes::from_static(b"the last request");
    serve_on(node_without_timeouts(&authorities), |address| {
        for ends_its_writing in [false, true] {
            let shown = authorities.clients.sign(&Wish::holder("client/a"));
            let mut stream = wrong::stranger(address, Some(shown));
            let request = bytes_of(CLUSTER, request_frame(body.clone()));
            stream.flush().expect("the handshake is done");
            let bytes = [client_hello(), request].concat();
            stream.conn.writer().write_all(&bytes).expect("room");
            stream.conn.send_close_notify();
            stream.flush().expect("it is taken");
            if ends_its_writing {
                stream
                    .sock
                    .shutdown(std::net::Shutdown::Write)
                    .expect("it is open");
            }
            let mut answers = Vec::new();
            // rustls fails if the stream ends without `close_notify`.
            stream.read_to_end(&mut answers).expect("a clean end");
            assert!(answers.windows(body.len()).any(|part| *part == body));
        }
    });
}

#[test]
fn a_refusal_is_followed_by_close_notify() {
    let authorities = Authorities::new();
    serve_on(node(&authorities, false), |address| {
        let shown = authorities.clients.sign(&Wish::holder("client/a"));
        let mut stream = wrong::stranger(address, Some(shown));
        stream.write_all(&[1; 100]).expect("it is taken");
        let read = stream.read_to_end(&mut Vec::new());
        assert!(read.expect("a clean end") > 0, "the reason comes first");
    });
}

#[test]
fn a_client_that_is_gone_is_not_waited_for() {
    let authorities = Authorities::new();
    let own = authorities.credentials("client/a");
    let mut nodes = node_without_timeouts(&authorities);
    let address = nodes.transports[0].local_addr();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let client = ClientConnection::connect_secured(address, options(), &own);
            let sent =
                (client.expect("the node answers")).send(&RequestHead::default(), &[], crc(&[]));
            sent.expect("it is taken");
        });
        // The request is never answered.
        nodes.until("the request and the end have arrived", |nodes| {
            matches!(
                nodes.events[..],
                [.., (_, Event::Received(..)), (_, Event::Closed(_))]
            )
        });
    });
}
