//! The bank that all tests use: real ledgers in memory, to which requests are delivered one at a time.

use std::ops::{Deref, DerefMut, Range};

use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::operations::Operation;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use machine::ids::Index;
use machine::state_machine::{Command, StateMachine};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use transaction::border::{Border, passed, reply};
use transaction::regions::{Region, Regions};
use transaction::resolver::Resolver;
use transaction::{Ask, address};

pub(crate) const LIMITS: Limits = Limits {
    accounts_max: 1_000,
    transfers_max: 1_000_000,
    pendings_max: 20_000,
    chapter_rows: 0,
    unshelved_max: 1_000_000,
};

/// A bank's groups. `S` is the state that one family of tests adds, such as the map of regions.
pub(crate) struct Bank<S> {
    pub(crate) groups: Vec<Ledger>,
    pub(crate) addresses: Vec<u64>,
    pub(crate) now: u64,
    /// The writes so far, each with its time and its group's index. Every prefix is a consistent cut.
    pub(crate) log: Vec<(u64, usize, Ask)>,
    pub(crate) random: ChaCha8Rng,
    /// The nanoseconds that a request takes.
    pub(crate) request_ns: Range<u64>,
    /// The nanoseconds by which each group's clock is ahead of the previous group's clock.
    pub(crate) skew_ns: u64,
    lanes: u64,
    scenario: S,
}

impl<S> Bank<S> {
    /// Creates empty groups at these addresses. Each group may assign only every `lanes`-th nanosecond
    /// as a timestamp.
    pub(crate) fn empty(scenario: S, addresses: Vec<u64>, lanes: u64) -> Self {
        let mut bank = Self {
            groups: Vec::new(),
            addresses,
            now: 1_000_000_000_000,
            log: Vec::new(),
            random: ChaCha8Rng::seed_from_u64(0),
            request_ns: 50_000..50_001,
            skew_ns: 0,
            lanes,
            scenario,
        };
        bank.groups = Vec::from_iter((0..bank.addresses.len()).map(|at| bank.empty_ledger(at)));
        bank
    }

    pub(crate) fn empty_ledger(&self, at: usize) -> Ledger {
        let mut ledger = Ledger::with_seed(LIMITS, self.now.into()).expect("sound limits");
        ledger.assign_group(at as u64 % self.lanes, self.lanes);
        ledger
    }

    pub(crate) fn at_level(mut self, level: u8) -> Self {
        self.groups.iter_mut().for_each(|group| group.raise(level));
        self
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    /// Returns the index of the group with this address.
    pub(crate) fn at(&self, address: u64) -> usize {
        let found = self.addresses.iter().position(|one| *one == address);
        found.expect("a group of this bank")
    }

    /// Returns whether the event's group has a transfer with the event's id.
    pub(crate) fn has_transfer(&self, event: &(u64, Transfer)) -> bool {
        let (group, transfer) = event;
        let ledger = &self.groups[self.at(*group)];
        ledger.transfer(transfer.id.get()).is_some()
    }

    /// Delivers a request, and returns the reply.
    pub(crate) fn execute(&mut self, request: &Ask) -> Vec<u8> {
        let Range { start, end } = self.request_ns;
        let took = start + self.below(end - start);
        self.now += took;
        let at = self.at(request.group);
        self.apply(self.now + at as u64 * self.skew_ns, at, request)
    }

    pub(crate) fn send(&mut self, group: u64, operation: u8, body: &[u8]) -> Vec<u8> {
        let body = body.to_vec();
        self.execute(&Ask {
            group,
            operation,
            body,
        })
    }

    pub(crate) fn apply(&mut self, time: u64, at: usize, request: &Ask) -> Vec<u8> {
        if Operation::find(request.operation).is_some_and(|row| row.writes) {
            self.log.push((time, at, request.clone()));
        }
        let command = Command {
            index: Index(self.log.len() as u64),
            time,
            operation: request.operation,
            payload: &request.body,
        };
        let mut reply = Vec::new();
        self.groups[at].apply(command, &mut reply);
        reply
    }

    /// Delivers a request from the region `from`. If it goes to another region, that region's peering
    /// policy checks it first. A cluster that is not in the map of regions gives no answer.
    pub(crate) fn execute_across(
        &mut self,
        regions: &Regions,
        from: &Region,
        request: &Ask,
    ) -> Vec<u8> {
        let Some(own) = regions.of_cluster(address::cluster(request.group)) else {
            return Vec::new();
        };
        if own.name == from.name {
            return self.execute(request);
        }
        let group = address::group(request.group);
        let verdicts = Border { regions, own }.judge(from, group, request.operation, &request.body);
        let verdicts = verdicts.expect("a valid request");
        let answers = match passed(&verdicts) {
            body if body.is_empty() => Vec::new(),
            body => self.execute(&Ask { body, ..*request }),
        };
        reply(&verdicts, &mut &answers[..], own.decides)
    }

    /// Runs a resolver from its first request to its end. `deliver` answers each request.
    pub(crate) fn run_resolver(
        &mut self,
        mut resolver: Resolver,
        first: Ask,
        deliver: impl Fn(&mut Self, &Ask) -> Vec<u8>,
    ) {
        let mut requests = vec![first];
        while !requests.is_empty() {
            let answers = Vec::from_iter(requests.iter().map(|request| deliver(self, request)));
            requests = resolver.answered(&answers).expect("valid answers");
        }
    }

    /// Replaces a group's ledger with one that is restored from its snapshot.
    pub(crate) fn restart(&mut self, at: usize) {
        let (mut restored, ledger) = (self.empty_ledger(at), &mut self.groups[at]);
        assert!(ledger.begin_snapshot());
        restored.begin_restore();
        let mut is_last = false;
        while !is_last {
            let mut piece = Vec::new();
            is_last = ledger.next_snapshot_piece(1_000, &mut piece);
            restored.restore_piece(&piece).expect("its own snapshot");
        }
        restored.end_restore().expect("its own snapshot");
        assert_eq!(
            (restored.digest(), restored.level()),
            (ledger.digest(), ledger.level())
        );
        *ledger = restored;
    }
}

impl<S> Deref for Bank<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.scenario
    }
}

impl<S> DerefMut for Bank<S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.scenario
    }
}

pub(crate) fn transfer_statuses(results: &[CreateResult]) -> Vec<CreateTransferStatus> {
    Vec::from_iter(results.iter().filter_map(CreateResult::transfer_status))
}

/// Returns the seeds of a randomized test. Their number is `usual` times `QUORATE_SEEDS_FACTOR`.
pub(crate) fn seeds(usual: u64) -> Range<u64> {
    let factor = std::env::var("QUORATE_SEEDS_FACTOR").ok();
    0..usual * factor.map_or(1, |factor| factor.parse().expect("a number"))
}
