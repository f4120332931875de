//! Tests payments through the production stack while operators restore clusters and change maps.

use std::collections::BTreeSet;

use sim::campaign::Campaign;
use sim::run;
use sim::stack::FIRST_SEED;

use crate::seeds::assert_unbroken;

#[test]
fn every_world_answers_truthfully_and_the_operator_takes_every_action() {
    let campaign = Campaign::new(None).expect("the model needs no files");
    let mut struck = BTreeSet::new();
    for seed in FIRST_SEED..FIRST_SEED + 22 {
        let outcome = run::run(seed, campaign.of(seed));
        assert_unbroken(&outcome);
        assert!(
            outcome.numbers.answered > outcome.numbers.refused,
            "seed {seed}"
        );
        struck.extend(outcome.numbers.faults.into_keys());
    }
    for action in [
        "cluster-restored",
        "cluster-founded-again",
        "map-changed",
        "region-cut",
        "decider-dead",
    ] {
        assert!(struck.contains(action), "{action} is not among {struck:?}");
    }
}
