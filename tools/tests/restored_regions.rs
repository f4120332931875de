//! Tests the reports and the commands with which an operator settles payments between regions after a
//! restore.
//!
//! The tests hold a payment at a chosen step by pausing the cluster that it needs next. The *decider*
//! records whether a payment commits.

use ledger::account::Account;
use ledger::transfer::Transfer;
use net::tigerbeetle::operation::{CREATE_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS};
use rustix::process::Signal;
use serde_json::Value;
use zerocopy::IntoBytes;

use crate::caller::{Caller, account, batch};
use crate::crossing::abandon;
use crate::processes::{copy, outcome, until};
use crate::regions::bank::{Bank, CREATED, MAP, PAYEE, PAYER, Plan, look_up};
use crate::shell::trouble;

/// The indexes of the payer's region and the payee's region in every bank.
const DE: usize = 0;
const US: usize = 1;
/// The index of the third cluster: a decision cluster, or a further region.
const THIRD: usize = 2;
const TWO_REGIONS: [(&str, u64); 2] = [("de", 49), ("us", 1)];
const THREE_REGIONS: [(&str, u64); 3] = [("de", 49), ("us", 1), ("in", 91)];
const NORTH: (&str, u64) = ("north", 9001);

#[test]
fn a_reservation_whose_decider_is_down_is_reported_and_ends_without_its_payer() {
    let decider = 3;
    let mut bank = Bank::open(Plan::SMALL, &THREE_REGIONS, &[NORTH]);
    bank.write("short.toml", &bank.map_without("", "1s"));
    bank.start(US, "short.toml");
    // Kill the decider, or the payee's short timeout would end the payment before the test sees it.
    bank[decider].kill(0);
    assert_eq!(open_transactions(&bank, US), [Value::Null; 0]);
    let payment = bank.payment(1, DE, &[US, THIRD], 5);
    let _request = hold(&mut bank, &payment, THIRD, US);
    bank[DE].kill(0);
    bank[THIRD].signal(0, Signal::CONT);
    until("it is reported", || reports(&bank, US, "transaction_stuck"));
    let open = open_transactions(&bank, US);
    assert_eq!(open.len(), 1, "{open:?}");
    assert_eq!(open[0]["decider_cluster"], NORTH.1, "{open:?}");
    assert!(open[0]["age_ms"].as_u64() > Some(1_000), "{open:?}");
    assert!(open[0]["waits_for"].is_string(), "{open:?}");

    // The payee's region asks the decider to void the payment, although the payer's region is still
    // down.
    bank.start(decider, MAP);
    until("it has ended", || open_transactions(&bank, US).is_empty());
    [DE, THIRD]
        .iter()
        .for_each(|&at| bank.start(at, "short.toml"));
    assert_eq!(bank.check(&[payment]), 0);
    assert_eq!(open_transactions(&bank, US), [Value::Null; 0]);
    until("it is over", || !reports(&bank, US, "transaction_stuck"));
}

#[test]
fn a_decider_that_was_put_back_leaves_older_payments_to_their_payer() {
    let decider = 3;
    let mut bank = Bank::open(Plan::SMALL, &THREE_REGIONS, &[NORTH]);
    back_up(&mut bank, decider);
    let payment = bank.payment(1, DE, &[US, THIRD], 5);
    let _request = hold(&mut bank, &payment, THIRD, US);
    bank[DE].kill(0);
    bank[THIRD].signal(0, Signal::CONT);
    // After its restore from the copy, the decider cannot know whether it had committed that payment.
    restore(&mut bank, decider);
    bank.write("short.toml", &bank.map_without("", "1s"));
    bank.start(US, "short.toml");

    // Abandon a younger payment. When the payee's region resolves it, that region asks the decider about both payments.
    let older = open_transactions(&bank, US);
    let event = Transfer::new(77, bank.regions[US].ledger(), 1).between(PAYER, PAYEE);
    let number = transaction::numbers::first(49, 1, 1, 0, [&event].into_iter());
    let north = transaction::address::of(NORTH.1, 0);
    abandon(&mut bank[US].client(1), 0, number, north, &[event]);
    until("one has ended", || open_transactions(&bank, US).len() < 2);
    let open = open_transactions(&bank, US);
    assert_eq!((older.len(), open.len()), (1, 1));
    assert_eq!(open[0]["number"], older[0]["number"]);

    [DE, THIRD]
        .iter()
        .for_each(|&at| bank.start(at, "short.toml"));
    assert_eq!(bank.check(&[payment]), 0);
}

