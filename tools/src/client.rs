//! A blocking ledger client for subcommands, which translates its errors into those of the
//! catalogue.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::clock::SystemClock;
use engine::{Account, Layout, LedgerClient, LedgerClientError, Pending};
use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use ledger::directory::Directory;
use ledger::filter::QueryFilter;
use ledger::period::{BalanceAt, Moment};
use net::client::ClientError;
use net::refusal::Refusal;
use net::session::SessionError;
use rulebook::stored::ReadError;
use serde_json::Value;
use zerocopy::{FromBytes, FromZeros, Immutable, KnownLayout, Unaligned};

use crate::catalogue::cluster;
use crate::failure::Failure;
use crate::names::display_id;
use crate::nodes::Nodes;

/// A ledger client with a timeout for each request.
pub(crate) struct Ledger<'a> {
    client: LedgerClient,
    nodes: &'a Nodes,
    timeout: Duration,
    layout: Layout,
    directory: OnceCell<Directory>,
    resources: OnceCell<api::Direct>,
}

impl<'a> Ledger<'a> {
    /// Fetches the cluster's layout from the given nodes, and connects a ledger client to them.
    pub(crate) fn connect(nodes: &'a Nodes, timeout: Duration) -> Result<Self, Failure> {
        let discovery = nodes.discover(timeout)?;
        let (caller, layout) = (discovery.caller(), discovery.layout().clone());
        let client = LedgerClient::discovered(discovery);
        Ok(Self {
            client: client
                .map_err(|error| failure(nodes, &error))?
                .acting_for(caller),
            nodes,
            timeout,
            layout,
            directory: OnceCell::new(),
            resources: OnceCell::new(),
        })
    }

    /// Returns the directory that maps ledgers to groups. It is fetched at the first call, and then
    /// cached.
    pub(crate) fn directory(&self) -> Result<&Directory, Failure> {
        if let Some(known) = self.directory.get() {
            return Ok(known);
        }
        let directory = self.nodes.directory(&mut self.client_of_groups()?)?;
        Ok(self.directory.get_or_init(|| directory))
    }

    /// Returns a client that sends requests to single groups of the same cluster.
    pub(crate) fn client_of_groups(&self) -> Result<engine::Client, Failure> {
        self.nodes.client(self.timeout)
    }

    /// Returns the nodes' addresses as text for error messages.
    pub(crate) fn addresses_text(&self) -> String {
        self.nodes.addresses_text()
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
        let mut changes = self.request(|client| client.credit_limits(&filter))?;
        changes.retain(|change| change.ledger.get() == ledger);
        Ok(changes)
    }

    /// Returns the balance that each account had at `time`, or its current balance if `time` is 0. With
    /// `is_brief`, the field `changed` may be 0, which avoids reading old transfers to find an idle
    /// account's last change.
    pub(crate) fn balances(
        &self,
        accounts: &[&Account],
        time: u64,
        is_brief: bool,
    ) -> Result<Vec<Option<BalanceAt>>, Failure> {
        let existed = |account: &Account| time == 0 || account.timestamp <= time;
        let existing = accounts.iter().filter(|one| existed(one));
        let ids = BTreeSet::from_iter(existing.map(|one| one.id));
        let queries = Vec::from_iter(ids.iter().map(|id| Moment {
            account_id: *id,
            timestamp: time.into(),
            reserved: if is_brief { Moment::WITHOUT_CHANGED } else { 0 }.into(),
        }));
        let rows = self.request_all_groups(|client| client.balances_at(&queries))?;
        let by_id = rows.chunk_by(|one, next| one.account_id == next.account_id);
        let by_id = BTreeMap::from_iter(by_id.map(|rows| (rows[0].account_id, rows)));
        let balance = |account: &&Account| match by_id.get(&account.id).filter(|_| existed(account))
        {
            None => Ok(None),
            Some([only]) => Ok(Some(*only)),
            // Several groups have this id, and a balance does not name its ledger. So repeat the
            // request in the account's own group.
            Some(_) => {
                let matching = queries.iter().filter(|one| one.account_id == account.id);
                let (matching, ledger) = (Vec::from_iter(matching.copied()), account.ledger.get());
                let rows = self.request(|client| {
                    client
                        .clone()
                        .reading_group_of(ledger)
                        .balances_at(&matching)
                })?;
                Ok(rows.first().copied())
            }
        };
        accounts.iter().map(balance).collect()
    }

    /// Returns the timestamp of the newest transfer, or 0. Every later transfer gets a greater timestamp, so the
    /// balances at that time are final.
    pub(crate) fn newest(&self) -> Result<u64, Failure> {
        let mut filter = QueryFilter::new_zeroed();
        (filter.limit, filter.flags) = (1.into(), QueryFilter::REVERSED.into());
        let found = self.request(|client| client.query_transfers(&filter))?;
        Ok(found.first().map_or(0, |one| one.timestamp.get()))
    }

    /// Like [`Self::request`], but an id that exists in several groups yields a row from each.
    pub(crate) fn request_all_groups<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone>(
        &self,
        call: impl FnOnce(&LedgerClient) -> Result<Pending<R>, LedgerClientError>,
    ) -> Result<Vec<R>, Failure> {
        self.request(|client| call(&client.clone().with_duplicates()))
    }

