//! A client's TCP connection to a node, in blocking mode for tools or non-blocking mode for load
//! generators.
//!
//! - A connection is used by one thread and starts no background work.
//! - A timeout covers an entire blocking call, however many system calls that takes. The caller
//!   supplies the clock, which also timestamps received frames. If that clock stands still, each
//!   system call gets the full timeout.
//! - After an I/O or protocol error the connection is unusable, and it is unknown whether the last
//!   request was executed.

mod secure;

use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use bytes::Bytes;
use thiserror::Error;

use crate::founding::ExpectedFounding;
use crate::frame::Codec;
use crate::handshake::Welcome;
use crate::inspect::InspectHead;
use crate::pool::Pool;
use crate::request::RequestHead;
use crate::session::{Session, SessionError};
use crate::tls::stream::Wire;
use crate::transport::{Frame, SendError};
use crate::write_queue::write_some;

/// The reason why a call on a client's connection failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// The socket failed.
    #[error("the connection failed: {0}")]
    Io(#[from] std::io::Error),
    /// The node refused the connection or violated the protocol.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The node closed the connection without a reason.
    #[error("the node closed the connection")]
    Closed,
    /// The timeout expired. The connection remains usable.
    #[error("no answer in time")]
    TimedOut,
    /// The send queue is full. Receive replies before sending more.
    #[error("the send queue is full")]
    Busy,
    /// All receive buffers are occupied by replies that the caller still holds. Drop some of those replies.
    #[error("all receive buffers are held by replies")]
    Starved,
}

impl From<SendError> for ClientError {
    fn from(error: SendError) -> ClientError {
        match error {
            SendError::Busy => ClientError::Busy,
            SendError::Closed => ClientError::Closed,
        }
    }
}

/// The settings of a client's connection.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The number of the cluster; nodes of other clusters refuse the connection.
    pub cluster: u64,
    /// The founding id (the cluster's random id) that the nodes must have. All connections of one client share it.
    pub founding: ExpectedFounding,
    /// The compression for payloads in both directions.
    pub codec: Codec,
    /// The timeout for connecting, including the handshake, and for sending one request.
    pub timeout: Duration,
    /// A monotonic clock in nanoseconds, which measures timeouts and timestamps received frames.
    pub clock: fn() -> u64,
    /// The pool of receive buffers, which the connections of one thread may share.
    pub pool: Pool,
}

impl ClientOptions {
    /// Returns the defaults: no compression, a timeout of five seconds, a clock that always shows
    /// 0, and a private buffer pool.
    pub fn new(cluster: u64) -> ClientOptions {
        ClientOptions {
            cluster,
            founding: ExpectedFounding::default(),
            codec: Codec::None,
            timeout: Duration::from_secs(5),
            clock: || 0,
            pool: Pool::new(Session::POOL_BYTES),
        }
    }
}

/// A connection to one core of a node, with a completed handshake.
#[derive(Debug)]
pub struct ClientConnection {
    wire: Wire<TcpStream>,
    session: Session,
    clock: fn() -> u64,
    /// The timeout for sending.
    timeout: Duration,
    /// The read timeout that is currently set on the socket, cached to save a system call per
    /// reply.
    read_timeout: Duration,
    write_timeout: Duration,
    /// True if the node has closed its side of the connection.
    is_ended: bool,
}

impl ClientConnection {
    /// Connects to a node and performs the handshake.
    pub fn connect(
        address: SocketAddr,
        cluster: u64,
        timeout: Duration,
    ) -> Result<ClientConnection, ClientError> {
        ClientConnection::connect_with(
            address,
            ClientOptions {
                timeout,
                ..ClientOptions::new(cluster)
            },
        )
    }

    /// Acts as [`ClientConnection::connect`], but with explicit options.
    pub fn connect_with(
        address: SocketAddr,
        options: ClientOptions,
    ) -> Result<ClientConnection, ClientError> {
        ClientConnection::open(address, options, |stream| Ok(Wire::plain(stream)))
    }

