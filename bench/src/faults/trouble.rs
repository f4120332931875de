//! The reasons why a case has not passed.

use crate::error::BenchError;
use crate::verdict::Correctness;
use std::time::Duration;
use thiserror::Error;

/// Why a case has not passed.
#[derive(Debug, Error)]
pub enum Trouble {
    /// This machine does not allow the fault, so nothing was tested.
    #[error("this machine cannot do it: {0}")]
    Impossible(String),
    /// Something that must come about did not.
    #[error("{wanted}: not within {limit:?}; {missing}")]
    Late {
        /// What must come about.
        wanted: String,
        /// How long was waited for it.
        limit: Duration,
        /// What was missing in the end.
        missing: String,
    },
    /// The nodes' ledgers differ from what was acknowledged.
    #[error("the ledgers are wrong: {}", told(.0))]
    Wrong(Box<Correctness>),
    /// The program lacks a flag, omits something that it must report, or reports something false.
    #[error("{0}")]
    Unsaid(String),
    /// A node ended, did not answer, or broke the protocol.
    #[error(transparent)]
    Bench(#[from] BenchError),
    /// A log could not be looked into to damage it.
    #[error("the log to be damaged: {0:?}")]
    Log(#[from] wal::inspect::InspectError),
}

impl Trouble {
    /// Wraps an error of the operating system with what was being done.
    pub(crate) fn io(doing: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Bench(BenchError::io(doing)(source))
    }
}

/// What the proof found wrong, worst first.
fn told(found: &Correctness) -> String {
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
    let mut told: Vec<String> = counts
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    if !found.conservation {
        told.push("balances are not the sum of their transfers".to_owned());
    }
    if !found.replica_digests_equal {
        told.push("the nodes' states differ".to_owned());
    }
    let first = found.findings.iter().take(4);
    let first: Vec<String> = first.map(|finding| format!("{finding:?}")).collect();
    let verified = found.verified;
    format!(
        "{} (all nodes together; {verified} were acknowledged); first of all {}",
        told.join(", "),
        first.join(", ")
    )
}
