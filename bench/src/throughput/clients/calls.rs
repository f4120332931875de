//! The calls that the load makes, through a client library or over HTTP.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use ledger::details::Details;
use ledger::filter::AccountFilter;
use ledger::instruction::operation::CREATE_TRANSFERS;
use ledger::status::CreateTransferStatus;
use ledger::transfer::{Transfer, TransferFlags};
use serde::Deserialize;
use zerocopy::FromZeros;

use crate::basics::error::BenchError;
use crate::driver::session::{Session, failed};
use crate::generator::workload::mix;

/// The calls of one session, each of which waits for its reply.
pub(super) trait Calls: Send {
    /// Sends transfers, and returns the status of each.
    fn create(&mut self, transfers: &[Transfer]) -> Result<Vec<u32>, BenchError>;

    /// Looks accounts up, and returns the ids of those that were found.
    fn balances(&mut self, ids: &[u128]) -> Result<Vec<u128>, BenchError>;

    /// Reads an account's latest transfers, and returns the debit account and the credit account of each.
    fn statement(&mut self, account: u128, lines: u32) -> Result<Vec<[u128; 2]>, BenchError>;
}

impl Calls for &Session {
    fn create(&mut self, transfers: &[Transfer]) -> Result<Vec<u32>, BenchError> {
        let results = self.submit(transfers)?;
        Ok(results.iter().map(|result| result.status.get()).collect())
    }

    fn balances(&mut self, ids: &[u128]) -> Result<Vec<u128>, BenchError> {
        let found = self.lookup_accounts(ids)?;
        Ok(found.iter().map(|account| account.id.get()).collect())
    }

    fn statement(&mut self, account: u128, lines: u32) -> Result<Vec<[u128; 2]>, BenchError> {
        let mut filter = AccountFilter::new_zeroed();
        (filter.account_id, filter.limit) = (account.into(), lines.into());
        filter.flags =
            (AccountFilter::DEBITS | AccountFilter::CREDITS | AccountFilter::REVERSED).into();
        let sides = |line: &Transfer| [line.debit_account_id.get(), line.credit_account_id.get()];
        let found = Session::statement(self, filter)?;
        Ok(found.iter().map(sides).collect())
    }
}

/// A ledger client that gives every transfer an attachment.
pub(super) struct Attaching<'a> {
    session: &'a Session,
    bytes: usize,
    /// The random attachment for the transfer at each position of a request.
    details: Vec<Details>,
}

impl<'a> Attaching<'a> {
    pub(super) const fn new(session: &'a Session, bytes: usize) -> Self {
        Self {
            session,
            bytes,
            details: Vec::new(),
        }
    }
}

impl Calls for Attaching<'_> {
    fn create(&mut self, transfers: &[Transfer]) -> Result<Vec<u32>, BenchError> {
        for position in self.details.len()..transfers.len() {
            let random = (0..self.bytes).map(|at| mix((position * self.bytes + at) as u64) as u8);
            self.details
                .push(Details::attaching(Vec::from_iter(random)));
        }
        let results = self.session.call(CREATE_TRANSFERS, transfers, |client| {
            client.create_transfers_with(transfers.iter().zip(&self.details))
        })?;
        Ok(results.iter().map(|result| result.status.get()).collect())
    }

    fn balances(&mut self, ids: &[u128]) -> Result<Vec<u128>, BenchError> {
        Calls::balances(&mut self.session, ids)
    }

    fn statement(&mut self, account: u128, lines: u32) -> Result<Vec<[u128; 2]>, BenchError> {
        Calls::statement(&mut self.session, account, lines)
    }
}

/// The names of the flags that the workloads use.
const FLAGS: [(TransferFlags, &str); 3] = [
    (TransferFlags::LINKED, "\"linked\""),
    (TransferFlags::PENDING, "\"pending\""),
    (
        TransferFlags::POST_PENDING_TRANSFER,
        "\"post_pending_transfer\"",
    ),
];

/// A connection to the HTTP API of a node that the benchmark has started.
pub(super) struct HttpSession {
    stream: BufReader<TcpStream>,
    /// The body of the next request, and then that of its reply.
    body: Vec<u8>,
}

