//! Checks README, CONTRIBUTING and the pages in docs: their commands run as they are, and files, flags and programs in
//! them exist.
//!
//! - Commands to type are in blocks marked `sh`. Those of a page run one after the other in one shell, in an empty folder
//!   and a network of their own.
//! - `QUORATE_PAGES=all` also runs the commands of cargo and `.ci`, at the root of the checkout; `QUORATE_PAGES=registry`
//!   those that need a package registry.
//! - `ELSEWHERE` lists every command that is not run here, with the reason.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// A page, how a command in it begins, and why it is not run here.
const ELSEWHERE: &[(&str, &str, &str)] = &[
    ("README.md", "cargo test --workspace", "runs this test"),
    ("docs/operating.md", "install ", "changes the machine"),
    (
        "docs/consensus.md",
        "cd tla",
        "needs a checkout of etcd-io/raft and Java",
    ),
    ("docs/consensus.md", "./validate.sh", "the same"),
    ("docs/benchmarks.md", "java ", "needs HdrHistogram.jar"),
    (
        "docs/simulation.md",
        "cargo run --release -p sim -- shrink",
        "needs a seed that fails",
    ),
    (
        "docs/tigerbeetle.md",
        "bench/official/run",
        "runs by itself, and runs this test",
    ),
];

/// Its commands measure for minutes or hours. Only their flags are checked.
const MEASUREMENTS: &str = "docs/performance.md";

/// Precedes each page's commands. Like a person, it repeats `status` until the nodes have started, and continues although
/// `doctor` suggests improvements.
const WRAPPER: &str = r#"#!/bin/sh
case "$1" in
status) for _ in $(seq 100); do "$QUORATE_BINARY" "$@" && exit; sleep 1; done; exit 3 ;;
doctor) "$QUORATE_BINARY" "$@"; [ $? != 2 ]; exit ;;
*) exec "$QUORATE_BINARY" "$@" ;;
esac
"#;

const PRELUDE: &str = "set -e
ip link set lo up 2>/dev/null || true
trap 'kill $(jobs -p) 2>/dev/null; wait' EXIT
";

struct Page {
    name: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// All pages but the decisions, which have no commands.
fn pages() -> Vec<Page> {
    let mut names = vec!["README.md".to_owned(), "CONTRIBUTING.md".to_owned()];
    let docs = fs::read_dir(root().join("docs")).expect("there are pages");
    let docs = docs.map(|entry| entry.expect("readable").file_name());
    let docs = docs.map(|name| name.into_string().expect("a plain name"));
    names.extend(
        docs.filter(|name| name.ends_with(".md"))
            .map(|name| format!("docs/{name}")),
    );
    names.sort();
    let read = |name: String| {
        let text = fs::read_to_string(root().join(&name)).expect("readable");
        Page { name, text }
    };
    names.into_iter().map(read).collect()
}

impl Page {
    /// The texts of its blocks in this language.
    fn blocks(&self, language: &str) -> Vec<String> {
        let mut blocks = Vec::new();
        let mut lines = self.text.lines();
        while let Some(line) = lines.next() {
            if let Some(found) = line.strip_prefix("```") {
                let block: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
                if found == language {
                    blocks.push(block.join("\n"));
                }
            }
        }
        blocks
    }

    /// The text between backticks in its prose.
    fn code(&self) -> Vec<&str> {
        let mut is_prose = true;
        let prose = self.text.lines().filter(|line| {
            let fence = line.starts_with("```");
            is_prose ^= fence;
            is_prose && !fence
        });
        prose
            .flat_map(|line| line.split('`').skip(1).step_by(2))
            .collect()
    }

