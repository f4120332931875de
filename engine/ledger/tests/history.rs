//! Tests that chapters (immutable files of history) and snapshots change no result, and that corruption
//! in them is detected.

use std::sync::Arc;

use ledger::account::AccountFlags;
use ledger::change::{ChangeEventsFilter, ChangesFilter};
use ledger::filter::{AccountFilter, QueryFilter, TransferFilter};
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::transfer::{Transfer, TransferFlags};
use machine::state_machine::{Refusal, RestoreError, StateMachine};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use zerocopy::{FromZeros, IntoBytes};

use crate::commands::{
    apply, attach_due, attach_next, command, execute, reply_to, restore_pieces, take_snapshot,
};
use crate::script::{ROOMY, World, account, check};
use crate::twin::{Twin, raise};

pub(crate) const LIMITS: Limits = Limits {
    accounts_max: 100,
    transfers_max: 100_000,
    pendings_max: 1_000,
    chapter_rows: 16,
    unshelved_max: 100_000,
};

/// A generator of plain, pending, resolving and failing transfers between twenty accounts.
pub(crate) struct Past {
    random: ChaCha8Rng,
    pub(crate) next: u128,
    open: Vec<u128>,
    /// The function that returns the id of the nth transfer.
    pub(crate) ids: fn(u128) -> u128,
}

pub(crate) const fn scattered(nth: u128) -> u128 {
    nth.wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835)
}

impl Past {
    pub(crate) fn new(seed: u64, random_ids: bool) -> Self {
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            next: 0,
            open: Vec::new(),
            ids: if random_ids { scattered } else { |nth| nth },
        }
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    fn id(&mut self) -> u128 {
        self.next += 1;
        (self.ids)(self.next)
    }

    pub(crate) fn accounts() -> Vec<u8> {
        let lines = (1..=20).map(|id| {
            let flags = if id % 3 == 0 { "history" } else { "" };
            account(&format!("account {id} {flags}"))
        });
        lines.collect::<Vec<_>>().as_bytes().to_vec()
    }

    /// Turns a query into a filter on ledger, code and amount, which uses the block-level index and
    /// not the user-data index.
    fn common(&mut self, query: QueryFilter) -> TransferFilter {
        TransferFilter {
            query: QueryFilter {
                user_data_128: 0.into(),
                user_data_32: 0.into(),
                ledger: (self.below(10) as u32 / 4).into(),
                ..query
            },
            amount_min: u128::from(self.below(12)).into(),
            amount_max: u128::from(self.below(12)).into(),
        }
    }

    /// Returns a random period that ends before `now`, or no bounds at all.
    fn period(&mut self, now: u64) -> (u64, u64) {
        let (one, other) = (self.below(now), self.below(now));
        match self.below(3) {
            0 => (0, 0),
            _ => (one.min(other), one.max(other)),
        }
    }

    /// Returns the operation and the body of one read of each kind, with random filters.
    pub(crate) fn reads(&mut self, time: u64) -> [(u8, Vec<u8>); 8] {
        let (min, max) = self.period(time + 1_000_000);
        let limit = 1 + self.below(40) as u32;
        let account = AccountFilter {
            account_id: u128::from(1 + self.below(21)).into(),
            user_data_64: (self.below(8).saturating_sub(3)).into(),
            timestamp_min: min.into(),
            timestamp_max: max.into(),
            limit: limit.into(),
            flags: (1 + self.below(7) as u32).into(),
            ..AccountFilter::new_zeroed()
        };
        let query = QueryFilter {
            user_data_128: u128::from(self.below(60)).into(),
            user_data_32: (self.below(3) as u32).into(),
            code: (self.below(4) as u16).into(),
            timestamp_min: min.into(),
            timestamp_max: max.into(),
            limit: limit.into(),
            flags: (self.below(2) as u32).into(),
            ..QueryFilter::new_zeroed()
        };
        let common = self.common(query);
        let events = ChangeEventsFilter {
            timestamp_min: min.into(),
            timestamp_max: max.into(),
            limit: limit.into(),
            reserved: [0; 44],
        };
        let changes = ChangesFilter {
            number_min: self.below(30_000).into(),
            timestamp_min: min.into(),
            limit: limit.into(),
            reserved: [0; 44],
        };

        let id = |_| (self.ids)(u128::from(self.below(self.next as u64 + 10)) + 1);
        let ids = [(); 5].map(id);
        [
            (operation::GET_ACCOUNT_TRANSFERS, account.as_bytes()),
            (operation::GET_ACCOUNT_BALANCES, account.as_bytes()),
            (operation::QUERY_TRANSFERS, query.as_bytes()),
            (operation::QUERY_TRANSFERS, common.query.as_bytes()),
            (operation::FIND_TRANSFERS, common.as_bytes()),
            (operation::GET_CHANGE_EVENTS, events.as_bytes()),
            (operation::GET_CHANGES, changes.as_bytes()),
            (operation::LOOKUP_TRANSFERS, ids.as_bytes()),
        ]
        .map(|(operation, body)| (operation, body.to_vec()))
    }

