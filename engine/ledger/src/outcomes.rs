//! The outcomes of reservations: two bits for each row, for ever, in pages that exist only where a reservation has ended.
//!
//! - A row without an outcome was never a reservation, or is open.
//! - Bits change once, from none to an outcome; a broken chain changes them back.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::limits::EVENTS_MAX;
use crate::transfer_table::TransferRow;

/// How a reservation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// It was posted, in full or in part.
    Posted = 1,
    /// It was voided.
    Voided = 2,
    /// Its timeout passed.
    Expired = 3,
}

/// Outcomes of a line.
const PER_LINE: usize = 256;

/// Lines of a page.
const PAGE: usize = 1 << 10;

/// Outcomes, four a byte, the first in the lowest bits.
pub(crate) type Line = [u8; 64];

const EMPTY: Line = [0; 64];

/// Pages by their numbers; each grows as far as it is written.
#[derive(Clone, Default)]
struct Lines {
    pages: BTreeMap<usize, Arc<Vec<Line>>>,
    /// Up to the last that was written.
    len: usize,
}

impl Lines {
    fn get(&self, line: usize) -> &Line {
        let page = self.pages.get(&(line / PAGE));
        page.and_then(|page| page.get(line % PAGE))
            .unwrap_or(&EMPTY)
    }

    /// Copies the page if a snapshot has it.
    fn get_mut(&mut self, line: usize) -> &mut Line {
        self.len = self.len.max(line + 1);
        let page = Arc::make_mut(self.pages.entry(line / PAGE).or_default());
        if page.len() <= line % PAGE {
            page.resize((line % PAGE + 1).next_power_of_two(), EMPTY);
        }
        &mut page[line % PAGE]
    }

    /// The first line from this one on that has an outcome, or else the last one.
    fn next_used(&self, from: usize) -> usize {
        let pages = self.pages.range(from / PAGE..);
        let mut lines =
            pages.flat_map(|(page, lines)| from.max(page * PAGE)..page * PAGE + lines.len());
        lines
            .find(|line| *self.get(*line) != EMPTY)
            .unwrap_or(self.len - 1)
    }
}

/// The outcomes of all rows up to the last that has one.
#[derive(Default)]
pub(crate) struct ReservationOutcomes {
    lines: Lines,
    /// As they were when a snapshot began.
    frozen: Lines,
    /// The snapshot has the lines before this one.
    taken: usize,
}

impl ReservationOutcomes {
    pub(crate) fn get(&self, row: TransferRow) -> Option<Ended> {
        let (line, byte, shift) = place(row);
        match self.lines.get(line)[byte] >> shift & 3 {
            1 => Some(Ended::Posted),
            2 => Some(Ended::Voided),
            3 => Some(Ended::Expired),
            _ => None,
        }
    }

    pub(crate) fn set(&mut self, row: TransferRow, outcome: Option<Ended>) {
        let (line, byte, shift) = place(row);
        let byte = &mut self.lines.get_mut(line)[byte];
        *byte = *byte & !(3 << shift) | outcome.map_or(0, |outcome| outcome as u8) << shift;
    }

    /// Lines so far.
    pub(crate) const fn len(&self) -> usize {
        self.lines.len
    }

    /// Keeps the outcomes as they are for a snapshot.
    pub(crate) fn freeze(&mut self) {
        (self.frozen, self.taken) = (self.lines.clone(), 0);
    }

    /// Ends the snapshot.
    pub(crate) fn thaw(&mut self) {
        self.frozen = Lines::default();
    }

    /// Appends the next lines of a snapshot; false if there are no more. `numbered`: each behind its number, and no empty ones
    /// but the last.
    pub(crate) fn take_frozen(&mut self, count: usize, numbered: bool, out: &mut Vec<u8>) -> bool {
        let first = self.taken;
        for _ in 0..count {
            if self.taken >= self.frozen.len {
                break;
            }
            if numbered {
                self.taken = self.frozen.next_used(self.taken);
                out.extend_from_slice(&(self.taken as u64).to_le_bytes());
            }
            out.extend_from_slice(self.frozen.get(self.taken));
            self.taken += 1;
        }
        self.taken > first
    }

    /// Takes over a line of a snapshot with so many rows; false if it is out of order or beyond them.
    pub(crate) fn restore(&mut self, number: u64, line: &Line, rows: u64) -> bool {
        // A broken chain may have written a line for rows that it took back.
        let lines = (rows + EVENTS_MAX as u64).div_ceil(PER_LINE as u64);
        let fits = (self.len() as u64..lines).contains(&number);
        if fits {
            self.lines.len = number as usize + 1;
            if *line != EMPTY {
                *self.lines.get_mut(number as usize) = *line;
            }
        }
        fits
    }

    /// Bytes that the outcomes occupy.
    pub(crate) fn bytes(&self) -> usize {
        let lines: usize = self.lines.pages.values().map(|page| page.capacity()).sum();
        lines * size_of::<Line>()
    }
}

/// Line, byte and bits of a row's outcome.
fn place(row: TransferRow) -> (usize, usize, u32) {
    let row = row.0 as usize;
    let in_line = row % PER_LINE;
    (row / PER_LINE, in_line / 4, (in_line % 4) as u32 * 2)
}

#[cfg(test)]
mod tests {
    use super::{Ended, ReservationOutcomes};
    use crate::transfer_table::TransferRow;

    #[test]
    fn an_outcome_touches_no_other() {
        let mut outcomes = ReservationOutcomes::default();
        for (row, outcome) in [
            (5, Ended::Posted),
            (6, Ended::Expired),
            (1_000, Ended::Voided),
        ] {
            outcomes.set(TransferRow(row), Some(outcome));
        }
        outcomes.set(TransferRow(7), Some(Ended::Posted));
        outcomes.set(TransferRow(7), None);
        for row in 0..2_000 {
            let expected = match row {
                5 => Some(Ended::Posted),
                6 => Some(Ended::Expired),
                1_000 => Some(Ended::Voided),
                _ => None,
            };
            assert_eq!(outcomes.get(TransferRow(row)), expected, "row {row}");
        }
    }
}
