//! Fetches a snapshot and its chapters (immutable files with finished parts of the state) from a peer,
//! for a replica that needs entries which its leader has truncated.
//!
//! ```text
//! manifest fetched -> missing files fetched and durable -> manifest durable
//!     -> state machine restored -> new base durable in the log -> Raft informed
//! ```
//!
//! - Only missing files are transferred. A local file with the right length and hash is reused,
//!   wherever it came from.
//! - A file gets its final name only when its hash is verified. After a crash, the complete
//!   chapters are found again.
//! - Pieces are requested within a window and a rate limit. A lost connection or a new leader costs
//!   only the pieces in flight.
//! - Any peer can serve the files, because a group's chapters and its snapshot at a given index
//!   have the same bytes on every node.
//! - The replica keeps serving from its old state until the restore begins, and serves nothing
//!   during the restore.
//! - A replica that started with damaged chapters fetches the files of its own manifest. That needs no leader, and
//!   changes neither its log nor its Raft state. Its peers may have deleted such a chapter after it was uploaded to the
//!   object store, so after failures the replica alternates between its own snapshot and the peers' newest snapshot. It
//!   also looks for chapters in the object stores.

mod files;
mod install;
pub(crate) mod inward;
pub(super) mod stores;

use std::collections::VecDeque;

use machine::ids::{EntryId, Index, NodeId, Time};
use machine::old_history::Source;
use raft::effects::Install;
use wal::archive::{Contents, Name};

use self::inward::IncomingFile;
use crate::context::{Context, Interfaces, NextRun, Slice};
use crate::group::group_files::GroupFiles;
use crate::group::manifest::{FileId, Manifest};
use crate::group::replica::Replica;
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::peers::request_kinds::NEWEST;
use crate::setup::Setup;
use crate::snapshot::Snapshots;
use crate::snapshot::restoring::Loading;
use crate::turn::decide;

/// The stage of a snapshot fetch.
enum FetchStage {
    /// The manifest is being fetched.
    Manifest {
        number: u64,
        request_id: Option<u64>,
        bytes: Vec<u8>,
    },
    /// The missing chapters and the snapshot are being fetched.
    Files(Box<FetchedSnapshot>),
    /// The manifest is being written to the local disk.
    Writing(Box<FetchedSnapshot>),
    /// The state machine is being restored.
    Restoring(Box<FetchedSnapshot>, Box<Loading>),
    /// The hard state that names the snapshot as the log's base is being written.
    Recording(Box<FetchedSnapshot>),
    /// That hard state is durable, and Raft is informed next.
    Recorded(Box<FetchedSnapshot>),
}

/// The manifest of a snapshot that is being fetched, and the progress of its files.
struct FetchedSnapshot {
    manifest: Manifest,
    bytes: Vec<u8>,
    digest: u128,
    missing: VecDeque<(Name, FileId)>,
    inward: Option<IncomingFile>,
    snapshot: Option<Contents>,
}

impl FetchedSnapshot {
    /// Begins a fetch of the manifest's files that are not on the local disk.
    fn new(manifest: Manifest, bytes: Vec<u8>, digest: u128, files: &GroupFiles) -> Box<Self> {
        Box::new(Self {
            missing: files.missing(&manifest).collect(),
            manifest,
            bytes,
            digest,
            inward: None,
            snapshot: None,
        })
    }

    /// Returns true if this is the replica's own snapshot, from which its log already continues.
    /// Only the state machine has to be restored then.
    fn is_own(&self, replica: &Replica) -> bool {
        replica.applied == self.manifest.last.index
            && replica.files.manifest.as_ref() == Some(&self.manifest)
    }
}

/// The snapshot fetch of one group.
struct Fetch {
    slot: u32,
    from: NodeId,
    /// If set, chapters are read from this object store instead of from the peer.
    store: Option<Source>,
    /// The position in the rotation of peers and object stores.
    source_index: usize,
    /// The last entry of the snapshot that Raft requested.
    want: EntryId,
    wanted_at: Time,
    stage: FetchStage,
    /// The time at which the fetch last made progress.
    progress_at: Time,
    tries: u32,
    /// The end of the pause after a failure. Without the pause, the failure would repeat at once.
    resume_at: Time,
}

/// All snapshot fetches of a shard.
#[derive(Default)]
pub(crate) struct Fetches {
    list: Vec<Fetch>,
}

impl Fetches {
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the number of groups that are fetching a snapshot or waiting to do so.
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    /// Returns whether the group in this slot is fetching a snapshot or waiting to do so.
    pub(crate) fn has(&self, slot: u32) -> bool {
        self.list.iter().any(|fetch| fetch.slot == slot)
    }

    /// Returns whether the group in this slot has restored its state machine from a fetched snapshot,
    /// but has not yet reported the installation to Raft.
    pub(crate) fn is_finishing(&self, slot: u32) -> bool {
        let is_last = |stage| matches!(stage, &FetchStage::Recording(_) | &FetchStage::Recorded(_));
        (self.list.iter()).any(|fetch| fetch.slot == slot && is_last(&fetch.stage))
    }

