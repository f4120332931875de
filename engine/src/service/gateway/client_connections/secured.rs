//! Closes the TLS connections that must end although their sockets report no event.

use super::ClientConnections;
use crate::service::coordinator::ClientConnectionId;

impl ClientConnections {
    /// Closes the connections whose certificate is no longer trusted, and finished half-closed connections.
    ///
    /// A connection is half-closed after the client's `close_notify`. It is finished when all its replies are sent or
    /// the client is gone. `is_served` returns whether a connection has a request in flight.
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
