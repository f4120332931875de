//! An interrupted benchmark leaves no process and no folder behind.

use std::path::Path;
use std::process::Stdio;

use crate::processes::{self, quorate, until};
use crate::world::distances;

/// Returns the command lines of all processes that mention the folder.
pub(crate) fn processes_of(folder: &str) -> Vec<String> {
    let all = Path::new("/proc").read_dir().expect("proc is mounted");
    let lines = all
        .flatten()
        .filter_map(|process| std::fs::read(process.path().join("cmdline")).ok());
    let lines = lines.map(|line| String::from_utf8_lossy(&line).replace('\0', " "));
    lines.filter(|line| line.contains(folder)).collect()
}

fn is_stopped_by(signal: &str, more: &[&str]) {
    let distances = distances();
    let base = tempfile::tempdir().expect("a temporary folder");
    let folder = base.path().display().to_string();
    let flags = [
        "--duration",
        "10m",
        "--replicas",
        "1",
        "--data-dir",
        &folder,
    ];
    let mut command = quorate(&[&["bench"], more, &flags].concat());
    command.env("QUORATE_RTT", distances.path());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let run = command.spawn().expect("the binary runs");
    until("a replica runs", || {
        let all = processes_of(&folder);
        all.iter().any(|line| line.contains(" start "))
    });
    processes::signal(run.id(), signal);
    let output = run.wait_with_output().expect("it ends");
    let reply = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && reply.contains("E5005"),
        "{output:?}"
    );
    assert!(output.stdout.is_empty(), "no number is printed");
    assert_eq!(processes_of(&folder), Vec::<String>::new());
    let left = base.path().read_dir().expect("the user's own").count();
    assert_eq!(left, 0);
}

#[test]
fn a_benchmark_that_is_interrupted_leaves_nothing() {
    is_stopped_by("-INT", &["--preallocate", "0"]);
}

#[test]
fn a_benchmark_that_is_terminated_leaves_nothing() {
    is_stopped_by("-TERM", &["--preallocate", "0"]);
}

#[test]
fn a_world_that_is_terminated_leaves_nothing() {
    is_stopped_by(
        "-TERM",
        &["world", "--world", "small", "--regions", "ea,we"],
    );
}
