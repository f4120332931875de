//! Schedules the background work in each turn of the event loop, such as truncation, serving and
//! fetching files, sealing, and writing snapshots and chapters (immutable files of state).

mod prefetches;

use machine::ids::Time;
use net::transport::Transport;
use wal::Device;
use wal::archive::Completion;

use crate::context::{Context, Interfaces, NextRun, Slice};
use crate::io::Io;
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::log_space::LogSpace;
use crate::shard::reads::queues::Reads;
use crate::snapshot::{Snapshots, chapter_scrub, old_history, state_upload};
use crate::turn::Turn;

/// The background services of one shard.
pub(crate) struct Background {
    pub(crate) snapshots: Snapshots,
    pub(crate) archived_log: ArchivedLogs,
    pub(crate) log_space: LogSpace,
}

impl Background {
    /// Does background work within this turn's time budget. `began` is the start of the turn, and
    /// `is_busy` says whether client work waits for the turn to end. Returns `None` if there is no
    /// such work.
    pub(super) fn run(
        &mut self,
        context: &mut Context<'_, impl Interfaces>,
        reads: &mut Reads,
        began: Time,
        is_busy: bool,
        now: &dyn Fn() -> Time,
    ) -> Option<NextRun> {
        let grown = context.turn.write_queue.grown.drain(..);
        self.snapshots.maintenance.snapshots.extend(grown);
        let is_done = self.is_idle(context.turn, context.io);
        if is_done || !is_busy {
            context.turn.activity.unhurried_at = began;
        }
        if is_done {
            return None;
        }
        let has_grown = self.has_log_grown(context.turn, context.io);
        self.ended(context, now());
        let (snapshots, archived_log) = (&mut self.snapshots, &mut self.archived_log);
        snapshots.scrub_chapters(context, &mut archived_log.offloading, now());
        archived_log.offload(context, now());
        if let Some(cluster) = archived_log
            .sealing
            .options
            .map(|archived_log| archived_log.cluster)
        {
            snapshots.upload_states(context, &mut archived_log.offloading, cluster, now());
        }
        if has_grown {
            self.log_space.truncate(context, snapshots, archived_log);
        }
        let old = self.tend_old_history(context, reads, now());
        let mut slice = self.slice(context, began, is_busy, now());
        let (snapshots, archived_log) = (&mut self.snapshots, &mut self.archived_log);
        let served = snapshots.serve(context, now());
        let fetched = snapshots.fetch(context, archived_log, &mut slice, now);
        let archived_reads = archived_log.advance_reads(context, &mut slice, now);
        let is_installing = !snapshots.fetches.is_empty();
        if archived_log.is_backing_up() {
            // First let the sealing that the backup waits for use half of the budget. A long snapshot would otherwise
            // use up every turn's budget, and delay the backup.
            let mut half = slice.take_half(now());
            archived_log.seal(context, &mut half, is_installing, now);
            slice.bytes += half.bytes;
        }
        let made = snapshots.maintenance.make(
            &mut context.groups.replicas,
            &mut *context.io.archive,
            context.metrics,
            &mut slice,
            now,
        );
        let sealed = archived_log.seal(context, &mut slice, is_installing, now);
        let wants = served.and(fetched).and(made).and(sealed);
        Some(wants.and(archived_reads).and(old))
    }

    /// Returns whether no background work is in progress and the log needs no check for truncation.
    pub(super) fn is_idle(&self, turn: &Turn, io: &Io<impl Device, impl Transport>) -> bool {
        self.snapshots.is_idle()
            && io.removing == 0
            && self.archived_log.is_idle()
            && !self.has_log_grown(turn, io)
    }

    fn has_log_grown(&self, turn: &Turn, io: &Io<impl Device, impl Transport>) -> bool {
        turn.look_at_log || io.wal.segments().0 != self.log_space.seen_segments
    }

