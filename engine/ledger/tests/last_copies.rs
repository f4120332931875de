//! Tests that old rows leave the disk only after their copy in the object store is verified. Also tests that the store
//! is repaired, and that a loss beyond repair is reported and can be accepted.

use std::ops::Range;

use ledger::change::{Change, ChangesFilter};
use ledger::credit_limit::CreditLimit;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{
    ACCEPT_LOSS, CREATE_TRANSFERS, GET_BALANCES_AT, GET_CHANGES, GET_LOST_ROWS, LOOKUP_TRANSFERS,
    QUERY_TRANSFERS, SET_CREDIT_LIMITS,
};
use ledger::lost_rows::{LossReport, LostRows};
use ledger::period::{BalanceAt, Moment};
use ledger::status::{CreateResult, CreateTransferStatus, CreditLimitStatus};
use ledger::transfer::Transfer;
use machine::levels::{LEVEL_MAX, ORIGINS_LEVEL};
use machine::old_history::INDEX_FILES;
use machine::state_machine::{Refusal, StateMachine};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::aged::{Aged, Busy};
use crate::history::{LIMITS, scattered};
use crate::horizon::{Life, MIB, VOLUME, rising};
use crate::script::transfer;

const CHAPTER: u64 = VOLUME / 8;

/// Returns a replica whose history fills this many index volumes. Its nth row is the transfer with the
/// nth id.
fn with_volumes(ids: fn(u128) -> u128, volumes: u64, disk: Option<u64>) -> Life {
    let mut life = Life::at_level(ORIGINS_LEVEL, Aged::new(LIMITS, 3, MIB, disk), ids);
    pay(&mut life, 0..volumes * VOLUME);
    life
}

fn payment(life: &Life, row: u64) -> Transfer {
    let id = (life.past.ids)(u128::from(row) + 1).into();
    Transfer {
        id,
        ..transfer("transfer 0 1->2 1")
    }
}

fn pay(life: &mut Life, rows: Range<u64>) {
    let payments = Vec::from_iter(rows.map(|row| payment(life, row)));
    for batch in payments.chunks(8) {
        life.send(batch.as_bytes()).expect("new ids need no store");
    }
    life.aged.settle();
}

fn find(life: &mut Life, row: u64) -> Result<Option<Transfer>, Busy> {
    let id = payment(life, row).id;
    let reply = life.aged.read(LOOKUP_TRANSFERS, id.as_bytes())?;
    Ok(Transfer::read_from_bytes(&reply).ok())
}

fn status_of(life: &mut Life, event: Transfer) -> u32 {
    life.send(event.as_bytes())
        .expect("an accepted loss holds up no write");
    life.aged.settle();
    CreateResult::read_from_bytes(&life.aged.last_reply)
        .expect("one result")
        .status
        .get()
}

/// Returns the number of the transfers between two timestamps.
fn count(life: &mut Life, first: u64, last: u64) -> Result<u64, Busy> {
    let mut filter = QueryFilter::new_zeroed();
    (filter.timestamp_min, filter.timestamp_max, filter.limit) =
        (first.into(), last.into(), 8_000.into());
    let reply = life.aged.read(QUERY_TRANSFERS, filter.as_bytes())?;
    Ok((reply.len() / size_of::<Transfer>()) as u64)
}

/// Runs the search for lost rows to its end, and returns the losses that it has found.
fn found(life: &mut Life) -> Vec<LostRows> {
    life.aged.pass(8_000);
    query_losses(life)
}

/// Repeats `get_lost_rows`, as the command-line tool does, until the leader has examined the known
/// losses again.
fn query_losses(life: &mut Life) -> Vec<LostRows> {
    for _ in 0..300 {
        let reply = life
            .aged
            .read(GET_LOST_ROWS, &[])
            .expect("it needs no old rows");
        let (report, records) = LossReport::read_from_prefix(&reply).expect("a report");
        if report.is_searching == 0 {
            let records = <[LostRows]>::ref_from_bytes(records).expect("records");
            return records[report.accepted.get() as usize..].to_vec();
        }
        life.aged.pass(2);
    }
    panic!("the search does not end")
}

