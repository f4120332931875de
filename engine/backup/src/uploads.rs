//! Uploads a leader's snapshot file and chapters (immutable files of past transfers) as a stored
//! snapshot.
//!
//! - If the newest stored snapshot already includes a chapter, the chapter is read back from the store, and is uploaded
//!   again only if it is lost there. So a new stored snapshot inherits no damage.
//! - Only a few blocks are in memory at a time.
//! - Every file that is read must match the hash in the node's manifest. A chapter is checked before
//!   it is stored, because a damaged copy would hide an intact one that the store has.
//! - The stored snapshot's own object is stored last, after all its blocks are stored and locked.

use std::collections::BTreeMap;

use bytes::Bytes;
use cold::offload::Policy;
use shard::group::chapter_list::ChapterList;
use shard::group::manifest::{FileId, Manifest};
use wal::archive::{FileKind, Name, PIECE_BYTES_MAX};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::error::ObjectError;
use crate::name::{self, Owner, StateName};
use crate::old_history;
use crate::runner::{InOrder, Port, Store};
use crate::state::{self, BLOCK_BYTES, Block, File, State, StoredState};

/// The number of blocks that are uploaded concurrently.
const BLOCKS_AT_ONCE: usize = 4;
/// The number of concurrent reads of one block's pieces, and of concurrent requests for locks.
const REQUESTS_AT_ONCE: usize = 8;
/// The nanoseconds by which a state's newest timestamp can be ahead of the time that it reports. It allows
/// for 64 batches of 8,190 events whose timestamps are 64 nanoseconds apart.
pub const LEAD_NS_MAX: u64 = 64 * 8_190 * 64;
const DAY_SECONDS: u64 = 86_400;

/// A procedure's access to the leader's files. A request has a file, an offset and a length, and its
/// answer is `None` if that piece cannot be read.
pub type Files = Port<(Name, u64, usize), Option<Bytes>>;

/// The reason why a snapshot was not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum UploadError {
    /// A file on the leader's disk cannot be read, or does not match its hash.
    #[error("the file {0} is damaged or cannot be read on this node")]
    File(Name),
    /// The store failed.
    #[error(transparent)]
    Object(#[from] ObjectError),
}

/// A snapshot that is to be stored.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub(crate) struct StateUpload {
    /// The cluster's number.
    pub cluster: u64,
    /// The list of the leader's files.
    pub manifest: Manifest,
    /// The time that the state machine reported at or after the snapshot.
    pub time: u64,
    /// The chapters that a failed attempt has stored, by number. The next attempt skips them.
    pub stored_chapters: BTreeMap<u64, File>,
}

impl StateUpload {
    /// Creates the first attempt to store a snapshot.
    #[must_use]
    pub(crate) const fn new(cluster: u64, manifest: Manifest, time: u64) -> Self {
        Self {
            cluster,
            manifest,
            time,
            stored_chapters: BTreeMap::new(),
        }
    }
}

/// Stores the blocks that the newest stored snapshot lacks, and then the new snapshot's own object.
/// It does nothing if the store has a snapshot at that index or a later one.
///
/// # Errors
/// Fails if the store fails or a file is damaged. It can be repeated at any time.
pub(crate) async fn store_state(
    store: &Store,
    files: &Files,
    upload: &mut StateUpload,
    policy: Policy,
) -> Result<(), UploadError> {
    let manifest = &upload.manifest;
    let (group, index) = (manifest.group, manifest.last.index.0);
    if let Policy::Lock(_) = policy {
        store.read_clock().await?;
    }
    let newest = state::list(store, group).await?.pop();
    if let Some(newest) = newest.filter(|newest| newest.index >= index) {
        // The snapshot is stored already, but the previous attempt may have failed before locking it.
        return Ok(lock_state(store, newest, policy).await?);
    }
    let (mut shared, locked_until) = chapters_of(store, newest).await?;
    let first_chapter = manifest.chapters.listed().0;
    let mut before = name::history_block(group, first_chapter, 0, 0);
    before.pop();
    let listed = store.list_from(&name::chapters_of(group), &before).await?;
    let listed = BTreeMap::from_iter(listed.into_iter().map(|one| (one.name, one.bytes)));
    let is_usable = |number: &u64, file: &mut File| {
        let is_listed = |block: &Block| {
            let bytes = listed.get(&block.object(group, Owner::Chapter(*number)));
            bytes.is_some_and(|bytes| *bytes > block.stored_bytes.into())
        };
        let own = manifest.chapters.chapter(*number);
        own.is_some_and(|own| (own.length, own.hash) == (file.bytes, file.hash))
            && file.blocks.iter().all(is_listed)
    };
    shared.retain(is_usable);
    let new = &mut upload.stored_chapters;
    new.retain(|number, file| !shared.contains_key(number) && is_usable(number, file));
    let lacks = |(name, _): &(Name, FileId)| {
        name.kind != FileKind::Chapter
            || !(shared.contains_key(&name.number) || new.contains_key(&name.number))
    };
    let lacking = Vec::from_iter(manifest.files().filter(lacks));
    let mut state = State {
        cluster: upload.cluster,
        group,
        index,
        term: manifest.last.term.0,
        time: upload.time.saturating_add(LEAD_NS_MAX),
        digest: manifest.digest,
        first_chapter,
        ..State::default()
    };
    store_files(store, files, &lacking, |owner, file| match owner {
        Owner::Chapter(number) => drop(new.insert(number, file)),
        Owner::Snapshot(_) => state.snapshot = file,
    })
    .await?;
    // Read the shared chapters back last, so that an attempt that fails earlier downloads nothing.
    replace_damaged(store, files, manifest, &shared, new).await?;
    shared.extend(new.clone());
    state.chapters = shared.into_values().collect();
    if let Policy::Lock(period) = policy {
        lock_blocks(store, &mut state, new, locked_until, period).await?;
    }
    state.put(store).await?;
    Ok(lock_state(store, state.name(), policy).await?)
}

