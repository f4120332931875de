//! Admits the requests of clients, passes each to the component that serves it, and disconnects
//! the clients that do not read their replies.

use machine::ids::{GroupId, Time};
use net::request::RequestHead;
use net::transport::{ConnectionId, Frame, Transport};
use wal::Device;

use crate::clock::Clock;
use crate::context::NextRun;
use crate::io::Io;
use crate::limits;
use crate::log_archive::{self, ArchivedLogs};
use crate::mutants::{Mutant, is_planted};
use crate::operations::UNFINISHED;
use crate::shard::access::{Access, callers};
use crate::shard::background::Background;
use crate::shard::membership::orders::CORE;
use crate::shard::reads::queues::{Reads, Serving};
use crate::shard::reads::{CANCEL, CLAIM, PROBE};
use crate::shard::shared_state::SharedState;
use crate::shard::status::report_queue::ReportQueue;
use crate::snapshot::old_history::OldHistories;
use crate::turn::receive::{self, Received};
use crate::turn::reply::Status;
use crate::turn::{Turn, held_replies};

#[derive(Default)]
pub(crate) struct Clients {
    pub(super) access: Access,
    pub(super) reads: Reads,
    pub(super) reports: ReportQueue,
}

impl Clients {
    /// Handles a request. Returns false if it is malformed.
    pub(super) fn request(
        &mut self,
        shared: &mut SharedState,
        io: &mut Io<impl Device, impl Transport>,
        background: &mut Background,
        connection: ConnectionId,
        mut frame: Frame,
        now: Time,
    ) -> bool {
        shared.metrics.counts.requests += 1;
        let Some(mut head) = receive::parse(&frame) else {
            return false;
        };
        let open = shared.turn.replies.open.entry(connection).or_insert(0);
        *open += 1;
        let admitted = match *open > limits::CONNECTION_REQUESTS_MAX {
            true => Err(Status::Busy),
            false => callers::name_caller(shared, &io.transport, connection, &mut head, &mut frame),
        };
        if let Err(status) = admitted {
            shared.turn.replies.refuse(connection, &head, status, None);
            return true;
        }
        let group = GroupId(head.group);
        let wrong =
            is_planted(Mutant::WrongGroup) && shared.metrics.counts.requests.is_multiple_of(29);
        let neighbour = group.0.wrapping_add(shared.setup.cores.into());
        let group = if wrong && shared.groups.slots.contains_key(&GroupId(neighbour)) {
            GroupId(neighbour)
        } else {
            group
        };
        let (archived_log, old) = (&mut background.archived_log, &mut background.snapshots.old);
        let Some(slot) = shared.groups.slots.get(&group).copied() else {
            if let Some(slot) =
                self.request_without_slot(shared, &io.transport, connection, head, frame, now)
            {
                self.accepted(shared, &io.transport, old, slot, now);
            }
            return true;
        };
        let placements = &shared.cluster.placements;
        if head.operation == log_archive::ENTRIES && shared.groups[slot].is_outside() {
            receive::redirect(
                &shared.groups[slot],
                &mut shared.turn.replies,
                connection,
                &head,
            );
        } else if head.operation == log_archive::ENTRIES {
            self.limit_unsent(&mut shared.turn, &mut io.transport, archived_log);
            let context = &mut shared.context(io);
            archived_log.queue_read(context, connection, &head, &frame, slot, now);
        } else if head.operation == UNFINISHED {
            (self.reports).queue_request(&mut shared.turn, connection, &head, &frame.bulk);
        } else if held_replies::lacks_sites(&shared.groups[slot], placements, &head, &frame.bulk) {
            (shared.turn.replies).defer(connection, &head, Some(shared.setup.node));
        } else {
            let replica = &mut shared.groups[slot];
            let received = receive::accept(replica, &mut shared.turn, connection, head, frame, now);
            if received != Received::Done {
                self.accepted(shared, &io.transport, old, slot, now);
            }
        }
        true
    }

