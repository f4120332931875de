//! The processes and files of the test: the local region with three nodes, and another region with
//! one.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bench::testbed::{MapEntry, Regions, map_text};
use engine::client::discovery::Discovery;
use engine::clock::SystemClock;
use engine::tls::Tls;
use engine::{Client, LedgerClient};
use serde_json::Value;

use crate::caller::Caller;
use crate::cluster;
use crate::cluster::caller_at;
use crate::ports::free_address;
use crate::processes::{CLUSTER, MINIATURE, TIMEOUT, outcome, quorate, signal};
use crate::shell::Shell;

/// The holders of certificates.
pub(super) const SHOP: &str = "client-shop";
pub(super) const TELLER: &str = "client-teller";
pub(super) const WALLET: &str = "client-wallet";
pub(super) const AUDITOR: &str = "auditor-books";
pub(super) const OPERATOR: &str = "operator-admin";

/// The cluster number of the other region. The next constant is the account there that the local region may debit.
pub(super) const REMOTE: u64 = 1;
pub(super) const SETTLEMENT_REMOTE: u128 = 100_001;
/// The other region's suspense account. It is debited for a payment that the local region has lost in a restore.
pub(super) const SUSPENSE_REMOTE: u128 = 100_003;

pub(super) const SITES: [&str; 3] = ["Chennai", "Pune", "Hyderabad"];
pub(super) const KEYS: &str = "--keys file:home.keys";

/// The number of rows in a chapter (a file of transfers). It is small, because all rows are read after every procedure.
pub(super) const CHAPTER_ROWS: u128 = 256;

pub(super) struct Node {
    pub(super) id: u32,
    pub(super) process: Option<cluster::Node>,
    pub(super) folder: String,
    pub(super) site: &'static str,
    pub(super) listen: SocketAddr,
    pub(super) http: SocketAddr,
    gateway: SocketAddr,
    peering: SocketAddr,
}

/// The most cores that a node gets, each of which needs a port.
pub(super) const CORES_MAX: u16 = 3;

impl Node {
    pub(super) fn new(id: u32, folder: String, site: &'static str) -> Self {
        let [listen, http, gateway, peering] = [CORES_MAX, 1, 1, 1].map(free_address);
        Self {
            id,
            process: None,
            folder,
            site,
            listen,
            http,
            gateway,
            peering,
        }
    }

    /// Returns the name in the node's certificate.
    pub(super) fn host(&self) -> String {
        format!("node-{}.bank.example", self.id)
    }

    /// Registers a new session of TigerBeetle's protocol.
    pub(super) fn caller(&self, cluster: u64) -> Caller {
        caller_at(self.gateway, cluster, SystemClock.wall().into())
    }

    /// Stops the process with SIGTERM.
    pub(super) fn stop(&mut self) {
        let mut node = self.process.take().expect("it runs");
        signal(node.process.child.id(), "-TERM");
        assert!(node.process.child.wait().expect("it is ours").success());
    }
}

pub(super) struct Deployment {
    /// The nodes and the present cluster number of the local region.
    pub(super) nodes: Vec<Node>,
    pub(super) cluster: u64,
    pub(super) remote: Node,
    /// The older binary that the nodes run, or `None` for this version.
    pub(super) older: Option<PathBuf>,
    pub(super) store: String,
    pub(super) previous_store: Option<String>,
    /// The address of a bucket with object lock, and its options.
    bucket: Option<(String, String)>,
    stores: u32,
    /// The lines at the top of the map of regions.
    pub(super) map_settings: String,
    base: Regions,
}

impl Deployment {
    pub(super) fn found(older: Option<PathBuf>, seed: u64) -> Self {
        let files = Regions::new(
            quorate(&[]),
            &["home", "abroad"],
            Some(&std::env::temp_dir()),
        );
        let local = (1..).zip(SITES);
        let local = local.map(|(id, site)| Node::new(id, format!("node-{id}"), site));
        let mut this = Self {
            nodes: local.collect(),
            cluster: CLUSTER,
            remote: Node::new(1, "abroad".to_owned(), "Virginia"),
            older,
            store: String::new(),
            previous_store: None,
            bucket: bucket(seed),
            stores: 0,
            map_settings: "patience = '1h'".to_owned(),
            base: files.expect("the certificates of the regions"),
        };
        this.store = this.new_store(true);
        this.run("keys new home.keys");
        this.certify();
        this.write_map();
        let local = format!("--cluster {CLUSTER} --groups 2 --nodes {}", this.listed());
        let remote = format!("--cluster {REMOTE} --nodes 1={}", this.remote.listen);
        let all = this.nodes.iter().map(|node| (node, &local));
        for (node, flags) in all.chain([(&this.remote, &remote)]) {
            let line = format!("format --segment 4MiB --node {} {flags}", node.id);
            let mut format = this.program();
            format
                .args(line.split(' '))
                .args(["--data-dir", &node.folder]);
            let (code, printed) = outcome(&mut format);
            assert_eq!(code, Some(0), "{printed}");
        }
        this.start_remote();
        this.start_all();
        this.await_health();
        this
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.base.folder().join(name)
    }

