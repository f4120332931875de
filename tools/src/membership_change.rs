//! Drives a membership change or an upgrade: it sends the target configuration to all cores, and
//! polls them until every group has reached it.
//!
//! - Group 0 receives a new target first. Of two concurrent changes it accepts only one, which
//!   serializes them.
//! - All state is in the groups' logs, so the command may be interrupted and repeated at any time.

mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use engine::NodeId;
use engine::addresses::place::Place;
use engine::clock::SystemClock;
use engine::members::{self, Placed, Placement, Progress, Target, TargetError};
use engine::members::{DryRun, GroupVoters};
use raft::pool::Pool;

use crate::catalogue::cluster;
use crate::failure::Failure;
use crate::nodes::{Contact, Nodes, QueryError, in_parallel, unanswered};
use crate::polling;

pub(crate) use self::plan::Plan;

/// The timeout for a request to one core.
const TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);
/// The minimum interval between two log lines about the progress.
const LOG_EVERY_NS: u64 = 2_000_000_000;

/// The latest reports of a cluster's nodes about their membership.
pub(crate) struct Survey<'a> {
    given_nodes: &'a Nodes,
    contact: &'a Contact,
    /// The addresses from the command line, which take precedence over those that the nodes report.
    given: BTreeMap<u32, Place>,
    /// For each node that answered, the progress of each of its cores that has groups.
    pub(crate) answers: BTreeMap<u32, Vec<Progress>>,
    /// The site, the keys and the store of each node that answered.
    pub(crate) placements: BTreeMap<u32, Placement>,
    /// The most up-to-date answer from core 0 of any node.
    pub(crate) newest: Progress,
    /// The pool of nodes over which the groups' replicas are spread, according to `newest`. It is `None` if every node
    /// has every group.
    pool: Option<Pool>,
    /// The newest known voters of each group.
    pub(crate) group_voters: BTreeMap<u64, GroupVoters>,
    /// The site of each node, as reported by the node itself or, failing that, by a peer.
    sites: BTreeMap<u32, String>,
    /// True if a node has a map of regions.
    pub(crate) is_region: bool,
}

impl<'a> Survey<'a> {
    /// Queries the nodes on the command line, and then all members that they name.
    pub(crate) fn take(given: &'a Nodes) -> Result<Self, Failure> {
        let contact = given.contact()?;
        let mut survey = Self {
            given_nodes: given,
            contact,
            given: BTreeMap::new(),
            answers: BTreeMap::new(),
            placements: BTreeMap::new(),
            newest: Progress::default(),
            pool: None,
            group_voters: BTreeMap::new(),
            sites: BTreeMap::new(),
            is_region: false,
        };
        let mut silent = Vec::new();
        for (host, answer) in
            contact
                .addresses
                .iter()
                .zip(query_all(contact, &contact.addresses, &[]))
        {
            match answer {
                Ok((node, cores)) => {
                    survey.given.insert(node, host.clone());
                    survey.note(node, cores);
                }
                Err(silence) => silent.push((host, silence)),
            }
        }
        if survey.answers.is_empty() {
            return Err(unanswered(silent));
        }
        if survey.newest.groups == 0 {
            return Err(survey.failure(
                &cluster::NOBODY_ANSWERS,
                "the nodes that answer report no groups",
            ));
        }
        // A node that was offline has an outdated list of members. Repeat until no newer list
        // appears.
        loop {
            let newest_number = survey.newest.nodes.order;
            survey.again(&[]);
            if survey.newest.nodes.order == newest_number {
                return Ok(survey);
            }
        }
    }

    pub(crate) fn failure(
        &self,
        entry: &'static crate::catalogue::Entry,
        cause: impl Into<String>,
    ) -> Failure {
        Failure::new(entry, cause, self.given_nodes.addresses_text())
    }

    /// Returns the lowest format level of any group, according to the node that is furthest ahead.
    pub(crate) fn level(&self) -> u8 {
        let lowest = |cores: &Vec<Progress>| cores.iter().map(|core| core.level).min();
        self.answers.values().filter_map(lowest).max().unwrap_or(0)
    }

    /// Returns the latest target configuration, or the initial configuration if there has been no
    /// change yet.
    pub(crate) fn target(&self) -> Target {
        if let Some(pool) = &self.pool {
            return pool.cluster.clone();
        }
        let nodes = &self.newest.nodes;
        Target::decode(&self.newest.target).unwrap_or_else(|_| Target {
            level: self.level(),
            voters: nodes
                .nodes
                .iter()
                .take(nodes.wanted)
                .map(|node| NodeId(node.id))
                .collect(),
            ..Target::default()
        })
    }

    /// Returns the number of copies of each group, or `None` if every node has every group.
    pub(crate) fn copies(&self) -> Option<u8> {
        self.pool.as_ref().map(|pool| pool.copies)
    }

    pub(crate) fn groups(&self) -> u64 {
        self.reached(0).1
    }

