//! Lets ledger clients read without a session, because registering one would need a leader.

use net::tigerbeetle::Release;
use raft::ids::Time;

use crate::service::gateway::coordinator::{Coordinator, Known};

impl Coordinator {
    /// Lets the next request of this client, a read with the session 0, begin without asking for
    /// its session.
    pub(crate) fn admit_reader(&mut self, client: u128, now: Time) {
        let known = Known {
            session: 0,
            origin: 0,
            release: Release::MAX,
            checked_at: now,
            number: 0,
            level: None,
        };
        self.known.insert(client, known);
    }
}
