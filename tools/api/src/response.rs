//! Builds HTTP responses, whose body is complete or a stream of events.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use hyper::header::{
    ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER,
    WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use tokio::sync::mpsc::Receiver;

use crate::budget::Share;
use crate::problem::{self, BUSY, Problem, UNAUTHORIZED, UNAVAILABLE};

pub(crate) const JSON: &str = "application/json";
pub(crate) const EVENTS: &str = "text/event-stream";

pub(crate) type Response = hyper::Response<Body>;

#[derive(Debug)]
pub(crate) enum Body {
    /// The whole body, until it has been taken.
    Whole(Option<Bytes>),
    Events(Receiver<Bytes>),
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match self.get_mut() {
            Self::Whole(bytes) => Poll::Ready(bytes.take()),
            Self::Events(events) => events.poll_recv(context),
        };
        next.map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Self::Events(_) => SizeHint::default(),
        }
    }
}

pub(crate) fn new(media_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = [
        (CONTENT_TYPE, media_type),
        (CACHE_CONTROL, "no-store"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    response.headers_mut().extend(headers);
    response
}

/// Returns a JSON response that keeps its share of a budget until its last byte has been sent.
pub(crate) fn json(text: Vec<u8>, share: Share) -> Response {
    struct Counted {
        text: Vec<u8>,
        _share: Share,
    }

    impl AsRef<[u8]> for Counted {
        fn as_ref(&self) -> &[u8] {
            &self.text
        }
    }

    let counted = Counted {
        text,
        _share: share,
    };
    new(JSON, Body::Whole(Some(Bytes::from_owner(counted))))
}

pub(crate) fn wants_events(request: &HeaderMap) -> bool {
    let accepted = request.get(ACCEPT).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains(EVENTS))
}

/// Returns a stream of events, with the header that makes nginx pass each event on at once.
pub(crate) fn events(body: Body) -> Response {
    let mut response = new(EVENTS, body);
    (response.headers_mut()).insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Returns the event that ends a stream, after which a reader should connect again in a second.
pub(crate) fn last_event(problem: &Problem) -> Bytes {
    format!(
        "retry: 1000\nevent: problem\ndata: {}\n\n",
        problem.to_json()
    )
    .into()
}

/// Returns the response to a request with these headers that has failed.
pub(crate) fn refusal(problem: Problem, request: &HeaderMap) -> Response {
    // An `EventSource` connects again after a stream has ended, but never after a status other than 200.
    let is_of_reader = request
        .get(ACCEPT)
        .is_some_and(|accepted| accepted == EVENTS);
    if is_of_reader && [BUSY, UNAVAILABLE].contains(problem.kind) {
        return events(Body::Whole(Some(last_event(&problem))));
    }
    let text = problem.to_json() + "\n";
    let mut response = new(problem::MEDIA_TYPE, Body::Whole(Some(text.into())));
    *response.status_mut() = problem.kind.status;
    if *problem.kind == UNAUTHORIZED {
        // RFC 6750 gives no error code to a request without credentials.
        let challenge = match request.contains_key(AUTHORIZATION) {
            true => r#"Bearer realm="quorate", error="invalid_token""#,
            false => r#"Bearer realm="quorate""#,
        };
        response
            .headers_mut()
            .insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    if *problem.kind == BUSY {
        response.headers_mut().insert(RETRY_AFTER, 1.into());
    }
    response
}
