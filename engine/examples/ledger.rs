//! Example of an embedded ledger: creates two accounts and a payment with the typed `LedgerClient`.

use std::error::Error;

use engine::gateway::with_sessions;
use engine::{FormatOptions, Layout, LedgerClient, Node, Options};
use ledger::account::Account;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::transfer::Transfer;

const CREATED: u32 = u32::MAX;

fn main() -> Result<(), Box<dyn Error>> {
    let temporary = tempfile::tempdir()?;
    let folder = &temporary.path().join("ledger");

    let layout = Layout::parse(
        "cluster = 8\ncores = 1\ngroups = 1\nnode = [{ id = 1, address = \"127.0.0.1:4008\" }]",
    )?;
    engine::format(folder, &FormatOptions::new(layout.clone(), 1))?;
    let new_ledger =
        |group, _| with_sessions(group, Ledger::new(Limits::default()).expect("valid limits"));
    let node = Node::start(folder, &Options::default(), new_ledger)?;

    let client = LedgerClient::new(layout)?;
    let accounts = [1_u128, 2].map(|id| Account {
        id: id.into(),
        ledger: 1.into(),
        code: 1.into(),
        ..Account::default()
    });
    let results = client.create_accounts(&accounts)?.wait()?; // or .await
    assert!(results.iter().all(|result| result.status == CREATED));

    let payment = Transfer {
        id: 1.into(),
        debit_account_id: 1.into(),
        credit_account_id: 2.into(),
        amount: 10.into(),
        ledger: 1.into(),
        code: 1.into(),
        ..Transfer::default()
    };
    client.create_transfers(&[payment])?.wait()?;
    let found = client.lookup_accounts(&[2])?.wait()?;
    assert_eq!(found[0].credits_posted.get(), 10);
    node.stop()?;
    Ok(())
}
