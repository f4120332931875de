//! Sorts index entries with equal hashes by id when chapter indexes are merged.
//!
//! An entry holds only a hash, so sorting by id can require reading old rows. This module reads as few rows as
//! possible.
//!
//! - Colliding entries from one lower index are already sorted, and the id ranges in the footers
//!   give the order of most others. If ids increase over time, hardly any row is read.
//! - With random ids, a top-tier index needs about one row in sixteen, and those rows may no longer
//!   be cached. They are read ahead in file order, because sequential reads are faster than random
//!   ones.

use journal::chapter::hash_index::Shape;
use journal::limits::FANOUT_BITS;

use crate::chapter::Chapter;
use crate::chapter::event_row::EventRow;

/// The ids of colliding index entries, which are read ahead of the merge.
#[derive(Default)]
pub(crate) struct Collisions {
    /// The pending reads for each tier-0 chapter. A value has the row's index within the chapter in
    /// its upper 32 bits, and the destination in `ids` in its lower 32 bits.
    wanted: Vec<Vec<u64>>,
    /// The ids, in the order in which `sort` needs them.
    ids: Vec<u128>,
    /// The number of ids that `sort` has consumed.
    consumed: usize,
}

/// The tier-0 chapters that hold the rows of an index that is being merged.
#[derive(Clone, Copy)]
pub(crate) struct RowChapters<'a> {
    chapters: &'a [Chapter],
    row_bits: u32,
    /// The layout of the merged index.
    shape: Shape,
}

impl<'a> RowChapters<'a> {
    pub(crate) const fn new(chapters: &'a [Chapter], row_bits: u32, shape: Shape) -> Self {
        Self {
            chapters,
            row_bits,
            shape,
        }
    }

    fn chapter_of(&self, position: usize) -> &Chapter {
        &self.chapters[position >> self.row_bits]
    }

    pub(crate) fn row(&self, position: usize) -> EventRow {
        self.chapter_of(position)
            .row(position & ((1 << self.row_bits) - 1))
    }

    fn id(&self, position: usize) -> u128 {
        self.row(position).fields().id.get()
    }

    /// Returns whether ids increase from chapter to chapter. The id ranges of adjacent chapters may
    /// overlap.
    pub(crate) fn rise(&self) -> bool {
        let follows = |of: &[Chapter]| of[0].footer().id_max.get() < of[2].footer().id_min.get();
        self.chapters.windows(3).all(follows)
    }

    /// Returns whether these colliding entries are known to be sorted by id, without reading any
    /// row.
    fn are_in_order(&self, same: &[u64]) -> bool {
        let lower_bits = self.shape.position_bits - FANOUT_BITS;
        same.windows(2).all(|entries| {
            let (before, after) = (
                self.shape.position(entries[0]),
                self.shape.position(entries[1]),
            );
            let ids = |position| self.chapter_of(position).footer();
            before >> lower_bits == after >> lower_bits
                || ids(before).id_max.get() < ids(after).id_min.get()
        })
    }
}

impl Collisions {
    /// Schedules reads for the ids of these colliding entries, unless their order is already known.
    pub(crate) fn want(&mut self, row_chapters: RowChapters<'_>, same: &[u64]) {
        if row_chapters.are_in_order(same) {
            return;
        }
        self.wanted
            .resize_with(row_chapters.chapters.len(), Vec::new);
        for position in same.iter().map(|entry| row_chapters.shape.position(*entry)) {
            let in_chapter = position as u64 & ((1 << row_chapters.row_bits) - 1);
            self.wanted[position >> row_chapters.row_bits]
                .push(in_chapter << 32 | self.ids.len() as u64);
            self.ids.push(0);
        }
    }

    /// Performs the scheduled reads of one tier-0 chapter, in row order.
    pub(crate) fn read(&mut self, row_chapters: RowChapters<'_>, chapter: usize) {
        let mut wanted = self
            .wanted
            .get_mut(chapter)
            .map_or_else(Vec::new, core::mem::take);
        wanted.sort_unstable();
        for one in wanted {
            let position = chapter << row_chapters.row_bits | (one >> 32) as usize;
            self.ids[one as u32 as usize] = row_chapters.id(position);
        }
    }