    fn is_elsewhere(&self, line: &str) -> bool {
        ELSEWHERE
            .iter()
            .any(|(page, start, _)| *page == self.name && line.starts_with(start))
    }
}

/// The commands of a page: those for its shell, and those for the root of the checkout.
fn commands(page: &Page) -> (String, Vec<String>) {
    let asked = std::env::var("QUORATE_PAGES").unwrap_or_default();
    let (mut shell, mut at_root) = (String::new(), Vec::new());
    for block in page.blocks("sh") {
        if block.contains("pip install") {
            if asked == "registry" {
                writeln!(shell, "{block}").expect("memory");
            }
            continue;
        }
        for line in block.lines().filter(|line| !page.is_elsewhere(line)) {
            // Behind variables of the environment.
            let program = line.split(' ').find(|word| !word.contains('='));
            let program = program.unwrap_or_default();
            if program != "cargo" && !program.starts_with(".ci/") {
                writeln!(shell, "{line}").expect("memory");
            } else if asked == "all" {
                at_root.push(line.to_owned());
            }
        }
    }
    (shell, at_root)
}

fn quorate(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(arguments).stdin(Stdio::null());
    command.output().expect("the binary runs")
}

/// Runs the script in a network of its own, if the system allows that.
fn run(script: &str) -> Output {
    let folder = tempfile::tempdir().expect("a folder");
    let bin = folder.path().join("bin");
    fs::create_dir(&bin).expect("a folder");
    fs::write(bin.join("quorate"), WRAPPER).expect("writable");
    let alone = ["unshare", "--user", "--map-root-user", "--net"];
    let can = Command::new(alone[0])
        .args(&alone[1..])
        .arg("true")
        .output();
    let can = can.is_ok_and(|output| output.status.success());
    let mut line = vec!["timeout", "--kill-after=10", "500"];
    line.extend(if can { &alone[..] } else { &[] });
    line.extend(["bash", "-c", script]);
    let path = std::env::var("PATH").unwrap_or_default();
    let made = Command::new("chmod")
        .arg("+x")
        .arg(bin.join("quorate"))
        .status();
    assert!(made.is_ok_and(|status| status.success()));
    let place = folder.path().join("place");
    fs::create_dir(&place).expect("a folder");
    Command::new(line[0])
        .args(&line[1..])
        .current_dir(place)
        .env("PATH", format!("{}:{path}", bin.display()))
        .env("QUORATE_BINARY", env!("CARGO_BIN_EXE_quorate"))
        .env("QUORATE_LOG", "warn")
        .stdin(Stdio::null())
        .output()
        .expect("there is a shell")
}

fn check(what: &str, output: &Output) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{what}\n{}\n{}\n{}",
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
}

#[test]
fn every_command_runs_as_it_stands() {
    for page in pages().iter().filter(|page| page.name != MEASUREMENTS) {
        let (shell, at_root) = commands(page);
        if !shell.trim().is_empty() {
            let script = format!("{PRELUDE}{shell}");
            check(&format!("{}:\n{script}", page.name), &run(&script));
        }
        for line in at_root {
            println!("{}: {line}", page.name);
            let mut command = Command::new("bash");
            command.args(["-c", &line]).current_dir(root());
            command.env_remove("QUORATE_PAGES").stdin(Stdio::null());
            check(&line, &command.output().expect("there is a shell"));
        }
    }
}

#[test]
fn commands_in_prose_stand_in_a_block_too() {
    let pages = pages();
    let blocks: Vec<String> = pages.iter().flat_map(|page| page.blocks("sh")).collect();
    for page in &pages {
        let is_command = |code: &&str| code.contains("cargo ") && code.contains(" -");
        for command in page.code().into_iter().filter(is_command) {
            let is_run = blocks.iter().any(|block| block.contains(command));
            let is_run = is_run || page.is_elsewhere(command);
            assert!(is_run, "{}: `{command}` is in no block `sh`", page.name);
        }
    }
}

#[test]
fn commands_that_run_elsewhere_are_still_there() {
    let pages = pages();
    for (name, start, _) in ELSEWHERE {
        let page = pages.iter().find(|page| page.name == *name);
        let page = page.expect("the page is there");
        let blocks = page.blocks("sh");
        let mut lines = blocks.iter().flat_map(|block| block.lines());
        let mut code = page.code().into_iter();
        let is_there = lines.any(|line| line.starts_with(start))
            || code.any(|command| command.starts_with(start));
        assert!(is_there, "{name}: {start}");
    }
}

