//! Finds objects that were deleted while they were locked.
//!
//! S3 accepts a plain `DELETE` of a locked object, and hides the locked version behind a *delete
//! marker*. Such an object still counts as present, and is listed, read and locked by its version.
//!
//! - That applies only if the marker was created before the lock ended. If retention deleted an object after its lock
//!   had ended, the object counts as deleted.
//! - The marker must also be newer than the store. Otherwise a prefix that was emptied and used again would show the
//!   objects of its former cluster.
//! - A node searches for hidden versions only among the kinds of objects that it never deletes, so that
//!   its listings need not go through the versions of all expired objects.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use http::{Method, StatusCode};
use object_store::path::Path;
use serde::Deserialize;

use super::remnants::{OldVersion, unreadable};
use super::signed::{Signed, milliseconds};
use super::{Conclusion, PROBE, Prefix, lock};
use crate::kinds::{Deleter, Kind, Lock};
use crate::limits::{LIST_MAX, list_max};
use crate::store::task_summary::TaskSummary;
use crate::store::{IDENTITY, Listed, OWNER, StoreError, Task};

/// The number of locks that are read at the same time.
const AT_ONCE: usize = 16;

/// Reading the lock of each of thousands of deleted objects is slow. If more than this many were
/// hidden in the same minute, evenly spaced samples are checked first, and the rest only if the
/// samples disagree.
const SAMPLED_FROM: usize = 64;
const SAMPLES: usize = 8;

const ALL_HIDDEN: &str = "the store's objects were deleted, and the bucket hides their versions behind \
    delete markers. Those that were locked are found with the rights s3:ListBucketVersions, \
    s3:GetObjectVersion, s3:GetObjectRetention and s3:GetBucketObjectLockConfiguration. All come back if \
    you delete the markers, as docs/reference/buckets.md shows under \"Locks\"";

pub(super) struct Hidden {
    prefix: Prefix,
    finds_all: AtomicBool,
    /// True once a hidden object has been found.
    has_found: AtomicBool,
    /// The cached conclusion that hidden objects cannot be found: either the bucket has no locks, or these credentials
    /// may not list versions.
    is_blind: Conclusion,
}

/// Returns whether this kind of task can apply to a hidden version of its object.
pub(super) const fn may_concern(task: &Task) -> bool {
    matches!(
        task,
        Task::Get { .. } | Task::Head { .. } | Task::Lock { .. } | Task::LockOf { .. }
    )
}

impl Hidden {
    pub(super) fn new(prefix: Prefix) -> Self {
        Self {
            prefix,
            finds_all: AtomicBool::new(false),
            has_found: AtomicBool::new(false),
            is_blind: Conclusion::default(),
        }
    }

    pub(super) fn find_all(&self) {
        self.finds_all.store(true, Ordering::Relaxed);
    }

    /// Looks for a hidden version of an object, after a task has found no current version.
    pub(super) async fn find(
        &self,
        signed: &Signed,
        summary: &TaskSummary,
    ) -> Result<Option<String>, StoreError> {
        let path = self.prefix.path(&summary.name);
        if !self.is_sought(signed, summary).await? || !has_marker(signed, summary, &path).await? {
            return Ok(None);
        }
        let found = async {
            let object = self.object(signed, summary, &path).await?;
            let kept = self.kept(signed, summary, Vec::from_iter(object)).await?;
            Ok(kept.into_iter().next().map(|object| object.version))
        };
        Ok(self.unless_blind(found.await)?.flatten())
    }

    /// Lists the present and the hidden objects. Returns `None` if a plain listing must be used.
    pub(super) async fn list(
        &self,
        signed: &Signed,
        summary: &TaskSummary,
        after: &str,
    ) -> Result<Option<Vec<Listed>>, StoreError> {
        if !self.is_sought(signed, summary).await? {
            return Ok(None);
        }
        let folder = format!("{}/", self.prefix.path(&summary.name));
        let mut walk = Walk::new(folder.trim_start_matches('/'));
        if !after.is_empty() {
            walk.next = Some((self.prefix.path(after).into(), None));
        }
        let (mut found, most) = (Vec::new(), list_max(&summary.name, after));
        walk.first_page = (most < LIST_MAX).then_some(most + 1);
        let listed = async {
            while found.len() <= most && walk.next.is_some() {
                let objects = walk.page(signed, summary).await?;
                let kept = self.kept(signed, summary, objects).await?.into_iter();
                let listed = kept.map(|object| Listed {
                    name: self.prefix.name(&object.key),
                    bytes: object.bytes,
                    written: object.written_ms / 1_000,
                });
                found.extend(listed.filter(|listed| listed.name.as_str() > after));
            }
            Ok(())
        };
        let listed = self.unless_blind(listed.await)?;
        found.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(listed.map(|()| found))
    }

