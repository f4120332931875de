//! Finds which snapshots and log entries of one group the store really has. A *route* is a base snapshot and the log
//! from there to a *barrier*, the entry that a restore point names for the group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use cold::manifest::{Manifest, Stored};
use cold::name::{Segment, edits_of, segments_of};
use sealed::{OwnedEntry, SegmentReader};

use super::listing::Listing;
use super::{GroupRoute, old_history};
use crate::error::ObjectError;
use crate::moment::Mark;
use crate::name::{self, StateName};
use crate::runner::Store;
use crate::state::{self, StoredState};
use crate::tail::entry_near_end;

/// The reason why a time cannot be restored from a restore point.
pub(crate) enum Obstacle {
    /// The store never had a base snapshot and the log after it, or has removed them.
    NotKept,
    Object(ObjectError),
}

impl From<ObjectError> for Obstacle {
    fn from(error: ObjectError) -> Self {
        Self::Object(error)
    }
}

impl Obstacle {
    /// Returns the object that is lost or cannot be decrypted, if any. Fails if the store failed.
    pub(super) fn into_loss(self) -> Result<Option<ObjectError>, ObjectError> {
        match self {
            Self::NotKept => Ok(None),
            Self::Object(error) if error.is_permanent() => Ok(Some(error)),
            Self::Object(error) => Err(error),
        }
    }
}

/// The condition of the objects that restore one group to one time.
#[derive(PartialEq, Eq)]
pub(crate) enum Condition {
    Whole,
    /// An object is lost, or the log has a gap.
    Impaired {
        /// True if every route needs the lost data, so that the group cannot be restored to this time.
        is_broken: bool,
        cause: Option<ObjectError>,
    },
}

/// A base snapshot and the unbroken log after it. A replay of them can reach every barrier with an
/// index in `first..=last`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) first: u64,
    pub(super) last: u64,
    /// The time of the base, or 0 for the empty state.
    pub(super) since: u64,
    /// True if the log is also unbroken from entry 2 up to the base snapshot. In a group that was split
    /// off another, entry 2 is the first after the split.
    pub(super) reaches_split: bool,
}

/// A base snapshot and the unbroken log after it, from which some chapters (files of past transfers)
/// can be rebuilt.
pub(crate) struct ChapterRoute {
    /// The snapshot and the log to replay. The route's barrier is a placeholder, and its segments
    /// may end before the chapters do.
    pub(crate) route: GroupRoute,
    /// The numbers of the chapters to rebuild by this route. Later chapters are rebuilt from a newer snapshot.
    pub(crate) chapters: Range<u64>,
}

/// A view of one group, which reads each stored snapshot at most once.
pub(crate) struct GroupObjects<'a> {
    store: &'a Store,
    lost: &'a BTreeSet<String>,
    group: u64,
    states: Option<Vec<StateName>>,
    /// For each stored snapshot that was read, its cluster or the reason why it is unusable.
    checked: BTreeMap<StateName, Result<u64, ObjectError>>,
    /// The names of the blocks that the store has, once they were listed.
    blocks: BTreeSet<String>,
    manifest: Manifest,
    /// The number and the defect of a manifest edit that is lost. Only the edits before it are read.
    lost_edit: Option<(u64, ObjectError)>,
    listing: Option<Listing>,
    /// The first defect that forced a search for segments in a listing, instead of the manifest.
    bypassed: Option<ObjectError>,
}

impl<'a> GroupObjects<'a> {
    pub(crate) const fn new(store: &'a Store, lost: &'a BTreeSet<String>, group: u64) -> Self {
        Self {
            store,
            lost,
            group,
            states: None,
            checked: BTreeMap::new(),
            blocks: BTreeSet::new(),
            manifest: Manifest::empty(group),
            lost_edit: None,
            listing: None,
            bypassed: None,
        }
    }

    /// Returns the defects of the stored snapshots and of the log that were passed over.
    pub(super) fn passed_over(&self) -> impl Iterator<Item = &ObjectError> {
        let states = self.checked.values().filter_map(|one| one.as_ref().err());
        states.chain(&self.bypassed)
    }

