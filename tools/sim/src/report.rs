//! Formats the results of runs as text or JSON.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde_json::{Value, json};

use crate::coverage::Coverage;
use crate::faults::Kind;
use crate::run::Outcome;

/// The text report shows the last events of at most this many failed runs.
const STORIES_MAX: usize = 3;

/// The results of all runs of one invocation.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of runs that passed all checks.
    pub passed: u64,
    /// The number of passed runs that were repeated and gave the same trace.
    pub twice: u64,
    /// The runs that failed a check, each with the command that repeats it.
    pub failed: Vec<(Outcome, String)>,
    /// Sums over all runs.
    pub sums: Sums,
    /// The latest run that passed. Its details are of interest if it was the only run.
    pub only: Option<Outcome>,
    /// The merged coverage of all runs.
    pub coverage: Coverage,
    /// The kinds of faults that were allowed.
    pub kinds: Vec<Kind>,
}

/// Sums over runs.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct Sums {
    /// Simulated nanoseconds.
    pub simulated_ns: u64,
    /// The number of requests that were answered.
    pub answered: u64,
    /// The number of entries that were applied, summed over all replicas.
    pub applied: u64,
    /// The number of sealed entries that were compared with the applied log.
    pub sealed: u64,
    /// The number of files that were read back from the object store.
    pub read_back: u64,
    /// The number of turns of all cores.
    pub turns: u64,
    /// The number of elections that were won.
    pub elections: u64,
    /// The number of completed membership changes.
    pub redrawn: u64,
    /// The number of requests that were checked, including refused and unknown ones.
    pub checked: u64,
    /// The memory of the process that came closest to its budget: its use in permille of the budget,
    /// its use in bytes, and the budget.
    pub memory_max: (u64, u64, u64),
    /// The longest recovery, in nanoseconds.
    pub recovered_ns_max: u64,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
}

impl Report {
    /// Creates an empty report on runs that may have these kinds of fault.
    #[must_use]
    pub fn new(kinds: &[Kind]) -> Self {
        Self {
            kinds: kinds.to_vec(),
            ..Self::default()
        }
    }

    /// Adds the outcome of the run that `command` repeats.
    pub fn take(&mut self, outcome: Outcome, command: String) {
        let numbers = &outcome.numbers;
        self.sums.simulated_ns += numbers.simulated_ns;
        self.sums.answered += numbers.answered;
        self.sums.checked += numbers.answered + numbers.refused + numbers.unknown;
        self.coverage.join(&outcome.coverage);
        self.sums.applied += numbers.applied;
        self.sums.sealed += numbers.sealed;
        self.sums.read_back += numbers.read_back;
        self.sums.turns += numbers.turns;
        self.sums.elections += numbers.elections;
        self.sums.redrawn += numbers.redrawn;
        self.sums.recovered_ns_max = self.sums.recovered_ns_max.max(numbers.recovered_ns);
        let memory = (
            numbers.memory_permille,
            numbers.memory_bytes,
            numbers.budget_bytes,
        );
        self.sums.memory_max = self.sums.memory_max.max(memory);
        for (kind, count) in &numbers.faults {
            *self.sums.faults.entry(kind).or_default() += count;
        }
        if outcome.broken.is_some() {
            self.failed.push((outcome, command));
        } else {
            self.passed += 1;
            self.only = Some(outcome);
        }
    }

    /// Formats the report as text.
    #[must_use]
    pub fn text(&self, elapsed_ns: u64, lists_pairs: bool) -> String {
        let mut out = String::new();
        for (outcome, command) in self.failed.iter().take(STORIES_MAX) {
            out.push_str(&failure(outcome, command));
        }
        for (outcome, command) in self.failed.iter().skip(STORIES_MAX) {
            let _ = writeln!(out, "{}replay: {command}\n", headline(outcome));
        }
        let runs = self.passed + self.failed.len() as u64;
        let _ = writeln!(
            out,
            "{runs} runs  {} passed  {} failed  {} run twice and equal",
            self.passed,
            self.failed.len(),
            self.twice
        );
        let simulated = self.sums.simulated_ns / 1_000_000_000;
        let speed = self.sums.simulated_ns.checked_div(elapsed_ns).unwrap_or(0);
        let rows = [
            (
                "simulated",
                format!("{simulated} s, {speed} times real time"),
            ),
            ("answered", format!("{} requests", self.sums.answered)),
            (
                "applied",
                format!("{} entries, all replicas and recoveries", self.sums.applied),
            ),
            (
                "sealed",
                format!(
                    "{} entries compared, {} files read back from the object store",
                    self.sums.sealed, self.sums.read_back
                ),
            ),
            ("turns", self.sums.turns.to_string()),
            (
                "elections",
                format!(
                    "{}, groups given other voters {}",
                    self.sums.elections, self.sums.redrawn
                ),
            ),
            ("memory", self.memory()),
            (
                "recovered",
                format!("{} ms at most", self.sums.recovered_ns_max / 1_000_000),
            ),
            ("faults", self.faults()),
            ("rare", count_list(&self.coverage.counts())),
            ("pairs", self.pairs(lists_pairs)),
        ];
        for (name, value) in rows {
            let _ = writeln!(out, "{name:<11}{value}");
        }
        if let (Some(only), 1) = (&self.only, runs) {
            let _ = writeln!(out, "{:<11}{:016x}", "trace", only.numbers.trace_hash);
        }
        out
    }

