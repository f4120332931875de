//! Sends a region's [votes](transaction::votes) to the decision clusters.
//!
//! - A vote goes to every port of its decision cluster, because the payer may have contacted any of them.
//! - Each port has a thread and a connection that is kept open, so that a dead port delays no other.
//! - A vote that cannot be sent at once is dropped. Its payment is then decided by way of the
//!   payer's region.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use ledger::instruction::operation;
use net::checksum::crc;
use net::client::{ClientConnection, ClientError};
use net::request::RequestHead;
use transaction::regions::peering::Peering;
use transaction::regions::{self, Regions};
use transaction::{Ask, address};

use crate::service::region::Region;
use crate::service::region::foreign::connect;

/// The number of requests with votes that may wait for one port.
const WAITING_MAX: usize = 256;
/// The interval at which an idle connection is checked, and a lost one is opened again.
const LOOK: Duration = Duration::from_secs(1);

/// The handle of one port's thread, which ends soon after the handle is dropped.
struct Sender {
    cluster: u64,
    port: Peering,
    votes: SyncSender<Bytes>,
}

/// The senders of one node.
#[derive(Default)]
pub(super) struct VoteSenders {
    /// The map of regions that was in force when the senders were started.
    map: Option<Arc<Regions>>,
    senders: Vec<Sender>,
}

impl VoteSenders {
    /// Starts and ends threads, so that each port of each decision cluster has one.
    pub(super) fn follow_map(&mut self, own: &Region) {
        if (self.map.as_ref()).is_some_and(|map| Arc::ptr_eq(map, own.map())) {
            return;
        }
        self.map = Some(Arc::clone(own.map()));
        let mut before = std::mem::take(&mut self.senders);
        for decider in own.map().all.iter().filter(|region| region.decides) {
            for port in &decider.peering {
                let is_it = |one: &Sender| one.cluster == decider.cluster && one.port == *port;
                let kept = before
                    .iter()
                    .position(is_it)
                    .map(|at| before.swap_remove(at));
                match kept.or_else(|| start(own, decider, port)) {
                    Some(sender) => self.senders.push(sender),
                    // The thread could not be started. Forget the map of regions, so that the next call
                    // tries again.
                    None => self.map = None,
                }
            }
        }
    }

    pub(super) fn send(&self, votes: Ask) {
        let (cluster, body) = (address::cluster(votes.group), Bytes::from(votes.body));
        for sender in self
            .senders
            .iter()
            .filter(|one| one.cluster as u32 == cluster)
        {
            let _ = sender.votes.try_send(body.clone());
        }
    }
}

fn start(own: &Region, decider: &regions::Region, port: &Peering) -> Option<Sender> {
    let (votes, waiting) = sync_channel(WAITING_MAX);
    let (own, there, at) = (own.clone(), decider.clone(), port.clone());
    let thread = thread::Builder::new().name("peering-votes".to_owned());
    thread
        .spawn(move || run(|| connect(&own, &there, &at).ok(), &waiting))
        .ok()?;
    Some(Sender {
        cluster: decider.cluster,
        port: port.clone(),
        votes,
    })
}

fn run(connect: impl Fn() -> Option<ClientConnection>, waiting: &Receiver<Bytes>) {
    let head = RequestHead {
        operation: operation::RESOLVE,
        ..RequestHead::default()
    };
    let mut open = connect();
    loop {
        let body = match waiting.recv_timeout(LOOK) {
            Ok(body) => Some(body),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let works = |connection: &mut ClientConnection| match &body {
            Some(body) => (connection.send(&head, std::slice::from_ref(body), crc(body))).is_ok(),
            // The remote port never answers a vote, so any result other than a timeout means that the connection has
            // ended.
            None => matches!(
                connection.receive(Duration::from_millis(1)),
                Err(ClientError::TimedOut)
            ),
        };
        if !open.as_mut().is_some_and(works) {
            open = connect();
            if open.is_none() {
                thread::park_timeout(LOOK);
                waiting.try_iter().for_each(drop);
            }
        }
    }
}
