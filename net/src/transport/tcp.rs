//! The portable transport of a core, which uses TCP and epoll on the core's own thread.
//!
//! - It only moves bytes and executes the endpoint's commands. The `Endpoint` decides about connections
//!   and limits.
//! - Readiness events are edge-triggered, so the transport remembers them and continues unfinished
//!   work in the next poll.
//! - A poll stops reading a connection after about `read_bytes_per_poll_max`, and stops altogether after about
//!   `poll_bytes_max` in total. This keeps the turns of the event loop short, and shares their time fairly among
//!   connections.
//! - A wait ends when a socket is ready, the waker is triggered, a tick is due, or the timeout
//!   expires.
//!
//! Each core has one transport. This code is on the hot path.

mod secure;

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Registry, Token, Waker};
use socket2::{SockRef, TcpKeepalive};
use thiserror::Error;

use crate::config::{ConfigError, TransportConfig};
use crate::counters::Counters;
use crate::ended::Ended;
use crate::endpoint::{Endpoint, Order};
use crate::placement::NodeCore;
use crate::refusal::Refusal;
use crate::tls::name::Holder;
use crate::tls::stream::Wire;
use crate::transport::tcp::secure::Security;
use crate::transport::{
    ConnectionId, Event, Outgoing, OwnAddress, PeerChange, SendError, Transport,
};
use crate::write_queue::{WriteQueue, write_some};

const LISTENER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);
/// The maximum number of readiness events that one call to epoll returns.
const EVENTS: usize = 1024;
/// The maximum number of connections accepted in one poll.
const ACCEPTS_PER_POLL: usize = 64;
/// The delay in nanoseconds before a retry when no receive buffer is free or accepting fails. No
/// event signals the end of either condition.
const RETRY_NS: u64 = 1_000_000;
/// The idle time after which the kernel sends TCP keepalive probes.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The reason why a TCP transport could not be started.
#[derive(Debug, Error)]
pub enum TcpError {
    /// The network configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The listening socket could not be bound.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// Setting up epoll, the waker or the listener failed.
    #[error("cannot set up polling: {0}")]
    Poll(#[from] io::Error),
}

/// The result of an admission check: the connection, its source address, and possibly a refusal. The refusal applies
/// unless the connection presents a certificate.
pub type Verdict = (TcpStream, IpAddr, Option<Refusal>);

/// An admission check for accepted connections. It runs on another thread, and triggers the transport's waker whenever
/// it has a verdict.
pub trait Admission: std::fmt::Debug + Send {
    /// Returns whether another connection may be submitted.
    fn has_room(&self) -> bool;
    /// Begins the check of a connection.
    fn submit(&mut self, stream: TcpStream, from: IpAddr);
    /// Returns the next connection whose check has ended.
    fn take(&mut self) -> Option<Verdict>;
}

/// Adds descriptors other than sockets to the epoll of a transport.
#[derive(Debug)]
pub struct Watcher(Registry);

impl Watcher {
    /// Makes new input on `source` act like a trigger of the transport's waker, until `source` is
    /// closed. The transport does not read the input.
    pub fn watch(&self, source: impl AsFd) -> io::Result<()> {
        let descriptor = source.as_fd().as_raw_fd();
        (self.0).register(&mut SourceFd(&descriptor), WAKER, Interest::READABLE)
    }
}

/// The transport of one core over TCP sockets and epoll.
#[derive(Debug)]
pub struct TcpTransport {
    endpoint: Endpoint,
    clock: fn() -> u64,
    poll: Poll,
    polled: Events,
    waker: Arc<Waker>,
    listener: TcpListener,
    local_addr: SocketAddr,
    /// The sockets, indexed by the slot of their connection.
    sockets: Vec<Option<Socket>>,
    /// The connections that the kernel has reported as readable, and that have not been drained
    /// since.
    readable: VecDeque<ConnectionId>,
    /// The connections that the kernel has reported as writable.
    writable: Vec<ConnectionId>,
    /// The connections whose read was postponed because no receive buffer was free.
    starved: Vec<ConnectionId>,
    is_acceptable: bool,
    retry_at: Option<u64>,
    /// True if `wait` has just collected readiness events, so that the next poll can skip that
    /// system call.
    is_fresh: bool,
    /// True if the last poll has consumed a wake-up. The next wait must then not sleep, because the caller may have
    /// checked for work before the wake-up was sent.
    is_woken: bool,
    /// The TLS settings, or `None` if the transport does not use TLS.
    security: Option<Security>,
    admission: Option<Box<dyn Admission>>,
}

#[derive(Debug)]
struct Socket {
    id: ConnectionId,
    wire: Wire<TcpStream>,
    is_connecting: bool,
    /// True if the kernel has ever reported the socket as writable. While connecting, that means
    /// the attempt has succeeded or failed.
    is_writable: bool,
    /// True if the end of the stream, or an error, follows the bytes that are still readable.
    is_ended: bool,
    /// True if the connection is in `readable` or `starved`.
    is_listed: bool,
    /// True if the socket is to be shut down as soon as it has taken the last TLS record.
    is_finishing: bool,
}

/// Presents one connection's send queue in the endpoint as a `WriteQueue`. The last field is the
/// current time.
struct Queued<'a>(&'a mut Endpoint, ConnectionId, u64);

