//! Finds the ledgers of the accounts that other regions may debit according to the map of regions.
//!
//! Other regions find a ledger's group by the map alone, so no split or assignment may move these ledgers.

use std::collections::{BTreeMap, BTreeSet};

use ledger::account::Account;
use ledger::instruction::operation::LOOKUP_ACCOUNTS;
use ledger::limits::EVENTS_MAX;
use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;
use transaction::regions::Regions;
use zerocopy::FromBytes;

use crate::service::background::Calls;

#[derive(Default)]
pub(super) struct SettlementLedgers {
    /// The ledger of each existing account that the map of regions lists in `accounts_of`.
    by_account: BTreeMap<u128, u32>,
}

impl SettlementLedgers {
    /// Returns the ledgers in ascending order, unless a group does not answer.
    pub(super) async fn look_up(&mut self, calls: &Calls, map: &Regions) -> Option<Vec<u32>> {
        let own = map.of_cluster(calls.layout().cluster as u32)?;
        let ids = BTreeSet::from_iter(own.accounts_of.values().flatten().copied());
        self.by_account.retain(|id, _| ids.contains(id));
        for group in 0..calls.groups() {
            let missing = Vec::from_iter(
                ids.iter()
                    .filter(|id| !self.by_account.contains_key(id))
                    .map(|id| id.to_le_bytes()),
            );
            for ids in missing.chunks(EVENTS_MAX) {
                let reply = calls
                    .request(group, LOOKUP_ACCOUNTS, ids.concat())
                    .await
                    .ok()?;
                let accounts = <[Account]>::ref_from_bytes(&reply).ok()?;
                self.by_account
                    .extend(accounts.iter().map(|one| (one.id.get(), one.ledger.get())));
            }
        }
        Some(Vec::from_iter(BTreeSet::from_iter(
            self.by_account.values().copied(),
        )))
    }

    /// Reports an account whose ledger is not in the group where other regions expect it. This happens if the ledger
    /// moved before the account was created or added to the map.
    pub(super) fn trouble(&self, calls: &Calls) -> Option<Trouble> {
        let directory = calls.directory();
        let (account, ledger) = self
            .by_account
            .iter()
            .find(|(_, one)| directory.group_of(**one) != directory.group_at(**one, 0))?;
        let what_to_do = "replace it in the map by an account in a ledger that has never moved";
        Some(Trouble::failure(
            kinds::SETTLEMENT_MOVED,
            format!(
                "the map names account {account}, but its ledger {ledger} was given to another group, where payments from other regions cannot reach it"
            ),
            what_to_do,
        ))
    }
}
