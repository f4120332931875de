//! The requests without a session. Each carries one slow read, or one call's cross-group chains.
//!
//! A window limits the bytes in flight, so that a client cannot flood the groups with open transactions. A request
//! counts against the window only for a short time after it was sent, so a request that waits long does not block the
//! others.

use std::collections::{BTreeMap, VecDeque};

use machine::ids::Time;
use net::tigerbeetle::message::Request;
use net::tigerbeetle::operation::MESSAGE_BYTES_MAX;
use node::client::batcher::SESSIONS;

use crate::service::coordinator::withdrawal::WITHOUT_SESSION;
use crate::service::gateway::limits::{SESSIONLESS_BYTES_MAX, SESSIONLESS_MAX};
use crate::service::ledger_client::call::QueuedCall;
use crate::service::ledger_client::dispatcher::{Outgoing, body_of};

/// A request counts against the window until it is this old. `WINDOW_BYTES` is the window's size in bytes.
const YOUNG_NS: u64 = 250_000_000;
const WINDOW_BYTES: usize = SESSIONS * MESSAGE_BYTES_MAX;

/// The bytes that each request counts against the window in addition to its events.
const OVERHEAD_BYTES: usize = 1_024;

const fn weight(call: &QueuedCall) -> usize {
    call.elements.len() + OVERHEAD_BYTES
}

#[derive(Debug, Default)]
pub(super) struct Sessionless {
    unsent: VecDeque<QueuedCall>,
    /// The calls in flight by their ascending client ids, each with the time at which it was sent.
    sent: BTreeMap<u128, (Time, QueuedCall)>,
    bytes: usize,
    /// The bytes that each request counts against the window, keyed by the time at which it stops
    /// counting and by its client id.
    young: BTreeMap<(Time, u128), usize>,
    young_bytes: usize,
}

impl Sessionless {
    pub(super) fn push(&mut self, call: QueuedCall) {
        self.unsent.push_back(call);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Returns the call in flight that has this client id.
    pub(super) fn call_of(&self, client: u128) -> Option<&QueuedCall> {
        self.sent.get(&client).map(|(_, call)| call)
    }

    pub(super) fn oldest_sent_at(&self) -> Option<Time> {
        self.sent.first_key_value().map(|(_, (at, _))| *at)
    }

    /// Returns the time at which the next request may be sent, unless only a reply can make room for it.
    pub(super) fn next_due(&self) -> Option<Time> {
        let next = weight(self.unsent.front()?);
        if self.sent.len() >= SESSIONLESS_MAX || self.bytes + next > SESSIONLESS_BYTES_MAX {
            return None;
        }
        match self.young.first_key_value() {
            Some(((until, _), _)) if self.young_bytes + next > WINDOW_BYTES => Some(*until),
            _ => Some(Time(0)),
        }
    }

    pub(super) fn may_send(&mut self, now: Time) -> bool {
        while let Some(oldest) = self
            .young
            .first_entry()
            .filter(|oldest| oldest.key().0 <= now)
        {
            self.young_bytes -= oldest.remove();
        }
        self.next_due().is_some_and(|due| due <= now)
    }

    /// Returns the request for the next call, under a client id that no other request has.
    pub(super) fn send(&mut self, client: u128, now: Time) -> Outgoing {
        let call = self.unsent.pop_front().expect("it may be sent");
        // The protocol does not allow 0 as the session or the request number.
        let request = Request {
            parent: WITHOUT_SESSION,
            client,
            session: 1,
            timestamp: 0,
            number: 1,
            operation: call.operation,
            latency: call.read_option,
            checksum: 0,
        };
        let (body, caller) = (body_of(std::slice::from_ref(&call)), call.caller);
        self.young
            .insert((now.plus(YOUNG_NS), client), weight(&call));
        (self.bytes, self.young_bytes) =
            (self.bytes + weight(&call), self.young_bytes + weight(&call));
        self.sent.insert(client, (now, call));
        Outgoing {
            request,
            body,
            caller,
            session: SESSIONS,
        }
    }

    /// Removes a request that has ended, and returns its call.
    pub(super) fn take(&mut self, client: u128) -> Option<QueuedCall> {
        let (sent_at, call) = self.sent.remove(&client)?;
        self.bytes -= weight(&call);
        self.young_bytes -= self
            .young
            .remove(&(sent_at.plus(YOUNG_NS), client))
            .unwrap_or(0);
        Some(call)
    }

    /// Drops the calls for which `is_needless` is true. Returns the client ids of the dropped calls that were in
    /// flight.
    pub(super) fn drop_if(&mut self, is_needless: impl Fn(&QueuedCall) -> bool) -> Vec<u128> {
        self.unsent.retain(|call| !is_needless(call));
        let sent = self.sent.iter().filter(|(_, (_, call))| is_needless(call));
        let clients = Vec::from_iter(sent.map(|(client, _)| *client));
        clients.iter().for_each(|client| _ = self.take(*client));
        clients
    }

    pub(super) fn take_all(&mut self) -> Vec<QueuedCall> {
        let Self { unsent, sent, .. } = std::mem::take(self);
        sent.into_values()
            .map(|(_, call)| call)
            .chain(unsent)
            .collect()
    }
}
