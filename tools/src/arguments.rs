//! The command line: the list of subcommands, their common flags, and the layout of `--help`.
//!
//! The flags of a subcommand are in its own file. All help texts come from doc comments.

use std::ffi::OsString;
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory, FromArgMatches, Parser, Subcommand};
use log::LevelFilter;

use crate::catalogue::usage;
use crate::choices::{Format, Output};
use crate::failure::Failure;
use crate::settings::given::Settings;
use crate::settings::join_lists;
use crate::verbs::books::{account, transfer, trial_balance};
use crate::verbs::{
    backup, bench, cert, changes, cluster, completion, config, debug, demo, doctor, examples,
    explain, export, format, import, keys, man, payments, plan, proxy, rules, start, status,
};

/// The sections of the list of subcommands: the first subcommand of each, and its heading.
const SECTIONS: [(&str, &str); 4] = [
    ("demo", "Try"),
    ("account", "Use"),
    ("format", "Run"),
    ("cluster", "Maintain"),
];

/// The version. It includes the commit if the build had `QUORATE_COMMIT` set, as builds of packages do.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let version = env!("CARGO_PKG_VERSION");
    option_env!("QUORATE_COMMIT").map_or(version.into(), |commit| format!("{version} ({commit})"))
});

const EXAMPLES: &str = "\
Examples:
  quorate demo
  quorate bench
  quorate doctor --data-dir /var/lib/quorate
  quorate examples cluster

`quorate help COMMAND` explains a command. The exit codes are 0 (success), 1 (failure), \
2 (wrong usage), 3 (unhealthy or degraded) and 4 (unsuitable environment).";

/// A ledger on a thread-per-core, multi-Raft storage engine.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = VERSION.as_str(), after_help = EXAMPLES, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) verb: Verb,

    /// Format of standard output: text for people, one JSON document for programs, or CSV from the
    /// commands that print a table
    #[arg(
        long,
        global = true,
        value_enum,
        default_value_t,
        env = "QUORATE_OUTPUT",
        help_heading = "General"
    )]
    pub(crate) output: Format,

    /// Lowest level of the log lines on standard error: off, error, warn, info, debug or trace
    /// [default: info for commands that run for long, such as start, otherwise warn]
    #[arg(
        long,
        global = true,
        value_parser = parse_level,
        value_name = "LEVEL",
        env = "QUORATE_LOG",
        help_heading = "General"
    )]
    pub(crate) log: Option<LevelFilter>,
}

/// The subcommands, in the order in which the help lists them.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run a sample bank on three temporary nodes, or an empty ledger for tests
    Demo(demo::Arguments),
    /// Benchmark a temporary or a running cluster, and verify the result
    Bench(Box<bench::Arguments>),
    /// Check whether this machine is suitable, and suggest fixes
    Doctor(doctor::Arguments),
    /// Print worked examples, by topic
    Examples(examples::Arguments),
    /// Explain an error code or a status of the ledger
    Explain(explain::Arguments),
    /// Create and load accounts, and show their balances, statements and credit limits
    Account(account::Arguments),
    /// Make, post, void, show and load transfers and chains
    Transfer(transfer::Arguments),
    /// List the balances of each ledger, and check that they add up
    TrialBalance(trial_balance::Arguments),
    /// Stream the changes of the ledger as lines of JSON
    Changes(changes::Arguments),
    /// Write accounts and transfers as Parquet files
    Export(export::Arguments),
    /// Copy a running TigerBeetle cluster and compare every balance
    Import(import::Arguments),
    /// Check, approve and put a region's rules, and explain what they have refused
    Rules(rules::Arguments),
    /// Prepare a data folder for a node
    Format(format::Arguments),
    /// Run a node from its data folder
    Start(Box<start::Arguments>),
    /// Check and show the settings of a node
    Config(config::Arguments),
    /// Forward local TigerBeetle clients to the nodes over TLS
    Proxy(proxy::Arguments),
    /// Show whether a cluster is healthy, and which nodes lead
    Status(status::Arguments),
    /// Find the best sites for the replicas, leaders and deciders of a bank
    Plan(plan::Arguments),
    /// Change the members of a cluster, upgrade it, and raise its limits
    Cluster(cluster::Arguments),
    /// List, verify and restore the backup in the object store
    Backup(backup::Arguments),
    /// List, trace and reconcile the payments between groups and regions
    Payments(payments::Arguments),
    /// Examine data folders, log entries and running nodes
    Debug(debug::Arguments),
    /// Create, renew, revoke and list TLS certificates, and make tokens
    Cert(cert::Arguments),
    /// Create, rotate and check the keys for encryption at rest
    Keys(keys::Arguments),
    /// Print a completion script for your shell
    Completion(completion::Arguments),
    /// Write the man pages
    Man(man::Arguments),
}

