//! The troubles of a core that cannot open files for lack of a resource, or cannot load a snapshot
//! for lack of a chapter.

use raft::ids::Time;
use wal::{Device, Shortage};

use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::kinds;
use crate::metrics::report::Trouble;
use crate::shard::Shard;

const FETCH_CHAPTER: &str = "start all nodes of the cluster: the chapter is fetched from any that has it. \
    If none has, stop this node and put the file back from a backup";

impl<D: Device, T, M> Shard<D, T, M> {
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
