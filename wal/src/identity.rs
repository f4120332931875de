//! A log's identity, and the seeds (initial CRC values) that make the checksums of blocks and records depend on their
//! location.
//!
//! - Different logs, segments and uses of a file have different seeds, except for chance collisions
//!   of the CRC.
//! - Within a segment, each offset gives a different seed. A block that is read at a wrong offset
//!   therefore always fails its checksum.

use crc32fast::Hasher;

/// The identity that distinguishes a log from the logs of all other cores, nodes and clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The cluster's id.
    pub cluster: u128,
    /// The node's id in its cluster.
    pub node: u64,
    /// The number of the core that owns the log.
    pub log: u32,
}

impl std::fmt::Display for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { cluster, node, log } = self;
        write!(f, "core {log} of node {node} of cluster {cluster}")
    }
}

/// One particular instance of a log: its identity and its creation time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Life {
    /// The log's identity.
    pub identity: Identity,
    /// The creation time of the log in nanoseconds. It distinguishes two logs that have the same
    /// identity.
    pub birth: u64,
}

impl Life {
    /// Returns the checksum seeds for one segment in one incarnation (one opening) of the log.
    #[must_use]
    pub fn seeds(&self, segment: u64, incarnation: u32) -> Seeds {
        let mut hasher = Hasher::new();
        hasher.update(&self.identity.cluster.to_le_bytes());
        hasher.update(&self.identity.node.to_le_bytes());
        hasher.update(&self.identity.log.to_le_bytes());
        hasher.update(&self.birth.to_le_bytes());
        hasher.update(&segment.to_le_bytes());
        hasher.update(&incarnation.to_le_bytes());
        Seeds(hasher.finalize())
    }
}

/// The initial CRC values for the blocks and records of one segment and incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seeds(u32);

impl Seeds {
    /// Returns arbitrary seeds, for fuzzing the parsers.
    #[cfg(feature = "testing")]
    pub(crate) const fn of(seed: u32) -> Self {
        Self(seed)
    }

    /// Returns the initial CRC value for a block header at this offset of the segment.
    #[must_use]
    pub const fn block(self, offset: u32) -> u32 {
        self.0 ^ offset
    }

    /// Returns the initial CRC value for a record header at this offset of the segment.
    #[must_use]
    pub const fn record(self, offset: u32) -> u32 {
        !self.0 ^ offset
    }
}
