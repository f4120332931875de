//! The names of the backup's objects. [`cold::kinds`] defines their patterns.
//!
//! Stores list names only in ascending order. A restore point's name therefore counts backwards in
//! time, so that one listing finds the newest restore point at or before any time.

use std::ops::Range;

use cold::kinds::Kind;
use cold::name::ContentHash;
use machine::old_history::INDEX_FILES;

/// The prefix of the names of all restore points.
pub const MOMENTS: &str = Kind::Moment.row().place;

/// The nanoseconds in an hour. Each hour's restore points share a directory in a store that is a folder.
pub const HOUR_NS: u64 = 3_600_000_000_000;

/// Returns the name of the restore point at this time, in nanoseconds since the Unix epoch.
#[must_use]
pub fn moment(time: u64) -> String {
    let hour = u64::MAX / HOUR_NS - time / HOUR_NS;
    format!("{MOMENTS}{hour:07}/{:020}", u64::MAX - time)
}

/// Returns the time in a restore point's name, or `None` if the name is not that of a restore point.
#[must_use]
pub fn time_of_moment(name: &str) -> Option<u64> {
    let time = u64::MAX - name.rsplit_once('/')?.1.parse::<u64>().ok()?;
    (moment(time) == name).then_some(time)
}

/// Returns the name of the object that records a *leap*: a span of time over which the group's clock has jumped.
pub(crate) fn leap(span: &Range<u64>) -> String {
    format!(
        "{}{:020}-{:020}",
        Kind::Leap.row().place,
        span.start,
        span.end
    )
}

/// Returns the span in a leap's name, or `None` if the name is not that of a leap.
pub(crate) fn span_of_leap(name: &str) -> Option<Range<u64>> {
    let (from, to) = name.strip_prefix(Kind::Leap.row().place)?.split_once('-')?;
    let span = from.parse().ok()?..to.parse().ok()?;
    (!span.is_empty() && leap(&span) == name).then_some(span)
}

/// The position of a stored snapshot in its group's log. The snapshot's object name encodes this position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct StateName {
    /// The group to which the stored snapshot belongs.
    pub group: u64,
    /// The index of the last entry that the stored snapshot includes.
    pub index: u64,
    /// A time that is not before any timestamp in the stored snapshot, in nanoseconds since the Unix epoch.
    pub time: u64,
}

impl StateName {
    /// Creates the name from its fields.
    #[must_use]
    pub const fn new(group: u64, index: u64, time: u64) -> Self {
        Self { group, index, time }
    }

    /// Returns the name of the stored snapshot's object.
    #[must_use]
    pub fn object(&self) -> String {
        let Self { group, index, time } = self;
        format!("{}{index:020}-{time:020}", states_of(*group))
    }

    /// Parses the name of an object, which is `None` unless it is a stored snapshot of this group.
    #[must_use]
    pub fn parse(group: u64, name: &str) -> Option<Self> {
        let (index, time) = name.strip_prefix(&states_of(group))?.split_once('-')?;
        let state = Self::new(group, index.parse().ok()?, time.parse().ok()?);
        (state.object() == name).then_some(state)
    }
}

/// Returns the prefix of the names of a group's stored snapshots.
#[must_use]
pub fn states_of(group: u64) -> String {
    Kind::State.prefix(group)
}

/// Returns the prefix of the names of the blocks of a group's snapshots.
#[must_use]
pub fn blocks_of(group: u64) -> String {
    Kind::Block.prefix(group)
}

/// Returns the prefix of the names of the blocks of a group's chapters.
#[must_use]
pub fn chapters_of(group: u64) -> String {
    Kind::Chapter.prefix(group)
}

/// The file to which a block belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Owner {
    /// The snapshot at this log index. Snapshots at different indexes never share these blocks.
    Snapshot(u64),
    /// The chapter (immutable file of past transfers) with this number, which all later stored
    /// snapshots share.
    Chapter(u64),
}

/// Returns the name prefix for the blocks of a group's volumes, which are the files that index its old history.
#[must_use]
pub fn volumes_of(group: u64) -> String {
    Kind::Volume.prefix(group)
}

/// Returns the name of a block of a snapshot. `copy` is 0 unless a damaged object has taken that
/// name.
#[must_use]
pub fn snapshot_block(group: u64, index: u64, hash: &ContentHash, copy: u8) -> String {
    format!(
        "{}{index:020}-{:.32}-{copy}",
        blocks_of(group),
        hash.to_string()
    )
}

/// Returns the name of a block of a chapter or of another file of old history. Such a file depends
/// only on the log, so its number is enough to find it. `part` is the block's position in the file.
#[must_use]
pub fn history_block(group: u64, file: u64, part: u32, copy: u8) -> String {
    let prefix = if file < INDEX_FILES {
        chapters_of(group)
    } else {
        volumes_of(group)
    };
    format!("{prefix}{:012x}/{file:020}-{part}-{copy}", file >> 16)
}

/// Returns the log index in the name of a block of one of this group's snapshots.
#[must_use]
pub fn index_of_block(group: u64, name: &str) -> Option<u64> {
    let (digits, _) = name.strip_prefix(&blocks_of(group))?.split_once('-')?;
    let index = digits.parse().ok()?;
    (format!("{index:020}") == digits).then_some(index)
}
