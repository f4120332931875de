//! Chooses the groups to split, and the ledgers that each gives away. It is a pure function.
//!
//! A split cannot be undone, and a chain over two groups costs more than one within a group. So a group is split
//! only if it is busy throughout the measurement, and if each new copy can get a core without a busy group.

use std::collections::{BTreeMap, BTreeSet};

use admin::load::ClusterLoad;

use super::planner::{Load, MeasuredGroup, MeasuredNode, PERIODS, mean, sum};

/// The load on its leader, as a fraction of a core, from which a group counts as busy.
const BUSY_MIN: f64 = 0.1;

/// Two ledgers stay in one group if this fraction of the less busy ledger's transfers is in chains that
/// also involve the other ledger.
const CHAINED_MIN: f64 = 0.1;

/// The fraction of a group's transfers that each of its two parts must have.
const PART_MIN: f64 = 0.2;

#[derive(Default)]
pub(super) struct MeasuredLedgers {
    /// The transfers per second, by group and ledger.
    rates: BTreeMap<u64, BTreeMap<u32, Load>>,
    /// The mean chains per second of each pair of ledgers.
    chains: BTreeMap<[u32; 2], f64>,
}

/// One split of a plan.
#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct Split {
    pub(super) group: u64,
    pub(super) ledgers: Vec<u32>,
    /// The fraction of a core that the group needs on its leader.
    pub(super) load_ratio: f64,
    /// The fraction of the group's transfers that are in these ledgers.
    pub(super) transfers_ratio: f64,
}

/// Returns the splits, with that of the busiest group first. None of them moves a ledger that is `staying`.
pub(super) fn plan(
    nodes: &[MeasuredNode],
    groups: &[MeasuredGroup],
    ledgers: &MeasuredLedgers,
    staying: &BTreeSet<u32>,
) -> Vec<Split> {
    let mut groups = Vec::from_iter(
        groups
            .iter()
            .filter(|group| mean(group.load_on(0)) >= BUSY_MIN * PART_MIN),
    );
    groups.sort_by(|one, other| mean(other.load_on(0)).total_cmp(&mean(one.load_on(0))));
    let cores: usize = nodes.iter().map(|node| node.cores.len()).sum();
    let mut free = cores.saturating_sub(groups.iter().map(|group| group.voters.len()).sum());
    let split = |group: &MeasuredGroup| {
        let is_busy = group.load_on(0).iter().all(|ratio| *ratio >= BUSY_MIN);
        let (ledgers, transfers_ratio) = ledgers
            .leaving_half(group.id, staying)
            .filter(|_| is_busy)?;
        free = free.checked_sub(group.voters.len())?;
        Some(Split {
            group: group.id,
            ledgers,
            load_ratio: mean(group.load_on(0)),
            transfers_ratio,
        })
    };
    groups.into_iter().filter_map(split).collect()
}

impl MeasuredLedgers {
    pub(super) fn numbers(&self) -> impl Iterator<Item = u32> {
        self.rates.values().flat_map(BTreeMap::keys).copied()
    }

    /// Adds the ledgers' load from one poll. `polls` is the number of polls in the period.
    pub(super) fn add(&mut self, load: &ClusterLoad, period: usize, polls: f64) {
        for one in &load.ledgers {
            self.rates
                .entry(one.group)
                .or_default()
                .entry(one.ledger)
                .or_default()[period] += one.transfers_per_second / polls;
        }
        for (pair, rate) in &load.chains {
            *self.chains.entry(*pair).or_default() += rate / polls / PERIODS as f64;
        }
    }

