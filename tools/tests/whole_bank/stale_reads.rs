//! Tests a gateway that answers reads from its own node.

use std::net::SocketAddr;

use rustix::process::Signal;

use crate::caller::{Caller, transfer};
use crate::processes::until;
use crate::regions::bank::{Bank, CREATED, MAP, PAYEE, PAYER, Plan};
use crate::whole_bank::DE;

#[test]
fn a_gateway_with_stale_reads_needs_no_other_node_and_shows_a_client_its_own_writes() {
    let plan = Plan {
        nodes: 3,
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &[("de", 49), ("us", 1)], &[]);
    bank.regions[DE].more_flags[2] = "--tigerbeetle-stale-reads=1h".into();
    bank.start_node(DE, 2, MAP);
    let ledger = bank.regions[DE].ledger();
    let (mut reader, mut writer) = (bank.client_at(DE, 2), bank.client_at(DE, 2));
    for id in 1..=20 {
        assert_eq!(
            writer.create_transfers(&[transfer(id, ledger, PAYER, PAYEE)]),
            [CREATED]
        );
        assert_eq!(writer.balance(PAYER), (id, 0));
    }
    until("the other client sees the writes", || {
        reader.balance(PAYER) == (20, 0)
    });
    (0..2).for_each(|node| bank[DE].signal(node, Signal::STOP));
    assert_eq!(reader.balance(PAYEE), (0, 20));
}

#[test]
fn a_client_sees_its_writes_and_its_earlier_reads_whichever_gateways_it_uses() {
    let plan = Plan {
        nodes: 3,
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &[("de", 49), ("us", 1)], &[]);
    bank.regions[DE].more_flags[2] = "--tigerbeetle-stale-reads=1h".into();
    bank.start_node(DE, 2, MAP);
    let ledger = bank.regions[DE].ledger();
    let (mut client, mut other) = (bank.client_at(DE, 2), bank.client_at(DE, 0));
    let (far, near) = (bank[DE].ports[0].gateway, bank[DE].ports[2].gateway);
    for id in 1..=6 {
        client = continued(&client, far);
        let writes = id % 2 == 1;
        let payer = if writes { &mut client } else { &mut other };
        let statuses = payer.create_transfers(&[transfer(id, ledger, PAYER, PAYEE)]);
        assert_eq!(statuses, [CREATED]);
        if !writes {
            assert_eq!(client.balance(PAYER), (id, 0));
        }
        client = continued(&client, near);
        assert_eq!(client.balance(PAYER), (id, 0));
    }
}

/// Continues a client's session at another gateway.
fn continued(client: &Caller, gateway: SocketAddr) -> Caller {
    let mut moved = client.reconnect(gateway);
    moved.envelope = client.envelope;
    moved
}
