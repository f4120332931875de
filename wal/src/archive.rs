//! The archive: the interface to a core's immutable files, such as snapshots and chapters (finished
//! parts of a group's state).
//!
//! A file is written in pieces, becomes durable when it is finished, is read in place, and is
//! eventually removed.
//!
//! - A file gets its name only when all of it is durable, and is reported as finished only when its
//!   directory entry is durable too. A partial file is never visible.
//! - If any step fails, including the last flush, the file is discarded and must be written again
//!   from its first piece.
//! - The caller submits work and polls for completions. The queue is bounded, and work beyond the
//!   limit is refused (backpressure).
//! - A *retired* file is left out of listings, so that millions of old files do not slow down a
//!   start. It can still be read and opened under its name.
//! - Functions whose names end in `now` block on the disk. Use them only before the core's event loop
//!   starts.
//!
//! | implementation | where the files are |
//! |---|---|
//! | [`folder`] | one folder per core, served by background threads |
//! | [`memory`] | in memory, with simulated time, crashes and faults, for tests |

pub mod encrypting;
pub mod folder;
mod leaving;
#[cfg(feature = "testing")]
pub mod memory;
pub mod retired;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::device::Errno;
use crate::shortage::Shortage;

/// The limit on bytes that are queued for writing. An empty queue always accepts one piece.
pub(crate) const QUEUE_BYTES_MAX: usize = 4 << 20;

/// The maximum number of queued reads.
pub(crate) const READS_MAX: usize = 32;

/// The maximum size in bytes of a piece that is written or read.
pub const PIECE_BYTES_MAX: usize = 1 << 20;

/// The kind of a file's content, which the archive does not interpret. Encrypted files store the
/// variant's number, so the order must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileKind {
    /// The list of the files that make up a group's state at a log index. The file's number is that
    /// index.
    Manifest,
    /// A group's state at a log index, except for the parts in chapters. The file's number is that
    /// index.
    Snapshot,
    /// A finished part of a group's state, such as old transfers. Chapters are numbered from 0.
    Chapter,
    /// A sealed segment of a group's log. The file's number is the index of its first entry.
    Sealed,
}

impl FileKind {
    /// All kinds of files.
    pub const ALL: [Self; 4] = [Self::Manifest, Self::Snapshot, Self::Chapter, Self::Sealed];

    const fn word(self) -> &'static str {
        match self {
            Self::Manifest => "manifest",
            Self::Snapshot => "image",
            Self::Chapter => "chapter",
            Self::Sealed => "sealed",
        }
    }
}

/// The name of a file in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    /// The group that the file belongs to.
    pub group: u64,
    /// The kind of the file's content.
    pub kind: FileKind,
    /// The number that distinguishes the file from the group's other files of this kind.
    pub number: u64,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, number, .. } = self;
        write!(f, "{}-{group:08}-{number:020}", self.kind.word())
    }
}

impl Name {
    /// Parses a file name. Returns `None` if it is not the name of an archive file.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let (word, group, number) = (parts.next()?, parts.next()?, parts.next()?);
        let kind = FileKind::ALL.into_iter().find(|kind| kind.word() == word)?;
        let name = Self {
            group: group.parse().ok()?,
            kind,
            number: number.parse().ok()?,
        };
        // Only the canonical spelling counts. A file with any other spelling is not ours.
        (parts.next().is_none() && name.to_string() == text).then_some(name)
    }
}

/// A file's bytes, read in place. They stay valid while a reader holds them, even if the file is
/// removed.
///
/// The bytes of a chapter never change unless [`Archive::has_lost`] reports a loss, so it is enough to verify them
/// once. The bytes of other files may be read from the disk again at each access.
pub type Contents = Arc<dyn AsRef<[u8]> + Send + Sync>;

