//! The I/O interfaces that all parts of a shard share.

use raft::ids::Time;
use wal::archive::{Archive, Completion, Name};
use wal::{Device, Wal};

use crate::setup::Setup;

/// One shard's write-ahead log, archive of immutable files, and network transport.
pub(crate) struct Io<D: Device, T> {
    pub(crate) wal: Wal<D>,
    pub(crate) archive: Box<dyn Archive>,
    pub(crate) transport: T,
    /// The number of file deletions that are in progress.
    pub(crate) removing: usize,
    /// A scratch buffer that is reused whenever the archive is polled.
    pub(crate) completions: Vec<Completion>,
}

impl<D: Device, T> Io<D, T> {
    pub(crate) fn new(wal: Wal<D>, archive: Box<dyn Archive>, transport: T) -> Self {
        Self {
            wal,
            archive,
            transport,
            removing: 0,
            completions: Vec::new(),
        }
    }

    /// Starts deleting a file from the archive.
    pub(crate) fn remove(&mut self, name: Name, now: Time) {
        self.removing += 1;
        self.archive.remove(now.0, name);
    }

    /// Returns the number of segments that the log may have before truncation begins.
    pub(crate) fn segments_kept(&self, setup: &Setup) -> usize {
        let most = self.wal.segments().1;
        let keep = usize::try_from(setup.retention.log_bytes / self.wal.segment_bytes());
        keep.unwrap_or(usize::MAX).min(most / 2).max(1)
    }

    /// Returns whether the log is short of space, because it has grown three quarters of the way
    /// from its retention size to its maximum size. Entries are then no longer kept for lagging
    /// peers.
    pub(crate) fn presses(&self, setup: &Setup) -> bool {
        let (segments, most) = self.wal.segments();
        let (kept, usable) = (self.segments_kept(setup), most.saturating_sub(2));
        segments * 4 >= kept + 3 * usable.max(kept)
    }
}
