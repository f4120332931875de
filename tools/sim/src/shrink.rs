//! Shrinks a failing run to fewer faults, nodes, groups, clients, requests and seconds, as long as
//! it violates the same guarantee.
//!
//! - Faults are numbered, and each has its own random stream, so that omitting one fault does not
//!   change the others.
//! - The list of faults is reduced by delta debugging (Zeller, "Isolating failure-inducing input",
//!   2002), with a limit on the number of runs.

use std::mem::discriminant;

use crate::plan::Asked;
use crate::run::{self, Outcome};
use crate::setup::Setup;

const RUNS_MAX: u32 = 400;

/// The smallest failing run that was found.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The flags of the reduced run.
    pub setup: Setup,
    /// The configuration that those flags give.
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
    best: Setup,
    asked: Asked,
    outcome: Outcome,
}

/// Shrinks the run of a seed. Returns `None` if the flags are invalid or the run does not fail.
#[must_use]
pub fn shrink(seed: u64, setup: &Setup) -> Option<Shrunk> {
    let asked = setup.asked(seed).ok()?;
    let outcome = run::run(seed, &asked);
    outcome.broken.as_ref()?;
    let struck = outcome.numbers.drawn;
    let mut shrinker = Shrinker {
        seed,
        runs: 1,
        best: setup.clone(),
        asked,
        outcome,
    };
    shrinker.less_time();
    shrinker.fewer_faults(struck);
    shrinker.fewer_of_everything();
    shrinker.less_time();
    let left = shrinker.best.only_faults.clone().unwrap_or_default();
    shrinker.fewer_faults_among(left);
    Some(Shrunk {
        setup: shrinker.best,
        asked: shrinker.asked,
        outcome: shrinker.outcome,
        faults_before: struck,
        runs: shrinker.runs,
    })
}

impl Shrinker {
    /// Applies one change to the smallest failing configuration so far, runs it, and adopts the change
    /// if the run fails with the same kind of violation. Returns whether it did.
    fn takes(&mut self, change: impl FnOnce(&mut Setup)) -> bool {
        if self.runs >= RUNS_MAX {
            return false;
        }
        self.runs += 1;
        let mut candidate = self.best.clone();
        change(&mut candidate);
        let Ok(asked) = candidate.asked(self.seed) else {
            return false;
        };
        let outcome = run::run(self.seed, &asked);
        let is_same = match (&outcome.broken, &self.outcome.broken) {
            (Some(now), Some(before)) => discriminant(now) == discriminant(before),
            _ => false,
        };
        if is_same {
            (self.best, self.asked, self.outcome) = (candidate, asked, outcome);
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
        let topology = &self.asked.topology;
        let mut groups = topology.clusters[0].groups;
        if topology.sites.len() == 1 && topology.nodes() > 3 {
            self.takes(|it| it.topology = Some("three".to_owned()));
        }
        while groups > 1 && self.takes(|it| it.groups = Some(groups.div_ceil(2))) {
            groups = groups.div_ceil(2);
        }
        self.takes(|it| it.cores = Some(1));
        let mut clients = 4;
        while clients > 0 && self.takes(|it| it.clients = Some(clients)) {
            clients /= 2;
        }
        let mut requests = self.outcome.numbers.answered.max(1);
        while requests > 0 && self.takes(|it| it.requests = Some(requests)) {
            requests /= 2;
        }
    }

    /// Shortens the fault phase so that it ends just after the failure. Then halves it for as long as
    /// the run still fails.
    fn less_time(&mut self) {
        let minutes = |nanos: u64| Some(nanos as f64 / 60e9);
        let failed_at = self.outcome.numbers.simulated_ns;
        if failed_at < self.asked.faulty_ns {
            self.takes(|it| it.minutes = minutes(failed_at + 1_000_000));
        }
        let mut shorter = self.asked.faulty_ns / 2;
        while shorter > 1_000_000_000 && self.takes(|it| it.minutes = minutes(shorter)) {
            shorter /= 2;
        }
    }
}
