//! Handles finished snapshots and chapters, and replaces a group's durable state by the newer one.

use std::sync::Arc;

use machine::ids::{Index, Time};
use wal::archive::{Contents, FileKind, Name};

use super::{Content, InProgress};
use crate::context::{Context, Interfaces};
use crate::group::chapter_list::ChapterList;
use crate::group::group_files::Lent;
use crate::group::hard_state::Base;
use crate::group::manifest::{FileId, Manifest, chapter_name, manifest_name, snapshot_name};
use crate::limits;
use crate::snapshot::Snapshots;
use crate::snapshot::maintenance::handing_down;

/// If a state machine rejects a chapter that it wrote itself this many times, its state counts as damaged.
const REFUSALS_MAX: u32 = 5;
/// The minimum time in nanoseconds that a core runs before it restarts because of a rejected chapter. If the restart
/// does not help, the core's other groups can still serve clients between restarts.
const RESTART_AFTER_NS: u64 = 600_000_000_000;

impl Snapshots {
    /// Handles a snapshot, chapter or manifest that could not be written.
    pub(crate) fn not_made<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        making: InProgress,
        now: Time,
    ) {
        let replica = &mut context.groups[making.slot];
        let maintenance = &mut self.maintenance;
        if making.made.is_some() {
            let archive = &mut *context.io.archive;
            maintenance.take_back(making.slot, Some(&making), replica, archive, now);
        }
        maintenance.fail(making, replica, context.metrics, now);
    }

    /// Takes the next step after a file has become durable. A chapter is attached to the state
    /// machine, a snapshot gets its manifest, and a manifest is recorded in the log.
    pub(crate) fn made<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        making: InProgress,
        contents: Contents,
        now: Time,
    ) {
        context.metrics.space.finished(now);
        let (slot, file) = (making.slot, making.file());
        let replica = &mut context.groups[slot];
        if !matches!(making.what, Content::Chapter(_)) {
            // The new file has overwritten an unused file of the same name, if there was one.
            replica.files.strays.remove(&making.name);
        }
        match making.what {
            Content::Chapter(number) => {
                self.chapter_made(context, slot, number, file, contents, now);
            }
            Content::Snapshot {
                last,
                membership,
                digest,
                chapters,
            } => {
                replica.machine.abandon_snapshot();
                if context.turn.replies.look_for_damage(replica) {
                    // Without a manifest, the next start ignores the file.
                    return;
                }
                context.metrics.maintenance.snapshot_bytes += file.length;
                let manifest = Manifest {
                    group: replica.group.0,
                    last,
                    digest,
                    membership,
                    image: file,
                    chapters: replica.files.chapters.between(chapters.start, chapters.end),
                    sealed: Vec::new(),
                };
                // After a split, offer the snapshot to the new group before writing its manifest,
                // because a restart that loads this snapshot does not repeat the offer.
                self.maintenance.making = Some(
                    match replica.heir().filter(|_| last.index == replica.applied) {
                        Some(heir) => InProgress::handing_down(slot, replica, heir, Some(manifest)),
                        None => InProgress::of_manifest(slot, manifest),
                    },
                );
            }
            Content::Inheritance(index, own) => {
                handing_down::resume(context, slot, index);
                self.maintenance.making = own.map(|own| InProgress::of_manifest(slot, own));
            }
            Content::Manifest {
                manifest, digest, ..
            } => {
                context.metrics.maintenance.snapshots += 1;
                replica.base = Some(Base {
                    last: manifest.last,
                    digest,
                    is_fetched: false,
                });
                self.maintenance.record(slot, manifest);
                context.turn.write_queue.note(slot);
            }
        }
    }

    fn chapter_made<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        number: u64,
        file: FileId,
        contents: Contents,
        now: Time,
    ) {
        let replica = &mut context.groups[slot];
        let lent = Arc::new(Lent(contents));
        if replica.machine.attach_chapter(number, lent).is_err() {
            // The state machine rejected its own chapter, so it is produced again.
            context.metrics.maintenance.archive_failures += 1;
            context.metrics.space.failed();
            self.maintenance.retry_at = now.plus(limits::MAINTENANCE_RETRY_NS);
            let archive = &mut *context.io.archive;
            self.maintenance
                .take_back(slot, None, replica, archive, now);
            count_refusal(context, slot, now);
        } else {
            (replica.files.refusals, replica.digests.is_doubtful) = (0, false);
            let name = chapter_name(replica.group.0, number);
            replica.files.strays.remove(&name);
            replica.files.chapters.push(file);
            self.old.due.insert(slot);
            context.metrics.maintenance.chapters += 1;
            context.metrics.maintenance.chapter_bytes += file.length;
        }
        let replica = &mut context.groups[slot];
        if replica.machine.due_chapter().is_some() {
            self.maintenance.want_chapter(slot, replica);
        }
    }

    /// Handles a hard state that has become durable and names a new snapshot as the log's base. That
    /// snapshot may now replace the entries up to `base`.
    pub(crate) fn base_recorded<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        base: Index,
        now: Time,
    ) {
        let is_recorded = |(of, it): &(u32, Manifest)| *of == slot && it.last.index <= base;
        while let Some(at) = self.maintenance.recording.iter().position(is_recorded) {
            let (_, manifest) = self.maintenance.recording.remove(at);
            self.settle(context, slot, manifest, now);
        }
        self.install_recorded(slot, base);
    }

    /// Makes this manifest the group's current state. Deletes the older files, unless a peer is
    /// still fetching them.
    pub(crate) fn settle<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        manifest: Manifest,
        now: Time,
    ) {
        let replica = &mut context.groups[slot];
        let files = &mut replica.files;
        let kept = manifest.last.index;
        files.strays.remove(&manifest.name());
        for (name, _) in manifest.files() {
            files.strays.remove(&name);
        }
        for name in files.leave_out(manifest.group, manifest.chapters.listed().0) {
            context.io.archive.cool(now.0, name);
            context.io.archive.retire(now.0, name);
            // The chapter has become old history, which the state machine manages itself.
            self.chapter_scrub.forget(name, context.metrics);
        }
        let older = files.manifest.replace(manifest);
        if let Some(older) = older.filter(|older| older.last.index != kept) {
            files.retired.push((older.last.index.0, older.image));
            replica
                .first_chapters
                .retain(|(index, _)| files.retired.iter().any(|one| one.0 == *index));
            replica
                .first_chapters
                .push((older.last.index.0, older.chapters.listed().0));
        }
        // A fetch in progress may reuse the unused files, so they are kept in that case.
        if !self.fetches.has(slot) {
            self.remove_strays(context, slot, now);
        }
        self.retire(context, slot, now);
        context.turn.look_at_log = true;
    }

    /// Deletes the old snapshots that peers no longer fetch. Also deletes the unused files that were found at startup,
    /// once their grace period has expired.
    pub(crate) fn tidy_up<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        self.maintenance.shortages.expire(now);
        if self.serves.unpin(now) {
            for slot in 0..context.groups.replicas.len() as u32 {
                self.retire(context, slot, now);
            }
        }
        if self.strays_until.is_none_or(|until| now < until) {
            return;
        }
        self.strays_until = None;
        for slot in 0..context.groups.replicas.len() as u32 {
            let replica = &context.groups[slot];
            if self.fetches.has(slot) || !replica.is_sound() {
                // The snapshot installation that this replica needs will either reuse or delete the
                // files.
                continue;
            }
            self.remove_strays(context, slot, now);
        }
    }

    /// Deletes the unused files that the group's state and log have made obsolete.
    ///
    /// A newer snapshot that could not be loaded is kept, with its chapters, until the replica has
    /// applied that far. A file that is being written again is kept too, because the deletion might
    /// hit the new file of the same name.
    fn remove_strays<I: Interfaces>(&self, context: &mut Context<'_, I>, slot: u32, now: Time) {
        let replica = &mut context.groups[slot];
        let (applied, strays) = (replica.applied.0, &mut replica.files.strays);
        let is_ahead = |name: &Name| name.kind == FileKind::Manifest && name.number > applied;
        if strays.keys().any(is_ahead) {
            return;
        }
        for (name, _) in strays.extract_if(.., |name, _| !self.maintenance.is_making(*name)) {
            context.io.remove(name, now);
        }
    }

    /// Deletes the group's older snapshots and manifests unless they are being fetched or uploaded.
    pub(crate) fn retire<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        now: Time,
    ) {
        let replica = &mut context.groups[slot];
        let group = replica.group.0;
        let (serves, uploads, io) = (&self.serves, &self.state_uploads, &mut *context.io);
        replica.files.retired.retain(|&(index, _)| {
            let is_pinned = serves.is_pinned(slot, index) || uploads.is_pinned(slot, index);
            if !is_pinned {
                io.remove(manifest_name(group, Index(index)), now);
                io.remove(snapshot_name(group, Index(index)), now);
            }
            is_pinned
        });
    }
}

/// Counts a state machine's refusal of its own chapter.
///
/// If the refusals persist, the replica's state is rebuilt: from its peers if they form a majority without it, and
/// otherwise from its own snapshot and log.
fn count_refusal<I: Interfaces>(context: &mut Context<'_, I>, slot: u32, now: Time) {
    let replica = &mut context.groups[slot];
    replica.files.refusals = replica.files.refusals.saturating_add(1);
    if replica.files.refusals < REFUSALS_MAX {
        return;
    }
    let own = replica.raft.id();
    if replica.raft.membership().is_majority(|node| node != own) {
        replica.digests.is_doubtful = true;
    } else if now.since(context.metrics.condition.opened_at) >= RESTART_AFTER_NS {
        context.turn.replies.damaged = Some(replica.group);
    }
}
