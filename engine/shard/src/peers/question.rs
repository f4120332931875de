//! The kinds of questions between nodes, as numbers in a FETCH: files, entries, and log positions.

use wal::archive::FileKind;

/// Numbers of the kinds of files on the wire.
pub(crate) const fn kind_number(kind: FileKind) -> u8 {
    match kind {
        FileKind::Manifest => 0,
        FileKind::Snapshot => 1,
        FileKind::Chapter => 2,
        FileKind::Sealed => 3,
    }
}

/// Kind: one entry of the log, numbered by its index.
pub(crate) const ENTRY: u8 = 4;

/// Kind: one applied entry, from any source.
pub(crate) const OLD_ENTRY: u8 = 5;

/// Kind: how far the asked node knows the sender's log to be.
pub(crate) const POSITION: u8 = 6;

/// Kind: one entry of the log that precedes the one that the question names.
pub(crate) const LEADING_TO: u8 = 7;

/// Kind: the reading of the asked node's wall clock.
pub(crate) const CLOCK: u8 = 8;

/// Kind: where the log of the group in `number` ends, for a quorum read.
pub(crate) const LOG_END: u8 = 16;

/// Kind: the asked node's round trips to its peers.
pub(crate) const DISTANCES: u8 = 17;

/// Kind: the asked node's standing in the groups that the bulk lists.
pub(crate) const STANDINGS: u8 = 24;

/// The kind of file with this number.
pub(crate) fn kind_of(number: u8) -> Option<FileKind> {
    FileKind::ALL
        .into_iter()
        .find(|kind| kind_number(*kind) == number)
}

/// The number that means the newest.
pub(crate) const NEWEST: u64 = u64::MAX;
