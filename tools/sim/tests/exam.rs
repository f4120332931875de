//! Tests that the checkers catch every planted bug, and report no harmless variation.

use std::sync::Mutex;
use std::thread;

use sim::exam::{candidates, sit};

/// The most seeds that are searched for one bug. Many seeds are needed only if a bug shows rarely and
/// its known seed no longer catches it.
const SEEDS_MAX: u64 = 1_000;
const CANDIDATES_MIN: usize = 130;

#[test]
fn every_candidate_has_its_own_name_and_valid_flags() {
    for candidate in candidates() {
        let asked = candidate
            .setup()
            .asked(candidate.seed)
            .expect(candidate.name);
        assert_eq!(asked.planted, candidate.planted, "{}", candidate.name);
    }
}

#[test]
fn some_planted_bugs_are_caught() {
    let names = [
        "log-overwrites-its-tail",
        "consensus-counts-members-wrong",
        "books-accept-a-duplicate",
    ];
    for name in names {
        let candidate = candidates().into_iter().find(|one| one.name == name);
        let mark = sit(candidate.expect(name), SEEDS_MAX);
        assert!(mark.is_passed(), "{name}: {}", mark.verdict());
    }
}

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
                for result in std::iter::from_fn(next).map(|candidate| sit(candidate, SEEDS_MAX)) {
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
        .map(|result| (result.candidate.name, result.seeds, result.verdict()))
        .collect();
    assert!(failed.is_empty(), "{failed:#?}");
}
