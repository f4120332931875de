//! The errors of the API, which are problem details as in RFC 9457.

use hyper::StatusCode;
use serde_json::json;

/// A kind of error, which programs recognize by its type.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ProblemKind {
    /// The last segment of the type's URI.
    pub(crate) name: &'static str,
    pub(crate) status: StatusCode,
    pub(crate) title: &'static str,
}

macro_rules! kinds {
    ($($kind:ident $status:ident $name:literal $title:literal;)*) => {
        $(pub(crate) const $kind: ProblemKind = ProblemKind {
            name: $name,
            status: StatusCode::$status,
            title: $title,
        };)*
        pub(crate) const KINDS: &[ProblemKind] = &[$($kind),*];
    };
}

kinds! {
    MALFORMED BAD_REQUEST "malformed" "The request cannot be understood.";
    UNAUTHORIZED UNAUTHORIZED "unauthorized" "The request has no valid token.";
    FORBIDDEN FORBIDDEN "forbidden" "The sender may not make this request.";
    NOT_FOUND NOT_FOUND "not-found" "There is nothing at this path.";
    WRONG_METHOD METHOD_NOT_ALLOWED "wrong-method" "The path does not support this method.";
    BODY_LATE REQUEST_TIMEOUT "body-late" "The body did not arrive in time.";
    UNKNOWN_CURSOR CONFLICT "unknown-cursor" "The ledger does not have the position of this cursor.";
    IMPOSSIBLE CONFLICT "impossible-durability" "The cluster cannot give this durability.";
    CONFLICT CONFLICT "conflict" "The request contradicts what the ledger has stored.";
    TOO_LARGE PAYLOAD_TOO_LARGE "too-large" "The request is too large.";
    NOT_JSON UNSUPPORTED_MEDIA_TYPE "not-json" "The body is not plain JSON, or is not declared as such.";
    IMPLAUSIBLE UNPROCESSABLE_ENTITY "implausible" "A value cannot be meant as it stands.";
    BUSY TOO_MANY_REQUESTS "busy" "The node has no room for the request.";
    UNAVAILABLE SERVICE_UNAVAILABLE "unavailable" "The cluster cannot serve the request now.";
    OUTCOME_UNKNOWN GATEWAY_TIMEOUT "outcome-unknown" "The outcome of the write is unknown.";
}

/// The path prefix of an error's type URI. The name of the error's kind follows it. The API answers a request for such
/// a URI with the kind's title.
pub(crate) const TYPE_PREFIX: &str = "/problems/";
pub(crate) const MEDIA_TYPE: &str = "application/problem+json";

/// An error, with a text that gives its cause and its fix.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) kind: &'static ProblemKind,
    pub(crate) detail: String,
}

impl ProblemKind {
    pub(crate) fn because(&'static self, detail: impl Into<String>) -> Problem {
        Problem {
            kind: self,
            detail: detail.into(),
        }
    }
}

impl Problem {
    pub(crate) fn to_json(&self) -> String {
        let problem = json!({
            "type": format!("{TYPE_PREFIX}{}", self.kind.name),
            "title": self.kind.title,
            "status": self.kind.status.as_u16(),
            "detail": self.detail,
        });
        problem.to_string()
    }
}

/// Quotes the beginning of a user's text for a message.
pub(crate) fn quoted(text: &str) -> String {
    let start = String::from_iter(text.chars().take(60));
    let more = if start.len() < text.len() { "..." } else { "" };
    format!("`{start}{more}`")
}
