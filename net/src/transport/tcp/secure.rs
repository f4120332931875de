//! TLS for the TCP transport: it runs the handshakes, limits their rate, and falls back to plain
//! connections where allowed.
//!
//! - No bytes pass between the endpoint and the other side until the TLS handshake is complete.
//! - A handshake takes about a tenth of a millisecond of processor time, so each poll advances only
//!   a few.
//! - A client that has sent `close_notify` keeps its connection until its requests are answered.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::Shutdown;

use mio::net::TcpStream;

use super::{TcpTransport, list, socket_of};
use crate::tls::credentials::Protocol;
use crate::tls::fault::Fault;
use crate::tls::pass::{Allows, Pass};
use crate::tls::stream::{Reception, Wire};
use crate::transport::ConnectionId;

/// The maximum number of TLS handshakes that one poll advances.
const HANDSHAKES_PER_POLL: usize = 4;

/// The TLS settings and handshake state of a transport.
#[derive(Debug)]
pub(super) struct Security {
    reception: Reception,
    allows: Allows,
    /// The peers that answered without TLS, and that the next attempt dials without TLS. The set stays empty unless
    /// plain connections are allowed.
    plain_next: BTreeSet<u32>,
    /// The number of handshakes that the current poll has advanced.
    handshakes: usize,
    /// The value of `Credentials::trust_state` when all connections were last checked.
    trust_state: (u64, u64),
    /// The clients that have sent `close_notify` and wait for replies, with the time of that alert.
    half_closed: Vec<(ConnectionId, u64)>,
}

impl TcpTransport {
    /// Enables TLS for all later connections. `allows` decides which operations the holder of a
    /// certificate may request.
    #[must_use]
    pub fn secured(mut self, reception: Reception, allows: Allows) -> TcpTransport {
        self.security = Some(Security {
            reception,
            allows,
            plain_next: BTreeSet::new(),
            handshakes: 0,
            trust_state: (0, 0),
            half_closed: Vec::new(),
        });
        self
    }

    pub(super) fn accepted(&self, stream: TcpStream, may_be_plain: bool) -> Wire<TcpStream> {
        let reception = self.security.as_ref().map(|security| Reception {
            takes_plain: security.reception.takes_plain && may_be_plain,
            ..security.reception.clone()
        });
        Wire::accepted(stream, reception.as_ref(), Protocol::Quorate)
    }

    pub(super) fn dialled(
        &mut self,
        id: ConnectionId,
        stream: TcpStream,
    ) -> Result<Wire<TcpStream>, Fault> {
        let node = self.endpoint.dialled(id);
        let Some(security) = &mut self.security else {
            return Ok(Wire::plain(stream));
        };
        if node.is_some_and(|node| security.plain_next.remove(&node)) {
            return Ok(Wire::plain_among_secured(
                stream,
                &security.reception.credentials,
            ));
        }
        Wire::dialled(stream, &security.reception.credentials, Protocol::Quorate)
    }

    /// Resets the count of handshakes at the start of a poll. For each connection whose certificate is
    /// no longer trusted, it schedules a read, which will fail.
    pub(super) fn begin_secured_poll(&mut self) {
        let Some(security) = &mut self.security else {
            return;
        };
        security.handshakes = 0;
        let state = security.reception.credentials.trust_state();
        if std::mem::replace(&mut security.trust_state, state) != state {
            for socket in self.sockets.iter_mut().flatten() {
                if socket.wire.is_distrusted() {
                    list(socket, &mut self.readable);
                }
            }
        }
    }

    /// Handles the end of a connection's incoming stream.
    pub(super) fn read_to_end(&mut self, id: ConnectionId, now: u64) {
        if let Some(security) = &mut self.security
            && self.endpoint.owes_replies(id)
            && socket_of(&mut self.sockets, id).is_some_and(|socket| socket.wire.is_heard())
        {
            if security.half_closed.iter().all(|(known, _)| *known != id) {
                security.half_closed.push((id, now));
            }
            return self.endpoint.rest(id);
        }
        self.lose(id, now);
    }

    /// Closes the half-closed connections that have all their replies or have waited too long.
    pub(super) fn close_answered(&mut self, now: u64) {
        let Some(security) = &mut self.security else {
            return;
        };
        let endpoint = &self.endpoint;
        let timeout = endpoint.context().limits.stall_timeout_ns;
        let is_over = |(id, since): &mut (ConnectionId, u64)| {
            !endpoint.owes_replies(*id) || now.saturating_sub(*since) >= timeout
        };
        let over: Vec<_> = security.half_closed.extract_if(.., is_over).collect();
        for (id, _) in over {
            self.lose(id, now);
        }
    }

    /// Closes a connection's write side, and first sends `close_notify` if the connection uses TLS.
    pub(super) fn finish(&mut self, id: ConnectionId, now: u64) {
        let Some(socket) = socket_of(&mut self.sockets, id) else {
            return;
        };
        let finished = socket.wire.finish();
        socket.is_finishing =
            matches!(&finished, Err(error) if error.kind() == ErrorKind::WouldBlock);
        if !socket.is_finishing && socket.wire.socket().shutdown(Shutdown::Write).is_err() {
            self.lose(id, now);
        }
    }

    /// Continues a handshake; returns true when it is done and the connection is open.
    pub(super) fn greet(&mut self, id: ConnectionId, now: u64) -> bool {
        let (Some(socket), Some(security)) = (socket_of(&mut self.sockets, id), &mut self.security)
        else {
            return false;
        };
        if security.handshakes >= HANDSHAKES_PER_POLL {
            list(socket, &mut self.readable);
            return false;
        }
        let was_silent = socket.wire.is_silent();
        let greeted = socket.wire.greet();
        // A connection that has sent nothing yet costs no time, so it does not count towards the
        // limit.
        security.handshakes += usize::from(!was_silent || !socket.wire.is_silent());
        match greeted {
            Ok(()) => {
                if let Some(holder) = socket.wire.holder() {
                    let allows = security.allows;
                    self.endpoint.certified(id, Pass { holder, allows });
                }
                self.write(id, now);
                socket_of(&mut self.sockets, id).is_some()
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => false,
            Err(error) => {
                self.broken(id, &error, now);
                false
            }
        }
    }

    /// Ends a connection whose stream has failed. The error can be a TLS failure even after the
    /// handshake, because a TLS 1.3 client learns only then that its certificate was refused.
    pub(super) fn broken(&mut self, id: ConnectionId, error: &io::Error, now: u64) {
        match Fault::of(error) {
            Some(fault) => self.insecure(id, fault, now),
            None => self.lose(id, now),
        }
    }

    fn insecure(&mut self, id: ConnectionId, fault: Fault, now: u64) {
        if let (Fault::NotTls, Some(node), Some(security)) =
            (fault, self.endpoint.dialled(id), &mut self.security)
            && security.reception.takes_plain
        {
            security.plain_next.insert(node);
            return self.lose(id, now);
        }
        self.endpoint.insecure(id, fault, now);
    }
}
