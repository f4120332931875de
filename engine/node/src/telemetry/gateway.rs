//! The gateway's counters and gauges, which `quorate status` shows.
//!
//! Only the gateway's threads write them, and any thread may read them. A value may be slightly
//! stale, but is never torn.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use net::founding::ExpectedFounding;
use serde_json::{Value, json};

use crate::telemetry::front_ends::{FrontEnds, Members, TimedRequest};
use crate::telemetry::notices::{Notices, Severity};

/// A number that some threads change and others read.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    /// Adds `more` to the value.
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    /// Changes one thread's `part` of a gauge to `value`. The gauge is the sum of all parts.
    pub fn set_part(&self, part: &mut u64, value: u64) {
        self.add(value.wrapping_sub(std::mem::replace(part, value)));
    }

    /// Returns the value.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// All counters and gauges of one gateway.
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[$doc])* pub $name: Count,)*
            notices: OnceLock<Notices>,
            front_ends: Option<FrontEnds>,
            is_withheld: AtomicBool,
            /// The founding id of the gateway's node.
            pub founding: ExpectedFounding,
        }

        impl Counters {
            /// Returns all values as a JSON object, keyed by name.
            #[must_use]
            pub fn report(&self) -> Value {
                json!({ $(stringify!($name): self.$name.get(),)* })
            }
        }
    };
}

impl Counters {
    /// Returns new counters. The gateway that uses them records the latencies of its requests in `front_ends`.
    pub(crate) fn of_node(front_ends: &FrontEnds, founding: ExpectedFounding) -> Arc<Self> {
        Arc::new(Self {
            founding,
            front_ends: Some(front_ends.clone()),
            ..Self::default()
        })
    }

    /// Returns the encoded latency histograms of the node's gateway and HTTP API.
    pub(crate) fn histograms(&self) -> Vec<u8> {
        self.front_ends
            .as_ref()
            .map_or_else(Vec::new, FrontEnds::histograms)
    }

    /// Counts a reply, and records the request's latency if the request is a ledger operation.
    pub fn replied(&self, timed: impl FnOnce() -> Option<TimedRequest>) {
        self.replies.add(1);
        if let Some(front_ends) = &self.front_ends
            && let Some(request) = timed()
        {
            front_ends.record(request);
        }
    }

    /// Sends later messages to the node's log.
    pub(crate) fn log_to(&self, notices: Notices) {
        // A gateway belongs to one node, so later calls are ignored.
        let _ = self.notices.set(notices);
    }

    /// Keeps the gateway from accepting clients while its node may be a test copy of another node.
    pub(crate) fn withhold(&self, is_withheld: bool) {
        self.is_withheld.store(is_withheld, Ordering::Relaxed);
    }

    /// Returns whether the gateway must accept no clients yet.
    pub fn is_withheld(&self) -> bool {
        self.is_withheld.load(Ordering::Relaxed)
    }

    pub(crate) fn set_members(&self, members: &Members) {
        self.front_ends
            .iter()
            .for_each(|all| all.set_members(members));
    }

    /// Logs details that counters cannot show.
    pub fn say(&self, severity: Severity, kind: &'static str, subject: u64, text: String) {
        if let Some(notices) = self.notices.get() {
            notices.say(severity, kind, subject, text);
        }
    }
}

counters! {
    /// The number of open connections.
    connections,
    /// The number of connections accepted so far.
    accepted,
    /// The number of connections closed because the connection limit was reached.
    crowded_out,
    /// The number of connections closed for violating the protocol.
    malformed,
    /// Connections closed because they were slow to send or to read.
    slow,
    /// The number of requests accepted.
    requests,
    /// The number of requests answered.
    replies,
    /// The number of requests dropped because they were duplicates of a request in flight, were
    /// outdated, or exceeded a connection's limits.
    ignored,
    /// The number of registrations dropped by the rate limit of their client identity.
    flooded,
    /// The number of requests that this gateway did not execute, because the gateway on the
    /// leader's node receives them too.
    left_to_leader,
    /// The number of sessions evicted.
    evictions,
    /// The number of sub-requests sent to cores.
    parts,
    /// The number of sub-requests retried.
    parts_again,
    /// The number of requests in flight.
    requests_open,
    /// The total body size of the requests in flight, in bytes.
    request_bytes_open,
}
