//! Keeps the commands and flags of earlier releases working, although the help, the man pages and the
//! completion scripts show only their present spellings.

use std::ffi::OsString;

use clap::{Arg, Command};

/// The former commands, each with the words that replace it.
const COMMANDS: [(&str, &str); 14] = [
    ("balance", "account balance"),
    ("statement", "account statement"),
    ("credit", "account credit"),
    ("members", "cluster members"),
    ("upgrade", "cluster upgrade"),
    ("limits", "cluster limits"),
    ("cold", "backup"),
    ("restore", "backup restore"),
    ("transactions", "payments transactions"),
    ("trace", "payments trace"),
    ("reconcile", "payments reconcile"),
    ("inspect", "debug inspect"),
    ("history", "debug log"),
    ("profile", "debug profile"),
];

/// The renamed flags: the last word of their command, their former name and their present name.
const FLAGS: [(&str, &str, &str); 22] = [
    ("balance", "from", "since"),
    ("statement", "from", "since"),
    ("changes", "from", "first"),
    ("log", "from", "index"),
    ("export", "from", "store"),
    ("restore", "from", "store"),
    ("import", "from", "source"),
    ("rotate", "from", "previous-keys"),
    ("roll", "from", "older"),
    ("export", "to", "out"),
    ("fetch", "to", "out"),
    ("proxy", "to", "gateways"),
    ("members", "at", "addresses"),
    ("upgrade", "at", "addresses"),
    ("export", "every", "interval"),
    ("log", "since", "checkpoint"),
    ("new", "nodes", "node-count"),
    ("doctor", "watch", "duration"),
    ("profile", "slow-requests", "slowest"),
    ("drill", "moments", "restores"),
    ("bench", "tls", "with-tls"),
    ("bench", "rules", "with-rules"),
];

/// The benchmarks that earlier releases selected by a flag of the same name, each with the present
/// flag that takes the old flag's value.
const BENCHMARKS: [(&str, Option<&str>); 6] = [
    ("world", Some("--world")),
    ("roll", None),
    ("reads", Some("--transfers")),
    ("drill", None),
    ("exchanges", None),
    ("sites", None),
];

/// Lets a command and its subcommands accept the former names of their flags.
pub(crate) fn with_old_flags(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let with_alias = |flag: Arg| {
        let mut rows = FLAGS.into_iter();
        match rows.find(|(of, _, new)| *of == name && flag.get_long() == Some(*new)) {
            Some((_, old, _)) => flag.alias(old),
            None => flag,
        }
    };
    command.mut_args(with_alias).mut_subcommands(with_old_flags)
}

/// Replaces a former command in a line whose first word is the name of the binary.
pub(crate) fn with_present_command(mut line: Vec<OsString>) -> Vec<OsString> {
    let first = next_command(&line, 1);
    let Some(index) = first.map(|first| first + usize::from(line[first] == "help")) else {
        return line;
    };
    let word = line.get(index).cloned().unwrap_or_default();
    if word == "bench" {
        select_benchmark(&mut line, index + 1);
    }
    // `cold` also took its flags before its subcommand.
    if let Some(subcommand) = next_command(&line, index + 1).filter(|_| word == "cold") {
        line[index + 1..=subcommand].rotate_right(1);
    }
    if let Some((_, new)) = COMMANDS.into_iter().find(|(old, _)| word == *old) {
        line.splice(index..=index, new.split(' ').map(OsString::from));
    }
    line
}

/// Returns the index of the first word from `index` on that is neither a flag nor a flag's value.
/// Every flag that may precede a command has a value, or else ends the parsing as `--help` does.
fn next_command(line: &[OsString], index: usize) -> Option<usize> {
    let word = line.get(index)?.to_string_lossy();
    match word.starts_with('-') {
        true => next_command(line, index + if word.contains('=') { 1 } else { 2 }),
        false => Some(index),
    }
}

/// Turns the flag that selects a benchmark into a subcommand at `first`, where the flags begin.
fn select_benchmark(line: &mut Vec<OsString>, first: usize) {
    if next_command(line, first) == Some(first) {
        return;
    }
    for (name, value_flag) in BENCHMARKS {
        let Some((index, value)) = remove_flag(line, first, name) else {
            continue;
        };
        if let Some(flag) = value_flag {
            line.insert(index, format!("{flag}{value}").into());
        }
        // `--roll` accepted `--scrape`, and ignored it.
        if name == "roll"
            && let Some((index, value)) = remove_flag(line, first, "scrape")
            && value.is_empty()
            && index < line.len()
        {
            line.remove(index);
        }
        return line.insert(first, name.into());
    }
}

