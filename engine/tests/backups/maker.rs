//! Tests the *maker*, which is the service that creates the backup's restore points, against real ledgers.

mod cluster;
mod cost;
mod keeping;
mod scrub;

use backup::maker::Obstacle;
use backup::moment::StoredMoment;
use backup::name;
use backup::ownership::claim;
use cold::jobs::publish::Change;
use cold::manifest::{Manifest, Retention, Stored};
use cold::name::{ContentHash, Segment};
use cold::offload::Policy;
use cold::store::{Outcome, Task};
use ledger::instruction::operation as op;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use self::cluster::{Cluster, SECOND};
use crate::backups::simulated_time::EPOCH;

const DAY: i64 = 86_400 * SECOND as i64;

/// Returns a cluster whose groups have been busy and backed up for a while.
fn running(groups: u64) -> Cluster {
    let mut cluster = Cluster::new(groups);
    cluster.start_maker();
    cluster.pass(9, &Vec::from_iter(0..groups as usize));
    assert!(cluster.age() < 3 * SECOND, "{:?}", cluster.report());
    cluster
}

/// Returns whether a restore to this restore point contains the entry with this index and timestamp.
fn contains(restore_point: &StoredMoment, group: usize, entry: (u64, u64)) -> bool {
    let (index, time) = entry;
    index <= restore_point.marks().nth(group).unwrap().index && time <= restore_point.time()
}

#[test]
fn no_moment_has_an_effect_without_its_cause_whatever_makers_and_clocks_do() {
    let mut contained = 0;
    let factor = std::env::var("QUORATE_SEEDS_FACTOR").map_or(1, |text| text.parse().unwrap());
    for seed in 0..2 * factor {
        let (mut cluster, mut pairs) = (Cluster::new(5), Vec::new());
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |bound: u64| random.next_u64() % bound;
        for step in 0..2_000 {
            if step % 300 == 0 {
                // The second maker overlaps with the first, as after a change of leader.
                cluster.makers.truncate(below(2) as usize);
                cluster.start_maker();
                cluster.skew = (below(3) as i64 - 1) * DAY / 48;
                cluster.groups[below(5) as usize].borrow_mut().skew = -(below(2 * SECOND) as i64);
            }
            if below(80) == 0 {
                cluster.write(below(5) as usize, 0);
            }
            cluster.step(|cluster, request| {
                if request.operation != op::GET_MARKS && below(2) == 0 {
                    let (from, to) = (below(5) as usize, request.group as usize);
                    let cause = cluster.write(from, 0);
                    pairs.push((from, cause, to, cluster.write(to, cause.1)));
                }
            });
        }
        let restore_points = cluster.restore_points();
        assert!(
            restore_points.len() > 10,
            "seed {seed}: {}",
            restore_points.len()
        );
        for restore_point in &restore_points {
            assert!(restore_point.time() <= EPOCH + cluster.now);
            for (from, cause, ..) in pairs
                .iter()
                .filter(|it| contains(restore_point, it.2, it.3))
            {
                assert!(contains(restore_point, *from, *cause), "seed {seed}");
                contained += 1;
            }
            for (barrier, group) in restore_point.marks().zip(&cluster.groups) {
                let later = &group.borrow().log[barrier.index as usize..];
                let is_after = |(first, _): &(u64, _)| *first == 0 || *first > restore_point.time();
                assert!(barrier.time < restore_point.time() || later.iter().all(is_after));
            }
        }
    }
    assert!(contained > 166 * factor, "{contained}");
}

#[test]
fn times_rise_over_a_change_of_leader_and_when_clocks_step() {
    let mut cluster = running(2);
    cluster.pass(7, &[]);
    let (before, entries) = (
        cluster.report().newest,
        cluster.groups[1].borrow().log.len(),
    );
    cluster.makers.clear();
    cluster.start_maker();
    cluster.pass(1, &[]);
    assert!(cluster.report().newest > before && cluster.age() < 2 * SECOND);
    assert_eq!(
        cluster.groups[1].borrow().log.len(),
        entries,
        "its old mark is adopted"
    );

    let before = cluster.report().newest;
    cluster.groups[1].borrow_mut().skew = -8 * SECOND as i64;
    cluster.makers.clear();
    cluster.start_maker();
    cluster.pass(3, &[1]);
    assert_eq!(cluster.report().newest, before);
    assert_eq!(cluster.report().obstacle(), Some(&Obstacle::Time(1)));
    cluster.pass(10, &[1]);
    assert!(cluster.report().newest > before);

    // The clock of one group is far ahead, so restore points lack its changes until the other groups' times catch up.
    // The reported age of the backup must include those changes.
    cluster.groups[1].borrow_mut().skew = 30 * DAY;
    let change = cluster.write(1, 0);
    assert!(cluster.pass(10, &[0]) > 8 * SECOND);
    cluster.groups[0].borrow_mut().skew = 30 * DAY;
    cluster.pass(3, &[0]);
    assert!(cluster.pass(6, &[0, 1]) < 3 * SECOND);
    assert!(contains(
        &cluster.restore_points().pop().unwrap(),
        1,
        change
    ));
}

