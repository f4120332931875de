//! The query for the changes of an account's credit limit, each of which links to the previous one.

use zerocopy::IntoBytes;

use crate::query::{ROW, cursor, known};
use crate::records::credit_limit::{CreditLimit, CreditLimitFilter};
use crate::records::limits::{LIMIT_VISITS_MAX, RESULTS_MAX};
use crate::records::row::TransferRow;
use crate::tables::books::Books;
use crate::tables::cursors::Cursor;
use crate::tables::limit_table::NO_CHANGE;

/// Begins `get_credit_limits`, which returns the newest change first.
pub(crate) fn of_account(books: &Books, filter: &CreditLimitFilter) -> Box<dyn Cursor> {
    let account = (books.accounts.find(filter.account_id.get())).map(|row| books.accounts.row(row));
    let limit = account.and_then(|account| books.credit_limits.of(account));
    if let Some(account) = account.filter(|_| filter.reserved == CreditLimitFilter::ONLY_AMOUNT) {
        let in_force = CreditLimit {
            account_id: filter.account_id,
            amount: limit.map_or(0, |limit| limit.amount).into(),
            ledger: account.ledger.into(),
            ..CreditLimit::default()
        };
        return known(in_force.as_bytes().to_vec());
    }
    let Some(period) = filter.period() else {
        return known(Vec::new());
    };
    let mut next = limit
        .map(|limit| TransferRow(limit.change))
        .filter(|row| row.0 != NO_CHANGE);
    let (mut left, mut visits) = (RESULTS_MAX.min(filter.limit.get() as usize), 0);
    cursor(move |slice| {
        while let Some(row) = next.filter(|_| left > 0 && visits < LIMIT_VISITS_MAX) {
            let event = slice.books.transfers.event(row);
            // Links always point to earlier rows. Checking this prevents a cycle if a chapter was
            // corrupted after its verification.
            next = event.limit_before().filter(|before| *before < row);
            visits += 1;
            if let Some(change) = event.as_limit()
                && change.timestamp.get() <= period.last
            {
                slice.reply.extend_from_slice(change.as_bytes());
                left -= 1;
            }
            if !(slice.spend)(ROW) {
                return false;
            }
        }
        true
    })
}
