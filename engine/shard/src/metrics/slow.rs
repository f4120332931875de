//! Keeps a core's slowest recent requests, with their stages and with what the core did meanwhile.
//!
//! - While it is switched off, it reads no clock and holds no memory.
//! - Requests that overlap in time usually wait for the same thing, so only the slowest of them is kept.
//! - Reads and writes are ranked separately, because long searches would otherwise hide all writes.
//! - What the core did during a request (its *activities*) is looked up only at the next heartbeat.
//!   That keeps recording cheap under overload, when every request is the slowest so far.

use std::collections::VecDeque;

use raft::ids::Time;

use crate::clock::Clock;
use crate::group::replica::Stamps;
use crate::metrics::stopwatch::Stage;

/// The time for which a slow request is kept, in nanoseconds.
pub const KEPT_NS: u64 = 600_000_000_000;
/// The number of the latest event-loop turns whose activities are remembered.
const TURNS_MAX: usize = 16_384;
/// The maximum number of activities that are listed for one slow request. The longest are kept.
const SPANS_MAX: usize = 64;

/// A phase of one turn of the event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Activity {
    /// Reading requests, messages of peers, and completed writes.
    Receive,
    /// Packing requests and proposing them.
    Decide,
    /// Submitting log writes, and sending entries to peers.
    Persist,
    /// Applying committed entries.
    Apply,
    /// Sending replies, and answering reads.
    Reply,
    /// Working on chapters, snapshots, sealed segments and repairs.
    Maintain,
}

/// All activities, in the order of a turn.
pub const ACTIVITIES: [Activity; 6] = [
    Activity::Receive,
    Activity::Decide,
    Activity::Persist,
    Activity::Apply,
    Activity::Reply,
    Activity::Maintain,
];

impl Activity {
    /// Returns the words with which the console and traces name the activity.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Receive => "receiving",
            Self::Decide => "proposing",
            Self::Persist => "writing and replicating",
            Self::Apply => "applying",
            Self::Reply => "answering and reading",
            Self::Maintain => "background work",
        }
    }
}

/// A stage or an activity, with its start and end times on the core's monotonic clock.
pub type Span<T> = (T, Time, Time);

/// A request that has been answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answered {
    pub(crate) group: u64,
    pub(crate) operation: u8,
    pub(crate) stamps: Stamps,
}

impl Answered {
    pub(crate) fn is_read(&self) -> bool {
        self.stamps.committed == Time(0)
    }

    /// Passes the consecutive stages of the request to `take`. Its reply left at the time `left`.
    pub(crate) fn each_stage(&self, left: Time, take: impl FnMut(Span<Stage>)) {
        let stamps = &self.stamps;
        if self.is_read() {
            return [(Stage::Read, stamps.began, left)]
                .into_iter()
                .for_each(take);
        }
        let way = [
            (Stage::Arrive, stamps.began, stamps.arrived),
            (Stage::Receive, stamps.arrived, stamps.received),
            (Stage::Decide, stamps.received, stamps.decided),
            (Stage::Persist, stamps.decided, stamps.durable),
            (Stage::Replicate, stamps.durable, stamps.committed),
            (Stage::Apply, stamps.committed, stamps.applied),
            (Stage::Reply, stamps.applied, left),
        ];
        way.into_iter().for_each(take);
    }
}

/// One of a core's slowest requests. It holds no account, amount or name of a client.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SlowRequest {
    /// The group that answered.
    pub group: u64,
    /// The number of the operation.
    pub operation: u8,
    /// True if the request needed no log entry.
    pub is_read: bool,
    /// The time at which the request's first byte arrived.
    pub began: Time,
    /// The time at which the reply's last byte left.
    pub ended: Time,
    /// The consecutive stages.
    pub stages: Vec<Span<Stage>>,
    /// The nanoseconds that the core spent on each of [`ACTIVITIES`] during this request, including
    /// work for other requests and the time for which the thread was preempted.
    pub activity_ns: [u64; ACTIVITIES.len()],
    /// The longest of these activities, in order of time.
    pub activities: Vec<Span<Activity>>,
    /// The nanoseconds at the start of the request for which the core's activities are unknown, because
    /// they precede the oldest recorded turn of the event loop.
    pub unrecorded_ns: u64,
}

/// The start of a turn, and the end of each of its activities.
type TurnTimes = [Time; ACTIVITIES.len() + 1];

struct Kept {
    answered: Answered,
    ended: Time,
    explained: Option<SlowRequest>,
}

impl Kept {
    fn took(&self) -> u64 {
        self.ended.since(self.answered.stamps.began)
    }
}

