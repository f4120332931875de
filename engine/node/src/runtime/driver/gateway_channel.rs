//! An in-process channel between the gateway and a core of the same node.
//!
//! - The channel has a pair of queues for each thread of the gateway, so these
//!   threads share no queue. To the core, each queue pair looks like a client connection that opens once
//!   and never closes.
//! - Further pairs serve the ledger clients inside a server process. Such a client uses its pair just as a gateway
//!   thread does.
//! - Request bodies are shared, never copied. Their checksums travel with them, so the log still
//!   detects corruption in memory.
//! - Each direction preserves order. A receiver checks its queue and marks itself asleep under one
//!   lock, so no wake-up is lost.
//! - The queues need no limit of their own, because the gateway bounds its unanswered requests per
//!   core.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use machine::ids::Time;
use net::transport::{ConnectionId, Event, Frame, Outgoing, Remote};

use crate::runtime::driver::wake::Wake;

/// The connection id under which the core sees the first gateway thread's queue pair. The ids of the
/// other queue pairs count down from it. Socket ids count up from 1, and never get that far.
const CONNECTION: ConnectionId = ConnectionId(u64::MAX);

const fn connection_of(pair: usize) -> ConnectionId {
    ConnectionId(CONNECTION.0 - pair as u64)
}

/// The number of request bytes after which one poll stops taking requests from a gateway thread.
const LOOK_BYTES: usize = 8 << 20;
/// The maximum number of requests that one poll takes from a gateway thread.
const POLL_REQUESTS_MAX: usize = 1024;

/// The two-way channel between one core and the gateway. Each core has one if its node has a gateway or
/// belongs to a server. Clones share the same queues.
#[derive(Clone, Debug)]
pub struct GatewayChannel {
    pairs: Arc<[QueuePair]>,
    /// The index of the gateway thread that uses this handle, which selects its pair of queues.
    own: usize,
}

impl Default for GatewayChannel {
    fn default() -> Self {
        Self::with_pairs(1)
    }
}

/// The queues between a core and one thread of the gateway. No two queue pairs share a cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct QueuePair {
    requests: Direction<Frame>,
    answers: Direction<Outgoing>,
    /// True once the core has ended.
    is_closed: AtomicBool,
}

struct Direction<T> {
    /// True if the queue is not empty. The receiver reads this flag without taking the lock.
    has_news: AtomicBool,
    inner: Mutex<Inner<T>>,
    wake: OnceLock<Wake>,
}

struct Inner<T> {
    waiting: VecDeque<T>,
    is_asleep: bool,
}

impl<T> Default for Direction<T> {
    fn default() -> Self {
        Self {
            has_news: AtomicBool::new(false),
            inner: Mutex::new(Inner {
                waiting: VecDeque::new(),
                is_asleep: false,
            }),
            wake: OnceLock::new(),
        }
    }
}

impl<T> fmt::Debug for Direction<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Direction")
            .field("has_news", &self.has_news)
            .finish_non_exhaustive()
    }
}

impl<T> Direction<T> {
    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds items; wakes the receiver if it sleeps.
    fn put(&self, news: impl Iterator<Item = T>) {
        let mut inner = self.lock();
        inner.waiting.extend(news);
        let wakes = !inner.waiting.is_empty() && std::mem::take(&mut inner.is_asleep);
        self.has_news
            .store(!inner.waiting.is_empty(), Ordering::Release);
        drop(inner);
        if wakes && let Some(wake) = self.wake.get() {
            wake.wake();
        }
    }

    /// Takes queued items while `wants` accepts them.
    fn take(&self, mut wants: impl FnMut(&T) -> bool, mut to: impl FnMut(T)) {
        if !self.has_news.load(Ordering::Acquire) {
            return;
        }
        let mut inner = self.lock();
        inner.is_asleep = false;
        while inner.waiting.front().is_some_and(&mut wants) {
            to(inner.waiting.pop_front().expect("it is in front"));
        }
        self.has_news
            .store(!inner.waiting.is_empty(), Ordering::Release);
    }

