//! The ledger clients through which the API reaches its cluster.
//!
//! A client combines its waiting calls into one batch, and sends its batches in order. Reads that may
//! be slow therefore have clients of their own, so that they delay no other calls.
//!
//! The clients for plain writes run in the threads that serve the connections, and reach this node's cores through
//! memory. The other clients have threads of their own, because assembling the reply of a large read would delay
//! payments.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::clock::{NodeClock, SystemClock};
use engine::gateway::route::group_of;
use engine::ledger_client::CORES_PER_CLIENT;
use engine::ledger_client::choices::DemandError;
use engine::monitor::front_ends::FrontEnds;
use engine::region::Region;
use engine::security::Security;
use engine::tls::Tls;
use engine::{
    Caller, Client, ClientError, Durability, Freshness, Holder, Layout, LedgerClient,
    LedgerClientError, Pending, Server,
};
use net::demand::Demand;
use net::request::Status;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

use crate::budget::{Destination, Destinations};
use crate::client_task;
use crate::problem::{FORBIDDEN, IMPOSSIBLE, Problem, UNAVAILABLE};

/// The staleness bounds, in milliseconds, for which a separate client is kept. A request's bound is
/// rounded down to one of them.
const STALENESS_STEPS: [u32; 4] = [10, 100, 1_000, 10_000];

/// The classes of calls. Each has its own clients, so one class never waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Write,
    Lookup,
    /// A lookup of transfers, which may have to wait for the object store.
    TransferLookup,
    Scan,
    /// Any read that an auditor makes.
    Audit,
}

pub(crate) struct Clients {
    pub(crate) layout: Layout,
    pub(crate) clock: NodeClock,
    /// True if the clients have a node's certificate, which lets them act for any caller.
    pub(crate) is_of_node: bool,
    front_ends: FrontEnds,
    tls: Option<Tls>,
    /// The clients of each class, which are used in rotation.
    plain: [Vec<LedgerClient>; 5],
    turn: AtomicUsize,
    /// The clients with a staleness bound or a durability option, each created on first use.
    demanding: Mutex<Vec<(Class, Demand, LedgerClient)>>,
    /// The lock that lets one request at a time query the cluster for its present members.
    discovery: tokio::sync::Mutex<()>,
    /// The map of regions, and the address of the gateway that reaches the other regions.
    region: Option<(Region, SocketAddr)>,
    remote: OnceCell<LedgerClient>,
    /// The idle clients in the pool for requests that address a single group.
    idle: Mutex<Vec<Client>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code that may panic runs under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn find(
    all: &[(Class, Demand, LedgerClient)],
    class: Class,
    demand: Demand,
) -> Option<LedgerClient> {
    let found = all.iter().find(|one| (one.0, one.1) == (class, demand));
    found.map(|(.., client)| client.clone())
}

pub(crate) fn unavailable(cause: impl ToString) -> Problem {
    let cause = cause.to_string();
    UNAVAILABLE.because(format!(
        "{cause}; `quorate status` shows the state of the cluster"
    ))
}

/// Converts a failed read of one group into an API error.
pub(crate) fn unread(error: ClientError) -> Problem {
    match error {
        ClientError::Refused(Status::UnknownOperation) => FORBIDDEN
            .because("this needs the right to read all ledgers, or a higher level of the cluster"),
        error => unavailable(error),
    }
}

/// Returns the name by which the region's rules refer to the holder of a certificate.
pub(crate) fn caller_of(holder: Option<Holder>) -> Option<Caller> {
    holder
        .map(|holder| Caller::new(&holder.to_string()).expect("a certificate's name is a caller's"))
}

/// Runs a blocking function on another thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(unavailable)?
}

impl Clients {
    /// Creates the clients. `runtimes` has the runtime of the API's thread for each core.
    pub(crate) fn new(
        server: &Server,
        security: &Security,
        runtimes: &[Handle],
    ) -> io::Result<Self> {
        let region = engine::region::Region::of(security).cloned().map(|region| {
            let lacks = || io::Error::other("in a region, the HTTP API needs the node's gateway");
            let mut gateway = server.gateway_address().ok_or_else(lacks)?;
            // A listener at `[::]` accepts IPv4 too, and a host may lack `::1`.
            if gateway.ip().is_unspecified() {
                gateway.set_ip(Ipv4Addr::LOCALHOST.into());
            }
            Ok::<_, io::Error>((region, gateway))
        });
        let clients = |count: u16| {
            let all = (0..count).map(|_| server.client().map_err(io::Error::other));
            all.collect::<io::Result<Vec<_>>>()
        };
        let writers = (runtimes.iter().step_by(CORES_PER_CLIENT.into()))
            .map(|runtime| client_task::spawn(server, runtime));
        let plain = [
            writers.collect::<io::Result<_>>()?,
            clients(server.layout().cores.div_ceil(CORES_PER_CLIENT))?,
            clients(1)?,
            clients(1)?,
            clients(1)?,
        ];
        Ok(Self {
            clock: server.clock(),
            is_of_node: true,
            tls: security.tls().cloned(),
            front_ends: server.front_ends(),
            region: region.transpose()?,
            ..Self::with(plain, server.layout().clone())
        })
    }

