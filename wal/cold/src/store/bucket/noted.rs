//! An HTTP client that reports each task's progress, and records the status of its last response and
//! whether that came from the bucket.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{StatusCode, header};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientOptions, Error};

use crate::location::Service;
use crate::store::deadline::{Deadline, time_to_write};

tokio::task_local! {
    static TASK: (Cell<LastResponse>, Arc<Deadline>);
}

/// The outcome of a task's last HTTP request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LastResponse {
    /// No response has arrived yet, or the connection broke.
    #[default]
    Nothing,
    /// The bucket responded with this status.
    Bucket(StatusCode),
    /// Azure has reported in a header that the container does not exist. The header matters because the response to a
    /// `HEAD` has no body.
    NoContainer,
    /// The last request was for credentials, which were refused or have never been available.
    NoCredentials,
    /// The last request was for credentials. A retry may succeed, because the credential service is only busy, or has
    /// worked before.
    CredentialsLater,
}

/// Runs a task and records its responses.
pub(super) async fn noting<F: Future>(deadline: Arc<Deadline>, task: F) -> F::Output {
    TASK.scope((Cell::default(), deadline), task).await
}

pub(super) fn last() -> LastResponse {
    TASK.try_with(|task| task.0.get()).unwrap_or_default()
}

/// Reports progress of the current task. See [`Deadline::extend`].
pub(super) fn progress(extra: Duration) {
    // A request outside of a task has no deadline.
    let _ = TASK.try_with(|task| task.1.extend(extra));
}

fn note(last: LastResponse) {
    // Responses outside of a task need not be recorded.
    let _ = TASK.try_with(|task| task.0.set(last));
}

/// A factory of HTTP clients that record their responses.
#[derive(Clone, Debug)]
pub(super) struct RecordingConnector {
    /// The service whose authorization scheme the requests to the bucket use, or `None` if they are anonymous.
    service: Option<Service>,
    /// True once a request to the bucket has been made, which shows that credentials were available.
    had_credentials: Arc<AtomicBool>,
}

impl RecordingConnector {
    pub(super) fn new(service: Option<Service>) -> Self {
        Self {
            service,
            had_credentials: Arc::default(),
        }
    }

    /// Returns whether a request goes to the bucket, and not to a service for credentials.
    fn is_for_bucket(&self, request: &HttpRequest) -> bool {
        let authorization = request.headers().get(header::AUTHORIZATION);
        let query = request.uri().query().unwrap_or_default();
        match self.service {
            None => true,
            // Credential services may require an `Authorization` header too, so look for an AWS
            // signature.
            Some(Service::S3) => {
                authorization.is_some_and(|value| value.as_bytes().starts_with(b"AWS4-"))
                    || query.contains("X-Amz-Signature=")
            }
            Some(Service::Google) => {
                let is_for_machine = request.headers().contains_key("metadata-flavor");
                !is_for_machine && request.method() != http::Method::POST
            }
            Some(Service::Azure) => request.headers().contains_key("x-ms-version"),
        }
    }
}

impl HttpConnector for RecordingConnector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        let client = ReqwestConnector::default().connect(options)?;
        let noting = self.clone();
        Ok(HttpClient::new(RecordingClient { client, noting }))
    }
}

#[derive(Debug)]
struct RecordingClient {
    client: HttpClient,
    noting: RecordingConnector,
}

impl HttpService for RecordingClient {
    fn call<'this, 'call>(
        &'this self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'call>>
    where
        'this: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let is_for_bucket = self.noting.is_for_bucket(&request);
            let had = &self.noting.had_credentials;
            note(match had.fetch_or(is_for_bucket, Ordering::Relaxed) {
                _ if is_for_bucket => LastResponse::Nothing,
                true => LastResponse::CredentialsLater,
                false => LastResponse::NoCredentials,
            });
            progress(time_to_write(request.body().content_length() as u64));
            let answer = self.client.execute(request).await?;
            progress(Duration::ZERO);
            let (status, code) = (answer.status(), answer.headers().get("x-ms-error-code"));
            note(match status.as_u16() {
                _ if code.is_some_and(|code| code == "ContainerNotFound") => {
                    LastResponse::NoContainer
                }
                _ if is_for_bucket => LastResponse::Bucket(status),
                408 | 429 | 500.. => LastResponse::CredentialsLater,
                200..300 if had.load(Ordering::Relaxed) => LastResponse::CredentialsLater,
                _ => LastResponse::NoCredentials,
            });
            Ok(answer)
        })
    }
}
