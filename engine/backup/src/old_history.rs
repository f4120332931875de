//! Stores the files of a group's old history, and reads parts of them.
//!
//! These files are cut into blocks like those of a state, and a chapter has the same objects in both
//! roles. They are never rewritten and never expire.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use cold::key::DataKey;
use cold::limits::CHUNK_BYTES;
use cold::object::{Decoder, HEAD_BYTES_MAX};
use cold::offload::Policy;
use raft::old_history::{FileAnswer, FileError};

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
            // That is as long as a state locks its chapters.
            let until = (store.wall() / 1_000_000_000).saturating_add(period.saturating_mul(2));
            store
                .lock(&block.object(group, Owner::Chapter(file)), until)
                .await?;
        }
    }
    Ok(())
}

/// Calls `visit` for each page of the names of a group's chapters and their indexes.
///
/// # Errors
/// Fails if the store or `visit` fails.
pub async fn each_page(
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

/// The first bytes of an object, and its key if it is encrypted.
type Header = (Bytes, Option<DataKey>);

/// Reads parts of the files of old history from one store. Clones share what they remember.
#[derive(Clone)]
pub struct PartReader {
    store: Store,
    headers: Rc<RefCell<BTreeMap<String, Header>>>,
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

    /// Returns a part of a file that lies within one block, or less if the file ends earlier.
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
        let (mut copy, mut is_repeated) = (0, false);
        loop {
            let name = name::history_block(group, file, part, copy);
            let read = self.read_object(&name, offset, bytes).await;
            if read.is_err() {
                self.headers.borrow_mut().remove(&name);
            }
            match read {
                // The damage may have happened on the way, or the object may have a new key.
                Err(ObjectError::Damaged { .. }) if !is_repeated => is_repeated = true,
                Err(ObjectError::Damaged { .. }) if copy + 1 < COPIES_MAX => copy += 1,
                // The file may end exactly with the block before.
                Err(ObjectError::Missing(_)) if part > 0 && offset == 0 => return Ok(Vec::new()),
                read => return read,
            }
        }
    }

    async fn read_object(
        &self,
        name: &str,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, ObjectError> {
        let damaged = |error| ObjectError::damaged(name, error);
        let (start, key) = self.header(name).await?;
        let mut decoder = Decoder::new(&start, key.as_ref(), false).map_err(damaged)?;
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

    async fn header(&self, name: &str) -> Result<Header, ObjectError> {
        if let Some(header) = self.headers.borrow().get(name) {
            return Ok(header.clone());
        }
        let start = self
            .store
            .read_range(name, 0..HEAD_BYTES_MAX as u64)
            .await?;
        let header = (
            Bytes::copy_from_slice(&start),
            self.store.key_of(name, &start).await?,
        );
        let mut headers = self.headers.borrow_mut();
        if headers.len() >= HEADERS_MAX {
            headers.clear();
        }
        headers.insert(name.to_owned(), header.clone());
        Ok(header)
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
