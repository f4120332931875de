//! The table of pending transfers, which tracks the open ones, their expiry times and the outcomes
//! of the others.
//!
//! An open pending transfer (a *reservation*) occupies a slot with a copy of the transfer and the
//! rows of its accounts. A post, a void or an expiry therefore never reads the transfer table,
//! whose row may be on disk. Free slots are reused. After a transfer is resolved, only two bits for
//! its outcome remain.
//!
//! - A pending transfer is resolved once: it is posted, voided or expired. Only the rollback of a
//!   failed chain reopens it.
//! - A small hash index finds a slot by the transfer's id. Callers supply the hash.
//! - A min-heap holds the open transfers that have a timeout, except those that a prepared transaction
//!   is about to post or void. Row numbers break ties, so expiry is deterministic.
//! - Searches build the index by account lazily. A write pays only one store to memory for it.
//! - The assignment of slots depends only on the log, like everything else that a snapshot stores.

use machine::state_machine::RestoreError;
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::memory::freezing::{Freeze, Freezing};
use crate::memory::id_index::{IdHasher, IdIndex, id_hash};
use crate::memory::prefetch::prefetch;
use crate::memory::segment_index::SegmentIndex;
use crate::records::limits::{ROWS_MAX, TIMESTAMP_MAX};
use crate::records::row::TransferRow;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::outcomes::{Ended, ReservationOutcomes};

/// The value of [`SlotRows::next`] for an occupied slot whose transfer has a row number below 2^32.
const TAKEN: u32 = u32::MAX;

/// The bit in [`SlotRows::next`] that marks an occupied slot whose row number is 2^32 or more. The
/// other bits hold the upper half of the row number. No slot number has this bit.
const TAKEN_HIGH: u32 = 1 << 31;

const _: () = assert!(ROWS_MAX < TAKEN_HIGH as usize);

/// The value of [`SlotRows::next`] that ends the list of free slots.
const NONE: u32 = u32::MAX - 1;

/// The value in `heap_positions` for a slot that is not in the expiry heap.
const NEVER: u32 = u32::MAX;

/// The size of one slot in a snapshot, in bytes.
const SLOT_BYTES: usize = 144;

/// The index of the slot that holds an open pending transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot(u32);

impl Slot {
    #[inline]
    pub(crate) const fn index(self) -> usize {
        self.0 as usize
    }
}

/// A slot's copy of its pending transfer, aligned so that it occupies exactly two cache lines.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C, align(64))]
pub(crate) struct Reserved(Transfer);

impl Freeze for Reserved {}
impl Freeze for SlotRows {}

/// The row numbers of a slot's transfer and of its two accounts, and the slot's link in the free
/// list.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct SlotRows {
    row: u32,
    debit: u32,
    credit: u32,
    /// For a free slot, the next free slot. For an occupied slot, [`TAKEN`], or [`TAKEN_HIGH`] with
    /// the upper half of the row number.
    next: u32,
}

impl SlotRows {
    const fn is_taken(&self) -> bool {
        self.next > TAKEN_HIGH && self.next != NONE
    }

    /// Returns the transfer-table row of an occupied slot.
    const fn row(&self) -> TransferRow {
        let upper = if self.next == TAKEN {
            0
        } else {
            self.next & !TAKEN_HIGH
        };
        TransferRow::of_halves(self.row, upper)
    }
}

/// An open pending transfer, with its own row and the rows of its accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reservation {
    pub(crate) transfer: Transfer,
    pub(crate) row: TransferRow,
    pub(crate) debit: AccountRow,
    pub(crate) credit: AccountRow,
}

/// An entry of the expiry heap. Entries are ordered by expiry time and then by row number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Waiting {
    expires_at: u64,
    row: TransferRow,
    slot: Slot,
}

pub(crate) struct Pendings {
    reserved: Freezing<Reserved>,
    slot_rows: Freezing<SlotRows>,
    free: u32,
    heap: Vec<Waiting>,
    /// The position of each slot's entry in `heap`.
    heap_positions: Vec<u32>,
    ids: IdIndex,
    by_account: SegmentIndex,
    outcomes: ReservationOutcomes,
    open: usize,
    open_max: usize,
    /// The number of slots that open transactions have reserved.
    pub(crate) kept: usize,
}

