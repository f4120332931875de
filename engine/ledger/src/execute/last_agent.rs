//! The last-agent optimization of two-phase commit, from format level 6 on.
//!
//! Once all other groups have reserved, the vote of the deciding group is the decision. That group
//! therefore executes its events at once, without first preparing them as an *intent*. The coordinator
//! asks for this with [`Context::LAST_AGENT`] when it runs all chains of a request as one transaction.
//!
//! - A success leaves the same rows as an intent that is posted by the next request.
//! - A failure is rolled back, and leaves an intent that records the failure. A failure never uses up an id, because
//!   the coordinator runs the failed chain again on its own.
//! - If the result could depend on another intent, the request is treated as an ordinary one.

use rows::widest;
use zerocopy::little_endian::U32;

use crate::execute::batch::{self, Creation};
use crate::execute::create_transfers::TransferCreation;
use crate::execute::escrow::Escrow;
use crate::execute::intents::FailedEvent;
use crate::execute::transactions::Transacting;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::row::Record;
use crate::records::transaction::{Answer, Context, Reserve};
use crate::records::transfer::Transfer;
use crate::tables::intents::IntentHead;

impl Transacting<'_> {
    /// Returns whether the group may act as the last agent of a transaction that is new to it.
    pub(super) fn is_last_agent(&self, request: &Reserve, all: &[Transfer]) -> bool {
        let (books, context, number) = (&*self.books, request.context(), request.number.get());
        let is_requested = books.features.last_agent
            && context.flags & !Context::FOLLOWS == Context::AT_HOME | Context::LAST_AGENT
            && context.gate == 0
            && all.len() == request.own_events();
        let mut escrow = Escrow::of_unvalidated_chain(books);
        let ignores_intents = is_planted(Mutant::LastAgentIgnoresIntents);
        let is_free = |event: &Transfer| {
            // The transaction's record is stored with the transaction number as its id, so no event may
            // have that id.
            event.id != number && (ignores_intents || !escrow.holds(event))
        };
        is_requested
            && !books.transactions.has_promised(number)
            && books.barring_line(&context, all, self.at.first).is_none()
            && self.has_room(&context, all)
            && all.iter().all(is_free)
    }

    /// Executes and posts the events of a request for which [`Self::is_last_agent`] holds, unless
    /// one of them fails.
    pub(super) fn decide_at_once(&mut self, request: &Reserve, events: &[Transfer]) -> Answer {
        let now = self.at.first;
        let mut head = IntentHead::new(self.books, request, events, now);
        if let Some((index, outcome)) = self.execute_all_or_none(events) {
            head.objection = [index as u32, outcome.status].map(U32::new);
            self.books.open_intent(head, Vec::new(), None);
            self.at = self.at.after(1);
            return head.answer(now);
        }
        let ending = self.ending(&head);
        let record = Record {
            ending: Some(ending),
            ..head.record()
        };
        self.at = self.at.after(events.len());
        self.note(head.number.get(), record);
        record.answer(ending)
    }

    /// Executes the events as one chain. If one fails, it returns that event and leaves no trace.
    fn execute_all_or_none(&mut self, events: &[Transfer]) -> Option<FailedEvent> {
        let (mut digest, sites) = (*self.digest, self.books.rules.sites);
        let mut creation =
            TransferCreation::unprimed(self.books, &mut digest, self.undo_log, events);
        creation.prime(self.sifted);
        creation.chain_begins();
        let failure = widest!(batch::run_until_failure(
            &mut creation,
            events,
            self.at,
            false,
            |_, _| {}
        ));
        if failure.is_none() {
            creation.chain_ends(false);
            *self.digest = digest;
            return None;
        }
        creation.trial_ends();
        self.books.rules.sites = sites;
        if let Some(acting) = &mut self.books.rules.acting {
            acting.refusal = None;
        }
        failure
    }
}
