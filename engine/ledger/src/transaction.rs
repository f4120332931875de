//! Chains whose events belong to several groups: the requests to a group, and its answers.
//!
//! The crate `transaction` carries out such a chain. It has each group *reserve* its own events, all or none, and then
//! *resolve* them: post or void them all. The resolution of the chain's *first group* is the decision; the others follow
//! it.
//!
//! ```text
//! reserve (204), any number of:        resolve (205), any number of [`Resolve`], 48 bytes each
//!   [`Reserve`], 64 bytes
//!   its own events, 128 bytes each     open transactions (206, a read): one [`OpenFilter`], 32 bytes
//! answer: an [`Answer`] of 32 bytes for each; of 206: [`OpenTransaction`], 32 bytes each
//! ```
//!
//! - A transaction has a number; a repeated request gets its present state, and nothing happens twice.
//! - A reservation is a pending transfer with an id made of the number. It never expires, only `resolve` ends it, and its
//!   `pending_id` is the id of the transfer that it becomes. That id is taken from then on.
//! - Resolving cannot fail.
//! - `first_group` is returned unchanged; only the clients know which group it means.
//!
//! From level 5 on a reservation also carries a [`Context`], and these rules apply:
//!
//! - A record answers only for the events that it was made for. Other events get [`NUMBER_TAKEN`].
//! - A group that is busy because another transaction holds an id says so with [`HELD`].
//! - If another cluster decides, the first group is the *gate*. The transaction can be withdrawn
//!   there ([`WITHDRAW`]) until it is delegated to the decider ([`DELEGATE`]), and nobody asks the
//!   decider to post before that. So a decider that is down holds only what was delegated to it.

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::limits::EVENTS_MAX;
use crate::transfer::Transfer;

/// Bits of a number that are zero: ids of its rows stand there.
const NUMBER_BITS: u32 = 19;
/// Where the number of an event begins in an id.
const EVENT_SHIFT: u32 = 6;
/// Where the kind of a row begins in an id.
const KIND_SHIFT: u32 = 4;

const _: () = assert!(EVENTS_MAX < 1 << (NUMBER_BITS - EVENT_SHIFT));

/// What a row of a transaction is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The group's record of it.
    Record = 0,
    Reservation = 1,
    /// What voids a reservation.
    Void = 2,
}

/// The number of the transaction that is chain `chain` of a session's request, below level 5. A
/// cluster that is restored gives such numbers again; see `transaction::numbers` for those of level 5.
#[must_use]
pub fn number(cluster: u64, session: u32, request: u32, chain: u16) -> u128 {
    let cluster = u128::from(cluster as u32);
    cluster << 96
        | u128::from(session) << 64
        | u128::from(request) << 32
        | u128::from(chain) << NUMBER_BITS
}

/// The id of a row of a transaction.
pub(crate) const fn id(number: u128, part: Part, event: usize) -> u128 {
    number | (event as u128) << EVENT_SHIFT | (part as u128) << KIND_SHIFT
}

/// The transaction that a reservation belongs to.
pub(crate) const fn number_of(reservation: u128) -> u128 {
    reservation >> NUMBER_BITS << NUMBER_BITS
}

/// The lower half of the number of the cluster that began a reservation's transaction.
pub(crate) const fn cluster_of(reservation: u128) -> u32 {
    (reservation >> 96) as u32
}

/// Is it the first reservation of its transaction?
pub(crate) const fn is_first(reservation: u128) -> bool {
    reservation == id(number_of(reservation), Part::Reservation, 0)
}

/// Requests the group's part of a transaction; its events follow.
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
pub struct Reserve {
    /// The transaction; its lowest 19 bits are zero.
    pub number: U128,
    /// The latest time that the client has seen: the reservations are later.
    pub after: U64,
    /// The group that decides.
    pub first_group: U64,
    /// Events that follow.
    pub events: U32,
    /// A [`Context`]; groups below level 5 ignore it.
    pub reserved: [u8; 28],
}

