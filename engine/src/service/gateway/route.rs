//! Splits a request by group, and joins the groups' answers.
//!
//! - An event goes to the group to which the directory assigns its ledger, unless that ledger belongs
//!   to a remote region.
//! - Each group gets its events in the order of the request, and the joined results are in that
//!   order too.
//! - Chains that span groups run as transactions (see `crossing`), after each group has executed its
//!   ordinary part of the request. All later events of those groups run as transactions too, to keep
//!   the order.
//! - Transfers that mention the same id in different groups run as transactions too, because the later one
//!   depends on the earlier one.
//! - Splitting is deterministic, so a retry sends the same sub-requests and is harmless.

mod crossing;
mod join;
mod ledgers;

use std::collections::BTreeSet;
use std::iter::repeat_n;
use std::ops::Range;

use bytes::Bytes;
use ledger::account::{Account, AccountFlags};
use ledger::credit_limit::CreditLimit;
use ledger::pieces::{AttachmentEvent, is_piece};
use ledger::status::{
    CreateAccountStatus, CreateResult, CreateTransferStatus, CreditLimitStatus, PutStatus,
};
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::batches::{self, Batches};
use rustc_hash::FxHashMap;
use transaction::address;
use transaction::id_check::{mentions, shared_ids};
use transaction::mutants::{Mutant, is_planted};
use transaction::request_chains::{COMBINED_CHAINS_MIN, ChainSpan};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::service::coordinator::withdrawal::{NOT_BEGUN, WITHDRAWN};
use crate::service::gateway::route::crossing::Refusal;
pub(crate) use crate::service::gateway::route::join::{
    Filter, has_id, has_moment, join_filter, join_lookup,
};
pub(crate) use crate::service::gateway::route::join::{join_duplicates, trim_filter};
pub(crate) use crate::service::gateway::route::ledgers::{Chains, Ledgers};

/// The status for a chain that spans groups although it may not. It is `linked_event_chain_open`, since no single group
/// sees the end of such a chain.
///
/// The chain's first event in another group gets this status, and its other events get `linked_event_failed`. The
/// status has to be one of TigerBeetle's, because TigerBeetle's clients abort on unknown ones.
pub(crate) const CHAIN_ACROSS_GROUPS: u32 = 2;
/// Statuses from this number on are Quorate's own, and are unknown to TigerBeetle's clients.
const OURS: u32 = 1000;
const RESULT_BYTES: usize = size_of::<CreateResult>();

/// Returns the group that stores a ledger by default, which holds until an assignment or a split moves
/// the ledger.
#[must_use]
pub fn group_of(ledger: u32, groups: u64) -> u64 {
    u64::from(ledger) % groups
}

/// The fields of an event that routing needs.
#[derive(Clone, Copy)]
struct Seen {
    ledger: u32,
    linked: bool,
    imported: bool,
}

/// A record that a write request can contain: an account, a transfer, a change of a credit limit or
/// of an attachment.
trait Event: Sized + FromBytes + IntoBytes + Immutable + KnownLayout + Unaligned {
    /// The status of an event whose chain lies entirely in remote regions. Clients may create and
    /// debit accounts only in the local region.
    const ALL_REMOTE: u32;

    /// True if these events can run as transactions.
    const CAN_CROSS: bool = true;

    fn seen(&self) -> Seen;

    /// Returns the statuses with which a cross-group chain is refused, or `None` if the chain may run as a transaction.
    fn refusal(_events: &[Self], groups: &[u64]) -> Refusal {
        crossing::leaving(groups)
    }

    /// Returns the indexes of the events whose results may depend on an event in another local group.
    fn entangled(_events: &[Self], _groups: &[u64]) -> BTreeSet<usize> {
        BTreeSet::new()
    }
}

impl Event for Account {
    const ALL_REMOTE: u32 = CreateAccountStatus::LedgerMustNotBeZero.number();

