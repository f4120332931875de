//! The *successors*: clusters that were restored from another cluster's backup, and now answer in that cluster's place.

use std::collections::BTreeMap;

use crate::address;
use crate::regions::Regions;

/// The successor of each cluster that has one.
pub(crate) struct Successors(BTreeMap<u32, u64>);

impl Successors {
    pub(crate) const NONE: Self = Self(BTreeMap::new());

    pub(crate) fn of(map: &Regions) -> Self {
        let successions = map.successions();
        Self(successions.map(|(old, new)| (old as u32, new)).collect())
    }

    /// Returns the group that has replaced the given group, if the given group's cluster has a successor.
    pub(crate) fn get(&self, group: u64) -> Option<u64> {
        let cluster = self.0.get(&address::cluster(group))?;
        Some(address::of(*cluster, address::group(group)))
    }
}
