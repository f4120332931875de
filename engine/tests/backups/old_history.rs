//! Tests restoring, verifying and rebuilding a backup that has lost files of its old history.
//!
//! These files are *chapters*, which hold past transfers, and *volumes*, which form a tree of indexes over the
//! chapters.

use std::collections::{BTreeMap, BTreeSet};

use backup::catalog::{self, Route};
use backup::error::ObjectError;
use backup::name;
use backup::old_history::{self, PartReader};
use backup::replay::{
    Files, Finding, Rebuilder, Replay, ReplayError, RestoredGroup, store_chapter,
};
use backup::runner::Runner;
use backup::verification::Verification;
use bytes::Bytes;
use cold::key::FileKeeper;
use cold::offload::Policy;
use cold::store::memory::Memory;
use cold::store::{ObjectStore, Task};
use machine::old_history::{Conditions, FileAnswer, FileError, FileOrder, Source};
use machine::state_machine::StateMachine;
use shard::group::entry::EntryKind;
use shard::group::manifest::chapter_name;
use wal::archive::Archive;
use wal::archive::memory::MemoryStore;

use crate::backups::fake_backup::{FakeBackup, SECOND};
use crate::backups::replay::{Cluster, LEDGERS, members};

fn key_provider(names: &[&str]) -> Box<FileKeeper> {
    let line = |name: &&str| format!("{name} {}\n", format!("{:02x}", name.len()).repeat(32));
    Box::new(FileKeeper::parse(&String::from_iter(names.iter().map(line))).unwrap())
}

/// A cluster that has uploaded its old history to the store.
struct Aged {
    cluster: Cluster,
    disk: BTreeMap<u64, Vec<u8>>,
}

impl Aged {
    /// Returns an encrypted backup with nine index volumes, one parent volume, and a stored snapshot every 25 seconds.
    /// `delay` shifts all timestamps.
    fn new(delay: u64) -> Self {
        let runner = Runner::new(Memory::new().with_keeper(key_provider(&["a"])), true);
        let mut fixture = FakeBackup::on(runner, 1);
        fixture.wall += delay;
        let mut aged = Self {
            cluster: Cluster::on(fixture),
            disk: BTreeMap::new(),
        };
        aged.cluster.splits_chapters = false;
        for second in 1..=75 {
            aged.cluster.second();
            aged.keep(second);
            if second % 25 == 0 {
                aged.cluster.state();
            }
        }
        aged.cluster.second();
        aged
    }

    fn keep(&mut self, second: u64) {
        let mut conditions = Conditions::default();
        (conditions.has_store, conditions.may_upload) = (true, true);
        conditions.now = 2 * second * SECOND;
        let chapters = (0..).zip(self.cluster.chapters.iter().cloned());
        self.disk.extend(chapters);
        loop {
            let (old, mut commands) = (self.cluster.machine.old_history_mut().unwrap(), Vec::new());
            conditions.needed_chapter = old.first_chapter();
            old.advance(&conditions, &mut commands);
            if commands.is_empty() {
                if let Some((operation, payload)) = old.due_horizon() {
                    (self.cluster).append(EntryKind::Command, operation, &payload, 0);
                }
                return;
            }
            for (token, file, command) in commands {
                let answer = self.carry_out(file, command);
                (self.cluster.machine.old_history_mut().unwrap()).answer(token, answer);
            }
        }
    }

    fn carry_out(&mut self, file: u64, command: FileOrder) -> FileAnswer {
        let mut content = Vec::new();
        match command {
            FileOrder::Read {
                source: Source::Disk,
                offset,
                bytes,
            } => {
                let whole = self.disk.get(&file).ok_or(FileError::Missing)?;
                content.extend(whole.iter().skip(offset as usize).take(bytes));
            }
            FileOrder::Read { offset, bytes, .. } => {
                let read = self.fixture().run(async |store| {
                    (PartReader::new(store.clone()).read((0, file), offset, bytes)).await
                });
                content = read.map_err(|_| FileError::Missing)?;
            }
            FileOrder::Write(mut work) => {
                while !work.next_piece(1 << 16, &mut content) {}
                self.disk.insert(file, std::mem::take(&mut content));
            }
            FileOrder::Upload(pieces) => self.put(file, &pieces.concat()),
            _ => return Err(FileError::Failed),
        }
        Ok(content)
    }

