//! Tests what deployments do to nodes: they interrupt `format`, add members before these exist, and
//! move pods to new addresses.

mod chart;
mod kubernetes;
mod package;

use std::path::Path;
use std::process::Command;

use engine::folder::Folder;

use crate::cluster::Cluster;
use crate::operator::format;
use crate::processes::{CLUSTER, outcome, quorate, wrapped};

/// Runs `format`, and kills it just before its `nth` call of a system call. Returns false if it has
/// finished without making that call.
fn interrupt_format(dir: &Path, call: &str, nth: u32) -> bool {
    let injection = format!("inject=?{call}:signal=KILL:when={nth}");
    let mut strace = wrapped(&["strace", "-o", "/dev/null", "-e", &injection]);
    let flags = "--cluster=9 --node=1 --nodes=1=localhost:4000 --cores=2 --segment=4MiB --data-dir";
    let (code, printed) = outcome(strace.arg("format").args(flags.split(' ')).arg(dir));
    assert!(matches!(code, None | Some(0)), "{call} {nth}: {printed}");
    code.is_none()
}

#[test]
#[ignore = "slow"]
fn a_format_that_is_killed_at_any_step_can_be_repeated() {
    let traced = Command::new("strace")
        .args(["-o", "/dev/null", "true"])
        .status();
    if !traced.is_ok_and(|status| status.success()) {
        return crate::skipping::skip("strace", "no process can be traced");
    }
    let base = tempfile::tempdir().expect("a temporary folder");
    let mut kills = 0;
    for call in [
        "mkdir", "flock", "write", "fsync", "rename", "unlink", "unlinkat",
    ] {
        for nth in 1.. {
            let dir = base.path().join("node");
            // `format` removes files only after an interrupted run, so the `unlink` cases interrupt one
            // first.
            assert!(!call.starts_with("unlink") || interrupt_format(&dir, "rename", 2));
            let is_killed = interrupt_format(&dir, call, nth);
            if Folder::peek(&dir, Some(9)).is_err() {
                kills += 1;
                format(&dir, "1", "1=127.0.0.1:4000");
                Folder::peek(&dir, Some(CLUSTER)).expect("it is complete");
                let files = std::fs::read_dir(&dir).expect("a folder").count();
                assert_eq!(
                    files, 3,
                    "{call} {nth}: the lock, the description and one core"
                );
            }
            std::fs::remove_dir_all(dir).expect("it is ours");
            if !is_killed {
                break;
            }
        }
    }
    assert!(kills >= 15, "{kills}");
}

#[test]
fn a_member_that_was_ordered_first_gets_its_number_from_its_address() {
    let mut cluster = Cluster::of(1).started();
    let (first, second) = (cluster.at(), cluster.add().expect("free ports"));
    let mut founder = cluster.log(0);
    founder.says("this node leads");
    let add = format!("--add=2={second}");
    let add_member = |timeout| {
        outcome(&mut quorate(&[
            "cluster",
            "members",
            "--addresses",
            &first,
            &add,
            timeout,
        ]))
    };
    assert_ne!(add_member("--timeout=100ms").0, Some(0));
    founder.says("its peers are 2=");
    let address = format!("--address=localhost:{}", second.port());
    let (_, printed) = outcome(
        quorate(&["format", "--join", &first, &address, "--data-dir"]).arg(cluster.folder_of(1)),
    );
    assert!(printed.starts_with("node 2 is formatted"), "{printed}");
    cluster.start(1, "");
    let (code, printed) = add_member("--timeout=60s");
    assert_eq!(code, Some(0), "{printed}");
}

#[test]
fn a_command_that_is_given_no_node_says_how_to_name_one() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (code, printed) = outcome(quorate(&["status"]).env("QUORATE_DATA_DIR", base.path()));
    assert_eq!(code, Some(2), "{printed}");
    assert_contains!(printed, "E1090", "--addresses");
}