    pub(crate) fn transfers(&mut self, count: usize) -> Vec<u8> {
        let transfers: Vec<Transfer> = (0..count).map(|_| self.transfer()).collect();
        transfers.as_bytes().to_vec()
    }

    fn transfer(&mut self) -> Transfer {
        let debit = 1 + self.below(20);
        let credit = 1 + (debit + self.below(19)) % 20;
        let mut transfer = Transfer {
            id: self.id().into(),
            debit_account_id: u128::from(debit).into(),
            credit_account_id: u128::from(credit).into(),
            amount: u128::from(1 + self.below(9)).into(),
            user_data_128: u128::from(self.below(50)).into(),
            user_data_64: self.below(5).into(),
            user_data_32: (self.below(3) as u32).into(),
            ledger: 1.into(),
            code: (1 + self.below(3) as u16).into(),
            ..Transfer::default()
        };
        match self.below(20) {
            0..3 => {
                transfer.flags = TransferFlags::PENDING.0.into();
                transfer.timeout = (self.below(3) as u32 * 5).into();
                self.open.push(transfer.id.get());
            }
            3..5 if !self.open.is_empty() => {
                let index = self.below(self.open.len() as u64) as usize;
                let (posts, pending_id) = (self.below(2) == 0, self.open.swap_remove(index));
                let empty = Transfer::new(transfer.id.get(), 0, 0);
                transfer = match posts {
                    true => empty.posting(pending_id),
                    false => empty.voiding(pending_id),
                };
            }
            5 => transfer.credit_account_id = 99.into(),
            _ => {}
        }
        transfer
    }
}

/// Two ledgers that get the same commands. One keeps everything in memory, and its twin writes
/// chapters and restores snapshots.
pub(crate) struct Pair {
    plain: Ledger,
    pub(crate) twin: Twin,
    time: u64,
}

impl Pair {
    /// Creates both ledgers, each with twenty accounts.
    pub(crate) fn new(seed: u64, chapter_rows: usize, time: u64) -> Self {
        let plain = Limits {
            chapter_rows: 0,
            ..LIMITS
        };
        let limits = Limits {
            chapter_rows,
            ..LIMITS
        };
        let mut pair = Self {
            plain: Ledger::new(plain).expect("the limits are sound"),
            twin: Twin::new(limits, seed),
            time,
        };
        pair.apply(operation::CREATE_ACCOUNTS, &Past::accounts());
        pair
    }

    /// Applies random transfers and queries until `transfers` transfers have been generated, and
    /// then writes all chapters that are due.
    pub(crate) fn live(&mut self, past: &mut Past, transfers: u128) {
        while past.next < transfers {
            let count = 1 + past.below(60) as usize;
            let body = past.transfers(count);
            self.apply(operation::CREATE_TRANSFERS, &body);
            if past.below(40) == 0 {
                self.compare_random_queries(past, 2);
            }
        }
        while self.twin.ledger.due_chapter().is_some() {
            self.apply(operation::PULSE, &[]);
        }
    }

