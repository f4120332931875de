//! A load of chains over six groups, for tests that change a cluster while it serves.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use engine::{
    Account, Client, CreateTransferStatus, GroupId, LedgerClient, Transfer, TransferFlags,
};
use ledger::instruction::operation;
use zerocopy::{FromBytes, IntoBytes};

use crate::processes::{SetOnDrop, results_of, until};

pub(crate) const GROUPS: u32 = 6;

/// Returns the ledger of a group, and the id of its payee. The payer's id is one less.
pub(crate) fn payee_in(group: u32) -> (u32, u128) {
    (GROUPS + group, 2 * u128::from(group) + 2)
}

/// Returns a chain that pays 1 in every group.
pub(crate) fn chain(number: u64) -> Vec<Transfer> {
    let leg = |group| {
        let (ledger, payee) = payee_in(group);
        let id = u128::from(number * u64::from(GROUPS) + u64::from(group) + 1);
        let mut leg = Transfer::new(id, ledger, 1)
            .between(payee - 1, payee)
            .with_amount(1);
        if group + 1 < GROUPS {
            leg = leg.with_flags(TransferFlags::LINKED);
        }
        leg
    };
    (0..GROUPS).map(leg).collect()
}

pub(crate) fn credits_in(client: &mut Client, group: u32) -> u128 {
    let id = payee_in(group).1.as_bytes().to_vec();
    let found = client.request(GroupId(group.into()), operation::LOOKUP_ACCOUNTS, id);
    let payee = Account::read_from_bytes(&found.expect("an answer")).expect("the account");
    payee.credits_posted.get()
}

/// Opens the accounts, and pays one chain after another while `change` runs.
///
/// Returns the number of chains. `change` receives a function that waits until further chains are paid, and that
/// returns the number of chains paid before the call.
pub(crate) fn while_paying(ledger: &LedgerClient, change: impl FnOnce(&dyn Fn() -> u128)) -> u128 {
    let accounts = (0..GROUPS)
        .map(payee_in)
        .flat_map(|(ledger, id)| [id - 1, id].map(|id| Account::new(id, ledger, 1)));
    results_of(ledger.create_accounts(&Vec::from_iter(accounts)));
    let (paid, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = SetOnDrop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let chain = chain(paid.load(Ordering::Relaxed));
                for result in results_of(ledger.create_transfers(&chain)) {
                    assert_eq!(
                        result.transfer_status(),
                        Some(CreateTransferStatus::Created)
                    );
                }
                paid.fetch_add(1, Ordering::Relaxed);
            }
        });
        change(&|| {
            let before = paid.load(Ordering::Relaxed);
            until("payments go on", || {
                paid.load(Ordering::Relaxed) > before + 10
            });
            before.into()
        });
    });
    paid.into_inner().into()
}

/// Checks that each group has booked every chain once, and still knows the first chain.
pub(crate) fn assert_paid(ledger: &LedgerClient, client: &mut Client, paid: u128) {
    (0..GROUPS).for_each(|group| assert_eq!(credits_in(client, group), paid));
    let results = results_of(ledger.create_transfers(&chain(0)));
    assert_eq!(
        results[0].transfer_status(),
        Some(CreateTransferStatus::Exists)
    );
}
