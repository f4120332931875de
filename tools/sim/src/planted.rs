//! Plants a bug in the production code for the duration of one run.
//!
//! Most bugs are activated for the thread that runs the seed. Bugs in the Raft core are instead
//! planted in each replica when its node starts.

use crate::plan::{Mutant, Planted};

/// Activates the given bug for this thread, and deactivates all others.
pub(crate) fn plant(planted: &Planted) {
    let active = planted.active_mutant();
    wal::mutants::plant(match active {
        Some(Mutant::Log(mutant)) => Some(mutant),
        _ => None,
    });
    shard::mutants::plant(match active {
        Some(Mutant::Turn(mutant)) => Some(mutant),
        _ => None,
    });
    ledger::mutants::plant(match active {
        Some(Mutant::Books(mutant)) => Some(mutant),
        // Reusing a transaction number is harmless unless the ledger also skips comparing the events
        // with those of the recorded transaction. So that second bug is planted too.
        Some(Mutant::Chains(transaction::mutants::Mutant::NumberFromCounter)) => {
            Some(ledger::mutants::Mutant::RecordAnswersForAll)
        }
        _ => None,
    });
    journal::mutants::plant(match active {
        Some(Mutant::History(mutant)) => Some(mutant),
        _ => None,
    });
    transaction::mutants::plant(match active {
        Some(Mutant::Chains(mutant)) => Some(mutant),
        _ => None,
    });
    backup::mutants::plant(match active {
        Some(Mutant::Backup(mutant)) => Some(mutant),
        _ => None,
    });
    cold::mutants::plant(match active {
        Some(Mutant::Stored(mutant)) => Some(mutant),
        _ => None,
    });
}
