//! The part of a node's process that runs beside its cores: the gateway's event loop, and the
//! services.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use engine::config::{Layout, NodeAddress};
use engine::coordinator::{ClientConnectionId, Coordinator, Effect};
use engine::gateway::limits::SWEEP_NS;
use engine::region::peering_port::service::Output;
use ledger::id_check::is_check;
use machine::ids::Time;
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use net::tigerbeetle::message::Announced;
use transaction::address;
use transaction::regions::Regions;
use transaction::regions::harm::Harm;

use crate::chance::Chance;
use crate::clock::WALL_START_NS;
use crate::stack::early_resolver::EarlyResolver;
use crate::stack::mail::{Letter, Mail};
use crate::stack::reconciliation::Reconciliation;
use crate::stack::restore_points::RestorePointMaker;
use crate::stack::services::Services;
use crate::stack::wires::Wires;
use crate::stack::{Actor, maps};
use crate::transport;
use crate::world::World;

/// The gateway and services of a running node.
pub(super) struct Process {
    node: usize,
    /// A random number that distinguishes this process from earlier ones of the node.
    start: u64,
    /// The number of nodes in the local cluster.
    members: usize,
    /// The nodes of other regions, in the order in which this process's region maps have named them,
    /// each with its cluster's number.
    ports: Vec<(u32, usize)>,
    wires: Wires,
    coordinator: Coordinator,
    effects: Vec<Effect>,
    pub(super) services: Services,
    pub(super) restore_points: Option<RestorePointMaker>,
    /// The reconciliation that the operator runs on this node's machine.
    pub(super) reconciliation: Option<Reconciliation>,
    early_resolver: Option<EarlyResolver>,
    sweep_at: u64,
    /// The ids of the requests that a group may legitimately refuse because its format level is too low
    /// for the operation.
    ///
    /// There are two kinds. Local reads may reach a lagging replica. Checks of ids are optional, and a
    /// coordinator skips them until the level has risen.
    refusable: BTreeSet<u64>,
}

impl Process {
    pub(super) fn new(world: &World, number: usize, map: Option<Arc<Regions>>, start: u64) -> Self {
        let node = &world.nodes[number];
        let addresses = (1..).zip(&node.members).map(|(id, machine)| NodeAddress {
            id,
            address: transport::address(*machine, 0),
        });
        let cluster = node.cluster_number;
        let cores = node.disks.len() as u16;
        let layout = Layout::new(
            cluster,
            addresses.collect(),
            cores,
            world.plan.founding_groups(node.cluster),
        );
        let index = node.id.0 as usize - 1;
        let services = Services::new(&layout, index, map.as_ref());
        let mut coordinator = Coordinator::new(layout, index, Arc::default());
        if let Some(map) = &map {
            coordinator = coordinator.in_region(map);
        }
        let mut process = Self {
            node: number,
            start,
            members: node.members.len(),
            ports: Vec::new(),
            wires: Wires::towards(world, number, node).expecting(cores),
            coordinator,
            effects: Vec::new(),
            services,
            restore_points: node.uploader.is_some().then(RestorePointMaker::default),
            reconciliation: None,
            early_resolver: EarlyResolver::of(world, number, start),
            sweep_at: 0,
            refusable: BTreeSet::new(),
        };
        if let Some(map) = &map {
            process.take_map(world, map, &mut Chance::new(start));
        }
        process
    }

    /// Adopts a new region map unless the production check refuses it.
    pub(super) fn offer_map(
        &mut self,
        world: &World,
        new: &Arc<Regions>,
        chance: &mut Chance,
    ) -> Result<(), Harm> {
        let (old, own) = (self.services.map(), world.nodes[self.node].cluster_number);
        // No simulated map removes a decision cluster, so the check need not know which decision
        // clusters open payments still wait for.
        old.expect("it has had a map")
            .check_change(new, own, |_| true)?;
        self.take_map(world, new, chance);
        Ok(())
    }

