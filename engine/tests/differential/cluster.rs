//! A gateway's coordinator and the ledgers of its groups, connected without I/O.

use std::sync::Arc;

use bytes::Bytes;
use engine::coordinator::{ClientConnectionId, Coordinator, Effect};
use engine::gateway::with_sessions;
use engine::sessions::SESSION_OF;
use engine::sessions::Sessions;
use engine::{Admission, Asker, Command, GroupId, Index, Layout, NodeAddress, StateMachine};
use ledger::change::{Change, ChangeEvent, ChangesFilter};
use ledger::instruction::operation::GET_CHANGES;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use machine::ids::Time;
use machine::ownership::is_misrouted;
use machine::state_machine::Refusal;
use net::request::{RequestHead, Status};
use net::tigerbeetle::Release;
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::message::{Announced, Envelope, Message, Request};
use net::tigerbeetle::operation::{REGISTER, REGISTER_BYTES};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes};

use super::splitter::Splitter;

pub(super) const LIMITS: Limits = Limits {
    accounts_max: 10_000,
    transfers_max: 100_000,
    pendings_max: 20_000,
    chapter_rows: 0,
    unshelved_max: 100_000,
};

/// The state of a request after one step.
pub(super) enum Progress {
    Running,
    /// The coordinator has nothing more to do, although it has not replied.
    Stuck,
    /// The request has ended with this commit number and this body.
    Replied(u64, Bytes),
}

/// The groups, and one client with a gateway of its own.
pub(super) struct Cluster {
    pub(super) groups: Vec<Sessions<Ledger>>,
    /// The wall-clock time of the groups.
    pub(super) wall: u64,
    coordinator: Coordinator,
    now: Time,
    index: u64,
    /// The number of sub-requests that the groups have answered.
    pub(super) messages: usize,
    client: u128,
    session: u64,
    number: u32,
    /// The `context` field of the last reply, and the value that the current request sends back as its
    /// `parent`.
    context: u128,
    parent: u128,
    /// Simulates the operator and the nodes' services that split groups. `None` if this cluster has no splits.
    pub(super) splitter: Option<Splitter>,
    layout: Layout,
}

impl Cluster {
    /// Creates a cluster, and registers its only client.
    pub(super) fn new(groups: u64) -> Self {
        Self::with_transfers_max(groups, LIMITS.transfers_max)
    }

    /// Acts as [`Self::new`], with this limit on the transfers of each group.
    pub(super) fn with_transfers_max(groups: u64, transfers_max: usize) -> Self {
        let limits = Limits {
            transfers_max,
            ..LIMITS
        };
        Self::of(groups, limits, machine::levels::LEVEL_MAX)
    }

    pub(super) fn at_level(groups: u64, level: u8) -> Self {
        Self::of(groups, LIMITS, level)
    }

    fn of(groups: u64, limits: Limits, level: u8) -> Self {
        let group = |group| {
            let ledger = Ledger::new(limits).expect("sound limits");
            let mut machine = with_sessions(GroupId(group), ledger);
            machine.hooks_mut().assign_group(group, groups);
            machine.hooks_mut().raise(level);
            machine
        };
        let node = NodeAddress {
            id: 1,
            address: ([127, 0, 0, 1], 4_000).into(),
        };
        let mut cluster = Self::without_groups(Layout::new(1, vec![node], 1, groups), 7);
        cluster.groups = (0..groups).map(group).collect();
        cluster.register();
        cluster
    }

    fn without_groups(layout: Layout, client: u128) -> Self {
        Self {
            groups: Vec::new(),
            wall: 1_000_000_000_000,
            coordinator: Coordinator::new(layout.clone(), 0, Arc::default()),
            layout,
            context: 0,
            parent: 0,
            splitter: None,
            now: Time(1),
            index: 0,
            messages: 0,
            client,
            session: 0,
            number: 0,
        }
    }

    fn register(&mut self) {
        let effects = self.request(REGISTER, vec![0; REGISTER_BYTES]);
        self.session = self.finish(effects).expect("a session").0;
    }

    /// Registers another client, which can send requests only while this cluster [lends](Self::lend) it the groups.
    pub(super) fn another_client(&mut self, client: u128) -> Self {
        let mut other = Self::without_groups(self.layout.clone(), client);
        self.lend(&mut other, Self::register);
        other
    }

