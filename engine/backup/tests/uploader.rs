//! The uploader's surveys, stored snapshots and store maintenance, as the leader of group 0 drives them.

mod compressors;
mod identities;
mod old_copies;

use std::collections::BTreeMap;
use std::sync::Arc;

use backup::moment::{Mark, Moment};
use backup::name::{self, Owner};
use backup::ownership::OWNER;
use backup::runner::Runner;
use backup::state::{self, BLOCK_BYTES, StoredState};
use backup::uploader::{Answer, Settings, Uploader};
use cold::chores::Plan;
use cold::offload::Policy;
use cold::store::memory::Memory;
use cold::store::{ObjectStore, Outcome, Task};
use machine::ids::{EntryId, Index, NodeId, Term};
use raft::membership::Membership;
use sealed::{Codec, Entry, SegmentSpec, SegmentWriter, Taken};
use shard::group::entry::EntryHead;
use shard::group::manifest::{FileId, Manifest, chapter_name, snapshot_name};
use shard::group::sealed_segments::History;
use shard::log_archive::merge::merge_segments;
use shard::log_archive::offload::Upload;
use shard::log_archive::orders::{Event, Mismatch, Order, StoredLog};
use wal::archive::Name;
use zerocopy::IntoBytes;

use crate::simulated_time::{EPOCH, finish};

const CLUSTER: u128 = 49;
const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

/// A leader with its files and its uploader.
struct Leader {
    uploader: Uploader<Memory>,
    now: u64,
    /// The seconds by which the node's clock and the store's are ahead.
    skews: (i64, i64),
    files: BTreeMap<Name, Vec<u8>>,
    /// The files that the uploader has read from.
    read: Vec<Name>,
}

fn segment(first: u64, last: u64) -> Upload {
    sealed_with(Codec::Plain, 7, first, last)
}

/// Returns a segment in which each entry's header is filled with the byte `fill`.
fn sealed_with(codec: Codec, fill: u8, first: u64, last: u64) -> Upload {
    sealed_with_heads(codec, |_| [fill; 48], first, last)
}

/// Returns a segment whose entries have the heads that `head_of` returns for their indexes.
fn sealed_with_heads(
    codec: Codec,
    head_of: impl Fn(u64) -> [u8; 48],
    first: u64,
    last: u64,
) -> Upload {
    let mut spec = SegmentSpec::new(CLUSTER, 0);
    spec.codec = codec;
    let (mut writer, mut file) = (SegmentWriter::new(spec, first).unwrap(), Vec::new());
    for index in first..=last {
        let (term, time, head) = (1, index, &head_of(index));
        let entry = Entry {
            index,
            term,
            time,
            head,
            payload: &[],
            payload_crc: 0,
        };
        assert_eq!(writer.append(&entry, 1 << 20, &mut file), Ok(Taken::Whole));
    }
    while !writer.finish(1 << 20, &mut file).unwrap() {}
    let (group, contents) = (0, Arc::new(file));
    Upload {
        group,
        first,
        last,
        contents,
    }
}

impl Leader {
    fn new(objects: Memory, policy: Policy, merge_bytes: u64) -> Self {
        Self::merging_with(Codec::Plain, objects, policy, merge_bytes)
    }

    fn merging_with(codec: Codec, objects: Memory, policy: Policy, merge_bytes: u64) -> Self {
        let mut plan = Plan::usual();
        let mut shape = History::of(CLUSTER);
        shape.codec = codec;
        plan.merge = Box::new(move |files| merge_segments(files, &shape));
        plan.merge_bytes = merge_bytes;
        let mut settings = Settings::new(plan);
        settings.policy = policy;
        Self {
            uploader: Uploader::new(objects, settings),
            now: 0,
            skews: (0, 0),
            files: BTreeMap::new(),
            read: Vec::new(),
        }
    }

    fn second(&self) -> u64 {
        ((EPOCH + self.now) / SECOND).saturating_add_signed(self.skews.0)
    }

