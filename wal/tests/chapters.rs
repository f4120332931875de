//! Tests that the readers of a chapter (a file with a finished part of a group's state) never see damage on the disk,
//! with and without encryption.
//!
//! Also tests that the in-memory copies stay within their limit.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wal::archive::folder::{ArchiveThread, FolderArchive};
use wal::archive::{Archive, Completion, Contents, FileKind, Name};
use wal::cipher::DataKeys;
use wal::mapping::cache;

const MIB: usize = 1 << 20;
const MEMORY: usize = 16 * MIB;

/// Sets the limit of the process's cache, and keeps other tests from using that cache meanwhile.
pub(crate) fn cache_of(bytes: usize) -> MutexGuard<'static, ()> {
    static ONE_BY_ONE: Mutex<()> = Mutex::new(());
    let turn = ONE_BY_ONE.lock().unwrap_or_else(PoisonError::into_inner);
    cache::limit_memory(bytes);
    turn
}

struct Disk {
    archive: FolderArchive,
    woken: Receiver<()>,
    folder: tempfile::TempDir,
}

fn name(number: u64) -> Name {
    let (group, kind) = (1, FileKind::Chapter);
    Name {
        group,
        kind,
        number,
    }
}

fn content(number: u64, bytes: usize) -> Vec<u8> {
    let pattern = Vec::from_iter((0..251).map(|byte: u8| byte ^ number as u8));
    let mut content = pattern.repeat(bytes / 251 + 1);
    content.truncate(bytes);
    content
}

fn bytes(contents: &Contents) -> &[u8] {
    contents.as_ref().as_ref()
}

/// Returns a plain and an encrypted archive.
fn disks() -> [Disk; 2] {
    [None, Some(DataKeys::new(&[1; _], &[]))].map(|keys| {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (sender, woken) = channel();
        let wake = Arc::new(move || _ = sender.send(()));
        let thread = ArchiveThread::start(|| ()).expect("a thread");
        let archive = FolderArchive::open_with_keys(folder.path(), thread, Some(wake), keys);
        let mut archive = archive.expect("a folder");
        archive.hurry(true);
        Disk {
            archive,
            woken,
            folder,
        }
    })
}

impl Disk {
    fn write(&mut self, number: u64, length: usize) -> Contents {
        let (content, mut given) = (content(number, length), 0);
        let maker = move |piece: &mut Vec<u8>| {
            let end = length.min(given + 300_007);
            piece.extend_from_slice(&content[std::mem::replace(&mut given, end)..end]);
            end == length
        };
        self.archive.make(0, name(number), Box::new(maker));
        let mut completions = Vec::new();
        while completions.is_empty() {
            self.woken.recv().expect("the thread wakes us");
            self.archive.poll(0, &mut completions);
        }
        match completions.remove(0) {
            Completion::Finished(_, contents) => contents,
            other => panic!("{other:?}"),
        }
    }

    fn path(&self, number: u64) -> PathBuf {
        self.folder.path().join(name(number).to_string())
    }

    fn flip(&self, number: u64, at: usize) {
        let byte = fs::read(self.path(number)).expect("it is there")[at];
        let file = File::options().write(true).open(self.path(number));
        let written = file.and_then(|file| file.write_all_at(&[byte ^ 1], at as u64));
        written.expect("room");
    }
}

#[test]
fn a_chapter_of_any_length_is_read_back_as_it_was_written() {
    let _turn = cache_of(MEMORY);
    for mut disk in disks() {
        // The last file is too large to stay in memory.
        let lengths = [
            0,
            1,
            4_096,
            65_536,
            65_537,
            MIB,
            3 * MIB + 5,
            5 * MIB + 4_096,
        ];
        for (number, length) in (0..).zip(lengths) {
            assert!(bytes(&disk.write(number, length)) == content(number, length));
            let read = disk.archive.open_now(name(number)).expect("it is there");
            assert!(bytes(&read) == content(number, length), "{length}");
            let copy = disk.archive.copy_in_memory(name(number));
            assert_eq!(copy.is_some(), length < 4 * MIB);
        }
        assert!(!disk.archive.has_lost());
    }
}

#[test]
fn damage_on_the_disk_changes_no_chapter_that_was_written_or_opened() {
    let _turn = cache_of(MEMORY);
    for mut disk in disks() {
        let written = disk.write(0, 3 * MIB);
        drop(disk.write(1, 3 * MIB));
        let opened = disk.archive.open_now(name(1)).expect("it is there");
        for (number, held) in [(0, written), (1, opened)] {
            disk.flip(number, MIB);
            assert!(bytes(&held) == content(number, 3 * MIB));
            fs::write(disk.path(number), b"").expect("it can be cut");
            let copy = disk.archive.copy_in_memory(name(number));
            assert!(bytes(&copy.expect("it is held")) == content(number, 3 * MIB));
        }
        assert!(!disk.archive.has_lost());
    }
}

#[test]
fn chapters_beyond_the_limit_are_evicted_and_verified_when_they_return() {
    let _turn = cache_of(MEMORY);
    for mut disk in disks() {
        let held = Vec::from_iter((0..10).map(|number| disk.write(number, 3 * MIB)));
        assert!(cache::memory_bytes() <= MEMORY);
        assert!(disk.archive.copy_in_memory(name(0)).is_none());
        assert!(disk.archive.copy_in_memory(name(9)).is_some());
        for (number, chapter) in (0..).zip(&held) {
            assert!(bytes(chapter) == content(number, 3 * MIB));
            assert!(cache::memory_bytes() <= MEMORY);
        }
        assert!(!disk.archive.has_lost());
        disk.flip(0, MIB + 9_000);
        assert!(bytes(&held[0])[..MIB] == content(0, MIB) && !disk.archive.has_lost());
        assert_eq!(bytes(&held[0])[MIB..][..65_536], [0; 65_536]);
        drop(held);
        assert!(disk.archive.has_lost(), "what was read may have decided");
    }
}