impl WriteQueue for Queued<'_> {
    fn slices<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
        self.0.slices(self.1, out)
    }

    fn wrote(&mut self, count: usize) {
        self.0.wrote(self.1, count, self.2);
    }
}

impl TcpTransport {
    /// Listens at the configured address and begins to dial the peers. `clock` must be monotonic
    /// and in nanoseconds. It timestamps frames and measures timeouts.
    pub fn bind(config: TransportConfig, clock: fn() -> u64) -> Result<TcpTransport, TcpError> {
        let address = config.listen;
        let listener = std::net::TcpListener::bind(address)
            .map_err(|source| TcpError::Listen { address, source })?;
        TcpTransport::on(listener, config, clock)
    }

    /// Acts as [`TcpTransport::bind`], but uses a socket that is already listening.
    pub fn on(
        listener: std::net::TcpListener,
        config: TransportConfig,
        clock: fn() -> u64,
    ) -> Result<TcpTransport, TcpError> {
        let endpoint = Endpoint::new(config, clock())?;
        listener.set_nonblocking(true)?;
        let local_addr = listener.local_addr()?;
        crate::arrival::stamp_segments(&listener);
        let mut listener = TcpListener::from_std(listener);
        let poll = Poll::new()?;
        poll.registry()
            .register(&mut listener, LISTENER, Interest::READABLE)?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        Ok(TcpTransport {
            endpoint,
            clock,
            poll,
            polled: Events::with_capacity(EVENTS),
            waker,
            listener,
            local_addr,
            sockets: Vec::new(),
            readable: VecDeque::new(),
            writable: Vec::new(),
            starved: Vec::new(),
            is_acceptable: true,
            retry_at: None,
            is_fresh: false,
            is_woken: false,
            security: None,
            admission: None,
        })
    }

    /// Passes every later connection through a check before any of its bytes is read.
    pub fn admit_by(&mut self, admission: impl Admission + 'static) {
        self.admission = Some(Box::new(admission));
    }

    /// Returns the address on which the transport listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns a waker with which any thread can interrupt `wait`.
    pub fn waker(&self) -> Arc<Waker> {
        self.waker.clone()
    }

    /// Returns a handle with which other descriptors are added to the transport's epoll.
    pub fn watcher(&self) -> io::Result<Watcher> {
        self.poll.registry().try_clone().map(Watcher)
    }

