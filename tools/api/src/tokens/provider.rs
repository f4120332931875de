//! Gets the public keys of an identity provider (RFC 7517), and verifies its JSON Web Tokens with them (RFC 7519).

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use engine::Holder;
use engine::clock::SystemClock;
use reqwest::header::RETRY_AFTER;
use serde::Deserialize;
use serde_json::Value;
use url::{Host, Url};

use super::file::Grant;
use super::signatures::{PublicKey, Signed};
use super::{claims, failure, pauses, purpose, read_text};
use crate::problem::{Problem, UNAUTHORIZED};

const KEYS_BYTES_MAX: usize = 1 << 20;
const FETCH_TIME_MAX: Duration = Duration::from_secs(10);

/// The table `provider` in the file of tokens.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Provider {
    pub(super) issuer: String,
    pub(super) audience: String,
    pub(super) keys: String,
    pub(super) name_claim: Option<String>,
    pub(super) role_claim: Option<String>,
    /// Maps some subjects to holders. The tokens of these subjects need no role.
    #[serde(default)]
    holders: BTreeMap<String, String>,
}

/// A provider's keys for signatures.
#[derive(PartialEq, Eq)]
pub(crate) struct KeySet {
    provider: Provider,
    keys: Vec<PublicKey>,
}

/// Reads the file in `SSL_CERT_FILE`. The TLS library would silently ignore that file if it is missing or wrongly
/// encoded.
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
        } else if (self.holders.keys()).any(|subject| self.listed_holder(subject).is_none()) {
            Err("each of the holders must be client/NAME, auditor/NAME or operator/NAME")
        } else {
            Ok(())
        }
    }

    pub(super) fn listed_holder(&self, subject: &str) -> Option<Holder> {
        let holder = self.holders.get(subject)?.parse::<Holder>().ok();
        holder.filter(|holder| !holder.listens())
    }

    /// Reads the keys from a file, whose path is relative to the file of tokens.
    pub(super) fn read_keys(&self, tokens: &Path) -> io::Result<KeySet> {
        let path = tokens.with_file_name("").join(&self.keys);
        let text = read_text(&path, KEYS_BYTES_MAX as u64)?;
        self.parse_keys(text.as_bytes())
    }

    /// Fetches the keys, and also returns the pause that the provider has asked for.
    pub(super) async fn fetch_keys(&self) -> (io::Result<KeySet>, Option<Duration>) {
        let mut asked = None;
        let bytes = self.download(&mut asked).await.map_err(|error| {
            let causes =
                std::iter::successors(Some(&*error as &dyn Error), |error| (*error).source());
            failure(&self.keys, causes.last().expect("the error itself is one"))
        });
        (bytes.and_then(|bytes| self.parse_keys(&bytes)), asked)
    }

    async fn download(
        &self,
        asked: &mut Option<Duration>,
    ) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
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
            let header = response.headers().get(RETRY_AFTER);
            let retry_after = header.and_then(|value| value.to_str().ok());
            let now = Duration::from_nanos(SystemClock.wall()).as_secs();
            *asked = pauses::asked(response.status().as_u16(), retry_after, now);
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

    /// Parses a JWK Set. As RFC 7517 asks, it skips the keys that it does not understand.
    ///
    /// An empty file of keys is how an operator withdraws them all. A provider only ever replaces its keys, so an
    /// empty answer from it is an error.
    pub(crate) fn parse_keys(&self, bytes: &[u8]) -> io::Result<KeySet> {
        let text = foundation::text::decode(bytes).unwrap_or_default();
        let set: Value = serde_json::from_str(&text).unwrap_or_default();
        let all = set["keys"].as_array().ok_or_else(|| {
            failure(
                &self.keys,
                "it is no JWK Set; give the provider's `jwks_uri`",
            )
        })?;
        let keys = Vec::from_iter(all.iter().filter_map(PublicKey::parse));
        if keys.is_empty() && (self.is_remote() || !all.is_empty()) {
            return Err(failure(&self.keys, "it has no public key for signatures"));
        }
        Ok(KeySet {
            provider: self.clone(),
            keys,
        })
    }
}

impl KeySet {
    /// Returns a message that explains why all tokens are refused, if the key set is empty.
    pub(super) fn trouble(&self) -> Option<String> {
        let source = &self.provider.keys;
        (self.keys.is_empty()).then(|| {
            format!("the HTTP API refuses the provider's tokens, because {source} has no key")
        })
    }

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
    pub(crate) fn verify(&self, token: &str) -> Result<Option<Grant>, Problem> {
        let signed = Signed::parse(token).ok_or_else(|| {
            UNAUTHORIZED.because(
                "the token is no signed JSON Web Token with an algorithm that docs/reference/tokens.md lists",
            )
        })?;
        let Some(claims) = signed.claims(&self.keys) else {
            return Ok(None);
        };
        purpose::check(signed.media_type(), &claims)
            .map_err(|cause| UNAUTHORIZED.because(cause))?;
        claims::grant(&self.provider, &claims, SystemClock.wall()).map(Some)
    }
}
