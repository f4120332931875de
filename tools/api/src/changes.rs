//! Serves the stream of changes, as one page or as server-sent events.

use std::io::Write;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use engine::changes::{ChangesError, Event, Position, Stream};
use engine::clock::SystemClock;
use engine::{Client, GroupId, LedgerClient};
use hyper::http::request::Parts;

use tokio::sync::{mpsc, oneshot};

use crate::budget::Share;
use crate::caller::Caller;
use crate::clients::{Class, blocking, caller_of, unavailable};
use crate::decode::Parameters;
use crate::encode::Writer;
use crate::handler::{Handler, header};
use crate::limits::{REPLY_BYTES_MAX, REQUEST_BYTES};
use crate::presentation::{Scales, UNSCALED};
use crate::problem::{Problem, UNKNOWN_CURSOR, quoted};
use crate::records::{Options, TIMEOUT_MS_DEFAULT};
use crate::response::{self, Body, Reply, Response};
use crate::stopping::Stop;

/// The time between two polls of the groups while nothing changes.
const POLL: Duration = Duration::from_millis(100);
/// The interval at which an idle stream sends a comment and its position. This keeps proxies from closing the stream,
/// and saves a reconnecting reader from scanning the filtered-out events again.
const HEARTBEAT_NS: u64 = 15_000_000_000;
/// The memory for the changes that a reader reads ahead.
const AHEAD_BYTES: usize = 3 << 20;
/// The memory for one change that is read ahead: without its details, and with them.
const CHANGE_BYTES: [usize; 2] = [4 << 10, 16 << 10];
/// Buffered events are handed to the connection once they reach this size.
const CHUNK_BYTES: usize = 64 << 10;
/// The size at which a page ends even in the middle of a chain. A page grows this large only if cross-group chains keep
/// overlapping, so that there is no boundary between chains at which it could end.
const PAGE_BYTES_MAX: usize = REPLY_BYTES_MAX / 3 * 2;
/// The longest time that one page, or one chunk of a stream, spends skipping events that the filter does not select.
const SEARCH_NS: u64 = 2_000_000_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS_DEFAULT as u64);

pub(crate) async fn serve(
    handler: Arc<Handler>,
    caller: Caller,
    request: &Parts,
    parameters: Parameters,
    share: Share,
) -> Result<Response, Problem> {
    // Some readers send an empty `Last-Event-ID` header until they have seen an id.
    let resumed = header(request, "last-event-id").filter(|id| !id.is_empty());
    let after = resumed.or(parameters.after.as_deref());
    let begins_now = after == Some("now");

    let (groups, options) = (handler.clients.layout.groups, parameters.options);
    let (holder, stop) = (caller.holder()?, handler.stop.clone());
    let after: Position = match (after, Arc::clone(&handler)) {
        (Some("now"), handler) => {
            blocking(move || {
                handler
                    .clients
                    .with_groups(holder, TIMEOUT, Position::now)
                    .map_err(problem)
            })
            .await?
        }
        _ => after.map(parse_cursor).transpose()?.unwrap_or_default(),
    };
    let wants_events = response::wants_events(&request.headers);
    let (ahead, memory) = read_ahead(&options, wants_events);
    let memory = handler.changes.take(holder, memory)?;
    let client = handler.clients.plain(Class::Lookup);
    let feed = Feed {
        stream: stream_for(&options, groups, after, ahead)?,
        options,
        client: client.acting_for(caller_of(holder)),
        scales: Arc::clone(&handler.scales),
        is_behind: false,
        has_skipped_chain_end: false,
    };
    // When this channel closes, the thread knows that the request was dropped.
    let (begun, has_begun) = oneshot::channel();
    if !wants_events {
        let until = SystemClock
            .now()
            .plus(u64::from(options.wait_ms.get()) * 1_000_000);
        let may_wait = move || SystemClock.now() < until && !begun.is_closed() && !stop.has_begun();
        let read = move |client: &mut Client| page(client, feed, Reply::new(memory), may_wait);
        return blocking(move || {
            let response = handler.clients.with_groups(holder, TIMEOUT, read);
            drop(share);
            // The token or certificate may have expired or been revoked during the wait.
            caller.holder().and(response)
        })
        .await;
    }
    let (chunks, events) = mpsc::channel(1);
    if begins_now {
        // A server-sent id without data delivers no event, but tells a reconnecting reader where to resume.
        drop(chunks.try_send(format!("id: {}\n\n", feed.stream.position()).into()));
    }
    tokio::task::spawn_blocking(move || {
        let work = |client: &mut Client| follow(client, feed, &caller, &stop, begun, &chunks);
        handler.clients.with_groups(holder, TIMEOUT, work);
        drop((share, memory));
    });
    has_begun.await.map_err(unavailable)??;
    Ok(response::events(Body::Events(events)))
}

