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
use crate::store::remote::OpenError;

/// The end of the host names in Azure's public cloud.
const SUFFIX: &str = "core.windows.net";
const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";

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
    ) -> Result<Self, OpenError> {
        let (account, container) = name.split_once('/').unwrap_or((name, ""));
        let has_endpoint = endpoint.is_some();
        let endpoint = endpoint.map_or_else(|| endpoint_of(account, SUFFIX), str::to_owned);
        let mut connection = None;
        let mut options = settings::options().with_allow_http(endpoint.starts_with("http://"));
        let mut builder = MicrosoftAzureBuilder::new();
        for (name, value) in variables {
            match key_of(&name) {
                _ if name == CONNECTION_STRING => connection = Some(value),
                Some(AzureConfigKey::Client(key)) => options = options.with_config(key, value),
                // These settings are ignored, so that only the address decides where objects go and
                // every request is signed.
                Some(AzureConfigKey::UseEmulator | AzureConfigKey::SkipSignature) | None => {}
                Some(key) => builder = builder.with_config(key, value),
            }
        }
        let is_set = |key: AzureConfigKey| builder.get_config_value(&key).is_some();
        let has_secret = is_set(AzureConfigKey::AccessKey) || is_set(AzureConfigKey::SasKey);
        if let Some(text) = connection.filter(|_| !has_secret) {
            builder =
                with_connection_string(builder, &text, account, has_endpoint).map_err(|flaw| {
                    let name = CONNECTION_STRING.to_owned();
                    OpenError::Variable { name, flaw }
                })?;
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

fn endpoint_of(account: &str, suffix: &str) -> String {
    format!("https://{account}.blob.{suffix}")
}

/// Takes the credentials from a connection string, which is a list of `Name=value` with semicolons. The string must
/// agree with the store's address, which alone decides where objects go.
fn with_connection_string(
    builder: MicrosoftAzureBuilder,
    text: &str,
    account: &str,
    has_endpoint: bool,
) -> Result<MicrosoftAzureBuilder, String> {
    let part = |wanted: &str| {
        let mut parts = text.split(';').filter_map(|part| part.split_once('='));
        let (_, value) = parts.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
        Some(value.trim()).filter(|value| !value.is_empty())
    };
    if part("AccountName").is_some_and(|own| !own.eq_ignore_ascii_case(account)) {
        return Err(format!(
            "is for another account than {account}; correct the address, or unset the variable"
        ));
    }
    let endpoint = part("BlobEndpoint").map_or_else(
        || endpoint_of(account, part("EndpointSuffix").unwrap_or(SUFFIX)),
        |url| url.trim_end_matches('/').to_owned(),
    );
    if !has_endpoint && !endpoint.eq_ignore_ascii_case(&endpoint_of(account, SUFFIX)) {
        return Err(
            "is for another endpoint; add ?endpoint=URL to the address, or unset the variable"
                .to_owned(),
        );
    }
    let (kind, key, secret) = match (part("AccountKey"), part("SharedAccessSignature")) {
        (Some(secret), _) => ("access_key", AzureConfigKey::AccessKey, secret),
        (None, Some(secret)) => ("sas_token", AzureConfigKey::SasKey, secret),
        (None, None) => {
            return Err(
                "has neither AccountKey nor SharedAccessSignature; add one, or unset the variable"
                    .to_owned(),
            );
        }
    };
    // Without the kind, the library would prefer a workload identity to a signature.
    Ok(builder
        .with_config(key, secret)
        .with_config(AzureConfigKey::CredentialType, kind))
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
