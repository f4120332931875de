//! Checks a cluster whose store has lost objects, once the faults have ended.
//!
//! - A node that reports no problem has every old row on its disk or in its own store.
//! - If the nodes are configured with different stores, the cluster is reported as unhealthy.
//! - With the right settings, the cluster becomes healthy. The store gets back every file that some
//!   node has or that can be rebuilt from the log. A node without a disk limit gets back all its files.
//! - Rows of which no copy exists are reported as lost.
//! - In the end the backup can restore all rows. It can also restore an early time of the run, unless
//!   that time has expired.

use std::collections::BTreeSet;

use shard::clock::Clock;
use shard::group::manifest::chapter_name;
use shard::metrics::report::CoreReport;

use super::copies::{chapters_on, version_on};
use super::{LOOK_NS, SETTLED_NS, StoreRun, broken};
use crate::machine::SMALL_CHAPTER_ROWS;
use crate::node::Node;
use crate::object_store::{File, SimObjectStore, Version, file_of};
use crate::stack::SECOND;
use crate::stack::restore::{Restorer, empty_stores};
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The time for which a check must pass without a break, so that a report that flickers fails.
const STEADY_NS: u64 = 3 * SECOND / 2;

/// The interval at which the operator reads `status` while waiting for the cluster to become healthy.
const ADVICE_NS: u64 = 15 * SECOND;

const TRUE: &str = "health is true of old rows";
const REPAIRED: &str = "what anybody has comes back";
const RESTORABLE: &str = "the backup can be restored";

impl World {
    /// Returns the highest horizon (the row at which old history ends) that any running node reports
    /// for a group.
    pub(super) fn horizon_of(&self, group: u64) -> u64 {
        let reports =
            (self.nodes.iter()).filter_map(|node| node.old_history(Scope { cluster: 0, group }));
        reports.map(|report| report.horizon).max().unwrap_or(0)
    }

    /// Returns the kinds of the failures that a node reports.
    fn troubles_of(&self, node: &Node) -> BTreeSet<String> {
        let (clock, mut troubles) = (node.clock.at(self.now), BTreeSet::new());
        for core in &node.cores {
            let mut report = CoreReport::default();
            core.shard.report(&mut report, clock.now(), clock.wall());
            let failures = report.troubles.iter().filter(|it| it.is_failure);
            troubles.extend(failures.map(|trouble| trouble.what.clone()));
        }
        troubles
    }
}