    pub(crate) fn apply(&mut self, operation: u8, payload: &[u8]) {
        self.time += 10_000_000;
        let command = command(1, self.time, operation, payload);
        raise(&mut self.plain, command.time);
        let reply = execute(&mut self.plain, command);
        assert_eq!(self.twin.apply(command), reply);
        assert_eq!(self.twin.ledger.digest(), self.plain.digest());
    }

    pub(crate) fn compare_query(&self, operation: u8, body: &[u8]) -> usize {
        let plain = reply_to(&self.plain, operation, body);
        let twin = reply_to(&self.twin.ledger, operation, body);
        assert!(plain == twin, "operation {operation} differs");
        plain.len()
    }

    /// Compares both ledgers' replies to history queries with random filters. Returns the total
    /// size of the replies in bytes.
    pub(crate) fn compare_random_queries(&self, past: &mut Past, times: usize) -> usize {
        let reads = (0..times).flat_map(|_| past.reads(self.time));
        reads
            .map(|(operation, body)| self.compare_query(operation, &body))
            .sum()
    }
}

/// A top-tier index covers 16 x 32 x 32 rows here. The history is long enough for three of them. The first is a single
/// file, and the second is split into parts.
///
/// The third has sparse parts, and merges both full and sparse tier-1 indexes.
#[test]
fn nothing_shows_of_history_out_of_memory() {
    compare_long_history(1, false);
}

#[test]
fn nothing_shows_of_history_with_random_ids_out_of_memory() {
    compare_long_history(2, true);
}

fn compare_long_history(seed: u64, random_ids: bool) {
    let mut pair = Pair::new(seed, LIMITS.chapter_rows, 1_000_000_000);
    let mut past = Past::new(seed, random_ids);
    pair.live(&mut past, 61_000);
    assert!(pair.compare_random_queries(&mut past, 300) > 100_000);
    assert!(pair.twin.ledger.unattached() < 16);
    assert!(pair.twin.restored > 3, "{}", pair.twin.restored);
    let versions = |tier| -> Vec<u32> {
        let chapters = pair.twin.chapters_of(tier).into_iter();
        chapters.map(|[version, ..]| version).collect()
    };
    assert_eq!(versions(2), [1]);
    assert_eq!(versions(3), [[3; 32], [4; 32]].concat());
    let middle = versions(1);
    assert!(middle.is_sorted() && [middle[64], middle[95]] == [1, 4]);
}

/// Returns a ledger with some history, its chapters and its snapshot. The ledger is at format level 2
/// for seeds below 5, and at level 1 otherwise.
fn with_snapshot(seed: u64) -> (Ledger, Vec<Vec<u8>>, Vec<u8>) {
    let mut ledger = Ledger::new(LIMITS).expect("the limits are sound");
    let mut past = Past::new(seed, false);
    let mut time: u64 = 1_000_000_000;
    let mut step = |ledger: &mut Ledger, operation, payload: &[u8]| {
        time += 1_000_000_000;
        // The level is raised late, so that the first chapters have the older format.
        let delay = if seed < 5 { 5 } else { 10 };
        raise(ledger, time.saturating_sub(delay * 1_000_000_000));
        apply(ledger, time, operation, payload);
    };
    step(&mut ledger, operation::CREATE_ACCOUNTS, &Past::accounts());
    let mut chapters = Vec::new();
    for _ in 0..15 {
        let body = past.transfers(40);
        step(&mut ledger, operation::CREATE_TRANSFERS, &body);
        chapters.extend(attach_due(&mut ledger, 777));
    }
    let snapshot = take_snapshot(&mut ledger, 1_000);
    (ledger, chapters, snapshot)
}

fn restore(ledger: &mut Ledger, chapters: &[Vec<u8>], snapshot: &[u8]) -> Result<(), RestoreError> {
    restore_pieces(ledger, chapters, snapshot.chunks(333))
}

