//! The fast path, which executes a run of payments, holds, posts and voids together, including linked chains. That
//! takes half the instructions of executing them one by one.
//!
//! An event takes this path if it is [eligible](super::eligibility), and if it succeeds with balances that fit into 64
//! bits. At the first event that does not qualify, the fast path stops. It leaves that event and its chain untouched
//! for the general code, which alone decides statuses. So this file may be too strict, but must never accept what the
//! general code refuses.
//!
//! One loop changes the accounts and writes the rows. The digest and the indexes are updated after that loop, so only
//! the balance changes of a failed chain need to be undone.

use core::hint::select_unpredictable;
use core::ops::Range;

use rows::widest;
use zerocopy::IntoBytes;

use super::window::{Ahead, WINDOW, each, first_positions};
use super::{ACCOUNTS_AHEAD, ROWS_AHEAD, TransferCreation, window_at};
use crate::chapter::event_row::EventRow;
use crate::execute::resolution;
use crate::memory::account_state::AccountState;
use crate::memory::prefetch::prefetch;
use crate::records::account::AccountFlags;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::row::TransferRow;
use crate::records::status::{CreateResult, CreateTransferStatus};
use crate::records::transfer::{Transfer, TransferFlags as F};
use crate::tables::account_table::Unwatched;
use crate::tables::lane::Timestamps;
use crate::tables::outcomes::Ended;
use crate::tables::pending::{Pendings, Reservation};

impl TransferCreation<'_> {
    /// Executes as many events of the window as it can from the index `first` on, and appends their results
    /// to `reply`. Returns their number. No chain may be open, and the group must have no rules.
    #[inline(never)]
    pub(super) fn take_short_path(
        &mut self,
        first: usize,
        times: Timestamps,
        reply: &mut Vec<u8>,
    ) -> usize {
        widest!({
            let stretch = self.eligible_stretch(first, times);
            let count = self.execute_stretch(first, stretch, times.after(first));
            if let Some(eligible) = &mut self.window.eligible {
                // Leave the event or the chain at which the fast path has stopped to the general code.
                *eligible &= !first_positions(first % WINDOW + count + 1);
            }
            let (start, created) = (reply.len(), CreateTransferStatus::Created.number());
            reply.resize(start + count * size_of::<CreateResult>(), 0);
            let results = reply[start..]
                .as_chunks_mut::<{ size_of::<CreateResult>() }>()
                .0;
            for (result, index) in results.iter_mut().zip(first..) {
                result.copy_from_slice(CreateResult::new(times.at(index), created).as_bytes());
            }
            count
        })
    }

    /// Returns the number of consecutive eligible events from the index `first` on. Only complete chains count.
    #[inline(always)]
    fn eligible_stretch(&mut self, first: usize, times: Timestamps) -> usize {
        let (books, window, nth) = (&mut *self.books, &mut self.window, first % WINDOW);
        let eligible = match window.eligible {
            Some(eligible) => eligible,
            None if !self.held.is_empty()
                || books.accounts.unwatched().is_none()
                || is_planted(Mutant::CreditForgotten)
                || is_planted(Mutant::ReservationKept) =>
            {
                0
            }
            None => window.select(
                books,
                window_at(self.events, first),
                times.after(first - nth),
            ),
        };
        window.eligible = Some(eligible);
        let stretch = first_positions((eligible >> nth).trailing_ones() as usize);
        let count = WINDOW - (stretch & !(window.linked >> nth)).leading_zeros() as usize;
        let holds = (stretch & window.pending >> nth).count_ones() as usize;
        count * usize::from(books.transfers.has_room(count) && books.pendings.has_room(holds))
    }

    /// Executes up to `count` eligible events from the index `first` on, and returns their number.
    #[inline(always)]
    fn execute_stretch(&mut self, first: usize, count: usize, times: Timestamps) -> usize {
        let (books, window, nth) = (&mut *self.books, &self.window, first % WINDOW);
        let Some(accounts) = books.accounts.unwatched().filter(|_| count > 0) else {
            return 0;
        };
        let mut stretch = Stretch {
            events: &self.events[first..first + count],
            ahead: &window.ahead[nth..],
            later: self.events.get(first + WINDOW..).unwrap_or_default(),
            times,
            accounts,
            pendings: &books.pendings,
        };
        let first_row = books.transfers.len();
        let has_flags = window.resolving | window.pending | window.linked != 0;
        let count = books.transfers.rows_mut().append(
            count,
            #[inline(always)]
            |rows, lines| match has_flags {
                true => stretch.move_amounts::<true>(rows, lines),
                false => stretch.move_amounts::<false>(rows, lines),
            },
        );
        let hash_of = |at: usize| window.ahead[nth + at].id_hash;
        let events = &self.events[first..first + count];
        (books.transfers).note_appended(events, times, window.is_rising, hash_of);
        for at in each((window.pending | window.resolving) >> nth & first_positions(count)) {
            self.note_pending(TransferRow::new(first_row + at), nth + at);
        }
        if !self.digest.hashes_rows() {
            self.digest_each(first_row..first_row + count, nth);
        }
        // No chain is open, so all rows are final, and the newest are still in the processor's cache.
        let table = self.books.transfers.rows();
        self.digest.hash_blocks(table);
        (self.books.blocks).follow(table.attached()..table.len(), |rows| table.slice(rows));
        count
    }

    /// Adds the transfers in these new rows to the digest one by one, as format levels below 7 do. `nth` is the
    /// position of the first row's event in the window.
    #[inline(always)]
    fn digest_each(&mut self, rows: Range<usize>, nth: usize) {
        let (table, accounts) = (self.books.transfers.rows(), &self.books.accounts);
        let lines = table.balances_in_memory().lines(rows.clone());
        let all = table.slice(rows).iter().zip(lines);
        for ((row, line), ahead) in all.zip(&self.window.ahead[nth..]) {
            let after = |account, balances: &[u64]| AccountState {
                debits_pending: balances[0].into(),
                debits_posted: balances[1].into(),
                credits_pending: balances[2].into(),
                credits_posted: balances[3].into(),
                ..*accounts.row(account)
            };
            let (debit, credit) = ahead.rows().expect("its amount has moved");
            let (debit, credit) = (after(debit, &line[..4]), after(credit, &line[4..]));
            self.digest.moved(row.fields(), &debit, &credit);
        }
    }

    /// If this row is a pending transfer, opens it. If the row is a post or a void, ends its pending transfer. `nth` is
    /// the position of the row's event in the window.
    #[inline(always)]
    fn note_pending(&mut self, row: TransferRow, nth: usize) {
        let (books, ahead) = (&mut *self.books, &self.window.ahead[nth]);
        let transfer = *books.transfers.event(row).fields();
        if transfer.flags().has(F::PENDING) {
            let (debit, credit) = ahead.rows().expect("its amount has moved");
            let reservation = Reservation {
                transfer,
                row,
                debit,
                credit,
            };
            return books.pendings.open(&reservation, ahead.id_hash);
        }
        let slot = ahead.slot.expect("its amount has moved");
        let posts = transfer.flags().has(F::POST_PENDING_TRANSFER);
        books.give_back(
            slot,
            &books.pendings.reservation(slot),
            posts.then(|| transfer.amount.get()),
        );
        let outcome = if posts { Ended::Posted } else { Ended::Voided };
        (books.pendings).resolve(slot, ahead.pending_hash, outcome, row.0 as usize + 1);
    }
}

