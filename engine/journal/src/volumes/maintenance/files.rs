//! Reads the files of volumes for the maintenance tasks, from whichever source has an intact copy.

use std::sync::Arc;

use machine::old_history::{FileError, FileOrder, PEER_READ_BYTES, Source};

use super::progress::Part;
use super::{RETRY_NS, Tasks};
use crate::volumes::head::{Head, Summary};
use crate::volumes::loader;
use crate::volumes::making;
use crate::volumes::names::{CHILD_BITS, CHILDREN, Table, Volume};
use crate::volumes::pages::{Check, PAGE_BYTES};

/// The number of a volume's files that are fetched or uploaded concurrently.
pub(super) const FILES_AT_ONCE: usize = 10;

/// The reason why a step could not be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    /// The sources that were tried have no intact copy of this file.
    Lost(u64),
    /// A source did not answer, or a file could not be written.
    Failed,
}

impl Lack {
    pub(super) const fn is_final(self) -> bool {
        matches!(self, Self::Lost(_))
    }

    /// Combines the failures of two sources into one reason.
    pub(super) const fn or(self, other: Self) -> Self {
        if self.is_final() { other } else { self }
    }
}

/// Returns the files of one part of a volume, except for its head.
pub(super) fn files_of(
    head: &Arc<Head>,
    part: Part,
) -> impl Iterator<Item = (u64, Check)> + Send + use<> {
    let (table, chapters) = match part {
        Part::Rows => (Table::Fields, head.chapters.len()),
        Part::Ids => (Table::Ids, 0),
    };
    let (volume, layout, seal) = (head.volume, head.summary.layout(table), head.summary.seal);
    let pieces = 0..if layout.bytes == 0 {
        0
    } else {
        layout.pieces()
    };
    let pieces =
        pieces.map(move |piece| (volume.piece_file(table, piece), Check::Table(seal.get())));
    let head = Arc::clone(head);
    let chapter = move |child: usize| {
        let file = head.chapters[child].file.get();
        (file, Check::Chapter(Arc::clone(&head), child))
    };
    (0..chapters).map(chapter).chain(pieces)
}

/// Returns the part of a volume to which a file belongs, and how to verify its pages (`None` for
/// the head file).
pub(super) fn find_file(head: &Arc<Head>, file: u64) -> Option<(Part, Option<Check>)> {
    if file == head.volume.head_file() {
        return Some((Part::Ids, None));
    }
    Part::ALL.into_iter().find_map(|part| {
        let (_, check) = files_of(head, part).find(|(own, _)| *own == file)?;
        Some((part, Some(check)))
    })
}

pub(super) fn bytes_of(head: &Head, part: Part) -> u64 {
    let table = |table| head.summary.layout(table).bytes.get();
    match part {
        Part::Rows => {
            head.chapters.iter().map(|one| one.bytes.get()).sum::<u64>() + table(Table::Fields)
        }
        Part::Ids => head.bytes() as u64 + table(Table::Ids),
    }
}

impl Tasks {
    /// Acts as [`files_of`], but leaves out the chapters whose loss was accepted.
    pub(super) fn remaining_files(
        &self,
        head: &Arc<Head>,
        part: Part,
    ) -> impl Iterator<Item = (u64, Check)> + Send + use<> {
        let (losses, volume) = (self.look(|state| Arc::clone(&state.losses)), head.volume);
        files_of(head, part).filter(move |(_, check)| match check {
            Check::Chapter(_, child) => losses.end_around(volume.child(*child).ordinal).is_none(),
            Check::Table(_) => true,
        })
    }

    /// Reads a whole file of a volume from the store, and returns its size if it is intact. `check`
    /// is `None` for the head file.
    pub(super) async fn verify_stored(
        &self,
        head: &Head,
        file: u64,
        check: Option<&Check>,
    ) -> Result<u64, Lack> {
        if check.is_some() {
            let pieces = self.load_from(Source::Store, file, check).await?;
            return Ok(pieces.iter().map(|piece| piece.len() as u64).sum());
        }
        let stored = self.read(Source::Store, file, 0, PEER_READ_BYTES).await?;
        let size = (stored == head.encode()).then_some(stored.len() as u64);
        size.ok_or(Lack::Lost(file))
    }

    /// Records that a source did not provide a file. Returns the combined reason for the failures of all sources so
    /// far.
    fn failed(&self, source: Source, file: u64, [so_far, own]: [Lack; 2]) -> Lack {
        if source == Source::Store && own.is_final() {
            self.change(|state| state.suspect_if_stored(file));
        }
        so_far.or(own)
    }

    /// Returns the sources in the order in which they are tried. The disk comes last if it had volumes
    /// from a different fork of the history.
    pub(super) fn sources(&self) -> Vec<Source> {
        self.look(|state| {
            let mut sources = Vec::from_iter(loader::sources(&state.conditions));
            sources.rotate_left(usize::from(state.resets > 0));
            sources
        })
    }