    /// Returns the route to this barrier from the newest complete base snapshot for `time`.
    pub(crate) async fn route(
        &mut self,
        cluster: u64,
        barrier: Mark,
        time: u64,
        is_split_off: bool,
    ) -> Result<GroupRoute, Obstacle> {
        let (base, defect) = self.base(cluster, barrier, time).await?;
        // A group that was split off another has its inherited state in place of entry 1, so without a
        // base snapshot its replay begins at entry 2.
        let after = base.map_or(is_split_off.into(), |base| base.index);
        match (self.log(after, barrier.index).await, defect) {
            (Err(Obstacle::NotKept), Some(defect)) => Err(defect.into()),
            (segments, _) => Ok(GroupRoute {
                base,
                mark: barrier,
                segments: segments?,
                origin: None,
            }),
        }
    }

    /// Returns the newest complete base snapshot for `time` and this barrier. If a newer one was
    /// skipped, it also returns that snapshot's defect.
    async fn base(
        &mut self,
        cluster: u64,
        barrier: Mark,
        time: u64,
    ) -> Result<(Option<StateName>, Option<ObjectError>), ObjectError> {
        let mut defect = None;
        for state in self.states().await?.into_iter().rev() {
            if state.time <= time && state.index <= barrier.index {
                match self.defect_of(state, cluster).await? {
                    Some(error) => defect = defect.or(Some(error)),
                    None => return Ok((Some(state), defect)),
                }
            }
        }
        Ok((None, defect))
    }

    /// Returns the route for rebuilding chapter `number`. It starts at the newest complete stored
    /// snapshot that precedes the chapter and is not after `time`.
    pub(crate) async fn route_to_chapter(
        &mut self,
        cluster: Option<u64>,
        time: u64,
        number: u64,
    ) -> Result<ChapterRoute, ObjectError> {
        let (mut base, mut bound, mut chapters) = (None, u64::MAX, number..u64::MAX);
        for name in self.states().await?.into_iter().rev() {
            let stored = match StoredState::get(self.store, name).await {
                Err(error) if error.is_permanent() => continue,
                stored => stored?,
            };
            let state = stored.archive();
            let end = state.first_chapter.to_native() + state.chapters.len() as u64;
            if cluster.is_some_and(|cluster| state.cluster != cluster) {
                continue;
            } else if end > number {
                (bound, chapters.end) = (name.index, end);
            } else if name.time <= time && self.is_whole(name).await? {
                base = Some(name);
                break;
            }
        }
        let split = self.store.split_of(self.group).filter(|_| base.is_none());
        let after = base.map_or(split.is_some().into(), |base| base.index);
        let ranges = self.ranges().await?;
        let mut unbroken = ranges.iter().filter(|(first, _)| *first <= after + 1);
        let last = unbroken.next_back().map_or(0, |(_, last)| bound.min(*last));
        let segments = match self.log(after, last).await {
            Ok(segments) => segments,
            Err(Obstacle::NotKept) => Vec::new(),
            Err(Obstacle::Object(error)) => return Err(error),
        };
        let barrier = Mark {
            index: u64::MAX,
            ..Mark::default()
        };
        let mut route = GroupRoute {
            base,
            mark: barrier,
            segments,
            origin: None,
        };
        if let Some(split) = split {
            let mut parent = GroupObjects::new(self.store, self.lost, split.parent);
            let found =
                Box::pin(parent.route_to_chapter(cluster, time.min(split.time), number)).await?;
            (chapters.end, route.origin) = (
                chapters.end.min(found.chapters.end),
                Some(Box::new((split, found.route))),
            );
        }
        Ok(ChapterRoute { route, chapters })
    }

    /// Returns an entry of the stored log, unless the store lacks it.
    pub(crate) async fn entry(&mut self, index: u64) -> Result<Option<OwnedEntry>, ObjectError> {
        let entry = match self.log(index.saturating_sub(1), index).await.as_deref() {
            Ok([segment, ..]) => entry_near_end(self.store, *segment, index).await,
            Ok([]) | Err(Obstacle::NotKept) => return Ok(None),
            Err(Obstacle::Object(error)) => Err(error.clone()),
        };
        match entry {
            Err(error) if error.is_permanent() => Ok(None),
            entry => entry.map(Some),
        }
    }

