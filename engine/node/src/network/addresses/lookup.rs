//! Resolves the host names of a node's peers repeatedly, in case the peers move.
//!
//! - Cores report which peers are connected, and poll a version counter to notice new addresses.
//!   They never block. A separate thread receives their reports and starts the lookup threads,
//!   because a thread that a core started would inherit that core's CPU affinity.
//! - The names of connected peers are resolved too, but less often. A node that has moved may dial
//!   this one before the name server knows of the move, and the gateway still needs its address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use machine::ids::NodeId;

use crate::network::addresses::host_name::HostName;
use crate::network::addresses::name_resolver::{LookupResult, PAUSE, Subscription, subscribe};
use crate::network::addresses::place::Place;
use crate::telemetry::notices::{Notice, Notices, Severity};

/// The pause between two lookups of a connected peer.
const PAUSE_CONNECTED: Duration = Duration::from_secs(10);

/// A core's view of the peers' addresses. Each core has its own clone.
#[derive(Clone, Debug)]
pub struct Lookup {
    core: u16,
    events: Sender<PeerEvent>,
    shared: Arc<PeerAddresses>,
    /// The last version of the addresses that this core has processed.
    seen: u64,
}

enum PeerEvent {
    /// A core has connected to a node, or lost the connection.
    Link {
        core: u16,
        node: NodeId,
        is_connected: bool,
    },
    /// The current list of peers that are addressed by host name.
    Names(Vec<(NodeId, Place)>),
}

#[derive(Debug, Default)]
struct PeerAddresses {
    version: AtomicU64,
    peers: Mutex<Peers>,
    notices: Notices,
}

#[derive(Debug, Default)]
struct Peers {
    named: BTreeMap<NodeId, NamedPeer>,
    /// The pairs of peer and local core that are currently connected.
    connected: BTreeSet<(NodeId, u16)>,
}

#[derive(Debug)]
struct NamedPeer {
    /// The addresses of the peer's core 0.
    name: HostName,
    subscription: Option<Subscription>,
    /// True if the name was reported as unknown.
    is_unknown: bool,
}

impl Lookup {
    /// Resolves these names repeatedly, until the last core drops its clone.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub(crate) fn start(names: Vec<(NodeId, Place)>, notices: Notices) -> io::Result<Self> {
        let (events, inbox) = channel();
        let shared = Arc::new(PeerAddresses {
            notices,
            ..PeerAddresses::default()
        });
        let own = Arc::clone(&shared);
        let run = move || {
            for event in std::iter::once(PeerEvent::Names(names)).chain(inbox) {
                let Ok(mut peers) = own.peers.lock() else {
                    return;
                };
                peers.take_event(event);
                peers.subscribe(&own);
            }
        };
        thread::Builder::new().name("peers".to_owned()).spawn(run)?;
        Ok(Self {
            core: 0,
            events,
            shared,
            seen: 0,
        })
    }

    /// Returns a clone for another core.
    pub(crate) fn of_core(&self, core: u16) -> Self {
        Self {
            core,
            ..self.clone()
        }
    }

    /// Passes on a shard's notice if it reports that a peer has connected or disconnected.
    pub(crate) fn hear(&self, notice: &Notice) {
        let (node, is_connected) = match notice {
            Notice::PeerConnected(node) => (*node, true),
            Notice::PeerDisconnected(node) => (*node, false),
            _ => return,
        };
        // Sending cannot fail, because the receiving thread lives as long as a sender exists.
        let _ = self.events.send(PeerEvent::Link {
            core: self.core,
            node,
            is_connected,
        });
    }

    /// Reports that the set of peers or their addresses have changed. Only core 0 forwards the
    /// list, since it is the same on all cores.
    pub(crate) fn peers_are(&mut self, peers: impl Iterator<Item = (NodeId, Place)>) {
        // Deliver all resolved addresses again, because this core may have ignored those of nodes
        // that it did not know yet.
        self.seen = 0;
        if self.core == 0 {
            let names = peers.filter(|(_, endpoint)| endpoint.fixed().is_none());
            let _ = self.events.send(PeerEvent::Names(names.collect()));
        }
    }

    /// If any address has changed since the last call, calls `notify` for every node that has a host name, with the
    /// resolved address of the node's core 0.
    pub fn moved(&mut self, mut notify: impl FnMut(NodeId, SocketAddr)) {
        let version = self.shared.version.load(Ordering::Acquire);
        // A core must not block on the lock. The next turn tries again.
        if version != self.seen
            && let Ok(peers) = self.shared.peers.try_lock()
        {
            self.seen = version;
            for (node, peer) in &peers.named {
                peer.name
                    .address()
                    .into_iter()
                    .for_each(|at| notify(*node, at));
            }
        }
    }
}

