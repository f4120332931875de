//! The wire format of `get_trial_balance`, which adds up a group's balances at one instant.
//!
//! ```text
//! request   time 8, from 8, ledger 4, limit 4, by_account 1, reserved 7, then the cut's Spans
//! reply     time 8, next 8, then TrialLines
//! ```
//!
//! The pages go through the accounts in the order of their creation, so a page's start position (`from`, `next`) is an
//! account's timestamp.

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::cut::{GroupCut, Span};
use crate::records::transaction::Framed;

/// The maximum number of lines on one page.
pub const LINES_MAX: u32 = 16_000;

/// A trial balance that is read page by page from one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrialBalance {
    /// The instant whose balances are added up. If it lies in the future, the first page lowers it to the time of the
    /// group's last row.
    pub cut: GroupCut,
    /// The ledger, or 0 for all.
    pub ledger: u32,
    /// True if each account gets a line, and false if each code of each ledger gets one.
    pub by_account: bool,
    /// The maximum number of lines on a page.
    pub limit: u32,
    /// The position of the next page, or `None` after the last one.
    pub from: Option<u64>,
}

impl TrialBalance {
    /// Begins a trial balance with pages of the greatest size.
    #[must_use]
    pub const fn new(cut: GroupCut, ledger: u32, by_account: bool) -> Self {
        Self {
            cut,
            ledger,
            by_account,
            limit: LINES_MAX,
            from: Some(0),
        }
    }

    /// Returns the body that asks for the next page, if there is one.
    #[must_use]
    pub fn request(&self) -> Option<Vec<u8>> {
        let head = RequestHead {
            time: self.cut.time.into(),
            from: self.from?.into(),
            ledger: self.ledger.into(),
            limit: self.limit.into(),
            by_account: self.by_account.into(),
            reserved: [0; 7],
        };
        Some([head.as_bytes(), self.cut.late.as_bytes()].concat())
    }

    /// Parses a page, advances to the next one, and returns the page's lines. Returns `None` if the reply is malformed.
    /// The lines are sorted by ledger, code and account.
    ///
    /// A code may have a line on several pages, and a page may be empty although others follow.
    pub fn answered<'a>(&mut self, reply: &'a [u8]) -> Option<&'a [TrialLine]> {
        let (head, lines) = ReplyHead::ref_from_prefix(reply).ok()?;
        let lines = <[TrialLine]>::ref_from_bytes(lines).ok()?;
        self.cut.time = head.time.get();
        self.from = Some(head.next.get()).filter(|next| *next != 0);
        Some(lines)
    }
}

/// The posted balances of one account, or of the accounts with one code: 64 bytes.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct TrialLine {
    /// The account, or 0 in the line of a code.
    pub account_id: U128,
    /// The saturating sum of the debit balances, which are the amounts by which debits exceed credits.
    pub debits: U128,
    /// The saturating sum of the credit balances.
    pub credits: U128,
    /// The accounts' ledger.
    pub ledger: U32,
    /// The accounts' code.
    pub code: U16,
    /// Reserved; always zero.
    pub reserved: [u8; 10],
}

const _: () = assert!(size_of::<TrialLine>() == 64);

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct RequestHead {
    pub(crate) time: U64,
    pub(crate) from: U64,
    pub(crate) ledger: U32,
    limit: U32,
    pub(crate) by_account: u8,
    reserved: [u8; 7],
}

impl RequestHead {
    pub(crate) fn lines_max(&self) -> usize {
        self.limit.get().clamp(1, LINES_MAX) as usize
    }
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct ReplyHead {
    pub(crate) time: U64,
    /// The position of the next page, or 0 if there is none.
    pub(crate) next: U64,
}

/// The body of `get_trial_balance` (178).
#[derive(Debug)]
pub(crate) struct TrialPage<'a> {
    pub(crate) head: &'a RequestHead,
    pub(crate) late: &'a [Span],
}

impl<'a> Framed<'a> for TrialPage<'a> {
    const ELEMENT_BYTES: usize = size_of::<Span>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        let (head, late) = RequestHead::ref_from_prefix(body).ok()?;
        let late = <[Span]>::ref_from_bytes(late).ok()?;
        (head.by_account <= 1 && head.reserved == [0; 7]).then_some(Self { head, late })
    }
}

impl TrialPage<'_> {
    pub(crate) fn reply_bytes_max(&self) -> usize {
        size_of::<ReplyHead>() + self.head.lines_max() * size_of::<TrialLine>()
    }
}
