//! The rule that says which small segments are merged into one.

use std::mem::discriminant;

use crate::limits::{MERGE_MAX, MERGE_MIN, MERGE_STAY_SPREAD};
use crate::manifest::{Manifest, Stored};

/// A segment is negligible if it is this many times smaller than the size limit for merged files. Rewriting it then
/// costs less than the store requests that it would cause as a separate object.
const NEGLIGIBLE: u64 = 1_024;

/// Returns the lowest size limit for merged files that allows these segments to be merged.
///
/// Together they must fit the limit, and none may exceed a quarter of it. Returns `None` if the segments are not
/// adjacent, have different kinds of retention, or expire too far apart.
///
/// A segment that is larger than all the others together is merged only if it is tiny (see
/// `NEGLIGIBLE`). Apart from that case, each merge at least doubles the size of the segment that holds
/// an entry, so the entry is rewritten only a few times.
pub(crate) fn bytes_needed(run: &[Stored]) -> Option<u64> {
    let retention = run.first()?.retention;
    let (mut sum, mut largest, mut next) = (0_u64, 0, Some(run[0].segment.first));
    for one in run {
        let ends = retention.end().zip(one.retention.end());
        let is_alike = discriminant(&retention) == discriminant(&one.retention)
            && ends.is_none_or(|(first, other)| first.abs_diff(other) <= MERGE_STAY_SPREAD);
        if !is_alike || next != Some(one.segment.first) {
            return None;
        }
        sum = sum.checked_add(one.segment.bytes)?;
        largest = one.segment.bytes.max(largest);
        next = one.segment.last.checked_add(1);
    }
    let factor = if largest > sum / 2 { NEGLIGIBLE } else { 4 };
    Some(sum.max(largest.checked_mul(factor)?))
}

/// Returns the first run of segments after the index `after` that can be merged into one file of at most
/// `bytes`. The result is empty if no run is long enough.
pub(crate) fn joinable(manifest: &Manifest, bytes: u64, after: u64) -> &[Stored] {
    let fits = |run: &[Stored]| bytes_needed(run).is_some_and(|needed| needed <= bytes);
    let lines = manifest.segments();
    let lines = &lines[lines.partition_point(|line| line.segment.last <= after)..];
    let Some(from) = lines.windows(MERGE_MIN).position(fits) else {
        return &[];
    };
    let runs = (MERGE_MIN..=MERGE_MAX).map_while(|count| lines.get(from..from + count));
    runs.take_while(|run| fits(run)).last().unwrap_or_default()
}
