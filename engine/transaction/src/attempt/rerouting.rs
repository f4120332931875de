//! Reroutes a chain whose ledgers have moved to other groups.
//!
//! The *directory* assigns ledgers to groups, and all coordinators of a request begin with the directory version that
//! the request names. An attempt uses different groups than the previous attempt if, and only if, the record of the
//! chain's first local group says [`MOVED`]. So all coordinators assign an attempt's events to the same groups, even if
//! some of them know newer versions.
//!
//! The only exception is a post or a void that names no ledger, if its request mentions the pending transfer in several
//! groups. If that event fails in the wrong group, the record *redirects* the event to the right group.

use ledger::pieces::is_piece;
use ledger::status::CreateTransferStatus;
use ledger::transaction::MOVED;

use crate::address;
use crate::attempt::id_checks::redirection;
use crate::attempt::{CommitAttempt, CommitStep, IntentState};
use crate::request_chains::ChainSpan;

impl CommitAttempt {
    pub(crate) fn has_moved(&self) -> bool {
        self.parts[self.home_part].status() == MOVED
    }

    /// Returns whether the attempt cannot begin until its events are assigned to their ledgers' new
    /// groups.
    pub(crate) fn is_unrouted(&self) -> bool {
        self.intents.is_unrouted
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.intents.is_outdated
    }

    pub(crate) fn routing(&self) -> usize {
        self.intents.routing
    }

    /// Returns the group of each event for the attempt that follows a void with this status.
    ///
    /// If some event is redirected away from its ledger's group, a second list gives the group of each event's ledger.
    /// After a ledger has moved, the chain drops its redirections and starts again from the ledgers' groups.
    pub(super) fn next_groups(&self, status: u32) -> (Vec<u64>, Option<Vec<u64>>) {
        let (mut groups, routed) = (self.groups(), self.routed_groups.clone());
        let failed = self.parts[self.home_part].answer;
        let failed = failed.map_or(0, |answer| answer.event.get() as usize);
        match redirection(status) {
            Some(group) if failed < groups.len() && self.events[failed].ledger == 0 => {
                let routed = routed.unwrap_or_else(|| groups.clone());
                let before = self.events[..failed].iter().rev();
                let first = failed - before.take_while(|event| is_piece(event)).count();
                let cluster = address::cluster(groups[failed]);
                groups[first..=failed].fill(address::of(cluster.into(), group));
                // A repetition of its id must follow the event, or the chain would wait for its own intent.
                let chain = ChainSpan {
                    events: 0..groups.len(),
                    across: self.across,
                    ..ChainSpan::default()
                };
                chain.gather_repetitions(&self.events, &mut groups);
                (groups, Some(routed))
            }
            _ if status == MOVED => (routed.unwrap_or(groups), None),
            _ => (groups, routed),
        }
    }

    /// Reassigns the events of an attempt that waits for new groups.
    ///
    /// It uses the first later routing (assignment of events to groups) that differs from the attempt's routing.
    /// `newest` is the index of the last known routing.
    pub(crate) fn route(&mut self, groups_in: impl Fn(usize) -> Vec<u64>, newest: usize) {
        if self.routed_groups.is_some() {
            return;
        }
        let (intents, groups) = (self.intents, self.groups());
        if intents.is_unrouted
            && let Some(routing) =
                (intents.routing + 1..=newest).find(|one| groups_in(*one) != groups)
        {
            let events = std::mem::take(&mut self.events);
            let intents = IntentState {
                routing,
                is_unrouted: false,
                contended: None,
                ..intents
            };
            *self = Self::new(
                self.number,
                events,
                &groups_in(routing),
                self.across,
                intents,
            );
        }
        self.intents.is_outdated = groups_in(newest) != self.groups();
    }

    /// Fails a chain that its groups refuse even under the newest version of the directory. That
    /// happens only if the chain uses an id in two ledgers.
    pub(crate) fn fail_unrouted(&mut self) {
        let position = self.events.iter().position(|event| event.ledger == 0);
        let status = CreateTransferStatus::ExistsWithDifferentLedger.number();
        (self.step, self.abort_reason) = (CommitStep::Done, Some((position.unwrap_or(0), status)));
    }
}
