//! Fetches the summaries of the other nodes for the console, with the same request that
//! `quorate status` sends.
//!
//! The summaries are fetched at most once a second while somebody views the console, and otherwise
//! once a minute. The console therefore knows the location of a node that failed before anybody
//! opened it.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net::client::{ClientConnection, ClientOptions};
use net::inspect::{InspectHead, Topic};
use node::config::clock::SystemClock;
use node::monitor::load::CoreLoad;
use node::network::addresses::place::Place;
use node::network::tls::Tls;
use serde::Deserialize;
use tokio::sync::Notify;

use crate::service::{State, spawn};
use crate::summary::Summary;
use crate::{SECOND, load, lock};

const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout for a peer's answer, and the time for which a page waits for all answers.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const PAGE_LIMIT: Duration = Duration::from_millis(700);

/// The last answer of each node.
pub(crate) type Known = BTreeMap<u32, PeerAnswer>;

#[derive(Clone, Debug)]
pub(crate) struct PeerAnswer {
    pub(crate) summary: Summary,
    pub(crate) load: Vec<CoreLoad>,
    /// True if the node answered the latest request.
    pub(crate) is_current: bool,
}

#[derive(Debug)]
pub(crate) struct Peers {
    known: Mutex<Known>,
    requested_at: Mutex<u64>,
    wanted: SyncSender<()>,
    refreshed: Notify,
}

impl Peers {
    pub(crate) fn new() -> (Self, Receiver<()>) {
        let (wanted, wishes) = sync_channel(1);
        let (known, requested_at, refreshed) = Default::default();
        (
            Self {
                known,
                requested_at,
                wanted,
                refreshed,
            },
            wishes,
        )
    }

    pub(crate) fn known(&self) -> Known {
        lock(&self.known).clone()
    }

    /// Wakes the thread, so that it checks the state. If the queue is full, a wake-up is already pending.
    pub(crate) fn wake(&self) {
        let _ = self.wanted.try_send(());
    }

    pub(crate) async fn refresh(&self) {
        let now = SystemClock.now().0;
        if now < *lock(&self.requested_at) + SECOND {
            return;
        }
        *lock(&self.requested_at) = now;
        let refreshed = self.refreshed.notified();
        if self.wanted.try_send(()).is_ok() {
            // Answers that arrive too late appear when the page is next loaded.
            let _ = tokio::time::timeout(PAGE_LIMIT, refreshed).await;
        }
    }
}

/// Starts the thread that fetches summaries. The thread runs until the shared `State` is marked as closed.
pub(crate) fn start(state: Arc<State>, wishes: Receiver<()>, tls: Option<Tls>) -> io::Result<()> {
    spawn("summaries", move || {
        let mut open: BTreeMap<u32, ClientConnection> = BTreeMap::new();
        loop {
            let is_watched = wishes.recv_timeout(IDLE_INTERVAL).is_ok();
            if state.is_closed.load(Ordering::Acquire) {
                return;
            }
            let reading = lock(&state.watch).reading.clone();
            // Send all requests before waiting for any answer.
            let reachable = reading.peers.iter().filter(|(_, peer)| peer.cores_up > 0);
            let requests = reachable.filter_map(|(&node, _)| {
                let new = || {
                    connect(
                        &reading.address_of(node)?,
                        reading.identity.cluster,
                        tls.as_ref(),
                    )
                };
                let mut connection = open.remove(&node).or_else(new)?;
                // Request the page that begins after the last group. That page has the summary and no groups.
                connection
                    .ask(&InspectHead {
                        id: 0,
                        topic: Topic::Status,
                        argument: u64::MAX,
                    })
                    .ok()?;
                Some((node, connection))
            });
            open = requests.collect();
            open.retain(|node, connection| {
                receive(connection)
                    .filter(|answer| answer.summary.node == *node)
                    .map(|answer| lock(&state.peers.known).insert(*node, answer))
                    .is_some()
            });
            lock(&state.peers.known).retain(|node, answer| {
                answer.is_current = open.contains_key(node);
                reading.peers.contains_key(node)
            });
            state.peers.refreshed.notify_waiters();
            if !is_watched {
                open.clear();
            }
        }
    })
    .map(drop)
}

fn connect(target: &Place, cluster: u64, tls: Option<&Tls>) -> Option<ClientConnection> {
    target.resolve().ok()?.into_iter().find_map(|address| {
        let options = ClientOptions {
            timeout: ANSWER_LIMIT,
            clock: || SystemClock.now().0,
            ..ClientOptions::new(cluster)
        };
        match tls {
            None => ClientConnection::connect_with(address, options).ok(),
            Some(tls) => {
                ClientConnection::connect_secured(address, options, tls.credentials()).ok()
            }
        }
    })
}

/// Reads a peer's summary. Returns `None` on any error, and if the peer's version has no summaries.
fn receive(connection: &mut ClientConnection) -> Option<PeerAnswer> {
    let status: serde_json::Value =
        serde_json::from_slice(&connection.receive(ANSWER_LIMIT).ok()?.bulk).ok()?;
    let summary = &status["beside"]["summary"];
    Some(PeerAnswer {
        summary: Summary::deserialize(summary).ok()?,
        load: load::of_summary(summary),
        is_current: true,
    })
}
