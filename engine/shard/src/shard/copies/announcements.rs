//! Leaders announce their groups to all nodes, so that a node without a copy can still route
//! requests, follow membership changes and report the cluster's health.
//!
//! - A group is announced once a second, and at the next heartbeat if its leader or its
//!   configuration has changed. A peer gets each configuration only once on a connection.
//! - While a group has no leader, its voters announce it. Members with new disks thus learn that they belong to the
//!   group, and can take part when an operator accepts a loss of data.
//! - After an accepted loss, replicas that still have the discarded entries announce nothing once they know that they
//!   have diverged. The other replicas forget the earlier announcements of the diverged ones.
//! - An announcement may come from a deposed leader or an outdated voter. It therefore never causes a
//!   deletion by itself; see [`super::vacating`].

use std::collections::BTreeMap;

use bytes::Bytes;
use machine::ids::{GroupId, Index, NodeId, Term, Time};
use net::transport::{ConnectionId, Outgoing, Transport};
use raft::effects::Role;
use raft::membership::Membership;
use rustc_hash::FxHashSet;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::group::absence::Announced;
use crate::group::era;
use crate::group::replica::Replica;
use crate::limits::TABLES_MAX;
use crate::peers::frames;
use crate::peers::request_kinds::ANNOUNCEMENTS;
use crate::setup::Setup;
use crate::shard::disk_loss::comparison::Comparisons;
use crate::shard::shared_state::SharedState;
use crate::shard::status::condition;

const EVERY_NS: u64 = 1_000_000_000;
/// The bytes of group configurations that are announced at one heartbeat. The remaining configurations
/// wait for the next heartbeat.
const CONFIGURATION_BYTES_MAX: usize = 256 << 10;
/// The size in bytes at which a frame of announcements is sent and a new frame is begun.
const FRAME_BYTES: usize = 256 << 10;

/// The head of one group's announcement. It is followed by the group's configuration, which takes `membership_bytes`
/// bytes.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Head {
    group: U64,
    term: U64,
    generation: U64,
    commit: U64,
    tables: [[U64; 2]; TABLES_MAX],
    membership_bytes: U32,
    is_leader: u8,
    is_stalled: u8,
    is_unfinished: u8,
}

/// The connections that have received a group's configuration.
#[derive(Default)]
struct Informed {
    term: Term,
    generation: u64,
    connections: FxHashSet<ConnectionId>,
}

/// One shard's record of what it has announced.
#[derive(Default)]
pub(crate) struct Announcer {
    /// The groups that this core announces, by slot.
    groups: BTreeMap<u32, Informed>,
    next_at: Time,
}

impl Announcer {
    /// Sends the announcements that are due, and forgets the leaders that have stopped sending
    /// theirs. Call it at every heartbeat.
    pub(crate) fn tend(
        &mut self,
        shared: &mut SharedState,
        comparisons: &Comparisons,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        let (is_due, timeout) = (now >= self.next_at, shared.setup.patience());
        let silence_max = EVERY_NS + 2 * timeout;
        let mut before = std::mem::take(&mut self.groups);
        for (slot, replica) in (0..).zip(&mut shared.groups.replicas) {
            let own_term = replica.raft.last_known_id().term;
            (replica.announced).take_if(|one| era::is_later(own_term, one.term));
            if let Some(announced) = &mut replica.announced
                && now.since(announced.received_at) > silence_max
            {
                announced.leader = None;
            }
            if may_announce(replica) {
                replica.announced = None;
                let (term, generation) = (
                    replica.raft.term(),
                    replica.committed_membership().generation(),
                );
                let is_same = |one: &Informed| (one.term, one.generation) == (term, generation);
                let informed = before.remove(&slot).filter(is_same).unwrap_or_default();
                self.groups.insert(
                    slot,
                    Informed {
                        term,
                        generation,
                        ..informed
                    },
                );
            } else if is_due
                && is_voter_without_leader(replica)
                && now.since(replica.led_since) > timeout
                && comparisons.diverged_at(slot).is_none()
            {
                self.groups.insert(slot, Informed::default());
            }
        }

        if is_due {
            self.next_at = now.plus(EVERY_NS);
        }
        for peer in shared.cluster.peers.iter() {
            if let Some(connection) = peer.connection.filter(|_| peer.alive) {
                let bodies =
                    self.bodies(shared, connection, &|group| peer.runs(group), is_due, now);
                if !bodies
                    .into_iter()
                    .all(|body| send(transport, connection, body))
                {
                    self.forget(connection);
                }
            }
        }
    }

    /// Forgets what was sent on a connection, because it has closed or has refused a frame.
    pub(crate) fn forget(&mut self, connection: ConnectionId) {
        for informed in self.groups.values_mut() {
            informed.connections.remove(&connection);
        }
    }

