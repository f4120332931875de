//! Opens a bucket of Google Cloud Storage, with credentials from `GOOGLE_` variables or else from the
//! machine's service account.

use object_store::Error;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};

use super::noted::RecordingConnector;
use super::settings;
use crate::location::Service;

pub(super) fn open(
    bucket: &str,
    endpoint: Option<&str>,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<GoogleCloudStorage, Error> {
    let endpoint = endpoint.unwrap_or("https://storage.googleapis.com");
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_client_options(settings::options().with_allow_http(endpoint.starts_with("http://")));
    for (name, value) in variables.filter(|(name, _)| name.starts_with("GOOGLE_")) {
        match name.to_ascii_lowercase().parse() {
            // An unknown variable is meant for other programs.
            Ok(GoogleConfigKey::SkipSignature) | Err(_) => {}
            Ok(key) => builder = builder.with_config(key, value),
        }
    }
    // The address alone says where the objects go, so it overrides variables and key files.
    builder
        .with_bucket_name(bucket)
        .with_base_url(endpoint)
        .with_disable_bulk_delete(true)
        .with_retry(settings::no_retries())
        .with_http_connector(RecordingConnector::new(Some(Service::Google)))
        .build()
}
