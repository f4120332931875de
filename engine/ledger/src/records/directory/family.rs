//! A family is a founding group with all groups that descend from it by splits. Its members divide the
//! founder's lane (its set of timestamps) among them, by linear hashing.
//!
//! - At the first split, the founder's lane is cut into as many parts as [`LANES_MAX`] allows. The members take
//!   these parts in the order of their creation.
//! - Each further member takes half of the lane of an earlier one, its *donor*. The members take turns as donors, so no
//!   lane is more than twice as wide as another.
//! - A lane never gains timestamps. So a split changes the lane of no existing group except the donor.

use std::collections::BTreeMap;

use crate::records::directory::Directory;
use crate::records::limits::LANES_MAX;

/// A group's position among the groups that descend from the same founding group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) founding_groups: u64,
    pub(crate) founder: u64,
    /// The number of members that are older.
    pub(crate) rank: u64,
    /// The number of all members.
    pub(crate) members: u64,
}

impl Member {
    /// Describes a founding group that was never split.
    pub(crate) const fn founder(group: u64, founding_groups: u64) -> Self {
        Self {
            founding_groups,
            founder: group,
            rank: 0,
            members: 1,
        }
    }

    /// Returns the number of parts into which the first split has cut the founder's lane.
    pub(crate) fn first_parts(self) -> u64 {
        match self.members {
            1 => 1,
            _ => (LANES_MAX / self.founding_groups).max(1),
        }
    }

    /// Returns how many times the member's set of timestamps has been halved since the family's first split.
    pub(crate) fn halvings(self) -> u8 {
        let needed = (self.rank + 1).max(self.members - self.rank);
        let factor = needed.div_ceil(self.first_parts()).next_power_of_two();
        factor.ilog2() as u8
    }

    /// Returns the interval in nanoseconds between the founding group's timestamps before any split.
    ///
    /// It is a multiple of the interval that is used below format level 7, so an upgrade only removes timestamps from
    /// the group's lane.
    pub(crate) const fn founder_step(self) -> u64 {
        match self.founding_groups {
            groups @ ..=LANES_MAX => groups,
            groups => groups.next_multiple_of(LANES_MAX),
        }
    }

    /// Returns the nanoseconds between two timestamps of a lane that was halved this often.
    pub(crate) fn step(self, halvings: u8) -> u64 {
        (self.founder_step() * self.first_parts()) << halvings
    }

    /// Returns the rank of the member that has given this one half of its timestamps, or `None` if this one got a part
    /// that the first split had set aside.
    fn donor(self) -> Option<u64> {
        let parts = self.first_parts();
        Some(self.rank - (parts << (self.rank / parts).checked_ilog2()?))
    }
}

impl Directory {
    /// Returns the members of each family that has several, in the order of their ranks.
    fn families(&self) -> Vec<Vec<u64>> {
        let (mut founders, mut families) = (Vec::<u64>::new(), BTreeMap::new());
        for split in self.splits() {
            let born = split.parent.checked_sub(self.founding_groups);
            let founder = born.map_or(split.parent, |at| founders[at as usize]);
            founders.push(founder);
            let family = families.entry(founder).or_insert_with(|| vec![founder]);
            family.push(split.child);
        }
        families.into_values().collect()
    }

    fn member_of(&self, family: &[u64], rank: usize) -> Member {
        Member {
            rank: rank as u64,
            members: family.len() as u64,
            ..Member::founder(family[0], self.founding_groups)
        }
    }

    /// Returns a group's place in its family.
    pub(crate) fn member(&self, group: u64) -> Member {
        let find =
            |family: &Vec<u64>| Some(self.member_of(family, family.binary_search(&group).ok()?));
        let found = self.families().iter().find_map(find);
        found.unwrap_or(Member::founder(group, self.founding_groups))
    }

    /// Returns each new group with its donor, if the donor must still be told by
    /// [`Step::NarrowLane`](super::Step::NarrowLane) to give up half of its timestamps. A donor that has taken part in
    /// the split, or in a later reassignment, knows of the new group already.
    #[must_use]
    pub fn lane_donors(&self) -> BTreeMap<u64, u64> {
        let mut donors = BTreeMap::new();
        for family in self.families() {
            for (rank, &child) in family.iter().enumerate().skip(1) {
                let birth = self.births[(child - self.founding_groups) as usize];
                let donor = (self.member_of(&family, rank).donor()).map(|at| family[at as usize]);
                let unaware = donor.filter(|donor| self.version_of(*donor) < birth);
                donors.extend(unaware.map(|donor| (child, donor)));
            }
        }
        donors
    }
}
