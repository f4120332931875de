//! The transaction resolver, which completes cross-group transactions whose coordinator has
//! disappeared.
//!
//! Each node runs the resolver on a thread of its own.
//!
//! - The resolver polls this node's cores for groups with open transactions, and contacts other
//!   nodes only if there are any.
//! - A group's preferred leader acts first, and each further node waits a little longer. It is
//!   harmless if two nodes resolve the same transaction.
//! - The resolver is an ordinary client without durable state, and ends with its node.
//! - For a cross-region transaction, it gets the outcome from the originating region or from the
//!   decision cluster.
//! - With several groups, another thread carries new versions of the rules to all of them.
//! - In a region, further threads check the payments with other regions, follow the map's file, and
//!   survey the bank.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use ledger::instruction::operation;
use raft::caller::Caller;
use raft::ids::{GroupId, NodeId};
use shard::shard::unfinished::UNFINISHED;
use transaction::resolver::{Home, PATIENCE_NS, Resolver};
use transaction::versions::VersionCarrier;
use transaction::{Ask, address};
use zerocopy::FromBytes;
use zerocopy::little_endian::U64;

use crate::client::{Client, ClientError};
use crate::config::Layout;
use crate::config::clock::SystemClock;
use crate::network::tls::Tls;
use crate::service::region::Region;
use crate::service::region::foreign::Foreign;
use crate::service::region::map_file::MapFile;
use crate::service::region::survey::Survey;
use crate::service::region::watch::{Watch, count_open_payments};

/// Pause between two rounds over all groups.
const EVERY: Duration = Duration::from_millis(500);
/// Pause between two rounds of a region's watch, of its survey, and of the follower of its map.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// The timeout of one request. Unanswered requests are repeated in the next round.
const PATIENCE: Duration = Duration::from_secs(2);

/// Resolves the transactions of a node's groups until it is dropped.
#[derive(Debug)]
pub struct TransactionResolver {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl TransactionResolver {
    /// Starts the resolver for a node whose groups are ledgers. Returns `None` if the cluster has
    /// only one group, since no transaction can then span groups.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start(layout: &Layout, node: NodeId) -> io::Result<Option<Self>> {
        Self::start_secured(layout, node, None)
    }

    /// Starts the resolver like `start`, using these certificates to connect to the cores.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start_secured(
        layout: &Layout,
        node: NodeId,
        tls: Option<Tls>,
    ) -> io::Result<Option<Self>> {
        Self::start_in_region(layout, node, tls, None)
    }

    /// Starts the resolver like `start_secured`. If a region is given, the resolver also handles
    /// cross-region transactions, and runs even with one group.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start_in_region(
        layout: &Layout,
        node: NodeId,
        tls: Option<Tls>,
        region: Option<&Region>,
    ) -> io::Result<Option<Self>> {
        if layout.groups == 1 && region.is_none() {
            return Ok(None);
        }
        let client = || {
            let identity = u128::from(SystemClock.wall()) << 64 | u128::from(node.0);
            let mut client = Client::new(layout.clone(), identity);
            if let Some(tls) = &tls {
                client = client.with_tls(tls.clone());
            }
            client.set_patience(PATIENCE);
            client.act_for(Some(Caller::RESOLVER));
            client
        };
        let mut resolver = Self {
            stop: Arc::default(),
            threads: Vec::new(),
        };
        let mut asker = Asker {
            client: client(),
            layout: layout.clone(),
            node,
            home: region.map(|region| region.home(layout)),
            foreign: region.cloned().map(Foreign::new),
            next: BTreeMap::new(),
        };
        resolver.repeat("transactions", EVERY, move |stop| asker.round(stop))?;
        if layout.groups > 1 {
            let (mut carrier, mut client) = (VersionCarrier::new(layout.groups), client());
            resolver.repeat("rules", EVERY, move |stop| {
                _ = carry_versions(&mut carrier, (&mut client, node), stop)
            })?;
        }
        if let Some(region) = region {
            let mut watch = Watch::new(region, layout, node, client());
            resolver.repeat("region-watch", WATCH_EVERY, move |_| watch.round())?;
            let mut file = MapFile::new(region, layout, node);
            let (own, whole, mut client) = (region.clone(), layout.clone(), client());
            resolver.repeat("region-map", WATCH_EVERY, move |_| {
                count_open_payments(&own, &mut client, (node, &whole));
                file.look();
            })?;
            let mut survey = Survey::new(region, layout, node);
            resolver.repeat("region-survey", WATCH_EVERY, move |_| survey.round())?;
        }
        Ok(Some(resolver))
    }

    /// Starts a thread that runs rounds with this pause between them, until the resolver is
    /// dropped.
    fn repeat(
        &mut self,
        name: &str,
        pause: Duration,
        mut round: impl FnMut(&AtomicBool) + Send + 'static,
    ) -> io::Result<()> {
        let stop = Arc::clone(&self.stop);
        let body = move || {
            while !stop.load(Ordering::Acquire) {
                round(&stop);
                thread::park_timeout(pause);
            }
        };
        let thread = thread::Builder::new().name(name.to_owned());
        self.threads.push(thread.spawn(body)?);
        Ok(())
    }
}