impl Verb {
    /// Returns the log level that applies without `--log`.
    pub(crate) const fn usual_log(&self) -> LevelFilter {
        let logs_progress = match self {
            Self::Start(_) | Self::Proxy(_) | Self::Import(_) | Self::Status(_) => true,
            Self::Backup(backup) => backup.logs_progress(),
            Self::Cluster(cluster) => cluster.logs_progress(),
            _ => false,
        };
        match logs_progress {
            true => LevelFilter::Info,
            false => LevelFilter::Warn,
        }
    }
}

/// The result of parsing a command line.
pub(crate) enum ParsedLine {
    /// A valid command line with a subcommand to run.
    Verb(Box<Cli>),
    /// A request for the help or the version, with the text to print.
    Help(String),
    /// An invalid command line, with the requested output format as far as it can be parsed.
    Refused(Output, Failure),
}

impl Cli {
    /// Parses a command line whose first word is the name of the binary. For `start` it adds the
    /// settings from the environment and the settings file.
    pub(crate) fn read(line: impl IntoIterator<Item = OsString>) -> ParsedLine {
        let line = join_lists(line);
        let settings = match Settings::of(&line) {
            Ok(settings) => settings,
            Err(failure) => return ParsedLine::Refused(wanted_output(&line), failure),
        };
        let mut words = line.clone();
        words.extend(settings.words());
        let mut command = Self::command().mut_args(|flag| without_overridden_variable(flag, &line));
        if line.iter().any(|word| word == "-h") {
            command = command.mut_subcommands(start::with_short_help);
        }
        let matches = lay_out_help(command).try_get_matches_from(words);
        match matches.and_then(|matches| Self::from_arg_matches(&matches)) {
            Ok(mut cli) => {
                if let Verb::Start(start) = &mut cli.verb {
                    start.operation.settings = settings;
                }
                ParsedLine::Verb(Box::new(cli))
            }
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
                ) =>
            {
                ParsedLine::Help(error.render().to_string())
            }
            Err(error) => {
                let failure = settings
                    .lack(&error)
                    .unwrap_or_else(|| settings.blame(refusal(&error, &line)));
                ParsedLine::Refused(wanted_output(&line), failure)
            }
        }
    }
}

/// Detaches a global flag from its environment variable if the flag is on the command line.
///
/// Otherwise clap would refuse an invalid value in the variable before it sees the overriding flag after the
/// subcommand.
fn without_overridden_variable(flag: Arg, line: &[OsString]) -> Arg {
    let long = format!("--{}", flag.get_long().unwrap_or_default());
    let mut words = line.iter().filter_map(|word| word.to_str());
    match words.any(|word| word.split('=').next() == Some(&long)) {
        true => flag.env(None),
        false => flag,
    }
}

