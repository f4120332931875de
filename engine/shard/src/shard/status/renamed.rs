//! The current names of renamed counters. The status also shows each counter under its former name, which existing
//! tools may read.

use serde::Serialize;

use crate::metrics::counts::MaintenanceCounts;

/// Counters of [`MaintenanceCounts`] under their current names.
#[derive(Debug, Default, Serialize)]
pub(super) struct Renamed {
    snapshots: u64,
    snapshot_bytes: u64,
    entries_relocated: u64,
    entries_backfilled: u64,
    groups_covered: u64,
    chapters_scrubbed: u64,
    chapters_corrupt: u64,
}

impl From<&MaintenanceCounts> for Renamed {
    fn from(counts: &MaintenanceCounts) -> Self {
        Self {
            snapshots: counts.snapshots,
            snapshot_bytes: counts.snapshot_bytes,
            entries_relocated: counts.entries_relocated,
            entries_backfilled: counts.entries_backfilled,
            groups_covered: counts.groups_covered,
            chapters_scrubbed: counts.chapters_scrubbed,
            chapters_corrupt: counts.chapters_corrupt,
        }
    }
}

#[test]
fn every_renamed_counter_has_both_names() {
    let counts = MaintenanceCounts {
        snapshots: 1,
        snapshot_bytes: 2,
        entries_relocated: 3,
        entries_backfilled: 4,
        groups_covered: 5,
        chapters_scrubbed: 6,
        chapters_corrupt: 7,
        ..MaintenanceCounts::default()
    };
    let former = serde_json::to_value(counts).expect("numbers");
    let present = serde_json::to_value(Renamed::from(&counts)).expect("numbers");
    for (count, (old, new)) in (1..).zip([
        ("images", "snapshots"),
        ("image_bytes", "snapshot_bytes"),
        ("entries_moved", "entries_relocated"),
        ("entries_recalled", "entries_backfilled"),
        ("groups_mended", "groups_covered"),
        ("chapters_reread", "chapters_scrubbed"),
        ("chapters_rotten", "chapters_corrupt"),
    ]) {
        assert!(former[old] == count && present[new] == count, "{old}");
    }
}