fn accept(life: &mut Life, records: &[LostRows]) {
    assert!(
        life.aged
            .ledger
            .admit(ACCEPT_LOSS, records.as_bytes())
            .is_ok()
    );
    life.aged.has_lost_rows = true;
    life.aged
        .propose(life.time, ACCEPT_LOSS, records.as_bytes())
        .expect("it needs no old rows");
    life.aged.settle();
}

fn is_healthy(life: &Life) -> bool {
    let report = life.aged.report();
    report.lost_file.is_none()
        && !report.is_unconfirmed
        && !report.lacks_rows
        && report.files_unrepaired == 0
}

#[test]
fn a_file_that_the_store_has_lost_damaged_or_swapped_is_stored_again_before_it_leaves() {
    let mut life = with_volumes(scattered, 20, Some(u64::MAX));
    let whole = life.aged.store.clone();
    let store = &mut life.aged.store;
    store.remove(&1);
    store.get_mut(&9).unwrap()[70] ^= 1;
    store.insert(20, whole[&21].clone());
    store.retain(|file, _| *file < INDEX_FILES || file % 3 > 0);
    (
        life.aged.is_store_damaged,
        life.aged.conditions.disk_bytes_max,
    ) = (true, Some(0));

    life.aged.settle();
    assert!(
        [1, 9, 20]
            .iter()
            .all(|file| life.aged.disk.contains_key(file))
    );
    assert!(life.aged.report().files_unrepaired > 0);

    life.aged.conditions.may_repair = true;
    life.aged.pass(3_000);
    let report = life.aged.report();
    assert!(
        report.rows_elsewhere == report.horizon && is_healthy(&life),
        "{report:?}"
    );
    for (file, bytes) in whole
        .iter()
        .filter(|(file, _)| !life.aged.disk.contains_key(file))
    {
        assert!(life.aged.store.get(file) == Some(bytes), "file {file}");
    }
}

#[test]
fn nothing_leaves_the_disk_while_the_store_is_in_doubt() {
    let mut life = with_volumes(rising, 12, Some(u64::MAX));
    (
        life.aged.conditions.doubts_store,
        life.aged.conditions.disk_bytes_max,
    ) = (true, Some(0));
    let before = life.aged.disk.len();
    life.aged.settle();
    assert_eq!(life.aged.disk.len(), before);
    life.aged.conditions.doubts_store = false;
    life.aged.settle();
    assert_eq!(
        life.aged.report().rows_elsewhere,
        life.aged.report().horizon
    );
}

#[test]
fn a_replica_that_crashed_after_an_eviction_and_fell_behind_evicts_its_old_chapters() {
    const PROGRESS_FILE: u64 = INDEX_FILES;
    let mut life = with_volumes(rising, 5, Some(0));
    let saved = life.aged.disk[&PROGRESS_FILE].clone();
    pay(&mut life, 5 * VOLUME..6 * VOLUME);
    let mut crashed = life.aged.disk.clone();
    crashed.insert(PROGRESS_FILE, saved);

    // The replica restarts with the chapters of a peer's snapshot.
    pay(&mut life, 6 * VOLUME..20 * VOLUME);
    let needed = life.aged.needed_chapters();
    life.aged.disk.retain(|file, _| needed.contains(file));
    life.aged.disk.extend(crashed);
    life.aged.restart();
    life.aged.settle();
    let chapters = life.aged.disk.range(..INDEX_FILES).map(|(file, _)| *file);
    assert_eq!(Vec::from_iter(chapters), Vec::from_iter(needed));
}

#[test]
fn the_scrub_makes_lost_indexes_again_and_leaves_none_of_them_on_the_disk() {
    let mut life = with_volumes(scattered, 70, Some(0));
    let (whole, files) = (life.aged.store.clone(), life.aged.disk.len());
    life.aged.store.retain(|file, _| *file < INDEX_FILES);
    let conditions = &mut life.aged.conditions;
    (conditions.store_scrub_every, conditions.store_scrub_bytes) = (1_000_000_000, u64::MAX);
    conditions.may_repair = true;
    life.aged.pass(20_000);
    assert!(life.aged.store == whole && is_healthy(&life));
    assert_eq!(life.aged.disk.len(), files);
}

