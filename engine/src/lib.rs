//! Embeds Quorate in a Rust program.
//!
#![doc = include_str!("../README.md")]
//!
//! - [`Server`] runs the complete ledger server, and [`LedgerClient`] moves money in it.
//! - [`Node`] replicates a [`StateMachine`] of your own, and [`Client`] sends requests to it.
//!
//! The types of accounts, transfers and statuses are re-exported here, and the rest of the ledger's
//! types are in [`ledger`], so a program needs no other dependency.
//!
//! All threads and all async code of the engine are in this crate. Each of its folders imports only
//! from those before it: `config`, `telemetry`, `network`, `runtime`, `storage`, `client`,
//! `service`, `node`, `server`.

pub mod client;
pub mod config;
mod network;
pub mod node;
mod runtime;
mod server;
mod service;
mod storage;
mod telemetry;

pub use crate::client::{log_reader, members};
pub use crate::config::{archive, clock, error, losses};
pub use crate::network::{access, addresses, local_users, revocations, tls};
pub use crate::node::{monitor, protections, security};
pub use crate::runtime::{core, driver};
pub use crate::server::restore;
pub use crate::service::background;
pub use crate::service::{changes, gateway, ledger_client, region, resolver, spill};
pub use crate::storage::{folder, keys, log};
pub use crate::telemetry::notices;

pub use ledger;
pub use ledger::account::{Account, AccountFlags};
pub use ledger::change::{Change, ChangeKind};
pub use ledger::details::{Details, HoldState, LedgerDefinition, StoredDetails, id_of_name};
pub use ledger::status::{
    CreateAccountStatus, CreateResult, CreateTransferStatus, DetailStatus, PutStatus,
};
pub use ledger::transfer::{Transfer, TransferFlags};
pub use net::demand::{Durability, Freshness};
pub use net::tls::name::Holder;
pub use raft::caller::Caller;
pub use raft::ids::{GroupId, Index, NodeId};
pub use shard::group::manifest;

pub use raft::state_machine::{
    Admission, Asker, ChapterBytes, Command, QueryCost, QuerySlice, Refusal, RestoreError,
    StateMachine,
};

pub use crate::client::{Client, ClientError};
pub use crate::config::size::ByteSize;
pub use crate::config::{Io, Layout, Limits, NodeAddress, Options};
pub use crate::error::EngineError;
pub use crate::folder::FormatOptions;
pub use crate::ledger_client::{LedgerClient, LedgerClientError, Pending};
pub use crate::log::format;
pub use crate::node::{Node, NodeBuilder};
pub use crate::server::{Server, ServerBuilder, ServerStopper, TestLedger};
