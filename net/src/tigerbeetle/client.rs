//! A blocking client for TigerBeetle's protocol, which tools and benchmarks use.
//!
//! The client has one session, with one request in flight. It works with TigerBeetle's replicas
//! and with Quorate's gateways.
//!
//! - A request that gets no reply is sent again with the same request number, so the cluster
//!   executes it at most once.
//! - The client speaks release 0.17.0, which all later replicas accept. A replica ignores the pings of a client that is
//!   newer than itself, so a client cannot first ask which release the cluster runs.
//! - If a call fails, the request may or may not have been executed. After such a failure, open a new session.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::tigerbeetle::Release;
use crate::tigerbeetle::batches::{self, Batches};
use crate::tigerbeetle::message::{Envelope, Message, Ping, Reason, Request};
use crate::tigerbeetle::operation::{BODY_BYTES_MAX, REGISTER, REGISTER_BYTES, Shape};
use crate::tigerbeetle::reader::{Frame, Reader};

/// The timeout for opening a connection, and for the reply to a ping.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a request has no result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No replica replied in time. The text has one line per address, with its last failure.
    #[error("{0}")]
    NoReply(String),
    /// The cluster has ended the session.
    #[error("the cluster ended the session: {}", explain(*.0))]
    Evicted(Reason),
    /// The operation with this number is unknown, or its events do not fit into one message.
    #[error("operation {0} is unknown, or its request is too long")]
    BadRequest(u8),
    /// The reply does not have the layout of the operation with this number.
    #[error("the reply to operation {0} is malformed")]
    BadReply(u8),
    /// The caller has set `Options::stopped`.
    #[error("the client was stopped")]
    Stopped,
}

const fn explain(reason: Reason) -> &'static str {
    match reason {
        Reason::NoSession | Reason::SessionTooLow => "it needed the session for another client",
        Reason::ReleaseTooLow => "it requires a newer client than this one, which is release 0.17",
        Reason::ReleaseTooHigh | Reason::ReleaseMismatch | Reason::InvalidOperation => {
            "it is older than release 0.17.0"
        }
        Reason::InvalidBody | Reason::InvalidBodySize => "it expects another layout of requests",
    }
}

/// The identity of a client and its retry policy.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The id of the cluster.
    pub cluster: u128,
    /// The id of the client, which no other client of the cluster may have.
    pub client: u128,
    /// A monotonic clock, in nanoseconds.
    pub clock: fn() -> u64,
    /// A request is sent again after this time without a reply. The default is 3 s.
    pub resend_after: Duration,
    /// A request fails after this many attempts. By default there is no limit.
    pub attempts_max: u32,
    /// A request fails after this time. By default there is no limit.
    pub timeout: Duration,
    /// If true (the default), the client finds the leader by pinging all replicas, and the addresses must be in the
    /// cluster's order.
    ///
    /// If false, the client uses the first address, and moves to the next only when its connection fails. That suits
    /// Quorate, where every gateway accepts requests.
    pub follows_leader: bool,
    /// Another thread can set this flag to make the current request fail before its next attempt.
    pub stopped: Arc<AtomicBool>,
}

impl Options {
    /// Returns the default options for the client with this id.
    #[must_use]
    pub fn new(cluster: u128, client: u128, clock: fn() -> u64) -> Self {
        Self {
            cluster,
            client,
            clock,
            resend_after: Duration::from_secs(3),
            attempts_max: u32::MAX,
            timeout: Duration::MAX,
            follows_leader: true,
            stopped: Arc::default(),
        }
    }

    fn now(&self) -> Duration {
        Duration::from_nanos((self.clock)())
    }
}

/// A session with a cluster.
#[derive(Debug)]
pub struct Client {
    options: Options,
    replicas: Vec<Replica>,
    /// The common header fields. The `view` field identifies the leader, and stays 0 unless `follows_leader` is set.
    envelope: Envelope,
    /// The number of replicas that the client has given up on in this view.
    skipped: usize,
    /// The header of the next request. Its `parent` chains it to the previous reply.
    next: Request,
    /// The size of the longest body that the cluster accepts or sends, in bytes.
    body_max: usize,
}

#[derive(Debug)]
struct Replica {
    address: String,
    connection: Option<(TcpStream, Reader)>,
    /// The last reason why the replica did not reply, for the error message.
    failure: String,
}

