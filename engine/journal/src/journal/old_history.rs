//! Connects a journal to the background work that indexes and evicts its old records, and applies the log entries
//! that this work proposes.

use core::any::Any;

use machine::old_history::{Conditions, FileAnswer, FileOrder, OldHistory, Report, Wait};
use machine::state_machine::{Admission, Command, QueryProgress, Refusal};
use zerocopy::FromBytes;
use zerocopy::little_endian::U64;

use crate::chapter::Attached;
use crate::journal::Journal;
use crate::journal::reading::Paused;
use crate::lost_rows::{ACCEPT_LOSS, GET_LOST_ROWS, LostRows};
use crate::records::chapter_format::positions_in;
use crate::tiering::{MOVE_HORIZON, SET_ORIGIN};
use crate::volumes::inventory::ChapterOrder;

impl Journal {
    /// Acts as `StateMachine::admit` for an operation that the state machine does not know itself. It admits
    /// [`GET_LOST_ROWS`] and [`ACCEPT_LOSS`], which only operators should be allowed to send.
    ///
    /// # Errors
    /// Refuses every other operation, and refuses to accept a loss unless this replica has searched all peers and
    /// the object store without finding the records.
    pub fn admit_own(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match operation {
            GET_LOST_ROWS => Ok(Admission::Read),
            ACCEPT_LOSS => {
                let losses = <[LostRows]>::ref_from_bytes(payload);
                self.tiering
                    .admit_loss(losses.map_err(|_| Refusal::MalformedBody)?)?;
                Ok(Admission::Write)
            }
            _ => Err(Refusal::UnknownOperation),
        }
    }

    /// Appends the reply to [`GET_LOST_ROWS`], and returns false for any other operation.
    pub fn query_own(&self, operation: u8, reply: &mut Vec<u8>) -> bool {
        if operation == GET_LOST_ROWS {
            reply.extend(self.tiering.lost_rows(0));
        }
        operation == GET_LOST_ROWS
    }

    /// Applies [`ACCEPT_LOSS`] or an entry that `OldHistory::due_horizon` has proposed, and returns false for any
    /// other operation. A malformed entry changes nothing.
    pub fn apply_own(&mut self, command: Command<'_>) -> bool {
        match command.operation {
            MOVE_HORIZON => {
                if let Some(horizon) = self.tiering.next_horizon(command.payload, self.rows()) {
                    self.tiering.horizon = horizon;
                }
            }
            SET_ORIGIN => {
                if let Ok(cluster) = U64::read_from_bytes(command.payload) {
                    self.tiering.set_origin(cluster, command.time);
                }
            }
            ACCEPT_LOSS => {
                let losses = <[LostRows]>::ref_from_bytes(command.payload);
                self.tiering.accept_loss(losses.unwrap_or_default());
            }
            _ => return false,
        }
        true
    }

    /// Returns the mapping between file numbers and chapters with rows.
    #[must_use]
    pub fn chapter_order(&self) -> ChapterOrder {
        self.tiering.chapter_order(&self.mapped)
    }

    /// Returns the number of records in the chapters before this row. It is an estimate if those chapters end
    /// within old history, whose footers are not in memory.
    fn records_before(&self, row: u64) -> u64 {
        let (chapter, first) = (row >> self.size.row_bits, self.mapped.first());
        if chapter < first {
            let records = u128::from(self.mapped.first_position()) * u128::from(chapter);
            return (records / u128::from(first)) as u64;
        }
        match self.mapped.mapped(chapter) {
            Some(file) => positions_in(file.footer()).start,
            None => self.mapped.end_position(),
        }
    }
}

impl LostRows {
    /// Returns the positions of the lost records, if the rows are those of a [`Journal`].
    #[must_use]
    pub const fn positions(&self) -> core::ops::Range<u64> {
        self.timestamp_first.get().saturating_sub(1)..self.timestamp_last.get()
    }
}

impl ChapterOrder {
    /// Returns the mapping between file numbers and chapters with rows, if `old` belongs to a [`Journal`].
    #[must_use]
    pub fn of(old: &dyn OldHistory) -> Option<Self> {
        let old: &dyn Any = old;
        old.downcast_ref().map(Journal::chapter_order)
    }
}

impl OldHistory for Journal {
    fn advance(&mut self, conditions: &Conditions, commands: &mut Vec<(u64, u64, FileOrder)>) {
        let chapters: &dyn Attached = &self.mapped;
        let chapters = self.restore.is_none().then_some(chapters);
        if self.tiering.advance(chapters, conditions, commands) {
            let kept = self.tiering.first_kept(self.attached_rows());
            let first = self.tiering.first_mapped(kept) >> self.size.row_bits;
            self.mapped.unmap_before(first as u64);
        }
    }

    fn answer(&mut self, token: u64, answer: FileAnswer) {
        self.tiering.answer(token, answer);
    }

    fn due_horizon(&self) -> Option<(u8, Vec<u8>)> {
        (self.tiering.due_origin()).or_else(|| self.tiering.due_horizon(&self.mapped))
    }

    /// Does nothing, because no command reads the journal.
    fn expect(&mut self, _operation: u8, _payload: &[u8]) {}

    fn wait_of(&self, progress: &QueryProgress) -> Wait {
        let paused = progress
            .as_deref()
            .and_then(|any| any.downcast_ref::<Paused>());
        paused.map_or(Wait::None, |paused| {
            self.tiering.reader.wait_of(&paused.missed)
        })
    }

    fn first_chapter(&self) -> u64 {
        (self.tiering.first_kept(self.attached_rows()) >> self.size.row_bits) as u64
    }

    fn report(&self) -> Report {
        let mut report = self.tiering.report(self.first_chapter());
        for rows in [
            &mut report.rows_indexed,
            &mut report.rows_stored,
            &mut report.rows_elsewhere,
            &mut report.rows_lost,
        ] {
            *rows = self.records_before(*rows);
        }
        let lost = self.tiering.losses.all().map(LostRows::positions);
        report.rows_given_up = lost.map(|lost| lost.end.saturating_sub(lost.start)).sum();
        report.horizon = self.tiering.horizon.timestamp_last.get();
        report.rows = self.len();
        report.rows_in_memory = self.len() - self.mapped.end_position();
        report.chapters_mapped = self.mapped.files.len() as u64;
        report
    }
}
