//! An in-memory archive with simulated time, crashes and faults, for the simulator and for tests.
//!
//! - Each write of a piece, removal or read is one *step*. After a crash, a seed decides which of
//!   the pending steps took effect.
//! - The store outlives its archives, so a new archive sees the files that survived.
//! - The behaviour is deterministic: it depends only on the calls and the seeds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use bytes::Bytes;
use foundation::split_mix::SplitMix64;

use crate::archive::{
    Archive, ArchiveError, Completion, Contents, FileKind, Inheritance, Maker, Name,
    PIECE_BYTES_MAX, Place, QUEUE_BYTES_MAX, READS_MAX,
};
use crate::device::Errno;
use crate::mutants::{Mutant, is_planted};
use crate::shortage::Shortage;

const EIO: i32 = 5;

/// A step that is queued until its simulated completion time.
#[derive(Debug)]
enum Pending {
    Piece(Name, Vec<u8>, Place),
    Remove(Name),
    /// The flag is true if the read may return fewer bytes at the end of the file.
    Read(Name, u64, usize, u64, bool),
    Retire(Name),
    Evict(Name),
    RemoveGroup(u64),
    /// Offers files to a newly split group. The first field is the store of the core that runs that
    /// group, or `None` for this store.
    HandDown(Option<MemoryStore>, Name, Option<Inheritance>),
}

impl Pending {
    fn copy(&self) -> Self {
        match self {
            Self::Piece(name, piece, position) => Self::Piece(*name, piece.clone(), *position),
            Self::Remove(name) => Self::Remove(*name),
            &Self::Read(name, offset, bytes, token, may_end) => {
                Self::Read(name, offset, bytes, token, may_end)
            }
            Self::Retire(name) => Self::Retire(*name),
            Self::Evict(name) => Self::Evict(*name),
            Self::RemoveGroup(group) => Self::RemoveGroup(*group),
            // Drop the reference to the other core's store, so that a copy of this simulated disk cannot write to that
            // store.
            Self::HandDown(_, manifest, files) => Self::HandDown(None, *manifest, files.clone()),
        }
    }
}

/// The files that are offered to a newly split group, each with a flag that is true if the file is retired. `None`
/// means that files must never be offered to that group.
type Offer = Option<Vec<(Name, Arc<Vec<u8>>, bool)>>;

#[derive(Debug, Default)]
struct Inner {
    /// The finished files. Readers share their bytes, so a change makes a copy (copy-on-write).
    files: BTreeMap<Name, Arc<Vec<u8>>>,
    /// The names of the retired files, which can be read but which listings leave out.
    retired: BTreeSet<Name>,
    offers: BTreeMap<u64, Offer>,
    /// The unfinished files, each as a list of its pieces.
    partials: BTreeMap<Name, Vec<Vec<u8>>>,
    pending: VecDeque<(u64, Pending)>,
    latency_ns: (u64, u64),
    random: SplitMix64,
    life: u64,
    /// The number of steps performed so far: pieces written, files removed and parts read.
    steps: u64,
    faults: BTreeSet<u64>,
    full: bool,
    /// The resource that the process lacks, and the number of opens that still succeed.
    shortage: Option<(Shortage, u64)>,
    set_aside: Vec<Name>,
    /// The in-memory copy of each chapter file that its readers were given, until that copy is evicted.
    copies: BTreeMap<Name, Weak<Vec<u8>>>,
    /// The newest version of each chapter. It is used only when a test plants the bug that makes readers see the disk
    /// instead of a verified copy.
    mapped: BTreeMap<Name, Arc<Version>>,
    /// The pending read faults. Each number selects the bit to flip in the result of one future read.
    misreads: Vec<u64>,
}

/// One version of a file's bytes. Its readers see the next version as soon as the file changes on
/// the disk.
#[derive(Debug)]
struct Version {
    bytes: Arc<Vec<u8>>,
    next: OnceLock<Arc<Self>>,
}

impl Version {
    fn new(bytes: Arc<Vec<u8>>) -> Arc<Self> {
        let next = OnceLock::new();
        Arc::new(Self { bytes, next })
    }
}

