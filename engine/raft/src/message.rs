//! The messages that the replicas of a group exchange.
//!
//! They describe entries by term and index only. The shard adds the payloads.
//!
//! - `Message::term` is the sender's term. In `Vote`, that is the term for which the vote is
//!   requested.
//! - A `PreVote` concerns the term after the sender's, and never raises the receiver's term.
//! - An `Append` covers the entries `prev.index + 1 ..= last`. Without entries,
//!   `last == prev.index`.

use core::ops::RangeInclusive;

use crate::membership::Membership;
use crate::rare::Rare;
use machine::ids::{EntryId, Index, NodeId, ReadId, Term};

/// The maximum number of term runs (consecutive entries of one term) in an `Append`. Further
/// entries go into the next message.
pub(crate) const RUNS_MAX: usize = 2;
/// The largest plausible term or index. No group reaches it in a thousand years, so messages with
/// larger numbers are ignored.
pub const NUMBER_MAX: u64 = (1 << 62) - 1;

/// A message of one group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The sender's term.
    pub term: Term,
    /// The type and content of the message.
    pub body: Body,
}

/// Pushes a message by constructing it directly in the vector. Building it on the stack and then
/// copying it would stall the processor.
#[inline(always)]
pub(crate) fn push(send: &mut Vec<(NodeId, Message)>, make: impl FnOnce() -> (NodeId, Message)) {
    send.extend(core::iter::once_with(make));
}

impl Message {
    #[inline(always)]
    pub(crate) fn append(term: Term, append: Append) -> Self {
        let body = Body::Append(append);
        Self { term, body }
    }

    /// Returns whether the message's terms and indexes are ones that a real group can reach.
    #[must_use]
    #[inline]
    pub(crate) fn is_plausible(&self) -> bool {
        // `NUMBER_MAX` is a bit mask, so all numbers are within it exactly if their bitwise OR is.
        const { assert!((NUMBER_MAX + 1).is_power_of_two()) };
        let entry = |id: &EntryId| id.term.0 | id.index.0;
        let numbers = match &self.body {
            Body::Append(append) => entry(&append.prev) | append.last.0,
            Body::AppendReply(reply) => match &reply.outcome {
                AppendOutcome::Accepted { matched } => matched.0,
                AppendOutcome::Rejected { prev, hint } => prev.0 | entry(hint),
            },
            Body::PreVote { last } | Body::Vote { last, .. } | Body::SnapshotRefused { last } => {
                entry(last)
            }
            Body::Snapshot { last, .. } if last.term > self.term => return false,
            Body::Snapshot { last, .. } => entry(last),
            _ => 0,
        };
        self.term.0 | numbers <= NUMBER_MAX
    }
}

/// A message's content.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// Queries whether the receiver would vote for the sender in the next term (Raft dissertation,
    /// section 9.6).
    PreVote {
        /// The last entry of the sender's log.
        last: EntryId,
    },
    /// The answer to a pre-vote.
    PreVoteReply {
        /// The term of the `PreVote` that this message answers.
        asked: Term,
        /// True if the voter would grant its vote.
        granted: bool,
        /// The leader that the voter knows, if any.
        leader: Option<NodeId>,
    },
    /// Requests the receiver's vote in the message's term (`RequestVote` in the Raft paper).
    Vote {
        /// The last entry of the sender's log.
        last: EntryId,
        /// True if the leader is transferring leadership to the sender. Voters then answer even
        /// though their leader is alive.
        transfer: bool,
    },
    /// The answer to a vote request of this term.
    VoteReply {
        /// True if the vote is granted.
        granted: bool,
    },
    /// Replicates entries, the commit index and read-index rounds (`AppendEntries` in the Raft
    /// paper).
    Append(Append),
    /// The answer to an `Append` or to a snapshot.
    AppendReply(AppendReply),
    /// Offers a snapshot to a follower that needs entries which the leader has compacted.
    Snapshot {
        /// The last entry that the snapshot covers.
        last: EntryId,
        /// The configuration as of that entry.
        membership: Box<Membership>,
    },
    /// Reports that the follower could not install the offered snapshot.
    SnapshotRefused {
        /// The last entry that the snapshot covers.
        last: EntryId,
    },
    /// Makes the receiver start an election at once, to transfer leadership to it (Raft
    /// dissertation, section 3.10).
    TimeoutNow,
    /// Announces that the sender has stepped down as the leader of this term.
    Resign,
    /// Requests a read index from the leader, so that a follower can serve a linearizable read.
    Read {
        /// The id that the follower gave the read.
        id: ReadId,
    },
    /// The answer to a follower's read.
    ReadReply {
        /// The id that the follower gave the read.
        id: ReadId,
        /// The read index, which the follower must apply before it serves the read. `None` means
        /// that the read was refused and may be retried.
        index: Option<Index>,
    },
}

