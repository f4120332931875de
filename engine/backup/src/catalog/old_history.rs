//! Finds out from listings which files of a group's old history the store has. These are chapters,
//! which hold past transfers, and volumes, which index the chapters.
//!
//! One listing request covers a thousand chapters, or 65 million transfers. Further requests are needed
//! only for names that are not listed, and for files that may lack their last block.

use std::collections::BTreeSet;
use std::ops::Range;

use cold::object::{HEAD_BYTES_MAX, read_head};
use cold::store::Listed;
use journal::inventory::{ChapterOrder, LINK_BYTES, Link};
use machine::old_history::INDEX_FILES;

use crate::error::ObjectError;
use crate::name;
use crate::old_history::PartReader;
use crate::runner::{InOrder, Store};
use crate::state::BLOCK_BYTES;

/// The number of the store's folders that are listed concurrently.
const FOLDERS_AT_ONCE: usize = 16;

/// The base-2 logarithm of the number of files in one folder.
const FOLDER_BITS: u32 = 16;

/// The number of lost chapters that are rebuilt in one go.
const LOST_MAX: usize = 1 << 16;

/// A file of which the store lists at least one block.
#[derive(Clone, Debug)]
pub(crate) struct ListedFile {
    pub(crate) number: u64,
    /// The highest-numbered copy of each block, in the order of the file.
    blocks: Vec<ListedBlock>,
}

#[derive(Clone, Copy, Debug)]
struct ListedBlock {
    part: u32,
    copy: u8,
    /// The size of the object, which is a little more than that of its content.
    bytes: u64,
}

/// A run of consecutive files that all lack the same block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) numbers: Range<u64>,
    /// The position of that block in each file.
    pub(crate) part: u32,
}

impl Gap {
    /// Returns the chapters of the gap, except those that may hold an index instead of rows.
    pub(crate) fn without_indexes(&self) -> impl Iterator<Item = u64> + use<> {
        // At most two index chapters are adjacent, so a longer gap is certain to include rows.
        let is_long = self.numbers.end - self.numbers.start > 2;
        (self.numbers.clone()).filter(move |it| is_long || !ChapterOrder::may_be_index(*it))
    }

    pub(crate) fn defect(&self, group: u64, number: u64) -> ObjectError {
        ObjectError::Missing(name::history_block(group, number, self.part, 0))
    }
}

/// Parses the object name of a block of this group's old history. Returns the file's number, the
/// block's position in the file, and the copy number.
pub(crate) fn parse(group: u64, name: &str) -> Option<(u64, u32, u8)> {
    let (file, rest) = name.rsplit_once('/')?.1.split_once('-')?;
    let (part, copy) = rest.split_once('-')?;
    let (file, part, copy) = (file.parse().ok()?, part.parse().ok()?, copy.parse().ok()?);
    (name::history_block(group, file, part, copy) == name).then_some((file, part, copy))
}

/// Returns the files whose names have this prefix, in the order of their numbers.
pub(crate) async fn files(
    store: &Store,
    group: u64,
    prefix: &str,
) -> Result<Vec<ListedFile>, ObjectError> {
    let (mut files, mut after) = (Vec::new(), Some(String::new()));
    while let Some(last) = after.take() {
        let (mut objects, has_more) = store.list(prefix, &last).await?;
        objects.iter().for_each(|one| add(&mut files, group, one));
        after = objects.pop().filter(|_| has_more).map(|last| last.name);
    }
    Ok(files)
}

fn add(files: &mut Vec<ListedFile>, group: u64, object: &Listed) {
    let Some((number, part, copy)) = parse(group, &object.name) else {
        return;
    };
    if files.last().is_none_or(|last| last.number != number) {
        let blocks = Vec::with_capacity(1);
        files.push(ListedFile { number, blocks });
    }
    let blocks = &mut files.last_mut().expect("one was added").blocks;
    let bytes = object.bytes;
    let block = ListedBlock { part, copy, bytes };
    match blocks.binary_search_by_key(&part, |block| block.part) {
        Ok(at) if blocks[at].copy < copy => blocks[at] = block,
        Ok(_) => {}
        Err(at) => blocks.insert(at, block),
    }
}

