//! Gap repair: if a replica has lost entries and no leader sends them, the replica fetches them from its peers.
//!
//! ```text
//! intact entries before the loss -> lost entries fetched from any peer
//!     -> later entries read from the own log -> all durable -> replica may lead
//! ```
//!
//! If every replica of a group lost different entries, none may become leader, although each entry
//! has an intact copy somewhere. Gap repair ends that deadlock.
//!
//! - The replica knows the last entry that its log had before the loss. A peer sends an entry only if
//!   it provably precedes that last entry: it is committed, or both have the same term, or the peer's
//!   log has both (log matching, Raft paper, 5.3). A peer can also prove this for entries that lie
//!   beyond holes in its own log ([`crate::group::shown_terms`]).
//! - Entries that are missing at the end of the log are appended normally. Entries that are missing
//!   in the middle are restored in memory. They are then rewritten in one block with all later
//!   entries, or covered by a snapshot ([`crate::log_space::corruption_snapshot`]).
//! - The replica may lead only once the restored entries are durable, because until then the others' damaged logs hold
//!   the only durable copies, and a leader overwrites those logs.
//! - If the group has a leader, the leader sends the entries as it does to any follower. Only entries that the leader
//!   lacks on its own disk are still requested from the others.

use bytes::Bytes;
use machine::ids::{EntryId, Index, NodeId, Term, Time};
use net::fetch::{PartHead, PartStatus};
use raft::config::Damage;
use raft::membership::Membership;
use wal::Lsn;

use crate::context::{Context, Interfaces};
use crate::group::entry::{Entry, EntryHead, EntryKind};
use crate::group::lone_entry::{lone_entry, record_of};
use crate::group::refetched::Refetched;
use crate::io::LogRead;
use crate::limits;
use crate::log_space::LogSpace;
use crate::mutants::{Mutant, is_planted};
use crate::peers::request_kinds::LEADING_TO;
use crate::turn::{decide, persist};

/// The flag bit in a log read's token which shows that a gap repair issued the read. The remaining bits hold the
/// group's slot.
const READ_BIT: u64 = 1 << 59;

/// The time after which a repaired replica may lead even though the repair is not durable yet, for
/// example on a full disk, in nanoseconds.
const STORING_NS: u64 = 15_000_000_000;

/// The progress of one replica that is recovering lost entries.
#[derive(Debug)]
struct GapRepair {
    slot: u32,
    /// The last entry of the log before the loss.
    lost_end: EntryId,
    /// True if the entries that follow the loss in this node's log cannot have been superseded, so
    /// that they can be reused.
    trusts_log: bool,
    /// The first and the last index of the fetched entries that are only in memory.
    holes: Option<(u64, u64)>,
    /// The time at which all lost entries were back in memory.
    refilled_at: Option<Time>,
    /// The log position at which the rewritten entries become durable.
    rewritten: Option<Lsn>,
    /// The first intact entry after the hole in this node's log.
    ///
    /// If a peer cannot prove that its copy of a lost entry precedes `lost_end`, later requests ask the peer to prove
    /// that the copy precedes this entry.
    behind_hole: Option<EntryId>,
    was_refused: bool,
    /// The index of an entry that the log lists but cannot read.
    unreadable: u64,
    is_reading: bool,
    request_id: Option<u64>,
    requested_at: Time,
    from: NodeId,
    /// The replica's last index, and the time at which it last changed.
    grown: (Index, Time),
    /// True once no leader has sent entries for a timeout, so that the replica requests them from
    /// its peers.
    is_left_alone: bool,
}

/// The gap repairs that are in progress on one shard.
#[derive(Debug, Default)]
pub(crate) struct GapRepairs {
    list: Vec<GapRepair>,
}

impl GapRepairs {
    /// Begins the repair of a replica that lost entries and knows where its log ended.
    pub(crate) fn begin(&mut self, slot: u32, lost_end: EntryId, trusts_log: bool) {
        self.list.push(GapRepair {
            slot,
            lost_end,
            trusts_log,
            holes: None,
            refilled_at: None,
            rewritten: None,
            behind_hole: None,
            was_refused: false,
            unreadable: 0,
            is_reading: false,
            request_id: None,
            requested_at: Time(0),
            from: NodeId(0),
            grown: (Index(0), Time(0)),
            is_left_alone: false,
        });
    }

    /// Makes a replica fetch the entries up to `end`. If a repair is in progress, `end` becomes its new goal.
    pub(crate) fn redirect(&mut self, slot: u32, end: EntryId) {
        match self.of(slot) {
            Some(one) => (one.lost_end, one.trusts_log, one.behind_hole) = (end, false, None),
            None => self.begin(slot, end, false),
        }
    }