impl AsRef<[u8]> for Version {
    fn as_ref(&self) -> &[u8] {
        self.next
            .get()
            .map_or(&self.bytes, |next| (**next).as_ref())
    }
}

/// The simulated disk that holds the files. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct MemoryStore(Arc<Mutex<Inner>>);

/// An archive that keeps its files in a `MemoryStore`.
#[derive(Debug)]
pub struct MemoryArchive {
    store: MemoryStore,
    life: u64,
    /// The stores of all cores of the node, or none if it has only this core.
    all_cores: Vec<MemoryStore>,
}

impl MemoryStore {
    /// Creates an empty store. The seed determines the latencies.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let store = Self::default();
        store.lock().random = SplitMix64::new(seed);
        store
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens an archive on this store. Archives that were opened earlier stop working.
    #[must_use]
    pub fn archive(&self) -> MemoryArchive {
        let mut inner = self.lock();
        inner.life += 1;
        inner.copies.clear();
        let life = inner.life;
        drop(inner);
        MemoryArchive {
            store: self.clone(),
            life,
            all_cores: Vec::new(),
        }
    }

    /// Sets the range, in nanoseconds, from which each step's latency is drawn. The default is
    /// zero.
    pub fn set_latency_ns(&self, least: u64, most: u64) {
        self.lock().latency_ns = (least, most.max(least));
    }

    /// Sets whether the disk is full, which makes all writes fail.
    pub fn set_full(&self, full: bool) {
        self.lock().full = full;
    }

    /// Lets `opens` more files be opened. Every later open fails as if the process lacked the resource `shortage`.
    ///
    /// Opening, finishing and reading a file each count as one open. The shortage outlasts crashes
    /// and ends with [`MemoryStore::end_shortage`].
    pub fn begin_shortage(&self, shortage: Shortage, opens: u64) {
        self.lock().shortage = Some((shortage, opens));
    }

    /// Lets all files be opened again.
    pub fn end_shortage(&self) {
        self.lock().shortage = None;
    }

    /// Returns the names of the files that `set_aside_now` has moved out of the archive, in the order
    /// of those calls.
    #[must_use]
    pub fn names_set_aside(&self) -> Vec<Name> {
        self.lock().set_aside.clone()
    }

    /// Lets `after` more steps succeed, and makes the next one fail with an I/O error.
    pub fn fail_step(&self, after: u64) {
        let mut inner = self.lock();
        let step = inner.steps + after;
        inner.faults.insert(step);
    }

    /// Makes one of the next reads return a flipped bit, although its file stays intact. `roll` selects
    /// the bit. Opening a file counts as a read, unless the file is a sealed segment.
    pub fn misread(&self, roll: u64) {
        self.lock().misreads.push(roll);
    }

    /// Cancels the bit flips that `misread` has scheduled and that have not happened yet.
    pub fn end_misreads(&self) {
        self.lock().misreads.clear();
    }

    /// Returns whether a later read will still return a flipped bit.
    #[must_use]
    pub fn will_misread(&self) -> bool {
        !self.lock().misreads.is_empty()
    }

    /// Evicts the copies of all chapters from memory, so that no file can be repaired from them.
    pub fn evict_copies(&self) {
        self.lock().copies.clear();
    }

