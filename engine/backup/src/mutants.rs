//! Deliberate bugs (mutants) that the simulator can enable in backup and restore, to prove that its checks detect them.
//! Without the feature `testing`, `is_planted` is the constant false.

/// A deliberate bug in backup or restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Mutant {
    /// A restore point does not confirm that the groups which were idle are still idle.
    IdleGroupUnconfirmed,
    /// A restore point is published before the store has its entries.
    MomentBeforeItsLog,
    /// A restore decides where to stop each log by the leader's clock in the entries' headers, and not by the group's
    /// time.
    CutByEntryClock,
    /// Retention removes the newest stored snapshot before the period that is kept.
    BaseStateRemoved,
    /// A node uses any store that has its cluster's number, and creates a new store at any address that
    /// has none.
    IdentityUnchecked,
    /// A restore gives up on a lost chapter file of the old history, although it could be rebuilt from
    /// the log.
    OldChapterNotRebuilt,
    /// Retention uses the node's own clock to compute how old restore points and objects are.
    AgesByOwnClock,
}

foundation::mutant_switch!(pub);
