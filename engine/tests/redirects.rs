//! Tests that the blocking client finds the leader even if nodes with outdated information redirect it to a wrong node.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;

use engine::{Client, GroupId, Layout, NodeAddress};
use net::frame::{Codec, Kind};
use net::handshake::{Hello, Identity};
use net::inbound::Inbound;
use net::limits::{FrameLimits, MIB};
use net::pool::Pool;
use net::request::{ReplyHead, RequestHead, Status};
use net::transport::Outgoing;

use crate::bad_streams::bytes_of;
use crate::gateway::caller::CLUSTER;

/// Starts a mock node that believes `leader` to be the leader. It accepts requests only if `leader` is
/// its own id.
fn mock(id: u32, leader: u32) -> NodeAddress {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(stream, id, leader));
        }
    });
    NodeAddress { id, address }
}

/// Answers the handshake and the requests on a connection, until the connection ends or any other frame arrives.
fn serve(mut stream: TcpStream, id: u32, leader: u32) -> Option<()> {
    let own = Identity {
        cluster: CLUSTER,
        node: id,
        core: 0,
        cores: 1,
        incarnation: 1,
        layout_digest: 1,
        founding: 0,
        codec: Codec::None,
    };
    let mut inbound = Inbound::new(Pool::new(16 * MIB), FrameLimits::CLIENT, CLUSTER);
    loop {
        let Some(frame) = inbound.next_frame().ok()? else {
            let read = stream.read(inbound.space().ok()?).ok();
            inbound.filled(read.filter(|count| *count > 0)?, 0);
            continue;
        };
        let answer = match frame.kind {
            Kind::HELLO => {
                let hello = Hello::decode(&frame.head).ok()?;
                hello.answer(&own, |_| true).ok()?.encode()
            }
            Kind::REQUEST => {
                let status = [Status::NotLeader, Status::Ok][usize::from(leader == id)];
                let reply = RequestHead::decode(&frame.head).ok()?.reply(status);
                Outgoing::bare(Kind::REPLY, &ReplyHead { leader, ..reply }.encode())
            }
            _ => return None,
        };
        stream.write_all(&bytes_of(answer)).ok()?;
    }
}

#[test]
fn a_request_leaves_two_nodes_that_name_each_other_as_the_leader() {
    // Each node leads once, so that two of the rounds begin at an outdated node.
    for leaders in [[1, 3, 2], [3, 2, 1], [2, 1, 3]] {
        let nodes = (1..).zip(leaders).map(|(id, leader)| mock(id, leader));
        let mut client = Client::new(Layout::new(CLUSTER, nodes.collect(), 1, 1), 1);
        let answer = client.request(GroupId(0), 1, vec![0]);
        assert!(answer.is_ok(), "{leaders:?}: {answer:?}");
    }
}
