//! The manifest, which lists the files of a group's state at one log index with their lengths and
//! hashes. The state consists of a snapshot and of chapters, which are immutable files with its
//! finished parts.
//!
//! ```text
//!  0  4 B  "QRMF"          48  u32 membership bytes    64  file  the snapshot
//!  4  u32  version: 1 to 3 52  u32 chapters            88  file  each chapter, see `chapter_list`
//!  8  u64  group           56  u32 sealed segments     ..  each sealed segment: u64 first, u64 last, file
//! 16  u64  index           60  u32 zero                ..  the membership as of the index, see raft::wire
//! 24  u64  term                                        ..  u128 XXH3 of every byte before
//! 32  u128 digest of the state           file: u64 length, u128 XXH3 of its bytes
//! ```
//!
//! - A restart or a peer needs only the manifest and the files that it lists to restore the state.
//! - The checksum in the last 16 bytes is verified before any field is used.
//! - Two replicas that take a snapshot at the same index write the same manifest, except for the
//!   list of sealed segments.

use machine::ids::{EntryId, Index, Term};
use raft::membership::Membership;
use wal::archive::{FileKind, Name};
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::group::chapter_list::ChapterList;
use crate::limits;

const MAGIC: [u8; 4] = *b"QRMF";
const VERSION: u32 = 1;
/// The format version of a manifest whose membership includes a target configuration. Older
/// binaries would otherwise report such a manifest as damaged.
const VERSION_WITH_TARGET: u32 = 2;
/// The format version of a manifest that leaves out the chapters of old history.
const VERSION_WITH_GAP: u32 = 3;
const DIGEST_BYTES: usize = size_of::<u128>();

/// The length and hash that identify a file's content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileId {
    /// The length of the file in bytes.
    pub length: u64,
    /// The 128-bit XXH3 hash of the file. It detects accidental corruption, but does not protect
    /// against a malicious node.
    pub hash: u128,
}

impl FileId {
    /// Computes the length and hash of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self {
            length: bytes.len() as u64,
            hash: xxh3_128(bytes),
        }
    }
}

/// The manifest's record of one sealed segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedId {
    /// The index of the segment's first entry.
    pub first: Index,
    /// The index of the segment's last entry.
    pub last: Index,
    /// The length and hash of the segment's file.
    pub file: FileId,
}

/// The list of files that make up a group's state at one log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The group to which the state belongs.
    pub group: u64,
    /// The last entry that the state includes.
    pub last: EntryId,
    /// The digest of the state after that entry was applied.
    pub digest: u128,
    /// The group's membership as of that entry.
    pub membership: Membership,
    /// The length and hash of the snapshot file.
    pub image: FileId,
    /// The chapters that the snapshot refers to; see [`ChapterList`].
    pub chapters: Vec<FileId>,
    /// The sealed segments with entries before the snapshot, in ascending order.
    pub sealed: Vec<SealedId>,
}

