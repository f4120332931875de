//! What happens to the disks of a cluster: their ends are lost, they are damaged here and there, old, or new.
//!
//! - In most cases one node lags behind, another one's disk is struck, and these two start first: together they are a
//!   quorum that lacks what was acknowledged. The third one, which has it all, comes later.

use crate::faults::damage::{Log, copy};
use crate::faults::lab::Lab;
use crate::faults::trouble::Trouble;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Batches of each group that the lagging node lacks.
const BEHIND: u64 = 40;

/// The nodes' roles while all are stopped.
struct Cast {
    lagging: usize,
    struck: usize,
    whole: usize,
}

/// The end of the newest file of a log becomes zeros.
pub(super) fn zeroed_tail(lab: &mut Lab) -> Result<(), Trouble> {
    let cast = fall_behind(lab, None)?;
    let log = some_log(lab, cast.struck)?;
    let from = log.tail(&mut lab.dice);
    let told = log.zero_tail(from)?;
    lab.tell(told);
    come_back(lab, &cast, &[])
}

/// The newest file of a log is cut shorter, or missing.
pub(super) fn cut_tail(lab: &mut Lab) -> Result<(), Trouble> {
    let cast = fall_behind(lab, None)?;
    let log = some_log(lab, cast.struck)?;
    let told = match lab.dice.one_of(&[true, false]) {
        true => log.cut_tail(log.tail(&mut lab.dice))?,
        false => log.remove_newest()?,
    };
    lab.tell(told);
    come_back(lab, &cast, &[])
}

/// Every node's log loses something else of one group.
pub(super) fn scattered(lab: &mut Lab) -> Result<(), Trouble> {
    lab.await_writes(60)?;
    let all = lab.dice.order(lab.nodes.count());
    lab.kill(&all)?;
    let group = lab.dice.within(0..lab.nodes.target.groups as usize) as u32;
    let core = lab.nodes.target.core_of(group);
    let mut logs: Vec<Log> = Vec::new();
    for &node in &all {
        logs.push(lab.log(node, core)?);
    }
    let before: BTreeSet<_> = logs.iter().flat_map(Log::names).collect();
    for (part, log) in logs.iter().enumerate() {
        // Each in a third of its own, and away from its borders: a lost header can take what follows it.
        let entries = log.transfers(group.into(), lab.workload.batch());
        let third = entries.len() / logs.len();
        if third < 4 {
            // On a busy machine it was killed before it had taken much.
            lab.tell("a log lags behind and stays whole".to_owned());
            continue;
        }
        let nth = part * third + lab.dice.within(third / 4..third / 2);
        let told = log.damage(entries[nth], &mut lab.dice)?;
        lab.tell(told);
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

/// A copy of a node's folder, or of parts of it, is put back that was taken earlier.
pub(super) fn old_folder(lab: &mut Lab) -> Result<(), Trouble> {
    lab.await_writes(20)?;
    let struck = lab.dice.within(0..lab.nodes.count());
    let (folder, kept) = (lab.nodes.folder_of(struck), lab.nodes.folder().join("copy"));
    let taken = |lab: &mut Lab, how: &str| {
        lab.tell(format!(
            "copy the folder of {}, {how}",
            lab.nodes.id(struck)
        ));
        copy(&folder, &kept).map_err(Trouble::io("copying a node's folder"))
    };
    if lab.dice.one_of(&[true, false]) {
        taken(lab, "which runs")?;
    } else {
        lab.kill(&[struck])?;
        taken(lab, "which is dead")?;
        lab.start(struck, &[])?;
    }
    lab.await_writes(20)?;
    let cast = fall_behind(lab, Some(struck))?;
    let core = lab.dice.within(0..lab.nodes.target.cores as usize);
    let part = lab.dice.within(0..3);
    let core = format!("core-{core:03}");
    let (told, put_back) = match part {
        0 => ("all of it", replace(&kept, &folder)),
        1 => ("its logs", replace_logs(&kept, &folder)),
        _ => (&*core, replace(&kept.join(&core), &folder.join(&core))),
    };
    put_back.map_err(Trouble::io("putting an old folder back"))?;
    lab.tell(format!("put back {told}"));
    come_back(lab, &cast, &[])
}

/// A node's folder is emptied and formatted anew under the same number.
pub(super) fn new_disk(lab: &mut Lab) -> Result<(), Trouble> {
    renew(lab, &[])
}

/// The same, with the flag that reports the loss.
pub(super) fn lost_disk(lab: &mut Lab) -> Result<(), Trouble> {
    let flag = "--lost-disk";
    if !lab.nodes.knows(flag)? {
        return Err(Trouble::Unsaid(format!("`quorate start` knows no {flag}")));
    }
    renew(lab, &[flag])
}

fn renew(lab: &mut Lab, flags: &[&str]) -> Result<(), Trouble> {
    let cast = fall_behind(lab, None)?;
    let folder = lab.nodes.folder_of(cast.struck);
    fs::remove_dir_all(folder).map_err(Trouble::io("emptying a node's folder"))?;
    lab.format(cast.struck)?;
    lab.tell(format!("node {} has a new disk", lab.nodes.id(cast.struck)));
    come_back(lab, &cast, flags)
}

/// One node stands still while the others write; then all are killed.
fn fall_behind(lab: &mut Lab, struck: Option<usize>) -> Result<Cast, Trouble> {
    let mut order = lab.dice.order(lab.nodes.count());
    if let Some(struck) = struck {
        order.sort_by_key(|&node| node != struck);
    }
    let cast = Cast {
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

/// Those that lack something start first.
fn come_back(lab: &mut Lab, cast: &Cast, flags: &[&str]) -> Result<(), Trouble> {
    if lab.dice.one_of(&[true, false]) {
        lab.start(cast.struck, flags)?;
        lab.start(cast.lagging, &[])?;
    } else {
        lab.start(cast.lagging, &[])?;
        lab.start(cast.struck, flags)?;
    }
    lab.tempt(&[cast.lagging, cast.struck])?;
    lab.start(cast.whole, &[])
}

/// The log of any core of a node.
fn some_log(lab: &mut Lab, node: usize) -> Result<Log, Trouble> {
    let core = lab.dice.within(0..lab.nodes.target.cores as usize) as u32;
    lab.log(node, core)
}

/// Replaces the folder `new` by a copy of the folder `old`.
pub(super) fn replace(old: &Path, new: &Path) -> std::io::Result<()> {
    fs::remove_dir_all(new)?;
    copy(old, new)
}

/// Exchanges the log of each core, and leaves what is beside it.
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
