//! The HTTP server of the admin port. It runs on one thread, answers one request per connection,
//! and limits every resource that a client can use.
//!
//! - At the limit of connections, a new one replaces the oldest. A probe needs its place only for a
//!   moment, so no number of silent connections keeps it waiting.
//! - One file descriptor is kept in reserve, so that the port still answers, and can report the
//!   cause, when the process has run out of them.
//! - Pages and metrics may use 2 % of one processor, and further requests get status 429. `/live`
//!   and `/ready` are exempt from that limit, and so is `/profile`, of which only one runs at a time.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use engine::clock::SystemClock;
use rustix::time::ClockId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::access::{HEAD_BYTES_MAX, Request};
use crate::metrics::cpu_ns;
use crate::routes::{self, Response};
use crate::service::{State, spawn};
use crate::{SECOND, lock};

const CONNECTIONS_MAX: usize = 256;
/// The length of the kernel's accept queue. A probe that finds it full loses at least a second.
const BACKLOG: i32 = 4096;
/// The server pauses after every `BURST` connections. That limits their rate, and lets it answer a
/// request long before newer connections can replace it.
const BURST: usize = 16;
const PAUSE: Duration = Duration::from_millis(5);
/// The timeouts for reading the head of a request and for writing the response.
const READ_LIMIT: Duration = Duration::from_secs(5);
const WRITE_LIMIT: Duration = Duration::from_secs(10);
/// The time for which one connection may use the reserved descriptor.
const RESERVE_LIMIT: Duration = Duration::from_secs(1);
/// The rate limit: one nanosecond of processor time costs `PRICE` nanoseconds of elapsed time, and
/// up to `CREDIT_NS` may be spent in advance.
const PRICE: u64 = 50;
const CREDIT_NS: u64 = 5 * SECOND;

const FIELDS: &str = "Connection: close\r\nAllow: GET, HEAD\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n\
    Referrer-Policy: no-referrer\r\nCross-Origin-Resource-Policy: same-origin\r\n\
    Content-Security-Policy: default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'self'; frame-ancestors 'none'\r\n";

/// A leaky-bucket rate limiter. It holds the time at which all work done so far will be paid off.
#[derive(Debug, Default)]
struct Budget(u64);

impl Budget {
    const fn allows(&self, now: u64) -> bool {
        self.0 < now + CREDIT_NS
    }

    fn spend(&mut self, work_ns: u64, now: u64) {
        self.0 = self.0.max(now) + work_ns * PRICE;
    }
}

/// Starts the server thread, which runs until the process ends.
pub(crate) fn start(listener: std::net::TcpListener, state: Arc<State>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    listener.set_nonblocking(true)?;
    rustix::net::listen(&listener, BACKLOG)?;
    let listener = runtime.block_on(async { TcpListener::from_std(listener) })?;
    spawn("admin", move || runtime.block_on(accept(listener, state)))
}

async fn accept(listener: TcpListener, state: Arc<State>) {
    let budget = Arc::<Mutex<Budget>>::default();
    let mut open = VecDeque::<JoinHandle<io::Result<()>>>::new();
    let mut reserve = None;
    loop {
        for _ in 0..BURST {
            reserve = reserve.or_else(|| listener.as_fd().try_clone_to_owned().ok());
            let Ok((stream, _)) = listener.accept().await else {
                // The descriptor must not stay free across a wait, or a core would take it.
                drop(reserve.take());
                let waiting = poll_fn(|context| Poll::Ready(listener.poll_accept(context))).await;
                if let Poll::Ready(Ok((stream, _))) = waiting {
                    let _ = timeout(RESERVE_LIMIT, serve(stream, &state, &budget)).await;
                }
                reserve = listener.as_fd().try_clone_to_owned().ok();
                break;
            };
            open.retain(|task| !task.is_finished());
            if open.len() == CONNECTIONS_MAX
                && let Some(oldest) = open.pop_front()
            {
                oldest.abort();
            }
            let (state, budget) = (Arc::clone(&state), Arc::clone(&budget));
            // A client that is gone or too slow gets no answer, so nobody reads the task's error.
            open.push_back(tokio::spawn(
                async move { serve(stream, &state, &budget).await },
            ));
        }
        sleep(PAUSE).await;
    }
}

async fn serve(mut stream: TcpStream, state: &State, budget: &Mutex<Budget>) -> io::Result<()> {
    let access = lock(&state.watch).profile.access.clone();
    let (mut head, mut length) = (vec![0; HEAD_BYTES_MAX], 0);
    let read = async {
        loop {
            match stream.read(&mut head[length..]).await? {
                0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
                more => length += more,
            }
            match access.admit(&head[..length]) {
                // The pause keeps a head that arrives byte by byte from being parsed for each byte.
                Ok(None) => sleep(10 * PAUSE).await,
                _ => return Ok(()),
            }
        }
    };
    timeout(READ_LIMIT, read).await??;
    let Response { status, kind, body } = match access.admit(&head[..length]).transpose() {
        Some(Ok(request)) => answer(&request, state, budget).await,
        Some(Err((status, why))) => Response::plain(status, why),
        None => unreachable!("the head is complete"),
    };
    let more = match &status[..3] {
        "401" => "WWW-Authenticate: Basic realm=\"Quorate\"\r\n",
        "429" => "Retry-After: 1\r\n",
        _ => "",
    };
    let (length, body) = (
        body.len(),
        if head.starts_with(b"HEAD ") {
            ""
        } else {
            &body
        },
    );
    let text = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}; charset=utf-8\r\nContent-Length: {length}\r\n{FIELDS}{more}\r\n{body}"
    );
    timeout(WRITE_LIMIT, stream.write_all(text.as_bytes())).await??;
    stream.shutdown().await?;
    // Drain the input first. Closing with unread bytes would reset the connection, and the client
    // might lose the response.
    let mut rest = stream.take(8 * HEAD_BYTES_MAX as u64);
    timeout(Duration::from_secs(1), rest.read_to_end(&mut head))
        .await?
        .map(drop)
}

async fn answer(request: &Request<'_>, state: &State, budget: &Mutex<Budget>) -> Response {
    if let Some(response) = routes::cheap(request, state) {
        return response;
    }
    if request.path == "/profile" {
        return routes::profile(request).await;
    }
    if routes::shows_peers(request) {
        state.peers.refresh().await;
    }
    let (now, before) = (SystemClock.now().0, cpu_ns(ClockId::ThreadCPUTime));
    if !lock(budget).allows(now) {
        return Response::plain(
            "429 Too Many Requests",
            "the admin port has used its share of the processor",
        );
    }
    let response = routes::costly(request, state);
    lock(budget).spend(cpu_ns(ClockId::ThreadCPUTime).saturating_sub(before), now);
    response
}

#[test]
fn any_number_of_requests_gets_a_fiftieth_of_the_time() {
    const WORK_NS: u64 = 1_000_000;
    let (mut budget, mut worked) = (Budget::default(), 0);
    for now in (0..100 * SECOND).step_by(WORK_NS as usize) {
        if budget.allows(now) {
            budget.spend(WORK_NS, now);
            worked += WORK_NS;
        }
    }
    assert_eq!(worked, (100 * SECOND + CREDIT_NS) / 50);
}
