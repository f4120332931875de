//! The routes of the admin port and their responses.

use serde::Serialize;
use serde_json::json;

use crate::access::Request;
use crate::console::{self, groups::Selection};
use crate::reading::Reading;
use crate::service::State;
use crate::summary::Summary;
use crate::watch::{Verdict, Watch};
use crate::words::timestamp;
use crate::{json, lock, metrics};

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

/// Returns whether the response needs the peers' summaries. Every console page does, because it
/// shows the verdict on the whole cluster.
pub(crate) fn shows_peers(request: &Request<'_>) -> bool {
    console::PAGES.iter().any(|page| page.0 == request.path)
}

pub(crate) fn costly(request: &Request<'_>, state: &State) -> Response {
    let monitor = lock(&state.monitor).clone();
    let watch = lock(&state.watch);
    match request.path {
        "/metrics" => Response::ok("text/plain; version=0.0.4", metrics::render(&watch)),
        "/status" => Response::ok("application/json", status(&watch)),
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
                "the paths are /, /live, /ready, /metrics, /status, /status/groups and /status/bank",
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
        reading: &'a Reading,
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
