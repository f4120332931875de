//! Opens a shard by reading its log and restoring every group before the event loop starts.

mod adoption;
mod answering;
mod groups;
mod later_groups;

use machine::ids::{GroupId, Time};
use machine::state_machine::StateMachine;
use net::transport::Transport;
use raft::config::{ConfigError, Damage};
use raft::liveness::Liveness;
use raft::membership::MembershipError;
use thiserror::Error;
use wal::archive::{Archive, ArchiveError};
use wal::{Device, Opening, Options, ReadError, WalError};

use self::answering::Answering;
pub use self::answering::Meanwhile;
use self::groups::{Recovered, recover};
use crate::group::Groups;
use crate::group::fault::Fault;
use crate::io::Io;
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::backfill::Backfill;
use crate::log_archive::offload::Offloading;
use crate::log_archive::reader::Reads;
use crate::log_archive::sealing::Sealing;
use crate::log_space::LogSpace;
use crate::log_space::repairing::Repairs;
use crate::metrics::Metrics;
use crate::metrics::notice::{Notice, Notices};
use crate::metrics::stopwatch::Stopwatch;
use crate::peers::Peers;
use crate::peers::balance::Balance;
use crate::peers::cluster::Cluster;
use crate::peers::cluster_time::ClusterTime;
use crate::peers::directory::Directory;
use crate::peers::encryption::Encryptions;
use crate::peers::peer_fetch::PeerFetch;
use crate::recovery::recover::RecoverError;
use crate::setup::{Accepted, Accepting};
use crate::shard::Shard;
use crate::shard::background::Background;
use crate::shard::clients::Clients;
use crate::shard::copies::Copies;
use crate::shard::digest_exchange::DigestExchange;
use crate::shard::disk_loss::DiskLoss;
use crate::shard::disk_loss::peer_positions::{FoundLog, PeerPositions};
use crate::shard::leaving::Shutdown;
use crate::shard::membership::Members;
use crate::shard::replication::Replication;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::Sites;
use crate::shard::splits::Splits;
use crate::snapshot::Snapshots;
use crate::snapshot::chapter_scrub::ChapterScrub;
use crate::snapshot::fetch::Fetches;
use crate::snapshot::maintenance::Maintenance;
use crate::snapshot::old_history::OldHistories;
use crate::snapshot::serve::Serves;
use crate::snapshot::state_upload::StateUploads;
use crate::turn::persist::WriteQueue;
use crate::turn::reply::Replies;
use crate::turn::{Turn, decide};

/// The reason why a shard could not be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The state machine of a group cannot continue. The fields are the group and the reason.
    #[error("the state machine of group {0} has failed: {1}")]
    Machine(u64, String),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] WalError),
    /// The log can be read, but does not match this node's layout.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The nodes of the layout do not form a valid membership.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The settings contradict each other.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A group's snapshot has an unsupported format version, and the log entries that it replaces
    /// were truncated.
    #[error("{0}; start the version that wrote it, or a newer one")]
    Version(Fault),
    /// A file cannot be opened because the process lacks a resource
    /// ([`crate::group::fault::FaultKind::shortage`]), or its content has changed since it was read
    /// a moment ago.
    #[error(transparent)]
    Changed(Fault),
    /// Entries that were read a moment ago cannot be read again.
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    /// The folder of snapshots and chapters cannot be read.
    #[error("the folder of snapshots and chapters cannot be read")]
    Archive(#[from] ArchiveError),
}

/// The storage from which a shard is opened.
struct Disk<D> {
    device: D,
    archive: Box<dyn Archive>,
    options: Options,
}

impl<D: Device, T: Transport> Shard<D, T> {
    /// Opens a shard, which is then ready to run its event loop. Loads each group's newest valid
    /// snapshot into its state machine, and replays the log after it.
    ///
    /// Damage does not prevent opening, and the returned `Opening` lists the damage. The affected replicas recover from
    /// their peers. Until then they count in no commit quorum, and vote only if they have kept their votes and know
    /// where their logs ended.
    ///
    /// `machine` creates the empty state machine of a group. `setup` may allow groups that have
    /// lost data to continue from the most up-to-date log that is left
    /// ([`crate::setup::Setup::accepting`]).
    ///
    /// # Errors
    /// If the log, the archive or the settings cannot be used. A problem of a single group is an
    /// error only if the process lacks a resource or a snapshot has an unsupported version.
    /// Otherwise the group counts as damaged, see [`Shard::faults`].
    pub fn open(
        setup: impl Into<Accepting>,
        device: D,
        archive: Box<dyn Archive>,
        options: Options,
        transport: T,
        machine: impl FnMut(GroupId) -> Box<dyn StateMachine>,
        now: Time,
    ) -> Result<(Self, Opening), OpenError> {
        let disk = Disk {
            device,
            archive,
            options,
        };
        Self::open_with(setup.into(), disk, transport, machine, now, None)
    }

    /// Opens a shard like [`Shard::open`], and answers status requests while it does so.
    ///
    /// # Errors
    /// The same as for [`Shard::open`].
    pub fn open_answering(
        setup: impl Into<Accepting>,
        device: D,
        archive: Box<dyn Archive>,
        options: Options,
        transport: T,
        machine: impl FnMut(GroupId) -> Box<dyn StateMachine>,
        meanwhile: Meanwhile<'_>,
    ) -> Result<(Self, Opening), OpenError> {
        let disk = Disk {
            device,
            archive,
            options,
        };
        let now = meanwhile.clock.now();
        Self::open_with(setup.into(), disk, transport, machine, now, Some(meanwhile))
    }

