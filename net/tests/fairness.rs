//! Tests that one client cannot take all connections, handshake slots or receive buffers from the
//! others.

use std::net::IpAddr;

use net::config::TransportConfig;
use net::endpoint::{Endpoint, Order};
use net::limits::{HOARD_IDLE_NS, KIB, Limits, MIB};
use net::refusal::Refusal;
use net::transport::ConnectionId;

use crate::world::{CLUSTER, SECOND, bulk, bytes_of, client_hello, config, request_frame};

const FULL: Refusal = Refusal::TooManyConnections(0);

fn endpoint(limits: Limits) -> Endpoint {
    let config = TransportConfig {
        limits,
        ..config(1, 1)
    };
    Endpoint::new(config, 0).expect("a good configuration")
}

fn from(last: u8) -> Option<IpAddr> {
    Some(IpAddr::from([10, 0, 0, last]))
}

/// Passes bytes to the endpoint, as many as it has buffers for; returns how many it took.
fn say(endpoint: &mut Endpoint, id: ConnectionId, bytes: &[u8], now: u64) -> usize {
    let mut taken = 0;
    while taken < bytes.len() {
        let Ok(space) = endpoint.space(id) else { break };
        let count = space.len().min(bytes.len() - taken);
        space[..count].copy_from_slice(&bytes[taken..taken + count]);
        endpoint.filled(id, count, now);
        taken += count;
    }
    taken
}

/// Connects a client from the address 10.0.0.`last`, and sends its HELLO.
fn client(endpoint: &mut Endpoint, last: u8) -> ConnectionId {
    let id = endpoint.accept(from(last), 0).expect("there is a place");
    say(endpoint, id, &client_hello(), 0);
    id
}

/// Returns the connections with a pending write command. Every connection that is closing with a GOODBYE has such a
/// command.
fn closed(endpoint: &mut Endpoint) -> Vec<ConnectionId> {
    let commands = std::iter::from_fn(|| endpoint.next_order());
    let closed = commands.filter_map(|command| match command {
        Order::Write(id) => Some(id),
        _ => None,
    });
    closed.collect()
}

#[test]
fn whoever_has_the_most_places_gives_way() {
    let mut endpoint = endpoint(Limits {
        clients_max: 4,
        ..Limits::default()
    });
    let greedy: Vec<_> = (0..4).map(|_| client(&mut endpoint, 1)).collect();
    client(&mut endpoint, 1);
    assert_eq!(endpoint.counters().refused_for(FULL), 1, "its own fifth");
    for (other, refused) in [(2, 2), (3, 3), (4, 3 + 1)] {
        client(&mut endpoint, other);
        assert_eq!(endpoint.counters().refused_for(FULL), refused);
        assert_eq!(endpoint.clients(), 4);
    }
    // Each address has one connection, so none is evicted and the new client is refused.
    client(&mut endpoint, 5);
    assert_eq!(endpoint.counters().refused_for(FULL), 5);
    let ended = std::iter::from_fn(|| endpoint.next_ended());
    let ended: Vec<_> = ended.map(|ended| ended.from).collect();
    assert_eq!(ended, [from(1), from(1), from(1), from(1), from(5)]);
    assert!(
        closed(&mut endpoint).contains(&greedy[3]),
        "the newest first"
    );
}

#[test]
fn one_address_leaves_a_quarter_of_the_handshakes_to_others() {
    let mut endpoint = endpoint(Limits {
        handshakes_max: 16,
        ..Limits::default()
    });
    let accepted = |endpoint: &mut Endpoint, last| {
        let tries = (0..10).map(|_| endpoint.accept(from(last), 0));
        tries.filter(Result::is_ok).count()
    };
    assert_eq!(accepted(&mut endpoint, 1), 6);
    assert_eq!(accepted(&mut endpoint, 2), 2);
    assert_eq!(accepted(&mut endpoint, 3), 0, "the others are for peers");
}

#[test]
fn half_a_frame_keeps_no_buffer_from_others() {
    let mut endpoint = endpoint(Limits {
        client_pool_bytes_max: 2 * MIB + 300 * KIB,
        ..Limits::default()
    });
    let request = bytes_of(CLUSTER, request_frame(bulk(1, 1000 * KIB)));
    let hoarders = [1, 1].map(|last| client(&mut endpoint, last));
    let honest = client(&mut endpoint, 2);
    for id in hoarders {
        assert_eq!(
            say(&mut endpoint, id, &request[..80 * KIB], SECOND),
            80 * KIB
        );
    }
    endpoint.tick(2 * SECOND + HOARD_IDLE_NS);
    assert_eq!(
        endpoint.clients(),
        3,
        "as long as there are buffers they may wait"
    );
    let now = 3 * SECOND + HOARD_IDLE_NS;
    let begun = say(&mut endpoint, honest, &request, now);
    assert!(begun < request.len(), "there is no buffer for it");
    endpoint.tick(now + SECOND);
    assert_eq!(endpoint.clients(), 1, "those that stand still have to go");
    let now = now + SECOND;
    assert_eq!(
        say(&mut endpoint, honest, &request[begun..], now),
        request.len() - begun
    );
    assert_eq!(endpoint.counters().frames_received, 1);
    assert_eq!(endpoint.counters().refused_for(Refusal::TooSlow), 2);
}
