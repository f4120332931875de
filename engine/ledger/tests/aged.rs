//! A replica that keeps old history out of memory, together with the disk, the store and the log
//! that its shard would have.
//!
//! It gets the same commands as a ledger that keeps everything in memory, and must give the same answers. A command is
//! applied some time after its old rows were prefetched, as on a leader with entries in flight.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ledger::PageCache;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use machine::ids::Index;
use machine::old_history::{
    Conditions, FileAnswer, FileError, FileOrder, INDEX_FILES, OldHistory, Recall, Report, Source,
    Wait,
};
use machine::state_machine::{QueryProgress, QuerySlice, StateMachine};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::commands::{apply, attach_next, take_snapshot};

/// A test fails as stuck if it has waited for this many rounds of background work.
const ROUNDS_MAX: usize = 100_000;

struct Entry {
    level: u8,
    time: u64,
    operation: u8,
    payload: Vec<u8>,
}

/// The error for a request that was refused because the old history that it needs is unavailable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Busy;

pub(crate) struct Aged {
    pub(crate) ledger: Ledger,
    /// The ledger that keeps everything in memory.
    plain: Ledger,
    limits: Limits,
    cache: PageCache,
    random: ChaCha8Rng,
    /// The entries that were proposed and not applied yet.
    log: VecDeque<Entry>,
    pub(crate) level: u8,
    pub(crate) conditions: Conditions,
    pub(crate) disk: BTreeMap<u64, Vec<u8>>,
    pub(crate) store: BTreeMap<u64, Vec<u8>>,
    pub(crate) is_store_away: bool,
    /// True if files in the object store may differ from those that a replica uploads.
    pub(crate) is_store_damaged: bool,
    /// True once this replica has lost rows, so that its answers may differ from those of the in-memory ledger.
    pub(crate) has_lost_rows: bool,
    /// The first chapter that an older snapshot needs, if the replica keeps one.
    pub(crate) older_first_chapter: Option<u64>,
    pub(crate) store_reads: usize,
    /// The number of prefetch entries that were proposed.
    pub(crate) prefetches: usize,
    pub(crate) last_reply: Vec<u8>,
    requests: Vec<(u64, u64, FileOrder)>,
}

impl Aged {
    /// Creates a replica with an object store. `disk` limits the bytes of old history that the replica
    /// keeps on its disk.
    pub(crate) fn new(limits: Limits, seed: u64, cache_bytes: usize, disk: Option<u64>) -> Self {
        let (cache, mut conditions) = (PageCache::of_exactly(cache_bytes), Conditions::default());
        (conditions.has_store, conditions.may_upload) = (true, true);
        conditions.disk_bytes_max = disk;
        let mut ledger = Ledger::new(limits).expect("the limits are sound");
        ledger.read_through(cache.clone());
        let chapter_rows = 0;
        Self {
            ledger,
            plain: Ledger::new(Limits {
                chapter_rows,
                ..limits
            })
            .expect("the limits are sound"),
            limits,
            cache,
            random: ChaCha8Rng::seed_from_u64(seed),
            log: VecDeque::new(),
            level: ledger::limits::HORIZON_LEVEL,
            conditions,
            disk: BTreeMap::new(),
            store: BTreeMap::new(),
            is_store_away: false,
            is_store_damaged: false,
            has_lost_rows: false,
            older_first_chapter: None,
            store_reads: 0,
            prefetches: 0,
            last_reply: Vec::new(),
            requests: Vec::new(),
        }
    }

    fn below(&mut self, bound: u64) -> usize {
        (self.random.next_u64() % bound) as usize
    }

    pub(crate) fn report(&self) -> Report {
        self.ledger.report()
    }

    fn append(&mut self, time: u64, operation: u8, payload: Vec<u8>) {
        self.ledger.expect(operation, &payload);
        self.log.push_back(Entry {
            level: self.level,
            time,
            operation,
            payload,
        });
    }

