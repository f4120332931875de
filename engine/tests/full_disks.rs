//! Tests with a real full disk, which is a small file system in a private mount namespace.
//!
//! Each test runs itself again inside the namespace, under both drivers. If no namespace can be
//! created, the test is skipped with a notice.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use engine::{Client, ClientError, GroupId, Io};
use net::request::Status;

use crate::cluster::{Cluster, TIMEOUT, wait_until};
use crate::counter::{self, ADD, await_sum, number, read, summing};

/// The environment variable that passes the small file system's path to the process inside the
/// namespace.
const DISK_VARIABLE: &str = "QUORATE_SMALL_DISK";
const DISK_MIB: usize = 96;
/// The free space that the `Ballast` file leaves, which is enough for one or two log segments.
const ROOM_BYTES: usize = 6 << 20;
const WRITE_BYTES: usize = 900_000;

/// Runs the calling test again in a new mount namespace with a disk of `mib` MiB. Returns the disk's
/// path inside the namespace, and `None` in the outer process.
pub(crate) fn small_disk(mib: usize) -> Option<PathBuf> {
    if let Some(disk) = std::env::var_os(DISK_VARIABLE) {
        return Some(disk.into());
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let disk = folder.path().to_str().expect("a plain path");
    let thread = std::thread::current();
    let test = thread.name().expect("a test's thread has its name");
    let inside = format!(
        "mount -t tmpfs -o size={mib}m tmpfs '{disk}' || exit 99; exec \"$0\" --exact '{test}' --nocapture"
    );
    let program = std::env::current_exe().expect("this program has a path");
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-c", &inside]);
    command.arg(program).env(DISK_VARIABLE, disk);
    let output = match command.output() {
        Ok(output) => output,
        Err(error) => {
            crate::skipping::skip("namespaces", format!("unshare: {error}"));
            return None;
        }
    };
    let printed = String::from_utf8_lossy(&output.stdout);
    let complaint = String::from_utf8_lossy(&output.stderr);
    if printed.contains("1 passed") && output.status.success() {
        return None;
    }
    // If the test never started, this process lacks the right to create a namespace or to mount a file system in it.
    if !printed.contains("running 1 test") {
        crate::skipping::skip("namespaces", complaint);
        return None;
    }
    panic!("inside the namespace: {printed}\n{complaint}");
}

/// A file that fills the disk except for `ROOM_BYTES`. Dropping it frees the space.
struct Ballast(PathBuf);

impl Ballast {
    fn load(disk: &Path) -> Self {
        let path = disk.join("ballast");
        let mut file = File::create(&path).expect("the disk has room at first");
        let block = vec![1; 64 << 10];
        let mut bytes = 0;
        loop {
            match file.write_all(&block) {
                Ok(()) => bytes += block.len(),
                Err(error) if error.kind() == ErrorKind::StorageFull => break,
                Err(error) => panic!("{error}"),
            }
        }
        let kept = bytes.saturating_sub(ROOM_BYTES);
        file.set_len(kept as u64).expect("a file can be cut");
        Self(path)
    }
}

impl Drop for Ballast {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).expect("it is there");
    }
}

fn write(client: &mut Client) -> Result<u64, ClientError> {
    let body = counter::much(1, WRITE_BYTES);
    client
        .request(GroupId(0), ADD, body)
        .map(|reply| number(&reply))
}

pub(crate) fn is_full(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Refused(Status::StorageFull) | ClientError::Unavailable(Status::StorageFull)
    )
}

/// Repeats a write until the first node refuses it because its storage is full. `write` gets the number of writes so
/// far that were acknowledged.
///
/// Returns the final number of acknowledged writes, and the number of writes whose outcome is unknown.
pub(crate) fn write_until_full(
    cluster: &Cluster,
    write: impl Fn(&mut Client, u64) -> Result<(), ClientError>,
) -> (u64, u64) {
    let (mut client, mut acknowledged, mut doubtful) = (cluster.client(), 0, 0);
    loop {
        // The write that first finds the log full stays queued, so the client gives up on it early. Once
        // the node reports a full log, no write may wait.
        let is_reported = cluster.status()["storage"] == "full";
        client.set_patience(if is_reported {
            TIMEOUT
        } else {
            Duration::from_secs(1)
        });
        match write(&mut client, acknowledged) {
            Ok(()) => acknowledged += 1,
            Err(error) if is_full(&error) => return (acknowledged, doubtful),
            Err(error) if is_reported => panic!("it is not refused by name: {error}"),
            Err(_) => doubtful += 1,
        }
        assert!(
            acknowledged + doubtful < 400,
            "the disk holds no more than this"
        );
    }
}

/// Adds 1 to the counter until the storage is full, and checks that reads still work. Returns the range in which the
/// sum will lie once every queued write has been applied.
pub(crate) fn fill(cluster: &Cluster) -> RangeInclusive<u64> {
    let (acknowledged, doubtful) = write_until_full(cluster, |client, _| write(client).map(drop));
    let (possible, sum) = (
        acknowledged..=acknowledged + doubtful,
        read(&mut cluster.client(), 0),
    );
    assert!(possible.contains(&sum), "{sum} is not in {possible:?}");
    // If the sum lacks any write, then one write is still queued and will be applied later.
    (sum + 1).min(acknowledged + doubtful)..=acknowledged + doubtful
}

