//! Lists and deletes the old versions that an S3 bucket with versioning keeps of overwritten and deleted
//! objects.

use http::{Method, StatusCode};
use object_store::path::Path;

use super::Prefix;
use super::hidden::{Walk, lacks_versions};
use super::signed::Signed;
use crate::limits::LIST_MAX;
use crate::store::task_summary::TaskSummary;
use crate::store::{Listed, Outcome, StoreError};

/// Returns the first old versions whose names, of the form `object#version`, sort after `after`.
pub(super) async fn list(
    signed: &Signed,
    summary: &TaskSummary,
    prefix: &Prefix,
    after: &str,
) -> Result<Vec<Listed>, StoreError> {
    let mut found = Vec::new();
    if lacks_versions(signed, summary, prefix).await? {
        return Ok(found);
    }
    let folder = format!("{}/", prefix.encoded);
    let mut walk = Walk::new(folder.trim_start_matches('/'));
    if let Some((object, _)) = after.split_once('#') {
        // Begin before that object, because it may have further versions.
        let mut before = String::from(prefix.path(object));
        before.pop();
        walk.next = Some((before, None));
    }
    // The versions of a key are not sorted by their ids. The surplus ensures that the listing, once it
    // is cut to its size, lacks none of its last key.
    while found.len() <= 2 * LIST_MAX && walk.next.is_some() {
        match walk.page(signed, summary).await {
            Err(StoreError::Unsupported) => break,
            page => drop(page?),
        }
        let listed = walk.old.iter().map(|old| Listed {
            name: format!("{}#{}", prefix.name(&old.key), old.version_id),
            bytes: old.size,
            written: 0,
        });
        found.extend(listed.filter(|listed| listed.name.as_str() > after));
    }
    found.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

/// Destroys one version of an object.
pub(super) async fn delete(
    signed: &Signed,
    summary: &TaskSummary,
    path: &Path,
    version: &str,
) -> Result<Outcome, StoreError> {
    let query = [("versionId", version)];
    let response = (signed.send(summary, Method::DELETE, path, &query, String::new())).await?;
    match response.status.is_success() || response.status == StatusCode::NOT_FOUND {
        true => Ok(Outcome::Done),
        false => Err(response.error(summary)),
    }
}
