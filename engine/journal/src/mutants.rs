//! Deliberate bugs (mutants) that the simulator can enable in the upkeep of old history, to prove that
//! its checks detect them.

#![cfg_attr(
    not(feature = "testing"),
    expect(unreachable_pub, reason = "whoever plants a fault names it")
)]

/// A deliberate bug that affects every replica in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// A search of the old history skips the oldest top-level index volume.
    RootSkipped,
    /// Old history is evicted from the disk before the object store has it.
    EvictsUnstored,
    /// Old history is evicted from the disk after its upload, without being read back from the object store first.
    EvictsOnTrust,
    /// The old history in the object store is not scrubbed, and counts as readable.
    StoreUnscrubbed,
    /// Evicted files are not fetched back, although the disk has no limit.
    EvictedStayAway,
    /// Old history stays on the disk although it exceeds the limit.
    NeverEvicts,
    /// The pages of old history are used without being verified.
    PagesUnchecked,
}

foundation::mutant_switch!(pub(crate));
