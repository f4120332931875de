//! Finds the periods that can be restored, without reading all restore points.
//!
//! A restore point names one log entry of each group, called the *barrier*. A group's barrier index does not decrease
//! from one restore point to the next. So if two restore points have their barriers in the same spans of unbroken log,
//! the same holds for all restore points between them. Bisection can therefore find where the spans change.
//!
//! If two nodes make restore points at once, the indexes can be out of order for some seconds. The end of a period
//! within those seconds may be wrong by that much. A restore itself never relies on the order.

use super::group::Span;
use super::restore_points::{newest_moment, oldest_moment};
use super::{GROUPS_AT_ONCE, Survey};
use crate::error::ObjectError;
use crate::runner::InOrder;

/// A range of times, each of which can be restored, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// The oldest time.
    pub first: u64,
    /// The newest time, which is that of a restore point.
    pub last: u64,
}

/// A restore point, and the position of its barriers.
#[derive(Clone)]
struct Probe {
    time: u64,
    /// For each group, the number of spans of unbroken log that begin at or before the barrier. If
    /// the last of those spans contains the barrier, the time of its base snapshot is given too.
    /// The field is `None` if the restore point cannot be decrypted.
    positions: Option<Vec<(usize, Option<u64>)>>,
    /// For each group that was created by a split, the time of that split. These groups come last in
    /// `positions`.
    splits: Vec<u64>,
}

impl Probe {
    /// Divides the time up to the restore point into eras. Each split of a group starts a new era. Returns each era's
    /// number of groups, and its first and last restorable time.
    fn eras(&self) -> Vec<(usize, u64, u64)> {
        let positions = self.positions.as_deref().unwrap_or_default();
        let (founding, mut since, mut eras) = (positions.len() - self.splits.len(), 0, Vec::new());
        for (groups, base) in (1_usize..).zip(positions.iter().map_while(|one| one.1)) {
            since = base.max(since);
            if let Some(splits) = groups.checked_sub(founding) {
                let end = self.splits.get(splits).copied().unwrap_or(u64::MAX);
                eras.push((groups, since, self.time.min(end.saturating_sub(1))));
                since = since.max(end);
            }
        }
        eras
    }
}

impl Survey<'_> {
    pub(super) async fn periods(&mut self) -> Result<Vec<Period>, ObjectError> {
        // The newest restore point is read before the spans of the logs. Otherwise a running
        // cluster could meanwhile store a restore point that lies beyond those spans.
        let (mut spans, mut periods) = (Vec::new(), Vec::<Period>::new());
        let Some(newest) = self.probe(0, u64::MAX, u64::MAX, &mut spans).await? else {
            return Ok(periods);
        };
        let mut pending = vec![newest];
        let oldest = self.probe(0, 0, pending[0].time, &mut spans).await?;
        pending.extend(oldest.filter(|oldest| oldest.time < pending[0].time));
        let mut done: Option<Probe> = None;
        while let Some(next) = pending.last().cloned() {
            if let Some(done) = done
                .as_ref()
                .filter(|done| done.positions != next.positions)
            {
                let (first, last) = (done.time + 1, next.time - 1);
                let middle = first.midpoint(last);
                if let Some(between) = self.probe(first, middle, last, &mut spans).await? {
                    pending.push(between);
                    continue;
                }
            }
            for (groups, since, last) in next.eras() {
                let first = match &done {
                    Some(done) => since.max(done.time + 1),
                    None if since == 0 => self.beginning(groups).await?.min(last),
                    None => since,
                };
                match periods.last_mut() {
                    _ if first > last => {}
                    Some(period) if period.last + 1 == first => period.last = last,
                    _ => periods.push(Period { first, last }),
                }
            }
            done = pending.pop();
        }
        Ok(periods)
    }

    /// Returns a restore point in `first..=last` that is not lost: the newest up to `middle`, or
    /// else the oldest after it.
    async fn probe(
        &mut self,
        first: u64,
        middle: u64,
        last: u64,
        spans: &mut Vec<Vec<Span>>,
    ) -> Result<Option<Probe>, ObjectError> {
        let (mut down, mut up) = (Some(middle), middle.checked_add(1));
        loop {
            let time = match (down, up) {
                (Some(from), _) => newest_moment(self.store, from).await?,
                (None, Some(from)) => oldest_moment(self.store, from).await?,
                (None, None) => return Ok(None),
            };
            let time = time.filter(|time| (first..=last).contains(time));
            if let Some(time) = time
                && let Some(probe) = self.locate_barriers(time, spans).await?
            {
                return Ok(Some(probe));
            }
            match down {
                Some(_) => down = time.and_then(|time| time.checked_sub(1)),
                None => up = time.and_then(|time| time.checked_add(1)),
            }
        }
    }

    async fn locate_barriers(
        &mut self,
        time: u64,
        spans: &mut Vec<Vec<Span>>,
    ) -> Result<Option<Probe>, ObjectError> {
        let restore_point = match self.read(time).await {
            Ok(Some(restore_point)) => restore_point,
            Err(error) if error.is_of_keys() => {
                self.pass_over(error);
                return Ok(Some(Probe {
                    time,
                    positions: None,
                    splits: Vec::new(),
                }));
            }
            other => return other.map(|_| None),
        };
        let (barriers, cluster) = (
            Vec::from_iter(restore_point.marks()),
            restore_point.source().cluster,
        );
        let unknown = self.groups(barriers.len()).iter_mut().skip(spans.len());
        let mut found = InOrder::new(unknown.map(|group| group.spans(cluster)), GROUPS_AT_ONCE);
        while let Some(of_group) = found.next_result().await {
            spans.push(of_group?);
        }
        let (splits, mut positions) = (restore_point.splits(), Vec::<(usize, Option<u64>)>::new());
        for ((group, barrier), spans) in (0..).zip(&barriers).zip(spans.iter()) {
            let begun = spans.partition_point(|span| span.first <= barrier.index);
            let span = spans[..begun]
                .last()
                .filter(|span| barrier.index <= span.last);
            // A group that was created by a split is restored from its parent until it has a snapshot of its own.
            let split = splits.iter().find(|one| {
                one.child == group
                    && positions[one.parent as usize]
                        .1
                        .is_some_and(|since| since <= one.time)
            });
            positions.push((
                begun,
                span.map(|span| {
                    split
                        .filter(|_| span.reaches_split)
                        .map_or(span.since, |one| one.time)
                }),
            ));
        }
        Ok(Some(Probe {
            time,
            positions: Some(positions),
            splits: splits.iter().map(|split| split.time).collect(),
        }))
    }
}