    /// Returns the number of steps performed so far, for tests that crash at each step.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.lock().steps
    }

    /// Returns when the next step completes, so that a simulator can advance its clock.
    #[must_use]
    pub fn next_completion_ns(&self) -> Option<u64> {
        // Retiring and evicting produce no completion, so the simulator need not wake up for them.
        // They happen at the next poll.
        let is_awaited =
            |one: &&(u64, Pending)| !matches!(one.1, Pending::Retire(_) | Pending::Evict(_));
        self.lock().pending.iter().find(is_awaited).map(|one| one.0)
    }

    /// Simulates a power failure. Only the first few pending steps take effect, and the seed determines how many.
    pub fn crash(&self, seed: u64) {
        let mut inner = self.lock();
        inner.life += 1;
        let happened = SplitMix64::new(seed).next_u64() % (inner.pending.len() as u64 + 1);
        for _ in 0..happened {
            let Some((_, pending)) = inner.pending.pop_front() else {
                break;
            };
            inner.happen(pending);
        }
        inner.pending.clear();
        inner.partials.clear();
    }

    /// Returns the number of pending steps: writes of pieces, removals and reads.
    #[must_use]
    pub fn steps_waiting(&self) -> usize {
        self.lock().pending.len()
    }

    /// Returns a copy of the store as a crash would leave it if the first `happened` pending steps
    /// took effect.
    #[must_use]
    pub fn after_crash(&self, happened: usize) -> Self {
        let (files, partials, pending) = {
            let inner = self.lock();
            let pending: Vec<Pending> = inner.pending.iter().map(|(_, one)| one.copy()).collect();
            (inner.files.clone(), inner.partials.clone(), pending)
        };
        let copy = Self::new(0);
        let mut inner = copy.lock();
        (inner.files, inner.partials) = (files, partials);
        inner.retired.clone_from(&self.lock().retired);
        inner.offers.clone_from(&self.lock().offers);
        for pending in pending.into_iter().take(happened) {
            inner.happen(pending);
        }
        inner.partials.clear();
        drop(inner);
        copy
    }

    /// Removes all files, as if the disk were replaced by an empty one.
    pub fn wipe(&self) {
        let mut inner = self.lock();
        inner.life += 1;
        inner.files.clear();
        inner.retired.clear();
        inner.offers.clear();
        inner.partials.clear();
        inner.pending.clear();
    }

    /// Returns the names of the finished files that are not retired, in sorted order.
    #[must_use]
    pub fn names(&self) -> Vec<Name> {
        self.lock().listed().map(|(name, _)| name).collect()
    }

    /// Returns the names and the lengths of the retired files, in sorted order.
    #[must_use]
    pub fn retired(&self) -> Vec<(Name, u64)> {
        let inner = self.lock();
        let with_length = |name: &Name| Some((*name, inner.files.get(name)?.len() as u64));
        inner.retired.iter().filter_map(with_length).collect()
    }

    /// Lets `change` modify a finished file. Returns false if the file does not exist.
    pub fn edit(&self, name: Name, change: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut inner = self.lock();
        let file = inner.files.get_mut(&name).map(Arc::make_mut);
        let exists = file.map(change).is_some();
        if let Some((file, old)) = inner.files.get(&name).zip(inner.mapped.get(&name))
            && *file != old.bytes
        {
            let new = Arc::clone(old.next.get_or_init(|| Version::new(Arc::clone(file))));
            inner.mapped.insert(name, new);
        }
        exists
    }

    /// Removes a finished file without the archive's knowledge. Returns whether the file existed.
    pub fn lose(&self, name: Name) -> bool {
        self.lock().files.remove(&name).is_some()
    }

    /// Replaces the files by those of `other`, as if the disk were swapped. No step may be pending.
    pub fn exchange(&self, other: &Self) {
        let files = other.lock().files.clone();
        let retired = other.lock().retired.clone();
        let offers = other.lock().offers.clone();
        let mut inner = self.lock();
        (inner.files, inner.retired, inner.offers) = (files, retired, offers);
        inner.partials.clear();
    }

    /// Adds the finished files of `other` whose names `is_wanted` accepts.
    pub fn add_files_of(&self, other: &Self, is_wanted: impl Fn(Name) -> bool) {
        let (mut inner, other) = (self.lock(), other.lock());
        let files = other.files.iter().filter(|(name, _)| is_wanted(**name));
        inner
            .files
            .extend(files.map(|(name, bytes)| (*name, Arc::clone(bytes))));
        inner
            .retired
            .extend(other.retired.iter().filter(|name| is_wanted(**name)));
        let is_heir = |(group, _): &(u64, Offer)| {
            is_wanted(Name {
                group: *group,
                kind: FileKind::Manifest,
                number: 0,
            })
        };
        inner
            .offers
            .extend(other.offers.clone().into_iter().filter(is_heir));
    }

    /// Returns a new store with the same finished files, like a copy of the disk.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy = Self::new(0);
        copy.lock().files = self.lock().files.clone();
        copy.lock().retired = self.lock().retired.clone();
        copy.lock().offers = self.lock().offers.clone();
        copy
    }
}

