//! Tests of the sorted id runs, with a map standing in for the hash index of out-of-order ids.

use super::{IdRuns, Recorded, STRAYS_MAX};
use std::collections::BTreeMap;

/// Records the ids, checks lookups of each id and of its two neighbours, and then rolls all ids
/// back. Returns the number of entries left in the map of out-of-order ids.
fn check(ids: &[u128]) -> usize {
    let mut runs = IdRuns::new();
    let mut strays: BTreeMap<u128, u64> = BTreeMap::new();
    let id_of = |row: u64| ids[row as usize];
    for (row, id) in ids.iter().enumerate() {
        let row = u64::try_from(row).unwrap();
        assert_eq!(
            runs.find(*id, id_of).or(strays.get(id).copied()),
            None,
            "{id} was new"
        );
        if runs.record(*id, row) == Recorded::Stray {
            strays.insert(*id, row);
            strays.extend(runs.dissolve().into_iter().map(|row| (id_of(row), row)));
        }
    }
    let known: BTreeMap<u128, u64> = ids.iter().copied().zip(0..).collect();
    for id in ids {
        for id in [id - 1, *id, id + 1] {
            let found = runs.find(id, id_of).or(strays.get(&id).copied());
            assert_eq!(found, known.get(&id).copied(), "{id}");
            assert!(found.is_none() || !runs.surely_new(id));
        }
    }
    for row in (0..u64::try_from(ids.len()).unwrap()).rev() {
        let stray = strays.remove(&ids[row as usize]).is_some();
        assert_eq!(runs.take_back(row, id_of), !stray, "row {row}");
    }
    strays.len()
}

fn strays_of(ids: &[u128]) -> usize {
    let mut runs = IdRuns::new();
    let rows = ids.iter().zip(0..);
    rows.filter(|(id, row)| runs.record(**id, *row) == Recorded::Stray)
        .count()
}

fn random(count: u64) -> Vec<u128> {
    let hash = |n: u64| crate::memory::id_index::id_hash(u128::from(n));
    (0..count).map(|n| u128::from(hash(n)) << 3 | 4).collect()
}

#[test]
fn every_id_is_found_and_no_other() {
    let rising: Vec<u128> = (1..3_000).map(|n| n * 3).collect();
    check(&rising);
    check(&rising.iter().rev().copied().collect::<Vec<_>>());
    check(&random(20_000));
    let two_streams: Vec<u128> = (1..3_000)
        .flat_map(|n| [n * 3, (1 << 90) + n * 3])
        .collect();
    check(&two_streams);
    let mixed: Vec<u128> = two_streams
        .iter()
        .zip(random(6_000))
        .flat_map(|(a, b)| [*a, b + 1])
        .collect();
    check(&mixed);
}

#[test]
fn rising_ids_are_no_strays_even_after_a_huge_one() {
    let mut ids: Vec<u128> = (1..1_000).collect();
    ids.push(u128::MAX - 1);
    ids.extend(1_000..100_000);
    assert_eq!(strays_of(&ids), 0);
}

#[test]
fn four_interleaved_streams_are_no_strays() {
    let ids: Vec<u128> = (1..1_000)
        .flat_map(|n| [3, 1, 4, 2].map(|s| (s << 100) + n))
        .collect();
    assert_eq!(strays_of(&ids), 0);
}

#[test]
fn what_was_given_up_is_gone_and_the_rest_is_found() {
    let mut runs = IdRuns::new();
    for row in 0..100_000_u64 {
        assert_eq!(runs.record(u128::from(row) * 2 + 1, row), Recorded::InRun);
    }
    let id_of = |row: u64| u128::from(row) * 2 + 1;
    runs.release_before(70_000, id_of);
    for row in 70_000..100_000 {
        assert_eq!(runs.find(id_of(row), id_of), Some(row));
        assert_eq!(runs.find(id_of(row) + 1, id_of), None);
    }
    assert_eq!(runs.find(id_of(100), id_of), None);
    // Only three of the seven chunks remain allocated.
    assert!(runs.bytes() < 450_000, "{} bytes", runs.bytes());
    runs.release_before(u64::MAX, |_| 0);
    assert_eq!(runs.record(id_of(100_000), 100_000), Recorded::InRun);
    assert_eq!(runs.find(id_of(100_000), id_of), Some(100_000));
    assert_eq!(runs.highest(), id_of(100_000));
}

/// Records ids for the rows from `first` on, as the transfer table does. Returns how many ids
/// fitted no run.
fn live(runs: &mut IdRuns, ids: impl IntoIterator<Item = u128>, first: u64) -> usize {
    let is_stray = |(id, row): &(u128, u64)| {
        let is_stray = runs.record(*id, *row) == Recorded::Stray;
        runs.dissolve();
        is_stray
    };
    ids.into_iter().zip(first..).filter(is_stray).count()
}

#[test]
fn scattered_ids_are_soon_searched_in_no_run_and_rising_ones_get_one_again() {
    let (mut runs, ids) = (IdRuns::new(), random(100_000));
    live(&mut runs, ids.iter().copied(), 0);
    for id in ids {
        assert_eq!(runs.find(id, |_| panic!("a row is read")), None);
    }
    let strays = live(&mut runs, 1..100_000, 100_000);
    assert!((1..=2 * STRAYS_MAX).contains(&strays), "{strays}");
}

#[test]
fn scattered_ids_after_a_long_run_are_not_searched_in_it() {
    let (mut runs, ids) = (IdRuns::new(), random(100_000));
    live(&mut runs, (1..10_000).chain(ids.iter().copied()), 0);
    for id in ids {
        assert_eq!(runs.find(id, |_| panic!("a row is read")), None);
    }
}

#[test]
fn a_lagging_client_gets_a_run_again_after_scattered_ids_although_another_run_grows() {
    let mut runs = IdRuns::new();
    live(&mut runs, (1..10_000).chain(random(100_000)), 0);
    assert!(runs.is_scattered);
    let batch = |first: u128| (0..100).map(move |n| first + 2 * n);
    let firsts = (0..500).flat_map(|round| [20_000, 19_001].map(|first| first + 200 * round));
    let strays = live(&mut runs, firsts.flat_map(batch), 110_000);
    assert!(strays <= 2 * STRAYS_MAX, "{strays}");
}

#[test]
fn rising_ids_that_jump_more_often_than_there_are_runs_are_no_strays() {
    let ids = (1..=10).flat_map(|jump| (0..5_000).map(move |n| (jump << 80) + n));
    let ids = Vec::from_iter(ids);
    assert_eq!(strays_of(&ids), 0);
    check(&ids);
}

#[test]
fn a_run_that_took_a_scattered_id_ends_with_its_last_row() {
    let mut runs = IdRuns::new();
    live(&mut runs, (1..1_000).chain([1 << 100]), 0);
    let id_of = |row| {
        if row == 999 {
            1 << 100
        } else {
            u128::from(row) + 1
        }
    };
    runs.release_before(999, id_of);
    assert_eq!(runs.find(1 << 100, id_of), Some(999));
    runs.release_before(1_000, id_of);
    assert_eq!(runs.find(1 << 90, |_| panic!("a row is read")), None);
}
