//! Tests that replaying a real ledger's log reproduces the states that the ledger went through.

use std::sync::LazyLock;

use backup::catalog::{self, Route};
use backup::founding::found;
use backup::moment::{Mark, Moment};
use backup::name::Owner;
use backup::replay::{FIRST_ENTRY, Files, Replay, ReplayError, RestoredGroup, replay};
use backup::standby::route_onward;
use backup::state::{Block, File, State};
use cold::store::memory::Memory;
use engine::restore::Ledgers;
use engine::sessions::{REGISTER, Sessions};
use ledger::Ledger;
use ledger::account::Account;
use ledger::instruction::operation as op;
use ledger::limits::Limits;
use ledger::transfer::Transfer;
use machine::ids::{Index, NodeId};
use machine::state_machine::StateMachine;
use raft::membership::Membership;
use sealed::Entry;
use shard::group::entry::{EntryHead, EntryKind};
use shard::group::hard_state::HardStateRecord;
use shard::group::manifest::FileId;
use shard::group::packing::pack;
use shard::snapshot::restoring::restore_one;
use wal::archive::FileKind;
use wal::archive::memory::MemoryStore;
use zerocopy::IntoBytes;

use crate::backups::commands::{attach_due, command, take_snapshot};
use crate::backups::fake_backup::{FakeBackup, SECOND, seal};

/// The number of transfers in one entry, and the number of rows in a chapter.
const BATCH: u64 = 10;
const CHAPTER_ROWS: usize = 16;

pub(crate) static LEDGERS: LazyLock<Ledgers> = LazyLock::new(|| Ledgers::new(empty));

pub(crate) fn empty(_group: u64) -> Sessions<Ledger> {
    let limits = Limits {
        chapter_rows: CHAPTER_ROWS,
        ..Limits::default()
    };
    Sessions::new(Ledger::new(limits).unwrap(), &[], true)
}

pub(crate) fn members() -> Membership {
    Membership::of_voters(&[NodeId(4), NodeId(5)]).unwrap()
}

/// A cluster of one group, which applies each entry and stores it.
pub(crate) struct Cluster {
    pub(crate) fixture: FakeBackup,
    pub(crate) machine: Sessions<Ledger>,
    pub(crate) chapters: Vec<Vec<u8>>,
    /// True to cut each chapter file of a stored snapshot into two blocks. The chapter is then stored as different
    /// objects than when it is uploaded as old history.
    pub(crate) splits_chapters: bool,
    pub(crate) level: u8,
    /// For each batch of transfers, its first timestamp and the ledger's digest before it.
    pub(crate) batches: Vec<(u64, u128)>,
}

impl Cluster {
    /// Runs for `seconds` seconds, with a restore point every second and a stored snapshot every five seconds.
    pub(crate) fn after(seconds: u64) -> Self {
        let mut cluster = Self::on(FakeBackup::new(1));
        for second in 1..=seconds {
            cluster.second();
            if second % 5 == 0 {
                cluster.state();
            }
        }
        cluster
    }

    /// Creates the accounts and a first batch at a format level too low for backups, and then raises
    /// the level.
    pub(crate) fn on(fixture: FakeBackup) -> Self {
        let mut cluster = Self {
            fixture,
            splits_chapters: true,
            machine: empty(0),
            chapters: Vec::new(),
            level: 2,
            batches: Vec::new(),
        };
        cluster.machine.hooks_mut().assign_group(0, 1);
        cluster.append(EntryKind::Empty, 0, &[], 0);
        let accounts = [1, 2].map(|id| Account::new(id, 1, 1));
        cluster.append(
            EntryKind::Command,
            op::CREATE_ACCOUNTS,
            accounts.as_bytes(),
            0,
        );
        cluster.append(EntryKind::Command, REGISTER, &[], 0);
        cluster.pay(0);
        cluster.level = 5;
        cluster
    }

