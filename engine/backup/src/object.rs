//! Reads, writes and lists the backup's objects. They have the same envelope as a sealed segment's
//! object ([`cold::object`]), and therefore the same checksums, encryption and rotation of keys.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use cold::jobs::JobError;
use cold::jobs::download::Depth;
use cold::key::DataKey;
use cold::manifest::Manifest;
use cold::name::{ContentHash, Segment};
use cold::object::{HEAD_BYTES_MAX, object_bytes, read_head};
use cold::store::{Listed, StoreError, Task};

use crate::error::ObjectError;
use crate::runner::Store;

/// The most times that a written object is read back. The write fails if each read returns different,
/// damaged bytes.
const READS_BACK_MAX: usize = 4;

/// The maximum bytes of an object's content.
pub(crate) const CONTENT_BYTES_MAX: u64 = cold::limits::SEGMENT_BYTES_MAX;

/// Returns the error for a failed request about the object `name`. If the store's answer does not match
/// the request, the object may still be intact, so the store counts as unavailable.
fn failure(name: &str, error: JobError) -> ObjectError {
    match error {
        JobError::Confused => {
            let cause = "its answer does not match the request".to_owned();
            ObjectError::of_task(name, StoreError::Unavailable(cause))
        }
        error => ObjectError::of_job(name, error),
    }
}

impl Store {
    /// Stores an object unless it exists, and reads it back. `hash` is the hash of `content`.
    ///
    /// # Errors
    /// Fails with `Damaged` if the store has other content under this name.
    pub async fn put(
        &self,
        name: &str,
        content: &[u8],
        hash: ContentHash,
    ) -> Result<(), ObjectError> {
        let pieces = self.encode(name, content, hash).await?;
        let create = Task::Create {
            name: self.stored_name(name),
            pieces: pieces.clone(),
        };
        match self.perform(create).await {
            Ok(_) | Err(StoreError::Exists) => {}
            Err(error) => return Err(ObjectError::of_task(name, error)),
        }
        self.read_back(name, &pieces, content).await
    }

    /// Returns an object's first bytes and its verified content. [`Self::replace`] needs those first bytes.
    pub(crate) async fn get_with_start(&self, name: &str) -> Result<(Bytes, Vec<u8>), ObjectError> {
        // Read the first bytes before the content. If the object changes between the two reads, its
        // replacement then fails.
        let start = self.read_range(name, 0..HEAD_BYTES_MAX as u64).await?;
        Ok((start, self.get(name).await?))
    }

    /// Overwrites an object, unless it is gone or its first bytes have changed since they were
    /// read.
    pub(crate) async fn replace(
        &self,
        name: &str,
        start: Bytes,
        content: &[u8],
        hash: ContentHash,
    ) -> Result<(), ObjectError> {
        let (pieces, stored) = (
            self.encode(name, content, hash).await?,
            self.stored_name(name),
        );
        (self.port.replace(&stored, start, pieces).await).map_err(|error| failure(name, error))
    }

    /// Returns whether the store has locked an object, or an old version of one.
    pub(crate) async fn is_locked(&self, name: &str) -> Result<bool, ObjectError> {
        let until = self.port.locked_until(name).await;
        Ok(until.map_err(|error| failure(name, error))? > self.second())
    }

    /// Returns a page of the store's remnants (old versions and leftover temporary files) whose
    /// names sort after `after`, and whether more follow.
    pub(crate) async fn list_remnants(
        &self,
        after: &str,
    ) -> Result<(Vec<Listed>, bool), ObjectError> {
        let page = self.port.list_remnants(after).await;
        page.map_err(|error| failure("the listing of old versions", error))
    }

    /// Encodes this content as an object, and returns the object's bytes in pieces.
    async fn encode(
        &self,
        name: &str,
        content: &[u8],
        hash: ContentHash,
    ) -> Result<Vec<Bytes>, ObjectError> {
        let envelope = Segment {
            group: 0,
            first: 0,
            last: 0,
            bytes: content.len() as u64,
            hash,
            copy: 0,
        };
        let pieces = self.port.encode(&envelope, content, self.is_encrypted());
        pieces.await.map_err(|error| failure(name, error))
    }

    /// Checks that an object has this content. It counts as damaged only if two reads in a row show the
    /// same damage. Otherwise errors in transit could use up the few names under which a damaged block
    /// can be stored again.
    async fn read_back(
        &self,
        name: &str,
        pieces: &[Bytes],
        content: &[u8],
    ) -> Result<(), ObjectError> {
        let most = object_bytes(CONTENT_BYTES_MAX, cold::limits::WRAPPED_KEY_BYTES_MAX);
        let mut before = None;
        for _ in 0..READS_BACK_MAX {
            // Compare the raw bytes first, which is far cheaper than decoding. Equal content can have different raw
            // bytes if another node stored the object first.
            let stored = self.read_range(name, 0..most).await?;
            if consists_of(&stored, pieces) {
                return Ok(());
            }
            let decoded = self
                .port
                .decode(name, None, stored.clone(), Depth::Keep)
                .await;
            match decoded.map_err(|error| failure(name, error)) {
                Ok(Some(decoded)) if decoded == content => return Ok(()),
                Ok(_) => return Err(ObjectError::damaged(name, "it has other content")),
                Err(error) if !error.is_permanent() || before.as_ref() == Some(&stored) => {
                    return Err(error);
                }
                Err(_) => before = Some(stored),
            }
        }
        let cause = "each read returns other bytes".to_owned();
        Err(ObjectError::of_task(name, StoreError::Unavailable(cause)))
    }

