//! Remembers what a core has recently done and waited for, so that a slow request can be explained afterwards.
//!
//! An *absence* is a period in which the core had work but did not run. It is the elapsed time minus the thread's own
//! processor time, within a turn or since a turn was due. A turn is due when a frame has arrived, at the deadline that
//! the previous turn set, or at once if the previous turn left work undone.
//!
//! - Reading the thread's processor time costs a system call, so it is read at most once per millisecond.
//! - Every list is a ring buffer.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use machine::ids::{Index, NodeId, Time};
use net::transport::ConnectionId;

use super::{ACTIVITIES, Activity, Answered, Slice, SlowRequest, Span};
use crate::clock::Clock;
use crate::metrics::acknowledgements::Acknowledgement;

/// The capacity of two ring buffers: the activities of the latest event-loop turns, and the readings of the thread's
/// processor time.
pub(super) const TURNS_MAX: usize = 16_384;
/// The capacity of the ring buffers for absences, for pieces of queries, and for acknowledgements.
const EVENTS_MAX: usize = 4_096;
/// The maximum number of activities that are listed for one slow request. The longest are kept.
pub(super) const SPANS_MAX: usize = 64;
/// The minimum interval between two readings of the thread's processor time, in nanoseconds.
const READING_NS: u64 = 1_000_000;
/// The shortest absence that is recorded, in nanoseconds. It exceeds the normal lateness of a timer with millisecond
/// resolution.
const ABSENCE_NS_MIN: u64 = 2_000_000;
/// The longest time for which the core sleeps while a disk write is in flight, in nanoseconds.
///
/// A write's completion has no timestamp, so only a missed deadline distinguishes a paused core from a slow disk.
const WRITING_SLEEP_NS: u64 = 10_000_000;
/// The time slices of one read within this many nanoseconds are merged into one piece. `OPEN_PIECES` is the number of
/// recent pieces that are searched for a piece of the same read.
const PIECE_NS: u64 = 10_000_000;
const OPEN_PIECES: usize = 32;
/// A follower's acknowledgement is recorded only if it took at least this many nanoseconds.
const ACKNOWLEDGEMENT_NS_MIN: u64 = 500_000;

/// The start of a turn, and the end of each of its activities.
type TurnTimes = [Time; ACTIVITIES.len() + 1];

/// The slices of one read within a short period.
pub(super) struct Piece {
    /// The read's connection and request id.
    pub(super) read: (ConnectionId, u64),
    pub(super) operation: u8,
    pub(super) caller: String,
    began: Time,
    ended: Time,
    spent_ns: u64,
}

struct Acknowledged {
    group: u64,
    node: NodeId,
    entries: RangeInclusive<Index>,
    at: Time,
}

#[derive(Default)]
pub(super) struct Timeline {
    turns: VecDeque<TurnTimes>,
    times: TurnTimes,
    /// The time at which the present turn was due, and the deadline for the next one.
    due: Time,
    deadline: Time,
    /// The time at which the thread's processor time was last read. `readings` holds all readings with their times.
    read_at: Time,
    readings: VecDeque<(Time, u64)>,
    absences: VecDeque<(Time, Time)>,
    pieces: VecDeque<Piece>,
    acknowledged: VecDeque<Acknowledged>,
}

fn remember<T>(ring: &mut VecDeque<T>, most: usize, new: T) {
    if ring.len() == most {
        ring.pop_front();
    }
    ring.push_back(new);
}

impl Timeline {
    #[inline]
    pub(super) fn has_polled(&mut self, began: Time, earliest: Time) {
        (self.times[0], self.due) = (began, self.deadline.min(earliest));
    }

    #[inline]
    pub(super) fn wake_at(&mut self, due: Time, is_writing: bool) -> Time {
        self.deadline = match is_writing {
            true => due.min(self.times[0].plus(WRITING_SLEEP_NS)),
            false => due,
        };
        self.deadline
    }

    #[inline]
    pub(super) fn has_done(&mut self, activity: Activity, now: Time, clock: &impl Clock) {
        self.times[activity as usize + 1] = now;
        if now.since(self.read_at) >= READING_NS {
            self.look_for_absence(activity, now, clock.thread_ns());
        }
        if activity == Activity::Maintain {
            remember(&mut self.turns, TURNS_MAX, self.times);
        }
    }

    /// Detects that the thread did not run, by comparing the time since an activity was due with the
    /// processor time that the thread has used.
    #[inline(never)]
    fn look_for_absence(&mut self, activity: Activity, now: Time, thread_ns: Option<u64>) {
        let began = self.times[activity as usize];
        let due = match self.turns.back() {
            Some(last) if activity == Activity::Receive => self.due.max(last[ACTIVITIES.len()]),
            _ => began,
        };
        let absent_ns = match thread_ns.zip(self.readings.back()) {
            Some((after, (_, before))) => {
                now.since(due).saturating_sub(after.saturating_sub(*before))
            }
            None => began.since(due),
        };
        if absent_ns >= ABSENCE_NS_MIN {
            remember(&mut self.absences, EVENTS_MAX, (due, due.plus(absent_ns)));
        }
        self.read_at = now;
        if let Some(thread_ns) = thread_ns {
            remember(&mut self.readings, TURNS_MAX, (now, thread_ns));
        }
    }

