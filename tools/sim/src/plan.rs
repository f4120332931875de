//! The plan of a run, which combines the command line's arguments with the parameters that the seed chooses.

use sealed::Codec;
use shard::group::sealed_segments::History;
use shard::setup::RetentionOptions;

use wal::cipher::{DataKeys, log::LogKeys};

use crate::chance::Chance;
use crate::chronicle::Flaw;
use crate::faults::{Kind, Swarm};
use crate::machine::{Model, Workload};
use crate::stack::{splits, stores};
use crate::topology::Topology;
use crate::traits::{Trait, Traits};

const SECOND: u64 = 1_000_000_000;
const CODECS: [Codec; 3] = [Codec::Plain, Codec::Lz4, Codec::Zstd(1)];

/// The configuration of a run, before the seed has chosen the remaining parameters.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The sites and clusters.
    pub topology: Topology,
    /// The simulated time during which faults are injected.
    pub faulty_ns: u64,
    /// The kinds of fault that may be enabled.
    pub faults: Vec<Kind>,
    /// The number of cores of every node. The seed chooses it if this is `None`.
    pub cores: Option<u16>,
    /// The requests per second to each cluster. The seed chooses the rate if this is `None`.
    pub rate: Option<u64>,
    /// True if all allowed kinds of fault are enabled, instead of a random subset.
    pub all_on: bool,
    /// True for short and frequent faults, slow disks, and clients that often pick a random node.
    /// This finds races with narrow time windows.
    pub is_storm: bool,
    /// True if clients often use a random node although they know the leader.
    pub is_restless: bool,
    /// The kind of requests that clients send.
    pub workload: Workload,
    /// True if the clients' history is returned as JSON lines.
    pub keeps_history: bool,
    /// The faults that the seed draws are numbered. Only those with these numbers are injected, or all
    /// if this is `None`.
    pub only_faults: Option<Vec<u64>>,
    /// The number of clients of each cluster. The seed chooses it if this is `None`.
    pub clients: Option<usize>,
    /// The maximum number of requests of all clients together, not counting the final writes that
    /// check liveness.
    pub requests_max: Option<u64>,
    /// The bugs that are planted in the run.
    pub planted: Planted,
    /// The parts of the simulator that are switched on.
    pub traits: Traits,
}

impl Asked {
    /// Returns a world without faults and traits, whose clients use the workload `bank`.
    #[must_use]
    pub fn new(topology: Topology, faulty_ns: u64) -> Self {
        Self {
            topology,
            faulty_ns,
            faults: Vec::new(),
            cores: None,
            rate: None,
            all_on: false,
            is_storm: false,
            is_restless: false,
            workload: Workload::Bank,
            keeps_history: false,
            only_faults: None,
            clients: None,
            requests_max: None,
            planted: Planted::default(),
            traits: Traits::default(),
        }
    }

    /// Returns whether the operator keeps each group on only some of the nodes.
    pub(crate) fn has_pools(&self) -> bool {
        self.traits.has(Trait::Moves) && self.faults.contains(&Kind::MoveGroup)
    }

    /// Returns whether the first cluster begins with one group, and splits it.
    pub(crate) fn has_splits(&self) -> bool {
        let needed = match self.topology.clusters.len() {
            1 => Trait::Splits,
            _ => Trait::RegionSplits,
        };
        self.workload == Workload::Chains && self.traits.has(needed)
    }

    fn has_backup(&self) -> bool {
        self.workload == Workload::Chains && self.traits.has(Trait::Backups)
    }
}

/// The bugs and harmless variations that the exam (the simulator's mutation test) can plant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Planted {
    /// A bug in the state machines of one node of each cluster.
    pub flaw: Flaw,
    /// One write in this many is lost although the disk reports it as durable.
    pub lost_write_one_in: Option<u64>,
    /// Clients send everything twice; this must not break anything.
    pub stutter: bool,
    /// The amount by which network delays exceed those of the topology, in permille.
    pub longer_ways_permille: u64,
    /// True if the key provider returns the same key for all objects.
    pub keys_repeat: bool,
    /// A bug in the production code, on every node.
    pub mutant: Option<Mutant>,
    /// True if the world is set up to expose `mutant`, but the bug is not planted. This is the control run.
    pub is_dormant: bool,
}

/// A bug that is planted in the production code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A bug in the Raft core.
    Consensus(raft::mutants::Mutant),
    /// A bug in the shard's event loop.
    Turn(shard::mutants::Mutant),
    /// A bug in the write-ahead log.
    Log(wal::mutants::Mutant),
    /// A bug in the ledger.
    Books(ledger::mutants::Mutant),
    /// A bug in the upkeep or the readers of old history.
    History(journal::mutants::Mutant),
    /// A bug in the cold tier.
    Stored(cold::mutants::Mutant),
    /// A bug in the coordination of cross-group transactions.
    Chains(transaction::mutants::Mutant),
    /// A bug in backup or restore.
    Backup(backup::mutants::Mutant),
}

