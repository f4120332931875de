//! Deletes a replica's data if its group has moved to other nodes, or if its digest differs from the
//! majority's. It also lets such a replica return to its group.
//!
//! ```text
//! every voter confirms its copy -> vacant hard state durable -> log, state and files discarded
//! ```
//!
//! - All voters must confirm their copies within one round of requests. A voter confirms only if it has
//!   the state, the old history (past transfers) and the archived log. Until all have confirmed, this
//!   node may have the last copy of some of that data, and keeps serving it.
//! - If a crash leaves files behind, the voters must confirm their copies again before those files are
//!   deleted.
//! - A replica does not rejoin its group until its old files are deleted, because the new files would
//!   have the same names.

use std::collections::BTreeMap;

use machine::ids::{GroupId, Index, NodeId, Time};
use machine::state_machine::StateMachine;
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::transport::{ConnectionId, Transport};
use raft::effects::Role;
use wal::archive::FileKind;

use crate::context::{Context, Interfaces};
use crate::group::absence::Presence;
use crate::group::fault::Fault;
use crate::group::manifest::manifest_name;
use crate::io::DynIo;
use crate::log_archive::ArchivedLogs;
use crate::mutants::{Mutant, is_planted};
use crate::peers::frames;
use crate::peers::request_kinds::COMPLETE_COPY;
use crate::shard::background::Background;
use crate::shard::copies::MakeMachine;
use crate::shard::shared_state::SharedState;
use crate::snapshot::old_history;
use crate::turn::decide;
use crate::turn::reply::Status;

/// The maximum number of a core's groups whose data is discarded at the same time.
const DISCARDS_MAX: usize = 64;

enum Stage {
    /// The voters of the configuration with this generation are asked to confirm their copies.
    Confirming {
        request_id: u64,
        since: Time,
        generation: u64,
        awaited: Vec<NodeId>,
    },
    /// The hard state that marks the replica as vacant (without data) is being written, and the group's
    /// background work is ending.
    Recording,
    /// The files are being deleted.
    Deleting,
}

/// The replicas of one shard that are giving up their data.
#[derive(Default)]
pub(crate) struct Vacating {
    stages: BTreeMap<u32, Stage>,
}

impl Vacating {
    /// Takes the next step for each group that is leaving this node or returning to it. Call it at every heartbeat.
    pub(crate) fn tend<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        background: &mut Background,
        make_machine: &mut Option<MakeMachine>,
        now: Time,
    ) {
        if context.cluster.groups_held.is_none() && self.stages.is_empty() {
            return;
        }
        let is_discarding = |stage: &Stage| !matches!(stage, Stage::Confirming { .. });
        let mut discards = self
            .stages
            .values()
            .filter(|one| is_discarding(one))
            .count();
        for slot in 0..context.groups.replicas.len() as u32 {
            let stage = self.stages.remove(&slot);
            if !stage.as_ref().is_some_and(is_discarding) {
                follow_announcement(context, background, slot, now);
            }
            let (replica, Some(make_machine)) = (&context.groups[slot], &mut *make_machine) else {
                continue;
            };
            let next = match stage {
                Some(Stage::Recording) if is_quiet(context, background, slot) => {
                    let empty = make_machine(replica.group);
                    discard(context, background, slot, empty, now);
                    Some(Stage::Deleting)
                }
                Some(Stage::Deleting) if context.io.removing == 0 => {
                    let replica = &mut context.groups[slot];
                    if std::mem::take(&mut replica.is_rebuilding) && replica.announced.is_none() {
                        replica.rejoin();
                        decide::carry(replica, slot, context.turn, now);
                    }
                    None
                }
                Some(Stage::Recording | Stage::Deleting) => stage,
                _ if !has_needless_data(context, slot) => None,
                Some(Stage::Confirming {
                    since,
                    generation,
                    ref awaited,
                    ..
                }) if generation == replica.known_membership().generation()
                    && now.since(since) < context.setup.patience() =>
                {
                    let is_confirmed = awaited.is_empty() || is_planted(Mutant::CopiesUnconfirmed);
                    if is_confirmed && discards < DISCARDS_MAX {
                        discards += 1;
                        stop_work(context, background, slot, now);
                        record_vacancy(context, slot, now);
                        Some(Stage::Recording)
                    } else {
                        stage
                    }
                }
                _ => Some(request_confirmations(context, slot, now)),
            };
            self.stages.extend(next.map(|stage| (slot, stage)));
        }
    }

    /// Begins to discard a replica's data, so that the replica then recovers from its peers as if it had a new disk.
    pub(crate) fn rebuild<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        background: &mut Background,
        slot: u32,
        now: Time,
    ) {
        stop_work(context, background, slot, now);
        record_vacancy(context, slot, now);
        self.stages.insert(slot, Stage::Recording);
    }

    /// Records a voter's reply. Returns false if the frame is the reply to another request.
    pub(crate) fn reply_came(&mut self, head: &PartHead) -> bool {
        self.stages.values_mut().any(|stage| match stage {
            Stage::Confirming {
                request_id,
                generation,
                awaited,
                ..
            } if *request_id == head.id => {
                if head.status == PartStatus::Ok && head.total == *generation {
                    awaited.retain(|node| u64::from(node.0) != head.number);
                }
                true
            }
            _ => false,
        })
    }
}

