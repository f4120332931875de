//! Gives seeded random input to the checks of [`crate::hostile`].

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::hostile::{check_chapter, check_snapshot};

/// Returns for how many of 3,000 inputs the check returns true.
fn accepted(check: fn(&[u8]) -> bool) -> usize {
    assert!(check(&[]));
    let is_accepted = |seed: &u64| {
        let mut random = ChaCha8Rng::seed_from_u64(*seed);
        let mut input = vec![0; 3 * (1 + *seed as usize % 4)];
        random.fill_bytes(&mut input);
        let result = std::panic::catch_unwind(|| check(&input));
        result.unwrap_or_else(|_| panic!("seed {seed}"))
    };
    (0..3_000).filter(is_accepted).count()
}

#[test]
fn no_chapter_with_valid_checksums_causes_a_panic_or_a_record_without_its_key() {
    assert!((100..2_900).contains(&accepted(check_chapter)));
}

#[test]
fn no_snapshot_causes_a_panic() {
    assert!((10..1_500).contains(&accepted(check_snapshot)));
}
