//! Records the caller and the true arrival time of each request in progress, for the latency
//! measurements.
//!
//! - Such a record (an *origin*) is kept only if it adds something to the request's head, and only until the request's
//!   reply has left, the request is refused, or its connection closes.

use machine::caller::Caller;
use machine::ids::Time;
use net::request::RequestHead;
use net::tls::name::Holder;
use net::transport::{ConnectionId, Event, Frame, Transport};
use net::waits::Waits;
use rustc_hash::FxHashMap;

/// Requests from one read of a socket get different arrival times only if the core had not polled for this
/// many nanoseconds.
const UNPOLLED_NS_MIN: u64 = 1_000_000;

/// What the latency measurements need to know about a request in addition to the request's head.
#[derive(Debug)]
pub(crate) struct Origin {
    /// The operation as it was sent, before it was wrapped with its caller's name.
    pub(crate) operation: u8,
    /// The name of the caller for whom the request claims to be sent.
    pub(crate) claimed: Option<Caller>,
    pub(crate) waits: Waits,
}

impl Origin {
    /// Returns the default for a request about which nothing beyond its head was recorded.
    pub(crate) fn plain(operation: u8) -> Self {
        Self {
            operation,
            claimed: None,
            waits: Waits::default(),
        }
    }
}

/// The origins of one core's requests, by connection and request id.
#[derive(Debug, Default)]
pub(crate) struct Origins {
    all: FxHashMap<(ConnectionId, u64), Origin>,
    polled_at: Time,
}

impl Origins {
    pub(crate) fn insert(&mut self, connection: ConnectionId, id: u64, origin: Origin) {
        self.all.insert((connection, id), origin);
    }

    pub(crate) fn get(&self, connection: ConnectionId, id: u64) -> Option<&Origin> {
        self.all.get(&(connection, id))
    }

    #[inline]
    pub(crate) fn take(&mut self, connection: ConnectionId, id: u64) -> Option<Origin> {
        match self.all.is_empty() {
            true => None,
            false => self.all.remove(&(connection, id)),
        }
    }

    pub(crate) fn closed(&mut self, connection: ConnectionId) {
        self.all.retain(|(of, _), _| *of != connection);
    }

    /// Corrects the arrival times of the requests that a poll at the time `now` has returned. Returns the
    /// earliest arrival of any frame since the previous poll, or `now`.
    ///
    /// The kernel gives all requests of one socket read the arrival time of the last one. The earlier ones
    /// are moved back by the differences between their sender's timestamps, but not to before the previous
    /// poll.
    pub(crate) fn date(&mut self, events: &mut [Event], now: Time) -> Time {
        let polled_at = std::mem::replace(&mut self.polled_at, now);
        if now.since(polled_at) < UNPOLLED_NS_MIN {
            return now;
        }
        let (mut earliest, mut last) = (now, None);
        for event in events.iter_mut().rev() {
            let Event::Received(connection, frame) = event else {
                continue;
            };
            if frame.began_at < polled_at.0 {
                continue;
            }
            let read = (*connection, frame.began_at);
            match (last, sent_at(frame)) {
                (Some((last_read, last_sent_at)), Some(sent_at)) if last_read == read => {
                    let earlier_by = u64::saturating_sub(last_sent_at, sent_at);
                    frame.began_at = frame.began_at.saturating_sub(earlier_by).max(polled_at.0);
                }
                (_, sent_at) => {
                    last = sent_at.map(|sent_at| (read, sent_at));
                    earliest = earliest.min(Time(frame.began_at));
                }
            }
        }
        earliest
    }
}

fn sent_at(frame: &Frame) -> Option<u64> {
    let head = RequestHead::decode(RequestHead::split_name(&frame.head).0).ok()?;
    (frame.kind == net::frame::Kind::REQUEST).then_some(head.sent_at)
}

/// Returns the name under which the slowest requests and the busiest clients show a request's caller.
///
/// A caller without a name is shown by its address (or by the node that forwarded the request) and the first digits of
/// its client id. All sessions of one ledger client share those digits.
pub(crate) fn caller_name(
    transport: &dyn Transport,
    connection: ConnectionId,
    claimed: Option<Caller>,
    client: u128,
) -> String {
    let place = match (transport.holder(connection), claimed) {
        (None | Some(Holder::Node(_)), Some(claimed)) => return claimed.to_string(),
        (Some(node @ Holder::Node(_)), None) => node.to_string(),
        (Some(holder), _) => return holder.to_string(),
        (None, None) => (transport.remote_address(connection))
            .map_or_else(|| Caller::LOCAL.to_string(), |address| address.to_string()),
    };
    match client >> 96 {
        0 => place,
        digits => format!("{place} #{digits:08x}"),
    }
}

#[test]
fn requests_of_one_read_are_dated_by_their_senders_clock_but_not_before_the_last_poll() {
    const MILLISECOND: u64 = 1_000_000;
    let request = |connection, sent_ms: u64| {
        let head = RequestHead {
            sent_at: sent_ms * MILLISECOND,
            ..RequestHead::default()
        };
        let frame = Frame {
            kind: net::frame::Kind::REQUEST,
            head: head.encode().to_vec().into(),
            bulk: bytes::Bytes::new(),
            bulk_crc: 0,
            began_at: 390 * MILLISECOND,
            arrived_at: 400 * MILLISECOND,
        };
        Event::Received(ConnectionId(connection), frame)
    };
    let mut origins = Origins::default();
    origins.date(&mut [], Time(100 * MILLISECOND));
    let mut events = [(1, 7), (2, 0), (2, 900), (2, 1_000)].map(|(of, at)| request(of, at));
    origins.date(&mut events, Time(400 * MILLISECOND));
    let arrivals = events.map(|event| match event {
        Event::Received(_, frame) => frame.began_at / MILLISECOND,
        _ => unreachable!("all are frames"),
    });
    assert_eq!(arrivals, [390, 100, 290, 390]);
}
