//! The apply stage, which applies committed entries to the state machine and releases the reads
//! that waited for them.
//!
//! - Each entry is applied exactly once and in order.
//! - One turn of the event loop applies a bounded number of bytes and entries, and the rest waits for
//!   the next turn.
//! - The result of an entry is sent to its client if the request was proposed on this node and
//!   still waits.

use machine::batch::Batch;
use machine::caller;
use machine::ids::Index;
use machine::ownership::Ownership;
use machine::state_machine::StateMachine;
use net::demand::Demand;

use crate::clock::Clock;
use crate::group::digests::Digests;
use crate::group::entry::{Entry, EntryKind};
use crate::group::receipt::Receipt;
use crate::group::replica::{Asked, Replica, Request};
use crate::limits;
use crate::mutants::{Mutant, is_planted};
use crate::turn::prepare::Preparation;
use crate::turn::reply::{HeldReply, Position, Replies, Status};

/// The minimum size in bytes that an entry counts as when the backlog is estimated. It represents the fixed cost of
/// applying an entry.
const ENTRY_BYTES_MIN: usize = 1024;
/// The bytes of small entries that a turn may apply beyond its budget, so that small requests do
/// not wait for the full batches of other groups.
const SPARE_BYTES: usize = 16 * 1024;

/// The number of entries and bytes that one turn may still apply.
#[derive(Debug)]
pub(crate) struct Budget {
    entries: usize,
    bytes: usize,
    spare_bytes: usize,
}

impl Budget {
    /// Returns whether the regular budget is used up, so that at most some small entries may still
    /// be applied.
    pub(crate) const fn is_spent(&self) -> bool {
        self.entries == 0 || self.bytes == 0
    }

    /// Charges an entry of this size to the budget. Returns false if the entry has to wait for the
    /// next turn.
    const fn take(&mut self, bytes: usize) -> bool {
        if !self.is_spent() {
            self.bytes = self.bytes.saturating_sub(bytes);
        } else if self.entries > 0 && bytes <= self.spare_bytes {
            self.spare_bytes -= bytes;
        } else {
            return false;
        }
        self.entries -= 1;
        true
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            entries: limits::APPLY_ENTRIES_PER_TURN,
            bytes: limits::APPLY_BYTES_PER_TURN,
            spare_bytes: SPARE_BYTES,
        }
    }
}

/// Applies the replica's committed entries, as far as the budget allows and they are in memory.
/// Returns true if more entries are left to apply.
pub(crate) fn apply_entries(
    replica: &mut Replica,
    replies: &mut Replies,
    budget: &mut Budget,
    scratch: &mut Vec<u8>,
    preparation: &mut Preparation,
    clock: &impl Clock,
) -> bool {
    if replica.is_void {
        return false;
    }
    let upto = match is_planted(Mutant::AppliesUncommitted) {
        true => replica.raft.last_index(),
        false => replica.commit,
    };
    while replica.applied < upto && replica.heir().is_none() {
        let index = replica.applied.next();
        let Some(entry) = replica.window.get(index) else {
            break;
        };
        if !budget.take(entry.plain_bytes().max(1)) {
            break;
        }
        scratch.clear();
        replica.time.applies(entry.head.time.get());
        let is_sampled = is_sample_due(&mut replica.digests, entry, index);
        raise(&mut replica.machine, &mut replica.level, entry.head.level);
        let is_command = entry.head.kind() == EntryKind::Command;
        let is_unnamed = is_command && caller::is_missing(&replica.machine, entry.head.operation);
        let mut batched = None;
        let apply = |plain: &[u8]| {
            batched = Batch::of(entry.head.operation, plain).map(|batch| batch.operation());
            execute(&mut *replica.machine, entry, plain, scratch)
        };
        let has_moved = is_command && preparation.with_plain(entry, apply);
        if entry.head.kind() == EntryKind::Receipt
            && let Some(receipt) = Receipt::parse(&entry.payload)
        {
            replica.files.received(&receipt);
        }
        replica.applied = index;
        let upkeep = replica.machine.hooks_mut();
        let (sites, is_forgotten) = (upkeep.take_sites(), upkeep.take_forgotten());
        match replica.take_asked(index) {
            Some(request) if is_forgotten => {
                replies.refuse_as_forgotten(request.connection, &request.head)
            }
            Some(request) if is_unnamed || has_moved => {
                let status = [Status::Busy, Status::UnknownGroup][usize::from(has_moved)];
                let leader = replica.raft.leader();
                replies.refuse(request.connection, &request.head, status, leader);
            }
            Some(mut request) => {
                request.head.operation = batched.unwrap_or(request.head.operation);
                request.stamps.applied = clock.now();
                answer(replies, replica, request, sites, std::mem::take(scratch));
            }
            None => {}
        }
        if is_sampled {
            replica.sample_digest(clock);
        }
    }
    replies.look_for_damage(replica);
    replica.reach(replica.level);
    replica.raft.applied(replica.applied);
    replica.applied < replica.commit
        && replica.heir().is_none()
        && replica.window.get(replica.applied.next()).is_some()
}

