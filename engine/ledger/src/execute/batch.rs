//! The loop that executes the events of one command in order and writes a result for each.
//!
//! It handles linked chains, imported events and timestamps. Accounts and transfers share the loop,
//! and a [`Creation`] supplies the parts that differ.
//!
//! - Event i uses the command's i-th timestamp, whether it succeeds or not.
//! - A chain is a sequence of linked events plus the event after them, and it is atomic. The event
//!   that fails gets its own status, and all other events of the chain get `linked_event_failed`.
//! - Either all events of a command are imported or none is. The first event decides which.

use zerocopy::IntoBytes;

use crate::records::limits::TIMESTAMP_MAX;
use crate::records::status::{CreateAccountStatus, CreateResult, CreateTransferStatus};
use crate::tables::lane::Timestamps;

/// The fields of an event that the rules for chains and imports need.
#[derive(Clone, Copy)]
pub(crate) struct Head {
    pub(crate) linked: bool,
    pub(crate) imported: bool,
    pub(crate) timestamp: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outcome<S> {
    pub(crate) status: S,
    /// The timestamp for the reply. If the status is `created` or `exists`, it is the timestamp of
    /// the stored account or transfer.
    pub(crate) timestamp: u64,
}

/// A status type that includes the statuses of chains and imports.
pub(crate) trait Status: Copy + PartialEq {
    const CREATED: Self;
    const LINKED_EVENT_FAILED: Self;
    const LINKED_EVENT_CHAIN_OPEN: Self;
    const IMPORTED_EVENT_EXPECTED: Self;
    const IMPORTED_EVENT_NOT_EXPECTED: Self;
    const TIMESTAMP_MUST_BE_ZERO: Self;
    const IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE: Self;
    const IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE: Self;

    fn number(self) -> u32;
}

macro_rules! status {
    ($name:ident) => {
        impl Status for $name {
            const CREATED: Self = Self::Created;
            const LINKED_EVENT_FAILED: Self = Self::LinkedEventFailed;
            const LINKED_EVENT_CHAIN_OPEN: Self = Self::LinkedEventChainOpen;
            const IMPORTED_EVENT_EXPECTED: Self = Self::ImportedEventExpected;
            const IMPORTED_EVENT_NOT_EXPECTED: Self = Self::ImportedEventNotExpected;
            const TIMESTAMP_MUST_BE_ZERO: Self = Self::TimestampMustBeZero;
            const IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE: Self =
                Self::ImportedEventTimestampOutOfRange;
            const IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE: Self =
                Self::ImportedEventTimestampMustNotAdvance;

            fn number(self) -> u32 {
                Self::number(self)
            }
        }
    };
}

status!(CreateAccountStatus);
status!(CreateTransferStatus);

/// The steps of the loop over a command's events that differ between accounts and transfers.
pub(crate) trait Creation {
    type Event;
    type Status: Status;

    fn head(event: &Self::Event) -> Head;

    /// Runs before the event at index `index`, so that the implementation can prefetch data for
    /// later events.
    fn look_ahead(&mut self, index: usize);

    /// Tries to execute several events at once, from the index `first` on. It takes only events that succeed, are not
    /// imported, and leave no chain open. Appends their results to `reply`, and returns their number.
    fn create_several(&mut self, _first: usize, _times: Timestamps, _reply: &mut Vec<u8>) -> usize {
        0
    }

    /// Validates the event against all rules except those for chains and imports, and executes it
    /// if it is valid.
    fn create(&mut self, index: usize, event: &Self::Event, at: u64) -> Outcome<Self::Status>;

    /// Handles the event with this index if it is a piece of details, and returns its status.
    fn take_piece(&mut self, index: usize) -> Option<Self::Status>;

    /// Starts a chain. All changes from here on must be reversible until the chain ends.
    fn chain_begins(&mut self);

    /// Ends a chain. It rolls back the chain's changes if `broken` is true, and commits them
    /// otherwise.
    fn chain_ends(&mut self, broken: bool);

    /// Ends a chain that was executed as a dry run, and rolls it back. The caller discards the digest
    /// that the dry run has updated.
    fn trial_ends(&mut self) {
        self.chain_ends(true);
    }

