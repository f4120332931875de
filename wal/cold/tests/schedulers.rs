//! Tests nodes that share one store and are killed at any step, while they upload, expire, merge, garbage-collect and
//! read segments.
//!
//! Every segment that the manifest references must be in the store.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use cold::chores::Plan;
use cold::jobs::upload::Resume;
use cold::lookup::{Answer, Question};
use cold::manifest::Manifest;
use cold::name::Segment;
use cold::offload::{Offloads, Policy, SegmentUpload};
use cold::scheduler::{Scheduler, SchedulerCounts};
use cold::store::memory::{Faults, Memory};
use cold::tier::Tier;

use crate::driving::{Driven, GROUP, seeded_random};
use crate::sharing::{SharedStore, newest};

pub(crate) const GRACE: u64 = 400;
const ENTRY: usize = 160;

/// Returns the file for a range of entries. Every replica gets the same bytes, and merging files is
/// concatenation.
pub(crate) fn file(first: u64, last: u64) -> Arc<Vec<u8>> {
    let entry = |index: u64| index.to_le_bytes().repeat(ENTRY / 8);
    Arc::new((first..=last).flat_map(entry).collect())
}

type Resumes = BTreeMap<Segment, Resume>;

pub(crate) struct World {
    pub(crate) store: Rc<RefCell<Memory>>,
    handle: SharedStore,
    lives: u64,
    pub(crate) second: u64,
    policy: Policy,
}

impl World {
    pub(crate) fn new(faults: Faults, seed: u64, policy: Policy) -> Self {
        let mut store = Memory::with_faults(faults, seeded_random(seed));
        store.now = 1_000_000;
        let handle = SharedStore::new(store);
        Self {
            store: Rc::clone(&handle.store),
            handle,
            lives: 0,
            second: 1_000_000,
            policy,
        }
    }

    pub(crate) fn shared(&mut self) -> SharedStore {
        self.lives += 1;
        self.handle.for_writer(self.lives)
    }

    pub(crate) fn scheduler(&mut self) -> Scheduler<SharedStore> {
        let tier = Tier::new(self.shared(), false, 1 << 30);
        let plan = Plan {
            grace: GRACE,
            every: 50,
            merge_bytes: 100 * ENTRY as u64,
            merge: Box::new(|files| Some(files.iter().flat_map(|file| file.to_vec()).collect())),
        };
        Scheduler::new(Offloads::new(tier, self.policy), 1 << 20, plan)
    }

    /// Returns a scheduler that continues the multipart uploads of an earlier process.
    pub(crate) fn resumed(&mut self, resumes: Resumes, plan: Plan) -> Scheduler<SharedStore> {
        let tier = Tier::new(self.shared(), false, 1 << 30);
        let offloads = Offloads::new(tier, self.policy).with_resumes(resumes);
        Scheduler::new(offloads, 1 << 20, plan)
    }

    pub(crate) fn pass(&mut self, seconds: u64) {
        self.second += seconds;
        self.store.borrow_mut().now = self.second;
    }

    pub(crate) fn turn(
        &self,
        scheduler: &mut Scheduler<SharedStore>,
        random: &mut dyn FnMut() -> u64,
    ) {
        scheduler.turn(self.second * 1_000_000_000, self.second, 1 << 20, random);
    }

    /// Uploads these entries and returns the stored segment.
    pub(crate) fn offload(
        &self,
        scheduler: &mut Scheduler<SharedStore>,
        first: u64,
        last: u64,
    ) -> Segment {
        assert!(scheduler.offer(upload(first, last)).is_ok());
        self.finish(scheduler)
    }

    /// Runs turns until an upload has ended, and returns the stored segment.
    pub(crate) fn finish(&self, scheduler: &mut Scheduler<SharedStore>) -> Segment {
        let mut random = seeded_random(3);
        for _ in 0..10_000 {
            self.turn(scheduler, &mut random);
            if let Some((_, ended)) = scheduler.next_ended() {
                return ended.expect("no faults").segment;
            }
        }
        panic!("it never ends");
    }

    /// Lets the grace period pass, and runs store maintenance to its end.
    fn maintain(
        &mut self,
        scheduler: &mut Scheduler<SharedStore>,
        random: &mut dyn FnMut() -> u64,
    ) {
        self.pass(GRACE + 1);
        scheduler.tend(GROUP, self.second);
        while !scheduler.is_idle() {
            self.turn(scheduler, random);
        }
    }

