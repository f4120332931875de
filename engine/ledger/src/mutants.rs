//! Faults that tests plant into the books to show that they would be noticed.
//!
//! - Without the feature `mutants` the question is a constant: a production build has no such branch.

#![cfg_attr(
    not(feature = "mutants"),
    expect(unreachable_pub, reason = "whoever plants a fault names it")
)]

/// A fault that tests plant into the ledger, the same at every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// Repeats a transfer with a known id.
    DuplicateAccepted,
    /// An id that failed may be used again.
    FailedIdForgotten,
    /// Ignores the limit of an account.
    OverdraftAllowed,
    /// A large transfer is credited nowhere.
    CreditForgotten,
    /// A resolved reservation is not released.
    ReservationKept,
    /// What a broken chain did stays done.
    ChainNotRolledBack,
    /// Uses the leader's time even when it goes back.
    TimestampFromClock,
    /// Reservations never expire.
    ExpiryForgotten,
    /// The id of a transfer that is reserved for a transaction may be used by another one.
    PromiseForgotten,
    /// What is reserved for a transaction expires.
    PromiseExpires,
    /// A transaction that was refused may be tried again.
    RefusalForgotten,
    /// The void of an unknown transaction leaves nothing behind that fences off its late reservation.
    NoFence,
    /// A transaction that has ended is answered as if it ended the way that it is asked to now.
    DecidedAgain,
    /// A transaction that was posted is answered as void.
    PostForgotten,
    /// All groups assign the same timestamps.
    LanesShared,
    /// Ids from a snapshot are unknown afterwards.
    IdsNotRestored,
    /// Ids that only chapters have are unknown.
    IdsOfChaptersForgotten,
    /// The record of a transaction answers for any events that come under its number.
    RecordAnswersForAll,
    /// An account is closed although a transaction has a reservation on it.
    ClosesDespiteReservation,
    /// A gate lets a transaction be withdrawn after it was delegated.
    WithdrawsAfterDelegation,
    /// A payment that a partner no longer has is not marked.
    MissingPaymentIgnored,
}

#[cfg(feature = "mutants")]
mod planted {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Plants this fault into the ledgers of this thread; `None` removes it.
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

/// Nothing is planted where nothing can be.
#[cfg(not(feature = "mutants"))]
pub(crate) const fn is_planted(_mutant: Mutant) -> bool {
    false
}
