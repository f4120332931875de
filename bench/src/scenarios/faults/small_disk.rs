//! Small file systems for some nodes, so that a test can really fill their disks.
//!
//! - They are tmpfs mounts in a private mount namespace, which an idle process keeps alive. An
//!   unprivileged user can create one if the kernel allows user namespaces.
//! - A wrapper script starts the nodes inside the namespace. From outside, their files are reached
//!   through `/proc`.

use crate::scenarios::faults::trouble::Trouble;
use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The size of each file system, in MiB.
const MIB: u32 = 64;
/// The chunk that is written repeatedly to fill a disk.
static PIECE: [u8; 64 << 10] = [1; 64 << 10];
/// A shell script that mounts a tmpfs on each folder, prints "ready", and runs until its input
/// ends.
const MOUNT: &str = "size=$1; shift; for place; do mount -t tmpfs -o size=${size}m tmpfs \"$place\" || exit 1; done; \
    echo ready; exec cat";
/// The flags of `unshare` that make an unprivileged user root in a new user namespace.
const AS_USER: [&str; 2] = ["--user", "--map-root-user"];

/// The namespace and its file systems.
#[derive(Debug)]
pub(crate) struct SmallDisks {
    namespace_holder: Child,
    /// A script that runs the `quorate` binary inside the namespace.
    pub(crate) program: PathBuf,
}

impl SmallDisks {
    /// Creates the folders in `mount_points` and mounts a small file system on each. The wrapper script
    /// for `program` is written into `folder`.
    pub(crate) fn new(
        program: &Path,
        folder: &Path,
        mount_points: &[PathBuf],
    ) -> Result<Self, Trouble> {
        for mount_point in mount_points {
            fs::create_dir(mount_point).map_err(Trouble::io("making a folder for a small disk"))?;
        }
        let (namespace_holder, entering) = match keep(mount_points, &[]) {
            Ok(namespace_holder) => (namespace_holder, "--mount"),
            Err(_) => (
                keep(mount_points, &AS_USER)?,
                "--mount --user --preserve-credentials",
            ),
        };
        let script = folder.join("quorate-on-small-disks");
        let text = format!(
            "#!/bin/sh\nexec nsenter --target {} {entering} -- '{}' \"$@\"\n",
            namespace_holder.id(),
            program.display()
        );
        let disks = Self {
            namespace_holder,
            program: script,
        };
        let written = fs::write(&disks.program, text)
            .and_then(|()| fs::set_permissions(&disks.program, Permissions::from_mode(0o700)));
        written.map_err(Trouble::io("writing a script"))?;
        Ok(disks)
    }

    /// Converts a path inside the namespace to one that works from outside.
    pub(crate) fn outside(&self, inside: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.namespace_holder.id()));
        root.join(inside.strip_prefix("/").unwrap_or(inside))
    }

    /// Fills the disk of a node's folder, leaving `room` bytes free.
    pub(crate) fn fill(&self, node: &Path, room: u64) -> Result<(), Trouble> {
        let failed = || Trouble::io("filling a small disk");
        let file = File::options()
            .create(true)
            .append(true)
            .open(self.ballast(node));
        let mut ballast = file.map_err(failed())?;
        loop {
            match ballast.write_all(&PIECE) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => break,
                Err(error) => return Err(failed()(error)),
            }
        }
        let len = ballast.metadata().map_err(failed())?.len();
        ballast.set_len(len.saturating_sub(room)).map_err(failed())
    }

    /// Frees the space that `fill` has taken.
    pub(crate) fn relieve(&self, node: &Path) -> Result<(), Trouble> {
        fs::remove_file(self.ballast(node)).map_err(Trouble::io("making room on a small disk"))
    }

    fn ballast(&self, node: &Path) -> PathBuf {
        self.outside(node).join("ballast")
    }
}

impl Drop for SmallDisks {
    fn drop(&mut self) {
        // Both calls can fail only if the process has already exited.
        let _ = self.namespace_holder.kill();
        let _ = self.namespace_holder.wait();
    }
}

/// Starts the process that keeps the namespace alive. It exits when this process does.
fn keep(mount_points: &[PathBuf], rights: &[&str]) -> Result<Child, Trouble> {
    let mut command = Command::new("unshare");
    command.args(rights);
    command.args(["--mount", "--propagation", "private", "sh", "-c", MOUNT]);
    command.args(["sh", &MIB.to_string()]).args(mount_points);
    let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let started = pipes.stderr(Stdio::piped()).spawn();
    let mut namespace_holder = started
        .map_err(|error| Trouble::Impossible(format!("no small disks: unshare: {error}")))?;
    let mut line = String::new();
    let stdout = namespace_holder.stdout.as_mut().map(BufReader::new);
    let read = stdout.map(|mut stdout| stdout.read_line(&mut line));
    if matches!(read, Some(Ok(_))) && line == "ready\n" {
        return Ok(namespace_holder);
    }
    let output = namespace_holder
        .wait_with_output()
        .map_err(Trouble::io("making small disks"))?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    let complaint = complaint.trim();
    Err(Trouble::Impossible(format!("no small disks: {complaint}")))
}