impl Planted {
    /// Returns the bug that the production code has in this run.
    pub(crate) fn active_mutant(&self) -> Option<Mutant> {
        self.mutant.filter(|_| !self.is_dormant)
    }
}

/// Everything that is fixed before the first event.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// The configuration from which the plan was drawn.
    pub asked: Asked,
    /// Faults of this run.
    pub swarm: Swarm,
    /// The number of cores with which every node begins.
    pub cores: u16,
    /// The number of clients of each cluster.
    pub clients: usize,
    /// The mean time from when a client gets an answer until it sends its next request.
    pub think_ns: u64,
    /// The minimum and maximum duration of a turn of a core's event loop.
    pub turn_ns: (u64, u64),
    /// The minimum and maximum latency of a disk operation.
    pub disk_ns: (u64, u64),
    /// The maximum jitter of a link, in permille of its delay.
    pub jitter_permille: u64,
    /// Bytes of applied entries that a group keeps in memory.
    pub window_bytes: usize,
    /// The election timeout: the minimum time without a connection or heartbeat after which a
    /// leader is replaced.
    pub election_ns: u64,
    /// The size of a log segment in bytes.
    pub segment_bytes: u64,
    /// The retention of log entries and snapshots. It is small, because runs are short.
    pub retention: RetentionOptions,
    /// The settings of sealed segments (files that archive truncated log entries), if the run keeps such entries.
    pub history: Option<History>,
    /// True if sealed segments are uploaded to an object store.
    pub has_store: bool,
    /// True if logs and stored objects are encrypted.
    pub is_secret: bool,
    /// How often, in permille, a client uses a random node although it knows the leader.
    pub roaming_permille: u64,
}

impl Plan {
    /// Returns whether the world has a trait.
    pub(crate) const fn has(&self, one: Trait) -> bool {
        self.asked.traits.has(one)
    }

    /// Returns whether clients pay through the production gateways and sessions.
    #[must_use]
    pub(crate) fn has_stack(&self) -> bool {
        self.asked.workload == Workload::Chains
    }

    /// Returns whether each node runs an early resolver. That is an extra resolver that treats open
    /// cross-group transactions as abandoned without waiting for a timeout.
    pub(crate) fn has_early_resolvers(&self) -> bool {
        !self.has(Trait::Regions) && !self.asked.faults.is_empty() && self.seed % 4 < 2
    }

    /// Returns whether the clusters make backups, from which the operator restores them.
    pub(crate) fn has_backup(&self) -> bool {
        self.asked.has_backup()
    }

    /// Returns the settings of one process's sealed segments. Half of the processes choose their own
    /// codec at random, to simulate releases that compress the same entries to different bytes.
    pub(crate) fn history_of(&self, incarnation: u64) -> Option<History> {
        let mut chance = Chance::named(self.seed ^ incarnation << 32, "codec");
        let mut history = self.history?;
        if chance.permille(500) {
            history.codec = chance.pick(&CODECS);
        }
        Some(history)
    }

    /// Returns the greatest number of cores that a node can have.
    pub(crate) fn cores_max(&self) -> u16 {
        match self.has(Trait::Cores) {
            true => self.cores.max(crate::actions::cores::CORES_MAX),
            false => self.cores,
        }
    }

    /// Returns the kind of state machine that the replicas use.
    #[must_use]
    pub(crate) fn model(&self) -> Model {
        Model {
            workload: self.asked.workload,
            traits: self.asked.traits,
            cache_bytes: self.cache_bytes(),
        }
    }

