//! Runs a request's cross-group and cross-region chains as two-phase commits, after the groups have
//! executed their ordinary parts.
//!
//! - [`transaction`] implements the protocol. This module sends its messages as ordinary
//!   sub-requests.
//! - A retried request continues the same transactions at any gateway, because their numbers are
//!   derived from the request.

use bytes::Bytes;
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus};
use ledger::transaction::number;
use net::tigerbeetle::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use shard::sessions;
use transaction::carrier::{Chain, ReservationCoordinator};
use transaction::request_chains::{ChainSpan, RequestEvents};
use transaction::sequence::IntentCoordinator;
use transaction::{ChainCoordinator, address};

use crate::service::gateway::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::gateway::coordinator::notes::{Note, Notes};
use crate::service::gateway::coordinator::plan::{Phase, PlannedRequest};
use crate::service::gateway::coordinator::routing::Routing;
use crate::service::gateway::route::crossing::leaving;
use crate::service::gateway::route::{self, Spread};
use crate::service::region::remote::RemoteRegions;

/// The state of a request's transactions, with the answers to the rest of the request.
pub(super) struct Crossings {
    spread: Spread,
    answers: Vec<Bytes>,
    coordinator: ChainCoordinator,
    /// True once groups have answered a round of sub-requests for these transactions.
    has_begun: bool,
}

impl std::fmt::Debug for Crossings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.spread.fmt(f)
    }
}

impl Crossings {
    pub(super) const fn pause_ns(&self) -> u64 {
        match &self.coordinator {
            ChainCoordinator::Intents(sequence) => sequence.pause_ns(),
            ChainCoordinator::Reservations(carrier) => carrier.pause_ns(),
        }
    }

    /// Returns the reply that refuses the chains because a group does not support them yet. The
    /// transaction resolvers release what other groups have reserved.
    pub(super) fn refusal(&self) -> Option<Bytes> {
        let refused = |chain: &ChainSpan| leaving(&self.spread.groups[chain.events.clone()]);
        let statuses = self.spread.crossings.iter().filter_map(refused).flatten();
        let results = Vec::from_iter(statuses.map(|status| CreateResult::new(0, status)));
        self.spread.join_all(&self.answers, &results)
    }
}

impl ClientRequest {
    /// Advances the request's transactions after a round of answers. Returns the next round or the reply, and
    /// adds the notifications for other regions to `news`.
    pub(super) fn cross(
        &mut self,
        answers: Vec<Bytes>,
        routing: &Routing,
        notes: &mut Notes,
        news: &mut Vec<PlannedRequest>,
    ) -> RequestStep {
        let mut crossings = match std::mem::replace(&mut self.phase, Phase::Whole) {
            Phase::Spread(spread) if self.rerouting.suspended.is_some() => {
                self.resume(&spread, routing)
            }
            Phase::Spread(spread) if spread.crossings.is_empty() => {
                self.note_mistake(spread.refusals(), routing, notes);
                return self.created(spread.join(&answers), routing);
            }
            Phase::Spread(spread) => Box::new(Crossings {
                coordinator: coordinator_of(self, &spread, routing),
                has_begun: false,
                spread,
                answers,
            }),
            Phase::Cross(mut crossings) => {
                crossings.has_begun = true;
                let Ok((_, after)) = crossings.coordinator.answered(&answers) else {
                    return self.created(None, routing);
                };
                self.time = self.time.max(after);
                crossings
            }
            _ => unreachable!("only these cross"),
        };
        let remote = routing.remote.as_ref();
        if let (ChainCoordinator::Intents(sequence), Some(remote)) =
            (&mut crossings.coordinator, remote)
        {
            sequence.follow_successors(remote.map());
        }
        let (round, notifications) = crossings.coordinator.next_round();
        let put = |planned: transaction::Ask| PlannedRequest {
            group: remote.map_or(planned.group, |remote| remote.seen_from_here(planned.group)),
            operation: planned.operation,
            body: planned.body.into(),
        };
        news.extend(notifications.into_iter().map(put));
        if !round.is_empty() {
            return RequestStep::Enter(
                Phase::Cross(crossings),
                round.into_iter().map(put).collect(),
            );
        }
        if matches!(&crossings.coordinator, ChainCoordinator::Intents(one) if one.is_unrouted()) {
            self.rerouting.suspended = Some(crossings);
            return self.read_directory();
        }
        self.join_crossings(&crossings, routing, notes)
    }

    /// Resumes the suspended transactions, and reroutes their events to the groups that the request's
    /// new plan names.
    fn resume(&mut self, replanned: &Spread, routing: &Routing) -> Box<Crossings> {
        let mut crossings = self
            .rerouting
            .suspended
            .take()
            .expect("the caller has seen them");
        let (chains, groups) = (
            &crossings.spread.crossings,
            self.directory(routing).groups(),
        );
        if let ChainCoordinator::Intents(sequence) = &mut crossings.coordinator {
            let later = replanned
                .later_groups
                .iter()
                .map(|one| addresses(one, chains, routing));
            sequence.reroute(later.collect(), groups, self.rerouting.is_settled);
        }
        crossings
    }

