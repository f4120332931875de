//! Serves the ledger as an HTTP/JSON API.
//!
//! ```text
//! listener   spreads connections over the threads, and checks their certificates or their users
//! caller     finds out who has sent a request
//! tokens     verifies bearer tokens, and follows their file and the identity provider's keys
//! testing    resets a test ledger, and advances its clock
//! handler    takes one request from its bytes to its response
//! changes    the stream of changes, in pages and as server-sent events
//! paging     the cursors of lists
//! periods    the bounds of the period that a query names
//! plausible  refuses values that are valid, but cannot be meant
//! timing     records how long each request takes
//! stopping   lets the requests in flight end before the API stops
//! resources  ledgers, closed periods, attachments, statements and trial balances, which take several calls of the ledger
//! transactions  chains of transfers with one key and one outcome, their reversals, and the changes of holds
//! books      the computation of statements and of balances by value date
//! trial_balance  the pages of a trial balance, also by value date
//! extras     the fields of a request that need more than a parser: details, decimals and dates
//! details    adds attachments, the states of holds and balances to a reply
//! presentation  rewrites a reply's amounts, times and ids on request
//! page       the page for browsing the books
//! rules      amendments of accounts, and the explanations of refusals
//! clients    the ledger clients that join requests into batches
//! client_task  runs the client for writes within a thread that serves connections
//! openapi    the description, generated from the two tables below
//! routes     the table of paths and their operations
//! records    the table of the ledger's records and their fields
//! decode     parses bodies and queries into the ledger's records
//! encode     writes those records as JSON
//! ```
//!
//! - The API is a client of its cluster, so any node serves any request.
//! - Every error but `outcome-unknown` means that the request has changed nothing.
//! - Memory is reserved before a body is read and before a reply is built. `tests` compares the reservations of
//!   every route with what it allocates.

pub mod books;
mod budget;
mod caller;
mod changes;
mod client_task;
mod clients;
mod decode;
mod details;
pub mod encode;
mod extras;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod handler;
mod limits;
mod listener;
mod openapi;
mod page;
mod paging;
mod periods;
mod plausible;
mod presentation;
mod problem;
mod records;
mod resources;
mod response;
mod routes;
mod rules;
mod stopping;
mod testing;
#[cfg(test)]
mod tests;
mod timing;
mod tokens;
mod transactions;
pub mod trial_balance;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::{io, thread};

use engine::Server;
use engine::local_users::UserChecker;
use engine::security::Security;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::budget::Budget;
use crate::clients::Clients;
use crate::handler::Handler;
pub use crate::handler::direct::{Direct, DirectError};
use crate::limits::CONNECTIONS_MAX;
use crate::listener::{Port, Service};
use crate::stopping::{Stop, Stopper};
pub use crate::testing::TestApi;
pub use crate::tokens::Tokens;
pub use crate::tokens::file as token_file;
pub use crate::transactions::successors::{follow_holds, name_successors};

/// Returns the HTTP status of a write that was sent and has ended with this error, for the simulator's
/// checks.
#[must_use]
pub fn status_of_failed_write(error: engine::LedgerClientError) -> u16 {
    handler::failed_write(error).kind.status.as_u16()
}

/// A running API. Dropping it closes its port and its connections at once.
#[derive(Debug)]
pub struct Api {
    stops: Vec<oneshot::Sender<()>>,
    stopper: Stopper,
}

impl Api {
    /// Returns whether the API may listen at an address. Without TLS, it must be on the loopback.
    #[must_use]
    pub fn may_listen(address: SocketAddr, security: &Security) -> bool {
        security.tls().is_some() || address.ip().is_loopback()
    }

    /// Serves the ledger of `server` on as many threads as the server has cores. `security` must be the server's. In a
    /// region, the server needs a gateway that this process may use without a certificate.
    ///
    /// Without TLS, the API admits only the [local users](Security::local_users), and refuses requests that a proxy has
    /// forwarded.
    ///
    /// # Errors
    /// Fails if the API [may not listen](Self::may_listen) there, or if a thread cannot be started.
    pub fn start(listener: TcpListener, server: &Server, security: &Security) -> io::Result<Self> {
        Self::start_with_tokens(listener, server, security, None)
    }

