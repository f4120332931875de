//! Repairs corrupt blocks in the log of a running node by rewriting them in place from intact
//! copies of their entries.
//!
//! ```text
//! corruption found -> entries collected from memory, sealed segments or peers -> block rewritten
//! ```
//!
//! - An entry with a given index and term has the same bytes in every log, and the log rewrites a
//!   block only if all its checksums match. So neither the peer nor the network has to be trusted.
//! - No acknowledged entry is removed, and the group keeps running.
//! - Peers are tried one after the other. A snapshot covers the entries that no peer has
//!   ([`crate::log_space::corruption_snapshot`]).
//! - Only a few blocks are repaired at a time. The next pass of the scrub finds the others again.

use bytes::Bytes;
use machine::ids::{GroupId, Index, NodeId, Time};
use net::fetch::{PartHead, PartStatus};
use wal::{CorruptBlock, Damage, Kind, OwnedRecord};

use crate::context::{Context, Interfaces};
use crate::group::lone_entry::{lone_entry, record_of};
use crate::limits;
use crate::log_space::LogSpace;
use crate::metrics::notice::Notice;
use crate::peers::request_kinds::ENTRY;

/// A corrupt log block that is being repaired.
struct Repair {
    corrupt: CorruptBlock,
    got: Vec<OwnedRecord>,
    /// The entries that have yet to be collected, each as the group's slot and the index.
    missing: Vec<(u32, u64)>,
    request_id: Option<u64>,
    requested_at: Time,
    from: NodeId,
    tries: u32,
    is_writing: bool,
    /// The damage that was found in the block. A snapshot covers it if the repair fails.
    damage: Vec<Damage>,
}

/// The repairs of log blocks that are in progress on one shard.
#[derive(Default)]
pub(crate) struct Repairs {
    list: Vec<Repair>,
}

impl Repairs {
    pub(crate) const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
}

