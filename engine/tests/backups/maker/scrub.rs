//! Tests that the restore point maker finds damaged objects, reports them accurately and repairs the backup.

use backup::catalog::{self, GroupRoute, RouteError};
use backup::error::ObjectError;
use backup::name;
use backup::retention::thin_group;
use backup::runner::Store;
use backup::state::StoredState;
use cold::kinds::Kind;
use cold::name::segments_of;
use cold::offload::Policy;

use super::cluster::{Cluster, SECOND};

const PERIOD: u64 = 10;

/// Returns a cluster whose two groups each have one stored snapshot and some log after it.
fn backed_up() -> Cluster {
    let mut cluster = Cluster::new(2);
    cluster.settings.thin_every = PERIOD * SECOND;
    cluster.start_maker();
    cluster.pass(15, &[0, 1]);
    cluster.pass(5, &[]);
    assert!(cluster.report().defects.is_empty() && is_restorable(&mut cluster));
    cluster
}

async fn read_all(store: &Store, group: u64, route: &GroupRoute) -> Result<(), ObjectError> {
    for segment in &route.segments {
        store.segment(*segment).await?;
    }
    if let Some(base) = route.base {
        for (owner, block) in StoredState::get(store, base).await?.archive().blocks() {
            block.get(store, group, owner).await?;
        }
    }
    Ok(())
}

/// Returns whether the newest restore point can be restored from its preferred objects, without a fallback around a
/// damaged object.
fn is_restorable(cluster: &mut Cluster) -> bool {
    let read = cluster.run(async |store| {
        let route = catalog::route(store, None).await?;
        route.check_listed()?;
        for (group, route) in (0..).zip(&route.groups) {
            read_all(store, group, route).await?;
        }
        Ok::<_, RouteError>(route.passed_over.is_empty())
    });
    read == Ok(true)
}

fn names(cluster: &mut Cluster, prefix: &str) -> Vec<String> {
    let names = cluster.memory().objects().map(|(name, _)| name.to_owned());
    names.filter(|name| name.starts_with(prefix)).collect()
}

fn flip(cluster: &mut Cluster, name: &str) {
    let flip_end = |bytes: &mut Vec<u8>| *bytes.last_mut().unwrap() ^= 1;
    cluster.memory().damage(name, flip_end);
}

fn reported(cluster: &Cluster) -> Vec<String> {
    let defects = cluster.report().defects;
    defects.iter().map(|one| one.object().to_owned()).collect()
}

#[test]
fn a_lost_object_of_any_kind_is_repaired_in_a_busy_and_in_an_idle_cluster() {
    let kinds = [Kind::Segment, Kind::State, Kind::Block, Kind::Chapter];
    for (kind, busy) in kinds
        .into_iter()
        .flat_map(|kind| [(kind, &[][..]), (kind, &[0, 1])])
    {
        // If the top-level object of a stored snapshot is missing, the snapshot looks as if retention had removed it.
        for is_missing in [false, true]
            .into_iter()
            .filter(|it| !it || kind != Kind::State)
        {
            let mut cluster = backed_up();
            let name = names(&mut cluster, &kind.prefix(1)).pop().unwrap();
            match is_missing {
                true => cluster.memory().lose(&name),
                false => flip(&mut cluster, &name),
            }
            assert!(!is_restorable(&mut cluster), "{name}");
            // Wait for several periods. If a restore can do without the lost object, an idle cluster repairs that
            // object only at its next restore point.
            cluster.pass(9 * PERIOD, busy);
            let report = cluster.report();
            assert!(is_restorable(&mut cluster), "{name}: {report:?}");
            assert!(!report.is_broken() && cluster.age() < 3 * SECOND, "{name}");
            assert_eq!(names(&mut cluster, &name::states_of(1)).len(), 2, "{name}");
            let is_left = (kind != Kind::Chapter).then_some(name);
            assert_eq!(reported(&cluster), Vec::from_iter(is_left));
        }
    }
}

#[test]
fn the_age_of_a_broken_backup_is_that_of_the_newest_time_that_can_be_restored() {
    let mut cluster = backed_up();
    cluster.groups[1].borrow_mut().holds_snapshots = true;
    let segment = names(&mut cluster, &segments_of(1)).pop().unwrap();
    flip(&mut cluster, &segment);
    cluster.pass(3 * PERIOD, &[0, 1]);
    assert!(cluster.report().is_broken());
    let lost = [segment.clone()].into();
    let route = cluster.run(async |store| catalog::route_avoiding(store, None, &lost).await);
    let behind = crate::backups::simulated_time::EPOCH + cluster.now - route.unwrap().time;
    assert_eq!(cluster.age(), behind);
    assert!(behind > 3 * PERIOD * SECOND);

    cluster.groups[1].borrow_mut().holds_snapshots = false;
    cluster.pass(5, &[0, 1]);
    assert!(cluster.age() < 3 * SECOND && is_restorable(&mut cluster));
    assert_eq!(reported(&cluster), [segment.as_str()]);
    flip(&mut cluster, &segment);
    cluster.pass(PERIOD + 1, &[]);
    assert!(reported(&cluster).is_empty(), "the object was put back");
}

