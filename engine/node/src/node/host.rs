//! Creates a core's shard: opens its log on the device that fits the driver, and reads it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use machine::barriers::{CLOSE_TIME, MARK_MOMENT};
use machine::ids::{GroupId, NodeId, Time};
use machine::state_machine::StateMachine;
use net::tls::pass::Allows;
use net::tls::stream::Reception;
use net::transport::Transport;
use shard::founding::NodeFounding;
use shard::metrics::incident::Incident;
use shard::recovery::open::{Meanwhile, OpenError};
use shard::setup::{Accepted, Setup};
use shard::shard::{LostState, NextTurn, NodeSplits, SetAside, Shard};
use wal::archive::folder::{ArchiveThread, FolderArchive};

use crate::config::clock::{NodeClock, SystemClock};
use crate::config::error::EngineError;
use crate::config::losses::Losses;
use crate::config::origin::Origin;
use crate::config::{Io, Layout, Limits, Options};
use crate::network::addresses::Addresses;
use crate::network::addresses::lookup::Lookup;
use crate::node::application::Application;
use crate::node::erased::{ErasedDevice, ErasedTransport};
use crate::node::monitor::{self, Reporter};
use crate::node::security::SecurityReport;
use crate::runtime::core::patiently;
use crate::runtime::driver::wake::Wake;
use crate::runtime::driver::{Build, CoreIo, Turn};
use crate::storage::folder::{ARCHIVE, POOL_FILE};
use crate::storage::keys::{FolderKeys, KeysError, NodeEncryption};
use crate::storage::last_start;
use crate::storage::log;
use crate::storage::offload_thread::OffloadThread;
use crate::storage::set_aside::set_aside;
use crate::telemetry::backup::BackupAge;
use crate::telemetry::front_ends::Members;
use crate::telemetry::gateway::Counters;
use crate::telemetry::notices::{Notices, Severity};

/// Makes the empty state machine of a group.
pub(super) type MakeMachine = Box<dyn Fn(GroupId, Limits) -> Box<dyn StateMachine> + Send>;

type CoreShard = Shard<ErasedDevice, ErasedTransport>;

/// Everything that is needed to build a core's shard on its thread.
pub(crate) struct Host {
    pub(crate) node: NodeId,
    pub(crate) core: u16,
    pub(crate) layout: Layout,
    /// The layout with only the founding nodes. It omits this node if it joined later.
    pub(crate) founding: Layout,
    /// The backup from which the cluster was restored.
    pub(crate) origin: Option<Origin>,
    pub(crate) node_founding: NodeFounding,
    /// True if the cluster was restored from a backup but this disk lacks the restored state, which
    /// means that the disk is a replacement.
    pub(crate) lacks_restored_state: bool,
    /// The node addresses that the operator has configured on this node.
    pub(crate) addresses: Addresses,
    pub(crate) options: Options,
    /// The data losses that the operator has declared for this start.
    pub(crate) losses: Losses,
    /// The folder of the core's log. A subfolder holds the snapshots and the chapters (files of old rows).
    pub(crate) path: PathBuf,
    /// The handle to the threads that write and read snapshots and chapters.
    pub(crate) archive_thread: ArchiveThread,
    /// The keys that encrypt the log and the archive files, if encryption is on.
    pub(crate) keys: Option<FolderKeys>,
    pub(crate) encryption: NodeEncryption,
    /// The name of the node's site, or an empty string.
    pub(crate) location: String,
    /// The thread that uploads sealed segments to the object store.
    pub(crate) offload_thread: Option<OffloadThread>,
    /// The maximum bytes of old transfers (old history) that stay on the node's disk once the object
    /// store has them.
    pub(crate) old_bytes_max: Option<u64>,
    pub(crate) machine: MakeMachine,
    pub(crate) application: Application,
    /// The TLS configuration, or `None` for plain TCP.
    pub(crate) reception: Option<Reception>,
    /// The gateway's and network's part of this core's status.
    pub(crate) report: Option<SecurityReport>,
    /// The handle through which the core publishes its reports, if the node has a monitor.
    pub(crate) reporter: Option<Reporter>,
    /// The handle for reporting events to the node's log.
    pub(crate) notices: Notices,
    /// The handle to the thread that resolves the host names of peers.
    pub(crate) lookup: Lookup,
    /// The latest timestamp of any group. All cores share this value.
    pub(crate) newest_time: Arc<AtomicU64>,
    pub(crate) splits: NodeSplits,
    /// The gateway's counters. A core uses them to keep the gateway from accepting clients while
    /// the node may be a test copy of another node.
    pub(crate) gateway: Arc<Counters>,
    /// The state of the backup. A stopping core waits for the backup's final restore point.
    pub(crate) backup: Option<BackupAge>,
    pub(crate) clock: NodeClock,
}

