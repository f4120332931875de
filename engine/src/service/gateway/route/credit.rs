//! Splits changes of credit limits over groups. A region changes those of its own accounts only.

use bytes::Bytes;
use ledger::credit_limit::CreditLimit;
use ledger::status::CreditLimitStatus;
use net::tigerbeetle::batches::Batches;

use super::{Event, Ledgers, Seen, Spread, spread};

impl Event for CreditLimit {
    const ABROAD: u32 = CreditLimitStatus::AccountNotFound.number();

    fn seen(&self) -> Seen {
        Seen {
            ledger: self.ledger.get(),
            linked: false,
        }
    }
}

/// Splits a request that changes credit limits by group.
pub(crate) fn credit_limits(body: &Bytes, batches: &Batches<'_>, ledgers: Ledgers<'_>) -> Spread {
    spread::<CreditLimit>(body, batches, ledgers, &[], |change| change.seen().ledger)
}
