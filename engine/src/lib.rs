//! Embeds Quorate in a Rust program.
//!
#![doc = include_str!("../README.md")]
//!
//! - [`Server`] runs the complete ledger server, and [`LedgerClient`] moves money in it.
//! - [`Node`] replicates a [`StateMachine`] of your own, and [`Client`] sends requests to it.
//!
//! The types of accounts, transfers and statuses are re-exported here, and the rest of the ledger's
//! types are in [`ledger`], so a program needs no other dependency.

mod server;
mod service;

pub use node;
pub use node::client::{log_reader, members};
pub use node::config::{self, archive, clock, error, losses};
pub use node::network::{addresses, local_users, revocations, tls};
pub use node::runtime::{core, driver};
pub use node::storage::{folder, keys, log};
pub use node::telemetry::notices;
pub use node::{monitor, protections, security};

pub use crate::server::restore;
pub use crate::service::{access, background, client};
pub use crate::service::{
    changes, coordinator, gateway, ledger_client, region, resolver, sessions, spill,
};

pub use ledger;
pub use ledger::account::{Account, AccountFlags};
pub use ledger::change::{Change, ChangeKind};
pub use ledger::details::{Details, HoldState, LedgerDefinition, StoredDetails, id_of_name};
pub use ledger::ledger_state::ClosedPeriod;
pub use ledger::status::{
    CreateAccountStatus, CreateResult, CreateTransferStatus, DetailStatus, PutStatus,
};
pub use ledger::transfer::{Transfer, TransferFlags};
pub use machine::caller::Caller;
pub use machine::ids::{GroupId, Index, NodeId};
pub use net::demand::{Durability, Freshness};
pub use net::tls::name::Holder;
pub use shard::group::manifest;

pub use machine::state_machine::{
    Admission, Asker, ChapterBytes, Command, QueryCost, QuerySlice, Refusal, RestoreError,
    StateMachine,
};

pub use crate::error::EngineError;
pub use crate::folder::FormatOptions;
pub use crate::ledger_client::{LedgerClient, LedgerClientError, Pending};
pub use crate::log::format;
pub use crate::server::{Server, ServerBuilder, ServerStopper, TestLedger};
pub use crate::service::client::{Client, ClientError};
pub use crate::service::ledger_node::{Node, NodeBuilder, ledger_application};
pub use node::config::size::ByteSize;
pub use node::config::{Io, Layout, Limits, NodeAddress, Options};
pub use node::{
    Addresses, Bytes, ConnectionError, Discovery, Losses, Monitor, OldHistory, QueryProgress,
    Recall, Security, Status, Stopper, Tls, machine,
};
