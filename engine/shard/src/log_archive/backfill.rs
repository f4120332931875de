//! Backfill, which fetches from peers the old entries that are missing from this node's archived
//! log and seals them.
//!
//! ```text
//! gap found -> entries requested from a peer, several at once -> entries sealed
//! ```
//!
//! A node that lost its disks receives only a snapshot and the log after it. Without backfill it
//! would not hold a copy of the older entries.
//!
//! - A peer sends only entries that it has applied, so they are committed and identical on all
//!   nodes.
//! - An entry is skipped once every other node of the cluster has replied that it lacks the entry. While such a node is
//!   unreachable, the request is repeated later.
//! - Entries that the log confirms to be in the object store need no local copy and are not sent.
//! - Backfill has the lowest priority. Sealing entries of the log or fetching a snapshot ends the
//!   current backfill early.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use machine::ids::{Index, NodeId, Time};
use net::fetch::{PartHead, PartStatus};
use raft::effects::Role;
use wal::OwnedRecord;

use crate::context::{Context, Interfaces, NextRun};
use crate::group::Groups;
use crate::group::lone_entry::{lone_entry, record_of};
use crate::group::replica::Replica;
use crate::group::sealed_segments::History;
use crate::io::DynWal;
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::segment_builder::SegmentBuilder;
use crate::peers::request_kinds::OLD_ENTRY;

/// A peer's reply to the request for one old entry.
enum BackfillReply {
    Entry(OwnedRecord),
    /// The peer does not have the entry. The value is the index of the next entry that it has.
    Nothing(u64),
}

/// A request for one old entry, and its reply once that has arrived.
struct BackfillRequest {
    id: u64,
    index: u64,
    answer: Option<BackfillReply>,
}

/// The state of one shard's backfill.
pub(crate) struct Backfill {
    wanted: VecDeque<u32>,
    /// The outstanding requests for the segment that is being built, in index order.
    requests: VecDeque<BackfillRequest>,
    from: NodeId,
    /// The time at which the last reply arrived, or at which the first request was sent.
    progress_at: Time,
    /// The payload size of the entry that arrived last, which serves as the estimate for the next
    /// ones.
    largest: usize,
    /// The time of the next check for gaps in the archived log.
    pub(crate) look_at: Time,
    /// The group's slot and the first index of the current gap. The map lists the nodes that lack the entry at that
    /// index, each with the next index that the node does have.
    lacking: ((u32, u64), BTreeMap<NodeId, u64>),
}

impl Backfill {
    pub(crate) const fn new(own: NodeId) -> Self {
        Self {
            wanted: VecDeque::new(),
            requests: VecDeque::new(),
            from: own,
            progress_at: Time(0),
            largest: limits::BACKFILL_LEAST_BYTES,
            look_at: Time(0),
            lacking: ((0, 0), BTreeMap::new()),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.wanted.is_empty()
    }

    fn want(&mut self, slot: u32) {
        if !self.wanted.contains(&slot) {
            self.wanted.push_back(slot);
        }
    }

    /// Returns the bytes of the entries that have arrived and wait for earlier ones.
    pub(crate) fn bytes(&self) -> usize {
        let answer = self.requests.iter().filter_map(|one| match &one.answer {
            Some(BackfillReply::Entry(record)) => Some(record.payload.len()),
            _ => None,
        });
        answer.sum()
    }
}

impl ArchivedLogs {
    /// Queues the groups that have a gap in their archived log, if the periodic check is due.
    pub(crate) fn look_for_gaps<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        if self.sealing.options.is_none() || now < self.backfill.look_at {
            return;
        }
        self.backfill.look_at = now.plus(limits::BACKFILL_LOOK_NS);
        for (slot, replica) in (0..).zip(&mut context.groups.replicas) {
            // A group that was split off another begins with a snapshot at index 1, so it has no entry
            // 1 to backfill.
            if replica.group.0 >= context.cluster.founding_groups {
                replica.files.sealed.pass(1, 1);
            }
            if self.gap(replica, &context.io.wal).is_some() {
                self.backfill.want(slot);
            }
        }
    }

    /// Returns whether a group has a gap that this node has yet to backfill from its peers.
    pub(crate) fn has_gaps(&self, groups: &Groups, wal: &dyn DynWal) -> bool {
        (groups.replicas.iter()).any(|replica| self.gap(replica, wal).is_some())
    }

