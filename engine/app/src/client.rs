//! The typed client of an application's cluster.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;
use std::{fmt, io};

use machine::batch::Commands;
use machine::ids::GroupId;
use node::client::batching::{BatchClient, PendingReply};
use node::config::methods::for_client;
use node::network::addresses::place::Place;
use node::{Discovery, Tls};

use crate::app::App;
use crate::codec::Archivable;
use crate::error::Error;
use crate::pending::Pending;
use crate::requests::{Router, result_of};

/// How long [`Client::connect`] waits for a node to accept a connection. The same timeout then applies to the node's
/// answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The capacity with which a request's buffer begins. Most requests fit into it.
const REQUEST_BYTES: usize = 256;

/// Sends commands and queries to the leaders of their groups.
///
/// Clones share one thread and its connections, and their commands are combined into batches. Calls that are in
/// flight together may be executed in any order.
pub struct Client<A> {
    calls: BatchClient,
    router: Router,
    app: PhantomData<fn() -> A>,
}

impl<A: App> Client<A> {
    /// Finds a cluster from another process. `addresses` name some of its nodes as `host:port`.
    ///
    /// # Errors
    /// Fails if an address is malformed, or if no node of that cluster answers within ten seconds. The error has each
    /// address's cause.
    pub fn connect(cluster: u64, addresses: &[&str], tls: Option<Tls>) -> io::Result<Self> {
        let places = addresses.iter().map(|address| address.parse::<Place>());
        let places: Vec<Place> = places.collect::<Result<_, _>>().map_err(io::Error::other)?;
        let discovery = Discovery::new(cluster, &places, tls, CONNECT_TIMEOUT);
        Self::discovered(discovery.map_err(|error| {
            let causes = error.causes.iter();
            let causes = causes.map(|(place, cause)| format!("{place}: {}", for_client(cause)));
            let causes = Vec::from_iter(causes);
            io::Error::other(format!(
                "cluster {cluster} was not found; {}",
                causes.join("; ")
            ))
        })?)
    }

    pub(crate) fn discovered(discovery: Discovery) -> io::Result<Self> {
        let calls = BatchClient::new(discovery)?;
        Ok(Self {
            router: Router::of::<A>(calls.groups()),
            calls,
            app: PhantomData,
        })
    }

    /// Returns the number of the cluster's groups.
    #[must_use]
    pub fn groups(&self) -> u64 {
        self.router.groups
    }

    /// Returns a client that sends all requests to one group. Use it for requests that have no key.
    #[must_use]
    pub fn in_group(&self, group: u64) -> Self {
        let mut client = self.clone();
        client.router.chosen = Some(group);
        client
    }

    /// Executes a command once, and returns its reply when it is durable on a quorum.
    pub fn submit(&self, command: impl Borrow<A::Command>) -> Pending<Result<A::Reply, Error>> {
        let mut payload = Vec::with_capacity(REQUEST_BYTES);
        let route = self.router.command::<A>(command.borrow(), &mut payload);
        typed(route.map(|(group, operation)| self.calls.submit(group, operation, &payload)))
    }

    /// Executes each command exactly once. Commands for the same group run in the given order. Each command has its own
    /// result.
    pub fn submit_all(
        &self,
        commands: impl IntoIterator<Item: Borrow<A::Command>>,
    ) -> Pending<Vec<Result<A::Reply, Error>>> {
        let mut by_group = BTreeMap::<u64, (Commands, Vec<usize>)>::new();
        let (commands, mut payload) = (commands.into_iter(), Vec::with_capacity(REQUEST_BYTES));
        let mut results = Vec::<Result<A::Reply, Error>>::with_capacity(commands.size_hint().0);
        for command in commands {
            let route = self.router.command::<A>(command.borrow(), &mut payload);
            if let Ok((group, operation)) = route {
                let (commands, positions) = by_group.entry(group.0).or_default();
                commands.push(operation, &payload);
                positions.push(results.len());
            }
            results.push(Err(route.err().unwrap_or(Error::OutcomeUnknown)));
        }
        let sent = Vec::from_iter(by_group.into_iter().map(|(group, (commands, positions))| {
            (self.calls.submit_all(GroupId(group), commands), positions)
        }));
        Pending::new(async move {
            for (replies, positions) in sent {
                let replies = replies.await;
                for (at, position) in positions.into_iter().enumerate() {
                    results[position] = match &replies {
                        Ok(replies) => replies.get(at).map_err(Error::from).and_then(result_of),
                        Err(error) => Err(Error::from(*error)),
                    };
                }
            }
            results
        })
    }

    /// Answers a query from a state that reflects every command that was acknowledged before this call.
    pub fn query(&self, query: impl Borrow<A::Query>) -> Pending<Result<A::Answer, Error>> {
        let mut payload = Vec::with_capacity(REQUEST_BYTES);
        let route = self.router.query::<A>(query.borrow(), &mut payload);
        typed(route.map(|(group, operation)| self.calls.query(group, operation, &payload)))
    }
}

fn typed<T: Archivable>(reply: Result<PendingReply, Error>) -> Pending<Result<T, Error>> {
    Pending::new(async move { result_of::<T>(&reply?.await?) })
}

impl<A> Clone for Client<A> {
    fn clone(&self) -> Self {
        Self {
            calls: self.calls.clone(),
            router: self.router,
            app: PhantomData,
        }
    }
}

impl<A> fmt::Debug for Client<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("Client").field("router", &self.router)).finish_non_exhaustive()
    }
}
