//! Declares one test for each file in the folder `scenarios`, so that a scenario can be run by its
//! name.

use std::path::Path;

use crate::datadriven::texts;
use crate::scenarios::check;

macro_rules! scenarios {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            check(stringify!($name));
        })*

        const NAMES: &[&str] = &[$(stringify!($name)),*];
    };
}

scenarios! {
    check_quorum_leader_steps_down
    commit_is_never_taken_back
    commit_old_terms_only_through_an_own_entry
    commit_waits_for_durable_copies
    commit_without_the_leaders_disk
    damage_empty_disk_returns_as_a_learner
    damage_found_late_is_repaired_in_an_idle_group
    damage_known_end_refuses_whoever_lacks_something
    damage_known_end_votes_for_whoever_has_everything
    damage_lost_entries_are_not_counted
    damage_lost_entries_do_not_vote_until_repaired
    damage_lost_votes_are_forgiven_to_a_learner
    damage_lost_votes_do_not_stop_a_group_that_commits_on_all
    damage_lost_votes_matter_until_a_later_entry_is_committed
    damage_old_disk_catches_up_and_counts_again
    damage_second_disk_soon_after_the_first_counts_in_an_idle_group
    election_first_rank_leads
    election_learner_counts_in_no_quorum
    election_non_voters_disturb_no_term
    election_one_vote_per_term
    election_rank_never_refuses_a_vote
    election_refuses_a_shorter_log
    election_removed_node_disturbs_no_term
    election_two_candidates_one_winner
    flow_a_turn_sends_a_bounded_amount
    flow_proposals_are_refused_when_too_many_are_open
    flow_proposals_are_refused_when_too_many_bytes_are_open
    flow_window_bounds_bytes_in_flight
    flow_window_bounds_entries_in_flight
    flow_window_bounds_messages_in_flight
    idle_group_is_silent
    idle_group_wakes_without_losing_a_vote
    membership_joint_is_left_by_itself
    membership_joint_needs_both_halves
    membership_new_voter_catches_up_as_learner
    membership_one_change_at_a_time
    membership_removed_leader_hands_over
    membership_removed_node_does_not_return
    membership_single_step
    membership_waits_for_an_own_entry
    prevote_cut_off_node_raises_no_term
    quorum_change_rules_from_the_log_on
    quorum_commit_is_not_lowered_while_voters_lag
    quorum_leader_never_counts_fewer
    quorum_read_asks_by_the_newest_configuration
    quorum_read_counts_no_learner
    quorum_read_needs_no_leader
    quorum_sizes_that_do_not_meet_are_impossible
    quorum_small_commit_large_election
    quorum_wrong_order_of_steps_is_refused
    read_at_a_follower_asks_the_leader
    read_of_an_isolated_leader_is_not_answered
    read_waits_for_an_entry_of_the_own_term
    replication_acknowledgements_out_of_order
    replication_backtracks_by_terms
    replication_conflicting_suffix_is_overwritten
    replication_late_completion_of_an_overwritten_entry
    replication_minority_cannot_commit
    replication_of_an_entry_that_the_leader_cannot_read
    replication_probes_until_the_logs_agree_then_streams
    restart_keeps_what_was_promised
    return_of_a_restarted_leader
    single_node_commits_alone
    snapshot_carries_the_configuration
    snapshot_compaction_meanwhile
    snapshot_follows_a_lost_probe_in_a_busy_group
    snapshot_interrupted_by_a_crash
    snapshot_of_a_deposed_leader
    snapshot_overlaps_with_the_log
    snapshot_that_is_lost_is_offered_again
    snapshot_to_a_follower_behind_the_log
    stickiness_a_vote_is_refused_while_the_leader_is_heard
    stickiness_live_leader_is_not_disturbed
    transfer_moves_leadership_at_once
    transfer_that_fails_is_aborted
    transfer_waits_for_the_log_and_refuses_proposals
}

#[test]
fn every_scenario_is_a_test() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let files: Vec<String> = texts(&folder).into_iter().map(|(name, _)| name).collect();
    assert_eq!(files, NAMES, "a line for each file, in order");
}
