//! Tests that the reads of a cluster with several groups show each chain whole or not at all, while chains are posted.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use engine::changes::{Position, Stream};
use engine::{Io, LedgerClient, LedgerClientError, Pending};
use ledger::account::Account;
use ledger::filter::QueryFilter;
use ledger::period::Moment;
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::{FromBytes, FromZeros, Immutable, KnownLayout, Unaligned};

use crate::gateway::caller::{account, transfer};
use crate::gateway::{Bank, CREATED, statuses};

const PAYERS: u64 = 3;
const READS: usize = 60;

fn rows<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone>(
    call: Result<Pending<R>, LedgerClientError>,
) -> Vec<R> {
    call.expect("there is room").wait().expect("an answer")
}

/// Returns the exchange with this number, which credits the accounts 2 and 4 by the same amount. Its chain may
/// begin in either group.
fn exchange(number: u64) -> [Transfer; 2] {
    let id = u128::from(2 * number);
    let mut legs = [transfer(id, 1, 1, 2), transfer(id + 1, 2, 3, 4)];
    legs.rotate_left(number as usize % 2);
    [legs[0].with_flags(TransferFlags::LINKED), legs[1]]
}

/// Runs `read` many times while currency exchanges are being booked. `read` gets the number of the latest exchange that
/// has begun.
fn while_exchanging(read: impl Fn(&LedgerClient, u64)) {
    while_exchanging_in(&Bank::open(Io::Threads, 1, 2, 3), read);
}

fn while_exchanging_in(bank: &Bank, read: impl Fn(&LedgerClient, u64)) {
    let reader = bank.connect();
    let accounts = [account(1, 1), account(2, 1), account(3, 2), account(4, 2)];
    assert_eq!(
        statuses(&rows(reader.create_accounts(&accounts))),
        [CREATED; 4]
    );
    let (begun, is_over) = (&AtomicU64::new(10), &AtomicBool::new(false));
    std::thread::scope(|scope| {
        for payer in (0..PAYERS).map(|_| bank.connect()) {
            scope.spawn(move || {
                // The limit ends the paying threads even if the reader has panicked.
                while !is_over.load(Ordering::Relaxed) && begun.load(Ordering::Relaxed) < 5_000 {
                    let legs = exchange(begun.fetch_add(1, Ordering::Relaxed) + 1);
                    assert_eq!(statuses(&rows(payer.create_transfers(&legs))), [CREATED; 2]);
                }
            });
        }
        let mut reads = 0;
        while reads < READS || begun.load(Ordering::Relaxed) < 200 {
            read(&reader, begun.load(Ordering::Relaxed));
            reads += 1;
        }
        is_over.store(true, Ordering::Relaxed);
    });
}

fn credits(accounts: &[Account]) -> Vec<u128> {
    let credited = accounts.iter().filter(|one| one.id.get().is_multiple_of(2));
    credited.map(|one| one.credits_posted.get()).collect()
}

fn of_all_ledgers(flags: u32, limit: u32) -> QueryFilter {
    QueryFilter {
        flags: flags.into(),
        limit: limit.into(),
        ..QueryFilter::new_zeroed()
    }
}

#[test]
fn lookups_and_queries_of_accounts_show_both_sides_of_every_exchange() {
    while_exchanging(|client, _| {
        let reads = [
            rows(client.lookup_accounts(&[2, 4])),
            rows(client.lookup_accounts(&[4, 77, 2])),
            rows(client.query_accounts(&of_all_ledgers(0, 9))),
            rows(client.query_accounts(&of_all_ledgers(QueryFilter::REVERSED, 9))),
        ];
        let reads = reads.map(|accounts| credits(&accounts));
        assert!(reads.iter().all(|both| both[0] == both[1]), "{reads:?}");
        assert!(reads.is_sorted(), "{reads:?}");
    });
}

#[test]
fn a_read_of_one_group_has_every_exchange_that_an_earlier_read_of_the_other_had() {
    while_exchanging(|client, _| {
        let reads = [2, 4, 2].map(|id| credits(&rows(client.lookup_accounts(&[id]))));
        assert!(reads.is_sorted(), "{reads:?}");
    });
}

#[test]
fn lookups_and_the_newest_transfers_have_both_legs_of_an_exchange_or_neither() {
    while_exchanging(|client, begun| {
        let legs = (begun - 4..begun + 4).flat_map(exchange);
        let found = rows(client.lookup_transfers(&Vec::from_iter(legs.map(|leg| leg.id.get()))));
        let filter = of_all_ledgers(QueryFilter::REVERSED, 8_000);
        let newest = rows(client.query_transfers(&filter));
        for transfers in [found, newest].into_iter().filter(|all| all.len() < 8_000) {
            let mut numbers = Vec::from_iter(transfers.iter().map(|leg| leg.id.get() / 2));
            numbers.sort_unstable();
            let half = numbers.chunk_by(u128::eq).find(|legs| legs.len() != 2);
            assert_eq!(half, None);
        }
    });
}

#[test]
fn a_reader_of_the_oldest_transfers_gets_each_one_once_and_every_short_page_ends_between_exchanges()
{
    let (after, halves) = (Cell::new(0), RefCell::new(BTreeSet::new()));
    while_exchanging(|client, _| {
        let mut filter = of_all_ledgers(0, 8_000);
        filter.timestamp_min.set(after.get() + 1);
        let (page, mut halves) = (rows(client.query_transfers(&filter)), halves.borrow_mut());
        for leg in &page {
            if !halves.remove(&(leg.id.get() / 2)) {
                halves.insert(leg.id.get() / 2);
            }
            after.set(leg.timestamp.get());
        }
        assert!(halves.is_empty() || page.len() == 8_000, "{halves:?}");
    });
}

#[test]
fn the_present_balances_show_both_sides_of_every_exchange() {
    while_exchanging(|client, _| {
        let moments = [2_u128, 4].map(|id| Moment {
            account_id: id.into(),
            ..Moment::new_zeroed()
        });
        let earlier = credits(&rows(client.lookup_accounts(&[2])))[0];
        let balances = rows(client.balances_at(&moments));
        let [one, other] = [0, 1].map(|at| balances[at].credits_posted.get());
        assert!(one == other && one >= earlier, "{balances:?}");
        assert!(
            balances
                .iter()
                .all(|it| it.timestamp == 0 && it.changed != 0)
        );
    });
}

#[test]
fn a_stream_that_begins_now_has_both_legs_of_every_exchange() {
    let bank = Bank::open(Io::Threads, 1, 2, 3);
    let reader = RefCell::new(bank.group_client());
    while_exchanging_in(&bank, |_, _| {
        let client = &mut *reader.borrow_mut();
        let now = Position::now(client).expect("an answer");
        let mut stream = Stream::new(3, now, 100).expect("it has these groups");
        let mut halves = BTreeSet::new();
        for _ in 0..10 {
            let Some((_, event)) = stream.read(client).expect("an answer") else {
                break;
            };
            let exchange = event.change().expect("a transfer").transfer_id.get() / 2;
            if !halves.remove(&exchange) {
                halves.insert(exchange);
            }
            assert_eq!(event.ends_chains(), halves.is_empty(), "{halves:?}");
        }
    });
}
