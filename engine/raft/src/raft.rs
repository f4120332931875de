//! One replica of a Raft group, with the calls that feed it events and collect its effects.
//!
//! - The replica changes only when it is called. `drain` returns the effects of the calls since the
//!   last drain.
//! - The term and the commit index never decrease, and `applied <= commit <= last index`. A
//!   follower keeps the leader's commit index separately until it has the entries.
//! - Messages that depend on durability are withheld until `persisted`.
//! - The cost of a call grows with the number of members, never with the number of entries or
//!   groups.

use core::ops::RangeInclusive;

use crate::alarm::{Alarm, Alarms};
use crate::config::{Config, ConfigError, Damage, Restored};
use crate::configurations::Configurations;
use crate::cut::{AppendRange, View};
use crate::effects::{Effects, HardState, Install, Role, RoleChange};
use crate::election_state::ElectionState;
use crate::follower_state::FollowerState;
use crate::leader_state::LeaderState;
use crate::liveness::Liveness;
use crate::mail::Mail;
use crate::membership::Membership;
use crate::message::{AppendOutcome, AppendReply, Body, Message, push};
use crate::recovery::Recovery;
use crate::storage::Storage;
use crate::term_log::TermLog;
use machine::ids::{EntryId, Index, NodeId, PersistSeq, Term, Time};

/// The consensus state of one replica. There is one per group and node, owned by the shard of one
/// core.
///
/// The most frequently used fields come first. Handling an entry touches the first five cache
/// lines, and on a leader also the line with the limits in `config`. Only rarer events touch the
/// remaining fields.
#[derive(Clone, Debug)]
#[repr(C, align(64))]
pub struct Raft {
    // First cache line: leadership, and the commit and applied indexes.
    pub(crate) term: Term,
    pub(crate) commit: Index,
    /// The commit index that was last reported in `Effects::commit`.
    pub(crate) reported_commit: Index,
    pub(crate) applied: Index,
    pub(crate) leader_state: Option<Box<LeaderState>>,
    pub(crate) leader: Option<NodeId>,
    pub(crate) role: Role,
    pub(crate) damage: Damage,
    /// True if the role, term, leader or configuration may have changed since the last drain.
    pub(crate) notable: bool,
    /// True if a snapshot was offered, and the next drain must request its installation.
    pub(crate) install_wanted: bool,
    pub(crate) now: Time,
    // Second cache line: the bounds and terms of the log.
    pub(crate) log: TermLog,
    // Third cache line: a follower's replication state and timers.
    pub(crate) follower_state: FollowerState,
    pub(crate) alarms: Alarms,
    // Fourth and fifth cache lines: the writes in flight, and the outbox.
    pub(crate) storage: Storage,
    pub(crate) mail: Mail,
    // These fields are rarely used.
    pub(crate) vote: Option<NodeId>,
    pub(crate) next_read: u64,
    reported_role: RoleChange,
    // One more cache line on a leader: its limits, and the index of the newest configuration.
    pub(crate) config: Config,
    pub(crate) configurations: Configurations,
    // The remaining fields are rarely used.
    pub(crate) election: ElectionState,
    pub(crate) recovery: Recovery,
    reported_configuration: u64,
    /// A snapshot that the shard is installing, and the node that offered it.
    pub(crate) installing: Option<Box<(NodeId, EntryId, Membership)>>,
}

/// The reason why a proposal or read was refused. The replica's state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica is not the leader. Send the request to the leader, if one is known.
    #[error("this replica does not lead")]
    NotLeader {
        /// The leader, if this replica knows it.
        leader: Option<NodeId>,
    },
    /// Too many proposals or reads are in progress (backpressure). Retry when some have completed.
    #[error("busy")]
    Busy,
    /// Leadership is being handed over.
    #[error("leadership is being transferred")]
    Transferring,
    /// The proposal contains no entries.
    #[error("nothing to propose")]
    Empty,
}

