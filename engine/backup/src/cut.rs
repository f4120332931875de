//! The rule that decides which entries of a group's log are included in a restore to a given time.
//!
//! A restore to the time T includes the part of each group's log before the first entry whose
//! [`first_timestamp`] is above T. In a cross-group transaction, the commit decision gets a later
//! timestamp than the reservations, and each post a later one than the decision. So the parts of all
//! groups contain no effect without its cause.

use ledger::Ledger;
use machine::state_machine::{Asker, Command};
use shard::sessions::Sessions;

/// Returns the first timestamp that an entry would take if it were applied next, or 0 if it would
/// take none.
///
/// An entry without a timestamp, such as a repeated request, must not end the restored part of the log.
/// Such an entry does not advance the ledger's clock, so later entries from a leader with a slower
/// clock may still have timestamps up to the restored time.
#[must_use]
pub fn first_timestamp(machine: &Sessions<Ledger>, request_id: Asker, command: Command<'_>) -> u64 {
    let mut first = 0;
    machine.preview(request_id, command, |operation, payload| {
        if first == 0 {
            first = (machine.inner()).first_timestamp(command.time, operation, payload);
        }
    });
    first
}
