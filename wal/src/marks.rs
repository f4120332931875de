//! Watermarks, which record in a separate file how far the log, and each group in it, was durable.
//!
//! ```text
//! the log's write is durable -> the watermarks are stored in memory -> acknowledgements are sent
//! ```
//!
//! - A log whose end was erased looks like a valid, shorter log. Its watermark reveals the loss.
//! - Watermarks cost a few stores to memory, and no write waits for them. The kernel writes them to the disk a little
//!   later. So a new watermark survives a crash of the process, but a power failure may lose it. Each watermark
//!   includes the boot id, which shows whether the machine has restarted since the watermark was stored.
//! - Watermarks only add evidence. If they are missing or old, recovery relies on the log alone.

mod layout;

use self::layout::{
    GROUPS_AT, LOG_AT, MAGIC, PEERS_AT, WATERMARK_BYTES, WireGroup, WireLog, WirePeer, checked,
    inverted, signed,
};
use crate::block::tally::Tally;

pub(crate) use self::layout::PEER_MARKS_MAX;

/// The interval in nanoseconds at which changed watermarks are written back to the disk.
const WRITE_BACK_NS: u64 = 100_000_000;

/// The storage in which a log keeps its watermarks.
pub trait MarkStore: Send {
    /// Returns all bytes that this or an earlier process stored.
    fn load(&mut self) -> Vec<u8>;

    /// Grows the storage to at least this many bytes, filled with zeros. Returns false if there is
    /// no space, in which case only the previous size is usable.
    fn reserve(&mut self, bytes: usize) -> bool;

    /// Stores bytes at an offset within the reserved size.
    fn store(&mut self, offset: usize, bytes: &[u8]);

    /// Ensures that everything stored since the last call survives a crash of this process. Call it before anything is
    /// acknowledged.
    fn settle(&mut self) {}

    /// Starts to write the stored bytes to the disk, without waiting.
    fn write_back(&mut self);

    /// Returns the machine's boot id. After `settle`, watermarks cannot be lost as long as the boot
    /// id stays the same.
    fn epoch(&self) -> u128;

    /// Returns the creation time for a new log. A later log on this machine must get a greater
    /// value, although `now_ns` may start again at a reboot.
    fn birth(&self, now_ns: u64) -> u64;

    /// Returns whether the watermark file is the original, and not a copy. If it is a copy, the log next to it may be
    /// outdated.
    fn is_original(&self) -> bool;

    /// Marks a copied watermark file as the original.
    fn adopt(&mut self);
}

/// The watermark that records how far a log was durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogWatermark {
    pub(crate) birth: u64,
    pub(crate) incarnation: u32,
    /// The sequence number of the last durable block.
    pub(crate) block: u64,
    pub(crate) next_lsn: u64,
    /// The counts of metadata records and of superseding entries before `next_lsn`.
    pub(crate) tally: Tally,
    /// True if the process that stored the watermark knew that the log held all acknowledged
    /// records.
    pub(crate) is_settled: bool,
    /// True if this or any earlier process knew that the log held all acknowledged records.
    pub(crate) was_settled: bool,
    epoch: u128,
}

/// The watermark of a group: the state that the group had at its last durable write, and that the node must not forget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupMark {
    /// The id of the group.
    pub group: u64,
    /// The group's current term.
    pub term: u64,
    /// The node for which this replica voted in that term, or 0 if it has not voted.
    pub vote: u32,
    /// Term of the last entry.
    pub last_term: u64,
    /// Index of the last entry.
    pub last_index: u64,
    /// Index up to which a snapshot replaces the log.
    pub base: u64,
    /// The data that the group had lost and not yet repaired when the watermark was stored.
    pub loss: GroupLoss,
}

/// The data that a group lost through damage and has not repaired yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupLoss {
    /// The group has lost nothing.
    #[default]
    Nothing,
    /// The group has lost entries. The watermark's last index and term are those of the log's end
    /// before the loss.
    EntriesUptoLast,
    /// The group has lost entries, and the previous end of its log is unknown.
    Entries,
    /// The group may have lost its term or its vote.
    Votes,
}

impl GroupLoss {
    const ALL: [Self; 4] = [
        Self::Nothing,
        Self::EntriesUptoLast,
        Self::Entries,
        Self::Votes,
    ];
}

/// The state of another node's log, as that node reported it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerMark {
    /// The id of the other node.
    pub node: u64,
    /// The creation time of that node's log.
    pub birth: u64,
    /// The LSN up to which that node's log was durable.
    pub lsn: u64,
}

/// The degree of certainty that the log still holds all records that were acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// The log has all acknowledged records, or recovery reports exactly what is missing.
    ///
    /// This is proven because the previous process knew that its log was complete, and the watermarks cover all of its
    /// acknowledgements.
    Proven,
    /// The log is probably complete, but the watermarks cannot prove it. For example, they may be
    /// slightly older than the last acknowledgements.
    #[default]
    Likely,
    /// The log and its watermarks are copies, so they may be arbitrarily older than the last
    /// acknowledgements.
    Copied,
    /// There is no log yet.
    New,
}

