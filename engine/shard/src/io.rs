//! The I/O interfaces that all parts of a shard share.

use machine::ids::Time;
use net::transport::Transport;
use wal::archive::{Archive, Completion, Name};
use wal::marks::PeerMark;
use wal::{Device, Lsn, Wal};

use crate::limits;
use crate::setup::Setup;

/// The result of a log read.
pub(crate) type LogRead = Result<Vec<wal::OwnedRecord>, wal::ReadError>;

/// One shard's write-ahead log, archive of immutable files, and network transport.
pub(crate) struct Io<D: Device, T> {
    pub(crate) wal: Wal<D>,
    pub(crate) archive: Box<dyn Archive>,
    pub(crate) transport: T,
    /// True if the groups get receipts for their uploads to an object store.
    pub(crate) has_store: bool,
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
            has_store: false,
            removing: 0,
            completions: Vec::new(),
        }
    }

    pub(crate) fn as_dyn(&mut self) -> DynIo<'_>
    where
        T: Transport,
    {
        DynIo {
            wal: &mut self.wal,
            transport: &mut self.transport,
        }
    }

    /// Starts deleting a file from the archive.
    pub(crate) fn remove(&mut self, name: Name, now: Time) {
        self.removing += 1;
        self.archive.remove(now.0, name);
    }

    /// Returns the number of segments that the log may have before truncation begins.
    ///
    /// They must hold a receipt for every group. A receipt is uploaded before it is truncated, and that upload adds
    /// another receipt. In a shorter log, the receipts of idle groups would push each other out for ever.
    pub(crate) fn segments_kept(&self, setup: &Setup) -> usize {
        let (most, segment_bytes) = (self.wal.segments().1, self.wal.segment_bytes());
        let receipts = setup.groups.div_ceil(setup.cores.into()) * u64::from(self.has_store);
        let of_receipts = (receipts * limits::RECEIPT_LOG_BYTES).div_ceil(segment_bytes);
        let keep = usize::try_from(of_receipts.max(setup.retention.log_bytes / segment_bytes));
        keep.unwrap_or(usize::MAX).min(most / 2).max(1)
    }

    /// Returns whether the log is short of space, because it has grown three quarters of the way
    /// from its retention size to its maximum size. Entries are then no longer kept for lagging
    /// peers.
    pub(crate) fn is_short_of_space(&self, setup: &Setup) -> bool {
        self.would_be_short_of_space(setup, 0)
    }

    /// Returns whether the log would be short of space with this many more bytes.
    pub(crate) fn would_be_short_of_space(&self, setup: &Setup, more_bytes: u64) -> bool {
        let (segments, most) = self.wal.segments();
        let segments = segments + (more_bytes / self.wal.segment_bytes()) as usize;
        let (kept, usable) = (self.segments_kept(setup), most.saturating_sub(2));
        segments * 4 >= kept + 3 * usable.max(kept)
    }
}

/// The log and the transport as trait objects. Code that runs only at heartbeats or on rare events
/// takes them in this form, so that it is not compiled again for every driver.
pub(crate) struct DynIo<'a> {
    pub(crate) wal: &'a mut dyn DynWal,
    pub(crate) transport: &'a mut dyn Transport,
}

/// The methods of [`Wal`] that are available through [`DynIo`].
pub(crate) trait DynWal {
    fn durable(&self) -> Lsn;
    fn entries(&self, group: u64) -> Option<(u64, u64)>;
    fn group_bytes(&self, group: u64) -> u64;
    fn set_peer_watermark(&mut self, index: usize, watermark: &PeerMark);
    fn adopt_watermarks(&mut self);
}

impl<D: Device> DynWal for Wal<D> {
    fn durable(&self) -> Lsn {
        Wal::durable(self)
    }

    fn entries(&self, group: u64) -> Option<(u64, u64)> {
        Wal::entries(self, group)
    }

    fn group_bytes(&self, group: u64) -> u64 {
        Wal::group_bytes(self, group)
    }

    fn set_peer_watermark(&mut self, index: usize, watermark: &PeerMark) {
        Wal::mark_peer(self, index, watermark);
    }

    fn adopt_watermarks(&mut self) {
        Wal::adopt_marks(self);
    }
}
