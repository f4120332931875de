//! The wire format of an amendment. An amendment sets or removes a *mark* (a label such as `frozen`) on an account or
//! an owner.
//!
//! It can also be a *count*, which adds an amount that a customer has used elsewhere to one of the rules' running
//! totals.
//!
//! ```text
//! offset  bytes  field
//!      0     16  id            not 0, not 2^128 - 1, not used by a transfer or another change
//!     16     16  account_id    the account, or the owner
//!     32     16  value         the number of a mark's case, or what a count adds
//!     48      4  ledger        the account's ledger, or 0 for an owner
//!     52      4  kind          1 sets a mark, 2 removes it, 3 counts; from level 6 on, 4 sets a mark
//!                              of an owner and 5 removes it
//!     56      8  reserved      0
//!     64     64  name          the mark, or the rule that has the total; UTF-8, padded with zeros
//! ```

use rules::trail::Subject;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::customers::Name;

/// What an amendment does, for each value of its field `kind` from 1 on.
const KINDS: [Subject; 5] = [
    Subject::Mark,
    Subject::Unmark,
    Subject::Count,
    Subject::MarkOwner,
    Subject::UnmarkOwner,
];

/// An event of `amend_accounts`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct Amendment {
    /// The idempotency key, which the client chooses. Amendments and transfers share one id space.
    pub id: U128,
    /// The id of the account or of the owner.
    pub account_id: U128,
    /// For a mark, a case number that only the audit trail keeps. For a count, the value to add to
    /// the total.
    pub value: U128,
    /// The account's ledger, or 0 for an owner.
    pub ledger: U32,
    kind: U32,
    reserved: U64,
    name: Name,
}

const _: () = assert!(size_of::<Amendment>() == 128);

impl Amendment {
    /// Returns an amendment of an account in a ledger, or of an owner. Returns `None` unless the subject is a mark,
    /// its removal or a count, and the name has at most 64 bytes.
    #[must_use]
    pub fn new(
        subject: Subject,
        id: u128,
        (account_id, ledger): (u128, u32),
        name: &str,
        value: u128,
    ) -> Option<Self> {
        Some(Self {
            id: id.into(),
            account_id: account_id.into(),
            value: value.into(),
            ledger: ledger.into(),
            kind: (KINDS.iter().position(|kind| *kind == subject)? as u32 + 1).into(),
            reserved: U64::ZERO,
            name: Name::new(name)?,
        })
    }

    /// Returns whether the amendment removes a mark.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        matches!(
            self.parse(),
            Some((Subject::Unmark | Subject::UnmarkOwner, _))
        )
    }

    /// Returns whether the amendment concerns an owner, so that every group needs it.
    #[must_use]
    pub fn is_of_owner(&self) -> bool {
        matches!(
            self.parse(),
            Some((Subject::MarkOwner | Subject::UnmarkOwner, _))
        )
    }

    /// Returns what the amendment does and the name in it, or `None` if it is malformed.
    #[must_use]
    pub(crate) fn parse(&self) -> Option<(Subject, &str)> {
        let subject = *KINDS.get((self.kind.get() as usize).checked_sub(1)?)?;
        let name = self.name.as_str();
        (self.reserved == 0 && rules::flaws::is_name(name)).then_some((subject, name))
    }
}
