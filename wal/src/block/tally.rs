//! Counts of records by kind, from which recovery deduces which kinds of records a lost block held.

use crate::record::Kind;

/// Counts, modulo 65,536, of two kinds of records. Losing a record of either kind would make older records look
/// current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Tally {
    /// The number of metadata records.
    pub(crate) metas: u16,
    /// The number of entries that superseded other entries or restarted their group. A restart drops all of the group's
    /// earlier entries.
    pub(crate) turns: u16,
}

impl Tally {
    /// Counts one record. `is_turn` is true for an entry that supersedes others or restarts its
    /// group.
    pub(crate) fn count(&mut self, kind: Kind, is_turn: bool) {
        self.metas = self.metas.wrapping_add(u16::from(kind == Kind::Meta));
        self.turns = self.turns.wrapping_add(u16::from(is_turn));
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            metas: self.metas.wrapping_add(other.metas),
            turns: self.turns.wrapping_add(other.turns),
        }
    }

    /// Returns the counts of the records that were added since `before`.
    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            metas: self.metas.wrapping_sub(before.metas),
            turns: self.turns.wrapping_sub(before.turns),
        }
    }
}
