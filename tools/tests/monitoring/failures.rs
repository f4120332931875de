//! Tests that the console's first page shows the cause and the remedy for killed nodes, a full disk
//! and a stuck core.

use std::io::{self, BufRead, BufReader};
use std::os::unix::net::UnixDatagram;

use super::*;
use crate::processes::{create_accounts, signal};

#[test]
fn killed_nodes_are_named_and_the_last_one_is_live_but_not_ready() {
    let cluster = Cluster::of(3).groups(2).formatted();
    let first = Node::start(&cluster, 1, "");
    first.shows("/ready", &["503", "only 1 of 3"]);
    let [second, third] = [2, 3].map(|id| Node::start(&cluster, id, "location = '<Oslo>'"));
    let (code, printed) = cluster.remote().run("status --watch 200ms --until healthy");
    assert_eq!(code, Some(0), "{printed}");
    assert_contains!(printed, "<Oslo>: 0 transfers/s", "s to node 3");
    first.shows(
        "/",
        &["<h1>Healthy", "&lt;Oslo&gt;", "go on if 1 node should fail"],
    );

    drop(third);
    let named = format!("node 3 ({})", cluster.address(2));
    first.shows(
        "/",
        &[
            "<h1>Degraded",
            "One more failure",
            &named,
            "systemctl restart",
        ],
    );
    first.shows("/ready", &["200 OK"]);
    drop(second);
    first.shows("/ready", &["503", "only 1 of 3"]);
    first.shows("/live", &["200 OK"]);
    first.shows(
        "/",
        &[
            "<h1>Unavailable",
            "no answer from node 2",
            &named,
            "systemctl restart",
        ],
    );
    assert_eq!(first.metric("quorate_failures_tolerated"), -1.0);
    let (code, printed) = cluster.remote().run("status");
    assert!(
        code == Some(3) && printed.starts_with("unavailable: "),
        "{printed}"
    );
    until_has(
        &[r#""level":"warn","event":"peer.lost","node":1,"core":0,"peer":2,"#],
        || first.log(),
    );

    // `status --watch` keeps running when no node is left, and exits when its output is closed.
    drop(first);
    let mut watch = cluster
        .remote()
        .command("status --watch=10ms --output=json")
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let lines = BufReader::new(watch.stdout.take().expect("piped"))
        .lines()
        .take(2);
    let documents: Vec<Value> = lines
        .map(|line| serde_json::from_str(&line.expect("text")).expect("JSON"))
        .collect();
    assert_eq!(documents[1]["error"]["code"], "E4002");
    assert_eq!(watch.wait().expect("it ends").code(), Some(3));
}

#[test]
fn nodes_with_certificates_learn_of_each_other() {
    let cluster = Cluster::of(2).formatted();
    cluster.local().text(&format!(
        "cert new --domain=bank.example --node-count=2 --cluster={CLUSTER}"
    ));
    let nodes = [1, 2].map(|id| {
        Node::start(
            &cluster,
            id,
            &format!("tls = 'tls/node-{id}'\nlocation = 'Hall {id}'"),
        )
    });
    nodes[0].shows("/", &["<h1>Healthy", "Hall 2"]);
}

#[test]
fn a_full_disk_shows_on_the_other_nodes_too_and_goes_when_there_is_space() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount"]);
        command
    };
    if !unshare()
        .arg("true")
        .status()
        .is_ok_and(|status| status.success())
    {
        return crate::skipping::skip("namespaces", "a small disk cannot be mounted");
    }
    let cluster = Cluster::of(3).formatted();
    // The first run of `format` is made to look interrupted. The second run fits on the disk only if it
    // frees the log files of the first.
    let script = format!(
        "format() {{ \"$0\" format --data-dir node-3 --cluster {CLUSTER} --node 3 --nodes {} --segment 4MiB --preallocate $1 >/dev/null; }}
         mount -t tmpfs -o size=96m tmpfs node-3 && format 80MiB && mv node-3/quorate.toml node-3/quorate.toml.formatting &&
         format 32MiB && exec \"$0\" \"$@\"",
        Vec::from_iter((0..3).map(|node| format!("{}={}", node + 1, cluster.address(node)))).join(",")
    );
    let mut command = unshare();
    command
        .args(["sh", "-c", &script, env!("CARGO_BIN_EXE_quorate")])
        .current_dir(cluster.folder());
    let small = Node::start_as(command, &cluster, 3, "snapshot_after = '256KiB'", None);
    let others = [1, 2].map(|id| Node::start(&cluster, id, ""));
    small.shows("/ready", &["200 OK"]);
    let ballast = format!(
        "/proc/{}/root{}/ballast",
        small.child.0.id(),
        small.dir.display()
    );
    let filled = io::copy(
        &mut io::repeat(1).take(100 << 20),
        &mut File::create(&ballast).expect("a file"),
    );
    assert_eq!(
        filled.map_err(|error| error.kind()),
        Err(io::ErrorKind::StorageFull)
    );
    let mut payer = cluster.client(1);
    create_accounts(&mut payer);
    (0..20).for_each(|nth| pay(&mut payer, nth));

    let expected = [
        "node 3: 0 B of 96 MiB are free",
        "enlarge the disk",
        "node 3: a snapshot or chapter could not be written",
    ];
    assert!(others[0].shows("/", &expected).contains("<h1>Degraded"));
    assert!(until_has(&expected, || cluster.remote().run("status").1).starts_with("degraded"));
    until_has(&expected, || small.log());
    small.shows("/live", &["200 OK"]);
    small.shows("/ready", &["200 OK"]);
    fs::remove_file(ballast).expect("it is ours");
    others[0].shows("/", &["<h1>Healthy"]);
}

