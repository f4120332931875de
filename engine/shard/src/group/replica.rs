//! One group's replica on this core: its Raft instance, its state machine, and the requests that
//! wait for them.
//!
//! - `applied <= commit`, and each entry is applied once and in order.
//! - `asked` is sorted by index and holds only requests that this replica proposed in `asked_term`.
//! - The in-memory `window` holds every entry above `min(applied, durable)`.
//! - While `is_void` is set, the state machine does not hold the state at `applied`. The replica
//!   then applies no entries and serves no reads.

use std::collections::VecDeque;

use bytes::Bytes;
use machine::ids::{EntryId, GroupId, Index, NodeId, ReadId, Term, Time};
use machine::levels::LEVEL_MIN;
use machine::state_machine::{StateMachine, TableFill};
use net::request::RequestHead;
use net::transport::ConnectionId;
use raft::config::Damage;
use raft::effects::HardState;
use raft::membership::Membership;
use raft::raft::Raft;
use wal::marks::{GroupLoss, GroupMark};
use wal::{Device, Wal};

use crate::clock::Clock;
use crate::group::absence::{Announced, Presence};
use crate::group::digests::Digests;
use crate::group::encryption::SecretUse;
use crate::group::filling::Filling;
use crate::group::group_files::GroupFiles;
use crate::group::group_time::GroupTime;
use crate::group::hard_state::{Base, HardStateRecord};
use crate::group::prefetches::Prefetches;
use crate::group::refetched::Refetched;
use crate::group::replay_time::{REPLAY_NS_MAX, ReplayTime};
use crate::group::shown_terms::ShownTerms;
use crate::group::splitting::Child;
use crate::group::stall::Stall;
use crate::group::window::Window;
use crate::mutants::{Mutant, is_planted};

