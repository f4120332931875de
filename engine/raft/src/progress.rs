//! A leader's record of one member's log, and the flow control for replication to that member.
//!
//! Replication is in one of three modes. In probe mode, the leader sends one `Append` at a time
//! until it finds where the logs match. In replicate mode, it pipelines appends up to the limits on
//! messages, entries and bytes in flight. In snapshot mode, it sends no entries until the member
//! has installed a snapshot.
//!
//! - `matched < next` always holds.
//! - `matched` never decreases within a term, unless the member reports data loss or rejects a
//!   probe at `matched`.
//! - The leader sends nothing to a silent member, and probes the member when it returns.

use crate::config::Config;
use crate::cut::{AppendRange, View};
use crate::membership::Member;
use crate::message::{Append, AppendOutcome, Body, Message, Runs, push};
use crate::rare::Rare;
use crate::ring::Ring;
use machine::ids::{EntryId, Index, NodeId};

/// The mode in which a leader replicates to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flow {
    /// The leader sends one `Append` at a time, because it does not know yet where the logs match.
    Probe,
    /// The leader pipelines appends without waiting for each acknowledgement.
    Replicate,
    /// The leader waits for the member to install a snapshot that ends at this index.
    Snapshot(Index),
}

/// A leader's view of one member, for status pages and schedulers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The member's node id.
    pub node: NodeId,
    /// The mode of replication to the member.
    pub flow: Flow,
    /// The match index: the member durably stores the leader's log up to here.
    pub matched: Index,
    /// The index of the next entry to send.
    pub next: Index,
    /// The commit index that the member reported last.
    pub commit: Index,
    /// The number of unacknowledged `Append` messages.
    pub inflight: usize,
    /// The size of the unacknowledged entries in bytes.
    pub inflight_bytes: u64,
    /// True if the member was heard from within the election timeout.
    pub live: bool,
    /// True if the member has lost durable state and counts in no quorum.
    pub damaged: bool,
}

/// The mode of replication, like `Flow` but without the snapshot's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Probe,
    Replicate,
    Snapshot,
}

/// A leader's replication state for one member. The most frequently used fields come first, so that
/// handling an entry touches only two cache lines.
#[derive(Clone, Debug)]
#[repr(C, align(64))]
pub(crate) struct Progress {
    pub(crate) node: NodeId,
    mode: Mode,
    /// True if the member votes in the incoming half of the configuration.
    pub(crate) incoming: bool,
    /// True if the member votes in the outgoing half of a joint configuration.
    pub(crate) outgoing: bool,
    /// True if the member was heard from within the election timeout.
    pub(crate) live: bool,
    /// True if the member has lost durable state and counts in no quorum.
    pub(crate) damaged: bool,
    /// True if the member was removed but has not learned of that yet.
    pub(crate) departing: bool,
    /// True if the member has answered since the retry timer last expired.
    pub(crate) active: bool,
    /// True if probing is paused, usually because a probe is still unanswered.
    paused: bool,
    /// True if the leader must send an `Append` that demands a reply, even without entries.
    urge: bool,
    /// True if a damaged member again stores every entry that it may have acknowledged before its
    /// loss.
    repaired: bool,
    /// True once an `Append` has informed the damaged member that its log is repaired.
    is_repair_announced: bool,
    pub(crate) matched: Index,
    pub(crate) next: Index,
    pub(crate) round_acknowledged: u64,
    round_sent: u64,
    commit_sent: Index,
    pub(crate) commit_acknowledged: Index,
    inflight_bytes: u64,
    inflight: Ring<(Index, u64), 2>,
    /// The index that a damaged member must reach to be repaired: the end of the leader's log when
    /// the loss was reported.
    repair: Index,
    /// The last index of the snapshot that was offered, in snapshot mode.
    offered: Index,
}

impl Progress {
    /// Creates the record for a member whose log is unknown. Probing begins at `last`, the end of
    /// the leader's log.
    pub(crate) fn new(member: &Member, last: Index) -> Self {
        Self {
            node: member.node,
            mode: Mode::Probe,
            incoming: member.votes_incoming(),
            outgoing: member.outgoing.is_some(),
            live: true,
            damaged: false,
            departing: false,
            active: false,
            paused: false,
            urge: false,
            repaired: false,
            is_repair_announced: false,
            matched: Index(0),
            next: last.next(),
            round_acknowledged: 0,
            round_sent: 0,
            commit_sent: Index(0),
            commit_acknowledged: Index(0),
            repair: Index(0),
            inflight_bytes: 0,
            inflight: Ring::default(),
            offered: Index(0),
        }
    }

