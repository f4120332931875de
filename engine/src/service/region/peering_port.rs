//! The peering port: accepts requests of other regions for their payments.
//!
//! ```text
//!   other regions --TLS--> certificate -> limits, rules -> queue -> batches --> cores
//! ```
//!
//! - One thread handles all connections. Waiting requests for one group are sent together.
//! - [`transaction::border`] decides which requests are allowed; nothing else of the node can be
//!   reached here.
//! - A payment is confirmed only after the cluster's other groups have been asked about its ids.
//! - A `resolve` without transactions requests the region's [report](super::bank).
//! - The port of a payee's region may also send [votes](transaction::votes) directly to the decision
//!   cluster, which is called the *shortcut*. The decision cluster's port then holds the payment's
//!   requests until the votes have arrived.
//! - Waiting requests, their rate and open reservations are limited for each region. A region that exceeds a limit gets
//!   "busy", and other regions are not affected.

mod forward;
mod queue;
mod rates;
pub mod service;
mod shares;
mod unique_ids;
mod vote_senders;

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ledger::instruction::operation;
use machine::ids::{NodeId, Time};
use mio::Interest;
use mio::unix::SourceFd;
use net::checksum::crc;
use net::config::TransportConfig;
use net::founding::ExpectedFounding;
use net::frame::{Codec, Kind};
use net::limits::{Limits, MIB};
use net::request::{ReplyHead, RequestHead, Status};
use net::tls::name::Holder;
use net::transport::tcp::TcpTransport;
use net::transport::{ConnectionId, Event, Frame, Outgoing, Transport};

use crate::service::background::Runner;
use crate::service::background::links::{Links, OTHER_SOURCE};
use crate::service::region::Region;
use crate::service::region::peering_port::service::{Output, PeeringService};
use crate::service::region::peering_port::vote_senders::VoteSenders;
use node::config::Layout;
use node::config::clock::SystemClock;
use node::config::error::EngineError;
use node::network::tls::Tls;
use node::runtime::driver::listen;
use node::runtime::service_thread::ServiceThread;

/// The maximum number of connections, which allows a few for each node of each region.
const CONNECTIONS_MAX: usize = 4096;
/// The longest interval between two checks for a new map of regions.
const LOOK_NS: u64 = 1_000_000_000;
/// Minimum time between two log lines about refused requests.
const LOG_EVERY_NS: u64 = 10_000_000_000;

/// Returns true if the certificate is a region's and the operation is `RESERVE` or `RESOLVE`. The peering policy
/// validates the content later.
fn allows(holder: &Holder, operation: u8) -> bool {
    matches!(holder, Holder::Region(_))
        && matches!(operation, operation::RESERVE | operation::RESOLVE)
}

/// A peering port that is open. Dropping it closes it.
#[derive(Debug)]
pub(crate) struct PeeringPort {
    pub(crate) thread: ServiceThread,
    address: SocketAddr,
}

impl PeeringPort {
    /// Opens the peering port of a running node. `tls` holds the node's own certificates, for its
    /// connections to the cores.
    ///
    /// # Errors
    /// Returns `Region` if the map has no entry for the node, and `Listen` if the port or its
    /// thread cannot be started.
    pub(crate) fn open(
        region: &Region,
        layout: &Layout,
        node: NodeId,
        founding: ExpectedFounding,
        tls: Option<Tls>,
        folder_age_ns: u64,
    ) -> Result<Self, EngineError> {
        let address = region.address_of(layout, node)?;
        let failed = |source| EngineError::Listen {
            core: 0,
            address,
            source,
        };
        let listener = listen(address).map_err(failed)?;
        let config = network(layout, node, address);
        let transport = TcpTransport::on(listener, config, || SystemClock.now().0);
        let transport = transport.map_err(|error| failed(io::Error::other(error)))?;
        let transport = transport.secured(region.reception(), allows);
        let (address, waker) = (transport.local_addr(), transport.waker());
        let links = Links::new(layout, founding, tls).map_err(failed)?;
        let position = layout.nodes.iter().position(|known| known.id == node.0);
        let (layout, region) = (layout.clone(), region.refreshed());
        let serve = move |stop: &AtomicBool| {
            let position = position.expect("the node has an address");
            let runner = Runner::new(&layout, position, Some(region.map()), 0);
            let mut port = Port {
                transport,
                links,
                service: PeeringService::new(runner, region.map())
                    .with_folder_age(folder_age_ns, SystemClock.now()),
                region,
                cluster: layout.cluster,
                vote_senders: VoteSenders::default(),
                logged_at: None,
            };
            if let Err(error) = port.run(stop) {
                log::error!("the peering port cannot wait for other regions: {error}");
            }
        };
        let thread = ServiceThread::start("peering", Duration::MAX, serve);
        let thread = thread.map_err(failed)?.woken_by(waker);
        Ok(Self { thread, address })
    }

