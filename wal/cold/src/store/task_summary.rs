//! The description of a task in error messages.

use std::fmt;

use super::{StoreError, Task};
use crate::kinds::remnant_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Create,
    Replace,
    Upload,
    Abort,
    Read,
    List,
    ListRemnants,
    Delete,
    DeleteRemnant,
    Lock,
    ReadLock,
}

/// The kind of a task and its object's name, without the data.
#[derive(Clone, Debug)]
pub(super) struct TaskSummary {
    pub(super) verb: Verb,
    /// The name of the object, or the prefix of a listing.
    pub(super) name: String,
}

impl TaskSummary {
    /// Returns `None` for a task of the key provider.
    pub(super) fn of(task: &Task) -> Option<Self> {
        let (verb, name) = match task {
            Task::Create { name, .. } => (Verb::Create, name),
            Task::Replace { name, .. } => (Verb::Replace, name),
            Task::Begin { name } | Task::Part { name, .. } | Task::Complete { name, .. } => {
                (Verb::Upload, name)
            }
            Task::Abort { name, .. } => (Verb::Abort, name),
            Task::Get { name, .. } | Task::Head { name } => (Verb::Read, name),
            Task::List { prefix, .. } => (Verb::List, prefix),
            Task::ListRemnants { .. } => (Verb::ListRemnants, &String::new()),
            Task::Delete { name } if remnant_of(name).is_some() => (Verb::DeleteRemnant, name),
            Task::Delete { name } => (Verb::Delete, name),
            Task::Lock { name, .. } => (Verb::Lock, name),
            Task::LockOf { name } => (Verb::ReadLock, name),
            Task::NewKey | Task::OpenKey(_) => return None,
        };
        let name = name.clone();
        Some(Self { verb, name })
    }

    /// Returns the error for a missing or inconclusive response: `Unknown` for a change, and
    /// `Unavailable` for a read.
    pub(super) const fn no_answer(&self, why: String) -> StoreError {
        match self.verb {
            Verb::Read | Verb::List | Verb::ListRemnants | Verb::ReadLock => {
                StoreError::Unavailable(why)
            }
            _ => StoreError::Unknown(why),
        }
    }
}

impl fmt::Display for TaskSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.verb {
            Verb::Create => "creating",
            Verb::Replace => "encrypting",
            Verb::Upload => "uploading",
            Verb::Abort => "aborting the upload of",
            Verb::Read => "reading",
            Verb::List => "listing",
            Verb::ListRemnants => return f.write_str("listing old versions"),
            Verb::Delete | Verb::DeleteRemnant => "deleting",
            Verb::Lock | Verb::ReadLock => "locking",
        };
        write!(f, "{what} {}", self.name)
    }
}
