//! Allocates ports for test nodes.
//!
//! The ports lie below the kernel's ephemeral range, so a restarted node finds its ports still free.
//! Tests run as many processes at once, so each process claims whole blocks of ports and uses only its
//! own. A claim is a UDP socket on the block's first port, which the kernel releases when the process ends.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

use node::NodeAddress;

/// The benchmark's testbed uses the ports above this range.
const PORTS: Range<u16> = 10_000..15_000;
const BLOCK_PORTS: u16 = 20;

/// The UDP sockets with which this process has claimed blocks of ports, and the unused ports of the last block.
static CLAIMS: Mutex<(Vec<UdpSocket>, Range<u16>)> = Mutex::new((Vec::new(), 0..0));

/// Returns an address with `ports` consecutive free ports, which no other test gets.
pub(crate) fn free_address(ports: u16) -> SocketAddr {
    let (claims, left) = &mut *CLAIMS.lock().expect("no panic");
    let mut blocks = PORTS.step_by(BLOCK_PORTS.into());
    loop {
        if left.len() < ports.into() {
            let claim = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
            let (first, socket) = blocks.find_map(claim).expect("a free block of ports");
            claims.push(socket);
            *left = first..first + BLOCK_PORTS;
        }
        let first = left.start;
        left.start += ports;
        if (first..left.start).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return (Ipv4Addr::LOCALHOST, first).into();
        }
    }
}

/// Returns the nodes with the ids 1 to `count`, each with a free port for each of its cores.
pub(crate) fn free_nodes(count: u32, cores: u16) -> Vec<NodeAddress> {
    let node = |id| NodeAddress {
        id,
        address: free_address(cores),
    };
    (1..=count).map(node).collect()
}
