//! The shard, which runs all groups of one core in an event loop whose passes are called turns.
//!
//! - A turn never blocks. Work that it cannot finish is left for the next turn.
//! - A turn visits only the groups that are queued for work, so idle groups cost nothing.
//! - The same code runs in production, in the simulator and in the benchmarks. Only the I/O
//!   interfaces differ.
//! - Each feature is a component that owns its state, and borrows the parts that it needs for one
//!   call. `Shard` only decides in which order the components run, and passes frames to them.

mod access;
mod admin;
pub(crate) mod background;
mod between_turns;
pub(crate) mod clients;
mod configure;
pub(crate) mod copies;
pub(crate) mod digest_exchange;
pub(crate) mod disk_loss;
mod envelopes;
mod heartbeat;
mod inbox;
pub(crate) mod leaving;
mod measuring;
pub(crate) mod membership;
pub mod memory;
pub mod reads;
pub(crate) mod replication;
pub(crate) mod shared_state;
pub(crate) mod sites;
pub(crate) mod splits;
pub(crate) mod status;

use machine::ids::{GroupId, Time};
use net::transport::Transport;
use raft::effects::Role;
use wal::{Device, Wal};

use crate::clock::Clock;
use crate::context::NextRun;
use crate::group::Groups;
use crate::io::Io;
use crate::metrics::Metrics;
pub use crate::metrics::StatusExtension;
pub use crate::metrics::counts::Counts;
use crate::metrics::notice::Notice;
use crate::metrics::slow::Activity;
use crate::metrics::stopwatch::Stage;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::shard::background::Background;
use crate::shard::clients::Clients;
use crate::shard::copies::Copies;
use crate::shard::digest_exchange::DigestExchange;
use crate::shard::disk_loss::DiskLoss;
pub use crate::shard::disk_loss::comparison::SetAside;
use crate::shard::leaving::Shutdown;
use crate::shard::membership::Members;
pub use crate::shard::membership::orders;
use crate::shard::replication::Replication;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::Sites;
pub use crate::shard::splits::NodeSplits;
use crate::shard::splits::Splits;
pub use crate::shard::status::unfinished;
use crate::turn::apply::{self, Budget};
use crate::turn::persist::{Persisted, UNASKED};
use crate::turn::reply::Status;
use crate::turn::{Turn, decide};

/// The action that the driver must take after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextTurn {
    /// Work is left, so the driver must run another turn immediately.
    Again,
    /// The driver may wait for the next I/O event, but no longer than the deadline, if there is
    /// one.
    Wait(Option<Time>),
    /// The driver must stop the node. Either the log has failed permanently, so that nothing more
    /// may be acknowledged, or a part of the state is lost ([`Shard::lost_state`]).
    Stop,
}

/// Everything that one core owns: its groups, its log and files, and its connections to peers and
/// clients.
pub struct Shard<D: Device, T> {
    pub(crate) io: Io<D, T>,
    pub(crate) shared: SharedState,
    pub(crate) clients: Clients,
    pub(crate) replication: Replication,
    pub(crate) members: Members,
    pub(crate) copies: Copies,
    pub(crate) splits: Splits,
    pub(crate) disk_loss: DiskLoss,
    pub(crate) digest_exchange: DigestExchange,
    pub(crate) sites: Sites,
    pub(crate) shutdown: Shutdown,
    pub(crate) background: Background,
}

/// A part of the state that a running shard has lost. Opening the shard again restores that part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostState {
    /// A chapter (an immutable file of state that is read in place) has become unreadable. The next start
    /// reports it, and the affected groups recover from their peers.
    File,
    /// This group's state in memory is damaged. The next start rebuilds it from the snapshot and the log.
    Memory(GroupId),
}

