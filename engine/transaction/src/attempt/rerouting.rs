//! Follows a chain's ledgers to other groups.
//!
//! All coordinators of a request begin with the version of the directory that the request names. An attempt
//! has other groups than the one before it if, and only if, the home group's record says [`MOVED`]. So all
//! coordinators divide the events of each attempt alike, whichever newer versions they know.

use ledger::status::CreateTransferStatus;
use ledger::transaction::MOVED;

use crate::attempt::{CommitAttempt, CommitStep, IntentState};

impl CommitAttempt {
    pub(crate) fn has_moved(&self) -> bool {
        self.parts[self.home_part].status() == MOVED
    }

    /// Returns whether the attempt cannot begin before it has other groups.
    pub(crate) fn is_unrouted(&self) -> bool {
        self.intents.is_some_and(|intents| intents.is_unrouted)
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.intents.is_some_and(|intents| intents.is_outdated)
    }

    pub(crate) fn routing(&self) -> usize {
        self.intents.map_or(0, |intents| intents.routing)
    }

    /// If the attempt waits for new groups, assigns its events by the first later routing that changes their
    /// groups. `newest` is the last known routing.
    pub(crate) fn route(&mut self, groups_in: impl Fn(usize) -> Vec<u64>, newest: usize) {
        let (Some(mut intents), groups) = (self.intents, self.groups()) else {
            return;
        };
        if intents.is_unrouted
            && let Some(routing) =
                (intents.routing + 1..=newest).find(|one| groups_in(*one) != groups)
        {
            let events = std::mem::take(&mut self.events);
            *self =
                Self::new(self.number, events, &groups_in(routing), self.across).with_outgoing();
            intents = IntentState {
                routing,
                is_unrouted: false,
                contended: None,
                ..intents
            };
        }
        intents.is_outdated = groups_in(newest) != self.groups();
        self.intents = Some(intents);
    }

    /// Fails a chain that its groups refuse even in the newest version. That happens only to a post or a
    /// void without a ledger, whose id the same request also uses in another group than its pending transfer's.
    pub(crate) fn fail_unrouted(&mut self) {
        let position = self.events.iter().position(|event| event.ledger == 0);
        let status = CreateTransferStatus::ExistsWithDifferentLedger.number();
        (self.step, self.abort_reason) = (CommitStep::Done, Some((position.unwrap_or(0), status)));
    }
}
