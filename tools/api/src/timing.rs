//! Records how long a request takes from the arrival of its head until its reply is ready.

use engine::clock::SystemClock;
use engine::monitor::front_ends::{FrontEnds, RequestKind, Stages, TimedRequest, trace_id};
use hyper::http::request::Parts;

use crate::routes::{Form, Route};

/// The times of a request in progress.
pub(crate) struct Timing {
    stages: Stages,
    /// The request's route, once it is known.
    pub(crate) route: Option<&'static Route>,
}

impl Timing {
    pub(crate) fn begin() -> Self {
        Self {
            stages: Stages::new("body", SystemClock.now()),
            route: None,
        }
    }

    /// Notes that the request has been read and decoded.
    pub(crate) fn has_body(&mut self) {
        self.stages.begin("cluster", SystemClock.now());
    }

    /// Records the request's times. Skips a request without a route, and a read of the stream of
    /// changes, which waits on purpose.
    pub(crate) fn end(self, request: &Parts, front_ends: &FrontEnds) {
        let Some(route) = self.route else {
            return;
        };
        let kind = match route.form {
            Form::Changes => return,
            Form::Write(..) => RequestKind::HttpWrite,
            _ => RequestKind::HttpRead,
        };
        let mut timed = TimedRequest::new(kind, route.operation, self.stages, SystemClock.now());
        timed.trace =
            (request.headers.get("traceparent")).and_then(|header| trace_id(header.to_str().ok()?));
        front_ends.record(timed);
    }
}
