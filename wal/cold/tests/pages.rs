//! Tests of manifests with pages: against a model, with lost pages, and under racing writers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cold::chores::Plan;
use cold::fuzz;
use cold::jobs::JobError;
use cold::jobs::publish::Change;
use cold::lookup::{Answer, Question};
use cold::manifest::{Manifest, PageSizes, Retention, Stored};
use cold::name::{self, Segment};
use cold::offload::{Offloads, Policy, Receipt, SegmentUpload};
use cold::scheduler::Scheduler;
use cold::store::memory::{Faults, Memory};
use cold::store::{Busy, Ended, ObjectStore, Outcome, Task};
use cold::tier::{Finished, JobId, Tier, TierBusy};
use proptest::prelude::*;

use crate::driving::{GROUP, seeded_random, segment_of};
use crate::schedulers::{World, upload};

const SMALL: PageSizes = PageSizes::new(4, 3);
const FAR: u64 = 1 << 40;

/// A store that counts the bytes that are written and read.
#[derive(Default)]
pub(crate) struct Counted {
    pub(crate) memory: Memory,
    pub(crate) bytes: u64,
    /// If this is true, the store corrupts every manifest page as soon as it is written.
    damages_pages: bool,
    created: Option<String>,
}

impl ObjectStore for Counted {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        if let Task::Create { name, pieces } = &task {
            self.bytes += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
            self.created = (self.damages_pages && name.contains("/pages/")).then(|| name.clone());
        }
        self.memory.submit(token, task)
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        self.memory.poll(ended);
        if let Some(name) = self.created.take() {
            self.memory.damage(&name, |bytes| bytes[50] ^= 1);
        }
        for one in ended {
            if let Ok(Outcome::Bytes(bytes)) = &one.result {
                self.bytes += bytes.len() as u64;
            }
        }
    }
}

impl Counted {
    pub(crate) fn create(&mut self, name: String, bytes: Vec<u8>) {
        let pieces = vec![bytes.into()];
        let task = Task::Create { name, pieces };
        self.memory.submit(0, task).expect("it is idle");
        self.memory.poll(&mut Vec::new());
    }

    /// Returns the names that contain `part`, in order.
    pub(crate) fn names(&self, part: &str) -> Vec<String> {
        let names = self.memory.objects().map(|(name, _)| name);
        let names = names.filter(|name| name.contains(part));
        names.map(str::to_owned).collect()
    }
}

fn file(first: u64, last: u64) -> Vec<u8> {
    (first..=last).flat_map(u64::to_le_bytes).collect()
}

pub(crate) fn line(first: u64, last: u64) -> Stored {
    let segment = segment_of(first, last, &file(first, last));
    let retention = Retention::Keep;
    Stored { segment, retention }
}

pub(crate) fn run(
    tier: &mut Tier<Counted>,
    job: Result<JobId, TierBusy>,
) -> Result<Finished, JobError> {
    job.expect("it is idle");
    for _ in 0..1_000_000 {
        tier.turn(0, 1 << 20, &mut || 0);
        if let Some((_, result)) = tier.next_finished() {
            return result;
        }
    }
    panic!("the job never ends");
}

fn published(tier: &mut Tier<Counted>, job: Result<JobId, TierBusy>) -> Manifest {
    match run(tier, job) {
        Ok(Finished::Published(manifest)) => manifest,
        other => panic!("{other:?}"),
    }
}

/// Reads the whole manifest through the API that callers of an earlier release use.
pub(crate) fn read(tier: &mut Tier<Counted>) -> Manifest {
    let job = tier.publish(Change::Read, Manifest::empty(GROUP));
    published(tier, job)
}

pub(crate) fn put(tier: &mut Tier<Counted>, known: Manifest, line: Stored) -> Manifest {
    let indexes = line.segment.first..=line.segment.last;
    let job = tier.publish_around(Change::Put(line), known, indexes);
    published(tier, job)
}

fn sweep(tier: &mut Tier<Counted>) -> Result<Finished, JobError> {
    let job = tier.sweep(GROUP, FAR, 0);
    run(tier, job)
}

/// Returns a node that may write pages, and that merges up to 16 entries into a file.
pub(crate) fn node(store: Counted, policy: Policy, sizes: PageSizes) -> Scheduler<Counted> {
    let mut tier = Tier::new(store, false, 1 << 20);
    tier.allow_pages(GROUP, sizes);
    let plan = Plan {
        grace: 0,
        every: 1,
        merge_bytes: 16 * 8,
        merge: Box::new(|files| Some(files.iter().flat_map(|file| file.to_vec()).collect())),
    };
    Scheduler::new(Offloads::new(tier, policy), 1 << 20, plan)
}

