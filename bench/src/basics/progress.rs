//! The phases of a run, and the interface through which a run reports its progress.

use indicatif::{ProgressBar, ProgressStyle};
use std::fmt;
use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The steps of a run, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The replicas' folders are being formatted.
    Format,
    /// The processes are starting, until every group has a leader.
    Start,
    /// The accounts are being created.
    Accounts,
    /// The load runs, but is not measured yet.
    Warmup,
    /// The load runs and is measured.
    Load,
    /// The benchmark waits for the last replies, and for all replicas to catch up.
    Settle,
    /// The benchmark verifies every transfer on every replica.
    Proof,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Phase::Format => "format",
            Phase::Start => "start",
            Phase::Accounts => "accounts",
            Phase::Warmup => "warmup",
            Phase::Load => "load",
            Phase::Settle => "settle",
            Phase::Proof => "proof",
        })
    }
}

/// An observer that receives the progress of a run and can cancel it.
pub trait Progress {
    /// Reports that a phase begins. `total` is its length in the unit of `advance`, or 0 if
    /// unknown.
    fn begin(&mut self, phase: Phase, total: u64);

    /// Reports progress within the phase. `done` counts milliseconds during warm-up and load, and
    /// items otherwise. `transfers` is the number acknowledged since the load began.
    fn advance(&mut self, done: u64, transfers: u64);

    /// Reports that the run has ended, successfully or not.
    fn finish(&mut self) {}

    /// Returns true to stop the run. It is called many times a second.
    fn cancelled(&self) -> bool {
        false
    }
}

/// An observer that ignores all progress.
#[derive(Clone, Copy, Debug, Default)]
pub struct Silent;

impl Progress for Silent {
    fn begin(&mut self, _phase: Phase, _total: u64) {}
    fn advance(&mut self, _done: u64, _transfers: u64) {}
}

/// An observer that draws a progress bar on stderr if that is a terminal.
#[derive(Debug)]
pub struct Bar {
    bar: ProgressBar,
    is_stopped: Arc<AtomicBool>,
}

impl Bar {
    /// Makes the run stop as soon as `flag` becomes true.
    pub fn stopped_by(&mut self, flag: Arc<AtomicBool>) {
        self.is_stopped = flag;
    }
}

impl Default for Bar {
    fn default() -> Self {
        let bar = if std::io::stderr().is_terminal() {
            ProgressBar::new(0)
        } else {
            ProgressBar::hidden()
        };
        let style = ProgressStyle::with_template("{prefix:>9} [{bar:30}] {percent:>3}% {msg}")
            .expect("the template is valid")
            .progress_chars("=> ");
        bar.set_style(style);
        let is_stopped = Arc::default();
        Self { bar, is_stopped }
    }
}

impl Progress for Bar {
    fn begin(&mut self, phase: Phase, total: u64) {
        self.bar.reset();
        self.bar.set_length(total.max(1));
        self.bar.set_prefix(phase.to_string());
        self.bar.set_message("");
    }

    fn advance(&mut self, done: u64, transfers: u64) {
        self.bar.set_position(done);
        if transfers > 0 {
            self.bar.set_message(format!(
                "{} transfers",
                crate::basics::text::grouped(transfers)
            ));
        }
    }

    fn finish(&mut self) {
        self.bar.finish_and_clear();
    }

    fn cancelled(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
