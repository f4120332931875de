//! Keeps a core's slowest recent requests, with their stages, their callers and their causes.
//!
//! - While it is switched off, it reads no clock and holds no memory.
//! - Requests that overlap in time usually wait for the same thing, so only the slowest of them is kept.
//! - Reads and writes are ranked separately, because long searches would otherwise hide all writes.
//! - What the core did during a request (its *activities*) is looked up only at the next heartbeat.
//!   That keeps recording cheap under overload, when every request is the slowest so far.

mod cause;
mod timeline;

use machine::ids::{Index, Time};
use net::request::RequestHead;
use net::transport::ConnectionId;
use net::waits::Waits;

pub use self::cause::Cause;
use self::timeline::Timeline;
use crate::clock::Clock;
use crate::group::replica::Stamps;
use crate::metrics::acknowledgements::Acknowledgement;
use crate::metrics::stopwatch::{Stage, Stopwatch};

/// The time for which a slow request is kept, in nanoseconds.
pub const KEPT_NS: u64 = 600_000_000_000;
/// A read's time slice is recorded only if it lasts at least this many nanoseconds. A long read uses its slices in
/// full, so it is always recorded.
const SLICE_NS_MIN: u64 = crate::limits::READ_SLICE_NS / 2;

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

/// A time slice in which a read has run without interruption.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slice {
    pub(crate) connection: ConnectionId,
    pub(crate) id: u64,
    pub(crate) client: u128,
    pub(crate) operation: u8,
    began: Time,
    ended: Time,
}

impl Slice {
    /// Returns the slice of the read with this head, unless it is too short to delay anything.
    pub(crate) fn if_long(
        connection: ConnectionId,
        head: &RequestHead,
        began: Time,
        ended: Time,
    ) -> Option<Self> {
        (ended.since(began) >= SLICE_NS_MIN).then_some(Self {
            connection,
            id: head.id,
            client: head.client,
            operation: head.operation,
            began,
            ended,
        })
    }
}

/// A request that has been answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answered {
    pub(crate) id: u64,
    pub(crate) client: u128,
    pub(crate) group: u64,
    pub(crate) operation: u8,
    /// The index of a write's entry.
    pub(crate) index: Index,
    pub(crate) stamps: Stamps,
}

impl Answered {
    pub(crate) const fn new(head: &RequestHead, index: Index, stamps: Stamps) -> Self {
        Self {
            id: head.id,
            client: head.client,
            group: head.group,
            operation: head.operation,
            index,
            stamps,
        }
    }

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

    /// Records the stage durations once for each call that was batched into the request. The time that a call waited
    /// before the request was sent counts toward its first stage.
    pub(crate) fn record(&self, waits: &Waits, left: Time, watch: &mut Stopwatch) {
        let Some(row) = watch.row(self.is_read(), self.operation, self.group) else {
            return;
        };
        let mut record = |(stage, from, to): Span<Stage>| match stage {
            Stage::Arrive | Stage::Server | Stage::Read => {
                for run in waits.runs() {
                    watch.record_in(row, stage, run.waited_ns + to.since(from), run.calls.into());
                }
            }
            _ => watch.record_in(row, stage, to.since(from), waits.calls()),
        };
        self.each_stage(left, &mut record);
        if !self.is_read() {
            record((Stage::Server, self.stamps.began, left));
        }
    }
}

/// One of a core's slowest requests. It holds no account and no amount.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SlowRequest {
    /// The group that answered.
    pub group: u64,
    /// The number of the operation.
    pub operation: u8,
    /// True if the request needed no log entry.
    pub is_read: bool,
    /// The name of the caller. A caller without a name is shown by its address and the first digits of its client id.
    pub caller: String,
    /// The reason why the request took as long as it did.
    pub cause: Cause,
    /// The time at which the request's first byte arrived in the core's socket or queue.
    pub began: Time,
    /// The time at which the reply's last byte left.
    pub ended: Time,
    /// The consecutive stages.
    pub stages: Vec<Span<Stage>>,
    /// The processor time of the core's thread during this request, in nanoseconds, if the operating system reports it.
    pub thread_ns: Option<u64>,
    /// The periods in which the core had work but did not run, in order of time.
    pub absences: Vec<(Time, Time)>,
    /// The nanoseconds that the core spent on each of [`ACTIVITIES`] during this request, including work for other
    /// requests, but excluding `absences`.
    pub activity_ns: [u64; ACTIVITIES.len()],
    /// The longest of these activities, in order of time.
    pub activities: Vec<Span<Activity>>,
    /// The nanoseconds at the start of the request for which the core's activities are unknown, because
    /// they precede the oldest recorded turn of the event loop.
    pub unrecorded_ns: u64,
}

