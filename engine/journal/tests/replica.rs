//! A test replica: a journal with the disk, the store and the log that its shard would have. A plain list of the same
//! records serves as the model against which the journal's answers are checked.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use journal::{ChapterSize, Journal, Order, PageCache, ReadError, Reading, Record, Unavailable};
use machine::ids::Index;
use machine::old_history::{
    Conditions, FileAnswer, FileError, FileOrder, INDEX_FILES, OldHistory, Source, Wait,
};
use machine::state_machine::Command;

/// The number of rounds of background work after which something that waits counts as stuck.
const ROUNDS_MAX: usize = 100_000;

/// A record's position, its keys and its bytes.
pub(crate) type Owned = (u64, Vec<Vec<u8>>, Vec<u8>);

/// The reason why a query got no answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The shard would answer "busy".
    OutOfReach,
    Final(ReadError),
}

pub(crate) struct Replica {
    pub(crate) journal: Journal,
    pub(crate) model: Vec<Owned>,
    pub(crate) conditions: Conditions,
    pub(crate) disk: BTreeMap<u64, Vec<u8>>,
    pub(crate) store: BTreeMap<u64, Vec<u8>>,
    pub(crate) cache_bytes: usize,
    size: ChapterSize,
    commands: Vec<(u64, u64, FileOrder)>,
}

pub(crate) fn owned(record: &Record<'_>) -> Owned {
    let keys = record.keys().map(<[u8]>::to_vec).collect();
    (record.position, keys, record.bytes.to_vec())
}

pub(crate) fn snapshot_of(journal: &Journal) -> Vec<u8> {
    let (mut snapshot, mut bytes) = (journal.snapshot(), Vec::new());
    while !snapshot.next_piece(100, &mut bytes) {}
    assert_eq!(snapshot.bytes(), bytes.len() as u64);
    bytes
}

impl Replica {
    /// Creates a replica with an object store. `disk` limits the bytes of old history on its disk.
    pub(crate) fn new(size: ChapterSize, disk: Option<u64>) -> Self {
        let (mut conditions, cache_bytes) = (Conditions::default(), 32 << 20);
        (conditions.has_store, conditions.may_upload) = (true, true);
        (conditions.may_repair, conditions.disk_bytes_max) = (true, disk);
        Self {
            journal: Journal::new(size, PageCache::of_exactly(cache_bytes)),
            model: Vec::new(),
            conditions,
            disk: BTreeMap::new(),
            store: BTreeMap::new(),
            cache_bytes,
            size,
            commands: Vec::new(),
        }
    }

    /// Returns a replica with chapters of 16 records, after its background work on old history has finished. Each
    /// record has the keys "all" and its own position.
    pub(crate) fn with_chapters(chapters: u64, disk: Option<u64>) -> Self {
        let mut replica = Self::new(ChapterSize::new(16, 1 << 20).unwrap(), disk);
        for position in 0..chapters * 16 {
            let keys = vec![b"all".to_vec(), position.to_le_bytes().to_vec()];
            replica.append(keys, position.to_string().into_bytes());
            if position % 16 == 0 {
                replica.work();
            }
        }
        replica.settle();
        replica
    }

    pub(crate) fn append(&mut self, keys: Vec<Vec<u8>>, bytes: Vec<u8>) {
        let position = self.model.len() as u64;
        assert_eq!(self.journal.append(&keys, &bytes), Ok(position));
        self.model.push((position, keys, bytes));
    }

    /// Does one round of everything that a shard does in the background.
    pub(crate) fn work(&mut self) {
        if let Some(number) = self.journal.due_chapter() {
            let mut bytes = Vec::new();
            while !self.journal.next_chapter_piece(1_000, &mut bytes) {}
            (self.journal)
                .attach_chapter(number, Arc::new(bytes.clone()))
                .unwrap();
            self.disk.insert(number, bytes);
        }
        self.conditions.now += 1_000_000;
        self.conditions.needed_chapter = self.journal.first_chapter();
        for (token, file, command) in std::mem::take(&mut self.commands) {
            let answer = self.carry_out(file, command);
            self.journal.answer(token, answer);
        }
        self.journal.advance(&self.conditions, &mut self.commands);
        if let Some((operation, payload)) = self.journal.due_horizon() {
            self.apply(operation, &payload);
        }
    }

