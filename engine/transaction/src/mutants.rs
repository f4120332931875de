//! Deliberate bugs (mutants) that tests can enable in the transaction protocol, to prove that the
//! checks detect them.
//!
//! - Without the feature `testing`, `is_planted` is the constant false, so a production build
//!   contains none of these branches.
//! - The gateway's coordinator uses this list too, because it drives the transactions.

/// A deliberate bug in the handling of cross-group transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// The chain is posted although a group has refused its part.
    PostsOnOneYes,
    /// The other groups post before the deciding group has decided.
    PostsUndecided,
    /// The client gets its reply before the other groups have posted.
    FollowForgotten,
    /// The resolver voids abandoned reservations without querying the deciding group.
    VoidsAlone,
    /// A group of another region that does not answer counts as having reserved.
    SilenceIsConsent,
    /// The coordinator ignores which decider a group recorded with its reservation.
    DeciderForgotten,
    /// A decision cluster lets every region void every transaction.
    AnybodyVoids,
    /// A region may use transfer ids that the transactions of other regions need.
    AnyIdPasses,
    /// A decision cluster answers "unknown" for a transaction that may still arrive, so resolvers
    /// void it.
    UnknownIsAnEnd,
    /// The number of a transaction depends on the session counter, which a restore winds back.
    NumberFromCounter,
    /// A request for a cluster that is missing from the map of regions is sent to the local cluster.
    UnroutedGoesHome,
    /// A chain with a ledger that is missing from the map of regions is refused without checking
    /// whether its transaction was posted.
    UnknownLedgerRefused,
    /// A reader of changes continues after its cursor although the ledger's timeline has forked, as it
    /// does in a restore.
    CursorUnchecked,
    /// A chain fails when another request holds its ids, and does not wait for that request.
    HolderNotAwaited,
    /// A chain does not fail over when its decision cluster does not respond.
    SilentDeciderKept,
    /// A reconciliation takes a group's silence to mean that the group has posted nothing.
    VoidsBeforeAllAnswered,
    /// A resolver voids a transaction because a deciding cluster that was restored has no post for
    /// it.
    SuccessorDecides,
    /// A chain may overtake an earlier chain of its request that has to wait.
    ChainsOvertake,
    /// Other regions learn why a chain has failed.
    CauseTravels,
    /// A deciding group posts at once, even before the earlier chains of the request.
    PostsOutOfOrder,
    /// A coordinator does not renew the intents (prepared parts) of a long request, so resolvers void
    /// them.
    IntentsNotRenewed,
    /// Two regions that wait for each other begin their next attempts without a pause.
    RegionsRestartTogether,
    /// A decision cluster posts a payment whose payee has not voted in time.
    MissingVoteIsYes,
    /// A payee's region votes for a payment although one of its transfers breaks a rule.
    ObjectionVotesYes,
    /// The payee votes straight to the deciding group although the payer's region may still withdraw the payment.
    ShortcutUndelegated,
    /// A running node accepts a map of regions that gives a ledger to another region.
    LedgerMayMove,
    /// A ledger client's session stays busy while the chains of its request wait.
    ChainsKeepSession,
    /// Every request to another region begins at its first peering port.
    FirstPortPreferred,
    /// A gateway tells the client that a waiting part of a request was not executed, although a copy of that part may
    /// still be executed.
    WithdrawnUnfenced,
    /// A new account's id is checked against the existing accounts of other groups, but not against the accounts that
    /// open transactions have prepared in those groups.
    RacingAccountUnseen,
    /// The HTTP API reports a write with an unknown outcome as one that has changed nothing.
    UnknownOutcomeDenied,
    /// The deciding group posts at once although an event has failed in another group.
    LastAgentOverrules,
    /// A lookup that has found only some of its ids is not repeated.
    LookupUnconfirmed,
    /// A read of several groups takes its snapshot although the groups with slow clocks can still add earlier rows.
    CutNotClosed,
    /// A read of the accounts of several groups joins their answers without taking a consistent snapshot.
    CutSkipped,
    /// A transfer's id is checked against the stored rows of other groups, but not against their writes in progress.
    RacingTransferUnseen,
    /// A transfer is executed although another group has used its id.
    ForeignIdIgnored,
}

foundation::mutant_switch!(pub);
