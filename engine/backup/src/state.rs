//! A stored snapshot, which is a group's snapshot file together with its chapters (immutable files of
//! past transfers) in the object store.
//!
//! Each file is cut into *blocks*, and each block is an object of its own. The stored snapshot's object
//! has a table of these blocks. It is stored last, so a stored snapshot that exists is complete. No
//! object needs a multipart upload, and an interrupted upload or download continues at the next block.
//!
//! A snapshot's blocks are compressed, and are named after their compressed bytes. Nodes with different
//! compressors therefore store different blocks, and stored snapshots are compared by their files' hashes.

use std::borrow::Cow;

use cold::name::ContentHash;
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};

use crate::error::ObjectError;
use crate::name::{self, Owner, StateName};
use crate::runner::Store;

pub(crate) const MAGIC: &[u8; 8] = b"QRTSTAT1";

/// The bytes of a file that one block holds at most.
pub const BLOCK_BYTES: usize = 8 << 20;

/// The number of names that are tried for a block. A further name is needed if a damaged object has taken the previous
/// one.
pub(crate) const COPIES_MAX: u8 = 16;

/// The lowest copy number of a block that a redaction has stored.
pub(crate) const REDACTED_COPY_MIN: u8 = COPIES_MAX;

/// One row of the table of blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Block {
    /// The BLAKE3 hash of the object's content.
    pub hash: [u8; 32],
    /// The bytes of the file that the block holds.
    pub bytes: u32,
    /// The bytes of the object's content. If this is less than `bytes`, the content is compressed with LZ4.
    pub stored_bytes: u32,
    /// The block's position in its file, counted from 0.
    pub part: u32,
    /// The copy number, with which the object's name ends. It is 0 unless the block had to be stored
    /// again, or is redacted.
    pub copy: u8,
}

/// A snapshot file or a chapter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct File {
    /// The length of the file in bytes.
    pub bytes: u64,
    /// The XXH3 hash of the file, by which a node's manifest identifies it.
    pub hash: u128,
    /// The blocks, in the order of the file.
    pub blocks: Vec<Block>,
}

/// The content of a stored snapshot's object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct State {
    /// The number of the cluster.
    pub cluster: u64,
    /// The group to which the stored snapshot belongs.
    pub group: u64,
    /// The index of the last entry that the stored snapshot includes.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// See [`StateName::time`].
    pub time: u64,
    /// The digest of the state machine, as in a node's manifest.
    pub digest: u128,
    /// The Unix time in seconds until which all chapters are locked, or 0.
    pub chapters_locked_until: u64,
    /// The snapshot.
    pub snapshot: File,
    /// The number of the first chapter that the snapshot needs. The store has the earlier ones as
    /// old history.
    pub first_chapter: u64,
    /// The chapters, from `first_chapter` on.
    pub chapters: Vec<File>,
}

// The format depends on the workspace's rkyv features: little-endian, unaligned, 32-bit pointers.
const _: () = assert!(size_of::<ArchivedBlock>() == 45, "the archive's layout");
const _: () = assert!(size_of::<ArchivedFile>() == 32, "the archive's layout");
const _: () = assert!(size_of::<ArchivedState>() == 112, "the archive's layout");
const _: () = assert!(align_of::<ArchivedState>() == 1, "the archive's layout");

impl State {
    /// Returns the name under which the snapshot is stored.
    #[must_use]
    pub const fn name(&self) -> StateName {
        StateName::new(self.group, self.index, self.time)
    }