    /// Returns the last entry of any stored segment, whether or not the manifest references that
    /// segment.
    pub(super) async fn last_entry(&mut self) -> Result<Option<OwnedEntry>, ObjectError> {
        match self.listing().await?.named.iter().map(|one| one.last).max() {
            Some(last) => self.entry(last).await,
            None => Ok(None),
        }
    }

    /// Returns whether an object on the best route to this barrier is lost or cannot be decrypted.
    pub(crate) async fn condition(
        &mut self,
        cluster: u64,
        barrier: Mark,
        time: u64,
    ) -> Result<Condition, ObjectError> {
        let (is_broken, cause) = match self.route(cluster, barrier, time, false).await {
            Ok(_) => {
                let mut causes = self
                    .passed_over()
                    .cloned()
                    .map(ObjectError::counting_lost_keys);
                (false, causes.find(ObjectError::is_loss))
            }
            Err(obstacle) => (
                true,
                obstacle.into_loss()?.map(ObjectError::counting_lost_keys),
            ),
        };
        Ok(
            match cause.as_ref().map_or(is_broken, ObjectError::is_loss) {
                true => Condition::Impaired { is_broken, cause },
                false => Condition::Whole,
            },
        )
    }

    /// Returns the ranges of the group's log that a restore can replay, in order. Each begins at the
    /// oldest valid snapshot from which the stored log continues without a gap.
    pub(super) async fn spans(&mut self, cluster: u64) -> Result<Vec<Span>, ObjectError> {
        let ranges = self.ranges().await?;
        let span = |first: u64, since| {
            let next = ranges.get(ranges.partition_point(|range| range.1 <= first));
            let next = next.filter(|range| range.0 <= first.saturating_add(1));
            let last = next.map_or(first, |range| range.1);
            Span {
                first,
                last,
                since,
                reaches_split: ranges
                    .first()
                    .is_some_and(|range| range.0 <= 2 && first <= range.1),
            }
        };
        let mut spans = vec![span(0, 0)];
        for state in self.states().await? {
            let is_new = spans.last().is_some_and(|span| span.last < state.index);
            if is_new && self.defect_of(state, cluster).await?.is_none() {
                spans.push(span(state.index, state.time));
            }
        }
        Ok(spans)
    }

    /// Returns the first and the last index of each unbroken part of the stored log, in order.
    async fn ranges(&mut self) -> Result<Vec<(u64, u64)>, ObjectError> {
        let mut segments = match self.segments(1..=u64::MAX).await {
            Err(error) if error.is_loss() => Vec::new(),
            segments => segments?,
        };
        let named = &self.listing().await?.named;
        let mut ranges = BTreeSet::from_iter(named.iter().map(|one| (one.first, one.last)));
        // A listing may be stale, so each segment that is in the manifest but not in the listing is checked separately.
        segments.retain(|segment| !ranges.contains(&(segment.first, segment.last)));
        let defects = self.defects(&segments).await?;
        segments.retain(|segment| !defects.contains_key(&segment.first));
        ranges.extend(segments.iter().map(|segment| (segment.first, segment.last)));
        let mut joined = Vec::<(u64, u64)>::new();
        for (first, last) in ranges {
            match joined.last_mut() {
                Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                _ => joined.push((first, last)),
            }
        }
        Ok(joined)
    }

    async fn listing(&mut self) -> Result<&mut Listing, ObjectError> {
        let listing = match self.listing.take() {
            Some(listing) => listing,
            None => Listing::of(self.store, self.group, self.lost).await?,
        };
        Ok(self.listing.insert(listing))
    }

    /// Returns the first timestamp in the group's log.
    pub(super) async fn beginning(&mut self) -> Result<Option<u64>, ObjectError> {
        let first = match self.log(0, 1).await {
            Ok(segments) => segments[0],
            Err(obstacle) => return obstacle.into_loss().map(|_| None),
        };
        let file = match self.store.segment(first).await {
            Err(error) if error.is_permanent() => return Ok(None),
            file => file?,
        };
        Ok(SegmentReader::open(file).ok().and_then(|reader| {
            let entries = reader.entries(1).map_while(Result::ok);
            entries.map(|entry| entry.time).find(|time| *time > 0)
        }))
    }

