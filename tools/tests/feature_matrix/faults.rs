//! The faults of processes and disks that the local region must overcome without its operator.
//!
//! The simulator tests combinations of such faults. Here each fault is injected once, into real files and sockets.

use std::fs;
use std::path::{Path, PathBuf};

use wal::inspect::{self, FileStatus};

use super::Bank;
use super::deployment::SHOP;
use super::features::{pay_across_groups, pay_in_each_group};
use crate::processes::{copy, eventually, files_below, flip, lengthen_log, signal, until};

/// Stops a node without closing its sockets. The others must go on meanwhile.
pub(super) fn pause_a_node(bank: &mut Bank) {
    let at = choose_a_node(bank);
    let node = bank.deployment.nodes.remove(at);
    let pid = node.process.as_ref().expect("it runs").process.child.id();
    signal(pid, "-STOP");
    pay(bank);
    signal(pid, "-CONT");
    bank.deployment.nodes.insert(at, node);
}

/// Flips a bit in a different chapter on each node, and waits until no node has a damaged one.
pub(super) fn damage_chapters(bank: &mut Bank) {
    let deployment = &mut bank.deployment;
    deployment.nodes.iter_mut().for_each(|node| node.stop());
    let mut damaged = Vec::new();
    for (nth, node) in deployment.nodes.iter().enumerate() {
        let mut chapters = files_below(&deployment.path(&node.folder));
        chapters.retain(|path| path.extension().is_none() && is_named(path, "chapter-00000000-"));
        chapters.sort_by(|one, other| other.file_name().cmp(&one.file_name()));
        let chapter = chapters.swap_remove(nth);
        flip(&chapter, 1_000);
        damaged.push((fs::read(&chapter).expect("it is there"), chapter));
    }
    deployment.start_all();
    for (bytes, chapter) in damaged {
        until("the chapter is replaced", || {
            fs::read(&chapter).map_or(true, |found| found != bytes)
        });
    }
}

/// Kills a node, and cuts the newest file of its first log after the header.
pub(super) fn cut_a_log(bank: &mut Bank) {
    let at = choose_a_node(bank);
    bank.deployment.nodes[at].process = None;
    let log = folder_of(bank, at).join("core-000");
    // The kernel may hold the lock of the log for a moment after the process has ended.
    let files = eventually(|| inspect::files(&log).map_err(|error| error.to_string()));
    let used = files.into_iter().filter_map(|file| match file.status {
        FileStatus::Sound { segment, .. } => Some((segment, file.path)),
        _ => None,
    });
    let (_, newest) = used.max().expect("the log has a file");
    let file = fs::File::options().write(true).open(newest);
    file.and_then(|file| file.set_len(4_096))
        .expect("it is ours");
    bank.deployment.start(at, "");
    // A node cannot change its number of cores until its log is truncated past the gap.
    bank.deployment.await_health();
    let mut client = bank.deployment.client(SHOP);
    (0..16).for_each(|_| lengthen_log(&mut client, 1_000_000));
}

/// Replaces a node's folder by a copy that lacks acknowledged payments, while all nodes are down.
pub(super) fn put_back_an_old_folder(bank: &mut Bank) {
    let at = choose_a_node(bank);
    let (folder, old) = (folder_of(bank, at), bank.deployment.path("old-folder"));
    bank.deployment.nodes[at].stop();
    copy(&folder, &old);
    bank.deployment.start(at, "");
    bank.deployment.await_health();
    pay(bank);
    bank.deployment.kill_all();
    fs::remove_dir_all(&folder).expect("it is ours");
    fs::rename(old, folder).expect("it is ours");
    bank.deployment.start_all();
}

fn choose_a_node(bank: &mut Bank) -> usize {
    bank.random.below(bank.deployment.nodes.len() as u64) as usize
}

fn folder_of(bank: &Bank, at: usize) -> PathBuf {
    bank.deployment.path(&bank.deployment.nodes[at].folder)
}

fn is_named(path: &Path, start: &str) -> bool {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().starts_with(start)
}

fn pay(bank: &mut Bank) {
    bank.connect();
    pay_in_each_group(bank);
    pay_across_groups(bank);
}