/// Replies with the generation of the group's configuration if this node has a complete copy of the
/// group, and otherwise with the status `Missing`.
pub(crate) fn confirm_copy(
    shared: &SharedState,
    archived_log: &ArchivedLogs,
    io: &mut DynIo<'_>,
    connection: ConnectionId,
    head: &FetchHead,
) {
    let is_damaged_chapter =
        |fault: &Fault| (fault.name.group, fault.name.kind) == (head.number, FileKind::Chapter);
    let complete = shared
        .groups
        .replica(GroupId(head.number))
        .filter(|replica| {
            replica.is_sound()
                && !replica.is_absent()
                && !replica.raft.is_unconfirmed()
                && !replica.files.is_fetching
                && replica.applied.min(replica.durable) >= replica.raft.membership_index()
                && !old_history::lacks_rows(replica)
                && !archived_log.needs_peers(replica, io.wal)
                && !shared.metrics.faults.iter().any(is_damaged_chapter)
        });
    let content = complete.map(|replica| (replica.raft.membership().generation(), Vec::new()));
    // If the reply cannot be sent, the peer asks again in its next round.
    let _ = (io.transport).send(connection, frames::answer(head, shared.setup.node, content));
}

/// Implements [`crate::Shard::await_announcements`].
pub(crate) fn vacate_empty<I: Interfaces>(context: &mut Context<'_, I>, now: Time) {
    for slot in 0..context.groups.replicas.len() as u32 {
        if !context.groups[slot].is_vacant() && !has_data(context, slot) {
            record_vacancy(context, slot, now);
            context
                .turn
                .notices
                .withdraw_loss(context.groups[slot].group);
        }
    }
}

/// Makes a replica leave its group or rejoin it, according to the configuration that a peer has last
/// announced.
fn follow_announcement<I: Interfaces>(
    context: &mut Context<'_, I>,
    background: &mut Background,
    slot: u32,
    now: Time,
) {
    let replica = &mut context.groups[slot];
    let (Some(announced), raft) = (&replica.announced, &mut replica.raft) else {
        return;
    };
    // If the group has lost its quorum, an operator may have to recover it from this former member.
    let may_be_needed = announced.leader.is_none()
        && replica.presence != Presence::Vacant
        && raft.last_index() > Index(0)
        && raft.membership().target().is_some();
    let is_member = announced.membership.member(raft.id()).is_some() || may_be_needed;
    if is_member == (replica.presence == Presence::Member) {
        return;
    }
    let logged = (raft.last_known_id().term, raft.membership().generation());
    let is_outdated = (announced.term, announced.membership.generation()) < logged;
    if is_member {
        replica.rejoin();
    } else if is_outdated || raft.role() == Role::Leader {
        return;
    } else {
        replica.presence = Presence::Outside;
        if raft.is_unconfirmed() {
            // Count the votes as lost, because the members that could confirm this log as complete may
            // have left the cluster.
            raft.lose_votes(now);
        }
        // The entries that these reads wait for will not arrive.
        for (_, read) in replica.confirmed.drain(..) {
            (context.turn.replies).refuse(
                read.connection,
                &read.head,
                Status::NotLeader,
                announced.leader,
            );
        }
    }
    decide::carry(replica, slot, context.turn, now);
    if !is_member && !has_data(context, slot) {
        background.snapshots.cancel_fetch(context, slot, now);
        record_vacancy(context, slot, now);
    }
}

fn has_data<I: Interfaces>(context: &Context<'_, I>, slot: u32) -> bool {
    let (replica, files) = (&context.groups[slot], &context.groups[slot].files);
    replica.raft.last_known_id().index > Index(0)
        || replica.is_void
        || replica.base.is_some()
        || files.is_fetching
        || !files.strays.is_empty()
        || !files.sealed.files().is_empty()
        || context.io.wal.entries(replica.group.0).is_some()
}

