//! Tests that a ledger's memory does not grow with its history, and that transfers with increasing ids never read that
//! history. Also tests that the ledger shares its rows with chapter writers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ledger::account::Account;
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::transfer::Transfer;
use machine::state_machine::{ChapterBytes, Handover, StateMachine};
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::IntoBytes;

use crate::commands::{self, attach_due};
use crate::history::scattered;

const BATCH: u128 = 1024;

/// The number of rows that one tier-1 chapter covers. Memory use rises and falls with this period, so it is compared
/// only at multiples of this number.
const ROUND: usize = 1024 * 32;

fn apply(ledger: &mut Ledger, operation: u8, payload: &[u8]) {
    let reply = commands::apply(ledger, 1, operation, payload);
    assert!(reply.chunks(16).all(|told| told[8..12] == [0xFF; 4]));
}

fn open(chapter_rows: usize) -> Ledger {
    let limits = Limits {
        accounts_max: 8,
        chapter_rows,
        ..Limits::default()
    };
    let mut ledger = Ledger::new(limits).expect("the limits are sound");
    let accounts = [1_u128, 2].map(|id| Account::new(id, 1, 1));
    apply(&mut ledger, operation::CREATE_ACCOUNTS, accounts.as_bytes());
    ledger
}

/// Returns a batch of transfers whose ids are `id_of(first)`, `id_of(first + 1)` and so on.
fn transfers(first: u128, id_of: fn(u128) -> u128) -> Vec<Transfer> {
    let numbers = first..first + BATCH;
    numbers
        .map(|n| Transfer {
            user_data_64: (n as u64).into(),
            ..Transfer::new(id_of(n), 1, 1).between(1, 2).with_amount(1)
        })
        .collect()
}

fn attach_chapter<S: ChapterBytes + 'static>(ledger: &mut Ledger, attached: impl Fn(Vec<u8>) -> S) {
    while let Some(due) = ledger.due_chapter() {
        let mut bytes = Vec::new();
        while !ledger.next_chapter_piece(1 << 16, &mut bytes) {}
        let attached = ledger.attach_chapter(due, Arc::new(attached(bytes)));
        attached.expect("its own chapter");
    }
}

/// Returns a ledger's memory use after 3 rounds and after 9 rounds. Chapters are attached as soon
/// as they are due.
fn grow(chapter_rows: usize, id_of: fn(u128) -> u128) -> (usize, usize) {
    let mut ledger = open(chapter_rows);
    let mut after = Vec::new();
    for (first, batch) in (1_u128..).step_by(BATCH as usize).zip(1..=9 * ROUND / 1024) {
        let events = transfers(first, id_of);
        apply(&mut ledger, operation::CREATE_TRANSFERS, events.as_bytes());
        attach_due(&mut ledger, 1 << 16);
        if batch % (3 * ROUND / 1024) == 0 {
            after.push(ledger.bytes());
        }
    }
    (after[0], after[2])
}

#[test]
fn a_ledger_does_not_grow_with_its_history() {
    let kinds: [fn(u128) -> u128; 2] = [
        |n| n,
        // These ids are unordered, so they stay in the hash index until a tier-1 chapter covers
        // them.
        |n| n.wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835) >> 8 | 1,
    ];
    for id_of in kinds {
        let per_transfer =
            |(before, after): (usize, usize)| (after as f64 - before as f64) / (6 * ROUND) as f64;
        // Only the bookkeeping per chapter grows. A chapter has 1,024 rows here, and 65,536 by default.
        let attaching = per_transfer(grow(1024, id_of));
        assert!(attaching < 2.0, "{attaching} bytes for each transfer");
        let keeping = per_transfer(grow(0, id_of));
        assert!(keeping > 190.0, "{keeping} bytes for each transfer");
    }
}

/// The bytes of a chapter, with a counter of how often they are accessed.
struct Counted {
    bytes: Vec<u8>,
    reads: Arc<AtomicUsize>,
}

impl ChapterBytes for Counted {
    fn bytes(&self) -> &[u8] {
        self.reads.fetch_add(1, Ordering::Relaxed);
        &self.bytes
    }
}

#[test]
fn ids_that_rise_are_known_to_be_new_without_a_look_at_history() {
    let mut ledger = open(4096);
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = |bytes| Counted {
        bytes,
        reads: Arc::clone(&reads),
    };
    // Stay below 32 chapters. A tier-1 chapter would trigger the eviction of ids from memory, which
    // may read the chapters.
    for batch in 0..120 {
        let batch = transfers(1 + batch * BATCH, |n| 2 * n);
        let before = reads.load(Ordering::Relaxed);
        apply(&mut ledger, operation::CREATE_TRANSFERS, batch.as_bytes());
        assert_eq!(reads.load(Ordering::Relaxed), before);
        attach_chapter(&mut ledger, counted);
    }
    assert_eq!(ledger.chapters(), 120 / 4);
    // These ids lie between existing ones, so only the chapters can show that they are new.
    let before = reads.load(Ordering::Relaxed);
    let odd = transfers(1, |n| 2 * n + 1);
    apply(&mut ledger, operation::CREATE_TRANSFERS, odd.as_bytes());
    assert!(reads.load(Ordering::Relaxed) > before);
}

#[test]
fn a_chapter_is_handed_over_in_one_step_and_written_without_the_ledger() {
    let (mut ledger, mut works) = (open(8_192), Vec::new());
    for batch in 0..25 {
        let mut events = transfers(1 + batch * BATCH, scattered);
        match batch {
            // The second chapter is the first with packed rows, and the third ends with wide balances.
            3 => ledger.raise(1),
            21 => events[700].amount = (1 << 70).into(),
            _ => {}
        }
        let payload = events.as_bytes();
        apply(&mut ledger, operation::CREATE_TRANSFERS, payload);
        if let Handover::Ready(work) = ledger.hand_over_chapter() {
            works.push(work);
        }
    }
    drop(ledger);
    let writer = std::thread::spawn(move || {
        Vec::from_iter(works.into_iter().map(|mut work| {
            let mut bytes = Vec::new();
            while !work.next_piece(1 << 16, &mut bytes) {}
            (bytes.len(), xxh3_64(&bytes))
        }))
    });
    // Replicas of all versions must write the same bytes.
    let expected = [
        (1_278_530, 13_464_728_178_983_959_908),
        (396_610, 9_663_598_753_854_536_634),
        (452_484, 9_581_699_132_655_482_578),
    ];
    assert_eq!(writer.join().unwrap(), expected);
}