    /// Runs one turn and answers the uploader's reads. Returns its other answers.
    fn turn(&mut self) -> Vec<Answer> {
        self.now += 1_000;
        let time = |skew: i64| (EPOCH + self.now).saturating_add_signed(skew * SECOND as i64);
        self.uploader.objects().now = time(self.skews.1) / SECOND;
        (self.uploader).turn(self.now, time(self.skews.0), 8 << 20, &mut || 0);
        let mut answers = Vec::new();
        while let Some((_, answer)) = self.uploader.next_answer() {
            if let Answer::Event(Event::Read {
                token,
                name,
                offset,
                bytes,
            }) = answer
            {
                let piece = self.files[&name][offset as usize..][..bytes].to_vec();
                self.uploader
                    .order(0, Order::Piece(token, Some(piece.into())));
                self.read.push(name);
            } else {
                answers.push(answer);
            }
        }
        answers
    }

    /// Runs until the uploader is idle, and returns its last answer.
    fn run(&mut self) -> Option<Answer> {
        let mut last = None;
        while self.uploader.wake_at(self.now).is_some() {
            last = self.turn().pop().or(last);
        }
        last
    }

    fn survey(&mut self, cluster: u128) -> Option<StoredLog> {
        self.uploader.order(0, Order::Survey { cluster, term: 1 });
        let Some(Answer::Event(Event::Surveyed { log, .. })) = self.run() else {
            panic!("every survey is answered");
        };
        log
    }

    fn upload(&mut self, upload: Upload) -> bool {
        self.uploader.offer(upload);
        matches!(self.run(), Some(Answer::Uploaded(result)) if result.receipt.is_some())
    }

    /// Requests the upload of a snapshot with this many chapters. Missing files are created.
    fn request_snapshot(&mut self, index: u64, chapters: u64) {
        let mut file =
            |name: Name| FileId::of(self.files.entry(name).or_insert(name.to_string().into()));
        let manifest = Box::new(Manifest {
            group: 0,
            last: EntryId {
                index: Index(index),
                term: Term(1),
            },
            digest: 5,
            membership: Membership::of_voters(&[NodeId(1)]).unwrap(),
            image: file(snapshot_name(0, Index(index))),
            chapters: (0..chapters)
                .map(|nth| file(chapter_name(0, nth)))
                .collect(),
            sealed: Vec::new(),
        });
        let (cluster, time) = (CLUSTER, EPOCH + self.now);
        self.read.clear();
        (self.uploader).order(
            0,
            Order::StoreState {
                cluster,
                manifest,
                time,
            },
        );
    }

    fn is_state_stored(&mut self) -> bool {
        matches!(
            self.run(),
            Some(Answer::Event(Event::StateEnded {
                is_stored: true,
                ..
            }))
        )
    }

    fn run_maintenance(&mut self) {
        let second = self.second();
        self.uploader.tend(0, second);
        self.run();
    }

    fn names(&mut self, prefix: &str) -> Vec<String> {
        let objects = self.uploader.objects();
        let names = objects.objects().map(|(name, _)| name.to_owned());
        names.filter(|name| name.starts_with(prefix)).collect()
    }

    /// Lends the store to a procedure.
    fn with_store<T>(&mut self, work: impl AsyncFnOnce(&backup::runner::Store) -> T) -> T {
        let mut runner = Runner::new(self.take_store(), false);
        let store = runner.store();
        let result = finish(&mut runner, work(&store));
        *self.uploader.objects() = std::mem::take(runner.objects());
        result
    }

    fn take_store(&mut self) -> Memory {
        std::mem::take(&mut *self.uploader.objects())
    }

    fn stored_log(&mut self) -> Vec<(u64, u64)> {
        let empty = cold::manifest::Manifest::empty(0);
        let manifest = self.with_store(async |store| store.manifest(empty, 0..=u64::MAX).await);
        let ranges = |line: &cold::manifest::Stored| (line.segment.first, line.segment.last);
        manifest.unwrap().segments().iter().map(ranges).collect()
    }

    /// Returns the days from the start of the test for which the objects with this prefix are locked.
    fn locks(&mut self, prefix: &str) -> Vec<u64> {
        let mut days = Vec::new();
        for name in self.names(prefix) {
            match self.with_store(async |store| store.perform(Task::LockOf { name }).await) {
                Ok(Outcome::LockedUntil(until)) => days.push((until - EPOCH / SECOND) / DAY),
                other => panic!("{other:?}"),
            }
        }
        days
    }
}

