//! Executes consecutive plain transfers together, which takes half the instructions of executing them one by one.
//!
//! A transfer is *plain* if it has no flags, its id is new and above the previous event's, and it succeeds with
//! balances of 64 bits. The first event that is not plain is left untouched for the general code, which
//! alone knows the statuses. So this file may be too strict, but must never accept what that code refuses.

use rows::widest;
use zerocopy::IntoBytes;

use super::ahead::{AHEAD, Ahead};
use super::{RING_SLOTS, TransferCreation, step};
use crate::memory::account_state::AccountState;
use crate::memory::pages::Pages;
use crate::memory::prefetch::prefetch;
use crate::records::account::AccountFlags;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::status::{CreateResult, CreateTransferStatus};
use crate::records::transfer::Transfer;
use crate::tables::account_table::Unwatched;
use crate::tables::digest::Digest;
use crate::tables::lane::Timestamps;

impl TransferCreation<'_> {
    /// Executes the plain transfers at the start of the pipeline's step that begins at the index `first`, and
    /// appends their results to `reply`. Returns their number. No chain may be open, and the group must have no rules.
    #[inline(never)]
    pub(super) fn create_plain(
        &mut self,
        first: usize,
        times: Timestamps,
        reply: &mut Vec<u8>,
    ) -> usize {
        widest!(self.plain_step(first, times, reply))
    }

    #[inline(always)]
    fn plain_step(&mut self, first: usize, times: Timestamps, reply: &mut Vec<u8>) -> usize {
        let (events, books) = (step(self.events, first), &mut *self.books);
        let is_simple = self.held.is_empty() && books.transactions.is_empty();
        if !is_simple
            || !books.transfers.has_room(events.len())
            || is_planted(Mutant::CreditForgotten)
        {
            return 0;
        }
        let ahead = &self.ahead[first % RING_SLOTS..];
        let (mut count, mut previous) = (0, 0);
        for (event, ahead) in events.iter().zip(ahead) {
            let id = event.id.get();
            if id <= previous
                || id == u128::MAX
                || !has_plain_fields(event)
                || books
                    .transfers
                    .find_hashed(id, ahead.id_hash, ahead.sifted)
                    .is_some()
            {
                break;
            }
            (count, previous) = (count + 1, id);
        }
        let next =
            &self.ahead[(first + AHEAD) % RING_SLOTS..][..step(self.events, first + AHEAD).len()];
        let (later, prefetch_row) = (
            step(self.events, first + 4 * AHEAD),
            books.transfers.rows().prefetcher(AHEAD),
        );
        let coming = Coming {
            next,
            later,
            prefetch_row,
        };
        let Some(accounts) = books.accounts.unwatched().filter(|_| count > 0) else {
            return 0;
        };
        let (times, mut lines) = (times.after(first), [[0; 8]; AHEAD]);
        let count = move_amounts(
            &events[..count],
            ahead,
            coming,
            times,
            accounts,
            self.digest,
            &mut lines,
        );
        books
            .transfers
            .push_plain(&events[..count], times, &lines[..count]);
        let created = CreateTransferStatus::Created.number();
        let mut results = [CreateResult::new(0, created); AHEAD];
        for (index, result) in results.iter_mut().enumerate() {
            result.timestamp = times.at(index).into();
        }
        reply.extend_from_slice(results[..count].as_bytes());
        count
    }
}

/// The data that later pipeline steps will read. Each executed transfer prefetches a part of it.
struct Coming<'a, F> {
    /// The guessed account rows for the events of the next pipeline step.
    next: &'a [Ahead],
    /// The events that will be hashed after the next step.
    later: &'a [Transfer],
    prefetch_row: F,
}

impl<F: Fn(usize)> Coming<'_, F> {
    #[inline(always)]
    fn prefetch(&self, nth: usize, accounts: &Pages<AccountState>) {
        if let Some((debit, credit)) = self.next.get(nth).and_then(Ahead::rows) {
            prefetch(accounts.get(debit.0 as usize));
            prefetch(accounts.get(credit.0 as usize));
        }
        if let Some(event) = self.later.get(nth) {
            prefetch(event);
        }
        (self.prefetch_row)(nth);
    }
}

#[inline(always)]
fn has_plain_fields(event: &Transfer) -> bool {
    let unused =
        u64::from(event.flags.get()) | u64::from(event.timeout.get()) | event.timestamp.get();
    (event.pending_id.get() | (event.amount.get() >> 64) | u128::from(unused) == 0)
        & (event.code.get() != 0)
}

/// Changes the accounts and the digest for each event, and writes the balances after it to `lines`. Stops before
/// the first event that is not plain, and returns the number of those before it.
#[inline(always)]
fn move_amounts(
    events: &[Transfer],
    ahead: &[Ahead],
    coming: Coming<impl Fn(usize)>,
    times: Timestamps,
    Unwatched {
        accounts,
        checksums,
    }: Unwatched<'_>,
    digest: &mut Digest,
    lines: &mut [[u64; 8]; AHEAD],
) -> usize {
    let (mut running, mut count) = (*digest, 0);
    for ((event, ahead), line) in events.iter().zip(ahead).zip(lines) {
        coming.prefetch(count, accounts);
        let Some((debit, credit)) = ahead.rows() else {
            break;
        };
        let (debit_row, credit_row) = (debit.0 as usize, credit.0 as usize);
        let Some((debit, credit)) = accounts.two_mut(debit_row, credit_row) else {
            break;
        };
        let (amount, ledger) = (event.amount.get() as u64, event.ledger.get());
        let (Some(mut from), Some(mut to)) = (
            narrow(debit, event.debit_account_id.get(), ledger),
            narrow(credit, event.credit_account_id.get(), ledger),
        ) else {
            break;
        };
        let (Some(debits), Some(credits)) =
            (from[1].checked_add(amount), to[3].checked_add(amount))
        else {
            break;
        };
        if debit.debit_exceeds_credits(amount.into()) || credit.credit_exceeds_debits(amount.into())
        {
            break;
        }
        (from[1], to[3]) = (debits, credits);
        (debit.debits_posted, credit.credits_posted) = (debits.into(), credits.into());
        checksums.post(debit_row, credit_row, amount);
        *line = [
            from[0], from[1], from[2], from[3], to[0], to[1], to[2], to[3],
        ];
        // These fields were checked above. Writing them as constants lets the compiler hash them at
        // compile time.
        let stored = Transfer {
            amount: u128::from(amount).into(),
            timestamp: times.at(count).into(),
            pending_id: 0.into(),
            timeout: 0.into(),
            flags: 0.into(),
            ..*event
        };
        running.moved(&stored, debit, credit);
        count += 1;
    }
    *digest = running;
    count
}

/// Returns an account's four balances, if it has this id and this ledger, is open, and they fit into 64 bits.
#[inline(always)]
fn narrow(account: &AccountState, id: u128, ledger: u32) -> Option<[u64; 4]> {
    let all = [
        account.debits_pending,
        account.debits_posted,
        account.credits_pending,
        account.credits_posted,
    ];
    let is_narrow = (all[0] | all[1] | all[2] | all[3]) >> 64 == 0;
    let fits =
        (account.id == id) & (account.ledger == ledger) & !account.flags.has(AccountFlags::CLOSED);
    (fits & is_narrow).then_some([all[0] as u64, all[1] as u64, all[2] as u64, all[3] as u64])
}
