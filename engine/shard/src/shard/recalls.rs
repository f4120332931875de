//! The shard's part in old history: it gives recalls their place in a turn, and wakes the recalls
//! and the reads that wait for pages.

use net::transport::Transport;
use raft::ids::Time;
use raft::state_machine::StateMachine;
use wal::device::Device;

use crate::clock::Clock;
use crate::context::Wants;
use crate::shard::Shard;
use crate::turn::recall;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Limits the bytes of old history that this node keeps on its disk once the object store has
    /// them. Each group of the cluster gets an equal share.
    pub fn limit_old_history(&mut self, bytes: Option<u64>) {
        self.snapshots.old.disk_bytes_max = bytes;
    }

    /// Runs the recall stage of the groups that have proposed all their other writes.
    #[inline]
    pub(super) fn recall(&mut self, has_room: bool, clock: &impl Clock) -> Wants {
        let mut wants = Wants::Wait(None);
        if self.turn.recalling.is_empty() || !has_room || self.is_cut_off() {
            return wants;
        }
        for slot in std::mem::take(&mut self.turn.recalling) {
            let replica = &mut self.groups.replicas[slot as usize];
            if !replica.waiting.is_empty() {
                self.turn.recalling.insert(slot);
                continue;
            }
            let times = (clock.now(), replica.entry_time(clock.now(), clock.wall()));
            let needs = recall::advance(replica, slot, &mut self.turn, times);
            if needs.pages {
                self.snapshots.old.due.insert(slot);
            }
            if needs.turn && !replica.recalls.is_empty() {
                self.turn.recalling.insert(slot);
                wants = Wants::Again;
            }
        }
        wants
    }

    /// Carries out the state machines' orders, and lets whatever has waited for them continue.
    pub(super) fn tend_old_history(&mut self, now: Time) -> Wants {
        let (mut context, snapshots, history, _) = self.lend();
        let recalling = context.turn.recalling.len();
        if !snapshots
            .old
            .advance(&mut context, &mut history.offloading, now)
        {
            return Wants::Wait(None);
        }
        let has_reads = self.reads.unblock(&self.groups.replicas);
        match has_reads || self.turn.recalling.len() > recalling {
            true => Wants::Again,
            false => Wants::Wait(None),
        }
    }
}
