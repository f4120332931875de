//! One group's replica on this core: its consensus, its state machine, and the requests that wait for entries.
//!
//! - `applied <= commit`; entries are applied once, in order.
//! - `asked` is sorted by index and holds only entries that this replica proposed in `asked_term`.
//! - The window holds every entry above `min(applied, durable)`.
//! - While `is_void` the machine holds no state that belongs to `applied`: it applies and reads nothing.

use std::collections::VecDeque;

use bytes::Bytes;
use net::request::RequestHead;
use net::transport::ConnectionId;
use raft::config::Damage;
use raft::effects::HardState;
use raft::ids::{EntryId, GroupId, Index, NodeId, ReadId, Term, Time};
use raft::membership::Membership;
use raft::raft::Raft;
use raft::state_machine::{StateMachine, TableFill};
use wal::marks::{GroupLoss, GroupMark};
use wal::{Device, Wal};

use crate::group::filling::Filling;
use crate::group::group_files::GroupFiles;
use crate::group::group_time::GroupTime;
use crate::group::hard_state::{Base, HardStateRecord};
use crate::group::refetched::Refetched;
use crate::group::shown_terms::ShownTerms;
use crate::group::stall::Stall;
use crate::group::window::Window;
use crate::mutants::{Mutant, is_planted};

/// One per group and core.
#[derive(Debug)]
pub struct Replica<M> {
    /// Its group.
    pub group: GroupId,
    /// The group's agreement, as far as this node is concerned.
    pub raft: Raft,
    /// The group's state.
    pub machine: M,
    /// The newest entries' bytes.
    pub window: Window,
    /// Requests admitted and not yet proposed, in order of arrival.
    pub waiting: VecDeque<Request>,
    /// Requests proposed and not yet answered.
    pub asked: VecDeque<Asked>,
    /// How many of `asked`, from the front, have a durable timestamp.
    pub asked_durable: usize,
    /// How many of `asked`, from the front, have a committed timestamp.
    pub asked_committed: usize,
    /// The term in which `asked` was proposed.
    pub asked_term: Term,
    /// Linearizable reads that were admitted and not yet passed to the core.
    pub waiting_reads: Vec<Request>,
    /// Linearizable reads that wait for their confirmation, many to one.
    pub reads: Vec<(ReadId, Vec<Request>)>,
    /// Confirmed reads that wait until the index is applied.
    pub confirmed: Vec<(Index, Request)>,
    /// Everything up to it may be applied.
    pub commit: Index,
    /// Everything up to it is applied.
    pub applied: Index,
    /// Entries up to it are durable here, unless they were superseded since.
    pub durable: Index,
    /// How often a suffix was superseded: distinguishes a completed write from an outdated one.
    pub cuts: u64,
    /// Term and vote as last written to the log.
    pub recorded: HardState,
    /// The beginning of the log, which every hard state repeats.
    pub base: Option<Base>,
    /// Losses according to the newest hard state in the log.
    pub marked: Damage,
    /// The newest configuration that the log shows behind a loss. It counts for nothing, but names peers to repair from.
    pub(crate) behind_loss: Option<Box<Membership>>,
    pub(crate) shown_terms: ShownTerms,
    /// The last reported leader and term.
    pub led_by: Option<(Term, NodeId)>,
    /// When the leader last changed or was lost, and when the replica last lost data; the start, at first.
    pub(crate) led_since: Time,
    pub(crate) damaged_since: Time,
    /// The table of the state machine that is full or nearly full, and since when.
    pub(crate) crowded: Option<(TableFill, Time)>,
    pub(crate) filling: Filling,
    pub(crate) stall: Stall,
    /// The replica may follow the leader of this term, although that term is of a later era.
    pub(crate) compared_term: Term,
    /// The group may be a new one, which rises to its level as soon as all its nodes have met.
    pub(crate) may_be_new: bool,
    pub(crate) refetched: Refetched,
    /// Older chapters that are still to be read.
    pub(crate) warm: Vec<u64>,
    /// The highest level that the machine was told.
    pub level: u8,
    /// Every node can read packed entries: all have confirmed it, or the log already has some.
    pub packs: bool,
    /// The group's level, as far as it is known here: its new entries have it.
    pub writes: u8,
    /// The machine is being given another state.
    pub is_void: bool,
    /// What is kept beside the log.
    pub files: GroupFiles,
    /// The time of its entries.
    pub(crate) time: GroupTime,
    /// It is in the list of replicas with something to propose or to confirm.
    pub is_asking: bool,
    /// It is in the list of replicas with something to apply.
    pub is_ready: bool,
    /// It is in the list of replicas that were touched.
    pub is_touched: bool,
}

