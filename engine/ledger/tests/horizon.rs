//! Tests that keeping old history (the rows below the *horizon*) out of memory changes no answer, and
//! needs bounded space.

use ledger::filter::AccountFilter;
use ledger::instruction::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, GET_ACCOUNT_TRANSFERS, LOOKUP_TRANSFERS,
};
use ledger::limits::{HORIZON_LEVEL, Limits, SPARSE_LEVEL};
use ledger::transfer::Transfer;
use machine::old_history::INDEX_FILES;
use machine::state_machine::StateMachine;
use zerocopy::{FromZeros, IntoBytes};

use crate::aged::{Aged, Busy};
use crate::history::{LIMITS, Past, scattered};
use crate::script::transfer;

/// The number of rows that an index volume of height 1 covers.
pub(crate) const VOLUME: u64 = 8 * LIMITS.chapter_rows as u64;

pub(crate) const MIB: usize = 1 << 20;

/// A replica, the generator of its transfers, and all requests that the replica has received.
pub(crate) struct Life {
    pub(crate) aged: Aged,
    pub(crate) past: Past,
    pub(crate) time: u64,
    pub(crate) sent: Vec<Vec<u8>>,
}

impl Life {
    pub(crate) fn new(ids: fn(u128) -> u128, cache_bytes: usize, disk: Option<u64>) -> Self {
        Self::at_level(HORIZON_LEVEL, Aged::new(LIMITS, 1, cache_bytes, disk), ids)
    }

    pub(crate) fn at_level(level: u8, mut aged: Aged, ids: fn(u128) -> u128) -> Self {
        let (mut past, time) = (Past::new(1, false), 1_000_000_000);
        (past.ids, aged.level) = (ids, level);
        (aged.propose(time, CREATE_ACCOUNTS, &Past::accounts())).expect("the store is there");
        let sent = Vec::new();
        Self {
            aged,
            past,
            time,
            sent,
        }
    }

    pub(crate) fn send(&mut self, body: &[u8]) -> Result<(), Busy> {
        self.time += 10_000_000;
        self.aged.propose(self.time, CREATE_TRANSFERS, body)
    }

    /// Sends new transfers until this many exist. In between, it retries and looks up old transfers.
    pub(crate) fn live(&mut self, transfers: u128) {
        while self.past.next < transfers {
            let count = 1 + self.past.below(30) as usize;
            let body = self.past.transfers(count);
            self.send(&body).expect("the store is there");
            self.sent.push(body);
            if self.past.below(10) == 0 {
                let old = self.past.below(self.sent.len() as u64) as usize;
                self.send(&self.sent[old].clone())
                    .expect("the store is there");
            }
            if self.past.below(60) == 0 {
                self.compare_random_queries(1);
            }
        }
        self.aged.settle();
    }

    /// Makes random reads of every kind, and returns the total size of their replies.
    pub(crate) fn compare_random_queries(&mut self, times: usize) -> usize {
        let reads = (0..times).flat_map(|_| self.past.reads(self.time));
        let reads = Vec::from_iter(reads).into_iter();
        reads
            .map(|(operation, body)| {
                self.aged
                    .compare_query(operation, &body)
                    .expect("the store is there")
            })
            .sum()
    }

    pub(crate) fn look_up(&mut self, nth: u128) -> Result<usize, Busy> {
        let id = (self.past.ids)(nth);
        self.aged.compare_query(LOOKUP_TRANSFERS, &id.to_le_bytes())
    }
}

pub(crate) const fn rising(nth: u128) -> u128 {
    nth
}

const fn rising_with_strays(nth: u128) -> u128 {
    match nth % 97 {
        0 => scattered(nth),
        _ => 1 << 80 | nth << 20,
    }
}

/// Returns whether a file is a table of an index volume, and not a chapter or a head.
const fn is_table(file: u64) -> bool {
    file > INDEX_FILES && file >> 57 & 3 < 2
}

