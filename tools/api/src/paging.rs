//! The cursors with which the next page of a list continues after the previous page.
//!
//! Rows of different groups can have the same timestamp, for example after an import. A cursor therefore holds the
//! timestamp of the page's last row, and the number of rows already sent with that timestamp. The next page begins at
//! that timestamp, and skips those rows.
//!
//! The gateway shortens a reply so that it does not end between two rows with the same timestamp. A
//! short reply is thus not always the last: more rows may follow if the shortfall is less than the
//! number of groups.

use crate::limits::ROWS_MAX;
use crate::problem::{Problem, UNKNOWN_CURSOR, quoted};
use crate::records::Record;

/// The header of a reply that has the cursor of the next page.
pub(crate) const NEXT_CURSOR: &str = "next-cursor";

/// The maximum number of rows that a cursor may skip as already sent. Each group has at most one row
/// per timestamp.
const SENT_MAX: usize = ROWS_MAX / 2;

/// One page of a list.
#[derive(Clone, Copy)]
pub(crate) struct Page {
    is_reversed: bool,
    /// The most rows that the page may have. The next field is the most rows that are requested from the ledger.
    limit: usize,
    pub(crate) requested: usize,
    /// The page's first timestamp, and how many rows with that timestamp earlier pages have sent.
    start: (u64, usize),
    groups: usize,
}

impl Page {
    /// Narrows a filter of the type `of` to the rows after a cursor.
    pub(crate) fn begin(
        of: &Record,
        filter: &mut [u8],
        after: Option<&str>,
        groups: u64,
    ) -> Result<Self, Problem> {
        let (earliest, limit) = (
            of.field("timestamp_min"),
            of.field("limit").expect("a list has a limit"),
        );
        // The only list whose filter has no earliest time is that of credit limits, which is sorted
        // newest first.
        let is_reversed = earliest.is_none() || of.value("reversed", filter) > Some(0);
        let rows = limit.get(filter) as usize;
        let mut page = Self {
            is_reversed,
            limit: rows,
            requested: rows,
            start: (0, 0),
            groups: groups as usize,
        };
        let Some(after) = after else {
            return Ok(page);
        };
        page.start = page.parse(after).ok_or_else(|| {
            let fix =
                "give the header Next-Cursor of the page before, and keep the other parameters";
            UNKNOWN_CURSOR.because(format!(
                "{} is no cursor of this list; {fix}",
                quoted(after)
            ))
        })?;
        page.requested = ROWS_MAX.min(rows + page.start.1);
        limit.replace(filter, page.requested as u128);
        let (time, bound) = (u128::from(page.start.0), earliest.filter(|_| !is_reversed));
        let bound = bound
            .or(of.field("timestamp_max"))
            .expect("a list has a latest time");
        match bound.get(filter) {
            given @ 1.. if is_reversed => bound.replace(filter, given.min(time)),
            given => bound.replace(filter, given.max(time)),
        }
        Ok(page)
    }

    pub(crate) const fn with_splits(self, splits: usize) -> Self {
        Self {
            groups: self.groups + splits,
            ..self
        }
    }

    /// Returns this page with a lower limit on its rows.
    pub(crate) const fn shortened(self, limit: usize) -> Self {
        Self { limit, ..self }
    }

    const fn direction(&self) -> char {
        if self.is_reversed { 'r' } else { 'f' }
    }

    fn parse(&self, cursor: &str) -> Option<(u64, usize)> {
        let (time, sent) = cursor.strip_prefix(self.direction())?.split_once('-')?;
        let start = (u64::from_str_radix(time, 16).ok()?, sent.parse().ok()?);
        (start.0 > 0 && start.1 <= SENT_MAX).then_some(start)
    }

    /// Returns the page's part of the rows that were found, and a cursor if further rows may follow.
    pub(crate) fn cut<'a>(&self, row: &Record, found: &'a [u8]) -> (&'a [u8], Option<String>) {
        let cursor = |time: u128, sent: usize| format!("{}{time:x}-{sent}", self.direction());
        // If the rows are sums over time periods, their field `next` says where the next page begins.
        if let Some(next) = row.column("next", found).last() {
            return (found, (next != 0).then(|| cursor(next, 0)));
        }
        let times = Vec::from_iter(row.column("timestamp", found));
        let repeated = times.iter().take(self.start.1);
        let first = repeated
            .take_while(|time| **time == u128::from(self.start.0))
            .count();
        let end = times.len().min(first + self.limit);
        let next = times[..end].last().and_then(|last| {
            if end < times.len() || end == self.requested {
                let sent = times[..end].iter().rev().take_while(|time| *time == last);
                return Some(cursor(*last, sent.count()));
            }
            let beyond = if self.is_reversed { last - 1 } else { last + 1 };
            (beyond > 0 && end + self.groups > self.requested).then(|| cursor(beyond, 0))
        });
        (&found[first * row.bytes..end * row.bytes], next)
    }
}
