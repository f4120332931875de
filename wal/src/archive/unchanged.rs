//! The list of chapters (immutable files of a group's state) that a starting node need not verify,
//! because they have not changed since their last verification.
//!
//! ```text
//! boot id: 36 bytes of text, 8 zeros | CRC-32                                          the first 48 bytes
//! group u64 | number u64 | length u64 | inode u64 | changed: i64 s, u32 ns | CRC-32    48 for each chapter
//! ```
//!
//! - The list is only an optimisation. A chapter without a valid record is verified before it is used.
//! - Writing, copying or restoring a file changes its inode or its change time (`ctime`), which
//!   programs cannot set. Corruption by the disk is found by the scrubber, as in a running node.
//! - The last record of a chapter counts. Records are in the order of the verifications, so a new
//!   process continues scrubbing where the previous one stopped.
//! - After a reboot, the newest gigabyte of chapters counts as unverified. That is more than a
//!   disk's volatile cache, whose content may have been lost.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustc_hash::FxHashMap;

use crate::archive::{FileKind, Name};

const FILE: &str = "unchanged";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const RECORD: usize = 48;
/// The maximum size of the list's file, which is room for more than ten million chapters. A longer file
/// is discarded.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// An upper bound on the bytes that a disk may lose in a power failure although it reported them as
/// durable.
const FORGOTTEN_BYTES: u64 = 1 << 30;
/// The file is compacted when its number of records exceeds twice the number of chapters by more
/// than this.
const SPARE_RECORDS: usize = 4_096;

/// Identifies a file and its last change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Identity {
    length: u64,
    inode: u64,
    changed: (i64, i64),
}

impl Identity {
    fn of(file: &Metadata) -> Self {
        Self {
            length: file.len(),
            inode: file.ino(),
            changed: (file.ctime(), file.ctime_nsec()),
        }
    }
}

/// The verified chapters of one folder.
#[derive(Debug)]
pub(super) struct Unchanged {
    path: PathBuf,
    boot: Option<[u8; RECORD]>,
    known: FxHashMap<Name, (Identity, u64)>,
    /// The number of records processed so far, which orders the verifications.
    order: u64,
    /// The number of records in the file.
    records: usize,
}

impl Unchanged {
    pub(super) fn of(folder: &Path) -> Self {
        let boot = fs::read_to_string(BOOT_ID).ok();
        Self::since(folder, boot.as_deref().map(str::trim))
    }

    fn since(folder: &Path, boot: Option<&str>) -> Self {
        let mut unchanged = Self {
            path: folder.join(FILE),
            boot: boot.map(|boot| guarded(boot.as_bytes())),
            known: FxHashMap::default(),
            order: 0,
            records: 0,
        };
        let bytes = crate::whole_file::read(&unchanged.path, FILE_BYTES_MAX);
        if matches!(&bytes, Err(error) if error.kind() == io::ErrorKind::FileTooLarge) {
            unchanged.write_anew();
        }
        let bytes = bytes.unwrap_or_default();
        let (records, rest) = bytes.as_chunks::<RECORD>();
        let (before, records) = records.split_first().unzip();
        let records = records.unwrap_or_default();
        for (name, identity) in records.iter().filter_map(parse) {
            unchanged.take(name, identity);
        }
        unchanged.records = records.len();
        let is_same_boot = before.is_some() && before == unchanged.boot.as_ref();
        if !is_same_boot {
            unchanged.forget_the_last();
        }
        if !bytes.is_empty() && (!is_same_boot || !rest.is_empty()) {
            unchanged.write_anew();
        }
        unchanged
    }

    /// Returns whether the chapter was verified and its file has not changed since.
    pub(super) fn has(&self, name: Name, file: &Metadata) -> bool {
        let known = self.known.get(&name);
        self.boot.is_some() && known.is_some_and(|known| known.0 == Identity::of(file))
    }

    /// Records that the chapter passed its verification.
    pub(super) fn add(&mut self, name: Name, file: &Metadata) {
        self.note(name, Some(Identity::of(file)));
    }

    /// Records that the chapter failed its verification.
    pub(super) fn remove(&mut self, name: Name) {
        self.note(name, None);
    }

    /// Marks a chapter that has left the folder as unverified. No record is written if the chapter is
    /// not in the list.
    pub(super) fn forget(&mut self, name: Name) {
        if self.known.contains_key(&name) {
            self.remove(name);
        }
    }

