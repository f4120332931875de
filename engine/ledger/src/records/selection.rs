//! The fields of filters and results that are needed to merge the replies of several groups.

use std::mem::offset_of;

use crate::records::account::{Account, AccountBalance};
use crate::records::change::{Change, ChangeEvent, ChangeEventsFilter, ChangesFilter};
use crate::records::credit_limit::{CreditLimit, CreditLimitFilter};
use crate::records::filter::{AccountFilter, QueryFilter, TransferFilter};
use crate::records::period::{AccountSums, SumsFilter};
use crate::records::transfer::Transfer;

/// The fields of a filter that decide which groups are queried and how their results are merged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The ledger that the filter names; 0 for all.
    pub ledger: u32,
    /// The maximum number of results.
    pub limit: u32,
    /// True if the newest results come first.
    pub reversed: bool,
}

/// A filter from which the fields for routing and merging can be extracted.
pub(crate) trait Selects {
    fn selection(&self) -> Selection;
}

/// A query result that has a timestamp, by which the replies of several groups are merged.
pub(crate) trait Timed {
    /// The offset of the timestamp by which results are sorted.
    const TIME_AT: usize;
}

impl Selects for AccountFilter {
    fn selection(&self) -> Selection {
        Selection {
            ledger: 0,
            limit: self.limit.get(),
            reversed: self.reversed(),
        }
    }
}

impl Selects for QueryFilter {
    fn selection(&self) -> Selection {
        Selection {
            ledger: self.ledger.get(),
            limit: self.limit.get(),
            reversed: self.reversed(),
        }
    }
}

/// Implements `Selects` for filters that have only a limit.
macro_rules! limited {
    ($($filter:ty)*) => {$(
        impl Selects for $filter {
            fn selection(&self) -> Selection {
                Selection {
                    limit: self.limit.get(),
                    ..Selection::default()
                }
            }
        }
    )*};
}

impl Selects for TransferFilter {
    fn selection(&self) -> Selection {
        self.query.selection()
    }
}

impl Selects for CreditLimitFilter {
    fn selection(&self) -> Selection {
        Selection {
            limit: self.limit.get(),
            reversed: true,
            ..Selection::default()
        }
    }
}

limited!(SumsFilter ChangeEventsFilter ChangesFilter);

impl Timed for Account {
    const TIME_AT: usize = offset_of!(Account, timestamp);
}

impl Timed for Transfer {
    const TIME_AT: usize = offset_of!(Transfer, timestamp);
}

impl Timed for AccountBalance {
    const TIME_AT: usize = offset_of!(AccountBalance, timestamp);
}

impl Timed for CreditLimit {
    const TIME_AT: usize = offset_of!(CreditLimit, timestamp);
}

impl Timed for AccountSums {
    const TIME_AT: usize = offset_of!(AccountSums, timestamp_first);
}

impl Timed for ChangeEvent {
    const TIME_AT: usize = offset_of!(ChangeEvent, timestamp);
}

impl Timed for Change {
    const TIME_AT: usize = offset_of!(Change, event) + ChangeEvent::TIME_AT;
}
