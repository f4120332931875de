//! Gets the public keys of an identity provider (RFC 7517), and verifies its JSON Web Tokens with them (RFC 7519).

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use engine::Holder;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use net::tls::name::Label;
use serde::Deserialize;
use serde_json::Value;
use url::{Host, Url};

use super::file::{Grant, ROLES};
use super::{failure, purpose, read_text, signatures};
use crate::problem::quoted;

pub(super) const EXPIRED: &str = "the token has expired; get a new one";
const KEYS_BYTES_MAX: usize = 1 << 20;
const FETCH_TIME_MAX: Duration = Duration::from_secs(10);
/// The seconds by which the provider's clock may differ from the node's.
const LEEWAY_SECONDS: u64 = 5;

/// The table `provider` in the file of tokens.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Provider {
    issuer: String,
    audience: String,
    keys: String,
    name_claim: Option<String>,
    role_claim: Option<String>,
}

/// A provider's keys for signatures.
pub(crate) struct KeySet {
    provider: Provider,
    keys: Vec<(Jwk, DecodingKey)>,
}

impl PartialEq for KeySet {
    fn eq(&self, other: &Self) -> bool {
        self.provider == other.provider
            && self
                .keys
                .iter()
                .map(|key| &key.0)
                .eq(other.keys.iter().map(|key| &key.0))
    }
}

/// Reads `SSL_CERT_FILE`, which the TLS library would skip silently if it is missing or has another encoding.
fn private_authorities() -> io::Result<Vec<reqwest::Certificate>> {
    let Some(path) = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()) else {
        return Ok(Vec::new());
    };
    let text = read_text(path.as_ref(), engine::tls::AUTHORITIES_BYTES_MAX)?;
    reqwest::Certificate::from_pem_bundle(text.as_bytes())
        .map_err(|error| failure(path.display(), error))
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        name => name == Some(Host::Domain("localhost")),
    }
}

impl Provider {
    pub(super) fn is_remote(&self) -> bool {
        self.keys.contains("://")
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        let is_safe = |url: Url| {
            url.password().is_none()
                && (url.scheme() == "https" || url.scheme() == "http" && is_loopback(&url))
        };
        if [&self.issuer, &self.audience, &self.keys]
            .iter()
            .any(|value| value.trim().is_empty())
        {
            Err("issuer, audience and keys must not be empty")
        } else if self.is_remote() && !Url::parse(&self.keys).is_ok_and(is_safe) {
            Err("keys must be a file, or an https address without a password")
        } else {
            Ok(())
        }
    }

    /// Reads the keys from a file, whose path is relative to the file of tokens.
    pub(super) fn read_keys(&self, tokens: &Path) -> io::Result<KeySet> {
        let path = tokens.with_file_name("").join(&self.keys);
        let text = read_text(&path, KEYS_BYTES_MAX as u64)?;
        self.parse_keys(text.as_bytes())
    }

    pub(super) async fn fetch_keys(&self) -> io::Result<KeySet> {
        let bytes = self.download().await.map_err(|error| {
            let causes =
                std::iter::successors(Some(&*error as &dyn Error), |error| (*error).source());
            failure(&self.keys, causes.last().expect("the error itself is one"))
        })?;
        self.parse_keys(&bytes)
    }