    /// Sums a counter over the cores of a node.
    pub(crate) fn sum(&self, node: u32, of: impl Fn(&Progress) -> u64) -> u64 {
        self.answers.get(&node).into_iter().flatten().map(of).sum()
    }

    /// Returns how many groups have completed the membership change with this serial number, and how many
    /// groups there are.
    pub(crate) fn reached(&self, number: u64) -> (u64, u64) {
        let most = |of: &dyn Fn(&Progress) -> u64| {
            self.answers
                .keys()
                .map(|node| self.sum(*node, of))
                .max()
                .unwrap_or(0)
        };
        (
            most(&|core| core.reached * u64::from(core.nodes.order == number)),
            most(&|core| core.groups).max(1),
        )
    }

    /// Lists what the cluster is still waiting for before it reaches the target. The list is empty once the target is
    /// reached.
    pub(crate) fn open(&self, target: &Target) -> Vec<String> {
        let (reached, groups) = self.reached(target.number);
        let mut open = Vec::new();
        if reached < groups {
            open.push(format!("{reached} of {groups} groups are done"));
        }
        let mut waits = BTreeMap::<u32, u64>::new();
        for (node, lacks) in self
            .answers
            .values()
            .flatten()
            .flat_map(|core| &core.waits_for)
        {
            *waits.entry(*node).or_default() += lacks;
        }
        for node in target.voters.iter().map(|node| node.0) {
            match waits.get(&node) {
                _ if reached < groups && !self.answers.contains_key(&node) => {
                    open.push(format!("node {node} does not answer"))
                }
                Some(lacks) if reached < groups => {
                    open.push(format!("node {node} lacks {lacks} entries"))
                }
                // Also wait until the node has fetched the archived log (the older log entries), because a removed node
                // may have the only other copy.
                _ if !self.newest.removed.is_empty()
                    && self.sum(node, |core| core.lacks_history.into()) > 0 =>
                {
                    open.push(format!("node {node} is fetching the archived log"))
                }
                _ => {}
            }
        }
        open
    }

    /// Sends the change repeatedly until all groups have carried it out.
    pub(crate) fn carry_out(
        &mut self,
        plan: &Plan,
        timeout: Option<Duration>,
    ) -> Result<(), Failure> {
        let target = plan.target();
        let began = SystemClock.now();
        let (mut logged_at, mut logged) = (began, String::new());
        let mut was_reached = false;
        loop {
            let present = self.target();
            let is_accepted = present == *target && self.copies() == plan.copies();
            if present.number >= target.number && !is_accepted {
                return Err(
                    self.failure(&cluster::ORDER_REFUSED, TargetError::Superseded.to_string())
                );
            }
            self.again(&plan.body(if is_accepted { u64::MAX } else { 1 }));
            if matches!(plan, Plan::Assigned(assignment) if (assignment.voters.len() as u64) < self.groups())
            {
                return Err(self.failure(
                    &cluster::ORDER_UNFINISHED,
                    "a group was split meanwhile, and the new one has not received the change",
                ));
            }
            if let Some(cause) = self
                .answers
                .values()
                .flatten()
                .find_map(|core| core.refused.clone())
            {
                return Err(self.failure(&cluster::ORDER_REFUSED, cause));
            }
            let (open, now) = (self.open(target).join("; "), SystemClock.now());
            // Require two successful rounds in a row, so that every answer in the survey was given after the change.
            if std::mem::replace(&mut was_reached, open.is_empty()) && was_reached {
                return Ok(());
            }
            if !was_reached
                && timeout.is_some_and(|most| Duration::from_nanos(now.since(began)) >= most)
            {
                return Err(self.failure(&cluster::ORDER_UNFINISHED, open));
            }
            if !was_reached && open != logged && now.since(logged_at) >= LOG_EVERY_NS {
                log::info!("{open}");
                (logged_at, logged) = (now, open);
            }
            polling::pause(PAUSE);
        }
    }

    /// Returns the id of the node that answers at an address.
    pub(crate) fn node_at(&self, host: &Place) -> Result<u32, QueryError> {
        let (_, (node, _)) =
            Nodes::query_at(host, |address| query_node(self.contact, address, &[]))?;
        Ok(node)
    }

    /// Fails if the leader of group 0 finds that a new change breaks the data residency rules. If the
    /// leader does not answer, the nodes still refuse such a change later, or withhold their data from
    /// the new node.
    pub(crate) fn check_residency(&self, plan: &Plan) -> Result<(), String> {
        let (present, target) = (self.target(), plan.target());
        if target.number == present.number {
            return Ok(());
        }
        let newcomers = target
            .voters
            .iter()
            .filter(|node| !present.voters.contains(node));
        let newcomers = newcomers.filter_map(|node| {
            let host = target.address_of(*node)?.parse().ok()?;
            Some((node.0, self.placement_at(&host, Duration::ZERO)?))
        });
        let dry_run = DryRun {
            voters: plan.voter_sets(),
            newcomers: newcomers.collect(),
        };
        let running = self.hosts(|node| self.answers.contains_key(&node));
        let answers = query_all(self.contact, &running, &dry_run.body());
        let mut cores = answers.into_iter().flatten().flat_map(|(_, cores)| cores);
        let Some(leader) = cores.find(|core| core.checks_dry_runs) else {
            log::warn!(
                "residency rules were not checked in advance; that needs an operator's rights, and a leader of group 0 that runs this version"
            );
            return Ok(());
        };
        leader.progress.refused.map_or(Ok(()), Err)
    }

