//! Tests payments between regions under cut links, wrong maps of regions and overload. Each region
//! is a cluster of real processes on the loopback interface.
//!
//! Each region has two accounts for every other region: one for what it owes, and one for what it
//! is owed. At the end the balances on both sides must agree.

pub(crate) mod bank;

use engine::GroupId;
use engine::clock::SystemClock;

use ledger::instruction::operation::RESOLVE;
use ledger::status::CreateTransferStatus as Status;
use ledger::transaction::{Resolve, number};
use ledger::transfer::Transfer;

use net::tls::name::{Holder, Label};
use rustix::process::Signal;
use zerocopy::IntoBytes;

use crate::authority::Authority;
use crate::caller::{Caller, account, transfer};
use crate::crossing::abandon;
use crate::processes::{results_of, until};
use crate::regions::bank::{Bank, CREATED, MAP, PAYEE, PAYER, Plan};

const LINKED_FAILED: u32 = Status::LinkedEventFailed.number();

/// Sends payments from one region to another until one succeeds, and returns all that were sent.
/// The first ones may fail while a region is still starting.
fn pays(
    bank: &mut Bank,
    client: &mut Caller,
    from: usize,
    to: usize,
    next: &mut u128,
) -> Vec<Vec<Transfer>> {
    let mut sent = Vec::new();
    until("a payment goes through", || {
        *next += 1;
        let payment = bank.payment(*next, from, &[to], 5);
        let statuses = client.create_transfers(&payment);
        sent.push(payment);
        statuses == [CREATED, CREATED]
    });
    sent
}

#[test]
fn two_regions_pay_each_other_and_one_that_is_cut_off_lives_alone() {
    let mut bank = Bank::open(Plan::IMPATIENT, &[("de", 49), ("us", 1)], &[]);
    let (mut de, mut us) = (bank.client(0), bank.client(1));
    let mut next = 0;
    let mut sent = pays(&mut bank, &mut de, 0, 1, &mut next);
    sent.extend(pays(&mut bank, &mut us, 1, 0, &mut next));
    let happened = bank.check(&sent);
    assert_eq!(happened, 2);

    bank[1].signal(0, Signal::STOP);
    let remote = bank.payment(100, 0, &[1], 3);
    let refused = de.create_transfers(&remote);
    assert_eq!(
        refused,
        [LINKED_FAILED, Status::PendingTransferExpired.number()]
    );
    let local = transfer(7, bank.regions[0].ledger(), PAYER, PAYEE);
    assert_eq!(de.create_transfers(&[local]), [CREATED]);
    bank[1].signal(0, Signal::CONT);
    sent.extend(pays(&mut bank, &mut de, 0, 1, &mut next));
    sent.push(remote);
    assert_eq!(bank.check(&sent), 3);

    // A client cannot create an account or a transfer in another region's ledger.
    let ledger = bank.regions[1].ledger();
    let reply = de.create_accounts(&[account(1, ledger)]);
    assert_eq!(
        reply,
        [ledger::status::CreateAccountStatus::LedgerMustNotBeZero.number()]
    );
    let reply = de.create_transfers(&[transfer(8, ledger, PAYER, PAYEE)]);
    assert_eq!(reply, [Status::DebitAccountNotFound.number()]);
}

#[test]
fn a_payment_cannot_use_an_id_that_another_group_of_the_payee_has_used() {
    for groups in [2, 1] {
        let plan = Plan {
            groups,
            ..Plan::SMALL
        };
        let mut bank = Bank::open(plan, &[("de", 49), ("us", 1)], &[]);
        let (mut de, mut us) = (bank.client(0), bank.client(1));
        let sent = pays(&mut bank, &mut us, 1, 0, &mut 0);
        let other = bank.regions[0].ledger() + 1;
        let accounts = [20, 21].map(|id| account(id, other));
        assert_eq!(de.create_accounts(&accounts), [CREATED; 2]);
        if groups == 1 {
            // The command is refused until the regions have exchanged their reports.
            let split = format!("cluster split --ledgers {other}");
            bank.remote(0).until(&split, |is_done, _| is_done);
        }
        let [booked, spent, mut failing, new] =
            [100, 101, 102, 103].map(|id| bank.payment(id, 1, &[0], 5));
        failing[1].credit_account_id.set(99);
        let with_id_of = |payment: &[Transfer], to| transfer(payment[1].id.get(), other, 20, to);
        let earlier = [
            with_id_of(&booked, 21),
            with_id_of(&spent, 99),
            with_id_of(&failing, 21),
        ];
        let missing = Status::CreditAccountNotFound.number();
        assert_eq!(de.create_transfers(&earlier), [CREATED, missing, CREATED]);

        let differs = Status::ExistsWithDifferentDebitAccountId.number();
        let failed = Status::IdAlreadyFailed.number();
        for (payment, status) in [(&booked, differs), (&spent, failed), (&failing, differs)] {
            assert_eq!(us.create_transfers(payment), [LINKED_FAILED, status]);
        }
        assert_eq!(us.create_transfers(&new), [CREATED; 2]);
        let exists = Status::Exists.number();
        assert_eq!(us.create_transfers(&new), [exists, LINKED_FAILED]);
        assert_eq!(de.create_transfers(&[with_id_of(&new, 21)]), [differs]);
        assert_eq!(bank.check(&[sent, vec![spent, new]].concat()), 2);

        bank.remote(0).text("cluster unique-ids --only names");
        assert_eq!(us.create_transfers(&booked), [CREATED; 2]);
    }
}

