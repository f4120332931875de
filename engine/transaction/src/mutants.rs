//! Faults that tests plant into transactions to show that they would be noticed.
//!
//! - Without the feature `mutants` the question is a constant: a production build has no such branch.

#![cfg_attr(
    not(feature = "mutants"),
    expect(unreachable_pub, reason = "whoever plants a fault names it")
)]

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

    pub(crate) fn is_planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }
}

#[cfg(feature = "mutants")]
pub(crate) use planted::is_planted;
#[cfg(feature = "mutants")]
pub use planted::plant;

/// Without the feature, no fault can be planted.
#[cfg(not(feature = "mutants"))]
pub(crate) const fn is_planted(_mutant: Mutant) -> bool {
    false
}