/// The facts about a whole chain that each of its groups records. Older versions send zeros.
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
pub struct Context {
    /// A hash of all events of the chain, never 0.
    pub fingerprint: U64,
    /// The address of the chain's first group in the client's region; 0 if the chain stays in one
    /// cluster.
    pub gate: U64,
    /// The address of one more group of the chain in another region, or 0.
    pub partner: U64,
    /// 1 if this group is the gate and another cluster decides.
    pub is_gate: U32,
}

impl Reserve {
    /// Returns the facts about the whole chain.
    #[must_use]
    pub fn context(&self) -> Context {
        zerocopy::transmute!(self.reserved)
    }

    /// Returns the same request with these facts about the whole chain.
    #[must_use]
    pub fn with_context(mut self, context: Context) -> Self {
        self.reserved = zerocopy::transmute!(context);
        self
    }
}

/// Ends the group's part of a transaction.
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
pub struct Resolve {
    /// The transaction.
    pub number: U128,
    /// See [`Reserve::after`].
    pub after: U64,
    /// 1 posts and 0 voids; see also [`TELL`], [`DELEGATE`] and [`WITHDRAW`].
    pub posts: U32,
    /// Void: the event of the chain that broke it.
    pub event: U32,
    /// Void: that event's status.
    pub status: U32,
    /// The fingerprint of the chain that the decider has posted, or zeros; then four zeros.
    pub reserved: [u8; 12],
}

impl Resolve {
    /// Returns the same request, which posts only the chain with this fingerprint and voids another.
    #[must_use]
    pub fn with_fingerprint(mut self, fingerprint: u64) -> Self {
        self.reserved[..8].copy_from_slice(&fingerprint.to_le_bytes());
        self
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        U64::read_from_prefix(&self.reserved).map_or(0, |(fingerprint, _)| fingerprint.get())
    }
}

/// What became of a transaction in this group.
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
pub struct Answer {
    /// A [`State`].
    pub state: U32,
    /// Refused: which of the group's own events broke it. Void: which event of the chain.
    pub event: U32,
    /// That event's status.
    pub status: U32,
    /// Posted: the nanoseconds left out between the timestamps of two own events. Else zero.
    pub skipped: U32,
    /// Posted: the timestamp of the first own event. Else the moment of the answer.
    pub timestamp: U64,
    /// Reserved: the group that decides, as the reservation has it. Posted: the chain's
    /// fingerprint, if it has one. Else zero.
    pub first_group: U64,
}

/// Where a transaction stands in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum State {
    /// The group never got a request to reserve it, or could not.
    Unknown = 0,
    /// Its own events are reserved.
    Reserved = 1,
    /// They happened.
    Posted = 2,
    /// They will never happen.
    Void = 3,
    /// One of its own events breaks a rule: they will never happen.
    Refused = 4,
    /// An id is reserved by another transaction, or a table is full: try again.
    Busy = 5,
}

impl State {
    /// The state of a number on the wire.
    #[must_use]
    pub const fn from_number(number: u32) -> Option<Self> {
        Some(match number {
            0 => Self::Unknown,
            1 => Self::Reserved,
            2 => Self::Posted,
            3 => Self::Void,
            4 => Self::Refused,
            5 => Self::Busy,
            _ => return None,
        })
    }
}

impl Answer {
    pub(crate) fn new(state: State, timestamp: u64) -> Self {
        Self {
            state: (state as u32).into(),
            timestamp: timestamp.into(),
            ..Self::default()
        }
    }

    pub(crate) fn because(mut self, event: u32, status: u32) -> Self {
        (self.event, self.status) = (event.into(), status.into());
        self
    }
}

/// Selects open transactions.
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
pub struct OpenFilter {
    /// Those that were reserved before.
    pub before: U64,
    /// At most so many.
    pub limit: U32,
    /// Zero, or [`BY_GATE`].
    pub reserved: U32,
    /// From this number on.
    pub from: U128,
}

/// An unresolved transaction of this group.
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
pub struct OpenTransaction {
    /// The transaction.
    pub number: U128,
    /// The group that decides.
    pub first_group: U64,
    /// When it was reserved here.
    pub since: U64,
}

const _: () = assert!(size_of::<Reserve>() == 64 && size_of::<Resolve>() == 48);
const _: () = assert!(size_of::<Answer>() == 32 && size_of::<OpenFilter>() == 32);
const _: () = assert!(size_of::<OpenTransaction>() == 32);

