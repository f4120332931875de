//! Runs procedures in simulated time.

#![allow(dead_code, reason = "two programs include this file")]

use backup::runner::Runner;
use cold::store::ObjectStore;

/// The Unix time in nanoseconds at which the tests begin.
pub(crate) const EPOCH: u64 = 1_800_000_000_000_000_000;

/// Polls a procedure until it ends. Each poll takes a millisecond.
pub(crate) fn finish<S: ObjectStore, F: Future>(runner: &mut Runner<S>, procedure: F) -> F::Output {
    let mut now = runner.store().now();
    runner.finish(procedure, |_| {
        now += 1_000_000;
        (now, EPOCH + now)
    })
}
