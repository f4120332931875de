//! Predicts which segments to prefetch: those that follow a sequential read, and those that were read at the same hour
//! in earlier weeks.
//!
//! - A prediction is only a hint. It may waste a download, but never changes a result.
//! - If more than a tenth of the recently prefetched bytes was never read, prefetching pauses. It
//!   resumes after enough cache misses.
//! - The numbers of remembered groups and segments are limited, and the least recently read are
//!   dropped first.

use std::collections::BTreeMap;

use crate::manifest::Manifest;
use crate::name::Segment;

/// The number of hours in a week.
pub(crate) const HOURS: usize = 168;
/// The maximum number of segments that are prefetched ahead of a sequential read.
const AHEAD_MAX: u32 = 8;
/// The maximum number of groups whose sequential reads are tracked.
const RUNS_MAX: usize = 1_024;
/// The maximum number of segments for which the hours of their reads are tracked.
const HABITS_MAX: usize = 4_096;
/// A segment is prefetched for an hour of the week if it was read in that hour in at least this
/// many of the last eight weeks.
const HABIT_WEEKS: u32 = 2;
/// Prefetching is never paused until this many bytes have been prefetched, however many of them were wasted.
const WARM_UP_BYTES: u64 = 256 << 20;

#[derive(Clone, Copy, Debug)]
struct SequentialRead {
    last: u64,
    ahead: u32,
    read: u64,
}

#[derive(Clone, Debug)]
struct WeeklyReads {
    /// For each hour of the week, a bitmap that shows in which of the last eight weeks the segment was read at that
    /// hour. Bit 0 is the newest week.
    weeks: Box<[u8; HOURS]>,
    week: u64,
    read: u64,
}

/// The counters of prefetching, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Guessed {
    /// The bytes whose prefetch was started.
    pub fetched: u64,
    /// The prefetched bytes that were later read.
    pub used: u64,
    /// The prefetched bytes that were evicted unread, or whose download failed.
    pub wasted: u64,
}

/// The predictor that chooses segments to prefetch.
#[derive(Debug, Default)]
pub(crate) struct Prefetch {
    runs: BTreeMap<u64, SequentialRead>,
    habits: BTreeMap<Segment, WeeklyReads>,
    guessed: Guessed,
    /// The counters for the recent past, which are halved whenever they grow large.
    recent: Guessed,
    reads: u64,
}

impl Prefetch {
    #[must_use]
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Records that a segment was read in `hour`, counted from the Unix epoch. Returns the segments
    /// to prefetch, in order.
    pub(crate) fn read(
        &mut self,
        manifest: &Manifest,
        segment: &Segment,
        hour: u64,
    ) -> Vec<Segment> {
        self.reads += 1;
        self.remember(segment, hour);
        let run = self.runs.entry(segment.group).or_insert(SequentialRead {
            last: 0,
            ahead: 0,
            read: 0,
        });
        run.read = self.reads;
        // The read-ahead doubles with each sequential read, and a jump resets it.
        run.ahead = if segment.first == run.last + 1 {
            (run.ahead * 2).clamp(1, AHEAD_MAX)
        } else if segment.last == run.last {
            run.ahead
        } else {
            0
        };
        run.last = segment.last;
        let ahead = run.ahead as usize;
        forget_oldest(&mut self.runs, RUNS_MAX, |run| run.read);
        if !self.may_guess() {
            return Vec::new();
        }
        let segments = manifest.segments();
        let behind = segments.partition_point(|stored| stored.segment.first <= segment.last);
        // Stop at the first unread page of the manifest, because the segments listed after it are
        // not the next ones in the log.
        let unread = manifest.link_in(segment.first, u64::MAX);
        segments[behind..]
            .iter()
            .take_while(|stored| unread.is_none_or(|link| stored.segment.first < link.first))
            .take(ahead)
            .map(|stored| stored.segment)
            .collect()
    }

    fn remember(&mut self, segment: &Segment, hour: u64) {
        let (week, nth) = (hour / HOURS as u64, hour as usize % HOURS);
        let habit = self.habits.entry(*segment).or_insert_with(|| WeeklyReads {
            weeks: Box::new([0; HOURS]),
            week,
            read: 0,
        });
        habit.read = self.reads;
        habit.age(week);
        habit.weeks[nth] |= 1;
        forget_oldest(&mut self.habits, HABITS_MAX, |habit| habit.read);
    }

    /// Returns at most `most` segments that were read in the same hour of earlier weeks. `hour` is
    /// counted from the Unix epoch. Call this shortly before that hour starts.
    pub(crate) fn due(&mut self, hour: u64, most: usize) -> Vec<Segment> {
        if !self.may_guess() {
            return Vec::new();
        }
        let (week, nth) = (hour / HOURS as u64, hour as usize % HOURS);
        let is_due = |habit: &mut WeeklyReads| {
            habit.age(week);
            habit.weeks[nth].count_ones() >= HABIT_WEEKS
        };
        self.habits
            .iter_mut()
            .filter_map(|(segment, habit)| is_due(habit).then_some(*segment))
            .take(most)
            .collect()
    }

    /// Returns whether prefetching is allowed. It is allowed if few recently prefetched bytes went unread.
    #[must_use]
    pub(crate) const fn may_guess(&self) -> bool {
        self.recent.fetched < WARM_UP_BYTES || self.recent.wasted * 10 <= self.recent.fetched
    }

