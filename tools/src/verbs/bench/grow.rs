//! `quorate bench grow` gives a cluster more cores, groups and nodes under load, and shrinks it again.

use std::path::PathBuf;

use clap::Args;

use super::flags::{Benchmark, Taken};
use super::{failure, reported, stopped_by_signals};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;
use crate::out_file::OutFile;

const EXAMPLES: &str = "\
Examples:
  quorate bench grow --html growth.html
  quorate bench grow --rate 100000 --duration 2m

The cluster rests in each of its four sizes for a quarter of --duration.";

/// Flags of `quorate bench grow`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("rate", |flag| flag.help("Offered load in transfers per second [default: 5000]")))]
pub(super) struct Grow {
    /// Also write the report with its plots to this HTML file, which needs no other file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,

    #[command(flatten)]
    shared: Taken<Grow>,
}

impl Benchmark for Grow {
    const TAKES: &'static str =
        "io data-dir start-flag reserve-transfers preallocate keys accounts rate duration seed";
}

pub(super) fn run(grow: &Grow, output: Output) -> Result<Answer, Failure> {
    let (mut options, stopped) = (grow.shared.options()?, stopped_by_signals()?);
    // This batch size gives twenty requests a second, unless the limits on a batch prevent that.
    options.batch = ((options.rate.unwrap_or(bench::grow::RATE) / 20.0) as u32).clamp(2, 8_000);
    let page = grow
        .html
        .as_deref()
        .map(|path| OutFile::new(path, "--html"))
        .transpose()?;
    let report = bench::grow::run(&options, &stopped).map_err(|error| failure(&error, &stopped))?;
    page.map_or(Ok(()), |page| page.write(report.to_html()))?;
    Ok(reported(output, &report, report.is_sound()))
}
