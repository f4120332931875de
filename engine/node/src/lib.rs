//! A node that replicates any state machine: its threads, its data folder, its network and its client.
//!
//! - [`Node`] replicates a [`StateMachine`], and [`Client`] sends requests to it.
//! - A [`Supervisor`] formats the folder, runs services beside the node, and restarts both.
//! - A node with an object store keeps a backup there, from which a [`restore::Restorer`] makes a new cluster.
//! - An [`Application`] gives the node the access table, the names of operations and the counters.
//!
//! The crate knows nothing of the built-in ledger. Each of its folders imports only from those before
//! it: `config`, `telemetry`, `network`, `runtime`, `storage`, `client`, `restore_points`, `node`,
//! `supervisor`, `restore`.

pub mod client;
pub mod config;
pub mod network;
mod node;
pub mod restore;
mod restore_points;
pub mod runtime;
pub mod storage;
pub mod supervisor;
pub mod telemetry;

pub use bytes::Bytes;
pub use machine;
pub use machine::caller::Caller;
pub use machine::ids::{GroupId, Index, NodeId};
pub use machine::old_history::{OldHistory, Recall};
pub use machine::state_machine::{
    Admission, Asker, ChapterBytes, Command, QueryCost, QueryProgress, QuerySlice, Refusal,
    RestoreError, StateMachine,
};
pub use net::client::ClientError as ConnectionError;
pub use net::request::Status;
pub use net::tls::name::Holder;

pub use crate::client::batching::{
    BatchClient, CallError, Commands, PendingReplies, PendingReply, Replies,
};
pub use crate::client::discovery::Discovery;
pub use crate::client::{Client, ClientError};
pub use crate::config::error::EngineError;
pub use crate::config::losses::Losses;
pub use crate::config::size::ByteSize;
pub use crate::config::{Io, Layout, Limits, NodeAddress, Options};
pub use crate::network::addresses::Addresses;
pub use crate::network::tls::Tls;
pub use crate::node::application::Application;
pub use crate::node::monitor::Monitor;
pub use crate::node::security::Security;
pub use crate::node::{Node, NodeBuilder, application, monitor, protections, security, try_port};
pub use crate::runtime::core::Stopper;
pub use crate::storage::folder::FormatOptions;
pub use crate::storage::log::format;
pub use crate::supervisor::{Supervisor, SupervisorBuilder, SupervisorStopper, Workload};
