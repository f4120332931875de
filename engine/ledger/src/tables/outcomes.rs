//! A sparse bitmap that records how each pending transfer ended, in two bits per row.
//!
//! A page of the bitmap exists only if a pending transfer in its range has ended.
//!
//! - A row without an outcome is either not a pending transfer or still open.
//! - A 64-byte line of the bitmap is dropped once every row that set one of its outcomes has become old
//!   history. Those rows are then found through the index volumes.
//! - An outcome is set once. Only the rollback of a failed chain clears it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::records::limits::EVENTS_MAX;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::row::TransferRow;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// The transfer was posted, in full or in part.
    Posted = 1,
    /// The transfer was voided.
    Voided = 2,
    /// The transfer's timeout passed.
    Expired = 3,
}

impl Ended {
    pub(crate) const fn from_number(number: u64) -> Option<Self> {
        match number {
            1 => Some(Self::Posted),
            2 => Some(Self::Voided),
            3 => Some(Self::Expired),
            _ => None,
        }
    }
}

/// The number of outcomes in one 64-byte line.
const PER_LINE: usize = 256;

/// The number of lines in one page.
const PAGE: usize = 1 << 6;

/// One cache line of outcomes. Each byte holds four, with the first in the lowest bits.
pub(crate) type OutcomeLine = [u8; 64];

const EMPTY: OutcomeLine = [0; 64];

/// A line of outcomes and its *date*. The date is a row number greater than that of every row that has set an outcome
/// in the line.
type Dated = (OutcomeLine, u64);

/// The form of the lines in a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// All lines, without their numbers.
    Plain,
    /// Each line is preceded by its number. Empty lines are skipped, except for the last line.
    Numbered,
    /// Like `Numbered`, with the row count at the line's last change between the number and the
    /// line.
    Dated,
}

/// The pages of the bitmap, keyed by page number. A page grows only as far as it is written.
#[derive(Clone, Default)]
struct Lines {
    pages: BTreeMap<usize, Arc<Vec<Dated>>>,
    /// The number of lines up to and including the highest line that was written.
    len: usize,
}

impl Lines {
    fn get(&self, line: usize) -> &Dated {
        let page = self.pages.get(&(line / PAGE));
        page.and_then(|page| page.get(line % PAGE))
            .unwrap_or(&(EMPTY, 0))
    }

    /// Returns a line for writing. It first copies the line's page if a snapshot shares it
    /// (copy-on-write).
    fn get_mut(&mut self, line: usize) -> &mut Dated {
        self.len = self.len.max(line + 1);
        let page = Arc::make_mut(self.pages.entry(line / PAGE).or_default());
        if page.len() <= line % PAGE {
            page.resize((line % PAGE + 1).next_power_of_two(), (EMPTY, 0));
        }
        &mut page[line % PAGE]
    }

    /// Returns the first line at or after `from` that has an outcome, or the last line if there is
    /// none.
    fn next_used(&self, from: usize) -> usize {
        let pages = self.pages.range(from / PAGE..);
        let mut lines =
            pages.flat_map(|(page, lines)| from.max(page * PAGE)..page * PAGE + lines.len());
        lines
            .find(|line| self.get(*line).0 != EMPTY)
            .unwrap_or(self.len - 1)
    }
}

/// The outcomes of all pending transfers of a group, indexed by row number.
#[derive(Default)]
pub(crate) struct ReservationOutcomes {
    lines: Lines,
    /// The outcomes as they were when the current snapshot began.
    frozen: Lines,
    /// The number of the next line that the snapshot will read.
    taken: usize,
}

impl ReservationOutcomes {
    pub(crate) fn get(&self, row: TransferRow) -> Option<Ended> {
        let (line, byte, shift) = locate(row);
        Ended::from_number((self.lines.get(line).0[byte] >> shift & 3).into())
    }

    /// Sets or clears the outcome of the pending transfer at `row`. `rows` must exceed the number of
    /// the row that causes the change, such as a post.
    pub(crate) fn set(&mut self, row: TransferRow, outcome: Option<Ended>, rows: usize) {
        let (line, byte, shift) = locate(row);
        let (line, date) = self.lines.get_mut(line);
        line[byte] =
            line[byte] & !(3 << shift) | outcome.map_or(0, |outcome| outcome as u8) << shift;
        *date = if *line == EMPTY {
            0
        } else {
            (rows as u64).max(*date)
        };
    }

