//! What the gateway has done since it opened, for `status`.
//!
//! - Written by the gateway's thread alone, read by any: a number may be behind, never torn.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::{Value, json};

use crate::notices::{Notices, Severity};

/// A number that one thread changes and others read.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    /// One more.
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    /// So many.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// How many.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Everything that is counted.
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[$doc])* pub $name: Count,)*
            notices: OnceLock<Notices>,
            is_withheld: AtomicBool,
        }

        impl Counters {
            /// All of them, by name.
            #[must_use]
            pub fn report(&self) -> Value {
                json!({ $(stringify!($name): self.$name.get(),)* })
            }
        }
    };
}

impl Counters {
    /// Sends later messages to the node's log.
    pub(crate) fn tell_to(&self, notices: Notices) {
        // Only the first one counts: a gateway belongs to one node.
        let _ = self.notices.set(notices);
    }

    /// Keeps the gateway from accepting clients while its node may be a copy started for a trial.
    pub(crate) fn withhold(&self, is_withheld: bool) {
        self.is_withheld.store(is_withheld, Ordering::Relaxed);
    }

    pub(crate) fn is_withheld(&self) -> bool {
        self.is_withheld.load(Ordering::Relaxed)
    }

    /// Logs details that counters cannot show: see [`Notices::say`].
    pub fn say(&self, severity: Severity, kind: &'static str, subject: u64, text: String) {
        if let Some(notices) = self.notices.get() {
            notices.say(severity, kind, subject, text);
        }
    }
}

counters! {
    /// Connections there are.
    connections,
    /// Connections there were.
    accepted,
    /// Connections closed to make room for others.
    crowded_out,
    /// Connections closed because of what they sent.
    malformed,
    /// Connections closed because they were slow to send or to read.
    slow,
    /// Requests taken up.
    requests,
    /// Requests answered.
    replies,
    /// Requests dropped: repeated while in progress, of the past, of a view not seen yet, or too many at once.
    ignored,
    /// Requests for sessions dropped: too many from one origin.
    flooded,
    /// Requests left to the leader's gateway.
    left_to_leader,
    /// Sessions ended.
    evictions,
    /// Parts of requests sent to a core.
    parts,
    /// Parts sent again.
    parts_again,
    /// Requests being carried out.
    requests_open,
    /// Bytes of them.
    request_bytes_open,
}
