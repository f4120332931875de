//! A set of lost chapters (immutable files of history), such as those whose loss an operator has
//! accepted.
//!
//! If only a chapter is lost, the files of its index volume still describe it. If those files are lost too, the whole
//! volume is a *gap*. An ancestor of a gap has no files. Searches therefore begin at that ancestor's largest subtrees
//! without a gap.

use core::ops::Range;

use zerocopy::FromZeros;

use crate::lost_rows::{LOSSES_MAX, LostRows};
use crate::volumes::head::Summary;
use crate::volumes::names::{CHILDREN, Volume};

impl LostRows {
    /// Returns the record of a completely lost volume. `before` is the timestamp of the last row
    /// before it.
    pub(super) fn of_volume(volume: Volume, summary: &Summary, before: u64) -> Self {
        Self {
            first: volume.chapters().start.into(),
            end: volume.chapters().end.into(),
            timestamp_first: before.saturating_add(1).into(),
            timestamp_last: summary.timestamp_last,
            id_min: summary.band.first,
            id_max: summary.band.last,
            seals: [summary.previous, summary.seal],
            reach: summary.reach,
            seed: summary.seed,
        }
    }

    /// Returns those parts of a lost volume's summary that its neighbours need.
    pub(super) fn summary(&self) -> Summary {
        Summary {
            previous: self.seals[0],
            seal: self.seals[1],
            seed: self.seed,
            reach: self.reach,
            timestamp_last: self.timestamp_last,
            ..Summary::new_zeroed()
        }
    }

    pub(super) const fn chapters(&self) -> Range<u64> {
        self.first.get()..self.end.get()
    }

    /// Merges this record with `next`, whose chapters follow directly.
    fn followed_by(self, next: Self) -> Self {
        Self {
            first: self.first,
            timestamp_first: self.timestamp_first,
            id_min: self.id_min.get().min(next.id_min.get()).into(),
            id_max: self.id_max.get().max(next.id_max.get()).into(),
            seals: [self.seals[0], next.seals[1]],
            ..next
        }
    }
}

/// The records of completely lost volumes (`gaps`) and of individually lost chapters (`singles`). Both
/// lists are sorted, and no two records of a list overlap or touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    gaps: Vec<LostRows>,
    singles: Vec<LostRows>,
}

/// Returns the first record of a list that has one of these chapters.
fn overlapping<'a>(list: &'a [LostRows], chapters: &Range<u64>) -> Option<&'a LostRows> {
    let next = list.get(list.partition_point(|one| one.end <= chapters.start))?;
    (next.first < chapters.end && !chapters.is_empty()).then_some(next)
}

fn covers(list: &[LostRows], chapters: &Range<u64>) -> bool {
    overlapping(list, chapters)
        .is_some_and(|one| one.first <= chapters.start && one.end >= chapters.end)
}

impl Losses {
    /// Returns the records of all lost volumes and chapters.
    pub fn all(&self) -> impl Iterator<Item = &LostRows> {
        self.gaps.iter().chain(&self.singles)
    }

    pub(super) fn gaps(&self) -> &[LostRows] {
        &self.gaps
    }

    /// Returns the volumes of height 1 in which single chapters are lost.
    pub(super) fn volumes_of_singles(&self) -> Vec<Volume> {
        let chapters = self.singles.iter().flat_map(LostRows::chapters);
        let mut volumes = Vec::from_iter(chapters.map(|one| Volume::new(0, one).ancestor(1)));
        volumes.dedup();
        volumes
    }

    /// Returns whether nothing is lost.
    pub const fn is_empty(&self) -> bool {
        self.gaps.is_empty() && self.singles.is_empty()
    }

    pub(crate) fn chapters(&self) -> u64 {
        self.all().map(|one| one.end.get() - one.first.get()).sum()
    }

    /// Returns whether the set already covers all chapters of this record.
    pub(crate) fn includes(&self, record: &LostRows) -> bool {
        let chapters = record.chapters();
        covers(&self.gaps, &chapters) || !record.is_gap() && covers(&self.singles, &chapters)
    }

