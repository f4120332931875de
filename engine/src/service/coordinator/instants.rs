//! Makes a read of several groups show one instant, so that it has each chain whole or not at all.
//!
//! A group lets a read wait for the open intents that it concerns, which suffices if one group has all that is asked
//! for. Otherwise the groups' answers are of different instants, and the reply takes further rounds:
//!
//! | the reply has | then |
//! |---|---|
//! | accounts of several groups | Their balances are read again at a consistent cut. |
//! | only some of the ids of a lookup | The lookup is repeated until it finds no more. Ids never vanish, so its reply was true between its last two rounds. |
//! | the newest transfers of all ledgers | The query is limited to a cut from the start. |

use bytes::Bytes;
use ledger::account::Account;
use ledger::cut::{GroupCut, Span};
use ledger::directory::Directory;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{
    FIND_TRANSFERS, GET_CUT, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS, QUERY_ACCOUNTS, QUERY_TRANSFERS,
};
use ledger::limits::TIMESTAMP_MAX;
use net::tigerbeetle::batches::Batches;
use transaction::cut::CutSearch;
use transaction::mutants::{Mutant, is_planted};
use zerocopy::FromBytes;

use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::plan::{self, Phase, PlannedRequest, ReadPlan};
use crate::service::coordinator::routing::Routing;

/// The rounds of a read that concern a cut.
#[derive(Debug)]
pub(super) enum Cutting {
    /// The cut is being searched, for the accounts in this reply or else for a query that has not begun.
    Search(CutSearch, Option<Bytes>),
    /// The accounts in this reply are being read at the cut, from these groups.
    Accounts(Bytes, Vec<u64>),
}

impl Cutting {
    pub(super) fn pause_ns(&self) -> u64 {
        match self {
            Self::Search(search, _) => search.pause_ns(),
            Self::Accounts(..) => 0,
        }
    }
}

fn search(search: CutSearch, reply: Option<Bytes>, groups: u64) -> (Phase, Vec<PlannedRequest>) {
    let planned = plan::of_all(groups, GET_CUT, &search.request().into());
    (Phase::Cut(Cutting::Search(search, reply)), planned)
}

/// Returns whether a filter asks for the newest transfers of all ledgers, and could have two of one chain.
fn is_newest(filter: &[u8]) -> bool {
    QueryFilter::ref_from_prefix(filter).is_ok_and(|(filter, _)| {
        let (first, last) = (filter.timestamp_min.get(), filter.timestamp_max.get());
        let is_unbounded = [0, TIMESTAMP_MAX].contains(&last) && first <= TIMESTAMP_MAX;
        filter.flags == QueryFilter::REVERSED
            && filter.ledger == 0
            && filter.limit > 1
            && is_unbounded
    })
}

/// Returns the first round of the search for a cut, if a query with these filters needs one before it begins.
pub(super) fn begin(
    operation: u8,
    filters: &Batches<'_>,
    groups: u64,
) -> Option<(Phase, Vec<PlannedRequest>)> {
    let is_query = [QUERY_TRANSFERS, FIND_TRANSFERS].contains(&operation);
    (groups > 1 && is_query && filters.iter().any(is_newest))
        .then(|| search(CutSearch::default(), None, groups))
}

/// Returns the sub-requests that together answer a filter at a cut, if the filter needs one.
pub(super) fn at_cut(
    operation: u8,
    filter: &[u8],
    cut: &[GroupCut],
) -> Option<Vec<PlannedRequest>> {
    (!cut.is_empty() && is_newest(filter)).then_some(())?;
    let mut planned = Vec::new();
    for (group, own) in (0..).zip(cut) {
        let later = |span: &Span| (span.first.get().max(own.time + 1), span.last.get());
        for (first, last) in own.late.iter().map(later).chain([(1, own.time)]) {
            let mut body = filter.to_vec();
            let (query, _) = QueryFilter::mut_from_prefix(&mut body).ok()?;
            query.timestamp_min = query.timestamp_min.max(first.into());
            query.timestamp_max = last.into();
            if query.timestamp_min <= last {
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

/// Replaces the accounts in a reply by those that their groups have answered. Returns `None` if one is missing.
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
        if has_accounts && spans_groups(&reply, directory) {
            let (phase, planned) = search(CutSearch::default(), Some(reply), directory.groups());
            return RequestStep::Enter(phase, planned);
        }
        self.confirm(reply, routing)
    }

    /// Replies, unless this is a lookup that has found only some ids of a batch and must be repeated.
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

    /// Returns the step after a round that concerns a cut.
    pub(super) fn was_cut(&mut self, answers: &[Bytes], routing: &Routing) -> RequestStep {
        let Phase::Cut(cutting) = std::mem::replace(&mut self.phase, Phase::Session) else {
            unreachable!("only this phase cuts");
        };
        let directory = self.directory(routing);
        let (mut cut_search, reply) = match cutting {
            Cutting::Search(cut_search, reply) => (cut_search, reply),
            Cutting::Accounts(reply, groups) => {
                return match replaced(&reply, &groups, answers, directory) {
                    Some(reply) => self.confirm(reply, routing),
                    // The client has lost the right to read one of the accounts.
                    None => self.split(routing),
                };
            }
        };
        // The search fails during an upgrade, while a group's leader does not know the operation yet.
        let (phase, planned) = match (cut_search.answered(answers), reply) {
            (Ok(None), reply) => search(cut_search, reply, directory.groups()),
            (Ok(Some(cut)), Some(reply)) => return accounts_at(reply, &cut, directory),
            (Err(_), Some(reply)) => return self.confirm(reply, routing),
            (cut, None) => {
                let cut = cut.ok().flatten().unwrap_or_default();
                let operation = self.request.operation;
                plan::filters(operation, self.shape(), &self.body, directory, &cut)
            }
        };
        RequestStep::Enter(phase, planned)
    }
}