    /// Handles a request whose group field is not simply the id of one of this core's groups. If a replica has accepted
    /// the request for further processing, returns that replica's slot.
    fn request_without_slot(
        &mut self,
        shared: &mut SharedState,
        transport: &impl Transport,
        connection: ConnectionId,
        head: RequestHead,
        frame: Frame,
        now: Time,
    ) -> Option<u32> {
        let (reads, reports, body) = (&mut self.reads, &mut self.reports, &frame.bulk);
        match head.group {
            CORE => reports.queue_request(&mut shared.turn, connection, &head, body),
            PROBE | CANCEL => reads.probe_or_cancel(&mut shared.turn, connection, &head, now),
            CLAIM => reads.handle_lease_request(shared, transport, connection, &head, body, now),
            group if group < shared.setup.groups => {
                shared.metrics.counts.wrong_core += 1;
                let core = shared.setup.core_of(GroupId(group));
                shared.turn.replies.redirect(connection, &head, core);
            }
            _ => return reads.demanded(shared, transport, connection, head, frame, now),
        }
        None
    }

    /// Takes the request that a replica has just accepted, and passes it to the next stage of request processing.
    #[inline]
    fn accepted(
        &mut self,
        shared: &mut SharedState,
        transport: &impl Transport,
        old: &mut OldHistories,
        slot: u32,
        now: Time,
    ) {
        let replica = &mut shared.groups[slot];
        if let Some(read) = receive::take_local(replica) {
            self.reads.queue(shared, transport, slot, read, now);
            return;
        }
        if !replica.prefetches.is_empty() {
            shared.turn.prefetching.insert(slot);
            old.due.insert(slot);
        }
        if !replica.is_asking {
            replica.is_asking = true;
            shared.turn.deciding.push(slot);
        }
    }

    /// Gives the reads their share of the event-loop turn that started at `began`.
    pub(super) fn read(
        &mut self,
        shared: &mut SharedState,
        io: &mut Io<impl Device, impl Transport>,
        background: &mut Background,
        began: Time,
        clock: &impl Clock,
    ) -> NextRun {
        let mut deaf = Vec::new();
        let mut serving = Serving {
            replicas: &mut shared.groups.replicas,
            replies: &mut shared.turn.replies,
            deaf: &mut deaf,
            missing: &mut background.snapshots.old.due,
        };
        let written = io.wal.appended().0;
        let wants = self.reads.serve(&mut serving, began, written, clock);
        if deaf.is_empty() {
            return wants;
        }
        deaf.sort_unstable();
        deaf.dedup();
        let archived_log = &mut background.archived_log;
        for connection in deaf {
            self.close_deaf(
                &mut shared.turn,
                &mut io.transport,
                archived_log,
                connection,
            );
        }
        NextRun::Again
    }

    /// Frees memory for the next status report or reply with log entries, by disconnecting the clients
    /// that have left such replies unread for the longest time.
    pub(super) fn limit_unsent(
        &mut self,
        turn: &mut Turn,
        transport: &mut dyn Transport,
        archived_log: &mut ArchivedLogs,
    ) {
        while let Some(connection) = turn.replies.unsent.oldest_beyond_bound() {
            self.close_deaf(turn, transport, archived_log, connection);
        }
    }

    fn close_deaf(
        &mut self,
        turn: &mut Turn,
        transport: &mut dyn Transport,
        archived_log: &mut ArchivedLogs,
        connection: ConnectionId,
    ) {
        turn.replies.counts.deaf += 1;
        transport.close(connection);
        self.closed(turn, archived_log, connection);
    }

    /// Drops everything that waits to be sent to a client's connection.
    pub(super) fn closed(
        &mut self,
        turn: &mut Turn,
        archived_log: &mut ArchivedLogs,
        connection: ConnectionId,
    ) {
        turn.replies.closed(connection);
        self.reads.closed(connection);
        self.reports.closed(connection);
        archived_log.reads.closed(connection);
    }
}
