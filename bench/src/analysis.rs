//! Reads saved reports, and merges, compares and draws them.
//!
//! A [`SavedReport`] has only the fields that this module needs, at the same JSON paths as in a full
//! report. A merged report can therefore be merged, compared and drawn again.

mod compare;
mod html;
mod merge;
mod plot;

use std::collections::{BTreeMap, BTreeSet};

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

pub use self::compare::{Comparison, Difference, compare};
pub use self::html::html;
pub(crate) use self::html::over_time;
pub use self::merge::merge;
use crate::measurement::report::{SCHEMA_VERSION, Summary};
use crate::measurement::stages::{CLIENT_E2E, decode};
use crate::throughput::details::{DetailedReport, Details, RunFigures};
use crate::throughput::settings;

/// The longest measured window, in seconds. It bounds the memory that a merge needs.
const SECONDS_MAX: f64 = 31.0 * 86_400.0;

/// The part of a report that can be read back from its JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedReport {
    schema_version: u32,
    headline: String,
    passed: bool,
    /// The names of the warnings. A merged report has those of all its runs.
    #[serde(default)]
    warnings: BTreeSet<String>,
    run: SavedRun,
    claim: SavedThroughput,
    latency: Latency,
    #[serde(default)]
    replication: Replication,
    #[serde(default, skip_serializing)]
    repeats: Repeats,
    /// Reports of earlier releases have no details.
    #[serde(default)]
    details: Details,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct SavedRun {
    /// The id of the run. A merged report has the ids of all its runs, separated by commas.
    id: String,
    duration_s: f64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct SavedThroughput {
    tx_per_s: f64,
    batch: u32,
    offered_tx_per_s: Option<f64>,
    accepted: u64,
    tx_by_second: Vec<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Latency {
    valid: bool,
    why_not: Option<String>,
    #[serde(skip_deserializing)]
    client_e2e: Summary,
    #[serde(default)]
    stages: BTreeMap<String, Stage>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Stage {
    mean_ns: f64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Replication {
    replicas: u32,
    groups: Option<u32>,
    cores: Option<u32>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct Repeats {
    tx_per_s: Vec<f64>,
}

impl SavedReport {
    /// Parses the output of `quorate bench --output json`, or that of a merge.
    ///
    /// # Errors
    /// Returns the reason why the text is no such report.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut report: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if report.schema_version != SCHEMA_VERSION {
            return Err(format!(
                "its schema_version is {}, and not {SCHEMA_VERSION}",
                report.schema_version
            ));
        }
        if !(0.001..=SECONDS_MAX).contains(&report.run.duration_s) {
            return Err(format!("its duration_s is {}", report.run.duration_s));
        }
        for (name, text) in &report.details.histograms {
            let histogram =
                decode(text).ok_or_else(|| format!("its histogram {name} is damaged"))?;
            match name.as_str() {
                CLIENT_E2E => report.latency.client_e2e = Summary::of(&histogram),
                _ => drop(
                    report
                        .details
                        .reads
                        .insert(name.clone(), Summary::of(&histogram)),
                ),
            }
        }
        if report.details.runs.is_empty() {
            let rates = report.repeats.tx_per_s.iter();
            report.details.runs = rates
                .map(|rate| RunFigures::new(*rate, None, None))
                .collect();
        }
        if report.details.settings.is_empty() {
            let known = report.settings_in_fields();
            report.details.settings = known.map(|(name, value)| (name.to_owned(), value)).into();
        }
        Ok(report)
    }

    /// Converts a report as if it were saved as JSON and parsed again.
    pub fn of(report: &DetailedReport) -> Self {
        let text = serde_json::to_string(report).expect("numbers, texts and maps of them");
        Self::parse(&text).expect("the benchmark reads its own reports")
    }

    /// Returns whether every run of the report has passed its verification.
    pub const fn passed(&self) -> bool {
        self.passed
    }

    fn histograms(&self) -> impl Iterator<Item = (&str, Histogram<u64>)> {
        let all = self.details.histograms.iter();
        all.filter_map(|(name, text)| Some((name.as_str(), decode(text)?)))
    }

    /// Returns the settings that are stored as individual fields of the report. Reports of earlier
    /// releases have only these fields, and no table of settings.
    fn settings_in_fields(&self) -> [(&'static str, String); 8] {
        let or_usual =
            |name: &str, usual: &str| if name.is_empty() { usual } else { name }.to_owned();
        [
            ("workload", or_usual(&self.details.workload, "plain")),
            ("protocol", or_usual(&self.details.protocol, "direct")),
            ("features", settings::list(&self.details.features)),
            ("batch", self.claim.batch.to_string()),
            ("replicas", self.replication.replicas.to_string()),
            ("groups", settings::or(self.replication.groups, "unknown")),
            ("cores", settings::or(self.replication.cores, "unknown")),
            ("rate", settings::rate(self.claim.offered_tx_per_s)),
        ]
    }

    /// Returns the settings that both reports have but with different values, each with the two values.
    fn differences<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = [&'a str; 3]> {
        self.details.settings.iter().filter_map(|(name, own)| {
            let theirs = other.details.settings.get(name)?;
            (own != theirs).then_some([name, own, theirs].map(String::as_str))
        })
    }
}

/// Parses any bytes, and merges, compares and draws the result. Returns whether the bytes were a valid report.
pub fn fuzz(bytes: &[u8]) -> bool {
    let Ok(report) = SavedReport::parse(&String::from_utf8_lossy(bytes)) else {
        return false;
    };
    let mut other = report.clone();
    (other.run.id, other.details.window_unix_ms) = ("other".to_owned(), 4_000);
    let text = compare([&report, &other]).to_string();
    let both = [(String::new(), report), (String::new(), other)];
    html(
        &merge(&both).map_or(text, |merged| merged.to_string()),
        &both,
        None,
    );
    true
}

#[cfg(test)]
mod tests;