#[test]
fn the_age_stays_below_five_seconds_with_a_store_that_takes_100_ms() {
    let mut cluster = Cluster::new(4);
    (cluster.store().latency, cluster.settings.policy) = (SECOND / 10, Policy::Lock(3_600));
    cluster.memory().has_locks = true;
    cluster.start_maker();
    cluster.pass(12, &[0, 1, 2, 3]);
    // In 650 seconds the manifests get checkpoints, and the maker lists the whole store for the second time.
    let ages = (0..650).map(|_| {
        (0..4).for_each(|group| _ = cluster.write(group, 0));
        cluster.pass(1, &[])
    });
    let age = ages.max().unwrap();
    assert!(age < 5 * SECOND, "{age}");
    let name = name::moment(cluster.report().newest.unwrap());
    let lock = cluster.run(async |store| store.perform(Task::LockOf { name }).await);
    let soonest = (EPOCH + cluster.now) / SECOND + 3_590;
    assert!(
        matches!(lock, Ok(Outcome::LockedUntil(until)) if until > soonest),
        "{lock:?}"
    );
}

#[test]
fn moments_wait_for_the_store_and_the_groups_and_go_on_without_help() {
    type Fault = fn(&mut Cluster, bool);
    let down = Obstacle::Store(String::new());
    let faults: [(Fault, Obstacle); 3] = [
        (
            |it, on| it.groups[1].borrow_mut().is_silent = on,
            Obstacle::Silent(1),
        ),
        (
            |it, on| it.groups[2].borrow_mut().uploads = !on,
            Obstacle::Log(2),
        ),
        (|it, on| it.store().is_down = on, down),
    ];
    let mut cluster = running(3);
    for (fault, expected) in faults {
        let (before, began) = (cluster.report().newest, cluster.now);
        fault(&mut cluster, true);
        cluster.pass(40, &[0, 1, 2]);
        assert_eq!(cluster.report().newest, before);
        assert!(cluster.age() >= cluster.now - began);
        match (cluster.report().obstacle().unwrap(), &expected) {
            (Obstacle::Store(cause), Obstacle::Store(_)) => assert!(cause.contains("it is down")),
            (obstacle, _) => assert_eq!(*obstacle, expected),
        }
        fault(&mut cluster, false);
        cluster.pass(24, &[0, 1, 2]);
        while cluster.age() > SECOND {
            cluster.step(|_, _| {});
            assert!(cluster.now < began + 70 * SECOND, "{:?}", cluster.report());
        }
    }

    // A leader restarts and forgets its barrier, which is the entry up to which it must upload the log. The upload has
    // not happened yet, and no later write follows.
    cluster.groups[1].borrow_mut().uploads = false;
    let change = cluster.write(1, 0);
    cluster.pass(5, &[]);
    cluster.groups[1].borrow_mut().restart();
    cluster.groups[1].borrow_mut().uploads = true;
    cluster.pass(6, &[]);
    assert!(contains(
        &cluster.restore_points().pop().unwrap(),
        1,
        change
    ));
}

#[test]
fn a_group_gets_a_state_when_it_has_no_base_and_an_hour_after_its_last() {
    let mut cluster = Cluster::new(2);
    (0..50).for_each(|_| _ = cluster.write(1, 0));
    cluster.groups[1].borrow_mut().stored = 20;
    cluster.start_maker();
    cluster.pass(1, &[]);
    assert_eq!(cluster.report().obstacle(), Some(&Obstacle::State(1)));
    assert!(cluster.restore_points().is_empty());
    cluster.pass(12, &[]);
    assert!(cluster.age() < 3 * SECOND && !cluster.restore_points().is_empty());

    let states = |cluster: &mut Cluster| {
        [0, 1].map(|group| {
            cluster
                .run(async |store| backup::state::list(store, group).await)
                .unwrap()
                .len()
        })
    };
    cluster.pass(10, &[1]);
    assert_eq!(states(&mut cluster), [0, 1]);
    cluster
        .groups
        .iter()
        .for_each(|group| group.borrow_mut().skew = DAY / 23);
    cluster.pass(10, &[1]);
    assert_eq!(states(&mut cluster), [0, 2]);
}

