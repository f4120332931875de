//! Makes a read of several groups show a single instant, so that the reply never contains part of a chain.
//!
//! A group makes a read wait for the prepared transactions that affect it, which suffices if the read concerns only
//! that group. Otherwise the groups answer at different instants, and the reply takes further rounds. A *cut* is a
//! consistent snapshot of all groups. A *late part* is a group's part of a transaction that has timestamps after the
//! cut's time, but belongs to the cut because another group had committed the transaction by then.
//!
//! | the reply has | then |
//! |---|---|
//! | accounts or present balances of several groups | Their balances are read again at a consistent cut. |
//! | only some of the ids of a lookup | The lookup is repeated until it finds no more. Ids never vanish, so its reply was true between its last two rounds. |
//! | the newest transfers of all ledgers | The query is limited to a cut from the start. |
//! | the oldest transfers of all ledgers | The query is limited to the cut at the closed time. A reader continues after the last row, so the reply must not have a late part. The query is repeated until it has none, which is so at the latest when the page is full. |

use std::collections::BTreeSet;

use bytes::Bytes;
use ledger::account::Account;
use ledger::change::ChangeEventsFilter;
use ledger::cut::{GroupCut, Span};
use ledger::directory::Directory;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{
    FIND_TRANSFERS, GET_BALANCES_AT, GET_CHANGE_EVENTS, GET_CUT, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS,
    QUERY_ACCOUNTS, QUERY_TRANSFERS,
};
use ledger::limits::TIMESTAMP_MAX;
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::Shape;
use transaction::cut::CutSearch;
use transaction::mutants::{Mutant, is_planted};
use zerocopy::FromBytes;
use zerocopy::little_endian::U64;

use crate::service::coordinator::balances::PresentBalances;
use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::plan::{self, Phase, PlannedRequest, ReadPlan};
use crate::service::coordinator::routing::Routing;

/// The rounds in which a read finds a consistent snapshot of all groups, and reads from it.
#[derive(Debug)]
pub(super) enum Cutting {
    Search(CutSearch, Purpose),
    /// The accounts in this reply are being read at the cut, from these groups.
    Accounts(Bytes, Vec<u64>),
    /// These balances are being read at this cut.
    Balances(PresentBalances, Vec<GroupCut>),
}

/// The kind of read for which the coordinator is looking for a consistent snapshot.
#[derive(Debug)]
pub(super) enum Purpose {
    /// The accounts in this reply are read again.
    Accounts(Bytes),
    Balances(PresentBalances),
    /// A query that has not begun. A time other than 0 is the end of the query's range, and no group can add an earlier
    /// row any more.
    Query(u64),
}

/// The instant that a query shows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueryInstant<'a> {
    /// The time before which no group can add a row any more, or 0.
    pub(super) closed: u64,
    /// The rows of each group that belong to the cut. The list is empty unless a filter needs a cut.
    pub(super) cut: &'a [GroupCut],
}

impl Cutting {
    pub(super) fn pause_ns(&self) -> u64 {
        match self {
            Self::Search(search, _) => search.pause_ns(),
            Self::Accounts(..) | Self::Balances(..) => 0,
        }
    }
}

fn search(search: CutSearch, purpose: Purpose, groups: u64) -> (Phase, Vec<PlannedRequest>) {
    let planned = search.asks(groups).into_iter().map(|ask| PlannedRequest {
        group: ask.group,
        operation: ask.operation,
        body: ask.body.into(),
    });
    let planned = planned.collect();
    (Phase::Cut(Cutting::Search(search, purpose)), planned)
}

/// Returns the first and the last timestamp of a filter for transfers or changes.
fn range_of(operation: u8, filter: &mut [u8]) -> Option<[&mut U64; 2]> {
    match operation {
        GET_CHANGE_EVENTS => {
            let filter = ChangeEventsFilter::mut_from_bytes(filter).ok()?;
            Some([&mut filter.timestamp_min, &mut filter.timestamp_max])
        }
        QUERY_TRANSFERS | FIND_TRANSFERS => {
            let (filter, _) = QueryFilter::mut_from_prefix(filter).ok()?;
            Some([&mut filter.timestamp_min, &mut filter.timestamp_max])
        }
        _ => None,
    }
}

/// Returns whether a filter needs a consistent snapshot.
///
/// That is so if the filter asks for the transfers of all ledgers up to the present, and could match two transfers of
/// one chain. If the groups have closed a time for this query, that time counts as the present.
fn needs_cut(operation: u8, filter: &[u8], closed: u64) -> bool {
    let mut copy = filter.to_vec();
    let Some([first, last]) = range_of(operation, &mut copy) else {
        return false;
    };
    let selection = ledger::operations::selection(operation, filter);
    let reaches_present = match closed {
        0 => selection.reversed && [0, TIMESTAMP_MAX].contains(&last.get()),
        _ => !selection.reversed && *last == closed,
    };
    reaches_present && first.get() <= TIMESTAMP_MAX && selection.ledger == 0 && selection.limit > 1
}

