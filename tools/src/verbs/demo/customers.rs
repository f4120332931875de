//! Adds currencies, named customers and descriptions to the demo's books.

use std::time::Duration;

use engine::{
    Account, AccountFlags, CreateResult, Details, LedgerClient, LedgerClientError,
    LedgerDefinition, Pending, Transfer,
};
use ledger::details::id_of_name as id;
use serde_json::json;

use super::{CUSTOMERS, Demo};

const DOLLAR: u32 = 840;

/// The name and the description of each account. The names of dollar accounts end in `usd`.
const ACCOUNTS: [(&str, &str); 7] = [
    ("bank", "Money at the bank"),
    ("bakery", "Current account of a bakery"),
    ("bookshop", "Current account of a bookshop"),
    ("mill", "Current account of a flour mill"),
    ("fees", "Income from fees"),
    ("bank/usd", "Dollars at the bank"),
    ("bookshop/usd", "Dollar account of the bookshop"),
];

/// The payer, the payee, the cents and the description of each transfer. The last one is a hold.
const TRANSFERS: [(&str, &str, u128, &str); 8] = [
    ("bank", "bakery", 250_000, "First deposit"),
    ("bank", "bookshop", 180_000, "First deposit"),
    ("bakery", "mill", 84_050, "Rye flour, invoice 2041"),
    ("bookshop", "bakery", 12_600, "Cakes for a reading"),
    ("bakery", "fees", 490, "Monthly fee"),
    ("bookshop", "bank", 50_000, "Exchange into dollars"),
    ("bank/usd", "bookshop/usd", 54_000, "Exchange from euros"),
    ("bakery", "mill", 30_000, "Deposit for next week's delivery"),
];

fn check(sent: Result<Pending<CreateResult>, LedgerClientError>) -> Result<(), String> {
    let results = sent
        .and_then(|sent| sent.wait_for(Duration::from_secs(60)))
        .map_err(|error| error.to_string())?;
    results
        .iter()
        .find(|one| !one.is_created())
        .map_or(Ok(()), |one| {
            Err(format!(
                "the ledger has answered with the status {}",
                one.status
            ))
        })
}

/// Fills the books of the first region. If there are other regions, the first region has only one ledger.
pub(super) fn add(demo: &Demo) -> Result<(), String> {
    let client =
        LedgerClient::connect(1, &[demo.nodes()[0].address]).map_err(|error| error.to_string())?;
    let euro = demo.regions()[0].ledger;
    let ledger_of = |name: &str| {
        if name.ends_with("usd") {
            (demo.regions().len() == 1).then_some(DOLLAR)
        } else {
            Some(euro)
        }
    };
    for (name, currency) in [("Euro", "EUR"), ("US dollar", "USD")] {
        let definition = ledger_of(&currency.to_lowercase())
            .and_then(|ledger| LedgerDefinition::new(ledger, name, currency, 2));
        definition
            .iter()
            .try_for_each(|one| check(client.define_ledger(one)))?;
    }
    for customer in CUSTOMERS {
        check(client.replace_attachment(
            customer,
            euro,
            format!("Customer {customer}").as_bytes(),
        ))?;
    }
    for (name, description) in ACCOUNTS {
        let Some(ledger) = ledger_of(name) else {
            continue;
        };
        let account = match name.starts_with("bank") {
            true => Account::new(id(name), ledger, 1),
            false => Account::new(id(name), ledger, 2)
                .with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS),
        };
        check(
            client.create_accounts_with([(
                &account,
                json!({ "name": name, "description": description })
                    .to_string()
                    .as_bytes(),
            )]),
        )?;
    }
    for (nth, (payer, payee, cents, description)) in (1..).zip(TRANSFERS) {
        let Some(ledger) = ledger_of(payer) else {
            continue;
        };
        let transfer = Transfer::new(id(format!("demo-{nth}")), ledger, 1)
            .between(id(payer), id(payee))
            .with_amount(cents);
        let transfer = if nth == TRANSFERS.len() {
            transfer.pending(0)
        } else {
            transfer
        };
        check(client.create_transfers_with([(&transfer, &Details::attaching(description))]))?;
    }
    Ok(())
}