impl Pendings {
    pub(crate) fn new(open_max: usize) -> Self {
        Self {
            reserved: Freezing::new(),
            slot_rows: Freezing::new(),
            free: NONE,
            heap: Vec::new(),
            heap_positions: Vec::new(),
            ids: IdIndex::new(open_max),
            by_account: SegmentIndex::default(),
            outcomes: ReservationOutcomes::default(),
            open: 0,
            open_max,
            kept: 0,
        }
    }

    pub(crate) fn open_count(&self) -> usize {
        self.open
    }

    pub(crate) fn full(&self) -> bool {
        !self.has_room(1)
    }

    /// Returns whether this many more pending transfers fit within the limit.
    pub(crate) fn has_room(&self, reservations: usize) -> bool {
        self.open + self.kept + reservations <= self.open_max
    }

    /// Returns the limit on open pending transfers.
    pub(crate) const fn most(&self) -> usize {
        self.open_max
    }

    pub(crate) fn raise_limit(&mut self, open_max: usize) {
        self.set_limit(self.open_max.max(open_max));
    }

    /// Changes the limit, but not to less than the slots that exist or are reserved.
    pub(crate) fn set_limit(&mut self, open_max: usize) {
        self.open_max = open_max.max(self.slots()).max(self.open + self.kept);
        self.ids.expect(self.open_max);
    }

    /// Returns the open pending transfers that are reservations of cross-group transactions.
    pub(crate) fn promises(&self) -> impl Iterator<Item = &Transfer> {
        self.in_slots(0..self.slots())
            .filter(|transfer| transfer.flags().has(TransferFlags::PROMISE))
    }

    /// Returns the open pending transfers that occupy these slots.
    pub(crate) fn in_slots(
        &self,
        slots: core::ops::Range<usize>,
    ) -> impl Iterator<Item = &Transfer> {
        let taken =
            slots.filter(|slot| *slot < self.slots() && self.slot_rows.get(*slot).is_taken());
        taken.map(|slot| &self.reserved.get(slot).0)
    }

    /// Passes the row and the slot of each of an account's open pending transfers to `take`. The slots must lie in one
    /// segment of the index. Returns the work done, in rows.
    pub(crate) fn of_account(
        &self,
        account: AccountRow,
        slots: core::ops::Range<usize>,
        mut take: impl FnMut(TransferRow, Slot),
    ) -> usize {
        let slots = slots.start..slots.end.min(self.slots());
        let accounts = |slot| {
            let rows = Some(self.slot_rows.get(slot)).filter(|rows| rows.is_taken());
            rows.into_iter().flat_map(|rows| [rows.debit, rows.credit])
        };
        let hash = |row: u32| id_hash(row.into());
        let hashes = |slot| accounts(slot).map(hash);
        let listed = (self.by_account).search(slots.start, hash(account.0), self.slots(), hashes);
        let mut visit = |slot: usize| {
            if slots.contains(&slot) && accounts(slot).any(|row| row == account.0) {
                take(self.slot_rows.get(slot).row(), Slot(slot as u32));
            }
        };
        let Some((listed, read)) = listed else {
            slots.clone().for_each(&mut visit);
            return slots.len() / 8;
        };
        listed.iter().copied().for_each(visit);
        read + listed.len()
    }

    /// Returns how the pending transfer at this row ended, or `None` if it is still open. It also returns `None` if the
    /// row that ended the transfer is old history.
    pub(crate) fn outcome(&self, row: TransferRow) -> Option<Ended> {
        self.outcomes.get(row)
    }

    /// Stores a new pending transfer in a free slot. `hash` is the hash of its id.
    pub(crate) fn open(&mut self, reservation: &Reservation, hash: u64) {
        assert!(
            !self.full(),
            "the limit is checked before a transfer reserves"
        );
        let slot = self.take_slot();
        *self.reserved.get_mut(slot.0 as usize) = Reserved(reservation.transfer);
        let (row, upper) = reservation.row.halves();
        *self.slot_rows.get_mut(slot.0 as usize) = SlotRows {
            row,
            debit: reservation.debit.0,
            credit: reservation.credit.0,
            next: if upper == 0 {
                TAKEN
            } else {
                TAKEN_HIGH | upper
            },
        };
        self.enter(slot, hash);
    }

    /// Adds an occupied slot to the id index and, if its transfer has a timeout, to the expiry
    /// heap.
    fn enter(&mut self, slot: Slot, hash: u64) {
        self.open += 1;
        self.ids.insert(hash, slot.0);
        self.by_account.changed(slot.index());
        self.schedule(slot);
    }

