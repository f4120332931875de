//! The decide stage, which passes requests to Raft and routes Raft's effects to the write queue, the peers, the state
//! machine and the timers.
//!
//! - The effects are drained after every call that changes Raft's state, so the entries of an
//!   effect are exactly those of the preceding call.
//! - Nothing in this stage waits for the disk, because Raft itself withholds the messages that
//!   depend on durability.

use std::collections::VecDeque;

use bytes::Bytes;
use machine::ids::{Index, Time};
use raft::config::Damage;
use raft::effects::{Append, HardState, Made, Role, RoleChange};
use raft::raft::ProposeError;

use crate::group::entry::{Entry, EntryHead, EntryKind};
use crate::group::replica::{Asked, Replica, Request};
use crate::metrics::notice::{Notice, Notices};
use crate::mutants::{Mutant, is_planted};
use crate::turn::Turn;
use crate::turn::persist::WriteQueue;
use crate::turn::reply::{Replies, Status};

/// Proposes as many of the replica's waiting requests as Raft accepts, and refuses the others.
pub(crate) fn propose(replica: &mut Replica, slot: u32, turn: &mut Turn, now: Time, wall: u64) {
    let bytes = replica
        .waiting
        .iter()
        .map(|request| request.payload.len() as u64)
        .sum();
    let count = u32::try_from(replica.waiting.len()).unwrap_or(u32::MAX);
    match replica.raft.propose(count, bytes) {
        Ok(range) => {
            let requests = std::mem::take(&mut replica.waiting);
            proposed(
                replica,
                &mut turn.stash,
                *range.start(),
                requests,
                now,
                wall,
            );
        }
        Err(ProposeError::Busy) if count > 1 => {
            propose_one_by_one(replica, slot, turn, now, wall);
            return;
        }
        Err(error) => refuse(replica, &mut turn.replies, status(error)),
    }
    carry(replica, slot, turn, now);
}

/// Proposes a receipt, which is an entry that records an upload to the object store. Returns false if
/// this replica is not the leader, or its group cannot take more entries.
pub(crate) fn propose_receipt(
    replica: &mut Replica,
    slot: u32,
    payload: Bytes,
    turn: &mut Turn,
    now: Time,
) -> bool {
    let Ok(range) = replica.raft.propose(1, payload.len() as u64) else {
        return false;
    };
    turn.stash.push_back(Entry {
        index: *range.start(),
        term: replica.raft.term(),
        head: EntryHead::made(replica.raft.commit(), 0, EntryKind::Receipt)
            .at_level(replica.writes),
        payload_crc: crc32fast::hash(&payload),
        payload,
    });
    carry(replica, slot, turn, now);
    true
}

/// Proposes the waiting requests one at a time, when Raft cannot take all of them. The rest is
/// answered with "busy".
fn propose_one_by_one(replica: &mut Replica, slot: u32, turn: &mut Turn, now: Time, wall: u64) {
    while let Some(request) = replica.waiting.pop_front() {
        match replica.raft.propose(1, request.payload.len() as u64) {
            Ok(range) => {
                let one = VecDeque::from([request]);
                proposed(replica, &mut turn.stash, *range.start(), one, now, wall);
                carry(replica, slot, turn, now);
            }
            Err(error) => {
                replica.waiting.push_front(request);
                refuse(replica, &mut turn.replies, status(error));
            }
        }
    }
}

/// Turns requests into entries, and records which connection waits for each.
fn proposed(
    replica: &mut Replica,
    stash: &mut VecDeque<Entry>,
    first: Index,
    requests: VecDeque<Request>,
    now: Time,
    wall: u64,
) {
    let term = replica.raft.term();
    let commit = replica.raft.commit();
    replica.asked_term = term;
    for (index, request) in (first.0..).map(Index).zip(requests) {
        let head = &request.head;
        let mut entry_head =
            EntryHead::command(commit, wall, head.client, head.number, head.operation)
                .at_level(replica.writes);
        if request.is_packed {
            entry_head = entry_head.packed();
        }
        let mut stamps = request.stamps;
        stamps.decided = now;
        replica.asked.push_back(Asked {
            index,
            connection: request.connection,
            head: request.head,
            stamps,
        });
        stash.push_back(Entry {
            index,
            term,
            head: entry_head,
            payload: request.payload,
            payload_crc: request.payload_crc,
        });
    }
}

