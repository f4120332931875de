//! Replays the records of one group in log order.

use super::{RecoverError, Recovering};
use crate::group::entry::{Entry, EntryHead, EntryKind, HEAD_BYTES};
use crate::group::hard_state::HardStateRecord;
use crate::group::hard_state::VACANT;
use crate::group::manifest::Manifest;
use crate::group::receipt::Receipt;
use crate::group::shown_terms::ShownTerms;
use crate::group::splitting;
use crate::mutants::{Mutant, is_planted};
use crate::recovery::losses::{self, GroupLosses, Losses, Verdict};
use crate::turn::apply::raise;
use bytes::Bytes;
use machine::ids::{EntryId, GroupId, Index, Term};
use machine::state_machine::StateMachine;
use raft::config::Damage;
use raft::membership::Membership;
use raft::term_log::TermLog;
use std::collections::VecDeque;
use wal::{Kind, Record};

impl Recovering {
    pub(crate) fn begin(machine: Box<dyn StateMachine>, manifest: Option<&Manifest>) -> Self {
        let snapshot = manifest.map_or(EntryId::default(), |manifest| manifest.last);
        let mut log = TermLog::default();
        log.reset(snapshot);
        Self {
            machine,
            hard_state: HardStateRecord::default(),
            damage: Damage::None,
            losses: GroupLosses::default(),
            level: 0,
            tail: VecDeque::new(),
            commit: snapshot.index,
            applied: snapshot,
            replayed_bytes: 0,
            snapshot,
            snapshot_digest: manifest.map_or(0, |manifest| manifest.encode().1),
            membership: manifest.map(|manifest| manifest.membership.clone()),
            log,
            receipts: Vec::new(),
            configurations: Vec::new(),
            behind_loss: None,
            is_adrift: false,
            is_doubtful: false,
            lost_end: None,
            recorded_end: None,
            shown_terms: ShownTerms::default(),
            shown_end: None,
            is_ambiguous: false,
            is_accepted: false,
            is_void: false,
            is_vacant: false,
            is_restated: false,
            is_base_unwritten: false,
            overtaken: None,
        }
    }

    /// Handles a loss at the current position of the log. Entries that were already known to be
    /// committed cannot have been superseded by a lost entry.
    pub(super) fn lost(&mut self, lost: wal::Lost, group: GroupId) {
        let (entry, hard_state, turns) = losses::concerns(lost, group.0);
        if hard_state {
            self.losses.lose_hard_state();
        }
        self.is_ambiguous |= turns;
        if let Some(index) = entry {
            // A lost entry that directly follows an entry of the replica's current term must have
            // that term too.
            let term = self.hard_state.state.term;
            let follows = |end: &EntryId| end.index.next() == index && end.term == term;
            let before = self
                .shown_end
                .filter(|_| !self.losses.may_lack_hard_state());
            self.shown_end = before.filter(follows).map(|_| EntryId { term, index });
            self.shown_terms.cut(index);
        }
        let next = self.applied.index.next();
        let first = if turns { Some(next) } else { entry };
        if let Some(first) = first.filter(|first| *first >= next) {
            self.losses.lose(first);
            self.cut(first);
        }
        // The lost record is a second copy of an applied entry, so the entries after the first copy may be obsolete.
        self.is_doubtful |=
            self.applied != self.snapshot && entry.is_some_and(|entry| entry < next);
        if self.applied != self.snapshot || self.log.snapshot().index >= self.snapshot.index {
            return;
        }
        if turns {
            // It is unknown which entries before the snapshot were superseded, so all of them are
            // discarded.
            let upto = self.log.last_index().min(self.snapshot.index);
            self.overtaken = self.overtaken.max(Some(upto));
            self.restart(self.snapshot);
        } else if let Some(entry) = entry.filter(|entry| *entry <= self.snapshot.index) {
            // Keep the entries before the lost one. They have yet to be copied to the archived log, and this
            // node may be the only one that has all of them.
            self.cut(entry);
        }
    }

    /// Discards the entry at `index`, which must not be applied yet, and all later ones.
    pub(super) fn cut(&mut self, index: Index) {
        if index <= self.log.last_index() {
            self.tail.retain(|entry| entry.index < index);
            self.configurations.retain(|(at, _)| *at < index);
            self.log.truncate(index);
        }
    }

