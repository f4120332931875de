//! Passes messages between payers, gateways and the peering ports that connect regions. Also schedules
//! the turns of these actors.
//!
//! A message has the delay of the link between the two machines, and is lost if that link is cut.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use net::request::{ReplyHead, RequestHead};
use net::tigerbeetle::message::{Envelope, Message, Request};

use crate::network::{Machine, Network};
use crate::stack::Actor;

/// One message. `start` distinguishes the requesting process from earlier processes of the same
/// node.
pub(super) enum Letter {
    /// A payer's request on its connection with this number.
    Request(u64, Envelope, Request, Bytes),
    /// A payer has closed its connection with this number.
    Closed(u64),
    /// A gateway's message for a payer.
    ToPayer(Envelope, Message, Bytes),
    /// A request for the peering port of the cluster with the number `to`.
    Peering {
        to: u32,
        start: u64,
        head: RequestHead,
        body: Bytes,
    },
    /// The answer of a peering port.
    Answer {
        start: u64,
        head: ReplyHead,
        body: Bytes,
    },
    /// Nothing listens at the peering port.
    Refused { start: u64, id: u64 },
}

/// All messages in flight.
pub(super) struct Mail {
    network: Network,
    /// The number of nodes. The payers' machines are numbered after those of the nodes.
    nodes: usize,
    /// The messages with their senders, by recipient, time of arrival and order of sending.
    letters: BTreeMap<(Actor, u64, u64), (Actor, Letter)>,
    sent: u64,
    /// The times at which actors will take their turns.
    due: BTreeSet<(u64, Actor)>,
    /// The entries of `due` that are not yet in the world's event queue.
    unscheduled: Vec<(u64, Actor)>,
}

impl Mail {
    pub(super) fn new(network: &Network, nodes: usize) -> Self {
        Self {
            network: network.clone(),
            nodes,
            letters: BTreeMap::new(),
            sent: 0,
            due: BTreeSet::new(),
            unscheduled: Vec::new(),
        }
    }

    fn machine(&self, actor: Actor) -> Machine {
        match actor {
            Actor::Process(node) => node as usize,
            Actor::Payer(payer) => self.nodes + payer as usize,
            _ => unreachable!("only gateways and payers get letters"),
        }
    }

    pub(super) fn send(&mut self, now: u64, from: Actor, to: Actor, letter: Letter) {
        let link = self.network.link(self.machine(from), self.machine(to));
        if !link.is_cut {
            let at = now + 1 + link.delay_ns + link.clog_ns;
            self.sent += 1;
            self.letters.insert((to, at, self.sent), (from, letter));
            self.wake(to, at);
        }
    }

    /// Removes and returns the messages that have arrived for an actor, each with its sender.
    pub(super) fn take(&mut self, to: Actor, now: u64) -> Vec<(Actor, Letter)> {
        let arrived = self
            .letters
            .extract_if((to, 0, 0)..=(to, now, u64::MAX), |_, _| true);
        arrived.map(|(_, letter)| letter).collect()
    }

    /// Schedules a turn of an actor. Several calls for the same time give one turn.
    pub(super) fn wake(&mut self, actor: Actor, at: u64) {
        if self.due.insert((at, actor)) {
            self.unscheduled.push((at, actor));
        }
    }

    /// Schedules an actor's turn at the time `at`, unless the actor already has a turn at or before
    /// that time. In that case, the actor must request the later turn again during the earlier turn.
    pub(super) fn wake_by(&mut self, actor: Actor, at: u64) {
        let mut earlier = self.due.iter().take_while(|(due_at, _)| *due_at <= at);
        if !earlier.any(|(_, other)| *other == actor) {
            self.wake(actor, at);
        }
    }

    pub(super) fn take_wake(&mut self) -> Option<(u64, Actor)> {
        self.unscheduled.pop()
    }

    pub(super) fn is_due(&mut self, actor: Actor, now: u64) -> bool {
        self.due.remove(&(now, actor))
    }
}
