//! The checks that a ledger runs for years in bounded space, on real node processes.
//!
//! Each check prints its figures as it goes. A wrong answer ends it with an error, and a figure that
//! misses its bound makes it fail at the end.

mod books;
mod growth;
mod lifecycle;
mod site;
mod splitting;
mod store_trouble;

use std::path::PathBuf;

use cold::location::Location;

use crate::basics::error::BenchError;

/// The settings of a run of checks.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    /// The binary that the nodes run.
    pub program: PathBuf,
    /// The I/O driver of the nodes.
    pub io: crate::basics::options::Io,
    /// The binary of an older version, which the check `upgrade` needs.
    pub older: Option<PathBuf>,
    /// A bucket at an endpoint on this machine, which the check `retries` needs.
    pub bucket: Option<Location>,
    /// The folder for the nodes and the store. The default is the system's temporary folder.
    pub data_dir: Option<PathBuf>,
    /// The number of transfers or accounts, instead of the check's default.
    pub size: Option<u64>,
    /// True for a quick run, which uses small sizes and enforces no bounds on times, rates and the size
    /// of snapshots.
    pub is_quick: bool,
}

/// One of the checks.
#[derive(Debug)]
pub struct Check {
    /// The name by which the check is selected.
    pub name: &'static str,
    /// A sentence that says what the check does and demands.
    pub does: &'static str,
    /// The number of transfers or accounts in a full run and in a quick one.
    sizes: [u64; 2],
    run: fn(&mut CheckRun<'_>) -> Result<(), BenchError>,
}

/// All checks.
pub const CHECKS: &[Check] = &[
    Check {
        name: "rising",
        does: "Four billion transfers run on one node with keys and 4,096 descriptors. At the end, rate, memory and restart time are within 10 % of those after a twentieth.",
        sizes: [4_000_000_000, 20_000_000],
        run: growth::rising,
    },
    Check {
        name: "random",
        does: "Of a billion random ids, the last tenth has 80 % of the second tenth's rate, and half the rate of rising ids.",
        sizes: [1_000_000_000, 6_000_000],
        run: growth::random,
    },
    Check {
        name: "accounts",
        does: "A snapshot of a hundred million accounts is below 4 GB, and a restart takes less than two minutes.",
        sizes: [100_000_000, 1_000_000],
        run: growth::accounts,
    },
    Check {
        name: "retries",
        does: "100,000 old transfers answer `exists` from a store that takes 100 ms, and the p99 of other payments rises by less than a fifth.",
        sizes: [12_000_000, 5_000_000],
        run: store_trouble::retries,
    },
    Check {
        name: "outage",
        does: "No new transfer or post fails while the store is away for ten minutes at 50,000 transfers a second.",
        sizes: [10_000_000, 5_000_000],
        run: store_trouble::outage,
    },
    Check {
        name: "newcomer",
        does: "A node with a new disk votes within 60 s, and answers from the first transfer on.",
        sizes: [100_000_000, 5_000_000],
        run: lifecycle::newcomer,
    },
    Check {
        name: "split",
        does: "A group with a hundred million transfers and evicted history splits in at most twice the time of one with a million, and copies no old row.",
        sizes: [100_000_000, 5_000_000],
        run: splitting::split,
    },
    Check {
        name: "upgrade",
        does: "Three nodes and the store of an older version are upgraded under load, move the horizon and are restored, with equal answers.",
        sizes: [10_000_000, 1_000_000],
        run: lifecycle::upgrade,
    },
];

impl Check {
    /// Runs the check, and passes each line of its report to `say`. Returns whether all figures kept
    /// to their bounds.
    pub fn run(&self, settings: &Settings, say: &dyn Fn(&str)) -> Result<bool, BenchError> {
        let mut run = CheckRun {
            settings,
            size: (settings.size).unwrap_or(self.sizes[usize::from(settings.is_quick)]),
            say,
            has_passed: true,
        };
        (self.run)(&mut run).map(|()| run.has_passed)
    }
}

struct CheckRun<'a> {
    settings: &'a Settings,
    size: u64,
    say: &'a dyn Fn(&str),
    has_passed: bool,
}

impl CheckRun<'_> {
    fn note(&self, text: &str) {
        (self.say)(&format!("        {text}"));
    }

    /// Reports a figure that does not depend on the machine's speed, and fails the check unless
    /// `holds`.
    fn demand(&mut self, holds: bool, text: &str) {
        self.has_passed &= holds;
        (self.say)(&format!("{:<8}{text}", if holds { "ok" } else { "MISSED" }));
    }

    /// Reports a figure whose bound applies only to a full run.
    fn expect(&mut self, holds: bool, text: &str) {
        match self.settings.is_quick {
            true => self.note(text),
            false => self.demand(holds, text),
        }
    }
}
