//! The judges of requests with a demand: a read is never older than asked, and a write has its copies when it is answered.
//!
//! - Quorum reads stand in for linearizable ones, and have their judges.

use net::demand::{Demand, Durability, Freshness};
use raft::config::Damage;

use crate::chance::Chance;
use crate::faults::Kind;
use crate::history::Done;
use crate::machine::Workload;
use crate::verdict::Broken;
use crate::world::World;

/// From this seed on clients of the ledger make demands, too. Lower ones are known for what they find without.
pub const DEMANDING: u64 = 4_000_000;

impl World {
    pub(crate) fn let_clients_demand(&mut self) {
        let plan = &self.plan;
        if matches!(plan.asked.workload, Workload::Bank | Workload::Chains) && plan.seed < DEMANDING
        {
            return;
        }
        for (number, client) in (0..).zip(&mut self.clients) {
            client.demands = Some(Chance::named(plan.seed.wrapping_add(number), "demands"));
        }
    }

    /// Judges the answer that this client has just got, if it was to a demand.
    pub(crate) fn judge_demand(&mut self, client: usize) -> Result<(), Broken> {
        match self.clients[client]
            .granted
            .take()
            .zip(self.history.done.last())
        {
            // A clock that stands still cannot tell an age.
            Some((Demand::Fresh(Freshness::WithinMs(age)), done))
                if !self.faults.contains_key(Kind::Freeze.name()) =>
            {
                self.is_within(done, age)
            }
            Some((Demand::Durable(durability), done)) => self.has_copies(done, durability),
            _ => Ok(()),
        }
    }

    fn is_within(&self, read: &Done, age_ms: u32) -> Result<(), Broken> {
        let (scope, index) = (read.request.scope, read.index);
        let bound = read.asked_at.saturating_sub(u64::from(age_ms) * 1_000_000);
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

    fn has_copies(&self, write: &Done, durability: Durability) -> Result<(), Broken> {
        let (scope, index) = (write.request.scope, write.index);
        // A node may have stopped, or lost its copy, while the reply travelled.
        let holders = self.nodes_of(scope.cluster).into_iter().filter(|node| {
            let raft = node.replica(scope).map(|replica| &replica.raft);
            self.suspects.contains(&node.number)
                || raft
                    .is_none_or(|raft| raft.durable().0 >= index || raft.damage() != Damage::None)
        });
        if durability.is_met_by(holders.map(|node| node.id.0)) {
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
