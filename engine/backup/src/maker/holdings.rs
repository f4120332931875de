//! Tracks which snapshots and log entries of one group the object store has, so that the backup publishes
//! only restore points that can be restored.
//!
//! This knowledge comes from the store itself and not from upload receipts. A *survey* lists the stored
//! snapshots and reads the log's manifest from the base snapshot on. Between surveys only new edits of
//! the manifest are read, and only while the maker waits for the upload of a *barrier*, the group's
//! last log entry in a restore point. So an idle group costs no requests.

use std::ops::RangeInclusive;

use cold::manifest::Manifest;
use machine::barriers::SUFFIX;

use super::SECOND;
use crate::error::ObjectError;
use crate::moment::Mark;
use crate::name::StateName;
use crate::runner::Store;
use crate::state::{self, StoredState};
use crate::tail::entry_near_end;

/// The time between two surveys, which notice what retention or an accident has removed.
const SURVEY_EVERY_NS: u64 = 600 * SECOND;
/// The time between two listings while a stored snapshot is awaited.
const LIST_EVERY_NS: u64 = SECOND;
/// The stored bytes of log after which a new stored snapshot is due, unless the last snapshot was larger. That much log
/// holds some ten million transfers.
const LOG_BYTES_MAX: u64 = 128 << 20;

/// The facts by which the barrier writer decides whether a group needs a snapshot.
#[derive(Clone, Copy)]
pub(super) struct Summary {
    pub(super) newest: Option<StateName>,
    /// The highest index of a stored snapshot that was ever listed.
    pub(super) highest_seen: u64,
    /// True if the end of the stored log cannot be replayed from any stored snapshot.
    pub(super) lacks_base: bool,
    pub(super) is_far_behind: bool,
    /// The bytes of log that were stored while the maker watched.
    pub(super) added_bytes: u64,
}

pub(super) struct Holdings {
    manifest: Manifest,
    /// The usable stored snapshots, oldest first.
    states: Vec<StateName>,
    highest_seen: u64,
    /// The bytes of the newest snapshot file, and of the log since.
    snapshot_bytes: u64,
    log_bytes: u64,
    added_bytes: u64,
    /// The newest range of indexes that the stored log has without a gap.
    log: Option<RangeInclusive<u64>>,
    listed_at: u64,
    surveyed_at: Option<u64>,
    /// The log index and the tag (payload) of the last barrier that was recognized in the stored log.
    recognized: (u64, u64),
}

impl Holdings {
    pub(super) const fn new(group: u64) -> Self {
        Self {
            manifest: Manifest::empty(group),
            states: Vec::new(),
            highest_seen: 0,
            snapshot_bytes: 0,
            log_bytes: 0,
            added_bytes: 0,
            log: None,
            listed_at: 0,
            surveyed_at: None,
            recognized: (0, 0),
        }
    }

    pub(super) fn is_overdue(&self, now: u64) -> bool {
        self.surveyed_at
            .is_some_and(|at| now - at >= SURVEY_EVERY_NS)
    }

    pub(super) const fn survey_again(&mut self) {
        self.surveyed_at = None;
    }

    /// Returns whether the group has no stored snapshot, and its log was last surveyed before this time.
    pub(super) fn relies_on_log_from_before(&self, time: u64) -> bool {
        self.states.is_empty() && self.surveyed_at < Some(time)
    }

    /// Makes the next update read the manifest from its beginning, because objects have vanished.
    pub(super) fn distrust(&mut self) {
        self.manifest = Manifest::empty(self.manifest.group);
        self.survey_again();
    }

    /// Returns the highest index that the store has, in the log or in a stored snapshot.
    pub(super) fn end(&self) -> u64 {
        let of_state = self.states.last().map_or(0, |state| state.index);
        of_state.max(self.log.as_ref().map_or(0, |log| *log.end()))
    }

    /// Returns the index of the newest base snapshot for a barrier and a time, which is 0 for the empty state.
    pub(super) fn base(&self, barrier: Mark, time: u64) -> u64 {
        let mut states = self.states.iter();
        let base = states.rfind(|state| state.index <= barrier.index && state.time <= time);
        base.map_or(0, |state| state.index)
    }

    /// Returns whether the store has a base snapshot, and the log from there to the barrier.
    pub(super) fn restores(&self, barrier: Mark, time: u64) -> bool {
        let base = self.base(barrier, time);
        let has = |index| self.log.as_ref().is_some_and(|log| log.contains(&index));
        base == barrier.index || has(base + 1) && has(barrier.index)
    }

