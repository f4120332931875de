//! Verifies a group's old history: that the store has each file, and that each is the right one.
//!
//! These files are *chapters*, which hold past transfers, and *volumes*, which form a tree of indexes over the
//! chapters. A stored snapshot does not list these files. Its snapshot file says which chapters there are, and the
//! volumes' head files in the store say which volumes there are. A chain of checksums ties all of them to the stored
//! snapshot's own chapters.

use std::collections::BTreeMap;

use cold::object::{HEAD_BYTES_MAX, read_head};
use journal::inventory::{ChapterOrder, Link, Position, VOLUME_CHILDREN, VolumeHead};

use super::{BLOCKS_AT_ONCE, Verification};
use crate::catalog::old_history::{Gap, ListedFile, files, gaps};
use crate::error::ObjectError;
use crate::name::{self, Owner, StateName};
use crate::old_history::PartReader;
use crate::runner::{InOrder, Store};
use crate::state::StoredState;

/// The most missing files of one group that are reported by name. The rest are only counted.
const NAMED_MAX: u64 = 1_000;

/// The chapters of a group's stored snapshots. Each has its link in the chain of checksums, if its
/// last block was read.
pub(super) type OfStates = BTreeMap<u64, Option<Link>>;

/// The files of one group that the store lists.
pub(super) struct Listing {
    group: u64,
    chapters: Vec<ListedFile>,
    volumes: Vec<ListedFile>,
    /// The order of the chapters, once it was read from a snapshot.
    order: Option<ChapterOrder>,
}

/// The part of a snapshot that is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Start,
    Whole,
}

impl Listing {
    fn of_volume(&self, number: u64) -> Option<&ListedFile> {
        let at = self
            .volumes
            .binary_search_by_key(&number, |file| file.number);
        at.ok().map(|at| &self.volumes[at])
    }

    fn heads(&self) -> impl Iterator<Item = (Position, &ListedFile)> {
        (self.volumes.iter()).filter_map(|file| Some((Position::of_head(file.number)?, file)))
    }

    /// Returns how many index volumes of each height the store must have, starting at height 1. A
    /// listed volume implies its predecessors and its children, because those are stored first.
    fn counts(&self, of_state: u64) -> Vec<u64> {
        let mut counts = vec![of_state];
        for (position, _) in self.heads() {
            counts.resize(counts.len().max(position.height), 0);
            let count = &mut counts[position.height - 1];
            *count = (position.ordinal + 1).max(*count);
        }
        for at in (1..counts.len()).rev() {
            counts[at - 1] = counts[at - 1].max(counts[at] * VOLUME_CHILDREN);
        }
        counts
    }
}

/// The content of a file, as far as the keys allow.
enum Content {
    Bytes(Vec<u8>),
    /// Only the checksums were checked. This is the hash in the header of the first block.
    Sealed([u8; 32]),
}

