//! A node: its machine, its clocks, its disks, and its process, which may stop and restart.

use backup::identity::Found;
use machine::ids::{NodeId, Time};
use machine::state_machine::StateMachine;
use net::config::TransportConfig;
use net::frame::Codec;
use shard::founding::{FoundingRecord, NodeFounding};
use shard::group::sealed_segments::History;
use shard::recovery::open::OpenError;
use shard::setup::Setup;
use shard::shard::{NextTurn, NodeSplits, Shard};
use wal::archive::FileKind;
use wal::device::memory::{Crash, MemoryDevice, MemoryDisk};
use wal::{Identity, Opening, Options, WalError, archive::memory::MemoryStore};

use crate::actions::Flags;
use crate::chance::Chance;
use crate::chronicle::{Chronicle, Flaw, Watched};
use crate::clock::{Lookup, NodeClock};
use crate::counted::Counted;
use crate::faults::Kind;
use crate::judges::Judged;
use crate::network::{Machine, Network, Place};
use crate::object_store::{NodeUploader, SimObjectStore, SimStoreClient};
use crate::plan::Plan;
use crate::traits::Trait;
use crate::transport::{self, SimTransport};
use crate::verdict::{Broken, Scope};

/// The maximum size of a log record, well above the largest request that a workload sends.
const RECORD_BYTES: usize = 64 << 10;
/// The maximum number of segments in a log. No run is long enough to reach it.
const SEGMENTS_MAX: u32 = 4096;
/// Bytes of its log that a core scrubs each second, if scrubbing is on.
const SCRUB_RATE: u64 = 1 << 20;

/// The production shard on a simulated disk and network.
pub type WorldShard = Shard<MemoryDevice, SimTransport>;

/// A simulated node. Its disks and clocks outlive its process.
pub struct Node {
    /// The node's number among all nodes of the run, which is also the number of its machine.
    pub number: usize,
    /// The index of the node's cluster.
    pub cluster: usize,
    /// The node's id within its cluster.
    pub id: NodeId,
    /// The machines of all nodes of the cluster, including this one, in the order of their ids.
    pub members: Vec<Machine>,
    /// The number of founding nodes. They come first in `members`, and are the initial voters of
    /// every group.
    pub founders: usize,
    /// The number of groups in the cluster.
    pub groups: u64,
    /// The number of groups with which the cluster was founded, before any split.
    pub(crate) founding_groups: u64,
    /// The node's monotonic clock and wall clock.
    pub clock: NodeClock,
    /// The time at which a fault first stepped the wall clock, or `u64::MAX` if none has.
    pub(crate) clock_wrong_at: u64,
    /// The disks that hold the logs, one per core.
    pub disks: Vec<MemoryDisk>,
    /// The stores of snapshots, chapters and sealed segments, one per core.
    pub stores: Vec<MemoryStore>,
    /// The cluster's object store, if the run has one.
    pub object_store: Option<SimObjectStore>,
    /// The store that the cluster used before, which the node only reads.
    pub(crate) previous_store: Option<SimObjectStore>,
    /// The object store that the node's data folder records, with the owner (a cluster number or an
    /// identity) that the node has found in that store.
    pub(crate) known_store: Option<(SimObjectStore, Found)>,
    /// The running process's knowledge of its cluster's founding id. The stored record of that id outlives the
    /// process.
    pub(crate) founding: NodeFounding,
    /// The limit, in bytes, on the old history that the node keeps on its disks, if there is a limit.
    /// Old history is the past transfers that have left memory.
    pub(crate) disk_limit: Option<u64>,
    /// The cores of the running process. The list is empty while the node is down.
    pub cores: Vec<Core>,
    /// The time until which the process is suspended.
    pub paused_until: u64,
    /// The time at which the machine was frozen, while it is frozen.
    pub frozen_at: Option<u64>,
    /// The extra duration of every turn of a core's event loop.
    pub slow_ns: u64,
    /// True if a write error was injected, so that the process is allowed to stop itself.
    pub may_stop: bool,
    /// True if bits were flipped on the node's links since its start, so that it may receive
    /// unreadable frames.
    pub may_misread: bool,
    /// True while the node's disks are full.
    pub is_full: bool,
    /// The old format level in which the node writes its entries. It is `None` once the node is upgraded.
    pub(crate) old_level: Option<u8>,
    /// The bug that is planted in the node's state machines.
    pub flaw: Flaw,
    /// The election timeout in nanoseconds.
    pub election_ns: u64,
    /// The command-line flags and resource limits of the node's next start.
    pub(crate) flags: Flags,
    /// The number of the node's cluster. It is [`cluster_id`] until the cluster is restored from its
    /// backup.
    pub(crate) cluster_number: u64,
    /// True from the loss of all disks of the cluster until it is restored. The node cannot start.
    pub(crate) is_erased: bool,
    /// The uploader of the running process in a world with backups. All of its cores share it.
    pub(crate) uploader: Option<NodeUploader>,
}

