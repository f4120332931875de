//! Runs the commands in the manual's `sh` code blocks.
//!
//! The commands of a page run in order in one shell, in an empty folder and, where possible, in
//! their own network namespace. If this folder has a script with the page's name, that script runs
//! first and sets up what the page assumes. The variable `QUORATE_PAGES` selects further commands:
//!
//! - `registry` adds the commands that need TigerBeetle's Python client, and the pages that have a
//!   setup script.
//! - `all` adds the cargo and `.ci` commands, which run at the root of the checkout.
//! - `measurements` runs only the pages with measurements, also at the root of the checkout, with
//!   `target/release/quorate`. They need `QUORATE_RTT`, and `tigerbeetle` on the path.
#![expect(
    clippy::print_stdout,
    reason = "the test prints the commands that it runs"
)]

use std::fs;
use std::process::{Command, Output, Stdio};

use super::{Page, check, pages, quorate, root};

/// The commands that this test skips because a CI script runs them. Each entry has the start of the command, and the
/// script.
const ELSEWHERE: &[(&str, &str)] = &[
    (".ci/test", ".ci/run"),
    ("bench/official/run", ".ci/nightly"),
    ("install target", ".ci/packages"),
    ("apt install", ".ci/packages"),
    ("runuser", ".ci/packages"),
    ("systemctl enable", ".ci/packages"),
];
const MEASUREMENTS: [&str; 2] = ["docs/reference/loads.md", "docs/reference/performance.md"];
/// The page whose sections are run one by one, because each begins with another disaster.
const DISASTERS: &str = "docs/reference/disasters.md";
const ALONE: [&str; 4] = ["unshare", "--user", "--map-root-user", "--net"];

/// The start of every script. Its trap sends the signal repeatedly, because a job that has only just been forked still
/// has the shell's handler, and can miss the first signal.
const PRELUDE: &str = "set -e
ip link set lo up 2>/dev/null || true
trap 'while kill $(jobs -pr) 2>/dev/null; do sleep 1; done; wait' EXIT";

fn is_selected(kind: &str) -> bool {
    std::env::var("QUORATE_PAGES").is_ok_and(|selected| selected == kind)
}

fn has_namespaces() -> bool {
    let tried = Command::new(ALONE[0])
        .args(&ALONE[1..])
        .args(["ip", "link"])
        .output();
    tried.is_ok_and(|output| output.status.success())
}

/// Returns true, and reports that the page is skipped, if the machine has no `curl`.
fn lacks_curl(page: &str) -> bool {
    let tried = Command::new("curl").arg("--version").output();
    tried
        .inspect_err(|_| crate::skipping::skip("curl", page))
        .is_err()
}

fn lines(page: &Page) -> Vec<String> {
    let mut blocks = page.blocks("sh");
    blocks.retain(|block| !block.contains("pip install") || is_selected("registry"));
    let lines = blocks.iter().flat_map(|block| block.lines());
    lines.map(str::to_owned).collect()
}

fn is_for_the_checkout(line: &str) -> bool {
    // The program is the first word after any assignments of environment variables.
    let program = line.split(' ').find(|word| !word.contains('='));
    program.is_some_and(|program| program == "cargo" || program.starts_with(".ci/"))
}

fn path_with(folder: &str) -> String {
    let path = std::env::var("PATH").unwrap_or_default();
    format!("{}:{path}", root().join(folder).display())
}

fn run_in_a_folder(script: &str) -> Output {
    let folder = tempfile::tempdir().expect("a folder");
    // The README runs the binary where the build leaves it.
    fs::create_dir(folder.path().join("target")).expect("the folder is empty");
    let built = folder.path().join("target/release");
    std::os::unix::fs::symlink(root().join("tools/tests/pages/bin"), built).expect("it is new");
    // The limit only ends a script that hangs. The longest one loads four million transfers with an unoptimized build.
    Command::new("timeout")
        .args(["--kill-after=10", "1000"])
        .args(if has_namespaces() { &ALONE[..] } else { &[] })
        .args(["bash", "-c", script])
        .current_dir(folder.path())
        .env("PATH", path_with("tools/tests/pages/bin"))
        .env("QUORATE_BINARY", env!("CARGO_BIN_EXE_quorate"))
        .env("QUORATE_LOG", "warn")
        .stdin(Stdio::null())
        .output()
        .expect("there is a shell")
}

