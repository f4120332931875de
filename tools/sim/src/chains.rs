//! The `chains` workload, in which clients make atomic payments across groups by two-phase commit.
//!
//! - A client coordinates its own transactions with the production code ([`transaction`]), and
//!   sends each sub-request as an ordinary request.
//! - On a map the clusters are regions ([`crate::federation`]), and most transactions involve
//!   another region.
//! - Occasionally a client abandons a transaction, coordinates the same one as another client, or
//!   resolves abandoned ones.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use ledger::account::{Account, AccountFlags};
use ledger::instruction::operation;
use ledger::transaction::{Answer, number};
use ledger::transfer::{Transfer, TransferFlags};
use net::request::Consistency;
use transaction::border::{self, Verdict};
use transaction::carrier::{Across, Carrier, Chain};
use transaction::resolver::{PATIENCE_NS, Resolver};
use transaction::{Ask, decisions};
use zerocopy::{FromBytes, IntoBytes};

use crate::chance::Chance;
use crate::federation::{Federation, account_id, address_of, scope_of};
use crate::history::{Done, Request};
use crate::machine::is_write;

/// The number of accounts in each group. The first lends to the others, which may not be overdrawn.
pub(crate) const ACCOUNTS: u64 = 4;

/// The client's current activity.
enum At {
    Nothing,
    Chain(Box<Carrier>),
    LeftAlone(Box<Resolver>),
    /// The client reports the outcome of a transaction to other regions.
    News,
}

/// The generator of `chains` requests. There is one per client.
pub struct ChainsWorkload {
    chance: Chance,
    client: usize,
    cluster: usize,
    groups: u64,
    requests: u64,
    chains: u32,
    at: At,
    asks: Vec<Ask>,
    answers: Vec<Bytes>,
    /// Groups whose accounts exist.
    opened: BTreeMap<u64, ()>,
    /// The latest timestamp that a reply has contained.
    latest: u64,
    /// The number of the request that carries the first unanswered sub-request.
    sent: Option<u64>,
    pub(crate) federation: Option<Rc<Federation>>,
}

impl std::fmt::Debug for ChainsWorkload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ChainsWorkload({}, {} chains)", self.client, self.chains)
    }
}

impl ChainsWorkload {
    /// Creates the workload for one client of a cluster.
    #[must_use]
    pub fn new(client: usize, cluster: usize, groups: u64, seed: u64) -> Self {
        Self {
            chance: Chance::named(seed.wrapping_add(client as u64), "chains"),
            client,
            cluster,
            groups,
            requests: 0,
            chains: 0,
            at: At::Nothing,
            asks: Vec::new(),
            answers: Vec::new(),
            opened: BTreeMap::new(),
            latest: 0,
            sent: None,
            federation: None,
        }
    }

    /// Returns the next request.
    pub fn next_request(&mut self) -> Request {
        if let Some(group) = (0..self.groups).find(|group| !self.opened.contains_key(group)) {
            return self.request(group, operation::CREATE_ACCOUNTS, self.accounts(group));
        }
        if !matches!(self.at, At::Nothing) && self.chance.permille(15) {
            // The client abandons its work halfway, as a crashed coordinator would.
            self.at = At::Nothing;
        }
        loop {
            if matches!(self.at, At::Nothing) {
                self.begin();
            }
            let ask = self.asks[self.answers.len()].clone();
            let body = match self.border() {
                None => ask.body,
                // The sub-request was sent before, and the other region did not answer.
                Some(_) if self.sent.is_some() => {
                    self.answered(Bytes::new());
                    continue;
                }
                Some((verdicts, _)) => border::passed(&verdicts),
            };
            if body.is_empty() {
                self.replied(&Bytes::new());
                continue;
            }
            let request = self.request(ask.group, ask.operation, body.into());
            self.sent = Some(request.number);
            return request;
        }
    }

