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
//! - An object that already exists is accepted too. The job that references it checks whether a
//!   sweep has released it in the meantime.

use std::sync::Arc;

use bytes::Bytes;

use super::download::Download;
use super::{Job, JobError, Step};
use crate::key::{DataKey, WrappedKey};
use crate::limits::{PART_BYTES, PUT_BYTES_MAX, SEGMENT_BYTES_MAX};
use crate::mutants;
use crate::name::Segment;
use crate::object::Encoder;
use crate::store::{Outcome, StoreError, Task};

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

enum UploadState {
    Key,
    OpenKey,
    Encode(Box<Encoder>),
    Put,
    Begin,
    Parts,
    Complete,
    /// Checks whether the object exists already, for example after a lost response. If it does, it
    /// is verified. Otherwise an upload starts.
    Look {
        in_parts: bool,
    },
    Verify(Box<Download>),
    Lock(u64),
    Done,
    Failed(JobError),
}

/// The job that uploads one file.
pub struct Upload {
    segment: Segment,
    file: File,
    is_secret: bool,
    put_bytes_max: usize,
    part_bytes: usize,
    state: UploadState,
    key: Option<(DataKey, WrappedKey)>,
    pieces: Vec<Bytes>,
    resume: Option<Resume>,
    /// The number of times that the upload was started again. `lost` is the error that last ended a
    /// multipart upload.
    restarts: u32,
    lost: StoreError,
    locked_until: Option<u64>,
}

/// The number of times that an upload is started again before the job fails.
const RESTARTS_MAX: u32 = 3;

impl Upload {
    /// Creates the job. The file is encrypted if `is_secret` is true. `resume` continues an
    /// interrupted multipart upload.
    #[must_use]
    pub fn new(segment: Segment, file: File, is_secret: bool, resume: Option<Resume>) -> Self {
        let mut upload = Self {
            segment,
            file,
            is_secret,
            put_bytes_max: PUT_BYTES_MAX,
            part_bytes: PART_BYTES,
            state: UploadState::Key,
            key: None,
            pieces: Vec::new(),
            resume: None,
            restarts: 0,
            lost: StoreError::NotFound,
            locked_until: None,
        };
        let bytes = (*upload.file).as_ref().len() as u64;
        if bytes > SEGMENT_BYTES_MAX {
            upload.state = UploadState::Failed(JobError::TooLarge(SEGMENT_BYTES_MAX));
        } else if bytes != segment.bytes {
            upload.state = upload.damaged(crate::object::ObjectError::Length {
                expected: segment.bytes,
                found: bytes,
            });
        } else if let Some(resume) = resume.filter(|resume| resume.key.is_some() == is_secret) {
            upload.state = UploadState::OpenKey;
            upload.resume = Some(resume);
        }
        upload
    }

    /// Sets the largest size for a single request and the size of a part, for tests and for stores
    /// with other limits.
    #[must_use]
    pub const fn with_sizes(mut self, put_bytes_max: usize, part_bytes: usize) -> Self {
        (self.put_bytes_max, self.part_bytes) = (put_bytes_max, part_bytes);
        self
    }

    /// Returns the job unchanged. It exists only so that older callers still compile.
    #[deprecated(note = "the age of an object decides nothing any more")]
    #[must_use]
    pub const fn relying_on_since(self, _second: u64) -> Self {
        self
    }

    /// Requests a lock on the object until this Unix time, if the store supports locks.
    #[must_use]
    pub const fn locked_until(mut self, second: Option<u64>) -> Self {
        self.locked_until = second;
        self
    }

    /// Returns the state with which a later process can continue the multipart upload, if one is in
    /// progress.
    #[must_use]
    pub const fn resume(&self) -> Option<&Resume> {
        self.resume.as_ref()
    }

    /// Returns the segment that is being uploaded.
    #[must_use]
    pub const fn segment(&self) -> &Segment {
        &self.segment
    }

    fn damaged(&self, error: crate::object::ObjectError) -> UploadState {
        UploadState::Failed(JobError::Object {
            name: self.segment.object(),
            error,
        })
    }

    fn begin_encoding(&mut self) {
        let key = self.key.as_ref().map(|(key, wrapped)| (key, wrapped));
        self.state = UploadState::Encode(Box::new(Encoder::new(&self.segment, key)));
    }

    fn encoded(&mut self, pieces: Vec<Bytes>) {
        self.pieces = pieces;
        let bytes: usize = self.pieces.iter().map(Bytes::len).sum();
        self.state = if self.resume.is_some() {
            UploadState::Parts
        } else if bytes <= self.put_bytes_max {
            UploadState::Put
        } else {
            UploadState::Look { in_parts: true }
        };
    }