    fn seen(&self) -> Seen {
        Seen {
            ledger: self.ledger.get(),
            linked: self.flags().has(AccountFlags::LINKED),
            imported: self.flags().has(AccountFlags::IMPORTED),
        }
    }

    fn refusal(events: &[Self], groups: &[u64]) -> Refusal {
        if groups.iter().any(|group| is_remote(*group)) {
            return crossing::leaving(groups);
        }
        let events = view::<Transfer>(events.as_bytes());
        crossing::refusal(events, groups)
    }
}

impl Event for CreditLimit {
    const ALL_REMOTE: u32 = CreditLimitStatus::AccountNotFound.number();
    const CAN_CROSS: bool = false;

    fn seen(&self) -> Seen {
        Seen {
            ledger: self.ledger.get(),
            linked: false,
            imported: false,
        }
    }

    /// Returns only the second and later uses of an id. Those events go back to the client unexecuted, so the first use
    /// must be executed, or the client would make no progress.
    fn entangled(events: &[Self], groups: &[u64]) -> BTreeSet<usize> {
        let mut first = FxHashMap::default();
        let is_repetition =
            |at: &usize| *first.entry(events[*at].id.get()).or_insert(groups[*at]) != groups[*at];
        let may_be_used =
            |at: &usize| !is_remote(groups[*at]) && ![0, u128::MAX].contains(&events[*at].id.get());
        (0..events.len())
            .filter(may_be_used)
            .filter(is_repetition)
            .collect()
    }
}

impl Event for AttachmentEvent {
    const ALL_REMOTE: u32 = PutStatus::AccountNotFound.number();
    const CAN_CROSS: bool = false;

    fn seen(&self) -> Seen {
        Seen {
            imported: false,
            linked: false,
            ..self.0.seen()
        }
    }
}

impl Event for Transfer {
    const ALL_REMOTE: u32 = CreateTransferStatus::DebitAccountNotFound.number();

    fn seen(&self) -> Seen {
        Seen {
            ledger: self.ledger.get(),
            linked: self.flags().has(TransferFlags::LINKED),
            imported: self.flags().has(TransferFlags::IMPORTED),
        }
    }

    fn refusal(events: &[Self], groups: &[u64]) -> Refusal {
        crossing::refusal(events, groups)
    }

    fn entangled(events: &[Self], groups: &[u64]) -> BTreeSet<usize> {
        let local = || (0..events.len()).filter(|at| !is_remote(groups[*at]));
        let shared = shared_ids(local().map(|at| (&events[at], groups[at])), false);
        let is_shared = |at: &usize| mentions(&events[*at], false).any(|id| shared.contains(&id));
        match shared.is_empty() {
            true => BTreeSet::new(),
            false => local().filter(is_shared).collect(),
        }
    }
}

const fn is_remote(group: u64) -> bool {
    address::cluster(group) != 0
}

/// A write request that has been split over groups.
#[derive(Debug)]
pub(crate) struct Spread {
    /// The part of each group concerned. Every part has as many batches as the request.
    pub parts: Vec<Part>,
    /// The source of each event's result, in the order of the request.
    sources: Vec<Source>,
    /// The number of events in each batch.
    counts: Vec<u16>,
    /// The request's chains that run as transactions.
    pub(crate) crossings: Vec<ChainSpan>,
    /// The request's body, and the group of each of its events.
    body: Bytes,
    pub(crate) groups: Vec<u64>,
    /// One more list like `groups` for each later version of the directory of ledgers in which any of the events has
    /// another group.
    pub(crate) later_groups: Vec<Vec<u64>>,
    pub(crate) corrections: Vec<Correction>,
}

/// A status that replaces the one from an event's own group, because the true cause of the failure lies in another
/// group.
#[derive(Debug)]
pub(crate) struct Correction {
    /// The event's index in the request.
    pub(crate) event: usize,
    /// The status to replace. If the group answers with a different status, which an earlier attempt has stored, that
    /// status is kept.
    pub(crate) replaced: u32,
    pub(crate) status: u32,
    /// The timestamp of the existing record with the event's id, or 0.
    pub(crate) existing: u64,
}

