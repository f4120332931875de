//! Lets clients race to use one transfer id in the ledgers of different groups, and checks that at most one wins.
//!
//! Such *contested* transfers move no money, so they disturb no payment. Half of them name a missing
//! account, so they fail but still use up their ids.

use std::collections::BTreeMap;

use ledger::id_check::UniqueIds;
use ledger::instruction::operation::SET_UNIQUE_IDS;
use ledger::transfer::Transfer;
use net::tigerbeetle::operation::CREATE_TRANSFERS;
use transaction::Ask;
use zerocopy::IntoBytes;

use super::{Payer, batch};
use crate::chance::Chance;
use crate::ledger_reads::changes;
use crate::stack::bank::{account_id, ledger};
use crate::stack::{MILLISECOND, Stack};
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The lowest contested id.
const FIRST: u128 = 1 << 100;

/// The time for which the payers race for one id. The id depends on the time, so a payer that joins
/// late sends an id that was used well before.
const ID_NS: u64 = 500 * MILLISECOND;

pub(in crate::stack) const fn is_contested(id: u128) -> bool {
    id >> 100 == 1
}

/// Draws a transfer with this id in a random group of a cluster.
pub(in crate::stack) fn transfer(
    world: &World,
    cluster: usize,
    id: u128,
    chance: &mut Chance,
) -> Transfer {
    let groups = world.plan.asked.topology.clusters[cluster].groups;
    let group = chance.below(groups);
    // The rules' checker expects every booked transfer to be a payment, so with rules this transfer must fail.
    let debit = match world.plan.has(Trait::Rules) || chance.permille(500) {
        true => id,
        false => account_id(group, 0),
    };
    Transfer::new(id, ledger(Scope { cluster, group }, groups), 3)
        .between(debit, account_id(group, 1))
}

impl Stack {
    /// Sometimes changes the cluster setting that says which kinds of id must be unique across groups.
    /// The request is sent once, and may get lost.
    pub(in crate::stack) fn choose_unique_ids(&mut self, world: &mut World) {
        if !self.chance.permille(200) {
            return;
        }
        let cluster = self.chance.place(self.bank.ledger_clusters());
        let node = self.chance.pick(&world.nodes_of(cluster)[0].members);
        let setting = match self.chance.permille(800) {
            true => UniqueIds::Names,
            false => UniqueIds::All,
        };
        if let Some(process) = &mut self.processes[node] {
            process.services.officers.submit(Ask {
                group: 0,
                operation: SET_UNIQUE_IDS,
                body: vec![setting as u8],
            });
            world.note_action(node, "unique-ids-set");
        }
    }

    /// Sometimes makes a payer's next request a contested transfer, and lets an idle payer send the same id at about
    /// the same time. Returns whether it has made a request.
    pub(super) fn contest(&mut self, world: &World, number: usize) -> bool {
        let payer = &mut self.payers[number];
        let (cluster, invited) = (payer.cluster, payer.contested.take());
        let has_groups = world.plan.asked.topology.clusters[cluster].groups > 1;
        if invited.is_none() && !(has_groups && payer.chance.permille(80)) {
            return false;
        }
        let id = invited.unwrap_or(FIRST + 1_000 + u128::from(world.now / ID_NS));
        let event = transfer(world, cluster, id, &mut payer.chance);
        payer.begin(
            CREATE_TRANSFERS,
            batch(event.as_bytes(), size_of::<Transfer>()),
        );
        let delay_ns = payer.chance.magnitude(1_000, 2 * MILLISECOND);
        let is_idle = |other: &&mut Payer| other.cluster == cluster && other.sent.is_none();
        if let Some(rival) = self
            .payers
            .iter_mut()
            .find(is_idle)
            .filter(|_| invited.is_none())
        {
            (rival.contested, rival.next_at) = (Some(id), world.now + delay_ns);
            self.mail.wake(rival.actor(), rival.next_at);
        }
        true
    }
}

impl World {
    /// Checks that no two groups of a cluster have used the same contested id, for a successful or a failed
    /// transfer.
    pub(in crate::stack) fn judge_contested_transfers(&self) -> Result<(), Broken> {
        if self.plan.has(Trait::ExemptIds) {
            return Ok(());
        }
        let mut users = BTreeMap::new();
        for scope in self.scopes().filter(|scope| self.holder(*scope) == *scope) {
            let all = self.newest(scope, |it| changes(it, 0)).unwrap_or_default();
            let ids = all.iter().map(|one| one.event.transfer_id.get());
            for id in ids.filter(|id| is_contested(*id)) {
                if let Some(other) = users.insert((scope.cluster, id), scope) {
                    return Err(Broken::Panicked(format!(
                        "transfer ids are unique: {other} and {scope} have both used {id:#x}"
                    )));
                }
            }
        }
        Ok(())
    }
}