    /// Applies the remote region's peering policy to the next sub-request. Returns `None` if the
    /// sub-request is local.
    fn border(&self) -> Option<(Vec<Verdict>, bool)> {
        self.federation
            .as_ref()?
            .border(self.cluster, &self.asks[self.answers.len()])
    }

    fn accounts(&self, group: u64) -> Bytes {
        match &self.federation {
            None => accounts(group, group as u32 + 1),
            Some(regions) if self.decides() => {
                Bytes::copy_from_slice(decisions::accounts(&regions.map).as_bytes())
            }
            Some(regions) => accounts(group, regions.ledger(self.cluster, group)),
        }
    }

    /// Returns whether the client's cluster is a decision cluster, which has no payments of its
    /// own.
    fn decides(&self) -> bool {
        self.federation
            .as_ref()
            .is_some_and(|regions| regions.region(self.cluster).decides)
    }

    /// Assigns the events of a transaction to regions. The same transaction always gets the same
    /// regions, but each coordinator chooses the decision cluster itself.
    fn spread(&mut self, chain: &mut Chain) {
        let Some(regions) = &self.federation else {
            return;
        };
        let mut chance = Chance::named((chain.number >> 32) as u64, "regions");
        let (local_cluster, mut leaves) = (self.cluster, false);
        chain.number += 1 << 96;
        for (place, (group, event)) in chain.events.iter_mut().enumerate() {
            let cluster = if place > 0 && chance.permille(600) {
                chance.place(regions.deciders.start)
            } else {
                local_cluster
            };
            leaves |= cluster != local_cluster;
            // Another client that coordinates the same transaction may be in another region, so the
            // ids include the region.
            event.id = (event.id.get() | (local_cluster as u128) << 48).into();
            event.ledger = regions.ledger(cluster, *group).into();
            *group = address_of(cluster, *group);
        }
        let decider = regions
            .deciders
            .clone()
            .nth(self.chance.place(regions.deciders.len() + 1));
        chain.across = leaves.then(|| Across {
            home: regions.local_cluster(local_cluster).cluster,
            decider: decider.map(|cluster| address_of(cluster, 0)),
        });
    }

    /// Returns a request to the given group that is certain to be a write.
    pub fn write_to(&mut self, group: u64) -> Request {
        self.request(group, operation::PULSE, Bytes::new())
    }

    fn request(&mut self, group: u64, operation: u8, payload: Bytes) -> Request {
        self.requests += 1;
        Request {
            number: (self.client as u64 + 1) << 32 | self.requests,
            scope: scope_of(group, self.cluster),
            operation,
            payload,
            consistency: Consistency::Linearizable,
            is_once: false,
            is_repeat: false,
        }
    }

    fn begin(&mut self) {
        let asks = if self.chance.permille(100) || self.decides() {
            let group = self.chance.below(self.groups);
            // Half of the time the resolver's clock is ahead by the timeout, so that it also
            // resolves transactions that are still in progress.
            let early = self.chance.below(2) * PATIENCE_NS;
            let local_cluster = self
                .federation
                .as_ref()
                .map(|regions| regions.local_cluster(self.cluster));
            // Clients of a decision cluster get no timestamps from transactions. They occasionally
            // treat every transaction as overdue instead.
            let now = if self.decides() && self.chance.permille(10) {
                u64::MAX
            } else {
                self.latest + early
            };
            let (resolver, ask) = Resolver::begin_at(group, now, local_cluster, 0);
            self.at = At::LeftAlone(Box::new(resolver));
            vec![ask]
        } else {
            // Two clients may coordinate each transaction: its owner and the owner's neighbour.
            let (owner, chain) = if self.chance.permille(100) && self.chains > 0 {
                (
                    self.client ^ 1,
                    1 + self.chance.below(self.chains.into()) as u32,
                )
            } else {
                self.chains += 1;
                (self.client, self.chains)
            };
            let mut chain = Chain {
                across: None,
                number: number(self.cluster as u64, owner as u32 + 1, chain, 0),
                events: events(owner, chain, self.groups),
            };
            self.spread(&mut chain);
            let mut carrier = Carrier::new(vec![chain], self.latest);
            let asks = carrier.asks();
            self.at = At::Chain(Box::new(carrier));
            asks
        };
        self.send_round(asks);
    }

