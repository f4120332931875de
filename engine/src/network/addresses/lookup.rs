//! The thread that resolves the host names of the other nodes again, in case they have moved.
//!
//! - Cores report which nodes are connected, and poll a version counter to notice new addresses.
//!   They never block.
//! - The names of connected nodes are resolved too, but less often. A node that has moved may dial
//!   this one before the name server knows of the move, and the gateway still needs its address.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use raft::ids::NodeId;

use crate::network::addresses::place::Place;
use crate::telemetry::notices::{Notice, Notices, Severity};

/// How often the names are looked up while a node is unreachable, and while all are connected.
const EVERY: Duration = Duration::from_secs(2);
const EVERY_CONNECTED: Duration = Duration::from_secs(10);

/// A core's handle to the lookup thread. Each core has its own clone.
#[derive(Clone, Debug)]
pub(crate) struct Lookup {
    core: u16,
    told: Sender<Told>,
    found: Arc<LookupOutcome>,
    /// The last version of `found` that this core has processed.
    seen: u64,
}

#[derive(Clone, Debug)]
enum Told {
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
struct LookupOutcome {
    version: AtomicU64,
    /// The resolved address of each node's core 0. The lock is held only briefly.
    places: Mutex<Vec<(NodeId, SocketAddr)>>,
}

impl Lookup {
    /// Starts the lookup thread, which ends when the last core drops its handle.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub(crate) fn start(names: Vec<(NodeId, Place)>, notices: Notices) -> io::Result<Self> {
        let (told, inbox) = channel();
        let found = Arc::<LookupOutcome>::default();
        let names = Names {
            names,
            connected: BTreeSet::new(),
            unknown: BTreeSet::new(),
            found: Arc::clone(&found),
            notices,
        };
        let thread = thread::Builder::new().name("names".to_owned());
        // The thread is never joined, because a name server may answer late and nothing depends on
        // the thread's end.
        thread.spawn(move || names.run(&inbox, &mut Place::resolve))?;
        Ok(Self {
            core: 0,
            told,
            found,
            seen: 0,
        })
    }

    /// Returns a handle for another core.
    pub(crate) fn of_core(&self, core: u16) -> Self {
        Self {
            core,
            ..self.clone()
        }
    }

