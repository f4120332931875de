//! The testbed as tests use it: a step that fails panics, and a failed test prints its nodes' logs.
//!
//! - Nodes are identified by their index, which counts from 0. The id of a node is one higher.
//! - Nodes and commands run in the cluster's folder, so their flags can have relative paths.
//! - Flags are written as one line, which [`words`] splits.
//! - Nodes have the miniature configuration and short timers. A flag overrides a timer.
#![expect(clippy::print_stderr, reason = "a failure needs the logs")]

use std::net::{SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::Command;

use bench::options::{Io, Options};
use bench::testbed::{self, Process};
use engine::Client;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempPath;

use crate::caller::Caller;
use crate::processes::{
    CHAPTER_ROWS, CLUSTER, MINIATURE, client, eventually, lengthen_log, quorate, try_status, until,
};
use crate::shell::{Shell, words};

/// The environment variables that make a node notice a failure soon, and leave the processor to other tests.
pub(crate) const TIMERS: [(&str, &str); 2] = [
    ("QUORATE_ELECTION_TIMEOUT", "250ms"),
    ("QUORATE_AWAKE_US", "0"),
];

/// The flags that make a node with an object store keep as little as possible on its own disk.
pub(crate) const EVICTING: &str = "--cold-disk 1 --snapshot-after 64KiB --log-keep 1MiB";

/// Returns the driver that a node chooses on this machine: glommio, unless io_uring is forbidden.
pub(crate) fn usual_driver() -> Io {
    match engine::config::Io::detect() {
        engine::config::Io::Glommio => Io::Glommio,
        engine::config::Io::Threads => Io::Threads,
    }
}

/// The description of a cluster that is not formatted yet.
pub(crate) struct Builder {
    options: Options,
    id: u64,
    chapter_rows: u128,
    format_flags: String,
    start_flags: String,
    has_gateways: bool,
    has_http: bool,
}

impl Builder {
    pub(crate) fn id(self, id: u64) -> Self {
        Self { id, ..self }
    }

    pub(crate) fn groups(mut self, groups: u32) -> Self {
        self.options.groups = groups;
        self
    }

    pub(crate) fn cores(mut self, cores: u32) -> Self {
        self.options.cores = cores;
        self
    }

    pub(crate) fn io(mut self, io: Io) -> Self {
        self.options.io = io;
        self
    }

    pub(crate) fn chapter_rows(self, rows: impl TryInto<u128, Error: std::fmt::Debug>) -> Self {
        let chapter_rows = rows.try_into().expect("a number of rows");
        Self {
            chapter_rows,
            ..self
        }
    }

    /// Chooses another binary, which formats and runs the nodes.
    pub(crate) fn program(mut self, program: &Path) -> Self {
        self.options.program = Some(program.to_owned());
        self
    }

    pub(crate) fn format_flags(mut self, flags: &str) -> Self {
        flags.clone_into(&mut self.format_flags);
        self
    }

    /// Sets flags that every node gets whenever it is started.
    pub(crate) fn flags(mut self, flags: &str) -> Self {
        flags.clone_into(&mut self.start_flags);
        self
    }

    /// Gives each node a gateway. Starting a node then waits until its gateway is open.
    pub(crate) fn with_gateways(mut self) -> Self {
        self.has_gateways = true;
        self
    }

    pub(crate) fn with_http(mut self) -> Self {
        self.has_http = true;
        self
    }

    /// Chooses the ports and the folder, but makes no data folders.
    pub(crate) fn unformatted(self) -> Cluster {
        let mut nodes = testbed::Cluster::new(&self.options, self.id).expect("a folder and ports");
        nodes.flags = words(nodes.folder(), &self.start_flags);
        nodes
            .variables
            .push((MINIATURE, self.chapter_rows.to_string()));
        Cluster { nodes, plan: self }
    }

    pub(crate) fn formatted(self) -> Cluster {
        let cluster = self.unformatted();
        (0..cluster.count()).for_each(|node| cluster.format(node));
        cluster
    }

    /// Formats and starts all nodes. It does not wait for leaders.
    pub(crate) fn started(self) -> Cluster {
        let mut cluster = self.formatted();
        cluster.start_all("");
        cluster
    }
}

/// Nodes in a temporary folder. Dropping the cluster kills them and removes the folder.
pub(crate) struct Cluster {
    nodes: testbed::Cluster,
    plan: Builder,
}

impl Cluster {
    /// Describes a cluster of this many nodes, with the id [`CLUSTER`], one core, one group and the
    /// usual driver.
    pub(crate) fn of(nodes: u32) -> Builder {
        Builder {
            options: Options {
                replicas: nodes,
                io: usual_driver(),
                program: Some(env!("CARGO_BIN_EXE_quorate").into()),
                data_dir: Some(std::env::temp_dir()),
                ..Options::default()
            },
            id: CLUSTER,
            chapter_rows: CHAPTER_ROWS,
            format_flags: String::new(),
            start_flags: String::new(),
            has_gateways: false,
            has_http: false,
        }
    }

    /// Returns the path of a file in the cluster's folder. The data folders are `node-1` and so on.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder().join(name)
    }

    /// Returns the addresses of all nodes as `--addresses` takes them.
    pub(crate) fn at(&self) -> String {
        Vec::from_iter(self.addresses().iter().map(SocketAddr::to_string)).join(",")
    }

    /// Returns a shell for commands that are not addressed to the cluster.
    pub(crate) fn local(&self) -> Shell {
        Shell::new(self.folder()).with_chapter_rows(self.plan.chapter_rows)
    }

    /// Returns a shell whose commands are addressed to all nodes.
    pub(crate) fn remote(&self) -> Shell {
        let flags = format!(
            "--cluster {} --addresses {}",
            self.target.cluster,
            self.at()
        );
        self.local().with(&flags)
    }

    /// Gives a stopped node a newly formatted folder.
    pub(crate) fn format(&self, node: usize) {
        let flags = format!("--segment 4MiB {}", self.plan.format_flags);
        let flags = Vec::from_iter(flags.split_whitespace());
        self.wipe(node).expect("the folder is ours");
        self.nodes.format(node, &flags).expect("it is formatted");
    }

    /// Starts a node with further flags, in which `#` stands for its id. If the node is running, it
    /// is killed first.
    pub(crate) fn start(&mut self, node: usize, flags: &str) -> Log {
        self.start_as(self.command(), node, flags)
    }

    /// Starts a node through `command`, which runs some version of the binary or a wrapper of it.
    pub(crate) fn start_as(&mut self, mut command: Command, node: usize, flags: &str) -> Log {
        let (ports, id) = (self.ports[node], self.id(node).to_string());
        let mut flags = words(self.folder(), &flags.replace('#', &id));
        if self.plan.has_gateways {
            flags.push(format!("--tigerbeetle={}", ports.gateway));
        }
        if self.plan.has_http {
            flags.push(format!("--http={}", ports.http));
        }
        // A value from the test's environment would give all nodes one gateway address.
        command.env_remove("QUORATE_TIGERBEETLE");
        command.envs(TIMERS).envs(self.variables.iter().cloned());
        command.current_dir(self.folder());
        let started = self.nodes.start_as(command, node, &flags);
        started.expect("the binary runs");
        if self.plan.has_gateways {
            await_port(ports.gateway);
        }
        self.log(node)
    }

    /// Kills the running nodes at the same time, and starts all nodes with further flags.
    pub(crate) fn start_all(&mut self, flags: &str) {
        self.kill_all();
        (0..self.count()).for_each(|node| _ = self.start(node, flags));
    }

    /// Kills a node if it is running.
    pub(crate) fn kill(&mut self, node: usize) {
        let running = Vec::from_iter(self.running().filter(|one| *one == node));
        self.nodes.kill(&running).expect("it ends");
    }

    pub(crate) fn kill_all(&mut self) {
        let running = Vec::from_iter(self.running());
        self.nodes.kill(&running).expect("they end");
    }

    /// Sends SIGTERM to nodes at the same time, and checks that they exit with success.
    #[track_caller]
    pub(crate) fn stop(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.signal(node, Signal::TERM);
        }
        for &node in nodes {
            let status = self.wait(node).expect("it is ours");
            assert!(status.success(), "{status}: {}", self.log(node).text());
        }
    }

    #[track_caller]
    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        self.nodes.signal(node, signal).expect("it runs");
    }

    pub(crate) fn pid(&self, node: usize) -> u32 {
        self.target.nodes[node].pid.expect("it was started")
    }

    /// Returns a reader of what a node has logged since its last start.
    pub(crate) fn log(&self, node: usize) -> Log {
        Log::new(self.log_of(node))
    }

    /// Returns the status of a node's first core, or null if it does not answer.
    pub(crate) fn status(&self, node: usize) -> Value {
        try_status(self.address(node)).unwrap_or_default()
    }

    /// Returns the status of group 0 on a node, or null if the node does not answer.
    pub(crate) fn group(&self, node: usize) -> Value {
        self.status(node)["groups"][0].clone()
    }

    pub(crate) fn client(&self, identity: u128) -> Client {
        client(&self.layout(), identity)
    }

    /// Waits until the first node has evicted old history from its disk.
    ///
    /// A chapter stays on the disk while a snapshot needs it, so this function keeps writing to the log to cause new
    /// snapshots. The node should run with [`EVICTING`].
    #[track_caller]
    pub(crate) fn await_eviction(&self) {
        let mut client = self.client(u128::MAX);
        until("old history is evicted", || {
            lengthen_log(&mut client, 64 << 10);
            self.status(0)["history"]["rows_elsewhere"].as_u64() > Some(0)
        });
    }

    /// Writes to the log of group 0 until the first node has dropped all its current entries, and the file that holds
    /// them.
    ///
    /// The file must go too, because a starting node finds every entry in the files that remain.
    #[track_caller]
    pub(crate) fn truncate_log(&self) {
        let mut client = self.client(u128::MAX);
        // A file of the log has 4 MiB.
        (0..5).for_each(|_| lengthen_log(&mut client, 1_000_000));
        let newest = eventually(|| {
            self.group(0)["commit"]
                .as_u64()
                .ok_or("a status".to_owned())
        });
        until("the log is truncated", || {
            lengthen_log(&mut client, 1_000_000);
            self.group(0)["log_first"].as_u64() > Some(newest + 1)
        });
        // A starting node skips the dropped files only if the header of a later file says that they are dropped.
        (0..5).for_each(|_| lengthen_log(&mut client, 1_000_000));
    }

    /// Registers a new session of TigerBeetle's protocol at a node's gateway.
    pub(crate) fn caller(&self, node: usize, identity: u128) -> Caller {
        caller_at(self.ports[node].gateway, self.target.cluster, identity)
    }
}

