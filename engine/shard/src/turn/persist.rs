//! The persist stage, which writes the entries and hard states of all groups of a core to one log
//! (group commit).
//!
//! Each write that a group requests is a *job*, and the group is informed when its job is durable.
//!
//! - Jobs enter the log in the order in which the groups requested them.
//! - If the log's write buffers are full, the first job waits, and no later job overtakes it.
//! - If some entries of a job were superseded before they reached the log, only the remaining ones
//!   are written.
//! - Hard states that allow the log to be truncated are written first, into reserved space, because a
//!   full log needs them to free space.

use std::collections::VecDeque;

use machine::ids::{GroupId, Index, PersistSeq, Time};
use raft::effects::{HardState, Persist};
use wal::{AppendError, Device, Kind, Lsn, Record, Wal};
use zerocopy::IntoBytes;

use crate::group::entry::Entry;
use crate::group::hard_state::HARD_STATE_BYTES_MAX;
use crate::group::hard_state::VACANT;
use crate::group::replica::Replica;
use crate::mutants::{Mutant, is_planted};

/// The sequence number of a write that the shard makes on its own, and that is not reported to
/// Raft.
pub(crate) const UNASKED: PersistSeq = PersistSeq(0);

/// One shard's writes that wait to be appended to the log or to become durable.
#[derive(Debug, Default)]
pub(crate) struct WriteQueue {
    jobs: VecDeque<Job>,
    written: VecDeque<Written>,
    /// The groups whose hard state must be rewritten for a reason other than a new term or vote, such as a new
    /// snapshot.
    notes: VecDeque<u32>,
    /// The rewritten hard states that are not durable yet, each as its log position, the group's
    /// slot and the index of its base snapshot.
    noted: VecDeque<(Lsn, u32, Index)>,
    scratch: Vec<u8>,
    /// The groups whose log has grown enough for a snapshot.
    pub(crate) grown: Vec<u32>,
    /// The bytes by which a group's log grows between two snapshots, or 0 if snapshots are off.
    pub(crate) snapshot_bytes: u64,
}

/// One group's request to make a hard state or entries durable.
#[derive(Debug)]
struct Job {
    slot: u32,
    persist: Persist,
    /// The index of the next entry to append. It has no meaning if the job has no entries.
    next: Index,
    /// The log position of the last record that the job has appended.
    lsn: Lsn,
}

/// A group's write that was appended to the log and is reported to the group once it is durable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    /// The slot of the group.
    pub slot: u32,
    /// The sequence number that Raft gave the write.
    pub seq: PersistSeq,
    /// The index of the last entry in the write, or 0 if it has no entries.
    pub last: Index,
    /// The value of `Replica::cuts` when the write was appended, which reveals whether entries were
    /// superseded since.
    pub cuts: u64,
    /// The time at which the write was appended to the log.
    pub at: Time,
    lsn: Lsn,
}

/// The outcome of passing the queued writes to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persisted {
    /// The log has accepted all writes.
    All,
    /// The log's write buffers are full, so the remaining writes wait.
    Waiting,
    /// The log or the disk is full, so the remaining writes wait for free space.
    Full,
    /// The log has failed permanently, and the node must stop.
    Failed,
}

impl WriteQueue {
    /// Creates an empty queue that schedules a snapshot whenever a group's log has grown by
    /// `snapshot_bytes`. The value 0 turns that off.
    #[must_use]
    pub(crate) fn new(snapshot_bytes: u64) -> Self {
        Self {
            snapshot_bytes,
            ..Self::default()
        }
    }

    /// Queues a write that a group's Raft instance has requested.
    pub(crate) fn push(&mut self, slot: u32, persist: Persist) {
        if let Some(append) = &persist.append {
            self.clip(slot, append.first);
        }
        let next = persist
            .append
            .as_ref()
            .map_or(Index(0), |append| append.first);
        self.jobs.push_back(Job {
            slot,
            persist,
            next,
            lsn: Lsn(0),
        });
    }

    /// Schedules a rewrite of the group's hard state ahead of all other writes, because its base
    /// snapshot changed or the last record may be corrupt.
    pub(crate) fn note(&mut self, slot: u32) {
        if !self.notes.contains(&slot) {
            self.notes.push_back(slot);
        }
    }

    /// Returns the next group whose rewritten hard state has become durable, with the index of its base snapshot.
    /// `watermark` is the position up to which the log is durable.
    pub(crate) fn noted(&mut self, watermark: Lsn) -> Option<(u32, Index)> {
        if self.noted.front()?.0 > watermark {
            return None;
        }
        self.noted.pop_front().map(|(_, slot, base)| (slot, base))
    }

    /// Queues a rewrite of a group's hard state in order with its other writes, after the replica's
    /// `Damage` state has changed.
    pub(crate) fn mark(&mut self, slot: u32, hard_state: HardState) {
        self.push(
            slot,
            Persist {
                seq: UNASKED,
                hard_state: Some(hard_state),
                append: None,
            },
        );
    }

