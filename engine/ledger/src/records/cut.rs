//! The wire format of `get_cut`, with which a reader finds a consistent cut through all groups, and reads the
//! balances at that cut.
//!
//! A cut contains each group's rows up to one time. But each group posts its part of a cross-group chain at a different
//! time. If any group has posted its part by the time of the cut, the cut also contains the chain's later rows in the
//! other groups (the *late parts*). `transaction::cut` finds a cut with these steps:
//!
//! ```text
//! step         after the head           reply
//! candidates   nothing                  the end of the group's rows at the time, then transaction numbers
//! parts        transaction numbers      a Span for each
//! accounts     Spans, then account ids  an Account for each id that the group has
//! ```
//!
//! A reader of the change stream uses three more steps to find the other parts of the transactions on its page:
//!
//! ```text
//! posted       one Span                 the numbers of the transactions that have transfers in it
//! creators     account ids              the numbers of the transactions with chains over groups that created them
//! ended parts  transaction numbers      as for parts, but only after their intents have ended
//! ```

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::limits::EVENTS_MAX;
use crate::records::transaction::Framed;

/// The most transaction numbers in a list of candidates. A list of this length may be incomplete.
pub const CANDIDATES_MAX: usize = 50_000;

const CANDIDATES: u32 = 0;
const PARTS: u32 = 1;
const ACCOUNTS: u32 = 2;
const POSTED: u32 = 3;
const ENDED_PARTS: u32 = 4;
const CREATORS: u32 = 5;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Head {
    time: U64,
    step: U32,
    spans: U32,
}

fn body(step: u32, time: u64, spans: &[Span], numbers: &[u128]) -> Vec<u8> {
    let head = Head {
        time: time.into(),
        step: step.into(),
        spans: (spans.len() as u32).into(),
    };
    let numbers = Vec::from_iter(numbers.iter().copied().map(U128::new));
    [head.as_bytes(), spans.as_bytes(), numbers.as_bytes()].concat()
}

/// Returns the body that asks for the *candidates*: the transactions that this group may commit after `time`, although
/// another group may have committed them before `time`.
///
/// If `time` is 0, it asks only for the group's last timestamp, and for the timestamp of its last transfer or expiry.
#[must_use]
pub fn candidates(time: u64) -> Vec<u8> {
    body(CANDIDATES, time, &[], &[])
}

/// Returns the body that asks when a group has posted these transactions.
#[must_use]
pub fn parts(numbers: &[u128]) -> Vec<u8> {
    body(PARTS, 0, &[], numbers)
}

/// Returns a request like [`parts`]. If it is linearizable, the group answers only when the transactions have ended,
/// except for those that involve another region.
#[must_use]
pub fn ended_parts(numbers: &[u128]) -> Vec<u8> {
    body(ENDED_PARTS, 0, &[], numbers)
}

/// Returns the body that asks which transactions have posted transfers with timestamps in this span.
#[must_use]
pub fn posted(span: Span) -> Vec<u8> {
    body(POSTED, 0, &[span], &[])
}

/// Returns the body that asks which transactions have created these accounts. Only transactions with a chain that spans
/// several groups are reported.
///
/// The accounts must be in the order of their creation.
#[must_use]
pub fn creators(accounts: &[u128]) -> Vec<u8> {
    body(CREATORS, 0, &[], accounts)
}

/// The timestamps of the rows that one transaction has added to a group.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Span {
    /// The timestamp of the first row.
    pub first: U64,
    /// The timestamp of the last row.
    pub last: U64,
}

impl Span {
    /// The answer for a transaction that adds no rows to the group.
    pub const NONE: Self = Self::new(0, 0);
    /// The answer for a transaction whose intent may still be posted.
    pub const OPEN: Self = Self::new(u64::MAX, u64::MAX);

    /// Returns the span from `first` to `last`, inclusive.
    #[must_use]
    pub const fn new(first: u64, last: u64) -> Self {
        Self {
            first: U64::new(first),
            last: U64::new(last),
        }
    }

    /// Returns whether one of these spans contains the timestamp. The spans must be in ascending order.
    #[must_use]
    pub fn any_has(spans: &[Self], timestamp: u64) -> bool {
        let at = spans.partition_point(|span| span.last < timestamp);
        spans.get(at).is_some_and(|span| span.first <= timestamp)
    }
}

/// The rows of one group that belong to a cut.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCut {
    /// All rows up to this timestamp belong to the cut.
    pub time: u64,
    /// The timestamps of the later rows that belong to the cut too, because another group had committed their
    /// transactions by `time`. They are in ascending order.
    pub late: Vec<Span>,
}

impl GroupCut {
    /// Returns the body that asks for these accounts as they are at the cut.
    #[must_use]
    pub fn accounts(&self, ids: &[u128]) -> Vec<u8> {
        body(ACCOUNTS, self.time, &self.late, ids)
    }

    /// Returns an upper bound on the timestamps of the cut's rows.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.late.last().map_or(self.time, |span| span.last.get())
    }

    /// Returns whether the row with this timestamp belongs to the cut.
    #[must_use]
    pub fn has(&self, timestamp: u64) -> bool {
        timestamp <= self.time || Span::any_has(&self.late, timestamp)
    }
}

/// The body of `get_cut` (217).
#[derive(Debug)]
pub(crate) enum CutStep<'a> {
    Candidates(u64),
    Parts(&'a [U128]),
    EndedParts(&'a [U128]),
    Posted(Span),
    Creators(&'a [U128]),
    Accounts(u64, &'a [Span], &'a [U128]),
}

impl<'a> Framed<'a> for CutStep<'a> {
    const ELEMENT_BYTES: usize = size_of::<Head>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        let (head, rest) = Head::ref_from_prefix(body).ok()?;
        let (spans, rest) =
            <[Span]>::ref_from_prefix_with_elems(rest, head.spans.get() as usize).ok()?;
        let numbers = <[U128]>::ref_from_bytes(rest).ok()?;
        match (head.step.get(), spans, numbers) {
            _ if numbers.len() > EVENTS_MAX => None,
            (CANDIDATES, [], []) => Some(Self::Candidates(head.time.get())),
            (PARTS, [], _) => Some(Self::Parts(numbers)),
            (ENDED_PARTS, [], _) => Some(Self::EndedParts(numbers)),
            (POSTED, [span], []) => Some(Self::Posted(*span)),
            (CREATORS, [], _) => Some(Self::Creators(numbers)),
            (ACCOUNTS, ..) => Some(Self::Accounts(head.time.get(), spans, numbers)),
            _ => None,
        }
    }
}

impl CutStep<'_> {
    pub(crate) const fn reply_bytes_max(&self) -> usize {
        match self {
            Self::Candidates(0) => 2 * size_of::<U128>(),
            Self::Candidates(_) => (1 + CANDIDATES_MAX) * size_of::<U128>(),
            Self::Parts(numbers) | Self::EndedParts(numbers) => numbers.len() * size_of::<Span>(),
            Self::Posted(_) => EVENTS_MAX * size_of::<U128>(),
            Self::Creators(ids) => size_of_val(*ids),
            Self::Accounts(_, _, ids) => ids.len() * size_of::<crate::records::account::Account>(),
        }
    }
}
