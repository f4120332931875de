//! Plants a bug in the production code for the duration of one run.
//!
//! Most bugs are activated for the thread that runs the seed. Bugs in the Raft core are instead
//! planted in each replica when its node starts.

use crate::plan::Planted;

/// Activates the given bug for this thread, and deactivates all others.
#[cfg(feature = "testing")]
pub(crate) fn plant(planted: &Planted) {
    use crate::plan::Mutant;

    wal::mutants::plant(match planted.mutant {
        Some(Mutant::Log(mutant)) => Some(mutant),
        _ => None,
    });
    shard::mutants::plant(match planted.mutant {
        Some(Mutant::Turn(mutant)) => Some(mutant),
        _ => None,
    });
    ledger::mutants::plant(match planted.mutant {
        Some(Mutant::Books(mutant)) => Some(mutant),
        // A reused transaction number does harm only if the ledger fails to compare the events with
        // those of the recorded transaction, so that bug is planted too.
        Some(Mutant::Chains(transaction::mutants::Mutant::NumberFromCounter)) => {
            Some(ledger::mutants::Mutant::RecordAnswersForAll)
        }
        _ => None,
    });
    transaction::mutants::plant(match planted.mutant {
        Some(Mutant::Chains(mutant)) => Some(mutant),
        // The gateway tolerates this bug, because replicas of older versions have it. The gateway's
        // workaround is therefore disabled too.
        Some(Mutant::Turn(shard::mutants::Mutant::AnyReplicaRefuses)) => {
            Some(transaction::mutants::Mutant::AnyRefusalIsFinal)
        }
        _ => None,
    });
    backup::mutants::plant(match planted.mutant {
        Some(Mutant::Backup(mutant)) => Some(mutant),
        _ => None,
    });
    cold::mutants::plant(match planted.mutant {
        Some(Mutant::Stored(mutant)) => Some(mutant),
        _ => None,
    });
}

/// Does nothing, because this build has no planted bugs.
#[cfg(not(feature = "testing"))]
pub(crate) const fn plant(_planted: &Planted) {}
