//! Allocates ports for test nodes.
//!
//! The ports lie below the kernel's ephemeral range, so a restarted node finds its ports still
//! free.

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

use engine::NodeAddress;

const FIRST: u32 = 10_000;
const COUNT: u32 = 20_000;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Returns an address with `ports` consecutive free ports, which no other test of this process
/// gets.
pub(crate) fn free_address(ports: u16) -> SocketAddr {
    // Test processes that run at the same time start at different offsets.
    let offset = std::process::id().wrapping_mul(257);
    for _ in 0..COUNT {
        let taken = NEXT.fetch_add(u32::from(ports), Ordering::Relaxed);
        let first = FIRST + offset.wrapping_add(taken) % COUNT;
        let first = u16::try_from(first).expect("below 30,000");
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if (first..first + ports).all(is_free) {
            return SocketAddr::from(([127, 0, 0, 1], first));
        }
    }
    panic!("no free ports");
}

/// Returns the nodes with the ids 1 to `count`, each with a free port for each of its cores.
pub(crate) fn free_nodes(count: u32, cores: u16) -> Vec<NodeAddress> {
    let node = |id| NodeAddress {
        id,
        address: free_address(cores),
    };
    (1..=count).map(node).collect()
}