#[test]
fn an_idle_group_gets_a_state_when_its_stored_log_is_long() {
    let mut cluster = Cluster::new(1);
    (0..20).for_each(|_| _ = cluster.write(0, 0));
    cluster.groups[0].borrow_mut().stored = 20;
    let segment = Segment {
        group: 0,
        first: 1,
        last: 20,
        bytes: 200 << 20,
        hash: ContentHash::of(&[]),
        copy: 0,
    };
    let retention = Retention::Keep;
    let put = Change::Put(Stored { segment, retention });
    cluster.run(async |store| claim(store, 7).await).unwrap();
    cluster
        .run(async |store| store.port().publish(put, Manifest::empty(0)).await)
        .unwrap();
    cluster.start_maker();
    cluster.pass(130, &[]);
    let states = cluster.run(async |store| backup::state::list(store, 0).await);
    assert_eq!(states.unwrap().len(), 1);
}

#[test]
fn the_first_restore_point_does_not_count_on_log_that_has_just_expired() {
    let mut cluster = Cluster::new(1);
    cluster.write(0, 0);
    (cluster.groups[0].borrow_mut()).apply(EPOCH + 1, op::MARK_MOMENT, &[0; 8]);
    (0..50).for_each(|_| cluster.step(|_, _| {}));
    cluster.groups[0].borrow_mut().uploads = false;
    cluster.start_maker();
    cluster.pass(1, &[]);
    let expiry = Change::Truncate { upto: 2, now: 0 };
    cluster
        .run(async |store| store.port().publish(expiry, Manifest::empty(0)).await)
        .unwrap();
    cluster.groups[0].borrow_mut().uploads = true;
    cluster.pass(5, &[]);
    let first = cluster.restore_points()[0].marks().next().unwrap();
    let states = cluster.run(async |store| backup::state::list(store, 0).await);
    assert!(states.unwrap().iter().any(|one| one.index <= first.index));
}

#[test]
fn an_idle_group_whose_segment_is_lost_becomes_restorable_again() {
    let mut cluster = Cluster::new(2);
    cluster.settings.thin_every = 20 * SECOND;
    cluster.write(1, 0);
    cluster.start_maker();
    cluster.pass(5, &[0]);
    let prefix = cold::name::segments_of(1);
    let names = Vec::from_iter(cluster.memory().objects().map(|(name, _)| name.to_owned()));
    let segment = names.iter().find(|name| name.starts_with(&prefix));
    cluster.memory().lose(segment.unwrap());
    let route = |cluster: &mut Cluster| {
        let newest = cluster.report().newest;
        cluster.run(async |store| backup::catalog::route(store, newest).await)
    };
    assert!(route(&mut cluster).is_err());
    cluster.pass(60, &[0]);
    assert!(route(&mut cluster).unwrap().groups[1].base.is_some());
    let states = cluster.run(async |store| backup::state::list(store, 1).await);
    assert_eq!(states.unwrap().len(), 1);
}

#[test]
fn idle_groups_cost_a_read_or_two_and_an_idle_cluster_a_moment_a_minute() {
    const GROUPS: u64 = 2_000;
    let mut cluster = Cluster::new(GROUPS);
    cluster.start_maker();
    cluster.pass(10, &[7]);
    let (group_requests, requests) = (cluster.group_requests, cluster.store().requests);
    assert!(cluster.pass(10, &[7]) < 3 * SECOND);
    assert!(cluster.group_requests - group_requests <= 5 * 2 * GROUPS + 40);
    assert!(cluster.store().requests - requests < 5 * 30);
    assert_eq!(cluster.groups[8].borrow().log.len(), 1);

    let mut cluster = running(2);
    cluster.pass(11, &[]);
    let (objects, restore_points) = (
        cluster.memory().objects().count(),
        cluster.restore_points().len(),
    );
    assert!(cluster.pass(180, &[]) < 3 * SECOND);
    assert_eq!(cluster.restore_points().len(), restore_points + 3);
    assert_eq!(cluster.memory().objects().count(), objects + 3);
    cluster.store().is_down = true;
    assert!(
        cluster.pass(180, &[]) < 3 * SECOND,
        "the last moment has everything"
    );
}

