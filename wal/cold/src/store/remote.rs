//! The production store: a local folder or an S3 bucket, accessed by one background thread.
//!
//! - The thread runs `object_store` on a single-threaded runtime, and also calls the key provider.
//!   The caller only submits tasks and polls results.
//! - Every request to the store has a deadline. After a timeout or a broken connection, a change is
//!   reported as unknown, and a read as unavailable.
//! - Objects are deleted one by one, because not every S3 server supports bulk deletion, and single
//!   objects may be refused.
//! - Checksums are sent if the server accepts them. Correctness does not depend on that, because
//!   each file is read back and verified.
//! - Nothing is retried here. The tier does that.

use std::ops::Range;
use std::path::{Path as FolderPath, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::StreamExt;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey, S3ConditionalPut};
use object_store::local::LocalFileSystem;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetRange, ObjectMeta, ObjectStore as Objects, ObjectStoreExt, PutMode,
    PutOptions, PutPayload, RetryConfig,
};
use thiserror::Error as ThisError;
use tokio::sync::OnceCell;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::answer::{self, Asked};
use super::folder;
use super::lock::Locks;
use super::noted::{self, Noting};
use super::settings::{self, Settings};
use super::{Busy, Ended, Listed, ObjectStore, Outcome, StoreError, Task};
use crate::key::{KeyError, KeyKeeper, WrappedKey};
use crate::limits::{LIST_MAX, TASKS_MAX};
use crate::location::{Bucket, Location};
use crate::rewrap;

/// The name of an empty object that is created twice, to test whether a bucket honours conditional
/// puts.
const PROBE: &str = "created-once";

/// The base timeout of a task. One second is added for every MiB that the task transfers.
const DEADLINE: Duration = Duration::from_secs(30);

/// The timeout for completing a multipart upload, which can take a server minutes.
const COMPLETING: Duration = Duration::from_secs(300);

/// The reason why a store could not be opened.
#[derive(Debug, ThisError)]
pub enum OpenError {
    /// The folder cannot be created or accessed.
    #[error("the folder {0} cannot be used: {1}")]
    Folder(String, std::io::Error),
    /// The certificate file in `AWS_CA_BUNDLE` cannot be read.
    #[error(
        "AWS_CA_BUNDLE names {0}, which cannot be read: {1}; name a file of certificates in PEM form, or unset the variable"
    )]
    Certificates(PathBuf, std::io::Error),
    /// The client library refuses the settings.
    #[error("the store cannot be used: {0}")]
    Client(#[from] Error),
    /// The background thread or its runtime could not be started.
    #[error("the thread for the store could not be started: {0}")]
    Thread(#[from] std::io::Error),
}

/// A function that the background thread calls when a task has ended, to wake the thread that
/// polls.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The handle of a folder or bucket store and of its background thread.
pub struct Remote {
    tasks: Option<UnboundedSender<(u64, Task)>>,
    ended: Receiver<Ended>,
    under_way: usize,
    thread: Option<JoinHandle<()>>,
}

impl Remote {
    /// Opens the store at this address, with credentials and settings from the environment. A
    /// server is not contacted before the first task.
    ///
    /// # Errors
    /// Fails if the address or the settings cannot be used.
    pub fn open(
        location: &Location,
        keeper: Option<Box<dyn KeyKeeper>>,
        wake: Wake,
    ) -> Result<Self, OpenError> {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::open_with(location, keeper, wake, variables)
    }

    /// Opens the store like `open`, but takes the settings from `variables` and not from the
    /// environment.
    ///
    /// # Errors
    /// Fails if the address or the settings cannot be used.
    pub fn open_with(
        location: &Location,
        keeper: Option<Box<dyn KeyKeeper>>,
        wake: Wake,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let backend = Backend::open(location, variables)?;
        let (tasks, inbox) = unbounded_channel();
        let (outbox, ended) = channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = std::thread::Builder::new()
            .name("cold".to_owned())
            .spawn(move || {
                let side = Side {
                    backend: Arc::new(backend),
                    outbox,
                    wake,
                };
                runtime.block_on(side.run(inbox, keeper));
            })?;
        Ok(Self {
            tasks: Some(tasks),
            ended,
            under_way: 0,
            thread: Some(thread),
        })
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        // The closed channel ends the thread, which abandons its tasks at their next wait.
        self.tasks = None;
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the panic has been printed already.
            let _ = thread.join();
        }
    }
}

