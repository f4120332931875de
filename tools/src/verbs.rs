//! The subcommands. Each has one file with its flags, its logic and its output.

pub(crate) mod backup;
pub(crate) mod balance;
pub(crate) mod bench;
pub(crate) mod books;
pub(crate) mod cert;
pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod cold;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod credit;
pub(crate) mod debug;
pub(crate) mod demo;
pub(crate) mod doctor;
pub(crate) mod examples;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod format;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod keys;
pub(crate) mod limits;
pub(crate) mod log_entries;
pub(crate) mod man;
pub(crate) mod members;
pub(crate) mod payments;
pub(crate) mod plan;
pub(crate) mod profile;
pub(crate) mod proxy;
mod reassign;
pub(crate) mod rebalance;
pub(crate) mod reconcile;
pub(crate) mod restore;
pub(crate) mod rules;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod trace;
pub(crate) mod transactions;
mod unique_ids;
pub(crate) mod upgrade;

use crate::answer::Answer;
use crate::arguments::Verb;
use crate::catalogue::usage;
use crate::choices::Format;
use crate::failure::Failure;

pub(crate) fn run(verb: &Verb, format: Format) -> Result<Answer, Failure> {
    // Forbid core dumps, because most commands can hold a private key or credentials. A node without TLS is exempt, but
    // the engine forbids dumps itself if it loads encryption keys.
    if !matches!(verb, Verb::Start(arguments) if arguments.tls.is_none()) {
        engine::keys::forbid_core_dumps();
    }
    crate::private::withhold(match verb {
        // These commands write public files, such as certificates, which a node may read as another user.
        Verb::Bench(_) | Verb::Cert(_) | Verb::Man(_) | Verb::Rules(_) => 0o022,
        _ => 0o007,
    });
    let output = format.of_errors();
    match verb {
        Verb::Account(arguments) => books::account::run(arguments, format),
        Verb::Transfer(arguments) => books::transfer::run(arguments, format),
        Verb::TrialBalance(arguments) => books::trial_balance::run(arguments, format),
        Verb::Rules(arguments) => rules::run(arguments, format),
        _ if format == Format::Csv => Err(prints_no_csv()),
        Verb::Backup(arguments) => backup::run(arguments, output),
        Verb::Bench(arguments) => bench::run(arguments, output),
        Verb::Cert(arguments) => cert::run(arguments, output),
        Verb::Cluster(arguments) => cluster::run(arguments, output),
        Verb::Config(arguments) => config::run(arguments, output),
        Verb::Man(arguments) => man::run(arguments),
        Verb::Demo(arguments) => demo::run(arguments, output),
        Verb::Export(arguments) => export::run(arguments, output),
        Verb::Doctor(arguments) => doctor::run(arguments, output),
        Verb::Examples(arguments) => examples::run(arguments, output),
        Verb::Explain(arguments) => explain::run(arguments, output),
        Verb::Format(arguments) => format::run(arguments, output),
        Verb::Proxy(arguments) => proxy::run(arguments, output),
        Verb::Start(arguments) => start::run(arguments, output),
        Verb::Status(arguments) => status::run(arguments, output),
        Verb::Import(arguments) => import::run(arguments, output),
        Verb::Keys(arguments) => keys::run(arguments, output),
        Verb::Changes(arguments) => changes::run(arguments),
        Verb::Payments(arguments) => payments::run(arguments, output),
        Verb::Plan(arguments) => plan::run(arguments, output),
        Verb::Debug(arguments) => debug::run(arguments, output),
        Verb::Completion(arguments) => Ok(completion::run(arguments)),
    }
}

fn prints_no_csv() -> Failure {
    let cause = "only transfer, trial-balance, account create, show, load and statement, and rules try, report, log, marked and totals print CSV";
    let failure = Failure::new(&usage::COMMAND_LINE, cause, "--output or QUORATE_OUTPUT");
    failure.with_fix(vec!["give  --output text  or  --output json".to_owned()])
}
