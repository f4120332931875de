//! The `sim` command, which runs seeds and prints each failure with the command that repeats it.
//!
//! - The exit code is 0 if all checks passed, 1 if one failed, and 2 for a usage error.
//! - Every hundredth seed is run twice to check determinism. Both runs must be the same, event for
//!   event.

#[path = "main/study.rs"]
mod study;

use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use sim::arguments::{Arguments, Output};
use sim::atlas::AtlasError;
use sim::campaign::Campaign;
use sim::old_names::former;
use sim::plan::{Asked, Planted};
use sim::replay;
use sim::report::{self, Report};
use sim::run::{self, Outcome};
use sim::shrink;
use sim::studies::Study;
use sim::trace;
use sim::verdict::Broken;
use sim::{atlas, exam};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// One seed in this many is run twice.
const TWICE_ONE_IN: u64 = 100;

#[derive(Parser)]
#[command(name = "sim")]
struct Command {
    #[command(flatten)]
    arguments: Arguments,
    /// Measure how a cluster behaves in one fixed situation, instead of injecting random faults.
    #[arg(long, value_enum, conflicts_with_all = ["seeds", "exam", "campaign", "verb", "topology", "minutes", "faults"])]
    study: Option<Study>,
    /// Run the study with nodes that do not adapt to stalling links, for comparison.
    #[cfg(feature = "testing")]
    #[arg(long, requires = "study", conflicts_with = "plant")]
    without_adaptation: bool,
}

impl Command {
    fn planted_in_study(&self, options: &Asked) -> Planted {
        #[cfg(feature = "testing")]
        if self.without_adaptation {
            return sim::studies::without_adaptation();
        }
        options.planted
    }
}

fn main() -> ExitCode {
    let given = Command::parse();
    let arguments = given.arguments.clone();
    let options = match run_options(&arguments) {
        Ok(options) => options,
        Err(error) => return usage(&error),
    };
    if let Some(study) = given.study {
        return study::run(study, &arguments, given.planted_in_study(&options));
    }
    let command = replay::command(&options, &arguments);
    watch_panics(&command);
    if let Some(seeds_max) = arguments.exam {
        let only = arguments.only.as_deref().unwrap_or("");
        return sit_exam(seeds_max, only, arguments.output);
    }
    let campaign = match campaign(&arguments) {
        Ok(campaign) => campaign,
        Err(error) => return usage(&full(&error)),
    };
    let of_seed = |seed| campaign.as_ref().map_or(&options, |all| all.of(seed));
    if let Some(seed) = arguments.target {
        let options = of_seed(seed);
        // The shrunk run is not one of the campaign's worlds, so its replay command must name all
        // settings.
        let arguments = Arguments {
            campaign: false,
            topology: options.topology.name.clone(),
            ..arguments.clone()
        };
        return shrink(seed, options, &arguments);
    }
    let seeds = match (&arguments.seeds, arguments.seed) {
        (Some(seeds), _) => seeds.clone(),
        (None, seed) => {
            let seed = seed.unwrap_or(42);
            seed..seed + 1
        }
    };
    let began = elapsed();
    let progress = progress(seeds.end - seeds.start);
    let mut report = Report::new(command, &options.faults);
    let mut speeds = Vec::new();
    for seed in seeds {
        let (outcome, speed) = run_seed(seed, of_seed(seed), &mut report);
        speeds.push(speed);
        if let Some(broken) = &outcome.broken {
            progress.println(format!("seed {seed}: {broken}"));
        }
        if let Err(error) = keep_history(&outcome, arguments.history.as_deref()) {
            return usage(&error);
        }
        report.take(outcome);
        progress.inc(1);
    }
    progress.finish_and_clear();
    let elapsed_ns = elapsed() - began;
    let text = match arguments.output {
        Output::Text => report.text(elapsed_ns, arguments.pairs) + &median_line(speeds),
        Output::Json => report.json(elapsed_ns),
    };
    say(&text);
    ExitCode::from(u8::from(!report.failed.is_empty()))
}

/// Returns a line with the speed of the median run, if there were several. The overall speed is
/// dominated by a few large worlds.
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
fn shrink(seed: u64, options: &Asked, arguments: &Arguments) -> ExitCode {
    let Some(shrunk) = shrink::shrink(seed, options) else {
        return usage(&format!(
            "seed {seed} keeps all promises: nothing to shrink"
        ));
    };
    let command = replay::command(&shrunk.asked, arguments);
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
    ExitCode::from(1)
}

/// Runs the exam. It fails if a planted bug is not caught, or if a harmless variation is reported.
fn sit_exam(seeds_max: u64, only: &str, output: Output) -> ExitCode {
    // A planted bug may be caught by a failed assertion, so panics are expected and not printed.
    std::panic::set_hook(Box::new(|_| {}));
    let mut failed = 0;
    let mut rows = Vec::new();
    let candidates = exam::candidates().into_iter();
    for candidate in
        candidates.filter(|one| one.name.contains(only) || former(one.name).contains(only))
    {
        let result = exam::sit(candidate, seeds_max);
        failed += u32::from(!result.is_passed());
        let verdict = result.verdict.as_ref().map_or_else(
            || "nothing found".to_owned(),
            |(seed, broken)| format!("seed {seed}: {broken}"),
        );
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
    ExitCode::from(u8::from(failed > 0))
}

fn campaign(arguments: &Arguments) -> Result<Option<Campaign>, AtlasError> {
    let campaign = arguments
        .campaign
        .then(|| Campaign::new(arguments.rtt.as_deref()));
    let mut campaign = campaign.transpose()?;
    if arguments.moving {
        campaign = campaign.map(Campaign::always_moving);
    }
    Ok(match arguments.workload {
        Some(workload) => campaign.map(|campaign| campaign.doing(workload)),
        None => campaign,
    })
}

fn run_options(arguments: &Arguments) -> Result<Asked, String> {
    let is_map = !matches!(arguments.topology.as_str(), "three" | "five");
    let groups = arguments.groups.unwrap_or(if is_map { 1 } else { 4 });
    let topology = atlas::topology(&arguments.topology, arguments.rtt.as_deref(), groups)
        .map_err(|error| full(&error))?;
    let planted = match &arguments.plant {
        None => Planted::default(),
        Some(name) => exam::candidates()
            .into_iter()
            .find(|candidate| former(candidate.name) == former(name))
            .map(|candidate| candidate.planted)
            .ok_or_else(|| format!("no candidate of the exam is called `{name}` in this build"))?,
    };
    Ok(Asked {
        topology,
        faulty_ns: (arguments.minutes.clamp(0.0, 1e6) * 60e9) as u64,
        faults: arguments.faults.clone(),
        cores: arguments.cores,
        rate: arguments.rate.or(is_map.then_some(10)),
        all_on: arguments.all_on,
        is_storm: arguments.storm,
        is_restless: arguments.restless,
        workload: arguments.workload.unwrap_or_default(),
        keeps_history: arguments.history.is_some(),
        only_faults: arguments.only_faults.clone(),
        clients: arguments.clients.map(|clients| clients as usize),
        requests_max: arguments.requests,
        planted,
    })
}

/// Formats an error with all its causes.
fn full(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |error| error.source());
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
fn watch_panics(command: &str) {
    let command = command.to_owned();
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let mut stderr = std::io::stderr().lock();
        for event in trace::watched() {
            let _ = writeln!(stderr, "{event}");
        }
        let _ = writeln!(stderr, "replay: {command} --seed {}", trace::watched_seed());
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
