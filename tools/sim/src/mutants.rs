//! The bugs that the exam (the simulator's mutation test) plants in the production code, each with
//! seeds that catch it.
//!
//! The list is empty without the feature `testing`.

use crate::exam::Candidate;

/// Returns no candidates, because this build has no planted bugs.
#[cfg(not(feature = "testing"))]
pub(crate) fn candidates() -> Vec<Candidate> {
    Vec::new()
}

#[cfg(feature = "testing")]
pub(crate) use list::candidates;

#[cfg(feature = "testing")]
mod list {
    use backup::mutants::Mutant as K;
    use cold::mutants::Mutant as S;
    use ledger::mutants::Mutant as B;
    use raft::mutants::Mutant as C;
    use shard::mutants::Mutant as T;
    use transaction::mutants::Mutant as X;
    use wal::mutants::Mutant as L;

    use super::Candidate;
    use crate::plan::Mutant::{self, Backup, Books, Chains, Consensus, Log, Stored, Turn};
    use crate::plan::Planted;

    /// The name of a bug, its mutant, and the seeds that catch it.
    type Row = (&'static str, Mutant, &'static [u64]);

    const ROWS: &[Row] = &[
        (
            "consensus-votes-before-durable",
            Consensus(C::VoteBeforeDurable),
            &[0],
        ),
        (
            "consensus-acknowledges-before-durable",
            Consensus(C::AcknowledgeBeforeDurable),
            &[1],
        ),
        (
            "consensus-takes-a-stale-completion",
            Consensus(C::StaleAcknowledgement),
            &[2],
        ),
        (
            "consensus-commits-old-terms-by-counting",
            Consensus(C::CommitOldTerms),
            &[0],
        ),
        (
            "consensus-votes-for-any-log",
            Consensus(C::VoteForAnyLog),
            &[2],
        ),
        (
            "consensus-reads-without-a-round",
            Consensus(C::ReadWithoutRound),
            &[2],
        ),
        (
            "consensus-lowers-its-commit-quorum",
            Consensus(C::CommitQuorumLowered),
            &[2],
        ),
        ("consensus-votes-twice", Consensus(C::SecondVote), &[7]),
        (
            "consensus-counts-members-wrong",
            Consensus(C::ElectedByTooFew),
            &[0],
        ),
        (
            "consensus-commits-what-it-did-not-compare",
            Consensus(C::CommitUnverified),
            &[10],
        ),
        (
            "consensus-takes-entries-unchecked",
            Consensus(C::LogUnchecked),
            &[4],
        ),
        (
            "consensus-reads-before-an-own-entry",
            Consensus(C::ReadBeforeOwnEntry),
            &[4],
        ),
        (
            "consensus-forgets-where-a-log-ended",
            Consensus(C::EndForgotten),
            &[2_000_202],
        ),
        ("turn-misses-no-end", Turn(T::EndNotMissed), &[2_000_002]),
        (
            "turn-asks-no-peer-what-it-saw",
            Turn(T::NobodyAsked),
            &[2_000_000],
        ),
        ("log-trusts-a-copy", Log(L::CopyTrusted), &[2_000_001]),
        (
            "turn-believes-its-own-clock",
            Turn(T::OwnClockBelieved),
            &[3_000_027],
        ),
        (
            "members-vote-before-they-have-learned",
            Turn(T::EverybodyFit),
            &[1_000_001],
        ),
        (
            "members-target-ends-with-its-leader",
            Turn(T::TargetLeftBehind),
            &[1_000_001],
        ),
        (
            "members-lead-while-they-rest",
            Turn(T::RestIgnored),
            &[1_000_005],
        ),
        (
            "members-are-refused-while-a-group-needs-them",
            Turn(T::RefusedTooEarly),
            &[1_000_003],
        ),
        (
            "operator-accepts-a-loss-blindly",
            Turn(T::LossAcceptedBlindly),
            &[9_000_001],
        ),
        (
            "operator-moves-folders-and-loses-votes",
            Turn(T::MovedFolderLosesVotes),
            &[9_000_000],
        ),
        (
            "operator-starts-a-copy-that-joins",
            Turn(T::CopyJoinsUnchecked),
            &[9_000_018],
        ),
        (
            "consensus-believes-a-stand-in-for-ever",
            Consensus(C::MatchedNeverFalls),
            &[9_000_015],
        ),
        (
            "start-removes-its-snapshot",
            Turn(T::StartRemovesSnapshot),
            &[9_000_003],
        ),
        (
            "health-overlooks-a-stall",
            Turn(T::StallUnnoticed),
            &[9_000_006],
        ),
        (
            "levels-wait-for-a-late-founder",
            Turn(T::LateNodeHoldsLevel),
            &[9_000_141],
        ),
        (
            "levels-rise-with-new-disks",
            Turn(T::NewDisksRaiseLevel),
            &[9_000_021],
        ),
        (
            "split-group-serves-moved-ledgers",
            Books(B::MovedLedgerServed),
            &[10_090_000],
        ),
        (
            "split-groups-both-expire-a-hold",
            Books(B::ExpiresInBothGroups),
            &[10_090_000],
        ),
        (
            "cores-change-without-votes",
            Turn(T::CoreChangeForgetsVotes),
            &[9_700_000],
        ),
        (
            "cores-of-earlier-times-are-forgotten",
            Turn(T::OtherCoresForgotten),
            &[9_700_011],
        ),
        (
            "copies-are-deleted-unconfirmed",
            Turn(T::CopiesUnconfirmed),
            &[9_800_001],
        ),
        (
            "copies-leave-their-files-behind",
            Turn(T::FilesLeftBehind),
            &[9_800_000],
        ),
        ("turn-seals-by-taste", Turn(T::SealedByTaste), &[5]),
        ("turn-seals-otherwise", Turn(T::SealedOtherwise), &[1]),
        (
            "turn-tells-a-history-otherwise",
            Turn(T::HistoryToldOtherwise),
            &[0],
        ),
        (
            "turn-promises-before-durable",
            Turn(T::PersistedBeforeDurable),
            &[7],
        ),
        (
            "turn-does-not-notice-a-failed-log",
            Turn(T::FailureUnnoticed),
            &[3],
        ),
        (
            "turn-vouches-for-what-is-not-written",
            Turn(T::PromiseVouchesForAll),
            &[16],
        ),
        ("turn-does-not-write-votes", Turn(T::PromiseUnwritten), &[0]),
        (
            "turn-forgets-votes-at-a-restart",
            Turn(T::VoteForgotten),
            &[0],
        ),
        (
            "turn-replies-before-commit",
            Turn(T::AppliesUncommitted),
            &[0],
        ),
        (
            "turn-recovers-what-is-not-committed",
            Turn(T::RecoversUncommitted),
            &[0],
        ),
        (
            "turn-applies-twice-after-a-restart",
            Turn(T::AppliedTwiceAfterRestart),
            &[0],
        ),
        ("turn-does-not-honour-cuts", Turn(T::CutForgotten), &[319]),
        ("turn-takes-the-wrong-group", Turn(T::WrongGroup), &[0]),
        (
            "demands-read-before-the-quorums-entries",
            Turn(T::QuorumReadTooEarly),
            &[1],
        ),
        ("demands-stay-fresh-for-ever", Turn(T::FreshForEver), &[2]),
        ("demands-await-no-copies", Turn(T::CopiesNotAwaited), &[1]),
        ("turn-reads-too-early", Turn(T::ReadsTooEarly), &[1]),
        (
            "turn-refuses-what-may-have-happened",
            Turn(T::DeposedRefuses),
            &[8],
        ),
        (
            "turn-skips-an-entry-of-an-append",
            Turn(T::EntrySkipped),
            &[0],
        ),
        (
            "turn-gives-up-what-is-not-sealed",
            Turn(T::GivenUpUnsealed),
            &[1],
        ),
        (
            "turn-keeps-what-nobody-waits-for",
            Turn(T::NothingTrimmed),
            &[2],
        ),
        (
            "log-is-durable-when-appended",
            Log(L::DurableWhenAppended),
            &[7],
        ),
        (
            "log-takes-failed-writes-for-done",
            Log(L::FailedWriteTakenAsDone),
            &[3],
        ),
        ("log-accepts-a-torn-tail", Log(L::TornTailAccepted), &[4]),
        (
            "log-does-not-verify-checksums",
            Log(L::ChecksumNotVerified),
            &[24],
        ),
        (
            "log-loses-a-record-at-rotation",
            Log(L::LostOnRotation),
            &[1],
        ),
        ("log-overwrites-its-tail", Log(L::TailOverwritten), &[0]),
        ("log-ends-at-damage", Log(L::CutsAtDamage), &[2_000_026]),
        ("chains-post-on-one-yes", Chains(X::PostsOnOneYes), &[0]),
        (
            "chains-post-before-the-decision",
            Chains(X::PostsUndecided),
            &[0],
        ),
        ("chains-are-voided-alone", Chains(X::VoidsAlone), &[0]),
        ("books-share-timestamps", Books(B::LanesShared), &[0]),
        ("books-forget-a-post", Books(B::PostForgotten), &[0]),
        ("books-decide-again", Books(B::DecidedAgain), &[0]),
        ("books-let-a-promise-expire", Books(B::PromiseExpires), &[0]),
        (
            "books-accept-a-duplicate",
            Books(B::DuplicateAccepted),
            &[0],
        ),
        ("books-forget-failed-ids", Books(B::FailedIdForgotten), &[0]),
        ("books-allow-overdrafts", Books(B::OverdraftAllowed), &[0]),
        ("books-forget-a-credit", Books(B::CreditForgotten), &[0]),
        ("books-keep-a-reservation", Books(B::ReservationKept), &[0]),
        (
            "books-keep-half-a-chain",
            Books(B::ChainNotRolledBack),
            &[0],
        ),
        (
            "books-take-time-from-the-clock",
            Books(B::TimestampFromClock),
            &[1],
        ),
        (
            "stack-numbers-from-the-counter",
            Chains(X::NumberFromCounter),
            &[10_000_004],
        ),
        (
            "stack-sends-unrouted-voids-home",
            Chains(X::UnroutedGoesHome),
            &[10_000_002],
        ),
        (
            "stack-refuses-unmapped-ledgers",
            Chains(X::UnknownLedgerRefused),
            &[10_000_001],
        ),
        (
            "stack-lets-any-replica-refuse",
            Turn(T::AnyReplicaRefuses),
            &[10_000_000],
        ),
        (
            "stack-does-not-wait-for-the-holder",
            Chains(X::HolderNotAwaited),
            &[10_000_000],
        ),
        (
            "stack-keeps-a-dead-decider",
            Chains(X::SilentDeciderKept),
            &[10_000_000],
        ),
        (
            "stack-withdraws-after-delegating",
            Books(B::WithdrawsAfterDelegation),
            &[10_000_006],
        ),
        (
            "stack-ignores-a-partner-that-went-back",
            Books(B::MissingPaymentIgnored),
            &[10_000_002],
        ),
        (
            "stack-closes-despite-a-reservation",
            Books(B::ClosesDespiteReservation),
            &[10_000_000],
        ),
        (
            "stack-refuses-a-repeat-after-an-import",
            Books(B::ImportedFlagCompared),
            &[10_000_001],
        ),
        (
            "stack-drops-details",
            Books(B::DetailsDropped),
            &[10_004_000],
        ),
        (
            "stack-lets-a-guarded-account-change",
            Books(B::ConditionNotHeld),
            &[10_004_000],
        ),
        (
            "stack-reads-on-after-a-restore",
            Chains(X::CursorUnchecked),
            &[10_000_000],
        ),
        (
            "stack-spends-what-an-intent-needs",
            Books(B::IntentTakesNothing),
            &[10_000_000],
        ),
        (
            "stack-does-not-wait-for-an-intent",
            Books(B::RefusedForAnIntent),
            &[10_000_000],
        ),
        (
            "stack-spends-an-id-for-every-objection",
            Books(B::EveryObjectionSpends),
            &[10_000_000],
        ),
        (
            "stack-last-agent-overrules-a-refusal",
            Chains(X::LastAgentOverrules),
            &[10_000_000],
        ),
        (
            "stack-lets-chains-overtake",
            Chains(X::ChainsOvertake),
            &[10_000_000],
        ),
        (
            "stack-posts-out-of-order",
            Chains(X::PostsOutOfOrder),
            &[10_000_000],
        ),
        (
            "backup-does-not-confirm-idle-groups",
            Backup(K::IdleGroupUnconfirmed),
            &[20_000_001],
        ),
        (
            "backup-stores-a-moment-before-its-log",
            Backup(K::MomentBeforeItsLog),
            &[20_000_000],
        ),
        (
            "backup-is-cut-by-the-clock-of-entries",
            Backup(K::CutByEntryClock),
            &[20_000_000],
        ),
        (
            "backup-loses-its-base-to-retention",
            Backup(K::BaseStateRemoved),
            &[20_000_002],
        ),
        (
            "backup-is-reconciled-despite-silence",
            Chains(X::VoidsBeforeAllAnswered),
            &[20_000_047],
        ),
        (
            "backup-lets-a-successor-decide",
            Chains(X::SuccessorDecides),
            &[20_000_002],
        ),
        (
            "client-waits-in-its-session",
            Chains(X::ChainsKeepSession),
            &[12_000_000],
        ),
        (
            "client-withdraws-a-part-that-may-be-executed",
            Chains(X::WithdrawnUnfenced),
            &[12_000_014],
        ),
        (
            "client-keeps-asking-a-dark-site",
            Chains(X::FirstPortPreferred),
            &[12_000_001],
        ),
        (
            "client-misses-a-racing-account",
            Chains(X::RacingAccountUnseen),
            &[12_000_000],
        ),
        (
            "client-denies-an-unknown-outcome",
            Chains(X::UnknownOutcomeDenied),
            &[12_000_000],
        ),
        (
            "books-mix-moments-in-a-read",
            Books(B::SlicesMixMoments),
            &[8_000_101],
        ),
        ("horizon-skips-a-root", Books(B::RootSkipped), &[30_000_001]),
        (
            "horizon-is-searched-before-it-moves",
            Books(B::OldHorizonAccepted),
            &[30_000_001],
        ),
        (
            "horizon-drops-an-outcome-early",
            Books(B::OutcomeDroppedEarly),
            &[30_000_001],
        ),
        (
            "horizon-evicts-before-it-stores",
            Books(B::EvictsUnstored),
            &[30_000_028],
        ),
        ("horizon-never-evicts", Books(B::NeverEvicts), &[30_000_003]),
        (
            "horizon-trusts-damaged-pages",
            Books(B::PagesUnchecked),
            &[30_000_042],
        ),
        (
            "last-copy-is-evicted-on-trust",
            Books(B::EvictsOnTrust),
            &[50_000_000],
        ),
        (
            "last-copy-is-never-scrubbed",
            Books(B::StoreUnscrubbed),
            &[50_000_003],
        ),
        (
            "last-copy-stays-away-without-a-limit",
            Books(B::EvictedStayAway),
            &[50_000_001],
        ),
        (
            "last-copy-goes-to-any-store",
            Backup(K::IdentityUnchecked),
            &[50_000_008],
        ),
        (
            "last-copy-misses-a-rotation",
            Stored(S::RotationSkipsVolumes),
            &[50_000_005],
        ),
        (
            "last-copy-expires-by-a-wrong-clock",
            Backup(K::AgesByOwnClock),
            &[50_000_003],
        ),
        (
            "last-copy-in-the-log-is-ignored",
            Backup(K::OldChapterNotRebuilt),
            &[50_000_003],
        ),
        (
            "rules-ignore-signatures",
            Books(B::SignaturesIgnored),
            &[40_000_000],
        ),
        (
            "rules-ignore-rights",
            Books(B::RightsIgnored),
            &[40_000_001],
        ),
        (
            "rules-reset-totals",
            Books(B::VersionResetsTotals),
            &[40_000_001],
        ),
        (
            "rules-ignore-owners",
            Books(B::OwnerMarksIgnored),
            &[41_000_000],
        ),
        (
            "rules-forget-rolling-sums",
            Books(B::RingCutShort),
            &[41_000_006],
        ),
        ("rules-skip-posts", Books(B::PostsNotJudged), &[40_000_008]),
        (
            "rules-skip-outgoing-transfers",
            Books(B::OutgoingNotJudged),
            &[40_000_003],
        ),
        (
            "rules-skip-sites-for-repeats",
            Books(B::RepeatsSkipSites),
            &[40_000_009],
        ),
        (
            "rules-await-no-sites",
            Turn(T::SitesNotAwaited),
            &[40_000_001],
        ),
        (
            "rules-ignore-residency",
            Turn(T::ResidencyIgnored),
            &[40_000_006],
        ),
        (
            "rules-tell-third-regions",
            Chains(X::CauseTravels),
            &[40_000_000],
        ),
        (
            "shortcut-takes-silence-for-a-vote",
            Chains(X::MissingVoteIsYes),
            &[15_000_001],
        ),
        (
            "shortcut-votes-despite-an-objection",
            Chains(X::ObjectionVotesYes),
            &[15_000_000],
        ),
        (
            "shortcut-skips-the-delegation",
            Chains(X::ShortcutUndelegated),
            &[15_000_028],
        ),
        (
            "map-moves-a-ledger",
            Chains(X::LedgerMayMove),
            &[15_000_000],
        ),
        ("books-never-expire", Books(B::ExpiryForgotten), &[0]),
        (
            "books-forget-ids-with-a-snapshot",
            Books(B::IdsNotRestored),
            &[1],
        ),
        (
            "books-forget-ids-in-chapters",
            Books(B::IdsOfChaptersForgotten),
            &[8_000_002],
        ),
        (
            "store-makes-nonces-of-the-index-alone",
            Stored(S::NonceOfIndexAlone),
            &[1],
        ),
    ];

    pub(crate) fn candidates() -> Vec<Candidate> {
        let rows = ROWS.iter().map(|(name, mutant, seeds)| Candidate {
            name,
            planted: Planted {
                mutant: Some(*mutant),
                ..Planted::default()
            },
            seeds,
            is_harmless: false,
        });
        rows.collect()
    }
}
