//! Tests a gateway that answers reads from its own node.

use crate::caller::transfer;
use crate::processes::{signal, until};
use crate::regions::bank::{Bank, CREATED, PAYEE, PAYER, Plan};
use crate::whole_bank::DE;

#[test]
fn a_gateway_with_stale_reads_needs_no_other_node_and_shows_a_client_its_own_writes() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let plan = Plan {
        nodes: 3,
        ..Plan::SMALL
    };
    let mut bank = Bank::open_as(plan, base.path(), &[("de", 49), ("us", 1)], &[]);
    bank.regions[DE].nodes[2].more_flags = vec!["--tigerbeetle-stale-reads=1h".to_owned()];
    bank.start_node(DE, 2, "bank.toml");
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
    for node in &bank.regions[DE].nodes[..2] {
        signal(node.process.as_ref().expect("it runs").pid(1), "-STOP");
    }
    assert_eq!(reader.balance(PAYEE), (0, 20));
}
