//! The processes of a cluster whose nodes come and go, and the commands that change it.

use crate::clock::{Clock, nanos};
use crate::cluster::{self, Replica, free_ports, make_folder, node_folder, tail, wait_or_kill};
use crate::error::BenchError;
use crate::options::Options;
use crate::progress::Phase;
use crate::target::Node;
use net::client::ClientConnection;
use net::inspect::{InspectHead, Topic};
use rustix::process::{Pid, Signal};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tempfile::TempDir;

pub(super) const CLUSTER: u64 = 19;
/// With the default of a second, no killed leader could be followed within one.
const ELECTION_TIMEOUT: &str = "--election-timeout=400ms";
/// Each flag by the name that all programs know, and by its present one. With the defaults every restart would read gigabytes
/// from the disk that all nodes share here.
const RETENTION: [(&str, &str, &str); 2] = [
    ("--image-after", "--snapshot-after", "1GiB"),
    ("--log-keep", "--log-keep", "2GiB"),
];
const PATIENCE: Duration = Duration::from_secs(300);
/// In each, a node applies what came during the round before.
const CATCH_UP_ROUNDS: u32 = 8;
/// Nodes that finish no chapter for so long have none to make.
const QUIET: Duration = Duration::from_secs(1);
const LOOK: Duration = Duration::from_millis(20);

#[derive(Deserialize)]
struct Status {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    group: u64,
    role: String,
    applied: u64,
    chapters: u64,
    digest: String,
}

/// Dropping it ends all processes, and removes their folders.
pub(super) struct Fleet<'a> {
    replicas: Vec<Replica>,
    command: Option<Child>,
    places: BTreeMap<u32, SocketAddr>,
    /// Nodes that run the older program.
    older: BTreeSet<u32>,
    folder: TempDir,
    program: PathBuf,
    options: &'a Options,
    clock: Clock,
    pub(super) stopped: &'a AtomicBool,
}

impl<'a> Fleet<'a> {
    pub(super) fn found(
        options: &'a Options,
        older: Option<&Path>,
        clock: Clock,
        stopped: &'a AtomicBool,
    ) -> Result<Self, BenchError> {
        let program = options
            .program
            .clone()
            .map_or_else(std::env::current_exe, Ok);
        let mut fleet = Self {
            replicas: Vec::new(),
            command: None,
            places: BTreeMap::new(),
            older: BTreeSet::new(),
            folder: make_folder(options)?,
            program: program.map_err(BenchError::io("looking for this program"))?,
            options,
            clock,
            stopped,
        };
        let nodes = (1..=options.replicas).map(|id| {
            Ok(Node {
                id,
                base: fleet.place(id)?,
                pid: None,
            })
        });
        let nodes = nodes.collect::<Result<Vec<Node>, BenchError>>()?;
        for node in &nodes {
            // The default of older programs lasts for seconds only.
            let room = ["--transfers-max=2000000000"];
            cluster::format(
                older.unwrap_or(&fleet.program),
                options,
                CLUSTER,
                &nodes,
                node.id,
                fleet.folder.path(),
                &room,
            )?;
        }
        for node in &nodes {
            fleet.start(node.id, older)?;
        }
        Ok(fleet)
    }

    fn place(&mut self, node: u32) -> Result<SocketAddr, BenchError> {
        let address = (
            Ipv4Addr::LOCALHOST,
            free_ports(1, self.options.cores)?.bases[0],
        )
            .into();
        self.places.insert(node, address);
        Ok(address)
    }

