//! Tests `quorate demo` as a user drives it, and with it the API's payments between regions.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::http::client::{Http, JSON, column};
use crate::http::{flagged, transfer};
use crate::interrupted::processes_of;
use crate::processes::{output_of, quorate, signal, until};

/// Takes the lock for the demo's default ports, which the README names, so that only one test uses them at a time.
/// Tests may be separate processes, so they lock a file that all of them know.
pub(crate) fn usual_ports() -> File {
    let file = File::open(env!("CARGO_BIN_EXE_quorate")).expect("it was built");
    file.lock().expect("a file can be locked");
    file
}

struct Demo {
    process: Child,
    output: BufReader<ChildStdout>,
    welcome: Vec<String>,
    base: TempDir,
}

impl Demo {
    fn start(more: &[&str]) -> Self {
        let base = tempfile::tempdir().expect("a temporary folder");
        let mut command = quorate(&["demo", "--data-dir"]);
        // A setting for the user's real nodes must not reach those of the demo.
        command
            .arg(base.path())
            .args(more)
            .env("QUORATE_TLS", "/nowhere");
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = process.expect("the binary runs");
        let mut demo = Self {
            output: BufReader::new(process.stdout.take().expect("it is piped")),
            process,
            welcome: Vec::new(),
            base,
        };
        while !demo
            .welcome
            .last()
            .is_some_and(|line| line.starts_with("Type "))
        {
            let line = demo.line();
            demo.welcome.push(line);
        }
        demo
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(
            self.output.read_line(&mut line).expect("it is text") > 0,
            "it has ended"
        );
        line.trim().to_owned()
    }

    /// Types a command, and then requests the state until a line satisfies `is_wanted`.
    fn enter(&mut self, mut command: &str, mut is_wanted: impl FnMut(&str) -> bool) {
        until(command, || {
            let input = self.process.stdin.as_mut().expect("it is piped");
            writeln!(input, "{}", std::mem::replace(&mut command, "status")).expect("it runs");
            is_wanted(&self.line())
        });
    }

    /// Returns the address in a column of a node's line: 1 is the console, and 2 the API.
    fn address(&self, node: &str, column: usize) -> SocketAddr {
        let mut rows = self
            .welcome
            .iter()
            .map(|line| Vec::from_iter(line.split_whitespace()));
        let row = rows.find(|row| row.first() == Some(&node)).expect(node);
        let address = row[column]
            .trim_start_matches("http://")
            .trim_end_matches('/');
        address.parse().expect("an address")
    }

    /// Carries out the three commands that the demo's welcome text suggests, and returns the transfers that the first
    /// command sends.
    fn try_commands(&self) -> Value {
        let commands = self
            .welcome
            .iter()
            .filter(|line| line.starts_with("curl ") || line.starts_with("quorate "));
        let [pay, look, statement] = Vec::from_iter(commands)[..] else {
            panic!("{:?}", self.welcome);
        };
        let target = |curl: &str| {
            let url = curl
                .split(' ')
                .nth(1)
                .and_then(|url| url.strip_prefix("http://"));
            let (address, path) = url.and_then(|url| url.split_once('/')).expect("a URL");
            (
                Http::to(address.parse().expect("an address")),
                format!("/{path}"),
            )
        };
        let transfers: Value = pay
            .split('\'')
            .nth(3)
            .expect("a body")
            .parse()
            .expect("JSON");
        let ((mut payer, path), (mut payee, account)) = (target(pay), target(look));
        assert!(
            payer
                .write(&path, &transfers)
                .iter()
                .all(|status| status == "created")
        );
        until("the payee has the money", || {
            payee.get(&account)["credits_posted"] == "102500"
        });
        let output = output_of(&mut quorate(&Vec::from_iter(statement.split(' ').skip(1))));
        assert_contains!(String::from_utf8_lossy(&output.stdout), "97500");
        transfers
    }

    fn interrupt(mut self) {
        signal(self.process.id(), "-INT");
        assert!(self.process.wait().expect("it ends").success());
        let base: &Path = self.base.path();
        assert_eq!(
            processes_of(&base.display().to_string()),
            Vec::<String>::new()
        );
        assert_eq!(base.read_dir().expect("it is the test's").count(), 0);
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if matches!(self.process.try_wait(), Ok(None)) {
            signal(self.process.id(), "-TERM");
            let _ = self.process.wait();
        }
    }
}

/// Returns the number before these words in a line of the state.
fn number_before(line: &str, words: &str) -> u64 {
    let before = line
        .split_once(words)
        .and_then(|(before, _)| before.split_whitespace().last());
    before.and_then(|number| number.parse().ok()).unwrap_or(0)
}

#[test]
fn the_demo_pays_through_the_death_of_a_node_and_leaves_nothing() {
    let _ports = usual_ports();
    let mut demo = Demo::start(&[]);
    demo.try_commands();
    assert_eq!(
        Http::to(demo.address("2", 1)).request("GET /", "", "").0,
        200
    );
    demo.enter("kill 9", |line| line == "`kill 9` is no command.");
    let mut at_kill = None;
    demo.enter("kill 1", |line| {
        let payments = number_before(line, "payments");
        line.starts_with("1: down")
            && line.contains("leader")
            && payments > *at_kill.get_or_insert(payments) + 1
    });
    demo.enter("start 1", |line| {
        line.starts_with("1: up") || line.starts_with("1: leader")
    });
    assert_eq!(
        Http::to(demo.address("1", 2)).get("/v1/transfers/1")["amount"],
        "2500"
    );
    demo.interrupt();
}

#[test]
#[ignore = "slow"]
fn payments_to_a_region_that_is_cut_off_hold_up_no_local_one() {
    let _ports = usual_ports();
    let mut demo = Demo::start(&["--world"]);
    assert!(
        demo.welcome
            .iter()
            .any(|line| line.contains("model of distance"))
    );
    let sample = demo.try_commands();
    demo.enter("cut us", |line| {
        line.starts_with("us1") && line.ends_with("cut off")
    });
    let api = demo.address("de2", 2);
    let remote = |id: u64| {
        let mut chain = sample.clone();
        (chain[0]["id"], chain[1]["id"]) = (id.into(), (id + 1).into());
        chain
    };
    let mut waiting = Vec::from_iter((1..=12).map(|count| {
        let (mut http, chain) = (Http::to(api), remote(10 * count).to_string());
        http.send("POST /v1/transfers?timeout_ms=60000", JSON, &chain)
            .expect("it is open");
        http
    }));
    let mut local = Http::to(api);
    let chain = json!([
        flagged(transfer(3, 101, 102, 1, 1000), "linked"),
        transfer(4, 102, 101, 1, 1000)
    ]);
    assert_eq!(local.write("/v1/transfers", &chain), ["created"; 2]);
    let last = waiting.last().expect("there are twelve").0.get_ref();
    last.set_nonblocking(true).expect("it is open");
    assert!(
        last.peek(&mut [0]).is_err(),
        "the payments abroad were answered first"
    );
    last.set_nonblocking(false).expect("it is open");
    let (_, refused) = waiting[0].receive().expect("it is answered");
    assert!(
        column(&refused, "status").contains(&"pending_transfer_expired".to_owned()),
        "{refused}"
    );

    let mut at_join = None;
    demo.enter("join us", |line| {
        let remote = number_before(line, "remote");
        line.starts_with("us1")
            && !line.ends_with("cut off")
            && remote > *at_join.get_or_insert(remote)
    });
    demo.interrupt();
}
