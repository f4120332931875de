//! The reads of the audit trail. They return its records (newest first), one version of the rules, or the refusals of
//! events with a given id.

use rules::trail::{Event, Head, Record};
use zerocopy::IntoBytes;

use crate::query::{ROW, SEARCH, cursor, known};
use crate::records::regime::{
    KEYED_SUBJECTS, RECORD_LOST, RulesState, TRAIL_PAGE_BYTES, TrailFilter, refusal_key,
};
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};

/// The maximum number of rows in the audit record of a refusal.
const REFUSAL_ROWS_MAX: usize = 8;

/// The progress of copying one audit record to the reply. A record with a version of the rules can
/// have thousands of rows, and takes many steps.
#[derive(Clone)]
struct Copying {
    head: Head,
    rows: usize,
}

impl Copying {
    fn of(books: &Books, position: u64) -> Option<Self> {
        let head = books.transfers.trail_head(position)?;
        Some(Self { head, rows: 0 })
    }

    /// Copies further rows, and returns true once the record is complete. Finding the end takes one
    /// more step after the last row.
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        while slice
            .books
            .transfers
            .read_trail(&self.head, self.rows, slice.reply)
        {
            self.rows += 1;
            if !(slice.spend)(ROW) {
                return false;
            }
        }
        true
    }
}

pub(crate) fn records(books: &Books, filter: &TrailFilter) -> Box<dyn Cursor> {
    let mut next = match filter.position.get() {
        0 => books.rules.trail.position,
        position => position,
    };
    let (mut left, mut copying) = (filter.limit.get(), None::<Copying>);
    cursor(move |slice| {
        loop {
            if copying.as_mut().is_some_and(|one| !one.advance(slice)) {
                return false;
            }
            let length = slice.reply.len();
            if slice.books.transfers.is_trail_record_lost(next) {
                if length == 0 {
                    slice.reply.extend_from_slice(RECORD_LOST);
                }
                return true;
            }
            // Only a record with a version of the rules can exceed the page size, and it gets a
            // reply of its own.
            let fits = |one: &Copying| {
                length == 0 || length + one.head.bytes.get() as usize <= TRAIL_PAGE_BYTES
            };
            copying = Copying::of(slice.books, next).filter(|one| left > 0 && fits(one));
            let Some(one) = &copying else {
                return true;
            };
            (next, left) = (one.head.previous.get(), left - 1);
        }
    })
}

/// Begins `get_rules`, which returns the state of the group's rules, and then the audit record of the
/// oldest version whose number is at least `number`.
pub(crate) fn version(books: &Books, number: u64) -> Box<dyn Cursor> {
    if number == RulesState::ACTIVE_POLICIES {
        let mut reply = books.rules.state().as_bytes().to_vec();
        for policy in books.rules.editions().map(|one| one.policy().encode()) {
            reply.extend((policy.len() as u32).to_le_bytes());
            reply.extend(policy);
        }
        return known(reply);
    }
    let mut state = Some(books.rules.state());
    let is_known = (1..=books.rules.state().newest.get()).contains(&number);
    let mut next = if is_known {
        books.rules.trail.version_position
    } else {
        0
    };
    let mut found = None::<Copying>;
    cursor(move |slice| {
        while next != 0 {
            if slice.books.transfers.is_trail_record_lost(next) {
                slice.reply.extend_from_slice(RECORD_LOST);
                return true;
            }
            found = Copying::of(slice.books, next);
            let earlier = found.as_ref().filter(|one| one.head.version > number);
            next = earlier.map_or(0, |one| one.head.previous_version.get());
            if !(slice.spend)(ROW) {
                return false;
            }
        }
        slice
            .reply
            .extend_from_slice(state.take().as_slice().as_bytes());
        found.as_mut().is_none_or(|one| one.advance(slice))
    })
}

/// Begins `get_refusals`, which returns the record of each refusal of an event with this id.
pub(crate) fn refusals(books: &Books, id: u128) -> Box<dyn Cursor> {
    let (end, mut done) = (books.transfers.len() as u64, 0);
    cursor(move |slice| {
        for subject in &KEYED_SUBJECTS[done..] {
            let table = &slice.books.transfers;
            let position = table.row_of(refusal_key(*subject, id)).map(|row| row.0 + 2);
            if let Some(head) = position
                .filter(|at| *at <= end && !table.is_trail_record_lost(*at))
                .and_then(|at| table.trail_head(at))
            {
                let mut bytes = Vec::new();
                (0..REFUSAL_ROWS_MAX).for_each(|nth| _ = table.read_trail(&head, nth, &mut bytes));
                let entry = Record::take(&mut &bytes[..]).and_then(|record| record.entry());
                if entry.is_some_and(
                    |entry| matches!(entry.event, Event::Refusal(one) if one.facts.id == id),
                ) {
                    slice.reply.extend_from_slice(&bytes);
                }
            }
            done += 1;
            if !(slice.spend)(SEARCH) {
                break;
            }
        }
        done == KEYED_SUBJECTS.len()
    })
}
