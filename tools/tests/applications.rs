//! Tests that the command line and the admin port serve a cluster that runs an application other than the ledger.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use admin::embedded::AdminPort;
use admin::service::Profile;
use engine::node::application::ApplicationCounters;
use engine::node::{
    Admission, Application, Command, EngineError, GroupId, Io, Layout, Node, NodeBuilder, Refusal,
    RestoreError, StateMachine, Supervisor, SupervisorBuilder, Workload,
};

use crate::ports::{free_address, free_nodes};
use crate::processes::{CLUSTER, TIMEOUT, eventually};
use crate::shell::Shell;

const COUNT: u8 = 1;
const SHOW: u8 = 2;

/// The number of commands that one node has applied.
#[derive(Debug, Default)]
struct Applied(AtomicU64);

impl ApplicationCounters for Applied {
    fn read(&self) -> Vec<(&'static str, u64)> {
        vec![("applied", self.0.load(Ordering::Relaxed))]
    }
}

struct Tally(u64, Arc<Applied>);

impl StateMachine for Tally {
    fn name() -> &'static str {
        "tally"
    }

    fn admit(&self, operation: u8, _: &[u8]) -> Result<Admission, Refusal> {
        match operation {
            COUNT => Ok(Admission::Write),
            SHOW => Ok(Admission::Read),
            _ => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, _: Command<'_>, _: &mut Vec<u8>) {
        self.0 += 1;
        self.1.0.fetch_add(1, Ordering::Relaxed);
    }

    fn query(&self, _: u8, _: &[u8], reply: &mut Vec<u8>) {
        reply.extend(self.0.to_le_bytes());
    }

    fn digest(&self) -> u128 {
        self.0.into()
    }
}

struct Tallies(Arc<Applied>);

impl Workload for Tallies {
    fn start_node(&mut self, builder: NodeBuilder) -> Result<Node, EngineError> {
        let applied = Arc::clone(&self.0);
        builder.start(move |_, _| Tally(0, Arc::clone(&applied)))
    }
}

fn builder(folder: PathBuf, applied: &Arc<Applied>) -> SupervisorBuilder {
    let application = Application {
        operation_name: |number| match number {
            COUNT => Some("count one".to_owned()),
            SHOW => Some("show".to_owned()),
            _ => None,
        },
        counters: Some(Arc::<Applied>::clone(applied)),
        ..Application::default()
    };
    Supervisor::builder(folder, application).configure(|options| {
        (options.io, options.awake_us, options.election_timeout_ms) = (Io::Threads, 0, 300);
    })
}

fn get(address: SocketAddr, path: &str) -> String {
    let (mut stream, mut page) = (
        TcpStream::connect(address).expect("it listens"),
        String::new(),
    );
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it reads");
    stream.read_to_string(&mut page).expect("it answers");
    page
}

/// A cluster of one node, whose counter application has counted to three.
struct Running {
    node: Supervisor,
    port: AdminPort,
    shell: Shell,
    _folder: tempfile::TempDir,
}

impl Running {
    fn start() -> Self {
        let (folder, applied) = (tempfile::tempdir().expect("a folder"), Arc::default());
        let mut layout = Layout::new(CLUSTER, free_nodes(1, 1), 1, 1);
        layout.segment_bytes = 4 << 20;
        let flags = format!(
            "--cluster {CLUSTER} --addresses {}",
            layout.nodes[0].address
        );
        let builder = builder(folder.path().join("node-1"), &applied).format_if_new(layout, 1);
        let any_port = (Ipv4Addr::LOCALHOST, 0).into();
        let (builder, port) =
            AdminPort::serve(builder, any_port, Profile::default()).expect("a port");
        let node = builder.start(|_, _| Tallies(applied)).expect("it starts");
        let mut client = node.client();
        client.set_patience(TIMEOUT);
        for _ in 0..3 {
            client
                .request(GroupId(0), COUNT, Vec::new())
                .expect("it is applied");
        }
        Self {
            node,
            port,
            shell: Shell::new(folder.path()).with(&flags),
            _folder: folder,
        }
    }

    fn show(&self) {
        let mut client = self.node.client();
        client.set_patience(TIMEOUT);
        let count = client.request(GroupId(0), SHOW, Vec::new());
        assert_eq!(count.expect("it is answered")[..], 3_u64.to_le_bytes());
    }

    /// Requests a path of the admin port until the response contains `part`.
    #[track_caller]
    fn await_page(&self, path: &str, part: &str) {
        eventually(|| {
            let page = get(self.port.address(), path);
            page.contains(part).then_some(()).ok_or(page)
        });
    }
}

