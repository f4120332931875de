//! The ledger's support for backups. It tracks the newest barrier (a log entry up to which the log
//! is uploaded) and the changes since then, and predicts a command's first timestamp.

use machine::state_machine::{BackupMark, Command, StateMachine};
use zerocopy::IntoBytes;

use crate::instruction::{Request, Write};
use crate::ledger::{Ledger, after};
use crate::records::limits::COMMAND_TIME_MAX;
use crate::records::mark::Marks;

impl Ledger {
    /// Returns the first timestamp that a command would take if it were applied next, or 0 if it
    /// would take none. `time` is the time in the entry's head.
    ///
    /// Apart from the zeros, the results never decrease from one log entry to the next. `operation`
    /// must be the ledger's own number for the operation, and not the number that it has within a
    /// session.
    #[must_use]
    pub fn first_timestamp(&self, time: u64, operation: u8, payload: &[u8]) -> u64 {
        let (caller, operation, payload) = machine::caller::split(operation, payload);
        match Request::parse(operation, payload) {
            _ if caller.is_none() && self.must_name(operation) => 0,
            Ok(Request::Write(request)) if !self.has_moved(&request) => {
                self.first_timestamp_of(&request, time)
            }
            _ => 0,
        }
    }

    fn first_timestamp_of(&self, request: &Write<'_>, time: u64) -> u64 {
        let advances_clock = match request {
            Write::RaiseLimits(_) | Write::MarkPartnerPayments(_) | Write::AcceptLoss(_) => {
                return 0;
            }
            Write::SetUniqueIds(_) => return 0,
            Write::MarkMoment(_) if !self.books.features.backup => return 0,
            Write::Pulse(()) => false,
            Write::CreateAccounts(events) => !events.is_empty(),
            Write::CreateTransfers(events) => !events.is_empty(),
            Write::SetCreditLimits(events) => !events.is_empty(),
            Write::PutAttachments(events) => !events.is_empty(),
            Write::AmendAccounts(events) => !events.is_empty(),
            Write::PutRules(_) | Write::AdoptRules(_) | Write::AnnounceIds(_) => true,
            Write::ProposeReassignment(_) | Write::Reassign(_) => true,
            Write::Reserve(_) | Write::Resolve(_) | Write::CloseTime(_) | Write::MarkMoment(_) => {
                true
            }
        };
        let earliest = after(request, time).min(COMMAND_TIME_MAX);
        let first = self.lane().starting(earliest.max(self.timestamp + 1)).first;
        match advances_clock || self.books.next_due().is_some_and(|at| at <= first) {
            true => first,
            false => 0,
        }
    }

    /// Applies a write, and records whether it changed the ledger's state.
    pub(super) fn write_and_note(
        &mut self,
        request: &Write<'_>,
        command: Command<'_>,
        reply: &mut Vec<u8>,
    ) {
        let first = match self.barriers.is_unchanged() {
            true => self.first_timestamp_of(request, command.time),
            false => 0,
        };
        // Remove the rows that a split has moved to another group. A barrier skips this step,
        // because it must record the digest from before its entry.
        if !matches!(request, Write::MarkMoment(_)) {
            self.books.remove_foreign_rows(&self.limits);
        }
        let rows = self.books.transfers.len();
        self.write(request, command, reply);
        let has_changed = match request {
            Write::MarkMoment(_) => false,
            // These writes change the tables only if a transfer expires or new rules are activated. Both add a row.
            Write::Pulse(()) | Write::CloseTime(_) => self.books.transfers.len() > rows,
            _ => true,
        };
        if has_changed {
            self.barriers.note_change(command.index, first);
        }
    }

    pub(super) fn apply_barrier(
        &mut self,
        wants_snapshot: bool,
        command: Command<'_>,
        reply: &mut Vec<u8>,
    ) {
        let (digest, rows) = (self.digest(), self.books.transfers.len());
        self.timestamp = self.begin(command.time).first;
        // The barrier's own entry may have expired transfers.
        if self.books.transfers.len() > rows {
            self.barriers.note_change_before(command.index);
        }
        let marked = (self.barriers).mark(command.index, wants_snapshot, self.timestamp, digest);
        reply.extend_from_slice(marked.as_bytes());
    }

    pub(super) fn barrier_status(&self) -> Marks {
        self.barriers.at_level(self.level())
    }

    pub(super) fn newest_barrier(&self) -> Option<BackupMark> {
        self.barriers.newest()
    }
}