/// A running core.
pub struct Core {
    /// The core's shard.
    pub shard: WorldShard,
    /// The core's client of the object store, if the run has one.
    pub uploader: Option<SimStoreClient>,
    /// The time at which the core's latest turn ends.
    pub free_at: u64,
    /// The time at which the core needs its next turn if nothing arrives.
    pub timer: u64,
    /// The time of the core's earliest timer event in the queue. If that event fires before `timer`, a
    /// new event is scheduled.
    pub alarm: u64,
    /// The cached conversion of the last timer from the node's clock to simulated time.
    pub lookup: Lookup,
    /// True if another turn is scheduled for the time at which the current turn ends.
    pub is_deferred: bool,
    /// True if the log had a torn tail that was truncated at the start.
    pub has_cut: bool,
    /// The core's counters at the last coverage check.
    pub counted: Counted,
    /// The number of permanently failed writes on the core's disk, as of its last turn.
    pub writes_failed: u64,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The process is killed.
    Killed,
    /// The machine loses its power.
    PowerLoss,
    /// The process stops itself after a disk failure.
    Stopped,
}

impl Node {
    #[must_use]
    pub(crate) fn is_up(&self) -> bool {
        !self.cores.is_empty()
    }

    /// Returns whether the node's cluster was restored from a backup.
    pub(crate) fn is_restored(&self) -> bool {
        self.cluster_number != cluster_id(self.cluster)
    }

    /// Returns the cluster's object store in a world with backups.
    pub(crate) fn backup(&self) -> &SimObjectStore {
        self.object_store.as_ref().expect("the world has backups")
    }

    /// Returns the identity of one of the node's cores, for the checkers.
    #[must_use]
    pub(crate) fn judged(&self, core: u16) -> Judged {
        Judged {
            node: self.number,
            cluster: self.cluster,
            id: self.id,
            core,
        }
    }

