//! Checks with every heartbeat whether a problem has begun or ended.

use net::transport::Transport;
use raft::ids::Time;
use raft::state_machine::StateMachine;
use wal::Device;

use crate::group::replica::Replica;
use crate::history::offload::StoreCounts;
use crate::limits;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::notice::Notice;
use crate::mutants::{Mutant, is_planted};
use crate::shard::Shard;

/// The number of replicas that one heartbeat checks for stalls.
const STALL_CHECKS_MAX: usize = 256;
/// The minimum time without progress after which a stall is reported, in nanoseconds. Three
/// election timeouts are used if they take longer.
const STALL_NS_MIN: u64 = 3_000_000_000;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Checks the log's space, the disk, the object store and the peers, and reports the changes
    /// since the last heartbeat as notices.
    pub(crate) fn look_at_condition(&mut self, is_full: bool, now: Time) {
        let room = match (self.is_cut_off(), is_full) {
            (true, _) => SpaceLeft::HeldUp,
            (false, true) => SpaceLeft::Full,
            (false, false) => SpaceLeft::Enough,
        };
        if room != self.metrics.condition.room {
            (
                self.metrics.condition.room,
                self.metrics.condition.room_since,
            ) = (room, now);
            match room {
                SpaceLeft::Enough => self.turn.notices.tell(Notice::LogHasRoom),
                // The process lacks a resource, which is reported as its own trouble. The notice
                // would wrongly blame the disk.
                SpaceLeft::Full if self.shortage().is_some() => {}
                SpaceLeft::Full => self.turn.notices.tell(Notice::LogFull),
                SpaceLeft::HeldUp => self.turn.notices.tell(Notice::StoreHoldsUp),
            }
        }
        let (appended, durable) = (self.io.wal.appended(), self.io.wal.durable());
        if let Some(notice) = self.metrics.condition.disk(appended, durable, now) {
            self.turn.notices.tell(notice);
        }
        if now.since(self.metrics.condition.store.looked_at) >= limits::TEND_NS
            && let Some(store) = self.history.offloading.store()
        {
            let error_at = store.trouble().map_or(0, |(second, _)| second);
            let health = &mut self.metrics.condition.store;
            if let Some(notice) = health.look(error_at, achieved(&store.counts()), now) {
                self.turn.notices.tell(notice);
            }
        }
        while let Some(ended) = self.io.transport.next_ended() {
            self.admission.connection_ended(&ended, now);
            self.turn.notices.tell(Notice::ConnectionEnded(ended));
        }
        self.check_admission(now);
        self.check_stalls(now);
        for peer in self.cluster.peers.iter_mut() {
            if let Some(notice) = peer.change(self.setup.election_timeout, now) {
                self.turn.notices.tell(notice);
            }
        }
    }

    /// Checks the next batch of replicas for stalls.
    fn check_stalls(&mut self, now: Time) {
        let (replicas, condition) = (&mut self.groups.replicas, &mut self.metrics.condition);
        let from = condition.stall_cursor;
        let end = replicas.len().min(from + STALL_CHECKS_MAX);
        condition.stall_cursor = if end == replicas.len() { 0 } else { end };
        for replica in &mut replicas[from..end] {
            let can_write = match replica.raft.leader() {
                None => false,
                Some(leader) if leader == self.setup.node => condition.room == SpaceLeft::Enough,
                Some(leader) => {
                    (self.cluster.peers.get(leader)).is_some_and(|peer| peer.alive && !peer.is_full)
                }
            };
            let has_work = replica.raft.last_index() > replica.applied
                || !replica.waiting.is_empty()
                || !replica.recalls.is_empty();
            (replica.stall).check(replica.applied, has_work, can_write, now);
        }
    }

    /// Returns since when a replica has made no progress, if an election cannot explain that.
    pub(crate) fn stalled_since(&self, replica: &Replica<M>, now: Time) -> Option<Time> {
        let limit = STALL_NS_MIN.max(3 * self.setup.election_timeout);
        (replica.stall.since(replica.applied, limit, now))
            .filter(|_| !is_planted(Mutant::StallUnnoticed))
    }
}

/// Returns a number that grows with every successful operation of the object store.
const fn achieved(counts: &StoreCounts) -> u64 {
    let bytes = counts.uploaded_bytes + counts.downloaded_bytes;
    bytes + counts.chores + counts.swept_objects
}
