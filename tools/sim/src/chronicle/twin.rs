//! The *twin* of a group is a reference ledger that applies the same entries and keeps its whole
//! history in memory.
//!
//! A replica that moves old history out of memory must give the same replies and have the same digests
//! as the twin. The other checkers read the twin, because a replica would have to wait for the disk to
//! read its old history.

use std::fmt;

use engine::sessions::Sessions;
use ledger::instruction::operation::{
    CLOSE_TIME, GET_DIRECTORY, GET_LOST_ROWS, GET_MARKS, LOOKUP_LOCAL_TRANSFERS, REASSIGN,
};
use ledger::ledger::Ledger;
use ledger::transfer::Transfer;
use machine::ids::Index;
use machine::levels::BACKUP_LEVEL;
use machine::state_machine::{Asker, Command};
use xxhash_rust::xxh3::xxh3_64;

use super::{Chronicle, Hashes};
use crate::machine::{Machine, Workload};
use crate::verdict::{Broken, Scope};

#[derive(Clone)]
struct TwinEntry {
    index: Index,
    /// The entry's client, or `None` for the final entry that a restore adds.
    requester: Option<Asker>,
    level: u8,
    time: u64,
    operation: u8,
    payload: Vec<u8>,
}

/// The parameters that are needed to create a group's empty state machine.
#[derive(Clone, Copy)]
pub(super) struct TwinSetup {
    pub(super) group: u64,
    /// The number of groups with which the cluster was founded.
    pub(super) groups: u64,
    /// The number of rows in a chapter of the replicas.
    pub(super) chapter_rows: usize,
}

pub(super) struct Twin {
    origin: TwinSetup,
    machine: Machine,
    /// The snapshot of the parent group from which this group started, if a split created it.
    base: Option<Vec<u8>>,
    /// The entries that the group has inherited from earlier clusters through restores.
    inherited: Vec<TwinEntry>,
    steps: Vec<TwinEntry>,
    /// True once the group has accepted that rows of its history are lost. It is then not compared with
    /// its twin any more.
    has_ended: bool,
}

impl fmt::Debug for Twin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Twin").finish_non_exhaustive()
    }
}

impl Twin {
    fn new(origin: TwinSetup, base: Option<Vec<u8>>) -> Self {
        let mut machine = Machine::reference(
            Workload::Bank,
            origin.group,
            origin.groups,
            Some(origin.chapter_rows),
        );
        if let Some((kept, base)) = machine.kept_mut().zip(base.as_ref()) {
            kept.begin_restore();
            kept.restore_piece(base)
                .and_then(|()| kept.end_restore())
                .expect("the parent has written it");
        }
        Self {
            origin,
            machine,
            base,
            inherited: Vec::new(),
            steps: Vec::new(),
            has_ended: false,
        }
    }

    fn splits(&self) -> usize {
        self.machine
            .kept()
            .and_then(|kept| kept.hooks().placement.ownership())
            .map_or(0, |own| own.splits().len())
    }

    /// Returns the twin of the new group, if the entry at this index has split this group.
    fn child_at(&mut self, index: Index) -> Option<Self> {
        let (kept, mut base) = (self.machine.kept_mut()?, Vec::new());
        let group = kept.hooks().placement.ownership()?.child_at(index)?;
        kept.begin_snapshot();
        while !kept.next_snapshot_piece(1 << 20, &mut base) {}
        Some(Self::new(
            TwinSetup {
                group,
                ..self.origin
            },
            Some(base),
        ))
    }

    fn last(&self) -> Index {
        self.steps.last().map_or(Index(0), |step| step.index)
    }

    fn apply(&mut self, step: TwinEntry) -> Vec<u8> {
        let (mut reply, machine) = (Vec::new(), &mut self.machine);
        if let Some(kept) = machine
            .kept_mut()
            .filter(|kept| kept.hooks().health.level() < step.level)
        {
            kept.hooks_mut().raise(step.level);
        }
        let command = Command {
            index: step.index,
            time: step.time,
            operation: step.operation,
            payload: &step.payload,
        };
        machine.apply(step.requester.unwrap_or_default(), command, &mut reply);
        if let (None, Machine::Ledger(sessions)) = (step.requester, machine) {
            sessions.forget_all();
        }
        self.steps.push(step);
        reply
    }

    /// Returns the reference ledger of a group that is restored to `time`, which includes the
    /// entries up to `cut`.
    fn restored(&self, cut: u64, time: u64) -> Self {
        let mut twin = Self::new(self.origin, self.base.clone());
        let kept = self.steps.iter().take_while(|step| step.index.0 <= cut);
        for step in self.inherited.iter().chain(kept) {
            twin.apply(step.clone());
        }
        twin.inherited = std::mem::take(&mut twin.steps);
        twin.apply(TwinEntry {
            index: backup::replay::FIRST_ENTRY.index,
            requester: None,
            level: BACKUP_LEVEL,
            time,
            operation: CLOSE_TIME,
            payload: time.to_le_bytes().to_vec(),
        });
        twin
    }
}

