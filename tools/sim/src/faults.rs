//! The kinds of fault, how a run chooses among them, and the actions that end a fault.
//!
//! - Only faults that Quorate must survive are injected, so every failing run is a bug.
//! - The simulator uses swarm testing: the seed decides which kinds are enabled and how often they
//!   occur.

use std::collections::BTreeMap;

use crate::chance::Chance;
use crate::network::Machine;

const MILLISECOND: u64 = 1_000_000;

/// Declares an enum of which each variant has a name.
macro_rules! named_enum {
    ($(#[$enum_doc:meta])* $type:ident; $($(#[$doc:meta])* $variant:ident $name:literal,)*) => {
        $(#[$enum_doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type {
            $($(#[$doc])* $variant,)*
        }

        impl $type {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the name that the command line and the reports use.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}
pub(crate) use named_enum;

named_enum! {
    /// A kind of fault.
    Kind;
    /// A process is killed. Its machine keeps running, so writes that were submitted to the disk
    /// complete.
    Crash "crash",
    /// A machine loses power. Writes in flight are torn, lost or reordered, and its peers are not
    /// notified that their connections have ended.
    Power "power",
    /// All machines of a cluster lose their power at once.
    Blackout "blackout",
    /// A process is suspended for a while, and its clocks keep running.
    Pause "pause",
    /// Every turn of a machine's cores takes longer.
    SlowCore "slow-core",
    /// A wall clock jumps forward or backward.
    ClockStep "clock-step",
    /// A wall clock jumps forward and backward repeatedly.
    Strobe "strobe",
    /// A machine and all its clocks stop for a while, as during the migration of a virtual machine.
    Freeze "freeze",
    /// A cluster's clients send requests without pauses.
    Rush "rush",
    /// A cluster's clients send nothing.
    Lull "lull",
    /// A cluster's clients all use the same group.
    Crowd "crowd",
    /// Two parts of a cluster are disconnected from each other.
    Partition "partition",
    /// One node is cut off from its peers, with or without the clients.
    Isolate "isolate",
    /// One direction between two nodes is cut.
    OneWay "one-way",
    /// Two nodes are disconnected from each other; all others reach both.
    Bridge "bridge",
    /// All messages from one node to its peers are blocked, while the node still receives messages from some peers.
    Mute "mute",
    /// A link is cut and restored repeatedly.
    Flap "flap",
    /// A node's links become slow.
    Clog "clog",
    /// A node's links become slow one after the other, and fast again in another order.
    Swizzle "swizzle",
    /// A node's links have little bandwidth.
    Narrow "narrow",
    /// One end of a stream is gone, and the other does not notice.
    HalfOpen "half-open",
    /// Connections are reset, possibly in the middle of a frame.
    Reset "reset",
    /// Bits are flipped in transit, and TCP's checksum does not detect it.
    Flip "flip",
    /// A disk becomes slow.
    SlowDisk "slow-disk",
    /// A disk completes no operation for a while.
    StallDisk "stall-disk",
    /// A write fails with an I/O error, which stops the node.
    Eio "eio",
    /// A disk is full for a while.
    Full "full",
    /// A bit of durable log data is flipped, and the node finds it at its next start.
    Corruption "corruption",
    /// A write that the disk acknowledged is lost.
    LostWrite "lost-write",
    /// A write that the disk acknowledged lands at the offset of another write.
    Misdirected "misdirected",
    /// A part of a disk is unreadable for a while.
    BadSector "bad-sector",
    /// Reads of a part of a disk return its earlier contents for a while.
    StaleRead "stale-read",
    /// A node's disks are replaced by empty ones, and the node is not notified.
    EmptyDisk "empty-disk",
    /// A node's disks are rolled back to an earlier state, and the node is not notified.
    OldImage "old-image",
    /// Leadership of a group is handed over.
    Transfer "transfer",
    /// The quorum sizes of a group are changed.
    Quorums "quorums",
    /// A member of a group becomes a learner, or a voter again.
    Members "members",
    /// The object store refuses requests as busy, without executing them.
    StoreBusy "store-busy",
    /// The object store answers slowly.
    StoreSlow "store-slow",
    /// Reads of the object store return fewer bytes than requested, or wrong ones.
    StoreShort "store-short",
    /// The object store returns outdated listings.
    StoreStale "store-stale",
    /// A bit of durable log data is flipped while the node keeps running, for the scrubber to find.
    QuietCorruption "quiet-corruption",
    /// Answers of the object store are lost, including those of conditional writes. The operation
    /// may or may not have been executed.
    StoreMute "store-mute",
    /// A node with a new id joins all groups of its cluster.
    AddNode "add-node",
    /// A node leaves all groups of its cluster permanently. Its machine stops, and restarts with
    /// its old disk.
    RemoveNode "remove-node",
    /// A node with a new id replaces another one in all groups, by one joint-consensus change in
    /// each.
    ReplaceNode "replace-node",
    /// A group moves to other nodes of its cluster. Only nodes that were never removed from the group can take it.
    MoveGroup "move-group",
    /// All nodes of a cluster that writes an old format level are stopped, and restart with the current
    /// level. Only the world `rise` has such a cluster.
    Upgrade "upgrade",
    /// The end of a log is zeroed, truncated or deleted while its node is down.
    ErasedEnd "erased-end",
    /// The segment files of a log are rolled back to an earlier state, while all other files stay
    /// current.
    OldLog "old-log",
    /// All nodes of a cluster die, and each finds different log entries damaged. Every entry keeps
    /// a good copy.
    Scattered "scattered",
}

impl Kind {
    /// Returns whether this kind adds or removes nodes. Worlds with such kinds have spare nodes.
    #[must_use]
    pub const fn is_of_nodes(self) -> bool {
        matches!(
            self,
            Self::AddNode | Self::RemoveNode | Self::ReplaceNode | Self::MoveGroup
        )
    }

    /// Returns all kinds except those that add, remove or upgrade nodes.
    #[must_use]
    pub fn of_settled_clusters() -> Vec<Self> {
        let kinds = Self::ALL.iter().copied();
        let settled = |kind: &Self| !kind.is_of_nodes() && *kind != Self::Upgrade;
        kinds.filter(settled).collect()
    }

    /// Returns whether this kind affects the object store.
    #[must_use]
    pub(crate) const fn is_of_store(self) -> bool {
        matches!(
            self,
            Self::StoreBusy
                | Self::StoreSlow
                | Self::StoreShort
                | Self::StoreStale
                | Self::StoreMute
        )
    }
}

/// The bytes of a log's files.
pub(crate) type Slots = BTreeMap<u32, Vec<u8>>;

/// A scheduled action that ends a fault or performs its next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Undo {
    /// Starts the process of a node.
    Restart(usize),
    /// Restores the normal speed of a node's cores.
    Hurry(usize),
    /// Reconnects these directed links.
    Heal(Vec<(Machine, Machine)>),
    /// Cuts or restores the link between two machines. The number counts the remaining changes.
    Flap(Machine, Machine, u64),
    /// Removes the extra delay of these directed links.
    Unclog(Vec<(Machine, Machine)>),
    /// Stops resetting connections and flipping bits on these directed links.
    Calm(Vec<(Machine, Machine)>),
    /// Restores the normal latency of a node's disks.
    Spin(usize),
    /// Lets a node's stalled disks continue.
    Release(usize),
    /// Gives a node's full disks free space again.
    Free(usize),
    /// Makes the reads of a node's disks work again.
    Read(usize),
    /// Adds this delay in nanoseconds to a directed link.
    Clog((Machine, Machine), u64),
    /// Removes the bandwidth limit of these directed links.
    Widen(Vec<(Machine, Machine)>),
    /// Steps a node's wall clock by this many nanoseconds. The last number counts the remaining
    /// steps.
    Strobe(usize, i64, u64),
    /// Resumes a machine that was frozen at this time.
    Thaw(usize, u64),
    /// Rolls a node's disks back to the copy with this number.
    Exchange(usize, u64),
    /// Rolls a node's logs back to these contents.
    PutBack(usize, Vec<(Slots, u64)>),
    /// Returns a cluster's clients to their usual load.
    Ease(usize),
    /// Ends this kind of fault in a cluster's object store.
    Store(usize, Kind),
}

/// The probability that a run enables silent corruption, if that fault is allowed. It is in permille.
const ODDS_OF_QUIET_CORRUPTION: u64 = 200;

/// The probability that a run enables `ErasedEnd`, if that fault is allowed, in permille. The same goes
/// for `OldLog` and `Scattered`.
const ODDS_OF_LOSS: u64 = 300;

/// The kinds, frequency and duration of the faults in one run.
#[derive(Clone, Debug)]
pub struct Swarm {
    /// The enabled kinds.
    pub kinds: Vec<Kind>,
    /// Mean time between two faults.
    pub gap_ns: u64,
    /// The minimum and maximum duration of a fault.
    pub lasts_ns: (u64, u64),
}

impl Swarm {
    /// Chooses from the seed which of the allowed kinds are enabled.
    #[must_use]
    pub(crate) fn draw(allowed: &[Kind], seed: u64) -> Self {
        let mut chance = Chance::named(seed, "swarm");
        let odds = chance.pick(&[150, 400, 700]);
        // Some kinds are enabled with a probability of their own.
        let mut apart = Chance::named(seed, "quiet rot");
        let mut kinds: Vec<Kind> = allowed
            .iter()
            .copied()
            .filter(|kind| match kind {
                Kind::QuietCorruption => apart.permille(ODDS_OF_QUIET_CORRUPTION),
                Kind::ErasedEnd | Kind::OldLog | Kind::Scattered => apart.permille(ODDS_OF_LOSS),
                _ => chance.permille(odds),
            })
            .collect();
        if kinds.is_empty() && !allowed.is_empty() {
            kinds.push(chance.pick(allowed));
        }
        let gap_ns = chance.magnitude(200 * MILLISECOND, 4_000 * MILLISECOND);
        let longest = chance.magnitude(200 * MILLISECOND, 8_000 * MILLISECOND);
        Self {
            kinds,
            gap_ns,
            lasts_ns: (5 * MILLISECOND, longest),
        }
    }
}

/// Parses a list of kinds: `all`, `settled` (all except those that add, remove or upgrade nodes),
/// `none`, or comma-separated names.
///
/// # Errors
/// Fails if a name is not a kind of fault.
pub(crate) fn parse(list: &str) -> Result<Vec<Kind>, String> {
    match list {
        "all" => Ok(Kind::ALL.to_vec()),
        "settled" => Ok(Kind::of_settled_clusters()),
        "none" => Ok(Vec::new()),
        _ => list
            .split(',')
            .map(|name| {
                let found = Kind::ALL
                    .iter()
                    .copied()
                    .find(|kind| kind.name() == name.trim());
                let names: Vec<&str> = Kind::ALL.iter().map(|kind| kind.name()).collect();
                found.ok_or_else(|| {
                    format!(
                        "no fault is called `{name}`; there are: all, settled, none, {}",
                        names.join(", ")
                    )
                })
            })
            .collect(),
    }
}
