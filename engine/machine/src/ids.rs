//! The numeric types of consensus: node ids, group ids, terms, log indexes and times.

use core::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The id of a node, which is one process on one machine. The id of a removed node is never
    /// used again.
    NodeId(u32)
}
number! {
    /// The id of a Raft group.
    GroupId(u64)
}
number! {
    /// A Raft term, which has at most one leader (Raft paper, section 5.1).
    Term(u64)
}
number! {
    /// A position in a group's log. The first entry has index 1, and 0 means "before the log".
    Index(u64)
}
number! {
    /// A time in nanoseconds on this node's monotonic clock. Times of two nodes are never compared
    /// directly.
    Time(u64)
}
number! {
    /// The sequence number of a request to persist state. It increases strictly within one group of
    /// one process.
    ///
    /// Completions are reported by this number, not by log index. A late completion for an entry
    /// that was overwritten meanwhile therefore cannot acknowledge its replacement (an ABA
    /// problem).
    PersistSeq(u64)
}
number! {
    /// The id of a linearizable read that is in progress at this replica.
    ReadId(u64)
}

/// The term and index that identify a log entry.
///
/// Two logs that contain the same `EntryId` are identical up to it (log matching, Raft paper,
/// section 5.3). The ordering is the one that elections use: a log is at least as up to date as
/// another if its last `EntryId` is not smaller (section 5.4.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// The term in which the entry was proposed.
    pub term: Term,
    /// The entry's position in the log.
    pub index: Index,
}

impl Time {
    /// Returns this time plus `nanos` nanoseconds, saturating on overflow.
    #[must_use]
    pub fn plus(self, nanos: u64) -> Self {
        Self(self.0.saturating_add(nanos))
    }

    /// Returns the nanoseconds from `earlier` to this time, or 0 if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl Index {
    /// Returns the following index.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the preceding index, or 0 for index 0.
    #[must_use]
    pub fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}
