//! Looks up the kinds of troubles (health problems), which the engine lists in one table.

pub use node::monitor::kinds::*;

/// Returns the index of a kind in [`KINDS`]. An unknown kind, from a newer version, comes last.
pub(crate) fn rank(what: &str) -> usize {
    KINDS
        .iter()
        .position(|kind| kind.0 == what)
        .unwrap_or(KINDS.len())
}

/// Returns the component that detects this kind. An unknown kind is attributed to the engine.
pub(crate) fn finder(what: &str) -> Finder {
    KINDS.get(rank(what)).map_or(Finder::Engine, |kind| kind.1)
}

/// Returns whether a trouble of this kind means that a group cannot write, which makes the cluster
/// unavailable.
pub(crate) fn halts(what: &str) -> bool {
    matches!(what, NO_LEADER | WRITES_STALL)
}

pub(crate) fn title(what: &str) -> &str {
    KINDS.get(rank(what)).map_or(what, |kind| kind.2)
}

/// Returns whether this kind of trouble concerns only other regions, and not this cluster.
pub(crate) fn concerns_other_regions(what: &str) -> bool {
    matches!(what, REGION_SILENT | DECIDER_DOWN | MAP_DIFFERS)
}

/// Returns whether a failure of this kind leaves replication within the cluster intact.
pub(crate) fn spares_replication(what: &str) -> bool {
    matches!(
        what,
        STORE_FAILS | STORE_DAMAGED | STORES_DIFFER | BACKUP_OLD
    ) || matches!(
        what,
        HISTORY_MISSING | HISTORY_UNCONFIRMED | API_CREDENTIALS | CLEAR_DATA | KEYS_MISSING
    ) || concerns_other_regions(what)
}