    pub(crate) fn second(&mut self) -> u64 {
        self.fixture.wall += SECOND;
        self.pay(0);
        // An upload receipt must never be applied to the ledger, even if its bytes look like a valid command.
        let account = Account::new(self.fixture.wall.into(), 1, 1);
        self.append(
            EntryKind::Receipt,
            op::CREATE_ACCOUNTS,
            account.as_bytes(),
            0,
        );
        // This leader's clock is behind, so its timestamps continue from the ledger's time.
        self.pay(5 * SECOND);
        self.fixture.wall += 1_000;
        let (mut restore_point, mut barrier) = (Moment::default(), Mark::default());
        (restore_point.time, barrier.digest) =
            (self.fixture.wall - 1, self.machine.inner().digest());
        self.append(EntryKind::Command, op::MARK_MOMENT, &[0; 8], 0);
        (barrier.index, barrier.time) =
            (self.fixture.last[0], self.machine.hooks().schedule.time());
        restore_point.marks = vec![barrier];
        (self
            .fixture
            .run(async |store| restore_point.put(store).await))
        .unwrap();
        restore_point.time
    }

    fn pay(&mut self, behind: u64) {
        let first = u128::from(self.batches.len() as u64 * BATCH + 1);
        let transfer = |id| Transfer::new(id, 1, 1).between(1, 2).with_amount(1);
        let transfers = Vec::from_iter((first..).take(BATCH as usize).map(transfer));
        let before = self.machine.inner().digest();
        self.append(
            EntryKind::Command,
            op::CREATE_TRANSFERS,
            transfers.as_bytes(),
            behind,
        );
        let began = self.machine.inner().transfer(first).unwrap().timestamp;
        self.batches.push((began.get(), before));
    }

    pub(crate) fn append(&mut self, kind: EntryKind, operation: u8, plain: &[u8], behind: u64) {
        self.fixture.last[0] += 1;
        let (index, time) = (self.fixture.last[0], self.fixture.wall - behind);
        let mut head = EntryHead::made(Index(0), time, kind).at_level(self.level);
        (head.operation, head.client) = (operation, 9.into());
        self.machine.hooks_mut().raise(self.level);
        if kind == EntryKind::Command {
            let command = command(index, time, operation, plain);
            (self.machine).apply_for(head.asker(), command, &mut Vec::new());
        }
        self.chapters.extend(attach_due(&mut self.machine, 1 << 16));
        let packed = pack(plain, 0);
        assert!(packed.is_some() || operation != op::CREATE_TRANSFERS);
        let head = if packed.is_some() {
            head.packed()
        } else {
            head
        };
        let payload = packed.as_deref().unwrap_or(plain);
        let (head, payload_crc) = (head.as_bytes(), crc32fast::hash(payload));
        let entry = Entry {
            index,
            term: 7 << 40,
            time,
            head,
            payload,
            payload_crc,
        };
        let (segment, file) = seal(0, 0, &[entry]);
        self.fixture.store_segment(segment, file);
        self.fixture.publish(segment);
    }

    pub(crate) fn state(&mut self) {
        let snapshot = take_snapshot(&mut self.machine, 1 << 16);
        let mut state = State::default();
        (state.index, state.time) = (self.fixture.last[0], self.machine.hooks().schedule.time());
        state.digest = self.machine.digest();
        state.first_chapter = self.machine.old_history().unwrap().first_chapter();
        let mut file = |owner, bytes: &[u8]| {
            let is_split = self.splits_chapters || matches!(owner, Owner::Snapshot(_));
            let block_bytes = bytes.len() / (1 + usize::from(is_split)) + 1;
            let (mut file, id) = (File::default(), FileId::of(bytes));
            (file.bytes, file.hash) = (id.length, id.hash);
            for (part, bytes) in (0..).zip(bytes.chunks(block_bytes)) {
                let put = self
                    .fixture
                    .run(async |store| Block::put(store, 0, (owner, part), bytes).await);
                file.blocks.push(put.unwrap());
            }
            file
        };
        state.snapshot = file(Owner::Snapshot(state.index), &snapshot);
        let chapters = (0..).zip(&self.chapters).skip(state.first_chapter as usize);
        state.chapters = Vec::from_iter(chapters.map(|(nth, it)| file(Owner::Chapter(nth), it)));
        (self.fixture.run(async |store| state.put(store).await)).unwrap();
    }

    pub(crate) fn restore(
        &mut self,
        route: &Route,
        disk: &MemoryStore,
    ) -> Result<RestoredGroup, ReplayError> {
        let mut archive = disk.archive();
        let restored = (self.fixture).run(async |store| {
            replay(store, route, &mut archive, |_| true, &*LEDGERS, &members()).await
        });
        restored.map(|mut groups| groups.remove(0))
    }

