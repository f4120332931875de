//! The coordinator below format level 5, which runs two-phase commit with reservations for all
//! cross-group chains of one client request.
//!
//! - Each round batches the sub-requests of all chains by group.
//! - Chains that conflict with each other run one after the other ([`crate::waves`]).
//! - If a group in a remote region does not respond, the caller passes an empty answer, and the
//!   chain proceeds without that group's answer.

use ledger::status::CreateResult;
use ledger::transfer::Transfer;

use crate::attempt::CommitAttempt;
use crate::carrier::Chain;
use crate::legacy::waves;
use crate::round::{Round, put};
use crate::{Ask, Garbled};

/// The two-phase commit coordinator for the chains of one request. It does no I/O: the caller sends
/// the requests from `asks` and passes the replies to `answered`.
pub struct ReservationCoordinator {
    chains: Vec<CommitAttempt>,
    waves: Vec<u32>,
    round: Round,
}

impl ReservationCoordinator {
    /// Creates a coordinator for these chains. `after` is the latest timestamp that the client has
    /// seen, or 0 if it is unknown.
    #[must_use]
    pub fn new(chains: Vec<Chain>, after: u64) -> Self {
        let attempt = |chain: Chain| {
            let (groups, events): (Vec<u64>, Vec<Transfer>) = chain.events.into_iter().unzip();
            let attempt = CommitAttempt::new(chain.number, events.clone(), &groups, chain.across);
            (attempt, events)
        };
        let (chains, events): (Vec<CommitAttempt>, Vec<Vec<Transfer>>) =
            chains.into_iter().map(attempt).unzip();
        Self {
            waves: waves::of_chains(events.iter().map(|events| &events[..])),
            chains,
            round: Round::new(after),
        }
    }

    /// Returns the requests of the next round. The list is empty when all chains have ended.
    pub fn asks(&mut self) -> Vec<Ask> {
        let open = self.chains.iter().zip(&self.waves);
        let open = open.filter(|(chain, _)| !chain.is_done());
        let Some(wave) = open.map(|(_, wave)| *wave).min() else {
            return Vec::new();
        };
        let mut requests = Vec::new();
        self.round.begin();
        for (at, chain) in self.chains.iter().enumerate() {
            if self.waves[at] != wave {
                continue;
            }
            for sub_request in chain.sub_requests(self.round.after, |_| false) {
                self.round.add_sub_request(at, &sub_request, &mut requests);
            }
        }
        requests
    }

    /// Returns the notifications that report the outcomes to groups in remote regions. Send them
    /// after all chains have ended, without waiting for the answers.
    #[must_use]
    pub fn news(&self) -> Vec<Ask> {
        let mut requests = Vec::new();
        for sub_request in self.chains.iter().flat_map(CommitAttempt::notifications) {
            put(&sub_request, &mut requests);
        }
        requests
    }

    /// Processes the answers to the last round's requests, in the same order. Pass an empty answer
    /// for a remote region that did not respond.
    ///
    /// # Errors
    /// Fails if the number of answers is wrong, or if an answer from the local cluster does not
    /// match its request.
    pub fn answered<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> Result<(), Garbled> {
        self.round.answered(&mut self.chains, answers).map(drop)
    }

    /// Returns whether a group was busy, in which case the next round should wait a few
    /// milliseconds.
    #[must_use]
    pub const fn has_to_wait(&self) -> bool {
        self.round.pause_ns > 0
    }

    /// Returns the nanoseconds that the next requests should wait.
    #[must_use]
    pub const fn pause_ns(&self) -> u64 {
        self.round.pause_ns
    }

    /// Returns the latest timestamp that the client or an answer from the local region has
    /// reported.
    #[must_use]
    pub const fn after(&self) -> u64 {
        self.round.after
    }

    /// Returns the results of each chain. Call it once `asks` returns no more requests.
    #[must_use]
    pub fn results(&self) -> Vec<Vec<CreateResult>> {
        self.chains.iter().map(CommitAttempt::results).collect()
    }
}
