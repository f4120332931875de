//! A socket for transports and clients: plain, or encrypted with TLS.
//!
//! - Without TLS it costs one comparison for each call.
//! - An encrypted write is reported when all its records have left, so queues keep their limits and times.
//! - After a fault only the raw socket is left: nothing more is read as plain text.

mod buffers;
mod greeting;
pub(crate) mod records;
mod secured;

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;

use crate::frame::MAGIC;
use crate::tls::credentials::{Credentials, Protocol, Tally};
use crate::tls::fault::Fault;
use crate::tls::name::Holder;
use crate::tls::stream::greeting::Greeting;
use crate::tls::stream::secured::Secured;

/// Bytes that distinguish a TLS client's first record from anything else.
const FIRST_BYTES: usize = 11;

/// A socket whose first bytes can be peeked at.
pub trait Socket: Read + Write {
    /// Copies what waits, and leaves it there.
    ///
    /// # Errors
    /// As for reading.
    fn peek(&self, space: &mut [u8]) -> io::Result<usize>;
}

impl Socket for std::net::TcpStream {
    fn peek(&self, space: &mut [u8]) -> io::Result<usize> {
        std::net::TcpStream::peek(self, space)
    }
}

impl Socket for mio::net::TcpStream {
    fn peek(&self, space: &mut [u8]) -> io::Result<usize> {
        mio::net::TcpStream::peek(self, space)
    }
}

/// How a listener treats incoming connections.
#[derive(Clone, Debug)]
pub struct Reception {
    /// Its certificate and the authorities that it trusts.
    pub credentials: Arc<Credentials>,
    /// Whether connections without TLS are accepted, too.
    pub takes_plain: bool,
}

/// A socket, plain or secured.
#[derive(Debug)]
pub struct Wire<S> {
    socket: S,
    state: State,
}

#[derive(Debug)]
enum State {
    Plain,
    /// Accepted: the first bytes decide whether it is TLS.
    Unsure(Box<(Reception, Protocol)>),
    Secured(Box<Secured>),
    /// Plain where others are secured: counted while it lasts.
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
    /// Without TLS.
    pub fn plain(socket: S) -> Wire<S> {
        let state = State::Plain;
        Wire { socket, state }
    }

    /// Without TLS, where others are secured.
    pub fn plain_among_secured(socket: S, credentials: &Credentials) -> Wire<S> {
        let state = State::counted(credentials);
        Wire { socket, state }
    }

    /// An incoming connection; without a reception it is used as it is.
    pub fn accepted(socket: S, reception: Option<&Reception>, protocol: Protocol) -> Wire<S> {
        let unsure = |reception: &Reception| State::Unsure(Box::new((reception.clone(), protocol)));
        let state = reception.map_or(State::Plain, unsure);
        Wire { socket, state }
    }

    /// To a node that was, or is being, connected to.
    ///
    /// # Errors
    /// `Broken` when the handshake cannot begin.
    pub fn dialled(
        socket: S,
        credentials: &Credentials,
        protocol: Protocol,
    ) -> Result<Wire<S>, Fault> {
        // An address of no meaning: certificates are judged by the name of their holder.
        let nowhere = ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let tls = UnbufferedClientConnection::new(credentials.client(protocol), nowhere)?;
        let greeting = Greeting::Client(Box::new(tls));
        let state = State::Secured(Box::new(Secured::new(greeting, credentials)));
        Ok(Wire { socket, state })
    }

    /// The socket itself.
    pub fn socket(&self) -> &S {
        &self.socket
    }

    /// The raw socket, for polling.
    pub fn socket_mut(&mut self) -> &mut S {
        &mut self.socket
    }

    /// Is clear text read from the socket itself? Then a short read has emptied it.
    pub fn is_plain(&self) -> bool {
        matches!(self.state, State::Plain | State::Counted { .. })
    }

    /// Whether the other end is still unidentified.
    pub fn is_greeting(&self) -> bool {
        match &self.state {
            State::Plain | State::Counted { .. } => false,
            State::Unsure(_) => true,
            State::Secured(secured) => secured.belief.is_none(),
        }
    }

    /// Whether the other end has sent nothing yet.
    pub fn is_silent(&self) -> bool {
        matches!(self.state, State::Unsure(_))
    }

    /// The holder of the other end's verified certificate; `None` for a plain connection.
    pub fn holder(&self) -> Option<Holder> {
        match &self.state {
            State::Secured(secured) => Some(secured.belief.as_ref()?.holder),
            _ => None,
        }
    }

    /// Continues the handshake until it is done. After a fault the wire is the raw socket.
    ///
    /// # Errors
    /// `WouldBlock` while it waits for the other end, a [`Fault`], and errors of the socket.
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
                let tls = UnbufferedServerConnection::new(credentials.server(*protocol));
                let greeting = Greeting::Server(Box::new(tls.map_err(Fault::from)?));
                State::Secured(Box::new(Secured::new(greeting, credentials)))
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

    /// Writes pending TLS records.
    ///
    /// # Errors
    /// As for writing.
    pub fn push(&mut self) -> io::Result<()> {
        match &mut self.state {
            State::Secured(secured) => secured.push(&mut self.socket),
            _ => Ok(()),
        }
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

    /// After `WouldBlock` the caller repeats the call with the same bytes first.
    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.is_greeting() {
            self.greet()?;
        }
        match &mut self.state {
            State::Secured(secured) => secured.write(&mut self.socket, slices),
            _ => self.socket.write_vectored(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.push()
    }
}

/// Whether the first bytes are those of a TLS client; `WouldBlock` while there are too few.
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

/// A record with a ClientHello: the checksum that a message of TigerBeetle's begins with looks like it once in 2^46 times.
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
