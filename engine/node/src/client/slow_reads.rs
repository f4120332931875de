//! Extends a client's wait for one node while that node says that it is working on the read.

use std::time::Duration;

use machine::ids::Time;
use net::checksum::crc;
use net::client::{ClientConnection, ClientError};
use net::request::{ReplyHead, RequestHead};
use shard::shard::reads::{self, IN_PROGRESS, PROBE};

use super::left;
use crate::config::clock::SystemClock;

/// The wait for the reply to one request. Halfway through the timeout, the client sends a probe. If
/// the node answers that the request is a read in progress, the timeout restarts.
pub(super) struct Wait {
    probe: RequestHead,
    /// The time at which the wait ends, and the time beyond which it is not extended.
    until: Time,
    latest: Time,
    /// The length of the wait in nanoseconds.
    timeout_ns: u64,
    has_probed: bool,
}

impl Wait {
    /// Begins to wait for a request that was just sent.
    pub(super) fn new(head: &RequestHead, until: Time, latest: Time) -> Self {
        Self {
            probe: reads::about(head, PROBE, !head.id),
            until,
            latest,
            timeout_ns: until.since(SystemClock.now()),
            has_probed: false,
        }
    }

    /// Sends the probe if it is due, and returns the time that is left. Call it often.
    pub(super) fn left(
        &mut self,
        connection: &mut ClientConnection,
    ) -> Result<Duration, ClientError> {
        let is_due = self.until.since(SystemClock.now()) <= self.timeout_ns / 2;
        if is_due && !self.has_probed && self.until < self.latest {
            self.has_probed = true;
            connection.send(&self.probe, &[], crc(&[]))?;
        }
        left(self.until)
    }

    /// Handles a reply to something other than the awaited request, such as the probe.
    pub(super) fn handle_other_reply(&mut self, reply: &ReplyHead, body: &[u8]) {
        if reply.id == self.probe.id && body == IN_PROGRESS {
            self.until = self.latest.min(SystemClock.now().plus(self.timeout_ns));
            self.has_probed = false;
        }
    }
}