impl ObjectStore for Remote {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        if self.under_way >= TASKS_MAX {
            return Err(Busy);
        }
        let tasks = self.tasks.as_ref().ok_or(Busy)?;
        tasks.send((token, task)).map_err(|_| Busy)?;
        self.under_way += 1;
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let before = ended.len();
        ended.extend(self.ended.try_iter());
        self.under_way -= ended.len() - before;
    }
}

struct Side {
    backend: Arc<Backend>,
    outbox: Sender<Ended>,
    wake: Wake,
}

impl Side {
    async fn run(
        self,
        mut inbox: UnboundedReceiver<(u64, Task)>,
        mut keeper: Option<Box<dyn KeyKeeper>>,
    ) {
        while let Some((token, task)) = inbox.recv().await {
            let result = match task {
                Task::NewKey => new_key(&mut keeper),
                Task::OpenKey(wrapped) => self.open_key(&mut keeper, wrapped).await,
                task => {
                    let (backend, outbox, wake) = (
                        Arc::clone(&self.backend),
                        self.outbox.clone(),
                        Arc::clone(&self.wake),
                    );
                    // Dropping the handle detaches the task, which the runtime runs to its end.
                    drop(tokio::spawn(async move {
                        let result = backend.perform_in_time(task).await;
                        // The send fails only if the store's handle was dropped.
                        let _ = outbox.send(Ended { token, result });
                        wake();
                    }));
                    continue;
                }
            };
            // The send fails only if the store's handle was dropped.
            let _ = self.outbox.send(Ended { token, result });
            (self.wake)();
        }
    }

    /// Unwraps an object's key. If that fails, tries the key's rewrapped forms, newest first.
    async fn open_key(
        &self,
        keeper: &mut Option<Box<dyn KeyKeeper>>,
        wrapped: WrappedKey,
    ) -> Result<Outcome, StoreError> {
        let keeper = keeper.as_mut().ok_or(KeyError::NoKeeper)?.as_mut();
        let mut failed = match keeper.open(&wrapped) {
            Ok(key) => return Ok(Outcome::Key(key, wrapped)),
            Err(error) => error,
        };
        let (prefix, after) = (rewrap::prefix(&wrapped), String::new());
        let list = self.backend.perform_in_time(Task::List { prefix, after });
        let Outcome::Listed(mut listed, _) = list.await? else {
            return Err(failed.into());
        };
        listed.sort_by_key(|object| std::cmp::Reverse(object.written));
        for object in listed {
            let get = rewrap::beginning(&object.name, rewrap::BYTES_MAX);
            if let Outcome::Bytes(bytes) = self.backend.perform_in_time(get).await? {
                match rewrap::open(&bytes, &wrapped, keeper) {
                    Ok(key) => return Ok(Outcome::Key(key, wrapped)),
                    Err(KeyError::Unavailable) => failed = KeyError::Unavailable,
                    Err(_) => {}
                }
            }
        }
        Err(failed.into())
    }
}

fn new_key(keeper: &mut Option<Box<dyn KeyKeeper>>) -> Result<Outcome, StoreError> {
    let keeper = keeper.as_mut().ok_or(KeyError::NoKeeper)?;
    let (key, wrapped) = keeper.generate()?;
    Ok(Outcome::Key(key, wrapped))
}

enum Backend {
    Folder(LocalFileSystem),
    Bucket(Box<BucketClient>),
}

/// A client of one bucket.
struct BucketClient {
    /// The client that sends checksums. `plain` sends none.
    checked: AmazonS3,
    plain: AmazonS3,
    /// True once the server has turned out to refuse checksums.
    is_plain: AtomicBool,
    prefix: String,
    /// The prefix as it appears in the bucket's keys, with special characters percent-encoded.
    root: Path,
    /// True if the bucket returns listings sorted by name.
    is_ordered: bool,
    locks: Locks,
    /// The result of the one-time test of whether the bucket honours conditional puts.
    creates_once: OnceCell<bool>,
}