/// The reason why an archive operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The disk is full. The operation may be retried later, and a file must then be written from
    /// its first piece.
    #[error("the disk is full")]
    Full,
    /// There is no such file, or it is shorter than the range that was requested.
    #[error("the file is missing or too short")]
    Missing,
    /// The operating system reported an error.
    #[error("{}", cause(*.0))]
    Io(#[source] Errno),
}

impl ArchiveError {
    /// Returns the resource that the process lacked, such as file descriptors or memory. Returns `None` if the error
    /// has another cause.
    #[must_use]
    pub const fn shortage(self) -> Option<Shortage> {
        match self {
            Self::Io(errno) => Shortage::of(errno),
            Self::Full | Self::Missing => None,
        }
    }
}

fn cause(errno: Errno) -> String {
    Shortage::of(errno).map_or_else(|| "the disk failed".to_owned(), |lack| lack.to_string())
}

/// The outcome of an operation that was submitted to the archive.
#[derive(Clone)]
pub enum Completion {
    /// The file is durable and has its name.
    Finished(Name, Contents),
    /// The file could not be written and was discarded. If an earlier file had the same name, that name still exists,
    /// and refers to either the earlier or the new file.
    Failed(Name, ArchiveError),
    /// The removal of the file has ended with this result.
    Removed(Name, Result<(), ArchiveError>),
    /// The read with this token has ended with this result.
    Read(u64, Result<Bytes, ArchiveError>),
}

impl fmt::Debug for Completion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Finished(name, contents) => {
                write!(
                    f,
                    "Finished({name}, {} bytes)",
                    contents.as_ref().as_ref().len()
                )
            }
            Self::Failed(name, error) => write!(f, "Failed({name}, {error:?})"),
            Self::Removed(name, result) => write!(f, "Removed({name}, {result:?})"),
            Self::Read(token, result) => {
                let result = result.as_ref().map(Bytes::len);
                write!(f, "Read({token}, {result:?})")
            }
        }
    }
}

/// A function that produces a file's content. Each call appends the next piece, of at most
/// [`PIECE_BYTES_MAX`], and returns true if that piece was the last.
pub type Maker = Box<dyn FnMut(&mut Vec<u8>) -> bool + Send>;

/// A few milliseconds of computation to run in the background; see [`Archive::offer`].
pub type Work = Box<dyn FnOnce() + Send>;

/// The position of a piece in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// True if the piece starts the file. Any unfinished file with the same name is discarded.
    pub is_first: bool,
    /// True if the piece ends the file, which is then made durable and gets its name.
    pub is_last: bool,
}

/// The files that a new group inherits from its parent, the group from which it is split.
#[derive(Clone, Debug)]
pub struct Inheritance {
    /// The parent's snapshot.
    pub snapshot: Name,
    /// The numbers of the chapters that the snapshot lists. Chapters with lower numbers are inherited as retired files.
    pub chapters: Range<u64>,
    /// Index files have the same kind of name as chapters, with numbers from this value on. They are inherited as
    /// retired files too.
    pub first_index: u64,
    /// The content of the new group's manifest.
    pub manifest: Vec<u8>,
}

impl Inheritance {
    /// Returns the name that a parent's file gets in the new group, and whether the file is retired
    /// there. `manifest` names the new group's manifest. Returns `None` if the file is not inherited.
    fn name_of(&self, file: Name, manifest: Name) -> Option<(Name, bool)> {
        let is_later = (self.chapters.end..self.first_index).contains(&file.number);
        let number = match file.kind {
            _ if file == self.snapshot => manifest.number,
            FileKind::Chapter if file.group == self.snapshot.group && !is_later => file.number,
            _ => return None,
        };
        let is_retired = file.kind == FileKind::Chapter && !self.chapters.contains(&number);
        Some((
            Name {
                group: manifest.group,
                number,
                ..file
            },
            is_retired,
        ))
    }
}

