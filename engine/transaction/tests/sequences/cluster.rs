//! The ledgers of one cluster, and coordinators whose requests are delivered one at a time.

use ledger::account::Account;
use ledger::change::{Change, ChangeEvent, ChangesFilter};
use ledger::instruction::operation;
use ledger::status::CreateResult;
use ledger::transfer::{Transfer, TransferFlags};
use machine::ids::Index;
use machine::levels::LEVEL_MAX;
use machine::state_machine::{Command, StateMachine};
use transaction::resolver::{PATIENCE_NS, Resolver};
use transaction::sequence::{Chain, IntentCoordinator, Member};
use transaction::{Ask, numbers};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::bank::Bank;

pub(crate) type Cluster = Bank<()>;

impl Cluster {
    pub(crate) fn new(groups: u64, accounts: &[Account]) -> Self {
        let mut cluster = Self::empty((), (0..groups).collect(), groups).at_level(LEVEL_MAX);
        for account in accounts {
            let group = cluster.group_of(account.ledger.get());
            cluster.send(group, operation::CREATE_ACCOUNTS, account.as_bytes());
        }
        cluster
    }

    pub(crate) fn group_of(&self, ledger: u32) -> u64 {
        u64::from(ledger) % self.groups.len() as u64
    }

    /// Executes a batch in one group, and returns its results.
    pub(crate) fn create(&mut self, group: u64, events: &[Transfer]) -> Vec<CreateResult> {
        let reply = self.send(group, operation::CREATE_TRANSFERS, events.as_bytes());
        let results = <[CreateResult]>::ref_from_bytes(&reply);
        results.expect("results").to_vec()
    }

    /// Executes a batch as a client session does. Returns `None` if it must wait.
    pub(crate) fn write(&mut self, group: u64, operation: u8, payload: &[u8]) -> Option<Vec<u32>> {
        if self.groups[group as usize]
            .hooks()
            .waiting
            .is_held(operation, payload)
        {
            let command = Command {
                index: Index(self.log.len() as u64),
                time: self.now,
                operation,
                payload,
            };
            self.groups[group as usize].hooks_mut().note_held(command);
            return None;
        }
        let reply = self.send(group, operation, payload);
        Some(super::statuses(
            <[CreateResult]>::ref_from_bytes(&reply).expect("results"),
        ))
    }

    /// Returns a coordinator that runs every chain of a request as a transaction.
    pub(crate) fn coordinator(&self, request: u64, events: &[Transfer]) -> Coordinator {
        Coordinator::new(self.members(request, events))
    }

    /// Acts as [`Self::coordinator`], and checks the ids against all groups.
    pub(crate) fn checking_coordinator(&self, request: u64, events: &[Transfer]) -> Coordinator {
        let sequence = IntentCoordinator::new(self.members(request, events), 0, &[]);
        Coordinator::of(sequence.unique_among(self.groups.len() as u64, false))
    }

    fn members(&self, request: u64, events: &[Transfer]) -> Vec<Member> {
        let imports = events[0].flags().has(TransferFlags::IMPORTED);
        let member = |(at, chain): (u16, &[Transfer])| {
            let with_group = |event: &Transfer| (self.group_of(event.ledger.get()), *event);
            let mut member = Member::from(Chain {
                number: numbers::first(7, 1, request, at, chain.iter()),
                events: chain.iter().map(with_group).collect(),
                across: None,
            });
            member.imports = imports;
            member
        };
        (0..).zip(chains(events)).map(member).collect()
    }

    /// Lets a group's resolver end all transactions, as if they had been open for too long.
    pub(crate) fn resolve(&mut self, group: u64) {
        self.resolve_at(group, self.now + 2 * PATIENCE_NS);
    }

    /// Lets a group's resolver end the transactions that count as abandoned at this time.
    pub(crate) fn resolve_at(&mut self, group: u64, now: u64) {
        let (resolver, first) = Resolver::begin(group, now);
        self.run_resolver(resolver, first, Self::execute);
    }

    /// Returns all changes of a group, without their timestamps.
    pub(crate) fn changes(&self, group: u64) -> Vec<ChangeEvent> {
        let (mut all, mut filter) = (Vec::new(), ChangesFilter::new_zeroed());
        filter.limit.set(1_000);
        loop {
            let (ledger, mut reply) = (&self.groups[group as usize], Vec::new());
            ledger.query(operation::GET_CHANGES, filter.as_bytes(), &mut reply);
            let page = <[Change]>::ref_from_bytes(&reply).expect("changes");
            let Some(last) = page.last() else {
                return all;
            };
            filter.number_min = last.number + 1;
            let changes = page.iter().filter(|one| !one.event.is_placeholder());
            all.extend(changes.map(|change| ChangeEvent {
                timestamp: 0.into(),
                transfer_timestamp: 0.into(),
                debit_account_timestamp: 0.into(),
                credit_account_timestamp: 0.into(),
                ..change.event
            }));
        }
    }
}

pub(crate) fn chains(events: &[Transfer]) -> impl Iterator<Item = &[Transfer]> {
    events.split_inclusive(|event| !event.flags().has(TransferFlags::LINKED))
}

/// A coordinator with the requests of its current round.
pub(crate) struct Coordinator {
    pub(crate) sequence: IntentCoordinator,
    requests: Vec<Ask>,
    answers: Vec<Vec<u8>>,
    pub(crate) rounds: u32,
}

impl Coordinator {
    pub(crate) fn new(members: Vec<Member>) -> Self {
        Self::of(IntentCoordinator::new(members, 0, &[]))
    }

    fn of(mut sequence: IntentCoordinator) -> Self {
        Self {
            requests: sequence.asks(),
            sequence,
            answers: Vec::new(),
            rounds: 0,
        }
    }

    /// Delivers the next request, and returns false if the coordinator has finished.
    pub(crate) fn step(&mut self, cluster: &mut Cluster) -> bool {
        let Some(request) = self.requests.get(self.answers.len()) else {
            return false;
        };
        self.answers.push(cluster.execute(request));
        if self.answers.len() == self.requests.len() {
            let answers = std::mem::take(&mut self.answers);
            self.sequence.answered(&answers).expect("answers");
            (self.sequence.take_news().iter()).for_each(|news| drop(cluster.execute(news)));
            (self.requests, self.rounds) = (self.sequence.asks(), self.rounds + 1);
            assert!(self.rounds < 20_000, "the request never ends");
        }
        true
    }

    pub(crate) fn pause_ns(&self) -> u64 {
        self.sequence.pause_ns()
    }

    pub(crate) fn finish(&mut self, cluster: &mut Cluster) -> Vec<CreateResult> {
        while self.step(cluster) {}
        self.sequence.results().concat()
    }
}
