//! The rule by which a chain comes to its decision below format level 5. There the groups prepare with
//! reservations instead of intents, and no local group (home group) records the handover to the
//! decider.

use ledger::transaction::State;

use crate::attempt::CommitStep;
use crate::part::Part;

/// Returns the step after the reserve phase. `has_ended` says that a group has ended the transaction,
/// and `is_redirected` that the groups have recorded another decider than the coordinator chose.
pub(crate) fn step_after_reserving(
    decider: &Part,
    has_ended: bool,
    is_redirected: bool,
) -> CommitStep {
    match decider.state() {
        Some(State::Reserved | State::Unknown) => CommitStep::Decide,
        // The remote peering port may have refused because of its own map of regions, in which case
        // nothing was recorded. The deciding group must therefore still get a request to void.
        Some(State::Refused) if decider.is_remote => CommitStep::Decide,
        // The decider has not received a request yet. It can be skipped if a group has already ended
        // the transaction, which then can never be posted. That does not hold if a coordinator with a
        // different map of regions sent the events to other groups.
        None if !has_ended || is_redirected => CommitStep::Decide,
        _ => CommitStep::Follow,
    }
}
