//! Plans a request: checks its body, and decides which groups get which part.
//!
//! - An invalid body is refused without contacting any group.
//! - The plan of a write depends only on its bytes, the map of regions, and the results of its lookups.

use bytes::Bytes;
use ledger::account::Account;
use ledger::directory::Directory;
use ledger::instruction::operation as inner;
use ledger::operations::{Body, Operation};
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::message::Reason;
use net::tigerbeetle::operation::{self, BODY_BYTES_MAX, REGISTER_BYTES, REGISTERED_BYTES, Shape};
use net::tigerbeetle::{Release, older};

use crate::service::coordinator::closing::{self, Closing};
use crate::service::coordinator::crossing::Crossings;
use crate::service::coordinator::id_checks::IdCheck;
use crate::service::coordinator::instants::{self, Cutting, QueryInstant};
use crate::service::coordinator::lookups::Lookups;
use crate::service::gateway::limits::PARTS_MAX;
use crate::service::gateway::once::{self, CREATE_ACCOUNTS_ONCE, CREATE_ACCOUNTS_TOLD};
use crate::service::gateway::origins::Origin;
use crate::service::gateway::route::{self, Chains, Filter, Ledgers, Spread};
use crate::service::sessions;

/// The phase of a client request, which says what answers it is waiting for.
#[derive(Debug)]
pub(super) enum Phase {
    /// Group 0 is queried for the client's current session.
    Session,
    /// Group 0 is registering a new session.
    Register,
    /// Group 0 is queried for the directory (the assignment of ledgers to groups), after a pause of
    /// this many nanoseconds.
    Directory(u64),
    /// Reads that show in which groups the request's transfers belong.
    Lookups(Lookups),
    /// All groups are asked to promise that they will refuse their parts of the write, because a retry might divide the
    /// write differently.
    Fence,
    /// The ids of the request's events are being checked against all groups.
    Ids(Box<IdCheck>),
    /// The cluster's only group is executing the complete write.
    Whole,
    /// Each group concerned is executing its part of the write.
    Spread(Spread),
    /// The cross-group chains are being executed, after the rest of the write.
    Cross(Box<Crossings>),
    /// The gateway has asked the leader of group 0 for the read lease, so that no other gateway
    /// executes the same read.
    ReadLease,
    /// Each group is closing a timestamp (promising to assign only later ones), so that no later write
    /// can add a row to the query's result.
    Close(Closing),
    /// The groups are answering a lookup or a query.
    Read(ReadPlan),
    /// The groups are asked for a consistent cut, or for accounts at that cut.
    Cut(Cutting),
}

impl Phase {
    /// Returns true if this phase executes events, which must happen exactly once.
    pub(super) fn is_write(&self) -> bool {
        matches!(self, Self::Whole | Self::Spread(_) | Self::Cross(_))
    }

    /// Returns the name under which this phase appears among the stages of a slow request.
    pub(super) const fn stage(&self) -> &'static str {
        match self {
            Self::Session | Self::Register => "session",
            Self::Directory(_) | Self::Lookups(_) | Self::Fence | Self::Ids(_) => "lookups",
            Self::Whole | Self::Spread(_) | Self::Read(_) => "groups",
            Self::Cross(_) => "transactions",
            Self::ReadLease | Self::Close(_) | Self::Cut(_) => "preparation",
        }
    }

    /// Returns the delay in nanoseconds before this phase's sub-requests are sent, as a backoff
    /// after a group was busy.
    pub(super) fn pause_ns(&self) -> u64 {
        match self {
            Self::Cross(crossings) => crossings.pause_ns(),
            Self::Close(closing) => closing.pause_ns,
            Self::Cut(cutting) => cutting.pause_ns(),
            Self::Directory(pause_ns) => *pause_ns,
            Self::Ids(check) => check.pause_ns(),
            _ => 0,
        }
    }

    /// Returns true if this phase's sub-requests refresh the client's session in their groups.
    pub(super) fn shows_session(&self) -> bool {
        matches!(self, Self::Whole | Self::Spread(_))
    }

    /// Returns true if this phase's reads depend on the directory, so that they must carry the directory version that
    /// they expect.
    pub(super) fn names_version(&self) -> bool {
        matches!(
            self,
            Self::Lookups(_) | Self::Cross(_) | Self::Read(_) | Self::Cut(_)
        ) || matches!(self, Self::Ids(check) if !check.is_in_session())
    }

    /// Returns true if this phase's answers end with a session trailer, which says whether the
    /// session was valid.
    pub(super) fn judges(&self) -> bool {
        matches!(self, Self::Register | Self::Whole | Self::Spread(_))
            || matches!(self, Self::Ids(check) if check.is_in_session())
    }
}

