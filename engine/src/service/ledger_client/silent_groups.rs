//! Holds back writes to an unresponsive group, so that they do not occupy the client's sessions.
//!
//! A write cannot leave its session, so a few writes to a stopped group would take all sessions. When a write
//! is overdue, each of its groups therefore gets a *probe*, which is a read without a session. Until the probe is
//! answered, further writes to that group are *parked*.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ledger::directory::Directory;
use ledger::id_check::UniqueIds;
use ledger::instruction::operation::{CREATE_TRANSFERS, LOOKUP_ACCOUNTS};
use ledger::transfer::Transfer;
use zerocopy::FromBytes;

use crate::service::gateway::route::ledgers_of_write;
use crate::service::ledger_client::Pending;
use crate::service::ledger_client::call::QueuedCall;

/// A write cannot complete until this Raft group, or every group, has replied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Needed {
    Group(u64),
    /// The id of a transfer is checked in every group, and a post or a void without a ledger is looked up there.
    AllGroups,
}

#[derive(Debug, Default)]
pub(super) struct SilentGroups {
    /// The assignment of ledgers to groups, if the client knows of several groups.
    pub(super) directory: Option<Arc<Directory>>,
    pub(super) unique_ids: UniqueIds,
    probes: BTreeMap<Needed, Pending<u8>>,
    pub(super) parked: VecDeque<QueuedCall>,
}

impl SilentGroups {
    /// Returns the groups that must reply to a call. Each group maps to one of its ledgers, through which a probe can
    /// be routed to that group.
    fn needed_by(&self, call: &QueuedCall) -> BTreeMap<Needed, u32> {
        let Some(directory) = &self.directory else {
            return BTreeMap::new();
        };
        let transfers = <[Transfer]>::ref_from_bytes(&call.elements).unwrap_or_default();
        if call.operation == CREATE_TRANSFERS && self.unique_ids.covers(transfers) {
            return BTreeMap::from([(Needed::AllGroups, 0)]);
        }
        let needed = |ledger| match ledger {
            0 => (call.operation == CREATE_TRANSFERS).then_some((Needed::AllGroups, 0)),
            u32::MAX => None,
            _ => Some((Needed::Group(directory.group_of(ledger)), ledger)),
        };
        let ledgers = ledgers_of_write(call.operation, &call.elements);
        ledgers.into_iter().filter_map(needed).collect()
    }

    /// Returns the probes that must be sent because this call is overdue.
    pub(super) fn probes_for(&mut self, overdue: &QueuedCall) -> Vec<QueuedCall> {
        let mut calls = Vec::new();
        for (needed, ledger) in self.needed_by(overdue) {
            self.probes.entry(needed).or_insert_with(|| {
                let (mut probe, answer) =
                    QueuedCall::new(LOOKUP_ACCOUNTS, vec![0; size_of::<u128>()]);
                (probe.caller, probe.read_option) = (overdue.caller, ledger);
                calls.push(probe);
                answer
            });
        }
        calls
    }

    /// Removes from a queue, and parks, the calls that need a group that has not answered its probe.
    pub(super) fn park(&mut self, queue: &mut VecDeque<QueuedCall>) {
        if self.probes.is_empty() {
            return;
        }
        for call in std::mem::take(queue) {
            match self
                .needed_by(&call)
                .keys()
                .any(|needed| self.probes.contains_key(needed))
            {
                true => self.parked.push_back(call),
                false => queue.push_back(call),
            }
        }
    }

    /// Returns the parked calls to the front of a queue, if a probe has ended.
    pub(super) fn release(&mut self, queue: &mut VecDeque<QueuedCall>) {
        let before = self.probes.len();
        self.probes.retain(|_, answer| !answer.is_ready());
        if self.probes.len() < before {
            self.parked.append(queue);
            std::mem::swap(&mut self.parked, queue);
        }
    }
}
