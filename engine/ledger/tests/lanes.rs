//! Tests that the groups of a cluster assign disjoint timestamps from `LANES_LEVEL` on.

use ledger::change::{ChangeEvent, ChangeEventsFilter};
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS, GET_CHANGE_EVENTS, PULSE};
use ledger::ledger::Ledger;
use ledger::limits::{LANES_LEVEL, LANES_MAX};
use raft::state_machine::StateMachine;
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
