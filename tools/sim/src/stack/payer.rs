//! A client of the gateways, which has one request in flight at a time, like a TigerBeetle client.
//!
//! - It sends a request to one or two gateways, and resends it to others until it is answered.
//! - In worlds with faults it occasionally abandons its session, and repeats the unanswered payments in
//!   a new session.
//! - It repeats earlier payments, and payments that another client is sending at the same time.
//! - Between payments it either reads all balances, or looks up recent payments, including those in progress.
//! - It races with other clients to use the same transfer id (see [`contests`]).

pub(super) mod contests;

use bytes::Bytes;
use ledger::account::Account;
use ledger::status::CreateResult;
use ledger::transfer::Transfer;
use net::tigerbeetle::Release;
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::message::{Envelope, Message, Request};
use net::tigerbeetle::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS, REGISTER, REGISTER_BYTES,
};
use zerocopy::{FromBytes, IntoBytes};

use crate::chance::Chance;
use crate::stack::mail::{Letter, Mail};
use crate::stack::{Actor, MILLISECOND, Stack};
use crate::trace::{What, Who};
use crate::traits::Trait;
use crate::verdict::Broken;
use crate::world::World;

/// The mean time after which an unanswered request is sent to another gateway.
pub(super) const RESEND_NS: u64 = 400 * MILLISECOND;

/// A paying client. There is one per client machine.
pub(super) struct Payer {
    number: usize,
    pub(super) cluster: usize,
    gateways: Vec<usize>,
    chance: Chance,
    /// The number of the current connection. Each session uses a new connection.
    connection: u64,
    client: u128,
    /// The session number, or 0 until the session is registered.
    session: u64,
    requests: u32,
    view: u32,
    /// The context of the last reply, which the next request echoes.
    context: u128,
    pub(super) has_accounts: bool,
    sent: Option<(Request, Bytes)>,
    /// The payments of the request that was sent, or that is to be sent next.
    pub(super) payments: Vec<usize>,
    /// A transfer id that another payer is sending, and that this payer should send too in order to race with it.
    contested: Option<u128>,
    pub(super) next_at: u64,
}

impl Payer {
    pub(super) fn new(world: &World, number: usize) -> Self {
        let cluster = number / world.plan.clients;
        Self {
            number,
            cluster,
            gateways: world.nodes_of(cluster)[0].members.clone(),
            chance: Chance::named(world.plan.seed.wrapping_add((number as u64) << 32), "payer"),
            connection: 0,
            client: 0,
            session: 0,
            requests: 0,
            view: 0,
            context: 0,
            has_accounts: false,
            sent: None,
            payments: Vec::new(),
            contested: None,
            next_at: 0,
        }
    }

    pub(super) const fn actor(&self) -> Actor {
        Actor::Payer(self.number as u32)
    }

    /// Returns a payment for which the payer is still waiting for an answer.
    pub(super) fn waits_for(&self) -> Option<usize> {
        self.payments.first().copied()
    }

    /// Ends the session. Unanswered payments are kept, and repeated from the next session.
    fn hang_up(&mut self, now: u64, mail: &mut Mail) {
        for gateway in &self.gateways {
            mail.send(
                now,
                self.actor(),
                Actor::Process(*gateway as u32),
                Letter::Closed(self.connection),
            );
        }
        (self.session, self.sent) = (0, None);
    }

    /// Starts a new session, because the cluster has forgotten the old one. The cluster may have been
    /// formatted again or restored, so the accounts are recreated.
    pub(super) fn start_over(&mut self, now: u64, mail: &mut Mail) {
        self.hang_up(now, mail);
        self.has_accounts = false;
    }

    fn begin(&mut self, operation: u8, body: Vec<u8>) {
        self.requests += 1;
        if operation == REGISTER {
            self.connection += 1;
            self.client = u128::from(self.chance.roll()) << 64 | u128::from(self.chance.roll());
            (self.requests, self.context) = (0, 0);
        }
        let request = Request {
            parent: self.context,
            client: self.client,
            session: self.session,
            timestamp: 0,
            number: self.requests,
            operation,
            latency: 0,
            checksum: self.client ^ u128::from(self.requests),
        };
        self.sent = Some((request, body.into()));
    }