    /// Uses one client for all calls, outside of any node.
    pub(crate) fn of(client: &LedgerClient, layout: Layout) -> Self {
        Self::with(std::array::from_fn(|_| vec![client.clone()]), layout)
    }

    fn with(plain: [Vec<LedgerClient>; 5], layout: Layout) -> Self {
        Self {
            layout,
            clock: NodeClock::default(),
            is_of_node: false,
            tls: None,
            plain,
            front_ends: FrontEnds::default(),
            turn: AtomicUsize::new(0),
            demanding: Mutex::default(),
            discovery: tokio::sync::Mutex::default(),
            region: None,
            remote: OnceCell::new(),
            idle: Mutex::default(),
        }
    }

    pub(crate) fn plain(&self, class: Class) -> LedgerClient {
        let clients = &self.plain[class as usize];
        clients[self.turn.fetch_add(1, Ordering::Relaxed) % clients.len()].clone()
    }

    /// Returns the number of groups, as far as this node has learned of splits.
    pub(crate) fn groups(&self) -> u64 {
        let directory = self.plain[Class::Write as usize][0].known_directory();
        directory.map_or(self.layout.groups, |directory| directory.groups())
    }

    /// Returns a client whose reads are stale by at most this many milliseconds.
    pub(crate) fn fresh(&self, class: Class, ms: u32) -> Result<LedgerClient, Problem> {
        let step = STALENESS_STEPS.into_iter().rfind(|step| *step <= ms);
        let freshness = step.map_or(Freshness::Quorum, Freshness::WithinMs);
        let (demand, mut all) = (Demand::Fresh(freshness), lock(&self.demanding));
        if let Some(client) = find(&all, class, demand) {
            return Ok(client);
        }
        let client = (self.plain(class).with_freshness(freshness)).map_err(unavailable)?;
        all.push((class, demand, client.clone()));
        Ok(client)
    }

    /// Returns a client whose writes have this durability.
    pub(crate) async fn durable(&self, durability: Durability) -> Result<LedgerClient, Problem> {
        DemandError::check_copies(durability, self.front_ends.copies())
            .map_err(|error| IMPOSSIBLE.because(error.to_string()))?;
        let demand = Demand::Durable(durability);
        if self.front_ends.lacks_nodes_for(durability) {
            // A node was removed, so ask the cluster again whether it can still provide this durability.
            lock(&self.demanding).retain(|(_, other, _)| *other != demand);
        }
        if let Some(client) = find(&lock(&self.demanding), Class::Write, demand) {
            return Ok(client);
        }
        let _alone = self.discovery.lock().await;
        if let Some(client) = find(&lock(&self.demanding), Class::Write, demand) {
            return Ok(client);
        }
        let plain = self.plain(Class::Write);
        let made = blocking(move || Ok(plain.with_durability(durability))).await?;
        let client = made.map_err(|error| match error {
            DemandError::Impossible { nodes, .. } => IMPOSSIBLE.because(format!(
                "the cluster has only the nodes {nodes:?}; choose copies or copy_on among them"
            )),
            error => unavailable(error),
        })?;
        lock(&self.demanding).push((Class::Write, demand, client.clone()));
        Ok(client)
    }

