//! Delivers complete, verified frames to peers and clients over any byte stream.
//!
//! A frame has a fixed header, a small *head* with the fields of a message, and a *bulk* with its
//! payload. A *peer* is a core of another node that runs some of the same groups.
//!
//! ```text
//! transport/tcp   transport/memory       sockets or simulated wires, which only move bytes
//!         endpoint                       all connections of a core: limits, timeouts, events
//! connection   dialer   slots   config   one connection; reconnecting; the table of connections
//! inbound   outbound   handshake         parsing frames, queueing frames, identifying both sides
//! founding                               the id that tells clusters with one number apart
//! write_queue                            vectored writes to sockets
//! frame   pool   codec   checksum        the frame format, receive buffers, compression, CRC-32
//! envelope  request  inspect  refusal    the heads of the kinds of frames
//! client   session                       the client's side of a connection
//! placement                              the assignment of groups to cores and nodes
//! sites                                  cities, and a model of the round trips between them
//! tls                                    mutual TLS, and the rights that certificates grant
//! tigerbeetle                            TigerBeetle's client protocol
//! ```
//!
//! - The crate knows nothing of Raft or the disk. To it, a message is bytes with a group's number.
//! - Everything between the sockets and the shard is sans-IO: it takes bytes and the current time,
//!   and returns frames and events. The same code therefore runs over sockets, in the simulator and
//!   under a fuzzer.
//! - Received bytes are verified completely before they are returned, and cannot cause a panic.
//! - Every queue and buffer is bounded (see `limits`). At a limit, the crate returns `Busy`, stops
//!   reading, or refuses a connection with a reason.
//!
//! `docs/internals/formats-net.md` describes the wire format.

pub mod arrival;
pub mod checksum;
pub mod client;
mod codec;
pub mod config;
pub mod connection;
pub mod counters;
mod crowd;
pub mod demand;
mod departed;
pub mod dialer;
pub mod ended;
pub mod endpoint;
pub mod envelope;
pub mod fetch;
pub mod founding;
pub mod frame;
#[cfg(feature = "testing")]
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
pub mod sites;
mod slots;
pub mod tigerbeetle;
pub mod tls;
pub mod transport;
pub mod waits;
pub mod write_queue;
