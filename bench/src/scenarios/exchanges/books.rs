//! The accounts and transfers of the benchmark of exchanges.

use ledger::account::{Account, AccountFlags};
use ledger::transfer::{Transfer, TransferFlags};

use crate::generator::workload::mix;

const LEDGERS: [u32; 2] = [1, 2];
/// The number of customer accounts in each ledger. After them come the liquidity account and the
/// account that funds all others.
const CUSTOMERS: u64 = 1_000;
const LIQUIDITY: u64 = CUSTOMERS;
const SOURCE: u64 = CUSTOMERS + 1;
pub(super) const ACCOUNTS: u64 = CUSTOMERS + 2;
/// The opening balance, which no run uses up.
const FUNDS: u128 = 1 << 60;

fn account_id(ledger: u32, number: u64) -> u128 {
    u128::from(ledger) << 32 | u128::from(number)
}

fn numbers() -> impl Iterator<Item = (u32, u64)> {
    let of = |ledger| (0..ACCOUNTS).map(move |number| (ledger, number));
    LEDGERS.into_iter().flat_map(of)
}

fn transfer(id: u128, ledger: u32, [debit, credit]: [u64; 2], amount: u128) -> Transfer {
    Transfer::new(id, ledger, 1)
        .between(account_id(ledger, debit), account_id(ledger, credit))
        .with_amount(amount)
}

/// Returns the transfers that pay the opening balances.
pub(super) fn deposits() -> impl Iterator<Item = Transfer> {
    let funded = numbers().filter(|(_, number)| *number != SOURCE);
    funded.map(|(ledger, to)| transfer(account_id(ledger, to), ledger, [SOURCE, to], FUNDS))
}

/// Returns a session's exchange with this number. Its customer and its direction are random.
fn exchange(seed: u64, session: usize, number: u64) -> [Transfer; 2] {
    let id = (session as u128 + 1) << 64 | u128::from(number) << 1;
    let bits = mix(mix(seed ^ session as u64) ^ number);
    let (customer, amount) = ((bits >> 32) % CUSTOMERS, u128::from(bits >> 8 & 0xff) + 1);
    let [sold, bought] = [bits & 1, !bits & 1].map(|at| LEDGERS[at as usize]);
    [
        transfer(id, sold, [customer, LIQUIDITY], amount).with_flags(TransferFlags::LINKED),
        transfer(id + 1, bought, [LIQUIDITY, customer], amount),
    ]
}

/// Returns a session's request with this number, which has `batch` exchanges.
pub(super) fn request(seed: u64, session: usize, batch: u64, number: u64) -> Vec<Transfer> {
    let numbers = number * batch..(number + 1) * batch;
    numbers.flat_map(|at| exchange(seed, session, at)).collect()
}

/// Lists the accounts. Only the funding account (`SOURCE`) of each ledger may be overdrawn.
pub(super) fn accounts() -> impl Iterator<Item = Account> {
    numbers().map(|(ledger, number)| {
        let account = Account::new(account_id(ledger, number), ledger, 1);
        match number {
            SOURCE => account,
            _ => account.with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS),
        }
    })
}
