//! The final verification of a run, which the report calls the proof.
//!
//! It checks that every replica has every acknowledged transfer exactly once, that money is
//! conserved, and that the replicas' state digests are equal.
//!
//! - Each replica is read separately, with local reads.
//! - Each transfer is generated again from the workload and compared field by field. The sums of the
//!   transfers that were found must match each account's balance, and the totals that the replica
//!   reports for the group.
//! - A transfer that got no reply may exist or not, but all replicas must agree.

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::progress::{Phase, Progress};
use crate::basics::ticker::Ticker;
use crate::basics::worker::check_cancelled;
use crate::generator::acks::{Due, Fate, StreamLog};
use crate::generator::chain_proof::{atomicity, await_ends};
use crate::generator::chains::ChainLog;
use crate::generator::inquiry::{Inquiry, NodeTally};
use crate::generator::setup::Observers;
use crate::generator::workload::{CHAIN_EVENTS, Workload};
use crate::measurement::across::Atomicity;
use crate::measurement::verdict::{Correctness, Finding};
use crate::nodes::access::Access;
use crate::nodes::status::GroupStatus;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

/// The interval at which the verification polls the replicas and its own threads, in nanoseconds.
const POLL_NS: u64 = 10_000_000;
const FINDINGS_MAX: usize = 50;

/// The inputs of the verification: the cluster, the workload, and the outcomes that the clients
/// saw.
pub(crate) struct Case<'a> {
    pub(crate) target: Access<'a>,
    pub(crate) workload: &'a Workload,
    pub(crate) logs: &'a [StreamLog],
    pub(crate) clock: Clock,
    pub(crate) limit: Duration,
}

/// Verifies a run, including its cross-group chains. Failed checks are part of the result; an error
/// means that a replica did not answer.
pub(crate) fn prove(
    case: &Case,
    chains: &[ChainLog],
    observers: &mut Observers,
    progress: &mut dyn Progress,
) -> Result<(Correctness, Atomicity), BenchError> {
    let began = case.clock.now();
    progress.begin(Phase::Settle, 0);
    await_ends(case, chains, progress)?;
    let mut findings = level(case, observers, progress)?;
    let replica_digests_equal = Some(findings.is_empty());
    let tallies = inquire(case, chains, progress)?;
    let mut correctness = Correctness {
        conservation: tallies.iter().all(|tally| tally.conserved),
        duplicates: Some(tallies.iter().map(|tally| tally.duplicates).sum()),
        replica_digests_equal,
        checker: "each transfer looked up on each replica, each balance recomputed",
        replicas_checked: u32::try_from(tallies.len()).expect("few replicas"),
        ..Correctness::default()
    };
    for log in case.logs {
        let totals = log.totals(case.workload.batch());
        correctness.verified += totals.acknowledged;
        correctness.in_doubt += totals.in_doubt;
    }
    let chains = atomicity(chains, &tallies);
    correctness.verified += chains.verified * CHAIN_EVENTS as u64;
    correctness.in_doubt += chains.in_doubt * CHAIN_EVENTS as u64;
    for tally in &tallies {
        correctness.lost_acks += tally.lost;
        correctness.altered += tally.altered;
        correctness.refused_but_present += tally.refused_but_present;
    }
    let doubtful = compare_doubtful(case, &tallies, &mut findings);
    correctness.in_doubt_applied = doubtful.applied + chains.in_doubt_applied * CHAIN_EVENTS as u64;
    correctness.in_doubt_split = Some(doubtful.split);
    for tally in tallies {
        findings.extend(tally.findings);
    }
    findings.truncate(FINDINGS_MAX);
    correctness.findings = findings;
    correctness.took_ms = (case.clock.now() - began) / 1_000_000;
    Ok((correctness, chains))
}

/// Waits until all replicas of each group have applied the same index, and returns a finding for
/// each digest that differs. After the timeout it returns the replicas that lag instead.
fn level(
    case: &Case,
    observers: &mut Observers,
    progress: &mut dyn Progress,
) -> Result<Vec<Finding>, BenchError> {
    let deadline = case.clock.now().saturating_add(nanos(case.limit));
    let ticker = Ticker::every(POLL_NS)?;
    loop {
        check_cancelled(progress, Phase::Settle)?;
        let mut replicas: BTreeMap<u32, Vec<(u32, GroupStatus)>> = BTreeMap::new();
        for (position, node) in case.target.nodes.iter().enumerate() {
            for status in observers.statuses(position)? {
                for (group, status) in status.groups {
                    replicas.entry(group).or_default().push((node.id, status));
                }
            }
        }
        let behind: Vec<Finding> = replicas
            .iter()
            .flat_map(|(&group, all)| behind(group, all))
            .collect();
        if behind.is_empty() {
            return Ok(replicas
                .iter()
                .flat_map(|(&group, all)| differing(group, all))
                .collect());
        }
        if case.clock.now() > deadline {
            return Ok(behind);
        }
        ticker.wait();
    }
}