/// The history is long enough for three levels of index volumes, and the disk keeps only the files that
/// cannot be evicted.
/// Old history leaves the disk only when the store has it, and every answer is the same as if it had stayed in
/// memory.
#[test]
fn answers_reach_back_to_the_first_row_and_the_disk_stays_small() {
    for ids in [rising, scattered, rising_with_strays] {
        let mut life = Life::new(ids, MIB, Some(0));
        life.live(11_000);
        let report = life.aged.report();
        assert!(report.horizon > 64 * VOLUME && report.rows - report.horizon < 3 * VOLUME);
        assert!(report.chapters_mapped <= 24, "{report:?}");
        assert_eq!(report.rows_elsewhere, report.horizon);
        let chapters = life.aged.disk.range(..INDEX_FILES).count();
        assert!(chapters <= 24 && life.aged.disk.len() < 200, "{chapters}");
        assert!(life.compare_random_queries(40) > 100_000 && life.aged.prefetches > 50);
        assert!(life.aged.report().cache_bytes <= MIB as u64);
    }
}

#[test]
fn random_ids_are_looked_up_without_the_indexes_in_the_order_of_their_creation() {
    let mut life = Life::new(scattered, 8 * MIB, None);
    let mut ids = Vec::from_iter((1..=2_000).map(scattered));
    for some in ids.chunks(20) {
        let payment = |id: &u128| Transfer::new(*id, 1, 1).between(1, 2).with_amount(1);
        let body = Vec::from_iter(some.iter().map(payment));
        life.send(body.as_bytes()).expect("the store is there");
    }
    life.aged.settle();
    let mut cache_hits = |ids: &[u128]| {
        let before = life.aged.report().cache_hits;
        let reply = life.aged.compare_query(LOOKUP_TRANSFERS, ids.as_bytes());
        assert_eq!(reply.ok(), Some(ids.len() * size_of::<Transfer>()));
        life.aged.report().cache_hits - before
    };
    // The first lookup fills the cache.
    cache_hits(&ids);
    let in_order = cache_hits(&ids);
    assert!(0 < in_order && in_order < 1_500, "{in_order}");
    ids.reverse();
    assert!(cache_hits(&ids) > 4 * in_order);
}

#[test]
fn a_short_statement_does_not_load_the_older_chapters_of_its_account() {
    let mut life = Life::new(rising, 64 * MIB, None);
    // Account 1 occurs in each chapter of the first seven volumes, and in none of the later ones.
    for chapter in 0..12 * 8_u128 {
        let payer = if chapter < 7 * 8 { 1 } else { 3 };
        let payment = |nth: u128| {
            Transfer::new(16 * chapter + nth, 1, 1)
                .between(payer, 2)
                .with_amount(1)
        };
        let body = Vec::from_iter((1..=16).map(payment));
        life.send(body.as_bytes()).expect("the store is there");
    }
    life.aged.settle();
    let mut filter = AccountFilter::new_zeroed();
    (filter.account_id, filter.limit) = (1.into(), 2.into());
    filter.flags = (AccountFilter::DEBITS | AccountFilter::REVERSED).into();
    let before = life.aged.report().disk_reads;
    let reply = (life.aged).compare_query(GET_ACCOUNT_TRANSFERS, filter.as_bytes());
    assert_eq!(reply, Ok(2 * size_of::<Transfer>()));
    // Most of the reads go to the index volumes that lead to the newest of the 56 chapters.
    let reads = life.aged.report().disk_reads - before;
    assert!((1..=20).contains(&reads), "{reads}");
}

#[test]
fn only_ids_that_do_not_rise_get_entries() {
    let entries = |ids| {
        let limits = Limits {
            chapter_rows: 256,
            ..LIMITS
        };
        let mut life = Life::at_level(HORIZON_LEVEL, Aged::new(limits, 1, 8 * MIB, None), ids);
        life.live(9_000);
        let report = life.aged.report();
        (report.random_ids, report.rows_indexed)
    };
    assert_eq!(entries(rising), (0, 8_192));
    assert!(matches!(entries(rising_with_strays), (70..90, 8_192)));
    assert!(matches!(entries(scattered), (7_500.., 8_192)));
}

