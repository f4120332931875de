//! Reads by position and by key, wherever the records lie.

use journal::{ChapterSize, Order, READ_BYTES_MAX, ReadError};
use machine::old_history::OldHistory;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::replica::{Refused, Replica};

const ORDERS: [Order; 2] = [Order::OldestFirst, Order::NewestFirst];

/// Returns a random key. Some keys are frequent and some are rare. A key may be empty, or so long that its length needs
/// more than one byte.
fn key(random: &mut ChaCha8Rng) -> Vec<u8> {
    match random.next_u32() % 2_000 {
        0..400 => Vec::new(),
        400..500 => vec![0; 200],
        number @ 500..1_200 => vec![number as u8 % 4],
        number => number.to_le_bytes().to_vec(),
    }
}

fn compare_at_random(replica: &mut Replica, random: &mut ChaCha8Rng) -> usize {
    let end = replica.journal.len() + 3;
    let [first, second] = [0; 2].map(|_| random.next_u64() % end);
    let positions = match random.next_u32() % 4 {
        0 => 0..u64::MAX,
        1 => first..first + 1,
        2 => first..second,
        _ => first.min(second)..first.max(second),
    };
    let key = (!random.next_u32().is_multiple_of(3)).then(|| key(random));
    let limit = [0, 1, 7, 300][random.next_u32() as usize % 4];
    let order = ORDERS[random.next_u32() as usize % 2];
    replica.compare(key.as_deref(), positions, order, limit)
}

#[test]
fn every_read_equals_that_of_a_list_through_restarts_and_evictions() {
    for (seed, disk) in [(1, Some(0)), (2, None)] {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut replica = Replica::new(ChapterSize::new(16, 1_500).unwrap(), disk);
        let mut found = 0;
        for _ in 0..3_000 {
            let keys = Vec::from_iter((0..random.next_u32() % 8).map(|_| key(random)));
            let length = [0, 10, 100, 70_000][(random.next_u32() % 304) as usize / 101];
            let bytes = Vec::from_iter((0..length).map(|_| random.next_u32() as u8));
            replica.append(keys, bytes);
            match random.next_u32() % 400 {
                0 => replica.restart(),
                1 => replica.settle(),
                2..12 => found += compare_at_random(&mut replica, random),
                12..150 => replica.work(),
                _ => {}
            }
        }
        replica.settle();
        replica.restart();
        (0..150).for_each(|_| found += compare_at_random(&mut replica, random));
        replica.settle();
        let report = replica.journal.report();
        assert!(
            found > 1_000 && report.horizon > 2_000,
            "seed {seed}: {found}, {report:?}"
        );
        assert!(report.chapters_mapped <= 32, "seed {seed}: {report:?}");
        assert_eq!(report.rows_elsewhere > 0, disk.is_some(), "seed {seed}");
        assert!(report.rows_elsewhere <= report.rows_stored && report.rows_stored <= 3_000);
    }
}

#[test]
fn pages_of_a_key_join_up_in_chapters_with_thousands_of_keys() {
    let mut replica = Replica::new(ChapterSize::new(4_096, 1 << 20).unwrap(), Some(0));
    let append = |replica: &mut Replica, count: u32| {
        for number in 0..count {
            let keys = [number % 7, number % 5, 100 + number % 1_000];
            replica.append(keys.map(|key| key.to_le_bytes().to_vec()).into(), vec![1]);
        }
    };
    append(&mut replica, 26 * 4_096);
    replica.settle();
    append(&mut replica, 7_000);
    assert!(replica.journal.report().horizon > 0);
    for (key, order) in [3_u32, 500]
        .into_iter()
        .flat_map(|key| ORDERS.map(|order| (key, order)))
    {
        let (key, end) = (key.to_le_bytes(), replica.journal.len());
        for positions in [end - 9_000..end, end - 2_000..end - 10, 4_000..9_000] {
            assert!(replica.compare(Some(&key), positions.clone(), order, usize::MAX) > 0);
            replica.compare(Some(&key), positions.clone(), order, 1);
            replica.compare(None, positions, order, 600);
        }
    }
}

#[test]
fn the_loads_of_a_read_depend_on_its_answer_and_not_on_the_history() {
    let mut replica = Replica::with_chapters(1_100, None);
    let rare = 5_000_u64.to_le_bytes();
    for key in [Some(&rare[..]), Some(&b"all"[..]), Some(&b"none"[..]), None] {
        for order in ORDERS {
            replica.restart();
            replica.settle();
            replica.compare(key, 100..12_000, order, 1);
            let loads = replica.loads();
            assert!((1..=24).contains(&loads), "{loads} for {key:?}, {order:?}");
        }
    }
}

#[test]
fn a_query_ends_although_it_reads_more_than_the_cache_holds() {
    let mut replica = Replica::with_chapters(300, Some(0));
    replica.cache_bytes = 256 << 10;
    replica.restart();
    for key in [Some(&b"all"[..]), None] {
        assert_eq!(
            replica.compare(key, 0..u64::MAX, Order::NewestFirst, usize::MAX),
            4_800
        );
    }
    let report = replica.journal.report();
    assert!(
        report.cache_bytes <= 256 << 10 && report.remote_reads > 500,
        "{report:?}"
    );
}

#[test]
fn a_query_that_reads_too_much_is_told_so() {
    let mut replica = Replica::new(ChapterSize::default(), None);
    let count = READ_BYTES_MAX / (256 << 10);
    (0..count).for_each(|_| replica.append(Vec::new(), vec![7; 256 << 10]));
    let all = replica.query(|reading| reading.range(.., Order::OldestFirst, usize::MAX));
    assert!(all == Err(Refused::Final(ReadError::TooMuch)));
    assert_eq!(
        replica.compare(None, 1..u64::MAX, Order::OldestFirst, count),
        count - 1
    );
}
