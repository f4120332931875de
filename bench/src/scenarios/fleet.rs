//! The nodes of a cluster that is being changed, and the `quorate` commands that change it.

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::progress::Phase;
use crate::basics::worker::check_stopped;
use crate::scenarios::roll::page::Event;
use crate::testbed::{Cluster, Process, poll};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

pub(super) const CLUSTER: u64 = 19;
/// A short election timeout. With the default of one second, no failover could take under a second.
const ELECTION_TIMEOUT: (&str, &str) = ("--election-timeout", "400ms");
/// The flags that limit the log, with their values. With the defaults, every restart would read
/// gigabytes from the shared disk.
const RETENTION: [(&str, &str); 2] = [("--snapshot-after", "1GiB"), ("--log-keep", "2GiB")];
const TIMEOUT: Duration = Duration::from_secs(300);
/// The number of times that `await_all` waits for the nodes to catch up. In each round a node applies
/// the entries that arrived during the previous round, so its lag shrinks.
const CATCH_UP_ROUNDS: u32 = 8;
/// If no node finishes a chapter (a file of past transfers) for this long, the nodes are assumed to
/// have written all their chapters.
const IDLE_AFTER: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

#[derive(Deserialize)]
struct Group {
    group: u64,
    role: String,
    applied: u64,
    chapters: u64,
    digest: String,
}

/// A running cluster. Dropping it kills all processes and removes their folders.
pub(crate) struct Fleet<'a> {
    /// The last command that was started.
    command: Option<Process>,
    pub(crate) nodes: Cluster,
    pub(super) clock: Clock,
    /// The steps that the scenario has taken, for its report.
    pub(super) events: Vec<Event>,
    pub(super) stopped: &'a AtomicBool,
}

impl<'a> Fleet<'a> {
    pub(super) fn found(
        options: &Options,
        older: Option<&Path>,
        clock: Clock,
        stopped: &'a AtomicBool,
    ) -> Result<Self, BenchError> {
        let mut nodes = Cluster::new(options, CLUSTER)?;
        let newer = nodes.program.clone();
        nodes.program = older.unwrap_or(&newer).to_owned();
        nodes.format_all(&[])?;
        nodes.program = newer;
        let mut fleet = Self::of(nodes, clock, stopped);
        (1..=options.replicas).try_for_each(|node| fleet.start(node, older))?;
        Ok(fleet)
    }

    /// Takes over nodes that the caller formats and starts.
    pub(crate) fn of(nodes: Cluster, clock: Clock, stopped: &'a AtomicBool) -> Self {
        Self {
            command: None,
            nodes,
            clock,
            events: Vec::new(),
            stopped,
        }
    }

