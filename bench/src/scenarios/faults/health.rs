//! Checks that health reports were truthful: whenever a cluster reports that it is healthy, a write
//! must succeed.
//!
//! - After `quorate status` has said healthy, a write to every group succeeds within
//!   [`WRITE_LIMIT_NS`]. After `/ready` has answered 200, such a write succeeds through that node.
//! - Nodes need time to notice a fault. So a report is not checked if a fault struck its cluster in the
//!   period that begins [`NOTICE_LIMIT_NS`] before the report and ends at the write's deadline.

const SECOND: u64 = 1_000_000_000;
/// The time in which a write must succeed after a report of health.
pub(super) const WRITE_LIMIT_NS: u64 = 5 * SECOND;
/// The time in which the nodes must notice a fault: a node allows ten seconds for an election, and
/// its reports are up to a second old.
pub(super) const NOTICE_LIMIT_NS: u64 = 12 * SECOND;

/// The observations of one cluster. Times are nanoseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct Observations {
    pub(super) reports: Vec<HealthReport>,
    /// The time of each successful write, and the index of the node whose gateway took it.
    pub(super) writes: Vec<(u64, usize)>,
    /// The times at which a fault struck the cluster.
    pub(super) strikes: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HealthReport {
    pub(super) at: u64,
    /// The index of the node whose `/ready` answered 200, or `None` for `quorate status`.
    pub(super) node: Option<usize>,
}

/// Finds the first untruthful report in observations that ended at `end`.
pub(super) fn judge(seen: &Observations, end: u64) -> Option<HealthReport> {
    let is_untruthful = |report: &HealthReport| {
        let deadline = report.at + WRITE_LIMIT_NS;
        let excused = report.at.saturating_sub(NOTICE_LIMIT_NS)..=deadline;
        let confirms = |&(at, node): &(u64, usize)| {
            (report.at..=deadline).contains(&at) && report.node.is_none_or(|ready| ready == node)
        };
        deadline <= end
            && !seen.strikes.iter().any(|at| excused.contains(at))
            && !seen.writes.iter().any(confirms)
    };
    seen.reports.iter().copied().find(is_untruthful)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a report at second 20 of a run of 60 seconds is found untruthful. The times
    /// in the arguments are seconds too.
    fn is_found(node: Option<usize>, writes: &[(u64, usize)], strikes: &[u64]) -> bool {
        let at = 20 * SECOND;
        let seen = Observations {
            reports: vec![HealthReport { at, node }],
            writes: writes.iter().map(|&(at, by)| (at * SECOND, by)).collect(),
            strikes: strikes.iter().map(|at| at * SECOND).collect(),
        };
        assert_eq!(judge(&seen, at + SECOND), None, "the write still has time");
        judge(&seen, 60 * SECOND).is_some()
    }

    #[test]
    fn a_planted_report_of_health_without_a_write_is_found() {
        assert!(!is_found(None, &[(21, 2)], &[]));
        assert!(is_found(None, &[], &[]));
        assert!(is_found(None, &[(19, 0), (26, 0)], &[]));
    }

    #[test]
    fn a_ready_node_must_take_the_write_itself() {
        assert!(!is_found(Some(1), &[(21, 1)], &[]));
        assert!(is_found(Some(1), &[(21, 0), (21, 2)], &[]));
    }

    #[test]
    fn only_a_recent_or_imminent_fault_excuses_a_report() {
        assert!(!is_found(None, &[], &[9]));
        assert!(!is_found(None, &[], &[24]));
        assert!(is_found(None, &[], &[7, 26]));
    }
}
