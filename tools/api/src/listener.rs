//! Accepts connections, checks their certificates, and runs HTTP/1.1 on them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::local_users::{Stranger, UserChecker};
use engine::tls::Tls;
use futures_lite::FutureExt;
use hyper::HeaderMap;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net::tls::handshake::{Handshake, Peer};

use socket2::{SockFilter, SockRef};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::TlsAcceptor;

use crate::budget::Budget;
use crate::caller::{Caller, Connection};
use crate::handler::Handler;
use crate::limits::{ARRIVAL_TIME, ARRIVALS_MAX, HEAD_BYTES_MAX, IDLE_TIME};
use crate::problem::BUSY;
use crate::stopping::{IDLE_GRACE, Stop, Work};
use crate::testing::Testing;
use crate::timing::socket::TimedSocket;
use crate::tokens::Tokens;

/// The pause after `accept` has failed, for example for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// The time that a closing port allows for the handshakes that have already begun.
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

#[derive(Clone)]
pub(crate) enum Service {
    Node(Arc<Handler>),
    Test(Arc<Testing>),
}

/// The state that all connections of a port share.
pub(crate) struct Port {
    pub(crate) service: Service,
    pub(crate) tls: Option<Tls>,
    pub(crate) tokens: Option<Arc<Tokens>>,
    /// Checks which local user has opened a connection. Only a port without TLS and tokens has this check.
    pub(crate) users: Option<UserChecker>,
    pub(crate) trusts_proxies: bool,
    pub(crate) connections: Arc<Budget>,
    pub(crate) stop: Stop,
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
    port: Arc<Port>,
    work: Work,
) {
    // Dropping one of these senders closes a connection that has not been admitted yet.
    let mut arrivals: VecDeque<oneshot::Sender<()>> = VecDeque::new();
    while let Some(stream) = streams.recv().await {
        // A connection that the kernel refuses to poll is dropped.
        let Ok(stream) = TcpStream::from_std(stream) else {
            continue;
        };
        // Await the check in this loop, so that a burst of connections queues in the kernel and none evicts another.
        let stranger = match &port.users {
            Some(users) => users.user_of(&stream).await.err(),
            None => None,
        };
        arrivals.retain(|arrival| !arrival.is_closed());
        if arrivals.len() == ARRIVALS_MAX {
            arrivals.pop_front();
        }
        let (arrival, evicted) = oneshot::channel();
        arrivals.push_back(arrival);
        let (port, work) = (Arc::clone(&port), work.clone());
        tokio::spawn(async move {
            port.run(stream, stranger, evicted).await;
            drop(work);
        });
        // Yield so that, without TLS, the new task admits its connection before a later one can replace it.
        tokio::task::yield_now().await;
    }
}

impl Port {
    /// Serves a connection until it ends. A connection that is not admitted yet may be evicted by a newer one.
    async fn run(
        &self,
        stream: TcpStream,
        stranger: Option<Stranger>,
        mut evicted: oneshot::Receiver<()>,
    ) -> Option<()> {
        stream.set_nodelay(true).ok()?;
        // The kernel then closes a connection whose reply is not read, which frees the reply's memory.
        (SockRef::from(&stream).set_tcp_user_timeout(Some(IDLE_TIME))).ok()?;
        let stream = TimedSocket::new(stream);
        let last_arrival = stream.last_arrival.clone();
        let secured = self
            .secure(stream)
            .or(async { (&mut evicted).await.ok().and(None) });
        let (socket, peer) = tokio::time::timeout(ARRIVAL_TIME, secured).await.ok()??;
        let connection = Arc::new(Connection {
            certificate: peer.map(Mutex::new),
            tokens: self.tokens.clone(),
            stranger,
            trusts_proxies: self.trusts_proxies,
            connections: Arc::clone(&self.connections),
            share: Default::default(),
            admitted: Default::default(),
            last_arrival,
        });
        // This admits the connection unless it needs a token.
        let admission = Caller::new(&connection, &HeaderMap::new()).holder();
        let keeps_alive = !admission.is_err_and(|problem| *problem.kind == BUSY);
        let eviction = async {
            connection
                .admitted
                .notified()
                .or(async move { drop(evicted.await) })
                .await;
            if connection.share.get().is_some() {
                std::future::pending::<()>().await;
            }
        };
        eviction
            .or(self.serve(socket, &connection, keeps_alive))
            .await;
        Some(())
    }

    /// Completes the TLS handshake, if the port has TLS. Also returns the client's identity if the client has presented
    /// a certificate.
    async fn secure(&self, stream: TimedSocket) -> Option<(Box<dyn Socket>, Option<Peer>)> {
        let accept = |tls: &Tls| Handshake::accept(tls.credentials(), b"http/1.1");
        let handshake = self.tls.as_ref().map(accept).transpose().ok()?;
        let config = match &self.tokens {
            Some(tokens) => tokens.tls_config(handshake.as_ref()),
            None => handshake.as_ref().map(Handshake::config),
        };
        let Some(config) = config else {
            return Some((Box::new(stream), None));
        };
        match TlsAcceptor::from(config)
            .accept(stream)
            .into_fallible()
            .await
        {
            Ok(secured) => {
                let has_certificate =
                    self.tokens.is_none() || secured.get_ref().1.peer_certificates().is_some();
                let peer = handshake
                    .filter(|_| has_certificate)
                    .map(Handshake::succeed);
                Some((Box::new(secured), peer.transpose().ok()?))
            }
            Err((_, mut stream)) => {
                handshake.into_iter().for_each(Handshake::fail);
                // Closing with unread data would reset the connection before the client reads the alert.
                stream.shutdown().await.ok()?;
                tokio::io::copy(&mut stream, &mut tokio::io::sink())
                    .await
                    .ok()
                    .and(None)
            }
        }
    }

    async fn serve(
        &self,
        socket: Box<dyn Socket>,
        connection: &Arc<Connection>,
        keeps_alive: bool,
    ) {
        let (stop, service, connection) = (
            self.stop.clone(),
            self.service.clone(),
            Arc::clone(connection),
        );
        let answer = move |request: hyper::Request<Incoming>| {
            let (caller, service) = (Caller::new(&connection, request.headers()), service.clone());
            async move {
                Ok::<_, Infallible>(match service {
                    Service::Node(handler) => handler.answer(caller, request).await,
                    Service::Test(testing) => Box::pin(testing.answer(caller, request)).await,
                })
            }
        };
        let groups = match &self.service {
            Service::Node(handler) => handler.clients.groups(),
            Service::Test(_) => 1,
        };
        let mut connection = pin!(
            http(groups)
                .keep_alive(keeps_alive)
                .serve_connection(TokioIo::new(socket), service_fn(answer))
        );
        // An error means that the client has gone or does not speak HTTP. It affects no other client, so it is ignored.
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
}

fn http(groups: u64) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIME);
    let head_bytes = HEAD_BYTES_MAX + engine::changes::Position::text_bytes_max(groups);
    // With vectored writes a reply is not copied, so its memory stays reserved until it is sent.
    builder.max_buf_size(head_bytes).writev(true);
    builder
}
