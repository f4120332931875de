//! The certificate that a process presents and the authorities that it trusts.
//!
//! All connections of a process share one set of credentials, which can be replaced while the
//! process runs.
//!
//! - A replacement is atomic: if the new files are inconsistent, the old certificate and
//!   authorities stay in force.
//! - Open connections go on after a replacement, unless the other side's certificate is revoked or
//!   its authority is removed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use crate::tls::certificate::{Certificate, Link, Period};
use crate::tls::diagnosis::{Cause, Diagnosis};
use crate::tls::fault::{Date, Fault};
use crate::tls::name::{Holder, Name};
use crate::tls::revoked::{BadLine, Revoked};
use crate::tls::trust::{Authorities, Roots, Trust};
use crate::tls::verifier::{Examiner, Verifier};

/// The application protocol inside a TLS stream, on which both sides must agree (ALPN).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Quorate's own frames.
    Quorate,
    /// The messages of TigerBeetle's clients.
    TigerBeetle,
    /// The requests to the admin port.
    Http,
}

impl Protocol {
    fn alpn(self) -> Vec<u8> {
        match self {
            Protocol::Quorate => b"quorate".to_vec(),
            Protocol::TigerBeetle => b"tigerbeetle".to_vec(),
            Protocol::Http => b"http/1.1".to_vec(),
        }
    }
}

/// The contents of the files in a TLS directory. All but the revocation list are in PEM format.
#[derive(Clone, PartialEq, Eq)]
pub struct Files {
    /// The contents of `cert.pem`: this process's certificate, followed by any intermediate
    /// certificates.
    pub certificate: Vec<u8>,
    /// The contents of `key.pem`: the certificate's private key.
    pub key: Vec<u8>,
    /// The contents of `nodes.pem`: the authorities that sign the certificates of nodes and
    /// regions.
    pub nodes: Vec<u8>,
    /// The contents of `clients.pem`: the authorities that sign all other certificates. It may be
    /// empty for a process that accepts no connections.
    pub clients: Vec<u8>,
    /// The contents of `revoked.txt`, the list of revoked certificates, or `None` if the file is
    /// missing.
    pub revoked: Option<Vec<u8>>,
}

/// Prints no fields, so that the private key cannot reach a log.
impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Files").finish_non_exhaustive()
    }
}

/// The reason why the files in a TLS directory cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The named file contains no certificate.
    #[error("{0} holds no certificate in PEM form, or an incomplete one")]
    NoCertificate(&'static str),
    /// `key.pem` contains no private key.
    #[error("key.pem holds no private key in PEM form without a password")]
    NoKey,
    /// The private key does not belong to the certificate, or its algorithm is not supported.
    #[error("key.pem {0}")]
    WrongKey(String),
    /// An authority's certificate cannot be read.
    #[error("{0} holds a certificate that cannot be used as a certificate authority")]
    BadAuthority(&'static str),
    /// The list of revoked certificates cannot be read.
    #[error("revoked.txt: {0}")]
    BadList(BadLine),
    /// Other members of the cluster would refuse this process's certificate.
    #[error("cert.pem: {}", .0.in_file())]
    Own(Fault),
    /// The new certificate names another holder.
    #[error(
        "the new cert.pem names {new}, but the running process is {old}; a renewal must keep the holder"
    )]
    OtherName {
        /// The new holder.
        new: String,
        /// The old holder.
        old: String,
    },
}

/// A `CredentialsError`, with a text that names the exact check that has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
#[non_exhaustive]
pub struct Unusable {
    /// The kind of the failure.
    pub error: CredentialsError,
    text: String,
}

impl From<CredentialsError> for Unusable {
    fn from(error: CredentialsError) -> Unusable {
        let text = error.to_string();
        Unusable { error, text }
    }
}

impl Unusable {
    fn own(diagnosis: Diagnosis) -> Unusable {
        let mut unusable = Unusable::from(CredentialsError::Own(diagnosis.fault));
        if diagnosis.cause.is_some() {
            unusable.text = format!("cert.pem: {diagnosis}");
        }
        unusable
    }
}

