//! Lists the groups of a core with unfinished transactions, which a process outside of the core has to end.
//!
//! A request with the operation [`UNFINISHED`], to any group of the core, without a body. The answer is a list of u64, the groups.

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
        now: Time,
    ) {
        let replicas = &self.groups.replicas;
        let unfinished = replicas.iter().filter(|one| one.machine.is_unfinished());
        let body = unfinished
            .flat_map(|one| one.group.0.to_le_bytes())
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
