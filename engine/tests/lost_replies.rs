//! Tests that both clients retry a write whose reply is lost, and that the write is executed only once, even if the
//! state machine implements only `apply`.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use engine::machine::sessions::SESSIONS_MAX;
use engine::{Client, ClientError, Layout, Status};
use node::CallError;

use crate::batches::{GROUP, TAKE, TAKEN, client_of, tickets};
use crate::cluster::{Cluster, TIMEOUT, small_layout, wait_until};
use crate::counter::number;

/// The switches of a TCP relay between a client and a node.
#[derive(Default)]
struct Relay {
    /// While this is true, the next reply ends its connection instead of being passed on.
    loses: AtomicBool,
    /// While this is locked, no new connection is served.
    gate: Mutex<()>,
}

/// Relays one connection to a node.
fn serve(mut client: TcpStream, node: SocketAddr, relay: &Relay) -> io::Result<()> {
    drop(relay.gate.lock());
    let (mut server, mut bytes) = (TcpStream::connect(node)?, [0; 4096]);
    let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
    thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
    loop {
        let count = server.read(&mut bytes)?;
        if count == 0 || relay.loses.swap(false, Ordering::SeqCst) {
            return client.shutdown(Shutdown::Both);
        }
        client.write_all(&bytes[..count])?;
    }
}

/// Starts a node behind a relay, which serves one connection at a time. The returned layout has the relay's address.
fn relayed() -> (Cluster, Layout, Arc<Relay>) {
    let mut cluster = tickets(small_layout(1, 1, 1));
    cluster.start(1);
    let (mut layout, relay) = (cluster.layout.clone(), Arc::<Relay>::default());
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let (node, shared) = (layout.nodes[0].address, Arc::clone(&relay));
    layout.nodes[0].address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            drop(serve(client, node, &shared));
        }
    });
    (cluster, layout, relay)
}

/// Drops two replies to `take`. After the second drop, other clients evict the caller's session. `take` returns a
/// ticket, or `None` if the outcome is unknown.
fn check(cluster: &Cluster, relay: &Relay, mut take: impl FnMut() -> Option<u64> + Send) {
    for (ticket, is_lost) in [(1, false), (2, true), (3, false)] {
        relay.loses.store(is_lost, Ordering::SeqCst);
        assert_eq!(take(), Some(ticket));
        assert!(!relay.loses.load(Ordering::SeqCst));
    }
    let evict = || {
        let request = |_| cluster.client().request(GROUP, TAKE, Vec::new());
        assert!((0..SESSIONS_MAX).map(request).all(|reply| reply.is_ok()));
    };
    let outcome = thread::scope(|scope| {
        let gate = relay.gate.lock();
        relay.loses.store(true, Ordering::SeqCst);
        let taking = scope.spawn(&mut take);
        wait_until("it is lost", || !relay.loses.load(Ordering::SeqCst));
        evict();
        drop(gate);
        taking.join().expect("it ends")
    });
    assert_eq!(outcome, None);
    let taken = cluster.client().request(GROUP, TAKEN, Vec::new());
    let others = SESSIONS_MAX as u64;
    assert_eq!(number(&taken.expect("a read")), 4 + others);
    assert_eq!(take(), Some(5 + others));
    // If a session is evicted while its client is idle, the client's next call still succeeds.
    evict();
    assert_eq!(take(), Some(6 + 2 * others));
}

#[test]
fn the_blocking_client_executes_a_write_once_or_says_that_its_outcome_is_unknown() {
    let (cluster, layout, relay) = relayed();
    let mut client = Client::new(layout, u128::MAX);
    client.set_patience(TIMEOUT);
    check(&cluster, &relay, || {
        match client.request(GROUP, TAKE, Vec::new()) {
            Err(ClientError::Unavailable(Status::Unavailable)) => None,
            reply => Some(number(&reply.expect("a ticket"))),
        }
    });
}

#[test]
fn the_batching_client_executes_a_command_once_or_says_that_its_outcome_is_unknown() {
    let (cluster, layout, relay) = relayed();
    let client = client_of(&layout);
    check(&cluster, &relay, || {
        match client.submit(GROUP, TAKE, &[]).wait_for(TIMEOUT) {
            Err(CallError::OutcomeUnknown) => None,
            reply => Some(number(&reply.expect("a ticket"))),
        }
    });
}
