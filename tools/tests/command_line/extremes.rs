//! Gives extreme values to every flag of every command, and endless files to the flags that read a file.
//!
//! The commands and their flags are taken from the help, which clap writes from their definitions, so
//! a new flag is tested without a change here.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, Output};

use super::{command, quorate};
use crate::cluster::Node;
use crate::operator::{format, lone};
use crate::ports::free_address;
use crate::processes::{KillOnDrop, client, create_accounts, create_transfers, signal, transfers};

/// Text that would clear a terminal, set its title and reverse what follows.
const HOSTILE: &str = "a\x1b[2J\x1b]0;t\x07\u{9b}1m\r\u{202e}z";
const U32_MAX: &str = "4294967295";
const U64_MAX: &str = "18446744073709551615";

/// Each command's required arguments. The cluster, the addresses and the data folder come from the
/// environment. Commands that would run for long are given a missing file, so they end after checking
/// their flags.
const NEEDS: &str = "\
backup fetch: --cold=STORE --group=0 --index=1 --out=fetched
backup ls: --cold=STORE
backup verify: --cold=STORE
bench reads: --transfers=1
cert new: --domain=bank.example --node-count=1
cert renew: none
cert revoke: none
cluster members: --dry-run
cluster rebalance: --duration=1s
cluster upgrade: --dry-run
config: check
debug histograms: --duration=1ms
debug log: --count=1
doctor: --data-dir=none --duration=1ms
format: --data-dir=new --cluster=5 --node=1 --nodes=1=127.0.0.1:1 --segment=4MiB
keys check: --keys=file:file
keys rotate: --keys=file:file
proxy: --gateways=ADDRESS --tls=none";

/// The commands with a flag whose purpose is to wait for as long as its value says.
const WAITING: [[&str; 2]; 4] = [
    ["cluster rebalance", "--duration"],
    ["debug histograms", "--duration"],
    ["doctor", "--duration"],
    ["status", "--watch"],
];

/// Returns the extreme values for a flag whose value has this name in the help.
fn extremes(kind: &str) -> &'static [&'static str] {
    match kind {
        "SIZE" => &["0", "1", U64_MAX],
        "TIME" => &["1ns", "7000000d"],
        "N" | "ID" | "INDEX" | "NODE" | "LEDGER" | "LIST" | "UID" => {
            &["0", "65535", U32_MAX, U64_MAX]
        }
        "AMOUNT" | "ACCOUNT" | "CLUSTER" => &["340282366920938463463374607431768211454"],
        "THETA" => &["NaN", "inf"],
        "CLASS" => &["lock:18446744073709551615"],
        _ => &[HOSTILE],
    }
}

/// Returns the arguments of a command and of its subcommands. Each has three parts: the command, the flag (empty for a
/// positional argument), and the name of the value.
fn arguments(verb: &str) -> Vec<[String; 3]> {
    // The short help has the simpler layout, but the short help of `start` lacks most flags.
    let help = quorate(&format!(
        "{verb} {}",
        if verb == "start" { "--help" } else { "-h" }
    ))
    .stdout;
    let (mut found, mut heading) = (Vec::new(), "");
    for line in help.lines() {
        let first = line.split_whitespace().next().unwrap_or_default();
        let indent = line.len() - line.trim_start().len();
        let word = line
            .split_whitespace()
            .nth(usize::from(first.starts_with("--")));
        let kind = word.filter(|word| word.starts_with(['<', '[']) && !word.ends_with(':'));
        let kind = kind.map(|kind| kind.trim_matches(['<', '>', '[', ']', '.']));
        match (heading, indent, kind) {
            (_, 0, _) => heading = line,
            ("Try:" | "Run:" | "Maintain:" | "Commands:", 2, _) if first != "help" => {
                found.extend(arguments(format!("{verb} {first}").trim()));
            }
            // These are the same for all commands.
            ("General:", ..) if verb != "explain" => {}
            ("Examples:", ..) => {}
            (_, 2 | 6, Some(kind)) if !verb.is_empty() => {
                let flag = if first.starts_with("--") { first } else { "" };
                found.push([verb, flag, kind].map(str::to_owned));
            }
            _ => {}
        }
    }
    found
}