    pub(super) fn lend<T>(&mut self, other: &mut Self, work: impl FnOnce(&mut Self) -> T) -> T {
        std::mem::swap(&mut self.groups, &mut other.groups);
        (other.index, other.wall) = (self.index, self.wall);
        let result = work(other);
        std::mem::swap(&mut self.groups, &mut other.groups);
        (self.index, self.wall) = (other.index, other.wall);
        result
    }

    /// Replaces the gateway's coordinator by a new one with empty caches.
    pub(super) fn restart_coordinator(&mut self) {
        self.coordinator = Coordinator::new(self.layout.clone(), 0, Arc::default());
    }

    /// Makes the cluster's first split, without telling any coordinator.
    pub(super) fn split_off(&mut self, ledger: u32) {
        let mut splitter = Splitter::new(0, self.groups.len() as u64);
        splitter.begin(ledger);
        while splitter.is_splitting() {
            (self.index, self.wall) = (self.index + 1, self.wall + 50_000);
            splitter.advance(&mut self.groups, Index(self.index), self.wall);
        }
    }

    /// Applies a command to one group, without a session.
    pub(super) fn apply(&mut self, group: usize, operation: u8, payload: &[u8]) {
        self.index += 1;
        let command = Command {
            index: Index(self.index),
            time: self.wall,
            operation,
            payload,
        };
        self.groups[group].apply(command, &mut Vec::new());
    }

    /// Replaces the gateway's coordinator by that of a ledger client, which assumes that each request is started
    /// only once.
    pub(super) fn of_client(self) -> Self {
        let coordinator = Coordinator::of_client(self.layout.clone(), Arc::default());
        Self {
            coordinator,
            ..self
        }
    }

    /// Sends a new request with these batches, and returns the results of all batches.
    pub(super) fn call<T, R>(&mut self, operation: u8, batches: &[&[T]]) -> Vec<R>
    where
        T: IntoBytes + Immutable,
        R: FromBytes,
    {
        self.try_call(operation, batches).expect("a reply")
    }

    /// Acts as [`Self::call`], but returns `None` if the request gets no reply.
    pub(super) fn try_call<T, R>(&mut self, operation: u8, batches: &[&[T]]) -> Option<Vec<R>>
    where
        T: IntoBytes + Immutable,
        R: FromBytes,
    {
        (self.number, self.parent) = (self.number + 1, self.context);
        self.repeat(operation, batches)
    }

    /// Sends a request under the previous request's number. Returns `None` if it gets no reply.
    pub(super) fn repeat<T, R>(&mut self, operation: u8, batches: &[&[T]]) -> Option<Vec<R>>
    where
        T: IntoBytes + Immutable,
        R: FromBytes,
    {
        let effects = self.request(operation, body_of(batches));
        Some(Self::results(&self.finish(effects)?.1))
    }

    /// Begins a new request, and returns the effects with which [`Self::step`] continues it.
    pub(super) fn begin<T>(&mut self, operation: u8, batches: &[&[T]]) -> Vec<Effect>
    where
        T: IntoBytes + Immutable,
    {
        (self.number, self.parent) = (self.number + 1, self.context);
        self.request(operation, body_of(batches))
    }

    pub(super) fn results<R: FromBytes>(reply: &[u8]) -> Vec<R> {
        let results = Batches::parse(reply, size_of::<R>()).expect("batches of results");
        let results = results.elements().chunks_exact(size_of::<R>());
        let read = |bytes| R::read_from_bytes(bytes).expect("a result");
        results.map(read).collect()
    }

    fn request(&mut self, operation: u8, body: Vec<u8>) -> Vec<Effect> {
        let envelope = Envelope {
            cluster: 1,
            view: 0,
            release: Release::MAX,
            replica: 0,
        };
        let request = Request {
            parent: self.parent,
            client: self.client,
            session: self.session,
            timestamp: 0,
            number: self.number,
            operation,
            latency: 0,
            checksum: self.number.into(),
        };
        let from = ClientConnectionId {
            place: 0,
            turn: 0,
            origin: 0,
        };
        let mut out = Vec::new();
        // Sometimes start a new coordinator, because a repeated request may reach a gateway that knows
        // of no split yet.
        if self.splitter.is_some() && self.index.is_multiple_of(5) {
            self.restart_coordinator();
        }
        (self.coordinator).request(from, envelope, request, body.into(), self.now, &mut out);
        out
    }

