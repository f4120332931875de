//! Installs a fetched snapshot in the state machine, in the log and in Raft.

use super::{Fetch, FetchStage, FetchStep, FetchedSnapshot};
use crate::context::{Context, Interfaces, NextRun, Slice};
use crate::group::chapter_list::ChapterList;
use crate::group::fault::{Fault, FaultKind};
use crate::group::hard_state::Base;
use crate::group::manifest::Manifest;
use crate::group::window::Window;
use crate::log_archive::ArchivedLogs;
use crate::snapshot::Snapshots;
use crate::turn::{apply, decide};
use machine::ids::{Index, Time};
use raft::effects::Role;
use wal::archive::FileKind;

impl Snapshots {
    /// Begins to restore the state machine once all files are durable, unless the replica has meanwhile reached the
    /// snapshot's index by applying its log.
    pub(super) fn begin_restore<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        archived_log: &mut ArchivedLogs,
        fetch: &mut Fetch,
        gathering: Box<FetchedSnapshot>,
        now: Time,
    ) {
        let slot = fetch.slot;
        let replica = &mut context.groups[slot];
        if gathering.manifest.last.index <= replica.applied && !replica.is_void {
            return;
        }
        self.maintenance
            .stop(slot, replica, &mut *context.io.archive, now);
        archived_log
            .sealing
            .stop(slot, &mut *context.io.archive, now);
        replica.note_splits();
        replica.is_void = true;
        self.old.is_lacking |= gathering.manifest.chapters.listed().0 > 0;
        replica.restores += 1;
        replica.machine.begin_restore();
        fetch.stage = FetchStage::Restoring(gathering, Box::default());
    }

    pub(super) fn step_restore<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &mut Fetch,
        slice: &mut Slice,
        now: &dyn Fn() -> Time,
    ) -> FetchStep {
        let FetchStage::Restoring(gathering, loading) = &mut fetch.stage else {
            return FetchStep::Fails;
        };
        let replica = &mut context.groups[fetch.slot];
        let snapshot = gathering.snapshot.as_ref().expect("fetched or opened");
        let (archive, machine) = (&mut *context.io.archive, &mut replica.machine);
        let is_damaged = |why| matches!(why, FaultKind::Hash | FaultKind::Length { .. });
        loop {
            if slice.bytes == 0 || now() >= slice.until {
                return FetchStep::Continues(NextRun::Again);
            }
            let spend = &mut |bytes| slice.bytes = slice.bytes.saturating_sub(bytes as usize);
            match loading.step(archive, &gathering.manifest, snapshot, machine, spend) {
                Ok(false) => {}
                Ok(true) => break,
                Err(_) if machine.hooks().health.failure().is_some() => {
                    context.turn.replies.damaged = Some(replica.group);
                    return FetchStep::Continues(NextRun::Again);
                }
                Err(fault) if fault.name.kind == FileKind::Chapter || is_damaged(fault.why) => {
                    return self.file_not_loaded(context, fetch, fault, now());
                }
                Err(_) => return self.not_restored(context, fetch, now()),
            }
        }
        let stage = std::mem::replace(&mut fetch.stage, FetchStage::fresh());
        let FetchStage::Restoring(gathering, _) = stage else {
            return FetchStep::Fails;
        };
        if gathering.is_own(replica) {
            self.resume(context, fetch.slot, gathering.manifest, now());
            // The leader may have offered a newer snapshot in the meantime.
            let applied = context.groups[fetch.slot].applied;
            return match fetch.want.index > applied {
                true => FetchStep::Continues(NextRun::Again),
                false => FetchStep::Ends,
            };
        }
        replica.base = Some(Base {
            last: gathering.manifest.last,
            digest: gathering.digest,
            is_fetched: true,
        });
        context.turn.write_queue.note(fetch.slot);
        fetch.stage = FetchStage::Recording(gathering);
        FetchStep::Continues(NextRun::Wait(None))
    }

    /// Handles a chapter that could not be attached, or a damaged snapshot. The restore is repeated later. A damaged
    /// file is fetched again first.
    fn file_not_loaded<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &mut Fetch,
        Fault { name, why }: Fault,
        now: Time,
    ) -> FetchStep {
        let replica = &mut context.groups[fetch.slot];
        replica.files.detach_chapters(name.group);
        let shortages = &mut self.maintenance.shortages;
        if !matches!(why, FaultKind::Archive(error) if shortages.note(name, error, true, now)) {
            context.metrics.maintenance.corrupt_files += 1;
            replica.files.strays.remove(&name);
        }
        let stage = std::mem::replace(&mut fetch.stage, FetchStage::fresh());
        if let FetchStage::Restoring(mut gathering, _) = stage {
            gathering.missing = replica.files.missing(&gathering.manifest).collect();
            let snapshot = (name, gathering.manifest.image);
            if name.kind == FileKind::Snapshot {
                gathering.snapshot = None;
                // `missing` omits the replica's own snapshot even if its file is damaged, so queue that file
                // explicitly.
                gathering.missing.retain(|other| *other != snapshot);
                gathering.missing.push_back(snapshot);
            }
            fetch.stage = FetchStage::Files(gathering);
        }
        fetch.pause(now);
        FetchStep::Fails
    }

    /// Handles a snapshot that the state machine rejected. Any of its files may be the cause, so
    /// all of them are fetched again.
    fn not_restored<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &mut Fetch,
        now: Time,
    ) -> FetchStep {
        let stage = std::mem::replace(&mut fetch.stage, FetchStage::fresh());
        context.metrics.maintenance.corrupt_files += 1;
        if let FetchStage::Restoring(gathering, _) = stage {
            let files = &mut context.groups[fetch.slot].files;
            for (name, _) in gathering.manifest.files() {
                files.strays.remove(&name);
            }
            let first = gathering.manifest.chapters.listed().0;
            for name in files.leave_out(gathering.manifest.group, first) {
                context.io.archive.retire(now.0, name);
            }
            files.chapters.clear();
            // Keep the replica's own current snapshot on disk until a newer one replaces it.
            if gathering.manifest.last.index != files.snapshot_index() {
                context.io.remove(gathering.manifest.name(), now);
                context.io.remove(gathering.manifest.snapshot_name(), now);
            }
        }
        fetch.pause(now);
        FetchStep::Fails
    }

    /// Advances the group's fetch once a hard state that names the snapshot at index `base` has become durable.
    pub(crate) fn install_recorded(&mut self, slot: u32, base: Index) {
        for fetch in self.fetches.list.iter_mut().filter(|one| one.slot == slot) {
            let stage = std::mem::replace(&mut fetch.stage, FetchStage::fresh());
            fetch.stage = match stage {
                FetchStage::Recording(gathering) if gathering.manifest.last.index <= base => {
                    FetchStage::Recorded(gathering)
                }
                other => other,
            };
        }
    }

    /// Finishes an installation once the state machine is restored and the new base is durable.
    /// Informs Raft, and truncates the log up to the snapshot.
    pub(super) fn finish_install<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &mut Fetch,
        now: Time,
    ) -> FetchStep {
        let slot = fetch.slot;
        let replica = &mut context.groups[slot];
        let FetchStage::Recorded(gathering) = &fetch.stage else {
            return FetchStep::Fails;
        };
        let last = gathering.manifest.last;
        if replica.raft.role() == Role::Leader && replica.raft.commit() < last.index {
            // This replica leads, so its log already contains the snapshot's entries. Wait until the
            // first entry of its own term has committed them.
            return FetchStep::Continues(NextRun::Wait(None));
        }
        let manifest = gathering.manifest.clone();
        let membership = manifest.membership.clone();
        let before = replica.raft.last_index();
        let was_taken = replica.raft.state_installed(last, membership, now);
        if was_taken && replica.raft.last_index() == last.index {
            // The log has no entry after the snapshot, and its older entries may conflict with it,
            // so discard all of them.
            replica.window = Window::starting_at(last.index.next());
            replica.cuts += 1;
            replica.durable = last.index;
            context.turn.write_queue.clip(slot, Index(1));
            context.io.wal.restart(replica.group.0);
        } else if was_taken {
            debug_assert_eq!(
                before,
                replica.raft.last_index(),
                "the rest of the log stays"
            );
            context.io.wal.release(replica.group.0, last.index.0);
        }
        replica.raft.applied(last.index);
        replica.applied = replica.applied.max(last.index);
        replica.commit = replica.commit.max(last.index);
        apply::trim(replica, context.setup.window_bytes);
        replica.count_from_snapshot();
        replica.files.sealed.skipped_upto = last.index.0;
        context.metrics.maintenance.installs += 1;
        self.resume(context, slot, manifest, now);
        FetchStep::Ends
    }

    /// Lets a replica apply entries again after its state machine was restored from this manifest.
    fn resume<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        manifest: Manifest,
        now: Time,
    ) {
        let replica = &mut context.groups[slot];
        replica.is_void = false;
        replica.level = 0;
        replica.reach(replica.machine.hooks().health.level());
        let first = manifest.chapters.listed().0;
        for name in replica.files.leave_out(manifest.group, first) {
            context.io.archive.retire(now.0, name);
        }
        replica.files.chapters.clone_from(&manifest.chapters);
        let has_work = replica.commit > replica.applied || !replica.confirmed.is_empty();
        if has_work && !replica.is_ready {
            replica.is_ready = true;
            context.turn.ready.push(slot);
        }
        self.settle(context, slot, manifest, now);
        let replica = &mut context.groups[slot];
        decide::carry(replica, slot, context.turn, now);
    }
}
