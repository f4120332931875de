//! Tests that the groups of a cluster assign disjoint timestamps from `LANES_LEVEL` on.

use std::collections::BTreeSet;

use ledger::account::Account;
use ledger::change::{ChangeEvent, ChangeEventsFilter};
use ledger::directory::{Directory, Step, StepStatus};
use ledger::instruction::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, GET_CHANGE_EVENTS, PULSE, REASSIGN,
};
use ledger::ledger::Ledger;
use ledger::limits::{LANES_LEVEL, LANES_MAX};
use machine::levels::{LEVEL_MAX, LEVEL_MIN};
use machine::state_machine::StateMachine;
use zerocopy::{FromZeros, IntoBytes};

use crate::commands::{self, query, restore_pieces, take_snapshot};
use crate::script::{ROOMY, account, results, transfer};

const SECOND: u64 = 1_000_000_000;

fn assigned(group: u64, groups: u64) -> Ledger {
    let mut ledger = Ledger::new(ROOMY).expect("sound limits");
    ledger.assign_group(group, groups);
    ledger
}

/// Applies a command and returns the timestamps of its results.
fn apply(ledger: &mut Ledger, time: u64, operation: u8, payload: &[u8]) -> Vec<u64> {
    let reply = commands::apply(ledger, time, operation, payload);
    let results = results(&reply).iter();
    results.map(|result| result.timestamp.get()).collect()
}

fn open_accounts(ledger: &mut Ledger) -> Vec<u64> {
    let accounts = [account("account 1"), account("account 2")];
    apply(ledger, SECOND, CREATE_ACCOUNTS, accounts.as_bytes())
}

#[test]
fn below_the_level_every_nanosecond_is_taken() {
    let mut ledger = assigned(2, 3);
    ledger.raise(LANES_LEVEL - 1);
    assert_eq!(open_accounts(&mut ledger), [SECOND, SECOND + 1]);
    ledger.raise(LANES_LEVEL);
    assert_eq!(open_accounts(&mut assigned(2, 3)), [SECOND, SECOND + 1]);
    let third = account("account 3");
    let times = apply(&mut ledger, 0, CREATE_ACCOUNTS, third.as_bytes());
    assert_eq!(times, [SECOND + 4]);
}

#[test]
fn transfers_and_expiries_keep_the_lane_also_after_a_restore() {
    for (group, groups, step) in [(0, 1, 1), (2, 3, 3), (LANES_MAX + 5, 1_000, LANES_MAX)] {
        let (mut first, mut ledger) = (assigned(group, groups), assigned(group, groups));
        first.raise(LANES_LEVEL);
        open_accounts(&mut first);
        let snapshot = take_snapshot(&mut first, 1 << 20);
        restore_pieces(&mut ledger, &[], [&snapshot[..]]).expect("sound");
        assert_eq!(ledger.level(), LANES_LEVEL);

        let line = |id| format!("transfer {id} 1->2 5 pending timeout=1");
        let events = [1, 2, 3].map(|id| transfer(&line(id)));
        apply(&mut ledger, 0, CREATE_TRANSFERS, events.as_bytes());
        apply(&mut ledger, 3 * SECOND, PULSE, &[]);
        let mut filter = ChangeEventsFilter::new_zeroed();
        filter.limit = 9.into();
        let changes: Vec<ChangeEvent> = query(&ledger, GET_CHANGE_EVENTS, filter.as_bytes());
        let times: Vec<u64> = changes.iter().map(|one| one.timestamp.get()).collect();
        assert_eq!(times.len(), 6);
        assert!(times.iter().all(|time| time % step == group % step));
        assert!(times.is_sorted_by(|one, next| one < next), "{times:?}");
    }
}

/// The time that a ledger reports must exclude the nanoseconds that it skipped because they belong to
/// other groups. Otherwise the leader would continue from that time, and timestamps would outrun the
/// clock under load.
#[test]
fn skipped_nanoseconds_are_not_the_groups_time() {
    let mut ledger = assigned(0, LANES_MAX);
    ledger.raise(LANES_LEVEL);
    let events = vec![account("account 0"); 8_000];
    for _ in 0..8 {
        apply(&mut ledger, SECOND, CREATE_ACCOUNTS, events.as_bytes());
    }
    assert!((SECOND - SECOND / 20..=SECOND).contains(&ledger.time()));
}