#[test]
fn another_clusters_store_is_refused_before_any_write_even_if_an_earlier_version_wrote_it() {
    let mut first = Leader::new(Memory::new(), Policy::Keep, 0);
    assert!(first.survey(CLUSTER).unwrap().is_new);
    assert!(first.upload(segment(1, 9)));
    let mut other = Leader::new(first.take_store(), Policy::Keep, 0);
    for _ in ["with the owner", "with only segments"] {
        let before = other.names("");
        assert_eq!(other.survey(50), None);
        let refusal = other.uploader.refusal().unwrap();
        assert!(
            refusal.contains("cluster 49, and this is cluster 50") && refusal.contains("prefix")
        );
        assert_eq!(other.names(""), before);
        other.uploader.objects().lose(OWNER);
    }
    let mut other = Leader::new(other.take_store(), Policy::Keep, 0);
    let log = other.survey(CLUSTER).unwrap();
    let entry = log.entry.map(|it| (it.index, it.term, it.head));
    assert_eq!(entry, Some((9, 1, vec![7; 48])));
    assert_eq!(log.receipt.unwrap().range(), (1, 9));
    other.uploader.order(0, Order::Refuse(Mismatch::Differs(9)));
    assert!(
        other
            .uploader
            .refusal()
            .unwrap()
            .contains("another timeline of group 0")
    );
    other.uploader.order(0, Order::Accept(9));
    assert_eq!(other.uploader.refusal(), None);
}

#[test]
fn entries_that_somebody_else_stores_at_any_step_are_neither_confirmed_nor_replaced() {
    let begin = || {
        let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
        leader.uploader.order(0, Order::Accept(0));
        assert!(leader.upload(segment(1, 4)));
        leader
    };
    let mut twin = begin();
    assert!(twin.upload(segment(5, 7)));
    let mut outcomes = Vec::new();
    for turns in 0..30 {
        let mut leader = begin();
        leader.uploader.offer(segment(5, 9));
        let mut answers = Vec::from_iter((0..turns).flat_map(|_| leader.turn()));
        for (name, bytes) in twin.uploader.objects().objects() {
            let (name, pieces) = (name.to_owned(), vec![bytes.clone()]);
            let create = Task::Create { name, pieces };
            leader.uploader.objects().submit(u64::MAX, create).unwrap();
        }
        answers.extend(leader.turn());
        answers.extend(leader.run());
        let has_won = matches!(&answers[..], [Answer::Uploaded(it)] if it.receipt.is_some());
        assert_eq!(
            leader.stored_log(),
            [(1, 4), (5, if has_won { 9 } else { 7 })]
        );
        assert_eq!(leader.names("v1/0000000000000000/manifest/").len(), 2);
        outcomes.push(has_won);
    }
    assert!(
        outcomes.is_sorted() && !outcomes[3] && outcomes[29],
        "{outcomes:?}"
    );
}

#[test]
fn a_state_stores_only_the_chapters_that_the_store_lacks_and_never_a_damaged_file() {
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
    let large = Vec::from_iter((0..BLOCK_BYTES / 8 + 9).flat_map(|nth| (nth / 999).to_le_bytes()));
    leader.files.insert(chapter_name(0, 1), large.clone());
    leader.request_snapshot(10, 3);
    assert!(leader.is_state_stored());

    let lost = leader.names(&name::chapters_of(0)).remove(0);
    leader.uploader.objects().lose(&lost);
    leader.request_snapshot(20, 5);
    leader.files.get_mut(&chapter_name(0, 4)).unwrap()[0] ^= 1;
    assert!(!leader.is_state_stored());
    let snapshot = snapshot_name(0, Index(20));
    let [zero, three, four] = [0, 3, 4].map(|nth| chapter_name(0, nth));
    assert_eq!(leader.read, [zero, three, four, snapshot]);
    assert!(
        leader
            .uploader
            .refusal()
            .unwrap()
            .contains(&four.to_string())
    );
    assert_eq!(leader.names(&name::states_of(0)).len(), 1);

    leader.files.remove(&four);
    leader.request_snapshot(20, 5);
    assert!(leader.is_state_stored());
    assert_eq!(leader.read, [four, snapshot]);
    assert_eq!(leader.uploader.refusal(), None);
    let read = leader.with_store(async |store| {
        let newest = state::list(store, 0).await.unwrap()[1];
        let (stored, mut read) = (
            StoredState::get(store, newest).await.unwrap(),
            BTreeMap::new(),
        );
        for (owner, block) in stored.archive().blocks() {
            let name = match owner {
                Owner::Chapter(nth) => chapter_name(0, nth),
                _ => snapshot,
            };
            let file: &mut Vec<u8> = read.entry(name).or_default();
            file.extend(block.get(store, 0, owner).await.unwrap());
        }
        read
    });
    leader.files.remove(&snapshot_name(0, Index(10)));
    assert!(read == leader.files);
}

