//! Serves a test ledger, with the paths below `/test` that reset it and advance its clock. No node has these paths.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::security::Security;
use engine::{Holder, TestLedger};
use futures_lite::FutureExt;
use hyper::HeaderMap;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use serde_json::{Value, json};
use tables::notation;
use tokio::runtime::Handle;

use crate::caller::Caller;
use crate::clients::{Clients, blocking};
use crate::handler::{Handler, refuse, refuse_web_pages};
use crate::listener::Service;
use crate::problem::{CONFLICT, FORBIDDEN, IMPLAUSIBLE, MALFORMED, Problem, UNAVAILABLE, quoted};
use crate::response::{self, Body, JSON, Response};
use crate::stopping::Stopper;
use crate::{Api, Tokens};

const USAGE: &str = "use  GET /test,  POST /test/reset,  POST /test/clock?by=7d  or  POST /test/clock?to=2040-01-01";

/// A test ledger with its API. Dropping it stops both, and removes the ledger's files.
pub struct TestApi {
    _api: Api,
    testing: Arc<Testing>,
}

pub(crate) struct Testing {
    url: String,
    has_tokens: bool,
    /// The present ledger, or `None` before the start and after the end.
    current: Mutex<Option<Current>>,
}

struct Current {
    handler: Arc<Handler>,
    /// Ends the requests that still wait for this ledger when it is replaced.
    stopper: Stopper,
    ledger: TestLedger,
}

impl TestApi {
    /// Starts a test ledger, and serves it at this address.
    ///
    /// # Errors
    /// Fails like [`TestLedger::start`] and [`Api::start_with_tokens`].
    pub fn start(address: SocketAddr, tokens: Option<Tokens>) -> io::Result<Self> {
        let (listener, has_tokens) = (TcpListener::bind(address)?, tokens.is_some());
        let scheme = tokens.as_ref().and_then(Tokens::scheme).unwrap_or("http");
        let testing = Arc::new(Testing {
            url: format!("{scheme}://{}", listener.local_addr()?),
            has_tokens,
            current: Mutex::new(None),
        });
        let service = |_, runtimes: &[Handle]| {
            *testing.current() = Some(Current::start(has_tokens, runtimes)?);
            Ok(Service::Test(Arc::clone(&testing)))
        };
        Ok(Self {
            // Forwarded requests are allowed, because a test may put its own proxy before this ledger, which has no
            // real money.
            _api: Api::serve(listener, 1, &Security::default(), tokens, true, service)?,
            testing,
        })
    }

    /// Returns what `GET /test` answers.
    #[must_use]
    pub fn description(&self) -> Value {
        self.testing
            .current()
            .as_ref()
            .map(|current| current.description(&self.testing.url))
            .into()
    }
}

impl Drop for TestApi {
    fn drop(&mut self) {
        self.testing.current().take();
    }
}

impl Current {
    fn start(has_tokens: bool, runtimes: &[Handle]) -> io::Result<Self> {
        let (ledger, (stopper, stop, _)) = (TestLedger::start()?, Stopper::new());
        let clients = Clients::new(ledger.server(), &Security::default(), runtimes)?;
        let handler = Arc::new(Handler::new(
            clients,
            ledger.server().front_ends(),
            stop,
            has_tokens,
        ));
        Ok(Self {
            handler,
            stopper,
            ledger,
        })
    }

    fn description(&self, url: &str) -> Value {
        let server = self.ledger.server();
        json!({
            "url": url,
            "cluster": server.layout().cluster,
            "address": server.layout().nodes[0].address,
            "tigerbeetle": server.gateway_address(),
            "now": notation::to_iso(server.clock().wall()),
        })
    }

    /// Parses a parameter into the time by which the clock is to advance.
    fn step(&self, name: &str, value: &str) -> Result<Duration, Problem> {
        let malformed = || {
            MALFORMED.because(format!(
                "{} is no step of the clock; {USAGE}",
                quoted(&format!("{name}={value}"))
            ))
        };
        let time = match name {
            "by" => return transaction::syntax::duration(value, "s").ok_or_else(malformed),
            "to" => notation::of_iso(value, false).ok_or_else(malformed)?,
            _ => return Err(malformed()),
        };
        let now = self.ledger.server().clock().wall();
        let is_past = || {
            IMPLAUSIBLE.because(format!(
                "the clock shows {}, and only a reset turns it back",
                notation::to_iso(now)
            ))
        };
        time.checked_sub(now)
            .map(Duration::from_nanos)
            .ok_or_else(is_past)
    }
}

fn ended() -> Problem {
    UNAVAILABLE.because("the test ledger has ended")
}

fn failed(error: io::Error) -> Problem {
    match error.kind() {
        ErrorKind::InvalidInput => IMPLAUSIBLE.because(error.to_string()),
        _ => UNAVAILABLE.because(error.to_string()),
    }
}

impl Testing {
    fn current(&self) -> MutexGuard<'_, Option<Current>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn answer(
        self: Arc<Self>,
        caller: Caller,
        request: hyper::Request<Incoming>,
    ) -> Response {
        // Blocking on the lock is intended: no request may begin while the ledger is reset or its clock is advanced.
        let handler = self
            .current()
            .as_ref()
            .map(|current| Arc::clone(&current.handler));
        if let Some(handler) = handler.filter(|_| !request.uri().path().starts_with("/test")) {
            let stop = handler.stop.clone();
            let reset = async {
                stop.clone().after(Duration::ZERO).await;
                None
            };
            let response = reset
                .or(async { Some(handler.answer(caller, request).await) })
                .await;
            // This error is final, so that the client does not repeat its request in the next test.
            let refusal = || {
                response::refusal(
                    CONFLICT.because("the test ledger was reset"),
                    &HeaderMap::new(),
                )
            };
            return response
                .filter(|_| !stop.has_begun())
                .unwrap_or_else(refusal);
        }
        let (request, mut body) = request.into_parts();
        let copy = request.clone();
        match blocking(move || self.control(&caller, &copy)).await {
            Ok(description) => {
                response::new(JSON, Body::Whole(Some(format!("{description}\n").into())))
            }
            Err(problem) => refuse(problem, &request, &mut body).await,
        }
    }

    fn control(&self, caller: &Caller, request: &Parts) -> Result<Value, Problem> {
        refuse_web_pages(request, caller.needs_credential())?;
        if !matches!(caller.holder()?, None | Some(Holder::Client(_))) {
            return Err(FORBIDDEN.because("this needs a client's token"));
        }
        let query = Vec::from_iter(url::form_urlencoded::parse(
            request.uri.query().unwrap_or("").as_bytes(),
        ));
        let mut current = self.current();
        let current = current.as_mut().ok_or_else(ended)?;
        match (request.method.as_str(), request.uri.path(), &query[..]) {
            ("GET", "/test", []) => {}
            ("POST", "/test/reset", []) => {
                let new = Current::start(self.has_tokens, &[Handle::current()]);
                std::mem::replace(current, new.map_err(failed)?)
                    .stopper
                    .stop()
            }
            ("POST", "/test/clock", [(name, value)]) => current
                .ledger
                .advance(current.step(name, value)?)
                .map_err(failed)?,
            _ => return Err(MALFORMED.because(USAGE)),
        }
        Ok(current.description(&self.url))
    }
}
