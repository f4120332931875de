//! Divides the chains of a request into conflict batches (waves), whose chains can run
//! concurrently.
//!
//! The transfers of a request must take effect in order. A reserved debit counts immediately, but a
//! reserved credit can be spent only after it is posted. A chain therefore waits for any earlier
//! chain that uses one of its accounts in the opposite direction, or that has one of its transfer
//! ids.

use std::collections::BTreeMap;

use ledger::transfer::Transfer;

/// The latest wave that debited an account, and the latest wave that credited it.
#[derive(Clone, Copy, Default)]
struct Touched {
    debited: u32,
    credited: u32,
}

/// Returns the wave of each chain, counted from 1. A wave may start once all lower waves have
/// ended.
#[must_use]
pub fn of_chains<'a>(chains: impl Iterator<Item = &'a [Transfer]>) -> Vec<u32> {
    let mut accounts: BTreeMap<u128, Touched> = BTreeMap::new();
    let mut ids: BTreeMap<u128, u32> = BTreeMap::new();
    chains
        .map(|events| {
            let mut wave = 1;
            for event in events {
                let touched = |id: u128| accounts.get(&id).copied().unwrap_or_default();
                wave = wave
                    .max(touched(event.debit_account_id.get()).credited + 1)
                    .max(touched(event.credit_account_id.get()).debited + 1)
                    .max(ids.get(&event.id.get()).copied().unwrap_or_default() + 1);
            }
            for event in events {
                let debit = accounts.entry(event.debit_account_id.get()).or_default();
                debit.debited = debit.debited.max(wave);
                let credit = accounts.entry(event.credit_account_id.get()).or_default();
                credit.credited = credit.credited.max(wave);
                ids.insert(event.id.get(), wave);
            }
            wave
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use ledger::transfer::Transfer;

    use super::of_chains;

    fn transfer(id: u128, debit: u128, credit: u128) -> Transfer {
        Transfer::new(id, 0, 0).between(debit, credit)
    }

    fn check(chains: &[&[(u128, u128, u128)]], expected: &[u32]) {
        let chains: Vec<Vec<Transfer>> = chains
            .iter()
            .map(|chain| chain.iter().map(|&(id, d, c)| transfer(id, d, c)).collect())
            .collect();
        assert_eq!(of_chains(chains.iter().map(|chain| &chain[..])), expected);
    }

    #[test]
    fn payers_of_one_account_go_together_and_who_spends_what_came_waits() {
        check(
            &[&[(1, 10, 99)], &[(2, 11, 99)], &[(3, 12, 99)]],
            &[1, 1, 1],
        );
        check(
            &[&[(1, 10, 99)], &[(2, 99, 11)], &[(3, 11, 12)]],
            &[1, 2, 3],
        );
        check(
            &[&[(1, 10, 99)], &[(2, 10, 98)], &[(3, 97, 10)]],
            &[1, 1, 2],
        );
    }

    #[test]
    fn a_transfer_that_is_named_twice_waits_for_the_first() {
        check(&[&[(1, 10, 99)], &[(1, 12, 98)]], &[1, 2]);
    }
}
