//! Stores one file: encodes it, uploads it in one request or in parts, and reads it back to verify
//! it.
//!
//! - Success means that the store returned exactly this file. It does not matter which writer
//!   stored it, because the object's name contains the file's hash.
//! - A large object uses a multipart upload, which can continue from a [`Resume`] after an
//!   interruption. If the store has lost the upload or refuses to continue it, the upload starts
//!   again.
//! - If the store supports locks, the lock is set after the verification and before an edit
//!   references the object.
//! - An object that already exists is accepted too. The job that references it checks whether a sweep has marked it for
//!   deletion in the meantime.

use std::sync::Arc;

use bytes::Bytes;
use foundation::executor::Shared;

use super::JobError;
use super::download::Depth;
use crate::key::{DataKey, WrappedKey};
use crate::limits::{PART_BYTES, PUT_BYTES_MAX, SEGMENT_BYTES_MAX};
use crate::mutants;
use crate::name::Segment;
use crate::object::{Encoder, ObjectError};
use crate::store::{Outcome, StoreError, Task};
use crate::store_port::StorePort;

/// The shared bytes of a file to upload.
pub type File = Arc<dyn AsRef<[u8]> + Send + Sync>;

/// The state of a multipart upload, with which another process can continue it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resume {
    /// The upload id that the store assigned.
    pub upload: String,
    /// The wrapped key that the parts are encrypted under.
    pub key: Option<WrappedKey>,
    /// The store's tag (ETag) for each part uploaded so far.
    pub parts: Vec<String>,
}

/// The number of times that an upload is started again before the job fails.
const RESTARTS_MAX: u32 = 3;

/// The file and the settings of one upload.
#[derive(Clone)]
pub struct UploadPlan {
    segment: Segment,
    file: File,
    is_secret: bool,
    put_bytes_max: usize,
    part_bytes: usize,
    pub(crate) locked_until: Option<u64>,
}

impl UploadPlan {
    /// Plans the upload of a file, which is encrypted if `is_secret` is true.
    #[must_use]
    pub const fn new(segment: Segment, file: File, is_secret: bool) -> Self {
        Self {
            segment,
            file,
            is_secret,
            put_bytes_max: PUT_BYTES_MAX,
            part_bytes: PART_BYTES,
            locked_until: None,
        }
    }

    /// Sets the largest size for a single request and the size of a part.
    #[cfg(feature = "testing")]
    #[must_use]
    pub const fn with_sizes(mut self, put_bytes_max: usize, part_bytes: usize) -> Self {
        (self.put_bytes_max, self.part_bytes) = (put_bytes_max, part_bytes);
        self
    }

    /// Returns `resume` if this plan can continue that interrupted upload.
    pub(crate) fn usable(&self, resume: Option<Resume>) -> Option<Resume> {
        resume.filter(|resume| resume.key.is_some() == self.is_secret && self.check_size().is_ok())
    }