#[derive(Default)]
pub(crate) struct Watermarks {
    store: Option<Box<dyn MarkStore>>,
    /// The content of the watermark file when the log was opened.
    found: Vec<u8>,
    birth: u64,
    incarnation: u32,
    epoch: u128,
    groups: usize,
    /// The offset at which the groups' watermarks end, or `None` until space for them has been reserved.
    groups_end: Option<usize>,
    /// The lowest creation time that a new log may get.
    pub(crate) birth_min: u64,
    /// The copy of the log's watermark that is overwritten next. The two copies alternate.
    turn: usize,
    /// True if the log is known to hold all acknowledged records.
    is_settled: bool,
    was_settled: bool,
    is_dirty: bool,
    written_back_at: u64,
}

impl std::fmt::Debug for Watermarks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Marks")
            .field("is_kept", &self.store.is_some())
            .field("groups", &self.groups)
            .finish_non_exhaustive()
    }
}

impl Watermarks {
    pub(crate) fn open(store: Option<Box<dyn MarkStore>>) -> Self {
        let mut watermarks = Self {
            store,
            ..Self::default()
        };
        if let Some(store) = &mut watermarks.store {
            watermarks.epoch = store.epoch();
            let found = store.load();
            if found.get(..8) == Some(&MAGIC) {
                watermarks.found = found;
            }
        }
        watermarks
    }

    /// Returns the newest valid log watermark in the file. It may belong to another log than the
    /// one in the folder.
    pub(crate) fn log(&self) -> Option<LogWatermark> {
        let at = |nth: usize| checked::<WireLog>(&self.found, LOG_AT + nth * WATERMARK_BYTES);
        let newest = [at(0), at(1)]
            .into_iter()
            .flatten()
            .max_by_key(|watermark| {
                (
                    watermark.incarnation.get(),
                    watermark.block.get(),
                    watermark.settled,
                )
            })?;
        Some(LogWatermark {
            birth: newest.birth.get(),
            incarnation: newest.incarnation.get(),
            block: newest.block.get(),
            next_lsn: newest.next_lsn.get(),
            tally: Tally {
                metas: newest.metas.get(),
                turns: newest.turns.get(),
            },
            is_settled: newest.settled & 1 == 1,
            was_settled: newest.settled > 0,
            epoch: newest.epoch.get(),
        })
    }

    /// Returns whether the log was ever known to hold all acknowledged records.
    pub(crate) const fn was_settled(&self) -> bool {
        self.was_settled
    }

    pub(crate) fn birth(&self, now_ns: u64) -> u64 {
        let birth = (self.store.as_ref()).map_or(now_ns, |store| store.birth(now_ns));
        birth.max(self.birth_min)
    }

    /// Returns whether the watermark covers all acknowledgements. That is certain if the machine has not restarted
    /// since the watermark was stored, and the file is not a copy.
    pub(crate) fn saw_all(&self, watermark: &LogWatermark) -> bool {
        watermark.epoch == self.epoch && self.epoch != 0 && self.is_original()
    }

    pub(crate) fn is_original(&self) -> bool {
        self.store.as_ref().is_none_or(|store| store.is_original())
    }

    /// Starts to store watermarks for this incarnation (this opening of the log). `is_settled` is true if the log is
    /// known to hold all acknowledged records.
    pub(crate) fn begin(&mut self, birth: u64, incarnation: u32, is_settled: bool) {
        (self.birth, self.incarnation) = (birth, incarnation);
        self.is_settled = is_settled;
        self.was_settled =
            (self.log()).is_some_and(|watermark| watermark.birth == birth && watermark.was_settled);
        if let Some(store) = &mut self.store {
            if store.reserve(GROUPS_AT.max(self.found.len())) {
                store.store(0, &MAGIC);
            } else {
                self.store = None;
            }
        }
    }

    /// Records that the log is durable up to this block.
    #[inline]
    pub(crate) fn put_log(&mut self, block: u64, next_lsn: u64, tally: Tally) {
        let Some(store) = &mut self.store else {
            return;
        };
        let wire = WireLog {
            crc: 0.into(),
            incarnation: self.incarnation.into(),
            birth: self.birth.into(),
            epoch: self.epoch.into(),
            block: block.into(),
            next_lsn: next_lsn.into(),
            metas: tally.metas.into(),
            turns: tally.turns.into(),
            settled: u8::from(self.is_settled) | u8::from(self.was_settled) << 1,
            reserved: [0; 11],
        };
        store.store(
            LOG_AT + self.turn * WATERMARK_BYTES,
            &signed(zerocopy::transmute!(wire)),
        );
        self.turn ^= 1;
        self.is_dirty = true;
    }

    /// Reserves space for the watermarks of this many groups.
    pub(crate) fn reserve_groups(&mut self, groups: usize) {
        let bytes = GROUPS_AT + groups * WATERMARK_BYTES;
        self.groups_end = Some(bytes);
        let has_room = |store: &mut Box<dyn MarkStore>| store.reserve(bytes);
        self.groups = match self.store.as_mut().is_some_and(has_room) {
            true => groups,
            false => 0,
        };
    }