/// Returns the first round of the search for a cut, or `None` if this query needs no cut.
///
/// `closed` is the time that the groups have closed (made final) for this query, at which its filters end, or 0.
pub(super) fn begin(
    operation: u8,
    shape: Shape,
    body: &[u8],
    closed: u64,
    groups: u64,
) -> Option<(Phase, Vec<PlannedRequest>)> {
    let mut filters = plan::elements_of(shape, body, shape.event_bytes).chunks(shape.event_bytes);
    (groups > 1 && filters.any(|filter| needs_cut(operation, filter, closed))).then_some(())?;
    let cut_search = match closed {
        0 => CutSearch::closing(Vec::from_iter(0..groups)),
        _ => CutSearch::at(closed),
    };
    Some(search(cut_search, Purpose::Query(closed), groups))
}

/// Returns the sub-requests that together answer a filter at a cut, if the filter needs one.
pub(super) fn at_cut(
    operation: u8,
    filter: &[u8],
    instant: QueryInstant<'_>,
) -> Option<Vec<PlannedRequest>> {
    (!instant.cut.is_empty() && needs_cut(operation, filter, instant.closed)).then_some(())?;
    let mut planned = Vec::new();
    for (group, own) in (0..).zip(instant.cut) {
        let later = |span: &Span| (span.first.get().max(own.time + 1), span.last.get());
        for (first, last) in own.late.iter().map(later).chain([(1, own.time)]) {
            let mut body = filter.to_vec();
            let [min, max] = range_of(operation, &mut body)?;
            (*min, *max) = (min.get().max(first).into(), last.into());
            if *min <= last {
                planned.push(PlannedRequest {
                    group,
                    operation,
                    body: body.into(),
                });
            }
        }
    }
    Some(planned)
}

fn batches_of(reply: &[u8]) -> Batches<'_> {
    Batches::parse(reply, size_of::<Account>()).expect("the coordinator has joined it")
}

fn accounts_in(rows: &[u8]) -> &[Account] {
    <[Account]>::ref_from_bytes(rows).expect("a batch has whole rows")
}

/// Returns whether a batch of a reply has the accounts of more than one group.
fn spans_groups(reply: &[u8], directory: &Directory) -> bool {
    batches_of(reply).iter().map(accounts_in).any(|accounts| {
        let mut ledgers = accounts.chunk_by(|one, next| one.ledger == next.ledger);
        let group_of = |run: &[Account]| directory.group_of(run[0].ledger.get());
        let first = ledgers.next().map(group_of);
        ledgers.any(|run| Some(group_of(run)) != first)
    })
}

/// Returns the groups that have the accounts of a reply.
fn groups_of(reply: &[u8], directory: &Directory) -> Vec<u64> {
    let accounts = accounts_in(batches_of(reply).elements());
    let ledgers = accounts.chunk_by(|one, next| one.ledger == next.ledger);
    let groups = ledgers.map(|run| directory.group_of(run[0].ledger.get()));
    Vec::from_iter(BTreeSet::from_iter(groups))
}

/// Returns the round that reads the accounts of a reply at a cut.
fn accounts_at(reply: Bytes, cut: &[GroupCut], directory: &Directory) -> RequestStep {
    let mut ids = vec![Vec::new(); cut.len()];
    for account in accounts_in(batches_of(&reply).elements()) {
        ids[directory.group_of(account.ledger.get()) as usize].push(account.id.get());
    }
    let wanted = (0..).zip(&ids).filter(|(_, ids)| !ids.is_empty());
    let planned = Vec::from_iter(wanted.map(|(group, ids)| PlannedRequest {
        group,
        operation: GET_CUT,
        body: cut[group as usize].accounts(ids).into(),
    }));
    let groups = planned.iter().map(|one| one.group).collect();
    RequestStep::Enter(Phase::Cut(Cutting::Accounts(reply, groups)), planned)
}

/// Replaces each account in a reply by the version in its group's answer. Returns `None` if an account is missing from
/// the answers.
fn replaced(
    reply: &[u8],
    groups: &[u64],
    answers: &[Bytes],
    directory: &Directory,
) -> Option<Bytes> {
    let mut rest = Vec::from_iter(answers.iter().map(|answer| &answer[..]));
    let (rows, mut body) = (
        batches_of(reply).elements(),
        Vec::with_capacity(reply.len()),
    );
    for account in accounts_in(rows) {
        let group = directory.group_of(account.ledger.get());
        let own = &mut rest[groups.binary_search(&group).ok()?];
        let row = own.split_off(..size_of::<Account>())?;
        (accounts_in(row)[0].id == account.id).then_some(())?;
        body.extend_from_slice(row);
    }
    body.extend_from_slice(&reply[rows.len()..]);
    Some(body.into())
}