fn until<T>(
    node: &mut Scheduler<Counted>,
    second: u64,
    mut result: impl FnMut(&mut Scheduler<Counted>) -> Option<T>,
) -> T {
    let turns = (0..1_000_000).find_map(|_| {
        node.turn(0, second, 1 << 20, &mut || 0);
        result(node)
    });
    turns.expect("the work ends")
}

pub(crate) fn offload(node: &mut Scheduler<Counted>, index: u64, second: u64) -> Receipt {
    let upload = SegmentUpload {
        file: Arc::new(file(index, index)),
        ..upload(index, index)
    };
    assert!(node.offer(upload).is_ok());
    let (_, receipt) = until(node, second, Scheduler::next_ended);
    receipt.expect("the store has no faults")
}

pub(crate) fn look_up(node: &mut Scheduler<Counted>, index: u64) -> Result<Answer, JobError> {
    let (token, group) = (index, GROUP);
    let request = Question {
        token,
        group,
        index,
    };
    assert_eq!(node.ask(request), Ok(()));
    until(node, 0, Scheduler::next_answered).1
}

pub(crate) fn tend(node: &mut Scheduler<Counted>, second: u64) {
    node.tend(GROUP, second);
    until(node, second, |node| node.is_idle().then_some(()));
    assert_eq!(node.counts().chores.failed, 0);
}

/// Returns a tier that may not write pages, on a store whose paged manifest has `count` segments.
fn filled(count: u64) -> Tier<Counted> {
    let mut node = node(Counted::default(), Policy::Keep, SMALL);
    for index in 1..=count {
        offload(&mut node, index, 0);
    }
    let store = std::mem::take(node.offloads().tier().store());
    Tier::new(store, false, 1 << 20)
}

/// The segments that the manifest must list, by their first index.
type Model = BTreeMap<u64, Stored>;

/// Returns a random change, and applies it to the model.
fn random_change(model: &mut Model, step: u64, random: &mut dyn FnMut() -> u64) -> Change {
    let (first, last) = match random() % 24 {
        0 => {
            model.retain(|_, line| !line.is_over(step));
            return Change::Expire(step);
        }
        1 => {
            let upto = random() % (step / 4 + 1);
            let is_locked = |line: &Stored| line.retention.locked_at(step - 1).is_some();
            model.retain(|_, line| line.segment.last > upto || is_locked(line));
            return Change::Truncate { upto, now: step };
        }
        // Add a segment that merges old segments or fills a gap.
        2..7 => {
            let first = 1 + random() % (2 * step);
            (first, first + random() % 12)
        }
        roll => {
            let end = model.values().next_back();
            let first = end.map_or(1, |end| end.segment.last + 1) + u64::from(roll == 7);
            (first, first + random() % 2)
        }
    };
    let overlaps = |one: &Segment| one.first <= last && first <= one.last;
    let covered = model.values().map(|line| line.segment).filter(overlaps);
    let covered: Vec<Segment> = covered.collect();
    if covered.len() == 1 {
        return Change::Read;
    }
    let first = covered.first().map_or(first, |one| one.first.min(first));
    let last = covered.last().map_or(last, |one| one.last.max(last));
    let end = step + random() % 900;
    let retentions = [
        Retention::Keep,
        Retention::Until(end),
        Retention::Locked(end),
    ];
    let put = Stored {
        retention: retentions[random() as usize % 3],
        ..line(first, last)
    };
    model.retain(|_, line| !overlaps(&line.segment));
    model.insert(first, put);
    Change::Put(put)
}