impl Peers {
    fn take_event(&mut self, event: PeerEvent) {
        match event {
            PeerEvent::Link {
                core,
                node,
                is_connected,
            } => {
                match is_connected {
                    true => self.connected.insert((node, core)),
                    false => self.connected.remove(&(node, core)),
                };
                if let Some(peer) = self.named.get(&node) {
                    peer.subscription.iter().for_each(Subscription::refresh);
                }
            }
            PeerEvent::Names(names) => {
                (self.named)
                    .retain(|node, peer| names.contains(&(*node, peer.name.place().clone())));
                for (node, endpoint) in names {
                    self.named.entry(node).or_insert(NamedPeer {
                        name: HostName::new(endpoint),
                        subscription: None,
                        is_unknown: false,
                    });
                }
            }
        }
    }

    /// Subscribes to the new names. If a thread cannot be started, the next event tries again.
    fn subscribe(&mut self, shared: &Arc<PeerAddresses>) {
        for (&node, peer) in &mut self.named {
            if peer.subscription.is_none() {
                let (shared, endpoint) = (Arc::downgrade(shared), peer.name.place().clone());
                let subscriber =
                    move |answer| shared.upgrade()?.take_answer(node, &endpoint, answer);
                peer.subscription = subscribe(peer.name.place().clone(), subscriber).ok();
            }
        }
    }
}

impl PeerAddresses {
    /// Handles the result of looking up a peer's name, and returns the pause before the next
    /// lookup. While the peer is unreachable, each result moves on to the next of its addresses.
    fn take_answer(
        &self,
        node: NodeId,
        endpoint: &Place,
        answer: LookupResult,
    ) -> Option<Duration> {
        let mut peers = self.peers.lock().ok()?;
        let Peers { named, connected } = &mut *peers;
        let peer = (named.get_mut(&node)).filter(|peer| peer.name.place() == endpoint)?;
        let before = peer.name.address();
        // Lookups slow down only if the peer is connected and its address is known. A peer that dialled this node is
        // connected without a known address, but clients still need that address.
        let mut cores = connected.range((node, 0)..=(node, u16::MAX));
        let is_settled = cores.next().is_some() && before.is_some();
        let say = |severity, kind, text| self.notices.say(severity, kind, node.0.into(), text);
        match peer.name.take_answer(answer) {
            Ok(()) => {
                peer.is_unknown = false;
                let address = peer.name.address()?;
                if before != Some(address) {
                    let text = format!("node {node}, {endpoint}, is at {address}");
                    say(Severity::Info, "a node has moved", text);
                } else if !is_settled {
                    peer.name.skip(address);
                }
            }
            Err(_) if is_settled || peer.is_unknown => {}
            Err(error) => {
                peer.is_unknown = true;
                let text = format!("node {node} is not found: {error}");
                say(Severity::Warning, "a name is unknown", text);
            }
        }
        if peer.name.address() != before {
            self.version.fetch_add(1, Ordering::Release);
        }
        Some(if is_settled { PAUSE_CONNECTED } else { PAUSE })
    }
}

#[test]
fn a_node_is_followed_to_its_new_address_whether_it_is_connected_or_not() {
    let (shared, node) = (Arc::<PeerAddresses>::default(), NodeId(2));
    let endpoint: Place = "db2:4000".parse().expect("a name");
    let mut core = Lookup {
        core: 1,
        events: channel().0,
        shared: Arc::clone(&shared),
        seen: 0,
    };
    let at = |last| SocketAddr::from(([10, 0, 0, last], 4000));
    let mut moves_after = |answer: LookupResult| {
        shared.take_answer(node, &endpoint, answer);
        let mut moves = Vec::new();
        core.moved(|node, address| moves.push((node, address)));
        moves
    };
    let report = |event| shared.peers.lock().expect("no panic").take_event(event);
    let link = |is_connected| PeerEvent::Link {
        core: 1,
        node,
        is_connected,
    };
    report(PeerEvent::Names(vec![(node, endpoint.clone())]));
    assert_eq!(moves_after(Ok(vec![at(2)])), [(node, at(2))]);
    report(link(true));
    let both = || Ok(vec![at(2), at(3)]);
    assert_eq!(moves_after(both()), [], "an address that works is kept");
    for last in [9, 2] {
        assert_eq!(moves_after(Ok(vec![at(last)])), [(node, at(last))]);
    }
    report(link(false));
    let failure = Err(io::Error::other("nobody answers"));
    assert_eq!(moves_after(failure), [], "it may still be where it was");
    for last in [3, 2] {
        assert_eq!(moves_after(both()), [(node, at(last))]);
    }
    assert_eq!(moves_after(Ok(vec![at(7)])), [(node, at(7))]);
}
