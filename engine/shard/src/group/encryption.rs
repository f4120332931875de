//! Decides when a leader may encrypt a request, and when a state machine renews the secret from which it derives keys.
//!
//! - The state machine recognizes equal data in unapplied entries only under one secret. So nothing is encrypted until
//!   the entries of earlier terms, levels and secrets are applied.
//! - Whoever knows the secret could test guesses of erased data, so no secret lasts longer than half an hour.
//! - A retry of a request may arrive after the request's data was erased. The retry enters the log only once the state
//!   machine can recognize it as a retry, and then it carries no keys.

use machine::ids::{Index, Term, Time};
use machine::state_machine::Asker;
use net::request::RequestHead;

use crate::group::replica::Replica;

const SECRET_LIFETIME_NS: u64 = 30 * 60 * 1_000_000_000;

/// What a replica knows about the present secret of its state machine.
#[derive(Debug, Default)]
pub(crate) struct SecretUse {
    since: Option<Time>,
    /// The replica's term and the end of its log at the time when the previous secret was
    /// discarded.
    follows: Option<(Term, Index)>,
}

impl Replica {
    /// Renews the secret if that is due. It is called at every heartbeat while the state machine has secrets.
    pub(crate) fn tend_secret(&mut self, now: Time) {
        let age = now.since(*self.secret_use.since.get_or_insert(now));
        // Do not renew the secret while a request waits, because that request is already encrypted
        // but has no log index yet.
        if age >= SECRET_LIFETIME_NS && self.waiting.is_empty() {
            self.machine.hooks_mut().renew_secret();
            self.secret_use = SecretUse {
                since: Some(now),
                follows: Some((self.raft.term(), self.raft.last_index())),
            };
        }
    }

    /// Takes the payload that the state machine has encrypted, and returns the payload to write to the log. Returns
    /// `None` if the request must be sent again later.
    pub(crate) fn accept_encrypted(&self, head: &RequestHead, payload: Vec<u8>) -> Option<Vec<u8>> {
        let (term, operation) = (self.raft.term(), head.operation);
        let is_ready = self.is_caught_up()
            && !self.is_rising()
            && self.secret_use.follows <= Some((term, self.applied));
        let (client, number) = (head.client, head.number);
        let waiting = self.waiting.iter().map(|request| &request.head);
        let mut open = waiting.chain(self.asked.iter().map(|asked| &asked.head));
        let is_same = |other: &RequestHead| {
            (other.client, other.number, other.operation) == (client, number, operation)
        };
        if !is_ready || open.any(is_same) {
            return None;
        }
        if !(self.machine).hooks().secrets.has_executed(
            Asker { client, number },
            operation,
            &payload,
        ) {
            return Some(payload);
        }
        let redactor = self.machine.hooks().secrets.redactor(u64::MAX);
        let zeroed = redactor.and_then(|it| it.without_keys(self.writes, operation, &payload));
        Some(zeroed.unwrap_or(payload))
    }
}
