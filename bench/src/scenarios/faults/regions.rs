//! The operators' procedures that involve several regions: repeated requests, restores, changes to the
//! map of regions, and failures of decision clusters, which record whether cross-region payments
//! commit.

use crate::scenarios::faults::answers::{Loss, PaymentAnswer};
use crate::scenarios::faults::bank::{Bank, DE, NORTH, US};
use crate::scenarios::faults::cluster::FULL_MAP;
use crate::scenarios::faults::damage::copy;
use crate::scenarios::faults::disks::replace;
use crate::scenarios::faults::lab::EXPOSURE_NS;
use crate::scenarios::faults::payers::MISSING_ACCOUNT;
use crate::scenarios::faults::trouble::Trouble;
use crate::testbed::relay::State;

/// The file name of the map of regions that does not yet list the cluster being added.
const OLD_MAP: &str = "old.toml";

/// Lets the payers work without any fault. No request for a valid payment may be refused.
pub(super) fn repeats(bank: &mut Bank) -> Result<(), Trouble> {
    bank.make_payments(30)?;
    bank.payers.stop()?;
    for payment in bank.payers.payments() {
        let mut transfers = payment.transfers.iter();
        let is_valid = transfers.all(|(_, one)| one.credit_account_id != MISSING_ACCOUNT);
        let mut attempts = payment.attempts.iter();
        if is_valid && attempts.any(|one| matches!(one.answer, PaymentAnswer::Refused(_))) {
            let attempts = payment.attempts;
            let text = format!("a valid payment was refused without any fault: {attempts:?}");
            return Err(Trouble::Unsaid(text));
        }
    }
    Ok(())
}

/// Restores one of the regions from an earlier copy.
pub(super) fn restore_region(bank: &mut Bank) -> Result<(), Trouble> {
    let region = bank.random.one_of(&[DE, US]);
    restore(bank, region)
}

/// Restores the decision cluster from an earlier copy.
pub(super) fn restore_decider(bank: &mut Bank) -> Result<(), Trouble> {
    restore(bank, NORTH)
}

/// Replaces a cluster by an empty one with the same number.
pub(super) fn refound(bank: &mut Bank) -> Result<(), Trouble> {
    let cluster = bank.random.one_of(&[DE, US, NORTH]);
    bank.make_payments(10)?;
    go_back(bank, cluster, 0, |bank, node| {
        bank.clusters[cluster].format(node)
    })?;
    if cluster != NORTH {
        bank.create_accounts(cluster)?;
    }
    pay_until_noticed(bank, cluster)
}

/// Adds a cluster to the map of regions, and restarts the nodes of region `de` with the new map one
/// after the other. The first two nodes are also killed after their update, so that their clients
/// repeat their requests at other nodes.
pub(super) fn change_map(bank: &mut Bank) -> Result<(), Trouble> {
    let added = bank.random.one_of(&[US, NORTH]);
    bank.write_map(OLD_MAP, Some(added))?;
    bank.stop_all(DE)?;
    let name = bank.clusters[added].ports.name;
    bank.log(DE, &format!("the map lacks {name}"));
    bank.clusters[DE].maps.fill(OLD_MAP);
    bank.start_all(DE)?;
    bank.payers.start()?;
    for (nth, node) in bank.random.permutation(3).into_iter().enumerate() {
        bank.kill(DE, &[node])?;
        bank.clusters[DE].maps[node] = FULL_MAP;
        bank.log(DE, &format!("node {} gets the new map", node + 1));
        bank.start(DE, node, &[])?;
        for _ in nth..2 {
            // Payer number `node` prefers the gateway of this node.
            bank.await_created("the node with the new map pays", |new| new[node][1] >= 3)?;
            bank.kill(DE, &[node])?;
            bank.await_created("the other nodes go on", |new| {
                new[..3].iter().any(|[local, _]| *local > 0)
            })?;
            bank.start(DE, node, &[])?;
        }
    }
    bank.await_payments(3)?;
    bank.await_health()
}

/// Kills the first decision cluster while no payment is open. Later cuts the second one off while
/// payments wait for it.
pub(super) fn dead_decider(bank: &mut Bank) -> Result<(), Trouble> {
    bank.make_payments(3)?;
    bank.settle()?;
    bank.kill(NORTH, &[0])?;
    bank.make_payments(5)?;
    let south = NORTH + 1;
    for (state, step) in [(State::Held, "cut off"), (State::Open, "connected")] {
        bank.log(south, step);
        let relays = &bank.clusters[south].relays;
        relays.iter().for_each(|relay| relay.set(state));
        if state == State::Held {
            bank.expose(EXPOSURE_NS)?;
        }
    }
    bank.start(NORTH, 0, &[])?;
    bank.await_payments(3)
}

/// Restores a cluster as the manual describes: stops it under load, copies its data folders, and later
/// puts all copies back.
fn restore(bank: &mut Bank, cluster: usize) -> Result<(), Trouble> {
    let backup = |bank: &Bank, node: usize| bank.folder().join(format!("backup-{node}"));
    bank.make_payments(3)?;
    bank.stop_all(cluster)?;
    for node in bank.clusters[cluster].all() {
        let folder = bank.clusters[cluster].nodes.folder_of(node);
        copy(&folder, &backup(bank, node)).map_err(Trouble::io("copying a node's folder"))?;
    }
    let copied_at = bank.clock.now();
    bank.log(cluster, "copy all folders");
    bank.start_all(cluster)?;
    bank.await_payments(15)?;
    go_back(bank, cluster, copied_at, |bank, node| {
        let folder = bank.clusters[cluster].nodes.folder_of(node);
        replace(&backup(bank, node), &folder).map_err(Trouble::io("putting a copy back"))
    })?;
    pay_until_noticed(bank, cluster)
}

/// Stops a cluster, gives each node a folder with the state at the time `from`, and starts it. The
/// seed chooses whether payments are under way meanwhile.
fn go_back(
    bank: &mut Bank,
    cluster: usize,
    from: u64,
    replace_folder: impl Fn(&Bank, usize) -> Result<(), Trouble>,
) -> Result<(), Trouble> {
    let was_under_load = bank.random.one_of(&[true, false]);
    if !was_under_load {
        bank.settle()?;
    }
    bank.stop_all(cluster)?;
    for node in bank.clusters[cluster].all() {
        replace_folder(bank, node)?;
    }
    let load = if was_under_load { "under" } else { "without" };
    bank.log(cluster, &format!("replace all folders {load} load"));
    bank.losses.push(Loss {
        cluster,
        from,
        until: bank.clock.now(),
        was_under_load,
    });
    bank.start_all(cluster)
}

/// Makes new payments, and waits until another region reports that a cluster went back in time.
fn pay_until_noticed(bank: &mut Bank, cluster: usize) -> Result<(), Trouble> {
    bank.make_payments(15)?;
    // Wrong answers matter more than a missing report, so they are checked first.
    bank.judge_answers()?;
    bank.until("a region reports region_went_back", |bank| {
        let mut partners = [DE, US].into_iter().filter(|&region| region != cluster);
        let is_noticed = partners.any(|region| bank.reports(region, "region_went_back"));
        Ok((!is_noticed).then(|| "none does".to_owned()))
    })
}