impl BucketClient {
    fn client(&self) -> &AmazonS3 {
        if self.is_plain.load(Ordering::Relaxed) {
            &self.plain
        } else {
            &self.checked
        }
    }

    /// Returns whether the server may have refused a request only because of its checksum.
    fn may_want_it_plain(&self, error: &Error) -> bool {
        answer::is_form_refused(error) && !self.is_plain.load(Ordering::Relaxed)
    }

    /// Passes on the result of retrying a request without a checksum. Checksums are disabled only
    /// if the retry succeeded, because buckets that lock all objects require them.
    fn tried_plain<T>(&self, answer: Result<T, Error>) -> Result<T, Error> {
        self.is_plain.fetch_or(answer.is_ok(), Ordering::Relaxed);
        answer
    }

    /// Creates an empty object with a conditional put. Returns whether the server refused because
    /// the object exists.
    async fn says_it_exists(&self, path: &Path) -> Result<bool, Error> {
        match create_empty(self.client(), path).await {
            Err(error) if self.may_want_it_plain(&error) => {
                self.tried_plain(create_empty(&self.plain, path).await)
            }
            answer => answer,
        }
    }
}

async fn create_empty(client: &AmazonS3, path: &Path) -> Result<bool, Error> {
    let options = PutOptions::from(PutMode::Create);
    match client.put_opts(path, PutPayload::new(), options).await {
        Ok(_) => Ok(false),
        Err(_) if answer::says_it_exists() => Ok(true),
        Err(error) => Err(error),
    }
}

impl Backend {
    fn open(
        location: &Location,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        match location {
            Location::Folder(folder) => {
                let named = |error| OpenError::Folder(folder.display().to_string(), error);
                std::fs::create_dir_all(folder).map_err(named)?;
                Ok(Self::Folder(open_folder(folder)?))
            }
            Location::Bucket(bucket) => Ok(Self::Bucket(Box::new(open_bucket(bucket, variables)?))),
        }
    }

    fn objects(&self) -> &dyn Objects {
        match self {
            Self::Folder(folder) => folder,
            Self::Bucket(place) => place.client(),
        }
    }

    fn path(&self, name: &str) -> Path {
        match self {
            Self::Bucket(place) if !place.prefix.is_empty() => {
                Path::from(format!("{}/{name}", place.prefix))
            }
            _ => Path::from(name),
        }
    }

    fn name(&self, path: &Path) -> String {
        let path = path.as_ref();
        match self {
            Self::Bucket(place) => path
                .strip_prefix(place.root.as_ref())
                .unwrap_or(path)
                .trim_start_matches('/')
                .to_owned(),
            _ => path.to_owned(),
        }
    }

    async fn perform_in_time(&self, task: Task) -> Result<Outcome, StoreError> {
        let (asked, deadline) = (Asked::of(&task), deadline(&task));
        let perform = async {
            let result = self.perform(task).await;
            result.map_err(|error| asked.failed(&error, noted::last()))
        };
        match tokio::time::timeout(deadline, noted::noting(perform)).await {
            Ok(result) => result,
            Err(_) => {
                let why = format!("no answer within {} s", deadline.as_secs());
                Err(asked.no_answer(why))
            }
        }
    }

    async fn perform(&self, task: Task) -> Result<Outcome, Error> {
        match task {
            Task::Create { name, pieces } => {
                self.must_create_once().await?;
                let options = PutOptions::from(PutMode::Create);
                self.objects()
                    .put_opts(&self.path(&name), payload(pieces), options)
                    .await?;
                Ok(Outcome::Done)
            }
            Task::Get { name, range } => {
                let bytes = self.get(&self.path(&name), range).await?;
                Ok(Outcome::Bytes(bytes))
            }
            Task::Head { name } => {
                let meta = self.objects().head(&self.path(&name)).await?;
                let listed = self.listed(&meta);
                Ok(Outcome::Length(listed.bytes, listed.written))
            }
            Task::List { prefix, after } => self.list(&prefix, &after).await,
            Task::Delete { name } => self.delete(&name).await,
            Task::Begin { .. } | Task::Part { .. } | Task::Complete { .. } | Task::Abort { .. } => {
                self.in_parts(task).await
            }
            Task::Lock { .. } | Task::LockOf { .. } => self.locks(task).await,
            Task::NewKey | Task::OpenKey(_) => Err(Error::NotImplemented {
                operation: "keys".to_owned(),
                implementer: "the object store".to_owned(),
            }),
        }
    }

