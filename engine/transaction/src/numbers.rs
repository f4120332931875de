//! Transaction numbers, which are the idempotency keys of cross-group transactions.
//!
//! ```text
//!  127        96 95  94          19 18    0
//! |  cluster    | 1 |  hash        | zeros |
//! ```
//!
//! A request that is retried at any gateway must find its own transactions, and no other request may find them. A
//! counter cannot guarantee that, because a restore winds the counter back and a new cluster starts it again. The
//! number is therefore a hash of the client's random id, the request and the chain's events.
//!
//! The upper 24 bits of the hash depend only on the client and the request. A request's chains are
//! thus neighbours in a group's sorted list of open transactions, which saves most cache misses.
//!
//! Two 76-bit hashes can collide. Groups detect that by the chain's fingerprint, which is an
//! independent hash, and the chain is then retried under its next number.

use ledger::transfer::Transfer;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_128};
use zerocopy::IntoBytes;

use crate::address;
use crate::mutants::{Mutant, is_planted};

/// The bit that marks a hashed number. Below format level 5, transaction numbers came from a session counter, and those
/// numbers never have this bit.
const HASHED: u128 = 1 << 95;
/// The bits of a number that come from the hash.
const HASH_BITS: u128 = (HASHED - 1) >> 19 << 19;
/// The bits of the hash that the first attempts of all chains of one request share.
const REQUEST_BITS: u128 = HASH_BITS >> 71 << 71;

/// Returns the transaction number of a chain's first attempt. `request` packs the session and its request number into
/// one word. `first` is the index of the chain's first event in the request.
#[must_use]
pub fn first<'a>(
    cluster: u64,
    client: u128,
    request: u64,
    first: u16,
    events: impl Iterator<Item = &'a Transfer>,
) -> u128 {
    let (client, fingerprint) = match is_planted(Mutant::NumberFromCounter) {
        true => (0, 0),
        false => (client, fingerprint(events)),
    };
    let words = [
        client as u64,
        (client >> 64) as u64,
        request,
        first.into(),
        fingerprint,
    ];
    let words = words.map(u64::to_le_bytes);
    let shared = xxh3_128(words[..3].as_flattened()) & REQUEST_BITS;
    hashed(cluster as u32, words.as_flattened()) & !REQUEST_BITS | shared
}

pub(crate) const fn is_hashed(number: u128) -> bool {
    number & HASHED != 0
}

/// Returns the number of the attempt after the one with this number.
pub(crate) fn next(number: u128, fingerprint: u64) -> u128 {
    let words = [number as u64, (number >> 64) as u64, fingerprint];
    hashed(
        address::owner(number),
        words.map(u64::to_le_bytes).as_flattened(),
    )
}

/// Returns the id for one attempt to book a counter-entry (the transfer with which a reconciliation offsets one of a
/// transaction's transfers).
///
/// A ledger uses up the id of a transfer that it refuses, so each attempt needs its own id.
pub(crate) fn counter_entry(number: u128, transfer: u128, attempt: u32) -> u128 {
    /// The bits that distinguish a counter-entry's id from the ids of a transaction's own rows. Peering
    /// ports refuse such ids from other regions.
    const KIND: u128 = 3 << 4;
    let words = [number, transfer, attempt.into()].map(u128::to_le_bytes);
    hashed(address::owner(number), words.as_flattened()) | KIND
}

/// Returns the hash of a chain's events, which is never 0.
pub(crate) fn fingerprint<'a>(mut events: impl Iterator<Item = &'a Transfer>) -> u64 {
    let first = events.next().map_or(&[][..], IntoBytes::as_bytes);
    // Most chains have one event, whose hash takes less time than setting up a streaming hash.
    let Some(second) = events.next() else {
        return xxh3_64(first).max(1);
    };
    let mut hash = Xxh3::new();
    hash.update(first);
    hash.update(second.as_bytes());
    events.for_each(|event| hash.update(event.as_bytes()));
    hash.digest().max(1)
}

/// Returns the same hash as [`fingerprint`], but faster, for events that are adjacent in memory.
pub(crate) fn fingerprint_of(events: &[Transfer]) -> u64 {
    xxh3_64(events.as_bytes()).max(1)
}

fn hashed(cluster: u32, bytes: &[u8]) -> u128 {
    u128::from(cluster) << 96 | HASHED | xxh3_128(bytes) & HASH_BITS
}

#[test]
fn a_number_depends_on_everything_that_tells_two_chains_apart() {
    let event = |id: u128| Transfer::new(id, 0, 0);
    let number = |client, request, at, id| first(49, client, request, at, [event(id)].iter());
    let usual = number(7, 1, 0, 5);
    let mut all = vec![
        usual,
        number(8, 1, 0, 5),
        number(7, 2, 0, 5),
        number(7, 1, 1, 5),
        number(7, 1, 0, 6),
        next(usual, 1),
        next(usual, 2),
    ];
    assert!(
        all.iter()
            .all(|one| address::owner(*one) == 49 && one.trailing_zeros() >= 19)
    );
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 7);
    assert_eq!(usual >> 71, number(7, 1, 9, 6) >> 71);
    // Gateways of different versions must compute the same number.
    assert_eq!(usual, 3_937_046_896_056_222_958_181_760_368_640);
}

#[test]
fn a_fingerprint_does_not_depend_on_how_it_is_computed() {
    let events = Vec::from_iter((1..40).map(|id| Transfer::new(id, 1, 1)));
    for count in 0..events.len() {
        let events = &events[..count];
        assert_eq!(fingerprint(events.iter()), fingerprint_of(events));
    }
}
