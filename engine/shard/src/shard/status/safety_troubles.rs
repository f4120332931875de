//! The problems (troubles) that arise when a core refuses to trust something: a new cluster whose
//! founders have not all agreed, a node with another founding id, clocks that disagree, or a state
//! that its peers contradict.

use machine::ids::Time;
use raft::effects::Role;

use crate::founding::StoredHistory;
use crate::group::digests::Verdict;
use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::incident::Incident;
use crate::metrics::kinds;
use crate::metrics::trouble::Trouble;
use crate::shard::status::ShardView;

/// The nanoseconds for which a core may wait for founders or clocks before that is reported.
const WAIT_NS: u64 = 2_000_000_000;

const START_FOUNDERS: &str = "start all founding nodes, and see what they report. If the cluster has existed before, \
    start the nodes that still have their data";
const FIND_CLUSTER: &str = "start the nodes that still have their data, or restore the backup. To begin a new ledger \
    instead, give all nodes an empty prefix or folder in --cold, and no --cold-previous";
const REACH_STORE: &str =
    "read the store's last error; check its address, credentials and their rights";
const JOIN_AGAIN: &str = "stop this node, move its folder aside, and format a new one with --join and --address. \
    If it is a cluster of its own, correct the other cluster's addresses, and restart this node";
const CHECK_ADDRESSES: &str = "check the addresses and host names of the nodes. Give clusters that share a network \
    different numbers";
const FREE_FOLDER: &str =
    "free disk space, and check the data folder's permissions; the node tries again by itself";
const SET_CLOCKS: &str =
    "start all nodes, and set their clocks: check the time server with timedatectl";
const START_VOTERS: &str = "start all nodes of the group, so that a majority can decide. If all differ, the state machine is \
    not deterministic: stop the clients, and keep the data folders for examination";
const EXAMINE: &str = "the replica is rebuilt by itself. Test this machine's memory, and examine its files in set-aside";

impl ShardView<'_> {
    /// Adds the troubles of the core and of these replicas to `found`.
    pub(super) fn add_safety_troubles(
        &self,
        found: &mut Vec<Trouble>,
        replicas: &[Replica],
        now: Time,
        since: &impl Fn(Time) -> Option<u64>,
    ) {
        let (founders, opened_at) = (&self.disk_loss.founders, self.metrics.condition.opened_at);
        let began = |at, trouble| Trouble {
            since_ns: since(at),
            ..trouble
        };
        if now.since(opened_at) >= WAIT_NS {
            found.extend(self.unfounded().map(|it| began(opened_at, it)));
        }
        if let Some(at) = founders.refounded_at {
            let text = Incident::Refounded.to_string();
            let trouble = Trouble::failure(kinds::REPLICA_DIVERGED, text, JOIN_AGAIN);
            found.push(began(at, trouble));
        } else if let Some((at, _)) = founders.strangers {
            let text = "a node of another cluster with the same number is refused".to_owned();
            let trouble = Trouble::warning(kinds::OTHER_CLUSTER, text, CHECK_ADDRESSES);
            found.push(began(at, trouble));
        }
        if let Some(cause) = self.cluster.node_founding.unsaved() {
            let text = format!("the record of the cluster's founding is not saved: {cause}");
            found.push(Trouble::failure(kinds::FILES_FAIL, text, FREE_FOLDER));
        }
        let lacks_time = |one: &&Replica| {
            one.raft.role() == Role::Leader
                && now.since(one.led_since) >= WAIT_NS
                && !self.cluster.time.may_stamp(one)
        };
        if let Some(replica) = replicas.iter().find(lacks_time) {
            let text = "writes are refused, because no majority of the clocks agrees".to_owned();
            let trouble = Trouble::failure(kinds::CLOCK_WRONG, text, SET_CLOCKS);
            found.push(began(replica.led_since, trouble));
        }
        let room = limits::TROUBLES_MAX.saturating_sub(found.len());
        let differing = replicas.iter().filter_map(of_digests).take(room);
        found.extend(differing.map(|(at, trouble)| began(at, trouble)));
    }

    /// Describes what a node waits for before it begins a new cluster, if it is waiting.
    fn unfounded(&self) -> Option<Trouble> {
        let (setup, node_founding) = (self.setup, &self.cluster.node_founding);
        let first = self.groups.replicas.first().filter(|_| setup.core == 0)?;
        let is_voter = first.raft.membership().is_voter(setup.node);
        let positions = &self.disk_loss.positions;
        // A node with a replaced disk waits for a new cluster to be founded only if no peer has any data that it could
        // send to this node.
        let has_no_source = node_founding.id() == 0
            && positions.is_blank()
            && first.raft.leader().is_none()
            && self.disk_loss.founders.are_peers_blank();
        let waits = first.raft.is_unconfirmed() || has_no_source;
        (is_voter && waits && positions.began_blank()).then_some(())?;
        let founders = &setup.nodes[..setup.founders];
        let awaited = self.disk_loss.founders.awaited(founders, setup.node, true);
        let awaited = Vec::from_iter(awaited.iter().map(ToString::to_string)).join(", ");
        let (cause, fix) = match node_founding.stored_history() {
            StoredHistory::Present => (
                "its object store has a history of this cluster".into(),
                FIND_CLUSTER,
            ),
            StoredHistory::Unknown => (
                "its object store has not shown that it has no history of this cluster".into(),
                REACH_STORE,
            ),
            StoredHistory::Absent if awaited.is_empty() => return None,
            StoredHistory::Absent => (
                format!("it waits for the founding node(s) {awaited}"),
                START_FOUNDERS,
            ),
        };
        let text = format!("this node has a new folder and begins no ledger, because {cause}");
        Some(Trouble::failure(kinds::NOT_FOUNDED, text, fix))
    }
}

fn of_digests(replica: &Replica) -> Option<(Time, Trouble)> {
    let (at, text, fix) = match replica.digests.verdict {
        Verdict::Agreed => return None,
        Verdict::Disputed(node, at) => {
            let text =
                format!("the state differs from that of node {node}, and neither has a majority");
            (at, text, START_VOTERS)
        }
        Verdict::Outvoted(at) => {
            let text = "this replica's state differed from the majority's, so it serves nothing";
            (at, text.to_owned(), EXAMINE)
        }
    };
    let text = format!("group {}: {text}", replica.group);
    let trouble = Trouble {
        group: Some(replica.group.0),
        ..Trouble::failure(kinds::REPLICA_DIVERGED, text, fix)
    };
    Some((at, trouble))
}
