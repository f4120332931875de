//! One session with a cluster, through the ledger client or through TigerBeetle's protocol.

use std::net::SocketAddr;
use std::time::Duration;

use engine::clock::SystemClock;
use engine::{LedgerClient, LedgerClientError, Pending};
use ledger::account::Account;
use ledger::filter::{AccountFilter, QueryFilter};
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use net::tigerbeetle::client::{self, Client};
use net::tigerbeetle::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, GET_ACCOUNT_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS,
    QUERY_ACCOUNTS,
};
use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::error::BenchError;
use crate::options::Options;
use crate::payments::failed;
use crate::workload::mix;

/// A session whose calls block.
pub(super) enum Session {
    /// A ledger client, and the timeout of its calls.
    Native(LedgerClient, Duration),
    Gateway(Box<Client>),
}

impl Session {
    /// Registers `options.clients` sessions at these gateways.
    pub(super) fn at_gateways(
        cluster: u64,
        gateways: &[SocketAddr],
        options: &Options,
    ) -> Result<Vec<Self>, BenchError> {
        let register = |number: u32| {
            let id = u128::from(mix(SystemClock.wall())) << 64
                | u128::from(std::process::id()) << 32
                | u128::from(number);
            let mut client = client::Options::new(cluster.into(), id, || SystemClock.now().0);
            client.timeout = options.settle_limit;
            Ok(Self::Gateway(Box::new(
                Client::connect(gateways, client).map_err(failed)?,
            )))
        };
        (0..options.clients).map(register).collect()
    }

    /// Sends `events` with the operation of TigerBeetle's protocol, or else calls `native`.
    fn call<
        T: IntoBytes + Immutable,
        R: FromBytes + Immutable + KnownLayout + Unaligned + Clone,
    >(
        &mut self,
        operation: u8,
        events: &[T],
        native: impl FnOnce(&LedgerClient) -> Result<Pending<R>, LedgerClientError>,
    ) -> Result<Vec<R>, BenchError> {
        match self {
            Self::Native(client, timeout) => native(client)
                .and_then(|call| call.wait_for(*timeout))
                .map_err(failed),
            Self::Gateway(client) => client.request(operation, events).map_err(failed),
        }
    }

    /// Creates accounts, and fails unless all are created.
    pub(super) fn create_accounts(&mut self, accounts: &[Account]) -> Result<(), BenchError> {
        let results = self.call(CREATE_ACCOUNTS, accounts, |client| {
            client.create_accounts(accounts)
        })?;
        all_created("an account", accounts.len(), &results, |status| {
            CreateAccountStatus::from_number(status).map(CreateAccountStatus::name)
        })
    }

    /// Creates transfers, and fails unless all are created.
    pub(super) fn create_transfers(&mut self, transfers: &[Transfer]) -> Result<(), BenchError> {
        let results = self.call(CREATE_TRANSFERS, transfers, |client| {
            client.create_transfers(transfers)
        })?;
        all_created("a transfer", transfers.len(), &results, |status| {
            CreateTransferStatus::from_number(status).map(CreateTransferStatus::name)
        })
    }

    pub(super) fn lookup_accounts(&mut self, ids: &[u128]) -> Result<Vec<Account>, BenchError> {
        self.call(LOOKUP_ACCOUNTS, &wire(ids), |client| {
            client.lookup_accounts(ids)
        })
    }

    pub(super) fn lookup_transfers(&mut self, ids: &[u128]) -> Result<Vec<Transfer>, BenchError> {
        self.call(LOOKUP_TRANSFERS, &wire(ids), |client| {
            client.lookup_transfers(ids)
        })
    }

    pub(super) fn account_transfers(
        &mut self,
        filter: AccountFilter,
    ) -> Result<Vec<Transfer>, BenchError> {
        self.call(GET_ACCOUNT_TRANSFERS, &[filter], |client| {
            client.account_transfers(&filter)
        })
    }

    pub(super) fn query_accounts(
        &mut self,
        filter: QueryFilter,
    ) -> Result<Vec<Account>, BenchError> {
        self.call(QUERY_ACCOUNTS, &[filter], |client| {
            client.query_accounts(&filter)
        })
    }
}

fn wire(ids: &[u128]) -> Vec<U128> {
    ids.iter().copied().map(U128::new).collect()
}

fn all_created(
    event: &str,
    count: usize,
    results: &[CreateResult],
    name: impl Fn(u32) -> Option<&'static str>,
) -> Result<(), BenchError> {
    // Accounts and transfers have the same number for this status.
    let created = CreateTransferStatus::Created.number();
    let refused = results
        .iter()
        .map(|result| result.status.get())
        .filter(|status| *status != created);
    let cause = refused.min_by_key(|status| name(*status) == Some("linked_event_failed"));
    match cause {
        None if results.len() == count => Ok(()),
        None => Err(failed(format!(
            "{count} events got {} results",
            results.len()
        ))),
        Some(status) => {
            let name = name(status).map_or_else(|| status.to_string(), str::to_owned);
            Err(failed(format!(
                "{event} was refused with the status {name}; see  quorate explain {name}"
            )))
        }
    }
}
