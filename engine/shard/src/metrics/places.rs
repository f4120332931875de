//! Statistics on where the past transfers of a core's or a node's groups are stored, and on the cost of
//! reading them.

use machine::old_history::Report;
use serde::{Deserialize, Serialize};

use crate::group::replica::Replica;

macro_rules! places {
    ($report:ident; $($(#[$doc:meta])* $name:ident = $value:expr,)*) => {
        /// The history statistics of a core or of a node. A row is a transfer, an expiry or a spent
        /// id.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default)]
        #[non_exhaustive]
        pub struct Places {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Places {
            fn of_group($report: Report) -> Self {
                Self { $($name: $value,)* }
            }

            /// Returns the field-by-field sum of `self` and `other`.
            #[must_use]
            pub const fn plus(self, other: Self) -> Self {
                Self { $($name: self.$name + other.$name,)* }
            }
        }
    };
}

places! { report;
    /// The number of all rows.
    rows = report.rows,
    /// The number of recent rows that have not been written to a chapter file yet.
    rows_in_memory = report.rows_in_memory,
    /// The number of rows in chapters on this node's disk.
    rows_on_disk = report.rows.saturating_sub(report.rows_in_memory + report.rows_elsewhere),
    /// The number of rows whose chapters this node knows to be in the object store.
    rows_stored = report.rows_stored,
    /// The number of rows that are only in the store or on other nodes.
    rows_elsewhere = report.rows_elsewhere,
    /// The number of rows of old history, which are the rows before the group's horizon and are not kept in memory.
    rows_below_horizon = report.horizon,
    /// The number of rows that this node's index volumes cover.
    rows_indexed = report.rows_indexed,
    /// The number of chapters that are mapped into memory.
    chapters_mapped = report.chapters_mapped,
    /// The bytes of old history on the disk.
    disk_bytes = report.disk_bytes,
    /// The number of ids in old history that are not in ascending order, and so need index entries.
    random_ids = report.random_ids,
    /// The bytes in the cache of old history.
    cache_bytes = report.cache_bytes,
    /// The limit on `cache_bytes`.
    cache_bytes_max = report.cache_bytes_max,
    /// The number of accesses that the cache served.
    cache_hits = report.cache_hits,
    /// The number of reads from the disk that the cache made.
    disk_reads = report.disk_reads,
    /// The number of reads from a store or a peer that the cache made.
    remote_reads = report.remote_reads,
    /// The bytes of `remote_reads`.
    remote_bytes = report.remote_bytes,
    /// The number of files of old history that were replaced because they were damaged or missing.
    files_repaired = report.files_repaired,
    /// The number of rows that are missing from every node and every store, and whose loss no operator has accepted
    /// yet.
    rows_lost = report.rows_lost,
    /// The number of rows whose loss an operator has accepted.
    rows_given_up = report.rows_given_up,
    /// The number of groups that still index or fetch old history.
    groups_incomplete = u64::from(!report.is_complete),
}

impl Places {
    /// Returns the statistics summed over the groups of one core.
    pub(crate) fn of(replicas: &[Replica]) -> Self {
        let reports = replicas
            .iter()
            .filter_map(|one| Some(one.machine.old_history()?.report()));
        reports
            .map(Self::of_group)
            .fold(Self::default(), |sum, group| Self {
                // The groups of a core share one cache.
                cache_bytes: sum.cache_bytes.max(group.cache_bytes),
                cache_bytes_max: sum.cache_bytes_max.max(group.cache_bytes_max),
                ..sum.plus(group)
            })
    }

    /// Returns the cache hit ratio for reads of old history (past transfers that are not kept in
    /// memory), or `None` if there were no such reads.
    #[must_use]
    pub fn hit_ratio(&self) -> Option<f64> {
        let accesses = self.cache_hits + self.disk_reads + self.remote_reads;
        (accesses > 0).then(|| self.cache_hits as f64 / accesses as f64)
    }
}
