//! Deprecated. The shard holds replies until they are durable enough, without this module.
//!
//! Durability classes, which define how widely an entry must be replicated before its reply is
//! sent.
//!
//! - A class only delays replies and never changes what is committed. Class 0 is the commit quorum.
//! - The durable index of a class never exceeds the commit index.
//! - A class never requires more voters, sites or regions than the group has. If all voters share
//!   one site, that site satisfies "two sites". If too few sites are known and some voter's site is
//!   unknown, any voter might be the one at another site, so all voters are required.
//! - A reply also waits for the entries that it depends on (`Waits`). An entry of a weak class thus
//!   never reveals the effect of an entry of a stronger class that is not durable enough yet.

use crate::ids::{Index, NodeId};
use crate::membership::{Member, Membership, Place};

/// The maximum number of durability classes in a configuration, not counting class 0.
pub const CLASSES_MAX: usize = 7;

/// The requirements of one durability class. All of them must hold, in addition to the commit
/// quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Class {
    /// The number of voters that must store the entry durably.
    pub count: u8,
    /// The number of different sites whose voters must store the entry.
    pub sites: u8,
    /// The number of different regions whose voters must store the entry.
    pub regions: u8,
    /// The number of witnesses or learners outside the leader's region that must store the entry.
    pub witnesses: u8,
}

/// The length of one member's durable log, and the member's zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// The highest index that is durable on the member.
    pub index: Index,
    /// The zone (site or region), 0 when unknown.
    pub zone: u16,
}

/// Returns the highest index, up to `committed`, that is stored by voters in `zones` different
/// zones.
#[must_use]
pub fn zoned_index(committed: Index, held: &[Held], zones: usize) -> Index {
    let mut known: Vec<u16> = held
        .iter()
        .map(|held| held.zone)
        .filter(|&zone| zone != 0)
        .collect();
    known.sort_unstable();
    known.dedup();
    let unknown = held.iter().any(|held| held.zone == 0);
    if known.len() < zones && unknown {
        let all = held.iter().map(|held| held.index).min();
        return all.unwrap_or(committed).min(committed);
    }
    // Sort the zones by their highest index, descending. The n-th index is then stored in n zones.
    let mut best: Vec<Index> = known
        .iter()
        .map(|&zone| {
            let of_zone = held
                .iter()
                .filter(|held| held.zone == zone)
                .map(|held| held.index);
            of_zone.max().unwrap_or_default()
        })
        .collect();
    best.sort_unstable_by(|a, b| b.cmp(a));
    let required = zones.min(best.len());
    if required == 0 {
        committed
    } else {
        best[required - 1].min(committed)
    }
}

impl Class {
    /// Returns the highest index, up to `committed`, that is stored as widely as this class
    /// requires.
    #[must_use]
    pub fn durable_index(
        &self,
        membership: &Membership,
        leader: NodeId,
        committed: Index,
        held: impl Fn(NodeId) -> Index,
    ) -> Index {
        let mut durable = committed;
        let halves: [fn(&Member) -> bool; 2] =
            [Member::votes_incoming, |member| member.outgoing.is_some()];
        for half in halves {
            let voters = || membership.members().iter().filter(|member| half(member));
            if voters().next().is_none() {
                continue;
            }
            let mut indexes: Vec<Index> = voters().map(|member| held(member.node)).collect();
            let need = usize::from(self.count).clamp(1, indexes.len());
            durable = durable.min(crate::quorum::committed(&mut indexes, need));
            for (required, by_site) in [(self.sites, true), (self.regions, false)] {
                let zone = |location: Place| {
                    if by_site {
                        location.site
                    } else {
                        location.region
                    }
                };
                if required > 1 {
                    let held: Vec<Held> = voters()
                        .map(|member| Held {
                            index: held(member.node),
                            zone: zone(member.place),
                        })
                        .collect();
                    durable = zoned_index(durable, &held, usize::from(required));
                }
            }
        }
        if self.witnesses > 0 {
            let leader_region = membership
                .member(leader)
                .map_or(0, |member| member.place.region);
            let mut outside: Vec<Index> = membership
                .members()
                .iter()
                .filter(|member| !member.may_lead() && member.place.region != leader_region)
                .map(|member| held(member.node))
                .collect();
            outside.sort_unstable_by(|a, b| b.cmp(a));
            // Unlike the number of sites, the number of witnesses is not lowered to what the group
            // has. With too few witnesses, the reply waits.
            let at = usize::from(self.witnesses) - 1;
            durable = durable.min(outside.get(at).copied().unwrap_or_default());
        }
        durable
    }
}

