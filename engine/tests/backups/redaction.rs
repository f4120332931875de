//! Tests that a redaction removes the keys of erased attachments from a store, and nothing else.

use std::task::Poll;

use backup::error::ObjectError;
use backup::name::Owner;
use backup::redaction::{GroupRedaction, Pass};
use backup::retention::thin_group;
use backup::state::{self, StoredState};
use cold::jobs::publish::Change;
use cold::manifest::{Manifest, Retention, Stored};
use cold::offload::Policy;
use ledger::instruction::operation as op;
use ledger::pieces::Events;
use machine::state_machine::StateMachine;
use sealed::SegmentReader;
use shard::group::entry::{EntryHead, EntryKind};
use shard::group::packing::Packed;

use crate::backups::erasures::{attachment, replacement};
use crate::backups::fake_backup::{DAY, FakeBackup, seal};
use crate::backups::replay::Cluster;

type Key = Vec<u8>;

/// The attachment keys that a cluster has used, and the times of its restore points.
struct Past {
    erased: Vec<Key>,
    kept: Vec<Key>,
    times: [u64; 2],
}

impl Cluster {
    /// Gives attachments to accounts in one entry, as a leader does. Returns their keys.
    fn attach_encrypted(&mut self, changes: &[(u128, &str)]) -> Vec<Key> {
        let mut events = Events::default();
        for (account, text) in changes {
            events.replacement(*account, 1, text.as_bytes(), [8; 16], 0);
        }
        let (body, operation) = (events.bytes, op::PUT_ATTACHMENTS);
        let body = self
            .machine
            .hooks()
            .secrets
            .encrypt(operation, &body)
            .unwrap_or(body);
        self.append(EntryKind::Command, operation, &body, 0);
        let keys = self
            .machine
            .hooks()
            .secrets
            .redactor(0)
            .unwrap()
            .keys(7, operation, &body);
        Vec::from_iter(keys.into_iter().map(|key| body[key.bytes].to_vec()))
    }

    /// Runs a cluster in which account 1 gets an attachment, has it erased, and gets another. Nothing of account 2 is
    /// erased.
    fn with_erasure(fixture: FakeBackup) -> (Self, Past) {
        let mut cluster = Self::on(fixture);
        cluster.level = 7;
        cluster.second();
        let mut kept = cluster.attach_encrypted(&[(1, "Erika"), (2, "Max")]);
        let mut erased = vec![kept.remove(0)];
        // Repeat the same attachment many times, so that the leader packs (compresses) the entry.
        erased.extend(cluster.attach_encrypted(&[(1, "Erika Muster"); 20]).pop());
        cluster.state();
        let before = cluster.second();
        cluster.attach_encrypted(&[(1, "")]);
        kept.extend(cluster.attach_encrypted(&[(1, "Emil")]));
        cluster.state();
        let times = [before, cluster.second()];
        cluster.store_erasures();
        let past = Past {
            erased,
            kept,
            times,
        };
        (cluster, past)
    }

    fn redact(&mut self, redaction: &mut GroupRedaction) -> Pass {
        let redactor = self.machine.hooks().secrets.redactor(0).unwrap();
        let pass = (self.fixture).run(async |store| redaction.pass(store, 0, &*redactor).await);
        pass.unwrap()
    }

    /// Replaces all segments by one, as the maintenance of a quiet group does.
    fn merge_log(&mut self) {
        let mut entries = Vec::new();
        for line in self.manifest().segments() {
            let file = (self.fixture).run(async |store| store.segment(line.segment).await);
            let segment = SegmentReader::open(file.unwrap()).unwrap();
            entries.extend(segment.entries(0).map(Result::unwrap));
        }
        let (segment, file) = seal(0, 0, &Vec::from_iter(entries.iter().map(|it| it.borrow())));
        self.fixture.store_segment(segment, file);
        self.fixture.publish(segment);
    }

    /// Advances the clock by `days` and runs a redaction. Returns the days left until the part of the backup with
    /// unencrypted attachments is deleted, and whether this is reported as a failure.
    fn notice_after(&mut self, days: u64, period: Option<u64>) -> Option<(u64, bool)> {
        self.fixture.wall += days * DAY;
        let mut redaction = GroupRedaction::default();
        redaction.period = period;
        match self.redact(&mut redaction).obstacle? {
            ObjectError::InClear {
                days, is_last_call, ..
            } => Some((days, is_last_call)),
            other => panic!("{other}"),
        }
    }

    fn manifest(&mut self) -> Manifest {
        let empty = Manifest::empty(0);
        (self
            .fixture
            .run(async |store| store.manifest(empty, 0..=u64::MAX).await))
        .unwrap()
    }

