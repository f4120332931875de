//! Verifies that cross-group transactions were atomic.
//!
//! Every replica must have either both transfers of a chain or neither, and no money may stay
//! reserved.

use crate::basics::clock::nanos;
use crate::basics::error::BenchError;
use crate::basics::options::BATCH_MAX;
use crate::basics::progress::{Phase, Progress};
use crate::basics::ticker::Ticker;
use crate::basics::worker::check_cancelled;
use crate::generator::chains::{ChainFate, ChainLog};
use crate::generator::inquiry::{Inquiry, NodeTally, Sums, read_locally, records_of};
use crate::generator::proof::Case;
use crate::generator::workload::{BatchKey, CHAIN_EVENTS, ID_SIZE, Move};
use crate::measurement::across::Atomicity;
use crate::measurement::verdict::Finding;
use crate::nodes::control::Control;
use ledger::instruction::operation::{GET_OPEN_TRANSACTIONS, LOOKUP_TRANSFERS};
use ledger::transaction::OpenFilter;
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::IntoBytes;

/// The interval at which replicas are polled until abandoned chains are resolved, in nanoseconds.
const POLL_NS: u64 = 50_000_000;

/// One of the two transfers of a chain.
struct Part {
    /// The index of the chain among all chains of the run.
    chain: usize,
    event: usize,
    id: u128,
    moved: Move,
}

/// One byte per chain, with a bit for each of its transfers that a replica has.
pub(crate) type Held = Vec<u8>;

const COMPLETE: u8 = (1 << CHAIN_EVENTS) - 1;

fn all(logs: &[ChainLog]) -> impl Iterator<Item = (BatchKey, ChainFate)> {
    logs.iter().flat_map(ChainLog::chains)
}

impl Inquiry<'_> {
    /// Looks up the transfers that the chains have in this group, and adds the rows that exist to `sums`.
    pub(crate) fn chains(
        &self,
        group: u32,
        control: &mut Control,
        sums: &mut Sums,
        tally: &mut NodeTally,
    ) -> Result<(), BenchError> {
        tally.held.resize(all(self.chains).count(), 0);
        let mut parts = Vec::new();
        for (chain, (key, _)) in all(self.chains).enumerate() {
            for (event, (of, moved)) in self.workload.chain(key).into_iter().enumerate() {
                if of != group {
                    continue;
                }
                parts.push(Part {
                    chain,
                    event,
                    id: self.workload.chain_id(key, event),
                    moved,
                });
                if parts.len() == BATCH_MAX as usize {
                    self.look_up_parts(group, control, &parts, sums, tally)?;
                    parts.clear();
                }
            }
        }
        self.look_up_parts(group, control, &parts, sums, tally)
    }

    fn look_up_parts(
        &self,
        group: u32,
        control: &mut Control,
        parts: &[Part],
        sums: &mut Sums,
        tally: &mut NodeTally,
    ) -> Result<(), BenchError> {
        if parts.is_empty() {
            return Ok(());
        }
        let fill = |room: &mut [u8]| {
            let (room, _) = room.as_chunks_mut::<ID_SIZE>();
            for (room, part) in room.iter_mut().zip(parts) {
                *room = part.id.to_le_bytes();
            }
        };
        let node = control.node();
        let bulk = parts.len() * ID_SIZE;
        let found = read_locally(control, group, LOOKUP_TRANSFERS, bulk, fill)?;
        let mut rows = records_of::<Transfer>(node, found)?;
        for part in parts {
            let Some(row) = rows.next_if(|row| row.id.get() == part.id) else {
                continue;
            };
            sums.count(part.id);
            sums.moves(part.moved);
            tally.held[part.chain] |= 1 << part.event;
            if !self.is_chained(group, part, row) {
                tally.altered += 1;
                let id = format!("{:032x}", part.id);
                tally.find(Finding::Altered { node, group, id });
            }
        }
        Ok(())
    }

    /// Returns whether a stored row has the fields that this transfer of a chain must have.
    fn is_chained(&self, group: u32, part: &Part, row: &Transfer) -> bool {
        let plain = Transfer {
            flags: 0.into(),
            ..*row
        };
        let expected = match part.event + 1 < CHAIN_EVENTS {
            true => TransferFlags::LINKED,
            false => TransferFlags::NONE,
        };
        row.pending_id == 0
            && row.flags() == expected
            && self
                .workload
                .is_stored_as(group, part.moved, &zerocopy::transmute!(plain))
    }

    /// Records a finding for each chain that is incomplete or contradicts its reply. It must be
    /// called after all groups of the node have been read.
    pub(crate) fn judge_chains(&self, node: u32, tally: &mut NodeTally) {
        for (chain, (key, fate)) in all(self.chains).enumerate() {
            let held = tally.held[chain];
            tally.halves += u64::from(held != 0 && held != COMPLETE);
            for (event, (group, _)) in self.workload.chain(key).into_iter().enumerate() {
                let is_held = held & (1 << event) != 0;
                let id = format!("{:032x}", self.workload.chain_id(key, event));
                // If one transfer of a chain exists, the other one counts as lost, whatever the
                // reply was.
                if !is_held && (fate == ChainFate::Acknowledged || held != 0) {
                    tally.lost += 1;
                    tally.find(Finding::Lost { node, group, id });
                } else if is_held && fate == ChainFate::Refused {
                    tally.refused_but_present += 1;
                    tally.find(Finding::RefusedButPresent { node, group, id });
                }
            }
        }
    }
}

/// Sums up the results for the chains over all replicas.
pub(crate) fn atomicity(logs: &[ChainLog], tallies: &[NodeTally]) -> Atomicity {
    let first = tallies.first().map_or(&[][..], |tally| &tally.held);
    let mut found = Atomicity {
        halves: tallies.iter().map(|tally| tally.halves).sum(),
        ..Atomicity::default()
    };
    for ((_, fate), held) in all(logs).zip(first) {
        found.verified += u64::from(fate == ChainFate::Acknowledged);
        found.in_doubt += u64::from(fate == ChainFate::InDoubt);
        found.in_doubt_applied += u64::from(fate == ChainFate::InDoubt && *held == COMPLETE);
    }
    found
}

/// Waits until the nodes have resolved all abandoned chains, or until the timeout. The later checks
/// report any money that is still reserved after a timeout.
pub(crate) fn await_ends(
    case: &Case,
    chains: &[ChainLog],
    progress: &mut dyn Progress,
) -> Result<(), BenchError> {
    if !all(chains).any(|(_, fate)| fate == ChainFate::InDoubt) {
        return Ok(());
    }
    let deadline = case.clock.now().saturating_add(nanos(case.limit));
    let ticker = Ticker::every(POLL_NS)?;
    while case.clock.now() < deadline && are_reserved(case)? {
        check_cancelled(progress, Phase::Settle)?;
        ticker.wait();
    }
    Ok(())
}

/// Returns whether any group on any replica still has an open transaction.
fn are_reserved(case: &Case) -> Result<bool, BenchError> {
    let filter = OpenFilter {
        before: u64::MAX.into(),
        limit: 1.into(),
        ..OpenFilter::default()
    };
    let (bytes, fill) = (size_of_val(&filter), |body: &mut [u8]| {
        body.copy_from_slice(filter.as_bytes())
    });
    for node in 0..case.target.nodes.len() {
        for group in 0..case.target.groups {
            let core = case.target.core_of(group);
            let mut control = Control::connect(case.target, node, core)?;
            if !read_locally(&mut control, group, GET_OPEN_TRANSACTIONS, bytes, fill)?.is_empty() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
