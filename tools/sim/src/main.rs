//! The `sim` command, which runs seeds and prints each failure with the command that repeats it.
//!
//! - The exit code is 0 if all checks passed, 1 if one failed, and 2 for a usage error.
//! - Every hundredth seed is run twice to check determinism. Both runs must be the same, event for
//!   event.

#[path = "main/arguments.rs"]
mod arguments;
#[path = "main/study.rs"]
mod study;

use std::error::Error;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;

use clap::{Parser, ValueEnum};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use sim::faults::Kind;
use sim::plan::Asked;
use sim::report::{self, Report};
use sim::run::{self, Outcome};
use sim::setup::Setup;
use sim::verdict::Broken;
use sim::worlds::WorldName;
use sim::{exam, shrink, studies, trace};

use crate::arguments::{Arguments, Output};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// One seed in this many is run twice.
const TWICE_ONE_IN: u64 = 100;

/// The command that repeats the run in progress, for the panic hook.
static RUNNING: Mutex<Option<String>> = Mutex::new(None);

fn main() -> ExitCode {
    carry_out(&Arguments::parse()).unwrap_or_else(|error| usage(&full(&*error)))
}

fn carry_out(arguments: &Arguments) -> Result<ExitCode, Box<dyn Error>> {
    if let Some(study) = arguments.study {
        let planted = match arguments.without_adaptation {
            true => studies::without_adaptation(),
            false => arguments.setup.planted()?,
        };
        return Ok(study::run(study, arguments, planted));
    }
    if let Some(seeds_max) = arguments.exam {
        let only = arguments.only.as_deref().unwrap_or("");
        return sit_exam(seeds_max, only, arguments.output);
    }
    match arguments.verb {
        Some(_) => shrink(arguments.seed(), &arguments.setup),
        None => run_seeds(arguments),
    }
}

/// Returns the runs of one seed. A campaign has one run in each world, and any other invocation has a single run.
fn setups(arguments: &Arguments, seed: u64) -> Vec<Setup> {
    let given = &arguments.setup;
    if !arguments.campaign {
        return vec![given.clone()];
    }
    let worlds = WorldName::value_variants().iter().copied();
    let chosen = worlds.filter(|world| given.world.is_none_or(|only| only == *world));
    let setup = |world: WorldName| Setup {
        world: Some(world),
        with: world.draw_traits(seed),
        ..given.clone()
    };
    chosen.map(setup).collect()
}

fn run_seeds(arguments: &Arguments) -> Result<ExitCode, Box<dyn Error>> {
    watch_panics();
    let seeds = match &arguments.seeds {
        Some(seeds) => seeds.start..=seeds.end - 1,
        None => arguments.seed()..=arguments.seed(),
    };
    let began = elapsed();
    let progress = progress(seeds.end() - seeds.start() + 1);
    let mut report = Report::new(arguments.setup.faults.as_deref().unwrap_or(Kind::ALL));
    let mut speeds = Vec::new();
    for seed in seeds {
        for setup in setups(arguments, seed) {
            let (mut options, command) = (setup.asked(seed)?, setup.command(seed));
            options.keeps_history = arguments.history.is_some();
            *RUNNING.lock().expect("nobody panics with it") = Some(command.clone());
            let (outcome, speed) = run_seed(seed, &options, &mut report);
            speeds.push(speed);
            if let Some(broken) = &outcome.broken {
                progress.println(format!("{command}: {broken}"));
            }
            keep_history(&outcome, arguments.history.as_deref())?;
            report.take(outcome, command);
        }
        progress.inc(1);
    }
    progress.finish_and_clear();
    let elapsed_ns = elapsed() - began;
    let text = match arguments.output {
        Output::Text => report.text(elapsed_ns, arguments.pairs) + &median_line(speeds),
        Output::Json => report.json(elapsed_ns),
    };
    say(&text);
    Ok(ExitCode::from(u8::from(!report.failed.is_empty())))
}

/// Returns a line with the speed of the median run, if there were several. The median is shown because
/// a few large worlds dominate the overall speed.
fn median_line(mut speeds: Vec<u64>) -> String {
    speeds.sort_unstable();
    match speeds.len() {
        0 | 1 => String::new(),
        runs => format!("median run {} times real time\n", speeds[runs / 2]),
    }
}

/// Runs a seed. Returns its outcome and how many times faster than real time it ran.
fn run_seed(seed: u64, options: &Asked, report: &mut Report) -> (Outcome, u64) {
    let began = elapsed();
    let mut outcome = run::run(seed, options);
    let speed = outcome.numbers.simulated_ns / (elapsed() - began).max(1);
    if outcome.broken.is_none() && seed.is_multiple_of(TWICE_ONE_IN) {
        let again = run::run(seed, options).numbers.trace_hash;
        let first = outcome.numbers.trace_hash;
        if first == again {
            report.twice += 1;
        } else {
            outcome.broken = Some(Broken::NotDeterministic(first, again));
        }
    }
    (outcome, speed)
}

