//! The peering port: accepts requests of other regions for their payments.
//!
//! ```text
//!   other regions --TLS--> port: certificate, rules -> queue -> workers ---------------> cores
//!                          answers <------------------------------------------------
//! ```
//!
//! - One thread handles all connections, and a few workers query the groups. Waiting requests for
//!   one group are sent together.
//! - [`transaction::border`] decides which requests are allowed; nothing else of the node can be
//!   reached here.
//! - A `resolve` without transactions asks for the region's [report](super::bank).
//! - On the shortcut, a region's port also sends [votes](transaction::votes), and a decision cluster's
//!   port holds requests until those have come.
//! - Waiting requests, their rate and open reservations are limited for each region: one that has
//!   too many gets "busy", and others are not affected.

mod queue;
mod rates;
mod shares;
mod vote_senders;
mod worker;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use ledger::instruction::operation;
use mio::Waker;
use net::checksum::crc;
use net::config::TransportConfig;
use net::frame::{Codec, Kind};
use net::limits::{Limits, MIB};
use net::request::{RequestHead, Status};
use net::tls::name::Holder;
use net::transport::tcp::TcpTransport;
use net::transport::{ConnectionId, Event, Frame, Outgoing, Transport};
use raft::ids::{NodeId, Time};
use transaction::border::{Border, Reason, Verdict, operation_for, passed};
use transaction::regions;
use transaction::votes::BallotBox;

use crate::config::Layout;
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::network::tls::Tls;
use crate::runtime::driver::listen;
use crate::service::region::peering_port::queue::Queue;
use crate::service::region::peering_port::rates::Rates;
use crate::service::region::peering_port::shares::Shares;
use crate::service::region::peering_port::vote_senders::VoteSenders;
use crate::service::region::peering_port::worker::{Done, Question, Worker};
use crate::service::region::{Region, name_of};

/// The maximum number of connections, which allows a few for each node of each region.
const CONNECTIONS_MAX: usize = 4096;
/// The maximum number of unanswered requests per remote region.
const WAITING_PER_REGION: usize = 256;
/// The number of worker threads that forward requests to the groups.
const WORKERS: u64 = 16;
/// The number of workers that one kind of request may occupy in a cluster with several groups, and in
/// one with a single group. The latter is usually a decision cluster, whose commits are slow.
const WORKERS_PER_KIND: usize = 3;
const WORKERS_PER_KIND_ONE_GROUP: usize = 7;
/// How often a thread checks whether it has to end.
const LOOK: Duration = Duration::from_secs(1);
/// The time by which a decision on the shortcut follows its reservation at least. Different workers send
/// the two, and a decision that comes first costs another commit.
const HEAD_START_NS: u64 = 3_000_000;
/// Minimum time between two log lines about refused requests.
const TOLD_EVERY_NS: u64 = 10_000_000_000;

/// Returns true if a region's certificate sends `RESERVE` or `RESOLVE`. The peering policy
/// validates the content later.
fn allows(holder: &Holder, operation: u8) -> bool {
    matches!(holder, Holder::Region(_))
        && matches!(operation, operation::RESERVE | operation::RESOLVE)
}

/// A peering port that is open. Dropping it closes it.
#[derive(Debug)]
pub struct PeeringPort {
    queue: Arc<Queue<Question>>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
    address: SocketAddr,
}

impl PeeringPort {
    /// Opens the peering port of a running node. `tls` holds the node's own certificates, for its
    /// connections to the cores.
    ///
    /// # Errors
    /// Returns `Region` if the map has no entry for the node, and `Listen` if the port or its
    /// threads cannot be started.
    pub fn open(
        region: &Region,
        layout: &Layout,
        node: NodeId,
        tls: Option<Tls>,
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
        let address = transport.local_addr();
        let waker = transport.waker();
        let queue = Arc::new(Queue::new(match layout.groups {
            1 => WORKERS_PER_KIND_ONE_GROUP,
            _ => WORKERS_PER_KIND,
        }));
        // If a thread cannot be started, dropping this ends the others.
        let mut open = Self {
            queue: Arc::clone(&queue),
            waker,
            thread: None,
            address,
        };
        // The limit on waiting requests bounds this channel too.
        let (answers, answered) = channel();
        let shares = Arc::new(Shares::new(layout.nodes.len()));
        for place in 0..WORKERS {
            let (queue, waker) = (Arc::clone(&queue), Arc::clone(&open.waker));
            let worker = Worker::new(
                layout,
                tls.clone(),
                region.clone(),
                Arc::clone(&shares),
                (answers.clone(), waker),
            );
            let thread = thread::Builder::new().name(format!("peering-{place}"));
            thread.spawn(move || worker.run(&queue)).map_err(failed)?;
        }
        let port = Port {
            transport,
            region: region.clone(),
            cluster: layout.cluster,
            groups: layout.groups,
            queue,
            answered,
            waiting: BTreeMap::new(),
            rates: Rates::default(),
            ballots: BallotBox::default(),
            vote_senders: VoteSenders::default(),
            told_at: None,
        };
        let thread = thread::Builder::new().name("peering".to_owned());
        open.thread = Some(thread.spawn(move || port.run()).map_err(failed)?);
        Ok(open)
    }