/// This node's replica of one Raft group.
#[derive(Debug)]
pub struct Replica {
    /// The group to which the replica belongs.
    pub group: GroupId,
    /// This node's Raft instance for the group.
    pub raft: Raft,
    /// The state machine to which committed entries are applied.
    pub machine: Box<dyn StateMachine>,
    /// The newest log entries, which are kept in memory.
    pub window: Window,
    /// Write requests that were admitted but not yet proposed, in order of arrival.
    pub waiting: VecDeque<Request>,
    /// Write requests that cannot be proposed until rows of old history, which are not in memory, have
    /// been prefetched.
    pub(crate) prefetches: Prefetches,
    /// Write requests that were proposed but not yet answered.
    pub asked: VecDeque<Asked>,
    /// The number of requests at the front of `asked` whose `durable` timestamp is set.
    pub asked_durable: usize,
    /// The number of requests at the front of `asked` whose `committed` timestamp is set.
    pub asked_committed: usize,
    /// The term in which the requests in `asked` were proposed.
    pub asked_term: Term,
    /// Linearizable reads that were admitted but not yet passed to Raft.
    pub waiting_reads: Vec<Request>,
    /// Linearizable reads that wait for Raft to confirm a read index. Each batch shares one
    /// confirmation.
    pub reads: Vec<(ReadId, Vec<Request>)>,
    /// Linearizable reads with a confirmed read index, which wait until that index is applied.
    pub confirmed: Vec<(Index, Request)>,
    /// The commit index, up to which entries may be applied.
    pub commit: Index,
    /// The index of the last entry that was applied to the state machine.
    pub applied: Index,
    /// The index up to which this node's log is durable. It is lowered when entries are superseded.
    pub durable: Index,
    /// The number of times that a suffix of the log was superseded. A write that began under an
    /// older count does not advance `durable`.
    pub cuts: u64,
    /// The term and vote that were last written to the log.
    pub recorded: HardState,
    /// The snapshot on which the log is based. Every hard state record repeats it.
    pub base: Option<Base>,
    /// True from the time when recovery chooses a new `base` until the hard state that names it is durable.
    ///
    /// If the watermarks (a file beside the log) named that base any earlier, the next start would report lost votes.
    pub(crate) is_base_unwritten: bool,
    /// The kind of data loss that the newest hard state in the log records.
    pub marked: Damage,
    /// The newest configuration that was found in the log after a damaged part. Raft does not use
    /// it, but it names peers from which the log can be repaired.
    pub(crate) behind_loss: Option<Box<Membership>>,
    pub(crate) shown_terms: ShownTerms,
    pub(crate) presence: Presence,
    pub(crate) announced: Option<Box<Announced>>,
    /// The term and the leader that were last reported in a notice.
    pub led_by: Option<(Term, NodeId)>,
    /// The time at which the leader last changed or was lost. `damaged_since` is the time at which
    /// the replica last lost data. Both are initially the time of the start.
    pub(crate) led_since: Time,
    pub(crate) damaged_since: Time,
    /// The table of the state machine that is full or nearly full, and the time since which it has
    /// been.
    pub(crate) crowded: Option<(TableFill, Time)>,
    pub(crate) filling: Filling,
    pub(crate) secret_use: SecretUse,
    pub(crate) stall: Stall,
    pub(crate) digests: Digests,
    /// True while the replica is being discarded because a majority has a different digest, until its files are
    /// deleted. The replica ignores its group meanwhile.
    pub(crate) is_rebuilding: bool,
    /// After an operator accepts a loss of data, a replica must compare its log with a new leader's
    /// before following it. This is the term of the leader for which that comparison is done or
    /// unnecessary.
    pub(crate) compared_term: Term,
    pub(crate) refetched: Refetched,
    /// Has one element for each older snapshot in `files.retired`: its log index and the number of its first chapter
    /// file.
    pub(crate) first_chapters: Vec<(u64, u64)>,
    /// The highest format level that was passed to the state machine.
    pub level: u8,
    /// The group's format level as far as this replica knows it. New entries carry this level,
    /// which is at least [`LEVEL_MIN`].
    pub writes: u8,
    /// True while the state machine has no valid state, because a snapshot is being restored or a
    /// chapter is missing.
    pub is_void: bool,
    /// The number of times that a snapshot began to replace the state machine's state.
    pub(crate) restores: u64,
    /// The log index of the latest split at which this replica has offered its state to the newly
    /// created group.
    pub(crate) handed_down_at: Index,
    /// The number of group splits that the replica had handled when the current snapshot installation began. It is
    /// `None` if the replica may have lost votes.
    pub(crate) splits_before: Option<usize>,
    /// The newest group that was split off this group and is known to have had a leader.
    pub(crate) newest_child: Option<u64>,
    /// The newest group that was split off this one and whose state is known to exist on some node.
    pub(crate) held_child: Option<Child>,
    /// The version of the ledger-to-group directory when its splits were last reported to the object
    /// store client.
    pub(crate) version_at_store: u32,
    /// The total time that the core has spent on applying this replica's entries.
    pub(crate) apply_ns: u64,
    pub(crate) replay: ReplayTime,
    /// The total time that the core has spent on proposing its writes and executing its reads.
    pub(crate) request_ns: u64,
    /// The group's snapshot, chapters and sealed segments.
    pub files: GroupFiles,
    /// The source of the timestamps for new entries.
    pub(crate) time: GroupTime,
    /// True while the replica is queued for proposing writes or confirming reads.
    pub is_asking: bool,
    /// True while the replica is queued for applying entries.
    pub is_ready: bool,
    /// True while the replica is in the shard's list of replicas that received input.
    pub is_touched: bool,
}

/// A client's request that has passed validation.
#[derive(Clone, Debug)]
pub struct Request {
    /// The client's connection.
    pub connection: ConnectionId,
    /// The request's head.
    pub head: RequestHead,
    /// The body of the request.
    pub payload: Bytes,
    /// The CRC-32 of `payload`. It is the client's own checksum, which the transport verified,
    /// unless the body was packed.
    pub payload_crc: u32,
    /// True if the body was packed.
    pub is_packed: bool,
    /// The times at which the request completed each stage so far.
    pub stamps: Stamps,
}

/// A write request that was proposed and waits for its entry to be applied.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    /// The log index of the request's entry.
    pub index: Index,
    /// The client's connection.
    pub connection: ConnectionId,
    /// The request's head.
    pub head: RequestHead,
    /// The times at which the request completed each stage so far.
    pub stamps: Stamps,
}

/// The times at which a request passed from one stage to the next. Each time ends one stage and
/// begins the following one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stamps {
    /// The time at which the first byte of the request arrived.
    pub began: Time,
    /// The time at which the request had arrived completely and its checksum was verified.
    pub arrived: Time,
    /// The time at which the event loop validated the request.
    pub received: Time,
    /// The time at which the request was proposed to Raft.
    pub decided: Time,
    /// The time at which the entry became durable on this node, or was committed if that came
    /// first.
    pub durable: Time,
    /// The time at which the entry was committed.
    pub committed: Time,
    /// The time at which the entry was applied.
    pub applied: Time,
}

