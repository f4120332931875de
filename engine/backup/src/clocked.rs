//! Gives a state machine the clock and the [barriers](machine::barriers) that a backup needs. [`Clocked`] wraps every
//! state machine except the built-in ledger, which provides both itself.
//!
//! - From format level 7 on, every command gets a later time than the one before it, whatever the leaders'
//!   clocks do. A time thus names one position in the log.
//! - After the first such command, a snapshot begins with [`MAGIC`] and the last of these times as a `u64`.
//! - Below that level, entries and snapshots pass through unchanged.

use journal::lost_rows::ACCEPT_LOSS;
use machine::barriers::{CLOSE_TIME, GET_MARKS, MARK_MOMENT, Marks, SUFFIX};
use machine::hooks::{Hooks, Schedule, Upkeep};
use machine::ids::Index;
use machine::levels::DIGESTS_LEVEL;
use machine::old_history::{OldHistory, Recall};
use machine::sessions::exactly_once;
use machine::state_machine::{
    Admission, Asker, BackupMark, Command, QueryCost, QueryProgress, QuerySlice, Refusal,
    RestoreError, StateMachine,
};
use zerocopy::IntoBytes;

/// The first format level at which the state has a clock and accepts barriers.
pub const LEVEL: u8 = DIGESTS_LEVEL;

/// The start of a snapshot that has a clock. It is long, because the snapshots of lower levels may begin
/// with any bytes.
pub const MAGIC: &[u8; 16] = b"QRTCLOCK\x8f\x1d\x5b\xe2\x07\xc4\x39\xa6";

const HEAD_BYTES: usize = MAGIC.len() + size_of::<u64>();

/// Returns a state machine as a node runs it, with sessions, a clock and barriers.
#[must_use]
pub fn replicated(machine: Box<dyn StateMachine>) -> Box<dyn StateMachine> {
    let inner = exactly_once(machine);
    if inner.hooks().schedule.has_barriers() {
        return inner;
    }
    Box::new(Clocked {
        inner,
        clock: 0,
        barriers: Marks::default(),
        unwritten_head: None,
        received_head: None,
    })
}

/// A state machine that wraps another one, and answers the requests of the backup.
pub struct Clocked {
    inner: Box<dyn StateMachine>,
    /// The time of the last command, or 0 if there was none from level 7 on.
    clock: u64,
    barriers: Marks,
    /// The time to write at the start of the snapshot in progress. It becomes `None` once the first
    /// piece has been produced.
    unwritten_head: Option<u64>,
    /// The first bytes of the snapshot that is being restored. They are buffered while they may still be part of the
    /// header that holds the clock.
    received_head: Option<Vec<u8>>,
}

/// A request that the backup sends to a group, and that the wrapped state machine does not see.
#[derive(Clone, Copy)]
enum Request {
    CloseTime,
    Mark { wants_snapshot: bool },
    GetMarks,
}

impl Request {
    #[inline]
    fn parse(operation: u8, payload: &[u8]) -> Option<Self> {
        let body = |bytes| payload.strip_suffix(SUFFIX).filter(|it| it.len() == bytes);
        match operation {
            CLOSE_TIME => body(size_of::<u64>()).map(|_| Self::CloseTime),
            MARK_MOMENT => body(size_of::<u64>()).map(|tag| Self::Mark {
                wants_snapshot: tag[0] & 1 == 1,
            }),
            GET_MARKS => body(0).map(|_| Self::GetMarks),
            _ => None,
        }
    }
}

impl Clocked {
    /// Returns the timestamp of the next command, given that the leader's clock showed `time`.
    pub(crate) fn timestamp(&self, time: u64) -> u64 {
        time.max(self.clock.saturating_add(1))
    }

    /// Makes this the first state of a new cluster, whose commands come after `time`.
    pub(crate) fn found(&mut self, time: u64) {
        self.clock = self.clock.max(time);
    }

    /// Returns the format level. Right after a restore, the level can only be inferred from the clock's value.
    fn level(&self) -> u8 {
        let of_clock = if self.clock > 0 { LEVEL } else { 0 };
        self.inner.hooks().health.level().max(of_clock)
    }

    fn has_clock(&self) -> bool {
        self.clock > 0 || self.level() >= LEVEL
    }

    fn pass_on(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        match piece.is_empty() {
            true => Ok(()),
            false => self.inner.restore_piece(piece),
        }
    }
}

impl Schedule for Clocked {
    fn wrapped(&self) -> Option<&dyn Schedule> {
        Some(self.inner.hooks().schedule)
    }

    fn time(&self) -> u64 {
        self.clock.max(self.inner.hooks().schedule.time())
    }

