//! The troubles of a core that cannot open files for lack of a resource, cannot load a snapshot
//! for lack of a chapter, or cannot find old history.

use raft::ids::Time;
use raft::state_machine::StateMachine;
use wal::{Device, Shortage};

use crate::group::manifest::chapter_name;
use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::kinds;
use crate::metrics::report::Trouble;
use crate::shard::Shard;
use crate::snapshot::old_history;

const FETCH_CHAPTER: &str = "start all nodes of the cluster: the chapter is fetched from any that has it. \
    If none has, stop this node and put the file back from a backup";

const FIND_HISTORY: &str = "start all nodes of the cluster. If the cluster has a new object store, or was \
    restored in place, name the earlier store in --cold-previous. Otherwise put the object back from \
    a replica of the bucket";

const AWAIT_HISTORY: &str =
    "wait, and keep the other nodes and any store in --cold-previous until this has ended";

/// Returns the trouble of a group that finds no copy of a file of its old history, or still copies it.
fn history_trouble<M: StateMachine>(replica: &Replica<M>) -> Option<Trouble> {
    let group = replica.group.0;
    let (what, text, what_to_do) = match replica.machine.old_history()?.report().lost_file {
        Some(file) => {
            let name = chapter_name(group, file);
            let text = format!("no node and no store that answers has {name}");
            (kinds::HISTORY_MISSING, text, FIND_HISTORY)
        }
        None if old_history::lacks_rows(replica) => {
            let text = "some old history is neither on this disk nor in the object store";
            (kinds::HISTORY_INCOMPLETE, text.to_owned(), AWAIT_HISTORY)
        }
        None => return None,
    };
    Some(Trouble {
        what,
        is_failure: true,
        group: Some(group),
        since_ns: None,
        text: format!("group {group}: {text}"),
        what_to_do,
    })
}

impl<D: Device, T, M: StateMachine> Shard<D, T, M> {
    /// Returns the resource whose lack keeps this core from writing its files.
    pub(in crate::shard) fn shortage(&self) -> Option<Shortage> {
        let lasting = self.snapshots.maintenance.shortages.lasting;
        let of_archive = lasting.filter(|lasting| lasting.holds_up);
        (self.io.wal.shortage()).or(of_archive.map(|lasting| lasting.shortage))
    }

    /// Adds the troubles with files to `found`. If the log is reported as full although the node
    /// lacks descriptors, memory or permissions, that report is rewritten to name the true cause.
    pub(super) fn add_file_troubles(
        &self,
        found: &mut Vec<Trouble>,
        replicas: &[Replica<M>],
        since: &impl Fn(Time) -> Option<u64>,
    ) {
        let is_full = self.metrics.condition.room == SpaceLeft::Full;
        if let Some(shortage) = self.shortage().filter(|_| is_full)
            && let Some(full) = found.iter_mut().find(|one| one.what == kinds::LOG_FULL)
        {
            full.text = format!("the log is full and writes are refused, because {shortage}");
            full.what_to_do = remedy(shortage);
        }
        let files_fail = |file: String, shortage, is_failure, since_ns| Trouble {
            what: kinds::FILES_FAIL,
            is_failure,
            group: None,
            since_ns,
            text: format!("{file} cannot be opened: {shortage}"),
            what_to_do: remedy(shortage),
        };
        if let Some(shortage) = self.io.wal.shortage() {
            let file = "the next segment of the log".to_owned();
            found.push(files_fail(file, shortage, true, None));
        } else if let Some(one) = self.snapshots.maintenance.shortages.lasting {
            let (file, since_ns) = (one.name.to_string(), since(one.since));
            found.push(files_fail(file, one.shortage, one.holds_up, since_ns));
        }
        found.extend(
            replicas
                .iter()
                .filter_map(history_trouble)
                .take(limits::TROUBLES_MAX.saturating_sub(found.len())),
        );
        let incomplete = replicas.iter().filter(|one| one.files.lacks_chapters());
        let room = limits::TROUBLES_MAX.saturating_sub(found.len());
        found.extend(incomplete.take(room).map(|replica| Trouble {
            what: kinds::REPLICA_DAMAGED,
            is_failure: true,
            group: Some(replica.group.0),
            since_ns: since(replica.damaged_since),
            text: lacking(replica),
            what_to_do: FETCH_CHAPTER,
        }));
    }
}

fn lacking<M>(replica: &Replica<M>) -> String {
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