/// The immutable files of one core.
pub trait Archive {
    /// Returns the name and length in bytes of every finished file, sorted by name. Removes the
    /// remains of unfinished files.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    fn list_now(&mut self) -> Result<Vec<(Name, u64)>, ArchiveError>;

    /// Returns the length of a finished file in bytes, if that is known without reading the file.
    fn length_now(&self, name: Name) -> Option<u64> {
        let _ = name;
        None
    }

    /// Returns the contents of a finished file.
    ///
    /// # Errors
    /// Fails if the file does not exist or cannot be read.
    fn open_now(&mut self, name: Name) -> Result<Contents, ArchiveError>;

    /// Opens a file like [`Archive::open_now`]. Calls `has_read` periodically with the number of
    /// bytes read since the previous call, so that the caller can show progress.
    ///
    /// # Errors
    /// The same as for `open_now`.
    fn open_reading(
        &mut self,
        name: Name,
        has_read: &mut dyn FnMut(u64),
    ) -> Result<Contents, ArchiveError> {
        let contents = self.open_now(name)?;
        has_read(contents.as_ref().as_ref().len() as u64);
        Ok(contents)
    }

    /// Returns the in-memory copy of a chapter that its readers hold, if that copy is complete. A damaged file can be
    /// rewritten from the copy.
    fn copy_in_memory(&mut self, name: Name) -> Option<Contents>;

    /// Removes a file synchronously. The removal is not durable, so the file may reappear after a crash.
    ///
    /// # Errors
    /// Fails if the file exists and cannot be removed.
    fn remove_now(&mut self, name: Name) -> Result<(), ArchiveError>;

    /// Moves a file out of the archive without deleting it, so that an operator can still get it.
    /// The default implementation leaves the file where it is.
    ///
    /// # Errors
    /// Fails if the file exists and cannot be moved.
    fn set_aside_now(&mut self, name: Name) -> Result<(), ArchiveError> {
        let _ = name;
        Ok(())
    }

    /// Queues the next piece of a file, of at most [`PIECE_BYTES_MAX`]. The completion `Finished`
    /// follows the last piece, and `Failed` may follow any piece.
    ///
    /// # Errors
    /// Returns the piece if the queue is full. Offer it again later.
    fn write(
        &mut self,
        now_ns: u64,
        name: Name,
        piece: Vec<u8>,
        position: Place,
    ) -> Result<(), Vec<u8>>;

    /// Queues a piece like `write`, but at low priority: the write may wait for an idle processor. See
    /// [`Archive::hurry`].
    ///
    /// # Errors
    /// The same as for [`Archive::write`].
    fn write_at_leisure(
        &mut self,
        now_ns: u64,
        name: Name,
        piece: Vec<u8>,
        position: Place,
    ) -> Result<(), Vec<u8>> {
        self.write(now_ns, name, piece, position)
    }

    /// Produces and writes a file in the background by calling `maker`. The completion `Finished`
    /// or `Failed` follows.
    fn make(&mut self, now_ns: u64, name: Name, maker: Maker);

    /// Offers work to a background thread.
    ///
    /// The thread runs the work when it is free, and then wakes the core. No completion follows. Returns false if there
    /// is no such thread. The default implementation always returns false.
    fn offer(&mut self, _work: Work) -> bool {
        false
    }

    /// Passes low-priority work to a thread that runs only on idle processors.
    ///
    /// The work may run much later, so nobody may wait for it, and the caller must limit how much is outstanding. The
    /// default implementation drops the work.
    fn offer_at_leisure(&mut self, _work: Work) {}

    /// Sets whether background work is urgent. Urgent work runs even if it takes processor time
    /// from requests.
    fn hurry(&mut self, _hurries: bool) {}

    /// Discards an unfinished file. If its last piece was already queued, the completion `Finished`
    /// may still arrive.
    fn abandon(&mut self, now_ns: u64, name: Name);

    /// Starts to remove a finished file. The completion `Removed` follows.
    fn remove(&mut self, now_ns: u64, name: Name);

