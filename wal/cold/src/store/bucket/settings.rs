//! Reads the settings of an S3 client, such as credentials and connection options, from
//! environment variables.
//!
//! Options in the bucket's address override the environment. An empty variable counts as unset.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::Certificate;
use object_store::{ClientOptions, RetryConfig};

use crate::location::Bucket;
use crate::store::remote::OpenError;

pub(super) struct Settings {
    pub(super) builder: AmazonS3Builder,
    pub(super) options: ClientOptions,
    /// The name of the checksum algorithm for uploads.
    pub(super) checksum: String,
    /// True if requests are signed.
    pub(super) signs: bool,
}

/// Returns whether the name is that of an Amazon directory bucket (S3 Express). Such buckets have
/// their own endpoints and sessions, and return unsorted listings.
pub(super) fn is_directory(bucket: &str) -> bool {
    bucket.ends_with("--x-s3")
}

/// Returns the options of every HTTP client. Requests have no timeout, because their tasks have
/// deadlines.
pub(super) fn options() -> ClientOptions {
    ClientOptions::new()
        .with_connect_timeout(Duration::from_secs(5))
        .with_timeout_disabled()
}

pub(super) fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

/// Reads a file of certificates of at most 16 MiB. A system's complete bundle is far smaller.
fn read_bundle(path: &Path) -> io::Result<Vec<u8>> {
    const BYTES_MAX: u64 = 16 << 20;
    // Opening a named pipe would wait for a writer.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut pem = Vec::new();
    File::open(path)?
        .take(BYTES_MAX + 1)
        .read_to_end(&mut pem)?;
    if pem.len() as u64 > BYTES_MAX {
        return Err(io::Error::other("it is longer than 16 MiB"));
    }
    Ok(pem)
}

fn endpoint_in(builder: &AmazonS3Builder) -> Option<String> {
    let keys = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
    keys.iter().find_map(|key| builder.get_config_value(key))
}

/// Returns the server to which an S3 bucket's requests go, unless that is Amazon's own.
pub(crate) fn endpoint_of(
    bucket: &Bucket,
    variables: impl Iterator<Item = (String, String)>,
) -> Option<String> {
    let variables = variables.filter(|(_, value)| !value.trim().is_empty());
    endpoint_in(&Settings::of(bucket, variables).ok()?.builder)
}

impl Settings {
    pub(super) fn of(
        bucket: &Bucket,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let mut settings = Self {
            builder: AmazonS3Builder::new(),
            options: options(),
            checksum: Checksum::SHA256.to_string(),
            signs: true,
        };
        let mut is_http_set = false;
        for (name, value) in variables {
            if name.starts_with("AWS_") {
                is_http_set |= name == "AWS_ALLOW_HTTP";
                settings = settings.with(&name, value)?;
            }
        }
        let mut builder = settings.builder;
        if let Some(region) = &bucket.region {
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = &bucket.endpoint {
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
        }
        let endpoint = endpoint_in(&builder);
        let is_plain = endpoint
            .as_deref()
            .is_some_and(|endpoint| endpoint.starts_with("http://"));
        if endpoint.is_none() && is_directory(&bucket.name) {
            builder = builder.with_s3_express(true);
        }
        let is_unsigned = builder.get_config_value(&AmazonS3ConfigKey::SkipSignature);
        let is_unsigned = is_unsigned.unwrap_or_default().to_ascii_lowercase();
        settings.signs = !["1", "true", "on", "yes", "y"].contains(&is_unsigned.as_str());
        settings.builder = builder;
        if is_plain && (bucket.endpoint.is_some() || !is_http_set) {
            settings.options = settings.options.with_allow_http(true);
        }
        Ok(settings)
    }

    fn with(mut self, name: &str, value: String) -> Result<Self, OpenError> {
        if name == "AWS_CA_BUNDLE" {
            let path = PathBuf::from(value);
            let pem = read_bundle(&path).map_err(|error| OpenError::Certificates(path, error))?;
            for certificate in Certificate::from_pem_bundle(&pem)? {
                self.options = self.options.with_root_certificate(certificate);
            }
            return Ok(self);
        }
        match name.to_ascii_lowercase().parse() {
            Ok(AmazonS3ConfigKey::Client(key)) => {
                self.options = self.options.with_config(key, value);
            }
            Ok(AmazonS3ConfigKey::Checksum) => self.checksum = value,
            Ok(key) => self.builder = self.builder.with_config(key, value),
            // An unknown `AWS_` variable is meant for other programs.
            Err(_) => {}
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_bucket_of_amazon_is_spoken_to_as_one() {
        let is_express = |name: &str, endpoint: Option<&str>| {
            let bucket = Bucket {
                name: name.to_owned(),
                prefix: String::new(),
                endpoint: endpoint.map(str::to_owned),
                region: None,
            };
            let settings = Settings::of(&bucket, []).expect("no file is read");
            let configured = settings
                .builder
                .get_config_value(&AmazonS3ConfigKey::S3Express);
            configured.as_deref() == Some("true")
        };
        assert!(is_express("ledger--use1-az4--x-s3", None));
        assert!(!is_express("ledger", None));
        assert!(!is_express(
            "ledger--use1-az4--x-s3",
            Some("http://127.0.0.1:9000")
        ));
    }
}
