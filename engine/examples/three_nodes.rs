//! A cluster in one process: three nodes keep a ledger, one of them stops, and no transfer is lost.

use std::error::Error;
use std::net::TcpListener;

use engine::{Account, Layout, NodeAddress, Server, Transfer};

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
    let mut addresses = Vec::new();
    for (id, listener) in (1..).zip(listeners) {
        let address = listener?.local_addr()?;
        addresses.push(NodeAddress { id, address });
    }
    let layout = Layout::new(1, addresses, 1, 1);

    let mut servers = Vec::new();
    for id in 1..=3 {
        let builder = Server::builder(dir.path().join(format!("node-{id}")));
        servers.push(builder.format_if_new(layout.clone(), id).start()?);
    }

    let client = servers[2].client()?;
    client
        .create_accounts(&[1, 2].map(|id| Account::new(id, 840, 1)))?
        .wait()?;
    for id in 1..=20 {
        let payment = Transfer::new(id, 840, 1).between(1, 2).with_amount(10);
        assert!(client.create_transfers(&[payment])?.wait()?[0].is_created());
        if id == 10 {
            // The first node is the preferred leader of group 0, so the others elect a new one.
            servers.remove(0).stop()?;
        }
    }
    assert_eq!(client.lookup_accounts(&[2])?.wait()?[0].credits_posted, 200);
    Ok(servers.into_iter().try_for_each(Server::stop)?)
}