    pub(super) async fn read(
        &self,
        source: Source,
        file: u64,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, Lack> {
        let read = FileOrder::Read {
            source,
            offset,
            bytes,
        };
        self.request(file, read).await.map_err(|error| match error {
            FileError::Missing => Lack::Lost(file),
            _ => Lack::Failed,
        })
    }

    pub(super) async fn write(&self, file: u64, pieces: Vec<Vec<u8>>) -> Result<(), Lack> {
        let written = self
            .request(file, FileOrder::Write(making::copy(pieces)))
            .await;
        written.map(drop).map_err(|_| Lack::Failed)
    }

    /// Returns a whole file from one source, in pieces. With a check, they are verified.
    pub(super) async fn load_from(
        &self,
        source: Source,
        file: u64,
        check: Option<&Check>,
    ) -> Result<Vec<Vec<u8>>, Lack> {
        let size = PEER_READ_BYTES
            * if matches!(source, Source::Peer(_)) {
                1
            } else {
                4
            };
        let (mut pieces, mut page) = (Vec::new(), 0);
        loop {
            let piece = self
                .read(source, file, page * PAGE_BYTES as u64, size)
                .await?;
            if check.is_some_and(|check| !check.passes(file, page, &piece)) {
                return Err(Lack::Lost(file));
            }
            page += piece.len().div_ceil(PAGE_BYTES) as u64;
            let is_last = check.map_or(piece.len() < size, |check| page >= check.pages(&piece));
            pieces.push(piece);
            if is_last {
                return Ok(pieces);
            }
        }
    }

    /// Returns a whole verified file from the first source that has it.
    pub(super) async fn load(&self, file: u64, check: &Check) -> Result<Vec<Vec<u8>>, Lack> {
        let mut lack = Lack::Lost(file);
        for source in self.sources() {
            match self.load_from(source, file, Some(check)).await {
                Ok(pieces) => return Ok(pieces),
                Err(other) => lack = self.failed(source, file, [lack, other]),
            }
        }
        Err(lack)
    }

    /// Returns verified pages of a table from the cache or from the first source that has them,
    /// starting with the page `first`.
    pub(super) async fn load_pages(
        &self,
        file: u64,
        check: &Check,
        first: u64,
    ) -> Result<Vec<u8>, Lack> {
        // Reading one byte shows that the disk still has the file, and yields to the event loop.
        if let Some(pages) = self.cached_pages(file, check, first)
            && self.read(Source::Disk, file, 0, 1).await.is_ok()
        {
            return Ok(pages);
        }
        let mut lack = Lack::Lost(file);
        for source in self.sources() {
            match self
                .read(source, file, first * PAGE_BYTES as u64, PEER_READ_BYTES)
                .await
            {
                Ok(pages) if check.passes(file, first, &pages) => return Ok(pages),
                Ok(_) => {}
                Err(other) => lack = self.failed(source, file, [lack, other]),
            }
        }
        Err(lack)
    }

    /// Returns the pages that one read would return, if the cache has them all and they are intact. A
    /// table of ids enters the cache when it is built.
    fn cached_pages(&self, file: u64, check: &Check, first: u64) -> Option<Vec<u8>> {
        let owner = self.look(|state| state.owner);
        let cache = self.cache.lock();
        let cached = cache.get((owner, file))?;
        let end = check.pages(cached.page(first as usize)?);
        let numbers = (first..end).take(PEER_READ_BYTES / PAGE_BYTES);
        let pages = numbers.map(|number| cached.page(number as usize).map(|page| &page[..]));
        let pages = pages.collect::<Option<Vec<_>>>()?.concat();
        check.passes(file, first, &pages).then_some(pages)
    }

    /// Returns a volume's head from one source. If `seal` is given, the volume's last chapter must
    /// have that checksum.
    pub(super) async fn head_from(
        &self,
        source: Source,
        volume: Volume,
        seal: Option<u128>,
    ) -> Result<Arc<Head>, Lack> {
        let bytes = self
            .read(source, volume.head_file(), 0, PEER_READ_BYTES)
            .await?;
        let head = Head::parse(volume, &bytes);
        let head = head.filter(|head| seal.is_none_or(|seal| head.summary.seal == seal));
        head.map(Arc::new).ok_or(Lack::Lost(volume.head_file()))
    }

    /// Returns a volume's head from the first source that has it.
    pub(super) async fn head(&self, volume: Volume, seal: Option<u128>) -> Result<Arc<Head>, Lack> {
        let mut lack = Lack::Lost(volume.head_file());
        for source in self.sources() {
            match self.head_from(source, volume, seal).await {
                Ok(head) => return Ok(head),
                Err(other) => lack = self.failed(source, volume.head_file(), [lack, other]),
            }
        }
        Err(lack)
    }

    /// Returns the head of a built volume, verified by following the checksums down from its
    /// top-level ancestor.
    pub(super) async fn own_head(&self, volume: Volume) -> Result<Arc<Head>, Lack> {
        let first = volume.chapters().start;
        let covers = |root: &&Arc<Head>| root.volume.chapters().contains(&first);
        let root = self.look(|state| state.roots.iter().find(covers).cloned());
        let mut head = root.ok_or(Lack::Failed)?;
        while head.volume.height > volume.height {
            let child =
                (first >> (CHILD_BITS * (head.volume.height as u32 - 1))) as usize % CHILDREN;
            let (volume, seal) = (head.volume.child(child), head.children[child].seal.get());
            head = self.head_or_rebuild(volume, Some(seal)).await?;
        }
        (head.volume == volume).then_some(head).ok_or(Lack::Failed)
    }

    /// Returns the summary of the preceding volume, which may be a lost one, or `None` for the
    /// first volume. It reads only the heads of the two volumes' ancestors.
    pub(super) async fn summary_before(&self, volume: Volume) -> Result<Option<Summary>, Lack> {
        let first = volume.chapters().start;
        let known = self.look(|state| state.summary_before(first));
        if first == 0 || known.is_some() {
            return Ok(known);
        }
        let height = (first.trailing_zeros() / CHILD_BITS) as usize;
        let sibling = volume.ancestor(height).ordinal as usize % CHILDREN - 1;
        let parent = Box::pin(self.own_head(volume.ancestor(height + 1))).await?;
        Ok(Some(parent.children[sibling]))
    }

    /// Reports a file that no source has, and waits until the step that failed may be repeated.
    pub(super) async fn recover(&self, lack: Lack) {
        if let Lack::Lost(file) = lack {
            self.change(|state| {
                state.lost_file = Some(file);
                state.suspect(file);
            });
        }
        self.pause(RETRY_NS).await;
        self.change(|state| _ = state.lost_file.take_if(|file| lack == Lack::Lost(*file)));
    }
}

#[cfg(test)]
mod tests {
    use core::pin::pin;
    use core::task::Poll;