    /// Checks that every segment in the newest manifest exists with the right content, and returns
    /// that manifest.
    pub(crate) fn check(&mut self, what: &str) -> Manifest {
        let manifest = newest(&self.store);
        for one in manifest.segments() {
            let mut driven = Driven::new(self.shared(), false, 1);
            let bytes = driven.fetch(one.segment);
            let bytes = bytes.unwrap_or_else(|error| panic!("{what}: {:?}: {error}", one.segment));
            assert_eq!(bytes, *file(one.segment.first, one.segment.last), "{what}");
        }
        manifest
    }

    /// Looks up an entry, and runs turns until the result is there.
    fn lookup(
        &mut self,
        scheduler: &mut Scheduler<SharedStore>,
        index: u64,
        random: &mut dyn FnMut() -> u64,
    ) -> Result<Answer, cold::jobs::JobError> {
        let request = Question {
            token: index,
            group: GROUP,
            index,
        };
        assert_eq!(scheduler.ask(request), Ok(()), "there is room");
        for _ in 0..100_000 {
            self.turn(scheduler, random);
            if let Some((token, answer)) = scheduler.next_answered() {
                assert_eq!(token, index);
                return answer;
            }
            self.pass(1);
        }
        panic!("no answer");
    }
}

pub(crate) fn upload(first: u64, last: u64) -> SegmentUpload {
    SegmentUpload {
        token: first,
        group: GROUP,
        first,
        last,
        file: file(first, last),
    }
}

/// Returns the number of parts that the multipart uploads have stored.
fn parts(resumes: &Resumes) -> usize {
    resumes.values().map(|one| one.parts.len()).sum()
}

fn add(sum: &mut SchedulerCounts, scheduler: &mut Scheduler<SharedStore>) {
    let one = scheduler.counts().chores;
    let maintenance = &mut sum.chores;
    maintenance.done += one.done;
    maintenance.failed += one.failed;
    maintenance.expired += one.expired;
    maintenance.joined += one.joined;
    maintenance.swept.deleted += one.swept.deleted;
}

/// Returns a world whose store fails often, and whose policy depends on the seed.
fn unreliable_world(seed: u64) -> World {
    let faults = Faults {
        unavailable: 8,
        lost_answer: 20,
        lost_task: 8,
        stale_listing: 60,
        slow: 4,
        ..Faults::default()
    };
    let policy = match seed % 3 {
        0 => Policy::Keep,
        1 => Policy::Expire(900),
        _ => Policy::Lock(900),
    };
    World::new(faults, seed, policy)
}

/// Two nodes alternate as leader, are killed at random, and both run maintenance.
///
/// Once an upload has confirmed an entry, the entry must stay in the store for the whole retention period, counted from
/// the first upload attempt.
#[test]
fn chores_of_several_nodes_killed_at_any_step_lose_nothing() {
    let mut sum = SchedulerCounts::default();
    for seed in 0..40_u64 {
        let mut world = unreliable_world(seed);
        let policy = world.policy;
        let mut random = seeded_random(seed + 900);
        let mut schedulers: Vec<Scheduler<SharedStore>> =
            (0..2).map(|_| world.scheduler()).collect();
        let (mut acknowledged, mut busy): (BTreeMap<u64, u64>, [bool; 2]) =
            (BTreeMap::new(), [false; 2]);
        let (mut next, mut offered) = (1, BTreeMap::new());
        for _ in 0..2_500 {
            let which = random() as usize % 2;
            if random().is_multiple_of(120) {
                add(&mut sum, &mut schedulers[which]);
                schedulers[which] = world.scheduler();
                busy[which] = false;
            }
            let scheduler = &mut schedulers[which];
            scheduler.tend(GROUP, world.second);
            if !busy[which] && random().is_multiple_of(4) {
                let last = next + random() % 3;
                assert!(scheduler.offer(upload(next, last)).is_ok(), "there is room");
                busy[which] = true;
                offered.entry(next).or_insert(world.second);
            }
            world.turn(scheduler, &mut random);
            if let Some((_, result)) = scheduler.next_ended() {
                busy[which] = false;
                if let Ok(receipt) = result {
                    let segment = receipt.segment;
                    for index in segment.first..=segment.last {
                        acknowledged.entry(index).or_insert(offered[&segment.first]);
                    }
                    next = next.max(segment.last + 1);
                }
            }
            world.pass(random() % 4);
        }
        schedulers
            .iter_mut()
            .for_each(|scheduler| add(&mut sum, scheduler));
        let manifest = world.check(&format!("seed {seed}"));
        for (&index, &at) in &acknowledged {
            let may_be_gone = policy != Policy::Keep && world.second > at + 900;
            assert!(
                may_be_gone || manifest.holding(index).is_some(),
                "seed {seed}: entry {index}, offered {} s ago, is named by nobody",
                world.second - at
            );
        }
        assert!(
            acknowledged.len() > 30,
            "seed {seed}: {}",
            acknowledged.len()
        );
    }
    let maintenance = sum.chores;
    assert!(
        maintenance.done > 300 && maintenance.expired > 200 && maintenance.joined > 400,
        "{maintenance:?}"
    );
    assert!(maintenance.swept.deleted > 400, "{maintenance:?}");
}

