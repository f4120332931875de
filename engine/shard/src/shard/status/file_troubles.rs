//! The problems (troubles) that a core reports about its files: it lacks a resource to open them, a
//! file is damaged, a snapshot lacks one of its chapter files, or files of old transfers (old history) are missing.

use machine::ids::Time;
use wal::Shortage;
use wal::archive::{FileKind, Name};

use crate::group::chapter_list::ChapterList;
use crate::group::manifest::chapter_name;
use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::kinds;
use crate::metrics::trouble::Trouble;
use crate::shard::status::{ShardView, condition};
use crate::snapshot::old_history;

const FETCH_CHAPTER: &str = "start all nodes of the cluster: the chapter is fetched from any that has it. \
    If none has, stop this node and put the file back from a backup";

const AWAIT_REPAIR: &str = "the node repairs the file from its memory, a peer or the object store. If this lasts, free \
    disk space and start all nodes, or restart this node so that it replays its log. Look for the device in dmesg";

const FIND_HISTORY: &str = "start all nodes of the cluster with their usual --cold and keys. If the cluster has a \
    new object store, or was restored in place, name each earlier store in turn in --cold-previous. Otherwise \
    put the object back from a replica of the bucket. If it is gone for good, run `quorate backup accept-loss`";

const AWAIT_HISTORY: &str =
    "wait, and keep the other nodes and any store in --cold-previous until this has ended";

const CONFIRM_HISTORY: &str = "keep every earlier store until this has ended. If it lasts, give all nodes the same \
    --cold and its keys, name the earlier store in --cold-previous, and read the store's last error";

const REPAIR_STORE: &str = "keep all nodes and their disks, and read the store's last error: the nodes upload the \
    files again as soon as the store takes them";

/// Returns the troubles of a group whose old history is missing from a place that should have it.
fn history_troubles(replica: &Replica) -> Vec<Trouble> {
    let Some(report) = replica.machine.old_history().map(|old| old.report()) else {
        return Vec::new();
    };
    let (group, mut found) = (replica.group.0, Vec::new());
    let mut add = |what, text: &str, what_to_do| {
        found.push(Trouble {
            group: Some(group),
            ..Trouble::failure(what, format!("group {group}: {text}"), what_to_do)
        });
    };
    if let Some(name) = report.lost_file.map(|file| chapter_name(group, file)) {
        let mut text = format!("no node and no store that answers has {name}");
        if report.rows_lost > 0 {
            text += &format!(", and {} rows cannot be read", report.rows_lost);
        }
        add(kinds::HISTORY_MISSING, &text, FIND_HISTORY);
    }
    if old_history::lacks_rows(replica) {
        let text = "some old history is neither on this disk nor in the object store";
        add(kinds::HISTORY_INCOMPLETE, text, AWAIT_HISTORY);
    } else if report.is_unconfirmed && report.lost_file.is_none() {
        let text = "some old history is not on this disk, and the store in --cold has not shown it";
        add(kinds::HISTORY_UNCONFIRMED, text, CONFIRM_HISTORY);
    }
    if let files @ 1.. = report.files_unrepaired {
        let text = format!("the object store has lost {files} file(s) of the old history");
        add(kinds::STORE_DAMAGED, &text, REPAIR_STORE);
    }
    found
}

