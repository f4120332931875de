//! Tests payments between regions while some are cut off or lost, and requests with consistency
//! options.

use ledger::instruction::operation::RESOLVE;
use ledger::transaction::Resolve;
use sim::atlas::topology;
use sim::faults::Kind;
use sim::machine::Workload;
use sim::plan::{Asked, Mutant, Plan};
use sim::run;
use sim::traits::Trait;
use sim::verdict::{Broken, Scope};
use sim::world::World;
use transaction::mutants::Mutant as Fault;
use zerocopy::FromBytes;

use crate::seeds::{assert_unbroken, options, seeds};

fn bank(seconds: u64) -> Asked {
    Asked {
        topology: topology("bank20x5", None, 1).expect("the model needs no files"),
        workload: Workload::Chains,
        cores: Some(1),
        faults: Kind::ALL.to_vec(),
        ..options(5, seconds)
    }
}

/// Returns a bank of three regions and the decision clusters.
fn small_bank(seconds: u64) -> Asked {
    let mut options = bank(seconds);
    options.topology.clusters.drain(3..20);
    options.faults = vec![Kind::Partition];
    options
}

#[test]
#[ignore = "slow"]
fn twenty_regions_keep_their_payments_whole_while_some_are_lost() {
    let mut options = bank(12);
    options.rate = Some(5);
    let outcome = run::run(1, &options);
    assert_unbroken(&outcome);
    assert!(outcome.numbers.faults.contains_key("region-lost"));
}

#[test]
fn every_region_and_a_decider_post_payments() {
    let mut options = small_bank(5);
    options.faults.clear();
    let mut world = World::new(Plan::draw(1, options)).expect("it starts");
    world
        .run_until(world.plan.asked.faulty_ns)
        .expect("no promise is broken");
    let posts = |cluster| {
        world.chronicle.read(|groups| {
            let entries = groups[&Scope { cluster, group: 0 }].values();
            let resolves = entries.filter(|entry| entry.operation == RESOLVE);
            let mut first = resolves.filter_map(|one| Resolve::read_from_prefix(&one.payload).ok());
            first.any(|(resolve, _)| resolve.posts == 1)
        })
    };
    assert!((0..3).all(posts) && (3..6).any(posts));
}

#[test]
#[ignore = "slow"]
fn planted_faults_halve_payments_between_regions() {
    for fault in [Fault::SilenceIsConsent, Fault::VoidsAlone] {
        let mut options = small_bank(20);
        options.planted.mutant = Some(Mutant::Chains(fault));
        let halves = |seed| {
            matches!(
                run::run(seed, &options).broken,
                Some(Broken::HalfAChain { .. })
            )
        };
        assert!((0..20).any(halves), "{fault:?} is not noticed");
    }
}

#[test]
fn demands_are_met_while_quorum_sizes_change() {
    let mut options = options(5, 8);
    options.faults = vec![
        Kind::Quorums,
        Kind::Members,
        Kind::Partition,
        Kind::Mute,
        Kind::Power,
    ];
    (options.all_on, options.is_storm) = (true, true);
    options.traits = options.traits.with(&[Trait::Demands]);
    for seed in 0..seeds(2) {
        let outcome = run::run(seed, &options);
        assert_unbroken(&outcome);
    }
}