#[test]
fn a_start_directly_after_an_eviction_needs_no_store_for_new_payments() {
    let mut life = Life::new(scattered, MIB, Some(0));
    let (mut new, mut files, mut starts) = (transfer("transfer 0 1->2 1"), 0, 0);
    for nth in 1..=30 * u128::from(VOLUME) {
        let before = std::mem::replace(&mut files, life.aged.disk.range(INDEX_FILES..).count());
        if files < before {
            starts += 1;
            life.aged.is_store_away = true;
            life.aged.restart();
        }
        new.id = scattered(nth).into();
        assert_eq!(life.send(new.as_bytes()), Ok(()), "transfer {nth}");
        life.aged.is_store_away = false;
    }
    life.aged.settle();
    assert!(starts > 10 && life.aged.report().rows_elsewhere > 24 * VOLUME);
}

/// The post must get the same answer as from the in-memory ledger, namely that the pending transfer is
/// already voided.
#[test]
fn a_long_recall_finds_an_outcome_that_passed_the_horizon_meanwhile() {
    let mut life = Life::new(rising, MIB, Some(0));
    life.send(transfer("transfer 1000000 1->2 9 pending").as_bytes())
        .unwrap();
    life.live(1_000);
    let [mut post, mut void] = [
        "transfer 1000001 1->2 9 post",
        "transfer 1000002 1->2 9 void",
    ]
    .map(transfer);
    (post.pending_id, void.pending_id) = (1_000_000.into(), 1_000_000.into());
    let (body, mut progress) = (post.as_bytes(), None);
    life.aged
        .ledger
        .recall(CREATE_TRANSFERS, body, &mut progress);
    assert!(progress.is_some());
    life.send(void.as_bytes()).unwrap();
    life.live(2_000);
    life.aged
        .resume(life.time + 1, CREATE_TRANSFERS, body, progress)
        .unwrap();
    life.aged.settle();
}

#[test]
fn while_the_store_is_away_only_requests_for_old_rows_are_refused() {
    for ids in [rising, scattered] {
        let mut life = Life::new(ids, MIB, Some(0));
        let pending = transfer("transfer 0 1->2 9 pending");
        let pending = ledger::transfer::Transfer {
            id: ids(1).into(),
            ..pending
        };
        life.past.next = 1;
        life.send(pending.as_bytes()).unwrap();
        life.live(2_000);
        life.aged.restart();
        life.aged.is_store_away = true;
        let mut new = transfer("transfer 0 1->2 1");
        for nth in 2_100..4_000 {
            new.id = ids(nth).into();
            life.send(new.as_bytes()).unwrap();
        }
        let mut post = transfer("transfer 0 1->2 9 post");
        (post.id, post.pending_id) = (ids(4_000).into(), pending.id);
        life.send(post.as_bytes()).unwrap();
        assert_eq!(life.look_up(4_000), Ok(128));
        assert_eq!(life.send(&life.sent[3].clone()), Err(Busy));
        assert_eq!(life.look_up(1), Err(Busy));
        life.aged.settle();
        assert!(life.aged.report().rows_elsewhere <= 2_100);

        life.aged.is_store_away = false;
        life.aged.settle();
        assert_eq!(life.look_up(1), Ok(128));
        assert_eq!(
            life.aged.report().rows_elsewhere,
            life.aged.report().horizon
        );
    }
}

#[test]
fn a_replica_with_only_a_snapshot_answers_at_once_and_then_fills_its_disk() {
    let mut life = Life::new(scattered, MIB, None);
    life.live(3_000);
    let (whole, needed) = (life.aged.disk.clone(), life.aged.needed_chapters());
    life.aged.disk.retain(|file, _| needed.contains(file));
    life.aged.restart();
    assert_eq!(life.look_up(1), Ok(128));
    life.aged.settle();
    assert!(life.aged.report().is_complete);
    life.aged.is_store_away = true;
    assert!(life.compare_random_queries(10) > 10_000);
    for (file, bytes) in whole.range(..INDEX_FILES) {
        assert!(life.aged.disk[file] == *bytes, "chapter {file}");
    }
}

