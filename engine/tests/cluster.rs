//! The cluster of real nodes that the tests run in their own process.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::clock::SystemClock;
use engine::{
    Client, EngineError, FormatOptions, GroupId, Io, Layout, Limits, Node, NodeId, Options,
    StateMachine, format,
};
use net::client::{ClientConnection, ClientError};
use net::inspect::{InspectHead, Topic};
use serde_json::Value;
use tempfile::TempDir;

use crate::gateway::caller::CLUSTER;
use crate::ports::free_nodes;

/// A timeout that is long enough for any running core to answer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(100);
/// A timeout that only a hanging test reaches.
pub(crate) const HANG_NS: u64 = 200_000_000_000;
/// An election timeout for tests that need one leader throughout, even if the machine stalls.
pub(crate) const STABLE_MS: u64 = 15_000;
/// The pause between two checks of a condition.
const POLL: Duration = Duration::from_millis(20);

type StartNode = Box<dyn Fn(&Path, &Options) -> Result<Node, EngineError>>;

/// A formatted cluster whose nodes have the ids from 1 on.
pub(crate) struct Cluster {
    pub(crate) layout: Layout,
    /// The options with which the next node starts.
    pub(crate) options: Options,
    pub(crate) nodes: Vec<Option<Node>>,
    folders: Vec<TempDir>,
    start_node: StartNode,
}

/// Returns a layout with free ports and small log segments.
pub(crate) fn small_layout(nodes: u32, cores: u16, groups: u64) -> Layout {
    let mut layout = Layout::new(CLUSTER, free_nodes(nodes, cores), cores, groups);
    layout.segment_bytes = 4 << 20;
    layout
}

/// Returns options with a short election timeout, and with cores that sleep as soon as they are idle.
pub(crate) fn quick_options(io: Io) -> Options {
    Options {
        io,
        election_timeout_ms: 300,
        awake_us: 0,
        ..Options::default()
    }
}

/// Polls a condition until it holds, and fails the test if it never does.
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = SystemClock.now().plus(HANG_NS);
    while !holds() {
        assert!(SystemClock.now() < deadline, "not in time: {what}");
        std::thread::park_timeout(POLL);
    }
}

impl Cluster {
    /// Formats a cluster. If `first_disk` is given, the first node's folder is created in it.
    pub(crate) fn new<M: StateMachine + 'static>(
        io: Io,
        layout: Layout,
        first_disk: Option<&Path>,
        machine: impl Fn(GroupId, Limits) -> M + Clone + Send + 'static,
    ) -> Self {
        let mut cluster = Self {
            layout,
            options: quick_options(io),
            nodes: Vec::new(),
            folders: Vec::new(),
            start_node: Box::new(move |dir: &Path, options: &Options| {
                Node::start(dir, options, machine.clone())
            }),
        };
        for id in 1..=cluster.layout.nodes.len() as u32 {
            let folder = match first_disk.filter(|_| id == 1) {
                Some(disk) => TempDir::new_in(disk),
                None => TempDir::new(),
            };
            cluster.folders.push(folder.expect("a temporary folder"));
            cluster.nodes.push(None);
            let options = FormatOptions::new(cluster.layout.clone(), id);
            format(&cluster.dir(id), &options).expect("an empty folder");
        }
        cluster
    }

    pub(crate) fn dir(&self, id: u32) -> PathBuf {
        self.folders[id as usize - 1].path().join("node")
    }

    /// Starts a node and returns it, so that the caller owns it.
    pub(crate) fn try_start(&self, id: u32) -> Result<Node, EngineError> {
        (self.start_node)(&self.dir(id), &self.options)
    }

    pub(crate) fn start(&mut self, id: u32) {
        let node = self.try_start(id).expect("the node starts");
        self.nodes[id as usize - 1] = Some(node);
    }

    pub(crate) fn start_all(&mut self) {
        (1..=self.nodes.len() as u32).for_each(|id| self.start(id));
    }

    pub(crate) fn stop(&mut self, id: u32) {
        let node = self.nodes[id as usize - 1].take().expect("it runs");
        node.stop().expect("it stops in order");
    }

    pub(crate) fn stop_all(&mut self) {
        (1..=self.nodes.len() as u32).for_each(|id| self.stop(id));
    }

    /// Returns a client with a unique client id.
    pub(crate) fn client(&self) -> Client {
        static IDENTITIES: AtomicU64 = AtomicU64::new(1);
        let identity = IDENTITIES.fetch_add(1, Ordering::Relaxed);
        let mut client = Client::new(self.layout.clone(), identity.into());
        client.set_patience(TIMEOUT);
        client
    }

    /// Returns a core's status as JSON text.
    pub(crate) fn core_status(&self, node: NodeId, core: u16) -> Result<Bytes, ClientError> {
        let address = self.layout.address_of(node, core).expect("a known node");
        let mut connection = ClientConnection::connect(address, self.layout.cluster, TIMEOUT)?;
        connection.ask(&InspectHead {
            id: 1,
            topic: Topic::Status,
            argument: 0,
        })?;
        Ok(connection.receive(TIMEOUT)?.bulk)
    }

    pub(crate) fn status(&self) -> Value {
        let status = self.core_status(NodeId(1), 0).expect("the node answers");
        serde_json::from_slice(&status).expect("a status is JSON")
    }

    /// Waits until [`Self::status`] fulfils a condition, and returns it.
    pub(crate) fn await_status(&self, holds: impl Fn(&Value) -> bool) -> Value {
        let deadline = SystemClock.now().plus(HANG_NS);
        loop {
            let status = self.status();
            if holds(&status) {
                return status;
            }
            assert!(SystemClock.now() < deadline, "{status:#}");
            std::thread::park_timeout(POLL);
        }
    }
}