#[test]
fn an_idle_cluster_gets_an_entry_a_minute_and_at_most_one_a_period_while_it_lacks_a_snapshot() {
    let growth = |cluster: &mut Cluster| {
        let lengths = |cluster: &Cluster| [0, 1].map(|at| cluster.groups[at].borrow().log.len());
        let before = lengths(cluster);
        cluster.pass(120, &[]);
        [0, 1].map(|at| lengths(cluster)[at] - before[at])
    };
    let mut cluster = Cluster::new(2);
    cluster.settings.thin_every = 20 * SECOND;
    cluster.write(1, 0);
    cluster.start_maker();
    cluster.pass(11, &[]);
    assert!(matches!(growth(&mut cluster), [1..=2, 0]));

    cluster.groups[1].borrow_mut().holds_snapshots = true;
    let prefix = cold::name::segments_of(1);
    let names = Vec::from_iter(cluster.memory().objects().map(|(name, _)| name.to_owned()));
    let segment = names.iter().find(|name| name.starts_with(&prefix));
    cluster.memory().lose(segment.unwrap());
    cluster.pass(90, &[]);
    let (newest, stalled) = (cluster.report().newest, growth(&mut cluster));
    assert_eq!(cluster.report().newest, newest, "the backup stands still");
    assert!(matches!(stalled, [1..=61, 0]), "{stalled:?}");

    cluster.groups[1].borrow_mut().holds_snapshots = false;
    cluster.pass(30, &[]);
    assert!(cluster.report().newest > newest);
    assert!(matches!(growth(&mut cluster), [1..=2, 0]));
}

#[test]
fn a_mark_of_somebody_else_gets_a_moment_with_every_change_at_once() {
    let mut cluster = Cluster::new(3);
    cluster.settings.every = 3_600 * SECOND;
    cluster.start_maker();
    cluster.pass(2, &[]);
    let changes = [1, 2].map(|group| (group, cluster.write(group, 0)));
    cluster.pass(2, &[]);
    assert!(!contains(
        &cluster.restore_points().pop().unwrap(),
        1,
        changes[0].1
    ));
    let time = EPOCH + cluster.now;
    cluster.groups[0]
        .borrow_mut()
        .apply(time, op::MARK_MOMENT, &[0; 8]);
    cluster.pass(1, &[]);
    let restore_points = cluster.restore_points();
    let newest = restore_points.last().unwrap();
    assert!(changes.iter().all(|it| contains(newest, it.0, it.1)));
    assert!(newest.marks().all(|mark| mark.time <= newest.time()));
    cluster.pass(30, &[]);
    assert_eq!(cluster.restore_points().len(), restore_points.len());
}

#[test]
fn nothing_is_written_into_the_store_of_another_cluster() {
    let mut cluster = Cluster::new(2);
    cluster.run(async |store| claim(store, 8).await).unwrap();
    cluster.start_maker();
    cluster.pass(5, &[]);
    let obstacle = cluster.report().obstacle().unwrap().to_string();
    assert!(obstacle.contains("belongs to cluster 8"), "{obstacle}");
    assert_eq!(
        (cluster.memory().objects().count(), cluster.age()),
        (1, u64::MAX)
    );
    assert!(
        cluster
            .groups
            .iter()
            .all(|group| group.borrow().log.is_empty())
    );
}

#[test]
fn an_emptied_store_gets_no_further_moment_and_the_age_grows() {
    let mut cluster = running(2);
    let names = Vec::from_iter(cluster.memory().objects().map(|(name, _)| name.to_owned()));
    names.iter().for_each(|name| cluster.memory().lose(name));
    assert!(cluster.pass(15, &[0, 1]) > 10 * SECOND);
    assert!(cluster.restore_points().len() <= 1);

    let mut idle = running(2);
    idle.pass(11, &[]);
    names.iter().for_each(|name| idle.memory().lose(name));
    let newest = name::moment(idle.report().newest.unwrap());
    idle.memory().lose(&newest);
    assert!(idle.pass(80, &[]) > 10 * SECOND);
}

#[test]
fn the_stored_log_of_another_history_completes_no_moment() {
    let mut first = running(1);
    let mut copy = Cluster::new(1);
    (copy.now, copy.store().memory) = (first.now, first.store().memory.take());
    copy.groups[0].borrow_mut().uploads = false;
    let restore_points = copy.restore_points().len();
    copy.start_maker();
    copy.pass(3, &[0]);
    let obstacle = copy.report().obstacle().unwrap().to_string();
    assert!(obstacle.contains("another timeline"), "{obstacle}");
    assert_eq!(copy.restore_points().len(), restore_points);
}

