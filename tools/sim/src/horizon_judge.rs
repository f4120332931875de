//! Checks where the old history is stored, and damages its files. *Old history* is the past transfers
//! that have left memory. They are kept in immutable files called *chapters*.
//!
//! - No node removes a chapter that the object store lacks.
//! - When a run has ended, every chapter is on a majority of its group's nodes or in the store.
//! - By then, each replica memory-maps only its newest chapters, and stays within its disk limit.
//!
//! The replicas' replies are not checked here, but against the reference ledger in
//! [`crate::chronicle`].

use std::collections::{BTreeMap, BTreeSet};

use machine::old_history::{INDEX_FILES, Report};
use machine::state_machine::StateMachine;
use wal::archive::{FileKind, Name};

use crate::chance::Chance;
use crate::machine::SMALL_CHAPTER_ROWS;
use crate::node::Node;
use crate::plan::Plan;
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::world::World;

const MILLISECOND: u64 = 1_000_000;

/// The time after a run within which replicas must have finished indexing, uploading and evicting their
/// chapters. A request to the store may back off for half a minute.
const SETTLED_NS: u64 = 90_000 * MILLISECOND;

/// The number of chapters that one index volume (an index file) covers. These chapters enter and leave
/// the old history together.
const VOLUME: usize = 8;

/// The most chapter files that a replica may have memory-mapped after its maintenance is done. That is
/// the chapters of two complete index volumes, plus those of the volume being filled.
const MAPPED_MAX: u64 = 3 * VOLUME as u64;

const KEPT: &str = "every row is on a quorum or in the store";
const BOUNDED: &str = "local files are bounded";

fn broken(promise: &str, scope: Scope, how: &str) -> Broken {
    let Scope { cluster, group } = scope;
    Broken::Panicked(format!(
        "{promise}: cluster {cluster}, group {group}: {how}"
    ))
}

/// Returns the limit, in bytes, on the old history that a node of this run keeps on its disk, or `None`
/// if there is no limit.
pub(crate) fn disk_limit(plan: &Plan, node: usize) -> Option<u64> {
    if plan.has(Trait::StoreLosses) {
        return Some(crate::stack::stores::disk_limit(plan, node));
    }
    let limits = [None, Some(0), Some(0), Some(200 << 10)];
    let limit = Chance::named(plan.seed, "old history").pick(&limits);
    limit.filter(|_| plan.has(Trait::Horizon) && plan.has_backup())
}

const fn is_chapter(name: &Name) -> bool {
    matches!(name.kind, FileKind::Chapter) && name.number < INDEX_FILES
}

impl Node {
    /// Returns the chapters that no snapshot needs any more, with their lengths.
    fn old_chapters(&self) -> impl Iterator<Item = (Name, u64)> {
        let files = self.stores.iter().flat_map(|store| store.retired());
        files.filter(|(name, _)| is_chapter(name))
    }

    fn chapters(&self) -> BTreeSet<Name> {
        let newer = self.stores.iter().flat_map(|store| store.names());
        let old = self.old_chapters().map(|(name, _)| name);
        newer.filter(is_chapter).chain(old).collect()
    }

    fn is_stored(&self, name: Name) -> bool {
        let store = self.object_store.as_ref();
        // A group that was split off another shares the files from before the split.
        let first = if name.group < self.founding_groups {
            name.group
        } else {
            0
        };
        store.is_some_and(|store| {
            (first..=name.group).any(|group| store.has_old_file(group, name.number))
        })
    }

    pub(crate) fn old_history(&self, scope: Scope) -> Option<Report> {
        Some(self.replica(scope)?.machine.old_history()?.report())
    }
}

impl World {
    /// Checks the chapters that have left the disks since the last call, and sometimes damages a file.
    pub(crate) fn watch_old_history(&mut self) -> Result<(), Broken> {
        for number in (0..self.nodes.len())
            .filter(|_| self.plan.has(Trait::Horizon))
            .collect::<Vec<_>>()
        {
            let node = &self.nodes[number];
            let old = node.old_chapters().map(|(name, _)| name).collect();
            let before = self.sealed_judges.old_chapters.insert(number, old);
            let gone = &before.unwrap_or_default() - &node.chapters();
            let has_moved = |name: &Name| {
                self.plan.asked.has_pools()
                    && self
                        .nodes_of(node.cluster)
                        .iter()
                        .filter(|other| other.chapters().contains(name))
                        .count()
                        > 1
            };
            if let Some(name) = gone
                .iter()
                .find(|name| !node.is_stored(**name) && !has_moved(name))
            {
                let (cluster, group) = (node.cluster, name.group);
                let how = format!("node {number} has removed chapter {}", name.number);
                return Err(broken(KEPT, Scope { cluster, group }, &how));
            }
            if !gone.is_empty() {
                self.note_action(number, "old-history-evicted");
            }
            if !self.is_calm && !self.plan.asked.faults.is_empty() && self.chance.permille(500) {
                self.damage_old_file(number);
            }
        }
        Ok(())
    }

