//! Corrupts the log of a stopped node, at offsets that `wal::inspect` reports.
//!
//! docs/internals/formats.md describes the layout of the log.

use crate::basics::random::SeededRandom;
use crate::generator::workload::RECORD_SIZE;
use crate::scenarios::faults::trouble::Trouble;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use wal::Kind;
use wal::inspect::{self, FileStatus, InspectError};
use wal::record::RECORD_HEADER_BYTES;

/// The size of a disk page. Blocks of the log are aligned to it, and a disk loses entire pages.
const PAGE: u64 = 4096;

/// A Raft entry that was found in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) group: u64,
    pub(crate) index: u64,
    /// The number of the log file that has the entry. The next fields are offsets in that file.
    slot: u32,
    offset: u64,
    payload: u64,
    payload_bytes: u64,
    /// The size of the batch as the client sent it. It differs from `payload_bytes` if the log stores
    /// the batch in packed form.
    sent_bytes: u64,
}

/// The log of one core of a stopped node.
#[derive(Debug)]
pub(crate) struct Log {
    folder: PathBuf,
    /// The entries, in the order in which they were written.
    pub(crate) entries: Vec<Entry>,
    /// The file with the newest records.
    newest: PathBuf,
    newest_slot: u32,
}

impl Log {
    /// Reads the log of a core. Returns `None` while the log is still locked, either because the
    /// kernel has not finished with the killed process, or because a forked child of this process
    /// has not called exec yet.
    pub(crate) fn read(folder: &Path) -> Result<Option<Self>, Trouble> {
        match Self::read_now(folder) {
            Err(InspectError::Device(wal::DeviceError::Locked)) => Ok(None),
            log => Ok(Some(log?)),
        }
    }

    fn read_now(folder: &Path) -> Result<Self, InspectError> {
        let files = inspect::files(folder)?;
        let mut entries = Vec::new();
        inspect::records(folder, &mut |found| {
            let record = found.record;
            if record.kind == Kind::Entry {
                let head = record.head.len().next_multiple_of(8);
                entries.push(Entry {
                    group: record.group,
                    index: record.index,
                    slot: found.slot,
                    offset: found.offset,
                    payload: found.offset + (RECORD_HEADER_BYTES + head) as u64,
                    payload_bytes: record.payload.len() as u64,
                    sent_bytes: sent_bytes(record.head, record.payload),
                });
            }
        })?;
        let used = files.into_iter().filter_map(|file| match file.status {
            FileStatus::Sound { segment, .. } => Some((segment, file.slot, file.path)),
            _ => None,
        });
        let (_, newest_slot, newest) = used.max().ok_or(InspectError::NoHeader)?;
        Ok(Self {
            folder: folder.to_owned(),
            entries,
            newest,
            newest_slot,
        })
    }

    /// Chooses a page boundary from which to destroy the newest file, so that the file loses either its
    /// last few entries or the second half of its entries.
    pub(crate) fn tail(&self, random: &mut SeededRandom) -> u64 {
        let inside = self.entries.iter();
        let inside: Vec<&Entry> = inside
            .filter(|entry| entry.slot == self.newest_slot)
            .collect();
        let last = match random.one_of(&[true, false]) {
            true => random.within(8..24),
            false => inside.len() / 2,
        };
        let from = inside.len().saturating_sub(last.max(1));
        // A file without entries has only its header, which is the first page.
        let offset = inside.get(from).map_or(PAGE, |entry| entry.offset);
        offset / PAGE * PAGE
    }

    /// Overwrites the newest file with zeros from the offset `from` on, and describes the damage.
    pub(crate) fn zero_tail(&self, from: u64) -> Result<String, Trouble> {
        let zero = |file: File| {
            let len = file.metadata()?.len();
            file.set_len(from)?;
            file.set_len(len)?;
            file.sync_all()
        };
        change(&self.newest, zero)?;
        Ok(format!("{} is zeros from {from} on", self.newest.display()))
    }

    /// Truncates the newest file at the offset `from`, and describes the damage.
    pub(crate) fn cut_tail(&self, from: u64) -> Result<String, Trouble> {
        change(&self.newest, |file| {
            file.set_len(from)?;
            file.sync_all()
        })?;
        Ok(format!("{} ends at {from}", self.newest.display()))
    }