impl Drop for TransactionResolver {
    fn drop(&mut self) {
        // The threads are not joined, because their last requests may take a while.
        self.stop.store(true, Ordering::Release);
        self.threads
            .iter()
            .for_each(|thread| thread.thread().unpark());
    }
}

/// Returns the groups that have open transactions, each with its current time. Cores that do not
/// answer are skipped until the next round.
pub(crate) fn unfinished(
    client: &mut Client,
    node: NodeId,
    layout: &Layout,
) -> Vec<(GroupId, u64)> {
    // Each core is addressed through its first group.
    let cores = (0..layout.cores).filter_map(|core| layout.groups_of(core).next());
    let answers = cores.filter_map(|group| {
        client
            .read_local(node, group, UNFINISHED, Bytes::new())
            .ok()
    });
    let mut groups = Vec::new();
    for answer in answers {
        let pairs = <[[U64; 2]]>::ref_from_bytes(&answer).unwrap_or_default();
        groups.extend((pairs.iter()).map(|[group, time]| (GroupId(group.get()), time.get())));
    }
    groups
}

/// Runs one round of the carrier. A missing or invalid answer ends it, and returns `None`.
fn carry_versions(
    carrier: &mut VersionCarrier,
    (client, node): (&mut Client, NodeId),
    stop: &AtomicBool,
) -> Option<()> {
    let first = carrier.begin();
    let mut answer = client
        .read_local(node, GroupId(0), first.operation, first.body)
        .ok()?;
    while let Some(ask) = carrier
        .answered(&answer)
        .ok()?
        .filter(|_| !stop.load(Ordering::Acquire))
    {
        answer = client
            .request(GroupId(ask.group), ask.operation, ask.body)
            .ok()?;
    }
    Some(())
}

/// Sends the requests of one node's resolver rounds.
struct Asker {
    client: Client,
    layout: Layout,
    node: NodeId,
    home: Option<Home>,
    /// Connections to other regions.
    foreign: Option<Foreign>,
    /// The transaction number from which the next round of each group begins.
    next: BTreeMap<GroupId, u128>,
}

impl Asker {
    /// Runs one round for each group with an open transaction.
    fn round(&mut self, stop: &AtomicBool) {
        if let Some((foreign, home)) = self.foreign.as_mut().zip(self.home.as_mut()) {
            foreign.refresh();
            home.patience_ns = foreign.map().patience_ns;
        }
        for (group, time) in unfinished(&mut self.client, self.node, &self.layout) {
            let rank = self
                .layout
                .ranks_of(group)
                .position(|ranked| ranked == self.node);
            if let Some(rank) = rank.filter(|_| !stop.load(Ordering::Acquire)) {
                // A group that fails is tried again in the next round.
                let _ = self.resolve(group, time, rank);
            }
        }
    }

    /// Runs one round for one group. A missing or invalid answer from this cluster ends it, and
    /// returns `None`.
    fn resolve(&mut self, group: GroupId, time: u64, rank: usize) -> Option<()> {
        let head_start = rank as u64 * PATIENCE_NS / 2;
        let now = time.saturating_sub(head_start);
        let from = self.next.remove(&group).unwrap_or(0);
        let (resolver, first) = Resolver::begin_at(group.0, now, self.home, from);
        let mut resolver = resolver.asking_gates();
        if let Some(foreign) = &self.foreign {
            resolver = resolver.with_map(foreign.map());
        }
        let mut asks = vec![first];
        while !asks.is_empty() {
            let answers = asks.iter().map(|ask| self.put(ask).ok());
            let answers: Option<Vec<Bytes>> = answers.collect();
            asks = resolver.answered(&answers?).ok()?;
        }
        self.next.insert(group, resolver.next());
        Some(())
    }

    fn put(&mut self, ask: &Ask) -> Result<Bytes, ClientError> {
        let cluster = address::cluster(ask.group);
        let is_here = cluster == 0 || self.home.is_some_and(|home| home.cluster == cluster);
        let group = GroupId(address::group(ask.group));
        if ask.operation == operation::GET_OPEN_TRANSACTIONS {
            return self
                .client
                .read_local(self.node, group, ask.operation, ask.body.clone());
        }
        if is_here {
            return self.client.request(group, ask.operation, ask.body.clone());
        }
        let foreign = self.foreign.as_mut();
        Ok(foreign.map_or_else(Bytes::new, |foreign| foreign.ask(ask)))
    }
}
