//! Tests of client sessions on one node: normal requests, retries, and the reasons for eviction.

use std::time::Duration;

use bytes::Bytes;
use engine::Io;
use engine::clock::SystemClock;
use engine::gateway::limits::KNOWN_NS;
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::Release;
use net::tigerbeetle::message::Reason;
use net::tigerbeetle::operation::{
    CREATE_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS, QUERY_TRANSFERS, REGISTER,
};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::cluster::wait_until;
use crate::gateway::caller::{Caller, account, batch, statuses, transfer};
use crate::gateway::{Bank, CREATED};

fn money_moves(io: Io) {
    let bank = Bank::open(io, 1, 2, 3);
    let mut caller = Caller::registered(bank.gateway(0), 1);
    // Ledgers 1, 2 and 3 are in three groups, on two cores.
    let accounts: Vec<_> = (1..=6)
        .map(|id| account(id, 1 + (id as u32 - 1) / 2))
        .collect();
    assert_eq!(caller.create_accounts(&accounts), [CREATED; 6]);
    let transfers = [
        transfer(1, 3, 5, 6),
        transfer(2, 1, 1, 2),
        transfer(3, 2, 3, 4),
        transfer(4, 3, 6, 5),
        transfer(5, 2, 3, 6),
    ];
    let results = caller.create_transfers(&transfers);
    assert_eq!(results[..4], [CREATED; 4]);
    assert_eq!(results[4], 23, "accounts_must_have_the_same_ledger");
    assert_eq!(caller.balance(1), (1, 0));
    assert_eq!(caller.balance(5), (1, 1));
    let ids: Vec<u8> = [4_u128, 99, 2, 1]
        .iter()
        .flat_map(|id| id.to_le_bytes())
        .collect();
    let found = caller.request(LOOKUP_TRANSFERS, &batch(&ids, 16));
    let (rows, _) = found.split_at(3 * 128);
    let ids: Vec<u128> = <[Transfer]>::ref_from_bytes(rows)
        .expect("three transfers")
        .iter()
        .map(|transfer| transfer.id.get())
        .collect();
    assert_eq!(ids, [4, 2, 1]);
    let mut filter = ledger::filter::QueryFilter::new_zeroed();
    filter.limit = 3.into();
    let found = caller.request(QUERY_TRANSFERS, &batch(filter.as_bytes(), 64));
    assert_eq!(found.len(), 4 * 128, "three of all groups, and the trailer");
}

on_both_drivers! {
    money_moves
}

#[test]
fn a_chain_over_groups_happens_as_a_whole_and_a_pending_transfer_is_found() {
    let bank = Bank::open(Io::Threads, 1, 1, 2);
    let mut caller = Caller::registered(bank.gateway(0), 1);
    let accounts = [account(1, 1), account(2, 1), account(3, 2), account(4, 2)];
    assert_eq!(caller.create_accounts(&accounts), [CREATED; 4]);
    let linked = |mut transfer: Transfer| {
        transfer.flags = TransferFlags::LINKED.0.into();
        transfer
    };
    let results = caller.create_transfers(&[
        linked(transfer(1, 1, 1, 2)),
        transfer(2, 2, 3, 4),
        linked(transfer(3, 2, 3, 4)),
        transfer(4, 2, 4, 3),
    ]);
    assert_eq!(results, [CREATED; 4]);
    assert_eq!((caller.balance(1), caller.balance(3)), ((1, 0), (2, 1)));
    let results = caller.create_transfers(&[linked(transfer(7, 1, 1, 2)), transfer(8, 2, 3, 99)]);
    assert_eq!(
        results,
        [1, 22],
        "credit_account_not_found, and nothing happens"
    );
    assert_eq!(caller.balance(1), (1, 0));
    let mut pending = transfer(5, 2, 3, 4);
    pending.flags = TransferFlags::PENDING.0.into();
    assert_eq!(caller.create_transfers(&[pending]), [CREATED]);
    let post = Transfer::new(6, 0, 0).posting(5);
    assert_eq!(caller.create_transfers(&[post]), [CREATED]);
    assert_eq!(caller.balance(3), (3, 1));
}