    /// Returns the addresses of the running nodes.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let address = |node| self.nodes.address(node);
        self.nodes.running().map(address).collect()
    }

    /// Formats a node with the next free id, which will join the cluster, and returns its address.
    pub(super) fn join(&mut self) -> Result<SocketAddr, BenchError> {
        let (node, address) = (self.nodes.count(), self.nodes.add()?);
        let mut command = self.nodes.command();
        command.args(["format", &format!("--node={}", self.nodes.id(node))]);
        command.args([&format!("--address={address}"), "--data-dir"]);
        self.spawn(command.arg(self.nodes.folder_of(node)).arg("--join"))?;
        self.await_command()?;
        Ok(address)
    }

    /// Starts the node with this id, from the binary `older` if that is given. If the node is
    /// running, it is killed first.
    pub(super) fn start(&mut self, node: u32, older: Option<&Path>) -> Result<(), BenchError> {
        let mut flags = self.nodes.options.start_flags.clone();
        for (name, value) in [ELECTION_TIMEOUT].into_iter().chain(RETENTION) {
            if !flags.iter().any(|flag| flag.starts_with(name)) {
                flags.push(format!("{name}={value}"));
            }
        }
        let command = older.map_or_else(|| self.nodes.command(), Command::new);
        self.nodes.start_as(command, node as usize - 1, &flags)
    }

    pub(super) fn stop(&mut self, node: u32) -> Result<(), BenchError> {
        self.nodes.stop(&[node as usize - 1])
    }

    /// Records a step for the report. `ends_leader` is true if the step stops a leader without a leadership transfer.
    pub(super) fn note(&mut self, what: String, ends_leader: bool) {
        self.events.push(Event {
            at_ns: self.clock.now(),
            what,
            ends_leader,
        });
    }

    /// Runs a `quorate` command to its end, and records it as a step.
    pub(super) fn run_command(&mut self, line: &str) -> Result<(), BenchError> {
        self.note(format!("quorate {line}"), false);
        self.begin_command(&Vec::from_iter(line.split(' ')))?;
        self.await_command()
    }

    pub(super) fn begin_command(&mut self, words: &[&str]) -> Result<(), BenchError> {
        self.spawn(self.nodes.command().args(words).arg("--addresses"))
    }

    /// Starts a command in the background. The nodes' addresses and the cluster id are appended, so the
    /// command must end with the flag that takes the addresses.
    fn spawn(&mut self, command: &mut Command) -> Result<(), BenchError> {
        let addresses: Vec<String> = self.addresses().iter().map(ToString::to_string).collect();
        command
            .arg(addresses.join(","))
            .arg(format!("--cluster={CLUSTER}"));
        let stderr = self.nodes.folder().join("command.stderr");
        self.command = Some(Process::spawn(command, stderr)?);
        Ok(())
    }

    /// Kills the last command. Returns false if it had already exited.
    pub(super) fn kill_command(&mut self) -> bool {
        let child = self.command.as_mut().map(|command| &mut command.child);
        let ended = child.map(|child| child.kill().and_then(|()| child.wait()));
        matches!(ended, Some(Ok(status)) if status.code().is_none())
    }

    pub(super) fn await_command(&mut self) -> Result<(), BenchError> {
        let status = self.until("the end of a command", |fleet| {
            fleet.command.as_mut()?.child.try_wait().ok()?
        })?;
        let failed = || BenchError::io("a command failed")(io::Error::other(status.to_string()));
        status.success().then_some(()).ok_or_else(failed)
    }

    pub(crate) fn await_answers(&mut self) -> Result<(), BenchError> {
        self.until("answers of all nodes", |fleet| fleet.all_groups().map(drop))
    }

    /// Waits until no node is far behind the load.
    pub(crate) fn await_all(&mut self) -> Result<(), BenchError> {
        for _ in 0..CATCH_UP_ROUNDS {
            self.await_present()?;
        }
        Ok(())
    }

    /// Waits until every replica has applied at least one entry, and has reached the index that its
    /// group's most advanced replica has at the time of the call.
    fn await_present(&mut self) -> Result<(), BenchError> {
        let mut goals = BTreeMap::new();
        for one in self.until("answers of all nodes", |fleet| fleet.all_groups())? {
            let goal = goals.entry(one.group).or_insert(1);
            *goal = one.applied.max(*goal);
        }
        let has_reached = |one: &Group| Some(&one.applied) >= goals.get(&one.group);
        self.until("nodes that catch up", |fleet| {
            fleet.all_groups()?.iter().all(has_reached).then_some(())
        })
    }

    /// Waits until the nodes have written all their chapter files, and returns the time at which the
    /// last file appeared.
    pub(super) fn await_chapters(&mut self) -> Result<u64, BenchError> {
        let (mut made, mut at) = (0, self.clock.now());
        self.until("the last chapter", |fleet| {
            let count = fleet.all_groups()?.iter().map(|one| one.chapters).sum();
            if std::mem::replace(&mut made, count) != count {
                at = fleet.clock.now();
            }
            (fleet.clock.now() - at > nanos(IDLE_AFTER)).then_some(at)
        })
    }

    /// Waits until the replicas of each group have applied the same index, and describes the groups
    /// whose digests differ.
    pub(crate) fn differences(&mut self) -> Result<Vec<String>, BenchError> {
        self.until("replicas at one index", |fleet| {
            let mut all = fleet.all_groups()?;
            all.sort_by_key(|one| one.group);
            let pairs = || all.windows(2).filter(|pair| pair[0].group == pair[1].group);
            let differing = pairs().filter(|pair| pair[0].digest != pair[1].digest);
            let faults =
                differing.map(|pair| format!("replicas of group {} differ", pair[0].group));
            pairs()
                .all(|pair| pair[0].applied == pair[1].applied)
                .then(|| faults.collect())
        })
    }

    pub(crate) fn leader_of(&mut self, group: u64) -> Result<u32, BenchError> {
        self.until("a leader", |fleet| {
            let mut ids = fleet.nodes.running().map(|node| fleet.nodes.id(node));
            ids.find(|&node| fleet.led_by(node).contains(&group))
        })
    }

    fn led_by(&self, node: u32) -> Vec<u64> {
        let groups = self.groups(node as usize - 1).into_iter().flatten();
        groups
            .filter(|one| one.role == "leader")
            .map(|one| one.group)
            .collect()
    }

    fn all_groups(&self) -> Option<Vec<Group>> {
        let all: Option<Vec<_>> = self.nodes.running().map(|node| self.groups(node)).collect();
        Some(all?.into_iter().flatten().collect())
    }

    /// Returns the status of each group on the node with this index, or `None` if the node has not
    /// finished starting.
    fn groups(&self, index: usize) -> Option<Vec<Group>> {
        serde_json::from_value(self.nodes.groups(index)?.into()).ok()
    }

    /// Polls `look` until it returns a value. `missing` names what is awaited, for the timeout
    /// error.
    pub(crate) fn until<T>(
        &mut self,
        missing: &str,
        mut look: impl FnMut(&mut Self) -> Option<T>,
    ) -> Result<T, BenchError> {
        poll(TIMEOUT, POLL, || match look(self) {
            Some(found) => Ok(Ok(found)),
            None => self.check().map(|()| Err(missing.to_owned())),
        })
    }

    /// Fails if the run is stopped or a node has exited.
    pub(crate) fn check(&mut self) -> Result<(), BenchError> {
        check_stopped(self.stopped).and_then(|()| self.nodes.check(Phase::Load))
    }

    /// Waits for `time`. Fails if the run is stopped or a node exits meanwhile.
    pub(crate) fn wait(&mut self, time: Duration) -> Result<(), BenchError> {
        let end = self.clock.now().saturating_add(nanos(time));
        while let Some(left) = end.checked_sub(self.clock.now()) {
            self.check()?;
            std::thread::park_timeout(POLL.min(Duration::from_nanos(left)));
        }
        Ok(())
    }

    /// Returns the end of the stderr of the nodes and of the last command.
    pub(crate) fn stderr(&self) -> String {
        let command = self.command.as_ref().map(Process::stderr);
        self.nodes.stderr() + &command.unwrap_or_default()
    }
}