    /// Forgets all records. This is used when a chapter is damaged and it is unknown which one.
    pub(super) fn clear(&mut self) {
        self.known.clear();
        self.write_anew();
    }

    /// Returns the chapter whose last verification is the oldest.
    pub(super) fn oldest(&self) -> Option<Name> {
        let oldest = self.known.iter().min_by_key(|(_, known)| known.1);
        oldest.map(|(name, _)| *name)
    }

    fn note(&mut self, name: Name, identity: Option<Identity>) {
        self.take(name, identity);
        self.records += 1;
        if self.records > 2 * self.known.len() + SPARE_RECORDS {
            self.write_anew();
            return;
        }
        let appended = OpenOptions::new().append(true).open(&self.path);
        let appended = appended.and_then(|mut file| file.write_all(&record(name, identity)));
        if appended.is_err() {
            // The file may not exist yet. If it does, it lacks this record, and an outdated record
            // of the chapter would count instead. Rewrite it in both cases.
            self.write_anew();
        }
    }

    fn take(&mut self, name: Name, identity: Option<Identity>) {
        self.order += 1;
        match identity {
            Some(identity) => self.known.insert(name, (identity, self.order)),
            None => self.known.remove(&name),
        };
    }

    fn in_order(&self) -> Vec<(Name, Identity)> {
        let mut known: Vec<_> = self.known.iter().collect();
        known.sort_unstable_by_key(|(_, known)| known.1);
        let known = known.into_iter();
        known.map(|(name, known)| (*name, known.0)).collect()
    }

    fn forget_the_last(&mut self) {
        // The newest files are those that were written last, regardless of when they were verified.
        let mut known = self.in_order();
        known.sort_by_key(|(_, identity)| identity.changed);
        let mut bytes = 0;
        for (name, identity) in known.iter().rev() {
            if bytes >= FORGOTTEN_BYTES {
                return;
            }
            bytes = identity.length.saturating_add(bytes);
            self.known.remove(name);
        }
    }

