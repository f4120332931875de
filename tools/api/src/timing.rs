//! Records how long a request takes from the arrival of its head in the socket until its reply is ready.

pub(crate) mod socket;

use engine::clock::{SystemClock, Time};
use engine::monitor::front_ends::{FrontEnds, RequestKind, Stages, TimedRequest, trace_id};
use hyper::http::request::Parts;

use crate::handler::header;
use crate::routes::{Form, Route};

/// The times of a request in progress. They are recorded when this is dropped, so a request counts even if
/// its client hangs up before the reply.
pub(crate) struct Timing<'a> {
    request: &'a Parts,
    front_ends: &'a FrontEnds,
    stages: Stages,
    /// The request's route, once it is known.
    pub(crate) route: Option<&'static Route>,
}

impl<'a> Timing<'a> {
    pub(crate) fn begin(request: &'a Parts, arrived: Time, front_ends: &'a FrontEnds) -> Self {
        Self {
            request,
            front_ends,
            stages: Stages::new("body", SystemClock.now()).after_arrival(arrived, 1),
            route: None,
        }
    }

    /// Notes that the request has been read and decoded.
    pub(crate) fn has_body(&mut self) {
        self.stages.begin("cluster", SystemClock.now());
    }
}

impl Drop for Timing<'_> {
    /// Records the times. It skips requests without a route, and reads of the stream of changes, which wait on purpose.
    fn drop(&mut self) {
        let Some(route) = self.route else {
            return;
        };
        let kind = match route.form {
            Form::Changes => return,
            _ if route.writes() => RequestKind::HttpWrite,
            _ => RequestKind::HttpRead,
        };
        let mut timed = TimedRequest::new(kind, route.operation, self.stages, SystemClock.now());
        timed.trace = header(self.request, "traceparent").and_then(trace_id);
        self.front_ends.record(timed);
    }
}