    /// Adds a slot to the expiry heap if its transfer has a timeout. The slot must not be in the heap already.
    pub(crate) fn schedule(&mut self, slot: Slot) {
        let position = slot.0 as usize;
        self.heap_positions[position] = NEVER;
        if let Some(expires_at) = self.reserved.get(position).0.expires_at() {
            let row = self.slot_rows.get(position).row();
            self.heap.push(Waiting {
                expires_at,
                row,
                slot,
            });
            self.rise(self.heap.len() - 1);
        }
    }

    fn take_slot(&mut self) -> Slot {
        if self.free != NONE {
            let slot = Slot(self.free);
            self.free = self.slot_rows.get(slot.0 as usize).next;
            return slot;
        }
        let slot = Slot(u32::try_from(self.slot_rows.len()).expect("slots are limited to 32 bits"));
        self.reserved.push(Reserved(Transfer::default()));
        self.slot_rows.push(SlotRows {
            row: 0,
            debit: 0,
            credit: 0,
            next: NONE,
        });
        self.heap_positions.push(NEVER);
        slot
    }

    /// Frees the slot of a pending transfer and records its outcome. `rows` is the number of rows
    /// including the one that ends it.
    pub(crate) fn resolve(&mut self, slot: Slot, hash: u64, outcome: Ended, rows: usize) {
        let row = self.slot_rows.get(slot.0 as usize).row();
        self.close(slot, hash);
        self.outcomes.set(row, Some(outcome), rows);
    }

    /// Removes a pending transfer without recording an outcome, to roll back the chain that created
    /// it.
    pub(crate) fn forget(&mut self, id: u128, hash: u64) {
        let slot = self.find(id, hash);
        self.close(slot.expect("a chain forgets only what it reserved"), hash);
    }

    /// Reopens a pending transfer, to roll back the chain that posted or voided it.
    pub(crate) fn reopen(&mut self, reservation: &Reservation, hash: u64) {
        assert!(
            matches!(
                self.outcome(reservation.row),
                Some(Ended::Posted | Ended::Voided)
            ),
            "a chain reopens only what it resolved"
        );
        self.outcomes.set(reservation.row, None, 0);
        self.open(reservation, hash);
    }

    #[inline(always)]
    pub(crate) fn prefetch_index(&self, hash: u64) {
        self.ids.prefetch(hash);
    }

    /// Returns the slot that most likely holds the id with this hash.
    #[inline(always)]
    pub(crate) fn guess(&self, hash: u64) -> Option<Slot> {
        self.ids.find(hash, |_| true).map(Slot)
    }

    /// Prefetches the four cache lines of a slot.
    #[inline(always)]
    pub(crate) fn prefetch(&self, slot: Slot) {
        prefetch(self.slot_rows.get(slot.index()));
        prefetch(self.reserved.get(slot.index()));
        prefetch(&self.heap_positions[slot.index()]);
    }

    /// Returns the pending transfer in a slot.
    #[inline(always)]
    pub(crate) fn transfer(&self, slot: Slot) -> &Transfer {
        &self.reserved.get(slot.index()).0
    }

    /// Returns the debit and the credit account of the transfer that last had this slot.
    #[inline(always)]
    pub(crate) fn accounts(&self, slot: Slot) -> (AccountRow, AccountRow) {
        let rows = self.slot_rows.get(slot.index());
        (AccountRow(rows.debit), AccountRow(rows.credit))
    }

    /// Returns the slot of the open pending transfer with this id.
    #[inline]
    pub(crate) fn find(&self, id: u128, hash: u64) -> Option<Slot> {
        let found = self.ids.find(hash, |slot| {
            self.reserved.get(slot as usize).0.id.get() == id
        });
        found.map(Slot)
    }

    /// Returns the pending transfer in a slot, with its row numbers.
    #[inline]
    pub(crate) fn reservation(&self, slot: Slot) -> Reservation {
        let slot_rows = self.slot_rows.get(slot.0 as usize);
        Reservation {
            transfer: self.reserved.get(slot.0 as usize).0,
            row: slot_rows.row(),
            debit: AccountRow(slot_rows.debit),
            credit: AccountRow(slot_rows.credit),
        }
    }

    /// Returns the slot of the pending transfer that expires first, if it is due by `now`.
    pub(crate) fn due(&self, now: u64) -> Option<Slot> {
        self.heap
            .first()
            .filter(|first| first.expires_at <= now)
            .map(|first| first.slot)
    }