    /// Adds a record, and returns whether it was added.
    ///
    /// It changes nothing if the set is full, or if the record is malformed, reaches beyond the chapter `end`, or
    /// overlaps another record without replacing it.
    pub(crate) fn add(&mut self, mut record: LostRows, end: u64) -> bool {
        let (chapters, is_gap) = (record.chapters(), record.is_gap());
        let is_aligned = (chapters.start | chapters.end).is_multiple_of(CHILDREN as u64);
        let is_new =
            !self.has_gap(&chapters) && (is_gap || overlapping(&self.singles, &chapters).is_none());
        let has_room = self.gaps.len() + self.singles.len() < LOSSES_MAX;
        let is_sound = !chapters.is_empty() && chapters.end <= end && (is_aligned || !is_gap);
        if !(is_sound && is_new && has_room) {
            return false;
        }
        self.forget_singles(&chapters);
        let list = if is_gap {
            &mut self.gaps
        } else {
            &mut self.singles
        };
        let mut at = list.partition_point(|one| one.end <= chapters.start);
        if list.get(at).is_some_and(|next| next.first == record.end) {
            record = record.followed_by(list.remove(at));
        }
        if at > 0 && list[at - 1].end == record.first {
            at -= 1;
            record = list.remove(at).followed_by(record);
        }
        list.insert(at, record);
        true
    }

    /// Removes these chapters from the records of individually lost chapters. What remains of a
    /// record keeps its bounds on ids and timestamps.
    fn forget_singles(&mut self, chapters: &Range<u64>) {
        if overlapping(&self.singles, chapters).is_some() {
            let parts = self.singles.iter().flat_map(|one| {
                let (mut before, mut after) = (*one, *one);
                before.end = one.end.get().min(chapters.start).into();
                after.first = one.first.get().max(chapters.end).into();
                [before, after]
            });
            self.singles = parts.filter(|one| !one.chapters().is_empty()).collect();
        }
    }

    /// Returns whether one of these chapters belongs to a completely lost volume.
    pub(super) fn has_gap(&self, chapters: &Range<u64>) -> bool {
        overlapping(&self.gaps, chapters).is_some()
    }

    /// Returns whether this id lies among the increasing ids of a completely lost volume.
    #[inline]
    pub(super) fn has_gap_around(&self, id: u128) -> bool {
        self.gaps.iter().any(|gap| gap.ids().contains(&id))
    }

    /// If this chapter is lost, returns the end of the range of lost chapters around it.
    pub fn end_around(&self, chapter: u64) -> Option<u64> {
        let around = |list| overlapping(list, &(chapter..chapter + 1)).map(|one| one.end.get());
        around(&self.gaps).or_else(|| around(&self.singles))
    }

    /// Returns the largest subtrees of this volume that contain no lost volume, oldest first.
    pub(super) fn remains_of(&self, volume: Volume) -> Vec<Volume> {
        if !self.has_gap(&volume.chapters()) {
            return vec![volume];
        } else if covers(&self.gaps, &volume.chapters()) {
            return Vec::new();
        }
        let children = (0..CHILDREN).map(|child| volume.child(child));
        children.flat_map(|child| self.remains_of(child)).collect()
    }
}

#[test]
fn any_records_give_the_same_set_as_a_bitmap_and_come_back_from_a_snapshot() {
    use rand_core::{Rng, SeedableRng};

    for seed in 0..300 {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
        let (mut losses, mut lost, mut gaps) = (Losses::default(), [false; 128], [false; 128]);
        for _ in 0..20 {
            let (mut record, step) = (LostRows::default(), [1, 8][random.next_u32() as usize % 2]);
            let first = random.next_u64() % 140 / step * step;
            (record.first, record.end) =
                (first.into(), (first + random.next_u64() % 3 * step).into());
            record.seals[1] = (random.next_u64() as u128 % 2).into();
            if losses.add(record, 128) {
                assert!(losses.includes(&record), "seed {seed}");
                for chapter in record.chapters() {
                    lost[chapter as usize] = true;
                    gaps[chapter as usize] |= record.is_gap();
                }
            }
        }
        let remains = losses.remains_of(Volume::new(2, 1));
        for chapter in 0..128 {
            let is_covered = remains.iter().any(|one| one.chapters().contains(&chapter));
            assert_eq!(losses.end_around(chapter).is_some(), lost[chapter as usize]);
            assert_eq!(is_covered, chapter >= 64 && !gaps[chapter as usize]);
        }
        assert_eq!(losses.chapters(), lost.map(u64::from).iter().sum::<u64>());
        let mut again = Losses::default();
        assert!(losses.all().all(|record| again.add(*record, 128)));
        assert_eq!(again, losses, "seed {seed}");
    }
}
