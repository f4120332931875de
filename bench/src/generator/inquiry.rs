//! Verifies one replica, by looking up every transfer and account and comparing it with the
//! workload.
//!
//! - It sends one lookup at a time, with at most a full batch of ids. The results come in the order
//!   of the ids.
//! - Transfers are looked up in the order of their creation, which lets a replica find most of them
//!   without using its indexes. A few ids are swapped, so that the indexes over the whole history are
//!   tested too.

use crate::basics::error::{BenchError, ProtocolFault};
use crate::basics::options::BATCH_MAX;
use crate::basics::progress::Phase;
use crate::basics::ticker::Ticker;
use crate::generator::acks::{Due, StreamLog};
use crate::generator::chain_proof::Held;
use crate::generator::chains::ChainLog;
use crate::generator::workload::{BatchKey, ID_SIZE, Move, RECORD_SIZE, Workload, account_id};
use crate::measurement::verdict::Finding;
use crate::nodes::access::Access;
use crate::nodes::control::{Control, RequestKind};
use ledger::audit::Audit;
use ledger::id_index::id_hash;
use ledger::instruction::operation::{AUDIT, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS};
use net::request::{Consistency, Status};
use std::iter::Peekable;
use std::mem::discriminant;
use std::slice::Iter;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

/// The largest number of findings of one kind that are kept for a replica.
const FINDINGS_MAX: usize = 3;
/// One pair of ids is swapped per this many ids.
///
/// Each swap makes the replica search its indexes three times, which gives about fifty searches per
/// chapter (a file of past transfers). A search waits for the disk if the chapter has left memory.
const SWAP_EVERY: usize = 4_096;
/// The pause before a request to a busy replica is retried, in nanoseconds. The next constant limits the attempts.
const RETRY_NS: u64 = 5_000_000;
const RETRIES_MAX: u32 = 2_000;

/// The transfers and accounts to look up at one replica.
pub(crate) struct Inquiry<'a> {
    pub(crate) target: Access<'a>,
    pub(crate) workload: &'a Workload,
    pub(crate) logs: &'a [StreamLog],
    pub(crate) chains: &'a [ChainLog],
    /// The index of the node.
    pub(crate) node: usize,
}

/// The differences between the contents of one replica and the expected contents.
#[derive(Debug, Default)]
pub(crate) struct NodeTally {
    pub(crate) lost: u64,
    pub(crate) altered: u64,
    pub(crate) refused_but_present: u64,
    pub(crate) duplicates: u64,
    pub(crate) conserved: bool,
    /// For each group, one flag per transfer in doubt, which is true if this replica has the
    /// transfer.
    pub(crate) doubtful: Vec<Vec<bool>>,
    pub(crate) held: Held,
    /// The number of chains of which this replica has one transfer without the other.
    pub(crate) halves: u64,
    pub(crate) findings: Vec<Finding>,
}

struct Expected {
    key: BatchKey,
    position: u32,
    due: Due,
}

/// The totals of the transfers that were found in a group.
pub(crate) struct Sums {
    found: u64,
    /// The sum of the hashes of the transfers' ids, computed in the same way as in the ledger's audit.
    ids: u128,
    /// The debits and credits of each account.
    balances: Vec<(u128, u128)>,
}