    /// Begins a fetch for the snapshot that Raft requests, or updates the group's fetch in
    /// progress.
    pub(crate) fn want(&mut self, slot: u32, install: Install, now: Time) {
        let Some(fetch) = self.list.iter_mut().find(|fetch| fetch.slot == slot) else {
            let fetch = Fetch::new(slot, install.from, install.last, now);
            self.list.push(fetch);
            return;
        };
        (fetch.want, fetch.tries) = (install.last, 0);
        if fetch.from != install.from {
            fetch.turn_to(install.from, now);
        }
    }

    /// Begins to fetch the damaged chapters of a replica that has just started, if it has any.
    pub(crate) fn complete_state(
        &mut self,
        slot: u32,
        replica: &mut Replica,
        setup: &Setup,
        now: Time,
    ) {
        let files = &mut replica.files;
        let Some(manifest) = files.manifest.as_ref().filter(|_| replica.is_void) else {
            return;
        };
        let peer = setup.nodes.iter().find(|node| **node != setup.node);
        let mut fetch = Fetch::new(slot, *peer.unwrap_or(&setup.node), manifest.last, now);
        let (bytes, digest) = manifest.encode();
        fetch.stage =
            FetchStage::Files(FetchedSnapshot::new(manifest.clone(), bytes, digest, files));
        files.is_fetching = true;
        self.list.push(fetch);
    }

    /// Repeats the outstanding requests to a peer whose connection was reopened, because they are
    /// lost.
    pub(crate) fn peer_reset(&mut self, node: NodeId, now: Time) {
        for fetch in self.list.iter_mut().filter(|fetch| fetch.from == node) {
            fetch.turn_to(node, now);
        }
    }
}

impl FetchStage {
    fn fresh() -> Self {
        Self::Manifest {
            number: NEWEST,
            request_id: None,
            bytes: Vec::new(),
        }
    }

    /// Returns the `Manifest` stage with a request id that matches no reply, so only a timeout ends the stage.
    fn awaiting_timeout() -> Self {
        Self::Manifest {
            number: NEWEST,
            request_id: Some(0),
            bytes: Vec::new(),
        }
    }
}

impl Fetch {
    fn new(slot: u32, from: NodeId, want: EntryId, now: Time) -> Self {
        Self {
            slot,
            from,
            store: None,
            source_index: 0,
            want,
            wanted_at: now,
            stage: FetchStage::fresh(),
            progress_at: now,
            tries: 0,
            resume_at: now,
        }
    }

    fn pause(&mut self, now: Time) {
        self.resume_at = now.plus(limits::MAINTENANCE_RETRY_NS);
    }

    /// Continues the fetch from this peer, and requests the pieces in flight again.
    fn turn_to(&mut self, node: NodeId, now: Time) {
        self.from = node;
        self.progress_at = now;
        match &mut self.stage {
            FetchStage::Manifest { .. } => self.stage = FetchStage::fresh(),
            FetchStage::Files(gathering) => {
                if let Some(inward) = &mut gathering.inward {
                    inward.requested.clear();
                    inward.requested_upto = inward.here;
                }
            }
            _ => {}
        }
    }

    /// For a replica that lacks chapters, switches between fetching its own snapshot and fetching a peer's newest
    /// snapshot.
    fn alternate<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let replica = &context.groups[self.slot];
        let files = &replica.files;
        let own = files.manifest.as_ref().filter(|own| {
            files.lacks_chapters() && own.last.index == replica.applied && own.last == self.want
        });
        let Some(own) = own.filter(|_| self.waits_for_peer()) else {
            return;
        };
        let (bytes, digest) = own.encode();
        let mut next = FetchStage::Files(FetchedSnapshot::new(own.clone(), bytes, digest, files));
        if let FetchStage::Files(gathering) = &self.stage {
            if let Some(inward) = &gathering.inward {
                context.io.archive.abandon(now.0, inward.name);
            }
            if gathering.is_own(replica) {
                next = FetchStage::fresh();
            }
        }
        self.stage = next;
    }

    /// Returns whether the fetch waits for the peer, and not for this node's disk.
    fn waits_for_peer(&self) -> bool {
        match &self.stage {
            FetchStage::Manifest { .. } => true,
            FetchStage::Files(gathering) => gathering
                .inward
                .as_ref()
                .is_none_or(|inward| !inward.is_whole && inward.held.is_empty()),
            _ => false,
        }
    }
}

/// The outcome of one step of a fetch.
enum FetchStep {
    Continues(NextRun),
    /// The attempt failed, and is repeated with the next peer.
    Fails,
    /// The fetch is over, because it has finished or the group no longer needs it.
    Ends,
}

