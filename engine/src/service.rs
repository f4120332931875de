//! Everything that turns replicated groups into a ledger service: the gateway for clients, the
//! typed client, payments between regions, the transaction resolver, and the ledger's memory.

pub mod access;
pub mod background;
pub mod changes;
pub mod client;
pub mod coordinator;
pub mod gateway;
pub mod ledger_client;
pub(crate) mod ledger_node;
pub(crate) mod node_services;
pub(crate) mod operations;
pub(crate) mod prefault;
pub mod region;
pub mod resolver;
pub mod sessions;
pub mod spill;
