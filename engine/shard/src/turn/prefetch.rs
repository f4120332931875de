//! The prefetch stage, in which a leader proposes the writes that had to wait for old history (past
//! transfers that are not in memory). It also moves the horizon, the row at which old history ends.
//!
//! - For every write, the leader searches old history up to the highest horizon that any earlier log entry sets.
//! - A write that waits for the disk holds up only later writes of its own client.
//! - A write that would wait for a store or a peer is *deferred*: it is refused as "busy" while its
//!   pages are fetched, so that its client can send other payments meanwhile.
//! - A write and the entries with its prefetched rows are proposed in the same turn of the event loop,
//!   so no other entry comes between them.

use bytes::Bytes;
use machine::hooks;
use machine::ids::{Index, Time};
use machine::old_history::{Recall, Wait};
use machine::state_machine::{Asker, QueryProgress, Refusal, StateMachine};
use raft::effects::Role;

use crate::group::entry::{Entry, EntryHead, EntryKind};
use crate::group::prefetches::ParkedWrite;
use crate::group::replica::{Replica, Request};
use crate::limits;
use crate::turn::reply::Status;
use crate::turn::{Turn, decide, receive};

/// Passes the unapplied entries to a new leader's state machine, so that it learns how far earlier
/// leaders have moved the horizon (the end of old history).
fn show_tail(replica: &mut Replica) {
    let now = (replica.raft.term(), replica.restores);
    if replica.prefetches.shown != now
        && let Some(old) = replica.machine.old_history_mut()
    {
        replica.prefetches.shown = now;
        replica.prefetches.deferred.clear();
        let tail = (replica.applied.0 + 1..).map_while(|index| replica.window.get(Index(index)));
        for entry in
            tail.filter(|entry| entry.head.kind() == EntryKind::Command && !entry.head.is_packed())
        {
            old.expect(entry.head.operation, &entry.payload);
        }
    }
}

/// Begins the prefetch of a write on the leader. Returns the write if it needs no old history, `None` if the write must
/// wait, or an error status if the write is refused.
#[inline]
pub(crate) fn begin(
    replica: &mut Replica,
    request: Request,
    was_refused: bool,
) -> Result<Option<Request>, Status> {
    show_tail(replica);
    let mut progress = replica.prefetches.resume(&request);
    if !replica.prefetches.has_one_of(&request) {
        match replica
            .machine
            .recall(request.head.operation, &request.payload, &mut progress)
        {
            Recall::Ready(entries) if entries.is_empty() && was_refused => {
                return Err(Status::StateFull);
            }
            Recall::Ready(entries) if entries.is_empty() => return Ok(Some(request)),
            Recall::Busy => return Err(Status::Busy),
            _ => {}
        }
    }
    let prefetches = &mut replica.prefetches;
    if prefetches.parked.len() >= limits::RECALLS_MAX
        || prefetches.bytes >= limits::RECALL_BYTES_MAX
    {
        return Err(Status::Busy);
    }
    prefetches.park(ParkedWrite {
        request,
        progress: progress.into(),
        was_refused,
    });
    Ok(None)
}

/// The work that the shard must schedule for a group's waiting writes after the prefetch stage.
#[derive(Default)]
pub(crate) struct Needs {
    /// True if a write may be able to continue at once, so the shard must run another turn.
    pub(crate) turn: bool,
    /// True if a search may need pages that are not cached, so the shard must submit their reads.
    pub(crate) pages: bool,
}