    /// Starts the process from the current contents of the disks. Returns false if the disks are
    /// too full for a start.
    ///
    /// # Errors
    /// Fails if a log cannot be opened.
    pub(crate) fn start(
        &mut self,
        plan: &Plan,
        network: &Network,
        chronicle: &Chronicle,
        incarnation: u64,
        now: u64,
    ) -> Result<bool, Broken> {
        assert!(!self.is_up(), "a process runs once");
        network.power_on(self.number);
        (self.may_misread, self.slow_ns) = (false, 0);
        self.set_founding(self.founding.record());
        let (mut cores, newest_time) = (Vec::new(), std::sync::Arc::default());
        let (count, splits) = (self.disks.len() as u16, NodeSplits::default());
        let has_backup = self.object_store.is_some() && plan.has_backup();
        let cluster = u128::from(self.cluster_number);
        let archived_log = plan.history_of(incarnation).map(|archived_log| History {
            cluster,
            ..archived_log
        });
        self.uploader = archived_log.filter(|_| has_backup).map(|archived_log| {
            NodeUploader::new(self, archived_log, count, plan.seed ^ incarnation << 8)
        });
        for core in 0..count {
            let (mut shard, opening) =
                match self.open(core, plan, network, chronicle, incarnation, now) {
                    Ok(shard) => shard,
                    Err(OpenError::Log(WalError::Device(_))) if self.is_full => return Ok(false),
                    Err(error) => {
                        let (node, error) = (self.number, why(&error));
                        return Err(Broken::CannotOpen { node, core, error });
                    }
                };
            shard.share_time(std::sync::Arc::clone(&newest_time));
            shard.make_machines_with(self.machines(plan, chronicle), splits.clone());
            if let Some(archived_log) = archived_log {
                let opened = shard.open_history(archived_log);
                opened.map_err(|error| Broken::CannotOpen {
                    node: self.number,
                    core,
                    error: error.to_string(),
                })?;
            }
            cores.push(Core {
                has_cut: opening.cut.is_some(),
                counted: Counted::of(&shard),
                uploader: self.give_past(&mut shard, core, plan, incarnation),
                shard,
                free_at: now,
                timer: u64::MAX,
                alarm: u64::MAX,
                lookup: Lookup::default(),
                is_deferred: false,
                writes_failed: self.disks[usize::from(core)].outlook().0,
            });
        }
        self.cores = cores;
        Ok(true)
    }

    /// Replaces the record of the cluster's founding id in the node's folder.
    pub(crate) fn set_founding(&mut self, record: FoundingRecord) {
        self.founding = NodeFounding::new(Some(record), 0, None);
    }

    fn open(
        &self,
        core: u16,
        plan: &Plan,
        network: &Network,
        chronicle: &Chronicle,
        incarnation: u64,
        now: u64,
    ) -> Result<(WorldShard, Opening), OpenError> {
        let local = self.clock.local(now);
        let endpoint = place_of(self.number, core, plan.cores_max());
        let cores = self.disks.len() as u16;
        let config = self.config(core, cores, incarnation);
        let tcp = SimTransport::open(network, endpoint, self.number, config, local)
            .expect("the configuration is sound");
        let options = self.log_options(core, plan);
        let setup = Setup {
            node: self.id,
            core,
            cores,
            nodes: self.listed().map(|(id, _)| id).collect(),
            founders: self.founders,
            groups: self.founding_groups,
            election_timeout: self.election_ns,
            heartbeat_interval: self.election_ns / 8,
            stopwatch: false,
            window_bytes: plan.window_bytes,
            is_rejoining: self.flags.is_disk_lost || self.lacks_restored_state(core),
            retention: plan.retention,
            seed: plan.seed ^ incarnation << 8 ^ u64::from(core),
        };
        let machine = self.machines(plan, chronicle);
        let keys = crate::plan::log_keys(plan, incarnation);
        let device = self.disks[usize::from(core)].device().with_keys(keys);
        let archive = Box::new(
            self.stores[usize::from(core)]
                .archive()
                .among(self.stores.clone()),
        );
        let setup = setup.accepting(self.flags.accepted(), self.founding.clone());
        let (mut shard, opening) =
            Shard::open(setup, device, archive, options, tcp, &machine, Time(local))?;

        if plan.has(Trait::Rules) {
            shard.set_placement(&crate::stack::officers::site(plan, self.id), None);
        }
        if let Some(level) = self.old_level {
            shard.imitate_level(level);
        }
        shard.limit_old_history(self.disk_limit);
        let address = |(_, machine)| transport::address(machine, 0);
        shard.set_addresses(self.listed().map(address).collect());
        if let Some(crate::plan::Mutant::Consensus(mutant)) = plan.asked.planted.active_mutant() {
            shard.plant(mutant);
        }
        Ok((shard, opening))
    }

