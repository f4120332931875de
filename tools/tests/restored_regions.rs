//! Tests that payments between regions stay atomic, and that clients get correct results, through
//! restores, changes to the map of regions and retries.
//!
//! The tests hold a payment at a chosen step by pausing the cluster that it needs next. The *decider*
//! records whether a payment commits, and a *resolver* finishes payments whose coordinator has
//! disappeared.

use std::time::Duration;

use ledger::account::{Account, AccountFlags};
use ledger::filter::QueryFilter;
use ledger::status::CreateTransferStatus as Status;
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::{
    CREATE_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS, QUERY_TRANSFERS,
};
use rustix::process::Signal;
use serde_json::Value;
use zerocopy::{FromZeros, IntoBytes};

use crate::caller::{Caller, account, batch, statuses, transfer};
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
/// A plan with a long timeout, so that no payment expires while a test holds it or the machine is
/// busy.
const LONG_TIMEOUT: Plan = Plan {
    timeout: "120s",
    ..Plan::SMALL
};
const TWO_GROUPS: Plan = Plan {
    nodes: 3,
    groups: 2,
    ..LONG_TIMEOUT
};
const REPEATED: [u32; 2] = [Status::Exists.number(), Status::LinkedEventFailed.number()];

#[test]
fn new_payments_of_a_restored_or_refounded_region_arrive() {
    let mut bank = Bank::open(LONG_TIMEOUT, &TWO_REGIONS, &[]);
    back_up(&mut bank, DE);
    pay_and_find(&mut bank, 100..110);
    restore(&mut bank, DE);
    // The new session gets the number of the lost one, and counts its requests from 1 again.
    pay_and_find(&mut bank, 200..210);
    bank[DE].kill(0);
    bank[DE].format(0);
    bank.start(DE, MAP);
    bank.create_accounts(DE);
    pay_and_find(&mut bank, 300..310);
    assert_eq!(balance(&mut bank, US, PAYEE).credits_posted, 30 * 5);
}

#[test]
fn a_node_whose_map_lacks_the_decider_does_not_void_a_decided_payment() {
    repeat_under_the_old_map("north");
}

#[test]
fn a_node_whose_map_lacks_the_payee_does_not_refuse_a_decided_payment() {
    repeat_under_the_old_map("us");
}

#[test]
fn an_empty_replica_does_not_end_a_request_of_many_chains() {
    let mut bank = Bank::open(TWO_GROUPS, &TWO_REGIONS, &[]);
    let mut reader = bank.client(DE);
    let ledger = bank.regions[DE].ledger();
    create_second_ledger(&mut reader, ledger);
    // A balancing transfer needs exclusive use of its account, so the chains are executed one by
    // one. The invalid transfer at the end keeps them from succeeding together as one transaction
    // (a combined attempt).
    let chain = |id| {
        let mut chain = chain_over_groups(id, ledger, id % 2 == 0);
        chain[1].flags = TransferFlags::BALANCING_DEBIT.0.into();
        chain
    };
    let chains: Vec<Vec<Transfer>> = (1..=400).map(chain).collect();
    let events = [chains.concat(), vec![transfer(0, ledger, PAYER, PAYEE)]].concat();
    let mut request = Request::send(bank.client(DE), &events);
    until("a chain is posted", || reader.balance(PAYER) != (0, 0));
    // Without a quorum the gateway finds no leader, and tries every replica that is up.
    (1..3).for_each(|node| bank[DE].kill(node));
    bank[DE].format(1);
    bank.start_node(DE, 1, MAP);
    let early = request.answer_within(Duration::from_secs(3));
    bank.start_node(DE, 2, MAP);
    let answer = early.unwrap_or_else(|| request.answer());
    // A chain that a resolver has voided during the outage is tried again.
    for (chain, statuses) in chains.iter().zip(answer.chunks(2)) {
        assert_eq!(statuses, [CREATED; 2]);
        assert_eq!(find(&mut reader, chain), 2);
    }
}

