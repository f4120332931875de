//! The operators' procedures within one region: moved and new disks, duplicated nodes, and starts that
//! fail. Some involve *chapters*, the immutable files that hold a group's past transfers.

use crate::basics::ticker::Ticker;
use crate::generator::workload::mix;
use crate::scenarios::faults::answers::Loss;
use crate::scenarios::faults::bank::{Bank, DE};
use crate::scenarios::faults::cluster::{Cluster, account};
use crate::scenarios::faults::damage::{copy, flip_bit};
use crate::scenarios::faults::health::{NOTICE_LIMIT_NS, WRITE_LIMIT_NS};
use crate::scenarios::faults::lab::EXPOSURE_NS;
use crate::scenarios::faults::trouble::Trouble;
use ledger::account::Account;
use ledger::transfer::Transfer;
use net::tigerbeetle::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS,
};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use zerocopy::little_endian::U128;

/// A ledger of group 0 that is assigned to no region. The payers do not use it.
const SIDE_LEDGER: u32 = 20;
/// The two accounts of `SIDE_LEDGER`.
const SIDE_ACCOUNTS: [u128; 2] = [201, 202];
/// The number of transfers in each request that fills chapters.
const BATCH: u64 = 8_000;
/// The largest number of requests that are sent to fill chapters. About eight requests fill one
/// chapter.
const BATCHES_MAX: u64 = 200;
/// The highest limit of file descriptors that is tried. A node must be able to start with fewer.
const DESCRIPTORS_MAX: u64 = 200;
/// The whole address space of a process, in KiB.
const ADDRESS_SPACE_KIB: u64 = 1 << 37;
/// The precision to which the smallest sufficient address space is searched, in KiB. It is less
/// than the size of a chapter.
const ADDRESS_STEP_KIB: u64 = 256;

/// Moves the folders of two or all nodes after a clean stop. A copy has new inodes, as on a new
/// disk.
pub(super) fn move_folders(bank: &mut Bank) -> Result<(), Trouble> {
    bank.make_payments(5)?;
    bank.stop_all(DE)?;
    let mut moved = bank.random.permutation(3);
    moved.truncate(bank.random.one_of(&[2, 2, 3]));
    for node in moved {
        let folder = bank.clusters[DE].nodes.folder_of(node);
        let new = folder.with_extension("new");
        copy(&folder, &new)
            .and_then(|()| fs::remove_dir_all(&folder))
            .and_then(|()| fs::rename(&new, &folder))
            .map_err(Trouble::io("moving a node's folder"))?;
        bank.log(DE, &format!("move the folder of {}", node + 1));
    }
    bank.start_all(DE)?;
    recover(bank)
}

/// Gives two nodes new disks. The operator accepts the loss on these two, which alone would be a
/// quorum with empty ledgers. The region must continue from the third node.
pub(super) fn accept_loss(bank: &mut Bank) -> Result<(), Trouble> {
    bank.make_payments(5)?;
    bank.settle()?;
    let settled_at = bank.clock.now();
    await_replication(bank)?;
    let was_under_load = bank.random.one_of(&[true, false]);
    if was_under_load {
        bank.make_payments(2)?;
    }
    let order = bank.random.permutation(3);
    let lost = &order[1..];
    bank.kill(DE, lost)?;
    if was_under_load {
        // The survivor may lack the newest writes of the other two.
        bank.losses.push(Loss {
            cluster: DE,
            from: settled_at,
            until: bank.clock.now(),
            was_under_load,
        });
    }
    for &node in lost {
        bank.clusters[DE].format(node)?;
        bank.start(DE, node, &["--lost-disk"])?;
    }
    // The outage outlasts the health checker's grace periods, so a false health report is detected.
    bank.expose(NOTICE_LIMIT_NS + WRITE_LIMIT_NS + EXPOSURE_NS)?;
    bank.kill(DE, lost)?;
    for &node in lost {
        bank.start(DE, node, &["--accept-loss"])?;
    }
    bank.payers.start()?;
    recover(bank)
}

