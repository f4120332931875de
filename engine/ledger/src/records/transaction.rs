//! The wire format of two-phase commit, by which a linked chain that spans several groups executes
//! atomically.
//!
//! The coordinator is in the crate `transaction`. It first asks each group to *reserve* its own
//! events of the chain, all or none (the prepare phase). It then asks each group to *resolve* them,
//! which posts or voids them all. The resolution in the deciding group (`first_group`) is the
//! commit point, and the other groups follow it.
//!
//! ```text
//! operation                 request                               reply
//! reserve (204)             Reserve (64 bytes) and events, ...    an Answer (32 bytes) for each
//! resolve (205)             Resolve (48 bytes), ...               an Answer for each
//! open transactions (206)   one OpenFilter (32 bytes)             OpenTransaction (32 bytes), ...
//! ```
//!
//! - A transaction's number is its idempotency key. A repeated request returns the current state
//!   and changes nothing.
//! - Without a [`Context`], or below format level 5, a group stores *reservations*. A reservation is a
//!   pending transfer whose id is derived from the transaction's number. It never expires, and only
//!   `resolve` ends it. Its `pending_id` is the id that the posted transfer will have, and no other
//!   transfer can use that id in the meantime.
//! - Resolving a reserved transaction cannot fail.
//! - A group stores `first_group` and returns it unchanged. That value is interpreted only by coordinators, and by the
//!   *resolvers* that finish abandoned transactions.
//!
//! From format level 5 on, a request with a [`Context`] creates an *intent*, which holds the events
//! without executing them. These rules then apply:
//!
//! - The events may have any flags, and are stored exactly as they were sent.
//! - If an event violates a rule, the state is still "reserved", and the answer has the event's
//!   index and status as the group's *failure*. Such a transaction can only be voided.
//! - A transaction's record applies only to the events for which it was created. Other events under the same number get
//!   [`NUMBER_TAKEN`].
//! - If the result depends on another open transaction, the group answers "busy" with the status
//!   [`HELD`].
//! - If the deciding group (the *decider*) is in another cluster, the chain's first group in the
//!   client's region is the *home group*. The transaction can be aborted there ([`WITHDRAW`]) until its
//!   outcome is delegated to the decider ([`DELEGATE`]), and no post is sent to the decider before
//!   that. A decider that is down therefore blocks only the transactions that were delegated to it.

use xxhash_rust::xxh3::xxh3_64;
use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::limits::EVENTS_MAX;
use crate::records::transfer::Transfer;

/// The number of low bits that are zero in a transaction number. The ids of the transaction's rows
/// use them for the event index and the kind of row.
const NUMBER_BITS: u32 = 19;
/// The bit position of the event index in the id of a transaction's row.
const EVENT_SHIFT: u32 = 6;
/// The bit position of the row's kind in the id of a transaction's row.
const KIND_SHIFT: u32 = 4;

const _: () = assert!(EVENTS_MAX < 1 << (NUMBER_BITS - EVENT_SHIFT));

/// The kinds of rows that a transaction stores under ids derived from its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The group's record of the transaction.
    Record = 0,
    Reservation = 1,
    /// The transfer that voids a reservation.
    Void = 2,
}

/// Returns the transaction number for chain `chain` of a session's request, as it is computed below
/// format level 5.
///
/// A cluster that is restored from a backup reuses such numbers. From level 5 on,
/// `transaction::numbers` computes them in a way that avoids this.
#[must_use]
pub fn number(cluster: u64, session: u32, request: u32, chain: u16) -> u128 {
    let cluster = u128::from(cluster as u32);
    cluster << 96
        | u128::from(session) << 64
        | u128::from(request) << 32
        | u128::from(chain) << NUMBER_BITS
}

/// Returns the id of one of a transaction's rows. `event` is the index among this group's events.
pub(crate) const fn id(number: u128, part: Part, event: usize) -> u128 {
    number | (event as u128) << EVENT_SHIFT | (part as u128) << KIND_SHIFT
}

/// Returns the id of the pending transfer that reserves a group's event with this index.
#[must_use]
pub const fn reservation_id(number: u128, event: usize) -> u128 {
    id(number, Part::Reservation, event)
}