#[test]
fn reconcile_books_the_payments_that_a_region_lost_when_it_was_put_back() {
    let mut bank = Bank::open(Plan::SMALL, &TWO_REGIONS, &[]);
    pay_and_find(&mut bank, 1..3);
    back_up(&mut bank, DE);
    pay_and_find(&mut bank, 3..6);
    restore(&mut bank, DE);
    until("it is reported", || reports(&bank, US, "region_went_back"));
    let lacks = "region us has no suspense account in ledger 1000";
    assert_eq!(reconcile(&bank, &[], 3).matches(lacks).count(), 3);
    add_suspense_account(&mut bank);

    // From here on, `us` requires TLS.
    let shell = bank.local();
    shell.text("cert new --domain=us.example --cluster=1 --node-count=1 --out us");
    shell.text("cert add client books --out us");
    bank.regions[US].more_flags[0] = format!("--tls={}", bank.path("us/node-1").display());
    bank[US].stop(&[0]);
    bank.start(US, MAP);
    let went_back = || {
        let status = bank.document(US, "status --tls us/operator-admin");
        let mut troubles = status["troubles"].as_array()?.iter();
        Some(troubles.any(|one| one["what"] == "region_went_back"))
    };
    let (client, operator) = ("--tls=us=us/client-books", "--tls=us=us/operator-admin");
    until("it is reported again", || went_back() == Some(true));
    for alone in [client, operator] {
        let printed = reconcile(&bank, &[alone], 1);
        assert_contains!(printed, "a client's and an operator's");
    }
    for (flags, code, text) in [
        (
            ["--tls=us=us/node-1", "--dry-run", "--output=json"],
            3,
            "\"new\": true",
        ),
        (
            [client, operator, "--output=text"],
            0,
            "of 5 from account 9 to 200049 in ledger 1000\n",
        ),
        ([client, operator, "--since=1h ago"], 0, "booked earlier"),
    ] {
        let printed = reconcile(&bank, &flags, code);
        assert_eq!(printed.matches(text).count(), 3, "{printed}");
    }
    until("the report ends", || went_back() == Some(false));
}

#[test]
fn a_payment_of_a_replaced_cluster_waits_for_reconcile_which_needs_the_new_map_everywhere() {
    let mut bank = Bank::open(Plan::SMALL, &THREE_REGIONS, &[]);
    pay_and_find(&mut bank, 1..3);
    add_suspense_account(&mut bank);
    let payment = bank.payment(9, DE, &[US, THIRD], 5);
    let _request = hold(&mut bank, &payment, THIRD, US);
    bank[DE].kill(0);
    // A running node reloads a changed map by itself, so this node gets a copy of the file, which stays
    // unchanged.
    copy(bank.path(MAP), bank.path("old.toml"));
    bank.start(THIRD, "old.toml");
    let printed = reconcile(&bank, &[], 3);
    assert_contains!(printed, "region de");

    // The cluster that replaces `de` has none of the old cluster's payments.
    bank[DE].target.cluster = 50;
    bank[DE].format(0);
    edit_map(&bank, "cluster = 49\n", "cluster = 50\nsucceeds = 49\n");
    edit_map(&bank, "120s", "1s");
    [DE, US].iter().for_each(|&at| bank.start(at, MAP));
    let printed = reconcile(&bank, &[], 1);
    assert_contains!(printed, "node 1 of region in has another map");
    bank.start(THIRD, MAP);
    for kind in ["transaction_stuck", "region_went_back"] {
        until(kind, || reports(&bank, US, kind));
    }
    let waits_for = open_transactions(&bank, US)[0]["waits_for"].to_string();
    assert_contains!(waits_for, "quorate payments reconcile");
    let printed = reconcile(&bank, &[], 0);
    assert_contains!(printed, "posted: 0, voided: 1, partial: 2");
    let debt = balance(&mut bank, US, 200_049);
    let sums = [debt.debits_pending, debt.debits_posted, debt.credits_posted];
    assert_eq!(sums.map(|sum| sum.get()), [0, 10, 10]);
    assert_eq!(balance(&mut bank, US, PAYEE).credits_posted, 10);
    until("the report ends", || {
        !reports(&bank, US, "region_went_back")
    });
}

/// If a restore makes a region lose posted payments, the other region of those payments reports the loss.
#[test]
fn the_payer_reports_a_restored_payee() {
    let mut bank = Bank::open(Plan::SMALL, &TWO_REGIONS, &[NORTH]);
    pay_and_find(&mut bank, 1..3);
    back_up(&mut bank, US);
    pay_and_find(&mut bank, 3..6);
    let went_back = |bank: &Bank| reports(bank, DE, "region_went_back");
    assert!(!went_back(&bank), "a restart is no restore");
    restore(&mut bank, US);
    until("the partner reports it", || went_back(&bank));
    pay_and_find(&mut bank, 6..8);
    assert!(went_back(&bank), "new payments do not repair the books");

    let dismissed = |cluster: u64| {
        bank.document(DE, &format!("payments transactions --dismiss={cluster}"))["dismissed"]
            .as_u64()
    };
    assert_eq!(dismissed(77), Some(0), "no other cluster went back");
    assert!(dismissed(bank.regions[US].id()) > Some(0));
    until("the dismissed report ends", || !went_back(&bank));
}

