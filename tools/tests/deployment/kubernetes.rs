//! Runs the start script and the settings of the Helm chart, with a process for each pod.
//!
//! The test re-executes itself in new Linux namespaces, where it has a private loopback network and a private
//! `/etc/hosts`. Each pod has one address of that network.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use engine::{Account, LedgerClient};
use serde_json::Value;

use super::chart::CHART;
use crate::processes::{KillOnDrop, outcome, quorate, results_of, transfers, until};

const DOMAIN: &str = "quorate.shop.svc.cluster.local.";
/// The environment variable that passes the test's folder to the process inside the namespaces.
const INSIDE: &str = "KUBERNETES_TEST_FOLDER";

#[test]
fn the_chart_grows_to_four_pods_and_everybody_follows_them_to_new_addresses() {
    if let Some(base) = std::env::var_os(INSIDE) {
        return Pods { base: base.into() }.grow_and_move();
    }
    if Command::new("helm").arg("version").output().is_err() {
        return crate::skipping::skip("helm", "the chart cannot be rendered");
    }
    let base = tempfile::tempdir().expect("a temporary folder");
    fs::write(base.path().join("hosts"), "").expect("a file");
    fs::write(base.path().join("nsswitch"), "hosts: files\n").expect("a file");
    let isolated = |program: &Path| {
        let script = "ip link set lo up && mount --bind hosts /etc/hosts &&
            mount --bind nsswitch /etc/nsswitch.conf && exec \"$0\" \"$@\"";
        let mut command = Command::new("unshare");
        command.args([
            "--user",
            "--map-root-user",
            "--mount",
            "--net",
            "--pid",
            "--kill-child",
            "--mount-proc",
        ]);
        command.args(["sh", "-c", script]).arg(program);
        command.current_dir(base.path()).env(INSIDE, base.path());
        command
    };
    if !isolated(Path::new("true"))
        .status()
        .is_ok_and(|status| status.success())
    {
        return crate::skipping::skip("namespaces", "this process may create none");
    }
    let (program, thread) = (
        std::env::current_exe().expect("a path"),
        std::thread::current(),
    );
    let (code, printed) =
        outcome(isolated(&program).args(["--exact", thread.name().expect("a test")]));
    assert!(code == Some(0) && printed.contains("1 passed"), "{printed}");
}

/// Returns the block of text that follows the line with `start` in the chart, as it is rendered for this pod.
fn block(pod: usize, start: &str) -> String {
    let (code, rendered) = outcome(Command::new("helm").args([
        "template",
        "quorate",
        CHART,
        "--namespace=shop",
        "--set=cluster=7,tigerbeetle=true,settings.trust_network=true",
        if pod < 3 {
            "--set=replicas=3"
        } else {
            "--set=replicas=4,founding=false"
        },
    ]));
    assert_eq!(code, Some(0), "{rendered}");
    let mut lines = rendered
        .lines()
        .skip_while(|line| line.trim() != start)
        .skip(1)
        .peekable();
    let depth = lines
        .peek()
        .and_then(|line| line.find(|letter| letter != ' '));
    let indent = " ".repeat(depth.expect("a block"));
    Vec::from_iter(lines.map_while(|line| line.strip_prefix(&indent))).join("\n")
}

/// Starts a command that goes on running, and returns it with the JSON lines that it prints.
fn follow(arguments: &[&str]) -> (KillOnDrop, impl Iterator<Item = Value> + use<>) {
    let mut child = quorate(arguments)
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    (
        KillOnDrop(child),
        lines.map(|line| serde_json::from_str(&line.expect("text")).expect("JSON")),
    )
}

struct Pods {
    base: PathBuf,
}

impl Pods {
    /// Maps each pod's host name to an address, whose last number is the pod's entry in `hosts`.
    fn name(&self, hosts: [u8; 4]) {
        let lines = (0..)
            .zip(hosts)
            .map(|(pod, host)| format!("127.0.1.{host} quorate-{pod}.{DOMAIN}\n"));
        fs::write(self.base.join("hosts"), String::from_iter(lines)).expect("a file");
    }

    /// Rewrites the founding nodes' folders to use the pods' short host names, which do not resolve in this test.
    fn shorten_names(&self) {
        for pod in 0..3 {
            let path = self.base.join(format!("quorate-{pod}/node/addresses.toml"));
            let text = fs::read_to_string(&path).expect("a file");
            assert!(text.contains(DOMAIN), "{text}");
            fs::write(path, text.replace(DOMAIN, "quorate")).expect("a file");
        }
    }

    fn settings(&self, pod: usize) -> PathBuf {
        self.base.join(format!("quorate-{pod}.toml"))
    }

