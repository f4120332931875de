//! Tests what the API's clients and the readers of the change stream see during a clean stop and during
//! an outage.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::json;

use super::client::{Http, JSON};
use super::{open_accounts, transfer};
use crate::cluster::Cluster;
use crate::processes::{KillOnDrop, until};

const EVENTS: &str = "Accept: text/event-stream\r\n";

#[test]
fn a_clean_stop_answers_every_request_that_has_begun() {
    let mut cluster = Cluster::of(3).with_http().started();
    let api = cluster.ports[0].http;
    let [mut idle, mut stream, mut slow, mut waiting] = [(); 4].map(|()| Http::to(api));
    open_accounts(&mut idle);
    cluster.kill(2);
    stream
        .send("GET /v1/changes", EVENTS, "")
        .expect("it is open");
    let (_, headers, _) = stream.receive_whole().expect("the stream opens");
    assert_eq!(headers["x-accel-buffering"], "no");
    // The response `100 Continue` shows that the node has begun to handle the request.
    let begin = |http: &mut Http, query: &str, id: u64| {
        let body = json!([transfer(id, 1, 2, 5, 1)]).to_string();
        let headers = format!(
            "{JSON}Expect: 100-continue\r\nContent-Length: {}\r\n",
            body.len()
        );
        assert_eq!(
            http.request(&format!("POST /v1/transfers?{query}"), &headers, "")
                .0,
            100
        );
        body
    };
    let finish = |http: &mut Http, body: String| {
        std::io::Write::write_all(http.0.get_mut(), body.as_bytes()).expect("it is open");
    };
    let third_copy = begin(&mut waiting, "copies=3&timeout_ms=60000", 10);
    finish(&mut waiting, third_copy);
    let late_body = begin(&mut slow, "timeout_ms=60000", 11);

    cluster.signal(0, Signal::TERM);
    until("the port is closed", || TcpStream::connect(api).is_err());
    finish(&mut slow, late_body);
    let (status, headers, _) = slow.receive_whole().expect("an answer");
    // If the machine stalls for five seconds, the stopping node abandons this write too, with status 504.
    assert!([200, 504].contains(&status) && headers["connection"] == "close");
    let (status, problem) = waiting.receive().expect("an answer");
    assert!(
        status == 504 && problem.to_string().contains("is stopping"),
        "{problem}"
    );
    assert!(idle.line().is_err());
    assert!(cluster.wait(0).expect("it is ours").success());
}

#[test]
#[ignore = "slow"]
fn readers_of_changes_outlast_an_outage() {
    let mut cluster = Cluster::of(3).with_http().started();
    let mut http = Http::of(&cluster, 0);
    open_accounts(&mut http);
    http.post("/v1/transfers", &json!([transfer(10, 1, 2, 5, 1)]));
    let mut readers = ["--all", "--ledger=1"].map(|flag| {
        let line = format!(
            "changes {flag} --follow --timeout=3s --addresses {}",
            cluster.at()
        );
        let mut command = cluster.local().command(&line);
        command
            .env("QUORATE_LOG", "warn")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut reader = KillOnDrop(command.spawn().expect("the binary runs"));
        let (out, log) = (reader.0.stdout.take(), reader.0.stderr.take());
        let (out, log) = out.zip(log).expect("both are piped");
        (
            BufReader::new(out).lines(),
            BufReader::new(log).lines(),
            reader,
        )
    });
    let has_payment =
        |line: std::io::Result<String>| line.is_ok_and(|line| line.contains("single_phase"));
    assert!(readers.iter_mut().all(|(out, ..)| out.any(has_payment)));

    (1..3).for_each(|node| cluster.kill(node));
    let waits = |line: std::io::Result<String>| {
        line.is_ok_and(|line| line.contains("waiting for the cluster"))
    };
    assert!(readers.iter_mut().all(|(_, log, _)| log.any(waits)));
    // The outage is reported as an event under status 200, because a browser's `EventSource` does not
    // reconnect after any other status.
    http.send("GET /v1/changes", EVENTS, "")
        .expect("it is open");
    let (status, _, body) = http.receive_whole().expect("an answer");
    let body = String::from_utf8_lossy(&body);
    assert!(
        status == 200 && body.starts_with("retry: 1000\nevent: problem\n"),
        "{body}"
    );

    cluster.start(1, "");
    http.post(
        "/v1/transfers?timeout_ms=60000",
        &json!([transfer(11, 1, 2, 5, 1)]),
    );
    assert!(readers.iter_mut().all(|(out, ..)| out.any(has_payment)));
}

#[test]
fn a_stream_names_its_charset_and_takes_an_empty_last_event_id_for_none() {
    let cluster = Cluster::of(1).groups(2).with_http().started();
    open_accounts(&mut Http::of(&cluster, 0));
    let mut events = Http::of(&cluster, 0);
    let headers = "Accept: text/event-stream\r\nLast-Event-ID:\r\n";
    (events.send("GET /v1/changes", headers, "")).expect("it is open");
    let (status, headers, _) = events.receive_whole().expect("the node answers");
    assert_eq!(status, 200);
    assert_eq!(headers["content-type"], "text/event-stream; charset=utf-8");
    let mut lines = std::iter::repeat_with(|| events.line().expect("the stream goes on"));
    let first = lines.find(|line| line.starts_with("data: "));
    assert!(first.is_some_and(|line| line.contains("\"account\"")));
}
