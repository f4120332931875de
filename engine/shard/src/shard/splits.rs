//! Adds the replicas of groups that were split off others.
//!
//! ```text
//! the parent's replica on this node offers its files --> a full member, which loads them
//! that replica skips the split by a snapshot         --> a replica that lacks its entries, but may vote
//! peers report the group, and no offer comes         --> a replica that has lost its votes, and is repaired
//! ```
//!
//! Peers report a new group only after it has committed an entry. A replica that is created from such a
//! report cannot vote, so an earlier report could prevent the group's first election. The exception is
//! a group in which an operator has accepted a loss of data.
//!
//! A node also tells its peers from which groups its new groups were split, and which of them it leads. If a parent
//! group has lost a split's log entry, it thus learns of the loss, and refuses writes until it has repeated the split.
//! A core sends this report before it takes part in accepting a loss, and before it answers a request for its clock. A
//! restarted leader cannot write until it has the clock readings of a majority, so the report arrives before the
//! parent's first write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use machine::ids::{GroupId, NodeId, Time};
use machine::ownership::SPLITS_MAX;
use machine::state_machine::StateMachine;
use net::fetch::FetchHead;
use net::frame::Kind;
use net::transport::{ConnectionId, Outgoing, Transport};
use raft::effects::Role;
use raft::membership::Membership;
use rustc_hash::FxHashMap;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::clock::Clock;
use crate::context::{Context, Interfaces};
use crate::group::Groups;
use crate::group::manifest::{Manifest, manifest_name};
use crate::group::replica::Replica;
use crate::group::splitting::{Child, FIRST_ENTRY};
use crate::peers::cluster::Cluster;
use crate::peers::cluster_time::AgreedClock;
use crate::peers::request_kinds::GROUPS;
use crate::setup::Setup;

use crate::shard::copies::MakeMachine;
use crate::shard::membership::removals::NodeRemovals;
use crate::shard::shared_state::SharedState;
use crate::snapshot::{Snapshots, restoring};
use crate::turn::decide;

/// The time for which a core waits for the parent group's local replica to offer its files. The wait begins when peers
/// report that the new group is running.
const OFFER_TIMEOUT_NS: u64 = 2_000_000_000;

/// Builds the replica of a new group from the founding configuration, an empty state machine and the inherited files.
type Build = fn(
    &Setup,
    &Membership,
    GroupId,
    Box<dyn StateMachine>,
    Option<Manifest>,
    usize,
    Time,
) -> Replica;

/// A core's report to its peers about the groups and splits that it knows.
#[derive(Clone, PartialEq, Eq)]
struct Report {
    groups: u64,
    /// The number of groups that have committed an entry.
    running: u64,
    /// The parent and the number of each split-off group that the core leads.
    led: Vec<[U64; 2]>,
    /// For each of the core's groups, the newest child group whose state exists on this node.
    held: Vec<Held>,
}

/// A split-off group in a report. A node of format level 6 would read these fields as two (parent, child) pairs.
///
/// It ignores both pairs, because in neither pair is the second number greater than the first.
#[derive(Clone, PartialEq, Eq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Held {
    child: U64,
    parent: U64,
    split_at: U64,
    reserved: U64,
}

/// The knowledge about splits and removed nodes that the cores of a node share. Clones share their content.
#[derive(Clone, Debug, Default)]
pub struct NodeSplits {
    /// The new groups whose split entries this node skipped by installing a snapshot. Each core removes
    /// the groups that it runs.
    skipped: Arc<Mutex<BTreeSet<u64>>>,
    /// For each parent group, its newest child that has had a leader. The two may run on different cores.
    led: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// For each parent group, its newest child whose state this node has.
    held: Arc<Mutex<BTreeMap<u64, Child>>>,
    /// The number of cores that have loaded their replicas and have added those replicas to `held`.
    cores_loaded: Arc<AtomicU16>,
    pub(super) group_count: Arc<AtomicU64>,
    pub(super) removals: NodeRemovals,
}

