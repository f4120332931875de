//! Runs nodes as processes for the tests with TigerBeetle's official clients.
//!
//! Each node has a gateway, and can be killed and restarted. A cluster with TLS gets a proxy in
//! front.
//!
//! - Dropping a cluster kills its processes and removes their folders.
//! - Every wait has a timeout and reports what it waited for.

#![expect(
    clippy::disallowed_methods,
    reason = "a client measures by the clock, and asks other processes again for facts that they tell nobody"
)]

pub mod floor;
pub mod load;
pub mod peer;
pub mod usage;

use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(100);
const CLUSTER: u32 = 7;

/// The configuration of a cluster.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The binary of `quorate`.
    pub quorate: PathBuf,
    /// The number of nodes.
    pub replicas: usize,
    /// The number of cores per node.
    pub cores: u16,
    /// The number of Raft groups.
    pub groups: u64,
    /// The I/O driver, `glommio` or `threads`. If the string is empty, the nodes choose the best available driver.
    pub io: String,
    /// The limit of accounts per group.
    pub accounts_max: u64,
    /// The limit of transfers per group.
    pub transfers_max: u64,
    /// The number of transfers per group whose memory a node prefaults. `None` selects the nodes'
    /// default.
    pub reserve_transfers: Option<u64>,
    /// The bytes of log that are preallocated per core.
    pub preallocate_bytes: u64,
    /// The parent of the nodes' folders. If it is empty, the system's temporary folder is used.
    pub data_dir: PathBuf,
}

impl Plan {
    /// Returns a plan for `replicas` nodes with one core and one group. `QUORATE` names the binary.
    #[must_use]
    pub fn new(replicas: usize) -> Self {
        Self {
            quorate: std::env::var_os("QUORATE").map_or("quorate".into(), PathBuf::from),
            replicas,
            cores: 1,
            groups: 1,
            io: std::env::var("QUORATE_IO").unwrap_or_default(),
            accounts_max: 100_000,
            transfers_max: 2_000_000,
            reserve_transfers: Some(0),
            preallocate_bytes: 256 << 20,
            data_dir: PathBuf::new(),
        }
    }
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    plan: Plan,
    folder: TempDir,
    /// The port on which core 0 of each node listens.
    bases: Vec<u16>,
    gateways: Vec<u16>,
    nodes: Vec<Option<Child>>,
    /// The proxy in front of the nodes. It is `None` if the nodes do not use TLS.
    proxy: Option<Proxy>,
}

/// The proxy of a cluster that speaks TLS.
#[derive(Debug)]
struct Proxy {
    /// The first of the proxy's consecutive ports, of which there is one per node.
    port: u16,
    process: Option<Child>,
}

impl Cluster {
    /// The cluster's number.
    pub const ID: u128 = CLUSTER as u128;

    /// Formats and starts all nodes; returns when every gateway accepts connections.
    ///
    /// # Panics
    /// If a node does not start.
    #[must_use]
    pub fn start(plan: Plan) -> Self {
        Self::start_with(plan, None)
    }

