//! Records whether this node and its peers encrypt their data at rest, and with which keys.
//!
//! Each node is configured with its keys separately, and Raft works even if they differ. Without the announcements
//! below, nothing would show that a node lacks keys, or that it cannot read the objects that the others store.
//!
//! - A node that encrypts announces that to each peer, before anything else on a connection.
//! - Its later announcements carry a *sample*, which is a random key that its key provider has
//!   wrapped. A peer that cannot unwrap the sample has different keys.

use std::collections::{BTreeMap, BTreeSet};

use machine::ids::{NodeId, Time};

/// The announcement flag which says that the sender encrypts its disk.
pub(crate) const DISK: u64 = 1;
/// The announcement flag which says that the sender encrypts its uploads to the object store.
pub(crate) const OBJECTS: u64 = 2;
/// The maximum size in bytes of a sample, which is a wrapped key.
pub(crate) const SAMPLE_BYTES_MAX: usize = 512;

/// Each peer's *sample*, which is a random key that the peer's key provider has wrapped.
pub type Samples = BTreeMap<NodeId, Vec<u8>>;

/// A non-blocking function that submits the peers' samples (wrapped test keys) to the key provider.
/// If there is a new result, it returns this node's own sample and the peers whose samples the
/// provider has refused to unwrap.
pub type CompareKeys = Box<dyn FnMut(Samples) -> Option<(Vec<u8>, BTreeSet<NodeId>)>>;

/// A node's encryption settings, for [`crate::Shard::set_encryption`].
#[derive(Default)]
#[non_exhaustive]
pub struct Encryption {
    /// True if the log and the files on the node's disk are encrypted.
    pub of_disk: bool,
    /// True if the objects that the node stores are encrypted.
    pub of_objects: bool,
    /// True if the operator wants the node to encrypt less than its peers.
    pub is_optional: bool,
    /// The function that compares this node's keys with its peers'. Only one core needs to run it.
    pub compare: Option<CompareKeys>,
}

/// The last announcement of a peer.
pub(crate) struct Announcement {
    pub(crate) flags: u64,
    pub(crate) sample: Vec<u8>,
    /// The incarnation of the process that sent it.
    pub(crate) incarnation: u64,
}

#[derive(Default)]
pub(crate) struct Encryptions {
    pub(crate) own: Encryption,
    pub(crate) sample: Vec<u8>,
    pub(crate) peers: BTreeMap<NodeId, Announcement>,
    /// The peers with different keys, whose samples (wrapped test keys) this node cannot unwrap.
    pub(crate) differing: BTreeSet<NodeId>,
    /// The peer that forces this node to stop, because the peer encrypts its data while this node has neither keys nor
    /// data.
    pub(crate) refused_by: Option<NodeId>,
    pub(crate) next_at: Time,
}

impl Encryptions {
    /// Returns the flags of this node's announcement.
    pub(crate) fn flags(&self) -> u64 {
        (u64::from(self.own.of_disk) * DISK) | (u64::from(self.own.of_objects) * OBJECTS)
    }

    /// Returns a peer that encrypts some kind of data which this node leaves unencrypted. `what` selects the kinds, as
    /// a mask of `DISK` and `OBJECTS`.
    pub(crate) fn stricter_peer(&self, what: u64) -> Option<NodeId> {
        let lacking = what & !self.flags();
        let mut peers = self.peers.iter();
        let found = peers.find(|(_, peer)| peer.flags & lacking != 0);
        found.map(|(node, _)| *node)
    }

    /// Returns whether this node must upload nothing, because it would put unencrypted objects into
    /// a store that its peers encrypt.
    pub(crate) fn withholds_uploads(&self) -> bool {
        !self.own.is_optional && self.stricter_peer(OBJECTS).is_some()
    }
}
