//! Sends requests to other regions, one at a time; used by the resolver, which may wait.
//!
//! - A region that does not answer is skipped for a while, so that it does not delay the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ledger::transaction::{Answer, Resolve};
use net::checksum::crc;
use net::client::{ClientConnection, ClientError, ClientOptions};
use net::frame::Kind;
use net::request::{ReplyHead, RequestHead, Status};
use net::tls::name::{Holder, Label};
use raft::ids::Time;
use transaction::regions::peering::Peering;
use transaction::regions::{self, Regions};
use transaction::{Ask, address};
use zerocopy::IntoBytes;

use crate::config::clock::SystemClock;
use crate::service::region::{Region, host_name};

/// The timeout for one attempt at one peering port.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a region is skipped after none of its ports has answered.
const PEACE_NS: u64 = 5_000_000_000;

/// Connections to other regions.
#[derive(Debug)]
pub(crate) struct Foreign {
    region: Region,
    connections: BTreeMap<u32, ClientConnection>,
    silent_until: BTreeMap<u32, Time>,
    number: u64,
}

impl Foreign {
    pub(crate) fn new(region: Region) -> Self {
        Self {
            region,
            connections: BTreeMap::new(),
            silent_until: BTreeMap::new(),
            number: 0,
        }
    }

    /// Takes the map that is in force, and closes the connections to the regions that have changed.
    pub(crate) fn refresh(&mut self) {
        let before = Arc::clone(self.region.map());
        if self.region.refresh() {
            let map = self.region.map();
            (self.connections)
                .retain(|cluster, _| map.of_cluster(*cluster) == before.of_cluster(*cluster));
        }
    }

    pub(crate) fn map(&self) -> &Regions {
        self.region.map()
    }

    /// Sends a request to a remote region and waits for the answer. Returns an empty body if there
    /// is none.
    pub(crate) fn ask(&mut self, ask: &Ask) -> Bytes {
        let (cluster, now) = (address::cluster(ask.group), SystemClock.now());
        if self.region.map().has_lost(cluster) {
            // A region that the map declares lost is treated as if it had come back with empty
            // disks.
            let count = ask.body.len() / size_of::<Resolve>();
            return Answer::default().as_bytes().repeat(count).into();
        }
        if self
            .silent_until
            .get(&cluster)
            .is_some_and(|until| now < *until)
        {
            return Bytes::new();
        }
        let kept = self.connections.remove(&cluster);
        let answer = kept.and_then(|connection| self.ask_over(connection, ask));
        let answer = answer.or_else(|| {
            let map = self.region.map().clone();
            let region = map.of_cluster(cluster)?;
            region.peering.iter().find_map(|port| {
                let connection = connect(&self.region, region, port).ok()?;
                self.ask_over(connection, ask)
            })
        });
        if answer.is_none() {
            self.silent_until.insert(cluster, now.plus(PEACE_NS));
        }
        answer.unwrap_or_default()
    }

    /// Sends a request over this connection, which is kept if it answers.
    fn ask_over(&mut self, mut connection: ClientConnection, ask: &Ask) -> Option<Bytes> {
        self.number += 1;
        let head = RequestHead {
            id: self.number,
            group: address::group(ask.group),
            operation: ask.operation,
            ..RequestHead::default()
        };
        let (status, body) = exchange(&mut connection, &head, &ask.body).ok()?;
        self.connections
            .insert(address::cluster(ask.group), connection);
        // If a region is busy, or without a leader, the next round asks again.
        Some(body).filter(|_| status == Status::Ok)
    }
}

/// Connects to a peering port of a region, or says why that fails.
pub(super) fn connect(
    own: &Region,
    region: &regions::Region,
    port: &Peering,
) -> Result<ClientConnection, String> {
    let (credentials, mut cause) = (own.reception().credentials, String::new());
    for address in host_name::place(port)
        .resolve()
        .map_err(|error| error.to_string())?
    {
        let options = ClientOptions {
            timeout: PATIENCE,
            clock: || SystemClock.now().0,
            ..ClientOptions::new(region.cluster)
        };
        match ClientConnection::connect_secured(address, options, &credentials) {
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
    // A connection is kept only after an answer, so no earlier one can be under way.
    let frame = connection.receive(PATIENCE)?;
    match ReplyHead::decode(&frame.head) {
        Ok(reply) if frame.kind == Kind::REPLY && reply.id == head.id => {
            Ok((reply.status, frame.bulk))
        }
        _ => Err(ClientError::Closed),
    }
}
