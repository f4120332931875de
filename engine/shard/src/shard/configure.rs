//! The methods with which the driver configures a shard, before the first turn of its event loop or
//! between two turns.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use foundation::token_bucket::TokenBucket;
use machine::ids::{GroupId, NodeId, Time};
use machine::state_machine::StateMachine;
use net::transport::Transport;
use wal::Device;
use wal::archive::ArchiveError;

use crate::group::sealed_segments::History;
use crate::log_archive::offload::StoreClient;
use crate::metrics::Metrics;
use crate::peers::encryption::Encryption;
use crate::peers::placement::SITE_BYTES_MAX;
use crate::setup::RetentionOptions;
use crate::shard::Shard;
use crate::shard::copies::vacating;
use crate::shard::disk_loss::comparison::SetAside;
use crate::shard::splits::NodeSplits;

impl<D: Device, T> Shard<D, T> {
    /// Returns the core's measurements, to which components outside the core can add their own.
    pub const fn metrics(&mut self) -> &mut Metrics {
        &mut self.shared.metrics
    }

    /// Sets the address of core 0 of each node, in the order of the layout, for clients that know
    /// only one node.
    pub fn set_addresses(&mut self, addresses: Vec<SocketAddr>) {
        for (node, address) in self.shared.setup.nodes.iter().zip(&addresses) {
            (self.shared.cluster.directory).set(*node, &address.to_string(), false);
        }
        self.shared.cluster.addresses = addresses;
    }

    /// Makes the shard keep truncated entries in sealed segments, and opens the existing segments.
    /// Call it before the first turn.
    ///
    /// # Errors
    /// If the segments cannot be listed, or one cannot be opened for lack of a resource such as
    /// file descriptors. The shard must not run then, because it would overwrite segments that it
    /// does not know.
    pub fn open_history(&mut self, options: History) -> Result<(), ArchiveError> {
        let (archive, faults) = (&mut *self.io.archive, &mut self.shared.metrics.faults);
        self.background
            .archived_log
            .keep(options, archive, &mut self.shared.groups, faults)?;
        let shortage = faults.iter().find_map(|fault| fault.why.shortage());
        shortage.map_or(Ok(()), |lack| Err(ArchiveError::Io(lack.errno())))
    }

    /// Sets the client of the object store to which this node uploads the sealed segments of the
    /// groups that it leads.
    pub fn set_store_client(&mut self, store_client: Box<dyn StoreClient>) {
        self.io.has_store = true;
        self.background.archived_log.set_store_client(store_client);
    }
}

impl<D: Device, T: Transport> Shard<D, T> {
    /// Changes the retention options and the transfer rates of a running shard. Snapshots cannot be
    /// turned on or off this way, because chapters and the archived log depend on them.
    pub fn set_retention(&mut self, mut retention: RetentionOptions, now: Time) {
        let before = self.shared.setup.retention.snapshot_bytes;
        if before == 0 || retention.snapshot_bytes == 0 {
            retention.snapshot_bytes = before;
        }
        self.shared.turn.write_queue.snapshot_bytes = retention.snapshot_bytes;
        self.shared.cluster.peer_fetch.bucket =
            TokenBucket::of_bytes(retention.fetch_bytes_per_second, now.0);
        self.background.snapshots.serves.bucket =
            TokenBucket::of_bytes(retention.serve_bytes_per_second, now.0);
        self.shared.setup.retention = retention;
        self.shared.turn.look_at_log = true;
    }

    /// Limits the bytes of old history (past transfers that are not kept in memory) that stay on this node's disk once
    /// the object store has them. Each of the node's groups gets an equal share.
    pub fn limit_old_history(&mut self, bytes: Option<u64>) {
        self.background.snapshots.old.disk_bytes_max = bytes;
    }