    /// Returns the address on which the port listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for PeeringPort {
    fn drop(&mut self) {
        self.queue.close();
        // Waking fails only if the kernel's counter is full, and then the thread wakes anyway.
        let _ = self.waker.wake();
        if let Some(thread) = self.thread.take() {
            // The thread has already reported its panic.
            let _ = thread.join();
        }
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
    region: Region,
    cluster: u64,
    groups: u64,
    queue: Arc<Queue<Question>>,
    answered: Receiver<Done>,
    /// The number of unanswered requests of each remote region, by its cluster.
    waiting: BTreeMap<u64, usize>,
    rates: Rates,
    /// The votes and the requests that wait for them, each with its connection, its region's cluster and
    /// the time of its arrival.
    ballots: BallotBox<(ConnectionId, u64, RequestHead, Time)>,
    vote_senders: VoteSenders,
    told_at: Option<Time>,
}

impl Port {
    fn run(mut self) {
        let mut events = Vec::new();
        while !self.queue.is_closed() {
            if !self.region.map().all[self.own()].decides {
                self.vote_senders.follow_map(&self.region);
            }
            let due = self
                .ballots
                .next_due()
                .map(|due| Time(due).since(SystemClock.now()));
            if let Err(error) = self
                .transport
                .wait(Some(due.map_or(LOOK, Duration::from_nanos)))
            {
                log::error!("the peering port cannot wait for other regions: {error}");
                return;
            }
            self.region.refresh();
            self.transport.poll(&mut events);
            for event in events.drain(..) {
                if let Event::Received(connection, frame) = event {
                    self.received(connection, &frame);
                }
            }
            self.release_held();
            while let Ok(done) = self.answered.try_recv() {
                self.waits_no_longer(done.from);
                (done.votes.into_iter()).for_each(|votes| self.vote_senders.send(votes));
                if done.is_beyond_share {
                    let region = name_of(self.region.map(), done.from as u32);
                    self.tell(&format!(
                        "{region} has to wait: its open payments fill its share of group {}; `quorate limits --pendings-max` raises all shares", done.head.group
                    ));
                }
                self.answer(done.connection, &done.head, done.status, done.body);
            }
            while let Some(ended) = self.transport.next_ended() {
                if !ended.is_everyday() {
                    self.tell(&ended.to_string());
                }
            }
            self.transport.flush();
        }
        self.transport.shut_down();
        self.transport.flush();
    }

    fn received(&mut self, connection: ConnectionId, frame: &Frame) {
        let map = Arc::clone(self.region.map());
        let region = match self.transport.holder(connection) {
            Some(Holder::Region(name)) => map.named(name.as_str()),
            _ => None,
        };
        let head = RequestHead::decode(&frame.head).ok();
        let (Some(from), Some(head)) = (region, head.filter(|_| frame.kind == Kind::REQUEST))
        else {
            if region.is_none() {
                self.tell("refused a region that is not in the map: the maps differ, or its certificate is old");
            }
            return self.transport.close(connection);
        };
        let (body, now) = (&frame.bulk, SystemClock.now().0);
        let decides = map.all[self.own()].decides;
        let asker = (connection, from.cluster, head, Time(now));
        let waiting = self.waiting.entry(from.cluster).or_default();
        if head.operation == operation::RESOLVE && body.is_empty() {
            let report = self.region.findings().report.clone();
            self.answer(connection, &head, Status::Ok, report);
        } else if decides
            && self
                .ballots
                .count(from.cluster as u32, head.operation, body, now)
        {
            // A vote gets no answer.
        } else if decides
            && *waiting < WAITING_PER_REGION
            && self.ballots.hold(asker, head.operation, body, now)
        {
            *waiting += 1;
        } else if let Err(status) = self.take(connection, from, &head, body, None) {
            self.answer(connection, &head, status, Bytes::new());
        }
    }

