//! Tests that every operator action occurs, and that clusters keep all guarantees through it.

use sim::actions::{Action, FIRST_SEED};
use sim::exam::question;
use sim::plan::{Asked, Planted};
use sim::run::run;

/// The number of seeds within which each action must occur.
const TRIES: usize = 8;

#[test]
fn every_action_happens_and_breaks_no_promise() {
    for (first, action) in (FIRST_SEED..).zip(Action::ALL) {
        let mut seeds = (first..).step_by(Action::ALL.len()).take(TRIES);
        let happens = |seed| {
            let outcome = run(seed, &question(seed, Planted::default()));
            assert_eq!(outcome.broken, None, "seed {seed}");
            outcome.numbers.faults.contains_key(action.name())
        };
        assert!(seeds.any(happens), "{action:?}");
    }
}

#[test]
fn lower_seeds_have_no_actions() {
    let options = Asked {
        faults: Action::ALL.iter().map(|one| one.comes_with()).collect(),
        is_storm: true,
        faulty_ns: 5_000_000_000,
        ..question(FIRST_SEED, Planted::default())
    };
    let has_actions = |seed| {
        let faults = run(seed, &options).numbers.faults;
        Action::ALL
            .iter()
            .any(|one| faults.contains_key(one.name()))
    };
    assert_eq!([FIRST_SEED - 1, FIRST_SEED].map(has_actions), [false, true]);
}