/// A core's shard, together with the receivers of its notices and reports.
struct Hosted {
    shard: Box<CoreShard>,
    clock: NodeClock,
    reporter: Option<Reporter>,
    core: u16,
    notices: Notices,
    node: NodeId,
    lookup: Lookup,
    gateway: Arc<Counters>,
    backup: Option<BackupAge>,
}

impl Turn for Hosted {
    fn turn(&mut self, _: SystemClock) -> NextTurn {
        if let Some(reporter) = &mut self.reporter {
            reporter.between_turns(&mut self.shard);
        }
        let (shard, lookup, notices) = (&mut *self.shard, &mut self.lookup, &self.notices);
        lookup.moved(|node, address| shard.name_found(node, address));
        wal::mapping::handler::keep();
        let next = shard.turn(&self.clock);
        if let Some(clock) = &self.clock.of_test {
            let due = shard
                .replicas()
                .iter()
                .filter_map(|one| Some(one.machine.hooks().schedule.due()?.0));
            clock
                .next_due
                .store(due.min().unwrap_or(u64::MAX), Ordering::Release);
        }
        if shard.lacks_keys_of().is_some() {
            return NextTurn::Stop;
        }
        shard.take_notices(|notice| {
            lookup.hear(&notice);
            notices.core(self.core, notice);
        });
        shard.take_incidents(|incident| report(incident, notices, &self.gateway));
        self.follow_peers();
        next
    }

    fn has_stirred(&self) -> bool {
        self.shard.has_stirred()
    }

    fn lost_state(&mut self) -> Option<LostState> {
        self.shard.lost_state()
    }

    fn failure(&self) -> Option<EngineError> {
        failure_of(&self.shard)
    }

    fn refusal(&self) -> Option<std::io::Error> {
        let peer = self.shard.lacks_keys_of()?;
        Some(std::io::Error::other(KeysError::ClusterEncrypted(peer.0)))
    }

    fn leave(&mut self, clock: SystemClock) -> Option<Time> {
        let (now, backup) = (clock.now(), self.backup.as_ref());
        let is_awaited = backup.is_some_and(|it| it.awaited_until(now).is_some());
        if is_awaited {
            // Keep serving the operations that the final restore point needs. They change no application data.
            return Some(self.shard.linger(now, &[CLOSE_TIME, MARK_MOMENT]));
        }
        self.shard.leave(now)
    }
}

impl Hosted {
    /// Logs a change of the cluster's nodes, and follows their host names.
    fn follow_peers(&mut self) {
        let Some(mut peers) = self.shard.take_nodes() else {
            return;
        };
        peers.retain(|(node, _)| *node != self.node);
        if self.core == 0 {
            let others = peers.iter().map(|(node, _)| node.0);
            self.gateway.set_members(&Members {
                nodes: others.chain([self.node.0]).collect(),
                copies: self.shard.copies(),
            });
        }
        let mut replicas = self.shard.replicas().iter();
        if self.core == 0
            && peers.is_empty()
            && replicas.all(|one| one.known_membership().retired().contains(&self.node))
        {
            let text = "was removed from the cluster".to_owned();
            self.notices.say(Severity::Warning, "removed", 0, text);
        } else if self.core == 0 && !peers.is_empty() {
            let list = peers
                .iter()
                .map(|(node, address)| format!("{node}={address}"));
            let text = format!("its peers are {}", Vec::from_iter(list).join(", "));
            self.notices.say(Severity::Info, "peers", 0, text);
        }
        let peers = peers.iter();
        self.lookup
            .peers_are(peers.filter_map(|(node, address)| Some((*node, address.parse().ok()?))));
    }
}