impl Verification<'_> {
    /// Lists the old history, and reports the files that are missing. `states` are the group's
    /// stored snapshots, up to the newest that can be read.
    pub(super) async fn list_old_history(
        &mut self,
        group: u64,
        states: &[StateName],
    ) -> Result<Listing, ObjectError> {
        // An index volume's head file is stored last. So the heads are listed first, and the
        // listing of chapters then includes all chapters that they cover.
        let volumes = files(self.store, group, &name::volumes_of(group)).await?;
        let chapters = files(self.store, group, &name::chapters_of(group)).await?;
        self.old_history.chapters += chapters.len() as u64;
        self.old_history.volume_files += volumes.len() as u64;
        let mut listing = Listing {
            group,
            chapters,
            volumes,
            order: None,
        };
        let before = (self.defects.len(), self.old_history);
        let Some(newest) = states.last() else {
            return self.expect_all(&listing, 0).await.map(|()| listing);
        };
        let first;
        (first, listing.order) = self.chapter_order(*newest, Extent::Start).await?;
        self.expect_all(&listing, first).await?;
        // Only the end of a snapshot file says which losses an operator has accepted. The file can be
        // large, so it is read in full only if something is missing.
        if self.defects.len() > before.0 {
            let (_, order) = self.chapter_order(*newest, Extent::Whole).await?;
            if let Some(given_up) = order
                .as_ref()
                .map(ChapterOrder::given_up)
                .filter(|it| *it > 0)
            {
                self.defects.truncate(before.0);
                (self.old_history, listing.order) = (before.1, order);
                self.old_history.chapters_given_up += given_up;
                self.expect_all(&listing, first).await?;
                self.find_outdated(states, given_up).await?;
            }
        }
        Ok(listing)
    }

    /// Reports the files that the store lacks. `first` is the first chapter of the newest stored snapshot.
    async fn expect_all(&mut self, listing: &Listing, first: u64) -> Result<(), ObjectError> {
        let (group, order) = (listing.group, listing.order.as_ref());
        let counts = listing.counts(order.map_or(0, |it| it.volumes_before(first)));
        let end = order.map_or(counts[0] * VOLUME_CHILDREN, |it| it.start_of(counts[0]));
        for gap in gaps(self.store, group, &listing.chapters, 0..end.max(first)).await? {
            let note = |number| self.note_missing(group, &gap, number);
            match order {
                Some(order) => gap
                    .numbers
                    .clone()
                    .filter(|it| order.needs(*it))
                    .for_each(note),
                None => gap.without_indexes().for_each(note),
            }
        }
        for (height, count) in (1..).zip(counts) {
            let positions = (0..count).map(|ordinal| Position::new(height, ordinal));
            for position in positions.filter(|it| order.is_none_or(|order| order.has_files(*it))) {
                let pieces = position.first_pieces().into_iter().filter(|_| height == 1);
                for file in pieces.chain([position.head_file()]) {
                    self.expect(listing, file).await?;
                }
            }
        }
        Ok(())
    }

    /// Finds, by bisection, the stored snapshots that were taken before an operator last accepted a loss.
    async fn find_outdated(
        &mut self,
        states: &[StateName],
        given_up: u64,
    ) -> Result<(), ObjectError> {
        let (mut low, mut high) = (0, states.len() - 1);
        while low < high {
            let middle = low.midpoint(high);
            match self.chapter_order(states[middle], Extent::Whole).await?.1 {
                Some(order) if order.given_up() == given_up => high = middle,
                _ => low = middle + 1,
            }
        }
        self.outdated.extend(&states[..low]);
        Ok(())
    }

    /// Returns a stored snapshot's first chapter. Also returns the order of its chapters, if the snapshot has old
    /// history and its file can be read.
    async fn chapter_order(
        &self,
        name: StateName,
        extent: Extent,
    ) -> Result<(u64, Option<ChapterOrder>), ObjectError> {
        let stored = match StoredState::get(self.store, name).await {
            Err(error) if error.is_permanent() => return Ok((0, None)),
            stored => stored?,
        };
        let state = stored.archive();
        let first = state.first_chapter.to_native();
        let Some(machines) = self.machines.filter(|_| first > 0) else {
            return Ok((first, None));
        };
        let mut machine = machines.machine(name.group);
        machine.begin_restore();
        let mut order = None;
        for block in state.snapshot.rows() {
            let bytes = match block
                .get(self.store, name.group, Owner::Snapshot(name.index))
                .await
            {
                Err(error) if error.is_permanent() => break,
                bytes => bytes?,
            };
            if machine.restore_piece(&bytes).is_err() {
                break;
            }
            order = Some(machines.chapter_order(&*machine)).filter(ChapterOrder::is_final);
            if order.is_some() && extent == Extent::Start {
                break;
            }
        }
        Ok((first, order))
    }

    /// Reports a file of an index volume as missing, unless the store has it.
    async fn expect(&mut self, listing: &Listing, file: u64) -> Result<(), ObjectError> {
        for gap in gaps(self.store, listing.group, &listing.volumes, file..file + 1).await? {
            self.note_missing(listing.group, &gap, file);
        }
        Ok(())
    }

    fn note_missing(&mut self, group: u64, gap: &Gap, file: u64) {
        self.old_history.missing_files += 1;
        if self.old_history.missing_files <= NAMED_MAX * (group + 1) {
            self.add(gap.defect(group, file));
        }
    }

    /// Checks a sample of the old history. It reads the head files of the index volumes above
    /// height 1, which name further files. It also opens the oldest chapter and the oldest volume,
    /// whose keys are the most likely to be gone.
    pub(super) async fn sample_old_history(
        &mut self,
        listing: &Listing,
    ) -> Result<(), ObjectError> {
        let reader = PartReader::new(self.store.clone());
        for file in listing
            .chapters
            .first()
            .into_iter()
            .chain(listing.volumes.first())
        {
            let read = reader.read((listing.group, file.number), 0, 1).await;
            self.keep(read)?;
        }
        self.check_volumes(listing, false).await.map(drop)
    }

    /// Reads all files that are not among `of_states`, and checks that they are this group's.
    pub(super) async fn check_old_history(
        &mut self,
        listing: &Listing,
        of_states: &OfStates,
    ) -> Result<(), ObjectError> {
        let (group, mut links) = (listing.group, BTreeMap::new());
        let others = listing.chapters.iter();
        let others = others.filter(|file| !of_states.contains_key(&file.number));
        let take = |file: &ListedFile, bytes| {
            let link = Link::of(file.number, bytes).ok_or("it is not this chapter")?;
            links.insert(file.number, link);
            Ok(())
        };
        self.read_each(group, others, take).await?;
        let heads = self.check_volumes(listing, true).await?;
        let (chapters, volumes) = misfits(&links, of_states, &heads);
        let chapters = listing
            .chapters
            .iter()
            .filter(|it| chapters.contains(&it.number));
        let volumes = volumes
            .iter()
            .filter_map(|it| listing.of_volume(it.head_file()));
        for name in chapters
            .chain(volumes)
            .filter_map(|file| file.objects(group).next())
        {
            self.add(ObjectError::damaged(
                &name,
                "it belongs to another position or timeline",
            ));
        }
        Ok(())
    }

    /// Reads the head files of the index volumes, and checks that the store has their tables.
    /// Unless `reads_all`, it leaves out height 1 and reads no table.
    async fn check_volumes(
        &mut self,
        listing: &Listing,
        reads_all: bool,
    ) -> Result<BTreeMap<Position, VolumeHead>, ObjectError> {
        let (mut heads, mut owners) = (BTreeMap::new(), BTreeMap::new());
        let wanted = listing.heads().filter(|(it, _)| reads_all || it.height > 1);
        let take = |file: &ListedFile, bytes: Vec<u8>| {
            let position = Position::of_head(file.number).expect("it is a head");
            let head = VolumeHead::parse(position, &bytes).ok_or("it is not this volume's head")?;
            heads.insert(position, head);
            Ok(())
        };
        (self.read_each(listing.group, wanted.map(|(_, file)| file), take)).await?;
        for (position, head) in &heads {
            for piece in head.pieces() {
                owners.insert(piece, head);
                if position.height > 1 {
                    self.expect(listing, piece).await?;
                }
            }
        }
        let is_table = |file: &&ListedFile| reads_all && Position::of_head(file.number).is_none();
        let take = |file: &ListedFile, bytes: Vec<u8>| match owners.get(&file.number) {
            Some(head) if !head.has_piece(file.number, &bytes) => Err("it is not this table"),
            _ => Ok(()),
        };
        (self.read_each(listing.group, listing.volumes.iter().filter(is_table), take)).await?;
        Ok(heads)
    }

    /// Reads files, and passes those that can be decrypted to `take`, which may refuse them.
    async fn read_each<'f>(
        &mut self,
        group: u64,
        files: impl Iterator<Item = &'f ListedFile>,
        mut take: impl FnMut(&ListedFile, Vec<u8>) -> Result<(), &'static str>,
    ) -> Result<(), ObjectError> {
        let (store, has_keys) = (self.store, self.has_keys);
        let reads =
            files.map(|file| async move { (file, read(store, group, file, has_keys).await) });
        let mut reads = InOrder::new(reads, BLOCKS_AT_ONCE);
        while let Some((file, content)) = reads.next_result().await {
            let name = file
                .objects(group)
                .next()
                .expect("a listed file has a block");
            self.blocks += file.objects(group).count() as u64;
            let cause = match self.keep(content)? {
                Some(Content::Bytes(bytes)) => take(file, bytes).err().map(str::to_owned),
                // No two files of a cluster's history are equal, so a repeated hash means that a file
                // was copied to the wrong name.
                Some(Content::Sealed(hash)) => (self.sealed.insert(hash, name.clone()))
                    .filter(|other| !store.may_repeat(&name, other))
                    .map(|other| format!("it has the same content as {other}")),
                None => None,
            };
            if let Some(cause) = cause {
                self.add(ObjectError::damaged(&name, cause));
            }
        }
        Ok(())
    }

    /// Unwraps the result of a read. If the object is lost or its key is gone, it records a defect instead.
    fn keep<T>(&mut self, read: Result<T, ObjectError>) -> Result<Option<T>, ObjectError> {
        self.report_progress();
        match read {
            Err(error) if error.is_permanent() => self.add(error),
            read => return read.map(Some),
        }
        Ok(None)
    }
}

