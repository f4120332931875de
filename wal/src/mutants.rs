//! Deliberate bugs that tests plant in the log, to show that the tests detect them (mutation
//! testing).
//!
//! Without the feature `testing`, `is_planted` is constantly false, so a production build contains
//! none of these branches.

#![cfg_attr(
    not(feature = "testing"),
    expect(unreachable_pub, reason = "whoever plants a fault names it")
)]

/// A bug that can be planted in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// A record is reported as durable as soon as it is appended.
    DurableWhenAppended,
    /// A write that failed permanently is treated as durable.
    FailedWriteTakenAsDone,
    /// A torn block is accepted as complete.
    TornTailAccepted,
    /// Payloads are returned without checking their checksums.
    ChecksumNotVerified,
    /// The record that begins a segment is lost.
    LostOnRotation,
    /// A reopened log continues one page too early and overwrites its tail.
    TailOverwritten,
    /// Damage in the middle of the log is treated as its end.
    CutsAtDamage,
    /// A copy of a log is trusted to be up to date.
    CopyTrusted,
    /// A file is recycled at once, before a durable block has declared it unneeded.
    RetiredTooEarly,
    /// The readers of a chapter file see the bytes on the disk directly, as through a memory mapping, instead of a
    /// verified copy.
    #[cfg(feature = "testing")]
    ChaptersMapped,
}

foundation::mutant_switch!(pub(crate));