/// A client's request, checked.
#[derive(Clone, Debug)]
pub struct Request {
    /// The client's connection.
    pub connection: ConnectionId,
    /// The request's head.
    pub head: RequestHead,
    /// Its body.
    pub payload: Bytes,
    /// CRC-32 of the body: as the client computed it and the transport verified it, or of the packed one.
    pub payload_crc: u32,
    /// The body is packed.
    pub is_packed: bool,
    /// Its way so far.
    pub stamps: Stamps,
}

/// A request that is in the log.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    /// Where.
    pub index: Index,
    /// The client's connection.
    pub connection: ConnectionId,
    /// The request's head.
    pub head: RequestHead,
    /// Its way so far.
    pub stamps: Stamps,
}

/// When a request passed from one stage to the next; each is the end of a stage and the beginning of
/// the following one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stamps {
    /// First byte there.
    pub began: Time,
    /// Whole and verified.
    pub arrived: Time,
    /// Checked by a turn.
    pub received: Time,
    /// In the group's log.
    pub decided: Time,
    /// Durable here, or committed if that came first.
    pub durable: Time,
    /// Committed.
    pub committed: Time,
    /// Applied.
    pub applied: Time,
}

impl Stamps {
    /// Of a request that is answered without the log.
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

impl<M: StateMachine> Replica<M> {
    /// How many bytes of the state wait in memory for their chapter, and the limit. A burst may use the whole limit. The
    /// closer the next snapshot, which is taken after `snapshot_bytes` of log, the lower the limit, because the snapshot
    /// contains these bytes as well.
    #[must_use]
    pub fn backlog(&self, snapshot_bytes: u64) -> (u64, u64) {
        let (waits, most) = self.machine.backlog();
        let half = (snapshot_bytes / 2).max(1);
        let late = self.files.log_bytes.saturating_sub(half).min(half);
        let taken = u128::from(most - most / 4) * u128::from(late) / u128::from(half);
        (waits, most - u64::try_from(taken).unwrap_or(most))
    }

    /// Half of the memory is near, where a learner stops taking entries, or the lower limit before a snapshot.
    pub(crate) fn needs_chapters_soon(&self, snapshot_bytes: u64) -> bool {
        let (waits, most) = self.machine.backlog();
        8 * waits > 3 * most || 4 * waits > 3 * self.backlog(snapshot_bytes).1
    }

    /// The limit of bytes that wait for a chapter is reached, and a chapter is being made.
    #[must_use]
    pub fn is_crowded(&self, snapshot_bytes: u64) -> bool {
        let (waits, most) = self.backlog(snapshot_bytes);
        most > 0 && waits >= most && self.machine.due_chapter().is_some()
    }

    /// The limit is exceeded by half: the leader, which keeps to its own limit, makes chapters faster than this replica.
    /// A learner stops at half of the limit, so that it has room when it gets a vote or the lead.
    pub(crate) fn is_overrun(&self) -> bool {
        let (waits, most) = self.machine.backlog();
        let is_learner = || !self.raft.membership().is_voter(self.raft.id());
        let is_over = waits >= most / 2 && (waits - most / 2 >= most || is_learner());
        most > 0 && is_over && self.machine.due_chapter().is_some()
    }

    /// The time for entries that are proposed now.
    pub(crate) fn entry_time(&mut self, now: Time, wall: u64) -> u64 {
        self.time.saw(self.machine.time(), now);
        self.time.now(now, wall)
    }

    /// The wall clock's reading when the group's time will reach this moment.
    pub(crate) fn on_wall(&mut self, moment: u64, now: Time, wall: u64) -> u64 {
        self.time.saw(self.machine.time(), now);
        self.time.to_wall(moment, now, wall)
    }
}

impl<M> Replica<M> {
    /// A replica that has applied everything up to `applied`; the window holds the rest of its log.
    #[must_use]
    pub fn new(group: GroupId, raft: Raft, machine: M, window: Window, applied: Index) -> Self {
        Self {
            group,
            durable: raft.last_index(),
            marked: raft.damage(),
            behind_loss: None,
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
            led_by: None,
            crowded: None,
            filling: Filling::default(),
            stall: Stall::default(),
            compared_term: Term(0),
            may_be_new: false,
            warm: Vec::new(),
            level: 0,
            packs: false,
            writes: 0,
            is_void: false,
            files: GroupFiles::default(),
            is_asking: false,
            is_ready: false,
            is_touched: false,
            time: GroupTime::default(),
        }
    }

