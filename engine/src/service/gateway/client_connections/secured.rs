//! Closes the TLS connections that must end although their sockets report no event.

use super::ClientConnections;
use crate::service::coordinator::ClientConnectionId;

impl ClientConnections {
    /// Closes the connections whose certificate is no longer trusted, and those that have sent
    /// `close_notify` and have all their replies or are gone. `is_served` returns whether a request
    /// of a connection is under way.
    pub(crate) fn sweep_secured(&mut self, is_served: impl Fn(ClientConnectionId) -> bool) {
        let mut over = Vec::new();
        for connection in self.slots.iter_mut().flatten() {
            let (id, wire) = (connection.id, &mut connection.wire);
            let awaits_replies = || connection.unsent.bytes > 0 || is_served(id);
            let is_done = wire.is_half_closed() && !(awaits_replies() && wire.is_heard());
            if is_done || wire.is_distrusted() {
                over.push(id);
            }
        }
        over.into_iter().for_each(|id| self.close(id));
    }
}