/// The reason why some bytes are not a valid manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The checksum in the last 16 bytes does not match the content.
    #[error("its checksum does not match")]
    Damaged,
    /// The manifest has a format version that this binary cannot read.
    #[error("this version of Quorate cannot read its format version {0}")]
    Version(u32),
    /// The checksum matches, but the fields are invalid or inconsistent.
    #[error("its fields contradict each other")]
    Malformed,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireHead {
    magic: [u8; 4],
    version: U32,
    group: U64,
    index: U64,
    term: U64,
    digest: U128,
    membership_bytes: U32,
    chapters: U32,
    sealed: U32,
    zero: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireFile {
    length: U64,
    hash: U128,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireSealed {
    first: U64,
    last: U64,
    file: WireFile,
}

const _: () = assert!(size_of::<WireHead>() == 64 && size_of::<WireFile>() == 24);

impl From<FileId> for WireFile {
    fn from(file: FileId) -> Self {
        Self {
            length: file.length.into(),
            hash: file.hash.into(),
        }
    }
}

impl From<WireFile> for FileId {
    fn from(file: WireFile) -> Self {
        Self {
            length: file.length.get(),
            hash: file.hash.get(),
        }
    }
}

fn count(number: usize) -> U32 {
    u32::try_from(number).expect("bounded").into()
}

impl Manifest {
    /// Returns the encoded manifest and the checksum with which it ends.
    #[must_use]
    pub fn encode(&self) -> (Vec<u8>, u128) {
        let mut membership = Vec::new();
        self.membership.encode(&mut membership);
        let head = WireHead {
            magic: MAGIC,
            version: self.version().into(),
            group: self.group.into(),
            index: self.last.index.0.into(),
            term: self.last.term.0.into(),
            digest: self.digest.into(),
            membership_bytes: count(membership.len()),
            chapters: count(self.chapters.len()),
            sealed: count(self.sealed.len()),
            zero: 0.into(),
        };
        let mut to = head.as_bytes().to_vec();
        to.extend_from_slice(WireFile::from(self.image).as_bytes());
        for chapter in &self.chapters {
            to.extend_from_slice(WireFile::from(*chapter).as_bytes());
        }
        for sealed in &self.sealed {
            let sealed = WireSealed {
                first: sealed.first.0.into(),
                last: sealed.last.0.into(),
                file: sealed.file.into(),
            };
            to.extend_from_slice(sealed.as_bytes());
        }
        to.extend_from_slice(&membership);
        let digest = xxh3_128(&to);
        to.extend_from_slice(&digest.to_le_bytes());
        (to, digest)
    }

    /// Parses a manifest from the disk or the network, and returns it with its checksum.
    ///
    /// # Errors
    /// If the bytes are damaged or are not a manifest.
    pub fn parse(bytes: &[u8]) -> Result<(Self, u128), ManifestError> {
        let (body, end) = bytes
            .split_last_chunk::<DIGEST_BYTES>()
            .ok_or(ManifestError::Damaged)?;
        let digest = u128::from_le_bytes(*end);
        if body.len() > limits::MANIFEST_BYTES_MAX || xxh3_128(body) != digest {
            return Err(ManifestError::Damaged);
        }
        let malformed = ManifestError::Malformed;
        let (head, rest) = WireHead::read_from_prefix(body).map_err(|_| malformed)?;
        if head.magic != MAGIC {
            return Err(malformed);
        }
        if !(VERSION..=VERSION_WITH_GAP).contains(&head.version.get()) {
            return Err(ManifestError::Version(head.version.get()));
        }
        let (snapshot, rest) = WireFile::read_from_prefix(rest).map_err(|_| malformed)?;
        let (chapters, rest) =
            <[WireFile]>::ref_from_prefix_with_elems(rest, head.chapters.get() as usize)
                .map_err(|_| malformed)?;
        let (sealed, rest) =
            <[WireSealed]>::ref_from_prefix_with_elems(rest, head.sealed.get() as usize)
                .map_err(|_| malformed)?;
        if rest.len() != head.membership_bytes.get() as usize || head.zero.get() != 0 {
            return Err(malformed);
        }
        let manifest = Self {
            group: head.group.get(),
            last: EntryId {
                index: Index(head.index.get()),
                term: Term(head.term.get()),
            },
            digest: head.digest.get(),
            membership: Membership::decode(rest).map_err(|_| malformed)?,
            image: snapshot.into(),
            chapters: chapters.iter().map(|&file| file.into()).collect(),
            sealed: sealed
                .iter()
                .map(|sealed| SealedId {
                    first: Index(sealed.first.get()),
                    last: Index(sealed.last.get()),
                    file: sealed.file.into(),
                })
                .collect(),
        };
        let is_empty = manifest.last.index.0 == 0 || manifest.last.term.0 == 0;
        if is_empty || manifest.version() != head.version.get() {
            return Err(malformed);
        }
        Ok((manifest, digest))
    }

    fn version(&self) -> u32 {
        if self.chapters.listed().0 > 0 {
            return VERSION_WITH_GAP;
        }
        let target = self.membership.target();
        target.map_or(VERSION, |_| VERSION_WITH_TARGET)
    }

    /// Returns the name of the manifest's own file.
    #[must_use]
    pub fn name(&self) -> Name {
        manifest_name(self.group, self.last.index)
    }

    /// Returns the name of the snapshot file.
    #[must_use]
    pub fn snapshot_name(&self) -> Name {
        snapshot_name(self.group, self.last.index)
    }

    /// Returns the name, length and hash of each chapter, in order.
    pub fn chapter_files(&self) -> impl Iterator<Item = (Name, FileId)> + '_ {
        let chapters = self.chapters.numbered();
        chapters.map(|(number, file)| (chapter_name(self.group, number), file))
    }

    /// Returns the files that make up the state: first the chapters, then the snapshot.
    pub fn files(&self) -> impl Iterator<Item = (Name, FileId)> + '_ {
        self.chapter_files()
            .chain([(self.snapshot_name(), self.image)])
    }
}

