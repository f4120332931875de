//! The wire format of an amendment, which sets or removes a mark of an account, or adds to one of its
//! totals what the customer has used elsewhere.
//!
//! ```text
//! offset  bytes  field
//!      0     16  id            not 0, not 2^128 - 1, not used by a transfer or another change
//!     16     16  account_id
//!     32     16  value         the number of a mark's case, or what a count adds
//!     48      4  ledger        the account's ledger
//!     52      4  kind          1 sets a mark, 2 removes it, 3 counts
//!     56      8  reserved      0
//!     64     64  name          the mark, or the rule that has the total; UTF-8, padded with zeros
//! ```

use rules::limits::NAME_BYTES_MAX;
use rules::trail::Subject;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The subjects that an amendment may have, in the order of their numbers.
const KINDS: [Subject; 3] = [Subject::Mark, Subject::Unmark, Subject::Count];

/// An event of `amend_accounts`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct Amendment {
    /// The idempotency key, which the client chooses. Amendments and transfers share one id space.
    pub id: U128,
    /// The id of the account.
    pub account_id: U128,
    /// The number of a mark's case, which only the audit trail keeps, or what a count adds.
    pub value: U128,
    /// The account's ledger.
    pub ledger: U32,
    kind: U32,
    reserved: U64,
    name: [u8; NAME_BYTES_MAX],
}

const _: () = assert!(size_of::<Amendment>() == 128);

impl Amendment {
    /// Returns an amendment of an account in a ledger. Returns `None` unless the subject is a mark,
    /// its removal or a count, and the name has at most 64 bytes.
    #[must_use]
    pub fn new(
        subject: Subject,
        id: u128,
        (account_id, ledger): (u128, u32),
        name: &str,
        value: u128,
    ) -> Option<Self> {
        let mut padded = [0; NAME_BYTES_MAX];
        padded
            .get_mut(..name.len())?
            .copy_from_slice(name.as_bytes());
        Some(Self {
            id: id.into(),
            account_id: account_id.into(),
            value: value.into(),
            ledger: ledger.into(),
            kind: (KINDS.iter().position(|kind| *kind == subject)? as u32 + 1).into(),
            reserved: U64::ZERO,
            name: padded,
        })
    }

    /// Returns what the amendment does and the name in it, or `None` if it is malformed.
    #[must_use]
    pub fn parse(&self) -> Option<(Subject, &str)> {
        let subject = *KINDS.get((self.kind.get() as usize).checked_sub(1)?)?;
        let name = std::str::from_utf8(&self.name).ok()?.trim_end_matches('\0');
        (self.reserved == 0 && rules::flaws::is_name(name)).then_some((subject, name))
    }
}
