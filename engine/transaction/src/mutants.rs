//! Faults that tests plant into transactions to show that they would be noticed.
//!
//! - Without the feature `mutants` the question is a constant: a production build has no such branch.
//! - The gateway's coordinator asks here too, because it drives the transactions.

/// A fault in the handling of transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// The chain is posted although a group has refused its part.
    PostsOnOneYes,
    /// The other groups post before the first one has decided.
    PostsUndecided,
    /// The answer is given before the other groups have posted.
    FollowForgotten,
    /// Voids abandoned reservations without asking the deciding group.
    VoidsAlone,
    /// A group of another region that does not answer counts as having reserved.
    SilenceIsConsent,
    /// The decider that a group waits for is not checked.
    DeciderForgotten,
    /// A cluster that decides lets every region void every transaction.
    AnybodyVoids,
    /// A region may take the ids that transactions of others need.
    AnyIdPasses,
    /// A cluster that decides says that it does not know a transaction, which may still arrive.
    UnknownIsAnEnd,
    /// The number of a transaction depends on the session counter, which a restore winds back.
    NumberFromCounter,
    /// A request for a cluster that the map lacks goes to the node's own cluster.
    UnroutedGoesHome,
    /// A chain with a ledger that the map lacks is refused without a look at its transaction.
    UnknownLedgerRefused,
    /// The gateway takes "unknown operation" from any replica as the end of all chains.
    AnyRefusalIsFinal,
    /// A chain is given up when another request holds its ids.
    HolderNotAwaited,
    /// A chain stays with a decision cluster that does not answer.
    SilentDeciderKept,
}

#[cfg(feature = "mutants")]
mod planted {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Plants this fault into all transactions of this thread; `None` removes it.
    pub fn plant(mutant: Option<Mutant>) {
        PLANTED.set(mutant);
    }

    /// Returns true if this fault is planted.
    #[must_use]
    pub fn is_planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }
}

#[cfg(feature = "mutants")]
pub use planted::{is_planted, plant};

/// Without the feature, no fault can be planted.
#[cfg(not(feature = "mutants"))]
#[must_use]
pub const fn is_planted(_mutant: Mutant) -> bool {
    false
}
