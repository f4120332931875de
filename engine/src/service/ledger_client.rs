//! The ledger client: typed calls that block or can be awaited, combined into batches and sent to
//! the right cores.
//!
//! ```no_run
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use engine::ledger_client::LedgerClient;
//! let client = LedgerClient::connect(7, &["127.0.0.1:4000".parse()?])?;
//! let pending = client.lookup_accounts(&[1, 2])?; // sent; the error may be `Busy`
//! let accounts = pending.wait()?;                 // or, in any runtime: pending.await
//! # let _ = accounts; Ok(()) }
//! ```
//!
//! - All callers share one worker thread and a few sessions. Calls that arrive while requests are
//!   in flight are sent together in the next request.
//! - Each call is a separate batch, so a chain or a run of imported events never mixes with other
//!   calls.
//! - A call that waits for an open chain, for another region or for the object store does not block other calls, so
//!   later calls may overtake it. The exception is a repetition of the same write, which waits until the original has
//!   ended.
//! - An acknowledged write is durable on a quorum. The client retries after a lost connection or a
//!   leader's failure, and the write is still executed exactly once.
//! - The queue is bounded. When it is full, a call returns `Busy` at once, and `room` reports the
//!   free capacity.
//! - While a request is overdue, the client searches for nodes that have joined or moved.

mod call;
pub mod choices;
mod demands;
mod details;
pub mod dispatcher;
mod gateways;
mod layout_check;
mod polled;
mod sessionless;
mod signatures;
mod silent_groups;
mod slot;
mod worker;

use std::net::SocketAddr;
use std::sync::Arc;

use ledger::account::{Account, AccountBalance};
use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use ledger::filter::{AccountFilter, QueryFilter, TransferFilter};
use ledger::instruction::operation;
use ledger::operations::{Body, Operation};
use ledger::period::{AccountSums, BalanceAt, Moment, SumsFilter};
use ledger::pieces::Events;
use ledger::status::CreateResult;
use ledger::transfer::Transfer;
use machine::caller::Caller;
use net::client::ClientError;
use net::tigerbeetle::message::Reason;
use net::tigerbeetle::operation::Shape;
use zerocopy::{Immutable, IntoBytes};

use crate::service::coordinator::withdrawal::WITH_DUPLICATES;
use crate::service::gateway::shapes::shape_of;
use crate::service::ledger_client::call::QueuedCall;
pub use crate::service::ledger_client::details::PendingDetails;
pub use crate::service::ledger_client::polled::PolledWorker;
pub use crate::service::ledger_client::slot::Pending;
use crate::service::ledger_client::worker::{Route, Worker};
use node::client::discovery::Discovery;
pub use node::client::queue::QUEUE_BYTES_MAX;
use node::client::search::TIMEOUT;
use node::config::Layout;
use node::config::clock::{SystemClock, Time};
use node::network::addresses::place::Place;
use node::network::tls::Tls;
pub use node::runtime::local_cores::CORES_PER_CLIENT;

