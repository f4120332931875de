//! Embeds a durable ledger, opens two accounts, and makes one payment.

use engine::{Account, CreateTransferStatus, Layout, Server, Transfer};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let temporary = tempfile::tempdir()?;
    let folder = temporary.path();

    let layout = Layout::single_node(8, "127.0.0.1:4008".parse()?, 1); // cluster 8, one group
    let server = Server::builder(folder).format_if_new(layout, 1).start()?;
    let client = server.client()?;

    let (dollars, code) = (840, 1);
    let accounts = [1, 2].map(|id| Account::new(id, dollars, code));
    client.create_accounts(&accounts)?.wait()?; // or .await
    let payment = Transfer::new(1, dollars, code)
        .between(1, 2)
        .with_amount(10);
    let status = client.create_transfers(&[payment])?.wait()?[0].transfer_status();
    assert_eq!(status, Some(CreateTransferStatus::Created));

    let found = client.lookup_accounts(&[2])?.wait()?;
    assert_eq!(found[0].credits_posted, 10);
    Ok(server.stop()?)
}
