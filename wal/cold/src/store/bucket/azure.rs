//! The client of a container of Azure Blob Storage, with credentials from `AZURE_` variables or else
//! from the machine's managed identity.

use http::Method;
use object_store::Error;
use object_store::azure::{AzureAuthorizer, AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::path::Path;
use serde::Deserialize;

use super::direct::Direct;
use super::hidden::Walk;
use super::noted::RecordingConnector;
use super::remnants::OldVersion;
use super::settings;
use crate::location::Service;
use crate::store::remote::OpenError;

/// The end of the host names in Azure's public cloud.
const SUFFIX: &str = "core.windows.net";
const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";

pub(super) struct Azure {
    pub(super) objects: MicrosoftAzure,
    direct: Direct,
    account: String,
}

impl Azure {
    /// Opens the container. `name` has the form `account/container`.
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
                // These settings are ignored. Only the address may decide where objects go, and every request must be
                // signed.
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
            direct: Direct::open(&noting, &options, &format!("{endpoint}/{container}"))?,
            account: account.to_owned(),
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

    /// Deletes a blob, or one of its old versions, with a single request.
    ///
    /// The `object_store` crate would send a batch request, and a batch's status does not show that a retention policy
    /// has refused the deletion.
    pub(super) async fn delete(&self, path: &Path, version: Option<&str>) -> Result<(), Error> {
        let query = version.map(|id| ("versionid", id));
        (self.send(Method::DELETE, path, query.as_slice()).await).map(drop)
    }

    /// Requests the next page of a listing of versions. Azure uses a continuation token, which is stored in `walk.next`
    /// in place of a version id.
    pub(super) async fn list_versions(&self, walk: &Walk<'_>) -> Result<String, Error> {
        let mut query = vec![
            ("restype", "container"),
            ("comp", "list"),
            ("include", "versions"),
            ("prefix", walk.prefix),
        ];
        match &walk.next {
            Some((_, Some(marker))) => query.push(("marker", marker.as_str())),
            Some((key, None)) if !key.is_empty() => query.push(("startFrom", key.as_str())),
            _ => {}
        }
        self.send(Method::GET, &Path::default(), &query).await
    }

    async fn send(
        &self,
        method: Method,
        path: &Path,
        query: &[(&str, &str)],
    ) -> Result<String, Error> {
        let mut request = self.direct.request(method, path, query)?;
        let credential = self.objects.credentials().get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        self.direct.send(request).await
    }
}

/// A response to `List Blobs`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    blobs: Blobs,
    #[serde(default)]
    next_marker: String,
}

#[derive(Deserialize)]
struct Blobs {
    #[serde(rename = "Blob", default)]
    all: Vec<Blob>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blob {
    name: String,
    /// The version id, which is empty if the blob was written while versioning was off.
    #[serde(default)]
    version_id: String,
    is_current_version: Option<bool>,
    properties: Properties,
}

#[derive(Deserialize)]
struct Properties {
    #[serde(rename = "Content-Length")]
    bytes: u64,
}

/// Adds a page from [`Azure::list_versions`] to a listing of versions. Returns `None` if the page is malformed.
pub(super) fn take_versions(walk: &mut Walk<'_>, text: &str) -> Option<()> {
    let page: Page = quick_xml::de::from_str(text).ok()?;
    let marker = Some(page.next_marker).filter(|marker| !marker.is_empty());
    let next = marker.map(|marker| (String::new(), Some(marker)));
    if next.is_some() && next == walk.next {
        return None;
    }
    let is_old = |blob: &Blob| !blob.version_id.is_empty() && blob.is_current_version != Some(true);
    let old = page.blobs.all.into_iter().filter(is_old);
    walk.old = Vec::from_iter(old.map(|blob| OldVersion {
        key: blob.name,
        id: blob.version_id,
        bytes: blob.properties.bytes,
    }));
    walk.next = next;
    Some(())
}

fn endpoint_of(account: &str, suffix: &str) -> String {
    format!("https://{account}.blob.{suffix}")
}

/// Takes the credentials from a connection string, which is a list of `Name=value` pairs separated by semicolons. The
/// string must agree with the store's address, which alone decides where objects go.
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
    // Unless the kind of credential is named, the library prefers a workload identity to a shared access signature.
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
