//! Finds a group's log segments by their names, for the entries that no segment in its manifest covers.
//!
//! No object lock protects a manifest from deletion, so a restore must not depend on it. A segment's name has its range
//! of entries, and its object's header has the rest of its description. Listed segments may overlap, because a listing
//! also shows those that were merged, have expired or were never referenced.

use std::collections::{BTreeMap, BTreeSet};

use cold::name::{Segment, range_of, segments_of};
use cold::object::{HEAD_BYTES_MAX, read_head};

use crate::error::ObjectError;
use crate::runner::{InOrder, Store};

/// The number of headers that are read concurrently.
const HEADERS_AT_ONCE: usize = 16;

/// A segment's object, as its name describes it.
#[derive(Clone, Debug)]
pub(super) struct Named {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) name: String,
}

/// The objects of one group's segments.
pub(super) struct Listing {
    /// The objects that may be sound, in the order of their first indexes.
    pub(super) named: Vec<Named>,
    /// The objects that are known to be missing or damaged, each with its defect.
    lost: Vec<(Named, ObjectError)>,
    /// The segments whose headers were read, by name.
    segments: BTreeMap<String, Segment>,
}

impl Listing {
    /// Lists the segments of a group. `lost` has the names of objects that must not be used.
    pub(super) async fn of(
        store: &Store,
        group: u64,
        lost: &BTreeSet<String>,
    ) -> Result<Self, ObjectError> {
        let listed = store.list_all(&segments_of(group)).await?;
        let named = listed.into_iter().map(|one| one.name).filter_map(|name| {
            let (first, last) = range_of(group, &name)?;
            (first <= last).then_some(Named { first, last, name })
        });
        let (lost, named): (Vec<_>, _) = named.partition(|one| lost.contains(&one.name));
        let with_defect = |one: Named| (one.clone(), ObjectError::unreadable(&one.name));
        Ok(Self {
            named,
            lost: lost.into_iter().map(with_defect).collect(),
            segments: BTreeMap::new(),
        })
    }

    /// Returns the defect of a lost segment whose range includes this log index.
    pub(super) fn defect_at(&self, index: u64) -> Option<&ObjectError> {
        let mut lost = self.lost.iter();
        let found = lost.find(|(one, _)| (one.first..=one.last).contains(&index));
        found.map(|(_, defect)| defect)
    }

    /// Returns segments that hold the entries after `after` without a gap, as far towards `last` as
    /// the store has them.
    pub(super) async fn log(
        &mut self,
        store: &Store,
        after: u64,
        last: u64,
    ) -> Result<Vec<Segment>, ObjectError> {
        loop {
            let (chain, lost) = (self.chain(after, last), self.lost.len());
            let unread = chain
                .iter()
                .filter(|it| !self.segments.contains_key(&it.name));
            let reads = Vec::from_iter(unread).into_iter();
            let reads = reads.map(|one| async move { (one, segment_of(store, one).await) });
            let mut reads = InOrder::new(reads, HEADERS_AT_ONCE);
            while let Some((one, segment)) = reads.next_result().await {
                match segment {
                    Ok(segment) => drop(self.segments.insert(one.name.clone(), segment)),
                    Err(defect) if defect.is_loss() => {
                        self.named.retain(|other| other.name != one.name);
                        self.lost.push((one.clone(), defect));
                    }
                    Err(error) => return Err(error),
                }
            }
            if self.lost.len() == lost {
                return Ok(chain.iter().map(|one| self.segments[&one.name]).collect());
            }
        }
    }

    /// Chooses the objects for [`Self::log`]. It prefers a segment that has a direct successor.
    ///
    /// A copy of the cluster may have uploaded a rival segment and lost the race to add it to the manifest. Such a
    /// rival has no successor.
    fn chain(&self, after: u64, last: u64) -> Vec<Named> {
        let is_continued = |one: &Named| {
            let next = one.last.saturating_add(1);
            (self.named.binary_search_by_key(&next, |it| it.first)).is_ok()
        };
        let (mut rest, mut open) = (self.named.iter().peekable(), Vec::new());
        let (mut chain, mut upto) = (Vec::new(), after);
        while upto < last {
            open.extend(std::iter::from_fn(|| {
                rest.next_if(|it| it.first <= upto + 1)
            }));
            open.retain(|one| one.last > upto);
            let Some(&best) = open.iter().max_by_key(|one| (is_continued(one), one.last)) else {
                break;
            };
            upto = best.last;
            chain.push(best.clone());
        }
        chain
    }
}

/// Reads an object's header. A damaged one is read again, in case it was damaged in transit.
async fn segment_of(store: &Store, Named { name, .. }: &Named) -> Result<Segment, ObjectError> {
    let read = async || {
        let start = store.read_range(name, 0..HEAD_BYTES_MAX as u64).await?;
        let headed = read_head(&start).map_err(|error| ObjectError::damaged(name, error))?;
        // A segment may be stored as several numbered copies. Only the name, not the header, has the
        // full copy number.
        let copy = name.strip_prefix(&headed.segment.as_copy(0).object());
        let copy = copy.and_then(|rest| u64::from_str_radix(rest.strip_prefix('-')?, 16).ok());
        let segment = headed.segment.as_copy(copy.unwrap_or(0));
        match segment.object() == *name {
            true => Ok(segment),
            false => Err(ObjectError::damaged(name, cold::object::ObjectError::Hash)),
        }
    };
    match read().await {
        Err(ObjectError::Damaged { .. }) => read().await,
        result => result,
    }
}
