//! Backfill: a node that got a group's state from a peer fetches the older entries from its peers and seals them, too.
//!
//! ```text
//! gap found -> its entries requested from a peer, a window of them at once -> sealed, as entries of the log are
//! ```
//!
//! - A node that lost its disks gets the state and the log. Older entries are in its peers' sealed segments; without its
//!   own it would be no copy of the history.
//! - A peer sends only entries that it has applied: they are committed, and the same everywhere.
//! - Entries that no other node has are skipped; while a node is unreachable, all are asked again.
//! - Entries that are in the object store, according to the log, are not sent and need no copy here.
//! - Lowest priority: sealing the log's own entries, or fetching a state, ends the current backfill early.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use net::fetch::{PartHead, PartStatus};
use raft::ids::{Index, NodeId, Time};
use wal::OwnedRecord;

use crate::context::{Context, Interfaces, Wants};
use crate::group::lone_entry::{lone_entry, record_of};
use crate::group::sealed_segments::History;
use crate::history::Histories;
use crate::history::segment_builder::SegmentBuilder;
use crate::limits;
use crate::peers::question::OLD_ENTRY;

/// The result of a question.
enum Answer {
    Entry(OwnedRecord),
    /// The peer does not have it; the next that it has.
    Nothing(u64),
}

/// An entry that was requested.
struct Asked {
    id: u64,
    index: u64,
    answer: Option<Answer>,
}

/// One per shard.
pub(crate) struct Backfill {
    wanted: VecDeque<u32>,
    /// Questions of the segment that is being made, in order.
    asked: VecDeque<Asked>,
    from: NodeId,
    /// The time of the last arrival, or of the first request.
    progress_at: Time,
    /// Bytes of the largest entry that came recently.
    largest: usize,
    /// When gaps are looked for again.
    pub(crate) look_at: Time,
    /// A gap's group and first entry, and the nodes that lack this entry, each with the next one that it has.
    lacking: ((u32, u64), BTreeMap<NodeId, u64>),
}

impl Backfill {
    pub(crate) const fn new(own: NodeId) -> Self {
        Self {
            wanted: VecDeque::new(),
            asked: VecDeque::new(),
            from: own,
            progress_at: Time(0),
            largest: limits::BACKFILL_LEAST_BYTES,
            look_at: Time(0),
            lacking: ((0, 0), BTreeMap::new()),
        }
    }

    /// No group waits for a backfill.
    pub(crate) fn is_idle(&self) -> bool {
        self.wanted.is_empty()
    }

    fn want(&mut self, slot: u32) {
        if !self.wanted.contains(&slot) {
            self.wanted.push_back(slot);
        }
    }

    /// Bytes of entries that came and wait for others before them.
    pub(crate) fn bytes(&self) -> usize {
        let answer = self.asked.iter().filter_map(|one| match &one.answer {
            Some(Answer::Entry(record)) => Some(record.payload.len()),
            _ => None,
        });
        answer.sum()
    }
}

