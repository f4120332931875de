//! Chains of transfers whose events belong to several groups.

use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags};

use crate::service::gateway::route::CHAIN_ACROSS_GROUPS;

/// A chain of linked transfers that spans several groups.
#[derive(Clone, Debug)]
pub struct Crossing {
    /// The index of the chain's first event in the request.
    pub first: usize,
    /// The chain's events, each with its group.
    pub events: Vec<(u64, Transfer)>,
}

/// Pairs each event with its group, or returns the status with which each event is refused. A
/// cross-group chain must be closed, and its transfers may have no flag but `linked`.
pub(super) fn chain(events: &[Transfer], groups: &[u64]) -> Result<Vec<(u64, Transfer)>, Vec<u32>> {
    match misfit(events) {
        None => Ok(groups.iter().copied().zip(events.iter().copied()).collect()),
        Some((at, status)) => Err(refused(events.len(), Some(at), status.number())),
    }
}

/// Returns the first event that keeps a chain from spanning several groups, and its status.
pub(super) fn misfit(events: &[Transfer]) -> Option<(usize, CreateTransferStatus)> {
    let last = events.len() - 1;
    if events[last].flags().has(TransferFlags::LINKED) {
        return Some((last, CreateTransferStatus::LinkedEventChainOpen));
    }
    let others = TransferFlags(!TransferFlags::LINKED.0);
    let misfit = events.iter().position(|event| event.flags().has(others))?;
    Some((misfit, CreateTransferStatus::FlagsAreMutuallyExclusive))
}

/// Returns the statuses of a failed chain: `status` for the event at index `broken`, and
/// `linked_event_failed` for the others.
pub(super) fn refused(events: usize, broken: Option<usize>, status: u32) -> Vec<u32> {
    let mut statuses = vec![CreateTransferStatus::LinkedEventFailed.number(); events];
    if let Some(broken) = broken {
        statuses[broken] = status;
    }
    statuses
}

impl Crossing {
    /// Returns the results that refuse this chain because a group does not support cross-group
    /// chains yet, as when one of its nodes runs version 1.
    pub(crate) fn not_yet(&self) -> Vec<CreateResult> {
        let leaves = self
            .events
            .iter()
            .position(|event| event.0 != self.events[0].0);
        let statuses = refused(self.events.len(), leaves, CHAIN_ACROSS_GROUPS);
        let results = statuses.into_iter();
        results.map(|status| CreateResult::new(0, status)).collect()
    }
}