/// Logs an incident. `Withheld` also stops the gateway from accepting clients, and `Admitted` lets
/// it accept them.
#[cold]
fn report(incident: Incident, notices: &Notices, gateway: &Counters) {
    let (severity, kind) = match incident {
        Incident::Withheld | Incident::Admitted => {
            gateway.withhold(incident == Incident::Withheld);
            (Severity::Info, "admission")
        }
        Incident::Diverged { .. } | Incident::Refounded | Incident::Outvoted { .. } => {
            (Severity::Error, "diverged")
        }
        Incident::NotEncrypted { .. } | Incident::KeysDiffer { .. } => (Severity::Warning, "keys"),
        _ => (Severity::Warning, "loss accepted"),
    };
    notices.say(severity, kind, 0, incident.to_string());
}

/// Returns the function that copies a core's folder before data is discarded. Data is discarded when an operator has
/// accepted a loss, or when a replica was outvoted.
fn setting_aside(core_dir: PathBuf, notices: Notices) -> SetAside {
    Box::new(move || {
        let from = core_dir.display();
        let result = set_aside(&core_dir, SystemClock.wall() / 1_000_000_000);
        let (severity, text) = match &result {
            Ok(copy) => (
                Severity::Warning,
                format!("a copy of {from} is kept in {}", copy.display()),
            ),
            Err(error) => (
                Severity::Error,
                format!("{from} cannot be set aside: {error}"),
            ),
        };
        notices.say(severity, "set aside", 0, text);
        result.map(drop).map_err(|error| error.to_string())
    })
}

fn random_seed() -> u64 {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new());
    u64::from_le_bytes(random.expect("the kernel has random bytes").expose())
}

/// Returns whether this node is a group's only member in a cluster of several groups. No peer could then notice that
/// the node's groups show different times.
///
/// The cluster was formatted with `groups` groups, and may have split them since.
fn is_alone_with_several_groups(shard: &CoreShard, groups: u64) -> bool {
    shard
        .replicas()
        .iter()
        .any(|one| (groups > 1 || one.group.0 > 0) && one.raft.membership().members().len() == 1)
}

/// Returns the error of a state machine that cannot go on.
fn failure_of(shard: &CoreShard) -> Option<EngineError> {
    shard.replicas().iter().find_map(|replica| {
        let reason = replica.machine.hooks().health.failure()?.to_owned();
        let group = replica.group.0;
        Some(EngineError::MachineFailed { group, reason })
    })
}

fn is_locked(error: &wal::DeviceError) -> bool {
    *error == wal::DeviceError::Locked
}

impl Build for Host {
    fn may_leave_cpu(&self) -> bool {
        self.options.cpus.is_none()
    }

    fn reception(&self) -> Option<(Reception, Allows)> {
        Some((self.reception.clone()?, self.application.allows))
    }