async fn read(
    store: &Store,
    group: u64,
    file: &ListedFile,
    has_keys: bool,
) -> Result<Content, ObjectError> {
    let (mut bytes, mut hash) = (Vec::new(), None);
    for name in file.objects(group) {
        match store.get(&name).await {
            Err(error) if error.is_of_keys() && !has_keys => {
                store.check_without_keys(&name).await?;
                let start = store.read_range(&name, 0..HEAD_BYTES_MAX as u64).await?;
                let head = read_head(&start).map_err(|error| ObjectError::damaged(&name, error))?;
                hash = hash.or(Some(head.segment.hash.0));
            }
            block => bytes.append(&mut block?),
        }
    }
    Ok(hash.map_or(Content::Bytes(bytes), Content::Sealed))
}

/// Returns the chapters and volume heads that are intact, but are stored under the wrong name.
///
/// It follows the chain of checksums backwards from the chapters that stored snapshots list. Where
/// a lost chapter breaks that chain, the heads of the volumes link both sides.
fn misfits(
    links: &BTreeMap<u64, Link>,
    of_states: &OfStates,
    heads: &BTreeMap<Position, VolumeHead>,
) -> (Vec<u64>, Vec<Position>) {
    let in_heads = heads.iter().flat_map(|(position, head)| {
        (head.chapters()).map(move |(number, checksum)| (number, (checksum, *position)))
    });
    let in_heads = BTreeMap::from_iter(in_heads);
    let mut all = BTreeMap::from_iter(links.iter().map(|(number, link)| (*number, (*link, false))));
    all.extend((of_states.iter()).filter_map(|(number, link)| Some((*number, ((*link)?, true)))));
    let (mut chapters, mut volumes) = (Vec::new(), Vec::new());
    // The last chapter that was accepted, and whether an unbroken chain ties it to a stored snapshot.
    let mut next: Option<(u64, Link, bool)> = None;
    for (number, (link, is_of_state)) in all.into_iter().rev() {
        let follower = next.filter(|(later, ..)| *later == number + 1);
        let by_chain = follower.map(|(_, later, _)| later.previous == link.checksum);
        let head = in_heads
            .get(&number)
            .filter(|(_, it)| !volumes.contains(it));
        let by_head = head.map(|(checksum, _)| *checksum == link.checksum);
        let is_tied = is_of_state || follower.is_some_and(|(.., is_tied)| is_tied);
        let fits = match is_tied {
            true => is_of_state || by_chain == Some(true),
            false => by_head.or(by_chain).unwrap_or(true),
        };
        if !fits {
            chapters.push(number);
            continue;
        }
        next = Some((number, link, is_tied));
        volumes.extend(head.filter(|_| by_head == Some(false)).map(|(_, it)| *it));
    }
    let is_foreign = |(position, head): &(&Position, &VolumeHead)| {
        let last = position.last_descendant();
        !volumes.contains(&last) && heads.get(&last).is_some_and(|it| it.seal() != head.seal())
    };
    let upper = Vec::from_iter(heads.iter().filter(is_foreign).map(|(it, _)| *it));
    (chapters, [volumes, upper].concat())
}