/// Reads the `shared` chapters back from the store. It stores the damaged ones again, and adds them to `new`.
async fn replace_damaged(
    store: &Store,
    files: &Files,
    manifest: &Manifest,
    shared: &BTreeMap<u64, File>,
    new: &mut BTreeMap<u64, File>,
) -> Result<(), UploadError> {
    let mut damaged = Vec::new();
    for (name, id) in manifest
        .files()
        .filter(|(name, _)| name.kind == FileKind::Chapter)
    {
        for block in shared
            .get(&name.number)
            .into_iter()
            .flat_map(|file| &file.blocks)
        {
            let read = block.get(store, name.group, owner_of(name)).await;
            match read.map_err(ObjectError::counting_lost_keys) {
                Err(error) if error.is_loss() => {
                    damaged.push((name, id));
                    break;
                }
                Err(error) if !error.is_of_keys() => return Err(error.into()),
                _ => {}
            }
        }
    }
    store_files(store, files, &damaged, |owner, file| {
        if let Owner::Chapter(number) = owner {
            new.insert(number, file);
        }
    })
    .await
}

/// Returns the chapters of a stored snapshot by number, and the end of their locks.
async fn chapters_of(
    store: &Store,
    name: Option<StateName>,
) -> Result<(BTreeMap<u64, File>, u64), ObjectError> {
    let Some(name) = name else {
        return Ok(Default::default());
    };
    let stored = match StoredState::get(store, name).await {
        Err(error) if error.is_permanent() => return Ok(Default::default()),
        stored => stored?,
    };
    let state = stored.archive();
    let chapters = state.chapters.iter().map(|file| File {
        bytes: file.bytes.to_native(),
        hash: file.hash.to_native(),
        blocks: file.rows().collect(),
    });
    let until = state.chapters_locked_until.to_native();
    Ok((
        (state.first_chapter.to_native()..).zip(chapters).collect(),
        until,
    ))
}

const fn owner_of(name: Name) -> Owner {
    match name.kind {
        FileKind::Chapter => Owner::Chapter(name.number),
        _ => Owner::Snapshot(name.number),
    }
}

/// Divides the bytes from `start` to `end` into parts of at most `most`, each as offset and length.
fn parts(start: u64, end: u64, most: usize) -> impl Iterator<Item = (u64, usize)> {
    let offsets = (start..end).step_by(most);
    offsets.map(move |offset| (offset, (end - offset).min(most as u64) as usize))
}

/// Stores the blocks of these files, and passes each complete and verified file to `stored`.
async fn store_files(
    store: &Store,
    files: &Files,
    lacking: &[(Name, FileId)],
    mut stored: impl FnMut(Owner, File),
) -> Result<(), UploadError> {
    let mut blocks = Vec::new();
    for &(name, id) in lacking {
        let mut hashes = block_hashes(files, name, id).await?.into_iter();
        blocks.extend(parts(0, id.length, BLOCK_BYTES).map(|part| (name, part, hashes.next())));
    }
    let blocks = (blocks.into_iter()).map(|(name, (offset, length), hash)| {
        store_block(store, files, name, offset, length, hash)
    });
    let mut blocks = InOrder::new(blocks, BLOCKS_AT_ONCE);
    for &(name, id) in lacking {
        let (mut file, mut hasher) = (File::default(), Xxh3::new());
        while file.bytes < id.length
            && let Some(result) = blocks.next_result().await
        {
            let (block, bytes) = result?;
            hasher.update(&bytes);
            file.bytes += bytes.len() as u64;
            file.blocks.push(block);
        }
        file.hash = hasher.digest128();
        if file.hash != id.hash {
            return Err(UploadError::File(name));
        }
        stored(owner_of(name), file);
    }
    Ok(())
}