    /// Returns the first range of entries before the group's log that is neither sealed on this
    /// node nor in the object store. Returns `None` if there is no space to backfill it.
    fn gap(&self, replica: &Replica, wal: &dyn DynWal) -> Option<(u64, u64)> {
        let options = self.sealing.options.as_ref()?;
        // If the group has moved to this node, its former nodes keep their copies until this backfill ends, so the
        // backfill must not stall. Waive the usual headroom of one full file, which a small `bytes_max` would not
        // leave.
        let is_awaited = self.offloading.has_store() && replica.raft.membership().pool().is_some();
        let reserve = if is_awaited { 0 } else { options.file_bytes };
        // Idle groups may occupy half of the space indefinitely. A leader may use the other half, because it uploads
        // what it backfills, and no other node can upload those entries for it.
        let uploads = is_awaited && replica.raft.role() == Role::Leader;
        let has_room = match uploads {
            true => self.sealing.bytes < options.bytes_max,
            false => self.sealing.bytes + reserve <= options.bytes_max / 2,
        };
        if replica.is_void || replica.files.is_fetching || replica.is_outside() || !has_room {
            return None;
        }
        Self::first_gap(replica, wal)
    }

    /// Returns whether this node's archived log of the group has a gap that only other nodes can fill. Without an
    /// object store, a gap does not count if there is no space to backfill it.
    pub(crate) fn needs_peers(&self, replica: &Replica, wal: &dyn DynWal) -> bool {
        match self.offloading.has_store() {
            true => Self::first_gap(replica, wal).is_some(),
            false => self.gap(replica, wal).is_some(),
        }
    }

    fn first_gap(replica: &Replica, wal: &dyn DynWal) -> Option<(u64, u64)> {
        let log = wal.entries(replica.group.0);
        let begins = log.map_or(replica.files.snapshot_index().0 + 1, |(first, _)| first);
        replica.files.sealed.gap_before(begins)
    }

