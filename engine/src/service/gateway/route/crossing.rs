//! Chains that run as transactions, because they span groups or follow a chain that does.

use ledger::status::CreateTransferStatus;
use ledger::transfer::{Transfer, TransferFlags};

use crate::service::gateway::route::{CHAIN_ACROSS_GROUPS, is_remote};

/// The statuses with which the events of a chain are refused, or `None` if it may run as a transaction.
pub(super) type Refusal = Option<Vec<u32>>;

/// Refuses a chain that cannot run as a transaction. `groups` has the group of each event.
///
/// Flags other than `linked` are allowed only on events in the local region. An unclosed chain always fails. An
/// unclosed local chain still runs as a transaction, so that its earlier events are validated as they would be in a
/// single group.
pub(super) fn refusal(events: &[Transfer], groups: &[u64]) -> Refusal {
    use CreateTransferStatus as S;
    let refuse = |at, status: S| Some(refused(events.len(), Some(at), status.number()));
    let (last, leaves) = (events.len() - 1, groups.iter().any(|one| is_remote(*one)));
    if events[last].flags().has(TransferFlags::LINKED) && (last == 0 || leaves) {
        return refuse(last, S::LinkedEventChainOpen);
    }
    let is_misfit = |(group, event): (&u64, &Transfer)| {
        let is_imported = leaves && event.flags().has(TransferFlags::IMPORTED);
        is_imported || !is_plain(event) && is_remote(*group)
    };
    let misfit = groups.iter().zip(events).position(is_misfit)?;
    refuse(misfit, S::FlagsAreMutuallyExclusive)
}

pub(super) fn is_plain(event: &Transfer) -> bool {
    !event.flags().has(TransferFlags(!TransferFlags::LINKED.0))
}

/// Refuses a chain at the first event whose group differs from the group of the chain's first event.
pub(super) fn leaving(groups: &[u64]) -> Refusal {
    let first_elsewhere = groups.iter().position(|group| *group != groups[0]);
    Some(refused(groups.len(), first_elsewhere, CHAIN_ACROSS_GROUPS))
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