/// The reason why a call has no result.
#[derive(Debug, thiserror::Error)]
pub enum LedgerClientError {
    /// The send queue is full, and nothing was sent. Wait for earlier calls, then try again.
    #[error("the client's queue is full; try again later")]
    Busy,
    /// The call has more events, or requests more results, than fit into one request. Nothing was
    /// sent.
    #[error("too much for one request; send less at once")]
    TooMuch,
    /// The cluster has removed the session, which had been idle: the outcome of the call is
    /// unknown. Repeat it with the same ids; events that were already created return that they
    /// exist.
    #[error(
        "the cluster has forgotten the session, so the outcome is unknown; repeat the call with the same ids"
    )]
    Forgotten,
    /// The cluster has refused the call, and a retry would not help.
    #[error("the cluster refuses: {}", explain(*.0))]
    Refused(Reason),
    /// No answer within the timeout. The call may still be carried out.
    #[error("no answer in time")]
    TimedOut,
    /// The client was closed, or its thread has failed.
    #[error("the client is closed")]
    Closed,
    /// No node of the cluster answers at any of the addresses; contains the most specific error.
    #[error("no node of the cluster answers{}", because(.0.as_ref()))]
    NoNode(#[source] Option<ClientError>),
    /// The operating system could not create a thread or a poller.
    #[error("the client's thread cannot be started")]
    Thread(#[source] std::io::Error),
}

/// A client of one cluster; clones share its connections. The last one to be dropped closes it.
#[derive(Clone, Debug)]
pub struct LedgerClient {
    worker: Arc<Worker>,
    /// The worker for reads. It is the same as `worker` unless a consistency option is set.
    reader: Arc<Worker>,
    /// The discovered cluster, to which further workers connect. It is `None` if the client uses
    /// gateways.
    cluster: Option<Arc<Discovery>>,
    caller: Option<Caller>,
    arrived: Option<Time>,
    /// The value that reads send in the header field `latency`. Quorate uses that field to select which rows a lookup
    /// returns if several groups have the same id.
    read_option: u32,
}

impl LedgerClient {
    /// Connects to a cluster, and learns its layout and its other nodes from the nodes at these
    /// addresses. One reachable address is enough, and the order does not matter. A node is left
    /// out if it does not answer and no other node reports its address.
    ///
    /// # Errors
    /// Returns `NoNode` or `Thread`.
    pub fn connect(cluster: u64, addresses: &[SocketAddr]) -> Result<Self, LedgerClientError> {
        Self::connect_by_name(cluster, &endpoints(addresses), None)
    }

    /// Returns an upper bound on the number of groups that splits have added, as of this client's last
    /// read.
    #[must_use]
    pub fn splits_max(&self) -> usize {
        self.reader.directory_version() as usize
    }

    /// Returns the directory (the assignment of ledgers to groups) by which recent writes were routed, or `None` if no
    /// ledger was ever reassigned.
    #[must_use]
    pub fn known_directory(&self) -> Option<Arc<ledger::directory::Directory>> {
        self.worker.directory()
    }

    /// Connects like [`LedgerClient::connect`], but over TLS. The certificates must be those of a
    /// `client`, or of an `auditor`, who can only read.
    ///
    /// # Errors
    /// Returns `NoNode` or `Thread`.
    pub fn connect_with_tls(
        cluster: u64,
        addresses: &[SocketAddr],
        tls: Tls,
    ) -> Result<Self, LedgerClientError> {
        Self::connect_by_name(cluster, &endpoints(addresses), Some(tls))
    }

    /// Connects like [`LedgerClient::connect`], to nodes that are given by host name or by address,
    /// and over TLS if there are certificates. A name is resolved again whenever requests are
    /// overdue.
    ///
    /// # Errors
    /// Returns `NoNode` or `Thread`.
    pub fn connect_by_name(
        cluster: u64,
        endpoints: &[Place],
        tls: Option<Tls>,
    ) -> Result<Self, LedgerClientError> {
        let discovery = Discovery::new(cluster, endpoints, tls, TIMEOUT);
        Self::discovered(discovery.map_err(|error| LedgerClientError::NoNode(error.into_cause()))?)
    }

    /// Creates a client for a known layout. It connects when the first call is made.
    ///
    /// Calls wait until a node has reported the cluster's number of groups. That number replaces the one in the layout.
    ///
    /// # Errors
    /// Returns `Thread` if the worker thread cannot be started.
    pub fn new(layout: Layout) -> Result<Self, LedgerClientError> {
        let mut discovery = Discovery::known(layout, None);
        discovery.is_assumed = true;
        Self::discovered(discovery)
    }

    /// Creates a client for a cluster that has been discovered.
    ///
    /// # Errors
    /// Returns `Thread` if the worker thread cannot be started.
    pub fn discovered(discovery: Discovery) -> Result<Self, LedgerClientError> {
        let worker = Worker::start(&discovery, Route::Leaders);
        let worker = worker.map_err(LedgerClientError::Thread)?;
        Ok(Self::with_worker(worker, discovery))
    }

    fn with_worker(worker: Worker, discovery: Discovery) -> Self {
        let worker = Arc::new(worker);
        Self {
            reader: Arc::clone(&worker),
            worker,
            cluster: Some(Arc::new(discovery)),
            caller: None,
            arrived: None,
            read_option: 0,
        }
    }

    /// Returns a client that shares these connections and acts on behalf of `caller`, with that caller's rights.
    ///
    /// A cluster with TLS allows this only if the client has a node's certificate, as
    /// [`Server::client`](crate::Server::client) does. A gateway allows it only for clients in its own process. A name
    /// without a role, such as `cards`, stands for the client `client/cards`.
    #[must_use]
    pub fn acting_for(self, caller: Option<Caller>) -> Self {
        let caller = caller.map(Caller::with_role);
        Self { caller, ..self }
    }

    /// Returns a client for which the nodes measure each call's latency from `arrived`, a time of [`SystemClock`].
    ///
    /// Pass the arrival time of the request that the calls serve. With `None`, which is the default, a call's latency
    /// is measured from its start.
    #[must_use]
    pub fn arrived_at(self, arrived: Option<Time>) -> Self {
        Self { arrived, ..self }
    }

    /// Returns a client with the same connections whose lookups return one row from each group that has
    /// the requested id, in the order of the groups. Ordinary lookups return only the first row. The
    /// further rows are left out if the reply has no room for them, which happens only with thousands of
    /// ids in one call.
    #[must_use]
    pub fn with_duplicates(self) -> Self {
        Self {
            read_option: WITH_DUPLICATES,
            ..self
        }
    }

    /// Returns a client with the same connections whose reads query only the group of this ledger.
    /// This selects one row if several groups have the same id. The ledger must be below
    /// `u32::MAX`.
    #[must_use]
    pub fn reading_group_of(self, ledger: u32) -> Self {
        Self {
            read_option: ledger,
            ..self
        }
    }

    /// Returns how many more bytes of events can be queued before calls return `Busy`.
    #[must_use]
    pub fn room(&self) -> usize {
        self.worker.room().min(self.reader.room())
    }

    /// Creates accounts; a result for each, in order.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn create_accounts(
        &self,
        accounts: &[Account],
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        self.submit(operation::CREATE_ACCOUNTS, accounts)
    }

    /// Creates transfers; a result for each, in order.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn create_transfers(
        &self,
        transfers: &[Transfer],
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        self.submit(operation::CREATE_TRANSFERS, transfers)
    }

    /// Looks up accounts by id. Ids that do not exist are left out of the result.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn lookup_accounts(&self, ids: &[u128]) -> Result<Pending<Account>, LedgerClientError> {
        self.submit(operation::LOOKUP_ACCOUNTS, &little_endian(ids))
    }

    /// Looks up transfers by id. Ids that do not exist are left out of the result.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn lookup_transfers(&self, ids: &[u128]) -> Result<Pending<Transfer>, LedgerClientError> {
        self.submit(operation::LOOKUP_TRANSFERS, &little_endian(ids))
    }

    /// Looks up, in all groups, the pending transfers that posts or voids refer to.
    ///
    /// Old history is searched only for the ids that are not found elsewhere. An open pending transfer is thus found
    /// even while the object store is unreachable.
    ///
    /// # Errors
    /// Fails if a lookup does.
    pub async fn lookup_holds(&self, ids: &[u128]) -> Result<Vec<Transfer>, LedgerClientError> {
        let client = self.clone().with_duplicates();
        let mut found: Vec<Transfer> = client
            .submit(operation::LOOKUP_LOCAL_TRANSFERS, &little_endian(ids))?
            .await?;
        let known = std::collections::BTreeSet::from_iter(found.iter().map(|one| one.id.get()));
        let rest = Vec::from_iter(ids.iter().copied().filter(|id| !known.contains(id)));
        if !rest.is_empty() {
            found.extend(client.lookup_transfers(&rest)?.await?);
        }
        Ok(found)
    }

    /// Returns an account's transfers that match the filter, in order of time.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn account_transfers(
        &self,
        filter: &AccountFilter,
    ) -> Result<Pending<Transfer>, LedgerClientError> {
        self.submit(
            operation::GET_ACCOUNT_TRANSFERS,
            std::slice::from_ref(filter),
        )
    }

    /// Returns an account's open pending transfers that match the filter, in order of time.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn open_holds(
        &self,
        filter: &AccountFilter,
    ) -> Result<Pending<Transfer>, LedgerClientError> {
        self.submit(operation::GET_OPEN_HOLDS, std::slice::from_ref(filter))
    }

    /// Returns an account's balance after each transfer that matches the filter. Only accounts with
    /// the flag `history` have results.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn account_balances(
        &self,
        filter: &AccountFilter,
    ) -> Result<Pending<AccountBalance>, LedgerClientError> {
        self.submit(
            operation::GET_ACCOUNT_BALANCES,
            std::slice::from_ref(filter),
        )
    }

    /// Returns the balances that accounts had at given times, for at most 256 queries per call. An
    /// account that did not exist at the requested time is left out.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn balances_at(&self, moments: &[Moment]) -> Result<Pending<BalanceAt>, LedgerClientError> {
        self.submit(operation::GET_BALANCES_AT, moments)
    }

    /// Returns the sums of an account's transfers by period. If the last record's `next` is not 0, call again with that
    /// value as `timestamp_min`.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn account_sums(
        &self,
        filter: &SumsFilter,
    ) -> Result<Pending<AccountSums>, LedgerClientError> {
        self.submit(operation::GET_ACCOUNT_SUMS, std::slice::from_ref(filter))
    }

    /// Sets the amounts by which accounts may be overdrawn, and returns one result per change, in
    /// order. Each account must have the flag `debits_must_not_exceed_credits` or
    /// `credits_must_not_exceed_debits`.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn set_credit_limits(
        &self,
        changes: &[CreditLimit],
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        self.submit(operation::SET_CREDIT_LIMITS, changes)
    }

    /// Finds transfers by their fields and their amount, in order of time.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn find_transfers(
        &self,
        filter: &TransferFilter,
    ) -> Result<Pending<Transfer>, LedgerClientError> {
        self.submit(operation::FIND_TRANSFERS, std::slice::from_ref(filter))
    }

    /// Returns the changes of an account's credit limit, newest first. The first one is the limit
    /// in force.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn credit_limits(
        &self,
        filter: &CreditLimitFilter,
    ) -> Result<Pending<CreditLimit>, LedgerClientError> {
        self.submit(operation::GET_CREDIT_LIMITS, std::slice::from_ref(filter))
    }

    /// Finds accounts by their fields, in order of time.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn query_accounts(
        &self,
        filter: &QueryFilter,
    ) -> Result<Pending<Account>, LedgerClientError> {
        self.submit(operation::QUERY_ACCOUNTS, std::slice::from_ref(filter))
    }

    /// Finds transfers by their fields, in order of time.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn query_transfers(
        &self,
        filter: &QueryFilter,
    ) -> Result<Pending<Transfer>, LedgerClientError> {
        self.submit(operation::QUERY_TRANSFERS, std::slice::from_ref(filter))
    }

    fn submit<T: IntoBytes + Immutable, R>(
        &self,
        operation: u8,
        elements: &[T],
    ) -> Result<Pending<R>, LedgerClientError> {
        self.submit_events(
            operation,
            Events {
                bytes: elements.as_bytes().to_vec(),
                counts: Vec::new(),
            },
        )
    }

    /// Sends a call whose body is encoded already.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn submit_events<R>(
        &self,
        operation: u8,
        events: Events,
    ) -> Result<Pending<R>, LedgerClientError> {
        let shape = shape_of(operation).expect("it has a call");
        if events.bytes.len() / shape.event_bytes > events_max(operation, shape) {
            return Err(LedgerClientError::TooMuch);
        }
        let (mut call, pending) = QueuedCall::new(operation, events.bytes);
        call.piece_counts = events.counts;
        call.arrived = self.arrived.or_else(|| Some(SystemClock.now()));
        (call.caller, call.read_option) = (self.caller, self.read_option);
        match Operation::find(operation).is_some_and(|row| row.writes) {
            true => self.worker.take(call)?,
            false => self.reader.take(call)?,
        }
        Ok(pending)
    }
}

