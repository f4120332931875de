//! Accepts connections, checks their certificates, and runs HTTP/1.1 on them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use engine::tls::Tls;
use futures_lite::FutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net::tls::handshake::{Handshake, Peer};
use net::tls::name::Holder;
use socket2::{SockFilter, SockRef};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::TlsAcceptor;

use crate::budget::{Budget, Share};
use crate::handler::{Handler, discard};
use crate::limits::{ARRIVAL_TIME, ARRIVALS_MAX, HEAD_BYTES_MAX, IDLE_TIME};
use crate::problem::{FORBIDDEN, Problem};
use crate::response;
use crate::stopping::{IDLE_GRACE, Stop, Work};

/// The pause after a connection could not be accepted, for example for lack of descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// The time for which a port that is about to close completes the handshakes that have begun.
const HANDSHAKE_GRACE: Duration = Duration::from_millis(100);

/// A socket filter in classic BPF that drops the segments with TCP's flag SYN.
const WITHOUT_SYN: [SockFilter; 4] = [
    SockFilter::new(0x30, 0, 0, 13), // Load byte 13 of the TCP header, which has the flags.
    SockFilter::new(0x45, 0, 1, 0x02), // Skip the next instruction unless SYN is set.
    SockFilter::new(0x06, 0, 0, 0),  // Drop the segment.
    SockFilter::new(0x06, 0, 0, u32::MAX), // Keep all of it.
];

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// The other end of a connection, with its certificate if the node has TLS.
#[derive(Clone, Debug)]
pub(crate) struct Caller(Option<Arc<Mutex<Peer>>>);

impl Caller {
    /// Returns the holder of the certificate. Fails if the certificate is revoked or expired.
    pub(crate) fn holder(&self) -> Result<Option<Holder>, Problem> {
        let check =
            |peer: &Mutex<Peer>| peer.lock().unwrap_or_else(PoisonError::into_inner).check();
        let checked = self.0.as_deref().map(check).transpose();
        checked
            .map_err(|error| FORBIDDEN.because(format!("{error}; connect with a new certificate")))
    }
}

/// Accepts connections until the API stops, and hands them to the threads in turn.
pub(crate) async fn accept(
    listener: TcpListener,
    threads: Vec<mpsc::Sender<std::net::TcpStream>>,
    stop: Stop,
) {
    // Closing the listener resets the connections in its accept queue, which may have sent requests
    // already. So first drop new SYNs and drain the queue. A client whose SYN is dropped retries
    // after a second, and is then refused.
    let mut stopped = pin!(async {
        stop.after(Duration::ZERO).await;
        // An error is ignored, because without the filter only a connection that arrives at the last
        // moment is reset.
        let _ = SockRef::from(&listener).attach_filter(&WITHOUT_SYN);
        tokio::time::sleep(HANDSHAKE_GRACE).await;
    });
    for thread in threads.iter().cycle() {
        let next = async { Some(listener.accept().await) };
        let end = async {
            stopped.as_mut().await;
            None
        };
        match next.or(end).await.map(|accepted| accepted?.0.into_std()) {
            // The send fails only if the API was dropped.
            Some(Ok(stream)) => drop(thread.send(stream).await),
            Some(Err(_)) => tokio::time::sleep(PAUSE).await,
            None => return,
        }
    }
}

