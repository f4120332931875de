//! Tests which requests a standby sends to the store, and that it refuses a backup whose log has
//! diverged from its own.

use backup::catalog::{Route, RouteError};
use backup::name;
use backup::standby::{Pace, continues, route_onward};
use cold::manifest::Manifest;

use crate::backups::fake_backup::{FakeBackup, SECOND};
use crate::backups::replay::Cluster;

const GROUPS: u64 = 3;

/// A standby that applies nothing, and only polls the store as a real one does.
#[derive(Default)]
struct Follower {
    pace: Pace,
    manifests: Vec<Manifest>,
    applied: Vec<u64>,
    time: u64,
}

impl Follower {
    fn second(&mut self, fixture: &mut FakeBackup) {
        fixture.wall += SECOND;
        self.applied.resize(GROUPS as usize, 0);
        fixture.run(async |store| {
            store.pause(SECOND).await;
            if self.pace.is_due(store, &mut self.manifests).await {
                let route = route_onward(store, &self.applied, &mut self.manifests).await;
                let route = route.unwrap().unwrap();
                self.pace.saw(&route);
                self.applied = route.groups.iter().map(|it| it.mark.index).collect();
                self.time = route.time;
            }
        });
    }
}

#[test]
fn an_idle_standby_costs_cents_and_still_follows_a_change_within_seconds() {
    let (mut fixture, mut follower) = (FakeBackup::new(GROUPS), Follower::default());
    fixture.step(SECOND);
    // S3 charges five dollars for a million listings, and forty cents for a million reads.
    let mut dollars_for_an_hour = |fixture: &mut FakeBackup| {
        let dollars = |fixture: &mut FakeBackup| {
            let done = |kind| fixture.runner.objects().tasks_done(kind) as f64;
            let [list, get, head] = ["list", "get", "head"].map(done);
            (5.0 * list + 0.4 * (get + head)) / 1e6
        };
        let mut sum = 0.0;
        for second in 1..=3_600 {
            if second % 60 == 0 {
                fixture.store_restore_point();
            }
            let before = dollars(fixture);
            follower.second(fixture);
            sum += dollars(fixture) - before;
        }
        sum
    };
    dollars_for_an_hour(&mut fixture);
    let month = 720.0 * dollars_for_an_hour(&mut fixture);
    assert!((0.4..0.6).contains(&month), "{month}");

    let mut seconds_until = |fixture: &mut FakeBackup, time| {
        let has_arrived = |_: &u64| {
            follower.second(fixture);
            follower.time >= time
        };
        (1..).find(has_arrived).unwrap()
    };
    fixture.wall += 1;
    fixture.log(GROUPS - 1);
    let time = fixture.store_restore_point();
    assert!(seconds_until(&mut fixture, time) <= 4 * GROUPS);
    for _ in 0..20 {
        let time = fixture.step(1);
        assert!(seconds_until(&mut fixture, time) <= 2);
    }
}

fn barriers(route: &Route) -> Vec<(u64, u64)> {
    Vec::from_iter(route.groups.iter().map(|it| (it.mark.index, it.mark.time)))
}

#[test]
fn a_standby_knows_its_history_by_its_moment_and_else_by_the_marks_in_the_log() {
    let mut own = Cluster::after(3);
    let reached = own.fixture.route(None).unwrap();
    let goes_on = |cluster: &mut Cluster| {
        let (route, barriers) = (cluster.fixture.route(None).unwrap(), barriers(&reached));
        assert!(route.time > reached.time);
        let continued = async |store: &_| continues(store, (reached.time, &barriers), &route).await;
        cluster.fixture.run(continued).unwrap()
    };
    own.second();
    assert!(goes_on(&mut own));
    (own.fixture.runner.objects()).lose(&name::moment(reached.time));
    assert!(goes_on(&mut own));

    // Start a copy of the cluster from an earlier state, and let the copy's backup advance beyond the standby's
    // position.
    let mut copy = Cluster::after(1);
    copy.fixture.wall += 60 * SECOND;
    for _ in 0..4 {
        copy.second();
        assert!(!goes_on(&mut copy));
    }
}

#[test]
fn a_route_that_ends_before_the_backup_did_says_so_and_names_both_times() {
    let mut cluster = Cluster::after(2);
    let check = |cluster: &mut Cluster| {
        let route = cluster.fixture.route(None).unwrap();
        (cluster.fixture).run(async |store| route.check_newest(store).await)
    };
    let nearest = cluster.fixture.route(None).unwrap().time;
    cluster.fixture.wall += 600 * SECOND;
    let newest = cluster.second();
    assert_eq!(check(&mut cluster), Ok(()));
    cluster.fixture.damage(&name::moment(newest));
    let refusal = check(&mut cluster).unwrap_err();
    assert!(matches!(refusal, RouteError::NewestUnusable { newest: it, .. } if it == newest));
    assert_eq!(refusal.nearest(), Some(nearest));
    cluster.fixture.runner.objects().lose(&name::moment(newest));
    let marked = newest + 1;
    let missing = RouteError::MomentsMissing { marked, nearest };
    assert_eq!(check(&mut cluster), Err(missing.clone()));

    // The check must also cover groups that the restore point does not name, such as those split off
    // later.
    let mut route = cluster.fixture.route(None).unwrap();
    route.groups.clear();
    assert_eq!(
        (cluster.fixture).run(async |store| route.check_newest(store).await),
        Err(missing)
    );
}