    fn take_map(&mut self, world: &World, map: &Arc<Regions>, chance: &mut Chance) {
        let own = world.nodes[self.node].cluster;
        for (at, other) in map.all.iter().enumerate().filter(|(at, _)| *at != own) {
            for node in world.nodes_of(at) {
                let port = (other.cluster as u32, node.number);
                if !self.ports.contains(&port) {
                    self.ports.push(port);
                }
            }
        }
        self.coordinator
            .change_map(map, maps::routes(world, map, chance));
        self.services.change_map(map);
    }

    fn actor(&self) -> Actor {
        Actor::Process(self.node as u32)
    }

    /// Handles arrived messages and due timers, and sends the resulting messages.
    pub(super) fn turn(&mut self, world: &World, mail: &mut Mail) {
        // Timeouts here use the true simulated time. Clock faults affect only the shards.
        let now = Time(world.now);
        self.coordinator.wall_is(WALL_START_NS + now.0);
        let (answers, lost) = self.wires.drive(now.0);
        for (head, body) in answers {
            // This refusal must not happen, because a gateway treats it as final and evicts its client.
            assert!(
                head.status != Status::UnknownOperation || self.refusable.contains(&head.id),
                "a group has refused a valid request as an unknown operation"
            );
            self.answer(0, &head, body, now);
        }
        for (index, core) in lost {
            self.coordinator.upstream_lost(index, core, now);
            self.services
                .runners()
                .for_each(|runner| runner.upstream_lost(index, core, now));
        }
        for index in 0..self.members {
            let cores = self.wires.cores(index);
            self.coordinator.set_cores(index, cores, now);
            (self.services.runners()).for_each(|runner| runner.set_cores(index, cores, now));
        }
        for (from, letter) in mail.take(self.actor(), now.0) {
            self.read(world, mail, from, letter);
        }
        self.coordinator.tick(true, now, &mut self.effects);
        if now.0 >= self.sweep_at {
            self.sweep_at = now.0 + SWEEP_NS;
            self.coordinator.sweep(now);
            self.coordinator.give_up(now, &mut self.effects);
        }
        self.effects.extend(self.services.turn(now));
        self.carry_out(now, mail);
        self.answer_regions(now, mail);
        let due = self
            .coordinator
            .next_due()
            .into_iter()
            .chain(self.services.next_due())
            .min();
        let due = due.map_or(u64::MAX, |due| due.0);
        mail.wake(self.actor(), due.clamp(now.0 + 1, self.sweep_at));
        if let Some(restore_points) = &mut self.restore_points {
            let due = restore_points.turn(world, &world.nodes[self.node]);
            mail.wake_by(self.actor(), due.clamp(now.0 + 1, self.sweep_at));
        }
        if let Some(reconciliation) = &mut self.reconciliation {
            reconciliation.turn(world, now.0);
        }
        if let Some(resolver) = &mut self.early_resolver {
            resolver.turn(world);
        }
    }

    fn answer(&mut self, from: u32, head: &ReplyHead, body: Bytes, now: Time) {
        match self.services.sender_of(head.id) {
            Some(runner) => runner.answer(from, head, body, now),
            None => self
                .coordinator
                .answer(from, head, body, now, &mut self.effects),
        }
    }

    fn unreachable(&mut self, id: u64, now: Time) {
        match self.services.sender_of(id) {
            Some(runner) => runner.unreachable(id, now),
            None => self.coordinator.unreachable(id, now),
        }
    }