/// Continues a group's prefetches, and proposes the writes whose prefetches are complete. No other
/// write of the group may be waiting to be proposed. `time` is the timestamp for new entries.
pub(crate) fn advance(
    replica: &mut Replica,
    slot: u32,
    turn: &mut Turn,
    now: Time,
    time: u64,
) -> Needs {
    let mut needs = Needs::default();
    if replica.raft.role() != Role::Leader || replica.is_void {
        redirect_all(replica, turn);
        return needs;
    }
    show_tail(replica);
    let (mut steps, all) = (0, std::mem::take(&mut replica.prefetches.parked));
    replica.prefetches.bytes = 0;
    for parked in all {
        let wait = wait_of(&replica.machine, &parked.progress());
        let prefetched = match wait {
            Wait::Remote | Wait::Failed => {
                let (request, leader) = (&parked.request, replica.raft.leader());
                turn.replies
                    .defer(request.connection, &request.head, leader);
                replica.prefetches.defer(parked);
                needs.turn = true;
                continue;
            }
            Wait::None if replica.prefetches.has_one_of(&parked.request) => Recall::Unfinished,
            Wait::None if steps < limits::RECALL_STEPS_PER_TURN => {
                let Request { head, payload, .. } = &parked.request;
                (steps, needs.turn, needs.pages) = (steps + 1, true, true);
                replica
                    .machine
                    .recall(head.operation, payload, &mut parked.progress())
            }
            _ => Recall::Unfinished,
        };
        let (connection, head) = (parked.request.connection, parked.request.head);
        let refusal = match prefetched {
            Recall::Unfinished => {
                replica.prefetches.park(parked);
                continue;
            }
            Recall::Ready(entries) if entries.is_empty() && is_still_full(replica, &parked) => {
                Status::StateFull
            }
            Recall::Ready(entries) => {
                if entries.into_iter().all(|(operation, body)| {
                    propose_own(replica, slot, operation, body, turn, now, time)
                }) && let Some(request) =
                    receive::for_log(replica, parked.request, &mut turn.preparation)
                {
                    replica.waiting.push_back(request);
                    decide::propose(replica, slot, turn, now, time);
                    continue;
                }
                Status::Busy
            }
            _ => Status::Busy,
        };
        turn.replies
            .refuse(connection, &head, refusal, replica.raft.leader());
    }
    move_horizon(replica, slot, turn, now, time);
    needs
}

/// Refuses the writes that wait on a replica which no longer leads.
fn redirect_all(replica: &mut Replica, turn: &mut Turn) {
    let leader = replica.raft.leader();
    for request in replica.prefetches.take_all() {
        (turn.replies).refuse(request.connection, &request.head, Status::NotLeader, leader);
    }
}

fn is_still_full(replica: &Replica, parked: &ParkedWrite) -> bool {
    let Request { head, payload, .. } = &parked.request;
    let requester = Asker {
        client: head.client,
        number: head.number,
    };
    parked.was_refused
        && hooks::admit_for(&*replica.machine, requester, head.operation, payload)
            == Err(Refusal::Full)
}

/// Returns whether the prefetch stage has something to do for this replica.
pub(crate) fn is_due(replica: &Replica) -> bool {
    let may_go = |parked: &ParkedWrite| wait_of(&replica.machine, &parked.progress()) != Wait::Disk;
    replica.prefetches.parked.iter().any(may_go) || due_horizon(replica).is_some()
}

/// Returns what an unfinished read or prefetch is waiting for, given its progress.
pub(crate) fn wait_of(machine: &dyn StateMachine, progress: &QueryProgress) -> Wait {
    machine
        .old_history()
        .map_or(Wait::None, |old| old.wait_of(progress))
}

fn due_horizon(replica: &Replica) -> Option<(u8, Vec<u8>)> {
    let (term, index) = replica.prefetches.moved;
    let is_under_way = term == replica.raft.term() && replica.applied < index;
    (replica.raft.role() == Role::Leader && !is_under_way).then_some(())?;
    replica.machine.old_history()?.due_horizon()
}

fn move_horizon(replica: &mut Replica, slot: u32, turn: &mut Turn, now: Time, time: u64) {
    if let Some((operation, payload)) = due_horizon(replica)
        && propose_own(replica, slot, operation, payload.clone(), turn, now, time)
        && let Some(old) = replica.machine.old_history_mut()
    {
        old.expect(operation, &payload);
        replica.prefetches.moved = (replica.raft.term(), replica.raft.last_index());
    }
}

/// Proposes a command for which no client waits. Returns false if the group does not take it now.
pub(crate) fn propose_own(
    replica: &mut Replica,
    slot: u32,
    operation: u8,
    body: Vec<u8>,
    turn: &mut Turn,
    now: Time,
    time: u64,
) -> bool {
    if turn.awaits_other_cores || replica.halted_child().is_some() {
        return false;
    }
    let range = replica.raft.propose(1, body.len() as u64);
    if let Ok(range) = &range {
        turn.stash.push_back(Entry {
            index: *range.start(),
            term: replica.raft.term(),
            head: EntryHead::command(replica.raft.commit(), time, 0, 0, operation)
                .at_level(replica.writes),
            payload_crc: crc32fast::hash(&body),
            payload: Bytes::from(body),
        });
    }
    decide::carry(replica, slot, turn, now);
    range.is_ok()
}
