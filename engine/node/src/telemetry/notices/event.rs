//! Events: the lines of a node's log, each with a name that programs can rely on.

use shard::metrics::notice::{Notice, Severity};

/// The event name of a line that has no specific name.
pub const UNNAMED: &str = "message";

/// One line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The severity of the event.
    pub severity: Severity,
    /// The event's stable name, which is one of [`names`].
    pub name: &'static str,
    /// This node's id, once its folder is open.
    pub node: Option<u32>,
    /// The core that reported the event.
    pub core: Option<u16>,
    /// The id of the peer that the event concerns.
    pub peer: Option<u32>,
    /// The group that the event concerns.
    pub group: Option<u64>,
    /// The human-readable message.
    pub text: String,
}

/// Maps each event name to the `kind` strings of [`super::Notices::say`] that produce it.
const KINDS: &[(&str, &[&str])] = &[
    ("node.starting", &["start", "tls", "admission"]),
    ("node.recovering", &["recovery", "progress"]),
    ("node.stopped", &["end"]),
    (
        "node.insecure",
        &[
            "open_port",
            "plain_taken",
            "keys",
            "clear_data",
            "certificate_ends",
            "certificate_not_taken",
        ],
    ),
    ("damage.found", &["diverged"]),
    ("damage.accepted", &["loss accepted", "set aside"]),
    ("peer.list", &["peers"]),
    ("peer.moved", &["a node has moved"]),
    ("peer.unresolved", &["a name is unknown"]),
    (
        "client.refused",
        &[
            "client refused",
            "client misdirected",
            "client of another cluster",
            "client malformed",
            "chain refused",
        ],
    ),
    ("client.evicted", &["client evicted"]),
    ("client.disconnected", &["client disconnected"]),
    ("region.refused", &["region refused"]),
    ("region.silent", &["region silent"]),
    (
        "store.failed",
        &["store", "uploads", "not stored", "not read"],
    ),
    ("store.back", &["stored"]),
    ("lines.dropped", &["left out"]),
];

macro_rules! named {
    ($($name:literal: $($notice:ident)|+,)+) => {
        const NOTICES: &[&str] = &[$($name),+];

        const fn name_of(notice: &Notice) -> &'static str {
            match notice {
                $($(Notice::$notice { .. })|+ => $name,)+
            }
        }
    };
}

named! {
    "group.led": Leads | Follows,
    "group.leaderless": Leaderless,
    "group.fills": TableFills,
    "peer.connected": PeerConnected | PeerHeard,
    "peer.lost": PeerDisconnected | PeerSilent,
    "peer.full": PeerFull,
    "peer.freed": PeerHasRoom,
    "connection.refused": ConnectionEnded,
    "disk.full": LogFull | StoreHoldsUp,
    "disk.freed": LogHasRoom,
    "disk.slow": DiskStalls,
    "disk.back": DiskMoves,
    "disk.failed": LogFailed,
    "damage.found": LogDamaged | FileDamaged | ReplicaLost,
    "damage.repaired": LogRepaired | ReplicaWhole,
    "clock.wrong": ClockWrong,
    "clock.right": ClockRight,
    "store.failed": StoreFails,
    "store.back": StoreTakes,
    "lines.dropped": LeftOut,
}

/// Returns all event names. Some appear twice.
pub fn names() -> impl Iterator<Item = &'static str> {
    let kinds = KINDS.iter().map(|(name, _)| *name);
    kinds.chain(NOTICES.iter().copied()).chain([UNNAMED])
}

impl Event {
    /// Creates the event for a text line, and derives its name from `kind`.
    pub(super) fn of_text(severity: Severity, kind: &str, text: String) -> Self {
        let named = KINDS.iter().find(|(_, kinds)| kinds.contains(&kind));
        Self {
            severity,
            name: named.map_or(UNNAMED, |(name, _)| name),
            node: None,
            core: None,
            peer: None,
            group: None,
            text,
        }
    }

    pub(super) fn of(notice: &Notice) -> Self {
        let name = name_of(notice);
        let peer = match notice {
            Notice::Follows { leader, .. } => Some(leader.0),
            Notice::ConnectionEnded(ended) => ended.dialled,
            _ if name.starts_with("peer.") => notice.subject().try_into().ok(),
            _ => None,
        };
        let group = match notice {
            Notice::Leads { group, .. }
            | Notice::Follows { group, .. }
            | Notice::Leaderless { group, .. }
            | Notice::ReplicaLost { group, .. }
            | Notice::ReplicaWhole(group)
            | Notice::TableFills { group, .. } => Some(group.0),
            Notice::LogDamaged(damage) => damage.group,
            _ => None,
        };
        Self {
            severity: notice.severity(),
            name,
            node: None,
            core: None,
            peer,
            group,
            text: notice.to_string(),
        }
    }
}