    /// Starts a cluster that uses TLS, with a certificate for each node, and a proxy to which
    /// clients connect.
    ///
    /// # Panics
    /// If a node or the proxy does not start.
    #[must_use]
    pub fn start_secured(plan: Plan) -> Self {
        let port = free_ports(u16::try_from(plan.replicas).expect("few nodes"));
        let process = None;
        let mut cluster = Self::start_with(plan, Some(Proxy { port, process }));
        let gateways: Vec<String> = (0..cluster.plan.replicas)
            .map(|index| cluster.gateway(index).to_string())
            .collect();
        let mut command = Command::new(&cluster.plan.quorate);
        command
            .args(["proxy", "--gateways", &gateways.join(",")])
            .args(["--listen", &format!("127.0.0.1:{port}"), "--tls"])
            .arg(cluster.certificate("client-payments"))
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        cluster.proxy = Some(Proxy {
            port,
            process: Some(command.spawn().expect("the proxy starts")),
        });
        wait_for("the proxy", || {
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        cluster
    }

    fn start_with(plan: Plan, proxy: Option<Proxy>) -> Self {
        let mut cluster = Self {
            folder: new_folder(&plan.data_dir),
            bases: (0..plan.replicas).map(|_| free_ports(plan.cores)).collect(),
            gateways: (0..plan.replicas).map(|_| free_ports(1)).collect(),
            nodes: (0..plan.replicas).map(|_| None).collect(),
            proxy,
            plan,
        };
        if cluster.proxy.is_some() {
            cluster.certify();
        }
        for index in 0..cluster.plan.replicas {
            cluster.format(index);
            cluster.start_node(index);
        }
        cluster
    }

    /// Returns the comma-separated ports to which a client connects: the proxy's if there is a
    /// proxy, and otherwise the gateways'.
    #[must_use]
    pub fn addresses(&self) -> String {
        let all: Vec<String> = match &self.proxy {
            Some(Proxy { port, .. }) => (0..self.gateways.len())
                .map(|index| (usize::from(*port) + index).to_string())
                .collect(),
            None => self.gateways.iter().map(ToString::to_string).collect(),
        };
        all.join(",")
    }

    /// Creates the certificates of the cluster, including one for the client `payments`.
    fn certify(&self) {
        let (cluster, nodes) = (CLUSTER.to_string(), self.plan.replicas.to_string());
        let new = ["new", "--domain", "bank.example", "--cluster", &cluster];
        let new = [&new[..], &["--node-count", &nodes]].concat();
        for order in [&new[..], &["add", "client", "payments"]] {
            let mut command = Command::new(&self.plan.quorate);
            command.arg("cert").args(order).current_dir(self.folder());
            let done = command.stdout(Stdio::null()).status();
            assert!(done.is_ok_and(|done| done.success()), "{order:?} failed");
        }
    }

    fn certificate(&self, holder: &str) -> PathBuf {
        self.folder().join("tls").join(holder)
    }

    /// Returns the gateway address of the node with this index.
    #[must_use]
    pub fn gateway(&self, index: usize) -> std::net::SocketAddr {
        ([127, 0, 0, 1], self.gateways[index]).into()
    }

    fn dir(&self, index: usize) -> PathBuf {
        self.folder.path().join(format!("node{}", index + 1))
    }

    fn format(&self, index: usize) {
        let node = |(at, port): (usize, &u16)| format!("{}=127.0.0.1:{port}", at + 1);
        let nodes: Vec<String> = self.bases.iter().enumerate().map(node).collect();
        let done = Command::new(&self.plan.quorate)
            .args(["format", "--cluster", &CLUSTER.to_string()])
            .args([
                "--preallocate",
                &format!("{}MiB", self.plan.preallocate_bytes >> 20),
            ])
            .args([
                "--node",
                &(index + 1).to_string(),
                "--nodes",
                &nodes.join(","),
            ])
            .args(["--cores", &self.plan.cores.to_string()])
            .args(["--groups", &self.plan.groups.to_string()])
            .args(["--accounts-max", &self.plan.accounts_max.to_string()])
            .args(["--transfers-max", &self.plan.transfers_max.to_string()])
            .arg("--data-dir")
            .arg(self.dir(index))
            .stdout(Stdio::null())
            .status();
        let done = done.expect("the binary of quorate can be run (QUORATE names it)");
        assert!(done.success(), "format failed");
    }

    /// Starts the stopped node with this index, and waits until its gateway accepts connections.
    ///
    /// # Panics
    /// If the node does not start.
    pub fn start_node(&mut self, index: usize) {
        let mut command = Command::new(&self.plan.quorate);
        command
            .args(["start", "--tigerbeetle", &self.gateway(index).to_string()])
            .arg("--data-dir")
            .arg(self.dir(index))
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        if let Some(transfers) = self.plan.reserve_transfers {
            command.args(["--reserve-transfers", &transfers.to_string()]);
        }
        if !self.plan.io.is_empty() {
            command.args(["--io", &self.plan.io]);
        }
        if self.proxy.is_some() {
            let own = self.certificate(&format!("node-{}", index + 1));
            command.arg("--tls").arg(own);
        }
        self.nodes[index] = Some(command.spawn().expect("the node starts"));
        wait_for("the gateway", || {
            std::net::TcpStream::connect(self.gateway(index)).is_ok()
        });
    }

    /// Kills the node with this index by `SIGKILL`, so that it cannot shut down cleanly.
    ///
    /// # Panics
    /// If the node is not running.
    pub fn kill(&mut self, index: usize) {
        let mut node = self.nodes[index].take().expect("it runs");
        node.kill().expect("it can be killed");
        node.wait().expect("it is a child of ours");
    }

    /// Returns the index of the node that leads the most groups.
    ///
    /// # Panics
    /// If no node becomes a leader before the timeout.
    #[must_use]
    pub fn leader(&self) -> usize {
        let mut found = None;
        wait_for("a leader", || {
            let status = self.status();
            let leaders = status["leaders"].as_object();
            let most = leaders
                .into_iter()
                .flatten()
                .max_by_key(|(_, groups)| groups.as_u64());
            found = most.and_then(|(node, _)| node.parse::<usize>().ok());
            found.is_some()
        });
        found.expect("it was found") - 1
    }

    /// Returns the JSON output of `quorate status`.
    #[must_use]
    pub fn status(&self) -> serde_json::Value {
        self.ask(&["status", "--timeout", "1s"])
    }

    /// Runs a `quorate` command against the cluster, and returns its JSON output, or null if the
    /// output is not JSON.
    pub fn ask(&self, words: &[&str]) -> serde_json::Value {
        let all: Vec<String> = self
            .bases
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let mut command = Command::new(&self.plan.quorate);
        if self.proxy.is_some() {
            command.env("QUORATE_TLS", self.certificate("operator-admin"));
        }
        let told = command
            .args(words)
            .args(["--output", "json"])
            .args([
                "--cluster",
                &CLUSTER.to_string(),
                "--addresses",
                &all.join(","),
            ])
            .output();
        let told = told.expect("the binary of quorate can be run");
        serde_json::from_slice(&told.stdout).unwrap_or_default()
    }

    /// Returns the process ids of the running nodes.
    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().flatten().map(Child::id).collect()
    }

    /// Returns the folder that contains the data folders of all nodes.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let proxy = self.proxy.as_mut();
        let proxy = proxy.and_then(|proxy| proxy.process.as_mut());
        for node in self.nodes.iter_mut().flatten().chain(proxy) {
            // An error means that the process has already ended.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

/// Creates a temporary folder in `data_dir`, or in the system's temporary folder if `data_dir` is
/// empty.
fn new_folder(data_dir: &Path) -> TempDir {
    let folder = if data_dir.as_os_str().is_empty() {
        TempDir::new()
    } else {
        TempDir::new_in(data_dir)
    };
    folder.expect("a temporary folder")
}

/// Polls the condition `is_so` until it is true.
///
/// # Panics
/// If the condition is still false after 100 seconds. The message names `what`.
pub fn wait_for(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < TIMEOUT, "waited too long for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns the first of `count` consecutive free ports. Recently returned ports are skipped, because
/// they appear free until their nodes start.
fn free_ports(count: u16) -> u16 {
    static GIVEN: Mutex<Vec<u16>> = Mutex::new(Vec::new());
    let mut given = GIVEN.lock().expect("choosing does not panic");
    for _ in 0..1000 {
        let first = listen(0).and_then(|listener| listener.local_addr());
        let first = first.expect("the loopback has free ports").port();
        if first > u16::MAX - count {
            continue;
        }
        let all: Vec<_> = (first..first + count).map(listen).collect();
        let is_new = |port: &u16| !(first..first + count).contains(port);
        if all.iter().all(Result::is_ok) && given.iter().rev().take(256).all(is_new) {
            given.extend(first..first + count);
            return first;
        }
    }
    panic!("no {count} neighbouring ports are free");
}

fn listen(port: u16) -> io::Result<TcpListener> {
    TcpListener::bind(("127.0.0.1", port))
}