/// In [`Resolve::posts`]: change nothing, only return the state.
pub const TELL: u32 = 2;

/// In [`Resolve::posts`], from level 5 on: the gate leaves the outcome to the decider from now on.
pub const DELEGATE: u32 = 3;

/// In [`Resolve::posts`], from level 5 on: the gate voids the transaction unless it was delegated.
/// A group that does not know the transaction voids it too, and any other only returns the state.
pub const WITHDRAW: u32 = 4;

/// In [`OpenFilter::reserved`]: lists only transactions that have a gate besides their decider, with
/// the gate in place of the decider.
pub const BY_GATE: u32 = 1;

/// The status of a [`State::Busy`] answer if another open transaction holds one of the ids.
pub const HELD: u32 = 1101;

/// The status of a [`State::Refused`] answer if the record under this number is for other events.
pub const NUMBER_TAKEN: u32 = 1102;

/// The reservations in a body, each with its events; `None` if the body is invalid.
#[must_use]
pub fn reserves(body: &[u8]) -> Option<Vec<(&Reserve, &[Transfer])>> {
    Reserves::parse(body)
}

/// The resolutions in a body; `None` if the body is invalid, or has a request that is only for a gate.
#[must_use]
pub fn resolves(body: &[u8]) -> Option<&[Resolve]> {
    Resolves::parse(body).filter(|all| !addresses_a_gate(all))
}

/// Returns true if one of these requests delegates or withdraws.
pub(crate) fn addresses_a_gate(all: &[Resolve]) -> bool {
    all.iter().any(|one| one.posts.get() > TELL)
}

/// A body that is no plain array.
pub(crate) trait Framed<'a>: Sized {
    /// Bytes of an element.
    const ELEMENT_BYTES: usize;

    /// Parses a body; `None` if it is invalid.
    fn parse(body: &'a [u8]) -> Option<Self>;
}

/// The body of 204: reservations, each with its own events.
pub(crate) type Reserves<'a> = Vec<(&'a Reserve, &'a [Transfer])>;
/// The body of 205.
pub(crate) type Resolves<'a> = &'a [Resolve];
/// The body of 206.
pub(crate) type Open<'a> = &'a OpenFilter;
/// The body of 207: the latest timestamp that the caller has seen.
pub(crate) type Seen<'a> = &'a U64;

impl<'a> Framed<'a> for Reserves<'a> {
    const ELEMENT_BYTES: usize = size_of::<Reserve>();

    fn parse(mut body: &'a [u8]) -> Option<Self> {
        let mut all = Vec::new();
        while !body.is_empty() {
            let (head, rest) = Reserve::ref_from_prefix(body).ok()?;
            let events = head.events.get() as usize;
            let sound = is_number(head.number.get()) && (1..=EVENTS_MAX).contains(&events);
            if !sound {
                return None;
            }
            let (own, rest) = <[Transfer]>::ref_from_prefix_with_elems(rest, events).ok()?;
            all.push((head, own));
            body = rest;
        }
        (!all.is_empty()).then_some(all)
    }
}

impl<'a> Framed<'a> for Resolves<'a> {
    const ELEMENT_BYTES: usize = size_of::<Resolve>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        let all = <[Resolve]>::ref_from_bytes(body).ok()?;
        let sound = |one: &Resolve| is_number(one.number.get()) && one.posts.get() <= WITHDRAW;
        (!all.is_empty() && all.len() <= EVENTS_MAX && all.iter().all(sound)).then_some(all)
    }
}

impl<'a> Framed<'a> for Open<'a> {
    const ELEMENT_BYTES: usize = size_of::<OpenFilter>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        OpenFilter::ref_from_bytes(body).ok()
    }
}

impl<'a> Framed<'a> for Seen<'a> {
    const ELEMENT_BYTES: usize = size_of::<U64>();

    fn parse(body: &'a [u8]) -> Option<Self> {
        U64::ref_from_bytes(body).ok()
    }
}

const fn is_number(number: u128) -> bool {
    number != 0 && number_of(number) == number
}
