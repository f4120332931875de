//! The wire format of the reads about payments between regions, which a reconciliation uses.
//!
//! ```text
//! operation                   request                       reply
//! get_posted_payments (218)   one PostedFilter (16 bytes)   PaymentPart (80 bytes), ...
//! lookup_payments (219)       transaction numbers           a PaymentPart for each known one
//! trace_payment (234)         a number or a transfer's id   a PaymentTrace (96 bytes), or nothing
//! ```

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::limits::EVENTS_MAX;
use crate::records::transaction::{Framed, State, number_of};

/// A filter that selects one page of payments, newest first. It lists only payments for which this group has posted its
/// part.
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
pub struct PostedFilter {
    /// Selects only parts that were posted at this timestamp or later.
    pub since: U64,
    /// The value of [`PaymentPart::next_page`] that the previous page ended with, or 0.
    pub page: U64,
}

/// One group's part of a cross-group transaction.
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
pub struct PaymentPart {
    /// The transaction's number. It is 0 in the entry that ends a page if further pages follow.
    pub number: U128,
    /// The address of the group that decides the transaction's outcome.
    pub decider: U64,
    /// The address of the chain's first group in the client's region, or 0.
    pub gate: U64,
    /// The address of one more group of the chain in another region, or 0.
    pub partner: U64,
    /// The hash of the chain's events, or 0.
    pub fingerprint: U64,
    /// The timestamp at which the part was posted or voided or, for an open part, at which it was opened. A part that
    /// was never reserved has no events, and has a timestamp only from format level 5 on.
    pub timestamp: U64,
    /// In the entry that ends a page, the value for [`PostedFilter::page`].
    pub next_page: U64,
    /// The part's [`State`], as a number.
    pub state: U32,
    /// The number of the chain's transfers in this group.
    pub events: U32,
    /// The number of groups that have transfers of the chain. It is 0 below format level 5.
    pub groups: U32,
    reserved: U32,
}

const _: () = assert!(size_of::<PostedFilter>() == 16 && size_of::<PaymentPart>() == 80);

/// One group's part of a cross-group transaction, with the times of its steps.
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
pub struct PaymentTrace {
    /// The part. Its `timestamp` is the time of its latest step.
    pub part: PaymentPart,
    /// The timestamp at which the group reserved the part or last renewed it, or 0 if it never did.
    pub reserved_at: U64,
    /// The status with which the transaction has failed, or 0.
    pub status: U32,
    reserved: U32,
}

impl PaymentPart {
    /// Returns whether the part is in this state.
    #[must_use]
    pub fn is(&self, state: State) -> bool {
        self.state.get() == state as u32
    }

    /// Returns the entry that ends a page. The next page continues with the rows below `next_page`.
    pub(crate) fn end_of_page(next_page: usize) -> Self {
        Self {
            next_page: (next_page as u64).into(),
            ..Self::default()
        }
    }
}

/// The body of `get_posted_payments` (218).
pub(crate) type Since<'a> = &'a PostedFilter;
/// The body of `lookup_payments` (219).
pub(crate) type Numbers<'a> = &'a [U128];

impl<'a> Framed<'a> for Since<'a> {
    const ELEMENT_BYTES: usize = size_of::<PostedFilter>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        PostedFilter::ref_from_bytes(body).ok()
    }
}

impl<'a> Framed<'a> for Numbers<'a> {
    const ELEMENT_BYTES: usize = size_of::<U128>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        let all = <[U128]>::ref_from_bytes(body).ok()?;
        let is_number = |one: &U128| number_of(one.get()) == one.get();
        (all.len() <= EVENTS_MAX && all.iter().all(is_number)).then_some(all)
    }
}
