//! Tests of `LedgerClient` against real nodes: blocking and async calls, many threads, and leaders
//! that stop.

use std::time::Duration;

use engine::clock::SystemClock;
use engine::gateway::limits::KNOWN_NS;
use engine::{Io, LedgerClient, LedgerClientError};
use futures_lite::future::block_on;
use ledger::account::Account;
use ledger::capacity::Capacity;
use ledger::filter::{AccountFilter, QueryFilter};
use ledger::instruction::operation::GET_LIMITS;
use ledger::period::{Moment, SumsFilter};
use ledger::transfer::Transfer;
use net::client::ClientError;
use net::refusal::Refusal;
use net::session::SessionError;
use net::tigerbeetle::message::Reason;
use zerocopy::{FromBytes, FromZeros};

use crate::cluster::wait_until;
use crate::counter::summing;
use crate::gateway::caller::{account, transfer};
use crate::gateway::{Bank, CREATED, statuses};
use crate::ports::free_nodes;

fn create_accounts(client: &LedgerClient, accounts: &[Account]) -> Vec<u32> {
    let pending = client.create_accounts(accounts).expect("there is room");
    statuses(&pending.wait().expect("an answer"))
}

fn create(client: &LedgerClient, transfers: &[Transfer]) -> Vec<u32> {
    let pending = client.create_transfers(transfers).expect("there is room");
    statuses(
        &pending
            .wait_for(Duration::from_secs(60))
            .expect("an answer"),
    )
}

fn moment(account: u128, timestamp: u64) -> Moment {
    Moment {
        account_id: account.into(),
        timestamp: timestamp.into(),
        reserved: 0.into(),
    }
}

#[test]
fn balances_of_the_past_and_sums_come_from_the_accounts_group() {
    let bank = Bank::open(Io::Threads, 1, 1, 3);
    let client = bank.connect();
    let accounts = [account(1, 1), account(2, 1), account(3, 2), account(4, 2)];
    assert_eq!(create_accounts(&client, &accounts), [CREATED; 4]);
    let pay = |id, ledger, from| {
        let pending = client.create_transfers(&[transfer(id, ledger, from, from + 1)]);
        let results = pending.expect("room").wait().expect("an answer");
        results[0].timestamp.get()
    };
    let first = pay(1, 2, 3);
    pay(2, 2, 3);
    pay(3, 1, 1);
    let requested = [
        moment(3, first),
        moment(99, 0),
        moment(3, 0),
        moment(1, 0),
        moment(3, 1),
    ];
    let pending = client.balances_at(&requested).expect("room");
    let received = pending.wait().expect("an answer");
    let debits: Vec<(u128, u128)> = received
        .iter()
        .map(|balance| (balance.account_id.get(), balance.debits_posted.get()))
        .collect();
    assert_eq!(
        debits,
        [(3, 1), (3, 2), (1, 1)],
        "who did not exist is left out"
    );
    let filter = SumsFilter {
        account_id: 3.into(),
        limit: 10.into(),
        ..SumsFilter::new_zeroed()
    };
    let pending = client.account_sums(&filter).expect("room");
    let sums = pending.wait().expect("an answer");
    assert_eq!((sums.len(), sums[0].debits_count.get()), (1, 2));
    let too_many = vec![moment(3, 0); 257];
    let refused = client.balances_at(&too_many);
    assert!(matches!(refused, Err(LedgerClientError::TooMuch)));
}

#[test]
fn calls_that_wait_together_share_no_request_that_is_too_much() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let client = bank.connect();
    assert_eq!(create_accounts(&client, &[account(1, 1)]), [CREATED]);
    let moments = vec![moment(1, 0); 200];
    let pending: Vec<_> = (0..20)
        .map(|_| client.balances_at(&moments).expect("there is room"))
        .collect();
    for pending in pending {
        assert_eq!(pending.wait().expect("an answer").len(), 200);
    }
}

