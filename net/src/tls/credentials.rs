//! The certificate that a process presents and the authorities that it trusts.
//!
//! All connections of a process share one set of credentials, which can be replaced while the
//! process runs.
//!
//! - A replacement is atomic: if the new files are inconsistent, the old certificate and
//!   authorities stay in force.
//! - Open connections are not affected by a replacement, unless the other side's certificate is
//!   revoked.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, TrustAnchor};
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use crate::tls::certificate::Certificate;
use crate::tls::fault::{Date, Fault};
use crate::tls::name::Name;
use crate::tls::revoked::{BadLine, Revocations, Revoked};
use crate::tls::verifier::{OfClients, OfNodes, Verifier};

/// The application protocol inside a TLS stream, on which both sides must agree (ALPN).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Quorate's own frames.
    Quorate,
    /// The messages of TigerBeetle's clients.
    TigerBeetle,
}

impl Protocol {
    const ALL: [Protocol; 2] = [Protocol::Quorate, Protocol::TigerBeetle];

    fn alpn(self) -> Vec<u8> {
        match self {
            Protocol::Quorate => b"quorate".to_vec(),
            Protocol::TigerBeetle => b"tigerbeetle".to_vec(),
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
    #[error("{0} holds no certificate in PEM form")]
    NoCertificate(&'static str),
    /// `key.pem` contains no private key.
    #[error("key.pem holds no private key in PEM form")]
    NoKey,
    /// The private key does not belong to the certificate, or its algorithm is not supported.
    #[error("key.pem is not the key of cert.pem, or of an unknown kind: {0}")]
    WrongKey(String),
    /// An authority's certificate cannot be read.
    #[error("{0} holds a certificate that cannot be used as a certificate authority")]
    BadAuthority(&'static str),
    /// The list of revoked certificates cannot be read.
    #[error("revoked.txt: {0}")]
    BadList(BadLine),
    /// Other members of the cluster would refuse this process's certificate.
    #[error("cert.pem: {0}")]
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

/// The certificate that a process shows and the authorities that it trusts.
#[derive(Debug)]
pub struct Credentials {
    current: RwLock<Arc<Current>>,
    tally: Arc<Tally>,
    pub(super) revocations: Arc<Revocations>,
}

#[derive(Debug)]
struct Current {
    certificate: Certificate,
    /// The server configuration for each protocol, in the order of [`Protocol::ALL`].
    servers: Vec<Arc<ServerConfig>>,
    clients: Vec<Arc<ClientConfig>>,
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
        let revocations = Arc::<Revocations>::default();
        revocations.set(revoked(files)?.unwrap_or_default());
        let current = Current::new(files, &revocations)?;
        Ok(Credentials {
            current: RwLock::new(Arc::new(current)),
            tally: Arc::default(),
            revocations,
        })
    }

    /// Replaces the credentials for new connections. The new certificate must name the same holder,
    /// and must not have expired at `now`, in seconds since the Unix epoch.
    ///
    /// A revocation list takes effect at once, even if the other files are refused. If the list is
    /// missing, the previous one stays in force.
    ///
    /// # Errors
    /// Returns any `CredentialsError`. Nothing but the revocation list has changed then.
    pub fn exchange(&self, files: &Files, now: u64) -> Result<(), CredentialsError> {
        if let Some(revoked) = revoked(files)? {
            self.revocations.set(revoked);
        }
        let new = Current::new(files, &self.revocations)?;
        let Certificate { name, until, .. } = &new.certificate;
        let old = self.certificate().name;
        if *name != old {
            let (new, old) = (name.to_string(), old.to_string());
            return Err(CredentialsError::OtherName { new, old });
        }
        if *until <= now {
            let fault = Fault::Expired(name.holder, *until);
            return Err(CredentialsError::Own(fault));
        }
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
        Ok(())
    }

    /// Returns this process's current certificate.
    #[must_use]
    pub fn certificate(&self) -> Certificate {
        self.current().certificate.clone()
    }

    /// Returns the number of revoked certificates.
    #[must_use]
    pub fn revoked(&self) -> usize {
        self.revocations.len()
    }

    /// Returns the counters of TLS and plain connections.
    #[must_use]
    pub fn tally(&self) -> &Arc<Tally> {
        &self.tally
    }

    pub(super) fn server(&self, protocol: Protocol) -> Arc<ServerConfig> {
        Arc::clone(&self.current().servers[protocol as usize])
    }

    pub(super) fn client(&self, protocol: Protocol) -> Arc<ClientConfig> {
        Arc::clone(&self.current().clients[protocol as usize])
    }

    fn current(&self) -> Arc<Current> {
        // No code that may panic runs under this lock.
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Current {
    fn new(files: &Files, revocations: &Arc<Revocations>) -> Result<Current, CredentialsError> {
        let chain = certificates(&files.certificate, "cert.pem")?;
        let certificate = Certificate::read(&chain[0]).map_err(CredentialsError::Own)?;
        let key = PrivateKeyDer::from_pem_slice(&files.key).map_err(|_| CredentialsError::NoKey)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let clients = match files.clients.is_empty() && !certificate.name.holder.listens() {
            true => Vec::new(),
            false => authorities(&files.clients, "clients.pem")?,
        };
        let verifier = Verifier {
            own: certificate.name.clone(),
            nodes: authorities(&files.nodes, "nodes.pem")?,
            clients,
            algorithms: provider.signature_verification_algorithms,
            revocations: Arc::clone(revocations),
        };
        verifier
            .check_own(&chain, &certificate)
            .map_err(CredentialsError::Own)?;
        let verifier = Arc::new(verifier);
        let (mut servers, mut clients) = (Vec::new(), Vec::new());
        for protocol in Protocol::ALL {
            let identity = (chain.clone(), key.clone_key());
            let server = server(&provider, &verifier, identity, protocol);
            servers.push(Arc::new(server.map_err(wrong_key)?));
            let identity = (chain.clone(), key.clone_key());
            let client = client(&provider, &verifier, identity, protocol);
            clients.push(Arc::new(client.map_err(wrong_key)?));
        }
        Ok(Current {
            certificate,
            servers,
            clients,
        })
    }
}

fn revoked(files: &Files) -> Result<Option<Revoked>, CredentialsError> {
    let read = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).parse();
    let list = files.revoked.as_ref().map(read).transpose();
    list.map_err(CredentialsError::BadList)
}

fn wrong_key(error: rustls::Error) -> CredentialsError {
    CredentialsError::WrongKey(error.to_string())
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn server(
    provider: &Arc<CryptoProvider>,
    verifier: &Arc<Verifier>,
    (chain, key): Identity,
    protocol: Protocol,
) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider));
    let builder = builder.with_protocol_versions(&[&TLS13])?;
    let builder = builder.with_client_cert_verifier(Arc::new(OfClients(Arc::clone(verifier))));
    let mut config = builder.with_single_cert(chain, key)?;
    config.alpn_protocols = vec![protocol.alpn()];
    config.send_tls13_tickets = 0;
    // Quorate's own record layer needs the traffic keys after the handshake.
    config.enable_secret_extraction = true;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

fn client(
    provider: &Arc<CryptoProvider>,
    verifier: &Arc<Verifier>,
    (chain, key): Identity,
    protocol: Protocol,
) -> Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider));
    let builder = builder.with_protocol_versions(&[&TLS13])?;
    let verifier = Arc::new(OfNodes(Arc::clone(verifier)));
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = builder.with_client_auth_cert(chain, key)?;
    config.alpn_protocols = vec![protocol.alpn()];
    config.resumption = Resumption::disabled();
    config.enable_secret_extraction = true;
    Ok(config)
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

fn authorities(
    pem: &[u8],
    file: &'static str,
) -> Result<Vec<TrustAnchor<'static>>, CredentialsError> {
    let anchor = |der: &CertificateDer<'_>| {
        let anchor = webpki::anchor_from_trusted_cert(der);
        let anchor = anchor.map(|anchor| anchor.to_owned());
        anchor.map_err(|_| CredentialsError::BadAuthority(file))
    };
    certificates(pem, file)?.iter().map(anchor).collect()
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
