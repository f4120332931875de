//! The ledger of a decision cluster, which records the outcome of each transaction as one transfer
//! of amount 0.
//!
//! - That transfer is reserved, posted or voided like any other part of a chain. Posting it is the
//!   commit point.
//! - Each region has an account in this ledger. Closing the account of a lost region makes all of
//!   its later decisions fail.

use ledger::account::Account;
use ledger::transfer::Transfer;

use crate::address;
use crate::regions::Regions;

/// The number of the ledger in which a decision cluster records decisions.
pub(crate) const LEDGER: u32 = 1;
const CODE: u16 = 1;
/// The id of the account that every decision credits. It exceeds 32 bits, so it cannot equal a
/// region's account id.
const OTHER_SIDE: u128 = 1 << 32;

/// Returns the transfer that represents a transaction in the decision cluster.
#[must_use]
pub(crate) fn event(number: u128) -> Transfer {
    Transfer {
        // The number's complement has its lowest bits set, so it cannot collide with the ids of the transaction's own
        // rows.
        id: (!number).into(),
        debit_account_id: u128::from(address::owner(number)).into(),
        credit_account_id: OTHER_SIDE.into(),
        ledger: LEDGER.into(),
        code: CODE.into(),
        ..Transfer::default()
    }
}

/// Returns the accounts that a decision cluster needs to record the decisions of these regions.
#[must_use]
pub fn accounts(regions: &Regions) -> Vec<Account> {
    let owners = regions.all.iter().filter(|region| !region.decides);
    let ids = owners.map(|region| u128::from(region.cluster as u32));
    let account = |id: u128| Account::new(id, LEDGER, CODE);
    ids.chain([OTHER_SIDE]).map(account).collect()
}
