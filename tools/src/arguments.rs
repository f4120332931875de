//! The command line: the list of subcommands, their common flags, and the layout of `--help`.
//!
//! The flags of a subcommand are in its own file. All help texts come from doc comments.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory, FromArgMatches, Parser, Subcommand};
use log::LevelFilter;

use crate::catalogue::usage;
use crate::choices::{Format, Output};
use crate::failure::Failure;
use crate::settings::given::Settings;
use crate::settings::join_lists;
use crate::verbs::books::{account, statement, transfer, trial_balance};
use crate::verbs::{
    balance, bench, cert, changes, cold, completion, config, credit, debug, demo, doctor, examples,
    explain, export, format, history, import, inspect, keys, limits, man, members, plan, profile,
    proxy, reconcile, restore, rules, start, status, trace, transactions, upgrade,
};

/// The sections of the list of subcommands: the first subcommand of each, and its heading.
const SECTIONS: [(&str, &str); 4] = [
    ("demo", "Try"),
    ("account", "Use"),
    ("format", "Run"),
    ("members", "Maintain"),
];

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
#[command(name = "quorate", version = env!("QUORATE_VERSION"), after_help = EXAMPLES, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) verb: Verb,

    /// Format of standard output: text for people, one JSON document for programs, or CSV from the
    /// commands account, transfer, statement and trial-balance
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
    /// [default: info for start, proxy, import, members and upgrade, otherwise warn]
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
    /// Run a sample bank on three temporary nodes, to try the API and kill nodes
    Demo(demo::Arguments),
    /// Benchmark a temporary or a running cluster, and verify the result
    Bench(Box<bench::Arguments>),
    /// Check whether this machine is suitable, and suggest fixes
    Doctor(doctor::Arguments),
    /// Print worked examples, by topic
    Examples(examples::Arguments),
    /// Explain an error code or a status of the ledger
    Explain(explain::Arguments),
    /// Create, show and load accounts
    Account(account::Arguments),
    /// Make, post, void, show and load transfers and chains
    Transfer(transfer::Arguments),
    /// List the transfers of an account with a running balance
    Statement(statement::Arguments),
    /// List the balances of each ledger, and check that they add up
    TrialBalance(trial_balance::Arguments),
    /// Show current or past balances of accounts, or totals by period
    Balance(balance::Arguments),
    /// Stream the changes of the ledger as lines of JSON
    Changes(changes::Arguments),
    /// Write accounts and transfers as Parquet files
    Export(export::Arguments),
    /// Copy a running TigerBeetle cluster and compare every balance
    Import(import::Arguments),
    /// Show and set the credit limit of an account
    Credit(credit::Arguments),
    /// Check, approve and put a region's rules, and explain what they have refused
    Rules(rules::Arguments),
    /// Prepare a data folder for a node
    Format(format::Arguments),
    /// Prepare a node of a new cluster from a backup, or keep a standby
    Restore(Box<restore::Arguments>),
    /// Run a node from its data folder
    Start(Box<start::Arguments>),
    /// Check and show the settings of a node
    Config(config::Arguments),
    /// Forward local TigerBeetle clients to the nodes over TLS
    Proxy(proxy::Arguments),
    /// Show whether a cluster is healthy, and which nodes lead
    Status(status::Arguments),
    /// Show how full each group's tables are, and raise their limits
    Limits(limits::Arguments),
    /// List open cross-group transactions and what they wait for
    Transactions(transactions::Arguments),
    /// Follow one payment through its groups, regions and decider
    Trace(trace::Arguments),
    /// Find the best sites for the replicas, leaders and deciders of a bank
    Plan(plan::Arguments),
    /// Take a flame graph or the slowest requests from a running node
    Profile(profile::Arguments),
    /// Collect what support needs to understand a cluster
    Debug(debug::Arguments),
    /// Settle the payments between regions after a restore
    Reconcile(reconcile::Arguments),
    /// Read the log entries of a group, including archived ones
    History(history::Arguments),
    /// Show, add, remove and replace the nodes of a running cluster
    Members(members::Arguments),
    /// Enable new features after all nodes run the newer version
    Upgrade(upgrade::Arguments),
    /// Examine the data folder of a stopped node
    Inspect(inspect::Arguments),
    /// Create, renew, revoke and list TLS certificates
    Cert(cert::Arguments),
    /// Create, rotate and check the keys for encryption at rest
    Keys(keys::Arguments),
    /// List, verify and fetch segments in the object store
    Cold(cold::Arguments),
    /// Print a completion script for your shell
    Completion(completion::Arguments),
    /// Write the man pages
    Man(man::Arguments),
}

