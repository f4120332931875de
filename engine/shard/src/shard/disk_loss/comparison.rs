//! Replicas compare their logs when Raft's own rules cannot decide from which log the group
//! continues.
//!
//! | occasion | result |
//! |---|---|
//! | an operator accepts a loss of data | the most up-to-date log that can be reached wins |
//! | the members' data folders are copies | a copy votes only for the most up-to-date log |
//! | a leader appears that was elected after an accepted loss (in a later *era*) | the replica follows it, or stays out if its log has diverged |
//!
//! - A replica with an open comparison sends a summary of its log, its [`Standing`], to its peers
//!   with every heartbeat, and they reply with theirs. A comparison is never persisted.
//! - Before a replica discards anything that it has stored, the driver saves a copy of the core's
//!   data.

mod acceptance;

use std::collections::BTreeMap;

use bytes::Bytes;
use machine::ids::{EntryId, Index, NodeId, Term, Time};
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::transport::{ConnectionId, Outgoing, Transport};
use raft::config::Damage;
use raft::effects::Role;
use raft::message::{Body, Message};

use self::acceptance::Acceptance;
use crate::group::Groups;
use crate::io::{DynIo, DynWal};
use crate::metrics::incident::Incident;
use crate::peers::cluster::Cluster;
use crate::peers::request_kinds::STANDINGS;
use crate::peers::standing::{self, Standing};
use crate::peers::{Peer, frames};
use crate::setup::AcceptanceEnd;
use crate::shard::background::Background;
use crate::shard::shared_state::SharedState;
use crate::turn::decide;

/// The maximum number of comparisons that one heartbeat advances.
const SHARE: usize = 4096;
/// The pause after a failed attempt to save a copy of the core's data, in nanoseconds.
const SET_ASIDE_PAUSE_NS: u64 = 10_000_000_000;

/// A callback that makes a durable copy of the core's log and files, or returns the reason why it
/// cannot. The core blocks until it returns.
pub type SetAside = Box<dyn FnMut() -> Result<(), String> + Send>;

/// The state of one replica's comparison of its log with those of its peers.
#[derive(Debug, Default)]
struct Comparison {
    answers: BTreeMap<NodeId, Standing>,
    acceptance: Option<Acceptance>,
    /// True if the replica's data folder is a copy, and the copied log is at least as long as any member remembers this
    /// node's log to be.
    is_copy: bool,
    /// A leader that was elected after an operator accepted a loss of data, and that leader's term.
    /// This replica ignores the leader's entries until the leader has sent a summary of its log.
    new_leader: Option<(NodeId, Term)>,
    /// The time since which the replica is known to have committed entries that the group
    /// discarded.
    diverged_at: Option<Time>,
}

/// The log comparisons of one shard.
#[derive(Default)]
pub(crate) struct Comparisons {
    /// The open comparisons by slot.
    open: BTreeMap<u32, Comparison>,
    /// The slot with which the next heartbeat begins.
    cursor: u32,
    /// The id that all comparison requests share, because a reply may take longer than the interval
    /// between requests.
    request_id: Option<u64>,
    pub(crate) set_aside: Option<SetAside>,
    pub(crate) acceptance_end: Option<AcceptanceEnd>,
    /// The last entry of each replica at the time when the core's data was last copied.
    copied: Vec<EntryId>,
    /// The time and the reason of the last failure to copy the core's data.
    pub(crate) failure: Option<(Time, String)>,
}

impl Comparisons {
    /// Records that this node's operator accepts a loss of data in the group at `slot`.
    pub(crate) fn accept_loss(&mut self, slot: u32, now: Time) {
        self.open.entry(slot).or_default().acceptance = Some(Acceptance::local(now));
    }

    /// Begins the comparison that a replica from a copied data folder needs before it may vote.
    pub(super) fn confirm_copy(&mut self, slot: u32) {
        self.open.entry(slot).or_default().is_copy = true;
    }

    /// Forgets a peer's answers, because another process may be behind its new connection.
    pub(crate) fn forget_answers_of(&mut self, node: NodeId) {
        for comparison in self.open.values_mut() {
            comparison.answers.remove(&node);
        }
    }

