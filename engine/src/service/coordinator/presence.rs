//! Keeps the sessions of connected clients alive while they do not write.
//!
//! A group stores at most [`SESSIONS_MAX`] sessions, and evicts the one that has not written for
//! longest. A client that is idle or only reads would thus lose its session to a few hundred
//! short-lived clients. To prevent this, its gateway writes a keep-alive for it when many sessions
//! have been registered since its last write. A keep-alive is a request with the number 0, which
//! refreshes the session and executes nothing.
//!
//! - Keep-alives are sent before the registration that makes them necessary. The gateway's other threads are woken to
//!   send their keep-alives too, long before their sessions could be evicted.
//! - The leader's gateway writes the keep-alives. Any other gateway writes them only for clients that use no other
//!   gateway.
//! - The cost is bounded: one small entry per client and group for every [`GIVEN_MAX`]
//!   registrations.

use std::collections::BTreeSet;

use machine::sessions::SESSIONS_MAX;
use rustc_hash::FxHashMap;

use crate::service::coordinator::ClientConnectionId;
use crate::service::gateway::limits;

/// The number of registrations after which an idle client gets a keep-alive. It leaves a margin for
/// registrations at other gateways, which this one has not seen.
const GIVEN_MAX: u32 = SESSIONS_MAX as u32 / 4;
/// The maximum number of groups, besides group 0, that get keep-alives for one client.
const GROUPS_MAX: usize = 16;

/// A client that is connected.
#[derive(Debug)]
struct Present {
    connection: ClientConnectionId,
    session: u32,
    /// The newest session number in the cluster when this client last wrote to group 0.
    wrote_at: u32,
    /// The groups other than group 0 to which the client has written.
    groups: BTreeSet<u64>,
}

/// A keep-alive that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeepAlive {
    pub(super) client: u128,
    pub(super) session: u32,
    pub(super) group: u64,
    pub(super) connection: ClientConnectionId,
}

/// The connected clients of one gateway, tracked for keep-alives.
#[derive(Debug, Default)]
pub(super) struct Presence {
    of: FxHashMap<u128, Present>,
    /// The newest session number, counting registrations that are still in flight.
    newest: u32,
    /// The value of `newest` at the last check for keep-alives.
    looked_at: u32,
    /// The number of registrations that `newest` has counted.
    registrations: u64,
}

impl Presence {
    /// Records that a client uses this session on this connection. Session 0 is ignored, and the
    /// number is not verified.
    pub(super) fn seen(&mut self, connection: ClientConnectionId, client: u128, session: u64) {
        let Ok(session @ 1..) = u32::try_from(session) else {
            return;
        };
        if let Some(present) = self.of.get_mut(&client)
            && present.session == session
        {
            present.connection = connection;
            return;
        }
        let of_connection = self
            .of
            .values()
            .filter(|present| present.connection == connection);
        let has_room = of_connection.count() < limits::REGISTERS_PER_CONNECTION as usize;
        if has_room && self.of.len() < limits::KNOWN_MAX {
            let present = Present {
                connection,
                session,
                wrote_at: session.min(self.newest),
                groups: BTreeSet::new(),
            };
            self.of.insert(client, present);
        }
    }

    /// Records that group 0 has confirmed a session with this number.
    pub(super) fn given(&mut self, session: u32) {
        if self.newest == 0 {
            // Earlier registrations are unknown, so all sessions are checked for keep-alives soon.
            self.looked_at = session;
        }
        self.newest = self.newest.max(session);
    }

    /// Records that a client writes to a group.
    pub(super) fn writes(&mut self, client: u128, group: u64) {
        if let Some(present) = self.of.get_mut(&client) {
            if group == 0 {
                present.wrote_at = self.newest;
            } else if present.groups.len() < GROUPS_MAX {
                present.groups.insert(group);
            }
        }
    }

    /// Forgets the clients of a closed connection.
    pub(super) fn gone(&mut self, connection: ClientConnectionId) {
        self.of
            .retain(|_, present| present.connection != connection);
    }

    /// Forgets a client whose session has ended.
    pub(super) fn ended(&mut self, client: u128) {
        self.of.remove(&client);
    }

    /// Records the number of registrations that the gateway has sent or is about to send. Returns true if that number
    /// has risen.
    pub(super) fn follow(&mut self, registrations: u64) -> bool {
        let new = registrations - std::mem::replace(&mut self.registrations, registrations);
        self.newest = self.newest.saturating_add(new as u32);
        new > 0
    }

    /// Returns the keep-alives that are due for the clients that `is_ours` accepts.
    pub(super) fn due(&mut self, is_ours: impl Fn(u128) -> bool) -> Vec<KeepAlive> {
        // No session can be evicted before this many new ones are registered. Most calls return
        // here.
        if self.newest < self.looked_at.saturating_add(GIVEN_MAX / 4) {
            return Vec::new();
        }
        self.looked_at = self.newest;
        let mut signs = Vec::new();
        for (&client, present) in &mut self.of {
            if self.newest < present.wrote_at.saturating_add(GIVEN_MAX) || !is_ours(client) {
                continue;
            }
            present.wrote_at = self.newest;
            let groups = std::iter::once(0).chain(present.groups.iter().copied());
            signs.extend(groups.map(|group| KeepAlive {
                client,
                session: present.session,
                group,
                connection: present.connection,
            }));
        }
        signs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(slot: u32) -> ClientConnectionId {
        ClientConnectionId {
            place: slot,
            turn: 1,
            origin: 1,
        }
    }

    #[test]
    fn who_is_quiet_gives_a_sign_before_its_session_is_in_danger() {
        let mut presence = Presence::default();
        presence.given(6);
        presence.seen(connection(1), 7, 5);
        presence.seen(connection(2), 8, 6);
        presence.writes(7, 3);
        let (mut signs, mut longest) = (Vec::new(), 0);
        for total in 1..=10 * GIVEN_MAX {
            presence.follow(total.into());
            presence.writes(8, 0);
            longest = longest.max(presence.newest - presence.of[&7].wrote_at);
            signs.extend(presence.due(|_| true));
        }
        assert!(longest < SESSIONS_MAX as u32 / 2, "{longest}");
        assert!(signs.iter().all(|sign| sign.client == 7), "8 writes itself");
        let of_group = |group| signs.iter().filter(|sign| sign.group == group).count();
        assert!((8..=10).contains(&of_group(0)));
        assert_eq!(of_group(0), of_group(3));
        presence.gone(connection(1));
        presence.follow((12 * GIVEN_MAX).into());
        assert!(presence.due(|client| client == 7).is_empty());
    }
}