/// Returns the number of the transaction to which a reservation's id belongs.
pub(crate) const fn number_of(reservation: u128) -> u128 {
    reservation >> NUMBER_BITS << NUMBER_BITS
}

/// Returns the index among the group's events of the event to which a reservation's id belongs.
pub(crate) const fn event_index_of(reservation: u128) -> usize {
    ((reservation - number_of(reservation)) >> EVENT_SHIFT) as usize
}

/// Returns the lower 32 bits of the number of the cluster that began a reservation's transaction.
pub(crate) const fn cluster_of(reservation: u128) -> u32 {
    (reservation >> 96) as u32
}

/// Returns whether this id belongs to the first reservation of its transaction in this group.
pub(crate) const fn is_first(reservation: u128) -> bool {
    reservation == id(number_of(reservation), Part::Reservation, 0)
}

/// The header of a request to reserve a group's part of a transaction. The group's events follow
/// it.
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
    /// The transaction's number, whose lowest 19 bits are zero.
    pub number: U128,
    /// The latest timestamp that the client has seen. The reservations get later timestamps. If `after`
    /// is more than a second ahead of the leader's clock, the answer is "busy" or, below format level
    /// 5, the reservations get timestamps before `after`.
    pub after: U64,
    /// The address of the group that decides the transaction's outcome.
    pub first_group: U64,
    /// The number of the group's own events, which follow this header. From format level 5 on, the
    /// upper 16 bits may count transfers for other regions, which follow those; see
    /// [`Self::with_outgoing`].
    pub events: U32,
    /// The bytes of a [`Context`]. Groups below format level 5 ignore them.
    pub reserved: [u8; 28],
}

/// The facts about a whole chain, which each of the chain's groups records. They are all zero if the transaction uses
/// reservations.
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
    /// A hash of all events of the chain, never 0. A request without it has no context.
    pub fingerprint: U64,
    /// The address of the home group (called `gate` in identifiers), which is the chain's first
    /// group in the client's region. It is 0 if the chain stays within one cluster.
    pub gate: U64,
    /// The address of one more group of the chain in another region, or 0.
    pub partner: U64,
    /// A combination of [`Self::GATE`] and the constants after it.
    pub flags: U16,
    /// The number of groups that have events of the transaction. It is set only for a payment between regions and for a
    /// chain that creates accounts in several groups. Otherwise it is 0.
    pub groups: U16,
}

/// The answer of `check_account_ids` for an id that an open intent would create.
pub const ID_INTENDED: u8 = 1;
/// The answer of `check_account_ids` for the id of an account.
pub const ID_EXISTS: u8 = 2;

/// The time at which a chain began to wait is reported in ticks of 2^25 ns, or 34 ms. The count wraps after `TICKS`.
const TICK_BITS: u32 = 25;
const TICKS: u64 = (1 << 10) - 1;

impl Context {
    /// This group is the chain's first group in the client's region (its home group), and another cluster decides the
    /// outcome.
    pub const GATE: u16 = 1;
    /// The group is in the client's region. Below format level 5 such a group refuses the request,
    /// whereas a group in another region falls back to reservations. Only with this flag may events
    /// have flags other than `linked`, because the map of regions grants other regions only the right
    /// to debit.
    pub const AT_HOME: u16 = 1 << 1;
    /// The events are accounts.
    pub const ACCOUNTS: u16 = 1 << 2;
    /// The first event of the client's batch has the flag `imported`, so all events need it.
    pub const IMPORTS: u16 = 1 << 3;
    /// The previous part in the request comes earlier in the client's batch, and must not be overtaken. This part is
    /// therefore answered "busy" if the previous part must wait.
    ///
    /// From format level 6 on, it is also answered "busy" if the previous part was voided or that part's ledger has
    /// moved.
    pub const FOLLOWS: u16 = 1 << 4;

    /// All other groups have reserved, and this one decides. From format level 6 on, this group may then post its
    /// events at once. The flag counts only together with [`Self::AT_HOME`].
    pub const LAST_AGENT: u16 = 1 << 15;

    /// The bits of the flags that [`Self::waiting_since`] sets.
    pub const WAITING: u16 = (TICKS as u16) << 5;

