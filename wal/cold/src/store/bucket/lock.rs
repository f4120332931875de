//! S3 Object Lock, with which a bucket keeps a version of an object until a date, whatever the
//! caller's permissions.
//!
//! - Locks use compliance mode, which no permission overrides. An existing longer lock is kept.
//! - The bucket's lock configuration is checked first. A server without Object Lock might otherwise
//!   store the body of the lock request as the object's new content.
//! - A bucket counts as lacking Object Lock only if it says so, because a wrong guess would leave
//!   objects unlocked.

use std::sync::atomic::Ordering;

use http::{Method, StatusCode};
use object_store::path::Path;

use super::answer::ErrorBody;
use super::signed::{Response, Signed, milliseconds};
use crate::store::task_summary::TaskSummary;
use crate::store::{Outcome, StoreError};

const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// The error codes that servers send, with status 400, for a query that they do not know.
const UNKNOWN_QUERY: [&str; 4] = [
    "InvalidArgument",
    "InvalidRequest",
    "NotImplemented",
    "MethodNotAllowed",
];

/// Locks a version of an object until the Unix time `until`. `None` stands for the current version.
pub(super) async fn lock(
    signed: &Signed,
    summary: &TaskSummary,
    path: &Path,
    version: Option<&str>,
    until: u64,
) -> Result<Outcome, StoreError> {
    require_locks(signed, summary).await?;
    if end_of(signed, summary, path, version).await? >= until {
        return Ok(Outcome::Done);
    }
    let Ok(date) = jiff::Timestamp::from_second(until.try_into().unwrap_or(i64::MAX)) else {
        let why = format!("{summary}: the lock ends after 9999-12-30");
        return Err(StoreError::Denied(why));
    };
    let body = format!(
        "<Retention xmlns=\"{NAMESPACE}\"><Mode>COMPLIANCE</Mode><RetainUntilDate>{date}</RetainUntilDate></Retention>"
    );
    let mut query = vec![("retention", "")];
    query.extend(version.map(|version| ("versionId", version)));
    let response = signed
        .send(summary, Method::PUT, path, &query, body)
        .await?;
    // A refusal may mean that another writer has just set a longer lock, which cannot be shortened.
    let is_locked = response.status.is_success()
        || response.status == StatusCode::FORBIDDEN
            && end_of(signed, summary, path, version).await? >= until;
    match is_locked {
        true => Ok(Outcome::Done),
        false => Err(response.error(summary)),
    }
}

pub(super) async fn lock_of(
    signed: &Signed,
    summary: &TaskSummary,
    path: &Path,
    version: Option<&str>,
) -> Result<Outcome, StoreError> {
    require_locks(signed, summary).await?;
    (end_of(signed, summary, path, version).await).map(Outcome::LockedUntil)
}

/// Fails with `Unsupported` if the bucket says that it has no Object Lock.
pub(super) async fn require_locks(
    signed: &Signed,
    summary: &TaskSummary,
) -> Result<(), StoreError> {
    if signed.has_locks.load(Ordering::Relaxed) {
        return Ok(());
    }
    let (whole, query) = (Path::default(), [("object-lock", "")]);
    let response = (signed.send(summary, Method::GET, &whole, &query, String::new())).await?;
    let Response { status, text, .. } = &response;
    let code = ErrorBody::of(text).code;
    let has_none = match *status {
        StatusCode::OK if text.contains(">Enabled</ObjectLockEnabled>") => {
            signed.has_locks.store(true, Ordering::Relaxed);
            return Ok(());
        }
        // A server without Object Lock may ignore the query and return a listing.
        StatusCode::OK => text.contains("<ListBucketResult") || text.contains("<ObjectLockConf"),
        StatusCode::NOT_FOUND => !["", "NoSuchBucket"].contains(&code),
        StatusCode::BAD_REQUEST => UNKNOWN_QUERY.contains(&code),
        StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED => true,
        _ => false,
    };
    Err(match response.error(summary) {
        _ if has_none => StoreError::Unsupported,
        StoreError::NotFound => StoreError::Unavailable(format!(
            "{summary}: the question for the bucket's locks got {status} without a code"
        )),
        error => error,
    })
}

/// Returns the end of a version's compliance lock in Unix seconds, or 0 if these credentials see no
/// such lock.
pub(super) async fn end_of(
    signed: &Signed,
    summary: &TaskSummary,
    path: &Path,
    version: Option<&str>,
) -> Result<u64, StoreError> {
    let response = signed.head(summary, path, version).await?;
    if !response.status.is_success() {
        return Err(response.error(summary));
    }
    let date = response.header("x-amz-object-lock-retain-until-date");
    match date.filter(|_| response.header("x-amz-object-lock-mode") == Some("COMPLIANCE")) {
        None => Ok(0),
        Some(date) => milliseconds(date).map(|end| end / 1_000).ok_or_else(|| {
            summary.no_answer(format!("{summary}: the lock's date {date} cannot be read"))
        }),
    }
}
