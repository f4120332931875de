//! A node that replicates any state machine: its threads, its data folder, its network and its client.
//!
//! All threads and all async code of the engine are in this crate. Each of its folders imports only
//! from those before it: `config`, `telemetry`, `network`, `runtime`, `storage`, `client`, `node`.

pub mod client;
pub mod config;
pub mod network;
mod node;
pub mod runtime;
pub mod storage;
pub mod telemetry;

pub use crate::client::{Client, ClientError};
pub use crate::config::error::EngineError;
pub use crate::config::size::ByteSize;
pub use crate::config::{Io, Layout, Limits, NodeAddress, Options};
pub use crate::node::{Node, NodeBuilder, monitor, protections, security};
pub use crate::storage::folder::FormatOptions;
pub use crate::storage::log::format;