    /// Returns advice for the operator if the store looks empty only because delete markers hide its objects, and their
    /// hidden versions cannot be found.
    pub(super) async fn obstacle(
        &self,
        signed: &Signed,
        summary: &TaskSummary,
    ) -> Result<Option<&'static str>, StoreError> {
        let owner = self.prefix.path(OWNER);
        if !self.finds_all.load(Ordering::Relaxed)
            || self.has_found.load(Ordering::Relaxed)
            || !has_marker(signed, summary, &owner).await?
        {
            return Ok(None);
        }
        let restore_points = TaskSummary {
            name: Kind::Moment.prefix(0),
            ..summary.clone()
        };
        let restore_points = self.list(signed, &restore_points, "").await?;
        Ok(restore_points
            .is_none_or(|restore_points| restore_points.is_empty())
            .then_some(ALL_HIDDEN))
    }

    /// Returns whether a task on this name or prefix should search for hidden versions.
    async fn is_sought(&self, signed: &Signed, summary: &TaskSummary) -> Result<bool, StoreError> {
        // Append a letter, so that `Kind::of` also recognizes the prefix of a listing. The objects `owner` and
        // `identity` then match no kind. That is intended, because a node must notice when they are deleted.
        let row = Kind::of(&format!("{}x", summary.name)).map(Kind::row);
        let stays = row.is_some_and(|row| row.deleter == Deleter::Nobody && row.lock != Lock::None);
        // Skip the kinds that are never locked. A standby (a continuous restore) polls for the next manifest edit every
        // few seconds, and would otherwise search for a hidden version each time.
        let is_unlocked = row.is_some_and(|row| row.lock == Lock::None);
        let finds_all = self.finds_all.load(Ordering::Relaxed) && !is_unlocked;
        if !(stays || finds_all) || self.is_blind.holds() {
            return Ok(false);
        }
        let has_locks = lock::require_locks(signed, summary).await;
        if has_locks.as_ref().is_err_and(StoreError::is_passing) {
            // A server without versioning may fail every query for locks with a temporary error. Such a
            // server cannot hide objects, so skip the search if a probe's response has no version
            // headers.
            if lacks_versions(signed, summary, &self.prefix).await? {
                return Ok(false);
            }
        }
        Ok(self.unless_blind(has_locks)?.is_some())
    }

    /// Turns a refusal into `None`, and pauses the queries for locks and hidden versions for a while. A temporary error is
    /// passed on.
    fn unless_blind<T>(&self, result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match result {
            Err(error) if !error.is_passing() => {
                self.is_blind.set(true);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    async fn object(
        &self,
        signed: &Signed,
        summary: &TaskSummary,
        path: &Path,
    ) -> Result<Option<Object>, StoreError> {
        let mut walk = Walk::new(path.as_ref());
        while walk.next.is_some() {
            // A key sorts before all longer keys that start with it, so only the first listed object
            // can match.
            if let Some(first) = walk.page(signed, summary).await?.into_iter().next() {
                return Ok(Some(first).filter(|first| first.key == path.as_ref()));
            }
        }
        Ok(None)
    }

    /// Returns the objects that are present, or that a delete marker hid while they were locked.
    async fn kept(
        &self,
        signed: &Signed,
        summary: &TaskSummary,
        objects: Vec<Object>,
    ) -> Result<Vec<Object>, StoreError> {
        let (mut kept, mut locked) = (Vec::new(), Vec::new());
        let mut by_minute = BTreeMap::<u64, Vec<Object>>::new();
        for object in objects {
            match object.hidden_ms {
                None => kept.push(object),
                Some(hidden) => by_minute.entry(hidden / 60_000).or_default().push(object),
            }
        }
        for hidden in by_minute.into_values() {
            if hidden.len() > SAMPLED_FROM {
                let sample = |nth: usize| hidden[nth * (hidden.len() - 1) / (SAMPLES - 1)].clone();
                let samples = Vec::from_iter((0..SAMPLES).map(sample));
                match were_locked(signed, summary, &samples).await?.len() {
                    0 => continue,
                    SAMPLES => {
                        locked.extend(hidden);
                        continue;
                    }
                    _ => {}
                }
            }
            for some in hidden.chunks(AT_ONCE) {
                locked.extend(were_locked(signed, summary, some).await?);
            }
        }
        if !locked.is_empty() {
            let founded = self.founded_ms(signed, summary).await?;
            locked.retain(|object| object.hidden_ms >= founded);
        }
        (self.has_found).fetch_or(!locked.is_empty(), Ordering::Relaxed);
        kept.append(&mut locked);
        Ok(kept)
    }

    /// Returns the time at which this store was created. That is the earlier write time of `owner`
    /// and `identity`, because either may have been recreated later.
    async fn founded_ms(
        &self,
        signed: &Signed,
        summary: &TaskSummary,
    ) -> Result<Option<u64>, StoreError> {
        let mut times = Vec::new();
        for name in [OWNER, IDENTITY] {
            let object = self
                .object(signed, summary, &self.prefix.path(name))
                .await?;
            times.extend(object.map(|object| object.written_ms));
        }
        Ok(times.into_iter().min())
    }
}

/// Returns whether the response for the probe object shows that the bucket keeps no versions.
pub(super) async fn lacks_versions(
    signed: &Signed,
    summary: &TaskSummary,
    prefix: &Prefix,
) -> Result<bool, StoreError> {
    let probe = signed.head(summary, &prefix.path(PROBE), None).await?;
    let signs = ["x-amz-version-id", "x-amz-delete-marker"].map(|it| probe.header(it));
    let has_answered = probe.status.is_success() || probe.status == StatusCode::NOT_FOUND;
    Ok(has_answered && signs == [None, None])
}

async fn has_marker(
    signed: &Signed,
    summary: &TaskSummary,
    path: &Path,
) -> Result<bool, StoreError> {
    let response = signed.head(summary, path, None).await?;
    match response.error(summary) {
        error if error.is_passing() && !response.status.is_success() => Err(error),
        _ => Ok(response.header("x-amz-delete-marker") == Some("true")),
    }
}

/// Returns the hidden objects that were still locked when their delete marker was created.
async fn were_locked(
    signed: &Signed,
    summary: &TaskSummary,
    objects: &[Object],
) -> Result<Vec<Object>, StoreError> {
    let mut checks = Vec::new();
    for object in objects {
        checks.push(Box::pin(async move {
            let Ok(path) = Path::parse(&object.key) else {
                return Ok(None);
            };
            match lock::end_of(signed, summary, &path, Some(&object.version)).await {
                Ok(end) => Ok((Some(end * 1_000) > object.hidden_ms).then(|| object.clone())),
                // A lifecycle rule has removed the version since the listing.
                Err(StoreError::NotFound) => Ok(None),
                Err(error) => Err(error),
            }
        }));
    }
    let mut results = Vec::new();
    let all = std::future::poll_fn(|context| {
        checks.retain_mut(|check| {
            let polled = check.as_mut().poll(context);
            polled.map(|result| results.push(result)).is_pending()
        });
        match checks.is_empty() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    });
    all.await;
    results.into_iter().filter_map(Result::transpose).collect()
}

/// A key's newest version that is not a delete marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Object {
    key: String,
    version: String,
    bytes: u64,
    written_ms: u64,
    /// The time of the delete marker that hides this version, if there is one.
    hidden_ms: Option<u64>,
}

/// A listing of the versions of all keys with a prefix (`ListObjectVersions`).
pub(super) struct Walk<'a> {
    pub(super) prefix: &'a str,
    /// The key and the version after which the next page begins, or `None` at the end.
    pub(super) next: Option<(String, Option<String>)>,
    /// The key and the time of each current delete marker for which the hidden version may be on a later page.
    markers: BTreeMap<String, u64>,
    /// The last key whose newest version has been seen.
    seen: String,
    /// The maximum number of versions on the first page, if the caller wants a short listing.
    first_page: Option<usize>,
    /// The noncurrent versions on the page that was read last.
    pub(super) old: Vec<OldVersion>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    is_truncated: bool,
    next_key_marker: Option<String>,
    next_version_id_marker: Option<String>,
    #[serde(rename = "$value", default)]
    entries: Vec<Entry>,
}

