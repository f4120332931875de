//! `quorate bench world` runs several regions on this machine, which pay each other over links
//! with realistic delays.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use bench::error::BenchError;
use bench::world::atlas::{Atlas, BUILT_IN, BUILT_IN_NOTICE};
use bench::world::{WorldOptions, picture};
use clap::Args;
use serde::Serialize;

use super::flags::{Benchmark, Taken};
use super::{failure, stopped_by_signals, verified};
use crate::answer::{Answer, formatted};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;

/// The default number of payments per second in each region.
const RATE: f64 = 100.0;

const EXAMPLES: &str = "\
Examples:
  quorate bench world
  quorate bench world --regions de,us,in --decision-nodes 3 --cut us

docs/reference/loads.md describes the files that --world names.";

/// Flags of `quorate bench world`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("replicas", |flag| flag.help("Number of replicas in each region")))]
#[command(mut_arg("rate", |flag| flag.help("Payments per second in each region [default: 100]")))]
pub(super) struct World {
    /// Read the sites and their round-trip times from PREFIX_sites.csv and PREFIX_rtt.csv, in the
    /// folder QUORATE_RTT or the current one. If its files are missing, bank20x5 has built-in cities
    /// and modelled times
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_value = BUILT_IN, default_missing_value = BUILT_IN)]
    world: PathBuf,

    /// The regions, as two-letter country codes
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        default_value = "de,us,jp"
    )]
    regions: Vec<String>,

    /// Number of nodes in a separate decision cluster; with 0 the payer's region decides
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=5))]
    decision_nodes: u32,

    /// Percentage of payments that go to another region
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=100))]
    abroad: u32,

    /// Disconnect this region for a third of the run, or for a fifth with --kill-deciders. With `sites`,
    /// each region has three sites, and every site goes dark in turn
    #[arg(long, value_name = "NAME")]
    cut: Option<String>,

    /// Kill a majority of the deciding nodes, and restart them later
    #[arg(long)]
    kill_deciders: bool,

    /// Erase all nodes of this region, or of the decision cluster `decisions`, under load. It is
    /// later restored from its backup under a new number, and reconciled
    #[arg(long, value_name = "NAME")]
    lose: Option<String>,

    /// Place the regions and decision clusters as this output of `quorate plan --output json` says, and
    /// compare the medians with its predictions
    #[arg(long, value_name = "FILE", conflicts_with_all = ["regions", "replicas", "decision_nodes", "kill_deciders", "lose"])]
    plan: Option<PathBuf>,

    /// Draw the report on a world map into this SVG file [default: world.svg, unless the output is
    /// JSON]
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,

    #[command(flatten)]
    shared: Taken<World>,
}

impl Benchmark for World {
    const TAKES: &'static str = "io data-dir replicas rate duration";
}

fn in_folder(prefix: &Path) -> PathBuf {
    let folder = std::env::var_os("QUORATE_RTT").map(PathBuf::from);
    folder.map_or_else(|| prefix.to_owned(), |folder| folder.join(prefix))
}

/// Reads the sites and round trips that `--world` names.
pub(crate) fn read_atlas(prefix: &Path) -> Result<Atlas, Failure> {
    Atlas::read(&in_folder(prefix)).map_err(|error| failure(&error, &Default::default()))
}

fn options(world: &World) -> Result<WorldOptions, Failure> {
    let shared = world.shared.options()?;
    if world.regions.len() < 1 + usize::from(world.abroad > 0) {
        let cause = "a single region has no other region to pay: name two, or give --abroad 0";
        return Err(Failure::new(&usage::VALUES_CONTRADICT, cause, "--regions"));
    }
    Ok(WorldOptions {
        atlas: in_folder(&world.world),
        regions: world.regions.clone(),
        replicas: shared.replicas,
        decision_nodes: world.decision_nodes,
        rate: shared.rate.unwrap_or(RATE),
        abroad: world.abroad,
        duration: shared.duration,
        cut: world.cut.clone(),
        kills_deciders: world.kill_deciders,
        io: shared.io,
        data_dir: shared.data_dir,
        program: None,
        stopped: stopped_by_signals()?,
    })
}

pub(super) fn run(world: &World, output: Output) -> Result<Answer, Failure> {
    let options = options(world)?;
    let unwritable = |path: &Path, cause: std::io::Error| {
        let error = BenchError::Option {
            option: "--picture",
            given: format!("{} ({cause})", path.display()),
            wanted: "a file that can be written",
        };
        failure(&error, &options.stopped)
    };
    if let Some(path) = &world.picture {
        // Open the file before the run, so that a wrong path fails early. Append mode keeps an
        // earlier picture until the run has ended.
        let opened = std::fs::File::options()
            .append(true)
            .create(true)
            .open(path);
        opened.map_err(|error| unwritable(path, error))?;
    }
    let run = match (&world.lose, &world.plan) {
        (_, Some(path)) => bench::world::run_planned(&options, path)
            .map(|all| (printed(output, &all, &options), all.world)),
        (None, _) => match bench::world::run_with_dark_sites(&options) {
            Some(run) => run.map(|all| (printed(output, &all, &options), all.world)),
            None => bench::world::run(&options)
                .map(|report| (printed(output, &report, &options), report)),
        },
        (Some(name), _) => bench::world::run_losing(&options, name)
            .map(|all| (printed(output, &all, &options), all.world)),
    };
    let (text, report) = run.map_err(|error| failure(&error, &options.stopped))?;
    if let Some(path) = &world.picture {
        std::fs::write(path, picture::draw(&report)).map_err(|error| unwritable(path, error))?;
    }
    let text = match output {
        // The user did not request the picture, so a failure to write it is not an error.
        Output::Text if world.picture.is_none() => {
            match std::fs::write("world.svg", picture::draw(&report)) {
                Ok(()) => format!("{text}drawn in world.svg\n"),
                Err(error) => format!("{text}not drawn in world.svg: {error}\n"),
            }
        }
        _ => text,
    };
    Ok(verified(text, report.is_sound()))
}

/// Formats a report, and says whether its round trips are modelled.
fn printed(output: Output, report: &(impl Serialize + Display), options: &WorldOptions) -> String {
    #[derive(Serialize)]
    struct Labelled<R> {
        #[serde(flatten)]
        report: R,
        round_trips_modelled: bool,
    }

    let labelled = Labelled {
        report,
        round_trips_modelled: Atlas::is_built_in(&options.atlas),
    };
    formatted(output, &labelled, |labelled| {
        match labelled.round_trips_modelled {
            true => format!("{BUILT_IN_NOTICE}\n{report}"),
            false => report.to_string(),
        }
    })
}