/// Returns the maximum number of events in one request, summed over all calls that share it. For
/// queries it is 1, the single filter of one call.
fn events_max(operation: u8, shape: Shape) -> usize {
    let most = match Operation::find(operation).map(|row| row.body) {
        Some(Body::Elements { elements_max, .. }) => elements_max,
        _ => 1,
    };
    shape.events_max().min(most)
}

fn endpoints(addresses: &[SocketAddr]) -> Vec<Place> {
    addresses.iter().copied().map(Place::from).collect()
}

fn little_endian(ids: &[u128]) -> Vec<zerocopy::little_endian::U128> {
    ids.iter().map(|id| (*id).into()).collect()
}

fn because(cause: Option<&ClientError>) -> String {
    match cause {
        None => String::new(),
        Some(ClientError::TimedOut) => {
            ": no answer in time; check that the addresses are those of nodes, and that no firewall blocks them".to_owned()
        }
        Some(cause) => format!(": {cause}"),
    }
}

/// Returns the text that explains a refusal to the caller.
fn explain(reason: Reason) -> &'static str {
    match reason {
        Reason::NoSession => "the session is unknown",
        Reason::ReleaseTooLow => "this client is too old for the cluster",
        Reason::ReleaseTooHigh => {
            "this client is too new for the cluster; run `quorate cluster upgrade`"
        }
        Reason::InvalidOperation => {
            "the operation is unknown, or its nodes cannot make the copies that this client demands; demand only what the \
             present members can store, and if the cluster runs a state machine of your own, put \
             `engine::gateway::with_sessions` around its ledger"
        }
        Reason::InvalidBody => "the request is invalid for its operation",
        Reason::InvalidBodySize => "the request is too long",
        Reason::SessionTooLow => "the session was replaced by a newer one",
        Reason::ReleaseMismatch => "the session was registered by another release",
    }
}

#[test]
fn reads_that_nobody_waits_for_leave_the_queue_and_writes_stay() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let layout = Layout::single_node(1, silent.local_addr().expect("it is bound"), 1);
    let client = LedgerClient::new(layout).expect("its thread starts");
    let kept = client.lookup_accounts(&[1]).expect("there is room");
    drop(client.create_accounts(&[Account::new(1, 1, 1)]));
    drop(client.lookup_accounts(&[1; 100]));
    let (clock, used) = (
        node::config::clock::SystemClock,
        size_of::<u128>() + size_of::<Account>(),
    );
    let deadline = clock.now().plus(60_000_000_000);
    while QUEUE_BYTES_MAX - client.room() > used {
        assert!(clock.now() < deadline, "the read is still queued");
        std::thread::yield_now();
    }
    assert_eq!(QUEUE_BYTES_MAX - client.room(), used);
    drop(kept);
}
