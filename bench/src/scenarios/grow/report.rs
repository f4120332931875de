//! The report of the benchmark of growth.

use std::fmt;

use serde::Serialize;

use super::shares::Shares;
use crate::scenarios::roll::page::RollReport;
use crate::scenarios::steady_mix::Run;

/// The result of a run.
#[derive(Debug, Serialize)]
pub struct GrowthReport {
    #[serde(flatten)]
    changes: RollReport,
    longest_ms: u64,
    transfers_by_second: Vec<u64>,
    shares: Shares,
}

impl GrowthReport {
    pub(super) fn new(run: Run, shares: Shares) -> Self {
        let waits = run.changes.worst_by_second_ms.iter();
        Self {
            longest_ms: waits.copied().max().unwrap_or(0),
            changes: run.changes,
            transfers_by_second: run.transfers_by_second,
            shares,
        }
    }

    /// Returns whether no request failed and the ledger is correct.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.changes.is_sound()
    }

    /// Returns the report as a page, with the rate and the latency over time.
    #[must_use]
    pub fn to_html(&self) -> String {
        crate::analysis::over_time(
            &self.to_string(),
            &self.transfers_by_second,
            &self.changes.worst_by_second_ms,
        )
    }
}

impl fmt::Display for GrowthReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shares {
            applying,
            log_bytes,
            accounts,
        } = self.shares;
        let [applying, log_bytes, accounts] =
            [applying, log_bytes, accounts].map(|share| 100.0 * share);
        write!(
            f,
            "A cluster grows and shrinks under load\n\n{}",
            self.changes
        )?;
        writeln!(f, "longest wait {} ms", self.longest_ms)?;
        writeln!(
            f,
            "six nodes    one has at most {applying:.0} % of the applying, {log_bytes:.0} % of the log's bytes, and {accounts:.0} % of the accounts"
        )
    }
}
