//! Builds index volumes from their children, adopts those that other replicas have built, and
//! verifies that they match this replica's history.
//!
//! A volume's head file is written after its tables, so a volume whose head exists is complete.

use core::convert::Infallible;
use std::sync::Arc;

use foundation::executor::{Procedure, Shared, try_join_all};
use machine::old_history::{FileOrder, INDEX_FILES, PEER_READ_BYTES, Source};

use super::files::{Lack, files_of};
use super::progress::Part;
use super::{RETRY_NS, Restart, State, Tasks};
use crate::chapter::{ChapterFile, Name};
use crate::volumes::head::{Head, Summary};
use crate::volumes::making::{FirstVolume, Piece, Steps};
use crate::volumes::names::{self, CHILD_BITS, CHILDREN, HEIGHTS, Table, Volume};
use crate::volumes::pages::{Check, PAGE_BYTES};
use crate::volumes::table::{self, Layout, SLOTS};

/// The nanoseconds that a starting replica waits for log replay to reach the entry in which an operator accepted a
/// loss.
const REPLAY_NS: u64 = 30_000_000_000;

impl State {
    /// Adds a newly built volume to the top-level volumes, in place of its children.
    fn add_root(&mut self, head: Arc<Head>) {
        let chapters = head.volume.chapters();
        self.progress().built[head.volume.height] += 1;
        self.roots
            .retain(|root| !chapters.contains(&root.volume.chapters().start));
        let before = |root: &Arc<Head>| root.volume.chapters().start < chapters.start;
        self.roots.insert(self.roots.partition_point(before), head);
    }
}

/// Returns whether these volumes form an unbroken hash chain.
fn are_consecutive<'a>(summaries: impl Iterator<Item = &'a Summary>) -> bool {
    summaries.is_sorted_by(|one, next| next.previous == one.seal)
}

impl Tasks {
    /// Reads the heads of the top-level volumes, and checks that they and the lost volumes form one
    /// hash chain.
    pub(super) async fn read_roots(&self) -> Result<(), Restart> {
        let (known, now) =
            self.look(|state| (state.progress().lost_chapters, state.conditions.now));
        // The saved progress may reflect a loss that was accepted after the snapshot, so wait until
        // the log has replayed it.
        let (losses, built) = self
            .until(|state| {
                let is_current = state.view.losses.chapters() >= known;
                (is_current || state.conditions.now >= now + REPLAY_NS)
                    .then(|| (Arc::clone(&state.view.losses), state.progress().built))
            })
            .await;
        self.change(|state| {
            (state.losses, state.flaws, state.census) =
                (Arc::clone(&losses), Default::default(), Default::default());
            (state.lost_file, state.confirmed) = (None, 0);
            state.progress().lost_chapters = losses.chapters();
        });
        let mut roots = Vec::new();
        for volume in names::roots(&built).flat_map(|root| losses.remains_of(root)) {
            roots.push(loop {
                match self.head_or_rebuild(volume, None).await {
                    Ok(head) => break head,
                    Err(Lack::Lost(_)) => return Err(Restart::Foreign),
                    Err(lack) => self.recover(lack).await,
                }
            });
        }
        let gaps = (losses.gaps().iter()).filter(|gap| gap.first < built[1] << CHILD_BITS);
        let mut all = Vec::from_iter(gaps.map(|gap| (gap.first.get(), gap.summary())));
        all.extend((roots.iter()).map(|root| (root.volume.chapters().start, root.summary)));
        all.sort_by_key(|(first, _)| *first);
        if !are_consecutive(all.iter().map(|(_, summary)| summary)) {
            return Err(Restart::Foreign);
        }
        self.change(|state| state.roots = roots);
        Ok(())
    }

    /// Makes all tasks begin again when the group has accepted a further loss.
    pub(super) async fn await_accepted_loss(&self) -> Result<Infallible, Restart> {
        let has_changed = |state: &mut State| !Arc::ptr_eq(&state.losses, &state.view.losses);
        self.until(|state| has_changed(state).then_some(())).await;
        Err(Restart::NewRoots)
    }

