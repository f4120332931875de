//! The wire format of the check that keeps a transfer's id unique in a cluster with several groups.
//!
//! A write first makes its ids visible in its own group: its session *claims* them, or a prepared transaction or an
//! [`Announcement`] holds them. The other groups are then asked about these ids, and the write is executed only after
//! they have answered. If two writes race for an id, at least one of them therefore sees the other.
//!
//! ```text
//! operation                  request                                reply
//! claim (180, 181)           one batch of ascending ids             a session's verdict
//! revoke claims (182)        as for check_transfer_ids              nothing
//! check_transfer_ids (183)   two counts, ids,   accounts, holds     the suspicious ones among them
//! examine_transfers (184)    transfers                              a Finding for each
//! examine_accounts (187)     accounts                               a Finding for each
//! announce_ids (188)         an Announcement                        an Answer
//! examine_credit_limits (189)  changes of credit limits             a Finding for each
//! ```

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::limits::EVENTS_MAX;
use crate::records::pieces::is_piece;
use crate::records::transfer::Transfer;

/// The operation by which a session claims the ids of its next request.
pub const CLAIM_IDS: u8 = 180;
/// Acts as [`CLAIM_IDS`], with the session's client identity after the body.
pub const CLAIM_IDS_TOLD: u8 = 181;
/// The operation that ends every claim on one of the given ids.
pub const REVOKE_CLAIMS: u8 = 182;

/// The maximum number of elements in a [`question`].
pub const QUESTION_MAX: usize = 1 + 3 * EVENTS_MAX;

/// The maximum number of elements in an encoded [`Announcement`].
pub const ANNOUNCEMENT_MAX: usize = 2 + EVENTS_MAX;

/// The size of the body of `set_unique_ids`.
pub const SETTING_BYTES: usize = 1;

/// Returns whether an operation belongs to the id check. These operations change no row of the ledger.
#[must_use]
pub const fn is_check(operation: u8) -> bool {
    matches!(operation, CLAIM_IDS..=184 | 187..=189)
}

/// The setting that says which transfers have their ids checked against all groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum UniqueIds {
    /// The ids of all transfers are checked.
    #[default]
    All = 0,
    /// Only the ids in requests with details are checked. That includes every transfer whose id the client derives from
    /// a name.
    Names = 1,
}

impl UniqueIds {
    /// Returns the setting that is encoded as these bytes.
    #[must_use]
    pub const fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0] => Some(Self::All),
            [1] => Some(Self::Names),
            _ => None,
        }
    }

    /// Returns whether the ids of a write with these events must be checked.
    #[must_use]
    pub fn covers(self, events: &[Transfer]) -> bool {
        match self {
            Self::All => !events.is_empty(),
            Self::Names => events.iter().any(is_piece),
        }
    }
}

/// What one group knows about an event that may belong to another group.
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
pub struct Finding {
    /// The timestamp of the record that has the event's id, if `id_status` is `exists`.
    pub timestamp: U64,
    /// The status that the event gets here because its id is used. It is
    /// [`HELD`](crate::transaction::HELD) if an intent has the id, and 0 if the id is free.
    pub id_status: U32,
    /// The result of comparing a post or a void with its pending transfer, which is `created` if they match. It is 0 if
    /// this group does not have that transfer.
    pub pending_status: U32,
    /// The ledgers of the debit account and of the credit account, each 0 if the group lacks that account. The account
    /// of a credit limit counts as the debit account.
    pub ledgers: [U32; 2],
}

/// A request that makes a transaction's deciding group lock the transaction's ids until the group is asked to prepare
/// the events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The transaction's number.
    pub number: u128,
    /// The hash of all events of the transaction.
    pub fingerprint: u64,
    /// The address of the deciding group.
    pub decider: u64,
    /// The ids of that group's events.
    pub ids: Vec<u128>,
}

impl Announcement {
    /// Returns the body of `announce_ids`.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let facts = u128::from(self.decider) << 64 | u128::from(self.fingerprint);
        let all = [self.number, facts]
            .into_iter()
            .chain(self.ids.iter().copied());
        Vec::from_iter(all.map(u128::to_le_bytes)).into_flattened()
    }

    /// Decodes a body, and drops the id 0, which no transfer can have. Returns `None` if the body has no header.
    pub(crate) fn decode(body: &[U128]) -> Option<Self> {
        let ([number, facts], ids) = body.split_first_chunk::<2>()?;
        let mut ids = Vec::from_iter(ids.iter().map(|id| id.get()));
        ids.retain(|id| *id != 0);
        let announcement = Self {
            number: number.get(),
            fingerprint: facts.get() as u64,
            decider: (facts.get() >> 64) as u64,
            ids,
        };
        (announcement.fingerprint != 0).then_some(announcement)
    }
}

/// Returns the body of `check_transfer_ids`.
///
/// The group answers with three lists: the `ids` that are used or that a prepared transaction holds, the `accounts`
/// that the group lacks, and the `holds` that are not open in the group. The `ids` must be in ascending order.
#[must_use]
pub fn question(ids: &[u128], accounts: &[u128], holds: &[u128]) -> Vec<u8> {
    let counts = ids.len() as u128 | (accounts.len() as u128) << 32;
    let mut body = Vec::with_capacity(16 * (1 + ids.len() + accounts.len() + holds.len()));
    for element in [&[counts], ids, accounts, holds].into_iter().flatten() {
        body.extend_from_slice(&element.to_le_bytes());
    }
    body
}

/// Returns the ids, the accounts and the holds of a [`question`]. A count that exceeds the body's length is clamped.
#[must_use]
pub fn lists_of(question: &[u8]) -> [&[U128]; 3] {
    let elements = <[U128]>::ref_from_bytes(question).unwrap_or_default();
    let Some((counts, rest)) = elements.split_first() else {
        return [&[]; 3];
    };
    let count = |shift: u32| (counts.get() >> shift) as u32 as usize;
    let (ids, rest) = rest.split_at(count(0).min(rest.len()));
    let (accounts, holds) = rest.split_at(count(32).min(rest.len()));
    [ids, accounts, holds]
}

#[test]
fn every_body_splits_into_three_lists_and_a_question_into_its_own() {
    use crate::records::transaction::hash_of;
    let body = question(&[1, 2], &[3], &[4, 5, 6]);
    let lists = lists_of(&body).map(|list| Vec::from_iter(list.iter().map(|id| id.get())));
    assert_eq!(lists, [vec![1, 2], vec![3], vec![4, 5, 6]]);
    for seed in 0..2_000 {
        let random = hash_of(&[Transfer::new(seed, 1, 1)]);
        let mut body = body[..random as usize % (body.len() + 1)].to_vec();
        if let Some(byte) = body.get_mut((random >> 8) as usize % 8) {
            *byte = (random >> 16) as u8;
        }
        let elements: usize = lists_of(&body).iter().map(|list| list.len()).sum();
        let whole = usize::from(body.len().is_multiple_of(16)) * (body.len() / 16);
        assert_eq!(elements, whole.saturating_sub(1), "seed {seed}");
    }
}
