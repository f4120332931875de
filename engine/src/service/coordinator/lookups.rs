//! The reads that some requests for transfers need before they can be split over groups.
//!
//! - A post or a void may omit its ledger, so its pending transfer is looked up. The event's own id is
//!   looked up too, because an event whose id is already used must go to the group that has used it.
//! - Old history (rows that have left memory) is searched only in a second round, and only for the pending transfers
//!   that the first round did not find. Posting an open pending transfer thus never waits for the object store.
//! - A retry must find the replies to the parts of the first attempt, but its lookups can have other results. The parts
//!   therefore depend only on results that never change. If a result may change, the coordinator first sets a *fence*:
//!   every group promises to refuse its part, so the whole request runs as transactions in all attempts. The record of
//!   each transaction belongs to a single chain, and does not depend on the rest of the request.
//! - A chain may have an event in a ledger that is not in the node's map of regions. If this cluster
//!   has the event's account in that ledger, the ledger is local. Otherwise it may belong to a region
//!   that only other nodes know so far, and one of those nodes may be executing the chain. So the chain
//!   is treated as a transaction with a part in an unknown region, and is refused only once no node can
//!   commit it any more.

use std::cell::Cell;

use bytes::Bytes;
use ledger::account::Account;
use ledger::instruction::operation;
use ledger::limits::EVENTS_MAX;
use ledger::pieces::is_piece;
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::batches::Batches;
use rustc_hash::{FxHashMap, FxHashSet};
use transaction::address;
use zerocopy::FromBytes;
use zerocopy::little_endian::U128;

use crate::service::coordinator::plan::{PlannedRequest, of_all};
use crate::service::gateway::route::{self, Chains, Ledgers, Spread};

/// The lookups of one request.
#[derive(Debug)]
pub(super) struct Lookups {
    /// The answers come in three runs: transfers (one answer for each group), used ids, and accounts. These two fields
    /// are the lengths of the first two runs.
    transfer_answers: usize,
    id_answers: usize,
    /// The events whose ledgers are not in the map of regions, each with its index in the request.
    unmapped: Vec<(usize, Transfer)>,
    round: Round,
}

/// The gateway looks up pending transfers in at most two rounds, which differ in how much history they search.
#[derive(Debug)]
enum Round {
    /// The first round searches everything but the old history.
    Local,
    /// The second round searches the whole history for the transfers that the first did not find. The map holds
    /// each transfer that the first round found, by its id.
    Whole(FxHashMap<u128, Transfer>),
}

/// After a round of lookups, the gateway either runs another round or distributes the request to its groups.
pub(super) enum Next {
    Round(Lookups, Vec<PlannedRequest>),
    Spread(Spread),
    /// All groups must first promise to refuse their parts of the request, and the lookups are then repeated.
    ///
    /// Another coordinator may have found more transfers, and may have had its parts executed before that promise. The
    /// repeated lookups then find those transfers too.
    Fence,
}

/// The state of a request's fence, which is the promise of all groups to refuse their parts of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Fence {
    #[default]
    Unset,
    /// Every group that had not executed its part will refuse it.
    Set,
    /// A group's format level is too old for fences.
    Unknown,
}

/// The groups to which a post or a void without a ledger may go.
struct Destination {
    /// The event's index in the request.
    at: usize,
    /// The group that every retry is certain to choose for this event, or `None` if retries might differ.
    lasting: Option<u64>,
    /// The group that can decide the event's result, or has decided it in an earlier attempt.
    best: u64,
}

impl Lookups {
    /// Returns the lookups of a request with their reads; `None` if it needs none.
    pub(super) fn of(
        batches: &Batches<'_>,
        ledgers: Ledgers<'_>,
    ) -> Option<(Self, Vec<PlannedRequest>)> {
        Self::of_round(batches, ledgers, Round::Local)
    }

    fn of_round(
        batches: &Batches<'_>,
        ledgers: Ledgers<'_>,
        round: Round,
    ) -> Option<(Self, Vec<PlannedRequest>)> {
        let look_up = |operation, ids: Vec<u128>| match ids.is_empty() {
            true => Vec::new(),
            false => {
                let body: Vec<u8> = ids.iter().flat_map(|id| id.to_le_bytes()).collect();
                of_all(ledgers.directory.groups(), operation, &body.into())
            }
        };
        let needs_history =
            |id: &u128| matches!(&round, Round::Whole(found) if !found.contains_key(id));
        // With a single group, a post or a void can only go to that group, so its pending transfer
        // needs no lookup.
        let mut planned = match (ledgers.directory.groups(), &round) {
            (1, _) => Vec::new(),
            (_, Round::Local) => look_up(
                operation::LOOKUP_LOCAL_TRANSFERS,
                route::unknown_ledgers(batches),
            ),
            (_, Round::Whole(_)) => {
                let ids = route::unknown_ledgers(batches)
                    .into_iter()
                    .filter(needs_history);
                look_up(operation::LOOKUP_TRANSFERS, ids.collect())
            }
        };
        let transfer_answers = planned.len();
        if transfer_answers > 0 {
            // Also search the used ids for `pending_id`, because that is the only way to find the
            // pending transfer of a client that may write but not read.
            let ids = without_ledger(batches).flat_map(|(_, event)| {
                [
                    Some(event.id.get()),
                    Some(event.pending_id.get()).filter(needs_history),
                ]
            });
            for ids in Vec::from_iter(ids.flatten()).chunks(EVENTS_MAX) {
                planned.extend(look_up(operation::FIND_USED_IDS, ids.to_vec()));
            }
        }
        let lookups = Self {
            transfer_answers,
            id_answers: planned.len() - transfer_answers,
            unmapped: route::unmapped_events(batches, ledgers),
            round,
        };
        let debited = lookups
            .unmapped
            .iter()
            .map(|(_, event)| event.debit_account_id.get());
        planned.extend(look_up(operation::LOOKUP_ACCOUNTS, debited.collect()));
        (!planned.is_empty()).then_some((lookups, planned))
    }