    /// Returns the names of the stored snapshots, oldest first.
    pub(crate) async fn states(&mut self) -> Result<Vec<StateName>, ObjectError> {
        if self.states.is_none() {
            self.states = Some(state::list(self.store, self.group).await?);
        }
        Ok(self.states.clone().unwrap_or_default())
    }

    /// Returns whether a stored snapshot can be read and the store has all its blocks.
    pub(crate) async fn is_whole(&mut self, state: StateName) -> Result<bool, ObjectError> {
        if !self.checked.contains_key(&state) {
            match self.check(state).await {
                Err(error) if !error.is_permanent() => return Err(error),
                checked => self.checked.insert(state, checked),
            };
        }
        Ok(self.checked[&state].is_ok())
    }

    /// Returns the reason why this cluster cannot be restored from a stored snapshot, if any.
    async fn defect_of(
        &mut self,
        state: StateName,
        cluster: u64,
    ) -> Result<Option<ObjectError>, ObjectError> {
        self.is_whole(state).await?;
        Ok(match &self.checked[&state] {
            Ok(own) if *own == cluster => None,
            Ok(own) => {
                let cause = format!("it belongs to cluster {own} and not to cluster {cluster}");
                Some(ObjectError::damaged(&state.object(), cause))
            }
            Err(error) => Some(error.clone()),
        })
    }

    /// Checks that the store has all blocks of a stored snapshot, and returns its cluster.
    async fn check(&mut self, state: StateName) -> Result<u64, ObjectError> {
        if self.lost.contains(&state.object()) {
            return Err(ObjectError::unreadable(&state.object()));
        }
        let stored = StoredState::get(self.store, state).await?;
        let (archive, group) = (stored.archive(), self.group);
        let blocks = archive.blocks();
        let blocks = Vec::from_iter(blocks.map(|(owner, block)| block.object(group, owner)));
        let end = archive.first_chapter.to_native() + archive.chapters.len() as u64;
        let is_needed =
            |name: &&String| old_history::parse(group, name).is_some_and(|(file, ..)| file < end);
        let lost_block = blocks.iter().find(|name| self.lost.contains(*name));
        if let Some(lost) = lost_block.or_else(|| self.lost.iter().find(is_needed)) {
            return Err(ObjectError::unreadable(lost));
        }
        for prefix in [name::blocks_of(group), name::chapters_of(group)] {
            let is_new = |name: &&String| name.starts_with(&prefix) && !self.blocks.contains(*name);
            let wanted = BTreeSet::from_iter(blocks.iter().filter(is_new).cloned());
            if let Some(name) = self.store.missing(&prefix, &wanted).await?.pop_first() {
                return Err(ObjectError::Missing(name));
            }
            self.blocks.extend(wanted);
        }
        Ok(archive.cluster.to_native())
    }

    /// Returns whether the manifest's segments hold all entries after `after` up to `last`.
    /// Unreferenced segments do not count, because store maintenance may delete them.
    pub(crate) async fn has_log(&mut self, after: u64, last: u64) -> Result<bool, ObjectError> {
        match self.referenced_log(after, last).await {
            Ok(_) => Ok(after <= last),
            Err(obstacle) => obstacle.into_loss().map(|_| false),
        }
    }