/// A sub-request that has been planned but not sent yet.
#[derive(Debug)]
pub(super) struct PlannedRequest {
    pub(super) group: u64,
    pub(super) operation: u8,
    pub(super) body: Bytes,
}

/// The information needed to merge the groups' answers to a read.
#[derive(Debug)]
pub(super) struct ReadPlan {
    operation: u8,
    shape: Shape,
    /// For each batch of the request, its filter and the number of answers that belong to it.
    filters: Vec<(Filter, usize)>,
    /// The reply from the previous round of this lookup. It is final if this round finds nothing more.
    pub(super) earlier: Option<Bytes>,
    /// The time of the query's consistent cut, if the query also reads later rows that belong to that cut. Otherwise 0.
    cut_at: u64,
}

pub(super) fn register(origin: Origin) -> PlannedRequest {
    PlannedRequest {
        group: 0,
        operation: sessions::REGISTER,
        body: Bytes::copy_from_slice(&origin.to_le_bytes()),
    }
}

pub(super) fn session_of(client: u128) -> PlannedRequest {
    PlannedRequest {
        group: 0,
        operation: sessions::SESSION_OF,
        body: Bytes::copy_from_slice(&client.to_le_bytes()),
    }
}

/// Returns the operation and the body of an empty write, which keeps a session alive.
pub(super) fn keep_alive(group: u64, origin: Origin) -> (u8, Bytes) {
    let mut body = Vec::new();
    batches::close(&mut body, 0, &[0], size_of::<Account>());
    if group == 0 {
        return (CREATE_ACCOUNTS_ONCE, body.into());
    }
    body.extend_from_slice(&origin.to_le_bytes());
    (CREATE_ACCOUNTS_TOLD, body.into())
}

/// Returns the body of the reply to `REGISTER`.
pub(super) fn registered(release: Release) -> Bytes {
    let mut body = vec![0; REGISTERED_BYTES];
    body[..4].copy_from_slice(&(older::body_bytes_max(release) as u32).to_le_bytes());
    body.into()
}

pub(super) fn register_objection(body: &[u8]) -> Option<Reason> {
    if body.len() != REGISTER_BYTES {
        return Some(Reason::InvalidBodySize);
    }
    body.iter()
        .any(|&byte| byte != 0)
        .then_some(Reason::InvalidBody)
}

/// Validates a request's body, and returns the reason for eviction if it is invalid.
pub(super) fn objection(operation: u8, shape: Shape, body: &[u8], groups: u64) -> Option<Reason> {
    let fits = if shape.batched {
        Batches::parse(body, shape.event_bytes)
            .is_ok_and(|batches| batches_fit(operation, shape, &batches, groups))
    } else {
        body.len() == shape.event_bytes && groups <= PARTS_MAX as u64
    };
    (!fits).then_some(Reason::InvalidBody)
}

fn batches_fit(operation: u8, shape: Shape, batches: &Batches<'_>, groups: u64) -> bool {
    let mut results = 0;
    for batch in batches.iter() {
        let events = batch.len() / shape.event_bytes;
        if shape.filters {
            if events != 1 {
                return false;
            }
            results += filter(operation, batch).limit.min(shape.results_max());
        } else {
            if events > shape.events_max() {
                return false;
            }
            results += events;
        }
    }
    let trailer = batches::trailer_bytes(batches.len(), shape.result_bytes);
    let parts = (batches.len() as u64).saturating_mul(groups);
    results * shape.result_bytes + trailer <= BODY_BYTES_MAX
        && (!shape.filters || parts <= PARTS_MAX as u64)
}

/// Extracts the fields of a filter that merging needs. An invalid filter gets the limit 0, so it
/// selects nothing.
fn filter(operation: u8, body: &[u8]) -> Filter {
    let selection = ledger::operations::selection(operation, body);
    Filter {
        ledger: selection.ledger,
        limit: selection.limit as usize,
        reversed: selection.reversed,
    }
}

