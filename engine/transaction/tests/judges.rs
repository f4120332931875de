//! The invariants that the simulation checks: every chain is atomic, and no money is created or
//! lost.

use std::collections::BTreeMap;

use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use raft::state_machine::StateMachine;
use transaction::address;

use crate::world::{ACCOUNTS, World};

impl World {
    fn has(&self, group: u64, event: &Transfer) -> bool {
        let stored = self.groups[self.at(group)].transfer(event.id.get());
        stored.is_some_and(|stored| {
            stored.amount == event.amount
                && stored.user_data_128 == event.user_data_128
                && stored.debit_account_id == event.debit_account_id
                && stored.credit_account_id == event.credit_account_id
                && stored.flags == event.flags
        })
    }

    /// Checks that no transaction is open, that no account is overdrawn, and that debits equal
    /// credits.
    pub(crate) fn check_books(&self) -> Result<(), String> {
        let groups = self.sites.iter().zip(&self.groups);
        for (site, ledger) in groups.filter(|(site, _)| !site.decides()) {
            let group = site.address;
            if ledger.is_unfinished() {
                return Err(format!("group {group} has an open transaction"));
            }
            let (mut debits, mut credits) = (0, 0);
            for id in 1..=ACCOUNTS {
                let account = ledger.account(id).expect("it was created");
                let pending = account.debits_pending.get() + account.credits_pending.get();
                let overdrawn =
                    id > 1 && account.debits_posted.get() > account.credits_posted.get();
                if pending > 0 || overdrawn {
                    return Err(format!("group {group}: {account:?}"));
                }
                debits += account.debits_posted.get();
                credits += account.credits_posted.get();
            }
            if debits != credits {
                return Err(format!("group {group}: {debits} and {credits}"));
            }
        }
        Ok(())
    }
}

/// Checks a chain's results. If they report success, each transfer in the local region must exist
/// with the reported timestamp. Remote transfers may be posted later.
pub(crate) fn check_results(
    world: &World,
    chain: &[(u64, Transfer)],
    results: &[CreateResult],
) -> Result<(), String> {
    let created = CreateTransferStatus::Created.number();
    let all = results.iter().all(|result| result.status.get() == created);
    if !all && results.iter().any(|result| result.status.get() == created) {
        return Err(format!("half of it: {results:?}"));
    }
    let local_cluster = address::cluster(chain[0].0);
    for ((group, event), result) in chain.iter().zip(results).filter(|_| all) {
        if address::cluster(*group) != local_cluster {
            continue;
        }
        let stored = world.groups[world.at(*group)].transfer(event.id.get());
        if stored.is_none_or(|stored| stored.timestamp != result.timestamp) {
            return Err(format!("told and not there: {event:?}, {stored:?}"));
        }
        // The first group decides, so the other groups' timestamps must be later, even though their
        // clocks are up to 0.9 s apart.
        if *group != chain[0].0 && local_cluster == 0 && result.timestamp <= results[0].timestamp {
            return Err(format!("posted before the decision: {results:?}"));
        }
    }
    Ok(())
}

/// Checks that each chain was posted completely or not at all, and that no client got a false
/// success. Returns the number of posted chains.
pub(crate) fn judge(
    world: &World,
    chains: &[Vec<(u64, Transfer)>],
    reported: &BTreeMap<u128, (usize, Vec<CreateResult>)>,
) -> Result<u64, String> {
    let mut happened = 0;
    for (at, chain) in chains.iter().enumerate() {
        let there = chain
            .iter()
            .filter(|(group, event)| world.has(*group, event))
            .count();
        if there != 0 && there != chain.len() {
            return Err(format!("chain {at}: {there} of {} happened", chain.len()));
        }
        happened += u64::from(there > 0);
        let created = CreateTransferStatus::Created.number();
        let mut reported = reported.values().filter(|(of, _)| *of == at);
        if there == 0 && reported.any(|(_, results)| results[0].status.get() == created) {
            return Err(format!("chain {at} was told to have happened"));
        }
    }
    Ok(happened)
}
