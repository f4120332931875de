//! Blocking connections to the peering ports of regions, for fetching reports and sending votes.

use std::time::Duration;

use bytes::Bytes;
use net::checksum::crc;
use net::client::{ClientConnection, ClientError};
use net::frame::Kind;
use net::request::{ReplyHead, RequestHead, Status};
use net::tls::name::{Holder, Label};
use transaction::regions;
use transaction::regions::peering::Peering;

use crate::service::region::{Region, host_and_port};
use node::client;

/// The timeout for one attempt at one peering port.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to a peering port of a region, or says why that fails.
pub(super) fn connect(
    own: &Region,
    region: &regions::Region,
    port: &Peering,
) -> Result<ClientConnection, String> {
    let mut cause = String::new();
    for address in host_and_port(port)
        .resolve()
        .map_err(|error| error.to_string())?
    {
        match client::connect(
            address,
            region.cluster,
            &Default::default(),
            TIMEOUT,
            Some(own.tls()),
        ) {
            // The certificate must name the expected region, so that no region can pose as another.
            Ok(open) if open.holder() == Label::new(&region.name).map(Holder::Region) => {
                return Ok(open);
            }
            Ok(_) => "its certificate names another region".clone_into(&mut cause),
            Err(error) => cause = error.to_string(),
        }
    }
    Err(cause)
}

pub(super) fn exchange(
    connection: &mut ClientConnection,
    head: &RequestHead,
    body: &[u8],
) -> Result<(Status, Bytes), ClientError> {
    let body = Bytes::copy_from_slice(body);
    connection.send(head, std::slice::from_ref(&body), crc(&body))?;
    // A connection is reused only after its answer has arrived, so this frame cannot be the answer to an earlier
    // request.
    let frame = connection.receive(TIMEOUT)?;
    match ReplyHead::decode(&frame.head) {
        Ok(reply) if frame.kind == Kind::REPLY && reply.id == head.id => {
            Ok((reply.status, frame.bulk))
        }
        _ => Err(ClientError::Closed),
    }
}
