//! The cluster of one fault case, with its writing clients, its waits, and its final verification.
//!
//! - A case never sleeps for a fixed time. `until` waits for a condition, and after a timeout
//!   reports what was missing.
//! - A node that exits by itself fails the case.

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::options::{Io, Options};
use crate::basics::progress::{Phase, Silent};
use crate::basics::random::SeededRandom;
use crate::generator::acks::StreamLog;
use crate::generator::proof::{Case, prove};
use crate::generator::setup::{Observers, create_accounts, wait_for_leaders};
use crate::generator::workload::Workload;
use crate::measurement::verdict::Correctness;
use crate::scenarios::faults::damage::{Log, copy};
use crate::scenarios::faults::small_disk::SmallDisks;
use crate::scenarios::faults::trouble::Trouble;
use crate::scenarios::faults::writers::Writers;
use crate::testbed::{self, Cluster, PERIOD, unique_cluster};
use rustix::process::Signal;
use std::path::Path;
use std::time::Duration;

/// The timeout for any condition. It is long, because the machine may be busy with other work.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which nodes that lack data are left alone, so that a bug can show. It covers
/// several election timeouts.
pub(super) const EXPOSURE_NS: u64 = 4_000_000_000;
/// The flags of `quorate format`. Log segments are small, so that a node soon has several.
pub(super) const FORMAT_FLAGS: &[&str] = &["--segment", "4MiB"];

/// The configuration of the cluster that a fault needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) nodes: u32,
    /// The number of transfers in a request.
    pub(crate) batch: u32,
    /// True if the nodes reach each other through relays, so that their links can be cut.
    pub(crate) has_links: bool,
    pub(crate) has_small_disks: bool,
}

#[derive(Debug)]
pub(crate) struct Lab {
    // The fields are dropped in this order: clients, nodes, disks.
    writers: Option<Writers>,
    pub(crate) nodes: Cluster,
    pub(crate) disks: Option<SmallDisks>,
    /// The indexes of the nodes with small disks.
    pub(crate) small: Vec<usize>,
    pub(crate) random: SeededRandom,
    pub(crate) workload: Workload,
    clock: Clock,
    /// The steps so far, which a failure prints.
    pub(crate) story: Vec<String>,
}

