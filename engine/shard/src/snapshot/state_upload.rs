//! Takes the snapshot that a backup barrier (a log entry) requests, and passes the snapshot and its
//! chapter files to the client of the object store.
//!
//! ```text
//! barrier -> snapshot durable -> log stored up to it -> digest confirmed -> files read in pieces -> snapshot stored
//! ```
//!
//! - A snapshot is uploaded only after the log up to its index. So a leader that has checked the
//!   stored log against its own has also checked the stored snapshots.
//! - A snapshot is uploaded only after a majority of the voters has confirmed its digest. A restore is thus never based
//!   on a state that differs from the majority's.
//! - A snapshot leaves out the files of old transfers (old history), and is uploaded only after the
//!   store has those files.
//! - The snapshot's file stays until the upload ends, even if a newer snapshot replaces it.
//! - The store client requests each piece of a file, and the archive's thread reads it from the disk.
//!   The core copies nothing.
//! - A leader that steps down abandons the upload. Its successor sees the same barrier.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use machine::ids::{Index, Term, Time};
use machine::levels::DIGESTS_LEVEL;
use machine::state_machine::StateMachine;
use raft::effects::Role;
use wal::archive::{ArchiveError, Name};

use crate::context::{Context, Interfaces};
use crate::group::chapter_list::ChapterList;
use crate::group::digests::Compared;
use crate::group::manifest::Manifest;
use crate::group::replica::Replica;
use crate::limits;
use crate::log_archive::offload::Offloading;
use crate::log_archive::orders::{Event, Order};
use crate::peers::{Peer, Peers};
use crate::snapshot::Snapshots;

/// The bit that marks the token of an archive read as belonging to the upload of a snapshot. The
/// other bits are the store client's token.
pub(crate) const READ_BIT: u64 = 1 << 58;

/// A snapshot that is being uploaded, or that waits for the log or for another attempt.
struct StateUpload {
    term: Term,
    manifest: Manifest,
    time: u64,
    /// The time from which the snapshot may be passed to the store client, or `None` while that client
    /// is uploading it.
    due: Option<Time>,
}

/// One shard's uploads of snapshots.
#[derive(Default)]
pub(crate) struct StateUploads {
    by_slot: BTreeMap<u32, StateUpload>,
    /// The requested pieces that the archive has not accepted yet: token, file, offset and length.
    pieces: VecDeque<(u64, Name, u64, usize)>,
    /// The group of each piece that is being read, by the client's token.
    reading: BTreeMap<u64, u64>,
}

impl StateUploads {
    /// Returns whether an upload needs the group's snapshot at this index.
    pub(crate) fn is_pinned(&self, slot: u32, index: u64) -> bool {
        let upload = self.by_slot.get(&slot);
        upload.is_some_and(|upload| upload.manifest.last.index.0 == index)
    }

    pub(crate) fn has(&self, slot: u32) -> bool {
        self.by_slot.contains_key(&slot)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.by_slot.is_empty() && self.pieces.is_empty() && self.reading.is_empty()
    }

    /// Passes a piece that the archive has read to the store client.
    pub(crate) fn have_read(
        &mut self,
        offloading: &mut Offloading,
        token: u64,
        result: Result<Bytes, ArchiveError>,
    ) {
        let token = token & !READ_BIT;
        if let Some(group) = self.reading.remove(&token) {
            offloading.send_command(group, Order::Piece(token, result.ok()));
        }
    }
}

/// Returns whether the store has the chapters that a snapshot leaves out.
fn has_old_history(machine: &dyn StateMachine, manifest: &Manifest) -> bool {
    let stored = machine
        .old_history()
        .map_or(0, |old| old.report().chapters_stored);
    manifest.chapters.listed().0 <= stored
}

/// Returns whether a majority of the voters is known to have had the state in a snapshot. A running
/// node whose version compares no digests counts as agreeing, so that the backup goes on during an upgrade.
fn is_confirmed(replica: &Replica, manifest: &Manifest, peers: &Peers) -> bool {
    let is_older =
        |peer: &Peer| peer.is_up() && peer.level < DIGESTS_LEVEL && replica.writes < DIGESTS_LEVEL;
    let is_exempt = |node| {
        node == replica.raft.id() || peers.of_group(replica.group, node).is_some_and(is_older)
    };
    let (after, digest) = (manifest.last, manifest.digest);
    (replica.digests).confirm(
        &Compared { after, digest },
        replica.raft.membership(),
        is_exempt,
    )
}

/// Returns the index of a newer snapshot that was requested while this upload still waits for old
/// history to reach the store. The newer snapshot is uploaded instead, because an operator may end the
/// wait by accepting the loss of that history, and the older snapshot would not record that acceptance.
fn replacement(machine: &dyn StateMachine, upload: &StateUpload) -> Option<Index> {
    let newer = (machine.hooks().schedule.backup_mark()?.snapshot_at)
        .filter(|at| *at > upload.manifest.last.index)?;
    (upload.due.is_some() && !has_old_history(machine, &upload.manifest)).then_some(newer)
}

