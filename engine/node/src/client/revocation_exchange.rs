//! Fetches the revocations of a node's peers. If one node knows that a certificate or a token is revoked, all nodes
//! then refuse it, including a new member or a node with a new disk.
//!
//! A node asks for the hash of a peer's list, and fetches the list only if it has not already fetched a list with that
//! hash.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use machine::ids::NodeId;
use shard::metrics::REVOCATIONS;

use crate::client::Client;
use crate::config::clock::SystemClock;
use crate::network::revocations::Revocations;
use crate::runtime::service_thread::ServiceThread;

/// The pause between the requests to two peers.
const PAUSE: Duration = Duration::from_secs(1);
/// The time after which a starting node asks no further peer.
const CATCH_UP_NS: u64 = 2_000_000_000;
/// The maximum number of pages in a peer's document of revocations. That is enough for several lists of the maximum
/// length.
const PAGES_MAX: u64 = 512;

/// The state with which one node fetches its peers' lists of revoked certificates and tokens.
pub(crate) struct RevocationExchange {
    revocations: Revocations,
    client: Client,
    /// The hash of the last document that was taken from each peer.
    taken: BTreeMap<NodeId, Bytes>,
}

impl RevocationExchange {
    pub(crate) const fn new(revocations: Revocations, client: Client) -> Self {
        Self {
            revocations,
            client,
            taken: BTreeMap::new(),
        }
    }

    /// Asks each node of the layout once. A node that is down must not prevent a start, so it is skipped.
    pub(crate) fn catch_up(&mut self) {
        let nodes = Vec::from_iter(
            self.client
                .layout()
                .nodes
                .iter()
                .map(|node| NodeId(node.id)),
        );
        let end = SystemClock.now().plus(CATCH_UP_NS);
        for node in nodes {
            if self.revocations.are_in_use() && SystemClock.now() < end {
                self.fetch(node);
            }
        }
        self.revocations.publish();
    }

    /// Keeps asking the present members in turn.
    pub(crate) fn follow(mut self, own: NodeId) -> io::Result<ServiceThread> {
        ServiceThread::start("revocations", Duration::ZERO, move |stop| {
            let mut waiting = Vec::new();
            loop {
                thread::park_timeout(PAUSE);
                if stop.load(Ordering::Acquire) {
                    return;
                }
                if waiting.is_empty()
                    && self.revocations.are_in_use()
                    && let Some(members) = self.client.members_at(own)
                {
                    // A node that is still starting may know no members.
                    let is_known = members.contains(&own);
                    waiting = members;
                    waiting.retain(|node| *node != own);
                    if is_known {
                        self.revocations.keep_refusals_of(&waiting);
                    }
                    // The nodes begin with different peers, so that news spreads in all directions at once.
                    waiting.sort_by_key(|node| node.0.wrapping_sub(own.0));
                }
                if let Some(peer) = waiting.pop() {
                    self.fetch(peer);
                }
                self.revocations.publish();
            }
        })
    }

    fn fetch(&mut self, node: NodeId) -> Option<()> {
        let mut page = |number| self.client.inspect((node, 0), REVOCATIONS + number);
        // A node that is starting, or has an earlier version, answers with its status instead.
        let hash = page(0).filter(|hash| hash.len() == size_of::<u128>())?;
        if self.taken.get(&node) == Some(&hash) {
            return Some(());
        }
        let mut document = Vec::new();
        for number in 1..=PAGES_MAX {
            match page(number)? {
                bytes if bytes.is_empty() => break,
                bytes => document.extend_from_slice(&bytes),
            }
        }
        self.revocations.take(node, &document, &hash)?;
        self.taken.insert(node, Bytes::copy_from_slice(&hash));
        Some(())
    }
}