#[test]
fn an_idle_cluster_replaces_a_damaged_restore_point() {
    let mut cluster = backed_up();
    let name = name::moment(cluster.report().newest.unwrap());
    flip(&mut cluster, &name);
    cluster.pass(PERIOD + 3, &[]);
    assert!(is_restorable(&mut cluster));
}

#[test]
fn an_idle_cluster_replaces_deleted_restore_points() {
    for deleted in [1, usize::MAX] {
        let mut cluster = backed_up();
        let before = cluster.report().newest;
        // Restore points are listed newest first.
        for name in names(&mut cluster, name::MOMENTS).iter().take(deleted) {
            cluster.memory().lose(name);
        }
        cluster.pass(2 * PERIOD, &[]);
        assert!(cluster.report().newest > before && is_restorable(&mut cluster));
    }
}

#[test]
fn damage_to_older_objects_is_reported_and_needs_no_snapshot() {
    for kind in [Kind::Segment, Kind::State, Kind::Block, Kind::Moment] {
        let mut cluster = Cluster::new(1);
        (cluster.settings.thin_every, cluster.settings.state_every) = (PERIOD * SECOND, 9 * SECOND);
        cluster.start_maker();
        cluster.pass(18, &[0]);
        cluster.pass(80, &[]);
        let states = names(&mut cluster, &name::states_of(0));
        let mut all = names(&mut cluster, &kind.prefix(0));
        // Restore points are listed newest first.
        let oldest = all.remove(if kind == Kind::Moment {
            all.len() - 1
        } else {
            0
        });
        flip(&mut cluster, &oldest);
        assert!(cluster.pass(2 * PERIOD, &[]) < 3 * SECOND);
        assert_eq!(reported(&cluster), [oldest]);
        assert_eq!(names(&mut cluster, &name::states_of(0)), states);
    }
}

#[test]
fn a_damaged_edit_of_a_manifest_is_reported_until_no_reader_needs_it() {
    let mut cluster = backed_up();
    let edit = names(&mut cluster, &Kind::Edit.prefix(1)).remove(2);
    flip(&mut cluster, &edit);
    assert!(cluster.pass(2 * PERIOD, &[]) < 3 * SECOND);
    assert!(reported(&cluster).contains(&edit) && !cluster.report().is_broken());
    cluster.pass(14 * PERIOD, &[]);
    assert!(reported(&cluster).is_empty() && is_restorable(&mut cluster));
    assert_eq!(names(&mut cluster, &name::states_of(1)).len(), 1);
}

#[test]
fn thinning_keeps_the_snapshot_that_has_repaired_the_backup() {
    let mut cluster = backed_up();
    let segment = names(&mut cluster, &segments_of(1)).pop().unwrap();
    flip(&mut cluster, &segment);
    cluster.pass(2 * PERIOD, &[1]);
    let repair = names(&mut cluster, &name::states_of(1)).remove(1);
    cluster.makers.clear();
    cluster.settings.state_every = 5 * SECOND;
    cluster.start_maker();
    cluster.pass(40, &[1]);
    let before = names(&mut cluster, &name::states_of(1)).len();
    cluster
        .run(async |store| thin_group(store, 1, Policy::Keep).await)
        .unwrap();
    let after = names(&mut cluster, &name::states_of(1));
    assert!(after.len() < before && after.contains(&repair), "{after:?}");
}

#[test]
fn an_object_that_the_store_keeps_refusing_is_reported_and_replaced() {
    for kind in [Kind::Segment, Kind::Block] {
        let mut cluster = backed_up();
        let name = names(&mut cluster, &kind.prefix(1)).pop().unwrap();
        cluster.store().unreadable = Some(name.clone());
        cluster.pass(9 * PERIOD, &[]);
        assert_eq!(reported(&cluster), [name]);
        assert_eq!(names(&mut cluster, &name::states_of(1)).len(), 2);
    }
}

#[test]
fn a_stored_snapshot_whose_key_is_lost_is_replaced() {
    let mut cluster = Cluster::with_encryption(1, true);
    cluster.set_key("first", "ab");
    cluster.settings.thin_every = PERIOD * SECOND;
    cluster.start_maker();
    cluster.pass(15, &[0]);
    assert!(is_restorable(&mut cluster));
    cluster.set_key("other", "cd");
    assert!(!is_restorable(&mut cluster));
    cluster.pass(4 * PERIOD, &[0]);
    assert!(is_restorable(&mut cluster), "{:?}", cluster.report());
}
