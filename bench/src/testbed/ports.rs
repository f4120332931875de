//! Finds free TCP ports on the loopback interface for nodes and relays.

use crate::basics::error::BenchError;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// The ports that are tried. They lie below the kernel's range for outgoing connections.
const PORTS: std::ops::Range<u16> = 15_000..32_000;

/// Returns the loopback address with this port.
pub fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Binds `count` consecutive ports, and returns the first port and all sockets.
///
/// The search goes through the entire range before it returns a port again. A node that is down
/// for a while therefore does not lose its ports to another node of this process.
pub fn free_ports(count: u32) -> Result<(u16, Vec<TcpListener>), BenchError> {
    static SEARCHED: AtomicU32 = AtomicU32::new(0);
    let wanted = u16::try_from(count).expect("the options allow at most 256");
    // Each process begins its search elsewhere, so that two runs seldom compete for a port.
    let spread = std::process::id() % 64 * 256;
    for _ in PORTS {
        let Some(first) = first_port(
            spread + SEARCHED.fetch_add(count, Ordering::Relaxed),
            wanted,
        ) else {
            continue;
        };
        let sockets = (first..first + wanted).map(|port| TcpListener::bind(loopback(port)));
        if let Ok(sockets) = sockets.collect() {
            return Ok((first, sockets));
        }
    }
    Err(BenchError::NoPorts { wanted })
}

/// Returns the port at this position of the search, unless `count` ports from there would leave the range.
fn first_port(position: u32, count: u16) -> Option<u16> {
    let first = PORTS.start + (position as usize % PORTS.len()) as u16;
    (first + count <= PORTS.end).then_some(first)
}

/// Returns an address that is free now, without reserving it.
pub fn free_address() -> Result<SocketAddr, BenchError> {
    Ok(loopback(free_ports(1)?.0))
}

/// Returns `count` addresses that are free now, without reserving them.
pub fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, BenchError> {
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
