//! Runs a reconciliation ([`transaction::reconcile`]) against the running clusters that a map of
//! regions lists.
//!
//! It first checks that every node's map has the same clusters, and the same record of which older clusters they
//! replace. A node with an older map would still accept payments and decisions from a surviving node of a replaced
//! cluster.

pub mod notes;

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use machine::ids::GroupId;
use net::client::ClientError as ConnectionError;
use net::inspect::{InspectHead, Topic};
use serde_json::Value;
pub use transaction::reconcile::{Case, Entry, Leg, Obstacle, Options, Outcome, Report};
use transaction::reconcile::{Interrupted, Reconciler};
pub use transaction::regions::Regions;
use transaction::{Ask, address};

use crate::service::client::{Client, ClientError};
use ledger::instruction::operation;
use ledger::lost_rows::LossReport;
use node::client::connect;
use node::client::discovery::Discovery;
use node::config::NodeAddress;
use node::config::clock::SystemClock;
use node::network::tls::Tls;

/// The pause before a node that has just started is queried for its map again.
const PAUSE: Duration = Duration::from_millis(100);

/// The most by which the timestamps of one payment's parts may differ, because of clock skew and delays.
const LOSS_MARGIN_NS: u64 = 60_000_000_000;

/// The clusters of a map, each with the clusters that it has replaced after a restore.
pub type Lineage = BTreeMap<u64, Vec<u64>>;

pub(crate) fn lineage(map: &Regions) -> Lineage {
    let all = map.all.iter();
    all.map(|region| (region.cluster, map.recovery(region).succeeds.clone()))
        .collect()
}

/// The addresses and certificates for reaching one running cluster of the map.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The two ways to reach the cluster: as a client, to move money, and as an operator, to read
    /// the nodes' status and dismiss reports.
    client: Discovery,
    operator: Discovery,
}

impl Cluster {
    /// Reaches a cluster without TLS, or with the certificate of one of its nodes or clients.
    #[must_use]
    pub fn new(discovery: Discovery) -> Self {
        Self {
            operator: discovery.clone(),
            client: discovery,
        }
    }

    /// Adds an operator's certificate, which is needed if the first certificate is a client's.
    #[must_use]
    pub fn with_operator(mut self, tls: Tls) -> Self {
        self.operator.tls = Some(tls);
        self
    }

    /// Returns the clusters and their predecessors, from the map of the first node that reports
    /// them.
    #[must_use]
    pub fn lineage(&self, timeout: Duration) -> Option<Lineage> {
        let mut nodes = self.operator.layout().nodes.iter();
        nodes.find_map(|node| self.lineage_at(node, timeout).ok()?)
    }

    /// Returns the clusters and their predecessors in a node's map, or `None` if it reports none.
    fn lineage_at(
        &self,
        node: &NodeAddress,
        timeout: Duration,
    ) -> Result<Option<Lineage>, ConnectionError> {
        let (cluster, tls) = (self.operator.layout().cluster, self.operator.tls.as_ref());
        let mut core = connect(node.address, cluster, &Default::default(), timeout, tls)?;
        core.ask(&InspectHead {
            id: 1,
            topic: Topic::Status,
            argument: 0,
        })?;
        let status: Value =
            serde_json::from_slice(&core.receive(timeout)?.bulk).unwrap_or_default();
        Ok(serde_json::from_value(status["beside"]["map_clusters"].clone()).ok())
    }