/// Starts old copies of one or all nodes at other addresses, and sends them a trial write.
pub(super) fn second_copy(bank: &mut Bank) -> Result<(), Trouble> {
    bank.make_payments(3)?;
    bank.stop_all(DE)?;
    let mut trial = bank.new_cluster(DE)?;
    let mut copied = bank.random.permutation(3);
    copied.truncate(bank.random.one_of(&[1, 3]));
    for &node in &copied {
        let folder = bank.clusters[DE].nodes.folder_of(node);
        copy(&folder, &trial.nodes.folder_of(node)).map_err(Trouble::io("copying a folder"))?;
    }
    bank.start_all(DE)?;
    recover(bank)?;
    for &node in &copied {
        bank.strike(DE, &format!("start a second copy of {}", node + 1));
        let listen = format!("--listen={}", trial.ports.cores[node]);
        let gateway = format!("--tigerbeetle={}", trial.ports.gateways[node]);
        trial
            .nodes
            .start(node, &["--awake-us=0", &listen, &gateway])?;
    }
    bank.expose(EXPOSURE_NS)?;
    write_trial(&trial, &copied);
    bank.await_payments(3)?;
    drop(trial);
    bank.log(DE, "the copies are killed");
    recover(bank)?;
    if !side_accounts(bank)?.is_empty() {
        let text = "a write to the second copy has reached the region's ledger";
        return Err(Trouble::Unsaid(text.to_owned()));
    }
    Ok(())
}

/// Gives one node after the other a new disk. A second node is down while the empty one starts, so
/// that the requests under way find no leader and try the empty replica too.
pub(super) fn disk_in_request(bank: &mut Bank) -> Result<(), Trouble> {
    bank.payers.start()?;
    for node in bank.random.permutation(3).into_iter().take(2) {
        bank.await_payments(1)?;
        let other = (node + bank.random.within(1..3)) % 3;
        bank.kill(DE, &[node, other])?;
        bank.clusters[DE].format(node)?;
        let flags = bank.random.one_of(&[&[][..], &["--lost-disk"]]);
        bank.log(DE, &format!("node {} has a new disk", node + 1));
        bank.start(DE, node, flags)?;
        bank.expose(EXPOSURE_NS / 2)?;
        bank.start(DE, other, &[])?;
        bank.await_health()?;
    }
    recover(bank)
}

/// Starts each node under every file descriptor limit that is too low, so that each attempt to open a
/// file during startup fails once. The region must still have all its transfers afterwards.
pub(super) fn few_descriptors(bank: &mut Bank) -> Result<(), Trouble> {
    let batches = fill_chapters(bank)?;
    bank.stop_all(DE)?;
    for node in 0..3 {
        let mut limit = 8;
        while !starts_under(bank, node, "-n", limit)? {
            limit += 1;
            if limit > DESCRIPTORS_MAX {
                let text = format!("node {} does not start with {limit} descriptors", node + 1);
                return Err(Trouble::Unsaid(text));
            }
        }
        bank.log(DE, &format!("{} starts with {limit} descriptors", node + 1));
        bank.kill(DE, &[node])?;
    }
    check_chapters(bank, batches)
}

/// Starts each node with too little address space. This makes `mmap` fail as a low `vm.max_map_count`
/// does, but affects no other process. A binary search for the smallest sufficient limit makes even the
/// last mappings of the startup fail. The region must still have all its transfers afterwards.
pub(super) fn few_mappings(bank: &mut Bank) -> Result<(), Trouble> {
    let batches = fill_chapters(bank)?;
    bank.stop_all(DE)?;
    for node in 0..3 {
        let (mut too_low, mut enough) = (0, ADDRESS_SPACE_KIB);
        while enough - too_low > ADDRESS_STEP_KIB {
            let limit = too_low.midpoint(enough);
            if starts_under(bank, node, "-v", limit)? {
                bank.kill(DE, &[node])?;
                enough = limit;
            } else {
                too_low = limit;
            }
        }
        if enough == ADDRESS_SPACE_KIB {
            let text = format!("node {} starts under no limit of address space", node + 1);
            return Err(Trouble::Unsaid(text));
        }
        bank.log(DE, &format!("{} starts with {enough} KiB", node + 1));
    }
    check_chapters(bank, batches)
}