/// Returns whether the replica has data of a group that has finished moving to other nodes.
///
/// Returns false on a node that was removed from the cluster, because such a node keeps its data folder unchanged.
fn has_needless_data<I: Interfaces>(context: &Context<'_, I>, slot: u32) -> bool {
    let replica = &context.groups[slot];
    let announced = replica.announced.as_ref().filter(|_| replica.is_outside());
    (!replica.is_vacant() || has_data(context, slot))
        && announced.is_some_and(|announced| {
            let membership = &announced.membership;
            membership.is_at_target()
                && membership
                    .pool()
                    .is_some_and(|pool| pool.has(context.setup.node))
        })
}

fn request_confirmations<I: Interfaces>(
    context: &mut Context<'_, I>,
    slot: u32,
    now: Time,
) -> Stage {
    let (replica, request_id) = (&context.groups[slot], context.cluster.peer_fetch.next_id());
    let membership = replica.known_membership();
    let awaited = Vec::from_iter(membership.members().iter().map(|member| member.node));
    let peers = awaited
        .iter()
        .filter_map(|node| context.cluster.peers.of_group(replica.group, *node));
    for connection in peers.filter_map(|peer| peer.connection) {
        // A request that cannot be sent is repeated in the next round.
        let request = frames::request(COMPLETE_COPY, request_id, replica.group.0);
        let _ = context.io.transport.send(connection, request);
    }
    Stage::Confirming {
        request_id,
        since: now,
        generation: membership.generation(),
        awaited,
    }
}

/// Ends the background work that writes files of the group, and prevents further such work from starting.
fn stop_work<I: Interfaces>(
    context: &mut Context<'_, I>,
    background: &mut Background,
    slot: u32,
    now: Time,
) {
    background.snapshots.cancel_fetch(context, slot, now);
    let (replica, archive) = (&mut context.groups[slot], &mut *context.io.archive);
    background
        .snapshots
        .maintenance
        .stop(slot, replica, archive, now);
    background.archived_log.sealing.stop(slot, archive, now);
    replica.is_void = true;
}

fn record_vacancy<I: Interfaces>(context: &mut Context<'_, I>, slot: u32, now: Time) {
    let replica = &mut context.groups[slot];
    replica.presence = Presence::Vacant;
    replica.raft.lose_votes(now);
    decide::carry(replica, slot, context.turn, now);
}

/// Returns whether the hard state that marks the replica as vacant is durable, and no background work
/// uses the group's files.
fn is_quiet<I: Interfaces>(context: &Context<'_, I>, background: &Background, slot: u32) -> bool {
    !context.turn.write_queue.has_writes_of(slot)
        && !background
            .snapshots
            .old
            .is_writing(context.groups[slot].group)
        && !background.snapshots.state_uploads.has(slot)
        && !background.archived_log.offloading.is_under_way(slot)
}

/// Replaces the replica by an empty one, releases its entries and starts to delete its files.
fn discard<I: Interfaces>(
    context: &mut Context<'_, I>,
    background: &mut Background,
    slot: u32,
    mut machine: Box<dyn StateMachine>,
    now: Time,
) {
    let (old, setup) = (&mut context.groups[slot], context.setup);
    let (group, mut raft) = (old.group, old.raft.clone());
    machine
        .hooks_mut()
        .assign_group(group.0, context.cluster.founding_groups);
    raft.discard_log(context.cluster.founding.clone(), setup.seed ^ now.0);
    raft.persist_hard_state_again();
    let sealed = old.files.sealed.files().iter();
    background.archived_log.sealing.bytes -= sealed.map(|file| file.bytes).sum::<u64>();
    old.vacate(raft, machine);
    decide::carry(old, slot, context.turn, now);
    background.snapshots.old.late.remove(&slot);
    background.archived_log.offloading.states_due.remove(&slot);
    context
        .metrics
        .faults
        .retain(|fault| fault.name.group != group.0);
    context.io.wal.restart(group.0);
    if !is_planted(Mutant::FilesLeftBehind) {
        context.io.archive.remove_group(now.0, group.0);
    }
    // Delete a file that does not exist. The completion of this request shows that the preceding
    // deletion of the group's files has finished.
    context.io.remove(manifest_name(group.0, Index(0)), now);
    context.turn.look_at_log = true;
}