    /// Checks that every node's map has these clusters and predecessors. A node may be down only if
    /// no cluster has been replaced, because nothing has to be fenced off then.
    fn check_nodes(
        &self,
        region: &str,
        expected: &Lineage,
        timeout: Duration,
    ) -> Result<(), ReconcileError> {
        let began = SystemClock.now();
        for node in &self.operator.layout().nodes {
            let mut reported = self.lineage_at(node, timeout);
            while matches!(reported, Ok(None))
                && Duration::from_nanos(SystemClock.now().since(began)) < timeout
            {
                thread::park_timeout(PAUSE);
                reported = self.lineage_at(node, timeout);
            }
            let (region, node) = (region.to_owned(), node.id);
            match reported {
                Ok(Some(found)) if found == *expected => {}
                Ok(found) => {
                    return Err(ReconcileError::OtherMap {
                        region,
                        node,
                        found,
                    });
                }
                Err(ConnectionError::Io(_) | ConnectionError::TimedOut)
                    if expected.values().all(Vec::is_empty) => {}
                Err(source) => {
                    return Err(ReconcileError::NodeSilent {
                        region,
                        node,
                        source,
                    });
                }
            }
        }
        Ok(())
    }
}

/// The reasons why a reconciliation does not begin or does not end.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReconcileError {
    /// The caller gave no cluster with this region's number and groups.
    #[error(
        "region {0} is not among the given clusters, or has another number of groups than the map says"
    )]
    NotGiven(String),
    /// The caller asked to check the whole history, but the map lists a lost cluster, whose old
    /// payments would look incomplete.
    #[error("the map lists a lost cluster, whose old payments would look partial")]
    PeriodNeeded,
    /// A node did not say which map it has.
    #[error("node {node} of region {region} does not report its map: {source}")]
    NodeSilent {
        /// The name of the node's region.
        region: String,
        /// The node's id.
        node: u32,
        /// The reason.
        source: ConnectionError,
    },
    /// A node's map has other clusters, or differs in which cluster replaces which.
    #[error("node {node} of region {region} has {}", describe(found.as_ref()))]
    OtherMap {
        /// The name of the node's region.
        region: String,
        /// The node's id.
        node: u32,
        /// The clusters and their predecessors in the node's map, if the node reports them.
        found: Option<Lineage>,
    },
    /// A group did not answer. The repairs that were made before are valid.
    #[error("group {group} of region {region} gave no valid answer")]
    GroupSilent {
        /// The name of the group's region.
        region: String,
        /// The group's number.
        group: u64,
        /// The reason, unless the answer was malformed.
        source: Option<ClientError>,
    },
}

fn describe(lineage: Option<&Lineage>) -> String {
    let Some(lineage) = lineage else {
        return "no map".to_owned();
    };
    let clusters = lineage
        .iter()
        .map(|(cluster, succeeds)| match succeeds.is_empty() {
            true => cluster.to_string(),
            false => format!("{cluster} (succeeds {succeeds:?})"),
        });
    format!(
        "another map, with the clusters {}",
        Vec::from_iter(clusters).join(", ")
    )
}

/// The connections to one cluster, and the error of its most recent failed request.
struct Link {
    client: Client,
    operator: Client,
    error: Option<ClientError>,
}

impl Link {
    /// Sends requests one after the other, and gives up at the first that fails.
    fn answer(&mut self, requests: &[(usize, &Ask)]) -> Vec<(usize, Vec<u8>)> {
        let answers = requests.iter().map_while(|(at, request)| {
            let client = match request.operation {
                operation::MARK_PARTNER_PAYMENTS => &mut self.operator,
                _ => &mut self.client,
            };
            let answer = client.request(
                GroupId(address::group(request.group)),
                request.operation,
                request.body.clone(),
            );
            Some((
                *at,
                answer
                    .map_err(|error| self.error = Some(error))
                    .ok()?
                    .to_vec(),
            ))
        });
        answers.collect()
    }
}

