//! The layout of a cluster and the options of a node, which are validated before anything starts.
//!
//! - A `Layout` is the same on every node, and is fixed when the data folders are formatted. Nodes
//!   compare its digest in the handshake, so nodes with different layouts never exchange a message.
//! - Group `g` runs on core `g % cores`. Core `k` of a node listens on the node's base port + `k`.
//! - A node may change its number of cores. The layout in its folder and in its running process then
//!   has the new number, but the digest still uses the number with which the cluster was founded.
//! - A group prefers its leaders in the order of the node list rotated by `g`, which spreads
//!   leaders evenly.
//! - Unknown keys, bad units and overlapping port ranges are errors. Errors in the text report
//!   their line and column.

pub mod archive;
pub mod clock;
mod cluster;
pub mod error;
pub mod files;
pub mod gateway;
pub(crate) mod keys;
pub mod losses;
pub mod methods;
pub mod miniature;
pub mod origin;
pub mod size;
pub mod text;

use std::net::SocketAddr;

use machine::ids::{GroupId, NodeId};
use net::placement;
use serde::Deserialize;
use xxhash_rust::xxh3::Xxh3;

use crate::config::archive::ArchiveOptions;
pub use crate::config::cluster::cluster_number;
use crate::config::gateway::GatewayOptions;
use crate::config::keys::Key;
use crate::config::size::ByteSize;

/// The maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 128;
/// The maximum number of cores that a node uses.
pub(crate) const CORES_MAX: u16 = 256;
/// The maximum number of groups in a cluster.
pub(crate) const GROUPS_MAX: u64 = 1 << 20;
/// The maximum number of client connections per core. Each needs two entries in an io_uring
/// completion queue of 32,768.
pub(crate) const CONNECTIONS_MAX: u32 = 15_000;
/// The largest cluster number, which is the largest integer that TOML can represent.
pub(crate) const CLUSTER_MAX: u64 = i64::MAX as u64;
/// Shortest election timeout; the heartbeat interval is an eighth of it.
pub const ELECTION_TIMEOUT_MS_MIN: u64 = 40;
/// The longest allowed election timeout, in milliseconds.
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 60_000;
const ELECTION_TIMEOUT_MS_DEFAULT: u64 = 1_000;
/// The smallest allowed size of a log segment, in bytes.
pub const SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// The largest allowed size of a log segment, in bytes.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 1 << 30;
const _: () = assert!(SEGMENT_BYTES_MIN >= 2 * wal::limits::BLOCK_BYTES_MAX as u64);
const _: () = assert!(SEGMENT_BYTES_MAX <= wal::limits::SEGMENT_BYTES_MAX);
/// The segment size must be a multiple of this many bytes.
const SEGMENT_BYTES_STEP: u64 = wal::device::ALIGNMENT as u64;

const SEGMENT_BYTES_DEFAULT: u64 = wal::limits::SEGMENT_BYTES;
const LOG_BYTES_MAX_DEFAULT: u64 = 16 << 30;
const IMAGE_AFTER_BYTES_DEFAULT: u64 = 4 << 30;
const LOG_KEEP_BYTES_DEFAULT: u64 = 8 << 30;
/// The default scrub rate in bytes per second. At this rate, a log of 16 GiB is read in a little over an hour.
const SCRUB_RATE_DEFAULT: u64 = 4 << 20;
const FETCH_RATE_DEFAULT: u64 = 128 << 20;
/// The default busy-poll time in microseconds. It covers a few durable writes on a fast disk plus a
/// client's network delay.
const AWAKE_US_DEFAULT: u64 = 200;
/// Longest time that a core busy-polls after the last event.
pub(crate) const AWAKE_US_MAX: u64 = 1_000_000;
const ACCOUNTS_MAX_DEFAULT: u64 = 1 << 20;
const TRANSFERS_MAX_DEFAULT: u64 = 1 << 24;
const CONNECTIONS_MAX_DEFAULT: u32 = 4096;

/// One node of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct NodeAddress {
    /// The node's id, which is not 0 and is never reused.
    pub id: u32,
    /// The address on which the node's core 0 listens. Core `k` listens `k` ports higher.
    pub address: SocketAddr,
}

