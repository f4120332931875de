//! Gap repair: a replica that lost entries and has no leader to send them again fetches them from the other replicas.
//!
//! ```text
//! entries up to the loss -> the lost ones from any peer that has them -> the entries behind them in the log -> durable -> may lead
//! ```
//!
//! - For groups in which every replica lost other entries: none may lead, although each entry has a good copy somewhere.
//! - The replica knows with which entry its log ended. A peer sends an entry only if it precedes that end: it is
//!   committed, of the end's term, or the peer's log has the end, too (log matching, Raft paper, 5.3).
//!   That holds behind the peer's own losses, too ([`crate::group::shown_terms`]).
//! - Entries missing at the log's end are appended there. Entries missing in between are restored in memory, then written
//!   again with all later ones in one block, or covered by a snapshot ([`crate::log_space::corruption_snapshot`]). Only then
//!   may the replica lead: a leader overwrites the damaged logs of the others, which have the last copies.
//! - A leader, if there is one, sends everything, as to any follower. Only entries that it lacks on its own disk are still
//!   requested from the others.

use bytes::Bytes;
use net::fetch::{PartHead, PartStatus};
use raft::config::Damage;
use raft::ids::{EntryId, Index, NodeId, Term, Time};
use raft::membership::Membership;
use wal::{Lsn, OwnedRecord, ReadError};

use crate::context::{Context, Interfaces};
use crate::group::entry::{Entry, EntryHead, EntryKind};
use crate::group::lone_entry::{lone_entry, record_of};
use crate::group::refetched::Refetched;
use crate::limits;
use crate::log_space::LogSpace;
use crate::mutants::{Mutant, is_planted};
use crate::peers::question::LEADING_TO;
use crate::turn::{decide, persist};

/// Tokens of our reads of the log have this bit; the others are the group's slot.
const READ_BIT: u64 = 1 << 59;

/// How long a group stays without a leader because a repair cannot be made durable, as on a full disk.
const STORING_NS: u64 = 15_000_000_000;

/// One replica on its way back.
#[derive(Debug)]
struct GapRepair {
    slot: u32,
    /// Where the log ended.
    lost_end: EntryId,
    /// The log's own entries behind a loss are what was there last.
    trusts_log: bool,
    /// The first and the last entry that the disk lacks.
    holes: Option<(u64, u64)>,
    /// Since when they are all in memory.
    refilled_at: Option<Time>,
    /// They were written again, and are durable with this record.
    rewritten: Option<Lsn>,
    /// The nearest entry of the own log behind a hole, once a peer could not verify that its entry leads to the log's end.
    behind_hole: Option<EntryId>,
    was_refused: bool,
    /// The log cannot read this entry, although its index had it.
    unreadable: u64,
    is_reading: bool,
    asked: Option<u64>,
    asked_at: Time,
    from: NodeId,
    /// The log's end when it last grew, and when that was.
    grown: (Index, Time),
    /// No leader has sent anything for a while: request entries from peers that may have them.
    is_left_alone: bool,
}

/// One per shard.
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
            asked: None,
            asked_at: Time(0),
            from: NodeId(0),
            grown: (Index(0), Time(0)),
            is_left_alone: false,
        });
    }

    /// Makes a replica fetch the entries up to `end`, in place of those that it had before.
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
    /// Continues all gap repairs.
    pub(crate) fn repair_gaps<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let mut list = std::mem::take(&mut self.gap_repairs.list);
        list.retain_mut(|one| self.step_gap_repair(context, one, now));
        self.gap_repairs.list = list;
    }

    /// False when the replica is whole, or lost more than entries.
    fn step_gap_repair<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        one: &mut GapRepair,
        now: Time,
    ) -> bool {
        let replica = &context.groups.replicas[one.slot as usize];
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
                let replica = &mut context.groups.replicas[one.slot as usize];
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
        if one.asked.is_none() || now.since(one.asked_at) >= context.setup.patience() {
            let end = one.behind_hole.unwrap_or(one.lost_end);
            one.from = context.other_peer(one.from);
            one.asked_at = now;
            // The end that the entry is to lead to, as a distance: logs are never that long behind a loss.
            let distance = usize::try_from(end.index.0 - next).unwrap_or(usize::MAX);
            let distance = distance.min(u32::MAX as usize);
            let which = (LEADING_TO, next);
            one.asked = context.ask(one.from, one.slot, which, end.term.0, distance);
        }
        true
    }

    /// Brings the entries that are only in memory to the disk; true when they are there, or never can be.
    fn store_holes<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        one: &mut GapRepair,
    ) -> bool {
        let replica = &mut context.groups.replicas[one.slot as usize];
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
            Some(persist::record_of(
                replica.group,
                replica.window.get(Index(index))?,
            ))
        };
        let records: Option<Vec<_>> = (first.max(covered + 1)..=end.0).map(record).collect();
        one.rewritten = records.and_then(|records| context.io.wal.append_at_once(&records).ok());
        if one.rewritten.is_some() {
            return false;
        }
        // Too much follows them. What is committed goes into a snapshot; the rest fits a block.
        let (committed, is_plain) = (replica.commit.0.min(last), replica.files.is_plain);
        if committed >= first && committed > covered && replica.files.corrupt.0 < committed {
            self.cover_group(context, one.slot, Some(committed));
            context.turn.look_at_log = true;
        }
        is_plain
    }

    /// Handles a result of the log if a gap repair waits for it; otherwise returns it.
    pub(crate) fn gap_read<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        token: u64,
        read: Result<Vec<OwnedRecord>, ReadError>,
        now: Time,
    ) -> Option<(u64, Result<Vec<OwnedRecord>, ReadError>)> {
        let slot = u32::try_from(token & !READ_BIT).ok();
        let Some(slot) = slot.filter(|_| token & READ_BIT > 0) else {
            return Some((token, read));
        };
        let next = context.groups.replicas[slot as usize]
            .raft
            .last_index()
            .next()
            .0;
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

    /// Handles an entry from a peer; false if it was not requested under this number.
    pub(crate) fn gap_entry_came<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        head: &PartHead,
        bulk: &Bytes,
        now: Time,
    ) -> bool {
        let mut list = self.gap_repairs.list.iter_mut();
        let Some(one) = list.find(|one| one.asked == Some(head.id)) else {
            return false;
        };
        let slot = one.slot;
        let answer = lone_entry(bulk, Index(head.number));
        let held = context.io.wal.entries(head.group);
        let is_hole = held.is_some_and(|(first, count)| head.number < first + count);
        // Otherwise another peer is asked after the timeout.
        if let Some(entry) = answer.filter(|_| head.status == PartStatus::Ok)
            && self.refill(context, slot, entry, now)
        {
            context.metrics.maintenance.entries_refetched += 1;
            let last = context.groups.replicas[slot as usize].raft.last_index();
            if let Some(one) = self.gap_repairs.of(slot) {
                one.asked = None;
                // The entry did not come from a leader, so there is no need to wait for one before the next request.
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
            // The next heartbeat asks another peer.
            (one.asked, one.was_refused) = (None, true);
        }
        true
    }

    /// An entry is behind the log's end again.
    fn refill<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        entry: Entry,
        now: Time,
    ) -> bool {
        let replica = &mut context.groups.replicas[slot as usize];
        let held = context.io.wal.entries(replica.group.0);
        // An entry behind the end of the log on the disk is appended like any other: it replaces nothing.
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
