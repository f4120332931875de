//! The interface of a state machine whose keys can be reassigned to other groups. The *directory* is
//! the versioned map from keys to groups.

use crate::ids::Index;

/// If a read's request number has this value in its upper half, its lower half is a version of the directory. The upper
/// half is otherwise a session number, and no session has this number.
const VERSIONED: u64 = 0xFFFF_D1EC;

/// The only operation by which a state machine may split its group.
pub const SPLITTING_OPERATION: u8 = 244;

/// The operations that must be served while a split is pending: the one that proposes the split, the one that ends open
/// transactions, and the split itself.
pub const OPERATIONS_OF_SPLIT: [u8; 3] = [222, 205, SPLITTING_OPERATION];

/// The most groups that splits may add to a cluster.
pub const SPLITS_MAX: u64 = 4_096;

/// A group's knowledge of the keys that it has received or given away.
pub trait Ownership {
    /// Returns the last version of the directory that has changed this group's keys.
    fn version(&self) -> u32;

    /// Returns whether a write must not be executed here, because it needs another group's keys.
    fn refuses(&self, operation: u8, payload: &[u8]) -> bool;

    /// Acts as [`Self::refuses`] for the events of a request in a client's session. It also returns
    /// true for events that only a cross-group transaction can execute correctly.
    fn refuses_in_session(&self, operation: u8, events: &[u8]) -> bool;

    /// Returns whether a session must first claim the ids of these events, so that other groups can see
    /// that they are in use.
    fn needs_claim(&self, _operation: u8, _events: &[u8]) -> bool {
        false
    }

    /// Returns the new group that the entry at this index has split off. The state after that entry is the new group's
    /// first state.
    ///
    /// The result is `None` if the state machine did not apply the entry itself, but got its effect from a snapshot.
    fn child_at(&self, index: Index) -> Option<u64>;

    /// Returns the splits that this group knows. They include the splits that created the group and its ancestors.
    fn splits(&self) -> Vec<Split>;

    /// Returns the group from which this one was split off, if any.
    fn parent(&self) -> Option<u64>;

    /// Returns whether this group has applied the split that made its child `child`.
    fn has_split_off(&self, child: u64) -> bool;
}

/// The origin of a group that was split off another one, its *parent*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Split {
    /// The group that was split.
    pub parent: u64,
    /// The new group.
    pub child: u64,
    /// The timestamp of the parent's entry that has made the split.
    pub time: u64,
    /// The number of the first chapter (immutable file of history) that the child stores under its own
    /// name, and does not share with its parent.
    pub first_chapter: u64,
    /// The number of lowest-level index volumes that cover the chapters before `first_chapter`.
    pub volumes: u64,
}

/// Returns the request number of a read that relies on this [version](Ownership::version) of its group.
#[must_use]
pub const fn read_number(version: u32) -> u64 {
    VERSIONED << 32 | version as u64
}

/// Returns whether a read with this request number was routed by a different directory version than the group's. The
/// reader could then miss some keys, or get them from two groups.
#[must_use]
pub fn is_misrouted(number: u64, ownership: Option<&dyn Ownership>) -> bool {
    let version = ownership.map_or(0, Ownership::version);
    match number >> 32 {
        // The sender has chosen the group itself.
        0 => false,
        VERSIONED => number as u32 != version,
        // Transaction coordinators of earlier releases send their session's number. They know no
        // directory, so their reads are misrouted once the group's keys have changed.
        _ => version > 0,
    }
}