#[test]
fn the_scrub_keeps_to_its_rate() {
    let mut life = with_volumes(rising, 70, Some(0));
    let (before, conditions) = (life.aged.store_reads, &mut life.aged.conditions);
    (conditions.store_scrub_every, conditions.store_scrub_bytes) = (3_600_000_000_000, u64::MAX);
    life.aged.pass(36_000);
    let reads = life.aged.store_reads - before;
    assert!((200..500).contains(&reads), "{reads}");
}

#[test]
fn a_start_is_healthy_only_once_the_store_has_shown_every_evicted_chapter() {
    let mut life = with_volumes(rising, 30, Some(0));
    assert!(is_healthy(&life));
    let hidden = life.aged.store.remove(&133).unwrap();
    life.aged.restart();
    for _ in 0..600 {
        assert!(!is_healthy(&life));
        life.aged.pass(1);
    }
    assert_eq!(
        (life.aged.report().lost_file, life.aged.report().rows_lost),
        (Some(133), CHAPTER)
    );
    life.aged.store.insert(133, hidden);
    life.aged.pass(600);
    assert!(is_healthy(&life));
}

#[test]
fn a_start_reads_the_ends_of_some_chapters_and_of_all_during_a_move() {
    // At startup, a replica checks every fourth of the 240 chapters, which includes 132 but not 133.
    for (file, is_moving) in [(132, false), (133, true)] {
        let mut life = with_volumes(rising, 30, Some(0));
        life.aged.store.get_mut(&file).unwrap().truncate(100);
        life.aged.conditions.has_previous_store = is_moving;
        life.aged.restart();
        for _ in 0..600 {
            assert!(!is_healthy(&life), "{file}");
            life.aged.pass(1);
        }
    }
}

#[test]
fn a_start_without_the_store_is_never_healthy() {
    let mut life = with_volumes(rising, 30, Some(0));
    life.aged.conditions.has_store = false;
    life.aged.restart();
    for _ in 0..100 {
        assert!(!is_healthy(&life));
        life.aged.pass(1);
    }
}

#[test]
fn the_store_can_be_lost_after_a_volume_below_a_parent_was_given_up() {
    let mut life = with_volumes(scattered, 21, Some(0));
    let is_of_second_volume =
        |file: u64| (8..16).contains(&file) || file >> 59 == 17 && file >> 9 & 0xffff == 1;
    life.aged
        .store
        .retain(|file, _| !is_of_second_volume(*file));
    for given_up in [VOLUME, life.aged.report().rows_elsewhere] {
        life.aged.restart();
        let records = found(&mut life);
        accept(&mut life, &records);
        life.aged.pass(3_000);
        let report = life.aged.report();
        assert!(
            is_healthy(&life) && report.rows_given_up == given_up,
            "{report:?}"
        );
        life.aged.store.clear();
    }
}

#[test]
fn without_a_limit_the_evicted_files_come_back() {
    let mut life = with_volumes(scattered, 20, Some(0));
    life.aged.conditions.disk_bytes_max = None;
    life.aged.restart();
    life.aged.settle();
    assert_eq!(life.aged.report().rows_elsewhere, 0);
    assert!(
        life.aged
            .store
            .keys()
            .all(|file| life.aged.disk.contains_key(file))
    );
}

#[test]
fn only_a_loss_that_the_leader_has_found_on_all_nodes_is_admitted() {
    let mut life = with_volumes(rising, 12, Some(0));
    life.aged.store.remove(&3);
    life.aged.restart();
    let [mut record] = found(&mut life)[..] else {
        panic!("one chapter is lost")
    };
    let admit =
        |life: &Life, record: &LostRows| life.aged.ledger.admit(ACCEPT_LOSS, record.as_bytes());
    assert!(admit(&life, &record).is_ok());
    life.aged.conditions.absent_peers = 1;
    life.aged.pass(1);
    assert_eq!(admit(&life, &record), Err(Refusal::MalformedBody));
    (
        life.aged.conditions.absent_peers,
        life.aged.conditions.has_store,
    ) = (0, false);
    life.aged.pass(1);
    assert_eq!(admit(&life, &record), Err(Refusal::MalformedBody));
    life.aged.conditions.has_store = true;
    life.aged.pass(1);
    record.end += 1;
    assert_eq!(admit(&life, &record), Err(Refusal::MalformedBody));
}

