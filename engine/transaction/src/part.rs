//! One group's part of a chain, and the group's answers.

use ledger::status::CreateTransferStatus;
use ledger::transaction::{Answer, NUMBER_TAKEN, State};

use crate::address;
use crate::carrier::Across;
use crate::running::{GIVEN_UP, RESTARTED};

/// Statuses from here on are a ledger's own, or mean success.
const OURS: u32 = 1000;

pub(crate) struct Part {
    pub(crate) group: u64,
    /// Positions of its events in the chain; none for a group that only records decisions.
    pub(crate) places: Vec<usize>,
    /// The group is in another region.
    pub(crate) is_abroad: bool,
    /// The group waits for another decider than this chain's: other processes end it.
    pub(crate) is_left: bool,
    /// Its last answer was that another transaction holds one of its ids.
    pub(crate) is_held: bool,
    pub(crate) answer: Option<Answer>,
}

impl Part {
    pub(crate) fn new(group: u64, places: Vec<usize>, across: Option<Across>) -> Self {
        Self {
            group,
            places,
            is_abroad: across.is_some_and(|across| address::cluster(group) != across.home),
            is_left: false,
            is_held: false,
            answer: None,
        }
    }

    pub(crate) fn state(&self) -> Option<State> {
        State::from_number(self.answer?.state.get())
    }

    /// Whether it still has to be asked to reserve, or was busy.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state(), None | Some(State::Busy))
    }

    pub(crate) fn is_reserved(&self) -> bool {
        self.state() == Some(State::Reserved)
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(
            self.state(),
            Some(State::Posted | State::Void | State::Refused)
        )
    }

    /// The status of its refused events, as clients know it: statuses of another region's ledger may be its own.
    pub(crate) fn status(&self) -> u32 {
        let status = self.answer.map_or(0, |answer| answer.status.get());
        let is_known = CreateTransferStatus::from_number(status).is_some() && status < OURS;
        match status {
            NUMBER_TAKEN => RESTARTED,
            _ if self.is_abroad && !is_known => GIVEN_UP,
            _ => status,
        }
    }

    /// Returns the position of its first event in the chain.
    pub(crate) fn first_place(&self) -> usize {
        self.places.first().copied().unwrap_or(0)
    }

    /// The group whose decision its reservation waits for.
    pub(crate) fn decider(&self) -> Option<u64> {
        Some(self.answer?.first_group.get())
    }

    /// Whether the client's reply waits until this group has followed the decision.
    pub(crate) fn is_followed(&self) -> bool {
        !self.is_abroad && !self.is_left
    }

    /// Clocks of other regions are not compared with this one.
    pub(crate) fn moment(&self, after: u64) -> u64 {
        if self.is_abroad { 0 } else { after }
    }
}
