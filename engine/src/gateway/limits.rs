//! Every bound of the gateway, with the relations between them.
//!
//! - What a client may hold is bounded per client and in sum: a client that sends half of something, too much of it, or
//!   reads nothing costs itself its connection, and the others nothing.

use net::tigerbeetle::operation::MESSAGE_BYTES_MAX;
use shard::limits::{SESSIONS_MAX, WAITING_BYTES_MAX};

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1000 * MILLISECOND;

/// Connections at once. When all are taken, the oldest that has not yet sent one right message makes room; then the
/// quietest of the origin that has the most.
pub const CLIENT_CONNECTIONS_MAX: usize = 256;
/// Bytes read from one connection before the others get their turn.
pub const READ_PER_TURN: usize = 2 * MESSAGE_BYTES_MAX;
/// Bytes that wait to be read by one client; beyond, it is disconnected.
pub const UNREAD_BYTES_MAX: usize = 8 * MESSAGE_BYTES_MAX;
/// How long a connection may take to its first right message.
pub const FIRST_MESSAGE_NS: u64 = 10 * SECOND;
/// How long the rest of a message may take once it has begun.
pub const HALF_MESSAGE_NS: u64 = 10 * SECOND;
/// How long a client may take nothing of what waits for it.
pub const STALL_NS: u64 = 30 * SECOND;
/// Requests of one connection that may be unanswered: a session has one, a process may have many sessions.
pub const REQUESTS_PER_CONNECTION: usize = 64;
/// Sessions that one connection may register.
pub const REGISTERS_PER_CONNECTION: u32 = 64;
/// Sessions that one origin may register at once; one more is allowed after each [`REGISTER_EVERY_NS`]. Twice what a group
/// remembers: more would only evict earlier ones.
pub const REGISTERS_PER_ORIGIN: u64 = 2 * SESSIONS_MAX as u64;
/// Time after which an origin may register one session more.
pub const REGISTER_EVERY_NS: u64 = 50 * MILLISECOND;
/// Origins whose registrations are counted; with more at once, further ones get no session.
pub const ORIGINS_MAX: usize = 4096;
/// Bytes of requests that are being carried out; beyond, no connection is read.
pub const REQUEST_BYTES_MAX: usize = 256 * MESSAGE_BYTES_MAX;
/// Parts into which one request may be split. One that needs more is no body that is accepted.
pub const PARTS_MAX: usize = 65_536;
/// Parts of requests on their way to one core at once; the others wait for them.
pub const IN_FLIGHT_PER_UPSTREAM: usize = 1024;
/// Bytes of unanswered requests at a core of this node, but always one request; others wait here, where they are not
/// refused as "busy".
pub const CHANNEL_BYTES_MAX: usize = WAITING_BYTES_MAX / 2;
/// Receive buffers kept for clients' long requests: those being carried out, and those whose entries a core keeps for a
/// while. Beyond, a request gets memory of its own.
pub const CLIENT_POOL_BYTES: usize = REQUEST_BYTES_MAX;
/// Receive buffers of a connection to a core, held until the client has read.
pub const UPSTREAM_POOL_BYTES: usize = 256 * MESSAGE_BYTES_MAX;
/// Clients whose session is remembered here, to ask the group less often.
pub const KNOWN_MAX: usize = 4096;
/// How long a session counts as known without asking the group again.
pub const KNOWN_NS: u64 = SECOND;
/// How long a part waits for an answer before it is sent to another node.
pub const PATIENCE_NS: u64 = 2 * SECOND;
/// The same while it waits for a handshake.
pub(crate) const WELCOME_NS: u64 = 200 * MILLISECOND;
/// First pause before a part is repeated after a refusal; doubles with each.
pub const PAUSE_NS_MIN: u64 = 2 * MILLISECOND;
/// Longest such pause.
pub const PAUSE_NS_MAX: u64 = 100 * MILLISECOND;
/// How often the gateway checks who leads, while clients are connected.
pub const LOOK_NS: u64 = 50 * MILLISECOND;
/// A request that comes to a follower for the second time after this is taken up there.
pub const SECOND_TIME_NS: u64 = 50 * MILLISECOND;
/// How often the cores are asked for the cluster's nodes, while requests flow.
pub(crate) const NODES_NS: u64 = SECOND;
/// Nodes that are remembered, removed ones included.
pub(crate) const NODES_KNOWN_MAX: usize = 1024;
/// Pause before a broken connection to a core is made again.
pub const REDIAL_NS: u64 = 20 * MILLISECOND;
/// How long another region may take to answer before it is connected again.
pub const SILENT_NS: u64 = 3 * SECOND;
/// How long a closing gateway waits for answers of other nodes to its clients' requests.
pub const DRAIN_NS: u64 = 250 * MILLISECOND;
/// How often connections are looked after.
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
const _: () = assert!(PAUSE_NS_MAX < PATIENCE_NS);
const _: () = assert!(
    CHANNEL_BYTES_MAX >= 32 * (MESSAGE_BYTES_MAX - 256),
    "full requests of 32 clients"
);