/// Lets each group assign 200 timestamps, starting at this time, and returns the number of duplicates.
fn repetitions(groups: &mut [Ledger], time: u64) -> usize {
    // These events fail, and each uses a timestamp all the same.
    let events = vec![Account::new(0, 0, 0); 200];
    let times = groups.iter_mut();
    let times =
        Vec::from_iter(times.flat_map(|one| apply(one, time, CREATE_ACCOUNTS, events.as_bytes())));
    times.len() - BTreeSet::from_iter(&times).len()
}

fn founded(groups: u64, level: u8) -> Vec<Ledger> {
    let mut all = Vec::from_iter((0..groups).map(|group| assigned(group, groups)));
    all.iter_mut().for_each(|one| one.raise(level));
    all
}

fn take(group: &mut Ledger, time: u64, step: Step, next: &Directory) -> Directory {
    let reply = commands::apply(group, time, REASSIGN, &next.encode(step as u8));
    let (status, recorded) = StepStatus::decode(&reply).expect("a status");
    assert_eq!(status, StepStatus::Done);
    recorded
}

/// Returns a group that has loaded a snapshot of `original`.
fn restored(original: &mut Ledger, group: u64, founders: u64) -> Ledger {
    let (snapshot, mut copy) = (take_snapshot(original, 1 << 20), assigned(group, founders));
    restore_pieces(&mut copy, &[], [&snapshot[..]]).expect("sound");
    copy
}

/// Splits off these ledgers as the nodes do, and returns the new directory.
fn split(groups: &mut Vec<Ledger>, directory: &Directory, ledgers: &[u32], time: u64) -> Directory {
    let mut next = directory.with(ledgers, None).expect("a split");
    let (parent, child) = (directory.group_of(ledgers[0]) as usize, directory.groups());
    let founders = directory.founding_groups();
    if let Some(&donor) = next.lane_donors().get(&child)
        && groups[0].level() == LEVEL_MAX
    {
        next = take(&mut groups[donor as usize], time, Step::NarrowLane, &next);
        groups[donor as usize] = restored(&mut groups[donor as usize], donor, founders);
    }
    let next = take(&mut groups[parent], time, Step::Release, &next);
    let child = restored(&mut groups[parent], child, founders);
    groups.push(child);
    next
}

#[test]
fn no_two_groups_share_a_timestamp_however_many_were_formatted_or_split_off() {
    for founders in [1, 24, 40, 130] {
        let (mut groups, mut directory) = (founded(founders, LEVEL_MAX), Directory::new(founders));
        let splits = if founders == 1 { 70 } else { 12 };
        for nth in 1..=splits {
            // Group 0 gives away two ledgers, and the new group then gives away the second of them.
            let ledgers = [nth, nth + 1].map(|one| (one * founders) as u32);
            let leaving = &ledgers[..1 + nth as usize % 2];
            directory = split(&mut groups, &directory, leaving, nth * SECOND);
            if nth % 4 == 0 || nth == splits {
                let repeated = repetitions(&mut groups, nth * SECOND + SECOND / 2);
                assert_eq!(repeated, 0, "{founders} groups and {nth} splits");
            }
        }
    }
}

#[test]
fn groups_that_share_lanes_stop_doing_so_at_the_next_level() {
    let (mut groups, mut directory) = (founded(24, LEVEL_MIN), Directory::new(24));
    for nth in 1..=5 {
        directory = split(&mut groups, &directory, &[24 * nth], SECOND);
    }
    assert!(repetitions(&mut groups, 2 * SECOND) > 0);
    let narrowing = directory.encode(Step::NarrowLane as u8);
    assert!(groups[24].admit(REASSIGN, &narrowing).is_err());
    groups.iter_mut().for_each(|one| one.raise(LEVEL_MAX));
    for donor in directory.lane_donors().into_values() {
        take(
            &mut groups[donor as usize],
            3 * SECOND,
            Step::NarrowLane,
            &directory,
        );
    }
    assert_eq!(repetitions(&mut groups, 4 * SECOND), 0);
}

#[test]
fn only_a_group_with_a_narrow_lane_waits_for_the_clock() {
    let events = vec![account("account 0"); 8_000];
    for (groups, waits) in [(LANES_MAX, false), (65_536, true)] {
        let mut ledger = assigned(0, groups);
        ledger.raise(LEVEL_MAX);
        apply(&mut ledger, SECOND, CREATE_ACCOUNTS, events.as_bytes());
        assert_eq!(
            [0, SECOND].map(|time| ledger.hooks().schedule.lacks_timestamps(time)),
            [waits; 2]
        );
        assert!(!ledger.hooks().schedule.lacks_timestamps(2 * SECOND));
    }
}
