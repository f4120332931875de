//! Lets the payers of a region share one ledger client, as the users of a node's HTTP API do.
//!
//! - The client's production [`Dispatcher`] merges the payers' calls into requests, and sends those to
//!   the gateways.
//! - A waiting caller often gives up and repeats its call, as it must after the HTTP status 504.
//! - A *bystander* is a caller that keeps sending a transfer that depends on no other. Without faults, that transfer
//!   must be answered within [`BYSTANDER_NS`], whatever the other callers send, repeat or wait for.
//! - All calls are valid, so the only correct HTTP status for a call that returns no results is 504,
//!   "outcome unknown".
//! - The callers race to create accounts and transfers with the same ids in the ledgers of different groups.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use engine::ledger_client::dispatcher::{Dispatcher, Way};
use engine::{LedgerClientError, Pending};
use ledger::account::Account;
use ledger::status::CreateResult;
use ledger::transfer::Transfer;
use machine::ids::Time;
use net::tigerbeetle::Release;
use net::tigerbeetle::message::{Envelope, Message, Request};
use net::tigerbeetle::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use zerocopy::{FromBytes, IntoBytes};

use crate::chance::Chance;
use crate::stack::bank::ledger;
use crate::stack::mail::{Letter, Mail};
use crate::stack::payer::{RESEND_NS, contests};
use crate::stack::{Actor, MILLISECOND, SECOND, Stack};
use crate::trace::{What, Who};
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The deadline for answering the bystander's independent transfer. The next constant is the pause
/// between two such transfers.
const BYSTANDER_NS: u64 = SECOND;
const BYSTANDER_PAUSE_NS: u64 = 100 * MILLISECOND;

/// The longest delay of a duplicate request. A gateway executes such a duplicate after the client has
/// moved on to another gateway.
const STRAY_NS: u64 = 100 * MILLISECOND;

/// The HTTP status that says that the outcome of a write is unknown.
const OUTCOME_UNKNOWN: u16 = 504;

/// The account ids for which the callers race. No payment uses them. The transfer ids for which the
/// callers race come after this range.
const CONTESTED: Range<u128> = 1 << 100..(1 << 100) + 20;

/// The client of one region. It runs on the machine of the region's first payer.
pub(super) struct LedgerClient {
    dispatcher: Dispatcher,
    actor: Actor,
    chance: Chance,
    /// The number of the connection, which changes after a session is evicted.
    connection: u64,
    /// The node whose gateway has answered last.
    gateway: usize,
    /// The unanswered requests by client id, each with the time at which it is sent again.
    open: BTreeMap<u128, (Request, Bytes, u64)>,
    /// Duplicate requests, each with the time at which it reaches a gateway. That may be after the
    /// original was answered.
    strays: Vec<(u64, Request, Bytes)>,
    /// The calls of the payers, each with its operation.
    calls: BTreeMap<usize, (u8, Pending<u8>)>,
    /// The time of the bystander's last call or answer, and its unanswered call, if any.
    bystander: (u64, Option<Pending<u8>>),
    /// The account ids for which nobody has raced yet.
    contested: Range<u128>,
    /// True once a payer's call to create accounts has been answered. By then the client has had the
    /// chance to register all its sessions.
    has_answered: bool,
}

