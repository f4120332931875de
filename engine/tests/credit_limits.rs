//! Tests of credit limits and searches by amount, through `LedgerClient` and over several groups.

use engine::Io;
use ledger::account::AccountFlags;
use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use ledger::filter::TransferFilter;
use ledger::status::CreditLimitStatus;
use zerocopy::FromZeros;

use crate::gateway::caller::{account, transfer};
use crate::gateway::{Bank, CREATED, statuses};

fn change(id: u128, ledger: u32, account: u128, amount: u128) -> CreditLimit {
    CreditLimit {
        id: id.into(),
        account_id: account.into(),
        amount: amount.into(),
        ledger: ledger.into(),
        ..CreditLimit::default()
    }
}

#[test]
fn limits_and_amounts_are_found_in_every_group() {
    let bank = Bank::open(Io::Threads, 1, 1, 3);
    let client = bank.connect();
    let accounts = [1, 2, 3].map(|ledger: u32| {
        let id = u128::from(ledger) * 10;
        let mut customer = account(id, ledger);
        customer.flags = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0.into();
        [customer, account(id + 1, ledger)]
    });
    let created = client.create_accounts(accounts.as_flattened());
    let created = created.expect("room").wait().expect("an answer");
    assert_eq!(statuses(&created), [CREATED; 6]);
    let pay = |id: u128, ledger: u32, amount: u128| {
        let from = u128::from(ledger) * 10;
        let mut event = transfer(id, ledger, from, from + 1);
        event.amount = amount.into();
        let paid = client.create_transfers(&[event]).expect("room");
        statuses(&paid.wait().expect("an answer"))[0]
    };
    assert_eq!(pay(1, 1, 5), 54, "exceeds_credits");
    let changes = [
        change(100, 3, 30, 300),
        change(101, 1, 10, 100),
        change(102, 2, 21, 200),
        change(103, 2, 20, 200),
        change(104, 1, 10, 90),
    ];
    let set = client.set_credit_limits(&changes).expect("room");
    let unlimited = CreditLimitStatus::AccountIsUnlimited.number();
    assert_eq!(
        statuses(&set.wait().expect("an answer")),
        [CREATED, CREATED, unlimited, CREATED, CREATED]
    );
    for (ledger, limit) in [(1, 90), (2, 200), (3, 300)] {
        let id = u128::from(ledger) * 1_000;
        assert_eq!(pay(id, ledger, limit), CREATED);
        assert_eq!(pay(id + 1, ledger, 1), 54, "ledger {ledger}");
    }
    let filter = CreditLimitFilter {
        account_id: 10.into(),
        limit: 5.into(),
        ..CreditLimitFilter::default()
    };
    let results = client.credit_limits(&filter).expect("room").wait();
    let results = results.expect("an answer");
    let results: Vec<(u128, u128)> = results
        .iter()
        .map(|change| (change.id.get(), change.amount.get()))
        .collect();
    assert_eq!(results, [(104, 90), (101, 100)], "the newest first");
    let mut filter = TransferFilter::new_zeroed();
    (filter.query.limit, filter.amount_min) = (10.into(), 100.into());
    let found = client.find_transfers(&filter).expect("room").wait();
    let found = found.expect("an answer");
    let found: Vec<u128> = found.iter().map(|transfer| transfer.id.get()).collect();
    assert_eq!(found, [2_000, 3_000]);
}

#[test]
fn an_id_sets_one_limit_although_one_call_or_two_racing_clients_send_it_to_two_groups() {
    let bank = Bank::open(Io::Threads, 1, 2, 2);
    let clients = [bank.connect(), bank.connect()];
    let limited = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS;
    let accounts = [account(10, 1), account(20, 2)].map(|one| one.with_flags(limited));
    let created = clients[0].create_accounts(&accounts).expect("room").wait();
    assert_eq!(statuses(&created.expect("an answer")), [CREATED; 2]);
    let differs = CreditLimitStatus::ExistsWithDifferentAccountId.number();

    let changes = [
        change(1, 1, 10, 5),
        change(1, 2, 20, 5),
        change(2, 2, 20, 6),
    ];
    let set = clients[0].set_credit_limits(&changes).expect("room").wait();
    assert_eq!(
        statuses(&set.expect("an answer")),
        [CREATED, differs, CREATED]
    );

    for id in 3..50 {
        let racers = [1, 2].map(|ledger: u32| {
            let changes = [change(id, ledger, (10 * ledger).into(), 5)];
            clients[ledger as usize - 1]
                .set_credit_limits(&changes)
                .expect("room")
        });
        let mut results = racers.map(|racer| statuses(&racer.wait().expect("an answer"))[0]);
        results.sort_unstable();
        assert_eq!(results, [differs, CREATED], "id {id}");
    }
}