    fn of(&mut self, slot: u32) -> Option<&mut GapRepair> {
        self.list.iter_mut().find(|one| one.slot == slot)
    }
}

impl LogSpace {
    pub(crate) fn repair_gaps<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let mut list = std::mem::take(&mut self.gap_repairs.list);
        list.retain_mut(|one| self.step_gap_repair(context, one, now));
        self.gap_repairs.list = list;
    }

    /// Advances one gap repair. Returns false when the repair is over, because the replica is
    /// complete or has also lost its votes.
    fn step_gap_repair<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        one: &mut GapRepair,
        now: Time,
    ) -> bool {
        let replica = &context.groups[one.slot];
        if replica.raft.damage() != Damage::Entries {
            if let Some((_, last)) = one.holes
                && replica.raft.damage() == Damage::None
            {
                self.cover_group(context, one.slot, Some(last));
                context.turn.look_at_log = true;
            }
            return false;
        }
        let last = replica.raft.last_index();
        if one.grown.0 != last {
            one.grown = (last, now);
        }
        if last >= one.lost_end.index {
            let is_late = now.since(*one.refilled_at.get_or_insert(now)) >= STORING_NS
                || is_planted(Mutant::RepairNotStored);
            if replica.raft.leader().is_some() || is_late || self.store_holes(context, one) {
                let replica = &mut context.groups[one.slot];
                replica.raft.end_refill();
                decide::carry(replica, one.slot, context.turn, now);
            }
            return true;
        }
        let is_given = now.since(one.grown.1) < context.setup.patience();
        one.is_left_alone |= !is_given;
        if one.is_reading || is_given && (replica.raft.leader().is_some() || !one.is_left_alone) {
            return true;
        }
        let (group, next) = (replica.group.0, last.next().0);
        if one.trusts_log && next != one.unreadable && context.io.wal.holds(group, next) {
            let (last, token) = (one.lost_end.index.0, READ_BIT | u64::from(one.slot));
            let most = limits::CATCH_UP_BYTES;
            one.is_reading = context.io.wal.read(group, next, last, most, token).is_ok();
            context.io.wal.submit(now.0);
            return true;
        }
        one.behind_hole.take_if(|behind| behind.index.0 <= next);
        if std::mem::take(&mut one.was_refused) && one.trusts_log && one.behind_hole.is_none() {
            let wal = &mut context.io.wal;
            if let Some(index) = (next + 1..one.lost_end.index.0).find(|at| wal.holds(group, *at)) {
                let token = READ_BIT | u64::from(one.slot);
                one.is_reading = wal.read(group, index, index, 1, token).is_ok();
                wal.submit(now.0);
                return true;
            }
        }
        if one.request_id.is_none() || now.since(one.requested_at) >= context.setup.patience() {
            let end = one.behind_hole.unwrap_or(one.lost_end);
            one.from = context.other_peer(one.from);
            one.requested_at = now;
            // The request identifies `end` by its 32-bit distance from the wanted entry. That suffices,
            // because no log has 2^32 entries after a lost one.
            let distance = usize::try_from(end.index.0 - next).unwrap_or(usize::MAX);
            let distance = distance.min(u32::MAX as usize);
            one.request_id =
                context.request_part(one.from, one.slot, LEADING_TO, next, end.term.0, distance);
        }
        true
    }

    /// Makes the fetched entries that are only in memory durable. Returns true when they are
    /// durable, or when they never can be.
    fn store_holes<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        one: &mut GapRepair,
    ) -> bool {
        let replica = &mut context.groups[one.slot];
        if let Some(lsn) = one.rewritten {
            if context.io.wal.durable() < lsn {
                return false;
            }
            one.holes = None;
            if replica.files.corrupt == Index(0) {
                replica.refetched = Refetched::default();
            }
        }
        let (covered, end) = (replica.files.snapshot_index().0, replica.raft.last_index());
        let Some((first, last)) = one.holes.filter(|(_, last)| *last > covered) else {
            return true;
        };
        if replica.files.is_fetching || !context.turn.write_queue.has_settled(one.slot, end) {
            return false;
        }
        let record = |index| {
            let entry = replica.window.get(Index(index))?;
            Some(persist::record_of(replica.group, entry))
        };
        let records: Option<Vec<_>> = (first.max(covered + 1)..=end.0).map(record).collect();
        one.rewritten = records.and_then(|records| context.io.wal.append_at_once(&records).ok());
        if one.rewritten.is_some() {
            return false;
        }
        // The entries do not fit into one block, so a snapshot covers the committed ones first.
        let (committed, is_plain) = (replica.commit.0.min(last), replica.files.is_plain);
        if committed >= first && committed > covered && replica.files.corrupt.0 < committed {
            self.cover_group(context, one.slot, Some(committed));
            context.turn.look_at_log = true;
        }
        is_plain
    }

    /// Handles the result of a log read if it belongs to a gap repair, and otherwise returns it to
    /// the caller.
    pub(crate) fn gap_read<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        token: u64,
        read: LogRead,
        now: Time,
    ) -> Option<(u64, LogRead)> {
        let slot = u32::try_from(token & !READ_BIT).ok();
        let Some(slot) = slot.filter(|_| token & READ_BIT > 0) else {
            return Some((token, read));
        };
        let next = context.groups[slot].raft.last_index().next().0;
        if let Some(one) = self.gap_repairs.of(slot) {
            one.is_reading = false;
            match read.as_deref() {
                Ok([first, ..]) if first.index > next => {
                    let (term, index) = (Term(first.term), Index(first.index));
                    one.behind_hole = Some(EntryId { term, index });
                }
                Ok([_, ..]) => {}
                _ => one.unreadable = next,
            }
        }
        for record in read.unwrap_or_default() {
            let head = EntryHead::parse(&record.head);
            let Some(head) = head.ok().filter(|head| head.check(&record.payload).is_ok()) else {
                break;
            };
            let entry = Entry {
                index: Index(record.index),
                term: Term(record.term),
                head,
                payload: record.payload,
                payload_crc: record.payload_crc,
            };
            if !self.refill(context, slot, entry, now) {
                break;
            }
        }
        self.repair_gaps(context, now);
        None
    }

    /// Handles a peer's reply to a request for a lost entry. Returns false if no gap repair has a
    /// request with the reply's id.
    pub(crate) fn gap_entry_came<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        head: &PartHead,
        bulk: &Bytes,
        now: Time,
    ) -> bool {
        let mut list = self.gap_repairs.list.iter_mut();
        let Some(one) = list.find(|one| one.request_id == Some(head.id)) else {
            return false;
        };
        let slot = one.slot;
        let answer = lone_entry(bulk, Index(head.number));
        let held = context.io.wal.entries(head.group);
        let is_hole = held.is_some_and(|(first, count)| head.number < first + count);
        // If the reply is unusable, the request goes to another peer after the timeout.
        if let Some(entry) = answer.filter(|_| head.status == PartStatus::Ok)
            && self.refill(context, slot, entry, now)
        {
            context.metrics.maintenance.entries_refetched += 1;
            let last = context.groups[slot].raft.last_index();
            if let Some(one) = self.gap_repairs.of(slot) {
                one.request_id = None;
                // Do not count this entry as progress made by a leader, which would delay the next
                // request to a peer.
                one.grown.0 = last;
                if is_hole {
                    let first = one.holes.map_or(head.number, |(first, _)| first);
                    one.holes = Some((first, head.number));
                }
            }
            self.repair_gaps(context, now);
        } else if let Some(one) = self.gap_repairs.of(slot)
            && head.status == PartStatus::Missing
        {
            // The peer lacks the entry, so the next heartbeat sends the request to another peer.
            (one.request_id, one.was_refused) = (None, true);
        }
        true
    }

    /// Appends a recovered entry to the replica's Raft log. Returns false if the entry is invalid
    /// or Raft rejects it.
    fn refill<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        entry: Entry,
        now: Time,
    ) -> bool {
        let replica = &mut context.groups[slot];
        let held = context.io.wal.entries(replica.group.0);
        // An entry beyond the end of the log on disk replaces nothing, so it is appended in the
        // normal way.
        let is_in_log = held.is_some_and(|(first, count)| entry.index.0 < first + count);
        let membership = match entry.head.kind() {
            EntryKind::Configuration => match Membership::decode(&entry.payload) {
                Ok(membership) => Some(membership),
                Err(_) => return false,
            },
            _ => None,
        };
        let id = EntryId {
            term: entry.term,
            index: entry.index,
        };
        let commit = Index(entry.head.commit.get());
        if !replica.raft.refill(id, membership, commit, is_in_log) {
            return false;
        }
        if is_in_log {
            if !context.io.wal.holds(replica.group.0, id.index.0) {
                replica.refetched.keep(record_of(replica.group.0, &entry));
            }
            replica.window.push(entry);
            replica.durable = id.index;
        } else {
            context.turn.stash.push_back(entry);
        }
        decide::carry(replica, slot, context.turn, now);
        true
    }
}
