//! Tests that errors of the replicas' processes are reported, and that no process or folder is left
//! behind.

use crate::life::short;
use bench::progress::{Phase, Silent};
use bench::{BenchError, Options, run};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// A shell script that stands in for the `quorate` binary, and the options of a run that uses it.
struct Lab {
    folder: TempDir,
    options: Options,
}

impl Lab {
    fn new(format: &str, start: &str) -> Lab {
        let folder = tempfile::tempdir().expect("a folder");
        let program = folder.path().join("server");
        let arguments = folder.path().join("said");
        let arguments = arguments.display();
        let script = format!(
            "#!/bin/sh\necho \"$@\" >> {arguments}\ncase $1 in\nformat) {format};;\nstart) {start};;\nesac\n"
        );
        fs::write(&program, script).expect("a file");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).expect("our file");
        let data = folder.path().join("data");
        fs::create_dir(&data).expect("a folder");
        let options = Options {
            program: Some(program),
            data_dir: Some(data),
            cores: 2,
            groups: 3,
            ..short()
        };
        Lab { folder, options }
    }

    fn fails(&self) -> BenchError {
        run(&self.options, &mut Silent).expect_err("no server of three lines passes")
    }

    fn arguments(&self) -> String {
        fs::read_to_string(self.folder.path().join("said")).expect("it was run")
    }

    fn is_clean(&self) -> bool {
        let data = self.options.data_dir.as_deref().expect("it was given");
        fs::read_dir(data).expect("it stays").next().is_none()
    }
}

#[test]
fn replicas_are_told_where_all_of_them_are() {
    let lab = Lab::new("exit 0", "exit 1");
    lab.fails();
    let arguments = lab.arguments();
    let formats: Vec<&str> = arguments
        .lines()
        .filter(|line| line.starts_with("format "))
        .collect();
    assert_eq!(formats.len(), 3);
    for (node, line) in (1..).zip(&formats) {
        let node: u32 = node;
        for part in [
            &format!("/node-{node} --cluster "),
            &format!(" --node {node} --nodes 1=127.0.0.1:"),
            ",2=127.0.0.1:",
            ",3=127.0.0.1:",
            " --cores 2 --groups 3 --accounts-max 100 --transfers-max ",
        ] {
            assert!(line.contains(part), "{part}: {line}");
        }
    }
    // The run ends when the first replica exits, so the others may not have printed anything.
    let mut starts = arguments
        .lines()
        .filter(|line| line.starts_with("start "))
        .peekable();
    assert!(starts.peek().is_some());
    assert!(
        starts
            .all(|line| line.contains("/node-")
                && line.contains(" --io glommio --reserve-transfers ")),
        "{arguments}"
    );
}

#[test]
fn a_failed_format_is_told_and_cleaned_up() {
    let lab = Lab::new("echo the disk is full >&2; exit 4", "exit 0");
    let error = lab.fails();
    assert!(
        matches!(error, BenchError::Format { node: 1, .. }),
        "{error}"
    );
    assert!(error.to_string().contains("the disk is full"), "{error}");
    assert!(lab.is_clean());
}

#[test]
fn a_replica_that_ends_is_told_and_cleaned_up() {
    let lab = Lab::new("exit 0", "echo io_uring is barred >&2; exit 4");
    let error = lab.fails();
    assert!(
        matches!(
            error,
            BenchError::Exited {
                during: Phase::Start,
                ..
            }
        ),
        "{error}"
    );
    assert!(error.to_string().contains("io_uring is barred"), "{error}");
    assert!(lab.is_clean());
}

#[test]
fn replicas_that_do_not_answer_are_told_and_ended() {
    let mut lab = Lab::new(
        "exit 0",
        "echo $$ >> \"$0.pids\"; echo waiting >&2; exec sleep 1000",
    );
    // On a busy machine, starting a shell may take longer than the first timeout.
    let limits = [1, 8, 64].map(|factor| Duration::from_millis(300) * factor);
    let mut errors = limits.into_iter().map(|limit| {
        lab.options.start_limit = limit;
        lab.fails()
    });
    let error = errors.find(|error| error.to_string().contains("waiting"));
    let error = error.expect("the error has the replicas' output");
    let message = error.to_string();
    assert!(matches!(error, BenchError::WithStderr { .. }), "{message}");
    assert!(message.contains("cannot reach node 1"), "{message}");
    let pids =
        fs::read_to_string(lab.folder.path().join("server.pids")).expect("they were started");
    for pid in pids.lines() {
        let state = fs::read_to_string(Path::new("/proc").join(pid).join("cmdline"));
        assert!(
            !state.is_ok_and(|line| line.contains("sleep")),
            "process {pid} is still there"
        );
    }
    assert!(lab.is_clean());
}

#[test]
fn a_program_that_is_not_there_is_told() {
    let lab = Lab::new("exit 0", "exit 0");
    let options = Options {
        program: Some("/nonexistent/quorate".into()),
        ..lab.options.clone()
    };
    let error = run(&options, &mut Silent).expect_err("there is no such program");
    assert!(matches!(error, BenchError::Program { .. }), "{error}");
    assert!(lab.is_clean());
}

#[test]
fn options_out_of_range_are_refused_by_name() {
    let check = |name: &str, change: fn(&mut Options)| {
        let mut options = short();
        change(&mut options);
        let error = run(&options, &mut Silent).expect_err("it is out of range");
        assert!(
            matches!(error, BenchError::Option { option, .. } if option == name),
            "{error}"
        );
    };
    check("--replicas", |it| it.replicas = 2);
    check("--batch", |it| it.batch = 8190);
    check("--clients", |it| it.groups = 5);
    check("--zipf", |it| it.zipf = Some(-1.0));
    check("--rate", |it| it.rate = Some(f64::NAN));
    check("--duration", |it| it.duration = Duration::ZERO);
}
