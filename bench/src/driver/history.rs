//! The record of each request of a load. All times are nanoseconds on the run's clock.

use ledger::status::{CreateResult, CreateTransferStatus};

/// A request that a session has taken from the driver's queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    /// The number from which the workload generates its transfers. The first is 0.
    pub(crate) number: u64,
    pub(crate) due: u64,
    /// The time from which the session was free to send this request.
    pub(crate) free: u64,
}

/// A request that was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    pub(crate) number: u64,
    pub(crate) due: u64,
    /// The time of the reply, or the time at which the session gave up.
    pub(crate) ended: u64,
    pub(crate) outcome: Outcome,
}

/// What the client knows about a request. The number in a variant is the timestamp of the request's first transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The request was acknowledged, and has created all its transfers.
    Created(u64),
    /// The request was acknowledged, but some of its transfers existed already.
    Existed(u64),
    /// The ledger has refused a transfer. This happens, for example, when a failure delays a
    /// cross-group chain for too long.
    Refused,
    /// No reply has arrived.
    InDoubt,
}

impl Request {
    pub(super) fn ended(self, at: u64, outcome: Outcome) -> Record {
        Record {
            number: self.number,
            due: self.due,
            ended: at,
            outcome,
        }
    }
}

impl Outcome {
    /// Interprets the results of a request.
    pub(crate) fn of(results: &[CreateResult]) -> Self {
        use CreateTransferStatus::{Created, Exists};
        let is_there = |one: &CreateResult| matches!(one.transfer_status(), Some(Created | Exists));
        match results.first().map(|first| first.timestamp.get()) {
            Some(first) if results.iter().all(CreateResult::is_created) => Self::Created(first),
            Some(first) if results.iter().all(is_there) => Self::Existed(first),
            _ => Self::Refused,
        }
    }

    pub(crate) fn is_created(self) -> bool {
        matches!(self, Self::Created(_))
    }

    /// Returns the timestamp of the first transfer, if the request was acknowledged.
    pub(crate) fn timestamp(self) -> Option<u64> {
        match self {
            Self::Created(timestamp) | Self::Existed(timestamp) => Some(timestamp),
            Self::Refused | Self::InDoubt => None,
        }
    }
}