/// What a transfer does to the debits of one account and to the credits of the other.
#[derive(Clone, Copy)]
struct Amounts {
    reserved: u64,
    released: u64,
    posted: u64,
}

/// Consecutive eligible events, and what their execution needs.
struct Stretch<'a> {
    events: &'a [Transfer],
    ahead: &'a [Ahead],
    /// The events one window ahead, which are prefetched.
    later: &'a [Transfer],
    times: Timestamps,
    accounts: Unwatched<'a>,
    pendings: &'a Pendings,
}

impl Stretch<'_> {
    /// Changes the accounts for each event, and writes its row and the balances after it. Stops
    /// before the first chain that it cannot complete, and returns the number of events before that.
    #[inline(always)]
    fn move_amounts<const HAS_FLAGS: bool>(
        &mut self,
        rows: &mut [EventRow],
        lines: &mut [[u64; 8]],
    ) -> usize {
        let count = self.events.len().min(rows.len()).min(lines.len());
        let (mut moved, mut kept) = (0, 0);
        while moved < count {
            self.prefetch_after(moved);
            rows.get(moved + ROWS_AHEAD).into_iter().for_each(prefetch);
            lines.get(moved + ROWS_AHEAD).into_iter().for_each(prefetch);
            let (row, line) = (&mut rows[moved], &mut lines[moved]);
            let amounts = self.write_row::<HAS_FLAGS>(moved, row);
            let stored = match HAS_FLAGS {
                true => row.fields(),
                false => &self.events[moved],
            };
            if self
                .change_accounts::<HAS_FLAGS>(moved, stored, amounts, line)
                .is_none()
            {
                break;
            }
            moved += 1;
            kept = select_unpredictable(HAS_FLAGS && stored.flags().has(F::LINKED), kept, moved);
        }
        if HAS_FLAGS && kept < moved {
            self.take_back(kept..moved);
        }
        kept
    }

    /// Prefetches the event that is one window ahead, and the accounts of an event a few places ahead.
    #[inline(always)]
    fn prefetch_after(&self, at: usize) {
        self.later.get(at).into_iter().for_each(prefetch);
        if let Some((debit, credit)) = self.ahead.get(at + ACCOUNTS_AHEAD).and_then(Ahead::rows) {
            prefetch(self.accounts.accounts.get(debit.0 as usize));
            prefetch(self.accounts.accounts.get(credit.0 as usize));
        }
    }

    /// Writes the row of the event at this position, and returns its amounts.
    #[inline(always)]
    fn write_row<const HAS_FLAGS: bool>(&self, at: usize, row: &mut EventRow) -> Amounts {
        let (event, timestamp) = (&self.events[at], self.times.at(at));
        if HAS_FLAGS && event.flags().has(F::RESOLVING) {
            let pending = self
                .pendings
                .transfer(self.ahead[at].slot.expect("it is eligible"));
            let posts = event.flags().has(F::POST_PENDING_TRANSFER);
            let amount = resolution::requested_amount(event, !posts, pending);
            *row = EventRow::of(&resolution::fill_in(event, pending, amount, timestamp));
            return Amounts {
                reserved: 0,
                released: pending.amount.get() as u64,
                posted: amount as u64 * u64::from(posts),
            };
        }
        *row = EventRow::of(event);
        row.stamp(timestamp);
        let amount = event.amount.get() as u64;
        let reserved = amount * u64::from(HAS_FLAGS && event.flags().has(F::PENDING));
        Amounts {
            reserved,
            released: 0,
            posted: amount - reserved,
        }
    }

    /// Changes the accounts of the event at this position, and writes their new balances to `line`.
    /// If the transfer could fail or need wider balances, it changes neither and returns `None`.
    #[inline(always)]
    fn change_accounts<const HAS_FLAGS: bool>(
        &mut self,
        at: usize,
        stored: &Transfer,
        amounts: Amounts,
        line: &mut [u64; 8],
    ) -> Option<()> {
        let (ahead, ledger) = (&self.ahead[at], stored.ledger.get());
        let (debit_row, credit_row) = (ahead.debit?.0 as usize, ahead.credit?.0 as usize);
        let (debit, credit) = self.accounts.accounts.two_mut(debit_row, credit_row)?;
        let mut from = narrow(debit, stored.debit_account_id.get(), ledger)?;
        let mut to = narrow(credit, stored.credit_account_id.get(), ledger)?;
        from[0] = (from[0] - amounts.released).checked_add(amounts.reserved)?;
        to[2] = (to[2] - amounts.released).checked_add(amounts.reserved)?;
        from[1] = from[1].checked_add(amounts.posted)?;
        to[3] = to[3].checked_add(amounts.posted)?;
        // A post or a void releases at least as much as it posts.
        let taken = (amounts.reserved + amounts.posted).saturating_sub(amounts.released);
        if debit.debit_exceeds_credits(taken.into()) || credit.credit_exceeds_debits(taken.into()) {
            return None;
        }
        let checksums = &mut *self.accounts.checksums;
        if HAS_FLAGS {
            checksums.change(debit_row, debit, |account| {
                (account.debits_pending, account.debits_posted) = (from[0].into(), from[1].into());
            });
            checksums.change(credit_row, credit, |account| {
                (account.credits_pending, account.credits_posted) = (to[2].into(), to[3].into());
            });
        } else {
            (debit.debits_posted, credit.credits_posted) = (from[1].into(), to[3].into());
            checksums.post(debit_row, credit_row, amounts.posted);
        }
        *line = [
            from[0], from[1], from[2], from[3], to[0], to[1], to[2], to[3],
        ];
        Some(())
    }

    /// Restores the accounts that the events at these positions have changed.
    #[cold]
    fn take_back(&mut self, moved: Range<usize>) {
        for at in moved.rev() {
            let amounts = self.write_row::<true>(at, &mut EventRow::spent(0, 0));
            let [reserved, released, posted] =
                [amounts.reserved, amounts.released, amounts.posted].map(u128::from);
            let (
                ahead,
                Unwatched {
                    accounts,
                    checksums,
                },
            ) = (&self.ahead[at], &mut self.accounts);
            let [debit, credit] = [ahead.debit, ahead.credit]
                .map(|row| row.expect("its amount has moved").0 as usize);
            checksums.change(debit, accounts.get_mut(debit), |account| {
                account.debits_pending = account.debits_pending + released - reserved;
                account.debits_posted -= posted;
            });
            checksums.change(credit, accounts.get_mut(credit), |account| {
                account.credits_pending = account.credits_pending + released - reserved;
                account.credits_posted -= posted;
            });
        }
    }
}

/// Returns an account's four balances, if the account is open, has this id and ledger, and all its balances fit into 64
/// bits.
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