/// Serves the connections that one thread gets.
pub(crate) async fn receive(
    mut streams: mpsc::Receiver<std::net::TcpStream>,
    tls: Option<Tls>,
    connections: Arc<Budget>,
    handler: Arc<Handler>,
    work: Work,
) {
    // Dropping one of these senders closes a connection that has not been admitted yet.
    let mut arrivals: VecDeque<oneshot::Sender<()>> = VecDeque::new();
    while let Some(stream) = streams.recv().await {
        // A connection that the kernel refuses to poll is dropped.
        let Ok(stream) = TcpStream::from_std(stream) else {
            continue;
        };
        arrivals.retain(|arrival| !arrival.is_closed());
        if arrivals.len() == ARRIVALS_MAX {
            arrivals.pop_front();
        }
        let (arrival, evicted) = oneshot::channel();
        arrivals.push_back(arrival);
        let admission = admit(stream, tls.clone(), Arc::clone(&connections));
        let (handler, work) = (Arc::clone(&handler), work.clone());
        tokio::spawn(async move {
            let admission = admission.or(async { evicted.await.ok().and(None) });
            if let Ok(Some((socket, caller, share))) =
                tokio::time::timeout(ARRIVAL_TIME, admission).await
            {
                serve(socket, caller, handler).await;
                drop(share);
            }
            drop(work);
        });
        // Without TLS the task admits the connection at once, before a later one can replace it.
        tokio::task::yield_now().await;
    }
}

/// Completes the handshake and reserves a connection slot. If none is free, it answers one request
/// with a refusal.
async fn admit(
    stream: TcpStream,
    tls: Option<Tls>,
    connections: Arc<Budget>,
) -> Option<(Box<dyn Socket>, Caller, Share)> {
    stream.set_nodelay(true).ok()?;
    // The kernel then closes a connection whose reply is not read, which frees the reply's memory.
    (SockRef::from(&stream).set_tcp_user_timeout(Some(IDLE_TIME))).ok()?;
    let (socket, caller) = match tls {
        None => (Box::new(stream) as Box<dyn Socket>, Caller(None)),
        Some(tls) => secure(stream, &tls).await?,
    };
    let refusal = match connections.take(caller.holder().ok()?, 1) {
        Ok(share) => return Some((socket, caller, share)),
        Err(refusal) => refusal,
    };
    let refuse = |mut request: hyper::Request<Incoming>| {
        let problem = refusal.kind.because(refusal.detail.clone());
        async move {
            discard(request.body_mut()).await;
            Ok::<_, Infallible>(response::refusal(problem, request.headers()))
        }
    };
    let connection = http()
        .keep_alive(false)
        .serve_connection(TokioIo::new(socket), service_fn(refuse));
    connection.await.ok().and(None)
}

async fn secure(stream: TcpStream, tls: &Tls) -> Option<(Box<dyn Socket>, Caller)> {
    let handshake = Handshake::accept(tls.credentials(), b"http/1.1").ok()?;
    match TlsAcceptor::from(handshake.config())
        .accept(stream)
        .into_fallible()
        .await
    {
        Ok(secured) => {
            let peer = Arc::new(Mutex::new(handshake.succeed().ok()?));
            Some((Box::new(secured), Caller(Some(peer))))
        }
        Err((_, mut stream)) => {
            handshake.fail();
            // Closing with unread data would reset the connection before the client reads the alert.
            stream.shutdown().await.ok()?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink())
                .await
                .ok()
                .and(None)
        }
    }
}

async fn serve(socket: Box<dyn Socket>, caller: Caller, handler: Arc<Handler>) {
    let stop = handler.stop.clone();
    let answer = move |request| {
        let response = Arc::clone(&handler).answer(caller.clone(), request);
        async { Ok::<_, Infallible>(response.await) }
    };
    let mut connection = pin!(http().serve_connection(TokioIo::new(socket), service_fn(answer)));
    // An error means that the client has gone or speaks no HTTP, and concerns nobody else.
    let has_ended = async {
        drop(connection.as_mut().await);
        true
    };
    let is_due = async {
        stop.after(IDLE_GRACE).await;
        false
    };
    if !has_ended.or(is_due).await {
        connection.as_mut().graceful_shutdown();
        drop(connection.await);
    }
}

fn http() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIME);
    // With vectored writes a reply is not copied, so its memory stays reserved until it is sent.
    builder.max_buf_size(HEAD_BYTES_MAX).writev(true);
    builder
}