/// Two writers with stale manifests take turns, while pages are swept, lost and damaged.
#[test]
fn a_paged_manifest_equals_its_model_whatever_happens_to_its_pages() {
    let mut rebuilt = 0;
    for seed in 0..6 {
        let (mut random, mut model) = (seeded_random(seed), Model::new());
        let mut tier = Tier::new(Counted::default(), false, 1 << 20);
        let sizes = PageSizes::new(2 + seed as usize, 2 + seed as usize % 3);
        tier.allow_pages(GROUP, sizes);
        let mut known = [Manifest::empty(GROUP), Manifest::empty(GROUP)];
        for step in 1..=600 {
            let known = &mut known[usize::from(random().is_multiple_of(40))];
            let (change, index) = (random_change(&mut model, step, &mut random), random() % 900);
            let job = tier.publish_around(change, known.clone(), index..=index);
            *known = published(&mut tier, job);
            let holding = model.range(..=index).next_back().map(|(_, line)| line);
            let holding = holding.filter(|line| line.segment.last >= index);
            assert_eq!(known.holding(index), holding, "seed {seed}, step {step}");
            assert_eq!(known.segment_count(), model.len() as u64, "seed {seed}");
            if !step.is_multiple_of(100) {
                continue;
            }
            sweep(&mut tier).expect("no edit is lost");
            let whole = read(&mut tier);
            assert!(whole.segments().iter().eq(model.values()), "seed {seed}");
            rebuilt += whole.damaged_pages().len();
            if seed % 2 == 0 {
                assert!(whole.damaged_pages().is_empty(), "seed {seed}");
                continue;
            }
            for name in tier.store().names("v2/") {
                match random() % 12 {
                    0 => tier.store().memory.lose(&name),
                    1 => tier.store().memory.damage(&name, |bytes| bytes[45] ^= 1),
                    _ => {}
                }
            }
        }
    }
    assert!(rebuilt > 5, "{rebuilt}");
}

#[test]
fn no_lost_page_costs_a_line_or_lets_a_sweep_delete_a_referenced_object() {
    let mut tier = filled(130);
    sweep(&mut tier).expect("nothing is lost");
    let (lines, objects) = (read(&mut tier), tier.store().names(""));
    let pages = tier.store().memory.objects();
    let pages = pages.filter(|(name, _)| name.starts_with("v2/"));
    let pages: Vec<_> = pages.map(|(a, b)| (a.to_owned(), b.to_vec())).collect();
    let older_root = tier.store().names("/roots/").remove(0);
    assert!(pages.iter().any(|(name, _)| name.ends_with("-01")));
    for (nth, (name, bytes)) in pages.iter().enumerate() {
        let store = tier.store();
        match nth % 3 {
            0 => store.memory.lose(name),
            1 => store.memory.damage(name, |bytes| bytes[60] ^= 4),
            _ => (store.memory).damage(name, |bytes| bytes.clone_from(&pages[nth - 2].1)),
        }
        let again = read(&mut tier);
        assert_eq!(again, lines, "{name}");
        let is_spare = name.ends_with("-01") || *name == older_root;
        let expected = Vec::from_iter((!is_spare).then(|| name.clone()));
        assert_eq!(again.damaged_pages(), expected);
        sweep(&mut tier).expect("no edit is lost");
        tier.store().memory.lose(name);
        tier.store().create(name.clone(), bytes.clone());
        assert_eq!(tier.store().names(""), objects, "{name}");
    }
    // Lose both copies of every branch page. The leaves then look unreferenced, but the sweep must keep
    // them.
    for twin in objects.iter().filter(|name| name.ends_with("-01")) {
        tier.store().memory.lose(twin);
        tier.store().memory.lose(&twin[..twin.len() - 3]);
    }
    let left = tier.store().names("");
    sweep(&mut tier).expect("no edit is lost");
    assert_eq!((read(&mut tier), tier.store().names("")), (lines, left));
}

#[test]
fn a_page_that_is_lost_with_its_edit_stops_a_sweep_and_no_upload() {
    let mut tier = filled(130);
    for page in tier.store().names("/pages/00000000000000000001-") {
        tier.store().memory.lose(&page);
    }
    tier.store().memory.lose(&name::edit(GROUP, 2));
    let Err(JobError::Manifest { name, .. }) = sweep(&mut tier) else {
        panic!("the references are unknown");
    };
    assert_eq!(name, name::edit(GROUP, 2));
    assert_eq!(tier.store().names("/segments/").len(), 130);
    let mut node = node(tier.into_store(), Policy::Keep, SMALL);
    assert_eq!(offload(&mut node, 131, 0).since, 1);
    assert!(matches!(
        look_up(&mut node, 2),
        Err(JobError::Manifest { .. })
    ));
}

#[test]
fn a_writer_stores_lost_pages_again_and_a_reader_writes_nothing() {
    let mut tier = filled(130);
    let objects = tier.store().names("");
    let pages = tier.store().names("/pages/00000000000000000001-");
    for page in pages.iter().filter(|page| !page.ends_with("-01")) {
        tier.store().memory.damage(page, |bytes| bytes.truncate(9));
    }
    let damaged = read(&mut tier).damaged_pages().to_vec();
    assert!(damaged.len() > 1, "a leaf and its branches");
    tier.allow_pages(GROUP, SMALL);
    assert_eq!(read(&mut tier).damaged_pages(), damaged);
    assert!(read(&mut tier).damaged_pages().is_empty());
    assert_eq!(tier.store().names(""), objects);
}