    /// Returns the time since which a replica has been known to have diverged from its group.
    pub(crate) fn diverged_at(&self, slot: u32) -> Option<Time> {
        self.open.get(&slot)?.diverged_at
    }

    /// Returns whether a replica has diverged from its group, and is connected to that group's leader. Without such a
    /// leader, the operator may still choose to continue the group from this replica's log.
    pub(crate) fn is_overruled(&self) -> bool {
        self.open.values().any(|one| {
            let has_answered = |(leader, _)| one.answers.contains_key(&leader);
            one.diverged_at.is_some() && one.new_leader.is_some_and(has_answered)
        })
    }

    /// Returns whether the replica waits for an accepted loss to take effect.
    pub(crate) fn is_accepting(&self, slot: u32) -> bool {
        (self.open.get(&slot)).is_some_and(|comparison| comparison.acceptance.is_some())
    }

    /// Continues the open comparisons. Call it with every heartbeat.
    pub(crate) fn advance(
        &mut self,
        shared: &mut SharedState,
        background: &mut Background,
        io: &mut DynIo<'_>,
        now: Time,
        wall: u64,
    ) {
        let mut acceptances = (self.open.values()).filter_map(|one| one.acceptance.as_ref());
        if let Some(end) = (self.acceptance_end).take_if(|_| !acceptances.any(Acceptance::is_local))
        {
            end.0();
        }
        if self.open.is_empty() {
            // Keep a recent failure, because a replica that must be rebuilt may still be waiting for the copy of its
            // files to be saved.
            (self.failure).take_if(|(at, _)| now.since(*at) > 2 * SET_ASIDE_PAUSE_NS);
            return;
        }
        let next = self.open.range(self.cursor..);
        let slots: Vec<u32> = next.map(|(slot, _)| *slot).take(SHARE).collect();
        self.cursor = slots.get(SHARE - 1).map_or(0, |last| last + 1);
        let mut standings = Vec::new();
        for slot in slots {
            let mut one = self.open.remove(&slot).unwrap_or_default();
            if shared.groups[slot].is_outside() {
                continue;
            }
            let (peers, group) = (&shared.cluster.peers, shared.groups[slot].group);
            (one.answers).retain(|node, _| peers.of_group(group, *node).is_some_and(Peer::is_up));
            if let Some(decision) = one.continue_acceptance(shared, slot, now)
                && let Some(term) = self.carry_out(shared, background, io.wal, decision, now, wall)
                && let Some(acceptance) = &mut one.acceptance
            {
                acceptance.accepted = Some((decision.floor, term));
            }
            continue_confirmation(&mut shared.groups, slot, &mut one, now);
            self.continue_with_new_leader(shared, io.wal, slot, &mut one, now);
            let replica = &mut shared.groups[slot];
            decide::carry(replica, slot, &mut shared.turn, now);
            if one.acceptance.is_some() || one.is_copy || one.new_leader.is_some() {
                standing(&shared.groups, slot, Some(&one)).encode(&mut standings);
                self.open.insert(slot, one);
            }
        }
        self.request_standings(&mut shared.cluster, io.transport, Bytes::from(standings));
    }

    fn request_standings(
        &mut self,
        cluster: &mut Cluster,
        transport: &mut dyn Transport,
        own: Bytes,
    ) {
        if own.is_empty() {
            return;
        }
        let next_id = || cluster.peer_fetch.next_id();
        let id = *self.request_id.get_or_insert_with(next_id);
        let request = Outgoing {
            bulk_crc: crc32fast::hash(&own),
            bulk: vec![own],
            ..frames::request(STANDINGS, id, 0)
        };
        for connection in cluster.peers.iter().filter_map(|peer| peer.connection) {
            // A request that cannot be sent is repeated with the next heartbeat.
            let _ = transport.send(connection, request.clone());
        }
    }

