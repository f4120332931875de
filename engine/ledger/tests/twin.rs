//! The twin is a second ledger that exercises chapters, snapshots and external memory while it
//! receives the same commands as the first.
//!
//! - It writes chapters as early as possible, in pieces of random size. From [`RAISED_AT`] on, they
//!   are packed.
//! - From time to time it is replaced by a ledger that is restored from its snapshot and chapters,
//!   and that then replays the later commands.
//! - Its accounts are in externally supplied chunks, as in a node with spill files. Its transfers
//!   use a source of prefaulted memory that refuses every second request.
//!
//! Comparing it with a ledger that does none of this shows that no result depends on these
//! mechanisms.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ledger::ledger::Ledger;
use ledger::limits::{Limits, SPARSE_LEVEL};
use machine::state_machine::{Command, StateMachine};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::commands::{apply, attach_next, execute};

/// The command time from which a ledger is at format level 1 and packs its chapters.
const RAISED_AT: u64 = 2_000_000_000;

/// The command time from which a ledger is at format level 2. The longest histories reach it after
/// their first top-tier index.
const LONG_AT: u64 = 8_000_000_000;

/// The command time from which indexes are sparse. The longest histories reach it after their
/// second top-tier index.
pub(crate) const SPARSE_AT: u64 = 16_000_000_000;

/// Raises a ledger to the level that applies at this command time.
pub(crate) fn raise(ledger: &mut Ledger, time: u64) {
    if time >= SPARSE_AT {
        ledger.raise(SPARSE_LEVEL);
    } else if time >= RAISED_AT {
        ledger.raise(1 + u8::from(time >= LONG_AT));
    }
}

/// A command that was applied after a snapshot began, and that must be replayed after the restore.
struct Later {
    time: u64,
    operation: u8,
    payload: Vec<u8>,
}

/// A snapshot that is being written, with the commands applied since it began.
#[derive(Default)]
struct Taking {
    bytes: Vec<u8>,
    since: Vec<Later>,
}

/// A ledger together with the chapters and the snapshot that its shard would store.
pub(crate) struct Twin {
    pub(crate) ledger: Ledger,
    limits: Limits,
    random: ChaCha8Rng,
    chapters: Vec<Arc<Vec<u8>>>,
    /// The chapter that is being written.
    chapter: Vec<u8>,
    snapshot: Option<Taking>,
    pub(crate) restored: usize,
}

impl Twin {
    pub(crate) fn new(limits: Limits, seed: u64) -> Self {
        let ledger = Ledger::with_seed(limits, u128::from(seed));
        let mut ledger = ledger.expect("limits of a test are sound");
        ledger.draw_accounts_from(Arc::new(|bytes| memmap2::MmapMut::map_anon(bytes).ok()));
        let requests = AtomicUsize::new(0);
        ledger.draw_transfers_from(Arc::new(move |bytes| {
            let has_one = requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
            has_one.then(|| memmap2::MmapMut::map_anon(bytes).ok())?
        }));
        Self {
            ledger,
            limits,
            random: ChaCha8Rng::seed_from_u64(seed),
            chapters: Vec::new(),
            chapter: Vec::new(),
            snapshot: None,
            restored: 0,
        }
    }

    /// Returns the format version, the size of the id index and the size of the field index for
    /// each chapter of this tier.
    pub(crate) fn chapters_of(&self, tier: u32) -> Vec<[u32; 3]> {
        let footers = self
            .chapters
            .iter()
            .map(|bytes| &bytes[bytes.len() - 256..]);
        let number = |footer: &[u8], at: usize| u32::from_le_bytes(footer.as_chunks().0[at / 4]);
        let named = footers.filter(|footer| number(footer, 12) == tier);
        named
            .map(|footer| [8, 136, 152].map(|at| number(footer, at)))
            .collect()
    }

    fn below(&mut self, bound: u64) -> usize {
        (self.random.next_u64() % bound) as usize
    }

    /// Raises the ledger to a format level, as the next log entry would.
    pub(crate) fn upgrade(&mut self, level: u8) {
        if self.snapshot.take().is_some() {
            self.ledger.abandon_snapshot();
        }
        self.ledger.raise(level);
    }