impl Inner {
    fn listed(&self) -> impl Iterator<Item = (Name, u64)> {
        let listed = self
            .files
            .iter()
            .filter(|(name, _)| !self.retired.contains(name));
        listed.map(|(name, file)| (*name, file.len() as u64))
    }

    /// Removes a finished file unless it is retired. Returns whether a file was removed.
    fn remove(&mut self, name: Name) -> bool {
        !self.retired.contains(&name) && self.files.remove(&name).is_some()
    }

    fn queue(&mut self, now_ns: u64, pending: Pending) {
        let (least, most) = self.latency_ns;
        let spread = (most - least).saturating_add(1);
        let due_ns = now_ns + least + self.random.next_u64() % spread;
        let after = self.pending.back().map_or(0, |&(due_ns, _)| due_ns);
        self.pending.push_back((due_ns.max(after), pending));
    }

    fn waiting(&self) -> (usize, usize) {
        self.pending
            .iter()
            .fold((0, 0), |(bytes, reads), (_, one)| match one {
                Pending::Piece(_, piece, _) => (bytes + piece.len(), reads),
                Pending::Read(..) => (bytes, reads + 1),
                _ => (bytes, reads),
            })
    }

    /// Counts one open of a file, and fails if an injected shortage allows no more.
    fn open(&mut self) -> Result<(), ArchiveError> {
        match &mut self.shortage {
            Some((shortage, 0)) => return Err(ArchiveError::Io(shortage.errno())),
            Some((_, opens)) => *opens -= 1,
            None => {}
        }
        Ok(())
    }

    /// Returns a file's bytes for its readers.
    fn lend(&mut self, name: Name, file: Arc<Vec<u8>>) -> Contents {
        if name.kind != FileKind::Chapter {
            return file;
        }
        if is_planted(Mutant::ChaptersMapped) {
            let version = Version::new(file);
            self.mapped.insert(name, Arc::clone(&version));
            return version;
        }
        self.copies.insert(name, Arc::downgrade(&file));
        file
    }

    /// Flips a bit in the result of a read, if that fault is due.
    fn distort(&mut self, bytes: &mut [u8]) {
        if let Some(roll) = self.misreads.pop_if(|_| !bytes.is_empty()) {
            bytes[(roll / 8) as usize % bytes.len()] ^= 1 << (roll % 8);
        }
    }

    /// Performs one step, and returns its completion if it has one.
    fn happen(&mut self, pending: Pending) -> Option<Completion> {
        let step = self.steps;
        self.steps += 1;
        let failed = self
            .faults
            .remove(&step)
            .then_some(ArchiveError::Io(Errno(EIO)));
        match pending {
            Pending::Piece(name, piece, position) => {
                let full = self.full.then_some(ArchiveError::Full);
                let begun = self.partials.remove(&name);
                let mut pieces = if position.is_first {
                    Vec::new()
                } else {
                    begun?
                };
                let refused = position.is_last.then(|| self.open().err()).flatten();
                if let Some(error) = failed.or(full).or(refused) {
                    return Some(Completion::Failed(name, error));
                }
                pieces.push(piece);
                if !position.is_last {
                    self.partials.insert(name, pieces);
                    return None;
                }
                let file = Arc::new(whole(pieces));
                self.files.insert(name, Arc::clone(&file));
                self.retired.remove(&name);
                Some(Completion::Finished(name, self.lend(name, file)))
            }
            Pending::Remove(name) => {
                let result = failed.map_or(Ok(()), Err);
                if result.is_ok() {
                    self.remove(name);
                }
                Some(Completion::Removed(name, result))
            }
            Pending::Retire(name) => {
                self.retired
                    .extend(self.files.contains_key(&name).then_some(name));
                None
            }
            Pending::RemoveGroup(group) => {
                self.retired.retain(|name| name.group != group);
                self.files.retain(|name, _| name.group != group);
                None
            }
            Pending::HandDown(to, manifest, files) => Some(match failed {
                Some(error) => Completion::Failed(manifest, error),
                None => self.hand_down(to, manifest, files),
            }),
            Pending::Evict(name) => {
                if self.retired.remove(&name) {
                    self.files.remove(&name);
                }
                None
            }
            Pending::Read(name, offset, bytes, token, may_end) => {
                let (offset, bytes) = self.within(name, offset, bytes, may_end);
                let found = self.open().and_then(|()| self.read(name, offset, bytes));
                Some(Completion::Read(token, failed.map_or(found, Err)))
            }
        }
    }

