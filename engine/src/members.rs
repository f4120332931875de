//! The members of a running cluster: asks a core for them, gives orders, and formats the folder of a node that joins.
//!
//! - The layout of the founders stays the cluster's identity: a node that joins has it too, with itself added.

use std::io::{Error, ErrorKind};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use net::checksum::crc;
use net::client::{ClientConnection, ClientError};
use net::request::{ReplyHead, RequestHead, Status};
pub use raft::target::{Sizes, Target, TargetError};
use serde::de::DeserializeOwned;
use shard::shard::orders::{CORE, NODES, ORDER, order_body};
pub use shard::shard::orders::{Node, Nodes, Progress};

use crate::addresses::place::Place;
use crate::addresses::{Addresses, nowhere};
use crate::config::{Layout, NodeAddress};
use crate::error::EngineError;
use crate::folder::FormatOptions;

/// Asks a core how far its groups are; with an order, it first gives the target to those below this number that it
/// leads. `None`: its program is too old to know.
///
/// # Errors
/// If the core does not answer, or is still starting.
pub fn progress(
    core: &mut ClientConnection,
    order: Option<(u64, &Target)>,
    timeout: Duration,
) -> Result<Option<Progress>, ClientError> {
    let body = order.map(|(below, target)| order_body(below, target));
    ask(core, ORDER, body.unwrap_or_default().into(), timeout)
}

/// Asks a core for the nodes; otherwise as [`progress`].
pub(crate) fn nodes(
    core: &mut ClientConnection,
    timeout: Duration,
) -> Result<Option<Nodes>, ClientError> {
    ask(core, NODES, Bytes::new(), timeout)
}

/// The head of a request to a core itself.
pub(crate) fn head(operation: u8) -> RequestHead {
    RequestHead {
        group: CORE,
        operation,
        ..RequestHead::default()
    }
}

fn ask<T: DeserializeOwned>(
    core: &mut ClientConnection,
    operation: u8,
    body: Bytes,
    timeout: Duration,
) -> Result<Option<T>, ClientError> {
    core.send(&head(operation), std::slice::from_ref(&body), crc(&body))?;
    let frame = core.receive(timeout)?;
    match ReplyHead::decode(&frame.head).map(|reply| reply.status) {
        Ok(Status::Ok) => Ok(Some(
            serde_json::from_slice(&frame.bulk).map_err(Error::from)?,
        )),
        Ok(Status::UnknownGroup) => Ok(None),
        Ok(Status::Unavailable) => Err(Error::other("it is starting").into()),
        _ => Err(Error::from(ErrorKind::InvalidData).into()),
    }
}

/// Makes `dir` the data folder of a node at `place` in a running cluster of these nodes. `options` has the layout of the
/// founders, whether or not the node is one of them.
///
/// # Errors
/// As [`crate::log::format`].
pub fn format_joining(
    dir: &Path,
    mut options: FormatOptions,
    place: &Place,
    nodes: &Nodes,
) -> Result<(), EngineError> {
    let Layout {
        nodes: listed,
        cores,
        ..
    } = &mut options.layout;
    let (id, founders) = (options.node, listed.len());
    let address = Addresses::layout_address(place, founders);
    if listed.iter().all(|founder| founder.id != id) {
        listed.push(NodeAddress { id, address });
    }
    let mut names = Addresses::default();
    for (rank, node) in listed.iter_mut().enumerate() {
        let known = nodes.nodes.iter().find(|known| known.id == node.id);
        let mut named = known.and_then(|known| known.place.parse::<Place>().ok());
        // The address of a founder that is gone may be another node's by now.
        let told = known.and_then(|known| known.address);
        let told = told.filter(|told| {
            told.ip() != address.ip() || told.port().abs_diff(address.port()) >= *cores
        });
        node.address = told.unwrap_or_else(|| nowhere(rank, node.address.port()));
        if node.id == id {
            (node.address, named) = (address, Some(place.clone()));
        }
        if let Some(name) = named.filter(|named| named.fixed().is_none()) {
            names = names.with_node(node.id, name);
        }
    }
    crate::log::format_among(dir, &options, &names, founders)
}