    /// Flushes, and then sleeps until a socket is ready, the waker is triggered, a timer is due, or
    /// `timeout` has passed. It does not sleep if work for `poll` is already pending.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let now = (self.clock)();
        let sleep = match self.flush_and_rest(now) {
            None => Some(Duration::ZERO),
            Some(u64::MAX) => timeout,
            Some(due) => {
                let until_due = Duration::from_nanos(due.saturating_sub(now));
                Some(timeout.map_or(until_due, |timeout| timeout.min(until_due)))
            }
        };
        self.look(sleep)?;
        (self.is_fresh, self.is_woken) = (true, false);
        Ok(())
    }

    /// Flushes, and returns the time by which the caller must poll again.
    ///
    /// This is for a thread that does its own waiting on the transport's file descriptor. `u64::MAX` means no deadline.
    /// `None` means that the caller must poll at once, because there is work that the descriptor does not signal.
    pub fn rest(&mut self) -> Option<u64> {
        self.flush_and_rest((self.clock)())
    }

    fn flush_and_rest(&mut self, now: u64) -> Option<u64> {
        self.execute_commands(now);
        if self.is_woken
            || self.can_accept()
            || !self.readable.is_empty()
            || self.endpoint.has_events()
        {
            return None;
        }
        let retry_at = self.retry_at.unwrap_or(u64::MAX);
        Some(self.endpoint.next_tick_at().min(retry_at))
    }

    /// Returns the core's network counters.
    pub fn counters(&self) -> &Counters {
        self.endpoint.counters()
    }

    /// Returns the core's endpoint, for reports.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns the identity in the verified certificate of a connection's other side.
    pub fn holder(&self, connection: ConnectionId) -> Option<Holder> {
        self.endpoint.holder(connection)
    }

    /// Sets the address at which `node` is dialled from the next attempt on.
    pub fn moved(&mut self, node: u32, address: SocketAddr) {
        self.endpoint.moved(node, address);
    }

    /// Sends a GOODBYE on every connection and stops dialling. Keep polling until `is_quiet`, so
    /// that the frames are written.
    pub fn shut_down(&mut self) {
        self.endpoint.close_all(Refusal::ShuttingDown);
    }

    /// Returns whether all sockets are closed.
    pub fn is_quiet(&self) -> bool {
        self.sockets.iter().all(Option::is_none)
    }

    /// Polls the kernel for ready sockets and records them.
    fn look(&mut self, sleep: Option<Duration>) -> io::Result<()> {
        match self.poll.poll(&mut self.polled, sleep) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            Err(error) => return Err(error),
        }
        for event in &self.polled {
            match event.token() {
                LISTENER => self.is_acceptable = true,
                WAKER => self.is_woken = true,
                Token(id) => {
                    let id = ConnectionId(id as u64);
                    let Some(socket) = socket_of(&mut self.sockets, id) else {
                        continue;
                    };
                    if event.is_writable() || event.is_error() {
                        socket.is_writable = true;
                        self.writable.push(id);
                    }
                    socket.is_ended |= event.is_read_closed() || event.is_error();
                    if event.is_readable() || socket.is_ended {
                        list(socket, &mut self.readable);
                    }
                }
            }
        }
        let now = (self.clock)();
        while let Some(id) = self.writable.pop() {
            self.write(id, now);
        }
        Ok(())
    }

    fn can_accept(&self) -> bool {
        let has_room = (self.admission.as_ref()).is_none_or(|admission| admission.has_room());
        self.is_acceptable && self.retry_at.is_none() && has_room
    }

    fn accept(&mut self, now: u64) {
        while let Some((stream, from, refusal)) = self.admission.as_mut().and_then(|it| it.take()) {
            self.admit(stream, from, refusal, now);
        }
        for _ in 0..ACCEPTS_PER_POLL {
            if !self.can_accept() {
                return;
            }
            match self.listener.accept() {
                Ok((stream, from)) => match &mut self.admission {
                    Some(admission) => admission.submit(stream, from.ip()),
                    None => self.admit(stream, from.ip(), None, now),
                },
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.is_acceptable = false;
                    return;
                }
                // The call was interrupted, or the other side has already closed. Continue with the
                // next connection.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::Interrupted | ErrorKind::ConnectionAborted
                    ) => {}
                // The process is probably out of file descriptors or memory, so retry after a
                // delay.
                Err(_) => {
                    self.retry_at = Some(now + RETRY_NS);
                    return;
                }
            }
        }
    }

    /// Gives a connection to the endpoint. If `refusal` is set, the connection is refused unless it presents a
    /// certificate.
    fn admit(&mut self, stream: TcpStream, from: IpAddr, refusal: Option<Refusal>, now: u64) {
        match self.endpoint.accept(Some(from), now) {
            Ok(id) => {
                self.keep(id, self.accepted(stream, refusal.is_none()), false, now);
                if let (Some(refusal), None) = (refusal, &self.security) {
                    self.endpoint.close(id, refusal);
                }
            }
            // Close without a reason, because a TLS client would not understand a plain GOODBYE
            // frame.
            Err(_) if self.security.is_some() => {}
            Err(refusal) => say(stream, refusal, self.endpoint.context().identity.cluster),
        }
    }

    fn keep(&mut self, id: ConnectionId, mut wire: Wire<TcpStream>, is_connecting: bool, now: u64) {
        let interest = Interest::READABLE | Interest::WRITABLE;
        let token = Token(id.0 as usize);
        if self
            .poll
            .registry()
            .register(wire.socket_mut(), token, interest)
            .is_err()
            || settle(wire.socket()).is_err()
        {
            self.endpoint.lost(id, now);
            return;
        }
        let slot = id.slot();
        if self.sockets.len() <= slot {
            self.sockets.resize_with(slot + 1, || None);
        }
        let socket = Socket {
            id,
            wire,
            is_connecting,
            is_writable: false,
            is_ended: false,
            is_listed: false,
            is_finishing: false,
        };
        self.sockets[slot] = Some(socket);
    }

    fn execute_commands(&mut self, now: u64) {
        while let Some(command) = self.endpoint.next_order() {
            match command {
                Order::Dial(id, address) => match TcpStream::connect(address) {
                    Ok(stream) => match self.dialled(id, stream) {
                        Ok(wire) => self.keep(id, wire, true, now),
                        Err(fault) => self.endpoint.insecure(id, fault, now),
                    },
                    Err(_) => self.endpoint.lost(id, now),
                },
                Order::Write(id) => self.write(id, now),
                Order::Shutdown(id) => self.finish(id, now),
                Order::Close(id) => self.forget(id),
            }
        }
        self.close_answered(now);
    }

    /// Writes until the queue is empty or the kernel takes no more.
    fn write(&mut self, id: ConnectionId, now: u64) {
        let Some(socket) = socket_of(&mut self.sockets, id) else {
            return;
        };
        if socket.is_finishing {
            return self.finish(id, now);
        }
        if socket.is_connecting {
            if !socket.is_writable {
                return;
            }
            let stream = socket.wire.socket();
            match (stream.take_error(), stream.peer_addr()) {
                (Ok(None), Ok(_)) => socket.is_connecting = false,
                (Ok(None), Err(error)) if error.kind() == ErrorKind::NotConnected => {
                    socket.is_writable = false;
                    return;
                }
                _ => return self.lose(id, now),
            }
        }
        if socket.wire.is_greeting() {
            // Close without a reason, because no GOODBYE can be sent before the TLS handshake is
            // complete.
            if self.endpoint.is_parting(id) {
                return self.lose(id, now);
            }
            // Data that arrived with the end of the handshake triggers no new readiness event, so
            // schedule a read.
            if self.greet(id, now)
                && let Some(socket) = socket_of(&mut self.sockets, id)
            {
                list(socket, &mut self.readable);
            }
            return;
        }
        loop {
            let mut queue = Queued(&mut self.endpoint, id, now);
            match write_some(&mut socket.wire, &mut queue) {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::WriteZero => return self.lose(id, now),
                // Bytes that the remote sent before it closed may still be readable.
                Err(_) => return list(socket, &mut self.readable),
            }
        }
    }

    /// Reads until the socket is empty, its share of the poll is used, or no buffer is free.
    fn read(&mut self, id: ConnectionId, now: u64) {
        let Some(socket) = socket_of(&mut self.sockets, id) else {
            return;
        };
        socket.is_listed = false;
        if socket.wire.is_greeting() && !self.greet(id, now) {
            return;
        }
        let Some(socket) = socket_of(&mut self.sockets, id) else {
            return;
        };
        let is_plain = socket.wire.is_plain();
        let share = self.endpoint.context().limits.read_bytes_per_poll_max;
        let mut taken = 0;
        loop {
            let Ok(space) = self.endpoint.space(id) else {
                self.endpoint.resume(id, now);
                socket.is_listed = true;
                self.starved.push(id);
                return;
            };
            let requested = space.len();
            match socket.wire.read_waited(space) {
                Ok((0, _)) => return self.read_to_end(id, now),
                Ok((count, waited_ns)) => {
                    self.endpoint.waited(id, waited_ns);
                    // Read the clock again, because receiving a long frame takes so long that `now`
                    // would be an inaccurate timestamp.
                    self.endpoint.filled(id, count, (self.clock)());
                    taken += count;
                    // A short read means that a plain socket is empty, and the kernel will signal new bytes. But keep
                    // reading if TLS may have buffered more, or if the end of the stream was signalled, because that
                    // event does not repeat.
                    if count < requested && !socket.is_ended && is_plain {
                        return self.endpoint.rest(id);
                    }
                    if taken >= share {
                        return list(socket, &mut self.readable);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return self.endpoint.rest(id);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return self.broken(id, &error, now),
            }
        }
    }

    fn lose(&mut self, id: ConnectionId, now: u64) {
        self.forget(id);
        self.endpoint.lost(id, now);
    }

    /// Drops the connection's socket, which closes it and removes it from epoll.
    fn forget(&mut self, id: ConnectionId) {
        if let Some(slot) = self.sockets.get_mut(id.slot()) {
            drop(slot.take_if(|socket| socket.id == id));
        }
    }
}

/// Exposes the epoll descriptor, which is readable when a socket is ready or the waker was
/// triggered.
impl AsFd for TcpTransport {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.poll.registry().as_fd()
    }
}

