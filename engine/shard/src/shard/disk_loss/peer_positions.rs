//! Detects that a node's disk was replaced or rolled back, by having its peers remember how far its
//! log reached.
//!
//! A node that has forgotten votes or acknowledgements would break Raft's safety. So after a start
//! it checks whether its log is complete:
//!
//! ```text
//! the watermarks beside the log prove it -> complete
//! otherwise, the peers are queried:
//!     no peer remembers a longer log     -> complete
//!     some peer remembers a longer log   -> incomplete
//! ```
//!
//! - Until the result is known, the replicas on this core store entries, but neither vote nor count
//!   in quorums. If the log is incomplete, every replica of the core recovers as one that may have
//!   forgotten its votes.
//! - An election quorum must reply. Without that many nodes, no leader could be elected anyway.
//! - A *blank* node has never taken part in a cluster, so it cannot know whether another node has. Blank nodes confirm
//!   each other only as [founders](super::founders), and only if all of them reply.
//! - A peer abstains if its own disk was created after the cluster was founded. Such a peer cannot tell whether this
//!   node's log is its first log or replaces a lost one. If too few peers remain, the log counts as incomplete.
//! - A copied log and its watermarks may be outdated even if they match each other. If the peers
//!   with original logs form the quorums, the copy recovers from them. Otherwise all members must
//!   reply and compare their logs.
//! - Nodes send each other their log positions a few times a second, and record them in the
//!   watermarks beside the log.
//! - A node that changes its number of cores gets new logs, copied from the old ones
//!   (their *predecessors*). A peer remembers the positions of both, and includes them in its replies.
//!   The node can thus detect a data folder from before the change, and check that the predecessors
//!   were complete.

mod found_log;
pub(crate) mod position_marks;
mod settling;

use bytes::Bytes;
use machine::ids::{GroupId, NodeId, Term, Time};
use machine::levels::{LEVEL_MAX, LEVEL_MIN};
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::Kind;
use net::placement::NodeCore;
use net::transport::Outgoing;
use raft::config::Damage;
use raft::membership::Membership;
use wal::marks::{PeerMark, Trust};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

pub(crate) use self::found_log::FoundLog;
use self::position_marks::{Owner, Position};
use crate::group::Groups;
use crate::group::replica::Replica;
use crate::io::{DynIo, DynWal};
use crate::mutants::{Mutant, is_planted};
use crate::peers::request_kinds::POSITION;
use crate::setup::Setup;
use crate::shard::disk_loss::comparison::Comparisons;
use crate::shard::shared_state::SharedState;
use crate::snapshot::old_history::{self, OldHistories};
use crate::turn::{Turn, decide};

/// The interval at which a node sends its log position to its peers, in nanoseconds.
const REPORT_INTERVAL_NS: u64 = 250_000_000;

/// Flag in the `group` field: the sender's log is a copy, and may be outdated.
const IS_COPY: u64 = 1;
/// Flag in a position report: the sender knows that its log is complete.
const IS_SURE: u64 = 2;
/// Flag in a position report: the sender is still fetching files of old transfers (old history) from its peers.
const LACKS_HISTORY: u64 = 8;
/// Bytes 1 and 2 of the flags in a position report: the highest format level that the sender supports, and
/// the level that its groups reach without an upgrade command.
const LEVELS: u64 = u32::from_le_bytes([0, LEVEL_MAX, LEVEL_MIN, 0]) as u64;
/// Flag in a reply: the sender's disk was created after the cluster was founded.
const IS_YOUNG: u64 = 2;
/// Flag in a reply: the sender has never taken part in a cluster.
const IS_BLANK: u64 = 4;

/// Returns the highest format level that the sender of a position report supports.
pub(crate) const fn reported_level(head: &FetchHead) -> u8 {
    head.group.to_le_bytes()[1]
}

