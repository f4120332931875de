//! The ledger client's connection to a gateway, which executes its requests and can reach other
//! regions.
//!
//! - The client uses one gateway at a time. If that gateway fails or is silent, all unanswered
//!   requests go to the next one.
//! - A cross-region payment may take long, so pings check that the gateway is alive. A gateway that
//!   answers pings but not requests is also abandoned, after a timeout that doubles each time.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use machine::caller::Caller;
use machine::ids::Time;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use net::tigerbeetle::Release;
use net::tigerbeetle::message::{Envelope, Message, Ping, Request};
use net::tigerbeetle::operation::REGISTER;
use net::tigerbeetle::reader::Reader;
use net::tls::credentials::Protocol;
use net::tls::stream::Wire;

use crate::service::coordinator::rerouting::take_version;
use crate::service::coordinator::withdrawal::WITHOUT_SESSION;
use crate::service::coordinator::{IS_READING, READING};
use crate::service::gateway::delegates::Delegation;
use node::client::upstreams::{REDIAL_NS, SILENT_NS};
use node::network::addresses::host_name::HostName;
use node::network::addresses::place::Place;
use node::network::tls::Tls;

const TOKEN: Token = Token(usize::MAX - 1);
const PING_NS: u64 = SILENT_NS / 4;
/// The initial timeout for a request at one gateway.
const TIMEOUT_NS: u64 = transaction::regions::PATIENCE_NS_DEFAULT;

struct Connection {
    wire: Wire<TcpStream>,
    reader: Reader,
    unsent: BytesMut,
    received_at: Time,
    pinged_at: Time,
}

/// A request without an answer.
struct Open {
    request: Request,
    bytes: Vec<u8>,
    sent_at: Time,
    _delegation: Option<Delegation>,
}

/// An answer from a gateway, and its body.
pub(super) type GatewayReply = (Message, Bytes);

/// The gateway connection of one worker, with its unanswered requests.
pub(super) struct Gateways {
    envelope: Envelope,
    addresses: Vec<HostName>,
    tls: Option<Tls>,
    connection: Option<Connection>,
    failures: usize,
    redial_at: Time,
    was_reached: bool,
    timeout_ns: u64,
    /// The unanswered requests, by client id.
    open: BTreeMap<u128, Open>,
}

impl Gateways {
    /// Resolves the gateways' names for the first time, which may block.
    pub(super) fn new(cluster: u64, addresses: &[Place], tls: Option<Tls>) -> Self {
        Self {
            // The view number stays 0. A gateway serves a client with an outdated view itself,
            // instead of leaving the request to the leader's gateway.
            envelope: Envelope {
                cluster: cluster.into(),
                view: 0,
                release: Release::MAX,
                replica: 0,
            },
            addresses: addresses.iter().cloned().map(HostName::resolved).collect(),
            tls,
            connection: None,
            failures: 0,
            redial_at: Time(0),
            was_reached: false,
            timeout_ns: TIMEOUT_NS,
            open: BTreeMap::new(),
        }
    }

    /// Queues a request; `turn` sends it.
    pub(super) fn request(
        &mut self,
        request: Request,
        caller: Option<Caller>,
        body: &[u8],
        now: Time,
    ) {
        let header = Message::Request(request).encode(&self.envelope, body);
        let bytes = [&header[..], body].concat();
        if let Some(connection) = &mut self.connection {
            connection.unsent.extend_from_slice(&bytes);
            if self.open.is_empty() {
                connection.received_at = now;
            }
        }
        self.open.remove(&request.client);
        let caller = caller.or((request.operation == REGISTER).then_some(Caller::LOCAL));
        self.open.insert(
            request.client,
            Open {
                _delegation: caller.map(|caller| Delegation::new(request.client, caller)),
                request,
                bytes,
                sent_at: now,
            },
        );
    }

    /// Stops repeating this client's request, and ignores its answer.
    pub(super) fn forget(&mut self, client: u128) {
        self.open.remove(&client);
    }

    /// Reads and writes as much as possible without blocking, and returns the answers.
    ///
    /// # Errors
    /// Returns the last error if every gateway was tried and none has ever answered.
    pub(super) fn turn(&mut self, registry: &Registry, now: Time) -> io::Result<Vec<GatewayReply>> {
        let mut replies = Vec::new();
        if let Err(error) = self.exchange(registry, now, &mut replies) {
            let address = self.current().place().clone();
            self.failures += 1;
            self.redial_at = now.plus(REDIAL_NS);
            if !self.was_reached && self.failures >= self.addresses.len() {
                let text = format!(
                    "{address}: {error}; check the cluster's number, and that this is the address after --tigerbeetle"
                );
                return Err(io::Error::new(error.kind(), text));
            }
        }
        Ok(replies)
    }

