//! The report of a drill, which is printed as text or as JSON.

use crate::basics::text::grouped;
use crate::driver::history::{Outcome, Record};
use crate::driver::script::Script;
use crate::measurement::report::SCHEMA_VERSION;
use crate::throughput::backup_age::BackupAge;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// The recovery point objective and the recovery time objective of a drill.
#[derive(Clone, Copy, Debug)]
pub struct Targets {
    loss: Duration,
    recovery: Duration,
}

impl Targets {
    /// Creates the targets. `loss` is the longest period of writes that a disaster may lose, and
    /// `recovery` is the time within which the restored cluster must serve.
    #[must_use]
    pub fn new(loss: Duration, recovery: Duration) -> Self {
        Self { loss, recovery }
    }

    fn missed(self, lost: Duration, serves_s: f64) -> Vec<String> {
        let Self { loss, recovery } = self;
        let missed = [
            (lost > loss).then(|| format!("more than {loss:?} were lost")),
            (serves_s > recovery.as_secs_f64())
                .then(|| format!("the recovery took more than {recovery:?}")),
        ];
        missed.into_iter().flatten().collect()
    }
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Restored {
    /// The restored time, in nanoseconds since the Unix epoch.
    pub(super) time: u64,
    pub(super) nodes: u32,
    pub(super) cores: u32,
    /// The seconds until `quorate backup restore` had ended on all nodes.
    pub(super) restore_s: f64,
    /// The seconds from the start of the restore until every group had acknowledged a new transfer.
    pub(super) serves_s: f64,
    pub(super) transfers: u64,
    pub(super) chains: u64,
    /// The number of acknowledged transfers that are later than the restored time.
    pub(super) transfers_after: u64,
    pub(super) faults: Vec<String>,
}

/// The result of a drill.
#[derive(Clone, Debug, Serialize)]
pub struct DrillReport {
    schema_version: u32,
    offered_per_s: f64,
    duration_s: f64,
    /// The numbers of acknowledged transfers and chains.
    transfers: u64,
    chains: u64,
    /// The numbers of requests that were refused, and that got no answer.
    refused: usize,
    in_doubt: usize,
    backup: BackupAge,
    /// The disturbances during the load.
    pub(super) events: Vec<String>,
    /// The data loss of an erased cluster: the seconds between the oldest lost transfer and the death
    /// of the nodes.
    lost_s: Option<f64>,
    pub(super) restores: Vec<Restored>,
    /// The recovery objectives that were missed.
    missed: Vec<String>,
    /// The errors that were found in the cluster that got the load.
    pub(super) faults: Vec<String>,
}

impl DrillReport {
    pub(super) fn new(offered_per_s: f64, duration_s: f64, backup: BackupAge) -> Self {
        Self {
            schema_version: SCHEMA_VERSION,
            offered_per_s,
            duration_s,
            transfers: 0,
            chains: 0,
            refused: 0,
            in_doubt: 0,
            backup,
            events: Vec::new(),
            lost_s: None,
            restores: Vec::new(),
            missed: Vec::new(),
            faults: Vec::new(),
        }
    }

    pub(super) fn count(&mut self, script: &Script, sent: &[Record]) {
        for one in sent {
            match one.outcome {
                Outcome::Created(_) | Outcome::Existed(_) => {
                    self.transfers += script.len(one.number);
                    self.chains += u64::from(script.is_chain(one.number));
                }
                Outcome::Refused => self.refused += 1,
                Outcome::InDoubt => self.in_doubt += 1,
            }
        }
    }

    /// Compares the recovery of an erased cluster with its targets.
    pub(super) fn judge(&mut self, lost: Duration, restored: &Restored, targets: Targets) {
        self.lost_s = Some(lost.as_secs_f64());
        self.missed = targets.missed(lost, restored.serves_s);
        if restored.chains == 0 {
            let fault = "the restored cluster has no chain, so nothing is proven";
            self.faults.push(fault.to_owned());
        }
    }

    fn all_faults(&self) -> Vec<String> {
        let mut faults = self.faults.clone();
        for Restored {
            time, faults: own, ..
        } in &self.restores
        {
            faults.extend(own.iter().map(|fault| format!("at {time}, {fault}")));
        }
        faults
    }

    /// Returns whether every cluster had the right history, and no target was missed.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.missed.is_empty() && self.all_faults().is_empty()
    }
}

impl fmt::Display for DrillReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = grouped((self.transfers as f64 / self.duration_s) as u64);
        let (offered, seconds) = (grouped(self.offered_per_s as u64), self.duration_s);
        let (chains, refused, in_doubt) = (grouped(self.chains), self.refused, self.in_doubt);
        writeln!(
            f,
            "load     {rate} transfers/s of {offered} offered, for {seconds:.1} s"
        )?;
        writeln!(
            f,
            "         {chains} chains; {refused} requests refused, {in_doubt} unanswered"
        )?;
        for event in &self.events {
            writeln!(f, "         {event}")?;
        }
        writeln!(f, "backup   {}\n", self.backup)?;
        writeln!(
            f,
            "      restored time  nodes  cores   transfers   chains       later  restored  serves"
        )?;
        for one in &self.restores {
            let [transfers, chains, later] =
                [one.transfers, one.chains, one.transfers_after].map(grouped);
            writeln!(
                f,
                "{:>19} {:>6} {:>6} {transfers:>11} {chains:>8} {later:>11} {:>7.1} s {:>5.1} s",
                one.time, one.nodes, one.cores, one.restore_s, one.serves_s
            )?;
        }
        writeln!(f)?;
        if let (Some(lost_s), Some(restored)) = (self.lost_s, self.restores.first()) {
            let lost = grouped(restored.transfers_after);
            writeln!(
                f,
                "lost     the last {lost_s:.1} s, with {lost} acknowledged transfers"
            )?;
            writeln!(f, "serves   after {:.1} s", restored.serves_s)?;
        }
        for missed in &self.missed {
            writeln!(f, "target   MISSED: {missed}")?;
        }
        match &self.all_faults()[..] {
            [] => writeln!(
                f,
                "proof    passed: exactly the history up to the time, whole chains, equal sums"
            ),
            faults => writeln!(f, "proof    FAILED: {}", faults.join("; ")),
        }
    }
}

#[test]
fn each_target_is_missed_only_beyond_its_limit() {
    let targets = Targets::new(Duration::from_secs(5), Duration::from_secs(60));
    let missed = |lost_ms, serves_s| targets.missed(Duration::from_millis(lost_ms), serves_s);
    assert!(missed(5_000, 60.0).is_empty());
    assert_eq!(missed(5_001, 60.0), ["more than 5s were lost"]);
    assert_eq!(missed(0, 60.1), ["the recovery took more than 60s"]);
}
