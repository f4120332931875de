//! The nodes of a case as processes: formatted, started, signalled, queried, stopped.
//!
//! - Nodes are named by their positions, from 0; their ids are one higher.

use crate::cluster::{self, Replica, node_folder};
use crate::control::Control;
use crate::error::BenchError;
use crate::faults::trouble::Trouble;
use crate::options::Options;
use crate::progress::Phase;
use crate::target::{Node, Target};
use rustix::process::{Pid, Signal};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// How long a node may take to answer a status request.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// Files of the log are small, so that there are several soon.
const FORMAT_FLAGS: [&str; 2] = ["--segment", "4MiB"];

/// The nodes of a case.
#[derive(Debug)]
pub(crate) struct Nodes {
    // Ended before their folder goes.
    replicas: Vec<Option<Replica>>,
    folder: TempDir,
    pub(crate) target: Target,
    pub(crate) program: PathBuf,
    options: Options,
}

impl Nodes {
    /// An empty folder for nodes with the addresses in `target`.
    pub(crate) fn new(program: &Path, options: Options, target: Target) -> Result<Self, Trouble> {
        Ok(Self {
            replicas: target.nodes.iter().map(|_| None).collect(),
            folder: cluster::make_folder(&options)?,
            target,
            program: program.to_owned(),
            options,
        })
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.target.nodes.len()
    }

    /// The id of a node.
    pub(crate) fn id(&self, node: usize) -> u32 {
        self.target.nodes[node].id
    }

    /// The data folder of a node, as it finds it.
    pub(crate) fn folder_of(&self, node: usize) -> PathBuf {
        node_folder(self.folder.path(), self.id(node))
    }

    /// The folder of everything.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Leaves the folder when the nodes go.
    pub(crate) fn keep(&mut self) {
        self.folder.disable_cleanup(true);
    }

    /// Lays out the folder of a node, which must be empty or missing. It finds the others at these addresses.
    pub(crate) fn format(&self, node: usize, seen: &[Node]) -> Result<(), Trouble> {
        let formatted = cluster::format(
            &self.program,
            &self.options,
            self.target.cluster,
            seen,
            self.id(node),
            self.folder.path(),
            &FORMAT_FLAGS,
        );
        Ok(formatted?)
    }

    /// Starts a node with further flags.
    pub(crate) fn start(&mut self, node: usize, flags: &[&str]) -> Result<(), Trouble> {
        self.start_as(Command::new(&self.program), node, flags)
    }

    /// Starts a node with a command that runs the program, for example under a resource limit.
    pub(crate) fn start_as(
        &mut self,
        command: Command,
        node: usize,
        flags: &[&str],
    ) -> Result<(), Trouble> {
        let options = Options {
            start_flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
            ..self.options.clone()
        };
        let (id, folder) = (self.id(node), self.folder.path());
        let replica = cluster::start_as(command, &options, id, folder)?;
        self.replicas[node] = Some(replica);
        Ok(())
    }

    /// Kills nodes, running or paused, all before the first is waited for.
    pub(crate) fn kill(&mut self, nodes: &[usize]) -> Result<(), Trouble> {
        for &node in nodes {
            self.signal(node, Signal::KILL)?;
        }
        // Dropping one waits for its process.
        nodes.iter().for_each(|&node| self.replicas[node] = None);
        Ok(())
    }

    /// Stops nodes as an operator does, with SIGTERM, and waits for their ends.
    pub(crate) fn stop(&mut self, nodes: &[usize]) -> Result<(), Trouble> {
        for &node in nodes {
            self.signal(node, Signal::TERM)?;
        }
        for &node in nodes {
            let mut replica = self.replicas[node].take().expect("it was started");
            cluster::wait_or_kill(&mut replica.child).map_err(Trouble::io("stopping a node"))?;
        }
        Ok(())
    }

    /// Checks a node that is allowed to end by itself. If it has ended, it counts as stopped.
    pub(crate) fn has_ended(&mut self, node: usize) -> bool {
        let has_ended = |replica: &mut Replica| replica.check(Phase::Start).is_err();
        self.replicas[node].take_if(has_ended).is_some()
    }

    /// The process of a node that was started.
    pub(crate) fn pid(&self, node: usize) -> Pid {
        let replica = self.replicas[node].as_ref().expect("it was started");
        Pid::from_raw(replica.child.id().cast_signed()).expect("a process has a number")
    }

    /// Sends a signal to a node that was started.
    pub(crate) fn signal(&self, node: usize, signal: Signal) -> Result<(), Trouble> {
        let sent = rustix::process::kill_process(self.pid(node), signal);
        sent.map_err(|errno| Trouble::io("sending a signal")(errno.into()))
    }

    /// An error if a node has ended by itself.
    pub(crate) fn check(&mut self, during: Phase) -> Result<(), BenchError> {
        let mut running = self.replicas.iter_mut().flatten();
        running.try_for_each(|replica| replica.check(during))
    }

    /// What a node has written to stderr since it was started.
    pub(crate) fn said(&self, node: usize) -> String {
        let replica = self.replicas[node].as_ref();
        replica.map_or_else(String::new, Replica::said)
    }

    /// The status of each core of a node. `None`: not all of them answer.
    pub(crate) fn look(&self, node: usize) -> Option<Vec<Value>> {
        let cores = 0..self.target.cores;
        let ask = |core| {
            let control = Control::connect_within(&self.target, node, core, ANSWER_LIMIT);
            let text = control.and_then(|mut control| control.status_text()).ok()?;
            serde_json::from_slice(&text).ok()
        };
        cores.map(ask).collect()
    }

    /// Who leads each group, as this node says; 0: nobody that it knows. `None`: not all of its cores answer.
    pub(crate) fn leaders(&self, node: usize) -> Option<Vec<u32>> {
        let cores = self.look(node)?;
        let groups = |core: &Value| core["groups"].as_array().cloned().unwrap_or_default();
        let groups: Vec<Value> = cores.iter().flat_map(groups).collect();
        let leader = |group: u32| {
            let told = groups.iter().find(|told| told["group"] == group)?;
            Some(told["leader"].as_u64().map_or(0, |id| id as u32))
        };
        (0..self.target.groups).map(leader).collect()
    }

    /// Whether `quorate start` knows a flag.
    pub(crate) fn knows(&self, flag: &str) -> Result<bool, Trouble> {
        let help = self.run(&["start", "--help"])?;
        Ok(help.split_ascii_whitespace().any(|word| word == flag))
    }

    /// What the program writes when it is run with these arguments.
    pub(crate) fn run(&self, arguments: &[&str]) -> Result<String, Trouble> {
        let mut command = Command::new(&self.program);
        let output = command.args(arguments).stdin(Stdio::null()).output();
        let output = output.map_err(Trouble::io("running quorate"))?;
        let text = [output.stdout, output.stderr].concat();
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}