impl SlowRequest {
    /// Returns the nanoseconds of the request in which the core had work but did not run.
    #[must_use]
    pub fn absent_ns(&self) -> u64 {
        self.absent_between(self.began, self.ended)
    }

    fn absent_between(&self, from: Time, to: Time) -> u64 {
        let overlap = |absence: &(Time, Time)| absence.1.min(to).since(absence.0.max(from));
        self.absences.iter().map(overlap).sum()
    }
}

struct Kept {
    connection: ConnectionId,
    answered: Answered,
    caller: String,
    ended: Time,
    explained: Option<SlowRequest>,
}

impl Kept {
    fn took(&self) -> u64 {
        self.ended.since(self.answered.stamps.began)
    }

    fn explain(&self, timeline: &Timeline) -> SlowRequest {
        let (answered, ended) = (&self.answered, self.ended);
        let mut request = SlowRequest {
            group: answered.group,
            operation: answered.operation,
            is_read: answered.is_read(),
            caller: self.caller.clone(),
            cause: Cause::Waiting,
            began: answered.stamps.began,
            ended,
            stages: Vec::new(),
            thread_ns: None,
            absences: Vec::new(),
            activity_ns: [0; ACTIVITIES.len()],
            activities: Vec::new(),
            unrecorded_ns: 0,
        };
        answered.each_stage(ended, |stage| request.stages.push(stage));
        timeline.describe(&mut request);
        request.cause = cause::find(&request, self.connection, answered, timeline);
        request
    }
}

/// The recorder of one core's slowest requests. By default it is switched off.
#[derive(Default)]
pub(crate) struct SlowRequests {
    /// The maximum number of slow writes to keep. The same number of reads is kept.
    most: usize,
    /// The writes and the reads, each in the order in which they ended.
    kept: [Vec<Kept>; 2],
    timeline: Timeline,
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

    /// Notes the start of any turn, and the earliest arrival of a frame that it has received.
    #[inline]
    pub(crate) fn has_polled(&mut self, began: Time, earliest: Time) {
        self.timeline.has_polled(began, earliest);
    }

    /// Records that a turn with work has finished its first activity, which is receiving.
    #[inline]
    pub(crate) fn has_received(&mut self, clock: &impl Clock) {
        self.has_done(Activity::Receive, clock);
    }

    /// Notes the end of an activity. The last one ends the turn.
    #[inline]
    pub(crate) fn has_done(&mut self, activity: Activity, clock: &impl Clock) {
        if self.most > 0 {
            self.timeline.has_done(activity, clock.now(), clock);
        }
    }

    /// Notes the time at which the next turn is due, and returns the time at which it should begin.
    #[inline]
    pub(crate) fn wake_at(&mut self, due: Time, is_writing: bool) -> Time {
        self.timeline.wake_at(due, is_writing && self.most > 0)
    }

    /// Records a time slice in which a read has run. `describe` returns the read's operation and
    /// caller.
    pub(crate) fn has_read(&mut self, slice: &Slice, describe: impl FnOnce() -> (u8, String)) {
        if self.most > 0 {
            self.timeline.has_read(slice, describe);
        }
    }

    /// Notes an acknowledgement that the core has handled at the time `now`.
    pub(crate) fn acknowledged(&mut self, group: u64, new: Acknowledgement<'_>, now: Time) {
        if self.most > 0 {
            self.timeline.acknowledged(group, new, now);
        }
    }

    /// Keeps a request whose reply has left, if it is among the slowest.
    pub(crate) fn offer(
        &mut self,
        connection: ConnectionId,
        answered: Answered,
        ended: Time,
        caller: impl FnOnce() -> String,
    ) {
        if self.most == 0 {
            return;
        }
        let (kept, began) = (
            &mut self.kept[usize::from(answered.is_read())],
            answered.stamps.began,
        );
        let apart = kept.partition_point(|old| old.ended <= began);
        let rivals = match apart < kept.len() || kept.len() < self.most {
            true => apart..kept.len(),
            false => {
                let fastest = (0..kept.len())
                    .min_by_key(|at| kept[*at].took())
                    .unwrap_or(0);
                fastest..fastest + 1
            }
        };
        if (kept[rivals.clone()].iter()).all(|old| old.took() < ended.since(began)) {
            kept.drain(rivals);
            kept.push(Kept {
                connection,
                answered,
                caller: caller(),
                ended,
                explained: None,
            });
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
        for kept in self.kept.iter_mut().flatten() {
            let explained = (kept.explained.take()).unwrap_or_else(|| kept.explain(&self.timeline));
            copy.push(kept.explained.insert(explained).clone());
        }
    }
}

#[cfg(test)]
mod tests;