impl ClientRequest {
    /// Returns the step after the groups have answered a read.
    pub(super) fn was_read(&mut self, answers: &[Bytes], routing: &Routing) -> RequestStep {
        let Phase::Read(reading) = std::mem::replace(&mut self.phase, Phase::Session) else {
            unreachable!("only this phase reads");
        };
        let (joined, directory) = (
            reading.join(&self.body, answers, self.wants_duplicates()),
            self.directory(routing),
        );
        if (joined.as_ref()).is_some_and(|reply| reading.has_late_part(reply)) {
            return self.split(routing);
        }
        let is_of_several = directory.groups() > 1 && self.only_ledger().is_none();
        let reply = match joined {
            Some(reply) if is_of_several => reply,
            joined => return RequestStep::reply(joined),
        };
        let has_same_rows = |earlier: &Bytes| {
            batches_of(earlier).elements().len() == batches_of(&reply).elements().len()
        };
        if let Some(earlier) = reading.earlier.filter(has_same_rows) {
            return RequestStep::Reply(earlier);
        }
        let has_accounts = [LOOKUP_ACCOUNTS, QUERY_ACCOUNTS].contains(&self.request.operation);
        if has_accounts && spans_groups(&reply, directory) && !is_planted(Mutant::CutSkipped) {
            let cut_search = CutSearch::closing(groups_of(&reply, directory));
            let (phase, planned) = search(cut_search, Purpose::Accounts(reply), directory.groups());
            return RequestStep::Enter(phase, planned);
        }
        if self.request.operation == GET_BALANCES_AT
            && let Some(balances) = PresentBalances::of(&reply, answers)
        {
            let (cut_search, groups) = (CutSearch::closing(balances.groups()), directory.groups());
            let (phase, planned) = search(cut_search, Purpose::Balances(balances), groups);
            return RequestStep::Enter(phase, planned);
        }
        self.confirm(reply, routing)
    }

    /// Replies to the client. A lookup that has found only some ids of a batch may be repeated instead.
    fn confirm(&mut self, reply: Bytes, routing: &Routing) -> RequestStep {
        let is_lookup = [LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS].contains(&self.request.operation);
        let is_partial = |asked: Batches<'_>| {
            let mut counts = asked.counts().zip(batches_of(&reply).counts());
            counts.any(|(asked, found)| found > 0 && found != asked && asked > 1)
        };
        let asked = Batches::parse(&self.body, size_of::<u128>());
        if !(is_lookup && asked.is_ok_and(is_partial)) || is_planted(Mutant::LookupUnconfirmed) {
            return RequestStep::Reply(reply);
        }
        let mut step = self.split(routing);
        if let RequestStep::Enter(Phase::Read(ReadPlan { earlier, .. }), _) = &mut step {
            *earlier = Some(reply);
        }
        step
    }

    /// Returns the next step after a round that searched for a cut or read from it.
    pub(super) fn was_cut(&mut self, answers: &[Bytes], routing: &Routing) -> RequestStep {
        let Phase::Cut(cutting) = std::mem::replace(&mut self.phase, Phase::Session) else {
            unreachable!("only this phase cuts");
        };
        let directory = self.directory(routing);
        let (mut cut_search, purpose) = match cutting {
            Cutting::Search(cut_search, purpose) => (cut_search, purpose),
            Cutting::Balances(balances, cut) => {
                return RequestStep::Reply(balances.at_cut(&cut, answers));
            }
            Cutting::Accounts(reply, groups) => {
                return match replaced(&reply, &groups, answers, directory) {
                    Some(reply) => self.confirm(reply, routing),
                    // The client has lost the right to read one of the accounts.
                    None => self.split(routing),
                };
            }
        };
        if self.may_be_stale && routing.own.is_some() || routing.reads_at_followers {
            cut_search.stop_closing();
        }
        // The search fails during an upgrade, while a group's leader does not know the operation yet.
        let (phase, planned) = match (cut_search.answered(answers), purpose) {
            (Ok(None), purpose) => search(cut_search, purpose, directory.groups()),
            (Ok(Some(cut)), Purpose::Accounts(reply)) => {
                return accounts_at(reply, &cut, directory);
            }
            (Err(_), Purpose::Accounts(reply)) => return self.confirm(reply, routing),
            (Ok(Some(cut)), Purpose::Balances(balances)) => {
                let planned = balances.requests(&cut);
                (Phase::Cut(Cutting::Balances(balances, cut)), planned)
            }
            (Err(_), Purpose::Balances(balances)) => return RequestStep::Reply(balances.reply),
            (cut, Purpose::Query(closed)) => {
                let cut = &cut.ok().flatten().unwrap_or_default();
                self.query_at(QueryInstant { closed, cut }, directory)
            }
        };
        RequestStep::Enter(phase, planned)
    }

    /// Plans the reads of a query that shows this instant.
    pub(super) fn query_at(
        &self,
        instant: QueryInstant<'_>,
        directory: &Directory,
    ) -> (Phase, Vec<PlannedRequest>) {
        let (operation, body) = (self.request.operation, self.body_until(instant.closed));
        plan::filters(operation, self.shape(), &body, directory, instant)
    }
}
