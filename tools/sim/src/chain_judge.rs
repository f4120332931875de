//! Checks that cross-group transactions are atomic and that no money stays reserved.
//!
//! The check runs on ledgers that are rebuilt from the applied log. It first lets the production
//! resolver finish the transactions that were abandoned at the end of the run.

use std::collections::{BTreeMap, BTreeSet};

use ledger::change::{ChangeEvent, ChangeEventsFilter};
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::transaction::Reserve;
use ledger::transfer::Transfer;
use raft::ids::Index;
use raft::levels::Features;
use raft::state_machine::{Command, StateMachine};
use transaction::resolver::{PATIENCE_NS, Resolver};
use transaction::{Ask, border};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::chains::ACCOUNTS;
use crate::chronicle::Applied;
use crate::federation::{Federation, account_id, scope_of};
use crate::verdict::{Broken, Scope};

/// The ledgers of one cluster by group, after all committed entries have been applied.
pub(crate) type Books = BTreeMap<u64, Ledger>;

/// The number of resolver passes over all groups within which every transaction must end.
const ROUNDS: u64 = 3;

/// An upper bound on how far a timestamp is ahead of the latest wall-clock time in any entry.
const AHEAD_NS: u64 = 100_000_000;

/// Checks the cross-group transactions of all clusters.
///
/// # Errors
/// Fails on a partly applied transaction, a duplicate timestamp, or money that is still reserved or
/// not conserved.
pub(crate) fn judge(
    clusters: BTreeMap<usize, Books>,
    history: &BTreeMap<Scope, BTreeMap<u64, Applied>>,
) -> Result<(), Broken> {
    let groups = clusters.values().map(Books::len).max().unwrap_or(1);
    let federation = Federation::new(clusters.len(), groups as u64);
    let mut books = BTreeMap::new();
    for (cluster, groups) in clusters {
        books.extend(
            groups
                .into_iter()
                .map(|(group, ledger)| (Scope { cluster, group }, ledger)),
        );
    }
    settle(&mut books, federation.as_ref());
    let keeps = |scope: &Scope| {
        federation
            .as_ref()
            .is_none_or(|regions| !regions.region(scope.cluster).decides)
    };
    let mut chains: BTreeMap<u128, BTreeMap<u128, (Scope, u64)>> = BTreeMap::new();
    for (scope, group) in history.iter().filter(|(scope, _)| keeps(scope)) {
        let reserves = group.values();
        let reserves = reserves.filter(|applied| applied.operation == operation::RESERVE);
        for applied in reserves {
            for (number, event) in events(&applied.payload) {
                let length = event.user_data_64.get();
                let events = chains.entry(number).or_default();
                events.insert(event.id.get(), (*scope, length));
            }
        }
    }
    timestamps_differ(&books, history)?;
    for (number, events) in &chains {
        let is_there =
            |(id, (group, _)): &(&u128, &(Scope, u64))| books[group].transfer(**id).is_some();
        let there = events.iter().filter(is_there).count() as u64;
        let (group, length) = events.values().next().expect("a chain has events");
        if there != 0 && there != *length {
            return Err(Broken::HalfAChain {
                scope: *group,
                chain: *number,
                there,
                length: *length,
            });
        }
    }
    for (&scope, ledger) in &books {
        let accounts =
            (0..ACCOUNTS).filter_map(|number| ledger.account(account_id(scope.group, number)));
        let pending = accounts.map(|one| one.debits_pending.get() + one.credits_pending.get());
        let pending = pending.sum::<u128>();
        if pending > 0 || ledger.is_unfinished() || !ledger.audit().conserves() {
            return Err(Broken::NotConserved {
                scope,
                node: usize::MAX,
            });
        }
    }
    Ok(())
}

/// Checks that no two changes in a cluster have the same timestamp once all its groups use lanes.
fn timestamps_differ(
    books: &BTreeMap<Scope, Ledger>,
    history: &BTreeMap<Scope, BTreeMap<u64, Applied>>,
) -> Result<(), Broken> {
    let all = history.values().flat_map(BTreeMap::values);
    let earlier = all.filter(|applied| !Features::of(applied.level).lanes);
    let since = earlier.map(|applied| applied.time + AHEAD_NS).max();
    let (mut seen, mut reply) = (BTreeSet::new(), Vec::new());
    let keep_lanes = books
        .iter()
        .filter(|(_, one)| Features::of(one.level()).lanes);
    for (&scope, ledger) in keep_lanes {
        let mut filter = ChangeEventsFilter::new_zeroed();
        (filter.timestamp_min, filter.limit) = (since.unwrap_or(0).into(), u32::MAX.into());
        loop {
            reply.clear();
            ledger.query(operation::GET_CHANGE_EVENTS, filter.as_bytes(), &mut reply);
            let page = <[ChangeEvent]>::ref_from_bytes(&reply).expect("changes");
            let Some(last) = page.last() else { break };
            filter.timestamp_min = last.timestamp + 1;
            let mut times = page.iter().map(|change| change.timestamp.get());
            if let Some(timestamp) = times.find(|time| !seen.insert((scope.cluster, *time))) {
                return Err(Broken::TimestampTwice { scope, timestamp });
            }
        }
    }
    Ok(())
}

/// Returns the events in the body of a reserve operation, each with the number of its transaction.
fn events(mut body: &[u8]) -> Vec<(u128, Transfer)> {
    let mut all = Vec::new();
    while let Ok((head, rest)) = Reserve::ref_from_prefix(body) {
        let count = head.events.get() as usize;
        let own = <[Transfer]>::ref_from_prefix_with_elems(rest, count);
        let (own, rest) = own.expect("a group has taken it");
        all.extend(own.iter().map(|event| (head.number.get(), *event)));
        body = rest;
    }
    all
}

fn settle(books: &mut BTreeMap<Scope, Ledger>, federation: Option<&Federation>) {
    let groups: Vec<Scope> = books.keys().copied().collect();
    let latest = books.values().map(StateMachine::time).max().unwrap_or(0);
    for round in 1..=ROUNDS {
        let now = latest + 2 * round * PATIENCE_NS;
        for &Scope { cluster, group } in &groups {
            let local_cluster = federation.map(|regions| regions.local_cluster(cluster));
            let (mut resolver, first) = Resolver::begin_at(group, now, local_cluster, 0);
            let mut answer = |ask: &Ask| {
                let ledger = books
                    .get_mut(&scope_of(ask.group, cluster))
                    .expect("a group of the world");
                let Some((verdicts, decides)) =
                    federation.and_then(|regions| regions.border(cluster, ask))
                else {
                    return put(ledger, ask, now);
                };
                let body = border::passed(&verdicts);
                border::reply(
                    &verdicts,
                    &mut &put(ledger, &Ask { body, ..*ask }, now)[..],
                    decides,
                )
            };
            let mut asks = vec![first];
            while !asks.is_empty() {
                let answers: Vec<_> = asks.iter().map(&mut answer).collect();
                asks = resolver
                    .answered(&answers)
                    .expect("a ledger answers what it was options");
            }
        }
    }
}

fn put(ledger: &mut Ledger, ask: &Ask, time: u64) -> Vec<u8> {
    let mut reply = Vec::new();
    if ask.operation == operation::GET_OPEN_TRANSACTIONS {
        ledger.query(ask.operation, &ask.body, &mut reply);
        return reply;
    }
    let command = Command {
        index: Index(0),
        time,
        operation: ask.operation,
        payload: &ask.body,
    };
    ledger.apply(command, &mut reply);
    reply
}