    /// Returns the segments with the entries after `after` up to `last`. It takes those that the
    /// manifest references, and fills the gaps between them from a listing.
    async fn log(&mut self, after: u64, last: u64) -> Result<Vec<Segment>, Obstacle> {
        let defect = match self.referenced_log(after, last).await {
            Ok(segments) => return Ok(segments),
            Err(obstacle) => obstacle.into_loss()?,
        };
        let mut referenced = match self.segments(after + 1..=last).await {
            Err(error) if error.is_loss() => Vec::new(),
            segments => segments?,
        };
        let defects = self.defects(&referenced).await?;
        referenced.retain(|segment| !defects.contains_key(&segment.first));
        let (store, mut log) = (self.store, Vec::<Segment>::new());
        let end = |log: &[Segment]| log.last().map_or(after, |one| one.last);
        for next in referenced.into_iter().map(Some).chain([None]) {
            let gap_end = next.map_or(last, |next| next.first.saturating_sub(1));
            if end(&log) < gap_end {
                let listing = self.listing().await?;
                log.extend(listing.log(store, end(&log), gap_end).await?);
                if end(&log) < gap_end {
                    let defect = listing.defect_at(end(&log) + 1).cloned().or(defect);
                    return Err(defect.map_or(Obstacle::NotKept, Obstacle::Object));
                }
            }
            log.extend(next.filter(|next| next.last > end(&log)));
        }
        let next_edit = cold::name::edit(self.group, self.manifest.number + 1);
        let is_short = self.manifest.last_index() < last;
        let defect = defect.or(is_short.then_some(ObjectError::Missing(next_edit)));
        self.bypassed = self.bypassed.take().or(defect);
        Ok(log)
    }

    /// Returns the manifest's segments with the entries after `after` up to `last`.
    async fn referenced_log(&mut self, after: u64, last: u64) -> Result<Vec<Segment>, Obstacle> {
        if after >= last {
            return Ok(Vec::new());
        }
        let segments = self.segments(after + 1..=last).await?;
        let joined = |upto: u64, one: &Segment| (one.first <= upto + 1).then_some(one.last);
        match (segments.iter().try_fold(after, joined), &self.lost_edit) {
            (Some(upto), _) if upto >= last => {}
            (Some(_), Some((_, defect))) => return Err(defect.clone().into()),
            _ => return Err(Obstacle::NotKept),
        }
        match self.defects(&segments).await?.pop_first() {
            Some((_, defect)) => Err(defect.into()),
            None => Ok(segments),
        }
    }

    /// Returns the defects of the lost segments among these, keyed by each segment's first index.
    async fn defects(
        &self,
        segments: &[Segment],
    ) -> Result<BTreeMap<u64, ObjectError>, ObjectError> {
        let names = BTreeSet::from_iter(segments.iter().map(Segment::object));
        let missing = self.store.missing(&segments_of(self.group), &names).await?;
        let defect = |segment: &Segment| match segment.object() {
            name if missing.contains(&name) => Some((segment.first, ObjectError::Missing(name))),
            name if self.lost.contains(&name) => {
                Some((segment.first, ObjectError::unreadable(&name)))
            }
            _ => None,
        };
        Ok(segments.iter().filter_map(defect).collect())
    }

    async fn segments(
        &mut self,
        indexes: RangeInclusive<u64>,
    ) -> Result<Vec<Segment>, ObjectError> {
        let lines = self.lines(indexes).await?;
        Ok(lines.iter().map(|line| line.segment).collect())
    }

    /// Returns the segments that overlap `indexes`, according to the newest version of the manifest that has no lost
    /// edit.
    pub(crate) async fn lines(
        &mut self,
        indexes: RangeInclusive<u64>,
    ) -> Result<Vec<Stored>, ObjectError> {
        self.manifest = loop {
            let end = self.lost_edit.as_ref().map_or(u64::MAX, |lost| lost.0);
            let (port, known) = (&self.store.port, self.manifest.clone());
            let (error, edit) = match port.manifest_before(known, indexes.clone(), end).await {
                Ok(manifest) => break manifest,
                Err(failure) => failure,
            };
            let Some(number) = edit.filter(|number| *number < end) else {
                return Err(ObjectError::of_job(&edits_of(self.group), error));
            };
            let error = ObjectError::of_job(&cold::name::edit(self.group, number), error);
            if !error.is_loss() {
                return Err(error);
            }
            (self.lost_edit, self.manifest) = (Some((number, error)), Manifest::empty(self.group));
        };
        let overlaps = |one: &Segment| one.first <= *indexes.end() && *indexes.start() <= one.last;
        let lines = self.manifest.segments().iter().copied();
        Ok(lines.filter(|line| overlaps(&line.segment)).collect())
    }
}