    /// Returns true if the queue is empty. In that case the receiver is marked asleep, and the next
    /// sender wakes it.
    fn may_sleep(&self) -> bool {
        let mut inner = self.lock();
        inner.is_asleep = inner.waiting.is_empty();
        inner.is_asleep
    }
}

/// The gateway's end.
impl GatewayChannel {
    /// Creates a channel with this many pairs of queues.
    pub(crate) fn with_pairs(count: usize) -> Self {
        let pairs = (0..count).map(|_| QueuePair::default()).collect();
        Self { pairs, own: 0 }
    }

    pub(crate) fn pairs(&self) -> usize {
        self.pairs.len()
    }

    /// Returns the handle for the gateway's thread with this number.
    pub fn of_thread(&self, own: usize) -> Self {
        Self {
            own,
            ..self.clone()
        }
    }

    fn pair(&self) -> &QueuePair {
        &self.pairs[self.own]
    }

    /// Registers the handle that wakes the gateway when answers arrive.
    pub fn wakes_gateway(&self, wake: Wake) {
        // Each thread has a queue pair of its own, so this is set once.
        let _ = self.pair().answers.wake.set(wake);
    }

    /// Queues requests for the core.
    pub fn send_requests(&self, requests: impl Iterator<Item = Frame>) {
        self.pair().requests.put(requests);
    }

    /// Passes all queued answers to `to`.
    pub fn hear(&self, to: impl FnMut(Outgoing)) {
        self.pair().answers.take(|_| true, to);
    }

    /// Returns true if the core has ended. All its answers are queued by then.
    pub fn is_closed(&self) -> bool {
        self.pair().is_closed.load(Ordering::Acquire)
    }

    /// Returns true if no answer is queued. The next answer then wakes the gateway.
    pub fn gateway_may_sleep(&self) -> bool {
        self.pair().answers.may_sleep()
    }
}

/// The core's end of the channel. The core's transport treats each queue pair as a connection.
#[derive(Debug)]
pub(crate) struct CoreEnd {
    pairs: Arc<[QueuePair]>,
    is_open: bool,
    /// For each queue pair, the answers to hand to the gateway at the next flush.
    answers: Vec<Vec<Outgoing>>,
    /// The indexes of the queue pairs that have answers to flush.
    answered: Vec<usize>,
    /// The `Event::Sent` of flushed answers, which the next poll reports.
    left: Vec<Event>,
}

impl CoreEnd {
    /// Creates the core's end of a channel. `wake` is used to wake the core when requests arrive.
    pub(crate) fn of(GatewayChannel { pairs, .. }: GatewayChannel, wake: Wake) -> Self {
        for pair in pairs.iter() {
            let _ = pair.requests.wake.set(wake.clone());
        }
        Self {
            answers: pairs.iter().map(|_| Vec::new()).collect(),
            pairs,
            is_open: false,
            answered: Vec::new(),
            left: Vec::new(),
        }
    }

    /// Returns the gateway thread's queue pair that has this connection id, or `None` for a socket.
    pub(crate) fn pair_of(&self, connection: ConnectionId) -> Option<usize> {
        let pair = usize::try_from(CONNECTION.0 - connection.0).ok();
        pair.filter(|pair| *pair < self.pairs.len())
    }

    /// Appends a bounded number of each queue pair's queued requests to `events`.
    pub(crate) fn poll(&mut self, events: &mut Vec<Event>) {
        if !self.is_open {
            self.is_open = true;
            let opened = |pair| Event::Opened(connection_of(pair), Remote::Client);
            events.extend((0..self.pairs.len()).map(opened));
        }
        events.append(&mut self.left);
        for (number, pair) in self.pairs.iter().enumerate() {
            let (mut bytes, mut count) = (0, 0);
            let wants = |frame: &Frame| {
                let fits = bytes < LOOK_BYTES && count < POLL_REQUESTS_MAX;
                bytes += frame.bulk.len();
                count += 1;
                fits
            };
            let received = |frame| events.push(Event::Received(connection_of(number), frame));
            pair.requests.take(wants, received);
        }
    }

    /// Queues an answer for one gateway thread. The next flush delivers it.
    pub(crate) fn send(&mut self, pair: usize, frame: Outgoing) {
        if self.answers[pair].is_empty() {
            self.answered.push(pair);
        }
        self.answers[pair].push(frame);
    }

