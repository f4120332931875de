//! The reasons why a case has not passed.

use crate::basics::error::BenchError;
use crate::measurement::verdict::Correctness;
use net::tigerbeetle::client::ClientError;
use std::time::Duration;
use thiserror::Error;

/// The reason why a case has not passed.
#[derive(Debug, Error)]
pub enum Trouble {
    /// This machine does not allow the fault, so nothing was tested.
    #[error("this machine cannot inject the fault: {0}")]
    Impossible(String),
    /// A condition did not become true in time.
    #[error("timed out after {limit:?} waiting until {wanted}: {missing}")]
    Late {
        /// A description of the condition.
        wanted: String,
        /// The timeout.
        limit: Duration,
        /// A description of what was still missing at the timeout.
        missing: String,
    },
    /// The nodes' ledgers differ from what was acknowledged.
    #[error("the ledgers are wrong: {}", describe_errors(.0))]
    Wrong(Box<Correctness>),
    /// A check other than the comparison of ledgers failed: a node omitted a report, reported
    /// something false, or misbehaved.
    #[error("{0}")]
    Unsaid(String),
    /// A node exited, did not answer, or violated the protocol.
    #[error(transparent)]
    Bench(#[from] BenchError),
    /// The log that was to be damaged could not be read.
    #[error("cannot read the log that was to be damaged: {0:?}")]
    Log(#[from] wal::inspect::InspectError),
}

impl Trouble {
    /// Wraps an error of the operating system with the action that failed.
    pub(crate) fn io(doing: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Bench(BenchError::io(doing)(source))
    }
}

impl From<ClientError> for Trouble {
    fn from(error: ClientError) -> Self {
        Self::Bench(error.into())
    }
}

/// Describes the errors that the verification found, the worst first.
fn describe_errors(found: &Correctness) -> String {
    let counts = [
        (found.lost_acks, "acknowledged transfers are missing"),
        (found.duplicates, "transfers are counted and not found"),
        (found.altered, "transfers have other fields than were sent"),
        (found.refused_but_present, "refused transfers are there"),
        (
            found.in_doubt_split,
            "transfers without an answer are on some nodes only",
        ),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let mut errors: Vec<String> = counts
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    if !found.conservation {
        errors.push("balances are not the sum of their transfers".to_owned());
    }
    if !found.replica_digests_equal {
        errors.push("the nodes' states differ".to_owned());
    }
    let first = found.findings.iter().take(4);
    let first: Vec<String> = first.map(|finding| format!("{finding:?}")).collect();
    let verified = found.verified;
    format!(
        "{} (summed over all nodes; {verified} were acknowledged); the first findings are {}",
        errors.join(", "),
        first.join(", ")
    )
}