#[test]
fn a_chapter_that_has_just_come_back_is_not_offered_as_lost() {
    let mut life = with_volumes(rising, 12, Some(0));
    let chapter = life.aged.store.remove(&3).unwrap();
    life.aged.restart();
    life.aged.pass(8_000);
    assert_eq!(life.aged.report().lost_file, Some(3));
    life.aged.store.insert(3, chapter);
    assert_eq!(query_losses(&mut life), []);
}

#[test]
fn the_loss_of_one_chapter_concerns_exactly_its_rows() {
    for ids in [rising, scattered] {
        let mut life = with_volumes(ids, 20, Some(0));
        let rows = 11 * CHAPTER..12 * CHAPTER;
        let [first, last] = [rows.start, rows.end - 1]
            .map(|row| find(&mut life, row).unwrap().unwrap().timestamp.get());
        life.aged.store.remove(&11);
        life.aged.restart();
        let records = found(&mut life);
        let reported = |one: &LostRows| {
            [one.first, one.end, one.timestamp_first, one.timestamp_last].map(|it| it.get())
        };
        assert_eq!(
            Vec::from_iter(records.iter().map(reported)),
            [[11, 12, first, last]]
        );
        assert_eq!(find(&mut life, rows.start), Err(Busy));

        accept(&mut life, &records);
        life.aged.restart();
        life.aged.settle();
        assert!(is_healthy(&life) && life.aged.report().rows_given_up == CHAPTER);
        for row in 0..20 * VOLUME {
            assert_eq!(
                find(&mut life, row).unwrap().is_none(),
                rows.contains(&row),
                "row {row}"
            );
        }
        assert_eq!(count(&mut life, 0, 0), Err(Busy));
        assert_eq!(count(&mut life, last + 1, 0), Ok(20 * VOLUME - rows.end));
        assert_eq!(count(&mut life, 0, first - 2_000), Ok(rows.start));
    }
}

/// Returns a replica that has accepted the loss of chapter 11, which has the only transfer of
/// account 3.
fn without_chapter_11() -> Life {
    let mut life = with_volumes(rising, 0, Some(0));
    pay(&mut life, 0..11 * CHAPTER);
    life.send(transfer("transfer 1000000 3->2 9").as_bytes())
        .expect("a new id needs no store");
    pay(&mut life, 11 * CHAPTER + 1..20 * VOLUME);
    life.aged.store.remove(&11);
    life.aged.restart();
    let records = found(&mut life);
    accept(&mut life, &records);
    life
}

#[test]
fn the_store_can_lose_the_indexes_of_a_volume_that_lacks_a_chapter() {
    let mut life = without_chapter_11();
    life.aged.pass(100);
    let whole = life.aged.store.clone();
    life.aged.store.retain(|file, _| *file < INDEX_FILES);
    let conditions = &mut life.aged.conditions;
    (conditions.store_scrub_every, conditions.store_scrub_bytes) = (1_000_000_000, u64::MAX);
    conditions.may_repair = true;
    assert_eq!(found(&mut life), []);
    assert!(life.aged.store == whole && is_healthy(&life));
}

#[test]
fn a_balance_needs_no_lost_row_if_the_time_of_its_last_change_is_not_wanted() {
    let mut life = without_chapter_11();
    let debits = |life: &mut Life, (account, timestamp): (u128, u64), reserved: u64| {
        let instant = Moment {
            account_id: account.into(),
            timestamp: timestamp.into(),
            reserved: reserved.into(),
        };
        let reply = life.aged.read(GET_BALANCES_AT, instant.as_bytes())?;
        Ok(BalanceAt::read_from_bytes(&reply)
            .unwrap()
            .debits_posted
            .get())
    };
    assert_eq!(debits(&mut life, (3, 0), 0), Err(Busy));
    assert_eq!(debits(&mut life, (3, 0), Moment::WITHOUT_CHANGED), Ok(9));
    for row in [5, 13 * CHAPTER, 20 * VOLUME - 5, 20 * VOLUME - 1] {
        let time = find(&mut life, row).unwrap().unwrap().timestamp.get();
        let (is_after, flag) = (u128::from(row > 11 * CHAPTER), Moment::WITHOUT_CHANGED);
        assert_eq!(debits(&mut life, (3, time), flag), Ok(9 * is_after));
        assert_eq!(
            debits(&mut life, (1, time), flag),
            Ok(u128::from(row) + 1 - is_after)
        );
    }
}

