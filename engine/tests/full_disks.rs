//! Tests with a real full disk, which is a small file system in a private mount namespace.
//!
//! Each test runs itself again inside the namespace, under both drivers. If no namespace can be
//! created, the test is skipped with a notice.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use engine::clock::SystemClock;
use engine::{Client, ClientError, GroupId, Io, NodeId};
use net::request::Status;

use crate::asking;
use crate::counter;
use crate::refusals::{ADD, Cluster, READ, number, read};

/// The environment variable that passes the small file system's path to the process inside the
/// namespace.
const PLACE: &str = "QUORATE_SMALL_DISK";
const DISK_MIB: usize = 96;
/// The free space that the ballast leaves, which is enough for one or two log segments.
const ROOM_BYTES: usize = 6 << 20;
const WRITE_BYTES: usize = 900_000;
/// A timeout that only a hanging test reaches.
const PATIENCE_NS: u64 = 100_000_000_000;

/// Runs the named test again in a new mount namespace with a disk of `mib` MiB. Returns the disk's
/// path inside the namespace, and `None` in the outer process.
pub(crate) fn small_disk(test: &str, mib: usize) -> Option<PathBuf> {
    if let Some(place) = std::env::var_os(PLACE) {
        return Some(place.into());
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let place = folder.path().to_str().expect("a plain path");
    let inside = format!(
        "mount -t tmpfs -o size={mib}m tmpfs '{place}' || exit 99; exec \"$0\" --exact '{test}' --nocapture"
    );
    let program = std::env::current_exe().expect("this program has a path");
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-c", &inside]);
    command.arg(program).env(PLACE, place);
    let output = match command.output() {
        Ok(output) => output,
        Err(error) => {
            crate::skipping::skip("namespaces", format!("unshare: {error}"));
            return None;
        }
    };
    let said = String::from_utf8_lossy(&output.stdout);
    let complaint = String::from_utf8_lossy(&output.stderr);
    if said.contains("1 passed") && output.status.success() {
        return None;
    }
    // The test never started, so this process lacks the right to create a namespace or to mount in
    // it.
    if !said.contains("running 1 test") {
        crate::skipping::skip("namespaces", complaint);
        return None;
    }
    panic!("inside the namespace: {said}\n{complaint}");
}

/// A file that fills the disk except for `ROOM_BYTES`. Dropping it frees the space.
struct Ballast(PathBuf);

impl Ballast {
    fn load(place: &Path) -> Self {
        let path = place.join("ballast");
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

/// Returns the status of a node's core 0 as JSON text.
pub(crate) fn status(cluster: &Cluster, node: u32) -> String {
    let said = asking::status(&cluster.layout, NodeId(node), 0);
    let said = said.expect("a node with a full disk answers");
    String::from_utf8(said.to_vec()).expect("a text")
}

/// Waits until the first node's status fulfils a condition.
fn await_status(cluster: &Cluster, is_so: impl Fn(&str) -> bool) {
    let until = SystemClock.now().plus(PATIENCE_NS);
    loop {
        let said = status(cluster, 1);
        if is_so(&said) {
            return;
        }
        assert!(SystemClock.now() < until, "{said}");
        std::thread::yield_now();
    }
}

fn alone(io: Io, test: &str) {
    let Some(place) = small_disk(test, DISK_MIB) else {
        return;
    };
    let mut cluster = Cluster::on(io, 1, 1, 1, Some(&place));
    cluster.start_all();
    let ballast = Ballast::load(&place);
    let mut client = cluster.client();
    client.set_patience(Duration::from_secs(6));
    let (mut acknowledged, mut doubtful) = (0, 0);
    loop {
        match write(&mut client) {
            Ok(_) => acknowledged += 1,
            Err(error) if is_full(&error) => break,
            // The write that first finds the log full stays queued, so its outcome is unknown.
            Err(_) => doubtful += 1,
        }
        assert!(
            acknowledged + doubtful < 200,
            "the disk holds no more than this"
        );
    }
    assert!(
        doubtful <= 1,
        "everything after the first is refused by name"
    );
    assert_eq!(read(&mut cluster.client(), 0), acknowledged, "reads go on");
    await_status(&cluster, |said| said.contains("\"storage\":\"full\""));
    let said = status(&cluster, 1);
    assert!(
        !said.contains("\"storage_full\":0"),
        "it is counted: {said}"
    );

    drop(ballast);
    let until = SystemClock.now().plus(PATIENCE_NS);
    // On a slow machine further writes may time out, and their outcome is unknown too.
    let mut late = 0;
    while let Err(error) = write(&mut client) {
        late += u64::from(!is_full(&error));
        assert!(SystemClock.now() < until, "space came back unnoticed");
        std::thread::yield_now();
    }
    acknowledged += 1;
    let sum = read(&mut client, 0);
    let least = acknowledged + doubtful;
    assert!(
        (least..=least + late).contains(&sum),
        "what waited took its place, what was refused did not: {sum}, {least} + {late}"
    );
    cluster.stop(1);
    cluster.start(1).expect("it opens again");
    assert_eq!(read(&mut cluster.client(), 0), sum, "nothing is lost");
}

/// A node that finds the disk full when it starts serves what it has.
fn restarted(io: Io, test: &str) {
    let Some(place) = small_disk(test, DISK_MIB) else {
        return;
    };
    let mut cluster = Cluster::on(io, 1, 1, 1, Some(&place));
    cluster.start_all();
    let mut client = cluster.client();
    let acknowledged = (0..3).filter(|_| write(&mut client).is_ok()).count() as u64;
    cluster.stop(1);
    let ballast = Ballast::load(&place);
    // Fill the remaining space completely.
    let rest = place.join("rest");
    let mut file = File::create(&rest).expect("a name needs no room here");
    let filled = std::iter::repeat_with(|| file.write_all(&[1; 4096])).find(Result::is_err);
    let filled = filled.and_then(Result::err).map(|error| error.kind());
    assert_eq!(filled, Some(ErrorKind::StorageFull));
    cluster
        .start(1)
        .expect("a full disk keeps no node from starting");
    assert_eq!(read(&mut cluster.client(), 0), acknowledged, "it answers");

    drop(ballast);
    std::fs::remove_file(rest).expect("it is there");
    let mut client = cluster.client();
    let until = SystemClock.now().plus(PATIENCE_NS);
    while write(&mut client).is_err() {
        assert!(SystemClock.now() < until, "space came back unnoticed");
        std::thread::yield_now();
    }
    assert!(read(&mut client, 0) > acknowledged);
}

fn leading(io: Io, test: &str) {
    let Some(place) = small_disk(test, DISK_MIB) else {
        return;
    };
    let mut cluster = Cluster::on(io, 3, 1, 1, Some(&place));
    cluster.start_all();
    let mut client = cluster.client();
    await_status(&cluster, |said| said.contains("\"role\":\"leader\""));
    let ballast = Ballast::load(&place);
    let (mut acknowledged, mut tries) = (0, 0);
    // Write far more than the first node's disk holds, which succeeds only if another node takes
    // over as leader.
    while acknowledged < 40 {
        acknowledged += u64::from(write(&mut client).is_ok());
        tries += 1;
        assert!(tries < 100_000, "nobody takes over: {acknowledged} written");
    }
    // Poll, because the node retries its write periodically and does not report a full disk
    // meanwhile.
    await_status(&cluster, |said| {
        said.contains("\"role\":\"follower\"") && said.contains("\"storage\":\"full\"")
    });

    drop(ballast);
    let sum = read(&mut client, 0);
    assert!(sum >= acknowledged, "{sum} of {acknowledged}");
    let until = SystemClock.now().plus(PATIENCE_NS);
    loop {
        let local = client
            .read_local(NodeId(1), GroupId(0), READ, Vec::new())
            .expect("it answers");
        if number(&local) >= sum {
            break;
        }
        assert!(
            SystemClock.now() < until,
            "it catches up: {}",
            number(&local)
        );
        std::thread::yield_now();
    }
}

/// Mounts a file system that cannot preallocate, and returns its path. Like a copy-on-write file
/// system, it runs out of space only when a page is written.
fn unreserved(place: &Path) -> Option<PathBuf> {
    let made = "cd \"$0\" && truncate -s 48M disk && mkfs.ext4 -q -F -O ^extent,^64bit disk && mkdir accounts && mount -o loop disk accounts";
    let output = Command::new("sh").args(["-c", made]).arg(place).output();
    let output = output.expect("a shell");
    if !output.status.success() {
        crate::skipping::skip("loop devices", String::from_utf8_lossy(&output.stderr));
        return None;
    }
    Some(place.join("accounts"))
}

#[test]
fn accounts_whose_disk_fills_up_go_on_in_memory() {
    const CHUNK_BYTES: usize = 8 << 20;
    let name = "full_disks::accounts_whose_disk_fills_up_go_on_in_memory";
    let Some(folder) = small_disk(name, DISK_MIB).and_then(|place| unreserved(&place)) else {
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

mod glommio {
    #[test]
    fn a_node_starts_on_a_full_disk() {
        let name = "full_disks::glommio::a_node_starts_on_a_full_disk";
        super::restarted(engine::Io::Glommio, name);
    }

    #[test]
    fn a_full_disk_refuses_by_name_and_recovers_without_a_restart() {
        let name =
            "full_disks::glommio::a_full_disk_refuses_by_name_and_recovers_without_a_restart";
        super::alone(engine::Io::Glommio, name);
    }

    #[test]
    fn a_leader_with_a_full_disk_hands_over_and_catches_up_when_there_is_room() {
        let name = "full_disks::glommio::a_leader_with_a_full_disk_hands_over_and_catches_up_when_there_is_room";
        super::leading(engine::Io::Glommio, name);
    }
}

mod threads {
    #[test]
    fn a_node_starts_on_a_full_disk() {
        let name = "full_disks::threads::a_node_starts_on_a_full_disk";
        super::restarted(engine::Io::Threads, name);
    }

    #[test]
    fn a_full_disk_refuses_by_name_and_recovers_without_a_restart() {
        let name =
            "full_disks::threads::a_full_disk_refuses_by_name_and_recovers_without_a_restart";
        super::alone(engine::Io::Threads, name);
    }

    #[test]
    fn a_leader_with_a_full_disk_hands_over_and_catches_up_when_there_is_room() {
        let name = "full_disks::threads::a_leader_with_a_full_disk_hands_over_and_catches_up_when_there_is_room";
        super::leading(engine::Io::Threads, name);
    }
}
