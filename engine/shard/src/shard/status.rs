//! Describes the state of a shard to operators, as a status document, a report of metrics, and a list
//! of current problems (troubles).

pub(super) mod condition;
pub mod document;
mod file_troubles;
pub(crate) mod inspect;
mod renamed;
mod report;
pub(super) mod report_queue;
mod safety_troubles;
mod stored;
mod troubles;
pub mod unfinished;

use net::transport::Transport;
use wal::{Device, Shortage, Stats};

use crate::group::Groups;
use crate::io::DynWal;
use crate::log_archive::ArchivedLogs;
use crate::metrics::Metrics;
use crate::peers::cluster::Cluster;
use crate::setup::Setup;
use crate::shard::Shard;
use crate::shard::disk_loss::DiskLoss;
use crate::shard::sites::Sites;
use crate::snapshot::Snapshots;
use crate::turn::Turn;

/// A read-only view of a shard, which does not depend on the types of its disk and its transport.
pub(crate) struct ShardView<'a> {
    setup: &'a Setup,
    groups: &'a Groups,
    cluster: &'a Cluster,
    turn: &'a Turn,
    metrics: &'a Metrics,
    snapshots: &'a Snapshots,
    archived_log: &'a ArchivedLogs,
    disk_loss: &'a DiskLoss,
    sites: &'a Sites,
    transport: &'a dyn Transport,
    wal: &'a dyn DynWal,
    log_stats: Stats,
    /// The size of the log and its maximum size, in bytes.
    log_bytes: (u64, u64),
    log_shortage: Option<Shortage>,
    is_cut_off: bool,
}

impl<'a> ShardView<'a> {
    pub(super) fn of<D: Device, T: Transport>(shard: &'a Shard<D, T>) -> Self {
        let (shared, io, background) = (&shard.shared, &shard.io, &shard.background);
        let log_limit = io.wal.segments().1 as u64 * io.wal.segment_bytes();
        Self {
            setup: &shared.setup,
            groups: &shared.groups,
            cluster: &shared.cluster,
            turn: &shared.turn,
            metrics: &shared.metrics,
            snapshots: &background.snapshots,
            archived_log: &background.archived_log,
            disk_loss: &shard.disk_loss,
            sites: &shard.sites,
            transport: &io.transport,
            wal: &io.wal,
            log_stats: io.wal.stats(),
            log_bytes: (shard.log_bytes(), log_limit),
            log_shortage: io.wal.shortage(),
            is_cut_off: background.archived_log.is_cut_off(io, &shared.setup),
        }
    }
}