#[test]
fn a_new_state_inherits_no_chapter_that_the_store_has_damaged() {
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
    leader.request_snapshot(10, 3);
    assert!(leader.is_state_stored());
    let damaged = leader.names(&name::chapters_of(0)).remove(1);
    (leader.uploader.objects()).damage(&damaged, |bytes| *bytes.last_mut().unwrap() ^= 1);
    leader.request_snapshot(20, 3);
    assert!(leader.is_state_stored());
    assert_eq!(
        leader.read,
        [snapshot_name(0, Index(20)), chapter_name(0, 1)]
    );
    leader.with_store(async |store| {
        for state in state::list(store, 0).await.unwrap() {
            let stored = StoredState::get(store, state).await.unwrap();
            for (owner, block) in stored.archive().blocks() {
                block.get(store, 0, owner).await.unwrap();
            }
        }
    });
}

#[test]
fn merges_continue_after_a_damaged_segment() {
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 2 << 20);
    (1..=12).for_each(|index| assert!(leader.upload(segment(index, index))));
    let damaged = leader.names(&cold::name::segments_of(0)).remove(1);
    (leader.uploader.objects()).damage(&damaged, |bytes| bytes[99] ^= 1);
    leader.run_maintenance();
    assert_eq!(leader.stored_log(), [(1, 1), (2, 2), (3, 12)]);
    assert_eq!(leader.uploader.counts().chores, 1);
}

#[test]
fn a_chapter_that_the_disk_has_damaged_does_not_hide_the_stores_copy() {
    for bytes in [9, BLOCK_BYTES + 9] {
        let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
        let chapter = chapter_name(0, 0);
        leader.files.insert(chapter, vec![7; bytes]);
        leader.request_snapshot(10, 1);
        assert!(leader.is_state_stored());
        let (stored, state) = (
            leader.names(&name::chapters_of(0)),
            leader.names(&name::states_of(0)),
        );
        leader.uploader.objects().lose(&state[0]);
        leader.request_snapshot(20, 1);
        leader.files.get_mut(&chapter).unwrap()[0] ^= 1;
        assert!(!leader.is_state_stored());
        assert_eq!(leader.names(&name::chapters_of(0)), stored);
    }
}

#[test]
fn a_segment_overtakes_a_state_and_a_damaged_one_is_not_stored() {
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
    leader.request_snapshot(10, 200);
    leader.turn();
    leader.uploader.offer(segment(1, 9));
    while !matches!(leader.turn()[..], [Answer::Uploaded(_)]) {}
    assert!(leader.read.len() < 50 && leader.is_state_stored());

    let mut damaged = segment(10, 99);
    let mut file = (*damaged.contents).as_ref().to_vec();
    let middle = file.len() / 2;
    file[middle] ^= 1;
    damaged.contents = Arc::new(file);
    leader.uploader.offer(damaged);
    let answers = leader.turn();
    assert!(matches!(
        answers[..],
        [Answer::Event(Event::Damaged(10)), Answer::Uploaded(_)]
    ));
    assert_eq!(leader.stored_log(), [(1, 9)]);
}

#[test]
fn a_segment_with_blanked_entries_is_not_stored_and_is_no_failure() {
    let head_of = |index: u64| -> [u8; 48] {
        let head = EntryHead::command(Index(0), index, 1, index, 1).at_level(6);
        let head = head.blanked(index.is_multiple_of(4));
        head.as_bytes().try_into().unwrap()
    };
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
    (leader.uploader).offer(sealed_with_heads(Codec::Plain, head_of, 1, 9));
    let Some(Answer::Uploaded(result)) = leader.run() else {
        panic!("every upload is answered");
    };
    assert_eq!((result.receipt, result.blanked), (None, vec![4, 8]));
    assert_eq!(leader.uploader.refusal(), None);
    assert!(leader.upload(sealed_with_heads(Codec::Plain, head_of, 5, 7)));
    assert_eq!(leader.stored_log(), [(5, 7)]);
}

