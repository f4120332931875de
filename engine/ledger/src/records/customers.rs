//! The wire formats of two reads about customers. One lists who has a *mark* (a label such as `frozen`). The other
//! returns a customer's *totals* (the running sums on which rules set limits).

use rules::limits::NAME_BYTES_MAX;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::transaction::Framed;

/// The number of rows that one `get_marked` looks at.
pub(crate) const MARKED_PAGE_ROWS: usize = 4_096;

/// A name of a rule or a mark in UTF-8, padded with zeros.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Name([u8; NAME_BYTES_MAX]);

impl Name {
    /// Returns the name with this text, or `None` if it is too long.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let mut padded = [0; NAME_BYTES_MAX];
        (padded.get_mut(..text.len())?).copy_from_slice(text.as_bytes());
        Some(Self(padded))
    }

    /// Returns the text, which is empty if it is not UTF-8.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let text = str::from_utf8(&self.0).unwrap_or_default();
        text.trim_end_matches('\0')
    }
}

/// The body of `get_marked`.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct MarkedFilter {
    /// The name of the mark to search for, such as `frozen`.
    pub mark: Name,
    /// The position at which the page begins: 0, or the `next` of the page before.
    pub position: U32,
    /// It is 1 to list owners, and 0 to list accounts.
    pub is_of_owners: u8,
}

impl MarkedFilter {
    /// Returns the filter for one page of the owners or the accounts that have a mark.
    #[must_use]
    pub fn new(mark: Name, is_of_owners: bool, position: u32) -> Self {
        Self {
            mark,
            position: position.into(),
            is_of_owners: is_of_owners.into(),
        }
    }
}

/// The beginning of the reply to `get_marked`. Elements of the type [`Marked`] follow it. Each of its
/// flags is 0 or 1.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct MarkedPage {
    /// The position of the next page, or 0 if this is the last.
    pub next: U32,
    /// 1 if any version of the rules has named the mark.
    pub is_known: u8,
    /// 1 if the version of the rules in force names the mark.
    pub is_in_force: u8,
    /// 1 if there are ledgers in which the caller may not set marks. Their accounts are then
    /// omitted, and so are all owners.
    pub is_partial: u8,
}

/// An account or an owner that has a mark.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct Marked {
    /// The id of the account or of the owner.
    pub id: U128,
    /// The account's ledger, or 0 for an owner.
    pub ledger: U32,
}

/// The body of `get_totals`.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct TotalsFilter {
    /// The id of the account or of the owner.
    pub customer: U128,
    /// The caller's current time. It is needed because an idle group's clock may still be in an earlier
    /// period of a total.
    pub now: U64,
    /// It is 1 for an owner, and 0 for an account.
    pub is_of_owner: u8,
}

impl TotalsFilter {
    /// Returns the filter for the totals of an owner or an account at the time `now`.
    #[must_use]
    pub fn new(customer: u128, is_of_owner: bool, now: u64) -> Self {
        Self {
            customer: customer.into(),
            now: now.into(),
            is_of_owner: is_of_owner.into(),
        }
    }
}

/// One customer's running total for one rule. The reply to `get_totals` is an array of these.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct TotalUsage {
    /// The name of the rule that limits this total.
    pub rule: Name,
    /// The id of the account or of the owner.
    pub customer: U128,
    /// The customer's sum, which includes its open pending transfers.
    pub used: U128,
    /// The most that the rule allows the sum to reach.
    pub most: U128,
    /// The start of the time window whose transfers are in the sum.
    pub since: U64,
    /// The next time at which old transfers stop counting in the sum.
    pub until: U64,
    /// The first of the ledgers whose transfers count in the sum. An owner's sums are stored in that ledger's group.
    pub ledger: U32,
    /// It is 1 if the sum is that of an owner.
    pub is_of_owner: u8,
    /// It is 1 if the sum counts what the customer receives.
    pub is_of_credit: u8,
    /// It is 1 if the client may not read every ledger of the sum, and `used` is then 0.
    pub is_withheld: u8,
}

impl TotalUsage {
    /// Returns how much the customer has used and how much is left, or `None` if the client may not see the sum.
    #[must_use]
    pub fn used_and_left(&self) -> Option<[u128; 2]> {
        let used = self.used.get();
        (self.is_withheld == 0).then(|| [used, self.most.get().saturating_sub(used)])
    }

    /// Returns the total's setting `per`, as it is written in the rules file.
    #[must_use]
    pub const fn per(&self) -> &'static str {
        match (self.is_of_credit, self.is_of_owner) {
            (0, 0) => "account",
            (0, _) => "owner",
            (_, 0) => "credit_account",
            _ => "credit_owner",
        }
    }
}

/// The body of `get_marked`.
pub(crate) type WhoHas<'a> = &'a MarkedFilter;
/// The body of `get_totals`.
pub(crate) type Customer<'a> = &'a TotalsFilter;

impl<'a> Framed<'a> for WhoHas<'a> {
    const ELEMENT_BYTES: usize = size_of::<MarkedFilter>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        let filter = MarkedFilter::ref_from_bytes(body).ok();
        filter.filter(|filter| filter.is_of_owners <= 1)
    }
}

impl<'a> Framed<'a> for Customer<'a> {
    const ELEMENT_BYTES: usize = size_of::<TotalsFilter>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        let filter = TotalsFilter::ref_from_bytes(body).ok();
        filter.filter(|filter| filter.is_of_owner <= 1)
    }
}
