//! The bugs that the exam (the simulator's mutation test) plants in the production code, grouped by the
//! world that exposes them.

use backup::mutants::Mutant as K;
use cold::mutants::Mutant as S;
use journal::mutants::Mutant as H;
use ledger::mutants::Mutant as B;
use raft::mutants::Mutant as C;
use shard::mutants::Mutant as T;
use transaction::mutants::Mutant as X;
use wal::mutants::Mutant as L;

use crate::plan::Mutant::{self, Backup, Books, Chains, Consensus, History, Log, Stored, Turn};

/// The flags of a small cluster. Later flags replace earlier ones.
pub(crate) const SMALL: &str = "--topology three --groups 2 --cores 1 --minutes 0.2";
/// A random subset of all faults.
pub(crate) const MIXED: &str = "--faults settled --rate 60";
/// Short and frequent crashes and partitions.
pub(crate) const STORM: &str =
    "--faults crash,power,isolate,partition,one-way,mute,pause --rate 400 --all-on --storm";
/// Deposed leaders keep running, and clients often send requests to them.
const MUTE: &str = "--faults mute --rate 200 --all-on --restless";
/// Members and quorum sizes change all the time.
const MEMBERS: &str = "--rate 100 --all-on --storm --faults \
    isolate,partition,mute,power,transfer,replace-node,add-node,move-group,members,members,quorums";
/// Disks are replaced or rolled back, and logs lose their ends.
const LOSSES: &str = "--rate 200 --all-on --storm --faults \
    empty-disk,old-image,old-log,erased-end,isolate,crash,mute,power,scattered";
/// Only clocks fail.
const CLOCKS: &str = "--faults clock-step --rate 10 --all-on --groups 3 --minutes 0.12";
/// The operator acts on nodes. Most faults must be mild, because those actions need a fairly healthy cluster.
const ACTIONS: &str = "--with small-chapters,actions --minutes 0.4 --rate 60 --all-on";
/// Groups move between the nodes of a pool.
const MOVES: &str = "--with small-chapters,actions,moves --topology five --rate 60 --all-on \
    --faults move-group,power,isolate";

/// The flags of a world, and the bugs that it exposes. Each bug has a name, a mutant, and a seed that catches it.
type Group = (
    &'static [&'static str],
    &'static [(&'static str, Mutant, u64)],
);

macro_rules! groups {
    ($([$($flags:expr),*] { $($name:literal: $mutant:expr, $seed:literal;)* })*) => {
        &[$((&[$($flags),*], &[$(($name, $mutant, $seed)),*])),*]
    };
}