/// Sets the help template of a command and of all its subcommands.
///
/// The first paragraph of `after_help` holds the examples. It moves into the template, which clap
/// does not wrap, so that the examples can be pasted from a terminal of any width.
fn lay_out_help(command: Command) -> Command {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    if command.get_name() == "quorate" {
        for verb in command.get_subcommands() {
            let name = verb.get_name();
            let section = SECTIONS.iter().find(|(first, _)| *first == name);
            template.extend(section.map(|(_, heading)| format!("\n{heading}:\n")));
            template += &format!("  {name:<14}{}\n", verb.get_about().unwrap_or_default());
        }
        template += "\nOptions:\n{options}";
    } else {
        template += "\n{all-args}";
    }
    let after = command.get_after_help().unwrap_or_default().to_string();
    let (examples, notes) = after.split_once("\n\n").unwrap_or((&after, ""));
    command
        .help_template(format!("{template}\n\n{examples}{{after-help}}"))
        .after_help(notes.to_owned())
        .mut_subcommands(lay_out_help)
}

fn parse_level(text: &str) -> Result<LevelFilter, String> {
    text.parse()
        .map_err(|_| "expected off, error, warn, info, debug or trace".to_owned())
}

/// Returns the output format that a command line requests, although clap has rejected the line.
fn wanted_output(line: &[OsString]) -> Output {
    let after_flag = line
        .windows(2)
        .any(|pair| pair[0] == "--output" && pair[1] == "json");
    if after_flag || line.iter().any(|word| word == "--output=json") {
        Output::Json
    } else {
        Output::Text
    }
}

