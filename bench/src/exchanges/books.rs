//! The accounts and transfers of the benchmark of exchanges, and their verification.

use std::collections::BTreeMap;

use ledger::account::{Account, AccountFlags};
use ledger::status::{CreateAccountStatus, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::client::Client;
use net::tigerbeetle::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS,
};
use zerocopy::little_endian::U128;

use crate::error::BenchError;
use crate::proof::as_sent;
use crate::workload::mix;

const LEDGERS: [u32; 2] = [1, 2];
/// Each ledger has this many customers. The liquidity account and the source of all money follow.
const CUSTOMERS: u64 = 1_000;
const LIQUIDITY: u64 = CUSTOMERS;
const SOURCE: u64 = CUSTOMERS + 1;
pub(super) const ACCOUNTS: u64 = CUSTOMERS + 2;
/// The opening balance, which no run uses up.
const FUNDS: u128 = 1 << 60;
/// The number of transfers that are looked up and compared at a time.
const LOOKUPS_MAX: usize = 8_000;

fn account_id(ledger: u32, number: u64) -> u128 {
    u128::from(ledger) << 32 | u128::from(number)
}

fn accounts() -> impl Iterator<Item = (u32, u64)> {
    let of = |ledger| (0..ACCOUNTS).map(move |number| (ledger, number));
    LEDGERS.into_iter().flat_map(of)
}

fn transfer(id: u128, ledger: u32, [debit, credit]: [u64; 2], amount: u128) -> Transfer {
    Transfer::new(id, ledger, 1)
        .between(account_id(ledger, debit), account_id(ledger, credit))
        .with_amount(amount)
}

/// Returns the transfers that pay the opening balances.
fn deposits() -> impl Iterator<Item = Transfer> {
    let funded = accounts().filter(|(_, number)| *number != SOURCE);
    funded.map(|(ledger, to)| transfer(account_id(ledger, to), ledger, [SOURCE, to], FUNDS))
}

/// Returns a session's exchange with this number. Its customer and its direction are random.
pub(super) fn exchange(seed: u64, session: usize, number: u64) -> [Transfer; 2] {
    let id = (session as u128 + 1) << 64 | u128::from(number) << 1;
    let bits = mix(mix(seed ^ session as u64) ^ number);
    let (customer, amount) = ((bits >> 32) % CUSTOMERS, u128::from(bits >> 8 & 0xff) + 1);
    let [sold, bought] = [bits & 1, !bits & 1].map(|at| LEDGERS[at as usize]);
    [
        transfer(id, sold, [customer, LIQUIDITY], amount).with_flags(TransferFlags::LINKED),
        transfer(id + 1, bought, [LIQUIDITY, customer], amount),
    ]
}

/// Creates and funds the accounts, and returns a description of each error.
pub(super) fn open(client: &mut Client) -> Result<Vec<String>, BenchError> {
    let account = |(ledger, number)| {
        let limit = u16::from(number != SOURCE) * AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0;
        let mut account = Account::new(account_id(ledger, number), ledger, 1);
        account.flags = limit.into();
        account
    };
    let mut accounts = client.create(CREATE_ACCOUNTS, &Vec::from_iter(accounts().map(account)))?;
    let mut deposits = client.create(CREATE_TRANSFERS, &Vec::from_iter(deposits()))?;
    accounts.retain(|status| *status != CreateAccountStatus::Created.number());
    deposits.retain(|status| *status != CreateTransferStatus::Created.number());
    let refused = accounts.first().or(deposits.first());
    let fault = refused.map(|status| format!("opening the accounts answered status {status}"));
    Ok(Vec::from_iter(fault))
}

/// Checks that every transfer is stored as it was sent, and that the balances are their sums. `sent`
/// has each session's number of exchanges. Returns a description of each error.
pub(super) fn check(
    client: &mut Client,
    seed: u64,
    sent: &[u64],
) -> Result<Vec<String>, BenchError> {
    let exchanges = sent.iter().enumerate().flat_map(|(session, count)| {
        (0..*count).flat_map(move |number| exchange(seed, session, number))
    });
    let mut all = deposits().chain(exchanges).peekable();
    let (mut sums, mut wrong) = (BTreeMap::<u128, [u128; 2]>::new(), 0);
    while all.peek().is_some() {
        let wanted = Vec::from_iter(all.by_ref().take(LOOKUPS_MAX));
        let ids = Vec::from_iter(wanted.iter().map(|one| one.id));
        let found: Vec<Transfer> = client.request(LOOKUP_TRANSFERS, &ids)?;
        // A lookup keeps the order of its ids.
        let mut found = found.iter().peekable();
        for one in wanted {
            wrong += usize::from(found.next_if(|row| row.id == one.id).map(as_sent) != Some(one));
            sums.entry(one.debit_account_id.get()).or_default()[0] += one.amount.get();
            sums.entry(one.credit_account_id.get()).or_default()[1] += one.amount.get();
        }
    }
    let ids = Vec::from_iter(sums.keys().copied().map(U128::new));
    let accounts: Vec<Account> = client.request(LOOKUP_ACCOUNTS, &ids)?;
    let agrees = |one: &&Account| {
        sums.get(&one.id.get()) == Some(&[one.debits_posted.get(), one.credits_posted.get()])
            && one.debits_pending.get() + one.credits_pending.get() == 0
    };
    let unbalanced = ids.len() - accounts.iter().filter(agrees).count();
    let counts = [
        (wrong, "transfers are missing or altered"),
        (unbalanced, "balances differ from their transfers"),
    ];
    let faults = counts.into_iter().filter(|(count, _)| *count > 0);
    Ok(Vec::from_iter(
        faults.map(|(count, what)| format!("{count} {what}")),
    ))
}
