//! Tests with stores in the format of earlier releases. The file contains their objects as literals. It also tests a
//! manifest that grows beyond that format's limit on segments.

use std::fmt::Write as _;

use cold::chores::Plan;
use cold::jobs::JobError;
use cold::jobs::publish::Change;
use cold::limits::MANIFEST_SEGMENTS_MAX;
use cold::lookup::Answer;
use cold::manifest::{Manifest, ManifestError, PageSizes};
use cold::name::{self, ContentHash};
use cold::offload::{Offloads, Policy};
use cold::rewrap;
use cold::scheduler::Scheduler;
use cold::tier::Tier;

use crate::driving::{GROUP, perform};
use crate::pages::{Counted, line, look_up, node, offload, put, read, run, tend};

fn signed(text: String) -> Vec<u8> {
    let hash = ContentHash::of(text.as_bytes());
    format!("{text}{{\"blake3\":\"{hash}\"}}\n").into_bytes()
}

/// Returns the manifest text for the segment that [`line`] makes for one index.
fn text_of_line(index: u64) -> String {
    let (bytes, hash) = (8, ContentHash::of(&index.to_le_bytes()));
    format!(
        "{{\"group\":{GROUP},\"first\":{index},\"last\":{index},\"bytes\":{bytes},\"hash\":\"{hash}\",\"retention\":\"keep\"}}\n"
    )
}

fn edit(number: u64) -> Vec<u8> {
    signed(format!(
        "{{\"format\":\"quorate-cold-manifest-edit\",\"version\":1,\"group\":{GROUP},\"number\":{number},\"gone\":[]}}\n{}",
        text_of_line(number)
    ))
}

/// Returns a snapshot with `more` at the end of its header.
fn snapshot(number: u64, more: &str) -> Vec<u8> {
    let mut text = String::new();
    let _ = writeln!(
        text,
        "{{\"format\":\"quorate-cold-manifest\",\"version\":1,\"group\":{GROUP},\"number\":{number},\"segments\":{number}{more}}}"
    );
    text.extend((1..=number).map(text_of_line));
    signed(text)
}

/// The last field of a manifest snapshot's header in release 0.1.1. Release 0.1.0 lacks this field.
const SWEPT_UPTO: &str = ",\"swept_upto\":0";

/// Returns a store in which each of `count` edits has added one segment.
fn released(count: u64, more: &str) -> Counted {
    let mut store = Counted::default();
    for number in 1..=count {
        store.create(name::edit(GROUP, number), edit(number));
    }
    let number = count - count % 64;
    store.create(name::snapshot(GROUP, number), snapshot(number, more));
    store
}

#[test]
fn a_released_store_opens_and_goes_on_with_pages() {
    for more in ["", SWEPT_UPTO] {
        let mut tier = Tier::new(released(70, more), false, 1 << 20);
        let mut known = read(&mut tier);
        let lines: Vec<_> = (1..=200).map(|index| line(index, index)).collect();
        assert_eq!(known.segments(), &lines[..70]);
        tier.allow_pages(GROUP, PageSizes::new(4, 3));
        for next in &lines[70..] {
            known = put(&mut tier, known, *next);
        }
        assert_eq!(read(&mut tier).segments(), lines);
        // A lost page can be rebuilt even if its lines came from a snapshot, which does not say
        // which edit added each line.
        let page = tier.store().names("/pages/").remove(0);
        tier.store().memory.lose(&page);
        let rebuilt = read(&mut tier);
        assert_eq!(rebuilt.damaged_pages(), [page]);
        assert_eq!(rebuilt.segments(), lines);
    }
}

#[test]
fn without_permission_only_the_released_format_is_written() {
    let mut tier = Tier::new(Counted::default(), false, 1 << 20);
    tier.allow_pages(GROUP + 1, PageSizes::new(2, 2));
    let mut known = Manifest::empty(GROUP);
    for index in 1..=640 {
        known = put(&mut tier, known, line(index, index));
    }
    let edits = (1..=640).map(|number| (name::edit(GROUP, number), edit(number)));
    let numbers = (64..=640).step_by(64);
    let snapshots = numbers.map(|at| (name::snapshot(GROUP, at), snapshot(at, SWEPT_UPTO)));
    let objects = tier.store().memory.objects();
    let objects = objects.map(|(name, bytes)| (name.to_owned(), bytes.to_vec()));
    assert!(objects.eq(edits.chain(snapshots)));
}

/// An earlier release reads only edits of version 1, so it fails at a checkpoint before its sweep can
/// delete anything.
#[test]
fn a_checkpoint_has_a_version_that_released_nodes_refuse() {
    let mut tier = Tier::new(released(127, ""), false, 1 << 20);
    tier.allow_pages(GROUP, PageSizes::new(4, 3));
    let known = read(&mut tier);
    put(&mut tier, known, line(128, 128));
    let store = tier.store();
    assert_eq!(store.names("/snapshots/"), [name::snapshot(GROUP, 64)]);
    let mut objects = store.memory.objects();
    let checkpoint = objects.find(|object| object.0 == name::edit(GROUP, 128));
    let start = br#"{"format":"quorate-cold-manifest-edit","version":2,"#;
    assert!(checkpoint.expect("it is there").1.starts_with(start));
}