fn parse_cursor(text: &str) -> Result<Position, Problem> {
    text.parse()
        .map_err(|fix| UNKNOWN_CURSOR.because(format!("{} is no cursor; {fix}", quoted(text))))
}

/// Returns how many changes a request reads ahead, and the memory for those changes and for the events in flight.
fn read_ahead(options: &Options, wants_events: bool) -> (usize, usize) {
    let each = CHANGE_BYTES[usize::from(options.details != 0)];
    let ahead = match wants_events || options.ledger != 0 || options.id != 0 {
        true => AHEAD_BYTES / each,
        false => (AHEAD_BYTES / each).min(options.limit.get() as usize),
    };
    (ahead, REQUEST_BYTES + ahead * each + 8 * CHUNK_BYTES)
}

fn stream_for(
    options: &Options,
    groups: u64,
    after: Position,
    ahead: usize,
) -> Result<Stream, Problem> {
    let mut stream = Stream::new(groups, after, ahead).map_err(problem)?;
    if options.id != 0 {
        stream = stream.of_account(options.id.get());
    } else if options.ledger != 0 {
        stream = stream.of_separate_groups();
    }
    Ok(if options.details == 0 {
        stream
    } else {
        stream.with_details()
    })
}

fn problem(error: ChangesError) -> Problem {
    match error {
        ChangesError::Client(error) => unavailable(error),
        error => UNKNOWN_CURSOR.because(error.to_string()),
    }
}

/// A stream of changes, with the filter and the output format that its request has chosen.
struct Feed {
    stream: Stream,
    options: Options,
    client: LedgerClient,
    scales: Arc<Scales>,
    /// True if the last search for a selected event was interrupted before the end of the stream.
    is_behind: bool,
    /// True if the last search skipped the final event of a chain, and so passed a boundary between chains.
    has_skipped_chain_end: bool,
}

impl Feed {
    fn selects(&self, event: &Event) -> bool {
        let of_account = event.account().map(|one| (one.ledger, [one.id; 2]));
        let of_change = || {
            event
                .change()
                .map(|one| (one.ledger, [one.debit_account.id, one.credit_account.id]))
        };
        let Options { ledger, id, .. } = self.options;
        of_account
            .or_else(of_change)
            .is_some_and(|(own, accounts)| {
                (ledger == 0 || own == ledger) && (id == 0 || accounts.contains(&id))
            })
    }

    /// Returns the next event that the filter selects. The search gives up at the time `until`.
    fn next(
        &mut self,
        client: &mut Client,
        until: u64,
    ) -> Result<Option<(GroupId, Event)>, Problem> {
        (self.is_behind, self.has_skipped_chain_end) = (false, false);
        while !self.is_behind
            && let Some((group, event)) = self.stream.read(client).map_err(problem)?
        {
            if self.selects(&event) {
                return Ok(Some((group, event)));
            }
            self.has_skipped_chain_end |= self.stream.is_between_chains();
            self.is_behind = SystemClock.now().0 >= until;
        }
        Ok(None)
    }

    /// Appends a change.
    ///
    /// If the change has an amount in a ledger without a scale (a number of decimal places), it is wrapped in a change
    /// of the type `unscaled`. The amount then neither stops the stream nor is mistaken for a decimal.
    fn write(&self, out: &mut Vec<u8>, group: GroupId, event: &Event) -> Result<(), Problem> {
        if self.options.has_decimals() {
            let of_account = event.account().map(|account| account.ledger.get());
            let ledger = of_account.or_else(|| Some(event.change()?.ledger.get()));
            let learned = self.scales.learn(&self.client, Vec::from_iter(ledger));
            let learned = tokio::time::timeout(TIMEOUT, learned);
            (tokio::runtime::Handle::current().block_on(learned)).map_err(unavailable)??;
        }
        let details = self.stream.details(group, event);
        let (start, mut forms) = (out.len(), self.options.forms(&self.scales));
        let mut writer = Writer::new(out, forms);
        writer.change(group, event, details);
        if writer.finish().is_err() {
            out.truncate(start);
            let group_id = group.0;
            _ = write!(
                out,
                "{{\"type\":\"{UNSCALED}\",\"group\":{group_id},\"{UNSCALED}\":"
            );
            forms.iter_mut().for_each(|forms| forms.scales = None);
            Writer::new(out, forms).change(group, event, details);
            out.push(b'}');
        }
        Ok(())
    }
}

