//! Compares a leader's object store with those of its group's other voters.
//!
//! If a leader uploads entries to the wrong store, the right store never gets them. An upload receipt that names no
//! store even makes every replica delete its local copies. If the leader's store lacks earlier uploads, either the
//! cluster is moving to a new store or this node is misconfigured. Only the other nodes can tell which, so the leader
//! asks them before it uploads there.
//!
//! - A voter objects if it knows the identity of its own store, and that identity differs from the identity of the
//!   leader's store.
//! - The leader needs a quorum of voters who do not object, and they must outnumber those who do.
//! - Only recent answers on the present connections count.

use machine::ids::Time;
use net::fetch::FetchHead;
use net::transport::{ConnectionId, Transport};

use crate::context::{Context, Interfaces};
use crate::log_archive::offload::Offloading;
use crate::peers::frames;
use crate::peers::request_kinds::STORE;

/// The request ids that distinguish a query about a peer's store from its answer.
const QUESTION: u64 = 0;
const ANSWER: u64 = 1;
/// The interval between two questions to a peer, in nanoseconds. `VALID_NS` is how long an answer
/// counts.
const QUERY_EVERY_NS: u64 = 500_000_000;
const VALID_NS: u64 = 3_000_000_000;

/// The state of one shard's queries about which object stores its peers use.
#[derive(Default)]
pub(crate) struct PeerStores {
    query_at: Time,
    /// The last answer on each connection.
    answers: Vec<Answer>,
}

struct Answer {
    connection: ConnectionId,
    received_at: Time,
    /// The number that identifies the peer's store, or 0 if the peer does not know it.
    store: u64,
}

impl PeerStores {
    fn store_of(&self, connection: ConnectionId, now: Time) -> Option<u64> {
        let answer = (self.answers.iter()).find(|one| one.connection == connection)?;
        (now.since(answer.received_at) < VALID_NS).then_some(answer.store)
    }

    fn query<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        if now < self.query_at {
            return;
        }
        self.query_at = now.plus(QUERY_EVERY_NS);
        let peers = context.cluster.peers.iter();
        for connection in peers.filter_map(|peer| peer.connection) {
            // If the question cannot be sent, it is repeated for as long as a leader needs the answer.
            let _ = (context.io.transport).send(connection, frames::request(STORE, QUESTION, 0));
        }
    }
}

impl Offloading {
    /// Returns whether a group's voters accept this node's store, or `None` while answers are missing.
    pub(super) fn is_store_shared<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        now: Time,
    ) -> Option<bool> {
        let (replica, own) = (&context.groups[slot], self.standing.store);
        let membership = replica.raft.membership();
        let (mut voters, mut accepting, mut objecting, mut is_awaited) = (0, 0, 0, false);
        for voter in membership.members().iter().filter(|one| one.votes()) {
            voters += 1;
            let peer = context.cluster.peers.of_group(replica.group, voter.node);
            match peer.and_then(|peer| self.peer_stores.store_of(peer.connection?, now)) {
                _ if voter.node == context.setup.node => accepting += 1,
                Some(store) if store == 0 || store == own => accepting += 1,
                Some(_) => objecting += 1,
                None => is_awaited |= peer.is_some_and(|peer| peer.alive),
            }
        }
        // A commit quorum suffices even if it is a minority, so that a group that can commit can also
        // upload.
        let has_quorum = accepting >= membership.quorum().commit() && accepting > objecting;
        if 2 * accepting > voters || has_quorum && !is_awaited {
            return Some(true);
        }
        self.peer_stores.query(context, now);
        (objecting > 0 && !is_awaited).then_some(false)
    }

    /// Handles a peer's question about this node's object store, or a peer's answer that names the peer's store.
    pub(crate) fn receive_store(
        &mut self,
        transport: &mut dyn Transport,
        connection: ConnectionId,
        head: &FetchHead,
        now: Time,
    ) {
        if head.id == QUESTION {
            let answer = frames::request(STORE, ANSWER, self.standing.store);
            // If the answer cannot be sent, the peer repeats its question.
            let _ = transport.send(connection, answer);
            return;
        }
        let answers = &mut self.peer_stores.answers;
        answers.retain(|one| one.connection != connection && now.since(one.received_at) < VALID_NS);
        answers.push(Answer {
            connection,
            received_at: now,
            store: head.number,
        });
        self.look_again = true;
    }
}