#[test]
fn a_check_of_keys_does_not_list_all_edits() {
    let mut leader = node(released(3_000, ""), Policy::Keep, PageSizes::USUAL);
    offload(&mut leader, 3_001, 0);
    let store = &mut leader.offloads().tier().store().memory;
    let objects = rewrap::check(&mut |task| perform(store, task));
    assert_eq!(objects.map(|objects| objects.clear), Ok(1));
    assert_eq!(store.tasks_done("list"), 2);
}

const FULL: u64 = MANIFEST_SEGMENTS_MAX as u64;

/// Returns the requests and the bytes that `work` costs.
fn cost(node: &mut Scheduler<Counted>, work: impl FnOnce(&mut Scheduler<Counted>)) -> (u64, u64) {
    let counts = |node: &mut Scheduler<Counted>| {
        let tier = node.offloads().tier();
        (tier.counts().tasks, tier.store().bytes)
    };
    let before = counts(node);
    work(node);
    let after = counts(node);
    (after.0 - before.0, after.1 - before.1)
}

/// Returns a new node on the same store.
fn restarted(mut old: Scheduler<Counted>) -> Scheduler<Counted> {
    let store = std::mem::take(old.offloads().tier().store());
    let offloads = Offloads::new(Tier::new(store, false, 1 << 20), Policy::Keep);
    let plan = Plan {
        grace: 0,
        every: 1,
        ..Plan::usual()
    };
    Scheduler::new(offloads, 1 << 20, plan)
}

/// The full manifest takes 10 MB as a snapshot, and listing its segments takes 66 requests.
#[test]
#[ignore = "slow"]
fn a_full_manifest_grows_on_at_a_bounded_cost() {
    let mut store = released(FULL, SWEPT_UPTO);
    for index in 1..=FULL {
        store.create(line(index, index).segment.object(), Vec::new());
    }
    let mut tier = Tier::new(store, false, 1 << 20);
    let known = read(&mut tier);
    let job = tier.publish(Change::Put(line(FULL + 1, FULL + 1)), known.clone());
    let refused = run(&mut tier, job).expect_err("older nodes could not read it");
    let is_full = |error: &ManifestError| *error == ManifestError::Full;
    assert!(matches!(&refused, JobError::Manifest { error, .. } if is_full(error)));

    let mut leader = node(tier.into_store(), Policy::Keep, PageSizes::USUAL);
    leader.offloads().remember(known);
    for index in FULL + 1..=FULL + 64 {
        assert_eq!(offload(&mut leader, index, 0).since, 1);
    }
    let mut requests = 0;
    for index in FULL + 65..=FULL + 64 + 512 {
        let one = cost(&mut leader, |leader| {
            assert_eq!(offload(leader, index, 0).since, 1)
        });
        assert!(one.0 <= 20 && one.1 < 200_000, "{index}: {one:?}");
        requests += one.0;
    }
    assert!(requests < 512 * 7, "{requests}");

    let (mut leader, last) = (restarted(leader), FULL + 64 + 513);
    let first = cost(&mut leader, |leader| {
        assert_eq!(offload(leader, last, 0).since, 1)
    });
    assert!(first.0 < 50 && first.1 < 100_000, "{first:?}");

    // The old segments are empty objects, so the download fails. The error shows that the lookup has
    // found the right segment.
    let lookup = cost(&mut leader, |leader| {
        let Err(JobError::Object { name, .. }) = look_up(leader, 777) else {
            panic!("the object is empty");
        };
        assert_eq!(name, line(777, 777).segment.object());
    });
    assert!(lookup.0 < 10 && lookup.1 < 40_000, "{lookup:?}");
    assert!(matches!(
        look_up(&mut leader, FULL + 9),
        Ok(Answer::Here(..))
    ));
    sweeps_list_a_part_and_reach_everything(leader, last);
}

fn sweeps_list_a_part_and_reach_everything(mut leader: Scheduler<Counted>, last: u64) {
    let strays = (1..FULL).step_by(3_000).chain([last]);
    let store = leader.offloads().tier().store();
    for index in strays {
        store.create(line(index, index).segment.as_copy(9).object(), Vec::new());
    }
    for second in 1..=20 {
        let listed = |leader: &mut Scheduler<Counted>| {
            let store = leader.offloads().tier().store();
            store.memory.tasks_done("list")
        };
        let before = listed(&mut leader);
        tend(&mut leader, second);
        let listings = listed(&mut leader) - before;
        assert!(listings <= 21, "{listings}");
    }
    let tier = leader.offloads().tier();
    let lines = read(tier);
    let named = lines.segments().iter().map(|line| line.segment.object());
    assert_eq!(lines.segment_count(), last);
    assert!(named.eq(tier.store().names("/segments/")));
    assert_eq!(tier.store().names("/roots/").len(), 2);
}
