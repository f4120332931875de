//! The public interface for embedders: starts cores, one pinned thread each, and runs one shard on
//! each of them.
//!
//! All threads and all async code of the engine are in this crate.

pub mod client;
pub mod config;
mod network;
pub mod node;
mod old_names;
mod runtime;
mod service;
mod storage;
mod telemetry;

pub use crate::client::{log_reader, members};
pub use crate::config::{archive, clock, error, losses};
pub use crate::network::{access, addresses, tls};
pub use crate::node::{monitor, security};
pub use crate::runtime::{core, driver};
pub use crate::service::{gateway, ledger_client, prefault, region, resolver, spill};
pub use crate::storage::{folder, keys, log};
pub use crate::telemetry::notices;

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
