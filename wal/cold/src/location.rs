//! The address of the object store, which is parsed and validated before anything is contacted.
//!
//! - `file:///path/to/folder` names a local folder, which needs no server.
//! - `s3://bucket/prefix?endpoint=URL&region=NAME` names S3 or a compatible store. The address
//!   never contains credentials. They come from the environment (`AWS_ACCESS_KEY_ID`,
//!   `AWS_SECRET_ACCESS_KEY`, `AWS_SESSION_TOKEN`) or from the machine's role.
//! - `gs://bucket/prefix` names Google Cloud Storage, and `az://account/container/prefix` names Azure
//!   Blob Storage. Both accept `endpoint`.
//! - In a bucket's keys, the prefix is encoded as by `object_store::path::Path`. Characters that
//!   stores advise against are percent-encoded, spaces and non-ASCII letters are percent-encoded
//!   twice, and repeated slashes become one.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use thiserror::Error;
use url::Url;

/// The location of an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A folder on this machine.
    Folder(PathBuf),
    /// A bucket of S3, of a compatible store or of Google Cloud Storage, or a container of Azure.
    Bucket(Bucket),
}

/// A bucket or a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    /// The name of an S3 bucket, or else `gs://bucket` or `az://account/container`.
    pub name: String,
    /// The prefix of all object names, without leading or trailing slashes. It may be empty.
    pub prefix: String,
    /// The URL of the server, if it is not the service's default.
    pub endpoint: Option<String>,
    /// The region for which requests are signed.
    pub region: Option<String>,
}

/// The cloud service that hosts a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    S3,
    Google,
    Azure,
}

impl Bucket {
    /// Returns the service, and the bucket's name without a scheme.
    pub(crate) fn service(&self) -> (Service, &str) {
        match self.name.split_once("://") {
            Some(("gs", name)) => (Service::Google, name),
            Some(("az", name)) => (Service::Azure, name),
            _ => (Service::S3, &self.name),
        }
    }
}

const BUCKETS: &str = "s3://bucket/prefix, gs://bucket/prefix or az://account/container/prefix";

/// The reason why the address of a store is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LocationError {
    /// The text is not a URL.
    #[error("not an address: {0}; write file:///folder, {BUCKETS}")]
    Unreadable(url::ParseError),
    /// The scheme is none of `file`, `s3`, `gs` and `az`.
    #[error("objects cannot be kept in {0}://; write file:///folder, {BUCKETS}")]
    Scheme(String),
    /// A `file` address has a host or lacks an absolute path.
    #[error("a folder is named by an absolute path without a host: file:///folder")]
    Folder,
    /// The address lacks the name of the bucket or the container.
    #[error("no bucket is named; write {BUCKETS}")]
    NoBucket,
    /// The address has this unknown query option.
    #[error(
        "unknown option {0}; an s3:// address accepts endpoint and region, and gs:// and az:// accept endpoint"
    )]
    Option(String),
    /// The address contains a user name or a password.
    #[error("credentials do not belong in an address; give them in the environment")]
    Credentials,
    /// The address has a fragment or a port, which would be ignored.
    #[error(
        "{0} is not allowed in the address; write s3://bucket/prefix?endpoint=URL&region=NAME, and %23 for a # in a prefix"
    )]
    Ignored(String),
    /// The endpoint is not an HTTP or HTTPS URL.
    #[error("the endpoint is not an http:// or https:// address")]
    Endpoint,
    /// Object locks were requested, but the store is not an S3 bucket.
    #[error(
        "only an s3:// bucket with object lock can lock objects, so this store needs --cold-retention keep or expire:TIME"
    )]
    NoLocks,
}

impl Location {
    /// Returns whether this kind of store can lock single objects.
    #[must_use]
    pub fn can_lock(&self) -> bool {
        matches!(self, Self::Bucket(bucket) if bucket.service().0 == Service::S3)
    }
}

impl FromStr for Location {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<Self, LocationError> {
        let url = Url::parse(text).map_err(LocationError::Unreadable)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(LocationError::Credentials);
        }
        if let Some(fragment) = url.fragment() {
            return Err(LocationError::Ignored(format!("#{fragment}")));
        }
        match url.scheme() {
            "file" => folder(&url),
            "s3" | "gs" | "az" => bucket(&url),
            other => Err(LocationError::Scheme(other.to_owned())),
        }
    }
}