    /// Replies to a peer's log summaries with this core's summaries for the same groups. Returns
    /// false if the request is malformed.
    pub(crate) fn reply_with_standings(
        &mut self,
        shared: &SharedState,
        io: &mut DynIo<'_>,
        connection: ConnectionId,
        head: &FetchHead,
        bulk: &[u8],
        now: Time,
    ) -> bool {
        let peer = (shared.cluster.peers.iter()).find(|peer| peer.connection == Some(connection));
        let (Some(requested), Some(peer)) = (Standing::parse_all(bulk), peer) else {
            return false;
        };
        let process = (peer.node, peer.incarnation);
        let mut answer = Vec::new();
        for theirs in requested {
            let Some(&slot) = shared.groups.slots.get(&theirs.group) else {
                continue;
            };
            if theirs.has(standing::ACCEPTS_LOSS) && !shared.groups[slot].is_outside() {
                let comparison = self.open.entry(slot).or_default();
                Acceptance::join(&mut comparison.acceptance, process, theirs.best, now);
            }
            let mut own = standing(&shared.groups, slot, self.open.get(&slot));
            let log = shared.groups[slot].raft.term_log();
            let has = |id: EntryId| log.term_at(id.index) == Some(id.term);
            let is_compacted = theirs.commit.index < log.snapshot().index;
            own.flags |= u64::from(has(theirs.last)) * standing::HAS_LAST;
            own.flags |= u64::from(!has(theirs.commit) && !is_compacted) * standing::LACKS_COMMIT;
            own.encode(&mut answer);
        }
        let answer = frames::answer(head, shared.setup.node, Some((0, answer)));
        // If the reply cannot be sent, the peer repeats its request.
        let _ = io.transport.send(connection, answer);
        true
    }

    /// Records a peer's reply with its log summaries. Returns false if the frame is the reply to
    /// another request.
    pub(crate) fn standings_came(&mut self, groups: &Groups, head: &PartHead, bulk: &[u8]) -> bool {
        if self.request_id != Some(head.id) {
            return false;
        }
        let standings = Standing::parse_all(bulk).filter(|_| head.status == PartStatus::Ok);
        for theirs in standings.unwrap_or_default() {
            if let Ok(node) = u32::try_from(head.number)
                && let Some(slot) = groups.slots.get(&theirs.group)
                && let Some(comparison) = self.open.get_mut(slot)
            {
                comparison.answers.insert(NodeId(node), theirs);
            }
        }
        true
    }

    /// Returns whether a replica may handle a message whose term shows that a loss was accepted
    /// after the replica's last entry. If not, the replica begins to compare its log with the
    /// sender's.
    #[cold]
    pub(crate) fn may_follow(
        &mut self,
        shared: &mut SharedState,
        wal: &dyn DynWal,
        from: NodeId,
        slot: u32,
        message: &Message,
    ) -> bool {
        let replica = &shared.groups[slot];
        let overwrites = matches!(message.body, Body::Append(_) | Body::Snapshot { .. });
        if !overwrites
            || message.term == replica.compared_term
            || message.term < replica.raft.term()
        {
            return true;
        }
        let is_empty =
            replica.raft.last_index() == Index(0) && !stores_more_than_log(shared, wal, slot);
        if is_empty {
            shared.groups[slot].compared_term = message.term;
            return true;
        }
        self.open.entry(slot).or_default().new_leader = Some((from, message.term));
        false
    }

    /// Lets a replica follow a leader that was elected after an accepted loss, if that leader has
    /// all of the replica's committed entries.
    fn continue_with_new_leader(
        &mut self,
        shared: &mut SharedState,
        wal: &dyn DynWal,
        slot: u32,
        comparison: &mut Comparison,
        now: Time,
    ) {
        let Some((leader, term)) = comparison.new_leader else {
            return;
        };
        let replica = &shared.groups[slot];
        let (group, commit) = (replica.group, replica.raft.commit());
        if replica.raft.last_id().term >= term {
            (comparison.new_leader, comparison.diverged_at) = (None, None);
            return;
        }
        let leads = |theirs: &&Standing| theirs.has(standing::IS_LEADER) && theirs.term == term;
        let Some(theirs) = comparison.answers.get(&leader).filter(leads) else {
            return;
        };
        if theirs.has(standing::LACKS_COMMIT) {
            if comparison.diverged_at.is_none() {
                comparison.diverged_at = Some(now);
                shared.metrics.report(Incident::Diverged { group, commit });
            }
            return;
        }
        let discards = !theirs.has(standing::HAS_LAST) || stores_more_than_log(shared, wal, slot);
        if !discards || self.set_aside(&shared.groups, slot, now) {
            (comparison.new_leader, comparison.diverged_at) = (None, None);
            shared.groups[slot].compared_term = term;
        }
    }

