//! The state machine for tests that need a ledger with client sessions.

use engine::gateway::with_sessions;
use engine::sessions::Sessions;
use engine::{GroupId, Limits};
use ledger::ledger::Ledger;

/// Creates a group's ledger with sessions, using the limits of the layout.
pub(crate) fn bank(group: GroupId, limits: Limits) -> Sessions<Ledger> {
    let limits = ledger::limits::Limits {
        accounts_max: limits.accounts_max as usize,
        transfers_max: limits.transfers_max as usize,
        ..ledger::limits::Limits::default()
    };
    with_sessions(group, Ledger::new(limits).expect("small limits"))
}