    /// Returns the groups and the other regions that keep these ledgers, and whether the events must go through the
    /// gateway.
    ///
    /// Only the gateway routes by the map of regions, so it is needed if a ledger is in another region. It is also
    /// needed if a chain has both a local ledger and a ledger that is not in the map, because the map may be outdated.
    pub(crate) fn destinations(
        &self,
        ledgers: impl Iterator<Item = u32>,
        has_chain: impl FnOnce() -> bool,
    ) -> (Destinations, bool) {
        let region = self.region.as_ref().map(|(region, _)| region.refreshed());
        let map = region.as_ref().map(|region| region.map());
        let mut all = Destinations::new();
        let directory = self.plain[Class::Write as usize][0].known_directory();
        let (mut has_own, mut has_foreign, mut has_unmapped) = (false, false, false);
        for ledger in ledgers {
            let mut destination = Destination::Group(match &directory {
                Some(directory) => directory.group_of(ledger),
                None => group_of(ledger, self.layout.groups),
            });
            if let Some(map) = map.filter(|_| ledger != 0) {
                match map.keeper_of(ledger).map(|at| map.all[at].cluster) {
                    None => has_unmapped = true,
                    Some(cluster) if cluster == self.layout.cluster => has_own = true,
                    Some(cluster) => {
                        (destination, has_foreign) = (Destination::Region(cluster), true);
                    }
                }
            }
            all.insert(destination);
        }
        (all, has_foreign || has_own && has_unmapped && has_chain())
    }

    /// Returns the name of the region that keeps a ledger, if the map of regions has that ledger.
    pub(crate) fn region_of(&self, ledger: u32) -> Option<String> {
        let region = self.region.as_ref()?.0.refreshed();
        let map = region.map();
        Some(map.all[map.keeper_of(ledger)?].name.clone())
    }

    /// Returns the node's region and its cluster.
    pub(crate) fn own_region(&self) -> Option<(Region, u64)> {
        Some((self.region.as_ref()?.0.clone(), self.layout.cluster))
    }

    /// Returns whether the map of regions says that this cluster was restored from another.
    pub(crate) fn is_successor(&self) -> bool {
        let region = self.region.as_ref().map(|(region, _)| region.refreshed());
        region.is_some_and(|region| {
            (region.map().successions()).any(|(_, new)| new == self.layout.cluster)
        })
    }

    /// Returns the client for payments to other regions.
    pub(crate) async fn remote(&self) -> Result<LedgerClient, Problem> {
        let gateways = Vec::from_iter(self.region.iter().map(|(_, gateway)| *gateway));
        let cluster = self.layout.cluster;
        let connect = move || {
            LedgerClient::connect_to_gateways(cluster, &gateways, None).map_err(unavailable)
        };
        self.remote
            .get_or_try_init(|| blocking(connect))
            .await
            .cloned()
    }

    /// Runs `work` with a pooled blocking client that addresses single groups. Its requests have
    /// this timeout and the rights of the certificate's holder.
    pub(crate) fn with_groups<T>(
        &self,
        holder: Option<Holder>,
        timeout: Duration,
        work: impl FnOnce(&mut Client) -> T,
    ) -> T {
        let idle = lock(&self.idle).pop();
        let mut client = idle.unwrap_or_else(|| {
            let client = Client::new(self.layout.clone(), SystemClock.wall().into());
            self.tls.iter().cloned().fold(client, Client::with_tls)
        });
        client.set_patience(timeout);
        client.act_for(caller_of(holder));
        let outcome = work(&mut client);
        client.forget_directory();
        lock(&self.idle).push(client);
        outcome
    }
}

fn view<T: FromBytes + Immutable + KnownLayout + Unaligned>(bytes: &[u8]) -> &[T] {
    <[T]>::ref_from_bytes(bytes).expect("the route has the records of its operation")
}

macro_rules! call_one {
    ($client:ident $bytes:ident $body:tt {}) => {
        None
    };
    ($client:ident $bytes:ident [U128; $max:ident] {$call:ident, $c:ident}) => {{
        let ids = Vec::from_iter(view($bytes).iter().copied().map(u128::from_le_bytes));
        Some($client.$call(&ids).map(Pending::into_bytes))
    }};
    ($client:ident $bytes:ident [$event:ident; $max:ident] {$call:ident, $c:ident}) => {
        Some($client.$call(view($bytes)).map(Pending::into_bytes))
    };
    ($client:ident $bytes:ident ($filter:ident) {$call:ident, $c:ident}) => {
        Some($client.$call(&view($bytes)[0]).map(Pending::into_bytes))
    };
}

macro_rules! define_call {
    ($($access:ident {$(
        $(#[$doc:meta])* $number:literal $NAME:ident $Variant:ident $body:tt => $reply:tt $calls:tt;
    )*})*) => {
        /// Calls the client's method for an operation, with the records in `bytes`.
        pub(crate) fn call(
            client: &LedgerClient,
            operation: u8,
            bytes: &[u8],
        ) -> Result<Pending<u8>, LedgerClientError> {
            let sent = match operation {
                $($($number => call_one!(client bytes $body $calls),)*)*
                _ => None,
            };
            sent.expect("the route's operation has a call")
        }
    };
}

ledger::operations!(define_call);