    fn hard_state(&mut self, group: GroupId, record: &Record<'_>) -> Result<(), RecoverError> {
        let earlier_base = self.hard_state.base;
        self.hard_state =
            HardStateRecord::parse(record.head).map_err(|error| RecoverError::Promise {
                group: group.0,
                error,
            })?;
        self.losses.found_hard_state();
        let (term, index) = (Term(record.term), Index(record.index));
        let has_end = self.hard_state.damage == Damage::Entries && index.0 > 0;
        self.recorded_end = has_end.then_some(EntryId { term, index });
        self.is_vacant = self.hard_state.damage == Damage::Votes && index == VACANT;
        if self.is_vacant {
            // The replica gave up its data here. If it has rejoined the group since, its log starts
            // over after this record, and only a second replay can skip the earlier entries.
            self.is_doubtful = true;
            self.cut(self.applied.index.next());
            return Ok(());
        }
        if let Some(base) = self.hard_state.base.filter(|base| base.is_fetched) {
            if earlier_base != Some(base) {
                (self.shown_end, self.shown_terms) = (None, ShownTerms::default());
            }
            if base.last.index > self.applied.index {
                // The snapshot from a peer is ahead of the state machine, and the earlier entries in
                // the log do not lead up to that snapshot.
                self.drift();
                return Ok(());
            }
            self.overtake(base.last);
        }
        self.commit = self.commit.max(self.hard_state.commit);
        self.apply();
        Ok(())
    }

    fn entry(
        &mut self,
        group: GroupId,
        record: &Record<'_>,
        all: &mut Losses,
    ) -> Result<(), RecoverError> {
        let id = EntryId {
            index: Index(record.index),
            term: Term(record.term),
        };
        let index = id.index;
        let head = EntryHead::parse(record.head).map_err(|error| RecoverError::Head {
            group: group.0,
            index: index.0,
            error,
        })?;
        if index.0 == 0 {
            let (group, last) = (group.0, self.log.last_index().0);
            return Err(RecoverError::Gap {
                group,
                last,
                found: 0,
            });
        }
        if index > self.snapshot.index && id.term < self.snapshot.term {
            // The entry is outdated, because the entries after a snapshot cannot have an older term
            // than its last entry.
            return Ok(());
        }
        self.shown_end = Some(id);
        if index <= self.applied.index && self.applied.index > self.snapshot.index {
            let is_covered = index <= self.snapshot.index;
            // The first copy's term is unknown if the replayed log has been emptied since.
            let differs = self.log.term_at(index).is_some_and(|term| term != id.term);
            if self.is_doubtful || is_covered || !differs {
                // An applied entry was written again, so the entries that followed the first copy
                // may be obsolete.
                self.is_doubtful = true;
                return Ok(());
            }
            return Err(RecoverError::CommittedOverwritten {
                group: group.0,
                index: index.0,
            });
        }
        let last = self.log.last_index().max(self.applied.index);
        if index > self.applied.index && self.losses.judge(index, last, all) == Verdict::Leave {
            if head.kind() == EntryKind::Configuration {
                self.behind_loss = Membership::decode(record.payload).ok();
            }
            self.shown_terms.push(id);
            return Ok(());
        }
        self.shown_terms.cut(index);
        if !self.attach(id) {
            return Ok(());
        }
        if head.kind() == EntryKind::Configuration {
            let membership =
                Membership::decode(record.payload).map_err(|_| RecoverError::Configuration {
                    group: group.0,
                    index: index.0,
                })?;
            self.configurations.push((index, membership));
        }
        if index <= self.applied.index {
            return Ok(());
        }
        head.check(record.payload)
            .map_err(|error| RecoverError::Head {
                group: group.0,
                index: index.0,
                error,
            })?;
        self.tail.push_back(Entry {
            index,
            term: id.term,
            head,
            payload: Bytes::copy_from_slice(record.payload),
            payload_crc: record.payload_crc,
        });
        self.commit = self.commit.max(Index(head.commit.get()));
        if is_planted(Mutant::RecoversUncommitted) {
            self.commit = index;
        }
        self.apply();
        Ok(())
    }