    /// Returns the content of the stored snapshot's object.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let archive = rkyv::to_bytes::<Failure>(self).expect("a state is far below 2 GiB");
        [&MAGIC[..], &archive].concat()
    }

    /// Validates the content of a stored snapshot's object, and returns the rkyv archive within it.
    #[must_use]
    pub(crate) fn access(content: &[u8]) -> Option<&ArchivedState> {
        let state = rkyv::access::<ArchivedState, Failure>(content.strip_prefix(MAGIC)?).ok()?;
        let adds_up = |file: &ArchivedFile| {
            let sizes = file.blocks.iter().map(|block| block.bytes.to_native());
            sizes.clone().all(|bytes| bytes as usize <= BLOCK_BYTES)
                && file.bytes == sizes.map(u64::from).sum::<u64>()
        };
        (state.first_chapter < 1 << 62
            && adds_up(&state.snapshot)
            && state.chapters.iter().all(adds_up))
        .then_some(state)
    }

    pub(crate) fn decode(content: &[u8]) -> Option<Self> {
        rkyv::deserialize::<Self, Failure>(Self::access(content)?).ok()
    }

    /// Writes the stored snapshot's object and reads it back. All its blocks must be in the store.
    ///
    /// # Errors
    /// Fails if the store fails, or has a stored snapshot with other files under this name.
    pub async fn put(&self, store: &Store) -> Result<(), ObjectError> {
        let (name, content) = (self.name().object(), self.encode());
        let error = match store.put(&name, &content, ContentHash::of(&content)).await {
            Err(error @ ObjectError::Damaged { .. }) => error,
            result => return result,
        };
        // Another leader may have stored the same files as different blocks.
        let stored = StoredState::get(store, self.name()).await?;
        let stored = rkyv::deserialize::<Self, Failure>(stored.archive());
        match stored.is_ok_and(|stored| stored.without_blocks() == self.without_blocks()) {
            true => Ok(()),
            false => Err(error),
        }
    }

    /// Returns a copy that describes only the group's state, and omits how that state is stored.
    fn without_blocks(&self) -> Self {
        let bare = |file: &File| File {
            blocks: Vec::new(),
            ..*file
        };
        Self {
            chapters_locked_until: 0,
            snapshot: bare(&self.snapshot),
            chapters: self.chapters.iter().map(bare).collect(),
            ..*self
        }
    }
}

/// A validated stored snapshot, which is read in place.
#[derive(Clone, Debug)]
pub struct StoredState(Vec<u8>);

impl StoredState {
    /// Reads a stored snapshot's object.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store or the key provider fails.
    pub async fn get(store: &Store, name: StateName) -> Result<Self, ObjectError> {
        let content = store.get(&name.object()).await?;
        let is_named = |state: &ArchivedState| {
            state.group == name.group && state.index == name.index && state.time == name.time
        };
        match State::access(&content).is_some_and(is_named) {
            true => Ok(Self(content)),
            false => Err(ObjectError::damaged(&name.object(), "it is not this state")),
        }
    }

    /// Returns the rkyv archive. Each call validates all tables of blocks, so callers should keep the
    /// result.
    #[must_use]
    pub fn archive(&self) -> &ArchivedState {
        State::access(&self.0).expect("it was validated")
    }
}

/// Returns the names of a group's stored snapshots, oldest first.
///
/// # Errors
/// Fails if the store fails.
pub async fn list(store: &Store, group: u64) -> Result<Vec<StateName>, ObjectError> {
    let objects = store.list_all(&name::states_of(group)).await?;
    let names = objects.iter().map(|object| &object.name);
    Ok(Vec::from_iter(
        names.filter_map(|name| StateName::parse(group, name)),
    ))
}

impl Block {
    /// Stores at most [`BLOCK_BYTES`] of a file. Chapters are packed already, so only a snapshot is
    /// compressed.
    ///
    /// # Errors
    /// Fails if the store or the key provider fails.
    pub async fn put(
        store: &Store,
        group: u64,
        (owner, part): (Owner, u32),
        bytes: &[u8],
    ) -> Result<Self, ObjectError> {
        let (mut block, content) = Self::encode(owner, part, bytes);
        let (content, hash) = (&*content, ContentHash(block.hash));
        loop {
            let name = block.object(group, owner);
            let is_replaceable = |error: &ObjectError| {
                matches!(error, ObjectError::Damaged { .. })
                    || store.is_encrypted() && error.is_of_keys()
            };
            let next = Self {
                copy: block.copy + 1,
                ..block
            };
            match store.put(&name, content, hash).await {
                Err(error) if is_replaceable(&error) && next.copy < COPIES_MAX => {}
                // Readers of old history take a block's highest-numbered copy, so that copy must be
                // intact.
                Ok(())
                    if matches!(owner, Owner::Chapter(_))
                        && next.copy < COPIES_MAX
                        && store.has(&next.object(group, owner)).await? => {}
                result => return result.map(|()| block),
            }
            block = next;
        }
    }

    /// Stores a redacted block of a snapshot. It takes an unused name, because retention may be about to remove
    /// an unreferenced block that an interrupted redaction has left.
    pub(crate) async fn put_redacted(
        store: &Store,
        state: StateName,
        part: u32,
        bytes: &[u8],
    ) -> Result<Self, ObjectError> {
        let owner = Owner::Snapshot(state.index);
        let (block, content) = Self::encode(owner, part, bytes);
        for copy in REDACTED_COPY_MIN..=u8::MAX {
            let block = Self { copy, ..block };
            let name = block.object(state.group, owner);
            if !store.has(&name).await? {
                store.put(&name, &content, ContentHash(block.hash)).await?;
                return match block.get(store, state.group, owner).await? == bytes {
                    true => Ok(block),
                    false => Err(ObjectError::damaged(&name, "it has other bytes")),
                };
            }
        }
        let cause = "all names for its redacted block are taken";
        Err(ObjectError::damaged(&state.object(), cause))
    }

