//! Writes a closed draft as a chapter. The writer does not access the journal, so it can run on any thread.

use std::sync::{Arc, OnceLock};

use machine::state_machine::ChapterWork;
use xxhash_rust::xxh3::Xxh3;
use zerocopy::IntoBytes;

use crate::chapter::hash_index::{Shape, write_all};
use crate::chapter::{CHAPTER_VERSION_RECORDS, Footer, Name, Previous, Section};
use crate::records::chapter_format::{ENTRIES, KEYS, STARTS};
use crate::records::draft::Draft;

pub(crate) struct Writer {
    draft: Arc<Draft>,
    footer: Footer,
    previous: Previous,
    /// Receives the finished footer, which the journal and the next chapter's writer need.
    finished: Arc<OnceLock<Footer>>,
    hasher: Xxh3,
    /// Everything after the entries. It is empty until they are written.
    tail: Vec<u8>,
    written: usize,
}

impl Writer {
    pub(crate) fn new(draft: Arc<Draft>, ordinal: u64, row_bits: u32, previous: Previous) -> Self {
        Self {
            draft,
            footer: Footer::begin(CHAPTER_VERSION_RECORDS, Name { tier: 0, ordinal }, row_bits),
            previous,
            finished: Arc::default(),
            hasher: Xxh3::new(),
            tail: Vec::new(),
            written: 0,
        }
    }

    pub(crate) fn finished(&self) -> Arc<OnceLock<Footer>> {
        Arc::clone(&self.finished)
    }

    fn make_tail(&mut self) {
        let (draft, footer) = (&*self.draft, &mut self.footer);
        let position_bits = footer.row_bits.get();
        let index = write_all(Shape { position_bits }, &draft.keys);
        let mut sizes = [0; 5];
        (sizes[ENTRIES], sizes[KEYS]) = (draft.bytes.len(), index.len());
        sizes[STARTS] = draft.starts.as_bytes().len();
        let mut start = 0;
        for (section, size) in footer.sections.iter_mut().zip(sizes) {
            *section = Section::between(start, start + size as u64);
            start += size as u64;
        }
        footer.timestamp_first = (draft.first + 1).into();
        footer.timestamp_last = draft.end().into();
        self.hasher.update(draft.starts.as_bytes());
        self.hasher.update(&index);
        footer.finish(&self.previous, self.hasher.digest128());
        self.tail = [draft.starts.as_bytes(), &index, footer.as_bytes()].concat();
        self.finished.get_or_init(|| *footer);
    }
}

impl ChapterWork for Writer {
    fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let entries = self.draft.bytes.len();
        if self.written == entries && self.tail.is_empty() {
            self.make_tail();
        }
        let rest = match self.written.checked_sub(entries) {
            Some(at) => &self.tail[at..],
            None => &self.draft.bytes[self.written..],
        };
        let part = &rest[..rest.len().min(budget.max(1))];
        if self.written < entries {
            self.hasher.update(part);
        }
        piece.extend_from_slice(part);
        self.written += part.len();
        !self.tail.is_empty() && self.written == entries + self.tail.len()
    }
}
