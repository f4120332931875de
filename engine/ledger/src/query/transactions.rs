//! The reads about cross-group transactions: the list of open ones, and the state of given ones.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use zerocopy::{FromBytes, IntoBytes};

use crate::query::{SEARCH, cursor};
use crate::records::limits::OPEN_TRANSACTIONS_MAX;
use crate::records::transaction::{BY_GATE, OpenFilter, OpenTransaction, Resolve};
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice, Table, View};

/// Begins `get_transaction_states` in a ledger whose last timestamp is `now`.
pub(crate) fn states(books: &Books, now: u64) -> Box<dyn Cursor> {
    let (end, mut done) = (books.transfers.len(), 0);
    cursor(move |slice| {
        let requests = <[Resolve]>::ref_from_bytes(slice.body).unwrap_or_default();
        for one in requests.iter().skip(done) {
            let answer = slice.books.state_before(one.number.get(), end, now);
            slice.reply.extend_from_slice(answer.as_bytes());
            done += 1;
            if !(slice.spend)(SEARCH) {
                break;
            }
        }
        done >= requests.len()
    })
}

/// Begins `get_open_transactions`, which lists them in the order of their numbers.
pub(crate) fn open(filter: &OpenFilter) -> Box<dyn Cursor> {
    Box::new(Listing {
        filter: *filter,
        next: Some(filter.from.get()),
        left: OPEN_TRANSACTIONS_MAX.min(filter.limit.get() as usize),
        changed: BTreeMap::new(),
    })
}

#[derive(Clone)]
struct Listing {
    filter: OpenFilter,
    /// The transaction number at which the listing continues, or `None` at the end.
    next: Option<u128>,
    left: usize,
    /// The transactions that were opened or closed before the listing reached them. Each has its
    /// opening timestamp as of the start of the read, or `None` if it was not open then.
    changed: BTreeMap<u128, Option<u64>>,
}

impl Listing {
    /// Advances to the next transaction that is open now or was open when the read began. Returns
    /// its number, and its opening timestamp as of the start of the read.
    fn step(&mut self, books: &Books) -> Option<(u128, Option<u64>)> {
        let open = books.transactions.since.range(self.next?..).next();
        let open = open.map(|(number, since)| (*number, Some(*since)));
        let changed = self.changed.first_entry();
        let changed = changed.filter(|one| open.is_none_or(|(number, _)| *one.key() <= number));
        let (number, since) = changed.map(|one| one.remove_entry()).or(open)?;
        self.next = number.checked_add(1);
        Some((number, since))
    }

    /// Returns the entry of the list for a transaction, if the filter selects it.
    fn entry(&self, books: &Books, number: u128, since: Option<u64>) -> Option<OpenTransaction> {
        let since = since.filter(|since| *since < self.filter.before.get())?;
        let record = books.record_of(number).unwrap_or_default();
        let first_group = match self.filter.reserved.get() {
            BY_GATE => Some(record.gate).filter(|gate| ![0, record.first_group].contains(gate))?,
            _ => record.first_group,
        };
        Some(OpenTransaction {
            number: number.into(),
            first_group: first_group.into(),
            since: since.into(),
        })
    }
}

impl Cursor for Listing {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        while self.left > 0
            && let Some((number, since)) = self.step(slice.books)
        {
            if let Some(entry) = self.entry(slice.books, number, since) {
                slice.reply.extend_from_slice(entry.as_bytes());
                self.left -= 1;
            }
            if !(slice.spend)(SEARCH) {
                return false;
            }
        }
        true
    }

    fn fork(&self) -> Option<Box<dyn Cursor>> {
        Some(Box::new(self.clone()))
    }

    fn view(&self) -> View {
        View::Parked(Table::Transactions)
    }

    fn transaction_changes(&mut self, number: u128, since: Option<u64>) {
        if self.next.is_none_or(|next| number < next) {
            return;
        }
        match self.changed.entry(number) {
            Entry::Vacant(entry) => _ = entry.insert(since),
            // The transaction was opened and closed during this read, so the listing needs no
            // correction for it.
            Entry::Occupied(entry) if entry.get().is_none() => _ = entry.remove(),
            Entry::Occupied(_) => {}
        }
    }
}