impl<D: Device, T: Transport> Shard<D, T> {
    /// Runs one pass of the event loop, with the stages receive, decide, persist, replicate, apply
    /// and reply.
    pub fn turn(&mut self, clock: &impl Clock) -> NextTurn {
        let next = match self.pass(clock) {
            // A failure during the final snapshots loses nothing, so the shutdown still counts as clean.
            NextTurn::Stop if self.shutdown.give_up_snapshots() => NextTurn::Again,
            next => next,
        };
        let (wal, activity) = (&self.io.wal, &mut self.shared.turn.activity);
        let requests = self.shared.metrics.counts.requests;
        let seen = (requests, wal.appended(), wal.durable());
        activity.is_new = std::mem::replace(&mut activity.seen, seen) != seen;
        let (slow, is_writing) = (&mut self.shared.metrics.slow, seen.1 != seen.2);
        match next {
            NextTurn::Wait(Some(due)) => NextTurn::Wait(Some(slow.wake_at(due, is_writing))),
            _ => {
                slow.wake_at(Time(0), false);
                next
            }
        }
    }

    /// Returns whether the last turn received requests, appended to the log or completed writes.
    /// More events are then likely to follow soon.
    #[must_use]
    pub const fn has_stirred(&self) -> bool {
        self.shared.turn.activity.is_new
    }

    fn pass(&mut self, own_clock: &impl Clock) -> NextTurn {
        let now = own_clock.now();
        let clock = &self.shared.cluster.time.clock(own_clock, now);
        self.shared.metrics.counts.turns += 1;
        // A core with nothing to write would otherwise never notice that the log has failed.
        let progress = self.io.wal.poll(now.0);
        let has_failed = progress.failed.is_some() && !is_planted(Mutant::FailureUnnoticed);
        self.shared.turn.activity.has_news = has_failed || progress.completed > 0;
        (self.splits).hear_other_cores(&mut self.shared, &mut self.io.transport, own_clock.wall());
        self.durable(now);
        let began = now;
        let (now, busy) = self.receive(began, clock);
        if !self.clients.reports.is_empty() {
            self.report_once(now, clock);
        }
        if !self.shared.turn.activity.has_news
            && let Some(next) = self.rest(began, now, busy, clock)
        {
            return next;
        }
        self.shared.turn.activity.was_done = false;
        self.shared.metrics.slow.has_received(clock);
        let context = &mut self.shared.context(&mut self.io);
        self.background.log_space.look_at_damage(context, now);
        self.time_passed(now, clock);
        // The clocks may just have been compared.
        let clock = &self.shared.cluster.time.clock(own_clock, now);
        let has_room = self.shared.turn.has_room_for_pulses();
        let (shared, io, background) = (&mut self.shared, &mut self.io, &mut self.background);
        decide_all(shared, io, background, &mut self.shutdown, clock);
        (shared.turn).pulse(&mut shared.groups, &shared.cluster.time, has_room, clock);
        let prefetches = background.prefetch(shared, io, has_room, clock);
        shared.metrics.slow.has_done(Activity::Decide, clock);
        persist(&mut shared.groups, &mut shared.turn, &mut io.wal, now);
        (self.replication).send(shared, io, background, &mut self.sites, now);
        // Flush now, so that the peers work while this core applies entries.
        io.transport.flush();
        (shared.turn.preparation).offer(now, |work| io.archive.offer_at_leisure(work));
        shared.metrics.slow.has_done(Activity::Persist, clock);
        let transport = &mut io.transport;
        let left = apply_all(shared, transport, background, &mut self.clients, clock);
        self.clients.reads.meet_demands(shared, transport, now);
        shared.metrics.slow.has_done(Activity::Apply, clock);
        let Some(reads) = self.reply(began, clock) else {
            return NextTurn::Stop;
        };
        self.shared.metrics.slow.has_done(Activity::Reply, clock);
        let wants = self.maintain(now, busy || left, clock);
        let SharedState { turn, metrics, .. } = &mut self.shared;
        metrics.slow.has_done(Activity::Maintain, clock);
        if has_failed || turn.storage == Persisted::Failed {
            turn.notices.tell(Notice::LogFailed);
            return NextTurn::Stop;
        }
        let left = left
            || !turn.outbound.is_empty()
            || !turn.ready.is_empty()
            || !self.clients.reports.is_empty();
        if busy || left {
            metrics.watch.record(Stage::Turn, clock.now().since(began));
        }
        match wants.and(reads).and(prefetches) {
            NextRun::Wait(later) if !left => self.wait(later, clock),
            _ => NextTurn::Again,
        }
    }