#[test]
fn a_page_that_does_not_read_back_is_named_by_no_edit() {
    let mut node = node(filled(127).into_store(), Policy::Keep, SMALL);
    for index in 128..=192 {
        node.offloads().tier().store().damages_pages = index == 128;
        offload(&mut node, index, 0);
        let whole = read(node.offloads().tier());
        assert_eq!(whole.segments().len() as u64, index);
        assert!(whole.damaged_pages().is_empty());
    }
}

#[test]
fn receipts_and_lookups_see_the_gaps_inside_pages() {
    let mut node = node(Counted::default(), Policy::Keep, SMALL);
    let gaps = [1, 2, 17, 18, 19, 40, 45, 101];
    let is_stored = |index: &u64| !gaps.contains(index);
    for pass in 0..2 {
        for index in (1..=210).filter(is_stored) {
            let gap = gaps.iter().rev().find(|gap| **gap < index);
            let since = offload(&mut node, index, 0).since;
            assert_eq!(Some(since - 1), gap.copied(), "{pass}: {index}");
        }
    }
    for index in (1..=211).map(|nth| nth * 50 % 211 + 1) {
        let expected = if is_stored(&index) && index <= 210 {
            Answer::Here(line(index, index).segment, Arc::new(file(index, index)))
        } else {
            Answer::Nowhere((index..=210).find(is_stored))
        };
        assert_eq!(look_up(&mut node, index), Ok(expected));
    }
}

#[test]
fn chores_merge_and_expire_inside_pages_and_leave_no_garbage() {
    let sizes = PageSizes::new(32, 2);
    let mut node = node(Counted::default(), Policy::Expire(1_000), sizes);
    for index in 1..=1_600 {
        offload(&mut node, index, index);
        if index == 320 {
            tend(&mut node, index);
        }
    }
    let merged: Vec<_> = (0..20)
        .map(|nth| line(nth * 16 + 1, nth * 16 + 16).segment)
        .collect();
    let whole = read(node.offloads().tier());
    let lines = whole.segments().iter().map(|line| line.segment);
    assert!(lines.take(20).eq(merged));
    // More segments expire than a single manifest edit can remove.
    tend(&mut node, 2_597);
    assert_eq!(node.counts().chores.expired, 20 + 1_596 - 320);
    let old_pages = node.offloads().tier().store().names("/pages/");
    for index in 1_601..=1_728 {
        offload(&mut node, index, 2_000);
    }
    tend(&mut node, 2_598);
    let tier = node.offloads().tier();
    let whole = read(tier);
    assert!(whole.damaged_pages().is_empty() && whole.segments()[0].segment.first == 1_598);
    let named = whole.segments().iter().map(|line| line.segment.object());
    assert!(named.eq(tier.store().names("/segments/")));
    let pages = tier.store().names("/pages/");
    assert!(old_pages.len() > 50 && old_pages.iter().all(|old| !pages.contains(old)));
}

#[test]
fn a_writer_that_missed_a_root_keeps_no_link_to_a_leaf_which_that_root_gave_up() {
    let mut tier = Tier::new(Counted::default(), false, 1 << 20);
    tier.allow_pages(GROUP, PageSizes::new(8, 64));
    let mut known = Manifest::empty(GROUP);
    let mut expiring = line(9, 16);
    expiring.retention = Retention::Until(5);
    let fill = |tier: &mut Tier<Counted>, mut known: Manifest, number| {
        while known.number < number {
            let index = known.last_index() + 1;
            known = put(tier, known, line(index, index));
        }
        known
    };
    // The first leaf shrinks to one segment, and the following checkpoint packs that segment together
    // with the next one.
    for (number, merged) in [(64, line(1, 8)), (128, expiring)] {
        known = fill(&mut tier, known, number);
        known = put(&mut tier, known, merged);
    }
    fill(&mut tier, known.clone(), 192);
    let root = tier.store().names("/roots/").pop().unwrap();
    let flip = |bytes: &mut Vec<u8>| bytes[45] ^= 1;
    tier.store().memory.damage(&root, flip);
    let job = tier.publish_around(Change::Expire(9), known, FAR..=FAR);
    known = published(&mut tier, job);
    tier.store().memory.damage(&root, flip);
    fill(&mut tier, known, 256);
    sweep(&mut tier).expect("nothing is lost");
    assert!(read(&mut tier).damaged_pages().is_empty());
}