impl AsRawFd for TcpTransport {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}

impl Transport for TcpTransport {
    fn remote_address(&self, connection: ConnectionId) -> Option<IpAddr> {
        self.endpoint.remote_address(connection)
    }

    fn peer_core(&self, connection: ConnectionId) -> Option<NodeCore> {
        self.endpoint.peer_core(connection)
    }

    fn holder(&self, connection: ConnectionId) -> Option<Holder> {
        Self::holder(self, connection)
    }

    fn poll(&mut self, events: &mut Vec<Event>) {
        if !std::mem::take(&mut self.is_fresh) {
            self.is_woken = false;
            // `look` already handles signals. Any other error means an invalid epoll descriptor,
            // which is a bug.
            self.look(Some(Duration::ZERO))
                .expect("a poll that was set up can be polled");
        }
        let now = (self.clock)();
        self.begin_secured_poll();
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
        }
        self.accept(now);
        for id in std::mem::take(&mut self.starved) {
            self.readable.push_back(id);
        }
        let enough = self.endpoint.counters().bytes_received
            + self.endpoint.context().limits.poll_bytes_max as u64;
        for _ in 0..self.readable.len() {
            // The remaining connections come first in the next poll.
            if self.endpoint.counters().bytes_received >= enough {
                break;
            }
            let id = self.readable.pop_front().expect("counted above");
            self.read(id, now);
        }
        if !self.starved.is_empty() {
            self.retry_at = Some(now + RETRY_NS);
        }
        self.endpoint.tick(now);
        self.execute_commands(now);
        self.endpoint.drain_events(events);
    }

    fn offer(&mut self, to: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
        self.endpoint.offer(to, frame)
    }

    fn flush(&mut self) {
        self.execute_commands((self.clock)());
    }

    fn close(&mut self, connection: ConnectionId) {
        self.endpoint.close(connection, Refusal::ShuttingDown);
    }

    fn own_address(&self) -> OwnAddress {
        self.endpoint.own_address()
    }

    fn change_peers(&mut self, change: PeerChange) {
        self.endpoint.change_peers(change);
    }

    fn compress(&mut self, connection: ConnectionId, is_long: bool) {
        self.endpoint.compress(connection, is_long);
    }

    fn spare(&mut self) -> Outgoing {
        self.endpoint.spare()
    }

    fn moved(&mut self, node: u32, address: SocketAddr) {
        self.endpoint.moved(node, address);
    }

    fn next_ended(&mut self) -> Option<Ended> {
        self.endpoint.next_ended()
    }

    fn counters(&self) -> Counters {
        self.endpoint.counters().clone()
    }
}

fn socket_of(sockets: &mut [Option<Socket>], id: ConnectionId) -> Option<&mut Socket> {
    sockets
        .get_mut(id.slot())?
        .as_mut()
        .filter(|socket| socket.id == id)
}

fn list(socket: &mut Socket, readable: &mut VecDeque<ConnectionId>) {
    if !socket.is_listed {
        socket.is_listed = true;
        readable.push_back(socket.id);
    }
}

/// Disables Nagle's algorithm so that small frames are sent at once, and enables keepalive to
/// detect a vanished host.
fn settle(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(
        &TcpKeepalive::new()
            .with_time(KEEPALIVE)
            .with_interval(KEEPALIVE / 6),
    )
}

/// Sends a GOODBYE on a socket that the endpoint has refused. One write is enough, because the
/// frame fits into the empty socket buffer.
fn say(mut stream: TcpStream, refusal: Refusal, cluster: u64) {
    let bytes = refusal.to_bytes(cluster);
    // If the other end has closed, the refusal is lost.
    let _ = stream.write(&bytes);
    let _ = stream.shutdown(Shutdown::Write);
}
