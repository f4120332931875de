//! Asks all cores of a cluster how far they are, and repeats an order until every group has carried it out.
//!
//! - Group 0 gets an order first: of two that are given at once, it takes one.
//! - Nothing is kept here that the groups do not have, so a command may end at any moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use engine::NodeId;
use engine::addresses::place::Place;
use engine::clock::SystemClock;
use engine::members::{self, Progress, Target, TargetError};
use net::handshake::LEVEL_OF_MEMBERS;

use crate::catalogue::cluster;
use crate::failure::Failure;
use crate::nodes::{Nodes, Silence};

/// How long one core may take.
const PATIENCE: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);
/// Between two lines about the progress.
const TOLD_EVERY_NS: u64 = 2_000_000_000;

type Order<'a> = Option<(u64, &'a Target)>;

/// What the nodes of a cluster said last.
pub(crate) struct Survey<'a> {
    asked: &'a Nodes,
    /// Addresses from the command line count more than those that nodes tell.
    given: BTreeMap<u32, Place>,
    /// The cores with groups of each node that answered; none if its program is too old.
    pub(crate) answers: BTreeMap<u32, Vec<Progress>>,
    /// The answer of a core 0 that knows most.
    pub(crate) newest: Progress,
}

impl<'a> Survey<'a> {
    /// Asks the nodes on the command line, then all that they name.
    pub(crate) fn take(asked: &'a Nodes) -> Result<Self, Failure> {
        asked.open_certificates()?;
        let mut survey = Self {
            asked,
            given: BTreeMap::new(),
            answers: BTreeMap::new(),
            newest: Progress::default(),
        };
        let mut silent = Vec::new();
        for (place, answer) in asked
            .addresses
            .iter()
            .zip(ask_all(asked, &asked.addresses, None))
        {
            match answer {
                Ok((node, cores)) => {
                    survey.given.insert(node, place.clone());
                    survey.note(node, cores);
                }
                Err(silence) => silent.push((place.to_string(), silence)),
            }
        }
        if survey.answers.is_empty() {
            return Err(asked.unanswered(silent.iter().map(|(place, why)| (place.as_str(), why))));
        }
        if survey.newest.groups == 0 {
            return Err(survey.failure(
                &cluster::NOT_UPGRADED,
                "the nodes that answer run an older program",
            ));
        }
        // A node that was away names others that know more.
        loop {
            let order = survey.newest.nodes.order;
            survey.again(None);
            if survey.newest.nodes.order == order {
                return Ok(survey);
            }
        }
    }

    pub(crate) fn failure(
        &self,
        entry: &'static crate::catalogue::Entry,
        cause: impl Into<String>,
    ) -> Failure {
        Failure::new(entry, cause, self.asked.places())
    }

    /// The lowest level of a group, as the node knows it that is farthest.
    pub(crate) fn level(&self) -> u8 {
        let lowest = |cores: &Vec<Progress>| cores.iter().map(|core| core.level).min();
        self.answers.values().filter_map(lowest).max().unwrap_or(0)
    }

    /// An error unless members can change.
    pub(crate) fn check_level(&self) -> Result<(), Failure> {
        match self.level() {
            LEVEL_OF_MEMBERS.. => Ok(()),
            level => Err(self.failure(
                &cluster::NOT_UPGRADED,
                format!(
                    "its level is {level}, and members change from level {LEVEL_OF_MEMBERS} on"
                ),
            )),
        }
    }