#[test]
fn every_call_waited_for_and_awaited() {
    let bank = Bank::open(Io::Threads, 1, 2, 3);
    let client = bank.connect();
    let mut accounts = [account(1, 1), account(2, 1), account(3, 2), account(4, 2)];
    accounts[0].flags = ledger::account::AccountFlags::HISTORY.0.into();
    assert_eq!(create_accounts(&client, &accounts), [CREATED; 4]);
    let results = create(
        &client,
        &[
            transfer(1, 2, 3, 4),
            transfer(2, 1, 1, 2),
            transfer(3, 1, 1, 9),
        ],
    );
    assert_eq!(results, [CREATED, CREATED, 22]);
    block_on(async {
        let pending = client.lookup_accounts(&[4, 77, 1]).expect("room");
        let found = pending.await.expect("an answer");
        let ids: Vec<u128> = found.iter().map(|account| account.id.get()).collect();
        assert_eq!(ids, [4, 1]);
        let pending = client.lookup_transfers(&[2, 1]).expect("room");
        let found = pending.await.expect("an answer");
        assert_eq!(found.len(), 2);
        let mut filter = AccountFilter::new_zeroed();
        filter.account_id = 1.into();
        filter.limit = 10.into();
        filter.flags = (AccountFilter::DEBITS | AccountFilter::CREDITS).into();
        let transfers = client
            .account_transfers(&filter)
            .expect("room")
            .await
            .expect("an answer");
        let balances = client
            .account_balances(&filter)
            .expect("room")
            .await
            .expect("an answer");
        assert_eq!((transfers.len(), balances.len()), (1, 1));
        assert_eq!(balances[0].debits_posted.get(), 1);
        let mut query = QueryFilter::new_zeroed();
        query.limit = 10.into();
        let accounts = client
            .query_accounts(&query)
            .expect("room")
            .await
            .expect("an answer");
        let transfers = client
            .query_transfers(&query)
            .expect("room")
            .await
            .expect("an answer");
        assert_eq!((accounts.len(), transfers.len()), (4, 2));
    });
}

#[test]
fn an_account_cannot_be_created_again_in_another_group() {
    let bank = Bank::open(Io::Threads, 1, 1, 3);
    let client = bank.connect();
    let taken = ledger::status::CreateAccountStatus::ExistsWithDifferentLedger.number();
    assert_eq!(create_accounts(&client, &[account(505, 2)]), [CREATED]);
    let again = [account(505, 1), account(6, 2), account(6, 3), account(7, 3)];
    assert_eq!(
        create_accounts(&client, &again),
        [taken, CREATED, taken, CREATED]
    );
    let found = client
        .lookup_accounts(&[505, 6])
        .expect("room")
        .wait()
        .expect("an answer");
    assert_eq!(
        Vec::from_iter(found.iter().map(|account| account.ledger.get())),
        [2, 2]
    );
}

#[test]
fn of_clients_that_race_for_an_account_id_exactly_one_creates_it() {
    let bank = Bank::open(Io::Threads, 1, 1, 3);
    let connect = |_| bank.connect();
    let clients = [1, 2, 3].map(connect);
    let taken = ledger::status::CreateAccountStatus::ExistsWithDifferentLedger.number();
    // Create single accounts, and batches that are so large that the coordinator first tries each as one transaction.
    let batches = (1..=30)
        .map(|id| id..id + 1)
        .chain([100..120, 120..140, 140..160]);
    for ids in batches {
        let calls = (1..).zip(&clients).map(|(ledger, client)| {
            let accounts = Vec::from_iter(ids.clone().map(|id| account(id, ledger)));
            client.create_accounts(&accounts).expect("there is room")
        });
        let calls = Vec::from_iter(calls).into_iter();
        let results = Vec::from_iter(calls.map(|call| statuses(&call.wait().expect("an answer"))));
        for (at, id) in ids.enumerate() {
            let mut of_id = Vec::from_iter(results.iter().map(|statuses| statuses[at]));
            of_id.sort_unstable();
            assert_eq!(of_id, [taken, taken, CREATED], "account {id}");
        }
    }
    let lookup = clients[0]
        .clone()
        .with_duplicates()
        .lookup_accounts(&Vec::from_iter(1..160));
    assert_eq!(lookup.expect("room").wait().expect("an answer").len(), 90);
}

#[test]
fn accounts_of_many_calls_are_created_at_once_and_refused_ones_leave_no_rows() {
    let bank = Bank::open(Io::Threads, 1, 1, 3);
    let client = bank.connect();
    let create_all = |of: &dyn Fn(u128) -> Account| {
        let calls = (1..=200).map(|id| client.create_accounts(&[of(id)]).expect("there is room"));
        let calls = Vec::from_iter(calls).into_iter();
        Vec::from_iter(calls.flat_map(|call| statuses(&call.wait().expect("an answer"))))
    };
    let rows = || {
        let mut plain = bank.group_client();
        let limits =
            (0..3).map(|group| plain.request(engine::GroupId(group), GET_LIMITS, Vec::new()));
        let used = |reply: Result<bytes::Bytes, _>| {
            Capacity::read_from_bytes(&reply.expect("an answer")).expect("whole")
        };
        Vec::from_iter(limits.map(|reply| used(reply).used.transfers.get()))
    };
    assert_eq!(
        create_all(&|id| account(id, 1 + id as u32 % 3)),
        [CREATED; 200]
    );
    let before = rows();
    let again: [&dyn Fn(u128) -> Account; 3] = [
        &|id| account(id, 1 + id as u32 % 3),
        &|id| account(id, 2 + id as u32 % 3),
        &|id| Account::new(1_000 + id, 1, 0),
    ];
    assert!(again.iter().all(|of| !create_all(of).contains(&CREATED)));
    assert_eq!(rows(), before);

    // When a bulk load is resumed, the accounts that do not exist yet are created in one transaction.
    let resumed = Vec::from_iter([3, 6].into_iter().chain(300..400).map(|id| account(id, 1)));
    let results = create_accounts(&client, &resumed);
    assert!(!results[..2].contains(&CREATED) && results[2..] == [CREATED; 100]);
    assert_eq!(rows()[1], before[1] + 1);
}