    /// Forwards a shard's notice to the lookup thread if it reports that a peer has connected or
    /// disconnected.
    pub(crate) fn hear(&self, notice: &Notice) {
        let (node, is_connected) = match notice {
            Notice::PeerConnected(node) => (*node, true),
            Notice::PeerDisconnected(node) => (*node, false),
            _ => return,
        };
        // The thread lives as long as a sender exists.
        let _ = self.told.send(Told::Link {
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
            let names = peers.filter(|(_, place)| place.fixed().is_none());
            let _ = self.told.send(Told::Names(names.collect()));
        }
    }

    /// Calls `tell` with the resolved core 0 address of every named node, if any address has
    /// changed since the last call.
    pub(crate) fn moved(&mut self, mut tell: impl FnMut(NodeId, SocketAddr)) {
        let version = self.found.version.load(Ordering::Acquire);
        if version == self.seen {
            return;
        }
        // A core must not block on the lock. The next turn tries again.
        let Ok(places) = self.found.places.try_lock() else {
            return;
        };
        self.seen = version;
        for &(node, address) in places.iter() {
            tell(node, address);
        }
    }
}

struct Names {
    names: Vec<(NodeId, Place)>,
    /// The pairs of peer and local core that are currently connected.
    connected: BTreeSet<(NodeId, u16)>,
    /// Nodes whose names were reported as unknown.
    unknown: BTreeSet<NodeId>,
    found: Arc<LookupOutcome>,
    notices: Notices,
}

impl Names {
    fn run(
        mut self,
        inbox: &Receiver<Told>,
        resolve: &mut impl FnMut(&Place) -> io::Result<Vec<SocketAddr>>,
    ) {
        loop {
            let is_complete = (self.names.iter()).all(|(node, _)| self.is_settled(*node));
            let told = if self.names.is_empty() {
                inbox.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                self.look(resolve);
                inbox.recv_timeout(if is_complete { EVERY_CONNECTED } else { EVERY })
            };
            match told {
                Ok(told) => self.take(told),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            // Drain the inbox, so that a burst of reports causes only one round of lookups.
            while let Ok(told) = inbox.try_recv() {
                self.take(told);
            }
        }
    }

    fn take(&mut self, told: Told) {
        match told {
            Told::Link {
                core,
                node,
                is_connected: true,
            } => {
                self.connected.insert((node, core));
            }
            Told::Link { core, node, .. } => {
                self.connected.remove(&(node, core));
            }
            Told::Names(names) => {
                if let Ok(mut places) = self.found.places.lock() {
                    let stays = |node: NodeId| {
                        names
                            .iter()
                            .any(|named| named.0 == node && self.names.contains(named))
                    };
                    places.retain(|(node, _)| stays(*node));
                }
                self.names = names;
            }
        }
    }

    /// Returns true if the node is connected and its name has been resolved. A connection alone is
    /// not enough: the peer may have dialled this node, and clients still need the peer's address.
    fn is_settled(&self, node: NodeId) -> bool {
        let mut cores = self.connected.range((node, 0)..=(node, u16::MAX));
        let places = self.found.places.lock();
        cores.next().is_some()
            && places.is_ok_and(|places| places.iter().any(|found| found.0 == node))
    }

    /// Resolves the names of all nodes.
    fn look(&mut self, resolve: &mut impl FnMut(&Place) -> io::Result<Vec<SocketAddr>>) {
        for at in 0..self.names.len() {
            let (node, place) = &self.names[at];
            let node = *node;
            let is_settled = self.is_settled(node);
            let subject = u64::from(node.0);
            match resolve(place) {
                Ok(found) => {
                    self.unknown.remove(&node);
                    if let Some(address) = self.found.take(node, &found, is_settled) {
                        let text = format!("node {node}, {place}, is at {address}");
                        self.notices
                            .say(Severity::Info, "a node has moved", subject, text);
                    }
                }
                Err(error) => {
                    if !is_settled && self.unknown.insert(node) {
                        let text = format!("node {node} is not found: {error}");
                        self.notices
                            .say(Severity::Warning, "a name is unknown", subject, text);
                    }
                }
            }
        }
    }
}

impl LookupOutcome {
    /// Stores the lookup result for a node. If the name of an unreachable node has several
    /// addresses, each call moves on to the next one. Returns the address if the node has moved, that
    /// is, if its previous address is not among the results.
    fn take(&self, node: NodeId, found: &[SocketAddr], is_settled: bool) -> Option<SocketAddr> {
        let mut places = self.places.lock().ok()?;
        let known = places.iter().position(|(known, _)| *known == node);
        let tried = known.and_then(|at| found.iter().position(|one| *one == places[at].1));
        let next = tried.map_or(0, |tried| (tried + usize::from(!is_settled)) % found.len());
        let address = *found.get(next)?;
        match known {
            Some(at) if places[at].1 == address => return None,
            Some(at) => places[at].1 = address,
            None => places.push((node, address)),
        }
        drop(places);
        self.version.fetch_add(1, Ordering::Release);
        tried.is_none().then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_followed_to_its_new_address_whether_it_is_connected_or_not() {
        let found = Arc::<LookupOutcome>::default();
        let place: Place = "db2:4000".parse().expect("a name");
        let mut names = Names {
            names: vec![(NodeId(2), place)],
            connected: BTreeSet::new(),
            unknown: BTreeSet::new(),
            found: Arc::clone(&found),
            notices: Notices::default(),
        };
        let (told, _inbox) = channel();
        let mut core = Lookup {
            core: 1,
            told,
            found,
            seen: 0,
        };
        let moves = |core: &mut Lookup| {
            let mut moves = Vec::new();
            core.moved(|node, address| moves.push((node.0, address.to_string())));
            moves
        };
        let at = |last| vec![SocketAddr::from(([10, 0, 0, last], 4000))];
        names.look(&mut |_| Ok(at(2)));
        assert_eq!(moves(&mut core), [(2, "10.0.0.2:4000".to_owned())]);
        assert_eq!(moves(&mut core), []);
        let connected = |is_connected| Told::Link {
            core: 1,
            node: NodeId(2),
            is_connected,
        };
        names.take(connected(true));
        names.look(&mut |_| Ok([at(2), at(3)].concat()));
        assert_eq!(moves(&mut core), [], "an address that works is kept");
        for last in [9, 2] {
            names.look(&mut |_| Ok(at(last)));
            assert_eq!(moves(&mut core), [(2, format!("10.0.0.{last}:4000"))]);
        }
        names.take(connected(false));
        names.look(&mut |_| Err(io::Error::other("nobody answers")));
        assert_eq!(moves(&mut core), [], "it may still be where it was");
        let both = || [at(2), at(3)].concat();
        names.look(&mut |_| Ok(both()));
        assert_eq!(moves(&mut core), [(2, "10.0.0.3:4000".to_owned())]);
        names.look(&mut |_| Ok(both()));
        assert_eq!(moves(&mut core), [(2, "10.0.0.2:4000".to_owned())]);
        names.look(&mut |_| Ok(at(7)));
        assert_eq!(moves(&mut core), [(2, "10.0.0.7:4000".to_owned())]);
    }
}
