//! Lists and deletes the old versions that a bucket with versioning keeps of overwritten and deleted objects.

use http::{Method, StatusCode};
use object_store::path::Path;

use super::hidden::{Walk, lacks_versions};
use super::{BucketClient, Client};
use crate::limits::LIST_MAX;
use crate::store::task_summary::TaskSummary;
use crate::store::{Listed, Outcome, StoreError};

/// A version that is not the current one of its key.
pub(super) struct OldVersion {
    pub(super) key: String,
    pub(super) id: String,
    pub(super) bytes: u64,
}

pub(super) fn unreadable(summary: &TaskSummary) -> StoreError {
    StoreError::Unavailable(format!("{summary}: the listing of versions cannot be read"))
}

impl BucketClient {
    /// Returns the first old versions whose names, of the form `object#version`, sort after `after`.
    pub(super) async fn list_remnants(
        &self,
        summary: &TaskSummary,
        after: &str,
    ) -> Result<Vec<Listed>, StoreError> {
        let mut found = Vec::new();
        if let Client::S3(s3) = &self.client
            && lacks_versions(&s3.signed, summary, &self.prefix).await?
        {
            return Ok(found);
        }
        let folder = format!("{}/", self.prefix.encoded);
        let mut walk = Walk::new(folder.trim_start_matches('/'));
        if let Some((object, _)) = after.split_once('#') {
            // Start the listing just before the object in `after`, because that object may have further versions.
            let mut before = String::from(self.prefix.path(object));
            before.pop();
            walk.next = Some((before, None));
        }
        // The versions of a key are not sorted by their ids. So fetch more versions than the result can hold. After
        // sorting and truncating, the result then skips no version of its last key.
        while found.len() <= 2 * LIST_MAX && walk.next.is_some() {
            match self.next_versions(&mut walk, summary).await {
                Err(StoreError::Unsupported) => break,
                page => page?,
            }
            let listed = walk.old.iter().map(|old| Listed {
                name: format!("{}#{}", self.prefix.name(&old.key), old.id),
                bytes: old.bytes,
                written: 0,
            });
            found.extend(listed.filter(|listed| listed.name.as_str() > after));
        }
        found.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(found)
    }

    /// Advances a listing of versions by one page.
    async fn next_versions(
        &self,
        walk: &mut Walk<'_>,
        summary: &TaskSummary,
    ) -> Result<(), StoreError> {
        let taken = match &self.client {
            Client::S3(s3) => return walk.page(&s3.signed, summary).await.map(drop),
            Client::Google(google) => {
                let text = google.list_versions(&walk.query()).await;
                walk.take(&text.map_err(self.failed(summary))?).map(drop)
            }
            Client::Azure(azure) => {
                let text = azure.list_versions(walk).await;
                super::azure::take_versions(walk, &text.map_err(self.failed(summary))?)
            }
        };
        taken.ok_or_else(|| unreadable(summary))
    }

    /// Destroys one version of an object.
    pub(super) async fn delete_remnant(
        &self,
        summary: &TaskSummary,
        path: &Path,
        version: &str,
    ) -> Result<Outcome, StoreError> {
        let deleted = match &self.client {
            Client::Google(google) => google.delete_version(path, version).await,
            Client::Azure(azure) => azure.delete(path, Some(version)).await,
            Client::S3(s3) => {
                let query = [("versionId", version)];
                let sent = (s3.signed).send(summary, Method::DELETE, path, &query, String::new());
                let response = sent.await?;
                if !response.status.is_success() && response.status != StatusCode::NOT_FOUND {
                    return Err(response.error(summary));
                }
                Ok(())
            }
        };
        self.deletion(deleted, summary)
    }
}
