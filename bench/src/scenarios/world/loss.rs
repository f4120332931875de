//! The loss of one cluster in the world benchmark, and its recovery as docs/reference/disasters.md describes it.
//!
//! ```text
//! kill and erase ... restore under a new number -> change the map everywhere -> reconcile
//! ```

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::worker::check_stopped;
use crate::scenarios::world::bank::{Bank, Region, SEGMENT};
use crate::scenarios::world::load::transfers;
use crate::scenarios::world::page::WorldReport;
use crate::testbed::report_of;
use crate::throughput::backup_age::Watcher;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The number of the restored cluster. None of the original clusters has this number.
const SUCCESSOR: u64 = 1_000;
/// The id of the transfer that shows that the restored region takes local payments.
const PROBE: u128 = 1 << 100;
/// The time limit for the backup to include everything that happened before the load began.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The timings and results of a cluster's loss and recovery.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Loss {
    /// The name of the cluster that was lost.
    pub region: String,
    /// The seconds of lost writes, which is the gap between the restored time and the death of the
    /// cluster's nodes.
    pub lost_s: f64,
    /// The seconds from the start of the restore until the cluster served.
    pub serves_s: f64,
    /// The seconds from the start of the restore until the payments between regions were reconciled.
    pub reconciled_s: f64,
    /// The number of open payments that the reconciliation posted.
    pub posted: usize,
    /// The number of open payments that the reconciliation voided.
    pub voided: usize,
    /// The number of payments that the reconciliation booked to suspense accounts.
    pub in_suspense: usize,
    /// The index of the cluster.
    #[serde(skip)]
    pub(crate) at: usize,
    /// The time to which the cluster was restored, and the time at which its nodes were dead, in
    /// nanoseconds since the load began.
    #[serde(skip)]
    pub(crate) period: [u64; 2],
    /// The ids of the transfers that the reconciliation lists as parts of partial payments.
    #[serde(skip)]
    pub(crate) listed: BTreeSet<u128>,
}

/// The report of a run in which a cluster was lost.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct LossReport {
    /// The report that every run has.
    #[serde(flatten)]
    pub world: WorldReport,
    /// The loss and the recovery.
    pub loss: Loss,
}

impl Loss {
    /// Waits until a cluster's backup includes everything before `begin`, and then kills and erases the cluster.
    pub(crate) fn strike(
        bank: &Bank,
        at: usize,
        begin: u64,
        clock: Clock,
    ) -> Result<Self, BenchError> {
        let region = &bank.regions[at];
        let watcher = Watcher::start(&region.stores[0], clock)?;
        watcher.await_restore_point(begin, TIMEOUT, || check_stopped(&bank.stopped))?;
        let mut nodes = region.nodes();
        let all: Vec<usize> = nodes.running().collect();
        nodes.kill(&all)?;
        let killed = clock.now() - begin;
        region.is_gone.store(true, Ordering::Relaxed);
        all.into_iter().try_for_each(|node| nodes.wipe(node))?;
        Ok(Self {
            region: region.name.clone(),
            at,
            period: [0, killed],
            ..Self::default()
        })
    }

    /// Restores the cluster, gives all nodes the new map of regions, and reconciles the payments
    /// between regions.
    pub(crate) fn recover(
        &mut self,
        bank: &Bank,
        begin: u64,
        clock: Clock,
    ) -> Result<(), BenchError> {
        let (lost, began) = (&bank.regions[self.at], clock.now());
        let seconds = || (clock.now() - began) as f64 / 1e9;
        lost.nodes().target.cluster = SUCCESSOR;
        let times = (lost.nodes()).restore(&lost.stores[0].address(), None, &SEGMENT)?;
        self.period[0] = times[0].saturating_sub(clock.unix_ns(begin));
        self.lost_s = self.period[1].saturating_sub(self.period[0]) as f64 / 1e9;
        let old = lost.cluster;
        lost.successor.get_or_init(|| SUCCESSOR);
        bank.write_maps()?;
        restart(bank, lost)?;
        if !lost.decides {
            let customer = bank.register(self.at, 4 << 64)?;
            customer.create(&transfers(PROBE, lost, lost))?;
        }
        self.serves_s = seconds();
        let mut others = bank.regions.iter().filter(|other| other.cluster != old);
        others.try_for_each(|other| restart(bank, other))?;
        self.reconcile(bank)?;
        self.reconciled_s = seconds();
        Ok(())
    }

    /// Runs `quorate payments reconcile`, which must settle everything, and records what it lists.
    fn reconcile(&mut self, bank: &Bank) -> Result<(), BenchError> {
        let lost = &bank.regions[self.at];
        let mut command = lost.nodes().command();
        command
            .args(["payments", "reconcile", "--map"])
            .arg(bank.map_of(lost));
        for region in &bank.regions {
            let address = region.nodes().address(0);
            command.arg(format!("--region={}={address}", region.name));
        }
        let report = report_of(&mut command)?;
        for payment in report["payments"].as_array().into_iter().flatten() {
            match payment["outcome"].as_str() {
                Some("posted") => self.posted += 1,
                Some("voided") => self.voided += 1,
                _ => {
                    self.in_suspense += 1;
                    let transfers = payment["transfers"].as_array().into_iter().flatten();
                    let ids = transfers.filter_map(|one| one["id"].as_str()?.parse::<u128>().ok());
                    self.listed.extend(ids);
                }
            }
        }
        Ok(())
    }
}

/// Starts a cluster's nodes one after the other, each when the previous one answers.
fn restart(bank: &Bank, region: &Region) -> Result<(), BenchError> {
    for node in 0..region.sites.len() {
        if region.nodes().running().any(|running| running == node) {
            region.nodes().stop(&[node])?;
        }
        bank.start(region, node, &[])?;
        bank.await_answer(region, node)?;
    }
    Ok(())
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} lost its last {:.1} s; {:.1} s after the restore began it served, and after {:.1} s it was reconciled",
            self.region, self.lost_s, self.serves_s, self.reconciled_s
        )?;
        match (self.posted, self.voided, self.in_suspense) {
            (0, 0, 0) => writeln!(
                f,
                "the loss touched no payment between regions, so the run proves nothing about a reconciliation"
            ),
            (posted, voided, in_suspense) => writeln!(
                f,
                "of the payments that the loss touched, {posted} were posted, {voided} voided, and {in_suspense} are in suspense and listed"
            ),
        }
    }
}

impl fmt::Display for LossReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.world, self.loss)
    }
}

#[test]
fn a_loss_that_touched_no_payment_says_so() {
    let mut loss = Loss::default();
    assert!(loss.to_string().contains("proves nothing"));
    loss.voided = 1;
    assert!(!loss.to_string().contains("proves nothing"));
}
