//! Chooses the groups to split, and the ledgers that each of them gives to its new group. The choice is a pure
//! function.
//!
//! A split cannot be undone. So it is proposed only if a model of the cluster predicts that the busiest core has
//! clearly less to do after the split than before, in every period of the measurement.
//!
//! - The new group runs on the core that its number selects. It runs on its parent's nodes, or on nodes to which it can
//!   move.
//! - After a split, each of the two groups costs more than its share of the transfers. A chain that spans both groups
//!   costs much more.
//! - Ledgers that the measurement has not listed stay in their group. A chain with such a ledger is assumed to span
//!   both groups.

use std::collections::{BTreeMap, BTreeSet};

use admin::load::ClusterLoad;
use engine::monitor::load::OTHER_LEDGERS;

use super::planner::{self, Load, MeasuredGroup, MeasuredNode, PERIODS, mean, sum};

/// A group counts as busy if its leader needs at least this fraction of a core.
const BUSY_MIN: f64 = 0.1;

/// The factor by which a transfer costs more after a split, because requests are divided and ids are checked in the
/// other group.
const SPLIT_COST: f64 = 1.2;

/// The cost, to each group, of a chain that spans two groups, measured in plain transfers. Such chains run at about a
/// twelfth of the rate of plain transfers.
const CROSSING_COST: f64 = 12.0;

/// A split must reduce the load of the busiest core by at least this fraction.
const GAIN_MIN: f64 = 0.1;

/// Two ledgers stay in one group if this fraction of the less busy ledger's transfers is in chains that also involve
/// the other ledger.
///
/// Separating the two ledgers would then cost more than all transfers of the less busy ledger.
const CHAINED_MIN: f64 = 1.0 / CROSSING_COST;

#[derive(Default)]
pub(super) struct MeasuredLedgers {
    /// The transfers per second, by group and ledger.
    rates: BTreeMap<u64, BTreeMap<u32, Load>>,
    /// The transfers per second of each group, including those of the ledgers that are not listed.
    totals: BTreeMap<u64, Load>,
    /// The chains per second of each pair of ledgers.
    chains: BTreeMap<[u32; 2], Load>,
}

#[derive(Clone, Copy)]
pub(super) struct Cluster<'a> {
    pub(super) nodes: &'a [MeasuredNode],
    /// The number of groups in the cluster. It is also the number that the next new group gets.
    pub(super) group_count: u64,
    /// True if groups can move between the nodes.
    pub(super) may_move: bool,
}

#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct Split {
    pub(super) group: u64,
    pub(super) ledgers: Vec<u32>,
    /// The fraction of a core that the group needs on its leader.
    pub(super) load_ratio: f64,
    /// The fraction of the group's transfers that are in these ledgers.
    pub(super) transfers_ratio: f64,
    /// The load of the busiest core that runs the group. The next field is the load that is expected after the split.
    pub(super) ratio_before: f64,
    pub(super) ratio_after: f64,
}

/// The ledgers that would leave a group, with their rates as fractions of the group's rate of transfers.
struct Part {
    ledgers: Vec<u32>,
    transfers: Load,
    crossing_chains: Load,
}

/// Returns the splits in the order in which they must be made, because that order decides each new group's number. No
/// split moves a ledger that is in `staying`.
pub(super) fn plan(
    cluster: Cluster<'_>,
    groups: &[MeasuredGroup],
    ledgers: &MeasuredLedgers,
    staying: &BTreeSet<u32>,
) -> Vec<Split> {
    let (mut model, mut splits) = (groups.to_vec(), Vec::new());
    model.sort_by(|one, other| mean(other.load_on(0)).total_cmp(&mean(one.load_on(0))));
    for at in 0..groups.len() {
        let (group, load) = (model[at].id, model[at].load_on(0));
        let is_busy = load.iter().all(|ratio| *ratio >= BUSY_MIN);
        let Some(part) = is_busy
            .then(|| ledgers.leaving_part(group, staying))
            .flatten()
        else {
            continue;
        };
        let (mut divided, child) = (model.clone(), cluster.group_count + splits.len() as u64);
        divided[at] = part.applied_to(&model[at], group, part.transfers.map(|share| 1.0 - share));
        divided.push(part.applied_to(&model[at], child, part.transfers));
        let [before, after] = [&model, &divided].map(|groups| {
            planner::peak(
                cluster.nodes,
                groups.clone(),
                cluster.may_move,
                &[group, child],
            )
        });
        if (0..PERIODS).all(|period| after[period] <= (1.0 - GAIN_MIN) * before[period]) {
            model = divided;
            splits.push(Split {
                group,
                ledgers: part.ledgers,
                load_ratio: mean(load),
                transfers_ratio: mean(part.transfers),
                ratio_before: mean(before),
                ratio_after: mean(after),
            });
        }
    }
    splits
}