    /// Returns a context that asks the group to add the chain to its accounts' wait queues, as if it had waited since
    /// this timestamp. Bits 5 to 14 of the flags store that time, coarsely and modulo 34 s.
    #[must_use]
    pub fn waiting_since(mut self, timestamp: u64) -> Self {
        self.flags |= (1 + ((timestamp >> TICK_BITS) % TICKS) as u16) << 5;
        self
    }

    /// If the chain asks to join the wait queues, returns the time since which it has waited. That time may come from a
    /// group whose clock is ahead of `now`.
    pub(crate) fn waits_since(&self, now: u64) -> Option<u64> {
        let tick = (u64::from(self.flags.get() >> 5) & TICKS).checked_sub(1)?;
        let latest = (now >> TICK_BITS) + TICKS / 16;
        Some(latest.saturating_sub((latest + TICKS - tick) % TICKS) << TICK_BITS)
    }

    /// Returns whether one of these flags is set.
    #[must_use]
    pub const fn has(&self, flags: u16) -> bool {
        self.flags.get() & flags != 0
    }
}

impl Reserve {
    /// Returns the facts about the whole chain.
    #[must_use]
    pub fn context(&self) -> Context {
        zerocopy::transmute!(self.reserved)
    }

    /// Returns the same request, in which this many transfers for other regions follow the group's own events. The
    /// group checks these transfers against its rules.
    ///
    /// In an answer, they are numbered after the group's own events.
    #[must_use]
    pub fn with_outgoing(mut self, outgoing: u16) -> Self {
        self.events
            .set(self.own_events() as u32 | u32::from(outgoing) << 16);
        self
    }

    pub(crate) fn own_events(&self) -> usize {
        usize::from(self.events.get() as u16)
    }

    /// Returns the same request with these facts about the whole chain.
    #[must_use]
    pub fn with_context(mut self, context: Context) -> Self {
        self.reserved = zerocopy::transmute!(context);
        self
    }
}

/// A request to post or void a group's part of a transaction.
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
    /// The transaction's number.
    pub number: U128,
    /// The latest timestamp that the client has seen; see [`Reserve::after`].
    pub after: U64,
    /// The action: 1 to post, 0 to void, or one of [`TELL`], [`DELEGATE`] and [`WITHDRAW`].
    pub posts: U32,
    /// For a void, the index of the chain's event that failed.
    pub event: U32,
    /// For a void, the status of the event that failed.
    pub status: U32,
    /// Eight bytes with a fingerprint, or zeros if none is given. In a post it identifies the chain
    /// that the deciding group has posted, and in a void the failed event. The next byte has the flags,
    /// and the last three bytes are zero.
    pub reserved: [u8; 12],
}

impl Resolve {
    /// The group records the decision, but adds the intent's rows only at the next request. Rows
    /// can thus keep the order of the client's batch, whichever group decides each chain.
    pub const DEFERS: u8 = 1;
    /// The request resets the intent's age, so that no resolver voids it while its coordinator is
    /// still running. The flag takes effect only with the action [`TELL`].
    pub const RENEWS: u8 = 1 << 1;
    /// The earlier elements of this request come earlier in the client's batch, and must not be
    /// overtaken. This element is deferred if an earlier one is deferred. It is also deferred if an
    /// earlier one was voided with a status other than the requested one, because that chain may be
    /// retried.
    pub const FOLLOWS: u8 = 1 << 2;

    /// Returns the request with exactly these flags. The flags affect only transactions that use intents.
    #[must_use]
    pub const fn with_flags(mut self, flags: u8) -> Self {
        self.reserved[8] = flags;
        self
    }

    /// Returns the request's flags.
    #[must_use]
    pub const fn flags(&self) -> u8 {
        self.reserved[8]
    }

    pub(crate) const fn has(&self, flags: u8) -> bool {
        self.flags() & flags != 0
    }

    /// Returns the request with this fingerprint set. The group then posts only if it reserved the
    /// chain with that fingerprint, and voids otherwise.
    #[must_use]
    pub fn with_fingerprint(mut self, fingerprint: u64) -> Self {
        self.reserved[..8].copy_from_slice(&fingerprint.to_le_bytes());
        self
    }

