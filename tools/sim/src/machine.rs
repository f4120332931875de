//! The state machines that runs use: the production ledger, and a store of small objects for the
//! other workloads.
//!
//! - Each workload has one kind of state machine, which all replicas of a run use.
//! - The ledger is wrapped in the production sessions, as in a server.
//! - The two kinds of state machine use different operation numbers.

use engine::gateway::with_sessions;
use engine::sessions::{REGISTER, Sessions};
use ledger::PageCache;
use ledger::ledger::Ledger;
use ledger::operations::Operation;
use machine::ids::GroupId;
use machine::state_machine::{Admission, Asker, Command, Refusal, StateMachine};

use crate::objects::{self, Objects};
use crate::traits::{Trait, Traits};

/// The kind of requests that clients send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Accounts and transfers on the production ledger.
    #[default]
    Bank,
    /// Atomic payments across several groups of the ledger.
    Chains,
    /// Reads, writes and compare-and-sets on registers.
    Register,
    /// Appends to lists, and reads of them.
    Append,
    /// Insertions into sets, and reads of them.
    Set,
}

/// The number of rows in a chapter (an immutable file of history) in worlds with small chapters. The
/// runs of other worlds end before their first chapter is full.
pub(crate) const SMALL_CHAPTER_ROWS: usize = 16;

/// The kind of state machine that the replicas of a run use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Model {
    /// The workload that the state machine serves.
    pub workload: Workload,
    /// The traits of the world.
    pub traits: Traits,
    /// The size of a ledger's cache of old history, if it has old history.
    pub cache_bytes: Option<usize>,
}

impl Model {
    /// Returns the number of rows in a chapter of the replicas.
    pub(crate) fn chapter_rows(self) -> usize {
        match self.traits.has(Trait::SmallChapters) {
            true => SMALL_CHAPTER_ROWS,
            false => limits().chapter_rows,
        }
    }
}

/// A replica's state machine.
pub enum Machine {
    /// The production ledger, wrapped in the production sessions.
    Ledger(Box<Sessions<Ledger>>),
    /// Registers, lists or sets.
    Objects(Objects),
}

impl Machine {
    /// Creates the empty state machine of a group's replica.
    #[must_use]
    pub(crate) fn new(model: Model, group: u64) -> Self {
        Self::with_padding(model, group, model.chapter_rows())
    }

    /// Creates an empty state machine. If a split later creates a ledger from it, the inherited rows
    /// are padded to a multiple of `padded_rows`.
    fn with_padding(model: Model, group: u64, padded_rows: usize) -> Self {
        if !matches!(model.workload, Workload::Bank | Workload::Chains) {
            return Self::Objects(Objects::default());
        }
        let mut limits = limits();
        limits.chapter_rows = model.chapter_rows();
        let mut ledger = Ledger::new(limits).expect("the limits are within bounds");
        ledger.pad_as_with_chapters_of(padded_rows.max(1));
        if let Some(bytes) = model.cache_bytes {
            ledger.read_through(PageCache::of_exactly(bytes));
        }
        Self::Ledger(Box::new(with_sessions(GroupId(group), ledger)))
    }

    /// Creates an empty state machine on which a checker replays a group's log. The cluster has
    /// `groups` groups.
    ///
    /// The state machine keeps its whole history in memory. After a split it must number its rows as
    /// the replicas do, which depends on the size of their chapters. `chapter_rows` gives that size, or
    /// is `None` for the default.
    pub(crate) fn reference(
        workload: Workload,
        group: u64,
        groups: u64,
        chapter_rows: Option<usize>,
    ) -> Self {
        let model = Model {
            workload,
            traits: Traits::default(),
            cache_bytes: None,
        };
        let padded_rows = chapter_rows.unwrap_or_else(|| model.chapter_rows());
        let mut machine = Self::with_padding(model, group, padded_rows);
        if let Some(kept) = machine.kept_mut() {
            kept.hooks_mut().assign_group(group, groups);
        }
        machine
    }

    /// Returns the ledger, if the state machine has one.
    #[must_use]
    pub(crate) fn ledger(&self) -> Option<&Ledger> {
        match self {
            Self::Ledger(held) => Some(held.inner()),
            Self::Objects(_) => None,
        }
    }

    /// Returns the state machine if it supports snapshots and chapters, which only the ledger does.
    #[must_use]
    pub(crate) fn kept(&self) -> Option<&dyn StateMachine> {
        match self {
            Self::Ledger(held) => Some(&**held),
            Self::Objects(_) => None,
        }
    }

    /// Returns the state machine mutably if it supports snapshots and chapters.
    pub(crate) fn kept_mut(&mut self) -> Option<&mut dyn StateMachine> {
        match self {
            Self::Ledger(held) => Some(&mut **held),
            Self::Objects(_) => None,
        }
    }

    /// Validates a request before it enters the log.
    ///
    /// # Errors
    /// Returns the reason why the request is refused.
    pub(crate) fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match self {
            Self::Ledger(held) => held.admit(operation, payload),
            Self::Objects(_) => objects::admit(operation, payload),
        }
    }

    pub(crate) fn apply(&mut self, requester: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        match self {
            Self::Ledger(held) => held.apply_for(requester, command, reply),
            Self::Objects(objects) => objects.apply(command, reply),
        }
    }

    pub(crate) fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        match self {
            Self::Ledger(held) => held.query(operation, payload, reply),
            Self::Objects(objects) => objects.query(payload, reply),
        }
    }

    /// Returns the size of the state in memory, as far as the state machine tracks it.
    #[must_use]
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Ledger(held) => held.inner().bytes(),
            Self::Objects(objects) => objects.bytes(),
        }
    }

    #[must_use]
    pub(crate) fn digest(&self) -> u128 {
        match self {
            Self::Ledger(held) => held.digest(),
            Self::Objects(objects) => objects.digest(),
        }
    }
}

/// Returns whether this operation goes through the log.
#[must_use]
pub(crate) fn is_write(operation: u8) -> bool {
    Operation::find(operation).is_some_and(|row| row.writes)
        || operation == REGISTER
        || objects::is_write(operation)
}

/// Returns the capacity limits of a simulated ledger.
#[must_use]
pub(crate) fn limits() -> ledger::limits::Limits {
    ledger::limits::Limits {
        accounts_max: 10_000,
        transfers_max: 1_000_000,
        pendings_max: 10_000,
        ..ledger::limits::Limits::default()
    }
}