fn fails_in_the_checkout(line: &str) -> bool {
    println!("$ {line}");
    let mut shell = Command::new("bash");
    // Removes the variables that cargo set for this test. Build scripts watch them, and would
    // otherwise run again.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            shell.env_remove(name);
        }
    }
    let status = shell
        .args(["-c", line])
        .current_dir(root())
        .env("PATH", path_with("target/release"))
        .env_remove("QUORATE_PAGES")
        .stdin(Stdio::null())
        .status();
    !status.expect("there is a shell").success()
}

fn check_in_a_folder(page: &Page, lines: &[String]) {
    let name = page.name.trim_start_matches("docs/").replace(".md", ".sh");
    let assumed = fs::read_to_string(root().join("tools/tests/pages").join(name));
    if assumed.is_ok() && !(is_selected("registry") && has_namespaces()) {
        crate::skipping::skip("QUORATE_PAGES=registry", &page.name);
        return;
    }
    let text = lines.join("\n");
    if text.contains("curl ") && lacks_curl(&page.name) {
        return;
    }
    let _ports =
        (text.contains("quorate demo") && !has_namespaces()).then(crate::demo::usual_ports);
    let script = [PRELUDE, &assumed.unwrap_or_default(), &text].join("\n");
    check(
        &format!("{}:\n{script}", page.name),
        &run_in_a_folder(&script),
    );
}

#[test]
#[ignore = "slow"]
fn every_command_runs_as_it_stands() {
    let (measures, mut long) = (is_selected("measurements"), Vec::new());
    for page in pages() {
        let mut lines = lines(&page);
        lines.retain(|line| !ELSEWHERE.iter().any(|(start, _)| line.starts_with(start)));
        if MEASUREMENTS.contains(&page.name.as_str()) != measures || page.name == DISASTERS {
            continue;
        }
        long.extend(lines.extract_if(.., |line| measures || is_for_the_checkout(line)));
        if !lines.is_empty() {
            check_in_a_folder(&page, &lines);
        }
    }
    long.retain(|line| (measures || is_selected("all")) && fails_in_the_checkout(line));
    assert!(long.is_empty(), "failed: {long:#?}");
}

/// An example setup from the page about disasters, and the recovery procedures that start from it.
struct Example {
    name: String,
    /// The example's first block, which defines variables and functions.
    definitions: String,
    /// The example's second code block, which creates its clusters.
    founding: String,
    /// The name and the commands of each procedure.
    procedures: Vec<(String, String)>,
}

fn examples(page: &str) -> Vec<Example> {
    let mut examples = Vec::new();
    for section in page.split("\n## ").skip(1) {
        let (heading, text) = section.split_once('\n').expect("a section has text");
        let (name, text) = (heading.to_lowercase().replace(' ', "_"), text.to_owned());
        let section = Page { name, text };
        let (blocks, name) = (section.blocks("sh"), section.name);
        if heading.starts_with("The example") {
            let [definitions, founding] = blocks.try_into().expect("an example has two blocks");
            examples.push(Example {
                name,
                definitions,
                founding,
                procedures: Vec::new(),
            });
        } else if !blocks.is_empty() {
            let steps = blocks.join(&format!("\nbetween_{name}\n"));
            let example = examples.last_mut().expect("an example comes first");
            example.procedures.push((name, steps));
        }
    }
    examples
}