#[test]
fn small_calls_of_many_threads_share_requests() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let client = bank.connect();
    assert_eq!(
        create_accounts(&client, &[account(1, 1), account(2, 1)]),
        [CREATED; 2]
    );
    std::thread::scope(|scope| {
        for thread in 0..8_u128 {
            let client = client.clone();
            scope.spawn(move || {
                let pending: Vec<_> = (1..=200)
                    .map(|at| {
                        let transfer = transfer(1000 * thread + at, 1, 1, 2);
                        client.create_transfers(&[transfer]).expect("there is room")
                    })
                    .collect();
                for pending in pending {
                    assert_eq!(statuses(&pending.wait().expect("an answer")), [CREATED]);
                }
            });
        }
    });
    let pending = client.lookup_accounts(&[1]).expect("room");
    let found = pending.wait().expect("an answer");
    assert_eq!(found[0].debits_posted.get(), 1600);
}

#[test]
fn a_full_queue_says_busy_and_too_much_is_too_much() {
    // No node runs, so requests wait.
    let layout = engine::Layout::new(1, free_nodes(1, 1), 1, 1);
    let client = LedgerClient::new(layout).expect("a thread");
    let most = vec![transfer(1, 1, 1, 2); 8189];
    let mut waiting = Vec::new();
    let refused = loop {
        assert!(waiting.len() < 1000, "it never says busy");
        match client.create_transfers(&most) {
            Ok(pending) => waiting.push(pending),
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, LedgerClientError::Busy));
    assert!(client.room() < 8189 * 128);
    assert!(waiting.len() >= 60, "64 MiB of calls");
    let more = vec![transfer(1, 1, 1, 2); 8190];
    assert!(matches!(
        client.create_transfers(&more),
        Err(LedgerClientError::TooMuch)
    ));
    drop(client);
    for pending in waiting {
        assert!(matches!(pending.wait(), Err(LedgerClientError::Closed)));
    }
}

#[test]
fn nobody_at_the_address_is_told() {
    let nobody = crate::ports::free_address(1);
    assert!(matches!(
        LedgerClient::connect(1, &[nobody]),
        Err(LedgerClientError::NoNode(_))
    ));
}

#[test]
fn one_address_is_enough_whoever_it_is() {
    let bank = Bank::open(Io::Threads, 3, 1, 3);
    let addresses = bank.addresses();
    let first = LedgerClient::connect(bank.cluster(), &addresses).expect("they answer");
    let accounts = [account(1, 1), account(2, 1), account(3, 2), account(4, 2)];
    assert_eq!(create_accounts(&first, &accounts), [CREATED; 4]);
    // Three nodes lead one group each. Each client is given one node's address, and must discover the other two.
    for (at, address) in (0..).zip(addresses) {
        let client = LedgerClient::connect(bank.cluster(), &[address]).expect("it answers");
        let both = [
            transfer(10 * at + 1, 1, 1, 2),
            transfer(10 * at + 2, 2, 3, 4),
        ];
        assert_eq!(create(&client, &both), [CREATED; 2]);
    }
}

/// Returns the refusal and the error text of a connection attempt that must fail with `NoNode`.
fn cause(result: Result<LedgerClient, LedgerClientError>) -> (SessionError, String) {
    let error = result.expect_err("it is refused");
    let text = error.to_string();
    match error {
        LedgerClientError::NoNode(Some(ClientError::Session(cause))) => (cause, text),
        other => panic!("{other:?}"),
    }
}