impl Part {
    /// Returns the expected load of the group `id`, which gets this share of the transfers of `whole`.
    fn applied_to(&self, whole: &MeasuredGroup, id: u64, share: Load) -> MeasuredGroup {
        let factor = |period: usize| {
            SPLIT_COST * share[period] + CROSSING_COST * self.crossing_chains[period]
        };
        let scaled = |load: Load| std::array::from_fn(|period| load[period] * factor(period));
        MeasuredGroup {
            id,
            applying: scaled(whole.applying),
            requests: scaled(whole.requests),
            ..whole.clone()
        }
    }
}

impl MeasuredLedgers {
    pub(super) fn numbers(&self) -> impl Iterator<Item = u32> {
        self.rates.values().flat_map(BTreeMap::keys).copied()
    }

    /// Adds the ledgers' load from one poll. `polls` is the number of polls in the period.
    pub(super) fn add(&mut self, load: &ClusterLoad, period: usize, polls: f64) {
        for one in &load.ledgers {
            let rates = self.rates.entry(one.group).or_default();
            rates.entry(one.ledger).or_default()[period] += one.transfers_per_second / polls;
        }
        for one in &load.groups {
            self.totals.entry(one.group).or_default()[period] += one.transfers_per_second / polls;
        }
        for (pair, rate) in &load.chains {
            self.chains.entry(*pair).or_default()[period] += rate / polls;
        }
    }

    /// Divides a group's ledgers into two parts whose transfer rates are as equal as possible, and returns the part
    /// that moves to the new group.
    ///
    /// Ledgers that often occur in the same chain of linked transfers stay in the same part.
    fn leaving_part(&self, group: u64, staying: &BTreeSet<u32>) -> Option<Part> {
        let rates = self.rates.get(&group)?;
        let listed = rates.values().copied().fold(Load::default(), sum);
        // The listed rates are estimates, whose sum may exceed the group's exact rate.
        let exact = self.totals.get(&group)?;
        let total: Load = std::array::from_fn(|period| exact[period].max(listed[period]));
        total.iter().all(|rate| *rate > 0.0).then_some(())?;

        let mut sets = self.chained_sets(rates);
        let stays = |one: &u32| *one == OTHER_LEDGERS || staying.contains(one);
        sets.retain(|(ledgers, _)| !ledgers.iter().any(stays));
        sets.sort_by(|one, other| mean(other.1).total_cmp(&mean(one.1)));
        let (mut leaving, mut rate) = (BTreeSet::new(), Load::default());
        for (ledgers, more) in sets {
            // Add a set of ledgers to the leaving part if that brings the part's rate nearer to half of the total.
            if 2.0 * mean(rate) + mean(more) < mean(total) {
                leaving.extend(ledgers);
                rate = sum(rate, more);
            }
        }
        let crosses = |[one, other]: &[u32; 2]| leaving.contains(one) != leaving.contains(other);
        let crossing = self.chains.iter().filter(|(pair, _)| crosses(pair));
        let crossing = crossing.map(|(_, rate)| *rate).fold(Load::default(), sum);
        let share = |rate: Load| std::array::from_fn(|period| rate[period] / total[period]);
        (!leaving.is_empty()).then(|| Part {
            ledgers: leaving.into_iter().collect(),
            transfers: share(rate),
            crossing_chains: share(crossing),
        })
    }

