//! Keeps the requests of certificate-authenticated clients and auditors (read-only users) from
//! affecting anybody else.
//!
//! The transport has already checked that the holder's role may send the operation. This module prevents the misuse of
//! permitted operations.
//!
//! - The state machine corrects a request's claims about its sender, such as the session's client
//!   identity or the latest timestamp that the sender has seen ([`machine::hooks::Admitting::confine`]).
//! - A request gets "busy" while it needs a later timestamp than its sender is allowed to use yet.
//! - An auditor's write is refused, unless the state machine has made it harmless by such a correction.
//! - An auditor gets a session that no group stores, because reads can safely be repeated.
//! - A client's registrations and an auditor's writes are rate limited. Further ones get "busy".
//!
//! Nodes, operators and connections without TLS are trusted.

use bytes::Bytes;
use machine::ids::Time;
use machine::sender::Sender;
use machine::sessions::{Outcome, Verdict};
use machine::state_machine::{Admission, Refusal};
use net::frame::Kind;
use net::request::{RequestHead, Status};
use net::tls::name::Holder;
use net::transport::{Event, Frame, Transport};
use zerocopy::IntoBytes;

use crate::clock::Clock;
use crate::group::replica::Stamps;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::operations::{REGISTER, RESERVED, SESSION_OF};
use crate::peers::clock_exchange::APART_NS;
use crate::shard::access::Access;
use crate::shard::access::allowances::Rate;
use crate::shard::shared_state::SharedState;
use crate::turn::receive;
use crate::turn::reply::Position;

/// The rate at which a client may register sessions. Session numbers have 32 bits and are never used twice, and at this
/// rate they last for over a year.
const REGISTRATIONS: Rate = Rate {
    burst: 1_000,
    per_second: 100,
};
/// The number of log entries that an auditor's requests may append per second on one core.
///
/// On a core with many groups, the limit is instead `ENTRIES_PER_GROUP` per group, which is enough for one query over
/// all groups.
const ENTRIES_PER_SECOND: u64 = 200;
const ENTRIES_PER_GROUP: u64 = 4;
/// The session number that all auditors share.
const AUDITORS_SESSION: u32 = u32::MAX;

/// The head of a request, with its sender and the slot of its group.
struct Incoming {
    holder: Holder,
    slot: usize,
    head: RequestHead,
}

/// The immediate reply to a request that is not passed on: a body, or the status of a refusal.
type Reply = Result<Vec<u8>, Status>;

/// Returns the reply to an auditor's request about its session, or `None` for any other operation.
fn about_auditors_session(operation: u8, wall: u64) -> Option<Vec<u8>> {
    let verdict = Verdict {
        index: 0.into(),
        time: wall.max(1).into(),
        session: AUDITORS_SESSION.into(),
        outcome: (Outcome::Done as u32).into(),
    };
    match operation {
        REGISTER => Some(verdict.as_bytes().to_vec()),
        SESSION_OF => Some([AUDITORS_SESSION, 0, 0].map(u32::to_le_bytes).concat()),
        _ => None,
    }
}

impl Access {
    /// Rewrites the request in an event, if there is one, so that it asks only for what its sender is allowed. Returns
    /// the event, or `None` if the request has been answered or refused instead.
    #[inline]
    pub(crate) fn confine(
        &mut self,
        shared: &mut SharedState,
        transport: &impl Transport,
        mut event: Event,
        now: Time,
        clock: &impl Clock,
    ) -> Option<Event> {
        if let Event::Received(connection, frame) = &mut event
            && frame.kind == Kind::REQUEST
            && let Some(holder) = transport.holder(*connection)
            && !matches!(holder, Holder::Node(_) | Holder::Operator(_))
            && let Some(head) = receive::parse(frame)
            && let Some(slot) = super::slot_of_request(&shared.groups, &head)
            && let request = (Incoming { holder, slot, head })
            && let Some(reply) = self.confine_request(shared, request, frame, now, clock.wall())
        {
            let (replica, replies) = (&shared.groups.replicas[slot], &mut shared.turn.replies);
            let position = Position::applied(replica);
            let stamps = Stamps::without_entry(now, now);
            shared.metrics.counts.requests += 1;
            *replies.open.entry(*connection).or_insert(0) += 1;
            match reply {
                Ok(body) => replies.answer(*connection, &head, position, body, stamps),
                Err(status) => replies.refuse(*connection, &head, status, position.leader),
            }
            return None;
        }
        Some(event)
    }

    /// Rewrites a request's frame so that it asks only for what its sender is allowed. Returns a reply if the request
    /// must not be passed on.
    fn confine_request(
        &mut self,
        shared: &mut SharedState,
        request: Incoming,
        frame: &mut Frame,
        now: Time,
        wall: u64,
    ) -> Option<Reply> {
        let (holder, slot, mut head) = (request.holder, request.slot, request.head);
        let only_reads = !matches!(holder, Holder::Client(_));
        if only_reads && let Some(body) = about_auditors_session(head.operation, wall) {
            return Some(Ok(body));
        }
        let entries =
            ENTRIES_PER_SECOND.max(ENTRIES_PER_GROUP * shared.groups.replicas.len() as u64);
        let replica = &mut shared.groups.replicas[slot];
        let fastest = wall.saturating_add(shared.cluster.time.fastest_peer(now, wall));
        let own = replica.entry_time(now, wall);
        // While the groups' time is far ahead of the wall clocks, each group learns the others' time only once a
        // second. So allow timestamps up to `APART_NS` beyond this group's time, or else every cross-group transaction
        // would wait for the group that is behind.
        let is_ahead = own > wall.saturating_add(APART_NS);
        let fastest = if is_ahead {
            own.saturating_add(APART_NS)
        } else {
            fastest
        };
        let latest_time = if only_reads { own } else { own.max(fastest) };
        let sender = Sender::new(machine::sender::hash_name(&holder), only_reads, latest_time);
        if replica
            .machine
            .hooks()
            .admitting
            .is_early(sender, head.operation, &frame.bulk)
        {
            return Some(Err(Status::Busy));
        }
        let replaced =
            replica
                .machine
                .hooks()
                .admitting
                .confine(sender, head.operation, &frame.bulk);
        let is_harmless = replaced.is_some();
        if let Some((operation, payload)) = replaced {
            if payload.len() > PAYLOAD_BYTES_MAX {
                return Some(Err(Status::TooLarge));
            }
            head.operation = operation;
            frame.head = Bytes::copy_from_slice(&head.encode());
            (frame.bulk_crc, frame.bulk) = (crc32fast::hash(&payload), payload.into());
        }
        // Only writes are refused as "busy" or "full", so these refusals also identify a write.
        let is_auditors_write = only_reads
            && !RESERVED.contains(&head.operation)
            && matches!(
                replica.machine.admit(head.operation, &frame.bulk),
                Ok(Admission::Write) | Err(Refusal::Busy | Refusal::Full)
            );
        let rate = match head.operation {
            REGISTER => REGISTRATIONS,
            _ if !is_auditors_write => return None,
            _ if !is_harmless => return Some(Err(Status::UnknownOperation)),
            _ => Rate {
                burst: entries,
                per_second: entries,
            },
        };
        (!self.allowances.take(holder, rate, now)).then_some(Err(Status::Busy))
    }
}
