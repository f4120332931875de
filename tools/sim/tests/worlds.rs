//! Tests that worlds are chosen by their names and traits, and that printed commands repeat their runs.

use std::process::Command;

use clap::ValueEnum;
use sim::setup::Setup;
use sim::worlds::WorldName;

use crate::seeds::{check_flags, seeds};

/// Returns the flags of a printed command that follow its seed.
pub(crate) fn parsed(command: &str) -> Setup {
    let (_, flags) = command.split_once(" -- --seed ").expect("a command");
    Setup::of(flags.split_once(' ').map_or("", |(_, flags)| flags))
}

#[test]
fn every_world_of_a_campaign_is_valid_and_is_named_by_its_command() {
    for world in WorldName::value_variants() {
        let mut missing = world.optional_traits();
        for seed in 0..20 {
            let setup = Setup {
                world: Some(*world),
                with: world.draw_traits(seed),
                ..Setup::of("")
            };
            let command = setup.command(seed);
            setup.asked(seed).expect(&command);
            assert_eq!(parsed(&command), setup);
            missing.retain(|one| !setup.with.contains(one));
        }
        assert_eq!(missing, [], "{world:?}");
    }
}

#[test]
fn a_command_has_every_flag() {
    let setup = Setup::of(
        "--world members --with cores,moves --topology three --workload set --minutes 0.1 \
         --faults crash,power --groups 2 --cores 1 --rate 9 --clients 2 --requests 7 \
         --only-faults 1,4 --plant log-ends-at-damage --rtt folder --all-on --storm --restless",
    );
    assert_eq!(parsed(&setup.command(1)), setup);
    let spaced = Setup {
        topology: Some("a bank's map.csv".to_owned()),
        ..Setup::default()
    };
    assert!(
        spaced
            .command(1)
            .ends_with(r"--topology 'a bank'\''s map.csv'")
    );
}

#[test]
fn flags_that_do_not_fit_the_world_are_refused() {
    let refusals = [
        (
            "--world shards --with splits",
            "these can: long-lookups,cores",
        ),
        ("--with details", "cannot be added"),
        ("--world rules --with moves,region-splits", "one region"),
        ("--world backups --topology five", "of its own"),
        ("--plant nothing", "no candidate"),
    ];
    for (flags, words) in refusals {
        let error = Setup::of(flags).asked(0).expect_err(flags).to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn the_program_repeats_and_shrinks_a_failure_of_a_campaign_with_the_command_that_it_prints() {
    let fails = |flags: &str| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_sim"));
        program
            .env_remove("QUORATE_RTT")
            .args(flags.split_whitespace());
        let output = program.output().expect("it starts");
        let text = String::from_utf8(output.stdout).expect("text");
        assert_eq!(output.status.code(), Some(1), "{flags}: {text}");
        let (story, rest) = text.split_once("replay: ").expect("a command");
        let command = rest.lines().next().and_then(|line| line.split_once(" -- "));
        (story.to_owned(), command.expect("its flags").1.to_owned())
    };
    let first = fails("--campaign --world shards --seeds 1..2 --plant machine-applies-twice");
    assert_eq!(fails(&first.1), first);
    let shrunk = fails(&format!("shrink {}", first.1));
    assert_ne!(shrunk.1, first.1);
    assert_eq!(fails(&shrunk.1), shrunk);
}

#[test]
fn a_log_of_an_old_level_rises_while_nodes_crash() {
    for seed in 0..seeds(4) {
        let numbers = check_flags(seed, "--world rise --minutes 0.1 --rate 150").numbers;
        assert!(numbers.answered > 20, "a run without answers shows nothing");
    }
}

#[test]
fn power_losses_with_stalled_disks_are_survived() {
    for seed in 0..seeds(2) {
        check_flags(seed, "--world power-storm --minutes 0.1");
    }
}

/// Every replica has different damaged entries, and nodes crash while they repair each other.
#[test]
fn scattered_damage_costs_neither_the_group_nor_its_history() {
    let is_scattered = |seed| {
        let numbers = check_flags(seed, "--world repair-storm").numbers;
        numbers.faults.contains_key("scattered")
    };
    assert!((0..20).any(is_scattered));
}