impl Stamps {
    /// Creates the timestamps of a request that is answered without a log entry.
    pub(crate) fn without_entry(received: Time, answered: Time) -> Self {
        Self {
            began: received,
            arrived: received,
            received,
            applied: answered,
            ..Self::default()
        }
    }
}

impl Replica {
    /// Returns the estimated time that a restart would take to replay this replica's entries, in nanoseconds.
    pub(crate) const fn replay_ns(&self) -> u64 {
        self.replay.estimate_ns(self.apply_ns)
    }

    /// Resets the log size and the replay time since the last snapshot, because a snapshot covers
    /// all applied entries.
    pub(crate) fn count_from_snapshot(&mut self) {
        self.files.log_bytes = 0;
        self.replay = ReplayTime::after_snapshot(self.apply_ns);
    }
}

impl Replica {
    /// Returns the bytes of state that wait in memory to be written to a chapter (an immutable file),
    /// and their current limit.
    ///
    /// During a burst, these bytes may reach the state machine's full limit. But a snapshot has to include them, so the
    /// limit falls to a quarter as the next snapshot approaches. That snapshot is due when the log reaches
    /// `snapshot_bytes` or the maximum replay time.
    #[must_use]
    pub(crate) fn backlog(&self, snapshot_bytes: u64) -> (u64, u64) {
        let (waits, most) = self.machine.backlog();
        let taken_at = |reached: u64, limit: u64| {
            let half = (limit / 2).max(1);
            let late = reached.saturating_sub(half).min(half);
            u128::from(most - most / 4) * u128::from(late) / u128::from(half)
        };
        let replay_ns_max = REPLAY_NS_MAX.max(self.replay.worthwhile_ns());
        let taken = taken_at(self.files.log_bytes, snapshot_bytes)
            .max(taken_at(self.replay_ns(), replay_ns_max));
        (waits, most - u64::try_from(taken).unwrap_or(most))
    }

    /// Returns whether chapter files must be written urgently, because the unwritten state in memory
    /// approaches one of two bounds. One is half of the state machine's limit, at which a learner stops
    /// accepting entries. The other is the reduced limit that applies before a snapshot.
    pub(crate) fn needs_chapters_soon(&self, snapshot_bytes: u64) -> bool {
        let (waits, most) = self.machine.backlog();
        8 * waits > 3 * most || 4 * waits > 3 * self.backlog(snapshot_bytes).1
    }

    /// Returns whether new writes must wait (backpressure), because the unwritten state in memory has
    /// reached its limit and a chapter file is ready to be written.
    #[must_use]
    pub(crate) fn is_crowded(&self, snapshot_bytes: u64) -> bool {
        let (waits, most) = self.backlog(snapshot_bytes);
        most > 0 && waits >= most && self.machine.due_chapter().is_some()
    }

    /// Returns whether this follower must stop taking entries because it writes its state to chapter files more slowly
    /// than its leader does.
    ///
    /// A voter stops when the unwritten state exceeds 150% of its limit. A learner stops at 50%, so that it has
    /// capacity left when it becomes a voter or the leader.
    pub(crate) fn is_overrun(&self) -> bool {
        let (waits, most) = self.machine.backlog();
        let is_learner = || !self.raft.membership().is_voter(self.raft.id());
        let is_over = waits >= most / 2 && (waits - most / 2 >= most || is_learner());
        most > 0 && is_over && self.machine.due_chapter().is_some()
    }

    /// Records the digest of the present state, for the comparison with the other replicas.
    #[cold]
    pub(crate) fn sample_digest(&mut self, clock: &impl Clock) {
        let (index, began) = (self.applied, clock.now());
        if let Some(term) = self.raft.term_at(index).filter(|_| index > Index(0)) {
            let doubt = u128::from(self.digests.is_doubtful) * u128::from(self.raft.id().0);
            let digest = self.machine.digest() ^ doubt;
            (self.digests).sample(EntryId { term, index }, digest, began, clock.now());
        }
    }

    /// Returns the timestamp for entries that are proposed now.
    pub(crate) fn entry_time(&mut self, now: Time, wall: u64) -> u64 {
        self.time.saw(self.machine.hooks().schedule.time(), now);
        self.time.now(now, wall)
    }

