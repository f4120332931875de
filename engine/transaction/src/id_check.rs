//! Interprets what the other groups know about the events that are written to one group; see [`ledger::id_check`].
//!
//! A group validates an event with its own tables. A cluster with a single group would give a different status in three
//! cases: another group has used the event's id, has one of its accounts, or has its pending transfer. Such a
//! *conflict* always makes the event fail, so no group has to execute it.

use std::collections::BTreeSet;

use ledger::id_check::{Finding, question};
use ledger::instruction::operation::CHECK_TRANSFER_IDS;
use ledger::status::CreateTransferStatus as S;
use ledger::transaction::HELD;
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::FromBytes;
use zerocopy::little_endian::U128;

use crate::Ask;
use crate::mutants::{Mutant, is_planted};

/// The reason why an event's own group cannot judge it alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Conflict {
    /// The event fails.
    Fails {
        /// The status that one group would give.
        status: u32,
        /// The timestamp of the existing record, if the status is `exists`.
        existing: u64,
    },
    /// An intent (a prepared part of a transaction) in the group with this number has the event's id.
    Rival(u64),
    /// The event is a post or a void that names no ledger, and the group with this number has its pending transfer.
    PendingIn(u64),
}

impl Conflict {
    pub(crate) const fn fails(status: u32) -> Self {
        Self::Fails {
            status,
            existing: 0,
        }
    }
}

/// Returns the ids that an event mentions: its own, and that of the pending transfer which it resolves.
pub fn mentions(event: &Transfer, is_account: bool) -> impl Iterator<Item = u128> + use<> {
    let resolves = !is_account && event.flags().has(TransferFlags::RESOLVING);
    let pending = resolves.then(|| event.pending_id.get());
    let all = [event.id.get()].into_iter().chain(pending);
    all.filter(|id| is_valid(*id))
}

const fn is_valid(id: u128) -> bool {
    id != 0 && id != u128::MAX
}

/// Returns the ids that are mentioned in more than one group, given each event with its group. The result of such an
/// event may depend on an earlier event in another group.
pub fn shared_ids<'a>(
    events: impl Iterator<Item = (&'a Transfer, u64)>,
    are_accounts: bool,
) -> BTreeSet<u128> {
    let mut all = Vec::new();
    for (event, group) in events {
        // An event that names no ledger may belong to any group, so it must never count as being in the same group as
        // another event.
        let place = |id: u128| match event.ledger == 0 && event.id == id {
            true => !group,
            false => group,
        };
        all.extend(mentions(event, are_accounts).map(|id| (id, place(id))));
    }
    keep_repeated(&mut all);
    all.sort_unstable();
    let differ = |pair: &&[(u128, u64)]| pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1;
    all.windows(2)
        .filter(differ)
        .map(|pair| pair[0].0)
        .collect()
}

/// Returns an id's slot in a table whose size is a power of two. The hash needs no secret seed, because a collision
/// only makes the filter less effective.
const fn slot(id: u128, slots: usize) -> usize {
    let folded = id as u64 ^ ((id >> 64) as u64).rotate_left(32);
    (folded.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (64 - slots.trailing_zeros())) as usize
}

/// Drops most of the ids that occur only once, which is much cheaper than sorting them.
fn keep_repeated(all: &mut Vec<(u128, u64)>) {
    let slots = (32 * all.len()).next_power_of_two().max(64);
    // Each pair of words is two bitmaps: the slots that were hit at least once, and those that were hit again.
    let mut hits = vec![[0_u64; 2]; slots / 64];
    for at in all.iter().map(|(id, _)| slot(*id, slots)) {
        let ([once, again], bit) = (&mut hits[at / 64], 1 << (at % 64));
        *again |= *once & bit;
        *once |= bit;
    }
    all.retain(|(id, _)| {
        let at = slot(*id, slots);
        hits[at / 64][1] >> (at % 64) & 1 == 1
    });
}

/// Removes most duplicates from the ids, as a cheap filter. `count` is about the number of ids.
pub fn thinned(ids: impl Iterator<Item = u128>, count: usize) -> Vec<u128> {
    let slots = (2 * count).next_power_of_two().max(2);
    let (mut latest, mut kept) = (vec![0_u32; slots], Vec::with_capacity(count));
    for id in ids {
        let latest = &mut latest[slot(id, slots)];
        if kept.get(*latest as usize) != Some(&id) {
            *latest = kept.len() as u32;
            kept.push(id);
        }
    }
    kept
}

/// Returns a request that asks a group two things: whether it has used the ids of other groups' events, and whether it
/// has the `accounts` and `holds` (pending transfers) that its own events refer to.
///
/// `ids` is sorted, and pairs each id with its event's group.
#[must_use]
pub fn ask(group: u64, ids: &[(u128, u64)], accounts: &[u128], holds: &[u128]) -> Ask {
    let foreign = ids
        .iter()
        .filter(|(id, own)| *own != group && is_valid(*id));
    Ask {
        group,
        operation: CHECK_TRANSFER_IDS,
        body: question(&Vec::from_iter(foreign.map(|(id, _)| *id)), accounts, holds),
    }
}