/// Returns the hashes that the blocks of a chapter must have. The blocks of a snapshot need none,
/// because they are named after their content.
async fn block_hashes(files: &Files, name: Name, id: FileId) -> Result<Vec<u128>, UploadError> {
    if name.kind != FileKind::Chapter {
        return Ok(Vec::new());
    } else if id.length <= BLOCK_BYTES as u64 {
        return Ok(vec![id.hash]);
    }
    let (mut hashes, mut whole) = (Vec::new(), Xxh3::new());
    for (offset, length) in parts(0, id.length, BLOCK_BYTES) {
        let bytes = read_block(files, name, offset, length).await?;
        whole.update(&bytes);
        hashes.push(xxh3_128(&bytes));
    }
    (whole.digest128() == id.hash)
        .then_some(hashes)
        .ok_or(UploadError::File(name))
}

async fn read_block(
    files: &Files,
    name: Name,
    offset: u64,
    length: usize,
) -> Result<Vec<u8>, UploadError> {
    let pieces = parts(offset, offset + length as u64, PIECE_BYTES_MAX);
    let pieces = pieces.map(|(offset, length)| files.ask((name, offset, length)));
    let mut pieces = InOrder::new(pieces, REQUESTS_AT_ONCE);
    let mut bytes = Vec::with_capacity(length);
    while let Some(piece) = pieces.next_result().await {
        bytes.extend_from_slice(&piece.ok_or(UploadError::File(name))?);
    }
    (bytes.len() == length)
        .then_some(bytes)
        .ok_or(UploadError::File(name))
}

async fn store_block(
    store: &Store,
    files: &Files,
    name: Name,
    offset: u64,
    length: usize,
    hash: Option<u128>,
) -> Result<(Block, Vec<u8>), UploadError> {
    let bytes = read_block(files, name, offset, length).await?;
    if hash.is_some_and(|hash| hash != xxh3_128(&bytes)) {
        return Err(UploadError::File(name));
    }
    let block = Block::put(
        store,
        name.group,
        (owner_of(name), (offset / BLOCK_BYTES as u64) as u32),
        &bytes,
    )
    .await?;
    Ok((block, bytes))
}

/// Returns the Unix time in seconds until which a new stored snapshot is locked. Later times are
/// restored from it, so its lock outlasts the retention period. Retention extends it if need be.
fn lock_end(store: &Store, period: u64) -> u64 {
    let margin = period.div_ceil(2).min(DAY_SECONDS);
    (store.second() + margin).saturating_add(period)
}

async fn lock_state(store: &Store, name: StateName, policy: Policy) -> Result<(), ObjectError> {
    match policy {
        Policy::Lock(period) => store.lock(&name.object(), lock_end(store, period)).await,
        Policy::Keep | Policy::Expire(_) => Ok(()),
    }
}

/// Locks the blocks of a stored snapshot. Chapters that are not in `new` already have a lock until `chapters_until`.
///
/// Chapters are locked for twice the retention period, so that most stored snapshots need to lock only their new ones.
async fn lock_blocks(
    store: &Store,
    state: &mut State,
    new: &BTreeMap<u64, File>,
    chapters_until: u64,
    period: u64,
) -> Result<(), ObjectError> {
    let until = lock_end(store, period);
    let locks_all = chapters_until < until;
    state.chapters_locked_until = match locks_all {
        true => store.second().saturating_add(period.saturating_mul(2)),
        false => chapters_until,
    };
    let state = &*state;
    if locks_all && state.first_chapter > 0 {
        old_history::lock(store, state.group, state.chapters_locked_until).await?;
    }
    let chapters = (state.first_chapter..).zip(&state.chapters);
    let chapters = chapters.filter(|(number, _)| locks_all || new.contains_key(number));
    let files = chapters
        .map(|(number, file)| (Owner::Chapter(number), file, state.chapters_locked_until))
        .chain([(Owner::Snapshot(state.index), &state.snapshot, until)]);
    let locks = files.flat_map(|(owner, file, until)| {
        let names = file
            .blocks
            .iter()
            .map(move |block| block.object(state.group, owner));
        names.map(move |name| async move { store.lock(&name, until).await })
    });
    let mut locks = InOrder::new(locks, REQUESTS_AT_ONCE);
    while let Some(locked) = locks.next_result().await {
        locked?;
    }
    Ok(())
}
