//! A fast check (the *screening*) that no event of a batch must wait for an intent (a prepared part of a two-phase
//! commit). Usually none must.
//!
//! [`Escrow`](super::Escrow) follows the bounds of every account with an escrow from event to event, and looks up the
//! pending transfer of every post. The screening instead examines each such account once, and compares the account's
//! available amount with the most that the batch could take.
//!
//! The screening may fail for a batch that need not wait, and `Escrow` then decides. So it may be too
//! strict, but must never pass a batch in which `Escrow` would hold an event.

use super::{Bounds, LARGE, Side};
use crate::memory::id_map::IdMap;
use crate::records::account::AccountFlags;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;

/// A batch is screened only if the group has at most this many escrows per event in the batch.
const ESCROWS_PER_EVENT: usize = 2;

/// The kinds of events that the screening tells apart.
#[derive(PartialEq, Eq)]
enum Kind {
    /// The event moves or reserves the amount that it names, which fits into 64 bits.
    Usual,
    /// The event posts or voids, and so takes nothing from any account.
    Resolving,
    /// The event needs exclusive access to an account, has a huge amount, or is a piece of details.
    Special,
}

impl Books {
    /// Returns true only if no event of this batch must wait for an intent, even if pending transfers expire before the
    /// batch runs.
    pub(super) fn passes_screening(&self, events: &[Transfer]) -> bool {
        let intents = &self.transactions.intents;
        if intents.escrows().len() > ESCROWS_PER_EVENT * events.len()
            || !self.rules.totals.of_intents.is_empty()
        {
            return false;
        }
        let mut sum = 0;
        for event in events {
            let kind = self.kind_of(event);
            let has_escrow = |side: Side| intents.escrow(side.account).is_some();
            if self.holds_ids(event)
                || kind == Kind::Special
                    && Side::both(self, event)
                        .is_some_and(|sides| sides.into_iter().any(has_escrow))
            {
                return false;
            }
            sum += i128::from(event.amount.get() as u64 * u64::from(kind == Kind::Usual));
        }
        (self.accounts_short_of(sum))
            .is_some_and(|short| short.is_empty() || self.fit(events, short))
    }

    #[inline(always)]
    fn kind_of(&self, event: &Transfer) -> Kind {
        let (flags, exclusive) = (
            event.flags(),
            TransferFlags::CLOSING | TransferFlags::BALANCING,
        );
        let is_resolving = flags.has(TransferFlags::RESOLVING);
        let is_huge = (event.amount.get() >> 64 != 0) & !is_resolving;
        match is_huge | flags.has(exclusive) | self.is_piece(event) {
            true => Kind::Special,
            false if is_resolving => Kind::Resolving,
            false => Kind::Usual,
        }
    }

    /// Returns the bounds of the accounts that might run short. Such an account is used by an intent, has a balance
    /// limit, and may have less than `sum` available.
    ///
    /// Returns `None` if an account could block an event of any amount.
    fn accounts_short_of(&self, sum: i128) -> Option<IdMap<Bounds>> {
        let mut short = IdMap::with_hasher(self.hasher);
        for (id, escrow) in self.transactions.intents.escrows() {
            let account = self.account(*id)?;
            let bounds = Bounds::of(self, account, escrow, false);
            // These two checks make it unnecessary to look up the pending transfers of posts and voids. A pending
            // transfer needs exclusive access only if it has closed its account, or if its amount is huge, which shows
            // in the account's totals.
            let is_usual = !account.flags.has(AccountFlags::CLOSED) && bounds.total < LARGE;
            (is_usual && escrow.exclusive == 0).then_some(())?;
            if bounds.limits_debits.is_some() && bounds.low < sum {
                short.insert(*id, bounds);
            }
        }
        Some(short)
    }

    /// Returns whether each of these accounts has enough available for all that the events take from it.
    fn fit(&self, events: &[Transfer], mut short: IdMap<Bounds>) -> bool {
        let mut usual = events.iter().filter(|one| self.kind_of(one) == Kind::Usual);
        usual.all(|event| {
            let sides = [
                (event.debit_account_id, true),
                (event.credit_account_id, false),
            ];
            sides
                .into_iter()
                .all(|(id, is_debit)| match short.get_mut(&id.get()) {
                    Some(bounds) if bounds.limits_debits == Some(is_debit) => {
                        bounds.low -= event.amount.get() as i128;
                        bounds.low >= 0
                    }
                    _ => true,
                })
        })
    }
}