#[test]
fn a_replica_that_takes_over_old_history_evicts_the_chapters_that_it_has_in_between() {
    for left_over in [4 * 8..5 * 8, 6 * 8..6 * 8 + 3] {
        let mut life = Life::new(scattered, MIB, Some(0));
        life.live(12 * u128::from(VOLUME));
        let needed = life.aged.needed_chapters();
        assert!(needed.start > 9 * 8);
        life.aged.disk.retain(|file, _| needed.contains(file));
        let chapters = life.aged.store.range(left_over);
        (life.aged.disk).extend(chapters.map(|(file, bytes)| (*file, bytes.clone())));
        life.aged.restart();
        life.aged.settle();
        let oldest = life.aged.disk.keys().next();
        assert_eq!(oldest, Some(&needed.start));
        assert!(life.aged.report().is_complete);
    }
}

/// The tables of the index volumes are fetched if the object store has them, and are otherwise rebuilt from the
/// snapshot's chapters.
#[test]
fn a_new_replica_gets_the_indexes_of_the_volumes_that_its_older_snapshot_holds() {
    for has_stored_tables in [true, false] {
        let mut life = Life::new(scattered, MIB, None);
        life.live(4 * u128::from(VOLUME));
        let first = life.aged.needed_chapters().start;
        life.live(8 * u128::from(VOLUME));
        let whole = life.aged.disk.clone();
        life.aged.older_first_chapter = Some(first);
        (life.aged.disk).retain(|file, _| (first..INDEX_FILES).contains(file));
        (life.aged.store).retain(|file, _| has_stored_tables || !is_table(*file));
        life.aged.is_store_damaged = !has_stored_tables;
        life.aged.restart();
        life.aged.settle();
        assert!(life.aged.report().is_complete);
        for (file, bytes) in whole.range(INDEX_FILES + 1..) {
            assert!(life.aged.disk.get(file) == Some(bytes), "file {file:x}");
        }
        life.aged.is_store_away = true;
        assert!(life.compare_random_queries(10) > 10_000);
    }
}

#[test]
fn damaged_files_are_never_believed_and_are_replaced() {
    let mut life = Life::new(scattered, MIB, None);
    life.live(1_600);
    let (whole, needed) = (life.aged.disk.clone(), life.aged.needed_chapters());
    let old = life
        .aged
        .disk
        .iter_mut()
        .filter(|(file, _)| !needed.contains(file));
    for (file, bytes) in old.filter(|(_, bytes)| !bytes.is_empty()) {
        let at = *file as usize % 997 * 7 % bytes.len();
        bytes[at] ^= 4;
    }
    life.aged.restart();
    assert!(life.compare_random_queries(10) > 10_000);
    life.aged.scrub();
    for (file, bytes) in life
        .aged
        .store
        .iter()
        .filter(|(file, _)| !needed.contains(file))
    {
        assert!(
            life.aged.disk[file] == *bytes && whole[file] == *bytes,
            "file {file}"
        );
    }
}

#[test]
fn lost_indexes_are_made_again_from_the_chapters() {
    let mut life = Life::new(scattered, MIB, None);
    life.aged.conditions.has_store = false;
    life.live(1_600);
    let whole = life.aged.disk.clone();
    life.aged.disk.retain(|file, _| *file < INDEX_FILES);
    life.aged.restart();
    life.aged.settle();
    assert!(life.compare_random_queries(10) > 10_000);
    assert!(
        life.aged
            .disk
            .range(INDEX_FILES + 1..)
            .eq(whole.range(INDEX_FILES + 1..))
    );
}