#[test]
fn a_region_that_was_started_without_its_map_is_not_split() {
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[]);
    let mut de = bank.client(0);
    let sent = pays(&mut bank, &mut de, 0, 1, &mut 0);
    bank.check(&sent);
    for node in 0..bank[1].count() {
        std::fs::remove_file(bank[1].folder_of(node).join("map-used")).expect("it was written");
    }
    bank[1].start_all("");
    let line = format!(
        "cluster split --ledgers {} --output json",
        bank.regions[1].ledger()
    );
    bank[1].remote().await_health();
    bank[1].remote().ends(&line, 1, &["E4043", "--map"]);
}

#[test]
fn wrong_maps_and_expired_certificates_are_told_and_reserve_nothing_for_ever() {
    let mut bank = Bank::open(Plan::IMPATIENT, &[("de", 49), ("us", 1)], &[]);
    let mut next = 0;
    let mut client = bank.client(0);
    let mut sent = pays(&mut bank, &mut client, 0, 1, &mut next);

    // The payee's region posts its part after the client has the reply, so the test waits for that
    // before it breaks the map.
    assert_eq!(bank.check(&sent), 1);

    // The map of region `us` is changed so that it gives region `de` no account to debit.
    let map = bank.map().replace("\"de\" = [", "\"us\" = [");
    bank.write("other.toml", &map);
    bank.start(1, "other.toml");
    let mut statuses = Vec::new();
    until("the other region answers", || {
        next += 1;
        let payment = bank.payment(next, 0, &[1], 5);
        statuses = client.create_transfers(&payment);
        sent.push(payment);
        statuses[1] != Status::PendingTransferExpired.number()
    });
    assert_eq!(
        statuses,
        [LINKED_FAILED, Status::DebitAccountNotFound.number()]
    );

    let printed = bank[1]
        .log(0)
        .says("a payment from region de is refused: it may not debit account");
    assert_contains!(printed, "other.toml, line 10");
    bank[1].kill(0);

    // Region `us` gets a certificate that expires at once.
    let authority = Authority::open(&bank.path("tls/authority")).expect("it was made");
    let holder = Holder::Region(Label::new("us").expect("a name"));
    let signed = authority.sign(holder, 0, &bank.files.certificate("us"));
    let until_then = signed.expect("it signs").until;
    until("it has ended", || {
        SystemClock.wall() / 1_000_000_000 > until_then
    });
    bank.start(1, MAP);
    assert!(bank[1].log(0).says("ended on").contains("tls/region-us"));
    let payment = bank.payment(5000, 0, &[1], 5);
    let statuses = client.create_transfers(&payment);
    assert_eq!(
        statuses,
        [LINKED_FAILED, Status::PendingTransferExpired.number()]
    );
    sent.push(payment);
    assert_eq!(bank.check(&sent), 1);
}

#[test]
fn reservations_that_wait_for_a_lost_region_are_freed_by_the_map() {
    let mut bank = Bank::open(Plan::IMPATIENT, &[("de", 49), ("us", 1)], &[]);
    // This reservation looks as if it came through the peering port from cluster 77, which decides
    // whether it commits.
    let event = transfer(5, bank.regions[0].ledger(), PAYER, PAYEE);
    abandon(
        &mut bank[0].client(1),
        0,
        number(77, 1, 1, 0),
        transaction::address::of(77, 0),
        &[event],
    );
    assert_eq!(bank.has_open_transactions(0), Some(true));

    let map = format!("lost = [77]\n{}", bank.map());
    bank.write("lost.toml", &map);
    bank.start(0, "lost.toml");
    assert_eq!(bank.check(&[vec![event]]), 0);
}