    fn open(
        address: SocketAddr,
        options: ClientOptions,
        secure: impl FnOnce(TcpStream) -> Result<Wire<TcpStream>, ClientError>,
    ) -> Result<ClientConnection, ClientError> {
        let began = (options.clock)();
        let stream = TcpStream::connect_timeout(&address, options.timeout)?;
        stream.set_nodelay(true)?;
        let wire = secure(stream)?;
        let session = Session::new(
            options.cluster,
            options.codec,
            options.pool,
            options.founding,
        );
        let mut connection = ClientConnection {
            wire,
            session,
            clock: options.clock,
            timeout: options.timeout,
            read_timeout: Duration::ZERO,
            write_timeout: Duration::ZERO,
            is_ended: false,
        };
        let deadline = began.saturating_add(nanos(options.timeout));
        connection.greet_until(deadline)?;
        connection.flush_until(deadline)?;
        while connection.session.welcome().is_none() {
            // A node that refuses a connection sends its reason before it closes, so try to read the reason first.
            if connection.session.next_frame()?.is_none() && connection.session.welcome().is_none()
            {
                connection.read_until(deadline)?;
            }
        }
        Ok(connection)
    }

    /// Sets the timeout for later sends.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Returns the node's handshake reply, which identifies the node.
    pub fn welcome(&self) -> &Welcome {
        self.session
            .welcome()
            .expect("a connection is given out with its handshake done")
    }

    /// Sends a request and blocks until it is written. The pieces of `bulk` form the payload, and
    /// `crc` is the CRC-32 of their concatenation.
    pub fn send(
        &mut self,
        head: &RequestHead,
        bulk: &[Bytes],
        crc: u32,
    ) -> Result<(), ClientError> {
        self.queue(head, bulk, crc)?;
        self.flush()
    }

    /// Queues a request like [`ClientConnection::send`], but does not write it. `flush` writes all
    /// queued requests.
    pub fn queue(
        &mut self,
        head: &RequestHead,
        bulk: &[Bytes],
        crc: u32,
    ) -> Result<(), ClientError> {
        Ok(self.session.request(head, bulk, crc)?)
    }

    /// Acts as [`ClientConnection::queue`], on behalf of the caller with this name; see
    /// [`Session::request_for`].
    pub fn queue_for(
        &mut self,
        caller: &str,
        head: &RequestHead,
        bulk: &[Bytes],
        crc: u32,
    ) -> Result<(), ClientError> {
        Ok(self.session.request_for(caller, head, bulk, crc)?)
    }

    /// Writes all queued requests, and blocks until that is done.
    pub fn flush(&mut self) -> Result<(), ClientError> {
        self.flush_until((self.clock)().saturating_add(nanos(self.timeout)))
    }

    /// Sends a request for information about the node, and blocks until it is written.
    pub fn ask(&mut self, head: &InspectHead) -> Result<(), ClientError> {
        self.session.inspect(head)?;
        self.flush()
    }

    /// Waits for the next reply or report, for at most `timeout`.
    pub fn receive(&mut self, timeout: Duration) -> Result<Frame, ClientError> {
        let deadline = (self.clock)().saturating_add(nanos(timeout));
        loop {
            match self.session.next_frame()? {
                Some(frame) => return Ok(frame),
                None => self.read_until(deadline)?,
            }
        }
    }

    /// Switches the socket's non-blocking mode on or off. In non-blocking mode, use the `try_`
    /// methods.
    pub fn set_nonblocking(&mut self, nonblocking: bool) -> Result<(), ClientError> {
        Ok(self.wire.socket().set_nonblocking(nonblocking)?)
    }

    /// Queues a request and writes as much as the socket accepts without blocking.
    pub fn try_send(
        &mut self,
        head: &RequestHead,
        bulk: &[Bytes],
        crc: u32,
    ) -> Result<(), ClientError> {
        self.session.request(head, bulk, crc)?;
        self.try_flush().map(|_| ())
    }

    /// Writes as much as the socket accepts, and returns whether the queue is empty. If it is not,
    /// wait until the socket is writable.
    pub fn try_flush(&mut self) -> Result<bool, ClientError> {
        match self.write() {
            Ok(()) => Ok(true),
            Err(ClientError::TimedOut) => Ok(false),
            Err(other) => Err(other),
        }
    }