    fn memory(&self) -> String {
        let (_, bytes, budget) = self.sums.memory_max;
        let [bytes, budget] = [bytes, budget].map(|bytes| bytes / 100_000);
        format!(
            "{}.{} MB in the fullest process, of {}.{} that it may hold",
            bytes / 10,
            bytes % 10,
            budget / 10,
            budget % 10
        )
    }

    fn faults(&self) -> String {
        let faults = &self.sums.faults;
        if faults.is_empty() {
            return "none".to_owned();
        }
        count_list(faults)
    }

    /// Formats the number of pairs of a coverage point and a fault that never occurred together,
    /// and optionally lists them.
    fn pairs(&self, lists_them: bool) -> String {
        let never = self.coverage.never(&self.kinds);
        let all = self.coverage.counts().len() * self.kinds.len();
        let mut text = format!("{} of {all} never reached", never.len());
        if lists_them {
            for (point, kind) in never {
                let _ = write!(text, "\n           {} with {}", point.name(), kind.name());
            }
        }
        text
    }

    /// Formats the report as a JSON document.
    #[must_use]
    pub fn json(&self, elapsed_ns: u64) -> String {
        let failed: Vec<Value> = self
            .failed
            .iter()
            .map(|(outcome, command)| {
                let broken = outcome.broken.as_ref().map(ToString::to_string);
                let last: Vec<String> = outcome.last.iter().map(ToString::to_string).collect();
                json!({
                    "seed": outcome.seed,
                    "broken": broken,
                    "replay": command,
                    "last_events": last,
                    "numbers": outcome.numbers,
                })
            })
            .collect();
        let document = json!({
            "schema_version": 1,
            "passed": self.passed,
            "failed": failed,
            "run_twice": self.twice,
            "elapsed_ns": elapsed_ns,
            "sums": self.sums,
            "commit": commit(),
            "rare": self.coverage.counts(),
            "never_reached": self.coverage.never(&self.kinds).iter()
                .map(|(point, kind)| format!("{} with {}", point.name(), kind.name())).collect::<Vec<_>>(),
            "only": self.only.as_ref().map(|only| &only.numbers),
        });
        format!("{document:#}\n")
    }
}

fn count_list(counts: &BTreeMap<&str, u64>) -> String {
    let words = counts.iter().map(|(name, count)| format!("{name} {count}"));
    Vec::from_iter(words).join(", ")
}

/// Returns the commit of the checkout, or "unknown".
#[must_use]
pub(crate) fn commit() -> String {
    let output = std::process::Command::new("git")
        .args(["rev-parse", "--short=12", "HEAD"])
        .output();
    let output = output.ok().filter(|output| output.status.success());
    output
        .and_then(|output| String::from_utf8(output.stdout).ok())
        .map_or_else(|| "unknown".to_owned(), |text| text.trim().to_owned())
}

/// Formats a failed run with its last events and its replay command.
#[must_use]
pub fn failure(outcome: &Outcome, command: &str) -> String {
    let mut out = headline(outcome);
    let _ = writeln!(out, "last events (seconds, who, what):");
    for event in &outcome.last {
        let _ = writeln!(out, "{event}");
    }
    for line in &outcome.replicas {
        let _ = writeln!(out, "  {line}");
    }
    let _ = writeln!(out, "replay: {command}\n");
    out
}

fn headline(outcome: &Outcome) -> String {
    let broken = outcome.broken.as_ref().map_or_default(ToString::to_string);
    let (seed, commit) = (outcome.seed, commit());
    format!("seed {seed} at commit {commit}: BROKEN\n  {broken}\n")
}