#[test]
fn of_two_clients_with_the_same_chain_one_creates_it_and_one_finds_it() {
    let mut bank = Bank::open(TWO_GROUPS, &TWO_REGIONS, &[]);
    let ledger = bank.regions[DE].ledger();
    let mut clients = [1, 2].map(|node| bank.client_at(DE, node));
    create_second_ledger(&mut clients[0], ledger);
    for id in 1..=60 {
        let chain = match id % 2 {
            0 => chain_over_groups(id, ledger, true),
            _ => bank.payment(id, DE, &[US], 5),
        };
        let mut requests = clients.map(|client| Request::send(client, &chain));
        let mut answers = requests.each_mut().map(Request::answer);
        answers.sort_by_key(|answer| answer[0] != CREATED);
        assert_eq!(answers, [[CREATED; 2], REPEATED], "chain {id}");
        clients = requests.map(|request| request.client);
    }
}

#[test]
#[ignore = "slow"]
fn a_new_session_waits_for_the_payment_whose_decider_is_cut_off() {
    let mut bank = Bank::open(LONG_TIMEOUT, &TWO_REGIONS, &[NORTH]);
    let payment = bank.payment(1, DE, &[US], 5);
    let mut first = hold_before_decision(&mut bank, &payment);
    let mut second = Request::send(bank.client(DE), &payment);
    // This is longer than a request waits for a group that is merely busy.
    assert_eq!(second.answer_within(Duration::from_secs(20)), None);
    bank[THIRD].signal(0, Signal::CONT);
    assert_eq!(first.answer(), [CREATED; 2]);
    assert_eq!(second.answer(), REPEATED);
    assert_eq!(bank.check(&[payment]), 1);
}

#[test]
fn the_second_decision_cluster_decides_when_the_first_has_died() {
    let plan = Plan {
        timeout: "10s",
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &TWO_REGIONS, &[NORTH, ("south", 9002)]);
    pay_and_find(&mut bank, 1..2);
    bank[THIRD].kill(0);
    pay_and_find(&mut bank, 2..4);
    assert_eq!(decisions(&mut bank.client(THIRD + 1)), 2);
    assert_eq!(bank.check(&[]), 0);
}

#[test]
fn the_payer_reports_a_restored_payee() {
    notice_restore(US, DE);
}

#[test]
fn the_payee_reports_a_restored_payer() {
    notice_restore(DE, US);
}

#[test]
fn a_region_reports_a_restored_decider() {
    notice_restore(THIRD, DE);
}

