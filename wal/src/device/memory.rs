//! An in-memory disk that can crash and fail on command, for the simulator and for tests.
//!
//! - A write takes effect when a poll collects its completion. If a crash comes first, the crash
//!   rule decides which sectors survive.
//! - The disk is deterministic: two runs with the same seed and the same calls end with the same
//!   bytes.
//! - The disk outlives its devices, so a new device sees the data that survived.
//! - The disk remembers what its latest durable writes overwrote, so that tests can simulate a lost
//!   or misdirected write afterwards.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use foundation::split_mix::SplitMix64;

use crate::block::buffer::Buffer;
use crate::cipher::log::LogKeys;
use crate::device::sparse::Sparse;
use crate::device::{
    ALIGNMENT, Action, Completion, Device, DeviceError, Errno, Operation, Source, Traits,
};
use crate::marks::MarkStore;
use crate::shortage::Shortage;

/// The size in bytes of a sector, the unit that a disk writes atomically.
pub(crate) const SECTOR_BYTES: usize = 512;

const EIO: i32 = 5;

/// The number of durable writes that the disk remembers, so that tests can damage them later.
const WRITTEN_MAX: usize = 4096;

/// The rule that decides which writes in flight survive a power failure. Writes are counted in the
/// order in which they were started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// No write survives.
    Nothing,
    /// All writes survive.
    Everything,
    /// The first `n` writes survive.
    Prefix(usize),
    /// The writes whose bit is set survive.
    Subset(u64),
    /// For `Torn(n, k)`, the first `n` writes survive, and so do the first `k` sectors of the next write.
    Torn(usize, usize),
    /// For `TornFront(n, k)`, everything survives except the first `k` sectors of write `n`.
    TornFront(usize, usize),
    /// Each sector of each write survives at random, as drawn from this seed.
    Seeded(u64),
}

/// A fault that is injected into one write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The write fails with an I/O error after half of it was written.
    Eio,
    /// The write fails because the disk is full; nothing of it is written.
    Enospc,
    /// The write is reported as durable, but lost.
    Lost,
    /// The write is reported as durable, but lands this many bytes after its intended offset.
    Misdirected(u64),
}

#[derive(Debug)]
struct Pending {
    order: u64,
    due_ns: u64,
    is_write: bool,
    operation: Operation,
    fault: Option<Fault>,
}

/// A durable write.
#[derive(Debug)]
struct Written {
    slot: u32,
    offset: u64,
    bytes: u64,
    /// `order` is the write's sequence number among all operations. `begun` is the number of operations that had been
    /// started when this write became durable.
    order: u64,
    begun: u64,
    /// The number of durable writes up to and including this one.
    nth: u64,
    /// The previous content of each page that the write touched, without trailing zeros.
    before: Vec<Box<[u8]>>,
}

/// A range on the disk: the slot (the file's number), and the offset and length in bytes.
type Range = (u32, u64, u64);

fn overlap(slot: u32, offset: u64, bytes: u64, other: Range) -> bool {
    let (other_slot, from, length) = other;
    slot == other_slot && offset < from + length && from < offset + bytes
}

impl Written {
    const fn range(&self) -> Range {
        (self.slot, self.offset, self.bytes)
    }

    /// Returns the bytes that this write overwrote.
    fn before(&self) -> Vec<u8> {
        let inside = self.offset as usize % ALIGNMENT;
        let mut bytes = Vec::with_capacity(inside + self.bytes as usize);
        for (nth, page) in self.before.iter().enumerate() {
            bytes.resize(nth * ALIGNMENT, 0);
            bytes.extend_from_slice(page);
        }
        bytes.resize(inside + self.bytes as usize, 0);
        bytes.split_off(inside)
    }
}