#[test]
fn a_damaged_snapshot_is_refused_and_a_whole_one_restored_after_it() {
    let (whole, chapters, snapshot) = with_snapshot(3);
    let mut ledger = Ledger::new(LIMITS).expect("the limits are sound");
    // Corrupt each of the first and last 400 bytes, and a sample of the bytes between them.
    let offsets = (0..400)
        .chain((400..snapshot.len() - 400).step_by(97))
        .chain(snapshot.len() - 400..snapshot.len());
    for at in offsets {
        let mut damaged = snapshot.clone();
        damaged[at] ^= 1 << (at % 8);
        let refused = restore(&mut ledger, &chapters, &damaged);
        assert!(
            refused.is_err(),
            "byte {at} of {} was changed",
            snapshot.len()
        );
        let refused = restore(&mut ledger, &chapters, &snapshot[..at]);
        assert_eq!(refused, Err(RestoreError::Incomplete), "cut at {at}");
    }
    let mut longer = snapshot.clone();
    longer.push(0);
    assert!(restore(&mut ledger, &chapters, &longer).is_err());
    assert_eq!(restore(&mut ledger, &chapters, &snapshot), Ok(()));
    assert_eq!(ledger.digest(), whole.digest());
    assert_eq!(ledger.audit(), whole.audit());
    // The restored ledger must produce a byte-identical snapshot.
    assert!(take_snapshot(&mut ledger, usize::MAX) == snapshot);
}

#[test]
fn chapters_that_are_damaged_missing_or_foreign_are_refused() {
    let (whole, chapters, snapshot) = with_snapshot(3);
    let (_, others, other_snapshot) = with_snapshot(4);
    let mut ledger = Ledger::new(LIMITS).expect("the limits are sound");
    let last = chapters.len() - 1;
    assert_eq!(
        restore(&mut ledger, &chapters[..last], &snapshot),
        Err(RestoreError::MissingChapter(last as u64))
    );
    // Chapter 1 has unpacked rows and chapter 20 has packed rows, so both formats are tested.
    assert!(chapters[20].len() < chapters[1].len());
    for number in [1, 20] {
        let bytes = &chapters[number as usize];
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << (at % 8);
            ledger.begin_restore();
            let damaged = ledger.attach_chapter(number, Arc::new(damaged));
            assert!(damaged.is_err(), "byte {at}");
            let cut = ledger.attach_chapter(number, Arc::new(bytes[..at].to_vec()));
            assert!(cut.is_err(), "cut at {at}");
        }
    }
    let bytes = &chapters[1];
    ledger.begin_restore();
    assert!(
        ledger.attach_chapter(2, Arc::new(bytes.clone())).is_err(),
        "another number"
    );
    let mut mixed = chapters.clone();
    mixed[last] = others[last].clone();
    assert!(restore(&mut ledger, &mixed, &snapshot).is_err());
    assert!(restore(&mut ledger, &others, &snapshot).is_err());
    assert!(restore(&mut ledger, &chapters, &other_snapshot).is_err());
    assert_eq!(restore(&mut ledger, &chapters, &snapshot), Ok(()));
    assert_eq!(ledger.digest(), whole.digest());
    // Outside a restore, a ledger accepts only the chapter that is due.
    let mut fresh = Ledger::new(LIMITS).expect("the limits are sound");
    assert_eq!(
        fresh.attach_chapter(0, Arc::new(chapters[0].clone())),
        Err(RestoreError::MissingChapter(0))
    );
}

#[test]
fn a_snapshot_of_another_kind_is_refused() {
    let (_, chapters, snapshot) = with_snapshot(5);
    let (mut few_accounts, mut few_transfers) = (LIMITS, LIMITS);
    (few_accounts.accounts_max, few_transfers.transfers_max) = (10, 100);
    for limits in [few_accounts, few_transfers] {
        let mut ledger = Ledger::new(limits).expect("the limits are sound");
        let refused = restore(&mut ledger, &chapters, &snapshot);
        assert_eq!(refused, Err(RestoreError::Full));
    }
    let coarser = Limits {
        chapter_rows: 64,
        ..LIMITS
    };
    let mut ledger = Ledger::new(coarser).expect("the limits are sound");
    assert!(matches!(
        restore(&mut ledger, &chapters, &snapshot),
        Err(RestoreError::Malformed(_))
    ));
    assert_eq!(ledger.end_restore(), Err(RestoreError::Incomplete));
    assert_eq!(
        ledger.restore_piece(&snapshot),
        Err(RestoreError::Incomplete)
    );
}

