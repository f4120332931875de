//! Runs a request's cross-group and cross-region chains as two-phase commits, after the rest of the
//! request has been executed.
//!
//! - [`transaction`] implements the protocol. This module sends its messages as ordinary
//!   sub-requests.
//! - A retried request continues the same transactions at any gateway, because their numbers are
//!   derived from the request.

use bytes::Bytes;
use ledger::limits::SAFE_RETRIES_LEVEL;
use ledger::transaction::number;
use net::tigerbeetle::operation::CREATE_TRANSFERS;
use raft::ids::Time;
use shard::sessions;
use transaction::carrier::{Carrier, Chain};
use transaction::{address, numbers};

use crate::service::gateway::coordinator::client_request::ClientRequest;
use crate::service::gateway::coordinator::notes::Note;
use crate::service::gateway::coordinator::plan::{Ask, Crossings, Phase};
use crate::service::gateway::coordinator::{Coordinator, Effect};
use crate::service::gateway::route::crossing::Crossing;
use crate::service::region::abroad::Abroad;

impl Coordinator {
    /// Advances a request's transactions after a round of answers. Sends the next round, or replies
    /// to the client when all transactions have ended.
    pub(super) fn cross(&mut self, id: u64, answers: Vec<Bytes>, now: Time, out: &mut Vec<Effect>) {
        let cluster = self.layout.cluster;
        let abroad = self.abroad.as_ref();
        let in_flight = self.in_flight.get_mut(&id).expect("it is under way");
        let phase = std::mem::replace(&mut in_flight.phase, Phase::Whole);
        let mut crossings = match phase {
            Phase::Spread(spread) if spread.crossings.is_empty() => {
                let joined = spread.join(&answers);
                self.note_mistake(id, spread.refusals());
                return self.reply_created(id, joined, out);
            }
            Phase::Spread(spread) => Box::new(Crossings {
                carrier: carrier(cluster, abroad, in_flight, &spread.crossings),
                has_begun: false,
                spread,
                answers,
            }),
            Phase::Cross(mut crossings) => {
                if crossings.carrier.answered(&answers).is_err() {
                    return self.reply_created(id, None, out);
                }
                crossings.has_begun = true;
                crossings
            }
            _ => unreachable!("only these cross"),
        };
        in_flight.time = in_flight.time.max(crossings.carrier.after());
        let here = |group| abroad.map_or(group, |abroad| abroad.seen_from_here(group));
        let put = |ask: transaction::Ask| Ask {
            group: here(ask.group),
            operation: ask.operation,
            body: ask.body.into(),
        };
        let asks: Vec<Ask> = crossings.carrier.asks().into_iter().map(put).collect();
        let early_news = crossings.carrier.take_early_news().into_iter();
        let mut news: Vec<Ask> = early_news.map(put).collect();
        if asks.is_empty() {
            news.extend(crossings.carrier.news().into_iter().map(put));
            let results = crossings.carrier.results();
            let joined = crossings.spread.join_all(&crossings.answers, &results);
            let statuses = results.iter().flatten().map(|result| result.status.get());
            self.note_mistake(id, crossings.spread.refusals().chain(statuses));
            self.reply_created(id, joined, out);
            return self.tell(news, now, out);
        }
        self.tell(news, now, out);
        self.enter(id, Phase::Cross(crossings), asks, now, out);
    }

    /// Logs the first of these statuses that indicates a programming mistake in the client.
    fn note_mistake(&mut self, id: u64, mut statuses: impl Iterator<Item = u32>) {
        let in_flight = &self.in_flight[&id];
        if in_flight.request.operation == CREATE_TRANSFERS
            && let Some(note) = statuses.find_map(Note::of_chain)
        {
            self.note(in_flight.connection, note);
        }
    }

    /// Returns true if this request is running its cross-group transactions.
    pub(super) fn crosses(&self, id: u64) -> bool {
        let in_flight = self.in_flight.get(&id);
        in_flight.is_some_and(|in_flight| matches!(in_flight.phase, Phase::Cross(_)))
    }

    /// Returns true if the request's chains may be refused when a group does not support
    /// transactions. A refusal is correct only while no part of them can have been executed. After
    /// that, the request must wait until the group is upgraded.
    pub(super) fn may_refuse_chains(&self, id: u64) -> bool {
        self.in_flight.get(&id).is_some_and(|in_flight| {
            let is_new = matches!(&in_flight.phase, Phase::Cross(chains) if !chains.has_begun);
            is_new && in_flight.level < Some(SAFE_RETRIES_LEVEL.into())
        })
    }

    /// Refuses a request's cross-group chains because a group does not support them yet. The
    /// transaction resolvers release what other groups have reserved.
    pub(super) fn do_not_cross(&mut self, id: u64, out: &mut Vec<Effect>) {
        let joined = self.in_flight.get(&id).and_then(|in_flight| {
            let Phase::Cross(crossings) = &in_flight.phase else {
                return None;
            };
            let results = crossings.spread.crossings.iter().map(Crossing::not_yet);
            let results: Vec<_> = results.collect();
            crossings.spread.join_all(&crossings.answers, &results)
        });
        if let Some(in_flight) = self.in_flight.get(&id) {
            self.note(in_flight.connection, Note::ChainTooEarly);
        }
        self.reply_created(id, joined, out);
    }
}

/// Returns the coordinator of the transactions of a request's chains.
fn carrier(
    cluster: u64,
    abroad: Option<&Abroad>,
    in_flight: &ClientRequest,
    crossings: &[Crossing],
) -> Carrier {
    let (session, request) = (in_flight.session(), in_flight.request.number);
    let across = abroad.map(Abroad::across);
    let chain = |crossing: &Crossing| {
        let (mut events, first) = (crossing.events.clone(), crossing.first as u16);
        let leaves = events
            .iter()
            .any(|(group, _)| address::cluster(*group) != 0);
        if let Some(abroad) = abroad.filter(|_| leaves) {
            let groups = events.iter_mut().map(|(group, _)| group);
            groups.for_each(|group| *group = abroad.seen_from_elsewhere(*group));
        }
        let number = match in_flight.has_safe_retries() {
            true => {
                let (client, request) =
                    (in_flight.request.client, sessions::number(session, request));
                numbers::first(
                    cluster,
                    client,
                    request,
                    first,
                    events.iter().map(|(_, one)| one),
                )
            }
            // Use the older numbering, because a gateway of an older version may be executing the
            // same request.
            false => number(cluster, session, request, first),
        };
        Chain {
            number,
            events,
            across: across.filter(|_| leaves),
        }
    };
    let carrier = Carrier::new(crossings.iter().map(chain).collect(), in_flight.time);
    match in_flight.has_safe_retries() {
        true => carrier.with_retries(&abroad.map(Abroad::deciders).unwrap_or_default()),
        false => carrier,
    }
}