    /// Returns this void request with the fingerprint of the event at which the chain has failed.
    /// Events of a chain may fail in several groups, but only the group that has this event uses up an
    /// id.
    #[must_use]
    pub fn blaming(self, event: &Transfer) -> Self {
        self.with_fingerprint(hash_of(std::slice::from_ref(event)))
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        U64::read_from_prefix(&self.reserved).map_or(0, |(fingerprint, _)| fingerprint.get())
    }
}

/// Returns the hash of a group's events, which is never 0.
pub(crate) fn hash_of(events: &[Transfer]) -> u64 {
    xxh3_64(events.as_bytes()).max(1)
}

/// A group's reply to a request about a transaction, which reports the transaction's state in that
/// group.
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
    /// The transaction's [`State`], as a number.
    pub state: U32,
    /// The index of the event that failed. It is an index into the group's own events if the state is
    /// `Refused` or `Reserved`, and into the whole chain if the state is `Void`.
    pub event: U32,
    /// The status of the event that failed.
    pub status: U32,
    /// If the transaction was posted, the number of timestamps that this group skips between two
    /// consecutive events, because they belong to other groups. Otherwise it is zero, [`HAS_SIBLINGS`]
    /// or the value that [`Self::is_deferred`] tests.
    pub skipped: U32,
    /// If the transaction was posted, the timestamp of the group's first event. Otherwise it is the
    /// time of the void or of this answer. If an intent was voided because its event failed with
    /// `exists`, it is the timestamp of the existing transfer or account.
    pub timestamp: U64,
    /// A value whose meaning depends on the state. It is zero in all cases but these:
    ///
    /// - For `Reserved`, it is the address of the deciding group that the reservation recorded.
    /// - For `Posted` and `Void`, it is the fingerprint that the other groups need; see [`Resolve::reserved`].
    /// - For `Unknown` in the answer to a [`TELL`], it is the time of the group's last lost row. Only losses that an
    ///   operator has accepted count.
    pub first_group: U64,
}

/// The state of a cross-group transaction in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum State {
    /// The group has no record of the transaction.
    Unknown = 0,
    /// The group has reserved its events, and waits for the decision.
    Reserved = 1,
    /// The transaction has committed, and the group has posted its events.
    Posted = 2,
    /// The transaction has been aborted, and its events will never be posted.
    Void = 3,
    /// One of the group's own events violates a rule, so the transaction will never be posted.
    Refused = 4,
    /// Another transaction holds one of the ids, or a table is full. The request should be retried.
    Busy = 5,
}

impl State {
    /// Converts a number from the wire format to a state. Returns `None` for an unknown number.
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
    /// Returns whether the group has recorded the outcome without applying it; see
    /// [`Resolve::DEFERS`].
    #[must_use]
    pub const fn is_deferred(&self) -> bool {
        self.skipped.get() == u32::MAX
    }

    pub(crate) const fn deferred(mut self) -> Self {
        self.skipped = U32::MAX_VALUE;
        self
    }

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

/// A filter that selects a group's open transactions.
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
    /// Selects only transactions that were reserved before this timestamp.
    pub before: U64,
    /// The maximum number of transactions to return.
    pub limit: U32,
    /// Either zero, or [`BY_GATE`] to list the transactions' home groups.
    pub reserved: U32,
    /// The smallest transaction number to return, for paging.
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
    /// The transaction's number.
    pub number: U128,
    /// The address of the group that decides the transaction's outcome.
    pub first_group: U64,
    /// The timestamp at which this group reserved the transaction.
    pub since: U64,
}

const _: () = assert!(size_of::<Reserve>() == 64 && size_of::<Resolve>() == 48);
const _: () = assert!(size_of::<Answer>() == 32 && size_of::<OpenFilter>() == 32);
const _: () = assert!(size_of::<OpenTransaction>() == 32);

/// The value of [`Answer::skipped`] for a prepared transaction in a group that has taken part in a split.
///
/// It tells a coordinator or a peering port that knows of only one group that there are others, in which the ids must
/// be checked too.
pub const HAS_SIBLINGS: u32 = 1;

/// The value of [`Resolve::posts`] that only returns the state and changes nothing.
pub const TELL: u32 = 2;

/// The value of [`Resolve::posts`] that makes the home group hand the outcome over to the decider. It
/// requires format level 5.
pub const DELEGATE: u32 = 3;