impl Histories {
    /// Looks for groups with a gap in their history.
    pub(crate) fn look_for_gaps<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        if self.sealing.history.is_none() || now < self.backfill.look_at {
            return;
        }
        self.backfill.look_at = now.plus(limits::BACKFILL_LOOK_NS);
        for slot in 0..context.groups.replicas.len() as u32 {
            if self.gap(context, slot).is_some() {
                self.backfill.want(slot);
            }
        }
    }

    /// The first range before the group's log that is neither here nor in the object store, if there is space for it.
    pub(crate) fn gap<I: Interfaces>(
        &self,
        context: &Context<'_, I>,
        slot: u32,
    ) -> Option<(u64, u64)> {
        let history = self.sealing.history.as_ref()?;
        let replica = &context.groups.replicas[slot as usize];
        let has_room = self.sealing.bytes + history.file_bytes <= history.bytes_max / 2;
        if replica.is_void || replica.files.is_fetching || !has_room {
            return None;
        }
        let log = context.io.wal.entries(replica.group.0);
        let begins = log.map_or(replica.files.snapshot_index().0 + 1, |(first, _)| first);
        replica.files.sealed.gap_before(begins)
    }

    /// The next segment to backfill.
    pub(crate) fn next_backfill<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        history: &History,
        is_installing: bool,
    ) -> Option<SegmentBuilder> {
        if is_installing {
            // Fetching states has priority; the next look finds the gaps again.
            self.backfill.wanted.clear();
        }
        while let Some(slot) = self.backfill.wanted.pop_front() {
            let Some(gap) = self.gap(context, slot) else {
                continue;
            };
            let group = context.groups.replicas[slot as usize].group.0;
            self.backfill.asked.clear();
            return SegmentBuilder::backfilled(slot, group, gap, history).ok();
        }
        None
    }

    /// Discards the segment in progress. Its group is tried again later.
    fn stop_backfill<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        is_wanted: bool,
        now: Time,
    ) {
        self.backfill.asked.clear();
        if let Some(builder) = self.sealing.builder.take() {
            context.io.archive.abandon(now.0, builder.name);
            if is_wanted {
                self.backfill.want(builder.slot);
            }
        }
    }

    /// A peer does not have the entry with which the gap begins.
    fn lacks<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        (first, last): (u64, u64),
        next: u64,
        now: Time,
    ) {
        let backfill = &mut self.backfill;
        if backfill.lacking.0 != (slot, first) {
            backfill.lacking = ((slot, first), BTreeMap::new());
        }
        let lacking = &mut backfill.lacking.1;
        lacking.insert(backfill.from, next.max(first + 1));
        let mut others = context.setup.nodes.iter();
        let is_nowhere =
            others.all(|node| *node == context.setup.node || lacking.contains_key(node));
        let next = lacking.values().min().map_or(first, |next| next - 1);
        let asked = |node: &NodeId| lacking.contains_key(node);
        let peers = context
            .cluster
            .peers
            .iter()
            .filter(|peer| peer.connection.is_some());
        let other = peers.map(|peer| peer.node).find(|node| !asked(node));
        if is_nowhere {
            let sealed = &mut context.groups.replicas[slot as usize].files.sealed;
            sealed.pass(first, last.min(next));
            self.backfill.look_at = now;
        }
        if let Some(other) = other {
            self.backfill.from = other;
        }
        self.stop_backfill(context, other.is_some(), now);
    }

    /// Requests these entries for the segment from peers. `None` if it can continue, or was discarded.
    pub(crate) fn request_backfill<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        (next, last): (u64, u64),
        is_installing: bool,
        now: Time,
    ) -> Option<Wants> {
        let builder = self.sealing.builder.as_mut()?;
        let (slot, first) = (builder.slot, builder.first);
        let backfill = &mut self.backfill;
        if backfill.asked.front().is_some_and(|one| one.index != next) {
            backfill.asked.clear();
        }
        let mut records = Vec::new();
        let is_entry = |one: &mut Asked| matches!(one.answer, Some(Answer::Entry(_)));
        while let Some(one) = backfill.asked.pop_front_if(is_entry) {
            if let Some(Answer::Entry(record)) = one.answer {
                records.push(record);
            }
        }
        if !records.is_empty() {
            context.metrics.maintenance.entries_backfilled += records.len() as u64;
            builder.take(records);
            return None;
        }
        let answer = backfill.asked.front().and_then(|one| one.answer.as_ref());
        if let Some(Answer::Nothing(other)) = answer {
            let other = *other;
            if !builder.end_before(next) {
                self.lacks(context, slot, (first, last), other, now);
            }
            return None;
        }
        if !self.sealing.wanted.is_empty() || is_installing {
            if !builder.end_before(next) {
                self.stop_backfill(context, true, now);
            }
            return None;
        }
        let patience = context.setup.patience();
        let waits = !backfill.asked.is_empty();
        if waits && now.since(backfill.progress_at) >= patience {
            self.backfill.from = context.other_peer(self.backfill.from);
            self.stop_backfill(context, false, now);
            return None;
        }
        let later = self.ask_for_old_entries(context, slot, next, last, now);
        if self.backfill.asked.is_empty() && later.is_none() {
            // That peer is not connected.
            self.backfill.from = context.other_peer(self.backfill.from);
            self.stop_backfill(context, false, now);
            return None;
        }
        let backfill = &self.backfill;
        let gives_up_at = (!backfill.asked.is_empty()).then(|| backfill.progress_at.plus(patience));
        Some(Wants::Wait(later.into_iter().chain(gives_up_at).min()))
    }

    /// Sends requests as far as the window and the rate allow; returns when to continue if the rate is the limit.
    fn ask_for_old_entries<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        next: u64,
        last: u64,
        now: Time,
    ) -> Option<Time> {
        let from = self.backfill.from;
        let mut index = self.backfill.asked.back().map_or(next, |one| one.index + 1);
        let bytes = self.backfill.largest;
        let window = (limits::BACKFILL_BYTES / bytes.max(limits::FETCH_PIECE_BYTES)).max(1);
        while self.backfill.asked.len() < window && index <= last {
            if let Err(at) = context.cluster.peer_fetch.bucket.take(bytes as u64, now) {
                return Some(at);
            }
            let id = context.ask(from, slot, (OLD_ENTRY, index), 0, bytes)?;
            if self.backfill.asked.is_empty() {
                self.backfill.progress_at = now;
            }
            self.backfill.asked.push_back(Asked {
                id,
                index,
                answer: None,
            });
            index += 1;
        }
        None
    }

    /// Handles an old entry from a peer; false if none was requested under this number.
    pub(crate) fn backfilled(&mut self, head: &PartHead, bulk: &Bytes, now: Time) -> bool {
        let backfill = &mut self.backfill;
        let Some(asked) = backfill.asked.iter_mut().find(|one| one.id == head.id) else {
            return false;
        };
        let entry = match head.status {
            PartStatus::Ok if head.number == asked.index => lone_entry(bulk, Index(asked.index)),
            PartStatus::Ok => None,
            // A busy peer is asked again after a timeout.
            PartStatus::Busy => return true,
            PartStatus::Missing => None,
        };
        backfill.progress_at = now;
        asked.answer = Some(match entry {
            Some(entry) => {
                backfill.largest = entry.payload.len().max(limits::BACKFILL_LEAST_BYTES);
                Answer::Entry(record_of(head.group, &entry))
            }
            None => Answer::Nothing(head.number),
        });
        true
    }
}