impl Example {
    /// Creates and fills the example's clusters only once, because evicted history takes long to make.
    /// Then runs each procedure on a copy, between the procedure's `before_` and `after_` functions in
    /// `disasters.sh`.
    fn run(&self, functions: &str) {
        let (example, prepared) = (&self.name, tempfile::tempdir().expect("a folder"));
        let run = |steps: &str| {
            let (prepared, definitions) = (prepared.path().display(), &self.definitions);
            let script =
                format!("{PRELUDE}\nPREPARED={prepared}\n{functions}\n{definitions}\n{steps}");
            check(steps, &run_in_a_folder(&script));
        };
        run(&format!("{}\nprepare_{example}", self.founding));
        let recover = |(name, steps): &(String, String)| {
            run(&format!(
                "resume_{example}\nbefore_{name}\n{steps}\nafter_{name}"
            ));
        };
        std::thread::scope(|scope| {
            for procedures in self.procedures.chunks(3) {
                scope.spawn(|| procedures.iter().for_each(recover));
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn every_command_for_a_disaster_recovers_from_it() {
    if !(is_selected("registry") && has_namespaces()) {
        return crate::skipping::skip("QUORATE_PAGES=registry", "it also needs namespaces");
    }
    let read = |path| fs::read_to_string(root().join(path)).expect(path);
    let (page, functions) = (
        read(DISASTERS),
        read("tools/tests/pages/reference/disasters.sh"),
    );
    let examples = examples(&page);
    let procedures = examples.iter().flat_map(|example| &example.procedures);
    let rows = page.lines().filter(|line| line.starts_with("| ["));
    assert_eq!(procedures.count(), rows.count());
    std::thread::scope(|scope| {
        for example in &examples {
            scope.spawn(|| example.run(&functions));
        }
    });
}

#[test]
#[ignore = "slow"]
fn every_command_for_tls_leads_to_a_first_transfer() {
    if !(is_selected("registry") && has_namespaces()) {
        return crate::skipping::skip("QUORATE_PAGES=registry", "it also needs namespaces");
    }
    let blocks: Vec<String> = pages().iter().flat_map(|page| page.blocks("sh")).collect();
    let with = |part| {
        blocks
            .iter()
            .find(|block| block.contains(part))
            .expect(part)
            .as_str()
    };
    let steps = [
        "--tls tls/node-$1",
        "cert add client payments",
        "quorate proxy",
        "lookup_accounts([2])",
    ];
    let script = format!(
        "{PRELUDE}\n{}\necho after $SECONDS s",
        steps.map(with).join("\n")
    );
    let output = run_in_a_folder(&script);
    check(&script, &output);
    let printed = String::from_utf8_lossy(&output.stdout);
    let (_, time) = printed
        .split_once("\n10\nafter ")
        .expect("the payee has its money");
    println!("a first transfer over TLS after {time}");
}

#[test]
fn commands_that_run_elsewhere_are_still_there() {
    let lines: Vec<String> = pages().iter().flat_map(lines).collect();
    for (start, script) in ELSEWHERE {
        assert!(lines.iter().any(|line| line.starts_with(start)), "{start}");
        let text = fs::read_to_string(root().join(script)).expect("a script");
        assert!(text.contains(start), "{script} lacks {start}");
    }
}

#[test]
fn no_command_hides_in_a_block_of_text() {
    for block in pages().iter().flat_map(|page| page.blocks("text")) {
        let is_command = |line: &str| line.starts_with("quorate ") || is_for_the_checkout(line);
        assert!(!block.lines().any(is_command), "{block}");
    }
}

#[test]
fn measurements_have_flags_that_exist() {
    let mut pages = pages();
    pages.retain(|page| MEASUREMENTS.contains(&page.name.as_str()));
    for line in pages.iter().flat_map(lines) {
        if let Some(words) = line.strip_prefix("quorate ") {
            let words = words.split(' ').take_while(|word| *word != ">");
            let arguments: Vec<&str> = words.chain(["--help"]).collect();
            check(&line, &quorate(&arguments));
        }
    }
}

#[test]
fn the_first_payment_of_the_readme_takes_three_commands() {
    if lacks_curl("README.md") {
        return;
    }
    let blocks = pages()
        .into_iter()
        .find(|page| page.name == "README.md")
        .map(|page| page.blocks("sh"));
    let block = &blocks.expect("there is a README")[1];
    assert_eq!(block.replace("\\\n", "").lines().count(), 3, "{block}");
    let _ports = (!has_namespaces()).then(crate::demo::usual_ports);
    let output = run_in_a_folder(&format!("{PRELUDE}\n{block}"));
    check(block, &output);
    let printed = String::from_utf8_lossy(&output.stdout);
    for promised in [r#""status":"created""#, r#""credits_posted":"102500""#] {
        assert_contains!(printed, promised);
    }
}