#[test]
fn batches_are_requests_of_their_own() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let mut caller = Caller::registered(bank.gateway(0), 1);
    assert_eq!(
        caller.create_accounts(&[account(1, 1), account(2, 1)]),
        [CREATED; 2]
    );
    let mut open = transfer(1, 1, 1, 2);
    open.flags = TransferFlags::LINKED.0.into();
    let mut body = [open, transfer(2, 1, 1, 2)].as_bytes().to_vec();
    net::tigerbeetle::batches::close(&mut body, 0, &[1, 0, 1], 128);
    let results = caller.request(CREATE_TRANSFERS, &body);
    assert_eq!(
        statuses(&results),
        [2, CREATED],
        "the chain ends with its batch"
    );
    let counts: Vec<usize> = net::tigerbeetle::batches::Batches::parse(&results, 16)
        .expect("batches")
        .counts()
        .collect();
    assert_eq!(counts, [1, 0, 1]);
}

#[test]
fn what_is_sent_again_is_answered_again() {
    let bank = Bank::open(Io::Threads, 1, 2, 2);
    let mut caller = Caller::registered(bank.gateway(0), 9);
    assert_eq!(
        caller.create_accounts(&[account(1, 1), account(2, 1), account(3, 2), account(4, 2)]),
        [CREATED; 4]
    );
    let body = batch([transfer(1, 1, 1, 2), transfer(2, 2, 3, 4)].as_bytes(), 128);
    let bytes = caller.bytes_of(2, CREATE_TRANSFERS, &body);
    caller.send(&bytes);
    let first = caller.receive().expect("a reply");
    caller.send(&bytes);
    let again = caller.receive().expect("a reply");
    let message = |frame: &net::tigerbeetle::reader::Frame| (frame.announced, frame.body.clone());
    assert_eq!(message(&again), message(&first));
    let mut other = caller.reconnect(bank.gateway(0));
    other.send(&bytes);
    assert_eq!(message(&other.receive().expect("a reply")), message(&first));
    // Registering again returns the same session, as long as it has sent no request.
    let mut fresh = Caller::registered(bank.gateway(0), 10);
    let session = fresh.session;
    fresh.register();
    assert_eq!(fresh.session, session);
    other.number = 2;
    assert_eq!(other.balance(1), (1, 0));
    // An outdated request number gets no answer and has no effect.
    other.send(&bytes);
    assert!(other.hears_nothing_for(Duration::from_millis(200)));
    assert_eq!(other.balance(3), (1, 0));
}

#[test]
fn a_session_outlives_its_node() {
    let mut bank = Bank::open(Io::Threads, 1, 1, 1);
    let mut caller = Caller::registered(bank.gateway(0), 9);
    assert_eq!(
        caller.create_accounts(&[account(1, 1), account(2, 1)]),
        [CREATED; 2]
    );
    let bytes = caller.bytes_of(
        2,
        CREATE_TRANSFERS,
        &batch(transfer(1, 1, 1, 2).as_bytes(), 128),
    );
    caller.send(&bytes);
    let (_, first): (_, Bytes) = caller.reply();
    bank.stop(0);
    bank.start(0);
    let mut caller = caller.reconnect(bank.gateway(0));
    caller.send(&bytes);
    assert_eq!(caller.reply().1, first);
    caller.number = 2;
    assert_eq!(caller.balance(1), (1, 0));
}

/// Builds a request that causes its session to be evicted.
type BuildRequest<'a> = &'a dyn Fn(&mut Caller) -> Vec<u8>;

fn evicted(
    bank: &Bank,
    client: u128,
    build_request: impl FnOnce(&mut Caller) -> Vec<u8>,
) -> Reason {
    let mut caller = Caller::registered(bank.gateway(0), client);
    let bytes = build_request(&mut caller);
    caller.send(&bytes);
    caller.reason()
}

