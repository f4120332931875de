//! The queues in which events wait for accounts, from format level 6 on.
//!
//! An event that depends on open intents (prepared parts of two-phase commits) could wait for ever if
//! new intents kept arriving. It therefore joins the queue of its account, and no younger chain gets an
//! intent on that account.
//!
//! - The queues are ordered by the time at which the events began to wait. A chain's request carries that time, so that
//!   all its groups agree on the order and two chains cannot block each other. Ids break ties.
//! - A waiter blocks others only while the account's intents keep ending. If an intent is stuck, for
//!   example because a region is down, chains that do not depend on it may overtake the waiter until
//!   that intent ends.
//! - A chain is *plain* if it can share its accounts with other intents. A plain payment between
//!   regions that waits only because others are ahead of it is *passive*, and blocks no other plain
//!   chain. Such payments would otherwise proceed one by one, each after a round trip.
//! - Waiters block only new intents, because other writes finish at once.
//! - On its first try, a payment from another region overtakes waiters that are less than a second old,
//!   because the payer's money is already held and each retry costs a round trip. Once it has waited,
//!   it is queued like any other chain.

use core::ops::Range;

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The time in nanoseconds for which a waiter stays queued without a retry. A waiter also stops blocking others if no
/// intent ends for this long. Even a payment between continents takes less time.
pub(crate) const TURN_NS: u64 = 1_000_000_000;

/// The number of waiters that a group keeps. Further events wait without being queued.
pub(crate) const WAITERS_MAX: usize = 4_096;

/// The pseudo account id of the queue for events that need exclusive access to the whole group. No
/// account has this id.
pub(crate) const WHOLE_GROUP: u128 = 0;

/// Returns the id under which a chain is queued. All its attempts and coordinators share that entry.
pub(crate) const fn chain_id(fingerprint: u64) -> u128 {
    u128::MAX << 64 | fingerprint as u128
}

/// An entry in the queue of an account. A snapshot stores it as it is.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Waiter {
    account: U128,
    since: U64,
    /// The id of the event, or the [`chain_id`] if it is part of a transaction.
    id: U128,
    retried_at: U64,
    bars_until: U64,
    /// 1 if the waiter is passive, and otherwise 0. A passive waiter does not block chains that can
    /// share their accounts.
    is_passive: U64,
}

impl Waiter {
    const fn key(&self) -> (u128, u64, u128) {
        (self.account.get(), self.since.get(), self.id.get())
    }

    const fn is_present(&self, now: u64) -> bool {
        now < self.retried_at.get().saturating_add(TURN_NS)
    }

    const fn bars(&self, now: u64) -> bool {
        self.is_present(now) && now < self.bars_until.get()
    }
}

/// All waiters of a group, in the order of their keys.
#[derive(Default)]
pub(crate) struct Waiters(Vec<Waiter>);

impl Waiters {
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn all(&self) -> &[Waiter] {
        &self.0
    }

    /// Appends the waiters of a snapshot. Returns `None` if they are too many or out of order.
    pub(crate) fn restore(&mut self, waiters: &[Waiter]) -> Option<()> {
        self.0.extend_from_slice(waiters);
        (self.0.len() <= WAITERS_MAX && self.0.is_sorted_by_key(Waiter::key)).then_some(())
    }

    fn line(&self, account: u128) -> Range<usize> {
        let start = self.0.partition_point(|one| one.account < account);
        start..start + self.0[start..].partition_point(|one| one.account == account)
    }

    /// Returns the index of an id's entry in a queue, unless the entry has expired for lack of a
    /// retry.
    fn index_of(&self, account: u128, id: u128, now: u64) -> Option<usize> {
        (self.line(account)).find(|at| self.0[*at].id == id && self.0[*at].is_present(now))
    }

    /// Returns the number of older waiters that currently block this chain. The chain's age is
    /// counted from `since`, or from its entry in the queue if that is older.
    pub(crate) fn ahead(
        &self,
        account: u128,
        id: u128,
        since: u64,
        is_plain: bool,
        now: u64,
    ) -> usize {
        let own = self.index_of(account, id, now);
        let since = own.map_or(since, |at| since.min(self.0[at].since.get()));
        let line = self.0[self.line(account)].iter();
        let older = line.take_while(|one| (one.since.get(), one.id.get()) < (since, id));
        older
            .filter(|one| one.bars(now) && !(is_plain && one.is_passive != 0))
            .count()
    }

    /// Queues an event or a chain, or renews its entry. Returns whether it blocks others.
    pub(crate) fn add(
        &mut self,
        account: u128,
        id: u128,
        since: u64,
        is_passive: bool,
        now: u64,
    ) -> bool {
        let mut waiter = match self.index_of(account, id, now) {
            Some(at) => self.0.remove(at),
            None => {
                self.forget_absent(now);
                Waiter {
                    account: account.into(),
                    since: since.into(),
                    id: id.into(),
                    retried_at: now.into(),
                    bars_until: now.saturating_add(TURN_NS).into(),
                    is_passive: 0.into(),
                }
            }
        };
        if self.0.len() >= WAITERS_MAX {
            return false;
        }
        (waiter.since, waiter.retried_at) = (since.min(waiter.since.get()).into(), now.into());
        waiter.is_passive.set(is_passive.into());
        let at = self.0.partition_point(|one| one.key() < waiter.key());
        self.0.insert(at, waiter);
        waiter.bars(now)
    }

    pub(crate) fn forget_absent(&mut self, now: u64) {
        self.0.retain(|one| one.is_present(now));
    }

    /// Extends the time for which this account's waiters block younger chains, because one of its intents has ended or
    /// was renewed.
    ///
    /// A waiter's time is not extended if the intent was opened after that waiter had stopped blocking, because the
    /// waiter is still stuck behind an older intent.
    pub(crate) fn note_progress(&mut self, account: u128, opened_at: u64, now: u64) {
        let line = self.line(account);
        for waiter in self.0[line]
            .iter_mut()
            .filter(|one| opened_at < one.bars_until.get())
        {
            waiter.bars_until.set(now.saturating_add(TURN_NS));
        }
    }

    /// Renews the queue entries of a chain that now has its intent in this group. The entries are kept because another
    /// group may still make the chain wait.
    pub(crate) fn keep_chain(&mut self, id: u128, now: u64) {
        for waiter in self.0.iter_mut().filter(|one| one.id == id) {
            waiter.retried_at.set(now);
            waiter.bars_until.set(now.saturating_add(TURN_NS));
        }
    }

    /// Removes an event or a chain from all queues.
    pub(crate) fn remove(&mut self, id: u128) {
        self.0.retain(|one| one.id != id);
    }

    /// Removes the entries of these events, which have been executed.
    pub(crate) fn remove_writes(&mut self, ids: impl Iterator<Item = u128>, now: u64) {
        self.forget_absent(now);
        let mut waiting = Vec::from_iter(self.0.iter().map(|one| one.id.get()));
        waiting.sort_unstable();
        for id in ids.filter(|id| waiting.binary_search(id).is_ok()) {
            self.remove(id);
        }
    }
}