#[test]
fn a_region_that_never_ends_its_payments_stops_no_others() {
    let mut bank = Bank::open(Plan::IMPATIENT, &[("de", 49), ("us", 1), ("in", 91)], &[]);
    let mut core = bank[1].client(1);
    // 88,000 reservations fill the quota of open payments that `us` grants `de`. They look as if they
    // came through the peering port, and the cluster that decides whether they commit never answers.
    let numbers = (1..=11).map(|request| number(49, u32::MAX, request, 0));
    for (nth, number) in (1_u128..).zip(numbers.clone()) {
        let event =
            |position| transfer(nth << 32 | position, bank.regions[1].ledger(), PAYER, PAYEE);
        let events: Vec<Transfer> = (0..8_000).map(event).collect();
        abandon(
            &mut core,
            0,
            number,
            transaction::address::of(77, 0),
            &events,
        );
    }
    let (mut de, mut india, mut next) = (bank.client(0), bank.client(2), 0);
    let mut sent = pays(&mut bank, &mut india, 2, 1, &mut next);
    sent.push(bank.payment(1_000, 0, &[1], 5));
    assert_eq!(
        de.create_transfers(&sent[sent.len() - 1]),
        [LINKED_FAILED, Status::PendingTransferExpired.number()]
    );
    bank[1]
        .log(0)
        .says("region de has to wait: its open payments fill its share");
    for number in numbers {
        let void = Resolve {
            number: number.into(),
            ..Resolve::default()
        };
        let body = void.as_bytes().to_vec();
        core.request(GroupId(0), RESOLVE, body).expect("an answer");
    }
    sent.extend(pays(&mut bank, &mut de, 0, 1, &mut next));
    assert_eq!(bank.check(&sent), 2);
}

#[test]
fn a_region_that_exceeds_the_rate_has_to_wait() {
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[]);
    let map = format!("rate = 1\n{}", bank.map());
    bank.write("slow.toml", &map);
    bank.start(1, "slow.toml");
    let (mut client, mut next) = (bank.client(0), 0);
    let mut sent = pays(&mut bank, &mut client, 0, 1, &mut next);
    // This payment has three transfers in `us`, which use up three seconds of the allowed rate.
    sent.push(bank.payment(1_000, 0, &[1; 3], 5));
    client.create_transfers(&sent[sent.len() - 1]);
    sent.extend(pays(&mut bank, &mut client, 0, 1, &mut next));
    bank[1]
        .log(0)
        .says("region de has to wait: it exceeds rate = 1");
    assert!(bank.check(&sent) >= 2);
}

#[test]
fn a_map_with_a_mistake_or_without_the_nodes_cluster_stops_the_start() {
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[]);
    for (wrong, cause) in [
        (
            bank.map().replace("cluster = 1\n", "cluster = 2\n"),
            "cluster = 1",
        ),
        (bank.map().replace("1000..1999", "1000..49000"), "line 14"),
        (format!("lost = [49]\n{}", bank.map()), "region de"),
        (format!("rate = 0\n{}", bank.map()), "rate is 0"),
    ] {
        bank.write("wrong.toml", &wrong);
        bank[1].kill(0);
        let flags = bank.files.flags("us", "wrong.toml").join(" ");
        let start = format!(
            "start --data-dir node-1 --tigerbeetle {} {flags}",
            bank[1].ports[0].gateway
        );
        bank[1].local().refused(&start, &[cause, "wrong.toml"]);
    }
}

#[test]
fn the_rust_client_pays_a_region_that_the_map_gives_by_name() {
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[]);
    let map = bank.map().replace("127.0.0.1", "localhost");
    assert_ne!(map, bank.map());
    bank.write("names.toml", &map);
    (0..2).for_each(|at| bank.start(at, "names.toml"));
    let client = engine::LedgerClient::connect_to_gateways(49, &[bank[0].ports[0].gateway], None);
    let (client, mut sent) = (client.expect("it answers"), Vec::new());
    until("a payment goes through", || {
        let payment = bank.payment(1 + sent.len() as u128, 0, &[1], 5);
        let results = results_of(client.create_transfers(&payment));
        sent.push(payment);
        results.iter().all(|result| result.status.get() == CREATED)
    });
    assert_eq!(bank.check(&sent), 1);
}