/// Plans the first phase of a request whose session was registered under `origin`, and returns it
/// with its sub-requests.
pub(super) fn parts(
    operation: u8,
    shape: Shape,
    body: &Bytes,
    ledgers: Ledgers<'_>,
    origin: Origin,
) -> (Phase, Vec<PlannedRequest>) {
    let groups = ledgers.directory.groups();
    let is_one_group = groups == 1
        && ledgers.remote.is_none()
        && ledgers.moved.is_empty()
        && ledgers.chains != Chains::AllTransactions;
    // Changes of credit limits are checked even in one group; see `id_checks::credit_limits`.
    let goes_unchecked = once::once(operation).is_some() && operation != inner::SET_CREDIT_LIMITS;
    let batches = || Batches::parse(body, shape.event_bytes).expect("it was not objected to");
    match operation {
        _ if is_one_group && goes_unchecked => {
            let planned = PlannedRequest {
                group: 0,
                operation: once(operation),
                body: body.clone(),
            };
            (Phase::Whole, vec![planned])
        }
        operation::CREATE_TRANSFERS => match Lookups::of(&batches(), ledgers) {
            Some((lookups, planned_requests)) => (Phase::Lookups(lookups), planned_requests),
            None => {
                let transfers = ledgers.in_all_versions(|ledgers| {
                    route::transfers_among(body, &batches(), ledgers, &[], |_| None)
                });
                spread(operation, transfers, origin)
            }
        },
        _ if !shape.filters => {
            if let Some(events) = route::split_write(operation, body, &batches(), ledgers) {
                return spread(operation, events, origin);
            }
            let ids = body.slice(..batches().elements().len());
            let planned_requests = if ids.is_empty() {
                Vec::new()
            } else {
                of_all(groups, operation, &ids)
            };
            let reading = ReadPlan {
                operation,
                shape,
                filters: Vec::new(),
                earlier: None,
                cut_at: 0,
            };
            (Phase::Read(reading), planned_requests)
        }
        _ => closing::begin(operation, body, groups)
            .or_else(|| instants::begin(operation, shape, body, 0, groups))
            .unwrap_or_else(|| {
                let instant = QueryInstant::default();
                filters(operation, shape, body, ledgers.directory, instant)
            }),
    }
}

/// Returns the elements of a valid request or reply, without the trailer that lists its batches.
pub(super) fn elements_of(shape: Shape, body: &[u8], element_bytes: usize) -> &[u8] {
    match shape.batched {
        true => (Batches::parse(body, element_bytes).expect("it is valid")).elements(),
        false => body,
    }
}

/// Plans the sub-requests of a query. A filter goes to the group of its ledger, or to all groups if
/// it names no ledger.
pub(super) fn filters(
    operation: u8,
    shape: Shape,
    body: &Bytes,
    directory: &Directory,
    instant: QueryInstant<'_>,
) -> (Phase, Vec<PlannedRequest>) {
    let elements = elements_of(shape, body, shape.event_bytes).len();
    let (mut planned_requests, mut filters) = (Vec::new(), Vec::new());
    for start in (0..elements).step_by(shape.event_bytes) {
        let body = body.slice(start..start + shape.event_bytes);
        let mut filter = filter(operation, &body);
        filter.limit = filter.limit.min(shape.results_max());
        let before = planned_requests.len();
        match filter.ledger {
            _ if filter.limit == 0 => {}
            0 => planned_requests.extend(
                instants::at_cut(operation, &body, instant)
                    .unwrap_or_else(|| of_all(directory.groups(), operation, &body)),
            ),
            ledger => planned_requests.push(PlannedRequest {
                group: directory.group_of(ledger),
                operation,
                body,
            }),
        }
        filters.push((filter, planned_requests.len() - before));
    }
    let reading = ReadPlan {
        operation,
        shape,
        filters,
        earlier: None,
        cut_at: instant.closed * u64::from(!instant.cut.is_empty()),
    };
    (Phase::Read(reading), planned_requests)
}

pub(super) fn of_all(groups: u64, operation: u8, body: &Bytes) -> Vec<PlannedRequest> {
    let planned = |group| PlannedRequest {
        group,
        operation,
        body: body.clone(),
    };
    (0..groups).map(planned).collect()
}

