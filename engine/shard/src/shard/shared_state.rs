//! The state that the components of a shard share. None of it does I/O.

use machine::ids::{GroupId, Time};
use net::transport::{ConnectionId, Transport};
use raft::raft::Raft;
use wal::Device;

use crate::context::Context;
use crate::group::Groups;
use crate::io::Io;
use crate::metrics::Metrics;
use crate::peers::cluster::Cluster;
use crate::setup::Setup;
use crate::turn::{Turn, decide};

/// The parts of one shard that most of its components read or change.
pub(crate) struct SharedState {
    pub(crate) setup: Setup,
    pub(crate) groups: Groups,
    pub(crate) cluster: Cluster,
    pub(crate) turn: Turn,
    pub(crate) metrics: Metrics,
}

impl SharedState {
    /// Lends these parts and the I/O interfaces to a background service.
    pub(crate) fn context<'a, D: Device, T: Transport>(
        &'a mut self,
        io: &'a mut Io<D, T>,
    ) -> Context<'a, (D, T)> {
        Context {
            setup: &self.setup,
            io,
            groups: &mut self.groups,
            cluster: &mut self.cluster,
            turn: &mut self.turn,
            metrics: &mut self.metrics,
        }
    }

    /// Calls a method of the group's Raft instance and carries out its effects. Returns `None` if
    /// this core does not have the group.
    pub(super) fn command<R>(
        &mut self,
        group: GroupId,
        now: Time,
        call: impl FnOnce(&mut Raft) -> R,
    ) -> Option<R> {
        let slot = *self.groups.slots.get(&group)?;
        let replica = &mut self.groups[slot];
        let answer = call(&mut replica.raft);
        decide::carry(replica, slot, &mut self.turn, now);
        Some(answer)
    }

    /// Closes a connection that sent an invalid frame, because its later frames cannot be trusted
    /// either.
    pub(super) fn malformed(&mut self, transport: &mut dyn Transport, connection: ConnectionId) {
        self.metrics.counts.malformed += 1;
        self.turn.activity.has_news = true;
        transport.close(connection);
    }
}
