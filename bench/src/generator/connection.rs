//! A non-blocking connection of the load generator to one core of a node.
//!
//! - Its events are edge-triggered, so after an event the caller must read until no bytes are left.
//! - A connection borrows a send buffer from a pool only while it has bytes to send. The same few
//!   buffers therefore stay in the CPU cache, however many connections there are.
//!
//! This file is on the hot path. A small reply costs one read and one write.

use crate::basics::error::ProtocolFault;
use crate::generator::wire::{Found, Next, Outbox, next};
use crate::nodes::access::Access;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use net::frame::Kind;
use net::handshake::Welcome;
use net::refusal::Refusal;
use net::tls::credentials::Protocol;
use net::tls::stream::Wire;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;

/// The bytes of free space that the receive buffer has beyond the end of the expected frame.
const READ_AHEAD: usize = 4096;

/// The reason why a connection has ended.
#[derive(Debug)]
pub(crate) enum Lost {
    /// The peer or the network closed or refused the connection.
    Closed,
    /// The peer violated the protocol.
    Fault(ProtocolFault),
}

impl From<io::Error> for Lost {
    fn from(_: io::Error) -> Self {
        // Every I/O error is handled in the same way, by reconnecting.
        Lost::Closed
    }
}

/// The progress of the protocol's handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Greeting {
    Connecting,
    Sent,
    Done,
}

#[derive(Debug)]
pub(crate) struct Connection {
    wire: Wire<TcpStream>,
    cluster: u64,
    greeting: Greeting,
    inbox: Vec<u8>,
    /// `inbox[taken..filled]` holds the bytes that were received and are not yet consumed.
    taken: usize,
    filled: usize,
    outbox: Option<Outbox>,
    sent: usize,
}

/// The send buffers that are not in use.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    free: Vec<Outbox>,
}

impl Pool {
    /// Returns an empty send buffer. It prefers the most recently used one, which is in the cache.
    pub(crate) fn take(&mut self) -> Outbox {
        self.free.pop().unwrap_or_default()
    }

    fn give(&mut self, mut outbox: Outbox) {
        outbox.clear();
        self.free.push(outbox);
    }
}

impl Connection {
    /// Starts to connect, without blocking.
    pub(crate) fn open(
        address: SocketAddr,
        target: Access,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        let mut stream = TcpStream::connect(address)?;
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        let wire = match target.keys {
            None => Wire::plain(stream),
            Some(keys) => Wire::dialled(stream, &keys.load, Protocol::Quorate)?,
        };
        Ok(Self {
            wire,
            cluster: target.cluster,
            greeting: Greeting::Connecting,
            inbox: vec![0; READ_AHEAD],
            taken: 0,
            filled: 0,
            outbox: None,
            sent: 0,
        })
    }

    /// Returns whether requests can be sent: the handshake is complete, and no bytes wait to be
    /// written.
    pub(crate) fn is_writable(&self) -> bool {
        self.greeting == Greeting::Done && self.outbox.is_none()
    }

    /// Returns whether the TLS handshake is in progress. During that handshake, the caller must call
    /// `writable` after every event.
    pub(crate) fn is_securing(&self) -> bool {
        self.wire.is_greeting()
    }

    pub(crate) fn is_greeted(&self) -> bool {
        self.greeting == Greeting::Done
    }

    /// Writes as much of these frames as the socket accepts. `writable` writes the rest later.
    pub(crate) fn send(&mut self, outbox: Outbox, pool: &mut Pool) -> Result<(), Lost> {
        debug_assert!(self.outbox.is_none(), "one outbox at a time");
        self.outbox = Some(outbox);
        self.sent = 0;
        self.flush(pool)
    }