#[test]
fn what_waits_for_its_chapter_is_bounded_before_the_log() {
    let tight = Limits {
        unshelved_max: 40,
        ..LIMITS
    };
    let mut ledger = Ledger::new(tight).expect("the limits are sound");
    let mut past = Past::new(1, false);
    let accounts = Past::accounts();
    apply(&mut ledger, 1, operation::CREATE_ACCOUNTS, &accounts);
    let body = past.transfers(60);
    assert!(ledger.admit(operation::CREATE_TRANSFERS, &body).is_ok());
    apply(&mut ledger, 1, operation::CREATE_TRANSFERS, &body);
    let more = past.transfers(1);
    assert_eq!(
        ledger.admit(operation::CREATE_TRANSFERS, &more),
        Err(Refusal::Busy)
    );
    assert!(ledger.admit(operation::LOOKUP_TRANSFERS, &[0; 16]).is_ok());
    assert!(ledger.admit(operation::PULSE, &[]).is_ok());
    for _ in 0..2 {
        attach_next(&mut ledger, 100).expect("rows enough for it");
    }
    assert!(ledger.unattached() < 40);
    assert!(ledger.admit(operation::CREATE_TRANSFERS, &more).is_ok());
}

#[test]
fn reservations_stay_open_when_their_row_has_left_memory() {
    let mut script = String::from(
        "at 1
         account 1
         account 2

         transfer 1 1->2 10 pending
         transfer 2 1->2 20 pending timeout=100
         transfer 3 1->2 30 pending timeout=500
         transfer 4 1->9 1 => credit_account_not_found
        ",
    );
    for id in 100..200 {
        script.push_str(&format!("\n transfer {id} 2->1 1\n"));
    }
    script.push_str(
        "
         transfer 5 0->0 4 post pending_id=1 ledger=0 code=0
         transfer 6 0->0 0 void pending_id=3 ledger=0 code=0
         balances 1: 20 4 / 0 100
         transfer 4 1->2 1 => id_already_failed
         transfer 1 1->2 11 pending => exists_with_different_amount
         transfer 1 1->2 10 pending => exists

         at 200
         pulse
         balances 1: 0 4 / 0 100
         transfer 7 0->0 max post pending_id=1 ledger=0 code=0 => pending_transfer_already_posted
         transfer 8 0->0 max post pending_id=2 ledger=0 code=0 => pending_transfer_expired
         transfer 9 0->0 max post pending_id=3 ledger=0 code=0 => pending_transfer_already_voided
         transfer 10 0->0 max post pending_id=150 ledger=0 code=0 => pending_transfer_not_pending
         transfer 5 0->0 4 post pending_id=1 ledger=0 code=0 => exists
         transfer 5 0->0 5 post pending_id=1 ledger=0 code=0 => exists_with_different_amount",
    );
    check(&script);
}

/// Pins the digest of a fixed stream of commands, to show that replicas on debug and release builds
/// agree.
#[test]
fn the_state_hash_of_a_fixed_stream_is_the_same_on_every_build() {
    let mut pair = Pair::new(7, LIMITS.chapter_rows, 1_000_000_000);
    let mut past = Past::new(7, true);
    for _ in 0..100 {
        let body = past.transfers(50);
        pair.apply(operation::CREATE_TRANSFERS, &body);
    }
    assert_eq!(
        format!("{:032x}", pair.plain.digest()),
        "4558eefe5f7667ba87986d0407038571"
    );
}

#[test]
fn a_closed_account_shows_its_state_after_each_change() {
    let mut world = World::new(ROOMY);
    world.create_accounts(&["account 1", "account 2"]);
    world.create_transfers(&["transfer 1 1->2 5 pending closing_credit"]);
    for id in 10..60 {
        world.create_transfers(&[&format!("transfer {id} 2->1 1")]);
    }
    let change = world.changes(0, 0, 1)[0].event;
    let flags = AccountFlags(change.credit_account.flags.get());
    assert!(flags.has(AccountFlags::CLOSED));
}