    /// Returns this turn's budget for background work, and tells the local file archive whether its
    /// writes are urgent.
    ///
    /// The budget is minimal during a short burst of requests, and is a share of the turn's
    /// duration under sustained load. It is larger when memory or the log is short of space, and when
    /// the backup falls behind.
    fn slice(
        &mut self,
        context: &mut Context<'_, impl Interfaces>,
        began: Time,
        is_busy: bool,
        now: Time,
    ) -> Slice {
        let spent = now.since(began);
        // Writing chapter files gets more time as the unwritten state approaches its memory limit.
        let snapshot_bytes = context.turn.write_queue.snapshot_bytes;
        let slot = self.snapshots.maintenance.first_in_progress();
        let replica = slot.map(|slot| &context.groups[slot]);
        let (waits, most) = replica.map_or((0, 0), |replica| replica.backlog(snapshot_bytes));
        let quarters = (4 * waits).checked_div(most).unwrap_or(0);
        let hurries = replica.is_some_and(|replica| replica.needs_chapters_soon(snapshot_bytes));
        let is_short_of_space = context.io.is_short_of_space(context.setup);
        let maintenance = &self.snapshots.maintenance;
        let is_late = maintenance.is_late(&context.groups.replicas, snapshot_bytes);
        let stops_a_group = maintenance.stops_a_group(&context.groups.replicas);
        let is_awaited = stops_a_group
            || !self.archived_log.offloading.states_due.is_empty()
            || !self.snapshots.old.late.is_empty();
        (context.io.archive).hurry(hurries || is_short_of_space || is_late || is_awaited);
        let has_waited = now.since(context.turn.activity.unhurried_at);
        let nanos = if !is_busy {
            limits::MAINTENANCE_NS_IDLE
        } else if is_short_of_space
            || stops_a_group
            || quarters >= 4
            || self.archived_log.is_backup_late()
        {
            spent.max(limits::MAINTENANCE_NS_URGENT)
        } else if !hurries && has_waited < limits::MAINTENANCE_DEFERRAL_NS {
            limits::MAINTENANCE_NS_MIN
        } else {
            let share = limits::MAINTENANCE_SHARE / (1 + u64::from(quarters == 3));
            (spent / share).max(limits::MAINTENANCE_NS_MIN)
        };
        Slice {
            bytes: limits::MAINTENANCE_BYTES_PER_TURN,
            until: now.plus(nanos),
        }
    }

    /// Polls the archive, and passes each finished or failed file operation to the service that
    /// started it.
    fn ended(&mut self, context: &mut Context<'_, impl Interfaces>, now: Time) {
        let (snapshots, archived_log) = (&mut self.snapshots, &mut self.archived_log);
        let mut completions = std::mem::take(&mut context.io.completions);
        context.io.archive.poll(now.0, &mut completions);
        for completion in completions.drain(..) {
            match completion {
                Completion::Finished(name, _)
                    if snapshots.old.written(context, name, true, now) => {}
                Completion::Failed(name, _) if snapshots.old.written(context, name, false, now) => {
                }
                Completion::Finished(name, contents) => {
                    if let Some(making) = snapshots.maintenance.take_made(name, true) {
                        snapshots.made(context, making, contents, now);
                    } else if archived_log.sealing.is_making(name) {
                        archived_log.sealed(context, contents, now);
                    } else if !snapshots.repaired(context, name, &contents) {
                        snapshots.fetched(context, archived_log, name, contents, now);
                    }
                }
                Completion::Failed(name, error) => {
                    snapshots.maintenance.shortages.note(name, error, true, now);
                    if let Some(making) = snapshots.maintenance.take_made(name, false) {
                        snapshots.not_made(context, making, now);
                    } else if archived_log.sealing.is_making(name) {
                        archived_log.seal_failed(context, now);
                    } else if !snapshots.repair_failed(context.metrics, name) {
                        snapshots.fetch_failed(context, name, now);
                    }
                }
                Completion::Removed(_, result) => {
                    // A file that could not be deleted is deleted at the next start.
                    context.io.removing -= 1;
                    context.metrics.maintenance.archive_failures += u64::from(result.is_err());
                }
                Completion::Read(chapter_scrub::TOKEN, result) => {
                    snapshots.have_scrubbed(context, result, now);
                }
                Completion::Read(token, result) if token & state_upload::READ_BIT != 0 => {
                    (snapshots.state_uploads).have_read(
                        &mut archived_log.offloading,
                        token,
                        result,
                    );
                }
                Completion::Read(token, result) if token & old_history::READ_BIT != 0 => {
                    snapshots.old.have_read(token, result)
                }
                Completion::Read(token, result) => snapshots.serves.have_read(token, result),
            }
        }
        context.io.completions = completions;
    }

    /// Runs the periodic housekeeping of the background services. It is called at every heartbeat.
    pub(super) fn tidy_up(&mut self, context: &mut Context<'_, impl Interfaces>, now: Time) {
        if context.setup.retention.snapshot_bytes > 0 {
            context.turn.look_at_log = true;
            (self.snapshots.maintenance).bound_replay(&mut context.groups.replicas, now);
        }
        let (snapshots, archived_log) = (&mut self.snapshots, &mut self.archived_log);
        self.log_space
            .cover_corruption(context, snapshots, archived_log, now);
        snapshots.scrub_chapters(context, &mut archived_log.offloading, now);
        let (replicas, replies) = (&mut context.groups.replicas, &mut context.turn.replies);
        snapshots.state_scrub.advance(replicas, replies, now);
        archived_log.tend(context, now);
        snapshots.tidy_up(context, now);
        snapshots.old.tick(context, &archived_log.offloading, now);
        archived_log.look_for_gaps(context, now);
        self.log_space.purges.tend(context, archived_log, now);
    }
}