/// Maintenance must reach the same result if it is interrupted after any step and started again.
#[test]
fn chores_cut_short_after_any_number_of_turns_end_the_same() {
    let run = |cut: Option<u64>| {
        let mut world = World::new(Faults::default(), 1, Policy::Expire(5_000));
        let mut random = seeded_random(7);
        let mut scheduler = world.scheduler();
        for nth in 0..20 {
            let first = nth * 5 + 1;
            world.offload(&mut scheduler, first, first + 4);
            world.pass(if nth == 3 { 4_000 } else { 10 });
        }
        world.pass(2_000);
        if let Some(cut) = cut {
            scheduler.tend(GROUP, world.second);
            (0..cut).for_each(|_| world.turn(&mut scheduler, &mut random));
        }
        let mut after = world.scheduler();
        for _ in 0..4 {
            world.maintain(&mut after, &mut random);
        }
        let manifest = world.check("after a cut");
        let ranges: Vec<(u64, u64)> = manifest
            .segments()
            .iter()
            .map(|one| (one.segment.first, one.segment.last))
            .collect();
        let objects = world.store.borrow();
        let segments = objects.objects().filter(|one| one.0.contains("/segments/"));
        (ranges, segments.count())
    };
    let whole = run(None);
    assert_eq!(whole, (vec![(21, 100)], 1), "four expired, sixteen joined");
    for cut in 0..40 {
        assert_eq!(run(Some(cut)), whole, "cut after {cut} turns");
    }
}

#[test]
fn entries_are_read_back_and_what_the_store_does_not_hold_is_said() {
    let mut world = World::new(Faults::default(), 3, Policy::Expire(5_000));
    let mut random = seeded_random(3);
    let mut scheduler = world.scheduler();
    for (first, last) in [(1, 5), (6, 10), (20, 29)] {
        world.offload(&mut scheduler, first, last);
        world.pass(4_000);
    }
    let here = |answer| match answer {
        Ok(Answer::Here(segment, bytes)) => {
            let Segment { first, last, .. } = segment;
            assert_eq!(bytes, file(first, last));
            (first, last)
        }
        other => panic!("{other:?}"),
    };
    // The reader is another node, which starts without any cached state.
    let mut reader = world.scheduler();
    let answer = world.lookup(&mut reader, 3, &mut random);
    assert_eq!(here(answer), (1, 5));
    let answer = world.lookup(&mut reader, 8, &mut random);
    assert_eq!(here(answer), (6, 10));
    let answer = world.lookup(&mut reader, 15, &mut random);
    assert_eq!(answer, Ok(Answer::Nowhere(Some(20))));
    let answer = world.lookup(&mut reader, 30, &mut random);
    assert_eq!(answer, Ok(Answer::Nowhere(None)));
    let counts = reader.counts();
    assert!(counts.reader.hits + counts.reader.misses > 0, "{counts:?}");
    // Let the first two segments expire, and then read with a new node.
    world.maintain(&mut scheduler, &mut random);
    assert_eq!(scheduler.counts().chores.expired, 2);
    let mut late = world.scheduler();
    let answer = world.lookup(&mut late, 3, &mut random);
    assert_eq!(answer, Ok(Answer::Nowhere(Some(20))));
    let answer = world.lookup(&mut late, 25, &mut random);
    assert_eq!(here(answer), (20, 29));
}

