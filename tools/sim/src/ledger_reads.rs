//! The reads by which the checkers inspect a replica's ledger.

use ledger::change::{Change, ChangesFilter};
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::transaction::{Answer, OpenFilter, OpenTransaction, Resolve, TELL};
use machine::state_machine::StateMachine;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

/// Returns the elements of the reply to a read.
pub(crate) fn read<T: FromBytes>(ledger: &Ledger, operation: u8, body: &[u8]) -> Vec<T> {
    let mut reply = Vec::new();
    ledger.query(operation, body, &mut reply);
    let elements = reply.chunks_exact(size_of::<T>());
    elements
        .filter_map(|element| T::read_from_bytes(element).ok())
        .collect()
}

/// Returns the ledger's stream of changes from the change number `first` on.
///
/// It leaves out placeholders, which only fill gaps in the numbering, and changes of attachments, which
/// move no money.
pub(crate) fn changes(ledger: &Ledger, first: u64) -> Vec<Change> {
    changes_with(ledger, first, 0)
}

/// Works like [`changes`], but also sets an option of [`ChangesFilter`].
pub(crate) fn changes_with(ledger: &Ledger, first: u64, option: u8) -> Vec<Change> {
    let (mut all, mut filter) = (Vec::new(), ChangesFilter::new_zeroed());
    (filter.number_min, filter.limit) = (first.into(), u32::MAX.into());
    filter.reserved[0] = option;
    loop {
        let page: Vec<Change> = read(ledger, operation::GET_CHANGES, filter.as_bytes());
        let Some(last) = page.last() else {
            return all;
        };
        filter.number_min = last.number + 1;
        all.extend(
            page.into_iter().filter(|one| {
                !one.event.is_placeholder() && one.event.attachment_change().is_none()
            }),
        );
    }
}

pub(crate) fn open_transactions(ledger: &Ledger) -> Vec<OpenTransaction> {
    let filter = OpenFilter {
        before: u64::MAX.into(),
        limit: u32::MAX.into(),
        ..OpenFilter::default()
    };
    read(ledger, operation::GET_OPEN_TRANSACTIONS, filter.as_bytes())
}

/// Returns the state of a cross-group transaction in this ledger. If the decision is deferred, the
/// ledger's part of the transaction can have an outcome and still be open.
pub(crate) fn state_of(ledger: &Ledger, number: u128) -> Answer {
    let request = Resolve {
        number: number.into(),
        posts: TELL.into(),
        ..Resolve::default()
    };
    let mut answers = read(
        ledger,
        operation::GET_TRANSACTION_STATES,
        request.as_bytes(),
    );
    answers.pop().expect("a ledger answers for every number")
}
