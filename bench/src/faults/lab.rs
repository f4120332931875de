//! The cluster of one case: its nodes, clients that write to them, conditions to wait for, and the proof at the end.
//!
//! - There are no fixed sleeps: `until` waits for a condition, and reports after a timeout what was missing.
//! - A node that ends by itself fails the case.

use crate::acks::StreamLog;
use crate::clock::{Clock, nanos};
use crate::cluster::free_ports;
use crate::error::BenchError;
use crate::faults::damage::{Log, copy};
use crate::faults::dice::Dice;
use crate::faults::links::Links;
use crate::faults::nodes::Nodes;
use crate::faults::small_disk::SmallDisks;
use crate::faults::trouble::Trouble;
use crate::faults::writers::Writers;
use crate::options::{Io, Options};
use crate::progress::{Phase, Silent};
use crate::proof::{Case, prove};
use crate::setup::{Observers, create_accounts, wait_for_leaders};
use crate::target::{Node, Target};
use crate::ticker::Ticker;
use crate::verdict::Correctness;
use crate::workload::Workload;
use rustix::process::Signal;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

/// How long a condition may take to become true on a machine that is also used for other work.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// How long nodes that lack something are given to misbehave: some elections.
pub(super) const TEMPTATION_NS: u64 = 4_000_000_000;
/// How often facts are looked at.
const LOOK_NS: u64 = 10_000_000;

/// What the cluster of a fault looks like.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) nodes: u32,
    /// Transfers in a request.
    pub(crate) batch: u32,
    /// Whether the links between its nodes can be cut.
    pub(crate) has_links: bool,
    /// Whether some nodes have small disks.
    pub(crate) has_small_disks: bool,
}

/// The cluster of one case.
#[derive(Debug)]
pub(crate) struct Lab {
    // Ended in this order: clients, nodes, what they stand on.
    writers: Option<Writers>,
    pub(crate) nodes: Nodes,
    pub(crate) links: Option<Links>,
    pub(crate) disks: Option<SmallDisks>,
    /// Positions of the nodes with small disks.
    pub(crate) small: Vec<usize>,
    pub(crate) dice: Dice,
    pub(crate) workload: Workload,
    clock: Clock,
    /// What was done, for a reader.
    pub(crate) story: Vec<String>,
}

impl Lab {
    /// Lays the folders out; nothing runs yet.
    pub(crate) fn new(
        program: &Path,
        shape: Shape,
        seed: u64,
        dice: Dice,
    ) -> Result<Self, Trouble> {
        let options = Options {
            replicas: shape.nodes,
            cores: 2,
            groups: 3,
            batch: shape.batch,
            accounts: 50,
            accounts_max: Some(1_000),
            transfers_max: Some(2_000_000),
            io: [Io::Glommio, Io::Threads][(seed % 2) as usize],
            seed,
            ..Options::default()
        };
        let clock = Clock::start();
        let target = somewhere(&options, clock)?;
        let links = shape.has_links.then(|| Links::new(&target)).transpose()?;
        let mut lab = Self {
            writers: None,
            links,
            disks: None,
            small: Vec::new(),
            dice,
            workload: Workload::new(&options, clock.started_unix_ms()),
            clock,
            story: Vec::new(),
            nodes: Nodes::new(program, options, target)?,
        };
        if shape.has_small_disks {
            lab.shrink_disks()?;
        }
        (0..lab.nodes.count()).try_for_each(|node| lab.format(node))?;
        Ok(lab)
    }

    /// Gives one node, some, or all of them a small disk.
    fn shrink_disks(&mut self) -> Result<(), Trouble> {
        let count = self.nodes.count();
        self.small = self.dice.order(count);
        self.small.truncate(self.dice.within(1..count + 1));
        let ids: Vec<u32> = self.small.iter().map(|&node| self.nodes.id(node)).collect();
        let disks = SmallDisks::new(&self.nodes.program, self.nodes.folder(), &ids)?;
        self.nodes.program.clone_from(&disks.program);
        self.disks = Some(disks);
        self.tell(format!("small disks for {ids:?}"));
        Ok(())
    }

    /// Lays out the folder of a node, which must be empty or missing.
    pub(crate) fn format(&self, node: usize) -> Result<(), Trouble> {
        let nodes = &self.nodes.target.nodes;
        match &self.links {
            Some(links) => self.nodes.format(node, &links.seen_from(node, nodes)),
            None => self.nodes.format(node, nodes),
        }
    }

