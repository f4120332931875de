//! The cursor of a read that runs in time slices, and how a table keeps such a read consistent.
//!
//! Commands are applied between a read's slices. Rows of the history never change, so most cursors only remember how
//! many rows existed when the read began. A cursor over accounts or open transactions is *parked* in that table between
//! slices, and sees each row before it changes (copy-on-write).
//!
//! - A table has at most [`PARKED_MAX`] parked cursors, because every change must notify each of
//!   them.
//! - A parked cursor is dropped once its read has dropped the [`Ticket`].

use std::sync::{Arc, Weak};

use crate::memory::account_state::AccountState;
use crate::tables::books::Books;

const PARKED_MAX: usize = 4;

/// The tables, the request, the reply buffer and the work budget of one slice of a read.
pub(crate) struct Slice<'a> {
    pub(crate) books: &'a Books,
    /// The body of the request.
    pub(crate) body: &'a [u8],
    /// The reply so far.
    pub(crate) reply: &'a mut Vec<u8>,
    /// True if commands were applied since the read's first slice.
    pub(crate) has_changed: bool,
    /// Reports work done, where reading a row in memory costs 1. Returns false when the slice's
    /// budget is used up.
    pub(crate) spend: &'a mut dyn FnMut(usize) -> bool,
}

/// A table whose rows change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Table {
    Accounts,
    Transactions,
}

/// How a cursor makes its answer reflect the state at a single instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    /// It reads only rows that never change, and answers as of its first slice.
    History,
    /// It is notified before each change to this table, and answers as of its first slice.
    Parked(Table),
    /// It copies a bounded number of rows in its last slice, and answers as of that slice.
    Latest,
}

/// The progress of one read.
pub(crate) trait Cursor: Send {
    /// Continues the read by at least one step, until it ends or the slice is over. Returns true if
    /// the reply is complete.
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool;

    fn view(&self) -> View {
        View::History
    }

    /// Returns a copy of the cursor, from which the read can be repeated after a miss in the cache of old history.
    ///
    /// A cursor needs no copy if it reads no history, or if it discards its own results after a miss.
    fn fork(&self) -> Option<Box<dyn Cursor>> {
        None
    }

    /// Shows a parked cursor an account that is about to change.
    fn account_changes(&mut self, _row: usize, _account: &AccountState) {}

    /// Notifies a parked cursor that a transaction is being opened or closed. If it is being closed, `since` is the
    /// timestamp at which it was opened.
    fn transaction_changes(&mut self, _number: u128, _since: Option<u64>) {}
}

impl<F: FnMut(&mut Slice<'_>) -> bool + Clone + Send + 'static> Cursor for F {
    fn fork(&self) -> Option<Box<dyn Cursor>> {
        Some(Box::new(self.clone()))
    }

    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        self(slice)
    }
}

/// The handle by which a read finds its parked cursor.
pub(crate) struct Ticket(Arc<()>);

/// The cursors of paused reads, which a table notifies before it changes a row.
#[derive(Default)]
pub(crate) struct Parked(Vec<(Weak<()>, Box<dyn Cursor>)>);

impl Parked {
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether another cursor may be parked.
    pub(crate) fn has_room(&mut self) -> bool {
        self.each(|_| {});
        self.0.len() < PARKED_MAX
    }

    pub(crate) fn park(&mut self, cursor: Box<dyn Cursor>) -> Ticket {
        let ticket = Arc::new(());
        self.0.push((Arc::downgrade(&ticket), cursor));
        Ticket(ticket)
    }

    /// Removes and returns a cursor. Returns `None` if it was parked in another table.
    pub(crate) fn take(&mut self, ticket: &Ticket) -> Option<Box<dyn Cursor>> {
        let mut owners = self.0.iter();
        let at = owners.position(|(owner, _)| owner.as_ptr() == Arc::as_ptr(&ticket.0))?;
        Some(self.0.swap_remove(at).1)
    }

    /// Calls `notify` for each cursor whose read is still in progress, and drops the others.
    #[inline(never)]
    pub(crate) fn each(&mut self, mut notify: impl FnMut(&mut dyn Cursor)) {
        self.0.retain_mut(|(owner, cursor)| {
            let is_wanted = owner.strong_count() > 0;
            if is_wanted {
                notify(&mut **cursor);
            }
            is_wanted
        });
    }
}