    /// Returns the unpacked payloads of the stored log, and the number of packed attachments.
    fn stored_log(&mut self) -> (Vec<u8>, usize) {
        let (mut bytes, mut packed) = (Vec::new(), 0);
        for line in self.manifest().segments() {
            let file = self
                .fixture
                .run(async |store| store.segment(line.segment).await);
            for entry in SegmentReader::open(file.unwrap()).unwrap().entries(0) {
                let entry = entry.unwrap();
                let head = EntryHead::parse(&entry.head).unwrap();
                packed += usize::from(head.is_packed() && head.operation == op::PUT_ATTACHMENTS);
                match Packed::parse(&entry.payload).filter(|_| head.is_packed()) {
                    Some(payload) => bytes.extend(payload.unpack(&mut Vec::new())),
                    None => bytes.extend(entry.payload),
                }
            }
        }
        (bytes, packed)
    }

    /// Returns the files of all stored snapshots, and the names of their blocks.
    fn stored_snapshots(&mut self) -> (Vec<u8>, Vec<String>) {
        self.fixture.run(async |store| {
            let (mut bytes, mut names) = (Vec::new(), Vec::new());
            for name in state::list(store, 0).await.unwrap() {
                let stored = StoredState::get(store, name).await.unwrap();
                let owner = Owner::Snapshot(name.index);
                for block in stored.archive().snapshot.rows() {
                    bytes.extend(block.get(store, 0, owner).await.unwrap());
                    names.push(block.object(0, owner));
                }
            }
            names.sort();
            (bytes, names)
        })
    }

    /// Restores each time in `past`, and checks the attachments. Each restore also verifies the ledger's digests.
    fn assert_restores(&mut self, past: &Past) {
        for (time, expected) in past.times.into_iter().zip([["", "Max"], ["Emil", "Max"]]) {
            let machine = self.restored_to(time);
            let found = [1, 2].map(|id| attachment(machine.inner(), id));
            assert_eq!(found, expected.map(str::as_bytes));
        }
    }
}

fn count(bytes: &[u8], keys: &[Key]) -> usize {
    let is_found = |key: &&Key| bytes.windows(key.len()).any(|window| window == *key);
    keys.iter().filter(is_found).count()
}

#[test]
fn the_stored_log_loses_the_erased_keys_and_restores_the_same_ledger() {
    for fixture in [FakeBackup::new(1), FakeBackup::encrypted("key")] {
        let (mut cluster, past) = Cluster::with_erasure(fixture);
        let (log, packed) = cluster.stored_log();
        assert!(count(&log, &past.erased) == 2 && packed > 0);
        let mut redaction = GroupRedaction::default();
        assert_eq!(cluster.redact(&mut redaction).obstacle, None);
        assert_eq!(cluster.redact(&mut redaction), Pass::default());
        let (redacted, _) = cluster.stored_log();
        let found = [&past.erased, &past.kept].map(|keys| count(&redacted, keys));
        assert_eq!((found, redacted.len()), ([0, 2], log.len()));
        assert!((log.iter().zip(&redacted)).all(|(old, new)| new == old || *new == 0));
        // Without stored snapshots, a restore replays every redacted entry.
        for name in cluster.fixture.names(&backup::name::states_of(0)) {
            cluster.fixture.runner.objects().lose(&name);
        }
        cluster.assert_restores(&past);
    }
}

#[test]
fn stored_snapshots_lose_the_erased_keys_and_retention_removes_the_old_blocks() {
    for fixture in [FakeBackup::new(1), FakeBackup::encrypted("key")] {
        let (mut cluster, past) = Cluster::with_erasure(fixture);
        assert_eq!(count(&cluster.stored_snapshots().0, &past.erased), 1);
        cluster.fixture.wall += 10 * DAY;
        assert_eq!(
            cluster.redact(&mut GroupRedaction::default()).obstacle,
            None
        );
        let (bytes, blocks) = cluster.stored_snapshots();
        let found = [&past.erased, &past.kept].map(|keys| count(&bytes, keys));
        assert_eq!(found, [0, 2]);
        assert_ne!(cluster.fixture.names(&backup::name::blocks_of(0)), blocks);
        cluster.fixture.wall += 10 * DAY;
        let thinned = (cluster.fixture).run(async |store| thin_group(store, 0, Policy::Keep).await);
        thinned.unwrap();
        assert_eq!(cluster.fixture.names(&backup::name::blocks_of(0)), blocks);
        cluster.assert_restores(&past);
    }
}

#[test]
fn a_redaction_that_stops_at_any_step_loses_nothing_and_the_next_completes_it() {
    for steps in 1.. {
        let (mut cluster, past) = Cluster::with_erasure(FakeBackup::new(1));
        let redactor = cluster.machine.hooks().secrets.redactor(0).unwrap();
        let has_ended = cluster.fixture.run(async |store| {
            let (mut redaction, mut left) = (GroupRedaction::default(), steps);
            let mut pass = std::pin::pin!(redaction.pass(store, 0, &*redactor));
            let limited = std::future::poll_fn(|context| {
                left -= 1;
                match pass.as_mut().poll(context) {
                    Poll::Pending if left > 0 => Poll::Pending,
                    progress => Poll::Ready(progress.is_ready()),
                }
            });
            limited.await
        });
        cluster.assert_restores(&past);
        assert_eq!(
            cluster.redact(&mut GroupRedaction::default()).obstacle,
            None
        );
        assert_eq!(count(&cluster.stored_log().0, &past.erased), 0);
        assert_eq!(count(&cluster.stored_snapshots().0, &past.erased), 0);
        cluster.assert_restores(&past);
        if has_ended {
            return assert!(steps > 20);
        }
    }
}

