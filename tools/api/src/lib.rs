//! Serves the ledger as an HTTP/JSON API.
//!
//! ```text
//! listener   spreads connections over the threads, and checks their certificates
//! handler    takes one request from its bytes to its response
//! changes    the stream of changes, in pages and as server-sent events
//! paging     the cursors of lists
//! plausible  refuses values that are valid, but cannot be meant
//! timing     records how long each request takes
//! stopping   lets the requests in flight end before the API stops
//! rules      amendments of accounts, and the explanations of refusals
//! clients    the ledger clients that join requests into batches
//! openapi    the description, generated from the two tables below
//! routes     the table of paths and their operations
//! records    the table of the ledger's records and their fields
//! decode     parses bodies and queries into the ledger's records
//! encode     writes those records as JSON
//! ```
//!
//! - The API is a client of its cluster, so any node serves any request.
//! - Every error but `outcome-unknown` means that the request has changed nothing.
//! - Memory is reserved before a body is read and before a reply is built.

mod budget;
mod changes;
mod clients;
mod decode;
pub mod encode;
pub mod fuzz;
mod handler;
mod limits;
mod listener;
mod openapi;
mod paging;
mod plausible;
mod problem;
mod records;
mod response;
mod routes;
mod rules;
mod stopping;
mod timing;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::{io, thread};

use engine::Server;
use engine::security::Security;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::budget::Budget;
use crate::clients::Clients;
use crate::handler::Handler;
use crate::limits::CONNECTIONS_MAX;
use crate::stopping::Stopper;

/// Returns the HTTP status of a write that was sent and has ended with this error, for the simulator's
/// checks.
#[doc(hidden)]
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
    /// # Errors
    /// Fails if the API [may not listen](Self::may_listen) there, or if a thread cannot be started.
    pub fn start(listener: TcpListener, server: &Server, security: &Security) -> io::Result<Self> {
        if !Self::may_listen(listener.local_addr()?, security) {
            let cause = "without TLS, the HTTP API listens only on the loopback";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, cause));
        }
        let (stopper, stop, work) = Stopper::new();
        let clients = Clients::new(server, security)?;
        let handler = Arc::new(Handler::new(clients, server.front_ends(), stop.clone()));
        let connections = Budget::new(CONNECTIONS_MAX, "too many connections are open");
        let mut api = Self {
            stops: Vec::new(),
            stopper,
        };
        let (mut threads, mut first) = (Vec::new(), None);
        for number in 0..server.layout().cores {
            let (runtime, (thread, streams)) = (api.spawn(number)?, mpsc::channel(1));
            let (tls, handler) = (security.tls().cloned(), Arc::clone(&handler));
            runtime.spawn(listener::receive(
                streams,
                tls,
                Arc::clone(&connections),
                handler,
                work.clone(),
            ));
            threads.push(thread);
            first.get_or_insert(runtime);
        }
        let runtime = first.expect("a server has a core");
        let _within = runtime.enter();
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