#[test]
fn a_reader_of_changes_passes_lost_rows_only_if_it_asks_for_that() {
    let (mut life, mut filter) = (without_chapter_11(), ChangesFilter::new_zeroed());
    (filter.number_min, filter.limit) = ((11 * CHAPTER - 1).into(), 2.into());
    assert_eq!(life.aged.read(GET_CHANGES, filter.as_bytes()), Err(Busy));
    filter.reserved[0] = ChangesFilter::WITHOUT_LOST_ROWS;
    let reply = life.aged.read(GET_CHANGES, filter.as_bytes()).unwrap();
    let changes = <[Change]>::ref_from_bytes(&reply).unwrap();
    assert_eq!(
        Vec::from_iter(changes.iter().map(|one| one.number.get())),
        [11 * CHAPTER - 1, 12 * CHAPTER]
    );
}

#[test]
fn a_reader_of_changes_gets_past_the_expiry_of_a_lost_pending_transfer() {
    let mut life = with_volumes(rising, 0, Some(0));
    pay(&mut life, 0..11 * CHAPTER);
    let hold = transfer("transfer 1000000 3->2 9").pending(1_000_000);
    life.send(hold.as_bytes()).expect("a new id needs no store");
    pay(&mut life, 11 * CHAPTER + 1..20 * VOLUME);
    life.aged.store.remove(&11);
    life.aged.restart();
    let records = found(&mut life);
    accept(&mut life, &records);
    life.time += 2_000_000 * 1_000_000_000;
    life.send(transfer("transfer 1000001 3->2 1").as_bytes())
        .expect("a new id needs no store");
    life.aged.settle();

    let mut filter = ChangesFilter::new_zeroed();
    (filter.number_min, filter.limit) = ((20 * VOLUME).into(), 9.into());
    let reply = life.aged.read(GET_CHANGES, filter.as_bytes()).unwrap();
    let changes = <[Change]>::ref_from_bytes(&reply).unwrap().iter();
    let found = changes.map(|one| (one.event.transfer_id.get(), one.event.transfer_amount.get()));
    assert_eq!(Vec::from_iter(found), [(1_000_000, 9), (1_000_001, 1)]);
}

/// The newest index volumes survive on the disk. The history then grows until it has volumes of three
/// heights.
#[test]
fn after_the_loss_of_the_whole_store_a_new_one_gets_everything_that_remains() {
    for (ids, volumes, kept) in [
        (rising as fn(_) -> _, 5, 0),
        (scattered, 21, 0),
        (scattered, 21, 9),
        (rising, 70, 12),
    ] {
        let mut life = with_volumes(ids, volumes - kept, Some(0));
        life.aged.conditions.disk_bytes_max = Some(u64::MAX);
        pay(&mut life, (volumes - kept) * VOLUME..volumes * VOLUME);
        let (end, disk) = (life.aged.report().rows_elsewhere, life.aged.disk.clone());
        life.aged.store.clear();
        life.aged.restart();
        let records = found(&mut life);
        let [record] = records[..] else {
            panic!("{records:?}")
        };
        assert_eq!((record.first.get(), record.end.get() * CHAPTER), (0, end));
        let is_reported = |row| record.ids().contains(&payment(&life, row).id.get());
        assert!((0..end).all(|row| is_reported(row) == (ids(1) == 1)));
        assert_eq!(life.aged.store.range(..INDEX_FILES).count(), 0);

        accept(&mut life, &records);
        assert!(disk.keys().all(|file| life.aged.disk.contains_key(file)));
        life.aged.conditions.disk_bytes_max = Some(0);
        pay(&mut life, volumes * VOLUME..140 * VOLUME);
        let needed = life.aged.needed_chapters();
        life.aged.disk.retain(|file, _| needed.contains(file));
        life.aged.restart();
        life.aged.pass(3_000);
        assert!(is_healthy(&life), "{:?}", life.aged.report());
        for row in (0..140 * VOLUME).step_by(7) {
            assert_eq!(
                find(&mut life, row).unwrap().is_none(),
                row < end,
                "row {row}"
            );
        }
        let after = find(&mut life, end).unwrap().unwrap().timestamp.get();
        assert_eq!(count(&mut life, 0, after), Err(Busy));
        assert_eq!(
            count(&mut life, record.timestamp_last.get() + 1, after),
            Ok(1)
        );
        let [lost, remaining] = [0, end].map(|row| payment(&life, row));
        assert_eq!(
            status_of(&mut life, remaining),
            CreateTransferStatus::Exists as u32
        );
        assert_eq!(
            status_of(&mut life, lost),
            CreateTransferStatus::Created as u32
        );
    }
}