#[derive(Debug, Default)]
struct Inner {
    segment_bytes: u64,
    slots: BTreeMap<u32, Sparse>,
    /// The time at which the next operation completes, ignoring held writes, or `u64::MAX` if no operation is due.
    next_due_ns: u64,
    pending: Vec<Pending>,
    creating: Vec<(u32, u64)>,
    begun: u64,
    writes_begun: u64,
    latency_ns: (u64, u64),
    held: bool,
    released: Vec<u64>,
    full: bool,
    slots_max: Option<u32>,
    shortage: Option<Shortage>,
    faults: BTreeMap<u64, Fault>,
    unreadable: Vec<Range>,
    /// The ranges whose reads return stale data: slot, offset and the stale bytes.
    stale: Vec<(u32, u64, Vec<u8>)>,
    writes_failed: u64,
    durable_writes: u64,
    /// The creation time of the newest log on this disk.
    newest_birth: u64,
    /// The latest writes that are durable, oldest first.
    written: VecDeque<Written>,
    random: SplitMix64,
    life: u64,
    writes_max: usize,
    /// The slot, offset and data of each write, while recording is on.
    recording: Option<Vec<(u32, u64, Vec<u8>)>>,
    watermarks: WatermarkFile,
}

/// The simulated watermark file, which records how far the log was durable. It has one content in the page cache
/// (`seen`), and one on the disk.
#[derive(Debug, Clone, Default)]
struct WatermarkFile {
    seen: Vec<u8>,
    on_disk: Vec<u8>,
    /// The number of durable log writes that the watermarks in the page cache cover, as of the last call of
    /// `MarkStore::settle`. `on_disk_upto` is the same for the watermarks on the disk.
    seen_upto: u64,
    on_disk_upto: u64,
    power_losses: u32,
    is_copy: bool,
}

/// A simulated disk. Clones share its state.
#[derive(Debug, Clone)]
pub struct MemoryDisk(Arc<Mutex<Inner>>);