    /// Reads a range of an object, or less if the object ends earlier.
    ///
    /// Stores refuse a range that starts beyond the object's end. That refusal becomes an empty
    /// result, so that the caller reports a truncated object and not an unreachable store.
    async fn get(&self, path: &Path, range: Range<u64>) -> Result<Bytes, Error> {
        let from = range.start;
        let options = GetOptions {
            range: Some(GetRange::Bounded(range)),
            ..GetOptions::default()
        };
        match self.objects().get_opts(path, options).await {
            Ok(got) => got.bytes().await,
            Err(error) if !answer::may_be_behind_the_end(&error) => Err(error),
            Err(error) => match self.objects().head(path).await {
                Ok(meta) if meta.size <= from => Ok(Bytes::new()),
                _ => Err(error),
            },
        }
    }

    async fn in_parts(&self, task: Task) -> Result<Outcome, Error> {
        let Self::Bucket(place) = self else {
            return Err(Error::NotSupported {
                source: "a folder does not support multipart uploads".into(),
            });
        };
        if !matches!(task, Task::Abort { .. }) {
            self.must_create_once().await?;
        }
        match task {
            Task::Begin { name } => {
                let path = self.path(&name);
                let begun = match place.client().create_multipart(&path).await {
                    Err(error) if place.may_want_it_plain(&error) => {
                        place.tried_plain(place.plain.create_multipart(&path).await)
                    }
                    begun => begun,
                };
                let upload = begun.map_err(|error| {
                    if answer::is_form_refused(&error) {
                        let source = Box::new(error);
                        return Error::NotSupported { source };
                    }
                    error
                })?;
                Ok(Outcome::Begun(upload))
            }
            Task::Part {
                name,
                upload,
                part,
                pieces,
            } => {
                let part = place
                    .client()
                    .put_part(&self.path(&name), &upload, part, payload(pieces))
                    .await?;
                Ok(Outcome::Part(part.content_id))
            }
            Task::Complete {
                name,
                upload,
                parts,
            } => {
                let parts = parts
                    .into_iter()
                    .map(|content_id| PartId { content_id })
                    .collect();
                place
                    .client()
                    .complete_multipart(&self.path(&name), &upload, parts)
                    .await?;
                Ok(Outcome::Done)
            }
            Task::Abort { name, upload } => {
                place
                    .client()
                    .abort_multipart(&self.path(&name), &upload)
                    .await?;
                Ok(Outcome::Done)
            }
            _ => Err(Error::NotImplemented {
                operation: "a whole object".to_owned(),
                implementer: "uploads in parts".to_owned(),
            }),
        }
    }

    /// Fails if the bucket overwrites existing objects despite a conditional put, because two
    /// writers could then both claim the same manifest edit. Ceph's gateway does this in versioned
    /// buckets.
    async fn must_create_once(&self) -> Result<(), Error> {
        let Self::Bucket(place) = self else {
            return Ok(());
        };
        let path = self.path(PROBE);
        let creates_once = place
            .creates_once
            .get_or_try_init(async || {
                let is_there = place.says_it_exists(&path).await?;
                Ok::<_, Error>(is_there || place.says_it_exists(&path).await?)
            })
            .await?;
        if *creates_once {
            return Ok(());
        }
        Err(Error::PermissionDenied {
            path: path.to_string(),
            source: "the bucket replaces objects that it is asked to create only once (Ceph's gateway does where a \
                     bucket keeps versions); use a bucket that does not, or another server"
                .into(),
        })
    }

    async fn locks(&self, task: Task) -> Result<Outcome, Error> {
        match (self, task) {
            (Self::Bucket(place), Task::Lock { name, until }) => {
                let path = self.path(&name);
                place.locks.lock(&place.plain, &path, until).await
            }
            (Self::Bucket(place), Task::LockOf { name }) => {
                place.locks.lock_of(&place.plain, &self.path(&name)).await
            }
            _ => Err(Error::NotSupported {
                source: "a folder has no locks".into(),
            }),
        }
    }

