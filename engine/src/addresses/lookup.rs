//! The thread that resolves host names again while their nodes are unreachable, since they may have moved.
//!
//! - Cores report which nodes are connected, and compare one number to notice a new address: they never wait.
//! - While all nodes are connected the thread sleeps.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use raft::ids::NodeId;

use crate::addresses::place::Place;
use crate::notices::{Notice, Notices, Severity};

/// How often the name of an unreachable node is looked up.
const EVERY: Duration = Duration::from_secs(2);

/// A core's view of nodes that have names. Clones of the first one are for other cores.
#[derive(Clone, Debug)]
pub(crate) struct Lookup {
    core: u16,
    told: Sender<Told>,
    found: Arc<LookupOutcome>,
    /// What of `found` this core has seen.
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
    /// These are the other nodes that have names.
    Names(Vec<(NodeId, Place)>),
}

#[derive(Debug, Default)]
struct LookupOutcome {
    version: AtomicU64,
    /// Where core 0 of each node is. Locked for the time of a copy.
    places: Mutex<Vec<(NodeId, SocketAddr)>>,
}

impl Lookup {
    /// Starts the thread. It ends when the last core drops its view.
    ///
    /// # Errors
    /// When the system cannot start a thread.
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
        // Not joined: a name server may answer late, and nothing depends on the thread's end.
        thread.spawn(move || names.run(&inbox, &mut Place::resolve))?;
        Ok(Self {
            core: 0,
            told,
            found,
            seen: 0,
        })
    }

    /// The view of another core.
    pub(crate) fn of_core(&self, core: u16) -> Self {
        Self {
            core,
            ..self.clone()
        }
    }

    /// Handles a notice of a core's shard.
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

    /// The core's peers are others now, or elsewhere. Core 0 speaks for all.
    pub(crate) fn peers_are(&mut self, peers: impl Iterator<Item = (NodeId, Place)>) {
        // What was found before this core knew the node is told again.
        self.seen = 0;
        if self.core == 0 {
            let names = peers.filter(|(_, place)| place.fixed().is_none());
            let _ = self.told.send(Told::Names(names.collect()));
        }
    }

    /// Calls `tell` with the addresses of core 0 of nodes that have moved since the last call.
    pub(crate) fn moved(&mut self, mut tell: impl FnMut(NodeId, SocketAddr)) {
        let version = self.found.version.load(Ordering::Acquire);
        if version == self.seen {
            return;
        }
        // Not waited for: the next turn looks again.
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
    /// Which core is connected to which node.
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
            let told = if is_complete {
                inbox.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                self.look(resolve);
                inbox.recv_timeout(EVERY)
            };
            match told {
                Ok(told) => self.take(told),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            // What came together is looked at together.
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

    /// Connected, and found: a node that dialled this one has an address that clients need.
    fn is_settled(&self, node: NodeId) -> bool {
        let mut cores = self.connected.range((node, 0)..=(node, u16::MAX));
        let places = self.found.places.lock();
        cores.next().is_some()
            && places.is_ok_and(|places| places.iter().any(|found| found.0 == node))
    }

    /// Resolves the names of all unreachable nodes.
    fn look(&mut self, resolve: &mut impl FnMut(&Place) -> io::Result<Vec<SocketAddr>>) {
        for at in 0..self.names.len() {
            let (node, place) = &self.names[at];
            let node = *node;
            if self.is_settled(node) {
                continue;
            }
            let subject = u64::from(node.0);
            match resolve(place) {
                Ok(found) => {
                    self.unknown.remove(&node);
                    if let Some(address) = self.found.take(node, &found) {
                        let text = format!("node {node}, {place}, is at {address}");
                        self.notices
                            .say(Severity::Info, "a node has moved", subject, text);
                    }
                }
                Err(error) => {
                    if self.unknown.insert(node) {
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
    /// Takes the result of a lookup for an unreachable node; several addresses are used in turn. Returns the address if it
    /// is new.
    fn take(&self, node: NodeId, found: &[SocketAddr]) -> Option<SocketAddr> {
        let mut places = self.places.lock().ok()?;
        let known = places.iter().position(|(known, _)| *known == node);
        let tried = known.and_then(|at| found.iter().position(|one| *one == places[at].1));
        let next = tried.map_or(0, |tried| (tried + 1) % found.len());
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
    fn a_node_that_is_away_is_looked_up_and_one_that_is_there_is_not() {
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
        names.look(&mut |_| panic!("it is there"));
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