/// The recorder of one core's slowest requests. By default it is switched off.
#[derive(Default)]
pub(crate) struct SlowRequests {
    /// The maximum number of slow writes to keep. The same number of reads is kept.
    most: usize,
    /// The writes and the reads, each in the order in which they ended.
    kept: [Vec<Kept>; 2],
    turns: VecDeque<TurnTimes>,
    times: TurnTimes,
    has_changed: bool,
}

impl SlowRequests {
    /// Sets how many writes and how many reads to keep. A change discards those kept so far.
    pub(crate) fn keep(&mut self, most: usize) {
        if most != self.most {
            *self = Self {
                most,
                has_changed: true,
                ..Self::default()
            };
        }
    }

    /// Notes the start of a turn that has work, and the end of its first activity.
    #[inline]
    pub(crate) fn has_received(&mut self, began: Time, clock: &impl Clock) {
        self.times[0] = began;
        self.has_done(Activity::Receive, clock);
    }

    /// Notes the end of an activity. The last one ends the turn.
    #[inline]
    pub(crate) fn has_done(&mut self, activity: Activity, clock: &impl Clock) {
        if self.most == 0 {
            return;
        }
        self.times[activity as usize + 1] = clock.now();
        if activity == Activity::Maintain {
            if self.turns.len() == TURNS_MAX {
                self.turns.pop_front();
            }
            self.turns.push_back(self.times);
        }
    }

    /// Keeps a request whose reply has left, if it is among the slowest.
    pub(crate) fn offer(&mut self, answered: Answered, ended: Time) {
        if self.most == 0 {
            return;
        }
        let new = Kept {
            answered,
            ended,
            explained: None,
        };
        let kept = &mut self.kept[usize::from(answered.is_read())];
        let apart = kept.partition_point(|old| old.ended <= answered.stamps.began);
        let rivals = match apart < kept.len() || kept.len() < self.most {
            true => apart..kept.len(),
            false => {
                let fastest = (0..kept.len())
                    .min_by_key(|at| kept[*at].took())
                    .unwrap_or(0);
                fastest..fastest + 1
            }
        };
        if kept[rivals.clone()]
            .iter()
            .all(|old| old.took() < new.took())
        {
            kept.drain(rivals);
            kept.push(new);
            self.has_changed = true;
        }
    }

    /// Forgets old requests, and replaces `copy` with the kept ones if they have changed.
    pub(crate) fn refresh(&mut self, copy: &mut Vec<SlowRequest>, now: Time) {
        for kept in &mut self.kept {
            let old = kept.partition_point(|one| now.since(one.ended) > KEPT_NS);
            self.has_changed |= kept.drain(..old).count() > 0;
        }
        if !std::mem::take(&mut self.has_changed) {
            return;
        }
        copy.clear();
        for Kept {
            answered,
            ended,
            explained,
        } in self.kept.iter_mut().flatten()
        {
            copy.push(
                explained
                    .get_or_insert_with(|| explain(answered, *ended, &self.turns))
                    .clone(),
            );
        }
    }
}

/// Describes a request, with the parts of `turns` that fall into its time.
fn explain(answered: &Answered, ended: Time, turns: &VecDeque<TurnTimes>) -> SlowRequest {
    let began = answered.stamps.began;
    let forgotten_until = turns.front().filter(|_| turns.len() == TURNS_MAX);
    let mut request = SlowRequest {
        group: answered.group,
        operation: answered.operation,
        is_read: answered.is_read(),
        began,
        ended,
        stages: Vec::new(),
        activity_ns: [0; ACTIVITIES.len()],
        activities: Vec::new(),
        unrecorded_ns: forgotten_until.map_or(0, |first| first[0].min(ended).since(began)),
    };
    answered.each_stage(ended, |stage| request.stages.push(stage));
    let first = turns.partition_point(|times| times[ACTIVITIES.len()] <= began);
    let keep_longest = |spans: &mut Vec<Span<Activity>>| {
        spans.sort_unstable_by_key(|(_, from, to)| std::cmp::Reverse(to.since(*from)));
        spans.truncate(SPANS_MAX);
        spans
            .get(SPANS_MAX - 1)
            .map_or(0, |(_, from, to)| to.since(*from))
    };
    let mut shortest = 0;
    for times in turns.range(first..).take_while(|times| times[0] < ended) {
        for (at, activity) in ACTIVITIES.into_iter().enumerate() {
            let (from, to) = (times[at].max(began), times[at + 1].min(ended));
            request.activity_ns[at] += to.since(from);
            if to.since(from) > shortest {
                request.activities.push((activity, from, to));
            }
        }
        if request.activities.len() >= 2 * SPANS_MAX {
            shortest = keep_longest(&mut request.activities);
        }
    }
    keep_longest(&mut request.activities);
    request
        .activities
        .sort_unstable_by_key(|(_, from, _)| *from);
    request
}

#[cfg(test)]
mod tests;