/// One shard's knowledge of the groups that were added to the cluster.
pub(crate) struct Splits {
    build: Build,
    node: NodeSplits,
    /// This core's groups that were added to [`NodeSplits::held`].
    noted: BTreeSet<u64>,
    /// For each parent group, its newest child whose state this node or a peer has reported.
    held: BTreeMap<u64, Child>,
    /// The groups that were added without files since the start, and have received nothing yet.
    empty: BTreeSet<u64>,
    /// One more than the highest group in which the operator has accepted a loss.
    pub(crate) accepted: u64,
    /// The number of groups that are known to have committed an entry, with the time at which that number last rose.
    running: (u64, Time),
    /// The newest report, unless there is nothing to report.
    report: Option<Report>,
    /// The report that was last sent on each connection to a peer.
    sent: FxHashMap<ConnectionId, Report>,
    /// The number of groups that the peer on each connection has reported.
    received: FxHashMap<ConnectionId, u64>,
    /// The peers' requests for the clock that have not been answered yet.
    clock_requests: BTreeMap<ConnectionId, FetchHead>,
}

impl Splits {
    pub(crate) fn new(build: Build) -> Self {
        Self {
            build,
            node: NodeSplits::default(),
            noted: BTreeSet::new(),
            held: BTreeMap::new(),
            empty: BTreeSet::new(),
            accepted: 0,
            running: (0, Time(0)),
            report: None,
            sent: FxHashMap::default(),
            received: FxHashMap::default(),
            clock_requests: BTreeMap::new(),
        }
    }

    /// Begins to share this core's knowledge with the other cores of its node.
    pub(super) fn join(&mut self, node: NodeSplits, shared: &mut SharedState) {
        self.node = node;
        self.note_own_children(&shared.groups, shared.cluster.founding_groups);
        self.node.cores_loaded.fetch_add(1, Ordering::Release);
        shared.turn.awaits_other_cores = true;
    }

    /// Ends the wait for the node's other cores if all have loaded their replicas.
    pub(super) fn hear_other_cores(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        wall: u64,
    ) {
        if shared.turn.awaits_other_cores
            && self.node.cores_loaded.load(Ordering::Acquire) >= shared.setup.cores
        {
            (
                shared.turn.awaits_other_cores,
                shared.turn.activity.has_news,
            ) = (false, true);
            self.answer_clock_requests(shared, transport, wall);
            self.tell_parents(&mut shared.groups);
        }
    }

    /// Handles a peer's request for this node's clock. The reply is held back until the peer has
    /// been sent this core's complete report on splits.
    pub(super) fn reply_with_clock(
        &mut self,
        shared: &SharedState,
        transport: &mut dyn Transport,
        connection: ConnectionId,
        head: FetchHead,
        clock: &AgreedClock<'_, impl Clock>,
    ) {
        self.clock_requests.insert(connection, head);
        if !shared.turn.awaits_other_cores {
            self.answer_clock_requests(shared, transport, clock.own_wall());
        }
    }

    fn answer_clock_requests(
        &mut self,
        shared: &SharedState,
        transport: &mut dyn Transport,
        wall: u64,
    ) {
        self.report(&shared.setup, &shared.groups, &shared.cluster, transport);
        for (connection, head) in std::mem::take(&mut self.clock_requests) {
            (shared.cluster).reply_with_clock(transport, connection, &head, wall);
        }
    }

    /// Returns whether this core's current report on splits has been sent to the peer on this connection.
    pub(super) fn has_reported_to(&self, connection: ConnectionId) -> bool {
        self.sent.get(&connection) == self.report.as_ref()
    }

