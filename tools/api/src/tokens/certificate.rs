//! Reads an ordinary server certificate, and configures TLS for clients that need no certificate themselves.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use engine::clock::SystemClock;
use engine::tls::PEM_BYTES_MAX;
use net::tls::crypto_provider;
use net::tls::fault::Date;
use net::tls::handshake::Handshake;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::{failure, read_text};

/// The file names that certbot, Kubernetes and `quorate cert` use for a certificate chain and its key. Certbot's names
/// come first, because certbot also writes a `cert.pem` that lacks the chain.
const NAMES: [[&str; 2]; 3] = [
    ["fullchain.pem", "privkey.pem"],
    ["tls.crt", "tls.key"],
    ["cert.pem", "key.pem"],
];

/// The warning that a certificate will expire begins at most this many seconds before the expiry.
const WARNING_SECONDS_MAX: u64 = 30 * 86_400;

pub(super) struct Certificate {
    pub(super) resolver: Arc<dyn ResolvesServerCert>,
    /// The first and the last second in which the certificate is valid.
    period: [u64; 2],
}

fn now() -> u64 {
    SystemClock.wall() / 1_000_000_000
}

impl Certificate {
    pub(super) fn is_valid(&self) -> bool {
        (self.period[0]..=self.period[1]).contains(&now())
    }

    /// Returns a warning if the certificate is not valid now, or expires soon. Soon means within a quarter of its
    /// lifetime, as for the node's own certificate, and within `WARNING_SECONDS_MAX`.
    pub(super) fn trouble(&self) -> Option<String> {
        let [from, until] = self.period;
        let margin = WARNING_SECONDS_MAX.min(until.saturating_sub(from) / 4);
        (!(from..until - margin).contains(&now())).then(|| {
            format!(
                "the certificate in --http-tls is valid only from {} until {}",
                Date(from),
                Date(until)
            )
        })
    }
}

pub(super) fn read(folder: &Path) -> io::Result<Certificate> {
    engine::keys::forbid_core_dumps();
    let mut paths = NAMES
        .iter()
        .map(|names| names.map(|name| folder.join(name)));
    let lacks = || {
        failure(
            folder.display(),
            "it is no folder with fullchain.pem, tls.crt or cert.pem",
        )
    };
    let [chain, key] = paths.find(|[chain, _]| chain.exists()).ok_or_else(lacks)?;
    let pem = |path: &Path| read_text(path, PEM_BYTES_MAX);
    let certificates: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(pem(&chain)?.as_bytes()).collect();
    let certificates = certificates
        .ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| failure(chain.display(), "expected certificates in PEM"))?;
    let secret = PrivateKeyDer::from_pem_slice(pem(&key)?.as_bytes()).map_err(|_| {
        failure(
            key.display(),
            "expected a private key in PEM, without a password",
        )
    })?;
    if key.metadata()?.permissions().mode() & 0o037 != 0 {
        return Err(failure(
            key.display(),
            "other users have access to it; chmod 600 it",
        ));
    }
    let (_, leaf) = x509_parser::parse_x509_certificate(&certificates[0])
        .map_err(|error| failure(chain.display(), error))?;
    let period = [leaf.validity().not_before, leaf.validity().not_after]
        .map(|time| time.timestamp().max(0) as u64);
    let certified = CertifiedKey::from_der(certificates, secret, &crypto_provider());
    let certified = certified.map_err(|error| {
        failure(
            key.display(),
            format!("it must fit the certificate, and be RSA, P-256, P-384 or Ed25519: {error}"),
        )
    })?;
    Ok(Certificate {
        resolver: Arc::new(SingleCertAndKey::from(certified)),
        period,
    })
}

/// Returns a configuration that allows TLS 1.2 too, which is all that some load balancers offer.
pub(super) fn config(
    own: Arc<dyn ResolvesServerCert>,
    handshake: Option<&Handshake>,
) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(crypto_provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring has both versions");
    let builder = match handshake {
        Some(handshake) => builder.with_client_cert_verifier(handshake.optional_verifier()),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(own);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    // Each connection gets its own configuration, so no session could be resumed, and tickets are useless.
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Arc::new(config)
}