#[cfg(test)]
mod tests {
    use machine::levels::{Features, LEVEL_MAX};

    use super::*;
    use crate::execute::batch;
    use crate::execute::create_transfers::TransferCreation;
    use crate::execute::escrow::Escrow;
    use crate::execute::undo_log::UndoLog;
    use crate::memory::account_state::AccountState;
    use crate::memory::id_index::{IdHasher, id_hash};
    use crate::records::account::Account;
    use crate::records::limits::Limits;
    use crate::tables::digest::Digest;
    use crate::tables::intents::{Intent, IntentHead};
    use crate::tables::lane::Lane;

    const ACCOUNTS: u64 = 9;

    /// Returns a test transfer with this id. If it is a post or a void, its `pending_id` is `first` or a later id.
    fn transfer(id: u128, first: u128) -> Transfer {
        let below = |salt: u128, bound| u128::from(id_hash(id | salt << 64) % bound);
        let one = Transfer::new(id + below(0, 200) / 199, 1, 1)
            .between(1 + below(1, ACCOUNTS), 1 + below(2, ACCOUNTS))
            .with_amount(below(3, 60));
        match below(4, 40) {
            0..4 => one.pending(0),
            4..8 => one.with_flags(TransferFlags::LINKED),
            8..12 => Transfer::new(id, 0, 0).voiding(first + below(5, 12)),
            12 => one.pending(0).with_flags(TransferFlags::CLOSING_DEBIT),
            13 => one.with_flags(TransferFlags::BALANCING_CREDIT),
            14 => one.pending(0).with_amount(1 << 124),
            _ => one,
        }
    }

    /// Returns books that contain transfers with ids from `first` on, and an intent with the next two transfers.
    fn books_with_intent(first: u128) -> Books {
        let mut books = Books::new(&Limits::default(), IdHasher::new(first));
        books.features = Features::of(LEVEL_MAX);
        for id in 1..=ACCOUNTS {
            let (flags, debits_posted, credits_posted) = [
                (AccountFlags::NONE, 0, 0),
                (AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS, 0, 90),
                (AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS, 90, 0),
            ][id as usize % 3];
            let account = AccountState::open(&Account::new(id.into(), 1, 1).with_flags(flags), id);
            books.accounts.push(AccountState {
                debits_posted,
                credits_posted,
                ..account
            });
        }
        let all = Vec::from_iter((first..first + 14).map(|id| transfer(id, first)));
        let (booked, intended) = all.split_at(12);
        let (mut digest, mut undo_log) = (Digest::default(), UndoLog::default());
        let mut creation = TransferCreation::new(&mut books, &mut digest, &mut undo_log, booked);
        batch::run(
            &mut creation,
            booked,
            Lane::ALL.starting(100),
            &mut Vec::new(),
        );
        let intent = Intent {
            head: IntentHead::default(),
            events: intended.to_vec(),
            announced: Vec::new(),
            escrows: books.escrows_of(intended),
            rule_decision: None,
        };
        books.transactions.add_intent(intent);
        books
    }

    #[test]
    fn most_batches_that_need_not_wait_pass_and_no_other() {
        let (mut free, mut passed, mut held) = (0, 0, 0);
        for first in (1..=2_000).map(|round| round * 1_000) {
            let books = books_with_intent(first);
            for start in (first + 13..first + 73).step_by(6) {
                let events = Vec::from_iter((start..start + 6).map(|id| transfer(id, first)));
                let mut escrow = Escrow::of_batch(&books);
                let is_held = events.iter().any(|event| escrow.holds_in_batch(event));
                let passes = books.passes_screening(&events);
                assert!(!(is_held && passes), "the batch from {start} on must wait");
                held += u32::from(is_held);
                free += u32::from(!is_held);
                passed += u32::from(passes);
            }
        }
        assert!(held > 2_000 && 2 * passed > free, "{held} {free} {passed}");
    }
}
