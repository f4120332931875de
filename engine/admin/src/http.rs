//! Serves the admin port with hyper, on one thread. It answers one request per connection, and
//! limits every resource that a client can use.
//!
//! - At the limit of connections, a new one replaces the oldest. A health probe needs its slot only
//!   briefly, so silent connections cannot keep it waiting, however many there are.
//! - One file descriptor is kept in reserve, so that the port still answers, and can report the
//!   cause, when the process has run out of them.
//! - Pages and metrics may use 2 % of one processor, and further requests get status 429. `/live` and `/ready` are
//!   exempt from that limit, and so is `/profile`. Only one profile is taken at a time.
//! - The port of a node with TLS speaks HTTP and HTTPS, so that a health probe needs no TLS.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use foundation::token_bucket::TokenBucket;
use futures_lite::future;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net::tls::credentials::Protocol;
use node::config::clock::SystemClock;
use node::network::local_users::UserChecker;
use node::network::tls::Tls;
use node::security::Security;
use rustix::time::ClockId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Sleep, sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::access::{HEAD_BYTES_MAX, HEADERS_MAX, Request, Sender};
use crate::metrics::cpu_ns;
use crate::routes::{self, Response};
use crate::service::{State, spawn};
use crate::{SECOND, lock};

const CONNECTIONS_MAX: usize = 256;
/// The length of the kernel's accept queue. A probe that finds it full loses at least a second.
const BACKLOG: i32 = 4096;
/// The server pauses after every `BURST` connections. The pause limits the rate of connections, so the server can
/// answer a request long before newer connections can evict that request's connection.
const BURST: usize = 16;
const PAUSE: Duration = Duration::from_millis(5);
/// The timeouts for reading the head of a request and for writing the response.
const READ_LIMIT: Duration = Duration::from_secs(5);
const WRITE_LIMIT: Duration = Duration::from_secs(10);
/// The time for which one connection may use the reserved descriptor.
const RESERVE_LIMIT: Duration = Duration::from_secs(1);
/// The rate limit. For each nanosecond of processor time that the port uses, `PRICE` nanoseconds must elapse. Up to
/// `CREDIT_NS` may be spent in advance.
const PRICE: u64 = 50;
const CREDIT_NS: u64 = 5 * SECOND;

/// The first byte that a TLS client sends.
const TLS_HANDSHAKE: u8 = 22;

const CONTENT_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// The processor time that the port may still spend.
#[derive(Debug)]
struct Budget(TokenBucket);

impl Default for Budget {
    fn default() -> Self {
        Self(TokenBucket::of_time(CREDIT_NS))
    }
}

impl Budget {
    fn allows(&mut self, now: u64) -> bool {
        self.0.available(now) > 0
    }

    fn spend(&mut self, work_ns: u64, now: u64) {
        self.0.spend(work_ns * PRICE, now);
    }
}

/// The budget of `/histograms`, and that of all other paths. They are separate so that a large histogram log cannot
/// make a scrape of the metrics fail.
type Budgets = [Mutex<Budget>; 2];

/// The state that all connections of the port share.
struct Port {
    state: Arc<State>,
    budgets: Budgets,
    tls: Option<Tls>,
    trusts_network: bool,
    /// Checks which local user has connected. A port that other machines can reach needs no such check, because it
    /// requires a token.
    users: Option<UserChecker>,
}

