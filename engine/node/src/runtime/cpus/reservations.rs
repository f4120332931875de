//! Host-wide reservations of CPUs, which keep two nodes from pinning cores to the same CPU.
//!
//! - A reservation is a Unix socket bound to an abstract name. It needs no file and no privileges,
//!   and the kernel releases it however the process ends.
//! - Containers with separate network namespaces do not see each other's reservations. The driver
//!   detects the resulting contention at run time.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The CPU reservations that one node holds.
#[derive(Debug, Default)]
pub(crate) struct CpuReservations(Vec<UnixDatagram>);

impl CpuReservations {
    /// Reserves a CPU. Returns false if another node holds it. If the system does not support
    /// reservations, every CPU counts as free.
    pub(super) fn take(&mut self, cpu: usize) -> bool {
        let name = format!("quorate/cpu/{cpu}");
        let claimed =
            SocketAddr::from_abstract_name(name).and_then(|name| UnixDatagram::bind_addr(&name));
        match claimed {
            Ok(reservation) => self.0.push(reservation),
            Err(error) => return error.kind() != io::ErrorKind::AddrInUse,
        }
        true
    }

    /// Releases all reservations.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[test]
fn a_processor_is_taken_once_until_its_node_ends() {
    // No machine has a CPU with this number, so no running node has reserved it.
    const CPU: usize = 1 << 40;
    let (mut one, mut other) = (CpuReservations::default(), CpuReservations::default());
    assert!(one.take(CPU) && !other.take(CPU) && other.take(CPU + 1));
    drop(one);
    assert!(other.take(CPU));
}