impl Verb {
    /// Returns the log level that applies without `--log`.
    pub(crate) const fn usual_log(&self) -> LevelFilter {
        match self {
            Self::Start(_)
            | Self::Proxy(_)
            | Self::Restore(_)
            | Self::Import(_)
            | Self::Members(_)
            | Self::Upgrade(_) => LevelFilter::Info,
            _ => LevelFilter::Warn,
        }
    }
}

/// The result of parsing a command line.
pub(crate) enum Reading {
    /// A valid command line with a subcommand to run.
    Verb(Box<Cli>),
    /// A request for the help or the version, with the text to print.
    Asked(String),
    /// An invalid command line, with the requested output format as far as it can be parsed.
    Refused(Output, Failure),
}

impl Cli {
    /// Parses a command line whose first word is the name of the binary. For `start` it adds the
    /// settings from the environment and the settings file.
    pub(crate) fn read(line: impl IntoIterator<Item = OsString>) -> Reading {
        let line = join_lists(line);
        let settings = match Settings::of(&line) {
            Ok(settings) => settings,
            Err(failure) => return Reading::Refused(wanted_output(&line), failure),
        };
        let words = line.iter().cloned().chain(settings.words());
        let command = Self::command().mut_args(|flag| without_overridden_variable(flag, &line));
        let matches = lay_out_help(command).try_get_matches_from(words);
        match matches.and_then(|matches| Self::from_arg_matches(&matches)) {
            Ok(mut cli) => {
                if let Verb::Start(start) = &mut cli.verb {
                    start.operation.settings = settings;
                }
                Reading::Verb(Box::new(cli))
            }
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
                ) =>
            {
                Reading::Asked(error.render().to_string())
            }
            Err(error) => {
                let failure = settings
                    .lack(&error)
                    .unwrap_or_else(|| settings.blame(refusal(&error, &line)));
                Reading::Refused(wanted_output(&line), failure)
            }
        }
    }
}

/// Removes the environment variable of a global flag that was typed. Otherwise clap would refuse an
/// invalid variable before it sees the flag that follows the subcommand.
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
    let place = hide(format!("the command line:  quorate {}", words.join(" ")));
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return Failure::new(&usage::COMMAND_LINE, "no command was given", place);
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
    Failure::new(&usage::COMMAND_LINE, cause, place).with_fix(fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Reading {
        // The pieces at odd positions were inside double quotes, so they are not split at spaces.
        let words = line
            .split('"')
            .enumerate()
            .flat_map(|(at, piece)| piece.split(move |letter| at % 2 == 0 && letter == ' '));
        let words = words.filter(|word| !word.is_empty());
        Cli::read(words.map(|word| OsString::from(word.trim_matches('\''))))
    }

    #[test]
    fn the_definitions_hold_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_verb_has_examples_and_they_parse() {
        for verb in Cli::command().get_subcommands() {
            let help = verb
                .get_after_help()
                .map(ToString::to_string)
                .unwrap_or_default();
            let examples: Vec<&str> = help
                .lines()
                .filter(|line| line.starts_with("  quorate "))
                .collect();
            assert!(!examples.is_empty(), "{} has no examples", verb.get_name());
            for example in examples {
                assert!(matches!(read(example), Reading::Verb(_)), "{example}");
            }
        }
    }

    #[test]
    fn every_flag_is_described() {
        for verb in Cli::command().get_subcommands() {
            for flag in verb.get_arguments() {
                assert!(
                    flag.get_help().is_some(),
                    "{} {}",
                    verb.get_name(),
                    flag.get_id()
                );
            }
        }
    }

    #[test]
    fn a_wrong_line_is_refused_with_its_cause_and_a_fix() {
        let Reading::Refused(Output::Json, failure) =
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
            let Reading::Refused(_, failure) = read(&format!("quorate {line}")) else {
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
        assert!(matches!(read("quorate --help"), Reading::Asked(_)));
        assert!(matches!(read("quorate bench --help"), Reading::Asked(_)));
        assert!(matches!(read("quorate --version"), Reading::Asked(_)));
        assert!(matches!(read("quorate"), Reading::Refused(Output::Text, _)));
    }
}
