//! A resolver that treats every open cross-group transaction as abandoned by its coordinator, as if its
//! own clock were far ahead.
//!
//! The protocol must be safe whenever a resolver acts. A node's own resolver waits for seconds, so it
//! hardly ever races with a coordinator that is still at work. The early resolver races with
//! coordinators all the time. It reaches only its own cluster, and treats other regions as silent.

use bytes::Bytes;
use transaction::resolver::{Home, Resolver};
use transaction::{Ask, address};

use crate::chance::Chance;
use crate::stack::caller::Caller;
use crate::stack::{MILLISECOND, SECOND};
use crate::world::World;

/// The longest pause between two rounds.
const PAUSE_NS_MAX: u64 = 200 * MILLISECOND;
/// The longest pause in a world with several regions. A shorter pause would void most payments between
/// regions, which are slow.
const REGION_PAUSE_NS_MAX: u64 = 6 * SECOND;

pub(super) struct EarlyResolver {
    caller: Caller,
    chance: Chance,
    cluster: u32,
    groups: u64,
    /// The round in progress, with the requests of its current step and their answers so far.
    round: Option<(Resolver, Vec<Ask>, Vec<Bytes>)>,
    next_round_at: u64,
    requests_sent: u64,
}

impl EarlyResolver {
    /// Returns the early resolver of a node's process, if the world has early resolvers.
    pub(super) fn of(world: &World, node: usize, seed: u64) -> Option<Self> {
        let own = &world.nodes[node];
        world.plan.has_early_resolvers().then(|| Self {
            caller: Caller::new(world, node, own.cluster),
            chance: Chance::named(seed, "early resolver"),
            cluster: own.cluster_number as u32,
            groups: own.groups,
            round: None,
            next_round_at: 0,
            requests_sent: 0,
        })
    }

    pub(super) fn turn(&mut self, world: &World) {
        let (now, options) = (world.now, &world.plan.asked);
        if let Some((_, answer)) = self.caller.drive(now).pop() {
            match (answer, &mut self.round) {
                (Some(answer), Some((.., answers))) => answers.push(answer),
                _ => self.round = None,
            }
            self.send_next(now);
        }
        if self.round.is_none() && (self.next_round_at..options.faulty_ns).contains(&now) {
            let region = (options.topology.clusters.len() > 1).then_some(Home {
                cluster: self.cluster,
                patience_ns: 0,
            });
            let pause_ns_max = region.map_or(PAUSE_NS_MAX, |_| REGION_PAUSE_NS_MAX);
            self.next_round_at = now + self.chance.below(pause_ns_max);
            let group = self.chance.below(self.groups);
            let (resolver, first) = Resolver::begin_at(group, u64::MAX, region, 0);
            self.round = Some((resolver, vec![first], Vec::new()));
            self.send_next(now);
        }
    }

    /// Sends the round's next request within the cluster, or ends the round if it has none.
    fn send_next(&mut self, now: u64) {
        while let Some((resolver, requests, answers)) = &mut self.round {
            match requests.get(answers.len()) {
                Some(request) if [0, self.cluster].contains(&address::cluster(request.group)) => {
                    self.requests_sent += 1;
                    return self.caller.submit(self.requests_sent, request.clone(), now);
                }
                Some(_) => answers.push(Bytes::new()),
                None if requests.is_empty() => self.round = None,
                None => {
                    let next = resolver.answered(&std::mem::take(answers));
                    *requests = next.expect("groups give valid answers");
                }
            }
        }
    }
}
