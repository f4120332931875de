//! Deliberate bugs (mutants) that tests can enable in the ledger, to prove that the checks detect
//! them.
//!
//! Without the `mutants` feature, `is_planted` is the constant false, so a production build
//! contains none of these branches.

#![cfg_attr(
    not(feature = "testing"),
    expect(unreachable_pub, reason = "whoever plants a fault names it")
)]

/// A deliberate bug that a test enables in the ledger. It affects every replica in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// A transfer whose id already exists is executed again.
    DuplicateAccepted,
    /// The id of a permanently failed transfer can be used again.
    FailedIdForgotten,
    /// A debit may exceed the account's credits, although the account's flags forbid it.
    OverdraftAllowed,
    /// A large transfer debits one account without crediting the other.
    CreditForgotten,
    /// A post or a void does not release the pending amount.
    ReservationKept,
    /// The changes of a failed chain are not rolled back.
    ChainNotRolledBack,
    /// Timestamps follow the leader's clock even when it goes backwards.
    TimestampFromClock,
    /// Pending transfers never expire.
    ExpiryForgotten,
    /// Another transfer may take an id that an open cross-group transaction holds.
    PromiseForgotten,
    /// A group does not record that it refused a transaction, so a retry can succeed.
    RefusalForgotten,
    /// Voiding an unknown transaction leaves no record, so a delayed request can still reserve it.
    NoFence,
    /// A request to post a transaction that has already ended gets the answer "posted", whatever
    /// the real outcome was.
    DecidedAgain,
    /// A posted transaction is reported as voided.
    PostForgotten,
    /// All groups assign timestamps from the same set, instead of from disjoint sets (lanes).
    LanesShared,
    /// The ids of a snapshot's rows are not indexed during a restore.
    IdsNotRestored,
    /// A lookup by id does not search the chapters.
    IdsOfChaptersForgotten,
    /// A transaction's record also answers requests that have the same number but different events.
    RecordAnswersForAll,
    /// An account can be closed although an open transaction has a reservation on it.
    ClosesDespiteReservation,
    /// A transaction can still be withdrawn in the client's region after its outcome was delegated to a
    /// decision cluster.
    WithdrawsAfterDelegation,
    /// A payment that a partner region has lost is not marked as missing.
    MissingPaymentIgnored,
    /// The retry of an imported transfer counts as a different transfer, because the import has changed
    /// the stored flags.
    ImportedFlagCompared,
    /// A read that takes several time slices overlooks the writes between them, and so mixes the states
    /// of several instants.
    SlicesMixMoments,
    /// A transfer may spend money that an open intent (a prepared part of a two-phase commit) needs.
    IntentTakesNothing,
    /// A transfer is validated without waiting for an open intent that would pay money into its account.
    RefusedForAnIntent,
    /// If a chain's events fail in several groups, each of them uses up its id, although only the first
    /// should.
    EveryObjectionSpends,
    /// A write is proposed without a new search for old rows, although more rows have become old
    /// history while it waited.
    OldHorizonAccepted,
    /// The outcome of a pending transfer is dropped from memory before the row that ended the transfer
    /// has become old history.
    OutcomeDroppedEarly,
    /// Every client may do everything, whatever the rules say.
    RightsIgnored,
    /// A version of the rules is accepted with too few signatures.
    SignaturesIgnored,
    /// Each new version of the rules resets the customers' running totals to zero.
    VersionResetsTotals,
    /// The post of a pending transfer is not judged by the rules.
    PostsNotJudged,
    /// The transfers that a chain sends to other regions are not judged in the local region.
    OutgoingNotJudged,
    /// An answer that confirms an earlier event does not wait for replication to as many sites as the
    /// rules demand.
    RepeatsSkipSites,
    /// New intents overtake an event that waits for their account.
    WaitersOvertaken,
    /// The marks of an owner, such as `frozen`, do not apply to the owner's accounts.
    OwnerMarksIgnored,
    /// A total over a rolling window reads only the first of a customer's partial sums, of which there
    /// is one per time step.
    RingCutShort,
    /// A deciding group executes its events at once, although they spend money that another prepared
    /// transaction needs.
    LastAgentIgnoresIntents,
    /// A group still executes writes in the ledgers that it has given away.
    MovedLedgerServed,
    /// After a split, pending transfers expire in both groups.
    ExpiresInBothGroups,
    /// A transfer is stored without the flag that leads to its details.
    DetailsDropped,
    /// A condition on an account's version does not block other writes to the account while the transaction is open.
    ConditionNotHeld,
    /// A read does not wait for the open intents whose posts would change its reply.
    ReadsPassIntents,
}

foundation::mutant_switch!(pub(crate));
