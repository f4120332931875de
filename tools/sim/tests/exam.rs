//! Tests that the checkers catch every planted bug, and report no harmless variation.

use std::sync::Mutex;
use std::thread;

use sim::exam::{candidates, sit};
use sim::plan::Mutant;
use sim::run;
use sim::verdict::Broken;

use crate::seeds::storm;

/// The number of seeds of each fault profile that are tried after the known ones.
const OTHERS: u64 = 40;
/// The seeds that are searched for a run in which a planted bug makes a log falsely report damage. The
/// seed that shows it changes when the simulator changes.
const FALSE_ALARMS: std::ops::Range<u64> = 0..80;
const CANDIDATES_MIN: usize = 36;

#[test]
#[ignore = "slow"]
fn everything_bad_that_is_planted_is_caught() {
    let candidates = candidates();
    assert!(candidates.len() >= CANDIDATES_MIN, "{}", candidates.len());
    // A planted bug may be caught by a failed assertion, so panics are expected and not printed.
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let (open, results) = (Mutex::new(candidates.into_iter()), Mutex::new(Vec::new()));
    let next = || open.lock().expect("no thread panics with it").next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                for result in std::iter::from_fn(next).map(|candidate| sit(candidate, OTHERS)) {
                    results
                        .lock()
                        .expect("no thread panics with it")
                        .push(result);
                }
            });
        }
    });
    let results = results.into_inner().expect("no thread panics with it");
    std::panic::set_hook(usual);
    let failed: Vec<_> = results
        .iter()
        .filter(|result| !result.is_passed())
        .map(|result| (result.candidate.name, result.seeds, &result.verdict))
        .collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

/// This bug shows only if power fails while the block that frees a log segment and the first block
/// of its reuse are both in flight. That needs stalled disks, which the exam's worlds seldom have.
#[test]
#[ignore = "slow"]
fn a_file_of_the_log_that_is_used_again_too_early_is_a_false_alarm() {
    let options = storm();
    let mut planted = storm();
    planted.planted.mutant = Some(Mutant::Log(wal::mutants::Mutant::RetiredTooEarly));
    let alarms = |seed: &u64| {
        let broken = run::run(*seed, &planted).broken;
        matches!(broken, Some(Broken::FalseAlarm { .. }))
    };
    let caught = FALSE_ALARMS
        .clone()
        .find(alarms)
        .expect("some seed shows it");
    assert_eq!(run::run(caught, &options).broken, None, "seed {caught}");
}
