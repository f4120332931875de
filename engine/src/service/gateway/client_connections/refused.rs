//! Handles refused connections: sends the reason to the other end if possible, and logs it.

use std::io::{Read, Write};

use mio::net::TcpStream;
use net::refusal::Refusal;
use net::tls::fault::Fault;
use net::tls::name::Holder;
use net::tls::stream::Wire;

use super::ClientConnections;
use crate::service::coordinator::ClientConnectionId;
use node::network::local_users::Stranger;
use node::telemetry::notices::Severity;

/// Returns a fault if the connection has a certificate that is not a client's. Only clients may use
/// this port, because it can move money.
pub(super) fn no_client(wire: &Wire<TcpStream>) -> Option<Fault> {
    match wire.holder()? {
        Holder::Client(_) => None,
        other => Some(Fault::WrongPort(other)),
    }
}

/// Explains why a connection without a certificate is refused.
pub(super) fn of_stranger(stranger: Stranger) -> String {
    format!("refused: {stranger}; --tigerbeetle-users names the users that need no certificate")
}

impl ClientConnections {
    /// Logs why a client was refused. Lines of the same `kind` share one rate limit.
    pub(crate) fn remark(&self, id: ClientConnectionId, kind: &'static str, what: &str) {
        let connection = self.slots[id.place as usize].as_ref();
        let connection = connection.filter(|connection| connection.id.turn == id.turn);
        let address = connection.and_then(|connection| connection.wire.socket().peer_addr().ok());
        let text = match address {
            Some(address) => format!("client at {address}: {what}"),
            None => format!("a client: {what}"),
        };
        self.counters.say(Severity::Warning, kind, 0, text);
    }

    /// Refuses a connection from a native Quorate client or node that should have used a core's
    /// port.
    pub(super) fn misdirected(&mut self, id: ClientConnectionId) {
        self.remark(
            id,
            "client misdirected",
            "it speaks Quorate's own protocol, and this port serves TigerBeetle's clients; give it the address of the node",
        );
        if let Some(connection) = self.get(id) {
            // These few bytes fit into a new socket's buffer. If the write fails, the client merely
            // misses the reason.
            let _ = connection.wire.write(&Refusal::WrongPort.to_bytes(0));
        }
        self.close_malformed(id);
    }

    /// Logs and closes a connection whose TLS handshake failed or whose certificate is not a
    /// client's.
    pub(super) fn insecure(&mut self, id: ClientConnectionId, fault: Fault) {
        let stranger = self.get(id).and_then(|connection| connection.stranger);
        // Omit the advice about local users if the client is on another machine.
        let why = match stranger.filter(|stranger| *stranger != Stranger::Unknown) {
            Some(stranger) if matches!(fault, Fault::PlainRefused) => of_stranger(stranger),
            _ => format!("refused: {fault}"),
        };
        self.remark(id, "client refused", &why);
        if let Some(connection) = self.get(id) {
            connection.wire.deny();
            // Drain the socket first. Closing with unread data would reset the connection before
            // the client reads the TLS alert.
            let mut rest = [0; 4096];
            while matches!(connection.wire.socket_mut().read(&mut rest), Ok(1..)) {}
        }
        self.close(id);
    }
}