/// Stops or continues one thread of a child, as a debugger does.
#[expect(unsafe_code, reason = "only ptrace stops a single thread")]
fn trace(request: libc::c_uint, thread: i32) -> bool {
    // SAFETY: the requests that are used here touch no memory.
    unsafe { libc::ptrace(request, thread, 0_usize, 0_usize) == 0 }
}

/// A thread that was stopped by ptrace. Dropping this value detaches from the thread, which must
/// happen before its process can be waited for.
struct Stopped(i32);

impl Drop for Stopped {
    fn drop(&mut self) {
        trace(libc::PTRACE_DETACH, self.0);
    }
}

#[test]
fn a_core_that_stands_still_is_named_and_starves_the_watchdog_of_systemd() {
    let cluster = Cluster::of(1).cores(2).groups(2).formatted();
    let systemd = UnixDatagram::bind(cluster.path("notify")).expect("a socket");
    systemd.set_read_timeout(Some(TIMEOUT)).expect("a time");
    let hears = |parts: &[&str]| {
        until_has(parts, || {
            let mut message = [0; 1024];
            let length = systemd.recv(&mut message).expect("a message");
            String::from_utf8_lossy(&message[..length]).into_owned()
        })
    };
    let mut command = quorate(&[]);
    command.env("NOTIFY_SOCKET", cluster.path("notify"));
    let node = Node::start_as(command, &cluster, 1, "", None);
    hears(&["READY=1"]);
    hears(&["STATUS=Healthy", "WATCHDOG=1"]);
    let mut threads = fs::read_dir(format!("/proc/{}/task", node.child.0.id()))
        .expect("it runs")
        .flatten();
    let core = threads.find(|thread| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "quorate-1\n")
    });
    let core = Stopped(
        core.expect("core 1")
            .file_name()
            .to_string_lossy()
            .parse()
            .expect("a number"),
    );
    if !(trace(libc::PTRACE_SEIZE, core.0) && trace(libc::PTRACE_INTERRUPT, core.0)) {
        return crate::skipping::skip("ptrace", "a thread of a child cannot be stopped");
    }
    let expected = ["node 1: core 1 does not answer", "do: restart that node"];
    until_has(&expected, || cluster.remote().run("status").1);
    assert!(!hears(&["core 1 has done nothing"]).contains("WATCHDOG"));
    node.shows(
        "/",
        &[
            "A core is stuck",
            "core 1 has done nothing",
            "restart that node",
        ],
    );
    node.shows("/ready", &["503", "core 1"]);
    drop(core);
    hears(&["STATUS=Healthy", "WATCHDOG=1"]);
    signal(node.child.0.id(), "-TERM");
    hears(&["STOPPING=1"]);
}

#[test]
#[ignore = "slow"]
fn ten_thousand_groups_make_few_series_and_a_lost_peer_few_lines() {
    let cluster = Cluster::of(3).groups(10_000).formatted();
    let [first, _second, third] = [1, 2, 3].map(|id| Node::start(&cluster, id, ""));
    first.shows("/ready", &["200 OK"]);
    let metrics = first.shows("/metrics", &["200 OK"]);
    let series = metrics
        .lines()
        .filter(|line| !line.starts_with('#'))
        .count();
    assert!(
        (400..500).contains(&series) && metrics.len() < 200_000,
        "{series}"
    );
    let page: Value =
        serde_json::from_str(&first.shows("/status/groups?from=9850", &["200 OK"])).expect("JSON");
    assert_eq!(
        (&page["groups"][99]["group"], &page["next"]),
        (&9_949.into(), &9_950.into())
    );

    // If the third node starts late, the other nodes lead all groups at first, and the third node's loss would cause no
    // elections.
    eventually(|| match third.metric(r#"quorate_groups{state="leader"}"#) {
        led if led >= 100.0 => Ok(()),
        led => Err(format!("node 3 leads only {led} groups")),
    });
    until_has(&["more like this"], || first.log());
    let before = first.log().lines().count();
    drop(third);
    let log = until_has(&["peer.lost", "more like this"], || {
        let log = first.log();
        log.lines()
            .skip(before)
            .skip_while(|line| !line.contains("peer.lost"))
            .collect::<Vec<_>>()
            .join("\n")
    });
    // Count only the lines about the lost peer, because on a busy machine the node also logs about its disk and the
    // other peer.
    let is_about_it = |line: &&str| {
        ["\"group.", "lines.dropped", "\"peer\":3"]
            .iter()
            .any(|part| line.contains(part))
    };
    assert!(log.lines().filter(is_about_it).count() <= 20, "{log}");
}

#[test]
fn a_watch_pauses_for_its_interval_between_two_reports() {
    let cluster = Cluster::of(1).formatted();
    let mut command = cluster
        .remote()
        .command("status --watch=200ms --output=json");
    let began = engine::clock::SystemClock.now();
    let mut watch = KillOnDrop(command.stdout(Stdio::piped()).spawn().expect("it runs"));
    let reports = BufReader::new(watch.0.stdout.take().expect("piped")).lines();
    assert_eq!(reports.take(6).count(), 6);
    // This is a lower bound on the time, so a slow machine cannot fail it.
    assert!(engine::clock::SystemClock.now().since(began) >= 1_000_000_000);
}