    pub(crate) fn fresh(&mut self, at: u64) -> RestoredGroup {
        let route = self.fixture.route(Some(at)).unwrap();
        self.restore(&route, &MemoryStore::new(0)).unwrap()
    }

    pub(crate) fn gets(&mut self) -> u64 {
        self.fixture.runner.objects().tasks_done("get")
    }
}

#[test]
fn every_time_gives_the_ledger_of_that_time_and_the_same_files_from_any_base() {
    let mut cluster = Cluster::after(7);
    let (states, mut bases) = (cluster.fixture.names("v2/0000000000000000/states/"), 0);
    for (nth, (began, digest_before)) in (0_u64..).zip(cluster.batches.clone()).skip(1) {
        // A restore to a time just before a batch began must leave that batch out.
        assert_eq!(cluster.fresh(began - 1).digest_at_cut, digest_before);
        let (route, disk) = (
            cluster.fixture.route(Some(began)).unwrap(),
            MemoryStore::new(nth),
        );
        let restored = cluster.restore(&route, &disk).unwrap();
        let (manifest, mut machine) = (&restored.manifest, empty(0));
        restore_one(&mut disk.archive(), manifest, &mut machine, &mut |_| {}).unwrap();
        let paid = machine.inner().account(2).unwrap().credits_posted.get();
        assert_eq!(paid, u128::from((nth + 1) * BATCH));
        assert!(
            machine.is_empty()
                && machine.hooks().schedule.time() > began
                && machine.due_chapter().is_none()
        );
        assert_eq!(
            (manifest.last, &manifest.membership),
            (FIRST_ENTRY, &members())
        );
        assert_eq!(disk.names().len(), manifest.chapters.len() + 2);

        bases += usize::from(route.groups[0].base.is_some());
        let lost = states.iter().cloned().collect();
        let route = (cluster.fixture)
            .run(async |store| catalog::route_avoiding(store, Some(began), &lost).await);
        let from_nothing = cluster.restore(&route.unwrap(), &MemoryStore::new(nth));
        assert_eq!(from_nothing, Ok(restored));
    }
    assert_eq!(bases, 4);
}

#[test]
fn a_group_without_entries_before_the_cut_is_founded_at_the_backups_level() {
    let mut cluster = Cluster::after(1);
    let (mut route, disk) = (cluster.fixture.route(None).unwrap(), MemoryStore::new(1));
    route.time = 5;
    let (restored, mut machine) = (cluster.restore(&route, &disk).unwrap(), empty(0));
    restore_one(
        &mut disk.archive(),
        &restored.manifest,
        &mut machine,
        &mut |_| {},
    )
    .unwrap();
    assert_eq!((restored.cut, machine.hooks().health.level()), (1, 5));
    assert!(machine.inner().account(1).is_none());

    let (log, mut heads) = (wal::device::memory::MemoryDisk::new(4 << 20, 1), Vec::new());
    let options = wal::Options::new(wal::Identity {
        cluster: 2,
        node: 4,
        log: 0,
    });
    found(log.device(), options.clone(), 1, [&restored.manifest]).unwrap();
    log.lose_power();
    let visit =
        &mut |found: &wal::Recovered<'_>| heads.push(HardStateRecord::parse(found.record.head));
    wal::Wal::open(log.device(), options, 2, visit).unwrap();
    let bases = Vec::from_iter(
        heads
            .iter()
            .map(|head| head.unwrap().base.map(|base| base.last)),
    );
    assert_eq!(bases, [Some(FIRST_ENTRY)]);
}

#[test]
fn a_wrong_digest_and_a_missing_segment_are_refused() {
    let mut cluster = Cluster::after(2);
    let good = cluster.fixture.route(None).unwrap();
    let (mut wrong, mut short) = (good.clone(), good);
    wrong.groups[0].mark.digest ^= 1;
    let refused = cluster.restore(&wrong, &MemoryStore::new(1));
    assert!(
        matches!(refused, Err(ReplayError::Diverged { .. })),
        "{refused:?}"
    );
    short.groups[0].segments.remove(2);
    let refused = cluster.restore(&short, &MemoryStore::new(1));
    assert_eq!(refused, Err(ReplayError::Gap { group: 0, index: 3 }));
}

