//! Runs a node's production services: the resolver of abandoned transactions, the check for partner
//! regions that have lost payments, and the peering port.

use std::sync::Arc;

use engine::background::Runner;
use engine::config::Layout;
use engine::coordinator::Effect;
use engine::region::peering_port::service::PeeringService;
use machine::ids::Time;
use transaction::regions::Regions;

use crate::stack::Actor;

/// The position of the two bits in a request's id that identify the sending service. They are 0 for the gateway.
const RUNNER_SHIFT: u32 = 56;

/// The process that has sent a request to a peering port. The number distinguishes that process from
/// earlier processes of the same node.
pub(super) type Connection = (Actor, u64);

/// The background services of one process.
pub(super) struct Services {
    resolver: Runner,
    /// The request runner through which the compliance officers send their requests.
    pub(super) officers: Runner,
    pub(super) port: Option<PeeringService<Connection>>,
}

impl Services {
    pub(super) fn new(layout: &Layout, index: usize, map: Option<&Arc<Regions>>) -> Self {
        let runner = |number: u64| Runner::new(layout, index, map, number << RUNNER_SHIFT);
        let mut resolver = runner(1);
        resolver.spawn_node_services();
        Self {
            resolver,
            officers: runner(2),
            port: map.map(|map| PeeringService::new(runner(3), map)),
        }
    }

    pub(super) fn map(&self) -> Option<&Regions> {
        Some(self.port.as_ref()?.map())
    }

    pub(super) fn change_map(&mut self, map: &Arc<Regions>) {
        self.resolver.change_map(map);
        self.port.iter_mut().for_each(|port| port.change_map(map));
    }

    pub(super) fn runners(&mut self) -> impl Iterator<Item = &mut Runner> {
        let port = self.port.as_mut().map(|port| &mut port.runner);
        [&mut self.resolver, &mut self.officers]
            .into_iter()
            .chain(port)
    }

    /// Returns the runner that has sent the request with this id, or `None` if the gateway has.
    pub(super) fn sender_of(&mut self, id: u64) -> Option<&mut Runner> {
        self.runners()
            .nth(((id >> RUNNER_SHIFT & 3) as usize).checked_sub(1)?)
    }

    pub(super) fn turn(&mut self, now: Time) -> Vec<Effect> {
        let mut effects = self.resolver.turn(now);
        effects.extend(self.officers.turn(now));
        effects.extend(self.port.iter_mut().flat_map(|port| port.turn(now)));
        effects
    }

    pub(super) fn next_due(&self) -> Option<Time> {
        let port = self.port.as_ref().and_then(PeeringService::next_due);
        [self.resolver.next_due(), self.officers.next_due(), port]
            .into_iter()
            .flatten()
            .min()
    }
}