/// A leader's request to append the entries `prev.index + 1 ..= last`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// The entry that precedes the new ones, which the follower's log must contain.
    pub prev: EntryId,
    /// The index of the last entry, or `prev.index` if there are no entries.
    pub last: Index,
    /// The terms of the entries.
    pub runs: Runs,
    /// The leader's commit index.
    pub commit: Index,
    /// The number of the leader's latest read-index round in this term.
    pub round: u64,
    /// True if the follower must reply even if it has nothing to make durable.
    pub reply: bool,
    /// True if the follower had lost acknowledged entries, and the leader has seen that it stores
    /// all of them again.
    pub repaired: bool,
    /// The configurations among the entries.
    pub configurations: Rare<(Index, Membership)>,
}

/// A follower's answer to an `Append` or a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AppendReply {
    /// The result of the log consistency check.
    pub outcome: AppendOutcome,
    /// The follower's commit index.
    pub commit: Index,
    /// The latest read-index round that the follower has seen in this term.
    pub round: u64,
    /// True if the follower has lost, or may have lost, durable state. The leader must not count it
    /// in quorums.
    pub damaged: bool,
}

/// The result of a follower's check that its log contains the entry `prev` of an `Append`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AppendOutcome {
    /// The follower's durable log matches the leader's up to `matched`.
    Accepted {
        /// The last index of the common, durable prefix.
        matched: Index,
    },
    /// The follower does not hold `prev`.
    Rejected {
        /// The `prev.index` of the rejected `Append`.
        prev: Index,
        /// The follower's last entry that could still match the leader's log. The leader probes
        /// there next.
        hint: EntryId,
    },
}

impl Append {
    /// Returns the index of the first entry. It is meaningful only if there are entries.
    #[must_use]
    pub fn first(&self) -> Index {
        self.prev.index.next()
    }

    /// Returns the indexes of the entries, or `None` if there are none.
    #[must_use]
    pub fn entries(&self) -> Option<RangeInclusive<Index>> {
        (self.last > self.prev.index).then(|| self.first()..=self.last)
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.last.0.saturating_sub(self.prev.index.0)
    }

    /// Returns whether a correct leader of `term` could have sent this message.
    ///
    /// The runs must describe exactly the entries, with terms that increase from `prev.term` and do
    /// not exceed `term`. The configurations must lie among the entries.
    #[must_use]
    pub(crate) fn makes_sense(&self, term: Term) -> bool {
        let runs = self.runs.as_slice();
        if self.last <= self.prev.index {
            return self.last == self.prev.index
                && runs.is_empty()
                && self.configurations.is_empty();
        }
        let first = runs.first().is_some_and(|run| {
            run.index.0 == self.prev.index.0 + 1 && run.term >= self.prev.term && run.term.0 > 0
        });
        let rises = |pair: &[EntryId]| pair[0].term < pair[1].term && pair[0].index < pair[1].index;
        first
            && runs.windows(2).all(rises)
            && runs
                .last()
                .is_some_and(|run| run.index <= self.last && run.term <= term)
            && u32::try_from(self.count()).is_ok()
            && self.configurations_make_sense()
    }

    fn configurations_make_sense(&self) -> bool {
        let mut before = self.prev.index;
        self.configurations.iter().all(|(index, _)| {
            let rises = *index > before && *index <= self.last;
            before = *index;
            rises
        })
    }
}

/// Up to `RUNS_MAX` term runs, stored inline. A run is a range of consecutive entries of one term,
/// given by that term and its first index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Runs {
    len: u8,
    runs: [EntryId; RUNS_MAX],
}

impl Runs {
    /// Returns the runs in log order.
    #[must_use]
    pub fn as_slice(&self) -> &[EntryId] {
        &self.runs[..usize::from(self.len)]
    }

    /// Returns whether the list has `RUNS_MAX` runs, so that no more can be added.
    #[must_use]
    pub(crate) fn is_full(&self) -> bool {
        usize::from(self.len) == RUNS_MAX
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Adds a run. Panics if the list is full, so check `is_full` first.
    pub fn push(&mut self, run: EntryId) {
        assert!(!self.is_full(), "callers ask is_full first");
        self.runs[usize::from(self.len)] = run;
        self.len += 1;
    }

    /// Returns the index range and the term of each run, clipped to `first..=last`.
    pub fn spans(
        &self,
        first: Index,
        last: Index,
    ) -> impl Iterator<Item = (RangeInclusive<Index>, Term)> + '_ {
        let runs = self.as_slice();
        runs.iter().enumerate().filter_map(move |(at, run)| {
            let start = run.index.max(first);
            let end = runs
                .get(at + 1)
                .map_or(last, |next| next.index.prev())
                .min(last);
            (start <= end).then_some((start..=end, run.term))
        })
    }
}
