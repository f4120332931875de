//! The routes of the admin port and their responses.

use std::io::{self, ErrorKind};
use std::time::Duration;

use node::config::clock::SystemClock;
use node::monitor::Monitor;
use node::monitor::front_ends::trace_id;
use node::monitor::histograms::write_log;
use rustix::time::ClockId;
use serde::Serialize;
use serde_json::json;
use tokio::sync::Semaphore;

use crate::access::Request;
use crate::console::{self, groups::Selection};
use crate::reading::NodeReading;
use crate::service::{State, spawn};
use crate::summary::Summary;
use crate::watch::{Verdict, Watch};
use crate::words::timestamp;
use crate::{json, lock, metrics, profiler, slow_requests};

pub(crate) struct Response {
    pub(crate) status: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) body: String,
}

impl Response {
    fn ok(kind: &'static str, body: impl Into<String>) -> Self {
        Self {
            status: "200 OK",
            kind,
            body: body.into(),
        }
    }

    pub(crate) fn plain(status: &'static str, line: &str) -> Self {
        Self {
            status,
            kind: "text/plain",
            body: format!("{line}\n"),
        }
    }

    fn check(against: Option<String>) -> Self {
        against.map_or_else(
            || Self::plain("200 OK", "ok"),
            |why| Self::plain("503 Service Unavailable", &why),
        )
    }
}

/// Answers the routes that cost almost nothing and are exempt from the rate limit. Returns `None`
/// for all others.
pub(crate) fn cheap(request: &Request<'_>, state: &State) -> Option<Response> {
    Some(match request.path {
        "/live" => Response::check(lock(&state.watch).dead()),
        "/ready" => Response::check(lock(&state.watch).unready()),
        "/console.css" => Response::ok("text/css", include_str!("../assets/console.css")),
        "/console.js" => Response::ok("text/javascript", include_str!("../assets/console.js")),
        "/icon.svg" => Response::ok("image/svg+xml", include_str!("../assets/icon.svg")),
        _ => return None,
    })
}

/// Returns the parameter `seconds`, or the response that refuses it.
fn seconds(request: &Request<'_>) -> Result<Option<Duration>, Response> {
    match request.parameter("seconds").map(str::parse) {
        None => Ok(None),
        Some(Ok(seconds @ 1..=profiler::SECONDS_MAX)) => Ok(Some(Duration::from_secs(seconds))),
        Some(_) => {
            let most = profiler::SECONDS_MAX;
            let why = format!("seconds must be a whole number from 1 to {most}");
            Err(Response::plain("400 Bad Request", &why))
        }
    }
}

/// Runs work that blocks on a thread of its own.
async fn apart<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, done) = tokio::sync::oneshot::channel();
    // The send fails if the connection was closed to make room for a newer one.
    spawn(name, move || drop(sender.send(work())))?;
    done.await.map_err(io::Error::other)
}

/// Takes a profile for the number of seconds that the request names.
pub(crate) async fn profile(request: &Request<'_>) -> Response {
    let duration = match seconds(request) {
        Ok(duration) => duration.unwrap_or(Duration::from_secs(10)),
        Err(refusal) => return refusal,
    };
    let taken = apart("profile", move || profiler::take(duration)).await;
    match taken.flatten() {
        Ok(folded) => Response::ok("text/plain", folded),
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            Response::plain("409 Conflict", &error.to_string())
        }
        Err(error) => Response::plain(
            "500 Internal Server Error",
            &format!("the system refuses to sample threads: {error}"),
        ),
    }
}

/// Returns the node's histograms as an interval log, and the nanoseconds of processor time that the work took.
///
/// The histograms cover the time since the node started, or the number of seconds that the request names.
pub(crate) async fn histograms(request: &Request<'_>, state: &State) -> (Response, u64) {
    static READERS: Semaphore = Semaphore::const_new(4);
    let duration = match seconds(request) {
        Ok(duration) => duration,
        Err(refusal) => return (refusal, 0),
    };
    let Ok(permit) = READERS.try_acquire() else {
        let why = "four requests for histograms are running; repeat this one later";
        return (Response::plain("429 Too Many Requests", why), 0);
    };
    let monitor = lock(&state.monitor).clone();
    let started = lock(&state.watch).started_wall;
    let done = apart("histograms", move || {
        let log = interval_log(&monitor, started, duration);
        drop(permit);
        (log, metrics::cpu_ns(ClockId::ThreadCPUTime))
    });
    let (log, work_ns) = done.await.unwrap_or_default();
    let why = "the node is starting, or one of its cores does not run";
    let unavailable = || Response::plain("503 Service Unavailable", why);
    (
        log.map_or_else(unavailable, |log| Response::ok("text/plain", log)),
        work_ns,
    )
}

