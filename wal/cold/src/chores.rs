//! Store maintenance, which a group's leader runs periodically on the group's objects.
//!
//! It removes expired segments from the manifest, merges small segments (compaction) and deletes
//! unreferenced objects (garbage collection).
//!
//! ```text
//! expire: a manifest edit removes the expired segments
//! merge:  download small segments, upload the merged one, and replace them in an edit; repeat
//! sweep:  delete the unreferenced objects that are older than the grace period
//! ```
//!
//! - Maintenance handles one group at a time, with one job at a time. It handles each group at most once per interval.
//! - An object is deleted only after a manifest edit has *released* it. No later edit may reference a released object.
//! - After a crash at any step, the next leader starts again. Nothing is lost, because the inputs
//!   of a merge are deleted only after the manifest references the merged segment.
//! - If two leaders merge the same segments, their files may differ in their compressed bytes. The later
//!   file then replaces the earlier one, which has the same entries.
//! - A lost segment is not merged, and the merges continue after it.
//! - A failed run is counted, and is repeated after the next interval.

use std::collections::{BTreeMap, VecDeque};
use std::mem::swap;
use std::sync::Arc;
use std::task::Poll;

use foundation::executor::Shared;

use crate::jobs::JobError;
use crate::jobs::download::Depth;
use crate::jobs::publish::{Bounds, Change, Wanted};
use crate::jobs::sweep::Swept;
use crate::limits::{CHORES_MAX, MERGES_PER_RUN, PACED_MAX};
use crate::manifest::{Manifest, Retention, Stored};
use crate::merging::joinable;
use crate::name::{ContentHash, Segment};
use crate::offload::{GRACE, Offloads};
use crate::reader::Bytes;
use crate::store::ObjectStore;
use crate::tier::{Ending, Finished, stored};
use crate::workflow::{Context, Scope, Workflow};

/// A function that merges the files of adjacent segments into one. It returns `None` if they cannot
/// be merged.
pub type Merge = Box<dyn Fn(&[Bytes]) -> Option<Vec<u8>> + Send>;

/// The settings of store maintenance.
pub struct Plan {
    /// The grace period: an unreferenced object is deleted only once it is this many seconds old.
    pub grace: u64,
    /// Minimum seconds between two runs for one group.
    pub every: u64,
    /// The maximum size in bytes of a merged file. 0 disables merging.
    pub merge_bytes: u64,
    /// The function that merges files.
    pub merge: Merge,
}

impl Plan {
    /// Returns the defaults: one run per hour, a grace period of one day, and no merging.
    #[must_use]
    pub fn usual() -> Self {
        Self {
            grace: GRACE,
            every: 3_600,
            merge_bytes: 0,
            merge: Box::new(|_| None),
        }
    }
}

/// The counters of store maintenance since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChoreCounts {
    /// The number of runs that completed. Each run serves one group.
    pub done: u64,
    /// The number of runs that failed.
    pub failed: u64,
    /// The number of segments that were removed from manifests because their retention had ended.
    pub expired: u64,
    /// The number of small segments that were merged into larger ones.
    pub joined: u64,
    /// The summed results of all garbage collections (sweeps).
    pub swept: Swept,
}

/// The part of [`Chores`] that a maintenance run borrows while it is being polled.
struct MaintenanceState {
    plan: Plan,
    /// The highest index that may expire, for each group that has such a limit.
    expiry_limits: BTreeMap<u64, u64>,
    counts: ChoreCounts,
}

impl MaintenanceState {
    const fn new(plan: Plan) -> Self {
        Self {
            plan,
            expiry_limits: BTreeMap::new(),
            counts: ChoreCounts {
                done: 0,
                failed: 0,
                expired: 0,
                joined: 0,
                swept: Swept {
                    named: 0,
                    deleted: 0,
                    young: 0,
                    locked: 0,
                    snapshots: 0,
                },
            },
        }
    }
}

/// The maintenance workflow of one group, and the slot that holds the shared state while the workflow is polled.
type MaintenanceRun = (Workflow<Result<(), JobError>>, Shared<MaintenanceState>);

