//! Stores the files of a group's old history, and reads parts of them. These files are the *chapters*,
//! which hold past transfers, and their indexes.
//!
//! The files are cut into blocks like those of a stored snapshot, so a chapter has the same objects
//! whether it is uploaded as old history or with a snapshot. They are never rewritten and never expire.
//! A block that is damaged, has the wrong content or has lost its key is stored again under the next
//! copy number, and readers take the highest-numbered copy that they can open.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use cold::key::DataKey;
use cold::limits::CHUNK_BYTES;
use cold::object::{Decoder, HEAD_BYTES_MAX};
use cold::offload::Policy;
use futures_lite::future::zip;
use machine::old_history::{FileAnswer, FileError};

use crate::error::ObjectError;
use crate::name::{self, Owner};
use crate::runner::{InOrder, Store};
use crate::state::{BLOCK_BYTES, Block, COPIES_MAX};

/// The number of objects whose headers and keys a reader remembers.
const HEADERS_MAX: usize = 4_096;

/// The number of objects that are locked concurrently.
const LOCKS_AT_ONCE: usize = 16;

/// Stores a file, and reads it back.
///
/// # Errors
/// Fails if the store or the key provider fails. It can be repeated at any time.
pub async fn put(
    store: &Store,
    (group, file): (u64, u64),
    content: &[u8],
    policy: Policy,
) -> Result<(), ObjectError> {
    for (part, bytes) in (0..).zip(content.chunks(BLOCK_BYTES)) {
        let block = Block::put(store, group, (Owner::Chapter(file), part), bytes).await?;
        if let Policy::Lock(period) = policy {
            // Lock the block for twice the retention period, as the upload of a snapshot does for its
            // chapters.
            let name = block.object(group, Owner::Chapter(file));
            store.lock_for(&name, period.saturating_mul(2)).await?;
        }
    }
    Ok(())
}

/// Calls `visit` for each page of the names of a group's chapters and their indexes.
///
/// # Errors
/// Fails if the store or `visit` fails.
pub(crate) async fn each_page(
    store: &Store,
    group: u64,
    mut visit: impl AsyncFnMut(&[cold::store::Listed]) -> Result<(), ObjectError>,
) -> Result<(), ObjectError> {
    for prefix in [name::chapters_of(group), name::volumes_of(group)] {
        let mut after = Some(String::new());
        while let Some(last) = after.take() {
            let (objects, has_more) = store.list(&prefix, &last).await?;
            visit(&objects).await?;
            after = objects
                .last()
                .filter(|_| has_more)
                .map(|last| last.name.clone());
        }
    }
    Ok(())
}

/// Returns the answer to [`machine::old_history::FileOrder::List`]. A chapter counts only if its blocks
/// are consecutive and the last one is not full.
pub(crate) async fn list_chapters(
    store: &Store,
    group: u64,
    first: u64,
) -> Result<Vec<u8>, ObjectError> {
    let (prefix, mut after) = (
        name::chapters_of(group),
        name::history_block(group, first, 0, 0),
    );
    after.pop();
    let (objects, has_more) = store.list(&prefix, &after).await?;
    let blocks = objects.iter().filter_map(|object| {
        let mut numbers = object
            .name
            .rsplit('/')
            .next()?
            .split('-')
            .map(str::parse::<u64>);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?, object.bytes))
    });
    let blocks = Vec::from_iter(blocks);
    // Further blocks of the last chapter may be on the next page.
    let last = blocks.last().map_or(first, |(file, ..)| *file);
    let end = if has_more {
        last.max(first + 1)
    } else {
        u64::MAX
    };
    let is_whole = |blocks: &&[(u64, u64, u64)]| {
        blocks[0].1 == 0
            && blocks.is_sorted_by(|one, next| next.1 <= one.1 + 1)
            && blocks[blocks.len() - 1].2 < BLOCK_BYTES as u64
    };
    let files = blocks
        .chunk_by(|one, next| one.0 == next.0)
        .filter(is_whole);
    let numbers = std::iter::once(end).chain(files.map(|blocks| blocks[0].0));
    Ok(numbers.flat_map(u64::to_le_bytes).collect())
}

/// Locks all of a group's old history until this Unix time in seconds.
pub(crate) async fn lock(store: &Store, group: u64, until: u64) -> Result<(), ObjectError> {
    each_page(store, group, async |objects| {
        let locks = objects.iter().map(|object| store.lock(&object.name, until));
        let mut locks = InOrder::new(locks, LOCKS_AT_ONCE);
        while let Some(locked) = locks.next_result().await {
            locked?;
        }
        Ok(())
    })
    .await
}

/// The group, the file and the position of a block.
type BlockId = (u64, u64, u32);

/// The name and the first bytes of an object, and its key if it is encrypted.
type Header = (String, Bytes, Option<DataKey>);

