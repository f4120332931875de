//! The client of a container of Azure Blob Storage, with credentials from `AZURE_` variables or else
//! from the machine's managed identity.

use http::{Method, Request, header};
use object_store::Error;
use object_store::azure::{AzureAuthorizer, AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::client::{HttpClient, HttpConnector, HttpRequestBody};
use object_store::path::Path;
use url::Url;

use super::noted::RecordingConnector;
use super::settings;
use crate::location::Service;

pub(super) struct Azure {
    pub(super) objects: MicrosoftAzure,
    http: HttpClient,
    account: String,
    container: Url,
}

impl Azure {
    /// `name` is the account and the container, with a slash between them.
    pub(super) fn open(
        name: &str,
        endpoint: Option<&str>,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, Error> {
        let (account, container) = name.split_once('/').unwrap_or((name, ""));
        let usual = || format!("https://{account}.blob.core.windows.net");
        let endpoint = endpoint.map_or_else(usual, str::to_owned);
        let mut options = settings::options().with_allow_http(endpoint.starts_with("http://"));
        let mut builder = MicrosoftAzureBuilder::new();
        for (name, value) in variables {
            match key_of(&name) {
                Some(AzureConfigKey::Client(key)) => options = options.with_config(key, value),
                // These settings are ignored, so that only the address decides where objects go and
                // every request is signed.
                Some(AzureConfigKey::UseEmulator | AzureConfigKey::SkipSignature) | None => {}
                Some(key) => builder = builder.with_config(key, value),
            }
        }
        let noting = RecordingConnector::new(Some(Service::Azure));
        Ok(Self {
            http: noting.connect(&options)?,
            account: account.to_owned(),
            container: Url::parse(&format!("{endpoint}/{container}")).map_err(generic)?,
            objects: builder
                .with_account(account)
                .with_container_name(container)
                .with_endpoint(endpoint)
                .with_client_options(options)
                .with_retry(settings::no_retries())
                .with_http_connector(noting)
                .build()?,
        })
    }

    /// Deletes a blob with a request of its own. `object_store` sends a batch, whose status does not
    /// show that a retention policy has refused the deletion.
    pub(super) async fn delete(&self, path: &Path) -> Result<(), Error> {
        let mut url = self.container.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.extend(path.parts());
        }
        let request = Request::builder().method(Method::DELETE).uri(url.as_str());
        let request = request.header(header::CONTENT_LENGTH, 0);
        let mut request = request.body(HttpRequestBody::empty()).map_err(generic)?;
        let credential = self.objects.credentials().get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        let response = self.http.execute(request).await.map_err(generic)?;
        let (head, body) = response.into_parts();
        let text = body.bytes().await.map_err(generic)?;
        let text = format!("{}: {}", head.status, String::from_utf8_lossy(&text));
        head.status.is_success().then_some(()).ok_or(generic(text))
    }
}

/// Returns the setting for an environment variable. Unknown variables are meant for other programs,
/// and give `None`.
fn key_of(variable: &str) -> Option<AzureConfigKey> {
    match variable {
        // Azure's own tools use these two variable names.
        "AZURE_STORAGE_KEY" => Some(AzureConfigKey::AccessKey),
        "IDENTITY_ENDPOINT" => Some(AzureConfigKey::MsiEndpoint),
        _ if variable.starts_with("AZURE_") => variable.to_ascii_lowercase().parse().ok(),
        _ => None,
    }
}

fn generic(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "Azure",
        source: cause.into(),
    }
}