/// The scheduler of store maintenance for all groups. There is one per store.
pub(crate) struct Chores {
    state: MaintenanceState,
    waiting: VecDeque<u64>,
    /// The second at which each group was last queued. When `last` is full, the groups that are due
    /// again are removed from it.
    last: BTreeMap<u64, u64>,
    running: Option<MaintenanceRun>,
    paced_max: usize,
}

impl Chores {
    #[must_use]
    pub(crate) const fn new(plan: Plan) -> Self {
        Self {
            state: MaintenanceState::new(plan),
            waiting: VecDeque::new(),
            last: BTreeMap::new(),
            running: None,
            paced_max: PACED_MAX,
        }
    }

    /// Queues a group's maintenance if it is due. The leader may call this as often as it likes.
    pub(crate) fn tend(&mut self, group: u64, second: u64) {
        let (last, every) = (self.last.get(&group), self.state.plan.every);
        // A clock that has gone back must not suspend the maintenance.
        let is_due = last.is_none_or(|last| second.abs_diff(*last) >= every);
        if !is_due || self.waiting.len() >= CHORES_MAX {
            return;
        }
        if self.last.len() >= self.paced_max {
            self.last.retain(|_, last| second.abs_diff(*last) < every);
        }
        // `last` has space for all groups of a node. If it is full anyway, skip the group, because without a record the
        // group could run again too early.
        if self.last.len() < self.paced_max || self.last.contains_key(&group) {
            self.last.insert(group, second);
            self.waiting.push_back(group);
        }
    }

    /// Lets only segments that end at or below `upto` expire, or removes that limit if `upto` is `None`.
    ///
    /// While a limit is set, the newest segment never expires, because a leader compares its own log with that segment.
    pub(crate) fn limit_expiry(&mut self, group: u64, upto: Option<u64>) {
        match upto {
            Some(upto) => self.state.expiry_limits.insert(group, upto),
            None => self.state.expiry_limits.remove(&group),
        };
    }

    /// Advances the current run, and starts the next one when it ends. `second` is the Unix time.
    pub(crate) fn advance<S: ObjectStore>(&mut self, offloads: &mut Offloads<S>, second: u64) {
        while let Some((workflow, state)) = self.running.take().or_else(|| self.start_next()) {
            swap(&mut self.state, &mut state.lock());
            let progress = offloads.poll(&workflow, second);
            swap(&mut self.state, &mut state.lock());
            match progress {
                Poll::Ready(Ok(())) => self.state.counts.done += 1,
                Poll::Ready(Err(_)) => self.state.counts.failed += 1,
                Poll::Pending => {
                    offloads.note_upload(&workflow.scope, second);
                    self.running = Some((workflow, state));
                    return;
                }
            }
        }
    }

    fn start_next(&mut self) -> Option<MaintenanceRun> {
        let group = self.waiting.pop_front()?;
        let shared = Shared::new(MaintenanceState::new(Plan::usual()));
        let state = shared.clone();
        let workflow = Workflow::new(|scope| {
            GroupMaintenance {
                scope,
                state,
                group,
            }
            .run()
        });
        Some((workflow, shared))
    }

    /// Takes the result of a job on the object store, if that job belongs to store maintenance.
    pub(crate) fn deliver(&self, ending: Ending) {
        if let Some((workflow, _)) = &self.running {
            workflow.deliver(ending);
        }
    }

    /// Returns whether no maintenance is running or queued.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_none() && self.waiting.is_empty()
    }

    #[must_use]
    pub(crate) const fn counts(&self) -> ChoreCounts {
        self.state.counts
    }
}

struct GroupMaintenance {
    scope: Scope,
    state: Shared<MaintenanceState>,
    group: u64,
}

