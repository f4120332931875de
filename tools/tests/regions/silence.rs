//! Tests payments while a site, a region or a payer stops answering.

use std::time::Duration;

use engine::LedgerClient;
use rustix::process::Signal;

use super::bank::{Bank, CREATED, Plan};
use super::pays;
use crate::processes::until;
use crate::regions::bank::MAP;

#[test]
fn payments_reach_a_region_whose_first_site_is_dark() {
    let plan = Plan {
        nodes: 3,
        timeout: "4s",
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &[("us", 1), ("de", 49)], &[]);
    let (mut de, mut next) = (bank.client(1), 0);
    let mut sent = pays(&mut bank, &mut de, 1, 0, &mut next);
    // A stopped process neither answers nor closes its connections.
    bank[0].signal(0, Signal::STOP);
    sent.extend(pays(&mut bank, &mut de, 1, 0, &mut next));
    let first = next;
    for _ in 0..20 {
        sent.extend(pays(&mut bank, &mut de, 1, 0, &mut next));
    }
    assert!(
        next - first < 30,
        "20 payments took {} attempts",
        next - first
    );
    bank[0].signal(0, Signal::CONT);
    assert_eq!(bank.check(&sent), 22);
}

#[test]
fn payments_that_wait_for_a_dead_region_hold_up_none_to_a_living_one() {
    let plan = Plan {
        timeout: "1h",
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &[("de", 49), ("us", 1), ("in", 91)], &[]);
    let client = LedgerClient::connect_to_gateways(49, &[bank[0].ports[0].gateway], None);
    let client = client.expect("it answers");
    let pay = |bank: &Bank, id, to| {
        client
            .create_transfers(&bank.payment(id, 0, &[to], 5))
            .expect("room")
    };
    let is_made = |pending: engine::Pending<ledger::status::CreateResult>| {
        let results = pending
            .wait_for(Duration::from_secs(60))
            .expect("an answer");
        results[0].status.get() == CREATED
    };
    bank[1].signal(0, Signal::STOP);
    let mut waiting = Vec::new();
    for round in 1..=10 {
        waiting.push(pay(&bank, round, 1));
        // Repeat the first payment, and abandon that request at once.
        drop(pay(&bank, 1, 1));
        assert!(is_made(pay(&bank, 100 + round, 2)));
    }
    bank[1].signal(0, Signal::CONT);
    assert!(waiting.into_iter().skip(1).all(is_made));
    let all = (1..=10).flat_map(|id| {
        [
            bank.payment(id, 0, &[1], 5),
            bank.payment(100 + id, 0, &[2], 5),
        ]
    });
    let all = Vec::from_iter(all);
    assert_eq!(bank.check(&all), 20);
}

#[test]
fn a_payee_ends_a_payment_whose_payer_died_before_the_decider_heard_of_it() {
    let plan = Plan {
        timeout: "8s",
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &[("de", 49), ("us", 1)], &[("north", 9001)]);
    let client = LedgerClient::connect_to_gateways(49, &[bank[0].ports[0].gateway], None);
    let client = client.expect("it answers");
    bank[2].kill(0);
    let mut sent = Vec::new();
    until("the payee holds a payment", || {
        sent.push(client.create_transfers(&bank.payment(1 + sent.len() as u128, 0, &[1], 5)));
        bank.has_open_transactions(1) == Some(true)
    });
    bank[0].kill(0);
    bank.start(2, MAP);
    until("the payee is free", || {
        bank.has_open_transactions(1) == Some(false)
    });
}
