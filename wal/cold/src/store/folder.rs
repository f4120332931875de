//! A store that is a folder, on a local disk or on a network share.
//!
//! Each task opens the folder, checks that it is still the same store ([`root`]), and then works only relative to that
//! descriptor. So the task cannot end up in another folder if the share is unmounted or replaced meanwhile. No
//! descriptor is held between tasks, because that would keep the share from being unmounted.

mod calls;
mod files;
mod listing;
mod root;

use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use self::calls::Calls;
use self::files::Files;
use self::listing::Wanted;
use self::root::Root;
use super::deadline::Deadline;
use super::remote::OpenError;
use super::task_summary::TaskSummary;
use super::{Outcome, StoreError, Task};
use crate::kinds::remnant_of;

/// The characters that are percent-encoded in file names. They are those of a bucket's keys, so that a store can be
/// copied between a folder and a bucket.
const ESCAPED: &AsciiSet = &{
    let (mut set, mut rest) = (CONTROLS.add(b'"'), br"\{}[]<>^%`~#|*?".as_slice());
    while let [first, later @ ..] = rest {
        (set, rest) = (set.add(*first), later);
    }
    set
};

/// The longest time to wait for the file system when a store is opened.
const OPENING: Duration = Duration::from_secs(1);

/// The number of path checks that have timed out and still hang in the file system. While any check hangs, the
/// process's other threads open their stores without checking the path.
static LATE_LOOKS: AtomicUsize = AtomicUsize::new(0);

pub(super) struct Folder {
    shared: Arc<FolderState>,
    calls: Calls,
}

/// The state that the blocking calls share.
struct FolderState {
    root: Root,
    files: Files,
}

impl Folder {
    /// Opens the store, and refuses a path only if one of its components is a file. A folder that is
    /// missing, inaccessible or unresponsive may be a network share that comes back, so those errors
    /// are left for the tasks to report.
    pub(super) fn open(path: &Path) -> Result<Self, OpenError> {
        let named = |error| OpenError::Folder(path.display().to_string(), error);
        let path = std::path::absolute(path).map_err(named)?;
        if leads_through_file(&path)? {
            return Err(named(rustix::io::Errno::NOTDIR.into()));
        }
        let (root, files) = (Root::new(path), Files::default());
        Ok(Self {
            shared: Arc::new(FolderState { root, files }),
            calls: Calls::default(),
        })
    }

    pub(super) async fn perform(
        &self,
        task: Task,
        summary: &TaskSummary,
        deadline: Arc<Deadline>,
    ) -> Result<Outcome, StoreError> {
        let (Task::Create { .. }
        | Task::Replace { .. }
        | Task::Get { .. }
        | Task::Head { .. }
        | Task::List { .. }
        | Task::ListRemnants { .. }
        | Task::Delete { .. }) = task
        else {
            return Err(StoreError::Unsupported);
        };
        let shared = Arc::clone(&self.shared);
        let call = move || shared.perform(&task, &deadline);
        let result = self.calls.run(&summary.name, call).await;
        result.map_err(|error| self.meaning(summary, &error))
    }

    fn meaning(&self, summary: &TaskSummary, error: &io::Error) -> StoreError {
        let why = format!(
            "{summary} in {}: {error}",
            self.shared.root.path().display()
        );
        match error.kind() {
            ErrorKind::NotFound if error.get_ref().is_none() && error.raw_os_error().is_none() => {
                StoreError::NotFound
            }
            ErrorKind::AlreadyExists if error.raw_os_error().is_none() => StoreError::Exists,
            ErrorKind::NotConnected if error.raw_os_error().is_none() => {
                StoreError::Unavailable(why)
            }
            ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::NotADirectory
            | ErrorKind::InvalidInput
            | ErrorKind::Unsupported => StoreError::Denied(why),
            _ => summary.no_answer(why),
        }
    }
}

