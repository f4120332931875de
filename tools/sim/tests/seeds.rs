//! Runs seeds that must pass, including regression seeds, and checks that runs are deterministic.

use sim::campaign::Campaign;
use sim::coverage::Point;
use sim::faults::Kind;
use sim::machine::{SMALL_CHAPTERS, Workload};
use sim::plan::{Asked, Planted};
use sim::report;
use sim::run;
use sim::topology::Topology;

pub(crate) fn options(nodes: usize, seconds: u64) -> Asked {
    Asked {
        topology: Topology::one_site("test", nodes, 3),
        faulty_ns: seconds * 1_000_000_000,
        faults: Kind::of_settled_clusters(),
        cores: None,
        rate: Some(40),
        all_on: false,
        is_storm: false,
        is_restless: false,
        workload: Workload::Bank,
        keeps_history: false,
        only_faults: None,
        clients: None,
        requests_max: None,
        planted: Planted::default(),
    }
}

/// Runs a seed that must pass.
pub(crate) fn check(seed: u64, options: &Asked) -> run::Outcome {
    let outcome = run::run(seed, options);
    assert_unbroken(&outcome);
    outcome
}

#[test]
fn thirty_seeds_of_twenty_seconds_keep_all_promises() {
    for seed in 0..30 {
        let nodes = if seed % 3 == 0 { 3 } else { 5 };
        let numbers = check(seed, &options(nodes, 17)).numbers;
        assert!(numbers.simulated_ns >= 20_000_000_000);
        assert!(numbers.answered > 20, "a run without answers shows nothing");
    }
}

