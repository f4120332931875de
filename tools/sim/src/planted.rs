//! Faults in the code under test, planted for one run.
//!
//! - Faults of the log, the turn, the books and the store belong to the thread that runs the seed; those of the consensus core to
//!   each of its replicas.

use crate::plan::Planted;

/// From here on the code under test goes wrong in this way, and in no other.
#[cfg(feature = "mutants")]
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
        // A number that is used twice does harm only where the record does not compare the events.
        Some(Mutant::Chains(transaction::mutants::Mutant::NumberFromCounter)) => {
            Some(ledger::mutants::Mutant::RecordAnswersForAll)
        }
        _ => None,
    });
    transaction::mutants::plant(match planted.mutant {
        Some(Mutant::Chains(mutant)) => Some(mutant),
        // The gateway guards against such replicas too, because those of older versions are like that.
        Some(Mutant::Turn(shard::mutants::Mutant::AnyReplicaRefuses)) => {
            Some(transaction::mutants::Mutant::AnyRefusalIsFinal)
        }
        _ => None,
    });
    cold::mutants::plant(match planted.mutant {
        Some(Mutant::Stored(mutant)) => Some(mutant),
        _ => None,
    });
}

/// Nothing can be planted.
#[cfg(not(feature = "mutants"))]
pub(crate) const fn plant(_planted: &Planted) {}