/// Returns a response with the next page of changes. If there are no changes, it waits as long as `may_wait` allows.
///
/// If more changes follow the page, an incomplete chain at the end of the page is left for the next page. If that chain
/// is the only one on the page, the page exceeds its limit to complete the chain.
fn page(
    client: &mut Client,
    mut feed: Feed,
    mut reply: Reply,
    may_wait: impl Fn() -> bool,
) -> Result<Response, Problem> {
    let (limit, mut count, mut text) = (feed.options.limit.get(), 0, Vec::new());
    reply.push(b"{\"changes\":[")?;
    let mut until = SystemClock.now().plus(SEARCH_NS);
    // `whole_bytes` is the length of the reply at the last boundary between chains.
    let (mut whole_bytes, mut is_at_end) = (None, false);
    while count < limit || whole_bytes.is_none() && reply.bytes() < PAGE_BYTES_MAX {
        let next = feed.next(client, until.0)?;
        if feed.has_skipped_chain_end {
            whole_bytes = Some(reply.bytes());
        }
        match next {
            Some((group, event)) => {
                text.extend((count > 0).then_some(b','));
                feed.write(&mut text, group, &event)?;
                reply.push(&text)?;
                text.clear();
                count += 1;
                if feed.stream.is_between_chains() {
                    whole_bytes = Some(reply.bytes());
                }
            }
            None if count == 0 && may_wait() => {
                thread::park_timeout(POLL);
                until = SystemClock.now().plus(SEARCH_NS);
            }
            None => {
                is_at_end = !feed.is_behind;
                break;
            }
        }
    }
    let cut = whole_bytes.filter(|_| !is_at_end && !feed.stream.is_between_chains());
    let position = match cut {
        Some(bytes) => {
            reply.truncate(bytes);
            feed.stream.position_between_chains()
        }
        None => feed.stream.position().clone(),
    };
    let more = if feed.is_behind || cut.is_some() || count > limit {
        ",\"more\":true"
    } else {
        ""
    };
    _ = write!(text, "],\"cursor\":\"{position}\"{more}}}");
    drop(feed);
    reply.push(&text)?;
    reply.finish()
}

/// Sends events until the reader has gone, the API stops or an error occurs. An error before the first chunk goes to
/// `begun` and becomes the response, and a later error becomes the last event.
fn follow(
    client: &mut Client,
    mut feed: Feed,
    caller: &Caller,
    stop: &Stop,
    begun: oneshot::Sender<Result<(), Problem>>,
    chunks: &mpsc::Sender<Bytes>,
) {
    let (mut begun, mut sent_at) = (Some(begun), SystemClock.now());
    while !chunks.is_closed() && !stop.has_begun() {
        let read = next_chunk(client, &mut feed);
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
        let (now, has_more) = (
            SystemClock.now(),
            chunk.len() >= CHUNK_BYTES || feed.is_behind,
        );
        if !chunk.is_empty() || now.since(sent_at) >= HEARTBEAT_NS {
            let chunk = if chunk.is_empty() {
                format!(":\nid: {}\n\n", feed.stream.position()).into()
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

fn next_chunk(client: &mut Client, feed: &mut Feed) -> Result<Vec<u8>, Problem> {
    let (mut chunk, until) = (Vec::new(), SystemClock.now().plus(SEARCH_NS));
    while chunk.len() < CHUNK_BYTES
        && let Some((group, event)) = feed.next(client, until.0)?
    {
        _ = write!(chunk, "id: {}\ndata: ", feed.stream.position());
        feed.write(&mut chunk, group, &event)?;
        chunk.extend_from_slice(b"\n\n");
    }
    Ok(chunk)
}
