//! The `faults` command, which injects faults into real node processes and verifies that no
//! acknowledged transfer is lost.
//!
//! - The exit code is 0 if all cases passed, 1 if a case failed, and 2 for wrong usage.
//! - Under `cargo run`, it first builds the `quorate` binary from the same sources.

use bench::clock::Clock;
use bench::faults::{Fault, Trouble};
use clap::Parser;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Injects machine and disk faults into real node processes, runs operators' procedures on them,
/// and verifies that no acknowledged transfer is lost.
#[derive(Debug, Parser)]
#[command(name = "faults", version, max_term_width = 100, after_help = table())]
struct Arguments {
    /// Run each fault with this many seeds, counting from 0.
    #[arg(long, value_name = "N", default_value_t = 20)]
    seeds: u64,
    /// Run each fault with this seed only.
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run only this fault. Can be given several times.
    #[arg(long = "fault", value_name = "NAME", value_parser = named)]
    faults: Vec<&'static Fault>,
    /// Number of cases to run at the same time.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=64))]
    jobs: u64,
    /// The binary that the nodes run [default: the quorate in the folder of this command, which is
    /// rebuilt first under cargo run]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let program = match bench::program::locate(arguments.program.as_deref()) {
        Ok(program) => program,
        Err(error) => {
            let _ = writeln!(std::io::stderr().lock(), "error: {error}");
            return ExitCode::from(2);
        }
    };
    let seeds = match arguments.seed {
        Some(seed) => seed..seed.saturating_add(1),
        None => 0..arguments.seeds,
    };
    let is_selected = |fault: &&Fault| {
        let named = arguments
            .faults
            .iter()
            .any(|selected| selected.name == fault.name);
        named || arguments.faults.is_empty()
    };
    let faults: Vec<&Fault> = Fault::all().filter(is_selected).collect();
    let cases = seeds.flat_map(|seed| faults.iter().map(move |fault| (*fault, seed)));
    let cases: Vec<(&Fault, u64)> = cases.collect();
    let [next, failed, skipped] = [0; 3].map(AtomicUsize::new);
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs {
            scope.spawn(|| {
                while let Some((fault, seed)) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let passed = passes(fault, &program, *seed);
                    failed.fetch_add(usize::from(passed == Some(false)), Ordering::Relaxed);
                    skipped.fetch_add(usize::from(passed.is_none()), Ordering::Relaxed);
                }
            });
        }
    });
    let (failed, skipped, all) = (failed.into_inner(), skipped.into_inner(), cases.len());
    say(&format!(
        "{failed} of {all} cases failed, {skipped} could not run here\n"
    ));
    ExitCode::from(u8::from(failed > 0))
}

/// Runs a case, prints its result, and returns whether it passed. Returns `None` if this machine
/// cannot inject the fault.
fn passes(fault: &Fault, program: &Path, seed: u64) -> Option<bool> {
    let clock = Clock::start();
    let ended = fault.run(program, seed);
    let seconds = clock.now() as f64 / 1e9;
    let case = format!("{:<18} seed {seed:<4} {seconds:>5.1} s", fault.name);
    match ended {
        Ok(passed) => {
            let transfers = passed.transfers;
            say(&format!("ok      {case}  {transfers} transfers\n"));
            Some(true)
        }
        Err(failed) if matches!(failed.trouble, Trouble::Impossible(_)) => {
            say(&format!("SKIPPED {case}  {}\n", failed.trouble));
            None
        }
        Err(failed) => {
            say(&format!("FAILED  {case}\n{failed}\n"));
            Some(false)
        }
    }
}

fn named(name: &str) -> Result<&'static Fault, String> {
    Fault::named(name).ok_or_else(|| {
        let names: Vec<&str> = Fault::all().map(|fault| fault.name).collect();
        format!("the faults are {}", names.join(", "))
    })
}

/// Returns the list of faults for the help text.
fn table() -> String {
    let line = |fault: &Fault| format!("  {}\n      {} {}\n", fault.name, fault.does, fault.holds);
    let lines: String = Fault::all().map(line).collect();
    format!("Faults, and what must hold in addition to correct ledgers:\n{lines}")
}

/// Writes to standard output. Errors are ignored, because the reader may have closed the pipe.
fn say(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}