impl Raft {
    /// Creates a replica from the state that its storage has restored. `seed` randomises the
    /// election delays, and should differ between replicas and between restarts.
    pub fn new(
        config: Config,
        restored: Restored,
        seed: u64,
        now: Time,
    ) -> Result<Self, ConfigError> {
        config.check()?;
        let log = TermLog::new(restored.snapshot, &restored.runs, restored.last)?;
        let index = restored.snapshot.index;
        let in_log = restored
            .configurations
            .last()
            .is_none_or(|(at, _)| *at <= restored.last);
        let configurations =
            Configurations::new(restored.membership, index, restored.configurations)
                .filter(|_| in_log)
                .ok_or(ConfigError::Configurations)?;
        let commit = restored.commit.max(restored.applied).max(index);
        if commit > restored.last {
            return Err(ConfigError::Indexes);
        }
        // An entry in the log proves that its term was reached, even if the stored term is older.
        let mut hard_state = restored.hard_state;
        let last_term = log.last_id().term;
        let behind = hard_state.term < last_term;
        if behind {
            hard_state = HardState {
                term: last_term,
                vote: None,
            };
        }
        let mut raft = Self {
            term: hard_state.term,
            vote: hard_state.vote,
            leader: None,
            role: Role::Follower,
            damage: restored.damage,
            now,
            commit,
            reported_commit: restored.applied,
            applied: restored.applied.max(index),
            leader_state: None,
            storage: Storage::restored(log.last_index()),
            log,
            follower_state: FollowerState::default(),
            mail: Mail::default(),
            alarms: Alarms::REST,
            notable: true,
            recovery: Recovery::default(),
            reported_role: RoleChange::default(),
            reported_configuration: 0,
            election: ElectionState::new(config.rank, seed),
            // Start at a random read id, so that late answers to this node's previous process match
            // no new read.
            next_read: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) & (u64::MAX << 32 >> 1),
            configurations,
            installing: None,
            install_wanted: false,
            config,
        };
        if behind {
            raft.storage.hard_state_changed();
        }
        raft.follower_state.begin(commit, Time(0));
        raft.wait_for_leader();
        Ok(raft)
    }

    /// Appends `entries` new entries with a total size of `bytes` to the leader's log, and returns
    /// their indexes. The caller keeps the payloads.
    pub fn propose(
        &mut self,
        entries: u32,
        bytes: u64,
    ) -> Result<RangeInclusive<Index>, ProposeError> {
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return Err(ProposeError::NotLeader {
                leader: self.leader,
            });
        };
        if entries == 0 {
            return Err(ProposeError::Empty);
        }
        if leader_state.transfer.is_some() || leader_state.leaving {
            return Err(ProposeError::Transferring);
        }
        let open = self.log.last_index().0 - self.commit.0;
        let crowded = open + u64::from(entries) > self.config.max_uncommitted_entries
            || leader_state.tail.bytes() + bytes > self.config.max_uncommitted_bytes;
        if open > 0 && crowded {
            return Err(ProposeError::Busy);
        }
        let range = self.log.append(self.term, entries);
        self.storage.appended(*range.start());
        leader_state.tail.push(*range.end(), bytes);
        leader_state.dirty = true;
        Ok(range)
    }

    /// Handles a message from another replica of this group. The caller must already have recorded
    /// its arrival in `liveness`, the shard's table.
    pub fn step(&mut self, from: NodeId, message: &Message, now: Time, liveness: &Liveness) {
        self.now = self.now.max(now);
        if !message.is_plausible() {
            return;
        }
        if message.term == self.term {
            // Fast path for the two most frequent messages.
            match &message.body {
                Body::Append(append) => return self.on_append(from, append),
                Body::AppendReply(reply) => return self.on_append_reply(from, reply),
                _ => {}
            }
        }
        match &message.body {
            Body::PreVote { last } => return self.on_pre_vote(from, message.term, *last, liveness),
            Body::PreVoteReply {
                asked: requested_term,
                granted,
                ..
            } => {
                return self.on_pre_vote_reply(from, message.term, *requested_term, *granted);
            }
            Body::Vote { last, transfer } => {
                return self.on_vote(from, message.term, *last, *transfer, liveness);
            }
            _ => {}
        }
        if message.term > self.term {
            self.follow(message.term, None);
        } else if message.term < self.term {
            return self.on_stale(from, &message.body);
        }
        match &message.body {
            Body::Append(append) => self.on_append(from, append),
            Body::AppendReply(reply) => self.on_append_reply(from, reply),
            Body::VoteReply { granted } => self.on_vote_reply(from, *granted),
            Body::Snapshot { last, membership } => self.on_snapshot(from, *last, membership),
            Body::SnapshotRefused { last } => self.on_snapshot_refused(from, *last),
            Body::TimeoutNow => self.on_timeout_now(),
            Body::Resign => self.on_resign(from),
            Body::Read { id } => self.on_read(from, *id),
            Body::ReadReply { id, index } => self.on_read_reply(*id, *index),
            Body::PreVote { .. } | Body::PreVoteReply { .. } | Body::Vote { .. } => {}
        }
    }

    /// Checks the replica's timers. Call it at the time in `Effects::wake`, and whenever a node
    /// falls silent or comes back.
    pub fn tick(&mut self, now: Time, liveness: &Liveness) {
        self.now = self.now.max(now);
        self.mail.expire(self.now);
        match self.role {
            Role::Leader => self.tick_leader(liveness),
            Role::Follower | Role::PreCandidate | Role::Candidate => self.tick_follower(liveness),
        }
    }

    /// Reports that the persist request `seq` and all earlier ones are durable.
    pub fn persisted(&mut self, seq: PersistSeq, now: Time) {
        self.now = self.now.max(now);
        self.storage.persisted(seq);
        if self.storage.withholds() {
            self.storage.release(&mut self.mail.open().outbox);
        }
        match self.role {
            Role::Leader => self.on_own_log_durable(),
            Role::Candidate => self.vote_for_self(),
            Role::Follower => self.settle_repair(),
            Role::PreCandidate => {}
        }
    }

    /// Reports that the state machine has applied all entries up to `upto`.
    pub fn applied(&mut self, upto: Index) {
        let before = self.applied;
        self.applied = self.applied.max(upto);
        self.settle_delayed_repair(before);
    }

    /// Adds the effects of all calls since the last drain to `effects`.
    pub fn drain(&mut self, effects: &mut Effects) {
        if let Some(leader_state) = self.leader_state.as_deref_mut() {
            if leader_state.reads.wants_round() {
                leader_state.reads.open_round();
                leader_state.dirty = true;
                self.settle_reads();
            }
            self.pump(effects);
        } else {
            self.acknowledge(effects);
        }
        self.mail.hand_out(effects);
        if self.storage.wants() {
            let hard_state = HardState {
                term: self.term,
                vote: self.vote,
            };
            let last = self.log.last_index();
            self.storage.request(hard_state, last, &mut effects.persist);
        }
        if self.commit > self.reported_commit {
            self.reported_commit = self.commit;
            effects.commit = Some(self.commit);
        }
        if self.notable {
            self.report_changes(effects);
        }
        if self.install_wanted {
            self.install_wanted = false;
            let offer = self.installing.as_deref();
            effects.install = offer.map(|&(from, last, _)| Install { from, last });
        }
        effects.wake = self.wake();
    }

    #[cold]
    fn report_changes(&mut self, effects: &mut Effects) {
        self.notable = false;
        let role = RoleChange {
            role: self.role,
            term: self.term,
            leader: self.leader,
        };
        if role != self.reported_role {
            self.reported_role = role;
            effects.role = Some(role);
        }
        let generation = self.membership().generation();
        if generation != self.reported_configuration {
            self.reported_configuration = generation;
            effects.configuration = Some(self.configurations.latest_index());
        }
    }

    /// Sends each member the entries, the commit index and the read-index round that it lacks.
    fn pump(&mut self, effects: &mut Effects) {
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return;
        };
        if !leader_state.dirty {
            return;
        }
        leader_state.dirty = false;
        let round = leader_state.reads.round();
        let (peers, tail) = (&mut leader_state.peers, &leader_state.tail);
        let view = View {
            term: self.term,
            commit: self.commit,
            round,
            log: &self.log,
            configurations: &self.configurations,
            tail,
            config: &self.config,
        };
        let before = effects.send.len();
        let me = usize::from(leader_state.me);
        let mut cut = AppendRange::default();
        for (at, progress) in peers.iter_mut().enumerate() {
            if at != me {
                progress.pump(&view, &mut cut, &mut effects.send);
            }
        }
        if !leader_state.retry_at.is_set() && effects.send.len() > before {
            leader_state.retry_at = Alarm::at(self.now.plus(self.config.election_timeout));
            leader_state.retry_fresh = true;
        }
        if leader_state.leaving && self.commit == self.log.last_index() {
            self.hand_over();
        }
    }

    /// Sends the leader an acknowledgement, if one is due and the term and vote are durable.
    fn acknowledge(&mut self, effects: &mut Effects) {
        let Some(leader) = self.leader else { return };
        let Some(matched) = self.follower_state.due(self.durable()) else {
            return;
        };
        if !self.storage.holds_hard_state() {
            return;
        }
        self.follower_state.answered(matched);
        push(&mut effects.send, || {
            let message = Message {
                term: self.term,
                body: self.append_reply(AppendOutcome::Accepted { matched }),
            };
            (leader, message)
        });
    }

    #[inline]
    pub(crate) fn append_reply(&self, outcome: AppendOutcome) -> Body {
        let is_refusal = matches!(outcome, AppendOutcome::Rejected { .. });
        Body::AppendReply(AppendReply {
            outcome,
            commit: self.commit,
            round: self.follower_state.round,
            damaged: !self.counts() || is_refusal && self.recovery.is_unmatched,
        })
    }

    /// Sends a message once the current term and vote are durable, so that a crash cannot undo the state that the
    /// message reports.
    pub(crate) fn say(&mut self, to: NodeId, body: Body) {
        let message = Message {
            term: self.term,
            body,
        };
        if self.storage.holds_hard_state() || self.is_mutant_vote_early() {
            self.mail.post(to, message);
        } else {
            self.storage.withhold(to, message);
        }
    }

    #[inline]
    fn wake(&self) -> Option<Time> {
        let alarm = match self.leader_state.as_deref() {
            Some(leader_state) => {
                let transfer = leader_state.transfer.as_deref();
                let deadline = transfer.map_or(Alarm::NEVER, |of| Alarm::at(of.deadline));
                leader_state
                    .retry_at
                    .min(leader_state.check_at)
                    .min(deadline)
            }
            None => self.alarms.next(),
        };
        alarm.min(self.mail.alarm()).time()
    }

    /// Raises the commit index to `upto`. Returns false if it was already at least that high.
    pub(crate) fn raise_commit(&mut self, upto: Index) -> bool {
        let news = upto > self.commit;
        if news {
            assert!(
                upto <= self.log.last_index(),
                "only held entries are committed"
            );
            self.commit = upto;
        }
        news
    }

    fn is_mutant_vote_early(&self) -> bool {
        #[cfg(feature = "testing")]
        return self.config.mutant == Some(crate::mutants::Mutant::VoteBeforeDurable);
        #[cfg(not(feature = "testing"))]
        false
    }
}