impl MemoryDisk {
    /// Creates an empty disk with segments of this size. The seed determines the latencies.
    #[must_use]
    pub fn new(segment_bytes: u64, seed: u64) -> Self {
        let inner = Inner {
            segment_bytes,
            next_due_ns: u64::MAX,
            random: SplitMix64::new(seed),
            writes_max: 64,
            ..Inner::default()
        };
        Self(Arc::new(Mutex::new(inner)))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a device on this disk. Devices that were opened earlier get no more completions.
    #[must_use]
    pub fn device(&self) -> MemoryDevice {
        let mut inner = self.lock();
        inner.life += 1;
        let life = inner.life;
        let segment_bytes = inner.segment_bytes;
        drop(inner);
        MemoryDevice {
            disk: self.clone(),
            life,
            keys: None,
            segment_bytes,
        }
    }

    /// Sets the range, in nanoseconds, from which each operation's latency is drawn. The default is
    /// zero.
    pub fn set_latency_ns(&self, least: u64, most: u64) {
        self.lock().latency_ns = (least, most.max(least));
    }

    /// Sets whether writes are held. A held write completes only after
    /// [`MemoryDisk::release_write`].
    pub fn hold(&self, held: bool) {
        let mut inner = self.lock();
        inner.held = held;
        inner.look_ahead();
    }

    /// Lets the `nth` held write complete, counted in the order in which they were started. Returns
    /// whether there is such a write.
    pub fn release_write(&self, nth: usize) -> bool {
        let mut inner = self.lock();
        let held = |inner: &Inner, pending: &Pending| {
            pending.is_write && !inner.released.contains(&pending.order)
        };
        let order = inner
            .pending
            .iter()
            .filter(|pending| held(&inner, pending))
            .nth(nth)
            .map(|pending| pending.order);
        inner.released.extend(order);
        inner.look_ahead();
        order.is_some()
    }

    /// Returns the number of writes that were started and have not completed.
    #[must_use]
    pub fn writes_in_flight(&self) -> usize {
        self.lock()
            .pending
            .iter()
            .filter(|pending| pending.is_write)
            .count()
    }

    /// Returns the number of sectors of each write in flight, in the order in which they were
    /// started.
    #[must_use]
    pub fn sectors_in_flight(&self) -> Vec<usize> {
        let inner = self.lock();
        let writes = inner.pending.iter().filter(|pending| pending.is_write);
        writes
            .map(|pending| pending.operation.bytes / SECTOR_BYTES)
            .collect()
    }

    /// Returns the total number of writes started.
    #[must_use]
    pub fn writes_begun(&self) -> u64 {
        self.lock().writes_begun
    }

    /// Returns when the next operation completes, so that a simulator can advance its clock.
    #[must_use]
    pub fn next_completion_ns(&self) -> Option<u64> {
        self.outlook().1
    }

    /// Returns the number of writes that failed with an I/O error, and the time of the next
    /// completion.
    #[must_use]
    pub fn outlook(&self) -> (u64, Option<u64>) {
        let inner = self.lock();
        let next = Some(inner.next_due_ns).filter(|&due_ns| due_ns < u64::MAX);
        (inner.writes_failed, next)
    }

    /// Simulates a crash. The rule decides which writes in flight survive, and all other operations
    /// in flight are lost.
    pub fn crash(&self, rule: Crash) {
        let mut inner = self.lock();
        inner.life += 1;
        inner.creating.clear();
        inner.released.clear();
        let pending = std::mem::take(&mut inner.pending);
        inner.look_ahead();
        leave(&mut inner.slots, &pending, rule);
    }

    /// Simulates a power failure for the watermarks: only those that were written back remain. Call
    /// it together with [`MemoryDisk::crash`].
    pub fn lose_power(&self) {
        let watermarks = &mut self.lock().watermarks;
        watermarks.power_losses += 1;
        watermarks.seen = watermarks.on_disk.clone();
        watermarks.seen_upto = watermarks.on_disk_upto;
    }

    /// Returns the content of the watermark file as the process sees it.
    #[must_use]
    pub fn marks(&self) -> Vec<u8> {
        self.lock().watermarks.seen.clone()
    }

    /// Returns a copy of this disk as a crash would leave it. This disk is not affected.
    #[must_use]
    pub fn after_crash(&self, rule: Crash) -> Self {
        let inner = self.lock();
        let mut slots = inner.slots.clone();
        leave(&mut slots, &inner.pending, rule);
        let disk = Self::new(inner.segment_bytes, 0);
        let mut other = disk.lock();
        (other.slots, other.watermarks) = (slots, inner.watermarks.clone());
        drop(other);
        disk
    }

    /// Sets whether the disk is too full for new files.
    pub fn set_full(&self, full: bool) {
        self.lock().full = full;
    }

    /// Limits the number of files that fit on the disk.
    pub fn set_slots_max(&self, slots_max: Option<u32>) {
        self.lock().slots_max = slots_max;
    }

    /// Simulates that the process lacks a resource, or ends that simulation if the argument is `None`. The shortage
    /// fails the creation of files, and the reads that happen while a log is opened.
    pub fn set_shortage(&self, shortage: Option<Shortage>) {
        self.lock().shortage = shortage;
    }

    /// Injects a fault into the write that starts after `after` more writes.
    pub fn fault_write(&self, after: u64, fault: Fault) {
        let mut inner = self.lock();
        let number = inner.writes_begun + after;
        inner.faults.insert(number, fault);
    }

    /// Makes reads that overlap this range fail with an I/O error, until the range is written
    /// again.
    pub fn fail_reads(&self, slot: u32, offset: u64, bytes: u64) {
        self.lock().unreadable.push((slot, offset, bytes));
    }

    /// Makes reads of this range return stale data until the range is written again. The stale data is the content from
    /// before the range's last durable write.
    pub fn stale_reads(&self, slot: u32, offset: u64, bytes: u64) {
        let before = self.before(slot, offset, bytes);
        self.lock().stale.push((slot, offset, before));
    }

    /// Returns the bytes that the latest durable write of exactly this range overwrote.
    ///
    /// Those bytes may come from an earlier use of the file or from a tail that recovery truncated. Returns zeros if
    /// the disk does not remember such a write.
    #[must_use]
    pub fn before(&self, slot: u32, offset: u64, bytes: u64) -> Vec<u8> {
        let inner = self.lock();
        let range = (slot, offset, bytes);
        let mut latest = inner.written.iter().rev();
        let written = latest.find(|one| one.range() == range);
        written.map_or_else(|| vec![0; bytes as usize], Written::before)
    }

    /// Ends all injected read errors and stale reads.
    pub fn heal_reads(&self) {
        let mut inner = self.lock();
        inner.unreadable.clear();
        inner.stale.clear();
    }

    /// Flips one bit.
    pub fn flip(&self, slot: u32, offset: u64, bit: u8) {
        self.edit(slot, |bytes| bytes[offset as usize] ^= 1 << (bit & 7));
    }

    /// Picks a durable write for a test to damage, using the random number `roll`.
    ///
    /// The write qualifies only if recovery could not mistake the damage for a torn tail. Returns the write's slot,
    /// offset and length, or `None` if the picked write does not qualify.
    ///
    /// That has two conditions. The write must not have been overwritten. And at least two later writes must have
    /// started after this write and all earlier ones were durable.
    #[must_use]
    pub fn settled_write(&self, roll: u64) -> Option<(u32, u64, u64)> {
        let inner = self.lock();
        let count = inner
            .written
            .len()
            .checked_sub(2)
            .filter(|&count| count > 0)?;
        let nth = (roll % count as u64) as usize;
        let chosen = &inner.written[nth];
        let touches =
            |other: &Written| overlap(other.slot, other.offset, other.bytes, chosen.range());
        let mut later = inner.written.iter().skip(nth + 1);
        let before = |order: u64| order < chosen.order;
        let is_first = !inner
            .pending
            .iter()
            .any(|one| one.is_write && before(one.order));
        let earlier = inner.written.iter().filter(|other| before(other.order));
        let since = earlier.fold(chosen.begun, |begun, other| begun.max(other.begun));
        let vouching = inner.written.iter().filter(|other| other.order >= since);
        let is_settled = is_first && vouching.count() >= 2 && !later.any(touches);
        is_settled.then_some(chosen.range())
    }

    /// Cancels all write faults that have not happened yet.
    pub fn heal_writes(&self) {
        self.lock().faults.clear();
    }

    /// Lets `change` modify the bytes of a slot.
    pub fn edit(&self, slot: u32, change: impl FnOnce(&mut Vec<u8>)) {
        if let Some(file) = self.lock().slots.get_mut(&slot) {
            let mut bytes = file.to_vec();
            change(&mut bytes);
            *file = Sparse::of(&bytes);
        }
    }

    /// Returns the slot and offset of a recent durable write.
    ///
    /// `back` is 1 for the newest write, 2 for the one before it, and so on. For 0, the result is `None`. The search
    /// stops early at the oldest remembered write, or at the first write to the current file.
    #[must_use]
    pub fn written_before(&self, back: u64) -> Option<(u32, u64)> {
        let inner = self.lock();
        let newest = inner.written.back()?.slot;
        let mut latest = inner.written.iter().rev();
        let back = usize::try_from(back).unwrap_or(usize::MAX);
        let older = latest
            .by_ref()
            .take(back)
            .take_while(|one| one.slot == newest);
        older.last().map(|one| (one.slot, one.offset))
    }

    /// Returns two flags: whether the watermarks record the write at this offset as durable, and whether they would
    /// still do so after a power failure.
    #[must_use]
    pub fn is_marked(&self, slot: u32, offset: u64) -> (bool, bool) {
        let inner = self.lock();
        let mut latest = inner.written.iter().rev();
        let nth = latest
            .find(|one| (one.slot, one.offset) == (slot, offset))
            .map_or(0, |one| one.nth);
        let watermarks = &inner.watermarks;
        (nth <= watermarks.seen_upto, nth <= watermarks.on_disk_upto)
    }

    /// Restores the files in `slots` from an earlier copy, and leaves all other files as they are.
    /// `begun` is the value that `newest_birth` had when the copy was made. No operation may be in
    /// flight.
    ///
    /// Returns false and changes nothing if the files do not fit, or if a new log was created since
    /// the copy.
    pub fn put_back(&self, slots: BTreeMap<u32, Vec<u8>>, begun: u64) -> bool {
        let mut inner = self.lock();
        let new = slots.keys().filter(|slot| !inner.slots.contains_key(slot));
        let count = (inner.slots.len() + new.count()) as u32;
        let has_room = inner.slots_max.is_none_or(|most| count <= most);
        if !has_room || begun != inner.newest_birth {
            return false;
        }
        inner.slots.extend(sparse(&slots));
        inner.written.clear();
        true
    }

    /// Returns the creation time of the newest log on this disk.
    #[must_use]
    pub fn newest_birth(&self) -> u64 {
        self.lock().newest_birth
    }

    /// Removes a slot.
    pub fn remove(&self, slot: u32) {
        self.lock().slots.remove(&slot);
    }

    /// Returns a copy of all slots without the writes that are in flight.
    #[must_use]
    pub fn image(&self) -> BTreeMap<u32, Vec<u8>> {
        let inner = self.lock();
        let slots = inner.slots.iter();
        slots.map(|(slot, file)| (*slot, file.to_vec())).collect()
    }

    /// Creates a disk that holds these slots.
    #[must_use]
    pub fn from_image(segment_bytes: u64, image: BTreeMap<u32, Vec<u8>>) -> Self {
        let disk = Self::new(segment_bytes, 0);
        disk.lock().slots = sparse(&image);
        disk
    }

    /// Returns whether read errors or stale reads are injected anywhere.
    #[must_use]
    pub fn has_bad_reads(&self) -> bool {
        let inner = self.lock();
        !inner.unreadable.is_empty() || !inner.stale.is_empty()
    }

    /// Replaces all slots and clears the watermarks, as if the disk were swapped. No operation may
    /// be in flight.
    pub fn exchange(&self, slots: BTreeMap<u32, Vec<u8>>) {
        self.exchange_all(slots, Vec::new());
    }

    /// Replaces all slots like `exchange`, and installs `watermarks` as a copy of another disk's
    /// watermarks.
    pub fn exchange_all(&self, slots: BTreeMap<u32, Vec<u8>>, watermarks: Vec<u8>) {
        let mut inner = self.lock();
        inner.slots = sparse(&slots);
        inner.written.clear();
        inner.watermarks.is_copy = !watermarks.is_empty();
        (inner.watermarks.seen, inner.watermarks.on_disk) = (watermarks.clone(), watermarks);
    }

    /// Replaces all slots and watermarks by those of `earlier`, a result of [`MemoryDisk::after_crash`]. Unlike
    /// `exchange_all`, this function does not make the disk look like a copy to recovery.
    pub fn revert_to(&self, earlier: &Self) {
        self.exchange_all(earlier.image(), earlier.marks());
        let is_copy = earlier.lock().watermarks.is_copy;
        self.lock().watermarks.is_copy = is_copy;
    }

    /// Starts to record the data of each write. See [`MemoryDisk::recorded`].
    pub fn record(&self) {
        self.lock().recording = Some(Vec::new());
    }

    /// Returns the slot, offset and data of each write that was started since
    /// [`MemoryDisk::record`].
    #[must_use]
    pub fn recorded(&self) -> Vec<(u32, u64, Vec<u8>)> {
        self.lock().recording.clone().unwrap_or_default()
    }
}

fn sparse(image: &BTreeMap<u32, Vec<u8>>) -> BTreeMap<u32, Sparse> {
    let files = image.iter();
    files
        .map(|(slot, bytes)| (*slot, Sparse::of(bytes)))
        .collect()
}

/// Applies those sectors of the writes in flight that survive under the crash rule.
fn leave(slots: &mut BTreeMap<u32, Sparse>, pending: &[Pending], rule: Crash) {
    let mut coins = SplitMix64::new(match rule {
        Crash::Seeded(seed) => seed,
        _ => 0,
    });
    let writes = pending.iter().filter(|pending| pending.is_write);
    for (nth, pending) in writes.enumerate() {
        for sector in 0..pending.operation.bytes / SECTOR_BYTES {
            let kept = match rule {
                Crash::Nothing => false,
                Crash::Everything => true,
                Crash::Prefix(count) => nth < count,
                Crash::Subset(bits) => (bits >> nth.min(63)) & 1 == 1,
                Crash::Torn(torn, kept) => nth < torn || nth == torn && sector < kept,
                Crash::TornFront(torn, lost) => nth != torn || sector >= lost,
                Crash::Seeded(_) => coins.next_u64() & 1 == 1,
            };
            if kept {
                apply(
                    slots,
                    &pending.operation,
                    sector * SECTOR_BYTES,
                    SECTOR_BYTES,
                    0,
                );
            }
        }
    }
}

/// Copies part of a write to its slot, shifted by `shift` bytes.
fn apply(
    slots: &mut BTreeMap<u32, Sparse>,
    operation: &Operation,
    from: usize,
    bytes: usize,
    shift: u64,
) {
    let Some(slot) = slots.get_mut(&operation.slot) else {
        return;
    };
    let at = (operation.offset + shift) as usize + from;
    // A write that is misdirected beyond the end of the file is lost.
    slot.write(at, &operation.buffer[from..from + bytes]);
}

impl Inner {
    fn is_held(&self, pending: &Pending) -> bool {
        self.held && pending.is_write && !self.released.contains(&pending.order)
    }