impl Inquiry<'_> {
    /// Verifies all groups of the replica. It counts the transfers that it has looked up in
    /// `looked_up`, and returns an error early if `stop` is set.
    pub(crate) fn run(
        &self,
        looked_up: &AtomicU64,
        stop: &AtomicBool,
    ) -> Result<NodeTally, BenchError> {
        let mut tally = NodeTally {
            conserved: true,
            ..NodeTally::default()
        };
        let mut controls: Vec<Control> = (0..self.target.cores)
            .map(|core| Control::connect(self.target, self.node, core))
            .collect::<Result<_, _>>()?;
        for group in 0..self.target.groups {
            let control = &mut controls[self.target.core_of(group) as usize];
            tally.doubtful.push(Vec::new());
            let mut sums = self.transfers(group, control, &mut tally, looked_up, stop)?;
            self.chains(group, control, &mut sums, &mut tally)?;
            self.accounts(group, control, &sums, &mut tally)?;
            self.audit(group, control, &sums, &mut tally)?;
        }
        self.judge_chains(self.target.nodes[self.node].id, &mut tally);
        Ok(tally)
    }

    fn transfers(
        &self,
        group: u32,
        control: &mut Control,
        tally: &mut NodeTally,
        looked_up: &AtomicU64,
        stop: &AtomicBool,
    ) -> Result<Sums, BenchError> {
        let mut sums = Sums {
            found: 0,
            ids: 0,
            balances: vec![(0, 0); self.workload.accounts() as usize],
        };
        let mut expected = Vec::with_capacity(BATCH_MAX as usize);
        let of_group = |log: &&StreamLog| log.group() == group;
        for log in self.logs.iter().filter(of_group) {
            for (key, fate) in log.batches() {
                for position in 0..self.workload.batch() {
                    expected.push(Expected {
                        key,
                        position,
                        due: log.due(key, fate, position),
                    });
                    if expected.len() == BATCH_MAX as usize {
                        self.look_up(group, control, &mut expected, &mut sums, tally)?;
                        looked_up.fetch_add(u64::from(BATCH_MAX), Ordering::Relaxed);
                        if stop.load(Ordering::Relaxed) {
                            return Err(BenchError::Cancelled {
                                during: Phase::Proof,
                            });
                        }
                    }
                }
            }
        }
        self.look_up(group, control, &mut expected, &mut sums, tally)?;
        Ok(sums)
    }

    /// Looks up and checks the transfers in `expected`, and empties that list.
    fn look_up(
        &self,
        group: u32,
        control: &mut Control,
        expected: &mut Vec<Expected>,
        sums: &mut Sums,
        tally: &mut NodeTally,
    ) -> Result<(), BenchError> {
        if expected.is_empty() {
            return Ok(());
        }
        swap_some(expected);
        let fill = |ids: &mut [u8]| {
            for (id, expected) in ids.as_chunks_mut::<ID_SIZE>().0.iter_mut().zip(&*expected) {
                *id = self
                    .workload
                    .transfer_id(expected.key, expected.position)
                    .to_le_bytes();
            }
        };
        let node = control.node();
        let records = read_locally(
            control,
            group,
            LOOKUP_TRANSFERS,
            expected.len() * ID_SIZE,
            fill,
        )?;
        let mut records = records_of::<[u8; RECORD_SIZE]>(node, records)?;
        for expected in expected.drain(..) {
            let id = self.workload.transfer_id(expected.key, expected.position);
            let record = records.next_if(|record| record[..ID_SIZE] == id.to_le_bytes());
            self.judge(group, node, &expected, record, sums, tally);
        }
        match records.len() {
            0 => Ok(()),
            // The reply has records that were not requested, or that are out of order.
            left => {
                let fault = ProtocolFault::Length {
                    found: left * RECORD_SIZE,
                    wanted: 0,
                };
                Err(BenchError::Protocol { node, fault })
            }
        }
    }

    fn judge(
        &self,
        group: u32,
        node: u32,
        expected: &Expected,
        record: Option<&[u8; RECORD_SIZE]>,
        sums: &mut Sums,
        tally: &mut NodeTally,
    ) {
        let id = || {
            format!(
                "{:032x}",
                self.workload.transfer_id(expected.key, expected.position)
            )
        };
        if expected.due == Due::Either {
            tally.doubtful[group as usize].push(record.is_some());
        }
        let Some(record) = record else {
            if expected.due == Due::Present {
                tally.lost += 1;
                tally.find(Finding::Lost {
                    node,
                    group,
                    id: id(),
                });
            }
            return;
        };
        let moved = self.workload.transfer(expected.key, expected.position);
        sums.count(self.workload.transfer_id(expected.key, expected.position));
        sums.moves(moved);
        if !self.workload.is_stored_as(group, moved, record) {
            tally.altered += 1;
            tally.find(Finding::Altered {
                node,
                group,
                id: id(),
            });
        }
        if expected.due == Due::Absent {
            tally.refused_but_present += 1;
            tally.find(Finding::RefusedButPresent {
                node,
                group,
                id: id(),
            });
        }
    }

    /// Compares each account's balance with the sum of its transfers.
    fn accounts(
        &self,
        group: u32,
        control: &mut Control,
        sums: &Sums,
        tally: &mut NodeTally,
    ) -> Result<(), BenchError> {
        let node = control.node();
        for (from, part) in (0u32..)
            .step_by(BATCH_MAX as usize)
            .zip(sums.balances.chunks(BATCH_MAX as usize))
        {
            let fill = |ids: &mut [u8]| {
                for (number, id) in (from..).zip(ids.as_chunks_mut::<ID_SIZE>().0) {
                    *id = account_id(group, number).to_le_bytes();
                }
            };
            let records =
                read_locally(control, group, LOOKUP_ACCOUNTS, part.len() * ID_SIZE, fill)?;
            let mut records = records_of::<[u8; RECORD_SIZE]>(node, records)?;
            for (account, &(debits, credits)) in (from..).zip(part) {
                let id = account_id(group, account).to_le_bytes();
                let record = records.next_if(|record| record[..ID_SIZE] == id);
                if !record.is_some_and(|record| has_balance(record, debits, credits)) {
                    tally.conserved = false;
                    tally.find(Finding::Balance {
                        node,
                        group,
                        account,
                    });
                }
            }
        }
        Ok(())
    }

    /// Checks the transfer count and the sums that the replica reports for a group. They must match the
    /// transfers that the lookups found.
    fn audit(
        &self,
        group: u32,
        control: &mut Control,
        sums: &Sums,
        tally: &mut NodeTally,
    ) -> Result<(), BenchError> {
        let node = control.node();
        let answer = read_locally(control, group, AUDIT, 0, |_| {})?;
        let (found, wanted) = (answer.len(), size_of::<Audit>());
        let fault = BenchError::Protocol {
            node,
            fault: ProtocolFault::Length { found, wanted },
        };
        let audit = Audit::read_from_bytes(answer).map_err(|_| fault)?;
        let counted = audit.transfers.get();
        if counted != sums.found {
            tally.duplicates += counted.saturating_sub(sums.found);
            tally.find(Finding::Count {
                node,
                group,
                counted,
                found: sums.found,
            });
        } else if audit.transfer_id_sum.get() != sums.ids {
            tally.find(Finding::Ids { node, group });
        }
        let moved = sums
            .balances
            .iter()
            .fold(0u128, |sum, (debits, _)| sum.wrapping_add(*debits));
        let (debits, credits) = (audit.debits_posted.get(), audit.credits_posted.get());
        if !audit.conserves() || debits != moved || credits != moved {
            tally.conserved = false;
            let (debits, credits) = (debits.to_string(), credits.to_string());
            tally.find(Finding::Unbalanced {
                node,
                group,
                debits,
                credits,
            });
        }
        Ok(())
    }
}

