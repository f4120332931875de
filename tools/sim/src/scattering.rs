//! Damages different log entries on each node of a cluster, so that every entry keeps a good copy
//! but no node has all entries.

use machine::ids::{GroupId, Index};

use crate::node::Ending;
use crate::world::World;

impl World {
    /// Kills all nodes of a cluster, and damages different entries of its groups on each. Returns
    /// false if there are too few entries or the cluster is already damaged.
    pub(crate) fn scatter(&mut self, node: usize) -> bool {
        let cluster = self.nodes[node].cluster;
        let members = self.nodes[node].members.clone();
        let is_well = |world: &Self, member: &usize| {
            world.nodes[*member].is_up()
                && world.is_whole(*member)
                && !world.suspects.contains(member)
        };
        if self.scattered.contains(&cluster)
            || !members.iter().all(|member| is_well(self, member))
            || !self.elects_without_one(cluster)
        {
            return false;
        }
        let mut locations = Vec::new();
        for group in 0..self.nodes[node].groups {
            locations.extend(self.scattered(group, &members));
        }
        if locations.is_empty() {
            return false;
        }
        // From here on, any good copy may be the last one, so the cluster is exempt from further
        // damage.
        self.scattered.insert(cluster);
        // The nodes must not lose power if their last writes are damaged, because that damage would
        // look like writes that never completed.
        let is_last = |(member, core, (slot, offset, _)): &(usize, usize, (u32, u64, u64))| {
            let last = self.nodes[*member].disks[*core].written_before(3);
            last.is_some_and(|(newest, from)| *slot == newest && *offset >= from)
        };
        let is_ambiguous = locations.iter().any(is_last);
        let ending = match self.random.below(2) {
            0 => Ending::Killed,
            _ if is_ambiguous => Ending::Killed,
            _ => Ending::PowerLoss,
        };
        for member in members {
            self.strike(member, ending);
            if is_ambiguous {
                self.remembering.insert(member);
            }
        }
        for (member, core, (slot, offset, bytes)) in locations {
            let byte = offset + self.random.below(bytes);
            let bit = self.random.below(8) as u8;
            self.nodes[member].disks[core].flip(slot, byte, bit);
        }
        true
    }

    /// Returns whether every group of a cluster can elect a leader with any one voter absent.
    ///
    /// The fault requires this, because a replica that lost the end of its log in a power failure
    /// cannot safely vote.
    fn elects_without_one(&self, cluster: usize) -> bool {
        self.configurations(cluster).all(|membership| {
            let mut voters = membership.members().iter().filter(|member| member.votes());
            voters.all(|absent| membership.is_election_quorum(|node| node != absent.node))
        })
    }

    /// Chooses a different committed entry of the group for each member, among the entries that all
    /// members hold. Returns the member, its core, and the location of the entry's payload on disk.
    fn scattered(&mut self, group: u64, members: &[usize]) -> Vec<(usize, usize, (u32, u64, u64))> {
        let scope = |member: usize| self.nodes[member].shard_of(group);
        let ranges = members.iter().filter_map(|member| {
            let shard = scope(*member)?;
            let replica = shard.replicas().iter().find(|one| one.group.0 == group)?;
            let (first, last) = shard.log_of(replica.group)?;
            let first = first.0.max(replica.raft.first_index().0);
            Some((first, last.0.min(replica.commit.0)))
        });
        let ranges: Vec<(u64, u64)> = ranges.collect();
        let first = ranges.iter().map(|range| range.0).max().unwrap_or(1);
        let last = ranges.iter().map(|range| range.1).min().unwrap_or(0);
        let count = members.len() as u64;
        if ranges.len() < members.len() || last < first + 2 * count {
            return Vec::new();
        }
        let from = first + self.random.below(last - first - count);
        let turn = self.random.place(members.len());
        let mut locations = Vec::new();
        for (nth, member) in members.iter().enumerate() {
            let index = from + ((nth + turn) % members.len()) as u64;
            let shard = self.nodes[*member].shard_of(group);
            let location = shard.and_then(|shard| shard.place_of(GroupId(group), Index(index)));
            locations.extend(
                location.map(|location| (*member, self.nodes[*member].core_of(group), location)),
            );
        }
        locations
    }
}
