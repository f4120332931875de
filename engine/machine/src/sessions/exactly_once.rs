//! The wrapper that executes each request of a session once, and unpacks batches.
//!
//! - Entries below level 7, and those outside a session, reach the inner state machine as they are.
//! - Until the first session opens, the digest and the snapshot are those of the inner state machine. So
//!   replicas with and without the wrapper agree at level 6, and read each other's snapshots.
//! - The state has no log index, because the log of a restored cluster begins again.

use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::batch::{self, Batch};
use crate::hooks::{Admitting, Health, Hooks, Upkeep};
use crate::ids::Index;
use crate::levels::Features;
use crate::old_history::{OldHistory, Recall};
use crate::sessions::snapshot::Restoring;
use crate::sessions::table::{Asked, Found, Table};
use crate::sessions::{KEPT_BYTES_MAX, Outcome, SESSIONS_MAX, Verdict, session_and_request};
use crate::state_machine::{
    Admission, Asker, Command, QueryCost, QueryProgress, QuerySlice, Refusal, RestoreError,
    StateMachine,
};

/// The bytes with which a snapshot begins if it has a table of sessions.
const MAGIC: &[u8; 16] = b"\xffQuorate once\0\r\n";

/// Wraps an empty state machine in [`ExactlyOnce`], unless the state machine deduplicates retried requests itself.
#[must_use]
pub fn exactly_once(machine: Box<dyn StateMachine>) -> Box<dyn StateMachine> {
    match machine.hooks().admitting.recognises_repetitions() {
        true => machine,
        false => Box::new(ExactlyOnce::new(machine)),
    }
}

/// A wrapper that passes each request of a session to the inner state machine at most once. A retry gets the original
/// reply, byte for byte.
#[derive(Debug)]
pub struct ExactlyOnce<M = Box<dyn StateMachine>> {
    inner: M,
    table: Table,
    /// The level of the entry that is applied next. The shard reports the level again after a restore.
    level: u8,
    is_forgotten: bool,
    /// True if the snapshot in progress has yet to write [`MAGIC`].
    owes_magic: bool,
    restore: Restore,
    /// The reply to one command of a batch.
    scratch: Vec<u8>,
}

/// The part of a snapshot that is restored next.
#[derive(Debug)]
enum Restore {
    /// This many bytes have arrived, and they match the start of [`MAGIC`].
    Magic(usize),
    Table(Restoring),
    Inner,
}

impl<M: StateMachine> ExactlyOnce<M> {
    /// Wraps an empty state machine.
    #[must_use]
    pub fn new(inner: M) -> Self {
        Self {
            inner,
            table: Table::new(SESSIONS_MAX, false),
            level: 0,
            is_forgotten: false,
            owes_magic: false,
            restore: Restore::Inner,
            scratch: Vec::new(),
        }
    }

    /// Returns the wrapped state machine.
    #[must_use]
    pub const fn inner(&self) -> &M {
        &self.inner
    }

    /// Returns the wrapped state machine.
    pub const fn inner_mut(&mut self) -> &mut M {
        &mut self.inner
    }

    fn has_sessions(&self) -> bool {
        Features::of(self.level).sessions_for_all
    }

    /// Returns the request of a session that has this number.
    fn asked(&self, asker: Asker) -> Option<Asked> {
        let (session, request) =
            session_and_request(asker.number).filter(|_| self.has_sessions())?;
        Some(Asked {
            client: asker.client,
            session,
            request,
            origin: None,
        })
    }

    /// Returns the most serious refusal of a batch's commands. The shard may accept a write that was refused
    /// as busy or full, so such a refusal must not hide a malformed command.
    fn admit_batch(&self, mut batch: Batch<'_>) -> Result<Admission, Refusal> {
        let mut admitted = Ok(Admission::Write);
        for (operation, payload) in &mut batch {
            match self.inner.admit(operation, payload) {
                Ok(Admission::Write) => {}
                Ok(Admission::Read) => return Err(Refusal::UnknownOperation),
                Err(Refusal::Full) => admitted = Err(Refusal::Full),
                Err(Refusal::Busy) => admitted = admitted.and(Err(Refusal::Busy)),
                Err(refusal) => return Err(refusal),
            }
        }
        match batch.is_finished() {
            true => admitted,
            false => Err(Refusal::MalformedBody),
        }
    }