    /// Flips bits in a file of old history. It chooses only files that the object store also has.
    fn damage_old_file(&mut self, number: usize) {
        let (node, chance) = (&self.nodes[number], &mut self.chance);
        let disk = &node.stores[chance.place(node.stores.len())];
        let mut files = disk.retired();
        files.retain(|(name, length)| *length > 0 && node.is_stored(*name));
        if !files.is_empty() {
            disk.edit(chance.pick(&files).0, |bytes| {
                for _ in 0..chance.magnitude(1, 256) {
                    let at = chance.place(bytes.len());
                    bytes[at] ^= 1 << chance.below(8);
                }
            });
            self.note_action(number, "old-file-damaged");
        }
    }

    /// Waits until the old history of every group is where it should be.
    pub(crate) fn judge_old_history(&mut self) -> Result<(), Broken> {
        if !self.plan.has(Trait::Horizon) {
            return Ok(());
        }
        let (scopes, until) = (Vec::from_iter(self.scopes()), self.now + SETTLED_NS);
        while let Err(broken) = scopes.iter().try_for_each(|it| self.judge_copies(*it)) {
            if self.now > until {
                return Err(broken);
            }
            self.run_until(self.now + 200 * MILLISECOND)?;
        }
        for scope in scopes {
            let nodes = self.nodes_of(scope.cluster).into_iter();
            let reports = Vec::from_iter(nodes.filter_map(|node| node.old_history(scope)));
            if reports.iter().any(|report| report.horizon > 0) {
                self.note_action(0, "horizon-moved");
            }
            if reports.iter().any(|report| report.remote_reads > 0) {
                self.note_action(0, "old-history-fetched");
            }
        }
        Ok(())
    }

    fn judge_copies(&self, scope: Scope) -> Result<(), Broken> {
        let (members, mut nodes) = (self.members_of(scope), self.nodes_of(scope.cluster));
        nodes.retain(|node| members.as_ref().is_none_or(|all| all.contains(&node.id)));
        let (mut copies, mut rows) = (BTreeMap::<u64, usize>::new(), 0);
        for node in &nodes {
            // A replica that has applied no entry has no report.
            let Some(report) = node.old_history(scope) else {
                continue;
            };
            self.judge_bounds(node, scope, &report)?;
            rows = rows.max(report.rows - report.rows_in_memory);
            for name in node.chapters().iter().filter(|it| it.group == scope.group) {
                *copies.entry(name.number).or_default() += 1;
            }
        }
        let is_kept = |number: &u64| {
            let name = shard::group::manifest::chapter_name(scope.group, *number);
            copies.get(number).is_some_and(|it| 2 * it > nodes.len()) || nodes[0].is_stored(name)
        };
        let end = copies.last_key_value().map_or(0, |(last, _)| last + 1);
        let kept = ((0..end).filter(is_kept).count() * SMALL_CHAPTER_ROWS) as u64;
        match kept >= rows {
            true => Ok(()),
            false => Err(broken(KEPT, scope, &format!("only {kept} of {rows} are"))),
        }
    }

    fn judge_bounds(&self, node: &Node, scope: Scope, report: &Report) -> Result<(), Broken> {
        // Chapters above the horizon, where the old history ends, are not counted. A restore may leave
        // such chapters from after the restored time, until new ones replace them.
        let end = report.horizon / SMALL_CHAPTER_ROWS as u64;
        let own = (node.old_chapters())
            .filter(|(name, _)| name.group == scope.group && name.number < end);
        // The chapters of the newest index volume are not counted, because a snapshot may still
        // need some.
        let bytes: u64 = Vec::from_iter(own)
            .iter()
            .rev()
            .skip(VOLUME)
            .map(|it| it.1)
            .sum();
        let shard = node.shard_of(scope.group).expect("it has reported");
        let on_core = shard
            .replicas()
            .iter()
            .filter(|one| !one.is_vacant())
            .count();
        let groups = match self.plan.asked.has_pools() {
            true => node.groups.min((on_core * node.cores.len()) as u64),
            false => node.groups,
        };
        let limit = (node.disk_limit).map_or(u64::MAX, |limit| limit / groups.max(1));
        if bytes > limit || !report.is_complete || report.chapters_mapped > MAPPED_MAX {
            let status = self.status_text(scope.cluster);
            let how = format!(
                "node {} keeps {bytes} bytes: {report:?}\n{status}",
                node.number
            );
            return Err(broken(BOUNDED, scope, &how));
        }
        Ok(())
    }
}