/// The index that each durability class must reach before a reply may be sent. It covers the
/// reply's own entry and every entry on which the result depends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    upto: [Index; CLASSES_MAX + 1],
}

impl Waits {
    /// Returns the conditions for the entry at `index` alone: it must be committed, and durable in
    /// `class`.
    #[must_use]
    pub fn of(index: Index, class: u8) -> Self {
        let mut waits = Self::default();
        waits.upto[0] = index;
        waits.upto[usize::from(class).min(CLASSES_MAX)] = index;
        waits
    }

    /// Adds the conditions of an entry on which this reply depends.
    pub fn inherit(&mut self, touched: &Self) {
        for (mine, theirs) in self.upto.iter_mut().zip(touched.upto) {
            *mine = (*mine).max(theirs);
        }
    }

    /// Returns whether the reply may be sent. For each class of durability, `durable` gives the last
    /// index that has the copies which that class demands.
    #[must_use]
    pub fn released(&self, durable: impl Fn(u8) -> Index) -> bool {
        self.upto
            .iter()
            .enumerate()
            .all(|(class, &upto)| upto == Index(0) || durable(class as u8) >= upto)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Kind;

    fn location(site: u16, region: u16) -> Place {
        Place { site, region }
    }

    fn membership() -> Membership {
        Membership::new(
            [
                (NodeId(1), Kind::Voter, location(1, 1)),
                (NodeId(2), Kind::Voter, location(1, 1)),
                (NodeId(3), Kind::Voter, location(2, 1)),
                (NodeId(4), Kind::Learner, location(9, 2)),
            ],
            None,
        )
        .expect("three voters")
    }

    /// Returns the durable index of a default class that `change` has modified.
    fn durable(change: fn(&mut Class), held: [u64; 4]) -> u64 {
        let mut class = Class::default();
        change(&mut class);
        let mut sorted = [held[0], held[1], held[2]];
        sorted.sort_unstable();
        let held = |node: NodeId| Index(held[node.0 as usize - 1]);
        class
            .durable_index(&membership(), NodeId(1), Index(sorted[1]), held)
            .0
    }

    #[test]
    fn classes_only_delay() {
        let held = [10, 9, 4, 3];
        assert_eq!(durable(|_| (), held), 9);
        assert_eq!(durable(|it| it.count = 3, held), 4);
        assert_eq!(durable(|it| it.sites = 2, held), 4);
        assert_eq!(durable(|it| it.sites = 3, held), 4, "two sites in all");
        assert_eq!(durable(|it| it.regions = 2, held), 9, "one voting region");
        assert_eq!(durable(|it| it.witnesses = 1, held), 3);
        assert_eq!(durable(|it| it.witnesses = 2, held), 0, "too few witnesses");
    }

    #[test]
    fn a_reply_inherits_the_waits_of_what_it_touched() {
        let critical = Waits::of(Index(5), 2);
        let mut local = Waits::of(Index(7), 0);
        local.inherit(&critical);
        let durable = |critical: u64| {
            move |class: u8| {
                if class == 2 {
                    Index(critical)
                } else {
                    Index(7)
                }
            }
        };
        assert!(Waits::of(Index(7), 0).released(durable(4)));
        assert!(!local.released(durable(4)));
        assert!(local.released(durable(5)));
    }
}
