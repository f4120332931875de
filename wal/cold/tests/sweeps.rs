//! Tests sweeps (garbage collections) that race with writers and with other sweeps, each paused at
//! every step.
//!
//! Every segment that the manifest references must exist, however wrong the clocks are.

use std::collections::BTreeMap;
use std::sync::Arc;

use cold::chores::Plan;
use cold::jobs::JobError;
use cold::jobs::sweep::Swept;
use cold::jobs::upload::{File, Resume};
use cold::manifest::ManifestError;
use cold::name::{self, Segment};
use cold::offload::{Policy, SegmentUpload};
use cold::store::memory::{Faults, Memory};
use cold::tier::{Finished, JobId};

use crate::driving::{Driven, GROUP, seeded_random, segment_of};
use crate::schedulers::{GRACE, World, file, upload};
use crate::sharing::SharedStore;

/// A Unix time so far in the future that every object looks old.
const FAR: u64 = 1 << 40;

/// Begins a sweep whose clock is far ahead.
fn sweep(driven: &mut Driven<SharedStore>) -> JobId {
    driven.tier.sweep(GROUP, FAR, GRACE).expect("idle")
}

fn swept(driven: &mut Driven<SharedStore>, id: JobId) -> Swept {
    match driven.finish(id) {
        Ok(Finished::Swept(swept)) => swept,
        other => panic!("it sweeps: {other:?}"),
    }
}

/// Uploads a segment without publishing it, like a writer that died in between.
fn orphan(world: &mut World, first: u64, last: u64) -> Segment {
    let bytes = file(first, last);
    let orphan = segment_of(first, last, &bytes);
    let mut dead = Driven::new(world.shared(), false, 1);
    let id = dead.tier.upload(orphan, bytes, None).expect("idle");
    dead.finish(id).expect("no faults");
    orphan
}

/// Returns a world whose group already has a manifest.
fn begun() -> World {
    let mut world = World::new(Faults::default(), 5, Policy::Keep);
    let mut scheduler = world.scheduler();
    world.offload(&mut scheduler, 1, 5);
    world
}

/// A writer runs for some turns, and then a sweep with a wrong clock runs for some turns. The writer
/// then finishes, and the sweep finishes last. Every combination of turn counts is tried.
#[test]
fn what_is_named_while_a_sweep_stands_still_is_never_deleted() {
    let (mut deleted, mut renamed) = (0, 0);
    for lead in 0..24 {
        for still in 0..24 {
            let mut world = begun();
            let mut random = seeded_random(5);
            let mut writer = world.scheduler();
            assert!(writer.offer(upload(6, 9)).is_ok());
            (0..lead).for_each(|_| world.turn(&mut writer, &mut random));
            let mut sweeper = Driven::new(world.shared(), false, 2);
            let id = sweep(&mut sweeper);
            (0..still).for_each(|_| sweeper.turn());
            let segment = world.finish(&mut writer);
            if sweeper.tier.counts().done == 0 {
                deleted += swept(&mut sweeper, id).deleted;
            }
            renamed += u64::from(segment.copy > 0);
            let manifest = world.check(&format!("{lead} turns, then {still}"));
            assert!(manifest.names(&segment), "{lead}, {still}");
        }
    }
    assert!(deleted > 10 && renamed > 10, "{deleted}, {renamed}");
}

/// One sweep pauses at any step while another deletes an orphan. The same file is then uploaded and
/// published, and the paused sweep must not delete it.
#[test]
fn a_name_that_a_slow_sweep_knows_is_not_used_again() {
    let mut deleted_late = 0;
    for still in 0..24 {
        let mut world = begun();
        orphan(&mut world, 6, 9);
        let mut slow = Driven::new(world.shared(), false, 2);
        let late = sweep(&mut slow);
        (0..still).for_each(|_| slow.turn());
        let mut quick = Driven::new(world.shared(), false, 3);
        let id = sweep(&mut quick);
        swept(&mut quick, id);
        let mut scheduler = world.scheduler();
        let segment = world.offload(&mut scheduler, 6, 9);
        if slow.tier.counts().done == 0 {
            deleted_late += swept(&mut slow, late).deleted;
        }
        world.check(&format!("still after {still} turns"));
        // An object that the store lost is stored again by a node that still has the file.
        world.store.borrow_mut().lose(&segment.object());
        let again = world.offload(&mut scheduler, 6, 9);
        assert_ne!(again.copy, segment.copy);
        world.check("after the loss");
    }
    assert!(deleted_late > 0, "{deleted_late}");
}