fn folder(url: &Url) -> Result<Location, LocationError> {
    let path = url.to_file_path().map_err(|()| LocationError::Folder)?;
    if let Some((option, _)) = url.query_pairs().next() {
        return Err(LocationError::Option(option.into_owned()));
    }
    Ok(Location::Folder(path))
}

fn bucket(url: &Url) -> Result<Location, LocationError> {
    let name = url.host_str().unwrap_or_default().to_owned();
    if name.is_empty() {
        return Err(LocationError::NoBucket);
    }
    // An address with a port is probably a mistake like `s3://host:9000/bucket`. The server belongs in the option
    // `endpoint`.
    if let Some(port) = url.port() {
        return Err(LocationError::Ignored(format!(":{port}")));
    }
    let path = url.path().trim_matches('/');
    let (name, prefix) = match (url.scheme(), path.split_once('/').unwrap_or((path, ""))) {
        ("az", ("", _)) => return Err(LocationError::NoBucket),
        ("az", (container, prefix)) => (format!("az://{name}/{container}"), prefix),
        ("gs", _) => (format!("gs://{name}"), path),
        _ => (name, path),
    };
    let mut bucket = Bucket {
        name,
        prefix: prefix.trim_matches('/').to_owned(),
        endpoint: None,
        region: None,
    };
    for (option, value) in url.query_pairs() {
        match option.as_ref() {
            "endpoint" => {
                let endpoint = Url::parse(&value).map_err(|_| LocationError::Endpoint)?;
                if !endpoint.username().is_empty() || endpoint.password().is_some() {
                    return Err(LocationError::Credentials);
                }
                if !matches!(endpoint.scheme(), "http" | "https") {
                    return Err(LocationError::Endpoint);
                }
                bucket.endpoint = Some(value.trim_end_matches('/').to_owned());
            }
            "region" if url.scheme() == "s3" => bucket.region = Some(value.into_owned()),
            other => return Err(LocationError::Option(other.to_owned())),
        }
    }
    Ok(Location::Bucket(bucket))
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => write!(f, "file://{}", path.display()),
            Self::Bucket(bucket) => match bucket.service() {
                (Service::S3, name) => write!(f, "s3://{name}/{}", bucket.prefix),
                _ => write!(f, "{}/{}", bucket.name, bucket.prefix),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(text: &str) -> Result<Location, LocationError> {
        text.parse()
    }

    #[test]
    fn folders_and_buckets_are_read() {
        assert_eq!(
            location("file:///var/lib/cold"),
            Ok(Location::Folder("/var/lib/cold".into()))
        );
        assert_eq!(
            location("s3://ledger/eu/west/?endpoint=http://127.0.0.1:9000/&region=eu-west-1"),
            Ok(Location::Bucket(Bucket {
                name: "ledger".into(),
                prefix: "eu/west".into(),
                endpoint: Some("http://127.0.0.1:9000".into()),
                region: Some("eu-west-1".into()),
            }))
        );
    }

    #[test]
    fn buckets_of_google_and_containers_of_azure_are_read_and_printed() {
        for (text, service, name, prefix) in [
            ("gs://ledger/eu/west", Service::Google, "ledger", "eu/west"),
            (
                "az://bank/ledger/eu/x",
                Service::Azure,
                "bank/ledger",
                "eu/x",
            ),
            ("az://bank/ledger/", Service::Azure, "bank/ledger", ""),
        ] {
            let Ok(Location::Bucket(bucket)) = location(text) else {
                panic!("{text}");
            };
            assert_eq!(
                (bucket.service(), &*bucket.prefix),
                ((service, name), prefix)
            );
            assert_eq!(Location::Bucket(bucket).to_string(), text);
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        use LocationError::*;
        for (text, error) in [
            ("ftp://bucket/x", Scheme("ftp".into())),
            ("az://account", NoBucket),
            ("gs://b/p?region=x", Option("region".into())),
            ("s3:///prefix", NoBucket),
            ("s3://b/p?ssl=no", Option("ssl".into())),
            ("s3://key:secret@b/p", Credentials),
            ("s3://b/p?endpoint=ftp://x", Endpoint),
            ("s3://b/p?endpoint=http://u:p@x", Credentials),
            ("file://host/folder", Folder),
            ("file:///folder?x=1", Option("x".into())),
            ("s3://b/p#1?region=x", Ignored("#1?region=x".into())),
            ("s3://127.0.0.1:9000/b", Ignored(":9000".into())),
        ] {
            assert_eq!(location(text), Err(error), "{text}");
        }
        assert!(matches!(location("folder"), Err(Unreadable(_))));
    }
}
