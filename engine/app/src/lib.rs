//! Replicates an application's own rules, such as a ledger of its own design.
//!
//! - Implement [`App`]. Its [`Context`] appends records and sets timers, and its [`View`] reads the records.
//! - A [`Host`] runs one node, and a [`Client`] sends commands and queries. Each command is executed exactly once.
//! - The [`TestKit`] checks that the state depends on nothing but the commands.
//!
//! The manual is `docs/embedding.md` in Quorate's source. This ledger is complete:
//!
//! ```no_run
#![doc = include_str!("../examples/books.rs")]
//! ```

mod app;
mod app_machine;
mod backup;
mod client;
mod codec;
mod context;
mod counters;
mod error;
#[cfg(feature = "testing")]
mod fuzz;
mod host;
mod key;
mod kit;
mod map;
mod name;
mod overflow;
mod pending;
mod replicas;
mod requests;
mod rules;
mod snapshots;
mod state;
mod timers;
mod upgrades;
mod versions;
mod view;
mod wire;

pub use journal::{Order, ReadError, TooLarge};
pub use node::client::batching::CallError;
pub use node::config::archive::{ColdOptions, Retention};
pub use node::config::losses::Accepted;
pub use node::network::addresses::place::Place;
pub use node::restore::{
    Origin, Period, Progress, RestoreFailure, RestoreOptions, Restorer, RouteError, Standby,
    StandbyStatus, Verified,
};
pub use node::storage::keys::{KeysError, Provider};
pub use node::{
    Addresses, ByteSize, EngineError, Io, Layout, Losses, NodeAddress, Options, Security, Status,
    SupervisorStopper, Tls,
};

pub use crate::app::App;
#[cfg(feature = "testing")]
pub use crate::app_machine::use_small_chapters;
pub use crate::client::Client;
pub use crate::codec::Archivable;
pub use crate::context::Context;
pub use crate::error::Error;
#[cfg(feature = "testing")]
pub use crate::fuzz::fuzz;
pub use crate::host::{Host, HostBuilder};
pub use crate::key::Key;
pub use crate::kit::{Finding, TestKit};
pub use crate::map::Map;
pub use crate::name::Name;
pub use crate::pending::Pending;
pub use crate::state::{Snapshot, State};
pub use crate::versions::Previous;
pub use crate::view::{Stored, Unavailable, View};
