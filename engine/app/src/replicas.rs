//! Shares the versions and the counters of a node's state machines with the node's other threads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use node::application::ApplicationCounters;

use crate::counters::Counters;
use crate::wire::Tag;

/// The replicas of one node, by group. Clones share them, and they outlast a restart of the node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replicas(Arc<Mutex<BTreeMap<u64, Replica>>>);

#[derive(Debug, Default)]
struct Replica {
    /// The newest version at which the replica has run.
    tag: Option<Tag>,
    counters: Counters,
}

impl Replicas {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Replica>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the node has a group, and returns its counters.
    pub(crate) fn add(&self, group: u64) -> Counters {
        self.lock().entry(group).or_default().counters.clone()
    }

    pub(crate) fn note_version(&self, group: u64, tag: Tag) {
        let mut replicas = self.lock();
        let known = &mut replicas.entry(group).or_default().tag;
        if known.is_none_or(|known| known.version < tag.version) {
            *known = Some(tag);
        }
    }

    /// Returns each group with its version.
    pub(crate) fn versions(&self) -> Vec<(u64, Option<Tag>)> {
        let replicas = self.lock();
        Vec::from_iter(
            replicas
                .iter()
                .map(|(group, replica)| (*group, replica.tag)),
        )
    }
}

impl ApplicationCounters for Replicas {
    fn read(&self) -> Vec<(&'static str, u64)> {
        let mut sums = BTreeMap::<&'static str, u64>::new();
        for (name, count) in self.lock().values().flat_map(|it| it.counters.read()) {
            let sum = sums.entry(name).or_default();
            *sum = sum.saturating_add(count);
        }
        let versions = self.versions().into_iter().filter_map(|(_, tag)| tag);
        let lowest = versions.map(|tag| u64::from(tag.version)).min();
        sums.extend(lowest.map(|version| ("running_version", version)));
        sums.into_iter().collect()
    }
}