/// Proposes the operation that the group's state machine has scheduled, such as an expiry. No
/// client waits for it. If Raft does not accept it now, it stays due.
pub(crate) fn propose_due(
    replica: &mut Replica,
    slot: u32,
    operation: u8,
    turn: &mut Turn,
    now: Time,
    wall: u64,
) {
    let body = replica.machine.hooks().schedule.due_body(operation);
    crate::turn::prefetch::propose_own(replica, slot, operation, body, turn, now, wall);
}

/// Requests one read index from Raft for all linearizable reads that wait in the replica.
pub(crate) fn confirm_reads(replica: &mut Replica, slot: u32, turn: &mut Turn, now: Time) {
    let requests = std::mem::take(&mut replica.waiting_reads);
    match replica.raft.read(now) {
        Ok(id) => replica.reads.push((id, requests)),
        Err(error) => refuse_reads(replica, &mut turn.replies, requests, status(error)),
    }
    carry(replica, slot, turn, now);
}

fn refuse_reads(replica: &Replica, replies: &mut Replies, requests: Vec<Request>, status: Status) {
    let leader = replica.raft.leader();
    for request in requests {
        replies.refuse(request.connection, &request.head, status, leader);
    }
}

/// Converts the reason why Raft rejected a proposal into the status for the client.
fn status(error: ProposeError) -> Status {
    match error {
        ProposeError::Busy => Status::Busy,
        _ => Status::NotLeader,
    }
}

/// Refuses all of the replica's requests that wait to be proposed.
pub(crate) fn refuse(replica: &mut Replica, replies: &mut Replies, status: Status) {
    let leader = replica.raft.leader();
    for request in replica.waiting.drain(..) {
        replies.refuse(request.connection, &request.head, status, leader);
    }
}

/// Drains the effects of the replica's Raft instance and queues the work that they call for. Call
/// it after every change of Raft's state.
pub(crate) fn carry(replica: &mut Replica, slot: u32, turn: &mut Turn, now: Time) {
    replica.touch(slot, &mut turn.touched);
    turn.effects.clear();
    replica.raft.drain(&mut turn.effects);
    record_damage(replica, slot, &mut turn.write_queue, &mut turn.notices, now);
    if let Some(persist) = turn.effects.persist.take() {
        if let Some(append) = &persist.append {
            take_entries(replica, &mut turn.stash, append, |entry| {
                turn.preparation.appended(entry, now)
            });
        }
        turn.write_queue.push(slot, persist);
    }
    turn.stash.clear();
    turn.outbound.extend(
        turn.effects
            .send
            .drain(..)
            .map(|(to, message)| (to, slot, message)),
    );
    if let Some(role) = turn.effects.role.take() {
        report_leader(replica, &role, &mut turn.notices, now);
        change_role(replica, role, &mut turn.replies);
    }
    if let Some(install) = turn.effects.install.take() {
        turn.installs.push((slot, install));
    }
    let mut ready = false;
    if let Some(commit) = turn.effects.commit.take() {
        assert!(commit >= replica.commit, "the commit index never regresses");
        replica.commit = commit;
        replica.stamp_committed(commit, now);
        ready = true;
    }
    for (id, confirmation) in turn.effects.reads.drain(..) {
        let Some(position) = replica.reads.iter().position(|(read, _)| *read == id) else {
            continue;
        };
        let (_, requests) = replica.reads.swap_remove(position);
        match confirmation {
            Ok(index) => {
                replica
                    .confirmed
                    .extend(requests.into_iter().map(|request| (index, request)));
                ready = true;
            }
            Err(_) => refuse_reads(replica, &mut turn.replies, requests, Status::NotLeader),
        }
    }
    if ready && !replica.is_ready {
        replica.is_ready = true;
        turn.ready.push(slot);
    }
    turn.timers.set(slot, turn.effects.wake);
}