/// Builds the sub-requests of a write that was split over groups. Group 0 stores the session's
/// client identity, and the other groups get it appended to the body.
pub(super) fn spread(
    operation: u8,
    spread: Spread,
    origin: Origin,
) -> (Phase, Vec<PlannedRequest>) {
    let planned = |part: &route::Part| match part.group {
        0 => PlannedRequest {
            group: 0,
            operation: once(operation),
            body: part.body.clone(),
        },
        group => PlannedRequest {
            group,
            operation: with_origin(operation),
            body: [&part.body[..], &origin.to_le_bytes()].concat().into(),
        },
    };
    let planned_requests = spread.parts.iter().map(planned).collect();
    (Phase::Spread(spread), planned_requests)
}

fn once(operation: u8) -> u8 {
    once::once(operation).map_or(operation, |once| once.operation)
}

fn with_origin(operation: u8) -> u8 {
    once::once(operation).map_or(operation, |once| once.told)
}

impl ReadPlan {
    /// Drops the rows that cannot be part of the reply to a query, whatever the missing answers are.
    pub(super) fn trim(&self, mut answers: &mut [Option<Bytes>]) {
        let body = Operation::find(self.operation).map(|row| row.body);
        let Some(Body::Filter { time_at, .. }) = body else {
            return;
        };
        for (filter, count) in &self.filters {
            let own = answers.split_off_mut(..*count).unwrap_or_default();
            route::trim_filter(filter, self.shape.result_bytes, time_at, own);
        }
    }

    /// Returns whether a reply from [`Self::join`] has a row that is later than the time that the groups closed for the
    /// query.
    pub(super) fn has_late_part(&self, reply: &[u8]) -> bool {
        let row = Operation::find(self.operation).filter(|_| self.cut_at > 0);
        let Some(Body::Filter { time_at, .. }) = row.map(|row| row.body) else {
            return false;
        };
        let size = self.shape.result_bytes;
        let rows = elements_of(self.shape, reply, size).chunks_exact(size);
        let mut times = rows.filter_map(|row| row[time_at..].first_chunk::<8>());
        times.any(|time| u64::from_le_bytes(*time) > self.cut_at)
    }

    /// Merges the groups' answers into one reply body. Returns `None` if they do not match the
    /// request.
    pub(super) fn join(
        &self,
        request: &[u8],
        answers: &[Bytes],
        with_duplicates: bool,
    ) -> Option<Bytes> {
        let Self {
            operation,
            shape,
            filters,
            ..
        } = self;
        if !shape.filters {
            let batches = Batches::parse(request, shape.event_bytes).ok()?;
            let answers_it = match *operation {
                inner::GET_BALANCES_AT => route::has_moment,
                inner::LOOKUP_DETAILS => |key: &[u8], part: &[u8]| part.starts_with(key),
                _ => route::has_id,
            };
            return match with_duplicates {
                true => route::join_duplicates(&batches, *shape, answers, answers_it),
                false => route::join_lookup(&batches, *shape, answers, answers_it),
            };
        }
        let Body::Filter { time_at, .. } = Operation::find(*operation)?.body else {
            return None;
        };
        let (mut body, mut counts, mut rest) = (Vec::new(), Vec::new(), answers);
        for (filter, answers) in filters {
            let (own, others) = rest.split_at_checked(*answers)?;
            let rows = route::join_filter(filter, shape.result_bytes, time_at, own)?;
            counts.push((rows.len() / shape.result_bytes) as u16);
            body.extend_from_slice(&rows);
            rest = others;
        }
        if shape.batched {
            batches::close(&mut body, 0, &counts, shape.result_bytes);
        }
        Some(body.into())
    }
}

#[cfg(test)]
mod tests {
    use ledger::operations::OPERATIONS;

    use super::*;
    use crate::service::gateway::shapes::shape_of;

    #[test]
    fn what_the_table_calls_a_write_is_carried_out_once_and_nothing_else_is() {
        for (row, groups) in OPERATIONS.iter().flat_map(|row| [(row, 1), (row, 3)]) {
            let Some(shape) = shape_of(row.number).filter(|shape| shape.batched) else {
                continue;
            };
            let mut body = vec![1; shape.event_bytes];
            batches::close(&mut body, 0, &[1], shape.event_bytes);
            let directory = Directory::new(groups);
            let ledgers = Ledgers::local(&directory);
            let (phase, _) = parts(row.number, shape, &body.into(), ledgers, 1);
            assert_eq!(phase.is_write(), row.writes, "{}", row.name);
        }
    }
}
