//! The worlds in which the campaign and the exam run the production stack.

use crate::faults::Kind;
use crate::machine::Workload;
use crate::plan::{Asked, Planted};
use crate::stack::{MILLISECOND, SECOND};
use crate::topology::{Cluster, SITE_ROUND_TRIP_NS, Topology};

/// A cluster at a site whose name begins with this only records decisions.
pub(super) const DECIDER_SITE: &str = "decider";

/// The faults of a world.
#[derive(Clone, Copy)]
enum Faults {
    /// None, so that every expiry is a bug.
    None,
    /// The seed draws them from all that fixed members must survive.
    Drawn,
    /// The same, with nodes that come and go.
    Moving,
    /// Short crashes, cuts and new disks without a pause.
    Storm,
}

/// Regions with ledgers, groups of each, decision clusters, and faults.
const WORLDS: [(usize, u64, usize, Faults); 11] = [
    (2, 1, 0, Faults::Drawn),
    (1, 4, 0, Faults::Drawn),
    (2, 2, 1, Faults::Drawn),
    (1, 3, 0, Faults::Storm),
    (2, 1, 2, Faults::Drawn),
    (2, 2, 0, Faults::Storm),
    (1, 2, 0, Faults::None),
    (3, 1, 0, Faults::Drawn),
    (2, 1, 1, Faults::Storm),
    (1, 2, 0, Faults::Moving),
    (2, 1, 2, Faults::None),
];

/// Returns all worlds; a seed's remainder by their number chooses one.
pub(crate) fn all() -> Vec<Asked> {
    WORLDS.into_iter().map(world).collect()
}

/// Returns the world of a seed.
pub(crate) fn of(seed: u64) -> Asked {
    world(WORLDS[(seed % WORLDS.len() as u64) as usize])
}

fn world((regions, groups, deciders, faults): (usize, u64, usize, Faults)) -> Asked {
    let is_storm = matches!(faults, Faults::Storm);
    Asked {
        topology: topology(regions, groups, deciders),
        faulty_ns: if is_storm { 6 } else { 12 } * SECOND,
        faults: match faults {
            Faults::None => Vec::new(),
            Faults::Drawn => Kind::of_settled_clusters(),
            Faults::Moving => Kind::ALL.to_vec(),
            Faults::Storm => vec![
                Kind::Crash,
                Kind::Isolate,
                Kind::Pause,
                Kind::Transfer,
                Kind::EmptyDisk,
            ],
        },
        cores: None,
        rate: Some(20),
        all_on: is_storm,
        is_storm,
        is_restless: false,
        workload: Workload::Chains,
        keeps_history: false,
        only_faults: None,
        clients: None,
        requests_max: None,
        planted: Planted::default(),
    }
}

/// Returns clusters of three nodes, each at a site of its own, 40 ms and more apart.
fn topology(regions: usize, groups: u64, deciders: usize) -> Topology {
    let count = regions + deciders;
    let name = |site| {
        format!(
            "{} {site}",
            if site < regions {
                "region"
            } else {
                DECIDER_SITE
            }
        )
    };
    let round_trip = |pair: usize| match (pair / count).abs_diff(pair % count) as u64 {
        0 => SITE_ROUND_TRIP_NS,
        apart => 40 * MILLISECOND * apart,
    };
    let cluster = |site| Cluster {
        sites: vec![site; 3],
        spares: 0,
        groups: if site < regions { groups } else { 1 },
    };
    Topology {
        name: "regions".to_owned(),
        sites: (0..count).map(name).collect(),
        round_trips_ns: (0..count * count).map(round_trip).collect(),
        clusters: (0..count).map(cluster).collect(),
    }
}
