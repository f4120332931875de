//! Opens a bucket of Google Cloud Storage, with credentials from `GOOGLE_` variables or else from the
//! machine's service account.

use std::fs;

use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};

use super::noted::RecordingConnector;
use super::settings;
use crate::location::Service;
use crate::store::remote::OpenError;

const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

pub(super) fn open(
    bucket: &str,
    endpoint: Option<&str>,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<GoogleCloudStorage, OpenError> {
    let endpoint = endpoint.unwrap_or("https://storage.googleapis.com");
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_client_options(settings::options().with_allow_http(endpoint.starts_with("http://")));
    let variables = Vec::from_iter(variables.filter(|(name, _)| name.starts_with("GOOGLE_")));
    let has_key_file = (variables.iter()).any(|(name, _)| name == KEY_FILE);
    for (name, value) in variables {
        match name.to_ascii_lowercase().parse() {
            // An unknown variable is meant for other programs.
            Ok(GoogleConfigKey::SkipSignature) | Err(_) => {}
            // Other programs keep the account's mail address in this variable.
            Ok(GoogleConfigKey::ServiceAccount) if is_mail_address(&value) => {
                if !has_key_file {
                    let flaw = format!(
                        "has a mail address, but must name a key file; unset it to use this machine's service account, or set {KEY_FILE}"
                    );
                    return Err(OpenError::Variable { name, flaw });
                }
            }
            Ok(key) => {
                let names_file = matches!(
                    key,
                    GoogleConfigKey::ServiceAccount | GoogleConfigKey::ApplicationCredentials
                );
                // The library's error would quote the value, which may be the key itself.
                if names_file && let Err(error) = fs::metadata(&value) {
                    let flaw =
                        format!("names no file: {error}; give the path of a key file, or unset it");
                    return Err(OpenError::Variable { name, flaw });
                }
                builder = builder.with_config(key, value);
            }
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
        .map_err(OpenError::Client)
}

fn is_mail_address(value: &str) -> bool {
    value.contains('@') && !value.contains('/') && fs::metadata(value).is_err()
}
