//! Tests that a node runs under the default limits of systems, containers and mounts, and stops on
//! a signal.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use net::tigerbeetle::Release;
use net::tigerbeetle::message::{Announced, Envelope, Message, Ping};

use crate::cluster::{Node, usual_driver};
use crate::ports::free_address;
use crate::processes::{TIMEOUT, document_of, limited, outcome, quorate, signal, until};

/// A cluster number that uses all 128 bits, like the random ones that TigerBeetle suggests.
const CLUSTER: u128 = 0x9f3c_5d11_02ab_4e77_8c60_19fe_d2b4_7a35;

/// Formats a node that is alone in its cluster.
fn format(folder: &Path) -> String {
    let folder = folder.display().to_string();
    let nodes = format!("1={}", free_address(1));
    let cluster = CLUSTER.to_string();
    let flags = ["format", "--data-dir", &folder, "--cluster", &cluster];
    let mut command = quorate(&flags);
    command.args(["--node", "1", "--nodes", &nodes, "--segment", "4MiB"]);
    assert!(command.status().expect("the binary runs").success());
    folder
}

/// Sends a ping to the gateway, as a client of this cluster does.
fn ping(mut stream: TcpStream) -> Option<Envelope> {
    let ping = Message::Ping(Ping {
        client: 7,
        sent_at: 1,
        session: 0,
    });
    let envelope = Envelope {
        cluster: CLUSTER,
        view: 0,
        release: Release::MAX,
        replica: 0,
    };
    stream.write_all(&ping.encode(&envelope, &[])).ok()?;
    let mut header = [0; 256];
    stream.read_exact(&mut header).ok()?;
    Some(Announced::parse(&header).expect("a pong").envelope)
}

fn connect(address: SocketAddr) -> Option<TcpStream> {
    let stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).expect("a time");
    Some(stream)
}

/// Returns a process's soft and hard limits on open files.
fn open_files(pid: u32) -> Vec<String> {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).unwrap_or_default();
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"));
    let words = line.unwrap_or_default().split_whitespace();
    words.take(2).map(str::to_owned).collect()
}

fn a_gateway_without_open_files_takes_clients_again_when_there_are_some(io: &str) {
    const FILES: usize = 96;
    let base = tempfile::tempdir().expect("a temporary folder");
    let folder = format(&base.path().join("node"));
    let address = free_address(1);
    let limited = limited(&format!("ulimit -S -n 48; ulimit -H -n {FILES}"));
    let flags = format!("--io {io} --reserve-transfers 0 --tigerbeetle {address}");
    let mut node = Node::start_as(limited, Path::new(&folder), &flags);
    // The gateway answers before the core has started, which needs files too.
    node.log.says("this node leads");
    until("the gateway answers", || {
        connect(address).and_then(ping).is_some()
    });
    let files = FILES.to_string();
    assert_eq!(
        open_files(node.process.child.id()),
        [files.clone(), files],
        "it is raised"
    );

    // The kernel queues these connections, and the gateway runs out of files while accepting them.
    let crowd: Vec<TcpStream> = (0..2 * FILES).filter_map(|_| connect(address)).collect();
    let descriptors = format!("/proc/{}/fd", node.process.child.id());
    until("no file is left", || {
        let open = std::fs::read_dir(&descriptors).expect("it runs").count();
        open >= FILES
    });
    drop(crowd);
    let greeted = connect(address).and_then(ping).expect("it takes clients");
    assert_eq!(greeted.cluster, CLUSTER, "as the client knows it");
}

#[test]
fn a_gateway_recovers_from_having_no_files_under_glommio() {
    a_gateway_without_open_files_takes_clients_again_when_there_are_some(usual_driver().as_str());
}

#[test]
fn a_gateway_recovers_from_having_no_files_under_threads() {
    a_gateway_without_open_files_takes_clients_again_when_there_are_some("threads");
}

#[test]
fn a_node_that_is_told_to_stop_while_it_starts_ends_in_order() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let folder = format(&base.path().join("node"));
    // The key file is a FIFO without a writer, so the start blocks when it reads the keys.
    let keys = base.path().join("keys").display().to_string();
    let made = Command::new("mkfifo").arg(&keys).status();
    assert!(made.expect("mkfifo is there").success());
    let cold = format!("file://{}", base.path().join("cold").display());
    let flags = ["start", "--data-dir", &folder, "--output", "json"];
    let mut command = quorate(&flags);
    command.args(["--cold", &cold, "--cold-keys", &keys]);
    let node = command.stdout(Stdio::piped()).spawn().expect("it runs");
    let pid = node.id();
    until("signals are heard", || {
        const SIGTERM: u32 = 15;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"));
        let status = status.unwrap_or_default();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = caught.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        caught.is_some_and(|mask| mask >> (SIGTERM - 1) & 1 == 1)
    });
    signal(pid, "-TERM");
    let output = node.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{output:?}");
    let printed: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(printed["ended"], "asked to");
}

