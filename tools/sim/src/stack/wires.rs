//! The streams from a node's gateway and services to the cores of a cluster.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use machine::caller::Caller;
use net::frame::{Codec, Kind};
use net::pool::Pool;
use net::request::{ReplyHead, RequestHead};
use net::session::Session;

use crate::client::Wire;
use crate::network::{Machine, Network, Place};
use crate::node::Node;
use crate::node_cores::NodeCores;
use crate::stack::SECOND;
use crate::transport;
use crate::world::World;

/// The time without an answer after which a stream is closed and dialled again, like a TCP timeout.
const SILENT_NS: u64 = 3 * SECOND;

/// A node's index in its cluster, and one of its cores.
pub(super) type Core = (usize, u16);

/// The head of a request, and the caller for whom it is sent.
type Named = (RequestHead, Option<Caller>);

struct Upstream {
    wire: Wire,
    /// Requests that wait for the handshake.
    waiting: VecDeque<(Named, Bytes)>,
    silent_since: Option<u64>,
}

/// The streams of one process. Dropping the value closes them.
pub(super) struct Wires {
    network: Network,
    endpoint: Place,
    machine: Machine,
    cluster: u64,
    members: Vec<Machine>,
    pool: Pool,
    upstreams: BTreeMap<Core, Upstream>,
    cores: NodeCores,
}

impl Wires {
    /// Prepares streams from the machine of `node` to the cluster of `member`.
    pub(super) fn towards(world: &World, node: usize, member: &Node) -> Self {
        Self {
            network: world.network.clone(),
            endpoint: world.services_endpoint(node),
            machine: node,
            cluster: member.cluster_number,
            members: member.members.clone(),
            pool: Pool::new(64 * Session::POOL_BYTES),
            upstreams: BTreeMap::new(),
            cores: NodeCores::of(&world.plan),
        }
    }

    /// Assumes at first that all nodes have this many cores, as a production node does.
    pub(super) const fn expecting(mut self, cores: u16) -> Self {
        self.cores.initial = cores;
        self
    }

    /// Returns the number of cores that the node with this index is assumed to have.
    pub(super) fn cores(&self, index: usize) -> u16 {
        self.cores.cores(self.members[index])
    }

    /// Sends a request as soon as the stream is open. Returns false if no stream can be opened.
    pub(super) fn send_request(&mut self, to: Core, head: Named, body: Bytes, now: u64) -> bool {
        if !self.upstreams.contains_key(&to) {
            let address = transport::address(self.members[to.0], to.1);
            let Some(end) = self.network.dial(self.endpoint, self.machine, address) else {
                self.cores.learn(self.members[to.0], to.1, None);
                return false;
            };
            let session = Session::new(
                self.cluster,
                Codec::None,
                self.pool.clone(),
                Default::default(),
            );
            let upstream = Upstream {
                wire: Wire { end, session },
                waiting: VecDeque::new(),
                silent_since: None,
            };
            self.upstreams.insert(to, upstream);
        }
        let upstream = self.upstreams.get_mut(&to).expect("it was just made");
        upstream.silent_since.get_or_insert(now);
        upstream.waiting.push_back((head, body));
        upstream.flush(&self.network);
        true
    }

    /// Sends and receives bytes. Returns the answers, and the cores whose stream has ended.
    pub(super) fn drive(&mut self, now: u64) -> (Vec<(ReplyHead, Bytes)>, Vec<Core>) {
        let (mut frames, mut lost) = (Vec::new(), Vec::new());
        self.upstreams.retain(|core, upstream| {
            let before = frames.len();
            let lives = upstream.wire.drive(&self.network, now, &mut frames);
            let (node, welcome) = (self.members[core.0], upstream.wire.session.welcome());
            if frames.len() > before {
                upstream.silent_since = None;
                self.cores.learn(node, core.1, welcome);
            }
            if lives
                && upstream
                    .silent_since
                    .is_none_or(|since| now - since < SILENT_NS)
            {
                upstream.flush(&self.network);
                return true;
            }
            if welcome.is_none() {
                self.cores.learn(node, core.1, None);
            }
            self.network.close(upstream.wire.end, false);
            lost.push(*core);
            false
        });
        let replies = frames.iter().filter(|frame| frame.kind == Kind::REPLY);
        let answers = replies.filter_map(|frame| {
            let head = ReplyHead::decode(&frame.head).ok()?;
            Some((head, Bytes::copy_from_slice(&frame.bulk)))
        });
        (answers.collect(), lost)
    }
}

impl Upstream {
    fn flush(&mut self, network: &Network) {
        while self.wire.session.welcome().is_some()
            && let Some(((head, caller), body)) = self.waiting.pop_front()
        {
            // A request that does not fit into the send queue is dropped, and repeated after its
            // timeout.
            let _ = self.wire.request_for(caller, &head, &body);
        }
        self.wire.write(network);
    }
}

impl Drop for Wires {
    fn drop(&mut self) {
        for upstream in self.upstreams.values() {
            self.network.close(upstream.wire.end, false);
        }
    }
}
