//! A wrapper around a state machine that reports every entry to the applied log, and can have a
//! planted bug.

use std::sync::Arc;

use machine::hooks::{self, Hooks};
use machine::ids::Index;
use machine::old_history::{OldHistory, Recall};
use machine::state_machine::QueryProgress;
use machine::state_machine::{
    Admission, Asker, ChapterBytes, Command, Handover, QueryCost, QuerySlice, Refusal,
    RestoreError, StateMachine,
};
use shard::group::replica::Replica;
use xxhash_rust::xxh3::xxh3_64;

use super::twin::TwinSetup;
use super::{Chronicle, Hashes};
use crate::machine::{Machine, Model};
use crate::traits::Trait;
use crate::verdict::Scope;

/// The cost, in rows, that a slow step of a read reports to the shard. This cost uses up the read's
/// time slice and pauses reads for about a millisecond, as a wait for the disk would.
const SLOW_STEP_ROWS: usize = 200_000;

/// A bug that the exam (the simulator's mutation test) can plant in the state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flaw {
    /// The state machine has no bug.
    #[default]
    None,
    /// The state machine applies every n-th entry twice.
    Twice(u64),
    /// The state machine skips every n-th entry.
    Skips(u64),
    /// The state machine applies every n-th entry with a time that differs between nodes.
    OwnClock(u64),
    /// The state machine answers about one read in n from an empty ledger.
    EmptyReads(u64),
    /// The state machine leaks this many bytes with every entry.
    Keeps(usize),
}

/// A replica's state machine, wrapped so that the checkers see everything it applies.
pub struct Watched {
    machine: Machine,
    model: Model,
    chronicle: Chronicle,
    scope: Scope,
    node: usize,
    last: u64,
    flaw: Flaw,
    /// The memory that `Flaw::Keeps` has leaked.
    kept: Vec<u8>,
    /// True if every step of a read is slow, so that entries are applied between the read's steps.
    reads_slowly: bool,
    /// True if the state of the ledger after each entry is recorded.
    notes_books: bool,
    /// True if the shard may move the ledger's old history out of memory.
    has_horizon: bool,
}

impl Watched {
    #[must_use]
    pub(crate) fn new(
        model: Model,
        chronicle: &Chronicle,
        scope: Scope,
        node: usize,
        flaw: Flaw,
    ) -> Self {
        Self {
            machine: Machine::new(model, scope.group),
            model,
            chronicle: chronicle.clone(),
            scope,
            node,
            last: 0,
            flaw,
            kept: Vec::new(),
            reads_slowly: model.traits.has(Trait::SmallChapters),
            notes_books: model.traits.has(Trait::Backups),
            has_horizon: model.traits.has(Trait::Horizon),
        }
    }

    /// Returns the state machine of a replica.
    #[must_use]
    pub(crate) fn of(replica: &Replica) -> &Self {
        (replica.machine.downcast_ref()).expect("every state machine of a run is watched")
    }

    /// Returns the size of the state in memory, in bytes.
    #[must_use]
    pub(crate) fn bytes(&self) -> usize {
        self.machine.bytes() + self.kept.len()
    }

    #[must_use]
    pub(crate) fn machine(&self) -> &Machine {
        &self.machine
    }
}