    /// Returns the verified content of an object. A damaged object is read a second time, because
    /// the damage may have happened in transit.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store or the key provider fails.
    pub(crate) async fn get(&self, name: &str) -> Result<Vec<u8>, ObjectError> {
        let content = self
            .port
            .download(&self.stored_name(name), None, Depth::Keep)
            .await;
        content
            .map(Option::unwrap_or_default)
            .map_err(|error| failure(name, error))
    }

    /// Checks an object as far as that is possible without its key.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store fails.
    pub(crate) async fn check_without_keys(&self, name: &str) -> Result<(), ObjectError> {
        let checked = self
            .port
            .download(&self.stored_name(name), None, Depth::WithoutKeys)
            .await;
        checked.map(drop).map_err(|error| failure(name, error))
    }

    /// Returns these bytes of an object, or fewer if it ends before them.
    pub(crate) async fn read_range(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> Result<Bytes, ObjectError> {
        (self.port.get(&self.stored_name(name), range).await).map_err(|error| failure(name, error))
    }

    /// Returns the data key of the object that starts with these bytes, if it is encrypted.
    pub(crate) async fn key_of(
        &self,
        name: &str,
        start: &[u8],
    ) -> Result<Option<DataKey>, ObjectError> {
        let headed = read_head(start).map_err(|error| ObjectError::damaged(name, error))?;
        (self.port.key_of(headed).await).map_err(|error| failure(name, error))
    }

    /// Returns the first objects with this prefix whose names sort after `after`, and whether more
    /// follow.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        after: &str,
    ) -> Result<(Vec<Listed>, bool), ObjectError> {
        match self.list_inherited(prefix, after).await? {
            Some(page) => Ok(page),
            None => self.list_stored(prefix, after).await,
        }
    }

    pub(crate) async fn list_stored(
        &self,
        prefix: &str,
        after: &str,
    ) -> Result<(Vec<Listed>, bool), ObjectError> {
        (self.port.list(prefix, after).await).map_err(|error| failure(prefix, error))
    }

    /// Returns all objects with this prefix.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn list_all(&self, prefix: &str) -> Result<Vec<Listed>, ObjectError> {
        self.list_from(prefix, "").await
    }

    /// Returns all objects with this prefix whose names sort after `after`.
    pub(crate) async fn list_from(
        &self,
        prefix: &str,
        after: &str,
    ) -> Result<Vec<Listed>, ObjectError> {
        let (mut all, mut last) = (Vec::new(), after.to_owned());
        while let Some((page, has_more)) = self.list_inherited(prefix, &last).await? {
            all.extend(page);
            match all.last().filter(|_| has_more) {
                Some(listed) => last.clone_from(&listed.name),
                None => return Ok(all),
            }
        }
        (self.port.list_all(prefix, after).await).map_err(|error| failure(prefix, error))
    }

    /// Returns those of `names` that the store lacks. Every name in `names` must begin with `prefix`.
    ///
    /// The function lists only the part of the prefix in which these names lie. A listing may be stale, so it also
    /// sends a request for each name that is not listed.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub(crate) async fn missing(
        &self,
        prefix: &str,
        names: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, ObjectError> {
        let (mut names, mut missing) = (names.iter().peekable(), BTreeSet::new());
        while let Some(first) = names.peek() {
            let mut before = first.chars();
            before.next_back();
            let (listed, has_more) = self.list(prefix, before.as_str()).await?;
            let end = listed.last().filter(|_| has_more).map(|last| &last.name);
            let end = end.map(|end| end.max(*first).clone());
            while let Some(name) = names.next_if(|name| end.as_ref().is_none_or(|end| *name <= end))
            {
                if listed.binary_search_by(|one| one.name.cmp(name)).is_err()
                    && !self.has(name).await?
                {
                    missing.insert(name.clone());
                }
            }
        }
        Ok(missing)
    }

    pub(crate) async fn has(&self, name: &str) -> Result<bool, ObjectError> {
        let head = Task::Head {
            name: self.stored_name(name),
        };
        match self.perform(head).await {
            Ok(_) => Ok(true),
            Err(StoreError::NotFound) => Ok(false),
            Err(error) => Err(ObjectError::of_task(name, error)),
        }
    }

    /// Locks an object until this Unix time in seconds. A store without locks does nothing.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn lock(&self, name: &str, until: u64) -> Result<(), ObjectError> {
        let lock = Task::Lock {
            name: self.stored_name(name),
            until,
        };
        match self.perform(lock).await {
            Ok(_) | Err(StoreError::Unsupported) => Ok(()),
            Err(error) => Err(ObjectError::of_task(name, error)),
        }
    }

    /// Returns the newest manifest of a group's log, which lists at least the segments that overlap
    /// `indexes`. `known` is any earlier version of that manifest, or [`Manifest::empty`].
    ///
    /// # Errors
    /// Fails if the manifest is damaged or the store fails.
    pub async fn manifest(
        &self,
        known: Manifest,
        indexes: RangeInclusive<u64>,
    ) -> Result<Manifest, ObjectError> {
        let name = cold::name::edits_of(known.group);
        let manifest = self.port.manifest(known, indexes).await;
        manifest.map_err(|error| ObjectError::of_job(&name, error))
    }

    /// Returns the verified file of a sealed segment.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store or the key provider fails.
    pub async fn segment(&self, segment: Segment) -> Result<Vec<u8>, ObjectError> {
        let name = segment.object();
        let file = self.port.download(&name, Some(segment), Depth::Keep).await;
        file.map(Option::unwrap_or_default)
            .map_err(|error| ObjectError::of_job(&name, error))
    }
}

fn consists_of(whole: &[u8], pieces: &[Bytes]) -> bool {
    let mut pieces = pieces.iter();
    let rest = pieces.try_fold(whole, |rest, piece| rest.strip_prefix(&piece[..]));
    rest.is_some_and(<[u8]>::is_empty)
}