    fn execute(&mut self, asker: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        let batch = Batch::of(command.operation, command.payload);
        let Some(batch) = batch.filter(|_| self.has_sessions()) else {
            return self.inner.apply_for(asker, command, reply);
        };
        let start = reply.len();
        for (operation, payload) in batch {
            if !batch::has_room(reply.len() - start) {
                break;
            }
            self.scratch.clear();
            let command = Command {
                operation,
                payload,
                ..command
            };
            // All commands share the batch's request number, so `apply_for` would mistake them for retries.
            self.inner.apply(command, &mut self.scratch);
            batch::append_reply(reply, &self.scratch);
        }
    }

    /// Stores the reply that begins at `start`. If it is too long for a session, only the fact that the
    /// request was executed is stored.
    fn keep(&mut self, asked: &Asked, used_at: u64, reply: &mut Vec<u8>, start: usize) {
        let (end, mut verdict) = (reply.len(), Verdict::new_zeroed());
        let fits = end - start + size_of::<Verdict>() <= KEPT_BYTES_MAX;
        let (outcome, start) = match fits {
            true => (Outcome::Done, start),
            false => (Outcome::Past, end),
        };
        verdict.outcome.set(outcome as u32);
        reply.extend_from_slice(verdict.as_bytes());
        (self.table).keep(asked.client, asked.request, used_at, &reply[start..]);
        reply.truncate(end);
    }
}