    /// Appends an entry's term to the replayed log, where it may supersede earlier entries. Returns
    /// false if the entry does not continue from the state restored so far.
    fn attach(&mut self, id: EntryId) -> bool {
        let (index, begins) = (id.index, self.log.first_index());
        let is_next = index == self.applied.index.next();
        let joined = self.log.term_at(self.applied.index) == Some(self.applied.term);
        if is_next && !joined {
            self.restart(self.applied);
        } else if index > self.log.last_index().next() {
            if index > self.applied.index {
                self.drift();
                return false;
            }
            // The snapshot covers the gap before this entry, so the log begins directly after the
            // entry.
            self.restart(id);
            return true;
        } else if index < begins {
            self.restart(id);
            return true;
        }
        self.is_adrift = false;
        self.cut(index);
        if id.term < self.log.last_id().term {
            // Terms never decrease along a log, so the earlier entries are not this entry's
            // predecessors.
            self.drift();
            return false;
        }
        self.log.append(id.term, 1);
        true
    }

    /// Handles a fetched snapshot whose last entry is `last`. Discards the replayed log if it conflicts with that
    /// snapshot.
    ///
    /// Conflicting entries were never committed. Raft dropped them from memory when the snapshot
    /// was installed, but they are still on disk and appear in every replay.
    ///
    /// If the beginning of such a run of entries was already truncated, its remainder seems to
    /// follow the snapshot. It then stays as an uncommitted tail, which is harmless. No commit
    /// index reaches it, and no leader's entry matches it. A replica with this tail cannot be
    /// elected either, because the committed entries after the snapshot have a later term.
    fn overtake(&mut self, last: EntryId) {
        let leads_there = match self.log.term_at(last.index) {
            Some(term) => term == last.term,
            // The log either begins after the snapshot, which is fine, or ends before it.
            None => self.log.first_index() > last.index,
        };
        if !leads_there {
            self.restart(last);
            self.overtaken = Some(last.index);
        }
    }

    /// Empties the replayed log so that it begins after the entry `begins`, which the restored state
    /// already includes.
    pub(super) fn restart(&mut self, begins: EntryId) {
        self.is_adrift = false;
        self.tail.clear();
        if begins.index <= self.snapshot.index {
            self.configurations.clear();
        } else if let Some((_, newest)) = self.configurations.drain(..).next_back() {
            self.membership = Some(newest);
        }
        self.log.reset(begins);
    }

    /// Discards the unapplied entries, and records that the log does not continue from the last applied
    /// entry.
    fn drift(&mut self) {
        let applied = self.applied;
        self.configurations.retain(|(at, _)| *at <= applied.index);
        self.restart(applied);
        self.is_adrift = true;
    }

    /// Applies the entries that are known to be committed.
    fn apply(&mut self) {
        let (mut reply, mut room) = (Vec::new(), Vec::new());
        while let Some(entry) = self.tail.front() {
            let awaits_heir = splitting::child_at(&self.machine, self.applied.index).is_some();
            if entry.index > self.commit || self.is_void || awaits_heir {
                break;
            }
            if entry.head.kind() == EntryKind::Receipt {
                self.receipts.extend(Receipt::parse(&entry.payload));
            }
            raise(&mut self.machine, &mut self.level, entry.head.level);
            let twice = is_planted(Mutant::AppliedTwiceAfterRestart) && entry.index == self.commit;
            for _ in 0..1 + u8::from(twice) {
                if entry.head.kind() != EntryKind::Command {
                    break;
                }
                reply.clear();
                self.machine
                    .apply_for(entry.head.asker(), entry.command(&mut room), &mut reply);
            }
            self.replayed_bytes += (HEAD_BYTES + entry.plain_bytes()) as u64;
            self.applied = EntryId {
                index: entry.index,
                term: entry.term,
            };
            self.tail.pop_front();
        }
    }

    /// Processes the group's next record, which is an entry or a hard state.
    ///
    /// # Errors
    /// If this node cannot have written the record.
    pub(crate) fn take(
        &mut self,
        group: GroupId,
        record: &Record<'_>,
        all: &mut Losses,
    ) -> Result<(), RecoverError> {
        match record.kind {
            Kind::Meta => self.hard_state(group, record),
            Kind::Entry => {
                self.is_vacant = false;
                self.entry(group, record, all)
            }
        }
    }
}