impl Chronicle {
    /// Creates a group's reference ledger, unless the group already has a reference ledger that has applied entries.
    pub(super) fn add_twin(&self, scope: Scope, origin: TwinSetup) {
        let twins = &mut self.0.borrow_mut().twins;
        if twins
            .get(&scope)
            .is_none_or(|twin| twin.steps.is_empty() && twin.base.is_none())
        {
            twins.insert(scope, Twin::new(origin, None));
        }
    }

    /// Stops comparing a group with its reference ledger.
    pub(crate) fn end_twin(&self, scope: Scope) {
        if let Some(twin) = self.0.borrow_mut().twins.get_mut(&scope) {
            twin.has_ended = true;
        }
    }

    /// Applies a new entry to the reference ledger, and compares the result with the replica's.
    pub(super) fn compare_write(
        &self,
        scope: Scope,
        requester: Asker,
        level: u8,
        command: Command<'_>,
        hashes: Hashes,
    ) {
        let inner = &mut *self.0.borrow_mut();
        let twin = inner.twins.get_mut(&scope);
        let Some(twin) = twin.filter(|twin| twin.last() < command.index && !twin.has_ended) else {
            return;
        };
        let splits = twin.splits();
        let own = twin.apply(TwinEntry {
            index: command.index,
            requester: Some(requester),
            level,
            time: command.time,
            operation: command.operation,
            payload: command.payload.to_vec(),
        });
        // The reply to `REASSIGN` may differ: the directory of groups records how much on-disk history
        // a split has shared, and the twin keeps none on disk.
        let is_same_reply = xxh3_64(&own) == hashes.reply || command.operation == REASSIGN;
        if !is_same_reply || twin.machine.digest() != hashes.digest {
            let index = command.index.0;
            (inner.broken).get_or_insert(Broken::NotReproduced { scope, index });
        }
        // The index alone does not prove that this entry split the group. After a restore, the twin
        // still remembers the index of a split in the old cluster's log.
        if twin.splits() > splits
            && let Some(child) = twin.child_at(command.index)
        {
            inner
                .twins
                .insert(Scope::new(scope.cluster, child.origin.group), child);
        }
    }

    /// Compares a replica's reply to a read with the reference ledger's, if both have applied the
    /// same index.
    pub(super) fn compare_read(
        &self,
        scope: Scope,
        index: u64,
        operation: u8,
        payload: &[u8],
        reply: &[u8],
    ) {
        let (inner, mut own) = (&mut *self.0.borrow_mut(), Vec::new());
        // These reads are not compared with the twin. A replica knows only the backup barriers that it
        // has applied since its start, and only the lost rows that it has detected itself. Its
        // directory of groups also records on-disk history, which the twin lacks.
        let is_local = matches!(operation, GET_MARKS | GET_LOST_ROWS) || operation == GET_DIRECTORY;
        let is_comparable = |twin: &&Twin| twin.last().0 == index && !is_local;
        if let Some(twin) = inner.twins.get(&scope).filter(is_comparable) {
            twin.machine.query(operation, payload, &mut own);
            let is_true = match machine::caller::split(operation, payload).1 {
                // The twin keeps all transfers in memory, and so finds some that the replica leaves out.
                LOOKUP_LOCAL_TRANSFERS => {
                    let mut all = own.chunks(size_of::<Transfer>());
                    (reply.chunks(size_of::<Transfer>())).all(|row| all.any(|one| one == row))
                }
                _ => own == reply,
            };
            if !is_true {
                let request = operation.into();
                inner.broken.get_or_insert(Broken::ReadWrong {
                    scope,
                    request,
                    index,
                });
            }
        }
    }

    /// Calls `look` with the group's reference ledger, or with `ledger` if the group has none.
    pub(crate) fn whole<T>(
        &self,
        scope: Scope,
        ledger: &Ledger,
        look: impl FnOnce(&Ledger) -> T,
    ) -> T {
        let inner = self.0.borrow();
        let twin = inner.twins.get(&scope).and_then(|it| it.machine.ledger());
        look(twin.unwrap_or(ledger))
    }

    /// Returns the state that a restore of the group must arrive at, if the group has a reference
    /// ledger.
    pub(crate) fn restored_twin(
        &self,
        scope: Scope,
        cut: u64,
        time: u64,
    ) -> Option<Sessions<Ledger>> {
        match self
            .0
            .borrow()
            .twins
            .get(&scope)?
            .restored(cut, time)
            .machine
        {
            Machine::Ledger(sessions) => Some(*sessions),
            Machine::Objects(_) => None,
        }
    }

    /// Rolls the group's reference ledger back to the restored state, for use with the restored
    /// cluster.
    pub(crate) fn restore_twin(&self, scope: Scope, cut: u64, time: u64) {
        if let Some(twin) = self.0.borrow_mut().twins.get_mut(&scope) {
            *twin = twin.restored(cut, time);
        }
    }
}
