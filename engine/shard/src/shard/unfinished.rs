//! Lists the groups of a core with unfinished transactions, which a process outside of the core has to end.
//!
//! A request with the operation [`UNFINISHED`], to any group of the core, without a body. The answer has two u64 for each group: its
//! number, and its present time. That is the time of its timestamps, which this node's clock need not show.

use net::request::RequestHead;
use net::transport::{ConnectionId, Transport};
use raft::ids::Time;
use raft::state_machine::StateMachine;
use wal::Device;

use crate::group::replica::Stamps;
use crate::shard::Shard;
use crate::turn::reply::Position;

/// The operation.
pub const UNFINISHED: u8 = 254;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    pub(crate) fn asked_for_unfinished(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        slot: u32,
        (now, wall): (Time, u64),
    ) {
        let replicas = &mut self.groups.replicas;
        let body = replicas
            .iter_mut()
            .filter(|one| one.machine.is_unfinished())
            .flat_map(|one| [one.group.0, one.entry_time(now, wall)])
            .flat_map(u64::to_le_bytes)
            .collect();
        let asked = &replicas[slot as usize];
        let position = Position {
            index: asked.applied,
            term: asked.raft.term(),
            leader: asked.raft.leader(),
        };
        let stamps = Stamps::without_entry(now, now);
        (self.turn.replies).answer(connection, head, position, body, stamps);
    }
}