    /// Starts all nodes, creates the accounts and begins to write.
    pub(crate) fn begin(&mut self) -> Result<(), Trouble> {
        (0..self.nodes.count()).try_for_each(|node| self.nodes.start(node, &[]))?;
        let target = self.nodes.target.clone();
        let mut observers = Observers::new(&target);
        let mut leaders = self.await_leaders(&mut observers)?;
        create_accounts(
            &mut observers,
            &self.workload,
            &mut leaders,
            self.clock,
            PATIENCE,
            &mut Silent,
            &mut |during| self.nodes.check(during),
        )?;
        self.writers = Some(Writers::start(&target, &self.workload, self.clock)?);
        Ok(())
    }

    /// Waits until every replica has recovered what it lost, and counts in quorums again. Writes continue, because some
    /// replicas need the next one.
    pub(crate) fn await_health(&mut self) -> Result<(), Trouble> {
        let all: Vec<usize> = (0..self.nodes.count()).collect();
        self.until_each(&all, "have their groups whole again", |cores| {
            let mut groups = cores
                .iter()
                .flat_map(|core| core["groups"].as_array().into_iter().flatten());
            groups.all(|group| group["damage"] == "none")
        })
    }

    /// Waits until all nodes answer and all groups are led, has each take a write, and ends the writing: what became of
    /// everything that was written.
    pub(crate) fn end(&mut self) -> Result<Vec<StreamLog>, Trouble> {
        let target = self.nodes.target.clone();
        self.await_leaders(&mut Observers::new(&target))?;
        self.await_writes(1)?;
        let writers = self.writers.as_mut().expect("the case has begun");
        Ok(writers.stop()?)
    }

    /// Compares the ledger of every node with the outcomes of the transfers.
    pub(crate) fn prove(&self, logs: &[StreamLog]) -> Result<Correctness, Trouble> {
        let case = Case {
            target: (&self.nodes.target).into(),
            workload: &self.workload,
            logs,
            clock: self.clock,
            limit: PATIENCE,
        };
        let found = prove(&case, &mut Observers::new(case.target), &mut Silent)?;
        if found.is_right() {
            Ok(found)
        } else {
            Err(Trouble::Wrong(Box::new(found)))
        }
    }

    fn await_leaders(&mut self, observers: &mut Observers) -> Result<Vec<usize>, BenchError> {
        let watch = &mut |during| self.nodes.check(during);
        wait_for_leaders(observers, self.clock, PATIENCE, &mut Silent, watch)
    }

    /// Leaves the folders when the cluster goes, with copies of what is on small disks.
    pub(crate) fn keep(&mut self) {
        self.nodes.keep();
        for &node in &self.small {
            let kept = self.nodes.folder().join(format!("kept-{node}"));
            if let Some(disks) = &self.disks {
                // The case has already failed; files that cannot be copied are left out.
                let _ = copy(&disks.outside(&self.nodes.folder_of(node)), &kept);
            }
        }
    }

    /// Writes down what was done.
    pub(crate) fn tell(&mut self, what: String) {
        self.story.push(what);
    }

    /// Starts a node with further flags.
    pub(crate) fn start(&mut self, node: usize, flags: &[&str]) -> Result<(), Trouble> {
        let words = [&["start"], flags].concat().join(" ");
        self.tell(format!("{words} {}", self.nodes.id(node)));
        self.nodes.start(node, flags)
    }

    /// Kills nodes, running or paused.
    pub(crate) fn kill(&mut self, nodes: &[usize]) -> Result<(), Trouble> {
        let ids: Vec<u32> = nodes.iter().map(|&node| self.nodes.id(node)).collect();
        self.tell(format!("kill {ids:?}"));
        self.nodes.kill(nodes)
    }

    /// Stands a node still.
    pub(crate) fn pause(&mut self, node: usize) -> Result<(), Trouble> {
        self.tell(format!("pause {}", self.nodes.id(node)));
        self.nodes.signal(node, Signal::STOP)
    }

    /// Resumes the node.
    pub(crate) fn resume(&mut self, node: usize) -> Result<(), Trouble> {
        self.tell(format!("resume {}", self.nodes.id(node)));
        self.nodes.signal(node, Signal::CONT)
    }