    /// Ends a turn that has left no work. `later` is the deadline of the background services.
    fn wait(&mut self, later: Option<Time>, clock: &impl Clock) -> NextTurn {
        self.shared.turn.activity.was_done = self.shared.turn.storage == Persisted::All
            && self.replication.catch_up.is_idle()
            && self.background.log_space.repairs.is_empty()
            && self.shared.cluster.peers.iter().all(Peer::is_clear);
        let wake = self.shared.turn.next_deadline(clock);
        NextTurn::Wait(Some(later.map_or(wake, |later| later.min(wake))))
    }

    /// Sends the turn's replies first. Then sends the commit updates that are due and runs the queued reads, so that
    /// these delay no reply. Returns `None` if the node must stop.
    fn reply(&mut self, began: Time, clock: &impl Clock) -> Option<NextRun> {
        let (shared, io, clients) = (&mut self.shared, &mut self.io, &mut self.clients);
        send_replies(&mut shared.turn, io)?;
        replication::send_due_commit_updates(shared, &mut io.transport, clock);
        if clients.reads.is_idle() {
            return Some(NextRun::Wait(None));
        }
        let wants = clients.read(shared, io, &mut self.background, began, clock);
        measuring::have_read(shared, &io.transport, &mut clients.reads.slices);
        send_replies(&mut shared.turn, io)?;
        Some(wants)
    }

    /// Ends a turn early if it has received only heartbeats, and returns the time to wait until.
    /// Returns `None` if work is left or a deadline has already passed.
    fn rest(&mut self, began: Time, now: Time, busy: bool, clock: &impl Clock) -> Option<NextTurn> {
        let (turn, reads) = (&mut self.shared.turn, &self.clients.reads);
        if !(turn.is_clear() && reads.is_idle() && self.background.is_idle(turn, &self.io)) {
            return None;
        }
        let wake = turn.next_deadline(clock);
        if wake <= now || turn.has_due_commit_updates(now) {
            return None;
        }
        if self.io.wal.scrubs() {
            // The log's background scrub must continue while the core is idle.
            self.io.wal.submit(now.0);
        }
        if busy {
            let spent = clock.now().since(began);
            self.shared.metrics.watch.record(Stage::Turn, spent);
        }
        Some(NextTurn::Wait(Some(wake)))
    }

    /// Starts fetching the snapshots that Raft has requested, and does this turn's background work.
    fn maintain(&mut self, began: Time, is_busy: bool, clock: &impl Clock) -> NextRun {
        let (shared, io, background) = (&mut self.shared, &mut self.io, &mut self.background);
        for (slot, install) in shared.turn.installs.drain(..) {
            background.snapshots.fetches.want(slot, install, began);
        }
        let (context, reads) = (&mut shared.context(io), &mut self.clients.reads);
        let wants = background.run(context, reads, began, is_busy, &|| clock.now());
        let (old, positions) = (&background.snapshots.old, &mut self.disk_loss.positions);
        if wants.is_some() && old.is_lacking {
            positions.report_lacking(shared, &mut io.as_dyn(), old);
        }
        io.transport.flush();
        wants.unwrap_or(NextRun::Wait(None))
    }