    fn has_barriers(&self) -> bool {
        true
    }

    fn backup_mark(&self) -> Option<BackupMark> {
        self.barriers.newest()
    }
}

impl StateMachine for Clocked {
    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match Request::parse(operation, payload) {
            None => self.inner.admit(operation, payload),
            Some(Request::GetMarks) => Ok(Admission::Read),
            Some(_) if self.has_clock() => Ok(Admission::Write),
            Some(_) => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.apply_for(Asker::default(), command, reply);
    }

    fn apply_for(&mut self, requester: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        if !self.has_clock() {
            return self.inner.apply_for(requester, command, reply);
        }
        let (index, time) = (command.index, self.timestamp(command.time));
        self.clock = time;
        match Request::parse(command.operation, command.payload) {
            None => {
                self.barriers.note_change(index, time);
                if command.operation == ACCEPT_LOSS && self.inner.old_history().is_some() {
                    // Request a new snapshot for the backup, because the earlier ones still refer
                    // to the lost files.
                    self.barriers.snapshot_at.set(index.0);
                }
                (self.inner).apply_for(requester, Command { time, ..command }, reply);
            }
            Some(Request::Mark { wants_snapshot }) => {
                let digest = self.inner.digest();
                let marked = self.barriers.mark(index, wants_snapshot, time, digest);
                reply.extend_from_slice(marked.as_bytes());
            }
            Some(Request::CloseTime) => reply.extend(time.to_le_bytes()),
            Some(Request::GetMarks) => {}
        }
    }

    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        match Request::parse(operation, payload) {
            Some(_) => reply.extend_from_slice(self.barriers.at_level(self.level()).as_bytes()),
            None => self.inner.query(operation, payload, reply),
        }
    }

    fn query_cost(&self, operation: u8, payload: &[u8]) -> QueryCost {
        match Request::parse(operation, payload) {
            Some(_) => QueryCost::new(size_of::<Marks>(), false),
            None => self.inner.query_cost(operation, payload),
        }
    }

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        if Request::parse(slice.operation, slice.payload).is_none() {
            return self.inner.query_slice(slice);
        }
        self.query(slice.operation, slice.payload, slice.reply);
        Some(slice.applied)
    }

    fn digest(&self) -> u128 {
        self.inner.digest()
    }

    fn begin_snapshot(&mut self) -> bool {
        self.unwritten_head = (self.clock > 0).then_some(self.clock);
        self.inner.begin_snapshot()
    }

    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let Some(clock) = self.unwritten_head.take() else {
            return self.inner.next_snapshot_piece(budget, piece);
        };
        piece.extend(MAGIC);
        piece.extend(clock.to_le_bytes());
        false
    }

    fn abandon_snapshot(&mut self) {
        self.unwritten_head = None;
        self.inner.abandon_snapshot();
    }

    fn begin_restore(&mut self) {
        (self.clock, self.barriers) = (0, Marks::default());
        self.received_head = Some(Vec::new());
        self.inner.begin_restore();
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let Some(mut head) = self.received_head.take() else {
            return self.inner.restore_piece(piece);
        };
        let (start, rest) = piece.split_at(piece.len().min(HEAD_BYTES - head.len()));
        head.extend_from_slice(start);
        if head.len() < HEAD_BYTES {
            self.received_head = Some(head);
            return Ok(());
        }
        match head.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk) {
            Some(clock) => self.clock = u64::from_le_bytes(*clock),
            None => self.pass_on(&head)?,
        }
        self.pass_on(rest)
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        match self.received_head.take() {
            Some(head) if head.starts_with(MAGIC) => return Err(RestoreError::Incomplete),
            Some(short) => self.pass_on(&short)?,
            None => {}
        }
        self.inner.end_restore()
    }

    machine::forward_chapters!(inner);

    fn old_history(&self) -> Option<&dyn OldHistory> {
        self.inner.old_history()
    }

    fn old_history_mut(&mut self) -> Option<&mut dyn OldHistory> {
        self.inner.old_history_mut()
    }

    fn recall(&mut self, operation: u8, payload: &[u8], progress: &mut QueryProgress) -> Recall {
        match Request::parse(operation, payload) {
            Some(_) => Recall::Ready(Vec::new()),
            None => self.inner.recall(operation, payload, progress),
        }
    }

    fn hooks(&self) -> Hooks<'_> {
        Hooks {
            schedule: self,
            ..self.inner.hooks()
        }
    }

    fn hooks_mut(&mut self) -> &mut dyn Upkeep {
        self.inner.hooks_mut()
    }
}
