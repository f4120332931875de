//! Tests two-phase commit against real ledgers, with coordinators that may crash at any time.

mod bank;
mod carrying;
mod guessing;
mod judges;
mod maps;
mod model;
mod nonsense;
mod old_reservations;
mod order;
mod peering;
mod reconciling;
mod remote_payments;
mod restored_bank;
mod retries;
mod sequences;
mod shortcuts;
mod world;

use ledger::mutants as books;
use transaction::mutants as carriers;

use crate::carrying::run;
use crate::world::World;

/// Number of simulated worlds, unless `QUORATE_CHAINS` is set.
const SEEDS: u64 = 2_000;

fn every_chain_is_whole_or_absent(found: fn(u64) -> World) {
    let requested = std::env::var("QUORATE_CHAINS");
    let seeds = requested.map_or(SEEDS, |count| {
        count.parse().expect("QUORATE_CHAINS is a number")
    });
    let mut posted = 0;
    for seed in 0..seeds {
        posted += run(found, seed).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    }
    assert!(posted > seeds, "{posted} chains happened");
}

#[test]
fn every_chain_happens_as_a_whole_or_not_at_all() {
    every_chain_is_whole_or_absent(World::found);
}

#[test]
fn every_chain_over_regions_happens_as_a_whole_or_not_at_all() {
    every_chain_is_whole_or_absent(World::of_regions);
}

/// Plants each of the faults in turn, and asserts that some seed of this world fails a check.
fn assert_caught<M: Copy + std::fmt::Debug>(
    found: fn(u64) -> World,
    plant: fn(Option<M>),
    faults: &[M],
) {
    for &fault in faults {
        plant(Some(fault));
        let caught = (0..SEEDS).find_map(|seed| Some((seed, run(found, seed).err()?)));
        plant(None);
        assert!(caught.is_some(), "{fault:?} is not noticed");
    }
}

#[test]
fn planted_faults_are_caught() {
    use books::Mutant as B;
    use carriers::Mutant as C;
    let faults = [
        C::PostsOnOneYes,
        C::PostsUndecided,
        C::FollowForgotten,
        C::VoidsAlone,
    ];
    assert_caught(World::found, carriers::plant, &faults);
    let faults = [
        C::PostsOnOneYes,
        C::VoidsAlone,
        C::SilenceIsConsent,
        C::DeciderForgotten,
    ];
    assert_caught(World::of_regions, carriers::plant, &faults);
    let faults = [B::DecidedAgain, B::PostForgotten];
    assert_caught(World::found, books::plant, &faults);
    assert_caught(
        World::of_regions,
        books::plant,
        &[B::WithdrawsAfterDelegation, B::NoFence],
    );
}