    /// Splits the request according to the lookups' results, or plans the second round. Returns `None` if an answer is
    /// malformed.
    pub(super) fn next(
        &self,
        body: &Bytes,
        ledgers: Ledgers<'_>,
        answers: &[Bytes],
        fence: Fence,
    ) -> Option<Next> {
        let (transfers, rest) = answers.split_at_checked(self.transfer_answers)?;
        let (ids, accounts) = rest.split_at_checked(self.id_answers)?;
        let (mut pendings, mut used) =
            (FxHashMap::<u128, Transfer>::default(), FxHashMap::default());
        // If several groups have the id, use the lowest group, as a lookup does.
        for answer in transfers {
            for one in <[Transfer]>::ref_from_bytes(answer).ok()? {
                pendings.entry(one.id.get()).or_insert(*one);
            }
        }
        for (group, answer) in (0..ledgers.directory.groups()).cycle().zip(ids) {
            for id in <[U128]>::ref_from_bytes(answer).ok()? {
                used.entry(id.get()).or_insert(group);
            }
        }
        let batches = Batches::parse(body, size_of::<Transfer>()).ok()?;
        let is_missing =
            |(_, event): (usize, &Transfer)| !pendings.contains_key(&event.pending_id.get());
        match &self.round {
            Round::Local if !transfers.is_empty() && without_ledger(&batches).any(is_missing) => {
                let (lookups, planned) = Self::of_round(&batches, ledgers, Round::Whole(pendings))?;
                return Some(Next::Round(lookups, planned));
            }
            Round::Local => {}
            Round::Whole(found) => pendings.extend(found),
        }
        let mut local = FxHashSet::default();
        for answer in accounts {
            let found = <[Account]>::ref_from_bytes(answer).ok()?.iter();
            local.extend(found.map(|one| (one.id, one.ledger)));
        }
        let unmapped = self.unmapped.iter();
        let nowhere =
            unmapped.filter(|(_, one)| !local.contains(&(one.debit_account_id, one.ledger)));
        let nowhere = Vec::from_iter(nowhere.map(|(at, _)| (*at, address::NOWHERE)));
        let destinations = |ledgers: Ledgers<'_>| match self.id_answers {
            0 => Vec::new(),
            _ => destinations(&batches, ledgers, &used, &pendings),
        };
        let split = |ledgers: Ledgers<'_>, posts: &[(usize, u64)]| {
            let ledger_of = |pending: u128| pendings.get(&pending).map(|one| one.ledger.get());
            let assigned = [&nowhere[..], posts].concat();
            route::transfers_among(body, &batches, ledgers, &assigned, ledger_of)
        };
        Some(conclude(ledgers, fence, destinations, split))
    }
}

/// Splits a request with the function `split`, which takes the indexes and the groups of its posts and voids.
fn conclude(
    ledgers: Ledgers<'_>,
    fence: Fence,
    destinations: impl Fn(Ledgers<'_>) -> Vec<Destination>,
    split: impl Fn(Ledgers<'_>, &[(usize, u64)]) -> Spread,
) -> Next {
    let needs_fence = Cell::new(false);
    let spread = ledgers.in_all_versions(|later| {
        let all = destinations(later);
        let best = split(
            later,
            &Vec::from_iter(all.iter().map(|one| (one.at, one.best))),
        );
        let is_lasting = all.iter().all(|one| one.lasting == Some(one.best));
        if is_lasting || later.version != ledgers.version || fence == Fence::Unknown {
            return best;
        }
        needs_fence.set(fence == Fence::Unset);
        let lasting = all.iter().map(|one| (one.at, one.lasting.unwrap_or(0)));
        let mut spread = split(later, &Vec::from_iter(lasting));
        // The groups' parts are already built, so this moves only the events that run as transactions.
        spread.groups = best.groups;
        spread
    });
    let has_parts = ledgers.chains != Chains::AllTransactions;
    match needs_fence.get() && has_parts && ledgers.directory.groups_at(ledgers.version) > 1 {
        true => Next::Fence,
        false => Next::Spread(spread),
    }
}

fn all<'a>(batches: &Batches<'a>) -> &'a [Transfer] {
    <[Transfer]>::ref_from_bytes(batches.elements()).expect("whole transfers")
}

