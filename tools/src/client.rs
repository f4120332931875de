//! A blocking ledger client for subcommands, which translates its errors into those of the
//! catalogue.

use std::time::Duration;

use engine::clock::SystemClock;
use engine::{LedgerClient, LedgerClientError, Pending};
use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use net::client::ClientError;
use net::refusal::Refusal;
use net::session::SessionError;
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

use crate::catalogue::cluster;
use crate::failure::Failure;
use crate::nodes::Nodes;

/// A ledger client with a timeout for each request.
pub(crate) struct Ledger<'a> {
    client: LedgerClient,
    nodes: &'a Nodes,
    timeout: Duration,
    /// The number of groups in the cluster.
    pub(crate) groups: u64,
}

impl<'a> Ledger<'a> {
    /// Fetches the cluster's layout from the given nodes, and connects a ledger client to them.
    pub(crate) fn connect(nodes: &'a Nodes, timeout: Duration) -> Result<Self, Failure> {
        let discovery = nodes.discover(timeout)?;
        let (groups, caller) = (discovery.layout().groups, discovery.caller());
        let client = LedgerClient::discovered(discovery);
        Ok(Self {
            client: client
                .map_err(|error| failure(nodes, &error))?
                .acting_for(caller),
            nodes,
            timeout,
            groups,
        })
    }

    /// Returns the nodes' addresses as text for error messages.
    pub(crate) fn places(&self) -> String {
        self.nodes.places()
    }

    /// Returns the latest changes of an account's credit limit, newest first.
    pub(crate) fn credit_limits(
        &self,
        account: u128,
        ledger: u32,
    ) -> Result<Vec<CreditLimit>, Failure> {
        let filter = CreditLimitFilter {
            account_id: account.into(),
            // Request as many as fit. Another group may have an account with the same id, whose
            // changes are filtered out below.
            limit: u32::MAX.into(),
            ..CreditLimitFilter::default()
        };
        let mut changes = self.ask(|client| client.credit_limits(&filter))?;
        changes.retain(|change| change.ledger.get() == ledger);
        Ok(changes)
    }

    /// Sends the request that `call` makes, and waits for its results until the timeout.
    pub(crate) fn ask<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone>(
        &self,
        call: impl FnOnce(&LedgerClient) -> Result<Pending<R>, LedgerClientError>,
    ) -> Result<Vec<R>, Failure> {
        let told = call(&self.client).and_then(|pending| pending.wait_for(self.timeout));
        told.map_err(|error| failure(self.nodes, &error))
    }
}

/// Returns a new id for a change. It starts with the time in milliseconds, so it increases like time-based
/// transfer ids, and ends with the low bits of `number`.
pub(crate) fn fresh_id(number: u128) -> u128 {
    let now = u128::from(SystemClock.wall() / 1_000_000) << 80;
    now | u128::from(std::process::id()) << 48 | number & 0xFFFF_FFFF_FFFF
}

fn failure(nodes: &Nodes, error: &LedgerClientError) -> Failure {
    let entry = match error {
        LedgerClientError::Busy => &cluster::BUSY,
        LedgerClientError::NoNode(Some(cause)) if is_forbidden(cause) => {
            &cluster::CERTIFICATE_REFUSED
        }
        _ => &cluster::NOBODY_ANSWERS,
    };
    Failure::new(entry, error.to_string(), nodes.places())
}

/// Returns whether the node refused the client's certificate, or demanded one.
pub(crate) const fn is_forbidden(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Session(SessionError::ToldOff(
            Refusal::NotAllowed(_) | Refusal::TlsNeeded
        ))
    )
}

/// Returns the failure of a request that no group has answered.
pub(crate) fn unanswered(error: &engine::client::ClientError, place: String) -> Failure {
    match error {
        engine::client::ClientError::TimedOut(Some(cause)) if is_forbidden(cause) => {
            Failure::new(&cluster::CERTIFICATE_REFUSED, cause.to_string(), place)
        }
        _ => Failure::new(&cluster::NOBODY_ANSWERS, error.to_string(), place),
    }
}