    /// Returns the slots that are due by `now`, in no particular order, for prefetching. It stops
    /// at about `most` slots, which need not be the earliest ones.
    pub(crate) fn all_due(&self, now: u64, most: usize) -> Vec<Slot> {
        let is_due = |position: &usize| {
            let waiting = self.heap.get(*position);
            waiting.is_some_and(|waiting| waiting.expires_at <= now)
        };
        let mut due: Vec<usize> = Some(0).filter(is_due).into_iter().collect();
        // In a min-heap the parent of a due entry is due too, so a breadth-first walk from the root
        // finds them all.
        let mut next = 0;
        while next < due.len() && due.len() < most {
            let below = 2 * due[next] + 1;
            due.extend([below, below + 1].into_iter().filter(is_due));
            next += 1;
        }
        due.iter()
            .map(|&position| self.heap[position].slot)
            .collect()
    }

    pub(crate) fn next_expiry(&self) -> Option<u64> {
        self.heap.first().map(|first| first.expires_at)
    }

    fn close(&mut self, slot: Slot, hash: u64) {
        self.open -= 1;
        self.ids.remove(hash, slot.0);
        let slot_rows = self.slot_rows.get_mut(slot.0 as usize);
        assert!(slot_rows.is_taken(), "only an open reservation resolves");
        slot_rows.next = self.free;
        self.free = slot.0;
        self.unschedule(slot);
    }

    /// Takes a slot out of the expiry heap, so that its transfer does not expire.
    pub(crate) fn unschedule(&mut self, slot: Slot) {
        let position = core::mem::replace(&mut self.heap_positions[slot.0 as usize], NEVER);
        if position == NEVER {
            return;
        }
        let position = position as usize;
        debug_assert_eq!(self.heap[position].slot, slot);
        self.heap.swap_remove(position);
        if position < self.heap.len() {
            self.rise(position);
            self.sink(position);
        }
    }

    /// Stops the expiry of the open pending transfers that `is_frozen` selects, and returns their number.
    pub(crate) fn unschedule_all(&mut self, is_frozen: impl Fn(&Transfer) -> bool) -> u64 {
        let mut count = 0;
        for slot in 0..self.slot_rows.len() {
            if self.slot_rows.get(slot).is_taken() && is_frozen(&self.reserved.get(slot).0) {
                self.unschedule(Slot(slot as u32));
                count += 1;
            }
        }
        count
    }

    /// Removes the open pending transfers for which `keep` is false, and the free slots. That renumbers the slots.
    /// Returns for each former slot whether it remains.
    pub(crate) fn retain(
        &mut self,
        hasher: IdHasher,
        keep: impl Fn(&Transfer) -> bool,
    ) -> Vec<bool> {
        let remains =
            |slot: usize| self.slot_rows.get(slot).is_taken() && keep(&self.reserved.get(slot).0);
        let kept = Vec::from_iter((0..self.slots()).map(remains));
        self.reserved.retain_marked(&kept);
        self.slot_rows.retain_marked(&kept);
        let slots = self.slots();
        let positions = core::mem::replace(&mut self.heap_positions, vec![NEVER; slots]);
        (self.free, self.open, self.heap) = (NONE, 0, Vec::new());
        self.ids = IdIndex::new(self.open_max);
        let positions = positions
            .into_iter()
            .zip(&kept)
            .filter(|(_, is_kept)| **is_kept);
        for (slot, (position, _)) in (0..).map(Slot).zip(positions) {
            let hash = hasher.hash(self.transfer(slot).id.get());
            self.enter(slot, hash);
            if position == NEVER {
                self.unschedule(slot);
            }
        }
        kept
    }

    /// Updates the account row numbers in all open pending transfers, after the accounts have been renumbered.
    pub(crate) fn renumber_accounts(&mut self, new_row: impl Fn(u32) -> u32) {
        self.by_account = SegmentIndex::default();
        for slot in 0..self.slot_rows.len() {
            let rows = self.slot_rows.get_mut(slot);
            (rows.debit, rows.credit) = if rows.is_taken() {
                (new_row(rows.debit), new_row(rows.credit))
            } else {
                (0, 0)
            };
        }
    }

