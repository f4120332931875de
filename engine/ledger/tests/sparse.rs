//! Tests that sparse indexes give the same answers as an in-memory ledger, and that they omit the
//! entries that they should.

use ledger::instruction::operation;
use ledger::limits::SPARSE_LEVEL;
use ledger::transfer::Transfer;
use zerocopy::IntoBytes;

use crate::history::{Pair, Past, scattered};
use crate::twin::SPARSE_AT;

/// The number of rows that a tier-1 chapter covers when tier-0 chapters have 16 rows.
const MIDDLE: u128 = 512;

/// Builds a history with these ids, and checks lookups of every id and of its successor.
fn lived(ids: fn(u128) -> u128, chapter_rows: usize, transfers: u128) -> Pair {
    let mut pair = Pair::new(3, chapter_rows, SPARSE_AT);
    let mut past = Past::new(3, false);
    past.ids = ids;
    pair.live(&mut past, transfers);
    // A few more commands evict the ids from the in-memory indexes, so that lookups must use the
    // chapters.
    (0..4).for_each(|_| pair.apply(operation::PULSE, &[]));
    let all = (1..=transfers).flat_map(|nth| [ids(nth), ids(nth) + 1]);
    let all: Vec<u8> = all.flat_map(u128::to_le_bytes).collect();
    let batches = all.chunks(16 * 4_096);
    let found: usize = batches
        .map(|ids| pair.compare_query(operation::LOOKUP_TRANSFERS, ids) / 128)
        .sum();
    assert!(found as u128 > transfers * 3 / 4, "{found}");
    assert!(pair.compare_random_queries(&mut past, 100) > 30_000);
    assert!(pair.twin.restored > 0);
    assert_eq!(pair.twin.ledger.level(), SPARSE_LEVEL);
    pair
}

/// Sends every id again in large batches, interleaved with new ids. Only the new ids may create
/// transfers.
fn repeat(pair: &mut Pair, ids: impl Fn(u128) -> u128, transfers: u128) {
    let all = (1..=transfers).flat_map(|nth| [ids(nth), ids(nth) + 1]);
    let events = all.map(|id| Transfer::new(id, 1, 1).between(1, 2).with_amount(1));
    for command in events.collect::<Vec<_>>().chunks(3_001) {
        pair.apply(operation::CREATE_TRANSFERS, command.as_bytes());
    }
}

/// Returns one character for each chapter of a tier: `i` if it has an id index, and `-` if not.
fn with_ids(pair: &Pair, tier: u32) -> String {
    let chapters = pair.twin.chapters_of(tier).into_iter();
    chapters
        .map(|[_, ids, _]| if ids > 0 { 'i' } else { '-' })
        .collect()
}

#[test]
fn ids_that_rise_are_in_no_upper_index_though_they_overtake_each_other() {
    // The ids decrease within each run of a hundred rows, which spans seven or eight chapters. With this much disorder,
    // the ids only just count as increasing.
    let pair = lived(|nth| 2 * (nth / 100 * 100 + 100 - nth % 100), 16, 25_000);
    assert!(!with_ids(&pair, 1).contains('i'));
    assert_eq!(with_ids(&pair, 3), "-".repeat(32));
}

#[test]
fn ids_that_overtake_too_many_are_indexed() {
    let pair = lived(|nth| 2 * (nth / 200 * 200 + 200 - nth % 200), 16, 2_100);
    assert_eq!(with_ids(&pair, 1), "iiii");
}

#[test]
fn ids_are_indexed_while_they_are_scattered_or_below_those_that_rose_before() {
    let ids = |nth: u128| match (nth + MIDDLE / 2) / MIDDLE {
        2 => scattered(nth),
        5 | 6 => 2 * nth,
        _ => 2 * nth + (1 << 20),
    };
    let mut pair = lived(ids, 16, 25_000);
    assert!(with_ids(&pair, 1).starts_with("-ii-iii---"));
    assert_eq!(with_ids(&pair, 3), "i".repeat(32));
    repeat(&mut pair, ids, 25_000);
}

#[test]
fn no_id_makes_a_second_transfer_whichever_chapter_has_it() {
    // With 25,000 transfers all parts of the top-tier index exist.
    repeat(&mut lived(scattered, 16, 25_000), scattered, 25_000);
    repeat(&mut lived(|nth| 2 * nth, 16, 3_000), |nth| 2 * nth, 3_000);
}

#[test]
fn no_id_makes_a_second_transfer_while_only_some_parts_of_the_top_tier_index_exist() {
    repeat(&mut lived(scattered, 16, 20_000), scattered, 20_000);
}

#[test]
fn keys_with_many_rows_in_a_chapter_have_one_entry_for_it() {
    let pair = lived(|nth| 2 * nth, 1_024, 34_000);
    let below = pair.twin.chapters_of(0).into_iter().take(32);
    let below: u32 = below.map(|[_, ids, fields]| ids + fields).sum();
    let [[version, ids, fields]] = pair.twin.chapters_of(1)[..] else {
        panic!("one index over 32 chapters");
    };
    assert_eq!((version, ids), (4, 0));
    assert!(fields < below / 10, "{fields} of {below}");
}
