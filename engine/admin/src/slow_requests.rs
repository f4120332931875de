//! Names a node's slowest requests, and exports them in Chrome's Trace Event Format, which Perfetto and
//! `chrome://tracing` read.
//!
//! Each request appears as a process with a track for its stages. A request to a core has further tracks, which show
//! what the core did meanwhile and when it did not run. A request to the gateway or the HTTP API has no such tracks.
//! All requests begin at the time 0, so that they can be compared.

use node::config::clock::SystemClock;
use node::monitor::Monitor;
use node::monitor::front_ends::TimedRequest;
use node::monitor::slow::{ACTIVITIES, Cause, SlowRequest};
use serde_json::{Map, Value, json};

use crate::words::{display_nanos, timestamp};

/// The label for the time in which a core had work but did not run.
const NOT_RUNNING: &str = "not running";

/// Returns the name of a request's operation, or its number if neither the application nor the core knows it.
pub(crate) fn operation(monitor: &Monitor, number: u8) -> String {
    let name = monitor.application().and_then(|it| it.name_of(number));
    name.unwrap_or_else(|| format!("operation {number}"))
}

/// Says in words why a request was slow.
pub(crate) fn cause(monitor: &Monitor, request: &SlowRequest) -> String {
    match &request.cause {
        Cause::Paused => "paused core".to_owned(),
        Cause::Disk => "slow disk".to_owned(),
        Cause::Follower(Some(node)) => format!("slow follower: node {node}"),
        Cause::Follower(None) => "slow follower".to_owned(),
        Cause::Query {
            operation: number,
            caller,
        } => {
            format!("long query: {} by {caller}", operation(monitor, *number))
        }
        Cause::Busy(activity) => format!("busy core: {}", activity.name()),
        Cause::Client => "slow client or network".to_owned(),
        _ => "waiting".to_owned(),
    }
}

/// Returns the group that answered a request, or `None` if the core answered it directly.
pub(crate) fn group(request: &SlowRequest) -> Option<u64> {
    Some(request.group).filter(|group| *group != net::request::CORE)
}

/// Returns the wall-clock time of an instant that lies this many nanoseconds in the past.
pub(crate) fn ago(nanos: u64) -> String {
    timestamp(SystemClock.wall().saturating_sub(nanos))
}

/// Returns the nanoseconds that the core spent on each activity during a request, the longest first.
pub(crate) fn meanwhile(request: &SlowRequest) -> Vec<(&'static str, u64)> {
    let known =
        request.activity_ns.iter().sum::<u64>() + request.unrecorded_ns + request.absent_ns();
    let waited = request.ended.since(request.began).saturating_sub(known);
    let names = ACTIVITIES.iter().map(|activity| activity.name());
    let mut all = Vec::from_iter(names.zip(request.activity_ns));
    all.extend([("waiting", waited), ("not recorded", request.unrecorded_ns)]);
    all.push((NOT_RUNNING, request.absent_ns()));
    all.retain(|(_, nanos)| *nanos > 0);
    all.sort_by_key(|(_, nanos)| std::cmp::Reverse(*nanos));
    all
}

/// The events of one request in a trace.
struct Process {
    number: usize,
    /// The start of the request on the monotonic clock.
    began: u64,
    events: Vec<Value>,
}

fn micros(nanos: u64) -> f64 {
    nanos as f64 / 1e3
}

impl Process {
    /// Begins the events of a request. Track 1 gets one span with these arguments, which covers the
    /// whole request.
    fn new(number: usize, what: &str, location: &str, times: [u64; 2], arguments: Value) -> Self {
        let [began, ended] = times;
        let mut process = Self {
            number,
            began,
            events: Vec::new(),
        };
        let (took, at) = (
            display_nanos(ended.saturating_sub(began)),
            ago(SystemClock.now().0.saturating_sub(began)),
        );
        process.name(
            "process_name",
            0,
            &format!("{took}: {what}{location} at {at}"),
        );
        process.name("thread_name", 1, "request");
        process.span(1, what, began, ended)["args"] = arguments;
        process
    }

    fn name(&mut self, kind: &str, track: u32, name: &str) {
        self.events.push(
            json!({ "ph": "M", "name": kind, "pid": self.number, "tid": track, "args": { "name": name } }),
        );
    }

    fn span(&mut self, track: u32, name: &str, from: u64, to: u64) -> &mut Value {
        let (start, length) = (from.saturating_sub(self.began), to.saturating_sub(from));
        self.events.push_mut(
            json!({ "ph": "X", "name": name, "pid": self.number, "tid": track, "ts": micros(start), "dur": micros(length) }),
        )
    }

    fn of_core(monitor: &Monitor, number: usize, core: u16, request: &SlowRequest) -> Self {
        let location =
            group(request).map_or_else(String::new, |group| format!(" in group {group}"));
        let total = |(name, nanos)| (format!("core {name}, us"), Value::from(micros(nanos)));
        let mut totals = Map::from_iter(meanwhile(request).into_iter().map(total));
        let thread = request.thread_ns.map(micros);
        totals.insert("thread's own time, us".to_owned(), thread.into());
        totals.insert("cause".to_owned(), cause(monitor, request).into());
        totals.insert("caller".to_owned(), request.caller.clone().into());
        let (what, times) = (
            operation(monitor, request.operation),
            [request.began.0, request.ended.0],
        );
        let mut process = Self::new(number, &what, &location, times, totals.into());
        process.name("thread_name", 2, &format!("core {core}"));
        for (stage, from, to) in &request.stages {
            process.span(1, stage.name(), from.0, to.0);
        }
        for (activity, from, to) in &request.activities {
            process.span(2, activity.name(), from.0, to.0);
        }
        if !request.absences.is_empty() {
            process.name("thread_name", 3, &format!("pauses of core {core}"));
        }
        for (from, to) in &request.absences {
            process.span(3, NOT_RUNNING, from.0, to.0);
        }
        process
    }

    fn of_front_end(monitor: &Monitor, number: usize, request: &TimedRequest) -> Self {
        let location = format!(" as {}", request.kind.name());
        let (what, times) = (
            operation(monitor, request.operation),
            [request.began().0, request.ended.0],
        );
        let trace = json!({ "trace id": trace_id(request) });
        let mut process = Self::new(number, &what, &location, times, trace);
        for (stage, from, to) in request.stages() {
            process.span(1, stage, from.0, to.0);
        }
        process
    }
}

/// Returns the caller's trace id as it stands in a `traceparent`.
pub(crate) fn trace_id(request: &TimedRequest) -> Option<String> {
    request.trace.map(|trace| format!("{trace:032x}"))
}

pub(crate) fn trace(
    monitor: &Monitor,
    of_cores: &[(u16, SlowRequest)],
    whole: &[TimedRequest],
) -> String {
    let mut events = Vec::new();
    for (number, (core, request)) in (1..).zip(of_cores) {
        events.extend(Process::of_core(monitor, number, *core, request).events);
    }
    for (number, request) in (1 + of_cores.len()..).zip(whole) {
        events.extend(Process::of_front_end(monitor, number, request).events);
    }
    json!({ "traceEvents": events, "displayTimeUnit": "ms" }).to_string()
}