    /// Applies a command, and then takes a random number of steps of chapter and snapshot writing.
    pub(crate) fn apply(&mut self, command: Command<'_>) -> Vec<u8> {
        raise(&mut self.ledger, command.time);
        let reply = execute(&mut self.ledger, command);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.since.push(Later {
                time: command.time,
                operation: command.operation,
                payload: command.payload.to_vec(),
            });
        }
        for _ in 0..self.below(12) {
            self.write_chapter();
        }
        self.take_snapshot();
        reply
    }

    fn write_chapter(&mut self) {
        let Some(due) = self.ledger.due_chapter() else {
            return;
        };
        let budget = 1 + self.below(5_000);
        let before = self.chapter.len();
        let last = self.ledger.next_chapter_piece(budget, &mut self.chapter);
        assert!(self.chapter.len() - before <= budget);
        if self.below(2_000) == 0 {
            // Occasionally restart the snapshot in the middle of a chapter, as if the previous one
            // had been lost before it was durable.
            self.ledger.begin_snapshot();
            self.snapshot = Some(Taking::default());
        }
        if last {
            let bytes = Arc::new(core::mem::take(&mut self.chapter));
            assert_eq!(due, self.chapters.len() as u64);
            let attached: Arc<Vec<u8>> = Arc::clone(&bytes);
            self.ledger
                .attach_chapter(due, attached)
                .expect("the machine knows its own chapter");
            self.chapters.push(bytes);
        }
    }

    fn take_snapshot(&mut self) {
        if self.snapshot.is_none() && self.below(12) == 0 {
            assert!(self.ledger.begin_snapshot());
            self.snapshot = Some(Taking::default());
        }
        let budget = 1 + self.below(20_000);
        let Some(snapshot) = &mut self.snapshot else {
            return;
        };
        if self.ledger.next_snapshot_piece(budget, &mut snapshot.bytes) {
            let snapshot = self.snapshot.take().expect("it was there");
            self.restore(&snapshot);
        }
    }

    /// Replaces the ledger with one that is restored from the snapshot, after checking that both
    /// have the same state.
    fn restore(&mut self, snapshot: &Taking) {
        let seed = u128::from(self.random.next_u64());
        let mut other = Ledger::with_seed(self.limits, seed).expect("limits of a test are sound");
        other.begin_restore();
        let mut rest = &snapshot.bytes[..];
        let mut chapters: Vec<usize> = (0..self.chapters.len()).collect();
        while !rest.is_empty() || !chapters.is_empty() {
            if !chapters.is_empty() && self.below(2) == 0 {
                let chapter = chapters.swap_remove(self.below(chapters.len() as u64));
                let bytes: Arc<Vec<u8>> = Arc::clone(&self.chapters[chapter]);
                other
                    .attach_chapter(chapter as u64, bytes)
                    .expect("a whole chapter");
            }
            let take = self.below(4_000).min(rest.len());
            other
                .restore_piece(&rest[..take])
                .expect("a whole snapshot");
            rest = &rest[take..];
        }
        other.end_restore().expect("everything is there");
        for later in &snapshot.since {
            raise(&mut other, later.time);
            apply(&mut other, later.time, later.operation, &later.payload);
        }
        assert_eq!(
            other.digest(),
            self.ledger.digest(),
            "snapshot and tail are full replay"
        );
        assert_eq!(other.audit(), self.ledger.audit());
        // The old ledger has attached more chapters since the snapshot began. The new ledger
        // verifies and adopts the same files.
        while let Some(due) = other.due_chapter() {
            let Some(bytes) = self.chapters.get(due as usize) else {
                break;
            };
            let bytes: Arc<Vec<u8>> = Arc::clone(bytes);
            other.attach_chapter(due, bytes).expect("the same chapter");
        }
        self.chapter.clear();
        self.ledger = other;
        self.restored += 1;
    }

    /// Checks that another ledger with the same history writes byte-identical chapters.
    pub(crate) fn check_bytes(&self, other: &mut Ledger) {
        let mut number = 0;
        while let Some(due) = other.due_chapter() {
            assert_eq!(due, number);
            let bytes = attach_next(other, 1 << 20).expect("it is due");
            if let Some(own) = self.chapters.get(number as usize) {
                assert!(**own == bytes, "chapter {number} differs");
            }
            number += 1;
        }
        assert!(number >= self.chapters.len() as u64);
    }
}
