//! Reroutes a chain whose ledgers have moved to other groups.
//!
//! The *directory* assigns ledgers to groups, and all coordinators of a request begin with the version
//! of it that the request names. An attempt uses different groups than the previous attempt if, and
//! only if, the record of the chain's first local group says [`MOVED`]. So all coordinators divide the
//! events of each attempt alike, whichever newer versions they know.

use ledger::status::CreateTransferStatus;
use ledger::transaction::MOVED;

use crate::attempt::{CommitAttempt, CommitStep, IntentState};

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

    /// If the attempt waits for new groups, reassigns its events by the first later routing (assignment
    /// of events to groups) that differs from its own. `newest` is the index of the last known routing.
    pub(crate) fn route(&mut self, groups_in: impl Fn(usize) -> Vec<u64>, newest: usize) {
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
    /// happens only if a post or a void names no ledger, and the same request also uses its id outside
    /// the group of its pending transfer.
    pub(crate) fn fail_unrouted(&mut self) {
        let position = self.events.iter().position(|event| event.ledger == 0);
        let status = CreateTransferStatus::ExistsWithDifferentLedger.number();
        (self.step, self.abort_reason) = (CommitStep::Done, Some((position.unwrap_or(0), status)));
    }
}