    /// Informs the groups about their log writes that have become durable.
    fn durable(&mut self, now: Time) {
        let watermark = self.io.wal.durable();
        while let Some(written) = self.shared.turn.write_queue.durable(watermark) {
            let replica = &mut self.shared.groups[written.slot];
            replica.written(written.last, written.cuts);
            replica.stamp_durable(written.last, now);
            if replica.raft.role() != Role::Leader {
                let watch = &mut self.shared.metrics.watch;
                watch.record(Stage::FollowerPersist, now.since(written.at));
            }
            apply::trim(replica, self.shared.setup.window_bytes);
            if written.seq != UNASKED {
                replica.raft.persisted(written.seq, now);
            }
            // Record the write in the watermarks file beside the log before it is acknowledged.
            replica.mark(written.slot, &mut self.io.wal);
            decide::carry(replica, written.slot, &mut self.shared.turn, now);
        }
        while let Some((slot, base)) = self.shared.turn.write_queue.noted(watermark) {
            self.shared.groups[slot].mark(slot, &mut self.io.wal);
            let context = &mut self.shared.context(&mut self.io);
            (self.background.snapshots).base_recorded(context, slot, base, now);
        }
        self.io.wal.settle_marks();
        let Metrics { watch, health, .. } = &mut self.shared.metrics;
        self.io.wal.take_write_latencies(&mut |nanos| {
            watch.record(Stage::LogWrite, nanos);
            health.wrote(nanos);
        });
    }
}

/// Proposes the waiting writes of each group, and starts the confirmation of waiting reads.
///
/// Nothing is proposed while the log cannot take more, so the waiting requests accumulate into
/// one larger write (group commit). They are refused if the log is full and no free space is
/// expected.
fn decide_all(
    shared: &mut SharedState,
    io: &Io<impl Device, impl Transport>,
    background: &Background,
    shutdown: &mut Shutdown,
    clock: &impl Clock,
) {
    let (groups, turn) = (&mut shared.groups, &mut shared.turn);
    if turn.deciding.is_empty() {
        return;
    }
    let (now, wall) = (clock.now(), clock.wall());
    let archived_log = &background.archived_log;
    let is_shut = turn.storage == Persisted::Full || archived_log.is_cut_off(io, &shared.setup);
    let expects_space = archived_log.expects_space(&shared.metrics.space, now);
    let is_full = is_shut && !expects_space;
    let room = turn.write_queue.is_clear() && !is_shut;
    let snapshot_bytes = turn.write_queue.snapshot_bytes;
    let slots = std::mem::take(&mut turn.deciding);
    let mut proposed_at = now;
    for (at, &slot) in slots.iter().enumerate() {
        look_ahead(groups, &slots[at + 1..]);
        shutdown.refuse_late_writes(groups, turn, slot);
        let replica = &mut groups[slot];
        // Only a leader refuses requests for a full log. A follower redirects the client to the
        // leader.
        let leads = replica.raft.role() == Role::Leader;
        if is_full && leads {
            turn.waiting.forget(&replica.waiting);
            decide::refuse(replica, &mut turn.replies, Status::StorageFull);
        }
        if !replica.waiting_reads.is_empty() {
            decide::confirm_reads(replica, slot, turn, now);
        }
        let is_crowded = snapshot_bytes > 0 && replica.is_crowded(snapshot_bytes);
        // Memory is freed only by writing state to chapter files, so waiting is futile if those writes
        // make no progress.
        let is_stuck = is_crowded && !expects_space;
        let may_lack_split = turn.awaits_other_cores || replica.has_write_awaiting_split();
        if leads && (is_stuck || may_lack_split || !shared.cluster.time.may_stamp(replica)) {
            turn.waiting.forget(&replica.waiting);
            decide::refuse(replica, &mut turn.replies, Status::Busy);
        }
        if !replica.waiting.is_empty() && leads && (!room || is_crowded) {
            turn.deciding.push(slot);
            continue;
        }
        replica.is_asking = false;
        if !replica.waiting.is_empty() {
            turn.waiting.forget(&replica.waiting);
            let time = replica.entry_time(now, wall);
            if leads && replica.machine.hooks().schedule.lacks_timestamps(time) {
                decide::refuse(replica, &mut turn.replies, Status::Busy);
                continue;
            }
            decide::propose(replica, slot, turn, now, time);
            (shared.metrics.acknowledgements).proposed(slot, &replica.raft, now);
            let began = std::mem::replace(&mut proposed_at, clock.now());
            replica.request_ns += proposed_at.since(began);
        }
    }
}

