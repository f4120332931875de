//! Runs seeds that must pass, and checks that runs are deterministic.

use sim::faults::Kind;
use sim::machine::Workload;
use sim::plan::Asked;
use sim::report;
use sim::run;
use sim::setup::Setup;
use sim::topology::Topology;
use sim::traits::Trait;

pub(crate) fn options(nodes: usize, seconds: u64) -> Asked {
    Asked {
        faults: Kind::of_settled_clusters(),
        rate: Some(40),
        ..Asked::new(
            Topology::one_site("test", nodes, 3),
            seconds * 1_000_000_000,
        )
    }
}

/// Returns this number of seeds, multiplied by `QUORATE_SEEDS_FACTOR`.
pub(crate) fn seeds(usual: u64) -> u64 {
    let factor = std::env::var("QUORATE_SEEDS_FACTOR");
    usual * factor.map_or(1, |factor| factor.parse().expect("a whole number"))
}

/// Runs a seed that must pass in the world that these flags describe.
pub(crate) fn check_flags(seed: u64, flags: &str) -> run::Outcome {
    let setup = Setup::of(flags);
    let outcome = run::run(seed, &setup.asked(seed).expect("the flags are valid"));
    let failure = || report::failure(&outcome, &setup.command(seed));
    assert!(outcome.broken.is_none(), "{}", failure());
    outcome
}

/// Runs a seed that must pass.
pub(crate) fn check(seed: u64, options: &Asked) -> run::Outcome {
    let outcome = run::run(seed, options);
    assert_unbroken(&outcome);
    outcome
}

#[test]
fn runs_of_twenty_seconds_keep_all_promises() {
    for seed in 0..seeds(3) {
        let nodes = if seed % 3 == 0 { 3 } else { 5 };
        let numbers = check(seed, &options(nodes, 17)).numbers;
        assert!(numbers.simulated_ns >= 20_000_000_000);
        assert!(numbers.answered > 20, "a run without answers shows nothing");
    }
}

/// With small chapters, entries are applied between any two steps of a read.
#[test]
fn reads_in_slices_show_the_state_at_their_index() {
    for seed in 0..seeds(1) {
        let mut options = options(3, 3);
        options.rate = Some(400);
        options.traits = (options.traits).with(&[Trait::SmallChapters, Trait::LongLookups]);
        assert!(check(seed, &options).numbers.answered > 200);
    }
}

#[test]
fn without_faults_everything_is_answered() {
    let mut options = options(5, 10);
    options.faults.clear();
    let numbers = check(7, &options).numbers;
    assert_eq!((numbers.refused, numbers.timeouts), (0, 0));
    assert!(numbers.faults.is_empty());
}

/// Cross-group payments are atomic under all faults of their clients and nodes.
#[test]
#[ignore = "slow"]
fn chains_over_groups_are_whole() {
    for seed in 0..12 {
        let mut options = options(if seed % 2 == 0 { 3 } else { 5 }, 12);
        (options.workload, options.rate) = (Workload::Chains, Some(100));
        options.is_storm = seed % 3 == 0;
        let numbers = check(seed, &options).numbers;
        assert!(
            numbers.answered > 100,
            "a run without answers shows nothing"
        );
    }
}

#[test]
fn storms_are_survived() {
    for seed in 0..seeds(3) {
        let mut options = options(3, 6);
        (options.is_storm, options.rate) = (true, Some(150));
        check(seed, &options);
    }
}

/// A running node finds corruption in its log, fetches the entries from its peers, and repairs the
/// log in place.
#[test]
fn what_is_corrupted_in_running_logs_is_repaired() {
    let (mut repaired, mut covered, mut struck) = (0, 0, 0);
    for seed in 8..16 {
        let mut options = options(3 + 2 * (seed as usize % 2), 10);
        options.faults = vec![
            Kind::QuietCorruption,
            Kind::Power,
            Kind::Crash,
            Kind::Partition,
        ];
        options.faults.truncate(1 + seed as usize % 4);
        (options.all_on, options.keeps_history) = (true, seed % 3 == 0);
        let outcome = check(seed, &options);
        repaired += outcome.coverage.counts()["corruption-repaired"];
        covered += outcome.coverage.counts()["corruption-covered"];
        let corrupted = outcome.numbers.faults.get(Kind::QuietCorruption.name());
        struck += corrupted.copied().unwrap_or(0);
    }
    let summary = format!("{repaired} repaired, {covered} covered of {struck}");
    assert!(repaired > struck / 4 && covered > 0, "{summary}");
}

/// Nodes with new ids join and replace others, nodes leave, and groups move, all during many faults.
///
/// The final members of a group must have its committed entries. A removed node that returns with its
/// old disk must do no harm.
#[test]
fn nodes_come_and_go_under_new_ids() {
    let mut redrawn = 0;
    for seed in 0..seeds(4) {
        let mut options = options(if seed % 2 == 0 { 3 } else { 5 }, 8);
        options.faults = vec![
            Kind::AddNode,
            Kind::RemoveNode,
            Kind::ReplaceNode,
            Kind::MoveGroup,
            Kind::Power,
            Kind::Blackout,
            Kind::Partition,
            Kind::Mute,
        ];
        (options.is_storm, options.all_on, options.rate) = (true, true, Some(60));
        redrawn += check(seed, &options).numbers.redrawn;
    }
    assert!(
        redrawn > 2 * seeds(4),
        "{redrawn} groups were given other voters"
    );
}

/// Under each fault, no acknowledged write is lost, a failed leader is replaced, and the group serves again.
#[test]
#[ignore = "slow"]
fn every_fault_strikes_alone_and_is_survived() {
    for (seed, kind) in (100..).zip(Kind::ALL) {
        // A group keeps at least three voters, so removing a node needs a larger cluster.
        let mut options = options(if kind.is_of_nodes() { 5 } else { 3 }, 8);
        options.faults = vec![*kind];
        if *kind == Kind::Upgrade {
            options.traits = options.traits.with(&[Trait::OldLevel]);
        }
        // A fault may find no target in one run, for example because the log is too short, so
        // several seeds are tried.
        let strikes = |nth: u64| {
            let numbers = check(seed + 1000 * nth, &options).numbers;
            numbers.faults.contains_key(kind.name())
        };
        assert!((0..4).any(strikes), "{} never struck", kind.name());
    }
}

#[test]
fn one_seed_is_one_run() {
    for seed in 0..seeds(1) {
        let options = options(5, 6);
        let (first, again) = (run::run(seed, &options), run::run(seed, &options));
        assert_eq!(
            first.numbers.trace_hash, again.numbers.trace_hash,
            "seed {seed}"
        );
        let other = run::run(seed + 1, &options);
        assert_ne!(
            first.numbers.trace_hash, other.numbers.trace_hash,
            "seed {seed}"
        );
    }
}

/// Panics with the simulator's failure report if the run broke an invariant.
#[track_caller]
pub(crate) fn assert_unbroken(outcome: &run::Outcome) {
    assert!(
        outcome.broken.is_none(),
        "{}",
        report::failure(outcome, "run this test again")
    );
}