/// Returns whether the replica samples its digest after it has applied this entry.
fn is_sample_due(digests: &mut Digests, entry: &Entry, index: Index) -> bool {
    let is_receipt =
        entry.head.kind() == EntryKind::Receipt && !is_planted(Mutant::ReceiptsNotSampled);
    digests.applies(entry.head.time.get()) || is_receipt && digests.is_due_after_receipt(index)
}

/// Applies a command. `plain` is its unpacked payload. Returns true if the command was refused because a split has
/// moved its data to another group.
#[inline]
fn execute(
    machine: &mut dyn StateMachine,
    entry: &Entry,
    plain: &[u8],
    reply: &mut Vec<u8>,
) -> bool {
    let command = entry.command_with(plain);
    machine.apply_for(entry.head.asker(), command, reply);
    let has_moved = |own: &dyn Ownership| own.refuses(command.operation, plain);
    reply.is_empty() && machine.hooks().placement.ownership().is_some_and(has_moved)
}

/// Returns whether a replica has a large backlog of committed entries to apply. Such a follower
/// delays its replies to the leader (backpressure).
///
/// Entries are stored many times faster than they are applied. Without the delay, the follower
/// would fill its memory, and could become a voter or the leader seconds before it can serve.
pub(crate) fn lags(replica: &Replica) -> bool {
    backlog_exceeds(replica, limits::UNAPPLIED_BYTES_MAX)
}

/// Returns whether the committed entries that the replica is ready to apply add up to more than `bytes_max`.
pub(crate) fn backlog_exceeds(replica: &Replica, bytes_max: usize) -> bool {
    let indexes = replica.applied.0 + 1..=replica.commit.0;
    let mut entries = indexes.map_while(|index| replica.window.get(Index(index)));
    let mut bytes = 0;
    replica.is_ready
        && entries.any(|entry| {
            bytes += entry.plain_bytes().max(ENTRY_BYTES_MIN);
            bytes > bytes_max
        })
}

/// Queues the reply to a write, or holds the reply back if the client or the state machine demands more
/// copies of the entry than a commit needs.
#[inline]
fn answer(replies: &mut Replies, replica: &Replica, request: Asked, sites: u8, body: Vec<u8>) {
    let position = Position {
        index: request.index,
        term: replica.raft.term(),
        leader: replica.raft.leader(),
    };
    let durability = match Demand::decode(request.head.group) {
        Some((Demand::Durable(durability), _)) => Some(durability),
        _ => None,
    };
    if durability.is_none() && sites == 0 {
        return replies.answer(
            request.connection,
            &request.head,
            position,
            body,
            request.stamps,
        );
    }
    let group = replica.group;
    replies.held.push(HeldReply {
        group,
        durability,
        sites,
        request,
        position,
        body,
    });
}

/// Raises a state machine's format level if `level` is above `announced`, which tracks the highest level
/// passed to it so far.
pub fn raise(machine: &mut dyn StateMachine, announced: &mut u8, level: u8) {
    if level > *announced {
        *announced = level;
        machine.hooks_mut().raise(level);
    }
}

/// Removes and returns the confirmed reads whose index is applied.
#[inline]
pub(crate) fn take_reads(replica: &mut Replica) -> Vec<Request> {
    if replica.confirmed.is_empty() || replica.is_void {
        return Vec::new();
    }
    let applied = replica.applied;
    let is_due =
        |(index, _): &mut (Index, Request)| *index <= applied || is_planted(Mutant::ReadsTooEarly);
    let due = replica.confirmed.extract_if(.., is_due);
    due.map(|(_, request)| request).collect()
}

/// Evicts applied and durable entries from the replica's in-memory window of the log until at most
/// `keep_bytes` remain. Returns the number of bytes freed.
pub(crate) fn trim(replica: &mut Replica, keep_bytes: usize) -> usize {
    if is_planted(Mutant::NothingTrimmed) {
        return 0;
    }
    replica
        .window
        .trim(replica.applied.min(replica.durable), keep_bytes)
}