    /// What was last ordered; before the first order, what was founded.
    pub(crate) fn target(&self) -> Target {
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

    /// The sum of something over a node's cores.
    pub(crate) fn sum(&self, node: u32, of: impl Fn(&Progress) -> u64) -> u64 {
        self.answers.get(&node).into_iter().flatten().map(of).sum()
    }

    /// How many groups have reached the target of this number, and how many there are.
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

    /// What stands between the cluster and this target, for people; nothing once it is reached.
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
                // A removed node may have the only other copy.
                _ if !self.newest.removed.is_empty()
                    && self.sum(node, |core| core.lacks_history.into()) > 0 =>
                {
                    open.push(format!("node {node} fetches history"))
                }
                _ => {}
            }
        }
        open
    }

    /// Orders the target until it is reached. It gets the next number unless it is the present one.
    pub(crate) fn carry_out(
        &mut self,
        mut target: Target,
        timeout: Option<Duration>,
    ) -> Result<(), Failure> {
        target.number += u64::from(target != self.target() || target.number == 0);
        let began = SystemClock.now();
        let (mut told_at, mut told) = (began, String::new());
        let mut was_reached = false;
        loop {
            let present = self.target();
            if present.number >= target.number && present != target {
                return Err(
                    self.failure(&cluster::ORDER_REFUSED, TargetError::Superseded.to_string())
                );
            }
            self.again(Some((
                if present == target { u64::MAX } else { 1 },
                &target,
            )));
            if let Some(cause) = self
                .answers
                .values()
                .flatten()
                .find_map(|core| core.refused.clone())
            {
                return Err(self.failure(&cluster::ORDER_REFUSED, cause));
            }
            let (open, now) = (self.open(&target).join("; "), SystemClock.now());
            // Twice, so that the last answers are all from after the end.
            if std::mem::replace(&mut was_reached, open.is_empty()) && was_reached {
                return Ok(());
            }
            if !was_reached
                && timeout.is_some_and(|most| Duration::from_nanos(now.since(began)) >= most)
            {
                return Err(self.failure(&cluster::ORDER_UNFINISHED, open));
            }
            if !was_reached && open != told && now.since(told_at) >= TOLD_EVERY_NS {
                log::info!("{open}");
                (told_at, told) = (now, open);
            }
            thread::park_timeout(PAUSE);
        }
    }

    /// The number of the node that answers at an address.
    pub(crate) fn node_at(&self, place: &Place) -> Result<u32, Silence> {
        let (_, (node, _)) = Nodes::ask_at(place, |address| ask(self.asked, address, None))?;
        Ok(node)
    }

    fn again(&mut self, order: Order<'_>) {
        let nodes = &self.newest.nodes.nodes;
        let place = |node: &members::Node| {
            self.given
                .get(&node.id)
                .cloned()
                .or_else(|| node.place.parse().ok())
        };
        let places: Vec<Place> = nodes.iter().filter_map(place).collect();
        let members: BTreeSet<u32> = nodes.iter().map(|node| node.id).collect();
        self.answers.clear();
        for (node, cores) in ask_all(self.asked, &places, order).into_iter().flatten() {
            if members.contains(&node) {
                self.note(node, cores);
            }
        }
    }

    fn note(&mut self, node: u32, cores: Vec<Progress>) {
        let knowledge = |core: &Progress| (core.nodes.order, core.removed.len(), core.reached);
        if let Some(first) = cores
            .first()
            .filter(|first| knowledge(first) >= knowledge(&self.newest))
        {
            self.newest = first.clone();
        }
        self.answers.insert(node, cores);
    }
}

/// All at once: a node that is away delays no other.
fn ask_all(
    asked: &Nodes,
    places: &[Place],
    order: Order<'_>,
) -> Vec<Result<(u32, Vec<Progress>), Silence>> {
    thread::scope(|scope| {
        let begin =
            |place| scope.spawn(move || Nodes::ask_at(place, |address| ask(asked, address, order)));
        let threads: Vec<_> = places.iter().map(begin).collect();
        let answers = threads
            .into_iter()
            .map(|thread| thread.join().expect("asking does not panic"));
        answers.map(|answer| answer.map(|(_, told)| told)).collect()
    })
}

fn ask(
    asked: &Nodes,
    mut address: SocketAddr,
    order: Order<'_>,
) -> Result<(u32, Vec<Progress>), Silence> {
    let mut connection = asked.connect(address, PATIENCE)?;
    let welcome = *connection.welcome();
    let base = address.port().saturating_sub(welcome.core);
    let mut cores = Vec::new();
    for core in 0..welcome.cores {
        if connection.welcome().core != core {
            address.set_port(base.saturating_add(core));
            connection = asked.connect(address, PATIENCE)?;
        }
        match members::progress(&mut connection, order, PATIENCE)? {
            Some(progress) if progress.groups > 0 => cores.push(progress),
            _ => break,
        }
    }
    Ok((welcome.node, cores))
}
