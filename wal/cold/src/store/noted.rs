//! An HTTP client that records the status of each task's last response, and whether it came from
//! the bucket.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;

use http::{StatusCode, header};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientOptions, Error};

tokio::task_local! {
    static LAST: Cell<Last>;
}

/// The outcome of a task's last HTTP request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Last {
    /// No response has arrived yet, or the connection broke.
    #[default]
    Nothing,
    /// The bucket responded with this status.
    Bucket(StatusCode),
    /// The last request was for credentials, so a failed task never reached the bucket.
    Credentials,
}

/// Runs a task and records its responses.
pub(super) async fn noting<F: Future>(task: F) -> F::Output {
    LAST.scope(Cell::default(), task).await
}

/// Returns the outcome of the current task's last request.
pub(super) fn last() -> Last {
    LAST.try_with(Cell::get).unwrap_or_default()
}

fn note(last: Last) {
    // Responses outside of a task need not be recorded.
    let _ = LAST.try_with(|noted| noted.set(last));
}

/// A factory of HTTP clients that record their responses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Noting {
    /// True if requests to the bucket are signed. This distinguishes them from requests for
    /// credentials, which are never signed.
    pub(super) signs: bool,
}

impl HttpConnector for Noting {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        let client = ReqwestConnector::default().connect(options)?;
        let signs = self.signs;
        Ok(HttpClient::new(Noted { client, signs }))
    }
}

#[derive(Debug)]
struct Noted {
    client: HttpClient,
    signs: bool,
}

/// Returns whether a request has an AWS signature. The `Authorization` header alone does not show
/// this, because credential services may require it too.
fn is_signed(request: &HttpRequest) -> bool {
    let head = request.headers().get(header::AUTHORIZATION);
    let query = request.uri().query().unwrap_or_default();
    head.is_some_and(|head| head.as_bytes().starts_with(b"AWS4-"))
        || query.contains("X-Amz-Signature=")
}

impl HttpService for Noted {
    fn call<'this, 'call>(
        &'this self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'call>>
    where
        'this: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let is_for_bucket = !self.signs || is_signed(&request);
            note(if is_for_bucket {
                Last::Nothing
            } else {
                Last::Credentials
            });
            let answer = self.client.execute(request).await?;
            if is_for_bucket {
                note(Last::Bucket(answer.status()));
            }
            Ok(answer)
        })
    }
}
