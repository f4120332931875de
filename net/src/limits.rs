//! All limits of the network layer, and the relations that must hold between them. A frame has a fixed
//! header, a *head* with the message's fields, and a *bulk* with its payload.
//!
//! - A received length is compared with its limit before memory is allocated for it.
//! - A full send queue returns `Busy`, an exhausted buffer pool stops reads, and a full endpoint
//!   refuses connections with a reason.
//! - The constants are fixed parts of the protocol or its implementation. An operator may tune the
//!   values in [`Limits`].

/// 1,024 bytes.
pub const KIB: usize = 1024;
/// 1,048,576 bytes.
pub const MIB: usize = 1024 * KIB;

/// The size of a frame's header in bytes.
pub const HEADER_BYTES: usize = 64;
/// The head and the bulk are padded with zeros to a multiple of this many bytes, so that each is aligned in the receive
/// buffer.
pub const ALIGNMENT: usize = 16;

/// The maximum size in bytes of the head of a HELLO, WELCOME or GOODBYE frame. These frames have no
/// bulk.
pub(crate) const HANDSHAKE_HEAD_BYTES_MAX: usize = 256;
/// The maximum size in bytes of a head between a client and a node.
pub(crate) const CLIENT_HEAD_BYTES_MAX: usize = 4 * KIB;
/// The maximum uncompressed size in bytes of a bulk between a client and a node. It fits 8,190
/// records of 128 bytes.
pub const CLIENT_BULK_BYTES_MAX: usize = MIB;
/// The maximum size in bytes of a head between two nodes.
pub(crate) const HEAD_BYTES_MAX: usize = 256 * KIB;
/// The maximum uncompressed size in bytes of a bulk between two nodes.
pub const PEER_BULK_BYTES_MAX: usize = 4 * MIB;
/// The maximum size in bytes of one message in an envelope, without its bulk.
pub const MESSAGE_BYTES_MAX: usize = 64 * KIB;

/// The size in bytes of the receive buffers that short frames share. A longer frame gets its own
/// buffer.
pub const READ_BYTES: usize = 64 * KIB;
/// The size of the first read after a long frame. It is small because the next frame is probably long
/// too, and the bytes read here must then be copied to that frame's own buffer.
pub(crate) const LOOKAHEAD_BYTES: usize = 4 * KIB;
/// The size in bytes below which a piece of bulk is copied into the send buffer. Longer pieces are
/// sent without a copy.
pub(crate) const COPY_BYTES_MAX: usize = 4 * KIB;
/// The smallest piece, in bytes, for which combining a known checksum is cheaper than hashing the piece again.
pub(crate) const COMBINE_BYTES_MIN: usize = 8 * KIB;
/// The size in bytes below which a bulk is not worth compressing.
pub(crate) const COMPRESS_BYTES_MIN: usize = KIB;

/// The longest time in nanoseconds that a connection may pause in the middle of a frame while receive buffers are
/// scarce.
pub const HOARD_IDLE_NS: u64 = 1_000_000_000;
/// The longest time that receiving one frame may take while receive buffers are scarce, in
/// nanoseconds.
pub(crate) const HOARD_NS: u64 = 10_000_000_000;

/// The size limits for the parts of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameLimits {
    /// The maximum size of the head in bytes.
    pub head_bytes_max: usize,
    /// The maximum size of the bulk in bytes, compressed or not.
    pub bulk_bytes_max: usize,
}

impl FrameLimits {
    /// The limits that apply until the handshake is complete.
    pub(crate) const HANDSHAKE: FrameLimits = FrameLimits {
        head_bytes_max: HANDSHAKE_HEAD_BYTES_MAX,
        bulk_bytes_max: 0,
    };
    /// The limits between a client and a node.
    pub const CLIENT: FrameLimits = FrameLimits {
        head_bytes_max: CLIENT_HEAD_BYTES_MAX,
        bulk_bytes_max: CLIENT_BULK_BYTES_MAX,
    };
    /// The limits between two nodes.
    pub const PEER: FrameLimits = FrameLimits {
        head_bytes_max: HEAD_BYTES_MAX,
        bulk_bytes_max: PEER_BULK_BYTES_MAX,
    };

