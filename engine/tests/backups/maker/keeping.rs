//! Tests which objects the restore point maker removes and locks, also if clocks are wrong or the store belongs to
//! another cluster.

use backup::name;
use backup::retention::thin_group;
use cold::kinds::{Kind, Lock};
use cold::offload::Policy;
use cold::store::{Outcome, Task};
use machine::state_machine::StateMachine;

use super::DAY;
use super::cluster::{Cluster, SECOND};
use crate::backups::simulated_time::EPOCH;

const PERIOD: u64 = 200;

/// Returns a cluster that stores a snapshot every ten seconds, and has run for half of its retention
/// period.
fn keeping(policy: Policy, has_store_clock: bool) -> Cluster {
    let mut cluster = Cluster::new(1);
    (cluster.settings.policy, cluster.has_store_clock) = (policy, has_store_clock);
    (cluster.settings.thin_every, cluster.settings.state_every) = (5 * SECOND, 10 * SECOND);
    cluster.memory().has_locks = matches!(policy, Policy::Lock(_));
    cluster.start_maker();
    cluster.trickle(PERIOD / 2);
    cluster
}

impl Cluster {
    fn trickle(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.write(0, 0);
            self.pass(1, &[]);
        }
    }

    fn set_clocks(&mut self, skew: i64, restarts: bool) {
        (self.skew, self.groups[0].borrow_mut().skew) = (skew, skew);
        if restarts {
            self.makers.clear();
            self.start_maker();
        }
    }

    fn names_of(&mut self, kind: Kind) -> Vec<String> {
        let names = self.memory().objects().map(|(name, _)| name.to_owned());
        names.filter(|name| Kind::of(name) == Some(kind)).collect()
    }

    fn expires_upto(&mut self) -> u64 {
        let policy = self.settings.policy;
        self.run(async |store| thin_group(store, 0, policy).await)
            .unwrap()
    }

    /// Returns the remaining time of an object's lock in seconds, by the correct clock.
    fn locked_for(&mut self, name: &str) -> u64 {
        let name = name.to_owned();
        match self.run(async |store| store.perform(Task::LockOf { name }).await) {
            Ok(Outcome::LockedUntil(until)) => until.saturating_sub((EPOCH + self.now) / SECOND),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_wrong_clock_expires_nothing_even_if_the_store_has_it_too_and_the_node_restarts() {
    for case in 0..12 {
        let (has_store_clock, restarts) = (case & 1 == 1, case & 2 == 2);
        let mut cluster = keeping(Policy::Expire(PERIOD), has_store_clock);
        let restore_points = cluster.names_of(Kind::Moment);
        for skew in [[365 * DAY, DAY / 144, -365 * DAY][case / 4], 0] {
            cluster.set_clocks(skew, restarts);
            cluster.trickle(12);
            assert_eq!(cluster.expires_upto(), 0, "case {case}");
            assert!(
                restore_points.iter().all(|it| cluster.memory().has(it)),
                "case {case}"
            );
        }
    }
}

#[test]
fn a_group_that_falls_quiet_soon_after_a_snapshot_gets_another_with_its_last_change() {
    let snapshot_at = |cluster: &Cluster| {
        let barrier = cluster.groups[0]
            .borrow()
            .ledger
            .hooks()
            .schedule
            .backup_mark();
        barrier.and_then(|barrier| barrier.snapshot_at).unwrap().0
    };
    let mut cluster = keeping(Policy::Expire(PERIOD), true);
    let before = snapshot_at(&cluster);
    while snapshot_at(&cluster) == before {
        cluster.trickle(1);
    }
    cluster.pass(2, &[]);
    let (last_change, _) = cluster.write(0, 0);
    cluster.pass(3, &[]);
    assert!(snapshot_at(&cluster) < last_change, "the snapshot is young");
    cluster.pass(90, &[]);
    assert!(snapshot_at(&cluster) > last_change);
}

#[test]
fn after_an_outage_the_backup_expires_when_the_cluster_has_run_for_the_period() {
    let mut cluster = keeping(Policy::Expire(PERIOD), false);
    let last = name::moment(cluster.report().newest.unwrap());
    cluster.set_clocks(365 * DAY, true);
    cluster.trickle(PERIOD - 10);
    assert!(cluster.memory().has(&last) && cluster.names_of(Kind::Leap).len() == 1);
    assert!(cluster.expires_upto() > 0);
    cluster.trickle(30);
    assert!(!cluster.memory().has(&last) && cluster.names_of(Kind::Leap).is_empty());
}

#[test]
fn locks_follow_the_stores_clock_and_what_all_objects_need_stays_locked_longest() {
    for skew in [3_650 * DAY, -365 * DAY] {
        let mut cluster = keeping(Policy::Lock(PERIOD), true);
        let (name, pieces) = (Kind::RewrappedKey.prefix(0) + "a/b", Vec::new());
        let create = Task::Create { name, pieces };
        cluster
            .run(async |store| store.perform(create).await)
            .unwrap();
        cluster.set_clocks(skew, true);
        for _ in 0..3 {
            cluster.trickle(PERIOD / 2);
            let newest = name::moment(cluster.report().newest.unwrap());
            assert!(cluster.locked_for(&newest).abs_diff(PERIOD) < 6, "{skew}");
            for kind in [Kind::Owner, Kind::RewrappedKey] {
                let name = cluster.names_of(kind).remove(0);
                assert_eq!(kind.row().lock, Lock::Longest);
                assert!(
                    (2 * PERIOD..3 * PERIOD).contains(&cluster.locked_for(&name)),
                    "{name}"
                );
            }
        }
    }
}

#[test]
fn a_maker_removes_nothing_of_another_history_with_the_same_number() {
    let mut first = keeping(Policy::Keep, true);
    let mut copy = Cluster::new(1);
    (copy.now, copy.store().memory) = (first.now, first.store().memory.take());
    (copy.settings.policy, copy.settings.thin_every) = (Policy::Expire(1), SECOND);
    copy.groups[0].borrow_mut().uploads = false;
    let restore_points = copy.names_of(Kind::Moment);
    copy.start_maker();
    copy.trickle(10);
    assert_eq!(copy.names_of(Kind::Moment), restore_points);
}
