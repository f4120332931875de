//! The routes and periods that the catalog finds, and its refusals.

use std::collections::BTreeSet;

use backup::catalog::{self, RouteError};
use backup::error::ObjectError;
use backup::name::{self, StateName};
use cold::jobs::publish::Change;
use cold::store::{ObjectStore, Task};

use crate::fake_backup::{DAY, FakeBackup, HOUR, SECOND, START};

/// Returns a backup of two groups, and two stored snapshots of group 0, from the hours 2 and 4. Each of the hours 1 to
/// 6 has a restore point, and one entry in each group.
fn six_hours() -> (FakeBackup, [StateName; 2]) {
    let (mut fixture, mut states) = (FakeBackup::new(2), Vec::new());
    for hour in 1..=6 {
        fixture.step(HOUR);
        states.extend([2, 4].contains(&hour).then(|| fixture.state(0)));
    }
    (fixture, states.try_into().unwrap())
}

const fn hour(number: u64) -> u64 {
    START + number * HOUR
}

#[test]
fn a_route_has_the_next_moment_the_newest_base_and_the_log_between_and_writes_nothing() {
    let (mut fixture, [_, second]) = six_hours();
    let created = fixture.runner.objects().tasks_done("create");
    let route = fixture.route(Some(hour(4) + 1)).unwrap();
    assert_eq!((route.time, route.moment.time()), (hour(4) + 1, hour(5)));
    let logs = route.groups.iter().map(|group| {
        let firsts = group.segments.iter().map(|segment| segment.first);
        (group.base, Vec::from_iter(firsts))
    });
    let expected = [(Some(second), vec![5]), (None, vec![1, 2, 3, 4, 5])];
    assert_eq!(Vec::from_iter(logs), expected);
    assert_eq!(fixture.route(None).unwrap().time, hour(6));
    assert_eq!(fixture.periods(), [(hour(1), hour(6))]);
    let objects = fixture.runner.objects();
    assert_eq!(objects.tasks_done("create"), created);
    assert_eq!(objects.tasks_done("delete") + objects.tasks_done("lock"), 0);
}

#[test]
fn a_time_that_is_not_kept_is_refused_with_the_nearest_that_is() {
    let (mut fixture, _) = six_hours();
    fixture.last[1] += 3;
    fixture.wall = hour(9);
    fixture.state(1);
    fixture.step(HOUR);
    assert_eq!(fixture.periods(), [(hour(1), hour(6)), (hour(9), hour(10))]);
    let mut refusal = |at| fixture.route(Some(at)).unwrap_err();
    let (at, nearest) = (hour(1) - 1, hour(1));
    assert_eq!(refusal(at), RouteError::TooEarly { at, nearest });
    let (at, nearest) = (u64::MAX, hour(10));
    assert_eq!(refusal(at), RouteError::TooLate { at, nearest });
    let (at, before, after) = (hour(8), hour(6), hour(9));
    assert_eq!(refusal(at), RouteError::Gap { at, before, after });
    assert_eq!(refusal(at).nearest(), Some(after));
    let text = refusal(at).to_string();
    assert!(
        text.ends_with("2027-07-01T06:00:00Z and 2027-07-01T09:00:00Z"),
        "{text}"
    );
    assert!(fixture.route(Some(after)).is_ok());
}

#[test]
fn a_store_without_a_complete_moment_says_what_it_lacks() {
    let mut fixture = FakeBackup::new(2);
    for at in [None, Some(START)] {
        assert_eq!(fixture.route(at).unwrap_err(), RouteError::Empty);
    }
    fixture.log(0);
    assert_eq!(fixture.route(None).unwrap_err(), RouteError::NoMoments);
    fixture.last[1] = 4;
    fixture.store_restore_point();
    assert_eq!(fixture.route(None).unwrap_err(), RouteError::Incomplete);
    assert_eq!(fixture.periods(), []);
}

#[test]
fn a_damaged_moment_is_passed_over_for_the_next_and_a_lost_state_for_an_older_one() {
    let (mut fixture, [first, second]) = six_hours();
    fixture.damage(&name::moment(hour(5)));
    let block = fixture.names(&name::blocks_of(0)).pop().unwrap();
    fixture.runner.objects().lose(&block);
    let route = fixture.route(Some(hour(5))).unwrap();
    assert_eq!(
        (route.moment.time(), route.groups[0].base),
        (hour(6), Some(first))
    );
    assert_eq!(route.passed_over[1..], [ObjectError::Missing(block)]);
    let lost = BTreeSet::from([first.object(), second.object()]);
    let route = fixture.run(async |store| catalog::route_avoiding(store, None, &lost).await);
    assert_eq!(route.unwrap().groups[0].base, None);
    fixture.damage(&name::moment(hour(6)));
    assert_eq!(fixture.route(None).unwrap().time, hour(4));
    let refusal = fixture.route(Some(hour(5))).unwrap_err();
    assert!(matches!(refusal, RouteError::Lost { .. }), "{refusal}");
    assert_eq!(refusal.nearest(), Some(hour(4)));
}