/// The version of the rules for applying entries: the operations, their effects, and the state
/// digest. It is part of the layout digest, so nodes that would apply an entry differently refuse
/// to connect. Version 2 added the client identities of sessions (operations 252 and 253).
pub(crate) const RULES: u64 = 2;

/// The capacity limits of one group. They are part of the layout digest, because all replicas must reach a limit at the
/// same log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// The maximum number of accounts per group.
    pub accounts_max: u64,
    /// The maximum number of transfers per group.
    pub transfers_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            accounts_max: ACCOUNTS_MAX_DEFAULT,
            transfers_max: TRANSFERS_MAX_DEFAULT,
        }
    }
}

/// The cluster: its nodes, and how groups are spread over cores and nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The cluster's number: frames and folders of another cluster are refused.
    pub cluster: u64,
    /// The number of cores with which every node is formatted. In a node's own copy of the layout, it
    /// is that node's current number.
    pub cores: u16,
    /// The number of Raft groups in the cluster.
    pub groups: u64,
    /// The size of one log segment in bytes.
    pub segment_bytes: u64,
    /// The capacity limits of each group.
    pub limits: Limits,
    /// The nodes. Their order determines each group's preferred leader.
    pub nodes: Vec<NodeAddress>,
}

/// The driver, which runs the shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Io {
    /// Uses io_uring: glommio handles sockets and timers, and the log has a ring of its own.
    #[cfg_attr(feature = "glommio", default)]
    Glommio,
    /// Plain threads, epoll, positioned writes: for machines that do not allow io_uring.
    #[cfg_attr(not(feature = "glommio"), default)]
    Threads,
}