#[test]
fn a_time_before_its_moment_is_compared_with_the_mark_too() {
    let mut cluster = Cluster::after(2);
    let at = cluster.batches[3].0 - 1;
    let mut route = cluster.fixture.route(Some(at)).unwrap();
    assert!(cluster.fresh(at).cut + 1 < route.groups[0].mark.index);
    route.groups[0].mark.digest ^= 1;
    let refused = cluster.restore(&route, &MemoryStore::new(1));
    assert!(
        matches!(refused, Err(ReplayError::Diverged { .. })),
        "{refused:?}"
    );
}

#[test]
fn a_restore_needs_no_manifest() {
    let mut cluster = Cluster::after(7);
    let times = [1, 9, 13].map(|nth| cluster.batches[nth].0);
    let expected = times.map(|at| cluster.fresh(at));
    cluster.fixture.lose_manifest(0);
    assert_eq!(times.map(|at| cluster.fresh(at)), expected);
}

#[test]
fn a_restore_that_fails_at_any_step_is_repeated_without_its_finished_chapters() {
    let mut cluster = Cluster::after(6);
    let (route, whole) = (cluster.fixture.route(None).unwrap(), MemoryStore::new(0));
    let before = cluster.gets();
    let expected = cluster.restore(&route, &whole);
    let (all, of_base) = (cluster.gets() - before, 6);
    for step in 0..whole.steps() {
        let disk = MemoryStore::new(step);
        disk.fail_step(step);
        drop(cluster.restore(&route, &disk));
        disk.crash(step);
        let is_fetched =
            |name: &&wal::archive::Name| name.kind == FileKind::Chapter && name.number < of_base;
        let kept = disk.names().iter().filter(is_fetched).count() as u64;
        cluster.fixture.runner.objects().abandon();
        let before = cluster.gets();
        assert_eq!(cluster.restore(&route, &disk), expected, "step {step}");
        assert!(cluster.gets() - before <= all - 2 * kept, "step {step}");
    }
}

#[test]
fn a_standby_reads_only_the_new_edits_of_a_manifest() {
    let (mut fixture, mut manifests) = (FakeBackup::new(1), Vec::new());
    (0..60).for_each(|_| _ = fixture.step(1));
    let requests = [60, 61].map(|applied| {
        fixture.step(1);
        let count = |objects: &mut Memory| objects.tasks_done("get") + objects.tasks_done("head");
        let before = count(fixture.runner.objects());
        let route =
            fixture.run(async |store| route_onward(store, &[applied], &mut manifests).await);
        assert_eq!(route.unwrap().unwrap().groups[0].segments.len(), 1);
        count(fixture.runner.objects()) - before
    });
    assert!(requests[0] > 60 && requests[1] < 8, "{requests:?}");
}

#[test]
fn a_standby_that_restarts_or_goes_back_ends_like_a_fresh_restore() {
    let (mut cluster, disk) = (Cluster::after(1), MemoryStore::new(1));
    let (mut archive, mut standby) = (disk.archive(), Replay::new(0, 1));
    let (mut checkpoints, mut manifests) = (Vec::new(), Vec::new());
    for second in 0..6 {
        let time = cluster.second();
        cluster.state();
        let checkpoint = cluster.fixture.run(async |store| {
            let route = route_onward(store, &[standby.applied()], &mut manifests)
                .await
                .unwrap()
                .unwrap();
            assert!(route.time == time && (second == 0 || route.groups[0].segments.len() == 5));
            let mut files = Files::new(store, &mut archive, &*LEDGERS, &|_| {});
            (standby.advance(&mut files, &route.groups[0], time).await).unwrap();
            standby.checkpoint(&mut files).await.unwrap()
        });
        if second % 2 == 0 {
            standby = Replay::resume(checkpoint.clone(), 1, time);
        }
        checkpoints.push((checkpoint, time));
    }
    for (from, to) in [(5, 5), (1, 5), (5, 2)] {
        let ((checkpoint, time), at) = (checkpoints[from].clone(), checkpoints[to].1);
        let route = cluster.fixture.route(Some(at)).unwrap();
        let restored = cluster.fixture.run(async |store| {
            let mut standby = Replay::resume(checkpoint, 1, time);
            let mut files = Files::new(store, &mut archive, &*LEDGERS, &|_| {});
            (standby.advance(&mut files, &route.groups[0], at).await).unwrap();
            standby.finish(&mut files, &members(), &[]).await.unwrap()
        });
        assert_eq!(restored, cluster.fresh(at), "{from} to {to}");
    }
}
