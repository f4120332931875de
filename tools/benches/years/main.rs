//! Checks on real node processes that a ledger runs in bounded space, and measures how it does.
//!
//! The exit code is 0 if all checks passed, 1 if one failed, and 2 for wrong usage.

mod books;
mod checks;
mod growth;
mod lifecycle;
mod site;
mod splitting;
mod store_trouble;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use bench::options::Io;
use clap::Parser;
use cold::location::Location;

use crate::checks::{CHECKS, Check, Settings};

/// Checks on real node processes that the costs of a ledger do not grow with its history, and that
/// it answers for its oldest transfers.
#[derive(Debug, Parser)]
#[command(name = "years", version, max_term_width = 100, after_help = table())]
struct Arguments {
    /// The checks to run, one after the other. Without any, nothing is run.
    #[arg(value_name = "CHECK", value_parser = named)]
    checks: Vec<&'static Check>,
    /// Run a few million transfers, and put no bounds on times, rates and the size of snapshots.
    #[arg(long)]
    quick: bool,
    /// Let the nodes use threads, on a machine that does not allow io_uring.
    #[arg(long)]
    threads: bool,
    /// Number of transfers, or of accounts [default: the check's own]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1_000_000..))]
    size: Option<u64>,
    /// A bucket at an endpoint on this machine, for the check `retries`.
    #[arg(long, value_name = "ADDRESS")]
    bucket: Option<Location>,
    /// Folder in which to create the temporary data [default: the system's temporary folder]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// `cargo bench` passes this flag.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let settings = Settings {
        io: if arguments.threads {
            Io::Threads
        } else {
            Io::Glommio
        },
        bucket: arguments.bucket,
        data_dir: arguments.data_dir,
        size: arguments.size,
        is_quick: arguments.quick,
    };
    let (say, mut has_passed) = (|line: &str| _ = writeln!(std::io::stdout(), "{line}"), true);
    for check in arguments.checks {
        say(check.name);
        let result = check.run(&settings, &say);
        has_passed &= result
            .inspect_err(|error| say(&format!("FAILED  {error}: {error:?}")))
            .unwrap_or(false);
    }
    ExitCode::from(u8::from(!has_passed))
}

fn named(name: &str) -> Result<&'static Check, String> {
    CHECKS
        .iter()
        .find(|check| check.name == name)
        .ok_or_else(|| {
            let names = Vec::from_iter(CHECKS.iter().map(|check| check.name));
            format!("the checks are {}", names.join(", "))
        })
}

/// Returns the list of checks for the help text.
fn table() -> String {
    let line = |check: &Check| format!("  {}\n      {}\n", check.name, check.does);
    format!("Checks:\n{}", String::from_iter(CHECKS.iter().map(line)))
}