/// The certificate that a process shows and the authorities that it trusts.
#[derive(Debug)]
pub struct Credentials {
    current: RwLock<Arc<Current>>,
    tally: Arc<Tally>,
    pub(super) trust: Arc<Trust>,
}

#[derive(Debug)]
struct Current {
    certificate: Certificate,
    periods: Vec<Period>,
    provider: Arc<CryptoProvider>,
    identity: Arc<SingleCertAndKey>,
    verifier: Arc<Verifier>,
}

/// The counters of TLS and plain connections, summed over all threads of a process.
#[derive(Debug, Default)]
pub struct Tally {
    pub(super) secured: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) plain: AtomicU64,
}

impl Tally {
    /// Returns the number of successful TLS handshakes since the process started.
    pub fn secured(&self) -> u64 {
        self.secured.load(Ordering::Relaxed)
    }

    /// Returns the number of connections whose TLS handshake failed or that were refused for not
    /// using TLS.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Returns the number of currently open connections that do not use TLS.
    pub fn plain(&self) -> u64 {
        self.plain.load(Ordering::Relaxed)
    }
}

impl Credentials {
    /// Builds credentials from the contents of the files. The certificate's dates are not checked
    /// here, because the other side of each connection checks them.
    ///
    /// # Errors
    /// Returns any `CredentialsError` except `OtherName`.
    pub fn new(files: &Files) -> Result<Credentials, CredentialsError> {
        Credentials::load(files).map_err(|unusable| unusable.error)
    }

    /// Acts as [`Credentials::new`], but explains a failure in more detail.
    ///
    /// # Errors
    /// Fails in the same cases.
    pub fn load(files: &Files) -> Result<Credentials, Unusable> {
        let trust = Arc::<Trust>::default();
        trust.revoke(revoked(files)?.unwrap_or_default());
        let current = Current::new(files, &trust)?;
        trust.set_authorities(Arc::clone(&current.verifier.authorities));
        Ok(Credentials {
            current: RwLock::new(Arc::new(current)),
            tally: Arc::default(),
            trust,
        })
    }

    /// Replaces the credentials for new connections. The new certificate must name the same holder,
    /// and its chain must not have expired at `now`, in seconds since the Unix epoch.
    ///
    /// A revocation list takes effect at once, even if the other files are refused. It is merged into the earlier
    /// lists, so a revoked certificate stays revoked even if the list is missing or outdated.
    ///
    /// # Errors
    /// Returns any `CredentialsError`. Nothing but the revocation list has changed then.
    pub fn exchange(&self, files: &Files, now: u64) -> Result<(), CredentialsError> {
        self.reload(files, now).map_err(|unusable| unusable.error)
    }

    /// Acts as [`Credentials::exchange`], but explains a failure in more detail.
    ///
    /// # Errors
    /// Fails in the same cases.
    pub fn reload(&self, files: &Files, now: u64) -> Result<(), Unusable> {
        if let Some(revoked) = revoked(files)? {
            self.trust.revoke(revoked);
        }
        let new = Current::new(files, &self.trust)?;
        let (name, old) = (&new.certificate.name, self.certificate().name);
        if *name != old {
            let (new, old) = (name.to_string(), old.to_string());
            return Err(CredentialsError::OtherName { new, old }.into());
        }
        let has_ended = |period: &&Period| period.link != Link::OtherRoot && period.until <= now;
        if let Some(&Period { link, until, .. }) = new.periods.iter().find(has_ended) {
            return Err(Unusable::own(match link {
                Link::Leaf => Fault::Expired(name.holder, until).into(),
                _ => Cause::AuthorityEnded(link, until).of(name.holder),
            }));
        }
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        self.trust
            .set_authorities(Arc::clone(&new.verifier.authorities));
        *current = Arc::new(new);
        Ok(())
    }

    /// Sets the current time, in seconds since the Unix epoch, and should be called every few seconds. An open
    /// connection ends once any certificate in the other side's chain has expired by this time.
    pub fn set_time(&self, now: u64) {
        self.trust.set_time(now);
    }