    async fn download(&self) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
        let url = Url::parse(&self.keys)?;
        _ = net::tls::crypto_provider().install_default();
        let builder = reqwest::Client::builder()
            .timeout(FETCH_TIME_MAX)
            .user_agent("quorate")
            .redirect(reqwest::redirect::Policy::none());
        let builder = if is_loopback(&url) {
            builder.no_proxy()
        } else {
            builder
        };
        // Building a client reads the system's certificates.
        let is_plain = url.scheme() == "http";
        let client = tokio::task::spawn_blocking(move || {
            let builder = match is_plain {
                true => builder.tls_certs_only([]),
                false => builder.tls_certs_merge(private_authorities()?),
            };
            builder.build().map_err(io::Error::other)
        })
        .await??;
        let (mut response, mut bytes) = (client.get(url).send().await?, Vec::new());
        if !response.status().is_success() {
            return Err(format!("it answers {}", response.status()).into());
        }
        while let Some(chunk) = response.chunk().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > KEYS_BYTES_MAX {
                return Err("its answer is longer than 1 MiB".into());
            }
        }
        Ok(bytes)
    }

    /// Parses a JWK Set. As RFC 7517 asks, it skips the keys that it does not understand. An empty set revokes all keys.
    pub(crate) fn parse_keys(&self, bytes: &[u8]) -> io::Result<KeySet> {
        let text = foundation::text::decode(bytes).unwrap_or_default();
        let set: Value = serde_json::from_str(&text).unwrap_or_default();
        let all = set["keys"].as_array().ok_or_else(|| {
            failure(
                &self.keys,
                "it is no JWK Set; give the provider's `jwks_uri`",
            )
        })?;
        let usable = |value: &Value| {
            let mut members = value.as_object()?.clone();
            for (_, number) in members
                .iter_mut()
                .filter(|(name, _)| ["n", "e", "x", "y"].contains(&name.as_str()))
            {
                // Some providers pad their base64.
                *number = number.as_str()?.trim_end_matches('=').into();
            }
            let jwk = Jwk::deserialize(Value::from(members)).ok()?;
            let key = DecodingKey::from_jwk(&jwk).ok()?;
            let signs = matches!(
                jwk.common.public_key_use,
                None | Some(PublicKeyUse::Signature)
            );
            let operations = jwk.common.key_operations.as_ref();
            let verifies = operations.is_none_or(|all| all.contains(&KeyOperations::Verify));
            (signs && verifies && key.family() != AlgorithmFamily::Hmac).then_some((jwk, key))
        };
        let keys = Vec::from_iter(all.iter().filter_map(usable));
        if keys.is_empty() && !all.is_empty() {
            return Err(failure(&self.keys, "it has no public key for signatures"));
        }
        signatures::install();
        Ok(KeySet {
            provider: self.clone(),
            keys,
        })
    }

    fn holder(&self, claims: &Value) -> Result<Holder, String> {
        let claim = |name: &str| {
            claims
                .get(name)
                .or_else(|| claims.pointer(name))
                .unwrap_or(&Value::Null)
        };
        let (name_claim, role_claim) = (
            self.name_claim.as_deref().unwrap_or("sub"),
            self.role_claim.as_deref().unwrap_or("scope"),
        );
        if let Some(name) = [name_claim, role_claim]
            .into_iter()
            .find(|name| !claim(name).is_string() && !claim(name).is_array())
        {
            return Err(format!(
                "the token has no claim `{name}` with a text; a nested claim is written as /outer/inner"
            ));
        }
        let words = match claim(role_claim) {
            Value::Array(all) => BTreeSet::from_iter(all.iter().filter_map(Value::as_str)),
            one => one.as_str().unwrap_or_default().split(' ').collect(),
        };
        let roles = words
            .iter()
            .filter_map(|word| word.strip_prefix("quorate:"));
        let [role] = Vec::from_iter(roles.filter(|role| ROLES.contains(role)))[..] else {
            return Err(format!(
                "the token's claim `{role_claim}` must have exactly one of quorate:client, quorate:auditor and quorate:operator"
            ));
        };
        let (name, most) = (
            claim(name_claim).as_str().unwrap_or_default(),
            Label::BYTES_MAX,
        );
        format!("{role}/{name}").parse().map_err(|_| format!("the token's claim `{name_claim}` is {}, but a name has 1 to {most} letters, digits, dots, hyphens or underscores; choose another with name_claim", quoted(name)))
    }

    fn explain(&self, error: &jsonwebtoken::errors::Error) -> String {
        match error.kind() {
            ErrorKind::ExpiredSignature => EXPIRED.to_owned(),
            ErrorKind::ImmatureSignature => {
                "the token is not valid yet; check the clocks".to_owned()
            }
            ErrorKind::InvalidAudience => {
                format!("the token is not for the audience `{}`", self.audience)
            }
            ErrorKind::InvalidIssuer => {
                format!("the token is not from the issuer `{}`", self.issuer)
            }
            ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
                format!("the token has no valid claim `{name}`")
            }
            _ => {
                "the token is no signed JSON Web Token with an algorithm that docs/tokens.md lists"
                    .to_owned()
            }
        }
    }
}

impl KeySet {
    /// Returns a copy of these keys with the provider settings `new`. If `new` names a different source of keys, the
    /// copy keeps the old settings, which stay in force until the keys from that source have been loaded.
    pub(super) fn under(&self, new: &Provider) -> Self {
        let provider = if new.keys == self.provider.keys {
            new
        } else {
            &self.provider
        };
        Self {
            provider: provider.clone(),
            keys: self.keys.clone(),
        }
    }

    /// Returns what a token grants, or `None` if none of the keys has signed it.
    pub(crate) fn verify(&self, token: &str) -> Result<Option<Grant>, String> {
        let provider = &self.provider;
        let header =
            jsonwebtoken::decode_header(token).map_err(|error| provider.explain(&error))?;
        let mut validation = Validation::new(header.alg);
        (validation.leeway, validation.validate_nbf) = (LEEWAY_SECONDS, true);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.set_issuer(&[&provider.issuer]);
        validation.set_audience(&[&provider.audience]);
        let fits = |(jwk, key): &&(Jwk, DecodingKey)| {
            key.family() == header.alg.family()
                && jwk
                    .common
                    .key_id
                    .as_ref()
                    .zip(header.kid.as_ref())
                    .is_none_or(|(own, named)| own == named)
                && jwk
                    .common
                    .key_algorithm
                    .as_ref()
                    .is_none_or(|own| own.to_string().parse().ok() == Some(header.alg))
        };
        for (_, key) in self.keys.iter().filter(fits) {
            let claims: Value = match jsonwebtoken::decode(token, key, &validation) {
                Ok(token) => token.claims,
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => continue,
                Err(error) => return Err(provider.explain(&error)),
            };
            purpose::check(header.typ.as_deref(), &claims)?;
            let seconds =
                (claims["exp"].as_f64().unwrap_or(0.0) as u64).saturating_add(LEEWAY_SECONDS);
            return Ok(Some(Grant {
                holder: provider.holder(&claims)?,
                until: seconds
                    .checked_mul(1_000_000_000)
                    .ok_or("the token's claim `exp` must count seconds")?,
            }));
        }
        Ok(None)
    }
}