/// Returns the posts and voids that name no ledger, each with its index.
fn without_ledger<'a>(batches: &Batches<'a>) -> impl Iterator<Item = (usize, &'a Transfer)> {
    let events = all(batches).iter().enumerate();
    events.filter(|(_, event)| route::names_no_ledger(event))
}

/// Returns the destination of each post or void that names no ledger. `used` has the groups that have used the events'
/// own ids. `pendings` has the pending transfers that the events refer to.
///
/// A retry sees the rows that the first attempt has stored, but must choose the same groups in order to find that
/// attempt's transactions. So a stored row counts only if this request cannot have made it, or if the first attempt
/// sent the event to that row's group.
fn destinations(
    batches: &Batches<'_>,
    ledgers: Ledgers<'_>,
    used: &FxHashMap<u128, u64>,
    pendings: &FxHashMap<u128, Transfer>,
) -> Vec<Destination> {
    // Maps each id to the groups of the request's events with that id. The group is `None` if the event names no
    // ledger.
    let mut named: FxHashMap<u128, Vec<Option<u64>>> = FxHashMap::default();
    for event in all(batches).iter().filter(|event| !is_piece(event)) {
        let group = (event.ledger != 0).then(|| ledgers.group_of(event.ledger.get()));
        named.entry(event.id.get()).or_default().push(group);
    }
    let used = |id| {
        Some(
            ledgers
                .directory
                .ancestor_at(*used.get(&id)?, ledgers.version),
        )
    };
    let destination = |(at, event): (usize, &Transfer)| {
        let (id, pending) = (event.id.get(), event.pending_id.get());
        let found = pendings.get(&pending);
        let stored = found.map(|one| ledgers.group_of(one.ledger.get()));
        let Some(groups) = named.get(&pending) else {
            let own = used(id).filter(|_| named.get(&id).is_some_and(|all| all.len() == 1));
            let lasting = stored.or_else(|| used(pending));
            let best = own.or(lasting).unwrap_or(0);
            return Destination { at, lasting, best };
        };
        let is_hold = found.is_some_and(|one| one.flags().has(TransferFlags::PENDING));
        let is_older =
            |group: &u64| !groups.contains(&Some(*group)) && (is_hold || !groups.contains(&None));
        let first = groups.iter().flatten().next().copied().unwrap_or(0);
        Destination {
            at,
            lasting: Some(first),
            best: stored.filter(is_older).unwrap_or(first),
        }
    };
    without_ledger(batches).map(destination).collect()
}

#[test]
fn only_the_pending_transfers_that_no_group_has_at_hand_are_searched_in_old_history() {
    use zerocopy::IntoBytes;

    let directory = ledger::directory::Directory::new(2);
    let ledgers = Ledgers::local(&directory);
    let posts = [(11, 1), (12, 2)].map(|(id, hold)| Transfer::new(id, 0, 0).posting(hold));
    let mut body = posts.as_bytes().to_vec();
    net::tigerbeetle::batches::close(&mut body, 0, &[2], size_of::<Transfer>());
    let body = Bytes::from(body);
    let batches = Batches::parse(&body, size_of::<Transfer>()).expect("it was closed");
    let of_group_0 = |planned: &[PlannedRequest]| {
        let own = planned.iter().filter(|one| one.group == 0);
        Vec::from_iter(own.map(|one| (one.operation, one.body.to_vec())))
    };
    let ids = |ids: &[u128]| ids.as_bytes().to_vec();
    let answers = |holds: &[u128]| {
        let holds = Vec::from_iter(holds.iter().map(|id| Transfer::new(*id, 1, 1)));
        [&[], holds.as_bytes(), &[], &[]].map(Bytes::copy_from_slice)
    };

    let (first, planned) = Lookups::of(&batches, ledgers).expect("they name no ledger");
    let expected = [
        (operation::LOOKUP_LOCAL_TRANSFERS, ids(&[1, 2])),
        (operation::FIND_USED_IDS, ids(&[11, 12])),
    ];
    assert_eq!(of_group_0(&planned), expected);
    assert!(matches!(
        first.next(&body, ledgers, &answers(&[1, 2]), Fence::Unset),
        Some(Next::Spread(_))
    ));

    let next = first.next(&body, ledgers, &answers(&[1]), Fence::Unset);
    let Some(Next::Round(second, planned)) = next else {
        panic!("the second hold is missing");
    };
    let expected = [
        (operation::LOOKUP_TRANSFERS, ids(&[2])),
        (operation::FIND_USED_IDS, ids(&[11, 12, 2])),
    ];
    assert_eq!(of_group_0(&planned), expected);
    let Some(Next::Spread(spread)) = second.next(&body, ledgers, &answers(&[2]), Fence::Unset)
    else {
        panic!("there is no third round");
    };
    assert_eq!(
        Vec::from_iter(spread.parts.iter().map(|part| part.group)),
        [1]
    );
}