    /// Encodes these bytes as a block. Returns the block, with the first copy number, and the content of its object.
    fn encode(owner: Owner, part: u32, bytes: &[u8]) -> (Self, Cow<'_, [u8]>) {
        let compressed =
            matches!(owner, Owner::Snapshot(_)).then(|| lz4_flex::block::compress(bytes));
        let compressed = compressed.filter(|compressed| compressed.len() < bytes.len());
        let content = compressed.map_or(Cow::Borrowed(bytes), Cow::Owned);
        let block = Self {
            hash: ContentHash::of(&content).0,
            bytes: bytes.len() as u32,
            stored_bytes: content.len() as u32,
            part,
            copy: 0,
        };
        (block, content)
    }

    /// Returns whether a stored snapshot may still reference this block of its snapshot file.
    ///
    /// The result is false if the snapshot is gone, or if a redaction has replaced the block. It is true if the
    /// snapshot is unreadable.
    pub(crate) async fn is_in(self, store: &Store, state: StateName) -> Result<bool, ObjectError> {
        match StoredState::get(store, state).await {
            Ok(stored) => Ok(stored.archive().snapshot.rows().any(|row| row == self)),
            Err(ObjectError::Missing(_)) => Ok(false),
            Err(error) if error.is_permanent() => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Returns the name of the block's object.
    #[must_use]
    pub fn object(&self, group: u64, owner: Owner) -> String {
        match owner {
            Owner::Snapshot(index) => {
                name::snapshot_block(group, index, &ContentHash(self.hash), self.copy)
            }
            Owner::Chapter(file) => name::history_block(group, file, self.part, self.copy),
        }
    }

    /// Returns the verified bytes of the file that the block holds. A chapter's block may have been
    /// stored again under another copy number.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store or the key provider fails.
    pub async fn get(
        self,
        store: &Store,
        group: u64,
        owner: Owner,
    ) -> Result<Vec<u8>, ObjectError> {
        let error = match self.get_copy(store, group, owner).await {
            Err(error) if error.is_permanent() && matches!(owner, Owner::Chapter(_)) => error,
            result => return result,
        };
        for copy in (0..COPIES_MAX).filter(|copy| *copy != self.copy) {
            match (Self { copy, ..self }).get_copy(store, group, owner).await {
                Err(ObjectError::Missing(_)) if copy > self.copy => break,
                Err(other) if other.is_permanent() => {}
                result => return result,
            }
        }
        Err(error)
    }

    async fn get_copy(
        self,
        store: &Store,
        group: u64,
        owner: Owner,
    ) -> Result<Vec<u8>, ObjectError> {
        let name = self.object(group, owner);
        let content = store.get(&name).await?;
        if ContentHash::of(&content).0 != self.hash {
            return Err(ObjectError::damaged(&name, "it is not this block"));
        }
        let bytes = match self.stored_bytes == self.bytes {
            true => Ok(content),
            false => lz4_flex::block::decompress(&content, self.bytes as usize),
        };
        match bytes.map_err(|error| ObjectError::damaged(&name, error))? {
            bytes if bytes.len() == self.bytes as usize => Ok(bytes),
            _ => Err(ObjectError::damaged(&name, "it has another length")),
        }
    }
}

impl ArchivedState {
    /// Returns all blocks of the snapshot and of the chapters, each with its file.
    pub fn blocks(&self) -> impl Iterator<Item = (Owner, Block)> {
        let snapshot = (Owner::Snapshot(self.index.to_native()), &self.snapshot);
        let chapters = (self.first_chapter.to_native()..)
            .map(Owner::Chapter)
            .zip(self.chapters.iter());
        let files = [snapshot].into_iter().chain(chapters);
        files.flat_map(|(owner, file)| file.rows().map(move |block| (owner, block)))
    }
}

impl ArchivedFile {
    /// Returns the rows of the file's table of blocks.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = Block> {
        let read = |block| rkyv::deserialize::<_, Failure>(block).expect("it has only numbers");
        self.blocks.iter().map(read)
    }
}
