//! A page of the trial balance; see [`crate::records::trial`].
//!
//! The read copies the posted sums of the page's accounts, undoes the transfers after the requested instant (the
//! *cut*), and adds up the results. Each copy records how many rows the history had when the copy was made. So writes
//! need not notify the read, and can keep using their fast path.

use std::collections::BTreeMap;

use zerocopy::{FromZeros, IntoBytes};

use crate::chapter::event_row::{EventRow, RowKind};
use crate::query::cut::rows_after;
use crate::query::periods::{LastChange, is_near};
use crate::query::walk::{STEP_ROWS, Walk, read};
use crate::query::{ROW, SEARCH};
use crate::records::cut::{GroupCut, Span};
use crate::records::filter::Period;
use crate::records::transfer::TransferFlags;
use crate::records::trial::{ReplyHead, RequestHead, TrialLine, TrialPage};
use crate::tables::account_table::AccountRow;
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};

/// The maximum number of accounts that one page of a trial balance by code covers. Their copies take 13 MiB.
const COPIES_MAX: usize = 1 << 18;

/// Undoing this many rows takes as long as one search for an account's past balances.
const ROWS_PER_SEARCH: usize = 16;

/// Begins `get_trial_balance`.
pub(crate) fn begin(books: &Books, page: &TrialPage<'_>, permit: Permit) -> Box<dyn Cursor> {
    let cut = GroupCut {
        time: page.head.time.get().min(books.transfers.last_timestamp()),
        late: page.late.to_vec(),
    };
    let (first, last) = (page.head.from.get(), cut.end().max(cut.time));
    let cut_rows = rows_after(books, cut.time).start;
    let forwards = |rows| Walk {
        rows,
        reversed: false,
    };
    Box::new(Trial {
        request: *page.head,
        permit,
        accounts: forwards(books.accounts.range_within(Period { first, last })),
        rows: Vec::new(),
        copies: Vec::new(),
        cut_rows,
        way_back: None,
        late: forwards(cut_rows..rows_after(books, last).start),
        cut,
        summed: 0,
        lines: BTreeMap::new(),
    })
}

/// A copy of an account's posted sums, and the number of rows that the history had when the copy was made.
struct Posted {
    debits: u128,
    credits: u128,
    rows: usize,
}

/// The method by which the copied balances are turned into those at the time of the cut.
#[derive(Clone)]
enum WayBack {
    /// These rows are still to be subtracted.
    Undo(Walk),
    /// Search the history for each account's past balances. The fields are the index of the next copy, and the search
    /// for that account.
    Search(usize, Option<LastChange>),
}

/// A trial balance in progress. It is too large to be copied for a rollback. After a cache miss it therefore continues
/// only to find further pages to load, and discards the results.
struct Trial {
    request: RequestHead,
    cut: GroupCut,
    permit: Permit,
    /// The rows of the accounts that have not been visited.
    accounts: Walk,
    /// The rows of the accounts that were copied, in ascending order, and their copies.
    rows: Vec<u32>,
    copies: Vec<Posted>,
    /// The number of rows that the history had at the time of the cut.
    cut_rows: usize,
    way_back: Option<WayBack>,
    /// The rows after the cut that are still to be examined. Such a row belongs to the cut if another group had
    /// committed its transaction by the time of the cut.
    late: Walk,
    /// The number of copied accounts that have been added to the result.
    summed: usize,
    lines: BTreeMap<(u32, u16, u128), TrialLine>,
}

impl Cursor for Trial {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        self.copy(slice) && self.go_back(slice) && self.add_late(slice) && self.sum(slice)
    }
}

/// Each phase returns true if it is complete and the slice may go on.
impl Trial {
    fn copy(&mut self, slice: &mut Slice<'_>) -> bool {
        let (books, ledger) = (slice.books, self.request.ledger.get());
        let most = match self.request.by_account {
            0 => COPIES_MAX,
            _ => self.request.lines_max(),
        };
        while !self.accounts.rows.is_empty() && self.rows.len() < most {
            let mut cost = 1;
            for (row, account) in books.accounts.candidates(self.accounts.step(), ledger, 0) {
                cost = STEP_ROWS;
                let is_used = account.debits_posted != 0 || account.credits_posted != 0;
                let is_wanted = ledger == 0 || account.ledger == ledger;
                if is_used && is_wanted && self.permit.shows(account.ledger) {
                    self.rows.push(row as u32);
                    self.copies.push(Posted {
                        debits: account.debits_posted,
                        credits: account.credits_posted,
                        rows: books.transfers.len(),
                    });
                }
            }
            if !(slice.spend)(cost) {
                return false;
            }
        }
        true
    }

    fn go_back(&mut self, slice: &mut Slice<'_>) -> bool {
        let mut way = self.way_back.take().unwrap_or_else(|| {
            let rows = self.cut_rows..self.copies.last().map_or(0, |copy| copy.rows);
            let are_few = rows.len() <= ROWS_PER_SEARCH * self.copies.len();
            match are_few && is_near(slice.books, self.cut_rows) {
                true => WayBack::Undo(Walk {
                    rows,
                    reversed: false,
                }),
                false => WayBack::Search(0, None),
            }
        });
        let is_done = match &mut way {
            WayBack::Undo(walk) => each_posting(slice, walk, |books, row, event| {
                let amount = event.fields().amount.get().wrapping_neg();
                self.post(
                    books,
                    event,
                    |copy| if row < copy.rows { amount } else { 0 },
                );
            }),
            WayBack::Search(done, search) => self.search(slice, done, search),
        };
        self.way_back = Some(way);
        is_done
    }

