//! Names a node's slowest requests, and exports them in Chrome's Trace Event Format, which Perfetto and
//! `chrome://tracing` read.
//!
//! Each request appears as a process with two tracks: its stages, and what its core did meanwhile. All
//! begin at the time 0, so that they can be compared.

use engine::access::{NAMED, core_operations};
use engine::clock::SystemClock;
use engine::gateway::once::LEDGER_ONCE;
use engine::ledger::operations::Operation;
use engine::monitor::slow::{ACTIVITIES, SlowRequest};
use serde_json::{Map, Value, json};

use crate::words::{display_nanos, timestamp};

/// Returns the name of a request's operation, or its number if neither the ledger nor the core knows it.
pub(crate) fn operation(request: &SlowRequest) -> String {
    let number = request.operation;
    operation_name(number).unwrap_or_else(|| format!("operation {number}"))
}

fn operation_name(number: u8) -> Option<String> {
    let of_core = match number {
        core_operations::REGISTER => "register",
        core_operations::SESSION_OF => "session_of",
        core_operations::NODES => "nodes",
        core_operations::ORDER => "order",
        core_operations::UNFINISHED => "unfinished",
        core_operations::ENTRIES => "entries",
        // This request wraps another operation, which is not recorded.
        NAMED => "request under the rules",
        _ => {
            let once =
                (LEDGER_ONCE.iter()).find(|once| [once.operation, once.told].contains(&number));
            let row = Operation::find(once.map_or(number, |once| once.inner))?;
            return Some(row.name.to_lowercase());
        }
    };
    Some(of_core.to_owned())
}

/// Returns the group that answered a request, or `None` if the core answered it directly.
pub(crate) fn group(request: &SlowRequest) -> Option<u64> {
    Some(request.group).filter(|group| *group != net::request::CORE)
}

/// Returns the wall-clock time at which a request began.
pub(crate) fn began(request: &SlowRequest) -> String {
    timestamp(
        SystemClock
            .wall()
            .saturating_sub(SystemClock.now().since(request.began)),
    )
}

/// Returns the nanoseconds for which the core did each thing during a request, the longest first.
pub(crate) fn meanwhile(request: &SlowRequest) -> Vec<(&'static str, u64)> {
    let known = request.activity_ns.iter().sum::<u64>() + request.unrecorded_ns;
    let waited = request.ended.since(request.began).saturating_sub(known);
    let names = ACTIVITIES.iter().map(|activity| activity.name());
    let mut all = Vec::from_iter(names.zip(request.activity_ns));
    all.extend([("waiting", waited), ("not recorded", request.unrecorded_ns)]);
    all.retain(|(_, nanos)| *nanos > 0);
    all.sort_by_key(|(_, nanos)| std::cmp::Reverse(*nanos));
    all
}

pub(crate) fn trace(requests: &[(u16, SlowRequest)]) -> String {
    let mut events = Vec::new();
    for (process, (core, request)) in (1..).zip(requests) {
        let (operation, took) = (
            operation(request),
            display_nanos(request.ended.since(request.began)),
        );
        let location =
            group(request).map_or_else(String::new, |group| format!(" in group {group}"));
        let title = format!("{took}: {operation}{location} at {}", began(request));
        for (kind, track, name) in [
            ("process_name", 0, title),
            ("thread_name", 1, "request".to_owned()),
            ("thread_name", 2, format!("core {core}")),
        ] {
            events.push(json!({ "ph": "M", "name": kind, "pid": process, "tid": track, "args": { "name": name } }));
        }
        let micros = |nanos: u64| nanos as f64 / 1e3;
        let span = |track: u32, name: &str, from: u64, to: u64| {
            let (start, length) = (
                from.saturating_sub(request.began.0),
                to.saturating_sub(from),
            );
            json!({ "ph": "X", "name": name, "pid": process, "tid": track, "ts": micros(start), "dur": micros(length) })
        };
        let total = |(name, nanos)| (format!("core {name}, us"), Value::from(micros(nanos)));
        let mut whole = span(1, &operation, request.began.0, request.ended.0);
        whole["args"] = Map::from_iter(meanwhile(request).into_iter().map(total)).into();
        events.push(whole);
        events.extend(
            request
                .stages
                .iter()
                .map(|(stage, from, to)| span(1, stage.name(), from.0, to.0)),
        );
        events.extend(
            request
                .activities
                .iter()
                .map(|(what, from, to)| span(2, what.name(), from.0, to.0)),
        );
    }
    json!({ "traceEvents": events, "displayTimeUnit": "ms" }).to_string()
}

#[test]
fn every_operation_of_a_core_has_a_name() {
    for number in core_operations::RESERVED {
        assert!(operation_name(*number).is_some(), "{number}");
    }
}
