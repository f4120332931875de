//! A blocking connection for everything but the load: creating accounts, lookups, status and
//! histograms.
//!
//! - It sends one request at a time, and every call has a timeout.

use crate::basics::error::{BenchError, ProtocolFault};
use crate::nodes::access::Access;
use crate::nodes::status;
use bytes::Bytes;
use engine::monitor::histograms::Histograms;
use net::checksum::crc;
use net::client::{ClientConnection, ClientError, ClientOptions};
use net::frame::Kind;
use net::inspect::{InspectHead, ReportHead, Topic};
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use net::transport::Frame;
use std::net::SocketAddr;
use std::time::Duration;

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Control {
    node: u32,
    address: SocketAddr,
    connection: ClientConnection,
    answer_limit: Duration,
    requests: u64,
    records: Bytes,
}

/// The client id and request number by which a server recognises a repeated request. The default
/// value means that the request has no client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) client: u128,
    pub(crate) number: u64,
}

/// The target group, the operation and the consistency option of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestKind {
    pub(crate) group: u32,
    pub(crate) operation: u8,
    pub(crate) consistency: Consistency,
}

impl Control {
    /// Connects to a core of the node with this index.
    pub(crate) fn connect(access: Access, node: usize, core: u32) -> Result<Self, BenchError> {
        let mut control = Self::connect_within(access, node, core, CONNECT_TIMEOUT)?;
        control.answer_limit = REPLY_TIMEOUT;
        Ok(control)
    }

    /// Connects to a node that may be paused. `limit` is the timeout for connecting and for each
    /// reply.
    pub(crate) fn connect_within<'a>(
        access: impl Into<Access<'a>>,
        node: usize,
        core: u32,
        limit: Duration,
    ) -> Result<Self, BenchError> {
        let access = access.into();
        let address = access.address(node, core);
        let node = access.nodes[node].id;
        let options = ClientOptions {
            timeout: limit,
            ..ClientOptions::new(access.cluster)
        };
        let connection = match access.keys {
            None => ClientConnection::connect_with(address, options),
            Some(keys) => ClientConnection::connect_secured(address, options, &keys.inspection),
        };
        let connection = connection.map_err(|source| BenchError::Connection {
            node,
            address,
            source,
        })?;
        Ok(Self {
            node,
            address,
            connection,
            answer_limit: limit,
            requests: 0,
            records: Bytes::new(),
        })
    }

    pub(crate) fn cores(&self) -> u32 {
        self.connection.welcome().cores.into()
    }

    pub(crate) fn node(&self) -> u32 {
        self.node
    }

    /// Sends a request with a body of `bulk` bytes, which `fill` writes, and returns the head of
    /// the reply. `records` then returns the reply's body.
    pub(crate) fn request(
        &mut self,
        kind: RequestKind,
        bulk: usize,
        fill: impl FnOnce(&mut [u8]),
    ) -> Result<ReplyHead, BenchError> {
        self.request_as(Caller::default(), kind, bulk, fill)
    }

    /// Sends a request as `request` does, with the client id and request number of `caller`.
    pub(crate) fn request_as(
        &mut self,
        caller: Caller,
        kind: RequestKind,
        bulk: usize,
        fill: impl FnOnce(&mut [u8]),
    ) -> Result<ReplyHead, BenchError> {
        self.requests += 1;
        let head = RequestHead {
            id: self.requests,
            group: kind.group.into(),
            operation: kind.operation,
            consistency: kind.consistency,
            client: caller.client,
            number: caller.number,
            ..RequestHead::default()
        };
        let mut records = vec![0; bulk];
        fill(&mut records);
        let sum = crc(&records);
        let sent = self.connection.send(&head, &[records.into()], sum);
        sent.map_err(|source| self.failed(source))?;
        let frame = self.receive(Kind::REPLY)?;
        let reply = ReplyHead::decode(&frame.head).map_err(|_| self.fault(ProtocolFault::Head))?;
        if reply.id != self.requests {
            return Err(self.fault(ProtocolFault::UnknownReply(reply.id)));
        }
        self.records = frame.bulk;
        Ok(reply)
    }

    /// Returns the body of the last reply.
    pub(crate) fn records(&self) -> &[u8] {
        &self.records
    }

    /// Requests and parses the status of the core.
    pub(crate) fn status(&mut self) -> Result<status::Status, BenchError> {
        let report = self.status_text()?;
        status::Status::parse(&report).map_err(|fault| self.fault(fault))
    }

    /// Requests the status of the core, and returns it as JSON text.
    pub(crate) fn status_text(&mut self) -> Result<Bytes, BenchError> {
        let report = self.inspect(Topic::Status, "its status")?;
        // A core that is still reading its log is treated as if it had not answered.
        if is_starting(&report) {
            return Err(self.failed(ClientError::TimedOut));
        }
        Ok(report)
    }

    /// Requests the core's latency histograms by stage, which count from the start of the core.
    pub(crate) fn stages(&mut self) -> Result<Histograms, BenchError> {
        let report = self.inspect(Topic::Histograms, "its histograms")?;
        Histograms::parse(&report).ok_or_else(|| self.fault(ProtocolFault::Histograms))
    }

    fn inspect(&mut self, topic: Topic, what: &'static str) -> Result<Bytes, BenchError> {
        self.requests += 1;
        let head = InspectHead {
            id: self.requests,
            topic,
            argument: 0,
        };
        self.connection
            .ask(&head)
            .map_err(|source| self.failed(source))?;
        let frame = self.receive(Kind::REPORT)?;
        let report =
            ReportHead::decode(&frame.head).map_err(|_| self.fault(ProtocolFault::Head))?;
        if report.id != self.requests {
            return Err(self.fault(ProtocolFault::UnknownReply(report.id)));
        }
        if report.status != Status::Ok {
            return Err(BenchError::Refused {
                node: self.node,
                what,
                status: report.status,
            });
        }
        Ok(frame.bulk)
    }

    fn receive(&mut self, kind: u8) -> Result<Frame, BenchError> {
        // Release the buffer of the previous reply, because the connection may need it for this
        // one.
        self.records = Bytes::new();
        let frame = self
            .connection
            .receive(self.answer_limit)
            .map_err(|source| self.failed(source))?;
        if frame.kind == kind {
            Ok(frame)
        } else {
            Err(self.fault(ProtocolFault::Kind(frame.kind)))
        }
    }

    fn failed(&self, source: ClientError) -> BenchError {
        BenchError::Connection {
            node: self.node,
            address: self.address,
            source,
        }
    }

    pub(crate) fn fault(&self, fault: ProtocolFault) -> BenchError {
        BenchError::Protocol {
            node: self.node,
            fault,
        }
    }
}

/// Returns whether a status report comes from a core that is still starting.
fn is_starting(report: &[u8]) -> bool {
    const STARTING: &[u8] = br#""storage":"starting""#;
    const BYTES_MAX: usize = 4 << 10;
    report.len() <= BYTES_MAX && report.windows(STARTING.len()).any(|part| part == STARTING)
}
