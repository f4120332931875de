//! Brings frames to a peer or a client, whole and verified, over any stream of bytes.
//!
//! ```text
//! transport/tcp   transport/memory       sockets or simulated wires: they only move bytes
//!         endpoint                       all connections of a core: remotes, limits, timeouts, events
//! connection   dialer   slots   config   one connection; when to dial again; the table of connections
//! inbound   outbound   handshake         bytes to frames, frames to bytes, identities
//! write_queue                            queued bytes to sockets
//! frame   pool   codec   checksum        the format, the memory
//! envelope  request  inspect  refusal    what the heads of frames hold
//! client   session                       the other end of a client's connection
//! placement                              the core and the nodes of each group
//! tigerbeetle                            TigerBeetle's protocol, for its clients
//! ```
//!
//! - It knows nothing of Raft or the disk: messages and records are bytes with a group's number.
//! - Everything between the sockets and the shard is sans-IO: bytes and `now` in, frames and events out. The same code
//!   runs over sockets, in the simulator and under a fuzzer.
//! - Received bytes are verified completely before they are returned, and cannot cause a panic.
//! - Every queue and buffer is bounded (`limits`): a full one returns `Busy`, stops reading, or refuses with a reason.
//!
//! The bytes are drawn in `docs/formats-net.md`.

pub mod checksum;
pub mod client;
pub mod codec;
pub mod config;
pub mod connection;
pub mod counters;
mod crowd;
pub mod demand;
pub mod dialer;
pub mod dice;
pub mod ended;
pub mod endpoint;
pub mod envelope;
pub mod fetch;
pub mod frame;
pub mod fuzz;
pub mod handshake;
pub mod inbound;
mod incumbent;
pub mod inspect;
pub mod limits;
pub mod outbound;
pub mod placement;
pub mod pool;
pub mod refusal;
pub mod request;
pub mod session;
mod slots;
pub mod tigerbeetle;
pub mod tls;
pub mod transport;
pub mod write_queue;
