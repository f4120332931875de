//! Tests with three nodes: which gateway answers a request, and that no transfer is lost or doubled
//! when a leader stops.

use std::time::Duration;

use engine::Io;
use ledger::filter::QueryFilter;
use net::tigerbeetle::operation::{CREATE_TRANSFERS, QUERY_ACCOUNTS};
use zerocopy::{FromZeros, IntoBytes};

use crate::cluster::{STABLE_MS, wait_until};
use crate::gateway::caller::{Caller, account, batch, statuses, transfer};
use crate::gateway::{Bank, CREATED};

const EXISTS: u32 = 46;

/// Returns the index of the node that leads group 0, according to the view in a gateway's pong.
fn leader(bank: &Bank, queried: usize) -> usize {
    let mut caller = Caller::connect(bank.gateway(queried), 1);
    let mut view = 0;
    wait_until("a node leads", || {
        view = caller.ping().envelope.view;
        view != 0
    });
    view as usize % 3
}

#[test]
fn a_follower_leaves_a_request_to_the_leader_and_takes_up_what_comes_twice() {
    let bank = Bank::electing(STABLE_MS, Io::Threads, 3, 1, 1);
    let leads = leader(&bank, 0);
    let follower = (leads + 1) % 3;
    assert_eq!(
        leader(&bank, follower),
        leads,
        "every gateway names the same leader"
    );
    let mut caller = Caller::registered(bank.gateway(leads), 7);
    let mut other = caller.reconnect(bank.gateway(follower));
    other.ping();
    let body = batch(account(1, 1).as_bytes(), 128);
    let bytes = other.bytes_of(1, net::tigerbeetle::operation::CREATE_ACCOUNTS, &body);
    other.send(&bytes);
    wait_until("it is left to the leader", || {
        bank.count(follower, "left_to_leader") == 1
    });
    assert!(other.hears_nothing_for(Duration::from_millis(100)));
    other.send(&bytes);
    assert_eq!(statuses(&other.reply().1), [CREATED]);
    // A client whose view number (which names the leader) is outdated is served at once.
    caller.envelope.view = 0;
    let mut lost = caller.reconnect(bank.gateway(follower));
    lost.number = 1;
    assert_eq!(lost.create_accounts(&[account(2, 1)]), [CREATED]);
    // A client whose view is newer than the gateway's is also served at once.
    let ahead = Caller::registered(bank.gateway(leads), 8);
    let mut ahead = ahead.reconnect(bank.gateway(follower));
    ahead.envelope.view += 300;
    assert_eq!(ahead.create_accounts(&[account(3, 1)]), [CREATED]);
    assert_eq!(bank.count(follower, "left_to_leader"), 1);
}

#[test]
fn a_client_that_knows_a_follower_alone_never_has_to_ask_twice() {
    let bank = Bank::electing(STABLE_MS, Io::Threads, 3, 1, 1);
    let follower = (leader(&bank, 0) + 1) % 3;
    assert_ne!(leader(&bank, follower), follower);
    let mut caller = Caller::registered(bank.gateway(follower), 7);
    assert_eq!(
        caller.create_accounts(&[account(1, 1), account(2, 1)]),
        [CREATED; 2]
    );
    for id in 1..=20 {
        assert_eq!(caller.create_transfers(&[transfer(id, 1, 1, 2)]), [CREATED]);
        assert_eq!(caller.balance(1), (id, 0));
    }
    assert_eq!(bank.count(follower, "left_to_leader"), 0);
}

#[test]
fn a_query_that_reaches_all_gateways_is_executed_by_one() {
    let bank = Bank::electing(STABLE_MS, Io::Threads, 3, 1, 2);
    let mut caller = Caller::registered(bank.gateway(leader(&bank, 0)), 7);
    let accounts = [account(1, 1), account(2, 2)];
    assert_eq!(caller.create_accounts(&accounts), [CREATED; 2]);
    // With this view number, every gateway serves the request itself, and does not leave it to the leader's gateway.
    caller.envelope.view = u32::MAX;
    let mut filter = QueryFilter::new_zeroed();
    filter.limit = 2.into();
    let body = batch(filter.as_bytes(), size_of::<QueryFilter>());
    let bytes = caller.bytes_of(2, QUERY_ACCOUNTS, &body);
    let mut copies = [0, 1, 2].map(|index| caller.reconnect(bank.gateway(index)));
    let counts = || [0, 1, 2].map(|at| ["replies", "ignored"].map(|name| bank.count(at, name)));
    let before = counts();
    copies.iter_mut().for_each(|copy| copy.send(&bytes));
    wait_until("every gateway has decided", || {
        counts().iter().zip(&before).all(|(now, then)| now != then)
    });
    let replied = (0..3).filter(|&at| counts()[at][0] > before[at][0]);
    let [index] = replied.collect::<Vec<usize>>()[..] else {
        panic!("{before:?}, and then {:?}", counts());
    };
    assert_eq!(
        copies[index].reply().1.len(),
        3 * 128,
        "two rows and a trailer"
    );
}

fn a_leader_that_stops_hands_over_first(io: Io) {
    // The election timeout is so long that the test passes only if the leader hands over without an
    // election.
    let mut bank = Bank::electing(60_000, io, 3, 1, 1);
    let leads = leader(&bank, 0);
    let mut caller = Caller::registered(bank.gateway((leads + 1) % 3), 7);
    assert_eq!(
        caller.create_accounts(&[account(1, 1), account(2, 1)]),
        [CREATED; 2]
    );
    bank.stop(leads);
    assert_eq!(caller.create_transfers(&[transfer(1, 1, 1, 2)]), [CREATED]);
}

fn a_leader_that_stops_loses_and_doubles_nothing(io: Io) {
    let mut bank = Bank::open(io, 3, 1, 2);
    let leads = leader(&bank, 0);
    let mut caller = Caller::registered(bank.gateway(leads), 7);
    let accounts = [account(1, 1), account(2, 1), account(3, 2), account(4, 2)];
    assert_eq!(caller.create_accounts(&accounts), [CREATED; 4]);
    let pair = |id| [transfer(id, 1, 1, 2), transfer(id + 1, 2, 3, 4)];
    assert_eq!(caller.create_transfers(&pair(1)), [CREATED; 2]);
    let bytes = caller.bytes_of(3, CREATE_TRANSFERS, &batch(pair(3).as_bytes(), 128));
    let (_, first) = caller.repeat_until_answered(&bytes, 3);
    bank.stop(leads);
    // Retry as if the reply had been lost. The next leader must give the same reply, and the money
    // must have moved once.
    let mut caller = caller.reconnect(bank.gateway((leads + 1) % 3));
    caller.envelope.view = 0;
    assert_eq!(caller.repeat_until_answered(&bytes, 3).1, first);
    caller.number = 3;
    assert_eq!(caller.balance(1), (2, 0));
    assert_eq!(
        caller.create_transfers(&pair(3)),
        [EXISTS; 2],
        "another number is another request"
    );
    bank.start(leads);
    assert_eq!(caller.create_transfers(&pair(5)), [CREATED; 2]);
    assert_eq!(caller.balance(4), (0, 3));
}

on_both_drivers! {
    a_leader_that_stops_hands_over_first
    a_leader_that_stops_loses_and_doubles_nothing
}
