//! The losses of a site and of the whole local region, for a cluster with two nodes at each site.

use std::collections::BTreeMap;

use engine::CreateTransferStatus as Status;

use super::Bank;
use super::deployment::{OPERATOR, REMOTE, SETTLEMENT_REMOTE, SITES, SUSPENSE_REMOTE};
use super::features::{pay_across_groups, pay_in_each_group, remote_payment};
use super::model::DOLLARS;
use super::procedures::{
    add_nodes, await_backup, await_success, lose_all_disks, spawn_restores, start_successor,
};
use crate::caller::account;
use crate::processes::signal;
use crate::regions::bank::CREATED;

/// Makes the nodes of a site fall silent. The other nodes must keep serving, and new nodes then replace the lost ones.
pub(super) fn lose_a_site(bank: &mut Bank) {
    let (site, nodes) = (SITES[0], &mut bank.deployment.nodes);
    let lost = Vec::from_iter(nodes.extract_if(.., |node| node.site == site));
    for node in lost.iter().filter_map(|node| node.process.as_ref()) {
        signal(node.process.child.id(), "-STOP");
    }
    bank.connect();
    pay_in_each_group(bank);
    pay_across_groups(bank);

    let new = add_nodes(&mut bank.deployment, &vec![site; lost.len()]);
    let replaced = lost.iter().zip(new);
    let replaced = Vec::from_iter(replaced.map(|(old, new)| format!("{}={new}", old.id)));
    let line = format!(
        "cluster members --replace {} --timeout 2m",
        replaced.join(",")
    );
    // The command is refused until the new nodes have started.
    (bank.deployment.shell(OPERATOR)).until(&line, |is_done, _| is_done);
    bank.deployment.await_health();
}

/// Loses all local nodes, and restores the region on three nodes to a time before a payment to the other
/// region. The payee keeps the money, and the reconciliation debits the suspense account instead.
pub(super) fn lose_the_region(bank: &mut Bank) {
    let mut remote = bank.deployment.remote.caller(REMOTE);
    let suspense = account(SUSPENSE_REMOTE, DOLLARS);
    assert_eq!(remote.create_accounts(&[suspense]), [CREATED]);
    bank.model.accounts.insert(SUSPENSE_REMOTE, [0; 4]);

    bank.memory.export = None;
    let time = await_backup(bank);
    let (payment, mut model) = (remote_payment(bank), bank.model.clone());
    bank.connect();
    assert_eq!(bank.send(&payment), Status::Created);
    lose_all_disks(bank);
    bank.deployment.nodes.truncate(SITES.len());
    for (node, site) in bank.deployment.nodes.iter_mut().zip(SITES) {
        node.site = site;
    }
    await_success(spawn_restores(&bank.deployment, &format!("--at {time}")));
    start_successor(bank, false);

    let surviving = payment[1];
    let counter_entry = model.transfer(SUSPENSE_REMOTE, SETTLEMENT_REMOTE, surviving.amount.get());
    model.record(surviving);
    model.record(counter_entry);
    (bank.model, bank.memory.restored_to) = (model, Some(time));
    let mut local = bank.deployment.nodes[0].caller(bank.deployment.cluster);
    assert_eq!(local.create_transfers(&payment)[1], Status::Exists.number());
    let ids = [SETTLEMENT_REMOTE, SUSPENSE_REMOTE];
    let expected = BTreeMap::from(ids.map(|id| (id, bank.model.accounts[&id])));
    let mut remote = bank.deployment.remote.caller(REMOTE);
    assert_eq!(super::Interface::accounts(&mut remote, &ids), expected);
}