    use foundation::executor::{self, Port, Shared};

    use super::*;
    use crate::chapter::ChapterFile;
    use crate::volumes::cache::PageCache;
    use crate::volumes::making::Piece;
    use crate::volumes::row_format::{RowFormat, VolumeKeys};
    use crate::volumes::table::{self, Layout};

    const VOLUME: Volume = Volume::new(1, 0);
    const FILE: u64 = VOLUME.piece_file(Table::Ids, 0);
    const SEAL: u128 = 7;

    struct NoChapters;

    impl RowFormat for NoChapters {
        fn accepts(&self, _: &ChapterFile) -> bool {
            false
        }

        fn list_keys(&self, _: &ChapterFile, _: &mut VolumeKeys<'_>) {}
    }

    /// Returns a table that takes two reads.
    fn table() -> Vec<u8> {
        let (mut piece, mut file) = (Piece::after(Layout::default(), 0), Vec::new());
        (0..40_000).for_each(|id| piece.entries.push(table::id_key(id, 1), 1));
        while !piece.write(VOLUME, SEAL, Table::Ids, 0, usize::MAX, &mut file) {}
        file
    }

    /// Loads the pages from `first` on, and returns the number of bytes that this reads from the disk.
    fn bytes_read(on_disk: &[u8], cached: &[u8], first: usize) -> usize {
        let tasks = Tasks {
            port: Port::default(),
            state: Shared::new(super::super::State::default()),
            cache: PageCache::new(0),
            format: &NoChapters,
        };
        tasks.cache.lock().put((0, FILE), 0, cached.to_vec());
        let (check, mut count) = (Check::Table(SEAL), 0);
        let mut load = pin!(tasks.load_pages(FILE, &check, first as u64));
        let part = |offset: usize, bytes| &on_disk[offset..on_disk.len().min(offset + bytes)];
        loop {
            if let Poll::Ready(pages) = executor::poll(load.as_mut()) {
                assert!(pages.is_ok_and(|it| it == part(first * PAGE_BYTES, PEER_READ_BYTES)));
                return count;
            }
            let Some((token, (_, FileOrder::Read { offset, bytes, .. }))) =
                tasks.port.next_request()
            else {
                panic!("a load waits only for reads");
            };
            let answer = part(offset as usize, bytes).to_vec();
            count += answer.len();
            tasks.port.answer(token, Ok(answer));
        }
    }

    #[test]
    fn a_cached_table_is_read_from_the_disk_only_if_a_page_is_missing_or_damaged() {
        let file = table();
        assert_eq!(bytes_read(&file, &file, 0), 1);
        assert_eq!(bytes_read(&file, &file, PEER_READ_BYTES / PAGE_BYTES), 1);
        assert_eq!(bytes_read(&file, &file[..PAGE_BYTES], 0), PEER_READ_BYTES);
        let mut damaged = file.clone();
        damaged[5 * PAGE_BYTES] ^= 1;
        assert_eq!(bytes_read(&file, &damaged, 0), PEER_READ_BYTES);
    }
}