    pub(crate) fn flow(&self) -> Flow {
        match self.mode {
            Mode::Probe => Flow::Probe,
            Mode::Replicate => Flow::Replicate,
            Mode::Snapshot => Flow::Snapshot(self.offered),
        }
    }

    /// Returns whether the leader waits for this member to install a snapshot.
    pub(crate) fn installs(&self) -> bool {
        self.mode == Mode::Snapshot
    }

    /// Returns the match index that counts towards a commit, which is 0 for a damaged member.
    pub(crate) fn held(&self) -> Index {
        if self.damaged { Index(0) } else { self.matched }
    }

    /// Returns the match index of a member that is undamaged or whose log is repaired, and otherwise 0.
    pub(crate) fn stored(&self) -> Index {
        if self.damaged && !self.repaired {
            Index(0)
        } else {
            self.matched
        }
    }

    /// Returns the latest read-index round that this member has confirmed, or 0 for a damaged
    /// member.
    pub(crate) fn confirmed(&self) -> u64 {
        if self.damaged {
            0
        } else {
            self.round_acknowledged
        }
    }

    /// Returns the index from which the leader would send entries after a call of `probe`.
    pub(crate) fn next_after_probe(&self) -> Index {
        match self.mode {
            Mode::Probe | Mode::Snapshot => self.next,
            Mode::Replicate => self.matched.next(),
        }
    }

    /// Returns whether the member has yet to answer an `Append`, a probe or a read-index round.
    pub(crate) fn awaits(&self) -> bool {
        self.inflight.len() > 0 || self.paused || self.round_acknowledged < self.round_sent
    }

    /// Returns whether this reply answers neither the appends in flight nor the running probe.
    ///
    /// An example is a reply to a read-index round or to a new commit index. Such a reply must not keep the leader from
    /// resending lost messages.
    pub(crate) fn is_stalled_at(&self, outcome: AppendOutcome) -> bool {
        match outcome {
            AppendOutcome::Accepted { matched } => {
                self.inflight.len() > 0 && matched == self.matched
            }
            AppendOutcome::Rejected { prev, .. } => {
                self.mode == Mode::Probe && !self.is_probe_at(prev)
            }
        }
    }

    /// Returns whether the unanswered probe is an `Append` whose previous entry has the index
    /// `prev`.
    fn is_probe_at(&self, prev: Index) -> bool {
        self.mode == Mode::Probe && prev.next() == self.next
    }

    pub(crate) fn status(&self) -> PeerStatus {
        PeerStatus {
            node: self.node,
            flow: self.flow(),
            matched: self.matched,
            next: self.next,
            commit: self.commit_acknowledged,
            inflight: self.inflight.len(),
            inflight_bytes: self.inflight_bytes,
            live: self.live,
            damaged: self.damaged,
        }
    }

    /// Treats all messages in flight as lost, and probes at once for the point where the logs
    /// match. A running probe is repeated at the same index, which is the end of the log if the
    /// member has never answered.
    pub(crate) fn probe(&mut self) {
        if self.mode == Mode::Replicate {
            self.mode = Mode::Probe;
            self.next = self.matched.next();
        }
        self.paused = false;
        self.urge = true;
        self.inflight.clear();
        self.inflight_bytes = 0;
    }

    /// Makes the next call of `Raft::drain` send an `Append` that demands a reply. The entries of an
    /// unanswered probe are not sent again.
    pub(crate) fn urge(&mut self) {
        self.urge = true;
    }

    /// Resumes replication after `not_sent` has paused it.
    pub(crate) fn resume(&mut self) {
        self.urge = true;
        self.paused = false;
    }

