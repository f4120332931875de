//! The temporary folder of a test ledger. A killed process cannot remove its folder, so the next test ledger does.

use std::fs::{self, DirEntry, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

const PREFIX: &str = "quorate-test-";
/// The name of the data folder inside the temporary folder. It is created only after the outer folder is locked.
const DATA: &str = "disposable";
/// A file system in memory, where a write need not wait for a disk. Containers often have a very small one.
const SHARED_MEMORY: &str = "/dev/shm";
const SHARED_MEMORY_BYTES_MIN: u64 = 1 << 30;

#[derive(Debug)]
pub(super) struct Scratch {
    folder: TempDir,
    _lock: File,
}

impl Scratch {
    pub(super) fn new() -> io::Result<Self> {
        let has_room = rustix::fs::statvfs(SHARED_MEMORY)
            .is_ok_and(|about| about.f_bavail * about.f_frsize >= SHARED_MEMORY_BYTES_MIN);
        if has_room
            && std::env::var_os("TMPDIR").is_none()
            && let Ok(scratch) = Self::within(Path::new(SHARED_MEMORY))
        {
            return Ok(scratch);
        }
        Self::within(&std::env::temp_dir())
    }

    fn within(parent: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            // Errors are ignored, because they mean that the folder is in use or has just been removed.
            drop(remove_if_abandoned(&entry));
        }
        let folder = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let lock = File::open(folder.path())?;
        lock.lock()?;
        fs::create_dir(folder.path().join(DATA))?;
        Ok(Self {
            folder,
            _lock: lock,
        })
    }

    pub(super) fn data(&self) -> PathBuf {
        self.folder.path().join(DATA)
    }
}

fn remove_if_abandoned(entry: &DirEntry) -> io::Result<()> {
    let path = entry.path();
    if entry
        .file_name()
        .as_encoded_bytes()
        .starts_with(PREFIX.as_bytes())
        && entry.file_type()?.is_dir()
        && entry.metadata()?.uid() == rustix::process::geteuid().as_raw()
        && path.join(DATA).is_dir()
    {
        let lock = File::open(&path)?;
        lock.try_lock()?;
        fs::remove_dir_all(path.join(DATA))?;
        fs::remove_dir(path)?;
    }
    Ok(())
}

#[test]
fn only_the_folders_of_ended_test_ledgers_are_removed() -> io::Result<()> {
    let parent = tempfile::tempdir()?;
    let running = Scratch::within(parent.path())?;
    let others = [
        "quorate-test-killed/disposable",
        "quorate-test-mine/data",
        "bank/disposable",
    ]
    .map(|name| parent.path().join(name));
    others.iter().try_for_each(fs::create_dir_all)?;
    drop(Scratch::within(parent.path())?);
    assert_eq!(others.map(|path| path.exists()), [false, true, true]);
    assert!(running.data().exists() && fs::read_dir(parent.path())?.count() == 3);
    Ok(())
}