    fn start(&self, pod: usize, host: u8) -> KillOnDrop {
        let volume = self
            .base
            .join(format!("quorate-{pod}"))
            .display()
            .to_string();
        fs::create_dir_all(&volume).expect("a folder");
        let in_pod = |text: String| {
            let (address, token) = (format!("127.0.1.{host}"), self.base.display().to_string());
            let text = text
                .replace("/var/lib/quorate", &volume)
                .replace("/run/quorate/admin", &token);
            let text = text.replace("quorate format", "quorate format --segment 4MiB");
            text.replace("[::]", &address).replace("0.0.0.0", &address)
        };
        fs::write(self.settings(pod), in_pod(block(pod, "node.toml: |"))).expect("a file");
        let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("");
        let mut shell = Command::new("bash");
        shell
            .args(["-ec", &in_pod(block(pod, "start.sh: |"))])
            .env_clear();
        shell.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
        shell
            .env("HOSTNAME", format!("quorate-{pod}"))
            .env("QUORATE_CONFIG", self.settings(pod));
        shell.envs([
            ("QUORATE_LOG", "warn"),
            ("QUORATE_RESERVE_TRANSFERS", "0"),
            ("QUORATE_AWAKE_US", "0"),
        ]);
        KillOnDrop(shell.stdin(Stdio::null()).spawn().expect("bash is there"))
    }

    /// Runs a command as `kubectl exec` would in a pod, where the settings file is the default one.
    fn exec(&self, pod: usize, arguments: &[&str]) -> (Option<i32>, String) {
        outcome(quorate(arguments).env("QUORATE_CONFIG", self.settings(pod)))
    }

    /// Checks that commands need only the fourth pod's settings file, even after that pod is stopped.
    fn check_settings_file(&self, pods: &mut Vec<KillOnDrop>) {
        for command in [
            &["cluster", "limits"][..],
            &["debug", "log"],
            &["payments", "transactions"],
            &["account", "balance", "1"],
            &["cluster", "members"],
        ] {
            let (code, printed) = outcome(quorate(command).arg("--config").arg(self.settings(3)));
            assert_eq!(code, Some(0), "{command:?}: {printed}");
        }
        pods.truncate(3);
        until("the others report on a pod that is down", || {
            self.exec(3, &["status"]).1.starts_with("degraded")
        });
    }

    fn grow_and_move(&self) {
        fs::write(self.base.join("token"), "sixteen-letters-or-more").expect("a file");
        self.name([1, 2, 3, 4]);
        let mut pods = vec![self.start(0, 1), self.start(1, 2), self.start(2, 3)];
        until("three are healthy", || {
            self.exec(0, &["status"]).0 == Some(0)
        });
        let one = &*format!("--addresses=quorate-2.{DOMAIN}:4000");
        let (_watch, mut reports) = follow(&["status", one, "--watch=200ms", "--output=json"]);
        let (_feed, mut changes) = follow(&["changes", one, "--follow", "--timeout=2m"]);
        let addresses = [format!("quorate-1.{DOMAIN}:3000").parse().expect("a name")];
        let clients = [
            LedgerClient::connect(7, &[([127, 0, 1, 3], 4000).into()]),
            LedgerClient::connect_to_gateways_by_name(7, &addresses, None),
        ];
        let clients = clients.map(|client| client.expect("the cluster answers"));
        let accounts = clients[0].create_accounts(&[1, 2].map(|id| Account::new(id, 1, 1)));
        results_of(accounts);
        let mut pay = |first: u128| {
            for (id, client) in (first..).zip(&clients) {
                results_of(client.create_transfers(&transfers(id, 1)));
                assert!(changes.next().is_some(), "the feed goes on");
            }
        };
        pay(1);

        pods.push(self.start(3, 4));
        let fourth = format!("--add=4=quorate-3.{DOMAIN}:4000");
        let (code, printed) = self.exec(0, &["cluster", "members", &fourth, "--timeout=2m"]);
        assert_eq!(code, Some(0), "{printed}");
        let has_four =
            |report: &Value| report["verdict"] == "healthy" && report["nodes"][3].is_object();
        assert!(reports.by_ref().take(600).any(|report| has_four(&report)));
        self.check_settings_file(&mut pods);

        // Every pod moves, and two of them exchange their addresses.
        drop(pods);
        assert!(
            reports
                .by_ref()
                .take(600)
                .any(|report| report["error"]["code"] == "E4002")
        );
        self.shorten_names();
        let hosts = [2, 1, 13, 14];
        self.name(hosts);
        let _pods: Vec<KillOnDrop> = (0..)
            .zip(hosts)
            .map(|(pod, host)| self.start(pod, host))
            .collect();
        pay(3);
        assert!(reports.take(600).any(|report| has_four(&report)));
    }
}
