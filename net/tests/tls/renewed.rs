//! Tests of replacing certificates and traffic keys while connections are open.

use net::frame::Kind;
use net::inbound::Inbound;
use net::limits::FrameLimits;
use net::pool::Pool;
use net::tls::credentials::Files;

use super::*;
use crate::world::{bytes_of, client_hello, request_frame};

#[test]
fn certificates_are_exchanged_while_connections_go_on() {
    let authorities = Authorities::new();
    let files = authorities.files("node/1");
    let shown = Arc::new(Credentials::new(&files).expect("good files"));
    let first = shown.certificate().serial;
    let client = authorities.credentials("client/a");
    let nodes = Nodes::start_as(1, |_| (), |_, transport| secured(transport, &shown, false));
    serve_on(nodes, |address| {
        let connect = || ClientConnection::connect_secured(address, options(), &client);
        let mut open = connect().expect("the node answers");
        let renewed = authorities.files("node/1");
        let bad = [
            authorities.files("node/2"),
            Files {
                key: authorities.files("node/1").key,
                ..renewed.clone()
            },
            Files {
                certificate: b"half a fi".to_vec(),
                ..renewed.clone()
            },
        ];
        for bad in bad {
            shown.exchange(&bad, 0).expect_err("it does not fit");
            assert_eq!(shown.certificate().serial, first);
        }
        let late = shown.exchange(&renewed, u64::MAX);
        assert!(matches!(
            late,
            Err(CredentialsError::Own(Fault::Expired(..)))
        ));
        shown.exchange(&renewed, 0).expect("good files");
        assert_ne!(shown.certificate().serial, first);
        echo_request(&mut open, WRITES, bulk(1, 10)).expect("an open connection goes on");
        connect().expect("a new one sees the new certificate");
    });
}

/// Repeated certificate replacements must not fail any request. With `QUORATE_RENEW_MS=1000`, a
/// second of load follows each round, so the test takes a minute.
#[test]
fn certificates_exchanged_again_and_again_cost_no_request() {
    const ROUNDS: u64 = 60;
    let load_ms = std::env::var("QUORATE_RENEW_MS").map_or(0, |it| it.parse().expect("a number"));
    let now_ms = || (options().clock)() / 1_000_000;
    let authorities = Authorities::new();
    let shown = authorities.credentials("node/1");
    let own = authorities.credentials("client/a");
    let nodes = Nodes::start_as(1, |_| (), |_, transport| secured(transport, &shown, false));
    let ((), node) = serve_on(nodes, |address| {
        let connect = || ClientConnection::connect_secured(address, options(), &own);
        let mut open = connect().expect("the node answers");
        for _ in 0..ROUNDS {
            for (credentials, holder) in [(&shown, "node/1"), (&own, "client/a")] {
                let renewed = credentials.exchange(&authorities.files(holder), 0);
                renewed.expect("good files");
                echo_request(&mut open, WRITES, bulk(1, 100_000))
                    .expect("an open connection goes on");
                let mut new = connect().expect("a new one is believed");
                echo_request(&mut new, WRITES, bulk(1, 100)).expect("and served");
            }
            let until = now_ms() + load_ms;
            while now_ms() < until {
                echo_request(&mut open, WRITES, bulk(1, 100_000)).expect("it goes on under load");
            }
        }
    });
    assert_eq!(node.counters().clients_opened, 1 + 2 * ROUNDS);
    assert_eq!(node.counters().insecure, 0);
}

#[test]
fn keys_of_a_connection_are_exchanged_with_a_foreign_tls_library() {
    let authorities = Authorities::new();
    let ((), node) = serve_on(node(&authorities, false), |address| {
        let mut stream = wrong::stranger(
            address,
            Some(authorities.clients.sign(&Wish::holder("client/a"))),
        );
        stream.write_all(&client_hello()).expect("it is taken");
        let mut inbound = Inbound::new(Pool::new(64 * MIB), FrameLimits::PEER, CLUSTER);
        let mut next = |stream: &mut wrong::Stranger| loop {
            if let Some(frame) = inbound.next_frame().expect("whole frames") {
                return frame;
            }
            let count = stream
                .read(inbound.space().expect("room"))
                .expect("it answers");
            inbound.filled(count, 0);
        };
        assert_eq!(next(&mut stream).kind, Kind::WELCOME);
        for round in 0..16 {
            let body = bulk(round, MIB / 2);
            let request = bytes_of(CLUSTER, request_frame(body.clone()));
            stream.write_all(&request).expect("it is taken");
            assert_eq!(next(&mut stream).bulk, body);
            stream
                .conn
                .refresh_traffic_keys()
                .expect("the handshake is done");
        }
    });
    assert_eq!(node.counters().insecure, 0);
}
