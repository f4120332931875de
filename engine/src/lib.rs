//! The public interface for embedders: starts cores, one pinned thread each, and runs one shard on
//! each of them.
//!
//! All threads and all async code of the engine are in this crate.

pub mod access;
pub mod addresses;
pub mod archive;
pub mod client;
pub mod clock;
pub mod config;
pub mod core;
mod cpus;
mod descriptors;
pub mod driver;
pub mod error;
pub mod folder;
pub mod gateway;
mod host;
pub mod keys;
pub mod ledger_client;
pub mod log;
pub mod log_reader;
pub mod losses;
pub mod members;
mod memory;
pub mod monitor;
pub mod node;
pub mod notices;
mod offload_thread;
mod old_names;
pub mod prefault;
pub mod region;
pub mod resolver;
pub mod security;
mod set_aside;
pub mod spill;
pub mod tls;
mod uploads;

pub use net::demand::{Durability, Freshness};
pub use raft::ids::{GroupId, NodeId};
pub use shard::manifest;

pub use raft::state_machine::{
    Admission, Asker, ChapterBytes, Command, Refusal, RestoreError, StateMachine,
};

pub use crate::client::{Client, ClientError};
pub use crate::config::size::ByteSize;
pub use crate::config::{Io, Layout, Limits, NodeAddress, Options};
pub use crate::error::EngineError;
pub use crate::folder::FormatOptions;
pub use crate::ledger_client::{LedgerClient, LedgerClientError, Pending};
pub use crate::log::format;
pub use crate::node::Node;

// Former names, for programs that use them.
#[doc(hidden)]
pub use crate::ledger_client::LedgerClientError as TellerError;
#[doc(hidden)]
#[allow(deprecated, reason = "for programs that use them")]
pub use crate::old_names::{Teller, door, history, past, stock, teller};
#[doc(hidden)]
pub use raft::state_machine::Shelved;