impl LogSpace {
    /// Handles damage found by the scrubber: repairs what is possible, and lets a snapshot cover
    /// the rest.
    pub(crate) fn look_at_damage<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        now: Time,
    ) {
        while let Some((corrupt, given)) = context.io.wal.next_corrupt() {
            self.begin_repair(context, corrupt, given, now);
        }
        while let Some(damage) = context.io.wal.next_damage() {
            context.found_damage(damage);
            let mut list = self.repairs.list.iter_mut();
            match list.find(|one| one.corrupt.holds(damage.segment, damage.offset)) {
                Some(repair) if repair.damage.len() < limits::REPAIR_ENTRIES_MAX => {
                    repair.damage.push(damage);
                }
                Some(_) => {}
                None => self.cover_damage(context, damage),
            }
        }
        while let Some((corrupt, is_whole)) = context.io.wal.next_repaired() {
            let is_it = |one: &Repair| one.is_writing && one.corrupt == corrupt;
            let Some(at) = self.repairs.list.iter().position(is_it) else {
                continue;
            };
            let repair = self.repairs.list.swap_remove(at);
            if is_whole {
                let entries = corrupt.entries.len() as u64;
                context.metrics.maintenance.entries_repaired += entries;
                context.turn.notices.tell(Notice::LogRepaired { entries });
            } else {
                self.give_up_repair(context, repair);
            }
        }
    }

    fn begin_repair<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        corrupt: CorruptBlock,
        given: Vec<OwnedRecord>,
        now: Time,
    ) {
        let repairs = &mut self.repairs.list;
        let is_known = repairs
            .iter()
            .any(|one| one.corrupt.holds(corrupt.segment, corrupt.offset));
        let is_too_much = corrupt.entries.len() > limits::REPAIR_ENTRIES_MAX;
        if is_known || is_too_much || repairs.len() >= limits::REPAIRS_MAX {
            return;
        }
        let slot = |&(group, index): &(u64, u64)| {
            let slot = context.groups.slots.get(&GroupId(group))?;
            Some((*slot, index))
        };
        let Some(missing) = corrupt.entries.iter().map(slot).collect() else {
            return;
        };
        repairs.push(Repair {
            corrupt,
            got: given,
            missing,
            request_id: None,
            requested_at: now,
            from: context.setup.node,
            tries: 0,
            is_writing: false,
            damage: Vec::new(),
        });
        self.continue_repairs(context, now);
    }

    pub(crate) fn continue_repairs<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        now: Time,
    ) {
        let mut list = std::mem::take(&mut self.repairs.list);
        let mut at = 0;
        while at < list.len() {
            if self.step_repair(context, &mut list[at], now) {
                at += 1;
            } else {
                let repair = list.swap_remove(at);
                self.give_up_repair(context, repair);
            }
        }
        self.repairs.list = list;
    }

    /// Advances one repair. Returns false if the block cannot be repaired.
    fn step_repair<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        repair: &mut Repair,
        now: Time,
    ) -> bool {
        while let Some(&(slot, index)) = repair.missing.last() {
            let replica = &context.groups[slot];
            let Some(term) = replica.raft.term_at(Index(index)) else {
                return false;
            };
            let held = replica.window.get(Index(index));
            if let Some(entry) = held.filter(|entry| entry.term == term) {
                repair.got.push(record_of(replica.group.0, entry));
                repair.missing.pop();
                continue;
            }
            if let Ok(Some(sealed)) = replica.files.sealed.entry(index) {
                repair.got.push(OwnedRecord {
                    group: replica.group.0,
                    index,
                    term: sealed.term,
                    kind: Kind::Entry,
                    head: sealed.head.into(),
                    payload_crc: crc32fast::hash(&sealed.payload),
                    payload: sealed.payload.into(),
                });
                repair.missing.pop();
                continue;
            }
            let timeout = context.setup.patience();
            if repair.request_id.is_some() && now.since(repair.requested_at) < timeout {
                return true;
            }
            repair.tries += 1;
            if repair.tries > limits::REPAIR_TRIES_MAX {
                return false;
            }
            repair.from = context.other_holder(slot, repair.from);
            let bytes = limits::FETCH_PIECE_BYTES;
            repair.request_id = context.request_part(repair.from, slot, ENTRY, index, 0, bytes);
            repair.requested_at = now;
            return true;
        }
        if !repair.is_writing {
            repair.is_writing = context.io.wal.repair(&repair.corrupt, &repair.got);
            context.io.wal.submit(now.0);
        }
        true
    }

    /// Handles a peer's reply to a request for a corrupt entry. Returns false if no repair has a
    /// request with the reply's id.
    pub(crate) fn repair_entry_came<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        head: &PartHead,
        bulk: &Bytes,
        now: Time,
    ) -> bool {
        let mut list = self.repairs.list.iter_mut();
        let Some(repair) = list.find(|one| one.request_id == Some(head.id)) else {
            return false;
        };
        repair.request_id = None;
        let Some(&(slot, index)) = repair.missing.last() else {
            return true;
        };
        let replica = &context.groups[slot];
        let is_it = (head.group, head.number) == (replica.group.0, index);
        let term = replica.raft.term_at(Index(index));
        let answer = lone_entry(bulk, Index(index)).filter(|entry| Some(entry.term) == term);
        // If the reply is unusable, the next heartbeat sends the request to another peer.
        if let Some(entry) = answer.filter(|_| is_it && head.status == PartStatus::Ok) {
            repair.got.push(record_of(replica.group.0, &entry));
            repair.missing.pop();
            repair.tries = 0;
            context.metrics.maintenance.entries_refetched += 1;
            self.continue_repairs(context, now);
        }
        true
    }

    fn give_up_repair<I: Interfaces>(&mut self, context: &mut Context<'_, I>, repair: Repair) {
        for damage in repair.damage {
            self.cover_damage(context, damage);
        }
    }
}