/// Options of one node. Not part of the layout: nodes may differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The I/O driver.
    pub io: Io,
    /// The CPU to pin each core to, in order. By default, cores are pinned automatically if the
    /// machine has a CPU for each, and are not pinned otherwise.
    pub cpus: Option<Vec<usize>>,
    /// The maximum number of client connections per core. Further clients are refused with an
    /// explicit error.
    pub connections_max: u32,
    /// The maximum disk space for the log of one core. Above it, writes are refused with "storage
    /// full".
    pub log_bytes_max: ByteSize,
    /// A group takes a snapshot when its log has grown by this many bytes since the last one, or earlier to keep a
    /// restart short.
    ///
    /// With 0, the log is truncated only when an attachment (data stored with an account or a transfer) must be erased.
    pub image_after_bytes: ByteSize,
    /// The bytes of log that one core keeps for lagging replicas. Above this amount, entries that
    /// snapshots cover are truncated. With an object store, a core keeps at least 32 KiB for each of its groups. The
    /// value is capped at half of `log_max`.
    pub log_keep_bytes: ByteSize,
    /// The rate limit, in bytes per second and core, for sending and fetching snapshots when a
    /// replica needs one. 0 means unlimited.
    pub fetch_bytes_per_second: ByteSize,
    /// The rate, in bytes per second and core, at which the log is scrubbed: read again to find
    /// corruption while peers can still repair it. 0 disables scrubbing.
    pub scrub_bytes_per_second: ByteSize,
    /// If set, the node refuses a data folder that belongs to another cluster.
    pub cluster: Option<u64>,
    /// The archived log, which keeps entries that are truncated from the log. It is off by default.
    pub history: Option<ArchiveOptions>,
    /// The gateway for clients of TigerBeetle; off by default.
    pub tigerbeetle: Option<GatewayOptions>,
    /// How long the cores and the gateway busy-poll after requests and durable writes before they
    /// sleep, in microseconds. On many machines a wake-up costs more than the polling. They yield to
    /// other threads meanwhile, and 0 disables polling.
    pub awake_us: u64,
    /// How long a leader's node may be silent before the other nodes start an election, in milliseconds.
    pub election_timeout_ms: u64,
    /// True if the stages of the event loop are timed. Disable this only to measure the cost of timing.
    pub stopwatch: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            io: Io::default(),
            cpus: None,
            connections_max: CONNECTIONS_MAX_DEFAULT,
            log_bytes_max: ByteSize(LOG_BYTES_MAX_DEFAULT),
            image_after_bytes: ByteSize(IMAGE_AFTER_BYTES_DEFAULT),
            log_keep_bytes: ByteSize(LOG_KEEP_BYTES_DEFAULT),
            fetch_bytes_per_second: ByteSize(FETCH_RATE_DEFAULT),
            scrub_bytes_per_second: ByteSize(SCRUB_RATE_DEFAULT),
            cluster: None,
            history: None,
            tigerbeetle: None,
            awake_us: AWAKE_US_DEFAULT,
            election_timeout_ms: ELECTION_TIMEOUT_MS_DEFAULT,
            stopwatch: true,
        }
    }
}

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The text is not valid TOML, or a value has the wrong type.
    #[error("line {line}, column {column}: {message}")]
    Syntax {
        /// The line number, counted from 1.
        line: usize,
        /// The column number, counted from 1.
        column: usize,
        /// The TOML parser's message.
        message: String,
    },
    /// The text contains an unknown key.
    #[error("line {line}, column {column}: unknown key `{key}`")]
    UnknownKey {
        /// The key as written.
        key: String,
        /// The line number, counted from 1.
        line: usize,
        /// The column number, counted from 1.
        column: usize,
        /// The key that was probably meant.
        suggestion: Option<&'static str>,
    },
    /// A number outside its range.
    #[error("{what} is {value}, but must be {min} to {max}")]
    OutOfRange {
        /// The name of the setting.
        what: &'static str,
        /// The given value.
        value: u64,
        /// The smallest allowed value.
        min: u64,
        /// The largest allowed value.
        max: u64,
    },
    /// The segment size is not a multiple of the block size.
    #[error("segment size {bytes} is not a multiple of {step} bytes")]
    UnalignedSegment {
        /// The requested size.
        bytes: u64,
        /// The block size.
        step: u64,
    },
    /// Two nodes have the same id.
    #[error("node id {id} appears twice")]
    DuplicateNode {
        /// The duplicated node id.
        id: u32,
    },
    /// Two nodes on one host would listen on one port.
    #[error("nodes {left} and {right} need the same port: each uses {cores} consecutive ports")]
    PortsOverlap {
        /// The id of the first node.
        left: u32,
        /// The id of the second node.
        right: u32,
        /// The number of ports that each node needs.
        cores: u16,
    },
    /// The archive is enabled but snapshots are disabled. Only entries that a snapshot covers are
    /// archived.
    #[error(
        "archiving the log is enabled, but snapshot_after is 0: without snapshots the log is never truncated and nothing is sealed"
    )]
    HistoryWithoutImages,
    /// A node's highest core would listen beyond port 65535, or its base port is 0.
    #[error("node {id}: ports {port} to {port} + {cores} - 1 are not all between 1 and 65535")]
    PortOutOfRange {
        /// The node's id.
        id: u32,
        /// The node's base port.
        port: u16,
        /// The number of ports that the node needs.
        cores: u16,
    },
    /// The layout does not contain the node.
    #[error("node {id} is not in the layout")]
    UnknownNode {
        /// The requested id.
        id: u32,
    },
    /// The list of CPUs does not have exactly one CPU per core.
    #[error("{cpus} CPUs are named for {cores} cores")]
    CpusMismatch {
        /// The number of CPUs listed.
        cpus: usize,
        /// The number of cores in the layout.
        cores: u16,
    },
}

const LAYOUT_KEYS: &[Key] = &[
    Key::plain("cluster"),
    Key::plain("cores"),
    Key::plain("groups"),
    Key::plain("segment"),
    Key {
        name: "limits",
        within: &[Key::plain("accounts_max"), Key::plain("transfers_max")],
    },
    Key {
        name: "node",
        within: &[Key::plain("id"), Key::plain("address")],
    },
];

