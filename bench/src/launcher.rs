//! The launcher that formats, starts, signals and stops the node processes of every benchmark.
//!
//! - A node is identified by its index, which counts from 0. Its id is one higher.
//! - The launcher ends only processes that it has started. Dropping it kills them all, and then
//!   removes its temporary folder.

use crate::clock::Clock;
use crate::control::{Control, Question};
use crate::error::BenchError;
use crate::host::Disk;
use crate::options::Options;
use crate::ports::{free_ports, loopback};
use crate::progress::Phase;
use crate::relay::Links;
use crate::target::{Node, Target};
use engine::Layout;
use ledger::instruction::operation::GET_OPEN_TRANSACTIONS;
use ledger::transaction::OpenFilter;
use net::request::{Consistency, Status};
use rustix::event::{PollFd, PollFlags};
use rustix::process::{Pid, PidfdFlags, Signal};
use serde_json::Value;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use zerocopy::IntoBytes;

/// The number of bytes at the end of a process's stderr that an error quotes.
const STDERR_MAX: u64 = 4096;
/// The time that a process has to exit after SIGTERM before it is killed, in nanoseconds.
const STOP_TIMEOUT_NS: u64 = 5_000_000_000;
/// The time that a core has to answer a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The nodes of one cluster on this machine.
#[derive(Debug)]
pub(crate) struct Nodes {
    // The processes come first, so that they are killed before their links and folder are dropped.
    processes: Vec<Option<Process>>,
    /// The relays between the nodes. There are none unless `link` was called.
    pub(crate) links: Links,
    folder: TempDir,
    pub(crate) target: Target,
    /// The `quorate` binary.
    pub(crate) program: PathBuf,
    /// True if the nodes must not take settings from this process's environment.
    pub(crate) ignores_variables: bool,
    options: Options,
}

impl Nodes {
    /// Makes an empty folder and chooses addresses for `options.replicas` nodes.
    pub(crate) fn new(options: &Options, cluster: u64) -> Result<Self, BenchError> {
        let program = options.program.clone();
        let program = program.map_or_else(std::env::current_exe, Ok);
        let mut nodes = Self {
            processes: Vec::new(),
            links: Links::default(),
            folder: make_folder(options.data_dir.as_deref())?,
            target: Target {
                cluster,
                nodes: Vec::new(),
                cores: options.cores,
                groups: options.groups,
            },
            program: program.map_err(BenchError::io("finding the path of this binary"))?,
            ignores_variables: false,
            options: options.clone(),
        };
        for _ in 0..options.replicas {
            nodes.add()?;
        }
        Ok(nodes)
    }