    /// Of the nodes that run.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.replicas
            .iter()
            .map(|replica| self.places[&replica.node])
            .collect()
    }

    /// Formats a newcomer.
    pub(super) fn join(&mut self, node: u32) -> Result<SocketAddr, BenchError> {
        let address = self.place(node)?;
        let mut command = Command::new(&self.program);
        command.args([
            "format",
            &format!("--node={node}"),
            &format!("--address={address}"),
            "--data-dir",
        ]);
        self.spawn(
            command
                .arg(node_folder(self.folder.path(), node))
                .arg("--join"),
        )?;
        self.await_command()?;
        Ok(address)
    }

    /// Starts a node, with the older program or this one; kills it first if it runs.
    pub(super) fn start(&mut self, node: u32, older: Option<&Path>) -> Result<(), BenchError> {
        self.replicas.retain(|replica| replica.node != node);
        let mut options = self.options.clone();
        let is_timeout = |flag: &String| flag.starts_with("--election-timeout");
        self.older.remove(&node);
        if older.is_some() {
            self.older.insert(node);
            options.start_flags.retain(|flag| !is_timeout(flag));
        } else if !options.start_flags.iter().any(is_timeout) {
            options.start_flags.push(ELECTION_TIMEOUT.to_owned());
        }
        for (former, present, size) in RETENTION {
            let is_given = |flag: &String| flag.starts_with(former) || flag.starts_with(present);
            if !options.start_flags.iter().any(is_given) {
                options.start_flags.push(format!("{former}={size}"));
            }
        }
        self.replicas.push(cluster::start(
            older.unwrap_or(&self.program),
            &options,
            node,
            self.folder.path(),
        )?);
        Ok(())
    }

    pub(super) fn stop(&mut self, node: u32) -> Result<(), BenchError> {
        for mut replica in self.replicas.extract_if(.., |replica| replica.node == node) {
            // One that has ended already is waited for all the same.
            let _ = rustix::process::kill_process(Pid::from_child(&replica.child), Signal::TERM);
            wait_or_kill(&mut replica.child).map_err(BenchError::io("ending a replica"))?;
        }
        Ok(())
    }

    pub(super) fn begin_command(&mut self, words: &[&str]) -> Result<(), BenchError> {
        self.spawn(Command::new(&self.program).args(words).arg("--addresses"))
    }

    /// Starts a command whose last flag wants the addresses.
    fn spawn(&mut self, command: &mut Command) -> Result<(), BenchError> {
        let addresses: Vec<String> = self.addresses().iter().map(ToString::to_string).collect();
        command
            .arg(addresses.join(","))
            .arg(format!("--cluster={CLUSTER}"));
        let stderr = File::create(self.command_stderr());
        let child = stderr.and_then(|stderr| {
            command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(stderr)
                .spawn()
        });
        self.command = Some(child.map_err(BenchError::io("starting a command"))?);
        Ok(())
    }

    fn command_stderr(&self) -> PathBuf {
        self.folder.path().join("command.stderr")
    }

    /// False if it had ended by itself.
    pub(super) fn kill_command(&mut self) -> bool {
        let ended = self
            .command
            .take()
            .map(|mut child| child.kill().and_then(|()| child.wait()));
        matches!(ended, Some(Ok(status)) if status.code().is_none())
    }

    pub(super) fn await_command(&mut self) -> Result<(), BenchError> {
        let status = self.until("the end of a command", |fleet| {
            fleet.command.as_mut()?.try_wait().ok()?
        })?;
        let failed = || BenchError::io("a command failed")(io::Error::other(status.to_string()));
        status.success().then_some(()).ok_or_else(failed)
    }

    pub(super) fn await_answers(&mut self) -> Result<(), BenchError> {
        self.until("answers of all nodes", |fleet| fleet.all_groups().map(drop))
    }

    /// Waits until no node is far behind the load.
    pub(super) fn await_all(&mut self) -> Result<(), BenchError> {
        for _ in 0..CATCH_UP_ROUNDS {
            self.await_present()?;
        }
        Ok(())
    }

    /// Waits until every node has applied what any has now, and something in any case.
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

    /// Waits until the nodes have made their chapters; returns when they finished the last.
    pub(super) fn await_chapters(&mut self) -> Result<u64, BenchError> {
        let (mut made, mut at) = (0, self.clock.now());
        self.until("the last chapter", |fleet| {
            let count = fleet.all_groups()?.iter().map(|one| one.chapters).sum();
            if std::mem::replace(&mut made, count) != count {
                at = fleet.clock.now();
            }
            (fleet.clock.now() - at > nanos(QUIET)).then_some(at)
        })
    }

    /// Groups whose replicas have different states once they have applied the same.
    pub(super) fn differences(&mut self) -> Result<Vec<String>, BenchError> {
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

    pub(super) fn leader_of(&mut self, group: u64) -> Result<u32, BenchError> {
        self.until("a leader", |fleet| {
            fleet
                .replicas
                .iter()
                .map(|replica| replica.node)
                .find(|node| fleet.led_by(*node).contains(&group))
        })
    }

    pub(super) fn leads_with_older(&self, node: u32) -> bool {
        self.older.contains(&node) && !self.led_by(node).is_empty()
    }

    fn led_by(&self, node: u32) -> Vec<u64> {
        let groups = self.groups(node).into_iter().flatten();
        groups
            .filter(|one| one.role == "leader")
            .map(|one| one.group)
            .collect()
    }

    fn all_groups(&self) -> Option<Vec<Group>> {
        let all: Option<Vec<_>> = self
            .replicas
            .iter()
            .map(|replica| self.groups(replica.node))
            .collect();
        Some(all?.into_iter().flatten().collect())
    }

    /// `None` until the node has started.
    fn groups(&self, node: u32) -> Option<Vec<Group>> {
        let (mut address, mut groups, patience) =
            (self.places[&node], Vec::new(), Duration::from_secs(2));
        for _ in 0..self.options.cores.min(self.options.groups) {
            let mut core = ClientConnection::connect(address, CLUSTER, patience).ok()?;
            core.ask(&InspectHead {
                id: 1,
                topic: Topic::Status,
                argument: 0,
            })
            .ok()?;
            let status: Status = serde_json::from_slice(&core.receive(patience).ok()?.bulk).ok()?;
            status.groups.first()?;
            groups.extend(status.groups);
            address.set_port(address.port() + 1);
        }
        Some(groups)
    }

    fn until<T>(
        &mut self,
        missing: &str,
        mut look: impl FnMut(&mut Self) -> Option<T>,
    ) -> Result<T, BenchError> {
        let deadline = self.clock.now() + nanos(PATIENCE);
        while self.clock.now() < deadline {
            if let Some(found) = look(self) {
                return Ok(found);
            }
            self.wait(LOOK)?;
        }
        Err(BenchError::Late {
            phase: Phase::Load,
            limit: PATIENCE,
            missing: missing.to_owned(),
        })
    }

    /// Lets time pass; an error if the run is stopped or a node ends meanwhile.
    pub(super) fn wait(&mut self, time: Duration) -> Result<(), BenchError> {
        let end = self.clock.now().saturating_add(nanos(time));
        while let Some(left) = end.checked_sub(self.clock.now()) {
            if self.stopped.load(Ordering::Relaxed) {
                return Err(BenchError::Cancelled {
                    during: Phase::Load,
                });
            }
            cluster::check(&mut self.replicas, Phase::Load)?;
            std::thread::park_timeout(LOOK.min(Duration::from_nanos(left)));
        }
        Ok(())
    }

    /// The end of what the nodes and the last command have written.
    pub(super) fn said(&self) -> String {
        let nodes = self
            .replicas
            .iter()
            .map(|replica| format!("node {}:\n{}\n", replica.node, replica.said()));
        nodes.chain([tail(&self.command_stderr())]).collect()
    }
}

impl Drop for Fleet<'_> {
    fn drop(&mut self) {
        self.kill_command();
    }
}