// Every method is forwarded, because a default method would hide the production implementation.
#[deny(clippy::missing_trait_methods)]
impl StateMachine for Watched {
    fn name() -> &'static str {
        <ledger::Ledger as StateMachine>::name()
    }

    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        self.machine.admit(operation, payload)
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.apply_for(Asker::default(), command, reply);
    }

    fn apply_for(&mut self, requester: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        let index = command.index.0;
        if index <= self.last {
            self.chronicle
                .disorder(self.scope, self.node, self.last, index);
        }
        self.last = index;
        let hits = |odds: u64| (index + self.node as u64).is_multiple_of(odds);
        match self.flaw {
            Flaw::Skips(odds) if hits(odds) => {}
            Flaw::Twice(odds) if hits(odds) => {
                self.machine.apply(requester, command, reply);
                reply.clear();
                self.machine.apply(requester, command, reply);
            }
            Flaw::OwnClock(odds) if hits(odds) => {
                let time = command.time + self.node as u64 + 1;
                self.machine
                    .apply(requester, Command { time, ..command }, reply);
            }
            Flaw::Keeps(bytes) => {
                self.kept.resize(self.kept.len() + bytes, 0);
                self.machine.apply(requester, command, reply);
            }
            _ => self.machine.apply(requester, command, reply),
        }
        let (reply, digest) = (xxh3_64(reply), self.machine.digest());
        let (level, hashes) = (self.hooks().health.level(), Hashes { reply, digest });
        (self.chronicle).note(
            self.scope,
            self.node,
            requester.client,
            level,
            command,
            hashes,
        );
        (self.chronicle).compare_write(self.scope, requester, level, command, hashes);
        if let Some(ledger) = self.machine.ledger().filter(|_| self.notes_books) {
            self.chronicle.note_books(self.scope, command.index, ledger);
        }
    }

    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        match self.flaw {
            Flaw::EmptyReads(odds) if (self.last + payload.len() as u64).is_multiple_of(odds) => {
                let empty = Machine::new(self.model, self.scope.group);
                empty.query(operation, payload, reply);
            }
            _ => self.machine.query(operation, payload, reply),
        }
    }

    fn query_cost(&self, operation: u8, payload: &[u8]) -> QueryCost {
        let kept = self.machine.kept();
        kept.map_or_else(QueryCost::default, |kept| {
            kept.query_cost(operation, payload)
        })
    }

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        let is_flawed = matches!(self.flaw, Flaw::EmptyReads(_));
        let Some(kept) = self.machine.kept_mut().filter(|_| !is_flawed) else {
            self.query(slice.operation, slice.payload, slice.reply);
            return Some(slice.applied);
        };
        let least = if self.reads_slowly { SLOW_STEP_ROWS } else { 0 };
        let spend = &mut |rows: usize| (slice.spend)(rows.max(least));
        let request = (slice.operation, slice.payload);
        let shown = kept.query_slice(QuerySlice::new(
            slice.applied,
            request,
            slice.progress,
            slice.reply,
            spend,
        ));
        if shown == Some(slice.applied) && self.last > 0 {
            (self.chronicle).compare_read(self.scope, self.last, request.0, request.1, slice.reply);
        }
        shown
    }

    fn digest(&self) -> u128 {
        self.machine.digest()
    }

    fn begin_snapshot(&mut self) -> bool {
        self.machine
            .kept_mut()
            .is_some_and(|kept| kept.begin_snapshot())
    }

    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let kept = self.machine.kept_mut();
        kept.is_none_or(|kept| kept.next_snapshot_piece(budget, piece))
    }

    fn abandon_snapshot(&mut self) {
        if let Some(kept) = self.machine.kept_mut() {
            kept.abandon_snapshot();
        }
    }

    fn begin_restore(&mut self) {
        self.last = 0;
        if let Some(kept) = self.machine.kept_mut() {
            kept.begin_restore();
        }
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.machine
            .kept_mut()
            .ok_or(RestoreError::Unsupported)?
            .restore_piece(piece)
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        self.machine
            .kept_mut()
            .ok_or(RestoreError::Unsupported)?
            .end_restore()?;
        let is_birth = |split: &machine::ownership::Split| {
            split.child == self.scope.group
                && self
                    .machine
                    .ledger()
                    .is_some_and(|ledger| ledger.audit().timestamp == split.time)
        };
        let is_inherited = self.notes_books
            && self
                .hooks()
                .placement
                .ownership()
                .is_some_and(|own| own.splits().iter().any(is_birth));
        if let Some(ledger) = self.machine.ledger().filter(|_| is_inherited) {
            self.chronicle.note_books(self.scope, Index(1), ledger);
        }
        Ok(())
    }

    fn due_chapter(&self) -> Option<u64> {
        self.machine.kept()?.due_chapter()
    }

    fn backlog(&self) -> (u64, u64) {
        self.machine.kept().map_or((0, 0), StateMachine::backlog)
    }

    fn next_chapter_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        self.machine
            .kept_mut()
            .is_none_or(|kept| kept.next_chapter_piece(budget, piece))
    }

    fn hand_over_chapter(&mut self) -> Handover {
        let kept = self.machine.kept_mut();
        kept.map_or(Handover::Never, |kept| kept.hand_over_chapter())
    }

    fn take_back_chapters(&mut self) {
        if let Some(kept) = self.machine.kept_mut() {
            kept.take_back_chapters();
        }
    }

    fn attach_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        self.machine
            .kept_mut()
            .ok_or(RestoreError::Unsupported)?
            .attach_chapter(chapter, bytes)
    }

    fn replace_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        self.machine
            .kept_mut()
            .ok_or(RestoreError::Unsupported)?
            .replace_chapter(chapter, bytes)
    }

    fn old_history(&self) -> Option<&dyn OldHistory> {
        self.machine
            .kept()
            .filter(|_| self.has_horizon)?
            .old_history()
    }

    fn old_history_mut(&mut self) -> Option<&mut dyn OldHistory> {
        self.machine
            .kept_mut()
            .filter(|_| self.has_horizon)?
            .old_history_mut()
    }

    fn recall(&mut self, operation: u8, payload: &[u8], progress: &mut QueryProgress) -> Recall {
        let kept = self.machine.kept_mut();
        kept.map_or(Recall::Ready(Vec::new()), |kept| {
            kept.recall(operation, payload, progress)
        })
    }

    fn chapters(&self) -> u64 {
        self.machine.kept().map_or(0, |kept| kept.chapters())
    }

    fn hooks(&self) -> Hooks<'_> {
        self.machine.kept().map_or(Hooks::NONE, StateMachine::hooks)
    }

    fn hooks_mut(&mut self) -> &mut dyn hooks::Upkeep {
        self
    }
}

impl hooks::Upkeep for Watched {
    fn wrapped(&mut self) -> Option<&mut dyn hooks::Upkeep> {
        Some(self.machine.kept_mut()?.hooks_mut())
    }

    fn assign_group(&mut self, group: u64, groups: u64) {
        if let Some(kept) = self.machine.kept_mut() {
            kept.hooks_mut().assign_group(group, groups);
        }
        if self.has_horizon {
            let setup = TwinSetup {
                group,
                groups,
                chapter_rows: self.model.chapter_rows(),
            };
            self.chronicle.add_twin(self.scope, setup);
        }
    }
}