    /// Returns the slices of the encoded object that form the part with this number.
    fn part(&self, number: usize) -> Vec<Bytes> {
        let (mut skip, mut wanted) = (number * self.part_bytes, self.part_bytes);
        let mut part = Vec::new();
        for piece in &self.pieces {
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

    fn verify(&self) -> UploadState {
        UploadState::Verify(Box::new(Download::new(self.segment, false)))
    }

    fn ask(&mut self) -> Step<Segment> {
        let name = self.segment.object();
        let upload = self.resume.as_ref().map(|resume| resume.upload.clone());
        match &self.state {
            UploadState::Key if !self.is_secret => {
                self.begin_encoding();
                Step::Again
            }
            UploadState::Key => Step::Ask(Task::NewKey),
            UploadState::OpenKey => {
                match self.resume.as_ref().and_then(|resume| resume.key.clone()) {
                    Some(wrapped) => Step::Ask(Task::OpenKey(wrapped)),
                    None => {
                        self.begin_encoding();
                        Step::Again
                    }
                }
            }
            UploadState::Put => Step::Ask(Task::Create {
                name,
                pieces: self.pieces.clone(),
            }),
            UploadState::Begin => Step::Ask(Task::Begin { name }),
            UploadState::Parts => {
                let parts = self.resume.as_ref().map_or(0, |resume| resume.parts.len());
                let pieces = self.part(parts);
                let upload = upload.unwrap_or_default();
                if pieces.is_empty() {
                    self.state = UploadState::Complete;
                    return Step::Again;
                }
                Step::Ask(Task::Part {
                    name,
                    upload,
                    part: parts,
                    pieces,
                })
            }
            UploadState::Complete => Step::Ask(Task::Complete {
                name,
                upload: upload.unwrap_or_default(),
                parts: self
                    .resume
                    .as_ref()
                    .map(|resume| resume.parts.clone())
                    .unwrap_or_default(),
            }),
            UploadState::Look { .. } => Step::Ask(Task::Head { name }),
            UploadState::Lock(until) => Step::Ask(Task::Lock {
                name,
                until: *until,
            }),
            UploadState::Done => Step::Done(self.segment),
            UploadState::Failed(error) => Step::Failed(error.clone()),
            UploadState::Encode(_) | UploadState::Verify(_) => Step::Again,
        }
    }
}

impl Job for Upload {
    type Output = Segment;

    fn step(&mut self, budget: usize) -> Step<Segment> {
        match &mut self.state {
            UploadState::Encode(encoder) => {
                if encoder.step((*self.file).as_ref(), budget)
                    && let UploadState::Encode(encoder) =
                        std::mem::replace(&mut self.state, UploadState::Put)
                {
                    self.encoded(encoder.finish());
                }
                Step::Again
            }
            UploadState::Verify(download) => match download.step(budget) {
                Step::Done(_) => {
                    self.state = self
                        .locked_until
                        .map_or(UploadState::Done, UploadState::Lock);
                    Step::Again
                }
                Step::Ask(task) => Step::Ask(task),
                Step::Again => Step::Again,
                Step::Failed(error) => Step::Failed(error),
            },
            _ => self.ask(),
        }
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        let state = std::mem::replace(&mut self.state, UploadState::Put);
        self.state = match (state, result) {
            (UploadState::Verify(mut download), result) => {
                download.ended(result);
                UploadState::Verify(download)
            }
            (UploadState::Key | UploadState::OpenKey, Ok(Outcome::Key(key, wrapped))) => {
                self.key = Some(mutants::of_object(key, wrapped));
                self.begin_encoding();
                return;
            }
            // The key of the uploaded parts may have been destroyed, so start again with a new key.
            (UploadState::OpenKey, Err(StoreError::Key(_))) => {
                self.resume = None;
                UploadState::Key
            }
            (UploadState::Put, Ok(Outcome::Done)) => self.verify(),
            // If the store has no locks, only Quorate itself protects locked files.
            (UploadState::Lock(_), Ok(Outcome::Done) | Err(StoreError::Unsupported)) => {
                UploadState::Done
            }
            // The object exists already, perhaps from an earlier attempt of this upload, so verify
            // it.
            (UploadState::Put, Err(StoreError::Exists)) => UploadState::Look { in_parts: false },
            // A store without multipart uploads gets the object in one request.
            (UploadState::Begin, Err(StoreError::Unsupported)) => UploadState::Put,
            (UploadState::Begin, Ok(Outcome::Begun(upload))) => {
                self.resume = Some(Resume {
                    upload,
                    key: self.key.as_ref().map(|(_, wrapped)| wrapped.clone()),
                    parts: Vec::new(),
                });
                UploadState::Parts
            }
            (UploadState::Parts, Ok(Outcome::Part(part))) => {
                if let Some(resume) = &mut self.resume {
                    resume.parts.push(part);
                }
                UploadState::Parts
            }
            (UploadState::Complete, Ok(Outcome::Done)) => {
                self.resume = None;
                self.verify()
            }
            (UploadState::Parts | UploadState::Complete, Err(error)) if !error.is_passing() => {
                self.resume = None;
                self.restarts += 1;
                self.lost = error;
                UploadState::Look { in_parts: true }
            }
            (UploadState::Look { .. }, Ok(Outcome::Length(..))) => self.verify(),
            (UploadState::Look { .. }, Err(StoreError::NotFound))
                if self.restarts > RESTARTS_MAX =>
            {
                UploadState::Failed(JobError::Store(self.lost.clone()))
            }
            (UploadState::Look { in_parts: true }, Err(StoreError::NotFound)) => UploadState::Begin,
            (UploadState::Look { in_parts: false }, Err(StoreError::NotFound)) => {
                self.restarts += 1;
                UploadState::Put
            }
            (_, Err(error)) => UploadState::Failed(error.into()),
            (_, Ok(_)) => UploadState::Failed(JobError::Confused),
        };
    }
}