    const fn fixture(&mut self) -> &mut FakeBackup {
        &mut self.cluster.fixture
    }

    fn put(&mut self, file: u64, content: &[u8]) {
        let put = async |store: &_| old_history::put(store, (0, file), content, Policy::Keep).await;
        self.fixture().run(put).unwrap();
    }

    fn objects(&mut self) -> BTreeMap<String, Bytes> {
        let objects = self.fixture().runner.objects().objects();
        (objects.map(|(name, bytes)| (name.to_owned(), bytes.clone()))).collect()
    }

    /// Replaces the store by one with these objects and keys.
    fn set(&mut self, objects: &BTreeMap<String, Bytes>, keys: &[&str]) {
        let mut memory = Memory::new().with_keeper(key_provider(keys));
        for (name, bytes) in objects.clone() {
            let pieces = vec![bytes];
            memory.submit(0, Task::Create { name, pieces }).unwrap();
            memory.poll(&mut Vec::new());
        }
        *self.fixture().runner.objects() = memory;
    }

    /// Resets the store to the objects in `whole`, and applies `harm` to one of its files.
    fn harm(&mut self, whole: &BTreeMap<String, Bytes>, file: u64, harm: Harm) -> String {
        let (name, mut objects) = (name::history_block(0, file, 0, 0), whole.clone());
        match harm {
            Harm::Lost | Harm::KeyDestroyed => drop(objects.remove(&name)),
            Harm::Damaged => {}
            Harm::Swapped => {
                let other = whole.range(name.clone()..).nth(1).unwrap().1;
                objects.insert(name.clone(), other.clone());
            }
        }
        self.set(&objects, &["a"]);
        match harm {
            Harm::Damaged => self.fixture().damage(&name),
            Harm::KeyDestroyed => {
                self.set(&objects, &["a", "gone"]);
                self.put(file, &self.disk[&file].clone());
                let objects = self.objects();
                self.set(&objects, &["a"]);
            }
            Harm::Lost | Harm::Swapped => {}
        }
        name
    }

    /// Returns five file numbers: an old chapter, and the table file and the head file of one index volume at each of
    /// two heights.
    fn samples(&self) -> [u64; 5] {
        let file = |height: u64, kind: u64, ordinal: u64| {
            1 << 63 | height << 59 | kind << 57 | ordinal << (3 * height + 6)
        };
        let files = [
            2,
            file(1, 1, 3),
            file(1, 2, 3),
            file(2, 1, 0),
            file(2, 2, 0),
        ];
        assert!(files.iter().all(|file| self.disk.contains_key(file)));
        files
    }

    fn route(&mut self) -> Route {
        self.fixture().route(None).unwrap()
    }

    /// Restores the newest time, and also returns the problems that the restore found.
    fn restore(
        &mut self,
        disk: &MemoryStore,
        mode: (bool, bool),
    ) -> Result<(RestoredGroup, Vec<Finding>), ReplayError> {
        let (copies, accepts_loss) = mode;
        let (route, mut archive) = (self.route(), disk.archive());
        self.fixture().run(async |store| {
            let files = Files::new(store, &mut archive, &*LEDGERS, &|_| {});
            let mut files = (files.copying_old_history(copies)).accepting_loss(accepts_loss);
            let (mut replay, part) = (Replay::new(0, 1), &route.groups[0]);
            replay.advance(&mut files, part, route.time).await?;
            let restored = replay.finish(&mut files, &members(), &[]).await?;
            Ok((restored, files.take_findings()))
        })
    }