#[test]
fn the_admin_port_shows_an_application_and_is_free_once_it_is_dropped() {
    let running = Running::start();
    running.show();
    running.await_page("/ready", "200 OK");
    running.await_page("/", "Counters of tally");
    running.await_page(
        "/metrics",
        r#"quorate_application_total{application="tally",counter="applied"} 3"#,
    );
    running.await_page("/histograms", "operation=show");
    running.await_page("/bank", "404 Not Found");
    eventually(|| {
        running.show();
        let page = get(running.port.address(), "/latency");
        page.contains("<td>show</td>").then_some(()).ok_or(page)
    });
    let address = running.port.address();
    drop(running);
    TcpListener::bind(address).expect("the port is free");
}

#[test]
fn an_admin_port_beyond_the_loopback_needs_a_token() {
    let everywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let builder = builder(PathBuf::new(), &Arc::default());
    let refusal =
        AdminPort::serve(builder, everywhere, Profile::default()).expect_err("it has none");
    assert_eq!(refusal.kind(), ErrorKind::InvalidInput);
}

#[test]
fn the_commands_for_operators_work_and_those_for_the_ledger_say_that_there_is_none() {
    let running = Running::start();
    let shell = &running.shell;
    shell.await_health();
    let status = eventually(|| match shell.text("status") {
        status if status.contains("counters: applied 3") => Ok(status),
        status => Err(status),
    });
    assert_contains!(status, "runs      tally");

    eventually(|| {
        running.show();
        let busiest = shell.text("debug busiest");
        assert!(!busiest.contains("accounts"), "{busiest}");
        busiest.contains("show").then_some(()).ok_or(busiest)
    });
    assert_contains!(shell.text("debug log"), "command");
    shell.text("debug histograms --interval 100ms --duration 100ms --out all.hlog");
    shell.text("debug bundle --out bundle.json");
    let bundle = fs::read_to_string(shell.base.join("bundle.json")).expect("it is written");
    assert_contains!(bundle, "tally");

    for line in ["account balance 1", "changes"] {
        shell.refused(line, &["E4046", "the application tally"]);
    }
}

#[test]
fn a_member_joins_an_application_by_the_commands_of_the_ledger() {
    let running = Running::start();
    let (shell, first) = (&running.shell, running.node.layout().nodes[0].address);
    let address = free_address(1);
    shell.await_health();
    shell.with("").text(&format!(
        "format --cluster {CLUSTER} --join {first} --address {address} --node 2 --data-dir node-2"
    ));
    let applied = Arc::default();
    let second = builder(shell.base.join("node-2"), &applied).start(|_, _| Tallies(applied));
    let _second = second.expect("it starts");
    shell.text(&format!("cluster members --add 2={address} --timeout 60s"));
    shell.status_when(|status| {
        status["nodes"][1]["beside"]["application"]["counters"]["applied"] == 3
    });
}

/// A state machine that has snapshots, but no state.
struct Blank;

impl StateMachine for Blank {
    fn name() -> &'static str {
        "blank"
    }

    fn admit(&self, _: u8, _: &[u8]) -> Result<Admission, Refusal> {
        Err(Refusal::UnknownOperation)
    }

    fn apply(&mut self, _: Command<'_>, _: &mut Vec<u8>) {}

    fn query(&self, _: u8, _: &[u8], _: &mut Vec<u8>) {}

    fn digest(&self) -> u128 {
        0
    }

    fn begin_snapshot(&mut self) -> bool {
        true
    }

    fn next_snapshot_piece(&mut self, _: usize, _: &mut Vec<u8>) -> bool {
        true
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        Ok(())
    }
}

impl Workload for Blank {
    fn start_node(&mut self, builder: NodeBuilder) -> Result<Node, EngineError> {
        builder.start(|_, _| Self)
    }
}

#[test]
fn the_backup_of_an_application_is_listed_but_not_restored() {
    let folder = tempfile::tempdir().unwrap();
    let mut layout = Layout::new(CLUSTER, free_nodes(1, 1), 1, 1);
    layout.segment_bytes = 4 << 20;
    let builder = builder(folder.path().join("node-1"), &Arc::default()).format_if_new(layout, 1);
    let builder = builder.cold(format!("file://{}", folder.path().join("store").display()));
    let _node = builder.start(|_, _| Blank).unwrap();
    let (shell, maker) = (
        Shell::new(folder.path()),
        "made by the application \"blank\"",
    );
    eventually(|| {
        let (_, listed) = shell.run("backup ls --cold @store");
        listed.contains(maker).then_some(()).ok_or(listed)
    });

    let restore = format!(
        "backup restore --store @store --data-dir new --cluster {} --node 1 --nodes 1={}",
        CLUSTER + 1,
        free_address(1)
    );
    shell.refused(&restore, &["E6212", maker, "Host::restore"]);
    assert!(!folder.path().join("new").exists());
}