    /// Makes [`Self::group`] return the watermarks of the log with this creation time. Nothing is
    /// written to the file.
    pub(crate) const fn select(&mut self, birth: u64) {
        self.birth = birth;
    }

    /// Returns the group watermark that was found at index `index`, if it belongs to this group and
    /// this log.
    pub(crate) fn group(&self, index: usize, group: u64) -> Option<GroupMark> {
        let wire: WireGroup = checked(&self.found, GROUPS_AT + index * WATERMARK_BYTES)?;
        let is_it = wire.group.get() == group && wire.birth.get() == self.birth;
        is_it.then(|| GroupMark {
            group,
            term: wire.term.get(),
            vote: wire.vote.get(),
            last_term: wire.last_term.get(),
            last_index: wire.last_index.get(),
            base: wire.base.get(),
            // An unknown value, written by a later version, counts as the most severe one.
            loss: (usize::try_from(wire.loss.get()).ok())
                .and_then(|loss| GroupLoss::ALL.get(loss).copied())
                .unwrap_or(GroupLoss::Votes),
        })
    }

    #[inline]
    pub(crate) fn put_group(&mut self, index: usize, watermark: &GroupMark) {
        let Some(store) = self.store.as_mut().filter(|_| index < self.groups) else {
            return;
        };
        let wire = WireGroup {
            crc: 0.into(),
            vote: watermark.vote.into(),
            group: watermark.group.into(),
            term: watermark.term.into(),
            last_term: watermark.last_term.into(),
            last_index: watermark.last_index.into(),
            base: watermark.base.into(),
            loss: (watermark.loss as u64).into(),
            birth: self.birth.into(),
        };
        store.store(
            GROUPS_AT + index * WATERMARK_BYTES,
            &signed(zerocopy::transmute!(wire)),
        );
        self.is_dirty = true;
    }

    /// Returns what other nodes had reported about their logs, as found in the file when this log was
    /// opened.
    pub(crate) fn peers(&self) -> impl Iterator<Item = PeerMark> + '_ {
        let first = (0..PEER_MARKS_MAX)
            .filter_map(|index| checked(&self.found, PEERS_AT + index * WATERMARK_BYTES));
        let (rest, _) = self.found.get(GROUPS_AT..).unwrap_or_default().as_chunks();
        let rest = rest
            .iter()
            .filter_map(|bytes| checked(&inverted(*bytes), 0));
        first.chain(rest).map(|wire: WirePeer| PeerMark {
            node: wire.node.get(),
            birth: wire.birth.get(),
            lsn: wire.lsn.get(),
        })
    }

    pub(crate) fn put_peer(&mut self, index: usize, watermark: &PeerMark) {
        let Some(store) = &mut self.store else {
            return;
        };
        let wire = WirePeer {
            crc: 0.into(),
            reserved: [0; 4],
            node: watermark.node.into(),
            birth: watermark.birth.into(),
            lsn: watermark.lsn.into(),
            reserved_too: [0; 32],
        };
        let bytes = signed(zerocopy::transmute!(wire));
        match (index.checked_sub(PEER_MARKS_MAX), self.groups_end) {
            (None, _) => store.store(PEERS_AT + index * WATERMARK_BYTES, &bytes),
            (Some(beyond), Some(end)) if store.reserve(end + (beyond + 1) * WATERMARK_BYTES) => {
                store.store(end + beyond * WATERMARK_BYTES, &inverted(bytes));
            }
            _ => return,
        }
        self.is_dirty = true;
    }

    /// Makes all stored watermarks survive a crash of this process.
    #[inline]
    pub(crate) fn settle(&mut self) {
        if let Some(store) = self.store.as_mut().filter(|_| self.is_dirty) {
            store.settle();
        }
    }

    /// Starts a write-back if watermarks have changed and the interval has passed.
    #[inline]
    pub(crate) fn write_back(&mut self, now_ns: u64) {
        let is_due = self.is_dirty && now_ns.saturating_sub(self.written_back_at) >= WRITE_BACK_NS;
        if let Some(store) = self.store.as_mut().filter(|_| is_due) {
            (self.is_dirty, self.written_back_at) = (false, now_ns);
            store.write_back();
        }
    }

    /// Starts a write-back at once.
    pub(crate) fn write_back_now(&mut self) {
        self.store.iter_mut().for_each(|store| store.write_back());
    }

    /// Records that the log holds all acknowledged records, and declares copied watermarks to be
    /// the original.
    pub(crate) fn adopt(&mut self) {
        (self.is_settled, self.was_settled) = (true, true);
        if let Some(store) = self.store.as_mut().filter(|store| !store.is_original()) {
            store.adopt();
        }
    }

    /// Frees the content that was loaded when the log was opened.
    pub(crate) fn forget_found(&mut self) {
        self.found = Vec::new();
    }
}

#[cfg(test)]
mod tests;