    /// Recomputes the time at which the next operation completes.
    fn look_ahead(&mut self) {
        let operations = self.pending.iter();
        let operations = operations.filter(|pending| !self.is_held(pending));
        let creations = self.creating.iter().map(|&(_, due_ns)| due_ns);
        let due_ns = operations.map(|pending| pending.due_ns).chain(creations);
        self.next_due_ns = due_ns.min().unwrap_or(u64::MAX);
    }

    fn due(&mut self, now_ns: u64) -> u64 {
        let (least, most) = self.latency_ns;
        let spread = (most - least).saturating_add(1);
        now_ns + least + self.random.next_u64() % spread
    }

    fn read(&self, slot: u32, offset: u64, into: &mut [u8]) -> Result<(), DeviceError> {
        let end = offset + into.len() as u64;
        let is_hit = |&bad: &Range| overlap(slot, offset, into.len() as u64, bad);
        if self.unreadable.iter().any(is_hit) {
            return Err(DeviceError::Io {
                action: Action::Read,
                slot: Some(slot),
                errno: Errno(EIO),
            });
        }
        let short = DeviceError::Short {
            action: Action::Read,
            slot: Some(slot),
        };
        let file = self.slots.get(&slot).ok_or(short)?;
        if !file.read(offset as usize, into) {
            return Err(short);
        }
        for (stale, at, before) in &self.stale {
            let (from, until) = (offset.max(*at), end.min(at + before.len() as u64));
            if *stale == slot && from < until {
                let known = &before[(from - at) as usize..(until - at) as usize];
                into[(from - offset) as usize..(until - offset) as usize].copy_from_slice(known);
            }
        }
        Ok(())
    }

