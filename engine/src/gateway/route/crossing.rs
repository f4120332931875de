//! Chains of transfers whose events belong to several groups.

use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags};

use crate::gateway::route::CHAIN_ACROSS_GROUPS;

/// A chain over several groups.
#[derive(Clone, Debug)]
pub struct Crossing {
    /// The place of its first event in the request.
    pub first: usize,
    /// Its events, each with its group.
    pub events: Vec<(u64, Transfer)>,
}

/// The chain, or why each of its events is refused: in one over several groups every transfer moves money at once.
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

/// The statuses of a chain that this event breaks.
pub(super) fn refused(events: usize, broken: Option<usize>, status: u32) -> Vec<u32> {
    let mut statuses = vec![CreateTransferStatus::LinkedEventFailed.number(); events];
    if let Some(broken) = broken {
        statuses[broken] = status;
    }
    statuses
}

impl Crossing {
    /// What its events answer where a group does not take part in such chains yet: one of its nodes runs version 1.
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
