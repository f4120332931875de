//! Decides whether the admin port answers an HTTP request.
//!
//! - Only GET and HEAD requests without a body are accepted.
//! - The `Host` header must be an IP address, `localhost` or a configured name. This prevents DNS
//!   rebinding, in which a foreign web page points its own name at the loopback address to read the
//!   port. A request that carries the token needs no such check.
//! - Without a token, the port admits only the node's local users. It admits requests through a proxy only if host
//!   names are configured. With a token, another machine must use TLS unless the network is trusted.
//! - Everybody may ask for `/live` and `/ready`.

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use node::network::local_users::PROXY_HEADERS;

/// The maximum size of a request's head, which is its first line and its headers.
pub(crate) const HEAD_BYTES_MAX: usize = 8 << 10;
pub(crate) const HEADERS_MAX: usize = 64;

/// The access rules of the admin port: an optional token, and the allowed host names.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The hash of the token. The hash is kept because its comparison takes constant time.
    token: Option<blake3::Hash>,
    names: Vec<String>,
}

/// What is known about the sender of a request from its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// The connection gives no reason to refuse the request.
    Usual,
    /// A local user who is not allowed.
    Stranger,
    /// Another machine, which has not used TLS on a network that is not trusted.
    InClear,
}

/// A request that has passed the access checks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Request<'a> {
    /// The path of the URL, without the query string.
    pub path: &'a str,
    query: &'a str,
}

/// The HTTP status line and the explanation with which a request is refused.
pub(crate) type Refusal = (&'static str, &'static str);

const MALFORMED: Refusal = (
    "400 Bad Request",
    "this port accepts only plain HTTP/1 requests without a body",
);
const NO_TOKEN: Refusal = (
    "401 Unauthorized",
    "send the token of admin_token_file as Bearer, or as the password",
);
const STRANGER: Refusal = (
    "403 Forbidden",
    "without admin_token_file, this port admits only root, the node's user and those in tigerbeetle_users",
);
const FORWARDED: Refusal = (
    "403 Forbidden",
    "a proxy has forwarded this request; give the node admin_token_file, or the proxy's host name in admin_names",
);
const IN_CLEAR: Refusal = (
    "403 Forbidden",
    "use HTTPS, because others could read the token on its way",
);
const METHOD: Refusal = (
    "405 Method Not Allowed",
    "this port is read-only: use GET or HEAD",
);
const HOST: Refusal = (
    "421 Misdirected Request",
    "this host name is not in admin_names",
);
#[cfg(any(test, feature = "testing"))]
const TOO_LONG: Refusal = (
    "431 Request Header Fields Too Large",
    "a request may have at most 64 headers with 8 KiB in total",
);

impl Request<'_> {
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.query
            .split('&')
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }
}

impl Access {
    /// Creates the rules. If there is a token, every path except `/live` and `/ready` requires it.
    pub fn new(token: Option<&str>, names: Vec<String>) -> Self {
        let token = token.map(|token| blake3::hash(token.as_bytes()));
        Self { token, names }
    }

    pub(crate) const fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Parses and checks the bytes received so far. Returns `None` while the head is incomplete.
    ///
    /// # Errors
    /// Returns the response to send if the request is malformed or not allowed.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn admit<'a>(&self, head: &'a [u8]) -> Result<Option<Request<'a>>, Refusal> {
        let mut fields = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut fields);
        match request.parse(head) {
            Ok(httparse::Status::Complete(_)) => {}
            Ok(httparse::Status::Partial) if head.len() < HEAD_BYTES_MAX => return Ok(None),
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                return Err(TOO_LONG);
            }
            Err(_) => return Err(MALFORMED),
        }
        let header = |name: &str| {
            let mut all = request.headers.iter();
            Some(all.find(|one| one.name.eq_ignore_ascii_case(name))?.value)
        };
        let (method, target) = (request.method.unwrap_or(""), request.path.unwrap_or(""));
        self.check(Sender::Usual, method, target, header).map(Some)
    }

    /// Checks a parsed request. `header` takes a header's name in lowercase, and returns that header's
    /// first value.
    pub(crate) fn check<'a>(
        &self,
        sender: Sender,
        method: &str,
        target: &'a str,
        header: impl Fn(&str) -> Option<&'a [u8]>,
    ) -> Result<Request<'a>, Refusal> {
        let field = |name| Some(str::from_utf8(header(name)?).unwrap_or_default());
        if !matches!(method, "GET" | "HEAD") {
            return Err(METHOD);
        }
        if field("transfer-encoding").is_some()
            || field("content-length").is_some_and(|length| length != "0")
        {
            return Err(MALFORMED);
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let is_forwarded = PROXY_HEADERS.iter().any(|name| header(name).is_some());
        match self.token {
            _ if matches!(path, "/live" | "/ready") => {}
            // This refusal is not a 401, because a 401 would make a browser ask for the token.
            _ if sender == Sender::InClear => return Err(IN_CLEAR),
            None if sender == Sender::Stranger => return Err(STRANGER),
            None if is_forwarded && self.names.is_empty() => return Err(FORWARDED),
            Some(token) if field("authorization").and_then(shown) != Some(token) => {
                return Err(NO_TOKEN);
            }
            None if field("host").is_some_and(|host| !self.is_own(host)) => return Err(HOST),
            Some(_) | None => {}
        }
        Ok(Request { path, query })
    }

    fn is_own(&self, host: &str) -> bool {
        let is_port = |(_, port): &(&str, &str)| port.parse::<u16>().is_ok();
        let name = host
            .rsplit_once(':')
            .filter(is_port)
            .map_or(host, |(name, _)| name);
        let mut names = self
            .names
            .iter()
            .map(|name| name.trim())
            .chain(["localhost"]);
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || names.any(|own| own.eq_ignore_ascii_case(name))
    }
}

