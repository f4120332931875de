//! A socket wrapper for transports and clients, which is either plain or encrypted with TLS.
//!
//! - Without TLS, the wrapper adds only a check of its state to each call.
//! - An encrypted write is reported as done only once the socket has accepted all of its records,
//!   so the limits and timeouts of send queues stay accurate.
//! - After a TLS failure, nothing more is decrypted. The socket is read only to detect its end.
//! - Dropping an encrypted wrapper sends `close_notify`, if that is possible without blocking.

mod buffers;
mod secured;
mod session;

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use socket2::SockRef;

use crate::arrival::{Arrival, Stamping};
use crate::frame::MAGIC;
use crate::tls::credentials::{Credentials, Protocol, Tally};
use crate::tls::fault::Fault;
use crate::tls::name::Holder;
use crate::tls::stream::secured::Secured;
use crate::tls::stream::session::Session;

/// The number of bytes that distinguish a TLS client's first record from other protocols.
const FIRST_BYTES: usize = 11;

/// Linux's flag of `sendmsg` that suppresses SIGPIPE.
const MSG_NOSIGNAL: i32 = 0x4000;

/// A socket whose first bytes can be peeked at.
pub trait Socket: Read + Write {
    /// Copies waiting bytes into `space` without consuming them, and returns their number.
    ///
    /// # Errors
    /// Fails in the same cases as a read.
    fn peek(&self, space: &mut [u8]) -> io::Result<usize>;

    /// Makes later writes fail instead of waiting. It is called before the socket is dropped.
    fn stop_waiting(&self) {}

    /// Acts as `write_vectored`, but raises no SIGPIPE if the peer has gone. That signal would end a C
    /// program that uses the client.
    fn send_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.write_vectored(slices)
    }
}

impl Socket for std::net::TcpStream {
    fn peek(&self, space: &mut [u8]) -> io::Result<usize> {
        std::net::TcpStream::peek(self, space)
    }

    fn stop_waiting(&self) {
        // If this fails, the socket is broken and a write does not wait either.
        let _ = self.set_nonblocking(true);
    }

    fn send_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        SockRef::from(&*self).send_vectored_with_flags(slices, MSG_NOSIGNAL)
    }
}

impl Socket for mio::net::TcpStream {
    fn peek(&self, space: &mut [u8]) -> io::Result<usize> {
        mio::net::TcpStream::peek(self, space)
    }

    fn send_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        SockRef::from(&*self).send_vectored_with_flags(slices, MSG_NOSIGNAL)
    }
}

/// The TLS settings of a listener.
#[derive(Clone, Debug)]
pub struct Reception {
    /// The listener's certificate and the authorities that it trusts.
    pub credentials: Arc<Credentials>,
    /// True if the listener also accepts connections without TLS.
    pub takes_plain: bool,
}

/// A socket that is either plain or encrypted with TLS.
#[derive(Debug)]
pub struct Wire<S> {
    socket: S,
    state: State,
    arrival: Arrival,
    /// A pointer to `Secured::leave` for this type of socket. It is stored because `Drop` cannot
    /// require `S: Socket`.
    leave: fn(&mut Secured, &mut S),
}

impl<S> Drop for Wire<S> {
    fn drop(&mut self) {
        if let State::Secured(secured) = &mut self.state {
            (self.leave)(secured, &mut self.socket);
        }
    }
}

#[derive(Debug)]
enum State {
    Plain,
    /// An incoming connection whose first bytes will show whether it uses TLS.
    Unsure(Box<(Reception, Protocol)>),
    Secured(Box<Secured>),
    /// A plain connection of a process that has TLS configured. It is counted in the `Tally` while
    /// it is open.
    Counted {
        _while: PlainCount,
    },
}

impl State {
    fn counted(credentials: &Credentials) -> State {
        State::Counted {
            _while: PlainCount::begin(credentials.tally()),
        }
    }
}

#[derive(Debug)]
struct PlainCount(Arc<Tally>);

impl PlainCount {
    fn begin(tally: &Arc<Tally>) -> PlainCount {
        tally.plain.fetch_add(1, Ordering::Relaxed);
        PlainCount(Arc::clone(tally))
    }
}

