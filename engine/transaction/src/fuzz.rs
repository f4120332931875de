//! The check, shared by a property test and a fuzz target, that arbitrary bytes from a remote
//! region do no harm.

use ledger::instruction::operation::{RESERVE, RESOLVE};
use ledger::transaction::{OpenTransaction, number, reserves};
use ledger::transfer::Transfer;
use zerocopy::{FromZeros, IntoBytes};

use crate::border::{Border, passed, reply};
use crate::regions::Regions;
use crate::resolver::{Home, Resolver};
use crate::sequence::{Across, Chain, IntentCoordinator};
use crate::votes::{self, BallotBox};
use crate::{Ask, address};

/// The only account in the first region that the second region may debit.
pub const ALLOWED: u128 = 7;

const MAP: &str = r#"region = [
    { name = "a", cluster = 1, ledgers = [1], peering = ["127.0.0.1:1"], accounts_of = { b = [7] } },
    { name = "b", cluster = 2, ledgers = [2], peering = ["127.0.0.1:2"] },
    { name = "c", cluster = 3, decides = true, peering = ["127.0.0.1:3"] },
]"#;

/// Interprets the bytes as requests to a peering port, and as answers to a coordinator and to a
/// resolver. Returns the number of transfers that the peering policy allowed.
///
/// # Panics
/// Panics if the policy allows a transfer that the map forbids.
#[must_use]
pub fn check(bytes: &[u8]) -> usize {
    coordinate(bytes);
    resolve(bytes);
    vote(bytes);
    let regions = &Regions::parse(MAP.as_bytes()).expect("the map is valid");
    let mut transfers = 0;
    for (own, operation) in [(0, RESERVE), (0, RESOLVE), (2, RESERVE), (2, RESOLVE)] {
        let own = &regions.all[own];
        let Some(verdicts) = (Border { regions, own }).judge(&regions.all[1], 0, operation, bytes)
        else {
            continue;
        };
        reply(&verdicts, &mut &bytes[..], own.decides);
        let body = passed(&verdicts);
        if operation == RESERVE && !own.decides && !body.is_empty() {
            for (head, events) in reserves(&body).expect("what passes is a body again") {
                assert_eq!(
                    (address::owner(head.number.get()), head.after.get()),
                    (2, 0)
                );
                for event in events {
                    assert_eq!(
                        (event.ledger.get(), event.debit_account_id.get()),
                        (1, ALLOWED)
                    );
                }
                transfers += events.len();
            }
        }
    }
    transfers
}

/// Cuts one answer for each request from the front of `bytes`. Returns `None` if the bytes run out
/// or there are no requests.
fn answers<'a>(requests: &[Ask], bytes: &mut &'a [u8]) -> Option<Vec<&'a [u8]>> {
    let answer = |_| bytes.split_off(..size_of::<ledger::transaction::Answer>());
    requests
        .iter()
        .map(answer)
        .collect::<Option<Vec<_>>>()
        .filter(|all| !all.is_empty())
}

fn coordinate(bytes: &[u8]) {
    for decider in [None, Some(address::of(3, 0))] {
        let event = |cluster: u32| {
            let id = u128::from(cluster).into();
            (
                address::of(cluster.into(), 0),
                Transfer {
                    id,
                    ..Transfer::default()
                },
            )
        };
        let chain = Chain {
            number: number(1, 1, 1, 0),
            events: vec![event(1), event(2)],
            across: Some(Across { home: 1, decider }),
        };
        let mut coordinator = IntentCoordinator::new(vec![chain.into()], 0, decider.as_slice());
        let mut rest = bytes;
        loop {
            let requests = coordinator.asks();
            if requests.is_empty() {
                let _ = coordinator.take_news();
                assert_eq!(coordinator.results()[0].len(), 2, "a result for each event");
                break;
            }
            if answers(&requests, &mut rest).is_none_or(|all| coordinator.answered(&all).is_err()) {
                break;
            }
        }
    }
}

/// Offers the bytes to a decision cluster's ballot box as votes, and as a request that waits for votes.
fn vote(bytes: &[u8]) {
    let mut ballots = BallotBox::default();
    for vote in votes::cast(address::of(1, 0), RESERVE, bytes, bytes) {
        assert!(ballots.count(1, vote.operation, &vote.body, 0));
    }
    ballots.count(2, RESOLVE, bytes, 0);
    let is_held = ballots.hold((), RESOLVE, bytes, 0);
    let released = ballots.release(u64::MAX);
    assert_eq!(
        released.len(),
        usize::from(is_held),
        "nothing waits for ever"
    );
}

fn resolve(mut bytes: &[u8]) {
    let local_region = Home {
        cluster: 1,
        patience_ns: 0,
    };
    let (mut resolver, _) = Resolver::begin_at(0, u64::MAX, Some(local_region), 0);
    let open = OpenTransaction {
        number: number(2, 1, 1, 0).into(),
        first_group: address::of(2, 0).into(),
        ..OpenTransaction::new_zeroed()
    };
    // Answer the resolver's two listings: the transaction with its decider, and then with its home group.
    let mut list = || {
        resolver
            .answered(&[open.as_bytes()])
            .expect("its own group's answer")
    };
    list();
    let mut requests = list();
    while let Some(all) = answers(&requests, &mut bytes) {
        requests = resolver.answered(&all).unwrap_or_default();
    }
}
