//! Checks that the timestamps of created accounts and transfers are strictly increasing.
//!
//! - They must increase in log order, both within each ledger of a group and in the group as a
//!   whole.
//! - Imported rows have their own timestamps and are not checked.

use std::collections::BTreeMap;

use ledger::account::Account;
use ledger::instruction::operation;
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use zerocopy::FromBytes;

use crate::chronicle::Applied;
use crate::verdict::{Broken, Scope};

/// The highest timestamps of a group so far, by ledger. The key 0 stands for the whole group.
#[derive(Debug, Default)]
pub struct Clocks(BTreeMap<u32, u64>);

impl Clocks {
    /// Checks and records the timestamps in the reply to an applied entry.
    ///
    /// # Errors
    /// Fails on the first timestamp that is not above all earlier ones.
    pub fn rise(
        &mut self,
        scope: Scope,
        index: u64,
        applied: &Applied,
        reply: &[u8],
    ) -> Result<(), Broken> {
        let Ok(results) = <[CreateResult]>::ref_from_bytes(reply) else {
            return Ok(());
        };
        let ledgers: Vec<Option<u32>> = match applied.operation {
            operation::CREATE_ACCOUNTS => {
                let accounts = <[Account]>::ref_from_bytes(&applied.payload).unwrap_or_default();
                let pairs = accounts.iter().zip(results);
                let made = |result: &CreateResult| result.account_status();
                pairs
                    .map(|(account, result)| {
                        (made(result) == Some(CreateAccountStatus::Created))
                            .then(|| account.ledger.get())
                    })
                    .collect()
            }
            operation::CREATE_TRANSFERS => {
                let transfers = <[Transfer]>::ref_from_bytes(&applied.payload).unwrap_or_default();
                let pairs = transfers.iter().zip(results);
                let made = |result: &CreateResult| result.transfer_status();
                pairs
                    .map(|(transfer, result)| {
                        (made(result) == Some(CreateTransferStatus::Created))
                            .then(|| transfer.ledger.get())
                    })
                    .collect()
            }
            _ => return Ok(()),
        };
        for (own, result) in ledgers.into_iter().zip(results) {
            // A post or void may omit the ledger. It is then checked only against the whole group.
            let [own, all] = [own.filter(|ledger| *ledger != 0), own.map(|_| 0)];
            for ledger in own.into_iter().chain(all) {
                let after = result.timestamp.get();
                let before = self.0.insert(ledger, after).unwrap_or(0);
                if after <= before {
                    return Err(Broken::TimeStoodStill {
                        scope,
                        index,
                        ledger,
                        before,
                        after,
                    });
                }
            }
        }
        Ok(())
    }
}
