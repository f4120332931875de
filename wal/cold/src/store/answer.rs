//! Classifies an S3 server's error response as already done, temporary or permanent, and adds
//! advice for the operator.
//!
//! - The HTTP status decides. Where a status has several meanings, the error code in the body
//!   decides.
//! - S3-compatible servers invent their own errors. A client error or redirect that is not known to
//!   be temporary counts as permanent, so that it is reported and not retried silently.
//! - The errors of `object_store` reveal only some statuses, so the status is taken from the task's
//!   last recorded response.

use std::fmt::Write as _;
use std::io::ErrorKind;

use http::StatusCode;
use object_store::Error;

use super::noted::{Last, last};
use super::{StoreError, Task};

/// A description of a request, for error messages.
pub(super) struct Asked {
    what: &'static str,
    name: String,
    /// The permissions that a bucket's policy must grant for the request.
    rights: &'static str,
    pub(super) changes: bool,
}

impl Asked {
    pub(super) fn of(task: &Task) -> Self {
        let (what, name, rights) = match task {
            Task::Create { name, .. } => ("creating", name.as_str(), "the right s3:PutObject"),
            Task::Begin { name } | Task::Part { name, .. } | Task::Complete { name, .. } => {
                ("uploading", name.as_str(), "the right s3:PutObject")
            }
            Task::Abort { name, .. } => (
                "aborting the upload of",
                name.as_str(),
                "the right s3:AbortMultipartUpload",
            ),
            Task::Get { name, .. } | Task::Head { name } => (
                "reading",
                name.as_str(),
                "the rights s3:GetObject and s3:ListBucket (without the latter, a missing object \
                 also causes this error)",
            ),
            Task::List { prefix, .. } => ("listing", prefix.as_str(), "the right s3:ListBucket"),
            Task::Delete { name } => ("deleting", name.as_str(), "the right s3:DeleteObject"),
            Task::Lock { name, .. } | Task::LockOf { name } => (
                "locking",
                name.as_str(),
                "the rights s3:PutObjectRetention, s3:GetObjectRetention and s3:GetBucketObjectLockConfiguration",
            ),
            Task::NewKey | Task::OpenKey(_) => ("asking for a key", "", "no right"),
        };
        let reads = matches!(
            task,
            Task::Get { .. } | Task::Head { .. } | Task::List { .. } | Task::LockOf { .. }
        );
        Self {
            what,
            name: name.to_owned(),
            rights,
            changes: !reads,
        }
    }

    /// Returns the error for a missing or inconclusive response: `Unknown` for a change, and
    /// `Unavailable` for a read.
    pub(super) const fn no_answer(&self, why: String) -> StoreError {
        if self.changes {
            StoreError::Unknown(why)
        } else {
            StoreError::Unavailable(why)
        }
    }

    fn refused(&self, status: StatusCode, said: &Said<'_>) -> StoreError {
        let mut why = format!("{} {}: {status}", self.what, self.name);
        for part in [said.code, said.message] {
            if !part.is_empty() {
                let _ = write!(why, ", {part}");
            }
        }
        let advice = match (status, said.code) {
            (_, "RequestTimeTooSkewed") => "set this machine's clock".to_owned(),
            (_, "ExpiredToken" | "InvalidToken") => {
                "the credentials have expired: give the node new ones".to_owned()
            }
            (_, "NoSuchBucket") => {
                "check the bucket's name, its region and its endpoint".to_owned()
            }
            (StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED, _) => {
                format!("check the credentials, and that they have {}", self.rights)
            }
            (status, _) if status.is_redirection() => {
                "the bucket is in another region: name it in the address, ?region=NAME".to_owned()
            }
            _ => return StoreError::Denied(why),
        };
        StoreError::Denied(format!("{why}; {advice}"))
    }

    /// Classifies a failed task by the client library's error and the last response.
    pub(super) fn failed(&self, error: &Error, last: Last) -> StoreError {
        let text = reason(error);
        let said = Said::of(&text);
        match error {
            Error::NotSupported { .. } | Error::NotImplemented { .. } => StoreError::Unsupported,
            Error::PermissionDenied { .. } if !matches!(last, Last::Bucket(status) if !status.is_success()) => {
                StoreError::Denied(text)
            }
            _ => match last {
                Last::Bucket(status) => self.answered(status, &said, text.clone()),
                Last::Credentials => StoreError::Denied(format!(
                    "no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give this machine a role ({text})"
                )),
                Last::Nothing => match error {
                    Error::NotFound { .. } => StoreError::NotFound,
                    Error::AlreadyExists { .. } | Error::Precondition { .. } => StoreError::Exists,
                    _ if is_folder_closed(error) => StoreError::Denied(text),
                    _ => self.no_answer(text),
                },
            },
        }
    }

    /// Classifies an HTTP status together with the error code in the body.
    fn answered(&self, status: StatusCode, said: &Said<'_>, text: String) -> StoreError {
        match status {
            StatusCode::NOT_FOUND if said.code != "NoSuchBucket" => StoreError::NotFound,
            StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED => StoreError::Exists,
            // Two requests conflicted, and this one lost: whether the object exists is unknown.
            StatusCode::CONFLICT if !said.code.contains("Exists") => StoreError::Unavailable(text),
            StatusCode::CONFLICT => StoreError::Exists,
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => self.no_answer(text),
            StatusCode::BAD_REQUEST if said.passes() => self.no_answer(text),
            StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED => {
                self.refused(status, said)
            }
            _ if status.is_client_error() || status.is_redirection() => self.refused(status, said),
            _ => self.no_answer(text),
        }
    }
}