    /// Records that the member durably stores the log up to `matched`. Returns true if the match
    /// index has advanced.
    pub(crate) fn accepted(&mut self, matched: Index, first_index: Index) -> bool {
        let news = matched > self.matched;
        if news {
            self.matched = matched;
            while let Some((_, bytes)) = self
                .inflight
                .front()
                .copied()
                .filter(|(last, _)| *last <= matched)
            {
                self.inflight.pop();
                self.inflight_bytes -= bytes;
            }
        }
        match self.mode {
            Mode::Replicate => {}
            Mode::Probe if self.matched.next() >= self.next => self.stream(),
            Mode::Snapshot if self.matched.next() >= first_index => self.stream(),
            Mode::Probe | Mode::Snapshot => {}
        }
        self.next = self.next.max(self.matched.next());
        if self.damaged && self.matched >= self.repair && !self.repaired {
            self.repaired = true;
            self.urge = true;
        }
        // Send a repaired member another `Append` at its new match index. A learner needs that message to conclude that
        // its forgotten votes no longer matter.
        self.urge |= self.damaged && self.repaired && news;
        news
    }

    /// Returns whether a damaged voter has the complete log and was informed of that. To vote
    /// again, it still needs a later entry to be committed.
    pub(crate) fn waits_for_proof(&self, last: Index) -> bool {
        self.damaged && self.is_repair_announced && self.matched == last
    }

    /// Returns whether a damaged learner has the complete log, and no later entry has been
    /// proposed. The learner is declared repaired only once such an entry is committed.
    pub(crate) fn learner_waits_for_proof(&self, last: Index) -> bool {
        self.damaged && self.repaired && !self.departing && self.repair == last
    }

    fn stream(&mut self) {
        self.mode = Mode::Replicate;
        self.next = self.matched.next();
        self.paused = false;
    }

    /// Handles the rejection of an `Append` at `prev` by probing further back; the logs may match
    /// up to `common`. Returns false if the rejection is outdated.
    pub(crate) fn rejected(&mut self, prev: Index, common: Index) -> bool {
        let stale = match self.mode {
            Mode::Replicate => prev <= self.matched,
            Mode::Probe => !self.is_probe_at(prev),
            Mode::Snapshot => true,
        };
        if stale {
            return false;
        }
        self.mode = Mode::Probe;
        self.next = prev.min(common.next()).max(self.matched.next());
        self.paused = false;
        self.inflight.clear();
        self.inflight_bytes = 0;
        true
    }

    /// Resets the match index if the member rejects a probe at exactly that index. The
    /// acknowledgement must then have come from another process with the same node id. Without the
    /// reset, the leader would repeat the same probe for as long as it leads.
    pub(crate) fn retract(&mut self, refused: Index) {
        if refused == self.matched && self.is_probe_at(refused) {
            self.matched = Index(0);
        }
    }

    /// Records whether the member reports lost durable state. `last` is the end of the leader's
    /// log, and bounds the entries that the member may have acknowledged.
    pub(crate) fn reported(&mut self, damaged: bool, last: Index) {
        if damaged && !self.damaged {
            self.damaged = true;
            self.repaired = false;
            self.is_repair_announced = false;
            self.repair = last;
            self.matched = Index(0);
            self.mode = Mode::Probe;
            self.paused = false;
            self.inflight.clear();
            self.inflight_bytes = 0;
        } else if !damaged {
            self.damaged = false;
        }
    }

    /// Pauses replication, because a snapshot was not installed or entries could not be sent. When
    /// it resumes, the leader probes at the entry before `next`.
    pub(crate) fn not_sent(&mut self, next: Index) {
        self.mode = Mode::Probe;
        self.next = next.max(self.matched.next());
        self.paused = true;
        self.inflight.clear();
        self.inflight_bytes = 0;
    }

    /// Makes the next call of `Raft::drain` offer the snapshot again, in case the offer was lost.
    pub(crate) fn offer_again(&mut self) {
        self.mode = Mode::Probe;
        self.next = self.matched.next();
        self.paused = false;
    }

    /// Sends the entries or the snapshot that the member lacks, as far as flow control allows.
    #[inline]
    pub(crate) fn pump(
        &mut self,
        view: &View<'_>,
        cut: &mut AppendRange,
        send: &mut Vec<(NodeId, Message)>,
    ) {
        if !self.live {
            return;
        }
        let last = view.log.last_index();
        let mut sent = false;
        match self.mode {
            Mode::Replicate => {
                while self.next <= last && !self.is_full(view.config) {
                    if self.next < view.log.first_index() {
                        self.send_snapshot(view, send);
                        return;
                    }
                    let upto = self.send_entries(view, cut, send);
                    self.next = upto.next();
                    sent = true;
                }
            }
            Mode::Probe if !self.paused => {
                if self.next < view.log.first_index() {
                    self.send_snapshot(view, send);
                    return;
                }
                if self.next <= last {
                    self.send_entries(view, cut, send);
                    sent = true;
                } else {
                    self.urge = true;
                }
                self.paused = true;
            }
            Mode::Probe | Mode::Snapshot => {}
        }
        let due = self.urge || self.round_sent < view.round || self.commit_sent < view.commit;
        if !sent && due {
            self.send_nothing(view, send);
        }
    }

