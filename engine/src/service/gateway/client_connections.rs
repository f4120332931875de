//! The gateway's client connections, with their reading, writing and per-client limits.
//!
//! - A client loses its connection if it sends an invalid message, stalls in the middle of one, or
//!   does not read its replies. Other clients are not affected.
//! - The number of connections is limited. At the limit, a new connection replaces the oldest one that has not sent a
//!   valid message yet. If all have sent one, the client identity (certificate holder, local user or address) with the
//!   most connections loses its longest-idle connection. If the new connection comes from that same identity, the new
//!   connection is closed instead.

mod refused;
mod secured;

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use machine::caller::Caller;
use machine::ids::Time;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use net::frame::{Kind, MAGIC};
use net::pool::Pool;
use net::tigerbeetle::header::BadMessage;
use net::tigerbeetle::reader::{Frame, Reader};
use net::tls::credentials::Protocol;
use net::tls::fault::Fault;
use net::tls::stream::{Reception, Wire};
use net::write_queue::{WriteQueue, write_some};
use rustc_hash::FxHashMap;

use crate::service::coordinator::ClientConnectionId;
use crate::service::gateway::limits;
use crate::service::gateway::origins::{Origin, origin_of, origin_of_name};
use node::config::clock::SystemClock;
use node::network::local_users::Stranger;
use node::telemetry::gateway::Counters;
use node::telemetry::notices::Severity;

#[derive(Debug)]
struct ClientConnection {
    id: ClientConnectionId,
    wire: Wire<TcpStream>,
    reader: Reader,
    unsent: Unsent,
    opened_at: Time,
    /// The time at which bytes were last received.
    received_at: Time,
    /// The time at which the first bytes of the newest message had arrived in the socket.
    arrived_at: Time,
    /// The time at which the partially received message began, if there is one.
    half_since: Option<Time>,
    /// The time since which the socket has accepted no output, if it is blocked.
    stalled_since: Option<Time>,
    proven: bool,
    /// The name in the connection's certificate.
    caller: Option<Caller>,
    /// If the connection's user is not an allowed local user, the reason why. Such a connection needs a certificate.
    stranger: Option<Stranger>,
    /// The kernel may have more to read.
    readable: bool,
}

/// The table of a gateway's client connections.
#[derive(Debug)]
pub(crate) struct ClientConnections {
    slots: Vec<Option<ClientConnection>>,
    turn: u64,
    base: usize,
    /// The pool of receive buffers for large requests. A buffer is reused once its log entry has
    /// been released.
    pool: Pool,
    counters: Arc<Counters>,
    /// The number of open connections.
    open: u64,
    /// The TLS configuration for new connections, or `None` for plain TCP.
    reception: Option<Reception>,
    /// Connections that may be read without another event from the kernel.
    pub ready: VecDeque<ClientConnectionId>,
    /// The closed connections of which the coordinator has not been told yet.
    pub gone: Vec<ClientConnectionId>,
    /// The name in the certificate of the connection that was read last. That connection may have
    /// closed since.
    pub(crate) last_reader: Option<Caller>,
    /// The time at which the first bytes of the most recently read messages arrived.
    pub(crate) last_arrival: Time,
}

impl ClientConnections {
    /// Creates an empty table whose poll tokens begin at `base`.
    #[must_use]
    pub(crate) fn new(base: usize, counters: Arc<Counters>) -> Self {
        Self {
            slots: (0..limits::CLIENT_CONNECTIONS_MAX).map(|_| None).collect(),
            turn: 0,
            base,
            pool: Pool::new(limits::CLIENT_POOL_BYTES),
            counters,
            open: 0,
            reception: None,
            ready: VecDeque::new(),
            gone: Vec::new(),
            last_reader: None,
            last_arrival: Time(0),
        }
    }

    /// Sets the TLS configuration for connections that are accepted later.
    pub(crate) fn secure(&mut self, reception: Reception) {
        self.reception = Some(reception);
    }

