//! One cluster whose nodes are processes on this machine.
//!
//! - A node is identified by its index, which counts from 0. Its id is one higher.
//! - A cluster ends only processes that it has started. Dropping it kills them all, and then
//!   removes its temporary folder.

use super::ports::{free_address, free_ports, loopback};
use super::process::{Process, Processes, failed, prepare, report_of};
use super::wait::{PERIOD, poll};
use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::host::Disk;
use crate::basics::options::Options;
use crate::basics::progress::Phase;
use crate::nodes::control::{Control, RequestKind};
use crate::nodes::target::{Node, Target};
use crate::testbed::relay::Links;
use engine::Layout;
use ledger::instruction::operation::GET_OPEN_TRANSACTIONS;
use ledger::transaction::OpenFilter;
use net::request::{Consistency, Status};
use rustix::event::{PollFd, PollFlags};
use rustix::process::{Pid, PidfdFlags, Signal};
use serde_json::Value;
use std::ffi::{OsStr, OsString};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tempfile::TempDir;
use zerocopy::IntoBytes;

/// The time that a process has to exit after SIGTERM before it is killed, in nanoseconds.
const STOP_TIMEOUT_NS: u64 = 5_000_000_000;
/// The minimum number of ports that are set aside for a node, so that it can restart with more cores.
const PORTS_MIN: u32 = 4;
/// The time that a core has to answer a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The addresses that are set aside for a node's other ports. The node listens on such an address only
/// if it is started with the matching flag.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// The address for `--tigerbeetle`.
    pub gateway: SocketAddr,
    /// The address for `--admin`.
    pub admin: SocketAddr,
    /// The address for `--peering`.
    pub peering: SocketAddr,
    /// The address for `--http`.
    pub http: SocketAddr,
}

/// The nodes of one cluster on this machine.
#[derive(Debug)]
pub struct Cluster {
    // The processes come first, so that they are killed before their links and folder are dropped.
    processes: Processes,
    /// The relays between the nodes. There are none unless `link` was called.
    pub(crate) links: Links,
    folder: TempDir,
    /// The id, the nodes and the groups of the cluster.
    pub target: Target,
    /// The other ports of each node.
    pub ports: Vec<Ports>,
    /// The flags that every node gets whenever it is started.
    pub flags: Vec<String>,
    /// The `quorate` binary.
    pub program: PathBuf,
    /// True if the nodes must not take settings from this process's environment.
    pub ignores_variables: bool,
    /// The environment variables that every node and every command gets.
    pub variables: Vec<(&'static str, String)>,
    /// The benchmark's options. Only those that concern `quorate format` and `quorate start` are used.
    pub options: Options,
}

impl Cluster {
    /// Makes an empty folder and chooses addresses for `options.replicas` nodes.
    pub fn new(options: &Options, cluster: u64) -> Result<Self, BenchError> {
        let program = options.program.clone();
        let program = program.map_or_else(std::env::current_exe, Ok);
        let mut nodes = Self {
            processes: Processes(Vec::new()),
            links: Links::default(),
            folder: make_folder(options.data_dir.as_deref())?,
            target: Target {
                cluster,
                nodes: Vec::new(),
                cores: options.cores,
                groups: options.groups,
            },
            ports: Vec::new(),
            flags: Vec::new(),
            program: program.map_err(BenchError::io("finding the path of this binary"))?,
            ignores_variables: false,
            variables: Vec::new(),
            options: options.clone(),
        };
        for _ in 0..options.replicas {
            nodes.add()?;
        }
        Ok(nodes)
    }

    /// Chooses addresses for one more node, and returns that of its first core.
    pub fn add(&mut self) -> Result<SocketAddr, BenchError> {
        let (port, _) = free_ports(self.target.cores.max(PORTS_MIN))?;
        let (id, base) = (self.count() as u32 + 1, loopback(port));
        let pid = None;
        self.target.nodes.push(Node { id, base, pid });
        self.ports.push(Ports {
            gateway: free_address()?,
            admin: free_address()?,
            peering: free_address()?,
            http: free_address()?,
        });
        self.processes.0.push(None);
        Ok(base)
    }

    /// Puts a relay between every two nodes. It must be called before the nodes are formatted.
    pub(crate) fn link(
        &mut self,
        round_trip_ms: impl Fn(usize, usize) -> f64,
    ) -> Result<(), BenchError> {
        for from in 0..self.count() {
            for to in (0..self.count()).filter(|&to| to != from) {
                let (base, delay) = (self.target.nodes[to].base, round_trip_ms(from, to));
                self.links.open(from, to, base, self.target.cores, delay)?;
            }
        }
        Ok(())
    }

