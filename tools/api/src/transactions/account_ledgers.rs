//! A cache of the ledgers of accounts that recent transactions have debited. It serves legs that omit their ledger.
//!
//! An account never changes its ledger. Without the cache, each lookup would go to every group.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use engine::{Caller, LedgerClient, LedgerClientError};

/// The size at which the whole cache is cleared.
const ACCOUNTS_MAX: usize = 1 << 16;

/// The ledger of each account, and the caller that has read it. Callers share nothing, because their rights may differ.
#[derive(Debug, Default)]
pub(crate) struct AccountLedgers(Mutex<BTreeMap<u128, (u32, Option<Caller>)>>);

impl AccountLedgers {
    /// Returns the ledger of each of these accounts that exists. The client must act for the caller.
    pub(super) async fn look_up(
        &self,
        client: &LedgerClient,
        caller: Option<Caller>,
        mut ids: Vec<u128>,
    ) -> Result<BTreeMap<u128, u32>, LedgerClientError> {
        let known = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut found = BTreeMap::new();
        ids.retain(|id| {
            let entry = known().get(id).copied().filter(|entry| entry.1 == caller);
            found.extend(entry.map(|(ledger, _)| (*id, ledger)));
            entry.is_none()
        });
        if ids.is_empty() {
            return Ok(found);
        }
        let accounts = client.lookup_accounts(&ids)?.await?;
        let mut known = known();
        if known.len() >= ACCOUNTS_MAX {
            known.clear();
        }
        for account in accounts {
            let (id, ledger) = (account.id.get(), account.ledger.get());
            found.insert(id, ledger);
            known.insert(id, (ledger, caller));
        }
        Ok(found)
    }
}
