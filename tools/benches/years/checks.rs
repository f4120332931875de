//! The checks that a ledger runs for years in bounded space, on real node processes.
//!
//! Each check prints its figures as it goes. A wrong answer ends it with an error, and a figure that
//! misses its bound makes it fail at the end.

use std::path::PathBuf;

use cold::location::Location;

use bench::error::BenchError;

use crate::{growth, lifecycle, splitting, store_trouble};

/// The settings of a run of checks.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) io: bench::options::Io,
    /// A bucket at an endpoint on this machine, which the check `retries` needs.
    pub(crate) bucket: Option<Location>,
    /// The folder for the nodes and the store. The default is the system's temporary folder.
    pub(crate) data_dir: Option<PathBuf>,
    /// The number of transfers or accounts, instead of the check's default.
    pub(crate) size: Option<u64>,
    /// True for a quick run, which uses small sizes and enforces no bounds on times, rates and the size
    /// of snapshots.
    pub(crate) is_quick: bool,
}

/// One of the checks.
#[derive(Debug)]
pub(crate) struct Check {
    /// The name by which the check is selected.
    pub(crate) name: &'static str,
    /// A sentence that says what the check does and demands.
    pub(crate) does: &'static str,
    /// The number of transfers or accounts in a full run and in a quick one.
    sizes: [u64; 2],
    run: fn(&mut CheckRun<'_>) -> Result<(), BenchError>,
}

pub(crate) const CHECKS: &[Check] = &[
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
];

impl Check {
    /// Runs the check, and passes each line of its report to `say`. Returns whether all figures kept
    /// to their bounds.
    pub(crate) fn run(&self, settings: &Settings, say: &dyn Fn(&str)) -> Result<bool, BenchError> {
        let mut run = CheckRun {
            settings,
            size: (settings.size).unwrap_or(self.sizes[usize::from(settings.is_quick)]),
            say,
            has_passed: true,
        };
        (self.run)(&mut run).map(|()| run.has_passed)
    }
}

pub(crate) struct CheckRun<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) size: u64,
    say: &'a dyn Fn(&str),
    has_passed: bool,
}

impl CheckRun<'_> {
    pub(crate) fn note(&self, text: &str) {
        (self.say)(&format!("        {text}"));
    }

    /// Reports a figure that does not depend on the machine's speed, and fails the check unless
    /// `holds`.
    pub(crate) fn demand(&mut self, holds: bool, text: &str) {
        self.has_passed &= holds;
        (self.say)(&format!("{:<8}{text}", if holds { "ok" } else { "MISSED" }));
    }

    /// Reports a figure, and fails the check unless `holds`. A quick run ignores the bound.
    pub(crate) fn expect(&mut self, holds: bool, text: &str) {
        match self.settings.is_quick {
            true => self.note(text),
            false => self.demand(holds, text),
        }
    }
}