    fn remember(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        order: u64,
        before: Vec<Box<[u8]>>,
    ) {
        if self.written.len() == WRITTEN_MAX {
            self.written.pop_front();
        }
        self.durable_writes += 1;
        self.written.push_back(Written {
            nth: self.durable_writes,
            slot,
            offset,
            bytes: bytes as u64,
            order,
            begun: self.begun,
            before,
        });
    }

    /// Clears the read errors and stale reads that overlap a written range, because writing a
    /// sector repairs it.
    fn mend(&mut self, written: Range) {
        self.unreadable
            .retain(|&(slot, offset, bytes)| !overlap(slot, offset, bytes, written));
        self.stale
            .retain(|(slot, offset, old)| !overlap(*slot, *offset, old.len() as u64, written));
    }

    fn check_shortage(&self, action: Action, slot: u32) -> Result<(), DeviceError> {
        let error = |lack: Shortage| DeviceError::from_errno(action, Some(slot), lack.errno().0);
        self.shortage.map(error).map_or(Ok(()), Err)
    }

    fn create(&mut self, slot: u32) -> Result<(), DeviceError> {
        self.check_shortage(Action::Create, slot)?;
        let count = self.slots.len() as u32;
        if self.full || self.slots_max.is_some_and(|most| count >= most) {
            return Err(DeviceError::Full);
        }
        self.slots
            .insert(slot, Sparse::zeros(self.segment_bytes as usize));
        Ok(())
    }