    pub(super) fn has_read(&mut self, slice: &Slice, describe: impl FnOnce() -> (u8, String)) {
        let (read, spent_ns) = ((slice.connection, slice.id), slice.ended.since(slice.began));
        let mut open = self.pieces.iter_mut().rev().take(OPEN_PIECES);
        if let Some(piece) = open.find(|piece| piece.read == read)
            && slice.ended.since(piece.began) <= PIECE_NS
        {
            (piece.ended, piece.spent_ns) = (slice.ended, piece.spent_ns + spent_ns);
            return;
        }
        let (operation, caller) = describe();
        let piece = Piece {
            read,
            operation,
            caller,
            began: slice.began,
            ended: slice.ended,
            spent_ns,
        };
        remember(&mut self.pieces, EVENTS_MAX, piece);
    }

    pub(super) fn acknowledged(&mut self, group: u64, new: Acknowledgement<'_>, at: Time) {
        if new.waits.first() >= Some(&ACKNOWLEDGEMENT_NS_MIN) {
            let Acknowledgement { node, entries, .. } = new;
            let new = Acknowledged {
                group,
                node,
                entries,
                at,
            };
            remember(&mut self.acknowledged, EVENTS_MAX, new);
        }
    }

    /// Returns the follower whose acknowledgement committed a write. If there is none, returns the last follower that
    /// acknowledged before the write was answered.
    pub(super) fn awaited(&self, write: &Answered) -> Option<NodeId> {
        let own = self.acknowledged.iter().filter(|one| {
            one.group == write.group
                && one.entries.contains(&write.index)
                && one.at <= write.stamps.applied
        });
        let awaited = own.max_by_key(|one| (one.at == write.stamps.committed, one.at));
        awaited.map(|one| one.node)
    }

    /// Returns the pieces of the reads that ran between two times, each with the nanoseconds that it ran within that
    /// period.
    pub(super) fn reads(&self, from: Time, to: Time) -> impl Iterator<Item = (&Piece, u64)> {
        self.pieces.iter().filter_map(move |piece| {
            let overlap = piece.ended.min(to).since(piece.began.max(from));
            let share = overlap as f64 / piece.ended.since(piece.began) as f64;
            (overlap > 0).then_some((piece, (piece.spent_ns as f64 * share) as u64))
        })
    }

    /// Returns the thread's processor time at a given time, interpolated between the two nearest readings.
    fn thread_ns_at(&self, at: Time) -> Option<u64> {
        let next = self.readings.partition_point(|(time, _)| *time <= at);
        let (began, before) = *self.readings.get(next.checked_sub(1)?)?;
        let Some((ended, after)) = self.readings.get(next) else {
            return Some(before);
        };
        let share = at.since(began) as f64 / ended.since(began) as f64;
        Some(before + (after.saturating_sub(before) as f64 * share) as u64)
    }

    /// Fills in what the core did during a request. The request's start and end times must already be set.
    pub(super) fn describe(&self, request: &mut SlowRequest) {
        let (began, ended, turns) = (request.began, request.ended, &self.turns);
        let forgotten_until = turns.front().filter(|_| turns.len() == TURNS_MAX);
        request.unrecorded_ns = forgotten_until.map_or(0, |first| first[0].min(ended).since(began));
        let thread = self.thread_ns_at(ended).zip(self.thread_ns_at(began));
        request.thread_ns = thread.map(|(after, before)| after.saturating_sub(before));
        let absences = (self.absences.iter()).map(|(from, to)| (began.max(*from), ended.min(*to)));
        request.absences = absences.filter(|(from, to)| from < to).collect();
        let first = turns.partition_point(|times| times[ACTIVITIES.len()] <= began);
        let mut shortest = 0;
        for times in turns.range(first..).take_while(|times| times[0] < ended) {
            for (at, activity) in ACTIVITIES.into_iter().enumerate() {
                let (from, to) = (times[at].max(began), times[at + 1].min(ended));
                let absent_ns = match times[at + 1].since(times[at]) < ABSENCE_NS_MIN {
                    true => 0,
                    false => request.absent_between(from, to),
                };
                request.activity_ns[at] += to.since(from).saturating_sub(absent_ns);
                if to.since(from) > shortest {
                    request.activities.push((activity, from, to));
                }
            }
            if request.activities.len() >= 2 * SPANS_MAX {
                shortest = keep_longest(&mut request.activities);
            }
        }
        keep_longest(&mut request.activities);
        (request.activities).sort_unstable_by_key(|(_, from, _)| *from);
    }
}

/// Keeps the longest [`SPANS_MAX`] spans, and returns the length that a further span must exceed to be kept.
fn keep_longest(spans: &mut Vec<Span<Activity>>) -> u64 {
    spans.sort_unstable_by_key(|(_, from, to)| std::cmp::Reverse(to.since(*from)));
    spans.truncate(SPANS_MAX);
    (spans.get(SPANS_MAX - 1)).map_or(0, |(_, from, to)| to.since(*from))
}