impl GroupMaintenance {
    async fn run(self) -> Result<(), JobError> {
        let merge_bytes = self.state.lock().plan.merge_bytes;
        let grace = self.state.lock().plan.grace;
        // The lowest log index in the segments that this run has merged.
        let mut merged: Option<u64> = None;
        // The last index of the newest segment that this run has found lost.
        let mut after = 0;
        for merges in 0..MERGES_PER_RUN {
            let wanted = Wanted::Joinable {
                bytes: merge_bytes,
                after,
            };
            let mut manifest = self.scope.read(self.group, wanted.clone()).await?;
            let second = self.scope.lock().second;
            if merges == 0 && manifest.has_expired(second) {
                manifest = self.expire(manifest.segment_count(), wanted).await?;
            }
            let parts = joinable(&manifest, merge_bytes, after);
            let files = self.download(parts).await?;
            if let Some(lost) = parts.get(files.len()) {
                after = lost.segment.last;
                continue;
            }
            if parts.is_empty() || !self.merge(parts, files, &manifest).await? {
                break;
            }
            self.state.lock().counts.joined += parts.len() as u64;
            merged = Some(parts[0].segment.first.min(merged.unwrap_or(u64::MAX)));
        }
        let sweep = |context: &mut Context| {
            let before = context.second.saturating_sub(grace);
            let limit = self.state.lock().expiry_limits.get(&self.group).copied();
            context.jobs.sweep_part(self.group, before, merged, limit)
        };
        let Finished::Swept(swept) = self.scope.run(sweep).await? else {
            return Err(JobError::Confused);
        };
        let sum = &mut self.state.lock().counts.swept;
        sum.named += swept.named;
        sum.deleted += swept.deleted;
        sum.young += swept.young;
        sum.locked += swept.locked;
        sum.snapshots += swept.snapshots;
        Ok(())
    }

    /// Removes the expired segments from the manifest. `named` is the manifest's number of segments before the removal.
    async fn expire(&self, named: u64, wanted: Wanted) -> Result<Manifest, JobError> {
        let start = |context: &mut Context| {
            let known = context.known.manifest(self.group);
            let limit = self.state.lock().expiry_limits.get(&self.group).copied();
            let before_last = known.last_index().saturating_sub(1);
            let bounds = Bounds {
                expires_upto: limit.map_or(u64::MAX, |upto| before_last.min(upto)),
                ..Bounds::NONE
            };
            let change = Change::Expire(context.second);
            context.jobs.publish(change, known, wanted.clone(), bounds)
        };
        let manifest = self.scope.manifest(start).await?;
        self.state.lock().counts.expired += named.saturating_sub(manifest.segment_count());
        self.scope.lock().known.remember(manifest.clone());
        Ok(manifest)
    }

    /// Downloads the files of these segments, and stops at the first lost segment.
    async fn download(&self, parts: &[Stored]) -> Result<Vec<Bytes>, JobError> {
        let mut files: Vec<Bytes> = Vec::new();
        for part in parts {
            match self.scope.download(part.segment, Depth::Keep).await {
                Err(error) if error.is_loss() => break,
                file => files.push(Arc::new(file?)),
            }
        }
        Ok(files)
    }