    fn is_full(&self, config: &Config) -> bool {
        let entries = self.next.0 - self.matched.0 - 1;
        self.inflight.len() >= config.max_inflight_messages
            || entries >= u64::from(config.max_inflight_entries)
            || self.inflight_bytes >= config.max_inflight_bytes
    }

    fn send_entries(
        &mut self,
        view: &View<'_>,
        cut: &mut AppendRange,
        send: &mut Vec<(NodeId, Message)>,
    ) -> Index {
        let first = self.next;
        if cut.first != first {
            cut.fill(view, first);
        }
        let (last, bytes) = (cut.last, cut.bytes);
        if self.mode == Mode::Replicate {
            self.inflight.push((last, bytes));
            self.inflight_bytes += bytes;
        }
        let configurations = view.configurations.within(first, last);
        let (reply, repaired) = self.stamp(view);
        push(send, || {
            let append = Append {
                prev: EntryId {
                    term: cut.prev_term,
                    index: first.prev(),
                },
                last,
                runs: cut.runs,
                commit: view.commit,
                round: view.round,
                reply,
                repaired,
                configurations,
            };
            (self.node, Message::append(view.term, append))
        });
        last
    }

    /// Sends an `Append` without entries. Its `prev` is the match index, or the probed index in
    /// probe mode.
    fn send_nothing(&mut self, view: &View<'_>, send: &mut Vec<(NodeId, Message)>) {
        let at = match self.mode {
            Mode::Probe => self.next.prev(),
            Mode::Replicate | Mode::Snapshot => self.matched,
        };
        let (at, term) = match view.log.term_at(at) {
            Some(term) => (at, term),
            None => {
                let snapshot = view.log.snapshot();
                (snapshot.index, snapshot.term)
            }
        };
        let (reply, repaired) = self.stamp(view);
        push(send, || {
            let append = Append {
                prev: EntryId { term, index: at },
                last: at,
                runs: Runs::default(),
                commit: view.commit,
                round: view.round,
                reply,
                repaired,
                configurations: Rare::new(),
            };
            (self.node, Message::append(view.term, append))
        });
    }

    /// Records that an `Append` is being sent, and returns the values of its `reply` and `repaired`
    /// flags.
    #[inline]
    fn stamp(&mut self, view: &View<'_>) -> (bool, bool) {
        let reply = self.urge || self.round_sent < view.round;
        self.urge = false;
        self.round_sent = view.round;
        self.commit_sent = view.commit;
        let repaired = self.damaged && self.is_repaired(view);
        self.is_repair_announced |= repaired;
        (reply, repaired)
    }

    /// Returns whether the leader may declare the member's log repaired.
    ///
    /// A voter only needs to store again every entry that it may have lost. For a non-voter, the
    /// declaration also means that its forgotten votes no longer matter. That requires two commits:
    /// an entry proposed after the loss was reported, and the configuration in which the member has
    /// no vote.
    #[cold]
    fn is_repaired(&self, view: &View<'_>) -> bool {
        let newest = view.configurations;
        let votes = newest.latest().is_voter(self.node);
        self.repaired
            && (votes || view.commit > self.repair && newest.latest_index() <= view.commit)
    }

    #[cold]
    fn send_snapshot(&mut self, view: &View<'_>, send: &mut Vec<(NodeId, Message)>) {
        let last = view.log.snapshot();
        let membership = Box::new(view.configurations.at(last.index).clone());
        self.mode = Mode::Snapshot;
        self.offered = last.index;
        self.urge = false;
        self.inflight.clear();
        self.inflight_bytes = 0;
        send.push((
            self.node,
            Message {
                term: view.term,
                body: Body::Snapshot { last, membership },
            },
        ));
    }
}