/// Error codes with status 400 that are caused by the connection, not by the request.
const BROKEN_ON_THE_WAY: [&str; 5] = [
    "RequestTimeout",
    "IncompleteBody",
    "BadDigest",
    "XAmzContentSHA256Mismatch",
    "XAmzContentChecksumMismatch",
];

/// Returns whether the last response says that the object exists.
pub(super) fn says_it_exists() -> bool {
    matches!(
        last(),
        Last::Bucket(StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED)
    )
}

/// Returns whether a read may have failed because its range starts beyond the end of the object.
pub(super) fn may_be_behind_the_end(error: &Error) -> bool {
    match last() {
        Last::Bucket(status) => status.is_success() || status == StatusCode::RANGE_NOT_SATISFIABLE,
        Last::Credentials => false,
        Last::Nothing => !matches!(error, Error::NotFound { .. }),
    }
}

/// Returns whether the server may have refused only the form of the request, so that another form
/// could succeed.
pub(super) fn is_form_refused(error: &Error) -> bool {
    match last() {
        Last::Bucket(StatusCode::BAD_REQUEST) => {
            let text = reason(error);
            let said = Said::of(&text);
            // Expired credentials also get status 400, and another form would not help.
            !said.passes() && !said.code.contains("Token")
        }
        Last::Bucket(status) => {
            [StatusCode::NOT_IMPLEMENTED, StatusCode::METHOD_NOT_ALLOWED].contains(&status)
        }
        _ => false,
    }
}

/// Returns whether the error is a permanent refusal by the local file system.
fn is_folder_closed(error: &dyn std::error::Error) -> bool {
    let is_final = |error: &std::io::Error| {
        matches!(
            error.kind(),
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::NotADirectory
        )
    };
    std::iter::successors(error.source(), |error| error.source())
        .filter_map(|error| error.downcast_ref())
        .any(is_final)
}

/// The code and the message in the body of an error response.
struct Said<'a> {
    code: &'a str,
    message: &'a str,
}

impl<'a> Said<'a> {
    fn of(text: &'a str) -> Self {
        let between = |tag: &str| {
            let (_, rest) = text.split_once(&format!("<{tag}>"))?;
            rest.split_once(&format!("</{tag}>")).map(|found| found.0)
        };
        Self {
            code: between("Code").unwrap_or_default(),
            message: between("Message").unwrap_or_default(),
        }
    }

    /// Returns whether a retry may succeed. `Throttling` comes from the key service of an encrypted
    /// bucket.
    fn passes(&self) -> bool {
        BROKEN_ON_THE_WAY.contains(&self.code) || self.code.contains("Throttling")
    }
}

/// Formats the error and all its causes as one line.
pub(super) fn reason(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let said = next.to_string();
        if !text.contains(&said) {
            text += ": ";
            text += &said;
        }
        cause = next.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meaning(status: u16, code: &str) -> StoreError {
        let asked = Asked::of(&Task::Create {
            name: "x".to_owned(),
            pieces: Vec::new(),
        });
        let error = Error::Generic {
            store: "S3",
            source: format!("<Error><Code>{code}</Code><Message>words</Message></Error>").into(),
        };
        let status = StatusCode::from_u16(status).expect("a status");
        asked.failed(&error, Last::Bucket(status))
    }

    #[test]
    fn what_passes_is_tried_again_and_the_rest_is_final() {
        for (status, code) in [
            (500, "InternalError"),
            (502, ""),
            (503, "SlowDown"),
            (504, ""),
            (429, "TooManyRequests"),
            (408, ""),
            (400, "RequestTimeout"),
            (400, "BadDigest"),
            (400, "KMS.ThrottlingException"),
            (409, "ConditionalRequestConflict"),
            (409, "OperationAborted"),
            (409, ""),
            (200, "InternalError"),
        ] {
            assert!(meaning(status, code).is_passing(), "{status} {code}");
        }
        for (status, code) in [
            (301, "PermanentRedirect"),
            (307, "TemporaryRedirect"),
            (400, "InvalidRequest"),
            (400, "AuthorizationHeaderMalformed"),
            (401, ""),
            (403, "AccessDenied"),
            (403, "RequestTimeTooSkewed"),
            (404, "NoSuchBucket"),
            (405, "MethodNotAllowed"),
            (411, "MissingContentLength"),
            (413, "EntityTooLarge"),
            (501, "NotImplemented"),
        ] {
            let StoreError::Denied(why) = meaning(status, code) else {
                panic!("{status} {code} is final");
            };
            assert!(
                why.contains(code) && why.contains(&status.to_string()),
                "{why}"
            );
        }
        assert_eq!(meaning(404, "NoSuchUpload"), StoreError::NotFound);
        assert_eq!(meaning(412, "PreconditionFailed"), StoreError::Exists);
        assert_eq!(meaning(409, "FileAlreadyExists"), StoreError::Exists);
    }

    #[test]
    fn a_refusal_says_what_it_takes() {
        for (status, code, said) in [
            (403, "AccessDenied", "s3:PutObject"),
            (403, "RequestTimeTooSkewed", "clock"),
            (400, "ExpiredToken", "credentials have expired"),
            (404, "NoSuchBucket", "bucket's name"),
            (301, "PermanentRedirect", "?region=NAME"),
        ] {
            let why = meaning(status, code).to_string();
            assert!(why.contains(said), "{why}");
        }
    }
}
