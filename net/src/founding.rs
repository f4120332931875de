//! The founding id, which tells apart two clusters that have the same number.
//!
//! The founders of a cluster agree on a random id before they elect a leader. The value 0 stands for
//! an id that is not known, and matches every other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::refusal::Refusal;

/// Fails if both sides know their founding ids, and these differ.
pub(crate) const fn compare(own: u64, other: u64) -> Result<(), Refusal> {
    match own == 0 || other == 0 || own == other {
        true => Ok(()),
        false => Err(Refusal::OtherFounding),
    }
}

/// The founding id that a client expects of the nodes. Clones share the id, so all connections of a client expect the
/// same one.
///
/// By default a client learns the id from the first node that knows a leader, and from then on refuses nodes with
/// another id. A lone node at a reused address knows no leader, so a new client does not adopt that node's id.
#[derive(Clone, Debug, Default)]
pub struct ExpectedFounding {
    id: Arc<AtomicU64>,
    is_of_node: bool,
}

impl ExpectedFounding {
    /// Creates the expectation for clients that run inside a node. They expect the founding id that the node stores in
    /// `id`.
    #[must_use]
    pub const fn of_node(id: Arc<AtomicU64>) -> Self {
        let is_of_node = true;
        Self { id, is_of_node }
    }

    pub(crate) fn get(&self) -> u64 {
        self.id.load(Ordering::Relaxed)
    }

    /// Adopts the founding id of a node that knows a leader, unless the client already has one.
    pub(crate) fn learn(&self, id: u64) {
        if !self.is_of_node {
            let _ = (self.id).compare_exchange(0, id, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}
