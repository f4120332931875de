//! One session with a cluster, through the ledger client or through TigerBeetle's protocol.

use std::io;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use engine::{LedgerClient, LedgerClientError, Pending};
use ledger::account::Account;
use ledger::filter::{AccountFilter, QueryFilter};
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use net::tigerbeetle::client::Client;
use net::tigerbeetle::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, GET_ACCOUNT_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS,
    QUERY_ACCOUNTS,
};
use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::basics::error::BenchError;

/// The default time after which a call without a reply has failed.
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of events or ids per request when a run sets up or verifies the ledger.
pub(crate) const CHUNK: usize = 8_000;

/// One result for each event of a call, or the reason why there are none.
pub type Reply = Result<Vec<CreateResult>, BenchError>;
/// A call that was sent.
pub(crate) type Call = Pin<Box<dyn Future<Output = Reply>>>;
type Sending<R> = Result<Pending<R>, LedgerClientError>;

/// A client through which a load reaches a cluster.
#[derive(Debug)]
pub enum Session {
    /// A ledger client, and the timeout of its blocking calls.
    Native(LedgerClient, Duration),
    /// A client of TigerBeetle's protocol, all of whose calls block.
    Gateway(Box<Mutex<Client>>),
}

impl From<LedgerClient> for Session {
    fn from(client: LedgerClient) -> Self {
        Self::Native(client, TIMEOUT)
    }
}

impl From<Client> for Session {
    fn from(client: Client) -> Self {
        Self::Gateway(Box::new(Mutex::new(client)))
    }
}

impl Session {
    /// Sends accounts or transfers. A session with a ledger client returns at once, and a gateway
    /// session blocks until the reply arrives.
    pub(crate) fn send<E: Event>(&self, events: &[E]) -> Call {
        let Self::Native(client, _) = self else {
            return ended(self.submit(events));
        };
        let (call, count) = (E::send(client, events).map_err(failed), events.len());
        Box::pin(async move { complete(call?.await.map_err(failed)?, count) })
    }

    /// Sends events as `send` does. The call fails unless all are created.
    pub(crate) fn send_new<E: Event>(&self, events: &[E]) -> Call {
        let call = self.send(events);
        Box::pin(async move { all_created::<E>(call.await?) })
    }

    /// Sends accounts or transfers, and waits for their results.
    pub fn submit<E: Event>(&self, events: &[E]) -> Reply {
        let results = self.call(E::OPERATION, events, |client| E::send(client, events))?;
        complete(results, events.len())
    }

    /// Sends events as `submit` does, and fails unless all are created.
    pub fn create<E: Event>(&self, events: &[E]) -> Reply {
        all_created::<E>(self.submit(events)?)
    }

    /// Looks up accounts by id, and returns the ones that exist.
    pub fn lookup_accounts(&self, ids: &[u128]) -> Result<Vec<Account>, BenchError> {
        self.call(LOOKUP_ACCOUNTS, &wire(ids), |client| {
            client.lookup_accounts(ids)
        })
    }

    /// Looks up transfers by id, and returns the ones that exist.
    pub fn lookup_transfers(&self, ids: &[u128]) -> Result<Vec<Transfer>, BenchError> {
        self.call(LOOKUP_TRANSFERS, &wire(ids), |client| {
            client.lookup_transfers(ids)
        })
    }

    /// Returns the transfers of an account.
    pub fn statement(&self, filter: AccountFilter) -> Result<Vec<Transfer>, BenchError> {
        self.call(GET_ACCOUNT_TRANSFERS, &[filter], |client| {
            client.account_transfers(&filter)
        })
    }

    pub(crate) fn query_accounts(&self, filter: QueryFilter) -> Result<Vec<Account>, BenchError> {
        self.call(QUERY_ACCOUNTS, &[filter], |client| {
            client.query_accounts(&filter)
        })
    }