/// The state of the exchange of log positions with one core of a node.
#[derive(Clone, Copy, Debug)]
struct PeerPosition {
    node: NodeId,
    core: NodeCore,
    /// The log position that the node last reported. In the record for this node itself, a position
    /// only signifies that the disk is newer than the cluster.
    reported: Option<Position>,
    /// True once the peer has replied with the position of this node's log that it remembers.
    has_answered: bool,
    /// True if the peer's reply stated that its own log is not a possibly outdated copy.
    is_original: bool,
    /// True if the peer's reply proves nothing, because the peer's disk is newer than the cluster.
    abstains: bool,
    /// True if the peer's reply stated that it has never taken part in a cluster.
    is_blank: bool,
    /// True if the peer's last report stated that it does not know yet whether its own log is
    /// complete.
    doubts: bool,
    /// True if the peer's last report stated that it lacks files of old transfers (old history).
    lacks_history: bool,
    /// True if this node's last report to the peer stated that this node lacks files of old transfers.
    sent_lacking: bool,
    /// The id that all requests to this peer share, or 0 before the first one. They share it
    /// because a reply may take longer than the interval between requests.
    request_id: u64,
    /// The position of this node's log that was last sent to the peer.
    sent_position: u64,
}

impl PeerPosition {
    const fn of(node: NodeId, core: NodeCore) -> Self {
        Self {
            node,
            core,
            reported: None,
            has_answered: false,
            is_original: false,
            abstains: false,
            is_blank: false,
            doubts: false,
            lacks_history: false,
            sent_lacking: false,
            request_id: 0,
            sent_position: 0,
        }
    }
}

/// One shard's record of its peers' log positions, and of whether its own log is known to be
/// complete.
pub(crate) struct PeerPositions {
    trust: Trust,
    found: FoundLog,
    /// The records, in the order in which the watermarks file stores them. The list begins with one
    /// record for each node of the initial layout, for the core with the same number as this one.
    peers: Vec<PeerPosition>,
    /// True once the replicas of all groups that this node has joined are known to be complete, and
    /// the watermarks were updated to record that.
    is_adopted: bool,
    /// Becomes true one reporting interval after `is_adopted`, when the watermarks are durable.
    is_sure: bool,
    /// True if the core had never taken part in a cluster when it started. `is_blank` stays true until
    /// the core knows that it has a complete log from a leader.
    began_blank: bool,
    is_blank: bool,
    /// True if this node's data folder took part in founding the cluster.
    pub(super) is_founder: bool,
    /// True if the replicas must never be confirmed, because this node has begun a second cluster
    /// by mistake.
    pub(super) is_withdrawn: bool,
    next_at: Time,
}

impl PeerPositions {
    /// Creates the record for the nodes of the cluster.
    ///
    /// `watermarks` has the log positions that those nodes reported before the restart, and the positions of this log's
    /// predecessors (the logs from before a change of cores).
    pub(crate) fn new(
        trust: Trust,
        mut found: FoundLog,
        setup: &Setup,
        watermarks: impl Iterator<Item = PeerMark>,
    ) -> Self {
        let (own, is_confirmed) = (setup.node_core(), found.was_settled);
        let mut peers = Vec::from_iter(setup.nodes.iter().map(|node| PeerPosition::of(*node, own)));
        for (owner, position) in watermarks.filter_map(|one| position_marks::decode(&one, own)) {
            match owner {
                Owner::Core(node, core) => {
                    let index = index_of(&mut peers, node, core);
                    peers[index].reported.get_or_insert(position);
                }
                Owner::Predecessor { .. } if is_confirmed => {}
                Owner::Predecessor { core, was_settled } => {
                    found.add_predecessor(core, position, was_settled)
                }
            }
        }
        Self {
            trust,
            found,
            peers,
            is_adopted: false,
            is_sure: false,
            began_blank: false,
            is_blank: false,
            is_founder: false,
            is_withdrawn: false,
            next_at: Time(0),
        }
    }

    /// Adds a record for a node that has none. It reuses the record of a node for which `is_gone`
    /// returns true, if there is one.
    pub(crate) fn add(&mut self, node: NodeId, own: NodeCore, is_gone: impl Fn(NodeId) -> bool) {
        if self.peers.iter().any(|one| one.node == node) {
            return;
        }
        match self.peers.iter_mut().find(|one| is_gone(one.node)) {
            Some(gone) => *gone = PeerPosition::of(node, own),
            None => self.peers.push(PeerPosition::of(node, own)),
        }
    }

