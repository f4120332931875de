//! The kinds of troubles, as `quorate status`, the console, metrics and alerts name them.

/// Who finds a trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finder {
    /// The engine; it is in the status of a core.
    Engine,
    /// A node's watch, about that node; it is in the node's summary.
    Watch,
    /// Every node's watch, about the cluster. `quorate status` judges that by itself.
    Everybody,
    /// Only `quorate status`, which compares the nodes' answers.
    Status,
}

/// Name, finder and title of each kind. Causes stand before their effects, and the console shows them in this order.
#[rustfmt::skip]
pub const KINDS: &[(&str, Finder, &str)] = &[
    ("core_stuck", Finder::Watch, "A core stands still"),
    ("disk_full", Finder::Watch, "A disk is full"),
    ("files_fail", Finder::Watch, "Snapshots and chapters cannot be written"),
    ("store_fails", Finder::Engine, "The object store accepts no files"),
    ("log_full", Finder::Engine, "A log is full"),
    ("table_full", Finder::Engine, "A group is full"),
    ("clock_behind", Finder::Engine, "A clock is behind its certificate"),
    ("node_twice", Finder::Engine, "Two processes run as one node"),
    ("copy_elsewhere", Finder::Engine, "A copy does not run at its node's address"),
    ("loss_waits", Finder::Engine, "An accepted loss cannot take effect"),
    ("replica_diverged", Finder::Engine, "A replica has entries that its group gave up"),
    ("no_answer", Finder::Everybody, "Not all nodes answer"),
    ("no_leader", Finder::Everybody, "Groups have no leader"),
    ("writes_stall", Finder::Engine, "A group has a leader and does not write"),
    ("replica_damaged", Finder::Engine, "A replica lost data"),
    ("region_went_back", Finder::Engine, "Another region has lost payments"),
    ("transaction_stuck", Finder::Engine, "Money stays reserved for another region"),
    ("certificate_ends", Finder::Engine, "A certificate ends within 30 days"),
    ("certificate_not_taken", Finder::Engine, "New certificate files do not match"),
    ("disk_fills", Finder::Watch, "A disk is 90 % full, or full in 30 days"),
    ("mappings_fill", Finder::Watch, "Memory mappings are running out"),
    ("log_fills", Finder::Watch, "A log is 90 % full"),
    ("table_fills", Finder::Engine, "A group is 90 % full, or full in 30 days"),
    ("disk_slow", Finder::Engine, "A write takes half a second"),
    ("clock_wrong", Finder::Engine, "A clock is over a second off"),
    ("core_busy", Finder::Watch, "A core is 90 % busy"),
    ("requests_slow", Finder::Watch, "1 % of requests take a second"),
    ("requests_refused", Finder::Watch, "1 % of requests are refused as busy"),
    ("leaders_move", Finder::Everybody, "Leaders keep changing"),
    ("open_port", Finder::Engine, "Anybody can use the ledger"),
    ("plain_taken", Finder::Engine, "Connections without TLS are accepted"),
    ("settings_not_taken", Finder::Watch, "The settings file is not in force"),
    ("not_asked", Finder::Status, "`--addresses` lacks a node"),
    ("other_cluster", Finder::Status, "An address belongs to another cluster"),
    ("not_connected", Finder::Status, "Two running nodes cannot reach each other"),
    ("quorum_lost", Finder::Status, "A group has too few complete replicas"),
    ("node_behind", Finder::Status, "A node has not caught up"),
    ("map_differs", Finder::Status, "Maps of regions differ"),
];

/// The place in [`KINDS`]; behind all for a kind of a newer version.
pub(crate) fn rank(what: &str) -> usize {
    KINDS
        .iter()
        .position(|kind| kind.0 == what)
        .unwrap_or(KINDS.len())
}

/// Who finds troubles of this name.
pub fn finder(what: &str) -> Finder {
    KINDS.get(rank(what)).map_or(Finder::Engine, |kind| kind.1)
}

pub(crate) fn title(what: &str) -> &str {
    KINDS.get(rank(what)).map_or(what, |kind| kind.2)
}
