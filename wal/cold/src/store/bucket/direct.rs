//! Requests to Google Cloud Storage and Azure Blob Storage for which `object_store` has no functions.

use http::{Method, Request, header};
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody};
use object_store::path::Path;
use object_store::{ClientOptions, Error};
use url::Url;

use super::noted::RecordingConnector;

/// The connection to one bucket. Its requests have no body, and the caller adds the authorization.
pub(super) struct Direct {
    http: HttpClient,
    bucket: Url,
}

impl Direct {
    pub(super) fn open(
        connector: &RecordingConnector,
        options: &ClientOptions,
        bucket_url: &str,
    ) -> Result<Self, Error> {
        Ok(Self {
            http: connector.connect(options)?,
            bucket: Url::parse(bucket_url).map_err(generic)?,
        })
    }

    /// Builds a request for an object, or for the bucket if the path is empty.
    pub(super) fn request(
        &self,
        method: Method,
        path: &Path,
        query: &[(&str, &str)],
    ) -> Result<HttpRequest, Error> {
        let mut url = self.bucket.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.extend(path.parts());
        }
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let request = Request::builder().method(method).uri(url.as_str());
        let request = request.header(header::CONTENT_LENGTH, 0);
        request.body(HttpRequestBody::empty()).map_err(generic)
    }

    /// Sends a request, and returns the body of a successful response.
    pub(super) async fn send(&self, request: HttpRequest) -> Result<String, Error> {
        let response = self.http.execute(request).await.map_err(generic)?;
        let (head, body) = response.into_parts();
        let bytes = body.bytes().await.map_err(generic)?;
        let text = String::from_utf8_lossy(&bytes);
        match head.status.is_success() {
            true => Ok(text.into_owned()),
            false => Err(generic(format!("{}: {text}", head.status))),
        }
    }
}

pub(super) fn generic(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "bucket",
        source: cause.into(),
    }
}