    /// Returns whether the watermarks beside the log fail to prove that the log contains everything
    /// that this node acknowledged.
    pub(crate) fn doubts(&self) -> bool {
        self.trust != Trust::Proven && !is_planted(Mutant::NobodyAsked)
    }

    pub(crate) const fn is_sure(&self) -> bool {
        self.is_sure
    }

    /// Finds out whether the core has never taken part in a cluster. Call it once, before any
    /// replica is confirmed.
    pub(super) fn note_blank(&mut self, groups: &Groups) {
        // The replicas of a restored cluster have terms from the start.
        let is_blank = |one: &Replica| {
            one.raft.vote().is_none() && (!self.found.was_settled || one.raft.term() == Term(0))
        };
        self.began_blank = groups.replicas.iter().all(is_blank);
        self.is_blank = self.began_blank;
    }

    pub(crate) const fn began_blank(&self) -> bool {
        self.began_blank
    }

    pub(crate) const fn is_blank(&self) -> bool {
        self.is_blank
    }

    /// Returns whether this core may be about to receive its data from its peers.
    pub(super) fn is_filled_by_peers(&self) -> bool {
        !self.is_sure && (self.began_blank || self.trust == Trust::Copied)
    }

    pub(super) const fn trust(&self) -> Trust {
        self.trust
    }

    /// Returns whether the peer has not yet recorded that its log is complete. A power failure could then make the peer
    /// count as having lost its disk.
    pub(crate) fn is_unsettled(&self, node: NodeId) -> bool {
        self.peers.iter().any(|one| one.node == node && one.doubts)
    }

    /// Returns whether the peer still needs files of old transfers that only other nodes have.
    pub(crate) fn lacks_history(&self, node: NodeId) -> bool {
        (self.peers.iter()).any(|one| one.node == node && one.lacks_history)
    }

    /// Returns the index of the record of a node's core, which is added if necessary.
    pub(crate) fn index_of(&mut self, node: NodeId, core: NodeCore) -> usize {
        index_of(&mut self.peers, node, core)
    }

    /// Iterates over the records of the cores that run a group, or did so before a change of cores.
    fn running(&self, group: GroupId) -> impl Iterator<Item = &PeerPosition> {
        self.peers.iter().filter(move |one| one.core.runs(group.0))
    }

    fn agrees(&self, group: GroupId, node: NodeId) -> bool {
        (self.running(group)).any(|one| one.node == node && one.has_answered && !one.abstains)
    }

    /// Returns whether enough members have replied, none of which remembers this node's log as longer than it is.
    fn has_witnesses(&self, group: GroupId, membership: &Membership, own: NodeId) -> bool {
        let agrees = |node: NodeId| node == own || self.agrees(group, node);
        if !self.began_blank || is_planted(Mutant::QuorumFounds) {
            return membership.is_election_quorum(agrees);
        }
        let is_witness = |node: NodeId| {
            let mut records = self.running(group);
            self.agrees(group, node) && records.all(|one| one.node != node || !one.is_blank)
        };
        // An empty disk that replaces a lost one cannot confirm this log. But it has no data either, so
        // founding a new cluster loses nothing that it holds.
        let has_nothing = |node: NodeId| {
            (self.running(group)).any(|one| one.node == node && one.has_answered && one.is_blank)
        };
        let mut members = membership.members().iter().map(|member| member.node);
        members.clone().any(is_witness)
            && membership.is_election_quorum(|node| node == own || is_witness(node))
            || self.is_founder
                && membership.is_election_quorum(agrees)
                && members.all(|node| agrees(node) || has_nothing(node))
    }

    /// Returns whether the peers whose logs are originals can repair a copied replica without needing that replica in a
    /// quorum.
    fn originals_suffice(&self, group: GroupId, membership: &Membership, own: NodeId) -> bool {
        let is_original = |node| {
            self.running(group)
                .any(|one| one.node == node && one.is_original)
        };
        if !membership.is_voter(own) || is_planted(Mutant::MovedFolderLosesVotes) {
            return self.running(group).any(|one| one.is_original);
        }
        membership.is_election_quorum(is_original) && membership.is_commit_quorum(is_original)
    }