fn behind(group: u32, replicas: &[(u32, GroupStatus)]) -> Vec<Finding> {
    let furthest = replicas
        .iter()
        .map(|(_, status)| status.commit.max(status.applied))
        .max();
    let wanted = furthest.unwrap_or(0);
    let late = replicas
        .iter()
        .filter(|(_, status)| status.applied < wanted);
    late.map(|&(node, ref status)| Finding::Behind {
        node,
        group,
        applied: status.applied,
        wanted,
    })
    .collect()
}

fn differing(group: u32, replicas: &[(u32, GroupStatus)]) -> Vec<Finding> {
    let Some((_, first)) = replicas.first() else {
        return Vec::new();
    };
    let other = replicas
        .iter()
        .filter(|(_, status)| status.digest != first.digest);
    other
        .map(|&(node, ref status)| Finding::Digest {
            node,
            group,
            index: status.applied,
        })
        .collect()
}

/// Verifies all replicas in parallel, each on its own thread.
fn inquire(
    case: &Case,
    chains: &[ChainLog],
    progress: &mut dyn Progress,
) -> Result<Vec<NodeTally>, BenchError> {
    let each: u64 = case
        .logs
        .iter()
        .map(|log| log.batches().count() as u64)
        .sum();
    let total = each * u64::from(case.workload.batch()) * case.target.nodes.len() as u64;
    progress.begin(Phase::Proof, total);
    let (looked_up, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let ticker = Ticker::every(POLL_NS)?;
    std::thread::scope(|scope| {
        let spawn_inquiry = |node| {
            let inquiry = Inquiry {
                target: case.target,
                workload: case.workload,
                logs: case.logs,
                chains,
                node,
            };
            let (looked_up, stop) = (&looked_up, &stop);
            std::thread::Builder::new()
                .name("bench-proof".to_owned())
                .spawn_scoped(scope, move || inquiry.run(looked_up, stop))
                .map_err(BenchError::io("starting a thread"))
        };
        let threads: Vec<_> = (0..case.target.nodes.len())
            .map(spawn_inquiry)
            .collect::<Result<_, _>>()?;
        while !threads.iter().all(ScopedJoinHandle::is_finished) {
            if progress.cancelled() {
                stop.store(true, Ordering::Relaxed);
            }
            progress.advance(looked_up.load(Ordering::Relaxed), 0);
            ticker.wait();
        }
        let died = |_| BenchError::Thread { thread: "proof" };
        threads
            .into_iter()
            .map(|thread| thread.join().map_err(died)?)
            .collect()
    })
}

/// Counts the unanswered transfers that the first replica has, and those on which the replicas disagree.
#[derive(Default)]
struct Doubtful {
    applied: u64,
    split: u64,
}

/// Checks that all replicas agree on each unanswered transfer. Their tallies list these transfers
/// in the same order.
fn compare_doubtful(case: &Case, tallies: &[NodeTally], findings: &mut Vec<Finding>) -> Doubtful {
    let mut doubtful = Doubtful::default();
    let mut next_indexes = vec![0usize; case.target.groups as usize];
    for log in case.logs {
        let group = log.group();
        for (key, _) in log.batches().filter(|(_, fate)| *fate == Fate::InDoubt) {
            for position in 0..case.workload.batch() {
                debug_assert_eq!(log.due(key, Fate::InDoubt, position), Due::Either);
                let index = next_indexes[group as usize];
                next_indexes[group as usize] += 1;
                let mut found = tallies
                    .iter()
                    .map(|tally| tally.doubtful[group as usize][index]);
                let first = found.next().unwrap_or(false);
                doubtful.applied += u64::from(first);
                if found.any(|other| other != first) {
                    doubtful.split += 1;
                    let (stream, sequence) = (key.stream, key.sequence);
                    findings.push(Finding::InDoubtSplit {
                        group,
                        stream,
                        sequence,
                    });
                }
            }
        }
    }
    doubtful
}
