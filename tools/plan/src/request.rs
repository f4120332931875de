//! The request for a plan, and the reasons why there may be no plan.

use crate::world::Loss;

/// The highest weight of a pair of regions.
pub const WEIGHT_MAX: u64 = 10_000;
/// The most decision clusters that a plan places, which bounds the time of the search.
pub const DECIDERS_MAX: usize = 5;

/// A cluster of the bank.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// The number of the running cluster, for the commands.
    pub number: Option<u64>,
    /// The id and the site of each running node, with the leader first.
    pub nodes: Vec<(u32, usize)>,
    /// The sites that a region may use.
    pub permitted: Vec<usize>,
    /// The number of replicas that a region is to have, each at a site of its own.
    pub replicas: usize,
    /// The name of the decision cluster that a running region prefers, or `None` if the region decides its payments
    /// itself.
    pub decider: Option<String>,
}

/// A bank, and the demands on its plan.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Request {
    /// The regions.
    pub regions: Vec<Cluster>,
    /// The kind of failure, such as the loss of a site, that each region must survive.
    pub survive: Loss,
    /// The weight of the payments from each region to each other one, up to [`WEIGHT_MAX`]. A missing
    /// weight is 1.
    pub traffic: Vec<Vec<u64>>,
    /// The decision clusters that run now.
    pub running_deciders: Vec<Cluster>,
    /// The number of decision clusters to plan. With 0, the payer's region decides whether a payment commits.
    pub deciders: usize,
    /// The number of replicas of each decision cluster.
    pub decider_replicas: usize,
    /// The sites that decision clusters may use.
    pub decider_sites: Vec<usize>,
    /// The kind of failure that each decision cluster must survive.
    pub deciders_survive: Loss,
}

/// The reason why there is no plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PlanError {
    /// A region has fewer permitted sites than the number of replicas that it needs.
    #[error("region {0} may use {1} sites, and is to have {2} replicas at different ones")]
    TooFewSites(String, usize, usize),
    /// No placement of a decision cluster survives the required kind of failure.
    #[error("no {} of the known sites keep a majority after the loss of a {}", .0, .1.name())]
    NoDecider(usize, Loss),
    /// The plan needs a round trip that was not measured and cannot be estimated from coordinates.
    #[error(
        "the round trip between {0} and {1} is not measured, and one of them has no coordinates"
    )]
    UnknownRoundTrip(String, String),
}