    /// Sorts entries with one hash by their ids.
    pub(crate) fn sort(&mut self, row_chapters: RowChapters<'_>, same: &mut [u64]) {
        if row_chapters.are_in_order(same) {
            return;
        }
        let known = self.ids.get(self.consumed..self.consumed + same.len());
        self.consumed += same.len();
        let Some(ids) = known else {
            return same
                .sort_by_cached_key(|entry| row_chapters.id(row_chapters.shape.position(*entry)));
        };
        if let ([first, second], [one, other]) = (ids, &mut *same) {
            if first > second {
                core::mem::swap(one, other);
            }
            return;
        }
        let mut sorted: Vec<(u128, u64)> = ids.iter().copied().zip(same.iter().copied()).collect();
        sorted.sort_unstable();
        for (to, (_, entry)) in same.iter_mut().zip(sorted) {
            *to = entry;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use machine::state_machine::StateMachine;
    use zerocopy::IntoBytes;

    use crate::chapter::find_blocks::{Field, Key};
    use crate::commands::{attach_due, command, execute};
    use crate::instruction::operation;
    use crate::ledger::Ledger;
    use crate::records::account::Account;
    use crate::records::limits::Limits;
    use crate::records::transfer::Transfer;

    /// Maps distinct numbers to distinct pseudo-random ids.
    const fn id(number: u128) -> u128 {
        let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835);
        (mixed ^ mixed >> 61).wrapping_mul(0xD6E8_FEB8_6659_FD93_C2B2_AE3D_27D4_EB4F)
    }

    /// Returns ids that each share their hash with another returned id.
    fn colliding() -> Vec<u128> {
        let mut by_hash: BTreeMap<u32, u128> = BTreeMap::new();
        let mut found = Vec::new();
        for id in (1..400_000).map(id) {
            if let Some(other) = by_hash.insert(Key::new(Field::Id, id).hash(), id) {
                found.extend([other, id]);
            }
        }
        found
    }

    /// Creates transfers with these ids, writes chapters up to the top tier, and checks that every
    /// id is found.
    fn check(ids: &[u128]) {
        let limits = Limits {
            chapter_rows: 16,
            ..Limits::default()
        };
        let mut ledger = Ledger::new(limits).expect("they are sound");
        let accounts = [1_u128, 2].map(|id| Account::new(id, 1, 1));
        let transfer = |id: &u128| Transfer::new(*id, 1, 1).between(1, 2).with_amount(1);
        let mut index = 0;
        let mut apply = |ledger: &mut Ledger, operation, payload: &[u8]| {
            index += 1;
            execute(ledger, command(index, index, operation, payload));
        };
        apply(&mut ledger, operation::CREATE_ACCOUNTS, accounts.as_bytes());
        for ids in ids.chunks(1024) {
            let transfers: Vec<Transfer> = ids.iter().map(transfer).collect();
            apply(
                &mut ledger,
                operation::CREATE_TRANSFERS,
                transfers.as_bytes(),
            );
            attach_due(&mut ledger, 1 << 16);
        }
        assert_eq!(ledger.chapters(), 1024 + 32 + 1);
        // Two more commands evict the ids from the in-memory indexes, so that lookups must use the
        // top-tier index.
        (0..2).for_each(|_| apply(&mut ledger, operation::PULSE, &[]));
        for id in ids {
            assert_eq!(ledger.transfer(*id).map(|found| found.id.get()), Some(*id));
        }
    }

    #[test]
    fn ids_that_share_a_hash_are_found_above_all_tiers_whether_they_rise_or_not() {
        let colliding = colliding();
        assert!(colliding.len() > 50, "{}", colliding.len());
        let others = (400_000..).map(id).take(16 * 1024 - colliding.len());
        let mut ids: Vec<u128> = colliding.iter().copied().chain(others).collect();
        ids.sort_unstable();
        check(&ids);
        // Repeat the check with the ids in scrambled order and in descending order.
        ids.sort_by_key(|id| id.reverse_bits());
        check(&ids);
        ids.sort_unstable();
        ids.reverse();
        check(&ids);
    }
}