    pub(super) fn summary(&self) -> Summary {
        let newest = self.states.last().copied();
        let next = newest.map_or(0, |state| state.index) + 1;
        Summary {
            newest,
            highest_seen: self.highest_seen,
            lacks_base: match &self.log {
                Some(log) => next < *log.start(),
                None => next <= self.highest_seen,
            },
            is_far_behind: self.log_bytes > LOG_BYTES_MAX.max(self.snapshot_bytes),
            added_bytes: self.added_bytes,
        }
    }

    /// Reads from the store what may have changed. `barrier` and `time` are those of the newest draft
    /// of a restore point, and `snapshot_at` is the log index of the newest request for a snapshot.
    pub(super) async fn update(
        &mut self,
        store: &Store,
        barrier: Mark,
        time: u64,
        snapshot_at: u64,
    ) -> Result<(), ObjectError> {
        let is_awaited = snapshot_at > self.highest_seen;
        // A draft that lacks only its snapshot is about to be dropped, so list the snapshots even if no listing is due.
        let lacks_only_state = barrier.index <= self.end() && !self.restores(barrier, time);
        let is_due = lacks_only_state || store.now() - self.listed_at >= LIST_EVERY_NS;
        if self.surveyed_at.is_none() || is_awaited && is_due {
            self.list_states(store).await?;
        }
        let from = match (self.surveyed_at, &self.log) {
            (Some(_), _) if self.restores(barrier, time) => return Ok(()),
            (Some(_), Some(log)) if barrier.index <= *log.end() => return Ok(()),
            (Some(_), Some(log)) => log.end() + 1,
            _ => self.base(barrier, time) + 1,
        };
        self.manifest = store
            .manifest(self.manifest.clone(), from..=u64::MAX)
            .await?;
        let end = self.log.as_ref().map_or(u64::MAX, |log| *log.end());
        if self.surveyed_at.is_none() {
            (self.log, self.log_bytes, self.surveyed_at) = (None, 0, Some(store.now()));
        }
        let newest = self.states.last().map_or(0, |state| state.index);
        let segments = self.manifest.segments().iter().map(|line| line.segment);
        for segment in segments.filter(|segment| segment.last >= from) {
            let joined = self.log.take().filter(|log| segment.first <= log.end() + 1);
            self.log = Some(joined.map_or(segment.first, |log| *log.start())..=segment.last);
            if segment.first > end {
                self.added_bytes += segment.bytes;
            }
            if segment.last > newest {
                self.log_bytes += segment.bytes;
            }
        }
        Ok(())
    }

    /// Lists the stored snapshots, and reads the newest if it is new. A damaged one is left out.
    async fn list_states(&mut self, store: &Store) -> Result<(), ObjectError> {
        let mut states = state::list(store, self.manifest.group).await?;
        let highest = states.last().map_or(0, |state| state.index);
        while let Some(&newest) = states.last().filter(|it| Some(*it) != self.states.last()) {
            match StoredState::get(store, newest).await {
                Ok(state) => {
                    let bytes = state.archive().snapshot.bytes.to_native();
                    (self.snapshot_bytes, self.log_bytes) = (bytes, 0);
                    break;
                }
                Err(error) if error.is_loss() => drop(states.pop()),
                Err(error) => return Err(error),
            }
        }
        if states.last() < self.states.last() {
            // The log may have vanished together with the stored snapshot.
            self.distrust();
        }
        self.highest_seen = self.highest_seen.max(highest);
        (self.states, self.listed_at) = (states, store.now());
        Ok(())
    }

    /// Returns whether the stored entry at this index is the barrier whose payload is `tag`. A manifest
    /// shows only that the store has some entry there, which may come from a diverged copy of the
    /// cluster.
    pub(super) async fn recognizes(
        &mut self,
        store: &Store,
        index: u64,
        tag: u64,
    ) -> Result<bool, ObjectError> {
        // Tag 0 means that the barrier is from a stored restore point, whose maker has checked it.
        if tag == 0 || self.recognized == (index, tag) {
            return Ok(true);
        }
        let mut line = self.manifest.holding(index).copied();
        if line.is_none() {
            let manifest = store.manifest(self.manifest.clone(), index..=index).await?;
            line = manifest.holding(index).copied();
        }
        let Some(line) = line else {
            return Ok(false);
        };
        let entry = entry_near_end(store, line.segment, index).await;
        // A failed read triggers a new survey, because the segment may have been merged into another.
        let payload = entry.inspect_err(|_| self.survey_again())?.payload;
        let is_own = payload.strip_suffix(SUFFIX).unwrap_or(&payload) == tag.to_le_bytes();
        if is_own {
            self.recognized = (index, tag);
        }
        Ok(is_own)
    }
}