    /// Waits until nothing is missing.
    pub(crate) fn until(
        &mut self,
        wanted: &str,
        mut missing: impl FnMut(&Self) -> Result<Option<String>, Trouble>,
    ) -> Result<(), Trouble> {
        let ticker = Ticker::every(LOOK_NS)?;
        let deadline = self.clock.now() + nanos(PATIENCE);
        while let Some(missing) = missing(self)? {
            self.nodes.check(Phase::Load)?;
            if self.clock.now() > deadline {
                return Err(Trouble::Late {
                    wanted: wanted.to_owned(),
                    limit: PATIENCE,
                    missing,
                });
            }
            ticker.wait();
        }
        Ok(())
    }

    /// Waits until these nodes fulfil a condition, which `what` describes.
    pub(crate) fn until_each(
        &mut self,
        nodes: &[usize],
        what: &str,
        is_so: impl Fn(&[serde_json::Value]) -> bool,
    ) -> Result<(), Trouble> {
        self.until(&format!("nodes {what}"), |lab| {
            let is_so = |node| lab.nodes.look(node).is_some_and(|cores| is_so(&cores));
            let late = nodes.iter().find(|&&node| !is_so(node));
            Ok(late.map(|&node| format!("node {} does not", lab.nodes.id(node))))
        })
    }

    /// Waits until every group has taken this many more batches.
    pub(crate) fn await_writes(&mut self, count: u64) -> Result<(), Trouble> {
        let groups: Vec<u32> = (0..self.nodes.target.groups).collect();
        self.await_writes_to(&groups, count)
    }

    /// Waits until these groups have.
    pub(crate) fn await_writes_to(&mut self, groups: &[u32], count: u64) -> Result<(), Trouble> {
        let before = self.answered();
        self.until("writes go on", |lab| {
            let now = lab.answered();
            let more = |group: u32| now[group as usize] - before[group as usize];
            let late = groups.iter().find(|&&group| more(group) < count);
            let told = |&group: &u32| {
                format!(
                    "group {group} answered {} of {count} more batches",
                    more(group)
                )
            };
            Ok(late.map(told))
        })
    }

    /// Batches answered so far, by group.
    fn answered(&self) -> Vec<u64> {
        let writers = self.writers.as_ref().expect("the case has begun");
        writers.answered()
    }

    /// Waits until these nodes answer, and then for as long as they may need to do wrong: until they have taken writes
    /// in every group, or for some elections.
    pub(crate) fn tempt(&mut self, nodes: &[usize]) -> Result<(), Trouble> {
        self.until_each(nodes, "answer", |_| true)?;
        let (before, ticker) = (self.answered(), Ticker::every(LOOK_NS)?);
        let deadline = self.clock.now() + TEMPTATION_NS;
        let mut taken = 0;
        while taken < before.len() && self.clock.now() < deadline {
            self.nodes.check(Phase::Load)?;
            ticker.wait();
            let groups = before.iter().zip(self.answered());
            taken = groups.filter(|&(before, now)| now > *before).count();
        }
        self.tell(format!("{taken} groups took writes"));
        Ok(())
    }

    /// The log of a core of a stopped node.
    pub(crate) fn log(&mut self, node: usize, core: u32) -> Result<Log, Trouble> {
        let folder = self.nodes.folder_of(node).join(format!("core-{core:03}"));
        let mut log = None;
        self.until("the kernel lets go of a dead node's log", |_| {
            log = Log::read(&folder)?;
            let is_held = log.is_none();
            Ok(is_held.then(|| folder.display().to_string()))
        })?;
        Ok(log.expect("it was waited for"))
    }
}

/// Free addresses on loopback for the nodes of a cluster.
pub(super) fn somewhere(options: &Options, clock: Clock) -> Result<Target, BenchError> {
    let ports = free_ports(options.replicas, options.cores)?;
    let nodes = (1..).zip(&ports.bases).map(|(id, &port)| Node {
        id,
        base: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        pid: None,
    });
    Ok(Target {
        // Differs from case to case, so that a node of another one is not taken for one of this.
        cluster: (clock.started_unix_ms() ^ (u64::from(ports.bases[0]) << 40)) >> 1,
        nodes: nodes.collect(),
        cores: options.cores,
        groups: options.groups,
    })
}