    /// Deletes the newest file, and describes the damage.
    pub(crate) fn remove_newest(&self) -> Result<String, Trouble> {
        fs::remove_file(&self.newest).map_err(Trouble::io("removing a file of a log"))?;
        Ok(format!("{} is missing", self.newest.display()))
    }

    /// Flips a bit of an entry's payload, or of its header, or zeroes the page in which it begins.
    pub(crate) fn damage(
        &self,
        entry: Entry,
        random: &mut SeededRandom,
    ) -> Result<String, Trouble> {
        match random.within(0..3) {
            0 => self.damage_payload(entry, random),
            1 => self.flip(
                entry,
                entry.offset + random.within(0..RECORD_HEADER_BYTES) as u64,
            ),
            _ => {
                let page = entry.offset / PAGE * PAGE;
                change(&self.folder.join(inspect::file_name(entry.slot)), |file| {
                    file.write_all_at(&[0; PAGE as usize], page)?;
                    file.sync_all()
                })?;
                Ok(self.describe(entry, &format!("the page at {page}")))
            }
        }
    }

    /// Flips a bit of an entry's payload, which damages no other entry.
    pub(crate) fn damage_payload(
        &self,
        entry: Entry,
        random: &mut SeededRandom,
    ) -> Result<String, Trouble> {
        let byte = random.within(0..entry.payload_bytes as usize) as u64;
        self.flip(entry, entry.payload + byte)
    }

    fn flip(&self, entry: Entry, offset: u64) -> Result<String, Trouble> {
        flip_bit(&self.folder.join(inspect::file_name(entry.slot)), offset)?;
        Ok(self.describe(entry, &format!("a bit at {offset}")))
    }

    fn describe(&self, entry: Entry, what: &str) -> String {
        let path = self.folder.join(inspect::file_name(entry.slot));
        let (path, group, index) = (path.display(), entry.group, entry.index);
        format!("{path}: {what}, of entry {index} of group {group}")
    }

    /// Returns the entries of a group that hold a batch of `batch` transfers, judging by their
    /// size.
    pub(crate) fn transfers(&self, group: u64, batch: u32) -> Vec<Entry> {
        let bytes = u64::from(batch) * RECORD_SIZE as u64;
        let lengths = bytes..bytes + RECORD_SIZE as u64;
        let entries = self.entries.iter().copied();
        entries
            .filter(|entry| entry.group == group && lengths.contains(&entry.sent_bytes))
            .collect()
    }

    /// Returns the group and the index of every entry.
    pub(crate) fn names(&self) -> BTreeSet<(u64, u64)> {
        let name = |entry: &Entry| (entry.group, entry.index);
        self.entries.iter().map(name).collect()
    }
}

/// Returns the size of an entry's payload before packing. docs/internals/formats-shard.md describes the
/// layout of the head and of packed rows.
fn sent_bytes(head: &[u8], payload: &[u8]) -> u64 {
    const PACKING: usize = 42;
    match (head.get(PACKING), payload) {
        (Some(1), [_, _, _, _, bytes @ ..]) => {
            let bytes = bytes
                .first_chunk()
                .map_or(0, |bytes| u32::from_le_bytes(*bytes));
            u64::from(bytes)
        }
        _ => payload.len() as u64,
    }
}

pub(crate) fn flip_bit(path: &Path, offset: u64) -> Result<(), Trouble> {
    change(path, |file| {
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset)?;
        file.write_all_at(&[byte[0] ^ 0x10], offset)?;
        file.sync_all()
    })
}

fn change(path: &Path, change: impl FnOnce(File) -> io::Result<()>) -> Result<(), Trouble> {
    let file = OpenOptions::new().read(true).write(true).open(path);
    file.and_then(change)
        .map_err(Trouble::io("damaging a file"))
}

/// Copies a folder recursively. It skips files that vanish meanwhile, because a node may be running
/// on the folder.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let from = entry?.path();
        let to = to.join(from.file_name().expect("an entry has a name"));
        let copied = if from.is_dir() {
            copy(&from, &to)
        } else {
            fs::copy(&from, &to).map(drop)
        };
        match copied {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