/// The fields that the load checks in each element of a JSON reply.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Element<'a> {
    id: &'a str,
    status: &'a str,
    debit_account_id: &'a str,
    credit_account_id: &'a str,
}

impl HttpSession {
    pub(super) fn connect(address: SocketAddr, timeout: Duration) -> Result<Self, BenchError> {
        let stream = TcpStream::connect(address).map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        stream.set_read_timeout(Some(timeout)).map_err(failed)?;
        Ok(Self {
            stream: BufReader::new(stream),
            body: Vec::new(),
        })
    }

    /// Writes `elements` as a JSON list into the body of the next request.
    fn list<T>(&mut self, elements: &[T], write: impl Fn(&mut Vec<u8>, &T) -> io::Result<()>) {
        self.body.clear();
        for (index, element) in elements.iter().enumerate() {
            self.body.push(if index == 0 { b'[' } else { b',' });
            write(&mut self.body, element).expect("writing to memory");
        }
        self.body.push(b']');
    }

    /// Sends the body with this method and path, and converts each element of the reply.
    fn request<R>(
        &mut self,
        line: &str,
        convert: impl Fn(&Element) -> Option<R>,
    ) -> Result<Vec<R>, BenchError> {
        let status = self.exchange(line).map_err(failed)?;
        let elements: Option<Vec<Element>> = serde_json::from_slice(&self.body).ok();
        let elements = elements.filter(|_| status == 200);
        let converted = elements.and_then(|all| all.iter().map(convert).collect());
        converted.ok_or_else(|| {
            let start = String::from_utf8_lossy(&self.body[..self.body.len().min(500)]);
            failed(format!("{line} was answered {status}: {start}"))
        })
    }

    /// Sends a request, and returns the status code of its reply.
    fn exchange(&mut self, line: &str) -> io::Result<u16> {
        let head = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            self.body.len()
        );
        (self.stream.get_mut()).write_all(&[head.as_bytes(), &self.body].concat())?;
        self.body.clear();
        while !self.body.ends_with(b"\r\n\r\n") {
            if self.stream.read_until(b'\n', &mut self.body)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let mut headers = [httparse::EMPTY_HEADER; 32];
        let mut reply = httparse::Response::new(&mut headers);
        reply.parse(&self.body).map_err(io::Error::other)?;
        let length =
            (reply.headers.iter()).find(|one| one.name.eq_ignore_ascii_case("content-length"));
        let length = length.and_then(|one| str::from_utf8(one.value).ok()?.parse().ok());
        let (status, length) =
            (reply.code.zip(length)).ok_or_else(|| io::Error::other("the reply has no length"))?;
        self.body.resize(length, 0);
        self.stream.read_exact(&mut self.body)?;
        Ok(status)
    }
}

impl Calls for HttpSession {
    fn create(&mut self, transfers: &[Transfer]) -> Result<Vec<u32>, BenchError> {
        self.list(transfers, |body, one| {
            let flags = FLAGS.iter().filter(|(flag, _)| one.flags().has(*flag));
            write!(
                body,
                r#"{{"id":"{}","debit_account_id":"{}","credit_account_id":"{}","amount":"{}","pending_id":"{}","ledger":{},"code":{},"flags":[{}]}}"#,
                one.id,
                one.debit_account_id,
                one.credit_account_id,
                one.amount,
                one.pending_id,
                one.ledger,
                one.code,
                Vec::from_iter(flags.map(|(_, name)| *name)).join(",")
            )
        });
        self.request("POST /v1/transfers", |one| {
            let mut all = CreateTransferStatus::ALL.iter();
            Some(all.find(|status| status.name() == one.status)?.number())
        })
    }

    fn balances(&mut self, ids: &[u128]) -> Result<Vec<u128>, BenchError> {
        self.list(ids, |body, id| write!(body, "\"{id}\""));
        self.request("POST /v1/lookup/accounts", |one| one.id.parse().ok())
    }

    fn statement(&mut self, account: u128, lines: u32) -> Result<Vec<[u128; 2]>, BenchError> {
        self.body.clear();
        let line = format!("GET /v1/accounts/{account}/transfers?reversed=true&limit={lines}");
        self.request(&line, |one| {
            let debit = one.debit_account_id.parse().ok()?;
            Some([debit, one.credit_account_id.parse().ok()?])
        })
    }
}