    pub(crate) fn apply(&mut self, operation: u8, payload: &[u8]) {
        assert!(self.journal.apply_own(Command {
            index: Index(1),
            time: self.conditions.now,
            operation,
            payload,
        }));
    }

    fn carry_out(&mut self, file: u64, command: FileOrder) -> FileAnswer {
        match command {
            FileOrder::Read {
                source,
                offset,
                bytes,
            } => {
                let files = if source == Source::Disk {
                    &self.disk
                } else {
                    &self.store
                };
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
            FileOrder::Upload(pieces) => _ = self.store.insert(file, pieces.concat()),
            FileOrder::List => {
                let files = self.store.range(file..INDEX_FILES).map(|(file, _)| *file);
                let numbers = [u64::MAX].into_iter().chain(files);
                return Ok(numbers.flat_map(u64::to_le_bytes).collect());
            }
            _ => return Err(FileError::Failed),
        }
        Ok(Vec::new())
    }

    /// Works until nothing has changed for six seconds.
    pub(crate) fn settle(&mut self) {
        let mut quiet = 0;
        for _ in 0..ROUNDS_MAX {
            let before = self.journal.report();
            self.conditions.now += 200_000_000;
            self.work();
            let is_quiet = self.commands.is_empty() && before == self.journal.report();
            quiet = if is_quiet { quiet + 1 } else { 0 };
            if quiet == 30 {
                return;
            }
        }
        panic!("the upkeep does not end");
    }

    /// Replaces the journal by one that is restored from its snapshot, and has an empty cache.
    pub(crate) fn restart(&mut self) {
        let snapshot = snapshot_of(&self.journal);
        let mut restored = Journal::new(self.size, PageCache::of_exactly(self.cache_bytes));
        restored.begin_restore();
        (snapshot.chunks(61)).for_each(|piece| restored.restore_piece(piece).unwrap());
        for number in (self.journal.first_chapter()..self.journal.chapters()).rev() {
            let bytes = Arc::new(self.disk[&number].clone());
            restored.attach_chapter(number, bytes).unwrap();
        }
        restored.end_restore().unwrap();
        assert_eq!(restored.digest(), self.journal.digest());
        assert!(snapshot_of(&restored) == snapshot);
        self.journal = restored;
        self.commands.clear();
    }

    /// Runs a query as a shard does. The query treats a failed read as an empty result, and that must not lead to a
    /// wrong answer.
    pub(crate) fn query(
        &mut self,
        read: impl for<'a> Fn(&Reading<'a>) -> Result<Vec<Record<'a>>, Unavailable>,
    ) -> Result<Vec<Owned>, Refused> {
        let mut progress = None;
        for _ in 0..ROUNDS_MAX {
            let answer = self.journal.read(&mut progress, |reading| {
                Vec::from_iter(read(reading).unwrap_or_default().iter().map(owned))
            });
            if let Some(answer) = answer {
                return answer.map_err(Refused::Final);
            }
            self.work();
            if self.journal.wait_of(&progress) == Wait::Failed {
                return Err(Refused::OutOfReach);
            }
        }
        panic!("the query does not end");
    }

    /// Checks the result of a read against the plain list of records, and returns the number of records read.
    #[track_caller]
    pub(crate) fn compare(
        &mut self,
        key: Option<&[u8]>,
        positions: Range<u64>,
        order: Order,
        limit: usize,
    ) -> usize {
        let has_key = |keys: &[Vec<u8>]| key.is_none_or(|key| keys.iter().any(|own| own == key));
        let is_wanted = |record: &&Owned| positions.contains(&record.0) && has_key(&record.1);
        let mut expected = Vec::from_iter(self.model.iter().filter(is_wanted).cloned());
        if order == Order::NewestFirst {
            expected.reverse();
        }
        expected.truncate(limit);
        let found = self.query(|reading| match key {
            Some(key) => reading.with_key(key, positions.clone(), order, limit),
            None => reading.range(positions.clone(), order, limit),
        });
        let count = expected.len();
        assert_eq!(
            found,
            Ok(expected),
            "{key:?} at {positions:?}, {order:?}, {limit}"
        );
        count
    }

    /// Returns the number of reads that the page cache has made since the last restart.
    pub(crate) fn loads(&self) -> u64 {
        let report = self.journal.report();
        report.disk_reads + report.remote_reads
    }
}
