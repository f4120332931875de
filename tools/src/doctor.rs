//! Checks whether a machine meets Quorate's requirements, and finds settings that slow a node down.
//!
//! - Each check has two parts. `gather` collects evidence from the system, and `judge` derives the
//!   verdict from that evidence alone, so tests can cover every verdict on any machine.
//! - The checks change nothing, except that they write a small file to the data folder and remove
//!   it.
//! - Every warning and every fatal verdict has a cause and a fix.

pub(crate) mod check;
mod disk;
mod filesystem;
mod kernel;
mod limits;
mod memory;
mod network;
mod observation;
mod processor;
mod ring;
mod sync;
mod time;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use engine::tls::Tls;

use crate::catalogue::Entry;
use crate::choices::Io;
use check::Check;

/// The intended configuration of the node, against which the machine is checked.
#[derive(Clone, Debug)]
pub(crate) struct Wishes {
    pub(crate) data_dir: PathBuf,
    /// The driver that must work, if one was chosen.
    pub(crate) io: Option<Io>,
    /// The number of cores that the node will use.
    pub(crate) cores: u32,
    /// The time for which to watch a busy core for interruptions.
    pub(crate) watch: Duration,
    /// Other nodes that must be reachable.
    pub(crate) peers: Vec<SocketAddr>,
    /// The cluster to which the peers must belong.
    pub(crate) cluster: Option<u64>,
    /// The certificate with which to connect to the peers.
    pub(crate) tls: Option<Tls>,
}

/// Returns the catalogue's error for a failure of `io_uring_setup` with this error number.
pub(crate) fn ring_refused(errno: i32) -> &'static Entry {
    ring::why_refused(errno, &ring::gather(Some(Io::Glommio))).1
}

/// Runs all checks, and returns their results in the order in which they are printed.
pub(crate) fn examine(wishes: &Wishes) -> Vec<Check> {
    let mut checks = vec![
        ring::judge(&ring::gather(wishes.io)),
        limits::judge_locked_memory(&limits::gather_locked_memory(wishes.cores, wishes.io)),
        limits::judge_open_files(limits::gather_open_files()),
    ];
    checks.extend(filesystem::examine(&wishes.data_dir));
    checks.extend(disk::examine(&wishes.data_dir));
    checks.extend(processor::examine(wishes.cores));
    checks.extend(time::examine(wishes.watch));
    checks.push(sync::examine());
    checks.extend(memory::examine());
    checks.extend(network::examine(
        &wishes.peers,
        wishes.cluster,
        wishes.tls.as_ref(),
    ));
    checks.extend(observation::examine());
    checks
}
