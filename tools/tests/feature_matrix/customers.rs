//! A bank's workload, which simulated customers send over HTTP while the operator carries out a procedure.
//!
//! The workload has payments, holds, posts, linked fees and exchanges, with random ids. The customers have little
//! money, so many payments are refused. They have their own ledgers and their own model, so that model predicts every
//! answer, whatever else the test books meanwhile.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::clock::SystemClock;
use engine::{AccountFlags, CreateTransferStatus as Status, Transfer, TransferFlags};
use foundation::split_mix::SplitMix64;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::Value;

use super::deployment::{Deployment, WALLET};
use super::interfaces::{Interface, deciding, http_of, list, number, to_json};
use super::model::{Model, ledger_of, row_of};
use crate::caller::account;
use crate::http::client::{Http, JSON, column};
use crate::http::roles::client_config;
use crate::processes::{SetOnDrop, eventually, results_of};

/// The bank's own account in each ledger, which takes the fees and is the other side of exchanges. The
/// ledgers are in different groups. The ids of the customers' accounts follow these.
const TILLS: [u128; 2] = [400, 500];
const CUSTOMERS_PER_LEDGER: u64 = 20;
const DEPOSIT: u128 = 1_000;
const CHAINS_PER_REQUEST: usize = 10;
const PAUSE: Duration = Duration::from_millis(200);
/// The time after which a customer tries another node.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Customers {
    pub(super) model: Model,
    /// The ids of the booked transfers that have a description.
    pub(super) described: BTreeSet<u128>,
    random: SplitMix64,
    holds: VecDeque<Transfer>,
    /// The requests since the present procedure began.
    requests: Vec<Request>,
}

struct Request {
    /// The chains. Each comes with the status that the model gives it, and the statuses that a repetition may get.
    chains: Vec<(Vec<Transfer>, Status, &'static [Status])>,
    body: String,
    /// The wall-clock time of the answer, or `None` while the outcome is unknown.
    answered_at: Option<u64>,
}

/// The answers that a request may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    New,
    Repeated,
    Either,
}

impl Customers {
    /// Opens the accounts, and pays a deposit into each.
    pub(super) fn open(deployment: &Deployment, seed: u64) -> Self {
        let (mut model, client) = (Model::default(), deployment.ledger_client(WALLET));
        for till in TILLS {
            let ids = Vec::from_iter((1..=CUSTOMERS_PER_LEDGER).map(|nth| till + u128::from(nth)));
            let limit = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS;
            let limited = |id: &u128| account(*id, ledger_of(till)).with_flags(limit);
            let mut accounts = Vec::from_iter(ids.iter().map(limited));
            accounts.push(account(till, ledger_of(till)));
            let results = results_of(client.create_accounts(&accounts));
            assert!(results.iter().all(|result| result.is_created()));
            let opened = accounts.iter().map(|one| (one.id.get(), [0; 4]));
            model.accounts.extend(opened);
            model.credit_limits.extend(ids.iter().map(|id| (*id, 0)));
        }
        let mut this = Self {
            model,
            described: BTreeSet::new(),
            random: SplitMix64::new(seed ^ TILLS[0] as u64),
            holds: VecDeque::new(),
            requests: Vec::new(),
        };
        let customers = Vec::from_iter(this.model.credit_limits.keys().copied());
        let deposit = |id| vec![this.transfer(id - id % 100, id, DEPOSIT)];
        let deposits = customers.into_iter().map(deposit).collect();
        this.add_request(deposits);
        this.settle(deployment, None);
        this
    }

    /// Runs `procedure`, and sends requests from another thread until it returns. The last request may
    /// be left without an answer.
    pub(super) fn pay_during(&mut self, mut api: Api, procedure: impl FnOnce()) {
        let has_ended = AtomicBool::new(false);
        let goes_on = || !has_ended.load(Ordering::Relaxed);
        std::thread::scope(|scope| {
            let _ending = SetOnDrop(&has_ended);
            scope.spawn(|| {
                while goes_on() {
                    let chains = (0..CHAINS_PER_REQUEST).map(|_| self.chain()).collect();
                    let (request, mut expected) = (self.add_request(chains), Expected::New);
                    while goes_on() && api.send(request, expected).is_err() {
                        expected = Expected::Either;
                        std::thread::park_timeout(PAUSE);
                    }
                    std::thread::park_timeout(PAUSE);
                }
            });
            procedure();
        });
    }

    /// Repeats the requests that were sent during the last procedure, in their order. The ledger must recognise each
    /// answered request as a repetition, unless the cluster was restored to an earlier time.
    pub(super) fn settle(&mut self, deployment: &Deployment, restored_to: Option<u64>) {
        let (mut api, kept_until) = (Api::of(deployment), restored_to.unwrap_or(u64::MAX));
        for mut request in std::mem::take(&mut self.requests) {
            let expected = match request.answered_at {
                Some(time) if time <= kept_until => Expected::Repeated,
                _ => Expected::Either,
            };
            eventually(|| (api.send(&mut request, expected)).map_err(|error| error.to_string()));
        }
    }

    /// Compares all transfers of the customers with the model, including their descriptions.
    pub(super) fn compare(&self, deployment: &Deployment) {
        let mut http = http_of(deployment, &deployment.nodes[0], WALLET);
        for transfers in self.model.transfers.chunks(1_000) {
            let ids = Vec::from_iter(transfers.iter().map(|one| one.id.get()));
            let rows = http.transfers(&ids).into_iter().map(|found| found.0);
            assert!(rows.eq(transfers.iter().map(row_of)), "{ids:?}");
            let ids = Value::from_iter(ids.iter().map(u128::to_string));
            let found = http.post("/v1/lookup/transfers?details=true&timeout_ms=60000", &ids);
            for row in list(&found) {
                let id = number(&row["id"]);
                let expected = self.described.contains(&id).then(|| description(id));
                assert_eq!(row["description"].as_str(), expected.as_deref(), "{row}");
            }
        }
    }