    fn complete(&mut self, pending: Pending) -> Completion {
        let Pending {
            order,
            mut operation,
            is_write,
            fault,
            ..
        } = pending;
        if !is_write {
            let bytes = operation.bytes;
            let result = self.read(
                operation.slot,
                operation.offset,
                &mut operation.buffer[..bytes],
            );
            return Completion::Read(operation, result);
        }
        let slot = Some(operation.slot);
        let bytes = operation.bytes;
        let result = match fault {
            None => {
                let (slot, offset) = (operation.slot, operation.offset);
                let mut before = Vec::new();
                if let Some(file) = self.slots.get_mut(&slot) {
                    let keep = |page| before.push(page);
                    file.exchange(offset as usize, &operation.buffer[..bytes], keep);
                }
                self.remember(slot, offset, bytes, order, before);
                self.mend((slot, offset, bytes as u64));
                Ok(())
            }
            Some(Fault::Lost) => Ok(()),
            Some(Fault::Misdirected(shift)) => {
                apply(&mut self.slots, &operation, 0, bytes, shift);
                Ok(())
            }
            Some(Fault::Enospc) => Err(DeviceError::Full),
            Some(Fault::Eio) => {
                apply(&mut self.slots, &operation, 0, bytes / 2, 0);
                self.writes_failed += 1;
                Err(DeviceError::from_errno(Action::Write, slot, EIO))
            }
        };
        Completion::Written(operation, result)
    }
}

/// A device on a [`MemoryDisk`]. It works until the disk crashes or another device is opened.
#[derive(Debug)]
pub struct MemoryDevice {
    disk: MemoryDisk,
    life: u64,
    keys: Option<LogKeys>,
    segment_bytes: u64,
}

impl MemoryDevice {
    /// Sets the keys with which the log on this device is encrypted. `None` means no encryption.
    #[must_use]
    pub fn with_keys(mut self, keys: Option<LogKeys>) -> Self {
        self.keys = keys;
        self
    }