    /// Rewrites the file. If that fails, the file is removed, so that the next start verifies every
    /// chapter.
    fn write_anew(&mut self) {
        let known = self.in_order();
        self.records = known.len();
        let write = |boot: &[u8; RECORD]| -> io::Result<()> {
            let mut bytes = boot.to_vec();
            for (name, identity) in known {
                bytes.extend(record(name, Some(identity)));
            }
            let aside = self.path.with_extension("partial");
            File::create(&aside)?.write_all(&bytes)?;
            fs::rename(&aside, &self.path)
        };
        let is_written = self.boot.as_ref().map(write);
        if !matches!(is_written, Some(Ok(()))) {
            // If even the removal fails, the folder is probably read-only, so the records still
            // describe its files.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Pads the bytes to the size of a record and puts their checksum at the end.
fn guarded(bytes: &[u8]) -> [u8; RECORD] {
    let mut record = [0; RECORD];
    let (body, sum) = record.split_at_mut(RECORD - 4);
    let count = bytes.len().min(body.len());
    body[..count].copy_from_slice(&bytes[..count]);
    sum.copy_from_slice(&crc32fast::hash(body).to_le_bytes());
    record
}

/// Encodes a record. An `identity` of `None` means that the chapter failed its verification.
fn record(name: Name, identity: Option<Identity>) -> [u8; RECORD] {
    let Identity {
        length,
        inode,
        changed,
    } = identity.unwrap_or(Identity {
        length: 0,
        inode: 0,
        changed: (0, 0),
    });
    let numbers = [
        name.group,
        name.number,
        length,
        inode,
        changed.0.cast_unsigned(),
    ];
    let mut bytes: Vec<u8> = numbers.into_iter().flat_map(u64::to_le_bytes).collect();
    bytes.extend_from_slice(&changed.1.to_le_bytes()[..4]);
    guarded(&bytes)
}

/// Checks, for the fuzz target, that any bytes with a correct checksum can be parsed and survive a
/// round trip.
#[cfg(feature = "testing")]
pub fn check_unchanged(bytes: &[u8]) {
    let (name, identity) = parse(&guarded(bytes)).expect("the checksum is right");
    assert_eq!(parse(&record(name, identity)), Some((name, identity)));
}

fn parse(record: &[u8; RECORD]) -> Option<(Name, Option<Identity>)> {
    if guarded(&record[..RECORD - 4]) != *record {
        return None;
    }
    let words = record.as_chunks::<8>().0;
    let word = |nth: usize| u64::from_le_bytes(words[nth]);
    let nanos = u32::from_le_bytes(*words[5].first_chunk()?);
    let name = Name {
        group: word(0),
        kind: FileKind::Chapter,
        number: word(1),
    };
    let identity = Identity {
        length: word(2),
        inode: word(3),
        changed: (word(4).cast_signed(), nanos.into()),
    };
    Some((name, (identity.length > 0).then_some(identity)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    const BOOT: Option<&str> = Some("3c0e9b9e-2d1f-4a3e-9b5c-0a1b2c3d4e5f");

    fn name(number: u64) -> Name {
        Name {
            group: 3,
            kind: FileKind::Chapter,
            number,
        }
    }

    fn write(folder: &Path, number: u64) -> File {
        let path = folder.join(name(number).to_string());
        fs::write(&path, [7; 100]).expect("room");
        File::options().write(true).open(path).expect("it is there")
    }

    fn metadata(file: &File) -> Metadata {
        file.metadata().expect("it is there")
    }

    #[test]
    fn a_file_is_known_until_somebody_writes_to_it_or_doubts_it() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let files: Vec<File> = (0..4).map(|nth| write(folder.path(), nth)).collect();
        let mut unchanged = Unchanged::since(folder.path(), BOOT);
        assert!(!unchanged.has(name(0), &metadata(&files[0])));
        for (nth, file) in (0..).zip(&files) {
            unchanged.add(name(nth), &metadata(file));
        }
        unchanged.remove(name(2));
        unchanged.add(name(0), &metadata(&files[0]));
        let again = Unchanged::since(folder.path(), BOOT);
        let known = |unchanged: &Unchanged| -> Vec<bool> {
            let files = (0..).zip(&files);
            files
                .map(|(nth, file)| unchanged.has(name(nth), &metadata(file)))
                .collect()
        };
        assert_eq!(known(&again), [true, true, false, true]);
        assert_eq!(again.oldest(), Some(name(1)), "the first was read again");
        // Write the same bytes again and restore the modification time.
        let before = metadata(&files[1]);
        let times = fs::FileTimes::new().set_modified(before.modified().expect("it has one"));
        // The clock of `ctime` ticks only a few hundred times per second, so repeat until `ctime` has
        // changed.
        while metadata(&files[1]).ctime_nsec() == before.ctime_nsec() {
            files[1].write_all_at(&[7], 50).expect("room");
            files[1].set_times(times).expect("it is ours");
        }
        assert_eq!(known(&again), [true, false, false, true]);
        unchanged.clear();
        let none = Unchanged::since(folder.path(), BOOT);
        assert_eq!(known(&none), [false; 4]);
    }

    #[test]
    fn after_another_start_of_the_machine_the_last_files_are_not_known() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = write(folder.path(), 0);
        let mut unchanged = Unchanged::since(folder.path(), BOOT);
        let old = Identity {
            length: FORGOTTEN_BYTES,
            inode: 1,
            changed: (9, 9),
        };
        unchanged.note(name(7), Some(old));
        unchanged.add(name(0), &metadata(&file));
        let mut next = Unchanged::since(folder.path(), Some("another"));
        assert!(!next.has(name(0), &metadata(&file)));
        assert_eq!(next.oldest(), None, "a gigabyte in all");
        next.note(name(7), Some(old));
        next.note(
            name(8),
            Some(Identity {
                changed: (10, 0),
                ..old
            }),
        );
        let last = Unchanged::since(folder.path(), BOOT);
        assert_eq!(last.oldest(), Some(name(7)), "what is older is durable");
    }

    #[test]
    fn what_is_no_record_is_not_believed() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = write(folder.path(), 0);
        let mut unchanged = Unchanged::since(folder.path(), BOOT);
        unchanged.add(name(0), &metadata(&file));
        let path = folder.path().join(FILE);
        let good = fs::read(&path).expect("it was written");
        assert_eq!(good.len(), 2 * RECORD);
        for at in RECORD..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 4;
            fs::write(&path, bad).expect("room");
            assert_eq!(Unchanged::since(folder.path(), BOOT).oldest(), None);
        }
        fs::write(&path, &good[..good.len() - 1]).expect("room");
        assert_eq!(Unchanged::since(folder.path(), BOOT).oldest(), None);
        fs::write(&path, good).expect("room");
        let unsure = Unchanged::since(folder.path(), None);
        assert!(
            !unsure.has(name(0), &metadata(&file)),
            "no start of a machine is known"
        );
    }
}