/// Returns the file name of a group's manifest at a log index.
#[must_use]
pub fn manifest_name(group: u64, index: Index) -> Name {
    Name {
        group,
        kind: FileKind::Manifest,
        number: index.0,
    }
}

/// Returns the file name of a group's snapshot at a log index.
#[must_use]
pub fn snapshot_name(group: u64, index: Index) -> Name {
    Name {
        group,
        kind: FileKind::Snapshot,
        number: index.0,
    }
}

/// Returns the file name of a group's chapter.
#[must_use]
pub fn chapter_name(group: u64, number: u64) -> Name {
    Name {
        group,
        kind: FileKind::Chapter,
        number,
    }
}

#[cfg(test)]
mod tests {
    use machine::ids::NodeId;

    use super::*;

    fn manifest(chapters: usize, sealed: u64) -> Manifest {
        let file = |number: u64| FileId {
            length: number,
            hash: u128::from(number) << 70,
        };
        Manifest {
            group: 3,
            last: EntryId {
                index: Index(90),
                term: Term(4),
            },
            digest: 0x1234,
            membership: Membership::of_voters(&[NodeId(1), NodeId(2), NodeId(3)])
                .expect("three voters"),
            image: file(99),
            chapters: (0..chapters as u64).map(file).collect(),
            sealed: (0..sealed)
                .map(|number| SealedId {
                    first: Index(number * 10 + 1),
                    last: Index(number * 10 + 10),
                    file: file(number),
                })
                .collect(),
        }
    }

    #[test]
    fn a_manifest_survives_the_round_trip() {
        for (chapters, sealed) in [(0, 0), (1, 0), (0, 2), (300, 5)] {
            let manifest = manifest(chapters, sealed);
            let (bytes, digest) = manifest.encode();
            assert_eq!(Manifest::parse(&bytes), Ok((manifest, digest)));
        }
    }

    #[test]
    fn every_changed_byte_and_every_cut_is_found() {
        let (bytes, _) = manifest(2, 1).encode();
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert_eq!(Manifest::parse(&bad), Err(ManifestError::Damaged));
            assert!(Manifest::parse(&bytes[..at]).is_err(), "cut at {at}");
        }
    }

    /// Changes one byte of a manifest, corrects the checksum, and parses the result.
    fn forged(at: usize, value: u8) -> Result<(Manifest, u128), ManifestError> {
        let (mut bytes, _) = manifest(2, 1).encode();
        bytes[at] = value;
        let body = bytes.len() - DIGEST_BYTES;
        let digest = xxh3_128(&bytes[..body]);
        bytes[body..].copy_from_slice(&digest.to_le_bytes());
        Manifest::parse(&bytes)
    }

    #[test]
    fn a_whole_file_that_lies_is_refused() {
        assert_eq!(forged(4, 9), Err(ManifestError::Version(9)));
        for (at, value) in [
            (0, 0),
            (16, 0),
            (24, 0),
            (48, 1),
            (52, 99),
            (59, 255),
            (60, 1),
        ] {
            assert_eq!(forged(at, value), Err(ManifestError::Malformed), "{at}");
        }
    }
}
