//! Serves the stream of changes, as one page or as server-sent events.

use std::io::Write;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use engine::Client;
use engine::changes::{ChangesError, Position, Stream};
use engine::clock::SystemClock;
use hyper::http::request::Parts;
use tokio::sync::{mpsc, oneshot};

use crate::budget::Share;
use crate::clients::{blocking, unavailable};
use crate::decode::Parameters;
use crate::encode;
use crate::handler::{Handler, header};
use crate::listener::Caller;
use crate::problem::{Problem, UNKNOWN_CURSOR, quoted};
use crate::records::TIMEOUT_MS_DEFAULT;
use crate::response::{self, Body, Response};
use crate::stopping::Stop;

/// The time between two polls of the groups while nothing changes.
const POLL: Duration = Duration::from_millis(100);
/// The time after which a silent stream sends a comment, so that proxies keep it open.
const HEARTBEAT_NS: u64 = 15_000_000_000;
/// The number of changes that a stream of events reads ahead.
const AHEAD: usize = 2_000;
/// Buffered events are handed to the connection once they reach this size.
const CHUNK_BYTES: usize = 256 << 10;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS_DEFAULT as u64);

pub(crate) async fn serve(
    handler: Arc<Handler>,
    caller: Caller,
    request: &Parts,
    parameters: Parameters,
    share: Share,
) -> Result<Response, Problem> {
    let after = header(request, "last-event-id").or(parameters.after.as_deref());
    let parse = |text: &str| {
        let refuse = |fix| UNKNOWN_CURSOR.because(format!("{} is no cursor; {fix}", quoted(text)));
        text.parse().map_err(refuse)
    };
    let after: Position = after.map(parse).transpose()?.unwrap_or_default();
    let (groups, options) = (handler.clients.layout.groups, parameters.options);
    let (holder, stop) = (caller.holder()?, handler.stop.clone());
    // When this channel closes, the thread knows that the request was dropped.
    let (begun, has_begun) = oneshot::channel();
    if !response::wants_events(&request.headers) {
        let limit = options.limit.get() as usize;
        let stream = Stream::new(groups, after, limit).map_err(problem)?;
        let until = SystemClock
            .now()
            .plus(u64::from(options.wait_ms.get()) * 1_000_000);
        let may_wait = move || SystemClock.now() < until && !begun.is_closed() && !stop.has_begun();
        let read = move |client: &mut Client| page(client, stream, limit, may_wait);
        return blocking(move || {
            let text = handler.clients.with_groups(holder, TIMEOUT, read);
            Ok(response::json(text.map_err(problem)?, share))
        })
        .await;
    }
    let stream = Stream::new(groups, after, AHEAD).map_err(problem)?;
    let (chunks, events) = mpsc::channel(1);
    tokio::task::spawn_blocking(move || {
        let work = |client: &mut Client| follow(client, stream, &caller, &stop, begun, &chunks);
        handler.clients.with_groups(holder, TIMEOUT, work);
        drop(share);
    });
    has_begun.await.map_err(unavailable)??;
    Ok(response::events(Body::Events(events)))
}

fn problem(error: ChangesError) -> Problem {
    match error {
        ChangesError::Client(error) => unavailable(error),
        error => UNKNOWN_CURSOR.because(error.to_string()),
    }
}

/// Returns the JSON of the next changes. If there is none, it waits while `may_wait` allows that.
fn page(
    client: &mut Client,
    mut stream: Stream,
    limit: usize,
    may_wait: impl Fn() -> bool,
) -> Result<Vec<u8>, ChangesError> {
    let (mut text, mut count) = (b"{\"changes\":[".to_vec(), 0);
    while count < limit {
        match stream.read(client)? {
            Some((group, event)) => {
                text.extend((count > 0).then_some(b','));
                encode::change(&mut text, group, &event, None);
                count += 1;
            }
            None if count == 0 && may_wait() => thread::park_timeout(POLL),
            None => break,
        }
    }
    _ = writeln!(text, "],\"cursor\":\"{}\"}}", stream.position());
    Ok(text)
}

/// Sends events until the reader has gone, the API stops or an error occurs. An error before the first chunk goes
/// to `begun` and becomes the response, and a later one becomes the last event.
fn follow(
    client: &mut Client,
    mut stream: Stream,
    caller: &Caller,
    stop: &Stop,
    begun: oneshot::Sender<Result<(), Problem>>,
    chunks: &mpsc::Sender<Bytes>,
) {
    let (mut begun, mut sent_at) = (Some(begun), SystemClock.now());
    while !chunks.is_closed() && !stop.has_begun() {
        let read = next_chunk(client, &mut stream).map_err(problem);
        let read = read.and_then(|chunk| caller.holder().map(|_| chunk));
        // A send fails only if the reader has gone, which ends the loop.
        let chunk = match (read, begun.take()) {
            (Err(problem), Some(begun)) => return drop(begun.send(Err(problem))),
            (Err(problem), None) => {
                return drop(chunks.blocking_send(response::last_event(&problem)));
            }
            (Ok(chunk), begun) => {
                drop(begun.map(|begun| begun.send(Ok(()))));
                chunk
            }
        };
        let (now, has_more) = (SystemClock.now(), chunk.len() >= CHUNK_BYTES);
        if !chunk.is_empty() || now.since(sent_at) >= HEARTBEAT_NS {
            let chunk = if chunk.is_empty() {
                b":\n\n".to_vec()
            } else {
                chunk
            };
            drop(chunks.blocking_send(chunk.into()));
            sent_at = now;
        }
        if !has_more {
            thread::park_timeout(POLL);
        }
    }
}

fn next_chunk(client: &mut Client, stream: &mut Stream) -> Result<Vec<u8>, ChangesError> {
    let mut chunk = Vec::new();
    while chunk.len() < CHUNK_BYTES
        && let Some((group, event)) = stream.read(client)?
    {
        _ = write!(chunk, "id: {}\ndata: ", stream.position());
        encode::change(&mut chunk, group, &event, None);
        chunk.extend_from_slice(b"\n\n");
    }
    Ok(chunk)
}