#[derive(Deserialize)]
enum Entry {
    Version(Version),
    DeleteMarker(Version),
    #[serde(other)]
    Other,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    key: String,
    version_id: String,
    is_latest: bool,
    last_modified: String,
    #[serde(default)]
    size: u64,
}

impl<'a> Walk<'a> {
    pub(super) const fn new(prefix: &'a str) -> Self {
        Self {
            prefix,
            next: Some((String::new(), None)),
            markers: BTreeMap::new(),
            seen: String::new(),
            first_page: None,
            old: Vec::new(),
        }
    }

    /// Returns the query of the request for the next page.
    pub(super) fn query(&self) -> Vec<(&str, &str)> {
        let mut query = vec![("versions", ""), ("prefix", self.prefix)];
        if let Some((key, version)) = &self.next {
            query.extend((!key.is_empty()).then_some(("key-marker", key.as_str())));
            query.extend(version.as_deref().map(|id| ("version-id-marker", id)));
        }
        query
    }

    pub(super) async fn page(
        &mut self,
        signed: &Signed,
        summary: &TaskSummary,
    ) -> Result<Vec<Object>, StoreError> {
        let most = self.first_page.take().map(|most| most.to_string());
        let mut query = self.query();
        query.extend(most.as_deref().map(|most| ("max-keys", most)));
        let whole = Path::default();
        let response = (signed.send(summary, Method::GET, &whole, &query, String::new())).await?;
        if response.status != StatusCode::OK {
            return Err(response.error(summary));
        }
        if response.text.contains("<ListBucketResult") {
            return Err(StoreError::Unsupported);
        }
        (self.take(&response.text)).ok_or_else(|| unreadable(summary))
    }

