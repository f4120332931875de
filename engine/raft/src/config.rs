//! The inputs for starting a replica: its limits, its timing, and the state restored from storage.
//!
//! All limits are positive. A proposal of one entry always fits when nothing else is uncommitted.

use crate::effects::HardState;
use crate::membership::Membership;
use crate::term_log::LogError;
use machine::ids::{EntryId, Index, NodeId};

/// The timing and limits of one replica.
///
/// The fields that a leader reads for every entry come last and fit in one cache line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub struct Config {
    /// The id of this node.
    pub id: NodeId,
    /// This replica's position in the order of campaigns: rank 0 times out first, then rank 1, and
    /// so on. The rank affects timers only, never votes.
    pub rank: u32,
    /// True if the replica runs a pre-vote before it starts an election (Raft dissertation, section
    /// 9.6).
    pub pre_vote: bool,
    /// True if a leader steps down when it does not hear from an election quorum, and voters ignore
    /// candidates while their leader is alive.
    pub check_quorum: bool,
    /// A deliberate bug, which mutation tests inject to show that the checks detect it.
    #[cfg(feature = "testing")]
    pub mutant: Option<crate::mutants::Mutant>,
    /// The maximum number of reads that may wait for confirmation.
    pub max_reads: usize,
    /// How long a leader may be silent before others campaign, in nanoseconds.
    pub election_timeout: u64,
    /// The maximum number of unacknowledged `Append` messages per follower.
    pub max_inflight_messages: usize,
    /// The maximum size of the unacknowledged entries per follower, in bytes.
    pub max_inflight_bytes: u64,
    /// The maximum number of uncommitted entries. Further proposals fail with `ProposeError::Busy`.
    pub max_uncommitted_entries: u64,
    /// The maximum size of the uncommitted entries, in bytes.
    pub max_uncommitted_bytes: u64,
    /// The maximum size of the entries in one `Append`, in bytes. A single entry may exceed it.
    pub max_append_bytes: u64,
    /// The maximum number of entries in one `Append`.
    pub max_append_entries: u32,
    /// The maximum number of unacknowledged entries per follower.
    pub max_inflight_entries: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            id: NodeId(0),
            election_timeout: 500_000_000,
            max_inflight_messages: 256,
            max_inflight_bytes: 16 << 20,
            max_inflight_entries: 1 << 20,
            max_uncommitted_entries: 1 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_append_entries: 4096,
            max_append_bytes: 1 << 20,
            max_reads: 4096,
            rank: 0,
            pre_vote: true,
            check_quorum: true,
            #[cfg(feature = "testing")]
            mutant: None,
        }
    }
}

impl Config {
    /// Returns the default settings for the node `id`.
    #[must_use]
    pub fn of(id: NodeId) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    /// Checks that all limits are positive.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let limits = [
            self.election_timeout,
            self.max_inflight_messages as u64,
            u64::from(self.max_inflight_entries),
            self.max_inflight_bytes,
            self.max_uncommitted_entries,
            self.max_uncommitted_bytes,
            u64::from(self.max_append_entries),
            self.max_append_bytes,
            self.max_reads as u64,
        ];
        if limits.contains(&0) {
            return Err(ConfigError::ZeroLimit);
        }
        Ok(())
    }
}

/// The state that a replica reads back from its storage when it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The stored term and vote.
    pub hard_state: HardState,
    /// The configuration as of `snapshot`.
    pub membership: Membership,
    /// The last entry that the snapshot covers; the log starts after it. Term and index are 0 if
    /// there is no snapshot.
    pub snapshot: EntryId,
    /// The term and the first index of each run of equal terms after the snapshot.
    pub runs: Vec<EntryId>,
    /// The last entry's index; the snapshot's when the log is empty.
    pub last: Index,
    /// The configuration entries in the log.
    pub configurations: Vec<(Index, Membership)>,
    /// The highest index that is known to be committed.
    pub commit: Index,
    /// The highest index that the state machine has applied.
    pub applied: Index,
    /// The data loss that the storage has detected, if any.
    pub damage: Damage,
}

/// The kind of durable state that a replica's storage has lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Damage {
    /// Nothing is lost.
    #[default]
    None,
    /// Acknowledged entries were missing or unreadable, and the log was truncated before them. Term
    /// and vote are intact.
    ///
    /// The replica counts in no quorum until it has the entries again, and votes only if it knows
    /// where its log ended (`Raft::set_lost_end`). The storage must keep this state across restarts
    /// until `Raft::damage` returns `None`, and the transport must deliver no message from earlier
    /// connections.
    Entries,
    /// The stored term or vote may be outdated, because the disk is empty or an old copy. The
    /// replica acts as a learner until a leader has restored its log and its forgotten votes can no
    /// longer decide an election.
    Votes,
}

impl Restored {
    /// Returns the state of a replica of a new group, whose log is empty.
    #[must_use]
    pub fn initial(membership: Membership) -> Self {
        Self {
            hard_state: HardState::default(),
            membership,
            snapshot: EntryId::default(),
            runs: Vec::new(),
            last: Index(0),
            configurations: Vec::new(),
            commit: Index(0),
            applied: Index(0),
            damage: Damage::None,
        }
    }
}

/// The reasons why a replica cannot start with these values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A limit or the election timeout is zero.
    #[error("a Raft limit or the election timeout is zero; all of them must be positive")]
    ZeroLimit,
    /// The restored term runs do not describe a valid log.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The restored configuration entries lie outside the log or are out of order.
    #[error("the restored configuration entries are out of order or outside the log")]
    Configurations,
    /// The commit or applied index is outside the log.
    #[error("the restored commit or applied index is beyond the end of the log")]
    Indexes,
}
