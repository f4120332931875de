//! Puts the events that must wait for intents (prepared parts of two-phase commits) into the
//! [queues](crate::tables::waiters) of their accounts.

use crate::records::account::Account;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::transaction::{Answer, Context, HELD, State};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::waiters::{TURN_NS, WHOLE_GROUP, chain_id};

/// Returns whether a chain's events in this group can share their accounts with other intents.
fn is_plain(context: &Context, own: &[Transfer]) -> bool {
    let others = TransferFlags(!(TransferFlags::LINKED | TransferFlags::PENDING).0);
    !context.has(Context::ACCOUNTS) && own.iter().all(|event| !event.flags().has(others))
}

impl Books {
    /// If an older event is already waiting for one of these events' accounts, returns that account. The chain must
    /// then queue behind the older event.
    pub(super) fn barring_line(
        &self,
        context: &Context,
        own: &[Transfer],
        now: u64,
    ) -> Option<u128> {
        let waiters = &self.transactions.waiters;
        if waiters.is_empty() || is_planted(Mutant::WaitersOvertaken) {
            return None;
        }
        let since = context
            .waits_since(now)
            .unwrap_or(match context.has(Context::AT_HOME) {
                true => u64::MAX,
                false => now.saturating_sub(TURN_NS),
            });
        let chain = chain_id(context.fingerprint.get());
        let is_plain = is_plain(context, own);
        let transfers = own.iter().filter(|_| !context.has(Context::ACCOUNTS));
        let mut accounts = transfers
            .flat_map(|event| self.accounts_of(event))
            .chain([WHOLE_GROUP]);
        accounts.find(|account| {
            waiters.ahead(*account, chain, since, is_plain, now) > 0
                && !self.transactions.has_stuck_payment(*account, now)
        })
    }

    /// Returns the answer "busy" for a chain that must wait. If the chain asks to be queued, it
    /// joins the queue of the account `line`. `is_barred` is true if it waits only because others
    /// are ahead of it.
    pub(super) fn hold_chain(
        &mut self,
        context: &Context,
        own: &[Transfer],
        line: Option<u128>,
        is_barred: bool,
        now: u64,
    ) -> Answer {
        let escrow = line.and_then(|account| self.transactions.intents.escrow(account));
        let stands_behind = is_barred || escrow.is_some_and(|escrow| escrow.exclusive > 0);
        let is_plain = is_plain(context, own);
        let is_passive = context.gate != 0 && is_plain && stands_behind;
        let queue_entry = line
            .zip(context.waits_since(now))
            .filter(|_| self.features.fair_waiting);
        let waiters = &mut self.transactions.waiters;
        let position = queue_entry.map_or(0, |(account, since)| {
            let chain = chain_id(context.fingerprint.get());
            let is_moving = waiters.add(account, chain, since, is_passive, now);
            u32::from(is_moving) * (1 + waiters.ahead(account, chain, since, is_plain, now) as u32)
        });
        Answer::new(State::Busy, now).because(position, HELD)
    }

    /// Returns the id of the first of these new accounts that must wait, and the account in whose queue it waits.
    pub(crate) fn first_account_in_line(&self, events: &[Account]) -> Option<(u128, u128)> {
        let id = events
            .iter()
            .find(|event| self.holds_account(event))?
            .id
            .get();
        let has_imports = self.transactions.intents.has_imports;
        Some((id, if has_imports { WHOLE_GROUP } else { id }))
    }

    /// Adds the event with this id to the wait queue of an account, because an intent blocks the
    /// event's write.
    pub(crate) fn hold_write(&mut self, id: u128, account: u128, now: u64) {
        if self.features.fair_waiting {
            self.transactions.waiters.add(account, id, now, false, now);
        }
    }

    /// Takes the events of a write out of their queues.
    #[inline]
    pub(crate) fn end_waits(&mut self, ids: impl Iterator<Item = u128>, now: u64) {
        if !self.transactions.waiters.is_empty() {
            self.transactions.waiters.remove_writes(ids, now);
        }
    }
}