impl Lab {
    /// Formats the nodes, without starting them.
    pub(crate) fn new(
        program: &Path,
        shape: Shape,
        seed: u64,
        random: SeededRandom,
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
            program: Some(program.to_owned()),
            ..Options::default()
        };
        let clock = Clock::start();
        let mut nodes = Cluster::new(&options, unique_cluster(clock))?;
        if shape.has_links {
            nodes.link(|_, _| 0.0)?;
        }
        let mut lab = Self {
            writers: None,
            disks: None,
            small: Vec::new(),
            random,
            workload: Workload::new(&options, clock.started_unix_ms()),
            clock,
            story: Vec::new(),
            nodes,
        };
        if shape.has_small_disks {
            lab.shrink_disks()?;
        }
        lab.nodes.format_all(FORMAT_FLAGS)?;
        Ok(lab)
    }

    /// Gives one node, some, or all of them a small disk.
    fn shrink_disks(&mut self) -> Result<(), Trouble> {
        let count = self.nodes.count();
        self.small = self.random.permutation(count);
        self.small.truncate(self.random.within(1..count + 1));
        let ids: Vec<u32> = self.small.iter().map(|&node| self.nodes.id(node)).collect();
        let folders = self.small.iter().map(|&node| self.nodes.folder_of(node));
        let folders: Vec<_> = folders.collect();
        let disks = SmallDisks::new(&self.nodes.program, self.nodes.folder(), &folders)?;
        self.nodes.program.clone_from(&disks.program);
        self.disks = Some(disks);
        self.record(format!("small disks for {ids:?}"));
        Ok(())
    }

    /// Formats the folder of a node, which must be empty or missing.
    pub(crate) fn format(&self, node: usize) -> Result<(), Trouble> {
        Ok(self.nodes.format(node, FORMAT_FLAGS)?)
    }

    /// Starts all nodes, creates the accounts and begins to write.
    pub(crate) fn begin(&mut self) -> Result<(), Trouble> {
        self.nodes.start_all(&[])?;
        let target = self.nodes.target.clone();
        let mut observers = Observers::new(&target);
        let mut leaders = self.await_leaders(&mut observers)?;
        create_accounts(
            &mut observers,
            &self.workload,
            &mut leaders,
            self.clock,
            TIMEOUT,
            &mut Silent,
            &mut |during| self.nodes.check(during),
        )?;
        self.writers = Some(Writers::start(&target, &self.workload, self.clock)?);
        Ok(())
    }

    /// Waits until every replica has recovered its lost data and counts in quorums again. Writes
    /// continue meanwhile, because some replicas recover only with the next write.
    pub(crate) fn await_health(&mut self) -> Result<(), Trouble> {
        let all: Vec<usize> = (0..self.nodes.count()).collect();
        self.until_each(&all, "have repaired all their groups", |cores| {
            let mut groups = cores
                .iter()
                .flat_map(|core| core["groups"].as_array().into_iter().flatten());
            groups.all(|group| group["damage"] == "none")
        })
    }

    /// Waits until all nodes answer and every group has accepted one more write. Then stops the
    /// writers, and returns the outcomes of all their batches.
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
            limit: TIMEOUT,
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
        wait_for_leaders(observers, self.clock, TIMEOUT, &mut Silent, watch)
    }

    /// Keeps the nodes' folders for examination after a failure, and copies the small disks into
    /// them.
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

    /// Records a step, which a failure prints.
    pub(crate) fn record(&mut self, what: String) {
        self.story.push(what);
    }

    pub(crate) fn start(&mut self, node: usize, flags: &[&str]) -> Result<(), Trouble> {
        let words = [&["start"], flags].concat().join(" ");
        self.record(format!("{words} {}", self.nodes.id(node)));
        Ok(self.nodes.start(node, flags)?)
    }

    /// Kills nodes, running or paused.
    pub(crate) fn kill(&mut self, nodes: &[usize]) -> Result<(), Trouble> {
        let ids: Vec<u32> = nodes.iter().map(|&node| self.nodes.id(node)).collect();
        self.record(format!("kill {ids:?}"));
        Ok(self.nodes.kill(nodes)?)
    }

    /// Pauses a node with SIGSTOP.
    pub(crate) fn pause(&mut self, node: usize) -> Result<(), Trouble> {
        self.record(format!("pause {}", self.nodes.id(node)));
        Ok(self.nodes.signal(node, Signal::STOP)?)
    }

    pub(crate) fn resume(&mut self, node: usize) -> Result<(), Trouble> {
        self.record(format!("resume {}", self.nodes.id(node)));
        Ok(self.nodes.signal(node, Signal::CONT)?)
    }

    /// Waits until `missing` returns `None`, and fails if a node exits meanwhile. Until then,
    /// `missing` describes what the case is waiting for.
    pub(crate) fn until(
        &mut self,
        wanted: &str,
        mut missing: impl FnMut(&Self) -> Result<Option<String>, Trouble>,
    ) -> Result<(), Trouble> {
        poll(wanted, PERIOD, || {
            let missing = missing(self)?;
            if missing.is_some() {
                self.nodes.check(Phase::Load)?;
            }
            Ok(missing)
        })
    }

    /// Waits until the status of each of these nodes satisfies `is_so`. `what` describes the
    /// condition.
    pub(crate) fn until_each(
        &mut self,
        nodes: &[usize],
        what: &str,
        is_so: impl Fn(&[serde_json::Value]) -> bool,
    ) -> Result<(), Trouble> {
        self.until(&format!("nodes {what}"), |lab| {
            let is_so = |node| lab.nodes.status(node).is_some_and(|cores| is_so(&cores));
            let late = nodes.iter().find(|&&node| !is_so(node));
            Ok(late.map(|&node| format!("node {} does not", lab.nodes.id(node))))
        })
    }

    /// Waits until every group has answered `count` more batches.
    pub(crate) fn await_writes(&mut self, count: u64) -> Result<(), Trouble> {
        let groups: Vec<u32> = (0..self.nodes.target.groups).collect();
        self.await_writes_to(&groups, count)
    }

    /// Waits until each of these groups has answered `count` more batches.
    pub(crate) fn await_writes_to(&mut self, groups: &[u32], count: u64) -> Result<(), Trouble> {
        let before = self.answered();
        self.until("writes go on", |lab| {
            let now = lab.answered();
            let more = |group: u32| now[group as usize] - before[group as usize];
            let late = groups.iter().find(|&&group| more(group) < count);
            let describe = |&group: &u32| {
                format!(
                    "group {group} answered {} of {count} more batches",
                    more(group)
                )
            };
            Ok(late.map(describe))
        })
    }

    /// Returns the number of batches that each group has answered so far.
    fn answered(&self) -> Vec<u64> {
        let writers = self.writers.as_ref().expect("the case has begun");
        writers.answered()
    }

    /// Waits until these nodes answer, and then gives them time to misbehave: until every group has
    /// accepted a write, or for several election timeouts.
    pub(crate) fn expose(&mut self, nodes: &[usize]) -> Result<(), Trouble> {
        self.until_each(nodes, "answer", |_| true)?;
        let before = self.answered();
        let deadline = self.clock.now() + EXPOSURE_NS;
        let mut taken = 0;
        while taken < before.len() && self.clock.now() < deadline {
            self.nodes.check(Phase::Load)?;
            std::thread::park_timeout(PERIOD);
            let groups = before.iter().zip(self.answered());
            taken = groups.filter(|&(before, now)| now > *before).count();
        }
        self.record(format!("{taken} groups took writes"));
        Ok(())
    }

    /// Reads the log of one core of a stopped node.
    pub(crate) fn log(&mut self, node: usize, core: u32) -> Result<Log, Trouble> {
        let folder = self.nodes.folder_of(node).join(format!("core-{core:03}"));
        let mut log = None;
        self.until("the log of a killed node is unlocked", |_| {
            log = Log::read(&folder)?;
            let is_held = log.is_none();
            Ok(is_held.then(|| folder.display().to_string()))
        })?;
        Ok(log.expect("it was waited for"))
    }
}

/// Calls `missing` periodically until it returns `None`. Until then it describes what is still
/// missing, and the last description goes into the error if the wait times out.
pub(super) fn poll(
    wanted: &str,
    period: Duration,
    mut missing: impl FnMut() -> Result<Option<String>, Trouble>,
) -> Result<(), Trouble> {
    let attempt = || missing().map(|missing| missing.map_or(Ok(()), Err));
    testbed::poll(TIMEOUT, period, attempt).map_err(|trouble| match trouble {
        Trouble::Bench(BenchError::Late { limit, missing, .. }) => Trouble::Late {
            wanted: wanted.to_owned(),
            limit,
            missing,
        },
        other => other,
    })
}