/// A multipart object's age counts from the start of its upload. So an upload that continues after a long pause creates
/// an object that already looks old.
#[test]
fn an_upload_that_is_gone_on_with_after_the_grace_is_not_deleted() {
    let mut world = begun();
    let mut random = seeded_random(9);
    let content = Arc::new(vec![7_u8; 17 << 20]);
    let large = || SegmentUpload {
        file: Arc::clone(&content) as File,
        ..upload(6, 9)
    };
    let mut first = world.scheduler();
    assert!(first.offer(large()).is_ok());
    let mut resumes = BTreeMap::new();
    while resumes.values().all(|one: &Resume| one.parts.is_empty()) {
        world.turn(&mut first, &mut random);
        if let Some(changed) = first.offloads().changed_resumes() {
            resumes.clone_from(changed);
        }
    }
    world.pass(2 * GRACE);
    let mut second = world.resumed(resumes, Plan::usual());
    assert!(second.offer(large()).is_ok());
    while world.store.borrow().tasks_done("complete") == 0 {
        world.turn(&mut second, &mut random);
    }
    // The object exists, is not yet referenced, and looks older than the grace period. Another
    // node, whose clock is correct, sweeps at this instant.
    let mut sweeper = Driven::new(world.shared(), false, 2);
    let id = sweeper.tier.sweep(GROUP, world.second, GRACE);
    assert_eq!(swept(&mut sweeper, id.expect("idle")).deleted, 1);
    let segment = world.finish(&mut second);
    assert_eq!(world.store.borrow().tasks_done("begin"), 2, "stored anew");
    let id = sweep(&mut sweeper);
    assert_eq!(swept(&mut sweeper, id).deleted, 0);
    assert_eq!(sweeper.fetch(segment).as_ref(), Ok(&*content));
}

/// If the store loses an edit, the segments of later edits look unreferenced, but must not be
/// deleted.
#[test]
fn nothing_is_deleted_under_a_manifest_that_lacks_edits_or_is_not_there() {
    let fill = || {
        let mut driven = Driven::new(Memory::new(), false, 1);
        for nth in 0..12 {
            driven.offload(nth, 100);
        }
        driven
    };
    let segments = |driven: &mut Driven<Memory>| {
        let objects = driven.tier.store().objects();
        objects.filter(|one| one.0.contains("/segments/")).count()
    };
    let mut reported = 0;
    for lost in 1..=12 {
        let mut driven = fill();
        driven.tier.store().lose(&name::edit(GROUP, lost));
        if let Err(JobError::Manifest { name, error }) = driven.sweep(FAR, 0) {
            let missing = (name::edit(GROUP, lost), ManifestError::Missing);
            assert_eq!((name, error), missing);
            reported += 1;
        }
        // If only the newest edit is lost, nothing shows that it existed, so its segment is deleted.
        let left = if lost == 12 { 11 } else { 12 };
        assert_eq!(segments(&mut driven), left, "{lost}");
    }
    assert!(
        reported > 0,
        "a gap behind the newest that is found is told"
    );
    let mut driven = fill();
    for number in 1..=12 {
        driven.tier.store().lose(&name::edit(GROUP, number));
    }
    assert!(driven.sweep(FAR, 0).is_ok());
    assert_eq!(segments(&mut driven), 12, "no manifest, no sweep");
}

#[test]
fn an_object_that_may_not_be_deleted_keeps_no_other_and_is_given_up_once() {
    let mut driven = Driven::new(Memory::new(), false, 1);
    driven.offload(0, 100);
    for nth in 1..12 {
        driven.tier.store().lock_seconds = if matches!(nth, 6 | 7) { 1_000 } else { 0 };
        driven.upload(nth, 100).expect("no faults");
    }
    let mut sweep = || {
        let swept = driven.sweep(FAR, 0).expect("no faults");
        (swept.deleted, swept.locked)
    };
    assert_eq!((sweep(), sweep(), sweep()), ((9, 2), (0, 2), (0, 2)));
    let edits = driven.tier.store().objects();
    let edits = edits.filter(|one| one.0.contains("/manifest/")).count();
    assert_eq!(edits, 2, "one names the segment, one gives the others up");
}
