//! `quorate backup verify --replay`, which verifies a backup by rebuilding its groups one at a time.

use std::collections::BTreeSet;

use admin::words::{count, display_nanos};
use backup::catalog::{self, Route};
use engine::clock::SystemClock;
use engine::restore::restorer;
use indicatif::{ProgressBar, ProgressStyle};
use jiff::tz::TimeZone;
use serde::Serialize;

use super::Session;
use crate::catalogue::{disk, usage};
use crate::failure::Failure;
use crate::instants::{TypedTime, display_instant};
use crate::verbs::restore;

/// A replay in which every group reached the same digest (state hash) as in the cluster.
#[derive(Serialize)]
pub(super) struct Replayed {
    time: String,
    /// The time of the restore point up to which the groups were replayed.
    moment: String,
    /// The measured duration.
    nanoseconds: u64,
    groups: Vec<ReplayedGroup>,
}

#[derive(Serialize)]
struct ReplayedGroup {
    group: u64,
    /// The index of the stored snapshot from which the replay began, or 0 for the empty ledger.
    base: u64,
    /// The number of entries that were applied. If it is 0, the stored snapshot's own digest was
    /// compared.
    entries: u64,
}

/// Returns the last nanosecond of the time in `--at`, which is how `quorate backup restore` interprets that flag too.
pub(super) fn time(typed: &TypedTime) -> Result<u64, Failure> {
    let span = typed.resolve(&TimeZone::UTC, SystemClock.wall());
    let span = span.map_err(|cause| Failure::new(&usage::COMMAND_LINE, cause, "--at"))?;
    Ok(span.last)
}

impl Session {
    /// Returns the route (the stored objects to replay) that restores a time. Fails if `only` names
    /// a group that the backup lacks.
    pub(crate) fn route(
        &mut self,
        at: Option<u64>,
        only: Option<u64>,
        lost: &BTreeSet<String>,
    ) -> Result<Route, Failure> {
        let route = self.run(async |store| catalog::route_avoiding(store, at, lost).await);
        let route = route.map_err(|error| self.refusal(error))?;
        let groups = route.groups.len() as u64;
        match only.filter(|group| *group >= groups) {
            None => Ok(route),
            Some(group) => {
                let cause = format!(
                    "the backup has {}, and no group {group}",
                    count(groups, "group")
                );
                let fix = vec![format!("give a group below {groups}, or leave --group out")];
                Err(Failure::new(&usage::VALUES_CONTRADICT, cause, "--group").with_fix(fix))
            }
        }
    }

    /// Replays all groups from the backup along `route`, or just the group `only`.
    pub(super) fn replay(&mut self, route: &Route, only: Option<u64>) -> Result<Replayed, Failure> {
        let style = ProgressStyle::with_template("replaying {msg}: {bytes}, {bytes_per_sec}");
        let bar = ProgressBar::no_length().with_style(style.expect("the template is valid"));
        let (began, mut groups, has_keys) = (SystemClock.now().0, Vec::new(), self.has_keys);
        let location = std::env::temp_dir().display().to_string();
        let parts = (0..).zip(&route.groups);
        for (group, part) in parts.filter(|(group, _)| only.is_none_or(|only| only == *group)) {
            let dir = crate::private::temporary_folder("quorate-replay-");
            let dir = dir.map_err(|error| {
                let fix = vec!["set TMPDIR to a folder with room for the largest group".to_owned()];
                Failure::new(&disk::FOLDER_UNUSABLE, error.to_string(), &location).with_fix(fix)
            })?;
            bar.set_message(format!("group {group}"));
            let proof = self.run(async |store| {
                let progress = |bytes| bar.inc(bytes);
                let mut copy = restorer(None)?.copy(route, group, dir.path(), has_keys)?;
                copy.advance(store, route, &progress).await
            });
            let locations = format!("{}, replayed in {location}", self.address);
            proof.map_err(|error| restore::failure(&error, &location).at(&locations))?;
            let base = part.base.map_or(0, |base| base.index);
            let entries = part.mark.index - base;
            groups.push(ReplayedGroup {
                group,
                base,
                entries,
            });
        }
        bar.finish_and_clear();
        Ok(Replayed {
            time: display_instant(route.time),
            moment: display_instant(route.moment.time()),
            nanoseconds: SystemClock.now().0 - began,
            groups,
        })
    }
}

impl Replayed {
    pub(super) fn line(&self) -> String {
        let entries: u64 = self.groups.iter().map(|group| group.entries).sum();
        format!(
            "replayed {} with {entries} log entries up to the restore point {}: every digest is the cluster's; measured: {} on one core",
            count(self.groups.len() as u64, "group"),
            self.moment,
            display_nanos(self.nanoseconds),
        )
    }
}