    /// Returns whether a replica should stop waiting for replies and recover from this leader. That is the case if the
    /// leader has replied and some peer's disk is too new to confirm this node's log.
    fn gives_up(&self, group: GroupId, leader: NodeId) -> bool {
        let all = || self.running(group);
        all().any(|one| one.abstains) && all().any(|one| one.node == leader && one.has_answered)
    }

    /// Records the log position that a peer reports. Returns the reply, whose head has the position
    /// that this node remembered for that peer before. Its body has the positions from the times when
    /// the peer's node had another number of cores.
    pub(crate) fn record_report(
        &mut self,
        shared: &SharedState,
        wal: &mut dyn DynWal,
        node: NodeId,
        core: NodeCore,
        head: &FetchHead,
    ) -> Outgoing {
        let is_copy = self.trust == Trust::Copied && !self.is_sure;
        let is_young = self.note_newer_disk(shared, wal);
        let mut others: Vec<[U64; 3]> = Vec::new();
        let is_other = |one: &&mut PeerPosition| one.node == node && one.core.cores != core.cores;
        for other in self.peers.iter_mut().filter(is_other) {
            (other.doubts, other.lacks_history) = (false, false);
            let position = other
                .reported
                .filter(|_| !is_planted(Mutant::OtherCoresForgotten));
            let core = u64::from(position_marks::encode_core(other.core));
            others.extend(position.map(|Position { birth, lsn }| [core, birth, lsn].map(U64::new)));
        }

        let index = self.index_of(node, core);
        let peer = &mut self.peers[index];
        let before = peer.reported;
        peer.doubts = head.group & IS_SURE == 0;
        peer.lacks_history = head.group & LACKS_HISTORY > 0;
        // A peer that may have lost records must not overwrite the position that it reported
        // earlier.
        if before.is_none() && others.is_empty() || !peer.doubts {
            let (birth, lsn) = (head.offset, head.number);
            peer.reported = Some(Position { birth, lsn });
            self.store_position(&shared.setup, wal, index);
        }

        let answer = PartHead {
            id: head.id,
            group: (u64::from(is_copy) * IS_COPY)
                | (u64::from(is_young) * IS_YOUNG)
                | (u64::from(self.is_blank) * IS_BLANK),
            number: before.map_or(0, |before| before.lsn),
            total: before.map_or(0, |before| before.birth),
            status: before.map_or(PartStatus::Missing, |_| PartStatus::Ok),
        };
        let body = others.as_bytes();
        Outgoing {
            bulk: Vec::from_iter((!body.is_empty()).then(|| Bytes::copy_from_slice(body))),
            bulk_crc: crc32fast::hash(body),
            ..Outgoing::bare(Kind::PART, &answer.encode())
        }
    }

    /// Returns whether this node's disk is newer than the cluster, and records that in the
    /// watermarks. That is the case if the node lost its votes before its log was ever known to be
    /// complete.
    fn note_newer_disk(&mut self, shared: &SharedState, wal: &mut dyn DynWal) -> bool {
        let mut replicas = shared.groups.replicas.iter();
        let is_young = !self.found.was_settled
            && !self.is_sure
            && replicas.any(|one| one.raft.damage() == Damage::Votes);
        let index = self.index_of(shared.setup.node, shared.setup.node_core());
        if is_young && self.peers[index].reported.is_none() {
            let (birth, lsn) = (self.found.birth, self.found.upto);
            self.peers[index].reported = Some(Position { birth, lsn });
            self.store_position(&shared.setup, wal, index);
        }
        self.peers[index].reported.is_some()
    }