impl FolderState {
    /// Performs a task. The errors `NotFound` and `AlreadyExists` refer to the object itself if they carry no OS error
    /// code, and to something else otherwise. `NotConnected` means that nothing was tried.
    fn perform(&self, task: &Task, deadline: &Deadline) -> io::Result<Outcome> {
        let Some(root) = self.root.open_for(task)? else {
            return match task {
                Task::List { .. } | Task::ListRemnants { .. } => {
                    Ok(Outcome::Listed(Vec::new(), false))
                }
                Task::Delete { .. } => Ok(Outcome::Done),
                _ => Err(ErrorKind::NotFound.into()),
            };
        };
        let (root, progress) = (root.as_fd(), || deadline.extend(Duration::ZERO));
        match task {
            Task::Create { name, pieces } => {
                let created = self.files.create(root, &encoded(name), pieces, deadline);
                self.root.created(root, name)?;
                created.map(|()| Outcome::Done)
            }
            Task::Replace {
                name,
                start,
                pieces,
            } => files::replace(root, &encoded(name), start, pieces, deadline)
                .map(|()| Outcome::Done),
            Task::Get { name, range } => {
                files::read(root, &encoded(name), range.clone(), Some(deadline)).map(Outcome::Bytes)
            }
            Task::Head { name } => {
                let (bytes, written) = files::head(root, &encoded(name))?;
                Ok(Outcome::Length(bytes, written))
            }
            Task::List { prefix, after } => {
                let found =
                    listing::list(root, &encoded(prefix), after, Wanted::Objects, &progress);
                Ok(Outcome::Listed(found?, false))
            }
            Task::ListRemnants { after } => {
                let found = listing::list(root, "", after, Wanted::Unfinished, &progress);
                Ok(Outcome::Listed(found?, false))
            }
            Task::Delete { name } => {
                files::delete(root, &encoded(name), deadline).map(|()| Outcome::Done)
            }
            _ => Err(ErrorKind::Unsupported.into()),
        }
    }
}

/// Returns a name as a relative path, in which special characters and `..` are percent-encoded.
fn encoded(name: &str) -> String {
    if let Some((object, id)) = remnant_of(name).filter(|_| listing::is_unfinished(name)) {
        return format!("{}#{id}", encoded(object));
    }
    let parts = name.split('/').filter(|part| !part.is_empty());
    let parts = parts.map(|part| match part {
        "." | ".." => "%2E".repeat(part.len()),
        _ => utf8_percent_encode(part, ESCAPED).to_string(),
    });
    Vec::from_iter(parts).join("/")
}

/// Returns whether a component of the path is a file instead of a directory. Returns false if the
/// file system does not answer in time.
fn leads_through_file(path: &Path) -> io::Result<bool> {
    if LATE_LOOKS.load(Ordering::Relaxed) > 0 {
        return Ok(false);
    }
    let (inside, (sender, answer)) = (path.join("."), channel());
    let (late, is_late) = channel();
    std::thread::Builder::new()
        .name("cold".to_owned())
        .spawn(move || {
            let kind = inside.metadata().err().map(|error| error.kind());
            // The send fails if the caller has stopped waiting.
            let _ = sender.send(kind == Some(ErrorKind::NotADirectory));
            if is_late.recv().is_ok() {
                LATE_LOOKS.fetch_sub(1, Ordering::Relaxed);
            }
        })?;
    Ok(answer.recv_timeout(OPENING).unwrap_or_else(|_| {
        LATE_LOOKS.fetch_add(1, Ordering::Relaxed);
        // The thread waits for this message, or for the channel to close.
        let _ = late.send(());
        false
    }))
}

#[test]
fn a_file_has_the_name_that_its_object_would_have_in_a_bucket() {
    let names = ('\0'..='\u{100}').map(|letter| format!("a/{letter}b"));
    for name in names.chain(["", "/a//b/", "../.", "a/.../b"].map(String::from)) {
        let key = object_store::path::Path::from(name.as_str());
        assert_eq!(encoded(&name), key.as_ref(), "{name:?}");
    }
}
