//! All limits of the gateway, and the relations between them.
//!
//! The resources that clients may hold are bounded per client and in total. A client that stalls
//! within a message, sends too much or does not read loses its own connection, and does not affect
//! others. A limit holds for each thread of the gateway, unless it says otherwise.

use machine::sessions::SESSIONS_MAX;
use net::tigerbeetle::operation::MESSAGE_BYTES_MAX;
use node::client::leaders::PAUSE_NS_MAX;
use node::client::upstreams::{CHANNEL_BYTES_MAX, IN_FLIGHT_PER_UPSTREAM};

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1000 * MILLISECOND;

/// The maximum number of client connections.
///
/// At the limit, a new connection replaces the oldest connection that has sent no valid message. If there is none, it
/// replaces the longest-idle connection of the client identity with the most connections.
pub const CLIENT_CONNECTIONS_MAX: usize = 256;
/// Bytes read from one connection before the others get their turn.
pub(crate) const READ_PER_TURN: usize = 2 * MESSAGE_BYTES_MAX;
/// The maximum bytes of replies that may be queued for one client before it is disconnected.
pub(crate) const UNREAD_BYTES_MAX: usize = 8 * MESSAGE_BYTES_MAX;
/// The time within which a new connection must send its first valid message.
pub(crate) const FIRST_MESSAGE_NS: u64 = 10 * SECOND;
/// How long the rest of a message may take once it has begun.
pub(crate) const HALF_MESSAGE_NS: u64 = 10 * SECOND;
/// The time after which a client that reads none of its queued replies is disconnected.
pub(crate) const STALL_NS: u64 = 30 * SECOND;
/// The maximum number of unanswered requests per connection. A session has at most one, but
/// sessions may share a connection.
pub(crate) const REQUESTS_PER_CONNECTION: usize = 64;
/// The maximum number of requests without a session that a ledger client may have in flight. `SESSIONLESS_BYTES_MAX`
/// limits their bytes.
pub(crate) const SESSIONLESS_MAX: usize = 16_384;
pub(crate) const SESSIONLESS_BYTES_MAX: usize = REQUESTS_PER_CONNECTION * MESSAGE_BYTES_MAX;
/// The maximum size of a message that joins the sub-requests of several requests without a session.
pub(crate) const JOINED_BYTES_MAX: usize = 64 << 10;
/// The time after which the answer to a message with several sub-requests is no longer expected.
pub(crate) const JOINED_NS: u64 = 30 * SECOND;
/// Sessions that one connection may register.
pub const REGISTERS_PER_CONNECTION: u32 = 64;
/// The burst size of the rate limit on session registrations, for one client identity over all threads.
///
/// One more registration is allowed after each `REGISTER_EVERY_NS`. The burst is twice the size of a group's session
/// table, since more would only evict earlier sessions.
pub const REGISTERS_PER_ORIGIN: u64 = 2 * SESSIONS_MAX as u64;
/// Time after which a client identity may register one session more.
pub(crate) const REGISTER_EVERY_NS: u64 = 50 * MILLISECOND;
/// The maximum number of client identities that the registration rate limit tracks. While the table
/// is full, further client identities cannot register.
pub(crate) const ORIGINS_MAX: usize = 4096;
/// The maximum total bytes of requests in flight. Above it, the gateway stops reading from clients
/// (backpressure).
pub(crate) const REQUEST_BYTES_MAX: usize = 256 * MESSAGE_BYTES_MAX;
/// The maximum number of sub-requests into which one request may be split. A request that needs
/// more is invalid.
pub(crate) const PARTS_MAX: usize = 65_536;
/// The maximum bytes of id checks that one write has in flight. Further groups are asked as earlier ones answer.
///
/// The limit is needed because each group gets all ids, and a core refuses the reads that overflow its queue.
pub(crate) const CHECK_WINDOW_BYTES: usize = 2 * MESSAGE_BYTES_MAX;
/// The maximum number of one read's sub-requests that are in flight.
pub(crate) const READ_WINDOW: usize = 128;
/// The maximum total size of the answers that one read's sub-requests in flight may produce.
pub(crate) const READ_WINDOW_BYTES: usize = 4 * MESSAGE_BYTES_MAX;
/// Once reads have this many sub-requests in flight, a new read begins only if its connection has no other read in
/// flight.
pub(crate) const READ_WINDOWS_MAX: usize = 256;
/// Once this many bytes are reserved for answers to reads, a new read begins only if its connection has no other read
/// in flight.
pub(crate) const READ_BYTES_MAX: usize = 64 * MESSAGE_BYTES_MAX;
/// Once reads and their sub-requests occupy this many bytes, only small reads are accepted.
///
/// Slow reads could otherwise reach [`REQUEST_BYTES_MAX`], and so stop all other requests. A client identity's own
/// bytes count twice, so that it leaves at least half to the others.
pub(crate) const READ_REQUEST_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2;
/// A read counts as small if its request and its sub-requests have at most this many bytes together.
pub(crate) const READ_SMALL_BYTES: usize = 4096;
/// The interval at which a core is probed to see whether a slow read is still in progress.
pub(crate) const PROBE_NS: u64 = PATIENCE_NS / 4;
/// The size of the buffer pool for large client requests, which covers those in flight and those
/// that a core still holds as log entries. When the pool is exhausted, a request allocates its own
/// buffer.
pub(crate) const CLIENT_POOL_BYTES: usize = REQUEST_BYTES_MAX;
/// The maximum number of sessions that the gateway caches, to avoid checking each request with
/// group 0.
pub(crate) const KNOWN_MAX: usize = 4096;
/// The time for which a cached session is trusted before group 0 is queried again.
pub const KNOWN_NS: u64 = SECOND;
/// The time that a sub-request waits for an answer before it is sent to another node.
pub(crate) const PATIENCE_NS: u64 = 2 * SECOND;
/// The time after which an unanswered sub-request is also sent to the next peering port of the remote region, until all
/// ports were tried. A late answer from an earlier port is still accepted.
pub(crate) const NEXT_PORT_NS: u64 = 500 * MILLISECOND;
/// The interval at which the gateway polls for the leader of group 0 while clients are connected.
pub(crate) const LOOK_NS: u64 = 50 * MILLISECOND;
/// A follower's gateway normally leaves a request to the leader's gateway. It serves the request itself if the client
/// repeats it at least this long after the first copy.
pub(crate) const SECOND_TIME_NS: u64 = 50 * MILLISECOND;
/// How often the cores are queried for the cluster's nodes, while requests flow.
pub(crate) const NODES_NS: u64 = SECOND;
/// The maximum number of nodes that a coordinator remembers, including removed ones.
pub(crate) const NODES_KNOWN_MAX: usize = 1024;
/// How long a closing gateway waits for answers of other nodes to its clients' requests.
pub(crate) const DRAIN_NS: u64 = 250 * MILLISECOND;
/// The interval at which connections and sub-requests are checked for timeouts.
pub const SWEEP_NS: u64 = 100 * MILLISECOND;

const _: () = assert!(READ_PER_TURN >= MESSAGE_BYTES_MAX);
const _: () = assert!(
    UNREAD_BYTES_MAX >= 2 * MESSAGE_BYTES_MAX,
    "a reply and another one"
);
const _: () = assert!(
    REQUEST_BYTES_MAX >= CLIENT_CONNECTIONS_MAX * MESSAGE_BYTES_MAX,
    "one request of each"
);
const _: () = assert!(
    READ_WINDOWS_MAX + CLIENT_CONNECTIONS_MAX <= IN_FLIGHT_PER_UPSTREAM / 2,
    "reads leave room for writes"
);
const _: () = assert!(
    READ_REQUEST_BYTES_MAX + CLIENT_CONNECTIONS_MAX * REQUESTS_PER_CONNECTION * READ_SMALL_BYTES
        < REQUEST_BYTES_MAX
);
const _: () = assert!(PAUSE_NS_MAX < PATIENCE_NS);
const _: () = assert!(
    CHANNEL_BYTES_MAX >= 32 * (MESSAGE_BYTES_MAX - 256),
    "full requests of 32 clients"
);
