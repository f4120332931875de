//! Classifies a bucket's error response as already done, temporary or permanent, and adds advice
//! for the operator.
//!
//! - The HTTP status decides. Where a status has several meanings, the error code in the body
//!   decides.
//! - S3-compatible servers invent their own errors. A client error or redirect that is not known to
//!   be temporary counts as permanent, so that it is reported and not retried silently.
//! - The errors of the `object_store` crate expose only some HTTP statuses, so the status is taken from the task's last
//!   recorded response.

use std::fmt::Write as _;

use http::StatusCode;
use object_store::Error;

use super::noted::{LastResponse, last};
use crate::location::Service;
use crate::store::task_summary::{TaskSummary, Verb};
use crate::store::{RETAINED, StoreError};

/// Classifies a failed task by the client library's error and the last response.
pub(super) fn failed(
    service: Service,
    summary: &TaskSummary,
    error: &Error,
    last: LastResponse,
) -> StoreError {
    let text = reason(error);
    match (error, last) {
        (Error::NotSupported { .. } | Error::NotImplemented { .. }, _) => StoreError::Unsupported,
        (_, LastResponse::Bucket(status)) => answered(service, summary, status, text),
        (_, LastResponse::NoContainer) => StoreError::Denied(format!(
            "{summary}: the container does not exist; create it, or check its name and the account"
        )),
        (_, LastResponse::NoCredentials) => {
            StoreError::Denied(format!("no credentials: {} ({text})", credentials(service)))
        }
        (_, LastResponse::CredentialsLater) => {
            StoreError::Unavailable(format!("the service for credentials fails: {text}"))
        }
        (_, LastResponse::Nothing) => summary.no_answer(text),
    }
}

/// Classifies an HTTP status together with the error code in the body.
pub(super) fn answered(
    service: Service,
    summary: &TaskSummary,
    status: StatusCode,
    text: String,
) -> StoreError {
    let body = ErrorBody::of(&text);
    let is_creating = matches!(summary.verb, Verb::Create | Verb::Upload);
    match status {
        StatusCode::NOT_FOUND if body.code != "NoSuchBucket" => StoreError::NotFound,
        // The create was refused because a retention policy or a hold protects the object, so the
        // object exists.
        _ if is_creating && body.is_protected() => StoreError::Exists,
        StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED if is_creating => {
            StoreError::Exists
        }
        StatusCode::PRECONDITION_FAILED if summary.verb == Verb::Replace => StoreError::NotFound,
        StatusCode::CONFLICT if body.code.contains("Exists") => StoreError::Exists,
        // Two requests conflicted, and this one lost: whether the object exists is unknown.
        StatusCode::CONFLICT if service != Service::Azure => StoreError::Unavailable(text),
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => summary.no_answer(text),
        StatusCode::BAD_REQUEST if body.is_temporary() => summary.no_answer(text),
        StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED => {
            refused(service, summary, status, &body)
        }
        _ if status.is_client_error() || status.is_redirection() => {
            refused(service, summary, status, &body)
        }
        _ => summary.no_answer(text),
    }
}

fn refused(
    service: Service,
    summary: &TaskSummary,
    status: StatusCode,
    body: &ErrorBody<'_>,
) -> StoreError {
    let mut why = format!("{summary}: {status}");
    for part in [body.code, body.message] {
        if !part.is_empty() {
            let _ = write!(why, ", {}", part.lines().next().unwrap_or_default());
        }
    }
    let advice = match (status, body.code) {
        _ if body.is_protected() => RETAINED.to_owned(),
        (_, "RequestTimeTooSkewed") => "set this machine's clock".to_owned(),
        (_, "ExpiredToken" | "InvalidToken") => {
            "the credentials have expired: give the node new ones".to_owned()
        }
        (_, "NoSuchBucket") if service == Service::Google => "check the bucket's name".to_owned(),
        (_, "NoSuchBucket") => "check the bucket's name, its region and its endpoint".to_owned(),
        (_, "BlobArchived" | "InvalidObjectState") => {
            "move the object out of the archive, and keep lifecycle rules from moving it".to_owned()
        }
        (StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED, _) => {
            let rights = rights(service, summary.verb);
            // Azure uses the same status for a refusal by its firewall and for a missing permission.
            let network = match service {
                Service::Azure => ", and that the account's firewall admits this machine",
                Service::S3 | Service::Google => "",
            };
            format!("check the credentials, and that they have {rights}{network}")
        }
        (status, _) if status.is_redirection() && service == Service::S3 => {
            "the bucket is in another region: name it in the address, ?region=NAME".to_owned()
        }
        _ => return StoreError::Denied(why),
    };
    StoreError::Denied(format!("{why}; {advice}"))
}

const fn credentials(service: Service) -> &'static str {
    match service {
        Service::S3 => {
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give this machine a role"
        }
        Service::Google => {
            "set GOOGLE_APPLICATION_CREDENTIALS, or give this machine a service account"
        }
        Service::Azure => {
            "set AZURE_STORAGE_CONNECTION_STRING, AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN, or give this machine a managed identity"
        }
    }
}