    fn count(&mut self, add: impl Fn(&mut Guessed)) {
        add(&mut self.guessed);
        add(&mut self.recent);
        if self.recent.fetched > 8 * WARM_UP_BYTES {
            let Guessed {
                fetched,
                used,
                wasted,
            } = self.recent;
            self.recent = Guessed {
                fetched: fetched / 2,
                used: used / 2,
                wasted: wasted / 2,
            };
        }
    }

    /// Records that a prefetch of this size was started.
    pub(crate) fn fetched(&mut self, bytes: u64) {
        self.count(|guessed| guessed.fetched += bytes);
    }

    /// Records that a prefetched segment of this size was read.
    pub(crate) fn used(&mut self, bytes: u64) {
        self.count(|guessed| guessed.used += bytes);
    }

    /// Records that prefetched segments of this size were dropped unread.
    pub(crate) fn wasted(&mut self, bytes: u64) {
        self.count(|guessed| guessed.wasted += bytes);
    }

    /// Records a cache miss. Each miss reduces the recent waste, so that paused prefetching
    /// eventually resumes.
    pub(crate) const fn missed(&mut self, bytes: u64) {
        let forgiven = bytes / 20;
        self.recent.wasted = self.recent.wasted.saturating_sub(forgiven);
    }

    /// Returns the counters since the predictor was created.
    #[must_use]
    pub(crate) const fn guessed(&self) -> Guessed {
        self.guessed
    }
}

impl WeeklyReads {
    /// Shifts the bitmaps, so that bit 0 stands for `week`.
    fn age(&mut self, week: u64) {
        let passed = week.saturating_sub(self.week).min(8) as u32;
        if passed > 0 {
            for weeks in self.weeks.iter_mut() {
                *weeks = weeks.checked_shl(passed).unwrap_or(0);
            }
            self.week = week;
        }
    }
}

/// Drops the least recently read entry when there are too many.
fn forget_oldest<K: Copy + Ord, V>(
    entries: &mut BTreeMap<K, V>,
    most: usize,
    read: impl Fn(&V) -> u64,
) {
    if entries.len() <= most {
        return;
    }
    let oldest = entries.iter().min_by_key(|(_, entry)| read(entry));
    if let Some(key) = oldest.map(|(key, _)| *key) {
        entries.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Retention, Stored};
    use crate::name::ContentHash;

    fn segment(nth: u64) -> Segment {
        Segment {
            group: 1,
            first: nth * 10 + 1,
            last: nth * 10 + 10,
            bytes: 64 << 20,
            hash: ContentHash([0; 32]),
            copy: 0,
        }
    }

    fn manifest(count: u64) -> Manifest {
        let mut manifest = Manifest::empty(1);
        for nth in 0..count {
            let stored = Stored {
                segment: segment(nth),
                retention: Retention::Keep,
            };
            manifest.put(stored).expect("they are apart");
        }
        manifest
    }

    #[test]
    fn a_run_is_read_further_and_further_ahead() {
        let (manifest, mut prefetch) = (manifest(40), Prefetch::new());
        let ahead: Vec<usize> = (5..12)
            .map(|nth| prefetch.read(&manifest, &segment(nth), 0).len())
            .collect();
        assert_eq!(ahead, [0, 1, 2, 4, 8, 8, 8]);
        assert_eq!(
            prefetch.read(&manifest, &segment(11), 0)[0],
            segment(12),
            "again the same"
        );
        assert_eq!(
            prefetch.read(&manifest, &segment(30), 0),
            [],
            "a jump ends the run"
        );
        assert_eq!(
            prefetch.read(&manifest, &segment(39), 0),
            [],
            "nothing is behind the last"
        );
    }

    #[test]
    fn what_two_weeks_read_in_an_hour_is_due_in_the_next() {
        let (manifest, mut prefetch) = (manifest(4), Prefetch::new());
        let week = HOURS as u64;
        for hour in [3, week + 3] {
            prefetch.read(&manifest, &segment(2), hour);
        }
        prefetch.read(&manifest, &segment(0), week + 3);
        assert_eq!(prefetch.due(2 * week + 3, 10), [segment(2)]);
        assert_eq!(prefetch.due(2 * week + 4, 10), []);
        assert_eq!(prefetch.due(12 * week + 3, 10), [], "habits are forgotten");
    }

    #[test]
    fn who_wastes_a_tenth_guesses_no_more_until_it_would_have_helped() {
        let (manifest, mut prefetch) = (manifest(9), Prefetch::new());
        prefetch.fetched(WARM_UP_BYTES);
        prefetch.used(WARM_UP_BYTES / 2);
        prefetch.wasted(WARM_UP_BYTES / 8);
        prefetch.read(&manifest, &segment(0), 0);
        assert_eq!(prefetch.read(&manifest, &segment(1), 0), []);
        for _ in 0..20 {
            prefetch.missed(64 << 20);
        }
        assert_eq!(prefetch.read(&manifest, &segment(2), 0).len(), 4);
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut prefetch = Prefetch::new();
        for group in 0..(HABITS_MAX as u64 + 100) {
            let mut segment = segment(0);
            segment.group = group;
            prefetch.read(&Manifest::empty(group), &segment, 0);
        }
        assert_eq!(
            (prefetch.runs.len(), prefetch.habits.len()),
            (RUNS_MAX, HABITS_MAX)
        );
    }
}