    /// Continues the handshake or a partial write, after the socket has become writable.
    pub(crate) fn writable(&mut self, pool: &mut Pool) -> Result<(), Lost> {
        if self.greeting == Greeting::Connecting {
            let stream = self.wire.socket();
            if let Some(error) = stream.take_error()? {
                return Err(error.into());
            }
            match stream.peer_addr() {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(()),
                Err(error) => return Err(error.into()),
            }
            stream.set_nodelay(true)?;
            self.greeting = Greeting::Sent;
            let mut hello = pool.take();
            hello.push_hello(self.cluster);
            return self.send(hello, pool);
        }
        self.flush(pool)
    }

    fn flush(&mut self, pool: &mut Pool) -> Result<(), Lost> {
        let Some(outbox) = &self.outbox else {
            return Ok(());
        };
        while self.sent < outbox.as_bytes().len() {
            match self.wire.write(&outbox.as_bytes()[self.sent..]) {
                Ok(written) => self.sent += written,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        let outbox = self.outbox.take().expect("it was there above");
        pool.give(outbox);
        Ok(())
    }

    /// Reads once into the receive buffer, and returns whether more bytes may be available. `ended`
    /// says that the peer has closed its side, so that no later event will announce the remaining
    /// bytes.
    pub(crate) fn fill(&mut self, ended: bool) -> Result<bool, Lost> {
        if self.greeting == Greeting::Connecting || self.is_securing() {
            return Ok(false);
        }
        self.inbox.copy_within(self.taken..self.filled, 0);
        self.filled -= self.taken;
        self.taken = 0;
        let wanting = match self.look()? {
            Next::Frame(_) => return Ok(true),
            Next::Wanting(end) => end + READ_AHEAD,
        };
        if self.inbox.len() < wanting {
            self.inbox.resize(wanting, 0);
        }
        loop {
            let room = &mut self.inbox[self.filled..];
            let wanted = room.len();
            match self.wire.read(room) {
                Ok(0) => return Err(Lost::Closed),
                Ok(read) => {
                    self.filled += read;
                    // A short read has emptied the kernel's buffer, so the next bytes will raise a
                    // new event. With TLS, more bytes may still wait in the TLS layer.
                    return Ok(read == wanted || ended || !self.wire.is_plain());
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Consumes the next complete frame in the receive buffer, if there is one. The frame's byte ranges
    /// are valid until the next call of `fill`.
    pub(crate) fn take(&mut self) -> Result<Option<Found>, Lost> {
        let Next::Frame(found) = self.look()? else {
            return Ok(None);
        };
        self.taken = found.end;
        if self.greeting == Greeting::Done && found.kind != Kind::GOODBYE {
            return Ok(Some(found));
        }
        let head = &self.inbox[found.head];
        match found.kind {
            Kind::WELCOME if self.greeting == Greeting::Sent => {
                Welcome::decode(head).map_err(|_| Lost::Fault(ProtocolFault::Head))?;
                self.greeting = Greeting::Done;
                self.take()
            }
            Kind::GOODBYE => match Refusal::decode(head) {
                // These three refusals are temporary, so the client reconnects. Any other one stops
                // the benchmark.
                Ok(Refusal::ShuttingDown | Refusal::TooManyConnections(_) | Refusal::TooSlow) => {
                    Err(Lost::Closed)
                }
                Ok(refusal) => Err(Lost::Fault(ProtocolFault::Goodbye(refusal))),
                Err(_) => Err(Lost::Fault(ProtocolFault::Head)),
            },
            kind => Err(Lost::Fault(ProtocolFault::Kind(kind))),
        }
    }

    fn look(&self) -> Result<Next, Lost> {
        next(&self.inbox[..self.filled], self.taken, self.cluster).map_err(Lost::Fault)
    }

    /// Returns the receive buffer, to which the byte ranges of a frame refer.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.inbox
    }

    /// Closes the connection and returns its send buffer to the pool.
    pub(crate) fn close(mut self, registry: &Registry, pool: &mut Pool) {
        // A failure is harmless, because closing the descriptor also removes it from the poll.
        let _ = registry.deregister(self.wire.socket_mut());
        if let Some(outbox) = self.outbox.take() {
            pool.give(outbox);
        }
    }
}
