//! Agrees on the cluster's founding id with the other nodes, and refuses nodes that have another id.
//! The *founders* are the nodes with which the cluster was formatted.
//!
//! A core sends a *statement* (its founding id, and whether it is ready to found a cluster) as the first frame of each
//! connection, and again whenever the statement changes.
//!
//! - A node without an id adopts that of a peer.
//! - A new cluster gets its id once all founders have stated that they are *blank* (have never taken part in a
//!   cluster), and that their object stores hold no backup of the cluster. Until then no founder votes. A minority of
//!   the founders may have replacement disks. Among the remaining founders, the one with the lowest node id generates
//!   the random founding id.
//! - In a cluster from before format level 7, the node with the lowest node id generates a founding id once all nodes
//!   have stated that they have none.

use std::collections::BTreeMap;

use machine::ids::{Index, NodeId, Time};
use machine::levels::{LEVEL_MAX, LEVEL_MIN};
use net::connection::End;
use net::ended::Ended;
use net::fetch::FetchHead;
use net::frame::Kind;
use net::refusal::Refusal;
use net::transport::{ConnectionId, Outgoing, PeerChange, Transport};
use raft::config::Damage;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::founding::{FoundingRecord, StoredHistory};
use crate::metrics::incident::Incident;
use crate::mutants::{Mutant, is_planted};
use crate::peers::request_kinds::FOUNDING;
use crate::shard::disk_loss::peer_positions::PeerPositions;
use crate::shard::shared_state::SharedState;
use crate::turn::decide;

/// A core's report to its peers of its founding id, and of whether it is ready to begin a new
/// cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Statement {
    record: FoundingRecord,
    is_blank: bool,
    has_entries: bool,
    /// True if the core has never taken part in a cluster, and has no evidence that this cluster
    /// already exists.
    consents: bool,
    /// True if `consents` is true, and the core's disk does not replace a lost one.
    may_found: bool,
}

impl Statement {
    fn encode(&self) -> Outgoing {
        let record = self.record;
        let bytes = [
            record.level,
            record.is_founder.into(),
            self.is_blank.into(),
            self.may_found.into(),
            self.consents.into(),
            self.has_entries.into(),
            0,
            0,
        ];
        let head = FetchHead {
            id: 0,
            group: u64::from_le_bytes(bytes),
            number: record.id,
            offset: record.original_stores[0],
            bytes: 0,
            kind: FOUNDING,
        };
        Outgoing::bare(Kind::FETCH, &head.encode())
    }

    fn decode(head: &FetchHead) -> Self {
        let [
            level,
            is_founder,
            is_blank,
            may_found,
            consents,
            has_entries,
            ..,
        ] = head.group.to_le_bytes();
        let record = FoundingRecord {
            id: head.number,
            level: level.min(LEVEL_MAX),
            is_founder: is_founder != 0,
            original_stores: [head.offset, 0, 0, 0],
        };
        Self {
            record,
            is_blank: is_blank != 0,
            has_entries: has_entries != 0,
            consents: consents != 0,
            may_found: may_found != 0,
        }
    }

    /// Returns whether two cores are known to belong to clusters that were founded separately.
    fn is_foreign_to(&self, other: &Self) -> bool {
        // A node that has data but no founding id belongs to a cluster from before format level 7.
        let is_older = |one: &Self, founded: &Self| {
            !one.is_blank && one.has_entries && founded.record.level > LEVEL_MIN
        };
        match (self.record.id, other.record.id) {
            _ if is_planted(Mutant::FoundingUnchecked) => false,
            (0, 0) => false,
            (0, _) => is_older(self, other),
            (_, 0) => is_older(other, self),
            (own, theirs) => own != theirs,
        }
    }
}

/// One shard's part in the agreement on the founding id.
#[derive(Debug)]
pub(crate) struct Founders {
    /// The last statement on each connection to a peer.
    statements: BTreeMap<ConnectionId, (NodeId, Statement)>,
    /// The statement that was last sent to all connected peers.
    stated: Option<Statement>,
    /// The founding id that was last passed to the core's transport and replicas.
    applied_id: u64,
    /// The format level at which a new cluster begins.
    pub(crate) first_level: u8,
    /// The times of the first and the latest recent contact with a node that has another founding
    /// id.
    pub(crate) strangers: Option<(Time, Time)>,
    /// The time at which this node discovered that it had founded its cluster a second time.
    pub(crate) refounded_at: Option<Time>,
}