    /// Estimates the wall-clock time at which the group's time will reach `instant`.
    pub(crate) fn on_wall(&mut self, instant: u64, now: Time, wall: u64) -> u64 {
        self.time.saw(self.machine.hooks().schedule.time(), now);
        self.time.to_wall(instant, now, wall)
    }
}

impl Replica {
    /// Creates a replica that has applied all entries up to `applied`. `window` must hold the rest
    /// of its log.
    #[must_use]
    pub(crate) fn new(
        group: GroupId,
        raft: Raft,
        machine: Box<dyn StateMachine>,
        window: Window,
        applied: Index,
    ) -> Self {
        Self {
            group,
            durable: raft.last_index(),
            marked: raft.damage(),
            behind_loss: None,
            presence: Presence::Member,
            announced: None,
            shown_terms: ShownTerms::default(),
            refetched: Refetched::default(),
            led_since: Time(0),
            damaged_since: Time(0),
            raft,
            machine,
            window,
            waiting: VecDeque::new(),
            asked: VecDeque::new(),
            asked_durable: 0,
            asked_committed: 0,
            asked_term: Term(0),
            waiting_reads: Vec::new(),
            reads: Vec::new(),
            confirmed: Vec::new(),
            commit: applied,
            applied,
            cuts: 0,
            recorded: HardState::default(),
            base: None,
            is_base_unwritten: false,
            led_by: None,
            crowded: None,
            filling: Filling::default(),
            secret_use: SecretUse::default(),
            stall: Stall::default(),
            digests: Digests::default(),
            is_rebuilding: false,
            compared_term: Term(0),
            first_chapters: Vec::new(),
            prefetches: Prefetches::default(),
            level: 0,
            writes: LEVEL_MIN,
            is_void: false,
            restores: 0,
            handed_down_at: Index(0),
            splits_before: None,
            newest_child: None,
            held_child: None,
            version_at_store: 0,
            apply_ns: 0,
            replay: ReplayTime::default(),
            request_ns: 0,
            files: GroupFiles::default(),
            is_asking: false,
            is_ready: false,
            is_touched: false,
            time: GroupTime::default(),
        }
    }

    /// Resets the replica to a vacant one, which holds no data because the group lives on other nodes.
    /// `raft` and `machine` are its empty replacements.
    pub(crate) fn vacate(&mut self, raft: Raft, machine: Box<dyn StateMachine>) {
        let window = Window::starting_at(Index(1));
        *self = Self {
            presence: Presence::Vacant,
            announced: self.announced.take(),
            digests: self.digests.emptied(),
            is_rebuilding: self.is_rebuilding,
            recorded: self.recorded,
            writes: self.writes,
            cuts: self.cuts + 1,
            restores: self.restores + 1,
            // Reads that arrived just before the reset stay queued, so that the vacant replica refuses
            // them.
            waiting_reads: std::mem::take(&mut self.waiting_reads),
            is_asking: self.is_asking,
            is_ready: self.is_ready,
            is_touched: self.is_touched,
            ..Self::new(self.group, raft, machine, window, Index(0))
        };
    }

    /// Records that the group's format level is at least `level`.
    pub(crate) fn reach(&mut self, level: u8) {
        self.writes = self.writes.max(level);
    }

    /// Returns whether the state machine has yet to apply an entry of the group's format level.
    pub(crate) const fn is_rising(&self) -> bool {
        self.level < self.writes
    }