impl NodeTally {
    pub(crate) fn find(&mut self, finding: Finding) {
        let same = |other: &&Finding| discriminant(*other) == discriminant(&finding);
        if self.findings.iter().filter(same).count() < FINDINGS_MAX {
            self.findings.push(finding);
        }
    }
}

impl Sums {
    pub(crate) fn count(&mut self, id: u128) {
        self.found += 1;
        self.ids = self.ids.wrapping_add(id_hash(id).into());
    }

    /// Adds the amount of a transfer to the balances of its two accounts.
    pub(crate) fn moves(&mut self, moved: Move) {
        self.balances[moved.debit as usize].0 += u128::from(moved.amount);
        self.balances[moved.credit as usize].1 += u128::from(moved.amount);
    }
}

/// Swaps some pairs of adjacent transfers. Transfers in doubt keep their relative order, because the
/// replicas' results for them are compared by position.
fn swap_some(expected: &mut [Expected]) {
    for some in expected.chunks_mut(SWAP_EVERY) {
        if let [.., one, other] = some
            && one.due == Due::Present
        {
            std::mem::swap(one, other);
        }
    }
}

/// Sends a local read to this replica and returns the reply's body. It retries while the replica is
/// busy.
pub(crate) fn read_locally(
    control: &mut Control,
    group: u32,
    operation: u8,
    bulk: usize,
    fill: impl Fn(&mut [u8]),
) -> Result<&[u8], BenchError> {
    let request = RequestKind {
        group,
        operation,
        consistency: Consistency::Local,
    };
    let (ticker, node, what) = (Ticker::every(RETRY_NS)?, control.node(), "a local read");
    let refused = |status| BenchError::Refused { node, what, status };
    for _ in 0..RETRIES_MAX {
        let reply = control.request(request, bulk, &fill)?;
        match reply.status {
            Status::Ok => return Ok(control.records()),
            Status::Busy | Status::Unavailable => {
                ticker.wait();
            }
            status => return Err(refused(status)),
        }
    }
    Err(refused(Status::Busy))
}

/// Iterates over the records in the body of a reply from the node with this id.
pub(crate) fn records_of<T: FromBytes + Immutable + KnownLayout + Unaligned>(
    node: u32,
    records: &[u8],
) -> Result<Peekable<Iter<'_, T>>, BenchError> {
    let (found, wanted) = (records.len(), records.len() / RECORD_SIZE * RECORD_SIZE);
    let fault = ProtocolFault::Length { found, wanted };
    let all = <[T]>::ref_from_bytes(records).map_err(|_| BenchError::Protocol { node, fault })?;
    Ok(all.iter().peekable())
}

/// Returns whether an account has these posted debits and credits, and no pending amounts.
fn has_balance(record: &[u8; RECORD_SIZE], debits: u128, credits: u128) -> bool {
    let amount =
        |at: usize| u128::from_le_bytes(*record[at..].first_chunk().expect("inside the record"));
    [amount(16), amount(32), amount(48), amount(64)] == [0, debits, 0, credits]
}

#[test]
fn some_ids_are_out_of_order_but_none_that_are_in_doubt() {
    let displaced = |due| {
        let key = BatchKey {
            stream: 0,
            sequence: 0,
        };
        let mut all = Vec::from_iter((0..4 * SWAP_EVERY as u32).map(|position| Expected {
            key,
            position,
            due,
        }));
        swap_some(&mut all);
        let places = (0..).zip(all);
        places.filter(|(place, one)| one.position != *place).count()
    };
    assert_eq!([Due::Present, Due::Either].map(displaced), [8, 0]);
}
