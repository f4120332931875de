//! Tests of ledger clients that use gateways, read from followers, or wait for more copies, against
//! real nodes.

use std::time::Duration;

use engine::{Durability, Freshness, Io, LedgerClient, LedgerClientError};
use ledger::filter::QueryFilter;
use ledger::period::Moment;
use zerocopy::FromZeros;

use crate::gateway::Bank;
use crate::gateway::caller::{account, transfer};
use crate::ports::free_address;

const LONG: Duration = Duration::from_secs(60);

fn open_accounts(client: &LedgerClient) {
    let pending = client.create_accounts(&[account(1, 1), account(2, 1)]);
    pending.expect("room").wait_for(LONG).expect("an answer");
}

fn pay(client: &LedgerClient, id: u128, time: Duration) -> Result<(), LedgerClientError> {
    client
        .create_transfers(&[transfer(id, 1, 1, 2)])?
        .wait_for(time)
        .map(drop)
}

fn paid(client: &LedgerClient) -> u128 {
    let found = client.lookup_accounts(&[1]).expect("room").wait_for(LONG);
    found.expect("an answer")[0].debits_posted.get()
}

#[test]
fn reads_and_writes_get_what_they_demand_while_nodes_stop() {
    let mut bank = Bank::open(Io::Threads, 3, 1, 2);
    let client = bank.connect();
    let wrong = client
        .with_durability(Durability::CopyOn(4))
        .expect_err("three nodes");
    assert!(wrong.to_string().contains("[1, 2, 3]"), "{wrong}");
    let safe = client
        .with_durability(Durability::Copies(3))
        .expect("three nodes");
    let safe = safe.with_freshness(Freshness::Quorum).expect("a thread");
    open_accounts(&safe);
    for id in 1..=10 {
        pay(&safe, id, LONG).expect("an answer");
        assert_eq!(paid(&safe), id);
    }
    let all = QueryFilter {
        limit: 99.into(),
        ..QueryFilter::new_zeroed()
    };
    let found = safe.query_transfers(&all).expect("room").wait_for(LONG);
    assert_eq!(found.expect("an answer").len(), 10);

    bank.stop(0);
    pay(&client, 11, LONG).expect("two copies are enough");
    let waits = pay(&safe, 11, Duration::from_millis(300));
    assert!(
        matches!(waits, Err(LedgerClientError::TimedOut)),
        "{waits:?}"
    );
    assert_eq!(paid(&safe), 11);
    let stale = client.with_freshness(Freshness::WithinMs(600_000));
    assert_eq!(paid(&stale.expect("a thread")), 11);
    bank.start(0);
    pay(&safe, 12, LONG).expect("three copies again");
}

#[test]
fn a_client_of_gateways_goes_on_with_the_next_one() {
    let mut bank = Bank::open(Io::Threads, 3, 1, 2);
    let gateways = [free_address(1), bank.gateway(0), bank.gateway(2)];
    let client =
        LedgerClient::connect_to_gateways(bank.cluster(), &gateways, None).expect("one answers");
    open_accounts(&client);
    let many: Vec<_> = (1..=8_000).map(|id| transfer(id, 1, 1, 2)).collect();
    let pending = client.create_transfers(&many).expect("room");
    bank.stop(0);
    let results = pending.wait_for(LONG).expect("an answer");
    assert!(results.iter().all(|result| result.status.get() == u32::MAX));
    assert_eq!(paid(&client), 8_000);
    let now = Moment {
        account_id: 1.into(),
        ..Moment::new_zeroed()
    };
    let balances = client.balances_at(&[now]).expect("room").wait_for(LONG);
    assert_eq!(
        balances.expect("an operation that TigerBeetle lacks").len(),
        1
    );

    for (cluster, address) in [
        (bank.cluster() + 1, bank.gateway(2)),
        (bank.cluster(), bank.addresses()[2]),
    ] {
        let wrong = LedgerClient::connect_to_gateways(cluster, &[address], None);
        let message = wrong.expect_err("no gateway of that cluster").to_string();
        assert!(
            message.contains(&address.to_string()) && message.contains("--tigerbeetle"),
            "{message}"
        );
    }
}
