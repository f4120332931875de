//! The two exact searches: for the replica sites around one leader, and for the best subset of the
//! candidate decision clusters.

use crate::latency::Distances;

/// Chooses the sites nearest to this leader, such that a majority survives the loss of any one failure domain. If
/// `domains` is `None`, failures are ignored.
///
/// The sets of sites with a limit for each domain form a matroid. Taking the nearest site that still fits
/// therefore minimises the round trip to every member at once, and so the commit time too.
pub(crate) fn around(
    distances: &Distances,
    leader: usize,
    permitted: &[usize],
    replicas: usize,
    domains: Option<&[usize]>,
) -> Option<Vec<usize>> {
    let mut others = Vec::from_iter(permitted.iter().copied().filter(|site| *site != leader));
    others.sort_unstable_by_key(|site| (distances.round_trip(leader, *site), *site));
    let fits = |placement: &[usize], site: usize| {
        domains.is_none_or(|of| {
            placement.iter().filter(|one| of[**one] == of[site]).count() < (replicas - 1) / 2
        })
    };
    let mut placement = fits(&[], leader).then(|| vec![leader])?;
    for site in others {
        if placement.len() < replicas && fits(&placement, site) {
            placement.push(site);
        }
    }
    (placement.len() == replicas).then_some(placement)
}

/// Chooses `count` candidate decision clusters so that the total cost is least when each pair of
/// regions uses its cheapest one. `costs` has each candidate's cost for each pair.
///
/// The search is a branch and bound. A branch is pruned if it could not win even with all remaining
/// candidates.
pub(crate) fn best_subset(costs: &[Vec<u64>], count: usize) -> Vec<usize> {
    let nobody = vec![u64::MAX; costs.first().map_or(0, Vec::len)];
    let mut lowest_from = vec![nobody.clone()];
    for own in costs.iter().rev() {
        lowest_from.push(lower(&lowest_from[lowest_from.len() - 1], own).collect());
    }
    lowest_from.reverse();
    let mut search = Subsets {
        costs,
        lowest_from,
        count: count.min(costs.len()),
        chosen: Vec::new(),
        best: (u64::MAX, Vec::new()),
    };
    search.extend(0, &nobody);
    search.best.1
}

fn lower<'a>(one: &'a [u64], other: &'a [u64]) -> impl Iterator<Item = u64> + 'a {
    one.iter().zip(other).map(|(one, other)| *one.min(other))
}

struct Subsets<'a> {
    costs: &'a [Vec<u64>],
    /// For each index, the lowest cost of each pair of regions among the candidates from that index on.
    lowest_from: Vec<Vec<u64>>,
    count: usize,
    chosen: Vec<usize>,
    best: (u64, Vec<usize>),
}

impl Subsets<'_> {
    /// Tries every way to complete the current choice with candidates from index `first` on.
    /// For each pair of regions, `lowest` has the cost of the cheapest candidate chosen so far.
    fn extend(&mut self, first: usize, lowest: &[u64]) {
        let Some(later) = self.count.checked_sub(self.chosen.len() + 1) else {
            return;
        };
        for next in first..self.costs.len() - later {
            if lower(lowest, &self.lowest_from[next]).sum::<u64>() >= self.best.0 {
                return;
            }
            self.chosen.push(next);
            if later > 0 {
                self.extend(next + 1, &Vec::from_iter(lower(lowest, &self.costs[next])));
            } else if let sum = lower(lowest, &self.costs[next]).sum()
                && sum < self.best.0
            {
                self.best = (sum, self.chosen.clone());
            }
            self.chosen.pop();
        }
    }
}
