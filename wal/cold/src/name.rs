//! The names of objects, which are content-addressed, so that storing a file twice gives one
//! object.
//!
//! [`crate::kinds`] has the patterns of the names.
//!
//! - Segments and manifest pages sort by log index. A manifest's edits, snapshots and root pages sort by edit number.
//! - A segment's name contains the first 128 bits of the file's BLAKE3 hash. Two different files
//!   therefore never share a name, and an object is never overwritten with other content.
//! - A name that garbage collection has released for deletion is never used again, because the deletion
//!   may happen much later. If the file is needed again, it is stored under a new copy number
//!   (`crate::manifest::Manifest::free_name`).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::kinds::Kind;

/// The BLAKE3 hash of a file's content, before it is encoded as an object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContentHash(pub [u8; 32]);

impl ContentHash {
    /// Computes the hash of these bytes.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }
}

impl fmt::Display for ContentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = [0; 64];
        for (digits, byte) in text.as_chunks_mut::<2>().0.iter_mut().zip(self.0) {
            digits[0] = DIGITS[usize::from(byte >> 4)];
            digits[1] = DIGITS[usize::from(byte & 15)];
        }
        f.write_str(str::from_utf8(&text).expect("digits are ASCII"))
    }
}

impl fmt::Debug for ContentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl Serialize for ContentHash {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ContentHash {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let mut hash = [0; 32];
        let is_right = text.len() == 64
            && text.is_ascii()
            && hash.iter_mut().enumerate().all(|(nth, byte)| {
                let digits = &text[nth * 2..nth * 2 + 2];
                u8::from_str_radix(digits, 16).is_ok_and(|value| {
                    *byte = value;
                    true
                })
            });
        if is_right {
            Ok(Self(hash))
        } else {
            Err(serde::de::Error::custom("a hash is 64 hexadecimal digits"))
        }
    }
}

/// A file in the store: its group, range of entries and content hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Segment {
    /// The group that the entries belong to.
    pub group: u64,
    /// Index of the first entry.
    pub first: u64,
    /// Index of the last entry.
    pub last: u64,
    /// Bytes of the file.
    pub bytes: u64,
    /// Hash of the file.
    pub hash: ContentHash,
    /// The copy number, which distinguishes objects that hold the same file. It is 0 unless the
    /// file had to be stored under another name.
    #[serde(default, skip_serializing_if = "is_first_copy")]
    pub copy: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
const fn is_first_copy(copy: &u64) -> bool {
    *copy == 0
}

impl Segment {
    /// Returns the name of the object that holds this segment.
    #[must_use]
    pub fn object(&self) -> String {
        let hash = self.hash.to_string();
        let name = format!(
            "{}{:020}-{:020}-{}",
            segments_of(self.group),
            self.first,
            self.last,
            &hash[..32]
        );
        match self.copy {
            0 => name,
            copy => format!("{name}-{copy:02x}"),
        }
    }

    /// Returns the same file with this copy number.
    #[must_use]
    pub const fn as_copy(self, copy: u64) -> Self {
        Self { copy, ..self }
    }

    /// Returns whether both segments are the same file, regardless of their copy numbers.
    #[must_use]
    pub(crate) fn is_same_file(&self, other: &Self) -> bool {
        let copy = self.copy;
        *self == Self { copy, ..*other }
    }
}

/// Returns the name prefix of a group's segments, edits and snapshots.
#[must_use]
pub(crate) fn all_of(group: u64) -> String {
    format!("v1/{group:016x}/")
}

/// Returns the name prefix of all segments of a group.
#[must_use]
pub fn segments_of(group: u64) -> String {
    Kind::Segment.prefix(group)
}

/// Returns the last index in the object name of a segment, or `None` if `name` is not a segment of
/// this group.
#[must_use]
pub fn last_of(group: u64, name: &str) -> Option<u64> {
    range_of(group, name).map(|(_, last)| last)
}

/// Returns the first and the last index in the object name of a segment of this group.
#[must_use]
pub fn range_of(group: u64, name: &str) -> Option<(u64, u64)> {
    two_numbers(name.strip_prefix(&segments_of(group))?)
}

/// Splits a number of 20 digits and a hyphen from the start of a text.
fn leading_number(text: &str) -> Option<(u64, &str)> {
    let (digits, rest) = text.split_once('-')?;
    let is_number = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    Some((digits.parse().ok().filter(|_| is_number)?, rest))
}