    /// Handles a refused event. It is called after the event's chain has been rolled back.
    fn refused(&mut self, event: &Self::Event, status: Self::Status, at: u64);
}

/// The state of the linked chain that is currently being executed.
#[derive(Clone, Copy)]
enum Chain {
    None,
    /// A chain began at the event with index `first`, and none of its events has failed so far.
    Whole {
        first: usize,
    },
    Broken,
}

/// Executes all events and appends one result for each to `reply`.
#[inline(always)]
pub(crate) fn run<C: Creation>(
    creation: &mut C,
    events: &[C::Event],
    times: Timestamps,
    reply: &mut Vec<u8>,
) {
    let records_start = reply.len();
    reply.reserve(events.len() * size_of::<CreateResult>());
    let imports = events.first().is_some_and(|event| C::head(event).imported);
    let now = times.at(events.len().saturating_sub(1));
    let (mut chain, mut next) = (Chain::None, 0);
    while let Some(event) = events.get(next) {
        let index = next;
        creation.look_ahead(index);
        if matches!(chain, Chain::None) && !imports {
            next += creation.create_several(index, times, reply);
            if next > index {
                continue;
            }
        }
        next += 1;
        let at = times.at(index);
        let head = C::head(event);
        if head.linked && matches!(chain, Chain::None) {
            chain = Chain::Whole { first: index };
            creation.chain_begins();
        }
        let last = index + 1 == events.len();
        let outcome = match envelope::<C::Status>(head, chain, last, imports, now) {
            Some(status) => refusal_or_piece(creation, index, status, at),
            None => creation.create(index, event, at),
        };
        if outcome.status != C::Status::CREATED {
            if let Chain::Whole { first } = chain {
                creation.chain_ends(true);
                let records = &mut reply[records_start..];
                fail_records(
                    &mut records[first * size_of::<CreateResult>()..],
                    C::Status::LINKED_EVENT_FAILED,
                );
                chain = Chain::Broken;
            }
            creation.refused(event, outcome.status, at);
        }
        let record = CreateResult::new(outcome.timestamp, outcome.status.number());
        reply.extend_from_slice(record.as_bytes());
        if !head.linked || last {
            if let Chain::Whole { .. } = chain {
                creation.chain_ends(false);
            }
            chain = Chain::None;
        }
    }
}

/// Executes the events as one chain, ignoring their `linked` flags, and rolls them back. Calls `succeeded` after each
/// event that succeeds, and returns the first event that fails.
pub(crate) fn rehearse<C: Creation>(
    creation: &mut C,
    events: &[C::Event],
    times: Timestamps,
    imports: bool,
    succeeded: impl FnMut(&C, usize),
) -> Option<(usize, Outcome<u32>)> {
    creation.chain_begins();
    let failed = run_until_failure(creation, events, times, imports, succeeded);
    creation.trial_ends();
    failed
}

/// Executes the events within a chain that the caller begins and ends, like [`rehearse`].
#[inline(always)]
pub(crate) fn run_until_failure<C: Creation>(
    creation: &mut C,
    events: &[C::Event],
    times: Timestamps,
    imports: bool,
    mut succeeded: impl FnMut(&C, usize),
) -> Option<(usize, Outcome<u32>)> {
    for (index, event) in events.iter().enumerate() {
        creation.look_ahead(index);
        let (head, at) = (C::head(event), times.at(index));
        let outcome = match envelope(head, Chain::None, false, imports, times.first) {
            Some(status) => refusal_or_piece(creation, index, status, at),
            None => creation.create(index, event, at),
        };
        if outcome.status != C::Status::CREATED {
            let (status, timestamp) = (outcome.status.number(), outcome.timestamp);
            return Some((index, Outcome { status, timestamp }));
        }
        succeeded(creation, index);
    }
    None
}

/// Returns the outcome of an event that [`envelope`] has refused. A piece of details deliberately has an invalid
/// timestamp, so it is among the refused events. Pieces are recognized only here, which keeps that check off the path
/// of ordinary events.
#[inline(always)]
fn refusal_or_piece<C: Creation>(
    creation: &mut C,
    index: usize,
    status: C::Status,
    timestamp: u64,
) -> Outcome<C::Status> {
    let may_be_piece = status == C::Status::TIMESTAMP_MUST_BE_ZERO
        || status == C::Status::IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE;
    let of_piece = may_be_piece.then(|| creation.take_piece(index)).flatten();
    Outcome {
        status: of_piece.unwrap_or(status),
        timestamp,
    }
}

/// Checks the rules for chains, imports and timestamps in order of precedence. Returns the status
/// of the first rule that is violated.
#[inline(always)]
fn envelope<S: Status>(head: Head, chain: Chain, last: bool, imports: bool, now: u64) -> Option<S> {
    if head.linked && last {
        return Some(S::LINKED_EVENT_CHAIN_OPEN);
    }
    if matches!(chain, Chain::Broken) {
        return Some(S::LINKED_EVENT_FAILED);
    }
    if head.imported != imports {
        let unexpected = if imports {
            S::IMPORTED_EVENT_EXPECTED
        } else {
            S::IMPORTED_EVENT_NOT_EXPECTED
        };
        return Some(unexpected);
    }
    if !head.imported {
        return (head.timestamp != 0).then_some(S::TIMESTAMP_MUST_BE_ZERO);
    }
    if head.timestamp == 0 || head.timestamp > TIMESTAMP_MAX {
        return Some(S::IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE);
    }
    (head.timestamp >= now).then_some(S::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE)
}

/// Overwrites the status in the results of a failed chain's earlier events.
#[cold]
fn fail_records<S: Status>(records: &mut [u8], status: S) {
    for record in records.as_chunks_mut::<{ size_of::<CreateResult>() }>().0 {
        record[8..12].copy_from_slice(&status.number().to_le_bytes());
    }
}
