//! Runs the Raft groups of one processor core as an event loop.
//!
//! A [`shard::Shard`] holds everything that one core owns: the Raft instances and state machines of
//! its groups, the core's write-ahead log, and its peers and clients. Each call of the synchronous
//! function [`shard::Shard::turn`] is one pass of the event loop, called a *turn*. The shard
//! reaches the outside only through interfaces for the disk ([`wal::device::Device`]), immutable
//! files (`wal::archive::Archive`), the network ([`net::transport::Transport`]) and time
//! ([`clock::Clock`]), and takes its randomness from a seed. It has no threads and no async code
//! and does not depend on the operating system, so the simulator can run it deterministically.
//!
//! A turn has six stages, each with its own module and latency histogram:
//!
//! | stage | in -> out |
//! |---|---|
//! | `turn::receive` | frames -> valid requests and messages |
//! | `turn::decide` | requests and messages -> Raft's effects |
//! | `turn::persist` | effects of all groups -> one log |
//! | `turn::replicate` | effects of all groups -> one envelope per peer |
//! | [`turn::apply`] | committed entries -> results |
//! | [`turn::reply`] | results -> clients, timestamps -> histograms |
//!
//! Entries are written to the log and sent to the followers in the same turn, so the leader's disk
//! works in parallel with the followers' disks. That is safe because Raft withholds every
//! acknowledgement until its entries are durable.
//!
//! Throughout this crate, a group is identified by its *slot*, which is its index in the shard's
//! list of replicas.

pub mod clock;
mod context;
pub mod founding;
#[cfg(feature = "testing")]
pub mod fuzz;
pub mod group;
mod io;
pub mod limits;
pub mod log_archive;
mod log_space;
pub mod metrics;
#[cfg(feature = "testing")]
pub mod mutants;
#[cfg(not(feature = "testing"))]
mod mutants;
pub mod operations;
pub mod peers;
pub mod recovery;
pub mod setup;
pub mod shard;
pub mod snapshot;
pub mod turn;

pub use crate::shard::Shard;
pub use crate::shard::status::document as status_document;