    /// Returns the bodies of the frames for one peer. `runs` says which groups that peer runs. Unless `is_due` is true,
    /// the bodies include only the groups whose configuration the peer lacks.
    fn bodies(
        &mut self,
        shared: &SharedState,
        connection: ConnectionId,
        runs: &dyn Fn(GroupId) -> bool,
        is_due: bool,
        now: Time,
    ) -> Vec<Vec<u8>> {
        let (mut bodies, mut body, mut spent) = (Vec::new(), Vec::new(), 0);
        for (slot, informed) in &mut self.groups {
            let (replica, mut membership) = (&shared.groups[*slot], Vec::new());
            if !runs(replica.group) {
                continue;
            }
            if spent < CONFIGURATION_BYTES_MAX && informed.connections.insert(connection) {
                replica.committed_membership().encode(&mut membership);
                spent += membership.len();
            } else if !is_due {
                continue;
            }
            body.extend_from_slice(head(&shared.setup, replica, membership.len(), now).as_bytes());
            body.append(&mut membership);
            if body.len() >= FRAME_BYTES {
                bodies.push(std::mem::take(&mut body));
            }
        }
        bodies.extend((!body.is_empty()).then_some(body));
        bodies
    }
}

/// Returns whether the replica leads a group that is placed on a pool of nodes, and knows which
/// configuration is committed.
fn may_announce(replica: &Replica) -> bool {
    let raft = &replica.raft;
    raft.role() == Role::Leader
        && raft.term_at(raft.commit()) == Some(raft.term())
        && replica.committed_membership().pool().is_some()
}

fn is_voter_without_leader(replica: &Replica) -> bool {
    let raft = &replica.raft;
    raft.leader().is_none()
        && !replica.is_absent()
        && raft.last_index() > Index(0)
        && raft.membership().is_voter(raft.id())
}

fn head(setup: &Setup, replica: &Replica, membership_bytes: usize, now: Time) -> Head {
    let mut tables = [[U64::ZERO; 2]; TABLES_MAX];
    let mut entries = tables.iter_mut();
    replica.machine.hooks().health.tables(&mut |table| {
        if let Some(entry) = entries.next() {
            *entry = [table.rows, table.rows_max].map(U64::new);
        }
    });
    Head {
        group: replica.group.0.into(),
        term: replica
            .raft
            .term_at(replica.raft.commit())
            .unwrap_or_default()
            .0
            .into(),
        is_leader: (replica.raft.role() == Role::Leader).into(),
        generation: replica.committed_membership().generation().into(),
        commit: replica.raft.commit().0.into(),
        tables,
        membership_bytes: (membership_bytes as u32).into(),
        is_unfinished: replica.machine.hooks().waiting.is_unfinished().into(),
        is_stalled: condition::stalled_since(setup, replica, now)
            .is_some()
            .into(),
    }
}

fn send(transport: &mut dyn Transport, connection: ConnectionId, body: Vec<u8>) -> bool {
    let frame = Outgoing {
        bulk_crc: crc32fast::hash(&body),
        bulk: vec![Bytes::from(body)],
        ..frames::request(ANNOUNCEMENTS, 0, 0)
    };
    transport.send(connection, frame).is_ok()
}

/// Parses a frame's announcements. Returns `None` if it is malformed.
pub(crate) fn parse(mut body: &[u8]) -> Option<Vec<(Head, Option<Membership>)>> {
    let mut all = Vec::new();
    while !body.is_empty() {
        let (head, rest) = Head::read_from_prefix(body).ok()?;
        let (encoded, rest) = rest.split_at_checked(head.membership_bytes.get() as usize)?;
        let membership = (!encoded.is_empty()).then(|| Membership::decode(encoded));
        all.push((head, membership.transpose().ok()?));
        body = rest;
    }
    Some(all)
}

/// Records a peer's announcements. Returns whether they contain a new configuration, or `None` if the frame is
/// malformed.
pub(crate) fn receive(
    shared: &mut SharedState,
    from: NodeId,
    body: &[u8],
    now: Time,
) -> Option<bool> {
    let mut has_news = false;
    for (head, membership) in parse(body)? {
        let Some(slot) = shared.groups.slot_of(head.group.get()) else {
            continue;
        };
        let (known, term) = (&mut shared.groups[slot].announced, Term(head.term.get()));
        let leader = (head.is_leader != 0).then_some(from);
        let is_better = |known: &Announced| match leader {
            Some(_) => known.term > term,
            None => {
                known.leader.is_some()
                    || (known.term, known.membership.generation()) > (term, head.generation.get())
            }
        };
        if known.as_deref().is_some_and(is_better) {
            continue;
        }
        has_news |= membership.is_some();
        let is_same = |known: &mut Box<Announced>| {
            (known.term, known.membership.generation()) == (term, head.generation.get())
        };
        let Some(membership) = membership.or_else(|| Some(known.take_if(is_same)?.membership))
        else {
            continue;
        };
        *known = Some(Box::new(Announced {
            leader,
            received_at: now,
            term,
            commit: Index(head.commit.get()),
            is_stalled: head.is_stalled != 0,
            is_unfinished: head.is_unfinished != 0,
            tables: head.tables.map(|table| table.map(U64::get)),
            membership,
        }));
    }
    Some(has_news)
}