#[test]
fn a_locked_or_damaged_segment_is_reported_and_the_others_are_redacted() {
    for is_locked in [true, false] {
        let (mut cluster, past) = Cluster::with_erasure(FakeBackup::new(1));
        let newest = cluster
            .fixture
            .run(async |store| state::list(store, 0).await);
        let index = newest.unwrap()[0].index - 1;
        let segment = cluster.manifest().holding(index).unwrap().segment;
        if is_locked {
            let (retention, file) = (Retention::Locked(u64::MAX), segment);
            let bytes = cluster.fixture.run(async |store| store.segment(file).await);
            let segment = cluster
                .fixture
                .store_segment(file.as_copy(1), bytes.unwrap());
            (cluster.fixture).change(0, Change::Put(Stored { segment, retention }));
        } else {
            cluster.fixture.damage(&segment.object());
        }
        let line = *cluster.manifest().holding(index).unwrap();
        let pass = cluster.redact(&mut GroupRedaction::default());
        assert_eq!(pass.obstacle.unwrap().object(), line.segment.object());
        assert!(pass.replaced > 0 && cluster.manifest().names(&line.segment));
        cluster.assert_restores(&past);
    }
}

#[test]
fn a_later_redaction_reads_only_the_segments_with_keys_of_its_accounts() {
    let (mut cluster, _) = Cluster::with_erasure(FakeBackup::new(1));
    cluster.attach_encrypted(&[(1, "")]);
    let mut redaction = GroupRedaction::default();
    while cluster.redact(&mut redaction).replaced > 0 {}
    // A segment that holds no erased key is made unreadable. The redaction must not need to read it.
    let first = cluster.manifest().segments()[0].segment.object();
    cluster.fixture.damage(&first);
    cluster.attach_encrypted(&[(2, "")]);
    redaction.restart();
    let pass = cluster.redact(&mut redaction);
    assert!(pass.obstacle.is_none() && pass.replaced > 0, "{pass:?}");
}

#[test]
fn nodes_that_restore_before_and_after_a_redaction_get_the_same_files() {
    let (mut cluster, past) = Cluster::with_erasure(FakeBackup::new(1));
    let before = past.times.map(|time| cluster.fresh(time));
    cluster.redact(&mut GroupRedaction::default());
    assert_eq!(past.times.map(|time| cluster.fresh(time)), before);
}

#[test]
fn the_times_that_need_an_erased_text_of_level_6_are_given_up_after_a_notice() {
    let mut cluster = Cluster::after(1);
    cluster.level = 6;
    for (account, text) in [(1, "Erika"), (2, "Max")] {
        let body = replacement(account, text.as_bytes());
        cluster.append(EntryKind::Command, op::PUT_ATTACHMENTS, &body, 0);
    }
    cluster.state();
    let early = cluster.second();
    cluster.level = 7;
    cluster.second();
    assert_eq!(cluster.notice_after(0, None), None);
    cluster.attach_encrypted(&[(1, "")]);
    cluster.store_erasures();
    cluster.second();
    let has_text = |cluster: &mut Cluster| count(&cluster.stored_log().0, &[b"Erika".to_vec()]) > 0;
    let texts_at = |cluster: &mut Cluster, time| {
        let machine = cluster.restored_to(time);
        [1, 2].map(|id| String::from_utf8(attachment(machine.inner(), id)).unwrap())
    };
    assert_eq!(cluster.notice_after(0, None), Some((30, false)));
    assert_eq!(cluster.notice_after(25, None), Some((5, true)));
    // If a retention period is configured, it is the waiting time before the deletion. After a start without retention,
    // the wait begins again.
    assert_eq!(
        cluster.notice_after(9, Some(90 * 86_400)),
        Some((90, false))
    );
    assert_eq!(cluster.notice_after(40, None), Some((30, false)));
    // No later snapshot is stored yet.
    assert_eq!(cluster.notice_after(31, None), Some((0, true)));
    assert!(has_text(&mut cluster));
    assert_eq!(texts_at(&mut cluster, early), ["", "Max"]);

    cluster.second();
    cluster.state();
    let late = cluster.second();
    cluster.merge_log();
    for _ in 0..2 {
        assert_eq!(cluster.notice_after(1, None), None);
        let objects = cluster.fixture.names(&cold::name::segments_of(0));
        let first = cluster.manifest().segments()[0].segment.first;
        assert!(
            objects[0].contains(&format!("/{first:020}-")),
            "{objects:?}"
        );
        assert!(!has_text(&mut cluster) && cluster.fixture.route(Some(early)).is_err());
        assert_eq!(cluster.fixture.names(&backup::name::states_of(0)).len(), 1);
        assert_eq!(texts_at(&mut cluster, late), ["", "Max"]);
    }
}