/// Blocks marked `text` have commands for other machines.
#[test]
fn commands_that_are_not_run_have_flags_that_exist() {
    let pages = pages();
    let page = pages.iter().find(|page| page.name == MEASUREMENTS);
    let mut blocks = page.expect("the page is there").blocks("sh");
    blocks.extend(pages.iter().flat_map(|page| page.blocks("text")));
    let lines = blocks.iter().flat_map(|block| block.lines());
    for line in lines.filter_map(|line| line.strip_prefix("quorate ")) {
        let mut arguments: Vec<&str> = line.split(' ').collect();
        arguments.push("--help");
        check(line, &quorate(&arguments));
    }
}

/// The flags of a command, as its help lists them.
fn flags(command: &[&str]) -> BTreeSet<String> {
    let output = quorate(&[command, &["--help"]].concat());
    check(&command.join(" "), &output);
    let help = String::from_utf8(output.stdout).expect("text");
    let words = help.split(|c: char| !c.is_alphanumeric() && c != '-');
    let flags = words.filter(|word| word.starts_with("--"));
    flags.map(str::to_owned).collect()
}

#[test]
fn commands_named_in_prose_exist_with_their_flags() {
    for page in pages() {
        for code in page.code() {
            let Some(line) = code.strip_prefix("quorate ") else {
                continue;
            };
            let words: Vec<&str> = line.split(' ').collect();
            let has_second = ["cold", "inspect"].contains(&words[0]);
            let is_verb = |word: &&&str| word.chars().all(|c| c.is_ascii_lowercase());
            let command = words.iter().take(1 + usize::from(has_second));
            let command: Vec<&str> = command.take_while(is_verb).copied().collect();
            let known = flags(&command);
            for flag in words.iter().filter(|word| word.starts_with("--")) {
                let flag = flag.split('=').next().unwrap_or_default();
                assert!(known.contains(flag), "{}: `{code}`: {flag}", page.name);
            }
        }
    }
}

/// Those of the simulator and of cargo are other programs' flags.
#[test]
fn flags_named_in_prose_exist() {
    let verbs = [
        "format", "start", "status", "balance", "changes", "import", "history", "bench", "doctor",
        "inspect", "cold", "members", "upgrade", "limits",
    ];
    let known: BTreeSet<String> = verbs.iter().flat_map(|verb| flags(&[verb])).collect();
    let others = ["docs/simulation.md", "CONTRIBUTING.md"];
    for page in pages() {
        let code = page.code().into_iter();
        for flag in code.filter(|code| code.starts_with("--") && code.len() > 2) {
            let name = flag.split([' ', '=']).next().unwrap_or_default();
            let is_known = known.contains(name) || others.contains(&page.name.as_str());
            assert!(is_known, "{}: `{flag}`", page.name);
        }
    }
}

#[test]
fn files_named_in_prose_exist() {
    let mut gone = Vec::new();
    for page in pages() {
        let is_path = |code: &&str| code.ends_with(".rs") && code.contains('/');
        for path in page.code().into_iter().filter(is_path) {
            if !root().join(path).exists() {
                gone.push(format!("{}: {path}", page.name));
            }
        }
    }
    assert!(gone.is_empty(), "{gone:#?}");
}

/// Programs are compiled and run as examples; how they are laid out on a page is its own matter.
#[test]
fn programs_are_parts_of_examples() {
    let plain = |text: &str| text.replace(|c: char| c.is_whitespace() || c == ',', "");
    let examples = fs::read_dir(root().join("engine/examples")).expect("there are examples");
    let examples: Vec<String> = examples
        .map(|entry| fs::read_to_string(entry.expect("readable").path()).expect("text"))
        .map(|text| plain(&text))
        .collect();
    for page in pages() {
        for block in page.blocks("rust") {
            let is_part = examples
                .iter()
                .any(|example| example.contains(&plain(&block)));
            assert!(is_part, "{}: in no example:\n{block}", page.name);
        }
    }
}