    fn begin(
        &mut self,
        now_ns: u64,
        operation: Operation,
        is_write: bool,
    ) -> Result<(), Operation> {
        let mut inner = self.disk.lock();
        if inner.life != self.life || inner.pending.len() >= inner.writes_max {
            return Err(operation);
        }
        let order = inner.begun;
        inner.begun += 1;
        let due_ns = inner.due(now_ns);
        let mut fault = None;
        if is_write {
            let number = inner.writes_begun;
            fault = inner.faults.remove(&number);
            inner.writes_begun += 1;
            if let Some(recording) = &mut inner.recording {
                recording.push((
                    operation.slot,
                    operation.offset,
                    operation.buffer[..operation.bytes].to_vec(),
                ));
            }
        }
        inner.pending.push(Pending {
            order,
            due_ns,
            is_write,
            operation,
            fault,
        });
        inner.look_ahead();
        Ok(())
    }
}

/// The access of one `MemoryDevice` to the simulated watermark file.
struct MemoryWatermarks {
    disk: MemoryDisk,
    life: u64,
}

impl MemoryWatermarks {
    /// Applies a change to the watermarks, unless a crash or a newer device has invalidated this device.
    fn change(&self, change: impl FnOnce(&mut WatermarkFile)) {
        let mut inner = self.disk.lock();
        if inner.life == self.life {
            change(&mut inner.watermarks);
        }
    }
}

impl MarkStore for MemoryWatermarks {
    fn load(&mut self) -> Vec<u8> {
        self.disk.marks()
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        self.change(|watermarks| {
            let bytes = bytes.max(watermarks.seen.len());
            watermarks.seen.resize(bytes, 0);
        });
        true
    }

    fn store(&mut self, offset: usize, bytes: &[u8]) {
        self.change(|watermarks| {
            watermarks.seen[offset..offset + bytes.len()].copy_from_slice(bytes)
        });
    }

    fn settle(&mut self) {
        let mut inner = self.disk.lock();
        if inner.life == self.life {
            inner.watermarks.seen_upto = inner.durable_writes;
        }
    }

    fn write_back(&mut self) {
        self.change(|watermarks| {
            watermarks.on_disk.clone_from(&watermarks.seen);
            watermarks.on_disk_upto = watermarks.seen_upto;
        });
    }

