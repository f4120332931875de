//! Runs a short version of the fault-injection program `faults` (see docs/internals/simulation.md). Each
//! fault, and three of the operator procedures, is applied once to real processes.

use std::path::Path;

use bench::faults::{FAULTS, Fault, Trouble};

#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_to_any_fault() {
    let program = Path::new(env!("CARGO_BIN_EXE_quorate"));
    // Consecutive seeds alternate between the I/O drivers.
    for (seed, fault) in (0..).zip(FAULTS) {
        match fault.run(program, seed) {
            Ok(passed) => assert!(passed.transfers > 0, "{}: nothing was shown", fault.name),
            Err(failed) if matches!(failed.trouble, Trouble::Impossible(_)) => {
                crate::skipping::skip("namespaces", format!("{}: {}", fault.name, failed.trouble));
            }
            Err(failed) => panic!("{failed}"),
        }
    }
}

#[test]
#[ignore = "slow"]
fn answers_and_health_stay_truthful_through_procedures() {
    let program = Path::new(env!("CARGO_BIN_EXE_quorate"));
    for (name, seed) in [
        ("restore-region", 1),
        ("change-map", 1),
        ("disk-in-request", 1),
    ] {
        let procedure = Fault::named(name).expect("it is in the table");
        match procedure.run(program, seed) {
            Ok(passed) => assert!(passed.transfers > 0, "{name}: nothing was shown"),
            Err(failed) => panic!("{failed}"),
        }
    }
}