/// Starts the server thread, which runs until the shared `State` is marked as closed.
pub(crate) fn start(
    listener: std::net::TcpListener,
    state: Arc<State>,
    security: &Security,
) -> io::Result<std::thread::JoinHandle<()>> {
    let is_local = listener.local_addr()?.ip().is_loopback();
    let users = security.local_users().filter(|_| is_local);
    let port = Arc::new(Port {
        state,
        budgets: Budgets::default(),
        tls: security.tls().cloned(),
        trusts_network: security.trusts_network(),
        users: users.map(UserChecker::start).transpose()?,
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    listener.set_nonblocking(true)?;
    rustix::net::listen(&listener, BACKLOG)?;
    let listener = runtime.block_on(async { TcpListener::from_std(listener) })?;
    spawn("admin", move || {
        let serving = accept(listener, Arc::clone(&port));
        runtime.block_on(future::or(port.state.closing.notified(), serving));
    })
}

async fn accept(listener: TcpListener, port: Arc<Port>) {
    let mut open = VecDeque::<JoinHandle<_>>::new();
    let mut reserve = None;
    loop {
        for _ in 0..BURST {
            reserve = reserve.or_else(|| listener.as_fd().try_clone_to_owned().ok());
            let Ok((stream, _)) = listener.accept().await else {
                // Free the reserved descriptor and accept at once, before a core can take that
                // descriptor.
                drop(reserve.take());
                let waiting = poll_fn(|context| Poll::Ready(listener.poll_accept(context))).await;
                if let Poll::Ready(Ok((stream, _))) = waiting {
                    let _ = timeout(RESERVE_LIMIT, serve(stream, &port)).await;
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
            let port = Arc::clone(&port);
            open.push_back(tokio::spawn(async move { serve(stream, &port).await }));
        }
        sleep(PAUSE).await;
    }
}

/// Finds out who is at the other end of a connection, and answers its request.
async fn serve(stream: TcpStream, port: &Port) -> Option<()> {
    let mut first = [0];
    timeout(READ_LIMIT, stream.peek(&mut first))
        .await
        .ok()?
        .ok()?;
    let sender = match &port.users {
        Some(users) if users.user_of(&stream).await.is_err() => Sender::Stranger,
        _ => Sender::Usual,
    };
    if let (Some(tls), [TLS_HANDSHAKE]) = (&port.tls, first) {
        let config = tls.credentials().server_for_anybody(Protocol::Http).ok()?;
        let secured = timeout(READ_LIMIT, TlsAcceptor::from(config).accept(stream));
        exchange(secured.await.ok()?.ok()?, sender, port).await;
        return Some(());
    }
    let (from, to) = (
        stream.peer_addr().ok()?.ip(),
        stream.local_addr().ok()?.ip(),
    );
    let is_safe = port.trusts_network || from == to || to.to_canonical().is_loopback();
    exchange(stream, if is_safe { sender } else { Sender::InClear }, port).await;
    Some(())
}

async fn exchange(stream: impl AsyncRead + AsyncWrite, sender: Sender, port: &Port) {
    let answered = &Notify::new();
    let service = service_fn(move |request| async move {
        let response = respond(request, sender, &port.state, &port.budgets).await;
        answered.notify_one();
        Ok::<_, Infallible>(response)
    });
    let (mut reader, writer) = tokio::io::split(stream);
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .timer(TokioTimer::new())
        .header_read_timeout(READ_LIMIT)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        // `quorate debug profile` looks for `Content-Length` in this spelling.
        .title_case_headers(true)
        .serve_connection(
            TokioIo::new(tokio::io::join(Paced(&mut reader, None), writer)),
            service,
        );
    // A request that hyper cannot parse is answered too.
    let is_sent = async { connection.await.err().is_none_or(|error| error.is_parse()) };
    let is_late = async {
        answered.notified().await;
        sleep(WRITE_LIMIT).await;
        false
    };
    if future::or(is_sent, is_late).await {
        // Drain the input first. Closing with unread bytes would reset the connection, and the client
        // might lose the response.
        let (mut rest, mut sink) = (reader.take(8 * HEAD_BYTES_MAX as u64), tokio::io::sink());
        let _ = timeout(
            Duration::from_secs(1),
            tokio::io::copy(&mut rest, &mut sink),
        )
        .await;
    }
}

/// A reader that pauses after each read, so that a head that arrives byte by byte costs little.
struct Paced<R>(R, Option<Pin<Box<Sleep>>>);

impl<R: AsyncRead + Unpin> AsyncRead for Paced<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        space: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.1 {
            ready!(pause.as_mut().poll(context));
        }
        let read = ready!(Pin::new(&mut self.0).poll_read(context, space));
        self.1 = Some(Box::pin(sleep(10 * PAUSE)));
        Poll::Ready(read)
    }
}

async fn respond(
    request: hyper::Request<Incoming>,
    sender: Sender,
    state: &State,
    budgets: &Budgets,
) -> hyper::Response<String> {
    let (head, _) = request.into_parts();
    let target = head.uri.to_string();
    let header = |name: &str| Some(head.headers.get(name)?.as_bytes());
    let access = lock(&state.watch).profile.access.clone();
    let Response { status, kind, body } =
        match access.check(sender, head.method.as_str(), &target, header) {
            Ok(request) => answer(&request, state, budgets).await,
            Err((status, why)) => Response::plain(status, why),
        };
    let response = hyper::Response::builder()
        .status(&status[..3])
        .header("content-type", format!("{kind}; charset=utf-8"))
        .header("allow", "GET, HEAD")
        .header("cache-control", "no-store")
        .header("x-content-type-options", "nosniff")
        .header("referrer-policy", "no-referrer")
        .header("cross-origin-resource-policy", "same-origin")
        .header("content-security-policy", CONTENT_POLICY);
    let response = match &status[..3] {
        "401" => response.header("www-authenticate", "Basic realm=\"Quorate\""),
        "429" => response.header("retry-after", "1"),
        _ => response,
    };
    response.body(body).expect("the head consists of constants")
}

async fn answer(request: &Request<'_>, state: &State, budgets: &Budgets) -> Response {
    if let Some(response) = routes::cheap(request, state) {
        return response;
    }
    if request.path == "/profile" {
        return routes::profile(request).await;
    }
    if routes::shows_peers(request) {
        state.peers.refresh().await;
    }
    let wants_histograms = request.path == "/histograms";
    let budget = &budgets[usize::from(!wants_histograms)];
    let (now, before) = (SystemClock.now().0, cpu_ns(ClockId::ThreadCPUTime));
    if !lock(budget).allows(now) {
        return Response::plain(
            "429 Too Many Requests",
            "the admin port has used its share of the processor",
        );
    }
    if wants_histograms {
        let (response, work_ns) = routes::histograms(request, state).await;
        lock(budget).spend(work_ns, SystemClock.now().0);
        return response;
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
