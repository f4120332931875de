//! Runs the studies at small sizes, and checks that their figures stay within bounds.

use sim::atlas::topology;
use sim::plan::Planted;
use sim::studies::jitter::{self, Size};
use sim::studies::{flapping, pool, scale, without_adaptation};

/// Returns the study's figures without and with adaptation to jitter.
fn compared(size: Size) -> [jitter::Figures; 2] {
    [without_adaptation(), Planted::default()]
        .map(|planted| jitter::run(1, planted, size).expect("no promise is broken"))
}

#[test]
#[ignore = "slow"]
fn jitter_causes_far_fewer_elections_and_delays_only_the_failover_after_a_silent_death() {
    let [before, now] = compared(Size::new(60, 120, 9));
    assert!(
        before.elections >= 20 && 4 * now.elections <= before.elections,
        "{before}{now}"
    );
    assert!(now.after_kill.least_ms < 1_000, "{now}");
    assert!(now.after_power_loss.median_ms < 3_500, "{now}");
}

#[test]
fn on_calm_links_no_failover_is_slower() {
    let [before, now] = compared(Size::new(0, 1, 5));
    assert_eq!((before.elections, now.elections), (0, 0));
    assert!(
        now.after_kill.most_ms <= before.after_kill.most_ms + 50,
        "{before}{now}"
    );
    assert!(
        now.after_power_loss.most_ms <= before.after_power_loss.most_ms + 100,
        "{before}{now}"
    );
}

#[test]
#[ignore = "slow"]
fn a_flapping_leader_hands_over_and_clients_are_served_nine_tenths_of_the_time() {
    let run = |planted, rhythm| flapping::run(1, planted, rhythm).expect("no promise is broken");
    let [shortest, longer @ ..] = flapping::RHYTHMS;
    for rhythm in longer {
        let now = run(Planted::default(), rhythm);
        assert!(now.outages <= 2 && now.served_percent >= 90, "{now}");
    }
    // The shortest outages are noticed only if they happen to have the right timing relative to the
    // heartbeats.
    let [before, now] = [without_adaptation(), Planted::default()].map(|it| run(it, shortest));
    assert!(
        now.outages < before.outages && now.served_percent >= 90,
        "{before}{now}"
    );
}

#[test]
#[ignore = "slow"]
fn all_clusters_of_a_bank_replace_their_leaders_at_once() {
    let map = topology("bank20x5", None, 1).expect("the model needs no files");
    let figures = scale::run(1, Planted::default(), map, 100).expect("no promise is broken");
    assert_eq!(
        (figures.sites, figures.needless_elections),
        (100, 0),
        "{figures}"
    );
    assert!(figures.failover.median_ms < 2_000, "{figures}");
}

#[test]
#[ignore = "slow"]
fn twenty_nodes_get_equal_shares_of_the_groups() {
    let figures = pool::run(42, Planted::default(), 20, 40).expect("all checks pass");
    assert_eq!(figures.copies, (6, 6));
    assert!(figures.answered > 0);
}
