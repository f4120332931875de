//! Faults that tests plant into the turn to show that they would be noticed.
//!
//! - Without the feature `mutants` the question is a constant: a production build has no such branch.

#![cfg_attr(
    not(feature = "mutants"),
    expect(unreachable_pub, reason = "whoever plants a fault names it")
)]

/// A fault that tests plant into a turn; those of consensus are in `raft::mutants`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// Reports writes as durable when the log has only accepted them.
    PersistedBeforeDurable,
    /// Does not check whether the log has failed: an idle core continues.
    FailureUnnoticed,
    /// A hard state has the commit index, whether or not the entries stand before it.
    PromiseVouchesForAll,
    /// Term and vote are not written.
    PromiseUnwritten,
    /// Recovery finds the term and not the vote.
    VoteForgotten,
    /// A leader applies and answers entries that are only in its own log.
    AppliesUncommitted,
    /// Recovery counts everything in the log as committed.
    RecoversUncommitted,
    /// Recovery applies the newest committed entry twice.
    AppliedTwiceAfterRestart,
    /// A write that was superseded meanwhile counts all the same.
    CutForgotten,
    /// Now and then a request goes to the neighbouring group.
    WrongGroup,
    /// A confirmed read is answered before its index is applied.
    ReadsTooEarly,
    /// A replica that is not a caught-up leader refuses operations that its state does not know yet.
    AnyReplicaRefuses,
    /// A deposed leader answers that requests in its log were not carried out.
    DeposedRefuses,
    /// A long append leaves out an entry in the middle.
    EntrySkipped,
    /// Truncates entries before they are sealed.
    GivenUpUnsealed,
    /// What is applied and durable stays in memory.
    NothingTrimmed,
    /// Every other node seals with another codec.
    SealedByTaste,
    /// Now and then an entry is sealed under another operation.
    SealedOtherwise,
    /// A replica whose log lacks its end counts as complete.
    EndNotMissed,
    /// Only the marks have the end of a log that lost entries.
    LostEndUnwritten,
    /// A replica leads with entries that it fetched into memory alone.
    RepairNotStored,
    /// A node whose log proves nothing votes without asking its peers how far they saw it.
    NobodyAsked,
    /// A node writes its own time into entries, regardless of the others' clocks.
    OwnClockBelieved,
    /// Now and then returns an entry of a group's history with a changed byte.
    HistoryToldOtherwise,
    /// A quorum read does not wait for the entries that the other voters have.
    QuorumReadTooEarly,
    /// A state that was confirmed once counts as fresh for ever.
    FreshForEver,
    /// A write is answered at its commit, wherever it was to be stored.
    CopiesNotAwaited,
    /// A leader changes voters as if every node kept up.
    EverybodyFit,
    /// Only the first leader of a group works off its target.
    TargetLeftBehind,
    /// A node that is to rest keeps its leaderships.
    RestIgnored,
    /// A node that one group has removed is refused, though others need it.
    RefusedTooEarly,
    /// A start removes a snapshot when one of its chapters cannot be opened.
    StartRemovesSnapshot,
    /// A group whose founder starts late never reaches the level that it was formatted with.
    LateNodeHoldsLevel,
    /// A group raises its level without an order once all disks were replaced.
    NewDisksRaiseLevel,
    /// A replica that accepts a loss continues from its own log, although another one has more.
    LossAcceptedBlindly,
    /// A copied folder counts as an old one as soon as a peer with an original folder answers.
    MovedFolderLosesVotes,
    /// A copied folder joins the cluster without checking who runs at its address.
    CopyJoinsUnchecked,
    /// A group that commits nothing is not reported as long as it has a leader.
    StallUnnoticed,
}

#[cfg(feature = "mutants")]
mod planted {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Plants this fault into the shards of this thread; `None` removes it.
    pub fn plant(mutant: Option<Mutant>) {
        PLANTED.set(mutant);
    }

    pub(crate) fn is_planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }
}

#[cfg(feature = "mutants")]
pub(crate) use planted::is_planted;
#[cfg(feature = "mutants")]
pub use planted::plant;

/// Nothing is planted where nothing can be.
#[cfg(not(feature = "mutants"))]
pub(crate) const fn is_planted(_mutant: Mutant) -> bool {
    false
}