    /// Returns the function that makes this node's empty state machines.
    fn machines(
        &self,
        plan: &Plan,
        chronicle: &Chronicle,
    ) -> impl Fn(machine::ids::GroupId) -> Box<dyn StateMachine> + use<> {
        let Self {
            cluster,
            number,
            flaw,
            ..
        } = *self;
        let (model, chronicle) = (plan.model(), chronicle.clone());
        move |group| {
            Box::new(Watched::new(
                model,
                &chronicle,
                Scope::new(cluster, group.0),
                number,
                flaw,
            ))
        }
    }

    pub(crate) fn log_options(&self, core: u16, plan: &Plan) -> Options {
        let identity = Identity {
            cluster: u128::from(self.cluster_number),
            node: u64::from(self.id.0),
            log: u32::from(core),
        };
        let mut options = Options::small(identity, RECORD_BYTES);
        options.segments_max = SEGMENTS_MAX;
        if plan.swarm.kinds.contains(&Kind::QuietCorruption) {
            options.scrub_bytes_per_second = SCRUB_RATE;
        } else if plan.has(Trait::StoreLosses) {
            options.scrub_bytes_per_second = crate::stack::stores::disk_scrub_rate(plan);
        }
        options
    }

    /// Returns whether a core of a restored cluster has no state at all. Production treats such a
    /// core as having a replaced disk.
    fn lacks_restored_state(&self, core: u16) -> bool {
        let names = || self.stores[usize::from(core)].names();
        self.is_restored()
            && u64::from(core) < self.founding_groups
            && names().iter().all(|name| name.kind != FileKind::Manifest)
    }

    /// Connects the shard to the object store, if the run has one.
    fn give_past(
        &self,
        shard: &mut WorldShard,
        core: u16,
        plan: &Plan,
        incarnation: u64,
    ) -> Option<SimStoreClient> {
        if let Some(uploader) = &self.uploader {
            shard.set_store_client(uploader.client(core));
            return None;
        }
        let uploader = SimStoreClient::new(
            self.object_store.as_ref()?,
            plan.history_of(incarnation)?,
            plan.seed ^ incarnation << 8 ^ u64::from(core),
        );
        shard.set_store_client(Box::new(uploader.clone()));
        Some(uploader)
    }

    /// Returns the shard that hosts a group, if the node is running.
    #[must_use]
    pub(crate) fn shard_of(&self, group: u64) -> Option<&WorldShard> {
        Some(&self.cores.get(self.core_of(group))?.shard)
    }

    /// Returns the number of the core that runs a group.
    pub(crate) fn core_of(&self, group: u64) -> usize {
        net::placement::core_of(group, self.disks.len() as u16).into()
    }

    /// Returns the nodes in this node's layout: the founders and itself.
    fn listed(&self) -> impl Iterator<Item = (NodeId, Machine)> {
        let all = (1..).map(NodeId).zip(self.members.iter().copied());
        all.filter(|(id, _)| id.0 as usize <= self.founders || *id == self.id)
    }

    fn config(&self, core: u16, cores: u16, incarnation: u64) -> TransportConfig {
        let others = self.listed().filter(|(id, _)| *id != self.id);
        TransportConfig {
            cluster: self.cluster_number,
            node: self.id.0,
            core,
            cores,
            incarnation,
            layout_digest: 0xD16E57,
            codec: Codec::None,
            listen: transport::address(self.number, core),
            peers: others
                .map(|(id, machine)| (id.0, transport::address(machine, core)))
                .collect(),
            limits: net::limits::Limits {
                clients_max: 256,
                ..net::limits::Limits::default()
            },
        }
    }