    /// Adds the replicas that are due, and reports them to the peers. Returns whether it has added any.
    pub(super) fn tend<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        snapshots: &mut Snapshots,
        make: &mut MakeMachine,
        now: Time,
    ) -> bool {
        let before = context.groups.replicas.len();
        let mut unvoted = self.take_skipped(context, snapshots);
        for group in context.io.archive.heirs_now() {
            let is_new = context.groups.slot_of(group).is_none();
            // After an error, the next heartbeat finds the parent group's offer of files again.
            if context.io.archive.inherit_now(group, is_new).is_err() {
                break;
            }
            unvoted.extend((!is_new).then_some(group));
            let name = manifest_name(group, FIRST_ENTRY.index);
            if is_new && let Ok(manifest) = restoring::read_manifest(&mut *context.io.archive, name)
            {
                while next_group(context) < group {
                    add(self, context, snapshots, make, None, now);
                }
                add(self, context, snapshots, make, Some(manifest), now);
            }
        }
        let is_overdue = now.since(self.running.1) >= OFFER_TIMEOUT_NS;
        let end = unvoted
            .last()
            .map_or(0, |last| last + 1)
            .max(u64::from(is_overdue) * self.running.0);
        while next_group(context) < end {
            add(self, context, snapshots, make, None, now);
        }
        self.empty.retain(|group| {
            let slot = context.groups.slot_of(*group).expect("it was added");
            let replica = &mut context.groups[slot];
            let is_empty = replica.raft.last_known_id().index.0 == 0
                && replica.base.is_none()
                && !replica.is_outside();
            if is_empty && unvoted.contains(group) {
                replica.raft.accept_loss(FIRST_ENTRY.term, FIRST_ENTRY, now);
                decide::carry(replica, slot, context.turn, now);
            }
            is_empty
        });
        self.note_own_children(context.groups, context.cluster.founding_groups);
        self.report(
            context.setup,
            context.groups,
            context.cluster,
            &mut context.io.transport,
        );
        self.tell_parents(context.groups);
        context.groups.replicas.len() > before
    }

    /// Tells the node's other cores of the split-off groups whose state this core has.
    fn note_own_children(&mut self, groups: &Groups, founding_groups: u64) {
        let replicas = groups.replicas.iter().rev();
        for replica in replicas.take_while(|one| one.group.0 >= founding_groups) {
            if !self.noted.contains(&replica.group.0)
                && let Some((parent, child)) = replica.origin()
            {
                self.noted.insert(child.group);
                keep_newest(&mut lock(&self.node.held), parent, child);
            }
        }
    }

    fn tell_parents(&self, groups: &mut Groups) {
        for (parent, child) in &*lock(&self.node.led) {
            if let Some(slot) = groups.slot_of(*parent) {
                groups[slot].newest_child = Some(*child);
            }
        }
        for (parent, child) in &self.held {
            if let Some(slot) = groups.slot_of(*parent) {
                groups[slot].held_child = Some(*child);
            }
        }
    }

    /// Lets the groups that are being split pass their states to the new groups. Returns this core's
    /// new groups whose split entries some core has skipped by installing a snapshot.
    fn take_skipped<I: Interfaces>(
        &self,
        context: &mut Context<'_, I>,
        snapshots: &mut Snapshots,
    ) -> BTreeSet<u64> {
        let mut found = Vec::new();
        for (slot, replica) in (0..).zip(&mut context.groups.replicas) {
            snapshots.maintenance.serve_heir(slot, replica);
            found.extend(replica.take_skipped_heirs());
        }
        let mut skipped = lock(&self.node.skipped);
        skipped.extend(found);
        skipped
            .extract_if(.., |group| {
                net::placement::core_of(*group, context.setup.cores) == context.setup.core
            })
            .collect()
    }

    fn report(
        &mut self,
        setup: &Setup,
        own: &Groups,
        cluster: &Cluster,
        transport: &mut dyn Transport,
    ) {
        let mut held = Vec::new();
        for (parent, child) in &*lock(&self.node.held) {
            if setup.node_core().runs(*parent) {
                keep_newest(&mut self.held, *parent, *child);
                held.push(Held {
                    child: child.group.into(),
                    parent: (*parent).into(),
                    split_at: child.split_at.into(),
                    reserved: U64::ZERO,
                });
            }
        }
        let founding = cluster.founding_groups;
        let replicas = own.replicas.iter().rev();
        let later = replicas.take_while(|one| one.group.0 >= founding);
        let groups = (later.clone().next()).map_or(founding, |last| last.group.0 + 1);
        if groups == founding && held.is_empty() {
            return;
        }
        let mut running =
            later.filter(|one| one.raft.commit() > FIRST_ENTRY.index || one.is_outside());
        let led = running
            .clone()
            .filter(|one| one.raft.role() == Role::Leader);
        let led = led.filter_map(|one| {
            Some([
                one.machine.hooks().placement.ownership()?.parent()?,
                one.group.0,
            ])
        });
        let report = Report {
            groups,
            running: (running.next().map_or(0, |one| one.group.0 + 1)).max(self.accepted),
            led: led.map(|pair| pair.map(U64::new)).collect(),
            held,
        };
        self.note_led(&report.led, groups);
        for connection in cluster.peers.iter().filter_map(|peer| peer.connection) {
            if self.sent.get(&connection) != Some(&report)
                && transport.send(connection, report.frame()).is_ok()
            {
                self.sent.insert(connection, report.clone());
            }
        }
        self.report = Some(report);
    }

    /// Records which split-off groups have a leader. Each pair has a parent and a child, and the
    /// cluster has the given number of groups.
    fn note_led(&self, pairs: &[[U64; 2]], groups: u64) {
        let mut children = lock(&self.node.led);
        for [parent, child] in pairs.iter().map(|pair| pair.map(U64::get)) {
            if parent < child && child < groups {
                let newest = children.entry(parent).or_default();
                *newest = child.max(*newest);
            }
        }
    }

    /// Handles a peer's report of how many groups it has. Replication restarts for the groups that the peer has added,
    /// because the peer has dropped all earlier messages for them.
    pub(super) fn receive(
        &mut self,
        shared: &mut SharedState,
        node: NodeId,
        connection: ConnectionId,
        head: &FetchHead,
        body: &[u8],
        now: Time,
    ) {
        let founding = shared.cluster.founding_groups;
        let count = usize::try_from(head.offset).unwrap_or(usize::MAX);
        let (led, held) = <[Held]>::ref_from_suffix_with_elems(body, count).unwrap_or_default();
        let led = <[[U64; 2]]>::ref_from_bytes(led).unwrap_or_default();
        self.note_led(led, founding + SPLITS_MAX);
        for one in held {
            let (parent, group, split_at) = (one.parent.get(), one.child.get(), one.split_at.get());
            if parent < group && group < founding + SPLITS_MAX {
                keep_newest(&mut self.held, parent, Child { split_at, group });
            }
        }
        self.tell_parents(&mut shared.groups);
        if head.number > self.running.0 && head.number <= founding + SPLITS_MAX {
            self.running = (head.number, now);
        }
        let added = self
            .received
            .insert(connection, head.group)
            .unwrap_or(founding)..head.group;
        for (slot, replica) in (0..).zip(&mut shared.groups.replicas) {
            if added.contains(&replica.group.0) {
                replica.raft.peer_reset(node, now);
                decide::carry(replica, slot, &mut shared.turn, now);
            }
        }
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.sent.remove(&connection);
        self.received.remove(&connection);
        self.clock_requests.remove(&connection);
    }
}