    /// Parses a page, which lists the versions of each key from the newest to the oldest.
    pub(super) fn take(&mut self, text: &str) -> Option<Vec<Object>> {
        let page: Page = quick_xml::de::from_str(text).ok()?;
        let next = match page.is_truncated {
            true => Some((page.next_key_marker?, page.next_version_id_marker)),
            false => None,
        };
        let next = next.map(|(key, version)| (key, version.filter(|id| !id.is_empty())));
        if next.is_some() && next == self.next {
            return None;
        }
        let mut objects = Vec::new();
        self.old.clear();
        for entry in &page.entries {
            match entry {
                Entry::DeleteMarker(marker) if marker.is_latest => {
                    let time = milliseconds(&marker.last_modified)?;
                    self.markers.insert(marker.key.clone(), time);
                }
                Entry::Version(version) if !version.is_latest => self.old.push(OldVersion {
                    key: version.key.clone(),
                    id: version.version_id.clone(),
                    bytes: version.size,
                }),
                _ => {}
            }
        }
        for entry in page.entries {
            if let Entry::Version(version) = entry
                && version.key > self.seen
            {
                self.seen.clone_from(&version.key);
                let hidden_ms = self.markers.get(&version.key).copied();
                let object = Object {
                    written_ms: milliseconds(&version.last_modified)?,
                    key: version.key,
                    version: version.version_id,
                    bytes: version.size,
                    hidden_ms: hidden_ms.filter(|_| !version.is_latest),
                };
                objects.extend((version.is_latest || hidden_ms.is_some()).then_some(object));
            }
        }
        self.markers = self.markers.pop_last().into_iter().collect();
        self.next = next;
        Some(objects)
    }
}

/// Parses arbitrary text as a page of versions, and checks that the resulting objects have ascending keys.
#[cfg(feature = "testing")]
pub(crate) fn fuzz_page(text: &str) {
    let objects = Walk::new("").take(text).unwrap_or_default();
    assert!(objects.is_sorted_by(|one, next| one.key < next.key));
    let mut of_azure = Walk::new("");
    super::azure::take_versions(&mut of_azure, text);
    assert!(of_azure.old.iter().all(|old| !old.id.is_empty()));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, proptest};

    use super::*;

    proptest! {
        /// Each key has a list of versions (true) and markers (false), the newest first.
        #[test]
        fn the_newest_version_and_its_marker_are_found_wherever_the_pages_end(
            keys in prop::collection::vec(prop::collection::vec(prop::bool::ANY, 1..4), 1..6),
            page in 1_usize..5,
            cut in 0_usize..400,
        ) {
            let (mut entries, mut expected) = (Vec::new(), Vec::new());
            for (key, history) in keys.iter().enumerate() {
                for (nth, has_content) in history.iter().enumerate() {
                    let tag = if *has_content { "Version" } else { "DeleteMarker" };
                    entries.push(format!(
                        "<{tag}><Key>{key}</Key><VersionId>{nth}</VersionId><IsLatest>{}</IsLatest>\
                         <LastModified>1970-01-01T00:00:0{}.000Z</LastModified><Owner><ID>x</ID></Owner></{tag}>",
                        nth == 0,
                        9 - nth
                    ));
                }
                let newest = history.iter().position(|has_content| *has_content);
                expected.extend(newest.map(|nth| (key.to_string(), nth.to_string(), nth > 0)));
            }
            let (mut walk, mut found) = (Walk::new(""), Vec::new());
            for (nth, some) in entries.chunks(page).enumerate() {
                let text = format!(
                    "<ListVersionsResult><Name>b</Name><Prefix/><NextKeyMarker>k{nth}</NextKeyMarker>\
                     <MaxKeys>9</MaxKeys><IsTruncated>true</IsTruncated>{}</ListVersionsResult>",
                    some.concat()
                );
                let cut = &text[..cut.min(text.len() - 1)];
                assert_eq!(Walk::new("").take(cut), None);
                fuzz_page(&text);
                found.extend(walk.take(&text).unwrap());
            }
            let found = found.into_iter().map(|it| (it.key, it.version, it.hidden_ms == Some(9_000)));
            assert_eq!(Vec::from_iter(found), expected);
        }
    }
}