    /// Proposes the old rows that a command needs and then the command itself. Afterwards it does a random amount of
    /// other work.
    pub(crate) fn propose(&mut self, time: u64, operation: u8, payload: &[u8]) -> Result<(), Busy> {
        self.resume(time, operation, payload, None)
    }

    /// Proposes a command whose prefetch has already made this progress.
    pub(crate) fn resume(
        &mut self,
        time: u64,
        operation: u8,
        payload: &[u8],
        mut progress: QueryProgress,
    ) -> Result<(), Busy> {
        let entries = (0..ROUNDS_MAX).find_map(|_| {
            match self.ledger.wait_of(&progress) {
                Wait::Failed => return Some(Err(Busy)),
                Wait::Disk | Wait::Remote => {}
                _ => match self.ledger.recall(operation, payload, &mut progress) {
                    Recall::Ready(entries) => return Some(Ok(entries)),
                    Recall::Busy => return Some(Err(Busy)),
                    _ => {}
                },
            }
            self.work(time);
            None
        });
        for (own_operation, rows) in entries.expect("a recall ends")? {
            self.prefetches += 1;
            self.append(time, own_operation, rows);
        }
        self.append(time, operation, payload.to_vec());
        (0..self.below(8)).for_each(|_| self.work(time));
        if self.below(150) == 0 {
            self.restart();
        }
        Ok(())
    }

    /// Does one round of everything that a shard does in the background.
    fn work(&mut self, time: u64) {
        if self.below(3) == 0 {
            self.apply_next();
        }
        if let Some(number) = self.ledger.due_chapter() {
            let bytes = attach_next(&mut self.ledger, 1 << 20).expect("it is due");
            self.disk.insert(number, bytes);
        }
        self.conditions.now += 1_000_000;
        let Some(old) = self.ledger.old_history_mut() else {
            return;
        };
        self.conditions.needed_chapter = self.older_first_chapter.unwrap_or(old.first_chapter());
        let requests = std::mem::take(&mut self.requests);
        let due = old.due_horizon();
        for (token, file, request) in requests {
            let answer = self.carry_out(file, request);
            self.ledger.answer(token, answer);
        }
        self.ledger.advance(&self.conditions, &mut self.requests);
        let due = due.filter(|due| self.log.iter().all(|it| it.operation != due.0));
        if let Some((operation, payload)) = due {
            self.append(time, operation, payload);
        }
    }

    fn apply_next(&mut self) {
        let Some(entry) = self.log.pop_front() else {
            return;
        };
        let [own, plain] = [&mut self.ledger, &mut self.plain].map(|ledger| {
            ledger.raise(entry.level);
            let reply = apply(ledger, entry.time, entry.operation, &entry.payload);
            (reply, ledger.digest())
        });
        assert!(
            own == plain || self.has_lost_rows,
            "operation {}",
            entry.operation
        );
        // The leader's own entries have no reply.
        if !own.0.is_empty() {
            self.last_reply = own.0;
        }
    }

    fn carry_out(&mut self, file: u64, request: FileOrder) -> FileAnswer {
        match request {
            FileOrder::Read {
                source,
                offset,
                bytes,
            } => {
                let is_local = source == Source::Disk;
                self.store_reads += usize::from(!is_local);
                if !is_local && self.is_store_away {
                    return Err(FileError::Failed);
                }
                let files = if is_local { &self.disk } else { &self.store };
                let whole = files.get(&file).ok_or(FileError::Missing)?;
                let rest = whole.get(offset as usize..).unwrap_or_default();
                return Ok(rest[..bytes.min(rest.len())].to_vec());
            }
            FileOrder::Write(mut work) => {
                let mut bytes = Vec::new();
                while !work.next_piece(10_000, &mut bytes) {}
                self.disk.insert(file, bytes);
            }
            FileOrder::Remove => _ = self.disk.remove(&file),
            FileOrder::Upload(pieces) if !self.is_store_away => {
                let bytes = pieces.concat();
                let before = self.store.insert(file, bytes.clone());
                let is_same = before.is_none_or(|before| before == bytes);
                assert!(
                    is_same || self.is_store_damaged,
                    "file {file} has two contents"
                );
            }
            FileOrder::List if !self.is_store_away => {
                let mut files = self.store.range(file..INDEX_FILES).map(|(file, _)| *file);
                let listed = Vec::from_iter(files.by_ref().take(100));
                let numbers = [files.next().unwrap_or(u64::MAX)].into_iter().chain(listed);
                return Ok(numbers.flat_map(u64::to_le_bytes).collect());
            }
            _ => return Err(FileError::Failed),
        }
        Ok(Vec::new())
    }

