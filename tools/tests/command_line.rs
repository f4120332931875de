//! Tests the command line as users see it: exit codes, standard output and standard error, JSON,
//! and the help with its defaults and examples.

mod extremes;

use std::io::Read;
use std::process::{Command, Stdio};

use engine::config::size::ByteSize;
use engine::config::{Layout, Options};
use serde_json::Value;

use crate::processes::{CHAPTER_ROWS, MINIATURE};

struct CommandOutput {
    exit_code: Option<i32>,
    stdout: String,
    stderr: String,
}

fn quorate(line: &str) -> CommandOutput {
    let output = command(line)
        .output()
        .expect("the binary was built with this test");
    let text = |bytes| String::from_utf8(bytes).expect("the binary writes text");
    CommandOutput {
        exit_code: output.status.code(),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}

pub(crate) fn command(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    // The environment of the person who runs the tests must not matter.
    command
        .args(line.split_whitespace())
        .env_clear()
        .env(MINIATURE, CHAPTER_ROWS.to_string())
        .stdin(Stdio::null());
    command
}

/// Returns the commands that the help of `parent` lists, each with the words that call it.
fn subcommands(parent: &str) -> Vec<String> {
    let help = quorate(&format!("{parent} -h")).stdout;
    let is_list = |part: &&str| {
        let headings = ["Try:", "Use:", "Run:", "Maintain:", "Commands:"];
        headings.iter().any(|heading| part.starts_with(heading))
    };
    let lines = help.split("\n\n").filter(is_list).flat_map(str::lines);
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names = names.filter(|name| !["", "help"].contains(name));
    names
        .map(|name| format!("{parent} {name}").trim().to_owned())
        .collect()
}

/// Returns a command and all commands below it. The empty name is that of the binary itself.
pub(crate) fn commands_from(parent: &str) -> Vec<String> {
    let below = subcommands(parent).into_iter();
    let below = below.flat_map(|name| commands_from(&name));
    [parent.to_owned()].into_iter().chain(below).collect()
}

fn json(run: &CommandOutput) -> Value {
    serde_json::from_str(&run.stdout).expect("standard output is one JSON document")
}

#[test]
fn help_is_an_answer_on_standard_output() {
    for line in ["--help", "bench --help", "help start", "--version"] {
        let run = quorate(line);
        assert_eq!(
            (run.exit_code, run.stderr.as_str()),
            (Some(0), ""),
            "{line}"
        );
        assert!(run.stdout.contains("quorate"), "{line}: {}", run.stdout);
    }
}

#[test]
fn help_shows_the_defaults_that_the_engine_uses() {
    let (options, layout) = (Options::default(), Layout::new(1, Vec::new(), 1, 1));
    #[rustfmt::skip]
    let defaults: [(&str, &str, &dyn ToString); 10] = [
        ("format", "--accounts-max", &layout.limits.accounts_max),
        ("format", "--transfers-max", &layout.limits.transfers_max),
        ("format", "--segment", &ByteSize(layout.segment_bytes)),
        ("start", "--log-max", &options.log_bytes_max),
        ("start", "--snapshot-after", &options.image_after_bytes),
        ("start", "--log-keep", &options.log_keep_bytes),
        ("start", "--fetch-rate", &options.fetch_bytes_per_second),
        ("start", "--scrub-rate", &options.scrub_bytes_per_second),
        ("start", "--awake-us", &options.awake_us),
        ("start", "--connections-max", &options.connections_max),
    ];
    for (verb, flag, value) in defaults {
        let help = quorate(&format!("{verb} --help")).stdout;
        let (_, text) = help.split_once(&format!("{flag} <")).expect(flag);
        let (_, text) = text.split_once("[default:").expect(flag);
        let shown = text.split(']').next().map(str::trim);
        assert_eq!(shown, Some(&*value.to_string()), "{verb} {flag}");
    }
}

#[test]
#[ignore = "slow"]
fn every_example_can_be_pasted_into_a_shell_from_a_narrow_terminal() {
    // The shell function appends `--help`, so that each command only checks its flags.
    let mut script = format!(
        "quorate() {{ '{}' \"$@\" --help > /dev/null; }}\n{}",
        env!("CARGO_BIN_EXE_quorate"),
        quorate("examples").stdout
    );
    for verb in commands_from("") {
        let mut help = command(&format!("{verb} --help"));
        let help = help.env("COLUMNS", "60").output().expect("the binary runs");
        let help = String::from_utf8(help.stdout).expect("the binary writes text");
        let examples = help.split("\nExamples:").nth(1).unwrap_or_default();
        script.extend(examples.split("\n\n").take(1).chain(["\n"]));
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    // `failglob` rejects an unquoted `?` or `*`, as zsh does.
    let shell = Command::new("bash")
        .args(["-e", "-O", "failglob", "-c", &script])
        .current_dir(&folder)
        .output()
        .expect("bash runs");
    let complaints = String::from_utf8_lossy(&shell.stderr);
    assert_eq!((shell.status.code(), &*complaints), (Some(0), ""));
    let map = std::fs::read(folder.path().join("bank.toml")).expect("an example writes it");
    let map = transaction::regions::Regions::parse(&map);
    assert_eq!(map.map(|map| map.all.len()), Ok(2));
}

#[test]
fn a_wrong_command_line_ends_with_2_and_says_why_on_standard_error() {
    for line in [
        "",
        "bensch",
        "bench --batch 9000",
        "format --data-dir x --cluster 1 --node 3 --nodes 1=127.0.0.1:4000",
        "explain E0000",
    ] {
        let run = quorate(line);
        assert_eq!(
            (run.exit_code, run.stdout.as_str()),
            (Some(2), ""),
            "{line}"
        );
        for part in [
            "error[E1",
            "\n  cause  ",
            "\n  where  ",
            "\n  fix  ",
            "\n  more      quorate explain E1",
        ] {
            assert!(
                run.stderr.contains(part),
                "{line}: {part} is missing in\n{}",
                run.stderr
            );
        }
    }
}

#[test]
fn a_program_finds_the_same_error_on_standard_output() {
    let run = quorate("bench --batch 9000 --output json");
    assert_eq!(run.exit_code, Some(2));
    assert_eq!(json(&run)["error"]["code"], "E1001");
    assert_eq!(json(&run)["schema_version"], 1);
}

#[test]
fn the_doctor_answers_in_json_and_in_text() {
    let line = format!(
        "doctor --duration 1ms --data-dir {}",
        env!("CARGO_TARGET_TMPDIR")
    );
    let report = quorate(&format!("{line} --output json"));
    let document = json(&report);
    let checks = document["checks"].as_array().expect("a list of checks");
    for name in ["io_uring", "locked memory", "direct I/O", "clock", "swap"] {
        let check = checks
            .iter()
            .find(|check| check["name"] == name)
            .unwrap_or_else(|| panic!("{name} is missing"));
        assert!(
            check["evidence"]
                .as_str()
                .is_some_and(|evidence| !evidence.is_empty()),
            "{name}"
        );
    }
    let expected = if document["usable"] == true { 0 } else { 4 };
    assert_eq!(report.exit_code, Some(expected));
    assert!(quorate(&line).stdout.contains("io_uring"));
}

#[test]
fn the_doctor_ends_with_4_where_the_data_folder_is_missing() {
    let run = quorate("doctor --duration 1ms --data-dir /nowhere/at/all");
    assert_eq!(run.exit_code, Some(4));
    assert_contains!(run.stdout, "fatal  data folder");
    let fixes = quorate("doctor --duration 1ms --data-dir /nowhere/at/all --fix");
    assert_contains!(fixes.stdout, "\nmkdir -p '/nowhere/at/all'\n");
}

#[test]
fn the_doctor_leaves_nothing_in_the_data_folder() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    quorate(&format!(
        "doctor --duration 1ms --data-dir {}",
        folder.path().display()
    ));
    assert_eq!(
        folder
            .path()
            .read_dir()
            .expect("the folder is still there")
            .count(),
        0
    );
}

#[test]
fn inspecting_a_folder_that_is_not_there_is_a_matter_of_the_environment() {
    let run = quorate("debug inspect --data-dir /nowhere/at/all");
    assert_eq!(run.exit_code, Some(4));
    assert!(run.stderr.starts_with("error[E3001]"), "{}", run.stderr);
}

#[test]
fn a_reader_that_leaves_early_is_no_error() {
    let mut child = command("completion bash")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary was built with this test");
    drop(child.stdout.take());
    let mut complaints = String::new();
    let mut stderr = child.stderr.take().expect("standard error is piped");
    stderr
        .read_to_string(&mut complaints)
        .expect("the binary writes text");
    assert_eq!(
        (
            child.wait().expect("the child ends").code(),
            complaints.as_str()
        ),
        (Some(0), "")
    );
}