    fn build<T: Transport + 'static>(self, io: CoreIo<T>) -> Result<impl Turn, EngineError> {
        let bytes = self.layout.segment_bytes;
        let failed = |source: wal::DeviceError| EngineError::Log {
            core: self.core,
            source: source.into(),
        };
        let (core, notices, lookup) = (self.core, self.notices.clone(), self.lookup.clone());
        let keys = self.keys.as_ref().map(FolderKeys::of_log).transpose()?;
        let reporter = self.reporter.clone();
        let (node, gateway) = (self.node, Arc::clone(&self.gateway));
        let backup = self.backup.clone();
        let device = match self.options.io {
            Io::Glommio => patiently(|| log::ring(&self.path, bytes, &io.wake), is_locked)
                .map(|device| ErasedDevice(Box::new(device.with_keys(keys)))),
            Io::Threads => patiently(|| log::threads(&self.path, bytes, &io.wake), is_locked)
                .map(|device| ErasedDevice(Box::new(device.with_keys(keys)))),
        };
        let (device, transport) = (
            device.map_err(failed)?,
            ErasedTransport(Box::new(io.transport)),
        );
        let (clock, groups) = (self.clock.clone(), self.layout.groups);
        let dir = self.path.parent().unwrap_or(&self.path).to_owned();
        let is_refusable =
            self.losses.accepted == Accepted::Nothing && last_start::was_copied_in_use(&dir);
        let revocations = self.report.as_ref().map(SecurityReport::revocations);
        let mut shard = Box::new(self.open(device, transport, &io.wake)?);
        failure_of(&shard).map_or(Ok(()), Err)?;
        if is_refusable && is_alone_with_several_groups(&shard, groups) {
            return Err(EngineError::CopiedInUse { dir });
        }
        if let Some(revocations) = revocations {
            shard
                .metrics()
                .set_revocation_pages(Box::new(move |number| revocations.page(number)));
        }
        Ok(Hosted {
            clock,
            shard,
            reporter,
            core,
            notices,
            node,
            lookup,
            gateway,
            backup,
        })
    }
}

