//! Selects the events that the fast path (`short_path`) may execute, using every check that does not depend on
//! balances. A *window* is a run of events that are prefetched together.
//!
//! The selection is made once for a window, while no chain is open. The selection stays valid whichever path executes
//! the window's events, because an event is not eligible if an earlier event names the same id.

use super::window::{Positions, Window, each, first_positions};
use crate::execute::resolution;
use crate::records::limits::TIMESTAMP_MAX;
use crate::records::transfer::{NANOS_PER_SECOND, Transfer, TransferFlags as F};
use crate::tables::books::Books;
use crate::tables::lane::Timestamps;

/// Once this many ids of a window turn out to be used, the request is probably a retry. The remaining ids are then left
/// to the general code, so that none is looked up twice.
const REPEATS_MAX: usize = 2;

/// The size of the bitmap that detects repeated ids within a window. About one event in 200 collides with another by
/// chance.
const SEEN_BITS: usize = 1 << 13;

impl Window {
    /// Returns which of a window's `events` the fast path may execute at the timestamps `times`. For eligible posts and
    /// voids, it also replaces the guessed rows by verified ones.
    #[inline(always)]
    pub(super) fn select(
        &mut self,
        books: &Books,
        events: &[Transfer],
        times: Timestamps,
    ) -> Positions {
        let timeout_max = TIMESTAMP_MAX.saturating_sub(times.at(events.len())) / NANOS_PER_SECOND;
        let mut eligible = 0;
        for (nth, event) in events.iter().enumerate() {
            eligible |= Positions::from(has_usual_fields(event, timeout_max)) << nth;
        }
        if !self.is_new {
            eligible = self.unused(books, events, eligible);
        }
        if !books.transactions.is_empty() || books.transfers.rows().old().has_lost_ids() {
            for nth in each(eligible) {
                let id = events[nth].id.get();
                let is_taken =
                    books.transactions.has_promised(id) || books.transfers.is_lost_id(id);
                eligible &= !(Positions::from(is_taken) << nth);
            }
        }
        if eligible != 0 && (!self.is_rising || self.resolving != 0) {
            eligible &= !self.repeating(events.len());
        }
        for nth in each(eligible & self.resolving) {
            let (event, ahead) = (&events[nth], &mut self.ahead[nth]);
            let judge = |_| resolution::judge(books, event, ahead.pending_hash, times.at(nth)).ok();
            let valid = ahead.slot.and_then(judge).filter(|valid| {
                let pending = &valid.reservation.transfer;
                !pending.flags().has(F::CLOSING) && pending.amount.get() >> 64 == 0
            });
            match valid {
                Some(valid) => {
                    ahead.slot = Some(valid.slot);
                    ahead.debit = Some(valid.reservation.debit);
                    ahead.credit = Some(valid.reservation.credit);
                }
                None => eligible &= !(1 << nth),
            }
        }
        eligible
    }

    /// Returns the `candidates` whose ids are unused. The result may lack some of them.
    #[inline(always)]
    fn unused(&self, books: &Books, events: &[Transfer], mut candidates: Positions) -> Positions {
        let (transfers, mut repeats) = (&books.transfers, 0);
        for nth in each(candidates) {
            let (id, ahead) = (events[nth].id.get(), &self.ahead[nth]);
            if !self.may_be_in_runs && transfers.lacks(id, ahead.id_hash, ahead.sifted)
                || (transfers.find_hashed(id, ahead.id_hash, ahead.sifted)).is_none()
            {
                continue;
            }
            (candidates, repeats) = (candidates & !(1 << nth), repeats + 1);
            if repeats == REPEATS_MAX {
                return candidates & first_positions(nth);
            }
        }
        candidates
    }

    /// Returns the events whose `id` or `pending_id` may also occur in an earlier event of the window.
    #[inline(always)]
    fn repeating(&self, count: usize) -> Positions {
        let (mut seen, mut repeating) = ([0_u64; SEEN_BITS / 64], 0);
        for (nth, ahead) in self.ahead[..count].iter().enumerate() {
            let is_resolving = self.resolving >> nth & 1 == 1;
            let other =
                core::hint::select_unpredictable(is_resolving, ahead.pending_hash, ahead.id_hash);
            let [own, other] = [ahead.id_hash, other].map(|hash| hash as usize % SEEN_BITS);
            let is_seen = (seen[own / 64] >> (own % 64) | seen[other / 64] >> (other % 64)) & 1;
            repeating |= is_seen << nth;
            seen[own / 64] |= 1 << (own % 64);
            seen[other / 64] |= 1 << (other % 64);
        }
        repeating
    }
}

/// Returns whether an event's own fields suit the fast path.
///
/// They do for a well-formed single-phase or pending transfer with an amount below 2^64, and for a post or a void that
/// only [`resolution::judge`] could refuse. The function is branch-free.
#[inline(always)]
fn has_usual_fields(event: &Transfer, timeout_max: u64) -> bool {
    let flags = event.flags();
    let is_usual = !flags.has(F(!(F::LINKED | F::PENDING | F::RESOLVING).0))
        & (event.timestamp.get() == 0)
        & (event.id.get().wrapping_add(1) > 1);
    let moves = (event.pending_id.get() | event.amount.get() >> 64 == 0)
        & (event.code.get() != 0)
        & (u64::from(event.timeout.get()) <= timeout_max * u64::from(flags.has(F::PENDING)));
    is_usual & (moves | flags.has(F::RESOLVING))
}
