//! A test helper that fetches the status of a core.

use std::time::Duration;

use bytes::Bytes;
use engine::{Layout, NodeId};
use net::client::{ClientConnection, ClientError};
use net::inspect::{InspectHead, Topic};

/// A timeout that a running core never reaches.
const PATIENCE: Duration = Duration::from_secs(100);

/// Returns a core's status as JSON.
pub(crate) fn status(layout: &Layout, node: NodeId, core: u16) -> Result<Bytes, ClientError> {
    let address = layout.address_of(node, core).expect("a node of the layout");
    let mut connection = ClientConnection::connect(address, layout.cluster, PATIENCE)?;
    connection.ask(&InspectHead {
        id: 1,
        topic: Topic::Status,
        argument: 0,
    })?;
    Ok(connection.receive(PATIENCE)?.bulk)
}
