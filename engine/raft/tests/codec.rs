//! The round-trip check for messages and configurations, which the property tests and the fuzz
//! target share.

use raft::membership::Membership;
use raft::wire::{decode, encode};

/// Asserts that bytes which decode as a message or a configuration encode to the same bytes again.
pub(crate) fn check(bytes: &[u8]) {
    if let Ok(message) = decode(bytes) {
        let mut again = Vec::new();
        encode(&message, &mut again);
        assert_eq!(again, bytes);
    }
    if let Ok(membership) = Membership::decode(bytes) {
        let mut again = Vec::new();
        membership.encode(&mut again);
        assert_eq!(again, bytes);
    }
}