/// A group's part of a request.
#[derive(Debug)]
pub(crate) struct Part {
    /// The group that executes this part.
    pub group: u64,
    /// The group's events, encoded as a multi-batch body.
    pub body: Bytes,
}

impl Part {
    /// Returns the events of a part of `create_transfers`.
    pub(crate) fn transfers(&self) -> &[Transfer] {
        let batches = Batches::parse(&self.body, size_of::<Transfer>());
        view(batches.expect("it was closed").elements())
    }

    /// Returns the events of a part of `set_credit_limits`.
    pub(crate) fn credit_limits(&self) -> &[CreditLimit] {
        let batches = Batches::parse(&self.body, size_of::<CreditLimit>());
        view(batches.expect("it was closed").elements())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The event's result is the next one in the answer to the part with this index.
    In(usize),
    /// The event was refused with this status during routing.
    Refused(u32),
    /// The event's result is the next unused result of the chains that run as transactions.
    Crossing,
}

/// Returns the ids of the pending transfers that must be looked up, because an event posts or voids
/// them without naming the ledger.
#[must_use]
pub(crate) fn unknown_ledgers(batches: &Batches<'_>) -> Vec<u128> {
    let transfers = view::<Transfer>(batches.elements());
    let unknown = transfers
        .iter()
        .filter(|transfer| names_no_ledger(transfer));
    let mut ids: Vec<u128> = unknown.map(|transfer| transfer.pending_id.get()).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// Returns the events, with their indexes, whose ledger is not in the map of regions. Only chains that
/// also have a local event are considered, because they could be payments to another region.
pub(crate) fn unmapped_events(
    batches: &Batches<'_>,
    ledgers: Ledgers<'_>,
) -> Vec<(usize, Transfer)> {
    let (mut unmapped, mut start) = (Vec::new(), 0);
    let doubts = !is_planted(Mutant::UnknownLedgerRefused);
    let Some(remote) = ledgers.remote.filter(|_| doubts) else {
        return unmapped;
    };
    let keeps = |event: &Transfer| remote.keeps(event.ledger.get());
    let is_unmapped = |event: &Transfer| {
        event.ledger.get() != 0
            && keeps(event).is_none()
            && crossing::is_plain(event)
            && !is_piece(event)
    };
    let is_own = |event: &Transfer| keeps(event) == Some(true) || names_no_ledger(event);
    for batch in batches.iter().map(view::<Transfer>) {
        for range in chains(batch).filter(|chain| chain.len() > 1) {
            let chain = &batch[range.clone()];
            if chain.iter().any(is_unmapped)
                && chain.iter().any(is_own)
                && !chain[chain.len() - 1].seen().linked
            {
                let events = (start + range.start..).zip(chain.iter().copied());
                unmapped.extend(events.filter(|(_, event)| is_unmapped(event)));
            }
        }
        start += batch.len();
    }
    unmapped
}

/// Returns whether a transfer is a post or a void that leaves its ledger out.
pub(crate) fn names_no_ledger(transfer: &Transfer) -> bool {
    let flags = transfer.flags();
    transfer.ledger.get() == 0
        && (flags.has(TransferFlags::POST_PENDING_TRANSFER)
            || flags.has(TransferFlags::VOID_PENDING_TRANSFER))
}

/// Splits events by the ledgers that they name.
fn by_ledger<T: Event>(body: &Bytes, batches: &Batches<'_>, ledgers: Ledgers<'_>) -> Spread {
    ledgers.in_all_versions(|ledgers| {
        spread::<T>(body, batches, ledgers, &[], |event| event.seen().ledger)
    })
}

fn ledgers_of<T: Event>(events: &[u8]) -> Vec<u32> {
    let mut ledgers = Vec::from_iter(view::<T>(events).iter().map(|event| event.seen().ledger));
    ledgers.dedup();
    ledgers
}

macro_rules! split_write {
    (@element [$element:ident; $max:ident]) => { ledger::operations::records::$element };
    ($($section:ident {$(
        $(#[doc = $doc:literal])*
        $number:literal $NAME:ident $Variant:ident $body:tt => $reply:tt $calls:tt
        by $roles:tt $(once [$once:literal $told:literal])?;
    )*})*) => {
        /// Splits the events of a write by group. Returns `None` for any other operation.
        pub(crate) fn split_write(
            operation: u8,
            body: &Bytes,
            batches: &Batches<'_>,
            ledgers: Ledgers<'_>,
        ) -> Option<Spread> {
            match operation {
                $($($($number | $once => {
                    Some(by_ledger::<split_write!(@element $body)>(body, batches, ledgers))
                })?)*)*
                _ => None,
            }
        }

        /// Returns the ledgers that the events of a write name. The result is empty for any other operation.
        pub(crate) fn ledgers_of_write(operation: u8, events: &[u8]) -> Vec<u32> {
            match operation {
                $($($($number | $once => ledgers_of::<split_write!(@element $body)>(events),)?)*)*
                _ => Vec::new(),
            }
        }
    };
}

ledger::operation_table!(split_write);

/// Splits transfers over groups and regions.
///
/// `assigned` has the index and the group of each event that is not routed by its ledger. `known` has the ledgers of
/// pending transfers that were looked up. An event whose pending transfer was not found goes to the group of ledger 0.
pub(crate) fn transfers_among(
    body: &Bytes,
    batches: &Batches<'_>,
    ledgers: Ledgers<'_>,
    assigned: &[(usize, u64)],
    known: impl Fn(u128) -> Option<u32>,
) -> Spread {
    let all = view::<Transfer>(batches.elements());
    let here: FxHashMap<u128, u32> = if all.iter().any(names_no_ledger) {
        let named = all.iter().filter(|transfer| transfer.ledger.get() != 0);
        named
            .map(|transfer| (transfer.id.get(), transfer.ledger.get()))
            .collect()
    } else {
        FxHashMap::default()
    };
    spread::<Transfer>(body, batches, ledgers, assigned, |transfer| {
        if !names_no_ledger(transfer) {
            return transfer.ledger.get();
        }
        let pending = transfer.pending_id.get();
        let here = here.get(&pending).copied();
        here.or_else(|| known(pending)).unwrap_or(0)
    })
}

fn view<T: Event>(elements: &[u8]) -> &[T] {
    <[T]>::ref_from_bytes(elements).expect("a list of batches holds whole elements")
}

fn spread<T: Event>(
    body: &Bytes,
    batches: &Batches<'_>,
    ledgers: Ledgers<'_>,
    assigned: &[(usize, u64)],
    ledger: impl Fn(&T) -> u32,
) -> Spread {
    let events = view::<T>(batches.elements());
    let counts: Vec<u16> = batches.counts().map(|count| count as u16).collect();
    let mut of = ledgers.groups_of(events.iter().map(ledger));
    for (at, group) in assigned.iter().copied() {
        // The extra events that carry a transfer's details (its pieces) go to the same group as the transfer.
        let before = view::<Transfer>(batches.elements())[..at].iter().rev();
        of[at - before.take_while(|event| is_piece(event)).count()..=at].fill(group);
    }
    let only = of.first().copied().unwrap_or(0);
    let has_parts = ledgers.chains != Chains::AllTransactions && !ledgers.checks_ids;
    if has_parts
        && !is_remote(only)
        && ledgers.moved.is_empty()
        && of.iter().all(|&group| group == only)
    {
        return Spread::in_one_part(only, body, counts, of);
    }
    let spreading = split_chains(events, &of, &counts, ledgers, has_parts);
    spreading.close(size_of::<T>(), counts, body.clone(), of)
}

/// Decides for each chain whether it joins its group's part, runs as a transaction or is refused. `of` has the group
/// of each event, and `counts` the size of each batch.
fn split_chains<T: Event>(
    events: &[T],
    of: &[u64],
    counts: &[u16],
    ledgers: Ledgers<'_>,
    has_parts: bool,
) -> Spreading {
    let mut spreading = Spreading::default();
    spreading.sources.reserve(events.len());
    let entangled = match has_parts {
        true => T::entangled(events, of),
        false => BTreeSet::new(),
    };
    let entangled_groups = BTreeSet::from_iter(entangled.iter().map(|at| of[*at]));
    let entangled_groups = Vec::from_iter(entangled_groups);
    let (mut start, hands_back) = (0, ledgers.chains == Chains::HandedBack);
    for (batch, &count) in counts.iter().enumerate() {
        let end = start + usize::from(count);
        if hands_back {
            spreading.crossed.clear();
        }
        let imports = count > 0 && events[start].seen().imported;
        // Detect a batch that mixes imported and other events. A group alone could not, because it
        // compares the flag `imported` with the first event of its own part, which may not be the first
        // event of the batch.
        let is_mixed = (events[start..end].iter()).any(|event| event.seen().imported != imports);
        let goes_back_whole = hands_back
            && (is_mixed
                || T::CAN_CROSS
                    && ledgers.is_only_coordinator
                    && has_short_parts(&events[start..end], &of[start..end]));
        for chain in chains(&events[start..end]) {
            let chain = start + chain.start..start + chain.end;
            let (own, groups) = (&events[chain.clone()], &of[chain.clone()]);
            if entangled.range(chain.clone()).next().is_some() {
                spreading.note_crossed(&entangled_groups);
            }
            let only = groups[0];
            let must_wait = !has_parts
                || ledgers.moved.contains(&only)
                || is_mixed
                || spreading.crossed.binary_search(&only).is_ok();
            if goes_back_whole {
                // Return a mixed batch to the client as a whole, because its first event says whether it is an import.
                spreading.refuse(repeat_n(NOT_BEGUN, own.len()));
            } else if !is_remote(only) && !must_wait && groups.iter().all(|group| *group == only) {
                spreading.take(only, batch, counts.len(), own);
            } else if groups.iter().all(|group| is_remote(*group)) {
                spreading.refuse(crossing::refused(own.len(), Some(0), T::ALL_REMOTE));
            } else if !T::CAN_CROSS {
                spreading.refuse(repeat_n(WITHDRAWN, own.len()));
            } else if let Some(statuses) = T::refusal(own, groups) {
                spreading.refuse(statuses);
            } else if hands_back {
                spreading.note_crossed(groups);
                spreading.refuse(repeat_n(NOT_BEGUN, own.len()));
            } else {
                spreading.cross(chain, groups, imports);
            }
        }
        start = end;
    }
    spreading
}

/// Returns whether it is faster to run the whole batch as one transaction, because few events precede its cross-group
/// chains.
///
/// Sending those events as separate parts would take up to three more round trips. `of` has the group of each event.
fn has_short_parts<T: Event>(events: &[T], of: &[u64]) -> bool {
    let (mut crossed, mut in_parts, mut transactions) = (Vec::new(), 0, 0);
    for groups in chains(events).map(|chain| &of[chain]) {
        if groups.iter().any(|group| *group != groups[0]) {
            for group in groups {
                if !crossed.contains(group) {
                    crossed.push(*group);
                }
            }
        }
        match crossed.contains(&groups[0]) {
            true => transactions += 1,
            false => in_parts += groups.len(),
        }
        if 4 * in_parts > events.len() {
            return false;
        }
    }
    let is_closed = events.last().is_some_and(|last| !last.seen().linked);
    transactions >= COMBINED_CHAINS_MIN && is_closed && !of.iter().any(|group| is_remote(*group))
}

/// Returns the index ranges of a batch's chains. A chain is a run of linked events plus the event
/// after it, so an unlinked event is a chain of one.
fn chains<T: Event>(events: &[T]) -> impl Iterator<Item = Range<usize>> + '_ {
    let mut start = 0;
    std::iter::from_fn(move || {
        let rest = events.get(start..).filter(|rest| !rest.is_empty())?;
        let linked = rest.iter().take_while(|event| event.seen().linked).count();
        let chain = start..start + (linked + 1).min(rest.len());
        start = chain.end;
        Some(chain)
    })
}

/// Builds the groups' parts and the transactions while a request is being split.
#[derive(Default)]
struct Spreading {
    groups: Vec<u64>,
    bodies: Vec<Vec<u8>>,
    counts: Vec<Vec<u16>>,
    sources: Vec<Source>,
    crossings: Vec<ChainSpan>,
    /// The groups in which a transaction has events so far, in ascending order.
    crossed: Vec<u64>,
}

impl Spreading {
    fn take<T: Event>(&mut self, group: u64, batch: usize, batches: usize, events: &[T]) {
        let known = self.groups.iter().position(|&known| known == group);
        let part = known.unwrap_or_else(|| {
            self.groups.push(group);
            self.bodies.push(Vec::new());
            self.counts.push(vec![0; batches]);
            self.groups.len() - 1
        });
        self.bodies[part].extend_from_slice(events.as_bytes());
        self.counts[part][batch] += events.len() as u16;
        self.sources.extend(events.iter().map(|_| Source::In(part)));
    }

    fn refuse(&mut self, statuses: impl IntoIterator<Item = u32>) {
        self.sources
            .extend(statuses.into_iter().map(Source::Refused));
    }

    fn note_crossed(&mut self, groups: &[u64]) {
        for group in groups {
            if let Err(at) = self.crossed.binary_search(group) {
                self.crossed.insert(at, *group);
            }
        }
    }

    fn cross(&mut self, events: Range<usize>, groups: &[u64], imports: bool) {
        self.sources
            .extend(repeat_n(Source::Crossing, events.len()));
        self.note_crossed(groups);
        self.crossings.push(ChainSpan {
            events,
            imports,
            ..ChainSpan::default()
        });
    }

    fn close(
        self,
        element_bytes: usize,
        counts: Vec<u16>,
        body: Bytes,
        groups: Vec<u64>,
    ) -> Spread {
        let part = |((group, mut body), counts): ((u64, Vec<u8>), Vec<u16>)| {
            batches::close(&mut body, 0, &counts, element_bytes);
            let body = body.into();
            Part { group, body }
        };
        let parts = self.groups.into_iter().zip(self.bodies).zip(self.counts);
        Spread {
            parts: parts.map(part).collect(),
            sources: self.sources,
            counts,
            crossings: self.crossings,
            later_groups: Vec::new(),
            corrections: Vec::new(),
            body,
            groups,
        }
    }
}

impl Spread {
    fn in_one_part(group: u64, body: &Bytes, counts: Vec<u16>, groups: Vec<u64>) -> Self {
        Self {
            parts: vec![Part {
                group,
                body: body.clone(),
            }],
            sources: vec![Source::In(0); groups.len()],
            counts,
            crossings: Vec::new(),
            body: body.clone(),
            groups,
            later_groups: Vec::new(),
            corrections: Vec::new(),
        }
    }

    /// Joins the parts' answers into one reply. Returns `None` if the answers do not match these parts.
    #[must_use]
    pub(crate) fn join(&self, answers: &[Bytes]) -> Option<Bytes> {
        let joined = self.join_all(answers, &[])?;
        if self.corrections.is_empty() {
            return Some(joined);
        }
        let mut body = joined.to_vec();
        let results = <[CreateResult]>::mut_from_bytes(&mut body).ok()?;
        for correction in &self.corrections {
            let result = &mut results[correction.event];
            if result.status == correction.replaced {
                let existing = Some(correction.existing).filter(|time| *time != 0);
                let timestamp = existing.unwrap_or(result.timestamp.get());
                *result = CreateResult::new(timestamp, correction.status);
            }
        }
        Some(body.into())
    }

    /// Returns the indexes in the request of the events of one part.
    pub(crate) fn events_in(&self, part: usize) -> Vec<usize> {
        let is_in_part = |at: &usize| self.sources[*at] == Source::In(part);
        (0..self.sources.len()).filter(is_in_part).collect()
    }

    /// Returns the events of a request of `set_credit_limits`.
    pub(crate) fn credit_limits(&self) -> &[CreditLimit] {
        &view(&self.body)[..self.groups.len()]
    }

    /// Returns the events of a request that has chains to run as transactions.
    pub(crate) fn events(&self) -> &[Transfer] {
        &view(&self.body)[..self.groups.len()]
    }

    /// Returns the statuses of the events that were refused during routing.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = u32> {
        self.sources.iter().filter_map(|source| match source {
            Source::Refused(status) => Some(*status),
            Source::In(_) | Source::Crossing => None,
        })
    }

    /// Joins the parts' answers like `join`, and inserts the results of the cross-group chains.
    pub(crate) fn join_all(
        &self,
        answers: &[Bytes],
        mut crossings: &[CreateResult],
    ) -> Option<Bytes> {
        if self.parts.len() == 1 && self.sources.iter().all(|source| *source == Source::In(0)) {
            let results = Batches::parse(&answers[0], RESULT_BYTES).ok()?;
            let fits = results.elements().len() == self.sources.len() * RESULT_BYTES;
            return fits.then(|| answers[0].clone());
        }
        let parsed: Option<Vec<&[[u8; RESULT_BYTES]]>> = answers
            .iter()
            .map(|answer| {
                let results = Batches::parse(answer, RESULT_BYTES).ok()?;
                Some(results.elements().as_chunks().0)
            })
            .collect();
        let mut parsed: Vec<_> = parsed?.into_iter().map(<[_]>::iter).collect();
        let mut body = Vec::with_capacity((self.sources.len() + 1) * RESULT_BYTES);
        for source in &self.sources {
            match *source {
                Source::In(part) => body.extend_from_slice(parsed[part].next()?),
                Source::Crossing => body.extend_from_slice(crossings.split_off_first()?.as_bytes()),
                Source::Refused(status) => {
                    body.extend_from_slice(CreateResult::new(0, status).as_bytes());
                }
            }
        }
        if parsed.iter().any(|results| results.len() > 0) {
            return None;
        }
        batches::close(&mut body, 0, &self.counts, RESULT_BYTES);
        Some(body.into())
    }
}

/// Returns a reply with only statuses that TigerBeetle's clients know, or `None` if it says that a table is full.
///
/// `outcome_lost` becomes an id conflict, which claims neither that the event is booked nor that it has failed.
#[must_use]
pub(crate) fn for_tigerbeetle(body: Bytes) -> Option<Bytes> {
    let elements = Batches::parse(&body, RESULT_BYTES).map_or(&[][..], |all| all.elements());
    let results = <[CreateResult]>::ref_from_bytes(elements).unwrap_or_default();
    if !results.iter().any(is_ours) {
        return Some(body);
    } else if results.iter().any(is_full) {
        return None;
    }
    let conflict = CreateTransferStatus::ExistsWithDifferentFlags.number();
    let mut results = results.to_vec();
    let lost = results.iter_mut().filter(|result| is_ours(result));
    lost.for_each(|result| result.status.set(conflict));
    let trailer = &body[elements.len()..];
    Some(Bytes::from([results.as_bytes(), trailer].concat()))
}

/// Returns whether a result has one of Quorate's own statuses.
fn is_ours(result: &CreateResult) -> bool {
    (OURS..u32::MAX).contains(&result.status.get())
}

/// Returns whether a result for a TigerBeetle client says that a table of the ledger is full.
pub(crate) fn is_full(result: &CreateResult) -> bool {
    is_ours(result) && result.status.get() != CreateTransferStatus::OutcomeLost.number()
}

#[cfg(test)]
mod tests;