    /// Returns a shell for commands that need no node.
    pub(super) fn local(&self) -> Shell {
        Shell {
            // The data residency rule lets an export or a standby run only at one of the listed sites.
            variables: &[("QUORATE_LOG", "warn"), ("QUORATE_LOCATION", SITES[0])],
            ..Shell::new(self.base.folder()).with_chapter_rows(CHAPTER_ROWS)
        }
    }

    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        self.local().text(line)
    }

    /// Returns a shell for commands to the local region, with the certificate of a holder.
    pub(super) fn shell(&self, holder: &str) -> Shell {
        let addresses = Vec::from_iter(self.nodes.iter().map(|node| node.listen.to_string()));
        let flags = format!(
            "--cluster {} --addresses {} --tls {}/{holder}",
            self.cluster,
            addresses.join(","),
            self.certificates()
        );
        Shell {
            flags,
            ..self.local()
        }
    }

    pub(super) fn remote_shell(&self) -> Shell {
        Shell {
            flags: format!("--cluster {REMOTE} --addresses {}", self.remote.listen),
            ..self.local()
        }
    }

    fn discover(&self, holder: &str) -> Discovery {
        let tls = Tls::open(&self.path(&self.certificates()).join(holder)).expect("it was issued");
        let addresses = Vec::from_iter(self.nodes.iter().map(|node| node.listen.into()));
        Discovery::new(self.cluster, &addresses, Some(tls), TIMEOUT).expect("a node answers")
    }

    pub(super) fn ledger_client(&self, holder: &str) -> LedgerClient {
        LedgerClient::discovered(self.discover(holder)).expect("its thread starts")
    }

    pub(super) fn client(&self, holder: &str) -> Client {
        let mut client = Client::discovered(self.discover(holder), SystemClock.wall().into());
        client.set_patience(TIMEOUT);
        client
    }

    /// Returns the folder with the certificates for the present cluster number.
    pub(super) fn certificates(&self) -> String {
        format!("tls-{}", self.cluster)
    }

    pub(super) fn certify(&self) {
        let (cluster, out) = (self.cluster, self.certificates());
        self.run(&format!(
            "cert new --domain bank.example --cluster {cluster} --node-count 3 --out {out}"
        ));
        for holder in [SHOP, TELLER, WALLET, AUDITOR] {
            self.run(&format!(
                "cert add {} --out {out}",
                holder.replace('-', " ")
            ));
        }
    }

    /// Returns the local region's nodes as `--nodes` takes them.
    pub(super) fn listed(&self) -> String {
        let nodes = (1..).zip(&self.nodes);
        Vec::from_iter(nodes.map(|(id, node)| format!("{id}={}", node.listen))).join(",")
    }

    pub(super) fn write_map(&self) {
        let mut local = MapEntry {
            name: "home".to_owned(),
            cluster: self.cluster,
            groups: 2,
            peering: self.nodes.iter().map(|node| node.peering).collect(),
            succeeds: (CLUSTER..self.cluster).collect(),
            ..MapEntry::default()
        };
        let mut remote = MapEntry {
            name: "abroad".to_owned(),
            cluster: REMOTE,
            peering: vec![self.remote.peering],
            accounts_of: vec![("home".to_owned(), vec![SETTLEMENT_REMOTE])],
            ..MapEntry::default()
        };
        remote.suspense.push(SUSPENSE_REMOTE);
        local.ledgers.push(1..=999);
        remote.ledgers.push(1000..=1999);
        let map = map_text(&self.map_settings, &[local, remote]);
        self.base
            .write_map("map.toml", &map)
            .expect("it is writable");
    }

    /// Returns the addresses below which all stores lie.
    pub(super) fn store_roots(&self) -> Vec<String> {
        let folder = format!("file://{}", self.path("stores").display());
        let bucket = self.bucket.iter();
        let bucket = bucket.map(|(address, options)| format!("{address}?{options}"));
        bucket.chain([folder]).collect()
    }

    /// Returns the address of a new, unused store. The store is a bucket with object lock if one is wanted and
    /// available, and otherwise a folder.
    pub(super) fn new_store(&mut self, wants_bucket: bool) -> String {
        self.stores += 1;
        match self.bucket.as_ref().filter(|_| wants_bucket) {
            Some((address, options)) => format!("{address}/{}?{options}", self.stores),
            None => format!("file://{}/{}", self.path("stores").display(), self.stores),
        }
    }

    /// Returns a command that runs the nodes' program.
    fn program(&self) -> Command {
        let mut command = self
            .older
            .as_ref()
            .map_or_else(|| quorate(&[]), Command::new);
        command.env(MINIATURE, CHAPTER_ROWS.to_string());
        command.current_dir(self.base.folder());
        command
    }

    fn spawn(&self, node: &Node, flags: &str) -> cluster::Node {
        cluster::Node::start_as(self.program(), Path::new(&node.folder), flags)
    }

    /// Returns the flags that the nodes of both regions have in common.
    fn start_line(&self, node: &Node, region: &str) -> String {
        let (gateway, peering) = (node.gateway, node.peering);
        format!(
            "--reserve-transfers 0 --snapshot-after 2MiB --log-keep 1MiB --tigerbeetle {gateway} \
             --map map.toml --region-tls tls/region-{region} --peering {peering}"
        )
    }

    pub(super) fn start_remote(&mut self) {
        self.remote.process = None;
        let line = self.start_line(&self.remote, "abroad");
        self.remote.process = Some(self.spawn(&self.remote, &line));
    }

    /// Starts a node of the local region with further flags. If it runs, it is killed first.
    pub(super) fn start(&mut self, at: usize, more: &str) {
        self.nodes[at].process = None;
        let (node, store) = (&self.nodes[at], &self.store);
        let mut line = self.start_line(node, "home");
        let has_lock = std::env::var_os("QUORATE_MATRIX_WITHOUT_LOCK").is_none();
        let retention = if store.starts_with("s3:") && has_lock {
            "lock:1"
        } else {
            // This store has no object lock, so make the node forget that its earlier bucket had one.
            let _ = std::fs::remove_file(self.path(&node.folder).join("cold-lock-used"));
            "expire:1"
        };
        line += &format!(" --cold {store} --cold-retention {retention} {more}");
        line += &format!(" {KEYS} --tls {}/node-{}", self.certificates(), node.id);
        let (http, site) = (node.http, node.site);
        line += &format!(" --http {http} --location {site} --cold-disk 1 --cold-every 500ms");
        if let Some(previous) = &self.previous_store {
            line += &format!(" --cold-previous {previous}");
        }
        self.nodes[at].process = Some(self.spawn(node, &line));
    }

    pub(super) fn kill_all(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.process = None);
    }

    pub(super) fn start_all(&mut self) {
        self.kill_all();
        (0..self.nodes.len()).for_each(|at| self.start(at, ""));
    }

    /// Waits until `quorate status --until` returns for a state.
    #[track_caller]
    pub(super) fn await_state(&self, state: &str) {
        let shell = self.shell(OPERATOR);
        let line = format!("status --until {state}");
        let mut waiting = shell.spawn(&line);
        let deadline = SystemClock.now().plus(TIMEOUT.as_nanos() as u64);
        while waiting.0.try_wait().expect("it is ours").is_none() {
            let troubles = || shell.document("status")["troubles"].take();
            assert!(SystemClock.now() < deadline, "{line}: {:#}", troubles());
            std::thread::park_timeout(Duration::from_millis(20));
        }
        assert!(waiting.0.wait().expect("it is ours").success(), "{line}");
    }

    #[track_caller]
    pub(super) fn await_health(&self) {
        self.await_state("healthy");
    }

    #[track_caller]
    pub(super) fn await_trouble(&self, what: &str) {
        let has = |_, status: &Value| status["troubles"].to_string().contains(what);
        self.shell(OPERATOR).until("status", has);
    }
}

/// Returns a fresh prefix in the first bucket of `QUORATE_MATRIX_BUCKET`, and the bucket's options.
///
/// The test servers' bucket is unsuitable, because the S3 mock moto needs over 20 GB for the ranged reads of old
/// history.
fn bucket(seed: u64) -> Option<(String, String)> {
    let buckets = std::env::var("QUORATE_MATRIX_BUCKET").unwrap_or_default();
    let Some(bucket) = buckets.split_whitespace().next() else {
        crate::skipping::skip(
            "QUORATE_MATRIX_BUCKET",
            "a folder stands for the locked bucket",
        );
        return None;
    };
    let (address, options) = bucket.split_once('?').unwrap_or((bucket, ""));
    let address = format!("{address}/matrix-{}-{seed}", std::process::id());
    Some((address, options.to_owned()))
}