    /// Returns the bytes that the process holds in memory for entries, requests, envelopes,
    /// connections and state machines. The contents of the simulated disks do not count.
    pub(crate) fn memory(&mut self) -> u64 {
        let cores = self.cores.iter_mut().map(|core| {
            let machines = core.shard.replicas().iter();
            let machines: usize = machines.map(|replica| Watched::of(replica).bytes()).sum();
            core.shard.memory().total() + machines + core.shard.transport().memory()
        });
        cores.sum::<usize>() as u64
    }

    /// Ends the process. The kind of ending determines which of the writes in flight survive.
    pub(crate) fn end(&mut self, ending: Ending, network: &Network, chance: &mut Chance) {
        if ending == Ending::PowerLoss {
            network.power_off(self.number);
        }
        self.cores.clear();
        let record = self.uploader.take().and_then(|it| it.record());
        self.known_store = record.or(self.known_store.take());
        self.paused_until = 0;
        self.frozen_at = None;
        for disk in &self.disks {
            disk.crash(rule(ending, disk, chance));
            if ending == Ending::PowerLoss {
                disk.lose_power();
            }
        }
        for store in &self.stores {
            store.crash(chance.roll());
        }
    }

    /// Runs one turn of a core's event loop. Returns the simulated time at which the core needs its next turn.
    pub(crate) fn turn(&mut self, core: u16, now: u64) -> (NextTurn, u64) {
        let clock = self.clock;
        if let Some(object_store) = &self.object_store {
            object_store.set_now(now);
        }
        let running = &mut self.cores[usize::from(core)];
        if let Some(uploader) = &running.uploader {
            uploader.drive();
        }
        running.shard.transport().turn_at(clock.local(now));
        let next = running.shard.turn(&clock.at(now));
        let (failed, disk) = self.disks[usize::from(core)].outlook();
        running.writes_failed = failed;
        let tcp = running.shard.transport();
        let mut local = tcp.next_tick_at();
        if tcp.owes_poll() || next == NextTurn::Again {
            return (next, now);
        }
        if let NextTurn::Wait(Some(at)) = next {
            local = local.min(at.0);
        }
        let store = self.stores[usize::from(core)].next_completion_ns();
        local = disk.into_iter().chain(store).fold(local, u64::min);
        let stored = running.uploader.as_ref().and_then(SimStoreClient::next_at);
        let at = running.lookup.world(&clock, local);
        (next, stored.map_or(at, |stored| stored.min(at)))
    }
}

fn why(error: &OpenError) -> String {
    let cause =
        std::error::Error::source(error).map_or_else(String::new, |cause| format!(": {cause}"));
    format!("{error}{cause}")
}

/// Chooses which of the writes in flight survive the end of a process.
fn rule(ending: Ending, disk: &MemoryDisk, chance: &mut Chance) -> Crash {
    let in_flight = disk.writes_in_flight().max(1);
    let sectors = disk
        .sectors_in_flight()
        .first()
        .copied()
        .unwrap_or(1)
        .max(1);
    match (ending, chance.below(5)) {
        // The kernel completes the writes that were submitted to it. Later writes are lost.
        (Ending::Killed | Ending::Stopped, 0) => Crash::Prefix(chance.place(in_flight + 1)),
        (Ending::Killed | Ending::Stopped, _) => Crash::Everything,
        (_, 0) => Crash::Nothing,
        (_, 1) => Crash::Subset(chance.roll()),
        (_, 2) => Crash::Torn(chance.place(in_flight), chance.place(sectors)),
        (_, 3) => Crash::TornFront(chance.place(in_flight), chance.place(sectors)),
        (_, _) => Crash::Seeded(chance.roll()),
    }
}

/// Returns the network endpoint of a core.
#[must_use]
pub(crate) fn place_of(node: usize, core: u16, cores: u16) -> Place {
    node * usize::from(cores) + usize::from(core)
}

/// Returns the id that a cluster uses in handshakes and on disks, until it is restored from a backup.
#[must_use]
pub(crate) fn cluster_id(cluster: usize) -> u64 {
    0xC1_0000 + cluster as u64
}
