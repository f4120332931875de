//! The Raft groups of a core: their entries, their replicas, and the files that hold their state.

pub(crate) mod absence;
pub mod chapter_list;
pub(crate) mod digests;
pub(crate) mod encryption;
pub mod entry;
pub(crate) mod era;
pub mod fault;
pub(crate) mod filling;
pub mod group_files;
pub(crate) mod group_time;
pub mod hard_state;
pub(crate) mod lone_entry;
pub mod manifest;
pub mod packing;
pub(crate) mod prefetches;
pub mod receipt;
pub mod redaction;
pub(crate) mod refetched;
pub(crate) mod replay_time;
pub mod replica;
pub mod sealed_segments;
pub(crate) mod shown_terms;
pub(crate) mod splitting;
pub(crate) mod stall;
pub mod window;

use machine::ids::GroupId;
use rustc_hash::FxHashMap;

use crate::group::replica::Replica;

/// The replicas of all groups of one shard.
pub(crate) struct Groups {
    /// The replicas, sorted by group id. The index of a group in this list is called its *slot*.
    pub(crate) replicas: Vec<Replica>,
    pub(crate) slots: FxHashMap<GroupId, u32>,
}

impl Groups {
    pub(crate) fn replica(&self, group: GroupId) -> Option<&Replica> {
        Some(&self.replicas[*self.slots.get(&group)? as usize])
    }

    /// Returns the slot of the group with this number, if the core has that group.
    pub(crate) fn slot_of(&self, group: u64) -> Option<u32> {
        self.slots.get(&GroupId(group)).copied()
    }
}

impl std::ops::Index<u32> for Groups {
    type Output = Replica;

    fn index(&self, slot: u32) -> &Replica {
        &self.replicas[slot as usize]
    }
}

impl std::ops::IndexMut<u32> for Groups {
    fn index_mut(&mut self, slot: u32) -> &mut Replica {
        &mut self.replicas[slot as usize]
    }
}

/// Returns a state machine that stores nothing, for tests.
#[cfg(test)]
pub(crate) fn idle() -> Box<dyn machine::state_machine::StateMachine> {
    use machine::state_machine::{Admission, Command, Refusal, StateMachine};

    struct Idle;

    impl StateMachine for Idle {
        fn admit(&self, _operation: u8, _payload: &[u8]) -> Result<Admission, Refusal> {
            Err(Refusal::UnknownOperation)
        }

        fn apply(&mut self, _command: Command<'_>, _reply: &mut Vec<u8>) {}

        fn query(&self, _operation: u8, _payload: &[u8], _reply: &mut Vec<u8>) {}

        fn digest(&self) -> u128 {
            0
        }
    }

    Box::new(Idle)
}