fn keep_history(outcome: &Outcome, folder: Option<&Path>) -> Result<(), String> {
    let (Some(history), Some(folder)) = (&outcome.history, folder) else {
        return Ok(());
    };
    let file = folder.join(format!("{}.jsonl", outcome.seed));
    std::fs::create_dir_all(folder)
        .and_then(|()| std::fs::write(&file, history))
        .map_err(|error| format!("cannot write {}: {error}", file.display()))
}

/// Shrinks a failing run and prints the result. A seed that does not fail is a usage error.
fn shrink(seed: u64, setup: &Setup) -> Result<ExitCode, Box<dyn Error>> {
    let options = setup.asked(seed)?;
    let shrunk = shrink::shrink(seed, setup)
        .ok_or_else(|| format!("seed {seed} keeps all promises: nothing to shrink"))?;
    let command = shrunk.setup.command(seed);
    say(&report::failure(&shrunk.outcome, &command));
    let left = shrunk
        .asked
        .only_faults
        .as_ref()
        .map_or(shrunk.faults_before, |left| left.len() as u64);
    say(&format!(
        "shrunk in {} runs: faults {} to {left}, nodes {} to {}, time {} ms to {} ms\n",
        shrunk.runs,
        shrunk.faults_before,
        options.topology.nodes(),
        shrunk.asked.topology.nodes(),
        options.faulty_ns / 1_000_000,
        shrunk.asked.faulty_ns / 1_000_000,
    ));
    Ok(ExitCode::from(1))
}

/// Runs the exam. It fails if a planted bug is not caught, or if a harmless variation is reported.
fn sit_exam(seeds_max: u64, only: &str, output: Output) -> Result<ExitCode, Box<dyn Error>> {
    // A planted bug may be caught by a failed assertion, so panics are expected and not printed.
    std::panic::set_hook(Box::new(|_| {}));
    let mut failed = 0;
    let mut rows = Vec::new();
    let mut candidates = exam::candidates();
    candidates.retain(|one| one.name.contains(only));
    if candidates.is_empty() {
        return Err(format!("no candidate of the exam has `{only}` in its name").into());
    }
    for candidate in candidates {
        let result = exam::sit(candidate, seeds_max);
        failed += u32::from(!result.is_passed());
        let verdict = result.verdict();
        let word = if result.is_passed() { "ok" } else { "FAILED" };
        if output == Output::Text {
            let (name, seeds) = (result.candidate.name, result.seeds);
            say(&format!("{word:<7}{name:<42}{seeds:>4} seeds  {verdict}\n"));
        }
        rows.push(serde_json::json!({
            "name": result.candidate.name, "passed": result.is_passed(), "seeds": result.seeds, "verdict": verdict,
        }));
    }
    if output == Output::Json {
        let document = serde_json::json!({"schema_version": 1, "exam": rows});
        say(&format!("{document:#}\n"));
    }
    Ok(ExitCode::from(u8::from(failed > 0)))
}

/// Formats an error with all its causes.
fn full(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&error| error.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// Prints text. Errors are ignored, because a reader that has closed the pipe does not need the
/// output.
fn say(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}

fn usage(error: &str) -> ExitCode {
    let _ = writeln!(std::io::stderr().lock(), "error: {error}");
    ExitCode::from(2)
}

/// Installs a panic hook that prints the last events and the replay command, in case the panic
/// aborts the process.
fn watch_panics() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let mut stderr = std::io::stderr().lock();
        for event in trace::watched() {
            let _ = writeln!(stderr, "{event}");
        }
        if let Ok(Some(command)) = RUNNING.lock().as_deref() {
            let _ = writeln!(stderr, "replay: {command}");
        }
        usual(panic);
    }));
}

fn progress(seeds: u64) -> ProgressBar {
    let bar = ProgressBar::new(seeds);
    if seeds < 2 || !std::io::stderr().is_terminal() {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    let style = ProgressStyle::with_template("{pos}/{len} seeds {wide_bar} {elapsed} {eta}");
    bar.set_style(style.expect("the template is well-formed"));
    bar
}

/// Returns the CPU time of this process in nanoseconds. It never influences the simulation.
fn elapsed() -> u64 {
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    u64::try_from(spent.tv_sec).unwrap_or(0) * 1_000_000_000
        + u64::try_from(spent.tv_nsec).unwrap_or(0)
}
