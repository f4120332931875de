//! Simulates the production stack, in which clients pay through gateways and sessions, and
//! operators act on entire clusters.
//!
//! ```text
//! payer --mail--> gateway (the production coordinator) --streams--> shards with sessions
//!                    |  mail
//!                    v
//!                 services of another region: peering port, resolver, history check
//! ```
//!
//! A *payer* is a client of the gateways. The coordinator, the sessions and all rules are the
//! production code. The event loops and threads around them are replaced by `process` and
//! `services`, and the TigerBeetle and peering connections by the message passing in `mail`. These
//! worlds run the workload `chains` from seed [`FIRST_SEED`] on.

mod bank;
mod judge;
mod mail;
mod operator;
mod payer;
mod process;
mod services;
mod wires;
pub(crate) mod worlds;

use crate::chance::Chance;
use crate::stack::bank::Bank;
use crate::stack::judge::Payments;
use crate::stack::mail::{Letter, Mail};
use crate::stack::operator::Operator;
use crate::stack::payer::Payer;
use crate::stack::process::Process;
use crate::verdict::Broken;
use crate::world::World;

/// From this seed on the workload `chains` runs on the production stack.
pub const FIRST_SEED: u64 = 10_000_000;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;

/// A party that acts in the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Actor {
    /// The gateway and the services of the node with this number.
    Process(u32),
    /// The paying client with this number.
    Payer(u32),
    Operator,
}

/// The part of a world that runs above the shards.
pub(crate) struct Stack {
    bank: Bank,
    mail: Mail,
    /// The gateway process of each node, or `None` while the node is down.
    processes: Vec<Option<Process>>,
    payers: Vec<Payer>,
    operator: Operator,
    payments: Payments,
    chance: Chance,
}

impl World {
    /// Adds the stack to a world whose plan has one. No node runs yet.
    pub(crate) fn build_stack(&mut self) {
        if !self.plan.has_stack() {
            return;
        }
        let bank = Bank::new(&self.plan.asked.topology);
        let mut chance = Chance::named(self.plan.seed, "stack");
        let payers = (0..self.clients.len()).map(|number| Payer::new(self, number));
        let payers: Vec<Payer> = payers.collect();
        let mut mail = Mail::new(&self.network, self.nodes.len());
        mail.wake(Actor::Operator, 0);
        for payer in payers
            .iter()
            .filter(|payer| bank.keeps_ledgers(payer.cluster))
        {
            mail.wake(payer.actor(), 0);
        }
        // The clients that talk directly to the shards generate no load here. They only probe
        // whether the groups accept writes.
        self.clients
            .iter_mut()
            .for_each(|client| client.is_closing = true);
        self.stack = Some(Box::new(Stack {
            operator: Operator::new(self, &bank, &mut chance),
            processes: self.nodes.iter().map(|_| None).collect(),
            payments: Payments::default(),
            bank,
            mail,
            payers,
            chance,
        }));
        self.schedule_stack();
    }

    /// Starts the gateway and the services of a node whose shards have just been opened.
    pub(crate) fn start_services(&mut self, node: usize) {
        if let Some(mut stack) = self.stack.take() {
            stack.start_process(self, node);
            self.stack = Some(stack);
            self.schedule_stack();
        }
    }

    /// Lets one actor do the work that is due.
    pub(crate) fn act(&mut self, actor: Actor) -> Result<(), Broken> {
        let mut stack = self.stack.take().expect("only a stack has actors");
        let acted = match stack.mail.is_due(actor, self.now) {
            true => stack.act(self, actor),
            false => Ok(()),
        };
        self.stack = Some(stack);
        self.schedule_stack();
        acted
    }

    /// Schedules a turn of a node's gateway at the time at which one of its streams has an event.
    pub(crate) fn wake_services(&mut self, node: usize, at: u64) {
        if let Some(stack) = &mut self.stack {
            stack.mail.wake(Actor::Process(node as u32), at);
        }
        self.schedule_stack();
    }

    fn schedule_stack(&mut self) {
        while let Some((at, actor)) = self.stack.as_mut().and_then(|stack| stack.mail.take_wake()) {
            self.act_at(at, actor);
        }
    }
}

impl Stack {
    fn start_process(&mut self, world: &World, node: usize) {
        let map = self.bank.map(self.operator.has_old_map(node));
        self.processes[node] = Some(Process::new(world, node, map, self.chance.roll()));
        self.mail.wake(Actor::Process(node as u32), world.now);
    }

    fn act(&mut self, world: &mut World, actor: Actor) -> Result<(), Broken> {
        match actor {
            Actor::Operator => self.operate(world),
            Actor::Payer(payer) => self.pay(world, payer as usize),
            Actor::Process(node) => {
                self.run_process(world, node as usize);
                Ok(())
            }
        }
    }

    fn run_process(&mut self, world: &World, number: usize) {
        let (node, actor) = (&world.nodes[number], Actor::Process(number as u32));
        if !node.is_up() {
            self.processes[number] = None;
        }
        match &mut self.processes[number] {
            Some(_) if node.paused_until > world.now => self.mail.wake(actor, node.paused_until),
            Some(process) => process.turn(world, &mut self.mail),
            None => {
                for (from, letter) in self.mail.take(actor, world.now) {
                    if let Letter::Peering { start, head, .. } = letter {
                        self.mail.send(
                            world.now,
                            actor,
                            from,
                            Letter::Refused { start, id: head.id },
                        );
                    }
                }
            }
        }
    }
}
