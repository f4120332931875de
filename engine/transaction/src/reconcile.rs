//! Reconciliation, which settles the payments between regions after a cluster has lost data.
//!
//! ```text
//! nobody has posted                          void through the recorded decider
//! somebody has posted, the others are open   post them
//! somebody has posted, a part is gone        fence the gap, book the rest to suspense accounts
//! ```
//!
//! - Every step needs the answers of all groups that it queries. A silent group ends the run.
//! - It books nothing for a payment that an operator has settled by hand.
//! - It keeps no state of its own, and every write is idempotent. It may be interrupted, repeated,
//!   or run twice at once, also while payments flow.
//! - It keeps only one page of payments and the reported cases in memory, however long the checked period is.
//! - Before it runs, every node's map of regions must say which clusters were replaced, because
//!   otherwise a surviving node of an old cluster could still post. The caller checks that.

mod booking;
mod exchange;
mod payment;
mod report;
mod run;
mod settlements;

use std::task::Poll;

use foundation::executor::{self, LocalProcedure};

use self::exchange::Exchange;
pub use self::report::{Case, Entry, Leg, Obstacle, Outcome, Report};
use crate::Ask;
use crate::regions::Regions;

/// The settings of one reconciliation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The current time in nanoseconds since the Unix epoch. An undecided payment that is younger
    /// than the map's `patience` is left to its coordinator.
    pub now: u64,
    /// The earliest timestamp of the posts that are checked, or 0 for the whole history. Open
    /// payments are checked whatever their age.
    pub since: u64,
    /// True to report what would be done, and change nothing.
    pub is_dry_run: bool,
    /// If a region has accepted the loss of its rows before some time, this is that time, and otherwise 0.
    ///
    /// Earlier posts are not checked, because a part in the lost rows would look like a part that a restore has
    /// removed.
    pub lost_before: u64,
}

impl Options {
    /// Returns the options that check and repair the whole history.
    #[must_use]
    pub const fn new(now: u64) -> Self {
        Self {
            now,
            since: 0,
            is_dry_run: false,
            lost_before: 0,
        }
    }
}

/// The error for a group that did not answer, or whose answer was malformed. The repairs that the
/// reconciliation has made before are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("group {} of cluster {} gave no valid answer", crate::address::group(*group), crate::address::cluster(*group))]
#[non_exhaustive]
pub struct Interrupted {
    /// The group's address.
    pub group: u64,
}

/// The next thing that the caller of a [`Reconciler`] has to do.
#[derive(Debug)]
pub enum Step {
    /// Send these requests to the groups' leaders as a client, not through peering ports, and pass
    /// the answers to [`Reconciler::step`]. Every address includes its cluster.
    Ask(Vec<Ask>),
    /// The reconciliation has ended.
    Done(Result<Report, Interrupted>),
}

/// One reconciliation of all clusters of a map. Like the rest of the crate it does no I/O.
pub struct Reconciler {
    exchange: Exchange,
    run: LocalProcedure<'static, Result<Report, Interrupted>>,
    /// The token of the last round of requests.
    round: u64,
}

impl Reconciler {
    /// Prepares a reconciliation. The first call of [`Self::step`] takes no answers.
    #[must_use]
    pub fn new(map: &Regions, options: Options) -> Self {
        let exchange = Exchange::default();
        let run = run::ReconciliationRun::new(map.clone(), options, exchange.clone());
        Self {
            exchange,
            run: Box::pin(run.finish()),
            round: 0,
        }
    }

    /// Processes the answers to the previous requests, in the same order. Pass `None` for a group
    /// that did not answer or refused the request; an empty answer is a valid one.
    ///
    /// # Panics
    /// Panics if it is called again after it has returned [`Step::Done`].
    pub fn step(&mut self, answers: Vec<Option<Vec<u8>>>) -> Step {
        self.exchange.0.answer(self.round, answers);
        if let Poll::Ready(result) = executor::poll(self.run.as_mut()) {
            return Step::Done(result);
        }
        let (round, requests) = self.exchange.0.next_request().unwrap_or_default();
        self.round = round;
        Step::Ask(requests)
    }

    /// Runs the reconciliation to its end with a function that answers each round of requests.
    ///
    /// # Errors
    /// Fails if a group does not answer.
    pub fn run(
        mut self,
        mut answer: impl FnMut(&[Ask]) -> Vec<Option<Vec<u8>>>,
    ) -> Result<Report, Interrupted> {
        let mut answers = Vec::new();
        loop {
            match self.step(answers) {
                Step::Ask(requests) => answers = answer(&requests),
                Step::Done(result) => return result,
            }
        }
    }
}