    fn has_file(&self, disk: &MemoryStore, file: u64) -> bool {
        let contents = disk.archive().open_now(chapter_name(0, file));
        contents.is_ok_and(|contents| contents.as_ref().as_ref() == self.disk[&file])
    }

    /// Returns the objects in which a verification finds defects. Unless `reads` is true, the
    /// verification relies on listings.
    fn defects(&mut self, has_keys: bool, reads: bool) -> Vec<String> {
        self.fixture().run(async |store| {
            let done = Verification::new(store, has_keys, &|_| {});
            let mut done = done.of(&*LEDGERS);
            match reads {
                true => done.check_group(0).await.unwrap(),
                false => done.list_group(0).await.unwrap(),
            }
            Vec::from_iter(done.defects.iter().map(|one| one.object().to_owned()))
        })
    }

    /// Removes the log up to the first stored snapshot, so that the first chapters cannot be rebuilt.
    fn expire_first_log(&mut self) {
        let first = self
            .fixture()
            .run(async |it| backup::state::list(it, 0).await);
        self.fixture().expire(0, first.unwrap()[0].index);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Lost,
    Damaged,
    /// The object is overwritten with a copy of the next one.
    Swapped,
    KeyDestroyed,
}

const HARMS: [Harm; 4] = [Harm::Lost, Harm::Damaged, Harm::Swapped, Harm::KeyDestroyed];
const IN_FULL: (bool, bool) = (true, false);
const IN_PLACE: (bool, bool) = (false, false);

#[test]
fn a_restore_makes_any_file_of_the_old_history_again() {
    let mut aged = Aged::new(0);
    let whole = aged.objects();
    let (expected, findings) = aged.restore(&MemoryStore::new(0), IN_FULL).unwrap();
    assert_eq!(findings, []);
    // Chapter 2 is rebuilt from the empty ledger, and chapter 40 from a stored snapshot.
    for file in aged.samples().into_iter().chain([40]) {
        for harm in HARMS {
            let (name, disk) = (aged.harm(&whole, file, harm), MemoryStore::new(file));
            let (restored, findings) = aged.restore(&disk, IN_FULL).expect(&name);
            assert_eq!(restored, expected, "{name} {harm:?}");
            assert!(aged.has_file(&disk, file), "{name} {harm:?}");
            let is_named = |it: &_| matches!(it, Finding::PassedOver(it) if it.object() == name);
            assert!(file > 40 || findings.iter().any(is_named), "{findings:?}");
        }
    }
}

#[test]
fn a_restore_ends_although_the_old_history_is_that_of_another_cluster() {
    let (mut aged, other) = (Aged::new(0), Aged::new(SECOND).objects());
    let (whole, expected) = (aged.objects(), aged.restore(&MemoryStore::new(0), IN_FULL));
    let last = name::history_block(0, 64, 0, 0);
    let volumes = |name: &String| name.starts_with(&name::volumes_of(0));
    let chapters = |name: &String| name.starts_with(&name::chapters_of(0)) && *name < last;
    for has_other_chapters in [false, true] {
        let (mut mixed, disk) = (whole.clone(), MemoryStore::new(1));
        let foreign = other.clone().into_iter();
        mixed.extend(foreign.filter(|(it, _)| volumes(it) || has_other_chapters && chapters(it)));
        aged.set(&mixed, &["a"]);
        assert!(!aged.defects(true, true).is_empty());
        if has_other_chapters {
            // Remove the older stored snapshots, because they refer to some of the replaced chapters. Only a download
            // would reveal that those chapters have changed.
            let names = aged.fixture().names(&name::states_of(0));
            (names[..2].iter()).for_each(|state| aged.fixture().runner.objects().lose(state));
        }
        let restored = aged.restore(&disk, IN_FULL).unwrap().0;
        assert_eq!(restored, expected.clone().unwrap().0);
        assert!(aged.samples().iter().all(|it| aged.has_file(&disk, *it)));
    }
}

#[test]
fn a_restore_in_place_lists_the_old_history_and_makes_what_is_missing() {
    let mut aged = Aged::new(0);
    let whole = aged.objects();
    let mut gets = |mode| {
        let before = aged.cluster.gets();
        aged.restore(&MemoryStore::new(0), mode).unwrap();
        aged.cluster.gets() - before
    };
    assert!(gets(IN_PLACE) + 64 < gets(IN_FULL));
    for (file, harm) in [(2, Harm::Lost), (40, Harm::Lost), (0, Harm::KeyDestroyed)] {
        let (name, disk) = (aged.harm(&whole, file, harm), MemoryStore::new(file));
        let (_, findings) = aged.restore(&disk, IN_PLACE).unwrap();
        assert!(aged.has_file(&disk, file) && !aged.has_file(&disk, 50));
        assert!(matches!(&findings[..], [Finding::PassedOver(it)] if it.object() == name));
    }
}

/// Replays the log up to each of these times in turn, as a standby does, and finishes the restore at the last time.
fn follow(aged: &mut Aged, disk: &MemoryStore, times: &[u64], copies: bool) {
    let routes = Vec::from_iter(
        times
            .iter()
            .map(|at| aged.fixture().route(Some(*at)).unwrap()),
    );
    let mut archive = disk.archive();
    aged.fixture().run(async |store| {
        let mut files =
            Files::new(store, &mut archive, &*LEDGERS, &|_| {}).copying_old_history(copies);
        let mut replay = Replay::new(0, 1);
        for route in routes {
            let part = &route.groups[0];
            replay.advance(&mut files, part, route.time).await.unwrap();
            replay.checkpoint(&mut files).await.unwrap();
        }
        replay.finish(&mut files, &members(), &[]).await.unwrap();
    });
}

#[test]
fn a_standby_in_place_keeps_only_the_old_chapters_that_the_store_does_not_return() {
    let mut aged = Aged::new(0);
    let (whole, newest) = (aged.objects(), aged.route().time);
    aged.harm(&whole, 5, Harm::Swapped);
    let (disk, times) = (
        MemoryStore::new(0),
        (1..=75).rev().map(|ago| newest - (ago - 1) * SECOND),
    );
    follow(&mut aged, &disk, &Vec::from_iter(times), false);
    let kept = Vec::from_iter((0..56).filter(|file| aged.has_file(&disk, *file)));
    assert_eq!(kept, [5]);
}

#[test]
fn a_standby_that_goes_back_keeps_no_chapter_and_no_count_of_the_later_state() {
    let mut aged = Aged::new(0);
    let (disk, newest) = (MemoryStore::new(0), aged.route().time);
    follow(&mut aged, &disk, &[newest, newest - 70 * SECOND], true);
    assert!(aged.has_file(&disk, 0) && !aged.has_file(&disk, 20));
    assert!(disk.archive().open_now(chapter_name(0, 1 << 63)).is_err());
}

#[test]
fn a_chapter_that_the_log_cannot_give_fails_a_restore_unless_its_loss_is_accepted() {
    let mut aged = Aged::new(0);
    aged.expire_first_log();
    for file in [2, 3, 40] {
        let name = name::history_block(0, file, 0, 0);
        aged.fixture().runner.objects().lose(&name);
    }
    for mode in [IN_FULL, IN_PLACE, (true, true)] {
        let cause = ObjectError::Missing(name::history_block(0, 2, 0, 0));
        let refusal = aged.restore(&MemoryStore::new(1), mode).unwrap_err();
        assert_eq!(refusal, ReplayError::ChapterLost { group: 0, cause });
    }
    let (_, findings) = aged.restore(&MemoryStore::new(1), (false, true)).unwrap();
    // Chapter 40 is rebuilt from the only stored snapshot before it. That snapshot refers to chapters 2 and 3 as old
    // history, but the replay reads neither.
    let cause = ObjectError::Missing(name::history_block(0, 40, 0, 0));
    let (group, chapters) = (0, 2..4);
    let expected = [
        Finding::Lost { group, chapters },
        Finding::PassedOver(cause),
    ];
    assert_eq!(findings, expected);
    let lost = BTreeSet::from_iter(aged.defects(true, false));
    let periods = (aged.fixture()).run(async |store| catalog::periods(store, &lost).await);
    assert_eq!(periods, Ok(Vec::new()));
}

#[test]
fn a_verification_names_exactly_the_harmed_file_and_a_listing_a_missing_one() {
    let mut aged = Aged::new(0);
    let whole = aged.objects();
    assert!(aged.defects(true, true).is_empty() && aged.defects(true, false).is_empty());
    for (nth, file) in aged.samples().into_iter().enumerate() {
        for harm in HARMS {
            let name = aged.harm(&whole, file, harm);
            // No file refers to the newest index volume above height 1, so its loss goes unnoticed.
            let is_noticed = (nth, harm) != (4, Harm::Lost);
            let expected = Vec::from_iter(is_noticed.then(|| name.clone()));
            assert_eq!(aged.defects(true, true), expected, "{harm:?}");
            if harm == Harm::Lost {
                assert_eq!(aged.defects(true, false), expected);
            }
            let objects = aged.objects();
            aged.set(&objects, &["other"]);
            let found = aged.defects(false, true);
            match (harm, nth) {
                (Harm::Damaged, _) | (Harm::Lost, 0..3) => assert_eq!(found, [name]),
                (Harm::Swapped, 0..4) => assert_eq!(found.len(), 1, "{name}"),
                _ => assert!(found.is_empty(), "{name} {harm:?}: {found:?}"),
            }
        }
    }
}

#[test]
fn a_damaged_block_that_was_stored_again_is_no_defect() {
    let mut aged = Aged::new(0);
    let whole = aged.objects();
    for file in [2, 70] {
        aged.harm(&whole, file, Harm::Damaged);
        aged.put(file, &aged.disk[&file].clone());
        assert_eq!(aged.defects(true, true), [""; 0]);
    }
}

#[test]
fn lost_chapters_are_rebuilt_in_one_pass_and_never_from_another_history() {
    let (mut aged, disk) = (Aged::new(0), MemoryStore::new(1));
    let lose = |aged: &mut Aged, file| {
        let name = name::history_block(0, file, 0, 0);
        aged.fixture().runner.objects().lose(&name);
    };
    [40, 41, 55].into_iter().for_each(|it| lose(&mut aged, it));
    let (before, mut archive) = (aged.cluster.gets(), disk.archive());
    aged.fixture().run(async |store| {
        let mut rebuilder = Rebuilder::new((0, 1), 0, u64::MAX);
        let mut files = Files::new(store, &mut archive, &*LEDGERS, &|_| {});
        for number in catalog::lost_chapters(store, 0).await.unwrap() {
            let chapter = rebuilder.chapter(&mut files, number).await.unwrap();
            let stored = store_chapter(store, (0, number), (*chapter).as_ref(), Policy::Keep);
            stored.await.unwrap();
        }
    });
    assert!(aged.cluster.gets() - before < aged.fixture().last[0]);
    assert_eq!(aged.defects(true, true), [""; 0]);

    lose(&mut aged, 40);
    let foreign = Aged::new(SECOND).disk[&40].clone();
    let stored = async |store: &_| store_chapter(store, (0, 40), &foreign, Policy::Keep).await;
    assert!(aged.fixture().run(stored).unwrap_err().is_loss());
    // A cluster that was restored to an earlier time has other rows in that chapter.
    let until = aged.cluster.batches[60].0;
    let rebuilt = aged.fixture().run(async |store| {
        let mut files = Files::new(store, &mut archive, &*LEDGERS, &|_| {});
        let mut rebuilder = Rebuilder::new((0, 1), 0, until);
        rebuilder.chapter(&mut files, 40).await.map(drop)
    });
    assert!(matches!(rebuilt, Err(ReplayError::Gap { .. })));
}