#[test]
fn who_comes_to_the_wrong_place_is_told_which() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let (refusal, text) = cause(LedgerClient::connect(bank.cluster(), &[bank.gateway(0)]));
    assert_eq!(refusal, SessionError::ToldOff(Refusal::WrongPort));
    assert!(text.contains("TigerBeetle's clients are served"), "{text}");
    let other = bank.cluster() + 1;
    let wrong = SessionError::ToldOff(Refusal::WrongCluster(bank.cluster()));
    let (refusal, _) = cause(LedgerClient::connect(other, &bank.addresses()));
    assert_eq!(refusal, wrong);
    // A client that was given its layout reports the refusal at its first call.
    let node = engine::NodeAddress {
        id: 1,
        address: bank.addresses()[0],
    };
    let layout = engine::Layout::new(other, vec![node], 1, 1);
    let client = LedgerClient::new(layout.clone()).expect("a thread");
    for _ in 0..2 {
        let refused = client.lookup_accounts(&[1]).expect("room").wait();
        let Err(LedgerClientError::NoNode(Some(ClientError::Session(refused)))) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!(refused, wrong);
    }
    let mut client = engine::Client::new(layout, 9);
    client.set_patience(Duration::from_secs(600));
    let refused = client.request(engine::GroupId(0), 1, vec![]);
    let Err(engine::ClientError::TimedOut(Some(ClientError::Session(refused)))) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(refused, wrong);
}

#[test]
fn a_wrong_number_of_groups_books_nothing_twice() {
    let bank = Bank::open(Io::Threads, 1, 1, 3);
    let node = engine::NodeAddress {
        id: 1,
        address: bank.addresses()[0],
    };
    let mistaken = engine::Layout::new(bank.cluster(), vec![node], 1, 1);
    let mistaken = LedgerClient::new(mistaken).expect("a thread");
    let (accounts, payment) = ([account(1, 2), account(2, 2)], [transfer(1, 2, 1, 2)]);
    assert_eq!(create_accounts(&mistaken, &accounts), [CREATED; 2]);
    assert_eq!(create(&mistaken, &payment), [CREATED]);
    let exists = ledger::status::CreateTransferStatus::Exists.number();
    assert_eq!(create(&bank.connect(), &payment), [exists]);
}

#[test]
fn a_state_machine_without_sessions_is_named_at_once() {
    let mut cluster = summing(Io::Threads, 1, None);
    cluster.start(1);
    let (number, address) = (cluster.layout.cluster, cluster.layout.nodes[0].address);
    let client = LedgerClient::connect(number, &[address]).expect("it answers");
    for _ in 0..3 {
        let pending = client.create_accounts(&[account(1, 1)]).expect("room");
        let refused = pending.wait().expect_err("it has no sessions");
        assert!(matches!(
            refused,
            LedgerClientError::Refused(Reason::InvalidOperation)
        ));
        assert!(refused.to_string().contains("with_sessions"), "{refused}");
    }
    drop(client);
    cluster.stop(1);
}

#[test]
fn a_quiet_client_finds_its_way_back() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let client = bank.connect();
    assert_eq!(
        create_accounts(&client, &[account(1, 1), account(2, 1)]),
        [CREATED; 2]
    );
    // Other clients register enough sessions to evict those of the idle client.
    let cache_expires = SystemClock.now().plus(KNOWN_NS);
    for _ in 0..machine::sessions::SESSIONS_MAX {
        let reply = (bank.group_client()).request(
            engine::GroupId(0),
            engine::sessions::REGISTER,
            Vec::new(),
        );
        reply.expect("a session");
    }
    // Wait until the session has left the cache, so that the client checks it before writing. Otherwise a slow node
    // could make the client send the write twice, and its outcome would be unknown.
    wait_until("the session is not cached", || {
        SystemClock.now() > cache_expires
    });
    assert_eq!(create(&client, &[transfer(1, 1, 1, 2)]), [CREATED]);
}

fn leaders_that_stop_lose_and_double_nothing(io: Io) {
    let mut bank = Bank::open(io, 3, 1, 2);
    let client = bank.connect();
    let accounts = [account(1, 1), account(2, 1), account(3, 2), account(4, 2)];
    assert_eq!(create_accounts(&client, &accounts), [CREATED; 4]);
    let mut count = 0;
    for stopped in 0..3 {
        let pending: Vec<_> = (0..20)
            .map(|_| {
                count += 1;
                let both = [transfer(count, 1, 1, 2), transfer(100 + count, 2, 3, 4)];
                client.create_transfers(&both).expect("there is room")
            })
            .collect();
        bank.stop(stopped);
        for pending in pending {
            let results = pending
                .wait_for(Duration::from_secs(60))
                .expect("an answer");
            assert_eq!(
                statuses(&results),
                [CREATED; 2],
                "carried out once, answered as the first time"
            );
        }
        bank.start(stopped);
        assert_eq!(create(&client, &[transfer(count, 1, 1, 2)]), [46], "exists");
    }
    let pending = client.lookup_accounts(&[1, 4]).expect("room");
    let found = pending.wait().expect("an answer");
    let moved = (found[0].debits_posted.get(), found[1].credits_posted.get());
    assert_eq!(moved, (count, count));
}

on_both_drivers! {
    leaders_that_stop_lose_and_double_nothing
}
