//! The coordinator's state for one participant: the group's share of a chain, and its latest
//! answer.

use ledger::status::CreateTransferStatus;
use ledger::transaction::{Answer, CONCEALED, NUMBER_TAKEN, State};

use crate::address;
use crate::attempt::{EXPIRED_PENDING, GIVEN_UP, RESTARTED};
use crate::sequence::Across;

/// The lowest status number that is not one of TigerBeetle's errors. Statuses from here on are
/// Quorate's own, or mean success.
const OURS: u32 = 1000;

pub(crate) struct Part {
    pub(crate) group: u64,
    /// The indexes of this group's events in the chain. The list is empty for a group that only
    /// records the decision.
    pub(crate) positions: Vec<usize>,
    /// If this is the chain's first local group, the indexes of the events in other regions. The group checks those
    /// events against its compliance rules.
    pub(crate) outgoing: Vec<usize>,
    /// True if the group is in a remote region.
    pub(crate) is_remote: bool,
    /// True if this coordinator does not finish the transaction in this group, because the group
    /// recorded a different decider or lost its reservation.
    pub(crate) is_left: bool,
    /// True if the group's last answer was that another transaction holds one of the ids.
    pub(crate) is_held: bool,
    /// True if the group's last answer also put the chain in a wait queue that is advancing.
    pub(crate) is_queued: bool,
    /// True if the group is in a remote region that did not answer the request to reserve, and no other
    /// decider can replace it.
    pub(crate) is_silent: bool,
    pub(crate) answer: Option<Answer>,
}

impl Part {
    pub(crate) fn new(group: u64, positions: Vec<usize>, across: Option<Across>) -> Self {
        Self {
            group,
            positions,
            outgoing: Vec::new(),
            is_remote: across.is_some_and(|across| address::cluster(group) != across.home),
            is_left: false,
            is_held: false,
            is_queued: false,
            is_silent: false,
            answer: None,
        }
    }

    pub(crate) fn state(&self) -> Option<State> {
        State::from_number(self.answer?.state.get())
    }

    /// Returns whether the group still needs a reserve request, because it has not answered yet or
    /// was busy.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state(), None | Some(State::Busy))
    }

    pub(crate) fn is_reserved(&self) -> bool {
        self.state() == Some(State::Reserved)
    }

    /// Returns whether the group knows the transaction's outcome.
    pub(crate) fn has_outcome(&self) -> bool {
        matches!(
            self.state(),
            Some(State::Posted | State::Void | State::Refused)
        )
    }

    /// Returns whether the group has applied the transaction's outcome.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_outcome() && !self.answer.is_some_and(|answer| answer.is_deferred())
    }

    /// Returns whether the group's record of the void names no failed event. In that case no coordinator requested the
    /// void.
    pub(crate) fn was_abandoned(&self) -> bool {
        /// If no event failed, a void's record has this value in place of the failed event's hash.
        const NO_CULPRIT: u64 = 1;
        let blames_none = |answer: Answer| answer.first_group <= NO_CULPRIT;
        self.state() == Some(State::Void) && self.answer.is_some_and(blames_none)
    }

    /// Returns the index in the chain of the event that an answer reports as failed. The answer's
    /// own index counts only the events that the group has received.
    pub(crate) fn blamed(&self, answer: &Answer) -> usize {
        let position = self
            .positions
            .iter()
            .chain(&self.outgoing)
            .nth(answer.event.get() as usize);
        position.copied().unwrap_or(self.first_position())
    }

    /// Returns the index and the status of the event that violates a rule, if the group's prepared part
    /// has one.
    pub(crate) fn failed_event(&self) -> Option<(usize, u32)> {
        let answer = (self.answer).filter(|answer| self.is_reserved() && answer.status != 0)?;
        let status = match self.status() {
            GIVEN_UP if !self.is_remote => EXPIRED_PENDING,
            status => status,
        };
        Some((self.blamed(&answer), status))
    }

    /// Returns the status with which the group refused or voided the chain.
    ///
    /// A collision of transaction numbers becomes a restart. A status from a remote region that clients might not
    /// recognize becomes `GIVEN_UP`.
    pub(crate) fn status(&self) -> u32 {
        let status = self.answer.map_or(0, |answer| answer.status.get());
        let is_known = CreateTransferStatus::from_number(status).is_some() && status < OURS;
        match status {
            NUMBER_TAKEN | RESTARTED => RESTARTED,
            CONCEALED => GIVEN_UP,
            _ if self.is_remote && !is_known => GIVEN_UP,
            _ => status,
        }
    }

    /// Returns the index in the chain of the group's first event.
    pub(crate) fn first_position(&self) -> usize {
        self.positions.first().copied().unwrap_or(0)
    }

    /// Returns the deciding group that this group recorded with its reservation.
    pub(crate) fn decider(&self) -> Option<u64> {
        Some(self.answer?.first_group.get())
    }

    /// Returns whether the client's reply must wait until this group has applied the decision.
    pub(crate) fn is_followed(&self) -> bool {
        !self.is_remote && !self.is_left
    }

    /// Returns the `after` timestamp to send to this group. It is 0 for a remote group, because the
    /// clocks of different regions are never compared.
    pub(crate) fn after_to_send(&self, after: u64) -> u64 {
        if self.is_remote { 0 } else { after }
    }
}