    /// Rewrites all log positions in the watermarks file, because their indexes in it may have changed
    /// with the restart. The positions of this log's predecessors come first, since they never change
    /// and must not be overwritten.
    pub(super) fn store_positions(&self, setup: &Setup, wal: &mut dyn DynWal) {
        for (index, watermark) in self.found.predecessor_marks().enumerate() {
            wal.set_peer_watermark(index, &watermark);
        }
        (0..self.peers.len()).for_each(|index| self.store_position(setup, wal, index));
    }

    fn store_position(&self, setup: &Setup, wal: &mut dyn DynWal, index: usize) {
        let peer = &self.peers[index];
        if let Some(position) = peer.reported {
            let owner = Owner::Core(peer.node, peer.core);
            let watermark = position_marks::encode(owner, position, setup.node_core());
            wal.set_peer_watermark(self.found.predecessor_count() + index, &watermark);
        }
    }

    /// Handles a peer's reply with the position of this node's log that the peer remembers. Returns false if the frame
    /// is the reply to another request.
    pub(crate) fn record_reply(
        &mut self,
        shared: &mut SharedState,
        comparisons: &mut Comparisons,
        wal: &mut dyn DynWal,
        head: &PartHead,
        body: &[u8],
        now: Time,
    ) -> bool {
        let found = &self.found;
        let mut all = self.peers.iter_mut();
        let Some(peer) = all.find(|one| one.request_id == head.id && head.id > 0) else {
            return false;
        };
        if self.is_sure {
            return true;
        }
        let is_known = head.status == PartStatus::Ok;
        let others = <[[U64; 3]]>::ref_from_bytes(body).unwrap_or_default();
        let lacks = |core, birth, lsn| found.lacks(core, Position { birth, lsn });
        let lacks_other = |[core, birth, lsn]: &[U64; 3]| {
            position_marks::decode_core(core.get() as u32)
                .is_some_and(|core| lacks(core, birth.get(), lsn.get()))
        };
        let saw_more = is_known && lacks(shared.setup.node_core(), head.total, head.number)
            || others.iter().any(lacks_other);
        peer.has_answered = true;
        peer.is_original = head.group & IS_COPY == 0;
        peer.abstains = head.group & IS_YOUNG > 0 && !found.was_settled;
        peer.is_blank = head.group & IS_BLANK > 0;
        if saw_more {
            lose_votes_everywhere(&mut shared.groups, &mut shared.turn, now);
        } else {
            self.confirm_replicas(shared, comparisons, now);
        }
        self.note_newer_disk(shared, wal);
        true
    }

    /// Decides for each unconfirmed replica whether it is complete or must recover from its peers,
    /// once enough members have replied.
    pub(super) fn confirm_replicas(
        &mut self,
        shared: &mut SharedState,
        comparisons: &mut Comparisons,
        now: Time,
    ) {
        let is_copy = self.trust == Trust::Copied;
        for slot in 0..shared.groups.replicas.len() as u32 {
            let replica = &mut shared.groups[slot];
            if !replica.raft.is_unconfirmed() || self.is_withdrawn || replica.is_rebuilding {
                continue;
            }
            let (own, group) = (shared.setup.node, replica.group);
            let agrees = |node: NodeId| node == own || self.agrees(group, node);
            let membership = replica.raft.membership();
            let gives_up = |leader| self.gives_up(group, leader);
            if is_copy && self.originals_suffice(group, membership, own) {
                replica.raft.lose_votes(now);
            } else if is_copy && (membership.members().iter()).all(|member| agrees(member.node)) {
                shared.cluster.node_founding.note_copy(None);
                comparisons.confirm_copy(slot);
            } else if !is_copy && self.has_witnesses(group, membership, own) {
                replica.raft.confirm_memory(now);
            } else if replica.raft.leader().is_some_and(gives_up) {
                replica.raft.lose_votes(now);
            } else {
                continue;
            }
            decide::carry(replica, slot, &mut shared.turn, now);
        }
    }

