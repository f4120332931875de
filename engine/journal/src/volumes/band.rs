//! Finds the *band* of an index volume, which is the range of ids that increase with time.
//!
//! Ids within the band need no entries in the volume's id table, because the id ranges in the volumes' head files lead
//! to their chapters. All other ids get entries, so an out-of-order id costs only its own entry. The choice of the band
//! affects only performance, and never the result of a lookup.

use crate::volumes::head::IdRange;

/// The number of ids that are sampled at each end of a volume.
pub(super) const SAMPLES: usize = 128;

/// The widest band. A wider one would contain a noticeable share of all random ids, and each of
/// them would then have to be looked up in a chapter.
const WIDTH_MAX: u128 = 1 << 116;

/// Returns a volume's band (its range of increasing ids), given samples of its earliest and its
/// latest ids. The band lies above `floor`, so that only neighbouring volumes have bands that
/// overlap.
pub(super) fn find(early: &[u128], late: &[u128], floor: u128) -> IdRange {
    let early = early.iter().map(|id| (*id, false));
    let mut all = Vec::from_iter(early.chain(late.iter().map(|id| (*id, true))));
    // In the sorted samples, increasing ids appear as a long run of early ids, followed by a long run of late ones.
    let least = (all.len() / 16).max(8);
    all.retain(|(id, _)| *id > floor);
    all.sort_unstable();
    let runs = Vec::from_iter(all.chunk_by(|one, next| one.1 == next.1));
    let length = |pair: &&[&[(u128, bool)]]| pair[0].len().min(pair[1].len());
    let best = runs
        .windows(2)
        .filter(|pair| pair[1][0].1)
        .max_by_key(length);
    let Some(pair) = best.filter(|pair| length(pair) >= least) else {
        return IdRange::EMPTY;
    };
    // The outer ends of both runs may be unrelated random ids, so the band is measured from their
    // middles.
    let [first, last] = [pair[0], pair[1]].map(|run| run[run.len() / 2].0);
    if last - first > WIDTH_MAX {
        return IdRange::EMPTY;
    }
    let margin = 2 * (last - first);
    IdRange::new(
        first.saturating_sub(margin).max(floor + 1),
        last.saturating_add(margin),
    )
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;

    fn band_of(id: impl Fn(u128) -> u128, floor: u128) -> IdRange {
        let [early, late] = [0, 100_000].map(|from| Vec::from_iter((from..from + 128).map(&id)));
        find(&early, &late, floor)
    }

    fn random(row: u128) -> u128 {
        xxh3_128(&row.to_le_bytes())
    }

    #[test]
    fn rising_ids_have_a_band_that_leaves_strays_out() {
        let rising = |row| (1 << 100) + row;
        for strays in [0, 1, 5] {
            let id = |row| {
                if row % 10 < strays {
                    random(row)
                } else {
                    rising(row)
                }
            };
            let band = band_of(id, 0);
            assert!(band.contains(rising(0)) && band.contains(rising(100_127)));
            assert!(!band.contains(rising(1_000_000)));
        }
    }

    #[test]
    fn random_falling_and_repeated_sweeps_of_ids_have_none() {
        assert_eq!(band_of(random, 0), IdRange::EMPTY);
        assert_eq!(band_of(|row| random(row) >> 64, 0), IdRange::EMPTY);
        assert_eq!(band_of(|row| 1_000_000 - row, 0), IdRange::EMPTY);
        assert_eq!(band_of(|row| row + 1, 200_000), IdRange::EMPTY);
        assert_eq!(band_of(|row| row << 110, 0), IdRange::EMPTY);
    }
}
