//! The disk faults: a log loses its tail or is corrupted, or a folder is rolled back or emptied.
//!
//! - In most cases one node lags behind and a second node's disk is damaged. These two start first,
//!   so they form a quorum that lacks acknowledged entries, and they must not elect a leader
//!   without those entries. The third node, which has everything, starts later.

use crate::scenarios::faults::damage::{Log, copy};
use crate::scenarios::faults::lab::Lab;
use crate::scenarios::faults::trouble::Trouble;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The number of batches per group that the lagging node misses.
const BEHIND: u64 = 40;

/// The indexes of the node that lags, the node whose disk is damaged, and the node that has
/// everything.
struct NodeRoles {
    lagging: usize,
    struck: usize,
    whole: usize,
}

/// Overwrites the end of one node's newest log file with zeros.
pub(super) fn zeroed_tail(lab: &mut Lab) -> Result<(), Trouble> {
    let cast = fall_behind(lab, None)?;
    let log = some_log(lab, cast.struck)?;
    let from = log.tail(&mut lab.random);
    let description = log.zero_tail(from)?;
    lab.record(description);
    come_back(lab, &cast, &[])
}

/// Truncates or deletes one node's newest log file.
pub(super) fn cut_tail(lab: &mut Lab) -> Result<(), Trouble> {
    let cast = fall_behind(lab, None)?;
    let log = some_log(lab, cast.struck)?;
    let description = match lab.random.one_of(&[true, false]) {
        true => log.cut_tail(log.tail(&mut lab.random))?,
        false => log.remove_newest()?,
    };
    lab.record(description);
    come_back(lab, &cast, &[])
}

/// Corrupts a different entry of the same group on every node.
pub(super) fn scattered(lab: &mut Lab) -> Result<(), Trouble> {
    lab.await_writes(60)?;
    let all = lab.random.permutation(lab.nodes.count());
    lab.kill(&all)?;
    let group = lab.random.within(0..lab.nodes.target.groups as usize) as u32;
    let core = lab.nodes.target.core_of(group);
    let mut logs: Vec<Log> = Vec::new();
    for &node in &all {
        logs.push(lab.log(node, core)?);
    }
    let before: BTreeSet<_> = logs.iter().flat_map(Log::names).collect();
    for (part, log) in logs.iter().enumerate() {
        // Each node is damaged in a different third of the log, away from the ends of that third,
        // because a corrupt header can also make the following entries unreadable.
        let entries = log.transfers(group.into(), lab.workload.batch());
        let third = entries.len() / logs.len();
        if third < 4 {
            // On a busy machine, this node may have been killed before it had received many
            // entries.
            lab.record("a log lags behind and stays whole".to_owned());
            continue;
        }
        let nth = part * third + lab.random.within(third / 4..third / 2);
        let description = log.damage(entries[nth], &mut lab.random)?;
        lab.record(description);
    }
    let mut after = BTreeSet::new();
    for &node in &all {
        after.extend(lab.log(node, core)?.names());
    }
    if let Some((group, index)) = before.difference(&after).next() {
        let lost = format!("no node shows entry {index} of group {group}: the damage went too far");
        return Err(Trouble::Unsaid(lost));
    }
    all.iter().try_for_each(|&node| lab.start(node, &[]))
}

/// Replaces a node's folder, its logs, or the folder of one core by an earlier copy.
pub(super) fn old_folder(lab: &mut Lab) -> Result<(), Trouble> {
    lab.await_writes(20)?;
    let struck = lab.random.within(0..lab.nodes.count());
    let (folder, kept) = (lab.nodes.folder_of(struck), lab.nodes.folder().join("copy"));
    let taken = |lab: &mut Lab, how: &str| {
        lab.record(format!(
            "copy the folder of {}, {how}",
            lab.nodes.id(struck)
        ));
        copy(&folder, &kept).map_err(Trouble::io("copying a node's folder"))
    };
    if lab.random.one_of(&[true, false]) {
        taken(lab, "which runs")?;
    } else {
        lab.kill(&[struck])?;
        taken(lab, "which is dead")?;
        lab.start(struck, &[])?;
    }
    lab.await_writes(20)?;
    let cast = fall_behind(lab, Some(struck))?;
    let core = lab.random.within(0..lab.nodes.target.cores as usize);
    let part = lab.random.within(0..3);
    let core = format!("core-{core:03}");
    let (description, put_back) = match part {
        0 => ("all of it", replace(&kept, &folder)),
        1 => ("its logs", replace_logs(&kept, &folder)),
        _ => (&*core, replace(&kept.join(&core), &folder.join(&core))),
    };
    put_back.map_err(Trouble::io("putting an old folder back"))?;
    lab.record(format!("put back {description}"));
    come_back(lab, &cast, &[])
}

