//! The state machines of this world: the real ledger, and a set of objects of small objects for the other workloads.
//!
//! - Each workload has one machine; all replicas of a run have the same.
//! - Where programs are exchanged while a world runs, the ledger has the sessions of production around it: it is their part
//!   of a snapshot that has versions.
//! - Operations of the two never share a number.

use engine::gateway::with_sessions;
use ledger::ledger::Ledger;
use ledger::operations::Operation;
use raft::ids::GroupId;
use raft::state_machine::{Admission, Asker, Command, Refusal, StateMachine};
use shard::sessions::{REGISTER, Sessions};

use crate::objects::{self, Objects};

/// What clients do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Accounts and transfers on the real ledger.
    #[default]
    Bank,
    /// Payments over several groups of it.
    Chains,
    /// Registers that are read, written, and compared and set.
    Register,
    /// Lists that grow and are read.
    Append,
    /// Sets that grow and are read.
    Set,
}

/// From this seed on ledgers have chapters of a few rows: earlier runs end before their first one.
pub const SMALL_CHAPTERS: u64 = 8_000_000;

/// Which machine the replicas of a run have.
#[derive(Clone, Copy, Debug)]
pub struct Model {
    /// What clients do.
    pub workload: Workload,
    /// With sessions around it.
    pub has_sessions: bool,
}

/// A replica's machine.
pub enum Machine {
    /// The ledger of production.
    Ledger(Box<Ledger>),
    /// The same, with the sessions of production.
    Held(Box<Sessions<Ledger>>),
    /// Registers, lists or sets.
    Objects(Objects),
}

impl Machine {
    /// An empty machine of a group.
    #[must_use]
    pub fn new(model: Model, group: u64) -> Self {
        Self::for_seed(model, group, 0)
    }

    /// The same, with chapters of as many rows as the runs of this seed have.
    pub(crate) fn for_seed(model: Model, group: u64, seed: u64) -> Self {
        let mut limits = limits();
        if seed >= SMALL_CHAPTERS {
            limits.chapter_rows = 16;
        }
        match model.workload {
            Workload::Chains if model.has_sessions => {
                let ledger = Ledger::new(limits).expect("the limits are within bounds");
                Self::Held(Box::new(with_sessions(GroupId(group), ledger)))
            }
            Workload::Chains => {
                let mut ledger = Ledger::new(limits).expect("the limits are within bounds");
                // All programs of this simulation support such chains.
                ledger.raise(1);
                ledger.assign_group(group, ledger::limits::LANES_MAX);
                Self::Ledger(Box::new(ledger))
            }
            Workload::Bank => {
                let ledger = Ledger::new(limits).expect("the limits are within bounds");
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

    /// The ledger, where there is one.
    #[must_use]
    pub fn ledger(&self) -> Option<&Ledger> {
        match self {
            Self::Ledger(ledger) => Some(ledger),
            Self::Held(held) => Some(held.inner()),
            Self::Objects(_) => None,
        }
    }

    /// What is kept in snapshots and chapters, where anything is.
    #[must_use]
    pub fn kept(&self) -> Option<&dyn StateMachine> {
        match self {
            Self::Ledger(ledger) => Some(&**ledger),
            Self::Held(held) => Some(&**held),
            Self::Objects(_) => None,
        }
    }

    /// The same, to be changed.
    pub fn kept_mut(&mut self) -> Option<&mut dyn StateMachine> {
        match self {
            Self::Ledger(ledger) => Some(&mut **ledger),
            Self::Held(held) => Some(&mut **held),
            Self::Objects(_) => None,
        }
    }

    /// May this request enter the log?
    ///
    /// # Errors
    /// Why not.
    pub fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match self {
            Self::Ledger(ledger) => ledger.admit(operation, payload),
            Self::Held(held) => held.admit(operation, payload),
            Self::Objects(_) => objects::admit(operation, payload),
        }
    }

    /// Applies one entry.
    pub fn apply(&mut self, asker: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        match self {
            Self::Ledger(ledger) => ledger.apply(command, reply),
            Self::Held(held) => held.apply_for(asker, command, reply),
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

    /// Bytes of its state in memory, as far as it counts them.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Ledger(ledger) => ledger.bytes(),
            Self::Held(held) => held.inner().bytes(),
            Self::Objects(objects) => objects.bytes(),
        }
    }

    /// The state hash.
    #[must_use]
    pub fn digest(&self) -> u128 {
        match self {
            Self::Ledger(ledger) => ledger.digest(),
            Self::Held(held) => held.digest(),
            Self::Objects(objects) => objects.digest(),
        }
    }
}

/// Does this operation travel through the log?
#[must_use]
pub fn is_write(operation: u8) -> bool {
    Operation::find(operation).is_some_and(|row| row.writes)
        || operation == REGISTER
        || objects::is_write(operation)
}

/// What a ledger of this world may hold.
#[must_use]
pub fn limits() -> ledger::limits::Limits {
    ledger::limits::Limits {
        accounts_max: 10_000,
        transfers_max: 1_000_000,
        pendings_max: 10_000,
        ..ledger::limits::Limits::default()
    }
}
