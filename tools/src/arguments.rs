//! The command line: subcommands, their common flags, and the text of `--help`.
//!
//! The flags of one subcommand are in its own file.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Parser, Subcommand, ValueEnum};
use log::LevelFilter;

use crate::catalogue::usage;
use crate::failure::Failure;
use crate::settings::given::Settings;
use crate::settings::join_lists;
use crate::verbs::{
    balance, bench, cert, changes, cold, completion, config, credit, doctor, examples, explain,
    format, history, import, inspect, limits, man, members, proxy, start, status, transactions,
    upgrade,
};

const TEMPLATE: &str = "\
{about-with-newline}
{usage-heading} {usage}

Try:
  bench         Start a cluster here, load it, check the result, report
  doctor        Examine this machine, with advice
  examples      Worked examples, by topic
  explain       Explain an error code

Run:
  format        Prepare a data folder for a node
  start         Run the node that lives in a data folder
  config        Check and show the settings of a node
  proxy         Carry TigerBeetle's clients to the nodes over TLS
  status        Ask a cluster whether it is safe and who leads
  balance       Tell what accounts hold or held, and what came and went
  changes       Stream what happens in the ledger, as lines of JSON
  import        Take a running TigerBeetle cluster over, and compare every balance
  credit        Show and set how much an account may owe
  limits        Show how full the ledger's tables are, and raise their limits
  transactions  List open transactions and what they wait for
  history       Read entries of a group back, however old they are

Care:
  members       Show, add, remove and replace the nodes of a running cluster
  upgrade       Switch on what is new, once all nodes run the newer program
  inspect       Examine the data folder of a stopped node
  cert          Make, renew and list certificates for TLS
  keys          Make, rotate and check keys for encrypted disks
  cold          List, verify and fetch segments in the object store
  completion    Print a completion script for your shell
  man           Write the man pages
  help          Explain a command

Options:
{options}{after-help}";

const EXAMPLES: &str = "\
Examples:
  quorate bench
  quorate doctor --data-dir /var/lib/quorate
  quorate examples cluster

Exit codes: 0 done, 1 failed, 2 usage, 3 unhealthy or degraded, 4 environment.";

/// A ledger on a thread-per-core, multi-Raft storage engine.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = env!("QUORATE_VERSION"), help_template = TEMPLATE, after_help = EXAMPLES, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) verb: Verb,

    /// Text for people, or one JSON document for programs, on standard output
    #[arg(
        long,
        global = true,
        value_enum,
        default_value_t,
        env = "QUORATE_OUTPUT",
        help_heading = "General"
    )]
    pub(crate) output: Output,

    /// Which log lines to print on standard error: off, error, warn, info, debug, trace [default: info for start, proxy and import, else warn]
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

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Start a cluster here, load it, check the result, report
    Bench(bench::Arguments),
    /// Examine this machine, with advice
    Doctor(doctor::Arguments),
    /// Worked examples, by topic
    Examples(examples::Arguments),
    /// Explain an error code
    Explain(explain::Arguments),
    /// Prepare a data folder for a node
    Format(format::Arguments),
    /// Run the node of a data folder
    Start(Box<start::Arguments>),
    /// Show, add, remove and replace the nodes of a running cluster
    Members(members::Arguments),
    /// Switch on what is new, once all nodes run the newer program
    Upgrade(upgrade::Arguments),
    /// Forward connections of TigerBeetle's clients on this machine to the nodes over TLS
    Proxy(proxy::Arguments),
    /// Show whether a cluster is healthy, and which nodes lead
    Status(status::Arguments),
    /// Examine the data folder of a stopped node
    Inspect(inspect::Arguments),
    /// Make, renew and list certificates for TLS
    Cert(cert::Arguments),
    /// Make, rotate and check keys for encrypted disks
    Keys(crate::verbs::keys::Arguments),
    /// List, verify and fetch segments in the object store
    Cold(cold::Arguments),
    /// Tell what accounts hold, held at any moment, or moved in a period
    Balance(balance::Arguments),
    /// Stream what happens in the ledger, from any change on, as lines of JSON
    Changes(changes::Arguments),
    /// Take a running TigerBeetle cluster over, with its history, and compare every balance
    Import(import::Arguments),
    /// Show and set how far an account may go beyond its own money
    Credit(credit::Arguments),
    /// Show how full the tables of each group are, and raise their limits
    Limits(limits::Arguments),
    /// List open transactions over groups and regions, with their age and what they wait for
    Transactions(transactions::Arguments),
    /// Read a group's entries from any index on, wherever they are kept
    History(history::Arguments),
    /// Print a completion script for your shell
    Completion(completion::Arguments),
    /// Check and show the settings of a node
    Config(config::Arguments),
    /// Write the man pages
    Man(man::Arguments),
}

impl Verb {
    /// The default log level.
    pub(crate) const fn usual_log(&self) -> LevelFilter {
        match self {
            Self::Start(_)
            | Self::Proxy(_)
            | Self::Import(_)
            | Self::Members(_)
            | Self::Upgrade(_) => LevelFilter::Info,
            _ => LevelFilter::Warn,
        }
    }
}

/// The format of standard output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    // People.
    #[default]
    Text,
    // Programs.
    Json,
}

/// What drives a node's disk and sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Io {
    // glommio and a ring of the log's own; needs io_uring.
    Glommio,
    // Plain threads; works where io_uring is barred.
    Threads,
}

/// What a command line turned out to be.
pub(crate) enum Reading {
    /// Something to do.
    Verb(Box<Cli>),
    /// A request for help or the version; the text is the answer.
    Asked(String),
    /// An invalid command line, with the requested output format as far as it can be parsed.
    Refused(Output, Failure),
}

impl Cli {
    /// Reads a command line, the program's name first.
    pub(crate) fn read(line: impl IntoIterator<Item = OsString>) -> Reading {
        let line = join_lists(line);
        let settings = match Settings::of(&line) {
            Ok(settings) => settings,
            Err(failure) => return Reading::Refused(wanted_output(&line), failure),
        };
        match Self::try_parse_from(line.iter().cloned().chain(settings.words())) {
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

fn parse_level(text: &str) -> Result<LevelFilter, String> {
    text.parse()
        .map_err(|_| "expected off, error, warn, info, debug or trace".to_owned())
}

/// The output format requested by a line that cannot be parsed.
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

/// clap's message in the form of all our errors: its first paragraph is the cause, its tips the fix.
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
    use clap::CommandFactory;

    use super::*;

    fn read(line: &str) -> Reading {
        Cli::read(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn the_definitions_hold_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_lists_every_verb() {
        let listed: Vec<&str> = TEMPLATE
            .lines()
            .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
            .collect();
        for verb in Cli::command().get_subcommands() {
            assert!(
                listed.contains(&verb.get_name()),
                "{} is missing in the template",
                verb.get_name()
            );
        }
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