fn result_of(pending: &mut Pending<u8>) -> Option<Result<Vec<u8>, LedgerClientError>> {
    match Pin::new(pending).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

impl LedgerClient {
    fn new(world: &World, cluster: usize, seed: u64) -> Self {
        let mut chance = Chance::named(seed, "ledger client");
        let identity = u128::from(chance.roll()) << 64 | u128::from(chance.roll());
        Self {
            dispatcher: Dispatcher::new(identity, Way::Gateway),
            actor: Actor::Payer((cluster * world.plan.clients) as u32),
            connection: chance.roll() >> 1,
            gateway: chance.pick(&world.nodes_of(cluster)[0].members),
            chance,
            open: BTreeMap::new(),
            strays: Vec::new(),
            calls: BTreeMap::new(),
            bystander: (0, None),
            contested: CONTESTED,
            has_answered: false,
        }
    }

    /// Lets two callers create the next contested account and transfer, each in a random group.
    fn race(&mut self, world: &World, cluster: usize) {
        let groups = world.plan.asked.topology.clusters[cluster].groups;
        let Some(id) = (groups > 1).then(|| self.contested.next()).flatten() else {
            return;
        };
        for group in [(); 2].map(|()| self.chance.below(groups)) {
            let account = Account::new(id, ledger(Scope { cluster, group }, groups), 3);
            drop(
                self.dispatcher
                    .call(CREATE_ACCOUNTS, account.as_bytes().to_vec()),
            );
            let transfer = contests::transfer(
                world,
                cluster,
                id + CONTESTED.end - CONTESTED.start,
                &mut self.chance,
            );
            drop(
                self.dispatcher
                    .call(CREATE_TRANSFERS, transfer.as_bytes().to_vec()),
            );
        }
    }

    fn receive(&mut self, now: u64, mail: &mut Mail) {
        for (from, letter) in mail.take(self.actor, now) {
            let (Actor::Process(node), Letter::ToPayer(_, message, body)) = (from, letter) else {
                continue;
            };
            let (client, number) = match message {
                Message::Reply(reply) => (reply.client, Some(reply.number)),
                Message::Eviction(eviction) => (eviction.client, None),
                _ => continue,
            };
            let is_answer =
                |(request, ..): &(Request, _, _)| number.is_none_or(|it| it == request.number);
            if self.open.get(&client).is_some_and(is_answer) {
                self.open.remove(&client);
                (self.gateway, self.connection) =
                    (node as usize, self.connection + u64::from(number.is_none()));
                self.dispatcher.told(message, &body, false, Time(now));
            }
        }
    }

    /// Sends the new requests and resends the overdue ones. Returns the time at which the next resend is due.
    fn send(&mut self, world: &World, cluster: usize, mail: &mut Mail) -> Option<u64> {
        let (now, gateways) = (world.now, &world.nodes_of(cluster)[0].members);
        let envelope = Envelope {
            cluster: world.cluster_number(cluster).into(),
            view: 0,
            release: Release::MAX,
            replica: 0,
        };
        let mut due = Vec::new();
        while let Some(next) = self.dispatcher.next_request(Time(now)) {
            let (request, body) = (next.request, Bytes::from(next.body));
            if self.chance.permille(300) {
                let at = now + self.chance.magnitude(MILLISECOND / 10, STRAY_NS);
                self.strays.push((at, request, body.clone()));
            }
            self.open
                .insert(request.client, (request, body.clone(), now + RESEND_NS));
            due.push((self.gateway, request, body));
        }
        for (request, body, again_at) in self.open.values_mut().filter(|open| open.2 <= now) {
            due.push((self.chance.pick(gateways), *request, body.clone()));
            *again_at = now + 1 + self.chance.around(RESEND_NS);
        }
        for (_, request, body) in self.strays.extract_if(.., |stray| stray.0 <= now) {
            due.push((self.chance.pick(gateways), request, body));
        }
        for (gateway, request, body) in due {
            let letter = Letter::Request(self.connection, envelope, request, body);
            mail.send(now, self.actor, Actor::Process(gateway as u32), letter);
        }
        let strays = self.strays.iter().map(|stray| stray.0);
        let held = self.dispatcher.next_due().map(|due| due.0);
        self.open
            .values()
            .map(|open| open.2)
            .chain(held)
            .chain(strays)
            .min()
    }
}

impl Stack {
    /// Lets a region's client and all its callers take a turn.
    pub(super) fn pay_through_client(
        &mut self,
        world: &mut World,
        cluster: usize,
    ) -> Result<(), Broken> {
        let known = self.ledger_clients.remove(&cluster);
        let mut client =
            known.unwrap_or_else(|| LedgerClient::new(world, cluster, self.chance.roll()));
        client.receive(world.now, &mut self.mail);
        let payers = cluster * world.plan.clients..(cluster + 1) * world.plan.clients;
        for payer in payers.clone() {
            self.hear_result(world, &mut client, payer)?;
            self.call(world, &mut client, payer);
        }
        let watched_at = self.watch_bystander(world, &mut client, cluster)?;
        let sent_at = client.send(world, cluster, &mut self.mail);
        let times = self.payers[payers]
            .iter()
            .map(|payer| payer.next_at)
            .chain(sent_at)
            .chain(watched_at);
        if let Some(at) = times.filter(|at| *at > world.now).min() {
            self.mail.wake_by(client.actor, at);
        }
        self.ledger_clients.insert(cluster, client);
        Ok(())
    }

    fn hear_result(
        &mut self,
        world: &World,
        client: &mut LedgerClient,
        number: usize,
    ) -> Result<(), Broken> {
        let call = client.calls.get_mut(&number);
        let Some((operation, result)) =
            call.and_then(|(operation, it)| Some((*operation, result_of(it)?)))
        else {
            return Ok(());
        };
        client.calls.remove(&number);
        let payer = &mut self.payers[number];
        payer.next_at = world.now;
        match result {
            Ok(_) if operation == CREATE_ACCOUNTS => {
                (payer.has_accounts, client.has_answered) = (true, true)
            }
            Ok(results) => {
                let results = <[CreateResult]>::ref_from_bytes(&results).expect("results");
                let payments = std::mem::take(&mut payer.payments);
                let what = What::Answered(payments[0] as u64, results[0].status.get() as u8, 0);
                world.trace.note(world.now, Who::Client(number), what);
                payer.next_at += 1 + client.chance.around(world.plan.think_ns);
                self.payments.answered(world, number, &payments, results)?;
            }
            Err(error) => match (error.to_string(), api::status_of_failed_write(error)) {
                (error, OUTCOME_UNKNOWN)
                    if world.plan.asked.faults.is_empty() && !world.plan.has_backup() =>
                {
                    let text = format!(
                        "requests are isolated: payer {number}: without any fault, {error}"
                    );
                    return Err(Broken::Panicked(text));
                }
                (_, OUTCOME_UNKNOWN) => payer.has_accounts = false,
                (error, status) => {
                    return Err(Broken::Panicked(format!(
                        "answers are truthful: payer {number}: the status {status} says that nothing has changed: {error}"
                    )));
                }
            },
        }
        Ok(())
    }

    /// Makes a payer's next call, or repeats the payer's unanswered call.
    fn call(&mut self, world: &World, client: &mut LedgerClient, number: usize) {
        let payer = &mut self.payers[number];
        if world.now < payer.next_at || payer.payments.is_empty() && self.operator.is_closing {
            return;
        }
        payer.next_at = world.now + 1 + client.chance.around(RESEND_NS);
        let is_waiting = client.calls.contains_key(&number);
        if is_waiting && (world.is_calm || !client.chance.permille(300)) {
            return;
        }
        let (operation, events) = if payer.has_accounts {
            if payer.payments.is_empty() {
                self.choose_payments(world, number);
            }
            let (payments, gateway) = (&self.payers[number].payments, client.gateway);
            let what = What::Asked(payments[0] as u64, 0, CREATE_TRANSFERS, gateway);
            world.trace.note(world.now, Who::Client(number), what);
            (
                CREATE_TRANSFERS,
                self.payments
                    .sent(world, number, payments)
                    .as_bytes()
                    .to_vec(),
            )
        } else {
            (
                CREATE_ACCOUNTS,
                self.bank.accounts(payer.cluster).as_bytes().to_vec(),
            )
        };
        client.calls.insert(
            number,
            (operation, client.dispatcher.call(operation, events)),
        );
    }

    /// Checks the bystander's unanswered call, or makes a new call. Returns the time at which to check again.
    fn watch_bystander(
        &mut self,
        world: &World,
        client: &mut LedgerClient,
        cluster: usize,
    ) -> Result<Option<u64>, Broken> {
        let may_be_erased = world.plan.has_backup();

        let (now, (since, call)) = (world.now, &mut client.bystander);
        if call.as_mut().and_then(result_of).is_some() {
            (*since, *call) = (now, None);
        } else if call.is_some()
            && now - *since > BYSTANDER_NS
            && !self.payments.is_excused(world, *since)
            && !may_be_erased
        {
            let text = format!(
                "requests are isolated: cluster {cluster}: a transfer that depends on nothing has waited for {} ms",
                (now - *since) / MILLISECOND
            );
            return Err(Broken::Panicked(text));
        }
        if self.operator.is_closing || !client.has_answered {
            return Ok(None);
        }
        if call.is_none() && now >= *since + BYSTANDER_PAUSE_NS {
            // The transfer has no accounts, so it fails and leaves no row.
            let groups = world.plan.asked.topology.clusters[cluster].groups;
            let group = client.chance.below(groups);
            let transfer = Transfer::new(
                u128::from(now) << 64,
                ledger(Scope { cluster, group }, groups),
                0,
            );
            (*since, *call) = (
                now,
                Some(
                    client
                        .dispatcher
                        .call(CREATE_TRANSFERS, transfer.as_bytes().to_vec()),
                ),
            );
            client.race(world, cluster);
        }
        Ok(Some(now + BYSTANDER_PAUSE_NS))
    }
}

impl World {
    /// Checks that no contested account id exists in two groups of a cluster.
    pub(super) fn judge_contested_accounts(&self) -> Result<(), Broken> {
        for id in CONTESTED {
            let has_it = |scope: &Scope| {
                self.newest(*scope, |it| it.account(id))
                    .flatten()
                    .is_some_and(|one| self.is_ledger_of(*scope, one.ledger.get()))
            };
            let holders = Vec::from_iter(self.scopes().filter(has_it).map(|scope| scope.cluster));
            if let Some(same) = holders.windows(2).find(|pair| pair[0] == pair[1]) {
                let text = format!(
                    "account ids are unique: two groups of cluster {} have account {id}",
                    same[0]
                );
                return Err(Broken::Panicked(text));
            }
        }
        Ok(())
    }
}