    /// Returns the validity periods of all certificates on which this process depends, beginning
    /// with its own.
    #[must_use]
    pub fn periods(&self) -> Vec<Period> {
        self.current().periods.clone()
    }

    /// Returns the exact reasons why certificates were refused since the last call, for the log. Only a few reasons are
    /// kept, and only those that say more than their [`Fault`].
    #[must_use]
    pub fn take_causes(&self) -> Vec<String> {
        let diagnoses = self.trust.take_diagnoses();
        diagnoses.iter().map(ToString::to_string).collect()
    }

    /// Returns a value that changes whenever an open connection's certificate may have become
    /// invalid.
    pub(crate) fn trust_state(&self) -> (u64, u64) {
        self.trust.state()
    }

    /// Returns this process's current certificate.
    #[must_use]
    pub fn certificate(&self) -> Certificate {
        self.current().certificate.clone()
    }

    /// Returns the number of revoked certificates.
    #[must_use]
    pub fn revoked(&self) -> usize {
        self.trust.revoked()
    }

    /// Adds certificates to the revocation list.
    pub fn revoke(&self, more: Revoked) {
        self.trust.revoke(more);
    }

    /// Returns all revoked certificates.
    #[must_use]
    pub fn revocation_list(&self) -> Revoked {
        self.trust.revocation_list()
    }

