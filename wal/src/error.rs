//! The errors of opening, appending to and reading a log, and its permanent failures.

use thiserror::Error;

use crate::device::{Action, DeviceError};
use crate::identity::Identity;
use crate::limits::SEGMENTS_MIN;

/// The reason why a log has failed permanently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Failure {
    /// A durable write failed, so the content of the disk at that offset is unknown.
    #[error("a durable write failed")]
    Write(#[source] DeviceError),
}

/// The reason why a log could not be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum WalError {
    /// The disk failed or is full.
    #[error("the disk could not be used")]
    Device(#[from] DeviceError),
    /// The folder holds a log with another identity.
    #[error("the log belongs to {found}, not to {expected}")]
    WrongIdentity {
        /// The identity that is stored in the log.
        found: Identity,
        /// The identity that was requested.
        expected: Identity,
    },
    /// A newer version wrote this log.
    #[error(
        "log file {slot} has format {found}, but this version reads only up to {supported}; upgrade"
    )]
    NewerFormat {
        /// The number of the file.
        slot: u32,
        /// The format version of the file.
        found: u32,
        /// The newest format that this version reads.
        supported: u32,
    },
    /// The folder mixes files of two logs that have the same identity but different creation times.
    #[error(
        "the folder mixes two logs: file {slot} was created for another log than the other files"
    )]
    MixedLogs {
        /// The number of a file that differs from the others.
        slot: u32,
    },
    /// The files hold data, but none of them can be read as a segment.
    #[error("file {slot} holds data, but no file in the folder is a readable log segment")]
    Unreadable {
        /// The number of a file that holds data.
        slot: u32,
    },
    /// The options do not fit each other or the device.
    #[error(
        "invalid log options: the segment size ({segment_bytes} bytes) must be from {least} to {most}, segment and block sizes must be multiples of 4096, and at least {SEGMENTS_MIN} segments must be allowed"
    )]
    Options {
        /// The size of the device's segments in bytes.
        segment_bytes: u64,
        /// The smallest allowed segment size in bytes.
        least: u64,
        /// The largest allowed segment size in bytes.
        most: u64,
    },
}

impl WalError {
    /// The error for a log that has intact records encrypted with a data key that the caller did not supply. The log is
    /// left unchanged.
    pub const KEY_MISSING: Self =
        Self::Device(DeviceError::from_errno(Action::Read, None, libc::ENOKEY));
}

/// The reason why a record was not appended. No part of the record is in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum AppendError {
    /// All block buffers are in use, or the next segment is not ready yet. Try again after a poll.
    #[error("the log is busy")]
    Busy,
    /// The disk is full, or the log has reached its maximum size. Release entries or free disk
    /// space. No restart is needed.
    #[error("the log's storage is full")]
    StorageFull,
    /// The record exceeds a size limit.
    #[error("the record is too large: one part has {bytes} bytes, but the limit is {most}")]
    TooLarge {
        /// The size in bytes of the part that is too large.
        bytes: usize,
        /// The limit in bytes.
        most: usize,
    },
    /// The log has failed and accepts nothing.
    #[error("the log has failed")]
    Failed(#[source] Failure),
}

/// The reason why entries were not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ReadError {
    /// The queue of reads is full. Try again after a poll.
    #[error("too many reads are waiting")]
    Busy,
    /// The log holds nothing of this group.
    #[error("the log has no entries of group {group}")]
    Unknown {
        /// The requested group.
        group: u64,
    },
    /// The requested index is outside the range that the log holds for this group.
    #[error("the log holds only the entries from {first} up to, but excluding, {end}")]
    OutOfRange {
        /// The first index that the log holds.
        first: u64,
        /// The index after the last one that the log holds.
        end: u64,
    },
    /// The first requested entry is not durable yet.
    #[error("the entry is not durable yet")]
    NotDurable,
    /// The entry was durable but is damaged. It must be repaired from a peer.
    #[error("entry {index} of group {group} is damaged")]
    Damaged {
        /// The group of the damaged entry.
        group: u64,
        /// The index of the damaged entry.
        index: u64,
    },
    /// The disk failed.
    #[error("the disk could not be read")]
    Device(#[from] DeviceError),
    /// The log has failed.
    #[error("the log has failed")]
    Failed(#[source] Failure),
}