    /// Runs a request to its end, and returns the commit number and the body of its reply.
    fn finish(&mut self, mut out: Vec<Effect>) -> Option<(u64, Bytes)> {
        for _ in 0..20_000 {
            match self.step(&mut out) {
                Progress::Running => {}
                Progress::Stuck => return None,
                Progress::Replied(commit, body) => return Some((commit, body)),
            }
        }
        None
    }

    /// Carries out one of the effects, or lets the coordinator's time pass.
    pub(super) fn step(&mut self, out: &mut Vec<Effect>) -> Progress {
        self.advance_split();
        // The groups answer in varying order.
        let at = (self.index * 7 / 3) as usize % out.len().max(1);
        match (!out.is_empty()).then(|| out.swap_remove(at)) {
            Some(Effect::Ask { head, body, .. }) => self.answer(&head, &body, out),
            Some(Effect::Say { header, body, .. }) => {
                let message = Announced::parse(&header).expect("a header").message;
                let Message::Reply(reply) = message else {
                    panic!("{message:?}");
                };
                self.context = reply.context;
                return Progress::Replied(reply.commit, body);
            }
            Some(Effect::Close(_)) => panic!("the connection is closed"),
            None => {
                let Some(due) = self.coordinator.next_due() else {
                    return Progress::Stuck;
                };
                self.now = self.now.max(due);
                self.coordinator.tick(false, self.now, out);
            }
        }
        Progress::Running
    }

    fn advance_split(&mut self) {
        if let Some(splitter) = &mut self.splitter {
            self.index += 1;
            splitter.advance(&mut self.groups, Index(self.index), self.wall);
        }
    }

    fn answer(&mut self, head: &RequestHead, payload: &[u8], out: &mut Vec<Effect>) {
        (self.index, self.wall) = (self.index + 1, self.wall + 50_000);
        self.messages += 1;
        let (group, operation) = (&mut self.groups[head.group as usize], head.operation);
        let sender = Asker {
            client: head.client,
            number: head.number,
        };
        let command = Command {
            index: Index(self.index),
            time: self.wall,
            operation,
            payload,
        };
        let (mut reply, mut body) = (head.reply(Status::Ok), Vec::new());
        match machine::hooks::admit_for(&*group, sender, operation, payload) {
            Ok(Admission::Read)
                if operation != SESSION_OF
                    && is_misrouted(head.number, group.hooks().placement.ownership()) =>
            {
                reply.status = Status::UnknownGroup
            }
            Ok(Admission::Read) => group.query(operation, payload, &mut body),
            Ok(_) => group.apply_for(sender, command, &mut body),
            Err(Refusal::UnknownOperation)
                if group.hooks().health.level() < machine::levels::LEVEL_MAX =>
            {
                reply.status = Status::UnknownOperation
            }
            Err(refusal) => panic!("operation {operation} is refused: {refusal:?}"),
        }
        (reply.leader, reply.index) = (1, self.index);
        (self.coordinator).answer(0, &reply, body.into(), self.now, out);
    }

    /// Returns all changes of all groups, without their timestamps.
    pub(super) fn changes(&self) -> Vec<ChangeEvent> {
        let mut all = Vec::new();
        for group in &self.groups {
            let mut filter = ChangesFilter::new_zeroed();
            filter.limit.set(1_000);
            loop {
                let mut reply = Vec::new();
                group.query(GET_CHANGES, filter.as_bytes(), &mut reply);
                let page = <[Change]>::ref_from_bytes(&reply).expect("changes");
                let Some(last) = page.last() else { break };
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
        all
    }
}

fn body_of<T: IntoBytes + Immutable>(batches: &[&[T]]) -> Vec<u8> {
    let mut body = Vec::new();
    (batches.iter()).for_each(|batch| body.extend_from_slice(batch.as_bytes()));
    let counts = Vec::from_iter(batches.iter().map(|batch| batch.len() as u16));
    batches::close(&mut body, 0, &counts, size_of::<T>());
    body
}
