//! The kinds of requests that nodes send to each other in `FETCH` frames, such as for files,
//! entries and log positions.

use wal::archive::FileKind;

/// Returns the request kind that fetches a file of this kind.
pub(crate) const fn kind_number(kind: FileKind) -> u8 {
    match kind {
        FileKind::Manifest => 0,
        FileKind::Snapshot => 1,
        FileKind::Chapter => 2,
        FileKind::Sealed => 3,
    }
}

/// The request kind for one log entry, identified by its index.
pub(crate) const ENTRY: u8 = 4;

/// The request kind for one applied entry from the log or a sealed segment, which backfill uses.
pub(crate) const OLD_ENTRY: u8 = 5;

/// The request kind that reports the sender's log position, and queries which position the receiver
/// remembers for the sender.
pub(crate) const POSITION: u8 = 6;

/// The request kind for one log entry that must provably precede another entry, which the request
/// names. Gap repair uses it.
pub(crate) const LEADING_TO: u8 = 7;

/// The request kind for the reading of the receiver's wall clock.
pub(crate) const CLOCK: u8 = 8;

/// The request kind for the last log index of the group in the field `number`, which a quorum read
/// needs.
pub(crate) const LOG_END: u8 = 16;

/// The request kind for the receiver's round-trip times to its peers.
pub(crate) const DISTANCES: u8 = 17;

/// The request kind for the state of the receiver's logs in the groups that the request's body
/// lists.
pub(crate) const STANDINGS: u8 = 24;

/// The request kind that announces what the sender encrypts. It gets no reply.
pub(crate) const ENCRYPTION: u8 = 32;

/// The request kind that reports the sender's site. It gets no reply.
pub(crate) const SITE: u8 = 33;

/// The request kind that reports, in the field `number`, the id (*origin*) of this fork of the
/// cluster's history. If `number` is 0, it asks the receiver for that id.
pub(crate) const ORIGIN: u8 = 34;
/// The request kind with which a leader announces its groups. It gets no reply.
pub(crate) const ANNOUNCEMENTS: u8 = 36;
/// The request kind that asks whether the receiver has a complete copy of the group in the field `number`.
pub(crate) const COMPLETE_COPY: u8 = 37;

/// The request kind that reports two counts. The field `group` has the number of groups that the sender knows, and the
/// field `number` says how many of them have committed an entry.
///
/// Its body names the parents of the groups that the sender leads. It gets no reply.
pub(crate) const GROUPS: u8 = 38;

/// The request kind that asks which object store the receiver has, or answers that question.
pub(crate) const STORE: u8 = 35;

/// The request kind that reports the sender's founding id, or that the sender is a new node without
/// one. It gets no reply.
pub(crate) const FOUNDING: u8 = 48;

/// The request kind whose body has digests of the sender's replicas.
pub(crate) const DIGESTS: u8 = 49;

/// Returns the kind of file that a request kind fetches, if it fetches a file.
pub(crate) fn kind_of(number: u8) -> Option<FileKind> {
    FileKind::ALL
        .into_iter()
        .find(|kind| kind_number(*kind) == number)
}

/// The file number with which a request selects the newest manifest.
pub(crate) const NEWEST: u64 = u64::MAX;