#[deny(clippy::missing_trait_methods)]
impl<M: StateMachine> StateMachine for ExactlyOnce<M> {
    fn name() -> &'static str {
        M::name()
    }

    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match Batch::of(operation, payload) {
            Some(batch) if self.has_sessions() => self.admit_batch(batch),
            Some(_) => Err(Refusal::UnknownOperation),
            None => self.inner.admit(operation, payload),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.apply_for(Asker::default(), command, reply);
    }

    fn apply_for(&mut self, asker: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        self.is_forgotten = false;
        let Some(asked) = self.asked(asker) else {
            return self.execute(asker, command, reply);
        };
        // Refuse a session number that was never offered. Evicting such a high number would make the
        // sessions of all other clients count as evicted.
        if asked.session > self.table.next_session(asked.client) {
            self.is_forgotten = true;
            return;
        }
        let used_at = self.table.last_use() + 1;
        match self.table.find(&asked, used_at) {
            Found::New(_) => {
                let start = reply.len();
                self.execute(asker, command, reply);
                self.keep(&asked, used_at, reply, start);
            }
            Found::Repeated(kept) => match Verdict::ref_from_suffix(kept) {
                Ok((kept, verdict)) if verdict.outcome.get() == Outcome::Done as u32 => {
                    reply.extend_from_slice(kept);
                }
                _ => self.is_forgotten = true,
            },
            Found::Refused(_) => self.is_forgotten = true,
        }
    }

    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        self.inner.query(operation, payload, reply);
    }

    fn query_cost(&self, operation: u8, payload: &[u8]) -> QueryCost {
        self.inner.query_cost(operation, payload)
    }

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        self.inner.query_slice(slice)
    }

    fn digest(&self) -> u128 {
        self.table.digest(self.inner.digest())
    }

    fn begin_snapshot(&mut self) -> bool {
        self.table.thaw();
        let has_begun = self.inner.begin_snapshot();
        self.owes_magic = has_begun && !self.table.is_empty();
        if self.owes_magic {
            self.table.freeze();
        }
        has_begun
    }

    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        if std::mem::take(&mut self.owes_magic) {
            piece.extend_from_slice(MAGIC);
        }
        !self.table.next_frozen_piece(budget, piece)
            && self.inner.next_snapshot_piece(budget, piece)
    }

    fn abandon_snapshot(&mut self) {
        self.owes_magic = false;
        self.table.thaw();
        self.inner.abandon_snapshot();
    }

    fn begin_restore(&mut self) {
        self.table.clear();
        (self.level, self.owes_magic) = (0, false);
        self.restore = Restore::Magic(0);
        self.inner.begin_restore();
    }

    fn restore_piece(&mut self, mut piece: &[u8]) -> Result<(), RestoreError> {
        if let Restore::Magic(known) = self.restore {
            let (first, rest) = piece.split_at(piece.len().min(MAGIC.len() - known));
            if !MAGIC[known..].starts_with(first) {
                self.restore = Restore::Inner;
                return self.inner.restore_piece(&[&MAGIC[..known], piece].concat());
            }
            self.restore = match known + first.len() {
                known if known < MAGIC.len() => Restore::Magic(known),
                _ => Restore::Table(Restoring::default()),
            };
            piece = rest;
        }
        if let Restore::Table(restoring) = &mut self.restore {
            piece = restoring.take(piece, &mut self.table)?;
        }
        match piece.is_empty() {
            true => Ok(()),
            false => self.inner.restore_piece(piece),
        }
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        match std::mem::replace(&mut self.restore, Restore::Inner) {
            Restore::Magic(known @ 1..) => self.inner.restore_piece(&MAGIC[..known])?,
            Restore::Table(table) if !table.is_done() => return Err(RestoreError::Incomplete),
            _ => {}
        }
        self.inner.end_restore()
    }

    crate::forward_chapters!(inner);

    fn old_history(&self) -> Option<&dyn OldHistory> {
        self.inner.old_history()
    }

    fn old_history_mut(&mut self) -> Option<&mut dyn OldHistory> {
        self.inner.old_history_mut()
    }

    /// A request can wait for only one search of old history. So if a command in a batch needs such a search, the batch
    /// is refused as "busy" until the client sends that command separately.
    fn recall(&mut self, operation: u8, payload: &[u8], progress: &mut QueryProgress) -> Recall {
        let Some(batch) = Batch::of(operation, payload) else {
            return self.inner.recall(operation, payload, progress);
        };
        let mut ahead = batch.clone();
        if let (Some((operation, payload)), None) = (ahead.next(), ahead.next()) {
            return self.inner.recall(operation, payload, progress);
        }
        let mut entries = Vec::new();
        for (operation, payload) in batch {
            match self.inner.recall(operation, payload, &mut None) {
                Recall::Ready(more) => entries.extend(more),
                Recall::Unfinished | Recall::Busy => return Recall::Busy,
            }
        }
        Recall::Ready(entries)
    }

    fn hooks(&self) -> Hooks<'_> {
        Hooks {
            admitting: self,
            health: self,
            ..self.inner.hooks()
        }
    }

    fn hooks_mut(&mut self) -> &mut dyn Upkeep {
        self
    }
}

impl<M: StateMachine> Admitting for ExactlyOnce<M> {
    fn wrapped(&self) -> Option<&dyn Admitting> {
        Some(self.inner.hooks().admitting)
    }

    /// A retry of an executed write gets the original reply, even if the state would refuse the write now.
    fn admit_for(&self, asker: Asker, _: u8, _: &[u8]) -> Option<Result<Admission, Refusal>> {
        let asked = self.asked(asker)?;
        let [session, request, _] = self.table.session_of(asked.client)?;
        ((session, request) == (asked.session, asked.request)).then_some(Ok(Admission::Write))
    }

    fn recognises_repetitions(&self) -> bool {
        true
    }

    fn next_session(&self, client: u128) -> Option<u32> {
        (client != 0).then(|| self.table.next_session(client))
    }
}

impl<M: StateMachine> Health for ExactlyOnce<M> {
    fn wrapped(&self) -> Option<&dyn Health> {
        Some(self.inner.hooks().health)
    }

    fn level(&self) -> u8 {
        self.level
    }
}

impl<M: StateMachine> Upkeep for ExactlyOnce<M> {
    fn wrapped(&mut self) -> Option<&mut dyn Upkeep> {
        Some(self.inner.hooks_mut())
    }

    fn raise(&mut self, level: u8) {
        self.level = level;
        self.inner.hooks_mut().raise(level);
    }

    fn take_forgotten(&mut self) -> bool {
        std::mem::take(&mut self.is_forgotten)
    }
}

#[cfg(test)]
mod tests;
