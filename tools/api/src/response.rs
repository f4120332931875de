//! Builds HTTP responses, whose body is complete or a stream of events.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use hyper::header::{
    ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER,
    WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use serde_json::Value;
use tokio::sync::mpsc::Receiver;

use crate::budget::Share;
use crate::limits::{REPLY_BYTES_MAX, REQUEST_BYTES};
use crate::problem::{self, BUSY, Problem, TOO_LARGE, UNAUTHORIZED, UNAVAILABLE};

pub(crate) const JSON: &str = "application/json";
pub(crate) const EVENTS: &str = "text/event-stream";
/// Events are always UTF-8, but some HTTP libraries read a text without a charset as Latin-1.
const EVENTS_IN_UTF_8: &str = "text/event-stream; charset=utf-8";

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

/// The JSON of a reply whose size is not known in advance. Memory is reserved from the budget before each growth of the
/// text.
pub(crate) struct Reply {
    text: Vec<u8>,
    share: Share,
    /// The part of the reserved memory that the request needs in addition to the reply's text.
    working: usize,
}

impl Reply {
    /// Begins a reply whose memory is added to this share of the budget.
    pub(crate) const fn new(share: Share) -> Self {
        Self {
            text: Vec::new(),
            working: share.amount(),
            share,
        }
    }

    /// Reserves memory for this much text now, so that a lack of memory refuses a write before it is executed and
    /// not afterwards.
    pub(crate) fn expecting(mut self, bytes: usize) -> Result<Self, Problem> {
        self.share.grow_to(self.working + bytes).map(|()| self)
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), Problem> {
        let length = self.text.len() + bytes.len();
        if length > REPLY_BYTES_MAX {
            let most = REPLY_BYTES_MAX >> 20;
            return Err(TOO_LARGE.because(format!(
                "the reply would have more than {most} MiB; ask for fewer rows"
            )));
        }
        if length > self.text.capacity() {
            let capacity = REPLY_BYTES_MAX.min(length + length / 4 + 1024);
            self.share.grow_to(self.working + capacity)?;
            self.text.reserve_exact(capacity - self.text.len());
        }
        self.text.extend_from_slice(bytes);
        Ok(())
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.text.len()
    }

    pub(crate) fn truncate(&mut self, bytes: usize) {
        self.text.truncate(bytes);
    }

    pub(crate) fn push_value(&mut self, value: &Value) -> Result<(), Problem> {
        struct Sink<'a>(&'a mut Reply, Result<(), Problem>);

        impl io::Write for Sink<'_> {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.1 = self.0.push(bytes);
                match self.1 {
                    Ok(()) => Ok(bytes.len()),
                    Err(_) => Err(io::ErrorKind::OutOfMemory.into()),
                }
            }

            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }

        let mut sink = Sink(self, Ok(()));
        crate::details::write(&mut sink, value).or(sink.1)
    }

    /// Returns a response with this text. The reserved memory must already cover the text.
    pub(crate) fn finish_with(self, mut text: Vec<u8>) -> Response {
        text.push(b'\n');
        json(text, self.share)
    }

    /// Returns the response, and releases all reserved memory except the memory for the response's text.
    pub(crate) fn finish(mut self) -> Result<Response, Problem> {
        self.push(b"\n")?;
        self.share.shrink_to(REQUEST_BYTES + self.text.capacity());
        Ok(json(self.text, self.share))
    }
}

pub(crate) fn wants_events(request: &HeaderMap) -> bool {
    let accepted = request.get(ACCEPT).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains(EVENTS))
}

/// Returns a stream of events, with the header that makes nginx pass each event on at once.
pub(crate) fn events(body: Body) -> Response {
    let mut response = new(EVENTS_IN_UTF_8, body);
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

/// Returns the error response for a failed request. `request` holds the request's headers.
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
