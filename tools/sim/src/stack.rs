//! Simulates the production stack, in which clients pay through gateways and sessions, and
//! operators act on entire clusters.
//!
//! ```text
//! payer --mail--> gateway (the production coordinator) --streams--> shards with sessions
//!                    |  mail
//!                    v
//!                 services of another region: peering port, resolver, timeline check
//! ```
//!
//! A *payer* is a client of the gateways. The coordinator, the sessions and all rules are the
//! production code. The modules `process` and `services` replace the event loops and threads around
//! that code. The message passing in `mail` replaces the TigerBeetle and peering connections. Every
//! world with the workload `chains` runs the stack.
//!
//! The stack runs on any topology. The worlds with the trait `Regions` use topologies that are designed
//! for the stack (see `worlds`). In those worlds the operator also restores clusters and changes their
//! region maps. Further [traits](crate::traits::Trait) add the following:
//!
//! - `Backups`: every cluster runs the production uploader and restore point maker. The operator
//!   erases, restores and reconciles clusters (`disasters`), and `backup_judge` checks the stores.
//! - `Erasures`: attachments are added to accounts and erased, and `erasures` checks that the backups
//!   forget them.
//! - `Rules`: `officers` install versions of the rules and freeze accounts.
//! - `Routes`: a payee's region may send its vote straight to the decision cluster, and running nodes
//!   are given new region maps (`maps`).
//! - `LedgerClient`: the payers of a region share the production ledger client (`ledger_client`), and
//!   entire sites stop answering.
//! - `StoreLosses`: only the uploaders and the restore point makers run, and `stores` replaces the
//!   payers and the operator.

mod backup_judge;
mod bank;
mod caller;
mod disasters;
mod early_resolver;
mod erasures;
mod judge;
mod ledger_client;
mod mail;
mod maps;
pub(crate) mod officers;
mod operator;
mod payer;
pub(crate) mod probe;
mod process;
mod reconciliation;
mod restore;
mod restore_points;
mod restored_reads;
mod services;
pub(crate) mod splits;
pub(crate) mod stores;
mod successor;
mod wires;
pub(crate) mod worlds;

use std::collections::BTreeMap;

use crate::chance::Chance;
use crate::object_store::NodeUploader;
use crate::stack::backup_judge::Backups;
use crate::stack::bank::Bank;
use crate::stack::disasters::Disasters;
use crate::stack::judge::Payments;
use crate::stack::ledger_client::LedgerClient;
use crate::stack::mail::{Letter, Mail};
use crate::stack::operator::Operator;
use crate::stack::payer::Payer;
use crate::stack::process::Process;
use crate::traits::Trait;
use crate::verdict::Broken;
use crate::world::World;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;
/// The time that an uploader needs to wake up, or to take its next turn.
const UPLOADER_TURN_NS: u64 = MILLISECOND / 10;

/// A participant of the production stack that gets turns in the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Actor {
    /// The gateway and the services of the node with this number.
    Process(u32),
    /// The paying client with this number.
    Payer(u32),
    Operator,
    /// The uploader of the node with this number.
    Uploader(u32),
    /// The restores that the operator has begun.
    Restores,
}

/// The part of a world that runs above the shards.
pub(crate) struct Stack {
    bank: Bank,
    mail: Mail,
    /// The gateway process of each node, or `None` while the node is down.
    processes: Vec<Option<Process>>,
    payers: Vec<Payer>,
    /// The client that the payers of each region share, in worlds with the trait `LedgerClient`.
    ledger_clients: BTreeMap<usize, LedgerClient>,
    operator: Operator,
    disasters: Disasters,
    payments: Payments,
    backups: Backups,
    chance: Chance,
    /// True once the gateways and services get no more turns.
    is_stopped: bool,
}

