//! `quorate bench merge` and `quorate bench compare` work on saved reports, and `--html` draws reports.

use std::path::{Path, PathBuf};

use bench::analysis::{self, SavedReport};
use bench::sweep::Sweep;
use clap::Subcommand;

use super::verified;
use crate::answer::{Answer, formatted};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;
use crate::out_file::OutFile;

const MERGE_EXAMPLES: &str = "\
Examples:
  quorate bench merge frankfurt.json paris.json --html both.html

The rates of runs at the same time add up, and those of consecutive runs are averaged. The clients' \
histograms are added, so the percentiles are exact.";

const COMPARE_EXAMPLES: &str = "\
Examples:
  quorate bench compare before.json after.json

Each report needs at least four runs, from --repeats or from a merge. Equal programs still differ \
in a figure in one comparison of twenty. The exit code is 3 if a figure of the second report is worse, \
and 1 if a report has failed its verification.";

/// The size limit of a report. The report of a day-long run has 1 MiB.
const BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Task {
    /// Merge the JSON reports and histograms of several runs, such as those of several machines
    #[command(after_help = MERGE_EXAMPLES)]
    Merge {
        /// Files with the output of `quorate bench --output json`
        #[arg(value_name = "FILE", required = true)]
        reports: Vec<PathBuf>,

        /// Also write the merged report with its plots to this HTML file
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
    /// Say whether two JSON reports differ beyond noise
    #[command(after_help = COMPARE_EXAMPLES)]
    Compare {
        /// File with the output of `quorate bench --output json`
        first: PathBuf,

        /// File with the report to compare with the first
        second: PathBuf,

        /// Also write the plots of both reports to this HTML file
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
}

pub(super) fn run(task: &Task, output: Output) -> Result<Answer, Failure> {
    match task {
        Task::Merge { reports, html } => {
            let reports: Vec<_> = reports
                .iter()
                .map(|path| read(path))
                .collect::<Result<_, _>>()?;
            let merged = analysis::merge(&reports).map_err(|cause| {
                let fix =
                    "merge each report once, and only those of runs with the same flags".to_owned();
                Failure::new(&usage::VALUES_CONTRADICT, cause, "quorate bench merge")
                    .with_fix(vec![fix])
            })?;
            let (text, is_sound) = (
                formatted(output, &merged, ToString::to_string),
                merged.passed(),
            );
            Page::new(html.as_deref())?.write(
                &merged.to_string(),
                &[("merged".to_owned(), merged)],
                None,
            )?;
            Ok(verified(text, is_sound))
        }
        Task::Compare {
            first,
            second,
            html,
        } => {
            let reports = [read(first)?, read(second)?];
            let comparison = analysis::compare([&reports[0].1, &reports[1].1]);
            Page::new(html.as_deref())?.write(&comparison.to_string(), &reports, None)?;
            let text = formatted(output, &comparison, ToString::to_string);
            Ok(match reports.iter().all(|(_, report)| report.passed()) {
                true => Answer::looked(text, !comparison.worse),
                false => verified(text, false),
            })
        }
    }
}

/// Returns the name of a file, and the report in it.
fn read(path: &Path) -> Result<(String, SavedReport), Failure> {
    let name = path.display().to_string();
    let text = engine::config::text::read(path, BYTES_MAX)
        .map_err(|error| format!("it cannot be read: {error}"));
    let report = text.and_then(|text| {
        SavedReport::parse(&text).map_err(|why| format!("it is no report of a run: {why}"))
    });
    let fix = vec!["save a report with  quorate bench --output json > FILE".to_owned()];
    let report = report
        .map_err(|cause| Failure::new(&usage::CONFIGURATION, cause, name.clone()).with_fix(fix))?;
    Ok((name, report))
}

/// The file of `--html`, if there is one.
pub(super) struct Page(Option<OutFile>);

impl Page {
    pub(super) fn new(path: Option<&Path>) -> Result<Self, Failure> {
        path.map(|path| OutFile::new(path, "--html"))
            .transpose()
            .map(Self)
    }

    pub(super) fn write(
        self,
        text: &str,
        reports: &[(String, SavedReport)],
        sweep: Option<&Sweep>,
    ) -> Result<(), Failure> {
        self.0.map_or(Ok(()), |file| {
            file.write(analysis::html(text, reports, sweep))
        })
    }
}