/// From the seed `SMALL_CHAPTERS` on, entries are applied between any two steps of a read.
#[test]
fn reads_in_slices_show_the_state_at_their_index() {
    for seed in [SMALL_CHAPTERS, SMALL_CHAPTERS + 101] {
        let mut options = options(3, 3);
        options.rate = Some(400);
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
    for seed in 0..8 {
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

/// Nodes join, leave and replace each other under new ids, and groups move, during many faults: the
/// final members of a group have its committed entries, and removed nodes that return with an old
/// disk do no harm.
#[test]
fn nodes_come_and_go_under_new_ids() {
    let mut redrawn = 0;
    for seed in 0..10 {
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
    assert!(redrawn > 20, "{redrawn} groups were given other voters");
}

/// During a rolling upgrade, the newer version reads the snapshots of the older one. The older
/// version refuses those of the newer one and applies no part of them.
#[test]
fn programs_are_exchanged_while_the_cluster_runs() {
    let (mut older, mut newer) = (0, 0);
    for seed in 0..12 {
        let mut options = options(if seed % 3 == 0 { 5 } else { 3 }, 16);
        options.faults = vec![
            Kind::Upgrade,
            Kind::Power,
            Kind::Isolate,
            Kind::EmptyDisk,
            Kind::ReplaceNode,
        ];
        (options.all_on, options.rate) = (true, Some(60));
        let coverage = check(seed, &options).coverage;
        older += coverage.count(Point::OlderSnapshot);
        newer += coverage.count(Point::NewerSnapshot);
    }
    assert!(older > 0 && newer > 0, "{older} read, {newer} refused");
}

#[test]
fn every_fault_strikes_alone_and_is_survived() {
    for (seed, kind) in (100..).zip(Kind::ALL) {
        // A group keeps at least three voters, so removing a node needs a larger cluster.
        let mut options = options(if kind.is_of_nodes() { 5 } else { 3 }, 8);
        options.faults = vec![*kind];
        // A fault may find no target in one run, for example because the log is too short, so
        // several seeds are tried.
        let strikes = |nth: u64| {
            let numbers = check(seed + 1000 * nth, &options).numbers;
            numbers.faults.contains_key(kind.name())
        };
        assert!((0..4).any(strikes), "{} never struck", kind.name());
    }
}

/// Runs regression seeds. Each comment describes the bug that its seeds found.
#[test]
#[ignore = "slow"]
fn seeds_that_failed_once_keep_all_promises() {
    // An entry in a temporarily unreadable sector was repaired from peers, and the sector later
    // became readable again. Recovery mistook the second copy for an overwrite of a committed
    // entry, and the node did not start.
    let mut options = options(5, 15);
    options.topology = Topology::one_site("five", 5, 4);
    options.faults = vec![Kind::BadSector, Kind::Crash, Kind::Isolate];
    (options.all_on, options.rate) = (true, None);
    for seed in [0, 2, 3] {
        check(seed, &options);
    }
    // A node did not start because it met a corrupt or unreadable entry while it reread a group's
    // log.
    let campaign = Campaign::new(None).expect("the built-in maps are sound");
    for seed in [91, 171, 205] {
        check(seed, campaign.of(seed));
    }
    // A follower fetched from a peer whose snapshot was older than its own state. It considered the
    // fetch complete, and ignored all later snapshot offers of its leader.
    check(4261, campaign.of(4261));
    // A reread log appeared to end at its first lost entry, so the replica voted for a candidate
    // that lacked committed entries.
    check(4_003_188, campaign.of(4_003_188));
    // After a power loss, the erased end of a log began with a block without records, and the loss
    // went undetected.
    check(4_004_577, campaign.of(4_004_577));
    // In one of two groups, the joining nodes never recorded that their logs were complete, and
    // then all of them restarted.
    check(5_001_910, campaign.of(5_001_910));
    // A chapter from before a restart was deleted as unneeded just after it had been written again.
    for seed in [8_000_443, 8_001_258] {
        check(seed, campaign.of(seed));
    }
    // These worlds have cross-group chains while nodes join and leave.
    let moving = campaign.doing(Workload::Chains).always_moving();
    for seed in [1148, 4_000_456, 4_001_149] {
        check(seed, moving.of(seed));
    }
}

/// Returns a world of three single-core nodes with short, frequent power losses and stalled disks.
pub(crate) fn storm() -> Asked {
    let mut options = options(3, 12);
    options.topology = Topology::one_site("three", 3, 2);
    options.faults = vec![Kind::Power, Kind::Blackout, Kind::StallDisk, Kind::SlowDisk];
    (options.cores, options.rate) = (Some(1), Some(400));
    (options.all_on, options.is_storm) = (true, true);
    options
}

/// This is a regression test. Uncommitted entries stayed in the log below a snapshot fetched from a
/// peer, and were treated as committed after the next start.
#[test]
fn what_a_fetched_state_overtook_does_not_come_back() {
    for seed in [34, 51, 124, 168, 195, 198, 211, 295] {
        check(seed, &storm());
    }
}

/// Every replica has different damaged entries, and nodes crash while they repair each other.
#[test]
fn scattered_damage_costs_neither_the_group_nor_its_history() {
    let mut options = storm();
    options.cores = None;
    options.faults = vec![Kind::Power, Kind::Crash, Kind::Partition, Kind::Scattered];
    // In these seeds the new leader crashed before its repair was durable, or the missing entries
    // lay before a change of term or after a peer's own missing entries.
    for seed in [6_001_149, 6_001_189, 6_001_236, 6_001_294] {
        check(seed, &options);
    }
    // In this seed a fetched snapshot replaced the logs that held the last copies of an old entry.
    options
        .faults
        .splice(3..3, [Kind::ErasedEnd, Kind::OldImage, Kind::EmptyDisk]);
    check(6_000_082, &options);
}

/// This is a regression test. A stalled disk delayed the log's base record for one snapshot. When
/// the record became durable, the cleanup also deleted the files of a newer snapshot that was being
/// fetched. After the next start, the replica lacked entries that it had acknowledged.
#[test]
fn a_late_base_takes_no_files_of_a_fetch() {
    for seed in [39, 142, 167, 256] {
        check(seed, &storm());
    }
}

#[test]
fn one_seed_is_one_run() {
    for seed in [3, 5] {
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
        report::failure(outcome, "sim")
    );
}