    /// Returns the next reply or report without blocking. After `None`, wait until the socket is
    /// readable.
    pub fn try_receive(&mut self) -> Result<Option<Frame>, ClientError> {
        loop {
            if let Some(frame) = self.session.next_frame()? {
                return Ok(Some(frame));
            }
            match self.read() {
                Ok(()) => {}
                Err(ClientError::TimedOut) => {
                    self.session.inbound.rest();
                    return Ok(None);
                }
                Err(other) => return Err(other),
            }
        }
    }

    fn flush_until(&mut self, deadline: u64) -> Result<(), ClientError> {
        while !self.session.outbound.is_empty() {
            self.may_write_until(deadline)?;
            self.write_once()?;
        }
        self.sent();
        Ok(())
    }

    fn may_write_until(&mut self, deadline: u64) -> Result<(), ClientError> {
        let left = left(self.clock, deadline)?;
        if self.write_timeout != left {
            self.wire.socket().set_write_timeout(Some(left))?;
            self.write_timeout = left;
        }
        Ok(())
    }

    fn may_read_until(&mut self, deadline: u64) -> Result<(), ClientError> {
        let left = left(self.clock, deadline)?;
        if self.read_timeout != left {
            self.wire.socket().set_read_timeout(Some(left))?;
            self.read_timeout = left;
        }
        Ok(())
    }

    fn read_until(&mut self, deadline: u64) -> Result<(), ClientError> {
        self.may_read_until(deadline)?;
        self.read()
    }

    fn write(&mut self) -> Result<(), ClientError> {
        while !self.session.outbound.is_empty() {
            self.write_once()?;
        }
        self.sent();
        Ok(())
    }

    fn write_once(&mut self) -> Result<(), ClientError> {
        match write_some(&mut self.wire, &mut self.session.outbound) {
            Ok(_) => Ok(()),
            Err(error) if is_wait(error.kind()) => Err(ClientError::TimedOut),
            Err(error) if error.kind() == ErrorKind::WriteZero => Err(ClientError::Closed),
            Err(error) => Err(self.explain_failed_write(error)),
        }
    }

    /// Discards the notifications of sent frames, which clients do not use.
    fn sent(&mut self) {
        while self.session.outbound.next_sent().is_some() {}
    }

    fn read(&mut self) -> Result<(), ClientError> {
        if self.is_ended {
            return Err(ClientError::Closed);
        }
        let space = self
            .session
            .inbound
            .space()
            .map_err(|_| ClientError::Starved)?;
        match self.wire.read(space) {
            Ok(0) => {
                self.is_ended = true;
                Err(ClientError::Closed)
            }
            Ok(count) => {
                self.session.inbound.filled(count, (self.clock)());
                Ok(())
            }
            Err(error) if is_wait(error.kind()) => Err(ClientError::TimedOut),
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the best explanation for a failed write: the reason that the node sent before it
    /// closed, if there is one, and otherwise `error`.
    fn explain_failed_write(&mut self, error: std::io::Error) -> ClientError {
        while self.read().is_ok() {
            if let Err(reason) = self.session.next_frame() {
                return reason.into();
            }
        }
        error.into()
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the time until the deadline. The result is at least a microsecond, because a socket
/// treats zero as no timeout.
fn left(clock: fn() -> u64, deadline: u64) -> Result<Duration, ClientError> {
    match deadline.saturating_sub(clock()) {
        0 => Err(ClientError::TimedOut),
        nanos => Ok(Duration::from_nanos(nanos.max(1000))),
    }
}

/// Returns whether the error only means that the socket is not ready. The socket's blocking mode determines which of
/// the two error kinds occurs.
fn is_wait(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

impl AsRawFd for ClientConnection {
    fn as_raw_fd(&self) -> RawFd {
        self.wire.socket().as_raw_fd()
    }
}

impl AsFd for ClientConnection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.wire.socket().as_fd()
    }
}
