//! The work that produces the files of an index volume. It runs on another thread, in small steps.
//!
//! The same chapters always yield the same bytes.

use machine::state_machine::ChapterWork;
use rows::BLOCK_ROWS;
use xxhash_rust::xxh3::Xxh3;
use zerocopy::FromZeros;

use crate::chapter::{ChapterFile, FOOTER_BYTES};
use crate::volumes::band::{self, SAMPLES};
use crate::volumes::bins::Bins;
use crate::volumes::head::{ChapterEntry, Head, IdRange, Summary};
use crate::volumes::names::{CHILDREN, Table, Volume};
use crate::volumes::pages::{PAGE_BYTES, chapter_checksum};
use crate::volumes::row_format::{RowFormat, VolumeKeys};
use crate::volumes::table::{self, Layout, PieceWriter};

/// Implements `ChapterWork` for a function that appends the next piece of a file.
pub(super) struct Steps<F>(pub(super) F);

impl<F: FnMut(usize, &mut Vec<u8>) -> bool + Send> ChapterWork for Steps<F> {
    fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        (self.0)(budget, piece)
    }
}

/// Returns the work that writes a file with these consecutive pieces.
pub(super) fn copy(pieces: Vec<Vec<u8>>) -> Box<dyn ChapterWork> {
    let mut pieces = pieces.into_iter();
    Box::new(Steps(move |_, to: &mut Vec<u8>| {
        to.append(&mut pieces.next().unwrap_or_default());
        pieces.len() == 0
    }))
}

/// One file of a volume's table, while its entries are collected, sorted and written as pages.
#[derive(Default)]
pub(super) struct Piece {
    pub(super) entries: Bins,
    writer: Option<PieceWriter>,
    /// The layout of the table, including this piece once its first page is written.
    pub(super) layout: Layout,
    /// The pages of a table of ids, which go straight into the cache.
    pub(super) pages: Vec<u8>,
}

impl Piece {
    /// Begins a piece of about `entries` entries, after the pieces that `layout` counts.
    pub(super) fn after(layout: Layout, entries: usize) -> Self {
        Self {
            entries: Bins::new(layout.piece_bits.get() as u32, entries),
            layout,
            ..Self::default()
        }
    }

    /// Appends the entries of a child's table (`pages`) that belong in the piece (file) with this number.
    pub(super) fn add(&mut self, pages: &[u8], child: usize, number: u64) {
        let keys = table::keys_of(self.layout.piece_bits.get() as u32, number);
        table::read_keys(pages, keys, |key| self.entries.push(key, 1 << child));
    }

    /// Performs one step of writing the piece. The first step sorts the entries, and each later step appends pages.
    pub(super) fn write(
        &mut self,
        volume: Volume,
        seal: u128,
        table: Table,
        number: u64,
        budget: usize,
        to: &mut Vec<u8>,
    ) -> bool {
        let Some(writer) = &mut self.writer else {
            let entries = core::mem::take(&mut self.entries).sorted(number);
            if number == 0 {
                let count = entries.iter().map(|run| run.entries.len()).sum();
                self.layout = Layout::new(self.layout.piece_bits.get() as u32, count);
            }
            let writer =
                PieceWriter::new(entries, self.layout, seal, volume.piece_file(table, number));
            (self.layout, self.writer) = (writer.counted(), Some(writer));
            return false;
        };
        for _ in 0..(budget / PAGE_BYTES).max(1) {
            let page = writer.next_page();
            to.extend_from_slice(&page);
            if table == Table::Ids {
                self.pages.reserve_exact(writer.bytes() - self.pages.len());
                self.pages.extend_from_slice(&page);
            }
            if writer.is_done() {
                self.writer = None;
                return true;
            }
        }
        false
    }
}

/// A volume of height 1 that is being made from its chapters.
pub(super) struct FirstVolume {
    format: &'static dyn RowFormat,
    /// The chapters that have not been read yet, each with the number of its file, last first.
    chapters: Vec<(u64, ChapterFile)>,
    head: Head,
    /// The range of increasing ids, which get no entries in the id table. The volume's head records only the part of
    /// this range that contains actual ids.
    band: IdRange,
    pub(super) pieces: [Piece; 2],
    /// The number of a chapter whose content does not match its checksum.
    pub(super) damaged: Option<u64>,
}

impl FirstVolume {
    /// Prepares the volume that follows the one with the summary `previous`.
    pub(super) fn new(
        format: &'static dyn RowFormat,
        ordinal: u64,
        mut chapters: Vec<(u64, ChapterFile)>,
        previous: Option<Summary>,
    ) -> Self {
        let last = *chapters[CHILDREN - 1].1.footer();
        let mut summary = Summary {
            seal: last.checksum,
            seed: (last.checksum.get() as u64).into(),
            timestamp_last: last.timestamp_last,
            band: IdRange::EMPTY,
            listed: IdRange::EMPTY,
            has_common_values: 1.into(),
            ..Summary::new_zeroed()
        };
        if let Some(previous) = previous {
            (summary.previous, summary.seed) = (previous.seal, previous.seed);
            summary.reach = previous.reach;
        }
        let rows = CHILDREN * chapters[0].1.rows().len();
        chapters.reverse();
        Self {
            format,
            chapters,
            head: Head {
                volume: Volume::new(1, ordinal),
                summary,
                children: Vec::new(),
                chapters: Vec::new(),
                checksums: Vec::new(),
            },
            band: IdRange::EMPTY,
            pieces: [Piece::after(Layout::default(), rows), Piece::default()],
            damaged: None,
        }
    }

