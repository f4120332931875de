//! Tests README, CONTRIBUTING and the pages in `docs`: their commands must run as written, and the
//! files, flags and example programs that they mention must exist.

mod commands;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::command_line::commands_from;

struct Page {
    name: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn pages() -> Vec<Page> {
    let mut names = vec!["README.md".to_owned(), "CONTRIBUTING.md".to_owned()];
    for folder in ["docs", "docs/reference", "docs/internals"] {
        let docs = fs::read_dir(root().join(folder)).expect("there are pages");
        let docs = docs.map(|entry| entry.expect("readable").file_name());
        let docs = docs.map(|name| name.into_string().expect("a plain name"));
        let docs = docs.filter(|name| name.ends_with(".md"));
        names.extend(docs.map(|name| format!("{folder}/{name}")));
    }
    names.sort();
    let read = |name: String| {
        let text = fs::read_to_string(root().join(&name)).expect("readable");
        Page { name, text }
    };
    names.into_iter().map(read).collect()
}

impl Page {
    /// Returns the contents of the page's fenced code blocks that are marked with `language`.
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

    /// Returns the page's inline code spans, which are the texts between backticks outside code
    /// blocks.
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
}

fn quorate(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(arguments).stdin(Stdio::null());
    command.output().expect("the binary runs")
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
fn commands_in_prose_stand_in_a_block_too() {
    let pages = pages();
    let blocks: Vec<String> = pages.iter().flat_map(|page| page.blocks("sh")).collect();
    for page in &pages {
        let is_command = |code: &&str| code.contains("cargo ") && code.contains(" -");
        for command in page.code().into_iter().filter(is_command) {
            let is_run = blocks.iter().any(|block| block.contains(command));
            assert!(
                is_run,
                "{}: `{command}` is in no `sh` block, so no test runs it",
                page.name
            );
        }
    }
}

/// Returns all flags that appear in the help of a subcommand.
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
    let mut flags_of = BTreeMap::new();
    for page in pages() {
        for code in page.code() {
            let Some(line) = code.strip_prefix("quorate ") else {
                continue;
            };
            let words: Vec<&str> = line.split(' ').collect();
            let is_verb = |word: &&&str| {
                !word.starts_with('-') && word.chars().all(|c| c.is_ascii_lowercase() || c == '-')
            };
            let command: Vec<&str> = words.iter().take_while(is_verb).copied().collect();
            let known = flags_of
                .entry(command.join(" "))
                .or_insert_with(|| flags(&command));
            for flag in words.iter().filter(|word| word.starts_with("--")) {
                let flag = flag.split('=').next().unwrap_or_default();
                assert!(known.contains(flag), "{}: `{code}`: {flag}", page.name);
            }
        }
    }
}

/// Two pages are exempt, because they describe the flags of the simulator and of cargo.
#[test]
fn flags_named_in_prose_exist() {
    let flags_of = |verb: String| flags(&Vec::from_iter(verb.split_whitespace()));
    let known: BTreeSet<String> = commands_from("").into_iter().flat_map(flags_of).collect();
    let others = ["docs/internals/simulation.md", "CONTRIBUTING.md"];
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

/// Every Rust block must be an excerpt of an example program, because the examples are compiled and
/// run. The comparison ignores white space and commas, so a page may format the code differently.
#[test]
fn programs_are_parts_of_examples() {
    let plain = |text: &str| text.replace(|c: char| c.is_whitespace() || c == ',', "");
    let folders = ["engine/examples", "engine/app/examples"].into_iter();
    let examples: Vec<String> = folders
        .flat_map(|folder| fs::read_dir(root().join(folder)).expect("there are examples"))
        .map(|entry| fs::read_to_string(entry.expect("readable").path()).expect("text"))
        .map(|text| plain(&text))
        .collect();
    for page in pages() {
        for block in page.blocks("rust") {
            let is_part = examples
                .iter()
                .any(|example| example.contains(&plain(&block)));
            assert!(
                is_part,
                "{}: no example contains this block:\n{block}",
                page.name
            );
        }
    }
}