/// The value of [`Resolve::posts`] that makes the home group void the transaction, unless the outcome
/// was delegated to the decider. It requires format level 5. A group that does not know the transaction
/// also voids it, and any other group only returns the state.
pub const WITHDRAW: u32 = 4;

/// The value of [`OpenFilter::reserved`] that lists only transactions whose home group differs from
/// their decider. The results then have the home group in `first_group`.
pub const BY_GATE: u32 = 1;

/// The status of a [`State::Busy`] answer if the result depends on another open transaction. From
/// format level 6 on, if the chain is in a wait queue that is making progress, the answer's `event` is
/// its position there, counted from 1. Otherwise `event` is 0.
pub const HELD: u32 = 1101;

/// The status of a [`State::Refused`] answer if the record under this number is for other events.
pub const NUMBER_TAKEN: u32 = 1102;

/// The status of a void after which the coordinator attempts the chain again. Clients never see it.
pub const RESTARTED: u32 = 1103;

/// The status of a [`State::Busy`] answer if an earlier part must wait; see [`Context::FOLLOWS`].
pub(crate) const QUEUED: u32 = 1104;

/// The status that replaces the real cause of a failure if another region must not learn that cause. It
/// occurs in a void or in the state of a transaction. The group whose event has failed recognises that
/// event by its fingerprint.
pub const CONCEALED: u32 = 1106;

/// The status of an intent whose events need a ledger that has moved to another group. The chain's next
/// attempt is routed by a later version of the directory of ledgers.
pub const MOVED: u32 = 1108;

/// The status of an intent that holds only the ids of its events; see [`crate::id_check::Announcement`].
pub(crate) const ANNOUNCED: u32 = 1109;

/// Parses the body of a `reserve` request into headers with the group's own events. Returns `None` if
/// the body is invalid.
#[must_use]
pub fn reserves(body: &[u8]) -> Option<Vec<(&Reserve, &[Transfer])>> {
    let all = Reserves::parse(body)?.into_iter();
    Some(
        all.map(|(head, events)| (head, &events[..head.own_events()]))
            .collect(),
    )
}

/// Parses the body of a `resolve` request. Returns `None` if the body is invalid, or if it
/// delegates or withdraws a transaction.
#[must_use]
pub fn resolves(body: &[u8]) -> Option<&[Resolve]> {
    Resolves::parse(body).filter(|all| !addresses_a_gate(all))
}

/// Returns true if one of these requests has the action [`DELEGATE`] or [`WITHDRAW`].
pub(crate) fn addresses_a_gate(all: &[Resolve]) -> bool {
    all.iter().any(|one| one.posts.get() > TELL)
}

/// A request body that has its own parser, because it is more than a plain array or filter.
pub(crate) trait Framed<'a>: Sized {
    /// The size in bytes of one element, or of one element's header.
    const ELEMENT_BYTES: usize;

    /// Parses a body; `None` if it is invalid.
    fn parse(body: &'a [u8]) -> Option<Self>;
}

/// The body of `reserve` (204): one header for each transaction, followed by the group's own events and
/// the transfers for other regions.
pub(crate) type Reserves<'a> = Vec<(&'a Reserve, &'a [Transfer])>;
/// The body of `resolve` (205).
pub(crate) type Resolves<'a> = &'a [Resolve];
/// The body of `get_open_transactions` (206).
pub(crate) type Open<'a> = &'a OpenFilter;
/// The body of `close_time` (207): the latest timestamp that the caller has seen.
pub(crate) type Seen<'a> = &'a U64;

impl<'a> Framed<'a> for Reserves<'a> {
    const ELEMENT_BYTES: usize = size_of::<Reserve>();

    fn parse(mut body: &'a [u8]) -> Option<Self> {
        let mut all = Vec::new();
        while !body.is_empty() {
            let (head, rest) = Reserve::ref_from_prefix(body).ok()?;
            let events = head.own_events() + (head.events.get() >> 16) as usize;
            let sound =
                is_number(head.number.get()) && head.own_events() > 0 && events <= EVENTS_MAX;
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

pub(crate) const fn is_number(number: u128) -> bool {
    number != 0 && number_of(number) == number
}
