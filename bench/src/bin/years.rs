//! The `years` command, which checks on real node processes that a ledger runs in bounded space.
//!
//! - The exit code is 0 if all checks passed, 1 if one failed, and 2 for wrong usage.
//! - Under `cargo run`, it first builds the `quorate` binary from the same sources.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use bench::years::{CHECKS, Check, Settings};
use clap::Parser;
use cold::location::Location;

/// Checks on real node processes that the costs of a ledger do not grow with its history, and that
/// it answers for its oldest transfers.
#[derive(Debug, Parser)]
#[command(name = "years", version, max_term_width = 100, after_help = table())]
struct Arguments {
    /// The checks to run, one after the other.
    #[arg(required = true, value_name = "CHECK", value_parser = named)]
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
    /// The binary of a released version, for the check `upgrade`.
    #[arg(long, value_name = "FILE")]
    older: Option<PathBuf>,
    /// A bucket at an endpoint on this machine, for the check `retries`.
    #[arg(long, value_name = "ADDRESS")]
    bucket: Option<Location>,
    /// Folder in which to create the temporary data [default: the system's temporary folder]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The binary that the nodes run [default: the quorate in the folder of this command, which is
    /// rebuilt first under cargo run]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

fn main() -> ExitCode {
    let (arguments, mut settings) = (Arguments::parse(), Settings::default());
    settings.program = match bench::program::locate(arguments.program.as_deref()) {
        Ok(program) => program,
        Err(error) => {
            _ = writeln!(std::io::stderr(), "error: {error}");
            return ExitCode::from(2);
        }
    };
    (settings.older, settings.bucket) = (arguments.older, arguments.bucket);
    (settings.size, settings.is_quick) = (arguments.size, arguments.quick);
    settings.data_dir = arguments.data_dir;
    if arguments.threads {
        settings.io = bench::options::Io::Threads;
    }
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