    /// Sends the request that `call` makes, and waits for its results until the timeout.
    pub(crate) fn request<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone>(
        &self,
        call: impl FnOnce(&LedgerClient) -> Result<Pending<R>, LedgerClientError>,
    ) -> Result<Vec<R>, Failure> {
        let results = call(&self.client).and_then(|pending| pending.wait_for(self.timeout));
        results.map_err(|error| failure(self.nodes, &error))
    }

    /// Runs the code of one of the HTTP API's resources; see [`api::Direct::call`].
    pub(crate) fn resource(
        &self,
        name: &str,
        variable: &str,
        query: &[(&str, String)],
        body: &Value,
    ) -> Result<Value, Failure> {
        let new = || api::Direct::new(self.client.clone(), self.layout.clone(), self.timeout);
        let reply = (self.resources.get_or_init(new)).call(name, variable, query, body);
        reply.map_err(|error| {
            let entry = match error.status {
                404 => &cluster::NO_TRANSFER,
                429 => &cluster::BUSY,
                503 | 504 => &cluster::NOBODY_ANSWERS,
                _ => &crate::catalogue::usage::COMMAND_LINE,
            };
            Failure::new(entry, error.detail, self.addresses_text())
        })
    }

    /// Waits for a read that takes several calls.
    pub(crate) fn read<T>(
        &self,
        work: impl AsyncFnOnce(&LedgerClient) -> Result<T, LedgerClientError>,
    ) -> Result<T, Failure> {
        api::books::wait_for(self.timeout, work(&self.client))
            .map_err(|error| failure(self.nodes, &error))
    }
}

/// Warns of each id that occurs in several ledgers. `records` yields pairs of id and ledger.
pub(crate) fn warn_of_duplicates(kind: &str, records: impl Iterator<Item = (u128, u32)>) {
    let records = Vec::from_iter(BTreeSet::from_iter(records));
    for same in records
        .chunk_by(|one, next| one.0 == next.0)
        .filter(|same| same.len() > 1)
    {
        let ledgers = Vec::from_iter(same.iter().map(|(_, ledger)| ledger.to_string()));
        log::warn!(
            "the ledgers {} each have their own {kind} {}; an application's lookup may see only one of them",
            ledgers.join(" and "),
            display_id(same[0].0)
        );
    }
}

/// Returns a new id for an event that a command sends. The id starts with the time in milliseconds, so that it
/// increases like time-based transfer ids. It ends with the low bits of `number`.
pub(crate) fn fresh_id(number: u128) -> u128 {
    let now = u128::from(SystemClock.wall() / 1_000_000) << 80;
    now | u128::from(std::process::id()) << 48 | number & 0xFFFF_FFFF_FFFF
}

fn failure(nodes: &Nodes, error: &LedgerClientError) -> Failure {
    let entry = match error {
        LedgerClientError::Busy => &cluster::BUSY,
        LedgerClientError::TooMuch => &crate::catalogue::usage::COMMAND_LINE,
        LedgerClientError::NoNode(Some(cause)) if is_forbidden(cause) => {
            &cluster::CERTIFICATE_REFUSED
        }
        _ => &cluster::NOBODY_ANSWERS,
    };
    Failure::new(entry, error.to_string(), nodes.addresses_text())
}

/// Returns whether the node refused the client's certificate, or demanded one.
pub(crate) const fn is_forbidden(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Session(SessionError::ToldOff(
            Refusal::NotAllowed(_) | Refusal::TlsNeeded | Refusal::OtherUser(_)
        ))
    )
}

/// Returns the result of a read of the compliance rules, or an empty value if the client may not
/// read them.
pub(crate) fn rules_if_readable<T: Default>(
    read: Result<T, ReadError>,
    nodes: &Nodes,
) -> Result<T, Failure> {
    use engine::client::ClientError::{Refused, TimedOut};
    read.or_else(|error| match error {
        ReadError::Client(Refused(_)) => Ok(T::default()),
        ReadError::Client(TimedOut(Some(cause))) if is_forbidden(&cause) => Ok(T::default()),
        ReadError::Client(error) => Err(unanswered(&error, nodes.addresses_text())),
        error => Err(Failure::new(
            &cluster::RULES_UNREADABLE,
            error.to_string(),
            "group 0",
        )),
    })
}

/// Returns the failure of a request that no group has answered.
pub(crate) fn unanswered(error: &engine::client::ClientError, location: String) -> Failure {
    match error {
        engine::client::ClientError::TimedOut(Some(cause)) if is_forbidden(cause) => {
            Failure::new(&cluster::CERTIFICATE_REFUSED, cause.to_string(), location)
        }
        engine::client::ClientError::Refused(net::request::Status::UnknownGroup) => {
            Failure::new(&cluster::GROUPS_CHANGED, error.to_string(), location)
        }
        _ => Failure::new(&cluster::NOBODY_ANSWERS, error.to_string(), location),
    }
}

/// Retries a command, for up to about a minute, whenever a group split interrupts it. The command must be idempotent.
pub(crate) fn despite_splits<T>(run: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 0..300 {
        match run() {
            Err(failure) if failure.is(&cluster::GROUPS_CHANGED) => {
                crate::polling::pause(Duration::from_millis(200))
            }
            outcome => return outcome,
        }
    }
    run()
}