    /// Marks volumes as verified, up to the newest volume for which the state machine can confirm the checksum of the
    /// last chapter.
    pub(super) async fn verify_seals(&self) -> Result<Infallible, Restart> {
        loop {
            let is_new =
                |state: &mut State| Some(state.view.seal).filter(|seal| seal.0 > state.trusted);
            let (volumes, seal) = self.until(is_new).await;
            // If a top-level volume ends here, take the checksum from its summary in memory. Its last descendant
            // has the same checksum, but that volume's head may be only in the object store.
            let summary = match self.look(|state| state.summary_before(volumes << CHILD_BITS)) {
                Some(summary) => Ok(summary),
                None => (self.own_head(Volume::new(1, volumes - 1)).await).map(|head| head.summary),
            };
            match summary {
                Ok(summary) if summary.seal == seal => self.change(|state| state.trusted = volumes),
                Ok(_) | Err(Lack::Lost(_)) => return Err(Restart::Foreign),
                Err(lack) => self.recover(lack).await,
            }
        }
    }

    pub(super) async fn build_from_chapters(&self) -> Result<Infallible, Restart> {
        let mut has_looked = false;
        loop {
            let next =
                |state: &mut State| (state.built(1) < state.view.attached).then(|| state.built(1));
            let volume = Volume::new(1, self.until(next).await);
            if self.skip_gap(volume).await {
                continue;
            }
            let is_mapped = |state: &mut State| {
                state.view.next.as_ref().map(|next| next.0) == Some(volume.ordinal)
            };
            // A replica that has the chapters builds the volume itself, so that it does not depend
            // on the store or a peer.
            let is_old =
                self.look(|state| volume.ordinal < state.view.horizon && !is_mapped(state));
            let is_first = !core::mem::replace(&mut has_looked, true) && volume.ordinal == 0;
            if is_old && (is_first || !self.has_chapters(volume).await) && self.adopt().await {
                return Err(Restart::NewRoots);
            }
            let last = self.look(|state| state.summary_before(volume.chapters().start));
            match self.make_first(volume, last, None).await {
                Ok(Some(head)) => self.change(|state| state.add_root(head)),
                Ok(None) => return Err(Restart::Foreign),
                Err(lack) => self.recover(lack).await,
            }
        }
    }

    /// If a volume is lost or covers a lost volume, it has no files. This function then counts the volume as built, and
    /// returns true.
    async fn skip_gap(&self, volume: Volume) -> bool {
        let has_gap = self.look(|state| state.has_gap(volume));
        if has_gap {
            self.change(|state| state.progress().built[volume.height] += 1);
            self.pace(volume).await;
        }
        has_gap
    }

    /// Yields to the event loop now and then while a task skips many volumes that need no work.
    pub(super) async fn pace(&self, volume: Volume) {
        if volume.ordinal % 1_024 == 1_023 {
            self.pause(RETRY_NS / 100).await;
        }
    }

    /// Returns whether a source has a volume's head file. For a volume that covers a lost volume, it checks the heads
    /// of the intact subtrees instead.
    async fn has_heads(&self, source: Source, volume: Volume) -> bool {
        for remains in self.look(|state| state.losses.remains_of(volume)) {
            if self.head_from(source, remains, None).await.is_err() {
                return false;
            }
        }
        true
    }

