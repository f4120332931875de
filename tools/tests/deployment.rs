//! Tests what deployments do to nodes: they interrupt `format`, order members before these exist,
//! and move pods to new addresses.

mod kubernetes;

use std::path::Path;
use std::process::Command;

use engine::folder::Folder;

use crate::operator::{Node, format};
use crate::ports::free_address;
use crate::processes::{CLUSTER, output_of, quorate};

/// Runs a command, and returns its exit code and all its output.
fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = output_of(command.stderr(std::process::Stdio::piped()));
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

/// Runs `format`, and kills it just before its `nth` call of a system call. Returns false if it has
/// finished without making that call.
fn interrupt_format(dir: &Path, call: &str, nth: u32) -> bool {
    let mut strace = Command::new("strace");
    strace.args([
        "-o",
        "/dev/null",
        "-e",
        &format!("inject=?{call}:signal=KILL:when={nth}"),
    ]);
    strace.args([
        env!("CARGO_BIN_EXE_quorate"),
        "format",
        "--cluster=9",
        "--node=1",
    ]);
    strace.args([
        "--nodes=1=localhost:4000",
        "--cores=2",
        "--segment=4MiB",
        "--data-dir",
    ]);
    let (code, said) = run(strace.arg(dir));
    assert!(matches!(code, None | Some(0)), "{call} {nth}: {said}");
    code.is_none()
}

#[test]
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
            // Only the repetition of an interrupted `format` removes files.
            assert!(!call.starts_with("unlink") || interrupt_format(&dir, "rename", 2));
            let is_killed = interrupt_format(&dir, call, nth);
            if Folder::peek(&dir, Some(9)).is_err() {
                kills += 1;
                format(&dir, "1", "1=127.0.0.1:4000", &[]);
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
    let base = tempfile::tempdir().expect("a temporary folder");
    let (first, second) = (free_address(1).to_string(), free_address(1));
    let dirs = ["1", "2"].map(|name| base.path().join(name));
    format(&dirs[0], "1", &format!("1={first}"), &[]);
    let mut founder = Node::start(&dirs[0], &[]);
    founder.says("this node leads");
    let add = format!("--add=2={second}");
    let order = |timeout| run(&mut quorate(&["members", "--at", &first, &add, timeout]));
    assert_ne!(order("--timeout=100ms").0, Some(0));
    founder.says("its peers are 2=");
    let address = format!("--address=localhost:{}", second.port());
    let (_, said) =
        run(quorate(&["format", "--join", &first, &address, "--data-dir"]).arg(&dirs[1]));
    assert!(said.starts_with("node 2 is formatted"), "{said}");
    let _joiner = Node::start(&dirs[1], &[]);
    let (code, said) = order("--timeout=60s");
    assert_eq!(code, Some(0), "{said}");
}

#[test]
fn a_command_that_is_given_no_node_says_how_to_name_one() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (code, said) = run(quorate(&["status"]).env("QUORATE_DATA_DIR", base.path()));
    assert!(
        code == Some(2) && said.contains("E1090") && said.contains("--addresses"),
        "{said}"
    );
}