#[test]
fn an_object_that_is_gone_after_its_manifest_was_read_is_looked_for_anew() {
    let mut world = World::new(Faults::default(), 3, Policy::Keep);
    let mut random = seeded_random(3);
    let mut scheduler = world.scheduler();
    for nth in 0..8 {
        world.offload(&mut scheduler, nth * 5 + 1, nth * 5 + 5);
    }
    let mut reader = world.scheduler();
    let answer = world.lookup(&mut reader, 1, &mut random);
    assert!(matches!(answer, Ok(Answer::Here(segment, _)) if segment.last == 5));
    // Store maintenance merges all eight segments and deletes their objects.
    for _ in 0..3 {
        world.maintain(&mut scheduler, &mut random);
    }
    assert_eq!(scheduler.counts().chores.joined, 8);
    let answer = world.lookup(&mut reader, 37, &mut random);
    assert!(
        matches!(answer, Ok(Answer::Here(segment, _)) if (segment.first, segment.last) == (1, 40)),
        "{answer:?}"
    );
}

/// If nobody continues a dead process's multipart upload within the grace period, the next process aborts it. That
/// process forgets the upload only when the store confirms the abort.
#[test]
fn an_upload_that_nobody_goes_on_with_is_given_up() {
    let mut world = World::new(Faults::default(), 11, Policy::Keep);
    let mut random = seeded_random(9);
    let large = |first: u64| SegmentUpload {
        file: Arc::new(vec![first as u8; 40 << 20]),
        ..upload(first, first + 4)
    };
    let mut begun = |world: &mut World, first: u64| {
        let mut scheduler = world.scheduler();
        assert!(scheduler.offer(large(first)).is_ok());
        let mut known = BTreeMap::new();
        for _ in 0..1_000 {
            world.turn(&mut scheduler, &mut random);
            if let Some(changed) = scheduler.offloads().changed_resumes() {
                known.clone_from(changed);
            }
            if known.values().any(|one: &Resume| one.parts.len() > 1) {
                return known;
            }
        }
        panic!("no upload in parts begins");
    };
    let mut known = begun(&mut world, 1);
    known.extend(begun(&mut world, 11));
    assert_eq!((known.len(), world.store.borrow().uploads_open()), (2, 2));

    let mut random = seeded_random(19);
    let plan = Plan {
        grace: GRACE,
        ..Plan::usual()
    };
    let mut scheduler = world.resumed(known, plan);
    // The second file is offered again, so its upload continues.
    world.turn(&mut scheduler, &mut random);
    world.pass(GRACE - 10);
    world.turn(&mut scheduler, &mut random);
    assert!(scheduler.offer(large(11)).is_ok());
    let stored = loop {
        world.turn(&mut scheduler, &mut random);
        if let Some((token, stored)) = scheduler.next_ended() {
            assert_eq!(token, 11);
            break stored;
        }
    };
    assert!(stored.is_ok(), "{stored:?}");
    assert_eq!(world.store.borrow().tasks_done("begin"), 2, "it went on");
    assert_eq!(world.store.borrow().tasks_done("abort"), 0, "not yet");
    // The first file is not offered again. The first attempt to abort its upload fails.
    world.pass(20);
    let unavailable = Faults {
        unavailable: 255,
        ..Faults::default()
    };
    world.store.borrow_mut().set_faults(unavailable);
    for _ in 0..200 {
        world.turn(&mut scheduler, &mut random);
        world.pass(1);
    }
    assert_eq!(world.store.borrow().tasks_done("abort"), 0);
    assert_eq!(scheduler.counts().uploads_given_up, 0);
    let remembered = scheduler.offloads().changed_resumes().map(BTreeMap::len);
    assert_eq!(remembered, Some(1), "still known beyond the process");
    world.store.borrow_mut().set_faults(Faults::default());
    for _ in 0..2 * GRACE + 400 {
        world.pass(1);
        world.turn(&mut scheduler, &mut random);
    }
    assert_eq!(scheduler.counts().uploads_given_up, 1);
    assert_eq!(world.store.borrow().uploads_open(), 0);
    assert_eq!(
        scheduler.offloads().changed_resumes().map(BTreeMap::len),
        Some(0)
    );
    assert!(scheduler.is_idle());
}