#[test]
fn a_reservation_whose_decider_is_down_is_reported_and_ends_without_its_payer() {
    let decider = 3;
    let mut bank = Bank::open(LONG_TIMEOUT, &THREE_REGIONS, &[NORTH]);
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
fn reconcile_books_the_payments_that_a_region_lost_when_it_was_put_back() {
    let mut bank = Bank::open(LONG_TIMEOUT, &TWO_REGIONS, &[]);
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
    shell.text("cert new --domain=us.example --cluster=1 --nodes=1 --out us");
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
    let mut bank = Bank::open(LONG_TIMEOUT, &THREE_REGIONS, &[]);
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

#[test]
fn closing_an_account_waits_for_a_payment_that_is_reserved_to_it() {
    let mut bank = Bank::open(LONG_TIMEOUT, &THREE_REGIONS, &[]);
    let payment = bank.payment(1, DE, &[US, THIRD], 5);
    let mut paying = hold(&mut bank, &payment, THIRD, US);
    let ledger = bank.regions[US].ledger();
    let empty = transfer(901, ledger, PAYEE, PAYER)
        .with_amount(u128::MAX)
        .with_flags(TransferFlags::BALANCING_DEBIT | TransferFlags::LINKED);
    let close = transfer(902, ledger, PAYEE, PAYER)
        .with_amount(0)
        .with_flags(TransferFlags::CLOSING_DEBIT | TransferFlags::PENDING);
    let mut closing = Request::send(bank.client(US), &[empty, close]);
    assert_eq!(closing.answer_within(Duration::from_secs(1)), None);
    bank[THIRD].signal(0, Signal::CONT);
    assert_eq!(paying.answer(), [CREATED; 4]);
    assert_eq!(closing.answer(), [CREATED; 2]);
    assert_eq!(bank.check(&[payment]), 1);
    let payee = balance(&mut bank, US, PAYEE);
    assert_ne!(payee.flags.get() & AccountFlags::CLOSED.0, 0);
    assert_eq!(
        (payee.debits_posted.get(), payee.credits_posted.get()),
        (5, 5)
    );
}

/// Tests a retry at a node with an outdated map. Only the first node of `de` has a map with the
/// cluster `added`. That node dies after the decision and before `de` has posted, and the client
/// repeats its request at the second node.
fn repeat_under_the_old_map(added: &str) {
    let plan = Plan {
        nodes: 3,
        ..LONG_TIMEOUT
    };
    let mut bank = Bank::open(plan, &TWO_REGIONS, &[NORTH]);
    bank.write("old.toml", &bank.map_without(added, LONG_TIMEOUT.timeout));
    (1..3).for_each(|node| bank.start_node(DE, node, "old.toml"));
    let payment = bank.payment(1, DE, &[US], 5);
    let mut request = hold_before_decision(&mut bank, &payment);
    // Without a quorum `de` cannot post.
    (1..3).for_each(|node| bank[DE].kill(node));
    bank[THIRD].signal(0, Signal::CONT);
    let mut north = bank.client(THIRD);
    until("the payment is decided", || decisions(&mut north) == 1);
    bank[DE].kill(0);

    // With a short timeout, the resolvers of both regions soon take over the payment.
    bank.write("old.toml", &bank.map_without(added, "1s"));
    bank.write("short.toml", &bank.map_without("", "1s"));
    bank.start(US, "short.toml");
    (1..3).for_each(|node| bank.start_node(DE, node, "old.toml"));
    let mut payee = bank.client(US);
    until("the payee has the money", || payee.balance(PAYEE) == (0, 5));

    // The node may stay silent, but the payment has happened and must not be refused.
    let is_success = |answer: &[u32]| answer == [CREATED; 2] || answer == REPEATED;
    request.move_to(&bank, 1);
    let answer = request.answer_within(Duration::from_secs(5));
    assert!(answer.as_deref().is_none_or(is_success), "{answer:?}");
    bank.start(DE, "short.toml");
    request.move_to(&bank, 1);
    let answer = request.answer();
    assert!(is_success(&answer), "{answer:?}");
    assert_eq!(bank.check(&[payment]), 1);
}

/// Restores the cluster `restored` from a backup that lacks some payments, waits until `partner`
/// reports this as a trouble, and dismisses that trouble.
fn notice_restore(restored: usize, partner: usize) {
    let mut bank = Bank::open(LONG_TIMEOUT, &TWO_REGIONS, &[NORTH]);
    pay_and_find(&mut bank, 1..3);
    back_up(&mut bank, restored);
    pay_and_find(&mut bank, 3..6);
    let went_back = |bank: &Bank| reports(bank, partner, "region_went_back");
    assert!(!went_back(&bank), "a restart is no restore");
    restore(&mut bank, restored);
    until("the partner reports it", || went_back(&bank));
    pay_and_find(&mut bank, 6..8);
    assert!(went_back(&bank), "new payments do not repair the books");

    let dismissed = |cluster: u64| {
        bank.document(partner, &format!("transactions --dismiss={cluster}"))["dismissed"].as_u64()
    };
    assert_eq!(dismissed(77), Some(0), "no other cluster went back");
    assert!(dismissed(bank.regions[restored].id()) > Some(0));
    until("the dismissed report ends", || !went_back(&bank));
}

/// A request whose answer the test awaits later. It is repeated as TigerBeetle's clients do.
struct Request {
    client: Caller,
    bytes: Vec<u8>,
}

impl Request {
    fn send(mut client: Caller, transfers: &[Transfer]) -> Self {
        client.number += 1;
        // A follower's gateway serves a request at once if its sender does not know the leader.
        client.envelope.view = 0;
        let body = batch(transfers.as_bytes(), size_of::<Transfer>());
        let bytes = client.bytes_of(client.number, CREATE_TRANSFERS, &body);
        client.send(&bytes);
        Self { client, bytes }
    }

    /// Continues the session at another node of `de`.
    fn move_to(&mut self, bank: &Bank, node: usize) {
        self.client = self.client.reconnect(bank[DE].ports[node].gateway);
        self.client.send(&self.bytes);
    }

    fn answer(&mut self) -> Vec<u32> {
        statuses(
            &self
                .client
                .repeat_until_answered(&self.bytes, self.client.number)
                .1,
        )
    }

    /// Returns the statuses, or `None` if the gateway stays silent for this time.
    fn answer_within(&mut self, time: Duration) -> Option<Vec<u32>> {
        let stream = &self.client.stream;
        stream.set_read_timeout(Some(time)).expect("a time");
        stream.peek(&mut [0]).ok()?;
        Some(statuses(&self.client.reply().1))
    }
}

/// Pauses a region and sends a payment from `de` that needs it. Returns once the region `reserving`
/// has reserved its part.
fn hold(bank: &mut Bank, payment: &[Transfer], paused: usize, reserving: usize) -> Request {
    bank[paused].signal(0, Signal::STOP);
    let request = Request::send(bank.client(DE), payment);
    until("the payment is reserved", || {
        bank.has_open_transactions(reserving) == Some(true)
    });
    request
}

/// Sends a payment from `de` to `us`. Returns once everything is reserved, and the request to
/// decide waits in a socket of the paused decision cluster.
fn hold_before_decision(bank: &mut Bank, payment: &[Transfer]) -> Request {
    let request = hold(bank, payment, US, DE);
    let mut north = bank.client(THIRD);
    until("the decider has reserved", || {
        bank.has_open_transactions(THIRD) == Some(true)
    });
    // This write is only a delay, so that the decider's answer, which is already sent, can reach the
    // gateway.
    north.create_accounts(&[account(PAYER, 2)]);
    bank[THIRD].signal(0, Signal::STOP);
    bank[US].signal(0, Signal::CONT);
    // The regions' periodic reports also queue up in the paused cluster's socket, so unread bytes there do not prove
    // that the request to decide has arrived. Wait for the payee's reservation first.
    until("the payee has reserved", || {
        bank.has_open_transactions(US) == Some(true)
    });
    let port = bank[THIRD].ports[0].peering.port();
    until("the decider is asked", || has_unread_bytes(port));
    request
}

/// Returns true if a connection to this local port has received bytes that its process has not
/// read.
fn has_unread_bytes(port: u16) -> bool {
    const ESTABLISHED: &str = "01";
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the kernel lists its sockets");
    sockets.lines().any(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (local, state, queues) = (fields[1], fields[3], fields[4]);
        local.ends_with(&format!(":{port:04X}"))
            && state == ESTABLISHED
            && !queues.ends_with(":00000000")
    })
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

/// Counts the payments that a decision cluster has decided to post.
fn decisions(client: &mut Caller) -> usize {
    let mut filter = QueryFilter::new_zeroed();
    filter.ledger = transaction::decisions::LEDGER.into();
    filter.limit = 100.into();
    let body = batch(filter.as_bytes(), size_of::<QueryFilter>());
    let body = client.request(QUERY_TRANSFERS, &body);
    let batches = Batches::parse(&body, size_of::<Transfer>()).expect("results");
    batches.elements().len() / size_of::<Transfer>()
}

/// Creates the accounts of the ledger after `ledger`, which belongs to the other group.
fn create_second_ledger(client: &mut Caller, ledger: u32) {
    let accounts = [PAYER, PAYEE].map(|id| account(id + 10, ledger + 1));
    assert_eq!(client.create_accounts(&accounts), [CREATED; 2]);
}

/// Builds a chain with a transfer in `ledger` and one in the next, from the payers or back to them.
fn chain_over_groups(id: u128, ledger: u32, is_forward: bool) -> Vec<Transfer> {
    let (from, to) = if is_forward {
        (PAYER, PAYEE)
    } else {
        (PAYEE, PAYER)
    };
    let first = transfer(id * 16, ledger, from, to).with_flags(TransferFlags::LINKED);
    vec![first, transfer(id * 16 + 1, ledger + 1, from + 10, to + 10)]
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
    let mut command = bank.local().command(&format!("reconcile --map {MAP}"));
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
    let listed = bank.document(at, "transactions");
    let open = listed["transactions"].as_array();
    open.unwrap_or_else(|| panic!("no list: {listed}")).clone()
}
