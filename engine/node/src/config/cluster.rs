//! Maps TigerBeetle's 128-bit cluster numbers to the 64-bit numbers in data folders and frames.

use xxhash_rust::xxh3::xxh3_64;

use crate::config::CLUSTER_MAX;

/// Returns the cluster number that nodes use internally. Numbers up to `CLUSTER_MAX` are
/// unchanged, and larger ones are hashed to 63 bits. Random numbers, which TigerBeetle recommends,
/// therefore stay distinct.
#[must_use]
pub fn cluster_number(number: u128) -> u64 {
    match u64::try_from(number) {
        Ok(number) if number <= CLUSTER_MAX => number,
        _ => xxh3_64(&number.to_le_bytes()) & CLUSTER_MAX,
    }
}

#[test]
fn short_numbers_stay_and_long_ones_are_told_apart() {
    assert_eq!(cluster_number(0), 0);
    assert_eq!(cluster_number(CLUSTER_MAX.into()), CLUSTER_MAX);
    // Data folders store the result, so the mapping must be deterministic.
    let random = 0x9f3c_5d11_02ab_4e77_8c60_19fe_d2b4_7a35;
    assert_eq!(cluster_number(random), cluster_number(random));
    assert_ne!(cluster_number(random), cluster_number(random + 1));
    assert!(cluster_number(u128::MAX) <= CLUSTER_MAX);
}