    /// Replaces the ledger by one that is restored from its snapshot, and returns the snapshot's size.
    pub(crate) fn restart(&mut self) -> usize {
        let chapters = self.needed_chapters();
        let snapshot = take_snapshot(&mut self.ledger, 5_000);
        self.ledger = Ledger::new(self.limits).expect("the limits are sound");
        self.ledger.read_through(self.cache.clone());
        self.ledger.begin_restore();
        (self.ledger.restore_piece(&snapshot)).expect("the snapshot is whole");
        for number in chapters {
            let bytes = Arc::new(self.disk[&number].clone());
            (self.ledger.attach_chapter(number, bytes)).expect("the chapter is whole");
        }
        self.ledger.end_restore().expect("nothing is missing");
        self.ledger.raise(self.plain.level());
        assert!(self.ledger.audit() == self.plain.audit() || self.has_lost_rows);
        self.requests.clear();
        for entry in &self.log {
            self.ledger.expect(entry.operation, &entry.payload);
        }
        snapshot.len()
    }

    /// Returns the numbers of the chapters that a snapshot would need.
    pub(crate) fn needed_chapters(&self) -> std::ops::Range<u64> {
        self.ledger.first_chapter()..self.ledger.chapters()
    }

    /// Applies the whole log, and works until nothing has been written or removed for a long time.
    pub(crate) fn settle(&mut self) {
        let mut quiet = 0;
        while quiet < 30 {
            let before = (self.report(), self.store.len());
            self.conditions.now += 200_000_000;
            self.work(0);
            let is_busy = !self.log.is_empty() || !self.requests.is_empty() && !self.is_store_away;
            let is_same = before == (self.report(), self.store.len());
            quiet = if is_busy || !is_same { 0 } else { quiet + 1 };
        }
    }

    /// Lets the scrub run for some minutes.
    pub(crate) fn scrub(&mut self) {
        self.conditions.scrub_bytes_per_second = u64::MAX;
        self.pass(3_000);
    }

    /// Works for this many tenths of a second.
    pub(crate) fn pass(&mut self, tenths: usize) {
        for _ in 0..tenths {
            self.conditions.now += 100_000_000;
            self.work(0);
        }
    }

    /// Checks that a read in random time slices gets the same reply as from the in-memory ledger, and
    /// returns the reply's size.
    pub(crate) fn compare_query(&mut self, operation: u8, body: &[u8]) -> Result<usize, Busy> {
        while !self.log.is_empty() {
            self.apply_next();
        }
        let mut expected = Vec::new();
        self.plain.query(operation, body, &mut expected);
        let reply = self.read(operation, body)?;
        assert!(reply == expected, "operation {operation} of {body:?}");
        Ok(reply.len())
    }

    pub(crate) fn read(&mut self, operation: u8, body: &[u8]) -> Result<Vec<u8>, Busy> {
        let (mut progress, mut reply) = (None, Vec::new());
        for _ in 0..ROUNDS_MAX {
            let mut steps = self.below(300);
            let spend = &mut |_| {
                steps = steps.saturating_sub(1);
                steps > 0
            };
            let slice = QuerySlice::new(
                Index(1),
                (operation, body),
                &mut progress,
                &mut reply,
                spend,
            );
            if self.ledger.query_slice(slice).is_some() {
                return Ok(reply);
            }
            while self.ledger.wait_of(&progress).is_for_pages() {
                self.work(0);
            }
            if self.ledger.wait_of(&progress) == Wait::Failed {
                return Err(Busy);
            }
        }
        panic!("operation {operation} does not end");
    }
}