/// Returns the statuses of the transfers of these rows, which are sent in one request.
fn statuses_of(life: &mut Life, rows: Range<u64>) -> Vec<CreateTransferStatus> {
    let payments = Vec::from_iter(rows.map(|row| payment(life, row)));
    life.send(payments.as_bytes())
        .expect("an accepted loss holds up no write");
    // The snapshot may fall between the prefetched ids and the request.
    life.aged.restart();
    life.aged.settle();
    let results = <[CreateResult]>::ref_from_bytes(&life.aged.last_reply).expect("results");
    Vec::from_iter(results.iter().filter_map(CreateResult::transfer_status))
}

/// Accepts the loss of what the store lacks, and then raises the level.
fn accept_and_upgrade(life: &mut Life) {
    life.aged.restart();
    let records = found(life);
    accept(life, &records);
    life.aged.level = LEVEL_MAX;
    let rows = life.aged.report().rows;
    pay(life, rows..rows + 1);
}

const fn rising_with_strays(nth: u128) -> u128 {
    match nth % 11 {
        0 => scattered(nth),
        _ => 1 << 120 | nth,
    }
}

#[test]
fn no_transfer_of_a_lost_chapter_is_paid_again_and_new_ids_work() {
    use CreateTransferStatus::{Created, Exists, OutcomeLost};
    for ids in [rising, scattered, rising_with_strays] {
        let mut life = with_volumes(ids, 20, Some(0));
        life.aged.store.remove(&11);
        accept_and_upgrade(&mut life);
        let expected = [Exists, OutcomeLost, Exists].map(|status| [status; CHAPTER as usize]);
        for _ in 0..8 {
            let statuses = statuses_of(&mut life, 10 * CHAPTER..13 * CHAPTER);
            assert_eq!(statuses, expected.concat());
        }
        let statuses = statuses_of(&mut life, 21 * VOLUME..21 * VOLUME + 500);
        assert_eq!(statuses, [Created; 500]);

        let mut limit = CreditLimit::new_zeroed();
        limit.id = payment(&life, 11 * CHAPTER).id;
        (limit.account_id, limit.ledger) = (1.into(), 1.into());
        life.aged
            .propose(life.time, SET_CREDIT_LIMITS, limit.as_bytes())
            .expect("an accepted loss holds up no write");
        life.aged.settle();
        let result = CreateResult::read_from_bytes(&life.aged.last_reply).expect("one result");
        let taken = Some(CreditLimitStatus::IdAlreadyTaken);
        assert_eq!(result.credit_limit_status(), taken);
    }
}

#[test]
fn no_rising_id_is_paid_again_after_the_loss_of_the_whole_store_and_new_ids_work() {
    use CreateTransferStatus::{Created, OutcomeLost};
    for ids in [rising, scattered, rising_with_strays] {
        let mut life = with_volumes(ids, 21, Some(0));
        let end = life.aged.report().rows_elsewhere;
        life.aged.store.clear();
        accept_and_upgrade(&mut life);
        let statuses = statuses_of(&mut life, 22 * VOLUME..22 * VOLUME + 500);
        assert_eq!(statuses, [Created; 500]);
        for (row, status) in (0..).zip(statuses_of(&mut life, 0..end)) {
            let is_rising = ids(row + 1) != scattered(row + 1);
            assert!(status == OutcomeLost || !is_rising, "row {row}: {status}");
        }
        // This id lies above the small rising ids, and below the large ones.
        let between = transfer("transfer 1000000 1->2 1");
        assert_eq!(status_of(&mut life, between), Created as u32);
    }
}