impl Snapshots {
    pub(crate) fn fetch<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        archived_log: &mut ArchivedLogs,
        slice: &mut Slice,
        now: &dyn Fn() -> Time,
    ) -> NextRun {
        self.take_stored_pieces(context, now);
        let mut wants = NextRun::Wait(None);
        let mut at = 0;
        let mut list = std::mem::take(&mut self.fetches.list);
        while at < list.len().min(limits::FETCHES_MAX) {
            let fetch = &mut list[at];
            let timeout = context.setup.patience();
            let is_stuck = fetch.waits_for_peer() && now().since(fetch.progress_at) > timeout;
            let step = if is_stuck {
                FetchStep::Fails
            } else if now() < fetch.resume_at {
                FetchStep::Continues(NextRun::Wait(Some(fetch.resume_at)))
            } else {
                self.step_fetch(context, archived_log, fetch, slice, now)
            };
            match step {
                FetchStep::Continues(more) => wants = wants.and(more),
                FetchStep::Ends => {
                    let fetch = list.swap_remove(at);
                    self.end_fetch(context, &fetch, now());
                    continue;
                }
                FetchStep::Fails => {
                    fetch.tries += 1;
                    let is_void = context.groups[fetch.slot].is_void;
                    if fetch.tries >= limits::FETCH_TRIES_MAX && !is_void {
                        let fetch = list.swap_remove(at);
                        self.give_up_fetch(context, &fetch, now());
                        continue;
                    }
                    let next = match is_void && fetch.turn_to_store(&archived_log.offloading) {
                        true => fetch.from,
                        false => context.other_holder(fetch.slot, fetch.from),
                    };
                    fetch.turn_to(next, now());
                    if fetch.tries >= limits::FETCH_TRIES_MAX {
                        // A replica without a valid state must keep trying, but it lets the other groups fetch first.
                        fetch.tries = 0;
                        fetch.pause(now());
                        fetch.alternate(context, now());
                        self.fetches.list.push(list.remove(at));
                        continue;
                    }
                }
            }
            at += 1;
        }
        // The fetches that have just yielded to other groups go to the end of the queue.
        list.append(&mut self.fetches.list);
        self.fetches.list = list;
        wants
    }

    /// Ends the group's fetch at whatever stage, because the replica is about to be discarded.
    pub(crate) fn cancel_fetch<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        now: Time,
    ) {
        if let Some(at) = self
            .fetches
            .list
            .iter()
            .position(|fetch| fetch.slot == slot)
        {
            let fetch = self.fetches.list.remove(at);
            self.end_fetch(context, &fetch, now);
        }
    }

    fn give_up_fetch<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &Fetch,
        now: Time,
    ) {
        self.end_fetch(context, fetch, now);
        context.metrics.maintenance.installs_failed += 1;
        let replica = &mut context.groups[fetch.slot];
        replica.raft.snapshot_failed(fetch.want);
        decide::carry(replica, fetch.slot, context.turn, now);
    }

    /// Ends a fetch, and discards its incomplete file.
    fn end_fetch<I: Interfaces>(&mut self, context: &mut Context<'_, I>, fetch: &Fetch, now: Time) {
        context.groups[fetch.slot].files.is_fetching = false;
        if let FetchStage::Files(gathering) = &fetch.stage
            && let Some(inward) = &gathering.inward
        {
            context.io.archive.abandon(now.0, inward.name);
        }
    }

    fn step_fetch<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        archived_log: &mut ArchivedLogs,
        fetch: &mut Fetch,
        slice: &mut Slice,
        now: &dyn Fn() -> Time,
    ) -> FetchStep {
        if !context.groups[fetch.slot].files.is_fetching {
            let now = now();
            if now.since(fetch.wanted_at) < limits::SEAL_FIRST_NS
                && self.holds_unsealed(context, archived_log, fetch.slot)
            {
                fetch.progress_at = now;
                return FetchStep::Continues(NextRun::Wait(Some(now.plus(limits::SEAL_BUSY_NS))));
            }
            context.groups[fetch.slot].files.is_fetching = true;
        }
        match &mut fetch.stage {
            FetchStage::Manifest { .. } => {
                self.request_manifest(context, fetch, now());
                FetchStep::Continues(NextRun::Wait(None))
            }
            FetchStage::Files(_) => {
                self.step_files(context, &mut archived_log.offloading, fetch, now())
            }
            FetchStage::Writing(_) => FetchStep::Continues(NextRun::Wait(None)),
            FetchStage::Restoring(..) => self.step_restore(context, fetch, slice, now),
            FetchStage::Recording(_) => FetchStep::Continues(NextRun::Wait(None)),
            FetchStage::Recorded(_) => self.finish_install(context, fetch, now()),
        }
    }

    /// Returns whether the fetched snapshot would replace log entries that are not yet archived in a
    /// sealed segment. Other nodes may not have those entries, so they are archived first.
    fn holds_unsealed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        archived_log: &mut ArchivedLogs,
        slot: u32,
    ) -> bool {
        let replica = &mut context.groups[slot];
        let Some((first, count)) = context.io.wal.entries(replica.group.0) else {
            return false;
        };
        // The entries around a hole can be applied and sealed only after gap repair has filled the
        // hole.
        let is_hole = |(missing, _): (Index, Index)| (first..first + count).contains(&missing.0);
        if archived_log.sealing.options.is_some() && replica.missing_entries().is_some_and(is_hole)
        {
            return true;
        }
        let last = replica.applied.min(replica.durable).0;
        let last = last.min(first + count - 1);
        !replica.is_void && first <= last && archived_log.reaches(slot, replica, first, last) < last
    }
}