impl Host {
    fn open(
        self,
        device: ErasedDevice,
        transport: ErasedTransport,
        wake: &Wake,
    ) -> Result<CoreShard, EngineError> {
        let Layout { cores, groups, .. } = self.layout;
        let groups_on_core =
            usize::try_from(groups.div_ceil(u64::from(cores))).unwrap_or(usize::MAX);
        let timing = &self.options;
        let setup = Setup {
            node: self.node,
            core: self.core,
            cores,
            nodes: self
                .layout
                .nodes
                .iter()
                .map(|node| NodeId(node.id))
                .collect(),
            founders: self.founding.nodes.len(),
            groups,
            election_timeout: timing.election_timeout_ms * 1_000_000,
            heartbeat_interval: timing.election_timeout_ms * 1_000_000 / 8,
            stopwatch: timing.stopwatch,
            window_bytes: Setup::window_share(groups_on_core),
            is_rejoining: self.losses.is_disk_lost || self.lacks_restored_state,
            retention: monitor::retention(timing),
            seed: random_seed(),
        };
        let (most, scrub) = (timing.log_bytes_max.0, timing.scrub_bytes_per_second.0);
        let options = log::options(&self.layout, self.node, self.core, most, scrub);
        let core = self.core;
        let (make, limits) = (self.machine, self.layout.limits);
        let machine = move |group| make(group, limits);
        let path = self.path.join(ARCHIVE);
        let keys = self.keys.as_ref().map(FolderKeys::of_files);
        let archive =
            FolderArchive::open_with_keys(&path, self.archive_thread, Some(wake.function()), keys);
        let unopened = |error| EngineError::Open {
            core,
            source: OpenError::Archive(error),
        };
        let archive = archive
            .map_err(unopened)?
            .among(archives(&self.path, self.layout.cores));
        let recovery = self.notices.recovery(core);
        let nodes = self.layout.nodes.iter();
        let addresses: Vec<SocketAddr> = nodes.map(|node| node.address).collect();
        // A node with overridden addresses may be a copy that runs beside its original. Only the log can rule that out.
        // A copy must not direct its clients to the original cluster, so the node announces no addresses during
        // recovery.
        let may_be_copy = !self.addresses.is_empty();
        let mut accepting = setup.accepting(self.losses.accepted, self.node_founding.clone());
        accepting.acceptance_end = self.losses.acceptance_end;
        let opened = Shard::open_answering(
            accepting,
            device,
            Box::new(archive),
            options,
            transport,
            &machine,
            Meanwhile {
                clock: &SystemClock,
                addresses: if may_be_copy { &[] } else { &addresses },
            },
        );
        let (mut shard, opening) = opened.map_err(|source| EngineError::Open { core, source })?;
        recovery.ends(opening.records, opening.bytes);
        shard.set_addresses(addresses);
        shard.make_machines_with(machine, self.splits.clone());
        if self.path.with_file_name(POOL_FILE).exists() {
            shard.await_announcements(SystemClock.now());
        }
        shard.set_aside_with(setting_aside(self.path.clone(), self.notices.clone()));
        let listen = self.addresses.listen(&self.layout, self.node).ok();
        // The peers look for a moved node at the address that `--nodes` gives it.
        let with_addresses = self.addresses.applied_to(&self.layout);
        if with_addresses.address_of(self.node, 0) != listen
            && let Some(address) = with_addresses.address_of(self.node, core)
        {
            let mut endpoints = self.addresses.endpoints();
            let is_named =
                endpoints.any(|(node, endpoint)| node == self.node && endpoint.fixed().is_none());
            shard.listens_apart_from(address, !is_named);
        }
        // Report incidents at once, because they may have to keep the gateway from accepting clients.
        // The gateway opens when all cores have started, possibly before this core's event loop first
        // runs.
        shard.take_incidents(|incident| report(incident, &self.notices, &self.gateway));
        shard.set_encryption(self.encryption.of_core(core));
        let store = self
            .options
            .history
            .as_ref()
            .and_then(|archived_log| archived_log.cold.as_ref());
        let store = store.map(|store| cold::store::remote::effective_address(&store.address));
        shard.set_placement(&self.location, store.as_deref());
        shard.share_time(self.newest_time);

        let origin = self.origin.map(Origin::line).unwrap_or_default();
        shard.set_founding(origin + &self.founding.to_toml());
        let first = shard.replicas().first();
        let is_as_founded = self.founding.nodes == self.layout.nodes
            && !self.losses.is_disk_lost
            && first.is_some_and(|first| {
                first.raft.membership().target().is_none() && !first.is_vacant()
            });
        for (node, endpoint) in self.addresses.endpoints() {
            if core == 0 && is_as_founded && self.layout.address_of(node, 0).is_none() {
                let text = super::plan::not_in_layout(node);
                self.notices.say(Severity::Warning, "peers", 0, text);
            }
            shard.pin_address(node, &endpoint.to_string());
        }
        if let Some(archived_log) = &self.options.history {
            let opened = shard.open_history(archived_log.of_core(self.layout.cluster));
            opened.map_err(unopened)?;
        }
        if let Some(offload_thread) = self.offload_thread {
            shard.set_store_client(offload_thread.store_client(wake));
            shard.limit_old_history(self.old_bytes_max);
        }
        let (metrics, report) = (shard.metrics(), self.report.as_ref());
        if let Some(region) = report.and_then(SecurityReport::region).cloned() {
            metrics.set_status_annex(Box::new(move || {
                region
                    .bank()
                    .map(|bank| bank.to_reply())
                    .unwrap_or_default()
            }));
        }
        if let Some(names) = report.and_then(SecurityReport::application_names) {
            metrics.set_application(serde_json::json!(names));
        }
        if let Some(ledger) = self.application.ledger {
            metrics.find_events_with(ledger.find_events);
        }
        if core == 0 {
            metrics.set_other_histograms(Box::new(move || self.gateway.histograms()));
        }
        if let Some(reporter) = self.reporter.filter(|_| core == 0) {
            metrics.set_status_extension(Box::new(move || reporter.beside()));
        } else if let Some(report) = self.report.filter(SecurityReport::has_news) {
            metrics.set_status_extension(Box::new(move || report.to_json()));
        }
        Ok(shard)
    }
}

/// Returns the archives of all cores of the node to which this core's folder belongs.
fn archives(own: &Path, cores: u16) -> Vec<PathBuf> {
    let dir = own.parent().unwrap_or(own);
    (0..cores)
        .map(|core| crate::storage::folder::core_dir(dir, core).join(ARCHIVE))
        .collect()
}