    /// Chooses an address for one more node, and returns that address.
    pub(crate) fn add(&mut self) -> Result<SocketAddr, BenchError> {
        let (port, _) = free_ports(self.target.cores)?;
        let (id, base) = (self.count() as u32 + 1, loopback(port));
        let pid = None;
        self.target.nodes.push(Node { id, base, pid });
        self.processes.push(None);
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
    pub(crate) fn count(&self) -> usize {
        self.processes.len()
    }

    /// Lists the indexes of the running nodes.
    pub(crate) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.count()).filter(|&node| self.processes[node].is_some())
    }

    /// Returns the id of the node with this index.
    pub(crate) fn id(&self, node: usize) -> u32 {
        self.target.nodes[node].id
    }

    /// Returns the data folder of a node.
    pub(crate) fn folder_of(&self, node: usize) -> PathBuf {
        self.folder().join(format!("node-{}", self.id(node)))
    }

    /// Returns the folder that holds the data folders and the stderr files of all nodes.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Keeps the folder when the nodes are dropped, so that a failure can be examined.
    pub(crate) fn keep(&mut self) {
        self.folder.disable_cleanup(true);
    }

    /// Returns a command that runs the `quorate` binary, without arguments yet.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        let is_setting = |name: &OsString| name.as_encoded_bytes().starts_with(b"QUORATE_");
        let names = std::env::vars_os().map(|(name, _)| name);
        for name in names.filter(|name| self.ignores_variables && is_setting(name)) {
            command.env_remove(name);
        }
        command
    }

    /// Returns the layout with which a client reaches the nodes directly.
    pub(crate) fn layout(&self) -> Layout {
        self.target.layout()
    }

    /// Returns the command `format` or `restore`, with the flags that place a node in its cluster.
    fn founding(&self, verb: &str, node: usize) -> Command {
        let peers = self.target.nodes.iter().enumerate().map(|(to, peer)| {
            let address = self.links.address(node, to).unwrap_or(peer.base);
            format!("{}={address}", peer.id)
        });
        let mut command = self.command();
        // Older versions know only the short name of the flag.
        let folder = if verb == "format" {
            "--data"
        } else {
            "--data-dir"
        };
        command.args([verb, folder]).arg(self.folder_of(node));
        command.args(["--cluster", &self.target.cluster.to_string()]);
        command.args(["--node", &self.id(node).to_string()]);
        command.args(["--nodes", &peers.collect::<Vec<_>>().join(",")]);
        command.args(["--cores", &self.options.cores.to_string()]);
        command
    }

    /// Runs `quorate format` for a node, with further flags. Its folder must be empty or missing.
    pub(crate) fn format(&self, node: usize, flags: &[&str]) -> Result<(), BenchError> {
        let (mut command, options) = (self.founding("format", node), &self.options);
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

    /// Runs `quorate restore` for all nodes at once, as their machines would, and returns the time
    /// that each has restored. Without a `time` they restore the newest moment.
    pub(crate) fn restore(
        &self,
        from: &str,
        time: Option<u64>,
        flags: &[&str],
    ) -> Result<Vec<u64>, BenchError> {
        let restore = |node| {
            let mut command = self.founding("restore", node);
            command.args(["--from", from]).args(flags);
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

    /// Makes the certificates of regions with these names, in the subfolder `tls` of `folder`.
    pub(crate) fn certify_regions(&self, names: &[&str], folder: &Path) -> Result<(), BenchError> {
        let mut command = self.command();
        command.args(["cert", "new", "--domain=bank.example"]);
        command.args(["--regions", &names.join(","), "--out"]);
        prepare(command.arg(folder.join("tls")), 0)
    }

    /// Runs `quorate start` for a node, with further flags.
    pub(crate) fn start(&mut self, node: usize, flags: &[&str]) -> Result<(), BenchError> {
        self.start_as(self.command(), node, flags)
    }

    /// Starts a node through `command`, which may be another version of the binary or a wrapper
    /// that sets a resource limit. If the node is running, it is killed first.
    pub(crate) fn start_as(
        &mut self,
        mut command: Command,
        node: usize,
        flags: &[impl AsRef<OsStr>],
    ) -> Result<(), BenchError> {
        self.processes[node] = None;
        let (folder, reserve) = (self.folder_of(node), self.options.reserve.unwrap_or(0));
        command.args(["start", "--data"]).arg(&folder);
        command.args(["--io", self.options.io.as_str()]);
        command.args(["--reserve-transfers", &reserve.to_string()]);
        command.args(flags).env("QUORATE_ADMIN", "none");
        let process = Process::spawn(&mut command, folder.with_extension("stderr"))?;
        self.target.nodes[node].pid = Some(process.child.id());
        self.processes[node] = Some(process);
        Ok(())
    }

    /// Returns the process id of a node, which must be running.
    pub(crate) fn pid(&self, node: usize) -> Pid {
        Pid::from_child(&self.processes[node].as_ref().expect("it runs").child)
    }

    /// Sends a signal to a node, which must be running.
    pub(crate) fn signal(&self, node: usize, signal: Signal) -> Result<(), BenchError> {
        let sent = rustix::process::kill_process(self.pid(node), signal);
        sent.map_err(|errno| BenchError::io("sending a signal")(errno.into()))
    }

    /// Kills running or paused nodes at the same moment, and waits until they have exited.
    pub(crate) fn kill(&mut self, nodes: &[usize]) -> Result<(), BenchError> {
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
                let timeout = crate::ticker::timespec(STOP_TIMEOUT_NS);
                rustix::event::poll(&mut [PollFd::new(&exit, PollFlags::IN)], Some(&timeout))
                    .map_err(|errno| BenchError::io("stopping a node")(errno.into()))?;
            }
            self.processes[node] = None;
        }
        Ok(())
    }

    /// Stops all running nodes and removes the folder.
    pub(crate) fn close(mut self) -> Result<(), BenchError> {
        self.stop(&self.running().collect::<Vec<_>>())?;
        let failed = BenchError::file("removing", self.folder());
        self.folder.close().map_err(failed)
    }

    /// Returns true if a node has exited by itself. From then on it counts as stopped.
    pub(crate) fn has_ended(&mut self, node: usize) -> bool {
        let has_ended = |process: &mut Process| !matches!(process.child.try_wait(), Ok(None));
        self.processes[node].take_if(has_ended).is_some()
    }

    /// Returns an error if a node that should be running has exited.
    pub(crate) fn check(&mut self, during: Phase) -> Result<(), BenchError> {
        for (node, process) in (1..).zip(&mut self.processes) {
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

    /// Returns the end of a node's stderr, or nothing if the node is not running.
    pub(crate) fn stderr_of(&self, node: usize) -> String {
        let process = self.processes[node].as_ref();
        process.map(Process::stderr).unwrap_or_default()
    }

    /// Returns the end of the stderr of every running node that has written something.
    pub(crate) fn stderr(&self) -> String {
        let texts = (0..self.count()).filter_map(|node| {
            let (id, text) = (self.id(node), self.stderr_of(node));
            (!text.is_empty()).then(|| format!("node {id}:\n{text}\n"))
        });
        texts.collect()
    }

    /// Returns the status of each core of a node that has groups, or `None` unless all answer.
    pub(crate) fn status(&self, node: usize) -> Option<Vec<Value>> {
        let cores = 0..self.target.cores.min(self.target.groups);
        let status = |core| {
            let control = Control::connect_within(&self.target, node, core, STATUS_TIMEOUT);
            let text = control.and_then(|mut control| control.status_text()).ok()?;
            serde_json::from_slice(&text).ok()
        };
        cores.map(status).collect()
    }

    /// Returns the status of each group on a node, or `None` until the node reports all of them.
    pub(crate) fn groups(&self, node: usize) -> Option<Vec<Value>> {
        let cores = self.status(node)?;
        let all = cores.iter().filter_map(|core| core["groups"].as_array());
        let find = |id| all.clone().flatten().find(|group| group["group"] == id);
        let groups = 0..self.target.groups;
        groups.map(|id| find(id).cloned()).collect()
    }

    /// Returns whether a node says that it leads a group.
    pub(crate) fn leads(&self, node: usize) -> bool {
        let groups = self.groups(node);
        groups.is_some_and(|groups| groups.iter().any(|group| group["role"] == "leader"))
    }

    /// Returns whether the leader of every group confirms that it has no open transaction. Balances
    /// cannot show that, because an open chain changes none.
    pub(crate) fn have_ended_all_chains(&self) -> bool {
        let filter = OpenFilter {
            before: u64::MAX.into(),
            limit: 1.into(),
            ..OpenFilter::default()
        };
        let is_idle = |node, group| {
            let core = self.target.core_of(group);
            let mut control =
                Control::connect_within(&self.target, node, core, STATUS_TIMEOUT).ok()?;
            let question = Question {
                group,
                operation: GET_OPEN_TRANSACTIONS,
                consistency: Consistency::Linearizable,
            };
            let fill = |body: &mut [u8]| body.copy_from_slice(filter.as_bytes());
            let reply = control.ask(question, size_of::<OpenFilter>(), fill).ok()?;
            (reply.status == Status::Ok).then(|| control.records().is_empty())
        };
        (0..self.target.groups)
            .all(|group| self.running().find_map(|node| is_idle(node, group)) == Some(true))
    }

    /// Runs the binary with these arguments, and returns its stdout followed by its stderr.
    pub(crate) fn run(&self, arguments: &[&str]) -> Result<String, BenchError> {
        let output = output(self.command().args(arguments))?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }
}

/// A child process whose stderr goes to a file. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) child: Child,
    stderr: PathBuf,
}

impl Process {
    /// Starts a command, and writes its stderr to a new file at the given path.
    pub(crate) fn spawn(command: &mut Command, stderr: PathBuf) -> Result<Self, BenchError> {
        let file = File::create(&stderr).map_err(BenchError::file("creating", &stderr))?;
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let child = command.stderr(file).spawn().map_err(cannot_run(command))?;
        Ok(Self { child, stderr })
    }

    /// Returns the end of the process's stderr, or nothing if the file cannot be read.
    pub(crate) fn stderr(&self) -> String {
        let read = || -> io::Result<String> {
            let mut file = File::open(&self.stderr)?;
            let len = file.metadata()?.len();
            file.seek(SeekFrom::Start(len.saturating_sub(STDERR_MAX)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes).trim_end().to_owned())
        };
        read().unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls can fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command to its end, and returns its output.
pub(crate) fn output(command: &mut Command) -> Result<Output, BenchError> {
    let output = command.stdin(Stdio::null()).output();
    output.map_err(cannot_run(command))
}

/// Runs a `quorate` command that must succeed, and returns its report.
pub(crate) fn report_of(command: &mut Command) -> Result<Value, BenchError> {
    let output = output(command.arg("--output=json"))?;
    let report = serde_json::from_slice(&output.stdout).ok();
    report.filter(|_| output.status.success()).ok_or_else(|| {
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        failed(command, format!("{}; it said:\n{said}", output.status))
    })
}

fn failed(command: &Command, cause: String) -> BenchError {
    let cause = format!("{command:?}: {cause}");
    BenchError::io("a command failed")(io::Error::other(cause))
}

/// Runs a command that prepares the node with this id, and fails unless the command succeeds.
fn prepare(command: &mut Command, node: u32) -> Result<(), BenchError> {
    let Output { status, stderr, .. } = output(command)?;
    status.success().then_some(()).ok_or(BenchError::Format {
        node,
        status,
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
    })
}

fn cannot_run(command: &Command) -> impl FnOnce(io::Error) -> BenchError {
    let program = command.get_program().into();
    |source| BenchError::Program { program, source }
}

/// Returns a cluster id that differs from run to run, so that nodes of two runs refuse each other.
pub(crate) fn unique_cluster(clock: Clock) -> u64 {
    (clock.started_unix_ms() ^ (u64::from(std::process::id()) << 40)) >> 1
}

/// Makes a temporary folder in `parent`. The default is the system's temporary folder, or
/// `/var/tmp` if the system's is in memory, where no write would be durable.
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