/// Converts an error of clap into a `Failure`: its first paragraph becomes the cause, and its tips
/// become the fix. Credentials in URLs are hidden.
fn refusal(error: &clap::Error, line: &[OsString]) -> Failure {
    let words: Vec<_> = line
        .iter()
        .skip(1)
        .map(|word| word.to_string_lossy())
        .collect();
    let hide = |text: String| {
        let secrets = words
            .iter()
            .filter_map(|word| word.split_once("://")?.1.rsplit_once('@'));
        secrets.fold(text, |text, (secret, _)| {
            text.replace(&format!("//{secret}@"), "//(hidden)@")
        })
    };
    let location = hide(format!("the command line:  quorate {}", words.join(" ")));
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return Failure::new(&usage::COMMAND_LINE, "no command was given", location);
    }
    let message = hide(error.render().to_string());
    let mut paragraphs = message.split("\n\n").map(str::trim);
    let cause = paragraphs
        .next()
        .unwrap_or_default()
        .trim_start_matches("error: ")
        .to_owned();
    let tips = message
        .lines()
        .filter_map(|line| line.trim().strip_prefix("tip: "))
        .map(str::to_owned);
    let usages = message
        .lines()
        .filter_map(|line| line.strip_prefix("Usage: "))
        .map(str::to_owned);
    let fix = tips
        .chain(usages)
        .chain(usage::COMMAND_LINE.fix.iter().map(|&line| line.to_owned()));
    let fix = fix.collect();
    Failure::new(&usage::COMMAND_LINE, cause, location).with_fix(fix)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    /// The most commands that the main help lists, and the most lines of any help page.
    const COMMANDS_MAX: usize = 26;
    const HELP_LINES_MAX: usize = 200;

    fn words(line: &str) -> impl Iterator<Item = OsString> {
        // The pieces at odd positions were inside double quotes, so they are not split at spaces.
        let words = line
            .split('"')
            .enumerate()
            .flat_map(|(at, piece)| piece.split(move |letter| at % 2 == 0 && letter == ' '));
        let words = words.filter(|word| !word.is_empty());
        words.map(|word| OsString::from(word.trim_matches('\'')))
    }

    fn read(line: &str) -> ParsedLine {
        Cli::read(words(line))
    }

    /// Returns every command with the words that call it.
    fn commands() -> Vec<(String, Command)> {
        let mut all = vec![("quorate".to_owned(), Cli::command())];
        let mut next = 0;
        while let Some((line, command)) = all.get(next).cloned() {
            let below = command.get_subcommands();
            all.extend(below.map(|one| (format!("{line} {}", one.get_name()), one.clone())));
            next += 1;
        }
        all
    }

    fn help(line: &str) -> String {
        let ParsedLine::Help(help) = read(line) else {
            panic!("{line} prints no help");
        };
        help
    }

    #[test]
    fn the_definitions_hold_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_verb_has_examples_and_they_parse() {
        for (line, command) in commands() {
            let help = command.get_after_help().unwrap_or_default().to_string();
            let examples = Vec::from_iter(help.lines().filter(|one| one.starts_with("  quorate ")));
            assert!(!examples.is_empty() || words(&line).count() > 2, "{line}");
            for example in examples {
                Cli::try_parse_from(words(example)).expect(example);
            }
        }
    }

    #[test]
    fn the_help_is_short() {
        assert!(Cli::command().get_subcommands().count() <= COMMANDS_MAX);
        for (line, _) in commands() {
            let command = lay_out_help(Cli::command()).term_width(100);
            let help = command.try_get_matches_from(words(&format!("{line} --help")));
            let lines = help.expect_err(&line).to_string().lines().count();
            assert!(lines <= HELP_LINES_MAX, "{line}: {lines} lines");
        }
        let flags = |line| help(line).matches("\n      --").count();
        assert_eq!(flags("quorate start -h"), 12 + 2);
        assert!(flags("quorate start --help") > 50);
    }

    /// Flags with the same name must take the same kind of value, unless the value is optional.
    #[test]
    fn every_flag_is_described_and_has_one_meaning() {
        let mut kinds: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (line, mut command) in commands() {
            command.build();
            for flag in command.get_arguments() {
                assert!(flag.get_help().is_some(), "{line} {}", flag.get_id());
                let values = flag.get_num_args().unwrap_or_default();
                if values.min_values() == 0 && values.takes_values() {
                    continue;
                }
                let name = flag.get_value_names().filter(|_| values.takes_values());
                let name = name.map_or("", |names| names[0].as_str());
                let kind = match name.rsplit('=').next().unwrap_or(name) {
                    "FILE" | "DIR" => "PATH",
                    "IP:PORT" => "HOST:PORT",
                    kind => kind,
                };
                if let Some(long) = flag.get_long() {
                    kinds.entry(long.into()).or_default().insert(kind.into());
                }
            }
        }
        kinds.retain(|long, kinds| kinds.len() > 1 || long == "from");
        assert!(kinds.is_empty(), "{kinds:?}");
    }

    #[test]
    fn a_wrong_line_is_refused_with_its_cause_and_a_fix() {
        let ParsedLine::Refused(Output::Json, failure) =
            read("quorate bench --replica 3 --output json")
        else {
            panic!("the flag is called --replicas");
        };
        let text = failure.to_string();
        assert!(text.starts_with("error[E1001]"), "{text}");
        assert!(text.contains("unexpected argument '--replica'"), "{text}");
        assert!(text.contains("--replicas"), "{text}");
        assert!(
            text.contains("where     the command line:  quorate bench --replica 3"),
            "{text}"
        );
    }

    #[test]
    fn a_wrong_line_is_repeated_without_its_credentials() {
        for line in ["start --colt s3://key:sesame@b", "start s3://key:sesame@b"] {
            let ParsedLine::Refused(_, failure) = read(&format!("quorate {line}")) else {
                panic!("{line} is wrong");
            };
            let text = failure.to_string();
            assert!(
                text.contains("s3://(hidden)@b") && !text.contains("sesame"),
                "{text}"
            );
        }
    }

    #[test]
    fn help_and_version_are_answers_and_an_empty_line_is_not() {
        assert!(matches!(read("quorate --help"), ParsedLine::Help(_)));
        assert!(matches!(read("quorate bench --help"), ParsedLine::Help(_)));
        assert!(matches!(read("quorate --version"), ParsedLine::Help(_)));
        assert!(matches!(
            read("quorate"),
            ParsedLine::Refused(Output::Text, _)
        ));
    }
}
