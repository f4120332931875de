//! Finds out who has sent a request, from the certificate of its connection or from its bearer token.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use engine::clock::Time;
use engine::local_users::{PROXY_HEADERS, Stranger};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use net::tls::handshake::Peer;
use net::tls::name::Holder;
use tokio::sync::Notify;

use crate::budget::{Budget, Share};
use crate::problem::{FORBIDDEN, Problem, UNAUTHORIZED, UNAVAILABLE};
use crate::timing::socket::LastArrival;
use crate::tokens::{Tokens, UNKNOWN_KEY};

/// The state that the requests of one connection share.
pub(crate) struct Connection {
    pub(crate) certificate: Option<Mutex<Peer>>,
    pub(crate) tokens: Option<Arc<Tokens>>,
    /// The reason for refusing the local user behind this connection. It is set only on a port without TLS and tokens.
    pub(crate) stranger: Option<Stranger>,
    /// True if the port serves requests that a proxy has forwarded, although it checks no credentials.
    pub(crate) trusts_proxies: bool,
    pub(crate) connections: Arc<Budget>,
    /// The connection's place in `connections`, which limits the open connections. It is taken only once the sender is
    /// authenticated, so that unauthenticated connections cannot crowd out real clients.
    pub(crate) share: OnceLock<Share>,
    pub(crate) admitted: Notify,
    pub(crate) last_arrival: LastArrival,
}

/// The sender of a request.
#[derive(Clone)]
pub(crate) struct Caller {
    connection: Arc<Connection>,
    /// The time at which the request's head has arrived in the socket.
    pub(crate) arrived: Time,
    authorization: Option<HeaderValue>,
    /// True if a proxy has forwarded the request. The connection's certificate is then the proxy's, and not the sender's.
    is_forwarded: bool,
    /// The holder of the token or certificate at the time when the request began.
    first_holder: OnceLock<Option<Holder>>,
}

impl Caller {
    pub(crate) fn new(connection: &Arc<Connection>, headers: &HeaderMap) -> Self {
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let authorization = match (values.next(), values.next()) {
            // Treat several `Authorization` headers as an invalid token, because a proxy may have checked a different
            // header than this node would use.
            (_, Some(_)) => Some(HeaderValue::from_static("")),
            (only, None) => only.cloned(),
        };
        Self {
            connection: Arc::clone(connection),
            arrived: connection.last_arrival.get(),
            authorization,
            is_forwarded: (headers.keys()).any(|name| PROXY_HEADERS.contains(&name.as_str())),
            first_holder: OnceLock::new(),
        }
    }

    pub(crate) fn needs_credential(&self) -> bool {
        self.connection.certificate.is_some() || self.connection.tokens.is_some()
    }

    /// Returns the holder of the token or, without a token, of the certificate.
    ///
    /// It also admits the connection, which then counts against the connection limit. Fails if either credential is now
    /// revoked or expired, or if too many connections are open.
    pub(crate) fn holder(&self) -> Result<Option<Holder>, Problem> {
        let connection = &*self.connection;
        if let Some(stranger) = connection.stranger {
            return Err(FORBIDDEN.because(format!(
                "the connection is refused, because {stranger}; without tokens or TLS, a node admits only root, its own user and those in --tigerbeetle-users"
            )));
        }
        if self.is_forwarded && !self.needs_credential() && !connection.trusts_proxies {
            return Err(FORBIDDEN.because(
                "a proxy has forwarded this request, and the node cannot tell who has sent it; give the node --http-tokens, or --http-behind-proxy if the proxy authenticates its clients",
            ));
        }
        let check =
            |peer: &Mutex<Peer>| peer.lock().unwrap_or_else(PoisonError::into_inner).check();
        let certified = connection.certificate.as_ref().map(check).transpose();
        let mut holder = certified.map_err(|error| {
            FORBIDDEN.because(format!("{error}; connect with a new certificate"))
        })?;
        if let Some(tokens) = &connection.tokens
            && (holder.is_none() || self.is_forwarded || self.authorization.is_some())
        {
            let lacks =
                || UNAUTHORIZED.because("send exactly one header  Authorization: Bearer TOKEN");
            holder = Some(tokens.holder(self.token().ok_or_else(lacks)?)?);
        }
        if *self.first_holder.get_or_init(|| holder) != holder {
            return Err(
                UNAUTHORIZED.because("the token has another holder now; repeat the request")
            );
        }
        if connection.share.get().is_none() {
            drop(
                connection
                    .share
                    .set(connection.connections.take(holder, 1)?),
            );
            connection.admitted.notify_one();
        }
        Ok(holder)
    }

    /// Acts as [`Self::holder`], but gives the node time to fetch a key that the identity provider has just begun to use.
    pub(crate) async fn holder_with_new_keys(&self) -> Result<Option<Holder>, Problem> {
        match (self.holder(), &self.connection.tokens) {
            (Err(problem), Some(tokens)) if problem.detail == UNKNOWN_KEY => {
                let has_present_keys = Box::pin(tokens.await_keys()).await;
                self.holder().map_err(|problem| match problem.detail == UNKNOWN_KEY && !has_present_keys {
                    // The token may be valid, and another node may have its key.
                    true => UNAVAILABLE.because("this node does not know the token's key, and cannot fetch the identity provider's keys; its log says why"),
                    false => problem,
                })
            }
            (holder, _) => holder,
        }
    }

    fn token(&self) -> Option<&str> {
        let (scheme, token) = self
            .authorization
            .as_ref()?
            .to_str()
            .ok()?
            .split_once(' ')?;
        scheme
            .eq_ignore_ascii_case("bearer")
            .then_some(token.trim())
    }
}
