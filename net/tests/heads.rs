//! Property tests of the parsers of frame heads (the message fields) and certificates.
//!
//! Arbitrary bytes must never cause a panic, and accepted heads must encode to the same bytes
//! again.

use std::cell::Cell;

use net::fuzz::{check_certificate, check_envelope, check_head, check_stream};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::authority::{Authority, Wish};
use crate::world::cases;

/// Generates bytes that are mostly zero or small, because uniformly random bytes would never form a
/// valid head.
fn bytes(len: usize) -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![8 => Just(0u8), 2 => 0..4u8, 1 => any::<u8>()];
    proptest::collection::vec(byte, len)
}

fn any_length() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(any::<u8>(), 0..200)
}

/// Runs `check` on 4,000 inputs, and returns the sum of its results.
fn count_accepted<S: Strategy>(inputs: &S, check: impl Fn(S::Value) -> usize) -> usize {
    let accepted = Cell::new(0);
    let result = TestRunner::new(cases(4000)).run(inputs, |input| {
        accepted.set(accepted.get() + check(input));
        Ok(())
    });
    result.expect("no case fails");
    accepted.get()
}

#[test]
fn accepted_heads_are_canonical() {
    let lengths = prop_oneof![
        bytes(16),
        bytes(32),
        bytes(40),
        bytes(48),
        bytes(64),
        any_length()
    ];
    let accepted = count_accepted(&lengths, |head| check_head(&head));
    assert!(
        accepted > 100,
        "{accepted} heads were accepted: the test reaches what it tests"
    );
}

#[test]
fn accepted_envelopes_are_canonical() {
    // Generate an entry count and entries whose lengths are only sometimes consistent.
    let length = || prop_oneof![4 => Just(0u32), 2 => 1..20u32, 1 => any::<u32>()];
    let entry = (any::<u64>(), length(), length(), 0..3usize);
    let parts = (
        0..4u32,
        proptest::collection::vec(entry, 0..4),
        0..30usize,
        any::<[u8; 32]>(),
    );
    let accepted = count_accepted(&parts, |(count, entries, bulk_len, heartbeat)| {
        let honest = count == 0;
        let mut head = heartbeat.to_vec();
        let count = if honest { entries.len() as u32 } else { count };
        head.extend(count.to_le_bytes());
        head.extend([0; 12]);
        let mut bulk_sum = 0;
        for (group, message_len, entry_bulk_len, blocks) in entries {
            head.extend(group.to_le_bytes());
            head.extend(message_len.to_le_bytes());
            head.extend(entry_bulk_len.to_le_bytes());
            let message_len = if honest {
                message_len as usize % 1000
            } else {
                blocks * 16
            };
            head.extend(vec![7; message_len]);
            head.resize(head.len().next_multiple_of(16), 0);
            bulk_sum += entry_bulk_len as usize % 1000;
        }
        let bulk_len = if honest { bulk_sum } else { bulk_len };
        usize::from(check_envelope(head.into(), vec![9; bulk_len].into()))
    });
    assert!(
        accepted > 100,
        "{accepted} envelopes were accepted: the test reaches what it tests"
    );
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn no_stream_of_frames_panics(
        header in proptest::array::uniform32(prop_oneof![4 => Just(0u8), 1 => any::<u8>()]),
        rest in any_length(),
        cut in 1..80_usize,
    ) {
        // Give the header a valid magic number and checksum, so that the checks of its fields are
        // reached.
        let mut bytes = [0; net::limits::HEADER_BYTES];
        bytes[..32].copy_from_slice(&header);
        bytes[..4].copy_from_slice(&net::frame::MAGIC);
        let sum_at = net::frame::HEADER_CRC_AT;
        let sum = net::checksum::crc(&bytes[..sum_at]);
        bytes[sum_at..].copy_from_slice(&sum.to_le_bytes());
        check_stream(&[&bytes[..], &rest].concat(), cut);
        check_stream(&rest, cut);
    }
}

#[test]
fn any_bytes_in_a_certificate_are_read_or_refused() {
    let (pem, _) = Authority::new("clients").sign(&Wish::holder("client/payments"));
    let good = CertificateDer::from_pem_slice(&pem).expect("a certificate");
    assert!(check_certificate(&good));
    let edit = (any::<proptest::sample::Index>(), any::<u8>());
    let edits = proptest::collection::vec(edit, 1..4);
    let accepted = count_accepted(&edits, |edits| {
        let mut bytes = good.to_vec();
        for (at, byte) in edits {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        usize::from(check_certificate(&bytes))
    });
    // Many altered certificates still parse, because much of a certificate is its key and
    // signature, which only a handshake verifies.
    assert!((1000..4000).contains(&accepted), "{accepted}");
}
