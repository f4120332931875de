//! Lets a cluster begin with a log of an old format level, and checks that its level rises when it is upgraded.
//!
//! An upgrade stops all nodes of the cluster. They start again one by one, while other faults go on.

use machine::levels::LEVEL_MIN;

use crate::chance::Chance;
use crate::machine::{Workload, is_write};
use crate::node::Ending;
use crate::plan::Plan;
use crate::traits::Trait;
use crate::verdict::Broken;
use crate::world::World;

/// The format levels of the earlier releases whose stored data the current release must be able to open.
const OLD_LEVELS: [u8; 3] = [0, 4, 5];
/// No cluster is upgraded before this time, so that it first writes some entries and snapshots at the old level.
const EARLIEST_NS: u64 = 3_000_000_000;

impl Plan {
    /// Returns the format level that the nodes write until they are upgraded, or `None` if they begin
    /// with the current level.
    pub(crate) fn old_level(&self) -> Option<u8> {
        (self.asked.traits.has(Trait::OldLevel))
            .then(|| Chance::named(self.seed, "old level").pick(&OLD_LEVELS))
    }
}

impl World {
    /// Upgrades the cluster of a node that writes an old level. Returns whether it did.
    pub(crate) fn upgrade(&mut self, node: usize) -> bool {
        if self.nodes[node].old_level.is_none() || self.now < EARLIEST_NS && !self.is_calm {
            return false;
        }
        for member in self.nodes[node].members.clone() {
            self.nodes[member].old_level = None;
            self.end(member, Ending::Killed, "is given a newer program");
        }
        self.upgraded_at = self.now;
        true
    }

    /// Checks that no ledger has executed a write at an old level, unless the write began before the
    /// upgrade.
    pub(crate) fn judge_levels(&self) -> Result<(), Broken> {
        if !matches!(self.plan.asked.workload, Workload::Bank | Workload::Chains) {
            return Ok(());
        }
        let writes = (self.history.done.iter())
            .filter(|done| done.asked_at >= self.upgraded_at && is_write(done.request.operation));
        for done in writes {
            let (scope, index) = (done.request.scope, done.index);
            let level = (self.chronicle).read(|all| Some(all.get(&scope)?.get(&index)?.level));
            if level.is_some_and(|level| level < LEVEL_MIN) {
                return Err(Broken::Acknowledged {
                    scope,
                    request: done.request.number,
                    index,
                    how: "it was executed at an old format level",
                });
            }
        }
        Ok(())
    }
}
