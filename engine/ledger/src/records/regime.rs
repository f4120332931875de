//! The wire formats of the requests that read a group's versions of the rules and its audit trail.

use rules::trail::{Hash, Subject};
use xxhash_rust::xxh3::xxh3_128_with_seed;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::transaction::Framed;

/// Once a reply of `get_trail` has this many bytes, no further record is added.
pub(crate) const TRAIL_PAGE_BYTES: usize = 64 << 10;

/// The beginning of the reply to `get_rules`. The record of the requested version follows it.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct RulesState {
    /// The number of the version that is in force, or 0.
    pub in_force: U64,
    /// The number of the newest version, or 0. It waits for its activation time unless it is in force.
    pub newest: U64,
    /// The hash that the approvers of the newest version have signed.
    pub newest_hash: Hash,
    /// The position of the newest record of the audit trail, or 0.
    pub trail_position: U64,
    /// The hash of that record.
    pub trail_hash: Hash,
}

impl RulesState {
    /// The body of `get_rules` that requests the active policy and then the policy that awaits activation. In the
    /// reply, a four-byte length precedes each.
    ///
    /// Both are in memory, whereas the audit records of their versions may be in old history.
    pub const ACTIVE_POLICIES: u64 = 1 << 63;
}

/// The whole reply to `get_rules` or `get_trail` if the requested record is lost, and an operator has accepted the
/// loss.
pub const RECORD_LOST: &[u8] = &[0];

/// The body of `get_trail`, which returns records from the newest to the oldest.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct TrailFilter {
    /// The position of the first record to return, or 0 for the group's newest.
    pub position: U64,
    /// The maximum number of records.
    pub limit: U32,
    reserved: U32,
}

impl TrailFilter {
    /// Returns the filter for as many records as fit into a reply, from this position on.
    #[must_use]
    pub fn from_position(position: u64) -> Self {
        Self {
            position: position.into(),
            limit: U32::MAX_VALUE,
            reserved: U32::ZERO,
        }
    }
}

/// Returns the id under which the audit record of a refusal is found. For a refused transfer, this is the transfer's
/// own id, which can never be used again.
///
/// For any other event it is a hash of the event's id, because that id stays usable or belongs to another table or
/// region.
pub(crate) fn refusal_key(subject: Subject, id: u128) -> u128 {
    let seed = match subject {
        Subject::Transfer | Subject::Resolution => return id,
        Subject::Outgoing => 1,
        Subject::Account | Subject::Attachment | Subject::Definition => 2,
        Subject::Closing | Subject::Reopening => 2,
        _ => 3,
    };
    // The lowest bits 01 keep the key apart from the ids of a transaction's rows, which end in four
    // zero bits, and from the invalid id 2^128 - 1.
    xxh3_128_with_seed(&id.to_le_bytes(), seed) & !3 | 1
}

/// [`refusal_key`] can derive several keys from one id. This list has one subject for each of those keys.
pub(crate) const KEYED_SUBJECTS: [Subject; 4] = [
    Subject::Transfer,
    Subject::Outgoing,
    Subject::Account,
    Subject::CreditLimit,
];

/// The body of `put_rules` and `adopt_rules`, which is the encoding of a version.
pub(crate) type Signed<'a> = &'a [u8];
/// The body of `get_rules`. It requests the oldest version with at least this number, or no version if
/// it is 0.
pub(crate) type VersionNumber<'a> = &'a U64;
/// The body of `get_trail`.
pub(crate) type Trail<'a> = &'a TrailFilter;
/// The body of `get_refusals`, which is the id of one event.
pub(crate) type EventId<'a> = &'a U128;

impl<'a> Framed<'a> for Signed<'a> {
    const ELEMENT_BYTES: usize = 1;

    fn parse(body: &'a [u8]) -> Option<Self> {
        (!body.is_empty()).then_some(body)
    }
}

impl<'a> Framed<'a> for Trail<'a> {
    const ELEMENT_BYTES: usize = size_of::<TrailFilter>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        let filter = TrailFilter::ref_from_bytes(body).ok()?;
        (filter.reserved == 0).then_some(filter)
    }
}

impl<'a> Framed<'a> for EventId<'a> {
    const ELEMENT_BYTES: usize = size_of::<U128>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        U128::ref_from_bytes(body).ok()
    }
}