    /// Replaces these segments of `manifest` by one. Returns false if their files cannot be merged,
    /// or if another writer was faster.
    async fn merge(
        &self,
        parts: &[Stored],
        files: Vec<Bytes>,
        manifest: &Manifest,
    ) -> Result<bool, JobError> {
        let Some(file) = (self.state.lock().plan.merge)(&files) else {
            return Ok(false);
        };
        drop(files);
        let (first, last) = (parts[0].segment.first, parts[parts.len() - 1].segment.last);
        let merged = Segment {
            group: self.group,
            first,
            last,
            bytes: file.len() as u64,
            hash: ContentHash::of(&file),
            copy: 0,
        };
        let ends = parts.iter().filter_map(|part| part.retention.end()).max();
        let retention = match (parts[0].retention, ends) {
            (Retention::Until(_), Some(end)) => Retention::Until(end),
            (Retention::Locked(_), Some(end)) => Retention::Locked(end),
            _ => Retention::Keep,
        };
        let segment = manifest.free_name(merged, None);
        self.scope
            .upload(segment, Arc::new(file), |_| retention)
            .await?;
        // Start from a manifest that was read before the upload, so that the job notices if a later edit has marked the
        // new object for deletion.
        let put = |context: &mut Context| {
            let (change, wanted) = (stored(segment, retention), Wanted::Range(first, last));
            (context.jobs).publish(change, manifest.clone(), wanted, Bounds::NONE)
        };
        let newest = self.scope.manifest(put).await?;
        let is_merged = newest.names(&segment);
        self.scope.lock().known.remember(newest);
        Ok(is_merged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{MERGE_MAX, MERGE_STAY_SPREAD};

    fn manifest(parts: &[(u64, u64, Retention)]) -> Manifest {
        let mut manifest = Manifest::empty(1);
        for (nth, &(first, bytes, retention)) in parts.iter().enumerate() {
            let segment = Segment {
                group: 1,
                first,
                last: first + 9,
                bytes,
                hash: ContentHash([nth as u8; 32]),
                copy: 0,
            };
            let put = manifest.put(Stored { segment, retention });
            put.expect("they are apart");
        }
        manifest
    }

    #[test]
    fn only_small_neighbours_that_stay_alike_are_joined() {
        let row = |from: u64, count: u64, retention| {
            (from..from + count).map(move |nth| (nth * 10 + 1, 10, retention))
        };
        let found = |parts: Vec<_>, bytes| -> Vec<u64> {
            let manifest = manifest(&parts);
            let found = joinable(&manifest, bytes, 0);
            found.iter().map(|one| one.segment.first).collect()
        };
        let (keep, none) = (Retention::Keep, Vec::<u64>::new());
        assert_eq!(found(row(0, 8, keep).collect(), 1_000).len(), 8);
        assert_eq!(found(row(0, 7, keep).collect(), 1_000), none, "too few");
        assert_eq!(found(row(0, 9, keep).collect(), 30), none, "none is small");
        let gap = row(0, 5, keep).chain(row(6, 8, keep));
        assert_eq!(found(gap.collect(), 1_000)[0], 61);
        let mixed = row(0, 5, keep).chain(row(5, 5, Retention::Until(9)));
        assert_eq!(found(mixed.collect(), 1_000), none);
        let spread = row(0, 5, Retention::Until(9));
        let spread = spread.chain(row(5, 5, Retention::Until(9 + 2 * MERGE_STAY_SPREAD)));
        assert_eq!(found(spread.collect(), 1_000), none);
        assert_eq!(found(row(0, 90, keep).collect(), 100_000).len(), MERGE_MAX);
        assert_eq!(found(row(0, 20, keep).collect(), 100).len(), 10);
    }

    /// Calls `tend` for every group in every second, always in the same order. Returns the seconds
    /// at which each group was queued.
    fn taken(groups: u64, paced_max: usize, seconds: u64) -> BTreeMap<u64, Vec<u64>> {
        let mut maintenance = Chores::new(Plan {
            every: 100,
            ..Plan::usual()
        });
        maintenance.paced_max = paced_max;
        let mut taken: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for second in 1_000..1_000 + seconds {
            (0..groups).for_each(|group| maintenance.tend(group, second));
            assert!(maintenance.waiting.len() <= CHORES_MAX);
            for group in maintenance.waiting.drain(..) {
                taken.entry(group).or_default().push(second);
            }
        }
        taken
    }

    #[test]
    fn more_groups_than_wait_at_a_time_are_each_looked_after_once_in_a_while() {
        let groups = 3 * CHORES_MAX as u64 + 5;
        let all = taken(groups, PACED_MAX, 300);
        assert_eq!(all.len() as u64, groups);
        for (group, seconds) in &all {
            assert_eq!(seconds.len(), 3, "group {group}: {seconds:?}");
            assert!(seconds.windows(2).all(|pair| pair[1] - pair[0] >= 100));
        }
    }

    #[test]
    fn what_is_remembered_is_bounded_and_never_lets_a_group_come_too_early() {
        let all = taken(90, 40, 1_000);
        let often = all.values().flat_map(|seconds| seconds.windows(2));
        assert!(often.clone().count() > 100);
        assert!(often.into_iter().all(|pair| pair[1] - pair[0] >= 100));
    }
}