#[test]
fn reconcile_does_not_book_a_loss_that_was_dismissed() {
    let mut bank = Bank::open(Plan::SMALL, &TWO_REGIONS, &[]);
    add_suspense_account(&mut bank);
    back_up(&mut bank, DE);
    pay_and_find(&mut bank, 1..4);
    restore(&mut bank, DE);
    until("it is reported", || reports(&bank, US, "region_went_back"));
    bank.document(US, "payments transactions --dismiss=49");
    let printed = reconcile(&bank, &[], 0);
    assert_eq!(printed.matches("settled by hand").count(), 3, "{printed}");
    assert_eq!(balance(&mut bank, US, 9).debits_posted, 0);
}

/// Pauses a region and sends a payment from `de` that needs it. Returns once the region `reserving`
/// has reserved its part.
fn hold(bank: &mut Bank, payment: &[Transfer], paused: usize, reserving: usize) -> Caller {
    let mut client = bank.client(DE);
    bank[paused].signal(0, Signal::STOP);
    let body = batch(payment.as_bytes(), size_of::<Transfer>());
    client.send(&client.bytes_of(client.number + 1, CREATE_TRANSFERS, &body));
    until("the payment is reserved", || {
        bank.has_open_transactions(reserving) == Some(true)
    });
    client
}

/// Makes payments from `de` to `us` in a new session. Each must be created and arrive.
fn pay_and_find(bank: &mut Bank, ids: std::ops::Range<u128>) {
    let (mut payer, mut payee) = (bank.client(DE), bank.client(US));
    for id in ids {
        let payment = bank.payment(id, DE, &[US], 5);
        assert_eq!(
            payer.create_transfers(&payment),
            [CREATED; 2],
            "payment {id}"
        );
        assert_eq!(find(&mut payer, &payment), 1, "payment {id} in de");
        until("the payment arrives", || find(&mut payee, &payment) == 1);
    }
}

/// Counts the transfers of a chain that the client's region has.
fn find(client: &mut Caller, chain: &[Transfer]) -> usize {
    let ids: Vec<u128> = chain.iter().map(|transfer| transfer.id.get()).collect();
    look_up::<Transfer>(client, LOOKUP_TRANSFERS, &ids).len()
}

fn balance(bank: &mut Bank, at: usize, id: u128) -> Account {
    look_up(&mut bank.client(at), LOOKUP_ACCOUNTS, &[id])[0]
}

/// Stops a cluster of one node, copies its folder, and starts it again.
fn back_up(bank: &mut Bank, at: usize) {
    bank[at].stop(&[0]);
    copy(bank[at].folder_of(0), bank[at].path("copy"));
    bank.start(at, MAP);
}

/// Stops a cluster of one node, and starts it from the copy of its folder.
fn restore(bank: &mut Bank, at: usize) {
    bank[at].stop(&[0]);
    bank[at].wipe(0).expect("it is ours");
    copy(bank[at].path("copy"), bank[at].folder_of(0));
    bank.start(at, MAP);
}

fn edit_map(bank: &Bank, old: &str, new: &str) {
    let map = std::fs::read_to_string(bank.path(MAP)).expect("readable");
    bank.write(MAP, &map.replace(old, new));
}

/// Creates account 9 in `us`, and names it as the suspense account in the map.
fn add_suspense_account(bank: &mut Bank) {
    assert_eq!(
        bank.client(US).create_accounts(&[account(9, 1000)]),
        [CREATED]
    );
    edit_map(bank, "cluster = 1\n", "cluster = 1\nsuspense = [9]\n");
}

/// Runs `quorate payments reconcile` for all regions, checks its exit code, and returns all that it printed.
fn reconcile(bank: &Bank, flags: &[&str], code: i32) -> String {
    let mut command = bank
        .local()
        .command(&format!("payments reconcile --map {MAP}"));
    command.args(flags);
    for (region, (name, _)) in bank.regions.iter().zip(THREE_REGIONS) {
        command.arg(format!("--region={name}={}", region.cluster.address(0)));
    }
    let (found, printed) = outcome(&mut command);
    assert_eq!(found, Some(code), "{printed}");
    printed
}

/// Returns true if `quorate status` lists a trouble of this name for a region.
fn reports(bank: &Bank, at: usize, kind: &str) -> bool {
    trouble(&bank.document(at, "status"), kind, "").is_some()
}

fn open_transactions(bank: &Bank, at: usize) -> Vec<Value> {
    let listed = bank.document(at, "payments transactions");
    let open = listed["transactions"].as_array();
    open.unwrap_or_else(|| panic!("no list: {listed}")).clone()
}