impl Deref for Cluster {
    type Target = testbed::Cluster;

    fn deref(&self) -> &Self::Target {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.nodes
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("cluster {}:\n{}", self.target.cluster, self.stderr());
        }
    }
}

/// A node that is started from any folder, such as a copy or a restored one. Dropping it kills it.
pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) log: Log,
    _log_file: TempPath,
}

impl Node {
    /// Starts a node without prefaulting.
    pub(crate) fn start(folder: &Path, flags: &str) -> Self {
        let flags = format!("--reserve-transfers 0 {flags}");
        Self::start_as(quorate(&[]), folder, &flags)
    }

    /// Starts a node through `command`, with no other flags than these.
    pub(crate) fn start_as(mut command: Command, folder: &Path, flags: &str) -> Self {
        command.envs(TIMERS);
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (file, flags) = (file.into_temp_path(), words(folder, flags));
        let process = Process::start_node(command, folder, &flags, file.to_path_buf());
        Self {
            process: process.expect("the binary runs"),
            log: Log::new(file.to_path_buf()),
            _log_file: file,
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("a node:\n{}", self.process.stderr());
        }
    }
}

/// A reader of the file to which a process logs.
pub(crate) struct Log {
    path: PathBuf,
    lines_read: usize,
}

impl Log {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path,
            lines_read: 0,
        }
    }

    /// Returns all complete lines, whether they were read or not.
    pub(crate) fn text(&self) -> String {
        let mut bytes = std::fs::read(&self.path).expect("it was started");
        let end = bytes.iter().rposition(|byte| *byte == b'\n');
        bytes.truncate(end.map_or(0, |end| end + 1));
        String::from_utf8(bytes).expect("the log is text")
    }

    /// Reads up to the next line that contains `part`, and returns that line.
    #[track_caller]
    pub(crate) fn says(&mut self, part: &str) -> String {
        self.says_one_of(&[part])
    }

    /// Reads up to the next line that contains any of `parts`, and returns that line.
    #[track_caller]
    pub(crate) fn says_one_of(&mut self, parts: &[&str]) -> String {
        eventually(|| {
            let text = self.text();
            for line in text.lines().skip(self.lines_read) {
                self.lines_read += 1;
                if parts.iter().any(|part| line.contains(part)) {
                    return Ok(line.to_owned());
                }
            }
            Err(format!("none of {parts:?} follows in the log:\n{text}"))
        })
    }
}

#[track_caller]
pub(crate) fn await_port(address: SocketAddr) {
    until("the port is open", || TcpStream::connect(address).is_ok());
}

/// Waits until a gateway of this cluster is open, and registers a new session there.
pub(crate) fn caller_at(gateway: SocketAddr, cluster: u64, identity: u128) -> Caller {
    await_port(gateway);
    let mut caller = Caller::connect(gateway, identity);
    caller.envelope.cluster = cluster.into();
    caller.register();
    caller
}
