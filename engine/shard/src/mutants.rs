//! Deliberate bugs that tests plant in the shard to show that the checks would catch them (mutation
//! testing).
//!
//! Without the feature `testing`, `is_planted` is always false, so a production build contains none
//! of these branches.

#![cfg_attr(
    not(feature = "testing"),
    expect(unreachable_pub, reason = "whoever plants a fault names it")
)]

/// A deliberate bug that a test can plant in the shard. The bugs for Raft itself are in
/// `raft::mutants`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// Reports writes as durable when the log has only accepted them.
    PersistedBeforeDurable,
    /// An idle core does not check whether the log has failed, and keeps running.
    FailureUnnoticed,
    /// A hard state records the commit index even if the committed entries are not in the log yet.
    PromiseVouchesForAll,
    /// The term and the vote are not written to the log.
    PromiseUnwritten,
    /// Recovery restores the term but forgets the vote.
    VoteForgotten,
    /// A leader applies and answers entries that are only in its own log.
    AppliesUncommitted,
    /// Recovery counts everything in the log as committed.
    RecoversUncommitted,
    /// Recovery applies the newest committed entry twice.
    AppliedTwiceAfterRestart,
    /// A completed write counts as durable even if its entries were superseded meanwhile.
    CutForgotten,
    /// Some requests are routed to the wrong group of the same core.
    WrongGroup,
    /// A confirmed read is answered before its index is applied.
    ReadsTooEarly,
    /// A replica that is not a caught-up leader refuses an operation as unknown, although its own state may merely be
    /// outdated.
    AnyReplicaRefuses,
    /// A deposed leader replies to clients that their proposed requests were not executed, although
    /// they may still commit.
    DeposedRefuses,
    /// An append with several entries leaves out one of them when it is written to the log.
    EntrySkipped,
    /// Truncates entries before they are sealed.
    GivenUpUnsealed,
    /// Entries that are applied and durable are never evicted from memory.
    NothingTrimmed,
    /// Some entries are sealed with a wrong operation number.
    SealedOtherwise,
    /// A replica that has lost the end of its log counts as complete.
    EndNotMissed,
    /// After a log has lost entries, its former end is recorded only in the watermarks file beside the log, and not in
    /// the hard state.
    LostEndUnwritten,
    /// A replica becomes leader before the entries that it fetched for a repair are durable.
    RepairNotStored,
    /// A node that cannot prove its log to be complete votes anyway, without asking its peers how much of that log they
    /// have seen.
    NobodyAsked,
    /// A node writes its own time into entries, regardless of the others' clocks.
    OwnClockBelieved,
    /// A leader stamps entries without waiting for the others' clocks, and compares them only at heartbeats.
    ClockUncheckedAtStart,
    /// Nodes accept each other although their founding ids show that they belong to different
    /// clusters.
    FoundingUnchecked,
    /// An election quorum of newly formatted nodes begins a cluster without waiting for the other
    /// initial nodes.
    QuorumFounds,
    /// A read of the archived log returns some entries with a changed byte.
    HistoryToldOtherwise,
    /// A quorum read does not wait for the entries that the other voters have.
    QuorumReadTooEarly,
    /// A read with bounded staleness accepts a confirmation of any age.
    FreshForEver,
    /// A write is answered as soon as it commits, even if the client demanded more copies.
    CopiesNotAwaited,
    /// A write is answered before it is replicated to as many sites as a residency rule demands.
    SitesNotAwaited,
    /// A node at a forbidden site receives entries and files.
    ResidencyIgnored,
    /// A leader changes the voters without checking that the nodes have caught up.
    EverybodyFit,
    /// Only the first leader of a group carries out membership changes.
    TargetLeftBehind,
    /// A node whose leadership is to be drained keeps leading.
    RestIgnored,
    /// A node is refused as soon as one group has removed it, although other groups still need it.
    RefusedTooEarly,
    /// At startup, a snapshot is deleted if one of its chapter files cannot be opened.
    StartRemovesSnapshot,
    /// A replica that accepts a loss continues from its own log, although another replica has more
    /// entries.
    LossAcceptedBlindly,
    /// A copied data folder counts as outdated as soon as one peer with an original folder answers.
    MovedFolderLosesVotes,
    /// A node with a copied data folder joins the cluster without checking whether the original
    /// still runs at its address.
    CopyJoinsUnchecked,
    /// A group that commits nothing is not reported as long as it has a leader.
    StallUnnoticed,
    /// A link's usual stalls do not extend the election timeout, and a leader gives up its leadership even if its links
    /// stall only one at a time.
    JitterIgnored,
    /// A node asks a peer which of the node's log positions the peer remembers. The reply wrongly omits the positions
    /// from before the node changed its number of cores.
    OtherCoresForgotten,
    /// Changing a node's number of cores copies the entries to the new logs, but neither the hard
    /// states nor the groups' watermarks.
    CoreChangeForgetsVotes,
    /// After a group has moved away, a node deletes its copy without asking the new voters whether
    /// theirs are complete.
    CopiesUnconfirmed,
    /// A node keeps the files of a group that has moved away.
    FilesLeftBehind,
    /// The scrub counts a damaged chapter file, and leaves it as it is.
    ChapterUnrepaired,
    /// A replica takes no sample of its digest after a receipt.
    ReceiptsNotSampled,
}

foundation::mutant_switch!(pub(crate));