    /// Returns the number of nodes, running or not.
    pub fn count(&self) -> usize {
        self.processes.0.len()
    }

    /// Lists the indexes of the running nodes.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.count()).filter(|&node| self.processes.0[node].is_some())
    }

    /// Returns the id of the node with this index.
    pub fn id(&self, node: usize) -> u32 {
        self.target.nodes[node].id
    }

    /// Returns the address of a node's first core.
    pub fn address(&self, node: usize) -> SocketAddr {
        self.target.nodes[node].base
    }

    /// Lists the addresses of the first cores of all nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.target.nodes.iter().map(|node| node.base).collect()
    }

    /// Returns the file to which a node has written its stderr since its last start.
    pub fn log_of(&self, node: usize) -> PathBuf {
        self.folder_of(node).with_extension("stderr")
    }

    /// Returns the data folder of a node.
    pub fn folder_of(&self, node: usize) -> PathBuf {
        self.folder().join(format!("node-{}", self.id(node)))
    }

    /// Returns the folder that holds the data folders and the stderr files of all nodes.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns a command that runs the `quorate` binary, without arguments yet.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        let is_setting = |name: &OsString| name.as_encoded_bytes().starts_with(b"QUORATE_");
        let names = std::env::vars_os().map(|(name, _)| name);
        for name in names.filter(|name| self.ignores_variables && is_setting(name)) {
            command.env_remove(name);
        }
        command.envs(self.variables.iter().cloned());
        command
    }

    /// Returns a command with these arguments that is addressed to all nodes of the cluster.
    pub fn remote_command(&self, words: &[&str]) -> Command {
        let addresses = Vec::from_iter(self.addresses().iter().map(SocketAddr::to_string));
        let mut command = self.command();
        command
            .args(words)
            .args(["--addresses", &addresses.join(",")]);
        command.args(["--cluster", &self.target.cluster.to_string()]);
        command
    }

    /// Returns the layout with which a client reaches the nodes directly.
    pub fn layout(&self) -> Layout {
        self.target.layout()
    }

    /// Returns the command `format` or `backup restore`, with the flags that place a node in its cluster.
    fn founding(&self, verb: &[&str], node: usize) -> Command {
        let peers = self.target.nodes.iter().enumerate().map(|(to, peer)| {
            let address = self.links.address(node, to).unwrap_or(peer.base);
            format!("{}={address}", peer.id)
        });
        let mut command = self.command();
        command
            .args(verb)
            .arg("--data-dir")
            .arg(self.folder_of(node));
        command.args(["--cluster", &self.target.cluster.to_string()]);
        command.args(["--node", &self.id(node).to_string()]);
        command.args(["--nodes", &peers.collect::<Vec<_>>().join(",")]);
        command.args(["--cores", &self.options.cores.to_string()]);
        command
    }

    /// Runs `quorate format` for a node, with further flags. Its folder must be empty or missing.
    pub fn format(&self, node: usize, flags: &[&str]) -> Result<(), BenchError> {
        let (mut command, options) = (self.founding(&["format"], node), &self.options);
        let numbers = [
            ("--groups", Some(options.groups.into())),
            ("--accounts-max", options.accounts_max),
            ("--transfers-max", options.transfers_max),
            ("--preallocate", options.preallocate),
        ];
        for (flag, number) in numbers {
            if let Some(number) = number {
                command.args([flag, &number.to_string()]);
            }
        }
        prepare(command.args(flags), self.id(node))
    }

    /// Formats all nodes. Formatting can take seconds, so the nodes' ports stay bound meanwhile to keep
    /// other runs from taking them.
    pub fn format_all(&self, flags: &[&str]) -> Result<(), BenchError> {
        let cores = |node| (0..self.target.cores).map(move |core| self.target.address(node, core));
        let _reserved = Vec::from_iter((0..self.count()).flat_map(cores).map(TcpListener::bind));
        (0..self.count()).try_for_each(|node| self.format(node, flags))
    }

    /// Removes the data folder of a stopped node, as if its disk were lost.
    pub fn wipe(&self, node: usize) -> Result<(), BenchError> {
        let folder = self.folder_of(node);
        match folder.exists() {
            true => std::fs::remove_dir_all(&folder).map_err(BenchError::file("removing", &folder)),
            false => Ok(()),
        }
    }

    /// Runs `quorate backup restore` for all nodes in parallel, and returns the time to which each node
    /// was restored. If `time` is `None`, the nodes use the newest restore point.
    pub fn restore(
        &self,
        store: &str,
        time: Option<u64>,
        flags: &[&str],
    ) -> Result<Vec<u64>, BenchError> {
        let restore = |node| {
            let mut command = self.founding(&["backup", "restore"], node);
            command.args(["--store", store]).args(flags);
            command.args(time.map(|time| format!("--at={time}")));
            let report = report_of(&mut command)?;
            let time = report["time_ns"].as_u64();
            time.ok_or_else(|| failed(&command, format!("it names no time: {report}")))
        };
        std::thread::scope(|scope| {
            let start = |node| scope.spawn(move || restore(node));
            let threads: Vec<_> = (0..self.count()).map(start).collect();
            let died = |_| BenchError::Thread { thread: "restore" };
            let ends = threads.into_iter().map(|thread| thread.join());
            ends.map(|end| end.map_err(died)?).collect()
        })
    }

    /// Runs `quorate start` for a node, with further flags.
    pub fn start(&mut self, node: usize, flags: &[&str]) -> Result<(), BenchError> {
        self.start_as(self.command(), node, flags)
    }

    /// Starts all nodes, with further flags.
    pub fn start_all(&mut self, flags: &[&str]) -> Result<(), BenchError> {
        (0..self.count()).try_for_each(|node| self.start(node, flags))
    }

    /// Starts a node through `command`, which may be another version of the binary or a wrapper
    /// that sets a resource limit. If the node is running, it is killed first.
    pub fn start_as(
        &mut self,
        command: Command,
        node: usize,
        flags: &[impl AsRef<OsStr>],
    ) -> Result<(), BenchError> {
        self.processes.0[node] = None;
        let reserve = self.options.reserve.unwrap_or(0).to_string();
        let usual = [
            "--io",
            self.options.io.as_str(),
            "--reserve-transfers",
            &reserve,
        ];
        let mut all = Vec::from(usual.map(OsStr::new));
        all.extend(self.flags.iter().map(OsStr::new));
        all.extend(flags.iter().map(AsRef::<OsStr>::as_ref));
        let process = Process::start_node(command, &self.folder_of(node), &all, self.log_of(node))?;
        self.target.nodes[node].pid = Some(process.child.id());
        self.processes.0[node] = Some(process);
        Ok(())
    }

    /// Returns the process id of a node, which must be running.
    pub fn pid(&self, node: usize) -> Pid {
        Pid::from_child(&self.processes.0[node].as_ref().expect("it runs").child)
    }

    /// Sends a signal to a node, which must be running.
    pub fn signal(&self, node: usize, signal: Signal) -> Result<(), BenchError> {
        let sent = rustix::process::kill_process(self.pid(node), signal);
        sent.map_err(|errno| BenchError::io("sending a signal")(errno.into()))
    }

    /// Kills running or paused nodes at the same time, and waits until they have exited.
    pub fn kill(&mut self, nodes: &[usize]) -> Result<(), BenchError> {
        self.end(nodes, Signal::KILL)
    }

    /// Stops nodes with SIGTERM, as an operator does, and waits until they have exited.
    pub(crate) fn stop(&mut self, nodes: &[usize]) -> Result<(), BenchError> {
        self.end(nodes, Signal::TERM)
    }

    fn end(&mut self, nodes: &[usize], signal: Signal) -> Result<(), BenchError> {
        for &node in nodes {
            // This fails only if the process has already exited.
            let _ = self.signal(node, signal);
        }
        for &node in nodes {
            if let Ok(exit) = rustix::process::pidfd_open(self.pid(node), PidfdFlags::empty()) {
                let timeout = crate::basics::ticker::timespec(STOP_TIMEOUT_NS);
                rustix::event::poll(&mut [PollFd::new(&exit, PollFlags::IN)], Some(&timeout))
                    .map_err(|errno| BenchError::io("stopping a node")(errno.into()))?;
            }
            self.processes.0[node] = None;
        }
        Ok(())
    }

    /// Waits without a timeout until a running node has exited, and returns its exit status.
    pub fn wait(&mut self, node: usize) -> Result<ExitStatus, BenchError> {
        let mut process = self.processes.0[node].take().expect("it runs");
        let status = process.child.wait();
        status.map_err(BenchError::io("waiting for a node"))
    }

    /// Stops all running nodes and removes the folder.
    pub fn close(mut self) -> Result<(), BenchError> {
        self.stop(&self.running().collect::<Vec<_>>())?;
        let failed = BenchError::file("removing", self.folder());
        self.folder.close().map_err(failed)
    }

    /// Returns true if a node has exited by itself. From then on it counts as stopped.
    pub(crate) fn has_ended(&mut self, node: usize) -> bool {
        let has_ended = |process: &mut Process| !matches!(process.child.try_wait(), Ok(None));
        self.processes.0[node].take_if(has_ended).is_some()
    }

    /// Returns an error if a node that should be running has exited.
    pub fn check(&mut self, during: Phase) -> Result<(), BenchError> {
        for (node, process) in (1..).zip(&mut self.processes.0) {
            let Some(process) = process else { continue };
            let exited = process.child.try_wait();
            if let Some(status) = exited.map_err(BenchError::io("checking a node's process"))? {
                return Err(BenchError::Exited {
                    node,
                    status,
                    during,
                    stderr: process.stderr(),
                });
            }
        }
        Ok(())
    }

    /// Polls `look` until it returns a value, and fails if a node exits meanwhile. `wanted` names
    /// what is awaited, for the timeout error.
    pub fn until<T>(
        &mut self,
        wanted: &str,
        timeout: Duration,
        mut look: impl FnMut(&mut Self) -> Option<T>,
    ) -> Result<T, BenchError> {
        poll(timeout, PERIOD, || match look(self) {
            Some(found) => Ok(Ok(found)),
            None => self.check(Phase::Load).map(|()| Err(wanted.to_owned())),
        })
    }

    /// Returns the end of the stderr of every running node that has written something.
    pub fn stderr(&self) -> String {
        let texts = (0..self.count()).filter_map(|node| {
            let (id, text) = (self.id(node), self.processes.0[node].as_ref()?.stderr());
            (!text.is_empty()).then(|| format!("node {id}:\n{text}\n"))
        });
        texts.collect()
    }

    /// Returns the statuses of those cores of a node that run a group. Returns `None` if any of these
    /// cores does not answer.
    pub fn status(&self, node: usize) -> Option<Vec<Value>> {
        let cores = 0..self.target.cores.min(self.target.groups);
        let status = |core| {
            let control = Control::connect_within(&self.target, node, core, STATUS_TIMEOUT);
            let text = control.and_then(|mut control| control.status_text()).ok()?;
            serde_json::from_slice(&text).ok()
        };
        cores.map(status).collect()
    }

    /// Returns the status of each group on a node, or `None` until the node reports all of them.
    pub fn groups(&self, node: usize) -> Option<Vec<Value>> {
        let cores = self.status(node)?;
        let all = cores.iter().filter_map(|core| core["groups"].as_array());
        let find = |id| all.clone().flatten().find(|group| group["group"] == id);
        let groups = 0..self.target.groups;
        groups.map(|id| find(id).cloned()).collect()
    }

    /// Returns whether a node says that it leads a group.
    pub fn leads(&self, node: usize) -> bool {
        let groups = self.groups(node);
        groups.is_some_and(|groups| groups.iter().any(|group| group["role"] == "leader"))
    }

    /// Returns whether the leader of every group confirms that it has no open cross-group transaction.
    /// Balances cannot show that, because an open transaction changes no balance.
    pub fn have_ended_all_chains(&self) -> bool {
        let filter = OpenFilter {
            before: u64::MAX.into(),
            limit: 1.into(),
            ..OpenFilter::default()
        };
        let is_idle = |node, group| {
            let core = self.target.core_of(group);
            let mut control =
                Control::connect_within(&self.target, node, core, STATUS_TIMEOUT).ok()?;
            let request = RequestKind {
                group,
                operation: GET_OPEN_TRANSACTIONS,
                consistency: Consistency::Linearizable,
            };
            let fill = |body: &mut [u8]| body.copy_from_slice(filter.as_bytes());
            let reply = control
                .request(request, size_of::<OpenFilter>(), fill)
                .ok()?;
            (reply.status == Status::Ok).then(|| control.records().is_empty())
        };
        (0..self.target.groups)
            .all(|group| self.running().find_map(|node| is_idle(node, group)) == Some(true))
    }
}

/// Returns a cluster id that differs from run to run, so that nodes of two runs refuse each other.
pub fn unique_cluster(clock: Clock) -> u64 {
    (clock.started_unix_ms() ^ (u64::from(std::process::id()) << 40)) >> 1
}

/// Makes a temporary folder in `parent`. The default parent is the system's temporary folder. If that
/// folder is in memory, no write would be durable, so `/var/tmp` is used instead.
pub(crate) fn make_folder(parent: Option<&Path>) -> Result<TempDir, BenchError> {
    let (system, on_disk) = (std::env::temp_dir(), Path::new("/var/tmp"));
    let is_in_memory = |folder| Disk::under(folder).ok().map(|disk| disk.in_memory());
    let parent = parent.unwrap_or_else(|| match (is_in_memory(&system), is_in_memory(on_disk)) {
        (Some(true), Some(false)) => on_disk,
        _ => &system,
    });
    let folder = tempfile::Builder::new()
        .prefix("quorate-bench-")
        .tempdir_in(parent);
    folder.map_err(BenchError::file("making a folder in", parent))
}
