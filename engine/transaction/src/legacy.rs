//! The coordinator for clusters below format level 5. It is needed because a cluster keeps its level
//! until it is upgraded.

pub(crate) mod carrier;
pub(crate) mod reservations;
pub mod waves;

use ledger::status::CreateResult;

use self::carrier::ReservationCoordinator;
use crate::sequence::IntentCoordinator;
use crate::{Ask, Garbled};

/// The coordinator that a cluster's level calls for.
#[doc(hidden)]
pub enum ChainCoordinator {
    Intents(Box<IntentCoordinator>),
    Reservations(ReservationCoordinator),
}

impl ChainCoordinator {
    /// Returns the requests of the next round, and the notifications that are due.
    pub fn next_round(&mut self) -> (Vec<Ask>, Vec<Ask>) {
        match self {
            Self::Intents(sequence) => (sequence.asks(), sequence.take_news()),
            Self::Reservations(carrier) => match carrier.asks() {
                requests if requests.is_empty() => (requests, carrier.news()),
                requests => (requests, Vec::new()),
            },
        }
    }

    /// Processes a round's answers, and returns the nanoseconds to wait and the latest timestamp seen.
    pub fn answered<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> Result<(u64, u64), Garbled> {
        match self {
            Self::Intents(one) => one
                .answered(answers)
                .map(|()| (one.pause_ns(), one.after())),
            Self::Reservations(one) => one
                .answered(answers)
                .map(|()| (one.pause_ns(), one.after())),
        }
    }

    /// Returns the results of all chains' events, in one list.
    pub fn results(&self) -> Vec<CreateResult> {
        match self {
            Self::Intents(sequence) => sequence.event_results(),
            Self::Reservations(carrier) => carrier.results().concat(),
        }
    }
}