    /// Returns the offset and the length of a read. If `may_end` is true, the range is cut off at the
    /// end of the file.
    fn within(&self, name: Name, offset: u64, bytes: usize, may_end: bool) -> (u64, usize) {
        let file = self.files.get(&name).filter(|_| may_end);
        let length = file.map_or(u64::MAX, |file| file.len() as u64);
        (
            offset.min(length),
            length.saturating_sub(offset).min(bytes as u64) as usize,
        )
    }

    fn hand_down(
        &mut self,
        to: Option<MemoryStore>,
        manifest: Name,
        files: Option<Inheritance>,
    ) -> Completion {
        let offer = files.map(|files| {
            let inherited = self.files.iter().filter_map(|(name, bytes)| {
                let (name, is_retired) = files.name_of(*name, manifest)?;
                Some((name, Arc::clone(bytes), is_retired))
            });
            inherited
                .chain([(manifest, Arc::new(files.manifest.clone()), false)])
                .collect()
        });
        let mut other = to.as_ref().map(MemoryStore::lock);
        other
            .as_deref_mut()
            .unwrap_or(self)
            .offers
            .entry(manifest.group)
            .or_insert(offer);
        Completion::Finished(manifest, Arc::new([]))
    }

    fn read(&mut self, name: Name, offset: u64, bytes: usize) -> Result<Bytes, ArchiveError> {
        let file = self.files.get(&name).ok_or(ArchiveError::Missing)?;
        let from = usize::try_from(offset).map_err(|_| ArchiveError::Missing)?;
        let part = from.checked_add(bytes).and_then(|end| file.get(from..end));
        let mut part = part.ok_or(ArchiveError::Missing)?.to_vec();
        self.distort(&mut part);
        Ok(part.into())
    }
}

/// Joins pieces into a file without spare capacity.
fn whole(mut pieces: Vec<Vec<u8>>) -> Vec<u8> {
    match &mut pieces[..] {
        [one] => {
            one.shrink_to_fit();
            std::mem::take(one)
        }
        pieces => pieces.concat(),
    }
}

impl MemoryArchive {
    /// Sets the stores of all cores of the node, indexed by core number.
    #[must_use]
    pub fn among(self, all_cores: Vec<MemoryStore>) -> Self {
        Self { all_cores, ..self }
    }

    fn begin_read(&self, now_ns: u64, bytes: usize, read: Pending) -> bool {
        let has_room = |inner: &MutexGuard<'_, Inner>| {
            inner.waiting().1 < READS_MAX && bytes <= PIECE_BYTES_MAX
        };
        let inner = self.alive().filter(has_room);
        inner.map(|mut inner| inner.queue(now_ns, read)).is_some()
    }

    /// Locks the store. Returns `None` if a crash or a newer archive has invalidated this archive.
    fn alive(&self) -> Option<MutexGuard<'_, Inner>> {
        let inner = self.store.lock();
        (inner.life == self.life).then_some(inner)
    }
}

impl Archive for MemoryArchive {
    fn list_now(&mut self) -> Result<Vec<(Name, u64)>, ArchiveError> {
        let mut inner = self.store.lock();
        inner.partials.clear();
        Ok(inner.listed().collect())
    }

    fn open_now(&mut self, name: Name) -> Result<Contents, ArchiveError> {
        let mut inner = self.store.lock();
        inner.open()?;
        let mut file = Arc::clone(inner.files.get(&name).ok_or(ArchiveError::Missing)?);
        if !inner.misreads.is_empty() && name.kind != FileKind::Sealed {
            inner.distort(Arc::make_mut(&mut file).as_mut_slice());
        }
        Ok(inner.lend(name, file))
    }

