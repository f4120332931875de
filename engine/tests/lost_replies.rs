//! Tests that a client repeats a write whose reply is lost, in such a way that a state machine like the
//! example's applies it once.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use engine::{Asker, Client, Command, Index, Io, StateMachine};

use crate::counter::{add, number, summing};

#[path = "../node/examples/embed.rs"]
#[allow(dead_code, reason = "only its state machine is needed")]
mod embed;

/// Relays connections to a node. While `loses` is true, the next reply ends its connection instead.
fn relay(node: SocketAddr, loses: Arc<AtomicBool>) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr();
    let serve = move |mut client: TcpStream| -> io::Result<()> {
        let (mut server, mut bytes) = (TcpStream::connect(node)?, [0; 4096]);
        let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
        loop {
            let count = server.read(&mut bytes)?;
            if count == 0 || loses.swap(false, Ordering::SeqCst) {
                return client.shutdown(Shutdown::Both);
            }
            client.write_all(&bytes[..count])?;
        }
    };
    thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|one| drop(serve(one)))
    });
    address
}

#[test]
fn a_write_whose_reply_is_lost_is_applied_once() {
    let mut cluster = summing(Io::Threads, 1, None);
    cluster.start(1);
    let (mut layout, loses) = (cluster.layout.clone(), Arc::new(AtomicBool::new(false)));
    layout.nodes[0].address = relay(layout.nodes[0].address, loses.clone()).expect("a free port");
    let mut client = Client::new(layout, 1);
    for (sum, is_lost) in [(5_u64, false), (10, true), (15, false)] {
        loses.store(is_lost, Ordering::SeqCst);
        assert_eq!(add(&mut client, 0, 5).expect("a reply"), sum);
        assert!(!loses.load(Ordering::SeqCst));
    }
}

#[test]
fn the_example_applies_a_repeated_write_once() {
    let mut counter = embed::Counter::default();
    let sums = [1, 2, 2, 3].map(|request| {
        let sender = Asker {
            client: 1,
            number: request,
        };
        let command = Command {
            index: Index(1),
            time: 1,
            operation: embed::ADD,
            payload: &5_u64.to_le_bytes(),
        };
        let mut reply = Vec::new();
        counter.apply_for(sender, command, &mut reply);
        number(&reply)
    });
    assert_eq!(sums, [5, 10, 10, 15]);
}