    /// Saves a copy of the core's data before a replica discards part of it, and returns whether
    /// that succeeded. One copy serves all replicas of the core whose logs have not changed since.
    pub(crate) fn set_aside(&mut self, groups: &Groups, slot: u32, now: Time) -> bool {
        let replicas = &groups.replicas;
        let last = replicas[slot as usize].raft.last_id();
        let Some(set_aside) = &mut self.set_aside else {
            return true;
        };
        if self.copied.get(slot as usize) == Some(&last) {
            return true;
        }
        if (self.failure.as_ref()).is_some_and(|(at, _)| now.since(*at) < SET_ASIDE_PAUSE_NS) {
            return false;
        }
        self.failure = set_aside().err().map(|reason| (now, reason));
        if self.failure.is_none() {
            self.copied = replicas.iter().map(|one| one.raft.last_id()).collect();
        }
        self.failure.is_none()
    }
}

fn standing(groups: &Groups, slot: u32, comparison: Option<&Comparison>) -> Standing {
    let replica = &groups[slot];
    let raft = &replica.raft;
    let acceptance = comparison.and_then(|one| one.acceptance.as_ref());
    let answers = comparison.into_iter().flat_map(|one| one.answers.values());
    let is_complete = raft.damage() == Damage::None && !raft.is_unconfirmed();
    // Report only durable entries. After an accepted loss, replicas vote only for a log that
    // reaches the best reported end, and an entry that is only in memory may vanish in a crash.
    let last = (raft.term_at(raft.durable())).map_or(raft.last_id(), |term| EntryId {
        term,
        index: raft.durable(),
    });
    let accepts_loss = acceptance.is_some_and(Acceptance::is_local);
    let is_halted = acceptance.is_some_and(|one| one.is_halted);
    let flags = [
        (standing::ACCEPTS_LOSS, accepts_loss),
        (standing::IS_COMPLETE, is_complete),
        (standing::HAS_VOTES, raft.damage() != Damage::Votes),
        (standing::IS_LEADER, raft.role() == Role::Leader),
        (standing::IS_HALTED, is_halted),
    ];
    Standing {
        group: replica.group,
        term: raft.term(),
        last,
        commit: EntryId {
            term: raft.term_at(raft.commit()).unwrap_or_default(),
            index: raft.commit(),
        },
        best: answers.fold(last, |best, theirs| best.max(theirs.last)),
        flags: flags
            .iter()
            .map(|(flag, is_set)| flag * u64::from(*is_set))
            .sum(),
    }
}

/// Lets a replica from a copied data folder vote once all members have sent their log
/// summaries. The log positions that peers remember are slightly out of date, so a member may
/// still have entries that this node acknowledged after the copy was made.
fn continue_confirmation(groups: &mut Groups, slot: u32, comparison: &mut Comparison, now: Time) {
    let raft = &mut groups[slot].raft;
    comparison.is_copy &= raft.is_unconfirmed();
    if !comparison.is_copy {
        return;
    }
    let (mut term, mut floor) = (raft.term(), raft.last_id());
    for member in raft.membership().members() {
        match comparison.answers.get(&member.node) {
            Some(theirs) if member.votes() => {
                (term, floor) = (term.max(theirs.term), floor.max(theirs.last));
            }
            None if member.node != raft.id() => return,
            _ => {}
        }
    }
    comparison.is_copy = false;
    raft.confirm_copy(term, floor, now);
}

/// Returns whether the disk holds entries or files of a group that its replica cannot use,
/// because something that they depend on is lost.
fn stores_more_than_log(shared: &SharedState, wal: &dyn DynWal, slot: u32) -> bool {
    let replica = &shared.groups[slot];
    let (group, last) = (replica.group.0, replica.raft.last_index());
    let entries = wal.entries(group);
    entries.is_some_and(|(first, count)| first + count > last.next().0)
        || replica.base.is_some_and(|base| base.last.index > last)
        || (shared.metrics.faults.iter()).any(|fault| fault.name.group == group)
}
