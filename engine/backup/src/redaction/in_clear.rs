//! Deletes the oldest part of a group's backup if that part has an erased attachment that was written below format
//! level 7. The operator gets advance notice.
//!
//! An entry or snapshot from below level 7 cannot be redacted, because its replay needs the attachment or the
//! attachment's key.
//!
//! ```text
//! copy found -> notice stored -> 30 days pass -> restore points, then snapshots, then the log up to a later snapshot are removed
//! ```
//!
//! - A notice's age is the age of its object in the store, so a change of leader does not change how long the operator
//!   has to react. A notice is withdrawn when the retention setting changes, so a forgotten flag deletes nothing
//!   without a new notice.
//! - Nothing is removed unless a later snapshot is whole, and a restore point follows it.
//! - The log is removed last. So after an interrupted removal the next pass still finds the attachment, and repeats the
//!   removal.

use cold::kinds::Kind;
use cold::manifest::Manifest;
use cold::name::{range_of, segments_of};
use cold::store::{Listed, Task};

use super::segments;
use crate::error::ObjectError;
use crate::retention::remove_before_base;
use crate::runner::Store;
use crate::state;

const DAY_SECONDS: u64 = 86_400;
/// The time from a notice to the removal, unless the backup has a retention period.
const NOTICE_SECONDS: u64 = 30 * DAY_SECONDS;
/// The length of the last part of the notice period. The cluster reports itself unhealthy during that part, so that no
/// operator misses the notice.
const LAST_CALL_SECONDS: u64 = 7 * DAY_SECONDS;

/// The objects that announce the deletion of the oldest part of one group's backup.
pub(super) struct Notices<'a> {
    store: &'a Store,
    group: u64,
    /// The retention period of the backup in seconds, if it has one.
    period: Option<u64>,
    /// For each notice, the highest index of an entry or a snapshot that contains an erased attachment, and the Unix
    /// time at which the backup up to there is deleted.
    all: Vec<(u64, u64)>,
}

impl<'a> Notices<'a> {
    pub(super) async fn read(
        store: &'a Store,
        group: u64,
        period: Option<u64>,
    ) -> Result<Self, ObjectError> {
        let (prefix, wait) = (Kind::Notice.prefix(group), period.unwrap_or(NOTICE_SECONDS));
        let (suffix, mut all) = (format!("-{wait:020}"), Vec::new());
        for Listed { name, written, .. } in store.list_all(&prefix).await? {
            let index = (name.strip_prefix(&prefix)).and_then(|rest| rest.strip_suffix(&suffix));
            if let Some(index) = index.and_then(|index| index.parse().ok()) {
                all.push((index, written.saturating_add(wait)));
            } else if let Err(error) = store.perform(Task::Delete { name: name.clone() }).await {
                return Err(ObjectError::of_task(&name, error));
            }
        }
        Ok(Self {
            all,
            store,
            group,
            period,
        })
    }

    /// Deletes the parts of the backup whose period of notice has ended.
    pub(super) async fn carry_out(&self) -> Result<(), ObjectError> {
        let (store, group) = (self.store, self.group);
        let due = self.all.iter().filter(|(_, at)| *at <= store.second());
        let Some(upto) = due.map(|(index, _)| *index).max() else {
            return Ok(());
        };
        let (objects, _) = store.list(&segments_of(group), "").await?;
        let firsts = (objects.iter()).filter_map(|one| Some(range_of(group, &one.name)?.0));
        let states = state::list(store, group).await?;
        let mut indexes = firsts.chain(states.iter().map(|state| state.index));
        if indexes.all(|index| index > upto) {
            return Ok(());
        }
        let Some(base) = remove_before_base(store, group, upto).await? else {
            return Ok(());
        };
        let manifest = store.manifest(Manifest::empty(group), 0..=base).await?;
        // Keep the newest stored entry, because a leader compares its own log with that entry.
        let cut = base.min(manifest.last_index().saturating_sub(1));
        if let Some(line) = manifest.holding(cut).filter(|line| cut < line.segment.last) {
            segments::shorten(store, manifest.clone(), *line, cut + 1).await?;
        }
        let truncated = store.port.truncate_log(manifest, cut, store.second()).await;
        truncated.map_err(|error| ObjectError::of_job(&segments_of(group), error))
    }

    /// Announces that the backup up to this index will be deleted, unless that was announced before. Returns
    /// the warning for the operator.
    pub(super) async fn give(&self, index: u64) -> Result<ObjectError, ObjectError> {
        let (store, now) = (self.store, self.store.second());
        let wait = self.period.unwrap_or(NOTICE_SECONDS);
        let name = format!("{}{index:020}-{wait:020}", Kind::Notice.prefix(self.group));
        let covering = self.all.iter().filter(|(upto, _)| *upto >= index);
        let until = match covering.map(|(_, at)| *at).min() {
            Some(at) => at,
            None => {
                super::create_empty(store, &name).await?;
                now.saturating_add(wait)
            }
        };
        let days = until.saturating_sub(now).div_ceil(DAY_SECONDS);
        let is_last_call = self.period.is_none() && until <= now + LAST_CALL_SECONDS;
        Ok(ObjectError::InClear {
            name,
            days,
            is_last_call,
        })
    }
}