    /// Returns a builder for the next segment to backfill, if a queued group still has a gap.
    pub(crate) fn next_backfill<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        options: &History,
        is_installing: bool,
    ) -> Option<SegmentBuilder> {
        if is_installing {
            // Fetching snapshots has priority. The next periodic check finds the gaps again.
            self.backfill.wanted.clear();
        }
        while let Some(slot) = self.backfill.wanted.pop_front() {
            let replica = &context.groups[slot];
            let Some(gap) = self.gap(replica, &context.io.wal) else {
                continue;
            };
            let group = replica.group.0;
            self.backfill.requests.clear();
            return SegmentBuilder::backfilled(slot, group, gap, options).ok();
        }
        None
    }

    /// Discards the segment that is being backfilled, and queues its group again if `is_wanted` is
    /// true.
    fn stop_backfill<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        is_wanted: bool,
        now: Time,
    ) {
        self.backfill.requests.clear();
        if let Some(builder) = self.sealing.builder.take() {
            context.io.archive.abandon(now.0, builder.name);
            if is_wanted {
                self.backfill.want(builder.slot);
            }
        }
    }

    /// Handles a peer's reply that it lacks the first entry of the gap. Tries another peer, or
    /// skips the entries if no node has them.
    fn peer_lacks_entry<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        first: u64,
        last: u64,
        next: u64,
        now: Time,
    ) {
        let backfill = &mut self.backfill;
        if backfill.lacking.0 != (slot, first) {
            backfill.lacking = ((slot, first), BTreeMap::new());
        }
        let lacking = &mut backfill.lacking.1;
        lacking.insert(backfill.from, next.max(first + 1));
        // A removed node may have the only copy, so it is asked while it is connected. Waiting for it after it has
        // disconnected would block this node, and the group's former nodes, forever.
        let (replica, peers) = (&context.groups[slot], &context.cluster.peers);
        let membership = replica.known_membership();
        let has_gone = |node: &NodeId| {
            membership.pool().is_some()
                && membership.retired().contains(node)
                && !peers.connected(replica.group).any(|one| one == *node)
        };
        let may_have_it = |node: &&NodeId| **node != context.setup.node && !has_gone(node);
        let mut others = context.setup.nodes.iter().filter(may_have_it);
        let is_nowhere = others.all(|node| lacking.contains_key(node));
        let next = lacking.values().min().map_or(first, |next| next - 1);
        let was_queried = |node: &NodeId| lacking.contains_key(node);
        let other = context
            .cluster
            .peers
            .connected(context.groups[slot].group)
            .find(|node| !was_queried(node));
        if is_nowhere {
            let sealed = &mut context.groups[slot].files.sealed;
            sealed.pass(first, last.min(next));
            self.backfill.look_at = now;
        }
        if let Some(other) = other {
            self.backfill.from = other;
            // The peers' replies are remembered for one gap only, so this group must be backfilled
            // next.
            self.backfill.wanted.retain(|wanted| *wanted != slot);
            self.backfill.wanted.push_front(slot);
        }
        self.stop_backfill(context, false, now);
    }

    /// Requests the entries `next..=last` from a peer, and passes those that have arrived to the
    /// segment builder. Returns `None` if sealing can continue immediately, and otherwise when to
    /// run again.
    pub(crate) fn request_backfill<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        next: u64,
        last: u64,
        is_installing: bool,
        now: Time,
    ) -> Option<NextRun> {
        let builder = self.sealing.builder.as_mut()?;
        let (slot, first) = (builder.slot, builder.first);
        let backfill = &mut self.backfill;
        if backfill
            .requests
            .front()
            .is_some_and(|one| one.index != next)
        {
            backfill.requests.clear();
        }
        let mut records = Vec::new();
        let is_entry =
            |one: &mut BackfillRequest| matches!(one.answer, Some(BackfillReply::Entry(_)));
        while let Some(one) = backfill.requests.pop_front_if(is_entry) {
            if let Some(BackfillReply::Entry(record)) = one.answer {
                records.push(record);
            }
        }
        if !records.is_empty() {
            context.metrics.maintenance.entries_backfilled += records.len() as u64;
            builder.take(records);
            return None;
        }
        let answer = backfill
            .requests
            .front()
            .and_then(|one| one.answer.as_ref());
        if let Some(BackfillReply::Nothing(other)) = answer {
            let other = *other;
            if !builder.end_before(next) {
                self.peer_lacks_entry(context, slot, first, last, other, now);
            }
            return None;
        }
        if !self.sealing.wanted.is_empty() || is_installing {
            if !builder.end_before(next) {
                self.stop_backfill(context, true, now);
            }
            return None;
        }
        let timeout = context.setup.patience();
        let waits = !backfill.requests.is_empty();
        if waits && now.since(backfill.progress_at) >= timeout {
            self.backfill.from = context.other_peer(self.backfill.from);
            self.stop_backfill(context, false, now);
            return None;
        }
        let later = self.request_old_entries(context, slot, next, last, now);
        if self.backfill.requests.is_empty() && later.is_none() {
            // The peer is not connected, so the next attempt uses another one.
            self.backfill.from = context.other_peer(self.backfill.from);
            self.stop_backfill(context, false, now);
            return None;
        }
        let backfill = &self.backfill;
        let gives_up_at =
            (!backfill.requests.is_empty()).then(|| backfill.progress_at.plus(timeout));
        Some(NextRun::Wait(later.into_iter().chain(gives_up_at).min()))
    }

    /// Sends as many requests for old entries as the request window and the rate limit allow.
    /// Returns the time at which to continue if the rate limit was reached.
    fn request_old_entries<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        next: u64,
        last: u64,
        now: Time,
    ) -> Option<Time> {
        let from = self.backfill.from;
        let mut index = self
            .backfill
            .requests
            .back()
            .map_or(next, |one| one.index + 1);
        let bytes = self.backfill.largest;
        let window = (limits::BACKFILL_BYTES / bytes.max(limits::FETCH_PIECE_BYTES)).max(1);
        while self.backfill.requests.len() < window && index <= last {
            if let Err(at) = context.cluster.peer_fetch.bucket.take(bytes as u64, now.0) {
                return Some(Time(at));
            }
            let id = context.request_part(from, slot, OLD_ENTRY, index, 0, bytes)?;
            if self.backfill.requests.is_empty() {
                self.backfill.progress_at = now;
            }
            self.backfill.requests.push_back(BackfillRequest {
                id,
                index,
                answer: None,
            });
            index += 1;
        }
        None
    }

    /// Handles a peer's reply to a backfill request. Returns false if no backfill request has the
    /// reply's id.
    pub(crate) fn backfilled(&mut self, head: &PartHead, bulk: &Bytes, now: Time) -> bool {
        let backfill = &mut self.backfill;
        let Some(request) = backfill.requests.iter_mut().find(|one| one.id == head.id) else {
            return false;
        };
        let entry = match head.status {
            PartStatus::Ok if head.number == request.index => {
                lone_entry(bulk, Index(request.index))
            }
            PartStatus::Ok => None,
            // If the peer is busy, the request times out and is repeated later.
            PartStatus::Busy => return true,
            PartStatus::Missing => None,
        };
        backfill.progress_at = now;
        request.answer = Some(match entry {
            Some(entry) => {
                backfill.largest = entry.payload.len().max(limits::BACKFILL_LEAST_BYTES);
                BackfillReply::Entry(record_of(head.group, &entry))
            }
            None => BackfillReply::Nothing(head.number),
        });
        true
    }
}
