//! Load phases, in which a cluster's clients send without pauses, are idle, or all use one group.
//!
//! The usual load is chosen once per run. Any other phase lasts for a limited time.

use crate::faults::{Kind, Undo};
use crate::world::World;

/// The load phase of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mood {
    /// The run's default.
    #[default]
    Usual,
    /// The think time between requests is a fiftieth of the usual one.
    Rush,
    /// The client starts no requests.
    Idle,
    /// Every request is for this group.
    Crowd(u64),
}

impl World {
    /// Puts the clients of a node's cluster into another load phase for a while.
    pub(crate) fn stir(&mut self, kind: Kind, node: usize, lasts: u64) {
        let group = self.random.below(self.nodes[node].groups);
        let mood = match kind {
            Kind::Rush => Mood::Rush,
            Kind::Lull => Mood::Idle,
            _ => Mood::Crowd(group),
        };
        let cluster = self.nodes[node].cluster;
        self.set_mood(cluster, mood);
        self.later(lasts, Undo::Ease(cluster));
    }

    /// Returns a cluster's clients to the usual load.
    pub(crate) fn ease(&mut self, cluster: usize) {
        self.set_mood(cluster, Mood::Usual);
    }

    fn set_mood(&mut self, cluster: usize, mood: Mood) {
        let first = cluster * self.plan.clients;
        for client in first..first + self.plan.clients {
            self.clients[client].mood = mood;
            self.alarm(client, self.now + 1);
        }
    }
}