impl Drop for PlainCount {
    fn drop(&mut self) {
        self.0.plain.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<S: Socket> Wire<S> {
    fn new(socket: S, state: State) -> Wire<S> {
        Wire {
            socket,
            state,
            arrival: Arrival::default(),
            leave: |secured, socket| secured.leave(socket),
        }
    }

    /// Wraps a socket without TLS.
    pub fn plain(socket: S) -> Wire<S> {
        Wire::new(socket, State::Plain)
    }

    /// Wraps a socket without TLS in a process that has TLS configured, and counts it as a plain
    /// connection.
    pub fn plain_among_secured(socket: S, credentials: &Credentials) -> Wire<S> {
        let state = State::counted(credentials);
        Wire::new(socket, state)
    }

    /// Wraps an incoming connection. With a `reception`, its first bytes decide whether it uses
    /// TLS. Without one, it is plain.
    pub fn accepted(socket: S, reception: Option<&Reception>, protocol: Protocol) -> Wire<S> {
        let unsure = |reception: &Reception| State::Unsure(Box::new((reception.clone(), protocol)));
        let state = reception.map_or(State::Plain, unsure);
        Wire::new(socket, state)
    }

    /// Wraps an outgoing connection as a TLS client. The socket may still be connecting.
    ///
    /// # Errors
    /// Returns `Broken` if the handshake cannot begin.
    pub fn dialled(
        socket: S,
        credentials: &Credentials,
        protocol: Protocol,
    ) -> Result<Wire<S>, Fault> {
        // rustls requires a server name. Pass a placeholder, because the verifier checks the
        // holder's name and ignores addresses.
        let nowhere = ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let (config, examiner) = credentials.client(protocol)?;
        let tls = UnbufferedClientConnection::new(config, nowhere)?;
        let session = Session::Client(Box::new(tls));
        let state = State::Secured(Box::new(Secured::new(session, examiner, credentials)));
        Ok(Wire::new(socket, state))
    }

    /// Returns the underlying socket.
    pub fn socket(&self) -> &S {
        &self.socket
    }

    /// Returns the underlying socket mutably, to register it for polling.
    pub fn socket_mut(&mut self) -> &mut S {
        &mut self.socket
    }

    /// Returns whether reads go directly to the socket. Only then does a short read prove that no
    /// more bytes are waiting.
    pub fn is_plain(&self) -> bool {
        matches!(self.state, State::Plain | State::Counted { .. })
    }

    /// Returns whether the TLS handshake, or the detection of TLS, is still in progress.
    pub fn is_greeting(&self) -> bool {
        match &self.state {
            State::Plain | State::Counted { .. } => false,
            State::Unsure(_) => true,
            State::Secured(secured) => secured.belief.is_none(),
        }
    }

    /// Returns whether an incoming connection has sent too few bytes to show whether it uses TLS.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(self.state, State::Unsure(_))
    }

    /// Returns the identity in the other side's verified certificate, or `None` for a plain
    /// connection.
    pub fn holder(&self) -> Option<Holder> {
        match &self.state {
            State::Secured(secured) => Some(secured.belief.as_ref()?.holder),
            _ => None,
        }
    }

    /// Continues the TLS handshake until it is complete. After a TLS failure, the wrapper acts as
    /// the raw socket.
    ///
    /// # Errors
    /// Returns `WouldBlock` while it waits for the other side, a [`Fault`] inside an I/O error, or
    /// an error of the socket.
    pub fn greet(&mut self) -> io::Result<()> {
        let greeted = self.try_greet();
        if let Err(error) = &greeted
            && Fault::of(error).is_some()
        {
            if let State::Unsure(_) | State::Secured(_) = &self.state {
                self.tally().inspect(|tally| {
                    tally.refused.fetch_add(1, Ordering::Relaxed);
                });
            }
            self.state = State::Plain;
        }
        greeted
    }

    fn tally(&self) -> Option<&Arc<Tally>> {
        match &self.state {
            State::Unsure(unsure) => Some(unsure.0.credentials.tally()),
            State::Secured(secured) => Some(&secured.tally),
            State::Plain | State::Counted { .. } => None,
        }
    }

    fn try_greet(&mut self) -> io::Result<()> {
        if let State::Unsure(unsure) = &self.state {
            let (reception, protocol) = &**unsure;
            let credentials = &reception.credentials;
            self.state = if speaks_tls(&self.socket)? {
                let (config, examiner) = credentials.server(*protocol).map_err(Fault::from)?;
                let tls = UnbufferedServerConnection::new(config);
                let session = Session::Server(Box::new(tls.map_err(Fault::from)?));
                State::Secured(Box::new(Secured::new(session, examiner, credentials)))
            } else if reception.takes_plain {
                State::counted(credentials)
            } else {
                return Err(Fault::PlainRefused.into());
            };
        }
        match &mut self.state {
            State::Secured(secured) => secured.greet(&mut self.socket),
            _ => Ok(()),
        }
    }

    /// Returns whether, since the handshake, the other side's certificate has been revoked or has
    /// expired, or its authority was removed. Every read and write then fails.
    pub fn is_distrusted(&mut self) -> bool {
        match &mut self.state {
            State::Secured(secured) => secured.check().is_err(),
            _ => false,
        }
    }

    /// Returns whether the other side has sent `close_notify` while this side may still write. Reads
    /// then return 0, but the other side may be waiting for replies.
    pub fn is_half_closed(&self) -> bool {
        matches!(&self.state, State::Secured(secured) if secured.is_half_closed())
    }

    /// Returns whether the other side has sent `close_notify` but may still be reading.
    ///
    /// The local socket must be non-blocking. The answer may change, so call this again after the local socket's next
    /// readiness event.
    pub fn is_heard(&mut self) -> bool {
        match &mut self.state {
            State::Secured(secured) => {
                secured.is_half_closed() && secured.is_heard(&mut self.socket)
            }
            _ => false,
        }
    }

    /// Closes the write side with `close_notify`. It does nothing without TLS.
    ///
    /// # Errors
    /// Fails in the same cases as a write. After `WouldBlock`, call it again.
    pub fn finish(&mut self) -> io::Result<()> {
        match &mut self.state {
            State::Secured(secured) => secured.close(&mut self.socket),
            _ => Ok(()),
        }
    }

    /// Closes the write side with the alert `access_denied`. Use it if the other side's certificate is valid, but its
    /// role may not use this port.
    pub fn deny(&mut self) {
        if let State::Secured(secured) = &mut self.state {
            // The connection is over, so an error does not matter.
            let _ = secured.deny(&mut self.socket);
        }
    }

    /// Writes pending TLS records to the socket.
    ///
    /// # Errors
    /// Fails in the same cases as a write.
    pub fn push(&mut self) -> io::Result<()> {
        match &mut self.state {
            State::Secured(secured) => secured.push(&mut self.socket),
            _ => Ok(()),
        }
    }
}

impl<S: Socket + AsFd> Wire<S> {
    /// Reads bytes, and also returns the nanoseconds for which they have waited since they reached this machine.
    ///
    /// # Errors
    /// Fails as a read does.
    pub fn read_waited(&mut self, space: &mut [u8]) -> io::Result<(usize, u64)> {
        if self.is_greeting() {
            self.greet()?;
        }
        let mut socket = Stamping(&mut self.socket, &mut self.arrival);
        let count = match &mut self.state {
            State::Secured(secured) => secured.read(&mut socket, space)?,
            _ => socket.read(space)?,
        };
        Ok((count, self.arrival.waited_ns()))
    }
}

impl<S: Socket> Read for Wire<S> {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        if self.is_greeting() {
            self.greet()?;
        }
        match &mut self.state {
            State::Secured(secured) => secured.read(&mut self.socket, space),
            _ => self.socket.read(space),
        }
    }
}

