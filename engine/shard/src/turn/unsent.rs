//! Counts the large replies (reports and log entries) that the transport has not sent yet, so that a client cannot fill
//! the memory by never reading them.

use std::collections::BTreeMap;

use net::transport::ConnectionId;

use crate::limits;
use crate::metrics::slow::Answered;

/// The first token for the replies that `Unsent` counts. All other replies have lower tokens.
const FIRST_TOKEN: u64 = 1 << 33;
/// The bytes that a reply takes besides its body.
const OVERHEAD_BYTES: usize = 512;

#[derive(Debug)]
struct Reply {
    connection: ConnectionId,
    bytes: usize,
    answered: Option<Answered>,
}

/// One core's reports and replies with log entries that the transport has not sent yet.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    /// The replies by token. Tokens grow in the order in which the replies were made.
    replies: BTreeMap<u64, Reply>,
    made: u64,
    bytes: usize,
}

impl Unsent {
    /// Counts a reply with a body of this size, and returns its token.
    pub(super) fn insert(
        &mut self,
        connection: ConnectionId,
        body_bytes: usize,
        answered: Option<Answered>,
    ) -> u64 {
        let (token, bytes) = (FIRST_TOKEN + self.made, OVERHEAD_BYTES + body_bytes);
        self.made += 1;
        self.bytes += bytes;
        self.replies.insert(
            token,
            Reply {
                connection,
                bytes,
                answered,
            },
        );
        token
    }

    /// Forgets a reply, and returns its request if the request's latency is measured.
    pub(super) fn remove(&mut self, token: u64) -> Option<Answered> {
        let reply = self.replies.remove(&token)?;
        self.bytes -= reply.bytes;
        reply.answered
    }

    pub(super) fn closed(&mut self, connection: ConnectionId) {
        self.replies
            .retain(|_, reply| reply.connection != connection);
        self.bytes = self.replies.values().map(|reply| reply.bytes).sum();
    }

    /// Returns the connection of the oldest reply, if all replies together exceed their bound.
    pub(crate) fn oldest_beyond_bound(&self) -> Option<ConnectionId> {
        let (_, oldest) = self.replies.first_key_value()?;
        (self.bytes > limits::UNSENT_REPORT_BYTES_MAX).then_some(oldest.connection)
    }
}