    /// Marks all lines as last changed at this row count. Snapshots from before the group had any old
    /// history do not store that count.
    pub(crate) fn date_all(&mut self, rows: usize) {
        let lines = self.lines.pages.values_mut().flat_map(Arc::make_mut);
        lines.for_each(|(line, date)| *date = if *line == EMPTY { 0 } else { rows as u64 });
    }

    /// Drops the lines whose outcomes were all set by rows before `row`.
    pub(crate) fn drop_before(&mut self, row: usize) {
        let is_early = is_planted(Mutant::OutcomeDroppedEarly);
        self.lines.pages.retain(|number, page| {
            for at in 0..page.len() {
                let is_old = is_early && (number * PAGE + at + 1) * PER_LINE <= row;
                if page[at].1 != 0 && (page[at].1 <= row as u64 || is_old) {
                    Arc::make_mut(page)[at] = (EMPTY, 0);
                }
            }
            page.iter().any(|(line, _)| *line != EMPTY)
        });
    }

    /// Returns the number of lines up to and including the highest line that was written.
    pub(crate) const fn len(&self) -> usize {
        self.lines.len
    }

    pub(crate) fn freeze(&mut self) {
        (self.frozen, self.taken) = (self.lines.clone(), 0);
    }

    pub(crate) fn thaw(&mut self) {
        self.frozen = Lines::default();
    }

    /// Appends up to `count` further lines of the snapshot to `out`, and returns false if none were
    /// left.
    pub(crate) fn take_frozen(&mut self, count: usize, form: Form, out: &mut Vec<u8>) -> bool {
        let first = self.taken;
        for _ in 0..count {
            if self.taken >= self.frozen.len {
                break;
            }
            if form != Form::Plain {
                self.taken = self.frozen.next_used(self.taken);
                out.extend_from_slice(&(self.taken as u64).to_le_bytes());
            }
            let (line, date) = self.frozen.get(self.taken);
            if form == Form::Dated {
                out.extend_from_slice(&date.to_le_bytes());
            }
            out.extend_from_slice(line);
            self.taken += 1;
        }
        self.taken > first
    }

    /// Restores one line of a snapshot that has `rows` rows. Returns false if the line is out of
    /// order or lies beyond those rows.
    pub(crate) fn restore(&mut self, number: u64, line: &Dated, rows: u64) -> bool {
        // A failed chain may have created a line for rows that it then rolled back, so allow one
        // request's worth of extra rows.
        let lines = (rows + EVENTS_MAX as u64).div_ceil(PER_LINE as u64);
        let fits = (self.len() as u64..lines).contains(&number);
        if fits {
            self.lines.len = number as usize + 1;
            if line.0 != EMPTY {
                *self.lines.get_mut(number as usize) = *line;
            }
        }
        fits
    }

    pub(crate) fn bytes(&self) -> usize {
        let lines: usize = self.lines.pages.values().map(|page| page.capacity()).sum();
        lines * size_of::<Dated>()
    }
}

/// Returns the line, the byte within the line, and the bit shift at which a row's outcome is
/// stored.
fn locate(row: TransferRow) -> (usize, usize, u32) {
    let row = row.0 as usize;
    let in_line = row % PER_LINE;
    (row / PER_LINE, in_line / 4, (in_line % 4) as u32 * 2)
}

#[cfg(test)]
mod tests {
    use super::{Ended, ReservationOutcomes};
    use crate::records::row::TransferRow;

    #[test]
    fn an_outcome_touches_no_other() {
        let mut outcomes = ReservationOutcomes::default();
        for (row, outcome) in [
            (5, Ended::Posted),
            (6, Ended::Expired),
            (1_000, Ended::Voided),
        ] {
            outcomes.set(TransferRow(row), Some(outcome), 0);
        }
        outcomes.set(TransferRow(7), Some(Ended::Posted), 0);
        outcomes.set(TransferRow(7), None, 0);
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