    /// Sends the current request to a gateway, and sometimes also to a second one. The first
    /// attempt mostly goes to the leader's gateway.
    fn send(&mut self, is_first: bool, world: &World, mail: &mut Mail) {
        let (now, cluster) = (world.now, world.cluster_number(self.cluster));
        let (request, body) = self.sent.clone().expect("it has a request");
        let leader = self.gateways[self.view as usize % self.gateways.len()];
        for copy in 0..1 + u8::from(self.chance.permille(300)) {
            let is_to_leader = is_first && copy == 0 && self.chance.permille(600);
            let gateway = if is_to_leader {
                leader
            } else {
                self.chance.pick(&self.gateways)
            };
            let envelope = Envelope {
                cluster: cluster.into(),
                // The payer often raises the TigerBeetle protocol's view number. A follower's gateway
                // serves a request at once only if the request's view differs from the gateway's.
                view: self.view + u32::from(self.chance.permille(600)),
                release: Release::MAX,
                replica: 0,
            };
            let letter = Letter::Request(self.connection, envelope, request, body.clone());
            mail.send(now, self.actor(), Actor::Process(gateway as u32), letter);
        }
        self.next_at = now + 1 + self.chance.around(RESEND_NS);
    }
}

impl Stack {
    /// Lets a payer read its answers, and send what is due.
    pub(super) fn pay(&mut self, world: &World, number: usize) -> Result<(), Broken> {
        let (now, actor) = (world.now, self.payers[number].actor());
        for (_, letter) in self.mail.take(actor, now) {
            if let Letter::ToPayer(envelope, message, body) = letter {
                self.hear(world, number, envelope.view, message, &body)?;
            }
        }
        let payer = &mut self.payers[number];
        if now < payer.next_at {
            return Ok(());
        }
        let has_faults = !world.is_calm && !world.plan.asked.faults.is_empty();
        if payer.sent.is_some() && has_faults && payer.chance.permille(150) {
            payer.hang_up(now, &mut self.mail);
        }
        let is_first = payer.sent.is_none();
        if is_first && !self.begin_request(world, number) {
            return Ok(());
        }
        let payer = &mut self.payers[number];
        payer.send(is_first, world, &mut self.mail);
        self.mail.wake(actor, payer.next_at);
        Ok(())
    }

    /// Makes the payer's next request. Returns false if it has nothing more to do.
    fn begin_request(&mut self, world: &World, number: usize) -> bool {
        let payer = &mut self.payers[number];
        let is_closing = self.operator.is_closing || self.payments.are_enough(world);
        if payer.payments.is_empty() && is_closing {
            return false;
        }
        if payer.session == 0 {
            payer.begin(REGISTER, vec![0; REGISTER_BYTES]);
            return true;
        }
        if !payer.has_accounts {
            let accounts = self.bank.accounts(payer.cluster);
            payer.begin(
                CREATE_ACCOUNTS,
                batch(accounts.as_bytes(), size_of::<Account>()),
            );
            return true;
        }
        // Rules may hide a ledger from the payers.
        let may_look = payer.payments.is_empty() && !world.plan.has(Trait::Rules);
        if may_look && payer.chance.permille(300) {
            let ids = (self.payments).look_up(number, payer.cluster, world.now, &mut payer.chance);
            payer.begin(LOOKUP_TRANSFERS, batch(ids.as_bytes(), size_of::<u128>()));
            return true;
        }
        if may_look && payer.chance.permille(200) {
            let accounts = self.bank.accounts(payer.cluster);
            let ids = Vec::from_iter(accounts.iter().map(|account| account.id));
            self.payments.read_balances(number, ids.len(), world.now);
            payer.begin(LOOKUP_ACCOUNTS, batch(ids.as_bytes(), size_of::<u128>()));
            return true;
        }
        if payer.payments.is_empty() {
            if self.contest(world, number) {
                return true;
            }
            self.choose_payments(world, number);
        }
        let payer = &mut self.payers[number];
        let transfers = self.payments.sent(world, number, &payer.payments);
        payer.begin(
            CREATE_TRANSFERS,
            batch(transfers.as_bytes(), size_of::<Transfer>()),
        );
        let what = What::Asked(
            payer.payments[0] as u64,
            0,
            CREATE_TRANSFERS,
            payer.gateways[0],
        );
        world.trace.note(world.now, Who::Client(number), what);
        true
    }