    /// The group has this level at least.
    pub fn reach(&mut self, level: u8) {
        self.writes = self.writes.max(level);
        self.packs |= level > 0;
    }

    /// The newest configuration that is known to be committed.
    #[must_use]
    pub fn committed_membership(&self) -> &Membership {
        self.raft.membership_at(self.raft.commit())
    }

    /// The hard state record for this moment.
    #[must_use]
    pub fn hard_state(&self) -> HardStateRecord {
        HardStateRecord {
            state: self.recorded,
            // Recovery applies all entries before a hard state up to its commit index. So this index may not cover
            // committed entries that are not in the log yet.
            commit: if is_planted(Mutant::PromiseVouchesForAll) {
                self.commit
            } else {
                self.commit.min(self.durable)
            },
            damage: self.raft.damage(),
            base: self.base,
        }
    }

    /// The entries that are lost here, first and last, when it is known where the log ended.
    #[must_use]
    pub fn missing_entries(&self) -> Option<(Index, Index)> {
        let first = self.raft.last_index().next();
        let last = self.raft.last_known_id().index;
        (self.raft.knows_lost_end() && first <= last).then_some((first, last))
    }

    /// Writes this replica's log position, vote and losses to the marks beside the log.
    pub fn mark<D: Device>(&self, slot: u32, wal: &mut Wal<D>) {
        let raft = &self.raft;
        let (remembers, index) = (raft.knows_lost_end(), raft.durable());
        let durable = raft.term_at(index).map(|term| EntryId { term, index });
        let Some(last) = durable.max(raft.lost_end()) else {
            return;
        };
        let fetched = self.base.filter(|base| base.is_fetched);
        let mark = GroupMark {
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
        wal.mark(slot as usize, &mark);
    }

    /// Whether reads without a bound on staleness may use the state.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        !self.is_void && self.raft.damage() == Damage::None
    }

    /// The core has new input: adds the replica to `touched` once.
    pub fn touch(&mut self, slot: u32, touched: &mut Vec<u32>) {
        if !self.is_touched {
            self.is_touched = true;
            touched.push(slot);
        }
    }

    /// Entries from `first` on are superseded.
    pub fn cut(&mut self, first: Index) {
        self.cuts += 1;
        self.durable = self.durable.min(Index(first.0 - 1));
    }

    /// Entries up to `last`, written after `cuts` cuts, are durable.
    pub fn written(&mut self, last: Index, cuts: u64) {
        if cuts == self.cuts || is_planted(Mutant::CutForgotten) {
            self.durable = self.durable.max(last);
        }
    }

    /// Sets the durable timestamp of requests up to `upto`.
    pub fn stamp_durable(&mut self, upto: Index, now: Time) {
        while let Some(asked) = self.asked.get_mut(self.asked_durable) {
            if asked.index > upto {
                break;
            }
            asked.stamps.durable = now;
            self.asked_durable += 1;
        }
    }

    /// Sets the committed timestamp of requests up to `upto`.
    pub fn stamp_committed(&mut self, upto: Index, now: Time) {
        self.stamp_durable(upto, now);
        while let Some(asked) = self.asked.get_mut(self.asked_committed) {
            if asked.index > upto {
                break;
            }
            asked.stamps.committed = now;
            self.asked_committed += 1;
        }
    }

    /// Takes the request that proposed the entry at `index`, if one waits here.
    pub fn take_asked(&mut self, index: Index) -> Option<Asked> {
        if self.asked.front()?.index != index {
            return None;
        }
        self.asked_durable = self.asked_durable.saturating_sub(1);
        self.asked_committed = self.asked_committed.saturating_sub(1);
        self.asked.pop_front()
    }

    /// Takes all waiting requests; true for those in the log, whose outcome is unknown here once leadership is lost.
    pub fn abandon(&mut self) -> impl Iterator<Item = (ConnectionId, RequestHead, bool)> + use<M> {
        self.asked_durable = 0;
        self.asked_committed = 0;
        let asked = std::mem::take(&mut self.asked);
        let waiting = std::mem::take(&mut self.waiting);
        let asked = asked
            .into_iter()
            .map(|asked| (asked.connection, asked.head, true));
        asked.chain(
            waiting
                .into_iter()
                .map(|request| (request.connection, request.head, false)),
        )
    }
}