#[test]
fn a_post_claims_no_outcome_if_the_pending_transfer_or_its_end_is_lost() {
    for chapter in [0, 1] {
        let mut life = with_volumes(rising, 0, Some(0));
        life.send(transfer("transfer 1000000 1->2 9 pending").as_bytes())
            .unwrap();
        pay(&mut life, 1..CHAPTER);
        life.send(transfer("transfer 1000001 1->2 9 void pending_id=1000000").as_bytes())
            .unwrap();
        pay(&mut life, CHAPTER + 1..8 * VOLUME);
        life.aged.store.remove(&chapter);
        accept_and_upgrade(&mut life);
        let post = transfer("transfer 1000002 1->2 9 post pending_id=1000000");
        assert_eq!(
            status_of(&mut life, post),
            CreateTransferStatus::OutcomeLost as u32
        );
    }
}

#[test]
fn below_level_7_a_pending_transfer_whose_end_is_lost_counts_as_posted() {
    let mut life = with_volumes(rising, 0, Some(0));
    life.send(transfer("transfer 1000000 1->2 9 pending").as_bytes())
        .unwrap();
    pay(&mut life, 1..CHAPTER);
    life.send(transfer("transfer 1000001 1->2 9 void pending_id=1000000").as_bytes())
        .unwrap();
    pay(&mut life, CHAPTER + 1..8 * VOLUME);
    life.aged.store.remove(&1);
    life.aged.restart();
    let records = found(&mut life);
    let post = transfer("transfer 1000002 1->2 9 post pending_id=1000000");
    assert_eq!(
        life.aged
            .propose(life.time, CREATE_TRANSFERS, post.as_bytes()),
        Err(Busy)
    );
    accept(&mut life, &records);
    assert_eq!(
        status_of(&mut life, post),
        CreateTransferStatus::PendingTransferAlreadyPosted as u32
    );
}

#[test]
fn an_open_pending_transfer_whose_row_is_lost_keeps_its_id_and_can_end() {
    let mut life = with_volumes(rising, 0, Some(0));
    let hold = transfer("transfer 1000000 1->2 9 pending");
    life.send(hold.as_bytes()).unwrap();
    pay(&mut life, 1..8 * VOLUME);
    life.aged.store.remove(&0);
    life.aged.restart();
    let records = found(&mut life);
    accept(&mut life, &records);
    assert_eq!(
        status_of(&mut life, hold),
        CreateTransferStatus::Exists as u32
    );
    life.aged.restart();
    let post = transfer("transfer 1000001 1->2 9 post pending_id=1000000");
    assert_eq!(
        status_of(&mut life, post),
        CreateTransferStatus::Created as u32
    );
    assert_eq!(
        status_of(&mut life, post),
        CreateTransferStatus::Exists as u32
    );
    let second = transfer("transfer 1000002 1->2 9 post pending_id=1000000");
    assert_eq!(
        status_of(&mut life, second),
        CreateTransferStatus::PendingTransferAlreadyPosted as u32
    );
}

#[test]
fn a_history_keeps_its_origin_until_it_is_restored_into_another_cluster() {
    let mut life = with_volumes(rising, 0, None);
    let mut origin_in = |cluster| {
        life.aged.conditions.origin_in = Some(cluster);
        let first = life.aged.report().rows;
        pay(&mut life, first..first + 400);
        life.aged.restart();
        life.aged
            .report()
            .origin
            .expect("the leader has proposed one")
    };
    let (first, again, restored) = (origin_in(7), origin_in(7), origin_in(8));
    assert!(first == again && first.0 == 7 && restored.0 == 8 && restored.1 > first.1);
}

#[test]
fn unsaved_evictions_stay_known_if_a_restart_interrupts_fetching_them_back() {
    let mut life = with_volumes(scattered, 20, Some(u64::MAX));
    // The chapters of four volumes were evicted directly before a crash.
    let evicted = Vec::from_iter(life.aged.disk.extract_if(..32, |_, _| true));
    life.aged.is_store_away = true;
    life.aged.restart();
    life.aged.pass(100);
    assert!(life.aged.report().is_unconfirmed);

    // The chapters of the first index volume are on the disk again when the node crashes a second time.
    life.aged.disk.extend(evicted.into_iter().take(8));
    life.aged.restart();
    life.aged.pass(100);
    assert!(life.aged.report().is_unconfirmed);

    life.aged.is_store_away = false;
    life.aged.pass(3_000);
    assert!(is_healthy(&life));
}