/// Returns whether the answer to [`ask`] says that a session has claimed one of the ids.
#[must_use]
pub fn is_claimed(answer: &[u8]) -> bool {
    !answer.len().is_multiple_of(size_of::<U128>()) && !is_planted(Mutant::RacingTransferUnseen)
}

/// Returns all ids, accounts and holds that the answers to [`ask`] name.
pub fn suspicious<B: AsRef<[u8]>>(answers: &[B]) -> BTreeSet<u128> {
    let lists = answers
        .iter()
        .map(|answer| <[U128]>::ref_from_bytes(answer.as_ref()));
    let named = lists.flatten().flatten().map(|id| id.get());
    named
        .filter(|_| !is_planted(Mutant::ForeignIdIgnored))
        .collect()
}

/// The findings of all groups about one event, in the order of the groups.
pub struct Findings(Vec<Finding>);

impl Findings {
    /// Takes the findings about the event with this index from the groups' answers. A group whose format level lacks
    /// the operation gives an empty answer, which counts as no finding.
    pub fn of<B: AsRef<[u8]>>(answers: &[B], nth: usize) -> Self {
        let finding = |answer: &B| {
            let all = <[Finding]>::ref_from_bytes(answer.as_ref()).unwrap_or_default();
            all.get(nth).copied().unwrap_or_default()
        };
        Self(answers.iter().map(finding).collect())
    }

    fn own(&self, group: u64) -> Finding {
        self.0.get(group as usize).copied().unwrap_or_default()
    }

    fn others(&self, own: u64) -> impl Iterator<Item = (u64, &Finding)> {
        (0..).zip(&self.0).filter(move |(group, _)| *group != own)
    }

    /// Returns the conflict about the id of an event in the group `own`.
    ///
    /// If `own` has used the id itself, its own answer stands. An earlier version may have let two groups use the same
    /// id, and a client can still repeat such an event in its own ledger.
    #[must_use]
    pub fn about_id(&self, own: u64) -> Option<Conflict> {
        let is_used = |finding: &Finding| ![0, HELD].contains(&finding.id_status.get());
        if is_used(&self.own(own)) {
            return None;
        }
        let used = self.others(own).find(|(_, finding)| is_used(finding));
        let fails = used.map(|(_, finding)| Conflict::Fails {
            status: finding.id_status.get(),
            existing: finding.timestamp.get(),
        });
        let rival = self.others(own).find(|(_, one)| one.id_status == HELD);
        let rival = rival.filter(|_| !is_planted(Mutant::RacingTransferUnseen));
        fails.or(rival.map(|(group, _)| Conflict::Rival(group)))
    }

    /// For an event that changes a credit limit, returns whether a group other than `own` has the event's account.
    #[must_use]
    pub fn has_account_elsewhere(&self, own: u64) -> bool {
        self.others(own).any(|(_, one)| one.ledgers[0] != 0)
    }

    /// Returns the conflict about the accounts or the pending transfer of a transfer in the group `own`.
    #[must_use]
    pub fn about_references(&self, own: u64, event: &Transfer) -> Option<Conflict> {
        let here = self.own(own);
        if event.flags().has(TransferFlags::RESOLVING) {
            let mut others = self.others(own).filter(|_| here.pending_status == 0);
            let (group, found) = others.find(|(_, one)| one.pending_status != 0)?;
            return match found.pending_status.get() {
                _ if event.ledger == 0 => Some(Conflict::PendingIn(group)),
                status => (status != S::Created.number()).then_some(Conflict::fails(status)),
            };
        }
        let ledger = |side: usize| {
            let mut all = [&here].into_iter().chain(&self.0);
            all.find_map(|one| Some(one.ledgers[side].get()).filter(|ledger| *ledger != 0))
        };
        let status = match (ledger(0)?, ledger(1)) {
            _ if here.ledgers.iter().all(|ledger| *ledger != 0) => return None,
            (_, None) if here.ledgers[0] != 0 => return None,
            (_, None) => S::CreditAccountNotFound,
            (debit, Some(credit)) if debit != credit => S::AccountsMustHaveTheSameLedger,
            (debit, _) if event.ledger != debit => S::TransferMustHaveTheSameLedgerAsAccounts,
            _ => return None,
        };
        Some(Conflict::fails(status.number()))
    }
}

#[test]
fn the_filters_lose_no_id_and_drop_most_of_what_they_may() {
    let once = (0..5_000_u128).map(|at| (at << 70 | (7 * at), 0));
    let mut all = Vec::from_iter(once.clone().chain(once.step_by(100)));
    let ids = BTreeSet::from_iter(all.iter().map(|(id, _)| *id));
    let repeating = all.iter().flat_map(|(id, _)| [*id, 1 << 70 | 7]);
    let kept = thinned(repeating, 2 * all.len());
    assert!(kept.len() < 5_100 && BTreeSet::from_iter(kept) == ids);
    let repeated = all[5_000..].to_vec();
    keep_repeated(&mut all);
    let is_twice = |one| all.iter().filter(|other| *other == one).count() == 2;
    assert!(repeated.iter().all(is_twice) && all.len() < 1_000);
}