#[test]
fn the_newest_moment_is_the_newest_whose_objects_have_all_arrived() {
    for has_manifest in [true, false] {
        let (mut fixture, _) = six_hours();
        for _ in 0..20 {
            fixture.step(SECOND);
        }
        let mut object = fixture.names(&cold::name::segments_of(1))[7].clone();
        fixture.runner.objects().lose(&object);
        if !has_manifest {
            object = cold::name::edit(1, 8);
            fixture.runner.objects().lose(&object);
        }
        assert_eq!(fixture.route(None).unwrap().time, hour(6) + SECOND);
        let refusal = fixture.route(Some(hour(6) + 2 * SECOND)).unwrap_err();
        let (cause, nearest) = (ObjectError::Missing(object), Some(hour(6) + SECOND));
        assert_eq!(refusal, RouteError::Lost { cause, nearest });
    }
}

#[test]
fn a_manifest_that_is_lost_damaged_or_emptied_changes_no_route_and_no_period() {
    type Harm = fn(&mut FakeBackup);
    let harms: [(Harm, Option<u64>); 5] = [
        (|it| it.lose_manifest(1), Some(1)),
        (
            |it| it.runner.objects().lose(&cold::name::edit(1, 2)),
            Some(2),
        ),
        (
            |it| it.runner.objects().lose(&cold::name::edit(1, 6)),
            Some(6),
        ),
        (|it| it.damage(&cold::name::edit(1, 3)), Some(3)),
        (
            |it| it.change(1, Change::Truncate { upto: 4, now: 0 }),
            None,
        ),
    ];
    for (harm, edit) in harms {
        let (mut fixture, _) = six_hours();
        let routes = |fixture: &mut FakeBackup| {
            [None, Some(hour(1)), Some(hour(3) + 1)].map(|at| fixture.route(at).unwrap().groups)
        };
        let before = (routes(&mut fixture), fixture.periods());
        harm(&mut fixture);
        assert_eq!((routes(&mut fixture), fixture.periods()), before);
        let passed_over = fixture.route(None).unwrap().passed_over;
        let edit = edit.map(|number| cold::name::edit(1, number));
        assert_eq!(
            passed_over.first().map(ObjectError::object),
            edit.as_deref()
        );
    }
}

#[test]
fn without_a_manifest_merged_segments_are_preferred_and_stray_or_damaged_ones_avoided() {
    let (mut fixture, _) = six_hours();
    let parts = fixture.route(None).unwrap().groups.remove(1).segments;
    fixture.lose_manifest(1);
    let merged = fixture.upload(1, 1, 3, 0x123);
    // No segment directly follows this one, so the catalog prefers the original segments.
    fixture.upload(1, 5, 9, 0);
    let log = |fixture: &mut FakeBackup| fixture.route(None).unwrap().groups.remove(1).segments;
    assert_eq!(log(&mut fixture)[..3], [merged, parts[3], parts[4]]);
    let flip = |object: &mut Vec<u8>| object[30] ^= 1;
    fixture.runner.objects().damage(&merged.object(), flip);
    assert_eq!(log(&mut fixture)[..5], parts[..5]);
    fixture.runner.objects().damage(&parts[2].object(), flip);
    let refusal = fixture.route(Some(hour(6))).unwrap_err();
    assert!(matches!(refusal, RouteError::Lost { .. }), "{refusal}");
    assert_eq!(refusal.nearest(), Some(hour(2)));
}

#[test]
fn missing_and_wrong_keys_are_told_from_damage() {
    let mut fixture = FakeBackup::encrypted("first");
    fixture.step(HOUR);
    fixture.set_key("second", "cd");
    fixture.step(HOUR);
    for (name, digits, expected) in [
        ("first", "ab", Some(hour(1))),
        ("first", "ee", None),
        ("third", "ab", None),
    ] {
        fixture.set_key(name, digits);
        let refusal = fixture.route(None).unwrap_err();
        assert!(matches!(refusal, RouteError::Keys { .. }), "{refusal}");
        assert_eq!(refusal.nearest(), expected);
    }
}

#[test]
fn a_moment_is_found_among_many_with_few_listings() {
    let mut fixture = FakeBackup::new(1);
    let times = (0..40_000).map(|nth| START + nth / 10_000 * DAY + nth * 2 * SECOND);
    let times = Vec::from_iter(times);
    for time in &times {
        let (name, pieces) = (name::moment(*time), Vec::new());
        let objects = fixture.runner.objects();
        objects.submit(0, Task::Create { name, pieces }).unwrap();
        objects.poll(&mut Vec::new());
    }
    for at in [0, times[9_999] + 1, times[23_456], times[39_999] + 1] {
        let before = fixture.runner.objects().tasks_done("list");
        let found = fixture.run(async |store| catalog::oldest_moment(store, at).await);
        assert_eq!(found, Ok(times.iter().copied().find(|time| *time >= at)));
        let found = fixture.run(async |store| catalog::newest_moment(store, at).await);
        assert_eq!(found, Ok(times.iter().copied().rfind(|time| *time <= at)));
        let listings = fixture.runner.objects().tasks_done("list") - before;
        assert!(listings < 25, "{listings} listings");
    }
}