/// Flips one bit in a chapter file on each node, choosing a different chapter on each.
pub(super) fn bad_chapters(bank: &mut Bank) -> Result<(), Trouble> {
    let batches = fill_chapters(bank)?;
    bank.stop_all(DE)?;
    for (node, nth) in bank.random.permutation(3).into_iter().enumerate() {
        let chapter = &files(&bank.clusters[DE].nodes.folder_of(node), "chapter")[nth];
        let metadata = fs::metadata(chapter).map_err(Trouble::io("reading a chapter's size"))?;
        let offset = bank.random.within(0..metadata.len() as usize) as u64;
        flip_bit(chapter, offset)?;
        bank.log(DE, &format!("{}: a bit at {offset}", chapter.display()));
    }
    check_chapters(bank, batches)
}

/// Waits until payments go on and all clusters are healthy.
fn recover(bank: &mut Bank) -> Result<(), Trouble> {
    bank.await_payments(3)?;
    bank.await_health()
}

/// Waits until every node of the region has everything that is committed now.
fn await_replication(bank: &mut Bank) -> Result<(), Trouble> {
    let commits = |bank: &Bank, node| -> Option<Vec<u64>> {
        let groups = bank.clusters[DE].nodes.groups(node)?.into_iter();
        groups.map(|group| group["commit"].as_u64()).collect()
    };
    let mut first: Option<Vec<Vec<u64>>> = None;
    bank.until("all nodes have caught up", |bank| {
        let now: Option<Vec<Vec<u64>>> = (0..3).map(|node| commits(bank, node)).collect();
        let Some(now) = now else {
            return Ok(Some("a node does not answer".to_owned()));
        };
        let first = first.get_or_insert_with(|| now.clone());
        let has_all = |own: &Vec<u64>| {
            let mut pairs = first.iter().flat_map(|other| own.iter().zip(other));
            pairs.all(|(own, other)| own >= other)
        };
        Ok((!now.iter().all(has_all)).then(|| format!("their commit indexes are {now:?}")))
    })
}

/// Tries to create `SIDE_ACCOUNTS` through the gateway of each copied node.
fn write_trial(trial: &Cluster, copied: &[usize]) {
    for &node in copied {
        let session = trial.ports.session_at(&[trial.ports.gateways[node]], 2);
        let accounts = SIDE_ACCOUNTS.map(|id| account(id, SIDE_LEDGER));
        // Errors are ignored, because a copied node may have exited or may not answer. Only the
        // original region's ledger is checked.
        let _ = session.and_then(|mut session| session.create(CREATE_ACCOUNTS, &accounts));
    }
}

fn side_accounts(bank: &Bank) -> Result<Vec<Account>, Trouble> {
    let ids = SIDE_ACCOUNTS.map(U128::new);
    Ok(bank.session(DE)?.request(LOOKUP_ACCOUNTS, &ids)?)
}

/// Starts a node under the limit that `ulimit` sets with `flag`. Returns true once it has read its
/// folder, and false if it ends first. A node that does neither in time is killed, which also
/// returns false.
fn starts_under(bank: &mut Bank, node: usize, flag: &str, limit: u64) -> Result<bool, Trouble> {
    let mut command = Command::new("sh");
    let script = format!("ulimit {flag} {limit} && exec \"$@\"");
    command.args(["-c", &script, "sh"]);
    command.arg(&bank.clusters[DE].nodes.program);
    bank.start_as(command, DE, node, &[])?;
    let ticker = Ticker::every(10_000_000)?;
    let deadline = bank.clock.now() + EXPOSURE_NS;
    let nodes = &mut bank.clusters[DE].nodes;
    while !nodes.has_ended(node) {
        let cores = nodes.status(node);
        if cores.is_some_and(|cores| cores.iter().all(|core| core["storage"] != "starting")) {
            return Ok(true);
        }
        if bank.clock.now() > deadline {
            nodes.kill(&[node])?;
            break;
        }
        ticker.wait();
    }
    Ok(false)
}