    /// Returns the site and the keys of the node at an address. It retries until the timeout, because the
    /// node may be starting.
    fn placement_at(&self, host: &Place, timeout: Duration) -> Option<Placement> {
        let began = SystemClock.now();
        loop {
            match Nodes::query_at(host, |address| query_node(self.contact, address, &[])) {
                Ok((address, (_, mut cores))) => {
                    let mut placement = cores.pop()?.placement;
                    // Use the address at which the node was reached, because the node itself may resolve its name to
                    // the loopback.
                    placement.address = Some(address.ip());
                    return Some(placement);
                }
                Err(_) if Duration::from_nanos(SystemClock.now().since(began)) >= timeout => {
                    return None;
                }
                Err(_) => polling::pause(PAUSE),
            }
        }
    }

    /// Returns the addresses of the members that `is_wanted` selects.
    fn hosts(&self, is_wanted: impl Fn(u32) -> bool) -> Vec<Place> {
        let address_of = |node: &members::Node| {
            self.given
                .get(&node.id)
                .cloned()
                .or_else(|| node.place.parse().ok())
        };
        let nodes = self.newest.nodes.nodes.iter();
        nodes
            .filter(|node| is_wanted(node.id))
            .filter_map(address_of)
            .collect()
    }

    fn again(&mut self, command: &[u8]) {
        let (nodes, hosts) = (&self.newest.nodes.nodes, self.hosts(|_| true));
        let members: BTreeSet<u32> = nodes.iter().map(|node| node.id).collect();
        self.answers.clear();
        self.placements.clear();
        for (node, cores) in query_all(self.contact, &hosts, command)
            .into_iter()
            .flatten()
        {
            if members.contains(&node) {
                self.note(node, cores);
            }
        }
    }

    fn note(&mut self, node: u32, cores: Vec<Placed>) {
        self.placements
            .extend(cores.first().map(|core| (node, core.placement.clone())));
        for (voters, groups) in cores.iter().flat_map(|core| &core.group_voters) {
            for group in groups {
                let known = self.group_voters.entry(*group).or_default();
                if *known < *voters {
                    known.clone_from(voters);
                }
            }
        }
        if let Some(first) = cores.first() {
            self.is_region |= first.is_in_region;
            for (peer, site) in &first.peer_sites {
                self.sites.entry(*peer).or_insert_with(|| site.clone());
            }
            self.sites.insert(node, first.placement.site.clone());
            let knowledge = |core: &Progress| (core.nodes.order, core.removed.len(), core.reached);
            if knowledge(&first.progress) >= knowledge(&self.newest) {
                self.newest = first.progress.clone();
                self.pool = Pool::decode(&first.pool).ok();
                // Add the members that the other cores list. A node that has left the groups of core 0
                // may still have the only copies of other groups.
                let members = &mut self.newest.nodes.nodes;
                for node in cores.iter().flat_map(|core| &core.progress.nodes.nodes) {
                    if self.pool.is_some() && members.iter().all(|one| one.id != node.id) {
                        members.push(node.clone());
                    }
                }
            }
        }
        let cores = Vec::from_iter(cores.into_iter().map(|core| core.progress));
        self.answers.insert(node, cores);
    }
}

fn query_all(
    contact: &Contact,
    hosts: &[Place],
    command: &[u8],
) -> Vec<Result<(u32, Vec<Placed>), QueryError>> {
    in_parallel(hosts, |host| {
        Nodes::query_at(host, |address| query_node(contact, address, command))
            .map(|(_, reply)| reply)
    })
}

fn query_node(
    contact: &Contact,
    mut address: SocketAddr,
    command: &[u8],
) -> Result<(u32, Vec<Placed>), QueryError> {
    let mut connection = contact.connect(address, TIMEOUT)?;
    let welcome = *connection.welcome();
    let base = address.port().saturating_sub(welcome.core);
    let mut cores = Vec::new();
    for core in 0..welcome.cores {
        if connection.welcome().core != core {
            address.set_port(base.saturating_add(core));
            connection = contact.connect(address, TIMEOUT)?;
        }
        match members::send_change(&mut connection, command.to_vec().into(), TIMEOUT) {
            Ok(Some(core_report)) if core_report.progress.groups > 0 => cores.push(core_report),
            Ok(_) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok((welcome.node, cores))
}