/// Empties a node's folder, and formats it again with the same node id.
pub(super) fn new_disk(lab: &mut Lab) -> Result<(), Trouble> {
    renew(lab, &[])
}

/// Gives a node an empty folder as `new_disk` does, and starts it with `--lost-disk`.
pub(super) fn lost_disk(lab: &mut Lab) -> Result<(), Trouble> {
    renew(lab, &["--lost-disk"])
}

fn renew(lab: &mut Lab, flags: &[&str]) -> Result<(), Trouble> {
    let cast = fall_behind(lab, None)?;
    let folder = lab.nodes.folder_of(cast.struck);
    fs::remove_dir_all(folder).map_err(Trouble::io("emptying a node's folder"))?;
    lab.format(cast.struck)?;
    lab.record(format!("node {} has a new disk", lab.nodes.id(cast.struck)));
    come_back(lab, &cast, flags)
}

/// Pauses one node while the others accept writes, and then kills all nodes. `struck` may name the
/// node whose disk will be damaged.
fn fall_behind(lab: &mut Lab, struck: Option<usize>) -> Result<NodeRoles, Trouble> {
    let mut order = lab.random.permutation(lab.nodes.count());
    if let Some(struck) = struck {
        order.sort_by_key(|&node| node != struck);
    }
    let cast = NodeRoles {
        struck: order[0],
        lagging: order[1],
        whole: order[2],
    };
    lab.await_writes(20)?;
    lab.pause(cast.lagging)?;
    lab.await_writes(BEHIND)?;
    lab.kill(&order)?;
    Ok(cast)
}

/// Starts the lagging and the damaged node, gives them time to elect a leader wrongly, and then
/// starts the third node. The damaged node gets `flags`.
fn come_back(lab: &mut Lab, cast: &NodeRoles, flags: &[&str]) -> Result<(), Trouble> {
    if lab.random.one_of(&[true, false]) {
        lab.start(cast.struck, flags)?;
        lab.start(cast.lagging, &[])?;
    } else {
        lab.start(cast.lagging, &[])?;
        lab.start(cast.struck, flags)?;
    }
    lab.expose(&[cast.lagging, cast.struck])?;
    lab.start(cast.whole, &[])
}

/// Reads the log of a random core of a node.
fn some_log(lab: &mut Lab, node: usize) -> Result<Log, Trouble> {
    let core = lab.random.within(0..lab.nodes.target.cores as usize) as u32;
    lab.log(node, core)
}

/// Replaces the folder `new` by a copy of the folder `old`.
pub(super) fn replace(old: &Path, new: &Path) -> std::io::Result<()> {
    fs::remove_dir_all(new)?;
    copy(old, new)
}

/// Replaces the log files of each core in `new` by those in `old`, and leaves all other files.
fn replace_logs(old: &Path, new: &Path) -> std::io::Result<()> {
    for core in fs::read_dir(old)?.filter_map(Result::ok) {
        if !core.path().is_dir() {
            continue;
        }
        let there = new.join(core.file_name());
        for file in logs_of(&there)? {
            fs::remove_file(file)?;
        }
        for file in logs_of(&core.path())? {
            let name = file.file_name().expect("a file has a name");
            fs::copy(&file, there.join(name))?;
        }
    }
    Ok(())
}

fn logs_of(core: &Path) -> std::io::Result<Vec<PathBuf>> {
    let files = fs::read_dir(core)?.filter_map(Result::ok);
    let files = files.map(|file| file.path());
    Ok(files
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .collect())
}