    /// Removes the group's superseded entries, from the index `first` on, from the writes that are
    /// still queued.
    pub(crate) fn clip(&mut self, slot: u32, first: Index) {
        for job in self.jobs.iter_mut().filter(|job| job.slot == slot) {
            if let Some(append) = &mut job.persist.append
                && append.last >= first
            {
                append.last = Index(first.0 - 1);
            }
        }
    }

    /// Returns whether the group's entries in the log up to `last` are durable, and no pending
    /// write changes them.
    #[must_use]
    pub(crate) fn has_settled(&self, slot: u32, last: Index) -> bool {
        let goes_on = |job: &Job| job.persist.append.is_none() || job.next > last;
        let mut jobs = self.jobs.iter().filter(|job| job.slot == slot);
        jobs.all(goes_on) && self.written.iter().all(|written| written.slot != slot)
    }

    /// Returns whether any write of the group waits to be appended or to become durable.
    pub(crate) fn has_writes_of(&self, slot: u32) -> bool {
        self.jobs.iter().any(|job| job.slot == slot)
            || self.written.iter().any(|written| written.slot == slot)
            || self.notes.contains(&slot)
            || self.noted.iter().any(|noted| noted.1 == slot)
    }

    /// Returns whether no queued job waits to be appended to the log.
    #[must_use]
    pub(crate) fn is_clear(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Returns whether no write waits to be appended or to become durable.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.jobs.is_empty()
            && self.written.is_empty()
            && self.notes.is_empty()
            && self.noted.is_empty()
    }

    /// Appends the queued writes to the log until it accepts no more.
    pub(crate) fn write<D: Device>(
        &mut self,
        wal: &mut Wal<D>,
        replicas: &mut [Replica],
        now: Time,
    ) -> Persisted {
        if !self.notes.is_empty()
            && let Err(error) = self.write_notes(wal, replicas)
        {
            return error;
        }
        while let Some(job) = self.jobs.front_mut() {
            let replica = &mut replicas[job.slot as usize];
            match job.write(wal, replica, &mut self.scratch) {
                Ok(()) => {
                    let grown = self.snapshot_bytes > 0
                        && replica.files.log_bytes >= self.snapshot_bytes
                        && !replica.files.is_snapshot_premature();
                    let files = &mut replica.files;
                    if grown && !files.wants_snapshot && !files.is_plain {
                        files.wants_snapshot = true;
                        self.grown.push(job.slot);
                    }
                    let last = job
                        .persist
                        .append
                        .as_ref()
                        .map_or(Index(0), |append| append.last);
                    self.written.push_back(Written {
                        slot: job.slot,
                        seq: job.persist.seq,
                        last,
                        cuts: replica.cuts,
                        at: now,
                        lsn: job.lsn,
                    });
                    self.jobs.pop_front();
                }
                Err(AppendError::Busy) => return Persisted::Waiting,
                Err(AppendError::StorageFull) => return Persisted::Full,
                Err(_) => return Persisted::Failed,
            }
        }
        Persisted::All
    }

    fn write_notes<D: Device>(
        &mut self,
        wal: &mut Wal<D>,
        replicas: &mut [Replica],
    ) -> Result<(), Persisted> {
        while let Some(&slot) = self.notes.front() {
            let replica = &mut replicas[slot as usize];
            let hard_state = replica.hard_state();
            self.scratch.clear();
            hard_state.encode(&mut self.scratch);
            match wal.append_relief(&hard_state_record(replica, &self.scratch)) {
                Ok(lsn) => {
                    let base = hard_state.base.map_or(Index(0), |base| base.last.index);
                    self.noted.push_back((lsn, slot, base));
                }
                Err(AppendError::Busy) => return Err(Persisted::Waiting),
                Err(AppendError::StorageFull) => return Err(Persisted::Full),
                Err(_) => return Err(Persisted::Failed),
            }
            self.notes.pop_front();
        }
        Ok(())
    }

    /// Removes and returns the oldest write if the log is durable up to its position.
    pub(crate) fn durable(&mut self, watermark: Lsn) -> Option<Written> {
        let is_durable = self.written.front()?.lsn <= watermark;
        if !is_durable && !is_planted(Mutant::PersistedBeforeDurable) {
            return None;
        }
        self.written.pop_front()
    }
}