    /// Starts to read a part of a finished file. Returns false if too many reads are queued or the
    /// part is too large.
    fn read(&mut self, now_ns: u64, name: Name, offset: u64, bytes: usize, token: u64) -> bool;

    /// Acts as [`Archive::read`], but returns fewer bytes if the file ends earlier.
    fn read_some(
        &mut self,
        now_ns: u64,
        name: Name,
        offset: u64,
        bytes: usize,
        token: u64,
    ) -> bool {
        self.read(now_ns, name, offset, bytes, token)
    }

    /// Starts to retire a finished file, replacing any retired file of that name. No completion follows, and the file
    /// may be listed again after a crash. The default implementation leaves the file listed.
    fn retire(&mut self, now_ns: u64, name: Name) {
        let _ = (now_ns, name);
    }

    /// Retires a file synchronously, so that listings no longer show it.
    ///
    /// # Errors
    /// Fails if the file exists and cannot be moved.
    fn retire_now(&mut self, name: Name) -> Result<(), ArchiveError> {
        let _ = name;
        Ok(())
    }

    /// Starts to remove a retired file. A file of that name that is not retired is left alone. No completion follows.
    fn evict(&mut self, now_ns: u64, name: Name) {
        let _ = (now_ns, name);
    }

    /// Starts to remove all finished files of a group, whether listed or retired.
    ///
    /// No completion follows, but the completion of a later [`Archive::remove`] implies that this removal has ended
    /// too. The default implementation removes nothing.
    fn remove_group(&mut self, now_ns: u64, group: u64) {
        let _ = (now_ns, group);
    }

    /// Starts to hand a parent group's files to a group that was split off it.
    ///
    /// The files are offered, without being copied, to the archive of the core that runs the new group. `manifest`
    /// names the new group's first manifest, and the completion `Finished` or `Failed` follows for that name. If no
    /// files are given, the call records that the new group must fetch its files from other nodes. The default
    /// implementation returns false.
    fn hand_down(&mut self, _now_ns: u64, _manifest: Name, _files: Option<Inheritance>) -> bool {
        false
    }

    /// Returns the groups to which `hand_down` has offered files, in ascending order. The call is cheap
    /// while there are none.
    fn heirs_now(&mut self) -> Vec<u64> {
        Vec::new()
    }

    /// Accepts or declines the files that `hand_down` has offered to a group. Accepted files are moved into the
    /// archive, with the manifest last. Declined files are deleted.
    ///
    /// # Errors
    /// Fails on a disk error. The call can be repeated.
    fn inherit_now(&mut self, _group: u64, _accepts: bool) -> Result<(), ArchiveError> {
        Ok(())
    }

    /// Hints that the next read of a file should come from the disk, and not from the page cache.
    fn cool(&mut self, now_ns: u64, name: Name) {
        let _ = (now_ns, name);
    }

    /// Returns whether a reader got zeros in place of a chapter's bytes, because those bytes were evicted from memory
    /// and then found damaged on the disk.
    ///
    /// In that case the node must send no more results, and must restore its state.
    fn has_lost(&mut self) -> bool {
        false
    }

    /// Appends the completions that arrived since the last call.
    fn poll(&mut self, now_ns: u64, completions: &mut Vec<Completion>);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_spelling() {
        for kind in FileKind::ALL {
            for (group, number) in [(0, 0), (7, 12), (u64::MAX, u64::MAX)] {
                let name = Name {
                    group,
                    kind,
                    number,
                };
                assert_eq!(Name::parse(&name.to_string()), Some(name));
            }
        }
        for stranger in [
            "image-00000001-1",
            "image-1-00000000000000000001",
            "picture-00000001-00000000000000000001",
            "image-00000001-00000000000000000001.partial",
            "image-00000001",
            "",
        ] {
            assert_eq!(Name::parse(stranger), None, "{stranger}");
        }
    }
}
