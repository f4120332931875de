//! Tests payments through the production stack while operators restore clusters and change region maps.

use std::collections::BTreeSet;

use crate::seeds::check_flags;

#[test]
fn regions_pay_each_other_through_ledger_clients_and_shortcuts() {
    let flags = "--world payments --with routes,ledger-client,details --minutes 0.05";
    let numbers = check_flags(2, flags).numbers;
    assert!(numbers.answered > numbers.refused);
}

#[test]
fn erased_keys_leave_the_backup_and_no_restore_brings_an_attachment_back() {
    let numbers = check_flags(6, "--world backups --with erasures").numbers;
    assert!(numbers.faults.contains_key("attachment-erased"));
}

#[test]
#[ignore = "slow"]
fn erasures_hold_in_every_world_with_backups() {
    let actions = ["attachment-erased", "cluster-erased"];
    run_until_all_happened("--world backups --with erasures", 11, &actions);
}

/// A chain is booked completely or not at all. A refused payment was not booked before, and is not booked later.
#[test]
#[ignore = "slow"]
fn every_world_answers_truthfully_and_the_operator_takes_every_action() {
    let actions = [
        "cluster-restored",
        "cluster-founded-again",
        "map-changed",
        "region-cut",
        "decider-dead",
    ];
    // Each world runs twice.
    run_until_all_happened("--world payments", 22, &actions);
}

#[test]
#[ignore = "slow"]
fn shortcuts_and_new_maps_keep_every_answer_truthful() {
    run_until_all_happened(
        "--world payments --with routes",
        11,
        &["map-changed", "wrong-map-given"],
    );
}

/// A call waits only for the open chains that it depends on. Payments to a region go on when one of its sites
/// stops answering, if the other sites have a quorum.
#[test]
#[ignore = "slow"]
fn callers_of_one_ledger_client_get_true_answers_and_do_not_wait_for_each_other() {
    run_until_all_happened(
        "--world payments --with ledger-client",
        11,
        &["decider-dead", "site-dark"],
    );
}

#[test]
#[ignore = "slow"]
fn backups_restore_exactly_and_regions_agree_after_every_disaster() {
    let actions = [
        "trial-restore",
        "restore-repeated",
        "successor-started",
        "reconciled",
    ];
    run_until_all_happened("--world backups", 5, &actions);
}

#[test]
#[ignore = "slow"]
fn a_horizon_changes_no_answer_and_loses_no_row() {
    let actions = [
        "horizon-moved",
        "old-history-evicted",
        "old-history-fetched",
        "old-file-damaged",
    ];
    run_until_all_happened("--world history", 3, &actions);
}

#[test]
#[ignore = "slow"]
fn no_last_copy_is_given_up_whatever_the_store_and_the_operator_do() {
    let actions = [
        "object-lost",
        "object-damaged",
        "objects-swapped",
        "object-hidden",
        "all-objects-hidden",
        "store-unmounted",
        "old-key-destroyed",
        "previous-store-deleted",
        "empty-store-given",
        "used-store-given",
        "store-dropped",
        "disk-limit-dropped",
        "clocks-jumped",
        "chapter-rebuilt",
        "loss-accepted",
    ];
    run_until_all_happened("--world stores", 9, &actions);
}

/// Runs this many seeds in the world of `flags`, and further ones until every action has been drawn.
fn run_until_all_happened(flags: &str, seeds: u64, actions: &[&str]) {
    let mut missing = BTreeSet::from_iter(actions.iter().copied());
    for seed in 0..200 {
        if seed >= seeds && missing.is_empty() {
            break;
        }
        let numbers = check_flags(seed, flags).numbers;
        assert!(numbers.answered > numbers.refused, "seed {seed}");
        missing.retain(|action| !numbers.faults.contains_key(action));
    }
    assert!(missing.is_empty(), "{missing:?} never happened");
}