fn a_full_disk_refuses_by_name_and_recovers_without_a_restart(io: Io) {
    let Some(disk) = small_disk(DISK_MIB) else {
        return;
    };
    let mut cluster = summing(io, 1, Some(&disk));
    cluster.start_all();
    let ballast = Ballast::load(&disk);
    let possible = fill(&cluster);
    cluster.await_status(|status| status["storage"] == "full");
    let printed = cluster.status().to_string();
    assert!(
        !printed.contains("\"storage_full\":0"),
        "it is counted: {printed}"
    );

    drop(ballast);
    let mut client = cluster.client();
    wait_until("the free space is noticed", || write(&mut client).is_ok());
    let sum = read(&mut client, 0);
    assert!(
        possible.contains(&(sum - 1)),
        "what waited took its place, what was refused did not: {sum}, {possible:?}"
    );
    cluster.stop(1);
    cluster.start(1);
    assert_eq!(read(&mut cluster.client(), 0), sum, "nothing is lost");
}

/// A node that starts on a full disk still serves the data that it has.
fn a_node_starts_on_a_full_disk(io: Io) {
    let Some(disk) = small_disk(DISK_MIB) else {
        return;
    };
    let mut cluster = summing(io, 1, Some(&disk));
    cluster.start_all();
    let mut client = cluster.client();
    let acknowledged = (0..3).filter(|_| write(&mut client).is_ok()).count() as u64;
    cluster.stop(1);
    let ballast = Ballast::load(&disk);
    // Fill the remaining space completely.
    let rest = disk.join("rest");
    let mut file = File::create(&rest).expect("a name needs no room here");
    let filled = std::iter::repeat_with(|| file.write_all(&[1; 4096])).find(Result::is_err);
    let filled = filled.and_then(Result::err).map(|error| error.kind());
    assert_eq!(filled, Some(ErrorKind::StorageFull));
    cluster.start(1);
    assert_eq!(read(&mut cluster.client(), 0), acknowledged, "it answers");

    drop(ballast);
    std::fs::remove_file(rest).expect("it is there");
    let mut client = cluster.client();
    wait_until("the free space is noticed", || write(&mut client).is_ok());
    assert!(read(&mut client, 0) > acknowledged);
}

fn a_leader_with_a_full_disk_hands_over_and_catches_up_when_there_is_room(io: Io) {
    let Some(disk) = small_disk(DISK_MIB) else {
        return;
    };
    let mut cluster = summing(io, 3, Some(&disk));
    cluster.start_all();
    let mut client = cluster.client();
    cluster.await_status(|status| status.to_string().contains("\"role\":\"leader\""));
    let ballast = Ballast::load(&disk);
    let (mut acknowledged, mut tries) = (0, 0);
    // Write far more than the first node's disk holds, which succeeds only if another node takes
    // over as leader.
    while acknowledged < 25 {
        acknowledged += u64::from(write(&mut client).is_ok());
        tries += 1;
        assert!(tries < 100_000, "nobody takes over: {acknowledged} written");
    }
    // Poll, because the node retries its write periodically and does not report a full disk
    // meanwhile.
    cluster.await_status(|status| {
        status.to_string().contains("\"role\":\"follower\"") && status["storage"] == "full"
    });

    drop(ballast);
    let sum = read(&mut client, 0);
    assert!(sum >= acknowledged, "{sum} of {acknowledged}");
    await_sum(&mut client, 1, 0, sum);
}

/// Mounts a file system that cannot preallocate, and returns its path. Like a copy-on-write file
/// system, it runs out of space only when a page is written.
fn unreserved(disk: &Path) -> Option<PathBuf> {
    let made = "cd \"$0\" && truncate -s 48M disk && mkfs.ext4 -q -F -O ^extent,^64bit disk && mkdir accounts && mount -o loop disk accounts";
    let output = Command::new("sh").args(["-c", made]).arg(disk).output();
    let output = output.expect("a shell");
    if !output.status.success() {
        crate::skipping::skip("loop devices", String::from_utf8_lossy(&output.stderr));
        return None;
    }
    Some(disk.join("accounts"))
}

#[test]
fn accounts_whose_disk_fills_up_go_on_in_memory() {
    const CHUNK_BYTES: usize = 8 << 20;
    let Some(folder) = small_disk(DISK_MIB).and_then(|disk| unreserved(&disk)) else {
        return;
    };
    let source = engine::spill::source(&folder).expect("it has unnamed files");
    let mut chunk = source(CHUNK_BYTES).expect("there is room");
    chunk[..CHUNK_BYTES / 2].fill(7);
    chunk.flush().expect("the disk takes it");
    let mut ballast = File::create(folder.join("ballast")).expect("there is room");
    let filled = std::iter::repeat_with(|| ballast.write_all(&[1; 4096])).find(Result::is_err);
    assert!(filled.is_some());
    chunk[CHUNK_BYTES / 2..].fill(8);
    let (first, second) = chunk.split_at(CHUNK_BYTES / 2);
    assert!(first.iter().all(|&byte| byte == 7) && second.iter().all(|&byte| byte == 8));
    assert!(wal::mapping::pages_moved() > 0);
    assert!(
        source(CHUNK_BYTES).is_none(),
        "the next one lies in memory at once"
    );
}

on_both_drivers! {
    a_full_disk_refuses_by_name_and_recovers_without_a_restart
    a_node_starts_on_a_full_disk
    a_leader_with_a_full_disk_hands_over_and_catches_up_when_there_is_room
}