    fn copy_in_memory(&mut self, name: Name) -> Option<Contents> {
        Some(self.alive()?.copies.get(&name)?.upgrade()?)
    }

    fn remove_now(&mut self, name: Name) -> Result<(), ArchiveError> {
        self.store.lock().remove(name);
        Ok(())
    }

    fn set_aside_now(&mut self, name: Name) -> Result<(), ArchiveError> {
        let mut inner = self.store.lock();
        if inner.remove(name) {
            inner.set_aside.push(name);
        }
        Ok(())
    }

    fn write(
        &mut self,
        now_ns: u64,
        name: Name,
        piece: Vec<u8>,
        position: Place,
    ) -> Result<(), Vec<u8>> {
        assert!(piece.len() <= PIECE_BYTES_MAX, "a piece is bounded");
        let Some(mut inner) = self.alive() else {
            return Ok(());
        };
        let (waiting, _) = inner.waiting();
        if waiting > 0 && waiting + piece.len() > QUEUE_BYTES_MAX {
            return Err(piece);
        }
        inner.queue(now_ns, Pending::Piece(name, piece, position));
        Ok(())
    }

    fn offer_at_leisure(&mut self, work: super::Work) {
        work();
    }

    fn make(&mut self, now_ns: u64, name: Name, mut maker: Maker) {
        let (mut is_first, mut is_last) = (true, false);
        while !is_last {
            let mut piece = Vec::new();
            is_last = maker(&mut piece);
            let position = Place { is_first, is_last };
            if let Some(mut inner) = self.alive() {
                inner.queue(now_ns, Pending::Piece(name, piece, position));
            }
            is_first = false;
        }
    }

    fn abandon(&mut self, _now_ns: u64, name: Name) {
        if let Some(mut inner) = self.alive() {
            let is_its =
                |pending: &Pending| matches!(pending, Pending::Piece(of, ..) if *of == name);
            inner.pending.retain(|(_, pending)| !is_its(pending));
            inner.partials.remove(&name);
        }
    }

    fn remove(&mut self, now_ns: u64, name: Name) {
        if let Some(mut inner) = self.alive() {
            inner.queue(now_ns, Pending::Remove(name));
        }
    }

    fn read(&mut self, now_ns: u64, name: Name, offset: u64, bytes: usize, token: u64) -> bool {
        self.begin_read(
            now_ns,
            bytes,
            Pending::Read(name, offset, bytes, token, false),
        )
    }

    fn read_some(
        &mut self,
        now_ns: u64,
        name: Name,
        offset: u64,
        bytes: usize,
        token: u64,
    ) -> bool {
        self.begin_read(
            now_ns,
            bytes,
            Pending::Read(name, offset, bytes, token, true),
        )
    }

    fn retire(&mut self, now_ns: u64, name: Name) {
        if let Some(mut inner) = self.alive() {
            inner.queue(now_ns, Pending::Retire(name));
        }
    }

    fn retire_now(&mut self, name: Name) -> Result<(), ArchiveError> {
        let mut inner = self.store.lock();
        if inner.files.contains_key(&name) {
            inner.retired.insert(name);
        }
        Ok(())
    }

    fn remove_group(&mut self, now_ns: u64, group: u64) {
        if let Some(mut inner) = self.alive() {
            inner.queue(now_ns, Pending::RemoveGroup(group));
        }
    }

    fn evict(&mut self, now_ns: u64, name: Name) {
        if let Some(mut inner) = self.alive() {
            inner.queue(now_ns, Pending::Evict(name));
        }
    }

    fn hand_down(&mut self, now_ns: u64, manifest: Name, files: Option<Inheritance>) -> bool {
        let to = self
            .all_cores
            .get(manifest.group as usize % self.all_cores.len().max(1));
        let to = to.filter(|to| !Arc::ptr_eq(&to.0, &self.store.0)).cloned();
        if let Some(mut inner) = self.alive() {
            inner.queue(now_ns, Pending::HandDown(to, manifest, files));
        }
        true
    }