#[test]
fn states_are_locked_beyond_the_period_and_chapters_again_when_their_locks_fall_short() {
    let mut objects = Memory::new();
    objects.has_locks = true;
    let mut leader = Leader::new(objects, Policy::Lock(10 * DAY), 0);
    for (day, chapters) in [(0, vec![20]), (8, vec![20, 20]), (10, vec![30, 30, 30])] {
        leader.now = day * DAY * SECOND;
        leader.request_snapshot(day + 1, chapters.len() as u64);
        assert!(leader.is_state_stored());
        assert_eq!(leader.locks(&name::chapters_of(0)), chapters);
    }
    assert_eq!(leader.locks(&name::states_of(0)), [11, 19, 21]);
    assert_eq!(leader.locks(&name::blocks_of(0)), [11, 19, 21]);
}

#[test]
fn the_log_of_a_backup_expires_only_before_the_base_of_the_kept_period() {
    for (has_barriers, has_restore_point, kept) in
        [(false, false, 0), (true, false, 3), (false, true, 2)]
    {
        let mut leader = Leader::new(Memory::new(), Policy::Expire(DAY), 0);
        for first in [1, 11, 21] {
            assert!(leader.upload(segment(first, first + 9)));
        }
        if has_barriers {
            leader.uploader.order(0, Order::KeepForBackup);
        }
        if has_restore_point {
            leader.request_snapshot(15, 1);
            assert!(leader.is_state_stored());
            let mut restore_point = Moment::default();
            (restore_point.time, restore_point.marks) =
                (EPOCH + 3 * DAY * SECOND, vec![Mark::default()]);
            restore_point.marks[0].index = 30;
            leader
                .with_store(async |store| restore_point.put(store).await)
                .unwrap();
        }
        leader.now += 3 * DAY * SECOND;
        leader.run_maintenance();
        assert_eq!(
            leader.stored_log().len(),
            kept,
            "{has_barriers} {has_restore_point}"
        );
    }
}

#[test]
fn wrong_clocks_neither_expire_a_log_without_a_backup_nor_suspend_its_chores() {
    const YEAR: i64 = 365 * DAY as i64;
    for skews in [(YEAR, 0), (YEAR, YEAR)] {
        let mut leader = Leader::new(Memory::new(), Policy::Expire(DAY), 0);
        leader.survey(CLUSTER);
        assert!(leader.upload(segment(1, 9)));
        for (skews, later, kept) in [(skews, HOUR, 1), ((0, 0), HOUR, 1), ((0, 0), DAY, 0)] {
            (leader.skews, leader.now) = (skews, leader.now + later * SECOND);
            leader.run_maintenance();
            assert_eq!(leader.stored_log().len(), kept, "{skews:?}");
        }
    }
}

#[test]
fn a_wrong_clock_changes_no_lock() {
    for years in [-1, 10] {
        let mut leader = Leader::new(Memory::new(), Policy::Lock(10 * DAY), 0);
        (leader.skews.0, leader.uploader.objects().has_locks) = (years * 365 * DAY as i64, true);
        leader.survey(CLUSTER);
        assert!(leader.upload(segment(1, 9)));
        leader.request_snapshot(9, 1);
        assert!(leader.is_state_stored());
        let prefixes = [cold::name::segments_of, name::states_of, name::chapters_of];
        assert_eq!(prefixes.map(|of| leader.locks(&of(0))), [[10], [11], [20]]);
    }
}

#[test]
fn chores_keep_up_with_a_group_that_always_uploads_and_rewrite_its_entries_only_a_few_times() {
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 2 << 20);
    let (mut last, mut bytes) = (0, 0);
    let mut offer = |leader: &mut Leader| {
        let upload = segment(last + 1, last + 2);
        (last, bytes) = (last + 2, bytes + (*upload.contents).as_ref().len() as u64);
        leader.uploader.offer(upload);
        while !matches!(leader.turn()[..], [Answer::Uploaded(_)]) {}
    };
    for hour in 1..=2 {
        (0..600).for_each(|_| offer(&mut leader));
        leader.now += HOUR * SECOND;
        let second = leader.second();
        leader.uploader.tend(0, second);
        while leader.uploader.counts().chores < hour {
            offer(&mut leader);
        }
    }
    leader.run();
    let counts = leader.uploader.counts();
    assert!(leader.stored_log().len() < 40, "{:?}", leader.stored_log());
    // Every upload is read back once.
    let reread = counts.downloaded_bytes - counts.uploaded_bytes;
    assert!(reread < 3 * bytes, "{counts:?}, {bytes}");
}