#[test]
fn an_idle_group_of_another_history_does_not_adopt_the_stores_mark() {
    let [mut first, mut copy] = [0, 1].map(|skew| {
        let mut cluster = Cluster::new(1);
        cluster.groups[0].borrow_mut().skew = skew;
        cluster.write(0, 0);
        cluster.start_maker();
        cluster.pass(5, &[]);
        cluster
    });
    let barrier = |it: &mut Cluster| it.restore_points().pop().unwrap().marks().next().unwrap();
    assert_eq!(barrier(&mut first).index, barrier(&mut copy).index);
    copy.makers.clear();
    copy.store().memory = first.store().memory.take();
    copy.groups[0].borrow_mut().uploads = false;
    let restore_points = copy.restore_points().len();
    copy.start_maker();
    copy.pass(10, &[]);
    assert_eq!(copy.restore_points().len(), restore_points);
    assert!(copy.age() > 10 * SECOND && copy.report().is_inherited());
}

#[test]
fn a_group_that_loses_entries_while_the_maker_runs_completes_no_moment() {
    let mut cluster = running(2);
    cluster.groups[1].swap(&Cluster::new(2).groups[1]);
    cluster.groups[1].borrow_mut().uploads = false;
    let newest = cluster.report().newest;
    cluster.pass(6, &[0, 1]);
    assert_eq!(cluster.restore_points().pop().map(|it| it.time()), newest);
    assert!(cluster.age() > 6 * SECOND && !cluster.report().is_inherited());
    let obstacle = cluster.report().obstacle().unwrap().to_string();
    assert!(
        obstacle.contains("another timeline of group 1"),
        "{obstacle}"
    );
}

#[test]
fn an_idle_group_whose_mark_is_lost_before_its_moment_is_marked_again() {
    let mut cluster = running(2);
    cluster.pass(6, &[0]);
    cluster.groups[0].borrow_mut().uploads = false;
    let change = cluster.write(1, 0);
    cluster.pass(4, &[0]);
    let prefix = cold::name::segments_of(1);
    let names = cluster.memory().objects().map(|(name, _)| name);
    let newest = names.filter(|name| name.starts_with(&prefix)).max();
    let newest = newest.unwrap().to_owned();
    cluster.memory().lose(&newest);
    cluster.groups[0].borrow_mut().uploads = true;
    cluster.pass(15, &[0]);
    assert!(cluster.age() < 3 * SECOND, "{:?}", cluster.report());
    let newest = cluster.report().newest;
    let route = cluster.run(async |store| backup::catalog::route(store, newest).await);
    assert!(contains(&route.unwrap().moment, 1, change));
}

#[test]
fn a_redaction_waits_for_its_restore_point_and_reports_what_it_cannot_read() {
    for policy in [Policy::Keep, Policy::Lock(3_600)] {
        let mut cluster = Cluster::new(1);
        (cluster.settings.policy, cluster.settings.thin_every) = (policy, SECOND);
        cluster.start_maker();
        cluster.pass(5, &[0]);
        cluster.groups[0].borrow_mut().uploads = false;
        let (account, time) = cluster.write(0, 0);
        for attachment in [&b"Erika"[..], b""] {
            let body = crate::backups::erasures::replacement(account.into(), attachment);
            (cluster.groups[0].borrow_mut()).apply(time, op::PUT_ATTACHMENTS, &body);
        }
        cluster.pass(10, &[]);
        assert_eq!(cluster.report().redaction_error, None);
        // The entries of this cluster lack the header of real entries, so a redaction cannot parse them.
        cluster.groups[0].borrow_mut().uploads = true;
        cluster.pass(10, &[]);
        let has_tried = cluster.report().redaction_error.is_some();
        assert_eq!(has_tried, policy == Policy::Keep);
        let mut names = cluster.memory().objects().map(|(name, _)| name);
        assert!(!names.any(|name| name.contains("/redactions/")));
    }
}

#[test]
fn the_store_has_an_erasure_before_its_restore_point_and_whichever_maker_runs() {
    let mut cluster = running(2);
    let mut erased = Vec::new();
    for changes_maker in [false, false, true] {
        let (account, time) = cluster.write(1, 0);
        for attachment in [&b"Erika"[..], b""] {
            let body = crate::backups::erasures::replacement(account.into(), attachment);
            cluster.groups[1]
                .borrow_mut()
                .apply(time, op::PUT_ATTACHMENTS, &body);
        }
        erased.push(u128::from(account));
        if changes_maker {
            cluster.makers.clear();
            cluster.start_maker();
        }
        while cluster.report().newest <= Some(time + 10) {
            cluster.step(|_, _| {});
        }
        let later = cluster.run(async |store| backup::erasures::after(store, 7, EPOCH).await);
        let accounts = later
            .unwrap()
            .erasures
            .into_iter()
            .map(|one| one.owner.get());
        assert_eq!(Vec::from_iter(accounts), erased);
    }
}