#[test]
fn sessions_end_with_the_protocols_reasons() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let ids = batch(&[0; 16], 16);
    let release = |release| {
        let mut caller = Caller::connect(bank.gateway(0), 500);
        caller.envelope.release = release;
        let bytes = caller.bytes_of(0, REGISTER, &[0; 256]);
        caller.send(&bytes);
        caller
    };
    assert_eq!(
        release(Release::new(0, 16, 3)).reason(),
        Reason::ReleaseTooLow
    );
    for patch in 0..=10 {
        let mut caller = release(Release::new(0, 17, patch));
        let (_, results) = caller.reply();
        assert_eq!(results.len(), 64, "0.17.{patch}");
    }
    let checks: [(Reason, BuildRequest<'_>); 8] = [
        (Reason::InvalidOperation, &|caller| {
            caller.bytes_of(1, 139, &ids)
        }),
        (Reason::InvalidBody, &|caller| {
            caller.bytes_of(1, LOOKUP_ACCOUNTS, &[0; 17])
        }),
        (Reason::InvalidBody, &|caller| {
            caller.bytes_of(1, QUERY_TRANSFERS, &batch(&[0; 128], 64))
        }),
        (Reason::InvalidBody, &|caller| {
            caller.bytes_of(1, CREATE_TRANSFERS, &ids)
        }),
        (Reason::InvalidBodySize, &|caller| {
            caller.bytes_of(0, REGISTER, &[])
        }),
        (Reason::NoSession, &|caller| {
            caller.client += 1000;
            caller.bytes_of(1, LOOKUP_ACCOUNTS, &ids)
        }),
        (Reason::NoSession, &|caller| {
            caller.session += 1_000_000;
            caller.bytes_of(1, LOOKUP_ACCOUNTS, &ids)
        }),
        (Reason::ReleaseMismatch, &|caller| {
            caller.envelope.release = Release::MIN;
            caller.bytes_of(1, LOOKUP_ACCOUNTS, &ids)
        }),
    ];
    for (at, (reason, build_request)) in checks.into_iter().enumerate() {
        assert_eq!(
            evicted(&bank, 600 + at as u128, build_request),
            reason,
            "case {at}"
        );
    }
    let stale = evicted(&bank, 700, |caller| {
        caller.session -= 1;
        caller.bytes_of(1, LOOKUP_ACCOUNTS, &ids)
    });
    assert_eq!(stale, Reason::SessionTooLow);
}

#[test]
fn too_many_results_are_refused_before_anything_is_done() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let mut filter = ledger::filter::QueryFilter::new_zeroed();
    filter.limit = 5000.into();
    let mut body = [filter, filter].as_bytes().to_vec();
    net::tigerbeetle::batches::close(&mut body, 0, &[1, 1], 64);
    let reason = evicted(&bank, 1, |caller| {
        caller.bytes_of(1, QUERY_TRANSFERS, &body)
    });
    assert_eq!(reason, Reason::InvalidBody);
}

#[test]
fn who_is_gone_is_forgotten_and_told_and_who_is_quiet_is_not() {
    forgets_only_who_is_gone(1);
}

/// The gateway serves the short-lived sessions and the two long-lived sessions on different threads.
#[test]
fn registrations_at_other_threads_of_the_gateway_end_no_quiet_session() {
    forgets_only_who_is_gone(4);
}

fn forgets_only_who_is_gone(cores: u16) {
    let bank = Bank::open(Io::Threads, 1, cores, 1);
    let mut quiet = Caller::registered(bank.gateway(0), 1);
    let mut reader = Caller::registered(bank.gateway(0), 2);
    assert_eq!(
        quiet.create_accounts(&[account(1, 1), account(2, 1)]),
        [CREATED; 2]
    );
    let gone = Caller::registered(bank.gateway(0), 3);
    let address = bank.gateway(0);
    gone.stream
        .shutdown(std::net::Shutdown::Both)
        .expect("it was open");
    // Register more short-lived sessions than a group stores.
    let most = machine::sessions::SESSIONS_MAX as u128;
    for client in 0..most + 44 {
        Caller::registered(address, 1000 + client);
        if client % 50 == 0 {
            assert_eq!(reader.balance(1), (0, 0), "reads leave no trace");
        }
    }
    let cache_expires = SystemClock.now().plus(KNOWN_NS);
    wait_until("the session is not cached", || {
        SystemClock.now() > cache_expires
    });
    let ids = batch(&1_u128.to_le_bytes(), 16);
    let mut gone = gone.reconnect(address);
    let bytes = gone.bytes_of(1, LOOKUP_ACCOUNTS, &ids);
    gone.send(&bytes);
    assert_eq!(gone.reason(), Reason::NoSession);
    assert_eq!(quiet.create_transfers(&[transfer(1, 1, 1, 2)]), [CREATED]);
    assert_eq!(reader.balance(1), (1, 0));
}