    /// Returns the size in bytes of the longest frame within these limits, including header and
    /// padding.
    pub(crate) const fn frame_bytes_max(&self) -> usize {
        HEADER_BYTES
            + self.head_bytes_max.next_multiple_of(ALIGNMENT)
            + self.bulk_bytes_max.next_multiple_of(ALIGNMENT)
    }
}

/// The network limits that an operator may tune. All of them apply per core, and `Default` gives
/// the production values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of connected clients.
    pub clients_max: usize,
    /// The maximum number of incoming connections that are in their handshake or closing. Half of
    /// them are reserved for the addresses of peers.
    pub handshakes_max: usize,
    /// The maximum total size in bytes of the receive buffers for clients and handshakes, including
    /// those that frames still use.
    pub client_pool_bytes_max: usize,
    /// The maximum total size in bytes of the receive buffers for peers, including those that
    /// frames still use.
    pub peer_pool_bytes_max: usize,
    /// The number of bytes that may be queued for one client before `send` returns `Busy`.
    pub client_queue_bytes_max: usize,
    /// The number of bytes that may be queued for one peer before `send` returns `Busy`.
    pub peer_queue_bytes_max: usize,
    /// The number of frames that may be queued for one connection before `send` returns `Busy`.
    pub queue_frames_max: usize,
    /// The number of bytes after which a poll stops reading from one connection, so that a busy
    /// connection cannot starve the others.
    pub read_bytes_per_poll_max: usize,
    /// The number of bytes after which a poll stops reading altogether, which keeps the turns of the
    /// event loop short. The last connection that is read may exceed this limit by its per-connection
    /// allowance.
    pub poll_bytes_max: usize,
    /// The time allowed from accepting or dialling a connection to the end of its handshake, in
    /// nanoseconds.
    pub handshake_timeout_ns: u64,
    /// The time allowed from the first byte of a frame to its last, in nanoseconds.
    pub frame_timeout_ns: u64,
    /// The time for which a send queue may make no progress before its connection is closed, in
    /// nanoseconds.
    pub stall_timeout_ns: u64,
    /// The first delay before a peer is dialled again, in nanoseconds. It doubles with each
    /// failure.
    pub redial_ns_min: u64,
    /// The longest delay before a peer is dialled again, in nanoseconds.
    pub redial_ns_max: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        const SECOND: u64 = 1_000_000_000;
        Limits {
            clients_max: 4096,
            handshakes_max: 1024,
            client_pool_bytes_max: 256 * MIB,
            peer_pool_bytes_max: 128 * MIB,
            client_queue_bytes_max: 8 * MIB,
            peer_queue_bytes_max: 32 * MIB,
            queue_frames_max: 1024,
            read_bytes_per_poll_max: 2 * MIB,
            poll_bytes_max: 8 * MIB,
            handshake_timeout_ns: 2 * SECOND,
            frame_timeout_ns: 30 * SECOND,
            stall_timeout_ns: 30 * SECOND,
            redial_ns_min: SECOND / 50,
            redial_ns_max: SECOND,
        }
    }
}

// A full batch of 128-byte records fits into a client's frame.
const _: () = assert!(8190 * 128 <= CLIENT_BULK_BYTES_MAX);
// A leader can replicate the largest client request in one envelope, with space left for other
// messages.
const _: () = assert!(2 * CLIENT_BULK_BYTES_MAX <= PEER_BULK_BYTES_MAX);
// A message fits into an empty envelope, together with its prefix (group and lengths) and the
// heartbeat.
const _: () = assert!(MESSAGE_BYTES_MAX + 128 <= HEAD_BYTES_MAX);
// A client's header and head fit into a shared buffer, so only its bulk can make a frame long.
const _: () = assert!(HEADER_BYTES + CLIENT_HEAD_BYTES_MAX < READ_BYTES);
// Every read has space for at least a frame's header.
const _: () = assert!(HEADER_BYTES <= LOOKAHEAD_BYTES && LOOKAHEAD_BYTES < READ_BYTES);
const _: () = assert!(HEADER_BYTES.is_multiple_of(ALIGNMENT));
// Lengths are `u32` on the wire and `usize` in memory, so the conversions must be lossless.
const _: () = assert!(size_of::<usize>() >= size_of::<u32>());
const _: () = assert!(FrameLimits::PEER.frame_bytes_max() <= u32::MAX as usize);