/// The TOML representation of a layout.
#[derive(Deserialize)]
struct LayoutText {
    cluster: u64,
    cores: u16,
    groups: u64,
    segment: Option<ByteSize>,
    #[serde(default)]
    limits: Limits,
    #[serde(default)]
    node: Vec<NodeAddress>,
}

impl Layout {
    /// Returns the layout of a cluster with one node, whose id is 1, and one core.
    #[must_use]
    pub fn single_node(cluster: u64, address: SocketAddr, groups: u64) -> Self {
        Self::new(cluster, vec![NodeAddress { id: 1, address }], 1, groups)
    }

    /// Creates a layout with the default segment size and limits. Call `check` before using it.
    #[must_use]
    pub fn new(cluster: u64, nodes: Vec<NodeAddress>, cores: u16, groups: u64) -> Self {
        let limits = Limits::default();
        Self {
            cluster,
            cores,
            groups,
            segment_bytes: SEGMENT_BYTES_DEFAULT,
            limits,
            nodes,
        }
    }

    /// Parses and validates a layout.
    ///
    /// # Errors
    /// Returns a `ConfigError` if the text or the layout is invalid.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let read: LayoutText = keys::read(text, LAYOUT_KEYS)?;
        let layout = Self {
            cluster: read.cluster,
            cores: read.cores,
            groups: read.groups,
            segment_bytes: read.segment.map_or(SEGMENT_BYTES_DEFAULT, |size| size.0),
            limits: read.limits,
            nodes: read.node,
        };
        layout.check()?;
        Ok(layout)
    }

    /// Returns the layout as TOML, which `parse` reads back to an equal layout.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut text = format!(
            "cluster = {}\ncores = {}\ngroups = {}\nsegment = \"{}\"\n\n[limits]\naccounts_max = {}\ntransfers_max = {}\n",
            self.cluster,
            self.cores,
            self.groups,
            ByteSize(self.segment_bytes),
            self.limits.accounts_max,
            self.limits.transfers_max,
        );
        for node in &self.nodes {
            text.push_str(&format!(
                "\n[[node]]\nid = {}\naddress = \"{}\"\n",
                node.id, node.address
            ));
        }
        text
    }

    /// Validates the layout.
    ///
    /// # Errors
    /// Returns the first rule that the layout breaks.
    pub fn check(&self) -> Result<(), ConfigError> {
        within("cluster", self.cluster, 0, CLUSTER_MAX)?;
        within("cores", u64::from(self.cores), 1, u64::from(CORES_MAX))?;
        within("groups", self.groups, 1, GROUPS_MAX)?;
        within(
            "segment",
            self.segment_bytes,
            SEGMENT_BYTES_MIN,
            SEGMENT_BYTES_MAX,
        )?;
        within("accounts_max", self.limits.accounts_max, 1, CLUSTER_MAX)?;
        within("transfers_max", self.limits.transfers_max, 1, CLUSTER_MAX)?;
        within(
            "number of nodes",
            self.nodes.len() as u64,
            1,
            NODES_MAX as u64,
        )?;
        if !self.segment_bytes.is_multiple_of(SEGMENT_BYTES_STEP) {
            let (bytes, step) = (self.segment_bytes, SEGMENT_BYTES_STEP);
            return Err(ConfigError::UnalignedSegment { bytes, step });
        }
        for (rank, node) in self.nodes.iter().enumerate() {
            self.check_node(node, &self.nodes[..rank])?;
        }
        Ok(())
    }

    /// Checks the ports of a node whose number of cores may differ from that of the others.
    pub(crate) fn check_ports_of(&self, node: NodeId) -> Result<(), ConfigError> {
        within("cores", u64::from(self.cores), 1, u64::from(CORES_MAX))?;
        let own = self.nodes.iter().find(|own| own.id == node.0);
        self.nodes.iter().try_for_each(|other| {
            let is_below = |own: &&NodeAddress| own.address.port() < other.address.port();
            self.check_node(other, own.filter(is_below).copied().as_slice())
        })
    }

    fn check_node(&self, node: &NodeAddress, before: &[NodeAddress]) -> Result<(), ConfigError> {
        within("node id", u64::from(node.id), 1, u64::from(u32::MAX))?;
        let (id, port, cores) = (node.id, node.address.port(), self.cores);
        if port == 0 || port.checked_add(cores - 1).is_none() {
            return Err(ConfigError::PortOutOfRange { id, port, cores });
        }
        for other in before {
            if other.id == id {
                return Err(ConfigError::DuplicateNode { id });
            }
            let near = other.address.port().abs_diff(port) < cores;
            if near && other.address.ip() == node.address.ip() {
                return Err(ConfigError::PortsOverlap {
                    left: other.id,
                    right: id,
                    cores,
                });
            }
        }
        Ok(())
    }

    /// Returns a hash of everything that nodes must agree on: the cluster number, groups, cores,
    /// node ids, limits and `RULES`. Addresses and segment sizes are left out, because they may
    /// differ between nodes.
    #[must_use]
    pub fn layout_digest(&self) -> u64 {
        self.digest_under(RULES)
    }

    fn digest_under(&self, rules: u64) -> u64 {
        let mut hash = Xxh3::new();
        for number in [
            self.cluster,
            u64::from(self.cores),
            self.groups,
            self.limits.accounts_max,
            self.limits.transfers_max,
            self.nodes.len() as u64,
            rules,
        ] {
            hash.update(&number.to_le_bytes());
        }
        for node in &self.nodes {
            hash.update(&node.id.to_le_bytes());
        }
        hash.digest()
    }

    /// Returns the core that runs a group on a node with this layout's number of cores.
    #[must_use]
    pub fn core_of(&self, group: GroupId) -> u16 {
        placement::core_of(group.0, self.cores)
    }

    /// Returns the groups that run on a core, in ascending order.
    pub fn groups_of(&self, core: u16) -> impl Iterator<Item = GroupId> + use<> {
        placement::groups_of(core, self.cores, self.groups).map(GroupId)
    }

    /// Returns the nodes that replicate a group, the preferred leader first.
    pub fn ranks_of(&self, group: GroupId) -> impl Iterator<Item = NodeId> + '_ {
        let ranks = placement::ranks_of(group.0, self.nodes.len());
        ranks.map(move |position| NodeId(self.nodes[position].id))
    }

    /// Returns the address on which a core of a node listens.
    #[must_use]
    pub fn address_of(&self, node: NodeId, core: u16) -> Option<SocketAddr> {
        let found = self.nodes.iter().find(|known| known.id == node.0)?;
        let mut address = found.address;
        address.set_port(address.port().checked_add(core)?);
        Some(address)
    }
}