    /// Takes one step of writing a table. The first steps read one chapter each.
    pub(super) fn write(&mut self, table: Table, budget: usize, to: &mut Vec<u8>) -> bool {
        if self.chapters.len() == CHILDREN {
            let [late, early] =
                [0, CHILDREN - 1].map(|at| sample(self.format, &self.chapters[at].1));
            self.band = band::find(&early, &late, self.head.summary.reach[0].get());
        }
        if let Some((file, chapter)) = self.chapters.pop() {
            self.read(file, &chapter);
            return false;
        }
        let (volume, seal) = (self.head.volume, self.head.summary.seal.get());
        // If a chapter is damaged, the file stays empty. It then fails verification, so no index of
        // damaged data is ever used.
        self.damaged.is_some()
            || self.pieces[table as usize].write(volume, seal, table, 0, budget, to)
    }

    /// Returns the head's file. Both tables must have been written.
    pub(super) fn head(&mut self) -> Vec<u8> {
        let summary = &mut self.head.summary;
        summary.tables = [self.pieces[0].layout, self.pieces[1].layout];
        let mut head = Head {
            summary: *summary,
            children: Vec::new(),
            chapters: self.head.chapters.clone(),
            checksums: self.head.checksums.clone(),
            ..self.head
        };
        let before = head.summary.reach[1];
        head.summary.reach = [
            before,
            before.get().max(head.summary.band.last.get()).into(),
        ];
        match self.damaged.is_none() && self.chapters.is_empty() {
            true => head.encode(),
            false => Vec::new(),
        }
    }

    fn read(&mut self, file: u64, chapter: &ChapterFile) {
        let (child, bytes) = (1 << self.head.chapters.len(), chapter.bytes());
        let (mut content, mut left) = (Xxh3::new(), bytes.len() - FOOTER_BYTES);
        for page in bytes.chunks(PAGE_BYTES) {
            self.head.checksums.push(chapter_checksum(page).into());
            content.update(&page[..left.min(page.len())]);
            left = left.saturating_sub(PAGE_BYTES);
        }
        if chapter.footer().content != content.digest128() || !chapter.has_its_footer() {
            self.damaged = Some(file);
        }
        let mut keys = VolumeKeys {
            entries: &mut self.pieces[1].entries,
            child,
            seed: self.head.summary.seed.get(),
        };
        self.format.list_keys(chapter, &mut keys);
        let band = self.read_ids(chapter, child);
        let summary = &mut self.head.summary;
        summary.band = summary.band.joined(band);
        summary.has_common_values &= u64::from(chapter.footer().common_values != 0);
        self.head.chapters.push(ChapterEntry {
            file: file.into(),
            bytes: (bytes.len() as u64).into(),
            band,
            footer: *chapter.footer(),
        });
    }

    /// Makes table entries for the ids outside `band`, and returns the range of the ids inside it.
    fn read_ids(&mut self, chapter: &ChapterFile, child: u8) -> IdRange {
        let (least, largest) = (chapter.footer().id_min.get(), chapter.footer().id_max.get());
        if self.band.contains(least) && self.band.contains(largest) {
            return IdRange::new(least, largest);
        }
        let (summary, rows) = (&mut self.head.summary, chapter.rows().len());
        let (mut band, mut ids) = (IdRange::EMPTY, vec![0; rows.min(BLOCK_ROWS)]);
        for first in (0..rows).step_by(BLOCK_ROWS) {
            self.format.read_ids(chapter, first, &mut ids);
            for &id in ids.iter().filter(|id| **id != 0) {
                if self.band.contains(id) {
                    band = band.joined(IdRange::new(id, id));
                } else {
                    if !summary.listed.contains(id) {
                        summary.listed = summary.listed.joined(IdRange::new(id, id));
                    }
                    let key = table::id_key(id, summary.seed.get());
                    self.pieces[0].entries.push(key, child);
                }
            }
        }
        band
    }
}

/// Returns ids from evenly spaced rows of a chapter.
fn sample(format: &dyn RowFormat, chapter: &ChapterFile) -> Vec<u128> {
    let rows = chapter.rows().len();
    let step = (rows / SAMPLES).max(1);
    // The offset varies, so that the samples do not all have the same position within linked chains of
    // transfers.
    let positions = (0..rows / step).map(|nth| nth * step + nth % step);
    Vec::from_iter(positions.map(|position| format.id_near(chapter, position)))
}