    /// Returns true if there are no connections.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.open == 0
    }

    pub(crate) const fn open(&self) -> u64 {
        self.open
    }

    /// Returns the connection that is registered under this poll token.
    #[must_use]
    pub(crate) fn by_token(&self, token: Token) -> Option<ClientConnectionId> {
        let slot = token.0.checked_sub(self.base)?;
        Some(self.slots.get(slot)?.as_ref()?.id)
    }

    /// Adds a new connection. `user` is the result of the check of local users, if that check is enabled. A user who is
    /// not allowed needs a certificate.
    pub(crate) fn admit(
        &mut self,
        mut stream: TcpStream,
        address: IpAddr,
        user: Option<Result<u32, Stranger>>,
        registry: &Registry,
        now: Time,
    ) -> io::Result<()> {
        let origin = match user {
            Some(Ok(user)) => origin_of_name(&user),
            _ => origin_of(address),
        };
        let stranger = user.and_then(Result::err);
        let reception = self.reception.clone().map(|reception| Reception {
            takes_plain: reception.takes_plain && stranger.is_none(),
            ..reception
        });
        if let Some(stranger) = stranger.filter(|_| reception.is_none()) {
            // A health check closes its connection without sending anything.
            if stranger != Stranger::Closed || matches!(stream.peek(&mut [0]), Ok(1..)) {
                let text = format!("client at {address}: {}", refused::of_stranger(stranger));
                (self.counters).say(Severity::Warning, "client refused", 0, text);
            }
            return Ok(());
        }
        let free = self.slots.iter().position(Option::is_none);
        if free.is_none() {
            let most = limits::CLIENT_CONNECTIONS_MAX;
            let text = format!(
                "each thread of the gateway has {most} connections, its limit: a client is disconnected"
            );
            (self.counters).say(Severity::Warning, "client disconnected", 0, text);
        }
        let Some(slot) = free.or_else(|| self.crowd_out(origin)) else {
            self.counters.crowded_out.add(1);
            return Ok(());
        };
        stream.set_nodelay(true)?;
        let token = Token(self.base + slot);
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        self.turn += 1;
        let turn = self.turn;
        self.slots[slot] = Some(ClientConnection {
            id: ClientConnectionId {
                place: slot as u32,
                turn,
                origin,
            },
            wire: Wire::accepted(stream, reception.as_ref(), Protocol::TigerBeetle),
            reader: Reader::new(self.pool.clone()),
            unsent: Unsent::default(),
            opened_at: now,
            received_at: now,
            arrived_at: now,
            half_since: None,
            stalled_since: None,
            proven: false,
            caller: None,
            stranger,
            readable: true,
        });
        self.counters.accepted.add(1);
        self.count();
        Ok(())
    }

    /// Closes a connection to free a slot, and returns the slot's index.
    ///
    /// The victim is the oldest connection that has sent no valid message. If there is none, it is the longest-idle
    /// connection of the client identity with the most connections.
    fn crowd_out(&mut self, newcomer: Origin) -> Option<usize> {
        let strangers = self
            .slots
            .iter()
            .flatten()
            .filter(|connection| !connection.proven);
        let oldest = strangers.min_by_key(|connection| connection.id.turn);
        let leaves = match oldest {
            Some(stranger) => stranger.id,
            None => self.dispensable(newcomer)?,
        };
        self.counters.crowded_out.add(1);
        self.close(leaves);
        Some(leaves.place as usize)
    }

    fn dispensable(&self, newcomer: Origin) -> Option<ClientConnectionId> {
        let mut counts: FxHashMap<Origin, usize> = FxHashMap::default();
        for connection in self.slots.iter().flatten() {
            *counts.entry(connection.id.origin).or_default() += 1;
        }
        let most = *counts.values().max()?;
        if counts.get(&newcomer) == Some(&most) {
            return None;
        }
        let contention = self.slots.iter().flatten();
        let contention = contention.filter(|connection| counts[&connection.id.origin] == most);
        contention
            .min_by_key(|connection| connection.received_at)
            .map(|connection| connection.id)
    }

    fn get(&mut self, id: ClientConnectionId) -> Option<&mut ClientConnection> {
        self.slots[id.place as usize]
            .as_mut()
            .filter(|connection| connection.id.turn == id.turn)
    }

    /// Returns the connection's current id, which a read may have changed.
    ///
    /// The id includes the client identity. After the TLS handshake, that identity changes from the source address to
    /// the certificate's holder.
    pub(crate) fn identified(&self, id: ClientConnectionId) -> ClientConnectionId {
        let open = self.slots[id.place as usize].as_ref().map(|open| &open.id);
        let mut known = open.into_iter().chain(self.gone.iter().rev());
        known
            .find(|known| known.turn == id.turn)
            .map_or(id, |known| *known)
    }

    pub(crate) fn close(&mut self, id: ClientConnectionId) {
        if let Some(id) = self.get(id).map(|connection| connection.id) {
            self.slots[id.place as usize] = None;
            self.gone.push(id);
            self.count();
        }
    }

    /// Closes a connection that violated the protocol.
    pub(crate) fn close_malformed(&mut self, id: ClientConnectionId) {
        self.counters.malformed.add(1);
        self.close(id);
    }

    fn count(&mut self) {
        let here = self.slots.iter().flatten().count();
        self.counters
            .connections
            .set_part(&mut self.open, here as u64);
    }

    /// Handles the kernel's report that the connection is readable or writable.
    pub(crate) fn woken(
        &mut self,
        id: ClientConnectionId,
        readable: bool,
        writable: bool,
        now: Time,
    ) {
        if readable && let Some(connection) = self.get(id) {
            connection.readable = true;
            if !self.ready.contains(&id) {
                self.ready.push_back(id);
            }
        }
        if writable {
            self.write(id, now);
        }
    }

    /// Reads from a connection, up to its quota for one turn, and appends the complete messages to
    /// `frames`.
    pub(crate) fn read(&mut self, id: ClientConnectionId, now: Time, frames: &mut Vec<Frame>) {
        let slot = self.slots[id.place as usize].as_mut();
        let Some(connection) = slot.filter(|connection| connection.id.turn == id.turn) else {
            return;
        };
        let mut taken = 0;
        while connection.readable && taken < limits::READ_PER_TURN {
            match connection.wire.read_waited(connection.reader.space()) {
                // The client has finished sending, but may still wait for replies. `sweep_secured`
                // closes the connection later.
                Ok((0, _)) if connection.wire.is_half_closed() => connection.readable = false,
                Ok((0, _)) => return self.close(id),
                Ok((count, waited_ns)) => {
                    if let Some(stranger) = refused::no_client(&connection.wire) {
                        return self.insecure(id, stranger);
                    }
                    if let Some(holder) = connection.wire.holder().filter(|_| !connection.proven) {
                        connection.id.origin = origin_of_name(&holder);
                        connection.caller = Caller::new(&holder.to_string());
                    }
                    self.last_reader = connection.caller;
                    let began_before = connection
                        .reader
                        .is_midway()
                        .then_some(connection.arrived_at);
                    connection.arrived_at = Time(SystemClock.now().0.saturating_sub(waited_ns));
                    connection.reader.filled(count);
                    connection.received_at = now;
                    taken += count;
                    if connection.is_misdirected() {
                        return self.misdirected(id);
                    }
                    if frames.is_empty() {
                        self.last_arrival = began_before.unwrap_or(connection.arrived_at);
                    }
                    if let Err(error) = connection.take_frames(frames) {
                        let what =
                            format!("it sent no valid message of TigerBeetle's protocol: {error}");
                        self.remark(id, "client malformed", &what);
                        return self.close_malformed(id);
                    }
                    if frames.is_empty() {
                        connection.arrived_at = self.last_arrival;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => connection.readable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    return match Fault::of(&error) {
                        Some(fault) => self.insecure(id, fault),
                        None => self.close(id),
                    };
                }
            }
        }
        connection.half_since = match connection.reader.is_midway() {
            true => connection.half_since.or(Some(now)),
            false => None,
        };
        if connection.readable {
            let id = connection.id;
            self.ready.push_back(id);
        }
    }

    /// Sends a message to a connection.
    pub(crate) fn say(
        &mut self,
        id: ClientConnectionId,
        header: &[u8; 256],
        body: Bytes,
        now: Time,
    ) {
        let Some(connection) = self.get(id) else {
            return;
        };
        connection.unsent.bytes += header.len() + body.len();
        connection
            .unsent
            .pieces
            .push_back(Bytes::copy_from_slice(header));
        if !body.is_empty() {
            connection.unsent.pieces.push_back(body);
        }
        if connection.unsent.bytes > limits::UNREAD_BYTES_MAX {
            self.counters.slow.add(1);
            return self.close(id);
        }
        self.write(id, now);
    }

    fn write(&mut self, id: ClientConnectionId, now: Time) {
        let Some(connection) = self.get(id) else {
            return;
        };
        if connection.write(now).is_err() {
            self.close(id);
        }
    }

    /// Closes the connections that have exceeded a timeout for sending or for reading.
    pub(crate) fn sweep(&mut self, now: Time) {
        let is_over = |since: Option<Time>, most| since.is_some_and(|at| now.since(at) > most);
        let slow: Vec<ClientConnectionId> = self
            .slots
            .iter()
            .flatten()
            .filter(|connection| {
                is_over(connection.half_since, limits::HALF_MESSAGE_NS)
                    || is_over(connection.stalled_since, limits::STALL_NS)
                    || !connection.proven
                        && is_over(Some(connection.opened_at), limits::FIRST_MESSAGE_NS)
            })
            .map(|connection| connection.id)
            .collect();
        for id in slow {
            let what =
                "disconnected, because it did not finish a message or read its replies in time";
            self.remark(id, "client disconnected", what);
            self.counters.slow.add(1);
            self.close(id);
        }
    }
}