impl Client {
    /// Registers a session with the cluster at these addresses, each of the form `host:port`.
    ///
    /// # Errors
    /// Fails if no replica replies in time, or if the cluster refuses the session.
    pub fn connect(addresses: &[impl ToString], options: Options) -> Result<Self, ClientError> {
        let replicas = addresses.iter().map(|address| Replica {
            address: address.to_string(),
            connection: None,
            failure: "no reply".to_owned(),
        });
        let mut client = Self {
            replicas: replicas.collect(),
            envelope: Envelope {
                cluster: options.cluster,
                view: 0,
                release: Release::MIN,
                replica: 0,
            },
            skipped: 0,
            next: Request {
                parent: 0,
                client: options.client,
                session: 0,
                timestamp: 0,
                number: 0,
                operation: REGISTER,
                latency: 0,
                checksum: 0,
            },
            body_max: BODY_BYTES_MAX,
            options,
        };
        client.find_leader();
        let reply = client.exchange(REGISTER, &[0; REGISTER_BYTES])?;
        let body_max = reply.first_chunk().ok_or(ClientError::BadReply(REGISTER))?;
        client.body_max = BODY_BYTES_MAX.min(u32::from_le_bytes(*body_max) as usize);
        Ok(client)
    }

    /// Returns the largest number of results in one reply, or 0 if the operation is unknown.
    #[must_use]
    pub fn results_max(&self, operation: u8) -> usize {
        Shape::of(operation).map_or(0, |shape| {
            let trailer = if shape.batched { shape.result_bytes } else { 0 };
            self.body_max.saturating_sub(trailer) / shape.result_bytes
        })
    }

    /// Creates accounts or transfers in one request, and returns the status of each.
    ///
    /// # Errors
    /// Fails as `request` does.
    pub fn create<T: IntoBytes + Immutable>(
        &mut self,
        operation: u8,
        events: &[T],
    ) -> Result<Vec<u32>, ClientError> {
        // A result has 8 bytes of timestamp, 4 of status, and 4 reserved ones.
        let results: Vec<[U32; 4]> = self.request(operation, events)?;
        Ok(results.iter().map(|result| result[2].get()).collect())
    }

    /// Sends events, ids or one filter, and returns the results. A lookup whose results may not fit
    /// into one reply is split into several requests.
    ///
    /// # Errors
    /// Fails if no replica replies in time, the session has ended, or a message is malformed.
    pub fn request<T, R>(&mut self, operation: u8, events: &[T]) -> Result<Vec<R>, ClientError>
    where
        T: IntoBytes + Immutable,
        R: FromBytes + Immutable + KnownLayout + Unaligned + Clone,
    {
        let shape = Shape::of(operation).filter(|shape| shape.event_bytes == size_of::<T>());
        let shape = shape.ok_or(ClientError::BadRequest(operation))?;
        let mut results = Vec::new();
        for part in events.chunks(self.results_max(operation).max(1)) {
            if part.len() > shape.events_max() {
                return Err(ClientError::BadRequest(operation));
            }
            let mut body = part.as_bytes().to_vec();
            if shape.batched {
                batches::close(&mut body, 0, &[part.len() as u16], shape.event_bytes);
            }
            let reply = self.exchange(operation, &body)?;
            let bytes = match shape.batched {
                true => Batches::parse(&reply, shape.result_bytes).map(|all| all.elements()),
                false => Ok(&reply[..]),
            };
            let rows = bytes.ok().and_then(|all| <[R]>::ref_from_bytes(all).ok());
            results.extend_from_slice(rows.ok_or(ClientError::BadReply(operation))?);
        }
        Ok(results)
    }

    /// Sends a request until it gets a reply, and returns the body of that reply.
    fn exchange(&mut self, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        self.next.operation = operation;
        let request = self.next;
        self.next.number += 1;
        let deadline = self.options.now().saturating_add(self.options.timeout);
        for _ in 0..self.options.attempts_max {
            if self.options.stopped.load(Ordering::Relaxed) {
                return Err(ClientError::Stopped);
            }
            let left = deadline.saturating_sub(self.options.now());
            if left.is_zero() || self.replicas.is_empty() {
                break;
            }
            let index = (self.envelope.view as usize + self.skipped) % self.replicas.len();
            let timeout = left.min(self.options.resend_after);
            match self.call(index, Message::Request(request), body, timeout) {
                Ok(frame) => return self.accept(frame),
                Err(ErrorKind::TimedOut) if !self.options.follows_leader => {}
                Err(_) => {
                    self.skipped += 1;
                    std::thread::park_timeout(timeout / 10);
                    self.find_leader();
                }
            }
        }
        let line = |replica: &Replica| format!("{}: {}", replica.address, replica.failure);
        let lines: Vec<String> = self.replicas.iter().map(line).collect();
        Err(ClientError::NoReply(lines.join("\n")))
    }