/// Applies committed entries within the turn's budget. Returns true if more are left.
fn apply_all(
    shared: &mut SharedState,
    transport: &impl Transport,
    background: &mut Background,
    clients: &mut Clients,
    clock: &impl Clock,
) -> bool {
    if shared.turn.ready.is_empty() {
        return false;
    }
    let mut budget = Budget::default();
    let (mut left, mut served) = (false, 0);
    let ready = std::mem::take(&mut shared.turn.ready);
    for slot in ready {
        let replica = &mut shared.groups[slot];
        let (before, is_served) = (replica.applied, !budget.is_spent());
        let began = clock.now();
        replica.is_ready = apply::apply_entries(
            replica,
            &mut shared.turn.replies,
            &mut budget,
            &mut shared.turn.scratch,
            &mut shared.turn.preparation,
            clock,
        );
        let now = clock.now();
        replica.apply_ns += now.since(began);
        for read in apply::take_reads(replica) {
            clients.reads.queue(shared, transport, slot, read, now);
        }
        let replica = &mut shared.groups[slot];
        shared.metrics.counts.applied += replica.applied.0 - before.0;
        if let Some(notice) = replica.look_at_tables(now) {
            shared.turn.notices.tell(notice);
        }
        let due = replica.machine.hooks().schedule.due();
        let due = due.map(|(at, _)| replica.on_wall(at, now, clock.wall()));
        shared.turn.pulses.set(slot, due);
        if std::mem::take(&mut replica.files.has_receipt) {
            background.archived_log.sealing.counts.receipts += 1;
            background.archived_log.offloading.look_again = true;
            shared.turn.look_at_log = true;
        }
        background.archived_log.offloading.applied(slot, replica);
        background.snapshots.maintenance.serve_heir(slot, replica);
        if replica.is_ready {
            shared.turn.ready.push(slot);
            left = true;
        }
        if is_served {
            served = shared.turn.ready.len();
        }
        if shared.turn.write_queue.snapshot_bytes > 0 && replica.machine.due_chapter().is_some() {
            (background.snapshots.maintenance).want_chapter(slot, replica);
        }
        apply::trim(replica, shared.setup.window_bytes);
        decide::carry(replica, slot, &mut shared.turn, now);
    }
    // The groups that the budget did not reach go first in the next turn, so that a busy group
    // cannot starve them.
    shared.turn.ready.rotate_left(served);
    left
}

fn send_replies(turn: &mut Turn, io: &mut Io<impl Device, impl Transport>) -> Option<()> {
    if io.archive.has_lost() || turn.replies.damaged.is_some() {
        // Send no replies, because they may depend on bytes that are lost or damaged.
        return None;
    }
    turn.replies.send(&mut io.transport);
    io.transport.flush();
    Some(())
}

/// Prefetches the Raft state of the next groups in the queue into the processor's cache.
fn look_ahead(groups: &Groups, following: &[u32]) {
    let replica = |at: usize| following.get(at).map(|&slot| &groups[slot]);
    if let Some(third) = replica(2) {
        third.raft.prefetch();
    }
    if let Some(second) = replica(1) {
        second.raft.prefetch_leader_state();
    }
    if let Some(next) = replica(0) {
        next.raft.prefetch_peers();
    }
}

/// Writes the groups' entries and hard states to the log, and submits the log's writes.
fn persist<D: Device>(groups: &mut Groups, turn: &mut Turn, wal: &mut Wal<D>, now: Time) {
    turn.storage = turn.write_queue.write(wal, &mut groups.replicas, now);
    wal.submit(now.0);
}
