//! The parts of one payment as the groups have reported them, and the repair that those parts call for. A *part* is one
//! group's share of the payment.

use std::collections::{BTreeMap, BTreeSet};

use ledger::payment::PaymentPart;
use ledger::transaction::{Resolve, State};

use crate::address;
use crate::regions::Regions;
use crate::resolver::EXPIRED;

/// The parts of one payment, by the current address of their group.
#[derive(Clone, Default)]
pub(super) struct Payment(pub(super) BTreeMap<u64, PaymentPart>);

/// Returns the addresses of all groups of the map's clusters.
pub(super) fn all_groups(map: &Regions) -> impl Iterator<Item = u64> {
    let regions = map.all.iter();
    regions.flat_map(|region| (0..region.groups).map(|group| address::of(region.cluster, group)))
}

/// Returns whether a group keeps ledgers, as opposed to only recording decisions.
pub(super) fn keeps_ledgers(map: &Regions, group: u64) -> bool {
    let region = map.of_cluster(address::cluster(group));
    region.is_some_and(|region| !region.decides)
}

/// Returns the addresses of the other groups that a part has recorded: the payment's first group in the
/// client's region (home group), and a remote participant (partner).
pub(super) fn named_groups(part: &PaymentPart) -> impl Iterator<Item = u64> {
    let both = [part.gate.get(), part.partner.get()].into_iter();
    both.filter(|group| ![0, address::NOWHERE].contains(group))
}

/// Returns the clusters that a part names, but that the map of regions lists neither as current nor as
/// replaced.
pub(super) fn strangers(map: &Regions, part: &PaymentPart) -> impl Iterator<Item = u32> {
    let clusters = named_groups(part).map(address::cluster);
    clusters.filter(|cluster| map.answering_for(*cluster).is_none())
}

/// Returns whether a posted part records how many parts its payment has, and the map of regions still
/// knows the clusters that the part names.
pub(super) fn is_comparable(map: &Regions, part: &PaymentPart) -> bool {
    part.groups.get() > 0 && strangers(map, part).next().is_none()
}

impl Payment {
    pub(super) fn parts(&self, state: State) -> impl Iterator<Item = (u64, &PaymentPart)> {
        let all = self.0.iter().map(|(group, part)| (*group, part));
        all.filter(move |(_, part)| part.is(state))
    }

    /// Returns any posted part, which may be the decision of a decision cluster.
    pub(super) fn post(&self) -> Option<&PaymentPart> {
        self.parts(State::Posted).next().map(|(_, part)| part)
    }

    /// Returns how many parts a partly posted payment lacks. Only parts that have transfers count.
    pub(super) fn lacking(&self, map: &Regions) -> usize {
        let posted = || {
            self.parts(State::Posted)
                .filter(|(group, _)| keeps_ledgers(map, *group))
        };
        if posted().any(|(_, part)| strangers(map, part).next().is_some()) {
            return 0;
        }
        // Use the highest count of groups that any part records. A group below format level 5 records
        // none, and a coordinator with an old map of regions states too few.
        let groups = posted().map(|(_, part)| part.groups.get()).max();
        (groups.unwrap_or(0) as usize).saturating_sub(posted().count())
    }

    /// Returns the clusters that may have lost the missing parts. A part names only two other groups, so any further
    /// part may have been in any cluster that has a group without a post.
    pub(super) fn possible_losers(&self, map: &Regions) -> BTreeSet<u32> {
        let lacks_post = |group: &u64| {
            keeps_ledgers(map, *group) && self.0.get(group).is_none_or(|it| !it.is(State::Posted))
        };
        let named = (self.parts(State::Posted)).flat_map(|(_, part)| named_groups(part));
        let named = named.filter_map(|group| map.current_address(group));
        let mut groups = BTreeSet::from_iter(named.filter(lacks_post));
        if groups.len() < self.lacking(map) {
            groups.extend(all_groups(map).filter(lacks_post));
        }
        groups.into_iter().map(address::cluster).collect()
    }

    /// Returns whether the payment has an open part that no coordinator is about to end.
    pub(super) fn is_abandoned(&self, map: &Regions, now: u64) -> bool {
        let has_successor = |cluster| map.successor_of(cluster).is_some();
        self.parts(State::Reserved).any(|(_, part)| {
            part.timestamp.get() < now.saturating_sub(map.patience_ns)
                || has_successor(address::owner(part.number.get()))
                || has_successor(address::cluster(part.decider.get()))
        })
    }

    /// If an open part waits for the decision of a cluster that the map of regions lacks, returns that cluster.
    pub(super) fn unknown_decider(&self, map: &Regions) -> Option<u32> {
        let mut deciders = self
            .parts(State::Reserved)
            .map(|(_, part)| part.decider.get());
        let unknown = deciders.find(|decider| map.current_address(*decider).is_none());
        unknown.map(address::cluster)
    }

    /// Returns the requests that post the open parts.
    pub(super) fn posts(&self) -> Vec<(u64, Resolve)> {
        let fingerprint = self.post().map_or(0, |part| part.fingerprint.get());
        let post = |(group, part): (u64, &PaymentPart)| {
            let post = Resolve {
                number: part.number,
                posts: 1.into(),
                ..Resolve::default()
            };
            (group, post.with_fingerprint(fingerprint))
        };
        self.parts(State::Reserved).map(post).collect()
    }

    /// Returns the next requests that void the open parts. A part is voided only after its decider has
    /// recorded the void, because a live coordinator may still send that decider a request to post.
    pub(super) fn voids(&self, map: &Regions) -> Vec<(u64, Resolve)> {
        let next = |(group, part): (u64, &PaymentPart)| {
            let decider = map.current_address(part.decider.get())?;
            // The deciding group is gone if a restore has undone the split that created it.
            let is_gone =
                address::group(decider) >= map.of_cluster(address::cluster(decider))?.groups;
            let is_decided =
                is_gone || (self.0.get(&decider)).is_some_and(|at| !at.is(State::Reserved));
            Some((
                if is_decided { group } else { decider },
                void(part.number.get()),
            ))
        };
        self.parts(State::Reserved).filter_map(next).collect()
    }

    /// Returns the requests that leave a tombstone in each of `groups` that has no part of the payment. A late
    /// coordinator could otherwise recreate a lost part after its counter-entry has been booked.
    pub(super) fn fences(&self, number: u128, groups: &[u64]) -> Vec<(u64, Resolve)> {
        let unfenced = groups.iter().filter(|group| !self.0.contains_key(group));
        unfenced.map(|group| (*group, void(number))).collect()
    }

    /// Changes the state of the open parts in memory only, as a dry run needs.
    pub(super) fn assume(&mut self, state: State) {
        let open = self.0.values_mut().filter(|part| part.is(State::Reserved));
        open.for_each(|part| part.state.set(state as u32));
    }
}

fn void(number: u128) -> Resolve {
    Resolve {
        number: number.into(),
        status: EXPIRED.into(),
        ..Resolve::default()
    }
}