    async fn delete(&self, name: &str) -> Result<Outcome, Error> {
        let path = self.path(name);
        match self.objects().delete(&path).await {
            Ok(()) | Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
        if let Self::Folder(files) = self {
            folder::tidy(name, &files.path_to_filesystem(&path)?);
        }
        Ok(Outcome::Done)
    }

    async fn list(&self, prefix: &str, after: &str) -> Result<Outcome, Error> {
        let mut found = match self {
            Self::Folder(files) => list_folder(files, &self.path(prefix), after).await?,
            Self::Bucket(place) => self.list_bucket(place, prefix, after).await?,
        };
        let more = found.len() > LIST_MAX;
        found.truncate(LIST_MAX);
        Ok(Outcome::Listed(found, more))
    }

    async fn list_bucket(
        &self,
        place: &BucketClient,
        prefix: &str,
        after: &str,
    ) -> Result<Vec<Listed>, Error> {
        let folder = self.path(prefix);
        let mut stream = if after.is_empty() {
            self.objects().list(Some(&folder))
        } else {
            self.objects()
                .list_with_offset(Some(&folder), &self.path(after))
        };
        // Most buckets list in name order. Any other listing must be read to its end and sorted.
        let mut found: Vec<Listed> = Vec::new();
        while let Some(meta) = stream.next().await {
            let listed = self.listed(&meta?);
            if listed.name.as_str() > after {
                found.push(listed);
            }
            if place.is_ordered && found.len() > LIST_MAX {
                break;
            }
        }
        found.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(found)
    }

    fn listed(&self, meta: &ObjectMeta) -> Listed {
        Listed {
            name: self.name(&meta.location),
            bytes: meta.size,
            written: u64::try_from(meta.last_modified.timestamp()).unwrap_or(0),
        }
    }
}

async fn list_folder(
    files: &LocalFileSystem,
    prefix: &Path,
    after: &str,
) -> Result<Vec<Listed>, Error> {
    // Only the path of a file can be asked for.
    let mut directory = files.path_to_filesystem(&prefix.clone().join("file"))?;
    directory.pop();
    let prefix = String::from_iter(prefix.parts().map(|part| format!("{}/", part.as_ref())));
    let (after, mut found) = (after.to_owned(), Vec::new());
    let list = move || folder::list(&directory, &prefix, &after, &mut found).map(|()| found);
    let listed = tokio::task::spawn_blocking(list).await?;
    listed.map_err(|error| Error::Generic {
        store: "folder",
        source: Box::new(error),
    })
}

fn open_folder(folder: &FolderPath) -> Result<LocalFileSystem, Error> {
    Ok(LocalFileSystem::new_with_prefix(folder)?.with_fsync(true))
}

fn open_bucket(
    bucket: &Bucket,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<BucketClient, OpenError> {
    // An error means that the process has already installed a TLS provider, which is fine.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let Settings {
        builder,
        options,
        checksum,
        signs,
    } = Settings::of(bucket, variables)?;
    let noting = Noting { signs };
    let builder = builder
        .with_bucket_name(&bucket.name)
        .with_conditional_put(S3ConditionalPut::ETagMatch)
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        })
        .with_http_connector(noting);
    let locks = Locks::new(noting, &options)?;
    let builder = builder.with_client_options(options);
    let checked = builder
        .clone()
        .with_config(AmazonS3ConfigKey::Checksum, checksum);
    Ok(BucketClient {
        plain: builder.build()?,
        checked: checked.build()?,
        is_plain: AtomicBool::new(false),
        root: Path::from(bucket.prefix.as_str()),
        prefix: bucket.prefix.clone(),
        is_ordered: !settings::is_directory(&bucket.name),
        locks,
        creates_once: OnceCell::new(),
    })
}

fn payload(pieces: Vec<Bytes>) -> PutPayload {
    pieces.into_iter().collect()
}

fn deadline(task: &Task) -> Duration {
    let bytes = match task {
        Task::Create { pieces, .. } | Task::Part { pieces, .. } => {
            pieces.iter().map(|piece| piece.len() as u64).sum()
        }
        Task::Get { range, .. } => range.end - range.start,
        Task::Complete { .. } => return COMPLETING,
        _ => 0,
    };
    DEADLINE + Duration::from_secs(bytes >> 20)
}