    /// Acts as [`Self::start`], and also accepts these tokens. Every request then needs a token or a certificate.
    ///
    /// # Errors
    /// Fails like [`Self::start`]. Tokens may cross a network with TLS, or [behind a proxy](Tokens::behind_proxy).
    pub fn start_with_tokens(
        listener: TcpListener,
        server: &Server,
        security: &Security,
        tokens: Option<Tokens>,
    ) -> io::Result<Self> {
        (tokens.iter()).try_for_each(|tokens| tokens.remember_revocations(server))?;
        Self::serve_node(listener, server, security, tokens, false)
    }

    /// Acts as [`Self::start`], and also serves the requests that a proxy has forwarded. That proxy must authenticate
    /// its clients, because every request that it forwards has all rights.
    ///
    /// # Errors
    /// Fails like [`Self::start`].
    pub fn start_behind_proxy(
        listener: TcpListener,
        server: &Server,
        security: &Security,
    ) -> io::Result<Self> {
        Self::serve_node(listener, server, security, None, true)
    }

    fn serve_node(
        listener: TcpListener,
        server: &Server,
        security: &Security,
        tokens: Option<Tokens>,
        trusts_proxies: bool,
    ) -> io::Result<Self> {
        let has_tokens = tokens.is_some();
        let service = |stop, runtimes: &[Handle]| {
            let clients = Clients::new(server, security, runtimes)?;
            let handler = Handler::new(clients, server.front_ends(), stop, has_tokens);
            Ok(Service::Node(Arc::new(handler)))
        };
        Self::serve(
            listener,
            server.layout().cores,
            security,
            tokens,
            trusts_proxies,
            service,
        )
    }

    fn serve(
        listener: TcpListener,
        cores: u16,
        security: &Security,
        tokens: Option<Tokens>,
        trusts_proxies: bool,
        service: impl FnOnce(Stop, &[Handle]) -> io::Result<Service>,
    ) -> io::Result<Self> {
        if !Self::may_listen(listener.local_addr()?, security)
            && !tokens.as_ref().is_some_and(Tokens::may_cross_network)
        {
            let cause = "without TLS, the HTTP API listens only on the loopback";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, cause));
        }
        let has_credentials = tokens.is_some() || security.tls().is_some();
        let users = security.local_users().filter(|_| !has_credentials);
        let (stopper, stop, work) = Stopper::new();
        let mut api = Self {
            stops: Vec::new(),
            stopper,
        };
        let runtimes = (0..cores).map(|number| api.spawn(number));
        let runtimes = runtimes.collect::<io::Result<Vec<_>>>()?;
        let port = Arc::new(Port {
            service: service(stop.clone(), &runtimes)?,
            tls: security.tls().cloned(),
            tokens: tokens.map(Arc::new),
            users: users.map(UserChecker::start).transpose()?,
            trusts_proxies,
            connections: Budget::new(CONNECTIONS_MAX, "too many connections are open"),
            stop: stop.clone(),
        });
        let mut threads = Vec::new();
        for runtime in &runtimes {
            let (thread, streams) = mpsc::channel(1);
            runtime.spawn(listener::receive(streams, Arc::clone(&port), work.clone()));
            threads.push(thread);
        }
        let runtime = runtimes.first().expect("a server has a core");
        let _within = runtime.enter();
        port.tokens.iter().for_each(Tokens::follow);
        listener.set_nonblocking(true)?;
        runtime.spawn(listener::accept(
            tokio::net::TcpListener::from_std(listener)?,
            threads,
            stop,
        ));
        Ok(api)
    }

    /// Closes the port, and returns when every request that has begun has its answer. A request that needs more
    /// than five seconds gets an error. Call this before the server is stopped.
    pub fn stop(self) {
        self.stopper.stop();
    }

    /// Starts a thread with a runtime of its own, which runs until the API is dropped.
    fn spawn(&mut self, number: u16) -> io::Result<Handle> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        // The memory budgets bound the number of these threads. A lower limit would let waiting reads delay writes.
        builder.max_blocking_threads(limits::BLOCKING_THREADS_MAX);
        let runtime = builder.enable_all().thread_name("http-blocking").build()?;
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        let serve = move || {
            // The wait always ends with an error, because the sender is only ever dropped.
            let _ = runtime.block_on(stopped);
            runtime.shutdown_background();
        };
        thread::Builder::new()
            .name(format!("http-{number}"))
            .spawn(serve)?;
        self.stops.push(stop);
        Ok(handle)
    }
}
