//! Checks with every heartbeat whether a problem has begun or ended.

use net::transport::Transport;
use raft::ids::Time;
use raft::state_machine::StateMachine;
use wal::Device;

use crate::history::offload::StoreCounts;
use crate::limits;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::notice::Notice;
use crate::shard::Shard;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Reports changes since the last heartbeat.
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
                // The notice would blame the disk. The trouble of the shortage is logged instead.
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
            self.turn.notices.tell(Notice::ConnectionEnded(ended));
        }
        for peer in self.cluster.peers.iter_mut() {
            if let Some(notice) = peer.change(self.setup.election_timeout, now) {
                self.turn.notices.tell(notice);
            }
        }
    }
}

/// Grows with every successful action of the store.
const fn achieved(counts: &StoreCounts) -> u64 {
    let bytes = counts.uploaded_bytes + counts.downloaded_bytes;
    bytes + counts.chores + counts.swept_objects
}