impl Default for Founders {
    fn default() -> Self {
        Self {
            statements: BTreeMap::new(),
            stated: None,
            applied_id: 0,
            first_level: LEVEL_MAX,
            strangers: None,
            refounded_at: None,
        }
    }
}

fn statement(shared: &SharedState, positions: &PeerPositions) -> Statement {
    let (node_founding, replicas) = (&shared.cluster.node_founding, &shared.groups.replicas);
    let (record, is_blank) = (node_founding.record(), positions.is_blank());
    let consents = is_blank && node_founding.stored_history() == StoredHistory::Absent;
    let may_found = consents && replicas.iter().all(|one| one.raft.damage() == Damage::None);
    Statement {
        record,
        is_blank,
        has_entries: replicas.iter().any(|one| one.raft.last_index() > Index(0)),
        consents,
        may_found,
    }
}

/// Sends this core's statement on a new connection, before anything else.
pub(crate) fn greet(
    shared: &SharedState,
    positions: &PeerPositions,
    transport: &mut dyn Transport,
    connection: ConnectionId,
) {
    // A new connection refuses a frame only if it is closed already.
    let _ = transport.send(connection, statement(shared, positions).encode());
}

impl Founders {
    /// Records a peer's statement, and adopts the peer's founding id if this node has none. A node that gets its data
    /// from its peers also learns from the statement whether the cluster is a copy.
    pub(super) fn receive(
        &mut self,
        shared: &mut SharedState,
        positions: &PeerPositions,
        connection: ConnectionId,
        head: &FetchHead,
    ) {
        let Some(peer) = shared.cluster.peers.by_connection(connection) else {
            return;
        };
        let (node, theirs) = (peer.node, Statement::decode(head));
        self.statements.insert(connection, (node, theirs));
        let (own, record) = (statement(shared, positions), theirs.record);
        if !own.is_foreign_to(&theirs) && !shared.groups.replicas.is_empty() {
            let node_founding = &shared.cluster.node_founding;
            let is_founder = own.may_found && theirs.is_blank && record.is_founder;
            if record.id != 0 {
                node_founding.found(record.id, record.level, is_founder);
            }
            if record.original_stores[0] != 0 && positions.is_filled_by_peers() {
                node_founding.note_copy(Some(record.original_stores[0]));
            }
        }
    }

    /// Generates the founding id if it is this node's turn, acts on any change of this node's
    /// founding record, and disconnects peers that have another id.
    pub(super) fn advance(
        &mut self,
        shared: &mut SharedState,
        positions: &mut PeerPositions,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        let peers = &mut shared.cluster.peers;
        (self.statements).retain(|connection, _| peers.by_connection(*connection).is_some());
        self.draw(shared, positions, now);
        self.apply(shared, transport);
        positions.is_founder =
            self.applied_id != 0 && shared.cluster.node_founding.record().is_founder;
        let own = statement(shared, positions);
        if self.stated.replace(own) != Some(own) {
            for connection in shared.cluster.peers.iter().filter_map(|it| it.connection) {
                if transport.send(connection, own.encode()).is_err() {
                    self.stated = None;
                }
            }
        }
        let is_foreign = |_: &ConnectionId, it: &mut (NodeId, Statement)| own.is_foreign_to(&it.1);
        for (connection, _) in Vec::from_iter(self.statements.extract_if(.., is_foreign)) {
            if let Some(peer) = shared.cluster.peers.by_connection(connection) {
                peer.closed();
            }
            // Flush this core's statement, because the peer needs it to reach the same conclusion.
            transport.flush();
            transport.close(connection);
            self.note_stranger(now);
            self.withdraw_if_alone(shared, positions, now);
        }
    }

    /// Passes the founding id to the transport, and raises the groups to the format level at which
    /// the cluster was founded.
    pub(super) fn apply(&mut self, shared: &mut SharedState, transport: &mut dyn Transport) {
        let node_founding = &shared.cluster.node_founding;
        if self.applied_id == node_founding.id() {
            return;
        }
        let record = node_founding.record();
        self.applied_id = record.id;
        if !is_planted(Mutant::FoundingUnchecked) {
            transport.change_peers(PeerChange::Founded(record.id));
        }
        (shared.groups.replicas.iter_mut()).for_each(|one| one.reach(record.level));
    }