    /// Returns a transfer with a random id. The id has 64 bits, because the test's JSON parser would
    /// round a longer one.
    fn transfer(&mut self, debit: u128, credit: u128, amount: u128) -> Transfer {
        let transfer = Transfer::new(self.random.next_u64().into(), ledger_of(debit), 1);
        transfer.between(debit, credit).with_amount(amount)
    }

    /// Returns the next chain. Each kind of chain is as frequent as in the benchmark's workload `bank`.
    fn chain(&mut self) -> Vec<Transfer> {
        let side = self.random.below(2) as usize;
        let (till, other_till) = (TILLS[side], TILLS[1 - side]);
        let first = self.random.below(CUSTOMERS_PER_LEDGER);
        let step = 1 + self.random.below(CUSTOMERS_PER_LEDGER - 1);
        let [payer, payee] = [first, (first + step) % CUSTOMERS_PER_LEDGER].map(u128::from);
        let (payer, payee) = (till + 1 + payer, till + 1 + payee);
        let amount = u128::from(1 + self.random.below(400));
        let payment = self.transfer(payer, payee, amount);
        let linked = |transfer: Transfer| transfer.with_flags(TransferFlags::LINKED);
        match self.random.below(100) {
            55..70 => vec![payment.pending(0)],
            70..85 if !self.holds.is_empty() => {
                let hold = self.holds.pop_front().expect("there is one");
                let [id, debit, credit, amount] = row_of(&hold);
                let post = self.transfer(debit, credit, 0).posting(id);
                vec![post.with_amount(amount)]
            }
            85..95 => vec![linked(payment), self.transfer(payer, till, 1)],
            95.. => vec![
                linked(self.transfer(payer, till, amount)),
                self.transfer(other_till, payer - till + other_till, amount),
            ],
            _ => vec![payment],
        }
    }

    /// Books the chains in the model, and returns them as a request that has yet to be sent.
    fn add_request(&mut self, chains: Vec<Vec<Transfer>>) -> &mut Request {
        let (mut events, mut judged) = (Vec::new(), Vec::new());
        for chain in chains {
            let status = self.model.book(&chain);
            for transfer in &chain {
                let (id, mut event) = (transfer.id.get(), to_json(transfer));
                let is_described = transfer.pending_id == 0;
                if is_described {
                    event["description"] = description(id).into();
                }
                events.push(event);
                if status == Status::Created {
                    self.described.extend(is_described.then_some(id));
                    let is_hold = transfer.flags().has(TransferFlags::PENDING);
                    self.holds.extend(is_hold.then_some(*transfer));
                }
            }
            let repeated: &[Status] = match status {
                Status::Created => &[Status::Exists],
                _ if self.model.has_spent(&chain[0]) => &[Status::IdAlreadyFailed],
                // Only the fee has used up its id, so a repetition evaluates the preceding payment again.
                _ => &[Status::IdAlreadyFailed, Status::ExceedsCredits],
            };
            judged.push((chain, status, repeated));
        }
        self.requests.push(Request {
            chains: judged,
            body: Value::from(events).to_string(),
            answered_at: None,
        });
        self.requests.last_mut().expect("it was just added")
    }
}

fn description(id: u128) -> String {
    format!("Invoice {id}")
}

/// The customers' connection to the nodes' HTTP API. After a failure it switches to the next node.
pub(super) struct Api {
    nodes: VecDeque<(String, SocketAddr)>,
    config: Arc<ClientConfig>,
    connection: Option<Http<StreamOwned<ClientConnection, TcpStream>>>,
}

impl Api {
    pub(super) fn of(deployment: &Deployment) -> Self {
        let nodes = deployment.nodes.iter();
        let certificates = deployment.path(&deployment.certificates());
        Self {
            nodes: nodes.map(|node| (node.host(), node.http)).collect(),
            config: client_config(&certificates, Some(WALLET)),
            connection: None,
        }
    }

    fn connect(&mut self) -> io::Result<Http<StreamOwned<ClientConnection, TcpStream>>> {
        self.nodes.rotate_left(1);
        let (host, address) = self.nodes[0].clone();
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let host = host.try_into().expect("a host name");
        let tls = ClientConnection::new(Arc::clone(&self.config), host).expect("it is valid");
        Ok(Http(BufReader::new(StreamOwned::new(tls, stream))))
    }

    /// Sends a request once, and checks the status of each chain. An error leaves the outcome unknown.
    fn send(&mut self, request: &mut Request, expected: Expected) -> io::Result<()> {
        let mut http = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        http.send("POST /v1/transfers", JSON, &request.body)?;
        let (code, reply) = http.receive()?;
        if code >= 500 {
            return Err(io::Error::other(reply.to_string()));
        }
        assert_eq!(code, 200, "{reply}");
        let statuses = column(&reply, "status");
        let mut statuses = statuses.iter().map(String::as_str);
        for (chain, new, repeated) in &request.chains {
            let answer = deciding(Vec::from_iter(statuses.by_ref().take(chain.len())));
            let is_right = answer == new.name() && expected != Expected::Repeated
                || repeated.iter().any(|one| answer == one.name()) && expected != Expected::New;
            assert!(is_right, "{answer} for {expected:?} {new:?}: {chain:?}");
        }
        (self.connection, request.answered_at) = (Some(http), Some(SystemClock.wall()));
        Ok(())
    }
}