    /// Tells a core that the cluster's layout gives it the address `address`, although the core listens elsewhere. Call
    /// it before the first turn.
    ///
    /// If the data folder is a copy and `is_fixed` is true, the core dials no peer until it has
    /// verified that the address leads back to itself. An address that was resolved from a host
    /// name may be out of date, so it does not count as fixed.
    pub fn listens_apart_from(&mut self, address: SocketAddr, is_fixed: bool) {
        let (admission, positions) = (&mut self.disk_loss.admission, &self.disk_loss.positions);
        let (shared, transport) = (&mut self.shared, &mut self.io.transport);
        admission.check_own_address(shared, positions, transport, address, is_fixed);
    }

    /// Sets the callback that saves a copy of everything that is discarded when an operator accepts a
    /// loss of data. Without a callback, no copy is saved.
    pub fn set_aside_with(&mut self, set_aside: SetAside) {
        self.disk_loss.comparisons.set_aside = Some(set_aside);
    }

    /// Sets the function that creates an empty state machine, which a replica needs when its group
    /// moves to other nodes or is new. Pass a clone of the same `splits` to all cores of a node.
    pub fn make_machines_with(
        &mut self,
        make: impl FnMut(GroupId) -> Box<dyn StateMachine> + 'static,
        splits: NodeSplits,
    ) {
        self.background.snapshots.old.group_count = splits.group_count.clone();
        self.members.removals = splits.removals.join();
        self.splits.join(splits, &mut self.shared);
        self.copies.make_machine = Some(Box::new(make));
    }

    /// Marks the empty replicas as vacant (not members), in a cluster where only some nodes store each group. Call it
    /// before the first turn.
    ///
    /// Otherwise a founding node with a new disk would act as a voter of every group's initial configuration. In the
    /// groups that the node has left, no leader would correct that.
    pub fn await_announcements(&mut self, now: Time) {
        vacating::vacate_empty(&mut self.shared.context(&mut self.io), now);
    }

    /// Sets the layout with which the cluster was founded, so that it can be passed on to joining nodes.
    pub fn set_founding(&mut self, layout: String) {
        self.members.founding = layout;
    }

    /// Sets the host and port of a node's core 0, overriding the layout and the groups'
    /// configurations.
    pub fn pin_address(&mut self, node: NodeId, address: &str) {
        self.shared.cluster.directory.set(node, address, true);
        self.shared.cluster.list_addresses(&self.shared.setup);
    }

    /// Records that a node's host name was resolved, and that its core 0 is at `address`.
    pub fn name_found(&mut self, node: NodeId, address: SocketAddr) {
        let directory = &mut self.shared.cluster.directory;
        if directory.found(node, address)
            && let Some(address) = directory.address(node, self.shared.setup.core)
        {
            self.io.transport.moved(node.0, address);
            self.shared.cluster.list_addresses(&self.shared.setup);
        }
    }

    /// Makes the shard write entries of an old format level, so that a test can check how the group raises its level at
    /// the next start. Call it before the first turn.
    #[cfg(feature = "testing")]
    pub fn imitate_level(&mut self, level: u8) {
        self.disk_loss.founders.first_level = level;
        for replica in &mut self.shared.groups.replicas {
            replica.writes = level;
        }
    }

    /// Sets this node's site and the address of its object store. Call it before the first turn.
    pub fn set_placement(&mut self, site: &str, store: Option<&str>) {
        let own = &mut self.shared.cluster.placements.own;
        own.site = site[..site.floor_char_boundary(SITE_BYTES_MAX)].to_owned();
        own.store = store.map(str::to_owned);
    }

    /// Sets the variable through which the cores of a node share the latest timestamp of any group.
    /// Pass the same `newest` to all of them.
    pub fn share_time(&mut self, newest: Arc<AtomicU64>) {
        self.shared.cluster.time.newest = newest;
    }

    /// Sets the way in which this node encrypts. Call it before the first turn.
    pub fn set_encryption(&mut self, encryption: Encryption) {
        self.shared.cluster.encryption.own = encryption;
    }
}