    async fn has_chapters(&self, volume: Volume) -> bool {
        for ordinal in volume.chapters() {
            let file = self.look(|state| state.chapter_file(ordinal));
            if self.read(Source::Disk, file, 0, 1).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Marks the index volumes of old history as built if a disk, a store or a peer has them.
    /// Returns false if there are no new ones.
    async fn adopt(&self) -> bool {
        let (known, horizon) = self.look(|state| (state.progress().built, state.view.horizon));
        let (mut built, mut sources) = (known, self.sources());
        if self.look(|state| state.resets > 0) {
            sources.retain(|source| *source != Source::Disk);
        }
        for height in (1..=HEIGHTS).rev() {
            built[height] = built[height].max(built[height + 1] << CHILD_BITS);
            for &source in &sources {
                while let volume = Volume::new(height, built[height])
                    && volume.chapters().end <= horizon << CHILD_BITS
                    && self.has_heads(source, volume).await
                {
                    built[height] += 1;
                }
            }
        }
        if built != known {
            self.change(|state| {
                (state.progress().built, state.progress().adopted) = (built, built[1])
            });
        }
        built != known
    }

    /// Returns a tier-0 chapter from the first source that has it.
    async fn load_chapter(&self, ordinal: u64) -> Result<ChapterFile, Lack> {
        let file = self.look(|state| state.chapter_file(ordinal));
        let mut lack = Lack::Lost(file);
        for source in self.sources() {
            match self.load_from(source, file, None).await {
                Ok(pieces) => match ChapterFile::open(Arc::new(pieces.concat())) {
                    Ok(one)
                        if one.name() == (Name { tier: 0, ordinal })
                            && one.has_its_content()
                            && self.format.accepts(&one) =>
                    {
                        return Ok(one);
                    }
                    _ => {}
                },
                Err(other) => lack = lack.or(other),
            }
        }
        Err(lack)
    }

    /// Builds a volume of height 1. Returns `None` if its chapters do not continue the hash chain of
    /// `previous`, or do not end with the checksum `seal`.
    async fn make_first(
        &self,
        volume: Volume,
        previous: Option<Summary>,
        seal: Option<u128>,
    ) -> Result<Option<Arc<Head>>, Lack> {
        let mapped = self.look(|state| state.view.next.take_if(|next| next.0 == volume.ordinal));
        if let Some((_, chapters)) = mapped {
            match self.write_first(volume, previous, seal, chapters).await {
                // A mapped chapter is damaged, and another source may have a better copy.
                Err(Lack::Lost(_)) => {}
                made => return made,
            }
        }
        let loads = volume
            .chapters()
            .map(|ordinal| Box::pin(self.load_chapter(ordinal)) as Procedure<'_, _>);
        let loads = try_join_all(loads.collect());
        self.write_first(volume, previous, seal, loads.await?).await
    }

    async fn write_first(
        &self,
        volume: Volume,
        previous: Option<Summary>,
        seal: Option<u128>,
        chapters: Vec<ChapterFile>,
    ) -> Result<Option<Arc<Head>>, Lack> {
        // The chapters belong to another fork of the history. An index over them would make this history's ids
        // look unused.
        if (seal.zip(chapters.last())).is_some_and(|(seal, last)| last.footer().checksum != seal) {
            return Ok(None);
        }
        let file = |ordinal| self.look(|state| state.chapter_file(ordinal));
        let first = volume.chapters().start;
        let chapters = Vec::from_iter((first..).map(file).zip(chapters));
        // In older histories, the hash chain may have an index-only chapter between two volumes.
        let mut before = previous.map(|previous| (file(first - 1), previous.seal));
        for (file, chapter) in &chapters {
            let before = before.replace((*file, chapter.footer().checksum));
            if before
                .is_some_and(|(last, seal)| last + 1 == *file && chapter.footer().previous != seal)
            {
                return Ok(None);
            }
        }
        let making = Shared::new(FirstVolume::new(
            self.format,
            volume.ordinal,
            chapters,
            previous,
        ));
        let mut writes: Vec<Procedure<'_, _>> = Vec::new();
        for table in [Table::Fields, Table::Ids] {
            let making = making.clone();
            let work =
                Steps(move |budget, to: &mut Vec<u8>| making.lock().write(table, budget, to));
            writes.push(Box::pin(self.request(
                volume.piece_file(table, 0),
                FileOrder::Write(Box::new(work)),
            )));
        }
        let of_head = making.clone();
        let work = Steps(move |_, to: &mut Vec<u8>| {
            to.append(&mut of_head.lock().head());
            true
        });
        writes.push(Box::pin(
            self.request(volume.head_file(), FileOrder::Write(Box::new(work))),
        ));
        try_join_all(writes).await.map_err(|_| Lack::Failed)?;
        let making = &mut *making.lock();
        let head = Head::parse(volume, &making.head());
        let head = head.ok_or(making.damaged.map_or(Lack::Failed, Lack::Lost))?;
        if head.summary.layout(Table::Ids).entries > 0 {
            self.cache_piece(volume.piece_file(Table::Ids, 0), &mut making.pieces[0]);
        }
        Ok(Some(Arc::new(head)))
    }

    fn cache_piece(&self, file: u64, piece: &mut Piece) {
        if !piece.pages.is_empty() {
            let owner = self.look(|state| state.owner);
            self.cache
                .lock()
                .put((owner, file), 0, core::mem::take(&mut piece.pages));
        }
    }

    /// Builds the parent volumes of the volumes of this height.
    pub(super) async fn merge(&self, height: usize) -> Result<Infallible, Restart> {
        loop {
            let next = |state: &mut State| {
                let volume = Volume::new(height + 1, state.built(height + 1));
                state
                    .is_trusted(volume.child(CHILDREN - 1))
                    .then_some(volume)
            };
            let volume = self.until(next).await;
            if self.skip_gap(volume).await {
                continue;
            }
            let is_child = |root: &&Arc<Head>| {
                root.volume.height == height && root.volume.ancestor(height + 1) == volume
            };
            let children = self.look(|state| {
                let children = state.roots.iter().filter(is_child).take(CHILDREN);
                Vec::from_iter(children.map(|child| child.summary))
            });
            match self.make_upper_anyhow(volume, &children).await {
                Ok(head) => {
                    self.change(|state| state.add_root(head));
                    self.forget_ids(volume, &children).await;
                }
                Err(lack) => self.recover(lack).await,
            }
        }
    }

    /// Drops the id tables of a volume's children from the cache. Once the parent's table exists, the children's tables
    /// are read only for ids that exist.
    async fn forget_ids(&self, volume: Volume, children: &[Summary]) {
        for (at, child) in children.iter().enumerate() {
            for piece in 0..child.layout(Table::Ids).pieces() {
                let (owner, file) = (
                    self.look(|state| state.owner),
                    volume.child(at).piece_file(Table::Ids, piece),
                );
                self.cache.lock().forget((owner, file));
                if piece % 8 == 7 {
                    // Freeing many pages takes time, so this dummy read yields to the event loop.
                    _ = self.read(Source::Disk, file, 0, 1).await;
                }
            }
        }
    }

    /// Builds a volume above height 1. If a child's table is lost, it rebuilds that child first.
    async fn make_upper_anyhow(
        &self,
        volume: Volume,
        children: &[Summary],
    ) -> Result<Arc<Head>, Lack> {
        for _ in 0..CHILDREN {
            match self.make_upper(volume, children.to_vec()).await {
                Err(Lack::Lost(file)) if file >= INDEX_FILES => {
                    self.change(|state| state.suspect(file));
                    let child = Volume::of_index_file(file).ok_or(Lack::Lost(file))?;
                    let seal = children
                        .get(child.ordinal as usize % CHILDREN)
                        .filter(|_| child.height + 1 == volume.height);
                    Box::pin(self.rebuild(child, seal.map(|one| one.seal.get()))).await?;
                }
                made => return made,
            }
        }
        self.make_upper(volume, children.to_vec()).await
    }

    async fn make_upper(&self, volume: Volume, children: Vec<Summary>) -> Result<Arc<Head>, Lack> {
        let mut summary = children[CHILDREN - 1];
        summary.previous = children[0].previous;
        for child in &children {
            summary.band = summary.band.joined(child.band);
            summary.listed = summary.listed.joined(child.listed);
            summary.has_common_values &= child.has_common_values;
        }
        let merges = [Table::Ids, Table::Fields];
        let merges = merges
            .map(|table| Box::pin(self.merge_table(volume, &children, table)) as Procedure<'_, _>);
        summary
            .tables
            .copy_from_slice(&try_join_all(merges.into()).await?);
        let head = Head {
            volume,
            summary,
            children,
            chapters: Vec::new(),
            checksums: Vec::new(),
        };
        self.write(volume.head_file(), vec![head.encode()]).await?;
        Ok(Arc::new(head))
    }

    /// Writes the pieces of one table, each about as large as that of a volume of height 1.
    async fn merge_table(
        &self,
        volume: Volume,
        children: &[Summary],
        table: Table,
    ) -> Result<Layout, Lack> {
        let entries: u64 = children
            .iter()
            .map(|child| child.layout(table).entries.get())
            .sum();
        if entries == 0 {
            return Ok(Layout::default());
        }
        let piece_entries = 1_u64 << CHILD_BITS << self.look(|state| state.view.row_bits);
        let pieces = entries.div_ceil(piece_entries);
        let piece_bits = pieces
            .next_power_of_two()
            .ilog2()
            .min(volume.piece_bits_max());
        let (mut layout, seal) = (
            Layout::new(piece_bits, 0),
            children[CHILDREN - 1].seal.get(),
        );
        for number in 0..layout.pieces() {
            let keys = table::keys_of(piece_bits, number);
            let reads = children.iter().enumerate().map(|(at, child)| {
                Box::pin(self.read_keys(volume.child(at), child, table, keys)) as Procedure<'_, _>
            });
            let reads = try_join_all(reads.collect());
            let read: Vec<Vec<Vec<u8>>> = reads.await?;
            let mut read = read.into_iter().enumerate();
            let piece = Shared::new(Piece::after(layout, piece_entries.min(entries) as usize));
            let written = piece.clone();
            let work = Steps(move |budget, to: &mut Vec<u8>| match read.next() {
                Some((child, runs)) => {
                    runs.iter()
                        .for_each(|pages| written.lock().add(pages, child, number));
                    false
                }
                None => written
                    .lock()
                    .write(volume, seal, table, number, budget, to),
            });
            let file = volume.piece_file(table, number);
            let write = self.request(file, FileOrder::Write(Box::new(work)));
            write.await.map_err(|_| Lack::Failed)?;
            let piece = &mut *piece.lock();
            self.cache_piece(file, piece);
            layout = piece.layout;
        }
        Ok(layout)
    }

    /// Returns runs of pages that contain all of a table's entries within `keys`.
    async fn read_keys(
        &self,
        volume: Volume,
        summary: &Summary,
        table: Table,
        keys: (u64, u64),
    ) -> Result<Vec<Vec<u8>>, Lack> {
        const RUN: usize = PEER_READ_BYTES / PAGE_BYTES;
        let (layout, check) = (summary.layout(table), Check::Table(summary.seal.get()));
        let ((mut piece, slot), mut runs) = (layout.locate(keys.0), Vec::new());
        let mut page = (slot / SLOTS / RUN * RUN) as u64;
        while layout.entries > 0 && piece <= layout.locate(keys.1).0 {
            let pages = self
                .load_pages(volume.piece_file(table, piece), &check, page)
                .await?;
            page += (pages.len() / PAGE_BYTES) as u64;
            let last = &pages[pages.len() - PAGE_BYTES..];
            if page >= table::page_count(last) || table::last_key(last) >= keys.1 {
                (piece, page) = (piece + 1, 0);
            }
            runs.push(pages);
        }
        Ok(runs)
    }

    /// Rebuilds a volume's files, after one of them was found to have no intact copy in any source. If `seal` is given,
    /// nothing is written unless the volume's last chapter has that checksum.
    pub(super) async fn rebuild(
        &self,
        volume: Volume,
        seal: Option<u128>,
    ) -> Result<Arc<Head>, Lack> {
        let head = match volume.height {
            1 => self.rebuild_first(volume, seal).await?,
            _ => self.rebuild_upper(volume, seal).await?,
        };
        let files = Part::ALL.into_iter().flat_map(|part| files_of(&head, part));
        let tables = files
            .map(|(file, _)| file)
            .filter(|file| *file >= INDEX_FILES);
        // The object store may lack the rebuilt files too, so have them checked. Those that had
        // been evicted are removed from the disk again afterwards.
        self.change(|state| {
            (tables.chain([volume.head_file()])).for_each(|file| state.suspect_if_stored(file));
        });
        Ok(head)
    }

    async fn rebuild_first(&self, volume: Volume, seal: Option<u128>) -> Result<Arc<Head>, Lack> {
        let neighbour = match volume.ordinal.checked_sub(1) {
            Some(ordinal) => self.head(Volume::new(1, ordinal), None).await.map(Some),
            None => Ok(None),
        };
        let previous = match neighbour {
            Ok(head) => head.map(|head| head.summary),
            // Fall back to the summary in the ancestors' heads. That fails while the top-level volumes
            // are still being read.
            Err(lack) => self.summary_before(volume).await.map_err(|_| lack)?,
        };
        let made = self.make_first(volume, previous, seal).await?;
        made.ok_or(Lack::Lost(volume.head_file()))
    }

    async fn rebuild_upper(&self, volume: Volume, seal: Option<u128>) -> Result<Arc<Head>, Lack> {
        let mut children = Vec::new();
        for child in 0..CHILDREN {
            let seal = seal.filter(|_| child == CHILDREN - 1);
            children.push(
                self.head_or_rebuild(volume.child(child), seal)
                    .await?
                    .summary,
            );
        }
        match are_consecutive(children.iter()) {
            true => self.make_upper_anyhow(volume, &children).await,
            false => Err(Lack::Lost(volume.head_file())),
        }
    }

    /// Returns a volume's head. If no source has the head, it rebuilds the volume.
    pub(super) async fn head_or_rebuild(
        &self,
        volume: Volume,
        seal: Option<u128>,
    ) -> Result<Arc<Head>, Lack> {
        match self.head(volume, seal).await {
            Err(Lack::Lost(_)) => {
                let head = Box::pin(self.rebuild(volume, seal)).await?;
                self.change(|state| state.files_repaired += 1);
                Ok(head)
            }
            found => found,
        }
    }
}