    /// Sifts a heap entry up to its correct position.
    fn rise(&mut self, mut position: usize) {
        let entry = self.heap[position];
        while position > 0 {
            let above = (position - 1) / 2;
            if self.heap[above] <= entry {
                break;
            }
            self.settle(position, self.heap[above]);
            position = above;
        }
        self.settle(position, entry);
    }

    /// Sifts a heap entry down to its correct position.
    fn sink(&mut self, mut position: usize) {
        let entry = self.heap[position];
        loop {
            let mut below = 2 * position + 1;
            if below >= self.heap.len() {
                break;
            }
            if below + 1 < self.heap.len() && self.heap[below + 1] < self.heap[below] {
                below += 1;
            }
            if entry <= self.heap[below] {
                break;
            }
            self.settle(position, self.heap[below]);
            position = below;
        }
        self.settle(position, entry);
    }

    fn settle(&mut self, position: usize, entry: Waiting) {
        self.heap[position] = entry;
        let number = u32::try_from(position).expect("there are no more places than slots");
        self.heap_positions[entry.slot.0 as usize] = number;
    }

    pub(crate) const fn outcomes(&self) -> &ReservationOutcomes {
        &self.outcomes
    }

    pub(crate) const fn outcomes_mut(&mut self) -> &mut ReservationOutcomes {
        &mut self.outcomes
    }

    /// Returns the number of slots, both occupied and free.
    pub(crate) fn slots(&self) -> usize {
        self.slot_rows.len()
    }

    pub(crate) const fn first_free(&self) -> u32 {
        self.free
    }

    /// Begins a copy-on-write snapshot of the slots and the outcomes.
    pub(crate) fn freeze(&mut self) {
        self.reserved.freeze();
        self.slot_rows.freeze();
        self.outcomes.freeze();
    }

    pub(crate) fn thaw(&mut self) {
        self.reserved.thaw();
        self.slot_rows.thaw();
        self.outcomes.thaw();
    }

    /// Appends up to `count` further slots of the snapshot to `out`, and returns false if none were
    /// left. A slot takes 144 bytes: the transfer's row, the debit row, the credit row, the
    /// free-list link and the transfer.
    pub(crate) fn take_frozen(&mut self, count: usize, out: &mut Vec<u8>) -> bool {
        let first = out.len();
        let any = self.slot_rows.take_frozen(count, |slot_rows| {
            for number in [
                slot_rows.row,
                slot_rows.debit,
                slot_rows.credit,
                slot_rows.next,
            ] {
                out.extend_from_slice(&number.to_le_bytes());
            }
            out.extend_from_slice(&[0; size_of::<Transfer>()]);
        });
        let mut slots = out[first..].as_chunks_mut::<SLOT_BYTES>().0.iter_mut();
        self.reserved.take_frozen(count, |reserved| {
            let slot = slots.next().expect("there are as many transfers as places");
            slot[SLOT_BYTES - size_of::<Transfer>()..].copy_from_slice(reserved.0.as_bytes());
        });
        any
    }

    /// Appends the next slot of a snapshot that is being restored.
    ///
    /// # Errors
    /// Returns `malformed` if the bytes are not a slot, and `Full` if the number of slots exceeds
    /// the limit.
    pub(crate) fn restore_slot(
        &mut self,
        slot: &[u8],
        malformed: RestoreError,
    ) -> Result<(), RestoreError> {
        let (numbers, transfer) = <[U32; 4]>::read_from_prefix(slot).map_err(|_| malformed)?;
        let transfer = Transfer::read_from_bytes(transfer).map_err(|_| malformed)?;
        if self.slot_rows.len() >= self.open_max {
            return Err(RestoreError::Full);
        }
        let [row, debit, credit, next] = numbers.map(U32::get);
        self.reserved.push(Reserved(transfer));
        self.slot_rows.push(SlotRows {
            row,
            debit,
            credit,
            next,
        });
        self.heap_positions.push(NEVER);
        Ok(())
    }

