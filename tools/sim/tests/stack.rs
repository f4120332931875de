//! Tests payments through the production stack while operators restore clusters and change maps.

use std::collections::BTreeSet;

use sim::campaign::Campaign;
use sim::run;
use sim::stack::FIRST_SEED;

use crate::seeds::assert_unbroken;

#[test]
fn every_world_answers_truthfully_and_the_operator_takes_every_action() {
    let campaign = Campaign::new(None).expect("the model needs no files");
    let mut missing = BTreeSet::from([
        "cluster-restored",
        "cluster-founded-again",
        "map-changed",
        "region-cut",
        "decider-dead",
    ]);
    for seed in FIRST_SEED..FIRST_SEED + 200 {
        // Each world runs twice. Further seeds run only until every action has been drawn.
        if seed >= FIRST_SEED + 22 && missing.is_empty() {
            break;
        }
        let outcome = run::run(seed, campaign.of(seed));
        assert_unbroken(&outcome);
        assert!(
            outcome.numbers.answered > outcome.numbers.refused,
            "seed {seed}"
        );
        missing.retain(|action| !outcome.numbers.faults.contains_key(action));
    }
    assert!(missing.is_empty(), "{missing:?} never happened");
}
