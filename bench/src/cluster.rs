//! Lays replicas out in a temporary folder and runs each as a process of its own.
//!
//! - Only processes started here are ended here; dropping the cluster ends them all.
//! - The folder goes with the cluster; what was in the user's folder before stays.

use crate::access::{Access, Certify, Keys};
use crate::error::BenchError;
use crate::host::Disk;
use crate::options::Options;
use crate::progress::Phase;
use crate::target::{Node, Target};
use rustix::event::{PollFd, PollFlags};
use rustix::process::{Pid, PidfdFlags, Signal};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use tempfile::TempDir;

/// Ports are taken from below the range from which the kernel draws those of outgoing connections.
const PORTS: std::ops::Range<u16> = 15_000..32_000;
/// Bytes of a process's stderr that are quoted in an error.
const STDERR_MAX: u64 = 4096;
/// How long a process may take to end after a signal, in nanoseconds.
const STOP_LIMIT_NS: u64 = 5_000_000_000;

/// Replicas that run as processes of this host.
#[derive(Debug)]
pub struct Cluster {
    replicas: Vec<Replica>,
    target: Target,
    keys: Option<Keys>,
    folder: TempDir,
    disk: Disk,
}

/// One replica's process.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) node: u32,
    pub(crate) child: Child,
    stderr: PathBuf,
}

impl Cluster {
    /// Formats and starts the replicas. They may not listen yet, nor have leaders.
    pub fn start(options: &Options, cluster: u64) -> Result<Self, BenchError> {
        Self::start_with(options, cluster, None, &[])
    }

    /// The same, each with a certificate where there is somebody to make them, and with its own of the `flags`.
    pub(crate) fn start_with(
        options: &Options,
        cluster: u64,
        certify: Option<Certify>,
        flags: &[String],
    ) -> Result<Self, BenchError> {
        let program = match &options.program {
            Some(program) => program.clone(),
            None => std::env::current_exe().map_err(BenchError::io("looking for this program"))?,
        };
        let folder = make_folder(options)?;
        let disk = Disk::under(folder.path())?;
        let certificates = folder.path().join("tls");
        let keys =
            certify.map(|certify| Keys::new(certify, certificates, cluster, options.replicas));
        let keys = keys.transpose()?;
        let ports = free_ports(options.replicas, options.cores)?;
        let mut nodes: Vec<Node> = (1..)
            .zip(&ports.bases)
            .map(|(id, &port)| Node {
                id,
                base: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
                pid: None,
            })
            .collect();
        for node in &nodes {
            let dir = folder.path();
            format(&program, options, cluster, &nodes, node.id, dir, &[])?;
        }
        drop(ports);
        let mut replicas = Vec::with_capacity(nodes.len());
        for node in &mut nodes {
            let mut options = options.clone();
            let own = flags.get(replicas.len()).cloned();
            options.start_flags.extend(own);
            if let Some(keys) = &keys {
                let own = keys.of_node(node.id).display().to_string();
                options.start_flags.extend(["--tls".to_owned(), own]);
            }
            let replica = start(&program, &options, node.id, folder.path())?;
            node.pid = Some(replica.child.id());
            replicas.push(replica);
        }
        let target = Target {
            cluster,
            nodes,
            cores: options.cores,
            groups: options.groups,
        };
        Ok(Self {
            replicas,
            target,
            keys,
            folder,
            disk,
        })
    }

    /// Where its replicas are.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// The same with the certificates that they want, if they do.
    pub(crate) fn split(&mut self) -> (Access<'_>, &mut [Replica]) {
        let access = Access {
            target: &self.target,
            keys: self.keys.as_ref(),
        };
        (access, &mut self.replicas)
    }

    /// The disk under its folder.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// An error for the first process that has ended.
    pub fn check(&mut self, during: Phase) -> Result<(), BenchError> {
        check(&mut self.replicas, during)
    }

