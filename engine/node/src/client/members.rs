//! The client's side of membership changes: it queries a cluster's nodes, submits a change, and
//! formats the folder of a joining node.
//!
//! The *founding layout*, with which the cluster was first formatted, remains the cluster's identity. A joining node
//! stores that layout with itself appended.

use std::fs::File;
use std::io::{Error, ErrorKind};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use net::checksum::crc;
use net::client::{ClientConnection, ClientError};
use net::request::{ReplyHead, RequestHead, Status};
pub use raft::target::{Sizes, Target, TargetError};
pub use shard::peers::placement::{Placement, count_sites};
use shard::shard::orders::{CORE, ORDER};
pub use shard::shard::orders::{DryRun, GroupVoters, assignment_body, order_body};
pub use shard::shard::orders::{Node, Nodes, Placed, Progress};

use crate::config::error::EngineError;
use crate::config::origin::Origin;
use crate::config::{Layout, NodeAddress};
use crate::network::addresses::place::Place;
use crate::network::addresses::{Addresses, nowhere};
use crate::storage::folder::FormatOptions;
use crate::storage::folder::POOL_FILE;

/// Queries the progress of a membership change in a core's groups. If `change` is given as
/// `(below, target)`, the core first proposes the target membership to each group that it leads and
/// whose number is less than `below`. Returns `None` if the node's version does not support membership
/// changes.
///
/// # Errors
/// Fails if the core does not answer or is still starting.
pub fn progress(
    core: &mut ClientConnection,
    change: Option<(u64, &Target)>,
    timeout: Duration,
) -> Result<Option<Progress>, ClientError> {
    Ok(placed_progress(core, change, timeout)?.map(|reported| reported.progress))
}

/// Acts as [`progress`], and also returns the node's site, address, keys and object store.
///
/// # Errors
/// Fails like [`progress`].
pub(crate) fn placed_progress(
    core: &mut ClientConnection,
    change: Option<(u64, &Target)>,
    timeout: Duration,
) -> Result<Option<Placed>, ClientError> {
    let body = change.map(|(below, target)| order_body(below, target));
    send_change(core, body.unwrap_or_default().into(), timeout)
}

/// Acts as `placed_progress` for a change that [`order_body`] or [`assignment_body`] has encoded.
///
/// # Errors
/// Fails like [`progress`].
pub fn send_change(
    core: &mut ClientConnection,
    body: Bytes,
    timeout: Duration,
) -> Result<Option<Placed>, ClientError> {
    core.send(&head(ORDER), std::slice::from_ref(&body), crc(&body))?;
    let frame = core.receive(timeout)?;
    match ReplyHead::decode(&frame.head).map(|reply| reply.status) {
        Ok(Status::Ok) => Ok(Some(
            serde_json::from_slice(&frame.bulk).map_err(Error::from)?,
        )),
        Ok(Status::UnknownGroup) => Ok(None),
        Ok(Status::Unavailable) => {
            let cause = "it is starting, or it has entries that an accepted loss has discarded, or its \
                         data folder was moved and it has not yet seen a leader; if most disks are \
                         lost, start it with --accept-loss";
            Err(Error::other(cause).into())
        }
        _ => Err(Error::from(ErrorKind::InvalidData).into()),
    }
}

/// Returns the header of a request that is addressed to a core itself and not to a group.
pub fn head(operation: u8) -> RequestHead {
    RequestHead {
        group: CORE,
        operation,
        ..RequestHead::default()
    }
}

/// Formats `dir` for a node that joins a running cluster at the address `endpoint`.
///
/// `nodes` lists the current members. `options` must contain the founding layout, whether or not this node is in that
/// layout. If the cluster was restored, `origin` names that backup, and [`Origin::noted_in`] finds it in
/// [`Progress::founding`].
///
/// # Errors
/// Returns the errors of [`crate::format`].
pub fn format_joining(
    dir: &Path,
    mut options: FormatOptions,
    endpoint: &Place,
    nodes: &Nodes,
    origin: Option<Origin>,
) -> Result<(), EngineError> {
    let Layout {
        nodes: listed,
        cores,
        ..
    } = &mut options.layout;
    let (id, founders) = (options.node, listed.len());
    let address = Addresses::layout_address(endpoint, founders);
    if listed.iter().all(|founder| founder.id != id) {
        listed.push(NodeAddress { id, address });
    }
    let (mut names, mut taken) = (Addresses::default(), vec![address]);
    for (rank, node) in listed.iter_mut().enumerate() {
        let known = nodes.nodes.iter().find(|known| known.id == node.id);
        let mut named = known.and_then(|known| known.place.parse::<Place>().ok());
        // A node may have taken over the address of a founder (a node of the founding layout) that is gone or has
        // moved. That founder then gets a placeholder address.
        let reported_address = known.and_then(|known| known.address);
        let reported_address = reported_address.filter(|reported_address| {
            let mut others = taken.iter();
            others.all(|other| {
                reported_address.ip() != other.ip()
                    || reported_address.port().abs_diff(other.port()) >= *cores
            })
        });
        taken.extend(reported_address);
        node.address = reported_address.unwrap_or_else(|| nowhere(rank, node.address.port()));
        if node.id == id {
            (node.address, named) = (address, Some(endpoint.clone()));
        }
        if let Some(name) = named.filter(|named| named.fixed().is_none()) {
            names = names.with_node(node.id, name);
        }
    }
    crate::storage::log::format_among(dir, &options, &names, founders, origin)
}

/// Marks a folder from [`format_joining`] as belonging to a cluster that keeps each group on only some
/// of its nodes. The node then waits to be told which groups it has, even if it is a founder.
///
/// # Errors
/// Fails if the folder cannot be written.
pub fn mark_as_in_pool(dir: &Path) -> Result<(), Error> {
    wal::private::create(dir.join(POOL_FILE))?.sync_all()?;
    File::open(dir)?.sync_all()
}