    /// Passes on the requests whose votes have come, or whose time is up.
    fn release_held(&mut self) {
        let map = Arc::clone(self.region.map());
        for (asker, body) in self.ballots.release(SystemClock.now().0) {
            let (connection, cluster, head, arrived) = asker;
            let not_before = Some(arrived.plus(HEAD_START_NS));
            self.waits_no_longer(cluster);
            let taken = match map.of_cluster(cluster as u32) {
                Some(from) => self.take(connection, from, &head, &body.into(), not_before),
                None => Err(Status::Unavailable),
            };
            if let Err(status) = taken {
                self.answer(connection, &head, status, Bytes::new());
            }
        }
    }

    fn waits_no_longer(&mut self, cluster: u64) {
        if let Some(waiting) = self.waiting.get_mut(&cluster) {
            *waiting = waiting.saturating_sub(1);
        }
    }

    /// Passes a request to a worker, or returns why it is refused.
    fn take(
        &mut self,
        connection: ConnectionId,
        from: &regions::Region,
        head: &RequestHead,
        body: &Bytes,
        not_before: Option<Time>,
    ) -> Result<(), Status> {
        if head.group >= self.groups {
            let (region, group) = (&from.name, head.group);
            self.tell(&format!(
                "region {region} asks for group {group}, which does not exist: the maps differ"
            ));
            return Err(Status::UnknownGroup);
        }
        let (map, now) = (Arc::clone(self.region.map()), SystemClock.now());
        let key = (from.cluster, operation_for(head.operation, body));
        if let Some(rate) = map.rate
            && !self.rates.admits(key, body.len(), rate, now)
        {
            let region = &from.name;
            self.tell(&format!(
                "region {region} has to wait: it exceeds rate = {rate}"
            ));
            return Err(Status::Busy);
        }
        let border = Border {
            regions: &map,
            own: &map.all[self.own()],
        };
        let verdicts = border.judge(from, head.group, head.operation, body);
        let verdicts = verdicts.ok_or(Status::Malformed)?;
        let refused = verdicts.iter().find_map(|verdict| match verdict {
            Verdict::Refused(_, reason) => Some(*reason),
            Verdict::Passes(_) => None,
        });
        if let Some(reason) = refused {
            self.refuses(&from.name, reason);
        }
        let waiting = self.waiting.entry(from.cluster).or_default();
        if *waiting >= WAITING_PER_REGION {
            return Err(Status::Busy);
        }
        if head.operation == operation::RESERVE {
            *self
                .region
                .findings()
                .received
                .entry(from.cluster)
                .or_default() += verdicts.len() as u64;
        }
        let question = Question {
            connection,
            cluster: from.cluster,
            head: *head,
            body: body.clone(),
            passed: passed(&verdicts),
            decides: border.own.decides,
            verdicts,
            not_before,
        };
        *waiting += 1;
        self.queue.push(
            (head.group, operation_for(head.operation, &question.passed)),
            question.passed.len(),
            question,
        );
        Ok(())
    }

    /// Returns the position of the local region in the map.
    fn own(&self) -> usize {
        let mut all = self.region.map().all.iter();
        let own = all.position(|region| region.cluster == self.cluster);
        own.expect("a map without the own cluster is refused")
    }

    fn refuses(&mut self, region: &str, reason: Reason) {
        self.tell(&format!(
            "a payment from region {region} is refused: {reason}"
        ));
    }

    /// Logs a line, but not too often, because other regions cause these lines.
    fn tell(&mut self, text: &str) {
        let now = SystemClock.now();
        if self.told_at.is_none_or(|at| now.since(at) > TOLD_EVERY_NS) {
            self.told_at = Some(now);
            let origin = self.region.origin(self.own());
            log::warn!("peering port of the region at {origin}: {text}");
        }
    }

    fn answer(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        status: Status,
        body: Bytes,
    ) {
        let reply = Outgoing {
            kind: Kind::REPLY,
            head: head.reply(status).encode().to_vec(),
            bulk_crc: crc(&body),
            bulk: if body.is_empty() {
                Vec::new()
            } else {
                vec![body]
            },
            token: 0,
        };
        // A client that has disconnected, or does not read, repeats its request.
        let _ = self.transport.send(connection, reply);
    }
}
