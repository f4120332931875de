//! Deliberate bugs for mutation testing, which shows that the tests would detect a broken Raft.
//!
//! The bugs are compiled only with the feature `testing`, so a production build contains none of them. Each bug is
//! caught by a test:
//!
//! - The model checker in `tests/model.rs` finds most of them by exhaustive search.
//! - `StaleAcknowledgement` and `CommitUnverified` need longer schedules than the search reaches, so `tests/model.rs`
//!   lists their schedules explicitly.
//! - `MatchedNeverFalls` needs two processes with the same node id, which the simulator and a test
//!   of the shard provide.

use crate::quorum_read::QuorumRead;
use crate::raft::Raft;

impl Raft {
    /// Injects a bug into this replica.
    pub fn plant(&mut self, mutant: Mutant) {
        self.config.mutant = Some(mutant);
    }
}

impl QuorumRead {
    /// Injects a bug into this quorum read.
    pub fn plant(&mut self, mutant: Mutant) {
        self.mutant = Some(mutant);
    }
}

impl Raft {
    pub(crate) fn is_mutant(&self, mutant: Mutant) -> bool {
        self.config.mutant == Some(mutant)
    }
}

/// A deliberate bug for mutation tests. Each variant names the faulty behaviour and its
/// consequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// The leader commits with a quorum of one, so committed entries are lost when it fails.
    CommitQuorumLowered,
    /// Votes are sent before they are durable, so a term can have two leaders after a crash.
    VoteBeforeDurable,
    /// Followers acknowledge entries before they are durable, so a crash can lose a committed
    /// entry.
    AcknowledgeBeforeDurable,
    /// A late disk completion for an overwritten entry acknowledges its replacement, which may
    /// never be written.
    StaleAcknowledgement,
    /// Entries of earlier terms are committed by counting replicas, so a later leader can overwrite
    /// them (Raft paper, figure 8).
    CommitOldTerms,
    /// Votes are granted without comparing logs, so a leader can lack committed entries.
    VoteForAnyLog,
    /// Quorum sizes change in one step even if old and new quorums do not intersect. The old
    /// configuration can then elect a leader that lacks entries committed under the new one.
    IncompatibleQuorumStep,
    /// A configuration is proposed before the previous one, or an entry of the leader's own term,
    /// is committed. Two configurations with disjoint quorums can then be in use together.
    OverlappingChanges,
    /// The leader serves reads without confirming its leadership, so a deposed leader returns stale
    /// data.
    ReadWithoutRound,
    /// A quorum read waits for only `voters - commit + 1` voters, not for an election quorum, so it
    /// misses writes while the commit size is being lowered. This bug is injected into
    /// `QuorumRead`.
    ReadQuorumTooSmall,
    /// Replicas that lost acknowledged entries vote as usual, so they can elect a leader that lacks
    /// those entries.
    DamagedVotes,
    /// A replica that forgot its votes resumes voting as soon as it has all entries, so a term can
    /// have two leaders.
    ForgivenUnproven,
    /// A replica that lost entries compares a candidate's log with its own shortened log, not with the log that it had
    /// before the loss.
    EndForgotten,
    /// A voter grants its vote to every candidate of a term.
    SecondVote,
    /// A candidate wins with one vote fewer than an election quorum.
    ElectedByTooFew,
    /// A follower adopts its leader's commit index without verifying that their logs match up to
    /// it.
    CommitUnverified,
    /// A follower appends entries although the preceding entry has a different term than the
    /// leader's.
    LogUnchecked,
    /// A new leader serves reads before it has committed an entry of its own term, so its read
    /// index can be too low.
    ReadBeforeOwnEntry,
    /// A leader never lowers a match index, even if another process with the same node id sent the acknowledgement. The
    /// real member then never catches up.
    MatchedNeverFalls,
}