    /// What the replicas have written to stderr, for an error of another kind.
    pub fn stderr(&self) -> String {
        let mut all = String::new();
        for replica in &self.replicas {
            let said = replica.said();
            if !said.is_empty() {
                all.push_str(&format!("node {}:\n{said}\n", replica.node));
            }
        }
        all
    }

    /// Stops the processes, waits for them, and removes the folder.
    pub fn stop(mut self) -> Result<(), BenchError> {
        for replica in &self.replicas {
            if let Some(pid) = Pid::from_raw(replica.child.id().cast_signed()) {
                // One that has ended already is waited for all the same.
                let _ = rustix::process::kill_process(pid, Signal::TERM);
            }
        }
        for replica in &mut self.replicas {
            wait_or_kill(&mut replica.child).map_err(BenchError::io("ending a replica"))?;
        }
        self.replicas.clear();
        let path = self.folder.path().to_owned();
        self.folder.close().map_err(|source| BenchError::File {
            doing: "removing",
            path,
            source,
        })
    }
}

/// An error for the first process that has ended.
pub(crate) fn check(replicas: &mut [Replica], during: Phase) -> Result<(), BenchError> {
    replicas
        .iter_mut()
        .try_for_each(|replica| replica.check(during))
}

impl Replica {
    /// An error if its process has ended.
    pub(crate) fn check(&mut self, during: Phase) -> Result<(), BenchError> {
        let ended = self.child.try_wait();
        match ended.map_err(BenchError::io("asking after a replica"))? {
            None => Ok(()),
            Some(status) => Err(BenchError::Exited {
                node: self.node,
                status,
                during,
                stderr: self.said(),
            }),
        }
    }

    /// The end of what it has written to stderr since it was started.
    pub(crate) fn said(&self) -> String {
        tail(&self.stderr)
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        // Both fail only for a process that has ended and was waited for.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn make_folder(options: &Options) -> Result<TempDir, BenchError> {
    let parent = match &options.data_dir {
        Some(folder) => folder.clone(),
        None => default_folder(),
    };
    tempfile::Builder::new()
        .prefix("quorate-bench-")
        .tempdir_in(&parent)
        .map_err(|source| BenchError::File {
            doing: "making a folder in",
            path: parent,
            source,
        })
}

/// The system's temporary folder, unless that is in memory: nothing is durable there.
fn default_folder() -> PathBuf {
    let system = std::env::temp_dir();
    let on_disk = Path::new("/var/tmp");
    let in_memory = Disk::under(&system).is_ok_and(|disk| disk.in_memory());
    if in_memory && Disk::under(on_disk).is_ok_and(|disk| !disk.in_memory()) {
        return on_disk.to_owned();
    }
    system
}

/// Free ports, reserved until a process is about to use them.
pub(crate) struct Ports {
    /// The first port of each run.
    pub(crate) bases: Vec<u16>,
    /// Their sockets, run by run.
    pub(crate) held: Vec<TcpListener>,
}

/// So many runs of ports, each as long as a node has cores. This process is given none of them twice before it has had
/// all: a node that is down for a while finds its own free again.
pub(crate) fn free_ports(runs: u32, cores: u32) -> Result<Ports, BenchError> {
    static SEARCHED: AtomicU32 = AtomicU32::new(0);
    let wanted = u16::try_from(cores).expect("the options allow at most 256");
    let mut ports = Ports {
        bases: Vec::new(),
        held: Vec::new(),
    };
    let places = u32::from(PORTS.end - PORTS.start - wanted);
    // Where the search begins differs from process to process, so that two runs seldom compete.
    let spread = std::process::id() % 64 * 256;
    for _ in 0..places {
        let place = (spread + SEARCHED.fetch_add(cores, Ordering::Relaxed)) % places;
        let base = PORTS.start + u16::try_from(place).expect("a port has 16 bits");
        let held: Result<Vec<_>, _> = (base..base + wanted)
            .map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)))
            .collect();
        if let Ok(held) = held {
            ports.bases.push(base);
            ports.held.extend(held);
        }
        if ports.bases.len() == runs as usize {
            return Ok(ports);
        }
    }
    Err(BenchError::NoPorts { wanted })
}

