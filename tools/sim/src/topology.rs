//! Topologies, which consist of sites, the round-trip times between them, and the clusters on them.
//!
//! A round-trip time is stored for each direction, in nanoseconds. The one-way delay is half of it.

/// A map of sites and the clusters on it.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The name of the topology.
    pub name: String,
    /// The names of the sites.
    pub sites: Vec<String>,
    /// Round trips between sites, row by row, in nanoseconds.
    pub round_trips_ns: Vec<u64>,
    /// The clusters.
    pub clusters: Vec<Cluster>,
}

/// Nodes that form one cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The site of each node.
    pub sites: Vec<usize>,
    /// The number of spare nodes. They come last in `sites`, and are not initial members of any
    /// group.
    pub spares: usize,
    /// The number of groups in the cluster.
    pub groups: u64,
}

/// Round trip between two machines of one site.
pub(crate) const SITE_ROUND_TRIP_NS: u64 = 100_000;

impl Cluster {
    /// Returns the number of nodes that are initial voters of every group.
    #[must_use]
    pub(crate) fn founders(&self) -> usize {
        self.sites.len() - self.spares
    }
}

impl Topology {
    /// Creates one cluster with all nodes at one site.
    #[must_use]
    pub fn one_site(name: &str, nodes: usize, groups: u64) -> Self {
        Self {
            name: name.to_owned(),
            sites: vec!["site".to_owned()],
            round_trips_ns: vec![SITE_ROUND_TRIP_NS],
            clusters: vec![Cluster {
                sites: vec![0; nodes],
                spares: 0,
                groups,
            }],
        }
    }

    /// Creates a cluster of five nodes at three sites with a round-trip time of 20 ms. The sites
    /// have one, two and two nodes.
    #[must_use]
    pub fn three_sites(groups: u64) -> Self {
        let (near, far) = (SITE_ROUND_TRIP_NS, 20_000_000);
        let mut map = Self::one_site("sites", 5, groups);
        map.sites = ["a", "b", "c"].map(String::from).into();
        map.round_trips_ns = vec![near, far, far, far, near, far, far, far, near];
        map.clusters[0].sites = vec![0, 1, 1, 2, 2];
        map
    }

    /// Returns the round-trip time between two sites.
    #[must_use]
    pub(crate) fn round_trip_ns(&self, one: usize, other: usize) -> u64 {
        self.round_trips_ns[one * self.sites.len() + other]
    }

    /// Returns the one-way delay between two sites, which is half the mean of the round-trip times
    /// that both ends measure.
    #[must_use]
    pub fn way_ns(&self, from: usize, to: usize) -> u64 {
        (self.round_trip_ns(from, to) + self.round_trip_ns(to, from)) / 4
    }

    /// Returns the longest round-trip time within a cluster.
    #[must_use]
    pub(crate) fn widest_ns(&self, cluster: &Cluster) -> u64 {
        let pairs = cluster
            .sites
            .iter()
            .flat_map(|one| cluster.sites.iter().map(move |other| (*one, *other)));
        pairs
            .map(|(one, other)| self.round_trip_ns(one, other))
            .max()
            .unwrap_or(0)
    }

    /// Adds spare nodes at the sites of the founding nodes. A cluster gets one spare node if the
    /// topology has several sites, and otherwise one for each founder.
    #[must_use]
    pub(crate) fn with_spares(mut self) -> Self {
        let is_map = self.sites.len() > 1;
        for cluster in &mut self.clusters {
            cluster.spares = if is_map { 1 } else { cluster.sites.len() };
            let beside = cluster.sites[..cluster.spares].to_vec();
            cluster.sites.extend(beside);
        }
        self
    }

    /// Returns the number of nodes in all clusters.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.clusters
            .iter()
            .map(|cluster| cluster.sites.len())
            .sum()
    }
}
