//! Prefetches rows of old history (past transfers that are not kept in memory), and wakes the
//! prefetches and the reads that wait for its pages.

use machine::ids::Time;
use net::transport::Transport;
use wal::device::Device;

use crate::clock::Clock;
use crate::context::{Context, Interfaces, NextRun};
use crate::io::Io;
use crate::shard::background::Background;
use crate::shard::reads::queues::Reads;
use crate::shard::shared_state::SharedState;
use crate::turn::prefetch;

impl Background {
    /// Continues the writes that wait for old history. It does so only in groups that have proposed all their other
    /// writes.
    #[inline]
    pub(crate) fn prefetch(
        &mut self,
        shared: &mut SharedState,
        io: &Io<impl Device, impl Transport>,
        has_room: bool,
        clock: &impl Clock,
    ) -> NextRun {
        let (setup, turn) = (&shared.setup, &mut shared.turn);
        let mut wants = NextRun::Wait(None);
        if turn.prefetching.is_empty() || !has_room || self.archived_log.is_cut_off(io, setup) {
            return wants;
        }
        for slot in std::mem::take(&mut turn.prefetching) {
            let replica = &mut shared.groups[slot];
            if !replica.waiting.is_empty() || !shared.cluster.time.may_stamp(replica) {
                turn.prefetching.insert(slot);
                continue;
            }
            let (now, time) = (clock.now(), replica.entry_time(clock.now(), clock.wall()));
            let needs = prefetch::advance(replica, slot, turn, now, time);
            if needs.pages {
                self.snapshots.old.due.insert(slot);
            }
            if needs.turn && !replica.prefetches.is_empty() {
                turn.prefetching.insert(slot);
                wants = NextRun::Again;
            }
        }
        wants
    }

    /// Carries out the state machines' file operations on old history, and resumes the reads and
    /// prefetches that waited for them.
    pub(super) fn tend_old_history(
        &mut self,
        context: &mut Context<'_, impl Interfaces>,
        reads: &mut Reads,
        now: Time,
    ) -> NextRun {
        let prefetching = context.turn.prefetching.len();
        if !(self.snapshots.old).advance(context, &mut self.archived_log.offloading, now) {
            return NextRun::Wait(None);
        }
        let has_reads = reads.unblock(&context.groups.replicas);
        match has_reads || context.turn.prefetching.len() > prefetching {
            true => NextRun::Again,
            false => NextRun::Wait(None),
        }
    }
}