    /// Performs the upload. During a multipart upload, `progress` holds the state from which that
    /// upload can be resumed.
    ///
    /// # Errors
    /// Fails if the store fails or returns another file.
    pub async fn run(
        self,
        store: StorePort,
        progress: Shared<Option<Resume>>,
    ) -> Result<Segment, JobError> {
        self.check_size()?;
        let key = self.key(&store, &progress).await?;
        let mut encoder = Encoder::new(&self.segment, key.as_ref().map(|key| (&key.0, &key.1)));
        loop {
            let budget = store.take_budget().await;
            if encoder.step((*self.file).as_ref(), budget) {
                break;
            }
        }
        let (name, pieces) = (self.segment.object(), encoder.finish());
        self.write(&store, &progress, &pieces, key.map(|key| key.1))
            .await?;
        store
            .download(&name, Some(self.segment), Depth::Verify)
            .await?;
        if let Some(until) = self.locked_until {
            match store.change(Task::Lock { name, until }).await {
                // The store may not support locks. In that case only Quorate itself protects locked files.
                Ok(()) | Err(JobError::Store(StoreError::Unsupported)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(self.segment)
    }

    fn check_size(&self) -> Result<(), JobError> {
        let (expected, found) = (self.segment.bytes, (*self.file).as_ref().len() as u64);
        if found > SEGMENT_BYTES_MAX {
            return Err(JobError::TooLarge(SEGMENT_BYTES_MAX));
        }
        if found != expected {
            let (name, error) = (
                self.segment.object(),
                ObjectError::Length { expected, found },
            );
            return Err(JobError::Object { name, error });
        }
        Ok(())
    }

    /// Returns the data key with which the uploaded parts were encrypted, or a new key if no upload is resumed.
    async fn key(
        &self,
        store: &StorePort,
        progress: &Shared<Option<Resume>>,
    ) -> Result<Option<(DataKey, WrappedKey)>, JobError> {
        if !self.is_secret {
            return Ok(None);
        }
        loop {
            let earlier = progress.lock().clone().and_then(|resume| resume.key);
            let is_resumed = earlier.is_some();
            match store.key(earlier.map_or(Task::NewKey, Task::OpenKey)).await {
                Ok((key, wrapped)) => return Ok(Some(mutants::of_object(key, wrapped))),
                // The key of the uploaded parts may have been destroyed, so start again.
                Err(JobError::Store(StoreError::Key(_))) if is_resumed => *progress.lock() = None,
                Err(error) => return Err(error),
            }
        }
    }

    /// Writes the object, unless the store already has one under the segment's name. The object is not verified here.
    async fn write(
        &self,
        store: &StorePort,
        progress: &Shared<Option<Resume>>,
        pieces: &[Bytes],
        key: Option<WrappedKey>,
    ) -> Result<(), JobError> {
        let name = || self.segment.object();
        let mut resume = progress.lock().clone();
        let is_large = pieces.iter().map(Bytes::len).sum::<usize>() > self.put_bytes_max;
        let mut in_parts = is_large || resume.is_some();
        // A multipart upload is not conditional, so first check whether the object exists. Check before a retry too,
        // because the failed attempt may have created the object.
        let mut may_exist = is_large && resume.is_none();
        let (mut restarts, mut last_error) = (0, StoreError::NotFound);
        loop {
            if std::mem::replace(&mut may_exist, true) {
                if store.exists(name()).await? {
                    return Ok(());
                } else if restarts > RESTARTS_MAX {
                    return Err(last_error.into());
                }
                restarts += u32::from(!in_parts);
            }
            if in_parts && resume.is_none() {
                resume = begin(store, name(), key.clone()).await?;
                in_parts = resume.is_some();
            }
            let Some(resume) = resume.take() else {
                if store.create(name(), pieces.to_vec()).await? {
                    return Ok(());
                }
                continue;
            };
            match self.write_parts(store, progress, pieces, resume).await {
                Ok(()) => {
                    *progress.lock() = None;
                    return Ok(());
                }
                Err(JobError::Store(error)) if !error.is_passing() => {
                    *progress.lock() = None;
                    (restarts, last_error) = (restarts + 1, error);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Uploads the parts that a multipart upload lacks, and completes it.
    async fn write_parts(
        &self,
        store: &StorePort,
        progress: &Shared<Option<Resume>>,
        object: &[Bytes],
        mut resume: Resume,
    ) -> Result<(), JobError> {
        loop {
            *progress.lock() = Some(resume.clone());
            let (name, upload) = (self.segment.object(), resume.upload.clone());
            let part = resume.parts.len();
            let pieces = self.part(object, part);
            if pieces.is_empty() {
                let parts = resume.parts;
                return store
                    .change(Task::Complete {
                        name,
                        upload,
                        parts,
                    })
                    .await;
            }
            let task = Task::Part {
                name,
                upload,
                part,
                pieces,
            };
            let Outcome::Part(tag) = store.perform(task).await? else {
                return Err(JobError::Confused);
            };
            resume.parts.push(tag);
        }
    }

    /// Returns the slices of the encoded object that form the part with this number.
    fn part(&self, object: &[Bytes], number: usize) -> Vec<Bytes> {
        let (mut skip, mut wanted) = (number * self.part_bytes, self.part_bytes);
        let mut part = Vec::new();
        for piece in object {
            let from = skip.min(piece.len());
            skip -= from;
            let to = (from + wanted).min(piece.len());
            if from < to {
                wanted -= to - from;
                part.push(piece.slice(from..to));
            }
            if wanted == 0 {
                break;
            }
        }
        part
    }
}

/// Begins a multipart upload. Returns `None` if the store does not support multipart uploads.
async fn begin(
    store: &StorePort,
    name: String,
    key: Option<WrappedKey>,
) -> Result<Option<Resume>, JobError> {
    let parts = Vec::new();
    match store.perform(Task::Begin { name }).await {
        Ok(Outcome::Begun(upload)) => Ok(Some(Resume { upload, key, parts })),
        Ok(_) => Err(JobError::Confused),
        Err(StoreError::Unsupported) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