/// Removes a flag of `bench`. Returns its index, and the `=VALUE` or nothing that followed its name.
fn remove_flag(line: &mut Vec<OsString>, first: usize, name: &str) -> Option<(usize, String)> {
    let (index, value) = (first..line.len()).find_map(|index| {
        let value = line[index]
            .to_str()?
            .strip_prefix("--")?
            .strip_prefix(name)?;
        let is_flag =
            line[index - 1] != "--start-flag" && (value.is_empty() || value.starts_with('='));
        is_flag.then(|| (index, value.to_owned()))
    })?;
    line.remove(index);
    Some((index, value))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::{Cli, ParsedLine};

    /// Each released spelling, and after the arrow its present one.
    const SPELLINGS: &str = "\
balance 1 --from 2026-01 --to 2026-06 -> account balance 1 --since 2026-01 --to 2026-06
--output csv statement 1 --from=2026-01 -> --output csv account statement 1 --since=2026-01
--log=info credit --ledger 1 --account 1 -> --log=info account credit --ledger 1 --account 1
members --at a:1 --remove 4, 5 -> cluster members --addresses a:1 --remove 4,5
upgrade --at a:1 -> cluster upgrade --addresses a:1
limits --accounts-max 9 -> cluster limits --accounts-max 9
cold ls --cold s --keys k -> backup ls --cold s --keys k
cold --cold ls --group=1 --cold-keys k verify --replay -> backup verify --cold ls --group 1 --cold-keys k --replay
cold fetch --index 1 --to f -> backup fetch --index 1 --out f
restore --from s --take-over --data-dir restore -> backup restore --store s --take-over --data-dir restore
transactions --dismiss 1 -> payments transactions --dismiss 1
trace 1 --region de=a:1 -> payments trace 1 --region de=a:1
reconcile --map m -> payments reconcile --map m
inspect --data d -> debug inspect --data-dir d
inspect wal --data d -> debug inspect wal --data-dir d
history --from 9 -> debug log --index 9
profile --slow-requests -> debug profile --slowest
changes --from 9 -> changes --first 9
export --from s --to d --follow --every 1s -> export --store s --out d --follow --interval 1s
import --from a:1, b:1 --from-cluster 0 -> import --source a:1,b:1 --from-cluster 0
keys rotate --keys k --cold s --from j -> keys rotate --keys k --cold s --previous-keys j
proxy --to a:1 --tls d -> proxy --gateways a:1 --tls d
rules log --since 1-HASH -> rules log --checkpoint 1-HASH
cert new --domain bank.example --cluster 7 --nodes 3 -> cert new --domain bank.example --cluster 7 --node-count 3
doctor --watch 2s -> doctor --duration 2s
bench --tls --start-flag --roll -> bench --with-tls --start-flag=--roll
bench --rules -> bench --with-rules
bench --world -> bench world
bench --rate 9 --world w --regions a,b --replicas 1 -> bench world --world w --regions a,b --replicas 1 --rate 9
bench --world=w --io threads --data-dir d --duration 1s -> bench world --world w --io threads --data-dir d --duration 1s
bench --scrape 1s --roll --from p --cores 2 --groups 9 -> bench roll --older p --cores 2 --groups 9
bench --batch 1 --reads 9 --keys k --warmup 0s -> bench reads --transfers 9 --batch 1 --keys k --warmup 0s
bench --cold --drill --moments 2 -> bench drill --cold --restores 2 --groups 4 --across 250 --batch 200 --clients 32
bench --exchanges --threads 2 --seed 1 -> bench exchanges --threads 2 --seed 1 --replicas 1 --groups 2
bench --output json --sites --start-flag=--io=threads -> bench sites --start-flag=--io=threads --output json";

    #[test]
    fn every_released_spelling_parses_to_the_same_command_as_its_present_one() {
        let words = |line: &str| {
            let line = format!("quorate {line}").replace("HASH", &"0".repeat(64));
            Vec::from_iter(line.split(' ').map(OsString::from))
        };
        for (old, new) in SPELLINGS.lines().filter_map(|row| row.split_once(" -> ")) {
            let ParsedLine::Verb(read) = Cli::read(words(old)) else {
                panic!("{old} is refused");
            };
            let expected = Cli::try_parse_from(words(new)).expect(new);
            assert_eq!(format!("{read:?}"), format!("{expected:?}"), "{old}");
            assert_eq!(with_present_command(words(new)), words(new));
        }
        let commands = COMMANDS.map(|(old, _)| format!("{old} "));
        let flags = FLAGS.map(|(_, _, new)| format!("--{new}"));
        for name in commands.iter().chain(&flags) {
            assert!(SPELLINGS.contains(name), "{name} is not tested");
        }
    }

    #[test]
    fn a_former_command_shows_the_help_of_its_present_one() {
        for line in ["quorate help cold ls", "quorate cold ls --help"] {
            let read = Cli::read(line.split(' ').map(OsString::from));
            assert!(
                matches!(read, ParsedLine::Help(help) if help.contains("Usage: quorate backup ls"))
            );
        }
    }
}
