//! Puts a client's queued calls into batches, and gives each batch a session. The ledger's client and an application's
//! client both use it. It does no I/O and reads no clock.
//!
//! - A session has one request in flight, so there are [`SESSIONS`] of them.
//! - A batch begins with the first queued call. The calls behind it join while they are alike and fit whole.
//! - If a batch is refused for the sake of one of its items, its calls return to the queue, and are sent in batches of
//!   half the size. So the refused item ends up alone, and the others are executed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use machine::ids::Time;

use crate::client::queue::Charge;
use crate::client::session::Session;

/// The number of batches that are in flight together, not counting those of sessions that were set aside.
pub const SESSIONS: usize = 4;

/// A call in the format of one protocol. It has one or more *items*, between which a batch may end.
pub trait Call {
    /// How much of a request and of its reply a batch has used.
    type Usage: Default;

    /// Returns the number of items that have no result yet.
    fn items(&self) -> usize;

    /// Adds up to `most` items to a batch's usage, and returns how many fit. An empty batch has room for one at least.
    fn fit(&self, usage: &mut Self::Usage, most: usize) -> usize;

    /// Returns whether both calls may be in one batch.
    fn is_like(&self, other: &Self) -> bool;

    /// Returns the bytes that the call counts against the limit of the queue.
    fn bytes(&self) -> usize;

    /// Returns the state that the batcher keeps in the call.
    fn allowance(&mut self) -> &mut Allowance;
}

/// What a call may take of a batch, and what it takes of the queue.
#[derive(Debug)]
pub struct Allowance {
    /// The most items in a batch that contains the call.
    pub items_max: usize,
    /// The call's share of the queue's limit, or `None` while the call is in a batch.
    pub charge: Option<Charge>,
}

impl Default for Allowance {
    fn default() -> Self {
        Self {
            items_max: usize::MAX,
            charge: None,
        }
    }
}

/// A client id with its session, and with its batch in flight.
#[derive(Debug)]
pub struct Sender<C> {
    /// The client id, which no other sender has.
    pub client: u128,
    /// The session, which numbers the requests.
    pub session: Session,
    /// The calls of the batch in flight.
    pub calls: Vec<C>,
    /// The number of items in that batch. If it has only one call, the call may have further items.
    pub items: usize,
    /// The time at which the request in flight was made, if there is one.
    pub sent_at: Option<Time>,
}

/// The calls that wait for a session, and the sessions with their batches.
#[derive(Debug)]
pub struct Batcher<C> {
    /// The calls that are not in a batch, in the order in which they are sent.
    pub queue: VecDeque<C>,
    /// The [`SESSIONS`] senders in use, followed by those that were [set aside](Self::set_aside).
    pub senders: Vec<Sender<C>>,
    queued: Arc<AtomicUsize>,
    last_client: u128,
}

impl<C: Call> Batcher<C> {
    /// Creates a batcher whose client ids count up from the random number `identity`. It counts the bytes of queued
    /// calls in `queued`.
    #[must_use]
    pub fn new(identity: u128, queued: Arc<AtomicUsize>) -> Self {
        let mut batcher = Self {
            queue: VecDeque::new(),
            senders: Vec::new(),
            queued,
            last_client: identity,
        };
        batcher.senders = (0..SESSIONS).map(|_| batcher.new_sender()).collect();
        batcher
    }

    /// Returns the counter of queued bytes.
    #[must_use]
    pub fn queued(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.queued)
    }

    /// Returns a nonzero client id that this batcher has not used.
    pub fn new_client(&mut self) -> u128 {
        self.last_client = self.last_client.wrapping_add(1).max(1);
        self.last_client
    }

    fn new_sender(&mut self) -> Sender<C> {
        Sender {
            client: self.new_client(),
            session: Session::default(),
            calls: Vec::new(),
            items: 0,
            sent_at: None,
        }
    }

    /// Returns the index of a sender that has no request in flight.
    #[must_use]
    pub fn idle(&self) -> Option<usize> {
        (self.senders.iter()).position(|sender| sender.sent_at.is_none())
    }

    /// Returns the index of the sender that has this client id.
    #[must_use]
    pub fn find(&self, client: u128) -> Option<usize> {
        (self.senders.iter()).position(|sender| sender.client == client)
    }

    /// Moves calls from the front of the queue into the next request of an idle sender.
    pub fn fill(&mut self, at: usize, now: Time) {
        let (mut calls, mut items, mut usage) = (Vec::<C>::new(), 0, C::Usage::default());
        while let Some(next) = self.queue.front_mut() {
            let items_max = next.allowance().items_max;
            let count = next.fit(&mut usage, items_max.saturating_sub(items));
            let is_whole = count == next.items();
            let joins = |first: &mut C| {
                is_whole && first.allowance().items_max == items_max && first.is_like(next)
            };
            if !calls.first_mut().is_none_or(joins) {
                break;
            }
            items += count;
            calls.extend(self.queue.pop_front());
            if !is_whole {
                break;
            }
        }
        self.begin(at, calls, items, now);
    }

    /// Makes `items` items of these calls the next request of an idle sender.
    pub fn begin(&mut self, at: usize, mut calls: Vec<C>, items: usize, now: Time) {
        for call in &mut calls {
            call.allowance().charge = None;
        }
        let sender = &mut self.senders[at];
        sender.session.begin();
        (sender.calls, sender.items, sender.sent_at) = (calls, items, Some(now));
    }

    /// Ends a sender's request, and returns its calls. A sender whose session was evicted or has used up its request
    /// numbers is replaced, because its client id may not get another session.
    pub fn end(&mut self, at: usize, is_evicted: bool) -> Vec<C> {
        let sender = &mut self.senders[at];
        sender.sent_at = None;
        let calls = std::mem::take(&mut sender.calls);
        if is_evicted || sender.session.is_used_up() {
            self.senders[at] = self.new_sender();
        }
        if at >= SESSIONS {
            self.senders.swap_remove(at);
        }
        calls
    }

    /// Ends all requests, and returns their calls.
    pub fn end_all(&mut self) -> Vec<C> {
        let senders = (0..self.senders.len()).rev();
        senders.flat_map(|at| self.end(at, false)).collect()
    }

    /// Gives a sender's place to a new sender. The old one is dropped when its request ends.
    pub fn set_aside(&mut self, at: usize) {
        let new = self.new_sender();
        let old = std::mem::replace(&mut self.senders[at], new);
        self.senders.push(old);
    }

    /// Counts a call that has left its batch against the limit of the queue.
    #[must_use]
    pub fn charged(&self, mut call: C) -> C {
        call.allowance().charge = Some(Charge::new(&self.queued, call.bytes()));
        call
    }

    /// Returns calls to the front of the queue, in their order.
    pub fn put_back(&mut self, calls: Vec<C>) {
        for call in calls.into_iter().rev() {
            self.queue.push_front(self.charged(call));
        }
    }

    /// Returns the calls of a batch with `items` items to the queue, to be sent in batches of half that size.
    pub fn halve(&mut self, mut calls: Vec<C>, items: usize) {
        for call in &mut calls {
            call.allowance().items_max = items.div_ceil(2);
        }
        self.put_back(calls);
    }
}

#[cfg(test)]
mod tests;