impl World {
    /// Adds the stack to a world whose plan has one. No node runs yet.
    pub(crate) fn build_stack(&mut self) {
        if !self.plan.has_stack() {
            return;
        }
        let bank = Bank::new(
            &self.plan.asked.topology,
            self.plan.has_splits(),
            self.plan.has_backup(),
            self.plan.has(Trait::Owners),
        );
        let mut chance = Chance::named(self.plan.seed, "stack");
        let payers = (0..self.clients.len()).map(|number| Payer::new(self, number));
        let payers: Vec<Payer> = payers.collect();
        let mut mail = Mail::new(&self.network, self.nodes.len());
        if !self.plan.has(Trait::StoreLosses) {
            mail.wake(Actor::Operator, 0);
            for payer in payers.iter().filter(|it| bank.keeps_ledgers(it.cluster)) {
                mail.wake(payer.actor(), 0);
            }
        }
        // The clients that talk directly to the shards generate no load. They send only the requests
        // that checks give them.
        self.clients
            .iter_mut()
            .for_each(|client| client.is_closing = true);
        self.stack = Some(Box::new(Stack {
            operator: Operator::new(self, &bank, &mut chance),
            processes: self.nodes.iter().map(|_| None).collect(),
            disasters: Disasters::default(),
            payments: Payments::default(),
            backups: Backups::default(),
            bank,
            mail,
            payers,
            ledger_clients: BTreeMap::new(),
            chance,
            is_stopped: false,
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

    /// Stops the gateways and services, except in worlds with the trait `Regions`.
    ///
    /// Regions keep checking each other, and those checks write log entries. A large bank would
    /// therefore never be idle for the final comparison of the replicas.
    pub(crate) fn stop_services(&mut self) {
        if let Some(stack) = &mut self.stack {
            stack.is_stopped = !self.plan.has(Trait::Regions);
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

    /// Schedules a turn of a node's uploader if a core has sent it something.
    pub(crate) fn wake_uploader(&mut self, node: usize) {
        let uploader = self.nodes[node].uploader.as_ref();
        if uploader.is_some_and(NodeUploader::is_woken)
            && let Some(stack) = &mut self.stack
        {
            let at = self.now + UPLOADER_TURN_NS;
            stack.mail.wake_by(Actor::Uploader(node as u32), at);
            self.schedule_stack();
        }
    }

    fn schedule_stack(&mut self) {
        while let Some((at, actor)) = self.stack.as_mut().and_then(|stack| stack.mail.take_wake()) {
            self.act_at(at, actor);
        }
    }
}

impl Stack {
    fn start_process(&mut self, world: &World, node: usize) {
        let outdated = self.disasters.outdated_map(node);
        let map = outdated.or_else(|| self.bank.map(self.operator.has_old_map(node)));
        self.processes[node] = Some(Process::new(world, node, map, self.chance.roll()));
        self.mail.wake(Actor::Process(node as u32), world.now);
    }

    fn act(&mut self, world: &mut World, actor: Actor) -> Result<(), Broken> {
        match actor {
            Actor::Operator => self.operate(world),
            Actor::Payer(payer) if world.plan.has(Trait::LedgerClient) => {
                self.pay_through_client(world, self.payers[payer as usize].cluster)
            }
            Actor::Payer(payer) => self.pay(world, payer as usize),
            Actor::Process(_) if self.is_stopped => Ok(()),
            Actor::Process(node) => {
                self.run_process(world, node as usize);
                Ok(())
            }
            Actor::Uploader(node) => {
                self.run_uploader(world, node as usize);
                Ok(())
            }
            Actor::Restores => self.run_restores(world),
        }
    }

    fn run_uploader(&mut self, world: &mut World, number: usize) {
        let (node, now) = (&world.nodes[number], world.now);
        let (has_answered, next) = match &node.uploader {
            Some(_) if node.paused_until > now => (false, Some(node.paused_until)),
            Some(uploader) => uploader.turn(&node.clock, now),
            None => (false, None),
        };
        if let Some(at) = next {
            let at = at.max(now + UPLOADER_TURN_NS);
            self.mail.wake_by(Actor::Uploader(number as u32), at);
        }
        if has_answered {
            world.nudge(number);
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