/// Returns the permissions that a request needs.
const fn rights(service: Service, verb: Verb) -> &'static str {
    match (service, verb) {
        (Service::S3, Verb::Create | Verb::Replace | Verb::Upload) => "the right s3:PutObject",
        (Service::S3, Verb::Abort) => "the right s3:AbortMultipartUpload",
        (Service::S3, Verb::Read) => {
            "the rights s3:GetObject and s3:ListBucket (without the latter, a missing object \
             also causes this error)"
        }
        (Service::S3, Verb::List) => "the right s3:ListBucket",
        (Service::S3, Verb::Delete) => "the right s3:DeleteObject",
        (Service::S3, Verb::ListRemnants) => "the right s3:ListBucketVersions",
        (Service::S3, Verb::DeleteRemnant) => "the right s3:DeleteObjectVersion",
        (Service::S3, Verb::Lock | Verb::ReadLock) => {
            "the rights s3:PutObjectRetention, s3:GetObjectRetention and s3:GetBucketObjectLockConfiguration"
        }
        (Service::Google, Verb::Read) => "the permission storage.objects.get",
        (Service::Google, Verb::List | Verb::ListRemnants) => "the permission storage.objects.list",
        (Service::Google, Verb::Delete | Verb::DeleteRemnant | Verb::Replace) => {
            "the permission storage.objects.delete"
        }
        (Service::Google, _) => "the permission storage.objects.create",
        (Service::Azure, Verb::Read | Verb::List | Verb::ListRemnants) => {
            "the role Storage Blob Data Reader"
        }
        (Service::Azure, Verb::DeleteRemnant) => "the role Storage Blob Data Owner",
        (Service::Azure, _) => "the role Storage Blob Data Contributor",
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
        LastResponse::Bucket(StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED)
    )
}

/// Returns whether a read may have failed because its range starts beyond the end of the object.
pub(super) fn may_be_behind_the_end() -> bool {
    matches!(last(), LastResponse::Bucket(status) if status.is_success() || status == StatusCode::RANGE_NOT_SATISFIABLE)
}

/// Returns whether the server may have refused only the form of the request (such as its use of
/// checksums), so that another form could succeed.
pub(super) fn is_form_refused(error: &Error) -> bool {
    match last() {
        LastResponse::Bucket(StatusCode::BAD_REQUEST) => {
            let text = reason(error);
            let body = ErrorBody::of(&text);
            // Expired credentials also get status 400, and another form would not help.
            !body.is_temporary() && !body.code.contains("Token")
        }
        LastResponse::Bucket(status) => {
            [StatusCode::NOT_IMPLEMENTED, StatusCode::METHOD_NOT_ALLOWED].contains(&status)
        }
        _ => false,
    }
}

pub(super) struct ErrorBody<'a> {
    pub(super) code: &'a str,
    message: &'a str,
}

impl<'a> ErrorBody<'a> {
    pub(super) fn of(text: &'a str) -> Self {
        let between = |tag: &str| {
            let (_, rest) = text.split_once(&format!("<{tag}>"))?;
            rest.split_once(&format!("</{tag}>")).map(|found| found.0)
        };
        Self {
            code: between("Code").unwrap_or_default(),
            message: between("Message").unwrap_or_default(),
        }
    }

    /// Returns whether Google Cloud or Azure reports that a retention policy or a hold protects the object.
    fn is_protected(&self) -> bool {
        self.code.starts_with("BlobImmutableDueTo")
            || ["RetentionPolicyNotMet", "ObjectUnderActiveHold"].contains(&self.code)
    }

    /// Returns whether a retry may succeed. `Throttling` comes from the key service of an encrypted
    /// bucket.
    fn is_temporary(&self) -> bool {
        BROKEN_ON_THE_WAY.contains(&self.code) || self.code.contains("Throttling")
    }
}

/// Formats the error and all its causes as one line.
pub(super) fn reason(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let message = next.to_string();
        if !text.contains(&message) {
            text += ": ";
            text += &message;
        }
        cause = next.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meaning(status: u16, code: &str) -> StoreError {
        let (verb, name) = (Verb::Create, "x".to_owned());
        let error = Error::Generic {
            store: "S3",
            source: format!("<Error><Code>{code}</Code><Message>words</Message></Error>").into(),
        };
        let status = StatusCode::from_u16(status).expect("a status");
        failed(
            Service::S3,
            &TaskSummary { verb, name },
            &error,
            LastResponse::Bucket(status),
        )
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
        for (status, code, advice) in [
            (403, "AccessDenied", "s3:PutObject"),
            (403, "RequestTimeTooSkewed", "clock"),
            (400, "ExpiredToken", "credentials have expired"),
            (404, "NoSuchBucket", "bucket's name"),
            (301, "PermanentRedirect", "?region=NAME"),
        ] {
            let why = meaning(status, code).to_string();
            assert!(why.contains(advice), "{why}");
        }
    }
}