#[test]
fn an_index_is_not_made_from_the_chapters_of_another_timeline() {
    let other_ids = |nth| scattered(nth + (1 << 40));
    let [mut life, other] = [scattered, other_ids].map(|ids| {
        let mut life = Life::new(ids, MIB, Some(0));
        life.live(3 * u128::from(VOLUME));
        life
    });
    life.aged.store = other.aged.store;
    life.aged.store.retain(|file, _| *file < INDEX_FILES);
    life.aged.disk.retain(|file, _| !is_table(*file));
    (life.aged.is_store_damaged, life.aged.has_lost_rows) = (true, true);
    life.aged.restart();
    life.aged.pass(600);
    assert_eq!(life.send(&life.sent[0].clone()), Err(Busy));
    assert_eq!(life.look_up(1), Err(Busy));
}

#[test]
fn a_cold_read_of_changes_misses_nothing_behind_a_long_run_of_placeholders() {
    use ledger::change::ChangesFilter;
    use ledger::instruction::operation::{GET_CHANGES, PUT_ATTACHMENTS};
    use zerocopy::FromZeros;

    let aged = Aged::new(LIMITS, 1, MIB, Some(0));
    let mut life = Life::at_level(machine::levels::LEVEL_MAX, aged, rising);
    for round in 1..=3 {
        life.live(100 * round);
        let mut notes = ledger::pieces::Events::default();
        for key in 0..20 {
            notes.note(
                round << 64 | key,
                &transfer("transfer 0 1->2 1"),
                &[7; 3_000],
            );
        }
        (life.aged.propose(life.time, PUT_ATTACHMENTS, &notes.bytes)).expect("the store is there");
    }
    life.live(1_000);
    life.aged.restart();
    let mut filter = ChangesFilter::new_zeroed();
    (filter.limit, filter.reserved[0]) = (500.into(), ChangesFilter::WITHOUT_PLACEHOLDERS);
    let read = life.aged.compare_query(GET_CHANGES, filter.as_bytes());
    assert_eq!(read, Ok(500 * size_of::<ledger::change::Change>()));
}

/// The older format levels write index-only chapters between those with rows, and pack their rows
/// differently.
#[test]
fn a_ledger_of_an_older_version_gets_a_horizon_after_its_upgrade() {
    for (level, ids) in [(0, rising as fn(_) -> _), (SPARSE_LEVEL, scattered)] {
        let mut life = Life::at_level(level, Aged::new(LIMITS, 2, MIB, Some(0)), ids);
        life.live(2_500);
        assert_eq!(life.aged.report().horizon, 0);
        life.aged.level = HORIZON_LEVEL;
        life.live(4_500);
        let report = life.aged.report();
        assert!(
            report.rows_elsewhere > 4_000 && report.chapters_mapped <= 24,
            "{report:?}"
        );
        assert!(life.compare_random_queries(20) > 50_000);
    }
}

#[test]
fn a_snapshot_does_not_grow_with_the_reservations_that_have_ended() {
    let mut life = Life::new(rising, MIB, Some(0));
    let mut size_after = |pairs: std::ops::Range<u128>| {
        for id in pairs.map(|pair| 2 * pair) {
            let pending = transfer(&format!("transfer {id} 1->2 1 pending"));
            let post = transfer(&format!("transfer {} 1->2 1 post pending_id={id}", id + 1));
            life.send([pending, post].as_bytes()).unwrap();
        }
        life.aged.settle();
        life.aged.restart()
    };
    let early = size_after(1..1_024);
    assert!(size_after(1_024..8_192) <= early + 100);
}

#[test]
fn an_old_lookup_takes_a_few_reads_from_the_store() {
    let mut life = Life::new(scattered, 8 * MIB, Some(0));
    life.live(9_000);
    life.aged.restart();
    life.aged.settle();
    let before = life.aged.store_reads;
    assert_eq!(life.look_up(1), Ok(128));
    // One read is for the chapter with the row. The other four are for a head file and a page of ids at
    // each of the two lower heights of index volumes.
    assert!(
        life.aged.store_reads - before <= 5,
        "{}",
        life.aged.store_reads - before
    );
}