impl Job {
    /// Appends the job's remaining records to the log. After an error, the next call continues
    /// where this one stopped.
    fn write<D: Device>(
        &mut self,
        wal: &mut Wal<D>,
        replica: &mut Replica,
        scratch: &mut Vec<u8>,
    ) -> Result<(), AppendError> {
        if is_planted(Mutant::PromiseUnwritten) {
            self.persist.hard_state = None;
        }
        if let Some(state) = self.persist.hard_state {
            let before = std::mem::replace(&mut replica.recorded, state);
            let hard_state = replica.hard_state();
            scratch.clear();
            hard_state.encode(scratch);
            debug_assert!(
                scratch.len() <= HARD_STATE_BYTES_MAX,
                "a hard state fits its record"
            );
            let written = wal.append(&hard_state_record(replica, scratch));
            if written.is_err() {
                // Restore the old value. Otherwise a hard state that is rewritten meanwhile would contain a vote whose
                // own write is still queued.
                replica.recorded = before;
            }
            self.lsn = written?;
            self.persist.hard_state = None;
        }
        let Some(append) = &self.persist.append else {
            return Ok(());
        };
        while self.next <= append.last {
            let entry = replica
                .window
                .get(self.next)
                .expect("an entry stays in the window until it is in the log");
            self.lsn = wal.append(&record_of(replica.group, entry))?;
            // Count the unpacked size, because that determines how long a restart takes to replay
            // the entry.
            let bytes = crate::group::entry::HEAD_BYTES + entry.plain_bytes();
            replica.files.log_bytes += bytes as u64;
            self.next = self.next.next();
            if is_planted(Mutant::EntrySkipped) && append.last.0 - self.next.0 == 1 {
                self.next = append.last;
            }
        }
        Ok(())
    }
}

/// Converts an entry into a record for the log.
pub(crate) fn record_of(group: GroupId, entry: &Entry) -> Record<'_> {
    record(
        group,
        entry.index,
        entry.term.0,
        Kind::Entry,
        entry.head.as_bytes(),
        &entry.payload,
        entry.payload_crc,
    )
}

/// Wraps an encoded hard state in a record for the log. If the log has lost entries, the record's index
/// and term name its former last entry.
fn hard_state_record<'a>(replica: &Replica, head: &'a [u8]) -> Record<'a> {
    let (index, term) = match replica.raft.lost_end() {
        Some(end) if !is_planted(Mutant::LostEndUnwritten) => (end.index, end.term),
        _ if replica.is_vacant() => (VACANT, replica.recorded.term),
        _ => (Index(0), replica.recorded.term),
    };
    record(replica.group, index, term.0, Kind::Meta, head, &[], 0)
}

fn record<'a>(
    group: GroupId,
    index: Index,
    term: u64,
    kind: Kind,
    head: &'a [u8],
    payload: &'a [u8],
    payload_crc: u32,
) -> Record<'a> {
    Record {
        group: group.0,
        index: index.0,
        term,
        kind,
        head,
        payload,
        payload_crc,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use machine::ids::{NodeId, Term};
    use raft::config::{Config, Restored};
    use raft::effects::Append;
    use raft::membership::Membership;
    use raft::raft::Raft;
    use raft::rare::Rare;
    use wal::device::memory::MemoryDisk;
    use wal::{Identity, Options};

    use super::*;
    use crate::group::entry::{EntryHead, EntryKind};
    use crate::group::hard_state::HardStateRecord;
    use crate::group::window::Window;

    /// Returns a replica that has just received entry 1, which its leader reports as committed. The entry is not in the
    /// replica's log yet.
    fn with_one_committed_entry() -> Replica {
        let membership =
            Membership::of_voters(&[NodeId(1), NodeId(2), NodeId(3)]).expect("three voters");
        let raft = Raft::new(
            Config::of(NodeId(1)),
            Restored::initial(membership),
            0,
            Time(0),
        )
        .expect("sound");
        let mut window = Window::starting_at(Index(1));
        window.push(Entry {
            index: Index(1),
            term: Term(2),
            head: EntryHead::made(Index(0), 0, EntryKind::Empty),
            payload: Bytes::new(),
            payload_crc: 0,
        });
        let mut replica = Replica::new(GroupId(0), raft, crate::group::idle(), window, Index(0));
        replica.commit = Index(1);
        replica.durable = Index(0);
        replica
    }

    #[test]
    fn a_hard_state_vouches_only_for_entries_that_stand_before_it() {
        let options = Options::small(
            Identity {
                cluster: 1,
                node: 1,
                log: 0,
            },
            4096,
        );
        let disk = MemoryDisk::new(1 << 20, 0);
        let (mut wal, _) =
            Wal::open(disk.device(), options.clone(), 0, &mut |_| {}).expect("an empty log");
        let mut write_queue = WriteQueue::default();
        let hard_state = Some(HardState {
            term: Term(2),
            vote: None,
        });
        let append = Some(Append {
            first: Index(1),
            last: Index(1),
            made: Rare::new(),
        });
        write_queue.push(
            0,
            Persist {
                seq: PersistSeq(1),
                hard_state,
                append,
            },
        );
        assert_eq!(
            write_queue.write(&mut wal, &mut [with_one_committed_entry()], Time(0)),
            Persisted::All
        );
        while write_queue.durable(wal.durable()).is_none() {
            wal.submit(0);
            wal.poll(0);
        }
        let mut vouched = Vec::new();
        let reopened = Wal::open(disk.device(), options, 0, &mut |recovered| {
            if recovered.record.kind == Kind::Meta {
                vouched.push(
                    HardStateRecord::parse(recovered.record.head)
                        .expect("just written")
                        .commit,
                );
            }
        });
        reopened.expect("the log opens again");
        assert_eq!(
            vouched,
            [Index(0)],
            "an older entry 1 may still stand in the log when the hard state is read"
        );
    }
}
