//! Tests limits, balancing, closing, imports, expiry and history with the official Rust client.

use std::time::{Duration, Instant};

use futures_lite::future::block_on;
use official::{Cluster, Plan, wait_for};
use tigerbeetle as tb;

use crate::{
    A, T, account, all_of, client, create, create_accounts, flagged, resolve, transfer, with,
};

fn all_hold(groups: u64) {
    for rule in [
        limits_hold_and_balancing_moves_what_there_is,
        an_account_is_closed_and_reopened,
        what_is_imported_keeps_its_timestamp,
        a_reservation_expires_by_itself_and_its_history_stays,
    ] {
        rule(&Cluster::start(Plan {
            groups,
            ..Plan::new(1)
        }));
    }
}

#[test]
fn all_hold_in_one_group() {
    all_hold(1);
}

#[test]
fn all_hold_in_four_groups() {
    all_hold(4);
}

/// Checks that paging by timestamp misses no row, even when several groups execute their parts of one
/// request at the same time.
#[test]
fn pages_of_one_row_show_everything_in_four_groups() {
    let cluster = Cluster::start(Plan {
        groups: 4,
        ..Plan::new(1)
    });
    let client = client(&cluster);
    let accounts: Vec<_> = (1..=200).map(|id| account(id, 1 + id as u32 % 4)).collect();
    assert_eq!(create_accounts(&client, &accounts), [A::Created; 200]);
    let (mut query, mut seen) = (tb::QueryFilter::default(), Vec::new());
    query.limit = 1;
    while let [row] = &block_on(client.query_accounts(query)).expect("an answer")[..] {
        query.timestamp_min = row.timestamp + 1;
        seen.push(row.id);
    }
    seen.sort_unstable();
    assert!(seen.iter().copied().eq(1..=200), "{seen:?}");
}

fn found(client: &tb::Client, id: u128) -> tb::Account {
    block_on(client.lookup_accounts(&[id])).expect("an answer")[0]
}

fn amount_of(client: &tb::Client, id: u128) -> u128 {
    block_on(client.lookup_transfers(&[id])).expect("an answer")[0].amount
}

fn limits_hold_and_balancing_moves_what_there_is(cluster: &Cluster) {
    let client = client(cluster);
    let accounts = [
        account(1, 1),
        flagged(tb::AccountFlags::DebitsMustNotExceedCredits, account(2, 1)),
        flagged(tb::AccountFlags::CreditsMustNotExceedDebits, account(3, 1)),
        account(4, 1),
    ];
    assert_eq!(create_accounts(&client, &accounts), [A::Created; 4]);
    let both =
        tb::AccountFlags::DebitsMustNotExceedCredits | tb::AccountFlags::CreditsMustNotExceedDebits;
    assert_eq!(
        create_accounts(&client, &[flagged(both, account(5, 1))]),
        [A::FlagsAreMutuallyExclusive]
    );

    let told = create(
        &client,
        &[
            transfer(1, 1, 2, 1, 1),
            transfer(2, 1, 1, 2, 100),
            transfer(3, 1, 2, 1, 101),
            transfer(4, 1, 2, 1, 60),
            transfer(5, 1, 1, 3, 1),
            transfer(6, 1, 3, 1, 50),
            transfer(7, 1, 1, 3, 50),
        ],
    );
    let expected = [
        T::ExceedsCredits,
        T::Created,
        T::ExceedsCredits,
        T::Created,
        T::ExceedsDebits,
        T::Created,
        T::Created,
    ];
    assert_eq!(told, expected);

    // Account 2 has a balance of 40. A larger balancing debit moves only these 40, and the next one
    // moves nothing.
    let balancing = |id| {
        with(
            tb::TransferFlags::BalancingDebit,
            transfer(id, 1, 2, 4, 1000),
        )
    };
    assert_eq!(
        create(&client, &[balancing(10), balancing(11)]),
        [T::Created; 2]
    );
    assert_eq!((amount_of(&client, 10), amount_of(&client, 11)), (40, 0));
    assert_eq!(create(&client, &[balancing(10)]), [T::Exists]);
    // Account 3 has equal credits and debits. After a debit of 7, a balancing credit moves
    // exactly 7.
    assert_eq!(create(&client, &[transfer(12, 1, 3, 1, 7)]), [T::Created]);
    let filling = with(
        tb::TransferFlags::BalancingCredit,
        transfer(13, 1, 4, 3, 1000),
    );
    assert_eq!(create(&client, &[filling]), [T::Created]);
    assert_eq!(amount_of(&client, 13), 7);
    let three = found(&client, 3);
    assert_eq!((three.debits_posted, three.credits_posted), (57, 57));
}

