//! The state machines that runs use: the production ledger, and a store of small objects for the
//! other workloads.
//!
//! - Each workload has one kind of state machine, which all replicas of a run use.
//! - In runs with upgrades, the ledger is wrapped in the production sessions, because their part of
//!   a snapshot has several format versions.
//! - The two kinds of state machine use different operation numbers.

use engine::gateway::with_sessions;
use ledger::PageCache;
use ledger::ledger::Ledger;
use ledger::operations::Operation;
use raft::ids::GroupId;
use raft::state_machine::{Admission, Asker, Command, Refusal, StateMachine};
use shard::sessions::{REGISTER, Sessions};

use crate::objects::{self, Objects};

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

/// The lowest seed whose ledgers have chapters (immutable files of history) of only a few rows, and
/// execute only one step of a read in each time slice. Runs with lower seeds end before their first
/// chapter is full.
pub const SMALL_CHAPTERS: u64 = 8_000_000;

/// The number of rows in a chapter from the seed `SMALL_CHAPTERS` on.
pub(crate) const SMALL_CHAPTER_ROWS: usize = 16;

/// The kind of state machine that the replicas of a run use.
#[derive(Clone, Copy, Debug)]
pub struct Model {
    /// The workload that the state machine serves.
    pub workload: Workload,
    /// True if the ledger is wrapped in sessions.
    pub has_sessions: bool,
}

/// A replica's state machine.
pub enum Machine {
    /// The production ledger.
    Ledger(Box<Ledger>),
    /// The production ledger, wrapped in the production sessions.
    Held(Box<Sessions<Ledger>>),
    /// Registers, lists or sets.
    Objects(Objects),
}

impl Machine {
    /// Creates an empty state machine for a group.
    #[must_use]
    pub fn new(model: Model, group: u64) -> Self {
        Self::for_seed(model, group, 0, None)
    }

    /// Creates an empty state machine with the chapter size that this seed uses, and with this cache of
    /// old history.
    pub(crate) fn for_seed(
        model: Model,
        group: u64,
        seed: u64,
        cache_bytes: Option<usize>,
    ) -> Self {
        let mut limits = limits();
        if seed >= SMALL_CHAPTERS {
            limits.chapter_rows = SMALL_CHAPTER_ROWS;
        }
        let new_ledger = || {
            let mut ledger = Ledger::new(limits).expect("the limits are within bounds");
            if let Some(bytes) = cache_bytes {
                ledger.read_through(PageCache::of_exactly(bytes));
            }
            ledger
        };
        match model.workload {
            Workload::Chains if model.has_sessions => {
                let ledger = new_ledger();
                Self::Held(Box::new(with_sessions(GroupId(group), ledger)))
            }
            Workload::Chains => {
                let mut ledger = new_ledger();
                // All simulated versions support cross-group transactions, so the ledger starts at the
                // format level that enables them.
                ledger.raise(1);
                ledger.assign_group(group, ledger::limits::LANES_MAX);
                Self::Ledger(Box::new(ledger))
            }
            Workload::Bank => {
                let ledger = new_ledger();
                if model.has_sessions {
                    return Self::Held(Box::new(Sessions::new(ledger, &[], group == 0)));
                }
                Self::Ledger(Box::new(ledger))
            }
            Workload::Register | Workload::Append | Workload::Set => {
                Self::Objects(Objects::default())
            }
        }
    }

    /// Returns the ledger, if the state machine has one.
    #[must_use]
    pub fn ledger(&self) -> Option<&Ledger> {
        match self {
            Self::Ledger(ledger) => Some(ledger),
            Self::Held(held) => Some(held.inner()),
            Self::Objects(_) => None,
        }
    }

    /// Returns the state machine if it supports snapshots and chapters, which only the ledger does.
    #[must_use]
    pub fn kept(&self) -> Option<&dyn StateMachine> {
        match self {
            Self::Ledger(ledger) => Some(&**ledger),
            Self::Held(held) => Some(&**held),
            Self::Objects(_) => None,
        }
    }

    /// Returns the state machine mutably if it supports snapshots and chapters.
    pub fn kept_mut(&mut self) -> Option<&mut dyn StateMachine> {
        match self {
            Self::Ledger(ledger) => Some(&mut **ledger),
            Self::Held(held) => Some(&mut **held),
            Self::Objects(_) => None,
        }
    }

    /// Validates a request before it enters the log.
    ///
    /// # Errors
    /// Returns the reason why the request is refused.
    pub fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match self {
            Self::Ledger(ledger) => ledger.admit(operation, payload),
            Self::Held(held) => held.admit(operation, payload),
            Self::Objects(_) => objects::admit(operation, payload),
        }
    }

    /// Applies one entry.
    pub fn apply(&mut self, requester: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        match self {
            Self::Ledger(ledger) => ledger.apply(command, reply),
            Self::Held(held) => held.apply_for(requester, command, reply),
            Self::Objects(objects) => objects.apply(command, reply),
        }
    }

    /// Answers a read.
    pub fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        match self {
            Self::Ledger(ledger) => ledger.query(operation, payload, reply),
            Self::Held(held) => held.query(operation, payload, reply),
            Self::Objects(objects) => objects.query(payload, reply),
        }
    }

    /// Returns the size of the state in memory, as far as the state machine tracks it.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Ledger(ledger) => ledger.bytes(),
            Self::Held(held) => held.inner().bytes(),
            Self::Objects(objects) => objects.bytes(),
        }
    }

    /// Returns the state hash.
    #[must_use]
    pub fn digest(&self) -> u128 {
        match self {
            Self::Ledger(ledger) => ledger.digest(),
            Self::Held(held) => held.digest(),
            Self::Objects(objects) => objects.digest(),
        }
    }
}

/// Returns whether this operation goes through the log.
#[must_use]
pub fn is_write(operation: u8) -> bool {
    Operation::find(operation).is_some_and(|row| row.writes)
        || operation == REGISTER
        || objects::is_write(operation)
}

/// Returns the capacity limits of a simulated ledger.
#[must_use]
pub fn limits() -> ledger::limits::Limits {
    ledger::limits::Limits {
        accounts_max: 10_000,
        transfers_max: 1_000_000,
        pendings_max: 10_000,
        ..ledger::limits::Limits::default()
    }
}
