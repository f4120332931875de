//! The age of the backup, as the nodes report it and as `quorate status` and the console describe it.

use std::fmt;

use node::monitor::Trouble;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::SECOND;
use crate::words::{display_nanos, lasting, timestamp};

/// One node's knowledge of the backup.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Backup {
    /// The age of the oldest changes that a restore could lose. If no restore point exists yet, it is
    /// the time spent waiting for the first.
    pub(crate) age_ns: u64,
    /// The time of the newest restore point, in nanoseconds since the Unix epoch.
    newest_ns: Option<u64>,
    /// The reason why the next restore point is not complete yet, as a kind and as a description.
    waits_for: Option<String>,
    cause: Option<String>,
    #[serde(skip_serializing)]
    is_maker: bool,
    #[serde(skip_serializing)]
    pub(crate) trouble: Option<Trouble>,
}

impl Backup {
    /// Reads the backup's state from a node's status. Returns `None` if it has no object store.
    pub(crate) fn of(beside: &Value) -> Option<Self> {
        Self::deserialize(beside.get("backup")?).ok()
    }

    /// Returns the most up-to-date of the nodes' reports.
    ///
    /// The report with the newest restore point wins, because a node that used to make the backup may be cut off. On a
    /// tie, the report of the node that makes the backup wins, because the other nodes only have copies of that node's
    /// state.
    pub(crate) fn best(reports: impl Iterator<Item = Self>) -> Option<Self> {
        reports.max_by_key(|one| (one.newest_ns, one.is_maker, std::cmp::Reverse(one.age_ns)))
    }
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let age = match self.age_ns / SECOND {
            0..60 => display_nanos(self.age_ns),
            seconds => lasting(seconds),
        };
        match (self.newest_ns, &self.cause) {
            (Some(newest), _) => write!(
                f,
                "{age} behind, newest restore point {}",
                timestamp(newest)
            ),
            (None, Some(cause)) => write!(f, "no restore point yet: {cause}"),
            (None, None) => f.write_str("no restore point yet"),
        }
    }
}

#[test]
fn the_report_of_the_current_maker_wins() {
    let report = |newest_ns, is_maker, age_ns| Backup {
        age_ns,
        newest_ns,
        is_maker,
        ..Backup::default()
    };
    let (starting, former) = (report(None, false, 1), report(Some(5), true, 90));
    let (follower, maker) = (report(Some(9), false, 2), report(Some(9), true, 3));
    let best = Backup::best([starting, maker, former, follower].into_iter());
    assert_eq!(best.map(|best| best.age_ns), Some(3));
}
