//! The model of latency, which follows the steps of a commit and of a payment between regions.
//!
//! A *placement* lists the sites of a cluster's nodes, with the leader first. Clients are at the leader's
//! site, and every quorum is a majority. All times are in microseconds.

use crate::world::World;

/// The fixed cost of a commit on top of its round trip: a durable write and the nodes' own work.
const WRITE_US: u64 = 2_000;
/// The stand-in for an unknown round trip, which is long enough for the search to avoid it.
const UNKNOWN_US: u64 = 100_000_000;

/// The site of a cluster's leader, and the cluster's commit time. A payment's latency depends on nothing else about a
/// cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leader {
    pub(crate) site: usize,
    pub(crate) commit_us: u64,
}

/// The round trips between all sites.
pub(crate) struct Distances(Vec<Vec<u64>>);

impl Distances {
    pub(crate) fn new(world: &World) -> Self {
        let sites = || 0..world.sites.len();
        let trip = |from, to| {
            world
                .round_trip_us(from, to)
                .map_or(UNKNOWN_US, |trip| trip.min(UNKNOWN_US))
        };
        Self(
            sites()
                .map(|from| sites().map(|to| trip(from, to)).collect())
                .collect(),
        )
    }

    pub(crate) fn round_trip(&self, from: usize, to: usize) -> u64 {
        self.0[from][to]
    }

    /// Returns the time that the leader, at the first of these sites, needs to get `quorum` copies of an entry.
    fn commit(&self, sites: &[usize], quorum: usize) -> Option<u64> {
        let others = sites[1..]
            .iter()
            .map(|site| self.round_trip(sites[0], *site));
        let mut trips = Vec::from_iter(others.chain([0]));
        trips.sort_unstable();
        Some(trips.get(quorum - 1)? + WRITE_US)
    }

    pub(crate) fn leader(&self, placement: &[usize]) -> Leader {
        let commit_us = self.commit(placement, placement.len() / 2 + 1);
        Leader {
            site: placement[0],
            commit_us: commit_us.expect("all nodes together are a majority"),
        }
    }

    /// Returns the lowest commit time that any of these sites achieves as leader.
    pub(crate) fn best_commit(&self, sites: &[usize], quorum: usize) -> Option<u64> {
        let led_by = |leader: usize| {
            let mut sites = sites.to_vec();
            sites.swap(0, leader);
            self.commit(&sites, quorum)
        };
        (0..sites.len()).filter_map(led_by).min()
    }

    /// Returns the commit time after the worst loss of one failure domain, or `None` if such a loss
    /// leaves no majority.
    pub(crate) fn commit_after_loss(&self, placement: &[usize], domains: &[usize]) -> Option<u64> {
        placement.iter().try_fold(0, |worst, lost| {
            let left = placement
                .iter()
                .filter(|site| domains[**site] != domains[*lost]);
            let commit = self.best_commit(&Vec::from_iter(left.copied()), placement.len() / 2 + 1);
            Some(commit?.max(worst))
        })
    }

    /// Returns the time until a payment to another region is answered.
    ///
    /// The payer's region reserves the amount, and then the payee's region does. Without a decision cluster, the
    /// payer's region then posts the payment. With a decision cluster, handing the payment over costs one more local
    /// commit, and there are two routes. On the ordinary route, the decision cluster reserves at the same time as the
    /// payee's region, and decides in a second round trip. On the shortcut, the payee's region sends its vote straight
    /// to the decision cluster, which decides and answers the payer's region. The payer's region also waits for the
    /// payee's own answer, which arrives later if the direct link is slower than the detour.
    pub(crate) fn payment(&self, payer: Leader, payee: Leader, decider: Option<Leader>) -> u64 {
        let visit = |other: Leader| self.round_trip(payer.site, other.site) + other.commit_us;
        match decider {
            None => 2 * payer.commit_us + visit(payee),
            Some(decider) => {
                let long = visit(payee).max(visit(decider)) + visit(decider);
                let trips =
                    visit(payee) + visit(decider) + self.round_trip(payee.site, decider.site);
                let short = (trips + payee.commit_us + decider.commit_us) / 2;
                3 * payer.commit_us + long.min(short.max(visit(payee)))
            }
        }
    }
}