    /// Hands the queued answers to the gateway.
    pub(crate) fn flush(&mut self, now: impl FnOnce() -> Time) {
        if self.answered.is_empty() {
            return;
        }
        let at = now();
        for pair in self.answered.drain(..) {
            let answers = &mut self.answers[pair];
            let tokens = answers.iter().map(|frame| frame.token);
            let sent = |token| Event::Sent(connection_of(pair), token, at.0);
            self.left
                .extend(tokens.filter(|&token| token != 0).map(sent));
            self.pairs[pair].answers.put(answers.drain(..));
        }
    }

    /// Returns true if no request is queued. The next request then wakes the core.
    pub(crate) fn may_sleep(&self) -> bool {
        self.pairs.iter().all(|pair| pair.requests.may_sleep())
    }
}

impl Drop for CoreEnd {
    fn drop(&mut self) {
        for pair in self.pairs.iter() {
            pair.is_closed.store(true, Ordering::Release);
            pair.answers.wake.get().into_iter().for_each(Wake::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use machine::ids::Time;
    use net::frame::Kind;
    use net::transport::{Event, Frame, Outgoing, Remote};

    use super::{CONNECTION, CoreEnd, GatewayChannel, LOOK_BYTES};
    use crate::runtime::driver::wake::Wake;

    fn counting() -> (Wake, Arc<AtomicUsize>) {
        let count = Arc::new(AtomicUsize::new(0));
        let pulled = Arc::clone(&count);
        let wake = Wake::new(Arc::new(move || {
            pulled.fetch_add(1, Ordering::Relaxed);
        }));
        (wake, count)
    }

    fn request_frame(bulk: &Bytes) -> Frame {
        Frame {
            kind: Kind::REQUEST,
            head: Bytes::new(),
            bulk: bulk.clone(),
            bulk_crc: 0,
            began_at: 1,
            arrived_at: 1,
        }
    }

    fn requests_of(core_end: &mut CoreEnd) -> Vec<Bytes> {
        let mut events = Vec::new();
        core_end.poll(&mut events);
        let requests = events.into_iter().filter_map(|event| match event {
            Event::Received(CONNECTION, frame) => Some(frame.bulk),
            _ => None,
        });
        requests.collect()
    }

    #[test]
    fn it_opens_once_as_a_client() {
        let (wake, _) = counting();
        let mut core_end = CoreEnd::of(GatewayChannel::default(), wake);
        let mut events = Vec::new();
        core_end.poll(&mut events);
        assert!(matches!(
            events[..],
            [Event::Opened(CONNECTION, Remote::Client)]
        ));
        core_end.poll(&mut events);
        assert_eq!(events.len(), 1);
    }

    #[test]
    fn each_thread_of_the_gateway_hears_only_its_own_answers() {
        let channel = GatewayChannel::with_pairs(3);
        let mut core_end = CoreEnd::of(channel.clone(), counting().0);
        channel
            .of_thread(2)
            .send_requests([request_frame(&Bytes::new())].into_iter());
        assert!(!core_end.may_sleep());
        let mut events = Vec::new();
        core_end.poll(&mut events);
        let [_, _, Event::Opened(opened, _), Event::Received(from, _)] = events[..] else {
            panic!("{events:?}");
        };
        assert_eq!(opened, from);
        assert_eq!(core_end.pair_of(net::transport::ConnectionId(1)), None);
        core_end.send(core_end.pair_of(from).unwrap(), Outgoing::default());
        core_end.flush(|| Time(1));
        let has_answer = |thread| !channel.of_thread(thread).gateway_may_sleep();
        assert_eq!([0, 1, 2].map(has_answer), [false, false, true]);
    }

    #[test]
    fn questions_are_lent_in_order_and_wake_only_who_sleeps() {
        let (wake, woken) = counting();
        let channel = GatewayChannel::default();
        let mut core_end = CoreEnd::of(channel.clone(), wake);
        let bodies = [Bytes::from(vec![1; 64]), Bytes::from(vec![2; 64])];
        channel.send_requests(bodies.iter().map(request_frame));
        assert_eq!(woken.load(Ordering::Relaxed), 0, "it had not gone to sleep");
        assert!(!core_end.may_sleep(), "there is news");
        let came = requests_of(&mut core_end);
        assert_eq!(came, bodies);
        assert_eq!(came[0].as_ptr(), bodies[0].as_ptr());
        assert!(core_end.may_sleep());
        channel.send_requests(bodies.iter().map(request_frame));
        channel.send_requests(bodies.iter().map(request_frame));
        assert_eq!(woken.load(Ordering::Relaxed), 1, "who was woken is awake");
        assert_eq!(requests_of(&mut core_end).len(), 4);
    }

    #[test]
    fn one_look_takes_a_bounded_amount_and_leaves_the_rest_for_the_next() {
        let (wake, _) = counting();
        let channel = GatewayChannel::default();
        let mut core_end = CoreEnd::of(channel.clone(), wake);
        let quarter = Bytes::from(vec![0; LOOK_BYTES / 4]);
        channel.send_requests(std::iter::repeat_with(|| request_frame(&quarter)).take(6));
        assert_eq!(requests_of(&mut core_end).len(), 4);
        assert!(!core_end.may_sleep());
        assert_eq!(requests_of(&mut core_end).len(), 2);
        assert!(core_end.may_sleep());
    }

    #[test]
    fn answers_leave_with_the_flush_and_are_told_as_sent() {
        let (wake, woken) = counting();
        let channel = GatewayChannel::default();
        channel.wakes_gateway(wake);
        let mut core_end = CoreEnd::of(channel.clone(), counting().0);
        assert!(channel.gateway_may_sleep());
        let token = 7;
        core_end.send(
            0,
            Outgoing {
                token,
                ..Outgoing::bare(Kind::REPLY, &[5])
            },
        );
        assert_eq!(woken.load(Ordering::Relaxed), 0);
        core_end.flush(|| Time(9));
        core_end.flush(|| unreachable!("nothing is left to hand over"));
        assert_eq!(woken.load(Ordering::Relaxed), 1);
        let mut received = Vec::new();
        channel.hear(|answer| received.push(answer.head));
        assert_eq!(received, [[5]]);
        let mut events = Vec::new();
        core_end.poll(&mut events);
        assert!(matches!(events[1], Event::Sent(CONNECTION, 7, 9)));
    }

    #[test]
    fn the_end_of_the_core_closes_the_channel_and_wakes_its_user() {
        let ((wake, woken), channel) = (counting(), GatewayChannel::default());
        channel.wakes_gateway(wake);
        let core_end = CoreEnd::of(channel.clone(), counting().0);
        assert!(!channel.is_closed());
        drop(core_end);
        assert!(channel.is_closed());
        assert_eq!(woken.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn between_threads_nothing_is_lost_or_overslept() {
        const ROUNDS: u64 = 2_000;
        let channel = GatewayChannel::default();
        let requester = std::thread::current();
        channel.wakes_gateway(Wake::new(Arc::new(move || requester.unpark())));
        let core = {
            let channel = channel.clone();
            std::thread::spawn(move || {
                let me = std::thread::current();
                let wake = Wake::new(Arc::new(move || me.unpark()));
                let mut core_end = CoreEnd::of(channel, wake);
                let mut seen = 0;
                while seen < ROUNDS {
                    let came = requests_of(&mut core_end);
                    seen += came.len() as u64;
                    for body in came {
                        core_end.send(0, Outgoing::bare(Kind::REPLY, &body));
                    }
                    core_end.flush(|| Time(1));
                    if seen < ROUNDS && core_end.may_sleep() {
                        std::thread::park();
                    }
                }
            })
        };
        for round in 0..ROUNDS {
            let body = Bytes::copy_from_slice(&round.to_le_bytes());
            channel.send_requests(std::iter::once(request_frame(&body)));
            let mut received = None;
            while received.is_none() {
                channel.hear(|answer| received = Some(answer.head));
                if received.is_none() && channel.gateway_may_sleep() {
                    std::thread::park();
                }
            }
            assert_eq!(received.as_deref(), Some(&body[..]));
        }
        core.join().expect("the core ends");
    }
}
