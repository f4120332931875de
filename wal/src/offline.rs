//! Reads a stopped log without changing it, and writes a new log with blocking calls.
//!
//! This is used before any core runs, to restore a backup or to change a node's number of cores.

use crate::device::{Device, DeviceError};
use crate::error::{AppendError, Failure, WalError};
use crate::limits::Options;
use crate::marks::{GroupMark, PEER_MARKS_MAX, PeerMark, Watermarks};
use crate::record::Record;
use crate::recovery::{self, Opening, ShownOnly, Visit};
use crate::wal::Wal;

/// The result of reading a stopped node's log: its creation time, its end, and its watermarks, which record how far the
/// log was durable.
#[derive(Debug)]
#[non_exhaustive]
pub struct StoppedLog {
    /// The report of the recovery.
    pub opening: Opening,
    /// The creation time of the log.
    pub birth: u64,
    /// The log sequence number of its last record.
    pub upto: u64,
    /// True if the log was ever known to hold all acknowledged records.
    pub was_settled: bool,
    watermarks: Watermarks,
}

impl StoppedLog {
    /// Passes all records and losses of the log to the visitor, as [`Wal::open_with`] does.
    ///
    /// # Errors
    /// The same as for [`Wal::open`].
    pub fn read(
        mut device: impl Device,
        options: &Options,
        visit: &mut dyn Visit,
    ) -> Result<Self, WalError> {
        let (mut watermarks, keys) = (Watermarks::open(device.marks()), device.keys());
        let found = recovery::recover(&mut device, options, 0, &watermarks, keys, visit)?;
        if found.cipher.lacks_key {
            return Err(WalError::KEY_MISSING);
        }
        let birth = found.life.birth;
        watermarks.select(birth);
        Ok(Self {
            birth,
            upto: found.next_lsn - 1,
            was_settled: (watermarks.log())
                .is_some_and(|log| log.birth == birth && log.was_settled),
            opening: found.opening,
            watermarks,
        })
    }

    /// Returns a group's watermark, which is the group's last durable state. Returns `None` unless the watermarks
    /// covered every acknowledgement.
    #[must_use]
    pub fn marked(&self, index: usize, group: u64) -> Option<GroupMark> {
        (self.watermarks.group(index, group)).filter(|_| self.opening.is_marked)
    }

    /// Returns the log positions that other nodes had reported to this one.
    pub fn marked_peers(&self) -> impl Iterator<Item = PeerMark> + '_ {
        self.watermarks.peers()
    }
}

/// A log that is being written from its beginning.
pub struct NewLog<D: Device> {
    wal: Wal<D>,
    now_ns: u64,
}

impl<D: Device> NewLog<D> {
    /// Creates a log on an empty device. Its creation time is at least `birth_min`.
    ///
    /// # Errors
    /// The same as for [`Wal::open`].
    pub fn create(
        device: D,
        options: Options,
        now_ns: u64,
        birth_min: u64,
    ) -> Result<Self, WalError> {
        let visit = &mut ShownOnly(&mut |_| {});
        let (wal, _) = Wal::open_born_from(birth_min, device, options, now_ns, visit)?;
        Ok(Self { wal, now_ns })
    }

    /// Appends a record, and waits for the device if necessary.
    ///
    /// # Errors
    /// Fails if the device fails or is full.
    pub fn append(&mut self, record: &Record<'_>) -> Result<(), DeviceError> {
        loop {
            match self.wal.append(record) {
                Ok(_) => return Ok(()),
                Err(AppendError::Busy) => self.wait()?,
                Err(_) => return Err(DeviceError::Full),
            }
        }
    }

    /// Stores each group's watermark in the slot with its position in `groups`, and what each peer has reported about
    /// its own log.
    ///
    /// The reports go into the slots from `PEER_MARKS_MAX` on, so that a starting core can move them to lower slots
    /// without overwriting a report that it has not moved yet.
    pub fn mark(&mut self, groups: &[Option<GroupMark>], peers: &[PeerMark]) {
        self.wal.reserve_marks(groups.len());
        for (index, group) in groups.iter().enumerate() {
            group.inspect(|group| self.wal.mark(index, group));
        }
        for (index, peer) in (PEER_MARKS_MAX..).zip(peers) {
            self.wal.mark_peer(index, peer);
        }
    }

    /// Waits until all records are durable, and starts to write the watermarks to the disk.
    ///
    /// # Errors
    /// Fails if the device fails or is full.
    pub fn finish(mut self) -> Result<(), DeviceError> {
        self.flush()?;
        // Write an empty final block. Without it, recovery would mistake damage in the last records for a torn write.
        self.wal.write_end_marker();
        self.flush()?;
        self.wal.settle_marks();
        self.wal.watermarks.write_back_now();
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DeviceError> {
        while !self.wal.idle() {
            self.wait()?;
        }
        Ok(())
    }

    fn wait(&mut self) -> Result<(), DeviceError> {
        self.wal.submit(self.now_ns);
        self.wal.wait();
        // A real device ignores this time, but a simulated one needs it to make progress.
        self.now_ns += 1_000;
        let progress = self.wal.poll(self.now_ns);
        match progress.failed {
            Some(Failure::Write(error)) => Err(error),
            None if !progress.storage_full => Ok(()),
            _ => Err(DeviceError::Full),
        }
    }
}