/// Returns the gaps among a group's chapters with a number below `end`.
pub(crate) async fn missing_chapters(
    store: &Store,
    group: u64,
    end: u64,
) -> Result<Vec<Gap>, ObjectError> {
    let of_folder = |folder: u64| async move {
        let prefix = format!("{}{folder:012x}/", name::chapters_of(group));
        let numbers = folder << FOLDER_BITS..end.min((folder + 1) << FOLDER_BITS);
        gaps(store, group, &files(store, group, &prefix).await?, numbers).await
    };
    let folders = (0..end.div_ceil(1 << FOLDER_BITS)).map(of_folder);
    let (mut folders, mut all) = (InOrder::new(folders, FOLDERS_AT_ONCE), Vec::new());
    while let Some(gaps) = folders.next_result().await {
        all.extend(gaps?);
    }
    Ok(all)
}

/// Returns the chapters that the store lacks although it has later ones, up to the first `LOST_MAX`.
///
/// # Errors
/// Fails if the store fails.
pub async fn lost_chapters(store: &Store, group: u64) -> Result<BTreeSet<u64>, ObjectError> {
    let listed = files(store, group, &name::chapters_of(group)).await?;
    let end = listed.last().map_or(0, |last| last.number);
    let gaps = gaps(store, group, &listed, 0..end).await?;
    Ok(gaps
        .iter()
        .flat_map(Gap::without_indexes)
        .take(LOST_MAX)
        .collect())
}

/// Returns the gaps that these listed files leave among `numbers`.
pub(crate) async fn gaps(
    store: &Store,
    group: u64,
    listed: &[ListedFile],
    numbers: Range<u64>,
) -> Result<Vec<Gap>, ObjectError> {
    let (mut gaps, mut next) = (Vec::new(), numbers.start);
    let listed = &listed[listed.partition_point(|file| file.number < numbers.start)..];
    for file in listed.iter().take_while(|file| file.number < numbers.end) {
        gaps.extend(confirmed(store, group, next..file.number, 0).await?);
        next = file.number + 1;
        if let Some(part) = file.missing_part(store, group).await? {
            gaps.extend(confirmed(store, group, file.number..next, part).await?);
        }
    }
    gaps.extend(confirmed(store, group, next..numbers.end, 0).await?);
    Ok(gaps)
}

/// Returns the gap, starting at the first of these files that really lacks the block. A listing may be stale, so the
/// function requests the block from the store.
async fn confirmed(
    store: &Store,
    group: u64,
    mut numbers: Range<u64>,
    part: u32,
) -> Result<Option<Gap>, ObjectError> {
    while !numbers.is_empty() {
        if !(store.has(&name::history_block(group, numbers.start, part, 0))).await? {
            return Ok(Some(Gap { numbers, part }));
        }
        numbers.start += 1;
    }
    Ok(None)
}

impl ListedFile {
    /// Returns the names of the valid copies of the file's blocks.
    pub(crate) fn objects(&self, group: u64) -> impl Iterator<Item = String> {
        (self.blocks.iter())
            .map(move |one| name::history_block(group, self.number, one.part, one.copy))
    }

    /// Returns the position of the first block that the listing lacks. If the file belongs to an index
    /// volume, a missing last block goes unnoticed, because only the file's content says how long the
    /// file is.
    async fn missing_part(&self, store: &Store, group: u64) -> Result<Option<u32>, ObjectError> {
        if let Some((part, _)) = (0..)
            .zip(&self.blocks)
            .find(|(part, one)| one.part != *part)
        {
            return Ok(Some(part));
        }
        let last = self.blocks[self.blocks.len() - 1];
        if last.bytes <= BLOCK_BYTES as u64 || self.number >= INDEX_FILES {
            return Ok(None);
        }
        let name = name::history_block(group, self.number, last.part, last.copy);
        let start = store.read_range(&name, 0..HEAD_BYTES_MAX as u64).await?;
        if !read_head(&start).is_ok_and(|head| head.segment.bytes == BLOCK_BYTES as u64) {
            return Ok(None);
        }
        let offset = self.blocks.len() * BLOCK_BYTES - LINK_BYTES;
        let reader = PartReader::new(store.clone());
        match (reader.read((group, self.number), offset as u64, LINK_BYTES)).await {
            Ok(end) if Link::at_end_of(&end).is_some() => Ok(None),
            Err(error) if !error.is_permanent() => Err(error),
            _ => Ok(Some(last.part + 1)),
        }
    }
}
