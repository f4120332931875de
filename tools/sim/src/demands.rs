//! Checks requests with a consistency option: a read is never staler than requested, and a write has
//! the requested number of copies when it is answered.
//!
//! Quorum reads must be linearizable, so the linearizability check covers them.

use net::demand::{Demand, Durability, Freshness};
use raft::config::Damage;
use raft::effects::Role;

use crate::chance::Chance;
use crate::coverage::Point;
use crate::faults::Kind;
use crate::history::Done;
use crate::machine::Workload;
use crate::node::Node;
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::world::World;

impl World {
    pub(crate) fn let_clients_demand(&mut self) {
        let plan = &self.plan;
        if matches!(plan.asked.workload, Workload::Bank | Workload::Chains)
            && !plan.has(Trait::Demands)
        {
            return;
        }
        for (number, client) in (0..).zip(&mut self.clients) {
            client.demands = Some(Chance::named(plan.seed.wrapping_add(number), "demands"));
        }
    }

    /// Checks the answer that this client has just received, if the request had a consistency
    /// option.
    pub(crate) fn judge_demand(&mut self, client: usize) -> Result<(), Broken> {
        match self.clients[client]
            .granted
            .take()
            .zip(self.history.done.last())
        {
            Some((Demand::Fresh(Freshness::WithinMs(age)), done)) => self.is_within(done, age),
            Some((Demand::Fresh(Freshness::Quorum), done)) => {
                let scope = done.request.scope;
                if (self.replicas_of(scope)).all(|one| one.raft.role() != Role::Leader) {
                    self.coverage.reached(Point::ReadWithoutLeader, self.now);
                }
                Ok(())
            }
            Some((Demand::Durable(durability), done)) => self.has_copies(done, durability),
            _ => Ok(()),
        }
    }

    fn is_within(&self, read: &Done, age_ms: u32) -> Result<(), Broken> {
        let (scope, index) = (read.request.scope, read.index);
        let age = u64::from(age_ms) * 1_000_000;
        // A node whose clock was frozen underestimates the age of its state, so reads shortly after
        // a freeze are exempt. The factor of two allows for clock drift.
        let thawed = self.coverage.counts_until(Kind::Freeze);
        if thawed.is_some_and(|thawed| read.asked_at <= thawed + 2 * age) {
            return Ok(());
        }
        let bound = read.asked_at.saturating_sub(age);
        let before = self
            .history
            .done
            .iter()
            .take_while(|done| done.answered_at < bound);
        let seen = before.filter(|done| done.request.scope == scope);
        match seen.map(|done| done.index).max() {
            Some(known) if known > index => Err(Broken::NotLinear {
                scope,
                request: read.request.number,
                index,
                known,
            }),
            _ => Ok(()),
        }
    }

    /// Returns the nodes that may have had an entry on their disks when its reply was sent. A node
    /// may have stopped, or lost its copy, while the reply travelled.
    pub(crate) fn holders_of(&self, scope: Scope, index: u64) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes_of(scope.cluster).into_iter();
        nodes.filter(move |node| {
            let raft = node.replica(scope).map(|replica| &replica.raft);
            self.suspects.contains(&node.number)
                || raft
                    .is_none_or(|raft| raft.durable().0 >= index || raft.damage() != Damage::None)
        })
    }

    fn has_copies(&self, write: &Done, durability: Durability) -> Result<(), Broken> {
        let (scope, index) = (write.request.scope, write.index);
        if durability.is_met_by(self.holders_of(scope, index).map(|node| node.id.0)) {
            return Ok(());
        }
        Err(Broken::Acknowledged {
            scope,
            request: write.request.number,
            index,
            how: "it lacks the copies that it demanded",
        })
    }
}