    /// Completes a restore: rebuilds the id index and the heap, and validates the free list.
    /// Returns false if the slots are inconsistent, or refer to rows or accounts that do not exist.
    pub(crate) fn end_restore(
        &mut self,
        free: u32,
        open: u64,
        rows: usize,
        accounts: usize,
        hasher: IdHasher,
    ) -> bool {
        for slot in 0..self.slot_rows.len() {
            let slot_rows = *self.slot_rows.get(slot);
            if !slot_rows.is_taken() {
                continue;
            }
            let transfer = self.reserved.get(slot).0;
            let (id, row) = (transfer.id.get(), slot_rows.row());
            let known = |account: u32| (account as usize) < accounts;
            let sound = known(slot_rows.debit)
                && known(slot_rows.credit)
                && row < TransferRow::new(rows)
                && transfer.timestamp.get() <= TIMESTAMP_MAX
                && self.outcomes.get(row).is_none()
                && self.find(id, hasher.hash(id)).is_none();
            if !sound {
                return false;
            }
            let slot = Slot(u32::try_from(slot).expect("slots are limited to 32 bits"));
            self.enter(slot, hasher.hash(id));
        }
        self.free = free;
        let (mut next, mut free_slots) = (free, 0);
        while next != NONE && free_slots <= self.slot_rows.len() {
            if next as usize >= self.slot_rows.len() {
                return false;
            }
            next = self.slot_rows.get(next as usize).next;
            free_slots += 1;
        }
        self.open as u64 == open && free_slots + self.open == self.slot_rows.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.reserved.bytes()
            + self.slot_rows.bytes()
            + self.heap_positions.capacity() * size_of::<u32>()
            + self.heap.capacity() * size_of::<Waiting>()
            + self.ids.bytes()
            + self.by_account.bytes()
            + self.outcomes.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::{Pendings, Reservation};
    use crate::memory::id_index::id_hash;
    use crate::records::row::TransferRow;
    use crate::records::transfer::{NANOS_PER_SECOND, Transfer};
    use crate::tables::account_table::AccountRow;
    use crate::tables::outcomes::Ended;
    use std::collections::BTreeSet;

    fn reservation(row: u64, timeout: u32) -> Reservation {
        Reservation {
            transfer: Transfer {
                id: u128::from(row).into(),
                timeout: timeout.into(),
                ..Transfer::default()
            },
            row: TransferRow(row),
            debit: AccountRow(1),
            credit: AccountRow(2),
        }
    }

    fn hash(row: u64) -> u64 {
        id_hash(u128::from(row))
    }

    #[test]
    fn expires_in_order_whatever_is_taken_out_between() {
        let mut pendings = Pendings::new(10_000);
        let mut model: BTreeSet<(u64, u64)> = BTreeSet::new();
        let mut random = 7_u64;
        for row in (1 << 32) - 2_500..(1 << 32) + 2_500 {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let timeout = 1 + (random >> 33) as u32 % 700;
            pendings.open(&reservation(row, timeout), hash(row));
            model.insert((u64::from(timeout) * NANOS_PER_SECOND, row));
            if random >> 40 & 1 == 1 {
                let victim = *model
                    .iter()
                    .nth((random >> 41) as usize % model.len())
                    .unwrap();
                model.remove(&victim);
                let slot = pendings.find(victim.1.into(), hash(victim.1)).unwrap();
                pendings.resolve(slot, hash(victim.1), Ended::Voided, 0);
                assert_eq!(pendings.outcome(TransferRow(victim.1)), Some(Ended::Voided));
            }
            assert_eq!(pendings.next_expiry(), model.first().map(|first| first.0));
        }
        while let Some(slot) = pendings.due(u64::MAX) {
            let row = pendings.reservation(slot).row.0;
            assert_eq!(Some(row), model.pop_first().map(|first| first.1));
            assert_eq!(pendings.find(row.into(), hash(row)), Some(slot));
            pendings.resolve(slot, hash(row), Ended::Expired, 0);
            assert_eq!(pendings.find(row.into(), hash(row)), None);
        }
        assert!(model.is_empty());
        assert_eq!(pendings.open_count(), 0);
        assert!(pendings.slot_rows.len() < 4_000, "slots serve again");
    }

    #[test]
    fn what_was_resolved_can_be_reopened_and_forgotten() {
        let mut pendings = Pendings::new(1);
        let one = reservation(3, 9);
        pendings.open(&one, hash(3));
        assert!(pendings.full());
        let slot = pendings.find(3, hash(3)).unwrap();
        pendings.resolve(slot, hash(3), Ended::Posted, 0);
        assert_eq!(pendings.due(u64::MAX), None);
        pendings.reopen(&one, hash(3));
        assert_eq!(pendings.due(9 * NANOS_PER_SECOND), Some(slot));
        assert_eq!(pendings.reservation(slot), one);
        pendings.forget(3, hash(3));
        assert_eq!(
            (pendings.outcome(one.row), pendings.open_count()),
            (None, 0)
        );
    }
}