fn an_account_is_closed_and_reopened(cluster: &Cluster) {
    let client = client(cluster);
    let accounts = [
        account(1, 1),
        account(2, 1),
        flagged(tb::AccountFlags::Closed, account(3, 1)),
    ];
    assert_eq!(create_accounts(&client, &accounts), [A::Created; 3]);
    let closing = tb::TransferFlags::ClosingDebit;
    let told = create(
        &client,
        &[
            with(closing, transfer(1, 1, 1, 2, 0)),
            with(
                closing | tb::TransferFlags::Pending,
                transfer(2, 1, 1, 2, 0),
            ),
            transfer(3, 1, 1, 2, 5),
            transfer(4, 1, 2, 1, 5),
            transfer(5, 1, 2, 3, 5),
        ],
    );
    let expected = [
        T::ClosingTransferMustBePending,
        T::Created,
        T::DebitAccountAlreadyClosed,
        T::CreditAccountAlreadyClosed,
        T::CreditAccountAlreadyClosed,
    ];
    assert_eq!(told, expected);
    let is_closed = |id| found(&client, id).flags.0 & tb::AccountFlags::Closed.0 != 0;
    assert!(is_closed(1) && is_closed(3) && !is_closed(2));
    let reopening = resolve(6, 2, tb::TransferFlags::VoidPendingTransfer, 0);
    assert_eq!(
        create(&client, &[reopening, transfer(7, 1, 1, 2, 5)]),
        [T::Created; 2]
    );
    assert!(!is_closed(1));
    // The id of a transfer that failed while the account was closed can never be used again.
    assert_eq!(
        create(&client, &[transfer(3, 1, 1, 2, 5)]),
        [T::IdAlreadyFailed]
    );
}

fn what_is_imported_keeps_its_timestamp(cluster: &Cluster) {
    let client = client(cluster);
    let imported = |id, timestamp| tb::Account {
        timestamp,
        ..flagged(tb::AccountFlags::Imported, account(id, 1))
    };
    let told = create_accounts(
        &client,
        &[
            imported(1, 1_000),
            imported(2, 2_000),
            imported(3, 1_500),
            account(4, 1),
        ],
    );
    let expected = [
        A::Created,
        A::Created,
        A::ImportedEventTimestampMustNotRegress,
        A::ImportedEventExpected,
    ];
    assert_eq!(told, expected);
    let importing = |id, timestamp| tb::Transfer {
        timestamp,
        ..with(tb::TransferFlags::Imported, transfer(id, 1, 1, 2, 9))
    };
    let told = create(
        &client,
        &[
            importing(1, 1_900),
            importing(2, 3_000),
            importing(3, 2_500),
            importing(4, 0),
            importing(5, u64::MAX >> 2),
        ],
    );
    let expected = [
        T::ImportedEventTimestampMustPostdateCreditAccount,
        T::Created,
        T::ImportedEventTimestampMustNotRegress,
        T::ImportedEventTimestampOutOfRange,
        T::ImportedEventTimestampMustNotAdvance,
    ];
    assert_eq!(told, expected);
    assert_eq!(
        create(&client, &[transfer(6, 1, 1, 2, 1), importing(7, 4_000)]),
        [T::Created, T::ImportedEventNotExpected]
    );
    let times: Vec<u64> = block_on(client.lookup_transfers(&[2, 6]))
        .expect("an answer")
        .iter()
        .map(|transfer| transfer.timestamp)
        .collect();
    assert_eq!(times[0], 3_000);
    assert!(
        times[1] > 1_700_000_000_000_000_000,
        "others have the cluster's time"
    );
    assert_eq!(found(&client, 2).timestamp, 2_000);
}

fn a_reservation_expires_by_itself_and_its_history_stays(cluster: &Cluster) {
    let client = client(cluster);
    let accounts = [
        flagged(tb::AccountFlags::History, account(1, 1)),
        account(2, 1),
    ];
    assert_eq!(create_accounts(&client, &accounts), [A::Created; 2]);
    let pending = |id, timeout| tb::Transfer {
        timeout,
        ..with(tb::TransferFlags::Pending, transfer(id, 1, 1, 2, 30))
    };
    let began = Instant::now();
    assert_eq!(
        create(
            &client,
            &[pending(1, 1), pending(2, 0), transfer(3, 1, 1, 2, 4)]
        ),
        [T::Created; 3]
    );
    let one = found(&client, 1);
    assert_eq!(one.debits_posted, 4);
    // On a slow machine, the first pending transfer may already have expired.
    assert!(one.debits_pending == 60 || began.elapsed() >= Duration::from_secs(1));
    // The cluster advances its time even when no client writes.
    wait_for("the reservation to expire", || {
        found(&client, 1).debits_pending == 30
    });
    assert!(
        began.elapsed() >= Duration::from_secs(1),
        "not before its time"
    );
    let post = |id, pending| {
        resolve(
            id,
            pending,
            tb::TransferFlags::PostPendingTransfer,
            u128::MAX,
        )
    };
    assert_eq!(
        create(&client, &[post(4, 1), post(5, 2)]),
        [T::PendingTransferExpired, T::Created]
    );
    let balances: Vec<(u128, u128)> = block_on(client.get_account_balances(all_of(1)))
        .expect("an answer")
        .iter()
        .map(|balance| (balance.debits_pending, balance.debits_posted))
        .collect();
    // As in TigerBeetle, the history has a row for each transfer and none for the expiry.
    assert_eq!(balances, [(30, 0), (60, 0), (60, 4), (0, 34)]);
}