    fn current(&mut self) -> &mut HostName {
        let at = self.failures % self.addresses.len();
        &mut self.addresses[at]
    }

    /// Connects if necessary, reads answers, checks timeouts and writes. An error drops the
    /// connection.
    fn exchange(
        &mut self,
        registry: &Registry,
        now: Time,
        replies: &mut Vec<GatewayReply>,
    ) -> io::Result<()> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None if self.open.is_empty() || now < self.redial_at => return Ok(()),
            None => self.dial(registry, now)?,
        };
        until_blocked(self.read(&mut connection, now, replies))?;
        if let Some(oldest) = self.open.values().min_by_key(|open| open.sent_at) {
            let is_late = now.since(oldest.sent_at) > self.timeout_ns;
            if is_late {
                self.timeout_ns = self.timeout_ns.saturating_mul(2);
            }
            if is_late || now.since(connection.received_at) > SILENT_NS {
                return Err(ErrorKind::TimedOut.into());
            }
            if now.since(connection.pinged_at) > PING_NS {
                let (request, has_session) = (
                    oldest.request,
                    take_version(oldest.request.parent).1 != WITHOUT_SESSION,
                );
                let ping = Message::Ping(Ping {
                    client: request.client,
                    session: if has_session { request.session } else { 0 },
                    sent_at: IS_READING,
                });
                connection
                    .unsent
                    .extend_from_slice(&ping.encode(&self.envelope, &[]));
                connection.pinged_at = now;
            }
        } else {
            self.timeout_ns = TIMEOUT_NS;
        }
        until_blocked(connection.write())?;
        self.connection = Some(connection);
        Ok(())
    }

    fn dial(&mut self, registry: &Registry, now: Time) -> io::Result<Connection> {
        let unknown = || io::Error::other("the name cannot be looked up");
        let address = self.current().next_address(now, drop);
        let mut stream = TcpStream::connect(address.ok_or_else(unknown)?)?;
        stream.set_nodelay(true)?;
        registry.register(&mut stream, TOKEN, Interest::READABLE | Interest::WRITABLE)?;
        let wire = match &self.tls {
            None => Wire::plain(stream),
            Some(tls) => Wire::dialled(stream, tls.credentials(), Protocol::TigerBeetle)
                .map_err(io::Error::other)?,
        };
        let mut unsent = BytesMut::new();
        for open in self.open.values_mut() {
            unsent.extend_from_slice(&open.bytes);
            open.sent_at = now;
        }
        Ok(Connection {
            wire,
            reader: Reader::default(),
            unsent,
            received_at: now,
            pinged_at: now,
        })
    }

    fn read(
        &mut self,
        connection: &mut Connection,
        now: Time,
        replies: &mut Vec<GatewayReply>,
    ) -> io::Result<()> {
        loop {
            let Some(frame) = connection.reader.next_frame().map_err(io::Error::other)? else {
                match connection.wire.read(connection.reader.space())? {
                    0 => return Err(io::Error::other("it closed the connection")),
                    count => connection.reader.filled(count),
                }
                connection.received_at = now;
                continue;
            };
            self.was_reached = true;
            let message = frame.announced.message;
            let (client, answers) = match message {
                Message::Reply(reply) => (reply.client, Some((reply.number, reply.operation))),
                Message::Eviction(eviction) => (eviction.client, None),
                Message::Pong(pong) if pong.sent_at == READING => {
                    // Restart the timeouts, because the read is still running, and another gateway
                    // would have to begin it again.
                    self.open.values_mut().for_each(|open| open.sent_at = now);
                    continue;
                }
                Message::Ping(_) | Message::Pong(_) | Message::Request(_) => continue,
            };
            if let Some(Open { request, .. }) = self.open.get(&client)
                && answers.is_none_or(|answers| answers == (request.number, request.operation))
            {
                self.open.remove(&client);
                replies.push((message, frame.body));
            }
        }
    }
}

impl Connection {
    fn write(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match self.wire.write(&self.unsent)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.unsent.advance(count),
            }
        }
        self.wire.flush()
    }
}

/// Turns the errors that only mean "try again later" into success.
fn until_blocked(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::NotConnected | ErrorKind::Interrupted => Ok(()),
        _ => Err(error),
    })
}