    fn join_crossings(
        &self,
        crossings: &Crossings,
        routing: &Routing,
        notes: &mut Notes,
    ) -> RequestStep {
        let mut results = crossings.coordinator.results();
        if routing.own.is_some() && !self.is_of_ledger_client() {
            in_tigerbeetles_terms(&mut results, self.request.operation);
        }
        let spread = &crossings.spread;
        let mut rest = &results[..];
        let spanning = spread.crossings.iter().filter_map(|chain| {
            let groups = &spread.groups[chain.events.clone()];
            (rest.split_off(..groups.len())).filter(|_| groups.iter().any(|one| *one != groups[0]))
        });
        // Do not log this status as a mistake in a cross-group chain, because a group would refuse
        // the same flags outside of a chain too.
        let flags = CreateTransferStatus::FlagsAreMutuallyExclusive.number();
        let statuses = spanning
            .flatten()
            .map(|one| one.status.get())
            .filter(|status| *status != flags);
        self.note_mistake(spread.refusals().chain(statuses), routing, notes);
        self.created(spread.join_all(&crossings.answers, &results), routing)
    }

    /// Logs the first of these statuses that indicates a programming mistake in the client.
    fn note_mistake(
        &self,
        mut statuses: impl Iterator<Item = u32>,
        routing: &Routing,
        notes: &mut Notes,
    ) {
        if self.request.operation == CREATE_TRANSFERS
            && let Some(note) = statuses.find_map(Note::of_chain)
        {
            notes.add(self.connection, note, routing);
        }
    }

    /// Returns true if the request's chains may be refused when a group does not support
    /// transactions. A refusal is correct only while no part of them can have been executed. After
    /// that, the request must wait until the group is upgraded.
    pub(super) fn may_refuse_chains(&self) -> bool {
        matches!(&self.phase, Phase::Cross(chains) if !chains.has_begun) && !self.has_intents()
    }
}

/// Replaces Quorate's statuses for a full table, because TigerBeetle's clients abort on a status that they do
/// not know. The replacement also means that nothing was booked and that the id is still usable.
fn in_tigerbeetles_terms(results: &mut [CreateResult], operation: u8) {
    let status = match operation {
        CREATE_TRANSFERS => CreateTransferStatus::PendingTransferExpired.number(),
        _ => CreateAccountStatus::LinkedEventFailed.number(),
    };
    let own = results.iter_mut().filter(|result| route::is_ours(result));
    own.for_each(|result| result.status.set(status));
}

fn leaves_region(groups: &[u64]) -> bool {
    groups.iter().any(|group| address::cluster(*group) != 0)
}

/// Returns the group of each of a request's events. In chains between regions, the group's address also
/// includes its cluster's number.
fn addresses(groups: &[u64], chains: &[ChainSpan], routing: &Routing) -> Vec<u64> {
    let mut groups = groups.to_vec();
    let Some(remote) = &routing.remote else {
        return groups;
    };
    for chain in chains {
        let groups = &mut groups[chain.events.clone()];
        if leaves_region(groups) {
            (groups.iter_mut()).for_each(|group| *group = remote.seen_from_elsewhere(*group));
        }
    }
    groups
}

/// Returns the coordinator of the transactions of a request's chains.
fn coordinator_of(
    in_flight: &ClientRequest,
    spread: &Spread,
    routing: &Routing,
) -> ChainCoordinator {
    let (layout, remote) = (&routing.layout, routing.remote.as_ref());
    let (session, request) = (in_flight.session(), in_flight.request.number);
    let (cluster, across) = (layout.cluster, remote.map(RemoteRegions::across));
    let mut chains = spread.crossings.clone();
    for chain in &mut chains {
        chain.has_accounts = in_flight.request.operation == CREATE_ACCOUNTS;
        chain.across = across.filter(|_| leaves_region(&spread.groups[chain.events.clone()]));
    }
    let addresses = |groups: &Vec<u64>| addresses(groups, &spread.crossings, routing);
    let (events, groups) = (spread.events(), addresses(&spread.groups));
    if !in_flight.has_intents() {
        let chain = |chain: ChainSpan| Chain {
            // Number the transaction as older versions do, because a gateway of such a version may be
            // executing the same request.
            number: number(cluster, session, request, chain.events.start as u16),
            events: chain.events.map(|at| (groups[at], events[at])).collect(),
            across: chain.across,
        };
        let chains = chains.into_iter().map(chain).collect();
        return ChainCoordinator::Reservations(ReservationCoordinator::new(chains, in_flight.time));
    }
    let events = RequestEvents {
        events: events.to_vec(),
        groups,
        later_groups: spread.later_groups.iter().map(addresses).collect(),
        routing: 0,
        origin: (
            cluster,
            in_flight.request.client,
            sessions::number(session, request),
        ),
    };
    let deciders = remote.map(RemoteRegions::deciders).unwrap_or_default();
    let routes = remote.map(RemoteRegions::routes).unwrap_or_default();
    let mut sequence =
        IntentCoordinator::of_request(events, chains, in_flight.time, &deciders).by_routes(&routes);
    if in_flight.features().last_agent {
        sequence = sequence.with_last_agent();
    }
    ChainCoordinator::Intents(Box::new(match in_flight.checks_ids() {
        true => sequence.unique_among(in_flight.directory(routing).groups(), routing.own.is_none()),
        false => sequence,
    }))
}