impl ClientConnection {
    /// Returns true if the connection begins with the handshake of Quorate's native protocol, which
    /// this port does not serve.
    fn is_misdirected(&self) -> bool {
        let begins = self.reader.peek();
        !self.proven && begins.starts_with(&MAGIC) && begins.get(6) == Some(&Kind::HELLO)
    }

    fn take_frames(&mut self, frames: &mut Vec<Frame>) -> Result<(), BadMessage> {
        while let Some(frame) = self.reader.next_frame()? {
            self.proven = true;
            self.half_since = None;
            frames.push(frame);
        }
        Ok(())
    }

    fn write(&mut self, now: Time) -> io::Result<()> {
        let left = self.unsent.bytes;
        let result = loop {
            match write_some(&mut self.wire, &mut self.unsent) {
                Ok(true) => {}
                Ok(false) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        if self.unsent.bytes < left {
            self.stalled_since = None;
        }
        match result {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.stalled_since = self.stalled_since.or(Some(now));
                Ok(())
            }
            result => result,
        }
    }
}

/// Messages to a client that its socket has not taken yet.
#[derive(Debug, Default)]
struct Unsent {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl WriteQueue for Unsent {
    fn slices<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
        let slots = out.iter_mut().zip(&self.pieces);
        slots
            .map(|(slot, piece)| *slot = IoSlice::new(piece))
            .count()
    }

    fn wrote(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(front) = self.pieces.front_mut() {
            if front.len() > count {
                let _ = front.split_to(count);
                return;
            }
            count -= front.len();
            self.pieces.pop_front();
        }
    }
}