    /// Divides a group's ledgers into two parts whose transfer rates are as equal as possible. Ledgers that often occur
    /// in the same chain of linked transfers stay in the same part. Returns the ledgers that move to the new group, and
    /// their fraction of the group's transfers. Returns `None` unless each part has more than `PART_MIN` of the
    /// transfers in every measured period.
    fn leaving_half(&self, group: u64, staying: &BTreeSet<u32>) -> Option<(Vec<u32>, f64)> {
        let mut sets = self.chained_sets(self.rates.get(&group)?);
        sets.sort_by(|one, other| mean(other.1).total_cmp(&mean(one.1)));
        let mut halves = <[(Vec<u32>, Load); 2]>::default();
        let stays = |ledgers: &[u32]| ledgers.iter().any(|one| staying.contains(one));
        for (ledgers, rate) in sets.extract_if(.., |set| stays(&set.0)) {
            halves[1].0.extend(ledgers);
            halves[1].1 = sum(halves[1].1, rate);
        }
        for (ledgers, rate) in sets {
            halves[0].0.extend(ledgers);
            halves[0].1 = sum(halves[0].1, rate);
            halves.sort_by(|one, other| mean(one.1).total_cmp(&mean(other.1)));
        }
        halves.sort_by_key(|half| stays(&half.0));
        let [(mut ledgers, rate), (_, other)] = halves;
        let total = sum(rate, other);
        ledgers.sort_unstable();
        let is_even = |period: usize| rate[period].min(other[period]) > PART_MIN * total[period];
        (0..PERIODS)
            .all(is_even)
            .then(|| (ledgers, mean(rate) / mean(total)))
    }

    /// Returns the sets of ledgers that stay together, each with its rate.
    fn chained_sets(&self, rates: &BTreeMap<u32, Load>) -> Vec<(Vec<u32>, Load)> {
        let mut sets = Vec::from_iter(rates.iter().map(|(ledger, rate)| (vec![*ledger], *rate)));
        for (pair, chains) in &self.chains {
            if let [Some(one), Some(other)] =
                pair.map(|ledger| sets.iter().position(|set| set.0.contains(&ledger)))
                && one != other
                && pair
                    .iter()
                    .any(|ledger| *chains >= CHAINED_MIN * mean(rates[ledger]))
            {
                let (ledgers, rate) = sets.swap_remove(one.max(other));
                let kept = &mut sets[one.min(other)];
                kept.0.extend(ledgers);
                kept.1 = sum(kept.1, rate);
            }
        }
        sets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans for one node with one group, whose four ledgers have 400, 300, 200 and 50 transfers a second.
    fn planned(
        cores: usize,
        applying: Load,
        chains: &[([u32; 2], f64)],
        staying: &[u32],
    ) -> Vec<Vec<u32>> {
        let node = MeasuredNode {
            id: raft::ids::NodeId(1),
            site: String::new(),
            cores: vec![Load::default(); cores],
            is_resting: false,
            disk_used_ratio: 0.0,
        };
        let group = MeasuredGroup {
            id: 0,
            voters: vec![0],
            follows_preference: true,
            applying,
            requests: Load::default(),
        };
        let rates = (1..)
            .zip([400.0, 300.0, 200.0, 50.0].map(|rate| [rate; PERIODS]))
            .collect();
        let ledgers = MeasuredLedgers {
            rates: [(0, rates)].into(),
            chains: chains.iter().copied().collect(),
        };
        plan(
            &[node],
            &[group],
            &ledgers,
            &staying.iter().copied().collect(),
        )
        .into_iter()
        .map(|split| split.ledgers)
        .collect()
    }

    #[test]
    fn a_busy_group_is_halved_without_parting_ledgers_that_often_share_a_chain() {
        let busy = [0.5; PERIODS];
        assert_eq!(planned(2, busy, &[([1, 2], 5.0)], &[]), [[1, 4]]);
        assert_eq!(planned(2, busy, &[], &[1]), [[2, 3]]);
        assert!(planned(2, busy, &[], &[1, 2, 3]).is_empty());
        assert_eq!(planned(2, busy, &[([1, 2], 50.0)], &[]), [[3, 4]]);
        assert!(planned(2, busy, &[([1, 2], 50.0), ([2, 3], 50.0)], &[]).is_empty());
    }

    #[test]
    fn no_group_is_split_for_a_burst_or_without_a_free_core() {
        assert!(planned(2, [0.9, 0.01, 0.9], &[], &[]).is_empty());
        assert!(planned(1, [0.9; PERIODS], &[], &[]).is_empty());
    }
}