    /// Updates the session from a reply, and returns its body. An eviction becomes an error.
    fn accept(&mut self, frame: Frame) -> Result<Bytes, ClientError> {
        match frame.announced.message {
            Message::Eviction(eviction) => return Err(ClientError::Evicted(eviction.reason)),
            Message::Reply(reply) if reply.operation == REGISTER => {
                (self.next.parent, self.next.session) = (reply.context, reply.commit);
            }
            Message::Reply(reply) => self.next.parent = reply.context,
            _ => {}
        }
        Ok(frame.body)
    }

    /// Pings all replicas, to learn the newest view.
    fn find_leader(&mut self) {
        if !self.options.follows_leader {
            return;
        }
        for index in 0..self.replicas.len() {
            let ping = Message::Ping(Ping {
                client: self.next.client,
                sent_at: (self.options.clock)(),
                // Replicas before release 0.17.6 drop a ping with a session number other than 0.
                session: 0,
            });
            if self.call(index, ping, &[], CONNECT_TIMEOUT).is_ok() {
                "it answers pings, but no requests".clone_into(&mut self.replicas[index].failure);
            }
        }
    }

    /// Sends a ping or a request to one replica, and waits for the matching answer. If the answer merely times out, the
    /// connection stays open, because the answer may still arrive on it.
    fn call(
        &mut self,
        index: usize,
        message: Message,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Frame, ErrorKind> {
        let mut envelope = self.envelope;
        if matches!(message, Message::Ping(_)) {
            envelope.view = 0;
        }
        let bytes = [&message.encode(&envelope, body), body].concat();
        let replica = &mut self.replicas[index];
        let sent = replica.send(&bytes, self.options.resend_after);
        let (stream, reader) = match sent {
            Ok(connection) => connection,
            Err(error) => return Err(replica.disconnect(&error)),
        };
        let deadline = self.options.now().saturating_add(timeout);
        loop {
            let frame = match receive(stream, reader, &self.options, deadline) {
                Ok(frame) => frame.ok_or(ErrorKind::TimedOut)?,
                Err(error) => return Err(replica.disconnect(&error)),
            };
            let view = frame.announced.envelope.view;
            if self.options.follows_leader && view > self.envelope.view {
                (self.envelope.view, self.skipped) = (view, 0);
            }
            match (message, frame.announced.message) {
                (Message::Request(sent), Message::Reply(reply)) if reply.number == sent.number => {}
                (Message::Request(_), Message::Eviction(_)) => {}
                (Message::Ping(_), Message::Pong(_)) => {}
                // A message that was sent twice may be answered twice.
                _ => continue,
            }
            return Ok(frame);
        }
    }
}

impl Replica {
    /// Connects if necessary, writes the bytes, and returns the connection.
    fn send(&mut self, bytes: &[u8], timeout: Duration) -> io::Result<&mut (TcpStream, Reader)> {
        let mut connection = self.connection.take().ok_or(ErrorKind::NotConnected.into());
        if connection.is_err() {
            for address in self.address.to_socket_addrs()? {
                connection = connection.or_else(|_: io::Error| {
                    let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
                    stream.set_nodelay(true)?;
                    stream.set_write_timeout(Some(timeout))?;
                    Ok((stream, Reader::default()))
                });
            }
        }
        let connection = self.connection.insert(connection?);
        connection.0.write_all(bytes)?;
        Ok(connection)
    }