    /// Returns whether the replica has applied all entries of earlier terms.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.raft.term_at(self.applied) == Some(self.raft.term())
    }

    /// Returns the newest configuration that is known to be committed.
    #[must_use]
    pub(crate) fn committed_membership(&self) -> &Membership {
        self.raft.membership_at(self.raft.commit())
    }

    /// Returns the hard state record that would be written to the log now.
    #[must_use]
    pub(crate) fn hard_state(&self) -> HardStateRecord {
        HardStateRecord {
            state: self.recorded,
            // Recovery applies the entries that precede a hard state up to its commit index. So
            // that index must not cover committed entries that are not in the log yet.
            commit: if is_planted(Mutant::PromiseVouchesForAll) {
                self.commit
            } else {
                self.commit.min(self.durable)
            },
            damage: self.raft.damage(),
            base: self.base,
        }
    }

    /// Returns the first and the last index of the entries that this replica has lost, if it knows
    /// where its log ended before the loss.
    #[must_use]
    pub fn missing_entries(&self) -> Option<(Index, Index)> {
        let first = self.raft.last_index().next();
        let last = self.raft.last_known_id().index;
        (self.raft.knows_lost_end() && first <= last).then_some((first, last))
    }

    /// Writes this replica's term, vote, log position and losses to the watermarks, which are kept
    /// beside the log so that a restart can detect missing records.
    pub(crate) fn mark<D: Device>(&self, slot: u32, wal: &mut Wal<D>) {
        let raft = &self.raft;
        let (remembers, index) = (raft.knows_lost_end(), raft.durable());
        let durable = raft.term_at(index).map(|term| EntryId { term, index });
        let Some(last) = durable.max(raft.lost_end()) else {
            return;
        };
        let fetched = self
            .base
            .filter(|base| base.is_fetched && !self.is_base_unwritten);
        let watermark = GroupMark {
            group: self.group.0,
            term: self.recorded.term.0,
            vote: self.recorded.vote.map_or(0, |node| node.0),
            last_term: last.term.0,
            last_index: last.index.0,
            base: fetched.map_or(0, |base| base.last.index.0),
            loss: match raft.damage() {
                Damage::None => GroupLoss::Nothing,
                Damage::Entries if remembers => GroupLoss::EntriesUptoLast,
                Damage::Entries => GroupLoss::Entries,
                Damage::Votes => GroupLoss::Votes,
            },
        };
        wal.mark(slot as usize, &watermark);
    }

    /// Returns whether the replica has a valid state and has lost no data, so that it may serve
    /// local reads.
    #[must_use]
    pub(crate) fn is_sound(&self) -> bool {
        !self.is_void && self.raft.damage() == Damage::None
    }

    /// Adds the replica to the list of replicas that received input, unless it is already there.
    pub(crate) fn touch(&mut self, slot: u32, touched: &mut Vec<u32>) {
        if !self.is_touched {
            self.is_touched = true;
            touched.push(slot);
        }
    }

    /// Records that the entries from `first` on were superseded and no longer count as durable.
    pub(crate) fn cut(&mut self, first: Index) {
        self.cuts += 1;
        self.durable = self.durable.min(Index(first.0 - 1));
    }

    /// Records that the entries up to `last` are durable. `cuts` is the value of `self.cuts` when
    /// the write began, and the write is ignored if entries were superseded since.
    pub(crate) fn written(&mut self, last: Index, cuts: u64) {
        self.is_base_unwritten = false;
        if cuts == self.cuts || is_planted(Mutant::CutForgotten) {
            self.durable = self.durable.max(last);
        }
    }

    /// Sets the `durable` timestamp of the proposed requests up to the index `upto`.
    pub(crate) fn stamp_durable(&mut self, upto: Index, now: Time) {
        while let Some(proposed) = self.asked.get_mut(self.asked_durable) {
            if proposed.index > upto {
                break;
            }
            proposed.stamps.durable = now;
            self.asked_durable += 1;
        }
    }

    /// Sets the `committed` timestamp of the proposed requests up to the index `upto`.
    pub(crate) fn stamp_committed(&mut self, upto: Index, now: Time) {
        self.stamp_durable(upto, now);
        while let Some(proposed) = self.asked.get_mut(self.asked_committed) {
            if proposed.index > upto {
                break;
            }
            proposed.stamps.committed = now;
            self.asked_committed += 1;
        }
    }

    /// Removes and returns the request that proposed the entry at `index`, if it waits on this
    /// node.
    pub(crate) fn take_asked(&mut self, index: Index) -> Option<Asked> {
        if self.asked.front()?.index != index {
            return None;
        }
        self.asked_durable = self.asked_durable.saturating_sub(1);
        self.asked_committed = self.asked_committed.saturating_sub(1);
        self.asked.pop_front()
    }

    /// Removes all unanswered writes after a loss of leadership. The flag is true for requests that
    /// were already proposed, whose outcome this node cannot know.
    pub(crate) fn abandon(
        &mut self,
    ) -> impl Iterator<Item = (ConnectionId, RequestHead, bool)> + use<> {
        self.asked_durable = 0;
        self.asked_committed = 0;
        let proposed = std::mem::take(&mut self.asked);
        let waiting = std::mem::take(&mut self.waiting);
        let proposed = proposed
            .into_iter()
            .map(|proposed| (proposed.connection, proposed.head, true));
        proposed.chain(
            waiting
                .into_iter()
                .chain(self.prefetches.take_all())
                .map(|request| (request.connection, request.head, false)),
        )
    }
}
