//! The asynchronous interface to the object store and the key provider, on which tasks are
//! submitted and then polled.
//!
//! - Each task's result is returned with its token. Results arrive in any order.
//! - After the error `Exists` or `Unknown`, a change may have taken effect. Check the object before you repeat the
//!   change.
//! - A listing may lack recent changes, so callers check an object with a known name directly.

mod backend;
#[cfg(feature = "clouds")]
mod bucket;
mod deadline;
mod folder;
mod keys;
#[cfg(feature = "testing")]
pub mod memory;
pub mod remote;
mod task_summary;

use std::ops::Range;

use bytes::Bytes;
use thiserror::Error;

#[cfg(feature = "testing")]
pub(crate) use self::bucket::fuzz_page as fuzz_versions;
use crate::key::{DataKey, KeyError, WrappedKey};
use crate::kinds::Kind;

/// The names of the two objects by which a store is recognized.
const OWNER: &str = Kind::Owner.row().place;
const IDENTITY: &str = Kind::Identity.row().place;

/// The end of the message with which Google Cloud or Azure refuses to change a protected object.
pub(crate) const RETAINED: &str = "a retention policy or a hold keeps the object";

/// A single request to the store or to the key provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Creates an object, unless one with this name exists (a conditional put).
    Create {
        /// The object's name.
        name: String,
        /// The object's content as a list of consecutive pieces.
        pieces: Vec<Bytes>,
    },
    /// Overwrites an object with its encrypted or redacted form. Fails with `NotFound` unless the
    /// object still exists and begins with `start`.
    Replace {
        /// The object's name.
        name: String,
        /// The first bytes of the existing object.
        start: Bytes,
        /// The new object as a list of consecutive pieces.
        pieces: Vec<Bytes>,
    },
    /// Starts a multipart upload.
    Begin {
        /// The object's name.
        name: String,
    },
    /// Uploads one part of a multipart upload. A part may be uploaded more than once.
    Part {
        /// The object's name.
        name: String,
        /// The upload id.
        upload: String,
        /// The number of the part, counted from 0.
        part: usize,
        /// The part's content as a list of consecutive pieces.
        pieces: Vec<Bytes>,
    },
    /// Completes a multipart upload, which creates the object from its parts.
    Complete {
        /// The object's name.
        name: String,
        /// The upload id.
        upload: String,
        /// The store's tag (ETag) for each part, in order.
        parts: Vec<String>,
    },
    /// Aborts a multipart upload.
    Abort {
        /// The object's name.
        name: String,
        /// The upload id.
        upload: String,
    },
    /// Reads a range of an object. It returns fewer bytes if the object ends earlier.
    Get {
        /// The object's name.
        name: String,
        /// The range of byte offsets to read.
        range: Range<u64>,
    },
    /// Reads an object's length and modification time.
    Head {
        /// The object's name.
        name: String,
    },
    /// Lists objects whose names begin with `prefix` and sort after `after`; at most
    /// [`crate::limits::LIST_MAX`], in the order of their names.
    List {
        /// The prefix of the names to list.
        prefix: String,
        /// The name after which the listing starts, or an empty string to start at the beginning.
        /// If it equals `prefix`, the listing also starts at the beginning, but returns only the
        /// first few objects.
        after: String,
    },
    /// Lists the store's *remnants* like [`Task::List`].
    ///
    /// A remnant is a copy of an object that no other listing shows: an old version in a bucket, or a folder's
    /// temporary file. A remnant's name has the form `object#id`, and can be used in `Get`, `Delete` and `LockOf`.
    ListRemnants {
        /// The name after which the listing starts, or an empty string to start at the beginning.
        after: String,
    },
    /// Deletes an object. Deleting an object that does not exist succeeds.
    Delete {
        /// The object's name.
        name: String,
    },
    /// Locks an object, so that nobody can delete or change it before `until`, whatever their
    /// permissions. An existing longer lock is kept. Fails with `Unsupported` if the store has no
    /// locks.
    Lock {
        /// The object's name.
        name: String,
        /// The end of the lock in Unix seconds.
        until: u64,
    },
    /// Reads the end of an object's lock. Fails with `Unsupported` if the store has no locks.
    LockOf {
        /// The object's name.
        name: String,
    },
    /// Generates a data key for one object.
    NewKey,
    /// Unwraps a data key.
    OpenKey(WrappedKey),
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The object's name.
    pub name: String,
    /// The object's length in bytes.
    pub bytes: u64,
    /// The time of the object's last write, in Unix seconds by the store's clock.
    pub written: u64,
}

/// The result of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A task without a return value succeeded: create, replace, delete, complete, abort or lock.
    Done,
    /// A multipart upload was started with this id.
    Begun(String),
    /// A part was uploaded, and the store returned this tag (ETag).
    Part(String),
    /// The bytes that were read.
    Bytes(Bytes),
    /// The object's length in bytes, and the time of its last write in Unix seconds by the store's
    /// clock.
    Length(u64, u64),
    /// The listed objects, and whether more follow after the last one.
    Listed(Vec<Listed>, bool),
    /// The end of the object's lock in Unix seconds, or 0 if it is not locked.
    LockedUntil(u64),
    /// A data key, both in plaintext and wrapped.
    Key(DataKey, WrappedKey),
}

/// The reason why a task failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StoreError {
    /// An object with this name exists already.
    #[error("the object exists")]
    Exists,
    /// There is no object with this name, or no such upload.
    #[error("no such object")]
    NotFound,
    /// The store is busy or cannot be reached. The task had no effect, or can safely be repeated.
    #[error("the store cannot be reached or is busy: {0}")]
    Unavailable(String),
    /// The response was lost, so the task may or may not have taken effect.
    #[error("no answer from the store, so the request may have taken effect: {0}")]
    Unknown(String),
    /// The store refuses the request, for example because of credentials, permissions or a lock.
    #[error("the store refuses: {0}")]
    Denied(String),
    /// The store does not support this kind of task.
    #[error("the store does not support this")]
    Unsupported,
    /// The key provider failed.
    #[error(transparent)]
    Key(#[from] KeyError),
}

impl StoreError {
    /// Returns whether the error is temporary, so that the same task may be retried.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Unavailable(_) | Self::Unknown(_) | Self::Key(KeyError::Unavailable)
        )
    }

    /// Returns whether the store has refused a change because a retention policy or a hold protects the object.
    #[must_use]
    pub fn is_retained(&self) -> bool {
        matches!(self, Self::Denied(why) if why.ends_with(RETAINED))
    }
}

/// A task that ended.
#[derive(Debug)]
pub struct Ended {
    /// The token with which the task was submitted.
    pub token: u64,
    /// The task's result.
    pub result: Result<Outcome, StoreError>,
}

/// The error for a store that has its maximum number of tasks in progress. Try again when a task has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the store is busy")]
pub struct Busy;

/// An object store together with its key provider.
pub trait ObjectStore {
    /// Starts a task. `poll` later returns its result with `token`.
    ///
    /// # Errors
    /// Fails if the maximum number of tasks is in progress.
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy>;

    /// Appends the tasks that have ended.
    fn poll(&mut self, ended: &mut Vec<Ended>);
}