    /// Makes a blocking call. A gateway session sends `events` over TigerBeetle's protocol, and a
    /// session with a ledger client calls `native`.
    pub fn call<T, R>(
        &self,
        operation: u8,
        events: &[T],
        native: impl FnOnce(&LedgerClient) -> Sending<R>,
    ) -> Result<Vec<R>, BenchError>
    where
        T: IntoBytes + Immutable,
        R: FromBytes + Immutable + KnownLayout + Unaligned + Clone,
    {
        match self {
            Self::Native(client, timeout) => native(client)
                .and_then(|call| call.wait_for(*timeout))
                .map_err(failed),
            Self::Gateway(client) => {
                let mut client = client.lock().unwrap_or_else(PoisonError::into_inner);
                Ok(client.request(operation, events)?)
            }
        }
    }
}

/// An account or a transfer that is to be created.
pub trait Event: IntoBytes + Immutable + Sized + 'static {
    /// The name of the event in an error, with its article.
    const NOUN: &str;
    /// The operation of TigerBeetle's protocol that creates such events.
    const OPERATION: u8;
    /// Sends the events through a ledger client.
    fn send(client: &LedgerClient, events: &[Self]) -> Sending<CreateResult>;
    /// Returns the name of a status, unless it is unknown.
    fn status_name(status: u32) -> Option<&'static str>;
}

impl Event for Account {
    const NOUN: &str = "an account";
    const OPERATION: u8 = CREATE_ACCOUNTS;

    fn send(client: &LedgerClient, events: &[Self]) -> Sending<CreateResult> {
        client.create_accounts(events)
    }

    fn status_name(status: u32) -> Option<&'static str> {
        CreateAccountStatus::from_number(status).map(CreateAccountStatus::name)
    }
}

impl Event for Transfer {
    const NOUN: &str = "a transfer";
    const OPERATION: u8 = CREATE_TRANSFERS;

    fn send(client: &LedgerClient, events: &[Self]) -> Sending<CreateResult> {
        client.create_transfers(events)
    }

    fn status_name(status: u32) -> Option<&'static str> {
        CreateTransferStatus::from_number(status).map(CreateTransferStatus::name)
    }
}

pub(crate) fn ended(reply: Reply) -> Call {
    Box::pin(std::future::ready(reply))
}

/// Wraps the reason why a call has failed, or why its results are wrong.
pub fn failed(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> BenchError {
    BenchError::io("using the ledger")(io::Error::other(cause))
}

fn wire(ids: &[u128]) -> Vec<U128> {
    ids.iter().copied().map(U128::new).collect()
}

fn complete(results: Vec<CreateResult>, events: usize) -> Reply {
    match results.len() {
        count if count == events => Ok(results),
        count => Err(failed(format!("{events} events got {count} results"))),
    }
}

fn all_created<E: Event>(results: Vec<CreateResult>) -> Reply {
    check_statuses::<E>(results.iter().map(|result| result.status.get()))?;
    Ok(results)
}

/// Fails unless all of these statuses are `created`.
pub(crate) fn check_statuses<E: Event>(
    statuses: impl Iterator<Item = u32>,
) -> Result<(), BenchError> {
    // The status `created` has the same number for accounts and transfers.
    let created = CreateTransferStatus::Created.number();
    let refused = statuses.filter(|status| *status != created);
    let cause = refused.min_by_key(|status| E::status_name(*status) == Some("linked_event_failed"));
    let Some(status) = cause else {
        return Ok(());
    };
    let name = E::status_name(status).map_or_else(|| status.to_string(), str::to_owned);
    // TigerBeetle's protocol has no status for a missing right, so the ledger answers with one of these.
    let hint = match name.as_str() {
        "ledger_must_not_be_zero" => {
            ", as it is if the rules do not let the client open accounts in that ledger"
        }
        "debit_account_not_found" => {
            ", as it also is if the rules do not let the client pay in that ledger"
        }
        _ => "",
    };
    Err(failed(format!(
        "{} was refused with the status {name}{hint}; see  quorate explain {name}",
        E::NOUN
    )))
}