fn two_numbers(text: &str) -> Option<(u64, u64)> {
    let (one, rest) = leading_number(text)?;
    Some((one, leading_number(rest)?.0))
}

/// Returns the name prefix of all edits of a group's manifest.
#[must_use]
pub fn edits_of(group: u64) -> String {
    Kind::Edit.prefix(group)
}

/// Returns the object name of the manifest edit with this number.
#[must_use]
pub fn edit(group: u64, number: u64) -> String {
    format!("{}{number:020}", edits_of(group))
}

/// Returns the number in the object name of a manifest edit, or `None` if `name` is not an edit of
/// this group.
#[must_use]
pub fn number_of_edit(group: u64, name: &str) -> Option<u64> {
    let number = name.rsplit('/').next()?.parse().ok()?;
    (edit(group, number) == name).then_some(number)
}

/// Returns the name prefix of all snapshots of a group's manifest.
#[must_use]
pub(crate) fn snapshots_of(group: u64) -> String {
    Kind::ManifestSnapshot.prefix(group)
}

/// Returns the object name of the snapshot that holds the manifest after the edit with this number.
#[must_use]
pub fn snapshot(group: u64, number: u64) -> String {
    format!("{}{number:020}", snapshots_of(group))
}

pub(crate) fn roots_of(group: u64) -> String {
    Kind::Root.prefix(group)
}

/// Returns the object name of a root that holds the manifest after the edit with this number.
pub(crate) fn root(group: u64, number: u64, hash: &ContentHash) -> String {
    let hash = hash.to_string();
    format!("{}{number:020}-{}", roots_of(group), &hash[..32])
}

/// Returns the number in the object name of a root of this group.
pub(crate) fn number_of_root(group: u64, name: &str) -> Option<u64> {
    Some(leading_number(name.strip_prefix(&roots_of(group))?)?.0)
}

/// Returns the name prefix of all leaves and branches of a group's manifest.
pub(crate) fn pages_of(group: u64) -> String {
    Kind::Page.prefix(group)
}

/// Returns the object name of a manifest page. The page starts at the log index `first`, and was written for the edit
/// `number`.
pub(crate) fn page(group: u64, first: u64, number: u64, hash: &ContentHash) -> String {
    let (pages, hash) = (pages_of(group), hash.to_string());
    format!("{pages}{first:020}-{number:020}-{}", &hash[..32])
}

/// Returns the first index and the edit's number in the object name of a page of this group.
pub(crate) fn parts_of_page(group: u64, name: &str) -> Option<(u64, u64)> {
    two_numbers(name.strip_prefix(&pages_of(group))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_by_index_and_carry_the_hash() {
        let segment = |first| Segment {
            group: 0xfe,
            first,
            last: first + 8,
            bytes: 3,
            hash: ContentHash::of(b"abc"),
            copy: 0,
        };
        let name = segment(9).object();
        assert_eq!(
            name,
            "v1/00000000000000fe/segments/00000000000000000009-00000000000000000017-\
             6437b3ac38465133ffb63b75273a8db5"
        );
        assert!(name < segment(10).object() && name.starts_with(&segments_of(0xfe)));
        let second = segment(9).as_copy(1);
        assert_eq!(second.object(), format!("{name}-01"));
        assert_eq!(segment(9).as_copy(0x1234).object(), format!("{name}-1234"));
        assert_eq!(last_of(0xfe, &second.object()), Some(17));
        for other in ["x", &edit(0xfe, 77), &segments_of(0xfe), &name[..60]] {
            assert_eq!(last_of(0xfe, other), None, "{other}");
        }
        assert_eq!(last_of(0xfd, &name), None);
        assert_eq!(number_of_edit(0xfe, &edit(0xfe, 77)), Some(77));
        for other in [
            edit(0xfd, 77),
            snapshot(0xfe, 77),
            name.clone(),
            String::new(),
        ] {
            assert_eq!(number_of_edit(0xfe, &other), None, "{other}");
        }
        assert!(second.is_same_file(&segment(9)) && !second.is_same_file(&segment(10)));
    }

    #[test]
    fn hashes_are_written_as_digits_and_read_back() {
        let hash = ContentHash::of(b"abc");
        let text = serde_json::to_string(&hash).expect("a string");
        assert_eq!(serde_json::from_str::<ContentHash>(&text).ok(), Some(hash));
        for wrong in ["\"\"", "\"zz\"", "12"] {
            assert!(serde_json::from_str::<ContentHash>(wrong).is_err());
        }
    }
}
