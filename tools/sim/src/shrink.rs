//! Shrinks a failing run to fewer faults, nodes, groups, clients, requests and seconds, as long as
//! it violates the same guarantee.
//!
//! - Faults are numbered, and each has its own random stream, so that leaving one out changes no
//!   other.
//! - The list of faults is reduced by delta debugging (Zeller, "Isolating failure-inducing input",
//!   2002), with a limit on the number of runs.

use std::mem::discriminant;

use crate::plan::Asked;
use crate::run::{self, Outcome};
use crate::topology::Topology;

const RUNS_MAX: u32 = 400;

/// The smallest failing run that was found.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The configuration of the reduced run.
    pub asked: Asked,
    /// The outcome of the reduced run.
    pub outcome: Outcome,
    /// The number of faults in the original run.
    pub faults_before: u64,
    /// The number of runs that were tried.
    pub runs: u32,
}

struct Shrinker {
    seed: u64,
    runs: u32,
    best: Asked,
    outcome: Outcome,
}

/// Shrinks the run of a seed. Returns `None` if the run does not fail.
#[must_use]
pub fn shrink(seed: u64, options: &Asked) -> Option<Shrunk> {
    let outcome = run::run(seed, options);
    outcome.broken.as_ref()?;
    let struck = outcome.numbers.drawn;
    let mut shrinker = Shrinker {
        seed,
        runs: 1,
        best: options.clone(),
        outcome,
    };
    shrinker.less_time();
    shrinker.fewer_faults(struck);
    shrinker.fewer_of_everything();
    shrinker.less_time();
    let left = shrinker.best.only_faults.clone().unwrap_or_default();
    shrinker.fewer_faults_among(left);
    Some(Shrunk {
        asked: shrinker.best,
        outcome: shrinker.outcome,
        faults_before: struck,
        runs: shrinker.runs,
    })
}

impl Shrinker {
    /// Runs the best configuration with one change, and adopts the change if the run fails with the
    /// same kind of violation. Returns whether it did.
    fn takes(&mut self, change: impl FnOnce(&mut Asked)) -> bool {
        if self.runs >= RUNS_MAX {
            return false;
        }
        self.runs += 1;
        let mut candidate = self.best.clone();
        change(&mut candidate);
        let outcome = run::run(self.seed, &candidate);
        let is_same = match (&outcome.broken, &self.outcome.broken) {
            (Some(now), Some(before)) => discriminant(now) == discriminant(before),
            _ => false,
        };
        if is_same {
            self.best = candidate;
            self.outcome = outcome;
        }
        is_same
    }

    fn fewer_faults(&mut self, struck: u64) {
        let all: Vec<u64> = (0..struck).collect();
        if !self.takes(|it| it.only_faults = Some(Vec::new())) {
            self.fewer_faults_among(all);
        }
    }

    fn fewer_faults_among(&mut self, mut left: Vec<u64>) {
        let mut parts = 2;
        while left.len() >= 2 || left.len() == 1 && parts == 2 {
            let size = left.len().div_ceil(parts).max(1);
            let mut found = None;
            for from in (0..left.len()).step_by(size) {
                let mut without = left.clone();
                without.drain(from..(from + size).min(left.len()));
                if self.takes(|it| it.only_faults = Some(without.clone())) {
                    found = Some(without);
                    break;
                }
            }
            match found {
                Some(without) => {
                    left = without;
                    parts = parts.saturating_sub(1).max(2);
                }
                None if size == 1 => return,
                None => parts = (parts * 2).min(left.len()),
            }
        }
    }

    fn fewer_of_everything(&mut self) {
        let is_one_site = |options: &Asked| options.topology.sites.len() == 1;
        let clusters = self.best.topology.clusters.clone();
        if is_one_site(&self.best) && clusters[0].sites.len() > 3 {
            let topology = Topology::one_site("three", 3, clusters[0].groups);
            self.takes(|it| it.topology = topology);
        }
        loop {
            let mut candidate = self.best.clone();
            for cluster in &mut candidate.topology.clusters {
                cluster.groups = cluster.groups.div_ceil(2);
            }
            if candidate.topology.clusters[0].groups == self.best.topology.clusters[0].groups
                || !self.takes(|it| *it = candidate)
            {
                break;
            }
        }
        self.takes(|it| it.cores = Some(1));
        let mut clients = 4;
        while clients > 0 && self.takes(|it| it.clients = Some(clients)) {
            clients /= 2;
        }
        let mut requests = self.outcome.numbers.answered.max(1);
        while requests > 0 && self.takes(|it| it.requests_max = Some(requests)) {
            requests /= 2;
        }
    }

    /// Cuts the fault phase off after the failure, and then halves it while the run still fails.
    fn less_time(&mut self) {
        let failed_at = self.outcome.numbers.simulated_ns;
        if failed_at < self.best.faulty_ns {
            self.takes(|it| it.faulty_ns = failed_at + 1_000_000);
        }
        let mut shorter = self.best.faulty_ns / 2;
        while shorter > 1_000_000_000 && self.takes(|it| it.faulty_ns = shorter) {
            shorter /= 2;
        }
    }
}
