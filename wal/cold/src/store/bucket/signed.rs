//! Requests to S3 for which `object_store` has no functions. They are built here, and `object_store` only signs and
//! sends them.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use object_store::aws::AmazonS3;
use object_store::client::{HttpClient, HttpRequestBody};
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer};

use super::{answer, noted};
use crate::location::Service;
use crate::store::StoreError;
use crate::store::task_summary::TaskSummary;

/// The time for which a signed request is valid.
const SIGNED_FOR: Duration = Duration::from_secs(300);

pub(super) struct Signed {
    bucket: AmazonS3,
    http: HttpClient,
    /// True once the bucket has reported that it has Object Lock, which cannot be turned off.
    pub(super) has_locks: AtomicBool,
}

pub(super) struct Response {
    pub(super) status: StatusCode,
    headers: HeaderMap,
    pub(super) text: String,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(super) fn error(&self, summary: &TaskSummary) -> StoreError {
        let text = format!("{summary}: {}: {}", self.status, self.text);
        answer::answered(Service::S3, summary, self.status, text)
    }
}

impl Signed {
    pub(super) const fn new(bucket: AmazonS3, http: HttpClient) -> Self {
        Self {
            bucket,
            http,
            has_locks: AtomicBool::new(false),
        }
    }

    /// Sends a request, and returns the response whatever its status.
    pub(super) async fn send(
        &self,
        summary: &TaskSummary,
        method: Method,
        path: &Path,
        query: &[(&str, &str)],
        body: String,
    ) -> Result<Response, StoreError> {
        let lost = |error: &dyn std::error::Error| summary.no_answer(answer::reason(error));
        let mut options = SignedUrlOptions::default().with_query(query.iter().copied());
        let mut request = Request::builder().method(method.clone());
        if !body.is_empty() {
            // The protocol requires a checksum in requests that set a lock.
            let digest = ring::digest::digest(&ring::digest::SHA256, body.as_bytes());
            let checksum = HeaderValue::try_from(STANDARD.encode(digest));
            let checksum = checksum.map_err(|error| lost(&error))?;
            let name = HeaderName::from_static("x-amz-checksum-sha256");
            options = options.with_signed_header(name.clone(), checksum.clone());
            request = request.header(name, checksum);
        }
        let url = self
            .bucket
            .signed_url_opts(method, path, SIGNED_FOR, &options);
        let url = (url.await)
            .map_err(|error| answer::failed(Service::S3, summary, &error, noted::last()))?;
        let request = request.uri(url.as_str()).body(HttpRequestBody::from(body));
        let request = request.map_err(|error| lost(&error))?;
        let response = self.http.execute(request).await;
        let (head, body) = response.map_err(|error| lost(&error))?.into_parts();
        let text = body.bytes().await.map_err(|error| lost(&error))?;
        Ok(Response {
            status: head.status,
            headers: head.headers,
            text: String::from_utf8_lossy(&text).into_owned(),
        })
    }

    /// Requests the headers of a version of an object. `None` stands for the current one.
    pub(super) async fn head(
        &self,
        summary: &TaskSummary,
        path: &Path,
        version: Option<&str>,
    ) -> Result<Response, StoreError> {
        let query = version.map(|version| ("versionId", version));
        (self.send(summary, Method::HEAD, path, query.as_slice(), String::new())).await
    }
}

/// Parses a date of S3 into Unix milliseconds.
pub(super) fn milliseconds(date: &str) -> Option<u64> {
    let utc = date.strip_suffix('Z').or(date.strip_suffix("+00:00"))?;
    // A lock for ever may end on 9999-12-31, which is beyond the range of jiff's `Timestamp`.
    let time: jiff::civil::DateTime = utc.parse().ok()?;
    let since = time.duration_since(jiff::civil::date(1970, 1, 1).into());
    since.as_millis().try_into().ok()
}

#[test]
fn dates_of_s3_are_read_with_and_without_a_fraction() {
    for (date, expected) in [
        ("1970-01-01T00:00:01Z", Some(1_000)),
        ("1970-01-01T00:00:01+00:00", Some(1_000)),
        ("2027-01-10T05:00:00.123456789Z", Some(1_799_557_200_123)),
        ("9999-12-31T23:59:59.000Z", Some(253_402_300_799_000)),
        ("1969-12-31T00:00:00Z", None),
        ("2027-01-10T05:00:00+01:00", None),
    ] {
        assert_eq!(milliseconds(date), expected, "{date}");
    }
}