/// The id of the unprivileged user (`nobody`) as which the service runs.
const SERVICE: u32 = 65_534;

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Creates a folder that belongs to the service's user and looks like a new mount, with the entries
/// that file systems put there, such as `lost+found`.
fn new_mount(base: &Path, name: &str) -> String {
    let own = |path: &Path| {
        let owner = is_root().then_some(SERVICE);
        std::os::unix::fs::chown(path, owner, owner).expect("it is ours");
    };
    let mount = base.join(name);
    std::fs::create_dir(&mount).expect("room for a folder");
    own(base);
    own(&mount);
    for name in [
        "lost+found",
        ".Trash-0",
        ".snapshot",
        "@eaDir",
        "$RECYCLE.BIN",
    ] {
        let path = mount.join(name);
        std::fs::create_dir(&path).expect("room for a folder");
        // On a real mount, only root may open these folders.
        let closed = std::fs::Permissions::from_mode(0o0);
        std::fs::set_permissions(&path, closed).expect("it is ours");
    }
    mount.display().to_string()
}

/// Returns a command that runs `quorate` as an unprivileged user, as a service does.
fn of_service(line: &[&str]) -> Command {
    let program = env!("CARGO_BIN_EXE_quorate");
    let user = SERVICE.to_string();
    let mut command = if is_root() {
        let mut command = Command::new("setpriv");
        command.args(["--reuid", &user, "--regid", &user, "--clear-groups"]);
        command.arg(program);
        command
    } else {
        Command::new(program)
    };
    command.args(line).stdin(Stdio::null());
    command.env("QUORATE_LOG", "warn");
    command
}

const DOCTOR: [&str; 6] = [
    "doctor",
    "--duration",
    "1ms",
    "--output",
    "json",
    "--data-dir",
];

/// Formats a node and runs it until it is healthy. `command` builds each command that is run.
fn serve_until_healthy(command: impl Fn(&[&str]) -> Command, folder: &str, flags: &str) {
    let address = free_address(1).to_string();
    let format = format!("format --cluster 5 --node 1 --nodes 1={address} --segment 4MiB");
    let mut formatter = command(&Vec::from_iter(format.split(' ')));
    let (code, text) = outcome(formatter.args(["--data-dir", folder]));
    assert_eq!(code, Some(0), "{text}");
    let flags = format!("--cluster 5 --reserve-transfers 0 {flags}");
    let _node = Node::start_as(command(&[]), Path::new(folder), &flags);
    until("it is healthy", || {
        let mut status = command(&["status", "--cluster", "5", "--addresses", &address]);
        status.output().is_ok_and(|output| output.status.success())
    });
}

#[test]
fn what_file_systems_put_into_a_new_mount_keeps_nobody_from_running() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let folder = new_mount(base.path(), "data");
    let cold = format!("file://{}", new_mount(base.path(), "cold"));
    let checks = document_of(of_service(&DOCTOR).arg(&folder));
    let mut checks = checks["checks"].as_array().expect("a list").iter();
    let of_folder = checks.find(|check| check["name"] == "data folder");
    assert_eq!(of_folder.expect("it is looked at")["verdict"], "ok");

    serve_until_healthy(of_service, &folder, &format!("--io threads --cold {cold}"));
    // The exit code is 3 if the node was killed between storing its first segment and its first restore
    // point.
    let listed = of_service(&["backup", "ls", "--cold", &cold]).output();
    let listed = listed.expect("the binary runs");
    assert!(matches!(listed.status.code(), Some(0 | 3)), "{listed:?}");
    let (code, text) = outcome(&mut of_service(&["debug", "inspect", "integrity", &folder]));
    assert_eq!(code, Some(0), "{text}");
}

/// Runs a node with only 64 KiB of lockable memory, which is less than an io_uring needs. That
/// limit was once the default, and some containers still have it.
#[test]
fn little_memory_that_may_be_locked_keeps_nobody_from_running() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let folder = new_mount(base.path(), "data");
    let limited = |line: &[&str]| {
        let mut command = of_service(&[]);
        let program = command.get_program().to_owned();
        let before: Vec<_> = command.get_args().map(ToOwned::to_owned).collect();
        let limited = "ulimit -l 64 && exec \"$0\" \"$@\"";
        command = Command::new("sh");
        command.args(["-c", limited]).arg(program).args(before);
        command.args(line).stdin(Stdio::null());
        command.env("QUORATE_LOG", "warn");
        command
    };
    let checks = document_of(limited(&DOCTOR).arg(&folder));
    let mut checks = checks["checks"].as_array().expect("a list").iter();
    assert!(checks.all(|check| check["verdict"] != "fatal"), "it runs");

    serve_until_healthy(limited, &folder, "");
}

#[test]
fn a_folder_that_can_only_be_read_is_inspected() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let folder = format(&base.path().join("node"));
    let mounted = "mount --bind \"$1\" \"$1\" && mount -o remount,bind,ro \"$1\" || exit 99
        touch \"$1/LOCK\" 2>/dev/null && exit 98
        exec \"$0\" debug inspect integrity \"$1\"";
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-c", mounted]);
    command.args([env!("CARGO_BIN_EXE_quorate"), &folder]);
    let output = command.output().expect("unshare is there");
    if output.status.code() == Some(99)
        || output.stdout.is_empty() && output.stderr.starts_with(b"unshare")
    {
        crate::skipping::skip("namespaces", "this process may mount nothing");
        return;
    }
    assert!(output.status.success(), "{output:?}");
}