    fn open_with(
        setup: Accepting,
        disk: Disk<D>,
        mut transport: T,
        mut machine: impl FnMut(GroupId) -> Box<dyn StateMachine>,
        now: Time,
        meanwhile: Option<Meanwhile<'_>>,
    ) -> Result<(Self, Opening), OpenError> {
        let (device, mut archive, options) = (disk.device, disk.archive, disk.options);
        let scrub_rate = options.scrub_bytes_per_second;
        let mut answering = Answering::new(&mut transport, &setup.setup, meanwhile);
        let has_read = &mut |bytes| answering.has_read(bytes);
        let Recovered {
            mut wal,
            opening,
            found_upto,
            gap_repairs,
            replicas,
            slots,
            faults,
        } = recover(
            &setup,
            device,
            &mut *archive,
            options,
            &mut machine,
            now,
            has_read,
        )?;
        let events = answering.into_kept();
        let Accepting {
            mut setup,
            accepted,
            acceptance_end,
            node_founding,
        } = setup;
        let founding_groups = setup.groups;
        replicas
            .iter()
            .for_each(|replica| setup.include(replica.group));
        let retention = setup.retention;
        wal.reserve_marks(replicas.len());
        let peer_positions = PeerPositions::new(
            opening.trust,
            FoundLog::new(
                setup.node_core(),
                wal.birth(),
                found_upto,
                wal.was_settled(),
            ),
            &setup,
            wal.marked_peers(),
        );
        wal.forget_marks();
        let has_strays = replicas.iter().any(|one| !one.files.strays.is_empty());
        let others = setup.nodes.iter().copied();
        let others = others.filter(|node| *node != setup.node);
        let groups = replicas.len();
        let mut shard = Self {
            io: Io::new(wal, archive, transport),
            clients: Clients::default(),
            replication: Replication::default(),
            disk_loss: DiskLoss::new(peer_positions),
            digest_exchange: DigestExchange::default(),
            sites: Sites::default(),
            shutdown: Shutdown::default(),
            members: Members::new(&setup),
            copies: Copies::default(),
            splits: Splits::new(later_groups::replica),
            background: Background {
                snapshots: Snapshots {
                    maintenance: Maintenance::default(),
                    fetches: Fetches::default(),
                    serves: Serves::new(retention.serve_bytes_per_second, now),
                    state_uploads: StateUploads::default(),
                    chapter_scrub: ChapterScrub::new(scrub_rate, now),
                    state_scrub: Default::default(),
                    old: OldHistories::new(scrub_rate),
                    strays_until: has_strays.then(|| now.plus(limits::STRAYS_NS)),
                },
                archived_log: ArchivedLogs {
                    sealing: Sealing::default(),
                    offloading: Offloading::default(),
                    backfill: Backfill::new(setup.node),
                    reads: Reads::default(),
                },
                log_space: LogSpace {
                    seen_segments: 0,
                    corrupt: Vec::new(),
                    repairs: Repairs::default(),
                    gap_repairs,
                    purges: Default::default(),
                },
            },
            shared: SharedState {
                groups: Groups { replicas, slots },
                cluster: Cluster {
                    peers: Peers::new(others.clone()),
                    liveness: Liveness::default(),
                    directory: Directory::default(),
                    balance: Balance::default(),
                    peer_fetch: PeerFetch::new(retention.fetch_bytes_per_second, now),
                    encryption: Encryptions::default(),
                    placements: Default::default(),
                    addresses: Vec::new(),
                    groups_held: None,
                    copies: None,
                    founding: setup.membership()?,
                    founding_groups,
                    node_founding,
                    time: ClusterTime::new(others),
                },
                turn: Turn::new(
                    groups,
                    WriteQueue::new(retention.snapshot_bytes),
                    Replies::of_core(setup.core),
                    Notices::of_faults(&faults),
                    events,
                    now,
                ),
                metrics: Metrics::new(Stopwatch::new(setup.stopwatch), faults),
                setup,
            },
        };
        shard.disk_loss.comparisons.acceptance_end = acceptance_end;
        shard.prepare(&opening, &accepted, now);
        Ok((shard, opening))
    }

    /// Reports the damage that was found, and starts all replicas before the event loop runs. Each replica schedules
    /// its pending background work, reports its losses, and gives Raft its first tick.
    fn prepare(&mut self, opening: &Opening, accepted: &Accepted, now: Time) {
        let (shared, io, disk_loss) = (&mut self.shared, &mut self.io, &mut self.disk_loss);
        let snapshots = &mut self.background.snapshots;
        for damage in &opening.damage {
            shared.context(io).found_damage(*damage);
        }
        for (slot, replica) in (0..).zip(&mut shared.groups.replicas) {
            if shared.turn.write_queue.snapshot_bytes > 0 && replica.machine.due_chapter().is_some()
            {
                snapshots.maintenance.want_chapter(slot, replica);
            }
            (snapshots.fetches).complete_state(slot, replica, &shared.setup, now);
            if disk_loss.positions.doubts() && replica.raft.damage() != Damage::Votes {
                replica.raft.suspect_memory();
            }
            if accepted.covers(replica.group) && !replica.is_vacant() {
                disk_loss.comparisons.accept_loss(slot, now);
                self.splits.accepted = replica.group.0 + 1;
            }
            replica.mark(slot, &mut io.wal);
            (replica.led_since, replica.damaged_since) = (now, now);
            shared.metrics.condition.opened_at = now;
            let lost = replica.raft.damage();
            if lost != Damage::None && lost == replica.marked && !replica.is_vacant() {
                shared.turn.notices.tell(Notice::of_damage(replica));
            }
            replica.raft.tick(now, &shared.cluster.liveness);
            decide::carry(replica, slot, &mut shared.turn, now);
        }
        disk_loss.begin(shared, &mut io.as_dyn(), now);
        io.wal.settle_marks();
    }
}
