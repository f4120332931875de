//! A customer's session with a region: one request at a time, in the protocol of TigerBeetle's clients.

use crate::error::BenchError;
use crate::world::check_stopped;
use bytes::Bytes;
use ledger::status::CreateResult;
use net::tigerbeetle::Release;
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::message::{Envelope, Message, Request};
use net::tigerbeetle::operation::{REGISTER, REGISTER_BYTES};
use net::tigerbeetle::reader::Reader;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The gateways of a region, and the persistence of a customer that uses them.
#[derive(Clone, Debug)]
pub(crate) struct Gateways {
    pub(crate) cluster: u64,
    /// The customer begins with the first address, and takes the next when its connection fails.
    pub(crate) addresses: Vec<SocketAddr>,
    /// A request is sent again after this time without an answer, as TigerBeetle's clients do.
    pub(crate) timeout: Duration,
    /// A request fails after it has been sent this many times.
    pub(crate) tries: u32,
}

/// A session with one region.
#[derive(Debug)]
pub(crate) struct Customer {
    gateways: Gateways,
    stream: Option<(TcpStream, Reader)>,
    client: u128,
    session: u64,
    number: u32,
    parent: u128,
    /// Once this is true nothing more is asked.
    stopped: Arc<AtomicBool>,
}

impl Customer {
    /// Registers a session; `client` must be unique.
    pub(crate) fn register(
        gateways: Gateways,
        client: u128,
        stopped: Arc<AtomicBool>,
    ) -> Result<Self, BenchError> {
        let mut customer = Self {
            gateways,
            stream: None,
            client,
            session: 0,
            number: 0,
            parent: 0,
            stopped,
        };
        let (session, _) = customer.ask(REGISTER, &[0; REGISTER_BYTES])?;
        customer.session = session;
        Ok(customer)
    }

    /// The status of each event.
    pub(crate) fn create<T: IntoBytes + Immutable>(
        &mut self,
        operation: u8,
        events: &[T],
    ) -> Result<Vec<u32>, BenchError> {
        let results: Vec<CreateResult> = self.request(operation, events)?;
        Ok(results.iter().map(|result| result.status.get()).collect())
    }

    /// Sends one batch and returns its results.
    pub(crate) fn request<T, R>(
        &mut self,
        operation: u8,
        events: &[T],
    ) -> Result<Vec<R>, BenchError>
    where
        T: IntoBytes + Immutable,
        R: FromBytes + Immutable + KnownLayout + Unaligned + Copy,
    {
        let mut body = events.as_bytes().to_vec();
        let count = u16::try_from(events.len()).expect("a batch of few events");
        batches::close(&mut body, 0, &[count], size_of::<T>());
        self.number += 1;
        let (_, body) = self.ask(operation, &body)?;
        let bad = || BenchError::io("reading an answer")(ErrorKind::InvalidData.into());
        let batches = Batches::parse(&body, size_of::<R>()).map_err(|_| bad())?;
        let results = <[R]>::ref_from_bytes(batches.elements()).map_err(|_| bad())?;
        Ok(results.to_vec())
    }

    /// Sends a request until it is answered. Returns the commit number in the reply, and its body.
    fn ask(&mut self, operation: u8, body: &[u8]) -> Result<(u64, Bytes), BenchError> {
        let is_first = operation == REGISTER;
        let request = Message::Request(Request {
            parent: if is_first { 0 } else { self.parent },
            client: self.client,
            session: if is_first { 0 } else { self.session },
            timestamp: 0,
            number: self.number,
            operation,
            latency: 0,
            checksum: 0,
        });
        let envelope = Envelope {
            cluster: self.gateways.cluster.into(),
            view: 0,
            release: Release::MAX,
            replica: 0,
        };
        let mut bytes = request.encode(&envelope, body).to_vec();
        bytes.extend_from_slice(body);
        let mut last = io::Error::from(ErrorKind::TimedOut);
        for _ in 0..self.gateways.tries {
            check_stopped(&self.stopped)?;
            match self.exchange(&bytes) {
                Ok(Some(answer)) => return Ok(answer),
                Ok(None) => {
                    last = io::Error::other("the session was evicted");
                    break;
                }
                Err(error) => {
                    let is_late =
                        matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
                    if !is_late {
                        self.stream = None;
                        self.gateways.addresses.rotate_left(1);
                        std::thread::park_timeout(self.gateways.timeout / 10);
                    }
                    last = error;
                }
            }
        }
        Err(BenchError::io("asking a region")(last))
    }

    /// Sends a request once and reads its reply. Returns `None` if the session was evicted.
    fn exchange(&mut self, bytes: &[u8]) -> io::Result<Option<(u64, Bytes)>> {
        if self.stream.is_none() {
            let stream = TcpStream::connect(self.gateways.addresses[0])?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(self.gateways.timeout))?;
            self.stream = Some((stream, Reader::default()));
        }
        let (stream, reader) = self.stream.as_mut().expect("it was opened");
        stream.write_all(bytes)?;
        loop {
            let frame = reader.next_frame();
            let frame = frame.map_err(|_| io::Error::from(ErrorKind::InvalidData))?;
            let Some(frame) = frame else {
                match stream.read(reader.space())? {
                    0 => return Err(ErrorKind::UnexpectedEof.into()),
                    count => reader.filled(count),
                }
                continue;
            };
            match frame.announced.message {
                Message::Reply(reply) if reply.number == self.number => {
                    self.parent = reply.context;
                    return Ok(Some((reply.commit, frame.body)));
                }
                // A repeated request may be answered twice.
                Message::Reply(_) | Message::Pong(_) => {}
                Message::Eviction(_) => return Ok(None),
                _ => return Err(ErrorKind::ConnectionAborted.into()),
            }
        }
    }
}