    /// Returns the configuration of a server that presents this certificate and does not request client certificates.
    ///
    /// # Errors
    /// Fails if rustls refuses the configuration.
    pub fn server_for_anybody(&self, protocol: Protocol) -> Result<Arc<ServerConfig>, Fault> {
        let current = self.current();
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&current.provider))
            .with_protocol_versions(&[&TLS13])?
            .with_no_client_auth()
            .with_cert_resolver(current.identity.clone());
        config.alpn_protocols = vec![protocol.alpn()];
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Arc::new(config))
    }

    /// Returns the counters of TLS and plain connections.
    #[must_use]
    pub fn tally(&self) -> &Arc<Tally> {
        &self.tally
    }

    /// Returns the configuration for one incoming handshake, and the verifier that will hold the
    /// result of checking the client's certificate.
    pub(super) fn server(
        &self,
        protocol: Protocol,
    ) -> Result<(Arc<ServerConfig>, Arc<Examiner>), rustls::Error> {
        self.server_of(protocol.alpn())
    }

    /// Acts as `server`, for the protocol with this ALPN name.
    pub(super) fn server_of(
        &self,
        alpn: Vec<u8>,
    ) -> Result<(Arc<ServerConfig>, Arc<Examiner>), rustls::Error> {
        let current = self.current();
        let examiner = Arc::new(Examiner::new(Arc::clone(&current.verifier)));
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&current.provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(examiner.clone())
            .with_cert_resolver(current.identity.clone());
        config.alpn_protocols = vec![alpn];
        config.send_tls13_tickets = 0;
        // Sending the alert `access_denied` requires the traffic key; see `Session::deny`.
        config.enable_secret_extraction = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok((Arc::new(config), examiner))
    }

    /// Acts as `server`, but for an outgoing handshake.
    pub(super) fn client(
        &self,
        protocol: Protocol,
    ) -> Result<(Arc<ClientConfig>, Arc<Examiner>), rustls::Error> {
        let current = self.current();
        let examiner = Arc::new(Examiner::new(Arc::clone(&current.verifier)));
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&current.provider))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(examiner.clone())
            .with_client_cert_resolver(current.identity.clone());
        config.alpn_protocols = vec![protocol.alpn()];
        config.resumption = Resumption::disabled();
        config.enable_secret_extraction = true;
        Ok((Arc::new(config), examiner))
    }

    fn current(&self) -> Arc<Current> {
        // No code that may panic runs under this lock.
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Current {
    fn new(files: &Files, trust: &Arc<Trust>) -> Result<Current, Unusable> {
        let shown = certificates(&files.certificate, "cert.pem")?;
        let certificate = Certificate::read(&shown[0]).map_err(CredentialsError::Own)?;
        let holder = certificate.name.holder;
        let key = PrivateKeyDer::from_pem_slice(&files.key).map_err(|_| CredentialsError::NoKey)?;
        let provider = Arc::new(super::crypto_provider());
        let clients = match files.clients.is_empty() && !holder.listens() {
            true => Roots::default(),
            false => roots(&files.clients, "clients.pem")?,
        };
        let nodes = roots(&files.nodes, "nodes.pem")?;
        let of_others = match holder {
            Holder::Node(_) => last_of(&clients),
            Holder::Region(_) => None,
            _ => last_of(&nodes),
        };
        let verifier = Verifier {
            own: certificate.name.clone(),
            authorities: Arc::new(Authorities { nodes, clients }),
            algorithms: provider.signature_verification_algorithms,
            trust: Arc::clone(trust),
        };
        let periods = verifier.check_own(&shown, &certificate);
        let mut periods = periods.map_err(Unusable::own)?;
        let link = Link::OtherRoot;
        periods.extend(of_others.map(|period| Period { link, ..period }));
        let identity = CertifiedKey::from_der(shown, key, &provider).map_err(wrong_key)?;
        Ok(Current {
            certificate,
            periods,
            provider,
            identity: Arc::new(identity.into()),
            verifier: Arc::new(verifier),
        })
    }
}

fn revoked(files: &Files) -> Result<Option<Revoked>, CredentialsError> {
    // The list must stay valid even if a comment in it is not UTF-8.
    let read = |bytes: &Vec<u8>| {
        let text = foundation::text::decode(bytes);
        text.unwrap_or_else(|_| String::from_utf8_lossy(bytes))
            .parse()
    };
    let list = files.revoked.as_ref().map(read).transpose();
    list.map_err(CredentialsError::BadList)
}

fn wrong_key(error: rustls::Error) -> CredentialsError {
    CredentialsError::WrongKey(match error {
        rustls::Error::InconsistentKeys(_) => "is not the key of the first certificate in cert.pem".to_owned(),
        rustls::Error::General(_) => {
            "is damaged or of an unsupported kind; use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits"
                .to_owned()
        }
        other => format!("cannot be used with cert.pem: {other}"),
    })
}

/// Returns the first certificate in the contents of `cert.pem`, without verifying it.
///
/// # Errors
/// Returns `NoCertificate` or `Own`.
pub fn first_certificate(pem: &[u8]) -> Result<Certificate, CredentialsError> {
    Certificate::read(&certificates(pem, "cert.pem")?[0]).map_err(CredentialsError::Own)
}

/// Returns the time at which the last of the authorities in `pem` expires, in seconds since the
/// Unix epoch. `file` is the name for errors.
///
/// # Errors
/// Returns `NoCertificate` or `BadAuthority`.
pub fn end_of_authorities(pem: &[u8], file: &'static str) -> Result<u64, CredentialsError> {
    Ok(last_of(&roots(pem, file)?).map_or(0, |period| period.until))
}

fn last_of(roots: &Roots) -> Option<Period> {
    roots.periods().max_by_key(|period| period.until)
}

/// Parses all certificates in a PEM file, and fails if there is none.
fn certificates(
    pem: &[u8],
    file: &'static str,
) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let read = read.map_err(|_| CredentialsError::NoCertificate(file))?;
    match read.is_empty() {
        true => Err(CredentialsError::NoCertificate(file)),
        false => Ok(read),
    }
}

fn roots(pem: &[u8], file: &'static str) -> Result<Roots, CredentialsError> {
    Roots::new(certificates(pem, file)?).ok_or(CredentialsError::BadAuthority(file))
}

/// Formats the certificate's holder, serial number and expiry date, none of which is secret.
impl std::fmt::Display for Certificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Certificate {
            name,
            serial,
            until,
            ..
        } = self;
        let Name { holder, .. } = name;
        write!(
            f,
            "{holder}, serial number {serial}, until {}",
            Date(*until)
        )
    }
}