    fn read(&mut self, world: &World, mail: &mut Mail, from: Actor, letter: Letter) {
        let now = Time(world.now);
        let (Actor::Process(sender) | Actor::Payer(sender)) = from else {
            unreachable!("the operator writes no letters");
        };
        let connection = |turn| ClientConnectionId {
            place: sender,
            turn,
            origin: sender + 1,
        };
        let cluster = world.nodes[self.node].cluster_number;
        match letter {
            // In production, the handshake rejects a peer that still uses the old cluster number.
            Letter::Request(_, envelope, ..) if envelope.cluster != u128::from(cluster) => {}
            Letter::Peering {
                to, start, head, ..
            } if to != cluster as u32 => {
                let refusal = Letter::Refused { start, id: head.id };
                mail.send(now.0, self.actor(), from, refusal);
            }
            Letter::Request(turn, envelope, request, body) => {
                let effects = &mut self.effects;
                self.coordinator
                    .request(connection(turn), envelope, request, body, now, effects);
            }
            Letter::Closed(turn) => self.coordinator.gone(connection(turn)),
            Letter::Peering {
                start, head, body, ..
            } => {
                // In production, the sender's certificate identifies its region, even if its
                // cluster number has changed. The port closes the connection if its map lacks that
                // region.
                let region = world.nodes[sender as usize].cluster;
                if let Some(port) = &mut self.services.port
                    && let Some(cluster) = port.map().all.get(region).map(|one| one.cluster)
                {
                    port.receive((from, start), cluster, head, &body, now);
                }
            }
            Letter::Answer { start, head, body } if start == self.start => {
                let port = self.ports.iter().rfind(|port| port.1 == sender as usize);
                self.answer(port.expect("it was asked").0, &head, body, now);
            }
            Letter::Refused { start, id } if start == self.start => self.unreachable(id, now),
            Letter::Answer { .. } | Letter::Refused { .. } | Letter::ToPayer(..) => {}
        }
    }

    fn carry_out(&mut self, now: Time, mail: &mut Mail) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Ask {
                    place: index,
                    core,
                    head,
                    body,
                    ..
                } => {
                    if head.consistency == Consistency::Local || is_check(head.operation) {
                        self.refusable.insert(head.id);
                    }
                    let caller = match self.services.sender_of(head.id) {
                        Some(runner) => runner.caller_of(head.id),
                        None => self.coordinator.caller_of(head.id),
                    };
                    match index.checked_sub(self.members) {
                        Some(port) => self.send_to_port(self.ports[port], head, body, now.0, mail),
                        None if self.wires.send_request(
                            (index, core),
                            (head, caller),
                            body,
                            now.0,
                        ) => {}
                        None => self.unreachable(head.id, now),
                    }
                }
                Effect::Say {
                    guest,
                    header,
                    body,
                } => {
                    let to_payer =
                        Announced::parse(&header).expect("the coordinator writes valid headers");
                    let letter = Letter::ToPayer(to_payer.envelope, to_payer.message, body);
                    mail.send(now.0, self.actor(), Actor::Payer(guest.place), letter);
                }
                Effect::Close(_) => unreachable!("payers keep to the protocol"),
            }
        }
    }

    /// Sends the replies and the votes of the peering port.
    fn answer_regions(&mut self, now: Time, mail: &mut Mail) {
        let outputs = self.services.port.as_mut().map(|port| port.take_outputs());
        for output in outputs.into_iter().flatten() {
            match output {
                Output::Reply((to, start), head, body) => {
                    assert_ne!(
                        head.status,
                        Status::Malformed,
                        "regions send valid requests"
                    );
                    mail.send(
                        now.0,
                        self.actor(),
                        to,
                        Letter::Answer { start, head, body },
                    );
                }
                Output::Votes(votes) => {
                    let head = RequestHead {
                        operation: votes.operation,
                        ..RequestHead::default()
                    };
                    let decider = address::cluster(votes.group);
                    for port in self.ports.iter().filter(|(known, _)| *known == decider) {
                        self.send_to_port(*port, head, votes.body.clone().into(), now.0, mail);
                    }
                }
                _ => {}
            }
        }
    }

    fn send_to_port(
        &self,
        port: (u32, usize),
        head: RequestHead,
        body: Bytes,
        now: u64,
        mail: &mut Mail,
    ) {
        let ((to, node), start) = (port, self.start);
        let letter = Letter::Peering {
            to,
            start,
            head,
            body,
        };
        mail.send(now, self.actor(), Actor::Process(node as u32), letter);
    }
}