/// The multipart upload of a merged file continues after a kill and is not started again.
#[test]
#[ignore = "slow"]
fn a_join_in_parts_goes_on_after_a_restart() {
    let mut world = World::new(Faults::default(), 9, Policy::Keep);
    let mut random = seeded_random(9);
    let part = |nth: u64| SegmentUpload {
        file: Arc::new(vec![nth as u8; 5 << 20]),
        ..upload(nth * 10 + 1, nth * 10 + 10)
    };
    let new = |world: &mut World, resumes: &Resumes| {
        let plan = Plan {
            grace: GRACE,
            every: 1,
            merge_bytes: 64 << 20,
            merge: Box::new(|files| Some(files.iter().flat_map(|file| file.to_vec()).collect())),
        };
        world.resumed(resumes.clone(), plan)
    };
    let mut resumes = BTreeMap::new();
    let mut scheduler = new(&mut world, &resumes);
    for nth in 0..8 {
        assert!(scheduler.offer(part(nth)).is_ok());
        while scheduler.next_ended().is_none() {
            scheduler.turn(0, world.second, 64 << 20, &mut random);
        }
    }
    let mut lives = 0;
    while scheduler.counts().chores.joined == 0 {
        lives += 1;
        assert!(lives < 100, "it never ends");
        scheduler = new(&mut world, &resumes);
        world.pass(2);
        scheduler.tend(GROUP, world.second);
        let before = parts(&resumes);
        while !scheduler.is_idle() {
            scheduler.turn(0, world.second, 64 << 20, &mut random);
            if let Some(changed) = scheduler.offloads().changed_resumes() {
                resumes.clone_from(changed);
            }
            if parts(&resumes) > before {
                break;
            }
        }
    }
    assert!(lives > 3, "{lives}");
    let store = world.store.borrow();
    assert_eq!((store.tasks_done("begin"), store.uploads_open()), (1, 0));
    assert!(resumes.is_empty(), "what has ended is forgotten");
}

/// The process is killed after each part of a multipart upload, and the next process continues the upload.
#[test]
fn an_upload_in_parts_goes_on_after_a_restart() {
    let content: Arc<Vec<u8>> = Arc::new((0..40_u32 << 20).map(|at| (at >> 9) as u8).collect());
    let large = || SegmentUpload {
        file: Arc::clone(&content) as cold::jobs::upload::File,
        ..upload(1, 5)
    };
    let mut world = World::new(Faults::default(), 9, Policy::Keep);
    let mut random = seeded_random(9);
    let mut resumes = BTreeMap::new();
    let mut lives = 0;
    let ended = 'lives: loop {
        lives += 1;
        assert!(lives < 100, "it never ends");
        let mut scheduler = world.resumed(resumes.clone(), Plan::usual());
        assert!(scheduler.offer(large()).is_ok());
        let before = parts(&resumes);
        loop {
            scheduler.turn(0, world.second, 64 << 20, &mut random);
            if let Some(changed) = scheduler.offloads().changed_resumes() {
                resumes.clone_from(changed);
            }
            if let Some((_, ended)) = scheduler.next_ended() {
                break 'lives ended;
            }
            if parts(&resumes) > before {
                break;
            }
        }
    };
    assert!(ended.is_ok(), "{ended:?}");
    // 40 MiB and their checksums take six parts. Six processes uploaded one part each, and a seventh completed the
    // upload.
    let begun = world.store.borrow().tasks_done("begin");
    assert_eq!((lives, begun), (7, 1));
    assert!(resumes.is_empty(), "what has ended is forgotten");
    let manifest = newest(&world.store);
    let mut driven = Driven::new(world.shared(), false, 1);
    let back = driven.fetch(manifest.segments()[0].segment);
    assert_eq!(back.as_ref(), Ok(&*content));
}

#[test]
fn a_segment_that_expired_before_the_backup_began_stays_while_retention_needs_it() {
    let mut world = World::new(Faults::default(), 1, Policy::Expire(5));
    let (mut scheduler, mut random) = (world.scheduler(), seeded_random(1));
    let old = world.offload(&mut scheduler, 1, 10);
    world.pass(6);
    world.offload(&mut scheduler, 11, 20);
    scheduler.tend(GROUP, world.second);
    while !scheduler.is_idle() {
        world.turn(&mut scheduler, &mut random);
    }
    assert!(!world.check("after the expiry").names(&old));
    for (limit, is_kept) in [(0, true), (9, true), (10, false)] {
        scheduler.limit_expiry(GROUP, Some(limit));
        world.maintain(&mut scheduler, &mut random);
        assert_eq!(world.store.borrow().has(&old.object()), is_kept, "{limit}");
    }
}
