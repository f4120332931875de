//! Remembers the latest file that a running core could not use because the process lacks a
//! resource, such as file descriptors.
//!
//! Such a lack is called a *shortage*. The core keeps running and retries the file, and the status
//! names the cause meanwhile.

use machine::ids::Time;
use wal::Shortage;
use wal::archive::{ArchiveError, Name};

/// The time after which a lack of resources counts as over if it has not recurred, in nanoseconds.
const RECURS_WITHIN_NS: u64 = 5_000_000_000;

/// A lack of resources that has not ended yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lasting {
    pub(crate) shortage: Shortage,
    pub(crate) name: Name,
    /// True if a file could not be written or loaded, and false if only the scrub or a peer was
    /// affected.
    pub(crate) holds_up: bool,
    pub(crate) since: Time,
    last_at: Time,
}

/// The current lack of resources of one shard, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Shortages {
    pub(crate) lasting: Option<Lasting>,
}

impl Shortages {
    /// Records the error of a file if its cause is a lack of resources, and returns whether that was the cause.
    pub(crate) fn note(
        &mut self,
        name: Name,
        error: ArchiveError,
        holds_up: bool,
        now: Time,
    ) -> bool {
        let Some(shortage) = error.shortage() else {
            return false;
        };
        if holds_up || self.lasting.is_none_or(|lasting| !lasting.holds_up) {
            self.lasting = Some(Lasting {
                shortage,
                name,
                holds_up,
                since: self.lasting.map_or(now, |lasting| lasting.since),
                last_at: now,
            });
        }
        true
    }

    /// Forgets a lack of resources that has not recurred recently.
    pub(crate) fn expire(&mut self, now: Time) {
        self.lasting
            .take_if(|lasting| now.since(lasting.last_at) > RECURS_WITHIN_NS);
    }
}
