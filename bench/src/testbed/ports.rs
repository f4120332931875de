//! Finds free TCP ports on the loopback interface for nodes and relays.
//!
//! A port is unbound before its node starts and while that node is down, so another process could take
//! it. Each process therefore claims whole blocks of ports, and uses only its own. A claim is a UDP
//! socket on the block's first port, so the kernel releases the claim no matter how the process ends.

use crate::basics::error::BenchError;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{LazyLock, Mutex, PoisonError};

/// The ports that are tried. They lie below the kernel's range for outgoing connections.
const PORTS: std::ops::Range<u16> = 15_000..32_000;
/// The number of ports that one claim covers.
const BLOCK_PORTS: u16 = 64;

/// Returns the loopback address with this port.
pub fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Binds `count` consecutive ports, and returns the first port and all sockets.
///
/// The search goes through the entire range before it returns a port again. A node that is down
/// for a while therefore does not lose its ports to another node of this process.
pub fn free_ports(count: u32) -> Result<(u16, Vec<TcpListener>), BenchError> {
    // Each process starts its search at a different port, so that it seldom meets other processes' claims.
    static SEARCH: LazyLock<Mutex<Search>> = LazyLock::new(|| {
        Mutex::new(Search::from_position(
            std::process::id() % 256 * u32::from(BLOCK_PORTS),
        ))
    });
    let mut search = SEARCH.lock().unwrap_or_else(PoisonError::into_inner);
    search.next(u16::try_from(count).expect("the options allow at most 256"))
}

/// The search of one process through the range.
struct Search {
    position: u32,
    /// The claims, by the first port of their block.
    claims: BTreeMap<u16, UdpSocket>,
}

impl Search {
    fn from_position(position: u32) -> Self {
        Self {
            position,
            claims: BTreeMap::new(),
        }
    }

    fn next(&mut self, wanted: u16) -> Result<(u16, Vec<TcpListener>), BenchError> {
        for _ in PORTS {
            let first = first_port(self.position, wanted);
            self.position += u32::from(wanted);
            let is_ours = |first: &u16| (*first..first + wanted).all(|port| self.claim(port));
            let Some(first) = first.filter(is_ours) else {
                continue;
            };
            let sockets = (first..first + wanted).map(|port| TcpListener::bind(loopback(port)));
            if let Ok(sockets) = sockets.collect() {
                return Ok((first, sockets));
            }
        }
        Err(BenchError::NoPorts { wanted })
    }

    /// Claims the block of a port. Returns false if another process has it.
    fn claim(&mut self, port: u16) -> bool {
        let block = port - (port - PORTS.start) % BLOCK_PORTS;
        match self.claims.entry(block) {
            Entry::Occupied(_) => true,
            Entry::Vacant(entry) => {
                let socket = UdpSocket::bind(loopback(block));
                socket.map(|socket| entry.insert(socket)).is_ok()
            }
        }
    }
}

/// Returns the port at this position of the search, or `None` if `count` consecutive ports would not fit there.
fn first_port(position: u32, count: u16) -> Option<u16> {
    let first = PORTS.start + (position as usize % PORTS.len()) as u16;
    (first + count <= PORTS.end).then_some(first)
}

/// Returns an address that is free now, without reserving it.
pub(crate) fn free_address() -> Result<SocketAddr, BenchError> {
    Ok(loopback(free_ports(1)?.0))
}

/// Returns `count` addresses that are free now, without reserving them.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, BenchError> {
    (0..count).map(|_| free_address()).collect()
}

#[test]
fn no_port_is_returned_twice_after_the_search_has_wrapped_around() {
    let (mut position, mut returned) =
        (PORTS.len() as u32 - 102, std::collections::BTreeSet::new());
    for count in [4, 1].repeat(100) {
        for port in first_port(position, count).map_or(0..0, |first| first..first + count) {
            assert!(PORTS.contains(&port) && returned.insert(port), "{port}");
        }
        position += u32::from(count);
    }
    assert_eq!(returned.len(), 496);
}

#[test]
fn two_searches_from_one_position_share_no_port_although_none_is_bound() {
    let mut searches = [(); 2].map(|()| Search::from_position(0));
    let mut returned = std::collections::BTreeSet::new();
    for nth in 0..100 {
        let first = searches[nth % 2].next(5).expect("free ports").0;
        assert!(
            (first..first + 5).all(|port| returned.insert(port)),
            "{first}"
        );
    }
}