    pub(super) fn choose_payments(&mut self, world: &World, number: usize) {
        let (cluster, chance) = (self.payers[number].cluster, &mut self.chance);
        let mut payments = Vec::new();
        for _ in 0..chance.pick(&[1, 1, 1, 2, 3, 8]) {
            let earlier = self
                .payments
                .earlier(world, cluster, chance)
                .filter(|_| chance.permille(150));
            payments.push(
                match earlier.filter(|earlier| !payments.contains(earlier)) {
                    Some(earlier) => earlier,
                    // These pending transfers stay open long enough for an officer to freeze their
                    // accounts meanwhile.
                    None if world.plan.has(Trait::Rules) && chance.permille(250) => {
                        let hold = self.payments.any_hold(cluster, chance);
                        let draw = |number| self.bank.hold_or_end(cluster, number, hold, chance);
                        self.payments.add(cluster, draw)
                    }
                    None => {
                        let pendings = self.payments.pendings(world, cluster);
                        let draw = |number| self.bank.payment(cluster, number, &pendings, chance);
                        self.payments.add(cluster, draw)
                    }
                },
            );
        }
        let is_idle = |other: &&mut Payer| {
            other.cluster == cluster
                && other.number != number
                && other.sent.is_none()
                && other.payments.is_empty()
                && (other.has_accounts || !world.plan.has(Trait::LedgerClient))
        };
        if let Some(twin) = self
            .payers
            .iter_mut()
            .find(is_idle)
            .filter(|_| chance.permille(200))
        {
            (twin.payments, twin.next_at) = (payments.clone(), world.now + chance.below(200_000));
            self.mail.wake(twin.actor(), twin.next_at);
        }
        self.payers[number].payments = payments;
    }

    fn hear(
        &mut self,
        world: &World,
        number: usize,
        view: u32,
        message: Message,
        body: &[u8],
    ) -> Result<(), Broken> {
        let payer = &mut self.payers[number];
        let mut pause_ns = 0;
        match (message, &payer.sent) {
            (Message::Eviction(eviction), _) if eviction.client == payer.client => {
                payer.start_over(world.now, &mut self.mail);
            }
            (Message::Reply(reply), Some((sent, _))) if reply.request_checksum == sent.checksum => {
                (payer.sent, payer.view, payer.context) = (None, view, reply.context);
                match reply.operation {
                    REGISTER => payer.session = reply.commit,
                    CREATE_ACCOUNTS => payer.has_accounts = true,
                    LOOKUP_TRANSFERS => {
                        let found = Batches::parse(body, size_of::<Transfer>()).expect("batches");
                        let found = <[Transfer]>::ref_from_bytes(found.elements()).expect("rows");
                        self.payments.looked_up(number, found, world.now)?;
                    }
                    LOOKUP_ACCOUNTS => {
                        let found = Batches::parse(body, size_of::<Account>()).expect("batches");
                        let found = <[Account]>::ref_from_bytes(found.elements()).expect("rows");
                        (self.payments).balances_read(number, payer.cluster, found, world.now)?;
                    }
                    // If several payers race for a transfer id, only the ledgers are checked, and not the answer.
                    _ if payer.payments.is_empty() => {}
                    _ => {
                        let results = Batches::parse(body, size_of::<CreateResult>())
                            .expect("a list of batches");
                        let results =
                            <[CreateResult]>::ref_from_bytes(results.elements()).expect("results");
                        let payments = std::mem::take(&mut payer.payments);
                        let what = What::Answered(
                            payments[0] as u64,
                            results[0].status.get() as u8,
                            reply.commit,
                        );
                        world.trace.note(world.now, Who::Client(number), what);
                        self.payments.answered(world, number, &payments, results)?;
                        pause_ns = payer.chance.around(world.plan.think_ns);
                        payer.has_accounts &= !payer.chance.permille(30);
                    }
                }
            }
            _ => return Ok(()),
        }
        payer.next_at = world.now + 1 + pause_ns;
        self.mail.wake(payer.actor(), payer.next_at);
        Ok(())
    }
}

/// Encodes a request body that has one batch of these elements.
fn batch(elements: &[u8], element_bytes: usize) -> Vec<u8> {
    let mut body = elements.to_vec();
    batches::close(
        &mut body,
        0,
        &[(elements.len() / element_bytes) as u16],
        element_bytes,
    );
    body
}