    fn send_round(&mut self, asks: Vec<Ask>) {
        if asks.is_empty() {
            self.at = At::Nothing;
        }
        self.answers.clear();
        self.sent = None;
        self.asks = asks;
    }

    /// Updates the client's knowledge from an answer.
    pub fn learn(&mut self, done: &Done) {
        let request = &done.request;
        if request.operation == operation::CREATE_ACCOUNTS {
            self.opened.insert(request.scope.group, ());
        }
        if is_write(request.operation)
            && request.scope.cluster == self.cluster
            && let Ok(answers) = <[Answer]>::ref_from_bytes(&done.reply)
        {
            let moments = answers.iter().map(|answer| answer.timestamp.get());
            self.latest = moments.fold(self.latest, u64::max);
        }
        if self.sent == Some(request.number) {
            self.replied(&done.reply);
        }
    }

    /// Handles a group's reply to the current sub-request.
    fn replied(&mut self, reply: &Bytes) {
        self.answered(match self.border() {
            None => reply.clone(),
            Some((verdicts, decides)) => border::reply(&verdicts, &mut &reply[..], decides).into(),
        });
    }

    fn answered(&mut self, answer: Bytes) {
        self.sent = None;
        self.answers.push(answer);
        if self.answers.len() < self.asks.len() {
            return;
        }
        let answers = std::mem::take(&mut self.answers);
        let asks = match &mut self.at {
            At::Nothing | At::News => Vec::new(),
            At::Chain(carrier) => {
                carrier.answered(&answers).expect("answers to these");
                let mut asks = carrier.asks();
                if asks.is_empty() {
                    asks = carrier.news();
                    self.at = At::News;
                }
                asks
            }
            At::LeftAlone(resolver) => resolver.answered(&answers).expect("answers to these"),
        };
        self.send_round(asks);
    }
}

/// Returns the request body that creates a group's accounts.
fn accounts(group: u64, ledger: u32) -> Bytes {
    let account = |number: u64| Account {
        id: account_id(group, number).into(),
        ledger: ledger.into(),
        code: 3.into(),
        flags: match number {
            0 => 0,
            _ => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0,
        }
        .into(),
        ..Account::default()
    };
    let all: Vec<Account> = (0..ACCOUNTS).map(account).collect();
    Bytes::copy_from_slice(all.as_bytes())
}

/// Returns the events of a client's transaction, each with its group. The same arguments always
/// give the same events. `user_data_64` holds the number of events.
fn events(client: usize, chain: u32, groups: u64) -> Vec<(u64, Transfer)> {
    let mut chance = Chance::named(u64::from(chain), "chain");
    let length = 2 + chance.below(3);
    let first = chance.below(groups);
    let event = |place: u64| {
        let group = match place {
            1 => (first + 1) % groups,
            _ => (first + chance.below(2)) % groups,
        };
        // Two of three payments come from the lending account, so that the other accounts have
        // money to spend.
        let from = chance.below(3).saturating_sub(1) * (1 + chance.below(ACCOUNTS - 1));
        let to = (from + 1 + chance.below(ACCOUNTS - 1)) % ACCOUNTS;
        let is_last = place + 1 == length;
        let transfer = Transfer {
            id: (u128::from(chain) << 64 | (client as u128 + 1) << 16 | u128::from(place)).into(),
            debit_account_id: account_id(group, from).into(),
            credit_account_id: account_id(group, to).into(),
            amount: u128::from(1 + chance.below(100)).into(),
            user_data_64: length.into(),
            ledger: (group as u32 + 1).into(),
            code: 7.into(),
            flags: if is_last {
                TransferFlags::NONE
            } else {
                TransferFlags::LINKED
            }
            .0
            .into(),
            ..Transfer::default()
        };
        (group, transfer)
    };
    (0..length).map(event).collect()
}