    fn heirs_now(&mut self) -> Vec<u64> {
        let inner = self.store.lock();
        inner
            .offers
            .iter()
            .filter_map(|(group, offer)| offer.as_ref().and(Some(*group)))
            .collect()
    }

    fn inherit_now(&mut self, group: u64, accepts: bool) -> Result<(), ArchiveError> {
        let mut inner = self.store.lock();
        for (name, bytes, is_retired) in inner
            .offers
            .remove(&group)
            .flatten()
            .filter(|_| accepts)
            .unwrap_or_default()
        {
            inner.files.insert(name, bytes);
            inner.retired.extend(is_retired.then_some(name));
        }
        Ok(())
    }

    fn poll(&mut self, now_ns: u64, completions: &mut Vec<Completion>) {
        let Some(mut inner) = self.alive() else {
            return;
        };
        while let Some((_, pending)) = inner.pending.pop_front_if(|(due_ns, _)| *due_ns <= now_ns) {
            completions.extend(inner.happen(pending));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::FileKind;

    const NAME: Name = Name {
        group: 1,
        kind: FileKind::Chapter,
        number: 0,
    };

    fn write(archive: &mut MemoryArchive, piece: &[u8], is_first: bool, is_last: bool) {
        let position = Place { is_first, is_last };
        archive
            .write(0, NAME, piece.to_vec(), position)
            .expect("room");
    }

    fn poll(archive: &mut MemoryArchive, now_ns: u64) -> Vec<Completion> {
        let mut found = Vec::new();
        archive.poll(now_ns, &mut found);
        found
    }

    #[test]
    fn a_crash_leaves_all_of_a_file_or_nothing() {
        let mut left = BTreeSet::new();
        for seed in 0..32 {
            let store = MemoryStore::new(1);
            store.set_latency_ns(10, 20);
            let mut archive = store.archive();
            write(&mut archive, b"one ", true, false);
            write(&mut archive, b"two", false, true);
            store.crash(seed);
            assert!(poll(&mut archive, 1000).is_empty(), "it is of another life");
            let mut archive = store.archive();
            let found = archive.list_now().expect("memory");
            assert!(found.is_empty() || found == [(NAME, 7)], "{found:?}");
            left.insert(found.len());
        }
        assert_eq!(left.len(), 2, "both happen");
    }

    #[test]
    fn a_shortage_fails_opens_reads_and_new_files_until_it_ends() {
        let store = MemoryStore::new(1);
        let mut archive = store.archive();
        write(&mut archive, b"old", true, true);
        poll(&mut archive, 0);
        store.begin_shortage(Shortage::Memory, 1);
        assert!(archive.open_now(NAME).is_ok());
        let error = archive.open_now(NAME).err().expect("the second open fails");
        assert_eq!(error.shortage(), Some(Shortage::Memory));
        write(&mut archive, b"new", true, true);
        assert!(archive.read(0, NAME, 0, 3, 7));
        let ends = poll(&mut archive, 0);
        let [Completion::Failed(NAME, one), Completion::Read(7, Err(two))] = ends[..] else {
            panic!("{ends:?}")
        };
        assert_eq!([one, two], [error; 2]);
        store.end_shortage();
        let contents = archive.open_now(NAME).expect("it is still there");
        assert_eq!(contents.as_ref().as_ref(), b"old");
    }

    #[test]
    fn faults_come_where_they_were_asked_for() {
        let store = MemoryStore::new(1);
        let mut archive = store.archive();
        store.fail_step(1);
        write(&mut archive, b"one ", true, false);
        write(&mut archive, b"two", false, false);
        write(&mut archive, b"three", false, true);
        let ends = poll(&mut archive, 0);
        assert!(
            matches!(ends[..], [Completion::Failed(NAME, ArchiveError::Io(_))]),
            "{ends:?}"
        );
        store.set_full(true);
        write(&mut archive, b"one", true, true);
        assert!(matches!(
            poll(&mut archive, 0)[..],
            [Completion::Failed(NAME, ArchiveError::Full)]
        ));
        store.set_full(false);
        write(&mut archive, b"one", true, true);
        assert!(matches!(
            poll(&mut archive, 0)[..],
            [Completion::Finished(NAME, _)]
        ));
    }
}
