//! Merges small adjacent segments of a group into one, in steps of bounded work.
//!
//! - The result is identical to the segment that this version would write from all the entries at once.
//! - If an input segment is damaged, the merge fails and reports the damage.

use std::sync::Arc;

use thiserror::Error;

use crate::damage::Damage;
use crate::limits::MERGE_SEGMENTS_MAX;
use crate::segment::entries::SegmentEntries;
use crate::segment::read::SegmentReader;
use crate::segment::record::OwnedEntry;
use crate::segment::write::{SegmentSummary, SegmentWriter, Taken};
use crate::segment::{SegmentError, SegmentSpec};

/// The reason why segments could not be merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum MergeError {
    /// There are no input segments, or too many.
    #[error("cannot merge {given} segments: the number must be from 1 to {MERGE_SEGMENTS_MAX}")]
    Count {
        /// The number of segments that were given.
        given: usize,
    },
    /// A segment belongs to another cluster or group, or does not start right after the previous
    /// segment.
    #[error("segment {nth} belongs to another group or does not follow the previous segment")]
    NotNeighbours {
        /// The position of the segment in the input, counted from 0.
        nth: usize,
    },
    /// A segment is damaged.
    #[error("segment {nth} is damaged")]
    Damaged {
        /// The position of the segment in the input, counted from 0.
        nth: usize,
        /// The damage that was found.
        #[source]
        damage: Damage,
    },
    /// The writer of the merged segment refused the settings or an entry.
    #[error("the merged segment cannot be written")]
    Segment(#[from] SegmentError),
}

/// A merge of adjacent segments that is in progress.
pub struct Merge<B: AsRef<[u8]>> {
    segments: Vec<Arc<SegmentReader<B>>>,
    nth: usize,
    entries: SegmentEntries<Arc<SegmentReader<B>>, B>,
    /// The entry that the writer has taken only in part, if any.
    entry: Option<OwnedEntry>,
    writer: SegmentWriter,
    read: bool,
}

impl<B: AsRef<[u8]>> Merge<B> {
    /// Starts to merge segments into one segment that has the settings `layout`. Pass the oldest segment first. The
    /// result lists the key ids of all inputs, sorted and without duplicates.
    ///
    /// # Errors
    /// Fails if there are no segments or too many, if they are not adjacent, or if a setting is out
    /// of bounds.
    pub fn new(
        segments: &[Arc<SegmentReader<B>>],
        mut layout: SegmentSpec,
    ) -> Result<Self, MergeError> {
        let given = segments.len();
        let first = segments.first().filter(|_| given <= MERGE_SEGMENTS_MAX);
        let first = first.ok_or(MergeError::Count { given })?;
        for (nth, segment) in segments.iter().enumerate() {
            let own =
                (segment.spec().cluster, segment.spec().group) == (layout.cluster, layout.group);
            let before = nth.checked_sub(1).map(|before| segments[before].last());
            if !own || before.is_some_and(|last| last.checked_add(1) != Some(segment.first())) {
                return Err(MergeError::NotNeighbours { nth });
            }
            layout.key_ids.extend(&segment.spec().key_ids);
        }
        layout.key_ids.sort_unstable();
        layout.key_ids.dedup();
        Ok(Self {
            nth: 0,
            entries: SegmentEntries::new(Arc::clone(first), 0),
            entry: None,
            writer: SegmentWriter::new(layout, first.first())?,
            read: false,
            segments: segments.to_vec(),
        })
    }

    /// Processes about `budget` bytes and appends the finished parts of the new file to `out`.
    /// Returns true when the file is complete. Each entry is read completely, even if it exceeds
    /// the budget.
    ///
    /// # Errors
    /// Fails if an input is damaged or the new segment cannot be written. The merge cannot continue
    /// afterwards.
    pub fn step(&mut self, budget: usize, out: &mut Vec<u8>) -> Result<bool, MergeError> {
        let mut spent = 0;
        while spent < budget.max(1) {
            if self.read {
                return Ok(self.writer.finish(budget, out)?);
            }
            let entry = match self.entry.take() {
                Some(entry) => entry,
                None => match self.next()? {
                    Some(entry) => entry,
                    None => {
                        self.read = true;
                        continue;
                    }
                },
            };
            spent += entry.head.len() + entry.payload.len() + 40;
            if self.writer.append(&entry.borrow(), budget, out)? == Taken::Part {
                self.entry = Some(entry);
            }
        }
        Ok(false)
    }

    fn next(&mut self) -> Result<Option<OwnedEntry>, MergeError> {
        loop {
            match self.entries.next() {
                Some(Ok(entry)) => return Ok(Some(entry)),
                Some(Err(damage)) => {
                    let nth = self.nth;
                    return Err(MergeError::Damaged { nth, damage });
                }
                None => {
                    self.nth += 1;
                    let Some(segment) = self.segments.get(self.nth) else {
                        return Ok(None);
                    };
                    self.entries = SegmentEntries::new(Arc::clone(segment), 0);
                }
            }
        }
    }

    /// Returns a summary of the merged segment. It is valid once the file is complete.
    #[must_use]
    pub const fn summary(&self) -> SegmentSummary {
        self.writer.summary()
    }
}