/// Reads parts of the files of old history from one store. Clones share a cache of object headers.
#[derive(Clone)]
pub struct PartReader {
    store: Store,
    /// The header of the copy that was last read, by group, file and block.
    headers: Rc<RefCell<BTreeMap<BlockId, Header>>>,
}

impl PartReader {
    /// Creates the reader of this store.
    #[must_use]
    pub fn new(store: Store) -> Self {
        Self {
            store,
            headers: Rc::default(),
        }
    }

    /// Returns a range of a file, or less if the file ends earlier. The range must lie within one
    /// block. A read from the start of a block does not use the cached header.
    ///
    /// # Errors
    /// Fails if the store fails, or has no intact copy.
    pub async fn read(
        &self,
        (group, file): (u64, u64),
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, ObjectError> {
        let (part, offset) = (
            (offset / BLOCK_BYTES as u64) as u32,
            offset % BLOCK_BYTES as u64,
        );
        let block = (group, file, part);
        let known = self
            .headers
            .borrow()
            .get(&block)
            .filter(|_| offset > 0)
            .cloned();
        if let Some(header) = known {
            match self.read_object(&header, offset, bytes).await {
                Err(error) if error.is_permanent() => {}
                read => return read,
            }
        }
        self.headers.borrow_mut().remove(&block);
        match self.read_highest_copy(block, offset, bytes).await {
            // Read once more, because the damage may have happened in transit.
            Err(ObjectError::Damaged { .. }) => self.read_highest_copy(block, offset, bytes).await,
            // The file may end exactly at the end of the previous block.
            Err(ObjectError::Missing(_)) if part > 0 && offset == 0 => Ok(Vec::new()),
            read => read,
        }
    }

    /// Returns the names and the first bytes of a block's copies, in ascending order.
    async fn copies(&self, block: BlockId) -> Result<Vec<(String, Bytes)>, ObjectError> {
        let (group, file, part) = block;
        let start = async |copy| {
            let name = name::history_block(group, file, part, copy);
            match self.store.read_range(&name, 0..HEAD_BYTES_MAX as u64).await {
                Err(ObjectError::Missing(_)) => Ok(None),
                read => read.map(|start| Some((name, Bytes::copy_from_slice(&start)))),
            }
        };
        let (first, second) = zip(start(0), start(1)).await;
        let (mut copies, mut next) = (Vec::from_iter(first?), second?);
        for copy in 2..=COPIES_MAX {
            let Some(found) = next else { break };
            copies.push(found);
            next = start(copy).await?;
        }
        Ok(copies)
    }

    async fn read_highest_copy(
        &self,
        block: BlockId,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, ObjectError> {
        let mut last_error =
            ObjectError::Missing(name::history_block(block.0, block.1, block.2, 0));
        for (name, start) in self.copies(block).await?.into_iter().rev() {
            let read = async {
                let key = self.store.key_of(&name, &start).await?;
                let header = (name, start, key);
                Ok::<_, ObjectError>((self.read_object(&header, offset, bytes).await?, header))
            };
            match read.await {
                Ok((content, header)) => {
                    let mut headers = self.headers.borrow_mut();
                    if headers.len() >= HEADERS_MAX {
                        headers.clear();
                    }
                    headers.insert(block, header);
                    return Ok(content);
                }
                Err(error) if error.is_permanent() => last_error = error,
                Err(error) => return Err(error),
            }
        }
        Err(last_error)
    }

    async fn read_object(
        &self,
        header: &Header,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, ObjectError> {
        let (name, start, key) = header;
        let damaged = |error| ObjectError::damaged(name, error);

        let mut decoder = Decoder::new(start, key.as_ref(), false).map_err(damaged)?;
        let end = decoder.headed().segment.bytes.min(offset + bytes as u64);
        if end <= offset {
            return Ok(Vec::new());
        }
        let chunks = offset / CHUNK_BYTES as u64..end.div_ceil(CHUNK_BYTES as u64);
        let range = decoder.offset_of(chunks.start)..decoder.offset_of(chunks.end);
        let stored = match start.len() as u64 >= range.end {
            true => start.slice(range.start as usize..range.end as usize),
            false => self.store.read_range(name, range).await?,
        };
        let plain = decoder.part(chunks.start, &stored).map_err(damaged)?;
        let part = plain
            .get(offset as usize % CHUNK_BYTES..)
            .and_then(|rest| rest.get(..(end - offset) as usize));
        part.map(<[u8]>::to_vec)
            .ok_or_else(|| ObjectError::damaged(name, "it is too short"))
    }
}

/// Converts a result into the answer for a state machine.
pub(crate) fn answer(result: Result<Vec<u8>, ObjectError>) -> FileAnswer {
    result.map_err(|error| {
        if error.is_loss() {
            FileError::Missing
        } else {
            FileError::Failed
        }
    })
}