/// The data folder of a node.
pub(crate) fn node_folder(folder: &Path, node: u32) -> PathBuf {
    folder.join(format!("node-{node}"))
}

/// Lays out the folder of a node that finds the others at these addresses.
pub(crate) fn format(
    program: &Path,
    options: &Options,
    cluster: u64,
    nodes: &[Node],
    node: u32,
    folder: &Path,
    more: &[&str],
) -> Result<(), BenchError> {
    let addresses: Vec<String> = nodes
        .iter()
        .map(|node| format!("{}={}", node.id, node.base))
        .collect();
    let mut command = Command::new(program);
    command
        .arg("format")
        .arg("--data")
        .arg(node_folder(folder, node));
    command.args([
        "--cluster",
        &cluster.to_string(),
        "--node",
        &node.to_string(),
    ]);
    command.args(["--nodes", &addresses.join(",")]);
    command.args([
        "--cores",
        &options.cores.to_string(),
        "--groups",
        &options.groups.to_string(),
    ]);
    let limits = [
        ("--accounts-max", options.accounts_max),
        ("--transfers-max", options.transfers_max),
        ("--preallocate", options.preallocate),
    ];
    for (flag, limit) in limits {
        if let Some(limit) = limit {
            command.args([flag, &limit.to_string()]);
        }
    }
    command.args(more);
    let failed = |source| BenchError::Program {
        program: program.to_owned(),
        source,
    };
    let output = command.stdin(Stdio::null()).output().map_err(failed)?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(BenchError::Format {
        node,
        status: output.status,
        stderr,
    })
}

/// Starts the node that lives in its folder.
pub(crate) fn start(
    program: &Path,
    options: &Options,
    node: u32,
    folder: &Path,
) -> Result<Replica, BenchError> {
    start_as(Command::new(program), options, node, folder)
}

/// Starts a node with a command that runs the program, for example under a resource limit.
pub(crate) fn start_as(
    mut command: Command,
    options: &Options,
    node: u32,
    folder: &Path,
) -> Result<Replica, BenchError> {
    let path = folder.join(format!("node-{node}.stderr"));
    let failed = |source| BenchError::File {
        doing: "making",
        path: path.clone(),
        source,
    };
    let stderr = File::create(&path).map_err(failed)?;
    let child = command
        .args(["start", "--data"])
        .arg(node_folder(folder, node))
        .args(["--io", options.io.as_str()])
        .args([
            "--reserve-transfers",
            &options.reserve.unwrap_or(0).to_string(),
        ])
        .args(&options.start_flags)
        .env("QUORATE_ADMIN", "none")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(stderr)
        .spawn()
        .map_err(|source| BenchError::Program {
            program: command.get_program().into(),
            source,
        })?;
    Ok(Replica {
        node,
        child,
        stderr: path,
    })
}

/// Waits for a process to end; kills it after a timeout.
pub(crate) fn wait_or_kill(child: &mut Child) -> std::io::Result<ExitStatus> {
    if let Some(pid) = Pid::from_raw(child.id().cast_signed())
        && let Ok(ended) = rustix::process::pidfd_open(pid, PidfdFlags::empty())
    {
        let limit = crate::ticker::timespec(STOP_LIMIT_NS);
        rustix::event::poll(&mut [PollFd::new(&ended, PollFlags::IN)], Some(&limit))?;
    }
    if let Some(status) = child.try_wait()? {
        return Ok(status);
    }
    child.kill()?;
    child.wait()
}

/// The end of a text file; empty where it cannot be read.
pub(crate) fn tail(path: &Path) -> String {
    let read = || -> std::io::Result<String> {
        let mut file = File::open(path)?;
        let len = file.metadata()?.len();
        file.seek(SeekFrom::Start(len.saturating_sub(STDERR_MAX)))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).trim_end().to_owned())
    };
    read().unwrap_or_default()
}