    fn epoch(&self) -> u128 {
        1 + u128::from(self.disk.lock().watermarks.power_losses)
    }

    fn birth(&self, now_ns: u64) -> u64 {
        let mut inner = self.disk.lock();
        inner.newest_birth = now_ns.max(inner.newest_birth + 1);
        inner.newest_birth
    }

    fn is_original(&self) -> bool {
        !self.disk.lock().watermarks.is_copy
    }

    fn adopt(&mut self) {
        self.change(|watermarks| watermarks.is_copy = false);
    }
}

impl Source for MemoryDevice {
    fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    fn slots_now(&mut self) -> Result<Vec<u32>, DeviceError> {
        Ok(self.disk.lock().slots.keys().copied().collect())
    }

    fn read_now(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        buffer: &mut Buffer,
    ) -> Result<(), DeviceError> {
        self.disk.lock().check_shortage(Action::Read, slot)?;
        self.disk.lock().read(slot, offset, &mut buffer[..bytes])
    }
}

impl Device for MemoryDevice {
    fn keys(&mut self) -> Option<LogKeys> {
        self.keys.take()
    }

    fn traits(&self) -> Traits {
        Traits {
            name: "memory",
            ..Traits::default()
        }
    }

    fn marks(&mut self) -> Option<Box<dyn MarkStore>> {
        Some(Box::new(MemoryWatermarks {
            disk: self.disk.clone(),
            life: self.life,
        }))
    }

    fn create_now(&mut self, slot: u32) -> Result<(), DeviceError> {
        self.disk.lock().create(slot)
    }

    fn write_now(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        buffer: &Buffer,
    ) -> Result<(), DeviceError> {
        let mut inner = self.disk.lock();
        if let Some(recording) = &mut inner.recording {
            recording.push((slot, offset, buffer[..bytes].to_vec()));
        }
        let short = DeviceError::Short {
            action: Action::Write,
            slot: Some(slot),
        };
        let file = inner.slots.get_mut(&slot).ok_or(short)?;
        let mut before = Vec::new();
        let keep = |page| before.push(page);
        if !file.exchange(offset as usize, &buffer[..bytes], keep) {
            return Err(short);
        }
        let order = inner.begun;
        inner.remember(slot, offset, bytes, order, before);
        Ok(())
    }

    fn sync_now(&mut self, _slot: u32) -> Result<(), DeviceError> {
        Ok(())
    }

    fn allocate(&mut self, count: usize, bytes: usize) -> Vec<Buffer> {
        (0..count).map(|_| Buffer::new(bytes)).collect()
    }

    fn create(&mut self, now_ns: u64, slot: u32) {
        let mut inner = self.disk.lock();
        let due_ns = inner.due(now_ns);
        inner.creating.push((slot, due_ns));
        inner.look_ahead();
    }

    fn write(&mut self, now_ns: u64, operation: Operation) -> Result<(), Operation> {
        self.begin(now_ns, operation, true)
    }

    fn read(&mut self, now_ns: u64, operation: Operation) -> Result<(), Operation> {
        self.begin(now_ns, operation, false)
    }

    fn submit(&mut self, _now_ns: u64) {}

    fn wait(&mut self) {}

    fn poll(&mut self, now_ns: u64, completions: &mut Vec<Completion>) {
        let mut inner = self.disk.lock();
        if inner.life != self.life || inner.next_due_ns > now_ns {
            return;
        }
        let is_due =
            |inner: &Inner, pending: &Pending| pending.due_ns <= now_ns && !inner.is_held(pending);
        while let Some(at) = inner
            .pending
            .iter()
            .position(|pending| is_due(&inner, pending))
        {
            let pending = inner.pending.remove(at);
            inner.released.retain(|&order| order != pending.order);
            let completion = inner.complete(pending);
            completions.push(completion);
        }
        while let Some(at) = inner
            .creating
            .iter()
            .position(|&(_, due_ns)| due_ns <= now_ns)
        {
            let (slot, _) = inner.creating.remove(at);
            let result = inner.create(slot);
            completions.push(Completion::Created(slot, result));
        }
        inner.look_ahead();
    }
}
