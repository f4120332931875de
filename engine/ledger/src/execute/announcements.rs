//! Announcements lock the ids of a cross-group transaction in its deciding group before any event is validated, so that
//! writes to other groups see that the ids are taken.
//!
//! A write must announce its ids before it [checks](crate::id_check) them. An *intent* (a prepared part of a two-phase
//! commit) does that, but must validate its events and hold their amounts. An *announcement* is an intent that holds
//! only the ids.
//!
//! - An announcement counts as a failed intent, so it can only be voided, and no read waits for it.
//! - The transaction's reserve request replaces the announcement within one command, so the ids are never free in
//!   between.
//! - A group may decline an announcement for any reason, and the coordinator then asks for an ordinary intent.

use zerocopy::little_endian::{U32, U128};

use crate::execute::intents::OBJECTION_ROWS;
use crate::execute::transactions::Transacting;
use crate::records::id_check::Announcement;
use crate::records::transaction::{ANNOUNCED, Answer, Reserve, State, is_number};
use crate::tables::books::Books;
use crate::tables::intents::{IDS_PER_ELEMENT, Intent, IntentHead};

impl Transacting<'_> {
    /// Executes `announce_ids`. The answer is "reserved" if the group holds the announcement, and otherwise "unknown".
    pub(crate) fn announce(&mut self, body: &[U128]) -> Answer {
        let (now, announcement) = (self.at.first, Announcement::decode(body));
        let Some(announcement) = announcement.filter(|one| is_number(one.number)) else {
            return Answer::new(State::Unknown, now);
        };
        let mut head = IntentHead {
            number: announcement.number.into(),
            since: now.into(),
            first_group: announcement.decider.into(),
            events_hash: 1.into(),
            held: (announcement.ids.len().div_ceil(IDS_PER_ELEMENT) as u32).into(),
            objection: [0, ANNOUNCED].map(U32::new),
            ..IntentHead::default()
        };
        head.context.fingerprint.set(announcement.fingerprint);
        let is_same = |open: &Intent| {
            (open.head.context, open.head.first_group) == (head.context, head.first_group)
                && open.announced == announcement.ids
        };
        match self.books.transactions.intents.get(announcement.number) {
            Some(open) if open.head.is_announcement() && is_same(open) => {}
            None if self.books.may_announce(&head, &announcement.ids) => {
                self.books.open_announcement(head, announcement.ids);
                self.at = self.at.after(1);
            }
            _ => return Answer::new(State::Unknown, now),
        }
        Answer {
            first_group: head.first_group,
            skipped: self.books.siblings().into(),
            ..Answer::new(State::Reserved, now)
        }
    }

    /// Removes and returns a transaction's announcement. It is called when the transaction's reserve request arrives.
    pub(super) fn take_announcement(&mut self, request: &Reserve) -> Option<Intent> {
        let number = request.number.get();
        let head = self.books.transactions.intents.get(number)?.head;
        (head.is_announcement() && head.context.fingerprint == request.context().fingerprint)
            .then(|| self.books.close_intent(number))
    }
}

impl Books {
    fn may_announce(&self, head: &IntentHead, ids: &[u128]) -> bool {
        let (open, number) = (&self.transactions, head.number.get());
        let weight = head.held.get() as usize;
        (open.is_empty() || open.reservations() + weight <= self.reservations_max())
            && self.transfers.has_room(OBJECTION_ROWS)
            && self.record_of(number).is_none()
            && !open.has_promised(number)
            && !ids.iter().any(|id| open.has_promised(*id))
    }

    pub(crate) fn open_announcement(&mut self, head: IntentHead, announced: Vec<u128>) {
        self.enter_intent(Intent {
            head,
            events: Vec::new(),
            announced,
            escrows: Vec::new(),
            rule_decision: None,
        });
    }
}