    /// Returns the sets of ledgers that must stay together, each with its rate. One set contains [`OTHER_LEDGERS`],
    /// which stands for all unlisted ledgers.
    fn chained_sets(&self, rates: &BTreeMap<u32, Load>) -> Vec<(Vec<u32>, Load)> {
        let mut sets = Vec::from_iter(rates.iter().map(|(ledger, rate)| (vec![*ledger], *rate)));
        sets.push((vec![OTHER_LEDGERS], Load::default()));
        let mut set_of =
            BTreeMap::from_iter(sets.iter().enumerate().map(|(at, set)| (set.0[0], at)));
        for (pair, chains) in &self.chains {
            let mut ends = pair.iter().filter_map(|ledger| rates.get(ledger));
            if let [Some(one), Some(other)] = pair.map(|ledger| set_of.get(&ledger).copied())
                && one != other
                && ends.any(|rate| mean(*chains) >= CHAINED_MIN * mean(*rate))
            {
                let is_smaller = sets[one].0.len() < sets[other].0.len();
                let (from, to) = if is_smaller {
                    (one, other)
                } else {
                    (other, one)
                };
                let (ledgers, rate) = std::mem::take(&mut sets[from]);
                set_of.extend(ledgers.iter().map(|ledger| (*ledger, to)));
                sets[to].0.extend(ledgers);
                sets[to].1 = sum(sets[to].1, rate);
            }
        }
        sets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster whose group 0 is busy on its first node, with four ledgers of 400, 300, 200 and 50 transfers a second.
    struct Case {
        /// The load of other groups on each core of each node.
        nodes: Vec<Vec<f64>>,
        group_count: u64,
        applying: Load,
        rates: Vec<f64>,
        unlisted_rate: f64,
        chains: Vec<([u32; 2], f64)>,
        staying: Vec<u32>,
    }

    /// Returns the ledgers that the plan splits off. The case starts as one node with two idle cores, and `change`
    /// modifies it.
    fn planned(change: impl FnOnce(&mut Case)) -> Vec<u32> {
        let mut case = Case {
            nodes: vec![vec![0.0; 2]],
            group_count: 1,
            applying: [0.5; PERIODS],
            rates: vec![400.0, 300.0, 200.0, 50.0],
            unlisted_rate: 0.0,
            chains: Vec::new(),
            staying: Vec::new(),
        };
        change(&mut case);
        let nodes = Vec::from_iter((1..).zip(&case.nodes).map(|(id, cores)| MeasuredNode {
            id: machine::ids::NodeId(id),
            site: String::new(),
            cores: cores.iter().map(|ratio| [*ratio; PERIODS]).collect(),
            is_resting: false,
            disk_used_ratio: 0.0,
        }));
        let group = MeasuredGroup {
            id: 0,
            voters: vec![0],
            follows_preference: true,
            applying: case.applying,
            requests: Load::default(),
        };
        let rates = (1..).zip(case.rates.iter().map(|rate| [*rate; PERIODS]));
        let total = case.rates.iter().sum::<f64>() + case.unlisted_rate;
        let ledgers = MeasuredLedgers {
            rates: [(0, rates.collect())].into(),
            totals: [(0, [total; PERIODS])].into(),
            chains: (case
                .chains
                .iter()
                .map(|(pair, rate)| (*pair, [*rate; PERIODS])))
            .collect(),
        };
        let cluster = Cluster {
            nodes: &nodes,
            group_count: case.group_count,
            may_move: nodes.len() > 1,
        };
        let splits = plan(
            cluster,
            &[group],
            &ledgers,
            &case.staying.into_iter().collect(),
        );
        splits.into_iter().flat_map(|split| split.ledgers).collect()
    }

    #[test]
    fn a_busy_group_is_halved_without_parting_ledgers_that_often_share_a_chain() {
        assert_eq!(planned(|case| case.chains = vec![([1, 2], 5.0)]), [1, 4]);
        assert_eq!(planned(|case| case.staying = vec![1]), [2, 3]);
        assert!(planned(|case| case.staying = vec![1, 2, 3]).is_empty());
        assert_eq!(planned(|case| case.chains = vec![([1, 3], 50.0)]), [1, 3]);
        assert!(planned(|case| case.chains = vec![([1, 2], 50.0), ([2, 3], 50.0)]).is_empty());
    }

    #[test]
    fn no_group_is_split_for_a_burst() {
        assert!(planned(|case| case.applying = [0.9, 0.01, 0.9]).is_empty());
    }

    #[test]
    fn the_core_that_the_new_group_gets_must_have_time_to_spare() {
        assert!(planned(|case| case.nodes = vec![vec![0.0]]).is_empty());
        assert!(planned(|case| case.nodes = vec![vec![0.0, 0.4]]).is_empty());
        assert!(planned(|case| case.group_count = 2).is_empty());
        assert_eq!(planned(|case| case.group_count = 3), [1, 4]);
        assert_eq!(planned(|case| case.nodes = vec![vec![0.0]; 2]), [1, 4]);
    }

    #[test]
    fn many_rare_chains_count_as_much_as_a_frequent_one() {
        let many = |chains_each: f64| {
            planned(|case| {
                case.rates = vec![100.0; 100];
                let pairs = (1..=100).flat_map(|one| (1..one).map(move |other| [other, one]));
                case.chains = pairs.map(|pair| (pair, chains_each)).collect();
            })
        };
        assert_eq!([0.01, 0.5].map(|each| many(each).len()), [50, 0]);
    }

    #[test]
    fn the_transfers_and_the_chains_of_ledgers_that_are_not_listed_count() {
        assert!(planned(|case| case.unlisted_rate = 9_000.0).is_empty());
        assert_eq!(planned(|case| case.unlisted_rate = 950.0), [1, 2, 3, 4]);
        let with_others = |case: &mut Case| {
            case.unlisted_rate = 950.0;
            let ledgers = (1..).zip(&case.rates);
            case.chains = ledgers
                .map(|(one, rate)| ([OTHER_LEDGERS, one], 0.08 * rate))
                .collect();
        };
        assert!(planned(with_others).is_empty());
    }
}