    fn disconnect(&mut self, error: &io::Error) -> ErrorKind {
        (self.connection, self.failure) = (None, error.to_string());
        ErrorKind::NotConnected
    }
}

/// Returns the next message of a connection, or `None` if none arrives before the deadline.
fn receive(
    stream: &mut TcpStream,
    reader: &mut Reader,
    options: &Options,
    deadline: Duration,
) -> io::Result<Option<Frame>> {
    loop {
        let frame = reader.next_frame().map_err(|error| {
            io::Error::other(format!("it does not speak TigerBeetle 0.17: {error}"))
        })?;
        let left = deadline.saturating_sub(options.now());
        if frame.is_some() || left.is_zero() {
            return Ok(frame);
        }
        stream.set_read_timeout(Some(left))?;
        match stream.read(reader.space()) {
            Ok(0) => {
                let cause = "it closed the connection: is the cluster id right?";
                return Err(io::Error::other(cause));
            }
            Ok(count) => reader.filled(count),
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted => {}
                _ => return Err(error),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tigerbeetle::message::{Pong, Reply};
    use crate::tigerbeetle::operation::LOOKUP_ACCOUNTS;
    use std::net::TcpListener;

    /// Returns the reply to REGISTER that opens session 5 and allows bodies of 1,024 bytes.
    fn registered(client: u128, envelope: &Envelope) -> Vec<u8> {
        let reply = Reply {
            request_checksum: 1,
            context: 0,
            client,
            commit: 5,
            timestamp: 1,
            number: 0,
            operation: REGISTER,
        };
        let body = [&1024_u32.to_le_bytes()[..], &[0; 60]].concat();
        [&Message::encode_reply(reply, envelope, &body)[..], &body].concat()
    }

    #[test]
    fn a_request_moves_to_the_next_address_unchanged() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
        let addresses = listeners
            .each_ref()
            .map(|one| one.local_addr().expect("it is bound"));
        let mut options = Options::new(7, 9, || 0);
        (options.follows_leader, options.attempts_max) = (false, 2);
        let own = options.clone();
        // The first server closes its connection without a reply, and the second one replies.
        let servers = std::thread::spawn(move || {
            let mut replies = [false, true].into_iter();
            listeners.map(|listener| {
                let (mut stream, _) = listener.accept().expect("the client connects");
                let frame = receive(&mut stream, &mut Reader::default(), &own, Duration::MAX);
                let announced = frame.expect("valid").expect("a request").announced;
                if replies.next() == Some(true) {
                    let reply = registered(9, &announced.envelope);
                    stream.write_all(&reply).expect("it is open");
                }
                announced
            })
        });
        let mut client = Client::connect(&addresses, options).expect("the second server replies");
        let [first, second] = servers.join().expect("the servers do not panic");
        assert_eq!(first, second);
        assert_eq!(
            (client.next.session, client.results_max(LOOKUP_ACCOUNTS)),
            (5, 7)
        );
        let unknown = client.create(0, &[0_u8]);
        assert!(matches!(unknown, Err(ClientError::BadRequest(0))));
        client.options.stopped.store(true, Ordering::Relaxed);
        let stopped = client.create(LOOKUP_ACCOUNTS, &[1_u128]);
        assert!(matches!(stopped, Err(ClientError::Stopped)));
    }

    /// Serves one connection as a replica of release 0.17.0 would. Returns how many pings it answered and how many it
    /// dropped.
    fn serve_as_first_release(listener: &TcpListener, options: &Options) -> (u32, u32) {
        let (mut stream, _) = listener.accept().expect("the client connects");
        let (mut reader, mut answered, mut dropped) = (Reader::default(), 0, 0);
        while let Ok(Some(frame)) = receive(&mut stream, &mut reader, options, Duration::MAX) {
            let envelope = frame.announced.envelope;
            let is_known = envelope.release <= Release::new(0, 17, 0);
            let answer = match frame.announced.message {
                Message::Ping(ping) if is_known && ping.session == 0 => {
                    answered += 1;
                    let sent_at = ping.sent_at;
                    Message::Pong(Pong { sent_at })
                        .encode(&envelope, &[])
                        .to_vec()
                }
                Message::Request(request) if is_known => registered(request.client, &envelope),
                _ => {
                    dropped += 1;
                    break;
                }
            };
            stream.write_all(&answer).expect("it is open");
        }
        (answered, dropped)
    }

    #[test]
    fn the_first_release_answers_pings_before_and_within_a_session() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let mut options = Options::new(7, 9, || 0);
        options.attempts_max = 1;
        let own = options.clone();
        let replica = std::thread::spawn(move || serve_as_first_release(&listener, &own));
        let mut client = Client::connect(&[address], options).expect("it is registered");
        assert_eq!(client.next.session, 5);
        client.find_leader();
        drop(client);
        assert_eq!(replica.join().expect("it does not panic"), (2, 0));
    }
}