    /// Returns the nodes whose statements are still needed before a founding id can be generated.
    pub(crate) fn awaited(&self, nodes: &[NodeId], own: NodeId, is_new: bool) -> Vec<NodeId> {
        let has_agreed = |node: NodeId| {
            let mut statements = self.statements.values();
            statements.any(|(from, it)| *from == node && (it.consents || !is_new))
        };
        let nodes = nodes.iter().copied();
        Vec::from_iter(nodes.filter(|node| *node != own && !has_agreed(*node)))
    }

    /// Returns whether no connected peer has ever taken part in a cluster.
    pub(crate) fn are_peers_blank(&self) -> bool {
        self.statements.values().all(|(_, it)| it.is_blank)
    }

    fn may_found(&self, node: NodeId) -> bool {
        (self.statements.values()).any(|(from, it)| *from == node && it.may_found)
    }

    fn draw(&self, shared: &SharedState, positions: &PeerPositions, now: Time) {
        let (setup, node_founding) = (&shared.setup, &shared.cluster.node_founding);
        let first = shared.groups.replicas.first();
        let Some(first) = first.filter(|_| setup.core == 0 && node_founding.id() == 0) else {
            return;
        };
        let (own, membership) = (statement(shared, positions), first.known_membership());
        let mut nodes = Vec::from_iter(membership.members().iter().map(|member| member.node));
        let is_due = match own.is_blank {
            true => own.may_found && self.are_peers_blank(),
            false => {
                nodes.extend(&setup.nodes);
                // Wait until the membership is stable. During a change, two nodes could each believe that they have the
                // lowest id.
                first.known_leader().is_some() && !membership.is_joint()
            }
        };
        let may_draw =
            |node: &&NodeId| !own.is_blank || **node == setup.node || self.may_found(**node);
        let candidates = Vec::from_iter(nodes.iter().filter(may_draw));
        if is_due
            && 2 * candidates.len() > nodes.len()
            && candidates.into_iter().min() == Some(&setup.node)
            && self.awaited(&nodes, setup.node, own.is_blank).is_empty()
        {
            let id = xxh3_64_with_seed(&now.0.to_le_bytes(), setup.seed).max(1);
            let level = [LEVEL_MIN, self.first_level][usize::from(own.is_blank)];
            node_founding.found(id, level, own.is_blank);
        }
    }

    /// Records a handshake that failed because the other node has a different founding id.
    pub(super) fn connection_ended(
        &mut self,
        shared: &mut SharedState,
        positions: &mut PeerPositions,
        ended: &Ended,
        now: Time,
    ) {
        match (ended.why, ended.dialled) {
            (End::Refused(Refusal::OtherFounding), Some(_)) => self.note_stranger(now),
            (End::Told(Refusal::OtherFounding), _) => {
                self.note_stranger(now);
                self.withdraw_if_alone(shared, positions, now);
            }
            // The peer's version is too old to know founding ids, so it cannot belong to a cluster that
            // this process has founded.
            (End::Refused(Refusal::UnknownVersion { min, .. }), None)
                if min == u16::from(LEVEL_MAX) && positions.began_blank() =>
            {
                self.withdraw_if_alone(shared, positions, now);
            }
            _ => {}
        }
    }

    fn note_stranger(&mut self, now: Time) {
        self.strangers.get_or_insert((now, now)).1 = now;
    }

    /// Stops this node's groups if the node has founded a new cluster alone, but a node with another founding id still
    /// treats it as a member.
    ///
    /// That happens if a cluster began with one node, grew, and the first node was then formatted again.
    fn withdraw_if_alone(
        &mut self,
        shared: &mut SharedState,
        positions: &mut PeerPositions,
        now: Time,
    ) {
        let own = shared.setup.node;
        let is_alone = shared.groups.replicas.iter().all(|one| {
            let membership = one.raft.membership();
            membership.generation() == 1 && matches!(membership.members(), [it] if it.node == own)
        });
        if !is_alone || shared.groups.replicas.is_empty() || self.refounded_at.is_some() {
            return;
        }
        self.refounded_at = Some(now);
        positions.is_withdrawn = true;
        shared.metrics.report(Incident::Refounded);
        for (slot, replica) in (0..).zip(&mut shared.groups.replicas) {
            replica.raft.withdraw(now);
            decide::carry(replica, slot, &mut shared.turn, now);
        }
    }
}