/// Starts the payers, and writes transfers until every node has a snapshot of several
/// chapters. Returns the number of requests.
fn fill_chapters(bank: &mut Bank) -> Result<u64, Trouble> {
    bank.make_payments(3)?;
    let mut session = bank.session(DE)?;
    let accounts = SIDE_ACCOUNTS.map(|id| account(id, SIDE_LEDGER));
    session.create(CREATE_ACCOUNTS, &accounts)?;
    for batch in 0..BATCHES_MAX {
        let nodes = &bank.clusters[DE].nodes;
        if (0..3).all(|node| has_late_snapshot(&nodes.folder_of(node))) {
            return Ok(batch);
        }
        let numbers = batch * BATCH..(batch + 1) * BATCH;
        let transfers: Vec<Transfer> = numbers.map(side_transfer).collect();
        session.create(CREATE_TRANSFERS, &transfers)?;
    }
    Err(Trouble::Unsaid(format!(
        "a node has no snapshot of its chapters after {BATCHES_MAX} full requests"
    )))
}

/// Returns true if a manifest of group 0 was written after its sixth chapter. The log has then been
/// truncated, so a restart can find the first three chapter files only through the snapshot.
fn has_late_snapshot(folder: &Path) -> bool {
    let written_at = |file: &PathBuf| fs::metadata(file).and_then(|file| file.modified()).ok();
    let sixth = files(folder, "chapter").get(5).and_then(written_at);
    let newest = files(folder, "manifest").last().and_then(written_at);
    sixth.is_some() && newest > sixth
}

/// Starts the region, and checks that it still has every transfer of [`fill_chapters`].
fn check_chapters(bank: &mut Bank, batches: u64) -> Result<(), Trouble> {
    bank.start_all(DE)?;
    recover(bank)?;
    let mut session = bank.session(DE)?;
    for batch in 0..batches {
        let numbers = batch * BATCH..(batch + 1) * BATCH;
        let ids: Vec<U128> = numbers.map(|number| side_transfer(number).id).collect();
        let found: Vec<Transfer> = session.request(LOOKUP_TRANSFERS, &ids)?;
        if found.len() != ids.len() {
            let (found, all) = (found.len(), ids.len());
            let text = format!("batch {batch} was acknowledged, and {found} of {all} are there");
            return Err(Trouble::Unsaid(text));
        }
    }
    Ok(())
}

/// Builds a transfer whose user data does not compress, so that the log grows fast.
fn side_transfer(number: u64) -> Transfer {
    Transfer {
        user_data_128: (u128::from(mix(number)) << 64 | u128::from(mix(!number))).into(),
        user_data_64: mix(mix(number)).into(),
        ..Transfer::new(u128::from(number) + 1, SIDE_LEDGER, 1)
            .between(SIDE_ACCOUNTS[0], SIDE_ACCOUNTS[1])
            .with_amount(1)
    }
}

/// Lists the chapters or the manifests of group 0 in the folder of a node, the oldest first.
fn files(folder: &Path, kind: &str) -> Vec<PathBuf> {
    let prefix = format!("{kind}-00000000-");
    let entries = fs::read_dir(folder.join("core-000/archive"));
    let entries = entries.into_iter().flatten().flatten();
    let own = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    let mut found: Vec<PathBuf> = own.map(|entry| entry.path()).collect();
    found.sort();
    found
}