#[test]
fn leaves_that_merges_have_shrunk_are_joined() {
    let mut tier = Tier::new(Counted::default(), false, 1 << 20);
    tier.allow_pages(GROUP, PageSizes::new(8, 64));
    let mut known = Manifest::empty(GROUP);
    for index in 1..=640 {
        known = put(&mut tier, known, line(index, index));
        // Each checkpoint finds one leaf whose segments have been merged into a single one.
        if index % 63 == 0 {
            let first = (index / 63 - 1) * 8 + 1;
            known = put(&mut tier, known, line(first, first + 7));
        }
    }
    let job = tier.publish_around(Change::Read, Manifest::empty(GROUP), 1..=1);
    let around = published(&mut tier, job);
    assert_eq!(around.holding(25), Some(&line(25, 32)));
}

/// Three nodes upload and run maintenance at once on a faulty store, and are killed at any step.
#[test]
fn racing_writers_share_one_tree_and_lose_nothing() {
    let faults = Faults {
        unavailable: 4,
        lost_answer: 10,
        lost_task: 4,
        flipped: 1,
        slow: 1,
        ..Faults::default()
    };
    for seed in 0..3 {
        let (mut world, mut random) = (
            World::new(faults, seed, Policy::Keep),
            seeded_random(seed + 50),
        );
        let mut nodes: Vec<_> = (0..3).map(|_| (world.scheduler(), false)).collect();
        let (mut acknowledged, mut next) = (BTreeSet::new(), 1);
        while acknowledged.len() < 250 {
            let (node, is_busy) = &mut nodes[random() as usize % 3];
            if random().is_multiple_of(900) {
                (*node, *is_busy) = (world.scheduler(), false);
            }
            node.offloads()
                .tier()
                .allow_pages(GROUP, PageSizes::new(9, 2));
            node.tend(GROUP, world.second);
            if !*is_busy && random().is_multiple_of(30) {
                *is_busy = node.offer(upload(next, next)).is_ok();
                next += 1;
            }
            world.turn(node, &mut random);
            if let Some((index, receipt)) = node.next_ended() {
                acknowledged.extend(receipt.is_ok().then_some(index));
                *is_busy = false;
            }
            world.pass(u64::from(random().is_multiple_of(4)));
        }
        let manifest = world.check(&format!("seed {seed}"));
        assert!(
            acknowledged
                .iter()
                .all(|index| manifest.holding(*index).is_some())
        );
        assert!(manifest.damaged_pages().is_empty(), "seed {seed}");
        let store = world.store.borrow();
        assert!(store.objects().any(|(name, _)| name.contains("/pages/")));
    }
}

/// Returns every root, branch and leaf of the checkpoint at edit 64.
fn sound_pages() -> &'static [Vec<u8>] {
    static PAGES: std::sync::OnceLock<Vec<Vec<u8>>> = std::sync::OnceLock::new();
    PAGES.get_or_init(|| {
        let mut tier = filled(64);
        let objects = tier.store().memory.objects();
        let mut pages: Vec<_> = objects.filter(|one| one.0.starts_with("v2/")).collect();
        // The root sorts last. Repeat it so that it is picked more often, because it has the most fields to check.
        pages.extend([pages[pages.len() - 1]; 20]);
        pages.iter().map(|page| page.1.to_vec()).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn bytes_of_any_kind_are_no_page(mut bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        prop_assert!(Manifest::decode(&bytes, GROUP, 64).is_err());
        fuzz::reseal_page(&mut bytes);
        fuzz::page(&bytes, GROUP, 64);
    }

    #[test]
    fn a_changed_page_is_refused_and_a_forged_one_does_no_harm(
        page in any::<prop::sample::Index>(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), 1..=255_u8), 1..4),
    ) {
        let sound = page.get(sound_pages());
        let mut bytes = sound.clone();
        for (at, bits) in changes {
            bytes[at.index(sound.len())] ^= bits;
        }
        prop_assert!(bytes == *sound || Manifest::decode(&bytes, GROUP, 64).is_err());
        fuzz::reseal_page(&mut bytes);
        fuzz::page(&bytes, GROUP, 64);
    }
}
