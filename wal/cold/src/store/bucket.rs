//! A store that is a bucket of S3 or Google Cloud Storage, or a container of Azure Blob Storage.
//!
//! - Objects are deleted one by one, because not every S3 server supports bulk deletion, and single
//!   objects may be refused.
//! - Multipart uploads, checksums and locks are used only with S3. The other two services accept even the largest
//!   object in one conditional request.
//! - The client infers the server's features from its responses. Each such conclusion expires, and is
//!   then checked again.

mod answer;
mod azure;
mod direct;
mod google;
mod hidden;
mod lock;
mod noted;
mod remnants;
mod s3;
mod settings;
mod signed;

pub(super) use self::settings::endpoint_of;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::StreamExt;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetRange, ObjectMeta, ObjectStore as Objects, ObjectStoreExt, PutMode,
    PutPayload, UpdateVersion,
};
use tokio::time::Instant;

use self::azure::Azure;
use self::google::Google;
#[cfg(feature = "testing")]
pub(crate) use self::hidden::fuzz_page;
use self::s3::S3;
use super::deadline::{Deadline, locked};
use super::remote::OpenError;
use super::task_summary::TaskSummary;
use super::{Listed, Outcome, StoreError, Task};
use crate::kinds::remnant_of;
use crate::limits::{LIST_MAX, list_max};
use crate::location::{Bucket, Service};

/// The name of an empty object that is created twice, to test whether a bucket honours conditional
/// puts.
const PROBE: &str = "created-once";

/// The time after which a conclusion about the server is checked again.
const CONCLUDED_FOR: Duration = Duration::from_secs(600);

/// A download reports progress each time it has received this many bytes.
const PROGRESS_BYTES: usize = 64 << 10;

/// A cached conclusion about the server's behaviour, such as that it refuses checksums. It is valid
/// for [`CONCLUDED_FOR`].
#[derive(Default)]
struct Conclusion(Mutex<Option<Instant>>);

impl Conclusion {
    fn holds(&self) -> bool {
        locked(&self.0).is_some_and(|since| since.elapsed() < CONCLUDED_FOR)
    }

    /// Returns whether the last check found this behaviour, however long ago it was.
    fn was_drawn(&self) -> bool {
        locked(&self.0).is_some()
    }

    fn set(&self, holds: bool) {
        *locked(&self.0) = holds.then(Instant::now);
    }
}

/// The translation between the names of objects and the keys of a bucket.
#[derive(Clone)]
struct Prefix {
    text: String,
    /// The prefix as it appears in the bucket's keys, with special characters percent-encoded.
    encoded: Path,
}

impl Prefix {
    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.text))
    }

    fn name(&self, key: &str) -> String {
        let name = key.strip_prefix(self.encoded.as_ref()).unwrap_or(key);
        name.trim_start_matches('/').to_owned()
    }
}

pub(super) struct BucketClient {
    client: Client,
    service: Service,
    prefix: Prefix,
    /// True if the bucket returns listings sorted by name.
    is_ordered: bool,
    /// The cached conclusion that the bucket honours conditional puts. The mutex is held while the
    /// bucket is probed.
    creates_once: tokio::sync::Mutex<Conclusion>,
}

enum Client {
    S3(Box<S3>),
    Google(Google),
    Azure(Azure),
}

