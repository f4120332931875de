//! Client sessions, which remember the last reply to each client so that a repeated request is executed at
//! most once (Raft dissertation, 6.3).
//!
//! The [`table`] of sessions is part of a group's replicated state, so it is in the digest and in the [`snapshot`], and
//! a new leader has it too. [`ExactlyOnce`] adds the table to any state machine. The ledger uses the same table for its
//! own client protocol.
//!
//! A session of [`ExactlyOnce`] needs no log entry of its own, and changes neither the operation nor the
//! payload of a request:
//!
//! 1. A client without a session sets [`WANTS_SESSION`] in the id of its request.
//! 2. If the request is a write, the leader refuses it as "busy", and offers a session number in the reply's index
//!    field. That number is higher than the number of every evicted session.
//! 3. The client sends its requests with [`session_number`]s. The first request that is applied opens the session.
//! 4. A request whose session was evicted is not executed. It is refused as "unavailable", with the
//!    index [`FORGOTTEN`]. Its outcome is unknown unless the client has sent it only once.

mod exactly_once;
pub mod snapshot;
pub mod table;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub use crate::sessions::exactly_once::{ExactlyOnce, exactly_once};

/// The maximum number of clients whose last reply one group remembers. A new session evicts an idle one.
pub const SESSIONS_MAX: usize = 256;

/// The maximum number of client identities, such as certificates or addresses, for which a group remembers the highest
/// evicted session number.
pub(crate) const FLOORS_MAX: usize = 256;

/// The maximum size in bytes of the reply that a session keeps, with its [`Verdict`].
pub const KEPT_BYTES_MAX: usize = 256 * 1024;

/// The bit in a request's id by which its client asks for a session.
pub const WANTS_SESSION: u64 = 1 << 63;

/// The value of a reply's index field if the group no longer remembers the request's session.
pub const FORGOTTEN: u64 = u64::MAX;

/// The bit that marks a request number as belonging to a session of [`ExactlyOnce`].
const IN_SESSION: u64 = 1 << 63;

/// The value that replaces an [`Outcome`] in the table while a request has reserved (claimed) its ids but has not been
/// executed. It is never sent to a client.
pub const CLAIMED: u32 = 6;

/// The trailer of a reply that a session keeps, which says whether and where the request was executed.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct Verdict {
    /// The log index of the entry that executed the request.
    pub index: U64,
    /// The timestamp of that entry, in nanoseconds since the Unix epoch. It is never 0.
    pub time: U64,
    /// The number of the session.
    pub session: U32,
    /// The numeric value of an [`Outcome`].
    pub outcome: U32,
}

/// The outcome of a session's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Outcome {
    /// The request was executed, either now or by an earlier attempt.
    Done = 0,
    /// The session is unknown or was evicted.
    NoSession = 1,
    /// The session has already executed a later request, so no client waits for this one.
    Past = 2,
    /// The client has a newer session.
    Superseded = 3,
}

/// Combines a session's number and a request's number into the `number` of an entry's head.
#[must_use]
pub const fn number(session: u32, request: u32) -> u64 {
    (session as u64) << 32 | request as u64
}

/// Acts as [`number`] for a session of [`ExactlyOnce`], whose requests count from 1.
#[must_use]
pub const fn session_number(session: u32, request: u32) -> u64 {
    IN_SESSION | number(session, request)
}

/// Returns the session and the request in a [`session_number`], or `None` for any other number.
#[inline]
#[must_use]
pub const fn session_and_request(number: u64) -> Option<(u32, u32)> {
    match number & IN_SESSION {
        0 => None,
        _ => Some((((number ^ IN_SESSION) >> 32) as u32, number as u32)),
    }
}