    fn search(
        &mut self,
        slice: &mut Slice<'_>,
        done: &mut usize,
        search: &mut Option<LastChange>,
    ) -> bool {
        let books = slice.books;
        let reader = &books.transfers.rows().old().reader;
        let (misses, mut resumed) = (reader.misses(), search.clone());
        for (at, row) in self.rows.iter().enumerate().skip(*done) {
            let begin = || {
                let account = books.accounts.row(AccountRow(*row));
                LastChange::before(books, account, self.cut_rows, true)
            };
            let mut attempt = resumed.take().unwrap_or_else(begin);
            let found = attempt.advance(slice);
            match found {
                _ if reader.misses() != misses => {}
                Some(([_, debits, _, credits], _)) => {
                    (self.copies[at].debits, self.copies[at].credits) = (debits, credits);
                    (*done, *search) = (at + 1, None);
                }
                None => *search = Some(attempt),
            }
            if found.is_none() || !(slice.spend)(SEARCH) {
                return false;
            }
        }
        reader.misses() == misses
    }

    fn add_late(&mut self, slice: &mut Slice<'_>) -> bool {
        let mut late = self.late.clone();
        let is_done = each_posting(slice, &mut late, |books, _, event| {
            if Span::any_has(&self.cut.late, event.fields().timestamp.get()) {
                self.post(books, event, |_| event.fields().amount.get());
            }
        });
        self.late = late;
        is_done
    }

    /// Adds an amount to the copies of a row's two accounts. An account that is not on this page is skipped.
    fn post(&mut self, books: &Books, event: &EventRow, amount: impl Fn(&Posted) -> u128) {
        let (fields, ledger) = (event.fields(), self.request.ledger);
        if ledger != 0 && fields.ledger != ledger {
            return;
        }
        let [debit, credit] = [fields.debit_account_id, fields.credit_account_id].map(|id| {
            let row = books.accounts.find(id.get())?;
            self.rows.binary_search(&row.0).ok()
        });
        if let Some(at) = debit {
            let copy = &mut self.copies[at];
            copy.debits = copy.debits.wrapping_add(amount(copy));
        }
        if let Some(at) = credit {
            let copy = &mut self.copies[at];
            copy.credits = copy.credits.wrapping_add(amount(copy));
        }
    }

    fn sum(&mut self, slice: &mut Slice<'_>) -> bool {
        let accounts = &slice.books.accounts;
        while self.summed < self.rows.len() && self.lines.len() < self.request.lines_max() {
            let (row, copy) = (self.rows[self.summed], &self.copies[self.summed]);
            if copy.debits != copy.credits {
                let account = accounts.row(AccountRow(row));
                let id = account.id * u128::from(self.request.by_account);
                let line = self.lines.entry((account.ledger, account.code, id));
                let line = line.or_insert_with(|| TrialLine {
                    account_id: id.into(),
                    ledger: account.ledger.into(),
                    code: account.code.into(),
                    ..TrialLine::new_zeroed()
                });
                let (sum, balance) = match copy.debits > copy.credits {
                    true => (&mut line.debits, copy.debits - copy.credits),
                    false => (&mut line.credits, copy.credits - copy.debits),
                };
                sum.set(sum.get().saturating_add(balance));
            }
            self.summed += 1;
            if self.summed.is_multiple_of(STEP_ROWS) && !(slice.spend)(2 * STEP_ROWS) {
                return false;
            }
        }
        let has_more = self.summed < self.rows.len() || !self.accounts.rows.is_empty();
        let last = self.rows[..self.summed].last().filter(|_| has_more);
        let next = last.map_or(0, |row| accounts.row(AccountRow(*row)).timestamp + 1);
        let head = ReplyHead {
            time: self.cut.time.into(),
            next: next.into(),
        };
        slice.reply.extend_from_slice(head.as_bytes());
        for line in self.lines.values() {
            slice.reply.extend_from_slice(line.as_bytes());
        }
        true
    }
}

/// Passes each row of the walk that changed a posted balance to `take`, with the row's number. Returns true if no row
/// is left and the time slice is not used up.
///
/// After a cache miss, the walk stays at the step that missed.
fn each_posting(
    slice: &mut Slice<'_>,
    walk: &mut Walk,
    mut take: impl FnMut(&Books, usize, &EventRow),
) -> bool {
    let books = slice.books;
    let reader = &books.transfers.rows().old().reader;
    let (misses, mut ahead, mut events) = (reader.misses(), walk.clone(), Vec::new());
    while !ahead.rows.is_empty() {
        let rows = ahead.step();
        events.clear();
        read(books, rows.clone(), &mut events);
        if reader.misses() == misses {
            for (row, event) in rows.zip(&events).filter(|(_, event)| posts(event)) {
                take(books, row, event);
            }
            walk.clone_from(&ahead);
        }
        if !(slice.spend)(events.len() * ROW / 4) {
            return false;
        }
    }
    reader.misses() == misses
}

fn posts(event: &EventRow) -> bool {
    event.kind() == RowKind::Transfer
        && !event.has(TransferFlags::PENDING)
        && !event.has(TransferFlags::VOID_PENDING_TRANSFER)
}