impl ShardView<'_> {
    /// Adds the file-related troubles to `found`. If the log is reported as full when in fact the node lacks
    /// descriptors, memory or permissions, that report is rewritten to name the true cause.
    pub(super) fn add_file_troubles(
        &self,
        found: &mut Vec<Trouble>,
        replicas: &[Replica],
        since: &impl Fn(Time) -> Option<u64>,
    ) {
        let is_full = self.metrics.condition.room == SpaceLeft::Full;
        if let Some(shortage) =
            condition::shortage(self.log_shortage, self.snapshots).filter(|_| is_full)
            && let Some(full) = found.iter_mut().find(|one| one.what == kinds::LOG_FULL)
        {
            full.text = format!("the log is full and writes are refused, because {shortage}");
            full.what_to_do = remedy(shortage).to_owned();
        }
        let files_fail = |file: String, shortage, is_failure, since_ns| Trouble {
            is_failure,
            since_ns,
            ..Trouble::warning(
                kinds::FILES_FAIL,
                format!("{file} cannot be opened: {shortage}"),
                remedy(shortage),
            )
        };
        if let Some(shortage) = self.log_shortage {
            let file = "the next segment of the log".to_owned();
            found.push(files_fail(file, shortage, true, None));
        } else if let Some(one) = self.snapshots.maintenance.shortages.lasting {
            let (file, since_ns) = (one.name.to_string(), since(one.since));
            found.push(files_fail(file, one.shortage, one.holds_up, since_ns));
        }
        let room = limits::TROUBLES_MAX.saturating_sub(found.len());
        found.extend(replicas.iter().flat_map(history_troubles).take(room));
        let room = limits::TROUBLES_MAX.saturating_sub(found.len());
        found.extend(self.damaged_files(replicas).take(room).map(|(name, at)| {
            let text = format!("group {}: {name} is damaged on the disk", name.group);
            Trouble {
                group: Some(name.group),
                since_ns: at.and_then(since),
                ..Trouble::failure(kinds::REPLICA_DAMAGED, text, AWAIT_REPAIR)
            }
        }));
        let incomplete = replicas.iter().filter(|one| one.files.lacks_chapters());
        let room = limits::TROUBLES_MAX.saturating_sub(found.len());
        found.extend(incomplete.take(room).map(|replica| Trouble {
            group: Some(replica.group.0),
            since_ns: since(replica.damaged_since),
            ..Trouble::failure(kinds::REPLICA_DAMAGED, lacking(replica), FETCH_CHAPTER)
        }));
    }

    /// Returns the damaged files that these replicas still need. Each comes with the time of its discovery, unless it
    /// was discovered at startup.
    fn damaged_files(&self, replicas: &[Replica]) -> impl Iterator<Item = (Name, Option<Time>)> {
        let chapters = self.snapshots.chapter_scrub.damaged.iter();
        let faults = self.metrics.faults.iter();
        let segments =
            faults.filter(|it| it.name.kind == FileKind::Sealed && it.why.shortage().is_none());
        let is_needed = |replica: &Replica, Name { kind, number, .. }| match kind {
            FileKind::Chapter => replica.files.chapters.chapter(number).is_some(),
            _ => {
                number < replica.raft.first_index().0 && replica.files.sealed.reach(number) < number
            }
        };
        (chapters.map(|(name, at)| (*name, Some(*at))))
            .chain(segments.map(|fault| (fault.name, None)))
            .filter(move |(name, _)| {
                let replica = replicas.iter().find(|one| one.group.0 == name.group);
                replica.is_some_and(|replica| is_needed(replica, *name))
            })
    }
}

fn lacking(replica: &Replica) -> String {
    let (group, files) = (replica.group, &replica.files);
    let manifest = files.manifest.as_ref();
    match manifest.and_then(|manifest| files.missing(manifest).next()) {
        Some((name, _)) => {
            format!("group {group}: {name} is damaged, and this replica serves nothing without it")
        }
        None => format!("group {group}: this replica serves nothing until its state is loaded"),
    }
}

fn remedy(shortage: Shortage) -> &'static str {
    match shortage {
        Shortage::Descriptors => {
            "raise the limit of open files: prlimit --pid PID --nofile=1048576, and LimitNOFILE in the unit; the node tries again by itself"
        }
        Shortage::Rights => {
            "give the data folder and all its files to the node's user: chown -R USER FOLDER; the node tries again by itself"
        }
        _ => {
            "run `sysctl -w vm.max_map_count=16777216`, and check the limit of the address space (ulimit -v); the node tries again by itself"
        }
    }
}