impl BucketClient {
    pub(super) fn open(
        bucket: &Bucket,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        // An error means that the process has already installed a TLS provider, which is fine.
        #[allow(
            deprecated,
            reason = "the provider lacks only post-quantum key exchange"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let prefix = Prefix {
            text: bucket.prefix.clone(),
            encoded: Path::from(bucket.prefix.as_str()),
        };
        let variables = variables.into_iter();
        let variables = variables.filter(|(_, value)| !value.trim().is_empty());
        let ((service, name), endpoint) = (bucket.service(), bucket.endpoint.as_deref());
        let client = match service {
            Service::S3 => Client::S3(Box::new(S3::open(bucket, prefix.clone(), variables)?)),
            Service::Google => Client::Google(Google::open(name, endpoint, variables)?),
            Service::Azure => Client::Azure(Azure::open(name, endpoint, variables)?),
        };
        Ok(Self {
            client,
            service,
            prefix,
            is_ordered: !settings::is_directory(&bucket.name),
            creates_once: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn find_all_hidden(&self) {
        if let Client::S3(s3) = &self.client {
            s3.hidden.find_all();
        }
    }

    pub(super) async fn perform(
        &self,
        task: Task,
        summary: &TaskSummary,
        deadline: Arc<Deadline>,
    ) -> Result<Outcome, StoreError> {
        let perform = async {
            if let Some((name, version)) = remnant_of(&summary.name) {
                if let Task::Delete { .. } = task {
                    let path = self.prefix.path(name);
                    return self.delete_remnant(summary, &path, version).await;
                }
                let of_object = TaskSummary {
                    name: name.to_owned(),
                    ..summary.clone()
                };
                return (self.on_version(task, &of_object, Some(version.to_owned()))).await;
            }
            let Client::S3(s3) = &self.client else {
                return self.on_version(task, summary, None).await;
            };
            if let Task::List { prefix, after } = &task {
                let listed = match s3.hidden.list(&s3.signed, summary, after).await? {
                    Some(found) => found,
                    None => (self.list(prefix, after).await).map_err(self.failed(summary))?,
                };
                if listed.is_empty() && after.is_empty() {
                    self.explain_emptiness(s3, summary).await?;
                }
                return Ok(Outcome::Listed(listed, false));
            }
            let again = hidden::may_concern(&task).then(|| task.clone());
            match (self.on_version(task, summary, None).await, again) {
                (Err(StoreError::NotFound), Some(task)) => {
                    let version = s3.hidden.find(&s3.signed, summary).await?;
                    let version = version.ok_or(StoreError::NotFound)?;
                    self.on_version(task, summary, Some(version)).await
                }
                (result, _) => result,
            }
        };
        noted::noting(deadline, perform).await
    }

    /// Fails if the store looks empty only because delete markers hide all its objects.
    async fn explain_emptiness(&self, s3: &S3, summary: &TaskSummary) -> Result<(), StoreError> {
        let Some(cause) = s3.hidden.obstacle(&s3.signed, summary).await? else {
            return Ok(());
        };
        match self.objects().list(Some(&self.prefix.encoded)).next().await {
            None => Err(StoreError::Denied(cause.to_owned())),
            Some(first) => first.map(drop).map_err(self.failed(summary)),
        }
    }

    /// Performs a task on the given version of an object, or on the current version if that is `None`.
    async fn on_version(
        &self,
        task: Task,
        summary: &TaskSummary,
        version: Option<String>,
    ) -> Result<Outcome, StoreError> {
        let path = self.prefix.path(&summary.name);
        if let Task::Create { .. } | Task::Begin { .. } = task {
            self.must_create_once(summary).await?;
        }
        let result = match (task, &self.client) {
            (Task::Create { pieces, .. }, _) => match self.create(&path, pieces, summary).await? {
                true => Ok(Outcome::Done),
                false => return Err(StoreError::Exists),
            },
            (Task::Replace { start, pieces, .. }, _) => {
                match self.replace(&path, &start, pieces).await {
                    Ok(false) => return Err(StoreError::NotFound),
                    replaced => replaced.map(|_| Outcome::Done),
                }
            }
            (Task::Get { range, .. }, _) => {
                self.get(&path, range, version).await.map(Outcome::Bytes)
            }
            (Task::Head { .. }, _) => self.head(&path, version).await.map(|meta| {
                let listed = self.listed(&meta);
                Outcome::Length(listed.bytes, listed.written)
            }),
            (Task::List { prefix, after }, _) => {
                (self.list(&prefix, &after).await).map(|found| Outcome::Listed(found, false))
            }
            (Task::ListRemnants { after }, _) => {
                let listed = self.list_remnants(summary, &after).await?;
                return Ok(Outcome::Listed(listed, false));
            }
            (Task::Delete { .. }, _) => return self.delete(&path, summary).await,
            (Task::Lock { until, .. }, Client::S3(s3)) => {
                return lock::lock(&s3.signed, summary, &path, version.as_deref(), until).await;
            }
            (Task::LockOf { .. }, Client::S3(s3)) => {
                return lock::lock_of(&s3.signed, summary, &path, version.as_deref()).await;
            }
            (task, Client::S3(s3)) => s3.in_parts(&path, task).await,
            _ => return Err(StoreError::Unsupported),
        };
        result.map_err(self.failed(summary))
    }

    fn objects(&self) -> &dyn Objects {
        match &self.client {
            Client::S3(s3) => &s3.plain,
            Client::Google(google) => &google.objects,
            Client::Azure(azure) => &azure.objects,
        }
    }

    fn failed(&self, summary: &TaskSummary) -> impl Fn(Error) -> StoreError {
        move |error| answer::failed(self.service, summary, &error, noted::last())
    }

    /// Creates an object with a conditional put. Returns false if the object already exists.
    async fn create(
        &self,
        path: &Path,
        pieces: Vec<Bytes>,
        summary: &TaskSummary,
    ) -> Result<bool, StoreError> {
        let created = self.put(path, pieces, PutMode::Create).await;
        match created.map_err(self.failed(summary)) {
            Err(StoreError::Exists) => Ok(false),
            created => created.map(|()| true),
        }
    }

    /// Overwrites an object with a conditional put. Returns false unless the existing object begins with `start`.
    async fn replace(&self, path: &Path, start: &[u8], pieces: Vec<Bytes>) -> Result<bool, Error> {
        let options = GetOptions {
            range: Some(GetRange::Bounded(0..start.len() as u64)),
            ..GetOptions::default()
        };
        let present = self.objects().get_opts(path, options).await?;
        let ObjectMeta { e_tag, version, .. } = present.meta.clone();
        if present.bytes().await? != start {
            return Ok(false);
        }
        let mode = PutMode::Update(UpdateVersion { e_tag, version });
        self.put(path, pieces, mode).await.map(|()| true)
    }

    async fn put(&self, path: &Path, pieces: Vec<Bytes>, mode: PutMode) -> Result<(), Error> {
        let payload = PutPayload::from_iter(pieces);
        match &self.client {
            Client::S3(s3) => s3.put(path, payload, mode).await,
            _ => (self.objects().put_opts(path, payload, mode.into()).await).map(drop),
        }
    }

    /// Fails if the bucket overwrites existing objects despite a conditional put, because two writers could then both
    /// create the same manifest edit. Ceph's gateway has this defect in versioned buckets.
    async fn must_create_once(&self, summary: &TaskSummary) -> Result<(), StoreError> {
        let creates_once = self.creates_once.lock().await;
        if creates_once.holds() {
            return Ok(());
        }
        for _ in 0..2 {
            if !self
                .create(&self.prefix.path(PROBE), Vec::new(), summary)
                .await?
            {
                creates_once.set(true);
                return Ok(());
            }
        }
        Err(StoreError::Denied(
            "the bucket replaces objects that it is asked to create only once (Ceph's gateway does where a \
             bucket keeps versions); use a bucket that does not, or another server"
                .to_owned(),
        ))
    }

    /// Reads a range of an object, or less if the object ends earlier.
    ///
    /// Stores refuse a range that starts beyond the object's end. That refusal becomes an empty
    /// result, so that the caller reports a truncated object and not an unreachable store.
    async fn get(
        &self,
        path: &Path,
        range: Range<u64>,
        version: Option<String>,
    ) -> Result<Bytes, Error> {
        let from = range.start;
        let options = GetOptions {
            range: Some(GetRange::Bounded(range)),
            version: version.clone(),
            ..GetOptions::default()
        };
        let got = match self.objects().get_opts(path, options).await {
            Ok(got) => got,
            Err(error) if !answer::may_be_behind_the_end() => return Err(error),
            Err(error) => {
                return match self.head(path, version).await? {
                    meta if meta.size <= from => Ok(Bytes::new()),
                    _ => Err(error),
                };
            }
        };
        let mut bytes = Vec::with_capacity((got.range.end - got.range.start) as usize);
        let mut stream = got.into_stream();
        while let Some(piece) = stream.next().await {
            let steps = bytes.len() / PROGRESS_BYTES;
            bytes.extend_from_slice(&piece?);
            if bytes.len() / PROGRESS_BYTES > steps {
                noted::progress(Duration::ZERO);
            }
        }
        Ok(bytes.into())
    }

    async fn head(&self, path: &Path, version: Option<String>) -> Result<ObjectMeta, Error> {
        let options = GetOptions {
            head: true,
            version,
            ..GetOptions::default()
        };
        Ok(self.objects().get_opts(path, options).await?.meta)
    }

    async fn delete(&self, path: &Path, summary: &TaskSummary) -> Result<Outcome, StoreError> {
        let deleted = match &self.client {
            Client::Azure(azure) => azure.delete(path, None).await,
            _ => self.objects().delete(path).await,
        };
        self.deletion(deleted, summary)
    }

    /// Returns the outcome of a deletion, which succeeds also if the object was missing.
    fn deletion(
        &self,
        deleted: Result<(), Error>,
        summary: &TaskSummary,
    ) -> Result<Outcome, StoreError> {
        match deleted.map_err(self.failed(summary)) {
            Ok(()) | Err(StoreError::NotFound) => Ok(Outcome::Done),
            Err(error) => Err(error),
        }
    }

    async fn list(&self, prefix: &str, after: &str) -> Result<Vec<Listed>, Error> {
        let (folder, most) = (self.prefix.path(prefix), list_max(prefix, after));
        if most < LIST_MAX && self.is_ordered {
            return self.list_first(&folder, most + 1).await;
        }
        let mut stream = match after {
            _ if after.is_empty() || after == prefix => self.objects().list(Some(&folder)),
            _ => (self.objects()).list_with_offset(Some(&folder), &self.prefix.path(after)),
        };
        // Most buckets list in name order. The listing of any other bucket must be read to its end and sorted.
        let mut found: Vec<Listed> = Vec::new();
        while let Some(meta) = stream.next().await {
            let listed = self.listed(&meta?);
            if listed.name.as_str() > after {
                found.push(listed);
            }
            if self.is_ordered && found.len() > LIST_MAX {
                break;
            }
        }
        found.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(found)
    }

    /// Returns the first objects in a folder, and requests no more than `count`.
    async fn list_first(&self, folder: &Path, count: usize) -> Result<Vec<Listed>, Error> {
        let objects: &dyn PaginatedListStore = match &self.client {
            Client::S3(s3) => &s3.plain,
            Client::Google(google) => &google.objects,
            Client::Azure(azure) => &azure.objects,
        };
        let (folder, mut found, mut page_token) = (format!("{folder}/"), Vec::new(), None);
        loop {
            let options = PaginatedListOptions {
                // Only the first request is limited to `count`. If the bucket returns fewer names
                // although it has more, the next request asks for a full page.
                max_keys: page_token.is_none().then_some(count),
                page_token,
                ..PaginatedListOptions::default()
            };
            let page = objects.list_paginated(Some(&folder), options).await?;
            found.extend(page.result.objects.iter().map(|meta| self.listed(meta)));
            page_token = page.page_token.filter(|_| found.len() < count);
            if page_token.is_none() {
                return Ok(found);
            }
        }
    }

    fn listed(&self, meta: &ObjectMeta) -> Listed {
        Listed {
            name: self.prefix.name(meta.location.as_ref()),
            bytes: meta.size,
            written: u64::try_from(meta.last_modified.timestamp()).unwrap_or(0),
        }
    }
}