/// Reports a change of the replica's `Damage` state, and queues a hard state that records it.
///
/// A loss is thus recorded before new entries replace the lost ones, and the record is cleared only after those entries
/// are written.
fn record_damage(
    replica: &mut Replica,
    slot: u32,
    write_queue: &mut WriteQueue,
    notices: &mut Notices,
    now: Time,
) {
    let damage = replica.raft.damage();
    if damage != replica.marked {
        if replica.marked == Damage::None {
            replica.damaged_since = now;
        }
        if !replica.is_absent() {
            notices.tell(Notice::of_damage(replica));
        }
        replica.marked = damage;
        let hard_state = HardState {
            term: replica.raft.term(),
            vote: replica.raft.vote(),
        };
        write_queue.mark(slot, hard_state);
    }
}

/// Moves the entries that Raft has appended from `stash` into the in-memory window of the log, after removing any
/// entries that they supersede. Calls `taken` with each entry.
fn take_entries(
    replica: &mut Replica,
    stash: &mut VecDeque<Entry>,
    append: &Append,
    mut taken: impl FnMut(&Entry),
) {
    if append.first <= replica.window.last() {
        replica.window.cut(append.first);
        replica.cut(append.first);
    }
    for index in (append.first.0..=append.last.0).map(Index) {
        let made = append.made.iter().find(|(at, _)| *at == index);
        let entry = match made {
            Some((_, made)) => made_entry(replica, index, made),
            None => loop {
                let entry = stash
                    .pop_front()
                    .expect("every entry that the core accepts is in hand");
                if entry.index == index {
                    break entry;
                }
            },
        };
        taken(&entry);
        replica.window.push(entry);
    }
}

/// Builds an entry that Raft created itself, which is an empty entry or a configuration.
fn made_entry(replica: &Replica, index: Index, made: &Made) -> Entry {
    let (kind, payload) = match made {
        Made::Empty => (EntryKind::Empty, Bytes::new()),
        Made::Configuration(membership) => {
            let mut payload = Vec::new();
            membership.encode(&mut payload);
            (EntryKind::Configuration, Bytes::from(payload))
        }
    };
    let target = replica.raft.membership().target();
    let level = target.map_or(0, |target| target.level).max(replica.writes);
    Entry {
        index,
        term: replica.raft.term(),
        head: EntryHead::made(replica.raft.commit(), 0, kind).at_level(level),
        payload_crc: crc32fast::hash(&payload),
        payload,
    }
}

/// Reports a change of the leader as a notice. An election that has produced no leader yet is not
/// reported.
fn report_leader(replica: &mut Replica, change: &RoleChange, notices: &mut Notices, now: Time) {
    let (group, term) = (replica.group, change.term);
    let leader = change.leader.map(|leader| (term, leader));
    let before = std::mem::replace(&mut replica.led_by, leader);
    if before == leader {
        return;
    }
    replica.led_since = now;
    match change.leader {
        _ if change.role == Role::Leader => notices.tell(Notice::Leads { group, term }),
        Some(leader) => notices.tell(Notice::Follows {
            group,
            term,
            leader,
        }),
        None => notices.tell(Notice::Leaderless { group, term }),
    }
}

/// Refuses the unanswered writes of a replica that has lost the leadership under which it accepted them. Those that
/// were already proposed get "unavailable", because their outcome is unknown.
fn change_role(replica: &mut Replica, change: RoleChange, replies: &mut Replies) {
    if change.role == Role::Leader && change.term == replica.asked_term {
        return;
    }
    for (connection, head, in_log) in replica.abandon() {
        let status = if in_log && is_planted(Mutant::DeposedRefuses) {
            Status::Busy
        } else if in_log {
            Status::Unavailable
        } else {
            Status::NotLeader
        };
        replies.refuse(connection, &head, status, change.leader);
    }
}