impl StoreRun<'_> {
    /// Returns the chapters (immutable files) of old history, except those that the operator has
    /// accepted as lost.
    pub(super) fn old_chapters(&self) -> Vec<File> {
        let of_group = |Scope { group, .. }| {
            let end = self.world.horizon_of(group) / SMALL_CHAPTER_ROWS as u64;
            (0..end).map(move |chapter| (group, chapter))
        };
        let all = self.world.scopes().flat_map(of_group);
        all.filter(|file| !self.is_given_up(*file)).collect()
    }

    /// Returns the chapters of old history that have no intact copy on any disk or in any store.
    pub(super) fn gone(&self) -> Vec<File> {
        let mut stored = self.store.readable();
        stored.extend(
            self.world.nodes[0]
                .previous_store
                .iter()
                .flat_map(SimObjectStore::readable),
        );
        self.only_beyond(&stored)
    }

    /// Returns the old chapters that have no intact copy on any disk or in `stored`.
    pub(super) fn only_beyond(&self, stored: &BTreeSet<Version>) -> Vec<File> {
        let mut gone = self.old_chapters();
        gone.retain(|file| {
            !self.copies.is_on_a_disk(*file) && !self.copies.is_among(*file, stored)
        });
        gone
    }

    /// Lets the world run until a check has passed continuously for `STEADY_NS`.
    fn await_steady(&mut self, check: impl Fn(&Self) -> Result<(), Broken>) -> Result<(), Broken> {
        let (began, mut failed_at) = (self.world.now, self.world.now);
        while self.world.now < failed_at + STEADY_NS {
            if self.rebuild() {
                self.world.note_action(0, "chapter-rebuilt");
            }
            self.pass(LOOK_NS)?;
            match check(self) {
                Ok(()) => {}
                Err(Broken::Panicked(how)) if self.world.now > began + SETTLED_NS => {
                    return Err(Broken::Panicked(format!("{how}\n{}", self.describe())));
                }
                Err(_) => failed_at = self.world.now,
            }
            if failed_at == self.world.now && (failed_at - began).is_multiple_of(ADVICE_NS) {
                self.follow_advice()?;
            }
        }
        Ok(())
    }

    pub(super) fn describe(&self) -> String {
        let replicas = self.world.scopes().flat_map(|it| self.world.describe(it));
        let replicas = Vec::from_iter(replicas).join("\n");
        format!("{}{replicas}", self.world.status_text(0))
    }

    /// Waits until every node that cannot read some row reports that.
    pub(super) fn await_true_health(&mut self) -> Result<(), Broken> {
        self.await_steady(Self::judge_health)
    }

    fn judge_health(&self) -> Result<(), Broken> {
        let chapters = self.old_chapters();
        for node in &self.world.nodes {
            let stored = node
                .object_store
                .as_ref()
                .map(SimObjectStore::readable)
                .unwrap_or_default();
            let lacks = |file: &&File| {
                !self.copies.is_on(node.number, **file) && !self.copies.is_among(**file, &stored)
            };
            if let Some((group, chapter)) = chapters.iter().find(lacks)
                && self.world.troubles_of(node).is_empty()
            {
                let how = format!(
                    "node {} has no trouble, and neither its disk nor its store has chapter {chapter} of group {group}",
                    node.number
                );
                return Err(broken(TRUE, how));
            }
        }
        let stores = Vec::from_iter(self.world.nodes.iter().flat_map(|it| &it.object_store));
        match stores.iter().any(|it| !it.is_same(stores[0])) && self.world.is_healthy(0) {
            true => Err(broken(
                TRUE,
                "status is healthy, and the nodes have different stores",
            )),
            false => Ok(()),
        }
    }

    /// Ends the faults, and waits until the cluster has repaired itself. Accepts the losses that the cluster reports.
    pub(super) fn settle(&mut self) -> Result<(), Broken> {
        self.end_faults()?;
        loop {
            self.await_steady(|run| run.judge_health().and_then(|()| run.judge_repairs()))?;
            match self.gone().first() {
                Some((group, _)) => self.accept_loss(*group)?,
                None => return Ok(()),
            }
        }
    }

    fn judge_repairs(&self) -> Result<(), Broken> {
        let (gone, stored) = (self.gone(), self.store.readable());
        if let Some((group, chapter)) = gone.iter().find(|file| self.is_in_log(file.0, file.1)) {
            let how = format!("only the log has chapter {chapter} of group {group}");
            return Err(broken(REPAIRED, how));
        } else if let Some((group, chapter)) = gone.first() {
            let is_reported = |node| self.world.troubles_of(node).contains("history_missing");
            return match self.world.nodes.iter().any(is_reported) {
                true => Ok(()),
                false => Err(broken(
                    TRUE,
                    format!("nobody has or misses chapter {chapter} of group {group}"),
                )),
            };
        }
        let chapters = self.old_chapters();
        let unstored = chapters
            .iter()
            .find(|it| !self.copies.is_among(**it, &stored));
        let missing = self.copies.stored.difference(&stored).map(|(file, _)| file);
        let missing = missing.filter(|file| !self.is_given_up(**file));
        if let Some((group, file)) = unstored.into_iter().chain(missing).next() {
            return Err(broken(
                REPAIRED,
                format!(
                    "the store lacks file {file:#x} of group {group}; {}",
                    self.store.describe_copies((*group, *file))
                ),
            ));
        }
        for node in self.world.nodes.iter().filter(|it| it.disk_limit.is_none()) {
            if let Some((group, chapter)) = chapters
                .iter()
                .find(|it| !self.copies.is_on(node.number, **it))
            {
                let how = format!(
                    "node {} has no limit, and lacks chapter {chapter} of group {group}",
                    node.number
                );
                return Err(broken(REPAIRED, how));
            }
        }
        match self.load.is_done() && self.world.is_healthy(0) {
            true => Ok(()),
            false => Err(broken(
                REPAIRED,
                "the cluster is unhealthy, or refuses new transfers",
            )),
        }
    }

    /// Checks the backup of a cluster that has settled.
    pub(super) fn judge_end(&mut self) -> Result<(), Broken> {
        self.await_steady(|run| {
            run.judge_restore_point()
                .and_then(|()| run.judge_irreplaceable_indexes())
        })?;
        self.judge_forgotten()?;
        // Deletes a chapter that can be rebuilt from the stored log, because the restore must
        // succeed without it.
        let lost = (
            0,
            self.chance
                .below(self.world.horizon_of(0) / SMALL_CHAPTER_ROWS as u64),
        );
        if self.accepted.is_empty() && self.is_restorable_without(lost.0, lost.1) {
            let names = self.store.old_objects();
            let copies = names.iter().filter(|name| file_of(name) == Some(lost));
            copies.for_each(|name| self.store.lose(name));
        }
        for time in [None].into_iter().chain(self.kept_time.map(Some)) {
            self.judge_restore(time)?;
        }
        Ok(())
    }

    /// Checks that an index file is uploaded again if the store has lost it and a disk still has it.
    ///
    /// The check covers only indexes over both lost and surviving chapters, because a restore cannot
    /// rebuild those.
    fn judge_irreplaceable_indexes(&self) -> Result<(), Broken> {
        let stored = self.store.readable();
        let mut missing = self.copies.stored.difference(&stored);
        let is_on_a_disk = |(file, hash): &Version| {
            let mut disks = self.world.nodes.iter().flat_map(|node| &node.stores);
            disks.any(|disk| version_on(disk, chapter_name(file.0, file.1)).1 == *hash)
        };
        match missing.find(|one| self.is_irreplaceable(one.0) && is_on_a_disk(one)) {
            Some(((group, file), _)) => Err(broken(
                REPAIRED,
                format!("the store lacks the index {file:#x} of group {group}"),
            )),
            None => Ok(()),
        }
    }

    fn judge_restore_point(&self) -> Result<(), Broken> {
        let is_backed_up = |scope| {
            let (index, time) = self.world.last_change(scope);
            self.world.has_restore_point_after(scope, index, time)
        };
        match self.world.scopes().all(is_backed_up) {
            true => Ok(()),
            false => {
                let processes = self.world.stack.iter().flat_map(|stack| &stack.processes);
                let obstacles =
                    processes.filter_map(|it| it.as_ref()?.restore_points.as_ref()?.obstacle());
                let how = format!(
                    "no moment has the last transfers: {:?}",
                    Vec::from_iter(obstacles)
                );
                Err(broken(RESTORABLE, how))
            }
        }
    }

    /// Restores this time or the newest restore point, and checks the digests and every chapter.
    fn judge_restore(&self, time: Option<u64>) -> Result<(), Broken> {
        let (restorer, disks) = (Restorer::new(self.world, 0), empty_stores(1));
        let restored = self
            .store
            .inspect(async |it| restorer.restore(it, time, disks).await);
        let restored = restored.map_err(|error| {
            let given_up = self
                .accepted
                .iter()
                .map(|(group, it)| (group, it.first.get()..it.end.get()));
            let given_up = Vec::from_iter(given_up);
            broken(
                RESTORABLE,
                format!("{error}; the time is {time:?}, and the accepted losses are {given_up:?}"),
            )
        })?;
        let disk = &restored.stores[0];
        let versions = chapters_on(disk)
            .map(|(name, _)| version_on(disk, name))
            .collect();
        for (scope, group) in self.world.scopes().zip(&restored.groups) {
            let then = self.world.chronicle.books(scope, |all| {
                all.range(..=group.cut)
                    .next_back()
                    .map(|(_, it)| it.audit.digest.get())
            });
            let is_short = time.is_none() && group.cut < self.world.last_change(scope).0;
            if is_short || then.is_some_and(|digest| digest != group.digest_at_cut) {
                let how = format!(
                    "{scope} is restored wrongly or too short, up to entry {} at {}; its last change is {:?}, and {:?} was passed over",
                    group.cut,
                    restored.route.time,
                    self.world.last_change(scope),
                    restored.route.passed_over
                );
                return Err(broken(RESTORABLE, how));
            }
        }
        let mut chapters = self.old_chapters().into_iter().filter(|_| time.is_none());
        match chapters.find(|file| !self.copies.is_among(*file, &versions)) {
            Some((group, chapter)) => Err(broken(
                RESTORABLE,
                format!("the restored node lacks chapter {chapter} of group {group}"),
            )),
            None => Ok(()),
        }
    }
}