/// All planted bugs of the production code.
pub(crate) const GROUPS: &[Group] = groups! {
    [SMALL, MIXED] {
        "consensus-votes-before-durable": Consensus(C::VoteBeforeDurable), 0;
        "consensus-commits-old-terms-by-counting": Consensus(C::CommitOldTerms), 0;
        "consensus-counts-members-wrong": Consensus(C::ElectedByTooFew), 0;
        "turn-tells-a-history-otherwise": Turn(T::HistoryToldOtherwise), 0;
        "turn-does-not-write-votes": Turn(T::PromiseUnwritten), 0;
        "turn-forgets-votes-at-a-restart": Turn(T::VoteForgotten), 0;
        "turn-replies-before-commit": Turn(T::AppliesUncommitted), 0;
        "turn-applies-twice-after-a-restart": Turn(T::AppliedTwiceAfterRestart), 0;
        "turn-takes-the-wrong-group": Turn(T::WrongGroup), 0;
        "turn-skips-an-entry-of-an-append": Turn(T::EntrySkipped), 0;
        "log-overwrites-its-tail": Log(L::TailOverwritten), 0;
        "books-accept-a-duplicate": Books(B::DuplicateAccepted), 0;
    }
    [SMALL, MIXED, "--topology five"] {
        "turn-does-not-notice-a-failed-log": Turn(T::FailureUnnoticed), 5;
        "log-takes-failed-writes-for-done": Log(L::FailedWriteTakenAsDone), 5;
    }
    [SMALL, MIXED, "--workload chains"] {
        "chains-post-on-one-yes": Chains(X::PostsOnOneYes), 0;
        "chains-post-before-the-decision": Chains(X::PostsUndecided), 0;
        "chains-are-voided-alone": Chains(X::VoidsAlone), 0;
        "books-share-timestamps": Books(B::LanesShared), 0;
        "reads-pass-intents": Books(B::ReadsPassIntents), 0;
        "lookups-are-not-confirmed": Chains(X::LookupUnconfirmed), 0;
        "balances-are-read-without-a-cut": Chains(X::CutSkipped), 0;
        "books-forget-a-post": Books(B::PostForgotten), 0;
        "books-decide-again": Books(B::DecidedAgain), 0;
        "books-forget-failed-ids": Books(B::FailedIdForgotten), 0;
        "books-allow-overdrafts": Books(B::OverdraftAllowed), 0;
        "books-forget-a-credit": Books(B::CreditForgotten), 0;
        "books-keep-a-reservation": Books(B::ReservationKept), 0;
        "books-keep-half-a-chain": Books(B::ChainNotRolledBack), 0;
        "books-never-expire": Books(B::ExpiryForgotten), 0;
    }
    [SMALL, STORM] {
        "turn-recovers-what-is-not-committed": Turn(T::RecoversUncommitted), 0;
        "consensus-acknowledges-before-durable": Consensus(C::AcknowledgeBeforeDurable), 0;
        "consensus-takes-entries-unchecked": Consensus(C::LogUnchecked), 4;
        "consensus-reads-before-an-own-entry": Consensus(C::ReadBeforeOwnEntry), 4;
        "turn-seals-otherwise": Turn(T::SealedOtherwise), 1;
        "turn-vouches-for-what-is-not-written": Turn(T::PromiseVouchesForAll), 0;
        "turn-reads-too-early": Turn(T::ReadsTooEarly), 1;
        "turn-gives-up-what-is-not-sealed": Turn(T::GivenUpUnsealed), 1;
        "log-accepts-a-torn-tail": Log(L::TornTailAccepted), 2;
        "log-loses-a-record-at-rotation": Log(L::LostOnRotation), 1;
        "books-take-time-from-the-clock": Books(B::TimestampFromClock), 1;
        "books-forget-ids-with-a-snapshot": Books(B::IdsNotRestored), 1;
        "store-makes-nonces-of-the-index-alone": Stored(S::NonceOfIndexAlone), 1;
    }
    [SMALL, STORM, "--topology five"] {
        "consensus-votes-twice": Consensus(C::SecondVote), 5;
        "consensus-commits-what-it-did-not-compare": Consensus(C::CommitUnverified), 2;
        "turn-promises-before-durable": Turn(T::PersistedBeforeDurable), 7;
        "log-is-durable-when-appended": Log(L::DurableWhenAppended), 7;
    }
    [SMALL, STORM, "--with small-chapters"] {
        "books-forget-ids-in-chapters": Books(B::IdsOfChaptersForgotten), 0;
    }
    [SMALL, "--with small-chapters --faults quiet-corruption,transfer --all-on",
        "--rate 200 --minutes 0.3"] {
        "chapters-are-read-from-the-disk": Log(L::ChaptersMapped), 3;
        "chapters-stay-damaged": Turn(T::ChapterUnrepaired), 1;
    }
    [SMALL, STORM, "--workload register"] {
        "demands-read-before-the-quorums-entries": Turn(T::QuorumReadTooEarly), 1;
        "demands-await-no-copies": Turn(T::CopiesNotAwaited), 1;
    }
    [SMALL, STORM, "--faults stall-disk,mute,isolate,transfer --rate 100 --groups 4"] {
        "turn-does-not-honour-cuts": Turn(T::CutForgotten), 7;
    }
    [SMALL, MUTE] {
        "turn-refuses-what-may-have-happened": Turn(T::DeposedRefuses), 8;
    }
    [SMALL, MUTE, "--topology five"] {
        "consensus-takes-a-stale-completion": Consensus(C::StaleAcknowledgement), 1;
        "consensus-votes-for-any-log": Consensus(C::VoteForAnyLog), 0;
        "consensus-reads-without-a-round": Consensus(C::ReadWithoutRound), 2;
        "consensus-lowers-its-commit-quorum": Consensus(C::CommitQuorumLowered), 2;
        "turn-keeps-what-nobody-waits-for": Turn(T::NothingTrimmed), 2;
    }
    [SMALL, MUTE, "--topology five --workload register"] {
        "demands-stay-fresh-for-ever": Turn(T::FreshForEver), 2;
    }
    [SMALL, MUTE, "--with small-chapters,long-lookups"] {
        "books-mix-moments-in-a-read": Books(B::SlicesMixMoments), 0;
    }
    [SMALL, MEMBERS] {
        "members-vote-before-they-have-learned": Turn(T::EverybodyFit), 1;
        "members-target-ends-with-its-leader": Turn(T::TargetLeftBehind), 1;
        "members-lead-while-they-rest": Turn(T::RestIgnored), 1;
        "members-are-refused-while-a-group-needs-them": Turn(T::RefusedTooEarly), 3;
    }
    [SMALL, LOSSES] {
        "turn-misses-no-end": Turn(T::EndNotMissed), 0;
        "turn-asks-no-peer-what-it-saw": Turn(T::NobodyAsked), 3;
        "log-trusts-a-copy": Log(L::CopyTrusted), 2;
        "log-ends-at-damage": Log(L::CutsAtDamage), 0;
    }
    [SMALL, LOSSES, "--with small-chapters,actions,cores"] {
        "cores-change-without-votes": Turn(T::CoreChangeForgetsVotes), 0;
    }
    [SMALL, STORM, "--faults erased-end,erased-end,old-log,isolate,crash --rate 100 --groups 4"] {
        "consensus-forgets-where-a-log-ended": Consensus(C::EndForgotten), 1;
    }
    [SMALL, STORM, "--with cores --faults empty-disk,empty-disk,isolate,mute --rate 60"] {
        "cores-of-earlier-times-are-forgotten": Turn(T::OtherCoresForgotten), 1;
    }
    [SMALL, CLOCKS] {
        "turn-believes-its-own-clock": Turn(T::OwnClockBelieved), 45;
    }
    [SMALL, CLOCKS, "--faults clock-step,blackout,blackout,blackout --rate 100 --storm"] {
        "start-believes-its-own-clock": Turn(T::ClockUncheckedAtStart), 24;
    }
    [SMALL, ACTIONS, "--faults transfer,transfer,transfer,transfer,transfer,power"] {
        "foreign-node-joins": Turn(T::FoundingUnchecked), 0;
    }
    [SMALL, ACTIONS, "--faults transfer,transfer,transfer,transfer,transfer,crash"] {
        "operator-starts-a-copy-that-joins": Turn(T::CopyJoinsUnchecked), 4;
    }
    [SMALL, ACTIONS, "--faults transfer,transfer,transfer,transfer,transfer,eio"] {
        "start-removes-its-snapshot": Turn(T::StartRemovesSnapshot), 1;
    }
    [SMALL, ACTIONS, "--faults transfer,transfer,transfer,transfer,transfer,empty-disk"] {
        "new-disks-found-an-empty-ledger": Turn(T::QuorumFounds), 3;
        "operator-accepts-a-loss-blindly": Turn(T::LossAcceptedBlindly), 0;
    }
    [SMALL, ACTIONS, "--faults transfer,transfer,transfer,transfer,transfer,old-image"] {
        "operator-moves-folders-and-loses-votes": Turn(T::MovedFolderLosesVotes), 0;
    }
    // These runs are short, because the leader probes without a pause, which is slow to simulate.
    [SMALL, ACTIONS, "--faults transfer,transfer,transfer,transfer,transfer,old-image",
        "--with demands --minutes 0.06666666667"] {
        "consensus-believes-a-stand-in-for-ever": Consensus(C::MatchedNeverFalls), 9_000_015;
    }
    [SMALL, ACTIONS, "--faults transfer,transfer,transfer,transfer,transfer,stall-disk"] {
        "health-overlooks-a-stall": Turn(T::StallUnnoticed), 2;
    }
    [SMALL, MOVES, "--with demands"] {
        "copies-are-deleted-unconfirmed": Turn(T::CopiesUnconfirmed), 9_800_001;
    }
    [SMALL, MOVES] {
        "copies-leave-their-files-behind": Turn(T::FilesLeftBehind), 0;
    }
    ["--world power-storm"] {
        "log-reuses-a-file-too-early": Log(L::RetiredTooEarly), 92;
    }
    ["--world log-storm"] {
        "log-does-not-verify-checksums": Log(L::ChecksumNotVerified), 2;
    }
    ["--world payments"] {
        "stack-numbers-from-the-counter": Chains(X::NumberFromCounter), 3;
        "stack-sends-unrouted-voids-home": Chains(X::UnroutedGoesHome), 0;
        "stack-refuses-unmapped-ledgers": Chains(X::UnknownLedgerRefused), 1;
        "stack-lets-any-replica-refuse": Turn(T::AnyReplicaRefuses), 0;
        "stack-does-not-wait-for-the-holder": Chains(X::HolderNotAwaited), 0;
        "stack-keeps-a-dead-decider": Chains(X::SilentDeciderKept), 0;
        "stack-withdraws-after-delegating": Books(B::WithdrawsAfterDelegation), 0;
        "stack-ignores-a-partner-that-went-back": Books(B::MissingPaymentIgnored), 4;
        "stack-closes-despite-a-reservation": Books(B::ClosesDespiteReservation), 0;
        "stack-refuses-a-repeat-after-an-import": Books(B::ImportedFlagCompared), 0;
        "stack-reads-on-after-a-restore": Chains(X::CursorUnchecked), 0;
        "stack-spends-what-an-intent-needs": Books(B::IntentTakesNothing), 0;
        "stack-does-not-wait-for-an-intent": Books(B::RefusedForAnIntent), 0;
        "stack-spends-an-id-for-every-objection": Books(B::EveryObjectionSpends), 0;
        "stack-lets-chains-overtake": Chains(X::ChainsOvertake), 0;
        "stack-posts-out-of-order": Chains(X::PostsOutOfOrder), 0;
        "stack-misses-a-racing-transfer": Chains(X::RacingTransferUnseen), 2;
        "stack-ignores-the-ids-of-other-groups": Chains(X::ForeignIdIgnored), 0;
    }
    ["--world payments --with exempt-ids"] {
        "stack-last-agent-overrules-a-refusal": Chains(X::LastAgentOverrules), 1;
    }
    ["--world payments --with details"] {
        "stack-drops-details": Books(B::DetailsDropped), 0;
        "stack-lets-a-guarded-account-change": Books(B::ConditionNotHeld), 0;
    }
    ["--world payments --with ledger-client"] {
        "client-waits-in-its-session": Chains(X::ChainsKeepSession), 0;
        "client-withdraws-a-part-that-may-be-executed": Chains(X::WithdrawnUnfenced), 5;
        "client-keeps-asking-a-dark-site": Chains(X::FirstPortPreferred), 3;
        "client-misses-a-racing-account": Chains(X::RacingAccountUnseen), 2;
        "client-denies-an-unknown-outcome": Chains(X::UnknownOutcomeDenied), 0;
    }
    ["--world payments --with routes"] {
        "shortcut-takes-silence-for-a-vote": Chains(X::MissingVoteIsYes), 0;
        "shortcut-votes-despite-an-objection": Chains(X::ObjectionVotesYes), 0;
        "shortcut-skips-the-delegation": Chains(X::ShortcutUndelegated), 1;
        "map-moves-a-ledger": Chains(X::LedgerMayMove), 1;
    }
    ["--world payments --with splits"] {
        "split-group-serves-moved-ledgers": Books(B::MovedLedgerServed), 0;
        "split-groups-both-expire-a-hold": Books(B::ExpiresInBothGroups), 0;
    }
    ["--world backups"] {
        "backup-does-not-confirm-idle-groups": Backup(K::IdleGroupUnconfirmed), 0;
        "backup-stores-a-moment-before-its-log": Backup(K::MomentBeforeItsLog), 0;
        "backup-is-cut-by-the-clock-of-entries": Backup(K::CutByEntryClock), 0;
        "backup-loses-its-base-to-retention": Backup(K::BaseStateRemoved), 0;
        "backup-is-reconciled-despite-silence": Chains(X::VoidsBeforeAllAnswered), 5;
        "backup-lets-a-successor-decide": Chains(X::SuccessorDecides), 3;
    }
    ["--world history"] {
        "horizon-skips-a-root": History(H::RootSkipped), 0;
        "horizon-is-searched-before-it-moves": Books(B::OldHorizonAccepted), 3;
        "horizon-drops-an-outcome-early": Books(B::OutcomeDroppedEarly), 9;
        "horizon-evicts-before-it-stores": History(H::EvictsUnstored), 5;
        "horizon-never-evicts": History(H::NeverEvicts), 2;
        "horizon-trusts-damaged-pages": History(H::PagesUnchecked), 2;
    }
    ["--world rules"] {
        "rules-ignore-signatures": Books(B::SignaturesIgnored), 1;
        "rules-ignore-rights": Books(B::RightsIgnored), 1;
        "rules-reset-totals": Books(B::VersionResetsTotals), 0;
        "rules-skip-posts": Books(B::PostsNotJudged), 4;
        "rules-skip-outgoing-transfers": Books(B::OutgoingNotJudged), 6;
        "rules-await-no-sites": Turn(T::SitesNotAwaited), 0;
        "rules-ignore-residency": Turn(T::ResidencyIgnored), 4;
        "rules-tell-third-regions": Chains(X::CauseTravels), 1;
    }
    ["--world rules --faults isolate --all-on --groups 1 --clients 12 --rate 40"] {
        "rules-skip-sites-for-repeats": Books(B::RepeatsSkipSites), 4;
    }
    ["--world rules --with owners"] {
        "rules-ignore-owners": Books(B::OwnerMarksIgnored), 0;
        "rules-forget-rolling-sums": Books(B::RingCutShort), 0;
    }
    ["--world stores"] {
        "last-copy-is-evicted-on-trust": History(H::EvictsOnTrust), 4;
        "last-copy-is-never-scrubbed": History(H::StoreUnscrubbed), 0;
        "last-copy-stays-away-without-a-limit": History(H::EvictedStayAway), 6;
        "last-copy-goes-to-any-store": Backup(K::IdentityUnchecked), 0;
        "last-copy-misses-a-rotation": Stored(S::RotationSkipsVolumes), 1;
        "last-copy-expires-by-a-wrong-clock": Backup(K::AgesByOwnClock), 8;
        "last-copy-in-the-log-is-ignored": Backup(K::OldChapterNotRebuilt), 0;
    }
};