#[expect(clippy::disallowed_methods, reason = "the request names the time")]
fn interval_log(monitor: &Monitor, mut began: u64, duration: Option<Duration>) -> Option<String> {
    let mut all = monitor.histograms()?;
    if let Some(duration) = duration {
        began = SystemClock.wall();
        std::thread::sleep(duration);
        all = monitor.histograms()?.since(&all)?;
    }
    let (length, mut log) = (SystemClock.wall().saturating_sub(began), Vec::new());
    write_log(&mut log, began, all.into_intervals(0, length)).ok()?;
    String::from_utf8(log).ok()
}

/// Returns whether the response needs the peers' summaries. Every console page does, because it
/// shows the verdict on the whole cluster.
pub(crate) fn shows_peers(request: &Request<'_>) -> bool {
    console::PAGES.iter().any(|page| page.0 == request.path)
}

/// Exports the slowest requests. With a `traceparent`, it exports the HTTP requests of that trace, and
/// the cores' slow requests that overlap them in time.
fn trace(request: &Request<'_>, monitor: &Monitor) -> Response {
    let Ok(trace) = (request.parameter("traceparent"))
        .map(|header| trace_id(header).ok_or(()))
        .transpose()
    else {
        let why = "traceparent must be a header as in W3C Trace Context, with 55 characters";
        return Response::plain("400 Bad Request", why);
    };
    let whole = monitor.front_ends().slowest(trace, SystemClock.now());
    let mut of_cores = monitor.slow_requests();
    if trace.is_some() {
        if whole.is_empty() {
            let why = "no slow request of the last ten minutes at this node has this trace id";
            return Response::plain("404 Not Found", why);
        }
        of_cores.retain(|(_, part)| {
            (whole.iter()).any(|one| part.began < one.ended && one.began() < part.ended)
        });
    }
    Response::ok(
        "application/json",
        slow_requests::trace(monitor, &of_cores, &whole),
    )
}

pub(crate) fn costly(request: &Request<'_>, state: &State) -> Response {
    let monitor = lock(&state.monitor).clone();
    let watch = lock(&state.watch);
    match request.path {
        "/metrics" => Response::ok("text/plain; version=0.0.4", metrics::render(&watch)),
        "/status" => Response::ok("application/json", status(&watch)),
        "/trace" => trace(request, &monitor),
        "/status/bank" => match &watch.reading.bank {
            Some(bank) => Response::ok("application/json", json::write(&**bank)),
            None => Response::plain(
                "404 Not Found",
                "this node is in no region, or is still starting",
            ),
        },
        "/status/groups" => match Selection::of(request, &monitor) {
            Ok(selection) => Response::ok("application/json", groups(&selection)),
            Err(why) => Response::plain("400 Bad Request", why),
        },
        _ => match console::page(request, &watch, &state.peers.known(), &monitor) {
            Some(page) => Response::ok("text/html", page),
            None => Response::plain(
                "404 Not Found",
                "the paths are /, /live, /ready, /metrics, /histograms, /profile, /trace, /status, /status/groups and /status/bank",
            ),
        },
    }
}

pub(crate) fn status(watch: &Watch) -> String {
    #[derive(Serialize)]
    struct Status<'a> {
        schema_version: u32,
        time: String,
        started: String,
        cluster: u64,
        verdict: Verdict,
        failures_tolerated: Option<i32>,
        #[serde(flatten)]
        summary: Summary,
        #[serde(flatten)]
        reading: &'a NodeReading,
    }
    json::write(&Status {
        schema_version: 1,
        time: timestamp(watch.wall),
        started: timestamp(watch.started_wall),
        cluster: watch.reading.identity.cluster,
        verdict: watch.verdict(),
        failures_tolerated: watch.failures_tolerated().filter(|spare| *spare >= 0),
        summary: Summary {
            stages: Vec::new(),
            ..watch.summary()
        },
        reading: &watch.reading,
    })
}

fn groups(selection: &Selection) -> String {
    let rows = selection.rows.iter().map(|row| {
        let tables = row.tables.iter().flatten();
        let tables = tables.map(|table| json!({ "name": table.name, "rows": table.rows, "rows_max": table.rows_max }));
        json!({
            "group": row.group, "leader": row.leader, "term": row.term, "commit": row.commit, "applied": row.applied,
            "damaged": row.is_damaged, "log_bytes": row.log_bytes, "tables": tables.collect::<Vec<_>>(),
        })
    });
    json::write(
        &json!({ "schema_version": 1, "groups": rows.collect::<Vec<_>>(), "next": selection.next }),
    )
}
