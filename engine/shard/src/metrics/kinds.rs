//! The kinds of troubles (health problems), under the names that `quorate status`, the console, the
//! metrics and the alerts use.

/// The component that detects a kind of trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finder {
    /// The engine detects it, and reports it in the status of a core.
    Engine,
    /// A node's health monitor (its *watch*) detects it on that same node, and reports it in the node's summary.
    Watch,
    /// It concerns the whole cluster, and every node's health monitor detects it. `quorate status` ignores those
    /// reports and does its own check.
    Everybody,
    /// Only `quorate status` detects it, by comparing the answers of the nodes.
    Status,
}

/// Defines a constant with the name of each kind, and the table of all kinds.
macro_rules! kinds {
    ($($constant:ident = $name:literal, $finder:ident, $title:literal;)+) => {
        $(#[doc = $title] pub const $constant: &str = $name;)+

        /// The name, finder and title of each kind. Causes come before their effects, and the
        /// console shows troubles in this order.
        pub const KINDS: &[(&str, Finder, &str)] = &[$(($constant, Finder::$finder, $title)),+];
    };
}

kinds! {
    CORE_STUCK = "core_stuck", Watch, "A core is stuck";
    DISK_FULL = "disk_full", Watch, "A disk is full";
    FILES_FAIL = "files_fail", Watch, "Snapshots and chapters cannot be written";
    STORE_FAILS = "store_fails", Engine, "The object store accepts no files";
    STORE_DAMAGED = "store_damaged", Engine, "The object store has lost or damaged files";
    OUTSIDE_RESIDENCY = "outside_residency", Engine, "The rules forbid a node or a store";
    COPIES_WAIT = "copies_wait", Engine, "Payments wait for copies at more sites";
    LOG_FULL = "log_full", Engine, "A log is full";
    TABLE_FULL = "table_full", Engine, "A table of a group is full";
    CLOCK_BEHIND = "clock_behind", Engine, "A node's clock is earlier than the start of its certificate";
    NODE_TWICE = "node_twice", Engine, "Two processes run as one node";
    COPY_ELSEWHERE = "copy_elsewhere", Engine, "A copy of a node's folder runs at another address";
    NOT_FOUNDED = "not_founded", Engine, "A node with a new folder begins no ledger";
    LOSS_WAITS = "loss_waits", Engine, "An accepted loss or a rebuild cannot take effect";
    REPLICA_DIVERGED = "replica_diverged", Engine, "A replica's log or state differs from its group's";
    NO_ANSWER = "no_answer", Everybody, "Not all nodes answer";
    NO_LEADER = "no_leader", Everybody, "Groups have no leader";
    WRITES_STALL = "writes_stall", Engine, "A group has a leader but cannot write";
    REPLICA_DAMAGED = "replica_damaged", Engine, "A replica lost data";
    HISTORY_MISSING = "history_missing", Engine, "A part of the old history is out of reach";
    HISTORY_INCOMPLETE = "history_incomplete", Engine, "A replica still copies old history";
    HISTORY_UNCONFIRMED = "history_unconfirmed", Engine, "The object store has not shown the old history that a disk lacks";
    REGION_SILENT = "region_silent", Everybody, "Another region takes no payments";
    DECIDER_DOWN = "decider_down", Everybody, "A decision cluster takes no decisions";
    REGION_WENT_BACK = "region_went_back", Engine, "Another region has lost payments";
    SETTLEMENT_MOVED = "settlement_moved", Engine, "Other regions cannot reach an account that the map names";
    TRANSACTION_STUCK = "transaction_stuck", Engine, "Money stays reserved for another region";
    BACKUP_OLD = "backup_old", Everybody, "The backup is old";
    CERTIFICATE_ENDS = "certificate_ends", Engine, "A certificate or its authority expires soon";
    CERTIFICATE_NOT_TAKEN = "certificate_not_taken", Engine, "New certificate files do not match";
    DISK_FILLS = "disk_fills", Watch, "A disk is 90 % full, or full in 30 days";
    MAPPINGS_FILL = "mappings_fill", Watch, "Memory mappings are running out";
    DESCRIPTORS_FILL = "descriptors_fill", Watch, "File descriptors are running out";
    LOG_FILLS = "log_fills", Watch, "A log is 90 % full";
    TABLE_FILLS = "table_fills", Engine, "A table of a group is 90 % full, or full in 30 days";
    DISK_SLOW = "disk_slow", Engine, "A disk write takes half a second";
    CLOCK_WRONG = "clock_wrong", Engine, "A clock is over a second off";
    LEDGER_AHEAD = "ledger_ahead", Engine, "The ledger's time is over two seconds ahead of the clocks";
    CORE_BUSY = "core_busy", Watch, "A core is 90 % busy";
    REQUESTS_SLOW = "requests_slow", Watch, "1 % of requests take over a second";
    REQUESTS_REFUSED = "requests_refused", Watch, "1 % of requests are refused as busy";
    LEADERS_MOVE = "leaders_move", Everybody, "Leaders keep changing";
    OPEN_PORT = "open_port", Engine, "Anybody can use the ledger";
    PLAIN_TAKEN = "plain_taken", Engine, "Connections without TLS are accepted";
    CLEAR_DATA = "clear_data", Engine, "Data from before the encryption is still in clear";
    ERASURE_OVERDUE = "erasure_overdue", Engine, "The backup may still have the key of an erased attachment";
    KEYS_MISSING = "keys_missing", Engine, "A node does not encrypt what its peers encrypt";
    KEYS_DIFFER = "keys_differ", Engine, "Nodes have different keys";
    SETTINGS_NOT_TAKEN = "settings_not_taken", Watch, "The settings file is not in force";
    API_CREDENTIALS = "api_credentials", Watch, "The tokens or the server certificate of the HTTP API need attention";
    MAP_NOT_TAKEN = "map_not_taken", Engine, "The file with the map of regions is not in force";
    NOT_ASKED = "not_asked", Status, "`--addresses` lacks a node";
    OTHER_CLUSTER = "other_cluster", Engine, "An address belongs to another cluster";
    NOT_CONNECTED = "not_connected", Status, "Two running nodes cannot reach each other";
    QUORUM_LOST = "quorum_lost", Status, "A group has too few complete replicas";
    NODE_BEHIND = "node_behind", Status, "A node has not caught up";
    MAP_DIFFERS = "map_differs", Everybody, "Maps of regions differ";
    STORES_DIFFER = "stores_differ", Status, "Nodes have different object stores";
    SITE_HAS_QUORUM = "site_has_quorum", Status, "The loss of one site would stop the cluster";
}