impl<S: Socket> Write for Wire<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    /// Writes the slices, and encrypts them if the connection uses TLS. After `WouldBlock`, the
    /// next call must begin with the same bytes, because they may already be encrypted.
    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.is_greeting() {
            self.greet()?;
        }
        match &mut self.state {
            State::Secured(secured) => secured.write(&mut self.socket, slices),
            _ => self.socket.send_vectored(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.push()
    }
}

/// Returns whether the socket's first bytes come from a TLS client. Fails with `WouldBlock` while
/// there are too few to decide.
fn speaks_tls(socket: &impl Socket) -> io::Result<bool> {
    let mut first = [0; FIRST_BYTES];
    let count = socket.peek(&mut first)?;
    if count == 0 {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    match begins_tls(&first[..count]) {
        Some(is_tls) => Ok(is_tls),
        None => Err(ErrorKind::WouldBlock.into()),
    }
}

/// Returns whether `first` begins a TLS record with a ClientHello, or `None` if more bytes are
/// needed. A TigerBeetle message begins with a checksum, which matches this pattern by chance once
/// in 2^46 times.
pub(crate) fn begins_tls(first: &[u8]) -> Option<bool> {
    if first.first() == Some(&MAGIC[0]) {
        return Some(false);
    }
    let fits = |(at, byte): (usize, &u8)| match at {
        0 => *byte == 22,
        1 | 9 | 10 => *byte == 3,
        2 => *byte <= 4,
        // A record has at most 16 KiB.
        3 => *byte <= 0x40,
        5 => *byte == 1,
        6 => *byte == 0,
        _ => true,
    };
    if !first.iter().enumerate().all(fits) {
        return Some(false);
    }
    (first.len() >= FIRST_BYTES).then_some(true)
}