impl Snapshots {
    /// Advances the uploads of snapshots. `cluster` is the cluster's number.
    pub(crate) fn upload_states<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        offloading: &mut Offloading,
        cluster: u128,
        now: Time,
    ) {
        for (slot, event) in std::mem::take(&mut offloading.state_events) {
            self.state_event(context, offloading, slot, &event, now);
        }
        self.begin_states(context, offloading);
        let mut abandoned = Vec::new();
        for (&slot, upload) in &mut self.state_uploads.by_slot {
            let replica = &context.groups[slot];
            let (group, index) = (replica.group.0, upload.manifest.last.index.0);
            let stored = replica.files.sealed.stored().all().last();
            if (replica.raft.role(), replica.raft.term()) != (Role::Leader, upload.term)
                || !context.cluster.may_upload(&replica.machine)
            {
                offloading.send_command(group, Order::AbandonState);
                abandoned.push(slot);
            } else if let Some(at) = replacement(&replica.machine, upload) {
                offloading.states_due.insert(slot, at);
                abandoned.push(slot);
            } else if upload.due.is_some_and(|due| due <= now)
                && stored.is_some_and(|(_, last)| *last >= index)
                && has_old_history(&replica.machine, &upload.manifest)
                && offloading
                    .led
                    .get(&slot)
                    .is_some_and(|led| led.has_passed())
                && is_confirmed(replica, &upload.manifest, &context.cluster.peers)
            {
                upload.due = None;
                let command = Order::StoreState {
                    cluster,
                    manifest: Box::new(upload.manifest.clone()),
                    time: upload.time,
                };
                offloading.send_command(group, command);
            }
        }
        for slot in abandoned {
            self.end_state(context, offloading, slot, now);
        }
        let uploads = &mut self.state_uploads;
        while let Some(&(token, name, offset, bytes)) = uploads.pieces.front()
            && (context.io.archive).read(now.0, name, offset, bytes, READ_BIT | token)
        {
            uploads.pieces.pop_front();
            uploads.reading.insert(token, name.group);
        }
    }

    /// Pins the snapshots that barriers have demanded, and requests those that do not exist yet.
    fn begin_states<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        offloading: &mut Offloading,
    ) {
        let Offloading {
            states_due,
            led,
            look_again,
            ..
        } = offloading;
        states_due.retain(|&slot, at| {
            let replica = &mut context.groups[slot];
            let is_open =
                !self.state_uploads.by_slot.contains_key(&slot) && !replica.files.is_plain;
            let Some(led) = led
                .get_mut(&slot)
                .filter(|led| is_open && led.newest_state < at.0)
            else {
                return false;
            };
            let manifest = replica.files.manifest.as_ref();
            let Some(manifest) = manifest.filter(|manifest| manifest.last.index >= *at) else {
                if !self.maintenance.is_writing_snapshot(slot) {
                    self.maintenance.want_snapshot(slot, replica);
                }
                return true;
            };
            (led.waiting_state, *look_again) = (manifest.last.index.0, true);
            let upload = StateUpload {
                term: led.term,
                manifest: manifest.clone(),
                time: replica.machine.hooks().schedule.time(),
                due: Some(Time(0)),
            };
            self.state_uploads.by_slot.insert(slot, upload);
            false
        });
    }

    fn state_event<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        offloading: &mut Offloading,
        slot: u32,
        event: &Event,
        now: Time,
    ) {
        let uploads = &mut self.state_uploads;
        match *event {
            Event::Read {
                token,
                name,
                offset,
                bytes,
            } => uploads.pieces.push_back((token, name, offset, bytes)),
            Event::StateEnded { index, is_stored } if uploads.is_pinned(slot, index) => {
                let replica = &context.groups[slot];
                if let Some(led) = offloading.led.get_mut(&slot).filter(|_| is_stored) {
                    led.newest_state = led.newest_state.max(index);
                }
                // The upload may have failed because the snapshot is damaged, so a newer snapshot is
                // preferred to a retry.
                let barrier = replica.machine.hooks().schedule.backup_mark();
                let is_requested_again =
                    barrier.and_then(|barrier| barrier.snapshot_at) > Some(Index(index));
                if is_stored || is_requested_again || replica.files.snapshot_index().0 > index {
                    self.end_state(context, offloading, slot, now);
                } else if let Some(upload) = uploads.by_slot.get_mut(&slot) {
                    upload.due = Some(now.plus(limits::STORE_RETRY_NS));
                }
            }
            _ => {}
        }
    }

    fn end_state<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        offloading: &mut Offloading,
        slot: u32,
        now: Time,
    ) {
        self.state_uploads.by_slot.remove(&slot);
        offloading.look_again = true;
        self.retire(context, slot, now);
    }
}