    /// Chooses from the seed every parameter that `options` leaves open.
    #[must_use]
    pub fn draw(seed: u64, mut options: Asked) -> Self {
        let mut chance = Chance::named(seed, "plan");
        let mut swarm = swarm(seed, &options);
        fit_topology(&swarm, &mut options);
        let clusters = options.topology.clusters.len() as u64;
        swarm.gap_ns = (swarm.gap_ns / clusters.max(1)).max(1);
        // With several sites the jitter is at most half a percent, so that delays match the topology's
        // round-trip times.
        let jitter_permille = chance.pick(&[5, 20, 200]);
        let jitter_permille = if options.topology.sites.len() > 1 {
            5
        } else {
            jitter_permille
        };
        let cores = chance.pick(&[1, 1, 2]);
        let rate = chance.pick(&[20, 50, 100]);
        let rate = options.rate.unwrap_or(rate).max(1);
        // Each client sends about 12 requests per second, which leaves it time to wait for the
        // answers.
        let clients = usize::try_from(rate / 12).expect("small").clamp(3, 64);
        let clients = match options.traits.has(Trait::StoreLosses) {
            true => stores::CLIENTS,
            false => options.clients.unwrap_or(clients).max(1),
        };
        let turn_ns = chance.magnitude(1_000, 100_000);
        let mut disk_ns = chance.magnitude(10_000, 2_000_000);
        let segment_mib = chance.pick(&[1, 1, 4]);
        let (mut disk_least, mut roaming_permille) = (disk_ns / 4, 50);
        if options.is_storm {
            (swarm.gap_ns, swarm.lasts_ns) = (150_000_000, (1_000_000, 600_000_000));
            (disk_least, disk_ns) = (100_000, 30_000_000);
        }
        if options.is_storm || options.is_restless {
            roaming_permille = 400;
        }
        let needs_store = options.faults.iter().any(|kind| kind.is_of_store())
            && (options.all_on || options.faults.iter().all(|kind| kind.is_of_store()));
        let (archived_log, has_store) = archived_log(seed, needs_store || options.has_backup());
        let (snapshot_bytes, segment_bytes) =
            sizes(seed, &options, archived_log.is_some(), segment_mib << 20);
        Self {
            seed,
            retention: RetentionOptions {
                snapshot_bytes,
                log_bytes: 4 * snapshot_bytes,
                fetch_bytes_per_second: 4 << 20,
                serve_bytes_per_second: 4 << 20,
            },
            history: archived_log,
            has_store,
            is_secret: Chance::named(seed, "secrets").permille(500),
            roaming_permille,
            swarm,
            cores: options.cores.unwrap_or(cores),
            clients,
            think_ns: clients as u64 * SECOND / rate,
            turn_ns: (turn_ns / 2, turn_ns),
            disk_ns: (disk_least, disk_ns),
            jitter_permille,
            window_bytes: usize::try_from(chance.magnitude(1 << 10, 1 << 20)).expect("small"),
            election_ns: chance.pick(&[300_000_000, 500_000_000, SECOND]),
            segment_bytes,
            asked: options,
        }
    }
}

fn fit_topology(swarm: &Swarm, options: &mut Asked) {
    if swarm.kinds.iter().any(|kind| kind.is_of_nodes()) {
        options.topology = options.topology.clone().with_spares();
    }
    if options.has_splits() {
        options.topology.clusters[0].groups = splits::GROUPS;
    }
}

fn swarm(seed: u64, options: &Asked) -> Swarm {
    let mut swarm = Swarm::draw(&options.faults, seed);
    if options.all_on {
        swarm.kinds.clone_from(&options.faults);
    }
    if options.has_pools() {
        // At least a quarter of the faults move a group.
        let moves = 1 + swarm.kinds.len() / 3;
        swarm
            .kinds
            .extend(std::iter::repeat_n(Kind::MoveGroup, moves));
    } else if options.has_splits() {
        // Runs with splits move no groups. Without a pool of nodes, no operator command moves a single
        // group, and groups on disjoint nodes could not find each other.
        swarm.kinds.retain(|kind| *kind != Kind::MoveGroup);
    }
    swarm
}

/// Chooses the bytes of log between two snapshots, and the size of a log segment. Both are small if
/// the log is archived, so that the log is truncated within seconds.
fn sizes(seed: u64, options: &Asked, keeps: bool, segment_bytes: u64) -> (u64, u64) {
    let mut knobs = Chance::named(seed, "knobs");
    if options.traits.has(Trait::StoreLosses) {
        return (knobs.pick(&[4 << 10, 8 << 10]), 96 << 10);
    }
    if keeps {
        let snapshot_bytes = knobs.pick(&[32 << 10, 64 << 10, 128 << 10]);
        return (
            snapshot_bytes,
            knobs.pick(&[96 << 10, 128 << 10, 256 << 10]),
        );
    }
    let snapshot_bytes = knobs.pick(&[64 << 10, 256 << 10, 1 << 20, 4 << 20]);
    (snapshot_bytes, segment_bytes)
}

/// Chooses whether and how the log is archived, and whether it goes to an object store.
fn archived_log(seed: u64, needs_store: bool) -> (Option<History>, bool) {
    let mut chance = Chance::named(seed, "history");
    let has_store = chance.permille(350) || needs_store;
    let keeps = chance.permille(250) || has_store;
    let archived_log = History {
        // Each node fills in the id of its own cluster.
        cluster: 0,
        codec: chance.pick(&CODECS),
        file_bytes: chance.magnitude(16 << 10, 512 << 10),
        // Without an object store, no segment is deleted for lack of space, because no copy would be left.
        bytes_max: if has_store {
            chance.magnitude(256 << 10, 4 << 20)
        } else {
            u64::MAX
        },
    };
    (keeps.then_some(archived_log), has_store)
}

/// Returns the keys with which a process encrypts its logs, if the run uses encryption.
pub(crate) fn log_keys(plan: &Plan, incarnation: u64) -> Option<LogKeys> {
    let mut salt = [0; 12];
    salt[..8].copy_from_slice(&incarnation.to_le_bytes());
    plan.is_secret
        .then(|| LogKeys::new(DataKeys::new(&[7; 32], &[]), salt))
}
