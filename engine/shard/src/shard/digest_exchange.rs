//! Compares the digests (state hashes) of running replicas. A replica whose digest differs from a
//! majority's is *outvoted*, and is rebuilt from its peers.
//!
//! - A *sample* is a replica's digest after one entry. A replica sends its newest sample to each member that has not
//!   yet answered that sample. A member that has its own sample for the same entry sends that back, so both learn the
//!   result. An idle group sends nothing.
//! - Only replicas without known damage take part, so a rebuild never outvotes a second replica.
//! - An outvoted replica stops at once. A copy of the core's files is saved (*set aside*), and the replica then
//!   recovers as if it had a new disk.

use bytes::Bytes;
use machine::ids::{EntryId, GroupId, Index, NodeId, Term, Time};
use machine::levels::DIGESTS_LEVEL;
use net::fetch::FetchHead;
use net::transport::{ConnectionId, Outgoing, Transport};
use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::clock::Clock;
use crate::group::digests::{Compared, Verdict};
use crate::group::replica::Replica;
use crate::metrics::incident::Incident;
use crate::peers::frames;
use crate::peers::request_kinds::DIGESTS;
use crate::shard::shared_state::SharedState;
use crate::turn::decide;
use crate::turn::reply::Status;

/// The minimum time in nanoseconds between two rounds over a core's replicas.
const ROUND_NS: u64 = 1_000_000_000;
/// The maximum number of replicas that are visited at one heartbeat.
const SHARE: usize = 1024;
/// The value of a frame's field `number` that marks the frame as an answer. An answer is not answered again.
const IS_ANSWER: u64 = 1;

/// A replica's digest after one entry, as it is sent to a peer. The index 0 means that the sender's
/// replica was outvoted.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireSample {
    group: U64,
    term: U64,
    index: U64,
    digest: U128,
}

impl WireSample {
    fn of(group: GroupId, after: EntryId, digest: u128) -> Self {
        Self {
            group: group.0.into(),
            term: after.term.0.into(),
            index: after.index.0.into(),
            digest: digest.into(),
        }
    }
}

/// One shard's progress in its current pass over its replicas, which compares their digests with those of the peers.
#[derive(Debug, Default)]
pub(crate) struct DigestExchange {
    cursor: usize,
    next_round: Time,
    /// The slots of outvoted replicas whose files have yet to be set aside.
    pub(super) outvoted: Vec<u32>,
}

fn takes_part(replica: &Replica) -> bool {
    replica.is_sound() && !replica.is_outside() && !replica.raft.is_unconfirmed()
}

impl DigestExchange {
    /// Samples the next replicas if they are idle, and sends their newest samples. Call it with every
    /// heartbeat.
    pub(super) fn tend(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        clock: &impl Clock,
    ) {
        let (now, count) = (clock.now(), shared.groups.replicas.len());
        if self.cursor == 0 {
            if now < self.next_round {
                return;
            }
            self.next_round = now.plus(ROUND_NS);
        }
        let end = count.min(self.cursor + SHARE);
        let share = &mut shared.groups.replicas[self.cursor..end];
        self.cursor = if end == count { 0 } else { end };
        for replica in share.iter_mut() {
            let is_outvoted = matches!(replica.digests.verdict, Verdict::Outvoted(_));
            if is_outvoted && takes_part(replica) {
                replica.digests.verdict = Verdict::Agreed;
            }
            let is_idle =
                std::mem::replace(&mut replica.digests.seen, replica.applied) == replica.applied;
            if is_idle && takes_part(replica) && replica.digests.has_paused(now) {
                replica.sample_digest(clock);
            }
        }
        let peers = shared.cluster.peers.iter();
        for peer in peers.filter(|peer| peer.level >= DIGESTS_LEVEL) {
            let is_shared = |one: &&Replica| peer.runs(one.group);
            let samples = share.iter().filter(is_shared);
            let samples = Vec::from_iter(samples.filter_map(|one| due_to(one, peer.node)));
            if let Some(connection) = peer.connection {
                send(transport, connection, &samples, 0);
            }
        }
    }

    /// Handles a peer's samples. Returns false if the frame is malformed.
    pub(super) fn receive(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        connection: ConnectionId,
        head: &FetchHead,
        bulk: &[u8],
        now: Time,
    ) -> bool {
        let from = (shared.cluster.peers.by_connection(connection)).map(|peer| peer.node);
        let (Some(from), Ok(samples)) = (from, <[WireSample]>::ref_from_bytes(bulk)) else {
            return false;
        };
        let mut answers = Vec::new();
        for sample in samples {
            let Some(&slot) = shared.groups.slots.get(&GroupId(sample.group.get())) else {
                continue;
            };
            let (term, index) = (Term(sample.term.get()), Index(sample.index.get()));
            let (after, digest) = (EntryId { term, index }, sample.digest.get());
            let (own, replica) = (shared.setup.node, &mut shared.groups[slot]);
            if index == Index(0) {
                // The peer has discarded its replica. Tell Raft, because an idle group would not notice the loss of a
                // leader or a follower by itself.
                replica.raft.peer_reset(from, now);
                decide::carry(replica, slot, &mut shared.turn, now);
            } else if takes_part(replica) {
                let (theirs, membership) = (Compared { after, digest }, replica.raft.membership());
                let answer = (replica.digests).compare(from, &theirs, own, membership, now);
                answers.extend(answer.map(|digest| WireSample::of(replica.group, after, digest)));
                if replica.digests.verdict == Verdict::Outvoted(now) {
                    self.stop(shared, slot, index, now);
                }
            }
        }
        if head.number != IS_ANSWER {
            send(transport, connection, &answers, IS_ANSWER);
        }
        true
    }

    /// Stops an outvoted replica, so that it no longer applies entries, answers requests, leads or votes.
    fn stop(&mut self, shared: &mut SharedState, slot: u32, index: Index, now: Time) {
        let (replica, turn) = (&mut shared.groups[slot], &mut shared.turn);
        let group = replica.group;
        shared.metrics.report(Incident::Outvoted { group, index });
        (replica.is_void, replica.is_rebuilding) = (true, true);
        replica.restores += 1;
        replica.raft.withdraw(now);
        for (_, read) in replica.confirmed.drain(..) {
            (turn.replies).refuse(read.connection, &read.head, Status::NotLeader, None);
        }
        decide::carry(replica, slot, turn, now);
        self.outvoted.push(slot);
        self.next_round = now;
    }
}

/// Returns the digest that a replica has yet to send to the given node, if there is one.
fn due_to(replica: &Replica, node: NodeId) -> Option<WireSample> {
    if matches!(replica.digests.verdict, Verdict::Outvoted(_)) {
        let is_unnoticed = replica.raft.leader().is_none();
        return is_unnoticed.then(|| WireSample::of(replica.group, EntryId::default(), 0));
    }
    let sample = replica.digests.newest().filter(|_| takes_part(replica))?;
    (replica.raft.membership().member(node).is_some() && !sample.is_answered_by(node))
        .then(|| WireSample::of(replica.group, sample.after, sample.digest))
}

fn send(transport: &mut dyn Transport, to: ConnectionId, samples: &[WireSample], number: u64) {
    if samples.is_empty() {
        return;
    }
    let frame = Outgoing {
        bulk_crc: crc32fast::hash(samples.as_bytes()),
        bulk: vec![Bytes::copy_from_slice(samples.as_bytes())],
        ..frames::request(DIGESTS, 0, number)
    };
    // Samples that get no answer are sent again in the next round.
    let _ = transport.send(to, frame);
}