impl Report {
    fn frame(&self) -> Outgoing {
        let head = FetchHead {
            id: 0,
            group: self.groups,
            number: self.running,
            offset: self.held.len() as u64,
            bytes: 0,
            kind: GROUPS,
        };
        let body = [self.led.as_bytes(), self.held.as_bytes()].concat();
        Outgoing {
            bulk_crc: crc32fast::hash(&body),
            bulk: vec![Bytes::from(body)],
            ..Outgoing::bare(Kind::FETCH, &head.encode())
        }
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn keep_newest(children: &mut BTreeMap<u64, Child>, parent: u64, child: Child) {
    let newest = children.entry(parent).or_insert(child);
    *newest = child.max(*newest);
}

/// Returns the lowest-numbered group that belongs on this core and that the core does not have yet.
fn next_group<I: Interfaces>(context: &Context<'_, I>) -> u64 {
    context.groups.replicas.len() as u64 * u64::from(context.setup.cores)
        + u64::from(context.setup.core)
}

/// Adds the replica of the next group, with the inherited files of this manifest if there is one.
fn add<I: Interfaces>(
    splits: &mut Splits,
    context: &mut Context<'_, I>,
    snapshots: &mut Snapshots,
    make: &mut MakeMachine,
    manifest: Option<Manifest>,
    now: Time,
) {
    let (group, slot) = (
        GroupId(next_group(context)),
        context.groups.replicas.len() as u32,
    );
    let mut machine = make(group);
    machine
        .hooks_mut()
        .assign_group(group.0, context.cluster.founding_groups);
    splits.empty.extend(manifest.is_none().then_some(group.0));
    let mut replica = (splits.build)(
        context.setup,
        &context.cluster.founding,
        group,
        machine,
        manifest,
        context.io.wal.again_room(),
        now,
    );
    snapshots
        .fetches
        .complete_state(slot, &mut replica, context.setup, now);
    context.io.wal.reserve_marks(slot as usize + 1);
    context.turn.timers.add_slot();
    context.turn.pulses.add_slot();
    replica.raft.tick(now, context.cluster.liveness_of(group));
    // The preferred leader campaigns at once, because payments are waiting for this new group, and there is no earlier
    // leader to disrupt.
    if replica
        .preferred_leaders(context.setup)
        .find(|node| replica.raft.membership().is_voter(*node))
        == Some(context.setup.node)
    {
        replica.raft.campaign(now);
    }
    decide::carry(&mut replica, slot, context.turn, now);
    context.groups.replicas.push(replica);
    context.groups.slots.insert(group, slot);
}