/// Returns what is wrong with the way in which a command has ended.
fn fault(output: &Output) -> Option<String> {
    let printed = [&output.stdout[..], &output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    let is_active = |letter: char| (letter.is_control() && letter != '\n') || letter == '\u{202e}';
    let is_orderly = matches!(output.status.code(), Some(0..=4)) && !printed.contains("E5002");
    (!is_orderly || printed.contains(is_active)).then(|| format!("{}: {printed:?}", output.status))
}

fn run(mut command: Command, dir: &Path) -> Output {
    command.current_dir(dir).output().expect("the binary runs")
}

#[test]
#[ignore = "slow"]
fn no_value_of_any_flag_causes_a_panic_or_reaches_the_terminal_unescaped() {
    let (base, address) = (tempfile::tempdir().expect("a folder"), free_address(1));
    let [running, stopped] = ["running", "stopped"].map(|name| base.path().join(name));
    for dir in [&running, &stopped] {
        format(dir, "1", &format!("1={address}"));
    }
    let mut node = Node::start(&running, "");
    node.log.says("this node leads");
    create_accounts(&mut client(&lone(address), 1));
    let mut all = arguments("");
    assert!(all.len() > 150, "{all:?}");
    all.retain(|[verb, flag, _]| verb != "start" && !WAITING.contains(&[verb, flag]));
    // `bench --data-dir` is skipped, because the benchmark would really run if it could create the
    // folder.
    all.retain(|[verb, flag, _]| !verb.starts_with("bench") || flag != "--data-dir");
    let try_one = |[verb, flag, _]: &[String; 3], value: &str| {
        let dir = tempfile::tempdir_in(base.path()).expect("a folder");
        fs::write(dir.path().join("file"), "").expect("a file");
        let needs = NEEDS
            .lines()
            .find_map(|line| line.strip_prefix(&format!("{verb}: ")));
        let needs = needs
            .unwrap_or_default()
            .replace("ADDRESS", &address.to_string());
        let needs = needs.replace("STORE", &format!("file://{}", dir.path().display()));
        let is_other = |word: &&str| {
            word.split('=')
                .next()
                .filter(|it| it.starts_with("--"))
                .unwrap_or("")
                != flag
        };
        let mut command = command(verb);
        command.args(needs.split_whitespace().filter(is_other));
        command.arg(if flag.is_empty() {
            value.to_owned()
        } else {
            format!("{flag}={value}")
        });
        command
            .env("QUORATE_CLUSTER", "5")
            .env("QUORATE_BENCH_DIR", "file/none")
            .env("QUORATE_DATA_DIR", &stopped);
        command.env("QUORATE_ADDRESSES", address.to_string());
        let fault = fault(&run(command, dir.path()))?;
        Some(format!("{verb} {flag} {value:?}: {fault}\n"))
    };
    let try_all = |part: &[[String; 3]]| -> String {
        let cases = part
            .iter()
            .flat_map(|it| extremes(&it[2]).iter().map(move |value| (it, value)));
        cases
            .filter_map(|(argument, value)| try_one(argument, value))
            .collect()
    };
    let faults: String = std::thread::scope(|scope| {
        let parts: Vec<_> = all
            .chunks(50)
            .map(|part| scope.spawn(|| try_all(part)))
            .collect();
        parts
            .into_iter()
            .map(|part| part.join().expect("no panic"))
            .collect()
    });
    assert!(faults.is_empty(), "{faults}");
    signal(node.process.child.id(), "-TERM");
    node.log.says("has stopped");
}

#[test]
fn a_node_works_with_the_smallest_and_the_largest_values_that_a_check_accepts() {
    let (base, address) = (tempfile::tempdir().expect("a folder"), free_address(1));
    let dir = base.path().join(HOSTILE);
    format(&dir, "1", &format!("1={address}"));
    let store = format!("file://{}/cold", base.path().display());
    let usual = [
        ("QUORATE_COLD", &*store),
        ("QUORATE_ADMIN", "none"),
        ("QUORATE_IO", "threads"),
    ];
    let mut ends = [Vec::new(), Vec::new()];
    for [_, flag, kind] in arguments("start")
        .iter()
        .filter(|[_, flag, _]| !matches!(&**flag, "--cluster" | "--accept-loss"))
    {
        let variable = format!("QUORATE{}", flag[1..].replace('-', "_").to_uppercase());
        let is_accepted = |value: &&&str| {
            let mut check = command("config check");
            check
                .envs(usual)
                .env("QUORATE_DATA_DIR", &dir)
                .env(&variable, value);
            let output = run(check, base.path());
            assert_eq!(fault(&output), None, "{flag} {value:?}");
            output.status.success()
        };
        let accepted: Vec<&&str> = extremes(kind).iter().filter(is_accepted).collect();
        for (end, value) in ends.iter_mut().zip([accepted.first(), accepted.last()]) {
            end.extend(value.map(|value| (variable.clone(), **value)));
        }
    }
    for (first, end) in [1, 2].into_iter().zip(ends) {
        assert!(end.len() > 10, "{end:?}");
        let mut start = command("start");
        start.envs(usual).envs(end).env("QUORATE_DATA_DIR", &dir);
        let log = base.path().join("log");
        start.current_dir(&base);
        start.stderr(fs::File::create(&log).expect("a file"));
        let mut node = KillOnDrop(start.spawn().expect("the binary runs"));
        let mut client = client(&lone(address), first);
        create_accounts(&mut client);
        create_transfers(&mut client, &transfers(first * 100, 100));
        signal(node.0.id(), "-TERM");
        let status = node.0.wait().expect("it is ours");
        let (stdout, stderr) = (Vec::new(), fs::read(log).expect("a file"));
        // The second start finds the snapshots of the first run, which took snapshots as often as it could.
        let printed = String::from_utf8_lossy(&stderr).into_owned();
        assert!(!printed.contains("manifest-"), "{printed}");
        assert_eq!(
            (
                fault(&Output {
                    status,
                    stdout,
                    stderr
                }),
                status.code()
            ),
            (None, Some(0))
        );
    }
}

#[test]
fn a_log_that_would_fill_the_disk_is_refused_before_anything_is_written() {
    let base = tempfile::tempdir().expect("a folder");
    let line =
        "format --data-dir new --cluster 5 --node 1 --nodes 1=127.0.0.1:1 --preallocate 9999TiB";
    let printed = run(command(line), base.path()).stderr;
    assert!(
        printed.starts_with(b"error[E1096]"),
        "{}",
        printed.escape_ascii()
    );
    assert!(!base.path().join("new").exists());
}

#[test]
fn a_word_that_is_not_utf8_and_json_are_harmless_too() {
    let base = tempfile::tempdir().expect("a folder");
    let mut bench = command("bench --data-dir /dev/null/none --hlog");
    bench.arg(OsStr::from_bytes(b"\xff"));
    assert_eq!(fault(&run(bench, base.path())), None);
    let mut inspect = command("debug inspect --output json --data-dir");
    inspect.arg(HOSTILE);
    let output = run(inspect, base.path());
    assert_eq!(fault(&output), None);
    let reply: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(reply["error"]["where"], HOSTILE);
}

#[test]
fn an_endless_or_overlong_file_is_refused_with_its_limit() {
    let base = tempfile::tempdir().expect("a folder");
    let base = base.path();
    format(&base.join("n"), "1", &format!("1={}", free_address(1)));
    run(
        command("cert new --domain bank.example --regions de --out bank"),
        base,
    );
    let keys: String = (0..5_000).map(|key| format!("k{key}=1\n")).collect();
    fs::write(
        base.join("prefix.toml"),
        format!("[{}]\n{keys}", "p".repeat(20_000)),
    )
    .expect("a file");
    fs::write(base.join("dense.toml"), "a.".repeat(400_000)).expect("a file");
    for link in ["w_sites.csv", "n/addresses.toml"] {
        std::os::unix::fs::symlink("/dev/zero", base.join(link)).expect("a link");
    }
    let start = "start --data-dir n --admin none --reserve-transfers 0";
    for (line, limit) in [
        ("config check --config /dev/zero", "1 MiB"),
        ("config check --config prefix.toml", "100 bytes"),
        ("config check --config dense.toml", "64 KiB"),
        (&format!("{start} --admin-token-file /dev/zero"), "1 MiB"),
        (
            &format!("{start} --map /dev/zero --region-tls bank/region-de"),
            "1 MiB",
        ),
        (start, "64 KiB"),
        ("bench world --world w --regions a,b", "64 MiB"),
        ("debug inspect segment /dev/zero", "256 MiB"),
    ] {
        let printed = String::from_utf8(run(command(line), base).stderr).expect("text");
        assert!(
            printed.contains(&format!("longer than {limit}")),
            "{line}: {printed}"
        );
    }
}