    /// Returns the address on which the port listens.
    #[must_use]
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Returns the transport configuration of the port, which accepts connections but dials no peers.
fn network(layout: &Layout, node: NodeId, listen: SocketAddr) -> TransportConfig {
    TransportConfig {
        cluster: layout.cluster,
        node: node.0,
        core: 0,
        cores: 1,
        incarnation: SystemClock.wall(),
        layout_digest: layout.layout_digest(),
        codec: Codec::None,
        listen,
        peers: Vec::new(),
        limits: Limits {
            clients_max: CONNECTIONS_MAX,
            handshakes_max: CONNECTIONS_MAX / 4,
            client_pool_bytes_max: 128 * MIB,
            ..Limits::default()
        },
    }
}

/// The state of the port's thread.
struct Port {
    transport: TcpTransport,
    links: Links,
    service: PeeringService<ConnectionId>,
    region: Region,
    cluster: u64,
    vote_senders: VoteSenders,
    logged_at: Option<Time>,
}

impl Port {
    fn run(&mut self, stop: &AtomicBool) -> io::Result<()> {
        let (mut events, file) = (Vec::new(), self.transport.as_raw_fd());
        (self.links.registry()).register(&mut SourceFd(&file), OTHER_SOURCE, Interest::READABLE)?;
        while !stop.load(Ordering::Acquire) {
            if !self.region.map().all[self.own()].decides {
                self.vote_senders.follow_map(&self.region);
            }
            let look = SystemClock.now().plus(LOOK_NS);
            let due = self.service.next_due().map_or(look, |due| due.min(look));
            let due = due.min(Time(self.transport.rest().unwrap_or(0)));
            // The poll is edge-triggered, so register the transport again to learn whether it is
            // still ready.
            (self.links.registry()).reregister(
                &mut SourceFd(&file),
                OTHER_SOURCE,
                Interest::READABLE,
            )?;
            let now = self.links.wait(&mut self.service.runner, Some(due))?;
            self.region.refresh();
            self.service.change_map(self.region.map());
            self.transport.poll(&mut events);
            for event in events.drain(..) {
                if let Event::Received(connection, frame) = event {
                    self.received(connection, &frame, now);
                }
            }
            let effects = self.service.turn(now);
            self.links.send(&mut self.service.runner, effects, now);
            self.service
                .take_outputs()
                .into_iter()
                .for_each(|output| self.carry_out(output));
            while let Some(ended) = self.transport.next_ended() {
                if !ended.is_everyday() {
                    self.log_line(&ended.to_string());
                }
            }
        }
        self.transport.shut_down();
        self.transport.flush();
        Ok(())
    }

    fn received(&mut self, connection: ConnectionId, frame: &Frame, now: Time) {
        let cluster = match self.transport.holder(connection) {
            Some(Holder::Region(name)) => self.region.map().named(name.as_str()),
            _ => None,
        };
        let cluster = cluster.map(|region| region.cluster);
        let head = RequestHead::decode(&frame.head).ok();
        let (Some(from), Some(head)) = (cluster, head.filter(|_| frame.kind == Kind::REQUEST))
        else {
            if cluster.is_none() {
                self.log_line("refused a region that is not in the map: the maps differ, or its certificate is old");
            }
            return self.transport.close(connection);
        };
        if head.operation == operation::RESOLVE && frame.bulk.is_empty() {
            let report = self.region.findings().report.clone();
            return self.answer(connection, &head.reply(Status::Ok), report);
        }
        self.service
            .receive(connection, from, head, &frame.bulk, now);
    }

    fn carry_out(&mut self, output: Output<ConnectionId>) {
        match output {
            Output::Reply(connection, head, body) => self.answer(connection, &head, body),
            Output::Votes(votes) => self.vote_senders.send(votes),
            Output::Received(cluster, payments) => {
                *self.region.findings().received.entry(cluster).or_default() += payments;
            }
            Output::Warning(text) => self.log_line(&text),
        }
    }

    /// Returns the position of the local region in the map of regions.
    fn own(&self) -> usize {
        let mut all = self.region.map().all.iter();
        let own = all.position(|region| region.cluster == self.cluster);
        own.expect("a map without the own cluster is refused")
    }

    /// Logs a line, with a rate limit, because other regions can trigger these lines.
    fn log_line(&mut self, text: &str) {
        let now = SystemClock.now();
        if self.logged_at.is_none_or(|at| now.since(at) > LOG_EVERY_NS) {
            self.logged_at = Some(now);
            let origin = self.region.origin(self.own());
            log::warn!("peering port of the region at {origin}: {text}");
        }
    }

    fn answer(&mut self, connection: ConnectionId, head: &ReplyHead, body: Bytes) {
        let reply = Outgoing {
            kind: Kind::REPLY,
            head: head.encode().to_vec(),
            bulk_crc: crc(&body),
            bulk: if body.is_empty() {
                Vec::new()
            } else {
                vec![body]
            },
            token: 0,
        };
        // Ignore a failed send, because a client that has disconnected, or does not read, repeats its
        // request.
        let _ = self.transport.send(connection, reply);
    }
}
