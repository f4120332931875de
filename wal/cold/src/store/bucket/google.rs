//! The client of a bucket of Google Cloud Storage, with credentials from `GOOGLE_` variables or else from the
//! machine's service account.

use std::fs;

use http::{HeaderValue, Method, header};
use object_store::Error;
use object_store::client::HttpRequest;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::path::Path;

use super::direct::{Direct, generic};
use super::noted::RecordingConnector;
use super::settings;
use crate::location::Service;
use crate::store::remote::OpenError;

const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

pub(super) struct Google {
    pub(super) objects: GoogleCloudStorage,
    direct: Direct,
}

impl Google {
    pub(super) fn open(
        bucket: &str,
        endpoint: Option<&str>,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let endpoint = endpoint.unwrap_or("https://storage.googleapis.com");
        let mut options = settings::options().with_allow_http(endpoint.starts_with("http://"));
        let mut builder = GoogleCloudStorageBuilder::new();
        let variables = Vec::from_iter(variables.filter(|(name, _)| name.starts_with("GOOGLE_")));
        let has_key_file = (variables.iter()).any(|(name, _)| name == KEY_FILE);
        for (name, value) in variables {
            match name.to_ascii_lowercase().parse() {
                // An unknown variable is meant for other programs.
                Ok(GoogleConfigKey::SkipSignature) | Err(_) => {}
                Ok(GoogleConfigKey::Client(key)) => options = options.with_config(key, value),
                // Other programs use this variable for the service account's email address.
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
                        let flaw = format!(
                            "names no file: {error}; give the path of a key file, or unset it"
                        );
                        return Err(OpenError::Variable { name, flaw });
                    }
                    builder = builder.with_config(key, value);
                }
            }
        }
        let noting = RecordingConnector::new(Some(Service::Google));
        let bucket_url = format!("{}/{bucket}", endpoint.trim_end_matches('/'));
        Ok(Self {
            direct: Direct::open(&noting, &options, &bucket_url)?,
            // Only the store's address decides where objects go, so the address overrides environment variables and key
            // files.
            objects: builder
                .with_bucket_name(bucket)
                .with_base_url(endpoint)
                .with_client_options(options)
                .with_disable_bulk_delete(true)
                .with_retry(settings::no_retries())
                .with_http_connector(noting)
                .build()?,
        })
    }

    /// Requests a page of a listing of versions. The query and the response have the same format as in S3.
    pub(super) async fn list_versions(&self, query: &[(&str, &str)]) -> Result<String, Error> {
        let mut request = self.direct.request(Method::GET, &Path::default(), query)?;
        let enabled = HeaderValue::from_static("enabled");
        (request.headers_mut()).insert("x-goog-interop-list-objects-format", enabled);
        self.send(request).await
    }

    pub(super) async fn delete_version(&self, path: &Path, version: &str) -> Result<(), Error> {
        let query = [("generation", version)];
        let request = self.direct.request(Method::DELETE, path, &query)?;
        self.send(request).await.map(drop)
    }

    async fn send(&self, mut request: HttpRequest) -> Result<String, Error> {
        let credential = self.objects.credentials().get_credential().await?;
        let bearer = HeaderValue::try_from(format!("Bearer {}", credential.bearer));
        let mut bearer = bearer.map_err(generic)?;
        bearer.set_sensitive(true);
        request.headers_mut().insert(header::AUTHORIZATION, bearer);
        self.direct.send(request).await
    }
}

fn is_mail_address(value: &str) -> bool {
    value.contains('@') && !value.contains('/') && fs::metadata(value).is_err()
}
