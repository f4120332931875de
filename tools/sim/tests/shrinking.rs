//! Tests that shrinking makes a failing run smaller with the same failure, and leaves a passing run
//! alone.

use sim::run;
use sim::setup::Setup;
use sim::shrink::shrink;

use crate::seeds::options;
use crate::worlds::parsed;

#[test]
fn a_failing_run_loses_what_it_does_not_need() {
    let setup = Setup::of("--minutes 0.125 --faults settled --plant machine-applies-twice");
    let shrunk = shrink(3, &setup).expect("the planted fault shows");
    assert_eq!(shrunk.asked.only_faults, Some(vec![]), "it needs no fault");
    assert_eq!(shrunk.asked.topology.nodes(), 3);
    assert_eq!(shrunk.asked.topology.clusters[0].groups, 1);
    assert!(shrunk.asked.faulty_ns < 7_500_000_000);
    let printed = parsed(&shrunk.setup.command(3))
        .asked(3)
        .expect("valid flags");
    let again = run::run(3, &printed);
    assert_eq!(again.numbers.trace_hash, shrunk.outcome.numbers.trace_hash);
    assert_eq!(again.broken, shrunk.outcome.broken, "it replays");
}

#[test]
fn a_run_that_keeps_all_promises_is_not_shrunk() {
    assert!(shrink(3, &Setup::of("--topology three --minutes 0.03")).is_none());
}

#[test]
fn a_fault_that_is_left_out_changes_no_other() {
    let mut options = options(3, 4);
    let drawn = run::run(5, &options).numbers.drawn;
    assert!(drawn > 1);
    for number in 0..drawn {
        options.only_faults = Some(vec![number]);
        let alone = run::run(5, &options).numbers;
        assert_eq!(alone.drawn, drawn, "the others are drawn as before");
        assert!(alone.faults.values().sum::<u64>() <= 1);
    }
}
