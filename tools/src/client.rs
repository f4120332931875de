//! The typed client of a running cluster's ledger, and what it means when a call fails.

use std::time::Duration;

use engine::{LedgerClient, LedgerClientError, Pending};
use net::client::ClientError;
use net::refusal::Refusal;
use net::session::SessionError;
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

use crate::catalogue::cluster;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::verbs::history::layout;

/// A client, and how long it waits.
pub(crate) struct Ledger<'a> {
    client: LedgerClient,
    nodes: &'a Nodes,
    timeout: Duration,
    /// Groups of the cluster.
    pub(crate) groups: u64,
}

impl<'a> Ledger<'a> {
    /// Asks the nodes who they are, then connects to their ledger.
    pub(crate) fn connect(nodes: &'a Nodes, timeout: Duration) -> Result<Self, Failure> {
        let layout = layout(nodes, timeout)?;
        let addresses: Vec<_> = layout.nodes.iter().map(|node| node.address).collect();
        let client = match nodes.tls() {
            None => LedgerClient::connect(nodes.cluster, &addresses),
            Some(tls) => LedgerClient::connect_with_tls(nodes.cluster, &addresses, tls.clone()),
        };
        Ok(Self {
            client: client.map_err(|error| failure(nodes, &error))?,
            nodes,
            timeout,
            groups: layout.groups,
        })
    }

    /// Where the nodes listen, for people.
    pub(crate) fn places(&self) -> String {
        self.nodes.places()
    }

    /// Calls, and waits for the results.
    pub(crate) fn ask<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone>(
        &self,
        call: impl FnOnce(&LedgerClient) -> Result<Pending<R>, LedgerClientError>,
    ) -> Result<Vec<R>, Failure> {
        let told = call(&self.client).and_then(|pending| pending.wait_for(self.timeout));
        told.map_err(|error| failure(self.nodes, &error))
    }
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

/// Did the node refuse the certificate, or the lack of one?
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
