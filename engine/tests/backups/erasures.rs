//! Tests that a restore to a time before an erasure does not bring the attachment back.

use backup::erasures;
use engine::sessions::Sessions;
use ledger::Ledger;
use ledger::change::{AttachmentChange, Change, ChangesFilter};
use ledger::detail_lookup::{DetailKey, DetailLookup, DetailPart};
use ledger::erasure::{Erasure, ErasurePage};
use ledger::instruction::operation as op;
use ledger::pieces::{Events, Subject};
use machine::state_machine::StateMachine;
use shard::group::entry::EntryKind;
use shard::snapshot::restoring::restore_one;
use wal::archive::memory::MemoryStore;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::backups::replay::{Cluster, empty};

/// Returns the body of a request that sets this attachment on an account in ledger 1.
pub(crate) fn replacement(account: u128, attachment: &[u8]) -> Vec<u8> {
    let mut events = Events::default();
    events.replacement(account, 1, attachment, [0; 16], 0);
    events.bytes
}

fn read(ledger: &Ledger, operation: u8, body: &[u8]) -> Vec<u8> {
    let mut reply = Vec::new();
    ledger.query(operation, body, &mut reply);
    reply
}

pub(crate) fn attachment(ledger: &Ledger, account: u128) -> Vec<u8> {
    let mut lookup = DetailLookup::new([DetailKey::new(Subject::Account, account, 0)]);
    let reply = read(
        ledger,
        op::LOOKUP_DETAILS,
        lookup.next_request().unwrap().as_bytes(),
    );
    lookup.answered(<[DetailPart]>::ref_from_bytes(&reply).unwrap());
    lookup.finish().remove(0).unwrap().attachment
}

fn recorded(ledger: &Ledger) -> Vec<Erasure> {
    let reply = read(ledger, op::GET_ERASURES, &[0; 16]);
    <[Erasure]>::ref_from_bytes(&reply[size_of::<ErasurePage>()..])
        .unwrap()
        .to_vec()
}

fn streamed(ledger: &Ledger) -> Vec<AttachmentChange> {
    let filter = ChangesFilter {
        limit: 1_000.into(),
        ..ChangesFilter::new_zeroed()
    };
    let reply = read(ledger, op::GET_CHANGES, filter.as_bytes());
    let changes = <[Change]>::ref_from_bytes(&reply).unwrap();
    changes
        .iter()
        .filter_map(|one| one.event.attachment_change())
        .collect()
}

impl Cluster {
    fn attach(&mut self, account: u128, attachment: &[u8]) {
        self.append(
            EntryKind::Command,
            op::PUT_ATTACHMENTS,
            &replacement(account, attachment),
            0,
        );
    }

    /// Stores the erasures that the ledger has recorded, and returns them.
    pub(crate) fn store_erasures(&mut self) -> Vec<Erasure> {
        let all = recorded(self.machine.inner());
        let list = <[erasures::Erasure]>::ref_from_bytes(all.as_bytes()).unwrap();
        (self
            .fixture
            .run(async |store| erasures::put(store, 0, list).await))
        .unwrap();
        all
    }

    pub(crate) fn restored_to(&mut self, time: u64) -> Sessions<Ledger> {
        let (route, disk) = (self.fixture.route(Some(time)).unwrap(), MemoryStore::new(0));
        let (restored, mut machine) = (self.restore(&route, &disk).unwrap(), empty(0));
        restore_one(
            &mut disk.archive(),
            &restored.manifest,
            &mut machine,
            &mut |_| {},
        )
        .unwrap();
        machine
    }
}

#[test]
fn a_restore_keeps_an_attachment_unless_it_was_erased_later() {
    for level in [6, 7] {
        let mut cluster = Cluster::after(1);
        cluster.level = level;
        cluster.attach(1, b"Erika");
        cluster.attach(2, b"erased in time");
        cluster.attach(2, b"");
        cluster.attach(2, b"Max");
        let before = cluster.second();
        cluster.attach(1, b"");
        cluster.attach(2, b"Moritz");
        assert_eq!(
            streamed(cluster.machine.inner()).len(),
            if level == 7 { 6 } else { 0 }
        );
        cluster.level = 7;
        cluster.second();
        cluster.attach(1, b"Emil");
        cluster.state();
        let after = cluster.second();
        let all = cluster.store_erasures();
        for (time, expected) in [(before, ["", "Max"]), (after, ["Emil", "Moritz"])] {
            let machine = cluster.restored_to(time);
            let ledger = machine.inner();
            assert_eq!(
                [1, 2].map(|id| attachment(ledger, id)),
                expected.map(str::as_bytes)
            );
            if time == after {
                let mut all = all.clone();
                // The restored cluster starts a new log, in which the old indexes mean nothing.
                all.iter_mut().for_each(|erasure| erasure.log_end.set(0));
                assert_eq!(recorded(ledger), all);
            } else if level == 7 {
                assert_eq!(streamed(ledger)[4..], [AttachmentChange::Erased]);
            }
        }
    }
}

#[test]
fn an_erasure_covers_every_earlier_version_of_the_attachment() {
    let mut cluster = Cluster::after(1);
    cluster.level = 7;
    let versions = ["first", "second", "third"];
    let times = versions.map(|text| {
        cluster.attach(1, text.as_bytes());
        cluster.attach(2, text.as_bytes());
        cluster.second()
    });
    cluster.attach(1, b"");
    cluster.attach(1, b"fourth");
    cluster.second();
    cluster.store_erasures();
    for (time, text) in times.into_iter().zip(versions) {
        let machine = cluster.restored_to(time);
        assert_eq!(
            [1, 2].map(|id| attachment(machine.inner(), id)),
            ["", text].map(str::as_bytes)
        );
    }
}
