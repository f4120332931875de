//! The pages in which old history is read, and the checks that prove them intact.
//!
//! A page of an index volume's table ends with its own checksum, which also covers the page's position
//! and the volume's seal (the checksum of its last chapter). A chapter (an immutable file of rows) has
//! no room for page checksums, so they are in the volume's head file.

use std::sync::Arc;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};
use zerocopy::IntoBytes;

use crate::mutants::{Mutant, is_planted};
use crate::volumes::head::Head;

pub(crate) const PAGE_BYTES: usize = 4_096;

/// The bytes of a table's page before its checksum.
pub(super) const CONTENT_BYTES: usize = PAGE_BYTES - size_of::<u64>();

pub(crate) type Page = [u8; PAGE_BYTES];

pub(super) fn chapter_checksum(page: &[u8]) -> u32 {
    xxh3_64(page) as u32
}

pub(super) fn table_checksum(seal: u128, file: u64, page: u64, content: &[u8]) -> [u8; 8] {
    let address = [seal as u64, (seal >> 64) as u64, file, page].map(u64::to_le_bytes);
    xxh3_64_with_seed(content, xxh3_64(address.as_bytes())).to_le_bytes()
}

/// The way in which the pages of one file are verified.
#[derive(Clone)]
pub(super) enum Check {
    /// The file belongs to a table of the volume whose last chapter has this checksum.
    Table(u128),
    /// The file is a chapter. The values are the head of its volume, and its position among the
    /// volume's children.
    Chapter(Arc<Head>, usize),
}

impl Check {
    /// Returns the checksum of the last chapter of the file's volume.
    pub(super) fn seal(&self) -> u128 {
        match self {
            Self::Table(seal) => *seal,
            Self::Chapter(head, _) => head.summary.seal.get(),
        }
    }

    /// Returns whether `bytes` are intact pages of the file, starting with the page `first`.
    pub(super) fn passes(&self, file: u64, first: u64, bytes: &[u8]) -> bool {
        let mut pages = (first..).zip(bytes.chunks(PAGE_BYTES));
        let is_intact = pages.all(|(number, page)| match self {
            Self::Table(seal) => {
                let (content, checksum) = page.split_at(CONTENT_BYTES.min(page.len()));
                table_checksum(*seal, file, number, content) == checksum
            }
            Self::Chapter(head, child) => {
                head.page_checksum(*child, number) == Some(chapter_checksum(page))
            }
        });
        !bytes.is_empty() && (is_intact || is_planted(Mutant::PagesUnchecked))
    }

    /// Returns the number of pages in the file, given any one page that has passed the check.
    pub(super) fn pages(&self, page: &[u8]) -> u64 {
        match self {
            Self::Table(_) => super::table::page_count(page),
            Self::Chapter(head, child) => head.chapters[*child].pages(),
        }
    }
}