impl Options {
    /// Validates the options against a layout.
    ///
    /// # Errors
    /// Returns `CpusMismatch`, `OutOfRange` or `HistoryWithoutImages`.
    pub fn check(&self, layout: &Layout) -> Result<(), ConfigError> {
        within(
            "connections_max",
            u64::from(self.connections_max),
            1,
            u64::from(CONNECTIONS_MAX),
        )?;
        within(
            "election_timeout_ms",
            self.election_timeout_ms,
            ELECTION_TIMEOUT_MS_MIN,
            ELECTION_TIMEOUT_MS_MAX,
        )?;
        within("awake_us", self.awake_us, 0, AWAKE_US_MAX)?;
        let (least, most) = (
            u64::from(wal::limits::SEGMENTS_MIN) * layout.segment_bytes,
            u64::from(u32::MAX),
        );
        within(
            "log_max",
            self.log_bytes_max.0,
            least,
            most.saturating_mul(layout.segment_bytes),
        )?;
        if self.history.is_some() && self.image_after_bytes.0 == 0 {
            return Err(ConfigError::HistoryWithoutImages);
        }
        match &self.cpus {
            Some(cpus) if cpus.len() != usize::from(layout.cores) => {
                Err(ConfigError::CpusMismatch {
                    cpus: cpus.len(),
                    cores: layout.cores,
                })
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn within(
    what: &'static str,
    value: u64,
    min: u64,
    max: u64,
) -> Result<(), ConfigError> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(ConfigError::OutOfRange {
        what,
        value,
        min,
        max,
    })
}

#[cfg(test)]
mod tests;
