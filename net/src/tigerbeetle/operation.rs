//! TigerBeetle's operation codes, the sizes of their events and results, and how many fit into a
//! message.
//!
//! This module knows only the layout of the bodies, not what the operations do.

/// The maximum size of a message in bytes, including its header.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The maximum size of a message's body in bytes.
pub const BODY_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 256;

/// The operation that opens a client's session.
pub const REGISTER: u8 = 2;
/// The lowest code of a ledger operation. Lower codes belong to the replication protocol.
pub(crate) const FIRST: u8 = 128;
/// The operation that returns the changes since a timestamp. It is the only ledger operation whose body is not a list
/// of batches.
pub const GET_CHANGE_EVENTS: u8 = 137;
/// The operation that looks up accounts by id.
pub const LOOKUP_ACCOUNTS: u8 = 140;
/// The operation that looks up transfers by id.
pub const LOOKUP_TRANSFERS: u8 = 141;
/// The operation that returns the transfers of an account.
pub const GET_ACCOUNT_TRANSFERS: u8 = 142;
/// The operation that returns the historical balances of an account.
pub const GET_ACCOUNT_BALANCES: u8 = 143;
/// The operation that finds accounts by the values of their fields.
pub const QUERY_ACCOUNTS: u8 = 144;
/// The operation that finds transfers by the values of their fields.
pub const QUERY_TRANSFERS: u8 = 145;
/// The operation that creates accounts.
pub const CREATE_ACCOUNTS: u8 = 146;
/// The operation that creates transfers.
pub const CREATE_TRANSFERS: u8 = 147;

/// The size in bytes of the body of a REGISTER request.
pub const REGISTER_BYTES: usize = 256;
/// The size in bytes of the body of the reply to REGISTER, which contains the size limit for
/// requests and then zeros.
pub const REGISTERED_BYTES: usize = 64;

/// The layout of an operation's request and reply bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The size in bytes of one event in a request.
    pub event_bytes: usize,
    /// The size in bytes of one result in a reply.
    pub result_bytes: usize,
    /// True if each batch holds a single filter, which includes a limit on the number of results.
    pub filters: bool,
    /// True if the bodies are lists of batches with a trailer.
    pub batched: bool,
}

impl Shape {
    /// Returns the layout of an operation's bodies, or `None` if release 0.17 has no such
    /// operation.
    #[must_use]
    pub const fn of(operation: u8) -> Option<Shape> {
        let (event_bytes, result_bytes, filters) = match operation {
            GET_CHANGE_EVENTS => (64, 384, true),
            LOOKUP_ACCOUNTS | LOOKUP_TRANSFERS => (16, 128, false),
            GET_ACCOUNT_TRANSFERS | GET_ACCOUNT_BALANCES => (128, 128, true),
            QUERY_ACCOUNTS | QUERY_TRANSFERS => (64, 128, true),
            CREATE_ACCOUNTS | CREATE_TRANSFERS => (128, 16, false),
            _ => return None,
        };
        Some(Shape {
            event_bytes,
            result_bytes,
            filters,
            batched: operation != GET_CHANGE_EVENTS,
        })
    }

    /// Returns the maximum number of results of one batch.
    #[must_use]
    pub const fn results_max(&self) -> usize {
        let trailer = if self.batched { self.result_bytes } else { 0 };
        (BODY_BYTES_MAX - trailer) / self.result_bytes
    }

    /// Returns the maximum number of events in one batch, such that both the request and the reply
    /// fit into a message.
    #[must_use]
    pub const fn events_max(&self) -> usize {
        if self.filters {
            return 1;
        }
        let events = (BODY_BYTES_MAX - self.event_bytes) / self.event_bytes;
        let results = self.results_max();
        if events < results { events } else { results }
    }
}

const _: () = assert!(Shape::of(CREATE_TRANSFERS).unwrap().events_max() == 8189);
const _: () = assert!(Shape::of(LOOKUP_ACCOUNTS).unwrap().events_max() == 8189);
const _: () = assert!(Shape::of(QUERY_TRANSFERS).unwrap().results_max() == 8189);
const _: () = assert!(Shape::of(GET_CHANGE_EVENTS).unwrap().results_max() == 2730);