/// Returns the hash of the token in an `Authorization` header. With Basic authentication the token
/// is the password, and the user name is ignored.
fn shown(authorization: &str) -> Option<blake3::Hash> {
    let (scheme, value) = authorization.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(blake3::hash(value.trim().as_bytes())),
        "basic" => STANDARD
            .decode(value.trim())
            .ok()?
            .splitn(2, |byte| *byte == b':')
            .nth(1)
            .map(blake3::hash),
        _ => None,
    }
}

#[test]
fn only_reads_of_those_who_may_are_admitted() {
    let (open, closed) = (
        Access::new(None, vec!["db1.example".to_owned()]),
        Access::new(Some("secret"), Vec::new()),
    );
    for (access, line, field, expected) in [
        (&open, "GET /", "Host: 127.0.0.1:9640", None),
        (&open, "HEAD /", "Host: [::1]:9640", None),
        (&open, "GET /", "Host: [::1]", None),
        (&open, "GET /", "host: DB1.example", None),
        (&open, "GET /", "Host: localhost.other.example", Some(HOST)),
        (
            &open,
            "GET /",
            "Host: 127.0.0.1.other.example:80",
            Some(HOST),
        ),
        (&open, "DELETE /live", "Host: localhost", Some(METHOD)),
        (&open, "GET /", "Content-Length: 5", Some(MALFORMED)),
        (&closed, "GET /ready?x", "Host: any.example", None),
        (
            &closed,
            "GET /live/../status",
            "Host: localhost",
            Some(NO_TOKEN),
        ),
        (
            &closed,
            "GET /",
            "Authorization: Bearer secre",
            Some(NO_TOKEN),
        ),
        (&closed, "GET /", "Authorization: bearer secret", None),
        (&closed, "GET /", "Authorization: Basic bWU6c2VjcmV0", None),
        (
            &closed,
            "GET /",
            "Authorization: Basic c2VjcmV0Og==",
            Some(NO_TOKEN),
        ),
    ] {
        let head = format!("{line} HTTP/1.1\r\n{field}\r\n\r\n");
        let admitted = access
            .admit(head.as_bytes())
            .map(|request| request.is_some());
        assert_eq!(admitted, expected.map_or(Ok(true), Err), "{head}");
    }
}

#[test]
fn a_stranger_and_a_proxy_need_the_token_and_another_machine_needs_tls() {
    let (open, closed) = (Access::default(), Access::new(Some("secret"), Vec::new()));
    let named = Access::new(None, vec!["db1.example".to_owned()]);
    for (access, sender, given, expected) in [
        (&open, Sender::Stranger, "", Some(STRANGER)),
        (&closed, Sender::Stranger, "authorization", None),
        (&closed, Sender::InClear, "authorization", Some(IN_CLEAR)),
        (&closed, Sender::InClear, "", Some(IN_CLEAR)),
        (&open, Sender::Usual, "via", Some(FORWARDED)),
        (&named, Sender::Usual, "via", None),
    ] {
        let header = |name: &str| (name == given).then_some(&b"Bearer secret"[..]);
        let refusal = |path| access.check(sender, "GET", path, header).err();
        assert_eq!(["/metrics", "/ready"].map(refusal), [expected, None]);
    }
}
