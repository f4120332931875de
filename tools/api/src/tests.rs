//! Checks that every route stays within its memory budget, with its largest requests and replies.
//!
//! - At no allocation may the API's threads have more memory than the budgets have granted.
//! - No request may be charged more than one client may use, because it would get 429 for ever.

mod books;
mod meter;
mod requests;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};

use engine::TestLedger;
use engine::security::Security;

use crate::Api;
use crate::budget::Budget;
use crate::clients::Clients;
use crate::handler::Handler;
use crate::limits::{BODY_BYTES_MAX, CONNECTIONS_MAX, HEAD_BYTES_MAX, MEMORY_BYTES_MAX, ROWS_MAX};
use crate::listener::{self, Port, Service};
use crate::routes::{Form, ROUTES, Route};
use crate::stopping::Stopper;

/// The allowance for the buffers of a connection and of a pooled client. Connections and pooled clients are limited by
/// count, not by the memory budget.
const CONNECTION_BYTES: usize = 6 * HEAD_BYTES_MAX;
const EVENTS: &str = "Accept: text/event-stream\r\n";

#[test]
fn every_route_is_charged_for_its_memory() {
    check_routes(200, BODY_BYTES_MAX / 32);
}

#[test]
#[ignore = "slow"]
fn every_route_is_charged_for_its_memory_at_the_limits() {
    check_routes(ROWS_MAX, BODY_BYTES_MAX);
}

/// Checks all routes with lists of up to `rows` rows, and with malformed bodies of this size.
fn check_routes(rows: usize, body_bytes: usize) {
    // The allocator's counters are global, so only one test may run at a time.
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let ledger = TestLedger::start().expect("it starts");
    books::fill(ledger.server(), rows);
    let (address, _runtime, _api) = serve(&ledger);
    let (costly, mut faults) = (requests::costly_bodies(rows, body_bytes), Vec::new());
    for route in ROUTES {
        let mut check = |target: &str, header: &str, body: &str, objects: Option<usize>| {
            let head = format!("{} {target} HTTP/1.1\r\n{header}", route.method());
            let (reply, peaks) = meter::measure(|| exchange(address, &head, body, rows));
            println!(
                "{head:?}: {} bytes, {} in reply, {peaks:?}",
                body.len(),
                reply.len()
            );
            let found = fault(route, &reply, &peaks, objects);
            faults.extend(
                found.map(|fault| format!("{head} {:?}: {fault}", &body[..body.len().min(60)])),
            );
        };
        let (targets, body) = (
            requests::targets(route, rows),
            requests::valid_body(route, rows),
        );
        for target in &targets {
            check(target, "", &body, Some(requests::objects(route, rows)));
            if matches!(route.form, Form::Changes) {
                check(target, EVENTS, "", Some(rows));
            }
        }
        for body in costly.iter().filter(|_| route.method() != "GET") {
            check(&targets[0], "", body, None);
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Returns what is wrong with a request's reply or memory use, if anything. A valid request must return at least `rows`
/// objects.
fn fault(route: &Route, reply: &[u8], peaks: &meter::Peaks, rows: Option<usize>) -> Option<String> {
    let status = String::from_utf8_lossy(reply.get(9..12).unwrap_or_default());
    let objects = reply.iter().filter(|byte| **byte == b'{').count();
    let is_answered = match rows {
        Some(rows) => status == "200" && objects >= rows,
        None => ["200", "400", "413", "422"].contains(&&*status),
    };
    let half = MEMORY_BYTES_MAX / if route.writes() { 1 } else { 2 };
    if !is_answered {
        let end = String::from_utf8_lossy(&reply[reply.len().saturating_sub(300)..]);
        return Some(format!("it got {status} with {objects} objects: {end}"));
    }
    (peaks.uncharged > CONNECTION_BYTES || peaks.charged > half).then(|| format!("{peaks:?}"))
}

/// Serves the API on threads whose allocations are counted.
fn serve(ledger: &TestLedger) -> (SocketAddr, tokio::sync::oneshot::Sender<()>, Api) {
    let (server, (stopper, stop, work)) = (ledger.server(), Stopper::new());
    let mut api = Api {
        stops: Vec::new(),
        stopper,
    };
    // The ledger clients limit their own memory, so none of them runs on a metered thread.
    let unmetered = api.spawn(0).expect("it starts");
    let clients = Clients::new(server, &Security::default(), &[unmetered]).expect("they connect");
    let handler = Handler::new(clients, server.front_ends(), stop.clone(), false);
    let port = Arc::new(Port {
        service: Service::Node(Arc::new(handler)),
        tls: None,
        tokens: None,
        users: None,
        trusts_proxies: false,
        connections: Budget::new(CONNECTIONS_MAX, "too many connections are open"),
        stop: stop.clone(),
    });
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    socket.set_nonblocking(true).expect("it is a socket");
    let address = socket.local_addr().expect("it is bound");
    let (running, ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        meter::meter_this_thread();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder
            .enable_all()
            .on_thread_start(meter::meter_this_thread)
            .build();
        runtime.expect("it starts").block_on(async {
            let (thread, streams) = tokio::sync::mpsc::channel(1);
            let socket = tokio::net::TcpListener::from_std(socket).expect("it is a socket");
            tokio::spawn(listener::receive(streams, port, work));
            tokio::spawn(listener::accept(socket, vec![thread], stop));
            _ = ended.await;
        });
    });
    (address, running, api)
}

/// Sends a request, and returns the response. If the response is a stream, it disconnects after `rows` events.
fn exchange(address: SocketAddr, head: &str, body: &str, rows: usize) -> Vec<u8> {
    let mut socket = TcpStream::connect(address).expect("it listens");
    let length = body.len();
    let headers =
        format!("Connection: close\r\nContent-Type: application/json\r\nContent-Length: {length}");
    let request = format!("{head}{headers}\r\n\r\n{body}");
    socket
        .write_all(request.as_bytes())
        .expect("it reads the request");
    let (mut reply, mut buffer, mut events) = (Vec::new(), vec![0; 1 << 20], 0);
    while events < rows
        && let Ok(count @ 1..) = socket.read(&mut buffer)
    {
        reply.extend_from_slice(&buffer[..count]);
        if head.contains(EVENTS) {
            events += buffer[..count]
                .array_windows()
                .filter(|pair| *pair == b"\n\n")
                .count();
        }
    }
    reply
}