/// Settles the payments between the regions of a map. `clusters` must have every region and
/// decision cluster of the map, and `timeout` applies to each request.
///
/// # Errors
/// Fails if a cluster is not given or does not answer, or if a node has another map.
///
/// # Panics
/// Panics if a thread cannot be started.
pub fn reconcile(
    map: &Regions,
    clusters: &[Cluster],
    mut options: Options,
    timeout: Duration,
) -> Result<Report, ReconcileError> {
    if options.since == 0 && !map.lost.is_empty() {
        return Err(ReconcileError::PeriodNeeded);
    }
    let (mut links, expected) = (BTreeMap::new(), lineage(map));
    let mut map = map.clone();
    for region in &mut map.all {
        let cluster = clusters.iter().find(|one| {
            let layout = one.client.layout();
            (layout.cluster, layout.groups) == (region.cluster, region.groups)
        });
        let cluster = cluster.ok_or_else(|| ReconcileError::NotGiven(region.name.clone()))?;
        cluster.check_nodes(&region.name, &expected, timeout)?;
        let [mut client, operator] = [&cluster.client, &cluster.operator].map(|discovery| {
            let mut client =
                Client::discovered(discovery.clone(), u128::from(SystemClock.wall()) << 64);
            client.set_patience(timeout);
            client
        });
        // Read the directory of ledgers, so that any later split of a group makes the reconciliation
        // fail. The reconciliation would otherwise miss the parts of payments that are in the new
        // group.
        let silent = |error| group_0_failed(&region.name, error);
        region.groups = client.directory().map_err(silent)?.groups();
        for group in 0..region.groups {
            let end = end_of_losses(&mut client, GroupId(group)).map_err(silent)?;
            options.lost_before = options.lost_before.max(end);
        }
        links.insert(
            region.cluster as u32,
            Link {
                client,
                operator,
                error: None,
            },
        );
    }
    let result = Reconciler::new(&map, options).run(|requests| round(&mut links, requests));
    let report = result.map_err(|Interrupted { group, .. }| {
        let cluster = address::cluster(group);
        ReconcileError::GroupSilent {
            region: map
                .of_cluster(cluster)
                .map(|region| region.name.clone())
                .unwrap_or_default(),
            group: address::group(group),
            source: links.remove(&cluster).and_then(|link| link.error),
        }
    })?;
    if !options.is_dry_run {
        write_notes(&map, &mut links, &report)?;
    }
    Ok(report)
}

fn write_notes(
    map: &Regions,
    links: &mut BTreeMap<u32, Link>,
    report: &Report,
) -> Result<(), ReconcileError> {
    for region in map.all.iter().filter(|region| !region.decides) {
        let link = links.get_mut(&(region.cluster as u32));
        let client = &mut link.expect("every region has a link").client;
        notes::write(client, map, region, report)
            .map_err(|error| group_0_failed(&region.name, error))?;
    }
    Ok(())
}

fn group_0_failed(region: &str, error: ClientError) -> ReconcileError {
    ReconcileError::GroupSilent {
        region: region.to_owned(),
        group: 0,
        source: Some(error),
    }
}

/// Returns an upper bound on the times of the payments that may have had a part in a group's lost rows. Returns 0 if
/// the group has no accepted loss.
fn end_of_losses(client: &mut Client, group: GroupId) -> Result<u64, ClientError> {
    let reply = client.request(group, operation::GET_LOST_ROWS, Vec::new())?;
    let ends = LossReport::accepted_in(&reply).map(|lost| lost.timestamp_last.get());
    Ok(ends.max().map_or(0, |end| end + LOSS_MARGIN_NS))
}

/// Sends one round of requests, to all clusters at once.
fn round(links: &mut BTreeMap<u32, Link>, requests: &[Ask]) -> Vec<Option<Vec<u8>>> {
    let mut answers = vec![None; requests.len()];
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (cluster, link) in links {
            let own = requests
                .iter()
                .enumerate()
                .filter(|(_, request)| address::cluster(request.group) == *cluster);
            let own: Vec<(usize, &Ask)> = own.collect();
            if !own.is_empty() {
                threads.push(scope.spawn(move || link.answer(&own)));
            }
        }
        for thread in threads {
            for (at, answer) in thread.join().expect("asking does not panic") {
                answers[at] = Some(answer);
            }
        }
    });
    answers
}