    /// Periodically sends this log's position to the peers. Each report also requests the position
    /// that the peer remembers.
    pub(crate) fn exchange(
        &mut self,
        shared: &mut SharedState,
        io: &mut DynIo<'_>,
        old: &mut OldHistories,
        now: Time,
    ) {
        self.note_newer_disk(shared, io.wal);
        if now < self.next_at {
            return;
        }
        self.next_at = now.plus(REPORT_INTERVAL_NS);
        if !self.is_sure {
            // Wait one interval before claiming a complete log, so that the watermarks that record
            // it are durable.
            self.is_sure = self.is_adopted;
            self.is_adopted = self.settle_replicas(&mut shared.groups, &mut shared.turn, now);
            if self.is_adopted {
                io.wal.adopt_watermarks();
            }
        }
        if self.is_blank && self.is_sure {
            self.is_blank = (shared.groups.replicas.iter()).all(|one| one.raft.term() == Term(0));
        }
        let was_lacking = old.is_lacking;
        let lacks = |one: &Replica| one.is_void && was_lacking || old_history::lacks_rows(one);
        old.is_lacking = (shared.groups.replicas.iter()).any(|one| !one.is_outside() && lacks(one));
        self.report_lacking(shared, io, old);
        for at in 0..self.peers.len() {
            let peer = self.peers[at];
            let is_news = peer.sent_position < io.wal.durable().0;
            if peer.node != shared.setup.node && (is_news || !self.is_sure) {
                self.send_report(shared, io, old, at);
            }
        }
    }

    /// Tells the peers whether this node lacks files of old transfers, unless they already know. A leader must learn
    /// this before this node acknowledges a snapshot.
    pub(crate) fn report_lacking(
        &mut self,
        shared: &mut SharedState,
        io: &mut DynIo<'_>,
        old: &OldHistories,
    ) {
        for at in 0..self.peers.len() {
            let peer = self.peers[at];
            if peer.node != shared.setup.node && peer.sent_lacking != old.is_lacking {
                self.send_report(shared, io, old, at);
            }
        }
    }

    /// Sends this log's position to the peer whose record has this index.
    pub(crate) fn send_report(
        &mut self,
        shared: &mut SharedState,
        io: &mut DynIo<'_>,
        old: &OldHistories,
        index: usize,
    ) {
        let peer = &mut self.peers[index];
        let link = (shared.cluster.peers.on(peer.node)).find(|one| one.core == Some(peer.core));
        let Some(connection) = link.and_then(|link| link.connection) else {
            return;
        };
        let fresh = shared.cluster.peer_fetch.next_id();
        if peer.request_id == 0 {
            peer.request_id = fresh;
        }
        let id = peer.request_id;
        let (is_sure, found) = (self.is_sure, &self.found);
        let is_copy = self.trust == Trust::Copied && !is_sure;
        // A node that has not yet confirmed that its log is complete reports the position that it found at startup.
        let upto = match is_sure {
            true => io.wal.durable().0,
            false => found.upto,
        };
        let is_lacking = old.is_lacking;
        let head = FetchHead {
            id,
            group: (u64::from(is_copy) * IS_COPY)
                | (u64::from(is_sure) * IS_SURE)
                | (u64::from(is_lacking) * LACKS_HISTORY)
                | LEVELS,
            number: upto,
            offset: found.birth,
            bytes: 0,
            kind: POSITION,
        };
        let request = Outgoing::bare(Kind::FETCH, &head.encode());
        if io.transport.send(connection, request).is_ok() {
            (peer.sent_position, peer.sent_lacking) = (upto, is_lacking);
        }
    }
}

fn index_of(peers: &mut Vec<PeerPosition>, node: NodeId, core: NodeCore) -> usize {
    let found = peers
        .iter()
        .position(|one| (one.node, one.core) == (node, core));
    found.unwrap_or_else(|| {
        peers.push(PeerPosition::of(node, core));
        peers.len() - 1
    })
}

/// Marks all unconfirmed replicas as having lost their votes, because the disk was replaced or
/// rolled back.
fn lose_votes_everywhere(groups: &mut Groups, turn: &mut Turn, now: Time) {
    for slot in 0..groups.replicas.len() as u32 {
        let replica = &mut groups[slot];
        if replica.raft.is_unconfirmed() {
            replica.raft.lose_votes(now);
            decide::carry(replica, slot, turn, now);
        }
    }
}
